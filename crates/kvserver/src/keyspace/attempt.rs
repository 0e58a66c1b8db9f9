//! Programs with scripts: the leader tries them on a past state and notes what they do.
//!
//! ```text
//!   EVAL ──► Keyspace ──► reply, keys read with their revisions, commands that changed something
//!                                 └────────────────┬───────────────┘
//!                                      a transaction for the log
//! ```
//!
//! The transaction has the same outcome on every node: if one of the keys is not what the script
//! has read, nothing happens, and the leader tries again.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::draft::{Keyspace, Place};
use crate::command::program::{Call, MAX_PROGRAMS, MAX_SHORT_CALLS, MAX_WATCHED, Program, Reply, Watched};
use crate::command::write::MAX_KEY_BYTES;
use crate::redis;
use crate::script::{self, Session, Stop};

/// Most work of a program with scripts: less than what stops a transaction, so that the log repeats
/// all of it.
const MAX_WORK: usize = 1 << 30;

/// No further program is tried behind so much work.
const LAST_WORK: usize = MAX_WORK / 2;

/// Most bytes of replies to commands that change something, for the same reason.
const MAX_REPLY_BYTES: usize = 32 << 20;

/// Keys that end within so many milliseconds may end before the log has the changes.
const SOON: u64 = 600_000;

const CHANGES_TOO_MUCH: &str = "ERR the script changes too much at once. It has changed nothing.";

/// What a program with scripts would do.
#[derive(Debug, Default)]
pub(crate) struct Attempt {
    /// The keys it depends on, as they were.
    pub(crate) watched: Vec<Watched>,
    /// The commands that have changed something, in order.
    pub(crate) calls: Vec<Call>,
    /// What it has in common with others that were tried with it.
    pub(crate) touched: Touched,
    /// What the log needs to repeat it.
    pub(crate) cost: Cost,
    /// It may add data though `max_memory` is reached.
    pub(crate) ignores_memory: bool,
}

/// What the log needs to repeat programs with scripts. Each part has a limit, beyond which nodes
/// cannot read an entry or do not execute all of it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    programs: usize,
    calls: usize,
    watched: usize,
    payload_bytes: usize,
    reply_bytes: usize,
    work: usize,
}

impl Cost {
    /// That of both together.
    pub(crate) fn with(self, other: Cost) -> Cost {
        Cost {
            programs: self.programs + other.programs,
            calls: self.calls + other.calls,
            watched: self.watched + other.watched,
            payload_bytes: self.payload_bytes + other.payload_bytes,
            reply_bytes: self.reply_bytes + other.reply_bytes,
            work: self.work + other.work,
        }
    }

    /// Whether one entry with `payload_bytes` can hold them.
    pub(crate) fn fits(&self, payload_bytes: usize) -> bool {
        self.programs <= MAX_PROGRAMS
            && self.calls <= MAX_SHORT_CALLS
            && self.watched <= MAX_WATCHED
            && self.payload_bytes <= payload_bytes
            && self.reply_bytes <= MAX_REPLY_BYTES
            && self.work <= MAX_WORK
    }
}

/// The keys that a program has read or changed.
#[derive(Debug, Default)]
pub(crate) struct Touched {
    pub(crate) places: BTreeSet<(u8, Bytes)>,
    /// It has looked at all keys, or removed them.
    pub(crate) is_everything: bool,
}

/// What is noted while a program runs.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    read: BTreeMap<Place, u64>,
    calls: Vec<Call>,
    touched: Touched,
    written: BTreeSet<Place>,
    emptied: BTreeSet<u8>,
    /// Whether a key that was set, now or by a program before, ends [soon](SOON).
    has_short: bool,
    reply_bytes: usize,
    effect_bytes: usize,
    /// The work of the programs before this one.
    earlier_work: usize,
    stop: Option<Stop>,
    ignores_memory: bool,
}

impl Keyspace<'_> {
    /// Executes a program with scripts and leaves what it did in the [`Session`] of this thread.
    pub(crate) fn attempt(&mut self, program: &Program) -> Reply {
        let Some(session) = Session::current() else {
            return Reply::Error("ERR scripts cannot run here".into());
        };
        let earlier_work = self.work();
        if !session.may_begin() || earlier_work > LAST_WORK || !self.advance(session.value_bytes) {
            return Reply::Null;
        }
        script::begin_program();
        self.trace = Some(RefCell::new(Trace { earlier_work, ..Trace::default() }));
        let reply = self.execute(program);
        let trace = self.trace.take().expect("it was set above").into_inner();
        let mut cost = Cost {
            programs: 1,
            calls: trace.calls.len(),
            watched: trace.read.len(),
            payload_bytes: trace.effect_bytes,
            reply_bytes: trace.reply_bytes,
            work: self.work() - earlier_work,
        };
        let mut calls = trace.calls;
        if trace.has_short
            && let Some(results) = self.results(&trace.emptied, &trace.written)
        {
            let payload = |calls: &[Call]| calls.iter().map(Call::payload_bytes).sum::<usize>();
            let bytes = cost.payload_bytes - payload(&calls) + payload(&results);
            if bytes <= session.effect_bytes && results.len() <= MAX_SHORT_CALLS {
                (cost.payload_bytes, cost.calls, calls) = (bytes, results.len(), results);
            }
        }
        let is_too_much = !calls.is_empty() && cost.payload_bytes > session.effect_bytes;
        let stop =
            trace.stop.or_else(script::stopped).or(is_too_much.then_some(Stop::TooMuch(CHANGES_TOO_MUCH)));
        let watched = trace.read.into_iter();
        let watched = watched.map(|((database, key), revision)| Watched { database, key, revision });
        let (watched, touched) = (watched.collect(), trace.touched);
        // Another command of a transaction may not do what its script may.
        let ignores_memory = trace.ignores_memory && matches!(program, Program::Single(_));
        session.end(stop.map_or(Ok(Attempt { watched, calls, touched, cost, ignores_memory }), Err));
        reply
    }

    /// Commands that set the written keys to what they hold now. Unlike the commands of a script,
    /// they have the same outcome when a key has ended meanwhile. `None` if a value is no string.
    fn results(&self, emptied: &BTreeSet<u8>, written: &BTreeSet<Place>) -> Option<Vec<Call>> {
        let flush = |database: &u8| Call { database: *database, words: vec![Bytes::from("FLUSHDB")] };
        let mut calls: Vec<Call> = emptied.iter().map(flush).collect();
        for place @ (database, key) in written {
            let words = match self.changed(place) {
                None => vec![Bytes::from("DEL"), key.clone()],
                Some(item) => {
                    let mut words = vec![Bytes::from("SET"), key.clone(), item.value.string()?.clone()];
                    if item.deadline > 0 {
                        words.extend([Bytes::from("PXAT"), item.deadline.to_string().into()]);
                    }
                    words
                }
            };
            calls.push(Call { database: *database, words });
        }
        Some(calls)
    }

    /// Executes a command and notes it if it changes something.
    pub(crate) fn traced(&mut self, words: &[Bytes]) -> Reply {
        let weight = words.iter().map(|word| word.len() + 4).sum::<usize>() + 4;
        let writes = redis::writes_words(words);
        if writes && !self.has_room(weight) {
            return self.refused(CHANGES_TOO_MUCH);
        }
        let earlier_work = self.trace.as_ref().map_or(0, |trace| trace.borrow().earlier_work);
        if self.work() - earlier_work > MAX_WORK {
            return self.refused("ERR the script does too much at once. It has changed nothing.");
        }
        let database = self.database();
        let reply = redis::execute(self, words);
        // A command that fails has changed nothing.
        if writes
            && !matches!(reply, Reply::Error(_))
            && let Some(trace) = &mut self.trace
        {
            let trace = trace.get_mut();
            trace.effect_bytes += weight;
            trace.reply_bytes += reply.bytes();
            trace.calls.push(Call { database, words: words.to_vec() });
        }
        reply
    }

    /// Whether the log can take a further command of this program.
    fn has_room(&self, weight: usize) -> bool {
        let Some(trace) = &self.trace else { return true };
        let trace = trace.borrow();
        let limit = Session::current().map_or(usize::MAX, |session| session.effect_bytes);
        trace.calls.len() < MAX_SHORT_CALLS
            && trace.reply_bytes < MAX_REPLY_BYTES
            && trace.effect_bytes + weight <= limit
    }

    /// Notes that a script was stopped: the program counts as not executed.
    pub(crate) fn note_stop(&self, stop: Stop) {
        if let Some(trace) = &self.trace {
            trace.borrow_mut().stop.get_or_insert(stop);
        }
    }

    /// Notes that the script of the program under way may add data though `max_memory` is reached.
    pub(crate) fn ignore_memory(&mut self) {
        if let Some(trace) = &mut self.trace {
            trace.get_mut().ignores_memory = true;
        }
    }

    /// Why the program under way counts as not executed.
    pub(crate) fn stopped(&self) -> Option<Stop> {
        self.trace.as_ref().and_then(|trace| trace.borrow().stop)
    }

    /// The reply to a command beyond a limit. It ends a program with scripts, which has then
    /// changed nothing.
    pub(crate) fn refused(&self, error: &'static str) -> Reply {
        self.note_stop(Stop::TooMuch(error));
        Reply::Error(error.into())
    }

    pub(crate) fn note_read(&self, database: u8, key: &Bytes, revision: u64) {
        // There is never a longer key, and no node could read the entry.
        if let Some(trace) = &self.trace
            && key.len() <= MAX_KEY_BYTES
        {
            let mut trace = trace.borrow_mut();
            if trace.read.insert((database, key.clone()), revision).is_none() {
                trace.effect_bytes += key.len() + 16;
                trace.touched.places.insert((database, key.clone()));
            }
            if trace.read.len() > MAX_WATCHED {
                let error = "ERR the script reads too many keys. It has changed nothing.";
                trace.stop.get_or_insert(Stop::TooMuch(error));
            }
        }
    }

    pub(crate) fn note_touch(&self, database: u8, key: &Bytes) {
        if let Some(trace) = &self.trace {
            trace.borrow_mut().touched.places.insert((database, key.clone()));
        }
    }

    /// Notes that a key is set, or removed.
    pub(crate) fn note_write(&self, key: &Bytes, deadline: u64) {
        self.note_deadline(deadline);
        if let Some(trace) = &self.trace {
            let place = (self.database(), key.clone());
            let mut trace = trace.borrow_mut();
            trace.touched.places.insert(place.clone());
            trace.written.insert(place);
        }
    }

    /// Notes that the program depends on a key that the log does not have yet, and when it ends.
    pub(crate) fn note_deadline(&self, deadline: u64) {
        if let Some(trace) = &self.trace
            && deadline > 0
            && deadline < self.time().saturating_add(SOON)
        {
            trace.borrow_mut().has_short = true;
        }
    }

    pub(crate) fn note_emptied(&self, database: u8) {
        self.note_all();
        if let Some(trace) = &self.trace {
            trace.borrow_mut().emptied.insert(database);
        }
    }

    pub(crate) fn note_all(&self) {
        if let Some(trace) = &self.trace {
            trace.borrow_mut().touched.is_everything = true;
        }
    }
}
