//! The password and the cluster secret of a node.

use std::{fmt, io};

use kv_protocol::password::Password;
use kv_protocol::text;

use crate::{ClusterSecret, Settings};

impl Settings {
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
