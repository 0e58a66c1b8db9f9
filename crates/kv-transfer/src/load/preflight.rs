//! `Preflight`: the first pass over a source. It refuses a load before its first write.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_client::{Clerk, ClerkError};
use kv_process::runtime::date::unix_time;
use kv_protocol::command::backend::Capacity;
use kv_protocol::command::position::hash;
use kv_protocol::command::program::{Call, DATABASES};
use kv_protocol::command::{DatabaseCounts, Program};
use kv_protocol::slots::slot;
use kv_protocol::source::MAX_SKIPPED;
use kv_protocol::wire::shards::Listed;
use kv_store::keyspace::footprint::Footprint;
use kv_store::keyspace::is_hidden;
use kv_values::value::Value;
use kv_values::value::record::RECORD_BYTES;

use super::report::{Loaded, Tally, counted};
use super::writer::Writer;
use super::{Expiry, LoadError, Loader, Policy, write_shared};
use crate::users::Replacement;

/// What `SET key value PXAT deadline` weighs at most beside its key and its value, see
/// [`Call::payload_bytes`].
const SET_BYTES: usize = 51;

/// What a value needs of the cluster.
#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    bytes: usize,
    /// See [`Value::memory_bytes`].
    tree_bytes: Option<usize>,
    /// The length of the string or of the longest element, as `max_value_bytes` counts it.
    element: usize,
    /// The length of the string or of the longest record, which one command must carry.
    record: usize,
}

impl Size {
    pub(crate) fn of_string(bytes: usize) -> Size {
        Size { bytes, tree_bytes: None, element: bytes, record: bytes }
    }

    pub(crate) fn of(value: &Value) -> Size {
        let Value::Collection(all) = value else { return Size::of_string(value.len()) };
        let whole = Size { bytes: value.len(), tree_bytes: value.memory_bytes(), ..Size::default() };
        all.iter().fold(whole, |size, (field, value)| Size {
            element: size.element.max(field.len().max(value.len()).saturating_sub(RECORD_BYTES)),
            record: size.record.max(field.len() + value.len() + RECORD_BYTES),
            ..size
        })
    }

    /// Returns the limit of the cluster that the value of `key` exceeds, if there is one.
    fn excess(&self, capacity: &Capacity, key: &[u8]) -> Option<String> {
        let Capacity { value_bytes, command_bytes, .. } = *capacity;
        if self.element > value_bytes {
            Some(format!("with a value longer than {value_bytes} bytes"))
        } else if key.len() + self.record + SET_BYTES > command_bytes {
            Some(format!("too large for a command of {command_bytes} bytes"))
        } else {
            None
        }
    }
}

/// The first pass over a source.
pub(crate) struct Preflight {
    capacity: Capacity,
    /// The keys that the cluster can hold.
    counts: DatabaseCounts,
    /// The memory of the keys that the cluster has now.
    used_memory: Option<u64>,
    keeps_present_keys: bool,
    /// Each shard with the keys that it can hold. Without shards, `counts` applies.
    shards: Vec<(Listed, DatabaseCounts)>,
    libraries: BTreeSet<Bytes>,
    /// See [`Link::skipped`](kv_protocol::source::Link::skipped). It ends one key after its limit.
    oversized: BTreeSet<(u8, u64)>,
    /// Why the source is known to lack keys.
    lacks: Vec<String>,
    has_live_keys: bool,
    /// Whether a key is refused for the length of its value.
    has_long_values: bool,
    users: Option<Replacement>,
    loaded: Loaded,
}

impl Preflight {
    /// Asks the cluster what it can hold.
    ///
    /// # Errors
    /// No node answers.
    pub(crate) fn begin(clerk: &Clerk) -> Result<Preflight, String> {
        let mut capacity = clerk.capacity().map_err(|error| error.to_string())?;
        // The earlier of the two clocks counts, so that one wrong clock lets no key expire.
        capacity.time_ms = capacity.time_ms.min(unix_time().as_millis() as u64);
        let (has_shards, mut shards) = clerk.shard_capacities().map_err(|error| error.to_string())?;
        let used_memory = shards.pop_if(|_| !has_shards).and_then(|own| own.used_memory);
        Ok(Preflight {
            used_memory,
            keeps_present_keys: false,
            shards: shards.into_iter().map(|shard| (shard, DatabaseCounts::default())).collect(),
            capacity,
            counts: DatabaseCounts::default(),
            libraries: BTreeSet::new(),
            oversized: BTreeSet::new(),
            lacks: Vec::new(),
            has_live_keys: false,
            has_long_values: false,
            users: None,
            loaded: Loaded::default(),
        })
    }

    /// Judges deadlines by the time at which the log stands still for a source.
    pub(crate) fn freeze_at(&mut self, time_ms: u64) {
        self.capacity.time_ms = time_ms;
    }

    /// Requires room beside the keys that the cluster has now, so that the new ones evict none.
    pub(crate) fn keep_present_keys(&mut self) {
        self.keeps_present_keys = true;
    }

    /// Counts a key. `value` is its size, or the name of a type that the store does not have.
    pub(crate) fn key(&mut self, database: u64, key: &[u8], value: Result<Size, &str>, expiry: Expiry) {
        self.has_live_keys |= !has_expired(&self.capacity, expiry);
        match (objection(&self.capacity, database, key, value), value) {
            // The second pass counts these.
            (_, Ok(_)) if has_expired(&self.capacity, expiry) => {}
            (Some(reason), _) => {
                *self.loaded.left_out.entry(reason).or_default() += 1;
                self.has_long_values |= value.is_ok_and(|size| size.excess(&self.capacity, key).is_some());
                if value.is_ok() && database < DATABASES.into() && self.oversized.len() <= MAX_SKIPPED {
                    self.oversized.insert((database as u8, hash(key)));
                }
            }
            (None, _) => {
                let slot = slot(key);
                let owner = self.shards.iter_mut().find(|(shard, _)| shard.slots.contains(slot));
                let counts = owner.map_or(&mut self.counts, |(_, counts)| counts);
                let Size { bytes, tree_bytes, .. } = value.unwrap_or_default();
                let footprint =
                    Footprint { value_bytes: bytes, tree_bytes, has_ttl: !matches!(expiry, Expiry::Never) };
                counts.record_bytes += footprint.bytes(0, key);
            }
        }
    }

    /// Whether one of the keys so far has not expired.
    pub(crate) fn has_live_keys(&self) -> bool {
        self.has_live_keys
    }

    /// The time by which deadlines are judged, in milliseconds since 1970.
    pub(crate) fn time_ms(&self) -> u64 {
        self.capacity.time_ms
    }

    /// The longest string that the cluster holds.
    pub(crate) fn value_bytes(&self) -> usize {
        self.capacity.value_bytes
    }

    /// Counts the keys so far that the cluster cannot hold.
    pub(crate) fn refused_keys(&self) -> u64 {
        self.loaded.left_out.values().sum()
    }

    /// Returns the keys since the last call that the cluster refuses only for its limits.
    pub(crate) fn take_oversized(&mut self) -> BTreeSet<(u8, u64)> {
        std::mem::take(&mut self.oversized)
    }

    /// The least memory that the keys so far take in the fullest shard.
    pub(crate) fn least_memory_bytes(&self) -> u64 {
        self.shards.iter().map(|(_, counts)| counts.record_bytes).fold(self.counts.record_bytes, u64::max)
    }

    /// Keeps the code of a library of functions. Each master of a Redis Cluster has a copy.
    pub(crate) fn library(&mut self, code: Bytes) {
        self.libraries.insert(code);
    }

    /// Keeps the users of the source.
    pub(crate) fn users(&mut self, users: Option<Replacement>) {
        self.users = users;
    }

    /// Leaves the libraries to the caller.
    pub(crate) fn take_libraries(&mut self) -> BTreeSet<Bytes> {
        std::mem::take(&mut self.libraries)
    }

    /// Notes, once, what the operator has asked for, and may not expect.
    pub(crate) fn note(&mut self, note: String) {
        if !self.loaded.notes.contains(&note) {
            self.loaded.notes.push(note);
        }
    }

    /// Records what the load leaves undone.
    pub(crate) fn warn(&mut self, warning: String) {
        self.loaded.warnings.push(warning);
    }

    /// Notes, once, why the source lacks keys. Only `--partial` accepts that.
    pub(crate) fn lack(&mut self, problem: String) {
        if !self.lacks.contains(&problem) {
            self.lacks.push(problem);
        }
    }

    /// Ends the first pass, and writes the users and the libraries.
    ///
    /// # Errors
    /// The source lacks keys, or the cluster cannot hold them, or refuses a library. No key is
    /// written then.
    pub(crate) fn admit(self, clerk: &Clerk, policy: Policy) -> Result<Loader<'_>, LoadError> {
        let Preflight { capacity, counts, used_memory, shards, libraries, lacks, mut loaded, .. } = self;
        if !policy.flags.partial && !lacks.is_empty() {
            let lacks = lacks.join(", and ");
            return Err(
                format!("nothing is written, because {lacks}. --partial takes the keys that it has").into()
            );
        }
        loaded.notes.extend(lacks);
        if !policy.skips_others && !loaded.left_out.is_empty() {
            let others = loaded.left_out.iter().map(|(reason, count)| counted(*count, reason));
            let keys = others.collect::<Vec<_>>().join(", ");
            return Err(LoadError::Unfit { keys, has_long_values: self.has_long_values });
        }
        let keeps_present_keys = self.keeps_present_keys && !policy.flags.evict;
        let present = |used: Option<u64>| used.filter(|_| keeps_present_keys).unwrap_or(0);
        let of_shards = shards.iter().map(|(shard, counts)| {
            let whose = format!(" of shard {}", shard.id);
            check_memory(&whose, counts, present(shard.used_memory), shard.max_memory.unwrap_or(0))
        });
        for checked in
            of_shards.chain([check_memory("", &counts, present(used_memory), capacity.memory_bytes)])
        {
            match checked.map_err(LoadError::OutOfMemory)? {
                // The load fails if the keys do not fit, and a dry run cannot find that out.
                Some(doubt) if policy.is_dry && !policy.flags.evict => loaded.warnings.push(doubt),
                Some(doubt) => note!("{doubt}"),
                None => {}
            }
        }
        let mut tally = Tally::new(loaded, policy.flags.left_out.as_deref())?;
        if let Some(users) = &self.users {
            if !policy.is_dry {
                users.write(clerk)?;
            }
            tally.loaded.users = users.count();
        }
        let replace = (!policy.flags.keep_existing).then_some("REPLACE");
        let command = ["FUNCTION", "LOAD"].into_iter().chain(replace).map(Bytes::from);
        let load = |code| Call { database: 0, words: command.clone().chain([code]).collect() };
        let loads = Vec::from_iter(libraries.into_iter().filter(|_| !policy.is_dry).map(load));
        write_shared(clerk, capacity.command_bytes, None, &loads, |loads| {
            loads.into_iter().try_for_each(|load| load_library(clerk, load, &mut tally.loaded))
        })?;
        let writer = Writer::new(clerk, capacity, !shards.is_empty(), &policy);
        Ok(Loader {
            clerk,
            capacity,
            policy,
            writer,
            copy: None,
            items: Vec::new(),
            hidden: Vec::new(),
            bytes: 0,
            tally,
        })
    }
}

/// Executes a `FUNCTION LOAD`. Without `REPLACE`, a library of the same name stays.
fn load_library(clerk: &Clerk, load: Call, loaded: &mut Loaded) -> Result<(), String> {
    let code = load.words.last().expect("the command ends with the code");
    let first_line = code.split(|byte| *byte == b'\n').next().unwrap_or_default().escape_ascii().to_string();
    let library = format!("the library \"{first_line:.80}\"");
    match clerk.repeat_until_done(&[Program::Single(load)]) {
        Err(ClerkError::Invalid { message })
            if message.starts_with("ERR Library ") && message.ends_with(" already exists") =>
        {
            loaded.notes.push(format!("{library} is left out: the cluster has one of that name"));
            Ok(())
        }
        Err(error @ ClerkError::Invalid { .. }) => {
            Err(format!("no key is written, because {library} is refused: {error}"))
        }
        result => {
            result.map_err(|error| format!("no key is written, because loading {library} fails: {error}"))
        }
    }
}

/// Refuses keys that cannot fit into a `max_memory` of `most`, and returns a doubt if they may not.
/// What the indices take depends on the prefixes that the keys share.
fn check_memory(
    whose: &str,
    counts: &DatabaseCounts,
    present: u64,
    most: u64,
) -> Result<Option<String>, String> {
    if most == 0 || counts.memory_bytes() == 0 || present + counts.memory_bytes() <= most {
        return Ok(None);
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
    Ok(Some(format!("{problem}. Raise it, or the last keys may not fit")))
}

/// Returns why the cluster cannot hold a key, if it cannot.
pub(super) fn objection(
    capacity: &Capacity,
    database: u64,
    key: &[u8],
    value: Result<Size, &str>,
) -> Option<String> {
    let key_bytes = capacity.key_bytes;
    Some(match value {
        Err(kind) => format!("of the type {kind}"),
        _ if database >= u64::from(DATABASES) => format!("in databases from {DATABASES} on"),
        _ if is_hidden(database as u8, key) => "with names that the cluster keeps for itself".to_owned(),
        _ if key.len() > key_bytes => format!("with a name longer than {key_bytes} bytes"),
        Ok(size) => size.excess(capacity, key)?,
    })
}

pub(super) fn has_expired(capacity: &Capacity, expiry: Expiry) -> bool {
    matches!(expiry, Expiry::At(time) if time <= capacity.time_ms)
}
