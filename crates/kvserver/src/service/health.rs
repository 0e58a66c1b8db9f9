//! The serving side of `KvHealth`: followers and `kvctl` ask the leader which members are up.

use fiber_rpc::{CallContext, Code, Dispatch, Status};
use kv_protocol::command::{Health, MemberHealth};
use kv_protocol::wire::proto::{HealthEntry, HealthReport, HealthRequest, KvHealth};

use super::KvService;

impl KvHealth for KvService {
    fn report(&self, _: &CallContext, _: HealthRequest) -> Result<HealthReport, Status> {
        // Nodes without a leader must not take each other's word for one.
        if self.group.replica.get().is_none_or(|replica| replica.standing().2.is_none()) {
            return Err(Status::new(Code::Unavailable, "no leader is known"));
        }
        let Health { members, mut zones, .. } = self.detector.health_now();
        // So the followers of a leader that loads or is stalled learn that nobody is served.
        let hindered = self.group.hindrance().map(|_| self.group.id().0);
        let entry = |MemberHealth { id, votes, is_up, match_index, lag, round_trip_us, .. }| {
            let is_up = is_up && hindered != Some(id);
            let zone = zones.remove(&id).unwrap_or_default();
            HealthEntry { id, votes, is_up, match_index, lag, round_trip_us, zone }
        };
        Ok(HealthReport { members: members.into_iter().map(entry).collect() })
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Inline
    }
}
