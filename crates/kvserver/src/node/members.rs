//! The members of the cluster as clients and operators see them, and the way of a change to the
//! leader. A change whose answer is lost is made again by the present leader.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use fiber_rpc::intercept::Intercepted;
use fiber_rpc::metrics::CallMetrics;
use fiber_rpc::{CallError, Channel, Code, Status};
use fiber_runtime::with_deadline;
use kv_protocol::command::Member;
use kv_protocol::command::since::lowest_version;
use kv_protocol::wire::proto::{
    ChangeMemberRequest, KvMembersClient, MemberChange, MemberEntry, TransferRequest,
};
use kv_store::machine::KvMachine;
use raft_core::core::{Member as RaftMember, NodeId, Role, TransferRefused};
use raft_core::replica::leader::{Failed, until_executed};
use raft_core::replica::{Replica, TransferError};

use super::Node;
use crate::config::{is_place, look_up};
use crate::members::{self, Change, Question};

/// The version of the application that looks up names of members.
const NAMES_SINCE: u16 = 2;

/// The way to the leader.
type LeaderChannel = Intercepted<Channel, CallMetrics>;

/// Why an attempt at a change has failed.
type Failure = Failed<Status>;

impl Node {
    /// Whether another member, or another node of the conf file, has this address.
    pub(super) fn has_peer_at(&self, address: IpAddr) -> bool {
        let members = self.group.replica.get().map(Replica::members).unwrap_or_default();
        let configured = self.config.nodes.keys().map(|id| NodeId(*id));
        let peers = members.members().iter().map(|member| member.id).chain(configured);
        let mut addresses = peers.filter(|id| *id != self.id).filter_map(|id| self.address(id));
        // Connections from any loopback address come from the first one.
        addresses.any(|peer| peer.ip() == address || peer.ip().is_loopback() && address.is_loopback())
    }

    /// Returns the members with their known addresses. A node that is no member yet returns the
    /// nodes of the conf file.
    pub(super) fn members_now(&self) -> Vec<Member> {
        let entries = self.member_entries();
        if entries.is_empty() {
            return self.config.nodes.keys().filter_map(|id| self.config.member(*id)).collect();
        }
        let member = |MemberEntry { id, rpc, resp, http, .. }| Member { id, rpc, resp, http };
        entries.into_iter().map(member).collect()
    }

    /// The members, for operators.
    pub(crate) fn member_entries(&self) -> Vec<MemberEntry> {
        self.report_from_outside().map_or_else(|| self.recorded_members(), |report| report.in_order())
    }

    /// The members that the log of this node records.
    pub(super) fn recorded_members(&self) -> Vec<MemberEntry> {
        let members = self.group.replica.get().map(Replica::members).unwrap_or_default();
        members.members().iter().map(|member| self.entry(member)).collect()
    }

    fn entry(&self, member: &RaftMember) -> MemberEntry {
        let id = member.id.0;
        let address = |place: usize| member.addresses.get(place).cloned().unwrap_or_default();
        let Member { id, rpc, resp, http } = match (member.addresses.is_empty(), self.config.member(id)) {
            (true, Some(configured)) => configured,
            _ => Member { id, rpc: address(0), resp: address(1), http: address(2) },
        };
        let (votes, joins, priority) = (member.votes(), member.promote, member.priority.into());
        MemberEntry { id, rpc, resp, http, votes, joins, priority }
    }

    /// Makes a change on the leader, wherever that is.
    pub(crate) fn change_member(
        &self,
        request: &ChangeMemberRequest,
        deadline: Instant,
    ) -> Result<(), Status> {
        let forward = |channel: LeaderChannel| {
            let request = ChangeMemberRequest { no_forward: true, ..request.clone() };
            KvMembersClient::new(channel).change(&request, deadline).map(drop)
        };
        let here = |replica: &Replica<KvMachine>| self.change_here(replica, request, deadline);
        self.on_leader(request.no_forward, deadline, here, forward)
    }

    /// Makes another node the leader.
    pub(crate) fn move_leadership(&self, request: &TransferRequest, deadline: Instant) -> Result<(), Status> {
        let to = NodeId(request.to);
        let forward = |channel: LeaderChannel| {
            let request = TransferRequest { no_forward: true, ..*request };
            KvMembersClient::new(channel).transfer(&request, deadline).map(drop)
        };
        let here = |replica: &Replica<KvMachine>| match replica.transfer_to(to, deadline) {
            Ok(()) => Ok(()),
            Err(error @ TransferError::Refused(TransferRefused::NotLeader { .. })) => Err(again(error)),
            Err(error) => Err(refused(error)),
        };
        self.on_leader(request.no_forward, deadline, here, forward)
    }

    /// Runs `here` if this node leads, else `forward` with a channel to the leader, until one of
    /// them succeeds or refuses.
    fn on_leader(
        &self,
        must_lead: bool,
        deadline: Instant,
        here: impl Fn(&Replica<KvMachine>) -> Result<(), Failure>,
        forward: impl Fn(LeaderChannel) -> Result<(), CallError>,
    ) -> Result<(), Status> {
        until_executed(deadline, Duration::MAX, || {
            let replica = self.group.replica.get().ok_or_else(|| again("the node is starting"))?;
            match replica.standing() {
                (Role::Leader, ..) => here(replica),
                _ if must_lead => {
                    Err(Failed::Final(Status::new(Code::Unavailable, "this node does not lead")))
                }
                (.., leader) => {
                    let address = self.leader_now(leader).and_then(|leader| self.target(leader));
                    let address = address.ok_or_else(|| again("no leader is known"))?;
                    forward(Intercepted::new(self.pool.channel_to(&address), self.calls.clone()))
                        .map_err(from_leader)
                }
            }
        })
    }

    fn change_here(
        &self,
        replica: &Replica<KvMachine>,
        request: &ChangeMemberRequest,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let entry = request.member.clone().unwrap_or_default();
        let id = NodeId(entry.id);
        let change = match request.change() {
            MemberChange::Add => {
                check_place(replica, &entry.rpc, deadline)?;
                if self.config.nodes.len() == 1 {
                    tracing::warn!(
                        "the conf file names no other node. Add node {id} to it, so that this node finds its cluster if it loses its disk"
                    );
                }
                Change::Add { addresses: vec![entry.rpc.clone(), entry.resp, entry.http], votes: entry.votes }
            }
            MemberChange::Remove => Change::Remove,
            MemberChange::Promote => Change::Promote,
            MemberChange::Demote => Change::Demote,
            MemberChange::Prioritize => Change::Prioritize(
                i8::try_from(entry.priority)
                    .map_err(|_| refused(format!("{} is no priority from -128 to 127", entry.priority)))?,
            ),
        };
        let ask = |id, place: &str, end| Ok(self.ask_peer(id, place, &Question::default(), end)?.node);
        members::change(&self.roster, &ask, id, change, request.force, deadline).map_err(|failure| {
            match failure {
                members::Failure::Again(reason) => again(reason),
                members::Failure::Refused(reason) => refused(reason),
            }
        })
    }
}

/// Refuses an address that some member could not use.
fn check_place(replica: &Replica<KvMachine>, place: &str, deadline: Instant) -> Result<(), Failure> {
    if !is_place(place) {
        return Err(refused(format!("{place:?} is not an address IP:PORT or NAME:PORT")));
    }
    if place.parse::<SocketAddr>().is_err() && lowest_version(&replica.members()) < NAMES_SINCE {
        return Err(refused(format!(
            "some members run version 0.1, which cannot look up {place:?}. Name an IP address, or upgrade them first"
        )));
    }
    match with_deadline(deadline, || look_up(place)) {
        Ok(Err(error)) => Err(refused(format!("cannot look up {place}: {error}"))),
        _ => Ok(()),
    }
}

fn again(reason: impl ToString) -> Failure {
    Failed::Retry(Status::new(Code::Unavailable, reason.to_string()))
}

fn refused(reason: impl ToString) -> Failure {
    Failed::Final(Status::application(reason.to_string()))
}

/// Converts the error of a forwarded change.
fn from_leader(error: CallError) -> Failure {
    match error {
        CallError::Remote(status) if matches!(status.code(), Code::Application | Code::InvalidArgument) => {
            Failed::Final(status)
        }
        CallError::Remote(status) if matches!(status.code(), Code::UnknownService | Code::UnknownMethod) => {
            refused("the leader runs 0.1.0, which cannot change members")
        }
        error => again(error),
    }
}
