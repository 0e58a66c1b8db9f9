//! `BlindEntry`: an entry whose [effects](kv_protocol::command::effect) only set strings and remove
//! keys, as most do. Such blind writes depend on nothing that a key holds. So they need no write
//! batch, and their keys and values are read where they lie in the entry.

use std::cmp::Reverse;

use kv_protocol::command::codec::{take_byte, take_bytes, take_varint};
use kv_protocol::command::position::hash;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::write::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use smallvec::SmallVec;

use crate::keyspace::key::HashedKey;

/// The first byte of an entry with effects, and the tags of effects. No release changes them.
const EFFECTS: u8 = 3;
const SET: u8 = 1;
const REMOVE: u8 = 5;
const RECEIPT: u8 = 12;
const AUTHOR: u8 = 13;

#[derive(Debug)]
pub(super) struct BlindEntry {
    pub(super) time: Option<u64>,
    /// The last write of each key, by databases and keys: watches report them in this order.
    pub(super) writes: SmallVec<[BlindWrite; 1]>,
    /// A request ID and its answers.
    pub(super) receipt: Option<(u64, Span)>,
    pub(super) author: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct BlindWrite {
    pub(super) database: u8,
    key: Span,
    pub(super) hash: u64,
    /// `None` removes the key.
    pub(super) value: Option<Span>,
    pub(super) deadline: u64,
}

/// A part of an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    start: u16,
    end: u16,
}

impl BlindEntry {
    /// Returns `None` for an entry that has other effects, is malformed, or is too long for spans.
    #[inline]
    pub(super) fn read(entry: &[u8]) -> Option<BlindEntry> {
        let length = u16::try_from(entry.len()).ok()?;
        let mut cursor = Cursor { rest: entry.strip_prefix(&[EFFECTS])?, length };
        let time = Some(cursor.number()?).filter(|time| *time > 0);
        let mut blind = BlindEntry { time, writes: SmallVec::new(), receipt: None, author: None };
        while !cursor.rest.is_empty() {
            // Only an author follows a receipt, and nothing follows an author.
            match (cursor.byte()?, blind.receipt, blind.author) {
                (tag @ (SET | REMOVE), None, None) => blind.writes.push(cursor.write(tag)?),
                (RECEIPT, None, None) => blind.receipt = Some((cursor.number()?, cursor.span(usize::MAX)?)),
                (AUTHOR, _, None) => blind.author = Some(cursor.number()?),
                _ => return None,
            }
        }
        if blind.writes.len() > 1 {
            blind.writes.sort_unstable_by_key(|it| (it.database, it.key.of(entry), Reverse(it.key.start)));
            blind.writes.dedup_by_key(|it| (it.database, it.key.of(entry)));
        }
        for write in &mut blind.writes {
            write.hash = hash(write.key.of(entry));
        }
        Some(blind)
    }
}

impl BlindWrite {
    #[inline]
    pub(super) fn key<'a>(&self, entry: &'a [u8]) -> HashedKey<'a> {
        HashedKey { bytes: self.key.of(entry), hash: self.hash }
    }
}

impl Span {
    #[inline]
    pub(super) fn of(self, entry: &[u8]) -> &[u8] {
        &entry[usize::from(self.start)..usize::from(self.end)]
    }
}

/// The unread part of an entry of `length` bytes.
struct Cursor<'a> {
    rest: &'a [u8],
    length: u16,
}

impl Cursor<'_> {
    /// Reads a write, still without its hash: a later effect may need a write batch.
    #[inline]
    fn write(&mut self, tag: u8) -> Option<BlindWrite> {
        let database = self.byte().filter(|database| *database < DATABASES)?;
        let key = self.span(MAX_KEY_BYTES)?;
        let mut write = BlindWrite { database, key, hash: 0, value: None, deadline: 0 };
        if tag == SET {
            write.deadline = self.number()?;
            write.value = Some(self.span(MAX_VALUE_BYTES)?);
        }
        Some(write)
    }

    #[inline]
    fn byte(&mut self) -> Option<u8> {
        take_byte(&mut self.rest).ok()
    }

    #[inline]
    fn number(&mut self) -> Option<u64> {
        take_varint(&mut self.rest).ok()
    }

    #[inline]
    fn span(&mut self, limit: usize) -> Option<Span> {
        let bytes = take_bytes(&mut self.rest, "bytes", limit).ok()?;
        let end = self.length - self.rest.len() as u16;
        Some(Span { start: end - bytes.len() as u16, end })
    }
}
