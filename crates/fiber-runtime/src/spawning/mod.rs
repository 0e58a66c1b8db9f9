//! Spawning as programs see it: single fibers, scopes, sets, and tokens that cancel them.

mod builder;
mod handle;
mod join_set;
mod scope;
mod stage;
mod token;

pub use builder::FiberBuilder;
pub use handle::Handle;
pub(crate) use handle::{spawn_from_outside, stop_token_of};
pub use join_set::JoinSet;
pub use scope::{Scope, ScopedJoinHandle, scope};
pub use stage::{Batch, run_stage};
pub use token::CancelToken;

use crate::engine::fiber::JoinHandle;

/// Spawns a fiber on the current runtime. Any worker may start it, and then it stays on that
/// worker.
///
/// Started fibers run before new ones. Among new fibers, children start before the siblings of
/// their parent, so a tree of fibers needs few stacks at a time. From time to time a fiber of
/// another level starts, so that none starves. On one worker, siblings start in the order in which
/// they were spawned.
///
/// # Thread-locals
/// Fibers of a worker share the thread-locals of its thread. Code that waits in the initialiser of
/// a `thread_local!`, or while a thread-local points to its stack, must not run in two fibers of a
/// worker at once: it could read freed memory, and no bound of this function can rule that out.
/// Safe functions of `scoped-tls`, `wasmtime`, `pyo3` and bindings of LMDB are such code if they
/// wait. [`soundness`](crate::soundness#the-condition-thread-locals-across-a-wait) has
/// the whole condition and the remedies.
///
/// # Panics
/// Panics outside a fiber: use [`Runtime::spawn`](crate::Runtime::spawn) or
/// [`Handle::spawn`](crate::Handle::spawn) there.
#[track_caller]
#[inline]
pub fn spawn<F, T>(body: F) -> JoinHandle<T>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    FiberBuilder::new().spawn(body)
}

/// Spawns a fiber on the calling worker; neither the closure nor its result need be `Send`. For
/// thread-locals see [`spawn`].
///
/// # Panics
/// Panics outside a fiber.
#[track_caller]
#[inline]
pub fn spawn_local<F, T>(body: F) -> JoinHandle<T>
where
    F: FnOnce() -> T + 'static,
    T: 'static,
{
    FiberBuilder::new().spawn_local(body)
}

/// Spawns a fiber on worker `worker` of the current runtime. For thread-locals see [`spawn`].
///
/// # Panics
/// Panics outside a fiber, and if that worker does not exist.
#[track_caller]
#[inline]
pub fn spawn_on<F, T>(worker: usize, body: F) -> JoinHandle<T>
where
    F: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    FiberBuilder::new().worker(worker).spawn(body)
}
