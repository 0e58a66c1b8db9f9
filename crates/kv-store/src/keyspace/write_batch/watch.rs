//! `WATCH` takes a token for each key, and `EXEC` has the token judged, maybe by another node.
//!
//! | the key | its token |
//! |---|---|
//! | exists | the entry that has written it, mixed with the next expiry of a field |
//! | does not | [`ABSENT`], and an entry after which it was not written, mixed with the shard's last import |
//!
//! An equal token proves that the key is unchanged. Nodes of 0.3.0 look no further, so the form of
//! tokens is fixed. A token also differs because of other keys and of moves, and
//! [`WriteBatch::verdict`] then looks at the key itself.

use kv_protocol::slots::slot;

use super::WriteBatch;
use super::lookup::Source;
use crate::keyspace::arrivals::Arrival;
use crate::keyspace::departed::Verdict;
use crate::keyspace::reserved::is_hidden;

/// Marks the token of a key that does not exist. No entry has such an index.
const ABSENT: u64 = 1 << 62;

const MOVED: Verdict = Verdict::Unknown("its slot has moved to another shard");

/// A point in the log of a shard.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) shard: u64,
    /// The last move that has brought slots to the shard.
    pub(crate) gained: u64,
    pub(crate) index: u64,
}

impl WriteBatch<'_> {
    /// Returns the token of a key.
    pub(crate) fn watch_token(&self, database: u8, key: &[u8]) -> u64 {
        if self.logged_time == 0 {
            // Removals are noted only in a log with a time.
            self.needs_time.set(true);
        }
        if self.empties(database) || self.changed(database, key).is_some() {
            return u64::MAX;
        }
        if let Some((revision, item)) = self.before(database, key) {
            // A field that has expired is a change, also before it is removed.
            return self.shown_revision(revision) ^ (item.value.next_expiry() << 20 & (ABSENT - 1));
        }
        let pending = match self.source(database, key.into()) {
            Source::Change(change) => Some(change.index()),
            Source::Flush(index) => Some(index),
            Source::Store => None,
        };
        let applied = || {
            let removed = self.contents.removals.last(database, key, self.revision.min(ABSENT - 1));
            let expired = if self.is_old() { None } else { self.stored(database, key.into()) };
            expired.map_or(removed, |(written, _)| written.max(removed))
        };
        let gained = self.ownership.as_ref().map_or(0, |own| own.gained);
        pending.unwrap_or_else(applied) ^ self.absent_mask(gained)
    }

    /// Returns what has become of a key since it had `token`.
    pub(crate) fn verdict(&self, database: u8, key: &[u8], token: u64) -> Verdict {
        if self.watch_token(database, key) == token {
            return Verdict::Unchanged;
        }
        // Old entries keep their outcomes. Who changes a hidden key retries.
        if self.is_old() || is_hidden(database, key) {
            return Verdict::Changed;
        }
        let arrivals = match self.ownership.as_ref().filter(|own| own.gained > 0) {
            Some(own) => self.contents.arrivals.since_slot(slot(key), own),
            None => vec![Arrival { gained: 0, index: 0 }],
        };
        let is_imported = |written| arrivals.last().is_some_and(|it| it.gained > 0 && written <= it.index);
        let has_existed = token & ABSENT == 0;
        match (has_existed, self.before(database, key)) {
            (true, Some((written, _))) if is_imported(written) => MOVED,
            (true, _) | (false, Some(_)) => Verdict::Changed,
            (false, None) => {
                // The mask of another shard, or of another move, leaves no index of this log.
                let indices = arrivals.iter().map(|it| token ^ self.absent_mask(it.gained));
                let since = indices.filter(|index| *index <= self.index).max();
                since.map_or(MOVED, |since| self.verdict_of_absent(database, key, since))
            }
        }
    }

    /// Returns the present [`Position`].
    pub(crate) fn position(&self) -> Position {
        if self.logged_time == 0 {
            // Removals are noted only in a log with a time.
            self.needs_time.set(true);
        }
        let (shard, gained) = self.ownership.as_ref().map_or((0, 0), |own| (own.shard.into(), own.gained));
        Position { shard, gained, index: self.seen_revision() }
    }

    /// Returns whether a version of a key was written after `since`, and then removed.
    pub(crate) fn verdict_of_removals(&self, database: u8, key: &[u8], since: Position) -> Verdict {
        let own = self.ownership.as_ref().filter(|own| own.gained > 0);
        let arrival = own.and_then(|own| self.contents.arrivals.since_slot(slot(key), own).pop());
        if self.position().shard != since.shard || arrival.is_some_and(|it| it.gained > since.gained) {
            return MOVED;
        }
        let since = since.index;
        match self.before(database, key) {
            None => self.verdict_of_absent(database, key, since),
            Some((written, _)) if written <= since => Verdict::Unchanged,
            Some(_) if self.has_pending_removal(database, key, since) => {
                Verdict::Unknown("its removal is not applied yet")
            }
            Some(_) => self.contents.departed.verdict(database, key, since),
        }
    }

    fn has_pending_removal(&self, database: u8, key: &[u8], since: u64) -> bool {
        let Some(pending) = self.pending() else { return false };
        let newest = pending.newest(database, key.into());
        let mut changes = std::iter::successors(newest, |change| pending.previous(*change));
        let stored = self.stored(database, key.into());
        pending.emptied_at(database) > since
            || changes
                .any(|it| it.index() > since && it.item().is_none_or(|item| item.has_expired(self.time)))
            || stored.is_some_and(|(written, item)| written > since && item.has_expired(self.time))
    }

    fn verdict_of_absent(&self, database: u8, key: &[u8], since: u64) -> Verdict {
        let pending = self
            .pending()
            .and_then(|pending| pending.newest_write(database, key.into()))
            .map(|it| it.index());
        // It has expired, or a pending entry removes it.
        let stored = self.stored(database, key.into()).map(|(written, _)| written);
        if pending.max(stored).is_some_and(|written| written > since) {
            return Verdict::Changed;
        }
        self.contents.departed.verdict(database, key, since)
    }

    fn absent_mask(&self, gained: u64) -> u64 {
        ABSENT | self.shown_revision(0) ^ (gained << 36 & (ABSENT - 1))
    }
}
