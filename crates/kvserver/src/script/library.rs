//! The texts that `EVALSHA` finds.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use rustc_hash::FxHashMap;
use sha1::{Digest, Sha1};

use crate::acl::Cache;
use crate::resp::monitor::Monitors;

/// Most texts. Beyond it the oldest go: clients send them again when `EVALSHA` answers `NOSCRIPT`.
const MAX_TEXTS: usize = 10_000;

/// Most bytes of all texts together.
const MAX_BYTES: usize = 64 << 20;

/// Scripts that clients have sent, by the SHA-1 of their text.
#[derive(Debug, Default)]
pub(crate) struct Library {
    /// The users that scripts run for.
    pub(crate) users: Cache,
    /// Clients that are shown what scripts do.
    pub(crate) monitors: Arc<Monitors>,
    texts: Spin<Texts>,
}

#[derive(Debug, Default)]
struct Texts {
    by_digest: FxHashMap<String, Bytes>,
    /// The oldest first.
    order: VecDeque<String>,
    bytes: usize,
}

/// The name of a script: 40 hexadecimal digits.
pub(crate) fn digest(text: &[u8]) -> String {
    // Each `EVAL` needs it, and `format!` for each byte would take longer than the hash.
    let digit = |half: u8| char::from(b"0123456789abcdef"[usize::from(half)]);
    Sha1::digest(text).iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

impl Library {
    /// The text with this digest, whatever the case of its letters.
    pub(crate) fn text(&self, digest: &str) -> Option<Bytes> {
        self.texts.lock(|texts| texts.by_digest.get(&digest.to_ascii_lowercase()).cloned())
    }

    /// How many scripts are remembered.
    pub(crate) fn len(&self) -> usize {
        self.texts.lock(|texts| texts.by_digest.len())
    }

    pub(crate) fn add(&self, digest: &str, text: &Bytes) {
        if text.len() > MAX_BYTES {
            return;
        }
        self.texts.lock(|texts| {
            if texts.by_digest.contains_key(digest) {
                return;
            }
            texts.by_digest.insert(digest.to_owned(), Bytes::copy_from_slice(text));
            texts.order.push_back(digest.to_owned());
            texts.bytes += text.len();
            while texts.order.len() > MAX_TEXTS || texts.bytes > MAX_BYTES {
                let oldest = texts.order.pop_front().expect("there are texts, or their bytes would be 0");
                let text = texts.by_digest.remove(&oldest).expect("each text stands in the order");
                texts.bytes -= text.len();
            }
        });
    }

    pub(crate) fn clear(&self) {
        drop(self.texts.lock(std::mem::take));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_texts_make_room_for_new_ones() {
        let library = Library::default();
        let text = Bytes::from(vec![b' '; MAX_BYTES / 2]);
        ["a", "b", "c"].into_iter().for_each(|name| library.add(name, &text));
        assert_eq!((library.text("a"), library.text("C").is_some()), (None, true));
        assert_eq!(digest(b""), "da39a3ee5e6b4b0d3255bfef95601890afd80709");
    }
}
