//! One side of a stream: the queue of received messages, and the credit in both directions.
//!
//! ```text
//!  reader fiber ── deliver, grant, finish, fail ──►  StreamCore  ◄── receive, spend ── the user's fibers
//! ```
//!
//! A message costs its bytes on the wire plus [`MESSAGE_COST`](crate::frame::credit::MESSAGE_COST),
//! so that empty messages are bounded, too. A sender may begin a message while it has any credit,
//! and pays afterwards. So credit can fall below zero by one message, and a message larger than the
//! window needs no rule of its own. A receiver grants credit again for messages that its user took
//! or refused, once it amounts to half a window.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::frame::credit::cost;
use crate::handshake::Windows;
use crate::message::Message;
use crate::signalled::Signalled;

/// The end of a stream's incoming direction: success, or an error that both directions see.
type End<E> = Result<(), E>;

/// Result of [`StreamCore::receive`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received<E> {
    /// A message. The number, if any, is the credit to grant to the sender.
    Message(Message, Option<u64>),
    /// No more messages come.
    Finished,
    Failed(E),
    TimedOut,
}

/// Result of [`StreamCore::spend`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Spent<E> {
    /// The credit is spent and the message may be sent.
    Paid,
    /// The peer has ended the call with success: it accepts no more messages.
    Finished,
    Failed(E),
    TimedOut,
}

/// The peer sent more than its credit allowed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Overdrawn;

/// Result of [`StreamCore::deliver`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Delivered {
    /// The message waits for the user.
    Kept,
    /// The message was dropped, because the user takes no more. The number, if any, is the credit
    /// to grant to the sender, which may have more messages to send.
    Dropped(Option<u64>),
}

/// # Invariants
/// - `held` is the cost of the messages in `queue`; `held + taken <= window` whenever a message is
///   begun, or the peer is at fault.
/// - After `end` is set nothing is added to `queue`; messages that still arrive count as taken.
pub(crate) struct StreamCore<E> {
    state: Signalled<State<E>>,
    window: u64,
}

struct State<E> {
    queue: VecDeque<Message>,
    held: u64,
    /// Cost of the messages that the user took and for which no credit was granted again.
    taken: u64,
    end: Option<End<E>>,
    /// The call has ended, so nothing more may be sent.
    over: bool,
    credit: i64,
}

impl<E: Clone> StreamCore<E> {
    /// Makes a stream: `window` is the credit that the peer starts with, `credit` that of this
    /// side.
    pub(crate) fn new(window: u64, credit: u64) -> StreamCore<E> {
        let credit = i64::try_from(credit).unwrap_or(i64::MAX);
        let state = State { queue: VecDeque::new(), held: 0, taken: 0, end: None, over: false, credit };
        StreamCore { state: Signalled::new(state), window }
    }

    /// Adds a message that arrived. Messages after the end are dropped.
    pub(crate) fn deliver(&self, message: Message) -> Result<Delivered, Overdrawn> {
        let message = message.compact();
        self.state.update_if(|state| {
            if !state.has_room(self.window) {
                return (Err(Overdrawn), false);
            }
            let is_kept = state.end.is_none();
            (Ok(state.add(message, self.window)), is_kept)
        })
    }

    /// As [`deliver`](Self::deliver), also beyond the window.
    #[cfg(feature = "grpc")]
    pub(crate) fn deliver_anyway(&self, message: Message) -> Delivered {
        let message = message.compact();
        self.state.update(|state| state.add(message, self.window))
    }

    /// Whether [`deliver`](Self::deliver) would take a message. If not, a later
    /// [`receive`](Self::receive) returns credit to grant.
    #[cfg(feature = "grpc")]
    pub(crate) fn has_room(&self) -> bool {
        self.state.read(|state| state.has_room(self.window))
    }

    /// Called when the peer grants more credit.
    pub(crate) fn grant(&self, credit: u64) {
        let credit = i64::try_from(credit).unwrap_or(i64::MAX);
        self.state.update(|state| state.credit = state.credit.saturating_add(credit));
    }

    /// Called when the peer sends no more messages. With `over` it accepts none either.
    pub(crate) fn finish(&self, over: bool) {
        self.state.update(|state| {
            state.end.get_or_insert(Ok(()));
            state.over |= over;
        });
    }

    /// Ends both directions with an error, which the user receives after the waiting messages.
    pub(crate) fn finish_with(&self, error: E) {
        self.state.update(|state| {
            if !state.over {
                state.end = Some(Err(error));
                state.over = true;
            }
        });
    }

    /// Ends both directions with an error. Waiting messages are dropped; returns their cost.
    pub(crate) fn fail(&self, error: E) -> u64 {
        let (dropped, held) = self.state.update(|state| {
            // A call that has ended with success does not fail afterwards.
            if !(state.over && matches!(state.end, Some(Ok(())))) {
                state.end = Some(Err(error));
                state.over = true;
                return (std::mem::take(&mut state.queue), std::mem::take(&mut state.held));
            }
            (VecDeque::new(), 0)
        });
        drop(dropped);
        held
    }

    /// Called when the user takes no more messages: waiting messages are dropped. Returns their
    /// cost, and the credit to grant to the sender if it waits for that or soon will.
    pub(crate) fn close(&self) -> (u64, Option<u64>) {
        let (dropped, held, grant) = self.state.update(|state| {
            let held = std::mem::take(&mut state.held);
            state.taken += held;
            let grant = if state.end.is_none() { state.due(self.window / 2) } else { None };
            state.end.get_or_insert(Ok(()));
            (std::mem::take(&mut state.queue), held, grant)
        });
        drop(dropped);
        (held, grant)
    }

    /// Waits for the next message.
    pub(crate) fn receive(&self, deadline: Option<Instant>) -> Received<E> {
        let found = self.state.wait(deadline, |state| {
            if let Some(message) = state.queue.pop_front() {
                let paid = cost(message.payload.len());
                state.held -= paid;
                state.taken += paid;
                let grant = if state.end.is_none() { state.due(self.window / 2) } else { None };
                return Some(Received::Message(message, grant));
            }
            match &state.end {
                None => None,
                Some(Ok(())) => Some(Received::Finished),
                Some(Err(error)) => Some(Received::Failed(error.clone())),
            }
        });
        found.unwrap_or(Received::TimedOut)
    }

    /// Waits until there is a message or the end. Returns false at `deadline`.
    pub(crate) fn wait_readable(&self, deadline: Instant) -> bool {
        self.state
            .wait(Some(deadline), |state| (!state.queue.is_empty() || state.end.is_some()).then_some(()))
            .is_some()
    }

    /// Waits until a message may be begun, and spends its cost.
    pub(crate) fn spend(&self, cost: u64, deadline: Option<Instant>) -> Spent<E> {
        let found = self.state.wait(deadline, |state| {
            if let Some(outcome) = state.sending_is_over() {
                return Some(outcome);
            }
            (state.credit > 0).then(|| {
                state.credit = state.credit.saturating_sub_unsigned(cost);
                Spent::Paid
            })
        });
        found.unwrap_or(Spent::TimedOut)
    }

    /// Returns how the call ended, if it has.
    pub(crate) fn outcome(&self) -> Option<End<E>> {
        self.state.read(|state| if state.over { state.end.clone() } else { None })
    }
}

impl<E: Clone> State<E> {
    /// The peer may begin a message while it has any credit.
    fn has_room(&self, window: u64) -> bool {
        self.held + self.taken < window.max(1) || self.over
    }

    fn add(&mut self, message: Message, window: u64) -> Delivered {
        let cost = cost(message.payload.len());
        if self.end.is_some() {
            self.taken += cost;
            return Delivered::Dropped(self.due(window / 2));
        }
        self.held += cost;
        self.queue.push_back(message);
        Delivered::Kept
    }

    /// Returns the credit to grant again if it is at least `least`, unless the sender has ended the
    /// call.
    fn due(&mut self, least: u64) -> Option<u64> {
        (!self.over && self.taken >= least).then(|| std::mem::take(&mut self.taken))
    }

    fn sending_is_over(&self) -> Option<Spent<E>> {
        match (&self.end, self.over) {
            (Some(Err(error)), _) => Some(Spent::Failed(error.clone())),
            (_, true) => Some(Spent::Finished),
            _ => None,
        }
    }
}

/// The credit that all streams of a connection share, in both directions.
///
/// # Invariants
/// - `held` is the cost of the messages that have begun to arrive and for which no credit was
///   granted again. A message may begin only while `held` is below the window, or the peer is at
///   fault. So this side holds no more than the window and one message, however many streams the
///   peer opens.
pub(crate) struct ConnectionFlow {
    credit: Signalled<Shared>,
    window: u64,
    held: AtomicU64,
    /// Cost of messages that were taken or dropped, in any stream, and for which no credit was
    /// granted again.
    taken: AtomicU64,
}

struct Shared {
    credit: i64,
    closed: bool,
}

impl ConnectionFlow {
    pub(crate) fn new(own: Windows, peer: Windows) -> ConnectionFlow {
        let credit = i64::try_from(peer.connection).unwrap_or(i64::MAX);
        ConnectionFlow {
            credit: Signalled::new(Shared { credit, closed: false }),
            window: own.connection,
            held: AtomicU64::new(0),
            taken: AtomicU64::new(0),
        }
    }

    /// Waits until a message of any stream may be begun, and spends its cost. `false` once
    /// `deadline` has passed or the connection has ended.
    pub(crate) fn spend(&self, cost: u64, deadline: Option<Instant>) -> bool {
        self.spend_unless(cost, deadline, || false)
    }

    /// As [`spend`](Self::spend); also `false` if `gives_up` returns true instead of a wait. Call
    /// [`wake`](Self::wake) when its answer changes.
    pub(crate) fn spend_unless(
        &self,
        cost: u64,
        deadline: Option<Instant>,
        gives_up: impl Fn() -> bool,
    ) -> bool {
        let paid = self.credit.wait(deadline, |shared| {
            if shared.closed {
                return Some(false);
            }
            if shared.credit <= 0 {
                return gives_up().then_some(false);
            }
            shared.credit = shared.credit.saturating_sub_unsigned(cost);
            Some(true)
        });
        paid.unwrap_or(false)
    }

    /// Wakes the senders that wait for credit.
    pub(crate) fn wake(&self) {
        self.credit.update(|_| ());
    }

    pub(crate) fn grant(&self, credit: u64) {
        let credit = i64::try_from(credit).unwrap_or(i64::MAX);
        self.credit.update(|shared| shared.credit = shared.credit.saturating_add(credit));
    }

    /// Called when the connection has ended: all waits for credit end.
    pub(crate) fn close(&self) {
        self.credit.update(|shared| shared.closed = true);
    }

    /// Whether [`arrive`](Self::arrive) would take a message. If not, a later [`take`](Self::take)
    /// returns credit to grant.
    #[cfg(feature = "grpc")]
    pub(crate) fn has_room(&self) -> bool {
        self.held.load(Ordering::Relaxed) < self.window.max(1)
    }

    /// Called when a message begins to arrive.
    pub(crate) fn arrive(&self, cost: u64) -> Result<(), Overdrawn> {
        // Relaxed here and below: only the sums count.
        let before = self.held.fetch_add(cost, Ordering::Relaxed);
        if before < self.window.max(1) { Ok(()) } else { Err(Overdrawn) }
    }

    /// Called when the peer has cancelled a message that had begun to arrive; it takes its credit
    /// back itself.
    pub(crate) fn forget(&self, cost: u64) {
        self.held.fetch_sub(cost, Ordering::Relaxed);
    }

    /// Called when a message was taken or dropped. The number, if any, is the credit to grant to
    /// the peer.
    pub(crate) fn take(&self, cost: u64) -> Option<u64> {
        // Relaxed: only the sum counts, and the fiber that resets it sends the amount that it
        // found.
        let taken = self.taken.fetch_add(cost, Ordering::Relaxed) + cost;
        if taken < self.window / 2 {
            return None;
        }
        let due = self.taken.swap(0, Ordering::Relaxed);
        self.held.fetch_sub(due, Ordering::Relaxed);
        (due > 0).then_some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::credit::MESSAGE_COST;

    fn message(bytes: usize) -> Message {
        Message { payload: vec![0; bytes].into(), compression: 0, original_size: 0 }
    }

    fn now() -> Option<Instant> {
        Some(fiber_runtime::time::now())
    }

    #[test]
    fn messages_come_out_in_order_and_then_the_end() {
        let stream = StreamCore::<&str>::new(1000, 0);
        for bytes in [1, 2] {
            assert_eq!(stream.deliver(message(bytes)), Ok(Delivered::Kept));
        }
        stream.finish(false);
        assert_eq!(stream.deliver(message(3)), Ok(Delivered::Dropped(None)), "nothing comes after the end");
        assert_eq!(stream.receive(now()), Received::Message(message(1), None));
        assert_eq!(stream.receive(now()), Received::Message(message(2), None));
        assert_eq!(stream.receive(now()), Received::Finished);
    }

    #[test]
    fn peer_that_overdraws_its_window_is_found_out() {
        let stream = StreamCore::<&str>::new(1000, 0);
        assert_eq!(stream.deliver(message(5000)), Ok(Delivered::Kept), "one message may go over the window");
        assert_eq!(stream.deliver(message(0)), Err(Overdrawn));
    }

    #[test]
    fn empty_messages_use_up_the_window_as_well() {
        let stream = StreamCore::<&str>::new(10 * MESSAGE_COST, 0);
        let taken = std::iter::repeat_with(|| stream.deliver(message(0))).take_while(Result::is_ok).count();
        assert_eq!(taken, 10);
    }

    #[test]
    fn what_is_taken_is_granted_again_by_halves_of_the_window() {
        let stream = StreamCore::<&str>::new(1000, 0);
        let mut granted = 0;
        for _ in 0..100 {
            assert_eq!(stream.deliver(message(136)), Ok(Delivered::Kept), "the peer has credit again");
            if let Received::Message(_, Some(grant)) = stream.receive(now()) {
                assert!(grant >= 500, "{grant} is not worth a frame");
                granted += grant;
            }
        }
        assert!(granted >= 100 * 200 - 500, "{granted} of 20,000");
    }

    #[test]
    fn sender_pays_waits_and_goes_on_when_it_is_granted() {
        let stream = StreamCore::<&str>::new(0, 100);
        assert_eq!(stream.spend(5000, now()), Spent::Paid, "any credit is enough to begin");
        assert_eq!(stream.spend(1, now()), Spent::TimedOut);
        stream.grant(4900);
        assert_eq!(stream.spend(1, now()), Spent::TimedOut, "zero is not enough");
        stream.grant(1);
        assert_eq!(stream.spend(1, now()), Spent::Paid);
    }

    #[test]
    fn sender_does_not_wait_for_a_user_that_takes_no_more() {
        let stream = StreamCore::<&str>::new(1000, 0);
        assert_eq!(stream.deliver(message(936)), Ok(Delivered::Kept));
        assert_eq!(stream.close(), (1000, Some(1000)), "the window is free again");
        let granted = (0..100).map(|_| match stream.deliver(message(136)) {
            Ok(Delivered::Dropped(grant)) => grant.unwrap_or(0),
            other => panic!("{other:?}"),
        });
        assert!(granted.sum::<u64>() >= 100 * 200 - 500);
        stream.finish(true);
        assert_eq!(
            stream.deliver(message(936)),
            Ok(Delivered::Dropped(None)),
            "a call that is over needs no credit"
        );
    }

    #[test]
    fn a_failure_ends_the_waits_of_both_directions() {
        let stream = StreamCore::new(1000, 0);
        assert_eq!(stream.deliver(message(36)), Ok(Delivered::Kept));
        assert_eq!(stream.fail("gone"), 100);
        assert_eq!(stream.receive(now()), Received::Failed("gone"));
        assert_eq!(stream.spend(1, now()), Spent::Failed("gone"));
    }

    #[test]
    fn end_in_order_is_not_overwritten_by_a_failure() {
        let stream = StreamCore::new(1000, 10);
        assert_eq!(stream.deliver(message(1)), Ok(Delivered::Kept));
        stream.finish(true);
        assert_eq!(stream.fail("the connection ended later"), 0);
        assert_eq!(stream.receive(now()), Received::Message(message(1), None));
        assert_eq!(stream.receive(now()), Received::Finished);
        assert_eq!(stream.spend(1, now()), Spent::Finished);
    }

    #[test]
    fn connection_returns_credit_by_halves_of_its_window_and_none_after_its_end() {
        let own = Windows { stream: 1, connection: 1000 };
        let flow = ConnectionFlow::new(own, Windows { stream: 1, connection: 10 });
        assert_eq!(flow.arrive(500), Ok(()));
        assert_eq!(flow.take(499), None);
        assert_eq!(flow.take(1), Some(500));
        assert!(flow.spend(11, now()));
        assert!(!flow.spend(1, now()));
        flow.close();
        assert!(!flow.spend(1, None), "it does not wait for ever");
    }

    #[test]
    fn messages_of_all_streams_together_stay_within_the_window_and_one() {
        let own = Windows { stream: 1000, connection: 1000 };
        let flow = ConnectionFlow::new(own, own);
        assert_eq!(flow.arrive(999), Ok(()));
        assert_eq!(flow.arrive(5000), Ok(()), "it was begun while there was room");
        assert_eq!(flow.arrive(1), Err(Overdrawn));
        let flow = ConnectionFlow::new(own, own);
        assert_eq!(flow.arrive(5000), Ok(()));
        flow.forget(5000);
        assert_eq!(flow.arrive(5000), Ok(()), "what was broken off is not held");
        assert_eq!(flow.take(5000), Some(5000));
        assert_eq!(flow.arrive(1), Ok(()), "nor what was granted again");
    }
}
