//! The members of the cluster: where they are, and how operators change them.
//!
//! The conf file says where the nodes listen with which the cluster began. The first added member
//! makes the cluster record the addresses of all members; from then on the recorded ones count, on
//! every node.
//!
//! Every change may be repeated, so a change whose answer is lost is made again by the present
//! leader.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use fiber_rpc::intercept::Intercepted;
use fiber_rpc::metrics::CallMetrics;
use fiber_rpc::{CallError, Channel, Code, Status};
use fiber_runtime::{time, with_deadline};
use raft_core::core::{
    ChangeRefused, Member as RaftMember, Membership, NodeId, Role, Standing, TransferRefused,
};
use raft_core::replica::{ChangeError, Replica, TransferError};

use super::Node;
use super::names::target_at;
use super::versions::lowest;
use crate::command::{FIRST_APPLICATION_VERSION, Member};
use crate::config::{is_place, look_up};
use crate::service::proto::{
    ChangeMemberRequest, KvMembersClient, MemberChange, MemberEntry, TransferRequest,
};
use crate::store::KvMachine;

/// Pause between two attempts at a change.
const PAUSE: Duration = Duration::from_millis(20);

/// The version of the application that looks up names of members.
const NAMES_SINCE: u16 = 2;

/// How long a node that is to be added may take to tell its version.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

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
        let (id, change) = (NodeId(entry.id), request.change());
        if change != MemberChange::Add && replica.members().get(id).is_none() {
            // Also what a repeated removal finds.
            return match change {
                MemberChange::Remove => Ok(()),
                _ => Err(Failure::refused(format!("node {id} is no member of this cluster"))),
            };
        }
        let Ok(priority) = i8::try_from(entry.priority) else {
            return Err(Failure::refused(format!("{} is no priority from -128 to 127", entry.priority)));
        };
        let application = match change {
            MemberChange::Add => self.version_to_add(replica, &entry, deadline)?,
            _ => FIRST_APPLICATION_VERSION,
        };
        // The others may have been upgraded since the new node was asked.
        let is_too_old =
            move |members: &Membership| members.get(id).is_none() && application < lowest(members);
        let config = self.config.clone();
        let edit = move |members: &mut Membership| match change {
            MemberChange::Add if is_too_old(members) => {}
            MemberChange::Add => {
                // New members must learn where the others are.
                for mut member in members.members().to_vec() {
                    if let (true, Some(at)) = (member.addresses.is_empty(), config.member(member.id.0)) {
                        member.addresses = addresses(&at);
                        members.set(member);
                    }
                }
                add(members, &entry, application);
            }
            MemberChange::Remove => members.remove(id),
            MemberChange::Prioritize => {
                if let Some(mut member) = members.get(id).cloned() {
                    member.priority = priority;
                    members.set(member);
                }
            }
            MemberChange::Promote | MemberChange::Demote => {
                if let Some(mut member) = members.get(id).cloned() {
                    member.promote = change == MemberChange::Promote && !member.votes();
                    let learner = change == MemberChange::Demote;
                    members.set(if learner { member.with(Standing::Learner) } else { member });
                }
            }
        };
        if !request.force {
            self.check_majority(replica, &edit)?;
        }
        match replica.change_members(edit, deadline) {
            Ok(members) if change == MemberChange::Add && is_too_old(&members) => {
                Err(Failure::Again("the other nodes were upgraded meanwhile".to_owned()))
            }
            Ok(_) => Ok(()),
            Err(
                error @ (ChangeError::Busy
                | ChangeError::Stopped
                | ChangeError::OutcomeUnknown { .. }
                | ChangeError::Refused(ChangeRefused::NotLeader { .. })),
            ) => Err(Failure::Again(error.to_string())),
            Err(error) => Err(Failure::refused(error)),
        }
    }

    /// The version of the application of a node that is to be added, or that is a member and gets
    /// other addresses.
    fn version_to_add(
        &self,
        replica: &Replica<KvMachine>,
        entry: &MemberEntry,
        deadline: Instant,
    ) -> Result<u16, Failure> {
        let (id, place) = (NodeId(entry.id), &entry.rpc);
        let Some(target) = target_at(place).filter(|_| is_place(place)) else {
            return Err(Failure::refused(format!("{place:?} is not an address IP:PORT or NAME:PORT")));
        };
        let members = replica.members();
        if target.address().is_none() && lowest(&members) < NAMES_SINCE {
            return Err(Failure::refused(format!(
                "some members run an older release, which cannot look up {place:?}. Name an IP address, or upgrade them first"
            )));
        }
        if let Ok(Err(error)) = with_deadline(deadline, || look_up(place)) {
            return Err(Failure::refused(format!("cannot look up {place}: {error}")));
        }
        let (known, lowest) = (members.get(id).map(|member| member.application), lowest(&members));
        // It may be about to start.
        let end = deadline.min(time::now() + ASK_TIMEOUT);
        let version = loop {
            match self.version_at(id, &target, end) {
                None if time::now() + PAUSE < end => time::sleep(PAUSE),
                Some(Err(stranger)) => {
                    return Err(Failure::refused(format!("{stranger} answers at {place}, not node {id}")));
                }
                version => break version.and_then(Result::ok),
            }
        };
        match (known, version) {
            (Some(known), _) => Ok(known),
            (None, Some(version)) if version.max(FIRST_APPLICATION_VERSION) < lowest => {
                Err(Failure::refused(format!(
                    "node {id} runs an older release than the cluster. Start it with the release of the others"
                )))
            }
            (None, None) if lowest > FIRST_APPLICATION_VERSION => Err(Failure::refused(format!(
                "node {id} does not answer at {place}. Start it first, with --join"
            ))),
            (None, version) => Ok(version.unwrap_or(0).max(FIRST_APPLICATION_VERSION)),
        }
    }

    /// Refuses a change after which nothing could be written.
    fn check_majority(
        &self,
        replica: &Replica<KvMachine>,
        edit: &dyn Fn(&mut Membership),
    ) -> Result<(), Failure> {
        let mut target = Membership::clone(&replica.members());
        if target.is_joint() {
            return Err(Failure::Again("an earlier change has not ended".to_owned()));
        }
        edit(&mut target);
        let voters = target.conf_state().voters;
        // Each node counts as silent at the beginning of an election timeout, until it answers.
        let end = time::now() + self.config.settings.election_ms;
        let mut silent = voters.clone();
        loop {
            let status = replica.status();
            silent.retain(|id| {
                *id != self.id && !status.peers.iter().any(|it| it.id == *id && it.recent_active)
            });
            if 2 * silent.len() < voters.len() || voters.is_empty() {
                return Ok(());
            }
            if time::now() >= end {
                let silent: Vec<String> = silent.iter().map(NodeId::to_string).collect();
                return Err(Failure::refused(format!(
                    "{} of {} voters would be left without an answer (node {}), and nothing could be written",
                    silent.len(),
                    voters.len(),
                    silent.join(", ")
                )));
            }
            time::sleep(PAUSE);
        }
    }
}

/// Adds a node, or gives a member its new addresses.
fn add(members: &mut Membership, entry: &MemberEntry, application: u16) {
    let id = NodeId(entry.id);
    let mut member = members.get(id).cloned().unwrap_or_else(|| {
        let mut member = RaftMember::new(id);
        member.application = application;
        member
    });
    let place =
        Member { id: entry.id, rpc: entry.rpc.clone(), resp: entry.resp.clone(), http: entry.http.clone() };
    member.addresses = addresses(&place);
    member.promote |= entry.votes && !member.votes();
    members.set(member);
}

/// The addresses as the list of members records them.
fn addresses(member: &Member) -> Vec<String> {
    vec![member.rpc.clone(), member.resp.clone(), member.http.clone()]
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
