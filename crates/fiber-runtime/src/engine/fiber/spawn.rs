//! Spawning: allocates a fiber and puts it where it may start.

use std::borrow::Cow;
use std::ptr::NonNull;
use std::sync::Arc;

use super::Fiber;
use super::content::{self, VTable};
use super::group::GroupCore;
use super::header::{Header, Unstarted};
use super::join::JoinHandle;
use super::priority::Priority;
use super::tracker::Trackers;
use crate::engine::scheduler::balance::Arrival;
use crate::engine::scheduler::ids;
use crate::engine::scheduler::shared::Shared;
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack;

/// Where a new fiber may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    /// On any worker.
    Anywhere,
    /// On the calling worker.
    Here,
    /// On the worker with this number.
    On(usize),
}

/// The settings of a new fiber.
#[derive(Default)]
pub(crate) struct SpawnOptions {
    pub(crate) name: Option<Cow<'static, str>>,
    pub(crate) stack_size: Option<usize>,
    /// The group that the fiber joins. With `None`, it joins the group of its parent.
    pub(crate) group: Option<Arc<GroupCore>>,
    /// The trackers that are notified when the fiber starts and ends.
    pub(crate) trackers: Trackers,
    pub(crate) priority: Priority,
    /// Whether its libc calls are plain system calls, although those of its runtime's fibers are
    /// hooked.
    pub(crate) plain_calls: bool,
    /// The record that the fiber is heading for the worker that was chosen by load.
    pub(crate) arrival: Option<Arrival>,
}

/// The caller of a spawn.
pub(crate) enum Spawner<'a> {
    /// The caller is on a worker's thread. It is a fiber of that worker, or the simulator.
    Worker(&'a Worker),
    /// A thread that is not a worker of this runtime.
    Outside(&'a Shared),
}

/// Spawns a fiber, without the bounds that make it safe.
///
/// # Safety
/// With a placement other than `Here` on a worker, `body` and `T` may be used on another thread:
/// `body` must be `Send` and `T` `Send`. What `body` borrows must outlive the fiber: both are
/// `'static`, or the caller joins the fiber before the borrow ends and cannot return without
/// joining it.
#[inline]
pub(crate) unsafe fn spawn_unchecked<F, T>(
    spawner: &Spawner<'_>,
    options: SpawnOptions,
    placement: Placement,
    body: F,
) -> JoinHandle<T>
where
    F: FnOnce() -> T,
{
    let mut options = options;
    let header = allocate(content::vtable_of::<F, T>(), spawner, &mut options);
    // SAFETY: allocated just now, for an `F`; the second reference is the handle's.
    let handle = unsafe {
        content::fill(header, body);
        JoinHandle::from_counted(header)
    };
    place(header, spawner, options, placement, handle.fiber());
    handle
}

/// Allocates a new fiber, without its closure.
///
/// Optimised builds inline this function and [`place`] into each spawn, where most settings are
/// constants. That saves a tenth of the instructions. Other builds compile them once.
#[cfg_attr(not(debug_assertions), inline(always))]
fn allocate(vtable: &'static VTable, spawner: &Spawner<'_>, options: &mut SpawnOptions) -> NonNull<Header> {
    let mut group = options.group.take();
    let (shared, id) = match spawner {
        Spawner::Worker(worker) => {
            if group.is_none() {
                group = worker.current_group();
            }
            (worker.shared(), worker.next_fiber_id())
        }
        Spawner::Outside(shared) => (*shared, ids::next_fiber_id()),
    };
    let class = options.stack_size.map_or(shared.config().stack_class, stack::class_of);
    content::allocate(vtable, id, options.name.take(), class, group)
}

/// Applies the options to a new fiber, and queues it where it may start.
#[cfg_attr(not(debug_assertions), inline(always))]
fn place(
    header: NonNull<Header>,
    spawner: &Spawner<'_>,
    options: SpawnOptions,
    placement: Placement,
    fiber: &Fiber,
) {
    let SpawnOptions { trackers, priority, plain_calls, arrival, .. } = options;
    let shared = match spawner {
        Spawner::Worker(worker) => worker.shared(),
        Spawner::Outside(shared) => shared,
    };
    if plain_calls || !shared.config().hooks {
        fiber.header().hooks_off.set(1);
    }
    if let Some(group) = &fiber.header().group {
        group.enter(fiber);
    }
    if !trackers.is_empty() {
        introduce(fiber, trackers);
    }
    if arrival.is_some() {
        fiber.header().extras().set_arrival(arrival);
    }
    let placement = match priority {
        Priority::Normal => placement,
        Priority::High | Priority::Low => hint(fiber, priority, spawner, placement),
    };
    match spawner {
        Spawner::Worker(worker) => worker.place(Unstarted(header), placement),
        Spawner::Outside(shared) => shared.place(Unstarted(header), placement),
    }
}

/// Makes a new fiber and its trackers known to each other.
#[cold]
fn introduce(fiber: &Fiber, trackers: Trackers) {
    trackers.enter(fiber);
    fiber.header().extras().set_trackers(trackers);
}

/// Records the priority of a new fiber, and returns where the fiber may start. An urgent fiber must
/// not wait in the deque from which any worker may steal at some later time.
#[cold]
fn hint(fiber: &Fiber, priority: Priority, spawner: &Spawner<'_>, placement: Placement) -> Placement {
    fiber.header().extras().priority.set(priority);
    if priority == Priority::Low {
        fiber.header().flags.set_low();
    }
    match (priority, placement, spawner) {
        (Priority::High, Placement::Anywhere, Spawner::Worker(_)) => Placement::Here,
        (Priority::High, Placement::Anywhere, Spawner::Outside(shared)) => Placement::On(shared.choose()),
        (_, placement, _) => placement,
    }
}
