//! The password and the cluster secret of a node, and the settings that the password stores.

use std::any::Any;
use std::sync::LazyLock;
use std::{fmt, io};

use kv_protocol::password::{Attachment, Password};
use kv_protocol::text;

use super::{ClusterSecret, LaterSettings, Settings};

static LATER_DEFAULTS: LazyLock<LaterSettings> = LazyLock::new(LaterSettings::default);

impl Attachment for LaterSettings {
    fn equals(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }
}

impl Settings {
    /// The keys that were added after 0.2.0. An assignment to `password` resets them.
    pub fn later(&self) -> &LaterSettings {
        self.password.attachment().unwrap_or(&*LATER_DEFAULTS)
    }

    /// Replaces the keys that were added after 0.2.0.
    pub fn set_later(&mut self, later: LaterSettings) {
        self.password.attach((later != *LATER_DEFAULTS).then_some(later));
    }

    /// Replaces `password`, and keeps all other keys.
    pub fn set_password(&mut self, password: &Password) {
        let later = self.later().clone();
        self.password = password.clone();
        self.set_later(later);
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

    /// The secrets of `cluster_secret` or `cluster_secret_file`.
    ///
    /// # Errors
    /// As [`ClusterSecret::from_file`].
    pub fn read_cluster_secret(&self) -> io::Result<ClusterSecret> {
        let later = self.later();
        later
            .cluster_secret_file
            .as_deref()
            .map_or_else(|| Ok(later.cluster_secret.clone()), ClusterSecret::from_file)
    }
}
