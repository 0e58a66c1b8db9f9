//! Reports that stacks have run out. The fiber that got none may never be joined, so its error
//! alone could go unnoticed.

use std::fmt::Display;
use std::time::{Duration, Instant};

use crate::engine::fiber::plain_calls::disabled;
use crate::engine::report::{has_subscriber, report_on_thread};
use crate::spin::Spin;
use crate::sys;

/// The least time between two reports of one kind.
const INTERVAL: Duration = Duration::from_secs(10);

/// Reports the first event of a kind at once, and counts those that follow within [`INTERVAL`].
pub(crate) struct Reporter(Spin<(Option<Instant>, u64)>);

impl Reporter {
    pub(crate) const fn new() -> Self {
        Reporter(Spin::new((None, 0)))
    }

    /// Logs an error, or writes to standard error if the program has no subscriber.
    pub(crate) fn report(&self, event: impl Display) {
        let now = disabled(Instant::now);
        let skipped = self.0.lock(|(last, skipped)| {
            if last.is_some_and(|last| now < last + INTERVAL) {
                *skipped += 1;
                return None;
            }
            *last = Some(now);
            Some(std::mem::take(skipped))
        });
        let message = match skipped {
            None => return,
            Some(0) => event.to_string(),
            Some(skipped) => format!("{event} ({skipped} more since the last report)"),
        };
        // On another thread: a parked fiber of this worker may hold a lock of the subscriber.
        if has_subscriber() { report_on_thread(move || publish(&message)) } else { publish(&message) }
    }
}

fn publish(message: &str) {
    if has_subscriber() {
        tracing::error!(target: "fiber_runtime::stacks", "{message}");
    } else {
        let _ = sys::write(2, format!("fiber-runtime: {message}\n").as_bytes());
    }
}
