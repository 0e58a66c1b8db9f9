//! What the nodes say: the problems of the store, and why a shard has no leader.
//!
//! If `/verdict` does not arrive, the metrics of the nodes stand in for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use moon_plan::{NodeId, Problem, ShardId, Survivor};
use serde::Deserialize;

use crate::nodes::Metrics;

/// The words of the same problems change at most this often, because each change is written to the
/// status, and that starts another pass.
const REWORD_AFTER: Duration = Duration::from_secs(30);

/// The part of `/verdict` that the operator reads.
#[derive(Deserialize)]
pub struct Verdict {
    problems: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    kind: String,
    is_critical: bool,
    shard: Option<u64>,
    message: String,
}

impl Verdict {
    /// Whether a node of the shard with this id in the store reaches no majority.
    pub fn lacks_quorum(&self, store_id: u64) -> bool {
        self.problems.iter().any(|it| it.kind == "no_quorum" && it.shard == Some(store_id))
    }

    pub fn into_problems(self) -> Vec<Problem> {
        let problem = |Listed { kind, is_critical, message, .. }| Problem { kind, is_critical, message };
        self.problems.into_iter().map(problem).collect()
    }
}

/// The problems that the metrics of one node show.
pub fn in_metrics(id: ShardId, node: NodeId, metrics: &Metrics) -> impl Iterator<Item = Problem> {
    let value = |name| metrics.value(name).unwrap_or(0.0);
    let (leads, limit) = (value("kv_raft_is_leader") == 1.0, value("kv_max_memory_bytes"));
    let refuses = leads && limit > 0.0 && value("kv_evicted_keys_total") == 0.0;
    let share = if refuses { value("kv_memory_used_bytes") / limit } else { 0.0 };
    let all = [
        // A write that would pass the limit is refused, so the data stays a little below it.
        (share >= 0.99, "out_of_memory", true, "has reached max_memory"),
        (share >= 0.9, "memory", false, "uses over 90 % of max_memory"),
        (value("kv_disk_full") == 1.0, "disk_full", leads, "has a full disk"),
        (value("kv_backup_failed") == 1.0, "backup", false, "has failed to write its last backup"),
    ];
    all.into_iter().filter(|(applies, ..)| *applies).map(move |(_, kind, is_critical, text)| Problem {
        kind: kind.to_owned(),
        is_critical,
        message: format!("Node {node} of shard {id} {text}."),
    })
}

/// The part of `/status` that the operator reads of a node that is not ready.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    last_log_index: u64,
    note: String,
    shortage: Option<Shortage>,
}

/// The data that a node waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Shortage {
    has_no_data: bool,
    survivor: Option<NodeId>,
}

impl NodeStatus {
    /// Whether the node says that too few voters have their data.
    pub fn lacks_majority(&self) -> bool {
        self.shortage().survivor.is_some()
    }

    /// Whether the node says that it has no data, and knows no group.
    pub fn is_empty(&self) -> bool {
        self.last_log_index == 0 && self.shortage().has_no_data
    }

    fn shortage(&self) -> Shortage {
        self.shortage.unwrap_or_else(|| shortage_of_0_6(&self.note))
    }
}

/// Reads the note of a node of 0.6.0, which has no field `shortage`. Delete this function when
/// 0.6.0 is older than the previous release.
fn shortage_of_0_6(note: &str) -> Shortage {
    let advice = note.split_once(" and run `kvserver recover`");
    Shortage {
        has_no_data: note.starts_with("this node has no data")
            || note.starts_with("this node waits for a cluster"),
        survivor: advice.and_then(|(before, _)| before.rsplit_once("stop node ")?.1.parse().ok()),
    }
}

/// The node that the nodes of a shard advise to recover, if they agree and it answers.
pub fn survivor(statuses: &BTreeMap<NodeId, &NodeStatus>) -> Option<Survivor> {
    let named: BTreeSet<NodeId> = statuses.values().filter_map(|it| it.shortage().survivor).collect();
    let node = *named.first().filter(|_| named.len() == 1)?;
    Some(Survivor { node, index: statuses.get(&node)?.last_log_index })
}

/// The problems as they were last reported.
#[derive(Default)]
pub struct Wording(Option<(Vec<Problem>, Instant)>);

impl Wording {
    /// Returns the earlier words while the problems are of the same kinds.
    pub fn steady(&mut self, problems: Vec<Problem>) -> Vec<Problem> {
        let kinds = |all: &[Problem]| Vec::from_iter(all.iter().map(|it| (it.kind.clone(), it.is_critical)));
        self.0.take_if(|(known, time)| time.elapsed() > REWORD_AFTER || kinds(known) != kinds(&problems));
        self.0.get_or_insert((problems, Instant::now())).0.clone()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{NodeStatus, Shortage, Survivor, survivor};
    use crate::objects::typed;

    #[test]
    fn the_note_counts_only_if_a_node_has_no_field_for_its_shortage() {
        let note = "this node has no data: stop node 2 and run `kvserver recover` there";
        let of_0_6: NodeStatus = typed(json!({"note": note}));
        assert_eq!(of_0_6.shortage(), Shortage { has_no_data: true, survivor: Some(2) });
        let present: NodeStatus =
            typed(json!({"note": note, "shortage": {"has_no_data": false, "survivor": null}}));
        assert!(!present.is_empty() && !present.lacks_majority());
    }

    #[test]
    fn a_survivor_is_named_only_if_the_nodes_agree() {
        let naming =
            |node: u32| typed::<NodeStatus>(json!({"last_log_index": 7, "shortage": {"survivor": node}}));
        let (one, two) = (naming(1), naming(2));
        assert_eq!(survivor(&[(0, &one), (1, &one)].into()), Some(Survivor { node: 1, index: 7 }));
        assert_eq!(survivor(&[(1, &one), (2, &two)].into()), None);
        assert_eq!(survivor(&[(0, &one)].into()), None, "it must answer itself");
    }
}
