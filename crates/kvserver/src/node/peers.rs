//! What nodes tell each other before they take part: the service that answers, and the question.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::intercept::Intercepted;
use fiber_rpc::{CallContext, CallError, Channel, Code, Dispatch, Service, Status, Target};
use fiber_runtime::{FiberBuilder, offload, time};
use raft_core::core::{Member, Membership, NodeId, Term};
use raft_core::replica::{RaftService, Replica, RpcTransport};

use super::formation::{Answer, Newcomer};
use super::running::hand_over;
use super::starts::{self, Start, Starts, Verdict};
use super::{Node, replacement};
use crate::command::{NodeStatus, Role};
use crate::service::proto::{
    EndTermRequest, EndTermResponse, IntroduceRequest, IntroduceResponse, KvClient, KvPeer, KvPeerClient,
    KvPeerServer, ReplaceRequest, ReplaceResponse, StatusRequest,
};
use crate::store::KvMachine;

/// How long a node may take to introduce itself.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// Introduces a node to the others.
pub(super) struct PeerService {
    node: Arc<Node>,
    starts: Arc<Starts>,
    own: Newcomer,
}

impl PeerService {
    /// The service of `node`, which is `own` as long as it has no data.
    pub(super) fn new(node: Arc<Node>, starts: Arc<Starts>, own: Newcomer) -> KvPeerServer<PeerService> {
        KvPeerServer::new(PeerService { node, starts, own })
    }
}

impl KvPeer for PeerService {
    fn introduce(&self, _: &CallContext, request: IntroduceRequest) -> Result<IntroduceResponse, Status> {
        if self.node.damaged.load(Ordering::Relaxed) && self.node.replica.get().is_none() {
            // It does not count as empty, because no new cluster may begin with it.
            return Err(Status::new(Code::Unavailable, "its data is damaged"));
        }
        let mut answer = IntroduceResponse {
            id: self.own.id.0,
            cluster: self.node.config.settings.cluster.clone(),
            incarnation: self.own.incarnation,
            application: self.own.application.into(),
            address: self.own.address.clone(),
            votes_without_data: self.own.votes_without_data,
            ..IntroduceResponse::default()
        };
        if let Some(start) = Start::decode(&request.start) {
            let starts = Arc::clone(&self.starts);
            let verdict = offload(move || starts.note(start));
            let verdict = verdict.map_err(|error| {
                tracing::warn!(%error, "cannot record the start of node {}", request.from);
                Status::new(Code::Unavailable, error.to_string())
            })?;
            answer.is_outdated = verdict == Verdict::Outdated;
        }
        if let Some(replica) = self.node.replica.get() {
            answer.incarnation = replica.incarnation();
            answer.has_data = true;
            answer.number = replica.cluster();
            answer.term = replica.status().term;
            answer.remembers = replica.remembers();
            answer.has_no_vote = !replica.members().get(self.node.id).is_some_and(Member::votes);
            answer.members = replica.identity().members.encode();
            answer.nodes = replica.members().members().iter().map(|member| member.id.0).collect();
            if let Some(report) = self.node.report_to_others() {
                (answer.present_term, answer.present) = (report.term, report.members);
            }
        }
        Ok(answer)
    }

    fn end_term(&self, _: &CallContext, request: EndTermRequest) -> Result<EndTermResponse, Status> {
        if let Some(replica) = self.node.replica.get().filter(|replica| replica.status().term <= request.term)
        {
            hand_over(&self.node, replica, Some(NodeId(request.from)));
        }
        Ok(EndTermResponse {})
    }

    fn replace(&self, cx: &CallContext, request: ReplaceRequest) -> Result<ReplaceResponse, Status> {
        let Some(replica) = self.node.replica.get() else {
            return Err(Status::new(Code::Unavailable, "the node does not take part in its cluster yet"));
        };
        let deadline = cx.deadline().unwrap_or_else(|| time::now() + ANSWER_TIMEOUT);
        replacement::replace(replica, &request, deadline)?;
        Ok(ReplaceResponse {})
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        let _ = method;
        Dispatch::Fiber
    }
}

/// Has a later term than `term` begin without an election timeout. If that fails, the first answer
/// of this node to the old leader does the same more slowly.
pub(super) fn end_term(node: &Node, transport: &RpcTransport, term: Term) {
    let deadline = time::now() + ANSWER_TIMEOUT;
    let request = EndTermRequest { from: node.id.0, term };
    for channel in node.config.nodes.keys().filter_map(|id| transport.channel(NodeId(*id))) {
        let _ = KvPeerClient::new(channel.clone()).end_term(&request, deadline);
    }
}

/// Asks every other node of the conf file, and every other member, to introduce itself, all at the
/// same time.
///
/// A node with data tells them its start. They take no Raft message of it before that.
pub(super) fn ask(
    node: &Arc<Node>,
    transport: &RpcTransport,
    start: Option<Start>,
) -> BTreeMap<NodeId, Answer> {
    let deadline = time::now() + ANSWER_TIMEOUT;
    let start = start.map_or_else(Bytes::new, |start| start.encode());
    let members = node.replica.get().map(Replica::members).unwrap_or_default();
    let mut nodes: Vec<NodeId> = members.members().iter().map(|member| member.id).collect();
    nodes.extend(node.config.nodes.keys().map(|id| NodeId(*id)));
    nodes.sort_unstable();
    nodes.dedup();
    nodes.retain(|id| *id != node.id);
    let asked: Vec<_> = nodes
        .into_iter()
        .filter_map(|id| Some((id, transport.channel(id)?.clone())))
        .map(|(id, channel)| {
            let node = Arc::clone(node);
            let request = IntroduceRequest { from: node.id.0, start: start.clone() };
            let ask = move || ask_one(&node, id, &request, &channel, deadline);
            (id, FiberBuilder::new().name("introduce").spawn(ask))
        })
        .collect();
    let answer = |answer: Result<Answer, _>| answer.unwrap_or(Answer::Silent("asking it failed".to_owned()));
    asked.into_iter().map(|(id, fiber)| (id, answer(fiber.join()))).collect()
}

fn ask_one(
    node: &Node,
    id: NodeId,
    request: &IntroduceRequest,
    channel: &Channel,
    deadline: Instant,
) -> Answer {
    let response = match KvPeerClient::new(channel.clone()).introduce(request, deadline) {
        Ok(response) => response,
        Err(CallError::Remote(status))
            if matches!(status.code(), Code::UnknownService | Code::UnknownMethod) =>
        {
            return ask_last_release(channel, deadline);
        }
        Err(error) => return Answer::Silent(error.to_string()),
    };
    let own_cluster = &node.config.settings.cluster;
    if response.cluster != *own_cluster {
        return Answer::Silent(format!(
            "it belongs to the cluster {:?}, not to {own_cluster:?}",
            response.cluster
        ));
    }
    if response.id != id.0 {
        return Answer::Silent(format!("node {} answers at its address", response.id));
    }
    if response.is_outdated {
        return Answer::Outdated;
    }
    if !response.has_data {
        return Answer::Empty(Newcomer {
            id,
            incarnation: response.incarnation,
            application: u16::try_from(response.application).unwrap_or(u16::MAX),
            address: response.address,
            votes_without_data: response.votes_without_data,
            joins: false,
        });
    }
    match Membership::decode(&response.members) {
        Ok(founders) => Answer::Member {
            term: response.term,
            remembers: response.remembers,
            votes: !response.has_no_vote,
            cluster: response.number,
            founders,
            nodes: response.nodes.into_iter().map(NodeId).collect(),
        },
        Err(error) => Answer::Silent(error.to_string()),
    }
}

/// A node of the last release does not introduce itself. It votes at once, so it counts as one with
/// data.
fn ask_last_release(channel: &Channel, deadline: Instant) -> Answer {
    let answer = match KvClient::new(channel.clone()).status(&StatusRequest {}, deadline) {
        Ok(answer) => answer,
        Err(error) => return Answer::Silent(error.to_string()),
    };
    match serde_json::from_str::<NodeStatus>(&answer.json) {
        Ok(status) if status.role != Role::Starting => Answer::Member {
            term: status.term,
            remembers: true,
            votes: true,
            cluster: 0,
            founders: Membership::default(),
            nodes: Vec::new(),
        },
        Ok(_) => Answer::Silent("it is starting".to_owned()),
        Err(error) => Answer::Silent(error.to_string()),
    }
}

impl Node {
    /// What the program at an address says about itself.
    pub(super) fn introduced(
        &self,
        address: &Target,
        deadline: Instant,
    ) -> Result<IntroduceResponse, CallError> {
        let client = KvPeerClient::new(Intercepted::new(self.pool.channel_to(address), self.calls.clone()));
        client.introduce(&IntroduceRequest { from: self.id.0, ..IntroduceRequest::default() }, deadline)
    }

    /// Which node has answered, if it is not node `id` of this cluster.
    pub(super) fn stranger(&self, id: NodeId, answer: &IntroduceResponse) -> Option<String> {
        let own = self.replica.get().map_or(0, Replica::cluster);
        if answer.cluster != self.config.settings.cluster {
            Some(format!("a node of the cluster {:?}", answer.cluster))
        } else if own != 0 && answer.number != 0 && own != answer.number {
            Some("a node with data of another cluster".to_owned())
        } else {
            (answer.id != id.0).then(|| format!("node {}", answer.id))
        }
    }
}

/// The Raft service of a node that may not have a replica yet. Until then it refuses what arrives.
#[derive(Default)]
pub(super) struct LateRaftService(OnceLock<RaftService<KvMachine>>);

impl LateRaftService {
    /// From now on `service` answers.
    pub(super) fn begin(&self, service: RaftService<KvMachine>) {
        assert!(self.0.set(service).is_ok(), "a node has one replica");
    }
}

/// A registered [`LateRaftService`]. It takes messages only from starts of other nodes that are
/// written down.
pub(super) struct Registered(pub(super) Arc<LateRaftService>, pub(super) Arc<Starts>);

impl Service for Registered {
    fn name(&self) -> &str {
        "moon.Raft"
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        self.0.0.get().map_or(Dispatch::Inline, |service| service.dispatch(method))
    }

    fn call(&self, cx: &CallContext, method: &str, payload: Bytes) -> Result<Bytes, Status> {
        // Earlier releases do not say from which start their messages come.
        if let Some(start) = cx.metadata().get(starts::METADATA)
            && !Start::decode(start).is_some_and(|start| self.1.accepts(&start))
        {
            return Err(Status::new(Code::Unavailable, "the start of the sender is not known here yet"));
        }
        match self.0.0.get() {
            Some(service) => service.call(cx, method, payload),
            None => Err(Status::new(Code::Unavailable, "the node does not take part in its cluster yet")),
        }
    }
}
