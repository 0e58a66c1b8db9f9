//! Idempotent producers: `XADD` with `IDMP` adds a message only once, however often it is sent.

use kv_values::value::Kind;
use kv_values::value::stream::{DEFAULT_MEMORY_SECONDS, Id, Stream, StreamEditor, message_digest};

use super::{edit, id};
use crate::redis::collections::open;
use crate::redis::{Options, Reply, Result, SYNTAX, Words, WriteBatch};

/// The most old messages that each new one removes to make room.
const FORGOTTEN: usize = 8;

/// The option `IDMP` or `IDMPAUTO`.
#[derive(Clone, Copy)]
pub(super) struct Message<'a> {
    producer: &'a [u8],
    /// `None` if the fields and values identify the message.
    name: Option<&'a [u8]>,
}

/// A producer, and the name of its message.
pub(super) struct Identity<'a>(&'a [u8], Vec<u8>);

impl<'a> Message<'a> {
    /// Reads the option that `words` begin with, and returns the number of its words, too.
    pub(super) fn parse(words: &[&'a [u8]]) -> Result<Option<(Message<'a>, usize)>> {
        let (producer, name) = match *words {
            [option, producer, name, ..] if option.eq_ignore_ascii_case(b"idmp") => (producer, Some(name)),
            [option, producer, ..] if option.eq_ignore_ascii_case(b"idmpauto") => (producer, None),
            _ => return Ok(None),
        };
        if producer.is_empty() || name.is_some_and(<[u8]>::is_empty) {
            return Err("ERR syntax error, the IDs of IDMP/IDMPAUTO must not be empty".into());
        }
        Ok(Some((Message { producer, name }, 2 + usize::from(name.is_some()))))
    }

    pub(super) fn identify(self, pairs: &[[&[u8]; 2]]) -> Identity<'a> {
        let digest = || message_digest(pairs.iter().map(|[field, value]| (*field, *value))).to_vec();
        Identity(self.producer, self.name.map_or_else(digest, <[u8]>::to_vec))
    }
}

impl Identity<'_> {
    /// The entry that was added for it recently.
    pub(super) fn entry(&self, batch: &WriteBatch<'_>, stream: Stream<'_>) -> Option<Id> {
        stream.produced(self.0, &self.1).filter(|id| *id >= oldest(batch, stream))
    }

    pub(super) fn remember(&self, batch: &WriteBatch<'_>, editor: &mut StreamEditor<'_>, id: Id) {
        let oldest = oldest(batch, editor.read());
        for _ in 0..FORGOTTEN {
            let was_there = editor.forget_before(oldest);
            if !was_there {
                break;
            }
        }
        editor.remember(self.0, &self.1, id);
    }
}

/// The messages of earlier entries count as forgotten.
fn oldest(batch: &WriteBatch<'_>, stream: Stream<'_>) -> Id {
    let seconds = stream.memory_seconds().unwrap_or(DEFAULT_MEMORY_SECONDS);
    Id::new(batch.now().saturating_sub(seconds.saturating_mul(1000)), 0)
}

/// `XIDMPRECORD`.
pub(super) fn record(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    if opened.is_empty() {
        return Err("ERR no such key".into());
    }
    let id = id(words.get(4), 0)?;
    if words.get(2).is_empty() || words.get(3).is_empty() {
        return Err("ERR the IDs of the producer and of the message must not be empty".into());
    } else if !Stream(&opened).has_entry(id) {
        return Err("ERR No such message in stream".into());
    }
    let message = Identity(words.get(2), words.get(3).to_vec());
    // A source may have forgotten the message earlier.
    if message.entry(batch, Stream(&opened)).is_some_and(|known| known != id) && !batch.has_source() {
        return Err("ERR IID already exists for this producer with a different stream ID".into());
    }
    message.remember(batch, &mut edit(&mut opened), id);
    opened.save(batch, &[]).map(|()| Reply::OK)
}

/// `XCFGSET`.
pub(super) fn configure(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let mut opened = open(batch, words.get(1), Kind::Stream)?;
    if opened.is_empty() {
        return Err("ERR no such key".into());
    } else if words.len() == 2 {
        return Err("ERR At least one parameter must be specified".into());
    }
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next() {
        match (option.as_str(), words.integer(options.value()?)?) {
            ("idmp-duration", seconds @ 1..=86_400) => edit(&mut opened).set_memory_seconds(seconds as u64),
            ("idmp-duration", _) => {
                return Err("ERR IDMP-DURATION must be between 1 and 86400 seconds".into());
            }
            ("idmp-maxsize", 1..=10_000) => {}
            ("idmp-maxsize", _) => return Err("ERR IDMP-MAXSIZE must be between 1 and 10000 entries".into()),
            _ => return Err(SYNTAX),
        }
    }
    opened.save(batch, &[]).map(|()| Reply::OK)
}
