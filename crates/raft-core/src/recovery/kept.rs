//! Keeps the files from before a recovery. They are a whole data directory inside the recovered
//! one, named after the new cluster ID.

use std::io;
use std::path::{Path, PathBuf};

use crate::core::EntryId;
use crate::wal::Disk;

use crate::members::notes;

/// Where `dir` has its files from before it became the cluster `cluster`.
pub(super) fn kept_path(dir: &Path, cluster: u64) -> PathBuf {
    dir.join(format!("before-{cluster:016x}"))
}

/// The clusters for which `dir` has a [`kept_path`]. It reads the real file system, because a
/// [`Disk`] lists no folders.
pub(super) fn kept_clusters(dir: &Path) -> io::Result<Vec<u64>> {
    let entries = std::fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>()?;
    let cluster = |name: &str| u64::from_str_radix(name.strip_prefix("before-")?, 16).ok();
    Ok(entries.iter().filter_map(|entry| cluster(entry.file_name().to_str()?)).collect())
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
