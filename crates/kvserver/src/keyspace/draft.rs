//! The keys as commands see them: a state, and the changes that were made to it but not stored yet.
//!
//! ```text
//!   commands (redis) ──► Keyspace ──► changes        a transaction sees what it has changed
//!                                     │
//!                                     └─► Contents at a revision    nothing else is changed
//! ```
//!
//! This is all that commands need of the store. The state machine stores the changes of an entry at
//! the end, so that each entry makes one version of a key. A read gets a past revision and makes no
//! changes.

mod scan;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::attempt::Trace;
use super::contents::{Contents, Datum, Item, Value};
use crate::command::choice::{Choice, Compare, MAX_CHOICE_REPLY_BYTES, Test};
use crate::command::program::{Batch, Call, DATABASES, Program, Reply, Rules, Watched};
use crate::command::read::MAX_SCAN_KEYS;
use crate::command::write::{MAX_KEY_BYTES, MAX_VALUE_BYTES};
use crate::command::{CommandError, DatabaseCounts};
use crate::redis::{self, Failure};

/// Most bytes that the replies of one transaction take, but for the last of them. Part of the state
/// machine: equal on every node.
const MAX_REPLY_BYTES: usize = 64 << 20;

/// Most work that the commands of one transaction do, but for the last of them, in bytes that are
/// copied. Part of the state machine: equal on every node.
const MAX_WORK: usize = 2 << 30;

/// A key that is looked at counts as work like so many bytes that are copied.
const KEY_WORK: usize = 1024;

/// The same for a change of the entry under way.
const CHANGE_WORK: usize = 64;

/// After so much work other fibers of the worker get their turn. It takes about a millisecond.
const TURN_WORK: usize = 4 << 20;

/// Most bytes of a word or a problem in the error of a transaction.
const MAX_PROBLEM_BYTES: usize = 512;

/// Keys of the last database that begin with this hold functions, scripts and users. Clients do not
/// see them, and no command that removes all keys removes them.
pub(crate) const RESERVED: &[u8] = b"\xffmoon\xff";

/// See [`RESERVED`].
pub(crate) const RESERVED_DATABASE: u8 = DATABASES - 1;

/// The key among them that holds the users.
pub(crate) const USERS: &[u8] = b"\xffmoon\xffusers";

/// Whether clients do not see a key, see [`RESERVED`].
pub(crate) fn is_hidden(database: u8, key: &[u8]) -> bool {
    database == RESERVED_DATABASE && key.starts_with(RESERVED)
}

/// Marks what [`Keyspace::revision`] gives for a key that does not exist. No entry has such an
/// index.
const ABSENT: u64 = 1 << 62;

/// A database and a key.
pub(crate) type Place = (u8, Bytes);

/// See the module's documentation.
pub(crate) struct Keyspace<'a> {
    contents: &'a Contents,
    revision: u64,
    /// The revision that clients see: that of the state, or of the entry under way.
    shown_revision: u64,
    /// Keys whose deadline this has reached do not exist.
    time: u64,
    /// The clock of the node, for reads. It may be ahead of the log.
    now: u64,
    counts: [DatabaseCounts; DATABASES as usize],
    database: u8,
    /// What keys hold now; `None` for removed ones.
    changes: BTreeMap<Place, Option<Item>>,
    /// Databases that were emptied before these changes.
    emptied: [bool; DATABASES as usize],
    /// The keys of `changes` for `SCAN`, from its first use on.
    by_position: RefCell<Option<scan::ByPosition>>,
    rules: Rules,
    /// Why the transaction under way was not executed to its end.
    cut: Option<&'static str>,
    value_bytes: usize,
    /// See [`Keyspace::needs_time`].
    needs_time: Cell<bool>,
    /// What the commands have done, see [`Keyspace::count_work`].
    work: Cell<usize>,
    /// Work since other fibers had their turn.
    turn: Cell<usize>,
    /// There while a program with scripts is tried, see [`Attempt`](super::Attempt).
    pub(crate) trace: Option<RefCell<Trace>>,
    /// The user whose rights the scripts of the program under way have.
    pub(crate) user: Option<Bytes>,
}

/// What the state machine has to store.
pub(crate) struct Changes {
    pub(crate) keys: BTreeMap<Place, Option<Item>>,
    /// Databases of which nothing stays but what is in `keys`.
    pub(crate) emptied: [bool; DATABASES as usize],
}

impl<'a> Keyspace<'a> {
    /// The newest state, for commands of entry `index`, which change it. `counts` are those of that
    /// state.
    pub(crate) fn newest(
        contents: &'a Contents,
        index: u64,
        time: u64,
        counts: [DatabaseCounts; DATABASES as usize],
        &Batch { rules, value_bytes, .. }: &Batch,
    ) -> Keyspace<'a> {
        let newest = Keyspace::at(contents, u64::MAX, time, counts);
        Keyspace { time, rules, value_bytes, shown_revision: index, ..newest }
    }

    /// A past state, for reads at a node whose clock shows `now`. `counts` are those of that state.
    pub(crate) fn at(
        contents: &'a Contents,
        revision: u64,
        now: u64,
        counts: [DatabaseCounts; DATABASES as usize],
    ) -> Keyspace<'a> {
        let time = contents.time(revision);
        Keyspace {
            contents,
            revision,
            shown_revision: revision,
            time,
            now: now.max(time),
            counts,
            database: 0,
            changes: BTreeMap::new(),
            emptied: [false; DATABASES as usize],
            by_position: RefCell::new(None),
            rules: Rules::Corrected,
            cut: None,
            value_bytes: MAX_VALUE_BYTES,
            needs_time: Cell::new(false),
            work: Cell::new(0),
            turn: Cell::new(0),
            trace: None,
            user: None,
        }
    }

    /// Makes the node's time that of this state, as it will be when an entry of the log carries it.
    /// False if the log has no time at all: then it must have one first.
    pub(crate) fn advance(&mut self, value_bytes: usize) -> bool {
        if self.time == 0 {
            self.needs_time.set(true);
            return false;
        }
        self.time = self.now;
        self.value_bytes = value_bytes;
        true
    }

    /// Whether this is the state that entries of the log change.
    pub(crate) fn is_newest(&self) -> bool {
        self.revision == u64::MAX
    }

    /// What the commands have done so far, see [`Keyspace::count_work`].
    pub(crate) fn work(&self) -> usize {
        self.work.get()
    }

    /// Executes programs until their replies take about `reply_bytes`, and at least one. Work
    /// counts like replies, so that no entry takes long.
    pub(crate) fn run(&mut self, programs: &[Program], reply_bytes: usize) -> Vec<Reply> {
        let mut replies = Vec::with_capacity(programs.len());
        let mut bytes = 0;
        for program in programs {
            let reply = if !self.is_newest() && redis::has_scripts(program) {
                self.attempt(program)
            } else {
                self.execute(program)
            };
            if let Some(reason) =
                self.cut.take().filter(|_| self.is_newest() && self.rules >= Rules::Corrected)
            {
                self.keep_changes_of(&programs[..replies.len()]);
                replies
                    .push(Reply::Error(format!("EXECABORT Transaction discarded because {reason}").into()));
                break;
            }
            bytes += reply.bytes();
            replies.push(reply);
            if bytes.saturating_add(self.work.get()) >= reply_bytes {
                break;
            }
        }
        replies
    }

    /// Drops all changes, and executes the first programs of the entry again. This is rare, and
    /// a copy of the changes before each transaction would cost all of them.
    fn keep_changes_of(&mut self, programs: &[Program]) {
        self.restore(BTreeMap::new(), Default::default());
        self.work.set(0);
        programs.iter().for_each(|program| drop(self.execute(program)));
    }

    fn restore(&mut self, changes: BTreeMap<Place, Option<Item>>, emptied: [bool; DATABASES as usize]) {
        (self.changes, self.emptied) = (changes, emptied);
        self.by_position.take();
    }

    pub(crate) fn execute(&mut self, program: &Program) -> Reply {
        match program {
            Program::Single(call) => self.call(call),
            Program::Transaction { watched, calls } => self.transact(watched, calls),
            Program::Choice(choice) => self.choose(choice),
            Program::Limited { user, program } => {
                self.user = Some(user.clone());
                let reply = self.execute(program);
                self.user = None;
                reply
            }
        }
    }

    /// Executes the commands that the conditions choose: all of them or, if one fails, none.
    /// Scripts are refused before.
    pub(crate) fn choose(&mut self, choice: &Choice) -> Reply {
        let holds = choice.compares().iter().all(|compare| self.holds(compare));
        self.count_work(choice.compares().len() * KEY_WORK + self.changes.len() * CHANGE_WORK);
        let before = (self.changes.clone(), self.emptied);
        let (mut replies, mut bytes) = (Vec::new(), 0);
        for call in choice.branch(holds) {
            let reply = self.call(call);
            bytes += reply.bytes();
            let problem = match &reply {
                Reply::Error(error) => Some(error.strip_prefix("ERR ").unwrap_or(error)),
                _ if bytes > MAX_CHOICE_REPLY_BYTES => Some("the replies are too large together"),
                _ if self.work.get() > MAX_WORK => Some("the transaction takes too long"),
                _ => None,
            };
            if let Some(problem) = problem {
                let name = call.words.first().map(|name| String::from_utf8_lossy(name).to_ascii_lowercase());
                let (number, name) = (replies.len() + 1, name.unwrap_or_default());
                // The error is kept in the table of sessions, and both may contain words of the
                // client.
                let (name, problem) = (shortened(&name), shortened(problem));
                let message =
                    format!("ERR operation {number} ({name}) failed, nothing was changed: {problem}");
                self.restore(before.0, before.1);
                return Reply::Error(message.into());
            }
            replies.push(reply);
        }
        let revision = Reply::Integer(self.shown_revision as i64);
        Reply::Array(vec![Reply::Integer(i64::from(holds)), revision, Reply::Array(replies)])
    }

    fn holds(&mut self, Compare { database, key, test }: &Compare) -> bool {
        self.within(*database, |space| {
            let value = |space: &Self| space.get(key).and_then(|item| item.value.string().cloned());
            match test {
                Test::Exists => space.get(key).is_some(),
                Test::Missing => space.get(key).is_none(),
                Test::Value(relation, given) => {
                    value(space).is_some_and(|found| relation.holds(&found, given))
                }
                Test::Number(relation, given) => {
                    let found = value(space).and_then(|found| redis::parse_integer(&found));
                    found.is_some_and(|found| relation.holds(&found, given))
                }
                Test::Revision(relation, given) => relation.holds(&space.set_at(key), given),
            }
        })
    }

    /// The revision that has set a key last, as clients see it; 0 if it does not exist.
    pub(crate) fn set_at(&self, key: &Bytes) -> u64 {
        match self.changes.get(&(self.database, key.clone())) {
            Some(Some(_)) => self.shown_revision,
            Some(None) => 0,
            None => self.stored(self.database, key).map_or(0, |(revision, _)| revision),
        }
    }

    fn transact(&mut self, watched: &[Watched], calls: &[Call]) -> Reply {
        let has_changed =
            |watched: &Watched| self.revision_in(watched.database, &watched.key) != watched.revision;
        if watched.iter().any(has_changed) {
            return Reply::NullArray;
        }
        let mut bytes = 0;
        let replies = calls.iter().map(|call| {
            if bytes > MAX_REPLY_BYTES {
                self.cut = Some("its replies are too large");
                return self.refused("ERR not executed: the replies of the transaction are too large");
            }
            if self.work.get() > MAX_WORK {
                self.cut = Some("it takes too long");
                return self.refused("ERR not executed: the transaction takes too long");
            }
            let reply = self.call(call);
            bytes += reply.bytes();
            reply
        });
        Reply::Array(replies.collect())
    }

    fn call(&mut self, call: &Call) -> Reply {
        self.database = call.database;
        let is_script = redis::is_script(&call.words);
        let mut reply = if self.trace.is_some() && !is_script {
            self.traced(&call.words)
        } else {
            redis::execute(self, &call.words)
        };
        if is_script && reply.bytes() > MAX_REPLY_BYTES {
            reply = self.refused("ERR the reply of the script is too large. It has changed nothing.");
        }
        self.take_turn(call.words.len() * KEY_WORK);
        if reply.bytes() > 2 * MAX_REPLY_BYTES && !redis::writes(call) {
            return Reply::Error("ERR the reply is too large: ask for less at a time".into());
        }
        reply
    }

    /// Counts bytes that a command copies or looks at. They must depend on the entries of the log
    /// alone: they decide how many programs of an entry are executed.
    pub(crate) fn count_work(&self, bytes: usize) {
        self.work.set(self.work.get().saturating_add(bytes));
        self.take_turn(bytes);
    }

    /// Lets other fibers of the worker go on after enough work: one may be the owner of the log,
    /// whose heartbeats must not wait.
    fn take_turn(&self, work: usize) {
        let turn = self.turn.get().saturating_add(work);
        self.turn.set(if turn < TURN_WORK { turn } else { 0 });
        if turn >= TURN_WORK {
            fiber_runtime::yield_now();
        }
    }

    /// Lets other fibers go on now and then while a command goes through many keys.
    pub(crate) fn pass_key(&self) {
        self.take_turn(KEY_WORK);
    }

    /// Whether the log must have the node's time before these reads are answered: one has met a key
    /// that ends by it and is still there by the time of the log, or watches a key while the log
    /// has no time at all.
    pub(crate) fn needs_time(&self) -> bool {
        self.needs_time.get()
    }

    pub(crate) fn into_changes(self) -> Changes {
        Changes { keys: self.changes, emptied: self.emptied }
    }

    /// The time of the log, in milliseconds since 1970. Relative deadlines begin here.
    pub(crate) fn time(&self) -> u64 {
        self.time
    }

    /// The present time, for reads that tell how long something lasts.
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// The database that the command works on.
    pub(crate) fn database(&self) -> u8 {
        self.database
    }

    /// Executes `body` with another database in place of this one.
    pub(crate) fn within<T>(&mut self, database: u8, body: impl FnOnce(&mut Self) -> T) -> T {
        let own = std::mem::replace(&mut self.database, database);
        let result = body(self);
        self.database = own;
        result
    }

    /// What a key holds.
    pub(crate) fn get(&self, key: &Bytes) -> Option<Item> {
        if !self.changes.is_empty()
            && let Some(changed) = self.changes.get(&(self.database, key.clone()))
        {
            self.note_touch(self.database, key);
            self.note_deadline(changed.as_ref().map_or(0, |item| item.deadline));
            return changed.clone();
        }
        self.stored(self.database, key).map(|(_, item)| item)
    }

    /// Sets what a key holds. A deadline that has passed removes the key.
    pub(crate) fn set(&mut self, key: &Bytes, item: Item) -> Result<(), Failure> {
        self.check(key, item.value.len())?;
        self.set_stored(key, item)
    }

    /// The same with a value that the store holds already. It may be longer than new values may be
    /// now.
    pub(crate) fn set_stored(&mut self, key: &Bytes, item: Item) -> Result<(), Failure> {
        self.check(key, 0)?;
        self.note_write(key, item.deadline);
        let item = Some(item).filter(|item| !item.has_ended(self.time));
        self.changes.insert((self.database, key.clone()), item);
        if let Some(by_position) = self.by_position.get_mut() {
            by_position.insert(self.database, key);
        }
        Ok(())
    }

    /// Drops the value of a key if the entry under way has made it: a command that has a copy is
    /// about to set another one. False if the value is older.
    pub(crate) fn let_go(&mut self, key: &Bytes) -> bool {
        match self.changes.get_mut(&(self.database, key.clone())) {
            Some(Some(item)) => {
                item.value = Value::String(Bytes::new());
                true
            }
            _ => false,
        }
    }

    /// Checks the lengths of a key and a value before anything is changed.
    pub(crate) fn check(&self, key: &Bytes, value_bytes: usize) -> Result<(), Failure> {
        if key.len() > MAX_KEY_BYTES {
            return Err(CommandError::KeyTooLarge.into());
        }
        if value_bytes > self.value_bytes() {
            return Err(CommandError::ValueTooLarge.into());
        }
        Ok(())
    }

    /// The longest value.
    pub(crate) fn value_bytes(&self) -> usize {
        self.value_bytes.min(MAX_VALUE_BYTES)
    }

    /// Removes a key and gives what it held.
    pub(crate) fn remove(&mut self, key: &Bytes) -> Option<Item> {
        let item = self.get(key)?;
        self.note_write(key, 0);
        self.changes.insert((self.database, key.clone()), None);
        Some(item)
    }

    /// What the entry under way has set a key to; `None` if it has removed it.
    pub(crate) fn changed(&self, place: &Place) -> Option<&Item> {
        self.changes.get(place)?.as_ref()
    }

    /// Removes all keys of a database.
    pub(crate) fn empty(&mut self, database: u8) {
        self.note_emptied(database);
        self.count_work(self.changes.len() * CHANGE_WORK);
        let kept = self.reserved(database);
        if self.rules >= Rules::Watched {
            // They stay as removals, for clients that watch them.
            let changed = self.changes.iter_mut().filter(|((place, _), _)| *place == database);
            changed.for_each(|(_, item)| *item = None);
        } else {
            self.changes.retain(|(place, _), _| *place != database);
        }
        self.emptied[usize::from(database)] = true;
        self.changes.extend(kept.into_iter().map(|(key, item)| ((database, key), Some(item))));
    }

    /// A number that changes whenever a key is set or removed, for `WATCH`.
    pub(crate) fn revision(&self, key: &Bytes) -> u64 {
        if self.time == 0 {
            // Removals are noted only in a log with a time.
            self.needs_time.set(true);
        }
        self.revision_in(self.database, key)
    }

    fn revision_in(&self, database: u8, key: &Bytes) -> u64 {
        if self.emptied[usize::from(database)] || self.changes.contains_key(&(database, key.clone())) {
            // The entry under way has changed it.
            self.note_touch(database, key);
            return u64::MAX;
        }
        match self.stored(database, key) {
            Some((revision, _)) => revision,
            None => self.absent_since(database, key),
        }
    }

    fn absent_since(&self, database: u8, key: &Bytes) -> u64 {
        ABSENT | self.contents.removals.last(database, key, self.revision.min(ABSENT - 1))
    }

    /// The [`RESERVED`] keys of a database.
    fn reserved(&self, database: u8) -> Vec<(Bytes, Item)> {
        if database != RESERVED_DATABASE {
            return Vec::new();
        }
        let mut found = BTreeMap::new();
        if !self.emptied[usize::from(database)] {
            let keys = self.contents.database(database);
            keys.visit(Bound::Included(&Bytes::from_static(RESERVED)), self.revision, |key, _, string| {
                let is_reserved = key.starts_with(RESERVED);
                if is_reserved {
                    found.insert(Bytes::copy_from_slice(key), Some(string.datum().item));
                }
                is_reserved
            });
        }
        let changed =
            self.changes.iter().filter(|((place, key), _)| *place == database && key.starts_with(RESERVED));
        found.extend(changed.map(|((_, key), item)| (key.clone(), item.clone())));
        found.into_iter().filter_map(|(key, item)| Some((key, item?))).collect()
    }

    /// How many keys the database has, with those that have ended and were not removed yet.
    pub(crate) fn len(&self) -> u64 {
        self.note_all();
        self.count_work(self.changes.len() * KEY_WORK);
        let is_emptied = self.emptied[usize::from(self.database)];
        let stored = if is_emptied { 0 } else { self.counts[usize::from(self.database)].keys };
        let keys = self.contents.database(self.database);
        let changed = self.changes.iter().filter(|((database, _), _)| *database == self.database);
        let reserved = self.reserved(self.database).len() as u64;
        changed.fold(stored, |count, ((_, key), item)| {
            let was_there = !is_emptied && keys.get(key, self.revision).is_some();
            count + u64::from(item.is_some()) - u64::from(was_there)
        }) - reserved
    }

    /// The keys with a prefix that `is_wanted` chooses, in ascending order; `None` if they are too
    /// many for one answer.
    ///
    /// In an entry of the log all keys with the prefix count, and more than [`MAX_SCAN_KEYS`] are
    /// too many. The size of the reply decides how many programs are executed, so this limit must
    /// be that of all earlier releases.
    pub(crate) fn keys(&self, prefix: &Bytes, is_wanted: impl Fn(&Bytes) -> bool) -> Option<Vec<Bytes>> {
        self.note_all();
        let is_entry = self.is_newest();
        let is_too_much = |keys: usize, bytes: usize| match is_entry {
            true => keys > MAX_SCAN_KEYS as usize,
            false => bytes > MAX_REPLY_BYTES,
        };
        let is_candidate = |key: &Bytes| key.starts_with(prefix) && (is_entry || is_wanted(key));
        let (mut found, mut bytes) = (Vec::new(), 0);
        if !self.emptied[usize::from(self.database)] {
            let keys = self.contents.database(self.database);
            keys.visit(Bound::Included(prefix), self.revision, |key, _, _| {
                let key = Bytes::copy_from_slice(key);
                if is_candidate(&key) {
                    bytes += key.len() + 16;
                    found.push(key.clone());
                }
                key.starts_with(prefix) && !is_too_much(found.len(), bytes)
            });
        }
        let added =
            self.changes.keys().filter(|(database, key)| *database == self.database && is_candidate(key));
        found.extend(added.map(|(_, key)| key.clone()));
        self.count_work(found.len() * KEY_WORK + self.changes.len() * CHANGE_WORK);
        if is_too_much(found.len(), bytes) {
            return None;
        }
        found.sort_unstable();
        found.dedup();
        let is_hidden = |key: &Bytes| {
            self.database == RESERVED_DATABASE && key.starts_with(RESERVED) && !prefix.starts_with(RESERVED)
        };
        found.retain(|key| {
            self.pass_key();
            !is_hidden(key) && self.get(key).is_some() && is_wanted(key)
        });
        Some(found)
    }

    fn stored(&self, database: u8, key: &Bytes) -> Option<(u64, Item)> {
        if self.emptied[usize::from(database)] {
            return None;
        }
        let found = self.contents.database(database).get(key, self.revision);
        let found = found.filter(|(_, Datum { item, .. })| !item.has_ended(self.time));
        if self.trace.is_some() {
            let revision = found.as_ref().map_or_else(|| self.absent_since(database, key), |found| found.0);
            self.note_read(database, key, revision);
        }
        let (revision, Datum { item, .. }) = found?;
        if item.has_ended(self.now) {
            self.needs_time.set(true);
        }
        Some((revision, item))
    }
}

/// The beginning of a text.
fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_PROBLEM_BYTES)]
}
