//! The words of the commands with which `kvctl` loads keys. Each write is a transaction of a
//! clerk, so its session has it executed exactly once.
//!
//! ```text
//!   LOAD mode key entries                           writes whole keys; returns their Fates
//!   LOADPART key stage type records [NEW] [EVICT]   adds to a staged collection; 0 if it is lost
//!   LOADDROP key stage                              removes a staged collection
//!   LOADCHECK key length rank entry                 compares a part of a value; a Likeness
//! ```
//!
//! `key` chooses the shard. A staged collection is a [reserved key](super::reserved) of that shard.

use super::call::database;
use super::codec::{DecodeError, put_bytes, put_varint, take_byte, take_bytes, take_varint};
use super::edit::Kind;
use super::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

/// The TTL of a staged collection after its last part, in milliseconds.
pub const STAGE_TTL_MS: u64 = 60_000;

/// A bit of `mode`: keys that exist are replaced.
pub const REPLACE: u8 = 1;

/// A bit of `mode`: the eviction policy may make room. Otherwise a full store answers [`NO_ROOM`].
pub const EVICT: u8 = 2;

pub const NO_ROOM: &str = "OOM the keys do not fit into max_memory";

/// One key of a `LOAD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    pub database: u8,
    pub key: &'a [u8],
    pub expiry: Expiry,
    pub content: Content<'a>,
}

/// When a key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// It has no TTL.
    Never,
    /// At this time, in milliseconds since 1970.
    At(u64),
    /// After this TTL in milliseconds, counted from the write.
    After(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content<'a> {
    String(&'a [u8]),
    /// The packed records of a collection.
    Records(Kind, &'a [u8]),
    /// The number of a staged collection, which is gone afterwards.
    Staged(u64),
}

/// What a `LOAD` has done with an entry. Its reply has one such byte for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Written = 1,
    /// The key exists, and stays as it is.
    Present = 2,
    Expired = 3,
    /// The shard does not serve the slot of the key now.
    Redirected = 4,
    /// The staged collection has expired, or is in the shard that had the slot before.
    Lost = 5,
}

/// What a key holds, compared with the value of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Likeness {
    Missing = 0,
    /// The values are equal, and both have a TTL or neither has.
    Same = 1,
    Different = 2,
}

impl Fate {
    pub fn of(byte: u8) -> Option<Fate> {
        let all = [Fate::Written, Fate::Present, Fate::Expired, Fate::Redirected, Fate::Lost];
        all.into_iter().find(|fate| *fate as u8 == byte)
    }
}

impl<'a> Entry<'a> {
    /// Appends its binary form.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.push(self.database);
        put_bytes(out, self.key);
        let (tag, time) = match self.expiry {
            Expiry::Never => (0, 0),
            Expiry::At(time) => (1, time),
            Expiry::After(time) => (2, time),
        };
        out.push(tag);
        put_varint(out, time);
        match self.content {
            Content::String(value) => {
                out.push(0);
                put_bytes(out, value);
            }
            Content::Records(kind, records) => {
                out.extend([1, kind as u8]);
                put_bytes(out, records);
            }
            Content::Staged(stage) => {
                out.push(2);
                put_varint(out, stage);
            }
        }
    }

    /// Reads entries that stand one after the other.
    pub fn take_all(mut bytes: &'a [u8]) -> Result<Vec<Entry<'a>>, DecodeError> {
        std::iter::from_fn(|| (!bytes.is_empty()).then(|| Entry::take(&mut bytes))).collect()
    }

    fn take(rest: &mut &'a [u8]) -> Result<Entry<'a>, DecodeError> {
        Ok(Entry {
            database: database(take_byte(rest)?)?,
            key: take_bytes(rest, "key", MAX_KEY_BYTES)?,
            expiry: match (take_byte(rest)?, take_varint(rest)?) {
                (0, _) => Expiry::Never,
                (1, time) => Expiry::At(time),
                (2, time) => Expiry::After(time),
                (tag, _) => return Err(DecodeError::Tag { what: "expiry", tag }),
            },
            content: match take_byte(rest)? {
                0 => Content::String(take_bytes(rest, "value", MAX_VALUE_BYTES)?),
                1 => Content::Records(Kind::of(take_byte(rest)?)?, take_bytes(rest, "records", usize::MAX)?),
                2 => Content::Staged(take_varint(rest)?),
                tag => return Err(DecodeError::Tag { what: "content", tag }),
            },
        })
    }
}
