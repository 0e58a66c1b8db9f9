//! The password of Redis clients, which no output shows.

use std::fmt;
use std::io;

use super::{Settings, file};

/// A password, or none. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password(Option<String>);

impl Password {
    /// This password; none if the text is empty.
    pub fn new(text: &str) -> Password {
        Password(Some(text.to_owned()).filter(|text| !text.is_empty()))
    }

    pub(super) fn read(text: &str) -> Result<Password, String> {
        Ok(Password::new(text))
    }

    /// The password itself.
    pub fn reveal(&self) -> Option<&str> {
        self.0.as_deref()
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "(hidden)" } else { "(none)" })
    }
}

impl Settings {
    /// The password that Redis clients must give, from `password` or the first line of
    /// `password_file`.
    ///
    /// # Errors
    /// The file cannot be read, or its first line is empty or not text.
    pub fn client_password(&self) -> io::Result<Password> {
        let Some(path) = &self.password_file else { return Ok(self.password.clone()) };
        let failed = |reason: &dyn fmt::Display| format!("{}: {reason}", path.display());
        let bytes = std::fs::read(path).map_err(|error| io::Error::new(error.kind(), failed(&error)))?;
        let text = file::decode(&bytes);
        match text.trim_start_matches('\u{feff}').lines().next() {
            Some(line) if line.contains(char::REPLACEMENT_CHARACTER) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, failed(&"its first line is not UTF-8 text")))
            }
            Some(line) if !line.is_empty() => Ok(Password::new(line)),
            _ => Err(io::Error::new(io::ErrorKind::InvalidData, failed(&"its first line is empty"))),
        }
    }
}
