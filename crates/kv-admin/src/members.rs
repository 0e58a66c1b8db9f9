//! The way of a change of the members or of the leadership to the leader. A change whose answer is
//! lost is made again by the present leader.

use std::sync::Arc;
use std::time::Instant;

use fiber_rpc::{CallError, Channel, Code, Status};
use fiber_runtime::with_deadline;
use kv_config::{Config, is_address, look_up};
use kv_node::forward::decision::Retry;
use kv_node::forward::forwarder::{Destination, Forwarder, LeaderCall, LeaderRequest};
use kv_node::group::{Forwarding, Group, RequestOptions};
use kv_node::members::{self, Change};
use kv_node::peers::connections::{Counted, Peers};
use kv_protocol::command::{Error, Refusal};
use kv_protocol::wire::proto::{ChangeMemberRequest, KvMembersClient, MemberChange, TransferRequest};
use kv_store::machine::KvMachine;
use raft_core::core::{NodeId, TransferRefused};
use raft_core::replica::leader::Failed;
use raft_core::replica::{Replica, TransferError};

use crate::sharing::Sharing;

/// Why an attempt at a change has failed.
type AttemptError = Failed<Status>;

pub struct MemberChanges {
    config: Arc<Config>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    forwarder: Arc<Forwarder>,
    sharing: Arc<Sharing>,
}

impl MemberChanges {
    pub fn new(
        config: &Arc<Config>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        forwarder: &Arc<Forwarder>,
        sharing: &Arc<Sharing>,
    ) -> Arc<MemberChanges> {
        Arc::new(MemberChanges {
            config: Arc::clone(config),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            forwarder: Arc::clone(forwarder),
            sharing: Arc::clone(sharing),
        })
    }

    /// Makes a change on the leader, wherever that is.
    pub fn change_member(&self, request: &ChangeMemberRequest, deadline: Instant) -> Result<(), Status> {
        if self.config.settings.is_transient {
            return Err(Status::application(
                "this node has no persistence, so it would forget its votes and its members: run SAVE, and \
                 restart it with save points",
            ));
        }
        let forward = |channel: Counted| {
            let request = ChangeMemberRequest { no_forward: true, ..request.clone() };
            KvMembersClient::new(channel).change(&request, deadline).map(drop)
        };
        let here = |replica: &Replica<KvMachine>| self.change_here(replica, request, deadline);
        self.on_leader(request.no_forward, deadline, here, forward)
    }

    /// Makes another node the leader.
    pub fn move_leadership(&self, request: &TransferRequest, deadline: Instant) -> Result<(), Status> {
        let to = NodeId(request.to);
        let forward = |channel: Counted| {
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
        here: impl Fn(&Replica<KvMachine>) -> Result<(), AttemptError>,
        forward: impl Fn(Counted) -> Result<(), CallError>,
    ) -> Result<(), Status> {
        let forwarding = if must_lead { Forwarding::Off } else { Forwarding::ToLeader };
        let options = RequestOptions { forwarding, ..RequestOptions::until(deadline) };
        let here = || here(self.group.replica());
        let there = |channel| forward(self.peers.counted(channel)).map_err(from_leader);
        self.forwarder.send(Destination::Own, &Attempts { here: &here, there: &there }, options).map_err(
            |error| {
                let message = match error {
                    Error::OutcomeUnknown { reason } => reason,
                    Error::NotExecuted { reason: Refusal::NotLeader, .. } => {
                        "this node does not lead".to_owned()
                    }
                    Error::NotExecuted { reason: Refusal::NoLeader, .. } => "no leader is known".to_owned(),
                    // An earlier attempt may have made the change.
                    Error::NotExecuted { reason, .. } => reason.to_string(),
                    error => error.to_string(),
                };
                Status::new(Code::Unavailable, message)
            },
        )?
    }

    fn change_here(
        &self,
        replica: &Replica<KvMachine>,
        request: &ChangeMemberRequest,
        deadline: Instant,
    ) -> Result<(), AttemptError> {
        let entry = request.member.clone().unwrap_or_default();
        let id = NodeId(entry.id);
        let change = match request.change() {
            MemberChange::Add => {
                check_address(&entry.rpc, deadline)?;
                if self.config.nodes.len() == 1 {
                    tracing::warn!(
                        target: "kvserver::admin::members",
                        "the configuration file names no other node. Add node {id} to it, so that this node finds its cluster if it loses its disk"
                    );
                }
                let is_witness = entry.is_witness();
                let resp = if is_witness { String::new() } else { entry.resp };
                Change::Add { addresses: vec![entry.rpc, resp, entry.http], votes: entry.votes, is_witness }
            }
            MemberChange::Remove => Change::Remove,
            MemberChange::Promote => Change::Promote,
            MemberChange::Demote => Change::Demote,
            MemberChange::Prioritize => Change::Prioritize(
                i8::try_from(entry.priority)
                    .map_err(|_| refused(format!("{} is no priority from -128 to 127", entry.priority)))?,
            ),
        };
        let admit = |address: &str| match self.peers.pooled_channel(address) {
            Some(channel) => self.sharing.admit(&channel, address, deadline),
            None => Ok(()),
        };
        members::change(replica, &admit, id, &change, request.force, deadline).map_err(
            |failure| match failure {
                members::ChangeFailure::Again(reason) => again(reason),
                members::ChangeFailure::Refused(reason) => refused(reason),
            },
        )
    }
}

/// The two ways to make one change.
struct Attempts<'a> {
    here: &'a dyn Fn() -> Result<(), AttemptError>,
    there: &'a dyn Fn(Channel) -> Result<(), AttemptError>,
}

impl LeaderRequest for Attempts<'_> {
    /// The error is the leader's refusal.
    type Output = Result<(), Status>;

    const IS_PERSISTENT: bool = true;

    fn retry(&self) -> Retry {
        Retry::Always
    }

    fn local(&self, _: RequestOptions) -> Result<Self::Output, Error> {
        outcome((self.here)())
    }

    fn remote(&self, call: &LeaderCall<'_>) -> Result<Self::Output, Error> {
        outcome((self.there)(call.channel.clone()))
    }
}

fn outcome(attempt: Result<(), AttemptError>) -> Result<Result<(), Status>, Error> {
    match attempt {
        Ok(()) => Ok(Ok(())),
        Err(Failed::Final(refusal)) => Ok(Err(refusal)),
        Err(Failed::Retry(status)) => Err(Error::OutcomeUnknown { reason: status.message().to_owned() }),
    }
}

/// Refuses an address that is malformed, or whose name cannot be looked up.
fn check_address(address: &str, deadline: Instant) -> Result<(), AttemptError> {
    if !is_address(address) {
        return Err(refused(format!("{address:?} is not an address IP:PORT or NAME:PORT")));
    }
    match with_deadline(deadline, || look_up(address)) {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) if error.kind() != std::io::ErrorKind::TimedOut => {
            Err(refused(format!("cannot look up {address}: {error}")))
        }
        // The lookup goes on, and its answer serves the next attempt.
        Ok(Err(_)) | Err(_) => Err(again(format!("the lookup of {address} is still in progress"))),
    }
}

fn again(reason: impl ToString) -> AttemptError {
    Failed::Retry(Status::new(Code::Unavailable, reason.to_string()))
}

fn refused(reason: impl ToString) -> AttemptError {
    Failed::Final(Status::application(reason.to_string()))
}

/// Converts the error of a forwarded change.
fn from_leader(error: CallError) -> AttemptError {
    match error {
        CallError::Remote(status) if matches!(status.code(), Code::Application | Code::InvalidArgument) => {
            Failed::Final(status)
        }
        error => again(error),
    }
}
