//! `AppendOnly`: the files from which Redis loads its keys with `appendonly yes`.
//!
//! ```text
//!   appendonlydir/appendonly.aof.manifest     names the files to load
//!   appendonlydir/appendonly.aof.2.base.rdb   an RDB file; a node writes one when it stops
//!   appendonlydir/appendonly.aof.1.incr.aof   the commands since; only Redis writes them
//!   appendonly.aof                            both in one file, before Redis 7
//! ```
//!
//! Several instances may share the directory. The files of each begin with its `appendfilename`.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use kv_store::rdb::Target;

use super::ledger;
use crate::durable::{self, NewFile};

/// More of a manifest is not read. It has one line for each file.
const MANIFEST_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AppendOnly {
    /// That of `appenddirname`, in the directory of Redis.
    directory: PathBuf,
    /// That of `appendfilename`.
    name: String,
}

impl AppendOnly {
    /// `path` is `DIR/APPENDDIRNAME/APPENDFILENAME`.
    pub(crate) fn at(path: &Path) -> AppendOnly {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        AppendOnly { directory: path.parent().unwrap_or(path).to_owned(), name }
    }

    /// Returns a file that may have writes of another program. `is_known` gets checksums. Redis
    /// adds an empty file and rewrites the manifest at its start, and that is no write.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(crate) fn find_foreign(&self, is_known: impl Fn(u128) -> bool) -> io::Result<Option<PathBuf>> {
        let files = self.files()?;
        for path in &files {
            let file = File::open(path)?;
            if file.metadata()?.len() > 0 && !is_known(ledger::checksum(&file)?) {
                return Ok(Some(path.clone()));
            }
        }
        let mut manifest = Vec::new();
        match File::open(self.manifest()) {
            Err(error) if is_absent(&error) => return Ok(None),
            file => file?.take(MANIFEST_BYTES).read_to_end(&mut manifest)?,
        };
        let starts = Vec::from_iter(files.iter().map(|path| line_start(path)));
        let is_harmless =
            |line: &str| line.starts_with('#') || starts.iter().any(|start| line.starts_with(start));
        Ok((!String::from_utf8_lossy(&manifest).lines().all(is_harmless)).then(|| self.manifest()))
    }

    /// Returns the path of a new base for this server, and creates its directory.
    ///
    /// # Errors
    /// Errors of the file system.
    pub(crate) fn prepare_base(&self, target: Target) -> io::Result<PathBuf> {
        if !target.has_manifest() {
            return Ok(self.single_file());
        }
        durable::create_directory(&self.directory, 0o700)?;
        let last = self.files()?.iter().filter_map(|path| self.sequence(path)).max().unwrap_or(0);
        Ok(self.directory.join(format!("{}.{}.base.rdb", self.name, last + 1)))
    }

    /// Makes a complete base the only file that Redis loads, and removes the other ones.
    ///
    /// # Errors
    /// Errors of the file system. Redis then loads either the former files or the base.
    pub(crate) fn commit(&self, base: &Path) -> io::Result<()> {
        match self.sequence(base) {
            Some(sequence) => {
                let new = NewFile::to_replace(&self.manifest())?;
                writeln!(new.file(), "{}seq {sequence} type b", line_start(base))?;
                new.replace(&self.manifest())?;
            }
            None => remove(&self.manifest())?,
        }
        self.files()?.iter().filter(|path| *path != base).try_for_each(|path| remove(path))
    }

    /// Removes the manifest and all files.
    ///
    /// # Errors
    /// Errors of the file system.
    pub(crate) fn remove(&self) -> io::Result<()> {
        remove(&self.manifest())?;
        self.files()?.iter().try_for_each(|path| remove(path))
    }

    fn manifest(&self) -> PathBuf {
        self.directory.join(format!("{}.manifest", self.name))
    }

    fn single_file(&self) -> PathBuf {
        self.directory.with_file_name(&self.name)
    }

    /// Returns the files that exist, without the manifest. Redis 7 moves the file of an older
    /// release into the directory, under the same name.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = vec![self.single_file(), self.directory.join(&self.name)];
        files.retain(|path| path.is_file());
        let entries = match self.directory.read_dir() {
            Err(error) if is_absent(&error) => return Ok(files),
            entries => entries?,
        };
        for entry in entries {
            files.extend(Some(entry?.path()).filter(|path| self.sequence(path).is_some()));
        }
        Ok(files)
    }

    /// The number in the name of a file of this instance.
    fn sequence(&self, path: &Path) -> Option<u64> {
        let rest = path.file_name()?.to_str()?.strip_prefix(&self.name)?.strip_prefix('.')?;
        let (digits, kind) = rest.split_once('.')?;
        let sequence: i64 = digits.parse().ok()?;
        ["base.rdb", "base.aof", "incr.aof"].contains(&kind).then_some(sequence.unsigned_abs())
    }
}

/// Shows a pattern for the files in the directory.
impl fmt::Display for AppendOnly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}*", self.directory.join(&self.name).display())
    }
}

/// Returns how the line of a file begins in a manifest. An unusual name is in quotes.
fn line_start(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    let escaped = name.escape_ascii().to_string().replace("\\'", "'");
    let is_plain = escaped.len() == name.len() && !escaped.contains([' ', '\'']);
    if is_plain { format!("file {escaped} ") } else { format!("file \"{escaped}\" ") }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn remove(path: &Path) -> io::Result<()> {
    std::fs::remove_file(path).or_else(|error| if is_absent(&error) { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unknown_bytes_in_the_files_of_this_instance_are_foreign() {
        let folder = tempfile::tempdir().unwrap();
        let files = AppendOnly::at(&folder.path().join("dir/a b"));
        let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
        let base = files.prepare_base(Target::REDIS_7).unwrap();
        std::fs::write(&base, "own").unwrap();
        files.commit(&base).unwrap();
        let manifest = std::fs::read_to_string(files.manifest()).unwrap();
        assert_eq!(manifest, "file \"a b.1.base.rdb\" seq 1 type b\n");

        let own = ledger::checksum(&File::open(&base).unwrap()).unwrap();
        let foreign = || files.find_foreign(|checksum| checksum == own).unwrap();
        write("dir/a b.1.incr.aof", "");
        write("dir/a b.x.1.incr.aof", "of another instance");
        assert_eq!(foreign(), None);
        for name in ["dir/a b.1.incr.aof", "dir/a b.7.base.aof", "a b"] {
            write(name, "a write");
            assert_eq!(foreign(), Some(folder.path().join(name)));
            write(name, "");
        }
        write("dir/a b.manifest", "file other seq 1 type b\n");
        assert_eq!(foreign(), Some(files.manifest()));
        assert!(files.prepare_base(Target::REDIS_7).unwrap().ends_with("a b.8.base.rdb"));

        files.remove().unwrap();
        assert_eq!(folder.path().join("dir").read_dir().unwrap().count(), 1);
    }
}
