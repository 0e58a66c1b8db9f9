//! `BITFIELD`: a string as an array of integers of any width.

use super::spec::*;
use super::strings::{Window, patch, window};
use super::{Options, Reply, Result, SYNTAX, Words, WriteBatch, long_string, number};

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    family("bitmap", "bitmap", [
        write("bitfield key [GET encoding offset|OVERFLOW (WRAP|SAT|FAIL)|SET encoding offset value|INCRBY encoding offset increment]...", |batch, words| bitfield(batch, words, LOOKUP_WORK))
            .key(1, RW | ACCESS | UPDATE).narrowed(Narrowing::Bitfield).flags(DENYOOM)
            .doc("Reads and changes integers of any width in a string."),
        read("bitfield_ro key [GET encoding offset]...", |batch, words| bitfield_ro(batch, words, LOOKUP_WORK)).key(1, RO | ACCESS).flags(FAST)
            .doc("Reads integers of any width in a string."),
    ])
}

const BAD_TYPE: &str =
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";
const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// Offsets beyond a string of 512 MiB are refused as in Redis.
const MAX_BITS: u64 = 512 * 1024 * 1024 * 8;

/// Each field looks its key up again. This is the work for each byte of the key.
const LOOKUP_WORK: usize = 8;

/// What to do with a number that does not fit.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// An integer in the string.
#[derive(Clone, Copy)]
struct Field {
    is_signed: bool,
    bits: u32,
    offset: usize,
}

enum Action {
    Get,
    Set(i64),
    Add(i64),
}

impl Field {
    /// Reads a type such as `i16` and an offset such as `7` or `#2`, which counts fields.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Field> {
        let (is_signed, bits) = match kind {
            [b'i', bits @ ..] => (true, bits),
            [b'u', bits @ ..] => (false, bits),
            _ => return Err(BAD_TYPE.into()),
        };
        let most = if is_signed { 64 } else { 63 };
        let bits =
            number::parse_integer(bits).filter(|bits| (1..=most).contains(bits)).ok_or(BAD_TYPE)? as u32;
        let (scale, offset) = match offset {
            [b'#', offset @ ..] => (u64::from(bits), offset),
            offset => (1, offset),
        };
        let offset = number::parse_integer(offset).and_then(|offset| u64::try_from(offset).ok());
        let offset = offset.and_then(|offset| offset.checked_mul(scale));
        let fits = |offset: &u64| offset.checked_add(u64::from(bits)).is_some_and(|end| end <= MAX_BITS);
        let offset = offset.filter(fits).ok_or(BAD_OFFSET)?;
        Ok(Field { is_signed, bits, offset: offset as usize })
    }

    /// Bytes that a string with the field has at least.
    fn end(self) -> usize {
        (self.offset + self.bits as usize).div_ceil(8)
    }

    fn get(self, value: &[u8]) -> i64 {
        let bit = |index: usize| value.get(index / 8).is_some_and(|byte| byte & (0x80 >> (index % 8)) != 0);
        let number = (0..self.bits as usize)
            .fold(0_u64, |number, index| number << 1 | u64::from(bit(self.offset + index)));
        self.wrapped(i128::from(number)) as i64
    }

    fn set(self, value: &mut [u8], number: i64) {
        for index in 0..self.bits as usize {
            let is_set = number as u64 >> (self.bits as usize - 1 - index) & 1 == 1;
            let byte = &mut value[(self.offset + index) / 8];
            let mask = 0x80 >> ((self.offset + index) % 8);
            *byte = if is_set { *byte | mask } else { *byte & !mask };
        }
    }

    fn range(self) -> (i128, i128) {
        if self.is_signed {
            (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1)
        } else {
            (0, (1 << self.bits) - 1)
        }
    }

    fn wrapped(self, number: i128) -> i128 {
        let low = number & ((1 << self.bits) - 1);
        if self.is_signed && low >> (self.bits - 1) == 1 { low - (1 << self.bits) } else { low }
    }

    /// The number as the field can hold it.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let (least, most) = self.range();
        let number = match overflow {
            _ if (least..=most).contains(&number) => number,
            Overflow::Wrap => self.wrapped(number),
            Overflow::Saturate => number.clamp(least, most),
            Overflow::Fail => return None,
        };
        Some(number as i64)
    }
}

fn parse(words: Words<'_>) -> Result<Vec<(Field, Action, Overflow)>> {
    let mut actions = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next() {
        if option.as_str() == "overflow" {
            overflow = match words.get(options.value()?).to_ascii_lowercase().as_slice() {
                b"wrap" => Overflow::Wrap,
                b"sat" => Overflow::Saturate,
                b"fail" => Overflow::Fail,
                _ => return Err("ERR Invalid OVERFLOW type specified".into()),
            };
            continue;
        }
        let least = if option.as_str() == "get" { 2 } else { 3 };
        if !matches!(option.as_str(), "get" | "set" | "incrby") || options.left() < least {
            return Err(SYNTAX);
        }
        let kind = options.value()?;
        let offset = options.value()?;
        let field = Field::parse(words.get(kind), words.get(offset))?;
        let action = match option.as_str() {
            "get" => Action::Get,
            "set" => Action::Set(words.integer(options.value()?)?),
            _ => Action::Add(words.integer(options.value()?)?),
        };
        actions.push((field, action, overflow));
    }
    Ok(actions)
}

/// Returns the bytes that hold a field, and the field within them. `None` if the write batch is
/// stopped.
fn load(
    batch: &WriteBatch<'_>,
    key: &[u8],
    field: Field,
    lookup_work: usize,
) -> Result<Option<(Window, Field)>> {
    batch.count_work(lookup_work * key.len());
    if !batch.affords(0) {
        return Ok(None);
    }
    Ok(Some((
        window(&long_string(batch, key)?.0, field.offset / 8..field.end()),
        Field { offset: field.offset % 8, ..field },
    )))
}

pub(crate) fn bitfield_ro(batch: &WriteBatch<'_>, words: Words<'_>, lookup_work: usize) -> Result {
    let key = words.get(1);
    let actions = parse(words)?;
    let mut replies = Vec::new();
    if actions.iter().any(|(_, action, _)| !matches!(action, Action::Get)) {
        return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
    }
    long_string(batch, key)?;
    for (field, ..) in actions {
        let Some((bytes, field)) = load(batch, key, field, lookup_work)? else { break };
        replies.push(Reply::Integer(field.get(&bytes)));
    }
    Ok(Reply::Array(replies))
}

pub(crate) fn bitfield(batch: &mut WriteBatch<'_>, words: Words<'_>, lookup_work: usize) -> Result {
    let actions = parse(words)?;
    let writes = |action: &Action| !matches!(action, Action::Get);
    let needed = actions.iter().filter(|(_, action, _)| writes(action)).map(|(field, ..)| field.end()).max();
    let key = words.get(1);
    // The string gets its length first, even if no field is changed.
    let string = long_string(batch, key)?;
    let grows = needed.is_some_and(|end| end > string.1);
    let mut has_changed = false;
    if let Some(end) = needed.filter(|_| grows || batch.is_old()) {
        let byte = window(&string.0, end - 1..end);
        patch(batch, key, string, end - 1, &byte)?;
    } else {
        // It would force the next patch to copy the value.
        drop(string);
    }
    let mut replies = Vec::with_capacity(actions.len());
    for (field, action, overflow) in actions {
        let first = field.offset / 8;
        let Some((mut bytes, field)) = load(batch, key, field, lookup_work)? else { break };
        let before = field.get(&bytes);
        let (reply, new) = match action {
            Action::Get => (Some(before), None),
            Action::Set(number) => {
                let new = field.fit(set_number(field, number), overflow);
                (new.map(|_| before), new)
            }
            Action::Add(number) => {
                let sum = field.fit(i128::from(before) + i128::from(number), overflow);
                (sum, sum)
            }
        };
        if let Some(new) = new {
            field.set(&mut bytes, new);
            patch(batch, key, long_string(batch, key)?, first, &bytes)?;
            has_changed |= grows || new != before;
        }
        replies.push(reply.map_or(Reply::Null, Reply::Integer));
    }
    if has_changed {
        batch.notify(b'$', "setbit", key);
    }
    Ok(Reply::Array(replies))
}

/// Redis takes the number for an unsigned field as unsigned.
fn set_number(field: Field, number: i64) -> i128 {
    if field.is_signed { i128::from(number) } else { i128::from(number as u64) }
}
