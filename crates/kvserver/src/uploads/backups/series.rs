//! The files or objects in `backup_dir` that are scheduled backups of this cluster.
//!
//! ```text
//!   moon-2026-12-21T154000Z-5f0c9a71d2e4b836-node1.backup
//!   name   time in UTC      cluster number   writer
//! ```
//!
//! Only regular files with exactly such a name count. A manual backup has another name, and the
//! cluster that replaces a lost one has another number. The time comes from the name, because a
//! copy of a file has a new modification time.

use std::io;

use kv_archive::bucket::{Bucket, Location};
use kv_process::sorting::SharedSort as _;

/// Characters of a time in a name.
const STAMP_BYTES: usize = 18;

/// A directory or bucket as one node of one cluster uses it.
#[derive(Clone)]
pub(super) struct Series {
    bucket: Bucket,
    /// The name of the cluster, with only those characters that are safe in a file name.
    cluster: String,
    /// The number of the cluster; 0 if it has none yet.
    number: u64,
    node: u64,
}

impl Series {
    pub(super) fn new(bucket: &Bucket, cluster: &str, number: u64, node: u64) -> Series {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._".contains(c);
        let cluster = cluster.replace(|c| !is_plain(c), "_");
        Series {
            bucket: bucket.clone(),
            // A listing leaves out hidden files.
            cluster: cluster.strip_prefix('.').map_or(cluster.to_owned(), |rest| format!("_{rest}")),
            number,
            node,
        }
    }

    /// The name of this node's backup of a time, in milliseconds since 1970.
    pub(super) fn name(&self, time_ms: u64) -> String {
        format!("{}-{}-{:016x}-node{}.backup", self.cluster, stamp(time_ms / 1000), self.number, self.node)
    }

    /// The file in which this node writes a backup until it is complete. All attempts use one name,
    /// so a crash leaves one such file at most.
    pub(super) fn part(&self) -> String {
        format!("{}-{:016x}-node{}.part", self.cluster, self.number, self.node)
    }

    /// The times and names of the cluster's backups up to a time, the oldest first.
    pub(super) fn until(&self, latest_ms: u64) -> io::Result<Vec<(u64, String)>> {
        let is_regular = |name: &String| match self.bucket.location() {
            Location::Directory(root) => !root.join(name).is_symlink(),
            Location::S3(_) => true,
        };
        let objects = self.bucket.list(&format!("{}-", self.cluster))?;
        let names = objects.into_iter().map(|object| object.name).filter(is_regular);
        let backups = names.filter_map(|name| Some((self.time_of(&name)?, name)));
        let mut backups: Vec<_> = backups.filter(|(time_ms, _)| *time_ms <= latest_ms).collect();
        backups.shared_sort();
        Ok(backups)
    }

    /// The backups to remove after the one of `time_ms` is complete. `keep` stay, that one among
    /// them. So do all with a later time: it may be this node's clock that is wrong.
    pub(super) fn obsolete(&self, time_ms: u64, keep: usize) -> io::Result<Vec<String>> {
        // Without a number, the backups of two clusters have the same names.
        if self.number == 0 {
            return Ok(Vec::new());
        }
        let new = self.name(time_ms);
        let others = self.until(time_ms)?.into_iter().map(|(_, name)| name).filter(|name| *name != new);
        Ok(others.rev().skip(keep.saturating_sub(1)).collect())
    }

    /// The time in a name, if a node of this cluster would write that name.
    fn time_of(&self, name: &str) -> Option<u64> {
        let stamp = name.strip_prefix(&self.cluster)?.strip_prefix('-')?.get(..STAMP_BYTES)?;
        let node = name.strip_suffix(".backup")?.rsplit_once("-node")?.1.parse().ok()?;
        let time_ms = seconds_of(stamp)? * 1000;
        (Series { node, ..self.clone() }.name(time_ms) == name).then_some(time_ms)
    }
}

/// A time as file names have it: `2026-12-21T154000Z`.
fn stamp(seconds: u64) -> String {
    // Years are counted from March on, so that the leap day is the last one. 400 of them are an
    // era.
    let days = seconds / 86_400 + 719_468;
    let second = seconds % 86_400;
    let era = days / 146_097;
    let day = days % 146_097;
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (month, next) = if month < 10 { (month + 3, 0) } else { (month - 9, 1) };
    let year = era * 400 + year + next;
    let hour = second / 3_600;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("{year}-{month:02}-{day:02}T{hour:02}{minute:02}{second:02}Z")
}

/// The inverse of [`stamp`]. Stamps sort as their times do, so a bisection finds the time.
fn seconds_of(text: &str) -> Option<u64> {
    const YEAR_10000: u64 = 253_402_300_800;
    let mut low = 0;
    let mut high = YEAR_10000 - 1;
    while low < high {
        let middle = low.midpoint(high);
        if stamp(middle).as_str() < text { low = middle + 1 } else { high = middle }
    }
    (stamp(low) == text).then_some(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn times_in_names_are_those_of_the_calendar() {
        let expected = [
            (0, "1970-01-01T000000Z"),
            (951_782_399, "2000-02-28T235959Z"),
            (951_782_400, "2000-02-29T000000Z"),
            (1_797_867_514, "2026-12-21T153834Z"),
            (4_107_542_400, "2100-03-01T000000Z"),
        ];
        for (seconds, text) in expected {
            assert_eq!((stamp(seconds), seconds_of(text)), (text.to_owned(), Some(seconds)));
        }
        for text in ["2026-02-30T000000Z", "2026-12-21T250000Z", "0000-00-00T000000Z", "before-the-upgrade"] {
            assert_eq!(seconds_of(text), None, "{text}");
        }
    }

    #[test]
    fn only_backups_of_the_own_cluster_are_read_and_removed() {
        let folder = tempfile::tempdir().unwrap();
        let bucket = Bucket::open(&Location::Directory(folder.path().to_owned())).unwrap();
        let series = |number, node| Series::new(&bucket, "moon", number, node);
        let own = series(7, 1);
        let kept = [series(7, 0).name(DAY_MS), own.name(2 * DAY_MS), own.name(3 * DAY_MS)];
        let foreign = [
            series(8, 1).name(0),
            series(0, 1).name(0),
            "moon-1970-01-01T000000Z-node1.backup".to_owned(),
            "moon-0-before-upgrade.backup".to_owned(),
            "moon-before-upgrade.backup".to_owned(),
            own.name(0).replace("node1", "node01"),
            own.name(0).replace(".backup", "-copy.backup"),
            own.name(900 * DAY_MS),
        ];
        kept.iter().chain(&foreign).for_each(|name| std::fs::write(folder.path().join(name), "").unwrap());
        std::os::unix::fs::symlink(&kept[0], folder.path().join(own.name(1000))).unwrap();
        std::fs::create_dir(folder.path().join(own.name(2000))).unwrap();

        assert_eq!(
            own.until(4 * DAY_MS).unwrap(),
            [1, 2, 3].map(|day| (day * DAY_MS, kept[day as usize - 1].clone()))
        );
        assert_eq!(own.obsolete(3 * DAY_MS, 2).unwrap(), kept[..1]);
        assert_eq!(own.obsolete(3 * DAY_MS, 1).unwrap(), [&*kept[1], &*kept[0]]);
        assert!(
            own.obsolete(DAY_MS / 2, 1).unwrap().is_empty(),
            "a clock that is behind removes no later backup"
        );
        assert!(series(0, 1).obsolete(DAY_MS, 1).unwrap().is_empty());
    }
}
