//! `Operation` is what the executor executes: a program, a request of the Rust client
//! (`requests.rs`), or a background task.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use kv_protocol::command::program::put_answers;
use kv_protocol::command::reply::Types;
use kv_protocol::command::reserved::is_hidden;
use kv_protocol::command::stop::{OUT_OF_MEMORY, Stop};
use kv_protocol::command::{Call, Error, Program, Refusal, Reply};
use kv_store::keyspace::WriteBatch;
use kv_store::redis::blocking::only_consumes;
use kv_store::redis::spec::INTERNAL;
use kv_store::redis::{self, AsWords, Needs, Route};
use kv_values::tunable::Tunable;
use raft_core::core::NodeId;
use smallvec::SmallVec;

use super::early_reads::EarlyReads;
use super::scripts::{Context, Texts};
use super::{Group, RequestOptions, Scripts, presence};

/// Most bytes of replies in one receipt.
const RECEIPT_BYTES: Tunable = Tunable::new(32 << 10, &[32 << 10, 32 << 10, 64]);

/// The error of a script that has used a key of another shard.
pub(crate) const NOT_LOCAL: &str = "ERR Script attempted to access a non local key in a cluster node";

/// The answer to one operation.
pub type Answer<T> = Result<<T as Operation>::Output, Error>;

/// The answers to the first programs of a client's batch. Most batches have one program.
pub type Answers = SmallVec<Answer<Program>, 1>;

/// Returns what stands in the place of an answer until its operation is executed.
#[inline(always)]
pub(super) fn placeholder<T>() -> Result<T, Error> {
    Err(Error::NotExecuted { reason: Refusal::Skipped, leader: None })
}

/// Whether an answer refuses, because of the shards, a request that one Redis would execute.
#[inline]
pub fn is_refused_by_shards(answer: &Answer<Program>) -> bool {
    const STARTS: [&str; 5] = [
        "CROSSSLOT ",
        "ERR with shards, ",
        "EXECABORT Transaction discarded because of: with shards, ",
        "ERR SWAPDB is not allowed",
        NOT_LOCAL,
    ];
    matches!(answer, Ok(Reply::Error(error)) if STARTS.iter().any(|start| error.starts_with(start)))
}

/// A unit of work that is executed atomically, and becomes at most one log entry.
pub trait Operation: Clone + Send + Sync + 'static {
    type Output: Clone + Send + 'static;

    /// Whether the operation waits while a snapshot is late, and at a closed [gate](super::gate).
    const IS_THROTTLED: bool = true;

    fn needs(&self) -> Needs;

    /// Whether the operation may change the keys of clients, so that `CLIENT PAUSE` holds it.
    fn changes_keys(&self) -> bool {
        Self::IS_THROTTLED && self.needs().writes
    }

    /// Returns the size with which the operation counts against the limits of queues.
    fn payload_bytes(&self) -> usize;

    /// About how many bytes an answer takes when it is sent.
    fn answer_bytes(answer: &Answer<Self>) -> usize;

    /// About how much memory an answer takes until it is sent.
    fn answer_memory(answer: &Answer<Self>) -> usize {
        Self::answer_bytes(answer)
    }

    /// Executes the operation. If the write batch is stopped afterwards, the answer has no meaning.
    /// After an error, the write batch has changed no key.
    fn execute(&self, write_batch: &mut WriteBatch<'_>, context: &mut Context<'_>) -> Answer<Self>;

    /// Returns the answer for an operation that was stopped, and has changed nothing.
    fn stopped(&self, stop: Stop) -> Answer<Self> {
        if let Stop::Redirect(redirect) = stop {
            return Err(redirect.error());
        }
        Err(Error::from_reply(&stop.error("command")))
    }

    /// Whether no later operation of the batch may be executed after this answer. None may overtake
    /// an operation that its client retries.
    #[inline(always)]
    fn ends_batch(answer: &Answer<Self>) -> bool {
        matches!(answer, Err(error) if error.is_retried())
    }

    /// Returns the Redis commands of the operation, if it consists of such commands.
    fn commands(&self) -> &[Call] {
        &[]
    }

    /// See [`only_consumes`].
    fn only_consumes(&self) -> bool {
        false
    }

    /// Returns where a store with shards executes the operation.
    fn route(&self) -> Route {
        Route::Any
    }

    /// Executes the first operations of a batch without writes. Returns `None` if the executor must
    /// execute them instead.
    ///
    /// # Errors
    /// No operation was executed.
    fn read(
        _: &Group,
        _: &[Self],
        _needs_lua: bool,
        _: RequestOptions,
    ) -> Result<Option<Vec<Answer<Self>>>, Error> {
        Ok(None)
    }

    /// Executes the first operations of a batch without writes and scripts on the applied state,
    /// when the leader's clock shows `now`. Returns `None` if they meet a key that has expired by
    /// that clock, but not yet by the log's time.
    fn read_applied(_: &Group, _: &[Self], _now: u64, _: RequestOptions) -> Option<Vec<Answer<Self>>> {
        None
    }

    /// Executes the reads of a batch with writes and without scripts, before it is queued.
    fn read_early(_: &Group, _: &[Self], _: &RequestOptions) -> Option<Box<EarlyReads<Answer<Self>>>> {
        None
    }

    /// Appends answers for a [receipt](kv_store::keyspace::receipts).
    fn put_receipt(_out: &mut Vec<u8>, _earlier: &[Answer<Self>], _last: &Answer<Self>) {}

    /// Returns how many of the first operations of a batch with these needs may be executed
    /// together. The result is at least one.
    fn together(batch: &[Self], _: Needs) -> usize {
        batch.len()
    }

    /// Returns the answer to an operation such as `SCRIPT KILL`, which must not wait for the
    /// executor.
    fn answer_at_once(&self, _: &Scripts) -> Option<Self::Output> {
        None
    }

    /// Loads the keys that operations are likely to read into the cache.
    fn prefetch<'a>(_: &WriteBatch<'_>, _: impl Iterator<Item = &'a Self> + Clone) {}
}

/// A borrowed list of operations. A job of the executor shares the list if it has an owner, and
/// otherwise copies it.
pub(crate) struct Operations<'a, T> {
    list: &'a [T],
    /// A shared list that begins with the operations of `list`.
    owner: Option<&'a Arc<Vec<T>>>,
}

impl<'a, T: Clone> Operations<'a, T> {
    pub(crate) fn shared(owner: &'a Arc<Vec<T>>) -> Operations<'a, T> {
        Operations { list: owner, owner: Some(owner) }
    }

    /// Returns the first `count` operations.
    pub(crate) fn prefix(&self, count: usize) -> Operations<'a, T> {
        Operations { list: &self.list[..count], owner: self.owner }
    }

    /// Returns a list that begins with these operations.
    pub(super) fn to_owner(&self) -> Arc<Vec<T>> {
        self.owner.map_or_else(|| Arc::new(self.list.to_vec()), Arc::clone)
    }
}

impl<'a, T, L: AsRef<[T]> + ?Sized> From<&'a L> for Operations<'a, T> {
    fn from(list: &'a L) -> Operations<'a, T> {
        Operations { list: list.as_ref(), owner: None }
    }
}

impl<T> Deref for Operations<'_, T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        self.list
    }
}

impl Operation for Program {
    type Output = Reply;

    #[inline]
    fn needs(&self) -> Needs {
        Needs::of_program(self)
    }

    /// The users, the settings, the leases of nodes and the moves of slots are not held.
    fn changes_keys(&self) -> bool {
        self.calls().iter().any(|Call { database, words }| {
            let Some(spec) = redis::find(&&words[..]) else { return false };
            let is_own = spec.has(INTERNAL) && !matches!(spec.name, "load" | "loadpart");
            let is_reserved = words.get(1).is_some_and(|key| is_hidden(*database, key));
            spec.writes() && spec.command().name != "pubsub" && !is_own && !is_reserved
        })
    }

    fn payload_bytes(&self) -> usize {
        Program::payload_bytes(self)
    }

    #[inline(always)]
    fn answer_bytes(answer: &Answer<Program>) -> usize {
        if let Ok(reply) = answer { reply.bytes() } else { 128 }
    }

    fn answer_memory(answer: &Answer<Program>) -> usize {
        answer.as_ref().map_or(128, Reply::memory_bytes)
    }

    #[inline(always)]
    fn execute(&self, write_batch: &mut WriteBatch<'_>, context: &mut Context<'_>) -> Answer<Program> {
        if context.has_lua && self.needs().lua {
            context.scripts.run(write_batch, self, context)
        } else if let (Program::Single(call), Some(blocked_clients)) = (self, &mut context.blocked_clients)
            && presence::takes(call)
        {
            Ok(blocked_clients.execute(write_batch, call).unwrap_or_else(Reply::from))
        } else {
            Ok(redis::run(write_batch, self))
        }
    }

    #[inline(always)]
    fn ends_batch(answer: &Answer<Program>) -> bool {
        answer.as_ref().is_err_and(Error::is_retried) || is_refused_by_shards(answer)
    }

    fn commands(&self) -> &[Call] {
        self.calls()
    }

    fn only_consumes(&self) -> bool {
        match self.received() {
            Some(all) => !all.is_empty() && all.iter().all(|it| only_consumes(&[it.word(0)])),
            None => !self.calls().is_empty() && self.calls().iter().all(|call| only_consumes(&call.words)),
        }
    }

    fn route(&self) -> Route {
        Route::of(self, true)
    }

    #[cold]
    fn stopped(&self, stop: Stop) -> Answer<Program> {
        if let Stop::Redirect(redirect) = stop {
            return Err(redirect.error());
        }
        #[deny(clippy::wildcard_enum_match_arm)]
        let error = match self {
            Program::Limited { program, .. } => return program.stopped(stop),
            _ if stop == Stop::Late && is_one_of(self, &["function|load"]) => {
                "ERR FUNCTION LOAD timeout: it took longer than request_timeout_ms".to_owned()
            }
            Program::Single(_) | Program::Received(_) if self.needs().lua => stop.error("script"),
            _ if stop == Stop::Memory => {
                return Err(Error::OutOfMemory { message: OUT_OF_MEMORY.to_owned() });
            }
            Program::Single(_) | Program::Received(_) => stop.error("command"),
            Program::Choice(_) => stop.error("transaction"),
            Program::Transaction { .. } | Program::Queued(_) => stop.transaction_error(),
            _ => kv_protocol::unknown_variant(),
        };
        Ok(Reply::Error(error.into()))
    }

    fn read(
        group: &Group,
        batch: &[Program],
        needs_lua: bool,
        options: RequestOptions,
    ) -> Result<Option<Vec<Answer<Program>>>, Error> {
        group.read_programs(batch, needs_lua, options)
    }

    fn read_applied(
        group: &Group,
        batch: &[Program],
        now: u64,
        options: RequestOptions,
    ) -> Option<Vec<Answer<Program>>> {
        group.read_once(batch, &mut group.read_context(false, options), now, options)
    }

    #[inline]
    fn read_early(
        group: &Group,
        batch: &[Program],
        options: &RequestOptions,
    ) -> Option<Box<EarlyReads<Answer<Program>>>> {
        group.read_early(batch, options)
    }

    fn put_receipt(out: &mut Vec<u8>, earlier: &[Answer<Program>], last: &Answer<Program>) {
        if earlier.is_empty() && Program::answer_bytes(last) <= RECEIPT_BYTES.get() {
            return put_answers(out, std::slice::from_ref(last), Types::All);
        }
        let mut room = RECEIPT_BYTES.get();
        let kept = |answer: &Answer<Program>| match room.checked_sub(Program::answer_bytes(answer)) {
            Some(left) => {
                room = left;
                answer.clone()
            }
            None => Err(Error::OutcomeUnknown { reason: "its long reply was lost with the leader".into() }),
        };
        // The write's answer is the first to get room in the receipt, because the write must not be
        // repeated.
        let mut answers: Vec<_> = earlier.iter().chain([last]).rev().map(kept).collect();
        answers.reverse();
        put_answers(out, &answers, Types::All);
    }

    #[inline]
    fn together(batch: &[Program], needs: Needs) -> usize {
        let kill = if needs.lua { batch.iter().position(is_kill) } else { None };
        kill.unwrap_or(batch.len())
    }

    fn answer_at_once(&self, scripts: &Scripts) -> Option<Reply> {
        is_kill(self).then(|| scripts.kill_slow())
    }

    fn prefetch<'a>(write_batch: &WriteBatch<'_>, batch: impl Iterator<Item = &'a Program> + Clone) {
        write_batch.prefetch(batch);
    }
}

#[inline]
fn is_kill(program: &Program) -> bool {
    // `SCRIPT KILL` and `FUNCTION KILL` have two words, and a command that runs a script has more.
    let has_more_words = matches!(program, Program::Received(it) if it.count() > 2);
    !has_more_words && program.needs().lua && is_one_of(program, &["script|kill", "function|kill"])
}

/// Whether a program is one valid request for one of these rows.
#[inline(never)]
fn is_one_of(program: &Program, names: &[&str]) -> bool {
    match program {
        Program::Received(received) => names.contains(&received.signature().name),
        Program::Single(Call { words, .. }) => {
            redis::find(&&words[..]).is_some_and(|row| names.contains(&row.name) && row.fits(words.len()))
        }
        _ => false,
    }
}

/// A write that the leader makes without a client.
#[derive(Clone)]
pub(super) enum BackgroundTask {
    /// Appends an entry with the leader's time, which removes about this number of expired keys at
    /// most.
    Time { keys: usize },
    /// Does nothing itself. It causes eviction, because keys are evicted before each operation.
    Evict,
    /// Caches the texts of scripts that have only read.
    Keep(Texts),
    /// See [`tick`](presence::BlockedClients::tick). The connections to the `lost` members are
    /// broken.
    Tick { round_trip: Duration, lost: Vec<NodeId> },
}

impl Operation for BackgroundTask {
    type Output = ();

    /// A background task is never throttled, because reads may wait for it.
    const IS_THROTTLED: bool = false;

    fn needs(&self) -> Needs {
        Needs { writes: true, lua: false }
    }

    fn payload_bytes(&self) -> usize {
        0
    }

    fn answer_bytes(_: &Answer<BackgroundTask>) -> usize {
        0
    }

    fn execute(&self, write_batch: &mut WriteBatch<'_>, context: &mut Context<'_>) -> Answer<BackgroundTask> {
        match self {
            BackgroundTask::Time { keys } => {
                write_batch.log_time();
                write_batch.remove_expired(*keys);
            }
            BackgroundTask::Evict => {}
            BackgroundTask::Keep(texts) => context.texts = Some(texts.clone()),
            BackgroundTask::Tick { round_trip, lost } => {
                context.blocked_clients.as_mut().expect("a background task writes").tick(
                    write_batch,
                    *round_trip,
                    lost,
                );
            }
        }
        Ok(())
    }
}
