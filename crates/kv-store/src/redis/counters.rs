//! Commands on strings that hold a number. Their rows are with those of [strings](super::strings).

use bytes::Bytes;
use kv_protocol::command::CommandError;
use kv_protocol::decimal::digits;
use kv_values::float::Float;
use kv_values::value::Value;

use super::expiry::Deadline;
use super::{
    ErrorReply, NOT_AN_INTEGER, Options, Reply, Result, SYNTAX, Words, WriteBatch, delete, number, put_as,
    wrong_type,
};
use crate::keyspace::item::Item;

pub(super) fn incrby(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    add(batch, words, words.integer(2)?)
}

pub(super) fn decrby(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let delta = words.integer(2)?.checked_neg().ok_or("ERR decrement would overflow")?;
    add(batch, words, delta)
}

/// Returns the text of a counter, with its deadline. A string in pieces is too long to be a number.
pub(crate) fn counter(batch: &WriteBatch<'_>, key: &[u8], no_number: ErrorReply) -> Result<(Bytes, u64)> {
    match batch.get(key) {
        None => Ok((Bytes::from_static(b"0"), 0)),
        Some(Item { value: Value::String(text), deadline }) => Ok((text, deadline)),
        Some(Item { value, .. }) if value.string_len().is_some() => Err(no_number),
        Some(_) => Err(wrong_type()),
    }
}

pub(super) fn add(batch: &mut WriteBatch<'_>, words: Words<'_>, delta: i64) -> Result {
    let (current, deadline) = match batch.counter(words.get(1)) {
        Some(found) => found,
        None => {
            let (value, deadline) = counter(batch, words.get(1), NOT_AN_INTEGER)?;
            (number::parse_integer(&value).ok_or(NOT_AN_INTEGER)?, deadline)
        }
    };
    let sum = current.checked_add(delta).ok_or(CommandError::Overflow)?;
    put_as(batch, "incrby", words.get(1), digits(sum, &mut [0; _]), deadline)?;
    Ok(Reply::Integer(sum))
}

pub(super) fn incrbyfloat(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let (value, deadline) = counter(batch, words.get(1), number::NOT_A_FLOAT.into())?;
    let sum = Bytes::from(number::add(&value, &number::increment(words.get(2)))?);
    put_as(batch, "incrbyfloat", words.get(1), &sum, deadline)?;
    Ok(Reply::Bulk(sum))
}

/// The increment of `INCREX`. Its type is also that of the bounds and of the value.
#[derive(Clone, Copy)]
enum Increment {
    Integer(i64),
    Float(Float),
}

/// The words of `INCREX` after its key.
struct IncrexOptions<'a> {
    increment: Option<Increment>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    saturates: bool,
    deadline: Deadline,
    /// `ENX`: a key that has a TTL keeps it.
    keeps_deadline: bool,
}

const CROSSED_BOUNDS: &str = "ERR LBOUND can't be greater than UBOUND";

impl<'a> IncrexOptions<'a> {
    fn read(words: Words<'a>) -> Result<IncrexOptions<'a>> {
        const NAMES: &[&str] = &[
            "byint", "ex", "ubound", "enx", "px", "saturate", "lbound", "byfloat", "exat", "pxat", "persist",
        ];
        let mut own = IncrexOptions {
            increment: None,
            lower: None,
            upper: None,
            saturates: false,
            deadline: Deadline::Unsaid,
            keeps_deadline: false,
        };
        let mut options = Options::new(words, 2);
        while let Some(option) = options.next_of(NAMES)? {
            match option {
                "byint" if own.increment.is_none() => {
                    let step = number::parse_integer(words.get(options.value()?));
                    let step = step.ok_or("ERR Increment is not an integer or out of range")?;
                    own.increment = Some(Increment::Integer(step));
                }
                "byfloat" if own.increment.is_none() => {
                    let step = number::parse_float(words.get(options.value()?));
                    let step = step.ok_or("ERR Increment is not a valid float")?;
                    if step.overflows() {
                        return Err("ERR BYFLOAT increment cannot be Infinity".into());
                    }
                    own.increment = Some(Increment::Float(step));
                }
                "lbound" if own.lower.is_none() => own.lower = Some(words.get(options.value()?)),
                "ubound" if own.upper.is_none() => own.upper = Some(words.get(options.value()?)),
                "saturate" if !own.saturates => own.saturates = true,
                "enx" if !own.keeps_deadline && own.deadline != Deadline::Never => own.keeps_deadline = true,
                _ if own.deadline != Deadline::Unsaid => return Err(SYNTAX),
                "persist" if !own.keeps_deadline => own.deadline = Deadline::Never,
                _ => own.deadline = own.deadline.take(option, &mut options)?.ok_or(SYNTAX)?,
            }
        }
        Ok(own)
    }

    /// Returns the lower and the upper bound. `limits` stand for those that are not given.
    fn bounds<T>(&self, limits: [T; 2], parse: fn(&[u8]) -> Option<T>, expected: &str) -> Result<[T; 2]> {
        let bound = |name: &str, word: Option<&[u8]>, limit: T| {
            word.map_or(Some(limit), parse).ok_or_else(|| format!("ERR {name} is not {expected}"))
        };
        let [least, most] = limits;
        Ok([bound("LBOUND", self.lower, least)?, bound("UBOUND", self.upper, most)?])
    }

    /// Returns the deadline that the options name, or 0.
    fn named_deadline(&self, batch: &WriteBatch<'_>, words: Words<'_>) -> Result<u64> {
        if self.keeps_deadline && self.deadline == Deadline::Unsaid {
            return Err("ERR ENX flag requires an expiration".into());
        }
        self.deadline.resolve(words, batch.now(), 0, "increx")
    }

    /// Stores the new value of a key whose deadline is `current`. The options have `named` one.
    fn store(
        &self,
        batch: &mut WriteBatch<'_>,
        event: &'static str,
        (key, value): (&[u8], &[u8]),
        (current, named): (u64, u64),
    ) -> Result<()> {
        if self.deadline == Deadline::Unsaid || (self.keeps_deadline && current != 0) {
            return put_as(batch, event, key, value, current);
        }
        if (1..=batch.time()).contains(&named) {
            delete(batch, key);
            return Ok(());
        }
        put_as(batch, event, key, value, named)?;
        if named != 0 {
            batch.notify(b'g', "expire", key);
        } else if current != 0 {
            batch.notify(b'g', "persist", key);
        }
        Ok(())
    }
}

/// Returns the new value and what was added. A sum beyond the bounds changes nothing, unless it
/// saturates.
pub(super) fn increx(batch: &mut WriteBatch<'_>, words: Words<'_>) -> Result {
    let options = IncrexOptions::read(words)?;
    let numbers = match options.increment.unwrap_or(Increment::Integer(1)) {
        Increment::Integer(step) => add_integer_within(batch, words, &options, step)?.map(Reply::Integer),
        Increment::Float(step) => {
            add_float_within(batch, words, &options, step)?.map(|it| Reply::Double(it.to_string().into()))
        }
    };
    Ok(Reply::Array(numbers.into()))
}

fn add_integer_within(
    batch: &mut WriteBatch<'_>,
    words: Words<'_>,
    options: &IncrexOptions<'_>,
    step: i64,
) -> Result<[i64; 2]> {
    let [lower, upper] =
        options.bounds([i64::MIN, i64::MAX], number::parse_integer, "an integer or out of range")?;
    if lower > upper {
        return Err(CROSSED_BOUNDS.into());
    }
    let named = options.named_deadline(batch, words)?;
    let (text, deadline) = counter(batch, words.get(1), NOT_AN_INTEGER)?;
    let current = number::parse_integer(&text).ok_or(NOT_AN_INTEGER)?;
    let result = current.saturating_add(step).clamp(lower, upper);
    if !options.saturates && current.checked_add(step) != Some(result) {
        return Ok([current, 0]);
    }
    let added = result.checked_sub(current).ok_or("ERR applied increment would overflow")?;
    options.store(batch, "incrby", (words.get(1), digits(result, &mut [0; _])), (deadline, named))?;
    Ok([result, added])
}

fn add_float_within(
    batch: &mut WriteBatch<'_>,
    words: Words<'_>,
    options: &IncrexOptions<'_>,
    step: Float,
) -> Result<[Float; 2]> {
    let [lower, upper] = options.bounds([-Float::MAX, Float::MAX], number::parse_float, "a valid float")?;
    if upper.is_less(lower) {
        return Err(CROSSED_BOUNDS.into());
    }
    let named = options.named_deadline(batch, words)?;
    let (text, deadline) = counter(batch, words.get(1), number::NOT_A_FLOAT.into())?;
    let current = number::parse_float(&text).ok_or(number::NOT_A_FLOAT)?;
    if current.overflows() {
        return Err("ERR value cannot be Infinity".into());
    }
    let sum = current.add(step);
    let bound = if sum.overflows() {
        Some(if sum.is_less(Float::ZERO) { lower } else { upper })
    } else if sum.is_less(lower) {
        Some(lower)
    } else {
        upper.is_less(sum).then_some(upper)
    };
    if bound.is_some() && !options.saturates {
        return Ok([current, Float::ZERO]);
    }
    let result = bound.unwrap_or(sum);
    let added = result.add(-current);
    if added.overflows() {
        return Err("ERR applied increment would be Infinity".into());
    }
    options.store(batch, "incrbyfloat", (words.get(1), result.to_string().as_bytes()), (deadline, named))?;
    Ok([result, added])
}
