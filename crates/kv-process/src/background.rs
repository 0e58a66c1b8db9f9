//! The background jobs of a node, and which of them keep failing.
//!
//! A job that retries has no caller to whom it could return an error. So it reports each outcome to
//! [`Failures`], the one source for the note of the status, `INFO`, and `kv_job_failing`.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

/// For a job whose next attempt may be far off, or that has a watchdog.
const AT_ONCE: Duration = Duration::ZERO;
/// Longer than a failover.
const GRACE_PERIOD: Duration = Duration::from_secs(10);
/// For a job that pauses while a large snapshot is loaded.
const LONG_GRACE_PERIOD: Duration = Duration::from_secs(120);

macro_rules! jobs {
    ($($job:ident: $name:literal, $grace_period:ident, $symptom:literal;)*) => {
        /// Work that a node does by itself. `docs/reference/metrics.md` says what to do about each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Job { $($job),* }

        impl Job {
            pub const ALL: &[Job] = &[$(Job::$job),*];

            /// Its name in metrics, `INFO` and `/status`.
            pub fn name(self) -> &'static str {
                match self { $(Job::$job => $name),* }
            }

            /// How long it may fail before that is shown.
            fn grace_period(self) -> Duration {
                match self { $(Job::$job => $grace_period),* }
            }

            pub fn symptom(self) -> &'static str {
                match self { $(Job::$job => $symptom),* }
            }
        }
    };
}

jobs! {
    Executor: "executor", AT_ONCE, "the executor answers nothing";
    Log: "log", AT_ONCE, "the log cannot be written";
    Replication: "replication", AT_ONCE, "entries are not committed";
    Apply: "apply", AT_ONCE, "committed entries are not applied";
    Replies: "replies", AT_ONCE, "executed writes get no reply";
    Links: "links", AT_ONCE, "a link to a peer half works";
    LogFiles: "log_files", GRACE_PERIOD, "the files of the log are not whole";
    SnapshotSave: "snapshot_save", AT_ONCE, "snapshots cannot be saved";
    SnapshotFile: "snapshot_file", GRACE_PERIOD, "the snapshot that the next start needs is unusable";
    SnapshotSend: "snapshot_send", GRACE_PERIOD, "a snapshot cannot be sent";
    SnapshotReceive: "snapshot_receive", GRACE_PERIOD, "the leader's snapshot cannot be stored";
    SnapshotPrune: "snapshot_prune", GRACE_PERIOD, "old snapshots cannot be removed";
    DiskSpace: "disk_space", GRACE_PERIOD, "the free disk space cannot be measured";
    Backup: "backup", AT_ONCE, "the last backup has failed";
    BackupPrune: "backup_prune", AT_ONCE, "old backups cannot be removed";
    Archive: "archive", GRACE_PERIOD, "the archive cannot be written";
    ArchiveBase: "archive_base", GRACE_PERIOD, "the archive gets no new base";
    ArchiveCheck: "archive_check", GRACE_PERIOD, "the archive fails a check";
    ArchivePrune: "archive_prune", GRACE_PERIOD, "old objects of the archive are not removed";
    Expiry: "expiry", GRACE_PERIOD, "expired keys cannot be removed";
    Follow: "follow", LONG_GRACE_PERIOD, "nothing arrives from the Redis server that the store follows";
    Clock: "clock", GRACE_PERIOD, "the clock of the cluster cannot be set";
    Members: "members", GRACE_PERIOD, "the list of members cannot be updated";
    ShardRepair: "shard_repair", GRACE_PERIOD, "the shards cannot be repaired";
    StateCheck: "state_check", LONG_GRACE_PERIOD, "state hashes cannot be compared";
    Reload: "reload", AT_ONCE, "the last reload has failed";
    Certificates: "certificates", AT_ONCE, "the certificates cannot be reloaded";
    Accept: "accept", GRACE_PERIOD, "connections cannot be accepted";
    Registration: "lease", GRACE_PERIOD, "the lease for waiting clients cannot be renewed";
    Relay: "relay", GRACE_PERIOD, "the messages of another shard do not arrive";
    SlotMove: "slot_move", GRACE_PERIOD, "slots cannot be moved";
    SlotThaw: "slot_thaw", GRACE_PERIOD, "slots stay frozen";
    ShardCopy: "shard_copy", GRACE_PERIOD, "the map and the users cannot be copied";
    ReplicaSet: "shard_lineup", GRACE_PERIOD, "the members of a shard cannot be recorded in the map";
    Traces: "traces", GRACE_PERIOD, "traces cannot be sent";
    Logging: "logging", GRACE_PERIOD, "log lines cannot be written";
}

impl Job {
    /// The stages on the way of a request. The watchdog of the group reports them.
    pub const STAGES: [Job; 5] = [Job::Executor, Job::Log, Job::Replication, Job::Apply, Job::Replies];
}

/// The jobs of one node whose last attempt has failed. All clones are the same table.
#[derive(Clone, Default)]
pub struct Failures(Arc<Spin<BTreeMap<Key, FailingJob>>>);

/// A job, and which of its instances.
type Key = (Job, u64);

/// A job that has not succeeded for some time. It is displayed as a sentence for operators.
#[derive(Clone, Debug)]
pub struct FailingJob {
    pub job: Job,
    /// The error of the last attempt.
    pub reason: String,
    since: Instant,
}

impl Failures {
    /// Records the outcome of an attempt.
    pub fn note<T>(&self, job: Job, result: &Result<T, impl Display>) {
        self.set(job, result.as_ref().err().map(ToString::to_string));
    }

    /// Records that a job has succeeded, or has nothing to do.
    pub fn clear(&self, job: Job) {
        self.set(job, None);
    }

    /// Records why a job fails, or that it does not.
    pub fn set(&self, job: Job, reason: Option<String>) {
        self.set_for(job, 0, reason);
    }

    /// Records why one instance of a job fails, or that it does not. `instance` is the number of
    /// its port or shard.
    pub fn set_for(&self, job: Job, instance: u64, reason: Option<String>) {
        let key = (job, instance);
        let Some(reason) = reason else {
            self.0.lock(|all| all.remove(&key));
            return;
        };
        let now = time::now();
        self.0.lock(|all| {
            let since = all.get(&key).map_or(now, |earlier| earlier.since);
            all.insert(key, FailingJob { job, reason, since })
        });
    }

    /// Returns the failures that have outlasted the grace period of their job, one for each job.
    pub fn lasting(&self) -> Vec<FailingJob> {
        let mut all: Vec<FailingJob> = self.0.lock(|all| all.values().cloned().collect());
        all.retain(|failure| {
            time::now().saturating_duration_since(failure.since) >= failure.job.grace_period()
        });
        all.dedup_by_key(|failure| failure.job);
        all
    }

    pub fn is_lasting(&self, job: Job) -> bool {
        self.lasting().iter().any(|failure| failure.job == job)
    }
}

impl Display for FailingJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.job.symptom(), self.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_shown_once_it_lasts_and_until_its_own_instance_succeeds() {
        crate::testing::simulation(0).run(|| {
            let failures = Failures::default();
            for reason in ["first", "second"] {
                failures.set_for(Job::Accept, 1, Some(reason.to_owned()));
                assert!(failures.lasting().is_empty());
                time::sleep(GRACE_PERIOD / 2);
            }
            failures.set_for(Job::Accept, 2, None);
            assert_eq!(failures.lasting()[0].to_string(), "connections cannot be accepted: second");
            failures.set_for(Job::Accept, 1, None);
            assert!(failures.lasting().is_empty());
        });
    }

    #[test]
    fn the_manual_has_every_job() {
        let page = include_str!("../../../docs/reference/metrics.md");
        for job in Job::ALL {
            assert!(page.contains(&format!("`{}`", job.name())), "{job:?}");
        }
    }
}
