//! `AddressBook` decides where a node looks for each of its peers. It is pure: `RpcTransport` and
//! the simulator report facts to it, and connect to the addresses that it returns.
//!
//! Messages are one-way, so a node needs the address of a leader or a candidate to answer it. The
//! log cannot supply that address: the node may lack exactly the entry that names the sender. So
//! each node advertises its addresses to its peers, and they *learn* them.
//!
//! | address | comes from | is removed |
//! |---|---|---|
//! | recorded | the list of members | with the member |
//! | configured | the application, at the start | with the member |
//! | confirmed | the application, which has found the node there | by a new recorded one, or by silence as a learnt one |
//! | learnt | the node itself | by its next ones, or after [`SILENCE_TIMEOUT`] unless it is a member |
//!
//! The addresses are tried in this order. If another process answers at one, the next one becomes
//! the first. A learnt address therefore takes no traffic from a node that answers.
//!
//! Nodes advertise their addresses with the probes that measure the round trip. An address in each
//! message would cost every write, and would not find a learner that has moved, which sends nothing
//! unasked. The agent confirms which process has a member's data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::core::{MAX_MEMBERS, Member, Membership, NodeId};

/// Most learnt addresses of one node. Further ones are ignored.
pub(crate) const MAX_LEARNT: usize = 4;

/// The learnt addresses of a node that is no member are removed when it was silent for this time.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// The addresses of all nodes that one node knows.
///
/// # Invariants
/// Each entry has an address. With [`MAX_MEMBERS`] entries, only members are learnt.
pub(crate) struct AddressBook<A> {
    entries: BTreeMap<NodeId, Entry<A>>,
    members: BTreeSet<NodeId>,
}

/// The outcome of a probe, which asks the process at the other end of a connection who it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// The expected node has answered.
    Answered,
    /// Another process has answered.
    Refused,
    /// There is no connection, or no answer.
    Silent,
}

/// What a change of the book means for the connections to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Connections {
    /// A connection stays if the node still has its address.
    Stay,
    /// A connection stays only if it leads to the first address.
    Move,
}

struct Entry<A> {
    recorded: Option<A>,
    configured: Option<A>,
    confirmed: Option<A>,
    learnt: Vec<A>,
    /// The address that is tried first, if the entry still has it.
    first: Option<A>,
    /// When the node has last advertised its addresses or answered a probe.
    heard_at: Option<Instant>,
    /// Whether the node has answered the last probe.
    answers: bool,
}

impl<A: Clone + PartialEq> AddressBook<A> {
    pub(crate) fn new() -> AddressBook<A> {
        AddressBook { entries: BTreeMap::new(), members: BTreeSet::new() }
    }

    /// Returns the addresses of a node, in the order in which they are tried.
    pub(crate) fn addresses(&self, id: NodeId) -> Vec<A> {
        self.entries.get(&id).map(Entry::addresses).unwrap_or_default()
    }

    /// Returns all addresses, each with whether it is the configured one of its node.
    pub(crate) fn all(&self) -> impl Iterator<Item = (NodeId, &A, bool)> {
        self.entries
            .iter()
            .flat_map(|(id, entry)| entry.all().map(|it| (*id, it, entry.configured.as_ref() == Some(it))))
    }

    /// Replaces all addresses of a node.
    pub(crate) fn configure(&mut self, id: NodeId, address: A) {
        *self.entry(id) = Entry { configured: Some(address), ..Entry::new() };
    }

    /// Notes that a node is a member, for which the list has `address`.
    pub(crate) fn record(&mut self, member: &Member, address: Option<A>) -> Connections {
        self.members.insert(member.id);
        let Some(address) = address else { return Connections::Stay };
        let entry = self.entry(member.id);
        if entry.recorded.as_ref() == Some(&address) {
            return Connections::Stay;
        }
        entry.recorded = Some(address);
        entry.confirmed = None;
        entry.first = None;
        Connections::Move
    }

    /// Removes the recorded and configured addresses of the nodes that are not in `members`.
    /// Returns these nodes.
    pub(crate) fn keep(&mut self, members: &Membership) -> Vec<NodeId> {
        self.members.retain(|id| members.get(*id).is_some());
        let others: Vec<NodeId> =
            self.entries.keys().copied().filter(|id| members.get(*id).is_none()).collect();
        for &id in &others {
            let entry = self.entry(id);
            entry.recorded = None;
            entry.configured = None;
            self.remove_if_empty(id);
        }
        others
    }

    /// Takes the addresses that a node advertises. Returns whether one of them is new.
    ///
    /// While the node answers, they are ignored: they may come from a second process with its ID.
    /// But a process at the recorded or configured address ends the use of learnt ones.
    pub(crate) fn learn(&mut self, id: NodeId, addresses: &[A], now: Instant) -> bool {
        if addresses.is_empty() || !self.has_room_for(id) {
            return false;
        }
        let entry = self.entry(id);
        entry.heard_at = Some(now);
        let is_at_home = entry.recorded.iter().chain(&entry.configured).any(|known| *known == addresses[0]);
        if entry.answers && !is_at_home {
            return false;
        }
        let before = entry.addresses();
        entry.learnt = addresses.iter().take(MAX_LEARNT).cloned().collect();
        entry.learnt.iter().any(|address| !before.contains(address))
    }

    /// Takes an address at which the application has found a node. It is tried first, and replaces
    /// the configured and the learnt ones.
    pub(crate) fn confirm(&mut self, id: NodeId, address: A, now: Instant) -> Connections {
        if !self.has_room_for(id) {
            return Connections::Stay;
        }
        let entry = self.entry(id);
        if let Some(configured) = &mut entry.configured {
            configured.clone_from(&address);
        }
        entry.confirmed = Some(address.clone());
        entry.learnt.clear();
        entry.first = Some(address);
        entry.heard_at = Some(now);
        Connections::Move
    }

    /// Takes the outcome of a probe of a node.
    pub(crate) fn note_probe(&mut self, id: NodeId, probe: Probe, now: Instant) -> Connections {
        let Some(entry) = self.entries.get_mut(&id) else { return Connections::Stay };
        entry.answers = probe == Probe::Answered;
        if entry.answers {
            entry.heard_at = Some(now);
        }
        let is_expired = entry.heard_at.is_some_and(|then| now >= then + SILENCE_TIMEOUT);
        if is_expired && !self.members.contains(&id) {
            entry.confirmed = None;
            entry.learnt.clear();
        }
        let next = (probe == Probe::Refused).then(|| entry.addresses().into_iter().nth(1)).flatten();
        if next.is_some() {
            entry.first = next;
            return Connections::Move;
        }
        self.remove_if_empty(id);
        Connections::Stay
    }

    fn has_room_for(&self, id: NodeId) -> bool {
        self.entries.len() < MAX_MEMBERS || self.entries.contains_key(&id) || self.members.contains(&id)
    }

    fn entry(&mut self, id: NodeId) -> &mut Entry<A> {
        self.entries.entry(id).or_insert_with(Entry::new)
    }

    fn remove_if_empty(&mut self, id: NodeId) {
        if self.entries.get(&id).is_some_and(|entry| entry.all().next().is_none()) {
            self.entries.remove(&id);
        }
    }
}

impl<A: Clone + PartialEq> Entry<A> {
    fn new() -> Entry<A> {
        Entry {
            recorded: None,
            configured: None,
            confirmed: None,
            learnt: Vec::new(),
            first: None,
            heard_at: None,
            answers: false,
        }
    }

    fn all(&self) -> impl Iterator<Item = &A> {
        self.recorded.iter().chain(&self.configured).chain(&self.confirmed).chain(&self.learnt)
    }

    fn addresses(&self) -> Vec<A> {
        let mut addresses: Vec<A> = Vec::new();
        for address in self.all() {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        let first = addresses.iter().position(|address| self.first.as_ref() == Some(address));
        addresses.rotate_left(first.unwrap_or(0));
        addresses
    }
}

#[cfg(test)]
mod tests {
    use fiber_runtime::time;

    use super::*;

    const NODE: NodeId = NodeId(1);

    /// Makes a book whose only member has a recorded and a configured address.
    fn book() -> AddressBook<&'static str> {
        let mut book = AddressBook::new();
        book.configure(NODE, "configured");
        assert_eq!(book.record(&Member::new(NODE), Some("recorded")), Connections::Move);
        book
    }

    #[test]
    fn a_learnt_address_is_tried_last_until_other_processes_answer_at_the_others() {
        let (mut book, now) = (book(), time::now());
        assert!(book.learn(NODE, &["learnt", "recorded"], now));
        assert_eq!(book.note_probe(NODE, Probe::Silent, now), Connections::Stay);
        assert_eq!(book.addresses(NODE), ["recorded", "configured", "learnt"]);
        for first in ["configured", "learnt", "recorded"] {
            assert_eq!(book.note_probe(NODE, Probe::Refused, now), Connections::Move);
            assert_eq!(book.record(&Member::new(NODE), Some("recorded")), Connections::Stay);
            assert_eq!(book.addresses(NODE)[0], first);
        }
    }

    #[test]
    fn a_node_that_answers_is_replaced_only_by_one_at_its_known_address() {
        let (mut book, now) = (book(), time::now());
        book.learn(NODE, &["learnt"], now);
        book.note_probe(NODE, Probe::Answered, now);
        assert!(!book.learn(NODE, &["other", "recorded"], now));
        assert_eq!(book.addresses(NODE), ["recorded", "configured", "learnt"]);
        book.learn(NODE, &["recorded"], now);
        assert_eq!(book.addresses(NODE), ["recorded", "configured"]);
    }

    #[test]
    fn a_confirmed_address_is_tried_first() {
        let (mut book, now) = (book(), time::now());
        book.note_probe(NODE, Probe::Answered, now);
        assert_eq!(book.confirm(NODE, "found", now), Connections::Move);
        assert_eq!(book.addresses(NODE), ["found", "recorded"]);
    }

    #[test]
    fn a_former_process_does_not_undo_a_confirmed_address() {
        let (mut book, now) = (AddressBook::new(), time::now());
        book.record(&Member::new(NODE), Some("recorded"));
        book.confirm(NODE, "found", now);
        book.learn(NODE, &["recorded"], now);
        assert_eq!(book.addresses(NODE), ["found", "recorded"]);
    }

    #[test]
    fn learnt_addresses_expire_only_for_a_silent_node_that_is_no_member() {
        let (mut book, began) = (book(), time::now());
        let later = |timeouts| began + SILENCE_TIMEOUT * timeouts;
        book.learn(NODE, &["learnt"], began);
        book.note_probe(NODE, Probe::Silent, later(1));
        assert_eq!(book.keep(&Membership::default()), [NODE]);
        book.note_probe(NODE, Probe::Answered, later(2));
        book.note_probe(NODE, Probe::Silent, later(2) + SILENCE_TIMEOUT / 2);
        assert_eq!(book.addresses(NODE), ["learnt"]);
        book.note_probe(NODE, Probe::Refused, later(3));
        assert!(book.entries.is_empty());
    }

    #[test]
    fn a_full_book_learns_only_members() {
        let (mut book, now) = (AddressBook::new(), time::now());
        for id in 0..2 * MAX_MEMBERS as u64 {
            book.learn(NodeId(id), &[1, 2, 3, 4, 5], now);
        }
        assert_eq!(book.entries.len(), MAX_MEMBERS);
        assert_eq!(book.addresses(NODE).len(), MAX_LEARNT);
        let member = Member::new(NodeId(u64::MAX));
        book.record(&member, None);
        assert!(book.learn(member.id, &[6], now));
    }
}
