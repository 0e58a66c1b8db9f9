//! `kvserver backup`: a backup from the directory of a stopped node, without a cluster. It has
//! the last state, or an earlier one that the log still reaches.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use kv_archive::clock::{Reading, Source, crossings};
use kv_archive::format::time_of;
use kv_archive::history::{Flush, LogTime, changes_data, shown};
use kv_archive::restore::Time;
use kv_store::keyspace::{Dump, Totals};
use kv_store::machine::KvMachine;
use raft_core::core::{Entry, Index, Membership};
use raft_core::replica::{ReplicaError, Stopped};
use raft_core::wal::WalError;

use crate::load::counted;
use crate::{files, moment};

/// The arguments of `kvserver backup`.
#[derive(Args, Debug)]
pub struct OfflineBackup {
    /// The data directory of a node, or the directory that holds node-ID of each node
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Which node to read, if DIR holds several
    #[arg(long, value_name = "ID")]
    id: Option<u64>,
    /// Leave out the entries that the node has not recorded as committed. The last
    /// acknowledged writes are usually among them
    #[arg(long)]
    committed_only: bool,
    /// Write the state before this time: 2026-12-29T14:30:00Z, "2026-12-29 15:30 +01:00", Unix time
    /// or "10 minutes ago". The log reaches back to the node's last snapshot
    #[arg(long, value_name = "TIME", value_parser = moment::parse, allow_hyphen_values = true)]
    before: Option<Time>,
    /// Write the state at this revision, which is included
    #[arg(long, value_name = "REVISION", conflicts_with = "before")]
    at_revision: Option<u64>,
    /// The new file, - for standard output, or s3://BUCKET/NAME. `kvctl restore` reads it. Without
    /// it, only the log is described, with each FLUSHALL and FLUSHDB in it
    file: Option<PathBuf>,
}

impl OfflineBackup {
    /// Writes the backup, and describes it on standard error.
    ///
    /// # Errors
    /// Why there is no file.
    pub fn run(&self) -> Result<(), String> {
        let dir = node_directory(&self.data, self.id)?;
        let unreadable = |error: ReplicaError| match error {
            ReplicaError::Wal(WalError::Locked { .. }) => {
                format!("a running node uses {}: stop it, or use `kvctl backup`", dir.display())
            }
            error => error.to_string(),
        };
        let stopped = Stopped::open(&dir).map_err(unreadable)?;
        if let Some(id) = self.id.filter(|id| *id != stopped.node.0) {
            return Err(format!("{} belongs to node {}, not to node {id}", dir.display(), stopped.node));
        }
        let end = if self.committed_only { stopped.commit_index() } else { stopped.last().index };
        if end == 0 {
            return Err(format!(
                "{} has no entries to back up: use the directory of another node",
                dir.display()
            ));
        }
        let until = self.last_entry(&stopped, end)?;
        let replay = || {
            let mut machine = KvMachine::new();
            let members = stopped.replay(&mut machine, until).map_err(unreadable)?;
            self.check_time(&stopped, machine.store().summary().time, until)?;
            Ok::<_, String>((machine, members))
        };
        let Some(path) = &self.file else {
            let (_, members) = replay()?;
            say!("{}", self.describe(&stopped, &members, until, "none: name a FILE to write one"));
            return Ok(());
        };
        let name = files::name(path)?;
        let write = |mut file: File| {
            let (machine, members) = replay()?;
            if let Some(routes) = machine.store().routes() {
                say!("kvctl: this is shard {}: the file gets only the keys of its slots", routes.own.shard);
            }
            let mut dump = Dump::new(machine.store().view().pin()).naming_lacked_slots();
            let written = dump.try_for_each(|part| file.write_all(&part));
            written.map_err(|error| format!("cannot write {name}: {error}"))?;
            Ok((members, dump.keys()))
        };
        let (members, keys) = files::create(path, write, |file| Totals::verify(file).map(drop))?;
        say!("{}", self.describe(&stopped, &members, until, &counted(keys, &format!("in {name}"))));
        Ok(())
    }

    /// Returns the last entry that the backup includes, of those up to `end`.
    fn last_entry(&self, stopped: &Stopped, end: Index) -> Result<Index, String> {
        let first = snapshot_index(stopped);
        match (self.at_revision, self.before) {
            (Some(revision), _) if (first..=end).contains(&revision) => Ok(revision),
            (Some(revision), _) => {
                Err(format!("the log has the revisions {first} to {end}, and not {revision}"))
            }
            (None, Some(Time::At(before_ms))) => {
                let entries =
                    stopped.log.entries.iter().filter(|entry| (first + 1..=end).contains(&entry.id.index));
                select(&Vec::from_iter(entries), first, Self::first_time(stopped)?, before_ms)
            }
            (None, _) => Ok(end),
        }
    }

    /// The time of the log in the snapshot.
    fn first_time(stopped: &Stopped) -> Result<LogTime, String> {
        let mut machine = KvMachine::new();
        stopped.replay(&mut machine, snapshot_index(stopped)).map_err(|error| error.to_string())?;
        let time_ms = Some(machine.store().summary().time).filter(|time_ms| *time_ms > 0);
        Ok(LogTime { time_ms, is_frozen: machine.store().view().has_source() })
    }

    /// Refuses a time of `--before` that the log does not reach. The state after entry `until` has
    /// the time `time_ms`.
    fn check_time(&self, stopped: &Stopped, time_ms: u64, until: Index) -> Result<(), String> {
        let Some(Time::At(before_ms)) = self.before else { return Ok(()) };
        let (earliest_ms, reason) = match stopped.log.entries.iter().find_map(time_of) {
            _ if time_ms >= before_ms && until == snapshot_index(stopped) => (
                time_ms,
                "a snapshot has replaced the entries of that time. Another node may still have them",
            ),
            Some(first_ms) if time_ms == 0 => (first_ms, "the first write with a time came later"),
            None if time_ms == 0 => {
                return Err("the entries of this log have no times: use --at-revision".into());
            }
            _ => return Ok(()),
        };
        let (before, earliest) = (shown(before_ms), shown(earliest_ms + 1));
        Err(format!("the log has no state before {before}: {reason}. The earliest is --before {earliest}"))
    }

    fn describe(&self, stopped: &Stopped, members: &Membership, until: Index, backup: &str) -> String {
        let last = stopped.last();
        let committed = stopped.commit_index();
        let mut lines = vec![format!("node:     {}", stopped.node)];
        if let Some(identity) = &stopped.identity {
            let number = if members.cluster() == 0 { identity.members.cluster() } else { members.cluster() };
            lines.push(format!("cluster:  {:?}, number {number:016x}", identity.cluster));
        }
        lines.push(format!(
            "log:      ends with entry {} of term {}; committed up to {committed}",
            last.index, last.term
        ));
        if last.index > committed && (until > committed || (self.committed_only && until == committed)) {
            let entries = format!("Entries after {committed} are not known to be committed");
            lines.push(match self.committed_only {
                true => format!("          {entries}, and are left out. Acknowledged writes may be missing."),
                false => format!("          {entries}, and are included. Some of these writes may not have been acknowledged."),
            });
        }
        let times = || stopped.log.entries.iter().filter_map(time_of);
        if let Some((first_ms, last_ms)) = times().next().zip(times().next_back()) {
            lines.push(format!("writes:   from {} until {}", shown(first_ms), shown(last_ms)));
        }
        for flush in Flush::among(&stopped.log.entries, LogTime::default()) {
            let time_ms = flush.time.time_ms.filter(|_| !flush.time.is_frozen);
            let time = time_ms.map(|time_ms| format!(" at {}", shown(time_ms))).unwrap_or_default();
            let (command, revision) = (flush.command(), flush.revision);
            let advice = match revision <= until {
                true => format!("--at-revision {} leaves it out", revision - 1),
                false => "left out".to_owned(),
            };
            lines.push(format!("flush:    {command}{time}, revision {revision}: {advice}"));
        }
        if self.before.is_some() || self.at_revision.is_some() {
            lines.push(format!("state:    revision {until}; later entries: {}", last.index - until));
        }
        lines.push(format!("backup:   {backup}"));
        if members.members().len() != 1 && until >= committed {
            lines.push("Other nodes may have later writes: prefer the log that ends with the highest term, then entry.".into());
        }
        lines.join("\n")
    }
}

/// Returns the last entry before a time. The `entries` follow the entry `first`, which has `time`.
///
/// # Errors
/// The time may mean several entries.
fn select(entries: &[&Entry], first: Index, mut time: LogTime, before_ms: u64) -> Result<Index, String> {
    let reading = |last, time_ms| Reading { last, time_ms, source: Source::Entries };
    let mut readings = vec![reading(first, 0)];
    let frozen_ms = time.time_ms.filter(|_| time.is_frozen);
    // The entries that change data while the time stands still.
    let mut undated = Vec::new();
    for entry in entries {
        let own = time.pass(entry);
        if own.is_frozen && changes_data(entry) {
            undated.push(entry.id.index);
        }
        readings.push(reading(entry.id.index, own.time_ms.unwrap_or(0)));
    }
    readings.push(reading(entries.last().map_or(first, |entry| entry.id.index), u64::MAX));
    let mut revisions = Vec::new();
    let mut cause =
        "the clock of the cluster was set back, so it was wrong for the earlier or for the later state";
    for crossing in crossings(&readings, before_ms.saturating_sub(1)) {
        let later = readings.iter().skip_while(|it| **it != crossing.before);
        let included = later.take_while(|it| it.time_ms <= crossing.time_ms && it.last <= crossing.end);
        let last = included.last().unwrap_or(&crossing.before).last;
        if frozen_ms.is_some_and(|it| (crossing.before.time_ms..=crossing.time_ms).contains(&it)) {
            return Err(format!(
                "--before {} selects no single state: the store followed Redis, and the writes in its snapshot have no \
                 times. Choose with --at-revision {first} or a later one",
                shown(before_ms)
            ));
        }
        if let Some(index) = undated.iter().find(|index| (crossing.before.last..=last).contains(index)) {
            cause = "the store followed Redis, and its writes of that time have no times";
            revisions.push(index - 1);
        }
        revisions.push(last);
    }
    revisions.dedup();
    match revisions[..] {
        [only] => Ok(only),
        _ => {
            let choices =
                Vec::from_iter(revisions.iter().map(|it| format!("--at-revision {it}"))).join(" or ");
            Err(format!(
                "--before {} selects no single state: {cause}. Choose with {choices}",
                shown(before_ms)
            ))
        }
    }
}

/// The last entry in the snapshot; 0 without one.
fn snapshot_index(stopped: &Stopped) -> Index {
    stopped.log.snapshot.as_ref().map_or(0, |meta| meta.last.index)
}

/// Returns the directory of the node that `--data` and `--id` name.
fn node_directory(data: &Path, id: Option<u64>) -> Result<PathBuf, String> {
    if data.join("wal").is_dir() {
        return Ok(data.to_owned());
    }
    let entries = data.read_dir().map_err(|error| format!("cannot read {}: {error}", data.display()))?;
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let ids = names.filter_map(|name| name.strip_prefix("node-")?.parse().ok());
    let mut ids: Vec<u64> = ids.filter(|found| id.is_none_or(|id| id == *found)).collect();
    ids.sort_unstable();
    match ids[..] {
        [id] => Ok(data.join(format!("node-{id}"))),
        [] => Err(format!(
            "{} has no directory node-{}",
            data.display(),
            id.map_or("ID".into(), |id| id.to_string())
        )),
        _ => {
            Err(format!("{} has the directories of the nodes {ids:?}: choose one with --id", data.display()))
        }
    }
}

#[cfg(test)]
mod tests {
    use kv_archive::testing::entries;

    use super::*;

    /// Takes entries as [`entries`] does, and seconds.
    fn before(log: &str, seconds: u64) -> Result<Index, String> {
        let selected = select(&Vec::from_iter(&entries(1, log)), 0, LogTime::default(), seconds * 1000);
        selected.map_err(|error| error.split_once("Choose with ").unwrap().1.replace("--at-revision ", ""))
    }

    #[test]
    fn a_time_selects_one_entry_or_is_refused_with_the_candidates() {
        let right = "set@100 set set@110 flush@120";
        assert_eq!([100, 101, 120, 121].map(|it| before(right, it)), [Ok(0), Ok(2), Ok(3), Ok(4)]);
        let ahead = "set@90 set@100 set@7305 back@110 set@111 flush@120";
        assert_eq!(before(ahead, 95), Ok(1));
        assert_eq!([107, 120].map(|it| before(ahead, it).unwrap_err()), ["2 or 3", "2 or 5"]);
        let behind = "set@8000 back@805 flush@806 set@8020 set@8030";
        assert_eq!((before(behind, 8003), before(behind, 8025)), (Err("1 or 2 or 3".to_owned()), Ok(4)));
        let following = "set@90 follow@100 follow set flush detach@200 set@210";
        assert_eq!([95, 150, 205].map(|it| before(following, it)), [Ok(1), Err("3 or 5".to_owned()), Ok(6)]);
    }
}
