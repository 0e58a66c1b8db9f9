//! `Names`: the keys of a database in ascending order, for as long as somebody scans in that order.
//! Redis clients seldom do, and the order makes each new key half as dear again. Its memory does
//! not count as data, because a read must not evict keys. A scan builds a missing index itself.
//! `KEYS` leaves that to a background job, because a script or a transaction may be running it.
//!
//! ```text
//!   Absent ── a fiber sorts the table ───► Building ── it adds the changes since ──► Built
//!     ▲                                                                                │
//!     └────────────── many keys have come or gone without a reader ─────── ─────────────┘
//! ```

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fiber_runtime::sync::{Mutex, Spin};
use kv_values::keyset::{KeySet, Sorter};
use kv_values::tunable::Tunable;

use super::table::Table;

/// An index without readers is dropped when the changes exceed half the number of its keys by
/// `SPARE_CHANGES`.
const SPARE_CHANGES: Tunable = Tunable::new(64 << 10, &[4, 64 << 10]);
/// The keys that are indexed between two yields.
const TURN_KEYS: usize = 1024;

pub(super) struct Names {
    state: Spin<State>,
    /// False in [`State::Absent`]. Relaxed: a builder sets it before it takes the locks of the
    /// table, and the writer reads it after one of them. So one of the two sees each change.
    is_followed: AtomicBool,
    /// Held by the builder.
    turn: Mutex<()>,
    is_permanent: bool,
    /// A search for a prefix has passed over all keys. Relaxed: no other data depends on it.
    was_missed: AtomicBool,
    /// A second one has done so. Relaxed for the same reason.
    is_wanted: AtomicBool,
}

enum State {
    Absent,
    /// The changes that the builder may have missed: each key, and whether it was added.
    Building {
        changes: VecDeque<(Vec<u8>, bool)>,
        sorted: Option<Arc<KeySet>>,
    },
    Built {
        keys: Arc<KeySet>,
        unread_changes: usize,
    },
}

/// Gives a build up whose fiber is cancelled.
struct Build<'a>(&'a Names);

impl Names {
    /// Returns the index for an empty table. A permanent index is there from the start, so no
    /// reader waits for it.
    pub(super) fn new(is_permanent: bool) -> Names {
        let state = if is_permanent {
            State::Built { keys: Arc::new(KeySet::new()), unread_changes: 0 }
        } else {
            State::Absent
        };
        Names {
            state: Spin::new(state),
            is_followed: is_permanent.into(),
            turn: Mutex::new(()),
            was_missed: AtomicBool::new(false),
            is_wanted: AtomicBool::new(false),
            is_permanent,
        }
    }

    /// Notes that the table has just gained or lost a key.
    #[inline]
    pub(super) fn note(&self, key: &[u8], is_added: bool) {
        if self.is_followed.load(Ordering::Relaxed) {
            drop(self.state.lock(|state| self.follow(state, key, is_added)));
        }
    }

    /// Returns an index that is given up, so that the caller frees it outside the lock.
    fn follow(&self, state: &mut State, key: &[u8], is_added: bool) -> Option<State> {
        match state {
            State::Absent => {}
            State::Building { changes, .. } => {
                changes.push_back((key.to_vec(), is_added));
                // So the build ends under any load.
                state.catch_up(2);
            }
            State::Built { keys, unread_changes } => {
                change(keys, key, is_added);
                *unread_changes += 1;
                if !self.is_permanent && *unread_changes > keys.len() / 2 + SPARE_CHANGES.get() {
                    return Some(self.give_up(state));
                }
            }
        }
        None
    }

    fn give_up(&self, state: &mut State) -> State {
        self.was_missed.store(false, Ordering::Relaxed);
        self.is_followed.store(false, Ordering::Relaxed);
        std::mem::replace(state, State::Absent)
    }

    /// Returns the index if it is there, without counting as its reader.
    pub(super) fn peek(&self) -> Option<Arc<KeySet>> {
        self.state
            .lock(|state| if let State::Built { keys, .. } = state { Some(Arc::clone(keys)) } else { None })
    }

    /// Returns the index if it is there. It has all keys of the revisions that are pinned now.
    fn built(&self) -> Option<Arc<KeySet>> {
        self.state.lock(|state| {
            let State::Built { keys, unread_changes } = state else { return None };
            *unread_changes = 0;
            Some(Arc::clone(keys))
        })
    }

    /// Returns the index if it is built, for a search that can do without it and must not wait. The
    /// second search that misses the index requests it.
    pub(super) fn for_search(&self) -> Option<Arc<KeySet>> {
        let keys = self.built();
        if keys.is_none() {
            let is_repeated = self.was_missed.swap(true, Ordering::Relaxed);
            self.is_wanted.fetch_or(is_repeated, Ordering::Relaxed);
        }
        keys
    }

    /// Builds the index if searches have asked for it.
    pub(super) fn build_if_wanted(&self, table: &Table) {
        if self.is_wanted.load(Ordering::Relaxed) {
            self.of(table);
            self.is_wanted.store(false, Ordering::Relaxed);
        }
    }

    /// Returns the index. It builds a missing one, or waits for the fiber that does.
    pub(super) fn of(&self, table: &Table) -> Arc<KeySet> {
        self.built().unwrap_or_else(|| {
            let _turn = self.turn.lock();
            self.built().unwrap_or_else(|| Build(self).run(table))
        })
    }
}

impl Build<'_> {
    fn run(self, table: &Table) -> Arc<KeySet> {
        self.0.state.lock(|state| *state = State::Building { changes: VecDeque::new(), sorted: None });
        self.0.is_followed.store(true, Ordering::Relaxed);
        let mut passed = 0_usize;
        let mut sorter = Sorter::default();
        table.visit(0, |_, key, _| {
            sorter.push(key);
            passed += 1;
            if passed.is_multiple_of(TURN_KEYS) {
                fiber_runtime::yield_now();
            }
            true
        });
        let keys = Arc::new(KeySet::new());
        keys.fill(sorter.finish());
        self.0.state.lock(|state| {
            if let State::Building { sorted, .. } = state {
                *sorted = Some(Arc::clone(&keys));
            }
        });
        loop {
            let is_built = self.0.state.lock(|state| state.catch_up(64));
            if is_built {
                return keys;
            }
            fiber_runtime::yield_now();
        }
    }
}

impl Drop for Build<'_> {
    fn drop(&mut self) {
        drop(
            self.0.state.lock(|state| matches!(state, State::Building { .. }).then(|| self.0.give_up(state))),
        );
    }
}

impl State {
    /// Adds up to `count` missed changes to the sorted keys. Returns whether the build has ended.
    fn catch_up(&mut self, count: usize) -> bool {
        if let State::Building { changes, sorted: Some(keys) } = self {
            changes
                .drain(..count.min(changes.len()))
                .for_each(|(key, is_added)| change(keys, &key, is_added));
            if changes.is_empty() {
                *self = State::Built { keys: Arc::clone(keys), unread_changes: 0 };
            }
        }
        !matches!(self, State::Building { .. })
    }
}

fn change(keys: &KeySet, key: &[u8], is_added: bool) {
    if is_added {
        keys.insert(key);
    } else {
        keys.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;

    use kv_protocol::command::position::hash;

    use super::*;
    use crate::keyspace::page::Held;

    fn set(table: &Table, names: &Names, number: u32, is_added: bool) {
        let key = number.to_be_bytes();
        if is_added {
            table.put(hash(&key), &key, &Held { revision: 1, string: None }, |_| ());
        } else {
            table.remove(hash(&key), &key, 1);
        }
        names.note(&key, is_added);
    }

    #[test]
    fn an_index_that_is_built_beside_the_writer_has_its_changes() {
        let table = Table::new();
        let names = Names { is_permanent: true, ..Names::new(false) };
        (0..5000).for_each(|number| set(&table, &names, number, true));
        let mut first = 0;
        std::thread::scope(|scope| {
            let builder = scope.spawn(|| names.of(&table));
            while !builder.is_finished() && first < 20_000 {
                set(&table, &names, first, false);
                set(&table, &names, first + 5000, true);
                first += 1;
            }
        });
        let mut found = Vec::new();
        names.built().unwrap().visit(Bound::Unbounded, |key| {
            found.push(u32::from_be_bytes(key.try_into().unwrap()));
            true
        });
        assert!(found.into_iter().eq(first..first + 5000));
    }

    #[test]
    fn an_index_exists_only_while_it_has_readers() {
        let table = Table::new();
        let names = Names::new(false);
        set(&table, &names, 0, true);
        assert!(names.for_search().is_none());
        names.build_if_wanted(&table);
        for _ in 0..2 {
            assert!(names.for_search().is_none(), "a search builds nothing, and one search asks for nothing");
        }
        names.build_if_wanted(&table);
        assert_eq!(names.for_search().unwrap().len(), 1);
        (0..SPARE_CHANGES.get() + 4).for_each(|step| names.note(b"key", step % 2 == 0));
        names.build_if_wanted(&table);
        assert!(names.for_search().is_none());
    }
}
