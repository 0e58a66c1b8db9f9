//! Several operations as one: batches, transactions, and keys with a TTL.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use kv_client::{BlockingClerk, ClerkConfig, Operation, Transaction};
//!
//! let clerk = BlockingClerk::new(vec!["127.0.0.1:21920".parse()?], ClerkConfig::default())?;
//! let take = Transaction::new()
//!     .when_missing("lock")
//!     .then(Operation::put("lock", "me").ending_after(Duration::from_secs(10)))
//!     .otherwise(Operation::get("lock"));
//! let outcome = clerk.transact(take)?;
//! if !outcome.holds {
//!     println!("held by {:?}", outcome.replies[0]);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::program::decode_replies;
use kv_protocol::command::write::MAX_VALUE_BYTES;
use kv_protocol::command::{Call, Choice, Compare, Limits, Outcome, Program, Relation, Reply, Test, Write};
use kv_protocol::table;
use kv_protocol::wire::programs::RunError;

use super::{Clerk, ClerkError, unexpected};

/// One operation of a [`Transaction`] or a batch. Each gives a [`Reply`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    words: Vec<Bytes>,
}

impl Operation {
    /// Any command of Redis on keys that works in a transaction there, such as `GETRANGE key 0 9`.
    /// Gives the reply that Redis gives. Scripts are refused.
    pub fn command(words: impl IntoIterator<Item = impl Into<Bytes>>) -> Operation {
        Operation { words: words.into_iter().map(Into::into).collect() }
    }

    fn of<const WORDS: usize>(name: &'static str, words: [Bytes; WORDS]) -> Operation {
        Operation { words: std::iter::once(Bytes::from_static(name.as_bytes())).chain(words).collect() }
    }

    /// Gives the value of a key, or [`Reply::Null`].
    pub fn get(key: impl Into<Bytes>) -> Operation {
        Operation::of("GET", [key.into()])
    }

    /// Sets a key. Gives [`Reply::OK`].
    pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Operation {
        Operation::of("SET", [key.into(), value.into()])
    }

    /// For [`Operation::put`]: the key expires after this time, in milliseconds and at least one.
    ///
    /// # Panics
    /// For another operation.
    #[must_use]
    pub fn ending_after(mut self, time: Duration) -> Operation {
        assert_eq!(self.words[0], "SET", "only a put sets a key with a TTL");
        self.words.extend([Bytes::from_static(b"PX"), milliseconds(time)]);
        self
    }

    /// Adds to the end of a key's value. Gives its new length.
    pub fn append(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Operation {
        Operation::of("APPEND", [key.into(), value.into()])
    }

    /// Removes a key. Gives how many were there: 1 or 0.
    pub fn delete(key: impl Into<Bytes>) -> Operation {
        Operation::of("DEL", [key.into()])
    }

    /// Adds to an integer. Gives the sum.
    pub fn increment(key: impl Into<Bytes>, delta: i64) -> Operation {
        Operation::of("INCRBY", [key.into(), delta.to_string().into()])
    }

    /// Ends a key after this time, in milliseconds. Gives 1, or 0 if there is no such key.
    pub fn expire(key: impl Into<Bytes>, time: Duration) -> Operation {
        Operation::of("PEXPIRE", [key.into(), milliseconds(time)])
    }

    /// Removes the TTL of a key. Gives 1, or 0 if it does not exist or has no expiry.
    pub fn persist(key: impl Into<Bytes>) -> Operation {
        Operation::of("PERSIST", [key.into()])
    }

    /// Gives the TTL of a key in milliseconds: -1 without expiry, -2 if it does not exist.
    pub fn time_to_live(key: impl Into<Bytes>) -> Operation {
        Operation::of("PTTL", [key.into()])
    }

    /// Gives the revision that has set a key last, or 0 if it does not exist.
    pub fn revision(key: impl Into<Bytes>) -> Operation {
        Operation::of("REVISION", [key.into()])
    }

    fn call(self, database: u8) -> Call {
        Call { database, words: self.words }
    }
}

/// At least one, because Redis refuses 0.
fn milliseconds(time: Duration) -> Bytes {
    time.as_millis().max(1).to_string().into()
}

/// Operations that depend on conditions, as in etcd: if all hold, those of the first list are
/// executed, otherwise those of the second one. Nothing happens between them. If one fails, none
/// has an effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transaction {
    database: u8,
    compares: Vec<Compare>,
    then: Vec<Operation>,
    otherwise: Vec<Operation>,
}

impl Transaction {
    /// A transaction without conditions and operations. All conditions hold if there are none.
    pub fn new() -> Transaction {
        Transaction::default()
    }

    /// Chooses the database of all conditions and operations, as `SELECT` does. The default is 0.
    ///
    /// # Panics
    /// If `database` is not below 16.
    #[must_use]
    pub fn in_database(mut self, database: u8) -> Transaction {
        assert!(database < DATABASES, "there is no database {database}");
        self.database = database;
        self
    }

    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, key: impl Into<Bytes>, test: Test) -> Transaction {
        self.compares.push(Compare { database: 0, key: key.into(), test });
        self
    }

    /// Adds the condition that a key has this value.
    #[must_use]
    pub fn when_value(self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Transaction {
        self.when(key, Test::Value(Relation::Equal, value.into()))
    }

    /// Adds the condition that a key exists.
    #[must_use]
    pub fn when_exists(self, key: impl Into<Bytes>) -> Transaction {
        self.when(key, Test::Exists)
    }

    /// Adds the condition that a key does not exist.
    #[must_use]
    pub fn when_missing(self, key: impl Into<Bytes>) -> Transaction {
        self.when(key, Test::Missing)
    }

    /// Adds the condition that a key was not set since `revision`. 0 means that it does not exist.
    #[must_use]
    pub fn when_revision(self, key: impl Into<Bytes>, revision: u64) -> Transaction {
        self.when(key, Test::Revision(Relation::Equal, revision))
    }

    /// Adds an operation for the case that all conditions hold.
    #[must_use]
    pub fn then(mut self, operation: Operation) -> Transaction {
        self.then.push(operation);
        self
    }

    /// Adds an operation for the case that a condition does not hold.
    #[must_use]
    pub fn otherwise(mut self, operation: Operation) -> Transaction {
        self.otherwise.push(operation);
        self
    }

    fn choice(self) -> Choice {
        let database = self.database;
        let calls = |operations: Vec<Operation>| operations.into_iter().map(|it| it.call(database)).collect();
        let compares = self.compares.into_iter().map(|compare| Compare { database, ..compare });
        Choice::new(compares.collect(), calls(self.then), calls(self.otherwise))
    }
}

/// What a [`Transaction`] gave.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionOutcome {
    /// Whether all conditions held.
    pub holds: bool,
    /// The revision of the state that the replies show: a [watch](Clerk::watch) from the next one
    /// on misses nothing. Keys that the transaction has set have this revision.
    pub revision: u64,
    /// The replies of the operations that were executed, in order.
    pub replies: Vec<Reply>,
}

/// The TTL of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// There is no such key.
    Missing,
    /// It has no expiry.
    Endless,
    /// It expires after this time.
    Left(Duration),
}

impl Clerk {
    /// Executes a transaction, exactly once.
    ///
    /// # Errors
    /// See [`ClerkError`]. [`ClerkError::Invalid`] if an operation failed: nothing was changed
    /// then.
    pub fn transact(&self, transaction: Transaction) -> Result<TransactionOutcome, ClerkError> {
        let program = Program::Choice(transaction.choice());
        // What no node takes, whatever its settings.
        let most = Limits { value_bytes: MAX_VALUE_BYTES, command_bytes: usize::MAX, ..Limits::default() };
        program.check(&most).map_err(|error| ClerkError::Invalid { message: error.to_string() })?;
        let reply = if table::only_reads(&program) {
            self.ask(&program)?
        } else {
            let Program::Choice(choice) = program else { unreachable!("it was made here") };
            reply_of(self.write(Write::Choose(choice))?)?
        };
        outcome_of(reply)
    }

    /// Executes several operations as one, exactly once, and gives their replies. Either all have
    /// an effect or none.
    ///
    /// # Errors
    /// As [`Clerk::transact`].
    pub fn batch(&self, operations: Vec<Operation>) -> Result<Vec<Reply>, ClerkError> {
        Ok(self.transact(Transaction { then: operations, ..Transaction::default() })?.replies)
    }

    /// Sets a key that expires after `time`, and gives the store's revision.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn put_for(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        time: Duration,
    ) -> Result<u64, ClerkError> {
        let put = Operation::put(key, value).ending_after(time);
        Ok(self.transact(Transaction::new().then(put))?.revision)
    }

    /// Ends a key after `time`. False if there is no such key.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn expire(&self, key: impl Into<Bytes>, time: Duration) -> Result<bool, ClerkError> {
        self.is_one(Operation::expire(key, time))
    }

    /// Removes the TTL of a key. False if it does not exist or has no expiry.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn persist(&self, key: impl Into<Bytes>) -> Result<bool, ClerkError> {
        self.is_one(Operation::persist(key))
    }

    fn is_one(&self, operation: Operation) -> Result<bool, ClerkError> {
        match self.batch(vec![operation])?.pop() {
            Some(Reply::Integer(number)) => Ok(number == 1),
            other => Err(unexpected(&other)),
        }
    }

    /// The TTL of a key.
    ///
    /// # Errors
    /// [`ClerkError::NotAppended`] when the deadline passed.
    pub fn time_to_live(&self, key: impl Into<Bytes>) -> Result<Lifetime, ClerkError> {
        match self.ask(&Program::Single(Operation::time_to_live(key).call(0)))? {
            Reply::Integer(-2) => Ok(Lifetime::Missing),
            Reply::Integer(-1) => Ok(Lifetime::Endless),
            Reply::Integer(left) => Ok(Lifetime::Left(Duration::from_millis(left.max(0) as u64))),
            other => Err(failed(other)),
        }
    }

    /// Executes a program that only reads: it may be repeated, and needs no entry of the log.
    fn ask(&self, program: &Program) -> Result<Reply, ClerkError> {
        let mut attempts = self.attempts();
        loop {
            let deadline = attempts.deadline.min(time::now() + self.shared.config.attempt_timeout);
            match self.shared.endpoints.run(std::slice::from_ref(program), deadline, self.read_mode) {
                Ok(mut answers) => match answers.remove(0) {
                    Ok(reply) => return Ok(reply),
                    Err(error) if !error.is_transient() => {
                        return Err(ClerkError::Invalid { message: error.to_string() });
                    }
                    Err(error) => attempts.note(error.to_string()),
                },
                Err(RunError::NotStarted(reason)) => attempts.note_silence(reason.to_string()),
                Err(RunError::Refused(message)) => return Err(ClerkError::Invalid { message }),
                Err(
                    RunError::Unreachable(reason) | RunError::Unsupported(reason) | RunError::Unknown(reason),
                ) => {
                    attempts.note_silence(reason);
                }
            }
            if !attempts.pause() {
                return Err(ClerkError::NotAppended { reason: attempts.reason });
            }
        }
    }
}

/// Returns the reply in the outcome of a [`Write::Choose`].
pub(super) fn reply_of(outcome: Outcome) -> Result<Reply, ClerkError> {
    let Outcome::Stored { previous: Some(replies), .. } = outcome else { return Err(unexpected(&outcome)) };
    let mut replies = decode_replies(replies).map_err(|error| unexpected(&error))?;
    replies.pop().ok_or_else(|| unexpected(&"nothing"))
}

/// Reads the reply to a transaction.
pub(super) fn outcome_of(reply: Reply) -> Result<TransactionOutcome, ClerkError> {
    match reply {
        Reply::Array(parts) => match <[Reply; 3]>::try_from(parts) {
            Ok([Reply::Integer(holds), Reply::Integer(revision), Reply::Array(replies)]) => {
                Ok(TransactionOutcome { holds: holds == 1, revision: revision as u64, replies })
            }
            other => Err(unexpected(&other)),
        },
        other => Err(failed(other)),
    }
}

/// The error for a reply that is one, or for a reply that does not fit.
fn failed(reply: Reply) -> ClerkError {
    match reply {
        Reply::Error(message) => {
            let message = message.strip_prefix("ERR ").unwrap_or(&message).to_owned();
            ClerkError::Invalid { message }
        }
        other => unexpected(&other),
    }
}
