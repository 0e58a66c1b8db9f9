//! What a load has written and left out, with the names of the keys.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;

/// Most names that are kept for each reason. The file of `--left-out` gets all.
const NAMES: usize = 20;

/// The result of a load.
#[derive(Debug, Default)]
pub struct Loaded {
    /// Keys that were written.
    pub keys: u64,
    /// ACL users that were written, with `default`.
    pub users: usize,
    /// Keys that were left out, by reason.
    pub left_out: BTreeMap<String, u64>,
    /// The first of those that the cluster lacks or has with another value, with their databases.
    pub names: BTreeMap<String, Vec<(u64, Bytes)>>,
    /// Of a dry run: how many of `keys` would replace another value, and the first of them.
    pub replaced: (u64, Vec<(u64, Bytes)>),
    /// How many hashes have lost some fields with an expired TTL, and the first of these hashes.
    pub trimmed: (u64, Vec<(u64, Bytes)>),
    /// The settings of `CONFIG SET` that were written, with their values.
    pub settings: BTreeMap<&'static str, String>,
    /// What the operator has accepted, or what leaves nothing undone.
    pub notes: Vec<String>,
    /// What is left undone, or may be.
    pub warnings: Vec<String>,
    /// Why the cluster has less than was asked for, each with the next step.
    pub shortfalls: Vec<String>,
}

/// Why a key that the cluster could hold is not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Skip {
    Expired,
    /// The cluster has it, with the value of the source.
    Same,
    /// The cluster has it, and its value differs or cannot be compared.
    Different,
}

impl Skip {
    /// Its key in [`Loaded::left_out`].
    fn reason(self) -> &'static str {
        match self {
            Skip::Expired => "with an expired TTL",
            Skip::Same => "that the cluster has with the same value",
            Skip::Different => "that the cluster has",
        }
    }
}

impl Loaded {
    pub(crate) fn skipped(&self, skip: Skip) -> u64 {
        self.left_out.get(skip.reason()).copied().unwrap_or(0)
    }

    /// Counts it as a shortfall if the cluster has kept other values than those of the source.
    pub fn miss_different_keys(&mut self, remedy: &str) {
        if let count @ 1.. = self.skipped(Skip::Different) {
            let keys = counted(count, "of the source");
            self.shortfalls.push(format!("the cluster keeps its own value for {keys}. {remedy}"));
        }
    }
}

/// Counts and names keys during the second pass.
pub(super) struct Tally {
    pub(super) loaded: Loaded,
    /// A line for each key: its database, a word for the reason, and its escaped name.
    list: Option<(PathBuf, BufWriter<File>)>,
}

impl Tally {
    /// # Errors
    /// The file for the names exists, or cannot be created.
    pub(super) fn new(loaded: Loaded, list: Option<&Path>) -> Result<Tally, String> {
        // Names of keys may be secrets, so only the owner can read the file.
        let create = |path: &Path| match File::options().write(true).create_new(true).mode(0o600).open(path) {
            Ok(file) => Ok((path.to_owned(), BufWriter::new(file))),
            Err(error) => Err(format!("nothing is written: {}", unwritable(path, &error))),
        };
        Ok(Tally { loaded, list: list.map(create).transpose()? })
    }

    pub(super) fn skip(&mut self, skip: Skip, database: u64, key: &[u8]) -> Result<(), String> {
        *self.loaded.left_out.entry(skip.reason().to_owned()).or_default() += 1;
        let word = match skip {
            Skip::Same => return Ok(()),
            Skip::Expired => "expired",
            Skip::Different => "exists",
        };
        keep(self.loaded.names.entry(skip.reason().to_owned()).or_default(), database, key);
        self.list(word, database, key)
    }

    /// Counts a key of a dry run that would replace another value.
    pub(super) fn replace(&mut self, database: u64, key: &[u8]) -> Result<(), String> {
        self.loaded.keys += 1;
        self.loaded.replaced.0 += 1;
        keep(&mut self.loaded.replaced.1, database, key);
        self.list("replaced", database, key)
    }

    /// Counts a hash of which some fields have expired.
    pub(super) fn trim(&mut self, database: u64, key: &[u8]) -> Result<(), String> {
        self.loaded.trimmed.0 += 1;
        keep(&mut self.loaded.trimmed.1, database, key);
        self.list("trimmed", database, key)
    }

    /// Adds a line to the file, if there is one.
    pub(super) fn list(&mut self, reason: &str, database: u64, key: &[u8]) -> Result<(), String> {
        let Some((path, file)) = &mut self.list else { return Ok(()) };
        writeln!(file, "{database}\t{reason}\t{}", key.escape_ascii())
            .map_err(|error| unwritable(path, &error))
    }

    pub(super) fn finish(mut self) -> Result<Loaded, String> {
        if let Some((path, file)) = &mut self.list {
            file.flush().map_err(|error| unwritable(path, &error))?;
        }
        Ok(self.loaded)
    }
}

fn keep(names: &mut Vec<(u64, Bytes)>, database: u64, key: &[u8]) {
    if names.len() < NAMES {
        // A part of a larger buffer would keep all of it in memory.
        names.push((database, Bytes::copy_from_slice(key)));
    }
}

fn unwritable(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}

/// Returns "1 key REASON" or "2 keys REASON".
pub fn counted(count: u64, reason: &str) -> String {
    format!("{count} {} {reason}", if count == 1 { "key" } else { "keys" })
}
