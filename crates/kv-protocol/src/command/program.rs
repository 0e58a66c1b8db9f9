//! Commands of Redis clients: the words that the client sent, and the reply.
//!
//! ```text
//!   Program   what is executed as one: a command, or a transaction with the keys that its client watches
//!   Call      one command: a database and words
//!   Reply     what the client gets, before it is written in RESP2 or RESP3
//! ```
//!
//! The log holds their effects (`effect.rs`). Releases before 0.3.0 wrote commands, in entries
//! of two versions. Version 2 carries the leader's clock, by which keys expire:
//!
//! ```text
//!   1 | session | write                                              as in the first release
//!   2 | time (ms) | 0 | session | write
//!   2 | time (ms) | 2 | largest value | session | write                 for a `Choice`, since version 4 of the application
//!   2 | time (ms) | 1 | largest value | largest reply | programs     answered by the encoded replies
//!   2 | time (ms) | 3 | largest value | largest reply | programs     the same with corrected `Rules`, since version 6
//!   2 | time (ms) | 6                                                sets the time of the log back, since version 7
//! ```
//!
//! In such entries a command keeps its meaning for ever, see `machine/old_entries.rs`.

pub use super::queued::Watched;
pub use super::reply::Reply;

pub use super::call::{Call, DATABASES, MAX_CALLS, is_payload};

use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::sync::Stock;

use super::binary_form::{put_answer, take_answer};
use super::call::{check_calls, take_database};
use super::choice::Choice;
use super::codec::{DecodeError, Reader, VERSION, put_bytes, put_varint};
use super::effect::{self, Effects};
use super::error::Error;
use super::limits::{CommandError, Limits, MAX_KEY_BYTES, MAX_VALUE_BYTES};
use super::queued::{Queued, watched_bytes};
use super::received::Received;
use super::reply::Types;
use super::write::Command;

/// Most programs in one entry of the log.
pub const MAX_PROGRAMS: usize = 1024;

/// Most keys of one command that a node may be configured to take.
pub const MAX_COMMAND_KEYS: usize = 500_000;

/// Most keys that a transaction depends on.
pub(crate) const MAX_WATCHED: usize = 1 << 20;

/// First byte of an entry with a time.
const STAMPED: u8 = 2;

/// The tags of programs.
pub(super) const SINGLE: u8 = 1;
pub(super) const TRANSACTION: u8 = 2;
const LIMITED: u8 = 4;

/// Commands that are executed as one. Nothing else happens between them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
// A tag that is hidden in a field would have to be decoded at each of the many matches.
#[repr(u8)]
pub enum Program {
    /// One command. Gives its reply.
    Single(Call),
    /// All commands, or none if a watched key has changed. Gives an array of replies, or
    /// [`Reply::NullArray`].
    Transaction {
        /// What the client watches.
        watched: Vec<Watched>,
        /// The commands, in order.
        calls: Vec<Call>,
    },
    /// Commands that depend on conditions: all of the chosen ones or, if one of them fails, none.
    /// Gives an array: 1 if the conditions hold, otherwise 0; the revision of the state; the array
    /// of replies. If a command fails, gives its error.
    Choice(Choice),
    /// A program whose scripts have the rights of a user. Its own commands were checked before. The
    /// log never has it: the leader runs scripts, and the log has what they did.
    Limited {
        /// The name of the user.
        user: Bytes,
        /// The program to execute, which is of any other kind.
        program: Box<Program>,
    },
    /// The form that [`Program::Single`] has inside a node. No backend gets it.
    #[doc(hidden)]
    Received(Received),
    /// The form that [`Program::Transaction`] has inside a node. No backend gets it.
    #[doc(hidden)]
    Queued(Arc<Queued>),
}

impl Program {
    /// The commands, in order.
    pub fn calls(&self) -> &[Call] {
        match self {
            Program::Single(call) => std::slice::from_ref(call),
            Program::Received(received) => std::slice::from_ref(received.call()),
            Program::Transaction { calls, .. } => calls,
            Program::Queued(queued) => queued.calls(),
            Program::Choice(choice) => choice.calls(),
            Program::Limited { program, .. } => program.calls(),
        }
    }

    /// The commands, if they come from a connection of this node.
    #[doc(hidden)]
    #[inline]
    pub fn received(&self) -> Option<&[Received]> {
        match self {
            Program::Received(received) => Some(std::slice::from_ref(received)),
            Program::Queued(queued) => Some(queued.commands()),
            _ => None,
        }
    }

    /// Appends clones of `programs` to `list`, with one atomic operation for a whole pipeline.
    #[doc(hidden)]
    #[inline]
    pub fn clone_all(programs: &[Program], list: &mut Vec<Program>) {
        if let [Program::Received(only)] = programs {
            return list.push(Program::Received(only.clone()));
        }
        let mut stock = Stock::default();
        for program in programs {
            match program {
                Program::Received(it) => {
                    list.push(Program::Received(it.clone_with(&mut stock, programs.len())))
                }
                other => list.push(other.clone()),
            }
        }
    }

    /// Clears `list`, with one atomic operation for a whole pipeline.
    #[doc(hidden)]
    #[inline]
    pub fn drop_all(list: &mut Vec<Program>) {
        // A single program gains nothing from a stock.
        if list.len() == 1 {
            return list.clear();
        }
        let mut stock = Stock::default();
        while let Some(last) = list.last() {
            // The other kinds are dropped in their place, so no program is copied to the stack.
            if !matches!(last, Program::Received(_)) {
                list.truncate(list.len() - 1);
            } else if let Some(Program::Received(received)) = list.pop() {
                stock.put(received.into_input());
            }
        }
    }

    /// The command, if it is only that.
    #[doc(hidden)]
    pub fn single(&self) -> Option<&Call> {
        matches!(self, Program::Single(_) | Program::Received(_)).then(|| &self.calls()[0])
    }

    /// Returns a copy without the forms that only a node has.
    #[doc(hidden)]
    pub fn to_public(&self) -> Program {
        match self {
            Program::Received(received) => Program::Single(received.to_call()),
            Program::Queued(queued) => {
                Program::Transaction { watched: queued.watched().to_vec(), calls: queued.calls().to_vec() }
            }
            Program::Limited { user, program } => {
                Program::Limited { user: user.clone(), program: Box::new(program.to_public()) }
            }
            other => other.clone(),
        }
    }

    /// The keys that it depends on.
    #[doc(hidden)]
    pub fn watched(&self) -> &[Watched] {
        match self {
            Program::Single(_) | Program::Received(_) => &[],
            Program::Transaction { watched, .. } => watched,
            Program::Queued(queued) => queued.watched(),
            Program::Choice(_) => &[],
            Program::Limited { program, .. } => program.watched(),
        }
    }

    /// Returns the size of the program, for the limits of queues and of the log.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Program::Received(received) => received.payload_bytes(),
            _ => self.sum_bytes(),
        }
    }

    fn sum_bytes(&self) -> usize {
        match self {
            Program::Single(call) => call.payload_bytes(),
            Program::Queued(queued) => queued.payload_bytes(),
            Program::Choice(choice) => choice.payload_bytes(),
            _ => watched_bytes(self.watched()) + self.calls().iter().map(Call::payload_bytes).sum::<usize>(),
        }
    }

    /// Checks the program against what a node is configured to take in. Lengths of keys and of
    /// values that a command makes are checked when it is executed.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    #[inline]
    pub fn check(&self, limits: &Limits) -> Result<(), CommandError> {
        match self {
            Program::Received(received) if received.is_short(limits) => Ok(()),
            _ => self.check_words(limits),
        }
    }

    fn check_words(&self, limits: &Limits) -> Result<(), CommandError> {
        // No node could read the entry.
        if self.watched().iter().any(|watched| watched.key.len() > MAX_KEY_BYTES) {
            return Err(CommandError::KeyTooLarge);
        }
        if self.watched().len() > MAX_WATCHED {
            return Err(CommandError::TooManyKeys);
        }
        match self {
            Program::Choice(choice) => choice.check(limits),
            Program::Queued(queued) if queued.is_short(limits) => Ok(()),
            _ => check_calls(self.calls(), self.payload_bytes(), limits),
        }
    }

    fn put(&self, out: &mut Vec<u8>) {
        match self {
            Program::Single(call) => {
                out.push(SINGLE);
                call.put(out);
            }
            Program::Received(received) => {
                out.push(SINGLE);
                received.put(out);
            }
            Program::Transaction { watched, calls } => {
                put_transaction_head(out, watched, calls.len());
                calls.iter().for_each(|call| call.put(out));
            }
            Program::Queued(queued) => {
                put_transaction_head(out, queued.watched(), queued.commands().len());
                queued.commands().iter().for_each(|command| command.put(out));
            }
            Program::Choice(choice) => {
                out.push(3);
                choice.put(out);
            }
            Program::Limited { user, program } => {
                out.push(LIMITED);
                put_bytes(out, user);
                program.put(out);
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Program, DecodeError> {
        let tag = reader.byte()?;
        Program::take_tagged(reader, tag)
    }

    pub(super) fn take_tagged(reader: &mut Reader, tag: u8) -> Result<Program, DecodeError> {
        match tag {
            LIMITED => {
                let user = reader.bytes("user", MAX_VALUE_BYTES)?;
                let tag = reader.byte()?;
                Ok(Program::Limited { user, program: Box::new(Program::take_plain(reader, tag)?) })
            }
            tag => Program::take_plain(reader, tag),
        }
    }

    fn take_plain(reader: &mut Reader, tag: u8) -> Result<Program, DecodeError> {
        Ok(match tag {
            SINGLE => Program::Single(Call::take(reader)?),
            TRANSACTION => Program::Transaction {
                watched: take_watched(reader)?,
                calls: reader.list(MAX_CALLS, Call::take)?,
            },
            3 => Program::Choice(Choice::take(reader)?),
            tag => return Err(DecodeError::Tag { what: "program", tag }),
        })
    }
}

pub(super) fn take_watched(reader: &mut Reader) -> Result<Vec<Watched>, DecodeError> {
    reader.list(MAX_WATCHED, |reader| {
        Ok(Watched {
            database: take_database(reader)?,
            key: reader.bytes("key", MAX_KEY_BYTES)?,
            revision: reader.varint()?,
        })
    })
}

fn put_transaction_head(out: &mut Vec<u8>, watched: &[Watched], commands: usize) {
    out.push(TRANSACTION);
    put_varint(out, watched.len() as u64);
    for Watched { database, key, revision } in watched {
        out.push(*database);
        put_bytes(out, key);
        put_varint(out, *revision);
    }
    put_varint(out, commands as u64);
}

/// The binary form of programs, for forwarding.
pub fn encode_programs(programs: &[Program]) -> Bytes {
    let mut out = vec![VERSION];
    put_programs(&mut out, programs);
    Bytes::from(out)
}

/// Reads what [`encode_programs`] wrote.
///
/// # Errors
/// The first thing that is not as it would have been written.
pub fn decode_programs(bytes: Bytes) -> Result<Vec<Program>, DecodeError> {
    let mut reader = Reader::new(bytes);
    reader.version()?;
    let programs = reader.list(MAX_PROGRAMS, Program::take)?;
    reader.finish()?;
    Ok(programs)
}

fn put_programs(out: &mut Vec<u8>, programs: &[Program]) {
    out.reserve(programs.iter().map(Program::payload_bytes).sum::<usize>() + 16);
    put_varint(out, programs.len() as u64);
    programs.iter().for_each(|program| program.put(out));
}

/// The binary form of replies, in the types of RESP2.
pub fn encode_replies(replies: &[Reply]) -> Bytes {
    encode_replies_with(replies, Types::Flat)
}

pub fn encode_replies_with(replies: &[Reply], types: Types) -> Bytes {
    let mut out = Vec::with_capacity(replies.iter().map(Reply::bytes).sum::<usize>() + 16);
    put_varint(&mut out, replies.len() as u64);
    replies.iter().for_each(|reply| reply.put(&mut out, types));
    Bytes::from(out)
}

/// Reads what [`encode_replies`] wrote.
///
/// # Errors
/// The first thing that is not as it would have been written.
pub fn decode_replies(bytes: Bytes) -> Result<Vec<Reply>, DecodeError> {
    decode_replies_with(bytes, Types::Flat)
}

pub fn decode_replies_with(bytes: Bytes, types: Types) -> Result<Vec<Reply>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let replies = reader.list(MAX_PROGRAMS, |reader| Reply::take(reader, types))?;
    reader.finish()?;
    Ok(replies)
}

/// The binary form of what a node answers to programs.
pub fn encode_answers(answers: &[Result<Reply, Error>], types: Types) -> Bytes {
    let mut out = Vec::new();
    put_answers(&mut out, answers, types);
    Bytes::from(out)
}

/// Appends what [`encode_answers`] returns.
#[doc(hidden)]
pub fn put_answers(out: &mut Vec<u8>, answers: &[Result<Reply, Error>], types: Types) {
    put_varint(out, answers.len() as u64);
    for answer in answers {
        match answer {
            Ok(reply) => {
                out.push(1);
                reply.put(out, types);
            }
            Err(error) => {
                out.push(0);
                put_answer(out, &Err(error.clone()));
            }
        }
    }
}

/// Reads what [`encode_answers`] wrote.
pub fn decode_answers(bytes: Bytes) -> Result<Vec<Result<Reply, Error>>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let answers = reader.list(MAX_PROGRAMS, |reader| {
        if reader.flag()? {
            return Ok(Ok(Reply::take(reader, Types::All)?));
        }
        match take_answer(reader)? {
            Err(error) => Ok(Err(error)),
            Ok(_) => Err(DecodeError::Tag { what: "answer to a program", tag: 0 }),
        }
    })?;
    reader.finish()?;
    Ok(answers)
}

/// How the programs of an entry are executed. Old entries keep their outcomes for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rules {
    /// A transaction that reaches a limit keeps its changes so far. `SCAN` and `RANDOMKEY` miss the
    /// keys that the entry has added.
    Original,
    /// A transaction that reaches a limit changes nothing. `SCAN` and `RANDOMKEY` find the keys
    /// that the entry has added.
    Corrected,
}

/// Programs as one entry of the log, with what the leader decides about them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgramBatch {
    pub rules: Rules,
    /// No value becomes longer than this.
    pub value_bytes: usize,
    /// The total size of replies after which no further program is started.
    pub reply_bytes: usize,
    /// The programs, in order.
    pub programs: Vec<Program>,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The leader's clock, in milliseconds since 1970. Entries of the first release have none.
    pub time: Option<u64>,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Effects(Effects),
    Command(Command),
    /// A command that executes others. No value becomes longer than `value_bytes`.
    Bounded {
        value_bytes: usize,
        command: Command,
    },
    Programs(ProgramBatch),
    /// See [`set_back`].
    SetBack {
        removes: bool,
    },
}

impl Entry {
    pub fn decode(bytes: Bytes) -> Result<Entry, DecodeError> {
        if let Some((time, effects)) = effect::read_entry(&bytes)? {
            return Ok(Entry { time, body: Body::Effects(effects.into_owned()?) });
        }
        if bytes.first() != Some(&STAMPED) {
            return Ok(Entry { time: None, body: Body::Command(Command::decode(bytes)?) });
        }
        let mut reader = Reader::new(bytes.slice(1..));
        let time = Some(reader.varint()?);
        let body = match reader.byte()? {
            0 => Body::Command(Command::take(&mut reader)?),
            tag @ (1 | 3) => Body::Programs(ProgramBatch {
                rules: if tag == 1 { Rules::Original } else { Rules::Corrected },
                value_bytes: usize::try_from(reader.varint()?).unwrap_or(usize::MAX),
                reply_bytes: usize::try_from(reader.varint()?).unwrap_or(usize::MAX),
                programs: reader.list(MAX_PROGRAMS, Program::take)?,
            }),
            2 => Body::Bounded {
                value_bytes: usize::try_from(reader.varint()?).unwrap_or(usize::MAX),
                command: Command::take(&mut reader)?,
            },
            // 4 and 5 stay unused: development builds have written them.
            tag @ (6 | 7) => Body::SetBack { removes: tag == 6 },
            tag => return Err(DecodeError::Tag { what: "entry", tag }),
        };
        reader.finish()?;
        Ok(Entry { time, body })
    }
}

/// The entry of a command that is applied at `time`. Only nodes that know [`Program`]s can read it.
pub fn stamped(time: u64, command: &Command) -> Bytes {
    let mut out = Vec::with_capacity(command.write.payload_bytes() + 64);
    out.push(STAMPED);
    put_varint(&mut out, time);
    out.push(0);
    command.put(&mut out);
    Bytes::from(out)
}

/// As [`stamped`]; no value becomes longer than `value_bytes`. For a [`Choice`].
pub fn bounded(time: u64, value_bytes: usize, command: &Command) -> Bytes {
    let mut out = Vec::with_capacity(command.write.payload_bytes() + 64);
    out.push(STAMPED);
    put_varint(&mut out, time);
    out.push(2);
    put_varint(&mut out, value_bytes as u64);
    command.put(&mut out);
    Bytes::from(out)
}

/// The entry that sets the time of the log back to `time`. No other entry does that. While expired
/// keys wait for their removal, it leaves the time: they would exist again. It then `removes` some
/// of them, or since version 11 does nothing.
pub fn set_back(time: u64, removes: bool) -> Bytes {
    let mut out = vec![STAMPED];
    put_varint(&mut out, time);
    out.push(if removes { 6 } else { 7 });
    Bytes::from(out)
}

/// The entry of programs that are executed at `time`. The outcome is
/// [`Outcome::Stored`](super::Outcome::Stored), with the [replies](decode_replies) as the value. No
/// value becomes longer than `value_bytes`; the programs behind those whose replies have taken
/// `reply_bytes` are not started.
pub fn entry(time: u64, value_bytes: usize, reply_bytes: usize, programs: &[Program]) -> Bytes {
    entry_with(Rules::Original, time, value_bytes, reply_bytes, programs)
}

/// As [`entry`], with a choice of the rules. Only nodes that know them can read it.
pub fn entry_with(
    rules: Rules,
    time: u64,
    value_bytes: usize,
    reply_bytes: usize,
    programs: &[Program],
) -> Bytes {
    let mut out = Vec::with_capacity(programs.iter().map(Program::payload_bytes).sum::<usize>() + 64);
    out.push(STAMPED);
    put_varint(&mut out, time);
    out.push(match rules {
        Rules::Original => 1,
        Rules::Corrected => 3,
    });
    put_varint(&mut out, value_bytes as u64);
    put_varint(&mut out, reply_bytes as u64);
    put_programs(&mut out, programs);
    Bytes::from(out)
}

#[cfg(test)]
mod tests;
