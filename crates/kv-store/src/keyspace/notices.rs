//! `Notices`: what applied entries say to the clients of this node. They are no part of the state.
//!
//! ```text
//!   apply ──► publish ──► Notices ──► the listener's fiber ──► subscribers, blocked clients, caches
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use fiber_runtime::sync::{Notify, Spin};

pub use super::notice::Notice;
use super::relay::Relay;
use crate::budget::{Budget, Charge, Part};

/// A queue with one writer and one reader. All atomics are SeqCst: a client announces its interest
/// before it asks the leader, and must not miss what is applied after the answer.
#[derive(Debug, Default)]
pub struct Notices {
    is_wanted: AtomicBool,
    /// Clients that cache keys.
    pub caches: AtomicUsize,
    /// Rises after a publication that may have changed the users.
    pub user_changes: AtomicU64,
    /// Rises with each change of a key that all shards have a copy of.
    pub shared_changes: AtomicU64,
    budget: Arc<Budget>,
    queue: Spin<Queue>,
    news: Notify,
    /// The notices of the entries up to this one are queued.
    published: AtomicU64,
    /// The last entry with a notice that was queued, and that was delivered.
    queued: AtomicU64,
    delivered: AtomicU64,
    pub relay: Relay,
    /// Notified when the state has become that of a shard.
    pub shards: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each with the index of its entry.
    notices: Vec<(u64, Notice)>,
    bytes: usize,
    charge: Option<Charge>,
}

impl Notices {
    pub(super) fn new(budget: &Arc<Budget>) -> Notices {
        Notices { budget: Arc::clone(budget), relay: Relay::new(budget), ..Notices::default() }
    }

    /// From now on notices are queued. The log that a start applies again has none.
    pub fn want(&self) {
        self.is_wanted.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::SeqCst)
    }

    pub(crate) fn wants_changes(&self) -> bool {
        self.caches.load(Ordering::SeqCst) > 0 || self.relay.wants_changes()
    }

    /// Queues the notices of the entries up to `index`, which readers see already. If a quarter of
    /// the budget waits before them, that is dropped, and [`Notice::Gap`] takes its place.
    pub(crate) fn publish(&self, index: u64, fresh: &mut Vec<(u64, Notice)>) {
        if !fresh.is_empty() && self.is_wanted() {
            let weight = |(_, notice): &(u64, Notice)| match notice {
                Notice::Message(message) => message.channel.len() + message.payload.len(),
                Notice::Served { reply: bytes, .. }
                | Notice::Expired { key: bytes, .. }
                | Notice::Changed { key: bytes, .. } => bytes.len(),
                Notice::Flushed | Notice::Gap => 0,
            };
            let added = fresh.iter().map(weight).sum::<usize>() + size_of_val(&fresh[..]);
            let dropped = self.queue.lock(|queue| {
                let mut dropped = Queue::default();
                if queue.bytes > self.budget.limit() / 4 {
                    dropped = std::mem::take(queue);
                    queue.notices.push((index, Notice::Gap));
                }
                queue.notices.append(fresh);
                queue.bytes += added;
                queue.charge.get_or_insert_with(|| self.budget.charge(Part::Notices)).set(queue.bytes);
                dropped
            });
            drop(dropped);
            self.queued.store(index, Ordering::SeqCst);
            self.wake();
        }
        fresh.clear();
        self.published.store(index, Ordering::SeqCst);
    }

    /// Waits for notices, or for [`Notices::wake`], and gives them to `deliver`.
    pub fn deliver(&self, deliver: impl FnOnce(Vec<(u64, Notice)>)) {
        self.news.wait();
        let queued = self.queued.load(Ordering::SeqCst);
        let queue = self.queue.lock(std::mem::take);
        deliver(queue.notices);
        self.delivered.store(queued, Ordering::SeqCst);
    }

    pub fn wake(&self) {
        self.news.notify_one();
    }

    /// The last entry whose notices are queued.
    pub fn published(&self) -> u64 {
        self.published.load(Ordering::SeqCst)
    }

    /// Whether the notices of all entries up to `index` are delivered.
    pub fn has_delivered(&self, index: u64) -> bool {
        self.published() >= index
            && self.delivered.load(Ordering::SeqCst) >= index.min(self.queued.load(Ordering::SeqCst))
    }
}
