//! Brings back the files from before a recovery.
//!
//! An undo names the new cluster ID. So a repeated undo never reverts an earlier recovery.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::replica::{ReplicaConfig, StateMachine, set_aside};
use crate::wal::Disk;

use super::kept::{copy_notes, kept_clusters, kept_path};
use super::{RecoverError, Recoverable, has_log};
use crate::members::facts::{ids, numbers};
use crate::members::notes;

/// What the undo of a recovery has done in one directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Undone {
    /// The recovered node has its former files again. The files of the new cluster are in this
    /// folder.
    Restored(PathBuf),
    /// A node of the former cluster, which the recovered one had stopped, may start again.
    Readmitted,
    /// The recovery to undo has no effect on the directory.
    Nothing,
}

/// Undoes the recovery that has made `cluster`, in the directory of a stopped node. After a crash
/// it can be run again. Blocks the thread.
///
/// # Errors
/// The node runs, or its files cannot be moved. Unless it `ignores_members`, also if the recovered
/// cluster has further members.
pub fn undo<S: StateMachine, D: Disk>(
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

/// Checks a directory in which [`undo`] has found nothing. It must have data, and no other
/// recovery may have changed or stopped it: otherwise the path or the cluster ID is likely wrong.
///
/// # Errors
/// Says what was found.
pub fn check_unaffected<D: Disk>(disk: &D, dir: &Path, cluster: u64) -> Result<(), RecoverError> {
    if !has_log(disk, &dir.join("wal")) {
        return Err(RecoverError::NoData(dir.to_owned()));
    }
    let has_files = |other: &u64| has_log(disk, &kept_path(dir, *other).join("wal"));
    let others =
        Vec::from_iter(kept_clusters(dir)?.into_iter().filter(has_files).map(|it| format!("{it:016x}")));
    let cause = if others.is_empty() {
        notes::read(disk, &dir.join(notes::REFUSED))?
            .map(|reason| format!("the node is stopped: {}", reason.trim()))
    } else {
        Some(format!("it has files from before the cluster {}", others.join(" and ")))
    };
    let refusal = |cause| format!("there is nothing to undo for the cluster {cluster:016x}, but {cause}");
    cause.map(refusal).map_or(Ok(()), |refusal| Err(RecoverError::Refused(refusal)))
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
    let cause = notes::succeeded_by(cluster);
    if !notes::read(disk, &path)?.is_some_and(|reason| reason.contains(&cause)) {
        return Ok(Undone::Nothing);
    }
    disk.remove(&path)?;
    disk.sync_dir(dir)?;
    Ok(Undone::Readmitted)
}
