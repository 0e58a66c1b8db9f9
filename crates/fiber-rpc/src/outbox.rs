//! Queue of the frames of one connection: many fibers push, the writer fiber takes.
//!
//! The writer takes all waiting frames (up to a batch) at once, so a burst of calls or replies
//! costs one system call. The outbox is bounded by count and by bytes. At the bound a producer has
//! three choices: be refused ([`Outbox::push`]), wait ([`Outbox::wait_room`]), or exceed it by one
//! item ([`Outbox::push_over`]) and wait afterwards.
//!
//! A fiber that will soon send by itself calls [`Outbox::hold_writer`]. Then a push does not wake
//! the writer. So the reader of a connection handles the received frames and sends the answers
//! itself, without a switch to the writer.
//!
//! Long items have a bound of bytes of their own, because the writer sends them in parts beside
//! everything else: a transfer that takes a minute must not use up the room of small items.

mod items;

use std::time::Instant;

use fiber_runtime::Fiber;
use fiber_runtime::sync::{Spin, oneshot};

pub(crate) use self::items::Items;

use crate::signalled;

/// Why a push was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    Full { queued: usize, bytes: usize },
    Closed,
}

/// Result of [`Outbox::take`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    Some,
    /// No item now.
    Nothing,
    /// No item, and none will come.
    Finished,
    /// No item, and the items taken before are no longer wanted either.
    Closed,
}

/// # Invariants
/// - `short` and `long` are the sums of the sizes in `queue`, by [`is_long`](Self::is_long).
/// - `sleeper` is set only while the writer is about to park or parked, and then the queue was
///   empty when it was set.
pub(crate) struct Outbox<T> {
    state: Spin<State<T>>,
    max_frames: usize,
    /// Limit for short items, and another one of the same size for long items.
    max_bytes: usize,
    /// Items of this size and above are long.
    long: usize,
}

struct State<T> {
    queue: Items<T>,
    short: usize,
    long: usize,
    /// Bytes of long items that the writer has taken and not yet sent.
    sending: usize,
    /// No more pushes; the writer ends when the queue is empty.
    finishing: bool,
    /// The queue was dropped; the writer ends now.
    closed: bool,
    sleeper: Option<Fiber>,
    /// A fiber other than the writer will take the pushed items, or wake the writer.
    writer_held: bool,
    /// The writer must look for work even if the queue is empty.
    kicked: bool,
    /// The writer sleeps although items that it has taken are not sent.
    has_unwritten: bool,
    room: Room,
    /// Fibers that wait until everything is written.
    flushed: Vec<oneshot::Sender<()>>,
}

type Line = Vec<oneshot::Sender<()>>;

/// Fibers that wait for room.
#[derive(Default)]
struct Room {
    /// Fibers with short items that already hold memory, whether these are sent or not.
    late: Line,
    short: Line,
    long: Line,
}

impl Room {
    fn is_empty(&self) -> bool {
        self.late.is_empty() && self.short.is_empty() && self.long.is_empty()
    }

    fn late(&mut self) -> &mut Line {
        &mut self.late
    }

    fn short(&mut self) -> &mut Line {
        &mut self.short
    }

    fn long(&mut self) -> &mut Line {
        &mut self.long
    }
}

impl<T> Outbox<T> {
    /// Makes an outbox; items of `long` bytes and more are long.
    pub(crate) fn new(max_frames: usize, max_bytes: usize, long: usize) -> Outbox<T> {
        let state = State {
            queue: Items::new(),
            short: 0,
            long: 0,
            sending: 0,
            finishing: false,
            closed: false,
            sleeper: None,
            writer_held: false,
            kicked: false,
            has_unwritten: false,
            room: Room::default(),
            flushed: Vec::new(),
        };
        Outbox { state: Spin::new(state), max_frames, max_bytes, long }
    }

    /// Queues an item of `size` bytes; at the bound it is refused and dropped. An item larger than
    /// the bound is accepted when the queue is empty.
    pub(crate) fn push(&self, item: T, size: usize) -> Result<(), Refused> {
        self.offer(&mut Some(item), size)
    }

    /// As [`push`](Self::push), but a refused item stays in `item`.
    pub(crate) fn offer(&self, item: &mut Option<T>, size: usize) -> Result<(), Refused> {
        let sleeper = self.state.lock(|state| {
            if state.closed || state.finishing {
                return Err(Refused::Closed);
            }
            if self.is_full_for(state, size) {
                return Err(Refused::Full { queued: state.queue.len(), bytes: state.bytes() });
            }
            Ok(item.take().and_then(|item| self.push_back(state, item, size)))
        });
        wake(sleeper?);
        Ok(())
    }

    /// Queues an item regardless of the bound; for producers that stop at
    /// [`is_over`](Self::is_over) themselves.
    pub(crate) fn push_over(&self, item: T, size: usize) {
        let pushed = self.state.lock(|state| {
            if state.closed || state.finishing { Err(item) } else { Ok(self.push_back(state, item, size)) }
        });
        if let Ok(sleeper) = pushed {
            wake(sleeper);
        }
    }

    /// Queues an item in front of all others, outside the bound. For pings, of which at most one is
    /// in flight.
    pub(crate) fn push_urgent(&self, item: T) {
        let pushed = self.state.lock(|state| {
            if state.closed || state.finishing {
                return Err(item);
            }
            state.queue.push_front((item, 0));
            Ok(if state.writer_held { None } else { state.sleeper.take() })
        });
        if let Ok(sleeper) = pushed {
            wake(sleeper);
        }
    }

    /// Refuses an item that would wait behind long ones if there is too much of both.
    pub(crate) fn check_behind(&self, size: usize) -> Result<(), Refused> {
        self.state.lock(|state| match state.long + state.sending {
            0 => Ok(()),
            waiting if waiting + size <= 2 * self.max_bytes => Ok(()),
            _ => Err(Refused::Full { queued: state.queue.len(), bytes: state.bytes() }),
        })
    }

    /// True if producers should pause: the outbox is full, earlier items still wait for room, or it
    /// is closed.
    pub(crate) fn is_over(&self) -> bool {
        self.state.lock(|state| state.closed || self.is_crowded(state))
    }

    fn is_crowded(&self, state: &State<T>) -> bool {
        self.is_full(state) || state.room.late.iter().any(|waiter| !waiter.is_closed())
    }

    /// Waits while [`is_over`](Self::is_over) is true, or until the outbox is closed.
    pub(crate) fn wait_crowd(&self) {
        self.wait_until(Room::short, None, |state| !self.is_crowded(state));
    }

    fn is_full(&self, state: &State<T>) -> bool {
        state.queue.len() >= self.max_frames || state.short >= self.max_bytes
    }

    /// Whether an item of `size` bytes does not fit. An item larger than the bound fits when no
    /// other one waits.
    fn is_full_for(&self, state: &State<T>, size: usize) -> bool {
        if size < self.long {
            return self.is_full(state) || (state.short + size > self.max_bytes && state.short > 0);
        }
        let waiting = state.long + state.sending;
        state.queue.len() >= self.max_frames || (waiting + size > self.max_bytes && waiting > 0)
    }

    /// Returns the writer if it sleeps; the caller wakes it outside the lock.
    fn push_back(&self, state: &mut State<T>, item: T, size: usize) -> Option<Fiber> {
        state.queue.push_back((item, size));
        *(if size < self.long { &mut state.short } else { &mut state.long }) += size;
        if state.writer_held { None } else { state.sleeper.take() }
    }

    /// Whether [`wait_room`](Self::wait_room) would not wait.
    pub(crate) fn has_room(&self, size: usize) -> bool {
        self.state.lock(|state| state.closed || state.finishing || !self.is_full_for(state, size))
    }

    /// As [`wait_room`](Self::wait_room), for an item that holds memory meanwhile. While a short
    /// item waits here, [`is_over`](Self::is_over) is true.
    pub(crate) fn wait_room_late(&self, size: usize) {
        let line = if size < self.long { Room::late } else { Room::long };
        self.wait_until(line, None, |state| !self.is_full_for(state, size));
    }

    /// Waits until an item of `size` bytes fits or the outbox is closed (`true`), or until
    /// `deadline` passes (`false`).
    pub(crate) fn wait_room(&self, size: usize, deadline: Option<Instant>) -> bool {
        let line = if size < self.long { Room::short } else { Room::long };
        self.wait_until(line, deadline, |state| !self.is_full_for(state, size))
    }

    /// Waits in `line` until `ready` returns true, the outbox is closed, or `deadline` passes.
    fn wait_until(
        &self,
        line: fn(&mut Room) -> &mut Line,
        deadline: Option<Instant>,
        ready: impl Fn(&State<T>) -> bool,
    ) -> bool {
        let mut timed_out = false;
        loop {
            let waiting = self.state.lock(|state| {
                if state.closed || state.finishing || ready(state) {
                    return Err(true);
                }
                if timed_out {
                    return Err(false);
                }
                Ok(signalled::join(line(&mut state.room)))
            });
            match waiting {
                Err(outcome) => return outcome,
                Ok(waiter) => timed_out = signalled::wait(waiter, deadline),
            }
        }
    }

    /// For the writer fiber: waits until there is an item, [`kick`](Self::kick) is called, or the
    /// outbox ends.
    pub(crate) fn wait(&self) {
        loop {
            let (ready, flushed) = self.state.lock(|state| {
                let ended = state.closed || state.finishing;
                if std::mem::take(&mut state.kicked) || !state.queue.is_empty() || ended {
                    return (true, Vec::new());
                }
                state.sleeper = Some(fiber_runtime::current());
                (false, state.flushed())
            });
            drop(flushed);
            if ready {
                return;
            }
            fiber_runtime::park();
        }
    }

    /// For a fiber that takes the items and has other work, too: parks once, unless an item waits.
    /// `is_written` says that all items which it has taken are sent. Returns whether an item waits.
    #[cfg(feature = "grpc")]
    pub(crate) fn wait_once(&self, is_written: bool, deadline: Option<Instant>) -> bool {
        let flushed = self.state.lock(|state| {
            if state.closed || !state.queue.is_empty() {
                return None;
            }
            state.sleeper = Some(fiber_runtime::current());
            state.has_unwritten = !is_written;
            Some(state.flushed())
        });
        if flushed.map(drop).is_some() {
            let _ = fiber_runtime::park_until(deadline);
        }
        self.state.lock(|state| {
            state.sleeper = None;
            !state.queue.is_empty()
        })
    }

    /// Waits until everything is written and the writer is idle, or the outbox is closed (`true`);
    /// or until `deadline` passes (`false`).
    pub(crate) fn wait_flushed(&self, deadline: Instant) -> bool {
        loop {
            let waiting = self.state.lock(|state| {
                if state.closed || state.is_flushed() {
                    return None;
                }
                let (sender, receiver) = oneshot::channel();
                state.flushed.push(sender);
                Some(receiver)
            });
            match waiting {
                None => return true,
                Some(receiver) => {
                    let _ = receiver.recv_until(deadline);
                    if fiber_runtime::time::now() >= deadline {
                        return false;
                    }
                }
            }
        }
    }

    /// For the fiber that sends: moves up to `max_bytes` of items (at least one, if there is one)
    /// into `items`, which is empty.
    pub(crate) fn take(&self, items: &mut Items<T>, max_bytes: usize) -> Taken {
        assert!(items.is_empty(), "{} items were taken and not sent", items.len());
        let mut waiters = None;
        let taken = self.state.lock(|state| {
            if state.closed {
                return Taken::Closed;
            }
            if state.queue.is_empty() {
                return if state.finishing { Taken::Finished } else { Taken::Nothing };
            }
            if state.short + state.long < max_bytes {
                std::mem::swap(items, &mut state.queue);
                state.short = 0;
                state.long = 0;
            } else {
                self.take_first(state, items, max_bytes);
            }
            waiters = self.waiters_if_roomy(state);
            Taken::Some
        });
        drop(waiters);
        taken
    }

    /// Moves items until they have `max_bytes` together.
    #[cold]
    fn take_first(&self, state: &mut State<T>, items: &mut Items<T>, max_bytes: usize) {
        let mut taken = 0;
        while let Some((item, size)) = state.queue.pop_front() {
            items.push_back((item, size));
            *(if size < self.long { &mut state.short } else { &mut state.long }) -= size;
            taken += size;
            if taken >= max_bytes {
                break;
            }
        }
    }

    /// Pushes do not wake the writer from now on. The caller soon sends the items itself, or calls
    /// [`release_writer`](Self::release_writer) before it waits.
    pub(crate) fn hold_writer(&self) {
        self.state.lock(|state| state.writer_held = true);
    }

    /// Ends [`hold_writer`](Self::hold_writer): the writer sends the items that still wait.
    pub(crate) fn release_writer(&self) {
        let (sleeper, flushed) = self.state.lock(|state| {
            state.writer_held = false;
            let sleeper = if state.queue.is_empty() { None } else { state.sleeper.take() };
            (sleeper, state.flushed())
        });
        wake(sleeper);
        drop(flushed);
    }

    /// Wakes the writer, although the queue may be empty: items that were taken are not sent yet.
    pub(crate) fn kick(&self) {
        wake(self.state.lock(|state| {
            state.kicked = true;
            state.sleeper.take()
        }));
    }

    /// For the writer fiber: sets how many of the bytes that it has taken are not sent yet.
    pub(crate) fn set_sending(&self, bytes: usize) {
        let waiters = self.state.lock(|state| {
            if state.sending == bytes {
                return None;
            }
            state.sending = bytes;
            self.waiters_if_roomy(state)
        });
        drop(waiters);
    }

    /// Many waiters may return at once, so they are woken only when half of the room is free again.
    #[inline]
    fn waiters_if_roomy(&self, state: &mut State<T>) -> Option<Room> {
        if state.room.is_empty() || state.queue.len() > self.max_frames / 2 {
            return None;
        }
        let mut waiters = Room::default();
        if state.short <= self.max_bytes / 2 {
            waiters.late = std::mem::take(&mut state.room.late);
            waiters.short = std::mem::take(&mut state.room.short);
        }
        if state.long + state.sending <= self.max_bytes / 2 {
            waiters.long = std::mem::take(&mut state.room.long);
        }
        Some(waiters)
    }

    /// Refuses further pushes; waiting items are still sent.
    pub(crate) fn finish(&self) {
        let (sleeper, waiters) = self.state.lock(|state| {
            state.finishing = true;
            (state.sleeper.take(), std::mem::take(&mut state.room))
        });
        wake(sleeper);
        drop(waiters);
    }

    /// Refuses further pushes, and drops the waiting items.
    pub(crate) fn close(&self) {
        let (queue, sleeper, waiters) = self.state.lock(|state| {
            state.closed = true;
            (state.short, state.long) = (0, 0);
            let waiters = (std::mem::take(&mut state.room), std::mem::take(&mut state.flushed));
            (std::mem::replace(&mut state.queue, Items::new()), state.sleeper.take(), waiters)
        });
        wake(sleeper);
        drop((queue, waiters));
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.state.lock(|state| state.closed)
    }

    /// Items and bytes that wait.
    pub(crate) fn queued(&self) -> (usize, usize) {
        self.state.lock(|state| (state.queue.len(), state.bytes()))
    }
}

impl<T> State<T> {
    /// Whether everything is written, as far as the outbox knows.
    fn is_flushed(&self) -> bool {
        self.sleeper.is_some() && self.queue.is_empty() && !self.writer_held && !self.has_unwritten
    }

    /// Returns the fibers that waited for that, if it is so.
    fn flushed(&mut self) -> Vec<oneshot::Sender<()>> {
        if self.is_flushed() { std::mem::take(&mut self.flushed) } else { Vec::new() }
    }

    fn bytes(&self) -> usize {
        self.short + self.long + self.sending
    }
}

#[inline]
fn wake(sleeper: Option<Fiber>) {
    if let Some(fiber) = sleeper {
        fiber.unpark();
    }
}

#[cfg(test)]
mod tests;
