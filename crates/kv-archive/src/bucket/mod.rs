//! Named objects in an S3 bucket or in a directory: where archives and backups are kept.
//!
//! A name is relative to the [`Location`], and has `/` between its parts. An object appears whole
//! or not at all, and is durable when its put returns. If two writers put one name, one of their
//! objects stays.
//!
//! All calls wait as a fiber does: for files on the blocking pool, and for S3 on a socket.

mod directory;
mod location;
mod s3;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};
use std::sync::Arc;

use fiber_runtime::offload;
use kv_values::budget::{Budget, Charge, Part};

use directory::Directory;
use kv_process::net::http_client::MAX_CONNECTIONS;
use kv_process::sorting::SharedSort as _;
pub use location::Location;

use s3::{S3, Timing};

/// The concurrent requests of a node that has many objects to read or to remove in S3.
const NODE_REQUESTS: usize = 8;

/// Why a call has failed. The text names the action and the object, and contains no secret.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action} {object}: {cause}")]
pub struct BucketError {
    action: &'static str,
    object: String,
    cause: io::Error,
}

impl BucketError {
    /// Whether the object does not exist. A missing bucket is another error.
    pub fn is_not_found(&self) -> bool {
        self.cause.kind() == io::ErrorKind::NotFound
    }
}

impl From<BucketError> for io::Error {
    fn from(error: BucketError) -> io::Error {
        // A reader of a format must not take a broken connection for the end of an object.
        let kind = if error.is_not_found() { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
        io::Error::new(kind, error)
    }
}

/// An entry of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The whole name, as [`Bucket::get`] takes it.
    pub name: String,
    pub(crate) bytes: u64,
}

/// The objects at one [`Location`]. Its clones share their state.
#[derive(Clone)]
pub struct Bucket {
    location: Location,
    store: Arc<dyn Store>,
    /// The recommended number of concurrent requests.
    pub(crate) concurrency: usize,
    /// The recommended page size of a long listing.
    pub page_objects: usize,
    budget: Option<Arc<Budget>>,
}

/// What S3 and a directory both do. The names are valid.
trait Store: Send + Sync {
    fn create(self: Arc<Self>, name: &str) -> io::Result<Box<dyn NewObject>>;
    fn get(self: Arc<Self>, name: &str) -> io::Result<Box<dyn Read + Send>>;
    /// Returns at least the first `limit` objects after the name `after`, in any order.
    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<Object>>;
    fn delete(&self, name: &str) -> io::Result<()>;
}

/// An object that is being written. It leaves nothing if it is dropped.
trait NewObject: Send {
    fn held_bytes(&self) -> usize;
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    fn finish(self: Box<Self>) -> io::Result<()>;
}

impl Bucket {
    /// Prepares the use of `location`. It sends no request and creates no directory.
    ///
    /// # Errors
    /// The settings in the environment are invalid.
    pub fn open(location: &Location) -> Result<Bucket, BucketError> {
        Bucket::with_timing(location, Timing::default())
    }

    /// Opens a bucket for `kvctl`, which sends more requests at once, and retries them for minutes.
    /// `report` gets the reasons of long retries.
    ///
    /// # Errors
    /// As [`Bucket::open`].
    pub fn for_command(location: &Location, report: fn(&str)) -> Result<Bucket, BucketError> {
        Ok(Bucket {
            concurrency: MAX_CONNECTIONS,
            ..Bucket::with_timing(location, Timing::of_command(report))?
        })
    }

    fn with_timing(location: &Location, timing: Timing) -> Result<Bucket, BucketError> {
        let store: Arc<dyn Store> = match location {
            Location::Directory(root) => Arc::new(Directory::new(root, false)),
            Location::S3(url) => {
                let s3 = offload(|| S3::open(url, Box::new(|name| std::env::var(name).ok()), timing));
                let object = location.to_string();
                Arc::new(s3.map_err(|why| BucketError {
                    action: "use",
                    object,
                    cause: io::Error::other(why),
                })?)
            }
        };
        Ok(Bucket::of(location.clone(), store))
    }

    fn of(location: Location, store: Arc<dyn Store>) -> Bucket {
        let (concurrency, page_objects) = match location {
            Location::Directory(_) => (1, directory::PAGE_OBJECTS),
            Location::S3(_) => (NODE_REQUESTS, s3::PAGE_OBJECTS),
        };
        Bucket { location, store, concurrency, page_objects, budget: None }
    }

    /// Counts the buffers of uploads, and each [`Bucket::charge`], in the budget of a node.
    pub fn counted_in(self, budget: &Arc<Budget>) -> Bucket {
        Bucket { budget: Some(Arc::clone(budget)), ..self }
    }

    /// Counts memory that holds objects or their names, until the result is dropped.
    pub fn charge(&self, bytes: usize) -> Option<Charge> {
        self.budget.as_ref().map(|budget| budget.charge(Part::Archive).of(bytes))
    }

    /// Lets writes to a directory fail while the directory above it is missing, so that the objects
    /// for a share that is not mounted do not land on the local disk.
    pub fn needing_parent(mut self) -> Bucket {
        if let Location::Directory(root) = &self.location {
            self.store = Arc::new(Directory::new(root, true));
        }
        self
    }

    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Stores an object, and replaces one of that name.
    ///
    /// # Errors
    /// The object may or may not be stored.
    pub fn put(&self, name: &str, bytes: &[u8]) -> Result<(), BucketError> {
        let mut upload = self.upload(name)?;
        upload.append(bytes)?;
        upload.finish()
    }

    /// Begins an object of any size. The memory that it takes is bounded.
    ///
    /// # Errors
    /// The name is invalid, or the directory cannot be written.
    pub fn upload(&self, name: &str) -> Result<Upload, BucketError> {
        let new = check_name(name).and_then(|()| self.store.clone().create(name));
        let new = new.map_err(|cause| self.error("write", name, cause))?;
        Ok(Upload { new: Some(new), object: self.location.of(name), charge: self.charge(0) })
    }

    /// Begins to read an object.
    ///
    /// # Errors
    /// See [`BucketError::is_not_found`].
    pub fn get(&self, name: &str) -> Result<Download, BucketError> {
        let reader = check_name(name).and_then(|()| self.store.clone().get(name));
        let reader = reader.map_err(|cause| self.error("read", name, cause))?;
        Ok(Download { reader, object: self.location.of(name) })
    }

    /// Returns the objects whose names begin with `prefix`, at any depth, sorted by name. A
    /// directory that does not exist has none.
    ///
    /// # Errors
    /// The list would be incomplete.
    pub fn list(&self, prefix: &str) -> Result<Vec<Object>, BucketError> {
        self.list_after(prefix, "", usize::MAX)
    }

    /// Returns the first `limit` objects of [`Bucket::list`] whose names sort after `after`.
    ///
    /// # Errors
    /// The list would be incomplete.
    pub fn list_after(&self, prefix: &str, after: &str, limit: usize) -> Result<Vec<Object>, BucketError> {
        let objects = check_name(&format!("{prefix}x")).and_then(|()| self.store.list(prefix, after, limit));
        let mut objects = objects.map_err(|cause| self.error("list", prefix, cause))?;
        objects.shared_sort_by(|a, b| a.name.cmp(&b.name));
        objects.truncate(limit);
        Ok(objects)
    }

    /// Removes an object. It is no error if there is none.
    ///
    /// # Errors
    /// The object may or may not be removed.
    pub fn delete(&self, name: &str) -> Result<(), BucketError> {
        match check_name(name).and_then(|()| self.store.delete(name)) {
            Err(cause) if cause.kind() != io::ErrorKind::NotFound => Err(self.error("delete", name, cause)),
            _ => Ok(()),
        }
    }

    fn error(&self, action: &'static str, name: &str, cause: io::Error) -> BucketError {
        BucketError { action, object: self.location.of(name), cause }
    }
}

/// An object that is being written. It gets its name by [`Upload::finish`]. If it is dropped
/// before, or a write fails, nothing of it stays. It buffers small writes.
pub struct Upload {
    /// `None` after an error.
    new: Option<Box<dyn NewObject>>,
    charge: Option<Charge>,
    object: String,
}

impl Upload {
    /// Stores the object, and replaces one of that name.
    ///
    /// # Errors
    /// The object may or may not be stored.
    pub fn finish(mut self) -> Result<(), BucketError> {
        self.take()?.finish().map_err(|cause| self.error(cause))
    }

    fn append(&mut self, bytes: &[u8]) -> Result<(), BucketError> {
        let mut new = self.take()?;
        new.append(bytes).map_err(|cause| self.error(cause))?;
        if let Some(charge) = &mut self.charge {
            charge.set(new.held_bytes());
        }
        self.new = Some(new);
        Ok(())
    }

    fn take(&mut self) -> Result<Box<dyn NewObject>, BucketError> {
        self.new.take().ok_or_else(|| self.error(io::Error::other("an earlier write has failed")))
    }

    fn error(&self, cause: io::Error) -> BucketError {
        BucketError { action: "write", object: self.object.clone(), cause }
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.append(bytes)?;
        Ok(bytes.len())
    }

    /// Does nothing: no byte counts before [`Upload::finish`].
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The bytes of an object, buffered. It ends only at the end of the object: a download that breaks
/// off is an error.
pub struct Download {
    reader: Box<dyn Read + Send>,
    object: String,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let error = |cause| BucketError { action: "read", object: self.object.clone(), cause }.into();
        self.reader.read(buffer).map_err(error)
    }
}

/// Refuses names that would mean different things as a path and as a key.
fn check_name(name: &str) -> io::Result<()> {
    if name.split('/').any(|part| part.is_empty() || part.starts_with('.')) {
        return Err(io::Error::other("a part of the name is empty or begins with a dot"));
    }
    Ok(())
}
