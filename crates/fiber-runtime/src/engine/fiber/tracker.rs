//! `Tracker` follows fibers for a scope that must outlive them, a set that returns their results,
//! or a token that cancels them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Fiber;

/// Keeps track of fibers. It is notified of each fiber before the fiber can run, and after it has
/// ended.
pub(crate) trait Tracker: Send + Sync {
    /// Reports a new fiber, which is not in any queue yet.
    fn entered(&self, fiber: &Fiber);

    /// Reports that a fiber has ended. Its closure and its locals are dropped, and so is its result
    /// unless a handle has it. This is called on the fiber's own stack, or where a fiber that never
    /// started is dropped. It must not unwind.
    fn ended(&self, id: u64);

    /// Whether the tracked fibers borrow from the tracker's owner. For such a tracker, a leaked
    /// fiber never ends.
    fn lends(&self) -> bool {
        false
    }
}

/// The trackers of one fiber.
#[derive(Default)]
pub(crate) struct Trackers {
    /// The token that cancels the fiber.
    pub(crate) token: Option<Arc<dyn Tracker>>,
    /// The scope or the set that owns the fiber.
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
        // The scope is notified last, because after that, the data that the fiber has borrowed may
        // be gone.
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

    /// Adds a fiber. Returns true if the members were cancelled before. The caller must then cancel
    /// this fiber, too, after it has released the lock around the members.
    #[must_use]
    pub(crate) fn enter(&mut self, fiber: Fiber) -> bool {
        self.fibers.insert(fiber.id(), fiber);
        self.cancelled
    }

    /// Removes a fiber. The caller drops the returned fiber after it has released the lock around
    /// the members.
    #[must_use]
    pub(crate) fn leave(&mut self, id: u64) -> Option<Fiber> {
        self.fibers.remove(&id)
    }

    /// Returns the fibers that the caller must cancel after it has released the lock around the
    /// members.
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
