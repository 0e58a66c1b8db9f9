//! Brings a node into its cluster after its directory has been read.
//!
//! ```text
//!   data ───────────────► replica ──► tells the others its start; stops if they know a later one
//!   no data ──► looks for its place ──► replica ──► gets its data back, then its vote
//!   damaged data ──► as without data, if others have theirs; the damaged files are kept
//! ```

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fiber_runtime::{offload, time};
use raft_core::replica::{Origin, RaftService, Replica, RpcTransport, Transport, set_aside};
use raft_core::wal::RealDisk;

use super::disk::NodeDisk;
use super::formation::{self, Answer, Decision, Newcomer, VOTE_FLAG, decide};
use super::peers::{self, LateRaftService};
use super::process::NodeError;
use super::replacement::replace_former_self;
use super::starts::{self, Starts};
use super::startup::replica_config;
use super::{Node, space};
use crate::config::LeaseUse;
use crate::store::KvMachine;

/// First pause between two questions of a node without data to the others.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Everything that is needed to start the replica of a node.
pub(super) struct Recovery {
    pub(super) node: Arc<Node>,
    pub(super) path: PathBuf,
    pub(super) machine: KvMachine,
    pub(super) transport: Arc<RpcTransport>,
    pub(super) raft: Arc<LateRaftService>,
    pub(super) starts: Arc<Starts>,
    pub(super) cluster: u64,
}

impl Recovery {
    pub(super) fn run(self, origin: Origin) -> Result<(), NodeError> {
        let Recovery { node, path, machine, transport, raft, starts, cluster } = self;
        let (id, settings) = (node.id, &node.config.settings);
        tracing::info!(%id, data = %path.display(), "recovering");
        let begin = time::now();
        let failed = |source| NodeError::Recover { id: id.0, path: path.clone(), source };
        let config = replica_config(settings, id, &node.config, path.clone());
        let disk = Arc::new(NodeDisk::new(settings.sync, Arc::clone(&node.space)));
        let prepared = Replica::prepare(origin, config, machine, disk).map_err(failed)?;
        let prepared = match settings.read_mode {
            LeaseUse::Never => prepared,
            LeaseUse::OnRequest | LeaseUse::Always => prepared.with_lease(),
        };
        let prepared = match node.traces() {
            None => prepared,
            Some(traces) => prepared.with_spans(traces.sink()),
        };
        let own = offload(move || starts.begin());
        let own = own.map_err(|source| NodeError::Data { path: path.clone(), source })?;
        transport.add_metadata(starts::METADATA, own.encode());
        let replica = prepared.start(transport as Arc<dyn Transport>).map_err(failed)?;
        raft.begin(RaftService::new(replica.clone(), cluster));
        let is_replaced = replica.identity().forgotten_term > 0;
        let own =
            replica.members().get(id).map(|own| own.votes() && own.incarnation == replica.incarnation());
        node.replacing.store(is_replaced && own == Some(false), Ordering::Relaxed);
        node.recovered(replica.clone());
        space::watch(&node, &replica, &settings.data);
        let summary = node.status_now();
        tracing::info!(
            applied_index = summary.applied_index,
            last_log_index = summary.last_log_index,
            keys = summary.keys,
            took_ms = time::now().saturating_duration_since(begin).as_millis() as u64,
            "recovered"
        );
        Ok(())
    }
}

/// Introduces a node with data to all others, and stops it if its directory is not what it should
/// be: an older copy, or that of another cluster with the same name.
pub(super) fn check_directory(
    node: &Arc<Node>,
    transport: &RpcTransport,
    starts: &Starts,
) -> Result<(), NodeError> {
    let refuse = |reason: String| {
        let source = io::Error::other(reason);
        Err(NodeError::System { action: "take part in the cluster", source })
    };
    while !node.is_stopping() {
        let Some(replica) = node.replica.get() else {
            node.pause(FIRST_PAUSE);
            continue;
        };
        let own = replica.cluster();
        let answers = peers::ask(node, transport, Some(starts.own()));
        for (id, answer) in &answers {
            if *answer == Answer::Outdated {
                return refuse(format!(
                    "its directory is an older copy: node {id} knows a later start of it. Since then the node may have \
                     promised what is missing here. Restore the newest directory, or move this one away and start the node \
                     without data"
                ));
            }
            // A cluster that began with an earlier release has no number at first.
            if let Some(other) = answer.cluster().filter(|other| own != 0 && *other != own) {
                return refuse(format!(
                    "its directory holds data of another cluster with the same name: number {own:016x}, node {id} has \
                     {other:016x}. Give the node its own directory"
                ));
            }
        }
        // A node that does not know its number yet cannot compare it.
        if own != 0 && !answers.values().any(Answer::is_silent) {
            return Ok(());
        }
        node.pause(LONGEST_PAUSE);
    }
    Ok(())
}

/// Asks the other nodes until a node without data knows its place, then starts its replica.
pub(super) fn find_place(recovery: Recovery, own: &Newcomer) -> Result<(), NodeError> {
    let node = Arc::clone(&recovery.node);
    let patience = time::now() + formation::PATIENCE;
    let (mut pause, mut said) = (FIRST_PAUSE, String::new());
    while !node.is_stopping() {
        let answers = peers::ask(&node, &recovery.transport, None);
        let is_damaged = node.damaged.load(Ordering::Relaxed);
        // The flag was given for a node without data, not for one with damaged data.
        let own = &Newcomer { votes_without_data: own.votes_without_data && !is_damaged, ..own.clone() };
        let decision = decide(own, &answers, time::now() < patience);
        let decision = if is_damaged { only_join(decision) } else { decision };
        match &decision {
            Decision::Wait { reason } => {
                node.wait_for(reason.clone());
                // In the first moments the other nodes are just being started.
                if time::now() >= patience && *reason != said {
                    tracing::warn!("{reason}");
                    said.clone_from(reason);
                }
                node.pause(pause);
                pause = (2 * pause).min(LONGEST_PAUSE);
                continue;
            }
            Decision::Refuse { reason } => {
                let source = io::Error::other(reason.clone());
                return Err(NodeError::System { action: "join the cluster", source });
            }
            Decision::Found(members) => {
                tracing::info!(cluster = format!("{:016x}", members.cluster()), "the cluster is new");
            }
            Decision::Enter => tracing::info!("this node waits until it is made a member"),
            Decision::Join(loss) if is_damaged => {
                let path = recovery.path.clone();
                let aside = offload(move || set_aside(&RealDisk, &path));
                let aside =
                    aside.map_err(|source| NodeError::Data { path: recovery.path.clone(), source })?;
                tracing::warn!(
                    kept = %aside.display(),
                    "the data of this node is damaged. It receives the data from the others, and does not vote before that"
                );
                peers::end_term(&node, &recovery.transport, loss.term);
            }
            Decision::Join(loss) => {
                tracing::warn!(
                    "the cluster has data and this node has none: its disk was replaced or emptied. It receives the data \
                     from the others, and does not vote before that"
                );
                peers::end_term(&node, &recovery.transport, loss.term);
            }
        }
        let origin = decision.origin(own, &node.config.settings.cluster).expect("the node need not wait");
        return recovery.run(origin);
    }
    Ok(())
}

/// Lets a node with damaged data wait unless others have the data: its own may be the last copy.
fn only_join(decision: Decision) -> Decision {
    let reason = match decision {
        Decision::Found(_) => "no other node has data",
        Decision::Enter => "it is no member of the cluster any more",
        Decision::Wait { reason } if reason.contains(VOTE_FLAG) => {
            return Decision::Wait {
                reason: format!("{reason}. The flag has an effect once the damaged files are moved away"),
            };
        }
        decision => return decision,
    };
    Decision::Wait {
        reason: format!("the data of this node is damaged, and {reason}. Restore the damaged file"),
    }
}

/// Puts a node that has lost its data in the place of its former self, as soon as it takes part.
pub(super) fn regain_vote(node: &Node, transport: &RpcTransport) {
    while node.replica.get().is_none() && !node.is_stopping() {
        node.pause(FIRST_PAUSE);
    }
    if node.replacing.load(Ordering::Relaxed) {
        replace_former_self(node, transport);
        node.replacing.store(false, Ordering::Relaxed);
    }
}
