//! The serving side of `KvMembers`: operators look at the members and change them.

use fiber_rpc::{CallContext, Status};
use fiber_runtime::time;
use kv_protocol::wire::proto::{
    ChangeMemberRequest, KvMembers, ListMembersRequest, MemberList, TransferRequest, TransferResponse,
};
use raft_core::core::NodeId;

use super::{DEFAULT_DEADLINE, KvService, gate};

impl KvMembers for KvService {
    /// A change that still waits for a leader must not be made after its operator has given up.
    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn list(&self, _: &CallContext, _: ListMembersRequest) -> Result<MemberList, Status> {
        Ok(MemberList { members: self.members.member_entries() })
    }

    fn change(&self, cx: &CallContext, request: ChangeMemberRequest) -> Result<MemberList, Status> {
        let deadline = cx.deadline().unwrap_or_else(|| time::now() + DEFAULT_DEADLINE);
        // Before the change, because a caller that goes away interrupts this method.
        let id = request.member.as_ref().map_or(0, |member| member.id);
        gate::audit(cx, format_args!("member change requested: {:?} node {id}", request.change()));
        self.changes.change_member(&request, deadline)?;
        self.barrier.await_own_state(deadline);
        Ok(MemberList { members: self.members.member_entries() })
    }

    fn transfer(&self, cx: &CallContext, request: TransferRequest) -> Result<TransferResponse, Status> {
        let deadline = cx.deadline().unwrap_or_else(|| time::now() + DEFAULT_DEADLINE);
        gate::audit(cx, format_args!("leadership transfer to node {} requested", request.to));
        self.changes.move_leadership(&request, deadline)?;
        self.barrier.await_own_leader(NodeId(request.to), deadline);
        Ok(TransferResponse {})
    }
}
