//! `Relay`: brings the stream of one master into the store.
//!
//! ```text
//!   the records ──► PSYNC ──► a session: receive ──► spool ──► apply
//!        ▲                          │
//!        └──────────────────────────┘ the master or the store is in another history
//! ```
//!
//! A session outlasts a lost connection, as long as a master continues what the spool has.

use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{Scope, time};
use kv_protocol::slots::Slots;
use kv_protocol::source::{Fork, Link, Source, Step};
use kv_values::replication::stream::{Command, take_unit};

use super::history::History;
use super::master::{Master, Position, acknowledge};
use super::origin::{Origin, WATCH_PERIOD};
use super::sentinels::in_time;
use super::server::Server;
use super::spool::Spool;
use super::store::{REPLACED, Store};
use super::{Fault, beside_fibers, large_stack};
use crate::redis::ServerAddress;
use crate::servers::Info;

/// About the fewest and the most bytes of the stream in one entry of the log.
const BATCH_BYTES: [usize; 2] = [8 << 10, 256 << 10];

/// Batches shrink if one takes longer: readers of the store wait for it.
const BATCH_TIME: Duration = Duration::from_millis(100);

/// Pause before the next attempt at a master or at the store.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The longest pause between two acknowledgements, and between two questions for the offset.
const ACK_PERIOD: Duration = Duration::from_secs(1);

/// Time without a message from the master after which the lag is unknown.
const SILENCE: Duration = Duration::from_secs(3);

pub(super) struct Relay {
    /// The index of this relay's link in the record.
    index: usize,
    pub(super) slots: Option<Slots>,
    state: Spin<State>,
    committed: Notify,
    loaded: Notify,
}

#[derive(Default)]
struct State {
    /// `None` until the first copy is loaded.
    copy: Option<u64>,
    /// The position of the first copy.
    first: Position,
    received: Position,
    /// The forks that the spool has passed, and the records have not.
    forks: Vec<Fork>,
    /// The offset that the master has reported last.
    end: u64,
    /// Whether the master waits for its replicas before it shuts down.
    is_master_stopping: bool,
    /// 0 until the first copy is loaded.
    applied: u64,
    /// The master of the last connection.
    master: Option<ServerAddress>,
    /// Since when it has a connection.
    connected: Option<Instant>,
    /// The last sign of the master while there was one, or the start of the relay.
    heard: Option<Instant>,
    problem: Option<String>,
    /// Whether the problem is a command of the stream. No other relay gets past that either.
    is_blocked: bool,
}

impl Relay {
    /// One for a master that is not copied yet.
    pub(super) fn new(index: usize, slots: Option<Slots>) -> Relay {
        let state = Spin::new(State { heard: Some(Instant::now()), ..State::default() });
        Relay { index, slots, state, committed: Notify::new(), loaded: Notify::new() }
    }

    /// One for each link of a record.
    pub(super) fn resume_all(source: &Source) -> Vec<Relay> {
        let relay = |(index, link): (usize, &Link)| {
            let relay = Relay::new(index, link.slots.clone());
            relay.allow_applying(source.copy, link.offset);
            relay
        };
        source.links.iter().enumerate().map(relay).collect()
    }

    /// Notes that the store has a complete copy, up to `offset`.
    pub(super) fn allow_applying(&self, copy: u64, offset: u64) {
        self.state.lock(|state| {
            state.copy = Some(copy);
            state.applied = offset;
        });
        self.loaded.notify_one();
    }

    pub(super) fn applied(&self) -> u64 {
        self.state.lock(|state| state.applied)
    }

    /// Returns the offset to acknowledge, which is one byte short of what is applied.
    ///
    /// `FAILOVER` chooses any replica with exactly the master's offset, and blocks all writers for
    /// good if that is kvctl. `WAIT` does not need the last byte, because it appends a `GETACK` to
    /// the stream. A shutdown does.
    fn acknowledged(&self) -> u64 {
        self.state.lock(|state| state.applied.saturating_sub(u64::from(!state.is_master_stopping)))
    }

    /// The bytes that the master has and the store lacks.
    ///
    /// # Errors
    /// For how long that has been unknown.
    pub(super) fn lag(&self) -> Result<u64, Duration> {
        self.state.lock(|state| match state.heard.map_or(Duration::ZERO, |heard| heard.elapsed()) {
            silence if state.connected.is_none() || silence > SILENCE => Err(silence),
            _ => Ok(state.received.offset.max(state.end).saturating_sub(state.applied)),
        })
    }

    pub(super) fn has_caught_up(&self) -> bool {
        // A master may begin its stream only with the second acknowledgement.
        let is_live = self
            .state
            .lock(|state| state.connected)
            .is_some_and(|since| since.elapsed() > ACK_PERIOD * 5 / 4);
        is_live && self.lag().is_ok_and(|lag| lag < BATCH_BYTES[1] as u64)
    }

    /// Why it has stopped.
    pub(super) fn problem(&self) -> Option<String> {
        self.state.lock(|state| state.problem.clone())
    }

    /// Returns why the relay has stopped, if the cause stops all relays of its master.
    pub(super) fn blockage(&self) -> Option<String> {
        self.state.lock(|state| state.problem.clone().filter(|_| state.is_blocked))
    }

    /// Runs one session after the other. `first` is the connection that has brought the copy.
    pub(super) fn begin<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        origin: &'scope Origin,
        store: &'scope Store<'_>,
        mut first: Option<Master>,
    ) {
        let run = move || {
            if let Some(master) = &first {
                self.state.lock(|state| state.first = master.start.clone());
            }
            let problem = loop {
                let connect = || persist(|| self.connect(origin, &self.records(store)?));
                match first.take().map_or_else(connect, Ok).and_then(|it| self.run_session(origin, store, it))
                {
                    Ok(()) => time::sleep(RETRY_PAUSE),
                    Err(problem) => break problem,
                }
            };
            self.state.lock(|state| state.problem = Some(problem));
        };
        drop(scope.spawn_with(large_stack(), run));
    }

    /// Where each shard stands, or will stand when the first copy is loaded.
    fn records(&self, store: &Store<'_>) -> Result<Vec<Link>, Fault> {
        match self.state.lock(|state| state.copy.ok_or_else(|| link_at(&state.first))) {
            Ok(copy) => store.links(copy, self.index),
            Err(first) => Ok(vec![first]),
        }
    }

    fn connect(&self, origin: &Origin, links: &[Link]) -> Result<Master, Fault> {
        Master::open(origin.master_of(self.slots.as_ref())?, &origin.psync_command, links)
    }

    /// Returns `Ok` if the next session must begin at the records.
    fn run_session(&self, origin: &Origin, store: &Store<'_>, master: Master) -> Result<(), String> {
        let spool = Spool::default();
        let start = master.start.clone();
        self.state.lock(|state| state.forks.clear());
        self.note_connection(&master);
        let result = first_of(
            || self.receive_all(origin, &spool, master),
            || {
                let result = self.apply(origin, store, &spool, start);
                self.state.lock(|state| state.is_blocked = result.is_err());
                result
            },
        );
        self.state.lock(|state| state.connected = None);
        result
    }

    fn note_connection(&self, master: &Master) {
        self.state.lock(|state| {
            state.received = master.start.clone();
            state.forks.extend(master.forks.iter().cloned());
            state.end = master.end;
            state.is_master_stopping = false;
            state.master = Some(master.address.clone());
            state.connected = Some(Instant::now());
            state.heard = state.connected;
        });
    }

    /// Receives and reconnects, until no master continues what is received.
    fn receive_all(&self, origin: &Origin, spool: &Spool, mut master: Master) -> Result<(), String> {
        loop {
            let reason = match self.receive(origin, spool, master) {
                Fault::Lost(reason) => reason,
                Fault::Final(problem) => return Err(problem),
            };
            self.state.lock(|state| state.connected = None);
            time::sleep(RETRY_PAUSE);
            say!("kvctl: {reason}; trying again");
            let received = [self.state.lock(|state| link_at(&state.received))];
            let Ok(next) = persist(|| self.connect(origin, &received)) else { return Ok(()) };
            self.note_connection(&next);
            spool.wake();
            master = next;
        }
    }

    fn receive(&self, origin: &Origin, spool: &Spool, master: Master) -> Fault {
        let Master { address, mut input, output, start, .. } = master;
        let read = || loop {
            let bytes = match input.fill_buf() {
                Ok([]) => return Fault::Lost(format!("{address} has closed the link")),
                Ok(bytes) => bytes,
                Err(error) => return Fault::Lost(format!("the link to {address} is lost: {error}")),
            };
            let count = bytes.len();
            if let Err(problem) = spool.push(bytes) {
                return Fault::Final(problem);
            }
            input.consume(count);
            self.state.lock(|state| {
                state.received.offset += count as u64;
                state.heard = Some(Instant::now());
            });
            fiber_runtime::yield_now();
        };
        let await_successor = || loop {
            time::sleep(WATCH_PERIOD);
            if let Some(successor) = origin.successor_of(&address) {
                return Fault::Lost(format!("the Sentinels have replaced {address} by {successor}"));
            }
        };
        beside_fibers(|scope| {
            drop(scope.spawn(|| {
                while acknowledge(&output, self.acknowledged()).is_ok() {
                    self.committed.wait_until(time::now() + ACK_PERIOD);
                }
            }));
            drop(scope.spawn_with(large_stack(), || self.ask_for_offsets(&address, &start.id)));
            first_of(read, await_successor)
        })
    }

    /// Keeps asking a master how far it has come. Its link does not show what is still on the way,
    /// and is silent for ten seconds at a time.
    fn ask_for_offsets(&self, address: &ServerAddress, id: &str) {
        let mut connection = None;
        loop {
            time::sleep(ACK_PERIOD);
            let info = in_time(address, || {
                let mut server = connection.take().map_or_else(|| Server::open(address.clone()), Ok)?;
                let info = Info::ask_if_allowed(&mut server.redis)?;
                connection = Some(server);
                Ok(info)
            });
            let is_stopping = info.as_ref().is_ok_and(|it| it.field("shutdown_in_milliseconds").is_some());
            self.state.lock(|state| state.is_master_stopping = is_stopping);
            if is_stopping {
                self.committed.notify_one();
            }
            match info.map(|info| (History::of(&info), info.field("role").is_none())) {
                Ok((Some(history), _)) if history.id == id => self.state.lock(|state| {
                    state.end = history.offset;
                    state.heard = Some(Instant::now());
                }),
                // The user may not ask.
                Ok((None, true)) => self.state.lock(|state| state.heard = Some(Instant::now())),
                _ => {}
            }
        }
    }

    /// Applies the spool, which begins at `at`. Returns `Ok` if a shard is in another history.
    fn apply(
        &self,
        origin: &Origin,
        store: &Store<'_>,
        spool: &Spool,
        mut at: Position,
    ) -> Result<(), String> {
        let copy = loop {
            match self.state.lock(|state| state.copy) {
                Some(copy) => break copy,
                None => self.loaded.wait(),
            }
        };
        let mut buffer = Vec::new();
        let mut batch_bytes = BATCH_BYTES[0];
        // No failover had begun when the stream was received up to this offset.
        let mut cleared = at.offset;
        self.state.lock(|state| state.applied = at.offset);
        loop {
            for fork in self.state.lock(|state| std::mem::take(&mut state.forks)) {
                for shard in 0..store.shards() {
                    persist(|| store.fork(shard, copy, self.index, &fork))?;
                }
                at.id = fork.id;
            }
            let (length, functions) =
                cut(&buffer, batch_bytes).map_err(|problem| format!("at offset {}, {problem}", at.offset))?;
            if length == 0 {
                let most = batch_bytes.max(buffer.len());
                spool.take(&mut buffer, most)?;
                continue;
            }
            if at.offset + length as u64 > cleared {
                let (master, received) =
                    self.state.lock(|state| (state.master.clone(), state.received.offset));
                // The promoted replica may never get these writes, and the store cannot undo them.
                if master.is_some_and(|master| origin.is_replacing(&master)) {
                    time::sleep(WATCH_PERIOD);
                    continue;
                }
                cleared = received;
            }
            for words in functions {
                let permit =
                    Step::Permit { copy, at: Some((self.index, at.offset)), id: Some(at.id.clone()) };
                persist(|| store.change_functions(&permit, words.clone()))?;
            }
            let batch = Bytes::from_iter(buffer.drain(..length));
            let began = Instant::now();
            for shard in 0..store.shards() {
                if !self.apply_in(store, shard, copy, &at, &batch)? {
                    return Ok(());
                }
            }
            let next =
                if began.elapsed() > BATCH_TIME { batch_bytes / 2 } else { 2 * length.max(batch_bytes / 2) };
            batch_bytes = next.clamp(BATCH_BYTES[0], BATCH_BYTES[1]);
            at.offset += length as u64;
            self.state.lock(|state| state.applied = at.offset);
            self.committed.notify_one();
        }
    }

    /// Sends a shard what it lacks of a batch that begins at `start`, until it has all. False if
    /// the batch does not continue the shard's history.
    fn apply_in(
        &self,
        store: &Store<'_>,
        shard: usize,
        copy: u64,
        start: &Position,
        batch: &Bytes,
    ) -> Result<bool, String> {
        let mut offset = start.offset;
        while offset < start.offset + batch.len() as u64 {
            let step =
                Step::Apply { copy, link: self.index, id: start.id.clone(), offset, is_same_history: true };
            let rest = batch.slice((offset - start.offset) as usize..);
            let record = persist(|| store.step(shard, &step, Some(rest.clone())))?;
            let link = record.and_then(|it| it.links.into_iter().nth(self.index)).ok_or(REPLACED)?;
            if link.id != start.id || link.offset < offset {
                return Ok(false);
            }
            offset = link.offset;
        }
        Ok(true)
    }
}

fn link_at(position: &Position) -> Link {
    Link { id: position.id.clone(), offset: position.offset, ..Link::default() }
}

/// Runs both on fibers, returns the first result, and cancels the other.
fn first_of<T: Send>(one: impl FnOnce() -> T + Send, other: impl FnOnce() -> T + Send) -> T {
    let (sender, results) = fiber_runtime::sync::channel::bounded(2);
    let second = sender.clone();
    beside_fibers(|scope| {
        drop(scope.spawn_with(large_stack(), move || drop(sender.try_send(one()))));
        drop(scope.spawn_with(large_stack(), move || drop(second.try_send(other()))));
        results.recv().expect("one of the fibers returns")
    })
}

/// Repeats an attempt until it works or cannot work. Each new reason for that is shown.
fn persist<T>(mut attempt: impl FnMut() -> Result<T, Fault>) -> Result<T, String> {
    let mut shown = String::new();
    loop {
        match attempt() {
            Err(Fault::Lost(reason)) => {
                time::sleep(RETRY_PAUSE);
                if reason != shown {
                    say!("kvctl: {reason}; trying again");
                    shown = reason;
                }
            }
            result => return result.map_err(Fault::into_text),
        }
    }
}

/// Returns the length of a batch of about `bytes`, and its changes of functions. Only its first
/// unit has such changes, so they are made when all before them is applied.
fn cut(stream: &[u8], bytes: usize) -> Result<(usize, Vec<Vec<Bytes>>), &'static str> {
    let is_function = |words: &&Command<'_>| words[0].eq_ignore_ascii_case(b"function");
    let mut functions = Vec::new();
    let mut length = 0;
    while length < bytes {
        let mut rest = &stream[length..];
        match take_unit(&mut rest) {
            Ok(Some(unit)) if length == 0 => {
                let own = unit.iter().filter(is_function);
                functions
                    .extend(own.map(|words| words.iter().copied().map(Bytes::copy_from_slice).collect()));
            }
            Ok(Some(unit)) if !unit.iter().any(|words| is_function(&words)) => {}
            Err(problem) if length == 0 => return Err(problem),
            _ => break,
        }
        length = stream.len() - rest.len();
    }
    Ok((length, functions))
}
