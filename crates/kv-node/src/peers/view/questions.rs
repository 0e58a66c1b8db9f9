//! What a node asks single members: who they are, and where they stand.

use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Channel, Target};
use fiber_runtime::{FiberBuilder, JoinHandle};
use kv_protocol::command::{Error, Member, NodeStatus, Refusal};
use kv_protocol::wire::proto::{IntroduceRequest, IntroduceResponse, KvClient, KvPeerClient, StatusRequest};
use raft_core::core::NodeId;
use raft_core::replica::Replica;

use super::MemberView;
use crate::peers::connections::target_at;
use crate::peers::full_status::FullStatus;
use crate::peers::introduction::ask_over;
use raft_core::members::{Question, Reply};

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_millis(800);

/// How long a node may take to say whether its disk has room.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

impl MemberView {
    /// Asks the process at `address`, which should be node `id`. The error is text for operators.
    pub fn ask_peer(
        &self,
        id: NodeId,
        address: &str,
        question: &Question,
        deadline: Instant,
    ) -> Result<Reply, String> {
        let channel = self.channel_at(id, address)?;
        ask_over(channel, self.group.id(), id, question, deadline).map_err(|no_answer| no_answer.reason)
    }

    /// The Raft channel to node `id` if it leads to `address`, else one of the pool.
    fn channel_at(&self, id: NodeId, address: &str) -> Result<Channel, String> {
        #[cfg(feature = "sim")]
        if self.cut_off_from.lock(|cut| *cut == Some(id)) {
            return Err("it is cut off".to_owned());
        }
        let target = target_at(address).ok_or_else(|| format!("{address:?} is not an address"))?;
        let raft = self.peers.transport().channel(id);
        let leads_there = |channel: &&Channel| target.contains(&channel.target());
        Ok(raft.filter(leads_there).cloned().unwrap_or_else(|| self.peers.channel_to(&target)))
    }

    /// What the program at an address says about itself.
    pub(super) fn introduced(
        &self,
        address: &Target,
        deadline: Instant,
    ) -> Result<IntroduceResponse, CallError> {
        let client = KvPeerClient::new(self.peers.counted_to(address));
        client
            .introduce(&IntroduceRequest { from: self.group.id().0, ..IntroduceRequest::default() }, deadline)
    }

    /// Whether another than node `id` of this cluster has answered.
    pub(crate) fn is_stranger(&self, id: NodeId, answer: &IntroduceResponse) -> bool {
        let own = self.group.replica.get().map_or(0, Replica::cluster);
        answer.cluster != self.config.settings.cluster
            || answer.id != id.0
            || own != 0 && ![0, own].contains(&answer.number)
    }

    /// The states of the other members. One that does not answer has no process ID, and a note.
    pub(crate) fn statuses_of_others(&self) -> Vec<FullStatus> {
        let asked: Vec<(u64, JoinHandle<Result<FullStatus, String>>)> = self
            .all_members_now()
            .iter()
            .filter(|member| member.id != self.group.id().0)
            .map(|member| (member.id, self.ask_for_status(member)))
            .collect();
        asked
            .into_iter()
            .map(|(id, fiber)| {
                let answer = fiber.join().unwrap_or_else(|_| Err("asking it failed".to_owned()));
                answer.unwrap_or_else(|note| NodeStatus { id, note, ..NodeStatus::default() }.into())
            })
            .collect()
    }

    fn ask_for_status(&self, member: &Member) -> JoinHandle<Result<FullStatus, String>> {
        let address = self.target(NodeId(member.id));
        let channel = address.map(|address| self.peers.counted_to(&address));
        let deadline = self.group.call_deadline(TIMEOUT);
        FiberBuilder::new().name("overview").spawn(move || {
            let client = KvClient::new(channel.ok_or("its address is not known")?);
            let answer = client.status(&StatusRequest {}, deadline);
            let answer = answer.map_err(|error| error.to_string())?;
            serde_json::from_str(&answer.json).map_err(|error| error.to_string())
        })
    }

    /// Whether another node answers, and its disk is not full.
    pub fn has_room(&self, id: NodeId) -> bool {
        self.status_at(id, self.group.call_deadline(STATUS_TIMEOUT)).is_ok_and(|status| !status.disk_full)
    }

    /// The bytes a second by which the log of another node may grow, if it answers and has a limit.
    pub fn log_rate_of(&self, id: NodeId) -> Option<u64> {
        self.full_status_at(id, self.group.call_deadline(STATUS_TIMEOUT)).ok()?.max_log_rate
    }

    /// The status of the leader, if another node leads and answers.
    pub fn status_of_leader(&self) -> Option<NodeStatus> {
        let leader = self.known_leader().filter(|leader| *leader != self.group.id())?;
        self.status_at(leader, self.group.call_deadline(STATUS_TIMEOUT)).ok()
    }

    pub(crate) fn status_at(&self, node: NodeId, deadline: Instant) -> Result<NodeStatus, Error> {
        self.full_status_at(node, deadline).map(|status| status.node)
    }

    fn full_status_at(&self, node: NodeId, deadline: Instant) -> Result<FullStatus, Error> {
        let unreachable = || Error::NotExecuted { reason: Refusal::LeaderUnreachable, leader: Some(node) };
        let address = self.target(node).ok_or_else(unreachable)?;
        let client = KvClient::new(self.peers.counted_to(&address));
        let status = client.status(&StatusRequest {}, deadline).map_err(|_| unreachable())?;
        serde_json::from_str(&status.json).map_err(|_| unreachable())
    }
}
