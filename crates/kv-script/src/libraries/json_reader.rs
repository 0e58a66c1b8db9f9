//! `cjson.decode`

use std::borrow::Cow;

use mlua::{Lua, Table, Value};

use super::json_settings::Settings;
use super::{Arguments, Decoded, Result, ScriptError};
use crate::meter;

pub(super) fn decode(call: &Arguments<'_>, settings: &Settings) -> Result {
    let text = call.string(1)?;
    if matches!(text[..], [0, _, ..] | [_, 0, ..]) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    // Each value takes at least one byte of the text.
    let _reservation = meter::reserve(call.lua, text.len().saturating_mul(meter::VALUE_BYTES));
    let mut reader = Reader { lua: call.lua, settings, text: &text, next: 0 };
    let value = reader.value(0, |value| value.into_value(call.lua))?;
    if reader.peek() == END { Ok(vec![value]) } else { Err(reader.unexpected("the end")) }
}

/// What [`Reader::peek`] returns after the last token. As in Redis, a zero ends the text, too.
const END: u8 = 0;

/// Why a token is wrong, and the offset of the fault.
type Wrong = (&'static str, usize);

struct Reader<'a> {
    lua: &'a Lua,
    settings: &'a Settings,
    text: &'a [u8],
    next: usize,
}

impl<'a> Reader<'a> {
    /// Reads a value and passes it to `store`.
    #[inline]
    fn value<T>(&mut self, depth: usize, store: impl FnOnce(Decoded<'_>) -> mlua::Result<T>) -> Result<T> {
        meter::spend(16)?;
        let value = match self.peek() {
            b'"' => {
                let text = self.string().map_err(|wrong| expected("value", wrong))?;
                meter::spend(text.len())?;
                return Ok(store(Decoded::Text(&text))?);
            }
            b'{' | b'[' => Value::Table(self.table(depth + 1)?),
            b'}' | b']' | b':' | b',' | END => return Err(self.unexpected("value")),
            _ => self.word().map_err(|wrong| expected("value", wrong))?,
        };
        Ok(store(Decoded::Value(value))?)
    }

    /// Reads an object or an array.
    fn table(&mut self, depth: usize) -> Result<Table> {
        let is_object = self.peek() == b'{';
        self.next += 1;
        if depth > self.settings.decode_depth {
            let position = self.next;
            return Err(
                format!("Found too many nested data structures ({depth}) at character {position}").into()
            );
        }
        let lua = self.lua;
        let end = if is_object { b'}' } else { b']' };
        // A table grows as in Redis, because its size decides the order of `pairs`.
        let table = lua.create_table()?;
        let mut index = 0_i64;
        while !self.skips(end) {
            if index > 0 && !self.skips(b',') {
                return Err(self.unexpected(if is_object {
                    "comma or object end"
                } else {
                    "comma or array end"
                }));
            }
            index += 1;
            if is_object {
                let key = self.key()?;
                self.value(depth, |value| value.store_field(lua, &table, Decoded::Text(&key)))?;
            } else {
                self.value(depth, |value| value.store(lua, &table, index))?;
            }
        }
        Ok(table)
    }

    /// Reads a key and its colon.
    fn key(&mut self) -> Result<Cow<'a, [u8]>> {
        if self.peek() != b'"' {
            return Err(self.unexpected("object key string"));
        }
        let key = self.string().map_err(|wrong| expected("object key string", wrong))?;
        meter::spend(key.len())?;
        if self.skips(b':') { Ok(key) } else { Err(self.unexpected("colon")) }
    }

    /// Skips white space and returns the first byte of the next token.
    #[inline]
    fn peek(&mut self) -> u8 {
        loop {
            match self.text.get(self.next).copied().unwrap_or(END) {
                b' ' | b'\t' | b'\r' | b'\n' => self.next += 1,
                byte => return byte,
            }
        }
    }

    /// Skips the next token if it is `byte`.
    #[inline]
    fn skips(&mut self, byte: u8) -> bool {
        let is_there = self.peek() == byte;
        self.next += usize::from(is_there);
        is_there
    }

    /// The error for the next token, which is not the wanted one.
    #[cold]
    fn unexpected(&mut self, wanted: &str) -> ScriptError {
        let first = self.peek();
        let index = self.next;
        let found = match first {
            b'{' => Ok("T_OBJ_BEGIN"),
            b'}' => Ok("T_OBJ_END"),
            b'[' => Ok("T_ARR_BEGIN"),
            b']' => Ok("T_ARR_END"),
            b':' => Ok("T_COLON"),
            b',' => Ok("T_COMMA"),
            END => Ok("T_END"),
            b'"' => self.string().map(|_| "T_STRING"),
            _ => self.word().map(|value| match value {
                Value::Number(_) => "T_NUMBER",
                Value::Boolean(_) => "T_BOOLEAN",
                _ => "T_NULL",
            }),
        };
        expected(wanted, found.map_or_else(|wrong| wrong, |name| (name, index)))
    }

    /// Reads a number, `true`, `false` or `null`.
    fn word(&mut self) -> std::result::Result<Value, Wrong> {
        let rest = &self.text[self.next..];
        let (value, length) = match rest {
            [b't', b'r', b'u', b'e', ..] => (Value::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Value::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Value::NULL, 4),
            _ => {
                let is_extended = is_extended_number(rest);
                let is_lenient = self.settings.decode_invalid == 1;
                if !(matches!(rest, [b'-' | b'0'..=b'9', ..]) || is_extended && is_lenient) {
                    return Err(("invalid token", self.next));
                }
                let found = number(rest).filter(|_| is_lenient || !is_extended);
                let (number, length) = found.ok_or(("invalid number", self.next))?;
                (Value::Number(number), length)
            }
        };
        self.next += length;
        Ok(value)
    }

    /// Reads a string. It is copied only if it has escapes.
    fn string(&mut self) -> std::result::Result<Cow<'a, [u8]>, Wrong> {
        let mut unescaped = Vec::new();
        self.next += 1;
        loop {
            let rest = &self.text[self.next..];
            let length =
                rest.iter().position(|byte| matches!(*byte, b'"' | b'\\' | END)).unwrap_or(rest.len());
            let plain = &rest[..length];
            let index = self.next + length;
            self.next = index + 1;
            match rest.get(length) {
                Some(b'"') if unescaped.is_empty() => return Ok(plain.into()),
                Some(b'"') => {
                    unescaped.extend_from_slice(plain);
                    return Ok(unescaped.into());
                }
                Some(b'\\') => {
                    unescaped.reserve(length + 64);
                    unescaped.extend_from_slice(plain);
                    self.escape(&mut unescaped).map_err(|reason| (reason, index))?;
                }
                _ => return Err(("unexpected end of string", index)),
            }
        }
    }

    /// Reads what follows `\`.
    fn escape(&mut self, out: &mut Vec<u8>) -> std::result::Result<(), &'static str> {
        let letter = self.text.get(self.next).copied().unwrap_or(END);
        self.next += 1;
        match letter {
            b'"' | b'\\' | b'/' => out.push(letter),
            b'b' => out.push(0x08),
            b'f' => out.push(0x0c),
            b'n' => out.push(b'\n'),
            b'r' => out.push(b'\r'),
            b't' => out.push(b'\t'),
            b'u' => {
                let letter = self.unicode().ok_or("invalid unicode escape code")?;
                out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
            }
            _ => return Err("invalid escape code"),
        }
        Ok(())
    }

    /// The letter after `\u`. A surrogate pair has a second escape.
    fn unicode(&mut self) -> Option<char> {
        let first = self.code_unit()?;
        if !(0xd800..0xdc00).contains(&first) {
            return char::from_u32(first);
        }
        self.text[self.next..].starts_with(b"\\u").then_some(())?;
        self.next += 2;
        let low = self.code_unit()?.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
        char::from_u32(0x10000 + ((first - 0xd800) << 10) + low)
    }

    fn code_unit(&mut self) -> Option<u32> {
        let digits = self.text.get(self.next..self.next + 4)?;
        self.next += 4;
        digits.iter().try_fold(0, |unit, digit| Some(unit << 4 | char::from(*digit).to_digit(16)?))
    }
}

#[cold]
fn expected(wanted: &str, (found, index): Wrong) -> ScriptError {
    format!("Expected {wanted} but found {found} at character {}", index + 1).into()
}

fn starts_with_word(text: &[u8], word: &str) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether a text begins like a number that C reads and JSON does not have.
fn is_extended_number(text: &[u8]) -> bool {
    match text.strip_prefix(b"-").unwrap_or(text) {
        [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
        [b'0'..=b'9', ..] => false,
        word => text[0] == b'+' || starts_with_word(word, "inf") || starts_with_word(word, "nan"),
    }
}

/// The number at the start of a text and its length, as `strtod` of C reads them. A hexadecimal
/// number has no fraction.
fn number(text: &[u8]) -> Option<(f64, usize)> {
    let sign = |at: usize| usize::from(matches!(text.get(at), Some(b'-' | b'+')));
    let digits = |from: usize| from + text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let start = sign(0);
    if let [b'0', b'x' | b'X', rest @ ..] = &text[start..] {
        let digits = rest.iter().map_while(|digit| char::from(*digit).to_digit(16));
        let (number, count) =
            digits.fold((0.0, 0), |(sum, count), digit| (sum * 16.0 + f64::from(digit), count + 1));
        if count > 0 {
            return Some((if text[0] == b'-' { -number } else { number }, start + 2 + count));
        }
    }
    let mut end = digits(start);
    if text.get(end) == Some(&b'.') {
        end = digits(end + 1);
    }
    if end == start {
        end += ["infinity", "inf", "nan"].iter().find(|word| starts_with_word(&text[start..], word))?.len();
    } else if matches!(text.get(end), Some(b'e' | b'E')) {
        let first = end + 1 + sign(end + 1);
        end = Some(digits(first)).filter(|last| *last > first).unwrap_or(end);
    }
    Some((str::from_utf8(&text[..end]).ok()?.parse().ok()?, end))
}
