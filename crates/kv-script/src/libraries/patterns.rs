//! The functions of `string` that search. Those of Lua may take for ever, and nothing can stop
//! them.
//!
//! They follow Lua 5.1 in everything, also in that a zero ends a pattern (`%z` matches one).
//! `prelude.lua` makes `gmatch`, and `gsub` with a function or a table, from `search`.

use mlua::{IntoLua as _, Lua, Value};

use super::{Arguments, Function, Result, ScriptError};
use crate::meter;

/// Most captures in a pattern.
const MAX_CAPTURES: usize = 32;

/// Items of a pattern that depend on those behind them: the stack of the thread has an end.
const MAX_DEPTH: usize = 200;

/// A pattern with one of these is no plain text.
const SPECIAL: &[u8] = b"^$*+?.([%-";

pub(super) const ALL: &[(&str, Function)] = &[
    ("find", |call| find(call, true)),
    ("match", |call| find(call, false)),
    ("gmatch", |call| Ok(vec![call.string(1)?.into_lua(call.lua)?, call.string(2)?.into_lua(call.lua)?])),
    ("gsub", gsub),
    ("search", search),
    ("rep", rep),
];

/// Length of a capture.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Length {
    /// The end of the capture was not met yet.
    Open,
    /// It gives its position.
    Position,
    Bytes(usize),
}

struct Matcher<'a> {
    text: &'a [u8],
    /// The pattern without its leading `^`.
    pattern: &'a [u8],
    is_anchored: bool,
    captures: [(usize, Length); MAX_CAPTURES],
    level: usize,
    depth: usize,
}

impl<'a> Matcher<'a> {
    fn new(text: &'a [u8], pattern: &'a [u8], has_anchors: bool) -> Matcher<'a> {
        let pattern = &pattern[..pattern.iter().position(|byte| *byte == 0).unwrap_or(pattern.len())];
        let rest = if has_anchors { pattern.strip_prefix(b"^") } else { None };
        let captures = [(0, Length::Open); MAX_CAPTURES];
        let pattern = rest.unwrap_or(pattern);
        let is_anchored = rest.is_some();
        Matcher { text, pattern, is_anchored, captures, level: 0, depth: 0 }
    }

    /// The first match that begins at `from` or behind it: its begin and its end.
    fn first(&mut self, from: usize) -> Result<Option<(usize, usize)>> {
        let last = if self.is_anchored { from } else { self.text.len() };
        for start in from..=last {
            self.level = 0;
            if let Some(end) = self.matches(start, 0)? {
                return Ok(Some((start, end)));
            }
        }
        Ok(None)
    }

    /// A byte of the pattern; 0 behind its end.
    fn at(&self, position: usize) -> u8 {
        self.pattern.get(position).copied().unwrap_or(0)
    }

    /// The end of what the rest of the pattern matches at `text`.
    fn matches(&mut self, text: usize, pattern: usize) -> Result<Option<usize>> {
        if self.depth >= MAX_DEPTH {
            return Err("pattern too complex".into());
        }
        self.depth += 1;
        let end = self.matches_here(text, pattern);
        self.depth -= 1;
        end
    }

    fn matches_here(&mut self, mut text: usize, mut pattern: usize) -> Result<Option<usize>> {
        loop {
            meter::spend(4)?;
            match (self.at(pattern), self.at(pattern + 1)) {
                (0, _) => return Ok(Some(text)),
                (b'(', b')') => return self.open(text, pattern + 2, Length::Position),
                (b'(', _) => return self.open(text, pattern + 1, Length::Open),
                (b')', _) => return self.close(text, pattern + 1),
                (b'$', 0) => return Ok((text == self.text.len()).then_some(text)),
                (b'%', b'b') => {
                    let Some(end) = self.balanced(text, pattern + 2)? else { return Ok(None) };
                    text = end;
                    pattern += 4;
                    continue;
                }
                (b'%', b'f') => {
                    let set = pattern + 2;
                    if self.at(set) != b'[' {
                        return Err("missing '[' after '%f' in pattern".into());
                    }
                    let end = self.item_end(set)?;
                    meter::spend(end - set)?;
                    let before = if text == 0 { 0 } else { self.text[text - 1] };
                    let next = self.text.get(text).copied().unwrap_or(0);
                    if self.in_set(before, set, end - 1) || !self.in_set(next, set, end - 1) {
                        return Ok(None);
                    }
                    pattern = end;
                    continue;
                }
                (b'%', digit @ b'0'..=b'9') => {
                    let Some(end) = self.repeated(text, digit)? else { return Ok(None) };
                    text = end;
                    pattern += 2;
                    continue;
                }
                _ => {}
            }
            let end = self.item_end(pattern)?;
            let is_match = self.is_match(text, pattern, end)?;
            match self.at(end) {
                b'?' => {
                    if is_match && let Some(found) = self.matches(text + 1, end + 1)? {
                        return Ok(Some(found));
                    }
                    pattern = end + 1;
                }
                b'*' => return self.longest(text, pattern, end),
                b'+' => return if is_match { self.longest(text + 1, pattern, end) } else { Ok(None) },
                b'-' => return self.shortest(text, pattern, end),
                _ if is_match => {
                    text += 1;
                    pattern = end;
                }
                _ => return Ok(None),
            }
        }
    }

    /// The position behind a single item.
    fn item_end(&self, mut pattern: usize) -> Result<usize> {
        pattern += 1;
        match self.at(pattern - 1) {
            b'%' if self.at(pattern) == 0 => Err("malformed pattern (ends with '%')".into()),
            b'%' => Ok(pattern + 1),
            b'[' => {
                pattern += usize::from(self.at(pattern) == b'^');
                loop {
                    let byte = self.at(pattern);
                    if byte == 0 {
                        return Err("malformed pattern (missing ']')".into());
                    }
                    pattern += 1;
                    pattern += usize::from(byte == b'%' && self.at(pattern) != 0);
                    if self.at(pattern) == b']' {
                        return Ok(pattern + 1);
                    }
                }
            }
            _ => Ok(pattern),
        }
    }

    /// Whether the item from `pattern` to `end` matches the byte at `text`.
    #[inline]
    fn is_match(&self, text: usize, pattern: usize, end: usize) -> Result<bool> {
        meter::spend(end - pattern)?;
        let Some(byte) = self.text.get(text).copied() else { return Ok(false) };
        Ok(match self.at(pattern) {
            b'.' => true,
            b'%' => in_class(byte, self.at(pattern + 1)),
            b'[' => self.in_set(byte, pattern, end - 1),
            own => own == byte,
        })
    }

    /// Whether a set has a byte. `end` is the position of its `]`.
    fn in_set(&self, byte: u8, mut pattern: usize, end: usize) -> bool {
        let is_negative = self.at(pattern + 1) == b'^';
        pattern += usize::from(is_negative) + 1;
        while pattern < end {
            if self.at(pattern) == b'%' {
                pattern += 1;
                if in_class(byte, self.at(pattern)) {
                    return !is_negative;
                }
            } else if self.at(pattern + 1) == b'-' && pattern + 2 < end {
                pattern += 2;
                if (self.at(pattern - 2)..=self.at(pattern)).contains(&byte) {
                    return !is_negative;
                }
            } else if self.at(pattern) == byte {
                return !is_negative;
            }
            pattern += 1;
        }
        is_negative
    }

    /// `%b`
    fn balanced(&self, text: usize, pattern: usize) -> Result<Option<usize>> {
        let open = self.at(pattern);
        let close = self.at(pattern + 1);
        if open == 0 || close == 0 {
            return Err("unbalanced pattern".into());
        }
        if self.text.get(text) != Some(&open) {
            return Ok(None);
        }
        let mut count = 1;
        for (position, byte) in self.text.iter().enumerate().skip(text + 1) {
            meter::spend(1)?;
            if *byte == close {
                count -= 1;
                if count == 0 {
                    return Ok(Some(position + 1));
                }
            } else if *byte == open {
                count += 1;
            }
        }
        Ok(None)
    }

    fn longest(&mut self, text: usize, pattern: usize, end: usize) -> Result<Option<usize>> {
        let mut count = 0;
        while self.is_match(text + count, pattern, end)? {
            count += 1;
        }
        for count in (0..=count).rev() {
            if let Some(found) = self.matches(text + count, end + 1)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut text: usize, pattern: usize, end: usize) -> Result<Option<usize>> {
        loop {
            if let Some(found) = self.matches(text, end + 1)? {
                return Ok(Some(found));
            }
            if !self.is_match(text, pattern, end)? {
                return Ok(None);
            }
            text += 1;
        }
    }

    fn open(&mut self, text: usize, pattern: usize, length: Length) -> Result<Option<usize>> {
        let level = self.level;
        *self.captures.get_mut(level).ok_or("too many captures")? = (text, length);
        self.level += 1;
        let found = self.matches(text, pattern)?;
        if found.is_none() {
            self.level -= 1;
        }
        Ok(found)
    }

    fn close(&mut self, text: usize, pattern: usize) -> Result<Option<usize>> {
        let open = self.captures[..self.level].iter().rposition(|(_, length)| *length == Length::Open);
        let open = open.ok_or("invalid pattern capture")?;
        self.captures[open].1 = Length::Bytes(text - self.captures[open].0);
        let found = self.matches(text, pattern)?;
        if found.is_none() {
            self.captures[open].1 = Length::Open;
        }
        Ok(found)
    }

    /// `%1` and the like: the text of a capture again.
    fn repeated(&self, text: usize, digit: u8) -> Result<Option<usize>> {
        let capture =
            usize::from(digit).checked_sub(usize::from(b'1')).filter(|position| *position < self.level);
        let (start, length) = self.captures[capture.ok_or("invalid capture index")?];
        let length = match length {
            Length::Open => return Err("invalid capture index".into()),
            // In Lua its length is that of no text.
            Length::Position => return Ok(None),
            Length::Bytes(length) => length,
        };
        meter::spend(length)?;
        let is_same = self.text[text..].starts_with(&self.text[start..start + length]);
        Ok(is_same.then_some(text + length))
    }

    /// A capture of the match from `start` to `end`; the first one is all of it if there is none.
    fn capture(&self, lua: &Lua, position: usize, start: usize, end: usize) -> Result<Value> {
        let text = |start: usize, end: usize| {
            meter::spend(end - start)?;
            meter::string(lua, &self.text[start..end])
        };
        if position >= self.level {
            return if position == 0 { Ok(text(start, end)?) } else { Err("invalid capture index".into()) };
        }
        let (start, length) = self.captures[position];
        match length {
            Length::Open => Err("unfinished capture".into()),
            Length::Position => Ok(Value::Number((start + 1) as f64)),
            Length::Bytes(length) => Ok(text(start, start + length)?),
        }
    }

    fn captures(&self, lua: &Lua, start: usize, end: usize) -> Result {
        (0..self.level.max(1)).map(|position| self.capture(lua, position, start, end)).collect()
    }
}

fn in_class(byte: u8, class: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | 9..=13),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in == class.is_ascii_lowercase()
}

fn position(index: usize) -> Value {
    Value::Number(index as f64)
}

/// `find(text, pattern, from, is_plain)` and `match(text, pattern, from)`
fn find(call: &Arguments<'_>, is_find: bool) -> Result {
    let text = call.string(1)?;
    let pattern = call.string(2)?;
    let text = &*text;
    let pattern = &*pattern;
    let from = call.integer_or(3, 1)?;
    let length = text.len() as i64;
    let from = if from < 0 { from.saturating_add(length + 1) } else { from };
    let from = (from - 1).clamp(0, length) as usize;
    let is_plain = || {
        let shown = pattern.iter().take_while(|byte| **byte != 0);
        !matches!(call.get(4), Value::Nil | Value::Boolean(false))
            || !{ shown }.any(|byte| SPECIAL.contains(byte))
    };
    if is_find && is_plain() {
        let found = plain(&text[from..], pattern)?.map(|found| from + found);
        return Ok(found.map_or(vec![Value::Nil], |at| vec![position(at + 1), position(at + pattern.len())]));
    }
    let mut matcher = Matcher::new(text, pattern, true);
    let Some((start, end)) = matcher.first(from)? else { return Ok(vec![Value::Nil]) };
    if !is_find {
        return matcher.captures(call.lua, start, end);
    }
    let mut values = vec![position(start + 1), position(end)];
    if matcher.level > 0 {
        values.extend(matcher.captures(call.lua, start, end)?);
    }
    Ok(values)
}

/// The position of a text in another.
fn plain(text: &[u8], wanted: &[u8]) -> Result<Option<usize>> {
    let Some(first) = wanted.first() else { return Ok(Some(0)) };
    let mut next = 0;
    while next + wanted.len() <= text.len() {
        let skipped = text[next..].iter().position(|byte| byte == first);
        let Some(skipped) = skipped else { return Ok(None) };
        meter::spend(skipped + wanted.len())?;
        next += skipped;
        if text[next..].starts_with(wanted) {
            return Ok(Some(next));
        }
        next += 1;
    }
    Ok(None)
}

/// `search(text, pattern, from, has_anchors)` gives the begin and the end of the next match, and
/// its captures.
fn search(call: &Arguments<'_>) -> Result {
    let text = call.string(1)?;
    let pattern = call.string(2)?;
    let text = &*text;
    let pattern = &*pattern;
    let from = call.integer_or(3, 1)?.max(1) as usize - 1;
    let mut matcher = Matcher::new(text, pattern, matches!(call.get(4), Value::Boolean(true)));
    let found = if from > text.len() { None } else { matcher.first(from)? };
    let Some((start, end)) = found else { return Ok(vec![Value::Nil]) };
    let mut values = vec![position(start + 1), position(end)];
    values.extend(matcher.captures(call.lua, start, end)?);
    Ok(values)
}

/// `gsub(text, pattern, replacement, most)` with a text as the replacement.
fn gsub(call: &Arguments<'_>) -> Result {
    let text = call.string(1)?;
    let pattern = call.string(2)?;
    let text = &*text;
    let pattern = &*pattern;
    let new = call.string(3).map_err(|_| call.bad(3, "string/function/table expected"))?;
    let new = &*new;
    let most = call.integer_or(4, i64::MAX)?;
    let mut matcher = Matcher::new(text, pattern, true);
    let mut out = Vec::new();
    let mut next = 0;
    let mut count = 0;
    while count < most && next <= text.len() {
        let Some((start, end)) = matcher.first(next)? else { break };
        count += 1;
        meter::room(out.len() + (start - next) + new.len())?;
        out.extend_from_slice(&text[next..start]);
        put_replacement(&mut out, call.lua, &matcher, new, (start, end))?;
        next = end;
        if end == start {
            // The next match begins behind the next byte.
            out.extend(text.get(start));
            next += 1;
        }
        if matcher.is_anchored {
            break;
        }
    }
    out.extend_from_slice(text.get(next..).unwrap_or_default());
    Ok(vec![meter::string(call.lua, &out)?, Value::Number(count as f64)])
}

fn put_replacement(
    out: &mut Vec<u8>,
    lua: &Lua,
    matcher: &Matcher<'_>,
    new: &[u8],
    (start, end): (usize, usize),
) -> Result<()> {
    let mut bytes = new.iter();
    while let Some(byte) = bytes.next() {
        if *byte != b'%' {
            out.push(*byte);
            continue;
        }
        match bytes.next().copied().unwrap_or(0) {
            b'0' => {
                meter::room(out.len() + end - start)?;
                out.extend_from_slice(&matcher.text[start..end]);
            }
            digit @ b'1'..=b'9' => {
                let value = matcher.capture(lua, usize::from(digit - b'1'), start, end)?;
                let value = lua.coerce_string(value)?.ok_or(ScriptError::from("invalid capture index"))?;
                meter::room(out.len() + value.as_bytes().len())?;
                out.extend_from_slice(&value.as_bytes());
            }
            other => out.push(other),
        }
    }
    Ok(())
}

/// `rep(text, count)`
fn rep(call: &Arguments<'_>) -> Result {
    let text = call.string(1)?;
    let count = usize::try_from(call.number(2)? as i64).unwrap_or(0);
    let bytes = text.len().saturating_mul(count);
    meter::room(bytes)?;
    meter::spend(bytes)?;
    let text = if bytes == 0 { Vec::new() } else { text.repeat(count) };
    call.returns(&text)
}

#[cfg(test)]
mod tests {
    use raft_core::sim::seeds::for_each_seed;

    use super::*;

    /// Beside the functions of Lua, with patterns of which many are wrong.
    #[test]
    fn patterns_mean_what_they_mean_in_lua() {
        let lua = Lua::new();
        let own = super::super::library(&lua, ALL).unwrap();
        let compare = r#"
            local own, seed = ...
            local items = { 'a', 'b', 'a', '.', '%', 'a', '[', ']', '^', '$', '*', '+', '-', '?', '(', ')',
                '%1', '%a', '%A', '%b()', '%f[a]', '[^a]', '[a-c]', '[%w_]', '()', '(a*)', '\0', '%z', '-', '1' }
            local letters = { 'a', 'b', 'c', '(', ')', '1', ' ', '\0', '_', 'a' }
            local function text(from, most)
                local parts = {}
                for n = 1, math.random(0, most) do parts[n] = from[math.random(#from)] end
                return table.concat(parts)
            end
            local function shown(done, ...)
                local parts = { tostring(done) }
                for n = 1, select('#', ...) do parts[n + 1] = tostring((select(n, ...))) end
                return table.concat(parts, '|')
            end
            -- C takes 0 as 1.
            math.randomseed(seed + 1)
            for round = 1, 1000 do
                local subject, pattern, from = text(letters, 12), text(items, 5), math.random(-3, 4)
                local new = text({ 'x', '%0', '%1', '%2', '%%' }, 3)
                for name, more in pairs({ find = { from }, match = { from }, gsub = { new, from + 3 } }) do
                    local expected = shown(pcall(string[name], subject, pattern, unpack(more)))
                    local found = shown(pcall(own[name], subject, pattern, unpack(more)))
                    if expected ~= found then
                        return ('%s(%q, %q, %s): %s, not %s'):format(name, subject, pattern, more[1], found, expected)
                    end
                end
            end
        "#;
        for_each_seed(5, |seed| {
            let difference: Option<String> = lua.load(compare).call((&own, seed)).unwrap();
            difference.map_or(Ok(()), Err)
        });
    }
}
