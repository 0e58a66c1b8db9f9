//! The files of snapshots. The disk gets back all but the one that the log names.

use std::path::Path;

use kv_node::storage::volume::Volume;
use raft_core::core::Index;
use raft_core::wal::Disk as _;

/// Bytes on the disk, by the kind of file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SnapshotFiles {
    /// The snapshot that the log names.
    pub(super) named: u64,
    /// A snapshot that is in progress, and older ones that are not removed yet.
    pub(super) own: u64,
    /// Complete snapshots after the named one. The log names such a one at once, or never.
    pub(super) newer: u64,
    /// The part of a leader's snapshot.
    pub(super) part: u64,
}

impl SnapshotFiles {
    /// Measures the files of the node in `dir`, whose log names the snapshot at `named`. A file
    /// that cannot be measured counts as nothing. Blocks the thread.
    pub(super) fn measure(volume: &Volume, dir: &Path, named: Index) -> SnapshotFiles {
        let dir = dir.join("snapshots");
        let names = volume.list(&dir).unwrap_or_default();
        // A name begins with the index, in a fixed number of digits.
        let prefix = format!("{named:016x}-");
        let mut files = SnapshotFiles::default();
        for name in &names {
            let bytes = || volume.allocated_bytes(&dir.join(name)).unwrap_or(0);
            match name.rsplit('.').next() {
                Some("snap") if name.starts_with(&prefix) => files.named += bytes(),
                Some("snap") if *name > prefix => files.newer += bytes(),
                Some("snap" | "tmp") => files.own += bytes(),
                Some("part") => files.part += bytes(),
                _ => {}
            }
        }
        files
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_counted_by_their_kind_and_foreign_ones_are_not() {
        let folder = tempfile::tempdir().unwrap();
        let snapshots = folder.path().join("snapshots");
        std::fs::create_dir(&snapshots).unwrap();
        let files = [
            (9, "snap", 1),
            (10, "snap", 16),
            (11, "tmp", 2),
            (12, "part", 4),
            (13, "txt", 8),
            (14, "snap", 5),
        ];
        for (index, kind, mib) in files {
            let bytes: Vec<u8> = (0..mib << 17).flat_map(|_| fiber_runtime::random().to_le_bytes()).collect();
            std::fs::write(snapshots.join(format!("{index:016x}-1.{kind}")), bytes).unwrap();
        }
        let SnapshotFiles { named, own, newer, part } =
            SnapshotFiles::measure(&Volume::REAL, folder.path(), 10);
        assert_eq!((named >> 20, own >> 20, newer >> 20, part >> 20), (16, 3, 5, 4));
    }
}
