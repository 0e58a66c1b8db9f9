//! Keeps the files from before a recovery, and brings them back.
//!
//! They are a whole data directory inside the recovered one, named after the new cluster ID. An
//! undo names that ID, too. So a repeated undo never reverts an earlier recovery.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raft_core::core::EntryId;
use raft_core::replica::{ReplicaConfig, StateMachine, set_aside};
use raft_core::wal::Disk;

use super::facts::{ids, numbers};
use super::notes;
use super::recover::{RecoverError, Recoverable, has_log};

/// What the undo of a recovery has done in one directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Undone {
    /// The recovered node has its former files again. Those of the new cluster are in this folder.
    Restored(PathBuf),
    /// A node of the former cluster, which the recovered one had stopped, may start again.
    Readmitted,
    /// That recovery has no effect on the directory.
    Nothing,
}

/// Where `dir` has its files from before it became the cluster `cluster`.
pub(super) fn kept_path(dir: &Path, cluster: u64) -> PathBuf {
    dir.join(format!("before-{cluster:016x}"))
}

/// Gives `to` the same notes as `from`.
pub(super) fn copy_notes<D: Disk>(disk: &D, from: &Path, to: &Path) -> io::Result<()> {
    for name in notes::ALL {
        match notes::read_or_skip(disk, &from.join(name))? {
            Some(text) => notes::write(disk, to, name, &text)?,
            None => notes::remove(disk, &to.join(name))?,
        }
    }
    disk.sync_dir(to)
}

/// Moves the former log `old`, and the snapshots before the entry `first`, from `dir` to `kept`.
pub(super) fn keep<D: Disk>(disk: &D, dir: &Path, old: &Path, first: EntryId, kept: &Path) -> io::Result<()> {
    let [from, to] = [dir, kept].map(|parent| parent.join("snapshots"));
    disk.create_dir(&to)?;
    // The name of a snapshot begins with its index.
    let new = format!("{:016x}", first.index);
    for name in disk.list(&from)?.into_iter().filter(|name| *name < new) {
        disk.rename(&from.join(&name), &to.join(&name))?;
    }
    disk.sync_dir(&to)?;
    disk.sync_dir(&from)?;
    disk.rename(old, &kept.join("wal"))?;
    disk.sync_dir(kept)?;
    disk.sync_dir(dir)
}

/// Undoes the recovery that has made `cluster`, in the directory of a stopped node. After a crash
/// it can be run again. Blocks the thread.
pub(crate) fn undo<S: StateMachine, D: Disk>(
    config: ReplicaConfig,
    machine: S,
    disk: &Arc<D>,
    cluster: u64,
    ignores_members: bool,
) -> Result<Undone, RecoverError> {
    let dir = config.dir.clone();
    let kept = kept_path(&dir, cluster);
    let is_kept = || has_log(&**disk, &kept.join("wal"));
    // Opening the directory completes a recovery that was interrupted.
    if !is_kept() && !has_log(&**disk, &dir.join("wal.old")) {
        return Ok(readmit(&**disk, &dir, cluster)?);
    }
    let locked = match Recoverable::open(config, machine, Arc::clone(disk)) {
        Err(RecoverError::NoData(_)) => None,
        opened => Some(opened?),
    };
    match locked.as_ref().map(|directory| &directory.survivor) {
        _ if !is_kept() => Ok(readmit(&**disk, &dir, cluster)?),
        Some(survivor) if survivor.cluster != cluster => Ok(Undone::Nothing),
        Some(survivor) if survivor.members.members().len() > 1 && !ignores_members => {
            Err(RecoverError::Refused(format!(
                "the recovered cluster has grown to the nodes {}. Stop them all, and move the directories of the others away",
                numbers(ids(&survivor.members))
            )))
        }
        _ => Ok(Undone::Restored(restore(&**disk, &dir, &kept)?)),
    }
}

/// The log comes back last: until then the undo counts as not done.
fn restore<D: Disk>(disk: &D, dir: &Path, kept: &Path) -> io::Result<PathBuf> {
    let move_folder = |name: &str, from: &Path, to: &Path| {
        disk.rename(&from.join(name), &to.join(name))?;
        disk.sync_dir(to)?;
        disk.sync_dir(from)
    };
    if disk.list(&kept.join("snapshots")).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        // An earlier undo has ended between the last two steps.
        move_folder("snapshots", dir, kept)?;
    }
    let aside = set_aside(disk, dir)?;
    copy_notes(disk, kept, dir)?;
    move_folder("snapshots", kept, dir)?;
    move_folder("wal", kept, dir)?;
    Ok(aside)
}

fn readmit<D: Disk>(disk: &D, dir: &Path, cluster: u64) -> io::Result<Undone> {
    let path = dir.join(notes::REFUSED);
    let cause = format!("the cluster {cluster:016x}, and this directory is from before that");
    if !notes::read(disk, &path)?.is_some_and(|reason| reason.contains(&cause)) {
        return Ok(Undone::Nothing);
    }
    disk.remove(&path)?;
    disk.sync_dir(dir)?;
    Ok(Undone::Readmitted)
}
