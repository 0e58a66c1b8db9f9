//! `Recorder` writes the [end](super::end) of a growing log about once a second.
//!
//! It has a thread of its own, so that no batch waits for its sync. The thread sleeps while the log
//! does not grow.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use fiber_runtime::sync::channel::{self, Receiver, RecvTimeoutError, Sender};
use fiber_runtime::sync::{Spin, oneshot};
use fiber_runtime::{FiberBuilder, sim, time};

use super::disk::Disk;
use super::end::{End, EndFile};
use super::error::WalError;
use super::open_segment::NotWritten;

/// The time from a batch to its record. After a crash, the loss of younger batches is not detected.
const PERIOD: Duration = Duration::from_secs(1);

/// The name of the thread.
const NAME: &str = "raft-log-end";

/// The file when the thread ends, or the error or the panic of the disk.
type Outcome<D> = thread::Result<Result<EndFile<D>, WalError>>;

/// See the module's documentation.
pub(super) struct Recorder<D> {
    latest: Arc<Spin<End>>,
    /// Holds one signal that `latest` has changed. A further signal is dropped.
    grown: Sender<()>,
    /// Never sends. Its drop ends the pause of the thread.
    running: oneshot::Sender<()>,
    outcome: oneshot::Receiver<Outcome<D>>,
}

impl<D: Disk> Recorder<D> {
    /// Starts the thread, which records `end` and all later ends in `file`.
    pub(super) fn start(file: EndFile<D>, end: End) -> io::Result<Recorder<D>> {
        let latest = Arc::new(Spin::new(end));
        let (grown, growth) = channel::bounded(1);
        let (running, stop) = oneshot::channel();
        let (ended, outcome) = oneshot::channel();
        let shared = Arc::clone(&latest);
        let record = AssertUnwindSafe(move || record_all(file, &shared, &growth, &stop));
        let work = move || drop(ended.send(catch_unwind(record)));
        if sim::is_simulated() {
            drop(FiberBuilder::new().name(NAME).spawn(work));
        } else {
            thread::Builder::new().name(NAME.to_owned()).spawn(work)?;
        }
        Ok(Recorder { latest, grown, running, outcome })
    }

    /// Notes that the log is durable up to `end`. Never waits.
    pub(super) fn note(&self, end: End) {
        if self.latest.lock(|latest| std::mem::replace(latest, end)) != end {
            let _ = self.grown.try_send(());
        }
    }

    /// Returns the error that has ended the thread, once. A panic of the disk goes on here.
    pub(super) fn take_failure(&self) -> Option<WalError> {
        self.outcome.try_recv().ok()?.unwrap_or_else(|panic| resume_unwind(panic)).err()
    }

    /// Waits until the thread no longer touches the directory, and returns the file or the error.
    /// `None` after [`Recorder::take_failure`] has returned an error.
    pub(super) fn stop(self) -> Option<Result<EndFile<D>, WalError>> {
        drop((self.grown, self.running));
        Some(self.outcome.recv().ok()?.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

fn record_all<D: Disk>(
    mut file: EndFile<D>,
    latest: &Spin<End>,
    growth: &Receiver<()>,
    stop: &oneshot::Receiver<()>,
) -> Result<EndFile<D>, WalError> {
    let mut has_warned = false;
    while stop.recv_until(time::now() + PERIOD) == Err(RecvTimeoutError::Timeout) {
        // The signal is taken before the end is read, so a later end leaves a new signal.
        let _ = growth.try_recv();
        match file.record(latest.lock(|latest| *latest)) {
            Ok(()) => {
                has_warned = false;
                // If the queue is closed, the pause ends at once, too.
                let _ = growth.recv();
            }
            Err(NotWritten::NoRoom(error)) if !has_warned => {
                has_warned = true;
                tracing::warn!(%error, "cannot record the end of the log yet");
            }
            Err(NotWritten::NoRoom(_)) => {}
            Err(NotWritten::Failed(error)) => return Err(error),
        }
    }
    Ok(file)
}
