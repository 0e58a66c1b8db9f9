//! How commands note the [usage](crate::keyspace::usage) of keys, and how eviction reads it.

use super::WriteBatch;
use super::lookup::Source;
use crate::keyspace::reserved::is_hidden;
use crate::keyspace::usage::{Profile, Tick, Usage};

impl WriteBatch<'_> {
    /// Makes the store count the uses of keys from now on, unless it does so already.
    pub fn begin_usage(&self) {
        self.contents.usage_began_ms.get_or_init(|| self.now);
    }

    /// Lets commands note which keys they use, if the store counts that.
    #[inline]
    pub fn note_usage(&mut self) {
        self.tick = self.contents.tick(self.now);
    }

    /// The time of its commands; `None` if they do not note which keys they use.
    #[inline]
    pub fn tick(&self) -> Option<Tick> {
        self.tick
    }

    /// Notes that a command has used a key. A key that is not applied yet counts as new.
    pub(crate) fn touch(&self, key: &[u8]) {
        if let Some(now) = self.tick {
            self.contents.database(self.database).change_usage(self.hashed(key), |usage| usage.touched(now));
        }
    }

    /// Returns the milliseconds since the last use of a key, and its counter.
    pub(crate) fn usage_of(&self, key: &[u8]) -> Option<(u64, u8)> {
        let now = self.tick?;
        let usage = self.profile(self.database, key)?.usage;
        Some((usage.idle_ms(now), usage.count(now)))
    }

    /// Returns the profile of a key if eviction may remove the key, and gains memory by that.
    pub fn evictable(&self, database: u8, key: &[u8]) -> Option<Profile> {
        if is_hidden(database, key) || !self.serves(key) { None } else { self.profile(database, key) }
    }

    /// A key that has expired has a profile until it is removed.
    fn profile(&self, database: u8, key: &[u8]) -> Option<Profile> {
        let key = self.hashed(key);
        let stored = || self.contents.database(database).profile(key, self.revision);
        match self.source(database, key) {
            Source::Change(change) => {
                let now = self.tick.unwrap_or_default();
                let usage = stored().map_or(Usage::new(now), |stored| stored.usage.written(now));
                Some(change.value(&mut None)?.profile(usage, change.index()))
            }
            Source::Flush(_) => None,
            Source::Store => stored(),
        }
    }
}
