//! Effects: what the log holds of a write. The leader executes the command, and all nodes apply its
//! effects.
//!
//! ```text
//!   3 | time (ms; 0 leaves the time as it is) | effect | effect | ...       since version 7
//! ```
//!
//! An effect keeps its meaning for ever. A new kind needs a new version of the application.

use bytes::Bytes;
use smallvec::SmallVec;

use super::call::take_database;
use super::codec::{DecodeError, Reader, put_bytes, put_optional, put_varint};
use super::edit::{Edit, Kind};
use super::events::Message;
use super::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use super::write::{Outcome, Session};

/// First byte of an entry with effects.
pub(super) const EFFECTS: u8 = 3;

/// The effects of one entry, in order. Most have one, and a receipt if they were forwarded.
pub type Effects = SmallVec<[Effect; 2]>;

/// One change of the state. A `deadline` is a time in milliseconds since 1970, or 0 for no expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Sets a string.
    Set { database: u8, key: Bytes, value: Bytes, deadline: u64 },
    /// Overwrites a part of a string, which is first filled with zeros up to `offset`.
    Patch { database: u8, key: Bytes, offset: usize, bytes: Bytes },
    /// Changes the deadline of a key that exists.
    Expire { database: u8, key: Bytes, deadline: u64 },
    /// Sets a key to what another one holds, with its deadline.
    Copy { database: u8, key: Bytes, from_database: u8, from: Bytes },
    /// Removes a key.
    Remove { database: u8, key: Bytes },
    /// Removes all keys of a database that clients see.
    Flush { database: u8 },
    /// Notes the outcome of a clerk's write.
    Remember(Box<Remembered>),
    /// Makes [edits](Edit) to a collection. An empty one does not exist.
    Edit { database: u8, key: Bytes, kind: Kind, edits: Bytes },
    /// Exchanges the keys of two databases that clients see.
    Swap { one: u8, other: u8 },
    /// Gives a message to the subscribers of all nodes.
    Message(Message),
    /// Gives a blocked client its encoded reply. An empty one has it ask again.
    Served { request_id: u64, reply: Bytes },
    /// The same for a reply that has taken something, since version 8. A
    /// [reserved key](super::reserved::reply_key) holds it until the deadline.
    Kept { request_id: u64, reply: Bytes, deadline: u64 },
    /// Gives the node that has forwarded a batch the encoded answers since its last receipt.
    /// Only an author follows it.
    Receipt { request_id: u64, answers: Bytes },
    /// Names the connection that has made the entry and wants no invalidations for it. It is last.
    Author(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remembered {
    pub session: Session,
    pub outcome: Outcome,
    /// The value of the outcome is the one that this key of the first database held before the
    /// entry.
    pub value_of: Option<Bytes>,
}

/// Begins an entry. Its effects follow until its end.
pub fn put_header(out: &mut Vec<u8>, time: Option<u64>) {
    out.push(EFFECTS);
    put_varint(out, time.unwrap_or(0));
}

/// Reads an entry after its first byte.
pub(super) fn take_entry(mut reader: Reader) -> Result<(Option<u64>, Effects), DecodeError> {
    let time = Some(reader.varint()?).filter(|time| *time > 0);
    Ok((time, take_rest(reader)?))
}

/// Reads effects that stand one after the other.
pub fn take_all(bytes: Bytes) -> Result<Effects, DecodeError> {
    take_rest(Reader::new(bytes))
}

#[inline]
fn take_rest(mut reader: Reader) -> Result<Effects, DecodeError> {
    let mut effects = Effects::new();
    while reader.remaining() > 0 {
        effects.push(Effect::take(&mut reader)?);
    }
    Ok(effects)
}

impl Effect {
    /// The key that it changes, with its database.
    pub fn key(&self) -> Option<(u8, &Bytes)> {
        match self {
            Effect::Set { database, key, .. }
            | Effect::Patch { database, key, .. }
            | Effect::Expire { database, key, .. }
            | Effect::Copy { database, key, .. }
            | Effect::Edit { database, key, .. }
            | Effect::Remove { database, key } => Some((*database, key)),
            _ => None,
        }
    }

    /// Whether it may make the data larger.
    pub fn adds_data(&self) -> bool {
        match self {
            Effect::Set { .. } | Effect::Patch { .. } | Effect::Expire { .. } | Effect::Copy { .. } => true,
            Effect::Edit { edits, .. } => {
                Edit::all(edits).any(|edit| matches!(edit, Ok(Edit::Put { .. } | Edit::Insert { .. })))
            }
            _ => false,
        }
    }

    pub fn put(&self, out: &mut Vec<u8>) {
        let mut begin = |tag: u8, database: &u8, key: &Bytes, more: usize| {
            out.reserve(key.len() + more + 32);
            out.extend_from_slice(&[tag, *database]);
            put_bytes(out, key);
        };
        match self {
            Effect::Set { database, key, value, deadline } => {
                begin(1, database, key, value.len());
                put_varint(out, *deadline);
                put_bytes(out, value);
            }
            Effect::Patch { database, key, offset, bytes } => {
                begin(2, database, key, bytes.len());
                put_varint(out, *offset as u64);
                put_bytes(out, bytes);
            }
            Effect::Expire { database, key, deadline } => {
                begin(3, database, key, 0);
                put_varint(out, *deadline);
            }
            Effect::Copy { database, key, from_database, from } => {
                begin(4, database, key, from.len());
                out.push(*from_database);
                put_bytes(out, from);
            }
            Effect::Remove { database, key } => begin(5, database, key, 0),
            Effect::Flush { database } => out.extend_from_slice(&[6, *database]),
            Effect::Remember(remembered) => {
                let Remembered { session, outcome, value_of } = &**remembered;
                out.push(7);
                out.extend_from_slice(&session.client_id.to_be_bytes());
                put_varint(out, session.sequence);
                outcome.put(out);
                put_optional(out, value_of.as_ref());
            }
            Effect::Edit { database, key, kind, edits } => {
                begin(8, database, key, edits.len());
                out.push(*kind as u8);
                put_bytes(out, edits);
            }
            Effect::Swap { one, other } => out.extend_from_slice(&[9, *one, *other]),
            Effect::Message(Message { is_sharded, channel, payload }) => {
                out.extend_from_slice(&[10, u8::from(*is_sharded)]);
                put_bytes(out, channel);
                put_bytes(out, payload);
            }
            Effect::Served { request_id, reply } => {
                out.push(11);
                put_varint(out, *request_id);
                put_bytes(out, reply);
            }
            Effect::Receipt { request_id, answers } => {
                out.push(12);
                put_varint(out, *request_id);
                put_bytes(out, answers);
            }
            Effect::Kept { request_id, reply, deadline } => {
                out.push(14);
                put_varint(out, *request_id);
                put_varint(out, *deadline);
                put_bytes(out, reply);
            }
            Effect::Author(author) => {
                out.push(13);
                put_varint(out, *author);
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Effect, DecodeError> {
        let key = |reader: &mut Reader| reader.bytes("key", MAX_KEY_BYTES);
        Ok(match reader.byte()? {
            1 => Effect::Set {
                database: take_database(reader)?,
                key: key(reader)?,
                deadline: reader.varint()?,
                value: reader.bytes("value", MAX_VALUE_BYTES)?,
            },
            2 => {
                let database = take_database(reader)?;
                let key = key(reader)?;
                let offset = reader.length("offset", MAX_VALUE_BYTES)?;
                Effect::Patch {
                    database,
                    key,
                    offset,
                    bytes: reader.bytes("patch", MAX_VALUE_BYTES - offset)?,
                }
            }
            3 => Effect::Expire {
                database: take_database(reader)?,
                key: key(reader)?,
                deadline: reader.varint()?,
            },
            4 => Effect::Copy {
                database: take_database(reader)?,
                key: key(reader)?,
                from_database: take_database(reader)?,
                from: key(reader)?,
            },
            5 => Effect::Remove { database: take_database(reader)?, key: key(reader)? },
            6 => Effect::Flush { database: take_database(reader)? },
            7 => Effect::Remember(Box::new(Remembered {
                session: Session { client_id: reader.wide()?, sequence: reader.varint()? },
                outcome: Outcome::take(reader)?,
                value_of: reader.optional("key", MAX_KEY_BYTES)?,
            })),
            8 => {
                let database = take_database(reader)?;
                let key = key(reader)?;
                let kind = Kind::of(reader.byte()?)?;
                let edits = reader.bytes("edits", usize::MAX)?;
                Edit::all(&edits).try_for_each(|edit| edit.map(drop))?;
                Effect::Edit { database, key, kind, edits }
            }
            9 => Effect::Swap { one: take_database(reader)?, other: take_database(reader)? },
            10 => Effect::Message(Message {
                is_sharded: reader.flag()?,
                channel: reader.bytes("channel", usize::MAX)?,
                payload: reader.bytes("message", usize::MAX)?,
            }),
            11 => Effect::Served { request_id: reader.varint()?, reply: reader.bytes("reply", usize::MAX)? },
            12 => Effect::Receipt {
                request_id: reader.varint()?,
                answers: reader.bytes("answers", usize::MAX)?,
            },
            13 => Effect::Author(reader.varint()?),
            14 => Effect::Kept {
                request_id: reader.varint()?,
                deadline: reader.varint()?,
                reply: reader.bytes("reply", MAX_VALUE_BYTES)?,
            },
            tag => return Err(DecodeError::Tag { what: "effect", tag }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::program::{Body, Entry};

    #[test]
    fn an_entry_is_read_as_written_and_a_cut_one_has_no_other_effects() {
        let key = Bytes::from("key");
        let bytes = Bytes::from("bytes");
        let effects = [
            Effect::Set { database: 1, key: key.clone(), value: bytes.clone(), deadline: 1 << 40 },
            Effect::Patch { database: 2, key: key.clone(), offset: 300, bytes: bytes.clone() },
            Effect::Expire { database: 3, key: key.clone(), deadline: 0 },
            Effect::Copy { database: 4, key: key.clone(), from_database: 15, from: bytes },
            Effect::Edit { database: 7, key: key.clone(), kind: Kind::Set, edits: Bytes::from("\x02\x01m") },
            Effect::Swap { one: 8, other: 9 },
            Effect::Message(Message { is_sharded: true, channel: key.clone(), payload: key.clone() }),
            Effect::Served { request_id: 1 << 60, reply: key.clone() },
            Effect::Receipt { request_id: 1 << 61, answers: key.clone() },
            Effect::Kept { request_id: 1 << 58, reply: key.clone(), deadline: 1 << 41 },
            Effect::Author(1 << 59),
            Effect::Remove { database: 5, key },
            Effect::Flush { database: 6 },
            Effect::Remember(Box::new(Remembered {
                session: Session { client_id: 7, sequence: 8 },
                outcome: Outcome::Count(9),
                value_of: Some(Bytes::from("k")),
            })),
        ];
        let mut out = Vec::new();
        put_header(&mut out, Some(1000));
        effects.iter().for_each(|effect| effect.put(&mut out));
        let whole = Bytes::from(out);
        let body = Body::Effects(effects.iter().cloned().collect());
        assert_eq!(Entry::decode(whole.clone()), Ok(Entry { time: Some(1000), body }));
        for end in 0..whole.len() {
            if let Ok(Entry { body: Body::Effects(first), .. }) = Entry::decode(whole.slice(..end)) {
                assert!(first.len() < effects.len() && effects.starts_with(&first), "cut at {end}");
            }
        }
    }
}
