//! A group of fibers, such as a machine of a simulation. A fiber's children join its group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::header::Header;
use super::{Fiber, cancel};
use crate::engine::host::{DEFAULT_HOST, HostId};
use crate::engine::scheduler::worker::Worker;
use crate::spin::Spin;

/// A group's fibers, which end together.
pub(crate) struct GroupCore {
    pub(crate) name: String,
    pub(crate) host: HostId,
    /// The process of the host on which the group was made. Its fibers are in that group, too.
    parent: Option<Arc<GroupCore>>,
    cancelled: AtomicBool,
    /// Whether a simulation has leaked one of its fibers. Only one thread uses it.
    has_leaked: AtomicBool,
    /// The fibers are ordered by number, so that a crash reaches them in the same order in every
    /// run.
    members: Spin<BTreeMap<u64, Fiber>>,
}

impl GroupCore {
    /// An empty group on the caller's host.
    pub(crate) fn new(name: String) -> Self {
        let parent = current_process();
        let host = parent.as_ref().map_or(DEFAULT_HOST, |process| process.host);
        GroupCore { parent, ..GroupCore::process(name, host) }
    }

    /// An empty group for all fibers of `host`, until it crashes.
    pub(crate) fn process(name: String, host: HostId) -> Self {
        GroupCore {
            name,
            host,
            parent: None,
            cancelled: AtomicBool::new(false),
            has_leaked: AtomicBool::new(false),
            members: Spin::new(BTreeMap::new()),
        }
    }

    /// Adds a fiber before it is queued. In a cancelled group, the fiber ends without starting.
    pub(crate) fn enter(&self, fiber: &Fiber) {
        if let Some(parent) = &self.parent {
            parent.enter(fiber);
        }
        let fiber = fiber.clone();
        self.members.lock(|members| members.insert(fiber.id(), fiber.clone()));
        // SeqCst: either `cancel`, which sets the flag before it lists the members, lists this one,
        // or we see the flag.
        if self.cancelled.load(Ordering::SeqCst) {
            fiber.cancel();
        }
    }

    /// Removes a fiber that has ended.
    pub(crate) fn leave(&self, id: u64) {
        if let Some(parent) = &self.parent {
            parent.leave(id);
        }
        // The fiber is dropped outside the lock, because this may be its last reference.
        let _fiber = self.members.lock(|members| members.remove(&id));
    }

    /// Fibers that join from now on end without starting. Returns those that have joined.
    pub(crate) fn cancel(&self) -> Vec<Fiber> {
        // SeqCst: see `enter`.
        self.cancelled.store(true, Ordering::SeqCst);
        self.fibers()
    }

    /// Its fibers that have not ended.
    pub(crate) fn fibers(&self) -> Vec<Fiber> {
        self.members.lock(|members| members.values().cloned().collect())
    }

    pub(crate) fn note_leak(&self) {
        if let Some(parent) = &self.parent {
            parent.note_leak();
        }
        self.has_leaked.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_leaked(&self) -> bool {
        self.has_leaked.load(Ordering::Relaxed)
    }

    /// Whether it was cancelled.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::SeqCst)
    }

    /// The numbers of its fibers that have not ended.
    pub(crate) fn ids(&self) -> Vec<u64> {
        self.members.lock(|members| members.keys().copied().collect())
    }

    /// The group's fibers and what they wait for. Called on their worker.
    pub(crate) fn waits(&self) -> Vec<String> {
        let describe = |fiber: &Fiber| format!("{fiber}: {}", fiber.header().label.get());
        self.members.lock(|members| members.values().map(describe).collect())
    }

    /// How many fibers have not ended.
    pub(crate) fn len(&self) -> usize {
        self.members.lock(|members| members.len())
    }
}

impl Header {
    /// The simulated host that the fiber runs on.
    pub(crate) fn host(&self) -> HostId {
        match &self.group {
            Some(group) => group.host,
            None => DEFAULT_HOST,
        }
    }

    /// Whether the fiber's group was cancelled, or the process of its host has ended.
    pub(crate) fn has_crashed(&self) -> bool {
        self.group.iter().chain(self.process()).any(|group| group.is_cancelled())
    }

    fn process(&self) -> Option<&Arc<GroupCore>> {
        let group = self.group.as_ref().filter(|group| group.host != DEFAULT_HOST)?;
        Some(group.parent.as_ref().unwrap_or(group))
    }
}

/// Returns the process of the calling fiber, if it runs on a simulated host.
pub(crate) fn current_process() -> Option<Arc<GroupCore>> {
    Worker::with_current_fiber(|_, fiber| fiber.process().cloned())?
}

/// Returns whether the process of the calling fiber has crashed or was killed.
pub(crate) fn has_process_ended() -> bool {
    current_process().is_some_and(|process| process.is_cancelled())
}

/// Unwinds a fiber whose process has ended. Unlike other cancelled fibers, it gets no error first.
pub(crate) fn unwind_if_process_ended() {
    if Worker::with_current_fiber(|_, fiber| fiber.must_end()) == Some(true) && has_process_ended() {
        cancel::unwind();
    }
}
