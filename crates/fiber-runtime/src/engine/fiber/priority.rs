//! A hint of how urgent a fiber is.

use super::header::Header;

/// How urgent a fiber is, compared with others of its worker. A hint: it changes the order of
/// fibers, not which of them run.
///
/// No fiber starves: of 64 turns of a worker, at most 16 go to fibers of high priority that have
/// skipped the queue, and at least one to a fiber of low priority if one is ready. Fibers are never
/// preempted, so a long computation delays urgent fibers whatever its priority. Let it yield from
/// time to time.
///
/// A [simulation](crate::sim) ignores priorities, because it explores every order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Priority {
    /// When it is spawned and whenever it is woken, it goes first: before fibers that were ready
    /// earlier. If it may start on any worker, it starts on the one that spawns it.
    High,
    /// The fiber runs in the order in which fibers become ready.
    #[default]
    Normal,
    /// The fiber runs when no other fiber of its worker is ready, and the worker can take none from
    /// other workers.
    Low,
}

impl Header {
    #[inline]
    pub(crate) fn priority(&self) -> Priority {
        self.extras.get().map_or(Priority::Normal, |extras| extras.priority.get())
    }

    /// Returns true the first time that it is called for a fiber of low priority, whose start is
    /// then put off.
    pub(crate) fn defer_once(&self) -> bool {
        self.priority() == Priority::Low
            && self.extras.get().is_some_and(|extras| !extras.deferred.replace(true))
    }
}
