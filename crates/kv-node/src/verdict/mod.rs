//! The verdict on the whole store: whether it is healthy, and what is wrong.
//!
//! ```text
//!   a node asks all members (dashboard/survey.rs) ──┐                 ┌──► /verdict, the dashboard
//!                                                   ├─► Facts ─► judge
//!   kvctl asks all members (ctl/survey.rs) ─────────┘                 └──► kvctl status, health
//! ```
//!
//! [`judge`] does no I/O and reads no clock. It has the rules on leaders and majorities,
//! `nodes` has those on the members and their resources, `delays` those on slow writes, and `drift`
//! those on the configuration.
//!
//! A problem is critical if requests fail or data is at risk. `monitoring/alerts.yaml` follows the
//! same rule, and `docs/reference/health.md` has the alert for each kind of problem.
//!
//! `kvctl` collects the answers itself, so that its verdict depends on no single node.

mod delays;
mod drift;
mod facts;
mod nodes;

#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;

use kv_process::sorting::SharedSort as _;
use kv_protocol::command::health::spare_voters;
use kv_protocol::slots::{Breach, BreachKind, ShardId};
use serde::Serialize;

use delays::SlowLinks;
pub(crate) use facts::{CertificateFacts, Drift, FlushTimes};
pub use facts::{Facts, NodeFacts, Refusal, ShardFacts, Vitals};

/// The JSON of `/verdict`. `docs/reference/health.md` describes the fields.
#[derive(Clone, Debug, Serialize)]
pub struct Verdict {
    pub verdict: State,
    pub summary: String,
    /// The number of keys in the shards that answer.
    pub(crate) keys: u64,
    /// The least of all shards. `None` if one has no leader.
    pub(crate) spare_voters: Option<usize>,
    pub shards: Vec<ShardVerdict>,
    /// The critical ones come first.
    pub problems: Vec<Problem>,
    /// What is no fault, but worth knowing.
    pub remarks: Vec<String>,
}

/// From the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Healthy,
    Degraded,
    Starting,
    Unavailable,
}

impl State {
    pub fn as_str(self) -> &'static str {
        match self {
            State::Healthy => "healthy",
            State::Degraded => "degraded",
            State::Starting => "starting",
            State::Unavailable => "unavailable",
        }
    }
}

/// One shard. A store without shards has one, with the id 0.
#[derive(Clone, Debug, Serialize)]
pub struct ShardVerdict {
    pub id: ShardId,
    pub name: String,
    pub verdict: State,
    pub(crate) leader: Option<u64>,
    pub(crate) voters: usize,
    pub(crate) reachable_voters: usize,
    /// The members that cannot serve.
    pub(crate) witnesses: Vec<u64>,
    pub spare_voters: Option<usize>,
    /// The zones that must not fail.
    pub(crate) critical_zones: Vec<String>,
    pub(crate) keys: Option<u64>,
    pub(crate) live_bytes: Option<u64>,
    pub(crate) used_memory: Option<u64>,
    pub(crate) max_memory: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Problem {
    pub(crate) kind: Kind,
    /// Whether requests fail, or data is at risk.
    pub(crate) is_critical: bool,
    pub(crate) shard: Option<ShardId>,
    pub(crate) node: Option<u64>,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    NoQuorum,
    NoLeader,
    Unreachable,
    NodeDown,
    Loading,
    Stalled,
    OutOfMemory,
    Memory,
    DiskFull,
    Disk,
    SlowDisk,
    SlowLink,
    Delay,
    State,
    Settings,
    Loopback,
    Backup,
    Archive,
    Certificate,
    Move,
    Slots,
    Requests,
    WayBack,
    Node,
}

/// Collects the problems and remarks of one shard, and names the shard in their messages.
struct Examination<'a> {
    shard: &'a ShardFacts,
    is_sharded: bool,
    /// Whether some node of the store has an archive.
    is_archived: bool,
    /// Whether the settings of the store are being changed node by node.
    is_rolling: bool,
    problems: Vec<Problem>,
    remarks: Vec<String>,
}

impl Examination<'_> {
    fn warn(&mut self, kind: Kind, node: Option<u64>, text: &str) {
        self.add(kind, false, node, text);
    }

    fn add(&mut self, kind: Kind, is_critical: bool, node: Option<u64>, text: &str) {
        let message = self.message(text);
        self.problems.push(Problem { kind, is_critical, shard: Some(self.shard.id), node, message });
    }

    fn remark(&mut self, text: &str) {
        self.remarks.push(self.message(text));
    }

    fn message(&self, text: &str) -> String {
        if self.is_sharded { sentence(&format!("shard {}: {text}", self.shard.id)) } else { sentence(text) }
    }
}

/// Returns the verdict on a store.
pub fn judge(facts: &Facts) -> Verdict {
    let mut problems = Vec::new();
    let mut shards = Vec::new();
    let is_archived = facts.nodes().filter_map(|node| node.status.as_ref()).any(|it| it.archive.is_some());
    let is_rolling = drift::is_rolling(facts);
    let mut remarks = remarks(facts);
    for shard in &facts.shards {
        let mut examination = Examination {
            shard,
            is_sharded: facts.is_sharded,
            is_archived,
            is_rolling,
            problems: Vec::new(),
            remarks: Vec::new(),
        };
        shards.push(judge_shard(&mut examination, &facts.breaches));
        problems.extend(examination.problems);
        remarks.extend(examination.remarks);
    }
    problems.extend(facts.breaches.iter().map(|breach| Problem {
        kind: Kind::Slots,
        is_critical: closes_slots(breach),
        shard: Some(breach.shard),
        node: None,
        message: sentence(&breach.message),
    }));
    if !facts.move_problem.is_empty() {
        let message = sentence(&format!("slots cannot move: {}", facts.move_problem));
        problems.push(Problem { kind: Kind::Move, is_critical: false, shard: None, node: None, message });
    }
    problems.extend(nodes::failing_requests(facts));
    problems.shared_sort_by_key(|problem| !problem.is_critical);

    let worst = shards.iter().map(|shard| shard.verdict).max().unwrap_or(State::Unavailable);
    let verdict = match facts.starting_node {
        Some(_) => State::Starting,
        None if problems.is_empty() => worst,
        None => worst.max(State::Degraded),
    };
    Verdict {
        verdict,
        summary: summary(facts, verdict, &shards, &problems),
        keys: shards.iter().filter_map(|shard| shard.keys).sum(),
        spare_voters: shards.iter().map(|shard| shard.spare_voters).min().flatten(),
        shards,
        problems,
        remarks,
    }
}

fn judge_shard(examination: &mut Examination<'_>, breaches: &[Breach]) -> ShardVerdict {
    let shard = examination.shard;
    let leader = shard.leader();
    let voters = || shard.nodes.iter().filter(|node| shard.votes(node.id));
    let all = voters().count();
    let is_reachable = |node: &NodeFacts| node.status.is_some() && shard.is_up(node);
    let reachable = voters().filter(|node| is_reachable(node)).count();
    let witnesses = shard.witnesses();
    let spare = spare_voters(voters().map(|node| (is_reachable(node), witnesses.contains(&node.id))));
    let majority = all / 2 + 1;
    let is_starting = shard.answering().count() > 0 && shard.answering().all(|(node, _)| node.is_starting());
    let lacks_voters = leader.is_none() && reachable < majority;
    if shard.answering().count() == 0 {
        examination.add(Kind::Unreachable, true, None, "no node answers");
        shard.nodes.iter().for_each(|node| nodes::refusal(examination, node));
    } else {
        if lacks_voters && !is_starting {
            let verb = if reachable == 1 { "is" } else { "are" };
            let text = format!("no quorum: {reachable} of {all} voters {verb} reachable");
            examination.add(Kind::NoQuorum, true, None, &text);
        } else if leader.is_none() && shard.answering().any(|(node, _)| node.lacks_majority()) {
            examination.add(Kind::NoQuorum, true, None, "no quorum: too few voters have their data");
        } else if leader.is_none() {
            let text = match shard.named_leader() {
                Some(id) if shard.is_gone(id) => format!("the leader, node {id}, does not answer"),
                Some(id) => format!("no majority keeps up with the leader, node {id}"),
                None => "no leader is elected".to_owned(),
            };
            examination.add(Kind::NoLeader, true, None, &text);
        }
        delays::examine(examination);
        nodes::examine(examination, lacks_voters);
        drift::examine(examination);
    }

    let mut breaches = breaches.iter().filter(|it| it.shard == shard.id && it.kind != BreachKind::Fenced);
    let verdict = if is_starting {
        State::Starting
    } else if !shard.serves() || breaches.clone().any(closes_slots) {
        State::Unavailable
    } else if examination.problems.is_empty() && breaches.next().is_none() {
        State::Healthy
    } else {
        State::Degraded
    };
    let newest = shard.newest_data_node().filter(|node| !node.is_starting());
    let status = newest.and_then(|node| node.status.as_ref());
    let vitals = newest.and_then(|node| node.vitals.as_ref());
    ShardVerdict {
        id: shard.id,
        name: shard.name.clone(),
        verdict,
        leader,
        voters: all,
        reachable_voters: reachable,
        witnesses: witnesses.into_iter().collect(),
        spare_voters: leader.map(|_| spare.unwrap_or(0)),
        critical_zones: shard.health.spare_zones().1.into_iter().cloned().collect(),
        keys: status.map(|status| status.keys),
        live_bytes: status.map(|status| status.live_bytes),
        used_memory: vitals.map(|vitals| vitals.used_memory),
        max_memory: vitals.map(|vitals| vitals.max_memory),
    }
}

/// Whether some slots are not served while a breach lasts.
pub(crate) fn closes_slots(breach: &Breach) -> bool {
    matches!(breach.kind, BreachKind::Twins | BreachKind::Empty | BreachKind::Lost | BreachKind::Recovered)
}

fn summary(facts: &Facts, verdict: State, shards: &[ShardVerdict], problems: &[Problem]) -> String {
    if let Some(node) = facts.starting_node {
        return format!("Node {node} serves no requests yet.");
    }
    let all = facts.nodes().count();
    let up_in = |shard: &ShardFacts| {
        let link = SlowLinks::find(shard);
        let is_excused = |id| link.as_ref().is_some_and(|link| link.excuses(id));
        shard.answering().filter(|(node, _)| shard.is_up(node) || is_excused(node.id)).count()
    };
    let up: usize = facts.shards.iter().map(up_in).sum();
    let nodes = if all == 1 { "node" } else { "nodes" };
    let verb = if up == 1 || all == 1 { "is" } else { "are" };
    let failing = shards.iter().filter(|shard| shard.verdict >= State::Starting);
    let failing: Vec<String> = failing.map(|shard| shard.id.to_string()).collect();
    // The other voters may have just stopped, or only the asker may be cut off from them.
    let lacks_answers = |(shard, judged): (&ShardFacts, &ShardVerdict)| {
        shard.answering().filter(|(node, _)| shard.votes(node.id)).count() <= judged.voters / 2
    };
    let lacks_leader =
        |shard: &ShardFacts| shard.answering().all(|(node, _)| Some(node.id) != shard.leader());
    let is_critical = |kinds: &[Kind]| problems.iter().any(|it| it.is_critical && kinds.contains(&it.kind));
    let service = match (verdict, &failing[..]) {
        (State::Starting, _) if !facts.is_sharded => "but the cluster serves no requests yet".to_owned(),
        (State::Unavailable, _) if !facts.is_sharded => "and requests fail".to_owned(),
        (_, [one]) => format!("and requests for shard {one} fail"),
        (_, [_, ..]) => format!("and requests for the shards {} fail", failing.join(", ")),
        _ if is_critical(&[Kind::OutOfMemory, Kind::DiskFull, Kind::Stalled]) => {
            "but writes are refused".to_owned()
        }
        _ if facts.shards.iter().zip(shards).any(lacks_answers) => {
            "and requests may fail: no majority of the voters answers".to_owned()
        }
        _ if facts.shards.iter().any(lacks_leader) => {
            "and requests may fail: a leader does not answer".to_owned()
        }
        _ if shards.iter().any(|shard| shard.reachable_voters <= shard.voters / 2) => {
            "and requests may fail: no majority keeps up with a leader".to_owned()
        }
        _ if is_critical(&[Kind::Certificate]) => "but a certificate has expired".to_owned(),
        _ if is_critical(&[Kind::Requests]) => "but some requests fail".to_owned(),
        _ if problems.iter().any(|problem| problem.is_critical) => "but data is at risk".to_owned(),
        _ if problems.iter().any(|it| matches!(it.kind, Kind::Delay | Kind::SlowLink)) => {
            "but writes are slow".to_owned()
        }
        _ if shards.len() > 1 => "and all shards serve requests".to_owned(),
        _ => "and the cluster serves requests".to_owned(),
    };
    format!("{up} of {all} {nodes} {verb} up, {service}.")
}

fn remarks(facts: &Facts) -> Vec<String> {
    let statuses = || facts.nodes().filter_map(|node| node.status.as_ref());
    let mut remarks =
        Vec::from_iter(facts.outsider.iter().map(|(id, text)| sentence(&format!("node {id}: {text}"))));
    let open: Vec<&str> = statuses().flat_map(|status| &status.open_listeners).map(String::as_str).collect();
    if !open.is_empty() {
        remarks.push(format!(
            "Any client that reaches these listeners can read and write: {}.",
            open.join(", ")
        ));
    }
    let mut versions: Vec<&str> = statuses().map(|status| &*status.version).collect();
    versions.shared_sort();
    versions.dedup();
    if versions.len() > 1 {
        remarks.push(format!("The nodes run different versions: {}.", versions.join(", ")));
    }
    remarks
}

fn named<'a>(ids: impl IntoIterator<Item = &'a u64>) -> String {
    let ids = Vec::from_iter(ids.into_iter().map(u64::to_string));
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "))
}

/// Adds a capital letter and a full stop.
fn sentence(text: &str) -> String {
    let mut letters = text.trim_end_matches('.').chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).chain(['.']).collect()
}
