//! Converts replies to values of Lua, and back, by the rules of Redis.

use bytes::Bytes;
use kv_protocol::command::Reply;
use mlua::{IntoLua, Lua, LuaString, Table, Value};

use super::numbers::{self, truncated};
use super::{Stop, meter};

/// Arrays in arrays that a script may return. Fewer than the decoder of replies follows.
const MAX_DEPTH: usize = 24;

/// The number in a value. As everywhere in Lua, a string with a number counts.
#[inline]
pub(super) fn number(lua: &Lua, value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => lua.coerce_number(value.clone()).ok()?,
    }
}

/// A reply as `redis.call` returns it. `is_resp3` is set by `redis.setresp(3)`.
pub(super) fn from_reply(lua: &Lua, reply: &Reply, is_resp3: bool) -> mlua::Result<Value> {
    // `Reply::bytes` counts 16 for each value.
    let _reservation = meter::reserve(lua, reply.bytes().saturating_mul(meter::VALUE_BYTES / 8));
    value(lua, reply, is_resp3)
}

fn value(lua: &Lua, reply: &Reply, is_resp3: bool) -> mlua::Result<Value> {
    let string = |bytes: &[u8]| lua.create_string(bytes).map(Value::String);
    let inner = |reply: &Reply| value(lua, reply, is_resp3);
    #[deny(clippy::wildcard_enum_match_arm)]
    match reply {
        Reply::Status(text) => named(lua, "ok", &**text),
        Reply::Error(text) => named(lua, "err", &**text),
        Reply::Line { is_error, text } => named(lua, if *is_error { "err" } else { "ok" }, string(text)?),
        Reply::Integer(number) => Ok(Value::Number(*number as f64)),
        Reply::Null | Reply::NullArray if is_resp3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Boolean(is_true) if is_resp3 => Ok(Value::Boolean(*is_true)),
        Reply::Boolean(is_true) => Ok(Value::Integer((*is_true).into())),
        Reply::Double(text) if is_resp3 => named(lua, "double", lua.coerce_number(string(text)?)?),
        Reply::BigNumber(text) if is_resp3 => named(lua, "big_number", string(text)?),
        Reply::Verbatim { format, text } if is_resp3 => {
            let fields = [("string", string(text)?), ("format", string(format)?)];
            named(lua, "verbatim_string", lua.create_table_from(fields)?)
        }
        Reply::Map(pairs) | Reply::Table(pairs) if is_resp3 => {
            let map = lua.create_table()?;
            pairs.iter().try_for_each(|(key, value)| map.raw_set(inner(key)?, inner(value)?))?;
            named(lua, "map", map)
        }
        Reply::Set(members) if is_resp3 => {
            let set = lua.create_table()?;
            members.iter().try_for_each(|member| set.raw_set(inner(member)?, true))?;
            named(lua, "set", set)
        }
        Reply::Pairs(pairs) | Reply::Table(pairs) if is_resp3 || matches!(reply, Reply::Table(_)) => {
            list(lua, pairs, |(first, second)| list(lua, [first, second], inner))
        }
        Reply::Bulk(text) | Reply::Double(text) | Reply::BigNumber(text) | Reply::Verbatim { text, .. } => {
            string(text)
        }
        Reply::Array(replies) | Reply::Set(replies) => list(lua, replies, inner),
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
            list(lua, pairs.iter().flat_map(|(first, second)| [first, second]), inner)
        }
        _ => kv_protocol::unknown_variant(),
    }
}

/// A table with one field.
pub(super) fn named(lua: &Lua, name: &str, value: impl IntoLua) -> mlua::Result<Value> {
    lua.create_table_from([(name, value)]).map(Value::Table)
}

/// An array of converted items.
pub(super) fn list<T, V: IntoLua>(
    lua: &Lua,
    items: impl IntoIterator<Item = T>,
    convert: impl Fn(T) -> mlua::Result<V>,
) -> mlua::Result<Value> {
    let items = items.into_iter();
    let list = lua.create_table_with_capacity(items.size_hint().0, 0)?;
    (1_i64..).zip(items).try_for_each(|(index, item)| list.raw_set(index, convert(item)?))?;
    Ok(Value::Table(list))
}

/// What a script returns, as the reply to its client. After `redis.setresp(3)` a boolean stays one.
pub(super) fn into_reply(lua: &Lua, value: &Value, is_resp3: bool) -> mlua::Result<Reply> {
    // Only the names of fields become strings.
    let _reservation = meter::reserve(lua, 16 * meter::VALUE_BYTES);
    Converter { is_resp3, bytes: 0, elements: 0 }.reply(value, MAX_DEPTH)
}

struct Converter {
    is_resp3: bool,
    /// The size of the whole reply so far: a script can return one table many times.
    bytes: usize,
    elements: usize,
}

impl Converter {
    fn count(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        meter::hold(self.bytes + self.elements * Reply::ELEMENT_BYTES)?;
        if self.bytes > meter::MAX_BYTES { Err(meter::stop(Stop::Replies)) } else { meter::spend(bytes) }
    }

    fn copy(&mut self, text: &LuaString) -> mlua::Result<Bytes> {
        let text = text.as_bytes();
        self.count(text.len())?;
        Ok(Bytes::copy_from_slice(&text))
    }

    fn reply(&mut self, value: &Value, depth: usize) -> mlua::Result<Reply> {
        self.elements += 1;
        self.count(16)?;
        Ok(match value {
            Value::String(text) => Reply::Bulk(self.copy(text)?),
            Value::Integer(number) => Reply::Integer(*number),
            Value::Number(number) => Reply::Integer(truncated(*number)),
            Value::Boolean(is_true) if self.is_resp3 => Reply::Boolean(*is_true),
            Value::Boolean(true) => Reply::Integer(1),
            // As in Redis, the reply has the error at this place, and the script has succeeded.
            Value::Table(_) if depth == 0 => Reply::Error("ERR reached lua stack limit".into()),
            Value::Table(table) => self.table(table, depth - 1)?,
            _ => Reply::Null,
        })
    }

    /// The first field that names a type decides. A table without one is an array.
    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<Reply> {
        if let Value::String(text) = table.raw_get("err")? {
            return Ok(error(trim_line_ends(c_string(&self.copy(&text)?))));
        }
        if let Value::String(text) = table.raw_get("ok")? {
            return Ok(Reply::line(false, one_line(c_string(&self.copy(&text)?))));
        }
        match table.raw_get("double")? {
            Value::Integer(number) => return Ok(Reply::Double(numbers::text(number as f64).into())),
            Value::Number(number) => return Ok(Reply::Double(numbers::text(number).into())),
            _ => {}
        }
        if let Value::String(number) = table.raw_get("big_number")? {
            return Ok(Reply::BigNumber(one_line(&self.copy(&number)?).into()));
        }
        if let Value::Table(fields) = table.raw_get("verbatim_string")?
            && let (Value::String(name), Value::String(text)) =
                (fields.raw_get("format")?, fields.raw_get("string")?)
        {
            let name = name.as_bytes();
            let name = c_string(&name[..name.len().min(3)]);
            let format = std::array::from_fn(|index| name.get(index).copied().unwrap_or(b' '));
            return Ok(Reply::Verbatim { format, text: self.copy(&text)? });
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let pair = |pair: mlua::Result<(Value, Value)>| {
                let (key, value) = pair?;
                Ok((self.reply(&key, depth)?, self.reply(&value, depth)?))
            };
            return map.pairs().map(pair).collect::<mlua::Result<_>>().map(Reply::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<Value, bool>().map(|pair| self.reply(&pair?.0, depth));
            return members.collect::<mlua::Result<_>>().map(Reply::Set);
        }
        let replies = table.sequence_values().map(|value| self.reply(&value?, depth));
        replies.collect::<mlua::Result<_>>().map(Reply::Array)
    }
}

/// An error reply with this text.
pub(super) fn error(text: &[u8]) -> Reply {
    Reply::line(true, one_line(text))
}

/// The text before the first zero. Redis treats errors and statuses as strings of C.
pub(super) fn c_string(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// Removes line ends from both ends of a text.
pub(super) fn trim_line_ends(text: &[u8]) -> &[u8] {
    let text = &text[text.iter().take_while(|byte| is_line_end(byte)).count()..];
    &text[..text.len() - text.iter().rev().take_while(|byte| is_line_end(byte)).count()]
}

/// Errors, statuses and big numbers are one line of the protocol.
pub(super) fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|byte| if is_line_end(byte) { b' ' } else { *byte }).collect()
}
