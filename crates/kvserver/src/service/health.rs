//! Both sides of `KvHealth`: followers and `kvctl` ask the leader which members are up.

use std::sync::Arc;
use std::time::Instant;

use fiber_rpc::{CallContext, CallError, Caller, Code, Dispatch, Status};

use super::KvService;
use super::proto::{HealthEntry, HealthReport, HealthRequest, KvHealth, KvHealthClient, KvHealthServer};
use crate::command::{Health, MemberHealth};
use crate::node::Node;

impl KvService {
    /// The service that reports which members are up, to be given to the same server.
    pub fn health(node: Arc<Node>) -> KvHealthServer<KvService> {
        KvHealthServer::new(KvService { node })
    }
}

impl KvHealth for KvService {
    fn report(&self, _: &CallContext, _: HealthRequest) -> Result<HealthReport, Status> {
        // Nodes without a leader must not take each other's word for one.
        if !self.node.hears_leader() {
            return Err(Status::new(Code::Unavailable, "no leader is known"));
        }
        let entry =
            |MemberHealth { id, votes, is_up, match_index }| HealthEntry { id, votes, is_up, match_index };
        Ok(HealthReport { members: self.node.health_now().members.into_iter().map(entry).collect() })
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Inline
    }
}

/// Asks a node which members are up.
pub(crate) fn ask(caller: impl Caller, deadline: Instant) -> Result<Health, CallError> {
    let report = KvHealthClient::new(caller).report(&HealthRequest {}, deadline)?;
    let member =
        |HealthEntry { id, votes, is_up, match_index }| MemberHealth { id, votes, is_up, match_index };
    Ok(Health { is_cut_off: false, members: report.members.into_iter().map(member).collect() })
}
