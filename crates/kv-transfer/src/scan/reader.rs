//! `Reader`: reads all keys of a server, and keeps the replies in flight below its free memory.
//!
//! Replies that wait in a server count toward its `maxmemory`, and the next command of any client
//! evicts keys to make room. So the size of each value is known before it is asked for:
//!
//! ```text
//!   SCAN ──► STRLEN ─┬─ a string ──────────────────────┬─► PTTL and GET or DUMP, as many as fit
//!                    └─ WRONGTYPE ──► TYPE, MEMORY USAGE ┘
//! ```
//!
//! A string that does not fit at all is read in parts. Such a collection is an error.

use std::collections::VecDeque;

use bytes::Bytes;
use kv_process::runtime::date::unix_time;
use kv_values::rdb::payload;
use kv_values::value::Value;
use redis::{Cmd, Value as Reply, cmd};

use super::watch::Watch;
use crate::progress::Progress;
use crate::redis::{Connection, is_error, typed};
use crate::servers::CLIENT_BYTES;

/// The fewest and the most bytes that are asked for at a time, but for a single value.
const LEAST_BYTES: usize = 8 << 10;
const MOST_BYTES: usize = 4 << 20;

/// The first and the highest `COUNT` of `SCAN`. It doubles while the names are short enough.
const FIRST_PAGE: usize = 8;
const PAGE: usize = 1000;

/// What the short replies for one key take, beside its name and its value.
const KEY_BYTES: usize = 128;

const REMEDY: &str = "Raise maxmemory there, or import a replica or a file of the server";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Reads no strings and no TTLs, and ends at any change of the server.
    Sizes,
    Values,
}

/// A key of the server.
pub(super) struct Entry {
    pub(super) database: u64,
    pub(super) key: Bytes,
    pub(super) content: Content,
    pub(super) ttl_ms: Option<u64>,
    /// When the TTL was asked for, and when its reply had arrived, in milliseconds since 1970.
    pub(super) asked_ms: u64,
    pub(super) answered_ms: u64,
}

pub(super) enum Content {
    Value(Value),
    /// The length of a string that is not read.
    Length(usize),
    /// The name of a type that the store does not have.
    Foreign(String),
}

/// A key whose value is not read yet.
struct Measured {
    key: Bytes,
    shape: Shape,
}

enum Shape {
    String(usize),
    /// With its memory, which is more than its `DUMP` takes. `None` if the server does not say.
    Collection(Option<usize>),
    Foreign(String),
}

pub(super) struct Reader<'a> {
    redis: Connection,
    watch: &'a mut Watch,
    pass: Pass,
    /// A longer string is not read, because the cluster cannot hold it.
    value_bytes: usize,
    /// The databases that are not begun, the one at hand, and its cursor unless it is at its end.
    databases: VecDeque<u64>,
    database: u64,
    cursor: Option<String>,
    /// The next `COUNT`, and the longest name so far.
    page: usize,
    longest_name: usize,
    measured: VecDeque<Measured>,
    seen_keys: u64,
    total_keys: u64,
    progress: Progress,
}

impl<'a> Reader<'a> {
    pub(super) fn new(redis: Connection, watch: &'a mut Watch, pass: Pass, value_bytes: usize) -> Reader<'a> {
        let (databases, total_keys) = watch.databases();
        Reader {
            redis,
            watch,
            pass,
            value_bytes,
            databases: databases.into(),
            database: 0,
            cursor: None,
            page: FIRST_PAGE,
            longest_name: 0,
            measured: VecDeque::new(),
            seen_keys: 0,
            total_keys,
            progress: Progress::new(),
        }
    }

    /// Returns further keys, or `None` after the last one. No reply is in flight afterwards.
    ///
    /// # Errors
    /// The server does not answer, has evicted keys, or would evict some for the next reply.
    pub(super) fn next_entries(&mut self) -> Result<Option<Vec<Entry>>, String> {
        self.watch.look_if_due(&mut self.redis)?;
        match self.pass {
            Pass::Sizes => self.watch.check()?,
            Pass::Values => self.watch.check_evictions()?,
        }
        check_room(self.watch)?;
        if self.measured.is_empty() {
            let Some(keys) = self.scan()? else { return Ok(None) };
            self.measure(keys)?;
        }
        if self.needs_parts()? && self.pass == Pass::Values {
            return self.read_in_parts().map(Some);
        }
        let most = self.window();
        let mut bytes = 0;
        let fits = |next: &&Measured| {
            bytes += KEY_BYTES + next.key.len() + self.reply_bytes(&next.shape);
            bytes <= most
        };
        let count = self.measured.iter().take_while(fits).count().max(1).min(self.measured.len());
        let keys = self.measured.drain(..count).collect();
        self.read(keys).map(Some)
    }

    /// The bytes that may be in flight.
    fn window(&self) -> usize {
        room(self.watch).unwrap_or(MOST_BYTES).clamp(LEAST_BYTES, MOST_BYTES)
    }

    /// Returns the names of the next page, or `None` after the last database.
    fn scan(&mut self) -> Result<Option<Vec<Vec<u8>>>, String> {
        if self.cursor.is_none() {
            let Some(database) = self.databases.pop_front() else { return Ok(None) };
            self.redis.select(database)?;
            self.database = database;
            self.page = FIRST_PAGE;
        }
        let cursor = self.cursor.as_deref().unwrap_or("0");
        let (cursor, keys): (String, Vec<Vec<u8>>) =
            typed(self.redis.ask(cmd("SCAN").arg(cursor).arg("COUNT").arg(self.page))?)?;
        self.cursor = Some(cursor).filter(|cursor| cursor != "0");
        self.longest_name = keys.iter().map(Vec::len).fold(self.longest_name, usize::max);
        self.page = (self.window() / (KEY_BYTES + self.longest_name)).clamp(1, PAGE.min(2 * self.page));
        self.seen_keys += keys.len() as u64;
        self.progress.keys(self.seen_keys, self.total_keys.max(self.seen_keys));
        Ok(Some(keys))
    }

    /// Finds out the types and the sizes of keys.
    fn measure(&mut self, keys: Vec<Vec<u8>>) -> Result<(), String> {
        let mut pipeline = Pipeline::default();
        keys.iter().for_each(|key| pipeline.add(&[b"STRLEN", key]));
        pipeline.send(&mut self.redis)?;
        let mut others = Vec::new();
        for key in keys.into_iter().map(Bytes::from) {
            match self.redis.reply()? {
                reply if is_error(&reply, "WRONGTYPE") => others.push(key),
                length => self.measured.push_back(Measured { key, shape: Shape::String(typed(length)?) }),
            }
        }
        for key in &others {
            pipeline.add(&[b"TYPE", key]);
            pipeline.add(&[b"MEMORY", b"USAGE", key, b"SAMPLES", b"0"]);
        }
        pipeline.send(&mut self.redis)?;
        for key in others {
            let kind: String = typed(self.redis.reply()?)?;
            let bytes = typed(self.redis.reply()?).ok();
            let shape = match kind.as_str() {
                // It has expired or changed since.
                "none" | "string" => continue,
                "hash" | "list" | "set" | "zset" | "stream" => Shape::Collection(bytes),
                _ => Shape::Foreign(kind),
            };
            self.measured.push_back(Measured { key, shape });
        }
        Ok(())
    }

    /// Returns the command that reads a value in this pass, if any does.
    fn command(&self, shape: &Shape) -> Option<&'static [u8]> {
        match shape {
            Shape::String(bytes) if self.pass == Pass::Values && *bytes <= self.value_bytes => Some(b"GET"),
            Shape::Collection(_) => Some(b"DUMP"),
            _ => None,
        }
    }

    /// The most that the reply with a value takes. Both passes divide the keys alike.
    fn reply_bytes(&self, shape: &Shape) -> usize {
        match shape {
            Shape::String(bytes) if *bytes <= self.value_bytes => *bytes,
            Shape::Collection(Some(bytes)) => *bytes,
            // A value of unknown size is alone in flight, if the server has a limit.
            Shape::Collection(None) if room(self.watch).is_some() => self.window(),
            Shape::Collection(None) => MOST_BYTES / PAGE,
            _ => 0,
        }
    }

    /// Whether the reply with the whole next value would make the server evict keys.
    ///
    /// # Errors
    /// It would, and the value is a collection, or the server may change between two parts.
    fn needs_parts(&self) -> Result<bool, String> {
        let Some((next, room)) = self.measured.front().zip(protected_room(self.watch)) else {
            return Ok(false);
        };
        let lacking = self.reply_bytes(&next.shape).saturating_sub(room);
        if lacking == 0 || matches!(next.shape, Shape::String(_) if !self.watch.accepts_changes) {
            return Ok(lacking > 0);
        }
        let key = next.key.escape_ascii().to_string();
        Err(format!(
            "{} would evict keys: its reply for \"{key:.80}\" needs about {} MiB more than are free. {REMEDY}",
            self.watch.address(),
            (lacking * 3 / 2).div_ceil(1 << 20)
        ))
    }

    /// Reads the next value, which is a string. Returns no entry if it has expired.
    fn read_in_parts(&mut self) -> Result<Vec<Entry>, String> {
        let Measured { key, shape } = self.measured.pop_front().expect("a key is measured");
        let bytes = self.reply_bytes(&shape);
        let mut value = Vec::with_capacity(bytes);
        let window = self.window();
        for start in (0..bytes).step_by(window) {
            let part = self.redis.ask(cmd("GETRANGE").arg(&key[..]).arg(start).arg(start + window - 1))?;
            value.extend(typed::<Vec<u8>>(part)?);
        }
        let asked_ms = now_ms();
        let ttl = typed(self.redis.ask(cmd("PTTL").arg(&key[..]))?)?;
        Ok(self.entries(vec![(key, Content::Value(Value::String(value.into())), ttl)], asked_ms))
    }

    /// Reads the values of keys that still exist. A value is the last reply for its key, so no
    /// command waits after one that is alone.
    fn read(&mut self, keys: Vec<Measured>) -> Result<Vec<Entry>, String> {
        let mut pipeline = Pipeline::default();
        for Measured { key, shape } in &keys {
            if self.pass == Pass::Values {
                pipeline.add(&[b"PTTL", key]);
            }
            if let Some(command) = self.command(shape) {
                pipeline.add(&[command, key]);
            }
        }
        let asked_ms = now_ms();
        pipeline.send(&mut self.redis)?;
        let mut found = Vec::with_capacity(keys.len());
        for Measured { key, shape } in keys {
            let ttl = if self.pass == Pass::Values { typed(self.redis.reply()?)? } else { -1 };
            let reply = self.command(&shape).map(|_| self.redis.reply()).transpose()?;
            let content = match (shape, reply) {
                (_, Some(Reply::Nil)) => continue,
                // Its type has changed since.
                (_, Some(reply)) if is_error(&reply, "WRONGTYPE") => continue,
                (Shape::String(_), Some(value)) => {
                    Content::Value(Value::String(typed::<Vec<u8>>(value)?.into()))
                }
                (_, Some(dump)) => payload::read(&typed::<Vec<u8>>(dump)?, usize::MAX, &|_| true)
                    .map_or_else(|_| Content::Foreign("with an unknown encoding".to_owned()), Content::Value),
                (Shape::String(bytes), None) => Content::Length(bytes),
                (Shape::Foreign(kind), None) => Content::Foreign(kind),
                (Shape::Collection(_), None) => unreachable!("each pass reads a collection"),
            };
            found.push((key, content, ttl));
        }
        Ok(self.entries(found, asked_ms))
    }

    /// Takes keys with the replies of `PTTL`, and leaves out those that no longer exist.
    fn entries(&self, found: Vec<(Bytes, Content, i64)>, asked_ms: u64) -> Vec<Entry> {
        let answered_ms = now_ms();
        let entry = |(key, content, ttl): (Bytes, Content, i64)| {
            let ttl_ms = match ttl {
                -1 => None,
                1.. => Some(ttl as u64),
                _ => return None,
            };
            Some(Entry { database: self.database, key, content, ttl_ms, asked_ms, answered_ms })
        };
        found.into_iter().filter_map(entry).collect()
    }
}

/// Returns the milliseconds since 1970.
pub(super) fn now_ms() -> u64 {
    unix_time().as_millis() as u64
}

/// Commands that are sent together.
#[derive(Default)]
struct Pipeline {
    packed: Vec<u8>,
    /// All commands are built in this one, which keeps its memory.
    command: Cmd,
}

impl Pipeline {
    fn add(&mut self, words: &[&[u8]]) {
        self.command.clear();
        self.command.arg(words).write_packed_command(&mut self.packed);
    }

    fn send(&mut self, redis: &mut Connection) -> Result<(), String> {
        redis.send(&std::mem::take(&mut self.packed))
    }
}

/// The bytes of replies that keep a server below its limit, if it has one. The allocator adds up to
/// a quarter to a reply.
fn room(watch: &Watch) -> Option<usize> {
    let free = watch.info().free_memory()?.saturating_sub(CLIENT_BYTES);
    Some(usize::try_from(free / 3 * 2).unwrap_or(usize::MAX))
}

/// Returns the [`room`] if a longer reply would cost keys. With `--accept-changes`, a cache that
/// evicts anyway may evict for a reply, too.
fn protected_room(watch: &Watch) -> Option<usize> {
    let info = watch.info();
    room(watch).filter(|_| info.may_evict() && !(watch.accepts_changes && info.has_evicted()))
}

/// # Errors
/// Even short replies would make the server evict keys.
pub(super) fn check_room(watch: &Watch) -> Result<(), String> {
    if protected_room(watch).is_none_or(|room| room >= LEAST_BYTES) {
        return Ok(());
    }
    let cache = if watch.info().has_evicted() { ". --accept-changes reads a full cache" } else { "" };
    Err(format!(
        "{} would evict keys: it has only {} bytes free, and a reader needs half a megabyte. {REMEDY}{cache}",
        watch.address(),
        watch.info().free_memory().unwrap_or(0)
    ))
}
