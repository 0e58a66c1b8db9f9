//! Which requests of a batch are executed together.
//!
//! A batch is cut into runs, each with one wait:
//!
//! ```text
//!   GET a  GET b            reads alone: one barrier, then the newest state
//!   GET a  SET b  GET b     with writes: one proposal; reads see the state between its entries
//! ```
//!
//! A run with writes ends before its answers would take more memory than wanted, since a write that
//! was executed must be answered. How long they will be is a guess: other clients may change the
//! values meanwhile.

use bytes::Bytes;
use rustc_hash::FxHashMap;

use crate::command::choice::MAX_CHOICE_REPLY_BYTES;
use crate::command::read::MAX_SCAN_BYTES;
use crate::command::{Read, Request, Write};
use crate::keyspace::View;

/// The size of an answer without its values.
const ANSWER_BYTES: usize = 32;

/// The first requests of a batch, by number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Run {
    /// Only reads.
    Reads(usize),
    /// Writes, maybe with reads before and between them.
    Writes(usize),
}

impl Run {
    /// The first run of `batch`, which is not empty. `view` is the current state, `reply_bytes`
    /// what the answers may take; one request may exceed that.
    pub(super) fn first_of(batch: &[Request], view: &View, reply_bytes: usize) -> Run {
        let reads = batch.iter().take_while(|request| matches!(request, Request::Read(_))).count();
        let counts = |requests: &[Request]| requests.contains(&Request::Read(Read::Count));
        // The number of keys is known for the newest state only.
        if reads == batch.len() || counts(&batch[..reads]) {
            return Run::Reads(reads);
        }
        let mut forecast = Forecast { view, lengths: FxHashMap::default() };
        let only_small = !batch.iter().any(has_value);
        let mut bytes = 0;
        let fitting = batch.iter().take_while(|request| {
            bytes += if only_small { ANSWER_BYTES } else { forecast.answer_bytes(request) };
            bytes <= reply_bytes && **request != Request::Read(Read::Count)
        });
        match fitting.count() {
            // The first read alone is too much, or a run without its write.
            count if count <= reads && reads > 0 => Run::Reads(reads),
            count => Run::Writes(count.max(1)),
        }
    }

    /// How many requests it has at most.
    pub(super) fn len(self) -> usize {
        match self {
            Run::Reads(count) | Run::Writes(count) => count,
        }
    }
}

/// Whether the answer carries values.
fn has_value(request: &Request) -> bool {
    match request {
        Request::Write(command) => command.write.returns_values(),
        Request::Read(read) => matches!(read, Read::Get { .. } | Read::MultiGet { .. } | Read::Scan { .. }),
    }
}

/// Guesses how long answers will be, from the current state and the writes of the run so far.
struct Forecast<'a> {
    view: &'a View,
    /// Lengths of the values that the run sets.
    lengths: FxHashMap<&'a Bytes, usize>,
}

impl<'a> Forecast<'a> {
    fn length(&self, key: &Bytes) -> usize {
        self.lengths.get(key).copied().unwrap_or_else(|| self.view.length(key))
    }

    fn answer_bytes(&mut self, request: &'a Request) -> usize {
        let values = match request {
            Request::Read(Read::Get { key }) => self.length(key),
            Request::Read(Read::MultiGet { keys }) => {
                keys.iter().map(|key| self.length(key) + ANSWER_BYTES).sum()
            }
            Request::Read(Read::Scan { .. }) => MAX_SCAN_BYTES,
            Request::Read(Read::Exists { .. } | Read::Length { .. } | Read::Count) => 0,
            Request::Write(command) => {
                let returned = match &command.write {
                    Write::Choose(_) => MAX_CHOICE_REPLY_BYTES,
                    write => write.returned_key().map_or(0, |key| self.length(key)),
                };
                self.note(&command.write);
                returned
            }
        };
        values + ANSWER_BYTES
    }

    fn note(&mut self, write: &'a Write) {
        match write {
            Write::Put { key, value } => {
                self.lengths.insert(key, value.len());
            }
            Write::Append { key, value } => {
                let length = self.length(key) + value.len();
                self.lengths.insert(key, length);
            }
            // They may change the value or leave it.
            Write::PutIf { key, value, .. } | Write::CompareAndSwap { key, value, .. } => {
                let length = self.length(key).max(value.len());
                self.lengths.insert(key, length);
            }
            Write::PutMany { pairs, .. } => {
                for (key, value) in pairs {
                    let length = self.length(key).max(value.len());
                    self.lengths.insert(key, length);
                }
            }
            Write::Take { key } => {
                self.lengths.insert(key, 0);
            }
            Write::Delete { keys } => {
                self.lengths.extend(keys.iter().map(|key| (key, 0)));
            }
            // What it changes is not known before.
            Write::Increment { .. } | Write::OpenSession | Write::Choose(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::KvMachine;

    fn put(key: &'static str, length: usize) -> Request {
        let (key, value) = (Bytes::from(key), Bytes::from(vec![0; length]));
        Request::Write(Write::Put { key, value }.into())
    }

    fn get(key: &'static str) -> Request {
        Request::Read(Read::Get { key: Bytes::from(key) })
    }

    fn take(key: &'static str) -> Request {
        Request::Write(Write::Take { key: Bytes::from(key) }.into())
    }

    #[test]
    fn a_run_has_one_wait_and_ends_before_its_answers_are_too_long() {
        let mut machine = KvMachine::new();
        let big = Write::Put { key: Bytes::from("big"), value: Bytes::from(vec![0; 1000]) };
        machine.apply_command(1, crate::command::Command::from(big).encode());
        machine.publish(1);
        let view = machine.store().view();
        let run = |batch: &[Request]| Run::first_of(batch, &view, 2500);
        let count = || Request::Read(Read::Count);

        assert_eq!(run(&[get("a"), get("big"), get("big"), get("big")]), Run::Reads(4));
        assert_eq!(run(&[put("a", 9), get("a"), put("a", 9), get("a")]), Run::Writes(4));
        assert_eq!(run(&[get("a"), put("a", 9), get("a")]), Run::Writes(3));
        assert_eq!(run(&[put("a", 9), count(), put("a", 9)]), Run::Writes(1));
        assert_eq!(run(&[get("a"), count(), put("a", 9)]), Run::Reads(2));
        // Values that are there, and values that the run itself sets.
        assert_eq!(run(&[put("a", 9), get("big"), get("big"), get("big")]), Run::Writes(3));
        assert_eq!(run(&[put("a", 2000), get("a"), take("a"), take("a")]), Run::Writes(2));
        assert_eq!(run(&[put("a", 2000), take("a"), take("a"), take("a")]), Run::Writes(4));
        assert_eq!(run(&[put("a", 4000), take("a")]), Run::Writes(1));
        assert_eq!(Run::first_of(&[take("big"), take("big")], &view, 10), Run::Writes(1));
        assert_eq!(Run::first_of(&[get("big"), put("a", 9)], &view, 10), Run::Reads(1));
    }
}
