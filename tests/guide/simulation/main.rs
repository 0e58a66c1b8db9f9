//! The service of `docs/libraries/guide.md` on simulated hosts, with lost disks, dead founders and
//! an operator who makes mistakes. What this run needs belongs in `raft-core`.
//!
//! ```text
//!   first start ──► a history ──► the faults end ──► the operator follows the status ──► check
//!                       ▲                                                                  │
//!                       └──────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Each run checks:
//!
//! 1. Bookings are linearizable, and none is lost while a majority of the disks is intact. A
//!    recovery keeps all that its survivor had.
//! 2. All members have the same state.
//! 3. A change that would stop the group is refused.
//! 4. A node that waits says why.
//! 5. When the faults end and the operator does what the nodes say, every member serves.
//!
//! | file | job |
//! |---|---|
//! | [`service`] | the code of the guide, and the other starts that `raft.md` describes |
//! | [`machine`] | a host with its disk and its process |
//! | [`ledger`] | the clients, and what they were promised |
//! | [`group`] | all machines, and the time that passes for them |
//! | [`faults`] | crashes, pauses and partitions, which lose no disk |
//! | [`operator`] | does what the nodes say, and nothing else |
//! | [`directories`] | histories of data directories |
//! | [`members`] | histories of first starts, members and addresses |
//! | [`regressions`] | seeds that have found a fault |
//!
//! The search and its variables are those of the store's simulation. `MOON_HISTORY=twin` limits
//! it to the histories with that word in their names.
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

mod directories;
#[path = "../../../crates/kvserver/tests/simulation/draw.rs"]
mod draw;
mod faults;
mod group;
mod ledger;
mod machine;
mod members;
mod operator;
mod regressions;
#[path = "../../../crates/kvserver/tests/simulation/search.rs"]
mod search;
mod service;
#[allow(dead_code, reason = "the store's simulation shares it")]
#[path = "../../../crates/kvserver/tests/simulation/trace.rs"]
mod trace;

use std::panic::resume_unwind;
use std::time::Duration;

use fiber_runtime::sim::{Sim, network};
use moon_testkit::effort::few_or_all;

use draw::{below, one_in, pick};
use group::Group;
use trace::Trace;

/// What happens to a healthy group, and its name in the log output.
type History = (&'static str, fn(&mut Group));

/// The beginnings of further log messages that a long search must reach.
const PATHS: &[&str] = &[
    "the code of the guide runs",
    "the bootstrap is interrupted",
    "a founder is late",
    "a founder is absent",
    "a founder dies before any change",
    "a founder dies after a change",
    "a witness loses its directory",
    "only lagging nodes are in reach",
    "a waiting node says why",
    "the operator empties a directory",
    "the operator stops a twin",
    "the operator recovers a survivor",
    "the operator forces a vote",
    "a former member returns",
    "installed a snapshot",
];

fn histories() -> Vec<History> {
    let words = std::env::var("MOON_HISTORY").unwrap_or_default();
    let mut histories = [directories::HISTORIES, members::HISTORIES].concat();
    histories.retain(|(name, _)| name.contains(&words));
    histories
}

#[test]
fn no_history_violates_an_invariant() {
    let histories = histories().into_iter().map(|(name, _)| format!("history {name}"));
    let faults = faults::FAULTS.iter().map(|(name, _)| format!("fault {name}"));
    let paths = histories.chain(faults).chain(PATHS.iter().map(ToString::to_string));
    search::search(run, few_or_all(4, 60), paths);
}

#[test]
fn a_seed_gives_the_same_run_twice() {
    assert_eq!(run(0).hash, run(0).hash);
}

/// Panics if an invariant is violated.
fn run(seed: u64) -> Trace {
    simulate(seed, || {
        let longest = Duration::from_millis(pick(&[1, 5, 20]));
        network::set_latency(longest / 5..=longest);
        let mut group = Group::new(pick(&[3, 3, 5]), one_in(4));
        members::start(&mut group);
        for _ in 0..=below(3) {
            group.undergo(pick(&histories()));
        }
    })
}

fn simulate(seed: u64, body: impl FnOnce() + Send) -> Trace {
    trace::install();
    let run = move || {
        // Simulations on other threads share the locks of statics.
        // SAFETY: no fiber waits while it uses a thread-local.
        let sim = unsafe { Sim::with_seed(seed) }.hooks(false);
        sim.run(|| {
            trace::start_clock();
            body();
        });
        trace::end(&sim)
    };
    // A new thread has no thread-local of an earlier run.
    let thread = std::thread::Builder::new().name(format!("seed {seed}"));
    std::thread::scope(|scope| thread.spawn_scoped(scope, run).unwrap().join())
        .unwrap_or_else(|panic| resume_unwind(panic))
}
