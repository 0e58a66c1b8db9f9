//! Executes the [early reads](crate::group::early_reads) of a batch with writes.

use kv_protocol::command::received::Received;
use kv_protocol::command::{Program, position};
use kv_store::keyspace::WriteBatch;
use kv_store::keyspace::key::HashedKey;
use kv_store::redis::spec::{INTERNAL, OTHER_DATABASE, PATTERNS, READONLY};
use kv_store::redis::{self, AsWords};
use kv_values::budget::{Part, SMALL_BYTES};
use kv_values::tunable::Tunable;
use smallvec::SmallVec;

use crate::group::early_reads::{EarlyReads, Shape};
use crate::group::job::{PREFETCHED, UNLOGGED_BYTES};
use crate::group::operation::{Answer, placeholder};
use crate::group::{Group, RequestOptions};

/// Fewer reads are not worth a pinned revision.
const MIN_READS: Tunable = Tunable::new(4, &[4, 1, 1]);

/// A key that expires within this time is left to the executor. If a job waits longer and a key of
/// its early reads expires, the executor repeats all of them.
const NEAR_EXPIRY_MS: u64 = 100;

/// The keys that the executor will use for the earlier programs of a batch, one bit for each hash.
/// A later read of such a key is left to the executor, too: its answer would probably be outdated,
/// and `OBJECT IDLETIME` must not see its use of the key.
struct Deferred([u64; 128]);

impl Group {
    /// Executes the reads among the first programs of a batch without scripts. Returns `None` if
    /// the executor is to execute all of them.
    #[inline]
    pub(in crate::group) fn read_early(
        &self,
        batch: &[Program],
        options: &RequestOptions,
    ) -> Option<Box<EarlyReads<Answer<Program>>>> {
        let least = MIN_READS.get();
        if batch.len() <= least || batch.iter().filter_map(keyed_read).take(least).count() < least {
            return None;
        }
        self.read_keyed(batch, options)
    }

    #[inline(never)]
    fn read_keyed(
        &self,
        batch: &[Program],
        options: &RequestOptions,
    ) -> Option<Box<EarlyReads<Answer<Program>>>> {
        // `HOTKEYS` would count a repeated read twice.
        if self.store.stopwatch().is_some() {
            return None;
        }
        let now = self.now(options.deadline).ok()?;
        let (pin, summary) = self.store.keys()?.pin_with_summary();
        let mut write_batch = self.read_batch(&pin, &summary, now);
        let has_expiry = summary.next_deadline != u64::MAX;
        let budget = &self.store.budget;
        let mut deferred = Deferred([0; _]);
        let mut early = Box::new(EarlyReads {
            answers: Vec::with_capacity(batch.len()),
            shapes: Vec::with_capacity(batch.len()),
            hashes: Vec::with_capacity(batch.len()),
            checked: 0,
            revision: pin.revision(),
            expiry: u64::MAX,
            permit: write_batch.permit().cloned(),
            memory_bytes: 0,
            charge: None,
        });
        let mut bytes = 0;
        let mut logged_bytes = 0;
        for (position, program) in batch.iter().enumerate() {
            if position % PREFETCHED == 0 {
                let next = batch[position..].iter().take(PREFETCHED);
                write_batch.prefetch(next.filter(|it| keyed_read(it).is_some()));
            }
            let horizon = has_expiry.then_some(now + NEAR_EXPIRY_MS);
            let Some(shape) = read(&mut write_batch, program, &deferred, horizon, &mut early) else {
                deferred.add(program);
                early.answers.push(placeholder());
                early.shapes.push(Shape::default());
                logged_bytes = bytes;
                continue;
            };
            early.shapes.push(shape);
            bytes += shape.reply_bytes as usize + write_batch.work();
            early.memory_bytes += write_batch.held();
            let charged = early.memory_bytes - early.memory_bytes % SMALL_BYTES;
            if charged > 0 {
                early.charge.get_or_insert_with(|| budget.charge(Part::Replies)).set(charged);
            }
            // The job ends at these limits.
            if bytes >= budget.batch_bytes(options.reply_bytes)
                || (options.origin.shares_receipts() && bytes - logged_bytes >= UNLOGGED_BYTES)
            {
                break;
            }
        }
        Some(early)
    }
}

/// Returns the command of a program that does not write, and whose first argument is a key.
#[inline(always)]
fn keyed_read(program: &Program) -> Option<&Received> {
    match program {
        Program::Received(command) if !command.writes() && command.key_hash().is_some() => Some(command),
        _ => None,
    }
}

/// Adds the answer to a program to `early`, if it depends on nothing but the keys that the program
/// names, and none of these expires until `horizon`. A store without a TTL has no horizon.
#[inline(always)]
fn read(
    write_batch: &mut WriteBatch<'_>,
    program: &Program,
    deferred: &Deferred,
    horizon: Option<u64>,
    early: &mut EarlyReads<Answer<Program>>,
) -> Option<Shape> {
    let command = keyed_read(program)?;
    let row = command.signature();
    if !row.has(READONLY) || row.has(INTERNAL | OTHER_DATABASE | PATTERNS) {
        return None;
    }
    let keys: SmallVec<HashedKey<'_>, 1> = match command.key_hash().filter(|_| row.has_one_key()) {
        Some(hash) => [HashedKey { bytes: command.word(1), hash }].into(),
        None => row.keys_of(command).map(|(index, _)| command.word(index).into()).collect(),
    };
    let expiries =
        horizon.iter().flat_map(|_| &keys).filter_map(|key| write_batch.expiry(command.database(), *key));
    let expiry = expiries.min().unwrap_or(u64::MAX);
    if Some(expiry) <= horizon || keys.iter().any(|key| deferred.has(key.hash)) {
        return None;
    }
    write_batch.restart_meter();
    let mut answer = redis::run(write_batch, program);
    let has_read_clock = write_batch.take_clock_use();
    if write_batch.take_stop().is_some() || has_read_clock {
        answer.release();
        return None;
    }
    let shape = Shape { keys: keys.len() as u32, reply_bytes: answer.bytes().try_into().unwrap_or(u32::MAX) };
    early.answers.push(Ok(answer));
    early.hashes.extend(keys.iter().map(|key| key.hash as u32));
    early.expiry = early.expiry.min(expiry);
    Some(shape)
}

impl Deferred {
    fn add(&mut self, program: &Program) {
        for command in program.received().unwrap_or_default() {
            match command.key_hash() {
                Some(hash) => self.insert(hash),
                None => (command.signature().keys_of(command))
                    .for_each(|(index, _)| self.insert(position::hash(command.word(index)))),
            }
        }
    }

    fn insert(&mut self, hash: u64) {
        self.0[(hash >> 6) as usize % self.0.len()] |= 1 << (hash % 64);
    }

    fn has(&self, hash: u64) -> bool {
        self.0[(hash >> 6) as usize % self.0.len()] & 1 << (hash % 64) != 0
    }
}
