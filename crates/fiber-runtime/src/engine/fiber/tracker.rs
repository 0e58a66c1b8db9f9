//! `Tracker`: follows the fibers of a scope that must not end before it, a set that hands out its
//! result, a token that cancels it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Fiber;

/// Keeps fibers. Notified of each before it can run and after it has ended.
pub(crate) trait Tracker: Send + Sync {
    /// A new fiber, not yet in any queue.
    fn entered(&self, fiber: &Fiber);

    /// The fiber is over: its closure, its locals, and its result unless a handle has it, are gone.
    /// Called on the fiber's own stack, or where a fiber that never started is dropped. Must not
    /// unwind.
    fn ended(&self, id: u64);

    /// Whether its fibers borrow. For such a tracker a leaked fiber never ends.
    fn lends(&self) -> bool {
        false
    }
}

/// The trackers of one fiber.
#[derive(Default)]
pub(crate) struct Trackers {
    /// A token.
    pub(crate) token: Option<Arc<dyn Tracker>>,
    /// A scope or a set.
    pub(crate) owner: Option<Arc<dyn Tracker>>,
}

impl Trackers {
    pub(crate) fn is_empty(&self) -> bool {
        self.token.is_none() && self.owner.is_none()
    }

    pub(crate) fn enter(&self, fiber: &Fiber) {
        self.each(|tracker| tracker.entered(fiber));
    }

    pub(crate) fn leave(self, id: u64) {
        // The scope last: from then on, what the fiber borrowed may be gone.
        self.each(|tracker| tracker.ended(id));
    }

    fn each(&self, notify: impl Fn(&dyn Tracker)) {
        [&self.token, &self.owner].into_iter().flatten().for_each(|tracker| notify(&**tracker));
    }
}

/// Fibers that can be cancelled together, by number, so that a simulation reaches them in the same
/// order in every run.
#[derive(Default)]
pub(crate) struct Members {
    fibers: BTreeMap<u64, Fiber>,
    cancelled: bool,
}

impl Members {
    pub(crate) const fn new() -> Self {
        Members { fibers: BTreeMap::new(), cancelled: false }
    }

    /// True: the members were cancelled before, and this one is to be cancelled, too, once the lock
    /// around this is released.
    #[must_use]
    pub(crate) fn enter(&mut self, fiber: Fiber) -> bool {
        self.fibers.insert(fiber.id(), fiber);
        self.cancelled
    }

    /// The caller drops the returned fiber after it has released the lock around this.
    #[must_use]
    pub(crate) fn leave(&mut self, id: u64) -> Option<Fiber> {
        self.fibers.remove(&id)
    }

    /// Returns the fibers to cancel, once the lock around this is released.
    #[must_use]
    pub(crate) fn cancel(&mut self) -> Vec<Fiber> {
        self.cancelled = true;
        self.fibers.values().cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.fibers.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.fibers.len()
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled
    }
}
