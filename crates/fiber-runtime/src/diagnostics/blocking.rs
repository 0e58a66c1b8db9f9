//! Reports the first wait of each kind that blocks a worker. The functions on its stack show the
//! kind of a wait.
//!
//! To find the names of functions takes far longer than to unwind a stack. So if a stack is new, a
//! separate thread finds the names, and reports the wait if it is the first of its kind. The fiber
//! does not wait for that thread.

use std::fmt;
use std::io::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use super::dump::{Backtrace, Frame};
use crate::engine::scheduler::worker::Worker;
use crate::engine::stack::frames;

/// The most stacks that are distinguished. Each starts one thread. Further stacks are ignored.
const SITES: usize = 64;
/// The most frames that are kept of a stack.
const FRAMES: usize = 48;

/// The kinds of waits that block a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum BlockingKind {
    /// `std::thread::park`, called by none of the libraries below.
    ThreadPark,
    /// A channel of `std::sync::mpsc`.
    StdChannel,
    /// The end of `std::thread::scope`.
    ThreadScope,
    /// A channel of `crossbeam-channel`.
    CrossbeamChannel,
    /// `parking_lot`.
    ParkingLot,
    /// The end of a job that was given to `rayon`.
    Rayon,
    /// Another user of `FUTEX_WAIT`.
    Futex,
}

/// A wait that blocked its worker: the first of its kind.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BlockingWait {
    /// The kind of the wait.
    pub kind: BlockingKind,
    /// The runtime's name.
    pub runtime: String,
    /// The worker's number, from 0.
    pub worker: usize,
    /// The fiber's number.
    pub fiber: u64,
    /// The fiber's name.
    pub name: Option<String>,
    /// The stack of the wait.
    pub backtrace: Backtrace,
}

/// The waits that were reported until now: the first of each [kind](BlockingKind) in the life of
/// the process. A report takes some milliseconds to arrive here, and longer when the program's
/// debug information is read for the first time.
pub fn blocking_waits() -> Vec<BlockingWait> {
    REPORTS.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

static REPORTS: Mutex<Vec<BlockingWait>> = Mutex::new(Vec::new());
/// The hashes of the stacks that were seen. 0 marks a free place.
static SEEN: [AtomicU64; SITES] = [const { AtomicU64::new(0) }; SITES];

/// Looks at the stack of the calling fiber, which is about to block its worker. `otherwise` is the
/// kind of the wait if no known library makes it.
pub(crate) fn look(otherwise: BlockingKind) {
    let mut stack = Vec::with_capacity(FRAMES);
    frames::walk(|frame| {
        stack.push(frame.ip() as u64);
        stack.len() < FRAMES
    });
    if !is_new(&stack) {
        return;
    }
    let Some((worker, fiber, name, runtime)) = Worker::with_current_fiber(|worker, fiber| {
        let (fiber, name) = fiber.identify();
        (worker.index(), fiber, name, worker.shared().config().name.clone())
    }) else {
        return;
    };
    let name_functions = move || {
        let is_own = |frame: &Frame| OWN.iter().any(|origin| origin.is_of(frame));
        let backtrace = Backtrace::of_addresses(&stack, is_own, stack.len() == FRAMES);
        let kind = BlockingKind::of(otherwise, &backtrace);
        publish(BlockingWait { kind, runtime, worker, fiber, name, backtrace });
    };
    // If no thread can be started, the wait is counted but not reported.
    crate::trace::report_on_thread(name_functions);
}

/// Remembers a stack, and returns whether it is new. Also returns false if the table is full.
fn is_new(stack: &[u64]) -> bool {
    let mix = |hash: u64, address: &u64| (hash.rotate_left(5) ^ address).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let hash = stack.iter().fold(1, mix) | 1;
    for seen in &SEEN {
        // Relaxed: only the number itself matters.
        match seen.compare_exchange(0, hash, Ordering::Relaxed, Ordering::Relaxed) {
            Ok(_) => return true,
            Err(other) if other == hash => return false,
            Err(_) => {}
        }
    }
    false
}

fn publish(wait: BlockingWait) {
    let has_subscriber = crate::trace::has_subscriber();
    {
        let mut reports = REPORTS.lock().unwrap_or_else(PoisonError::into_inner);
        if reports.iter().any(|report| report.kind == wait.kind) {
            return;
        }
        if !has_subscriber {
            // A program without a subscriber gets the reason on standard error. The line is written
            // in one call, and before `blocking_waits` returns the wait, because the program may
            // exit as soon as it sees the wait.
            let line = format!("fiber-runtime: {}.\n", wait.summary());
            let _ = std::io::stderr().write_all(line.as_bytes());
        }
        reports.push(wait.clone());
    }
    if has_subscriber {
        tracing::warn!(
            runtime = %wait.runtime,
            worker = wait.worker,
            fiber = wait.fiber,
            name = wait.name.as_deref().unwrap_or_default(),
            "{}",
            wait.summary(),
        );
        tracing::debug!(
            fiber = wait.fiber,
            "the stack of the fiber that blocks its worker:\n{}",
            wait.backtrace
        );
    }
}

impl BlockingKind {
    /// Returns a replacement that parks the fiber and does not block its worker.
    pub fn instead(self) -> &'static str {
        match self {
            BlockingKind::ThreadPark => "fiber_runtime::park",
            BlockingKind::StdChannel | BlockingKind::CrossbeamChannel => "fiber_runtime::sync::channel",
            BlockingKind::ThreadScope => "fiber_runtime::scope",
            BlockingKind::ParkingLot => "std::sync or fiber_runtime::sync",
            BlockingKind::Rayon => "fiber_runtime::scope",
            BlockingKind::Futex => "std::sync or fiber_runtime::sync",
        }
    }

    /// Returns the kind of a wait, judged by the innermost function that is not part of the waiting
    /// mechanism itself.
    fn of(otherwise: BlockingKind, backtrace: &Backtrace) -> BlockingKind {
        /// The libraries that are recognised, and the kind of wait that each makes.
        const KINDS: [(Origin, BlockingKind); 7] = [
            (Origin("std::sync::mpmc::", "library/std/src/sync/mpmc/"), BlockingKind::StdChannel),
            (Origin("std::sync::mpsc::", "library/std/src/sync/mpsc"), BlockingKind::StdChannel),
            (Origin("std::thread::scoped::", "library/std/src/thread/scoped.rs"), BlockingKind::ThreadScope),
            (Origin("crossbeam_channel::", "/crossbeam-channel-"), BlockingKind::CrossbeamChannel),
            (Origin("parking_lot", "/parking_lot"), BlockingKind::ParkingLot),
            (Origin("lock_api::", "/lock_api-"), BlockingKind::ParkingLot),
            (Origin("rayon_core::", "/rayon-core-"), BlockingKind::Rayon),
        ];
        /// The functions through which a waiting thread reaches the system call.
        const MECHANISM: [Origin; 4] = [
            Origin("std::sync::", "library/std/src/sync/"),
            Origin("std::sys::", "library/std/src/sys/"),
            Origin("std::thread::", "library/std/src/thread/"),
            Origin("core::", "library/core/src/"),
        ];
        for frame in backtrace.frames() {
            if let Some((_, kind)) = KINDS.iter().find(|(origin, _)| origin.is_of(frame)) {
                return *kind;
            }
            if !MECHANISM.iter().any(|origin| origin.is_of(frame)) {
                break;
            }
        }
        otherwise
    }
}

/// Identifies the functions of a library by a prefix of their names and a part of their file names.
/// With line tables only, or in inlined code, a function's name lacks its path, but its file is
/// known.
struct Origin(&'static str, &'static str);

impl Origin {
    fn is_of(&self, frame: &Frame) -> bool {
        let function = frame.function.as_deref().unwrap_or_default();
        function.trim_start_matches('<').starts_with(self.0) || frame.source().contains(self.1)
    }
}

/// The functions of this crate that lead to the capture of the stack.
const OWN: [Origin; 5] = [
    Origin("backtrace::", "/backtrace-0"),
    Origin("fiber_runtime::engine::stack::frames::", "fiber-runtime/src/engine/stack/frames.rs"),
    Origin("fiber_runtime::diagnostics::blocking::", "fiber-runtime/src/diagnostics/blocking.rs"),
    Origin("fiber_runtime::hook::", "fiber-runtime/src/hook/"),
    Origin("syscall", "fiber-runtime/src/hook/"),
];

impl fmt::Display for BlockingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BlockingKind::ThreadPark => "std::thread::park",
            BlockingKind::StdChannel => "a channel of std::sync::mpsc",
            BlockingKind::ThreadScope => "the end of std::thread::scope",
            BlockingKind::CrossbeamChannel => "a channel of crossbeam-channel",
            BlockingKind::ParkingLot => "a lock of parking_lot",
            BlockingKind::Rayon => "rayon to end a job",
            BlockingKind::Futex => "a futex",
        })
    }
}

impl BlockingWait {
    /// The report without its backtrace, in one line.
    fn summary(&self) -> String {
        let name = self.name.as_ref().map(|name| format!(" '{name}'")).unwrap_or_default();
        format!(
            "fiber #{}{name} blocks worker {} of '{}': it waits for {}, and no other fiber of the worker runs meanwhile. \
             Run the call in `fiber_runtime::offload`; in code of your own, use {} instead",
            self.fiber,
            self.worker,
            self.runtime,
            self.kind,
            self.kind.instead(),
        )
    }
}

impl fmt::Display for BlockingWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.summary(), self.backtrace)
    }
}
