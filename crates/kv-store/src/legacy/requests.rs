//! Executes the commands of 0.1.0 as [`Request`]s: in a cluster with a member of that release, and
//! on a `Backend` that takes no programs.

use bytes::Bytes;
use kv_protocol::command::read::MAX_SCAN_KEYS;
use kv_protocol::command::{
    Call, Condition, Error, KeyPage, Outcome, Program, Read, ReadOutcome, Reply, Request, Response, Write,
    cursor, glob,
};

use crate::redis::{self, Options, Result, SYNTAX, Words, count, flag, optional, range, wrong_arguments};

/// What a command makes of the response.
enum Shape {
    /// The value, the number or `OK`, whichever the response has.
    Plain,
    /// `OK`, or null if the condition did not hold.
    OkIfStored,
    /// 1 or 0: whether it took place.
    Flag,
    /// The value before.
    Previous,
    /// A part of a value; negative offsets count from the end.
    Range { start: i64, end: i64 },
    /// `string` or `none`.
    Type,
    /// -1 for a key that exists, otherwise -2.
    Ttl,
    /// The keys that match, or an error if they do not fit on one page.
    Keys { pattern: Bytes },
}

enum Plan {
    Request(Request, Shape),
    /// `is_string`: whether the type that is asked for is the only one there is.
    Scan {
        position: u64,
        limit: u32,
        pattern: Option<Bytes>,
        is_string: bool,
    },
    /// The first release does not have the command, or its database.
    Program,
}

/// Answers the first of some checked commands, with one of three functions: `execute` for requests,
/// `scan` for a page of keys from a position, and `run` for what 0.1.0 does not have.
pub fn run(
    programs: &[Program],
    execute: impl FnOnce(&[Request]) -> Vec<Result<Response, Error>>,
    scan: impl FnOnce(u64, u32) -> Result<KeyPage, Error>,
    run: impl FnOnce(&[Program]) -> Vec<Result<Reply, Error>>,
) -> Vec<Result<Reply, Error>> {
    let mut requests = Vec::new();
    let mut shapes = Vec::new();
    for program in programs {
        match plan(program) {
            Ok(Plan::Request(request, shape)) => {
                requests.push(request);
                shapes.push(Ok(shape));
            }
            Err(error) => shapes.push(Err(error)),
            Ok(_) if !shapes.is_empty() => break,
            Ok(Plan::Program) => return run(&programs[..1]),
            Ok(Plan::Scan { position, limit, pattern, is_string }) => {
                return vec![scan(position, limit).map(|page| {
                    let next = page.next.map_or(0, cursor::from_position).to_string();
                    let keys = if is_string { page.keys } else { Vec::new() };
                    Reply::Array(vec![Reply::Bulk(next.into()), matching(keys.into_iter(), pattern.as_ref())])
                })];
            }
        }
    }
    let mut responses = if requests.is_empty() { Vec::new() } else { execute(&requests) }.into_iter();
    let answer = |shape: Result<Shape>| match shape {
        Ok(shape) => Some(responses.next()?.map(|response| reply(response, shape))),
        Err(error) => Some(Ok(error.into())),
    };
    shapes.into_iter().map_while(answer).collect()
}

fn plan(program: &Program) -> Result<Plan> {
    let Some(Call { database: 0, words }) = program.single() else { return Ok(Plan::Program) };
    let name = redis::find(&&words[..]).map_or("", |spec| spec.name);
    let words = redis::borrow(words);
    let words = Words(&words);
    let word = |index| Bytes::copy_from_slice(words.get(index));
    let keys = || Words(words.tail(1)).to_vec();
    let read = |read, shape| Ok(Plan::Request(Request::Read(read), shape));
    let put_if = |condition, return_old| Write::PutIf { key: word(1), value: word(2), condition, return_old };
    let add = |delta| (Write::Increment { key: word(1), delta }, Shape::Plain);
    let (write, shape) = match name {
        "get" => return read(Read::Get { key: word(1) }, Shape::Plain),
        "strlen" => return read(Read::Length { key: word(1) }, Shape::Plain),
        "getrange" | "substr" => {
            return read(
                Read::Get { key: word(1) },
                Shape::Range { start: words.integer(2)?, end: words.integer(3)? },
            );
        }
        "mget" => return read(Read::MultiGet { keys: keys() }, Shape::Plain),
        "exists" | "touch" => return read(Read::Exists { keys: keys() }, Shape::Plain),
        "type" => return read(Read::Exists { keys: keys() }, Shape::Type),
        "ttl" | "pttl" => return read(Read::Exists { keys: keys() }, Shape::Ttl),
        "dbsize" => return read(Read::Count, Shape::Plain),
        "keys" => {
            let prefix = glob::literal_prefix(words.get(1)).into();
            let page = Read::Scan { after: None, prefix, limit: MAX_SCAN_KEYS, values: false };
            return read(page, Shape::Keys { pattern: word(1) });
        }
        "scan" => return scan(words),
        "set" => set(words)?,
        "setnx" => (put_if(Condition::IfAbsent, false), Shape::Flag),
        "getset" => (put_if(Condition::Always, true), Shape::Previous),
        "getdel" => (Write::Take { key: word(1) }, Shape::Previous),
        "append" => (Write::Append { key: word(1), value: word(2) }, Shape::Plain),
        "mset" | "msetnx" if words.len().is_multiple_of(2) => return Err(wrong_arguments(name)),
        "mset" | "msetnx" => {
            let pairs = (1..words.len()).step_by(2).map(|index| (word(index), word(index + 1))).collect();
            match name {
                "mset" => (Write::PutMany { pairs, condition: Condition::Always }, Shape::Plain),
                _ => (Write::PutMany { pairs, condition: Condition::IfAbsent }, Shape::Flag),
            }
        }
        "incr" => add(1),
        "decr" => add(-1),
        "incrby" => add(words.integer(2)?),
        "decrby" => add(words.integer(2)?.checked_neg().ok_or("ERR decrement would overflow")?),
        "cas" => {
            (Write::CompareAndSwap { key: word(1), expected: Some(word(2)), value: word(3) }, Shape::Flag)
        }
        "del" | "unlink" => (Write::Delete { keys: keys() }, Shape::Plain),
        _ => return Ok(Plan::Program),
    };
    Ok(Plan::Request(Request::Write(write.into()), shape))
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
fn scan(words: Words<'_>) -> Result<Plan> {
    let position = words.text(1).parse().ok().and_then(cursor::position).ok_or("ERR invalid cursor")?;
    let mut limit = 10;
    let mut pattern = None;
    let mut is_string = true;
    let mut options = Options::new(words, 2);
    while let Some(option) = options.next() {
        match option.as_str() {
            "match" => pattern = Some(Bytes::copy_from_slice(words.get(options.value()?))),
            "count" => match words.integer(options.value()?)? {
                ..1 => return Err(SYNTAX),
                count => limit = count.min(MAX_SCAN_KEYS.into()) as u32,
            },
            "type" => is_string = words.is(options.value()?, "string"),
            _ => return Err(SYNTAX),
        }
    }
    Ok(Plan::Scan { position, limit, pattern, is_string })
}

/// `SET key value [NX | XX | IFEQ expected] [GET] [KEEPTTL]`
fn set(words: Words<'_>) -> Result<(Write, Shape)> {
    let key = Bytes::copy_from_slice(words.get(1));
    let value = Bytes::copy_from_slice(words.get(2));
    if words.len() == 3 {
        return Ok((Write::Put { key, value }, Shape::Plain));
    }
    let mut condition = Condition::Always;
    let mut expected = None;
    let mut expiry = None;
    let mut return_old = false;
    let mut keeps_ttl = false;
    let mut options = Options::new(words, 3);
    while let Some(option) = options.next() {
        let is_free = condition == Condition::Always && expected.is_none();
        match option.as_str() {
            "nx" if is_free || condition == Condition::IfAbsent => condition = Condition::IfAbsent,
            "xx" if is_free || condition == Condition::IfPresent => condition = Condition::IfPresent,
            "ifeq" if is_free => expected = Some(Bytes::copy_from_slice(words.get(options.value()?))),
            "get" => return_old = true,
            // Without expiry there is nothing to keep.
            "keepttl" if expiry.is_none() => keeps_ttl = true,
            "ex" | "px" | "exat" | "pxat" if expiry.is_none() && !keeps_ttl => {
                expiry = Some(options.value()?)
            }
            _ => return Err(SYNTAX),
        }
    }
    match (expiry.map(|index| words.integer(index)).transpose()?, expected, return_old) {
        (Some(..=0), ..) => Err("ERR invalid expire time in 'set' command".into()),
        (Some(_), ..) => Err("ERR keys can expire when every node of the cluster runs this release".into()),
        (_, Some(_), true) => Err("ERR IFEQ cannot be combined with GET".into()),
        (_, expected @ Some(_), false) => {
            Ok((Write::CompareAndSwap { key, expected, value }, Shape::OkIfStored))
        }
        (_, None, true) => Ok((Write::PutIf { key, value, condition, return_old }, Shape::Previous)),
        (_, None, false) => Ok((Write::PutIf { key, value, condition, return_old }, Shape::OkIfStored)),
    }
}

fn reply(response: Response, shape: Shape) -> Reply {
    match response {
        Response::Written(outcome) => match (outcome, shape) {
            (Outcome::Failed(error), _) => Reply::Error(format!("ERR {error}").into()),
            (Outcome::Done { .. }, _) | (Outcome::Stored { .. }, Shape::Plain) => Reply::OK,
            (Outcome::Length(number) | Outcome::Count(number), _) => count(number as usize),
            (Outcome::Integer(number), _) => Reply::Integer(number),
            (Outcome::Stored { previous, .. }, Shape::Previous) => optional(previous),
            (Outcome::Stored { stored, .. } | Outcome::Swapped { swapped: stored, .. }, shape) => match shape
            {
                Shape::OkIfStored if stored => Reply::OK,
                Shape::OkIfStored => Reply::Null,
                _ => flag(stored),
            },
        },
        Response::Read(outcome) => match (outcome, shape) {
            (ReadOutcome::Value(found), Shape::Range { start, end }) => {
                let found = found.unwrap_or_default();
                Reply::Bulk(found.slice(range(found.len(), start, end)))
            }
            (ReadOutcome::Value(found), _) => optional(found),
            (ReadOutcome::Values(found), _) => Reply::Array(found.into_iter().map(optional).collect()),
            (ReadOutcome::Count(keys), Shape::Type) => {
                Reply::Status(if keys > 0 { "string" } else { "none" }.into())
            }
            (ReadOutcome::Count(keys), Shape::Ttl) => Reply::Integer(if keys > 0 { -1 } else { -2 }),
            (ReadOutcome::Count(number) | ReadOutcome::Length(number), _) => count(number as usize),
            (ReadOutcome::Page(page), Shape::Keys { pattern }) if !page.more => {
                matching(page.entries.into_iter().map(|(key, _)| key), Some(&pattern))
            }
            (ReadOutcome::Page(_), _) => {
                Reply::Error("ERR KEYS would look at too many keys, use SCAN".into())
            }
        },
    }
}

fn matching(keys: impl Iterator<Item = Bytes>, pattern: Option<&Bytes>) -> Reply {
    let mut matcher = glob::Matcher::default();
    let is_match = |key: &Bytes| pattern.is_none_or(|pattern| matcher.matches(pattern, key));
    Reply::Array(keys.filter(is_match).map(Reply::Bulk).collect())
}
