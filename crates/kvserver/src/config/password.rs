//! The password of Redis clients, which no output shows.

use std::fmt;
use std::io;
use std::sync::LazyLock;

use super::{LaterSettings, Settings, file};

static LATER_DEFAULTS: LazyLock<LaterSettings> = LazyLock::new(LaterSettings::default);

/// A password, or none. `Debug` does not show it.
///
/// The one in [`Settings`] also stores [`Settings::later`], the cluster secret included: no other
/// field has room for private data. So replace it with [`Settings::set_password`].
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password {
    text: Option<String>,
    /// `None` for the defaults.
    later: Option<Box<LaterSettings>>,
}

impl Password {
    /// This password; none if the text is empty.
    pub fn new(text: &str) -> Password {
        Password { text: Some(text.to_owned()).filter(|text| !text.is_empty()), later: None }
    }

    pub(super) fn read(text: &str) -> Result<Password, String> {
        Ok(Password::new(text))
    }

    /// The password itself.
    pub fn reveal(&self) -> Option<&str> {
        self.text.as_deref()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.text.is_some() { "(hidden)" } else { "(none)" })
    }
}

impl Settings {
    /// The keys that were added after 0.2.0. An assignment to `password` resets them.
    pub fn later(&self) -> &LaterSettings {
        self.password.later.as_deref().unwrap_or(&LATER_DEFAULTS)
    }

    /// Replaces the keys that were added after 0.2.0.
    pub fn set_later(&mut self, later: LaterSettings) {
        self.password.later = (later != *LATER_DEFAULTS).then(|| Box::new(later));
    }

    /// Replaces `password`, and keeps all other keys.
    pub fn set_password(&mut self, password: &Password) {
        self.password.text.clone_from(&password.text);
    }

    /// The password that Redis clients must give, from `password` or the first line of
    /// `password_file`.
    ///
    /// # Errors
    /// The file cannot be read, or its first line is empty or not text.
    pub fn client_password(&self) -> io::Result<Password> {
        let Some(path) = &self.password_file else {
            return Ok(Password { text: self.password.text.clone(), later: None });
        };
        let failed = |reason: &dyn fmt::Display| format!("{}: {reason}", path.display());
        let bytes = std::fs::read(path).map_err(|error| io::Error::new(error.kind(), failed(&error)))?;
        let text = file::decode(&bytes);
        match file::lines(&text).next() {
            Some(line) if line.contains(char::REPLACEMENT_CHARACTER) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, failed(&"its first line is not UTF-8 text")))
            }
            Some(line) if !line.is_empty() => Ok(Password::new(line)),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, failed(&"its first line is empty"))),
        }
    }
}
