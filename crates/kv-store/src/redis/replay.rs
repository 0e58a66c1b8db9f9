//! `Applier`: executes the keys and commands of append-only files, for a
//! `Replay`. Commands on keys go to the [applier of a source](super::follow).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kv_protocol::command::program::DATABASES;
use kv_protocol::source::Link;
use kv_script::{self, ScriptLimits};
use kv_values::clock::Clock;
use kv_values::rdb::Part;
use kv_values::rdb::payload::foreign_type;
use kv_values::value::{Collection, Value};

use super::follow::{ENTRY_BYTES, ENTRY_WORK, apply_command, is_idle, shown};
use super::missing::needed_type;
use super::renames::{Meaning, Renames};
use super::scripts::UNKNOWN_COMMAND;
use super::session::{Environment, Session};
use super::{Reply, Words, WriteBatch, execute, find, put, set_deadline};
use crate::keyspace::is_hidden;

/// A script that runs for longer ends the replay.
const SCRIPT_TIME: Duration = Duration::from_secs(60);

/// Precedes each script. Only servers before Redis 7 log a script in place of its writes. To make
/// it repeatable, they reset the random numbers and sort the replies that have no order.
const AS_REDIS_6: &str = "math.randomseed(0) local redis = (function(real) \
    local unordered = {smembers=1, sinter=1, sunion=1, sdiff=1, hkeys=1, hvals=1, keys=1} \
    local function old(call) return function(...) \
        local words = {...} \
        for i, word in ipairs(words) do \
            if type(word) == 'number' then words[i] = string.format('%.17g', word) end end \
        local reply = call(unpack(words)) \
        if unordered[string.lower(tostring(words[1]))] then table.sort(reply) end \
        return reply end end \
    return setmetatable({call = old(real.call), pcall = old(real.pcall)}, {__index = real}) end)(redis); ";

pub(crate) struct Applier {
    clock: Clock,
    environment: Arc<Environment>,
    /// Has the selected database.
    pub(crate) link: Link,
    /// The texts of `SCRIPT LOAD` and `EVAL` by their digests. Redis 6 forgets none either.
    scripts: BTreeMap<Vec<u8>, Vec<u8>>,
    unfinished: Option<Unfinished>,
    /// For each database: how many keys and writes were left out since its last flush, by reason.
    pub(crate) left_out: BTreeMap<u64, BTreeMap<String, u64>>,
    pub(crate) has_slots: bool,
}

/// A collection whose records from `rank` on are still to be written.
struct Unfinished {
    database: u8,
    key: Vec<u8>,
    collection: Collection,
    deadline: Option<u64>,
    rank: usize,
}

impl Applier {
    pub(crate) fn new(clock: Clock, renames: Renames) -> Applier {
        Applier {
            clock,
            environment: Arc::new(Environment { renames, ..Environment::default() }),
            link: Link::default(),
            scripts: BTreeMap::new(),
            unfinished: None,
            left_out: BTreeMap::new(),
            has_slots: false,
        }
    }

    /// Calls `step` until the entry is full or `step` returns false. Returns whether more follows.
    pub(crate) fn fill<E: From<String>>(
        &mut self,
        batch: &mut WriteBatch<'_>,
        step: &mut impl FnMut(&mut Applier, &mut WriteBatch<'_>) -> Result<bool, E>,
    ) -> Result<bool, E> {
        batch.obey_source();
        batch.allow_effects();
        let mut has_more = true;
        while has_more && batch.effect_bytes() < ENTRY_BYTES && batch.work() < ENTRY_WORK {
            match self.unfinished.take() {
                Some(unfinished) => self.add_records(batch, unfinished)?,
                None => has_more = step(self, batch)?,
            }
        }
        Ok(has_more)
    }

    /// Takes a part of a preamble. A key that has expired stays, because a command may renew it.
    pub(crate) fn part(&mut self, batch: &mut WriteBatch<'_>, part: Part) -> Result<(), String> {
        match part {
            Part::Key { database, .. } if database >= DATABASES.into() => self.leave_out_database(database),
            Part::Key { database, value: Err(kind), .. } => {
                self.leave_out(database, format!("of the type {kind}"))
            }
            Part::Key { database, key, value: Ok(value), .. }
                if is_hidden(database as u8, &key)
                    || batch.check(&key, value.string_len().unwrap_or(0)).is_err() =>
            {
                self.leave_out(
                    database,
                    "with a reserved name, or beyond the limits of any cluster".to_owned(),
                );
            }
            Part::Key { database, key, value: Ok(Value::String(value)), deadline } => {
                let result =
                    batch.within(database as u8, |batch| put(batch, &key, &value, deadline.unwrap_or(0)));
                result.map_err(|error| error.0)?;
            }
            Part::Key { database, key, value: Ok(Value::Collection(collection)), deadline } => {
                self.unfinished =
                    Some(Unfinished { database: database as u8, key, collection, deadline, rank: 0 });
            }
            Part::Library(code) => self.command(batch, &[b"function", b"load", &code])?,
            Part::Slot => self.has_slots = true,
            Part::AofBase => {}
        }
        Ok(())
    }

    /// Takes a command. Redis logs a renamed command under either of its names.
    pub(crate) fn command(&mut self, batch: &mut WriteBatch<'_>, words: &[&[u8]]) -> Result<(), String> {
        let renamed;
        let words = match self.environment.renames.meaning(words[0]) {
            Meaning::Command(name) => {
                renamed = [&[name.as_bytes()], &words[1..]].concat();
                &renamed
            }
            Meaning::Unchanged | Meaning::Unknown => words,
        };
        self.dispatch(batch, words).map_err(|problem| format!("`{}` fails: {problem}", shown(words)))
    }

    fn dispatch(&mut self, batch: &mut WriteBatch<'_>, words: &[&[u8]]) -> Result<(), String> {
        let name = find(&words).map_or("", |spec| spec.command().name);
        let database = self.link.database;
        let lacks_database = database >= DATABASES.into();
        match (name, words) {
            ("function", _) => return succeeded(self.with_lua(batch, 0, words)?),
            ("script", [_, _, text]) if Words(words).is(1, "load") => self.keep_script(text),
            ("script", _) => {}
            ("flushall", _) => {
                self.left_out.clear();
                apply_command(batch, &mut Link::default(), words)?;
            }
            ("flushdb", _) => {
                self.left_out.remove(&database);
                if !lacks_database {
                    apply_command(batch, &mut self.link, words)?;
                }
            }
            // These may change another database, so they are never left out.
            ("move" | "copy" | "swapdb", _) => {
                apply_command(batch, &mut self.link, words)?;
                self.forget_databases_of_left_out();
            }
            _ if lacks_database && !is_idle(words) => self.leave_out_database(database),
            ("eval", [_, text, rest @ ..]) => {
                self.keep_script(text);
                self.run_script(batch, text, rest)?;
            }
            ("evalsha", [_, digest, rest @ ..]) => {
                let text =
                    self.scripts.get(&digest.to_ascii_lowercase()).ok_or("the files lack its script")?;
                self.run_script(batch, text, rest)?;
            }
            ("", _) if let Some(kind) = needed_type(words[0]) => {
                self.leave_out(database, format!("for {kind}"))
            }
            ("restore", [_, _, _, payload, ..]) if let Some(kind) = foreign_type(payload) => {
                self.leave_out(database, format!("for {kind}"));
            }
            _ => apply_command(batch, &mut self.link, words)?,
        }
        Ok(())
    }

    fn add_records(&mut self, batch: &mut WriteBatch<'_>, own: Unfinished) -> Result<(), String> {
        let (records, rank) = own.collection.part(own.rank, ENTRY_BYTES);
        let [kind, first] = [own.collection.kind() as usize, own.rank].map(|number| number.to_string());
        let words = [b"records", &own.key[..], kind.as_bytes(), first.as_bytes(), &records];
        let reply = batch.within(own.database, |batch| execute(batch, &words));
        batch.set_held(0);
        let result = batch.stopped().map_or_else(|| succeeded(reply), |stop| Err(stop.error("command")));
        result.map_err(|problem| format!("the key `{}` is refused: {problem}", shown(&words[1..2])))?;
        if rank < own.collection.len() {
            self.unfinished = Some(Unfinished { rank, ..own });
        } else if let Some(deadline) =
            own.deadline.filter(|_| batch.get_from(own.database, &own.key).is_some())
        {
            batch.within(own.database, |batch| set_deadline(batch, &own.key, deadline));
        }
        Ok(())
    }

    fn keep_script(&mut self, text: &[u8]) {
        self.scripts.entry(kv_script::digest(text).into()).or_insert_with(|| text.to_vec());
    }

    /// Redis also logs a script that has failed after a write. One that fails here without a write,
    /// or at a command that the store lacks, has had another result in Redis.
    fn run_script(&self, batch: &mut WriteBatch<'_>, text: &[u8], rest: &[&[u8]]) -> Result<(), String> {
        let text = [AS_REDIS_6.as_bytes(), text].concat();
        let before = batch.effect_bytes();
        match self.with_lua(batch, self.link.database as u8, &[&[b"eval", &text[..]], rest].concat())? {
            Reply::Error(error) if batch.effect_bytes() > before && !error.contains(UNKNOWN_COMMAND) => {
                Ok(())
            }
            reply => succeeded(reply),
        }
    }

    fn with_lua(&self, batch: &mut WriteBatch<'_>, database: u8, words: &[&[u8]]) -> Result<Reply, String> {
        let session = Rc::new(Session {
            limits: ScriptLimits {
                clock: self.clock,
                until: self.clock.now() + SCRIPT_TIME,
                killed: Arc::default(),
                budget: Arc::default(),
                is_reader: false,
                is_trial: false,
            },
            reach: None.into(),
            environment: Arc::clone(&self.environment),
            rights: None,
            notes: Default::default(),
        });
        let reply = session.run(|| batch.within(database, |batch| execute(batch, words)));
        batch.set_held(0);
        let stop = session.notes.borrow().stop.or(batch.stopped());
        stop.map_or(Ok(reply), |stop| Err(stop.error("script")))
    }

    fn leave_out_database(&mut self, database: u64) {
        self.leave_out(database, format!("in databases from {DATABASES} on"));
    }

    fn leave_out(&mut self, database: u64, reason: String) {
        *self.left_out.entry(database).or_default().entry(reason).or_default() += 1;
    }

    /// Notes that keys which were left out may have changed their database. Only `FLUSHALL` is then
    /// known to remove them.
    fn forget_databases_of_left_out(&mut self) {
        const ANY: u64 = u64::MAX;
        for database in 0..DATABASES.into() {
            for (reason, count) in self.left_out.remove(&database).unwrap_or_default() {
                *self.left_out.entry(ANY).or_default().entry(reason).or_default() += count;
            }
        }
    }
}

fn succeeded(reply: Reply) -> Result<(), String> {
    if let Reply::Error(error) = reply { Err(error.into_owned()) } else { Ok(()) }
}
