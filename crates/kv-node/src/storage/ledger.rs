//! `Ledger`: what a node that has run as `redis-server` remembers between its starts. It is a text
//! file in the directory of the node:
//!
//! ```text
//!   version 1
//!   importing                an import has begun, and has not ended
//!   dump 9f3c...             the checksum of an RDB file that this node has imported or written
//!   append-only /data/d/f    with `appendonly yes`: dir, appenddirname and appendfilename
//!   base 41d0...             the checksum of an append-only file that it has imported or written
//!   stopped                  a stop has saved all keys, and the node has not served since
//!   format redis-7.0         the server that wrote the imported file
//!   user 617070              a user that the configuration has declared, in hexadecimal digits
//!   setting slowlog-max-len  the same for a setting
//! ```
//!
//! A checksum is recorded before its file gets its name. So after a crash the ledger knows the old
//! file and the new one.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use kv_process::durable;
use kv_values::rdb::Target;
use xxhash_rust::xxh3::Xxh3;

const NAME: &str = "redis-ledger";
const VERSION: &str = "version 1";

/// Bytes that are read at a time for a checksum.
const READ_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    pub is_importing: bool,
    pub is_stopped: bool,
    pub dumps: BTreeSet<u128>,
    pub append_only: Option<PathBuf>,
    pub bases: BTreeSet<u128>,
    pub format: Option<Target>,
    pub users: BTreeSet<Vec<u8>>,
    pub settings: BTreeSet<String>,
}

impl Ledger {
    /// Reads the ledger in the directory of a node. `None` if it has none.
    ///
    /// # Errors
    /// The file cannot be read, or is not a ledger of this release.
    pub fn read(directory: &Path) -> io::Result<Option<Ledger>> {
        let path = directory.join(NAME);
        let failed =
            |reason: &dyn std::fmt::Display| io::Error::other(format!("{}: {reason}", path.display()));
        match std::fs::read_to_string(&path) {
            Ok(text) => {
                Ledger::parse(&text).map(Some).ok_or_else(|| failed(&"it is damaged, or of a newer release"))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(failed(&error)),
        }
    }

    /// Replaces the ledger in the directory of a node, durably.
    ///
    /// # Errors
    /// Errors of the file system. The old ledger stays.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        durable::replace(&directory.join(NAME), self.text())
    }

    /// Removes the ledger in the directory of a node, if it has one.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn remove(directory: &Path) -> io::Result<()> {
        match std::fs::remove_file(directory.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(directory)?.sync_all()),
        }
    }

    /// Records that a node may change its keys, if it has a ledger.
    ///
    /// # Errors
    /// As [`Ledger::read`] and [`Ledger::write`].
    pub fn forget_stop(directory: &Path) -> io::Result<()> {
        let ledger = Ledger::read(directory)?.filter(|ledger| ledger.is_stopped);
        ledger.map_or(Ok(()), |ledger| Ledger { is_stopped: false, ..ledger }.write(directory))
    }

    fn text(&self) -> String {
        let hex = |name: &Vec<u8>| String::from_iter(name.iter().map(|byte| format!("{byte:02x}")));
        let mut lines = vec![VERSION.to_owned()];
        lines.extend(self.is_importing.then(|| "importing".to_owned()));
        lines.extend(self.dumps.iter().map(|checksum| format!("dump {checksum:032x}")));
        lines.extend(self.append_only.iter().map(|path| format!("append-only {}", path.display())));
        lines.extend(self.bases.iter().map(|checksum| format!("base {checksum:032x}")));
        lines.extend(self.is_stopped.then(|| "stopped".to_owned()));
        lines.extend(self.format.map(|format| format!("format {format}")));
        lines.extend(self.users.iter().map(|name| format!("user {}", hex(name))));
        lines.extend(self.settings.iter().map(|name| format!("setting {name}")));
        lines.join("\n") + "\n"
    }

    fn parse(text: &str) -> Option<Ledger> {
        let mut lines = text.lines();
        lines.next().filter(|first| *first == VERSION)?;
        let mut ledger = Ledger::default();
        for line in lines {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("importing", "") => ledger.is_importing = true,
                ("dump", digits) => _ = ledger.dumps.insert(u128::from_str_radix(digits, 16).ok()?),
                ("append-only", path) => ledger.append_only = Some(path.into()),
                ("base", digits) => _ = ledger.bases.insert(u128::from_str_radix(digits, 16).ok()?),
                ("stopped", "") => ledger.is_stopped = true,
                ("format", format) => ledger.format = Some(format.parse().ok()?),
                ("user", digits) => {
                    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
                    ledger.users.insert((0..digits.len()).step_by(2).map(byte).collect::<Option<_>>()?);
                }
                ("setting", name) => _ = ledger.settings.insert(name.to_owned()),
                _ => return None,
            }
        }
        Some(ledger)
    }
}

/// Returns the checksum of a whole file. The checksum of the RDB format would not do: Redis may
/// omit it.
///
/// # Errors
/// The file cannot be read.
pub fn checksum(mut file: &File) -> io::Result<u128> {
    file.rewind()?;
    let mut hasher = Box::new(Xxh3::new());
    let mut buffer = vec![0; READ_BYTES];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher.digest128()),
            read => hasher.update(&buffer[..read]),
        }
    }
}

/// As [`checksum`], by the path. `None` if the file does not exist.
///
/// # Errors
/// The file cannot be read.
pub fn checksum_of(path: &Path) -> io::Result<Option<u128>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        file => checksum(&file?).map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ledger_is_read_as_it_was_written_and_other_text_is_refused() {
        let ledger = Ledger {
            is_importing: true,
            is_stopped: true,
            dumps: BTreeSet::from([1, u128::MAX]),
            append_only: Some("/data/my files/appendonly.aof".into()),
            bases: BTreeSet::from([2]),
            format: Some(Target::REDIS_7),
            users: BTreeSet::from([b"app".to_vec(), vec![0xff, b'\n']]),
            settings: BTreeSet::from(["maxmemory-policy".to_owned()]),
        };
        assert_eq!(Ledger::parse(&ledger.text()), Some(ledger));
        for bad in ["", "version 2\n", "version 1\nuser 6\n", "version 1\ndump x\n", "version 1\nother\n"] {
            assert_eq!(Ledger::parse(bad), None, "{bad:?}");
        }
    }
}
