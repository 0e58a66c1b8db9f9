//! Reports a hog, which is a fiber that holds its worker too long. `tracing` or standard error gets
//! one line, and the callback gets the whole report.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::diagnostics::dump::capture::{Capture, StackCopy};
use crate::diagnostics::dump::symbols::{Backtrace, Symboliser};

/// Warnings are at least this far apart.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);
/// Lines on standard error are at least this far apart.
const STDERR_INTERVAL: Duration = Duration::from_secs(600);
/// A worker that is blocked for less is not worth a line on standard error.
const STDERR_LIMIT: Duration = Duration::from_millis(100);
/// A computation that has used less CPU time is not worth a line on standard error.
const STDERR_CPU_LIMIT: Duration = Duration::from_millis(200);
/// The names of functions are dropped after this time without use. They take memory, and further
/// modules may have been loaded meanwhile.
const SYMBOLS_KEPT: Duration = Duration::from_secs(60);

/// A fiber that has computed, or blocked its worker, for longer than the limit.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HogReport {
    /// The runtime's name.
    pub runtime: String,
    /// The worker's number, from 0.
    pub worker: usize,
    /// The fiber's number.
    pub fiber: u64,
    /// The fiber's name, cut to 120 bytes.
    pub name: Option<String>,
    /// The least time for which the fiber has held the worker. The true time is up to one limit
    /// longer.
    pub held: Duration,
    /// The CPU time that the worker's thread got during `held`. If it is far less than `held`, the
    /// fiber is blocked, or the system also ran other threads.
    pub processor: Option<Duration>,
    /// The name or number of the system call that blocks the worker's thread. `None` if the fiber
    /// computes.
    pub blocked_in: Option<String>,
    /// Where it was when the limit had passed. Empty when its thread did not react to the signal,
    /// and on processors other than x86-64.
    pub backtrace: Backtrace,
}

impl fmt::Display for HogReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fiber #{}", self.fiber)?;
        if let Some(name) = &self.name {
            write!(f, " '{name}'")?;
        }
        write!(f, " has held worker {} of '{}' for {:.1?}", self.worker, self.runtime, self.held)?;
        if let Some(processor) = self.processor {
            write!(f, " ({processor:.1?} of it CPU time)")?;
        }
        if let Some(call) = &self.blocked_in {
            write!(f, ", blocked in the system call {call}")?;
        }
        write!(f, "\n{}", self.backtrace)
    }
}

/// The callback for hogs.
#[derive(Clone)]
pub(crate) struct OnHog(pub(crate) Arc<dyn Fn(&HogReport) + Send + Sync>);

impl fmt::Debug for OnHog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnHog")
    }
}

/// Publishes reports, and keeps what it needs for that.
pub(super) struct Reporter {
    symboliser: Option<(Symboliser, Instant)>,
    last_warning: Option<Instant>,
    last_line: Option<Instant>,
    /// The number of hogs since the last warning that came too soon to get a warning of their own.
    suppressed: u64,
}

impl Reporter {
    pub(super) fn new() -> Self {
        Reporter { symboliser: None, last_warning: None, last_line: None, suppressed: 0 }
    }

    /// Whether a callback or a subscriber would show a backtrace. A backtrace is costly: copying
    /// the stack interrupts the worker, and naming its functions reads the program's debug
    /// information.
    pub(super) fn wants_stacks(&self, has_callback: bool) -> bool {
        has_callback
            || (tracing::enabled!(tracing::Level::DEBUG) && is_due(self.last_warning, WARNING_INTERVAL))
    }

    pub(super) fn backtrace(&mut self, capture: &Capture, stack: &StackCopy) -> Backtrace {
        let kept = self.symboliser.take().filter(|(_, made)| made.elapsed() < SYMBOLS_KEPT);
        let (mut symboliser, made) = kept.unwrap_or_else(|| (Symboliser::new(), Instant::now()));
        let backtrace = symboliser.backtrace(capture, stack);
        self.symboliser = Some((symboliser, made));
        backtrace
    }

    pub(super) fn publish(&mut self, on_hog: Option<&OnHog>, report: &HogReport) {
        if let Some(OnHog(callback)) = on_hog {
            // If the callback panics, the panic hook reports that, and the monitor goes on.
            let _ = catch_unwind(AssertUnwindSafe(|| callback(report)));
        } else if !crate::trace::has_subscriber() {
            self.print(report);
            return;
        }
        if is_due(self.last_warning, WARNING_INTERVAL) {
            self.last_warning = Some(Instant::now());
            warn(report, std::mem::take(&mut self.suppressed));
        } else {
            self.suppressed += 1;
        }
    }

    /// Writes to standard error why a program without a subscriber makes no progress.
    fn print(&mut self, report: &HogReport) {
        let is_long = match report.blocked_in {
            Some(_) => report.held >= STDERR_LIMIT,
            None => report.processor >= Some(STDERR_CPU_LIMIT),
        };
        if !is_long || !is_due(self.last_line, STDERR_INTERVAL) {
            return;
        }
        self.last_line = Some(Instant::now());
        let name = report.name.as_ref().map(|name| format!(" '{name}'")).unwrap_or_default();
        let (cause, advice) = match &report.blocked_in {
            Some(call) => (format!("in the system call {call}"), ADVICE),
            None => ("with a computation".to_owned(), COMPUTATION_ADVICE),
        };
        eprintln!(
            "fiber-runtime: fiber #{}{name} has blocked worker {} of '{}' for {} ms {cause}, and the worker's other \
             fibers wait. {advice}.",
            report.fiber,
            report.worker,
            report.runtime,
            report.held.as_millis(),
        );
    }
}

/// Advice for code that computes.
const COMPUTATION_ADVICE: &str = "Call `yield_now` in long loops, or run them in `fiber_runtime::offload`";
/// Advice for users of a library that blocks.
const ADVICE: &str = "Run the call that blocks in `fiber_runtime::offload`";

fn is_due(last: Option<Instant>, interval: Duration) -> bool {
    last.is_none_or(|last| last.elapsed() >= interval)
}

fn warn(report: &HogReport, suppressed: u64) {
    let cause = match &report.blocked_in {
        None => format!("it computes. {COMPUTATION_ADVICE}"),
        Some(call) => format!("it is blocked in the system call {call}. {ADVICE}"),
    };
    tracing::warn!(
        runtime = %report.runtime,
        worker = report.worker,
        fiber = report.fiber,
        name = report.name.as_deref().unwrap_or_default(),
        held_ms = report.held.as_millis() as u64,
        processor_ms = report.processor.map(|processor| processor.as_millis() as u64),
        suppressed,
        "a fiber holds its worker and does not yield: {cause}",
    );
    if !report.backtrace.is_empty() {
        tracing::debug!(
            fiber = report.fiber,
            "the stack of the fiber that holds its worker:\n{}",
            report.backtrace
        );
    }
}
