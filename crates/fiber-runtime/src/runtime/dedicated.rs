//! A fiber with a thread of its own. That thread is the one worker of an inner runtime, which a
//! fiber of the outer runtime owns. So the stop of the outer runtime waits for the inner fibers,
//! and cancels them at its deadline.

use std::io;
use std::time::Duration;

use super::{Builder, Runtime};
use crate::engine::blocking::offload;
use crate::engine::fiber::{JoinHandle, shielded};
use crate::spawning::{FiberBuilder, Handle};
use crate::sync::oneshot;
use crate::{sim, time};

/// The first and the longest pause between two checks whether all inner fibers have ended.
const PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(50)];

impl FiberBuilder {
    /// Spawns the fiber on a new thread, where it may compute or block without delaying the fibers
    /// of any worker. In a simulation it is an ordinary fiber.
    ///
    /// The fibers that it spawns share that thread, unless it names a worker or uses a [`Handle`].
    /// The thread ends with the last of them. They stop with the caller's runtime.
    ///
    /// # Errors
    /// Fails if the system gives no more threads or descriptors.
    ///
    /// # Panics
    /// Panics outside a fiber, and if a [worker](FiberBuilder::worker) other than 0 is set.
    #[track_caller]
    pub fn spawn_dedicated<F, T>(self, thread_name: &str, body: F) -> io::Result<JoinHandle<T>>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        self.spawn_on_new_thread(thread_name, false, body)
    }

    /// Works as [`spawn_dedicated`](Self::spawn_dedicated), but only the fibers of `spawn_local`
    /// share the new thread. All others start on the workers, so code that was written for a worker
    /// keeps its parallelism.
    ///
    /// # Errors
    /// Fails if the system gives no more threads or descriptors.
    ///
    /// # Panics
    /// Panics outside a fiber, and if a [worker](FiberBuilder::worker) other than 0 is set.
    #[track_caller]
    pub fn spawn_beside_workers<F, T>(self, thread_name: &str, body: F) -> io::Result<JoinHandle<T>>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        self.spawn_on_new_thread(thread_name, true, body)
    }

    #[track_caller]
    fn spawn_on_new_thread<F, T>(self, name: &str, spawns_outside: bool, body: F) -> io::Result<JoinHandle<T>>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        if sim::is_simulated() {
            return Ok(self.spawn(body));
        }
        let runtime = Builder::start_inner(&Handle::current(), name, spawns_outside)?;
        let handle = runtime.handle();
        let inner = Inner(Some(runtime));
        let (running, ended) = oneshot::channel::<()>();
        let fiber = handle.spawn_with(self, move || {
            let _running = running;
            body()
        });
        let own = move || {
            let _inner = inner;
            // The receive ends with an error when the sender is dropped, which is the signal.
            let _ = ended.recv();
            let mut pause = PAUSES[0];
            while !handle.shared.all_ended() {
                time::sleep(pause);
                pause = (pause * 2).min(PAUSES[1]);
            }
        };
        FiberBuilder::new().name(format!("{name}-thread")).spawn(own).detach();
        Ok(fiber)
    }
}

/// Stops the inner runtime without blocking an outer worker.
struct Inner(Option<Runtime>);

impl Drop for Inner {
    fn drop(&mut self) {
        let runtime = self.0.take();
        shielded(|| offload(|| drop(runtime)));
    }
}
