//! What a panic does. A node that has lost a fiber or broken an invariant must not go on.
//!
//! | where | result |
//! |---|---|
//! | in a command's function, see `contain` | The client gets an error. The node goes on. |
//! | on any other fiber or thread of the node | The process exits with [`EXIT_STATUS`]. |
//! | anywhere in a simulation | The simulation fails. |
//!
//! The panic hook decides, before anything unwinds. So no `join` or `catch_unwind` can hide a
//! panic, and no destructor works on broken state. A cancellation unwinds without the hook.

use std::panic::{self, PanicHookInfo};
use std::sync::{Arc, Once};
use std::time::Duration;
use std::{process, thread};

use fiber_runtime::FiberBuilder;
use fiber_runtime::sim::is_simulated;
use kv_values::contain::{is_contained, message};

/// The status of any Rust program whose main thread panics.
pub const EXIT_STATUS: i32 = 101;

/// Time limit for logging a panic. Then the process exits without the line.
const REPORT_TIME: Duration = Duration::from_secs(5);

/// While this guard exists, a panic of the node ends the process.
pub struct ExitOnPanic {
    _flush_log: Arc<dyn Fn() + Send + Sync>,
}

impl ExitOnPanic {
    pub fn new(flush_log: impl Fn() + Send + Sync + 'static) -> ExitOnPanic {
        let flush_log = Arc::new(flush_log);
        let while_guarded = Arc::downgrade(&flush_log);
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let Some(flush_log) = while_guarded.upgrade() else { return print(info) };
            if !thread::current().name().is_some_and(is_thread_of_node) {
                return print(info);
            }
            if is_contained(info.payload()) {
                tracing::error!(target: "kvserver::panics", cause = cause(info), "a command panicked");
                return print(info);
            }
            // The log or standard error may block for ever.
            drop(thread::Builder::new().spawn(|| {
                thread::sleep(REPORT_TIME);
                process::exit(EXIT_STATUS);
            }));
            tracing::error!(target: "kvserver::panics", cause = cause(info), "stopping: the node panicked");
            print(info);
            flush_log();
            process::exit(EXIT_STATUS);
        }));
        ExitOnPanic { _flush_log: flush_log }
    }
}

/// Distinguishes the node's threads from those of a program that embeds it. The name of a new
/// thread begins with `kv-`. A panic of the thread that called `run` unwinds
/// to the caller.
pub fn is_thread_of_node(name: &str) -> bool {
    let of_runtime = ["moon-monitor", "moon-dump", "moon-report"];
    name.starts_with("kv-") || name.starts_with("raft-") || of_runtime.contains(&name)
}

/// In a simulation, makes every later panic fail it, also one that is joined or caught.
pub fn fail_simulation_on_panic() {
    static HOOK: Once = Once::new();
    if !is_simulated() {
        return;
    }
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            print(info);
            if is_simulated() && fiber_runtime::in_fiber() {
                // A simulation fails with the name of a detached fiber that unwinds.
                let fail: fn() = || panic::resume_unwind(Box::new(()));
                FiberBuilder::new().name(cause(info)).spawn(fail).detach();
            }
        }));
    });
}

/// The message of a panic, and its place in the source.
fn cause(info: &PanicHookInfo<'_>) -> String {
    let text = message(info.payload()).unwrap_or("no message");
    info.location().map_or_else(|| text.to_owned(), |location| format!("{text}, at {location}"))
}
