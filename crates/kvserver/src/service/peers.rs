//! The serving side of the calls by which two nodes ask each other about their directories.

use std::sync::Arc;

use fiber_rpc::{CallContext, Code, Dispatch, Status};
use kv_node::group::Group;
use kv_node::peers::introduction;
use kv_node::peers::release::ReleaseCheck;
use kv_node::peers::view::MemberView;
use kv_protocol::wire::proto::{
    Acquaintance, AncestorsRequest, AncestorsResponse, EndTermRequest, EndTermResponse, IntroduceRequest,
    IntroduceResponse, KvLineage, KvMeeting, KvPeer, MeetRequest,
};
use raft_core::core::NodeId;
use raft_core::members::{Holds, Question, Start};
use raft_core::replica::Roster;

/// Introduces a node to the others.
#[derive(Clone)]
pub(crate) struct PeerService {
    roster: Arc<Roster>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    releases: Arc<ReleaseCheck>,
}

impl PeerService {
    pub(crate) fn new(
        roster: &Arc<Roster>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        releases: &Arc<ReleaseCheck>,
    ) -> PeerService {
        PeerService {
            roster: Arc::clone(roster),
            group: Arc::clone(group),
            members: Arc::clone(members),
            releases: Arc::clone(releases),
        }
    }
}

impl KvLineage for PeerService {
    fn ancestors(&self, _: &CallContext, _: AncestorsRequest) -> Result<AncestorsResponse, Status> {
        Ok(AncestorsResponse { clusters: self.roster.ancestors() })
    }
}

impl KvMeeting for PeerService {
    fn meet(
        &self,
        _: &CallContext,
        MeetRequest { question, to, caller }: MeetRequest,
    ) -> Result<Acquaintance, Status> {
        let request = question.unwrap_or_default();
        if let Some(node) = caller.as_ref().and_then(|caller| caller.node.as_ref()) {
            self.releases.check(node)?;
        }
        let caller = caller.map(introduction::decode).transpose().map_err(Status::invalid_argument)?;
        let question = Question {
            start: Start::decode(&request.start),
            caller: caller.map(|caller| (NodeId(to), caller)),
        };
        let reply = self.roster.answer(question).map_err(|error| {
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
        if let Some(report) = self.members.report_to_others() {
            node.present_term = report.term;
            node.present = report.members;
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
        if self.group.replica.get().is_some_and(|replica| replica.status().term <= request.term) {
            self.group.transfer_leadership(&[NodeId(request.from)]);
        }
        Ok(EndTermResponse {})
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Fiber
    }
}
