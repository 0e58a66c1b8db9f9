//! `struct`: values in the form that they have in structures of C.

use mlua::Value;

use super::{Arguments, Function, Result};
use crate::meter;
use crate::numbers::{truncated, truncated_unsigned};
use crate::values::number;

pub(super) const ALL: &[(&str, Function)] = &[("pack", pack), ("unpack", unpack), ("size", size)];

/// Longest integer, in bytes.
const MAX_INTEGER: usize = 32;

/// What `!` aligns to without a number.
const NATIVE_ALIGNMENT: usize = 8;

/// Longest text or padding.
const MAX_LENGTH: usize = i32::MAX as usize;

/// An item of a format.
enum Item {
    Integer {
        bytes: usize,
        is_signed: bool,
    },
    Float,
    Double,
    /// `s`: up to a zero.
    Text,
    /// `c`: a string of this many bytes; 0 for as many as the number before says, or all of the
    /// string.
    Bytes(usize),
    /// `x`
    Padding,
}

/// Reads a format.
struct Format<'a> {
    call: &'a Arguments<'a>,
    text: &'a [u8],
    next: usize,
    is_big: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(call: &'a Arguments<'a>, text: &'a [u8]) -> Format<'a> {
        Format { call, text, next: 0, is_big: false, alignment: 1 }
    }

    /// The number after an option.
    fn number(&mut self) -> Result<Option<usize>> {
        let mut number = None;
        while let Some(digit @ b'0'..=b'9') = self.text.get(self.next) {
            self.next += 1;
            number = Some(number.unwrap_or(0) * 10 + usize::from(digit - b'0'));
            if number > Some(MAX_LENGTH) {
                return Err("integral size overflow".into());
            }
        }
        Ok(number)
    }

    /// The next item, and how many zeros stand before it at `offset`.
    #[inline(always)]
    fn next(&mut self, offset: usize) -> Result<Option<(Item, usize)>> {
        while let Some(option) = self.text.get(self.next).copied() {
            self.next += 1;
            let integer = |bytes, is_signed| Item::Integer { bytes, is_signed };
            let item = match option {
                b' ' => continue,
                b'<' | b'>' => {
                    self.is_big = option == b'>';
                    continue;
                }
                b'!' => {
                    self.alignment = self.number()?.unwrap_or(NATIVE_ALIGNMENT);
                    if !self.alignment.is_power_of_two() {
                        return Err("alignment is not a power of 2".into());
                    }
                    continue;
                }
                b'b' | b'B' => integer(1, option == b'b'),
                b'h' | b'H' => integer(2, option == b'h'),
                b'l' | b'L' => integer(8, option == b'l'),
                b'T' => integer(8, false),
                b'i' | b'I' => {
                    let bytes = self.number()?.unwrap_or(4);
                    if bytes > MAX_INTEGER {
                        let message = format!("integral size {bytes} is larger than limit of {MAX_INTEGER}");
                        return Err(message.into());
                    }
                    integer(bytes, option == b'i')
                }
                b'f' => Item::Float,
                b'd' => Item::Double,
                b's' => Item::Text,
                b'c' => Item::Bytes(self.number()?.unwrap_or(1)),
                b'x' => Item::Padding,
                _ => {
                    let option = char::from(option);
                    return Err(self.call.bad(1, &format!("invalid format option '{option}'")));
                }
            };
            let size = match &item {
                Item::Integer { bytes, .. } => *bytes,
                Item::Float => 4,
                Item::Double => 8,
                _ => 1,
            };
            let unit = size.min(self.alignment);
            let padding = if unit > 1 { (unit - (offset & (unit - 1))) & (unit - 1) } else { 0 };
            return Ok(Some((item, padding)));
        }
        Ok(None)
    }

    /// Appends the lowest `size` bytes of `bits`. As in Redis, a longer integer has zeros in front.
    #[inline]
    fn put(&self, out: &mut Vec<u8>, bits: u64, size: usize) {
        let start = out.len();
        out.extend_from_slice(&bits.to_le_bytes());
        out.resize(start + size, 0);
        if self.is_big {
            out[start..].reverse();
        }
    }

    /// The lowest 64 bits of a number.
    #[inline]
    fn bits(&self, bytes: &[u8]) -> u64 {
        let push = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
        if self.is_big { bytes.iter().fold(0, push) } else { bytes.iter().rfold(0, push) }
    }
}

fn pack(call: &Arguments<'_>) -> Result {
    let format = call.string(1)?;
    let mut format = Format::new(call, &format);
    let mut out = Vec::with_capacity(128);
    let mut index = 1;
    while let Some((item, padding)) = format.next(out.len())? {
        meter::room(out.len())?;
        if padding > 0 {
            out.resize(out.len() + padding, 0);
        }
        if !matches!(item, Item::Padding) {
            index += 1;
        }
        match item {
            Item::Integer { bytes, .. } => {
                let number = call.number(index)?;
                let number = if number < 0.0 { truncated(number) } else { truncated_unsigned(number) as i64 };
                format.put(&mut out, number as u64, bytes);
            }
            Item::Float => format.put(&mut out, (call.number(index)? as f32).to_bits().into(), 4),
            Item::Double => format.put(&mut out, call.number(index)?.to_bits(), 8),
            Item::Text => {
                let text = call.string(index)?;
                meter::room(out.len() + text.len())?;
                out.extend_from_slice(&text);
                out.push(0);
            }
            Item::Bytes(length) => {
                let text = call.string(index)?;
                let length = if length == 0 { text.len() } else { length };
                meter::room(out.len().saturating_add(length))?;
                out.extend_from_slice(text.get(..length).ok_or_else(|| call.bad(index, "string too short"))?);
            }
            Item::Padding => out.push(0),
        }
    }
    call.returns(&out)
}

fn unpack(call: &Arguments<'_>) -> Result {
    let format = call.string(1)?;
    let mut format = Format::new(call, &format);
    let text = call.string(2)?;
    let start = call.integer_or(3, 1)?;
    let start =
        usize::try_from(start.saturating_sub(1)).map_err(|_| call.bad(3, "offset must be 1 or greater"))?;
    let short = || call.bad(2, "data string too short");
    let mut next = start;
    let mut values: Vec<Value> = Vec::with_capacity(8);
    while let Some((item, padding)) = format.next(next)? {
        next += padding;
        meter::results(values.len())?;
        let rest = text.get(next..).ok_or_else(short)?;
        let take = |count: usize| rest.get(..count).ok_or_else(short);
        let (value, size) = match item {
            Item::Integer { bytes, is_signed } => (Some(integer(&format, take(bytes)?, is_signed)), bytes),
            Item::Float => (Some(Value::Number(f32::from_bits(format.bits(take(4)?) as u32).into())), 4),
            Item::Double => (Some(Value::Number(f64::from_bits(format.bits(take(8)?)))), 8),
            Item::Text => {
                let length = rest.iter().position(|byte| *byte == 0);
                let length = length.ok_or_else(|| super::ScriptError::from("unfinished string in data"))?;
                (Some(meter::string(call.lua, &rest[..length])?), length + 1)
            }
            Item::Bytes(mut length) => {
                if length == 0 {
                    let before = values.pop().and_then(|value| number(call.lua, &value));
                    let before = before.filter(|length| *length >= 0.0);
                    length = before.ok_or("format 'c0' needs a previous size")? as usize;
                }
                (Some(meter::string(call.lua, take(length)?)?), length)
            }
            Item::Padding => {
                take(1)?;
                (None, 1)
            }
        };
        values.extend(value);
        next += size;
    }
    values.push(Value::Integer(next as i64 + 1));
    Ok(values)
}

fn integer(format: &Format<'_>, bytes: &[u8], is_signed: bool) -> Value {
    let number = format.bits(bytes);
    if !is_signed {
        return Value::Number(number as f64);
    }
    let unused = (64 - 8 * bytes.len().min(8)).min(63);
    Value::Number(((number << unused) as i64 >> unused) as f64)
}

fn size(call: &Arguments<'_>) -> Result {
    let format = call.string(1)?;
    let mut format = Format::new(call, &format);
    let mut size = 0;
    while let Some((item, padding)) = format.next(size)? {
        meter::spend(1)?;
        size += padding;
        size += match item {
            Item::Integer { bytes, .. } => bytes,
            Item::Float => 4,
            Item::Double => 8,
            Item::Text => return Err(call.bad(1, "option 's' has no fixed size")),
            Item::Bytes(0) => return Err(call.bad(1, "option 'c0' has no fixed size")),
            Item::Bytes(length) => length,
            Item::Padding => 1,
        };
    }
    Ok(vec![Value::Integer(size as i64)])
}
