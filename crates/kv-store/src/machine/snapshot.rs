//! The state on disk and on the wire: a header, checksummed blocks of records, and a trailer that
//! must add up.
//!
//! ```text
//!   "MOONKV" version u8 reserved u8
//!   block:   length u32 | crc32c u32 | payload            payload: kind u8, then records
//!     kind 1  header    applied_index, revision           (varints, the first block)
//!                       version 2: time
//!     kind 6  removals  the index in each place of the table    (version 2, the second block)
//!     kind 2  data      key, revision, value              ascending keys
//!     kind 5  keys      database u8, then type u8, key, revision, deadline, value
//!     kind 7  part      type u8, records of the large collection in the next key (version 3)
//!     kind 3  sessions  client_id, sequence, used, outcome ascending clients
//!     kind 4  trailer   keys, live_bytes, sessions, state_hash   (the last block)
//! ```
//!
//! Version 2 has kind 6, and kind 5 in place of kind 2. A state without a time, which is one
//! without databases and deadlines, is written in version 1, which the first release reads.
//! In both, keys ascend. Version 3 has collections: the value of a packed one is its records, and
//! that of a large one is empty. Version 4 has the keys in the order in which the store holds them,
//! by their hashes. It is written once the log has had effects, which all members then understand.
//!
//! A block's checksum is verified before its payload is looked at, and the trailer must agree with
//! what was read: a snapshot that is cut, damaged or from a state that does not hash to the same
//! value is refused as a whole.

use std::io;

use bytes::Bytes;
use kv_protocol::command::Outcome;
use kv_protocol::command::codec::{
    DecodeError, Reader, put_bytes, put_varint, take_byte, take_bytes, take_varint,
};
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::write::{MAX_KEY_BYTES, MAX_VALUE_BYTES};

use crate::keyspace::item::{Datum, Item};
use crate::keyspace::page::HeldValue;
use crate::keyspace::pin::Pin;
use crate::keyspace::removals::CELLS;
use crate::keyspace::sessions::SessionRecord;
use crate::keyspace::summary::Summary;
use crate::value::record::Records;
use crate::value::{Collection, Kind, Value};

/// First bytes of a snapshot, with the version of the format.
const MAGIC: [u8; 8] = *b"MOONKV\x01\0";

/// The same for a state with a time.
const MAGIC_2: [u8; 8] = *b"MOONKV\x02\0";

/// The same for one with collections.
const MAGIC_3: [u8; 8] = *b"MOONKV\x03\0";

/// The same for one whose keys do not ascend.
const MAGIC_4: [u8; 8] = *b"MOONKV\x04\0";

/// Type of a value that is no [`Kind`].
const TYPE_STRING: u8 = 1;

/// A block ends after about so many bytes.
const BLOCK_BYTES: usize = 8 << 10;

/// Sessions in one block; their outcomes may carry values.
const BLOCK_SESSIONS: usize = 1024;

/// No block is longer: one record beyond [`BLOCK_BYTES`], or a block of sessions.
const MAX_BLOCK_BYTES: usize = 2 * MAX_VALUE_BYTES + crate::keyspace::MAX_SESSION_BYTES + (1 << 20);

/// Most bytes read in one step: a damaged length does not make the reader take its word for memory.
const READ_STEP: usize = 64 << 10;

const KIND_HEADER: u8 = 1;
const KIND_DATA: u8 = 2;
const KIND_SESSIONS: u8 = 3;
const KIND_TRAILER: u8 = 4;
const KIND_KEYS: u8 = 5;
const KIND_REMOVALS: u8 = 6;
const KIND_PART: u8 = 7;

/// Why a snapshot was refused.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// It cannot be read to its end.
    #[error("cannot read snapshot: {0}")]
    Io(#[from] io::Error),
    /// It does not begin as a snapshot of this version.
    #[error("not a snapshot of this version: begins with {0:02x?}")]
    Foreign([u8; 8]),
    /// A block is not what was written.
    #[error("snapshot block {block} is damaged: {what}")]
    Damaged {
        /// Which block, from 0.
        block: u64,
        /// What is wrong.
        what: String,
    },
    /// The blocks are whole but do not add up to what the trailer says.
    #[error("snapshot does not add up: trailer says {expected}, contents are {found}")]
    Mismatch {
        /// From the trailer.
        expected: String,
        /// What was read.
        found: String,
    },
}

/// A state at one moment, readable while the state machine goes on.
#[derive(Debug)]
pub struct Frozen {
    pin: Pin,
    summary: Summary,
    /// See [`Removals`](crate::keyspace::removals::Removals).
    removals: Vec<u64>,
    has_effects: bool,
    /// It is written only once.
    pub(super) is_last: bool,
}

impl Frozen {
    pub(super) fn new(pin: Pin, summary: Summary, removals: Vec<u64>, has_effects: bool) -> Frozen {
        Frozen { pin, summary, removals, has_effects, is_last: false }
    }

    /// The counts at that moment.
    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// Writes the state out, a block at a time.
    ///
    /// # Errors
    /// Those of `sink`.
    pub fn write(&self, sink: &mut dyn io::Write) -> io::Result<()> {
        let time = self.pin.time();
        sink.write_all(match time {
            0 => &MAGIC,
            _ if self.has_effects => &MAGIC_4,
            _ => &MAGIC_2,
        })?;
        let mut block = vec![KIND_HEADER];
        put_varint(&mut block, self.summary.applied_index);
        put_varint(&mut block, self.summary.revision);
        if time > 0 {
            put_varint(&mut block, time);
        }
        write_block(sink, &block)?;
        if time > 0 {
            block = vec![KIND_REMOVALS];
            self.removals.iter().for_each(|index| put_varint(&mut block, *index));
            write_block(sink, &block)?;
        }

        let databases = if time == 0 { 1 } else { DATABASES };
        for database in 0..databases {
            self.write_keys(sink, database, time > 0)?;
        }

        let mut after: Option<u128> = None;
        loop {
            let records = self.pin.sessions_after(after, BLOCK_SESSIONS);
            let Some((last, _)) = records.last() else { break };
            after = Some(*last);
            block.clear();
            block.push(KIND_SESSIONS);
            for (client_id, record) in &records {
                block.extend_from_slice(&client_id.to_be_bytes());
                put_varint(&mut block, record.sequence);
                put_varint(&mut block, record.used);
                record.outcome.put(&mut block);
            }
            write_block(sink, &block)?;
        }

        block.clear();
        block.push(KIND_TRAILER);
        for count in trailer(&self.summary) {
            put_varint(&mut block, count);
        }
        write_block(sink, &block)
    }

    /// Writes the blocks of a database, in version 2 if the state `has_time`.
    fn write_keys(&self, sink: &mut dyn io::Write, database: u8, has_time: bool) -> io::Result<()> {
        let mut block = if has_time { vec![KIND_KEYS, database] } else { vec![KIND_DATA] };
        let empty = block.len();
        let mut result = Ok(());
        let mut write = |key: &[u8], revision, held: HeldValue<'_>| {
            if block.len() > empty && (block.len() >= BLOCK_BYTES || held.large().is_some()) {
                write_block(sink, &block)?;
                block.truncate(empty);
            }
            held.large().map_or(Ok(()), |collection| write_parts(sink, collection))?;
            block.extend(has_time.then(|| held.kind.map_or(TYPE_STRING, |kind| kind as u8)));
            put_bytes(&mut block, key);
            put_varint(&mut block, revision);
            if has_time {
                put_varint(&mut block, held.deadline);
            }
            if held.value.len() < BLOCK_BYTES {
                put_bytes(&mut block, held.value);
                return Ok(());
            }
            // It ends the block, and needs no copy.
            put_varint(&mut block, held.value.len() as u64);
            write_joined(sink, &block, held.value).map(|()| block.truncate(empty))
        };
        let visit = |key: &[u8], revision, held: HeldValue<'_>| {
            result = write(key, revision, held);
            result.is_ok()
        };
        if has_time && self.has_effects {
            self.pin.visit_stored(database, self.is_last, visit);
        } else {
            self.pin.visit_after(database, None, visit);
        }
        result.and_then(|()| if block.len() > empty { write_block(sink, &block) } else { Ok(()) })
    }
}

fn write_parts(sink: &mut dyn io::Write, collection: &Collection) -> io::Result<()> {
    let mut rank = 0;
    while rank < collection.len() {
        let part;
        (part, rank) = collection.part(rank, BLOCK_BYTES);
        write_joined(sink, &[KIND_PART, collection.kind() as u8], &part)?;
    }
    Ok(())
}

/// What the trailer states.
fn trailer(summary: &Summary) -> [u64; 4] {
    [summary.keys, summary.live_bytes, summary.sessions, summary.state_hash]
}

fn write_block(sink: &mut dyn io::Write, payload: &[u8]) -> io::Result<()> {
    write_joined(sink, payload, &[])
}

/// Writes a block whose payload is in two parts.
fn write_joined(sink: &mut dyn io::Write, first: &[u8], second: &[u8]) -> io::Result<()> {
    let length = u32::try_from(first.len() + second.len())
        .expect("a block is bounded by one record beyond its target");
    sink.write_all(&length.to_le_bytes())?;
    sink.write_all(&crc32c::crc32c_append(crc32c::crc32c(first), second).to_le_bytes())?;
    sink.write_all(first)?;
    sink.write_all(second)
}

/// What the first block states.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) applied_index: u64,
    pub(super) revision: u64,
    /// 0 in a snapshot of version 1.
    pub(super) time: u64,
    /// Whether it has version 3 or 4.
    pub(super) has_effects: bool,
}

/// A key of a snapshot, where it lies in its block.
pub(super) struct StoredKey<'a> {
    pub(super) database: u8,
    pub(super) key: &'a [u8],
    pub(super) revision: u64,
    pub(super) string: HeldValue<'a>,
}

/// The records of one block that are not keys.
#[derive(Debug, Default)]
pub(super) struct Block {
    /// The table of removals; empty in other blocks.
    pub(super) removals: Vec<u64>,
    pub(super) sessions: Vec<(u128, SessionRecord)>,
}

/// Reads a snapshot block by block.
pub(super) struct SnapshotReader<'a> {
    source: &'a mut dyn io::Read,
    header: Header,
    trailer: Option<[u64; 4]>,
    block: u64,
    last_key: Option<(u8, Vec<u8>)>,
    last_client: Option<u128>,
    /// The parts that wait for their key.
    large: Option<Collection>,
}

impl<'a> SnapshotReader<'a> {
    /// Reads the header.
    pub(super) fn open(source: &'a mut dyn io::Read) -> Result<SnapshotReader<'a>, SnapshotError> {
        let mut magic = [0; 8];
        source.read_exact(&mut magic)?;
        if ![MAGIC, MAGIC_2, MAGIC_3, MAGIC_4].contains(&magic) {
            return Err(SnapshotError::Foreign(magic));
        }
        let has_effects = magic >= MAGIC_3;
        let header = Header { applied_index: 0, revision: 0, time: 0, has_effects };
        let mut reader = SnapshotReader {
            source,
            header,
            trailer: None,
            block: 0,
            last_key: None,
            last_client: None,
            large: None,
        };
        let (kind, mut payload) = reader.payload()?;
        if kind != KIND_HEADER {
            return Err(reader.damaged(format!("kind {kind} where the header should be")));
        }
        let header = (|| {
            let applied_index = payload.varint()?;
            let revision = payload.varint()?;
            let time = if magic == MAGIC { 0 } else { payload.varint()? };
            Ok(Header { applied_index, revision, time, has_effects })
        })();
        let header = header.map_err(|error: DecodeError| reader.damaged(error))?;
        payload.finish().map_err(|error| reader.damaged(error))?;
        if header.time > 0 && header.applied_index == 0 {
            return Err(reader.damaged("a time without an entry"));
        }
        reader.header = header;
        Ok(reader)
    }

    pub(super) fn header(&self) -> Header {
        self.header
    }

    /// The next block of records, or nothing after the trailer. `load` gets the keys in it, and
    /// returns whether each is new.
    pub(super) fn next_block(
        &mut self,
        load: impl FnMut(StoredKey<'_>) -> bool,
    ) -> Result<Option<Block>, SnapshotError> {
        if self.trailer.is_some() {
            return Ok(None);
        }
        self.block += 1;
        let (kind, mut payload) = self.payload()?;
        let mut block = Block::default();
        match kind {
            KIND_DATA => self.read_keys(kind, 0, payload.rest(), load)?,
            KIND_KEYS if self.header.time > 0 => {
                let database = payload.byte().map_err(|error| self.damaged(error))?;
                if database >= DATABASES {
                    return Err(self.damaged(format!("database {database}")));
                }
                self.read_keys(kind, database, payload.rest(), load)?;
            }
            KIND_REMOVALS if self.header.time > 0 => {
                while payload.remaining() > 0 {
                    let index = payload.varint().map_err(|error| self.damaged(error))?;
                    block.removals.push(index);
                }
                let last = block.removals.iter().max().copied().unwrap_or(0);
                if block.removals.len() != CELLS || last > self.header.applied_index {
                    return Err(self.damaged("the table of removals is not one of this state"));
                }
            }
            KIND_PART => {
                let kind = payload.byte().and_then(Kind::of).map_err(|error| self.damaged(error))?;
                self.large.get_or_insert_with(|| Collection::large(kind)).extend(Records(payload.rest()));
            }
            KIND_SESSIONS => {
                while payload.remaining() > 0 {
                    let record = take_session(&mut payload).map_err(|error| self.damaged(error))?;
                    self.check_session(&record)?;
                    block.sessions.push(record);
                }
            }
            KIND_TRAILER => {
                let mut counts = [0; 4];
                for count in &mut counts {
                    *count = payload.varint().map_err(|error| self.damaged(error))?;
                }
                payload.finish().map_err(|error| self.damaged(error))?;
                self.trailer = Some(counts);
                return Ok(None);
            }
            kind => return Err(self.damaged(format!("unknown kind {kind}"))),
        }
        Ok(Some(block))
    }

    /// Compares what was read with the trailer.
    pub(super) fn verify(self, found: Summary) -> Result<(), SnapshotError> {
        let expected = self.trailer.expect("next_block gives nothing only after the trailer");
        let found = trailer(&found);
        if expected == found {
            return Ok(());
        }
        let show = |[keys, bytes, sessions, hash]: [u64; 4]| {
            format!("{keys} keys, {bytes} bytes, {sessions} sessions, hash {hash:016x}")
        };
        Err(SnapshotError::Mismatch { expected: show(expected), found: show(found) })
    }

    /// Reads one block and checks it, and gives its kind and what follows.
    fn payload(&mut self) -> Result<(u8, Reader), SnapshotError> {
        let mut word = [0; 4];
        self.source.read_exact(&mut word)?;
        let length = u32::from_le_bytes(word) as usize;
        self.source.read_exact(&mut word)?;
        let expected = u32::from_le_bytes(word);
        if length > MAX_BLOCK_BYTES {
            return Err(self.damaged(format!("length {length} exceeds {MAX_BLOCK_BYTES}")));
        }
        let mut payload = Vec::new();
        while payload.len() < length {
            let start = payload.len();
            payload.resize(length.min(start + READ_STEP), 0);
            self.source.read_exact(&mut payload[start..])?;
        }
        let found = crc32c::crc32c(&payload);
        if found != expected {
            return Err(self.damaged(format!("crc32c is {found:08x}, not {expected:08x}")));
        }
        let mut reader = Reader::new(Bytes::from(payload));
        let kind = reader.byte().map_err(|error| self.damaged(error))?;
        Ok((kind, reader))
    }

    /// Checks the keys of a block and passes them to `load`.
    fn read_keys(
        &mut self,
        kind: u8,
        database: u8,
        mut rest: &[u8],
        mut load: impl FnMut(StoredKey<'_>) -> bool,
    ) -> Result<(), SnapshotError> {
        let mut last = self.last_key.as_ref().map(|(database, key)| (*database, &key[..]));
        while !rest.is_empty() {
            let stored = take_key(kind, database, &mut rest).map_err(|error| self.damaged(error))?;
            let revision = stored.revision;
            let newest = self.header.revision;
            if revision == 0 || revision > newest {
                return Err(self.damaged(format!("revision {revision} is not in 1..={newest}")));
            }
            if !self.header.has_effects && last >= Some((database, stored.key)) {
                return Err(self.damaged("keys are not in ascending order"));
            }
            last = Some((database, stored.key));
            let is_new = match self.large.take() {
                None => load(stored),
                Some(mut large) => {
                    // No entry has allocated it.
                    large.take_allocated();
                    let item = Item { value: Value::Collection(large), deadline: stored.string.deadline };
                    load(StoredKey { string: HeldValue::of(&Datum { item, hash: None }), ..stored })
                }
            };
            if !is_new {
                return Err(self.damaged("a key comes twice"));
            }
        }
        self.last_key = last.map(|(database, key)| (database, key.to_vec()));
        Ok(())
    }

    fn check_session(&mut self, (client_id, record): &(u128, SessionRecord)) -> Result<(), SnapshotError> {
        if record.used == 0 || record.used > self.header.applied_index {
            return Err(self.damaged(format!("session used by entry {}", record.used)));
        }
        if self.last_client.is_some_and(|last| last >= *client_id) {
            return Err(self.damaged("sessions are not in ascending order"));
        }
        self.last_client = Some(*client_id);
        Ok(())
    }

    pub(super) fn damaged(&self, what: impl ToString) -> SnapshotError {
        SnapshotError::Damaged { block: self.block, what: what.to_string() }
    }
}

/// Takes a record of a block of this kind.
fn take_key<'a>(kind: u8, database: u8, rest: &mut &'a [u8]) -> Result<StoredKey<'a>, DecodeError> {
    let tag = if kind == KIND_KEYS { take_byte(rest)? } else { TYPE_STRING };
    let value_kind = (tag != TYPE_STRING).then(|| Kind::of(tag)).transpose()?;
    let key = take_bytes(rest, "key", MAX_KEY_BYTES)?;
    let revision = take_varint(rest)?;
    let deadline = if kind == KIND_KEYS { take_varint(rest)? } else { 0 };
    let value = take_bytes(rest, "value", MAX_VALUE_BYTES)?;
    Ok(StoredKey {
        database,
        key,
        revision,
        string: HeldValue { kind: value_kind, value, outline: None, deadline, hash: None, datum: None },
    })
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
