//! Writes many keys into a cluster that clients may use, for `import` and `restore`. Each source is
//! read twice.
//!
//! ```text
//!   first pass    Preflight   counts what the cluster cannot hold ──► refused: nothing is written
//!   second pass   Loader      gathers keys ──► Writer: each key whole, exactly once ──► Loaded
//! ```

mod error;
mod preflight;
mod report;
mod shared;
mod writer;

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use kv_client::Clerk;
use kv_protocol::command::backend::Capacity;
use kv_protocol::command::load::{Fate, Likeness};
use kv_protocol::command::{Call, Program};
use kv_store::keyspace::RESERVED_DATABASE;
use kv_values::value::Value;

pub use error::LoadError;
pub(crate) use kv_protocol::command::load::Expiry;
pub(crate) use preflight::{Preflight, Size};
pub use report::Loaded;
pub(crate) use report::Skip;
pub use report::counted;
pub(crate) use shared::write_shared;

use preflight::{has_expired, objection};
use report::Tally;
use writer::{Item, Writer};

/// Most keys that are gathered before they are sent, and most bytes of their names and values.
const KEYS: usize = 4096;
const BYTES: usize = 4 << 20;

/// The flags that `import` and `restore` share.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadFlags {
    /// Also into a cluster that has keys, which all stay as they are. Exit with 0 also if they have
    /// other values than those of the source
    #[arg(long, conflicts_with = "force")]
    pub keep_existing: bool,
    /// Accept a source that is known to lack keys
    #[arg(long)]
    pub(crate) partial: bool,
    /// Let the eviction policy make room for the keys. A full cluster ends the command otherwise
    #[arg(long)]
    pub(crate) evict: bool,
    /// Write the names of all keys that are left out to this new file
    #[arg(long, value_name = "FILE")]
    pub(crate) left_out: Option<PathBuf>,
}

/// What a load may do.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// Whether the keys of the source replace those of the cluster.
    pub replaces: bool,
    /// Whether keys that the cluster cannot hold are left out, and are no error.
    pub skips_others: bool,
    /// Whether it only reports what it would do.
    pub is_dry: bool,
    /// Whether the source may change while it is read.
    pub accepts_changes: bool,
    pub flags: LoadFlags,
}

impl Policy {
    /// For a node that loads its file before it serves clients. As Redis does, it evicts keys,
    /// and takes the file of one master of a Redis Cluster.
    pub fn at_start() -> Policy {
        let flags = LoadFlags { evict: true, partial: true, ..LoadFlags::default() };
        Policy { replaces: true, flags, ..Policy::default() }
    }

    /// For the first copy of a source that the cluster follows.
    pub(crate) fn of_copy(skips_others: bool) -> Policy {
        Policy { replaces: true, skips_others, ..Policy::default() }
    }
}

/// The second pass.
pub(crate) struct Loader<'a> {
    clerk: &'a Clerk,
    capacity: Capacity,
    policy: Policy,
    writer: Writer<'a>,
    /// See [`Source::copy`](kv_protocol::source::Source::copy).
    pub(crate) copy: Option<u64>,
    items: Vec<Item>,
    /// The `SET`s of keys that clients do not see.
    hidden: Vec<Call>,
    /// The size of `items` and `hidden` together.
    bytes: usize,
    tally: Tally,
}

impl Loader<'_> {
    /// Writes a key, unless it has expired or is to be left out. The arguments are those of
    /// [`Preflight::key`], with the value itself.
    ///
    /// # Errors
    /// The cluster does not take this key, or one before it.
    pub(crate) fn key(
        &mut self,
        database: u64,
        key: Bytes,
        value: Result<Value, &str>,
        expiry: Expiry,
    ) -> Result<(), LoadError> {
        if value.is_ok() && has_expired(&self.capacity, expiry) {
            return Ok(self.tally.skip(Skip::Expired, database, &key)?);
        }
        let size = value.as_ref().map(Size::of).map_err(|kind| *kind);
        match objection(&self.capacity, database, &key, size) {
            // The first pass has counted it.
            Some(_) if self.policy.skips_others => return Ok(self.tally.list("refused", database, &key)?),
            Some(reason) => return Err(self.partly(format!("the source has a new key {reason}"))),
            None => {}
        }
        let mut value = value.expect("other types meet an objection");
        if let Value::Collection(collection) = &mut value {
            let has_expired_fields = collection.has_expired_fields(self.capacity.time_ms);
            if has_expired_fields {
                collection.expire(self.capacity.time_ms);
            }
            if collection.is_empty() {
                return Ok(self.tally.skip(Skip::Expired, database, &key)?);
            }
            if has_expired_fields {
                self.tally.trim(database, &key)?;
            }
        }
        self.bytes += key.len() + value.len();
        self.items.push(Item { database: database as u8, key, value, expiry });
        self.send_if_full()
    }

    /// Writes a key that clients do not see, such as a loaded script.
    ///
    /// # Errors
    /// As [`Loader::key`].
    pub(crate) fn hidden(&mut self, key: Bytes, value: Bytes) -> Result<(), LoadError> {
        if !self.policy.is_dry {
            self.bytes += key.len() + value.len();
            let words = vec!["SET".into(), key, value];
            self.hidden.push(Call { database: RESERVED_DATABASE, words });
        }
        self.send_if_full()
    }

    /// Writes the last keys.
    ///
    /// # Errors
    /// As [`Loader::key`].
    pub(crate) fn finish(mut self) -> Result<Loaded, LoadError> {
        self.send()?;
        Ok(self.tally.finish()?)
    }

    /// The largest command that the cluster takes.
    pub(crate) fn command_bytes(&self) -> usize {
        self.capacity.command_bytes
    }

    fn send_if_full(&mut self) -> Result<(), LoadError> {
        if self.items.len() + self.hidden.len() < KEYS && self.bytes < BYTES { Ok(()) } else { self.send() }
    }

    fn send(&mut self) -> Result<(), LoadError> {
        let items = std::mem::take(&mut self.items);
        let hidden = std::mem::take(&mut self.hidden);
        self.bytes = 0;
        self.writer.copy = self.copy;
        if self.policy.is_dry {
            return Ok(self.predict(&items)?);
        }
        let clerk = self.clerk;
        let singly = |calls: Vec<Call>| {
            let programs = Vec::from_iter(calls.into_iter().map(Program::Single));
            clerk.repeat_until_done(&programs).map_err(LoadError::from)
        };
        self.write(&items)
            .and_then(|()| write_shared(clerk, self.command_bytes(), None, &hidden, singly))
            .map_err(|problem| self.partly(problem))
    }

    fn write(&mut self, items: &[Item]) -> Result<(), LoadError> {
        let mut present = Vec::new();
        for (item, fate) in items.iter().zip(self.writer.write(items)?) {
            match fate {
                Fate::Written => self.tally.loaded.keys += 1,
                Fate::Present => present.push(item),
                Fate::Expired => self.tally.skip(Skip::Expired, item.database.into(), &item.key)?,
                Fate::Redirected | Fate::Lost => unreachable!("the writer repeats a key that is {fate:?}"),
            }
        }
        for (item, likeness) in present.iter().zip(self.writer.compare(&present)?) {
            // A key that is missing by now has been deleted by a client.
            let skip = if likeness == Likeness::Same { Skip::Same } else { Skip::Different };
            self.tally.skip(skip, item.database.into(), &item.key)?;
        }
        Ok(())
    }

    /// Counts what [`Loader::write`] would do now.
    fn predict(&mut self, items: &[Item]) -> Result<(), String> {
        for (item, likeness) in items.iter().zip(self.writer.compare(&Vec::from_iter(items))?) {
            let database = item.database.into();
            match (likeness, self.policy.replaces) {
                (Likeness::Missing, _) | (Likeness::Same, true) => self.tally.loaded.keys += 1,
                (Likeness::Different, true) => self.tally.replace(database, &item.key)?,
                (Likeness::Same, false) => self.tally.skip(Skip::Same, database, &item.key)?,
                (Likeness::Different, false) => self.tally.skip(Skip::Different, database, &item.key)?,
            }
        }
        Ok(())
    }

    /// Adds to a problem of the second pass what the cluster has, and the next step.
    pub(crate) fn partly(&self, cause: impl Into<LoadError>) -> LoadError {
        let cause = Box::new(cause.into());
        let step = match *cause {
            LoadError::OutOfMemory(_) if !self.policy.flags.evict => {
                "raise the limit with CONFIG SET maxmemory, or add --evict. Then repeat the command"
            }
            _ => "repeat the command",
        };
        let force =
            if self.policy.replaces { "" } else { ", with --keep-existing if it asks for an empty cluster" };
        LoadError::Interrupted { cause, remedy: format!("{step}{force}") }
    }
}
