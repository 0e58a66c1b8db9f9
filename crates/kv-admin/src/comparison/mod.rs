//! Each node compares its state hash with those of the voters, at equal indices, all the time.
//!
//! ```text
//!   own hashes ──► ask the others for theirs ──► verdict ──► agrees, unknown   nothing
//!                                                        ├─► disputed          report; only the leader's state is shown
//!                                                        └─► differs           stop serving ──► repair
//! ```
//!
//! A node judges only itself, whatever its role. A member that has not noted the index reports no
//! hash: it is behind, or has just restored a snapshot.

mod verdict;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::{offload, time};
use kv_config::Config;
use kv_node::group::Group;
use kv_node::peers::broadcast::broadcast;
use kv_node::peers::connections::Peers;
use kv_node::status::StatusReporter;
use kv_node::storage::directory;
use kv_node::storage::space::Space;
use kv_node::topology::check_result::CheckResult;
use kv_process::background::Job;
use kv_process::sorting::SharedSort as _;
use kv_protocol::wire::proto::{HashesRequest, HashesResponse, KvState, KvStateClient, StateHash};
use kv_store::machine::KvMachine;
use raft_core::core::{NodeId, Role};
use raft_core::replica::Replica;
use raft_core::replica::Roster;

use verdict::{Verdict, judge};

/// Pause between two comparisons.
const PAUSE: Duration = Duration::from_millis(if cfg!(test) { 200 } else { 1500 });

/// Time for the others to apply what this node has applied, before they are asked.
const HEAD_START: Duration = Duration::from_millis(250);

/// The number of comparisons in a row that must find a dispute before it is reported. In the first
/// one, the voter that decides may have been late.
const DISPUTES: u32 = 2;

/// How long a leader that differs waits for its successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// Name of the file that says why a directory was set aside.
pub const REPORT: &str = "differs";

/// The most directories that are kept. At this limit, a node that differs again stays out of
/// service: the cause has not gone, and each repair takes room on the disk.
const MAX_KEPT: usize = 3;

/// The hashes of the voters at one index.
struct Comparison {
    index: u64,
    own: u64,
    votes: BTreeMap<NodeId, Option<u64>>,
}

impl Comparison {
    fn verdict(&self) -> Verdict {
        judge(self.own, &self.votes.values().copied().collect::<Vec<_>>())
    }

    /// Whether `leader` has another hash than this node; `None` if it has reported none.
    fn contradicts(&self, leader: NodeId) -> Option<bool> {
        Some((*self.votes.get(&leader)?)? != self.own)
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

pub struct ConsistencyCheck {
    config: Arc<Config>,
    check_result: Arc<CheckResult>,
    space: Arc<Space>,
    roster: Arc<Roster>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    reporter: Arc<StatusReporter>,
}

impl ConsistencyCheck {
    pub fn new(
        config: &Arc<Config>,
        check_result: &Arc<CheckResult>,
        space: &Arc<Space>,
        roster: &Arc<Roster>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        reporter: &Arc<StatusReporter>,
    ) -> Arc<ConsistencyCheck> {
        Arc::new(ConsistencyCheck {
            config: Arc::clone(config),
            check_result: Arc::clone(check_result),
            space: Arc::clone(space),
            roster: Arc::clone(roster),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            reporter: Arc::clone(reporter),
        })
    }

    /// Compares the states until the node stops, or until its state differs. Then the node serves
    /// no more, its log is closed, and the result says why.
    pub fn compare_states(&self) -> Option<String> {
        self.note_kept();
        let mut disputes = 0;
        // An agreement before this index says nothing about the last dispute.
        let mut disputed_index = 0;
        while !self.group.is_stopping() {
            let hashes = self.group.store.newest_hashes();
            self.group.stop.sleep(HEAD_START);
            let Some(replica) = self.group.replica.get() else { continue };
            let judged = self.compare(replica, &hashes).map(|comparison| (comparison.verdict(), comparison));
            // A node that does not serve has a better reason to show.
            let is_blind = matches!(judged, Some((Verdict::Unknown, _))) && self.reporter.readiness().is_ok();
            let reason = is_blind.then(|| "too few voters report a hash for the same index".to_owned());
            self.group.failures.set(Job::StateCheck, reason);
            match judged {
                Some((Verdict::Agrees, comparison)) if comparison.index >= disputed_index => {
                    disputes = 0;
                    replica.distrust_state(false);
                    let dispute = self.check_result.note_agreement(comparison.index);
                    if dispute.is_some() {
                        tracing::info!(
                            target: "kvserver::admin::comparison",
                            "a majority has the state of this node again"
                        );
                    }
                }
                Some((Verdict::Differs { majority }, Comparison { index, own, .. }))
                    if !self.group.is_stopping() =>
                {
                    let report = format!(
                        "its state differs from the majority at index {index}: hash {own:016x}, not {majority:016x}"
                    );
                    self.leave_service(replica, &report);
                    return Some(report);
                }
                Some((Verdict::Disputed, comparison)) => {
                    disputes += 1;
                    disputed_index = comparison.index;
                    if let Some(differs) = replica.standing().2.and_then(|id| comparison.contradicts(id)) {
                        replica.distrust_state(differs);
                    }
                    let dispute = comparison.describe_dispute();
                    if disputes == DISPUTES {
                        tracing::error!(
                            target: "kvserver::admin::comparison",
                            "{dispute}. Clients see only the state of the leader"
                        );
                    }
                    self.check_result.set_dispute((disputes >= DISPUTES).then_some(dispute));
                }
                _ => {}
            }
            if self.check_result.has_kept() {
                self.note_kept();
            }
            self.group.stop.tick(PAUSE);
        }
        None
    }

    /// Asks the others for their hashes at the indices of `hashes`. Returns the comparison with the
    /// gravest verdict.
    fn compare(&self, replica: &Replica<KvMachine>, hashes: &[(u64, u64)]) -> Option<Comparison> {
        let members = replica.members();
        // During a change there are two majorities, and a removed node gets no data.
        if members.is_joint() || members.get(self.group.id()).is_none() {
            return None;
        }
        // A single node agrees with itself at each index, so the newest is enough.
        if let [only] = members.members()
            && only.votes()
        {
            let &(index, own) = hashes.first()?;
            return Some(Comparison { index, own, votes: BTreeMap::from([(only.id, Some(own))]) });
        }
        let request = HashesRequest { indices: hashes.iter().map(|(index, _)| *index).collect() };
        let deadline = time::now() + self.group.leader_timeout();
        let ask = move |channel| KvStateClient::new(channel).hashes(&request, deadline);
        let mut reported = BTreeMap::new();
        for (id, answer) in broadcast(self.peers.transport(), self.group.id(), &members, deadline, ask) {
            // Another node may listen at the address of a member.
            if (answer.id, answer.cluster) == (id.0, replica.cluster()) {
                reported.extend(answer.hashes.iter().map(|reported| ((id, reported.index), reported.hash)));
            }
        }
        if reported.is_empty() && members.members().iter().any(|member| member.witness) {
            // One data node may serve beside a witness for days, with nothing to compare.
            return None;
        }
        let comparisons = hashes.iter().map(|&(index, own)| {
            let voters =
                members.members().iter().filter(|member| member.is_data_voter()).map(|member| member.id);
            let vote =
                |id| if id == self.group.id() { Some(own) } else { reported.get(&(id, index)).copied() };
            Comparison { index, own, votes: voters.map(|id| (id, vote(id))).collect() }
        });
        comparisons.min_by_key(|comparison| match comparison.verdict() {
            Verdict::Differs { .. } => 0,
            Verdict::Disputed => 1,
            Verdict::Agrees => 2,
            Verdict::Unknown => 3,
        })
    }

    /// Refuses all requests from now on, transfers the leadership, and closes the log. Returns when
    /// the node may be repaired.
    fn leave_service(&self, replica: &Replica<KvMachine>, report: &str) {
        tracing::error!(target: "kvserver::admin::comparison", "this node stops serving: {report}");
        self.check_result.set_difference(report.to_owned());
        self.group.close();
        self.roster.stop();
        self.group.transfer_leadership(&[]);
        let deadline = self.group.call_deadline(TRANSFER_TIMEOUT);
        while replica.standing().0 == Role::Leader && time::now() < deadline {
            time::sleep(TRANSFER_TIMEOUT / 100);
        }
        while !replica.clone().stop_until(time::now() + 10 * PAUSE) {}
        if self.note_kept() >= MAX_KEPT {
            let advice =
                format!("it was repaired {MAX_KEPT} times, and waits until a kept directory is removed");
            tracing::error!(
                target: "kvserver::admin::comparison",
                "this node stays out of service: {advice}"
            );
            self.check_result.set_difference(format!("{report}; {advice}"));
            while self.note_kept() >= MAX_KEPT {
                time::sleep(PAUSE);
            }
        }
    }

    /// Looks for the directories of earlier repairs, and returns their number.
    fn note_kept(&self) -> usize {
        let kept = self.kept_directories();
        let count = kept.len();
        self.check_result.set_kept(kept);
        count
    }

    /// Whether the node may set its files aside once more.
    pub fn may_repair(&self) -> bool {
        self.kept_directories().len() < MAX_KEPT
    }

    /// Returns the directories that repairs of this node have left.
    fn kept_directories(&self) -> Vec<PathBuf> {
        let path = directory::path(&self.config.settings.data, self.group.id());
        let mut kept = offload(|| self.space.volume().directories_with(&path, REPORT));
        kept.shared_sort();
        kept
    }
}

/// Sends the others the state hashes of this node.
pub struct StateService(pub Arc<Group>);

impl KvState for StateService {
    fn hashes(&self, _: &CallContext, request: HashesRequest) -> Result<HashesResponse, Status> {
        let Some(replica) = self.0.replica.get() else {
            return Err(Status::new(Code::Unavailable, "the node does not take part in its cluster yet"));
        };
        let hash = |index: u64| Some(StateHash { index, hash: self.0.store.hash_at(index)? });
        let hashes = request.indices.into_iter().filter_map(hash).collect();
        Ok(HashesResponse { id: self.0.id().0, cluster: replica.cluster(), hashes })
    }
}
