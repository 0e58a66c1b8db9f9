//! What a node says about itself, in the messages of `kv.proto`, of this release and of version
//! 0.2.

use std::time::Instant;

use fiber_rpc::{CallError, Channel, Code};
use kv_config::Config;
use kv_protocol::command::{NodeStatus, Role};
use kv_protocol::wire::WITNESS;
use kv_protocol::wire::proto::{
    self, Acquaintance, AncestorsRequest, IntroduceRequest, IntroduceResponse, KvClient, KvLineageClient,
    KvMeetingClient, KvPeerClient, LogState, MeetRequest, Place, StatusRequest,
};
use raft_core::core::{EntryId, Member, Membership, NodeId, Standing};

use crate::members::{Data, Holds, NodeInfo, Question, Reply, StandIn, Start, Zone};

/// Encodes everything but the fields for nodes outside of the cluster.
pub fn encode(node: &NodeInfo) -> Acquaintance {
    let mut message = IntroduceResponse {
        id: node.id.0,
        cluster: node.name.clone(),
        incarnation: node.incarnation,
        application: node.application.into(),
        address: node.addresses.first().cloned().unwrap_or_default(),
        votes_without_data: node.is_forced,
        ..IntroduceResponse::default()
    };
    let log = node.data().map(|data| encode_data(node.id, data, &mut message));
    let configured = node.configured.iter().map(|id| id.0).collect();
    let Zone { name: zone, is_preferred } = node.zone.clone();
    let mut addresses = node.addresses.clone();
    if node.is_witness {
        addresses.resize(addresses.len().max(2), String::new());
        WITNESS.clone_into(&mut addresses[1]);
    }
    Acquaintance { node: Some(message), addresses, configured, log, zone, is_preferred }
}

/// Adds to `message` what version 0.2 knows of the data of node `id`, and returns the rest.
fn encode_data(id: NodeId, data: &Data, message: &mut IntroduceResponse) -> LogState {
    message.has_data = true;
    message.number = data.cluster;
    message.term = data.term;
    message.remembers = data.remembers;
    message.members = data.founders.encode();
    message.has_no_vote = !data.members.get(id).is_some_and(Member::votes);
    message.nodes = data.members.members().iter().map(|member| member.id.0).collect();
    let stand_in = |it: &StandIn| proto::StandIn {
        node: it.node.0,
        former: it.former,
        incarnation: it.incarnation,
        survivor: it.survivor.0,
        last_term: it.last.term,
        last_index: it.last.index,
    };
    LogState {
        members: data.members.encode(),
        places: data.addresses.iter().map(|(id, address)| Place { id: id.0, rpc: address.clone() }).collect(),
        leader: data.leader.map(|leader| leader.0),
        last_term: data.last.term,
        last_index: data.last.index,
        stand_ins: data.stand_ins.iter().map(stand_in).collect(),
        start: data.start.map(|start| start.encode()).unwrap_or_default(),
        earlier_starts: data.earlier_starts.clone(),
    }
}

/// Decodes a message. The error is text for operators.
pub fn decode(
    Acquaintance { node, mut addresses, configured, log, zone, is_preferred }: Acquaintance,
) -> Result<NodeInfo, String> {
    let message = node.ok_or("it does not introduce itself")?;
    let holds =
        if message.has_data { Holds::Data(Box::new(data(&message, log.as_ref())?)) } else { Holds::Nothing };
    let is_witness = addresses.get_mut(1).filter(|resp| *resp == WITNESS).map(String::clear).is_some();
    Ok(NodeInfo {
        is_witness,
        id: NodeId(message.id),
        name: message.cluster,
        addresses: if addresses.is_empty() { vec![message.address] } else { addresses },
        incarnation: message.incarnation,
        application: u16::try_from(message.application).unwrap_or(u16::MAX),
        is_forced: message.votes_without_data,
        configured: configured.into_iter().map(NodeId).collect(),
        zone: Zone { name: zone, is_preferred },
        holds,
    })
}

fn data(message: &IntroduceResponse, log: Option<&LogState>) -> Result<Data, String> {
    let list = |bytes| Membership::decode(bytes).map_err(|error| error.to_string());
    let cluster = message.number;
    let term = message.term;
    let remembers = message.remembers;
    let data = Data { cluster, term, remembers, founders: list(&message.members)?, ..Data::default() };
    let Some(log) = log else {
        // Version 0.2 names the members, and while it has a leader also their votes and addresses.
        let member = |id: &u64| {
            let is_learner = message.present.iter().any(|it| it.id == *id && !it.votes)
                || *id == message.id && message.has_no_vote;
            Member::new(NodeId(*id)).with(if is_learner { Standing::Learner } else { Standing::Voter })
        };
        return Ok(Data {
            members: Membership::new(cluster, message.nodes.iter().map(member)),
            addresses: message.present.iter().map(|it| (NodeId(it.id), it.rpc.clone())).collect(),
            leader: message.present.first().map(|it| NodeId(it.id)),
            ..data
        });
    };
    let stand_in = |it: &proto::StandIn| StandIn {
        node: NodeId(it.node),
        former: it.former,
        incarnation: it.incarnation,
        survivor: NodeId(it.survivor),
        last: EntryId { term: it.last_term, index: it.last_index },
    };
    Ok(Data {
        members: list(&log.members)?,
        addresses: log.places.iter().map(|it| (NodeId(it.id), it.rpc.clone())).collect(),
        leader: log.leader.map(NodeId),
        last: EntryId { term: log.last_term, index: log.last_index },
        stand_ins: log.stand_ins.iter().map(stand_in).collect(),
        start: Start::decode(&log.start),
        earlier_starts: log.earlier_starts.clone(),
        ..data
    })
}

/// Asks for node `id` over `channel`, as node `own`, in the words of whichever release answers.
pub fn ask_over(
    channel: Channel,
    config: &Config,
    own: NodeId,
    id: NodeId,
    question: &Question,
    deadline: Instant,
) -> Result<Reply, String> {
    let start = question.start.map(|start| start.encode()).unwrap_or_default();
    let plain = IntroduceRequest { from: own.0, start };
    let caller = question.caller.as_ref().map(|(_, caller)| encode(caller));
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
            let mut node = decode(answer)?;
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
fn ask_first_release(config: &Config, channel: Channel, deadline: Instant) -> Result<NodeInfo, String> {
    let answer =
        KvClient::new(channel).status(&StatusRequest {}, deadline).map_err(|error| error.to_string())?;
    let status: NodeStatus = serde_json::from_str(&answer.json).map_err(|error| error.to_string())?;
    if status.role == Role::Starting {
        return Err("it is starting".to_owned());
    }
    let members = Membership::of_voters(&config.nodes.keys().map(|id| NodeId(*id)).collect::<Vec<_>>());
    let term = status.term;
    let leader = status.leader_id.map(NodeId);
    let data = Data { founders: members.clone(), members, term, leader, remembers: true, ..Data::default() };
    let id = NodeId(status.id);
    let name = config.settings.cluster.clone();
    Ok(NodeInfo { id, name, holds: Holds::Data(Box::new(data)), ..NodeInfo::default() })
}
