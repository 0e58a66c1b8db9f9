//! Workloads. Each runs its clients as long as the run is on, and checks what they have seen.

mod appends;
mod caches;
mod changes;
pub(crate) mod histories;
mod history;
mod ledgers;
pub(crate) mod libraries;
mod library;
pub(crate) mod logins;
mod messages;
pub(crate) mod migration;
pub(crate) mod moments;
mod optimistic;
mod pages;
mod queues;
mod restores;
mod session;
mod streams;
mod types;
mod watches;

use std::time::Duration;

use crate::run::Run;

type Workload = fn(&Run);

pub(crate) const WORKLOADS: [(&str, Workload); 12] = [
    ("appends", appends::run),
    ("types", types::run),
    ("optimistic", optimistic::run),
    ("queues", queues::run),
    ("streams", streams::run),
    ("messages", messages::run),
    ("watches", watches::run),
    ("changes", changes::run),
    ("ledgers", ledgers::run),
    ("caches", caches::run),
    ("pages", pages::run),
    ("restores", restores::run),
];

/// The time that a running node has, after a write to its shard is acknowledged, to notify a
/// subscriber or a cache, or to disconnect it. It is the manual's allowed lag, and 2 s to act on
/// it. On lossy links, each of its twelve round trips counts with up to 400 ms.
const PUSH_TIME: Duration = Duration::from_secs(13);

/// The time that a node has to notify or disconnect a cache after a write to another shard.
const REMOTE_PUSH_TIME: Duration = Duration::from_secs(20);

/// Interval in which a client that waits looks whether its workload has ended.
const POLL: Duration = Duration::from_millis(250);
