//! The rules on the [configuration of the nodes](Drift): settings that differ, and peer ports on
//! loopback.

use std::collections::{BTreeMap, BTreeSet};

use super::{Drift, Examination, Facts, Kind, NodeFacts, ShardFacts, named};

/// A rolling change is in progress until no difference has changed for this long.
const ROLLING_MS: u64 = 60_000;

/// Whether differences may be those of a rolling change that goes on.
pub(super) fn is_rolling(facts: &Facts) -> bool {
    // The step that ends the differences within a shard counts, too.
    let is_recent = |drift: &Drift| {
        (drift.has_differences() || drift.unchanged_ms > 0) && drift.unchanged_ms < ROLLING_MS
    };
    facts.nodes().any(NodeFacts::is_loading)
        || facts.shards.iter().flat_map(drifts).any(|(_, it)| is_recent(it))
}

fn drifts(shard: &ShardFacts) -> impl Iterator<Item = (u64, &Drift)> {
    shard.answering().filter_map(|(node, _)| Some((node.id, &node.vitals.as_ref()?.drift)))
}

pub(super) fn examine(examination: &mut Examination<'_>) {
    for (node, text) in differences(examination.shard) {
        if examination.is_rolling {
            examination.remark(&format!("{text}; a rolling change may be in progress"));
        } else {
            examination.warn(Kind::Settings, node, &text);
        }
    }
    loopbacks(examination);
}

/// Describes each key that differs, for the nodes that differ from the most others.
fn differences(shard: &ShardFacts) -> Vec<(Option<u64>, String)> {
    // For each key and node, the others. The word of either node counts: one may not answer.
    let mut graph: BTreeMap<&str, BTreeMap<u64, BTreeSet<u64>>> = BTreeMap::new();
    for (id, drift) in drifts(shard) {
        for (other, keys) in &drift.members {
            for key in keys {
                let nodes = graph.entry(key).or_default();
                nodes.entry(id).or_default().insert(*other);
                nodes.entry(*other).or_default().insert(id);
            }
        }
    }
    let mut found = Vec::new();
    for (key, nodes) in &graph {
        let fewest = nodes.values().map(BTreeSet::len).min().unwrap_or(0);
        let odd = Vec::from_iter(nodes.iter().filter(|(_, others)| others.len() > fewest));
        if odd.is_empty() {
            found.push((None, format!("the setting `{key}` differs among {}", named(nodes.keys()))));
        }
        found.extend(odd.into_iter().map(|(id, others)| {
            (Some(*id), format!("the setting `{key}` of node {id} differs from that of {}", named(others)))
        }));
    }
    let of_shard = BTreeSet::from_iter(drifts(shard).flat_map(|(_, drift)| &drift.first_shard));
    let of_shard = of_shard.into_iter().filter(|key| !graph.contains_key(key.as_str()));
    found.extend(of_shard.map(|key| (None, format!("the setting `{key}` differs from that of shard 0"))));
    found
}

/// A proxy may bring the peers to such a port, so it is a problem only while they do not arrive.
fn loopbacks(examination: &mut Examination<'_>) {
    let shard = examination.shard;
    for node in &shard.nodes {
        let id = node.id;
        let mut reported = drifts(shard).flat_map(|(_, drift)| &drift.loopbacks);
        let Some((_, address)) = reported.find(|(other, _)| *other == id) else { continue };
        let text = format!(
            "node {id} listens on the loopback address {address}, which its peers on other machines do not \
             reach. Set node{id}listen"
        );
        if shard.leader().is_some() && shard.is_up(node) {
            examination.remark(&text);
        } else {
            examination.warn(Kind::Loopback, Some(id), &text);
        }
    }
}
