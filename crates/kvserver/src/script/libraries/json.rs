//! `cjson`: JSON with the rules of lua-cjson.

use std::cell::Cell;

use mlua::{LightUserData, Lua, Table, Value};

use super::{Arguments, Function, Result};
use crate::script::meter;
use crate::script::numbers::general;

/// Tables in tables, and arrays in arrays: fewer than in Redis, because of the thread's stack.
const MAX_DEPTH: usize = 128;

/// Digits of a number.
const PRECISION: usize = 14;

/// A table is no array if it has holes, more of them than values, and more places than this.
const SAFE_PLACES: i64 = 10;

const ALL: &[(&str, Function)] = &[
    ("encode", encode),
    ("decode", decode),
    ("new", |call| Ok(vec![Value::Table(module(call.lua)?)])),
    ("encode_max_depth", |call| setting(call, i32::MAX as i64, |all| &mut all.encoded_depth)),
    ("decode_max_depth", |call| setting(call, i32::MAX as i64, |all| &mut all.decoded_depth)),
    ("encode_number_precision", |call| setting(call, PRECISION as i64, |all| &mut all.precision)),
    ("encode_invalid_numbers", encode_invalid_numbers),
    // These are fixed, and tell what they are.
    ("encode_keep_buffer", |_| Ok(vec![Value::Boolean(true)])),
    ("decode_invalid_numbers", |_| Ok(vec![Value::Boolean(true)])),
    ("encode_sparse_array", |_| {
        Ok(vec![Value::Boolean(false), Value::Integer(2), Value::Integer(SAFE_PLACES)])
    }),
];

/// What a script can set. Unlike in Redis, it holds for that script alone: what a script does must
/// not depend on those before it.
#[derive(Clone, Copy)]
struct Settings {
    encoded_depth: usize,
    decoded_depth: usize,
    precision: usize,
    invalid: Invalid,
}

/// What becomes of numbers that JSON does not have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Invalid {
    Refused,
    Written,
    Null,
}

impl Settings {
    const USUAL: Settings = Settings {
        encoded_depth: MAX_DEPTH,
        decoded_depth: MAX_DEPTH,
        precision: PRECISION,
        invalid: Invalid::Refused,
    };
}

thread_local! {
    static SETTINGS: Cell<Settings> = const { Cell::new(Settings::USUAL) };
}

/// Returns the table `cjson`.
pub(super) fn module(lua: &Lua) -> mlua::Result<Table> {
    let module = super::library(lua, ALL)?;
    module.set("null", Value::NULL)?;
    module.set("_NAME", "cjson")?;
    module.set("_VERSION", "2.1.0")?;
    Ok(module)
}

/// Called before each script.
pub(super) fn reset() {
    SETTINGS.set(Settings::USUAL);
}

/// Changes a setting, if there is an argument, and gives its value. `most` is the highest value in
/// Redis; the present limit of this library may be lower.
fn setting(call: &Arguments<'_>, most: i64, of: fn(&mut Settings) -> &mut usize) -> Result {
    if call.len() > 1 {
        return Err(call.bad(2, "found too many arguments"));
    }
    let mut settings = SETTINGS.get();
    if !matches!(call.get(1), Value::Nil) {
        let value = call.number(1)?;
        if !(1.0..=most as f64).contains(&value) {
            return Err(call.bad(1, &format!("expected integer between 1 and {most}")));
        }
        *of(&mut settings) = (value as usize).min(*of(&mut Settings::USUAL.clone()));
        SETTINGS.set(settings);
    }
    Ok(vec![Value::Integer(*of(&mut settings) as i64)])
}

fn encode_invalid_numbers(call: &Arguments<'_>) -> Result {
    let mut settings = SETTINGS.get();
    match call.get(1) {
        Value::Nil => {}
        Value::Boolean(true) => settings.invalid = Invalid::Written,
        Value::Boolean(false) => settings.invalid = Invalid::Refused,
        _ => match &*call.string(1)?.to_string_lossy() {
            "null" => settings.invalid = Invalid::Null,
            other => return Err(call.bad(1, &format!("invalid option '{other}'"))),
        },
    }
    SETTINGS.set(settings);
    Ok(vec![match settings.invalid {
        Invalid::Refused => Value::Boolean(false),
        Invalid::Written => Value::Boolean(true),
        Invalid::Null => Value::String(call.lua.create_string("null")?),
    }])
}

fn encode(call: &Arguments<'_>) -> Result {
    if call.len() != 1 {
        return Err(call.bad(1, "expected 1 argument"));
    }
    let mut out = Vec::new();
    put(&mut out, &call.get(1), 0)?;
    Ok(vec![Value::String(call.lua.create_string(out)?)])
}

fn put(out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<()> {
    meter::room(out.len())?;
    match value {
        Value::Nil | Value::LightUserData(LightUserData(_)) if is_null(value) => out.extend(b"null"),
        Value::Boolean(value) => out.extend(value.to_string().bytes()),
        Value::Integer(number) => put_number(out, *number as f64)?,
        Value::Number(number) => put_number(out, *number)?,
        Value::String(text) => put_string(out, &text.as_bytes())?,
        Value::Table(table) => {
            if depth >= SETTINGS.get().encoded_depth {
                return Err(format!("Cannot serialise, excessive nesting ({})", depth + 1).into());
            }
            match places(table)? {
                Some(count) => put_array(out, table, count, depth)?,
                None => put_object(out, table, depth)?,
            }
        }
        _ => return Err(format!("Cannot serialise {}: type not supported", value.type_name()).into()),
    }
    Ok(())
}

fn is_null(value: &Value) -> bool {
    matches!(value, Value::Nil) || *value == Value::NULL
}

/// How many places the array in a table has; `None` if it is none.
fn places(table: &Table) -> Result<Option<i64>> {
    let (mut last, mut values) = (0, 0);
    for pair in table.pairs::<Value, Value>() {
        meter::spend(16)?;
        let place = match pair?.0 {
            Value::Integer(place) if place > 0 => place,
            Value::Number(place) if place > 0.0 && place.trunc() == place => place as i64,
            _ => return Ok(None),
        };
        last = last.max(place);
        values += 1;
    }
    if last > SAFE_PLACES && last > values * 2 {
        return Err("Cannot serialise table: excessively sparse array".into());
    }
    Ok((last > 0).then_some(last))
}

fn put_array(out: &mut Vec<u8>, table: &Table, count: i64, depth: usize) -> Result<()> {
    out.push(b'[');
    for place in 1..=count {
        if place > 1 {
            out.push(b',');
        }
        put(out, &table.raw_get(place)?, depth + 1)?;
    }
    out.push(b']');
    Ok(())
}

fn put_object(out: &mut Vec<u8>, table: &Table, depth: usize) -> Result<()> {
    out.push(b'{');
    let start = out.len();
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        if out.len() > start {
            out.push(b',');
        }
        match &key {
            Value::String(text) => put_string(out, &text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => {
                out.push(b'"');
                put(out, &key, depth)?;
                out.push(b'"');
            }
            _ => {
                let kind = key.type_name();
                return Err(format!("Cannot serialise {kind}: table key must be a number or string").into());
            }
        }
        out.push(b':');
        put(out, &value, depth + 1)?;
    }
    out.push(b'}');
    Ok(())
}

fn put_number(out: &mut Vec<u8>, number: f64) -> Result<()> {
    let Settings { precision, invalid, .. } = SETTINGS.get();
    match invalid {
        _ if number.is_finite() => out.extend(general(number, precision).bytes()),
        Invalid::Refused => return Err("Cannot serialise number: must not be NaN or Inf".into()),
        Invalid::Written if number.is_nan() => out.extend(b"nan"),
        Invalid::Written => out.extend(if number > 0.0 { &b"inf"[..] } else { b"-inf" }),
        Invalid::Null => out.extend(b"null"),
    }
    Ok(())
}

fn put_string(out: &mut Vec<u8>, text: &[u8]) -> Result<()> {
    meter::room(out.len() + text.len())?;
    meter::spend(text.len())?;
    out.push(b'"');
    for byte in text {
        let short = match byte {
            b'"' | b'\\' | b'/' => *byte,
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            0x08 => b'b',
            0x0c => b'f',
            0..0x20 | 0x7f => {
                out.extend(format!("\\u{byte:04x}").bytes());
                continue;
            }
            _ => {
                out.push(*byte);
                continue;
            }
        };
        out.extend([b'\\', short]);
    }
    out.push(b'"');
    Ok(())
}

fn decode(call: &Arguments<'_>) -> Result {
    if call.len() != 1 {
        return Err(call.bad(1, "expected 1 argument"));
    }
    let text = call.string(1)?;
    let text = text.as_bytes();
    if matches!(text[..], [0, _, ..] | [_, 0, ..]) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    let mut reader = Reader { lua: call.lua, text: &text, next: 0 };
    let value = reader.value(0)?;
    match reader.token()? {
        (Token::End, _) => Ok(vec![value]),
        (token, place) => Err(unexpected("the end", &token, place)),
    }
}

#[derive(Debug)]
enum Token {
    BeginObject,
    EndObject,
    BeginArray,
    EndArray,
    String(Vec<u8>),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    /// What is wrong with it.
    Wrong(&'static str),
}

fn unexpected(expected: &str, found: &Token, place: usize) -> super::Failure {
    let found = match found {
        Token::BeginObject => "T_OBJ_BEGIN",
        Token::EndObject => "T_OBJ_END",
        Token::BeginArray => "T_ARR_BEGIN",
        Token::EndArray => "T_ARR_END",
        Token::String(_) => "T_STRING",
        Token::Number(_) => "T_NUMBER",
        Token::Boolean(_) => "T_BOOLEAN",
        Token::Null => "T_NULL",
        Token::Colon => "T_COLON",
        Token::Comma => "T_COMMA",
        Token::End => "T_END",
        Token::Wrong(reason) => reason,
    };
    format!("Expected {expected} but found {found} at character {}", place + 1).into()
}

struct Reader<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    next: usize,
}

impl Reader<'_> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        let token = self.token()?;
        self.value_from(token, depth)
    }

    fn value_from(&mut self, (token, place): (Token, usize), depth: usize) -> Result<Value> {
        meter::spend(if let Token::String(text) = &token { text.len() } else { 16 })?;
        Ok(match token {
            Token::String(text) => Value::String(self.lua.create_string(text)?),
            Token::Number(number) => Value::Number(number),
            Token::Boolean(value) => Value::Boolean(value),
            Token::Null => Value::NULL,
            Token::BeginObject | Token::BeginArray if depth >= SETTINGS.get().decoded_depth => {
                let (depth, place) = (depth + 1, place + 1);
                return Err(
                    format!("Found too many nested data structures ({depth}) at character {place}").into()
                );
            }
            Token::BeginObject => Value::Table(self.object(depth + 1)?),
            Token::BeginArray => Value::Table(self.array(depth + 1)?),
            token => return Err(unexpected("value", &token, place)),
        })
    }

    fn object(&mut self, depth: usize) -> Result<Table> {
        let table = self.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token.0, Token::EndObject) {
            return Ok(table);
        }
        loop {
            let Token::String(key) = token.0 else {
                return Err(unexpected("object key string", &token.0, token.1));
            };
            match self.token()? {
                (Token::Colon, _) => {}
                (token, place) => return Err(unexpected("colon", &token, place)),
            }
            let value = self.value(depth)?;
            table.raw_set(self.lua.create_string(key)?, value)?;
            match self.token()? {
                (Token::EndObject, _) => return Ok(table),
                (Token::Comma, _) => {}
                (token, place) => return Err(unexpected("comma or object end", &token, place)),
            }
            token = self.token()?;
        }
    }

    fn array(&mut self, depth: usize) -> Result<Table> {
        let table = self.lua.create_table()?;
        let mut token = self.token()?;
        if matches!(token.0, Token::EndArray) {
            return Ok(table);
        }
        for place in 1_i64.. {
            table.raw_set(place, self.value_from(token, depth)?)?;
            match self.token()? {
                (Token::EndArray, _) => break,
                (Token::Comma, _) => {}
                (token, place) => return Err(unexpected("comma or array end", &token, place)),
            }
            token = self.token()?;
        }
        Ok(table)
    }

    /// The next token and its place.
    fn token(&mut self) -> Result<(Token, usize)> {
        let blanks = self.text[self.next..].iter().take_while(|byte| b" \t\r\n".contains(byte)).count();
        self.next += blanks;
        let start = self.next;
        let rest = &self.text[start..];
        let Some(first) = rest.first() else { return Ok((Token::End, start)) };
        self.next += 1;
        let token = match first {
            b'{' => Token::BeginObject,
            b'}' => Token::EndObject,
            b'[' => Token::BeginArray,
            b']' => Token::EndArray,
            b':' => Token::Colon,
            b',' => Token::Comma,
            b'"' => return self.string(),
            b'-' | b'+' | b'0'..=b'9' => self.number(start),
            _ => {
                let words =
                    [("true", Token::Boolean(true)), ("false", Token::Boolean(false)), ("null", Token::Null)];
                let found = words.into_iter().find(|(word, _)| rest.starts_with(word.as_bytes()));
                match found {
                    Some((word, token)) => {
                        self.next = start + word.len();
                        token
                    }
                    None => self.number(start),
                }
            }
        };
        Ok((token, start))
    }

    /// A number, or a word such as `nan`.
    fn number(&mut self, start: usize) -> Token {
        let is_part = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        let length = self.text[start..].iter().take_while(is_part).count();
        let text = String::from_utf8_lossy(&self.text[start..start + length]).to_ascii_lowercase();
        self.next = start + length.max(1);
        let (is_negative, digits) = match text.strip_prefix('-') {
            Some(digits) => (true, digits),
            None => (false, text.as_str()),
        };
        let number = match digits.strip_prefix("0x") {
            Some(digits) => u64::from_str_radix(digits, 16).ok().map(|number| number as f64),
            None => digits.parse::<f64>().ok(),
        };
        match number {
            Some(number) => Token::Number(if is_negative { -number } else { number }),
            None if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => {
                Token::Wrong("invalid number")
            }
            None => Token::Wrong("invalid token"),
        }
    }

    fn string(&mut self) -> Result<(Token, usize)> {
        let start = self.next - 1;
        let mut text = Vec::new();
        loop {
            let Some(byte) = self.text.get(self.next) else {
                return Ok((Token::Wrong("unexpected end of string"), self.next));
            };
            let place = self.next;
            self.next += 1;
            match byte {
                b'"' => return Ok((Token::String(text), start)),
                b'\\' => {}
                byte => {
                    text.push(*byte);
                    continue;
                }
            }
            let escape = self.text.get(self.next).copied().unwrap_or(0);
            self.next += 1;
            text.push(match escape {
                b'"' | b'\\' | b'/' => escape,
                b'b' => 0x08,
                b'f' => 0x0c,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'u' => {
                    let Some(letter) = self.unicode() else {
                        return Ok((Token::Wrong("invalid unicode escape code"), place));
                    };
                    text.extend(letter.encode_utf8(&mut [0; 4]).bytes());
                    continue;
                }
                _ => return Ok((Token::Wrong("invalid escape code"), place)),
            });
        }
    }

    /// The letter behind `\u`, which may need a second escape.
    fn unicode(&mut self) -> Option<char> {
        let mut unit = || {
            let digits = self.text.get(self.next..self.next + 4)?;
            self.next += 4;
            let is_hex = digits.iter().all(u8::is_ascii_hexdigit);
            u32::from_str_radix(std::str::from_utf8(digits).ok().filter(|_| is_hex)?, 16).ok()
        };
        let first = unit()?;
        if !(0xd800..0xdc00).contains(&first) {
            return char::from_u32(first);
        }
        self.text[self.next..].starts_with(b"\\u").then_some(())?;
        self.next += 2;
        let digits = self.text.get(self.next..self.next + 4)?;
        self.next += 4;
        let second = u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
        let low = second.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
        char::from_u32(0x10000 + ((first - 0xd800) << 10) + low)
    }
}
