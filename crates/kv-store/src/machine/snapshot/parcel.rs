//! `Parcel`: consecutive blocks of a snapshot as they were read. Any thread verifies and unpacks it
//! into `Unpacked`, which the state takes with little work.

use std::io::{self, Read};
use std::ops::Range;

use bytes::Bytes;
use kv_protocol::command::codec::{DecodeError, Reader, take_byte, take_bytes, take_varint};
use kv_protocol::command::edit::Edit;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::write::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use kv_protocol::command::{Outcome, position};
use kv_values::tunable::Tunable;
use kv_values::value::record::Records;
use kv_values::value::{Collection, Kind, Value};

use super::{
    KIND_DATA, KIND_HEADER, KIND_KEYS, KIND_PART, KIND_REMOVALS, KIND_SESSIONS, KIND_TRAILER, MAGIC, MAGIC_2,
    MAGIC_3, MAGIC_4, MAX_BLOCK_BYTES, SnapshotError, TYPE_STRING,
};
use crate::keyspace::database::Share;
use crate::keyspace::item::{Datum, Item};
use crate::keyspace::page::{Held, HeldValue};
use crate::keyspace::removals::CELLS;
use crate::keyspace::sessions::SessionRecord;
use crate::keyspace::table::Pages;
use crate::machine::share::share;

/// The size at which a parcel ends, unless that is within a large collection.
pub(in crate::machine) const PARCEL_BYTES: Tunable = Tunable::new(256 << 10, &[1 << 10, 1, 256 << 10]);

/// At this multiple of [`PARCEL_BYTES`], a parcel ends even within a large collection.
const CUT_FACTOR: usize = 16;

/// What is wrong with a block.
type Damage = Box<dyn std::error::Error>;

/// What the first block states.
#[derive(Clone, Copy, Debug)]
pub(in crate::machine) struct Header {
    pub(in crate::machine) applied_index: u64,
    pub(in crate::machine) revision: u64,
    /// 0 in a snapshot of version 1.
    pub(in crate::machine) time: u64,
    /// Whether it has version 3 or 4.
    pub(in crate::machine) has_effects: bool,
}

/// See the module's documentation.
#[derive(Default)]
pub(in crate::machine) struct Parcel {
    first_block: u64,
    payloads: Vec<u8>,
    /// The place of each block in `payloads`, and its checksum.
    blocks: Vec<(Range<usize>, u32)>,
    /// The [`Unpacked::unfinished`] of the parcel before.
    pub(in crate::machine) unfinished: Option<Collection>,
}

/// The contents of a parcel.
#[derive(Default)]
pub(in crate::machine) struct Unpacked {
    pub(in crate::machine) first_block: u64,
    /// The size of the parcel.
    pub(in crate::machine) bytes: usize,
    /// The keys and values, by database.
    pub(in crate::machine) pages: Vec<(u8, Pages)>,
    /// The database of each key, its place in `names`, and its share.
    keys: Vec<(u8, Range<usize>, Share)>,
    names: Vec<u8>,
    /// The table of removals, or nothing.
    pub(in crate::machine) removals: Vec<u64>,
    pub(in crate::machine) sessions: Vec<(u128, SessionRecord)>,
    pub(in crate::machine) trailer: Option<[u64; 4]>,
    /// The beginning of a collection whose key is in a later parcel.
    pub(in crate::machine) unfinished: Option<Collection>,
}

/// The records of a large collection, gathered as edits for a bulk load.
struct Parts {
    kind: Kind,
    edits: Vec<u8>,
    records: usize,
}

struct Unpacker {
    header: Header,
    unpacked: Unpacked,
    parts: Option<Parts>,
}

impl Header {
    /// Reads the beginning of a snapshot. Block 1 follows.
    pub(in crate::machine) fn read(source: &mut dyn io::Read) -> Result<Header, SnapshotError> {
        let mut magic = [0; 8];
        source.read_exact(&mut magic)?;
        if ![MAGIC, MAGIC_2, MAGIC_3, MAGIC_4].contains(&magic) {
            return Err(SnapshotError::Foreign(magic));
        }
        let mut parcel = Parcel::default();
        parcel.read_block(source)?;
        let header = parcel.verified(0).and_then(|(kind, payload)| Header::decode(magic, kind, payload));
        header.map_err(|what| SnapshotError::damaged(0, what))
    }

    fn decode(magic: [u8; 8], kind: u8, payload: &[u8]) -> Result<Header, Damage> {
        if kind != KIND_HEADER {
            return Err(format!("kind {kind} where the header should be").into());
        }
        let mut payload = Reader::new(Bytes::copy_from_slice(payload));
        let applied_index = payload.varint()?;
        let revision = payload.varint()?;
        let time = if magic == MAGIC { 0 } else { payload.varint()? };
        payload.finish()?;
        if time > 0 && applied_index == 0 {
            return Err("a time without an entry".into());
        }
        Ok(Header { applied_index, revision, time, has_effects: magic >= MAGIC_3 })
    }
}

impl Parcel {
    /// Reads blocks, and nothing after the trailer.
    pub(in crate::machine) fn read(
        source: &mut dyn io::Read,
        first_block: u64,
    ) -> Result<Parcel, SnapshotError> {
        let usual = PARCEL_BYTES.get();
        let mut parcel =
            Parcel { first_block, payloads: Vec::with_capacity(usual + usual / 8), ..Parcel::default() };
        while !parcel.is_last() && parcel.bytes() < if parcel.is_cut() { CUT_FACTOR * usual } else { usual } {
            parcel.read_block(source)?;
        }
        Ok(parcel)
    }

    fn read_block(&mut self, source: &mut dyn io::Read) -> Result<(), SnapshotError> {
        let mut words = [[0; 4]; 2];
        source.read_exact(words.as_flattened_mut())?;
        let [length, checksum] = words.map(u32::from_le_bytes);
        if !(1..=MAX_BLOCK_BYTES).contains(&(length as usize)) {
            let what = format!("length {length} is not in 1..={MAX_BLOCK_BYTES}");
            return Err(SnapshotError::damaged(self.next_block(), what));
        }
        let start = self.payloads.len();
        // The buffer grows with the bytes that arrive, so a damaged length takes no memory.
        let read = source.take(length.into()).read_to_end(&mut self.payloads)?;
        if read < length as usize {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        self.blocks.push((start..start + read, checksum));
        Ok(())
    }

    pub(in crate::machine) fn bytes(&self) -> usize {
        self.payloads.len()
    }

    pub(in crate::machine) fn next_block(&self) -> u64 {
        self.first_block + self.blocks.len() as u64
    }

    pub(in crate::machine) fn is_last(&self) -> bool {
        self.ends_with(KIND_TRAILER)
    }

    /// Whether it ends within a large collection.
    pub(in crate::machine) fn is_cut(&self) -> bool {
        self.ends_with(KIND_PART)
    }

    /// The kind is not verified yet, and only decides where a parcel ends.
    fn ends_with(&self, kind: u8) -> bool {
        self.blocks.last().is_some_and(|(span, _)| self.payloads[span.start] == kind)
    }

    /// Returns the kind of a block, and what follows it.
    fn verified(&self, index: usize) -> Result<(u8, &[u8]), Damage> {
        let (span, expected) = self.blocks[index].clone();
        let payload = &self.payloads[span];
        let found = crc32c::crc32c(payload);
        if found != expected {
            return Err(format!("crc32c is {found:08x}, not {expected:08x}").into());
        }
        Ok((payload[0], &payload[1..]))
    }

    pub(in crate::machine) fn unpack(mut self, header: Header) -> Result<Unpacked, SnapshotError> {
        let unfinished = self.unfinished.take();
        let unpacked = Unpacked {
            first_block: self.first_block,
            bytes: self.bytes(),
            unfinished,
            ..Unpacked::default()
        };
        let mut unpacker = Unpacker { header, unpacked, parts: None };
        for index in 0..self.blocks.len() {
            let added = self.verified(index).and_then(|(kind, payload)| unpacker.add_block(kind, payload));
            added.map_err(|what| SnapshotError::damaged(self.first_block + index as u64, what))?;
        }
        let unfinished = unpacker.take_collection();
        Ok(Unpacked { unfinished, ..unpacker.unpacked })
    }
}

impl Unpacked {
    /// Returns the database, the name and the share of each key.
    pub(in crate::machine) fn keys(&self) -> impl Iterator<Item = (u8, &[u8], &Share)> {
        self.keys.iter().map(|(database, name, share)| (*database, &self.names[name.clone()], share))
    }

    fn add_key(&mut self, database: u8, key: &[u8], revision: u64, value: HeldValue<'_>) {
        let share = share(database, key, revision, value);
        if self.pages.last().is_none_or(|(last, _)| *last != database) {
            self.pages.push((database, Pages::default()));
        }
        let (_, pages) = self.pages.last_mut().expect("the database has its pages");
        let string = Some(HeldValue { hash: Some(share.hash), ..value });
        pages.push(position::hash(key), key, &Held { revision, string });
        self.keys.push((database, self.names.len()..self.names.len() + key.len(), share));
        self.names.extend_from_slice(key);
    }
}

impl Unpacker {
    fn add_block(&mut self, kind: u8, mut payload: &[u8]) -> Result<(), Damage> {
        match kind {
            KIND_DATA => self.add_keys(kind, 0, payload)?,
            KIND_KEYS if self.header.time > 0 => {
                let database = take_byte(&mut payload)?;
                if database >= DATABASES {
                    return Err(format!("database {database}").into());
                }
                self.add_keys(kind, database, payload)?;
            }
            KIND_REMOVALS if self.header.time > 0 => {
                let removals = &mut self.unpacked.removals;
                while !payload.is_empty() {
                    removals.push(take_varint(&mut payload)?);
                }
                if removals.len() != CELLS || removals.iter().any(|index| *index > self.header.applied_index)
                {
                    return Err("the table of removals is not one of this state".into());
                }
            }
            KIND_PART => {
                let kind = Kind::of(take_byte(&mut payload)?)?;
                self.add_part(kind, Records(payload));
            }
            KIND_SESSIONS => {
                let mut payload = Reader::new(Bytes::copy_from_slice(payload));
                while payload.remaining() > 0 {
                    let (client_id, record) = take_session(&mut payload)?;
                    if !(1..=self.header.applied_index).contains(&record.used) {
                        return Err(format!("session used by entry {}", record.used).into());
                    }
                    self.unpacked.sessions.push((client_id, record));
                }
            }
            KIND_TRAILER => {
                let mut payload = Reader::new(Bytes::copy_from_slice(payload));
                for count in self.unpacked.trailer.insert([0; 4]) {
                    *count = payload.varint()?;
                }
                payload.finish()?;
            }
            kind => return Err(format!("unknown kind {kind}").into()),
        }
        Ok(())
    }

    fn add_keys(&mut self, kind: u8, database: u8, mut rest: &[u8]) -> Result<(), Damage> {
        while !rest.is_empty() {
            let (key, revision, value) = take_key(kind, &mut rest)?;
            let newest = self.header.revision;
            if revision == 0 || revision > newest {
                return Err(format!("revision {revision} is not in 1..={newest}").into());
            }
            match self.take_collection() {
                None => self.unpacked.add_key(database, key, revision, value),
                Some(mut large) => {
                    // No entry has allocated it.
                    large.take_allocated();
                    let item = Item { value: Value::Collection(large), deadline: value.deadline };
                    self.unpacked.add_key(
                        database,
                        key,
                        revision,
                        HeldValue::of(&Datum { item, hash: None }),
                    );
                }
            }
        }
        Ok(())
    }

    fn add_part(&mut self, kind: Kind, records: Records<'_>) {
        // A bulk load needs the memory of a collection twice, so only its first parcel gets one.
        if let Some(unfinished) = &mut self.unpacked.unfinished {
            return unfinished.extend(records);
        }
        let parts = self.parts.get_or_insert(Parts { kind, edits: Vec::new(), records: 0 });
        for (field, value) in records {
            Edit::addition(parts.kind, parts.records, field, value).put(&mut parts.edits);
            parts.records += 1;
        }
    }

    /// Returns what the parts since the last key have.
    fn take_collection(&mut self) -> Option<Collection> {
        let gathered = self.parts.take().map(|parts| Collection::large_of(parts.kind, &parts.edits));
        gathered.or_else(|| self.unpacked.unfinished.take())
    }
}

/// Takes a record of a block of this kind: the key, its revision and its value.
fn take_key<'a>(kind: u8, rest: &mut &'a [u8]) -> Result<(&'a [u8], u64, HeldValue<'a>), DecodeError> {
    let tag = if kind == KIND_KEYS { take_byte(rest)? } else { TYPE_STRING };
    let value_kind = (tag != TYPE_STRING).then(|| Kind::of(tag)).transpose()?;
    let key = take_bytes(rest, "key", MAX_KEY_BYTES)?;
    let revision = take_varint(rest)?;
    let deadline = if kind == KIND_KEYS { take_varint(rest)? } else { 0 };
    let value = take_bytes(rest, "value", MAX_VALUE_BYTES)?;
    Ok((key, revision, HeldValue { kind: value_kind, ..HeldValue::string(value, deadline) }))
}

fn take_session(payload: &mut Reader) -> Result<(u128, SessionRecord), DecodeError> {
    let client_id = payload.wide()?;
    let sequence = payload.varint()?;
    let used = payload.varint()?;
    let outcome = match Outcome::take(payload)? {
        Outcome::Swapped { swapped, current } => {
            Outcome::Swapped { swapped, current: current.map(|value| Bytes::copy_from_slice(&value)) }
        }
        Outcome::Stored { stored, previous } => {
            Outcome::Stored { stored, previous: previous.map(|value| Bytes::copy_from_slice(&value)) }
        }
        outcome => outcome,
    };
    Ok((client_id, SessionRecord { sequence, used, outcome }))
}
