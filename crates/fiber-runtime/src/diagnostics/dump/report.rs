//! The types that make up a dump, and how they are printed.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use super::symbols::Backtrace;

/// The state of a fiber.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FiberState {
    /// It has no stack yet.
    NotStarted,
    /// It can go on and waits for its worker.
    Ready,
    /// It is running, and has kept its worker for a long time. A worker whose fibers yield answers
    /// between two fibers, and so reports none as running.
    Running,
    /// It waits.
    Parked {
        /// What the fiber waits for, such as `sleep`, `recv` or `mutex`.
        waits_for: &'static str,
        /// How long the fiber has waited. The value is up to a tenth of a millisecond too high,
        /// because it counts from the worker's last reading of the clock.
        since: Duration,
    },
}

impl fmt::Display for FiberState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FiberState::NotStarted => f.write_str("not started"),
            FiberState::Ready => f.write_str("ready"),
            FiberState::Running => f.write_str("running"),
            FiberState::Parked { waits_for, since } => write!(f, "waits for {waits_for}, {since:.1?}"),
        }
    }
}

/// One fiber.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FiberDump {
    /// The fiber's number.
    pub id: u64,
    /// The fiber's name, cut to 120 bytes.
    pub name: Option<String>,
    /// The fiber's state.
    pub state: FiberState,
    /// The worker it belongs to; `None` if it has not started.
    pub worker: Option<usize>,
    /// The functions that the fiber was in. The backtrace is empty if the fiber has not started, on
    /// processors other than x86-64, and for the running fiber of a worker whose thread did not
    /// react.
    pub backtrace: Backtrace,
}

impl fmt::Display for FiberDump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  fiber #{}", self.id)?;
        if let Some(name) = &self.name {
            write!(f, " '{name}'")?;
        }
        if let Some(worker) = self.worker {
            write!(f, " on worker {worker}")?;
        }
        write!(f, ": {}", self.state)
    }
}

/// How the dump has learned the fibers of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Answer {
    /// The worker listed its fibers between two runs.
    Answered,
    /// One fiber kept the worker all the time, so the worker's thread was interrupted.
    Interrupted,
    /// The worker's thread did not react: it is stopped, in an uninterruptible sleep, or blocks
    /// SIGURG. At most the fiber it runs is known.
    Silent,
    /// No thread drives the worker, because it is the caller's worker between two calls of
    /// `block_on`. Its fibers are not listed.
    Away,
}

/// One worker.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct WorkerDump {
    /// The worker's number, from 0.
    pub index: usize,
    /// How the dump has learned the fibers of this worker.
    pub answer: Answer,
}

/// The fibers of one runtime. The workers are asked one after the other and continue meanwhile, so
/// the states are not of the same instant.
///
/// `Display` groups fibers with the same backtrace. The largest groups come last.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RuntimeDump {
    /// The runtime's name.
    pub name: String,
    /// The runtime's workers.
    pub workers: Vec<WorkerDump>,
    /// The runtime's fibers.
    pub fibers: Vec<FiberDump>,
    /// The number of fibers that exist but are not listed. These are the fibers of workers that are
    /// away or silent, and the un-started fibers beyond the first few hundred of each worker.
    pub unlisted: u64,
}

impl RuntimeDump {
    /// The fiber with this name, if there is one.
    pub fn fiber(&self, name: &str) -> Option<&FiberDump> {
        self.fibers.iter().find(|fiber| fiber.name.as_deref() == Some(name))
    }
}

impl fmt::Display for RuntimeDump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "runtime '{}': {} workers, {} fibers", self.name, self.workers.len(), self.fibers.len())?;
        for worker in &self.workers {
            match worker.answer {
                Answer::Answered => {}
                Answer::Interrupted => {
                    writeln!(f, "  worker {} does not answer; it was interrupted", worker.index)?;
                }
                Answer::Silent => {
                    writeln!(f, "  worker {} does not answer and does not react", worker.index)?;
                }
                Answer::Away => writeln!(f, "  worker {} is driven by no thread", worker.index)?,
            }
        }
        let mut groups: Vec<Vec<&FiberDump>> = Vec::new();
        let mut places = HashMap::new();
        for fiber in &self.fibers {
            let place = *places.entry(fiber.backtrace.place()).or_insert_with(|| {
                groups.push(Vec::new());
                groups.len() - 1
            });
            groups[place].push(fiber);
        }
        // Small groups come first, because a fiber with a unique backtrace is usually the
        // interesting one.
        groups.sort_by_key(Vec::len);
        for group in groups {
            for fiber in &group {
                writeln!(f, "{fiber}")?;
            }
            if let Some(first) = group.first() {
                fmt::Display::fmt(&first.backtrace, f)?;
            }
        }
        if self.unlisted > 0 {
            writeln!(f, "  and {} fibers that are not listed", self.unlisted)?;
        }
        Ok(())
    }
}

/// The fibers of every runtime of the process.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Dump {
    /// The dump of each runtime.
    pub runtimes: Vec<RuntimeDump>,
}

impl fmt::Display for Dump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for runtime in &self.runtimes {
            fmt::Display::fmt(runtime, f)?;
        }
        Ok(())
    }
}
