//! `Queues`: the blocked clients in their order, by what they wait for.
//!
//! ```text
//!   Asleep ── an element arrives ──► Offered ── its node asks again ──► Claimed ──► served
//!     ▲                                 └── timeout ──► removed            │
//!     └─────────────────── another client has taken the element ───────────┘
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use kv_protocol::command::{Call, position};
use kv_protocol::slots::slot;
use kv_protocol::turn;
use kv_store::keyspace::WriteBatch;
use kv_store::keyspace::key::HashedKey;
use kv_store::keyspace::reserved::{OWNERSHIP, is_reply};
use kv_store::redis::blocking::{Supply, Wanted};
use kv_values::value::stream::Id;
use rustc_hash::FxHashMap;

/// When a client began to wait by the clock of the cluster, and a number. Earlier ones come first.
pub(super) type Turn = (u64, u64);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueueName {
    /// The hash of the key. It comes first, so a search needs only that.
    hash: u64,
    pub(super) database: u8,
    pub(super) key: Bytes,
    pub(super) wanted: Wanted,
}

pub(super) struct Waiter {
    pub(super) registration: u64,
    pub(super) turn: Turn,
    pub(super) call: Call,
    /// Each once, with the ID after which `XREAD` reads.
    pub(super) queues: Vec<(QueueName, Id)>,
    pub(super) state: State,
}

#[derive(Debug)]
pub(super) enum State {
    Asleep,
    /// An element of the queue is reserved for it, and its node is to claim that.
    Offered {
        queue: QueueName,
        tick: u64,
    },
    /// Its node was alive at that tick. It is served after the earlier offers.
    Claimed {
        queue: QueueName,
        tick: u64,
    },
}

/// # Invariants
/// - A waiter is asleep in all of its queues, or among the offers of one.
/// - An empty queue is ready. [`Queues::finish_ready`] removes it.
#[derive(Default)]
pub(super) struct Queues {
    waiters: FxHashMap<u64, Box<Waiter>>,
    queues: BTreeMap<QueueName, Queue>,
    /// The queues in which a client may have to be served, each once.
    ready: VecDeque<QueueName>,
    /// The tick and the request ID of each waiter in [`State::Offered`].
    offers: BTreeSet<(u64, u64)>,
    /// The number of waiters that are not [`State::Asleep`].
    reservations: usize,
    /// When the streams of consumer groups expire.
    deadlines: BTreeSet<(u64, QueueName)>,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) asleep: BTreeMap<(Id, Turn), u64>,
    /// Claimed or not.
    pub(super) offers: BTreeMap<Turn, u64>,
    is_ready: bool,
    /// Its place in [`Queues::deadlines`], or 0.
    deadline: u64,
}

impl QueueName {
    pub(super) fn new(database: u8, key: Bytes, wanted: Wanted) -> QueueName {
        QueueName { hash: position::hash(&key), database, key, wanted }
    }

    /// Returns a name that is not after any name with this hash.
    fn first_with(hash: u64) -> QueueName {
        QueueName { hash, database: 0, key: Bytes::new(), wanted: Wanted::Element }
    }

    fn is_of(&self, database: u8, key: &[u8]) -> bool {
        self.database == database && self.key == key
    }

    pub(super) fn supply(&self, write_batch: &WriteBatch<'_>, after: Id) -> Supply {
        let key = HashedKey { bytes: &self.key, hash: self.hash };
        self.wanted.supply(write_batch.item(self.database, key).as_ref(), after)
    }

    /// Whether the slot of its key is frozen, or in another shard.
    pub(super) fn has_moved(&self, write_batch: &WriteBatch<'_>) -> bool {
        write_batch.ownership().is_some_and(|own| !own.serves(slot(&self.key)))
    }
}

impl State {
    /// The queue that has an element for the waiter.
    pub(super) fn offer(&self) -> Option<&QueueName> {
        match self {
            State::Asleep => None,
            State::Offered { queue, .. } | State::Claimed { queue, .. } => Some(queue),
        }
    }
}

impl Queue {
    fn make_ready(&mut self, name: &QueueName, ready: &mut VecDeque<QueueName>) {
        if !self.is_ready {
            self.is_ready = true;
            ready.push_back(name.clone());
        }
    }
}

impl Queues {
    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(super) fn has(&self, request_id: u64) -> bool {
        self.waiters.contains_key(&request_id)
    }

    pub(super) fn waiter(&self, request_id: u64) -> &Waiter {
        &self.waiters[&request_id]
    }

    /// Returns a queue that is about to change.
    fn change(&mut self, name: &QueueName) -> &mut Queue {
        // A queue may outlive the request in whose memory the key is.
        let own = QueueName { key: Bytes::copy_from_slice(&name.key), wanted: name.wanted.clone(), ..*name };
        let queue = self.queues.entry(own).or_default();
        queue.make_ready(name, &mut self.ready);
        queue
    }

    /// Adds a waiter. If it is asleep, its lists and sorted sets must have no element for it.
    pub(super) fn insert(&mut self, request_id: u64, waiter: Waiter) {
        if let Some(name) = waiter.state.offer() {
            self.reservations += 1;
            let other = self.change(name).offers.insert(waiter.turn, request_id);
            assert_eq!(other, None, "turn {:?} has another offer", waiter.turn);
        } else {
            for (name, after) in turn::paced(waiter.queues.iter()) {
                let queue = match self.queues.get_mut(name) {
                    Some(queue) if name.wanted < Wanted::Entries && queue.offers.is_empty() => queue,
                    _ => self.change(name),
                };
                let other = queue.asleep.insert((*after, waiter.turn), request_id);
                assert_eq!(other, None, "turn {:?} has another waiter", waiter.turn);
            }
        }
        if let State::Offered { tick, .. } = waiter.state {
            let is_new = self.offers.insert((tick, request_id));
            assert!(is_new, "request {request_id} has two offers of tick {tick}");
        }
        let former = self.waiters.insert(request_id, Box::new(waiter));
        assert!(former.is_none(), "ticket {request_id} waits twice");
    }

    pub(super) fn remove(&mut self, request_id: u64) -> Option<Box<Waiter>> {
        let waiter = self.waiters.remove(&request_id)?;
        if let Some(name) = waiter.state.offer() {
            self.reservations -= 1;
            let removed = self.change(name).offers.remove(&waiter.turn);
            assert_eq!(removed, Some(request_id), "turn {:?} has another offer", waiter.turn);
        } else {
            for (name, after) in turn::paced(waiter.queues.iter()) {
                let queue = self.queues.get_mut(name).expect("a waiter has its queues");
                let removed = queue.asleep.remove(&(*after, waiter.turn));
                if queue.asleep.is_empty() {
                    queue.make_ready(name, &mut self.ready);
                }
                assert_eq!(removed, Some(request_id), "turn {:?} has another waiter", waiter.turn);
            }
        }
        if let State::Offered { tick, .. } = waiter.state {
            let was_listed = self.offers.remove(&(tick, request_id));
            assert!(was_listed, "request {request_id} has no offer of tick {tick}");
        }
        Some(waiter)
    }

    pub(super) fn set_state(&mut self, request_id: u64, state: State) {
        let waiter = self.remove(request_id).expect("only a waiter has a state");
        self.insert(request_id, Waiter { state, ..*waiter });
    }

    pub(super) fn remove_registration(&mut self, registration: u64) {
        let own = self.waiters.iter().filter(|(_, waiter)| waiter.registration == registration);
        for request_id in own.map(|(request_id, _)| *request_id).collect::<Vec<_>>() {
            self.remove(request_id);
        }
    }

    /// The tick and the request ID of the oldest offer without a claim.
    pub(super) fn oldest_offer(&self) -> Option<(u64, u64)> {
        self.offers.first().copied()
    }

    /// The queues with offers whose keys the entry of a write batch changes.
    pub(super) fn changed_offers(&self, write_batch: &WriteBatch<'_>) -> Vec<(&QueueName, &Queue)> {
        let mut changed = Vec::new();
        for database in write_batch.emptied() {
            changed.extend(self.queues.iter().filter(|(name, _)| name.database == database));
        }
        for change in write_batch.changes() {
            let later = self.queues.range(QueueName::first_with(change.hash())..);
            let similar = later.take_while(|(name, _)| name.hash == change.hash());
            changed.extend(similar.filter(|(name, _)| name.is_of(change.database(), change.key())));
        }
        changed.retain(|(_, queue)| !queue.offers.is_empty());
        changed
    }

    /// Whether an element of any queue is reserved.
    pub(super) fn has_reservations(&self) -> bool {
        self.reservations > 0
    }

    pub(super) fn has_offer_before(&self, name: &QueueName, turn: Turn) -> bool {
        self.queues.get(name).is_some_and(|queue| queue.offers.range(..turn).next().is_some())
    }

    /// Whether some queues have offers, and no element beyond them.
    pub(super) fn has_offered_all(&self, write_batch: &WriteBatch<'_>, queues: &[(QueueName, Id)]) -> bool {
        let offers = |name| self.queues.get(name).map_or(0, |queue: &Queue| queue.offers.len());
        queues.iter().any(|(name, _)| offers(name) > 0)
            && queues.iter().all(|(name, after)| {
                matches!(name.supply(write_batch, *after), Supply::Elements(count) if count <= offers(name))
            })
    }

    /// Notes the keys that the entry of a write batch changes. With `only_consumes`, it gives the
    /// readers of streams nothing new.
    pub(super) fn note_changes(&mut self, write_batch: &WriteBatch<'_>, only_consumes: bool) {
        for database in write_batch.emptied() {
            self.note_all(|name| name.database == database);
        }
        for change in write_batch.changes().filter(|it| !is_reply(it.database(), it.key())) {
            if change.key() == OWNERSHIP {
                self.note_all(|name| name.has_moved(write_batch));
            }
            let later = self.queues.range_mut(QueueName::first_with(change.hash())..);
            for (name, queue) in later.take_while(|(name, _)| name.hash == change.hash()) {
                let has_news = !only_consumes || name.wanted < Wanted::Entries;
                if has_news && name.is_of(change.database(), change.key()) {
                    queue.make_ready(name, &mut self.ready);
                }
            }
        }
    }

    fn note_all(&mut self, has_changed: impl Fn(&QueueName) -> bool) {
        for (name, queue) in self.queues.iter_mut().filter(|(name, _)| has_changed(name)) {
            queue.make_ready(name, &mut self.ready);
        }
    }

    /// Notes the streams that have expired at `time`.
    pub(super) fn note_time(&mut self, time: u64) {
        for (_, name) in self.deadlines.iter().take_while(|(deadline, _)| *deadline <= time) {
            self.queues.get_mut(name).expect("a deadline has its queue").make_ready(name, &mut self.ready);
        }
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(super) fn first_ready(&self) -> Option<(&QueueName, &Queue)> {
        self.ready.front().map(|name| (name, &self.queues[name]))
    }

    /// Notes that the first ready queue has nobody to serve.
    pub(super) fn finish_ready(&mut self, write_batch: &WriteBatch<'_>) {
        let name = self.ready.pop_front().expect("a queue is ready");
        let queue = self.queues.get_mut(&name).expect("a ready queue exists");
        assert!(queue.is_ready, "{name:?} is listed as ready, and is not");
        queue.is_ready = false;
        if queue.deadline != 0 {
            self.deadlines.remove(&(queue.deadline, name.clone()));
        }
        if queue.asleep.is_empty() && queue.offers.is_empty() {
            self.queues.remove(&name);
        } else if let Wanted::Group(_) = name.wanted {
            queue.deadline = write_batch.get_from(name.database, &name.key).map_or(0, |item| item.deadline);
            if queue.deadline != 0 {
                self.deadlines.insert((queue.deadline, name));
            }
        }
    }
}
