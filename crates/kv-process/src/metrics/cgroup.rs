//! The memory limit of the control group of this process, which is that of its container.
//!
//! `/proc/self/cgroup` names the group in each hierarchy, and `/proc/self/mountinfo` says where a
//! part of that hierarchy is mounted. The limits of all groups above apply, too.

use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    /// The memory controller has a hierarchy of its own.
    One,
    /// All controllers share one.
    Two,
}

/// Returns the lowest limit by the files below `root`. In version 1, no limit is a huge number.
pub(super) fn memory_limit(root: &Path) -> Option<u64> {
    let mounts = read(&root.join("proc/self/mountinfo"));
    // A host may have thousands of mounts.
    let mounts: Vec<&str> = mounts.lines().filter(|mount| mount.contains(" - cgroup")).collect();
    let limit = |line: &str| {
        let (version, group) = membership(line)?;
        let lowest = |(mount, below): (PathBuf, &Path)| {
            below.ancestors().filter_map(|group| version.limit(&root.join(&mount).join(group))).min()
        };
        let mounted = mounts.iter().filter_map(|mount| version.locate(mount, group)).filter_map(lowest).min();
        mounted.or_else(|| lowest((version.usual_mount().into(), group.strip_prefix("/").ok()?)))
    };
    read(&root.join("proc/self/cgroup")).lines().filter_map(limit).min()
}

/// Reads `ID:controllers:group`, if that hierarchy may limit memory.
fn membership(line: &str) -> Option<(Version, &Path)> {
    let (id, rest) = line.split_once(':')?;
    let (controllers, group) = rest.split_once(':')?;
    let version = if id == "0" { Version::Two } else { Version::One };
    // A group outside the namespace of the process has no files that the process can see.
    let is_visible = !Path::new(group).starts_with("/..");
    (is_visible && (version == Version::Two || has_memory(controllers)))
        .then_some((version, Path::new(group)))
}

fn has_memory(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

impl Version {
    fn usual_mount(self) -> &'static str {
        match self {
            Version::One => "sys/fs/cgroup/memory",
            Version::Two => "sys/fs/cgroup",
        }
    }

    /// Reads `ID parent device top mount ... - type source options`. If that mount has `group`, it
    /// returns the mount and the path of the group below it.
    fn locate<'a>(self, line: &str, group: &'a Path) -> Option<(PathBuf, &'a Path)> {
        let (mount, kind) = line.split_once(" - ")?;
        let is_hierarchy = match self {
            Version::One => kind.starts_with("cgroup ") && kind.split(' ').nth(2).is_some_and(has_memory),
            Version::Two => kind.starts_with("cgroup2 "),
        };
        if !is_hierarchy {
            return None;
        }
        let mut paths =
            mount.split(' ').skip(3).map(|path| path.replace("\\040", " ").replace("\\134", "\\"));
        let below = group.strip_prefix(paths.next()?).ok()?;
        Some((paths.next()?.trim_start_matches('/').into(), below))
    }

    /// The limit in the directory of one group.
    fn limit(self, directory: &Path) -> Option<u64> {
        let sources = match self {
            // The second includes the groups above the mount.
            Version::One => [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")],
            // Above the second the kernel throttles the process. Each is `max` without a limit.
            Version::Two => [("memory.max", ""), ("memory.high", "")],
        };
        let number = |(file, label): (&str, &str)| {
            read(&directory.join(file)).lines().find_map(|line| line.strip_prefix(label)?.parse::<u64>().ok())
        };
        sources.into_iter().filter_map(number).min()
    }
}

/// A missing file is empty. The names of other mounts may be any bytes.
fn read(path: &Path) -> String {
    String::from_utf8(fs::read(path).unwrap_or_default())
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIFIED: &str = "30 22 0:26 / /groups rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in
            [("proc/self/cgroup", groups), ("proc/self/mountinfo", mounts)].iter().chain(files)
        {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        memory_limit(root.path())
    }

    #[test]
    fn the_lowest_limit_of_a_group_and_those_above_it_counts() {
        let files = [
            ("groups/pod/memory.max", "5000"),
            ("groups/pod/a:b/memory.max", "max"),
            ("groups/pod/other/memory.max", "4000"),
            ("groups/pod/other/memory.high", "3000"),
            ("groups/free/memory.max", "max"),
        ];
        assert_eq!(limit("0::/pod/a:b", UNIFIED, &files), Some(5000));
        assert_eq!(limit("0::/pod/other", UNIFIED, &files), Some(3000));
        assert_eq!(limit("0::/free", UNIFIED, &files), None);
    }

    #[test]
    fn a_namespace_has_its_group_at_the_mount() {
        assert_eq!(limit("0::/", UNIFIED, &[("groups/memory.max", "7000")]), Some(7000));
        assert_eq!(limit("0::/../other", UNIFIED, &[("groups/memory.max", "7000")]), None);
        assert_eq!(limit("0::/", "", &[("sys/fs/cgroup/memory.max", "7000")]), Some(7000));
    }

    #[test]
    fn version_one_is_found_beside_version_two_and_in_a_partial_mount() {
        let groups = "5:cpu:/box/1\n4:blkio,memory:/box/1/node\n0::/";
        let mounts = format!(
            "{UNIFIED}\n31 22 0:27 /box/1 /cpu ro - cgroup cgroup rw,cpu\n\
             32 22 0:28 /box/1 /my\\040memory ro master:9 - cgroup cgroup rw,blkio,memory"
        );
        let files = [
            ("cpu/memory.limit_in_bytes", "1"),
            ("my memory/memory.limit_in_bytes", "9223372036854771712"),
            ("my memory/node/memory.limit_in_bytes", "6000"),
            (
                "my memory/node/memory.stat",
                "rss 5\nhierarchical_memory_limit 2000\nhierarchical_memsw_limit 9000",
            ),
        ];
        assert_eq!(limit(groups, &mounts, &files[..3]), Some(6000));
        assert_eq!(limit(groups, &mounts, &files), Some(2000));
    }

    #[test]
    fn files_that_are_missing_or_malformed_give_no_limit() {
        assert_eq!(limit("", "", &[]), None);
        assert_eq!(limit("0\n::\n0::/", " - cgroup2 ", &[("sys/fs/cgroup/memory.max", "-1")]), None);
    }
}
