//! The order in which calls start when more of them wait than run.
//!
//! Each call gets a fiber of its own, and the runtime starts the fiber that was spawned last first.
//! Under load, the calls of a peer that sends many would therefore delay those of a peer that sends
//! few, again and again. So once [`DIRECT`] calls wait, a new call is put into a queue of its peer.
//! Its fiber, when it starts, runs the call whose turn it is: round robin over the peers, and of
//! each peer the oldest call first. There are always as many unstarted fibers as calls in the
//! queues. So no notice is needed when a call ends, and no call waits for another one that does not
//! end.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fiber_runtime::sync::Spin;
use rustc_hash::FxHashMap;

use super::fairness::PeerKey;

/// Calls that may wait for their start before the peers take turns.
const DIRECT: usize = 128;

/// # Invariants
/// - `circle` has each peer of `waiting` once, and no queue of `waiting` is empty.
/// - There are as many [`Ticket::Next`] as jobs in all queues.
pub(super) struct Turns<J> {
    /// Fibers that were spawned and have not started. Relaxed: an estimate that guards nothing.
    unstarted: AtomicUsize,
    queues: Spin<Queues<J>>,
}

/// Calls that wait for their start: round robin over the peers, and of each peer the oldest first.
pub(super) struct Queues<J> {
    circle: VecDeque<PeerKey>,
    waiting: FxHashMap<PeerKey, VecDeque<J>>,
}

impl<J> Queues<J> {
    pub(super) fn new() -> Queues<J> {
        Queues { circle: VecDeque::new(), waiting: FxHashMap::default() }
    }

    pub(super) fn push(&mut self, peer: PeerKey, job: J) {
        let queue = self.waiting.entry(peer).or_default();
        if queue.is_empty() {
            self.circle.push_back(peer);
        }
        queue.push_back(job);
    }

    pub(super) fn pop(&mut self) -> Option<J> {
        let peer = self.circle.pop_front()?;
        let queue = self.waiting.get_mut(&peer).expect("a peer of the circle has a queue");
        let job = queue.pop_front().expect("a queue is never empty");
        if queue.is_empty() {
            self.waiting.remove(&peer);
        } else {
            self.circle.push_back(peer);
        }
        Some(job)
    }
}

/// The right of a fiber to run one call. Dropped unused, it drops one.
pub(super) struct Ticket<J> {
    turns: Arc<Turns<J>>,
    /// The call of this fiber; `None` for the call whose turn it is.
    own: Option<J>,
    used: bool,
}

impl<J> Turns<J> {
    pub(super) fn new() -> Turns<J> {
        Turns { unstarted: AtomicUsize::new(0), queues: Spin::new(Queues::new()) }
    }

    /// Whether the peers take turns now.
    pub(super) fn are_taken(&self) -> bool {
        self.unstarted.load(Ordering::Relaxed) >= DIRECT
    }

    /// Adds a call that a fiber is about to be spawned for; the fiber uses the ticket.
    pub(super) fn enter(self: &Arc<Self>, peer: PeerKey, job: J) -> Ticket<J> {
        let before = self.unstarted.fetch_add(1, Ordering::Relaxed);
        let own = if before < DIRECT {
            Some(job)
        } else {
            self.queues.lock(|queues| queues.push(peer, job));
            None
        };
        Ticket { turns: Arc::clone(self), own, used: false }
    }
}

impl<J> Ticket<J> {
    /// Returns the call to run. The fiber calls it before anything else.
    pub(super) fn redeem(mut self) -> J {
        self.take()
    }

    fn take(&mut self) -> J {
        self.used = true;
        self.turns.unstarted.fetch_sub(1, Ordering::Relaxed);
        match self.own.take() {
            Some(job) => job,
            None => self.turns.queues.lock(Queues::pop).expect("there are as many jobs as tickets"),
        }
    }
}

impl<J> Drop for Ticket<J> {
    fn drop(&mut self) {
        if !self.used {
            // The fiber never started, because the runtime stops.
            drop(self.take());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(n: u8) -> PeerKey {
        PeerKey::of([10, 0, 0, n].into())
    }

    /// Turns with as many waiting calls as start directly.
    fn under_pressure() -> (Arc<Turns<u32>>, Vec<Ticket<u32>>) {
        let turns = Arc::new(Turns::new());
        let direct = (0..DIRECT).map(|_| turns.enter(peer(0), 0)).collect();
        (turns, direct)
    }

    #[test]
    fn without_pressure_every_fiber_runs_its_own_call() {
        let turns = Arc::new(Turns::new());
        let tickets: Vec<_> = (0..100).map(|n| turns.enter(peer(n as u8 % 3), n)).collect();
        // In any order.
        for (n, ticket) in tickets.into_iter().enumerate().rev() {
            assert_eq!(ticket.redeem(), n as u32);
        }
    }

    #[test]
    fn peers_take_turns_and_the_oldest_call_of_each_is_first() {
        let (turns, _direct) = under_pressure();
        // Peer 1 sends a thousand calls, then peer 2 sends three, then peer 3 one.
        let mut tickets: Vec<_> = (0..1000).map(|n| turns.enter(peer(1), 1000 + n)).collect();
        tickets.extend((0..3).map(|n| turns.enter(peer(2), 2000 + n)));
        tickets.push(turns.enter(peer(3), 3000));
        // The runtime starts the last one first.
        let started: Vec<_> = tickets.into_iter().rev().map(Ticket::redeem).collect();
        assert_eq!(started[..9], [1000, 2000, 3000, 1001, 2001, 1002, 2002, 1003, 1004]);
        assert_eq!(started.len(), 1004);
        turns.queues.lock(|queues| assert!(queues.circle.is_empty() && queues.waiting.is_empty()));
    }

    #[test]
    fn fiber_that_never_starts_drops_one_call() {
        let (turns, direct) = under_pressure();
        let (first, second) = (turns.enter(peer(1), 1), turns.enter(peer(2), 2));
        drop(first);
        assert_eq!(second.redeem(), 2);
        drop(direct);
        assert_eq!(turns.unstarted.load(Ordering::Relaxed), 0);
        assert_eq!(turns.enter(peer(1), 7).redeem(), 7);
    }
}
