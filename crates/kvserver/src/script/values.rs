//! Replies as values of Lua, and back.

use mlua::{Lua, Table, Value};

use super::numbers::{general, truncated};
use super::{Stop, meter};
use crate::command::program::Reply;

/// Arrays in arrays that a script may return. Fewer than the decoder of replies follows.
const MAX_DEPTH: usize = 24;

/// The number in a value, if it is one.
pub(super) fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// A reply as `redis.call` gives it. With `is_resp3` a missing value is nil, else false.
pub(super) fn from_reply(lua: &Lua, reply: &Reply, is_resp3: bool) -> mlua::Result<Value> {
    let named = |name: &str, text: &str| {
        let table = lua.create_table_with_capacity(0, 1)?;
        table.raw_set(name, text)?;
        Ok(Value::Table(table))
    };
    Ok(match reply {
        Reply::Status(text) => return named("ok", text),
        Reply::Error(text) => return named("err", text),
        Reply::Integer(number) => Value::Number(*number as f64),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Null | Reply::NullArray if is_resp3 => Value::Nil,
        Reply::Null | Reply::NullArray => Value::Boolean(false),
        Reply::Boolean(is_true) => Value::Number(f64::from(u8::from(*is_true))),
        Reply::Double(text) | Reply::BigNumber(text) | Reply::Verbatim { text, .. } => {
            Value::String(lua.create_string(text)?)
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) => {
            let flat = pairs.iter().flat_map(|(a, b)| [a.clone(), b.clone()]).collect();
            return from_reply(lua, &Reply::Array(flat), is_resp3);
        }
        Reply::Array(replies) | Reply::Set(replies) => {
            let table = lua.create_table_with_capacity(replies.len(), 0)?;
            for (place, reply) in replies.iter().enumerate() {
                table.raw_set(place + 1, from_reply(lua, reply, is_resp3)?)?;
            }
            Value::Table(table)
        }
    })
}

/// What a script returns, as the reply to its client.
pub(super) fn into_reply(value: &Value) -> mlua::Result<Reply> {
    converted(value, MAX_DEPTH, &mut 0)
}

/// `bytes` are those of the whole reply so far: a script can return one table many times.
fn converted(value: &Value, depth: usize, bytes: &mut usize) -> mlua::Result<Reply> {
    *bytes += 16 + value.as_string().map_or(0, |text| text.as_bytes().len());
    meter::spend(16)?;
    if *bytes > meter::MAX_BYTES {
        return Err(meter::stop(Stop::Replies));
    }
    Ok(match value {
        Value::String(text) => Reply::Bulk(bytes::Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) => Reply::Integer(*number),
        Value::Number(number) => Reply::Integer(truncated(*number)),
        Value::Boolean(true) => Reply::Integer(1),
        Value::Table(table) => return from_table(table, depth, bytes),
        _ => Reply::Null,
    })
}

fn from_table(table: &Table, depth: usize, bytes: &mut usize) -> mlua::Result<Reply> {
    if depth == 0 {
        // As in Redis, the reply has the error at this place, and the script has succeeded.
        return Ok(Reply::Error("ERR reached lua stack limit".into()));
    }
    if let Value::String(text) = table.raw_get("err")? {
        return Ok(Reply::Error(one_line(&text.to_string_lossy()).into()));
    }
    if let Value::String(text) = table.raw_get("ok")? {
        return Ok(Reply::Status(one_line(&text.to_string_lossy()).into()));
    }
    match table.raw_get("double")? {
        Value::Integer(number) => return Ok(Reply::Bulk(number.to_string().into())),
        Value::Number(number) => return Ok(Reply::Bulk(general(number, 17).into())),
        _ => {}
    }
    if let Value::Table(map) = table.raw_get("map")? {
        let mut replies = Vec::new();
        for pair in map.pairs::<Value, Value>() {
            let (key, value) = pair?;
            replies.push(converted(&key, depth - 1, bytes)?);
            replies.push(converted(&value, depth - 1, bytes)?);
        }
        return Ok(Reply::Array(replies));
    }
    if let Value::Table(set) = table.raw_get("set")? {
        let members = set.pairs::<Value, Value>().map(|pair| converted(&pair?.0, depth - 1, bytes));
        return Ok(Reply::Array(members.collect::<mlua::Result<_>>()?));
    }
    if let Value::String(number) = table.raw_get("big_number")? {
        return Ok(Reply::Bulk(one_line(&number.to_string_lossy()).into()));
    }
    if let Value::Table(text) = table.raw_get("verbatim_string")?
        && let text @ Value::String(_) = text.raw_get("string")?
    {
        return converted(&text, depth - 1, bytes);
    }
    let mut replies = Vec::new();
    for place in 1_i64.. {
        match table.raw_get(place)? {
            Value::Nil => break,
            value => replies.push(converted(&value, depth - 1, bytes)?),
        }
    }
    Ok(Reply::Array(replies))
}

/// Errors and states are one line of the protocol.
pub(super) fn one_line(text: &str) -> String {
    text.replace(['\r', '\n'], " ")
}
