//! `Sieve`: wakes only the readers of `CHANGES` whose keys may have changed.
//!
//! A waiting reader listens for the literal prefix of its pattern. The fiber that wakes the watches
//! looks each new key up among these prefixes, so the readers of other keys neither wake nor read.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use fiber_runtime::sync::{Notify, Spin};
use kv_protocol::command::glob::literal_prefix;
use kv_protocol::turn;
use rustc_hash::FxHashMap;

use super::{Changes, Kind, Watching};

/// Longer prefixes are cut, which bounds the lookups for a key.
const MAX_PREFIX_BYTES: usize = 63;

/// Records that are examined under one lock.
const STEP: usize = 64;

/// All readers move their cursors each time that this part of the history is replaced.
const ROUND_SHARE: usize = 4;

#[derive(Debug, Default)]
pub(super) struct Sieve {
    state: Spin<State>,
    rounds: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    /// By prefix, each with its number of listeners.
    bells: FxHashMap<Vec<u8>, (Arc<Bell>, usize)>,
    /// Bit `n` is set if a prefix may have `n` bytes.
    lengths: u64,
    /// The revisions before it are examined.
    passed: u64,
    /// The index of the last epoch, and the bytes that the history had got at the last round.
    epoch: u64,
    round_bytes: usize,
}

#[derive(Debug, Default)]
struct Bell {
    /// Changes only under the lock of the sieve.
    hits: AtomicU64,
    notify: Notify,
}

/// A reader that waits for changes.
pub struct Listener<'a> {
    watching: Watching<'a>,
    prefix: Vec<u8>,
    bell: Arc<Bell>,
    round: u64,
}

impl Changes {
    /// Begins to listen for the keys that may match `pattern`.
    pub fn listen(&self, pattern: Option<&[u8]>) -> Listener<'_> {
        let mut prefix = pattern.map(literal_prefix).unwrap_or_default();
        prefix.truncate(MAX_PREFIX_BYTES);
        let watching = self.begin_watch(usize::MAX).expect("there are fewer watches");
        let end = self.end();
        let bell = self.sieve.state.lock(|state| {
            if state.bells.is_empty() {
                state.passed = state.passed.max(end);
                state.lengths = 0;
            }
            state.lengths |= 1 << prefix.len();
            let (bell, listeners) = state.bells.entry(prefix.clone()).or_default();
            *listeners += 1;
            Arc::clone(bell)
        });
        Listener { watching, prefix, bell, round: self.sieve.rounds.load(Ordering::SeqCst) }
    }

    /// Examines the new changes, and wakes their listeners. One fiber calls it.
    pub(super) fn sift(&self) {
        let (end, epoch, bytes) =
            self.kept.lock(|kept| (kept.next, kept.epochs.back().map(|it| it.index), kept.added_bytes));
        let Some(mut next) = self.sieve.state.lock(|it| (!it.bells.is_empty()).then_some(it.passed)) else {
            return;
        };
        let mut hit = FxHashMap::default();
        let mut concerns_all = false;
        while next < end && !concerns_all {
            let Ok((batch, _)) = self.batch_from(next).inspect_err(|_| concerns_all = true) else { break };
            let Some(batch) = batch else { break };
            let first = batch.records.partition_point(|record| record.revision < next);
            for records in turn::paced(batch.records[first..].chunks(STEP)) {
                concerns_all |= records.iter().any(|record| record.kind == Kind::AllRemoved);
                let keys = records.iter().map(|record| batch.key(record));
                self.sieve.state.lock(|state| keys.for_each(|key| state.note(key, &mut hit)));
            }
            next = batch.last_revision() + 1;
        }
        let round_bytes = self.limit() / ROUND_SHARE;
        let wakes_all = self.sieve.state.lock(|state| {
            concerns_all |= epoch.is_some_and(|epoch| std::mem::replace(&mut state.epoch, epoch) != epoch);
            if concerns_all {
                state.bells.values().for_each(|(bell, _)| bell.hit());
            }
            state.passed = state.passed.max(end);
            let is_round_over = bytes.wrapping_sub(state.round_bytes) > round_bytes;
            if is_round_over {
                state.round_bytes = bytes;
                self.sieve.rounds.fetch_add(1, Ordering::SeqCst);
            }
            concerns_all || is_round_over
        });
        if wakes_all { self.sieve.wake_all() } else { hit.values().for_each(|bell| bell.notify.notify_all()) }
    }
}

impl State {
    /// Adds the bells of a key to `hit`, by their addresses.
    #[inline]
    fn note(&self, key: &[u8], hit: &mut FxHashMap<usize, Arc<Bell>>) {
        let mut lengths = self.lengths;
        while let Some(prefix) = key.get(..lengths.trailing_zeros() as usize).filter(|_| lengths != 0) {
            lengths &= lengths - 1;
            if let Some((bell, _)) = self.bells.get(prefix) {
                hit.entry(Arc::as_ptr(bell).addr()).or_insert_with(|| {
                    bell.hit();
                    Arc::clone(bell)
                });
            }
        }
    }
}

impl Bell {
    fn hit(&self) {
        self.hits.fetch_add(1, Ordering::SeqCst);
    }
}

impl Sieve {
    pub(super) fn wake_all(&self) {
        let bells =
            self.state.lock(|state| Vec::from_iter(state.bells.values().map(|(bell, _)| Arc::clone(bell))));
        bells.iter().for_each(|bell| bell.notify.notify_all());
    }
}

impl Listener<'_> {
    /// Calls `look`, which reads the history and says how long to wait. After that wait, returns a
    /// revision: none of this reader's keys has changed between the end that `look` has seen and
    /// that revision, and the slots have stayed.
    ///
    /// # Errors
    /// That of `look`, without a wait.
    pub fn wait<E>(&self, look: impl FnOnce() -> Result<Instant, E>) -> Result<u64, E> {
        let state = &self.watching.0.sieve.state;
        let notified = self.bell.notify.notified();
        let hits = self.bell.hits.load(Ordering::SeqCst);
        notified.wait_until(look()?);
        Ok(state.lock(|state| if self.bell.hits.load(Ordering::SeqCst) == hits { state.passed } else { 0 }))
    }

    /// Whether the reader must return its cursor, or the changes that it has passed could leave the
    /// history before its client knows of that.
    pub fn must_report(&self) -> bool {
        self.watching.0.sieve.rounds.load(Ordering::SeqCst) != self.round
    }
}

impl Drop for Listener<'_> {
    fn drop(&mut self) {
        drop(self.watching.0.sieve.state.lock(|state| {
            let (_, listeners) = state.bells.get_mut(&self.prefix).expect("a listener has its bell");
            *listeners -= 1;
            (*listeners == 0).then(|| state.bells.remove(&self.prefix))
        }));
    }
}
