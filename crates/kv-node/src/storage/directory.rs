//! The directory of a node: where it is, who may read it, and whether its data is under another
//! name.
//!
//! Version 0.1 took quotes and comments of the key `data` for part of the name: `data="kv"` made a
//! directory `"kv"`. Now the same line, or the corrected one, names `kv`. A node that started there
//! would be empty and still vote, so a node without data first looks for its old directory, and
//! refuses to start if there is one.

use std::io;
use std::path::{Path, PathBuf};

use kv_config::{Settings, is_quote};
use raft_core::core::NodeId;

use super::volume::Volume;
use crate::error::NodeError;

/// Opening quotes that a misnamed directory may begin with. The empty one is for names that only
/// end oddly.
const OPENING: [&str; 10] =
    ["", "\"", "'", "`", "\u{201c}", "\u{201d}", "\u{201e}", "\u{2018}", "\u{2019}", "«"];

/// Depth of the search for the directory of the node. A comment with slashes in the value of `data`
/// makes nested directories.
const DEPTH: usize = 6;

/// The directory of node `id`.
pub fn path(data: &Path, id: NodeId) -> PathBuf {
    data.join(format!("node-{id}"))
}

/// Makes the directory of a node if it is missing, readable by its owner only, and returns it.
///
/// # Errors
/// It cannot be made, or the node's data is in a misnamed one.
pub fn prepare(volume: &Volume, data: &Path, id: NodeId) -> Result<PathBuf, NodeError> {
    check(data, id)?;
    let path = path(data, id);
    volume.create_private(data, &path).map_err(|source| NodeError::Data { path: path.clone(), source })?;
    Ok(path)
}

/// Refuses a data directory without this node's data if there is a misnamed one that has it.
///
/// # Errors
/// Names both, and what to do.
pub fn check(data: &Path, id: NodeId) -> Result<(), NodeError> {
    let path = path(data, id);
    if holds_log(&path) {
        return Ok(());
    }
    let Some(found) = find_misnamed(data, id) else { return Ok(()) };
    let advice = format!(
        "the data of node {id} is in {found:?}, because 0.1.0 took quotes and comments after `data=` for \
         part of the name; move that directory to {path:?}, or remove it if the data is not needed"
    );
    Err(NodeError::Data { path, source: io::Error::other(advice) })
}

/// Refuses a new cluster beside the files of Redis: it would serve none of their keys, and a save
/// would replace them.
///
/// # Errors
/// Names the first such file, and what to do.
pub fn check_for_redis(settings: &Settings) -> Result<(), NodeError> {
    let usual = ["appendonlydir", "appendonly.aof", "dump.rdb"].map(|name| settings.data.join(name));
    let Some(found) = usual.iter().chain(&settings.rdb_file).find(|path| path.exists()) else {
        return Ok(());
    };
    let advice = format!(
        "{} has data of Redis, and this node would start without it. Move it out of the directory, start the \
         node, and load the keys with `kvctl import dump.rdb` or `kvctl import redis://HOST:PORT`. Or start this \
         program under the name redis-server, which imports dump.rdb",
        found.display()
    );
    Err(NodeError::System { action: "bootstrap a cluster", source: io::Error::other(advice) })
}

fn holds_log(path: &Path) -> bool {
    path.join("wal").read_dir().is_ok_and(|mut files| files.next().is_some())
}

/// The directory of node `id` that an earlier version made for some way to write `data`.
fn find_misnamed(data: &Path, id: NodeId) -> Option<PathBuf> {
    let from_home =
        std::env::home_dir().and_then(|home| Some(Path::new("~").join(data.strip_prefix(home).ok()?)));
    let written = [Some(data.to_owned()), from_home];
    written.iter().flatten().find_map(|written| {
        let written = written.to_str()?;
        OPENING.iter().find_map(|quote| {
            let start = PathBuf::from(format!("{quote}{written}"));
            let name = start.file_name()?.to_str()?;
            let is_literal = quote.is_empty() && !written.starts_with('~');
            let parent = start.parent().filter(|parent| !parent.as_os_str().is_empty());
            let siblings = parent.unwrap_or(Path::new(".")).read_dir().ok()?;
            siblings.flatten().find_map(|entry| {
                let rest = entry.file_name().to_str()?.strip_prefix(name)?.to_owned();
                let behind = rest.trim_start_matches(is_quote);
                let is_comment =
                    behind.starts_with(char::is_whitespace) && behind.trim_start().starts_with('#');
                let is_odd = is_comment || behind.is_empty() && !(is_literal && rest.is_empty());
                if !is_odd {
                    return None;
                }
                let found = find_node(&entry.path(), id, DEPTH)?;
                Some(found.strip_prefix(".").map_or(found.clone(), Path::to_owned))
            })
        })
    })
}

/// The directory of node `id` in `dir` or up to `depth` levels below it.
fn find_node(dir: &Path, id: NodeId, depth: usize) -> Option<PathBuf> {
    let node = dir.join(format!("node-{id}"));
    if holds_log(&node) {
        return Some(node);
    }
    let below = dir.read_dir().ok().filter(|_| depth > 0)?;
    below
        .flatten()
        .filter(|entry| entry.path().is_dir())
        .find_map(|entry| find_node(&entry.path(), id, depth - 1))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Data of node 0 in a directory of this name, below one of its own.
    fn directory(name: &str) -> (tempfile::TempDir, PathBuf) {
        let folder = tempfile::tempdir().unwrap();
        let node = folder.path().join(name).join("node-0");
        std::fs::create_dir_all(node.join("wal")).unwrap();
        std::fs::write(node.join("wal").join("0000000000000001.wal"), "").unwrap();
        (folder, node)
    }

    #[test]
    fn data_under_a_name_with_a_comment_is_found() {
        for name in ["kv # fast", "kv\t# fast", "kv\"", "kv # on /dev/sda", "kv' # it's fast"] {
            let (folder, node) = directory(name);
            let data = folder.path().join("kv");
            let error = prepare(&Volume::REAL, &data, NodeId(0))
                .expect_err("the node must not start empty")
                .to_string();
            assert!(error.contains(&format!("the data of node 0 is in {node:?}")), "{error}");
            assert!(!data.exists(), "nothing was made");
            prepare(&Volume::REAL, &data, NodeId(1)).expect("there is no data of node 1");
        }
    }

    #[test]
    fn other_directories_beside_the_data_are_of_no_account() {
        for name in ["kv2", "kv#1", "kv-old", "other # kv"] {
            let (folder, _) = directory(name);
            prepare(&Volume::REAL, &folder.path().join("kv"), NodeId(0)).expect(name);
        }
        let (folder, node) = directory("kv");
        std::fs::create_dir_all(folder.path().join("kv # old/node-0/wal")).unwrap();
        assert_eq!(prepare(&Volume::REAL, &folder.path().join("kv"), NodeId(0)).unwrap(), node);
    }

    #[test]
    fn only_the_owner_may_look_into_the_directory_of_a_node() {
        let (folder, node) = directory("kv");
        std::fs::set_permissions(&node, PermissionsExt::from_mode(0o755)).unwrap();
        let mode = |path: PathBuf| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(prepare(&Volume::REAL, &folder.path().join("kv"), NodeId(0)).unwrap()), 0o700);
        assert_eq!(mode(prepare(&Volume::REAL, &folder.path().join("a/b/new"), NodeId(0)).unwrap()), 0o700);
        assert_eq!(mode(folder.path().join("a/b/new")), 0o700);
    }
}
