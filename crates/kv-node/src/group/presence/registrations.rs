//! `Registrations`: the nodes that have blocked clients or subscribers, and whether they are alive.
//!
//! Their time is counted in ticks. A tick waits for the executor and for the log as a renewal does,
//! so a busy leader ends no registration and no offer.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use kv_protocol::command::random;
use kv_store::keyspace::receipts::Receipts;
use raft_core::core::NodeId;

/// Pause between two ticks.
pub(in crate::group) const TICK: Duration = Duration::from_millis(100);

/// Ticks without a request after which a registration ends. It ends sooner if the connection to its
/// node is broken. Four round trips are added to these limits and to the next two.
const REGISTRATION_TICKS: u64 = 30;
const LOST_TICKS: u64 = 5;

/// Ticks after which an unclaimed element goes to the next client.
const OFFER_TICKS: u64 = 10;

/// A claim that has waited longer for earlier ones does not show that its node is alive.
const CLAIM_TICKS: u64 = 1;

/// What the leader holds for the clients of all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) registrations: usize,
    pub(crate) waiters: usize,
}

#[derive(Default)]
pub(super) struct Registrations {
    all: BTreeMap<u64, Registration>,
    own_base: u64,
    now: u64,
    /// Four round trips, in ticks.
    slack: u64,
}

struct Registration {
    node: NodeId,
    /// See [`Receipts::base`].
    base: u64,
    /// Its node takes answers that have the source of their elements.
    keeps_sources: bool,
    /// The tick of its last request.
    renewed: u64,
    /// It has missed an offer, and sent nothing since.
    is_unresponsive: bool,
    /// The index and the request ID of each event that the node may lack, until its next poll.
    news: VecDeque<[u64; 2]>,
}

impl Registrations {
    pub(super) fn new(own_base: u64) -> Registrations {
        Registrations { own_base, ..Registrations::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn now(&self) -> u64 {
        self.now
    }

    pub(super) fn has(&self, id: u64) -> bool {
        self.all.contains_key(&id)
    }

    fn get_mut(&mut self, id: u64) -> &mut Registration {
        self.all.get_mut(&id).unwrap_or_else(|| panic!("lease {id} has ended"))
    }

    pub(super) fn open(&mut self, node: NodeId, base: u64, keeps_sources: bool) -> u64 {
        let id = random::any() >> 1 | 1;
        self.all.insert(
            id,
            Registration {
                node,
                base,
                keeps_sources,
                renewed: self.now,
                is_unresponsive: false,
                news: VecDeque::new(),
            },
        );
        id
    }

    pub(super) fn renew(&mut self, id: u64) {
        let now = self.now;
        let registration = self.get_mut(id);
        registration.renewed = now;
        registration.is_unresponsive = false;
    }

    pub(super) fn remove(&mut self, id: u64) {
        let removed = self.all.remove(&id);
        assert!(removed.is_some(), "registration {id} ends twice");
    }

    /// Whether its node is the leader.
    pub(super) fn is_own(&self, id: u64) -> bool {
        self.all[&id].base == self.own_base
    }

    /// Whether its node is the leader, or has forwarded the batch with the request ID `forwarded`.
    pub(super) fn is_alive(&self, id: u64, forwarded: u64) -> bool {
        let base = self.all[&id].base;
        base == self.own_base || Receipts::has_issued(base, forwarded)
    }

    pub(super) fn keeps_sources(&self, id: u64) -> bool {
        self.all[&id].keeps_sources
    }

    pub(super) fn is_unresponsive(&self, id: u64) -> bool {
        self.all[&id].is_unresponsive
    }

    pub(super) fn note_missed_offer(&mut self, id: u64, offered: u64) {
        let registration = self.get_mut(id);
        registration.is_unresponsive = registration.renewed <= offered + OFFER_TICKS / 2;
    }

    pub(super) fn note_news(&mut self, id: u64, index: u64, request_id: u64) {
        self.get_mut(id).news.push_back([index, request_id]);
    }

    /// Drops the news up to the entry `known`, and returns the rest.
    pub(super) fn news_after(&mut self, id: u64, known: u64) -> impl Iterator<Item = [u64; 2]> {
        let news = &mut self.get_mut(id).news;
        news.retain(|[index, _]| *index > known);
        news.iter().copied()
    }

    /// Counts a tick, and returns the registrations that have expired.
    pub(super) fn tick(&mut self, round_trip: Duration, lost: &[NodeId]) -> Vec<u64> {
        self.now += 1;
        self.slack = (4 * round_trip.as_millis() / TICK.as_millis()) as u64;
        let limit = |registration: &Registration| {
            if lost.contains(&registration.node) { LOST_TICKS } else { REGISTRATION_TICKS }
        };
        self.all.iter().filter(|(_, it)| self.is_older(it.renewed, limit(it))).map(|(id, _)| *id).collect()
    }

    pub(super) fn has_offer_expired(&self, tick: u64) -> bool {
        self.is_older(tick, OFFER_TICKS)
    }

    pub(super) fn has_claim_expired(&self, tick: u64) -> bool {
        self.is_older(tick, CLAIM_TICKS)
    }

    fn is_older(&self, tick: u64, limit: u64) -> bool {
        self.now - tick > limit + self.slack
    }
}
