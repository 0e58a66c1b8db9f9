//! The state of a channel, behind its lock: the values, the waiters and their notifications.

use super::queue::Queue;
use crate::sync::wait::{WaitList, Wakes, Wakeup};

/// # Invariants
/// Senders wait only while the queue is full, and receivers only while every queued value is
/// reserved. If receivers wait, each queued value has been announced to a receiver that has been
/// woken. A value that is handed over directly is in no queue.
pub(super) struct State<T> {
    pub(super) queue: Queue<T>,
    pub(super) capacity: usize,
    pub(super) senders: usize,
    pub(super) receivers: usize,
    /// The receivers are gone or want no more.
    pub(super) closed: bool,
    /// The number of queued values that are reserved for woken receivers, which had lost an earlier
    /// value to a newcomer.
    pub(super) promised: usize,
    /// The room that is reserved for senders which have been granted it, and have not sent their
    /// values yet.
    pub(super) granted: usize,
    pub(super) sending: WaitList<Offer<T>>,
    pub(super) receiving: WaitList<Want<T>>,
}

/// The entry of a waiting sender in the queue. A sender that is notified before its offer was
/// accepted was refused.
#[derive(Default)]
pub(super) enum Offer<T> {
    /// The sender's value; the receiver that makes room moves it into the queue.
    Value(T),
    /// A request for room. The value stays with the sender, which may yet do something else
    /// (`select!`).
    #[default]
    Room,
    /// The value was taken, or room is kept for it.
    Accepted,
}

/// The entry of a waiting receiver in the queue.
pub(super) enum Want<T> {
    /// The receiver wants the next value directly from its sender.
    Value,
    /// A sender has handed this value to the receiver.
    Handed(T),
    /// The receiver wants to be notified that a value is there. The value stays in the queue,
    /// because the receiver may still choose another arm (`select!`).
    News(Turn),
}

impl<T> Default for Want<T> {
    /// Returns the request of a newly arrived receiver that may still choose another arm.
    fn default() -> Self {
        Want::News(Turn::default())
    }
}

/// The state of a receiver that waits to be notified of a value.
#[derive(Clone, Copy, Default)]
pub(super) struct Turn {
    /// It was woken before and came too late: a newcomer had taken the value.
    pub(super) passed_over: bool,
    /// One of the queued values is kept for it.
    pub(super) promised: bool,
}

impl<T> State<T> {
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.queue.len() + self.granted >= self.capacity
    }

    /// How many values any receiver may take.
    #[inline]
    pub(super) fn available(&self) -> usize {
        self.queue.len() - self.promised
    }

    /// Whether the channel is closed and has no values left.
    #[inline]
    pub(super) fn is_drained(&self) -> bool {
        self.queue.is_empty() && (self.senders == 0 || self.closed)
    }

    /// Hands a value to the first receiver, or queues it; there is room.
    #[inline(always)]
    pub(super) fn put(&mut self, value: T) -> Option<Wakeup> {
        if let Some(want @ Want::Value) = self.receiving.front() {
            *want = Want::Handed(value);
            return self.receiving.notify_front();
        }
        self.queue.push(value);
        self.announce()
    }

    /// Gives an unreserved value to the first receiver, or notifies that receiver. A receiver that
    /// has lost a value to a newcomer before gets this one reserved, so that it does not starve.
    pub(super) fn announce(&mut self) -> Option<Wakeup> {
        match self.receiving.front()? {
            want @ Want::Value => *want = Want::Handed(self.queue.pop().expect("a value is available")),
            Want::News(turn) if turn.passed_over => {
                turn.promised = true;
                self.promised += 1;
            }
            Want::News(_) => {}
            Want::Handed(_) => unreachable!("a receiver with a value does not wait"),
        }
        self.receiving.notify_front()
    }

    /// Takes up to `max` values, in order, and lets waiting senders fill the room.
    #[inline(never)]
    pub(super) fn take(&mut self, max: usize, wakes: &mut Wakes, mut out: impl FnMut(T)) -> usize {
        let count = self.available().min(max);
        for _ in 0..count {
            out(self.queue.pop().expect("a value is there for each that is available"));
        }
        self.admit(wakes);
        // Other receivers may wait although the channel is closed, because the last values were
        // reserved. They are woken when those are gone.
        if self.is_drained() {
            self.receiving.notify_all(wakes);
        }
        count
    }

    /// Fills the room there is from the senders that wait, in order.
    #[inline]
    pub(super) fn admit(&mut self, wakes: &mut Wakes) {
        while !self.is_full() {
            let Some(offer) = self.sending.front() else { return };
            match std::mem::replace(offer, Offer::Accepted) {
                Offer::Value(value) => {
                    wakes.push(self.sending.notify_front());
                    wakes.push(self.put(value));
                }
                Offer::Room => {
                    self.granted += 1;
                    wakes.push(self.sending.notify_front());
                }
                Offer::Accepted => unreachable!("a sender whose offer was accepted does not wait"),
            }
        }
    }

    /// Called when a notified receiver leaves without taking anything. Another receiver gets the
    /// value that it was given or promised. A value that is put back is the oldest.
    pub(super) fn pass_on(&mut self, want: &mut Want<T>, wakes: &mut Wakes) {
        match std::mem::replace(want, Want::Value) {
            Want::Handed(value) => self.queue.push_front(value),
            Want::News(Turn { promised: true, .. }) => self.promised -= 1,
            Want::News(_) | Want::Value => {}
        }
        if self.available() > 0 {
            wakes.push(self.announce());
            self.admit(wakes);
        }
    }

    /// Takes no more values.
    pub(super) fn close(&mut self, wakes: &mut Wakes) {
        self.closed = true;
        self.sending.notify_all(wakes);
        self.receiving.notify_all(wakes);
    }
}
