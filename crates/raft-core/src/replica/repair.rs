//! Moves damaged data aside, so that a node can get its data back from the others.
//!
//! From a damaged log, the votes and the acknowledgements of the node are not known for certain. So
//! the node continues like one with an empty disk. This needs other nodes that have their data. The
//! operator must restore the files of a single node.

use std::io;
use std::path::{Path, PathBuf};

use crate::wal::Disk;

/// The directories that are moved, in this order. A crash in between leaves snapshots without a
/// log, which count as damage at the next start.
const PARTS: [&str; 2] = ["wal", "snapshots"];

/// Moves log and snapshots of the directory `dir` into a new directory in it, and returns that:
/// `damaged-1`, or the next free number. The next start finds no data. A replica does that by
/// itself with damaged files. Call it only if other nodes have the data.
///
/// # Errors
/// Errors of the file system. It may be called again.
pub fn set_aside<D: Disk>(disk: &D, dir: &Path) -> io::Result<PathBuf> {
    let mut number = 1;
    let aside = loop {
        let path = dir.join(format!("damaged-{number}"));
        match disk.list(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => break path,
            // A disk that fails every read must not keep the search going for ever.
            Err(_) => drop(disk.list(dir)?),
            Ok(_) => {}
        }
        number += 1;
    };
    disk.create_dir(&aside)?;
    for part in PARTS {
        match disk.rename(&dir.join(part), &aside.join(part)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        disk.sync_dir(&aside)?;
        disk.sync_dir(dir)?;
    }
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::SimDisk;
    use crate::wal::DiskFile;

    #[test]
    fn damaged_data_is_moved_and_never_deleted() {
        let disk = SimDisk::new(1);
        let dir = Path::new("/node");
        let fill = |part: &str, text: &[u8]| {
            disk.create_dir(&dir.join(part)).unwrap();
            let file = disk.create(&dir.join(part).join("file")).unwrap();
            file.write_at(text, 0).unwrap();
            file.sync_data().unwrap();
            disk.sync_dir(&dir.join(part)).unwrap();
        };
        fill("wal", b"first log");
        fill("snapshots", b"first snapshot");
        assert_eq!(set_aside(&disk, dir).unwrap(), dir.join("damaged-1"));
        assert_eq!(disk.list(&dir.join("wal")).unwrap_err().kind(), io::ErrorKind::NotFound);
        fill("wal", b"second log");
        assert_eq!(set_aside(&disk, dir).unwrap(), dir.join("damaged-2"), "there may be no snapshots");
        let after = disk.crash();
        let content = |path: &str| after.content(&dir.join(path)).unwrap();
        assert_eq!(content("damaged-1/wal/file"), b"first log");
        assert_eq!(content("damaged-1/snapshots/file"), b"first snapshot");
        assert_eq!(content("damaged-2/wal/file"), b"second log");
    }
}
