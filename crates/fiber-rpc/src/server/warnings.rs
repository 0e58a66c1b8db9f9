//! `Warnings` keeps peers that fail again and again from flooding the log.

use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

/// A server logs each cause once in this time. Its counters have every occurrence.
const INTERVAL: Duration = Duration::from_secs(10);

/// The most causes that are logged in an interval. Further ones are not logged.
const MAX_CAUSES: usize = 8;

/// The causes for which a server has lately logged a failed connection.
#[derive(Default)]
pub(super) struct Warnings(Spin<Vec<(Instant, String)>>);

impl Warnings {
    /// Whether to log `cause` now.
    pub(super) fn is_due(&self, cause: &dyn std::fmt::Display) -> bool {
        let now = time::now();
        // Messages about certificates name the present time.
        let cause = cause.to_string().replace(|c: char| c.is_ascii_digit(), "");
        self.0.lock(|logged| {
            logged.retain(|(at, _)| now < *at + INTERVAL);
            let is_due = logged.len() < MAX_CAUSES && logged.iter().all(|(_, known)| *known != cause);
            logged.extend(is_due.then_some((now, cause)));
            is_due
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_logged_once_in_ten_seconds() {
        crate::testing::simulation(1).run(|| {
            let warnings = Warnings::default();
            let mut lines = [0, 0];
            for round in 0..250 {
                lines[0] += u32::from(warnings.is_due(&format!("expired {round} seconds ago")));
                lines[1] += u32::from(warnings.is_due(&"unknown issuer"));
                time::sleep(Duration::from_millis(100));
            }
            assert_eq!(lines, [3, 3]);
        });
    }
}
