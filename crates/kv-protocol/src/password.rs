//! The password of a user, which no output shows.

use std::any::Any;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

/// A password, or none. `Debug` does not show it.
///
/// The one in the `Settings` of a node also stores `Settings::later`, the cluster secret included:
/// no other field has room for private data. So replace it with `Settings::set_password`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password {
    text: Option<String>,
    attachment: Option<Arc<dyn Attachment>>,
}

impl Password {
    /// This password; none if the text is empty.
    pub fn new(text: &str) -> Password {
        Password { text: Some(text.to_owned()).filter(|text| !text.is_empty()), attachment: None }
    }

    #[doc(hidden)]
    pub fn read(text: &str) -> Result<Password, String> {
        Ok(Password::new(text))
    }

    /// The password itself.
    pub fn reveal(&self) -> Option<&str> {
        self.text.as_deref()
    }

    #[doc(hidden)]
    pub fn attachment<T: Attachment>(&self) -> Option<&T> {
        <dyn Any>::downcast_ref(self.attachment.as_deref()?)
    }

    #[doc(hidden)]
    pub fn attach(&mut self, attachment: Option<impl Attachment>) {
        self.attachment = attachment.map(|it| Arc::new(it) as Arc<dyn Attachment>);
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.text.is_some() { "(hidden)" } else { "(none)" })
    }
}

/// Data of a node that a [`Password`] stores. Clients do not know its type.
pub trait Attachment: Any + Send + Sync + RefUnwindSafe {
    fn equals(&self, other: &dyn Any) -> bool;
}

impl PartialEq for dyn Attachment {
    fn eq(&self, other: &dyn Attachment) -> bool {
        self.equals(other)
    }
}

impl Eq for dyn Attachment {}
