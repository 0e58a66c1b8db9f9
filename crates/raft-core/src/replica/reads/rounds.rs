//! `NextRound`: the readers that wait for the same round of heartbeats, or the same question.
//!
//! ```text
//!   reader ── join ──┐ the first one wakes the owner
//!   reader ── join ──┼─► next round ── take ──► owner: one read of the core ──► one `Reply`
//!   reader ── join ──┘
//! ```
//!
//! While the earlier rounds fill their window, the owner leaves the next one open. So its work
//! depends on the number of rounds, and not on the number of readers. Each reader waits with its
//! own deadline. The readers of a round need no limit, because they take no memory of the replica.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use fiber_runtime::sync::{Notify, Spin};

use crate::replica::error::ReadError;

/// A round that has not begun.
///
/// # Invariants
/// The owner takes a round before it asks the core or the leader. So the answer covers each command
/// that was acknowledged before any of its readers has joined.
pub(in crate::replica) struct NextRound<T> {
    state: Spin<State<T>>,
    /// Written under the lock. SeqCst: an owner whose queue had no room for the event sees it.
    readers: AtomicUsize,
}

enum State<T> {
    Empty,
    Open(Reply<T>),
    /// The owner has ended.
    Stopped,
}

/// A round that the owner has taken.
pub(in crate::replica) struct Round<T> {
    pub(in crate::replica) reply: Reply<T>,
    /// The readers that have joined, also those that have given up since.
    pub(in crate::replica) readers: usize,
}

/// Wakes all readers of one result. If it is dropped, they get [`ReadError::Stopped`].
pub(in crate::replica) struct Reply<T>(Arc<Outcome<T>>);

/// One reader of a [`Reply`].
pub(in crate::replica) struct Reader<T>(Arc<Outcome<T>>);

struct Outcome<T> {
    result: OnceLock<Result<T, ReadError>>,
    is_set: Notify,
}

impl<T> NextRound<T> {
    pub(in crate::replica) fn new() -> NextRound<T> {
        NextRound { state: Spin::new(State::Empty), readers: AtomicUsize::new(0) }
    }

    /// Adds a reader. The first one of a round calls `wake_owner`.
    ///
    /// # Errors
    /// The owner has ended.
    pub(in crate::replica) fn join(&self, wake_owner: impl FnOnce()) -> Result<Reader<T>, ReadError> {
        let (reader, earlier) = self.state.lock(|state| {
            if let State::Empty = state {
                *state = State::Open(Reply::new());
            }
            let State::Open(reply) = state else { return Err(ReadError::Stopped) };
            Ok((reply.reader(), self.readers.fetch_add(1, Ordering::SeqCst)))
        })?;
        if earlier == 0 {
            wake_owner();
        }
        Ok(reader)
    }

    /// The number of readers that have joined, also those that have given up since.
    pub(in crate::replica) fn readers(&self) -> usize {
        self.readers.load(Ordering::SeqCst)
    }

    /// Returns the round, if it has a reader. Later readers join the next one.
    pub(in crate::replica) fn take(&self) -> Option<Round<T>> {
        if self.readers() == 0 { None } else { self.replace(State::Empty) }
    }

    /// Refuses its readers, and all later ones.
    pub(in crate::replica) fn stop(&self) {
        drop(self.replace(State::Stopped));
    }

    fn replace(&self, next: State<T>) -> Option<Round<T>> {
        self.state.lock(|state| match std::mem::replace(state, next) {
            State::Open(reply) => Some(Round { reply, readers: self.readers.swap(0, Ordering::SeqCst) }),
            State::Empty | State::Stopped => None,
        })
    }
}

impl<T> Reply<T> {
    pub(in crate::replica) fn new() -> Reply<T> {
        Reply(Arc::new(Outcome { result: OnceLock::new(), is_set: Notify::new() }))
    }

    pub(in crate::replica) fn reader(&self) -> Reader<T> {
        Reader(Arc::clone(&self.0))
    }

    pub(in crate::replica) fn send(self, result: Result<T, ReadError>) {
        // The drop wakes the readers.
        self.0.result.get_or_init(|| result);
    }

    /// Whether all its readers have given up.
    pub(in crate::replica) fn is_closed(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

impl<T> Drop for Reply<T> {
    fn drop(&mut self) {
        self.0.result.get_or_init(|| Err(ReadError::Stopped));
        self.0.is_set.notify_all();
    }
}

impl<T: Clone> Reader<T> {
    /// # Errors
    /// The error of the reply, or [`ReadError::TimedOut`] at `deadline`.
    pub(in crate::replica) fn wait(&self, deadline: Instant) -> Result<T, ReadError> {
        let Outcome { result, is_set } = &*self.0;
        let notified = is_set.notified();
        if result.get().is_none() {
            notified.wait_until(deadline);
        }
        result.get().cloned().unwrap_or(Err(ReadError::TimedOut))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_the_first_reader_of_a_round_wakes_the_owner() {
        let next = NextRound::new();
        let wakes = Cell::new(0);
        let join = || next.join(|| wakes.update(|count| count + 1)).unwrap();
        let early = [join(), join(), join()];
        let round = next.take().unwrap();
        let late = join();
        assert_eq!((wakes.get(), round.readers, next.readers()), (2, 3, 1));
        round.reply.send(Ok(7));
        assert_eq!(early.map(|reader| reader.wait(Instant::now())), [Ok(7), Ok(7), Ok(7)]);
        assert_eq!(late.wait(Instant::now()), Err(ReadError::TimedOut));
    }

    #[test]
    fn a_stop_refuses_the_readers_that_wait_and_all_later_ones() {
        let next = NextRound::<u64>::new();
        let waiting = next.join(|| ()).unwrap();
        next.stop();
        assert_eq!(waiting.wait(Instant::now()), Err(ReadError::Stopped));
        assert!(next.take().is_none());
        assert_eq!(next.join(|| ()).map(drop), Err(ReadError::Stopped));
    }
}
