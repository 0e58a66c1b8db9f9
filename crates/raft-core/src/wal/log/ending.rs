//! Records how far the log is durable: while the writer loop runs, and when the log is dropped.

use crate::wal::disk::Disk;
use crate::wal::end::End;
use crate::wal::error::WalError;
use crate::wal::recorder::Recorder;

use super::Wal;

impl<D: Disk> Wal<D> {
    /// Lets another thread record the end, until [`Wal::stop_recorder`].
    pub(in crate::wal) fn start_recorder(&mut self) -> Result<(), WalError> {
        let recorder = Recorder::start(self.end_file.clone(), self.end());
        self.recorder = Some(recorder.map_err(WalError::io("start a thread for", &self.dir))?);
        Ok(())
    }

    pub(in crate::wal) fn stop_recorder(&mut self) -> Result<(), WalError> {
        if let Some(outcome) = self.recorder.take().and_then(Recorder::stop) {
            self.failed |= outcome.is_err();
            self.end_file = outcome?;
        }
        Ok(())
    }

    /// Fails the log if the disk has failed under the recorder.
    pub(in crate::wal) fn check_recorder(&mut self) -> Result<(), WalError> {
        let Some(error) = self.recorder.as_ref().and_then(Recorder::take_failure) else { return Ok(()) };
        self.failed = true;
        Err(error)
    }

    /// Called after a batch has become durable.
    pub(super) fn note_end(&self) {
        if let Some(recorder) = &self.recorder {
            recorder.note(self.end());
        }
    }

    fn end(&self) -> End {
        let header = &self.current.header;
        End { store: header.store, segment: header.segment, batch: self.place.batch - 1 }
    }
}

impl<D: Disk> Drop for Wal<D> {
    /// Records the end of the log, which blocks the thread for a sync.
    fn drop(&mut self) {
        // A simulated crash cancels the fiber, and must write nothing more.
        let is_cancelled = fiber_runtime::try_current().is_some_and(|fiber| fiber.is_cancelled());
        if self.failed || is_cancelled || std::thread::panicking() {
            return;
        }
        if let Err(error) = self.end_file.record(self.end()) {
            tracing::warn!(error = %error.into_error(), "cannot record the end of the log");
        }
    }
}
