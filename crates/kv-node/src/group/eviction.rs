//! Eviction: the leader samples keys and logs their removal before a write that needs the room. So
//! all nodes lose the same keys.
//!
//! As in Redis, five keys are drawn for each one that is evicted. They are drawn in hundreds, as a
//! run of neighbours in the table, and each run begins where the last one has ended. The table is
//! ordered by hashes, so a run is a random sample, and it needs no lookups. If few keys have a TTL,
//! the `volatile-` policies draw pages from the expiry index.
//!
//! Each page keeps the usage of its keys, because a separate table or a random draw would cost a
//! cache miss for each sampled key. Reads are not in the log, so a new leader knows only the order
//! of the writes.

use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use kv_config::stored::POLICY_NAMES;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{DatabaseCounts, random};
use kv_store::keyspace::WriteBatch;
use kv_store::keyspace::database::Database;
use kv_store::keyspace::usage::{Profile, Tick};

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

/// Keys that are drawn for each eviction: Redis' default.
const SAMPLES: usize = 5;

/// Keys that are drawn together. A sample of long keys ends early, at a limit in bytes.
const SAMPLE_KEYS: usize = 256;
const SAMPLE_BYTES: usize = 256 << 10;

/// The number of samples without an evictable key after which all keys are searched.
const MAX_FAILED_SAMPLES: usize = 2;

/// An older sample is dropped, because it lacks the keys that were written since.
const SAMPLE_MS: u64 = 100;

/// The ratio of all keys to keys with a TTL above which a draw from the TTL index is cheaper than a
/// run.
const SPARSE_SHARE: u64 = 24;

/// The highest ratio of stored keys to pending changes at which pending changes are drawn.
const PENDING_SHARE: usize = 8;

/// The most draws of one entry, which also ends at [`ENTRY_BYTES`] of effects. Other writes wait
/// for it.
const ENTRY_DRAWS: usize = 1024;
const ENTRY_BYTES: usize = 256 << 10;

/// The number of pending changes that allow an entry one more draw. An entry may first pass all
/// pending changes, and that should stay a small share of its time.
const CHANGES_PER_DRAW: usize = 64;

/// The ratio of all keys to the keys that are evicted before their room is needed, up to
/// [`MAX_SPARE_BYTES`]. Otherwise each write would be executed twice.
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
    #[inline]
    pub(super) fn needs_usage(self) -> bool {
        matches!(self.order, Order::Idle | Order::Rare)
    }

    /// Returns how many keys of a database it applies to.
    fn keys(self, counts: &DatabaseCounts) -> usize {
        (if self.needs_ttl { counts.ending } else { counts.keys }) as usize
    }

    /// Returns the worth of a key, if the policy applies to it.
    #[inline]
    fn worth(self, Profile { usage, revision, deadline, is_token }: Profile, now: Tick) -> Option<Worth> {
        let last_use = u64::from(usage.last().0);
        let (first, second) = match self.order {
            Order::Idle => (last_use, revision),
            Order::Rare => (u64::from(usage.count(now)) << u32::BITS | last_use, revision),
            Order::Random => (0, 0),
            Order::Deadline => (deadline, 0),
        };
        let applies = !is_token && (deadline != 0 || !self.needs_ttl);
        applies.then_some(Worth::from(first) << u64::BITS | Worth::from(second))
    }

    /// Returns the present worth of a key, if it may be evicted.
    fn rate(self, write_batch: &WriteBatch<'_>, database: u8, key: &[u8]) -> Option<Worth> {
        write_batch.pass_key();
        self.worth(write_batch.evictable(database, key)?, write_batch.tick().unwrap_or_default())
    }
}

/// The key with the least worth goes first.
type Worth = u128;

/// Keys that were drawn together.
#[derive(Default)]
struct Sample {
    /// The best one comes last.
    candidates: Vec<Candidate>,
    names: Vec<u8>,
    /// Draws that are not used yet. An eviction uses [`SAMPLES`] of them.
    draws: usize,
    drawn_at_ms: u64,
}

struct Candidate {
    worth: Worth,
    /// Decides among keys of equal worth.
    lot: u32,
    database: u8,
    /// Where the key is in [`Sample::names`].
    name: Range<u32>,
}

impl Sample {
    /// Adds a key. Returns whether there is room for more.
    #[inline]
    fn push(&mut self, worth: Worth, database: u8, key: &[u8]) -> bool {
        let start = self.names.len() as u32;
        self.names.extend_from_slice(key);
        let name = start..self.names.len() as u32;
        self.candidates.push(Candidate { worth, lot: random::any() as u32, database, name });
        self.names.len() < SAMPLE_BYTES || self.candidates.len() < SAMPLES
    }

    fn key(&self, candidate: &Candidate) -> &[u8] {
        &self.names[candidate.name.start as usize..candidate.name.end as usize]
    }
}

/// What one policy keeps between its entries.
pub(super) struct Pool {
    pub(super) policy: Policy,
    sample: Sample,
    /// For each database, the hash at which its next run begins.
    cursors: [u64; DATABASES as usize],
}

/// What one entry evicts.
pub(super) struct Evicted {
    pub(super) keys: usize,
    /// The entry is full, so there may be more to evict.
    pub(super) is_cut_short: bool,
}

impl Pool {
    pub(super) fn new(policy: Policy) -> Pool {
        Pool { policy, sample: Sample::default(), cursors: [random::any(); DATABASES as usize] }
    }

    /// Removes keys until there is room for `bytes`, as far as one entry takes them.
    pub(super) fn evict(&mut self, write_batch: &mut WriteBatch<'_>, bytes: u64) -> Evicted {
        if write_batch.now().abs_diff(self.sample.drawn_at_ms) > SAMPLE_MS {
            self.sample.draws = 0;
        }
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
            let Some(candidate) = next else {
                return Evicted { keys, is_cut_short: false };
            };
            let database = candidate.database;
            let key = self.sample.key(&candidate);
            let has_expired = write_batch.notifies(b'e') && write_batch.get_from(database, key).is_none();
            write_batch.apply(Effect::Remove { database, key });
            if !has_expired {
                write_batch.within(database, |write_batch| write_batch.notify(b'e', "evicted", key));
            }
            keys += 1;
        }
        Evicted { keys, is_cut_short: true }
    }

    fn choose(&mut self, write_batch: &WriteBatch<'_>, population: &mut Population<'_>) -> Option<Candidate> {
        if let Some(best) = self.take_best(write_batch, population) {
            return Some(best);
        }
        for _ in 0..MAX_FAILED_SAMPLES {
            self.draw(write_batch, population);
            if let Some(best) = self.take_best(write_batch, population) {
                return Some(best);
            }
        }
        population.search(write_batch);
        self.draw(write_batch, population);
        // Reads may have used all of them meanwhile.
        self.sample.candidates.pop()
    }

    /// Skips the candidates that were used, changed or removed since they were drawn.
    fn take_best(
        &mut self,
        write_batch: &WriteBatch<'_>,
        population: &mut Population<'_>,
    ) -> Option<Candidate> {
        while self.sample.draws > 0 {
            let best = self.sample.candidates.pop()?;
            let worth = self.policy.rate(write_batch, best.database, self.sample.key(&best));
            let is_valid = worth.is_some_and(|worth| worth <= best.worth);
            let draws = if is_valid { SAMPLES } else { 1 };
            self.sample.draws = self.sample.draws.saturating_sub(draws);
            population.draws_left = population.draws_left.saturating_sub(draws);
            if is_valid {
                return Some(best);
            }
        }
        None
    }

    /// Replaces the sample. Each key of the population is about as likely to be in it.
    fn draw(&mut self, write_batch: &WriteBatch<'_>, population: &Population<'_>) {
        self.sample.candidates.clear();
        self.sample.names.clear();
        self.sample.names.shrink_to(SAMPLE_BYTES);
        let total = population.len().max(SAMPLE_KEYS);
        let share = |keys: usize| (keys * SAMPLE_KEYS + random::below(total)) / total;
        for &(number, database, counts) in &population.stored {
            if self.policy.needs_ttl && counts.ending * SPARSE_SHARE < counts.keys {
                let keys = database.sample_expiring(share(counts.ending as usize));
                self.add_named(write_batch, keys.iter().map(|key| (number, key)));
            } else {
                self.add_run(write_batch, number, database, share(counts.keys as usize));
            }
        }
        // Neighbours in this list were written together, so they are no random sample.
        let listed = &population.listed;
        let count = share(listed.len());
        let first = random::below(listed.len().max(1));
        let drawn = (0..count).map(|step| &listed[(first + step * listed.len() / count) % listed.len()]);
        self.add_named(write_batch, drawn.map(|(number, key)| (*number, key)));

        self.sample.candidates.sort_unstable_by_key(|it| Reverse((it.worth, it.lot)));
        self.sample.draws = self.sample.candidates.len();
        self.sample.drawn_at_ms = write_batch.now();
    }

    /// Adds the next `records` of a database to the sample, as far as the policy applies to them.
    fn add_run(&mut self, write_batch: &WriteBatch<'_>, number: u8, database: &Database, records: usize) {
        let now = write_batch.tick().unwrap_or_default();
        let cursor = &mut self.cursors[usize::from(number)];
        *cursor = database.visit_profiles(*cursor, records, |key, profile| {
            self.policy.worth(profile, now).is_none_or(|worth| self.sample.push(worth, number, key))
        });
    }

    /// Adds keys with their databases to the sample, as far as they may be evicted.
    fn add_named<'k>(&mut self, write_batch: &WriteBatch<'_>, keys: impl Iterator<Item = (u8, &'k Bytes)>) {
        for (number, key) in keys {
            let Some(worth) = self.policy.rate(write_batch, number, key) else { continue };
            let has_room = self.sample.push(worth, number, key);
            if !has_room {
                return;
            }
        }
    }
}

/// The keys among which a policy chooses, and some that may not be evicted: removed ones, the
/// server's own, the tokens of `ONCE`, and those of slots that move.
struct Population<'a> {
    policy: Policy,
    /// Databases of the store, with their numbers and counts.
    stored: Vec<(u8, &'a Database, DatabaseCounts)>,
    /// Further keys: at first those that pending entries have set.
    listed: Vec<(u8, Bytes)>,
    /// Until the entry ends.
    draws_left: usize,
}

impl<'a> Population<'a> {
    fn of(write_batch: &WriteBatch<'a>, policy: Policy) -> Population<'a> {
        let draws_left = ENTRY_DRAWS + write_batch.unstored_count() / CHANGES_PER_DRAW;
        let stored = (0..DATABASES).filter_map(|number| {
            let (database, counts) = write_batch.stored_database(number)?;
            (policy.keys(&counts) > 0).then_some((number, database, counts))
        });
        let mut population = Population { policy, stored: stored.collect(), listed: Vec::new(), draws_left };
        if write_batch.unstored_count() * PENDING_SHARE >= population.len() {
            population.list_pending(write_batch);
        }
        population
    }

    fn len(&self) -> usize {
        self.listed.len() + self.stored.iter().map(|(_, _, counts)| self.policy.keys(counts)).sum::<usize>()
    }

    fn list_pending(&mut self, write_batch: &WriteBatch<'_>) {
        let needs_ttl = self.policy.needs_ttl;
        for number in 0..DATABASES {
            let pending = write_batch.unstored(number);
            let pending = pending.filter(|it| it.footprint().is_some_and(|it| it.has_ttl || !needs_ttl));
            self.listed.extend(pending.map(|it| (number, Bytes::copy_from_slice(it.key()))));
        }
    }

    /// Keeps only keys that may be evicted, however rare they are, and enough for one entry.
    fn search(&mut self, write_batch: &WriteBatch<'_>) {
        let policy = self.policy;
        if self.listed.is_empty() {
            self.list_pending(write_batch);
        }
        self.listed.retain(|(number, key)| policy.rate(write_batch, *number, key).is_some());
        for (number, database, _) in std::mem::take(&mut self.stored) {
            database.visit_names(policy.needs_ttl, |key| {
                if policy.rate(write_batch, number, key).is_some() {
                    self.listed.push((number, Bytes::copy_from_slice(key)));
                }
                self.listed.len() < ENTRY_DRAWS
            });
        }
    }
}
