//! Adds the name of the fiber to panic messages.
//!
//! std's hook names the thread, which many fibers share. The hook installed here prints a line with
//! the fiber first and then calls the hook that was there.
//!
//! When a runtime ends, it cancels the remaining fibers. Their calls fail, and code such as
//! `listener.accept().unwrap()` panics. This is no fault of the program, so nothing is printed. The
//! [`JoinError`](crate::JoinError) of the fiber still contains the panic.

use std::io::Write;
use std::panic::PanicHookInfo;
use std::sync::Once;

use crate::engine::fiber::Cancelled;
use crate::engine::scheduler::worker::Worker;

/// Installs the hook once for the process.
pub(crate) fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if is_end_of_runtime(info) {
                return;
            }
            if let Some(fiber) = Worker::with_current_fiber(|_, fiber| fiber.describe()) {
                // `eprintln` panics if standard error is broken, and a panic in here aborts.
                let _ = writeln!(std::io::stderr(), "fiber {fiber} panics:");
            }
            previous(info);
        }));
    });
}

/// Whether the calling fiber panics because a call has reported that it is cancelled, and its
/// runtime ends.
fn is_end_of_runtime(info: &PanicHookInfo<'_>) -> bool {
    let is_ending = || {
        Worker::with_current_fiber(|worker, fiber| {
            worker.shared().is_cancelling() && fiber.flags.is_cancelled()
        }) == Some(true)
    };
    let payload = info.payload();
    let message = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref().copied());
    message.is_some_and(mentions_cancellation) && is_ending()
}

/// Whether a panic message contains the error of a cancelled call, in the form that `unwrap`,
/// `expect` or the program's own `format!` gives it.
fn mentions_cancellation(message: &str) -> bool {
    let errors = [format!("code: {}", libc::ECANCELED), format!("os error {}", libc::ECANCELED)];
    errors.iter().any(|error| message.contains(error)) || message.contains(&Cancelled.to_string())
}
