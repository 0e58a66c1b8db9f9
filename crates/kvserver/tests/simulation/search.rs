//! The search through seeds, on all CPUs. The simulation in `tests/guide` uses it, too.
//!
//! | variable | seeds |
//! |---|---|
//! | `MOON_SEED=n` | only this one |
//! | `MOON_SEEDS=n` | `n` seeds |
//! | `MOON_SECONDS=n` | as many as begin within this time |
//! | `MOON_FIRST=n` | from this one on |

use std::collections::BTreeMap;
use std::num::NonZero;
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::trace::Trace;

/// The number of failures that ends the search.
const MAX_FAILURES: usize = 20;

/// The number of seeds from which a search must reach all its paths.
const COVERING_SEEDS: usize = 1000;

#[derive(Default)]
struct Search {
    passed: usize,
    failed: Vec<u64>,
    /// For each path, the runs that have reached it.
    reached: BTreeMap<String, u64>,
}

pub(crate) fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// Tries seeds, and counts the runs that log each of `paths`. Without a variable, it tries
/// `usual` seeds.
pub(crate) fn search(run: fn(u64) -> Trace, usual: u64, paths: impl Iterator<Item = String>) {
    let seconds = variable("MOON_SECONDS");
    let first = variable("MOON_SEED").or(variable("MOON_FIRST")).unwrap_or(0);
    let count = variable("MOON_SEED").map(|_| 1).or(variable("MOON_SEEDS")).or(seconds.map(|_| u64::MAX));
    let seeds = Mutex::new(first..first.saturating_add(count.unwrap_or(usual)));
    let began = Instant::now();
    let search = Mutex::new(Search { reached: paths.map(|path| (path, 0)).collect(), ..Search::default() });
    let next = || {
        let is_late = seconds.is_some_and(|seconds| began.elapsed() >= Duration::from_secs(seconds));
        let has_enough = search.lock().unwrap().failed.len() >= MAX_FAILURES;
        if is_late || has_enough { None } else { seeds.lock().unwrap().next() }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, NonZero::get) {
            scope.spawn(|| std::iter::from_fn(next).for_each(|seed| try_seed(run, seed, &search)));
        }
    });
    let Search { passed, mut failed, reached } = search.into_inner().unwrap();
    reached.iter().for_each(|(path, runs)| println!("{runs:7} runs: {path}"));
    println!("{passed} seeds passed and {} failed in {:.0?}, from {first} on", failed.len(), began.elapsed());
    failed.sort_unstable();
    assert!(failed.is_empty(), "seeds {failed:?} failed; MOON_SEED=n MOON_LOG=debug repeats one");
    let missed: Vec<_> = reached.iter().filter(|(_, runs)| **runs == 0).map(|(path, _)| path).collect();
    assert!(passed < COVERING_SEEDS || missed.is_empty(), "no seed has reached {missed:?}");
}

fn try_seed(run: fn(u64) -> Trace, seed: u64, search: &Mutex<Search>) {
    let outcome = catch_unwind(|| run(seed));
    let mut search = search.lock().unwrap();
    let Ok(trace) = outcome else {
        println!("seed {seed} failed");
        return search.failed.push(seed);
    };
    search.passed += 1;
    if search.passed == 1 || search.passed.is_multiple_of(500) {
        println!("{} passed; seed {seed} has the trace {:016x}", search.passed, trace.hash);
    }
    for (path, runs) in &mut search.reached {
        *runs += u64::from(trace.count(path) > 0);
    }
}
