//! Converts the result of a script to a reply, by the rules of Redis.

use bytes::Bytes;
use kv_lua::{Field, Table, Value};
use kv_protocol::command::Reply;
use mlua::Lua;

use crate::numbers::{self, truncated};
use crate::{Stop, meter};

/// Arrays in arrays that a script may return. Fewer than the decoder of replies follows.
const MAX_DEPTH: usize = 24;

/// The fields that name the type of a reply, in the order in which Redis looks for them.
const TYPES: [Field; 7] =
    [Field::Err, Field::Ok, Field::Double, Field::BigNumber, Field::VerbatimString, Field::Map, Field::Set];

/// The number in a value. As everywhere in Lua, a string with a number counts.
#[inline]
pub(crate) fn number(lua: &Lua, value: &mlua::Value) -> Option<f64> {
    match value {
        mlua::Value::Integer(number) => Some(*number as f64),
        mlua::Value::Number(number) => Some(*number),
        _ => lua.coerce_number(value.clone()).ok()?,
    }
}

/// What a script returns, as the reply to its client. After `redis.setresp(3)` a boolean stays one.
pub(crate) fn into_reply(value: Value<'_>, is_resp3: bool) -> mlua::Result<Reply> {
    Converter { is_resp3, bytes: 0, elements: 0 }.reply(value, MAX_DEPTH)
}

struct Converter {
    is_resp3: bool,
    /// The size of the whole reply so far: a script can return one table many times.
    bytes: usize,
    elements: usize,
}

impl Converter {
    #[inline]
    fn count(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        meter::hold(self.bytes + self.elements * Reply::ELEMENT_BYTES)?;
        if self.bytes > meter::MAX_BYTES { Err(meter::stop(Stop::Replies)) } else { meter::spend(bytes) }
    }

    fn counted<'a>(&mut self, text: &'a [u8]) -> mlua::Result<&'a [u8]> {
        self.count(text.len()).map(|()| text)
    }

    fn copy(&mut self, text: &[u8]) -> mlua::Result<Bytes> {
        self.counted(text).map(Bytes::copy_from_slice)
    }

    fn reply(&mut self, value: Value<'_>, depth: usize) -> mlua::Result<Reply> {
        self.elements += 1;
        self.count(16)?;
        Ok(match value {
            Value::String(text) => Reply::Bulk(self.copy(text)?),
            Value::Number(number) => Reply::Integer(truncated(number)),
            Value::Boolean(is_true) if self.is_resp3 => Reply::Boolean(is_true),
            Value::Boolean(true) => Reply::Integer(1),
            // As in Redis, the reply has the error at this place, and the script has succeeded.
            Value::Table(_) if depth == 0 => Reply::Error("ERR reached lua stack limit".into()),
            Value::Table(table) => self.table(table, depth - 1)?,
            _ => Reply::Null,
        })
    }

    /// The first field that names a type decides. A table without one is an array.
    fn table(&mut self, table: Table<'_>, depth: usize) -> mlua::Result<Reply> {
        if table.names_a_type()? {
            for field in TYPES {
                if let Some(reply) = table.field(field, |value| self.typed(field, value, depth))? {
                    return Ok(reply);
                }
            }
        }
        let mut replies = Vec::new();
        table.for_each_element(|value| self.reply(value, depth).map(|reply| replies.push(reply)))?;
        Ok(Reply::Array(replies))
    }

    /// The reply that a field stands for, if its value has the right type.
    fn typed(&mut self, field: Field, value: Value<'_>, depth: usize) -> mlua::Result<Option<Reply>> {
        Ok(Some(match (field, value) {
            (Field::Err, Value::String(text)) => error(trim_line_ends(c_string(self.counted(text)?))),
            (Field::Ok, Value::String(text)) => Reply::line(false, one_line(c_string(self.counted(text)?))),
            (Field::Double, Value::Number(number)) => Reply::Double(numbers::text(number).into()),
            (Field::BigNumber, Value::String(text)) => Reply::BigNumber(one_line(self.counted(text)?).into()),
            (Field::VerbatimString, Value::Table(fields)) => {
                return fields.field(Field::Format, |name| {
                    fields.field(Field::String, |text| self.verbatim(name, text))
                });
            }
            (Field::Map, Value::Table(map)) => {
                meter::spend_on_table()?;
                let mut pairs = Vec::new();
                map.for_each_pair(|key, value| {
                    pairs.push((self.reply(key, depth)?, self.reply(value, depth)?));
                    Ok(())
                })?;
                Reply::Map(pairs)
            }
            (Field::Set, Value::Table(set)) => {
                meter::spend_on_table()?;
                let mut members = Vec::new();
                set.for_each_pair(|key, _| self.reply(key, depth).map(|member| members.push(member)))?;
                Reply::Set(members)
            }
            _ => return Ok(None),
        }))
    }

    fn verbatim(&mut self, name: Value<'_>, text: Value<'_>) -> mlua::Result<Option<Reply>> {
        let (Value::String(name), Value::String(text)) = (name, text) else { return Ok(None) };
        let name = c_string(&name[..name.len().min(3)]);
        let format = std::array::from_fn(|index| name.get(index).copied().unwrap_or(b' '));
        Ok(Some(Reply::Verbatim { format, text: self.copy(text)? }))
    }
}

/// An error reply with this text.
pub(crate) fn error(text: &[u8]) -> Reply {
    Reply::line(true, one_line(text))
}

/// The text before the first zero. Redis treats errors and statuses as strings of C.
pub(crate) fn c_string(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// Removes line ends from both ends of a text.
pub(crate) fn trim_line_ends(text: &[u8]) -> &[u8] {
    let text = &text[text.iter().take_while(|byte| is_line_end(byte)).count()..];
    &text[..text.len() - text.iter().rev().take_while(|byte| is_line_end(byte)).count()]
}

/// Errors, statuses and big numbers are one line of the protocol.
pub(crate) fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|byte| if is_line_end(byte) { b' ' } else { *byte }).collect()
}
