//! Scenarios: one fault at a chosen moment, on virtual time. So they may assert durations.

mod archive;
mod archive_mishaps;
mod blocked;
mod connections;
mod counts;
mod cross_slot;
mod deadlines;
mod differences;
mod emptied;
mod following;
mod forwarding;
mod greedy;
mod half_broken;
mod isolation;
mod loading;
mod logins;
mod memory;
mod moves;
mod owners;
mod ports;
mod power;
mod replaying;
mod restores;
mod rights;
mod scale;
mod scripts;
mod sentinel;
mod shared_jobs;
mod slow_links;
mod stalls;
mod subscribers;
mod verdicts;
mod watches;
mod witnesses;

use crate::scenario::scenario;
