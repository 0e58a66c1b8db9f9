//! The password of a user, which no output shows.

use std::fmt;

/// A password, or none. `Debug` does not show it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password {
    text: Option<String>,
}

impl Password {
    /// This password; none if the text is empty.
    pub fn new(text: &str) -> Password {
        Password { text: Some(text.to_owned()).filter(|text| !text.is_empty()) }
    }

    #[doc(hidden)]
    pub fn read(text: &str) -> Result<Password, String> {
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
