//! `cmsgpack`: MessagePack.

use mlua::{Lua, Table, Value};

use super::{Arguments, Decoded, Function, Result, ScriptError, array_index, array_shape, for_each_pair};
use crate::meter;

/// Tables in tables that are written. A deeper one becomes nil, as in Redis.
const MAX_WRITTEN: usize = 16;

/// Arrays in arrays that are read.
const MAX_READ: usize = 200;

pub(super) const ALL: &[(&str, Function)] = &[
    ("pack", pack),
    ("unpack", |call| unpack(call, 0, None)),
    ("unpack_one", |call| {
        let offset = call.integer_or(2, 0)?;
        unpack(call, offset, Some(1))
    }),
    ("unpack_limit", |call| {
        let limit = call.number(2)? as i64;
        let offset = call.integer_or(3, 0)?;
        unpack(call, offset, Some(limit))
    }),
];

fn pack(call: &Arguments<'_>) -> Result {
    if call.len() == 0 {
        return Err(call.bad(0, "MessagePack pack needs input."));
    }
    let mut writer = Writer { out: Vec::with_capacity(512), expects_arrays: true };
    call.values.iter().try_for_each(|value| writer.value(value, 0))?;
    call.returns(&writer.out)
}

struct Writer {
    out: Vec<u8>,
    /// Whether to write a table with a first element as an array while checking that it is one.
    /// That ends with the first wrong guess, or nested tables would take exponential time.
    expects_arrays: bool,
}

impl Writer {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        let out = &mut self.out;
        meter::room(out.len())?;
        match value {
            Value::Boolean(value) => out.push(if *value { 0xc3 } else { 0xc2 }),
            Value::Integer(number) => put_integer(out, *number),
            // `-0` is no `Integer`.
            Value::Number(0.0) => out.push(0),
            Value::Number(number) if f64::from(*number as f32) == *number => {
                put_tagged(out, 0xca, &(*number as f32).to_be_bytes());
            }
            Value::Number(number) => put_tagged(out, 0xcb, &number.to_be_bytes()),
            Value::String(text) => {
                let text = text.as_bytes();
                meter::room(out.len() + text.len())?;
                meter::spend(text.len())?;
                match text.len() {
                    length @ 0..32 => out.push(0xa0 | length as u8),
                    length @ 32..0x100 => out.extend([0xd9, length as u8]),
                    length => put_length(out, length, 0xda),
                }
                out.extend_from_slice(&text);
            }
            Value::Table(table) if depth < MAX_WRITTEN => self.table(table, depth + 1)?,
            _ => out.push(0xc0),
        }
        Ok(())
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let start = self.out.len();
        let length = table.raw_len() as i64;
        // A table without a first element is empty or a map.
        if length == 0 {
            return self.map(table, depth);
        }
        match length {
            0..16 => self.out.push(0x90 | length as u8),
            _ => put_length(&mut self.out, length as usize, 0xdc),
        }
        let elements = self.out.len();
        if self.expects_arrays {
            let mut count = 0;
            let mut is_in_order = true;
            for_each_pair(table, |key, value| {
                count += 1;
                is_in_order &= array_index(key) == Some(count);
                if is_in_order { self.value(value, depth) } else { Ok(meter::spend(16)?) }
            })?;
            if is_in_order {
                return Ok(());
            }
            self.expects_arrays = false;
        }
        if array_shape(table)? == Some((length, length)) {
            self.out.truncate(elements);
            return (1..=length).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        self.out.truncate(start);
        self.map(table, depth)
    }

    /// Writes a table as a map, or as an array if it is empty.
    fn map(&mut self, table: &Table, depth: usize) -> Result<()> {
        let start = self.out.len();
        let mut count = 0;
        self.out.push(0x90);
        for_each_pair(table, |key, value| {
            count += 1;
            self.value(key, depth)?;
            self.value(value, depth)
        })?;
        match count {
            0 => {}
            1..16 => self.out[start] = 0x80 | count as u8,
            _ => {
                let mut header = Vec::new();
                put_length(&mut header, count, 0xde);
                self.out.splice(start..=start, header);
            }
        }
        Ok(())
    }
}

/// The shortest form.
fn put_integer(out: &mut Vec<u8>, number: i64) {
    match number {
        -32..0x80 => out.push(number as u8),
        0x80..0x100 => out.extend([0xcc, number as u8]),
        0x100..0x1_0000 => put_tagged(out, 0xcd, &(number as u16).to_be_bytes()),
        0x1_0000..0x1_0000_0000 => put_tagged(out, 0xce, &(number as u32).to_be_bytes()),
        0x1_0000_0000.. => put_tagged(out, 0xcf, &number.to_be_bytes()),
        -0x80..-32 => out.extend([0xd0, number as u8]),
        -0x8000..-0x80 => put_tagged(out, 0xd1, &(number as i16).to_be_bytes()),
        -0x8000_0000..-0x8000 => put_tagged(out, 0xd2, &(number as i32).to_be_bytes()),
        _ => put_tagged(out, 0xd3, &number.to_be_bytes()),
    }
}

fn put_tagged(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    out.extend_from_slice(bytes);
}

/// A length of 16 bits behind `tag`, or of 32 bits behind the next tag.
fn put_length(out: &mut Vec<u8>, length: usize, tag: u8) {
    match u16::try_from(length) {
        Ok(length) => put_tagged(out, tag, &length.to_be_bytes()),
        Err(_) => put_tagged(out, tag + 1, &(length as u32).to_be_bytes()),
    }
}

/// Reads values from `offset` on. With a limit the offset behind them comes first: -1 at the end.
fn unpack(call: &Arguments<'_>, offset: i64, limit: Option<i64>) -> Result {
    let text = call.string(1)?;
    let most = limit.unwrap_or(i64::MAX);
    let Some(start) = usize::try_from(offset).ok().filter(|_| most >= 0) else {
        return Err(format!(
            "Invalid request to unpack with offset of {offset} and limit of {}.",
            text.len()
        )
        .into());
    };
    if start > text.len() {
        return Err(format!("Start offset {offset} greater than input length {}.", text.len()).into());
    }
    // Each value takes at least one byte of the text.
    let _reservation = meter::reserve(call.lua, text.len().saturating_mul(meter::VALUE_BYTES));
    let mut reader = Reader { lua: call.lua, text: &text, next: start };
    let mut values = Vec::new();
    while reader.next < text.len() && (values.len() as i64) < most {
        meter::results(values.len())?;
        values.push(reader.value(0)?.into_value(call.lua)?);
    }
    if limit.is_some() {
        let next = if reader.next < text.len() { reader.next as i64 } else { -1 };
        values.insert(0, Value::Integer(next));
    }
    Ok(values)
}

struct Reader<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    next: usize,
}

impl<'a> Reader<'a> {
    #[inline]
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let end = self.next.checked_add(count);
        let bytes = end.and_then(|end| self.text.get(self.next..end)).ok_or("Missing bytes in input.")?;
        self.next += count;
        Ok(bytes)
    }

    /// An unsigned number of `count` bytes.
    fn unsigned(&mut self, count: usize) -> Result<u64> {
        Ok(self.take(count)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }

    fn string(&mut self, length: usize) -> Result<Decoded<'a>> {
        meter::spend(length)?;
        self.take(length).map(Decoded::Text)
    }

    fn value(&mut self, depth: usize) -> Result<Decoded<'a>> {
        if depth > MAX_READ {
            return Err("Bad data format in input.".into());
        }
        meter::spend(16)?;
        let tag = self.take(1)?[0];
        let number = |number: f64| Ok(Decoded::Value(Value::Number(number)));
        match tag {
            0..0x80 => number(tag.into()),
            0xe0.. => number((tag as i8).into()),
            0x80..0x90 => self.map((tag & 15).into(), depth),
            0x90..0xa0 => self.array((tag & 15).into(), depth),
            0xa0..0xc0 => self.string((tag & 31).into()),
            0xc0 => Ok(Decoded::Value(Value::Nil)),
            0xc2 | 0xc3 => Ok(Decoded::Value(Value::Boolean(tag == 0xc3))),
            0xca => number(f32::from_bits(self.unsigned(4)? as u32).into()),
            0xcb => number(f64::from_bits(self.unsigned(8)?)),
            0xcc..=0xcf => number(self.unsigned(1 << (tag - 0xcc))? as f64),
            0xd0 => number((self.unsigned(1)? as i8).into()),
            0xd1 => number((self.unsigned(2)? as i16).into()),
            0xd2 => number((self.unsigned(4)? as i32).into()),
            0xd3 => number(self.unsigned(8)? as i64 as f64),
            0xc4..=0xc6 | 0xd9..=0xdb => {
                let bytes = 1 << if tag < 0xd0 { tag - 0xc4 } else { tag - 0xd9 };
                let length = self.unsigned(bytes)? as usize;
                self.string(length)
            }
            0xdc | 0xdd => {
                let count = self.unsigned(if tag == 0xdc { 2 } else { 4 })?;
                self.array(count, depth)
            }
            0xde | 0xdf => {
                let count = self.unsigned(if tag == 0xde { 2 } else { 4 })?;
                self.map(count, depth)
            }
            _ => Err(ScriptError::from("Bad data format in input.")),
        }
    }

    fn array(&mut self, count: u64, depth: usize) -> Result<Decoded<'a>> {
        let table = self.lua.create_table()?;
        for index in 1..=count as i64 {
            self.value(depth + 1)?.store(self.lua, &table, index)?;
        }
        Ok(Decoded::Value(Value::Table(table)))
    }

    fn map(&mut self, count: u64, depth: usize) -> Result<Decoded<'a>> {
        let table = self.lua.create_table()?;
        for _ in 0..count {
            let key = self.value(depth + 1)?;
            let value = self.value(depth + 1)?;
            if matches!(&key, Decoded::Value(key) if key.is_nil() || key.as_number().is_some_and(f64::is_nan))
            {
                return Err("Bad data format in input.".into());
            }
            value.store_field(self.lua, &table, key)?;
        }
        Ok(Decoded::Value(Value::Table(table)))
    }
}
