//! Checks that the files which the next start needs are still there, while the node has its state
//! in memory and can save it again.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::{FiberBuilder, offload, time};
use kv_config::Config;
use kv_process::background::Job;
use kv_process::runtime::spawn_for;
use kv_store::machine::KvMachine;
use raft_core::replica::{Replica, SnapshotCheck};
use raft_core::wal::Disk as _;

use super::directory;
use super::space::Space;
use crate::error::NodeError;
use crate::group::Group;

/// Pause between two checks.
const PERIOD: Duration = Duration::from_secs(2);

/// Pause between two checks while snapshots cannot be saved: each check is followed by another
/// attempt.
const RETRY_PERIOD: Duration = Duration::from_secs(6);

/// The checksum of the snapshot is verified so often.
const SCRUB_PERIOD: Duration = Duration::from_secs(3600);

/// A witness cannot replace its snapshot once the leader has failed. So it verifies the checksum at
/// its start, and then after this time or this multiple of the last check's time, whichever is
/// longer.
const WITNESS_SCRUB_PERIOD: Duration = Duration::from_secs(4);
const WITNESS_SCRUB_FACTOR: u32 = 50;

/// Pause between two looks at a snapshot for which a shutdown waits.
const STOP_PERIOD: Duration = Duration::from_millis(100);

pub struct StorageCheck {
    config: Arc<Config>,
    space: Arc<Space>,
    group: Arc<Group>,
}

impl StorageCheck {
    pub fn new(config: &Arc<Config>, space: &Arc<Space>, group: &Arc<Group>) -> Arc<StorageCheck> {
        Arc::new(StorageCheck {
            config: Arc::clone(config),
            space: Arc::clone(space),
            group: Arc::clone(group),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "check-storage", |it| it.check_storage());
    }

    /// Returns when the node stops.
    fn check_storage(&self) {
        let is_witness = self.group.config.is_witness;
        let mut scrub_at = time::now() + if is_witness { Duration::ZERO } else { SCRUB_PERIOD };
        let mut pause = PERIOD;
        while !self.group.is_stopping() {
            if let Some(replica) = self.group.replica.get() {
                let began = time::now();
                let is_due = began >= scrub_at;
                let checked =
                    replica.check_snapshot(if is_due { SnapshotCheck::Whole } else { SnapshotCheck::Ends });
                if is_due && checked.is_ok() {
                    let took = time::now() - began;
                    let soon = (took * WITNESS_SCRUB_FACTOR).clamp(WITNESS_SCRUB_PERIOD, SCRUB_PERIOD);
                    scrub_at = began + if is_witness { soon } else { SCRUB_PERIOD };
                }
                self.group.failures.note(Job::SnapshotFile, &checked);
                self.group.failures.note(Job::LogFiles, &self.check_log(replica));
                let has_failed = replica.snapshot_failures().save.is_some();
                // On a full disk, `space` decides whether a snapshot fits.
                if has_failed && !self.space.is_full() {
                    replica.trigger_snapshot();
                }
                pause = if has_failed { RETRY_PERIOD } else { PERIOD };
            }
            self.group.stop.tick(pause);
        }
    }

    /// Fails if segments are missing. That is also so for a moment while the log removes some.
    fn check_log(&self, replica: &Replica<KvMachine>) -> Result<(), String> {
        let path = directory::path(&self.config.settings.data, self.group.id()).join("wal");
        let expected = replica.status().wal.segments;
        let names = match offload(|| self.space.volume().list(&path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names.map_err(|error| format!("cannot list {}: {error}", path.display()))?,
        };
        let found = names.iter().filter(|name| name.ends_with(".wal")).count() as u64;
        if found >= expected {
            return Ok(());
        }
        Err(format!(
            "{} has {found} of {expected} segments. Run `kvctl backup` before this node stops",
            path.display()
        ))
    }

    /// Before a graceful shutdown: replaces a lost snapshot, and waits for that until `deadline`.
    ///
    /// # Errors
    /// The snapshot is still unusable.
    pub fn secure_snapshot(&self, deadline: Instant) -> Result<(), NodeError> {
        let Some(replica) = self.group.replica.get().filter(|_| !self.group.is_stopping()) else {
            return Ok(());
        };
        // A node with peers can get its data back from them.
        let is_alone = replica.members().members().len() == 1;
        let check = if is_alone { SnapshotCheck::Whole } else { SnapshotCheck::Ends };
        let failed_before = replica.snapshot_failures().failed_saves;
        let saved = || replica.status().counters.snapshots_saved;
        let saved_before = saved();
        let checked = replica.clone();
        let checking =
            FiberBuilder::new().name("check-snapshot").spawn(move || checked.check_snapshot(check));
        // A disk that hangs must leave time for the clients.
        let Ok(Ok(Err(error))) = checking.join_timeout(deadline.saturating_duration_since(time::now()) / 2)
        else {
            return Ok(());
        };
        while time::now() < deadline && replica.snapshot_failures().failed_saves == failed_before {
            time::sleep(STOP_PERIOD);
            if saved() > saved_before {
                return Ok(());
            }
        }
        Err(NodeError::System {
            action: "save the snapshot that the next start needs",
            source: io::Error::other(error),
        })
    }
}
