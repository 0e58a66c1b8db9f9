//! `Call`: one Redis command, as programs and the transactions of clerks hold it.

use bytes::Bytes;

use super::codec::{DecodeError, Reader, put_bytes, put_varint};
use super::limits::{CommandError, Limits, MAX_VALUE_BYTES};

/// Databases that `SELECT` chooses from.
pub const DATABASES: u8 = 16;

/// Most commands in one transaction.
pub const MAX_CALLS: usize = 1 << 20;

/// Most commands in a [`Choice`](super::Choice).
pub(super) const MAX_CHOICE_CALLS: usize = 64 << 10;

/// Most words of one command.
pub(super) const MAX_WORDS: usize = 1 << 20;

/// One command: its name and arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    /// The database it works on, below [`DATABASES`].
    pub database: u8,
    /// The name first, in any case.
    pub words: Vec<Bytes>,
}

impl Call {
    /// Returns the size of the command, for the limits of queues and of the log.
    pub fn payload_bytes(&self) -> usize {
        payload_bytes(self.words.iter().map(Bytes::len))
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_words(out, self.database, self.words.iter().map(|word| &word[..]));
    }

    pub(super) fn take(reader: &mut Reader) -> Result<Call, DecodeError> {
        Ok(Call {
            database: take_database(reader)?,
            words: reader.list(MAX_WORDS, |reader| reader.bytes("word", MAX_VALUE_BYTES))?,
        })
    }
}

/// A [payload](is_payload) may be `PAYLOAD_FACTOR` times as long as a command. With the default
/// limit that is the longest reply of `DUMP`.
const PAYLOAD_FACTOR: usize = 4;

/// Whether the word at `index` of a command holds many elements. The limit on values does not apply
/// to it, because its command checks each element. `word` returns the words before it.
pub fn is_payload<'a>(index: usize, word: impl Fn(usize) -> &'a [u8]) -> bool {
    let is = |index, name: &str| word(index).eq_ignore_ascii_case(name.as_bytes());
    match index {
        3 => is(0, "restore") || is(0, "load"),
        4 => is(0, "records") || is(0, "loadpart") || is(0, "loadcheck"),
        5 => is(0, "followload") && is(2, "load"),
        6 if is(0, "followload") => is(2, "records") || is(2, "loadpart"),
        6 => is(0, "once") && is(3, "restore"),
        _ => false,
    }
}

/// Checks the commands of a program that weighs `payload_bytes`.
pub(super) fn check_calls(calls: &[Call], payload_bytes: usize, limits: &Limits) -> Result<(), CommandError> {
    let longest = limits.value_bytes.max(limits.key_bytes);
    let has_long_value = |Call { words, .. }: &Call| {
        let is_value = |index: usize| !is_payload(index, |before| &words[before]);
        words.iter().enumerate().any(|(index, word)| word.len() > longest && is_value(index))
    };
    if calls.iter().any(has_long_value) {
        return Err(CommandError::ValueTooLarge);
    }
    if calls.iter().any(|call| call.words.len() > 2 * limits.keys + 16) {
        return Err(CommandError::TooManyKeys);
    }
    let is_too_long = payload_bytes > limits.command_bytes
        && payload_bytes - calls.iter().map(exempt_bytes).sum::<usize>() > limits.command_bytes;
    if is_too_long || calls.len() > MAX_CALLS {
        return Err(CommandError::CommandTooLarge);
    }
    Ok(())
}

/// The bytes of a command's payload that do not count against the limit on commands.
fn exempt_bytes(Call { words, .. }: &Call) -> usize {
    let payload = (0..words.len()).find(|index| is_payload(*index, |before| &words[before]));
    // No other node could read a longer word.
    let length = payload.map(|index| words[index].len()).filter(|length| *length <= MAX_VALUE_BYTES);
    length.map_or(0, |length| length - length / PAYLOAD_FACTOR)
}

pub(super) fn take_database(reader: &mut Reader) -> Result<u8, DecodeError> {
    database(reader.byte()?)
}

#[inline]
pub(super) fn database(number: u8) -> Result<u8, DecodeError> {
    match number {
        database if database < DATABASES => Ok(database),
        tag => Err(DecodeError::Tag { what: "database", tag }),
    }
}

/// The size of a command whose words have these lengths.
#[inline]
pub(super) fn payload_bytes(lengths: impl Iterator<Item = usize>) -> usize {
    lengths.map(|length| length + 4).sum::<usize>() + 4
}

pub(super) fn put_words<'a>(out: &mut Vec<u8>, database: u8, words: impl ExactSizeIterator<Item = &'a [u8]>) {
    out.push(database);
    put_varint(out, words.len() as u64);
    words.for_each(|word| put_bytes(out, word));
}
