//! The monitor: one thread of the process that looks for fibers which hold their worker too long.
//!
//! Workers do no extra work for the monitor. They count their resumes anyway, and say which fiber
//! they run; the monitor reads both every half limit. If a worker is awake and its count does not
//! change, a fiber has not yielded. The kernel then reports what the worker's thread does
//! ([`thread_state`]). A fiber that has computed, or blocked in a system call, for the limit is
//! reported ([`report`]). A fiber whose thread waits for a processor is not reported, because a
//! busy machine is not its fault. A sleeping worker is woken to take the un-started fibers that are
//! queued at the held worker.
//!
//! The monitor looks less often while it finds all workers asleep, at most every five limits: a
//! process with little to do stays nearly as quiet as it is without a monitor. When no worker has
//! run a fiber for some looks, the monitor sleeps without a timeout, and the first worker to wake
//! wakes it ([`crate::engine::scheduler::alarm`]).

mod report;
mod sample;
mod thread_state;

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread::Thread;
use std::time::Duration;

pub use report::HogReport;
pub(crate) use report::OnHog;

use crate::engine::scheduler::alarm;
use crate::engine::scheduler::shared::{Shared, SharedRef};
use report::Reporter;
use sample::{Seen, WorkerSample};

/// The pause between two looks doubles while all workers are asleep, up to this many times the
/// shortest.
const MAX_SLOWDOWN: u32 = 10;
/// The monitor sleeps without a timeout after this many looks that have found no worker awake and
/// no fiber resumed.
const QUIET_LOOKS: u32 = 8;
/// The monitor looks no more often than this, whatever the limits are.
const MIN_TICK: Duration = Duration::from_micros(500);
const MAX_TICK: Duration = Duration::from_secs(1);

static MONITOR: Mutex<Monitor> = Mutex::new(Monitor { thread: None, new: Vec::new() });

struct Monitor {
    /// The monitor's thread. It starts with the first runtime that has a limit.
    thread: Option<Thread>,
    /// Runtimes the thread has not seen yet.
    new: Vec<New>,
}

/// A runtime to watch, and its callback.
struct New {
    shared: Weak<Shared>,
    on_hog: Option<OnHog>,
}

/// Lets the monitor watch a new runtime that has a limit for hogs.
pub(crate) fn watch(shared: &SharedRef, on_hog: Option<OnHog>) -> std::io::Result<()> {
    let mut monitor = MONITOR.lock().unwrap_or_else(PoisonError::into_inner);
    monitor.new.push(New { shared: Arc::downgrade(shared), on_hog });
    if let Some(thread) = &monitor.thread {
        alarm::cancel_sleep();
        thread.unpark();
        return Ok(());
    }
    let thread = std::thread::Builder::new().name("moon-monitor".to_owned()).spawn(run)?;
    monitor.thread = Some(thread.thread().clone());
    Ok(())
}

/// Runs the loop of the monitor's thread.
fn run() {
    alarm::set_monitor(std::thread::current());
    let mut watches: Vec<WorkerSample> = Vec::new();
    let mut reporter = Reporter::new();
    let mut slowdown = 1;
    let mut quiet_looks = 0;
    loop {
        let new = std::mem::take(&mut MONITOR.lock().unwrap_or_else(PoisonError::into_inner).new);
        for New { shared, on_hog } in new {
            watches.extend(shared.upgrade().iter().flat_map(|shared| WorkerSample::of(shared, &on_hog)));
        }
        let mut is_quiet = true;
        watches.retain_mut(|watch| {
            let seen = watch.look(&mut reporter);
            is_quiet &= seen != Seen::Activity;
            seen != Seen::End
        });
        if all_asleep(&watches) {
            slowdown = (slowdown * 2).min(MAX_SLOWDOWN);
        } else {
            slowdown = 1;
            is_quiet = false;
        }
        quiet_looks = if is_quiet { quiet_looks + 1 } else { 0 };
        if quiet_looks < QUIET_LOOKS {
            let tick = watches.iter().map(|watch| watch.limit() / 2).min().unwrap_or(MAX_TICK);
            std::thread::park_timeout((tick.clamp(MIN_TICK, MAX_TICK) * slowdown).min(MAX_TICK));
        } else {
            sleep(&watches);
            slowdown = 1;
            quiet_looks = 0;
        }
    }
}

fn all_asleep(watches: &[WorkerSample]) -> bool {
    watches.iter().all(WorkerSample::is_asleep)
}

/// Sleeps until a worker wakes or a runtime is built.
fn sleep(watches: &[WorkerSample]) {
    let is_news = || !MONITOR.lock().unwrap_or_else(PoisonError::into_inner).new.is_empty();
    alarm::sleep_if(|| all_asleep(watches) && !is_news());
}
