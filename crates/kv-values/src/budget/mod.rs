//! `Budget`: the one limit for the memory of a node that is not data.
//!
//! ```text
//!   connection ──► Account ──► Charge ──┐
//!   command, script ──► Scratch ────────┼──► Ledger ──► at the limit: evicts the largest account
//!   log, history, batches ──► Charge ───┘
//! ```
//!
//! Whoever holds memory holds a [`Charge`] for it, so nothing stays counted after its holder has
//! ended. An evicted connection is closed, and an evicted command is refused. The node's own parts
//! cannot be evicted: their owners keep each near a [share](Budget::share) of the limit.

mod ledger;

#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use fiber_runtime::Fiber;
use fiber_runtime::sync::Spin;

use ledger::{Holder, Ledger};

/// Charges are rounded down to a multiple of this, so small requests take no lock.
const GRANULE_BYTES: usize = 4 << 10;

/// A command that holds less is not counted, and never refused.
pub const SMALL_BYTES: usize = 64 << 10;

/// When a script that has held `LARGE_BYTES` ends, its memory goes back to the system at once.
pub const LARGE_BYTES: usize = 2 << 20;

/// The limit of a node whose conf file names none. `max_memory` is 0 if the data has no limit.
#[inline]
pub fn default_limit(max_memory: u64) -> usize {
    if max_memory == 0 { 2 << 30 } else { (max_memory as usize / 4).max(128 << 20) }
}

/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// Requests that are arriving, or are being executed.
    Requests,
    /// Commands that wait for `EXEC`, and watched keys.
    Transactions,
    /// Replies in the making, and on their way to another node.
    Replies,
    Scripts,
    /// Requests and replies that wait for a client which does not read.
    Backlogs,
    /// Subscriptions, and what waits for subscribers.
    Subscribers,
    Monitors,
    /// The keys and prefixes of client-side caching.
    Tracking,
    /// Changes that are executed and not applied yet. From here on, the parts are the node's own.
    WriteBatches,
    /// Values that are replaced and not freed yet, and undo logs.
    Replaced,
    /// The HyperLogLogs whose estimates are remembered.
    Sketches,
    /// Messages and invalidations that are applied and not delivered yet.
    ApplyEvents,
    /// Objects of the archive that are being written or read, and their names.
    Archive,
    /// The usage of keys, for eviction.
    Usage,
    /// The end of the log.
    Log,
    /// The changes that are kept for watches, and the events for other shards.
    History,
}

/// The names of the parts, in the order of [`Part`].
#[rustfmt::skip]
const NAMES: [&str; Part::History as usize + 1] = [
    "requests", "transactions", "replies", "scripts", "backlogs", "subscribers", "monitors", "tracking",
    "drafts", "replaced", "sketches", "notices", "archive", "usage", "log", "history",
];

/// See the module's documentation. All atomics here are relaxed: no other data depends on them.
#[derive(Debug)]
pub struct Budget {
    ledger: Spin<Ledger>,
    limit: AtomicUsize,
    /// What the conf file allows the limit to be.
    range: Spin<RangeInclusive<usize>>,
    is_tight: AtomicBool,
    next_account: AtomicU64,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget {
            ledger: Spin::default(),
            limit: AtomicUsize::new(default_limit(0)),
            range: Spin::new(0..=usize::MAX),
            is_tight: AtomicBool::new(false),
            next_account: AtomicU64::new(0),
        }
    }
}

impl Budget {
    /// Keeps the limit within `range` from the next [`Budget::follow`] on.
    #[inline]
    pub fn confine(&self, range: RangeInclusive<usize>) {
        self.range.lock(|own| *own = range);
    }

    /// Sets the limit for this `max_memory`.
    #[inline]
    pub fn follow(&self, max_memory: u64) {
        let limit = self.range.lock(|range| default_limit(max_memory).clamp(*range.start(), *range.end()));
        self.limit.store(limit, Relaxed);
        self.change(|_| {});
    }

    #[inline]
    pub fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    /// The most bytes for a part that belongs to no account.
    #[inline]
    pub fn share(&self) -> usize {
        self.limit() / 8
    }

    /// The bytes of all parts.
    pub fn used(&self) -> usize {
        self.parts().map(|(_, bytes)| bytes).sum()
    }

    /// The bytes of the parts that clients hold, without the node's own parts.
    pub fn used_by_clients(&self) -> usize {
        self.parts().take(Part::WriteBatches as usize).map(|(_, bytes)| bytes).sum()
    }

    /// The bytes of one part.
    pub fn part(&self, part: Part) -> usize {
        self.ledger.lock(|ledger| ledger.parts[part as usize])
    }

    /// The name and the bytes of each part.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, usize)> + use<> {
        NAMES.into_iter().zip(self.ledger.lock(|ledger| ledger.parts))
    }

    /// How many connections and calls were closed at the limit.
    pub fn evicted_clients(&self) -> u64 {
        self.ledger.lock(|ledger| ledger.evicted_clients)
    }

    /// How many commands were refused at the limit.
    pub fn refused_commands(&self) -> u64 {
        self.ledger.lock(|ledger| ledger.refused_commands)
    }

    /// The bytes of requests or replies that one batch should have: `usual`, or few while clients
    /// hold much. Busy pipelines therefore slow down before one of them is evicted.
    #[inline]
    pub fn batch_bytes(&self, usual: usize) -> usize {
        if self.is_tight.load(Relaxed) { usual.min(SMALL_BYTES) } else { usual }
    }

    /// Returns an empty charge that belongs to no account.
    #[inline]
    pub fn charge(self: &Arc<Self>, part: Part) -> Charge {
        Charge { budget: Arc::clone(self), holder: None, part: Some(part), bytes: 0 }
    }

    /// Opens the account of the client that this fiber serves. Its eviction cancels the fiber.
    #[inline]
    pub fn client(self: &Arc<Self>) -> Account {
        self.account(Some(fiber_runtime::current()))
    }

    #[inline]
    fn account(self: &Arc<Self>, fiber: Option<Fiber>) -> Account {
        let id = self.next_account.fetch_add(1, Relaxed);
        Account { budget: Arc::clone(self), holder: Arc::new(Holder::new(id, fiber)) }
    }

    /// Changes the ledger, and evicts accounts until the others fit.
    fn change(&self, change: impl FnOnce(&mut Ledger)) {
        let limit = self.limit();
        let evicted = self.ledger.lock(|ledger| {
            change(ledger);
            self.is_tight.store(ledger.is_tight(limit), Relaxed);
            ledger.evict(limit)
        });
        evicted.iter().for_each(Fiber::cancel);
    }
}

/// One user of the budget. It is as large as its charges together.
#[derive(Clone, Debug)]
pub struct Account {
    budget: Arc<Budget>,
    holder: Arc<Holder>,
}

impl Account {
    /// Returns an empty charge.
    #[inline]
    pub fn charge(&self, part: Part) -> Charge {
        self.open(Some(part))
    }

    /// Returns an empty charge for memory that several accounts share, and that has a charge of its
    /// own. It only makes the account larger.
    #[inline]
    pub fn stake(&self) -> Charge {
        self.open(None)
    }

    #[inline]
    fn open(&self, part: Option<Part>) -> Charge {
        Charge { budget: Arc::clone(&self.budget), holder: Some(Arc::clone(&self.holder)), part, bytes: 0 }
    }

    /// Sets whether all other accounts are evicted before this one.
    pub fn spare(&self, is_spared: bool) {
        self.holder.is_spared.store(is_spared, Relaxed);
    }

    /// Whether it was the largest at the limit. It must then drop its charges.
    #[inline]
    pub fn is_evicted(&self) -> bool {
        self.holder.is_evicted()
    }
}

/// Bytes that count against the budget until this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<Budget>,
    holder: Option<Arc<Holder>>,
    /// `None` for a [stake](Account::stake).
    part: Option<Part>,
    bytes: usize,
}

impl Charge {
    /// Counts `bytes` in place of the former amount. It never waits, so a lock may be held.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes - bytes % GRANULE_BYTES;
        if bytes != self.bytes {
            self.book(bytes);
        }
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the charge with `bytes` as its amount.
    #[inline]
    pub fn of(mut self, bytes: usize) -> Charge {
        self.set(bytes);
        self
    }

    /// Counts it as another part from now on.
    #[inline]
    pub fn move_to(&mut self, part: Part) {
        if self.part != Some(part) {
            let bytes = self.bytes;
            self.set(0);
            self.part = Some(part);
            self.set(bytes);
        }
    }

    #[inline]
    fn book(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.budget.change(|ledger| ledger.book(self.holder.as_ref(), self.part, before, bytes));
    }
}

impl Drop for Charge {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}

thread_local!(static PEAK: Cell<usize> = const { Cell::new(0) });

/// Notes that a command or a script of this thread holds `bytes` for the time of its execution.
#[inline]
pub fn note_peak(bytes: usize) {
    PEAK.set(PEAK.get().max(bytes));
}

/// Returns the most that a command or a script of this thread has held since the last call.
pub fn take_peak() -> usize {
    PEAK.take()
}

/// The memory of a command or a script in progress. It opens an account once it is not small.
#[derive(Debug, Default)]
pub struct Scratch(Option<Charge>);

impl Scratch {
    /// Counts `bytes` in place of the former amount. Returns false if the command is refused.
    #[inline]
    pub fn set(&mut self, budget: &Arc<Budget>, part: Part, bytes: usize) -> bool {
        if bytes < SMALL_BYTES {
            self.0 = None;
            return true;
        }
        note_peak(bytes);
        let charge = self.0.get_or_insert_with(|| budget.account(None).charge(part));
        // A command may announce any amount, and the sums must not overflow.
        charge.set(bytes.min(2 * budget.limit()).next_multiple_of(SMALL_BYTES));
        !charge.holder.as_ref().is_some_and(|holder| holder.is_evicted())
    }
}
