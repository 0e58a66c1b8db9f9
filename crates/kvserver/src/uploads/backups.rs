//! Scheduled backups: one node of the cluster writes all keys into its directory or bucket, as
//! `kvctl backup` does.
//!
//! ```text
//!   each node    asks all members for their newest backup ──► none is due: waits
//!                                                         └─► the first follower without a recent
//!                                                             failure writes; the leader only if
//!                                                             it is alone
//!   the writer   NAME.part ──► synced, read again ──► NAME.backup ──► the oldest ones are removed
//! ```
//!
//! A node that has failed may not be chosen again for a long time. So when a later backup exists,
//! it tests its own directory or bucket, and withdraws its failure if that works.
//!
//! Nodes that see different members may both write. Then there is a backup more. `series.rs`
//! decides which files of the directory are backups of this cluster. In a cluster with shards, the
//! members of shard 0 write the keys of all shards, and the others write nothing.

mod series;

use std::io::{self, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{offload, time};
use kv_admin::dashboard::journal::Journal;
use kv_archive::bucket::{Bucket, Location};
use kv_config::Config;
use kv_node::group::Group;
use kv_node::peers::full_status::FullStatus;
use kv_node::status::StatusReporter;
use kv_node::storage::forecast::needed_bytes;
use kv_node::storage::volume::Volume;
use kv_node::topology::backup::Dumper;
use kv_process::background::Job;
use kv_process::durable::{self, NewFile};
use kv_process::runtime::date::unix_time;
use kv_process::runtime::spawn_for;
use kv_protocol::command::{BackupStatus, Role};
use kv_protocol::wire::Extent;
use kv_store::keyspace::Totals;
use kv_store::keyspace::dump::Parts;

use series::Series;

/// Pauses between two looks at the members.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// A node that has failed does not try again before this time, or the next backup.
const LONGEST_REST: Duration = Duration::from_secs(600);

/// Pause between two tests whether the cause of a failure has ended.
const RECHECK_PAUSE: Duration = Duration::from_secs(3);

/// How long the leader may take to confirm that the state is the newest.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The free space is checked each time after this many bytes.
const LOOK_BYTES: u64 = 16 << 20;

/// An object is read back in pieces of this size. The last command of a backup is shorter than the
/// second.
const READ_BYTES: usize = 1 << 20;
const LAST_COMMAND_BYTES: usize = 1024;

/// The clocks of two nodes may differ by this much. A time that is further in the future comes from
/// a wrong clock, and delays no backup.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

pub(crate) struct Backups {
    config: Arc<Config>,
    group: Arc<Group>,
    dumper: Arc<Dumper>,
    journal: Arc<Journal>,
    reporter: Arc<StatusReporter>,
    bucket: Bucket,
}

impl Backups {
    pub(crate) fn new(
        config: &Arc<Config>,
        group: &Arc<Group>,
        dumper: &Arc<Dumper>,
        journal: &Arc<Journal>,
        reporter: &Arc<StatusReporter>,
        bucket: Bucket,
    ) -> Arc<Backups> {
        Arc::new(Backups {
            config: Arc::clone(config),
            group: Arc::clone(group),
            dumper: Arc::clone(dumper),
            journal: Arc::clone(journal),
            reporter: Arc::clone(reporter),
            bucket,
        })
    }

    pub(crate) fn start(self: &Arc<Self>) {
        spawn_for(self, "write-backups", Self::write_backups);
    }

    /// Writes backups when they are due and this node is the one to do it. Returns when the node
    /// stops.
    fn write_backups(self: &Arc<Self>) {
        let settings = &self.config.settings;
        let interval = settings.backup_interval_ms;
        while !self.group.is_stopping() && self.reporter.readiness().is_err() {
            self.group.stop.sleep(SHORTEST_PAUSE);
        }
        while !self.group.is_stopping() {
            if self.reporter.is_later_shard() {
                self.group.failures.clear(Job::Backup);
                self.group.failures.clear(Job::BackupPrune);
                return tracing::info!(
                    target: "kvserver::admin::backups",
                    "this node writes no scheduled backups: shard 0 writes those of all shards"
                );
            }
            // A cluster that began with 0.1.0 gets its number while it runs.
            let number = self.group.replica.get().map_or(0, |replica| replica.cluster());
            let series = Series::new(&self.bucket, &settings.cluster, number, self.group.id().0);
            let latest_ms = latest_ms(now_ms(), interval);
            // If the listing fails, so does the next backup, which reports it.
            if let Some((last_ms, file)) = offload(|| series.until(latest_ms).ok()?.pop()) {
                self.reporter.update_backup(|status| {
                    // The newest file may have been moved to another machine.
                    if !(last_ms..=latest_ms).contains(&status.last_ms) {
                        status.file = file;
                        status.last_ms = last_ms;
                    }
                });
            }
            match next_step(self.group.id().0, &self.reporter.overview(), now_ms(), interval) {
                Step::Wait(pause) => self.rest(&series, pause),
                // The pause does not depend on the date, or on what happens in the directory.
                Step::Write if self.write_one(&series) => self.rest(&series, interval),
                Step::Write => self.group.stop.sleep(SHORTEST_PAUSE),
            }
        }
    }

    /// Waits for `pause`, and meanwhile withdraws the failures whose causes have ended.
    fn rest(&self, series: &Series, pause: Duration) {
        let failures = &self.group.failures;
        let end = time::now() + pause;
        while !self.group.is_stopping() && time::now() < end {
            if failures.is_lasting(Job::Backup) && self.has_recovered(series) {
                failures.clear(Job::Backup);
                self.reporter.update_backup(|status| status.problem.clear());
                self.journal.note_event(format!("Node {} can write backups again.", self.group.id()));
            }
            if failures.is_lasting(Job::BackupPrune) {
                // No backup has the present time, so one more of the others stays.
                let keep = self.config.settings.backup_keep.saturating_add(1);
                failures.note(Job::BackupPrune, &offload(|| self.prune(series, now_ms(), keep)));
            }
            let left = end.saturating_duration_since(time::now());
            let has_failed = failures.is_lasting(Job::Backup) || failures.is_lasting(Job::BackupPrune);
            self.group.stop.sleep(if has_failed { left.min(RECHECK_PAUSE) } else { left });
        }
    }

    /// Whether a member has a backup from after the failure of this node, and this node can write
    /// to its directory or bucket.
    fn has_recovered(&self, series: &Series) -> bool {
        let members = self.reporter.overview();
        let failed_ms = members[0].backup.as_ref().map_or(0, |own| own.failed_ms);
        // The name of a backup has only whole seconds.
        let is_later = |backup: &BackupStatus| backup.last_ms / 1000 >= failed_ms / 1000;
        members.iter().filter_map(|member| member.backup.as_ref()).any(is_later)
            && offload(|| self.try_destination(&series.part())).is_ok()
    }

    /// Creates and removes the file `part`. Blocks the thread.
    fn try_destination(&self, part: &str) -> io::Result<()> {
        match self.bucket.location() {
            Location::Directory(directory) => self.begin_file(directory, part)?.file().write_all(b"\n"),
            Location::S3(_) => Ok(self.bucket.put(part, b"\n").and_then(|()| self.bucket.delete(part))?),
        }
    }

    /// Makes a backup, notes how that went, and returns whether there is one.
    fn write_one(self: &Arc<Self>, series: &Series) -> bool {
        let began = time::now();
        let result = self
            .dumper
            .dump_all(Extent::Whole, TIMEOUT)
            .and_then(|parts| offload(|| self.write(series, parts)).map_err(|error| error.to_string()));
        self.group.failures.note(Job::Backup, &result);
        match result {
            Ok((status, keys, bytes)) => {
                let seconds = (time::now() - began).as_secs();
                tracing::info!(
                    target: "kvserver::admin::backups",
                    file = status.file,
                    keys,
                    bytes,
                    seconds,
                    "a backup is complete"
                );
                self.journal.note_event(format!("Node {} wrote a backup of {keys} keys.", self.group.id()));
                self.reporter.update_backup(|known| *known = status);
                return true;
            }
            Err(_) if self.group.is_stopping() => {}
            Err(problem) => {
                tracing::error!(
                    target: "kvserver::admin::backups",
                    directory = %self.bucket.location(),
                    %problem,
                    "a backup has failed"
                );
                self.journal.note_warning(format!("A backup of node {} failed: {problem}.", self.group.id()));
                self.reporter.update_backup(|status| {
                    status.problem = problem;
                    status.failed_ms = now_ms();
                });
            }
        }
        false
    }

    /// Writes a backup and removes the oldest ones. Returns the new status, and the keys and bytes
    /// of the backup. Called on a thread that may wait for the disk.
    ///
    /// # Errors
    /// Why there is no new backup. The earlier ones are still there.
    fn write(&self, series: &Series, parts: Parts) -> io::Result<(BackupStatus, u64, u64)> {
        let last_ms = now_ms();
        let file = series.name(last_ms);
        let (keys, bytes) = match self.bucket.location() {
            Location::Directory(directory) => self.write_file(parts, directory, &series.part(), &file)?,
            Location::S3(_) => self.write_object(parts, &file)?,
        };
        let pruned = self.prune(series, last_ms, self.config.settings.backup_keep);
        if let Err(error) = &pruned {
            tracing::warn!(target: "kvserver::admin::backups", %error, "an old backup cannot be removed");
        }
        self.group.failures.note(Job::BackupPrune, &pruned);
        let mut status = BackupStatus::default();
        status.file = file;
        status.last_ms = last_ms;
        Ok((status, keys, bytes))
    }

    /// Removes the [obsolete](Series::obsolete) backups. Blocks the thread.
    fn prune(&self, series: &Series, time_ms: u64, keep: usize) -> io::Result<()> {
        let remove = |old: &String| self.bucket.delete(old).map_err(io::Error::from);
        series.obsolete(time_ms, keep)?.iter().map(remove).fold(Ok(()), Result::and)
    }

    /// Creates the file `part`, if the disk has room for a backup.
    fn begin_file(&self, directory: &Path, part: &str) -> io::Result<NewFile> {
        durable::create_directory(directory, 0o700).map_err(durable::explain_read_only)?;
        let new = NewFile::at(directory.join(part)).map_err(durable::explain_read_only)?;
        self.check_room(directory, self.group.store.summary().live_bytes)?;
        Ok(new)
    }

    /// Writes a backup under the name `part`, and renames it. Returns its keys and bytes.
    fn write_file(&self, parts: Parts, directory: &Path, part: &str, name: &str) -> io::Result<(u64, u64)> {
        let new = self.begin_file(directory, part)?;
        let bytes = self.fill(parts, new.file(), || self.check_room(directory, 2 * LOOK_BYTES))?;
        let totals = Totals::verify(new.file())?;
        new.finish(&directory.join(name))?;
        Ok((totals.keys, bytes))
    }

    /// Uploads a backup, and reads it back. Returns its keys and bytes.
    fn write_object(&self, parts: Parts, name: &str) -> io::Result<(u64, u64)> {
        let mut upload = self.bucket.upload(name)?;
        let bytes = self.fill(parts, &mut upload, || Ok(()))?;
        upload.finish()?;
        let mut download = self.bucket.get(name)?;
        let mut totals = Totals::default();
        let mut unread = Vec::new();
        while download.by_ref().take(READ_BYTES as u64).read_to_end(&mut unread)? > 0 {
            let counted = unread.len().saturating_sub(LAST_COMMAND_BYTES);
            totals.add(&unread[..counted]);
            unread.drain(..counted);
        }
        for (index, byte) in unread.iter().enumerate() {
            if let Some(keys) = totals.confirmed_by(&unread[index..]) {
                return Ok((keys, bytes));
            }
            totals.add(&[*byte]);
        }
        self.bucket.delete(name)?;
        Err(io::Error::other("the object does not contain what was written"))
    }

    /// Writes all keys, and returns the number of bytes. Calls `look` each [`LOOK_BYTES`].
    fn fill(&self, parts: Parts, mut sink: impl Write, look: impl Fn() -> io::Result<()>) -> io::Result<u64> {
        let mut bytes = 0;
        let mut looked = 0;
        for commands in parts {
            let commands = commands?;
            if self.group.is_stopping() {
                return Err(io::Error::other("the node stops"));
            }
            sink.write_all(&commands)?;
            bytes += commands.len() as u64;
            if bytes >= looked + LOOK_BYTES {
                looked = bytes;
                look()?;
            }
        }
        Ok(bytes)
    }

    /// Refuses to write `bytes` if the node then lacks room for its own data.
    fn check_room(&self, directory: &Path, bytes: u64) -> io::Result<()> {
        let (free, total) = Volume::REAL.free_and_total(directory)?;
        let is_shared = directory.metadata()?.dev() == self.config.settings.data.metadata()?.dev();
        let needed = if is_shared { needed_bytes(self.group.store.summary().live_bytes, total) } else { 0 };
        // With the margin of the node itself.
        let needed = needed + needed / 8;
        if free >= needed + bytes {
            return Ok(());
        }
        let [free, needed, bytes] = [free, needed, bytes].map(|bytes| bytes >> 20);
        Err(io::Error::other(format!(
            "the disk has no room: {free} MiB are free, the node needs {needed} MiB, and the backup {bytes} MiB or more"
        )))
    }
}

/// The latest time that a backup or a failure can have.
fn latest_ms(now_ms: u64, interval: Duration) -> u64 {
    now_ms + interval.min(CLOCK_SKEW).as_millis() as u64
}

/// What a node does next.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Write,
    Wait(Duration),
}

fn next_step(own: u64, members: &[FullStatus], now_ms: u64, interval: Duration) -> Step {
    let writers = || members.iter().filter_map(|member| Some((member, member.backup.as_ref()?)));
    let believed = |time_ms: u64| if time_ms <= latest_ms(now_ms, interval) { time_ms } else { 0 };
    let last_ms = writers().map(|(_, backup)| believed(backup.last_ms)).max().unwrap_or(0);
    let due_ms = last_ms + interval.as_millis() as u64;
    if now_ms < due_ms {
        return Step::Wait(Duration::from_millis(due_ms - now_ms).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));
    }
    let rest_ms = interval.min(LONGEST_REST).as_millis() as u64;
    let is_able = |(member, backup): &(&FullStatus, &BackupStatus)| {
        matches!(member.role, Role::Follower | Role::Leader) && believed(backup.failed_ms) + rest_ms <= now_ms
    };
    let chosen = writers().filter(is_able).min_by_key(|(member, _)| (member.role == Role::Leader, member.id));
    match chosen {
        Some((member, _)) if member.id == own => Step::Write,
        Some(_) => Step::Wait((interval / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE / 6)),
        None => Step::Wait(Duration::from_secs(1)),
    }
}

fn now_ms() -> u64 {
    unix_time().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use kv_protocol::command::NodeStatus;

    use super::*;

    #[test]
    fn one_follower_writes_and_the_next_if_it_fails() {
        let member = |id, role, last_ms, failed_ms| {
            let mut backup = BackupStatus::default();
            backup.last_ms = last_ms;
            backup.failed_ms = failed_ms;
            NodeStatus { id, role, backup: Some(backup), ..NodeStatus::default() }.into()
        };
        let interval = Duration::from_secs(3600);
        let now = 100_000_000;
        let mut members = vec![
            member(0, Role::Leader, 0, 0),
            member(1, Role::Follower, 0, 0),
            member(2, Role::Follower, now - 3_600_000, 0),
        ];
        let writers = |members: &[FullStatus]| {
            let writes = |id: &u64| next_step(*id, members, now, interval) == Step::Write;
            (0..4).filter(writes).collect::<Vec<u64>>()
        };
        assert_eq!(writers(&members), [1]);
        members[1].node.backup.as_mut().unwrap().failed_ms = now - 1;
        assert_eq!(writers(&members), [2]);
        members[2].node.role = Role::Starting;
        assert_eq!(writers(&members), [0]);
        members[1].node.backup.as_mut().unwrap().failed_ms = now - 600_000;
        assert_eq!(writers(&members), [1]);
        members[0].node.backup.as_mut().unwrap().last_ms = now - 3_599_000;
        assert_eq!(next_step(1, &members, now, interval), Step::Wait(Duration::from_secs(1)));
        let wrong_clock = now + 86_400_000;
        members[0].node.backup.as_mut().unwrap().last_ms = wrong_clock;
        members[1].node.backup.as_mut().unwrap().failed_ms = wrong_clock;
        assert_eq!(writers(&members), [1], "times of a wrong clock delay no backup");
        members.iter_mut().for_each(|member| member.node.backup = None);
        assert!(writers(&members).is_empty());
    }
}
