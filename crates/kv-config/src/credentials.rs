//! The password and the cluster secret of a node.

use std::path::PathBuf;
use std::{fmt, io};

use kv_protocol::password::Password;
use kv_protocol::text;
use kv_protocol::wire::login::Credentials;

use crate::{ClusterSecret, Settings};

impl Settings {
    /// Whether the configuration names a password for the user `default`.
    pub fn has_password(&self) -> bool {
        self.password.reveal().is_some() || self.password_file.is_some()
    }

    /// Whether the configuration names a cluster secret.
    pub fn has_cluster_secret(&self) -> bool {
        !self.cluster_secret.reveal().is_empty() || self.cluster_secret_file.is_some()
    }

    /// The file in which the nodes of one machine keep a secret, if the configuration requires
    /// none.
    pub fn machine_secret_file(&self) -> PathBuf {
        self.data.join("cluster-secret")
    }

    /// The password that Redis clients must give, from `password` or the first line of
    /// `password_file`.
    ///
    /// # Errors
    /// The file cannot be read, or its first line is empty or not text.
    pub fn client_password(&self) -> io::Result<Password> {
        let Some(path) = &self.password_file else {
            return Ok(Password::new(self.password.reveal().unwrap_or_default()));
        };
        let failed = |reason: &dyn fmt::Display| format!("{}: {reason}", path.display());
        let bytes = std::fs::read(path).map_err(|error| io::Error::new(error.kind(), failed(&error)))?;
        let text = text::decode(&bytes);
        match text::lines(&text).next() {
            Some(line) if line.contains(char::REPLACEMENT_CHARACTER) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, failed(&"its first line is not UTF-8 text")))
            }
            Some(line) if !line.is_empty() => Ok(Password::new(line)),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, failed(&"its first line is empty"))),
        }
    }

    /// The login of a program that reads this configuration: the secrets that it can read, or else
    /// the user `default` with its password.
    ///
    /// # Errors
    /// As [`ClusterSecret::from_file`], for `cluster_secret_file`.
    pub fn credentials(&self) -> io::Result<Credentials> {
        let configured = self.read_cluster_secret()?;
        // The nodes may be on other machines, or belong to another user.
        let of_machine = ClusterSecret::from_file(&self.machine_secret_file()).ok();
        let password = self.client_password().ok().filter(|password| password.reveal().is_some());
        Ok(match (of_machine.filter(|_| !configured.is_required()), password) {
            (Some(of_machine), _) => Credentials::Secret(configured.with(&of_machine, false)),
            (None, Some(password)) if configured.reveal().is_empty() => {
                Credentials::User { name: "default".to_owned(), password }
            }
            (None, _) => Credentials::Secret(configured),
        })
    }

    /// The secrets of `cluster_secret` or `cluster_secret_file`.
    ///
    /// # Errors
    /// As [`ClusterSecret::from_file`].
    pub fn read_cluster_secret(&self) -> io::Result<ClusterSecret> {
        self.cluster_secret_file
            .as_deref()
            .map_or_else(|| Ok(self.cluster_secret.clone()), ClusterSecret::from_file)
    }
}
