//! Groups of fibers that end together: how a simulation crashes a node.

use std::fmt;
use std::sync::Arc;

use crate::engine::fiber::group::GroupCore;
use crate::engine::fiber::{Fiber, JoinHandle, Placement, SpawnOptions, Spawner, park, spawn_unchecked};
use crate::engine::scheduler::simulated::SimState;
use crate::engine::scheduler::worker::Worker;

/// Fibers that end together. Fibers belong to the group of the fiber that spawned them.
///
/// [`cancel`](Group::cancel) is a crash: each fiber ends by unwinding from the suspension it is in
/// and executes nothing after it but destructors. A simulated fiber that waits in `std` or libc
/// cannot unwind, and is leaked. Its files stay open until its [`Host`](super::Host) or the run
/// ends.
#[derive(Clone)]
pub struct Group {
    pub(super) core: Arc<GroupCore>,
}

impl Group {
    /// An empty group. Its fibers run on the caller's [`Host`](super::Host).
    pub fn new(name: impl Into<String>) -> Self {
        Group { core: Arc::new(GroupCore::new(name.into())) }
    }

    /// The name.
    pub fn name(&self) -> &str {
        &self.core.name
    }

    /// Spawns a fiber into the group, named after it. In a cancelled group it ends without running.
    ///
    /// # Panics
    /// Panics outside a fiber.
    #[track_caller]
    pub fn spawn<F, T>(&self, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let options = SpawnOptions {
            name: Some(self.core.name.clone().into()),
            group: Some(self.core.clone()),
            ..SpawnOptions::default()
        };
        Worker::with_current(|worker| {
            // SAFETY: the bounds of this function make the spawn sound.
            unsafe { spawn_unchecked(&Spawner::Worker(worker), options, Placement::Anywhere, body) }
        })
        .expect("Group::spawn is called in a fiber")
    }

    /// Ends every fiber of the group, children included. In a simulation they have ended when this
    /// returns; the caller itself, if it belongs to the group, does not return but unwinds. In a
    /// real runtime they end at their next suspension.
    pub fn cancel(&self) {
        let me = crate::engine::fiber::try_current();
        self.core.cancel().iter().for_each(Fiber::cancel);
        if !crate::sim::is_simulated() {
            return;
        }
        SimState::with_current(|_, sim| sim.leak_foreign_waiters(&self.core));
        let others = || {
            let is_other = |id: &u64| me.as_ref().is_none_or(|me| me.id() != *id);
            self.core.ids().into_iter().filter(is_other).collect::<Vec<u64>>()
        };
        loop {
            let ids = others();
            if ids.is_empty() || me.is_none() || std::thread::panicking() {
                break;
            }
            Worker::with_current(|worker| worker.sim().map(|sim| sim.run_first(ids)));
            park::yield_uncancelled();
            SimState::with_current(|_, sim| sim.leak_if_stuck(&self.core));
        }
        if me.is_some_and(|me| me.header().must_end()) {
            crate::engine::fiber::cancel::unwind();
        }
    }

    /// Whether [`cancel`](Group::cancel) was called.
    pub fn is_cancelled(&self) -> bool {
        self.core.is_cancelled()
    }

    /// Fibers that have not ended.
    pub fn len(&self) -> usize {
        self.core.len()
    }

    /// Whether all fibers have ended.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("name", &self.core.name)
            .field("fibers", &self.len())
            .field("cancelled", &self.is_cancelled())
            .finish()
    }
}
