//! `kvserver backup`: a backup from the directory of a stopped node, without a cluster.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use kv_store::keyspace::{Dump, Totals};
use kv_store::machine::KvMachine;
use raft_core::core::Membership;
use raft_core::replica::{ReplicaError, Stopped};
use raft_core::wal::WalError;

use super::files;
use super::load::counted;

/// The arguments of `kvserver backup`.
#[derive(Args, Debug)]
pub struct OfflineBackup {
    /// The directory of a node, or the directory that holds the directories node-ID
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Which node to read, if DIR holds several
    #[arg(long, value_name = "ID")]
    id: Option<u64>,
    /// Leave out the entries that the directory does not record as committed. The last
    /// acknowledged writes are usually among them
    #[arg(long)]
    committed_only: bool,
    /// The new file, or - for standard output. `kvctl restore` reads it
    file: PathBuf,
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
        let until = if self.committed_only { stopped.commit_index() } else { stopped.last().index };
        if until == 0 {
            return Err(format!(
                "{} has no entries to back up: use the directory of another node",
                dir.display()
            ));
        }
        let write = |mut file: File| {
            let mut machine = KvMachine::new();
            let members = stopped.replay(&mut machine, until).map_err(unreadable)?;
            if let Some(routes) = machine.store().routes() {
                say!("kvctl: this is shard {}: the file gets only the keys of its slots", routes.own.shard);
            }
            let mut dump = Dump::new(machine.store().view().pin());
            let written = dump.try_for_each(|part| file.write_all(&part));
            written.map_err(|error| format!("cannot write {}: {error}", self.file.display()))?;
            Ok((members, dump.keys()))
        };
        let (members, keys) = files::create(&self.file, write, |file| Totals::verify(file).map(drop))?;
        say!("{}", self.describe(&stopped, &members, keys));
        Ok(())
    }

    fn describe(&self, stopped: &Stopped, members: &Membership, keys: u64) -> String {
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
        if last.index > committed {
            let entries = format!("Entries after {committed} are not known to be committed");
            lines.push(match self.committed_only {
                true => format!("          {entries}, and are left out. Acknowledged writes may be missing."),
                false => format!("          {entries}, and are included. Some of these writes may not have been acknowledged."),
            });
        }
        lines.push(format!("backup:   {}", counted(keys, &format!("in {}", self.file.display()))));
        if members.members().len() != 1 {
            lines.push("Other nodes may have later writes: prefer the log that ends with the highest term, then entry.".into());
        }
        lines.join("\n")
    }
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
