//! `Sieve`: wakes only the readers of `CHANGES` whose keys may have changed.
//!
//! A waiting reader names a literal run of its pattern. One fiber reads the new entries, and looks
//! for all these runs in each key. Its work does not grow with the number of readers, and the
//! others neither wake nor read.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Mutex, Notify, Spin};
use fiber_runtime::time;
use kv_process::runtime::in_background;
use kv_protocol::turn;
use kv_values::feed::{Happening, Selection};
use rustc_hash::FxHashMap;

use super::scan::scan;
use crate::group::{Group, LogPoint};

/// Longer runs are cut, which bounds the lookups for a byte of a key.
const MAX_RUN_BYTES: usize = 63;

/// How often the fiber forgets the readers that have left.
const PRUNE_PERIOD: Duration = Duration::from_secs(1);

/// The pause until the log shows an entry that the store has just published.
pub(super) const PAUSE: Duration = Duration::from_micros(200);

/// The pause after changes that no reader waits for. One read of the log then covers many commits.
const REST: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Sieve(Mutex<Option<Sifting>>);

/// The state while the fiber runs.
struct Sifting {
    /// The entries before it are examined.
    passed: LogPoint,
    /// A bell rings once.
    bells: FxHashMap<Vec<u8>, Vec<Weak<Bell>>>,
    /// For each first byte, bit `n` is set if a run may have `n` bytes.
    lengths: Vec<u64>,
}

#[derive(Default)]
struct Bell {
    /// Once it has rung: a place before which none of its keys has changed.
    rung_at: Spin<Option<LogPoint>>,
    notify: Notify,
}

impl Sieve {
    /// Waits for a change after `from` of a key that contains `run`, as long as `until` returns a
    /// time. Returns a place before which there is none, and whether there may be one after it.
    pub(super) fn wait(
        self: &Arc<Sieve>,
        group: &Arc<Group>,
        (run, from): (&[u8], LogPoint),
        until: impl Fn() -> Option<Instant>,
    ) -> (LogPoint, bool) {
        let run = &run[..run.len().min(MAX_RUN_BYTES)];
        let bell = Arc::<Bell>::default();
        {
            let mut state = self.0.lock();
            let sifting = state.get_or_insert_with(|| {
                let (sieve, group) = (Arc::clone(self), Arc::clone(group));
                in_background("sift-changes").spawn(move || sieve.sift(&group)).detach();
                Sifting { passed: from, bells: FxHashMap::default(), lengths: vec![0; 256] }
            });
            if sifting.passed.next > from.next {
                return (from, true);
            }
            run.first().into_iter().for_each(|first| sifting.lengths[usize::from(*first)] |= 1 << run.len());
            sifting.bells.entry(run.to_vec()).or_default().push(Arc::downgrade(&bell));
        }
        while let Some(until) = until() {
            if bell.notify.wait_until(until) {
                break;
            }
        }
        // No bell rings while the lock is held.
        let state = self.0.lock();
        let rung_at = bell.rung_at.lock(|point| *point);
        let passed = rung_at.or(state.as_ref().map(|sifting| sifting.passed));
        (passed.filter(|point| point.next > from.next).unwrap_or(from), rung_at.is_some())
    }

    /// Examines the new entries until no reader waits.
    fn sift(&self, group: &Group) {
        let changes = group.store.changes();
        let _listening = changes.listen();
        let mut prune_at = time::now() + PRUNE_PERIOD;
        let mut passed = self.0.lock().as_ref().map(|sifting| sifting.passed).unwrap_or_default();
        loop {
            let notified = changes.notifier();
            let is_ahead = group.store.view().published() > group.replica().applied_index();
            let scanned = scan(group, passed, Selection::default(), usize::MAX).ok();
            let scanned = scanned.filter(|it| it.epoch.is_none() && !group.is_stopping());
            let mut state = self.0.lock();
            let sifting = state.as_mut().expect("only this fiber ends the sifting");
            let runs = sifting.bells.len();
            let mut concerns_all = scanned.is_none();
            for change in turn::paced(scanned.iter().flat_map(|it| it.listing.iter())) {
                concerns_all |= change.happening == Happening::Flushed;
                sifting.note(change.key);
            }
            if concerns_all {
                sifting.bells.drain().for_each(|(_, bells)| ring(bells, passed));
            } else if scanned.as_ref().is_some_and(|it| !it.listing.is_empty()) {
                ring(sifting.bells.remove(&[][..]).unwrap_or_default(), passed);
            }
            if time::now() >= prune_at {
                prune_at = time::now() + PRUNE_PERIOD;
                sifting.bells.values_mut().for_each(|bells| bells.retain(|bell| bell.strong_count() > 0));
                sifting.bells.retain(|_, bells| !bells.is_empty());
            }
            let Some(scanned) = scanned.filter(|_| !sifting.bells.is_empty()) else {
                return drop(state.take());
            };
            passed = scanned.reached;
            sifting.passed = passed;
            let was_in_vain = scanned.commands > 0 && sifting.bells.len() == runs;
            drop(state);
            match (scanned.has_more, is_ahead) {
                (true, _) => fiber_runtime::yield_now(),
                _ if was_in_vain => time::sleep(REST),
                (false, true) => time::sleep(PAUSE),
                (false, false) => drop(notified.wait_until(prune_at)),
            }
        }
    }
}

impl Sifting {
    /// Rings the bells of the runs in a key.
    #[inline]
    fn note(&mut self, key: &[u8]) {
        for (start, first) in key.iter().enumerate() {
            let mut lengths = self.lengths[usize::from(*first)];
            while let Some(run) =
                key[start..].get(..lengths.trailing_zeros() as usize).filter(|_| lengths != 0)
            {
                lengths &= lengths - 1;
                if let Some(bells) = self.bells.remove(run) {
                    ring(bells, self.passed);
                }
            }
        }
    }
}

fn ring(bells: Vec<Weak<Bell>>, passed: LogPoint) {
    for bell in bells.iter().filter_map(Weak::upgrade) {
        bell.rung_at.lock(|point| *point = Some(passed));
        bell.notify.notify_one();
    }
}
