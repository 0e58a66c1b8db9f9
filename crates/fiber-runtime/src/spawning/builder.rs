//! `FiberBuilder`: settings for one fiber.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::CancelToken;
use crate::engine::fiber::{
    JoinHandle, Placement, Priority, SpawnOptions, Spawner, Tracker, spawn_unchecked,
};
use crate::engine::scheduler::shared::{Shared, SharedRef};
use crate::engine::scheduler::worker::Worker;

/// Settings for one fiber.
///
/// ```
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// let handle = fiber_runtime::FiberBuilder::new().name("parser").stack_size(8 << 20).spawn(|| 6 * 7);
/// assert_eq!(handle.fiber().name(), Some("parser"));
/// assert_eq!(handle.join().unwrap(), 42);
/// # });
/// ```
#[derive(Default)]
#[must_use = "a builder does nothing until `spawn`"]
pub struct FiberBuilder {
    options: SpawnOptions,
    worker: Option<usize>,
    /// The workers among which the least loaded one is chosen.
    balanced: Option<Range<usize>>,
}

impl FiberBuilder {
    /// Settings at their defaults: no name, the runtime's stack size, any worker, normal priority.
    pub fn new() -> Self {
        FiberBuilder::default()
    }

    /// A name, for overflow reports, panics, dumps and the report of
    /// [`Runtime::stop`](crate::Runtime::stop).
    pub fn name(mut self, name: impl Into<Cow<'static, str>>) -> Self {
        self.options.name = Some(name.into());
        self
    }

    /// Bytes of stack, the guard not counted; rounded up to a power of two between 16 KiB and
    /// 64 MiB. Only what is touched costs memory: see [`stacks`](crate::stacks).
    pub fn stack_size(mut self, bytes: usize) -> Self {
        self.options.stack_size = Some(bytes);
        self
    }

    /// The worker to run on, from 0.
    pub fn worker(mut self, worker: usize) -> Self {
        self.worker = Some(worker);
        self
    }

    /// Starts the fiber on the worker with the lowest load. Use it for fibers that run for long,
    /// such as that of a connection: a fiber cannot move to another worker after its start. It has
    /// no effect on a fiber with a given worker, with `spawn_local`, or in a scope.
    ///
    /// ```
    /// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(2).start() }.unwrap();
    /// # runtime.block_on(|| {
    /// let session = fiber_runtime::FiberBuilder::new().name("session").balanced().spawn(|| "served");
    /// assert_eq!(session.join().unwrap(), "served");
    /// # });
    /// ```
    pub fn balanced(self) -> Self {
        self.balanced_among(0..usize::MAX)
    }

    /// Works as [`balanced`](Self::balanced), among these workers only. Workers that do not exist
    /// are ignored. If none of them exists, all workers are considered.
    pub fn balanced_among(mut self, workers: Range<usize>) -> Self {
        self.balanced = Some(workers);
        self
    }

    /// Returns where on the runtime the fiber starts. If the fiber is balanced, the load decides.
    ///
    /// # Panics
    /// Panics when the worker does not exist.
    #[track_caller]
    #[inline(always)]
    fn aim(&mut self, shared: &Shared) -> Placement {
        if self.balanced.is_some() && self.worker.is_none() {
            self.aim_by_load(shared);
        }
        let placement = self.placement();
        shared.check_placement(placement);
        placement
    }

    #[cold]
    fn aim_by_load(&mut self, shared: &Shared) {
        let arrival = shared.least_loaded(self.balanced.take().unwrap_or_default());
        self.worker = Some(arrival.worker());
        self.options.arrival = Some(arrival);
    }

    #[inline(always)]
    fn placement(&self) -> Placement {
        self.worker.map_or(Placement::Anywhere, Placement::On)
    }

    /// Sets how urgent the fiber is. Default: [`Priority::Normal`].
    pub fn priority(mut self, priority: Priority) -> Self {
        self.options.priority = priority;
        self
    }

    /// Whether the libc calls that the fiber makes are hooked ([`hook`](crate::hook)), so that they
    /// park it. Default: as the runtime's ([`Builder::hooks`](crate::Builder::hooks)). Without
    /// hooks, a blocking call blocks the worker.
    pub fn hooks(mut self, hooks: bool) -> Self {
        self.options.plain_calls = !hooks;
        self
    }

    /// Binds the fiber to a token that cancels it. If the token is cancelled already, the fiber
    /// never starts.
    pub fn cancel_token(mut self, token: &CancelToken) -> Self {
        self.options.trackers.token = Some(token.tracker());
        self
    }

    /// A set that the fiber belongs to.
    pub(super) fn kept_by(mut self, owner: Arc<dyn Tracker>) -> Self {
        self.options.trackers.owner = Some(owner);
        self
    }

    /// Spawns on the current runtime.
    ///
    /// # Panics
    /// Panics outside a fiber, and if the chosen worker does not exist.
    #[track_caller]
    pub fn spawn<F, T>(self, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Worker::with_current(|worker| {
            let spawner = match self.outer_of(worker.shared()) {
                Some(outer) => Spawner::Outside(outer),
                None => Spawner::Worker(worker),
            };
            self.spawn_by(&spawner, body)
        })
        .expect("a fiber is spawned from a fiber, or with Runtime::spawn or Handle::spawn from elsewhere")
    }

    /// Spawns on the calling worker. So neither the closure nor its result need be `Send`.
    ///
    /// # Panics
    /// Panics outside a fiber, and if another worker was chosen.
    #[track_caller]
    pub fn spawn_local<F, T>(self, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + 'static,
        T: 'static,
    {
        Worker::with_current(|worker| {
            assert!(
                self.worker.is_none_or(|wanted| wanted == worker.index()),
                "spawn_local on worker {} cannot spawn on worker {:?}",
                worker.index(),
                self.worker
            );
            // SAFETY: `'static`, and the fiber stays on this thread; the handle is `Send` only if
            // `T` is.
            unsafe { spawn_unchecked(&Spawner::Worker(worker), self.options, Placement::Here, body) }
        })
        .expect("spawn_local is called in a fiber")
    }

    /// Spawns for `spawner`, where the settings say.
    ///
    /// # Panics
    /// Panics when the worker does not exist.
    #[track_caller]
    #[inline]
    pub(crate) fn spawn_by<F, T>(mut self, spawner: &Spawner<'_>, body: F) -> JoinHandle<T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let placement = self.aim(match spawner {
            Spawner::Worker(worker) => worker.shared(),
            Spawner::Outside(shared) => shared,
        });
        // SAFETY: the bounds of this function make the spawn sound.
        unsafe { spawn_unchecked(spawner, self.options, placement, body) }
    }

    /// Returns the outer runtime if a dedicated fiber names workers, because it means those, or if
    /// its thread keeps only local fibers.
    #[inline(always)]
    pub(super) fn outer_of<'a>(&self, shared: &'a Shared) -> Option<&'a SharedRef> {
        let names_workers = self.worker.is_some() || self.balanced.is_some();
        shared.outer.as_ref().filter(|_| names_workers || shared.config().spawns_outside)
    }

    pub(crate) fn into_parts(self) -> (SpawnOptions, Placement) {
        let placement = self.placement();
        (self.options, placement)
    }
}
