//! `Inbox`: the invalidations for a connection that cannot send them yet.
//!
//! A RESP3 connection begins its [push queue](super::push::queue) when `REDIRECT` names it, or its
//! inbox has a key. A RESP2 connection empties its inbox when it subscribes.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};

/// Most bytes in an inbox. Beyond that, one invalidation of all keys replaces the keys.
const MAX_BYTES: usize = 8 * 1024;

#[derive(Default)]
pub(super) struct Inbox {
    /// No keys stand for all keys.
    keys: Spin<Option<Vec<Bytes>>>,
    /// Whether `REDIRECT` has named the connection. Relaxed: `filled` orders it.
    is_named: AtomicBool,
    pub(super) filled: Notify,
}

impl Inbox {
    /// Adds an invalidation of `keys`, or of all keys if there are none.
    pub(super) fn add(&self, keys: &[&Bytes]) {
        let weight = |key: &Bytes| key.len() + size_of::<Bytes>();
        let added: usize = keys.iter().copied().map(weight).sum();
        self.keys.lock(|waiting| {
            let has_all = keys.is_empty() || waiting.as_ref().is_some_and(Vec::is_empty);
            let waiting = waiting.get_or_insert_default();
            if has_all || added + waiting.iter().map(weight).sum::<usize>() > MAX_BYTES {
                *waiting = Vec::new();
            } else {
                // A key may be part of a large entry, which it must not keep in memory.
                waiting.extend(keys.iter().map(|key| Bytes::copy_from_slice(key)));
            }
        });
        self.filled.notify_one();
    }

    /// Asks for a push queue ahead of the first invalidations, which may not fit in here. Some
    /// libraries ignore an invalidation of all keys.
    pub(super) fn note_named(&self) {
        self.is_named.store(true, Ordering::Relaxed);
        self.filled.notify_one();
    }

    pub(super) fn needs_push_queue(&self) -> bool {
        self.is_named.load(Ordering::Relaxed) || !self.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.lock(|keys| keys.is_none())
    }

    pub(super) fn take(&self) -> Option<Vec<Bytes>> {
        self.keys.lock(Option::take)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_inbox_invalidates_all_keys() {
        let inbox = Inbox::default();
        let key = Bytes::from("key");
        inbox.add(&[&key]);
        assert_eq!(inbox.take(), Some(vec![key.clone()]));
        assert!(inbox.is_empty());
        (0..MAX_BYTES).for_each(|_| inbox.add(&[&key]));
        assert_eq!(inbox.take(), Some(Vec::new()));
    }
}
