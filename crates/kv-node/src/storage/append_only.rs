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
//!
//! While a node runs, the files lack its writes. It *guards* them, so that Redis does not start
//! with old keys after a crash: the manifest names a file that does not exist, and a single file
//! is set aside for one with an unknown command. A new base ends that.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use kv_process::durable::{self, replace};
use kv_values::rdb::Target;
use kv_values::replication::append_only::Manifest;

use super::ledger;

/// The name of the missing file, and of the unknown command. Redis shows it in its error.
const GUARD: &str = "MOON-HAS-NEWER-KEYS--start-Moon-and-stop-it-gracefully";

/// A longer manifest is refused. It has one line for each file.
const MANIFEST_BYTES: u64 = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendOnly {
    /// The path of `appenddirname`, in the directory of Redis.
    directory: PathBuf,
    /// The value of `appendfilename`.
    name: String,
}

/// What Redis would load.
#[derive(Debug, Default)]
pub struct Listing {
    /// In their order, without the guard.
    pub files: Vec<PathBuf>,
    pub has_manifest: bool,
    pub is_guarded: bool,
    /// See [`Manifest::sequence`].
    sequence: u64,
}

impl AppendOnly {
    /// `path` is `DIR/APPENDDIRNAME/APPENDFILENAME`.
    pub fn at(path: &Path) -> AppendOnly {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        AppendOnly { directory: path.parent().unwrap_or(path).to_owned(), name }
    }

    /// Reads the manifest, or finds the single file.
    ///
    /// # Errors
    /// The manifest is damaged, or cannot be read.
    pub fn list(&self) -> io::Result<Listing> {
        let single = self.single_file();
        let mut listing = Listing::default();
        if let Some(text) = self.read_manifest()? {
            let Manifest { files, sequence } = Manifest::parse(&text)
                .map_err(|problem| io::Error::other(format!("{}: {problem}", self.manifest().display())))?;
            let path = |name: &String| match self.directory.join(name) {
                // Redis 7 writes the manifest before it moves the file of an older release.
                path if *name == self.name && !path.exists() => single.clone(),
                path => path,
            };
            listing =
                Listing { files: files.iter().map(path).collect(), has_manifest: true, sequence, ..listing };
        } else if single.is_file() {
            listing.files.push(single);
        }
        let count = listing.files.len();
        listing.files.retain(|path| !is_guard(path));
        listing.is_guarded = listing.files.len() < count;
        Ok(listing)
    }

    /// Returns the files to import.
    ///
    /// # Errors
    /// They may lack writes that a node or another file has.
    pub fn complete_files(&self) -> io::Result<Vec<PathBuf>> {
        let Listing { files, has_manifest, is_guarded, .. } = self.list()?;
        let [manifest, single, aside] =
            [self.manifest(), self.single_file(), self.aside()].map(|path| path.display().to_string());
        let is_unlisted = |path: &PathBuf| has_data(path) && !files.contains(path);
        // A rewrite leaves files in the directory that the manifest does not name.
        let others = if has_manifest { vec![self.single_file()] } else { self.files()? };
        let problem = match others.into_iter().find(is_unlisted) {
            _ if is_guarded => {
                let remedy = match self.aside().exists() {
                    true => format!("rename {aside} to {single}, and remove any {self}"),
                    false if files.is_empty() => {
                        format!("remove {}", if has_manifest { &manifest } else { &single })
                    }
                    false => format!("remove the line with {GUARD} from {manifest}"),
                };
                format!(
                    "the append-only files lack the writes of a node that was not stopped gracefully. Start that \
                     node, and stop it. To take the older keys instead, {remedy}"
                )
            }
            Some(_) if has_manifest => {
                format!("either {single} or {self} may have the newer keys: move the other one away")
            }
            Some(path) => {
                format!(
                    "{} has writes, but {manifest} is missing: put it back, or move the file away",
                    path.display()
                )
            }
            None => return Ok(files),
        };
        Err(io::Error::other(problem))
    }

    /// Returns the files that have data, and that Redis would not load.
    ///
    /// # Errors
    /// As [`AppendOnly::list`].
    pub fn unlisted(&self) -> io::Result<Vec<PathBuf>> {
        let listed = BTreeSet::from_iter(self.list()?.files);
        Ok(self.files()?.into_iter().filter(|path| has_data(path) && !listed.contains(path)).collect())
    }

    /// Returns the files that have data, with their checksums. Redis adds an empty file and
    /// rewrites the manifest at its start, and that is no write.
    ///
    /// # Errors
    /// A file cannot be read, or the manifest names one that is missing.
    pub fn checksums(&self) -> io::Result<BTreeMap<PathBuf, u128>> {
        let mut checksums = BTreeMap::new();
        for path in BTreeSet::from_iter(self.files()?.into_iter().chain(self.list()?.files)) {
            let checksum = File::open(&path).and_then(|file| ledger::checksum(&file));
            let checksum =
                checksum.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
            checksums.extend(has_data(&path).then_some((path, checksum)));
        }
        Ok(checksums)
    }

    /// Refuses the files of a running Redis: it would lose its later writes with them. It finds
    /// only the processes that `/proc` shows to this user.
    ///
    /// # Errors
    /// A process has one of the files open for writing.
    pub fn check_unused(&self) -> io::Result<()> {
        let files =
            BTreeMap::from_iter(self.files()?.into_iter().map(|it| (it.file_name().map(OsString::from), it)));
        let entries = |path: &Path| path.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        let identity = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        let written_through = |descriptor: PathBuf| {
            // The name goes first: a look at any other file may wait for its file system.
            let file = files.get(&descriptor.read_link().ok()?.file_name().map(OsString::from))?;
            let writes = descriptor.symlink_metadata().ok()?.mode() & 0o200 != 0;
            (writes && identity(&descriptor)? == identity(file)?).then_some(file)
        };
        for process in entries(Path::new("/proc")).take_while(|_| !files.is_empty()) {
            if let Some(file) = entries(&process.join("fd")).find_map(written_through) {
                return Err(io::Error::other(format!(
                    "process {} still appends to {}: stop that server first",
                    process.file_name().unwrap_or_default().display(),
                    file.display()
                )));
            }
        }
        Ok(())
    }

    /// Keeps Redis from loading the files. Without any, `target` decides where Redis would look.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn guard(&self, target: Target) -> io::Result<()> {
        let listing = self.list()?;
        if listing.is_guarded {
            return Ok(());
        }
        if listing.has_manifest || (listing.files.is_empty() && target.has_manifest()) {
            durable::create_directory(&self.directory, 0o700)?;
            let text = self.read_manifest()?.unwrap_or_default();
            let line = format!("\nfile {GUARD} seq {} type i\n", listing.sequence + 1);
            return replace(
                &self.manifest(),
                [text.trim_ascii_end(), line.as_bytes()].concat().trim_ascii_start(),
            );
        }
        listing.files.iter().try_for_each(|single| std::fs::rename(single, self.aside()))?;
        replace(&self.single_file(), guard_command().as_bytes())
    }

    /// Returns the path of a new base for this server, and creates its directory.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn prepare_base(&self, target: Target) -> io::Result<PathBuf> {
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
    pub fn commit(&self, base: &Path) -> io::Result<()> {
        match self.sequence(base) {
            Some(sequence) => {
                replace(&self.manifest(), format!("{}seq {sequence} type b\n", line_start(base)).as_bytes())?;
            }
            None => remove(&self.manifest())?,
        }
        self.files()?.iter().filter(|path| *path != base).try_for_each(|path| remove(path))
    }

    /// Removes the manifest and all files.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn remove(&self) -> io::Result<()> {
        remove(&self.manifest())?;
        self.files()?.iter().try_for_each(|path| remove(path))
    }

    /// The file that Redis opens first: the manifest, or else the single file.
    pub fn entry(&self) -> PathBuf {
        Some(self.manifest()).filter(|path| path.exists()).unwrap_or_else(|| self.single_file())
    }

    /// Names the single file if there is one, and else the files in the directory.
    pub fn shown(&self) -> String {
        let single = self.single_file();
        if single.is_file() { single.display().to_string() } else { self.to_string() }
    }

    fn manifest(&self) -> PathBuf {
        self.directory.join(format!("{}.manifest", self.name))
    }

    fn read_manifest(&self) -> io::Result<Option<Vec<u8>>> {
        let mut text = Vec::new();
        match File::open(self.manifest()) {
            Err(error) if is_absent(&error) => return Ok(None),
            file => file?.take(MANIFEST_BYTES + 1).read_to_end(&mut text)?,
        };
        if text.len() as u64 > MANIFEST_BYTES {
            return Err(io::Error::other(format!(
                "{} is too large for a manifest",
                self.manifest().display()
            )));
        }
        Ok(Some(text))
    }

    /// Where the single file is while it is guarded.
    fn aside(&self) -> PathBuf {
        self.directory.with_file_name(format!("{}.before-moon", self.name))
    }

    pub fn single_file(&self) -> PathBuf {
        self.directory.with_file_name(&self.name)
    }

    /// Returns the files that exist, without the manifest. Redis 7 moves the file of an older
    /// release into the directory, under the same name.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = vec![self.single_file(), self.aside(), self.directory.join(&self.name)];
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

fn guard_command() -> String {
    format!("*1\r\n${}\r\n{GUARD}\r\n", GUARD.len())
}

fn is_guard(path: &Path) -> bool {
    let command = guard_command();
    let has_its_length = path.metadata().is_ok_and(|file| file.len() == command.len() as u64);
    path.ends_with(GUARD)
        || (has_its_length && std::fs::read(path).is_ok_and(|own| own == command.as_bytes()))
}

fn has_data(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.is_file() && file.len() > 0) && !is_guard(path)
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
        let foreign = || files.checksums().unwrap().into_iter().find(|(_, it)| *it != own).map(|it| it.0);
        write("dir/a b.1.incr.aof", "");
        write("dir/a b.x.1.incr.aof", "of another instance");
        assert_eq!(foreign(), None);
        for name in ["dir/a b.1.incr.aof", "dir/a b.7.base.aof", "a b"] {
            write(name, "a write");
            assert_eq!(foreign(), Some(folder.path().join(name)));
            write(name, "");
        }
        write("dir/a b.manifest", "file other seq 1 type b\n");
        assert!(files.checksums().unwrap_err().to_string().contains("dir/other: No such file"));
        assert!(files.prepare_base(Target::REDIS_7).unwrap().ends_with("a b.8.base.rdb"));

        files.remove().unwrap();
        assert_eq!(folder.path().join("dir").read_dir().unwrap().count(), 1);
    }
}
