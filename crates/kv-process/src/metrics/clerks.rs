//! The metrics of the kvctl and the Rust client.

use std::sync::Arc;

use super::{Counter, Histogram, Registry};

/// The requests of `kvctl` and of the Rust client.
pub struct ClerkMetrics {
    pub duration: Arc<Histogram>,
    pub errors: Arc<Counter>,
}

impl ClerkMetrics {
    pub fn new(registry: &Registry) -> ClerkMetrics {
        let help = "Latency of the requests of kvctl and the Rust client.";
        let duration = registry.histogram("kv_clerk_request_duration_seconds", help, &[]);
        let help = "Requests of kvctl and the Rust client that failed.";
        ClerkMetrics { duration, errors: registry.counter("kv_clerk_request_errors_total", help, &[]) }
    }
}
