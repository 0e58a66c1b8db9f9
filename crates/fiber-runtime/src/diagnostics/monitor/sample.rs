//! What the monitor knows of one worker.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::report::{HogReport, OnHog, Reporter};
use super::thread_state::{self, Reading, Sleep};
use crate::diagnostics::dump::Backtrace;
use crate::diagnostics::dump::capture::{Capture, Wanted};
use crate::diagnostics::dump::interrupt::{self, Interrupted};
use crate::engine::scheduler::port::{Port, State};
use crate::engine::scheduler::shared::{Shared, SharedRef};

/// A fiber that goes on is reported again when it has held its worker this many times as long.
const AGAIN: u32 = 10;

/// The monitor's view of one worker, which it updates at each look.
pub(super) struct WorkerSample {
    shared: Weak<Shared>,
    port: &'static Port,
    index: usize,
    limit: Duration,
    /// The worker's count of resumes at the last look.
    switches: u64,
    /// The kernel's figures for the worker's thread, from the first look at which the count of
    /// resumes had not changed.
    suspected: Option<Reading>,
    /// The fiber is reported when it has held the worker for this long.
    next_report: Duration,
    on_hog: Option<OnHog>,
}

impl WorkerSample {
    /// Returns a sample for each worker of a runtime.
    pub(super) fn of(shared: &SharedRef, on_hog: &Option<OnHog>) -> impl Iterator<Item = WorkerSample> {
        let limit = shared.config().hog_limit;
        shared.ports().iter().enumerate().map(move |(index, &port)| WorkerSample {
            shared: Arc::downgrade(shared),
            port,
            index,
            limit,
            switches: u64::MAX,
            suspected: None,
            next_report: limit,
            on_hog: on_hog.clone(),
        })
    }

    pub(super) fn limit(&self) -> Duration {
        self.limit
    }

    /// Whether the worker has nothing to do, or no thread drives it.
    pub(super) fn is_asleep(&self) -> bool {
        matches!(self.port.state(), State::Parked | State::Away)
    }

    /// Looks at the worker.
    pub(super) fn look(&mut self, reporter: &mut Reporter) -> Seen {
        if self.shared.strong_count() == 0 {
            return Seen::End;
        }
        if self.has_switched() {
            return Seen::Activity;
        }
        if self.is_asleep() {
            self.suspected = None;
            return Seen::Nothing;
        }
        let Some(reading) = Reading::of(self.port.thread()) else { return Seen::Nothing };
        // The reading takes some time, and is valid only if the same fiber has run throughout.
        if self.has_switched() {
            return Seen::Activity;
        }
        let first = *self.suspected.get_or_insert(reading);
        let held = reading.elapsed_since(&first);
        if held < self.limit {
            return Seen::Nothing;
        }
        let Some(shared) = self.shared.upgrade() else { return Seen::End };
        if shared.has_stealable() {
            shared.wake_searcher();
        }
        if held >= self.next_report && reading.occupied_since(&first) >= self.limit {
            self.report(&shared, &first, &reading, reporter);
        }
        Seen::Nothing
    }

    /// Whether the worker has resumed a fiber since the last look.
    fn has_switched(&mut self) -> bool {
        let switches = self.port.counters.switches.get();
        if switches == self.switches {
            return false;
        }
        self.switches = switches;
        self.suspected = None;
        self.next_report = self.limit;
        true
    }

    fn report(&mut self, shared: &Shared, first: &Reading, last: &Reading, reporter: &mut Reporter) {
        let held = last.elapsed_since(first);
        let processor = last.used_since(first);
        let blocked_in = if processor >= last.occupied_since(first) / 2 {
            None
        } else {
            match thread_state::sleep_of(self.port.thread()) {
                Sleep::SystemCall(name) => Some(name),
                // The system is short of memory or slow to page the program in, which is not the
                // fiber's fault.
                Sleep::Memory | Sleep::Over => return,
            }
        };
        let stack =
            if reporter.wants_stacks(self.on_hog.is_some()) { self.capture() } else { Stack::Unknown };
        let (fiber, name, backtrace) = match &stack {
            Stack::Captured(capture) => {
                let Some(record) = capture.records.first() else { return };
                let backtrace = record.stack.as_ref().map(|stack| reporter.backtrace(capture, stack));
                let name = record.name.as_ref().map(|name| name.text().to_owned());
                (record.id, name, backtrace.unwrap_or_default())
            }
            Stack::Unknown => match self.port.running.identify() {
                Some((fiber, name)) => (fiber, name, Backtrace::default()),
                None => return,
            },
            Stack::None => return,
        };
        // If the worker has switched since, the record may be of another fiber.
        if self.port.counters.switches.get() != self.switches {
            return;
        }
        self.next_report = held.saturating_mul(AGAIN);
        self.port.counters.hogs.add(1);
        let runtime = shared.config().name.clone();
        let worker = self.index;
        let processor = Some(processor);
        reporter.publish(
            self.on_hog.as_ref(),
            &HogReport { runtime, worker, fiber, name, held, processor, blocked_in, backtrace },
        );
    }

    /// Interrupts the worker's thread to copy the stack of the fiber that it runs.
    fn capture(&self) -> Stack {
        let mut capture = Capture::new(Wanted::Running);
        match interrupt::capture(self.port, &mut capture) {
            Interrupted::Filled => Stack::Captured(capture),
            Interrupted::Silent => Stack::Unknown,
            Interrupted::NoFiber => Stack::None,
        }
    }
}

/// The state of a worker at a look.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Seen {
    /// It has resumed fibers since the last look.
    Activity,
    /// It has resumed no fiber since the last look.
    Nothing,
    /// The runtime is gone.
    End,
}

/// The result of an attempt to copy a stack.
enum Stack {
    Captured(Capture),
    /// The thread does not react, or the attempt was not made.
    Unknown,
    /// The worker runs no fiber.
    None,
}
