//! The members of the cluster as clients and operators see them, and the way of a change to the
//! leader. A change whose answer is lost is made again by the present leader.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use fiber_rpc::intercept::Intercepted;
use fiber_rpc::metrics::CallMetrics;
use fiber_rpc::{CallError, Channel, Code, Status};
use fiber_runtime::{time, with_deadline};
use raft_core::core::{Member as RaftMember, NodeId, Role, TransferRefused};
use raft_core::replica::{Replica, TransferError};

use super::Node;
use crate::command::Member;
use crate::config::{is_place, look_up};
use crate::members::{self, Change, Question, lowest_version};
use crate::service::proto::{
    ChangeMemberRequest, KvMembersClient, MemberChange, MemberEntry, TransferRequest,
};
use crate::store::KvMachine;

/// Pause between two attempts at a change.
const PAUSE: Duration = Duration::from_millis(20);

/// The version of the application that looks up names of members.
const NAMES_SINCE: u16 = 2;

/// The way to the leader.
type LeaderChannel = Intercepted<Channel, CallMetrics>;

/// Why an attempt at a change failed.
enum Failure {
    /// It may be made again.
    Again(String),
    /// The request is invalid.
    Refused(Status),
}

impl Failure {
    fn refused(reason: impl ToString) -> Failure {
        Failure::Refused(Status::application(reason.to_string()))
    }
}

impl Node {
    /// Whether another member, or another node of the conf file, has this address.
    pub(super) fn has_peer_at(&self, address: IpAddr) -> bool {
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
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
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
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
            Err(error @ TransferError::Refused(TransferRefused::NotLeader { .. })) => {
                Err(Failure::Again(error.to_string()))
            }
            Err(error) => Err(Failure::refused(error)),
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
        loop {
            let raft = self.replica.get().map(|replica| (replica, replica.status()));
            let result = match raft {
                None => Err(Failure::Again("the node is starting".to_owned())),
                Some((replica, status)) if status.role == Role::Leader => here(replica),
                Some(_) if must_lead => {
                    return Err(Status::new(Code::Unavailable, "this node does not lead"));
                }
                Some((_, status)) => {
                    match self.leader_now(status.leader).and_then(|leader| self.target(leader)) {
                        None => Err(Failure::Again("no leader is known".to_owned())),
                        Some(address) => {
                            let channel =
                                Intercepted::new(self.pool.channel_to(&address), self.calls.clone());
                            forward(channel).map_err(from_leader)
                        }
                    }
                }
            };
            let reason = match result {
                Ok(()) => return Ok(()),
                Err(Failure::Refused(status)) => return Err(status),
                Err(Failure::Again(reason)) => reason,
            };
            if time::now() + PAUSE >= deadline {
                return Err(Status::new(Code::Unavailable, reason));
            }
            time::sleep(PAUSE);
        }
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
            MemberChange::Prioritize => Change::Prioritize(i8::try_from(entry.priority).map_err(|_| {
                Failure::refused(format!("{} is no priority from -128 to 127", entry.priority))
            })?),
        };
        let ask = |place: &str, end| Ok(self.ask_peer(id, place, &Question::default(), end)?.node);
        members::change(&self.roster, &ask, id, change, request.force, deadline).map_err(|failure| {
            match failure {
                members::Failure::Again(reason) => Failure::Again(reason),
                members::Failure::Refused(reason) => Failure::refused(reason),
            }
        })
    }
}

/// Refuses an address that some member could not use.
fn check_place(replica: &Replica<KvMachine>, place: &str, deadline: Instant) -> Result<(), Failure> {
    if !is_place(place) {
        return Err(Failure::refused(format!("{place:?} is not an address IP:PORT or NAME:PORT")));
    }
    if place.parse::<SocketAddr>().is_err() && lowest_version(&replica.members()) < NAMES_SINCE {
        return Err(Failure::refused(format!(
            "some members run version 0.1, which cannot look up {place:?}. Name an IP address, or upgrade them first"
        )));
    }
    match with_deadline(deadline, || look_up(place)) {
        Ok(Err(error)) => Err(Failure::refused(format!("cannot look up {place}: {error}"))),
        _ => Ok(()),
    }
}

/// Converts the error of a forwarded change.
fn from_leader(error: CallError) -> Failure {
    match error {
        CallError::Remote(status) if matches!(status.code(), Code::Application | Code::InvalidArgument) => {
            Failure::Refused(status)
        }
        CallError::Remote(status) if matches!(status.code(), Code::UnknownService | Code::UnknownMethod) => {
            Failure::refused("the leader runs a release that cannot change members")
        }
        error => Failure::Again(error.to_string()),
    }
}
