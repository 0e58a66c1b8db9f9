//! The connections to one peer, and the callers that wait for them.

use std::collections::VecDeque;
use std::time::Instant;

use fiber_runtime::sync::oneshot;

use super::{Lease, PoolConfig};
use crate::call::{Caller, Readiness};
use crate::channel::Channel;
use crate::health::ChannelState;

/// # Invariants
/// - Tickets in `waiting` rise from front to back.
/// - While callers wait, no live connection has room, except between the return of a lease and its
///   transfer to the next caller.
pub(super) struct Peer {
    pub(super) entries: Vec<Entry>,
    pub(super) waiting: VecDeque<Waiter>,
    /// Number of the last entry or waiter.
    last_number: u64,
}

pub(super) struct Entry {
    pub(super) number: u64,
    pub(super) channel: Channel,
    pub(super) leases: usize,
    pub(super) last_used: Instant,
}

pub(super) struct Waiter {
    pub(super) ticket: u64,
    pub(super) slot: oneshot::Sender<Lease>,
}

/// The properties of a connection that the choice depends on.
#[derive(Clone, Copy, Debug)]
struct View {
    fitness: Fitness,
    load: usize,
    leases: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    Healthy,
    /// Connecting, or connected and not answered yet.
    Unproven,
    Disconnected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Use(usize),
    /// Make another connection.
    Grow,
    /// All are at their limit.
    Wait,
}

/// The kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ask {
    /// A caller that never waits, and takes a channel however busy it is.
    Channel,
    Lease,
}

impl Peer {
    pub(super) fn new() -> Peer {
        Peer { entries: Vec::new(), waiting: VecDeque::new(), last_number: 0 }
    }

    pub(super) fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Removes the channels that their users have closed.
    pub(super) fn take_closed(&mut self) -> Vec<Channel> {
        self.entries.extract_if(.., |entry| entry.channel.is_closed()).map(|entry| entry.channel).collect()
    }

    pub(super) fn choose(&self, ask: Ask, config: &PoolConfig) -> Choice {
        choose(self.entries.iter().map(Entry::view), ask, config)
    }

    /// How soon a call made now can be sent.
    pub(super) fn readiness(&self) -> Readiness {
        let readiness = self.entries.iter().map(|entry| entry.channel.readiness()).min();
        // If there is no channel, a call makes one.
        readiness.unwrap_or(Readiness::Connecting)
    }

    /// Removes the channels that were unused for the idle timeout, longest first, down to the
    /// minimum. Disconnected channels become idle, too: they are not chosen while there are others.
    pub(super) fn take_idle(&mut self, now: Instant, config: &PoolConfig) -> Vec<Channel> {
        // A stream holds no handle on its channel, but counts as a call.
        let used = |entry: &&mut Entry| !entry.channel.is_unshared() || entry.channel.in_flight() > 0;
        for entry in self.entries.iter_mut().filter(used) {
            entry.last_used = now;
        }
        let mut taken = Vec::new();
        while self.entries.len() > config.min_connections_per_peer {
            let oldest = self.entries.iter().enumerate().min_by_key(|(_, entry)| entry.last_used);
            match oldest {
                Some((index, entry)) if now - entry.last_used >= config.idle_timeout => {
                    taken.push(self.entries.remove(index).channel);
                }
                _ => break,
            }
        }
        taken
    }
}

impl Entry {
    fn view(&self) -> View {
        let fitness = match (self.channel.state(), self.channel.readiness()) {
            (ChannelState::Healthy, Readiness::Ready) => Fitness::Healthy,
            (_, Readiness::Unavailable) => Fitness::Disconnected,
            _ => Fitness::Unproven,
        };
        // Calls with a lease are counted in both numbers once they are made, calls without a lease
        // in the first only.
        let load = self.channel.in_flight().max(self.leases);
        View { fitness, load, leases: self.leases }
    }
}

/// Prefers multiplexing: makes another connection only when the best one is saturated, and not to a
/// peer that does not answer on its existing ones. A caller that may wait does so for a working
/// connection, instead of failing on a disconnected one.
fn choose(views: impl IntoIterator<Item = View>, ask: Ask, config: &PoolConfig) -> Choice {
    let (mut connections, mut healthy) = (0, false);
    let mut best: Option<(usize, View)> = None;
    for (index, view) in views.into_iter().enumerate() {
        connections += 1;
        healthy |= view.fitness == Fitness::Healthy;
        let has_room = ask == Ask::Channel || view.leases < config.max_calls_per_connection;
        let better = best.is_none_or(|(_, best)| (view.fitness, view.load) < (best.fitness, best.load));
        if has_room && better {
            best = Some((index, view));
        }
    }
    let may_grow = connections == 0 || (healthy && connections < config.max_connections_per_peer);
    let best =
        best.filter(|(_, best)| ask == Ask::Channel || !healthy || best.fitness != Fitness::Disconnected);
    match best {
        Some((index, view)) if view.load < config.calls_per_connection || !may_grow => Choice::Use(index),
        _ if may_grow => Choice::Grow,
        _ => Choice::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIG: fn() -> PoolConfig = || PoolConfig {
        calls_per_connection: 10,
        max_calls_per_connection: 20,
        max_connections_per_peer: 3,
        ..PoolConfig::default()
    };

    fn healthy(load: usize) -> View {
        View { fitness: Fitness::Healthy, load, leases: load }
    }

    fn unfit(fitness: Fitness, load: usize) -> View {
        View { fitness, ..healthy(load) }
    }

    fn both(views: &[View]) -> [Choice; 2] {
        [Ask::Channel, Ask::Lease].map(|ask| choose(views.iter().copied(), ask, &CONFIG()))
    }

    #[test]
    fn connection_with_least_to_do_is_used_until_all_are_saturated() {
        assert_eq!(both(&[]), [Choice::Grow; 2]);
        assert_eq!(both(&[healthy(9)]), [Choice::Use(0); 2]);
        assert_eq!(both(&[healthy(10)]), [Choice::Grow; 2]);
        assert_eq!(both(&[healthy(10), healthy(3), healthy(5)]), [Choice::Use(1); 2]);
        assert_eq!(both(&[healthy(10), healthy(12)]), [Choice::Grow; 2]);
        assert_eq!(both(&[healthy(11), healthy(12), healthy(10)]), [Choice::Use(2); 2]);
    }

    #[test]
    fn lease_waits_at_the_hard_limit_and_a_channel_is_given_out_beyond_it() {
        let full = [healthy(20), healthy(20), healthy(20)];
        assert_eq!(both(&full), [Choice::Use(0), Choice::Wait]);
        assert_eq!(both(&full[..2]), [Choice::Grow; 2]);
        // Calls without a lease do not count for the hard limit.
        let busy = View { leases: 19, ..healthy(500) };
        assert_eq!(both(&[healthy(20), busy, healthy(20)])[1], Choice::Use(1));
    }

    #[test]
    fn peer_that_does_not_answer_gets_no_more_connections() {
        for fitness in [Fitness::Unproven, Fitness::Disconnected] {
            assert_eq!(both(&[unfit(fitness, 15)]), [Choice::Use(0); 2]);
            assert_eq!(both(&[unfit(fitness, 20)]), [Choice::Use(0), Choice::Wait]);
        }
    }

    #[test]
    fn connection_that_answers_comes_before_an_idle_one_that_does_not() {
        let (unproven, gone) = (unfit(Fitness::Unproven, 0), unfit(Fitness::Disconnected, 0));
        assert_eq!(both(&[gone, unproven, healthy(9)]), [Choice::Use(2); 2]);
        assert_eq!(both(&[gone, unproven]), [Choice::Use(1); 2]);
        // A saturated connection is preferred to one that does not answer.
        assert_eq!(both(&[gone, healthy(15)]), [Choice::Grow; 2]);
        assert_eq!(both(&[gone, gone, healthy(15)]), [Choice::Use(2); 2]);
        assert_eq!(both(&[gone, healthy(20)]), [Choice::Grow; 2]);
        assert_eq!(both(&[gone, gone, healthy(20)]), [Choice::Use(2), Choice::Wait]);
    }
}
