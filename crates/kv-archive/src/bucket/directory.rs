//! Objects as the files of a directory, which several machines may share.
//!
//! A new object is written in the folder `.parts` under a random name, and is then renamed.

use std::collections::BinaryHeap;
use std::fs::{self, DirEntry};
use std::io::{self, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::offload;
use kv_process::durable::{self, NewFile};
use ring::rand::SystemRandom;

use super::{NewObject, Object, Store};

const PARTS: &str = ".parts";

/// A part file that has not changed for this long was left by a crash, and is removed.
const ABANDONED: Duration = Duration::from_secs(3600);

/// Bytes of one read or write on the blocking pool.
const BUFFER_BYTES: usize = 1 << 20;

/// Each list reads all names of a folder, so a page is long.
pub(super) const PAGE_OBJECTS: usize = 50_000;

pub(super) struct Directory {
    root: PathBuf,
    /// Whether a write fails if the directory above the root is missing, instead of creating it.
    needs_parent: bool,
}

impl Directory {
    pub(super) fn new(root: &Path, needs_parent: bool) -> Directory {
        Directory { root: root.to_owned(), needs_parent }
    }

    /// Creates the root or a folder in it.
    fn create_folder(&self, folder: &Path) -> io::Result<()> {
        let parent = self.root.parent().filter(|parent| self.needs_parent && !parent.as_os_str().is_empty());
        if let Some(parent) = parent
            && !parent.try_exists()?
        {
            let problem = format!("the directory {} does not exist: mount or create it", parent.display());
            return Err(io::Error::other(problem));
        }
        durable::create_directory(folder, 0o700).map_err(durable::explain_read_only)
    }

    fn create_part(&self) -> io::Result<NewFile> {
        let parts = self.root.join(PARTS);
        self.create_folder(&parts)?;
        let random = ring::rand::generate(&SystemRandom::new());
        let random = random.map_err(|_| io::Error::other("the system has no random numbers"))?;
        let new = NewFile::at(parts.join(format!("{:032x}", u128::from_le_bytes(random.expose()))))
            .map_err(durable::explain_read_only)?;
        // The clock of a network file system is not that of this machine.
        let now = new.file().metadata()?.modified()?;
        for entry in fs::read_dir(parts)?.flatten() {
            if entry.metadata().and_then(|file| file.modified()).is_ok_and(|time| time + ABANDONED < now) {
                let _ = fs::remove_file(entry.path()); // the next put tries again
            }
        }
        Ok(new)
    }

    /// Adds the files in `folder` that are wanted, in the order of their names. `folder` is empty,
    /// or has a `/`. Of the other files it reads only the names.
    fn collect(&self, folder: &str, wanted: &Wanted<'_>, objects: &mut Vec<Object>) -> io::Result<()> {
        let mut done = String::new();
        'read: loop {
            let room = wanted.limit - objects.len();
            let names = self.first_names(folder, wanted, &done, room)?;
            let is_all = names.len() < room;
            for name in names {
                if objects.len() >= wanted.limit {
                    break;
                }
                let path = self.root.join(&name);
                done.clone_from(&name);
                if name.ends_with('/') {
                    self.collect(&name, wanted, objects)?;
                    continue;
                }
                // A file that is gone may have been replaced by one with a later name.
                let Some(file) = if_found(fs::metadata(path))? else { continue 'read };
                if file.is_file() {
                    objects.push(Object { name, bytes: file.len() });
                }
            }
            if is_all || objects.len() >= wanted.limit {
                return Ok(());
            }
        }
    }

    /// Returns the first `count` wanted names in `folder` after `done`. A folder ends with `/`.
    fn first_names(
        &self,
        folder: &str,
        wanted: &Wanted<'_>,
        done: &str,
        count: usize,
    ) -> io::Result<Vec<String>> {
        let mut names = BinaryHeap::new();
        for entry in if_found(fs::read_dir(self.root.join(folder)))?.into_iter().flatten() {
            let entry = entry?;
            let Some(name) = name_of(&entry, folder).filter(|name| name.starts_with(wanted.prefix)) else {
                continue;
            };
            let is_folder = if_found(entry.file_type())?
                .is_some_and(|it| it.is_dir() || it.is_symlink() && entry.path().is_dir());
            let name = if is_folder { name + "/" } else { name };
            if *name > *done && (*name > *wanted.after || is_folder && wanted.after.starts_with(&name)) {
                names.push(name);
            }
            if names.len() > count {
                names.pop();
            }
        }
        Ok(names.into_sorted_vec())
    }
}

/// The arguments of a list.
struct Wanted<'a> {
    prefix: &'a str,
    after: &'a str,
    limit: usize,
}

impl Store for Directory {
    fn create(self: Arc<Self>, name: &str) -> io::Result<Box<dyn NewObject>> {
        let new = offload(|| self.create_part())?;
        Ok(Box::new(Part { new: Some(new), path: self.root.join(name), buffer: Vec::new(), directory: self }))
    }

    fn get(self: Arc<Self>, name: &str) -> io::Result<Box<dyn Read + Send>> {
        let file = fiber_runtime::fs::File::open(self.root.join(name))?;
        Ok(Box::new(BufReader::with_capacity(BUFFER_BYTES, file)))
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<Object>> {
        let folder = &prefix[..prefix.rfind('/').map_or(0, |slash| slash + 1)];
        let mut objects = Vec::new();
        offload(|| self.collect(folder, &Wanted { prefix, after, limit }, &mut objects))?;
        Ok(objects)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        offload(|| fs::remove_file(self.root.join(name)))
    }
}

/// The file of a new object.
struct Part {
    /// `None` once it has its name.
    new: Option<NewFile>,
    path: PathBuf,
    buffer: Vec<u8>,
    directory: Arc<Directory>,
}

impl NewObject for Part {
    fn held_bytes(&self) -> usize {
        self.buffer.capacity()
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.buffer.len() + bytes.len() < BUFFER_BYTES {
            self.buffer.extend_from_slice(bytes);
            return Ok(());
        }
        let mut file = self.new.as_ref().expect("only `finish` takes the file").file();
        offload(|| file.write_all(&self.buffer).and_then(|()| file.write_all(bytes)))?;
        self.buffer.clear();
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        let new = self.new.take().expect("only `finish` takes the file");
        offload(|| {
            new.file().write_all(&self.buffer)?;
            self.directory.create_folder(self.path.parent().expect("a name is below the root"))?;
            new.replace(&self.path)
        })
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        if let Some(new) = self.new.take() {
            offload(|| drop(new));
        }
    }
}

/// The name of an object or a folder. Hidden files have none, nor has the folder of `fsck`, which
/// only root can read.
fn name_of(entry: &DirEntry, folder: &str) -> Option<String> {
    let name = entry.file_name().into_string().ok()?;
    (!name.starts_with('.') && name != "lost+found").then(|| format!("{folder}{name}"))
}

/// Another node may remove a file at any time.
fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
