//! Runs a closure under many seeds, to find a schedule under which it fails.

use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use super::Sim;
use crate::engine::scheduler::simulated::journal::Journal;

/// How often a long search says that it is alive.
const PROGRESS: Duration = Duration::from_secs(10);

/// Runs a closure in a [`Sim`] for each of many seeds, each time with another order of everything
/// that may happen in another order: which ready fiber runs, which of equal deadlines comes first,
/// which of several waiters is woken first.
///
/// ```
/// use fiber_runtime::{sim::Explorer, spawn, yield_now};
/// use std::{cell::Cell, rc::Rc};
///
/// // A read, a chance for others, a write: an update can be lost.
/// // SAFETY: no fiber waits while it uses a thread-local.
/// let failure = unsafe { Explorer::with_seeds(0..1000) }
///     .run(|| {
///         let total = Rc::new(Cell::new(0));
///         let adders: Vec<_> = (0..2)
///             .map(|_| {
///                 let total = total.clone();
///                 fiber_runtime::spawn_local(move || {
///                     let before = total.get();
///                     yield_now();
///                     total.set(before + 1);
///                 })
///             })
///             .collect();
///         adders.into_iter().for_each(|adder| adder.join().unwrap());
///         assert_eq!(total.get(), 2, "an update was lost");
///     })
///     .unwrap_err();
/// assert!(failure.message.contains("an update was lost"));
/// assert!(failure.to_string().contains(&format!("MOON_SEED={}", failure.seed)));
/// ```
#[derive(Clone, Debug)]
#[must_use = "an explorer does nothing until `run` or `check`"]
pub struct Explorer {
    seeds: Range<u64>,
    time_budget: Option<Duration>,
    progress: Duration,
    twice: bool,
    configure: fn(Sim) -> Sim,
}

impl Explorer {
    /// A search through these seeds.
    ///
    /// # Safety
    /// The condition of [`Sim::with_seed`] applies to all code that this explorer runs, and to each
    /// [`Sim`] that it passes to [`configure`](Explorer::configure).
    pub unsafe fn with_seeds(seeds: Range<u64>) -> Self {
        Explorer { seeds, time_budget: None, progress: PROGRESS, twice: false, configure: |sim| sim }
    }

    /// Applies settings to the [`Sim`] of each seed: `.configure(|sim| sim.step_limit(1000))`.
    pub fn configure(mut self, configure: fn(Sim) -> Sim) -> Self {
        self.configure = configure;
        self
    }

    /// Begins no further run after this long. Without it, the search ends with the seeds.
    pub fn time_budget(mut self, budget: Duration) -> Self {
        self.time_budget = Some(budget);
        self
    }

    /// How often the search says on standard error how far it is. Default: every 10 seconds.
    pub fn progress_every(mut self, interval: Duration) -> Self {
        self.progress = interval;
        self
    }

    /// Runs each seed twice and fails if the two runs differ: the closure then depends on something
    /// that the seed does not decide, such as a clock, an address or a hash map's order. The
    /// failure names the first step that differs.
    pub fn check_determinism(mut self) -> Self {
        self.twice = true;
        self
    }

    /// Runs `body` under each seed until one fails: it panics, deadlocks, reaches a limit, or a
    /// fiber whose handle was dropped panics.
    ///
    /// `body` runs as a simulation's first fiber. What it captures is the same in every run; state
    /// that runs change belongs inside.
    ///
    /// # Errors
    /// Returns the failure of the first seed that fails.
    pub fn run(&self, body: impl Fn()) -> Result<Explored, Failure> {
        let began = Instant::now();
        let mut said = Duration::ZERO;
        let mut explored = Explored { runs: 0, steps: 0, elapsed: Duration::ZERO };
        for seed in self.seeds.clone() {
            if self.time_budget.is_some_and(|budget| began.elapsed() >= budget) {
                break;
            }
            let run = Run::of(self, seed, &body);
            if let Err(message) = run.outcome {
                // A failure is reproducible if a second run takes the same steps to the same end.
                let again = Run::of(self, seed, &body);
                let reproducible = again.trace == run.trace && again.outcome.as_ref() == Err(&message);
                return Err(Failure {
                    seed,
                    message,
                    steps: run.steps,
                    reproducible,
                    runs_before: explored.runs,
                });
            }
            if self.twice {
                let again = Run::of(self, seed, &body);
                if let Some(difference) = run.difference(&again) {
                    let message = format!("two runs of this seed differ {difference}");
                    let runs_before = explored.runs;
                    return Err(Failure {
                        seed,
                        message,
                        steps: run.steps,
                        reproducible: false,
                        runs_before,
                    });
                }
            }
            explored.runs += 1;
            explored.steps += run.steps;
            explored.elapsed = began.elapsed();
            if explored.elapsed - said >= self.progress {
                said = explored.elapsed;
                eprintln!("{explored}, at seed {seed} of {}..{}", self.seeds.start, self.seeds.end);
            }
        }
        Ok(explored)
    }

    /// Works as [`run`](Explorer::run), for tests: a failure is a panic, and the environment may
    /// choose the seeds. `MOON_SEED=n` runs that one alone, `MOON_SEEDS=n` runs `n` seeds, and
    /// `MOON_FIRST=n` begins there.
    ///
    /// # Panics
    /// Panics with the text of a [`Failure`] if a seed fails. Also panics if one of the environment
    /// variables is not a number.
    #[track_caller]
    pub fn check(mut self, body: impl Fn()) -> Explored {
        self.seeds = choose_seeds(self.seeds, |name| std::env::var(name).ok());
        match self.run(body) {
            Ok(explored) => explored,
            Err(failure) => panic!("{failure}"),
        }
    }
}

/// The result of one seed.
struct Run {
    outcome: Result<(), String>,
    trace: u64,
    steps: u64,
    journal: Journal,
}

impl Run {
    fn of(explorer: &Explorer, seed: u64, body: &impl Fn()) -> Run {
        // SAFETY: the creator of the explorer has promised the condition.
        let sim = (explorer.configure)(unsafe { Sim::with_seed(seed) });
        let mut journal = explorer.twice.then(Journal::default);
        // The closure is responsible for unwind safety. A failure ends the search, except for one
        // more run of the same seed.
        let outcome =
            catch_unwind(AssertUnwindSafe(|| sim.run_with(&mut journal, size_of_val(body) > 0, body)))
                .map_err(|payload| {
                    let text = payload.downcast_ref::<&'static str>().copied();
                    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
                    text.unwrap_or("a panic whose payload is not text").to_owned()
                });
        Run { outcome, trace: sim.trace_hash(), steps: sim.steps(), journal: journal.unwrap_or_default() }
    }

    /// Describes how the `second` run of a seed differs from this one, which has passed.
    fn difference(&self, second: &Run) -> Option<String> {
        let step = self.journal.difference(&second.journal);
        let Err(message) = &second.outcome else { return step };
        Some(format!(
            "{}\nonly the second run fails: {message}",
            step.as_deref().unwrap_or("in their result")
        ))
    }
}

/// The seeds that the environment asks for, else `seeds`.
fn choose_seeds(seeds: Range<u64>, variable: impl Fn(&str) -> Option<String>) -> Range<u64> {
    let number = |name: &str| -> Option<u64> {
        let text = variable(name)?;
        Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
    };
    if let Some(seed) = number("MOON_SEED") {
        return seed..seed.saturating_add(1);
    }
    let first = number("MOON_FIRST").unwrap_or(seeds.start);
    let count = number("MOON_SEEDS").unwrap_or(seeds.end.saturating_sub(seeds.start));
    first..first.saturating_add(count)
}

/// A search that found nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explored {
    /// Seeds that were run.
    pub runs: u64,
    /// How many times a fiber was resumed, over all runs.
    pub steps: u64,
    /// How long it took.
    pub elapsed: Duration,
}

impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "explored {} seeds, {} steps, in {:.1?}", self.runs, self.steps, self.elapsed)
    }
}

/// A seed that fails. Displayed, it says how to run that seed again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub struct Failure {
    /// The seed: a [`Sim`] with this seed fails in the same way.
    pub seed: u64,
    /// The panic's message, or the list of fibers in a deadlock.
    pub message: String,
    /// How many times a fiber was resumed until then.
    pub steps: u64,
    /// Whether a second run took the same steps to the same end. If not, the closure depends on
    /// more than the seed.
    pub reproducible: bool,
    /// The number of seeds that passed before this one.
    pub runs_before: u64,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Failure { seed, message, steps, reproducible, runs_before } = self;
        writeln!(
            f,
            "seed {seed} fails after {steps} steps ({runs_before} seeds before it did not): {message}"
        )?;
        if !reproducible {
            return write!(
                f,
                "and not in the same way again: something that the seed does not decide has a say"
            );
        }
        write!(f, "run it alone: MOON_SEED={seed} cargo test")?;
        // The test harness names its threads after the tests.
        match std::thread::current().name() {
            Some(test) if test != "main" => write!(f, " {test}"),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_chooses_the_seeds() {
        let choose = |variables: &[(&str, &str)]| {
            choose_seeds(10..20, |name| {
                let found = variables.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| (*value).to_owned())
            })
        };
        assert_eq!(choose(&[]), 10..20);
        assert_eq!(choose(&[("MOON_SEED", "7")]), 7..8);
        assert_eq!(choose(&[("MOON_SEEDS", "3")]), 10..13);
        assert_eq!(choose(&[("MOON_FIRST", "100")]), 100..110);
        assert_eq!(choose(&[("MOON_SEED", "5"), ("MOON_SEEDS", "3")]), 5..6);
        let nonsense = catch_unwind(|| choose(&[("MOON_SEED", "seven")])).unwrap_err();
        assert!(nonsense.downcast_ref::<String>().is_some_and(|text| text.contains("MOON_SEED=seven")));
    }
}
