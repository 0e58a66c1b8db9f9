//! Effects are what the log holds of a write. The leader executes the command, and all nodes apply
//! its effects.
//!
//! ```text
//!   3 | time (ms; 0 leaves the time as it is) | effect | effect | ...       since version 7
//!   4 | time | effect | detail | effect | ...                               since version 11
//! ```
//!
//! The second form is a *detailed* entry, for the readers of `CHANGES`. While an entry of the first
//! form with a time also removes some expired keys, a detailed one removes only what it names.
//!
//! An effect keeps its meaning for ever. A new kind needs a new version of the application.

use bytes::Bytes;
use smallvec::SmallVec;

use super::call::database;
use super::codec::{
    DecodeError, Reader, put_bytes, put_optional, put_varint, take_byte, take_bytes, take_length, take_varint,
};
use super::edit::{Edit, Kind};
use super::events::Message;
use super::limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use super::write::{Outcome, Session};

/// First byte of an entry with effects.
const EFFECTS: u8 = 3;
const DETAILED: u8 = 4;

/// The effects of one entry, in order. Most have one, and a receipt if they were forwarded.
pub type Effects = SmallVec<Effect, 2>;

/// One change of the state. A `deadline` is a time in milliseconds since 1970, or 0 for no expiry.
///
/// Commands and the state machine borrow its bytes: then `B` is `&[u8]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<B = Bytes> {
    /// Sets a string.
    Set { database: u8, key: B, value: B, deadline: u64 },
    /// Overwrites a part of a string, which is first filled with zeros up to `offset`.
    Patch { database: u8, key: B, offset: usize, bytes: B },
    /// Changes the deadline of a key that exists.
    Expire { database: u8, key: B, deadline: u64 },
    /// Copies the value and the deadline of another key.
    Copy { database: u8, key: B, from_database: u8, from: B },
    /// Removes a key.
    Remove { database: u8, key: B },
    /// Removes all keys of a database that clients see.
    Flush { database: u8 },
    /// Notes the outcome of a clerk's write.
    Remember(Box<Remembered>),
    /// Makes [edits](Edit) to a collection. A collection that becomes empty no longer exists.
    Edit { database: u8, key: B, kind: Kind, edits: B },
    /// Exchanges the keys of two databases that clients see.
    Swap { one: u8, other: u8 },
    /// Gives a message to the subscribers of all nodes.
    Message(Message),
    /// Gives a blocked client its encoded reply. An empty reply makes the client ask again.
    Served { request_id: u64, reply: B },
    /// Gives a blocked client a reply that has taken an element, since version 8. A
    /// [reserved key](super::reserved::reply_key) holds the reply until the deadline.
    Kept { request_id: u64, reply: B, deadline: u64 },
    /// Gives the node that has forwarded a batch the encoded answers since its last receipt. Only
    /// an `Author` effect may follow a receipt.
    Receipt { request_id: u64, answers: B },
    /// Names the connection that has made the entry and wants no invalidations for it. It is the
    /// last effect of its entry.
    Author(u64),
    /// Marks the removals of its entry as evictions, since version 10. It is the last effect of its
    /// entry.
    Evictions,
    /// Marks the changes of its entry as the removal of what has expired, since version 11. It is
    /// the last effect of its entry.
    Expiries,
    /// Changes nothing, and informs the readers of changes, since version 11.
    Detail(B),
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
#[inline]
pub fn put_header(out: &mut Vec<u8>, time: Option<u64>) {
    out.push(EFFECTS);
    put_varint(out, time.unwrap_or(0));
}

/// Begins a detailed entry.
#[inline]
pub fn put_detailed_header(out: &mut Vec<u8>, time: u64) {
    out.push(DETAILED);
    put_varint(out, time);
}

/// Returns the time of an entry and a reader of its effects. `None` for another kind of entry.
#[inline(always)]
pub fn read_entry(entry: &Bytes) -> Result<Option<(Option<u64>, EffectReader<'_>)>, DecodeError> {
    read_entry_in(entry, entry)
}

/// Returns the time of `entry`, which is a part of `source`, and a reader of its effects. `None`
/// for another kind of entry.
#[inline(always)]
pub fn read_entry_in<'a>(
    source: &'a Bytes,
    entry: &'a [u8],
) -> Result<Option<(Option<u64>, EffectReader<'a>)>, DecodeError> {
    let Some((&form @ (EFFECTS | DETAILED), mut rest)) = entry.split_first() else { return Ok(None) };
    let time = Some(take_varint(&mut rest)?).filter(|time| *time > 0);
    Ok(Some((time, EffectReader { source, rest, is_detailed: form == DETAILED })))
}

/// Reads effects that stand one after the other.
pub fn take_all(bytes: Bytes) -> Result<Effects, DecodeError> {
    EffectReader { source: &bytes, rest: &bytes, is_detailed: false }.into_owned()
}

/// As [`take_all`], with effects that borrow their keys and values.
pub fn borrow_all(bytes: &Bytes) -> Result<Vec<Effect<&[u8]>>, DecodeError> {
    let mut reader = EffectReader { source: bytes, rest: bytes, is_detailed: false };
    std::iter::from_fn(|| (!reader.is_empty()).then(|| reader.take())).collect()
}

impl<B: AsRef<[u8]>> Effect<B> {
    pub fn borrowed(&self) -> Effect<&[u8]> {
        self.map(AsRef::as_ref)
    }

    /// Returns this effect with its bytes in another form.
    pub fn map<'a, C>(&'a self, to: impl Fn(&'a B) -> C) -> Effect<C> {
        match *self {
            Effect::Set { database, ref key, ref value, deadline } => {
                Effect::Set { database, key: to(key), value: to(value), deadline }
            }
            Effect::Patch { database, ref key, offset, ref bytes } => {
                Effect::Patch { database, key: to(key), offset, bytes: to(bytes) }
            }
            Effect::Expire { database, ref key, deadline } => {
                Effect::Expire { database, key: to(key), deadline }
            }
            Effect::Copy { database, ref key, from_database, ref from } => {
                Effect::Copy { database, key: to(key), from_database, from: to(from) }
            }
            Effect::Remove { database, ref key } => Effect::Remove { database, key: to(key) },
            Effect::Flush { database } => Effect::Flush { database },
            Effect::Remember(ref remembered) => Effect::Remember(remembered.clone()),
            Effect::Edit { database, ref key, kind, ref edits } => {
                Effect::Edit { database, key: to(key), kind, edits: to(edits) }
            }
            Effect::Swap { one, other } => Effect::Swap { one, other },
            Effect::Message(ref message) => Effect::Message(message.clone()),
            Effect::Served { request_id, ref reply } => Effect::Served { request_id, reply: to(reply) },
            Effect::Kept { request_id, ref reply, deadline } => {
                Effect::Kept { request_id, reply: to(reply), deadline }
            }
            Effect::Receipt { request_id, ref answers } => {
                Effect::Receipt { request_id, answers: to(answers) }
            }
            Effect::Author(author) => Effect::Author(author),
            Effect::Evictions => Effect::Evictions,
            Effect::Expiries => Effect::Expiries,
            Effect::Detail(ref detail) => Effect::Detail(to(detail)),
        }
    }

    /// Returns the key that the effect changes, with its database.
    #[inline]
    pub fn key(&self) -> Option<(u8, &B)> {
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

    /// Whether the effect may make the data larger.
    #[inline]
    pub fn adds_data(&self) -> bool {
        match self {
            Effect::Set { .. } | Effect::Patch { .. } | Effect::Expire { .. } | Effect::Copy { .. } => true,
            Effect::Edit { edits, .. } => Edit::any_adds(edits.as_ref()),
            _ => false,
        }
    }

    /// Appends the binary form of the effect. If the caller names the variant, only the code for
    /// that variant is compiled into the caller.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn put(&self, out: &mut Vec<u8>) {
        match self {
            Effect::Set { database, key, value, deadline } => {
                put_key(out, 1, *database, key.as_ref());
                put_varint(out, *deadline);
                put_bytes(out, value.as_ref());
            }
            Effect::Patch { database, key, offset, bytes } => {
                put_key(out, 2, *database, key.as_ref());
                put_varint(out, *offset as u64);
                put_bytes(out, bytes.as_ref());
            }
            Effect::Expire { database, key, deadline } => {
                put_key(out, 3, *database, key.as_ref());
                put_varint(out, *deadline);
            }
            Effect::Copy { database, key, from_database, from } => {
                put_key(out, 4, *database, key.as_ref());
                out.push(*from_database);
                put_bytes(out, from.as_ref());
            }
            Effect::Remove { database, key } => put_key(out, 5, *database, key.as_ref()),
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
                put_key(out, 8, *database, key.as_ref());
                out.push(*kind as u8);
                put_bytes(out, edits.as_ref());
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
                put_bytes(out, reply.as_ref());
            }
            Effect::Receipt { request_id, answers } => {
                out.push(12);
                put_varint(out, *request_id);
                put_bytes(out, answers.as_ref());
            }
            Effect::Kept { request_id, reply, deadline } => {
                out.push(14);
                put_varint(out, *request_id);
                put_varint(out, *deadline);
                put_bytes(out, reply.as_ref());
            }
            Effect::Author(author) => {
                out.push(13);
                put_varint(out, *author);
            }
            Effect::Evictions => out.push(15),
            Effect::Expiries => out.push(16),
            Effect::Detail(detail) => {
                out.push(17);
                put_bytes(out, detail.as_ref());
            }
        }
    }
}

/// Begins an effect that changes one key.
#[inline(always)]
fn put_key(out: &mut Vec<u8>, tag: u8, database: u8, key: &[u8]) {
    out.extend_from_slice(&[tag, database]);
    put_bytes(out, key);
}

/// `EffectReader` decodes effects in place, without copying their bytes.
#[derive(Clone)]
pub struct EffectReader<'a> {
    source: &'a Bytes,
    /// The part of `source` that is not read yet.
    rest: &'a [u8],
    /// See the module's documentation.
    pub is_detailed: bool,
}

impl<'a> EffectReader<'a> {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the remaining effects. They share the memory of the source.
    pub fn into_owned(mut self) -> Result<Effects, DecodeError> {
        let mut effects = Effects::new();
        while !self.is_empty() {
            effects.push(self.take()?.map(|bytes| self.source.slice_ref(bytes)));
        }
        Ok(effects)
    }

    /// Returns the key of the next effect, if its result depends on what that key holds.
    #[inline(always)]
    pub fn next_lookup(mut self) -> Option<(u8, &'a [u8])> {
        let (2 | 3 | 8) = self.byte().ok()? else { return None };
        Some((self.database().ok()?, self.key().ok()?))
    }

    pub fn take(&mut self) -> Result<Effect<&'a [u8]>, DecodeError> {
        self.take_with(|effect| effect)
    }

    /// Calls `then` with the next effect. `then` is compiled separately for the two frequent kinds.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn take_with<T>(&mut self, then: impl FnOnce(Effect<&'a [u8]>) -> T) -> Result<T, DecodeError> {
        Ok(match self.byte()? {
            1 => then(Effect::Set {
                database: self.database()?,
                key: self.key()?,
                deadline: self.number()?,
                value: self.bytes("value", MAX_VALUE_BYTES)?,
            }),
            8 => {
                let database = self.database()?;
                let key = self.key()?;
                let kind = Kind::of(self.byte()?)?;
                let edits = self.bytes("edits", usize::MAX)?;
                Edit::check_all(edits)?;
                then(Effect::Edit { database, key, kind, edits })
            }
            tag => {
                // The rare kinds use a clone, because a reference to this reader would keep it out
                // of the CPU's registers.
                let mut reader = self.clone();
                let effect = reader.take_other(tag)?;
                *self = reader;
                then(effect)
            }
        })
    }

    #[inline(never)]
    fn take_other(&mut self, tag: u8) -> Result<Effect<&'a [u8]>, DecodeError> {
        Ok(match tag {
            2 => {
                let database = self.database()?;
                let key = self.key()?;
                let offset = take_length(&mut self.rest, "offset", MAX_VALUE_BYTES)?;
                Effect::Patch { database, key, offset, bytes: self.bytes("patch", MAX_VALUE_BYTES - offset)? }
            }
            3 => Effect::Expire { database: self.database()?, key: self.key()?, deadline: self.number()? },
            4 => Effect::Copy {
                database: self.database()?,
                key: self.key()?,
                from_database: self.database()?,
                from: self.key()?,
            },
            5 => Effect::Remove { database: self.database()?, key: self.key()? },
            6 => Effect::Flush { database: self.database()? },
            7 => Effect::Remember(self.shared(take_remembered)?),
            9 => Effect::Swap { one: self.database()?, other: self.database()? },
            10 => Effect::Message(self.shared(take_message)?),
            11 => Effect::Served { request_id: self.number()?, reply: self.bytes("reply", usize::MAX)? },
            12 => Effect::Receipt { request_id: self.number()?, answers: self.bytes("answers", usize::MAX)? },
            13 => Effect::Author(self.number()?),
            14 => Effect::Kept {
                request_id: self.number()?,
                deadline: self.number()?,
                reply: self.bytes("reply", MAX_VALUE_BYTES)?,
            },
            15 => Effect::Evictions,
            16 => Effect::Expiries,
            17 => Effect::Detail(self.bytes("detail", usize::MAX)?),
            tag => return Err(DecodeError::Tag { what: "effect", tag }),
        })
    }

    #[inline]
    fn byte(&mut self) -> Result<u8, DecodeError> {
        take_byte(&mut self.rest)
    }

    #[inline]
    fn number(&mut self) -> Result<u64, DecodeError> {
        take_varint(&mut self.rest)
    }

    #[inline]
    fn database(&mut self) -> Result<u8, DecodeError> {
        database(self.byte()?)
    }

    #[inline(always)]
    fn key(&mut self) -> Result<&'a [u8], DecodeError> {
        self.bytes("key", MAX_KEY_BYTES)
    }

    #[inline(always)]
    fn bytes(&mut self, what: &'static str, limit: usize) -> Result<&'a [u8], DecodeError> {
        take_bytes(&mut self.rest, what, limit)
    }

    /// Reads something that shares the memory of the source.
    #[inline(never)]
    fn shared<T>(&mut self, take: fn(&mut Reader) -> Result<T, DecodeError>) -> Result<T, DecodeError> {
        let mut reader = Reader::new(self.source.slice_ref(self.rest));
        let taken = take(&mut reader)?;
        self.rest = &self.rest[self.rest.len() - reader.remaining()..];
        Ok(taken)
    }
}

fn take_remembered(reader: &mut Reader) -> Result<Box<Remembered>, DecodeError> {
    Ok(Box::new(Remembered {
        session: Session { client_id: reader.wide()?, sequence: reader.varint()? },
        outcome: Outcome::take(reader)?,
        value_of: reader.optional("key", MAX_KEY_BYTES)?,
    }))
}

fn take_message(reader: &mut Reader) -> Result<Message, DecodeError> {
    Ok(Message {
        is_sharded: reader.flag()?,
        channel: reader.bytes("channel", usize::MAX)?,
        payload: reader.bytes("message", usize::MAX)?,
    })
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
            Effect::Evictions,
            Effect::Expiries,
            Effect::Detail(key.clone()),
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
