//! The states of all members, as one node sees them.

use std::time::Duration;

use fiber_rpc::intercept::Intercepted;
use fiber_runtime::{FiberBuilder, JoinHandle};
use kv_protocol::command::{Member, NodeStatus};
use kv_protocol::wire::proto::{KvClient, StatusRequest};
use raft_core::core::NodeId;

use super::Node;

/// How long a member may take to answer.
const PATIENCE: Duration = Duration::from_millis(800);

impl Node {
    /// The states of the members, this node first. One that does not answer has no process id, and
    /// a note.
    pub(super) fn overview(&self) -> Vec<NodeStatus> {
        let own = self.status_now();
        let asked: Vec<(u64, JoinHandle<Result<NodeStatus, String>>)> = own
            .members
            .iter()
            .filter(|member| member.id != own.id)
            .map(|member| (member.id, self.ask_for_status(member)))
            .collect();
        let mut states = vec![own];
        states.extend(asked.into_iter().map(|(id, fiber)| {
            let answer = fiber.join().unwrap_or_else(|_| Err("asking it failed".to_owned()));
            answer.unwrap_or_else(|note| NodeStatus { id, note, ..NodeStatus::default() })
        }));
        states
    }

    fn ask_for_status(&self, member: &Member) -> JoinHandle<Result<NodeStatus, String>> {
        let address = self.target(NodeId(member.id));
        let channel =
            address.map(|address| Intercepted::new(self.pool.channel_to(&address), self.calls.clone()));
        let deadline = self.group.call_deadline(PATIENCE);
        FiberBuilder::new().name("overview").spawn(move || {
            let client = KvClient::new(channel.ok_or("its address is not known")?);
            let answer = client.status(&StatusRequest {}, deadline);
            let answer = answer.map_err(|error| error.to_string())?;
            serde_json::from_str(&answer.json).map_err(|error| error.to_string())
        })
    }
}
