//! `MemberView`: who the members are and where they listen, as far as this node knows.

mod outside;
mod questions;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use fiber_rpc::{Channel, Target};
use fiber_runtime::sync::Spin;
use kv_config::Config;
use kv_process::runtime::spawn_for;
use kv_protocol::command::Member;
use kv_protocol::wire::WITNESS;
use kv_protocol::wire::proto::MemberEntry;
use raft_core::core::{Member as RaftMember, NodeId};
use raft_core::replica::Replica;

use super::connections::{Peers, peer, target_at};
use crate::group::Group;
use outside::Report;
use raft_core::replica::Roster;

/// Where a request is sent.
#[derive(Clone, Copy, Debug)]
pub struct ForwardTarget {
    pub(crate) to: NodeId,
    /// Whether the receiver must refuse the request unless it leads. Otherwise it sends the request
    /// on to the leader.
    pub(crate) must_lead: bool,
}

impl ForwardTarget {
    pub(crate) fn to_leader(to: NodeId) -> ForwardTarget {
        ForwardTarget { to, must_lead: true }
    }
}

pub struct MemberView {
    config: Arc<Config>,
    /// The members of `config`, with their addresses as text.
    configured: BTreeMap<u64, Member>,
    roster: Arc<Roster>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    /// The members as another one reports them, if no leader talks to this node.
    report: Spin<Option<Arc<Report>>>,
    /// A request of this node did not find the leader.
    pub misses_leader: AtomicBool,
    /// Requests of this node do not reach that one.
    #[cfg(feature = "sim")]
    pub cut_off_from: Spin<Option<NodeId>>,
}

impl MemberView {
    pub fn new(
        config: &Arc<Config>,
        roster: &Arc<Roster>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
    ) -> Arc<MemberView> {
        Arc::new(MemberView {
            config: Arc::clone(config),
            configured: config.nodes.keys().filter_map(|&id| Some((id, config.member(id)?))).collect(),
            roster: Arc::clone(roster),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            report: Spin::default(),
            misses_leader: AtomicBool::new(false),
            #[cfg(feature = "sim")]
            cut_off_from: Spin::default(),
        })
    }

    /// Whether the cluster was bootstrapped with this node's present data directory.
    pub(crate) fn is_founder(&self) -> bool {
        let own = self.roster.node_info();
        let raft_core::members::Holds::Data(data) = &own.holds else { return false };
        data.founders.get(own.id).is_some_and(|founder| founder.incarnation == own.incarnation)
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "follow-members", Self::follow_members);
    }

    /// Whether another member, or another node of the conf file, has this address.
    pub fn has_peer_at(&self, address: IpAddr) -> bool {
        let members = self.group.replica.get().map(Replica::members).unwrap_or_default();
        let configured = self.config.nodes.keys().map(|id| NodeId(*id));
        let peers = members.members().iter().map(|member| member.id).chain(configured);
        let mut addresses = peers.filter(|id| *id != self.group.id()).filter_map(|id| self.address(id));
        // Connections from any loopback address come from the first one.
        addresses.any(|peer| peer.ip() == address || peer.ip().is_loopback() && address.is_loopback())
    }

    /// Returns the data nodes with their known addresses: the members that clients may know of.
    pub fn members_now(&self) -> Vec<Member> {
        self.members_if(|is_witness| !is_witness)
    }

    pub fn witnesses_now(&self) -> Vec<Member> {
        self.members_if(|is_witness| is_witness)
    }

    /// Returns the data nodes and the witnesses.
    pub fn all_members_now(&self) -> Vec<Member> {
        self.members_if(|_| true)
    }

    /// A node that is no member yet returns the nodes of the configuration file.
    fn members_if(&self, is_wanted: fn(bool) -> bool) -> Vec<Member> {
        let shown = |(member, is_witness): (Member, bool)| {
            let resp = if is_witness { String::new() } else { member.resp };
            is_wanted(is_witness).then_some(Member { resp, ..member })
        };
        let entries = self.member_entries();
        if entries.is_empty() {
            let configured = self.configured.values().map(|it| (it.clone(), self.config.is_witness(it.id)));
            return configured.filter_map(shown).collect();
        }
        let member = |entry: MemberEntry| {
            let is_witness = entry.is_witness();
            (Member { id: entry.id, rpc: entry.rpc, resp: entry.resp, http: entry.http }, is_witness)
        };
        entries.into_iter().map(member).filter_map(shown).collect()
    }

    /// As [`Self::leader_now`], but a witness counts as no leader, because it serves no request.
    pub fn serving_leader(&self, known: Option<NodeId>) -> Option<NodeId> {
        let is_witness = |id: &NodeId| match self.report_from_outside() {
            Some(report) => report.get(*id).is_some_and(MemberEntry::is_witness),
            None => {
                self.group.replica.get().is_some_and(|it| it.members().get(*id).is_some_and(|it| it.witness))
            }
        };
        self.leader_now(known).filter(|id| !is_witness(id))
    }

    /// The members, for operators.
    pub fn member_entries(&self) -> Vec<MemberEntry> {
        self.report_from_outside().map_or_else(|| self.recorded_members(), |report| report.in_order())
    }

    /// The members that the log of this node records.
    fn recorded_members(&self) -> Vec<MemberEntry> {
        let members = self.group.replica.get().map(Replica::members).unwrap_or_default();
        members.members().iter().map(|member| self.entry(member)).collect()
    }

    pub(crate) fn entry(&self, member: &RaftMember) -> MemberEntry {
        let id = member.id.0;
        let address = |index: usize| member.addresses.get(index).cloned().unwrap_or_default();
        let Member { id, rpc, resp, http } = match (member.addresses.is_empty(), self.configured.get(&id)) {
            (true, Some(configured)) => configured.clone(),
            _ => Member { id, rpc: address(0), resp: address(1), http: address(2) },
        };
        let resp = if member.witness { WITNESS.to_owned() } else { resp };
        let votes = member.votes();
        let joins = member.promote;
        let priority = member.priority.into();
        MemberEntry { id, rpc, resp, http, votes, joins, priority }
    }

    /// Where a node listens for its peers and for clerks: as the newest report has it, else where
    /// the Raft transport reaches it, else as the conf file says.
    pub fn target(&self, id: NodeId) -> Option<Target> {
        #[cfg(feature = "sim")]
        if self.cut_off_from.lock(|cut| *cut == Some(id)) {
            return target_at("127.0.0.1:1");
        }
        if let Some(endpoint) = self.report().as_ref().and_then(|report| report.address(id)) {
            return target_at(endpoint);
        }
        let Some(raft) = self.raft_channel(id) else { return target_at(&self.configured.get(&id.0)?.rpc) };
        // The address that Raft has found comes first: it works while the name server is down.
        Some(peer(raft).map_or_else(|| raft.target(), |address| Target::from(address).or(&raft.target())))
    }

    /// The IP address of [`Self::target`]. Never waits: it is `None` until a channel has looked up
    /// the name.
    fn address(&self, id: NodeId) -> Option<SocketAddr> {
        let target = self.target(id)?;
        target.address().or_else(|| {
            let raft = self.raft_channel(id).filter(|raft| target.contains(&raft.target()));
            let channel = raft.cloned().unwrap_or_else(|| self.peers.channel_to(&target));
            channel.connect();
            peer(&channel)
        })
    }

    fn raft_channel(&self, id: NodeId) -> Option<&Channel> {
        self.peers.transport().channel(id)
    }

    /// Where the known leader listens for clerks.
    #[inline]
    pub fn leader_address(&self) -> Option<SocketAddr> {
        self.address(self.known_leader()?)
    }

    /// The [serving leader](Self::serving_leader).
    #[inline]
    pub fn known_leader(&self) -> Option<NodeId> {
        self.serving_leader(self.group.replica.get()?.standing().2)
    }
}
