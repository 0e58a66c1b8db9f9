//! `Filler` writes the zeros of the next segment on a thread of its own.
//!
//! Small batches need a place that was written before. Without a spare file, the log's thread
//! writes those zeros while a batch waits. The filler makes a spare beforehand. It is another file
//! than the current one, so that the sync of a batch never includes its zeros.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{io, thread};

use fiber_runtime::sync::channel::TryRecvError;
use fiber_runtime::sync::oneshot;
use fiber_runtime::{FiberBuilder, sim};

use super::disk::{Disk, DiskFile, write_zeros};
use super::remains::Remains;
use super::segment::TEMP_EXTENSION;
use super::spares::Spare;

/// Zeros that are synced at once: the device has no more of them in front of a batch.
const STEP_BYTES: u64 = 256 << 10;

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Filler {
    /// The file that is being made.
    making: Option<oneshot::Receiver<thread::Result<Option<Spare>>>>,
    /// The segment during which the last file was begun. There is one attempt for each.
    segment: u64,
    is_stopped: Arc<AtomicBool>,
}

impl Filler {
    /// Begins a file of `bytes` in `dir`, unless one is being made or was begun during `segment`.
    pub(super) fn begin<D: Disk>(&mut self, disk: &Arc<D>, dir: &Path, segment: u64, bytes: u64) {
        if self.making.is_some() || self.segment == segment {
            return;
        }
        let path = dir.join(format!("after-{segment:016x}.{TEMP_EXTENSION}"));
        let (disk, is_stopped) = (Arc::clone(disk), Arc::clone(&self.is_stopped));
        let (made, making) = oneshot::channel();
        (self.making, self.segment) = (Some(making), segment);
        let fill = AssertUnwindSafe(move || make(&*disk, path, bytes, &is_stopped));
        let work = move || drop(made.send(catch_unwind(fill)));
        if sim::is_simulated() {
            drop(FiberBuilder::new().name("raft-filler").spawn(work));
        } else if let Err(error) = thread::Builder::new().name("raft-filler".to_owned()).spawn(work) {
            tracing::warn!(%error, "the log fills its next file itself");
        }
    }

    /// Returns the file once it is complete. Never waits. A panic of the disk goes on here.
    pub(super) fn take(&mut self) -> Option<Spare> {
        match self.making.as_ref()?.try_recv() {
            Err(TryRecvError::Empty) => None,
            ended => {
                self.making = None;
                ended.ok()?.unwrap_or_else(|panic| resume_unwind(panic))
            }
        }
    }

    /// Waits until the thread no longer touches the directory.
    pub(super) fn stop(self) {
        // Relaxed: it publishes nothing.
        self.is_stopped.store(true, Ordering::Relaxed);
        drop(self.making.map(oneshot::Receiver::recv));
    }
}

/// Makes a durable file of zeros. Gives up if the disk cannot spare the room.
fn make(disk: &impl Disk, path: PathBuf, bytes: u64, is_stopped: &AtomicBool) -> Option<Spare> {
    let fill = || {
        let file = disk.create(&path)?;
        for from in (0..bytes).step_by(STEP_BYTES as usize) {
            if is_stopped.load(Ordering::Relaxed) || !file.is_reusable() {
                return Err(io::Error::other("it is not wanted, or the disk has little room"));
            }
            write_zeros(&file, from, bytes.min(from + STEP_BYTES))?;
            file.sync_data()?;
        }
        Ok(())
    };
    match fill() {
        Ok(()) => Some(Spare { path, bytes, remains: Remains::default() }),
        Err(error) => {
            tracing::debug!(%error, path = %path.display(), "the next file of the log is not prepared");
            // If this fails, the next start removes it.
            let _ = disk.remove(&path);
            None
        }
    }
}
