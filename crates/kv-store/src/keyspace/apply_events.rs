//! `ApplyEvents`: what applied entries say to the clients of this node. They are no part of the
//! state.
//!
//! ```text
//!   apply ──► publish ──► ApplyEvents ──► the listener's fiber ──► subscribers, blocked clients, caches
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use fiber_runtime::sync::{Notify, Spin};

pub use super::apply_event::ApplyEvent;
use kv_values::budget::{Budget, Charge, Part};

use super::relay::Relay;

/// A queue with one writer and one reader. All atomics are SeqCst: a client announces its interest
/// before it asks the leader, and must not miss what is applied after the answer.
#[derive(Debug, Default)]
pub struct ApplyEvents {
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
    /// The events of the entries up to this one are queued.
    published: AtomicU64,
    /// The last entry with an event that was queued, and that was delivered.
    queued: AtomicU64,
    delivered: AtomicU64,
    pub relay: Relay,
    /// Notified when the state has become that of a shard.
    pub shards: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    /// Each with the index of its entry.
    apply_events: Vec<(u64, ApplyEvent)>,
    bytes: usize,
    charge: Option<Charge>,
}

impl ApplyEvents {
    pub(super) fn new(budget: &Arc<Budget>) -> ApplyEvents {
        ApplyEvents { budget: Arc::clone(budget), relay: Relay::new(budget), ..ApplyEvents::default() }
    }

    /// From now on events are queued. The log that a start applies again has none.
    pub fn want(&self) {
        self.is_wanted.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::SeqCst)
    }

    pub(crate) fn wants_changes(&self) -> bool {
        self.caches.load(Ordering::SeqCst) > 0 || self.relay.wants_changes()
    }

    /// Queues the events of the entries up to `index`, which readers see already. If a quarter of
    /// the budget waits before them, that is dropped, and [`ApplyEvent::Gap`] takes its place.
    pub(crate) fn publish(&self, index: u64, fresh: &mut Vec<(u64, ApplyEvent)>) {
        if !fresh.is_empty() && self.is_wanted() {
            let weight = |(_, event): &(u64, ApplyEvent)| match event {
                ApplyEvent::Message(message) => message.channel.len() + message.payload.len(),
                ApplyEvent::Served { reply: bytes, .. }
                | ApplyEvent::Expired { key: bytes, .. }
                | ApplyEvent::Changed { key: bytes, .. } => bytes.len(),
                ApplyEvent::Flushed | ApplyEvent::Gap => 0,
            };
            let added = fresh.iter().map(weight).sum::<usize>() + size_of_val(&fresh[..]);
            let dropped = self.queue.lock(|queue| {
                let mut dropped = Queue::default();
                if queue.bytes > self.budget.limit() / 4 {
                    dropped = std::mem::take(queue);
                    queue.apply_events.push((index, ApplyEvent::Gap));
                }
                queue.apply_events.append(fresh);
                queue.bytes += added;
                queue.charge.get_or_insert_with(|| self.budget.charge(Part::ApplyEvents)).set(queue.bytes);
                dropped
            });
            drop(dropped);
            self.queued.store(index, Ordering::SeqCst);
            self.wake();
        }
        fresh.clear();
        self.published.store(index, Ordering::SeqCst);
    }

    /// Waits for events, or for [`ApplyEvents::wake`], and gives them to `deliver`.
    pub fn deliver(&self, deliver: impl FnOnce(Vec<(u64, ApplyEvent)>)) {
        self.news.wait();
        let queued = self.queued.load(Ordering::SeqCst);
        let queue = self.queue.lock(std::mem::take);
        deliver(queue.apply_events);
        self.delivered.store(queued, Ordering::SeqCst);
    }

    pub fn wake(&self) {
        self.news.notify_one();
    }

    /// The last entry whose events are queued.
    pub fn published(&self) -> u64 {
        self.published.load(Ordering::SeqCst)
    }

    /// Whether the events of all entries up to `index` are delivered.
    pub fn has_delivered(&self, index: u64) -> bool {
        self.published() >= index
            && self.delivered.load(Ordering::SeqCst) >= index.min(self.queued.load(Ordering::SeqCst))
    }
}
