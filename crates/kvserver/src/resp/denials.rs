//! What clients were not allowed to do, for `ACL LOG`. Each node has its own list.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

/// Equal ones within this time count as one.
const TOGETHER: Duration = Duration::from_secs(60);

/// Longest object that is kept.
const OBJECT_BYTES: usize = 256;

/// One denial, or several that are equal.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) count: u64,
    /// `command`, `key` or `auth`.
    pub(super) reason: &'static str,
    /// `toplevel` or `multi`.
    pub(super) context: &'static str,
    /// The command or the key.
    pub(super) object: Bytes,
    pub(super) user: Bytes,
    /// When the last of them happened.
    pub(super) at: Instant,
    /// The last client, as in `CLIENT LIST`.
    pub(super) client: String,
}

impl Entry {
    pub(super) fn new(
        reason: &'static str,
        context: &'static str,
        object: &[u8],
        user: &[u8],
        client: String,
    ) -> Entry {
        let cut = |text: &[u8]| Bytes::copy_from_slice(&text[..text.len().min(OBJECT_BYTES)]);
        Entry { count: 1, reason, context, object: cut(object), user: cut(user), at: time::now(), client }
    }

    fn is_like(&self, other: &Entry) -> bool {
        (self.reason, self.context) == (other.reason, other.context)
            && (&self.object, &self.user) == (&other.object, &other.user)
            && other.at.saturating_duration_since(self.at) < TOGETHER
    }
}

/// The newest denials.
#[derive(Debug, Default)]
pub(super) struct Denials(Spin<VecDeque<Entry>>);

impl Denials {
    /// Adds one. The oldest go if there are more than `most`.
    pub(super) fn note(&self, new: Entry, most: usize) {
        let oldest = self.0.lock(|entries| {
            if let Some(known) = entries.iter_mut().find(|known| known.is_like(&new)) {
                let count = known.count + new.count;
                return Some(std::mem::replace(known, Entry { count, ..new }));
            }
            entries.push_front(new);
            entries.truncate(most);
            None
        });
        drop(oldest);
    }

    /// The newest ones, newest first.
    pub(super) fn newest(&self, count: usize) -> Vec<Entry> {
        self.0.lock(|entries| entries.iter().take(count).cloned().collect())
    }

    pub(super) fn clear(&self) {
        let entries = self.0.lock(std::mem::take);
        drop(entries);
    }
}
