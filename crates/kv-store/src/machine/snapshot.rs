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
//! A block's checksum is verified before its records are read, and the trailer must agree with
//! what was read: a snapshot that is cut, damaged or from a state that does not hash to the same
//! value is refused as a whole.
//!
//! In the order of the hashes, writing needs no lookups, and threads can pack the blocks into pages
//! without a lock. The cost is that a starting node must sort the keys that have a TTL.

pub(super) mod parcel;

use std::io;

use kv_protocol::command::codec::{put_bytes, put_varint};
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_values::value::Collection;

use crate::keyspace::page::HeldValue;
use crate::keyspace::pin::Pin;
use crate::keyspace::sessions::SessionRecord;
use crate::keyspace::summary::Summary;

/// First bytes of a snapshot, with the version of the format.
const MAGIC: [u8; 8] = *b"MOONKV\x01\0";

/// First bytes of a snapshot in format 2: the state has a time.
const MAGIC_2: [u8; 8] = *b"MOONKV\x02\0";

/// First bytes of a snapshot in format 3: the state has collections.
const MAGIC_3: [u8; 8] = *b"MOONKV\x03\0";

/// First bytes of a snapshot in format 4: the keys are not sorted.
const MAGIC_4: [u8; 8] = *b"MOONKV\x04\0";

/// Type of a value that is no [`Kind`](kv_values::value::Kind).
const TYPE_STRING: u8 = 1;

/// The approximate size of a block.
const BLOCK_BYTES: usize = 8 << 10;

/// Sessions in one block; their outcomes may carry values.
const BLOCK_SESSIONS: usize = 1024;

/// No block is longer: one record beyond [`BLOCK_BYTES`], or a block of sessions.
const MAX_BLOCK_BYTES: usize = 2 * MAX_VALUE_BYTES + crate::keyspace::MAX_SESSION_BYTES + (1 << 20);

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

impl SnapshotError {
    pub(super) fn damaged(block: u64, what: impl ToString) -> SnapshotError {
        SnapshotError::Damaged { block, what: what.to_string() }
    }
}

/// A state at one moment, readable while the state machine goes on.
#[derive(Debug)]
pub struct Frozen {
    pin: Pin,
    summary: Summary,
    /// See [`Removals`](crate::keyspace::removals::Removals).
    removals: Vec<u64>,
    sessions: Vec<(u128, SessionRecord)>,
    has_effects: bool,
    /// It is written only once.
    pub(super) is_last: bool,
}

impl Frozen {
    pub(super) fn new(
        pin: Pin,
        summary: Summary,
        removals: Vec<u64>,
        sessions: Vec<(u128, SessionRecord)>,
        has_effects: bool,
    ) -> Frozen {
        Frozen { pin, summary, removals, sessions, has_effects, is_last: false }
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

        let mut sessions = Vec::from_iter(&self.sessions);
        sessions.sort_unstable_by_key(|(client_id, _)| *client_id);
        for records in sessions.chunks(BLOCK_SESSIONS) {
            block.clear();
            block.push(KIND_SESSIONS);
            for (client_id, record) in records {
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
            let value = held.value;
            if value.len() < BLOCK_BYTES {
                put_bytes(&mut block, value);
                return Ok(());
            }
            // It ends the block, and needs no copy.
            put_varint(&mut block, value.len() as u64);
            write_joined(sink, &block, value).map(|()| block.truncate(empty))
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

/// Compares what was read with the trailer.
pub(super) fn verify(expected: [u64; 4], found: &Summary) -> Result<(), SnapshotError> {
    let found = trailer(found);
    if expected == found {
        return Ok(());
    }
    let show = |[keys, bytes, sessions, hash]: [u64; 4]| {
        format!("{keys} keys, {bytes} bytes, {sessions} sessions, hash {hash:016x}")
    };
    Err(SnapshotError::Mismatch { expected: show(expected), found: show(found) })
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
