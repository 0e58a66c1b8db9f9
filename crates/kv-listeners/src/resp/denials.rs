//! What clients were not allowed to do, for `ACL LOG`. Each node has its own list.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_process::runtime::date::unix_time;

/// Equal ones within this time count as one.
const TOGETHER: Duration = Duration::from_secs(60);

/// Longest object that is kept.
const OBJECT_BYTES: usize = 256;

/// One denial, or several that are equal.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// [`Denials::note`] numbers the entries.
    pub(super) id: u64,
    pub(super) count: u64,
    /// `command`, `key`, `channel`, `database` or `auth`.
    pub(super) reason: &'static str,
    /// `toplevel` or `multi`.
    pub(super) context: &'static str,
    /// The command, the key, the channel or the number of the database.
    pub(super) object: Bytes,
    pub(super) user: Bytes,
    /// When the last of them happened.
    pub(super) at: Instant,
    /// The Unix times of the first and of the last of them.
    pub(super) created_ms: u64,
    pub(super) updated_ms: u64,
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
        let now_ms = unix_time().as_millis() as u64;
        Entry {
            id: 0,
            count: 1,
            reason,
            context,
            object: cut(object),
            user: cut(user),
            at: time::now(),
            created_ms: now_ms,
            updated_ms: now_ms,
            client,
        }
    }

    fn is_like(&self, other: &Entry) -> bool {
        (self.reason, self.context) == (other.reason, other.context)
            && (&self.object, &self.user) == (&other.object, &other.user)
            && other.at.saturating_duration_since(self.at) < TOGETHER
    }
}

/// The newest denials, and the counts of all.
#[derive(Debug, Default)]
pub(super) struct Denials {
    entries: Spin<VecDeque<Entry>>,
    /// Relaxed: it changes under the lock of `entries`.
    next_id: AtomicU64,
    /// By their reason.
    counts: Spin<BTreeMap<&'static str, u64>>,
}

impl Denials {
    /// Adds one. The oldest go if there are more than `most`.
    pub(super) fn note(&self, new: Entry, most: usize) {
        self.counts.lock(|counts| *counts.entry(new.reason).or_default() += new.count);
        let oldest = self.entries.lock(|entries| {
            if let Some(known) = entries.iter_mut().find(|known| known.is_like(&new)) {
                let count = known.count + new.count;
                let merged = Entry { id: known.id, count, created_ms: known.created_ms, ..new };
                return Some(std::mem::replace(known, merged));
            }
            let id = self.next_id.fetch_add(1, Ordering::Relaxed);
            entries.push_front(Entry { id, ..new });
            entries.truncate(most);
            None
        });
        drop(oldest);
    }

    /// The newest ones, newest first.
    pub(super) fn newest(&self, count: usize) -> Vec<Entry> {
        self.entries.lock(|entries| entries.iter().take(count).cloned().collect())
    }

    /// How many there were for a reason, since the start of the node.
    pub(super) fn count(&self, reason: &str) -> u64 {
        self.counts.lock(|counts| counts.get(reason).copied().unwrap_or(0))
    }

    pub(super) fn clear(&self) {
        let entries = self.entries.lock(std::mem::take);
        drop(entries);
    }
}
