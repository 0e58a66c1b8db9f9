//! The payload of `DUMP`, which moves one value from Redis and back.
//!
//! ```text
//!   encoding | value | version (2 bytes) | checksum of all before (8 bytes), lowest byte first
//! ```

use super::source::{Dialect, Pass};
use super::write::{encoding, put_value};
use super::{Reader, Target, checksum, values};
use crate::value::Value;

/// Valkey's own versions begin here.
const VALKEY: u16 = 80;

/// The longest string of Redis.
const MAX_STRING_BYTES: usize = 512 << 20;

/// Adds the version and the checksum.
pub(super) fn seal(mut payload: Vec<u8>, version: u16) -> Vec<u8> {
    payload.extend(version.to_le_bytes());
    payload.extend(checksum(0, &payload).to_le_bytes());
    payload
}

/// Returns what [`seal`] was given.
pub(super) fn open(payload: &[u8]) -> Result<(&[u8], u16), &'static str> {
    let rest =
        payload.split_last_chunk().filter(|(rest, sum)| checksum(0, rest) == u64::from_le_bytes(**sum));
    let (body, version) = rest
        .and_then(|(rest, _)| rest.split_last_chunk())
        .ok_or("ERR DUMP payload version or checksum are wrong")?;
    Ok((body, u16::from_le_bytes(*version)))
}

/// Returns the payload of a value, with the oldest version that has its encoding. `pass` is called
/// for each element.
pub fn write(value: &Value, pass: &dyn Fn()) -> Vec<u8> {
    let (encoding, version) = encoding(value, Target::default());
    let mut out = vec![encoding];
    put_value(&mut out, value, Target::default(), pass);
    seal(out, version)
}

/// Returns the value in a payload of any version. No string in it may expand beyond `longest`.
///
/// # Errors
/// The error for the client, in the words of Redis.
pub fn read(payload: &[u8], longest: usize, pass: Pass<'_>) -> Result<Value, &'static str> {
    let (body, version) = open(payload)?;
    let mut reader = Reader::of_records(body, longest.min(MAX_STRING_BYTES) as u64);
    reader.dialect = if version >= VALKEY { Dialect::Valkey } else { Dialect::Redis };
    let encoding = reader.byte().ok().filter(|encoding| values::is_known(reader.dialect, *encoding));
    let value = encoding.and_then(|encoding| values::read(&mut reader, encoding, pass).ok()?.ok());
    value
        .filter(|value| !matches!(value, Value::Collection(own) if own.is_empty()))
        .ok_or("ERR Bad data format")
}

/// Names the type of a payload's value, in the plural, if the store does not have that type.
pub fn foreign_type(payload: &[u8]) -> Option<String> {
    /// The ID of a module's type has nine of these letters, and then 10 bits for a version.
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let (body, version) = open(payload).ok()?;
    let mut reader = Reader::of_records(body, 0);
    match reader.byte().ok()? {
        7 => {
            let id = reader.length().ok()?;
            let letter = |index: u64| char::from(LETTERS[(id >> (58 - 6 * index)) as usize % 64]);
            Some(format!("values of the module type {}", String::from_iter((0..9).map(letter))))
        }
        28 if version < VALKEY => Some("arrays".to_owned()),
        _ => None,
    }
}
