//! The RPC between the member code of two nodes: the service that answers, and the question.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::intercept::Intercepted;
use fiber_rpc::{CallContext, CallError, Channel, Code, Dispatch, Service, Status, Target};
use kv_protocol::command::{NodeStatus, Role};
use kv_protocol::wire::proto::{
    Acquaintance, AncestorsRequest, AncestorsResponse, EndTermRequest, EndTermResponse, IntroduceRequest,
    IntroduceResponse, KvClient, KvLineage, KvLineageClient, KvLineageServer, KvMeeting, KvMeetingClient,
    KvMeetingServer, KvPeer, KvPeerClient, KvPeerServer, MeetRequest, ReplaceRequest, ReplaceResponse,
    StatusRequest,
};
use raft_core::core::{Membership, NodeId};
use raft_core::replica::Replica;

use super::names::target_at;
use super::running::hand_over;
use super::{Node, introduction};
use crate::config::Config;
use crate::members::{Data, Holds, Introduction, Question, Reply, Start};

/// Name of the metadata of Raft messages that says from which start they come.
pub(super) const START_METADATA: &str = "moon-start";

/// Introduces a node to the others.
pub(super) struct PeerService(Arc<Node>);

/// The Raft service of a node that may not have a replica yet. Until then it refuses what arrives.
/// It takes messages only from starts of other nodes that are recorded.
pub(super) struct LateRaftService(pub(super) Arc<Node>);

impl PeerService {
    pub(super) fn new(node: Arc<Node>) -> KvPeerServer<PeerService> {
        KvPeerServer::new(PeerService(node))
    }

    pub(super) fn meetings(node: Arc<Node>) -> KvMeetingServer<PeerService> {
        KvMeetingServer::new(PeerService(node))
    }

    pub(super) fn lineage(node: Arc<Node>) -> KvLineageServer<PeerService> {
        KvLineageServer::new(PeerService(node))
    }
}

impl KvLineage for PeerService {
    fn ancestors(&self, _: &CallContext, _: AncestorsRequest) -> Result<AncestorsResponse, Status> {
        Ok(AncestorsResponse { clusters: self.0.roster.ancestors() })
    }
}

impl KvMeeting for PeerService {
    fn meet(
        &self,
        _: &CallContext,
        MeetRequest { question, to, caller }: MeetRequest,
    ) -> Result<Acquaintance, Status> {
        let request = question.unwrap_or_default();
        let caller = caller.map(introduction::decode).transpose().map_err(Status::invalid_argument)?;
        let question = Question {
            start: Start::decode(&request.start),
            caller: caller.map(|caller| (NodeId(to), caller)),
        };
        let reply = self.0.roster.answer(question).map_err(|error| {
            tracing::warn!(%error, "cannot record the start of node {}", request.from);
            Status::new(Code::Unavailable, error.to_string())
        })?;
        if reply.node.holds == Holds::Damage {
            // It does not count as empty, because no new cluster may begin with it.
            return Err(Status::new(Code::Unavailable, "its data is damaged"));
        }
        let mut answer = introduction::encode(&reply.node);
        let node = answer.node.get_or_insert_default();
        node.is_outdated = reply.is_outdated;
        if let Some(report) = self.0.report_to_others() {
            (node.present_term, node.present) = (report.term, report.members);
        }
        Ok(answer)
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Fiber
    }
}

impl KvPeer for PeerService {
    fn introduce(&self, cx: &CallContext, request: IntroduceRequest) -> Result<IntroduceResponse, Status> {
        let answer = self.meet(cx, MeetRequest { question: Some(request), ..MeetRequest::default() })?;
        Ok(answer.node.unwrap_or_default())
    }

    fn end_term(&self, _: &CallContext, request: EndTermRequest) -> Result<EndTermResponse, Status> {
        if let Some(replica) =
            self.0.group.replica.get().filter(|replica| replica.status().term <= request.term)
        {
            hand_over(&self.0, replica, Some(NodeId(request.from)));
        }
        Ok(EndTermResponse {})
    }

    /// The leader records a directory by what its own question finds, so this only makes it ask.
    fn replace(&self, _: &CallContext, _: ReplaceRequest) -> Result<ReplaceResponse, Status> {
        self.0.roster.ask_soon();
        Ok(ReplaceResponse {})
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Fiber
    }
}

impl Node {
    /// Asks the process at `place`, which should be node `id`. The error is text for operators.
    pub(super) fn ask_peer(
        &self,
        id: NodeId,
        place: &str,
        question: &Question,
        deadline: Instant,
    ) -> Result<Reply, String> {
        let channel = self.channel_at(id, place)?;
        ask_over(channel, &self.config, self.id, id, question, deadline)
    }

    /// The Raft channel to node `id` if it leads to `place`, else one of the pool.
    fn channel_at(&self, id: NodeId, place: &str) -> Result<Channel, String> {
        #[cfg(test)]
        if self.cut_off_from.lock(|cut| *cut == Some(id)) {
            return Err("it is cut off".to_owned());
        }
        let target = target_at(place).ok_or_else(|| format!("{place:?} is not an address"))?;
        let raft = self.transport.channel(id);
        let leads_there = |channel: &&Channel| target.contains(&channel.target());
        Ok(raft.filter(leads_there).cloned().unwrap_or_else(|| self.pool.channel_to(&target)))
    }

    /// What the program at an address says about itself.
    pub(super) fn introduced(
        &self,
        address: &Target,
        deadline: Instant,
    ) -> Result<IntroduceResponse, CallError> {
        let client = KvPeerClient::new(Intercepted::new(self.pool.channel_to(address), self.calls.clone()));
        client.introduce(&IntroduceRequest { from: self.id.0, ..IntroduceRequest::default() }, deadline)
    }

    /// Whether another than node `id` of this cluster has answered.
    pub(super) fn is_stranger(&self, id: NodeId, answer: &IntroduceResponse) -> bool {
        let own = self.group.replica.get().map_or(0, Replica::cluster);
        answer.cluster != self.config.settings.cluster
            || answer.id != id.0
            || own != 0 && ![0, own].contains(&answer.number)
    }
}

impl Service for LateRaftService {
    fn name(&self) -> &str {
        "moon.Raft"
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        self.0.raft.get().map_or(Dispatch::Inline, |service| service.dispatch(method))
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        // Nodes ask for the protocol to measure the round trip, also before there is a cluster.
        let is_accepted = method == "Protocol"
            || self.0.roster.accepts(cx.metadata().get(START_METADATA).and_then(Start::decode));
        match self.0.raft.get() {
            Some(service) if is_accepted => service.call(cx, method, payload),
            Some(_) => Err(Status::new(Code::Unavailable, "the start of the sender is not known here yet")),
            None => Err(Status::new(Code::Unavailable, "the node does not take part in its cluster yet")),
        }
    }
}

/// Asks for node `id` over `channel`, as node `own`, in the words of whichever release answers.
pub(super) fn ask_over(
    channel: Channel,
    config: &Config,
    own: NodeId,
    id: NodeId,
    question: &Question,
    deadline: Instant,
) -> Result<Reply, String> {
    let start = question.start.map(|start| start.encode()).unwrap_or_default();
    let plain = IntroduceRequest { from: own.0, start };
    let caller = question.caller.as_ref().map(|(_, caller)| introduction::encode(caller));
    let request = MeetRequest { question: Some(plain.clone()), to: id.0, caller };
    let is_older = |error: &CallError| matches!(error, CallError::Remote(status) if matches!(status.code(), Code::UnknownService | Code::UnknownMethod));
    let answer = match KvMeetingClient::new(channel.clone()).meet(&request, deadline) {
        Err(error) if is_older(&error) => KvPeerClient::new(channel.clone())
            .introduce(&plain, deadline)
            .map(|node| Acquaintance { node: Some(node), ..Acquaintance::default() }),
        answer => answer,
    };
    match answer {
        Ok(answer) => {
            let is_outdated = answer.node.as_ref().is_some_and(|node| node.is_outdated);
            let mut node = introduction::decode(answer)?;
            // A recovered cluster has no founders. Without an answer, its ID shows its parent.
            if let Holds::Data(data) = &mut node.holds
                && data.founders.is_empty()
            {
                let lineage = KvLineageClient::new(channel).ancestors(&AncestorsRequest {}, deadline);
                data.ancestors = lineage.unwrap_or_default().clusters;
            }
            Ok(Reply { is_outdated, node })
        }
        Err(error) if is_older(&error) => {
            Ok(Reply { node: ask_first_release(config, channel, deadline)?, is_outdated: false })
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Version 0.1 does not introduce itself. It votes at once, so it counts as a node with data,
/// and its members are the nodes of the conf file.
fn ask_first_release(config: &Config, channel: Channel, deadline: Instant) -> Result<Introduction, String> {
    let answer =
        KvClient::new(channel).status(&StatusRequest {}, deadline).map_err(|error| error.to_string())?;
    let status: NodeStatus = serde_json::from_str(&answer.json).map_err(|error| error.to_string())?;
    if status.role == Role::Starting {
        return Err("it is starting".to_owned());
    }
    let members = Membership::of_voters(&config.nodes.keys().map(|id| NodeId(*id)).collect::<Vec<_>>());
    let (term, leader) = (status.term, status.leader_id.map(NodeId));
    let data = Data { founders: members.clone(), members, term, leader, remembers: true, ..Data::default() };
    let (id, name) = (NodeId(status.id), config.settings.cluster.clone());
    Ok(Introduction { id, name, holds: Holds::Data(Box::new(data)), ..Introduction::default() })
}
