//! Eviction: the leader samples keys and logs their removal before a write that needs the room. So
//! all nodes lose the same keys.
//!
//! As in Redis, each eviction draws five keys into a [`Pool`] of the best candidates so far, and
//! takes the best. The `volatile-` policies draw from the index of the keys with a TTL.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::random;
use kv_store::keyspace::WriteBatch;
use kv_store::keyspace::database::Database;

use crate::conf::stored::POLICY_NAMES;

/// In the order of [`POLICY_NAMES`].
#[rustfmt::skip]
pub(super) const POLICIES: [Option<Policy>; POLICY_NAMES.len()] = [
    None,
    Some(Policy { needs_ttl: false, order: Order::Idle }),
    Some(Policy { needs_ttl: false, order: Order::Rare }),
    Some(Policy { needs_ttl: false, order: Order::Random }),
    Some(Policy { needs_ttl: true, order: Order::Idle }),
    Some(Policy { needs_ttl: true, order: Order::Rare }),
    Some(Policy { needs_ttl: true, order: Order::Random }),
    Some(Policy { needs_ttl: true, order: Order::Deadline }),
];

/// Keys that are drawn for each eviction, and the candidates that are kept: Redis' defaults.
const SAMPLES: usize = 5;
const POOL_KEYS: usize = 16;

/// If so many draws give no key that may be evicted, the indices are searched.
const MAX_DRAWS: usize = 64;

/// An entry ends after so many draws, which take some milliseconds, or bytes of effects. Other
/// writes wait for it.
const ENTRY_DRAWS: usize = 1024;
const ENTRY_BYTES: usize = 256 << 10;

/// Each entry first passes all pending changes. So that this stays a small share of its time, it
/// may draw once more for so many of them.
const CHANGES_PER_DRAW: usize = 64;

/// One of so many keys is evicted before its room is needed, up to so many bytes. Otherwise each
/// write would be executed twice.
const SPARE_SHARE: usize = 256;
const MAX_SPARE_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Policy {
    pub(super) needs_ttl: bool,
    order: Order,
}

/// Which keys go first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Idle,
    Rare,
    Random,
    Deadline,
}

impl Policy {
    pub(super) fn needs_usage(self) -> bool {
        matches!(self.order, Order::Idle | Order::Rare)
    }

    /// Returns a key with its rating, if it may be evicted.
    fn rate(self, write_batch: &WriteBatch<'_>, database: u8, key: Bytes) -> Option<Candidate> {
        write_batch.pass_key();
        if !write_batch.is_evictable(database, &key, self.needs_ttl) {
            return None;
        }
        let (idle, count) =
            write_batch.usage().map_or((0, 0), |usage| usage.of(database, &key, write_batch.now()));
        let used = write_batch.now().saturating_sub(idle);
        let worth = match self.order {
            Order::Idle => (0, used),
            Order::Rare => (count, used),
            Order::Random => (0, 0),
            Order::Deadline => (0, write_batch.get_from(database, &key).map_or(0, |item| item.deadline)),
        };
        Some(Candidate { worth, database, key })
    }
}

/// A key that may be evicted. The one with the least worth goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    worth: (u64, u64),
    database: u8,
    key: Bytes,
}

/// The best candidates of the samples so far, for one policy.
pub(super) struct Pool {
    pub(super) policy: Policy,
    candidates: BTreeSet<Candidate>,
}

/// What one entry evicts.
pub(super) struct Evicted {
    pub(super) keys: usize,
    /// The entry is full, so there may be more to evict.
    pub(super) is_cut_short: bool,
}

impl Pool {
    pub(super) fn new(policy: Policy) -> Pool {
        Pool { policy, candidates: BTreeSet::new() }
    }

    /// Removes keys until there is room for `bytes`, as far as one entry takes them.
    pub(super) fn evict(&mut self, write_batch: &mut WriteBatch<'_>, bytes: u64) -> Evicted {
        let mut population = Population::of(write_batch, self.policy);
        let spare_keys = population.len() / SPARE_SHARE;
        let spare_bytes = (write_batch.bounds().memory_bytes / SPARE_SHARE as u64).min(MAX_SPARE_BYTES);
        // The entry has its own limit, and one key always fits.
        let entry_bytes = ENTRY_BYTES.min(write_batch.bounds().effect_bytes / 4);
        write_batch.allow_effects();
        let mut keys = 0;
        while population.draws_left > 0 && write_batch.effect_bytes() < entry_bytes {
            let wanted = if keys < spare_keys { bytes + spare_bytes } else { bytes };
            let next = if write_batch.excess_bytes(wanted) > 0 {
                self.choose(write_batch, &mut population)
            } else {
                None
            };
            let Some(Candidate { database, key, .. }) = next else {
                return Evicted { keys, is_cut_short: false };
            };
            let has_expired = write_batch.notifies(b'e') && write_batch.get_from(database, &key).is_none();
            write_batch.apply(Effect::Remove { database, key: &key });
            if !has_expired {
                write_batch.within(database, |write_batch| write_batch.notify(b'e', "evicted", &key));
            }
            keys += 1;
        }
        Evicted { keys, is_cut_short: true }
    }

    fn choose(&mut self, write_batch: &WriteBatch<'_>, population: &mut Population<'_>) -> Option<Candidate> {
        let samples = if self.policy.order == Order::Random { 1 } else { SAMPLES };
        let drawn = (0..MAX_DRAWS).filter_map(|_| population.draw(write_batch));
        self.candidates.extend(drawn.take(samples));
        let best = self.take_best(write_batch);
        while self.candidates.len() > POOL_KEYS {
            self.candidates.pop_last();
        }
        best.or_else(|| population.search(write_batch))
    }

    /// Skips the candidates that were used, changed or removed since they were drawn.
    fn take_best(&mut self, write_batch: &WriteBatch<'_>) -> Option<Candidate> {
        std::iter::from_fn(|| self.candidates.pop_first()).find_map(|Candidate { worth, database, key }| {
            self.policy.rate(write_batch, database, key).filter(|now| now.worth <= worth)
        })
    }
}

/// The keys among which a policy chooses, and some that may not be evicted: removed ones, the
/// server's own, and those of slots that move.
struct Population<'a> {
    policy: Policy,
    /// Databases of the store, with their numbers and how many such keys they have.
    stored: Vec<(u8, &'a Database, usize)>,
    /// Further keys: at first those that pending entries have set.
    listed: Vec<(u8, Bytes)>,
    /// Until the entry ends.
    draws_left: usize,
}

impl<'a> Population<'a> {
    fn of(write_batch: &WriteBatch<'a>, policy: Policy) -> Population<'a> {
        let draws_left = ENTRY_DRAWS + write_batch.unstored_count() / CHANGES_PER_DRAW;
        let mut population = Population { policy, stored: Vec::new(), listed: Vec::new(), draws_left };
        for number in 0..DATABASES {
            if let Some((database, counts)) = write_batch.stored_database(number) {
                let keys = if policy.needs_ttl { counts.ending } else { counts.keys };
                population.stored.extend((keys > 0).then_some((number, database, keys as usize)));
            }
            let pending = write_batch.unstored(number);
            let pending =
                pending.filter(|it| it.footprint().is_some_and(|it| it.has_ttl || !policy.needs_ttl));
            population.listed.extend(pending.map(|it| (number, Bytes::copy_from_slice(it.key()))));
        }
        population
    }

    fn len(&self) -> usize {
        self.listed.len() + self.stored.iter().map(|(_, _, keys)| keys).sum::<usize>()
    }

    /// Draws one key, and returns it if it may be evicted.
    fn draw(&mut self, write_batch: &WriteBatch<'_>) -> Option<Candidate> {
        self.draws_left = self.draws_left.saturating_sub(1);
        let mut index = random::below(self.len().max(1));
        for &(number, database, keys) in &self.stored {
            if index < keys {
                return self.policy.rate(write_batch, number, database.sample(self.policy.needs_ttl)?);
            }
            index -= keys;
        }
        let (number, key) = self.listed.get(index)?;
        self.policy.rate(write_batch, *number, key.clone())
    }

    /// Finds a key that may be evicted, however rare they are. It lists enough of them for one
    /// entry, so further draws succeed.
    fn search(&mut self, write_batch: &WriteBatch<'_>) -> Option<Candidate> {
        let needs_ttl = self.policy.needs_ttl;
        self.listed.retain(|(number, key)| write_batch.is_evictable(*number, key, needs_ttl));
        for (number, database, _) in std::mem::take(&mut self.stored) {
            database.visit_names(needs_ttl, |key| {
                write_batch.pass_key();
                let key = Bytes::copy_from_slice(key);
                if write_batch.is_evictable(number, &key, needs_ttl) {
                    self.listed.push((number, key));
                }
                self.listed.len() < ENTRY_DRAWS
            });
        }
        self.listed
            .iter()
            .filter_map(|(number, key)| self.policy.rate(write_batch, *number, key.clone()))
            .min()
    }
}
