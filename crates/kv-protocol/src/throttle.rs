//! A limit for log lines that others can cause at any rate.

use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

/// Time between two lines. Those in between are dropped.
const INTERVAL: Duration = Duration::from_secs(10);

/// Admits one line in [`INTERVAL`].
#[derive(Default)]
pub struct Throttle(Spin<Option<Instant>>);

impl Throttle {
    /// Whether a line may be written now.
    pub fn admits(&self) -> bool {
        let now = time::now();
        self.0.lock(|last| {
            let is_due = last.is_none_or(|last| now >= last + INTERVAL);
            if is_due {
                *last = Some(now);
            }
            is_due
        })
    }
}
