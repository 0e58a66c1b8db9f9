//! The expected state of each node according to a script, and its comparison with the cluster.

use std::collections::BTreeMap;

use raft_core::core::{EntryKind, NodeId, Role, Term};

use super::super::etcd_script::Command;
use super::cluster::Cluster;
use super::node::Node;

/// Facts about one node.
#[derive(Debug, Default)]
struct Facts {
    term: Option<u64>,
    leader: Option<u64>,
    commit: Option<u64>,
    applied: Option<u64>,
    members: Option<String>,
}

/// The facts in the output of all commands so far. The output contains changes only, so a fact
/// holds until the next one.
#[derive(Debug, Default)]
pub(super) struct Expected {
    nodes: BTreeMap<u64, Facts>,
    is_silent: bool,
    hides_members: bool,
}

impl Expected {
    /// Reads the output of a command.
    pub(super) fn learn(&mut self, command: &Command) {
        if command.name == "log-level" {
            let level = command.arguments.first().map_or("", String::as_str);
            self.is_silent = level.eq_ignore_ascii_case("none");
            self.hides_members = !["debug", "info"].iter().any(|known| level.eq_ignore_ascii_case(known));
            return;
        }
        if self.is_silent || command.option("log-level").is_some() {
            // The output does not contain the changes.
            return self.nodes.clear();
        }
        let mut node = command.numbers().first().copied().unwrap_or(0);
        let mut are_applied = false;
        for line in command.output.iter().map(|line| line.trim()) {
            let words: Vec<&str> = line.split_whitespace().collect();
            if let [">", id, ..] = words[..] {
                node = command.number(id);
            }
            let facts = self.nodes.entry(node).or_default();
            let value = |key: &str| words.iter().find_map(|word| word.strip_prefix(key)?.parse::<u64>().ok());
            match words[..] {
                ["HardState", ..] => (facts.term, facts.commit) = (value("Term:"), value("Commit:")),
                ["Snapshot", ..] => facts.applied = value("Index:"),
                [lead, ..] if lead.starts_with("Lead:") => facts.leader = value("Lead:"),
                ["INFO", id, "switched", "to", "configuration", ..] => {
                    let members = line.split_once("configuration ").map(|(_, members)| members.to_owned());
                    self.nodes.entry(command.number(id)).or_default().members = members;
                }
                [entry, kind, ..] if are_applied && kind.starts_with("Entry") => {
                    facts.applied = entry.split_once('/').map(|(_, index)| command.number(index));
                }
                _ => {}
            }
            are_applied = line == "CommittedEntries:" || (are_applied && line.contains(" Entry"));
        }
        if self.hides_members {
            self.nodes.values_mut().for_each(|facts| facts.members = None);
        }
    }

    /// Compares the nodes that `command` names, or all, with their expected facts. Returns how many
    /// facts there were.
    pub(super) fn compare(&self, cluster: &Cluster, command: &Command) -> Result<usize, String> {
        let named = command.numbers();
        let mut count = 0;
        for (id, facts) in self.nodes.iter().filter(|(id, _)| named.is_empty() || named.contains(id)) {
            let Some(node) = cluster.find(*id) else { continue };
            // A change counts here before etcd has applied it, so the node may be ahead until the
            // others have run.
            let is_ahead = facts.applied.is_some_and(|applied| node.core.members_index() > applied);
            if is_ahead && !cluster.is_for_all(command) {
                continue;
            }
            let status = node.core.status();
            let term = facts.term.map(|term| same_term(term, status.term));
            let found = [
                (facts.leader.map(|leader| leader == number(status.leader)), "leader"),
                (term, "term"),
                (facts.commit.map(|commit| commit == status.commit_index), "commit index"),
                (facts.applied.map(|applied| applied == status.applied_index), "applied index"),
                (facts.members.as_ref().map(|members| *members == node.members.to_string()), "members"),
            ];
            for (is_same, what) in found {
                count += usize::from(is_same.is_some());
                if is_same == Some(false) {
                    return Err(format!("{what} of node {id}: expected {facts:?}, found {}", describe(node)));
                }
            }
        }
        Ok(count)
    }
}

fn number(leader: Option<NodeId>) -> u64 {
    leader.map_or(0, |leader| leader.0)
}

/// In a script the first leader's term is that of the snapshot before it, which does not exist
/// here. So all terms are larger by one, except for a node that has received nothing yet.
fn same_term(expected: u64, found: Term) -> bool {
    found == expected + 1 || (expected, found) == (0, 0)
}

fn describe(node: &Node) -> String {
    let status = node.core.status();
    format!(
        "{:?} of term {}, leader {}, commit {}, applied {}, {}",
        status.role,
        status.term.saturating_sub(1),
        number(status.leader),
        status.commit_index,
        status.applied_index,
        node.members
    )
}

/// Compares lines as `1: StateLeader (Voter) Term:1 Lead:1`.
pub(super) fn compare_state(cluster: &Cluster, lines: &[String]) -> Result<usize, String> {
    for line in lines {
        let (id, facts) = line.split_once(": ").ok_or("a line without a node")?;
        let node = id.parse().ok().and_then(|id| cluster.find(id)).ok_or("no such node")?;
        let status = node.core.status();
        let role = match status.role {
            Role::Follower => "StateFollower",
            Role::PreCandidate => "StatePreCandidate",
            Role::Candidate => "StateCandidate",
            Role::Leader => "StateLeader",
        };
        let standing = if node.members.quorum().contains(status.id) { "(Voter)" } else { "(Non-Voter)" };
        let words: Vec<&str> = facts.split_whitespace().collect();
        let value = |key: &str| words.iter().find_map(|word| word.strip_prefix(key)?.parse::<u64>().ok());
        let is_same = words.starts_with(&[role, standing])
            && value("Term:").is_some_and(|term| same_term(term, status.term))
            && value("Lead:") == Some(number(status.leader));
        if !is_same {
            return Err(format!("expected {line}, found {}", describe(node)));
        }
    }
    Ok(4 * lines.len())
}

/// Compares lines as `2: StateReplicate match=11 next=12`.
pub(super) fn compare_progress(cluster: &Cluster, command: &Command) -> Result<usize, String> {
    let leader = command.numbers().first().and_then(|id| cluster.find(*id)).ok_or("no such node")?;
    let status = leader.core.status();
    for line in &command.output {
        let (id, facts) = line.split_once(": ").ok_or("a line without a node")?;
        let id = NodeId(command.number(id));
        let found = match status.peers.iter().find(|peer| peer.id == id) {
            _ if id == status.id => status.persisted_index,
            Some(peer) => peer.match_index,
            None => return Err(format!("the leader does not know node {id}")),
        };
        let matched = facts.split_whitespace().find_map(|word| word.strip_prefix("match=")?.parse().ok());
        if matched != Some(found) {
            return Err(format!("expected {line}, found match={found}"));
        }
    }
    Ok(command.output.len())
}

/// Compares lines as `1/12 EntryNormal "data"`.
pub(super) fn compare_log(cluster: &Cluster, command: &Command) -> Result<usize, String> {
    let node = command.numbers().first().and_then(|id| cluster.find(*id)).ok_or("no such node")?;
    let lines = node.log.iter().map(|entry| {
        let position = format!("{}/{}", entry.id.term - 1, entry.id.index);
        match entry.kind {
            EntryKind::ConfChange => format!("{position} EntryConfChange"),
            EntryKind::Command | EntryKind::Noop => {
                format!("{position} EntryNormal {:?}", String::from_utf8_lossy(&entry.data))
            }
        }
    });
    let found: Vec<String> = lines.collect();
    // The content of a change of the members is compared as configuration.
    let is_same = |(expected, found): (&String, &String)| {
        expected == found || (found.ends_with("EntryConfChange") && expected.starts_with(found.as_str()))
    };
    let expected: Vec<&String> = command.output.iter().filter(|line| line.contains(" Entry")).collect();
    if expected.len() != found.len() || !expected.into_iter().zip(&found).all(is_same) {
        return Err(format!("expected {:#?}, found {found:#?}", command.output));
    }
    Ok(found.len())
}
