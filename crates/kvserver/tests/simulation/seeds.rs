//! The searches through seeds of whole nodes. `MOON_THOROUGH=1` tries four seeds instead of one.

use std::process::Command;
use std::time::Duration;

use moon_testkit::effort::few_or_all;

use crate::disasters;
use crate::faults::{FAULTS, LASTING_FAULTS};
use crate::run::{run, run_libraries};
use crate::search::{search, variable};
use crate::simulate::simulate;
use crate::trace;
use crate::workloads::{WORKLOADS, libraries};

/// The seeds of a search with `MOON_THOROUGH=1`. Without a variable it has one, because an
/// unoptimised build takes about ten seconds for each.
const THOROUGH_SEEDS: u64 = 4;

/// A seed with one shard and one workload, whose run is short.
const SHORT_SEED: u64 = 1;

/// The beginnings of log messages.
const RARE_PATHS: &[&str] = &[
    "installed a snapshot",
    "cut a torn batch off the log",
    "the disk is full",
    "moving slots",
    "slots cannot be moved now",
    "client disconnected",
    "requests in flight are abandoned",
    "a client gets UNKNOWN",
    "a client gets NOTEXECUTED",
    "a client gets TRYAGAIN",
    "a client gets CLUSTERDOWN",
    "a client gets LOADING",
    "a client times out",
    "a write with an unknown outcome was executed",
    "ONCE is retried",
    "the rest of a pipeline is refused",
    "a forwarded write is answered from the log",
    "a script is sent once more",
    "a write may be late, and is refused",
    "a consumer leaves",
    "a kept reply is returned again",
    "a call has several requests",
    "a job has the batches of several clients",
    "a job has ended before the batch of a client",
    "an early read is repeated",
    "a job waits for the job before it",
    "a script runs again on another thread",
    "a job waits for the clients of the job before it",
    "a job defers the input of its clients",
    "a change set is published in parts",
    "a connection moves to another worker",
    "a push queue has moved",
    "a broadcast waits for more messages",
    "an undelivered reply was given back",
    "an offer to a blocked client has expired",
    "blocked clients are woken without the log",
    "a blocked client has to register again",
    "a subscriber is disconnected",
    "a cache is disconnected",
    "a watch falls behind",
    "a key is evicted",
    "a restore is complete",
    "a staged collection is published",
    "a burst begins",
    "a silence begins",
    "this node is stalled",
    "a leader steps down: its large messages reach no majority",
    "a leader with slow links gives way",
    "a node falls behind before a lasting fault",
    "a leader with a slow disk transfers the leadership",
    "transferring the leadership to a member of higher priority",
    "workload logins",
    "a login is postponed",
    "a stranger must wait",
    "workload follower",
    "workload replica",
    "fault archive-outage",
    "a moment is restored",
    "a moment is in a gap",
    "fault lost-object",
    "fault slow-lookups",
    "a run has a witness",
    "fault only-the-witness",
    "fault conversion",
    "fetched a snapshot",
    "this witness leads",
    "sent the snapshot of this witness",
    "a copy has had the states of the store",
    "a reader of changes sees a flush",
    "a reader of changes has missed nothing",
    "mishap wrong-clock",
    "mishap lost-object",
    "mishap copy",
    "a moment is refused",
    "a timeline is chosen",
    "a healthy archive is restored",
    "the archive has a damaged object",
    "the archive has lost a log object",
];

#[test]
fn no_seed_violates_an_invariant() {
    let faults = FAULTS.iter().chain(&LASTING_FAULTS).map(|fault| format!("fault {}", fault.name));
    let workloads = WORKLOADS.iter().map(|(name, _)| format!("workload {name}"));
    search(
        run,
        few_or_all(1, THOROUGH_SEEDS),
        faults.chain(workloads).chain(RARE_PATHS.iter().map(ToString::to_string)),
    );
}

#[test]
fn no_disaster_violates_an_invariant() {
    search(disasters::run, few_or_all(1, THOROUGH_SEEDS), disasters::PATHS.iter().map(ToString::to_string));
}

#[test]
fn no_library_violates_an_invariant() {
    search(run_libraries, few_or_all(1, THOROUGH_SEEDS), libraries::PATHS.iter().map(ToString::to_string));
}

#[test]
fn a_seed_gives_the_same_trace_in_another_process() {
    let first = variable("MOON_FIRST").unwrap_or(few_or_all(SHORT_SEED, THOROUGH_SEEDS));
    for seed in first..first + variable("MOON_SEEDS").unwrap_or(1) {
        let expected = format!("seed {seed} has the trace {:016x}", run(seed).hash);
        let mut other = Command::new(std::env::current_exe().unwrap());
        other.args(["no_seed_violates_an_invariant", "--nocapture"]).env("MOON_SEED", seed.to_string());
        let output = String::from_utf8(other.output().unwrap().stdout).unwrap();
        assert!(output.contains(&expected), "{expected}, but in another process:\n{output}");
    }
}

#[test]
fn no_virtual_time_passes_while_another_thread_holds_a_lock() {
    let lock = std::sync::Mutex::new(());
    let (sender, waits) = std::sync::mpsc::channel();
    let held = lock.lock().unwrap();
    let wait = || {
        sender.send(()).unwrap();
        drop(lock.lock().unwrap());
        assert_eq!(trace::now(), Duration::ZERO);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| simulate(0, wait));
        waits.recv().unwrap();
        // Longer than a simulation with hooks waits for a lock.
        std::thread::sleep(Duration::from_millis(100));
        drop(held);
    });
}
