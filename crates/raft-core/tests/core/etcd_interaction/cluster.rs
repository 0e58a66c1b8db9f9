//! Runs the commands of a script with a cluster of cores.
//!
//! A script decides which node acts next: `process-ready` carries out the effects of a core,
//! `deliver-msgs` delivers messages, and `stabilize` repeats both until there is no more work. With
//! `async-storage-writes` a script has separate commands for the disk and the state machine of a
//! node.

use bytes::Bytes;
use raft_core::core::{
    Body, Config, EntryId, Event, Membership, Message, NodeId, Role, SnapshotMeta, Standing, Term,
};

use super::super::etcd_script::{Command, member};
use super::node::{Node, TICKS, Transition};

/// An election timeout, in ticks of a script.
const ELECTION_TICKS: u32 = 3;

/// Why the rest of a script cannot be compared: the core behaves differently by design.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(super) enum Stop {
    #[error(
        "a leader that is removed hands over by itself, and one of etcd leads on or steps down without an heir"
    )]
    HandOver,
    #[error("a change of the members counts as soon as it is in the log, and with etcd when it is applied")]
    Members,
}

/// A message or a snapshot in flight.
pub(super) enum Letter {
    Message(Message),
    Snapshot { from: NodeId, to: NodeId, term: Term, meta: SnapshotMeta, members: Membership },
}

impl Letter {
    fn to(&self) -> NodeId {
        match self {
            Letter::Message(message) => message.to,
            Letter::Snapshot { to, .. } => *to,
        }
    }

    /// Returns its name in etcd.
    fn kind(&self) -> &'static str {
        let Letter::Message(message) = self else { return "MsgSnap" };
        match &message.body {
            Body::RequestVote(request) if request.pre_vote => "MsgPreVote",
            Body::RequestVote(_) => "MsgVote",
            Body::VoteResponse(response) if response.pre_vote => "MsgPreVoteResp",
            Body::VoteResponse(_) => "MsgVoteResp",
            Body::AppendEntries(_) => "MsgApp",
            Body::AppendResponse(_) => "MsgAppResp",
            Body::Heartbeat(_) => "MsgHeartbeat",
            Body::HeartbeatResponse(_) => "MsgHeartbeatResp",
            Body::TimeoutNow => "MsgTimeoutNow",
        }
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Cluster {
    nodes: Vec<Node>,
    /// Whether the reads of each node use leases.
    has_leases: Vec<bool>,
    letters: Vec<Letter>,
}

impl Cluster {
    pub(super) fn find(&self, id: u64) -> Option<&Node> {
        self.nodes.get(usize::try_from(id).ok()?.checked_sub(1)?)
    }

    /// Returns why facts differ from those of etcd, if the core behaves differently by design.
    pub(super) fn difference(&self) -> Option<Stop> {
        let waits_for_new_members = |node: &Node| {
            let status = node.core.status();
            let holds = |id| match status.peers.iter().find(|peer| peer.id == id) {
                Some(peer) => peer.match_index,
                None if id == status.id => status.persisted_index,
                None => 0,
            };
            let change = node.core.members_index();
            // A majority of the members before the change has it.
            status.role == Role::Leader
                && change > status.commit_index
                && node.members.quorum().committed(|id| Some(holds(id))) >= change
        };
        self.nodes.iter().any(waits_for_new_members).then_some(Stop::Members)
    }

    /// Whether a command applies to every node.
    pub(super) fn is_for_all(&self, command: &Command) -> bool {
        let named = command.numbers();
        named.is_empty() || (1..=self.nodes.len() as u64).all(|id| named.contains(&id))
    }

    /// Runs a command. Returns whether a proposal was accepted; true for all other commands.
    pub(super) fn run(&mut self, command: &Command) -> Result<bool, Stop> {
        let nodes = command.numbers();
        let one = || nodes.first().map_or_else(|| panic!("{command:?}"), |id| *id as usize - 1);
        let all = || match nodes.is_empty() {
            true => (0..self.nodes.len()).collect::<Vec<_>>(),
            false => nodes.iter().map(|id| *id as usize - 1).collect(),
        };
        match command.name.as_str() {
            "log-level" | "raft-state" | "raft-log" | "status" | "_breakpoint" => {}
            "add-nodes" => self.add_nodes(command),
            "campaign" => self.nodes[one()].step(Event::Campaign),
            "stabilize" => self.stabilize(&all())?,
            "process-ready" => all().into_iter().try_for_each(|node| self.process_ready(node))?,
            "process-append-thread" => all().into_iter().try_for_each(|node| self.finish_write(node))?,
            "process-apply-thread" => all().into_iter().for_each(|node| self.nodes[node].finish_batch()),
            "deliver-msgs" => self.deliver_or_drop(command),
            "tick-heartbeat" => self.nodes[one()].tick(1),
            "tick-election" => self.nodes[one()].tick(ELECTION_TICKS),
            "set-randomized-election-timeout" => {
                let timeout = command.number(command.option("timeout").expect("a timeout"));
                self.nodes[one()].timeout = Some((timeout, 0));
            }
            "propose" => {
                let data = command.arguments.get(1).cloned().unwrap_or_default();
                let leader = self.leader_for(one());
                return Ok(leader.is_some_and(|leader| self.nodes[leader].propose(Bytes::from(data))));
            }
            "propose-conf-change" => {
                let transition = match command.option("transition") {
                    Some("implicit") => Transition::Implicit,
                    Some("explicit") => Transition::Explicit,
                    _ => Transition::Auto,
                };
                let operations = command.operations().map(str::to_owned).collect();
                if let Some(leader) = self.leader_for(one()) {
                    self.nodes[leader].propose_change(operations, transition);
                }
            }
            "transfer-leadership" => {
                let (from, to) = (command.list("from")[0], NodeId(command.list("to")[0]));
                let leader = &mut self.nodes[from as usize - 1];
                leader.transferee = Some(to);
                leader.step(Event::TransferLeadership { to });
            }
            "report-unreachable" => self.nodes[one()].step(Event::Unreachable { peer: NodeId(nodes[1]) }),
            "send-snapshot" => {
                let letter = self.nodes[one()].snapshot_for(NodeId(nodes[1]));
                self.letters.push(letter);
            }
            "compact" => self.nodes[one()].compact(nodes[1]),
            "forget-leader" => {
                let node = one();
                let status = self.nodes[node].core.status();
                let forgets = status.role == Role::Follower && status.leader.is_some();
                // If reads use leases, etcd refuses it.
                if forgets && !self.has_leases[node] {
                    let letters = self.nodes[node].forget_leader()?;
                    self.letters.extend(letters);
                }
            }
            name => panic!("line {}: unknown command {name}", command.line),
        }
        Ok(true)
    }

    fn add_nodes(&mut self, command: &Command) {
        let is_on = |key: &str| command.option(key) == Some("true");
        let option = |key: &str| command.option(key).map(|value| command.number(value));
        let voters = command.list("voters").into_iter().map(|id| member(id, Standing::Voter));
        let learners = command.list("learners").into_iter().map(|id| member(id, Standing::Learner));
        let members = Membership::new(0, voters.chain(learners));
        let last = EntryId { term: 1, index: option("index").unwrap_or(0) };
        for _ in 0..command.numbers()[0] {
            let id = NodeId(self.nodes.len() as u64 + 1);
            let mut config = Config::new(id, vec![id]);
            config.heartbeat_ticks = TICKS;
            config.election_ticks = TICKS * ELECTION_TICKS;
            config.pre_vote = is_on("prevote");
            config.check_quorum = is_on("checkquorum");
            config.max_inflight_messages = option("inflight").unwrap_or(256) as usize;
            config.max_apply_bytes =
                option("max-committed-size-per-ready").map_or(1 << 20, |bytes| bytes as usize);
            config.trailing_entries = 0;
            self.nodes.push(Node::new(config, last, members.clone(), is_on("async-storage-writes")));
            self.has_leases.push(command.option("read-only") == Some("lease-based"));
        }
    }

    /// Returns the node that accepts the proposals of `node`: here a driver sends them to the
    /// leader, while etcd forwards them automatically.
    fn leader_for(&self, node: usize) -> Option<usize> {
        self.nodes[node].core.leader().map(|leader| leader.0 as usize - 1)
    }

    fn process_ready(&mut self, node: usize) -> Result<(), Stop> {
        let letters = self.nodes[node].process_ready()?;
        self.letters.extend(letters);
        Ok(())
    }

    fn finish_write(&mut self, node: usize) -> Result<(), Stop> {
        let letters = self.nodes[node].finish_write()?;
        self.letters.extend(letters);
        Ok(())
    }

    fn deliver_or_drop(&mut self, command: &Command) {
        let kind = command.option("type");
        let dropped = command.list("drop");
        let (drop, stay) = std::mem::take(&mut self.letters).into_iter().partition::<Vec<_>, _>(|letter| {
            dropped.contains(&letter.to().0) && kind.is_none_or(|kind| kind == letter.kind())
        });
        self.letters = stay;
        for letter in drop {
            if let Letter::Snapshot { from, to, .. } = letter {
                self.nodes[from.0 as usize - 1].step(Event::SnapshotSent { to, meta: None });
            }
        }
        for id in command.numbers() {
            self.deliver(id as usize - 1, kind);
        }
    }

    /// Delivers the messages in flight to a node. Returns whether there were any.
    fn deliver(&mut self, node: usize, kind: Option<&str>) -> bool {
        let id = NodeId(node as u64 + 1);
        let (mine, others) = std::mem::take(&mut self.letters).into_iter().partition::<Vec<_>, _>(|letter| {
            letter.to() == id && kind.is_none_or(|kind| kind == letter.kind())
        });
        self.letters = others;
        let is_any = !mine.is_empty();
        for letter in mine {
            match letter {
                Letter::Message(message) => self.nodes[node].receive(message),
                Letter::Snapshot { from, to, term, meta, members } => {
                    self.nodes[node].receive_snapshot((from, term, meta.clone(), members));
                    self.nodes[from.0 as usize - 1].step(Event::SnapshotSent { to, meta: Some(meta) });
                }
            }
        }
        is_any
    }

    fn stabilize(&mut self, nodes: &[usize]) -> Result<(), Stop> {
        for _ in 0..10_000 {
            let mut is_busy = false;
            for &node in nodes {
                if self.nodes[node].has_work() {
                    is_busy = true;
                    self.process_ready(node)?;
                }
            }
            for &node in nodes {
                is_busy |= self.deliver(node, None);
            }
            for &node in nodes {
                while !self.nodes[node].writes.is_empty() {
                    is_busy = true;
                    self.finish_write(node)?;
                }
                while !self.nodes[node].batches.is_empty() {
                    is_busy = true;
                    self.nodes[node].finish_batch();
                }
            }
            if !is_busy {
                return Ok(());
            }
        }
        panic!("the cluster does not come to rest");
    }
}
