//! `Store`: a node's handle to the current state, and to the queues that apply fills.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use kv_protocol::command::{Read, ReadOutcome};
use kv_protocol::slots::Routes;
use kv_values::budget::Budget;
use kv_values::clock::Clock;

use super::apply_events::ApplyEvents;
use super::capture::ChangeCapture;
use super::changes::Changes;
use super::contents::Contents;
use super::offers::Offers;
use super::pin::Pin;
use super::receipts::Receipts;
use super::summary::Summary;
use super::view::View;
use crate::per_thread::PerThread;

/// Lets a node slow its state machine down, which has no clock.
pub trait ApplyThrottle: std::fmt::Debug + Send + Sync {
    /// Called after each publication, with the bytes that its entries have allocated. It may wait.
    fn after_publication(&self, bytes: usize);
}

/// Takes the time that commands have run, for `HOTKEYS`.
pub trait Stopwatch: std::fmt::Debug + Send + Sync {
    fn now(&self) -> Instant;
    /// Once it is false, no further command is timed.
    fn is_running(&self) -> bool;
    fn note(&self, database: u8, words: &[&[u8]], took: Duration);
}

type SharedStopwatch = Option<Arc<dyn Stopwatch>>;

/// The shared read side of the state machine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Store {
    current: Arc<PerThread<Arc<Contents>>>,
    pub budget: Arc<Budget>,
    pub apply_throttle: Arc<OnceLock<Arc<dyn ApplyThrottle>>>,
    changes: Arc<Changes>,
    pub apply_events: Arc<ApplyEvents>,
    pub receipts: Arc<Receipts>,
    pub capture: Arc<ChangeCapture>,
    pub offers: Arc<Offers>,
    /// `None` outside a node.
    pub(crate) clock: Option<Clock>,
    routes: Arc<PerThread<Option<Arc<Routes>>>>,
    /// Until it is set, `routes` has none, and needs no lock.
    has_had_routes: Arc<AtomicBool>,
    /// The flag is set while a stopwatch may run. Relaxed: it publishes nothing.
    stopwatch: Arc<(AtomicBool, Spin<SharedStopwatch>)>,
    /// The last log index at which a flush has left no key in any database. Relaxed: it publishes
    /// nothing.
    pub cleared_at: Arc<AtomicU64>,
}

impl Store {
    pub(crate) fn new(contents: Arc<Contents>, clock: Option<Clock>) -> Store {
        let budget = Arc::default();
        Store {
            current: Arc::new(PerThread::new(|| Arc::clone(&contents))),
            changes: Arc::new(Changes::new(&budget)),
            apply_events: Arc::new(ApplyEvents::new(&budget)),
            receipts: Arc::new(Receipts::new(clock)),
            apply_throttle: Arc::default(),
            capture: Arc::default(),
            offers: Arc::default(),
            routes: Arc::default(),
            has_had_routes: Arc::default(),
            stopwatch: Arc::default(),
            cleared_at: Arc::default(),
            budget,
            clock,
        }
    }

    /// What the published state knows of the shards; `None` if the cluster has none.
    #[inline]
    pub fn routes(&self) -> Option<Arc<Routes>> {
        self.has_had_routes.load(Ordering::SeqCst).then(|| self.routes.get())?
    }

    pub(crate) fn set_routes(&self, routes: &Option<Arc<Routes>>) {
        self.has_had_routes.fetch_or(routes.is_some(), Ordering::SeqCst);
        self.routes.set(routes);
        self.apply_events.shards.notify_one();
    }

    /// The state as it is now. It stays the same state, though not the same revision, until the
    /// state machine is restored from a snapshot; so take one per batch of reads and do not keep
    /// it. A node reads the keys of clients through [`Store::keys`].
    pub fn view(&self) -> View {
        View { contents: self.current.get() }
    }

    /// As [`Store::view`]. `None` while a node installs a snapshot: it has then freed the keys of
    /// clients, and a view has only the counts and the [reserved](super::reserved) keys.
    #[inline]
    pub fn keys(&self) -> Option<View> {
        Some(self.view()).filter(|view| !view.contents.is_vacated)
    }

    /// What times the commands of the next write batches.
    #[inline]
    pub fn stopwatch(&self) -> Option<Arc<dyn Stopwatch>> {
        let (is_set, stopwatch) = &*self.stopwatch;
        let own = is_set.load(Ordering::Relaxed).then(|| stopwatch.lock(|own| own.clone()))??;
        if own.is_running() {
            return Some(own);
        }
        stopwatch.lock(|newest| {
            is_set.fetch_and(!newest.as_ref().is_some_and(|it| Arc::ptr_eq(it, &own)), Ordering::Relaxed)
        });
        None
    }

    pub fn set_stopwatch(&self, stopwatch: Option<Arc<dyn Stopwatch>>) {
        drop(self.stopwatch.1.lock(|own| {
            self.stopwatch.0.store(stopwatch.is_some(), Ordering::Relaxed);
            std::mem::replace(own, stopwatch)
        }));
    }

    /// The latest changes, for watches.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// The counts of the published state.
    pub fn summary(&self) -> Summary {
        self.view().summary()
    }

    /// The state hash at a recent index, if this node has noted it.
    pub fn hash_at(&self, index: u64) -> Option<u64> {
        self.view().contents.hashes.at(index)
    }

    /// Recent indices that other nodes are likely to know, the newest first, with their hashes.
    pub fn newest_hashes(&self) -> Vec<(u64, u64)> {
        self.view().contents.hashes.newest()
    }

    #[cfg(feature = "sim")]
    pub fn skip_next_entry(&self) {
        self.view().contents.skips_entry.store(true, Ordering::Relaxed);
    }

    /// Answers one read at the published revision.
    pub fn read(&self, read: &Read) -> ReadOutcome {
        self.view().read(read)
    }

    /// Whether `pin` belongs to the current state: a snapshot from a leader replaces it.
    pub fn has(&self, pin: &Pin) -> bool {
        Arc::ptr_eq(&self.current.get(), &pin.contents)
    }

    /// Puts another state in place of the current one; readers see the one or the other.
    pub(crate) fn replace(&self, contents: Arc<Contents>) {
        self.current.set(&contents);
    }
}
