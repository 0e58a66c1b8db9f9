//! Writes many keys into a cluster, for `import` and `restore`. Each source is read twice.
//!
//! ```text
//!   first pass    Preflight   counts what the cluster cannot hold ──► refused: nothing is written
//!   second pass   Loader      the libraries, then the keys in batches
//! ```

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use bytes::Bytes;
use kv_client::Clerk;
use kv_protocol::command::backend::Capacity;
use kv_protocol::command::program::{Call, DATABASES};
use kv_protocol::command::{DatabaseCounts, Limits, Program, Reply};
use kv_protocol::slots::slot;
use kv_protocol::source::FOLLOW_LOAD;
use kv_protocol::wire::shards::Listed;
use kv_store::keyspace::footprint::Footprint;
use kv_store::keyspace::{RESERVED_DATABASE, is_hidden};
use kv_store::value::Value;
use kv_store::value::record::RECORD_BYTES;

/// Most commands that are sent at a time.
const COMMANDS: usize = 1000;

/// Bytes of keys and values that are gathered before they are sent.
const BYTES: usize = 4 << 20;

/// What `SET key value PXAT deadline` weighs at most beside its key and its value, see
/// [`Call::payload_bytes`].
const SET_BYTES: usize = 51;

/// What a value needs of the cluster.
#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    bytes: usize,
    /// See [`Value::memory_bytes`].
    tree_bytes: Option<usize>,
    /// Of the string, or of the longest element, as `max_value_bytes` counts it.
    element: usize,
    /// Of the string, or of the longest record: what one command must carry.
    record: usize,
}

impl Size {
    pub(super) fn of_string(bytes: usize) -> Size {
        Size { bytes, tree_bytes: None, element: bytes, record: bytes }
    }

    pub(super) fn of(value: &Value) -> Size {
        let Value::Collection(all) = value else { return Size::of_string(value.len()) };
        let whole = Size { bytes: value.len(), tree_bytes: value.memory_bytes(), ..Size::default() };
        all.iter().fold(whole, |size, (field, value)| Size {
            element: size.element.max(field.len().max(value.len()).saturating_sub(RECORD_BYTES)),
            record: size.record.max(field.len() + value.len() + RECORD_BYTES),
            ..size
        })
    }
}

/// When a key expires.
#[derive(Clone, Copy)]
pub(super) enum Expiry {
    /// It has no TTL.
    Never,
    /// At this time, in milliseconds since 1970.
    At(u64),
    /// After so many milliseconds.
    After(u64),
}

/// The result of a load.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    /// Keys that were written.
    pub(crate) keys: u64,
    /// Keys that were left out, by reason.
    pub(crate) left_out: BTreeMap<String, u64>,
    /// The settings of `CONFIG SET` that were written, with their values.
    pub(crate) settings: BTreeMap<&'static str, String>,
    /// Why the cluster may have only a part of what the source has.
    pub(crate) warnings: Vec<String>,
}

/// The first pass over a source.
pub(super) struct Preflight {
    capacity: Capacity,
    /// The keys that the cluster can hold.
    counts: DatabaseCounts,
    /// Of the keys that it has now.
    used_memory: Option<u64>,
    keeps_present_keys: bool,
    /// In place of that, in a cluster with shards: those of each shard.
    shards: Vec<(Listed, DatabaseCounts)>,
    libraries: Vec<Bytes>,
    loaded: Loaded,
}

impl Preflight {
    /// Asks the cluster what it can hold. Nodes of 0.2.0 do not report that: `assumed` applies.
    ///
    /// # Errors
    /// No node answers.
    pub(super) fn begin(clerk: &Clerk, assumed: Limits) -> Result<Preflight, String> {
        let capacity = clerk.capacity().map_err(|error| error.to_string())?;
        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        let mut capacity = capacity.unwrap_or(Capacity::new(assumed, 0, now_ms));
        // One wrong date must not cost a key.
        capacity.time_ms = capacity.time_ms.min(now_ms);
        let (has_shards, mut shards) = clerk.shard_capacities().map_err(|error| error.to_string())?;
        let used_memory = shards.pop_if(|_| !has_shards).and_then(|own| own.used_memory);
        Ok(Preflight {
            used_memory,
            keeps_present_keys: false,
            shards: shards.into_iter().map(|shard| (shard, DatabaseCounts::default())).collect(),
            capacity,
            counts: DatabaseCounts::default(),
            libraries: Vec::new(),
            loaded: Loaded::default(),
        })
    }

    /// Judges deadlines by the time at which the log stands still for a source.
    pub(super) fn freeze_at(&mut self, time_ms: u64) {
        self.capacity.time_ms = time_ms;
    }

    /// Requires room beside the keys that the cluster has now, so that the new ones evict none.
    pub(super) fn keep_present_keys(&mut self) {
        self.keeps_present_keys = true;
    }

    /// Counts a key. `value` is its size, or the name of a type that the store does not have.
    pub(super) fn key(&mut self, database: u64, key: &[u8], value: Result<Size, &str>, expiry: Expiry) {
        match (objection(&self.capacity, database, key, value), value) {
            // The second pass counts these.
            (_, Ok(_)) if has_expired(&self.capacity, expiry) => {}
            (Some(reason), _) => *self.loaded.left_out.entry(reason).or_default() += 1,
            (None, _) => {
                let slot = slot(key);
                let owner = self.shards.iter_mut().find(|(shard, _)| shard.slots.contains(slot));
                let counts = owner.map_or(&mut self.counts, |(_, counts)| counts);
                let Size { bytes, tree_bytes, .. } = value.unwrap_or_default();
                let footprint =
                    Footprint { value_bytes: bytes, tree_bytes, has_ttl: !matches!(expiry, Expiry::Never) };
                counts.record_bytes += footprint.bytes(0, key);
                counts.index_bytes += footprint.max_index_bytes(key);
            }
        }
    }

    /// The least memory that the keys so far take in the fullest shard.
    pub(super) fn least_memory_bytes(&self) -> u64 {
        self.shards.iter().map(|(_, counts)| counts.record_bytes).fold(self.counts.record_bytes, u64::max)
    }

    /// Keeps the code of a library of functions. Each master of a Redis Cluster has a copy.
    pub(super) fn library(&mut self, code: Bytes) {
        if !self.libraries.contains(&code) {
            self.libraries.push(code);
        }
    }

    /// Leaves the libraries to the caller.
    pub(super) fn take_libraries(&mut self) -> Vec<Bytes> {
        std::mem::take(&mut self.libraries)
    }

    /// Notes, once, why the source may have only a part of the data.
    pub(super) fn warn(&mut self, warning: String) {
        if !self.loaded.warnings.contains(&warning) {
            self.loaded.warnings.push(warning);
        }
    }

    /// Ends the first pass, and loads the libraries.
    ///
    /// # Errors
    /// The cluster cannot hold the keys, or refuses a library. No key is written then. With
    /// `skips_others`, single keys that it cannot hold are no error.
    pub(super) fn admit(self, clerk: &Clerk, skips_others: bool) -> Result<Loader<'_>, String> {
        let Preflight { capacity, counts, used_memory, keeps_present_keys, shards, libraries, loaded } = self;
        if !skips_others && !loaded.left_out.is_empty() {
            let others = loaded.left_out.iter().map(|(reason, count)| counted(*count, reason));
            let others = others.collect::<Vec<_>>().join(", ");
            return Err(format!(
                "nothing is written, because the cluster cannot hold {others}; --skip-others leaves them out"
            ));
        }
        let present = |used: Option<u64>| used.filter(|_| keeps_present_keys).unwrap_or(0);
        for (shard, counts) in &shards {
            let whose = format!(" of shard {}", shard.id);
            check_memory(&whose, counts, present(shard.used_memory), shard.max_memory.unwrap_or(0))?;
        }
        check_memory("", &counts, present(used_memory), capacity.memory_bytes)?;
        for code in libraries {
            let first_line =
                code.split(|byte| *byte == b'\n').next().unwrap_or_default().escape_ascii().to_string();
            let words = vec!["FUNCTION".into(), "LOAD".into(), "REPLACE".into(), code];
            clerk.repeat_until_done(&[Program::Single(Call { database: 0, words })]).map_err(|error| {
                format!("no key is written, because the library \"{first_line:.80}\" is refused: {error}")
            })?;
        }
        Ok(Loader {
            clerk,
            capacity,
            skips_others,
            present: Present::Nothing,
            candidates: Vec::new(),
            candidate_bytes: 0,
            copy: None,
            programs: Vec::new(),
            bytes: 0,
            loaded,
        })
    }
}

/// The keys that the cluster has before a load.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Present {
    /// None that matter.
    Nothing,
    /// Keys of clients, which those of the source replace.
    Replaced,
    /// Keys of clients, which stay as they are.
    Kept,
}

/// The second pass: gathers commands that are safe to retry, and has the cluster execute them.
pub(super) struct Loader<'a> {
    clerk: &'a Clerk,
    capacity: Capacity,
    skips_others: bool,
    present: Present,
    /// With [`Present::Kept`]: the keys that are written if the cluster lacks them.
    candidates: Vec<(u8, Bytes, Value, Expiry)>,
    candidate_bytes: usize,
    /// See [`Source::copy`](kv_protocol::source::Source::copy).
    pub(super) copy: Option<u64>,
    programs: Vec<Program>,
    bytes: usize,
    loaded: Loaded,
}

impl Loader<'_> {
    /// Prepares for a cluster that clients use. Its keys stay, unless the source `replaces` them.
    pub(super) fn add_to_present_keys(&mut self, replaces: bool) {
        self.present = if replaces { Present::Replaced } else { Present::Kept };
    }

    /// Writes a key, unless it has expired or is to be left out. The arguments are those of
    /// [`Preflight::key`], with the value itself.
    ///
    /// # Errors
    /// The cluster does not take this key, or one before it.
    pub(super) fn key(
        &mut self,
        database: u64,
        key: Bytes,
        value: Result<Value, &str>,
        expiry: Expiry,
    ) -> Result<(), String> {
        if value.is_ok() && has_expired(&self.capacity, expiry) {
            *self.loaded.left_out.entry("with an expired TTL".to_owned()).or_default() += 1;
            return Ok(());
        }
        let size = value.as_ref().map(Size::of).map_err(|kind| *kind);
        match objection(&self.capacity, database, &key, size) {
            Some(_) if self.skips_others => return Ok(()),
            Some(reason) => return Err(self.partly(&format!("the source has a new key {reason}"))),
            None => {}
        }
        let value = value.expect("other types meet an objection");
        if self.present != Present::Kept {
            return self.write(database as u8, key, value, expiry);
        }
        self.candidate_bytes += key.len() + value.len();
        self.candidates.push((database as u8, key, value, expiry));
        if self.candidates.len() < COMMANDS && self.candidate_bytes < BYTES {
            Ok(())
        } else {
            self.write_missing()
        }
    }

    /// Writes the candidates that do not exist.
    fn write_missing(&mut self) -> Result<(), String> {
        let candidates = std::mem::take(&mut self.candidates);
        self.candidate_bytes = 0;
        let exists = |(database, key, ..): &(u8, Bytes, Value, Expiry)| {
            Program::Single(Call { database: *database, words: vec!["EXISTS".into(), key.clone()] })
        };
        let replies = self.clerk.replies(&Vec::from_iter(candidates.iter().map(exists)));
        let replies = replies.map_err(|error| self.partly(&error.to_string()))?;
        for ((database, key, value, expiry), reply) in candidates.into_iter().zip(replies) {
            match reply {
                Reply::Integer(0) => self.write(database, key, value, expiry)?,
                Reply::Error(error) => return Err(self.partly(&error)),
                _ => *self.loaded.left_out.entry("that the cluster has".to_owned()).or_default() += 1,
            }
        }
        self.send()
    }

    fn write(&mut self, database: u8, key: Bytes, value: Value, expiry: Expiry) -> Result<(), String> {
        self.loaded.keys += 1;
        let call = |words| Call { database, words };
        let (option, command, time) = match expiry {
            Expiry::Never => ("", "", None),
            Expiry::At(time) => ("PXAT", "PEXPIREAT", Some(Bytes::from(time.to_string()))),
            Expiry::After(time) => ("PX", "PEXPIRE", Some(Bytes::from(time.to_string()))),
        };
        let collection = match value {
            Value::Collection(collection) => collection,
            Value::String(value) => {
                let expiry = time.into_iter().flat_map(|time| [option.into(), time]);
                // A client may have set the key since it was found missing.
                let options = expiry.chain((self.present == Present::Kept).then(|| "NX".into()));
                return self.add(call(["SET".into(), key, value].into_iter().chain(options).collect()));
            }
        };
        let room = self.capacity.command_bytes.saturating_sub(key.len() + 2 * SET_BYTES);
        let mut rank = 0;
        let bytes = room.min(self.capacity.value_bytes).min(64 << 10);
        while rank < collection.len() {
            let (part, next) = collection.part(rank, bytes);
            let kind = (collection.kind() as u8).to_string();
            self.add(call(vec![
                "RECORDS".into(),
                key.clone(),
                kind.into(),
                rank.to_string().into(),
                part.into(),
            ]))?;
            rank = next;
        }
        time.map_or(Ok(()), |time| self.add(call(vec![command.into(), key, time])))
    }

    /// Writes a key that clients do not see, such as a loaded script.
    ///
    /// # Errors
    /// As [`Loader::key`].
    pub(super) fn hidden(&mut self, key: Bytes, value: Bytes) -> Result<(), String> {
        self.add(Call { database: RESERVED_DATABASE, words: vec!["SET".into(), key, value] })
    }

    /// Writes the last keys.
    ///
    /// # Errors
    /// As [`Loader::key`].
    pub(super) fn finish(mut self) -> Result<Loaded, String> {
        self.write_missing().map(|()| self.loaded)
    }

    fn add(&mut self, mut call: Call) -> Result<(), String> {
        if let Some(copy) = self.copy {
            call.words.splice(..0, [FOLLOW_LOAD.into(), copy.to_string().into()]);
        }
        self.bytes += call.payload_bytes();
        self.programs.push(Program::Single(call));
        if self.programs.len() < COMMANDS && self.bytes < BYTES { Ok(()) } else { self.send() }
    }

    fn send(&mut self) -> Result<(), String> {
        self.clerk.repeat_until_done(&self.programs).map_err(|error| self.partly(&error.to_string()))?;
        self.programs.clear();
        self.bytes = 0;
        Ok(())
    }

    fn partly(&self, problem: &str) -> String {
        let remedy = match self.present {
            Present::Nothing => "remove them, and begin again",
            Present::Replaced => "repeat the command",
            Present::Kept => "repeat the command, with --force if a collection may be incomplete",
        };
        format!("{}. The cluster has a part of the keys: {remedy}", problem.trim_end_matches('.'))
    }
}

/// Refuses keys that cannot fit into a `max_memory` of `most`, and warns if they may not. What the
/// indices take depends on the prefixes that the keys share.
fn check_memory(whose: &str, counts: &DatabaseCounts, present: u64, most: u64) -> Result<(), String> {
    if most == 0 || counts.memory_bytes() == 0 || present + counts.memory_bytes() <= most {
        return Ok(());
    }
    if present > 0 {
        return Err(format!(
            "nothing is written, because keys could be evicted: the keys{whose} need up to {} bytes beside \
             the {present} that are in use, and max_memory is {most}. Choose fewer keys, or raise it with \
             CONFIG SET maxmemory",
            counts.memory_bytes()
        ));
    }
    let needed = format!("{} to {} bytes", counts.record_bytes, counts.memory_bytes());
    let problem = format!("the keys{whose} need {needed}, and max_memory is {most}");
    if counts.record_bytes > most {
        return Err(format!("nothing is written: {problem}"));
    }
    super::say(&format!("warning: {problem}. Raise it, or keys may be refused or evicted"));
    Ok(())
}

/// Returns why the cluster cannot hold a key, if it cannot.
fn objection(capacity: &Capacity, database: u64, key: &[u8], value: Result<Size, &str>) -> Option<String> {
    let Capacity { key_bytes, value_bytes, command_bytes, .. } = *capacity;
    Some(match value {
        Err(kind) => format!("of the type {kind}"),
        _ if database >= u64::from(DATABASES) => format!("in databases from {DATABASES} on"),
        _ if is_hidden(database as u8, key) => "with names that the cluster keeps for itself".to_owned(),
        _ if key.len() > key_bytes => format!("with a name longer than {key_bytes} bytes"),
        Ok(size) if size.element > value_bytes => format!("with a value longer than {value_bytes} bytes"),
        Ok(size) if key.len() + size.record + SET_BYTES > command_bytes => {
            format!("too large for a command of {command_bytes} bytes")
        }
        Ok(_) => return None,
    })
}

fn has_expired(capacity: &Capacity, expiry: Expiry) -> bool {
    matches!(expiry, Expiry::At(time) if time <= capacity.time_ms)
}

/// Returns "1 key REASON" or "2 keys REASON".
pub(super) fn counted(count: u64, reason: &str) -> String {
    format!("{count} {} {reason}", if count == 1 { "key" } else { "keys" })
}
