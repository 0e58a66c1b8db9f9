//! Each node compares its state hash with those of the voters, at equal indices, all the time.
//!
//! ```text
//!   own hashes ──► ask the others for theirs ──► verdict ──► agrees, unknown   nothing
//!                                                        ├─► disputed          report
//!                                                        └─► differs           stop serving ──► repair
//! ```
//!
//! A node judges only itself, whatever its role. A member that has not noted the index tells no
//! hash: it is behind, has just restored a snapshot, or runs a release before 0.3.0.

mod verdict;

mod repair;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_protocol::wire::proto::{
    HashesRequest, HashesResponse, KvState, KvStateClient, KvStateServer, StateHash,
};
use kv_store::machine::KvMachine;
use raft_core::core::{NodeId, Role};
use raft_core::replica::Replica;

use super::Node;
use super::running::hand_over;
use super::survey::{Heard, survey};
use crate::background::Job;
use crate::metrics::Text;
use repair::MAX_KEPT;
pub(super) use repair::{may_repair, repair};
use verdict::{Verdict, judge};

/// Pause between two comparisons.
const PAUSE: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 1500 });

/// Time for the others to apply what this node has applied, before they are asked.
const HEAD_START: Duration = Duration::from_millis(250);

/// A dispute is reported when so many comparisons in a row have found it. In the first one, the
/// voter that decides may have been late.
const DISPUTES: u32 = 2;

/// How long a leader that differs waits for its successor.
const HAND_OVER: Duration = Duration::from_millis(500);

/// What the comparisons have found.
#[derive(Default)]
pub(super) struct Findings {
    found: Spin<Found>,
    /// Whether that has a difference, for the reads of a follower. Relaxed: nothing depends on it.
    differs: AtomicBool,
}

#[derive(Clone, Default)]
struct Found {
    /// Why the node serves no more.
    difference: Option<String>,
    /// Who has which hash, while none has a majority.
    dispute: Option<String>,
    /// What earlier repairs have set aside.
    kept: Vec<PathBuf>,
    /// The last index at which the node had the hash of a majority.
    agreed_index: u64,
}

/// The hashes of the voters at one index.
struct Comparison {
    index: u64,
    own: u64,
    votes: BTreeMap<NodeId, Option<u64>>,
}

impl Findings {
    /// Whether the node serves no more, because its state differs.
    pub(super) fn differs(&self) -> bool {
        self.differs.load(Ordering::Relaxed)
    }

    fn note(&self) -> Option<String> {
        let Found { difference, dispute, kept, .. } = self.found.lock(|found| found.clone());
        let kept: Vec<String> = kept.iter().map(|path| path.display().to_string()).collect();
        let repaired = (!kept.is_empty()).then(|| {
            format!(
                "a state that differed from the majority was set aside, and may have writes that the cluster lacks: \
                 inspect and remove {}",
                kept.join(", ")
            )
        });
        let parts: Vec<String> = [difference.or(dispute), repaired].into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Adds what an operator should know to `text`, which may be empty.
    pub(super) fn add_note(&self, text: String) -> String {
        match self.note() {
            Some(note) if text.is_empty() => note,
            Some(note) => format!("{note}; {text}"),
            None => text,
        }
    }

    pub(super) fn write_metrics(&self, text: &mut Text<'_>) {
        let Found { difference, dispute, kept, agreed_index } = self.found.lock(|found| found.clone());
        let differs = u8::from(difference.is_some());
        text.gauge(
            "kv_state_differs",
            "1 if the state differs from the majority: the node serves nothing.",
            differs,
        );
        let disputed = u8::from(dispute.is_some());
        text.gauge("kv_state_disputed", "1 if state hashes differ, and none has a majority.", disputed);
        text.gauge("kv_state_kept_directories", "States that differed and are set aside.", kept.len());
        text.gauge(
            "kv_state_agreed_index",
            "Last index at which a majority had the state of this node.",
            agreed_index,
        );
    }
}

impl Comparison {
    fn verdict(&self) -> Verdict {
        judge(self.own, &self.votes.values().copied().collect::<Vec<_>>())
    }

    fn describe_dispute(&self) -> String {
        let hashes = self.votes.iter().map(|(id, hash)| match hash {
            Some(hash) => format!("node {id} has {hash:016x}"),
            None => format!("node {id} reports none"),
        });
        let hashes = hashes.collect::<Vec<_>>().join(", ");
        format!("the states differ at index {}, and no hash has a majority: {hashes}", self.index)
    }
}

/// Compares the states until the node stops, or until its state differs. Then the node serves no
/// more, its log is closed, and the result says why: pass it to [`repair()`].
pub(super) fn compare_states(node: &Node) -> Option<String> {
    note_kept(node);
    let mut disputes = 0;
    while !node.is_stopping() {
        let hashes = node.group.store.newest_hashes();
        node.pause(HEAD_START);
        let Some(replica) = node.group.replica.get() else { continue };
        let judged = compare(node, replica, &hashes).map(|comparison| (comparison.verdict(), comparison));
        // A node that does not serve has a better reason to show.
        let is_blind = matches!(judged, Some((Verdict::Unknown, _))) && node.readiness().is_ok();
        let reason = is_blind.then(|| "too few voters report a hash for the same index".to_owned());
        node.group.failures.set(Job::StateCheck, reason);
        match judged {
            Some((Verdict::Agrees, comparison)) => {
                disputes = 0;
                let dispute = node.findings.found.lock(|found| {
                    found.agreed_index = comparison.index;
                    found.dispute.take()
                });
                if dispute.is_some() {
                    tracing::info!("a majority has the state of this node again");
                }
            }
            Some((Verdict::Differs { majority }, Comparison { index, own, .. })) if !node.is_stopping() => {
                let report = format!(
                    "its state differs from the majority at index {index}: hash {own:016x}, not {majority:016x}"
                );
                leave_service(node, replica, &report);
                return Some(report);
            }
            Some((Verdict::Disputed, comparison)) => {
                disputes += 1;
                let dispute = comparison.describe_dispute();
                if disputes == DISPUTES {
                    tracing::error!("{dispute}. Nothing is changed");
                }
                node.findings.found.lock(|found| found.dispute = (disputes >= DISPUTES).then_some(dispute));
            }
            _ => {}
        }
        if node.findings.found.lock(|found| !found.kept.is_empty()) {
            note_kept(node);
        }
        node.group.stop.tick(PAUSE);
    }
    None
}

/// Asks the others for their hashes at the indices of `hashes`. Returns the comparison with the
/// gravest verdict.
fn compare(node: &Node, replica: &Replica<KvMachine>, hashes: &[(u64, u64)]) -> Option<Comparison> {
    let members = replica.members();
    // During a change there are two majorities, and a removed node gets no data.
    if members.is_joint() || members.get(node.id).is_none() {
        return None;
    }
    let request = HashesRequest { indices: hashes.iter().map(|(index, _)| *index).collect() };
    let deadline = time::now() + node.group.leader_patience();
    let ask = move |channel| KvStateClient::new(channel).hashes(&request, deadline);
    let mut told = BTreeMap::new();
    for (id, heard) in survey(&node.transport, node.id, &members, deadline, ask) {
        // Another node may listen at the address of a member.
        if let Heard::Answer(answer) = heard
            && (answer.id, answer.cluster) == (id.0, replica.cluster())
        {
            told.extend(answer.hashes.iter().map(|told| ((id, told.index), told.hash)));
        }
    }
    let comparisons = hashes.iter().map(|&(index, own)| {
        let voters = members.members().iter().filter(|member| member.votes()).map(|member| member.id);
        let vote = |id| if id == node.id { Some(own) } else { told.get(&(id, index)).copied() };
        Comparison { index, own, votes: voters.map(|id| (id, vote(id))).collect() }
    });
    comparisons.min_by_key(|comparison| match comparison.verdict() {
        Verdict::Differs { .. } => 0,
        Verdict::Disputed => 1,
        Verdict::Agrees => 2,
        Verdict::Unknown => 3,
    })
}

/// Refuses all requests from now on, hands the leadership over, and closes the log. Returns when
/// the node may be repaired.
fn leave_service(node: &Node, replica: &Replica<KvMachine>, report: &str) {
    tracing::error!("this node stops serving: {report}");
    node.findings.found.lock(|found| found.difference = Some(report.to_owned()));
    node.findings.differs.store(true, Ordering::Relaxed);
    node.begin_stop();
    hand_over(node, replica, None);
    let deadline = node.group.call_deadline(HAND_OVER);
    while replica.standing().0 == Role::Leader && time::now() < deadline {
        time::sleep(HAND_OVER / 100);
    }
    while !replica.clone().stop_until(time::now() + 10 * PAUSE) {}
    if note_kept(node) >= MAX_KEPT {
        let advice = format!("it was repaired {MAX_KEPT} times, and waits until a kept directory is removed");
        tracing::error!("this node stays out of service: {advice}");
        node.findings.found.lock(|found| found.difference = Some(format!("{report}; {advice}")));
        while note_kept(node) >= MAX_KEPT {
            time::sleep(PAUSE);
        }
    }
}

/// Looks for the directories of earlier repairs, and returns their number.
fn note_kept(node: &Node) -> usize {
    let kept = repair::kept(node);
    let count = kept.len();
    node.findings.found.lock(|found| found.kept = kept);
    count
}

/// Tells the others the state hashes of this node.
pub(super) struct StateService(Arc<Node>);

impl StateService {
    pub(super) fn new(node: Arc<Node>) -> KvStateServer<StateService> {
        KvStateServer::new(StateService(node))
    }
}

impl KvState for StateService {
    fn hashes(&self, _: &CallContext, request: HashesRequest) -> Result<HashesResponse, Status> {
        let Some(replica) = self.0.group.replica.get() else {
            return Err(Status::new(Code::Unavailable, "the node does not take part in its cluster yet"));
        };
        let hash = |index: u64| Some(StateHash { index, hash: self.0.group.store.hash_at(index)? });
        let hashes = request.indices.into_iter().filter_map(hash).collect();
        Ok(HashesResponse { id: self.0.id.0, cluster: replica.cluster(), hashes })
    }
}
