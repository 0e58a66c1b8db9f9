//! Waits for real threads before a simulation reports a deadlock.
//!
//! A lock or a channel of `std` does not show who will release it. So the simulation waits as long
//! as any other thread of the process is active, within a limit.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{SimState, StdLevel};
use crate::engine::fiber::foreign::{self, Wait};
use crate::engine::scheduler::worker::Worker;
use crate::engine::waiter::STD_PARK;
use crate::spin::Spin;

/// The wait ends when no thread has been seen active for this time.
const QUIET: Duration = Duration::from_secs(2);
/// The wait ends after this time in any case: an active thread may be unrelated to the run.
const LONGEST: Duration = Duration::from_secs(60);
/// The time between two looks at the threads.
const LOOK: Duration = Duration::from_millis(100);

/// The threads that wait in this module, as paths in `/proc`. They do not count as active.
static WAITING: Spin<Vec<PathBuf>> = Spin::new(Vec::new());

impl SimState {
    /// Whether a fiber waits for a channel, in a simulation that allows real threads.
    pub(super) fn may_wait_for_a_thread(&self, worker: &Worker) -> bool {
        self.std_level == StdLevel::Waits && worker.has_foreign_wait(|wait| wait.label == STD_PARK)
    }

    /// Blocks until a real thread wakes a fiber that waits in `std`. Returns false if none does.
    pub(crate) fn is_woken_from_outside(&self, worker: &Worker) -> bool {
        if !worker.has_foreign_wait(|wait| wait.queue.is_some()) {
            return false;
        }
        let is_expected = self.may_wait_for_a_thread(worker) || self.awaits_first_fiber.get();
        let me = fs::canonicalize("/proc/thread-self").unwrap_or_default();
        WAITING.lock(|threads| threads.push(me.clone()));
        let began = Instant::now();
        let mut last_active = began;
        let mut is_woken = false;
        while !is_woken && last_active.elapsed() < QUIET && began.elapsed() < LONGEST {
            if is_expected && is_any_thread_active() {
                last_active = Instant::now();
            }
            is_woken = worker.is_woken_within(LOOK);
        }
        WAITING.lock(|threads| threads.retain(|thread| *thread != me));
        is_woken
    }
}

impl Worker {
    /// Whether a fiber is in a libc call that `is_wanted` selects.
    pub(super) fn has_foreign_wait(&self, is_wanted: impl Fn(Wait) -> bool) -> bool {
        self.started_fibers().iter().filter_map(|fiber| foreign::wait_of(fiber.header())).any(is_wanted)
    }

    fn is_woken_within(&self, time: Duration) -> bool {
        let ready = self.queues.started.len();
        (0..time.as_millis()).any(|_| {
            std::thread::sleep(Duration::from_millis(1));
            self.read_inbox();
            self.queues.started.len() > ready || (ready == 0 && !self.ready_is_empty())
        })
    }
}

/// Whether a thread may go on without the help of another one. Returns true if `/proc` does not
/// say.
fn is_any_thread_active() -> bool {
    let Ok(threads) = fs::canonicalize("/proc/self/task").and_then(fs::read_dir) else { return true };
    let waiting = WAITING.lock(|threads| threads.clone());
    let mut others = threads.flatten().map(|entry| entry.path()).filter(|path| !waiting.contains(path));
    others.any(|thread| !is_idle(&thread))
}

/// Whether a thread waits for a futex without a timeout. The timeout of the main thread does not
/// count: the test harness has one while it waits for its tests.
fn is_idle(thread: &Path) -> bool {
    // The number of the system call, and its arguments. The fourth of `futex` is the timeout.
    let Ok(call) = fs::read_to_string(thread.join("syscall")) else { return false };
    let mut fields = call.split(' ');
    let is_futex = fields.next().and_then(|number| number.parse().ok()) == Some(libc::SYS_futex);
    is_futex && (fields.nth(3) == Some("0x0") || thread.ends_with(std::process::id().to_string()))
}
