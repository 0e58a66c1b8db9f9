//! Starts the runtime of the node, and places fibers on the workers.
//!
//! All writes pass the executor, the Raft owner and apply, one fiber each. They share the worker
//! [`HOME`] with the connections of the peers, because waking a thread costs more than a small
//! batch. Redis clients [join them](placement) until that worker is saturated. With large batches,
//! the executor, apply and the writers to the peers [borrow workers](fiber_runtime::run_stage).

pub mod date;
pub mod panics;
pub mod placement;
pub mod stop;

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{Builder, FiberBuilder, OffloadThread, Runtime, stacks};
use kv_values::budget;
use kv_values::value::Reclaimer;

/// The worker of the Raft owner, the executor and apply.
pub const HOME: usize = 0;

/// The number of connections to the peer port that share [`HOME`]. It is enough for the members of
/// a cluster, whose messages then wake one thread instead of two.
pub const PACKED_PEER_CONNECTIONS: usize = 32;

/// The percentage of [`stacks`] that new Redis clients leave free, and that which the further
/// fibers of a client leave. The peer port leaves less, so members can connect when clients cannot.
const CLIENT_STACK_RESERVE: u8 = 12;
const HELPER_STACK_RESERVE: u8 = 8;

/// Starts a runtime, also in a stripped program: no fiber here waits in a way that needs symbols.
#[allow(unsafe_code, reason = "the one place where this crate starts a runtime")]
pub fn start(builder: Builder) -> io::Result<Runtime> {
    let builder = builder.allow_stripped(true);
    // SAFETY: no fiber of the store's programs waits while it uses a thread-local.
    unsafe { builder.start() }
}

/// Starts the runtime of a client that a plain thread calls.
pub fn start_for_clerk() -> io::Result<Runtime> {
    // A command may wait for a slow terminal or disk. Its user needs no report of that.
    start(Runtime::builder().workers(1).name("clerk").hog_limit(Duration::ZERO).allow_panic_abort(true))
}

/// Checks that the kernel has room for the stacks of `clients` Redis clients.
pub fn check_stacks_for(clients: usize) -> io::Result<()> {
    stacks::check_room(clients * 100 / usize::from(100 - CLIENT_STACK_RESERVE))
}

/// Whether a new Redis client may keep its stack. The runtime logs why not.
pub fn has_stack_for_client() -> bool {
    stacks::check_reserve(CLIENT_STACK_RESERVE).is_ok()
}

/// Whether a Redis client may have a further fiber, as a subscriber has. The runtime logs why not.
pub fn has_stack_for_helper() -> bool {
    stacks::check_reserve(HELPER_STACK_RESERVE).is_ok()
}

/// Starts the thread that frees large collections, once in a process. A simulation has none.
pub fn start_reclaimer() {
    if fiber_runtime::sim::is_simulated() {
        return;
    }
    let Some(reclaimer) = Reclaimer::claim() else { return };
    // Without the thread, the last owner of a collection frees it.
    let _ = std::thread::Builder::new().name("kv-free-values".to_owned()).spawn(|| reclaimer.run());
}

/// Calls `work` for all items at the same time, on fibers of this worker.
pub fn at_once<T, R>(items: impl IntoIterator<Item = T>, work: impl Fn(T) -> R) -> Vec<R> {
    let mut items = items.into_iter().peekable();
    let Some(first) = items.next() else { return Vec::new() };
    if items.peek().is_none() {
        return vec![work(first)];
    }
    let slot = |item| (Cell::new(Some(item)), Cell::new(None));
    let slots: Vec<_> = [first].into_iter().chain(items).map(slot).collect();
    each_at_once(slots.len(), &|index| {
        let (item, result) = &slots[index];
        result.set(item.take().map(&work));
    });
    slots.into_iter().map(|(_, result)| result.into_inner().expect("its fiber has ended")).collect()
}

/// The part of [`at_once`] that is compiled once. The calling fiber takes index 0.
fn each_at_once(count: usize, work: &dyn Fn(usize)) {
    fiber_runtime::scope(|scope| {
        let others: Vec<_> = (1..count).map(|index| scope.spawn_local(move || work(index))).collect();
        work(0);
        others.into_iter().for_each(|fiber| fiber.join().expect("only its scope cancels it"));
    });
}

/// Runs scripts on their own `thread`, or on one of the blocking pool. It keeps no memory of a
/// large one.
pub fn offload_scripts<T: Send>(thread: Option<&OffloadThread>, scripts: impl FnOnce() -> T + Send) -> T {
    let run = || {
        let result = scripts();
        if budget::take_peak() >= budget::LARGE_BYTES {
            kv_alloc::release();
        }
        result
    };
    match thread {
        Some(thread) => thread.offload(run),
        None => fiber_runtime::offload(run),
    }
}

/// Puts the fibers that live as long as the node on the first two workers, so the others can sleep.
pub fn in_background(name: &'static str) -> FiberBuilder {
    FiberBuilder::new().name(name).balanced_among(0..2)
}

/// Starts a background fiber of a part.
pub fn spawn_for<T: Send + Sync + 'static>(part: &Arc<T>, name: &'static str, run: fn(&Arc<T>)) {
    let part = Arc::clone(part);
    spawn_boxed(name, Box::new(move || run(&part)));
}

/// The part of [`spawn_for`] that is compiled once.
fn spawn_boxed(name: &'static str, run: Box<dyn FnOnce() + Send>) {
    in_background(name).spawn(run).detach();
}
