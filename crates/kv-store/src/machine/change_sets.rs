//! Stores a [`ChangeSet`]: for each entry its time, and then its [writes](super::writes) of keys.

use kv_protocol::command::program::DATABASES;
use kv_protocol::command::{Outcome, Session};
use kv_values::value::Pace;
use smallvec::SmallVec;

use super::KvMachine;
use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::change_set::{Changed, EntryChanges, Note};
use crate::keyspace::database::MAX_PREFETCHED_KEYS;
use crate::keyspace::{ChangeSet, hashes};

/// The number of entries whose keys are prefetched together.
const PREFETCHED_ENTRIES: usize = 32;
/// The keys that are stored between two yields. The owner of the log may run on this worker, and
/// has to send heartbeats.
const TURN_KEYS: usize = 1024;

/// The progress through the entries that are stored together.
pub(super) struct Storing<'a> {
    set: &'a ChangeSet,
    /// The index of the last of these entries. A version that is replaced up to that entry is
    /// skipped.
    last: u64,
    /// Until this entry, the store lacks a skipped version, and so its state hash has no meaning.
    skips_until: u64,
    keys: usize,
    /// The versions among `keys` that were skipped.
    skipped: usize,
    /// Whether keys that may vanish are noted, see [`KvMachine::write_key`]. It is false for
    /// entries of older releases.
    notes_vanishing: bool,
    /// The change that will remove a [transient](super::transients) key.
    transient: Option<Changed<'a>>,
}

impl Storing<'_> {
    pub(super) fn new(set: &ChangeSet, last: u64, notes_vanishing: bool) -> Storing<'_> {
        Storing { set, last, skips_until: 0, keys: 0, skipped: 0, notes_vanishing, transient: None }
    }
}

impl KvMachine {
    /// Stores the next entries of a set.
    pub(super) fn store_set(&mut self, set: &ChangeSet, entries: &[EntryChanges]) {
        let Some(last) = entries.last() else { return };
        let mut storing = Storing::new(set, last.index, true);
        self.has_effects = true;
        self.has_readers = last.is_detailed;
        let changes = last.changes.end() - entries[0].changes.start();
        self.fresh.reserve(changes, set.bytes_of(changes));
        for some in entries.chunks(PREFETCHED_ENTRIES) {
            let changes = some[0].changes.start()..some[some.len() - 1].changes.end();
            // Keys that a command has read are prefetched, too. That read was an fsync ago, and
            // often on another core.
            if changes.len() > 1 {
                // Most entries use one database.
                let database = self.contents.database(set.change(changes.start).database());
                database.prefetch_hashes(set.changes(changes).map(Changed::hash));
            }
            for entry in some {
                if entry.index > storing.skips_until {
                    self.note_hash(entry.index);
                }
                self.advance(
                    entry.index,
                    (entry.time > 0).then_some(entry.time),
                    (false, !entry.is_detailed),
                    #[inline(always)]
                    |machine| {
                        machine.store_changes(&mut storing, entry);
                        if machine.shard.has_changed {
                            machine.follow_routes(entry.index);
                        }
                    },
                );
            }
        }
        let is_first = entries[0].index == set.entries[0].index;
        self.contents
            .effort
            .note_writes(storing.keys - storing.skipped, if is_first { set.edits_ns } else { 0 });
    }

    /// Notes the state hash before entry `next`, if nodes compare it there.
    #[inline(always)]
    pub(super) fn note_hash(&self, next: u64) {
        if next % hashes::STEP == 1 {
            std::hint::cold_path();
            self.contents.hashes.note(next - 1, self.state_hash());
        }
    }

    /// Goes on to entry `index` and its time, runs `body`, and with `removes` removes some expired
    /// keys. `None` if a test has the entry skipped.
    #[inline(always)]
    pub(super) fn advance<T>(
        &mut self,
        index: u64,
        time: Option<u64>,
        (may_set_back, removes): (bool, bool),
        body: impl FnOnce(&mut KvMachine) -> T,
    ) -> Option<T> {
        assert!(index > self.index, "entry {index} comes after entry {} was applied", self.index);
        self.fresh.bound(self.index, self.store.changes().limit());
        self.index = index;
        #[cfg(feature = "sim")]
        if self.contents.skips_entry.load(std::sync::atomic::Ordering::Relaxed) {
            self.contents.skips_entry.store(false, std::sync::atomic::Ordering::Relaxed);
            return None;
        }
        if let Some(time) = time {
            // 0 stands for a log without a clock.
            let time = time.max(1);
            let sets_back = may_set_back && time < self.time;
            if time > self.time || (sets_back && (0..DATABASES).all(|it| !self.finds_expired(it))) {
                self.set_time(index, time);
            }
        }
        let result = body(self);
        if time.is_some() && removes {
            self.remove_expired(index);
        }
        Some(result)
    }

    #[inline(always)]
    pub(super) fn store_changes(&mut self, storing: &mut Storing<'_>, entry: &EntryChanges) {
        let set = storing.set;
        let notes = if entry.notes.is_empty() { &[] } else { &set.notes[entry.notes.range()] };
        match notes.last() {
            Some(Note::Author(author)) => self.author = self.store.receipts.connection(*author),
            Some(Note::Expiries) => {
                return self.remove_named(entry.index, set.changes(entry.changes.range()));
            }
            _ => {}
        }
        for database in entry.emptied() {
            self.empty(entry.index, database);
        }
        if entry.changes.len() == 1 {
            self.store_change(storing, set.change(entry.changes.start()));
        } else {
            self.store_sorted(storing, entry);
        }
        notes.iter().for_each(|note| self.take_note(set, entry.index, note));
        self.author = 0;
    }

    /// Stores the changes of an entry in the order in which watches report them.
    #[inline(never)]
    fn store_sorted(&mut self, storing: &mut Storing<'_>, entry: &EntryChanges) {
        let set = storing.set;
        let mut pair;
        let mut many: SmallVec<_, 8>;
        let changes = if entry.changes.len() == 2 {
            pair = [0, 1].map(|offset| set.change(entry.changes.start() + offset));
            if pair[0].order() > pair[1].order() {
                pair.reverse();
            }
            &pair[..]
        } else {
            many = set.changes(entry.changes.range()).collect();
            if many.len() <= TURN_KEYS {
                many.sort_unstable_by_key(|change| change.order());
            } else {
                Pace::sort_in_turns(&mut many, |one, other| one.order().cmp(&other.order()));
            }
            for removal in many.iter().take(TURN_KEYS).filter(|change| change.is_removal()) {
                self.contents.departed.prefetch(removal.database(), removal.key());
            }
            if many.len() > MAX_PREFETCHED_KEYS {
                return self.store_many(storing, &many);
            }
            &many
        };
        changes.iter().for_each(|change| self.store_change(storing, *change));
    }

    /// Stores more changes than [`KvMachine::store_set`] has prefetched.
    #[cold]
    fn store_many(&mut self, storing: &mut Storing<'_>, changes: &[Changed<'_>]) {
        for some in changes.chunks(PREFETCHED_ENTRIES) {
            self.contents.database(some[0].database()).prefetch_hashes(some.iter().map(|it| it.hash()));
            some.iter().for_each(|change| self.store_change(storing, *change));
        }
    }

    #[inline(always)]
    fn store_change(&mut self, storing: &mut Storing<'_>, change: Changed<'_>) {
        storing.keys += 1;
        if storing.keys.is_multiple_of(TURN_KEYS) {
            std::hint::cold_path();
            fiber_runtime::yield_now();
        }
        if change.replaced_at() <= storing.last {
            storing.skips_until = storing.skips_until.max(change.replaced_at());
            storing.skipped += 1;
            return self.skip_edit(change);
        }
        self.write_change(storing, change);
    }

    #[inline(never)]
    fn write_change(&mut self, storing: &mut Storing<'_>, change: Changed<'_>) {
        let (index, database, key) = (change.index(), change.database(), change.hashed_key());
        // The first call is compiled for a short string, without the code that other values need.
        if let Some(value) = change.short() {
            return self.write_key(index, database, key, Some(value), storing.notes_vanishing);
        }
        let mut own = None;
        let value = change.value(&mut own);
        match (&value, storing.transient) {
            (Some(value), None) if value.kind.is_some() && !change.is_edit() => {
                storing.transient = self.removal_of_transient((storing.set, storing.last), change, value);
                if let Some(removal) = storing.transient {
                    storing.skips_until = storing.skips_until.max(removal.index());
                    return self.report_transient(change);
                }
            }
            (None, Some(removal)) if removal.index() == index && removal.order() == change.order() => {
                storing.transient = None;
                return self.report_transient(change);
            }
            _ => {}
        }
        self.write_key(index, database, key, value, storing.notes_vanishing);
    }

    #[cold]
    fn take_note(&mut self, set: &ChangeSet, index: u64, note: &Note) {
        match note {
            Note::Remember(session, outcome) => self.remember(index, *session, outcome.clone()),
            Note::Message(message) => self.apply_events.push((index, ApplyEvent::Message(message.clone()))),
            Note::Served { request_id, reply } => self
                .apply_events
                .push((index, ApplyEvent::Served { request_id: *request_id, reply: reply.clone() })),
            Note::Receipt { request_id, answers } => {
                self.store.receipts.note(index, *request_id, set.answers(answers))
            }
            Note::Author(_) | Note::Expiries => {}
        }
    }

    pub(super) fn remember(&mut self, index: u64, session: Session, outcome: Outcome) {
        self.sessions.remember(&self.contents.sessions, session, index, outcome);
    }
}
