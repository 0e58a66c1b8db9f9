//! `SubscriberCounts`: what the leader knows of the subscribers of all nodes. It is no part of the
//! state.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_protocol::command::events::{Events, Topic};

use crate::hash::HashMap;

#[derive(Default)]
pub struct SubscriberCounts {
    /// The keyspace notifications that are on.
    pub events: Events,
    /// Rises whenever counts are lost that the nodes must report again.
    round: u64,
    /// The last round for which they have done so.
    pub settled_round: u64,
    /// For each topic and name: the subscribers of each node, by its registration.
    subscribers: [HashMap<Bytes, BTreeMap<u64, u64>>; Topic::ALL.len()],
}

impl SubscriberCounts {
    pub fn round(&self) -> u64 {
        self.round
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.settled_round >= self.round
    }

    /// Begins a round.
    pub fn unsettle(&mut self) {
        self.round += 1;
    }

    /// Removes the subscribers of all nodes, and begins a round.
    pub fn clear(&mut self) {
        self.subscribers = Default::default();
        self.unsettle();
    }

    pub fn set(&mut self, registration: u64, topic: Topic, name: &[u8], count: u64) {
        let names = &mut self.subscribers[topic as usize];
        let nodes = names.entry(Bytes::copy_from_slice(name)).or_default();
        if count > 0 {
            nodes.insert(registration, count)
        } else {
            nodes.remove(&registration)
        };
        if nodes.is_empty() {
            names.remove(name);
        }
    }

    /// Removes the subscribers of a node.
    pub fn forget(&mut self, registration: u64) {
        for names in &mut self.subscribers {
            names.retain(|_, nodes| {
                nodes.remove(&registration);
                !nodes.is_empty()
            });
        }
    }

    pub(crate) fn count(&self, topic: Topic, name: &[u8]) -> u64 {
        self.subscribers[topic as usize].get(name).map_or(0, |nodes| nodes.values().sum())
    }

    /// The names that have subscribers, in no order.
    pub(crate) fn names(&self, topic: Topic) -> impl ExactSizeIterator<Item = &Bytes> {
        self.subscribers[topic as usize].keys()
    }
}
