//! `Applied`: what a node remembers about its password from one start to the next.
//!
//! | file in its directory | content |
//! |---|---|
//! | `applied-password` | The password that its configuration had when the node last compared it with the users |
//! | `recorded-password` | The configured password of the cluster at that time. The file is missing while the users depend on each node's configuration. |
//!
//! Each has a hash, or the word `none`.

use std::io;
use std::path::Path;

use kv_config::Password;
use kv_process::durable;
use kv_store::acl::hash;

const OWN_FILE: &str = "applied-password";
const RECORDED_FILE: &str = "recorded-password";

/// Stands for no password.
pub(super) const NONE: &str = "none";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Applied {
    pub(super) own: String,
    pub(super) recorded: Option<String>,
}

/// Returns the hash of `password`, or [`NONE`].
pub(super) fn fingerprint(password: &Password) -> String {
    password.reveal().map_or(NONE.to_owned(), |password| hash(password.as_bytes()))
}

impl Applied {
    /// Reads the files of a node whose configuration has `password`. Without them, that counts as
    /// unchanged. It blocks.
    ///
    /// # Errors
    /// The store would open, because only the former configuration has kept it closed.
    pub(super) fn read(directory: Option<&Path>, password: &Password) -> io::Result<Applied> {
        let read = |name| std::fs::read_to_string(directory?.join(name)).ok();
        let own = read(OWN_FILE).unwrap_or_else(|| fingerprint(password));
        let recorded = read(RECORDED_FILE);
        if password.reveal().is_none() && own != NONE && recorded.is_none() {
            return Err(io::Error::other(
                "this node had a password at its last start, and its configuration has none now. Put it back. To \
                 open the store, remove the password when the cluster has recorded it, and then run ACL SETUSER \
                 default nopass",
            ));
        }
        Ok(Applied { own, recorded })
    }

    /// Writes the files. It blocks.
    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        durable::replace(&directory.join(OWN_FILE), &self.own)?;
        self.recorded.iter().try_for_each(|hash| durable::replace(&directory.join(RECORDED_FILE), hash))
    }
}
