//! The loop that writes the log: takes the queued jobs, makes them durable with one sync, reports
//! that, and repeats.
//!
//! While one sync is in progress, the jobs for the next batch are queued; there is no artificial
//! delay. The loop runs on a thread of its own, because a sync blocks its caller, and as a fiber in
//! a simulation.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel::{Receiver, RecvTimeoutError};
use fiber_runtime::time;

use crate::core::{EntryId, HardState, Run, SnapshotMeta, Ticket};

use super::config::ROOM_PAUSE;
use super::disk::Disk;
use super::error::WalError;
use super::log::{PackedWrite, Wal, Write};
use super::stats::WalStats;

/// A job for the log.
#[derive(Debug)]
pub enum WalJob {
    /// [`Effect::Persist`](crate::core::Effect::Persist).
    Persist {
        /// The ticket that is reported when the write is durable.
        ticket: Ticket,
        /// What to write.
        write: Write,
        /// Whether the write needs an fsync. If not, its hard state is written with the next fsync.
        must_sync: bool,
    },
    /// Records a durable snapshot in the log, and removes the segments that the snapshot covers.
    Compact {
        /// The snapshot.
        meta: SnapshotMeta,
    },
}

/// A [`WalJob`] as the loop handles it.
#[derive(Debug)]
pub(crate) enum Job {
    Persist { ticket: Ticket, write: PackedWrite, must_sync: bool },
    Compact { meta: SnapshotMeta },
}

impl Job {
    fn write(&self) -> Option<&PackedWrite> {
        match self {
            Job::Persist { write, .. } => Some(write),
            Job::Compact { .. } => None,
        }
    }
}

impl From<WalJob> for Job {
    fn from(job: WalJob) -> Job {
        match job {
            WalJob::Persist { ticket, write, must_sync } => {
                Job::Persist { ticket, write: (&write).into(), must_sync }
            }
            WalJob::Compact { meta } => Job::Compact { meta },
        }
    }
}

/// A report of the log.
#[derive(Debug)]
pub enum WalEvent {
    /// This ticket and all before it are durable.
    Persisted {
        /// The highest ticket that is durable.
        ticket: Ticket,
        /// Counters so far.
        stats: WalStats,
    },
    /// The log now names this snapshot, so older snapshots are not needed any more. The event is
    /// repeated when the log has removed further files.
    Compacted {
        /// The snapshot's last entry.
        named: EntryId,
        /// Counters so far.
        stats: WalStats,
    },
    /// The log has failed, and no more writes will be durable. This is the last event.
    Failed(WalError),
}

/// Jobs taken from the queue at once.
const MAX_GATHERED_JOBS: usize = 1024;

/// A batch is closed when it has gathered this many bytes.
const MAX_GATHERED_BYTES: usize = 16 << 20;

/// Time between two checks whether the disk needs the room of spare files.
const PRUNE_PERIOD: Duration = Duration::from_secs(2);

/// Files that a compaction removes at once. Each costs a sync of the directory while batches wait.
const RECLAIMED_AT_ONCE: usize = 8;

/// Time between the removals of further files.
const RECLAIM_PAUSE: Duration = Duration::from_millis(25);

/// Writes until the queue is closed and empty, or the log fails. While the disk has no room it
/// waits, and removes segments that snapshots cover.
pub fn run<D: Disk>(wal: Wal<D>, jobs: &Receiver<WalJob>, report: impl FnMut(WalEvent)) {
    serve(wal, jobs, report);
}

/// See [`run`].
pub(crate) fn serve<D: Disk>(wal: Wal<D>, jobs: &Receiver<impl Into<Job>>, mut report: impl FnMut(WalEvent)) {
    let now = time::now();
    let mut writer =
        Writer { wal, jobs, queue: VecDeque::new(), gathered: Vec::new(), pruned: now, reclaimed: now };
    writer.wal.start_filler();
    let worked = writer.wal.start_recorder().and_then(|()| writer.work(&mut report));
    let has_worked = worked.map_err(|error| report(WalEvent::Failed(error))).is_ok();
    if let Err(error) = writer.wal.stop_recorder()
        && has_worked
    {
        report(WalEvent::Failed(error));
    }
    writer.wal.stop_filler();
}

struct Writer<'a, D: Disk, J> {
    wal: Wal<D>,
    jobs: &'a Receiver<J>,
    /// Jobs that were taken from the queue and are not done.
    queue: VecDeque<Job>,
    gathered: Vec<J>,
    /// When the spare files were checked last.
    pruned: Instant,
    /// When an obsolete file was removed last.
    reclaimed: Instant,
}

impl<D: Disk, J: Into<Job>> Writer<'_, D, J> {
    fn work(&mut self, report: &mut impl FnMut(WalEvent)) -> Result<(), WalError> {
        let mut batch = Batch::default();
        // A write that waits for disk space moves further jobs into `queue`. They must be handled
        // without waiting for a new job, because one may be a vote that no job follows for a long
        // time.
        while !self.queue.is_empty() || self.gather(report) {
            self.queue.extend(self.gathered.drain(..).map(J::into));
            while let Some(job) = self.queue.pop_front() {
                match job {
                    Job::Persist { ticket, write, must_sync } => {
                        batch.push(ticket, write, must_sync);
                        if batch.bytes >= MAX_GATHERED_BYTES {
                            self.write(&mut batch, report)?;
                        }
                    }
                    Job::Compact { meta } => {
                        self.write(&mut batch, report)?;
                        self.compact(&meta, report)?;
                    }
                }
            }
            self.write(&mut batch, report)?;
            if self.wal.has_obsolete_files() && time::now() >= self.reclaimed + RECLAIM_PAUSE {
                self.reclaim(1, report)?;
            }
        }
        Ok(())
    }

    /// Waits for jobs, or until files are to be removed or checked: a node with a full disk may get
    /// no job. Returns false when the queue is closed and empty.
    fn gather(&mut self, report: &mut impl FnMut(WalEvent)) -> bool {
        self.wal.publish_obsolete_bytes();
        if !self.wal.has_spares() && !self.wal.has_obsolete_files() {
            return self.jobs.recv_many(&mut self.gathered, MAX_GATHERED_JOBS).is_ok();
        }
        if time::now() >= self.pruned + PRUNE_PERIOD {
            let before = self.wal.stats();
            self.wal.prune_spares();
            if self.wal.stats() != before {
                self.report_compacted(report);
            }
            self.pruned = time::now();
        }
        let until = if self.wal.has_obsolete_files() {
            self.reclaimed + RECLAIM_PAUSE
        } else {
            self.pruned + PRUNE_PERIOD
        };
        let result = self.jobs.recv_many_until(&mut self.gathered, MAX_GATHERED_JOBS, until);
        !matches!(result, Err(RecvTimeoutError::Closed))
    }

    /// Makes a batch durable as soon as the disk has room for it. Drops the batch if the replica
    /// stops, because no promise depends on it then.
    fn write(&mut self, batch: &mut Batch, report: &mut impl FnMut(WalEvent)) -> Result<(), WalError> {
        let mut waits = false;
        loop {
            self.wal.check_recorder()?;
            match batch.write(&mut self.wal, report) {
                Ok(()) => {
                    if waits {
                        tracing::info!("the log goes on");
                    }
                    return Ok(());
                }
                Err(error) if self.wal.has_failed() || matches!(error, WalError::Refused(_)) => {
                    return Err(error);
                }
                Err(error) if !waits => {
                    waits = true;
                    tracing::error!(%error, "the log waits for room");
                }
                Err(_) => {}
            }
            time::sleep(ROOM_PAUSE);
            let room = MAX_GATHERED_JOBS.saturating_sub(self.queue.len());
            if let Err(RecvTimeoutError::Closed) =
                self.jobs.recv_many_until(&mut self.gathered, room.max(1), time::now())
            {
                return Ok(());
            }
            self.queue.extend(self.gathered.drain(..).map(J::into));
            self.skip_covered(batch);
            self.compact_early(report)?;
            self.wal.give_up_trailing();
            if self.wal.has_obsolete_files() {
                self.reclaim(usize::MAX, report)?;
            }
        }
    }

    /// If a queued write installs a snapshot that covers all entries before it, moves the writes up
    /// to there into the batch, without those entries. A batch is durable as a whole, so the log is
    /// the same afterwards. It then needs hardly any room, and the snapshot frees the old segments.
    fn skip_covered(&mut self, batch: &mut Batch) {
        let installed =
            |(place, job): (usize, &Job)| Some((place, job.write()?.snapshot.as_ref()?.last.index));
        let Some((place, index)) = self.queue.iter().enumerate().find_map(installed) else { return };
        let earlier = batch.writes.iter().chain(self.queue.iter().take(place).filter_map(Job::write));
        if earlier.flat_map(|write| write.runs.last()).any(|run| run.last().index > index) {
            return;
        }
        for job in self.queue.drain(..=place) {
            // The compaction for this snapshot follows, and does the work of earlier ones.
            if let Job::Persist { ticket, write, must_sync } = job {
                batch.writes.iter_mut().for_each(|earlier| earlier.runs.clear());
                batch.push(ticket, write, must_sync);
            }
        }
    }

    /// Compacts the log for queued snapshots whose entries are already durable. Such snapshots need
    /// not wait for the batch, and they make room for it.
    fn compact_early(&mut self, report: &mut impl FnMut(WalEvent)) -> Result<(), WalError> {
        let of_own_log = |job: &Job| matches!(job, Job::Compact { meta } if self.wal.holds(meta.last));
        let Some(place) = self.queue.iter().position(of_own_log) else { return Ok(()) };
        match self.queue.remove(place) {
            Some(Job::Compact { meta }) => self.compact(&meta, report),
            _ => unreachable!("a compaction was found at {place}"),
        }
    }

    fn compact(&mut self, meta: &SnapshotMeta, report: &mut impl FnMut(WalEvent)) -> Result<(), WalError> {
        match self.wal.mark_snapshot(meta) {
            Ok(()) => {}
            Err(error) if self.wal.has_failed() || matches!(error, WalError::Refused(_)) => {
                return Err(error);
            }
            // The error is not fatal, because the next snapshot removes the same segments.
            Err(error) => {
                tracing::warn!(%error, "cannot remove the log before a snapshot");
                return Ok(());
            }
        }
        self.wal.reclaim(RECLAIMED_AT_ONCE)?;
        self.reclaimed = time::now();
        self.report_compacted(report);
        Ok(())
    }

    /// Removes up to `files` obsolete files, and reports after the last one.
    fn reclaim(&mut self, files: usize, report: &mut impl FnMut(WalEvent)) -> Result<(), WalError> {
        self.wal.reclaim(files)?;
        self.reclaimed = time::now();
        if !self.wal.has_obsolete_files() {
            self.report_compacted(report);
        }
        Ok(())
    }

    fn report_compacted(&self, report: &mut impl FnMut(WalEvent)) {
        self.wal.publish_obsolete_bytes();
        let named = self.wal.snapshot().map_or_else(EntryId::default, |meta| meta.last);
        report(WalEvent::Compacted { named, stats: self.wal.stats() });
    }
}

/// Jobs that share a sync.
#[derive(Default)]
struct Batch {
    ticket: Option<Ticket>,
    writes: Vec<PackedWrite>,
    /// The newest hard state that need not be synced.
    deferred: Option<HardState>,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, ticket: Ticket, write: PackedWrite, must_sync: bool) {
        self.ticket = Some(ticket);
        self.bytes += write.runs.iter().map(Run::size).sum::<u64>() as usize;
        let is_hard_state_only = write.runs.is_empty() && write.snapshot.is_none();
        if must_sync || !is_hard_state_only {
            self.writes.push(write);
        } else if let Some(hard_state) = write.hard_state {
            match self.writes.last_mut() {
                // The hard state can be written together with the batch's last write.
                Some(last) => last.hard_state = Some(hard_state),
                None => self.deferred = Some(hard_state),
            }
        }
    }

    /// Writes the batch. After an error the batch is unchanged.
    fn write<D: Disk>(
        &mut self,
        wal: &mut Wal<D>,
        report: &mut impl FnMut(WalEvent),
    ) -> Result<(), WalError> {
        let Some(ticket) = self.ticket else { return Ok(()) };
        if let Some(hard_state) = self.deferred.take() {
            wal.defer(hard_state);
        }
        if !self.writes.is_empty() {
            wal.append_packed(&self.writes)?;
            self.writes.clear();
        }
        self.bytes = 0;
        self.ticket = None;
        report(WalEvent::Persisted { ticket, stats: wal.stats() });
        Ok(())
    }
}
