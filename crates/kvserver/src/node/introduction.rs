//! What a node says about itself, in the messages of `kv.proto`, of this release and of version
//! 0.2.

use kv_protocol::wire::proto::{self, Acquaintance, IntroduceResponse, LogState, Place};
use raft_core::core::{EntryId, Member, Membership, NodeId, Standing};

use crate::members::{Data, Holds, Introduction, StandIn, Start, Zone};

/// Encodes everything but the fields for nodes outside of the cluster.
pub(super) fn encode(node: &Introduction) -> Acquaintance {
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
    Acquaintance {
        node: Some(message),
        addresses: node.addresses.clone(),
        configured,
        log,
        zone,
        is_preferred,
    }
}

/// Adds to `message` what version 0.2 knows of the data of node `id`, and returns the rest.
fn encode_data(id: NodeId, data: &Data, message: &mut IntroduceResponse) -> LogState {
    (message.has_data, message.number, message.term) = (true, data.cluster, data.term);
    (message.remembers, message.members) = (data.remembers, data.founders.encode());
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
        places: data.places.iter().map(|(id, place)| Place { id: id.0, rpc: place.clone() }).collect(),
        leader: data.leader.map(|leader| leader.0),
        last_term: data.last.term,
        last_index: data.last.index,
        stand_ins: data.stand_ins.iter().map(stand_in).collect(),
        start: data.start.map(|start| start.encode()).unwrap_or_default(),
        earlier_starts: data.earlier_starts.clone(),
    }
}

/// Decodes a message. The error is text for operators.
pub(super) fn decode(
    Acquaintance { node, addresses, configured, log, zone, is_preferred }: Acquaintance,
) -> Result<Introduction, String> {
    let message = node.ok_or("it does not introduce itself")?;
    let holds =
        if message.has_data { Holds::Data(Box::new(data(&message, log.as_ref())?)) } else { Holds::Nothing };
    Ok(Introduction {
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
    let (cluster, term, remembers) = (message.number, message.term, message.remembers);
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
