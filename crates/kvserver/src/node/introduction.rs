//! What a node says about itself, in the messages of `kv.proto`, of this release and of version
//! 0.2.

use raft_core::core::{EntryId, Member, Membership, NodeId, Standing};

use crate::members::{Data, Holds, Introduction, StandIn, Start};
use crate::service::proto::{self, IntroduceResponse, LogState, Place};

/// Encodes everything but the fields for nodes outside of the cluster.
pub(super) fn encode(node: &Introduction) -> IntroduceResponse {
    let mut message = IntroduceResponse {
        id: node.id.0,
        cluster: node.name.clone(),
        incarnation: node.incarnation,
        application: node.application.into(),
        address: node.addresses.first().cloned().unwrap_or_default(),
        addresses: node.addresses.clone(),
        votes_without_data: node.is_forced,
        configured: node.configured.iter().map(|id| id.0).collect(),
        ..IntroduceResponse::default()
    };
    let Some(data) = node.data() else { return message };
    (message.has_data, message.number, message.term) = (true, data.cluster, data.term);
    (message.remembers, message.members) = (data.remembers, data.founders.encode());
    message.has_no_vote = !data.members.get(node.id).is_some_and(Member::votes);
    message.nodes = data.members.members().iter().map(|member| member.id.0).collect();
    let stand_in = |it: &StandIn| proto::StandIn {
        node: it.node.0,
        former: it.former,
        incarnation: it.incarnation,
        survivor: it.survivor.0,
        last_term: it.last.term,
        last_index: it.last.index,
    };
    message.log = Some(LogState {
        members: data.members.encode(),
        places: data.places.iter().map(|(id, place)| Place { id: id.0, rpc: place.clone() }).collect(),
        leader: data.leader.map(|leader| leader.0),
        last_term: data.last.term,
        last_index: data.last.index,
        stand_ins: data.stand_ins.iter().map(stand_in).collect(),
        start: data.start.map(|start| start.encode()).unwrap_or_default(),
        earlier_starts: data.earlier_starts.clone(),
    });
    message
}

/// Decodes a message. The error is text for operators.
pub(super) fn decode(message: IntroduceResponse) -> Result<Introduction, String> {
    let holds = if message.has_data { Holds::Data(Box::new(data(&message)?)) } else { Holds::Nothing };
    Ok(Introduction {
        id: NodeId(message.id),
        name: message.cluster,
        addresses: if message.addresses.is_empty() { vec![message.address] } else { message.addresses },
        incarnation: message.incarnation,
        application: u16::try_from(message.application).unwrap_or(u16::MAX),
        is_forced: message.votes_without_data,
        configured: message.configured.into_iter().map(NodeId).collect(),
        holds,
    })
}

fn data(message: &IntroduceResponse) -> Result<Data, String> {
    let list = |bytes| Membership::decode(bytes).map_err(|error| error.to_string());
    let (cluster, term, remembers) = (message.number, message.term, message.remembers);
    let data = Data { cluster, term, remembers, founders: list(&message.members)?, ..Data::default() };
    let Some(log) = &message.log else {
        // Version 0.2 names the members, and while it has a leader also their votes and addresses.
        let member = |id: &u64| {
            let is_learner = message.present.iter().any(|it| it.id == *id && !it.votes)
                || *id == message.id && message.has_no_vote;
            Member::new(NodeId(*id)).with(if is_learner { Standing::Learner } else { Standing::Voter })
        };
        return Ok(Data {
            members: Membership::new(cluster, message.nodes.iter().map(member)),
            places: message.present.iter().map(|it| (NodeId(it.id), it.rpc.clone())).collect(),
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
        places: log.places.iter().map(|it| (NodeId(it.id), it.rpc.clone())).collect(),
        leader: log.leader.map(NodeId),
        last: EntryId { term: log.last_term, index: log.last_index },
        stand_ins: log.stand_ins.iter().map(stand_in).collect(),
        start: Start::decode(&log.start),
        earlier_starts: log.earlier_starts.clone(),
        ..data
    })
}
