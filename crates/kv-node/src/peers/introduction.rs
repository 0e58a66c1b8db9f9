//! What a node says about itself, in the messages of `kv.proto`.

use std::time::Instant;

use fiber_rpc::Channel;
use kv_protocol::wire::WITNESS;
use kv_protocol::wire::proto::{
    self, Acquaintance, AncestorsRequest, IntroduceRequest, IntroduceResponse, KvLineageClient,
    KvMeetingClient, LogState, MeetRequest, Place,
};
use raft_core::core::{EntryId, Membership, NodeId};
use raft_core::members::{Data, Holds, NoAnswer, NodeInfo, Question, Reply, Silence, StandIn, Start, Zone};

use crate::members::PROGRAM;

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
    let log = node.data().map(|data| encode_data(data, &mut message));
    let configured = node.configured.iter().map(|id| id.0).collect();
    let Zone { name: zone, is_preferred } = node.zone.clone();
    let mut addresses = node.addresses.clone();
    if node.is_witness {
        addresses.resize(addresses.len().max(2), String::new());
        WITNESS.clone_into(&mut addresses[1]);
    }
    Acquaintance { node: Some(message), addresses, configured, log, zone, is_preferred }
}

/// Adds to `message` the parts of `data` that it has fields for, and returns the rest.
fn encode_data(data: &Data, message: &mut IntroduceResponse) -> LogState {
    message.has_data = true;
    message.number = data.cluster;
    message.term = data.term;
    message.remembers = data.remembers;
    message.members = data.founders.encode();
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
    let holds = match log {
        Some(log) => Holds::Data(Box::new(data(&message, &log)?)),
        None => Holds::Nothing,
    };
    let is_witness = addresses.get_mut(1).filter(|resp| *resp == WITNESS).map(String::clear).is_some();
    Ok(NodeInfo {
        is_witness,
        id: NodeId(message.id),
        name: message.cluster,
        addresses,
        incarnation: message.incarnation,
        application: u16::try_from(message.application).unwrap_or(u16::MAX),
        is_forced: message.votes_without_data,
        configured: configured.into_iter().map(NodeId).collect(),
        zone: Zone { name: zone, is_preferred },
        holds,
    })
}

fn data(message: &IntroduceResponse, log: &LogState) -> Result<Data, String> {
    let list = |bytes| Membership::decode(bytes).map_err(|error| error.to_string());
    let stand_in = |it: &proto::StandIn| StandIn {
        node: NodeId(it.node),
        former: it.former,
        incarnation: it.incarnation,
        survivor: NodeId(it.survivor),
        last: EntryId { term: it.last_term, index: it.last_index },
    };
    Ok(Data {
        cluster: message.number,
        ancestors: Vec::new(),
        founders: list(&message.members)?,
        term: message.term,
        remembers: message.remembers,
        members: list(&log.members)?,
        addresses: log.places.iter().map(|it| (NodeId(it.id), it.rpc.clone())).collect(),
        leader: log.leader.map(NodeId),
        last: EntryId { term: log.last_term, index: log.last_index },
        stand_ins: log.stand_ins.iter().map(stand_in).collect(),
        start: Start::decode(&log.start),
        earlier_starts: log.earlier_starts.clone(),
        true_incarnations_since: PROGRAM.true_incarnations_since,
    })
}

/// Asks for node `id` over `channel`, as node `own`.
pub fn ask_over(
    channel: Channel,
    own: NodeId,
    id: NodeId,
    question: &Question,
    deadline: Instant,
) -> Result<Reply, NoAnswer> {
    let start = question.start.map(|start| start.encode()).unwrap_or_default();
    let caller = question.caller.as_ref().map(|(_, caller)| encode(caller));
    let request = MeetRequest { question: Some(IntroduceRequest { from: own.0, start }), to: id.0, caller };
    let answer = KvMeetingClient::new(channel.clone()).meet(&request, deadline).map_err(|error| {
        let is_refusal =
            error.status().map_or_else(|| channel.refusal().is_some(), kv_protocol::wire::is_refusal);
        NoAnswer {
            reason: error.to_string(),
            kind: if is_refusal { Silence::Refusal } else { Silence::Unreachable },
        }
    })?;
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
