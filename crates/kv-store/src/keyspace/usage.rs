//! `Usage`: when and how often a key was used, for eviction. It is no part of the state.
//!
//! A [page](super::page) keeps one for each of its records. A node begins to count when it first
//! leads with an LRU or LFU policy. Of the time before, it knows only the revision of each key.

use kv_protocol::command::random;

/// The memory for one key, with the unused room of its list.
pub(crate) const USAGE_BYTES: usize = size_of::<Usage>() + 2;

/// The counter of a new key, and how much harder each further step gets: Redis' defaults.
const FIRST_COUNT: u8 = 5;
const LOG_FACTOR: usize = 10;

/// The time without a use in which a counter falls by one.
const DECAY_MS: u64 = 60_000;

/// The length of a [`Tick`]. The clock stops after six years.
const TICK_MS: u64 = 50;

/// The time since the node has begun to count. 0 is the time before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tick(pub u32);

impl Tick {
    pub(crate) fn between(began_ms: u64, now_ms: u64) -> Tick {
        Tick((1 + now_ms.saturating_sub(began_ms) / TICK_MS).try_into().unwrap_or(u32::MAX))
    }
}

/// The last use of a key, and a logarithmic counter of its uses until then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed)]
pub struct Usage {
    last: Tick,
    count: u8,
}

impl Usage {
    /// The usage of a key that was not used since the node has begun to count.
    pub(crate) const UNKNOWN: Usage = Usage::new(Tick(0));

    /// The usage of a key that is created `now`.
    pub(crate) const fn new(now: Tick) -> Usage {
        Usage { last: now, count: FIRST_COUNT }
    }

    pub fn last(self) -> Tick {
        self.last
    }

    #[inline]
    pub(crate) fn idle_ms(self, now: Tick) -> u64 {
        u64::from(now.0.saturating_sub(self.last().0)) * TICK_MS
    }

    /// Returns the counter after its decay until `now`.
    #[inline]
    pub fn count(self, now: Tick) -> u8 {
        u64::from(self.count).saturating_sub(self.idle_ms(now) / DECAY_MS) as u8
    }

    /// Returns the usage after a command has used the key.
    pub(crate) fn touched(self, now: Tick) -> Usage {
        let count = self.count(now);
        let odds = usize::from(count.saturating_sub(FIRST_COUNT)) * LOG_FACTOR + 1;
        Usage { last: now, count: count.saturating_add((random::below(odds) == 0).into()) }
    }

    /// Returns the usage after an entry has written the key. Its command has raised the counter.
    pub(crate) fn written(self, now: Tick) -> Usage {
        Usage { last: now.max(self.last), count: self.count(now) }
    }
}

/// What a policy of eviction knows about a key.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub usage: Usage,
    /// The entry that has written the key last.
    pub revision: u64,
    /// See [`Item::deadline`](super::Item::deadline).
    pub deadline: u64,
    /// Whether the key holds a reply of `ONCE`. Without it a retry would be executed again, so no
    /// policy evicts it.
    pub is_token: bool,
}

/// Begins the value of a key that holds a reply of `ONCE`.
pub(crate) const TOKEN_MARK: &[u8] = b"\xffonce\x01";
