//! `Handle`: spawns on a runtime from any fiber or thread.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{CancelToken, FiberBuilder};
use crate::engine::clock::Clock;
use crate::engine::fiber::{JoinHandle, Spawner};
use crate::engine::scheduler::shared::{Shared, SharedRef};
use crate::engine::scheduler::worker::Worker;
use crate::metrics::Metrics;

/// The right to spawn on a runtime. A handle does not keep the runtime running: after its stop,
/// fibers spawned through it do not run.
#[derive(Clone)]
pub struct Handle {
    pub(crate) shared: SharedRef,
}

impl Handle {
    /// The runtime of the calling fiber.
    ///
    /// # Panics
    /// Panics outside a fiber.
    #[track_caller]
    pub fn current() -> Handle {
        Handle::try_current().expect("Handle::current() is called in a fiber")
    }

    /// The runtime of the calling fiber, if the caller is in one.
    pub fn try_current() -> Option<Handle> {
        Worker::with_current(|worker| Handle {
            shared: worker.shared().outer.as_ref().unwrap_or(worker.shared_ref()).clone(),
        })
    }

    /// Spawns a fiber: from a fiber of this runtime as [`spawn`](crate::spawn) does, from elsewhere
    /// on the less loaded of two workers.
    pub fn spawn<F, T>(&self, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        self.spawn_with(FiberBuilder::new(), body)
    }

    /// Spawns a fiber on worker `worker`.
    ///
    /// # Panics
    /// Panics when that worker does not exist.
    #[track_caller]
    pub fn spawn_on<F, T>(&self, worker: usize, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        self.spawn_with(FiberBuilder::new().worker(worker), body)
    }

    /// Spawns a fiber with settings.
    ///
    /// # Panics
    /// Panics when the worker asked for does not exist.
    #[track_caller]
    pub fn spawn_with<F, T>(&self, builder: FiberBuilder, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let here = Worker::with_current(|worker| Arc::ptr_eq(worker.shared_ref(), &self.shared));
        if here == Some(true) { builder.spawn(body) } else { spawn_from_outside(&self.shared, builder, body) }
    }

    /// The number of workers.
    pub fn workers(&self) -> usize {
        self.shared.ports().len()
    }

    /// Returns for how long code in [`time_runs`](crate::time_runs) has been holding a worker now.
    /// If several workers are held, it is the longest of these times.
    pub fn longest_timed_run(&self) -> Duration {
        let beginnings = self.shared.ports().iter().map(|port| port.counters.timed_since.get());
        let oldest = beginnings.filter(|since| *since != 0).min();
        oldest.map_or(Duration::ZERO, |since| Clock::new().instant(since).elapsed())
    }

    /// Whether both handles belong to the same runtime.
    #[cfg(feature = "io_manager")]
    pub(crate) fn is_of(&self, other: &Handle) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Works as [`Runtime::stop_token`](crate::Runtime::stop_token).
    pub fn stop_token(&self) -> CancelToken {
        stop_token_of(&self.shared).child_token()
    }

    /// A reading of the counters.
    pub fn metrics(&self) -> Metrics {
        self.shared.metrics()
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle")
            .field("name", &self.shared.config().name)
            .field("workers", &self.workers())
            .finish()
    }
}

#[track_caller]
pub(crate) fn spawn_from_outside<F, T>(shared: &Shared, builder: FiberBuilder, body: F) -> JoinHandle<T>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    builder.spawn_by(&Spawner::Outside(shared), body)
}

/// Returns the token that is cancelled when the runtime begins to stop. Programs get only its
/// children, so cancelling one of those does not stop the runtime.
pub(crate) fn stop_token_of(shared: &Shared) -> &CancelToken {
    shared.stop_token().downcast_ref().expect("a runtime has a stop token")
}
