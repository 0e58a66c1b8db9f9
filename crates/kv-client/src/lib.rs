//! The client library: finds the leader, retries what may be retried, and applies each write
//! exactly once.
//!
//! A write carries the number of a session and its own number within it. If the answer is lost, the
//! clerk sends the same numbers again, to the node that leads then. The replicated session table
//! answers a repetition with the first outcome. If the clerk does not learn the outcome before the
//! deadline, it returns [`ClerkError::OutcomeUnknown`], never success and never failure.
//!
//! Operations that are ready on one worker at the same time share a call. Many fibers with one
//! clerk are therefore much faster than a clerk for each fiber.
//!
//! Reads go to the known node that answers them soonest. They are linearizable at every node.
//!
//! In a cluster with shards, the addresses of any shard are enough. A write or a transaction must
//! keep to one slot there, and a read of several keys is linearizable for each key, not as a whole.
//! Revisions of different shards have no order.
//!
//! ```no_run
//! use kv_client::{BlockingClerk, ClerkConfig};
//!
//! let endpoints = vec!["127.0.1.1:21920".parse()?, "127.0.1.1:21921".parse()?];
//! let clerk = BlockingClerk::new(endpoints, ClerkConfig::default())?;
//! clerk.put("greeting", "hello")?;
//! assert_eq!(clerk.get("greeting")?.as_deref(), Some(&b"hello"[..]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![deny(unsafe_code)]

mod backup;

mod batches;
mod blocking;

mod coverage;

mod endpoints;
mod members;
mod nearest;

mod runtime;

mod sessions;
mod sharing;

mod stream;

mod transactions;

mod watch;
mod watch_error;

mod writes;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub use bytes::Bytes;
pub use fiber_rpc::tls::{ClientTls, ClientTlsBuilder, TlsError};
use fiber_rpc::{CallError, Code};
use fiber_runtime::time;
pub use kv_protocol::command::{
    Activity, BackupStatus, Call, Change, Choice, CommandError, Compare, Condition, DatabaseCounts, Event,
    Health, Limits, MemberHealth, NodeStatus, Outcome, Program, Read, ReadMode, ReadOutcome, Relation, Reply,
    Role, ScanPage, Test, Watched, Write,
};
use kv_protocol::command::{Error, Refusal, Request, Response};
pub use kv_protocol::password::Password;
pub use kv_protocol::secret::ClusterSecret;
use kv_protocol::slots::ShardId;
pub use kv_protocol::wire::login::Credentials;
pub use kv_protocol::wire::proto::{ChangeMemberRequest, MemberChange, MemberEntry};

pub use backup::DumpError;
pub use blocking::{BlockingClerk, RuntimeClerk};
pub use transactions::{Lifetime, Operation, Transaction, TransactionOutcome};
pub use watch::Watch;
pub use watch_error::WatchError;

use endpoints::Endpoints;
use sessions::Sessions;
use sharing::Attempt;

/// Settings of a clerk.
#[derive(Clone, Copy, Debug)]
pub struct ClerkConfig {
    /// Time for one operation, with all its attempts.
    pub timeout: Duration,
    /// Time for one attempt; then another node is asked.
    pub attempt_timeout: Duration,
    /// First pause after an attempt that failed; doubled each time, with jitter.
    pub backoff: Duration,
    /// Longest pause between attempts.
    pub max_backoff: Duration,
    /// Sessions kept for later writes: at least as many as writes run at a time.
    pub max_idle_sessions: usize,
}

impl Default for ClerkConfig {
    fn default() -> ClerkConfig {
        ClerkConfig {
            timeout: Duration::from_secs(5),
            attempt_timeout: Duration::from_secs(1),
            backoff: Duration::from_millis(5),
            max_backoff: Duration::from_millis(200),
            max_idle_sessions: 64 << 10,
        }
    }
}

/// Why an operation has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClerkError {
    /// The deadline passed and the operation certainly had no effect and never will have.
    #[error("not executed, safe to retry: {reason}")]
    NotAppended {
        /// The error of the last attempt.
        reason: String,
    },
    /// The deadline passed and the write may have had its effect. Unless it is in the leader's log
    /// by the deadline, it never has one.
    #[error("outcome unknown: {reason}")]
    OutcomeUnknown {
        /// The error of the last attempt.
        reason: String,
    },
    /// The cluster took the command and refused to do it; nothing was changed.
    #[error("{0}")]
    Rejected(#[from] CommandError),
    /// The cluster does not take such a request.
    #[error("invalid request: {message}")]
    Invalid {
        /// The problem.
        message: String,
    },
}

/// A client of a cluster, for fibers. Cheap to clone; clones share connections, sessions and the
/// known leader, and any number of operations may run at a time.
#[derive(Clone, Debug)]
pub struct Clerk {
    shared: Arc<Shared>,
    read_mode: ReadMode,
}

#[derive(Debug)]
struct Shared {
    config: ClerkConfig,
    endpoints: Endpoints,
    sessions: Sessions,
}

impl Clerk {
    /// A clerk that knows these nodes' rpc addresses; some are enough, the others are learned.
    /// Connects when it is first used. Called in a fiber, on whose runtime the connections run.
    ///
    /// # Errors
    /// None at present.
    ///
    /// # Panics
    /// Without endpoints.
    pub fn new(endpoints: Vec<SocketAddr>, config: ClerkConfig) -> io::Result<Clerk> {
        Clerk::with_tls(endpoints, config, None)
    }

    /// As [`Clerk::new`]; with `tls`, connections are encrypted.
    /// [`ClientTls::builder`] makes it.
    ///
    /// # Errors
    /// None at present.
    ///
    /// # Panics
    /// Without endpoints.
    pub fn with_tls(
        endpoints: Vec<SocketAddr>,
        config: ClerkConfig,
        tls: Option<ClientTls>,
    ) -> io::Result<Clerk> {
        Clerk::with_credentials(endpoints, config, tls, Credentials::None)
    }

    /// As [`Clerk::with_tls`], for nodes with a `cluster_secret`: each connection logs in. An
    /// operation that a node refuses for the login fails with [`ClerkError::Invalid`].
    ///
    /// # Errors
    /// None at present.
    ///
    /// # Panics
    /// Without endpoints.
    pub fn with_credentials(
        endpoints: Vec<SocketAddr>,
        config: ClerkConfig,
        tls: Option<ClientTls>,
        credentials: Credentials,
    ) -> io::Result<Clerk> {
        let sessions = Sessions::new(config.max_idle_sessions);
        let shared = Shared { config, endpoints: Endpoints::new(endpoints, tls, credentials), sessions };
        Ok(Clerk { shared: Arc::new(shared), read_mode: ReadMode::Configured })
    }

    /// This clerk with another [`ReadMode`]. Clones can have different ones:
    ///
    /// ```no_run
    /// # fn example(clerk: kv_client::Clerk) -> Result<(), kv_client::ClerkError> {
    /// use kv_client::ReadMode;
    ///
    /// let fast = clerk.clone().with_read_mode(ReadMode::Lease);
    /// let greeting = fast.get("greeting")?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_read_mode(mut self, mode: ReadMode) -> Clerk {
        self.read_mode = mode;
        self
    }

    /// The value of a key. Linearizable: it is not older than when the call began.
    ///
    /// # Errors
    /// [`ClerkError::NotAppended`] when the deadline passed.
    pub fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, ClerkError> {
        match self.read(Read::Get { key: key.into() })? {
            ReadOutcome::Value(value) => Ok(value),
            other => Err(unexpected(&other)),
        }
    }

    /// Sets a key and gives the store's revision.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, ClerkError> {
        match self.write(Write::Put { key: key.into(), value: value.into() })? {
            Outcome::Done { revision } => Ok(revision),
            other => Err(unexpected(&other)),
        }
    }

    /// Adds to the end of a key's value and gives its new length.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn append(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<u64, ClerkError> {
        match self.write(Write::Append { key: key.into(), value: value.into() })? {
            Outcome::Length(length) => Ok(length),
            other => Err(unexpected(&other)),
        }
    }

    /// Removes keys and gives how many were there.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn delete(&self, keys: Vec<Bytes>) -> Result<u64, ClerkError> {
        match self.write(Write::Delete { keys })? {
            Outcome::Count(count) => Ok(count),
            other => Err(unexpected(&other)),
        }
    }

    /// Sets a key if its value is the expected one (`None`: if it does not exist). Gives whether it
    /// was, and if it was not, the value there.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<(bool, Option<Bytes>), ClerkError> {
        let write = Write::CompareAndSwap { key: key.into(), expected, value: value.into() };
        match self.write(write)? {
            Outcome::Swapped { swapped, current } => Ok((swapped, current)),
            other => Err(unexpected(&other)),
        }
    }

    /// Adds to an integer and gives the sum.
    ///
    /// # Errors
    /// See [`ClerkError`].
    pub fn increment(&self, key: impl Into<Bytes>, delta: i64) -> Result<i64, ClerkError> {
        match self.write(Write::Increment { key: key.into(), delta })? {
            Outcome::Integer(value) => Ok(value),
            other => Err(unexpected(&other)),
        }
    }

    /// A page of keys in ascending order that begin with `prefix` and come after `after`.
    ///
    /// # Errors
    /// [`ClerkError::NotAppended`] when the deadline passed.
    pub fn scan(
        &self,
        prefix: impl Into<Bytes>,
        after: Option<Bytes>,
        limit: u32,
        values: bool,
    ) -> Result<ScanPage, ClerkError> {
        match self.read(Read::Scan { after, prefix: prefix.into(), limit, values })? {
            ReadOutcome::Page(page) => Ok(page),
            other => Err(unexpected(&other)),
        }
    }

    /// Any read.
    ///
    /// # Errors
    /// [`ClerkError::NotAppended`] when the deadline passed, [`ClerkError::Invalid`].
    pub fn read(&self, read: Read) -> Result<ReadOutcome, ClerkError> {
        let request = Request::Read(read);
        let timeout = self.shared.config.attempt_timeout;
        let mut attempts = self.attempts();
        loop {
            match self.shared.endpoints.read(&request, timeout, attempts.deadline, self.read_mode) {
                Attempt::Answered(Ok(Response::Read(outcome))) => return Ok(outcome),
                Attempt::Answered(Ok(other)) => return Err(unexpected(&other)),
                Attempt::Answered(Err(error)) if !error.is_transient() => {
                    let message = error.to_string();
                    return Err(ClerkError::Invalid { message });
                }
                Attempt::Answered(Err(error)) => attempts.note(error.to_string()),
                Attempt::NotSent(reason) | Attempt::Lost(reason) => attempts.note_silence(reason),
            }
            if !attempts.pause() {
                return Err(ClerkError::NotAppended { reason: attempts.reason });
            }
        }
    }

    /// The status of one node.
    ///
    /// # Errors
    /// The node did not answer within an attempt's time.
    pub fn status(&self, node: SocketAddr) -> Result<NodeStatus, ClerkError> {
        self.status_as(node)
    }

    /// The status of one node as a `T`, which may have more fields than [`NodeStatus`].
    #[doc(hidden)]
    pub fn status_as<T: serde::de::DeserializeOwned>(&self, node: SocketAddr) -> Result<T, ClerkError> {
        let deadline = time::now() + self.shared.config.attempt_timeout.min(self.shared.config.timeout);
        self.shared.endpoints.status(node, deadline)
    }

    /// Which members are up, as one node reports it. The leader has the newest report.
    ///
    /// # Errors
    /// The node did not answer within an attempt's time, or knows no leader.
    pub fn health(&self, node: SocketAddr) -> Result<Health, ClerkError> {
        let deadline = time::now() + self.shared.config.attempt_timeout.min(self.shared.config.timeout);
        self.shared.endpoints.health(node, deadline)
    }

    fn attempts(&self) -> Attempts {
        let config = self.shared.config;
        Attempts {
            deadline: time::now() + config.timeout,
            backoff: config.backoff,
            max_backoff: config.max_backoff,
            nodes: self.shared.endpoints.count(),
            silent: 0,
            reason: String::new(),
            extension: None,
        }
    }

    fn attempt_deadline(&self, attempts: &Attempts) -> Instant {
        attempts.deadline.min(time::now() + self.shared.config.attempt_timeout)
    }

    fn attempt(&self, shard: Option<ShardId>, request: &Request, attempts: &mut Attempts) -> Attempt {
        let execute = |deadline| self.shared.endpoints.execute(shard, request, deadline, self.read_mode);
        match &mut attempts.extension {
            Some(extension) => extension.attempt(execute),
            None => execute(self.attempt_deadline(attempts)),
        }
    }
}

/// The attempts of one operation: how long they may go on, and what the last one met.
#[derive(Debug)]
struct Attempts {
    deadline: Instant,
    backoff: Duration,
    max_backoff: Duration,
    /// How many nodes are known.
    nodes: usize,
    /// Nodes in a row that did not answer.
    silent: usize,
    /// Empty until an attempt has failed.
    reason: String,
    /// Set for a write of a load, which may go on after `deadline`.
    extension: Option<batches::Extension>,
}

impl Attempts {
    fn note(&mut self, reason: String) {
        self.keep(reason);
        self.silent = 0;
    }

    /// The node did not answer. The next attempt asks another one.
    fn note_silence(&mut self, reason: String) {
        self.keep(reason);
        self.silent += 1;
    }

    /// An attempt that the deadline has cut short says less than the one before.
    fn keep(&mut self, reason: String) {
        if self.reason.is_empty() || time::now() < self.deadline {
            self.reason = reason;
        }
    }

    /// Waits before the next attempt. The pause grows when a node refuses, or when all nodes were
    /// asked in vain: a client that knows many nodes finds the one that runs quickly. False when
    /// there is no time for another attempt.
    fn pause(&mut self) -> bool {
        // Half of it is fixed, half is drawn, so that clerks that failed together do not return
        // together.
        let jitter = self.backoff.mul_f64(0.5 + sessions::fraction() / 2.0);
        let wake = time::now() + jitter;
        if wake >= self.deadline {
            return false;
        }
        if self.silent.is_multiple_of(self.nodes) {
            self.backoff = (self.backoff * 2).min(self.max_backoff);
        }
        time::sleep(jitter);
        true
    }
}

/// A failed call, as far as an attempt is concerned.
fn classify(error: CallError) -> Attempt {
    match error {
        CallError::NotSent { .. } => Attempt::NotSent(error.to_string()),
        CallError::OutcomeUnknown { .. } => Attempt::Lost(error.to_string()),
        CallError::Remote(status) => match status.code() {
            // The call was not started.
            Code::Overloaded | Code::Unavailable | Code::UnknownService | Code::UnknownMethod => {
                Attempt::NotSent(status.to_string())
            }
            code if code == Code::InvalidArgument || kv_protocol::wire::is_refusal(&status) => {
                Attempt::Answered(Err(Error::Rejected { message: status.to_string() }))
            }
            _ => Attempt::Lost(status.to_string()),
        },
    }
}

/// The cluster answered with something that does not belong to the request: it speaks another
/// version. The error has the kind of the answer only, because an answer may contain values.
fn unexpected(answer: &dyn std::fmt::Debug) -> ClerkError {
    let text = format!("{answer:?}");
    let kind = text.trim_start_matches('"').split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
    ClerkError::Invalid { message: format!("unexpected answer {kind}") }
}

/// The result of an attempt at a node that does not lead.
fn is_refusal(answer: &Result<Response, Error>, reason: Refusal) -> bool {
    matches!(answer, Err(Error::NotExecuted { reason: found, .. }) if *found == reason)
}
