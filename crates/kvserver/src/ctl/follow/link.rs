//! `Relay`: brings the stream of one master into the store. One fiber receives, one acknowledges,
//! and one applies.

use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{Scope, time};
use kv_protocol::slots::Slots;
use kv_protocol::source::{Source, Step};
use kv_store::replication::stream::{Command, take_unit};

use super::master::{Master, Position, acknowledge};
use super::origin::Origin;
use super::spool::Spool;
use super::store::Store;
use super::{Fault, beside_fibers, large_stack};

/// About the fewest and the most bytes of the stream in one entry of the log.
const BATCH_BYTES: [usize; 2] = [8 << 10, 256 << 10];

/// Batches shrink if one takes longer: readers of the store wait for it.
const BATCH_TIME: Duration = Duration::from_millis(100);

/// Pause before the next attempt at a master or at the store.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The longest pause between two acknowledgements.
const ACK_PERIOD: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Relay {
    /// That of its link in the record.
    index: usize,
    pub(super) slots: Option<Slots>,
    state: Spin<State>,
    spool: Spool,
    committed: Notify,
}

#[derive(Default)]
struct State {
    received: Position,
    /// The offset at which the spool has begun.
    first: u64,
    /// 0 until the first copy is loaded.
    applied: u64,
    /// Since when it has a connection.
    connected: Option<Instant>,
    problem: Option<String>,
}

impl Relay {
    /// One for a master that is not copied yet.
    pub(super) fn new(index: usize, slots: Option<Slots>) -> Relay {
        Relay { index, slots, ..Relay::default() }
    }

    /// One for each link of a record.
    pub(super) fn resume_all(source: &Source) -> Vec<Relay> {
        let relay = |(index, link): (usize, &kv_protocol::source::Link)| {
            let relay = Relay::new(index, link.slots.clone());
            relay.start_at(Position { id: link.id.clone(), offset: link.offset });
            relay
        };
        source.links.iter().enumerate().map(relay).collect()
    }

    pub(super) fn start_at(&self, position: Position) {
        self.state.lock(|state| (state.first, state.received) = (position.offset, position));
    }

    pub(super) fn applied(&self) -> u64 {
        self.state.lock(|state| state.applied)
    }

    /// The bytes that are received and not applied.
    pub(super) fn lag(&self) -> u64 {
        self.state.lock(|state| state.received.offset.saturating_sub(state.applied))
    }

    pub(super) fn has_caught_up(&self) -> bool {
        // A master may begin its stream only with the second acknowledgement.
        let is_live = self
            .state
            .lock(|state| state.connected)
            .is_some_and(|since| since.elapsed() > ACK_PERIOD * 5 / 4);
        is_live && self.lag() < BATCH_BYTES[1] as u64
    }

    /// Why it has stopped.
    pub(super) fn problem(&self) -> Option<String> {
        self.state.lock(|state| state.problem.clone())
    }

    fn stop(&self, result: Result<(), String>) {
        self.state.lock(|state| state.problem = state.problem.take().or(result.err()));
    }

    /// Receives from `master`, or from a new connection, and reconnects whenever that is lost.
    pub(super) fn begin_receiving<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        origin: &'scope Origin,
        mut master: Option<Master>,
    ) {
        let attempt = move || {
            let position = self.state.lock(|state| state.received.clone());
            let open = || {
                Master::open(origin.master_of(self.slots.as_ref())?, &origin.psync_command, Some(&position))
            };
            let result = self.receive(master.take().map_or_else(open, Ok)?);
            self.state.lock(|state| state.connected = None);
            result
        };
        drop(scope.spawn_with(large_stack(), || self.stop(persist(attempt))));
    }

    fn receive(&self, Master { address, mut input, output, start }: Master) -> Result<(), Fault> {
        self.state.lock(|state| (state.received, state.connected) = (start, Some(Instant::now())));
        beside_fibers(|scope| {
            drop(scope.spawn(|| {
                while acknowledge(&output, self.applied()).is_ok() {
                    self.committed.wait_until(time::now() + ACK_PERIOD);
                }
            }));
            loop {
                let bytes = match input.fill_buf() {
                    Ok([]) => return Err(Fault::Lost(format!("{address} has closed the link"))),
                    Ok(bytes) => bytes,
                    Err(error) => return Err(Fault::Lost(format!("the link to {address} is lost: {error}"))),
                };
                let count = bytes.len();
                self.spool.push(bytes).map_err(Fault::Final)?;
                input.consume(count);
                self.state.lock(|state| state.received.offset += count as u64);
                fiber_runtime::yield_now();
            }
        })
    }

    pub(super) fn begin_applying<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        store: &'scope Store<'_>,
        copy: u64,
    ) {
        self.state.lock(|state| state.applied = state.first);
        drop(scope.spawn(move || self.stop(self.apply(store, copy))));
    }

    fn apply(&self, store: &Store<'_>, copy: u64) -> Result<(), String> {
        let mut offset = self.applied();
        let mut buffer = Vec::new();
        let mut batch_bytes = BATCH_BYTES[0];
        loop {
            let (length, functions) =
                cut(&buffer, batch_bytes).map_err(|problem| format!("at offset {offset}, {problem}"))?;
            if length == 0 {
                let most = batch_bytes.max(buffer.len());
                self.spool.take(&mut buffer, most)?;
                continue;
            }
            for words in functions {
                let permit = Step::Permit { copy, at: Some((self.index, offset)) };
                persist(|| store.change_functions(&permit, words.clone()))?;
            }
            let batch = Bytes::from_iter(buffer.drain(..length));
            let began = Instant::now();
            for shard in 0..store.shards() {
                self.apply_in(store, shard, copy, offset, &batch)?;
            }
            let next =
                if began.elapsed() > BATCH_TIME { batch_bytes / 2 } else { 2 * length.max(batch_bytes / 2) };
            batch_bytes = next.clamp(BATCH_BYTES[0], BATCH_BYTES[1]);
            offset += length as u64;
            self.state.lock(|state| state.applied = offset);
            self.committed.notify_one();
        }
    }

    /// Sends a shard what it lacks of a batch that begins at `start`, until it has all.
    fn apply_in(
        &self,
        store: &Store<'_>,
        shard: usize,
        copy: u64,
        start: u64,
        batch: &Bytes,
    ) -> Result<(), String> {
        let mut offset = start;
        while offset < start + batch.len() as u64 {
            let id = self.state.lock(|state| state.received.id.clone());
            let step = Step::Apply { copy, link: self.index, id, offset };
            let rest = batch.slice((offset - start) as usize..);
            let record = persist(|| store.step(shard, &step, Some(rest.clone())))?;
            offset =
                record.and_then(|it| Some(it.links.get(self.index)?.offset)).ok_or("the record is gone")?;
        }
        Ok(())
    }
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
