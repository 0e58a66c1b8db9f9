//! `HashedKey`: a key with the hash that places it in the [table](super::table). A write passes it
//! from the prefetch to the page, and so computes the hash once.

use kv_protocol::command::position::hash;

#[derive(Clone, Copy, Debug)]
pub struct HashedKey<'a> {
    pub bytes: &'a [u8],
    /// The [`hash`] of `bytes`.
    pub hash: u64,
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for HashedKey<'a> {
    #[inline]
    fn from(key: &'a T) -> HashedKey<'a> {
        let bytes = key.as_ref();
        HashedKey { bytes, hash: hash(bytes) }
    }
}
