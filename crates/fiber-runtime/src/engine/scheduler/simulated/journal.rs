//! `Journal`: the steps of a simulated run, to find where two runs of one seed begin to differ.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::engine::fiber::header::Header;

/// The steps of a run. The run's limit on steps bounds it.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    steps: Vec<Step>,
    /// The names of the fibers, by their numbers.
    names: BTreeMap<u64, String>,
}

#[derive(Debug, PartialEq, Eq)]
struct Step {
    fiber: u64,
    nanos: u64,
    /// The random numbers that the fiber has drawn in this step.
    draws: u64,
}

impl Journal {
    /// Notes that `fiber` is resumed, `nanos` after the start of the run.
    pub(super) fn note_step(&mut self, fiber: &Header, nanos: u64) {
        self.names.entry(fiber.id).or_insert_with(|| fiber.describe());
        self.steps.push(Step { fiber: fiber.id, nanos, draws: 0 });
    }

    pub(super) fn note_draw(&mut self) {
        if let Some(step) = self.steps.last_mut() {
            step.draws += 1;
        }
    }

    /// Describes the first step in which the `second` run differs, and the step before it.
    pub(crate) fn difference(&self, second: &Journal) -> Option<String> {
        let longest = self.steps.len().max(second.steps.len());
        let index = (0..longest).find(|&index| self.steps.get(index) != second.steps.get(index))?;
        let before = index.checked_sub(1).map_or("none".to_owned(), |index| self.describe(index));
        Some(format!(
            "at step {}\n  the step before: {before}\n  the first run: {}\n  the second run: {}",
            index + 1,
            self.describe(index),
            second.describe(index)
        ))
    }

    fn describe(&self, index: usize) -> String {
        let Some(Step { fiber, nanos, draws }) = self.steps.get(index) else { return "has ended".to_owned() };
        let time = Duration::from_nanos(*nanos);
        format!("fiber {} runs at {time:?}, and draws {draws} random numbers", self.names[fiber])
    }
}
