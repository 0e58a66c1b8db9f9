//! What the test files share: a runtime of a given size, and waiting for a state with a deadline.

#![allow(clippy::unwrap_used, reason = "helpers of tests unwrap as tests do")]
#![allow(dead_code, reason = "each test file uses its share")]

pub(crate) mod beside;

pub(crate) mod child;

pub(crate) mod older_kernel;

pub(crate) mod waits;

pub(crate) mod storm;

use std::cell::Cell;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sim::{Explored, Explorer, Sim};
use fiber_runtime::{Handle, Runtime, offload, spawn, spawn_local, spawn_on, yield_now};

/// Far longer than anything here takes: a test that reaches it has hung.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts a runtime.
pub(crate) fn start(builder: fiber_runtime::Builder) -> std::io::Result<Runtime> {
    // SAFETY: no fiber of these tests waits while it uses a thread-local.
    unsafe { builder.start() }
}

/// Returns the simulation of `seed`.
pub(crate) fn simulation(seed: u64) -> Sim {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Sim::with_seed(seed) }
}

/// Returns a search through `seeds`.
pub(crate) fn explorer(seeds: Range<u64>) -> Explorer {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Explorer::with_seeds(seeds) }
}

/// Runs `body` under the first `seeds` seeds, and panics at a failure.
#[track_caller]
pub(crate) fn explore(seeds: u64, body: impl Fn()) -> Explored {
    explorer(0..seeds).check(body)
}

pub(crate) fn runtime(workers: usize) -> Runtime {
    start(Runtime::builder().workers(workers).name("test")).unwrap()
}

/// Runs `body` as a fiber of a runtime with `workers` workers and returns its result. One that
/// hangs fails.
#[track_caller]
pub(crate) fn on_fibers<T: Send + 'static>(workers: usize, body: impl FnOnce() -> T + Send + 'static) -> T {
    on_fibers_with_progress(workers, || 0, body)
}

/// Works as [`on_fibers`], for a body for which a busy machine may need longer than [`TIMEOUT`]. It
/// hangs if `steps` stays the same for that long.
#[track_caller]
pub(crate) fn on_fibers_with_progress<T: Send + 'static>(
    workers: usize,
    steps: impl Fn() -> usize,
    body: impl FnOnce() -> T + Send + 'static,
) -> T {
    let runtime = runtime(workers);
    let mut running = runtime.spawn(body);
    loop {
        let before = steps();
        match running.join_timeout(TIMEOUT) {
            Ok(Ok(result)) => {
                let _ = runtime.stop(TIMEOUT);
                return result;
            }
            Ok(Err(failed)) => failed.resume(),
            Err(handle) if steps() != before => running = handle,
            Err(_) => panic!("the test hangs at step {before}: {}", runtime.stop(Duration::ZERO)),
        }
    }
}

/// Calls `wait` on `count` fibers of the caller's worker, and asserts that they wait at the same
/// time. If `wait` blocked the worker, each call would end before the next begins.
#[track_caller]
pub(crate) fn wait_together(count: u32, wait: impl Fn(u32) + Clone + 'static) {
    let waiting = Rc::new(Cell::new(0));
    let start = |number| {
        let wait = wait.clone();
        let waiting = Rc::clone(&waiting);
        spawn_local(move || {
            let others = waiting.replace(waiting.get() + 1);
            wait(number);
            waiting.set(waiting.get() - 1);
            others
        })
    };
    let fibers: Vec<_> = (0..count).map(start).collect();
    let most_others = fibers.into_iter().map(|fiber| fiber.join().unwrap()).max();
    assert!(most_others > Some(0), "the fibers have waited one after the other");
}

/// Both ends of a TCP connection of the process with itself.
pub(crate) fn tcp_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (client, listener.accept().unwrap().0)
}

/// Runs `body` while the only thread of the blocking pool is held up, as by a name server that does
/// not answer.
pub(crate) fn while_the_pool_is_stuck(body: impl FnOnce() + Send + 'static) {
    let runtime = start(Runtime::builder().workers(1).blocking_threads(1)).unwrap();
    runtime.block_on(|| {
        let (stuck, release) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let flags = (stuck.clone(), release.clone());
        let holder = spawn(move || {
            offload(move || {
                flags.0.store(true, Ordering::SeqCst);
                while !flags.1.load(Ordering::SeqCst) {
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
        });
        while !stuck.load(Ordering::SeqCst) {
            yield_now();
        }
        body();
        release.store(true, Ordering::SeqCst);
        holder.join().unwrap();
    });
}

/// Waits until `state` holds, from a fiber or a thread.
#[track_caller]
pub(crate) fn wait_for(what: &str, mut state: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !state() {
        assert!(Instant::now() < deadline, "waited {TIMEOUT:?} in vain for: {what}");
        fiber_runtime::time::sleep(Duration::from_micros(200));
    }
}

/// Returns when the fibers that are running on other workers have suspended. In a fiber.
pub(crate) fn visit_every_worker() {
    for worker in 0..Handle::current().workers() {
        spawn_on(worker, yield_now).join().unwrap();
    }
}

/// Returns a function for other threads. It waits until the calling thread sleeps in the kernel.
pub(crate) fn sleep_of_this_thread() -> impl Fn() + Send {
    let stat = std::fs::canonicalize("/proc/thread-self/stat").unwrap();
    move || wait_for("a thread to sleep", || std::fs::read_to_string(&stat).unwrap().contains(") S "))
}

/// The whole name of `test` in the module `module` (`module_path!()`), as the harness wants it
/// after `--exact`.
pub(crate) fn exact(module: &str, test: &str) -> String {
    match module.split_once("::") {
        Some((_, module)) => format!("{module}::{test}"),
        None => test.to_owned(),
    }
}

/// An instant `millis` from now, of the runtime's clock.
pub(crate) fn in_millis(millis: u64) -> Instant {
    fiber_runtime::time::now() + Duration::from_millis(millis)
}

/// The bytes of a page on this machine.
pub(crate) fn page_size() -> usize {
    // SAFETY: the call has no conditions.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as usize }
}
