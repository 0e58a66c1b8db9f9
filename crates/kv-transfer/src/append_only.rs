//! The import of append-only files, for `kvctl import` and for the start as `redis-server`.
//!
//! ```text
//!   base, increments ──► Replay, in this process ──► a temporary RDB file ──► import_rdb
//! ```
//!
//! The cluster gets no key before the last command is replayed, and the files are only read.
//!
//! The files renew TTLs that have long passed, and the time of a cluster's log is the present. So
//! the replay has its own state machine, whose time stands still in 1970. The cost is that this
//! process holds all keys in memory.

use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};

use kv_node::for_redis::write_replayed;
use kv_node::storage::append_only::AppendOnly;
use kv_process::runtime::date::CLOCK;
use kv_store::machine::{Replay, ReplayError, Tail};
use kv_store::redis::renames::Renames;
use kv_values::replication::append_only::AofError;

use crate::files;
use crate::load::LoadError;
use crate::progress::Progress;

/// Bytes that are read or written at a time.
const BUFFER_BYTES: usize = 1 << 20;

const REPAIR: &str = "Restore the file from a backup, or cut it off there with `redis-check-aof --fix` or \
    `truncate`, which loses all later writes";

const REWRITE: &str = "In Redis, remove what Moon cannot hold, run BGREWRITEAOF, and try again";

/// Open files in their order, with their paths.
pub type Files = Vec<(PathBuf, File)>;

#[derive(Default)]
pub struct Rules {
    pub renames: Renames,
    /// `aof-load-truncated no`
    pub refuses_torn_tail: bool,
    /// `aof-load-corrupt-tail-max-size`. `None` where that setting does not exist.
    pub damaged_tail_bytes: Option<u64>,
    pub skips_others: bool,
}

/// Opens all files before the first is read, because a rewrite removes them.
///
/// # Errors
/// They are not complete.
pub fn open(files: &AppendOnly) -> Result<Files, String> {
    let open = |path: PathBuf| match File::open(&path) {
        Ok(file) => Ok((path, file)),
        Err(error) => Err(format!("{}: {error}", path.display())),
    };
    files.complete_files().map_err(|error| error.to_string())?.into_iter().map(open).collect()
}

/// Returns the files that a manifest or a directory stands for. `None` for any other source.
///
/// # Errors
/// The source is only one of several files, or a directory has not exactly one manifest.
pub(crate) fn find(source: &Path) -> Result<Option<AppendOnly>, String> {
    let is_manifest = |path: &Path| path.extension().is_some_and(|it| it == "manifest") && path.is_file();
    let of_manifest = |path: &Path| {
        // The single file is in the parent of the directory, which a relative path may not name.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        AppendOnly::at(&path.with_extension(""))
    };
    let name = source.to_string_lossy();
    if !source.is_dir() {
        let is_part = [".base.rdb", ".base.aof", ".incr.aof"].iter().any(|end| name.ends_with(end))
            || is_manifest(format!("{name}.manifest").as_ref());
        if is_part {
            let name = files::name(source)?;
            return Err(format!(
                "{name} is one of several append-only files: name their directory or their manifest"
            ));
        }
        return Ok(is_manifest(source).then(|| of_manifest(source)));
    }
    let inner = source.join("appendonlydir");
    let entries = source.read_dir().map_err(|error| format!("{name}: {error}"))?;
    let paths = entries.chain(inner.read_dir().into_iter().flatten()).flatten().map(|entry| entry.path());
    let usual = AppendOnly::at(&inner.join("appendonly.aof"));
    match &Vec::from_iter(paths.filter(|path| is_manifest(path)))[..] {
        [manifest] => Ok(Some(of_manifest(manifest))),
        [] if usual.single_file().is_file() => Ok(Some(usual)),
        [] => {
            Err(format!("{name} is a directory without a manifest: name an RDB file or an append-only file"))
        }
        _ => Err(format!("{name} has the append-only files of several servers: name one manifest")),
    }
}

/// Writes the keys that Redis would load from `files` to `out`, and returns warnings. Called on a
/// plain thread.
///
/// # Errors
/// Names the file, the offset and the remedy.
pub fn replay(files: Files, rules: Rules, out: &File) -> Result<Vec<String>, LoadError> {
    let mut replay = Replay::new(CLOCK, rules.renames);
    let mut warnings = Vec::new();
    for (index, (path, file)) in files.iter().enumerate() {
        let name = files::name(path)?;
        let length = file.metadata().map_err(|error| format!("{name}: {error}"))?.len();
        let mut progress = Progress::new();
        let input = BufReader::with_capacity(BUFFER_BYTES, file);
        let damaged_tail_bytes = rules.damaged_tail_bytes.filter(|_| index + 1 == files.len());
        // As in Redis, the tail must be shorter than the limit.
        let tail_from = (length + 1).saturating_sub(damaged_tail_bytes.unwrap_or(0));
        let tail = replay.file(input, tail_from, |offset| progress.bytes(offset, Some(length)));
        let Tail { offset: end, is_damaged } = tail.map_err(|error| {
            let setting = damaged_tail_bytes.and_then(|_| setting_for(&error, length));
            format!("{name}: {error}. {}{}", remedy(&error), setting.unwrap_or_default())
        })?;
        if is_damaged {
            warnings.push(format!(
                "{name} has a damaged tail at offset {end}: its {} bytes are left out",
                length - end
            ));
            continue;
        }
        let torn = format!("{name} ends with an incomplete write at offset {end}");
        if end >= length {
            continue;
        } else if index + 1 < files.len() {
            return Err(format!("{torn}, and is not the last file. Restore it from a backup").into());
        } else if rules.refuses_torn_tail {
            return Err(format!("{torn}. Set aof-load-truncated yes to leave that write out").into());
        }
        warnings.push(format!("{torn}: its {} bytes are left out", length - end));
    }
    for (reason, count) in replay.left_out() {
        let others = format!("keys or writes {reason} ({count} in the append-only files)");
        if !rules.skips_others {
            return Err(LoadError::Unfit { keys: format!("{others}. {REWRITE}"), has_long_values: false });
        }
        warnings.push(format!("left out: {others}"));
    }
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, out);
    let written = write_replayed(&replay.state(), &mut out, replay.is_shard())
        .and_then(|()| std::io::Write::flush(&mut out));
    drop((out, replay));
    written.map_err(|error| format!("cannot write the keys to a temporary file: {error}"))?;
    kv_alloc::release();
    Ok(warnings)
}

fn remedy(error: &ReplayError) -> &'static str {
    match error {
        ReplayError::Commands(AofError::Malformed(_) | AofError::Overlong(_)) => REPAIR,
        ReplayError::Commands(AofError::TooLarge(_)) | ReplayError::Refused(_) => REWRITE,
        ReplayError::Commands(AofError::Unreadable(_)) | ReplayError::Preamble { .. } => {
            "Restore the file from a backup"
        }
    }
}

/// Returns the advice for the setting that would leave out the damage in a file of `length` bytes.
fn setting_for(error: &ReplayError, length: u64) -> Option<String> {
    let ReplayError::Commands(AofError::Malformed(offset) | AofError::Overlong(offset)) = error else {
        return None;
    };
    Some(format!(". `aof-load-corrupt-tail-max-size {}` does the same", length.saturating_sub(*offset) + 1))
}
