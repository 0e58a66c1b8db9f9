//! Workloads. Each runs its clients as long as the run is on, and checks what they have seen.

mod appends;
mod caches;
mod history;
mod messages;
mod optimistic;
mod pages;
mod queues;
mod session;
mod streams;
mod types;
mod watches;

use std::time::Duration;

use crate::run::Run;

type Workload = fn(&Run);

pub(crate) const WORKLOADS: [(&str, Workload); 9] = [
    ("appends", appends::run),
    ("types", types::run),
    ("optimistic", optimistic::run),
    ("queues", queues::run),
    ("streams", streams::run),
    ("messages", messages::run),
    ("watches", watches::run),
    ("caches", caches::run),
    ("pages", pages::run),
];

/// After a write is acknowledged, a running node has so long to tell a subscriber or a cache, or to
/// disconnect it. A healthy cluster has as long to serve a blocked client.
const PUSH_TIME: Duration = Duration::from_secs(6);

/// Interval in which a client that waits looks whether its workload has ended.
const POLL: Duration = Duration::from_millis(250);
