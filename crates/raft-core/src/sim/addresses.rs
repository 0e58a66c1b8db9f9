//! Where the nodes of a simulated cluster are, and what each of them knows about that.
//!
//! A node starts with the addresses that all nodes had when it was set up, or when it last moved.
//! It learns others from the probes of its peers, by the rules that `RpcTransport` uses. A message
//! is dropped unless its sender knows the present address of the receiver.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Instant;

use crate::core::NodeId;
use crate::replica::addresses::{AddressBook, Probe};

/// The number of moves of a node.
type Address = u64;

/// See the module's documentation.
pub(super) struct Addresses(Mutex<BTreeMap<NodeId, Node>>);

struct Node {
    address: Address,
    configuration: Vec<(NodeId, Address)>,
    book: AddressBook<Address>,
}

impl Addresses {
    pub(super) fn new(ids: &[NodeId]) -> Addresses {
        let configuration: Vec<_> = ids.iter().map(|id| (*id, 0)).collect();
        let node = || Node { address: 0, configuration: configuration.clone(), book: AddressBook::new() };
        Addresses(Mutex::new(ids.iter().map(|id| (*id, node())).collect()))
    }

    /// Lets a node forget what it has learnt.
    pub(super) fn restart(&self, id: NodeId) {
        self.with_node(id, |node| {
            node.book = AddressBook::new();
            for &(peer, address) in &node.configuration {
                node.book.configure(peer, address);
            }
        });
    }

    /// Gives a stopped node a new address, and a configuration with the present addresses.
    pub(super) fn move_node(&self, id: NodeId) {
        self.with_node(id, |node| node.address += 1);
        let present = self.with_all(|nodes| nodes.iter().map(|(id, node)| (*id, node.address)).collect());
        self.with_node(id, |node| node.configuration = present);
    }

    /// Whether `from` knows the present address of `to`.
    pub(super) fn knows(&self, from: NodeId, to: NodeId) -> bool {
        self.with_all(|nodes| {
            nodes.get(&to).is_some_and(|node| nodes[&from].book.addresses(to).contains(&node.address))
        })
    }

    /// Lets `from` probe `to`. `is_connected` says whether both run, and the link is whole.
    pub(super) fn probe(&self, from: NodeId, to: NodeId, is_connected: bool, now: Instant) {
        let arrives = is_connected && self.knows(from, to);
        if arrives {
            let address = self.with_node(from, |node| node.address);
            self.with_node(to, |node| node.book.learn(from, &[address], now));
        }
        let probe = if arrives { Probe::Answered } else { Probe::Silent };
        self.with_node(from, |node| node.book.note_probe(to, probe, now));
    }

    fn with_node<T>(&self, id: NodeId, work: impl FnOnce(&mut Node) -> T) -> T {
        self.with_all(|nodes| work(nodes.get_mut(&id).expect("the node belongs to the cluster")))
    }

    fn with_all<T>(&self, work: impl FnOnce(&mut BTreeMap<NodeId, Node>) -> T) -> T {
        work(&mut self.0.lock().expect("nothing panics while it holds the addresses"))
    }
}
