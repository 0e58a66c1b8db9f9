//! A node without a connection to the leader. It may stand outside of its cluster: it was removed,
//! perhaps while it was away, or waits to become a member. Or the network between it and the leader
//! is broken.
//!
//! Such a node asks the members that it knows for the present ones, again and again. So it follows
//! the cluster from one list to the next, shows clients where the members are, and sends requests
//! on to the leader, through another member if it has to.
//!
//! A removed node forwards until an operator stops it, because its clients need time to learn the
//! new addresses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::{FiberBuilder, time};
use kv_protocol::wire::proto::MemberEntry;
use raft_core::core::{NodeId, Role, Term};

use super::{ForwardTarget, MemberView};
use crate::peers::connections::target_at;

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);

/// Pause between two rounds while there is nothing to ask. An idle node hardly wakes up.
const IDLE_PAUSE: Duration = Duration::from_millis(500);

/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// The members of the cluster in a certain term.
#[derive(Clone, Debug)]
pub struct Report {
    pub term: Term,
    /// The first one leads. There is at least one.
    pub members: Vec<MemberEntry>,
    /// A member that follows this leader and answers this node; the leader itself if it does.
    way: Option<NodeId>,
    /// The members that have answered this node, but not at their reported address, and where. One
    /// that has moved may be reported where the conf file of another node still has it.
    elsewhere: BTreeMap<NodeId, String>,
}

impl Report {
    fn leader(&self) -> NodeId {
        NodeId(self.members[0].id)
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&MemberEntry> {
        self.members.iter().find(|member| member.id == id.0)
    }

    /// Where a member is: where it has answered, else where it is reported.
    pub(crate) fn address(&self, id: NodeId) -> Option<&String> {
        self.elsewhere.get(&id).or(self.get(id).map(|member| &member.rpc))
    }

    /// The members in ascending order of their numbers.
    pub(super) fn in_order(&self) -> Vec<MemberEntry> {
        let mut members = self.members.clone();
        members.sort_unstable_by_key(|member| member.id);
        members
    }
}

impl MemberView {
    /// The newest report, if this node needed one.
    pub(crate) fn report(&self) -> Option<Arc<Report>> {
        self.report.lock(|report| report.clone())
    }

    /// The newest report, if this node stands outside of the cluster.
    pub(super) fn report_from_outside(&self) -> Option<Arc<Report>> {
        let report = self.report()?;
        let replica = self.group.replica.get()?;
        let is_member = replica.members().get(self.group.id()).is_some();
        let is_outside =
            report.get(self.group.id()).is_none() && !(is_member && replica.status().leader.is_some());
        is_outside.then_some(report)
    }

    /// The leader that this node hears; on a node outside of the cluster the one that the members
    /// report.
    pub fn leader_now(&self, known: Option<NodeId>) -> Option<NodeId> {
        self.report_from_outside().map(|report| report.leader()).or(known)
    }

    /// Returns why this node is outside of the cluster, as text for operators. `None` if it is a
    /// member.
    pub fn outside(&self) -> Option<String> {
        let members = self.group.replica.get()?.members();
        if members.is_empty() {
            return Some("this node waits until it is made a member of the cluster".to_owned());
        }
        if self.report().is_some_and(|report| report.get(self.group.id()).is_some()) {
            return None;
        }
        let numbers: Vec<u64> = match self.report_from_outside() {
            Some(report) => report.in_order().iter().map(|member| member.id).collect(),
            None if members.get(self.group.id()).is_some() => return None,
            None => members.members().iter().map(|member| member.id.0).collect(),
        };
        let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
        Some(format!(
            "this node is no member of the cluster any more. The members are the nodes {}",
            numbers.join(", ")
        ))
    }

    /// The members as this node reports them to others. Nothing if it knows no leader.
    pub fn report_to_others(&self) -> Option<Report> {
        if let Some(report) = self.report_from_outside() {
            return Some(Report::clone(&report));
        }
        let status = self.group.replica.get()?.status();
        let mut members = self.recorded_members();
        let position = |id: NodeId| members.iter().position(|member| member.id == id.0);
        let leader = position(status.leader?)?;
        position(self.group.id())?;
        members[..=leader].rotate_right(1);
        Some(Report { term: status.term, members, way: None, elsewhere: BTreeMap::new() })
    }

    /// Returns the node that takes requests while this node knows no leader, or does not reach it.
    pub fn proxy(&self) -> Option<ForwardTarget> {
        let report = self.report()?;
        report.way.map(|to| ForwardTarget { to, must_lead: to == report.leader() })
    }

    /// The peer port of [`Self::proxy`].
    pub(crate) fn proxy_address(&self) -> Option<String> {
        let report = self.report()?;
        report.address(report.way?).cloned()
    }

    /// Notes that a request did not reach the leader. The next report then shows another way.
    pub fn note_missing_leader(&self) {
        self.misses_leader.store(true, Ordering::Relaxed);
    }

    /// Whether this node has to ask others for the members. `silent_since` is the time of the last
    /// message from a leader.
    fn needs_report(&self, silent_since: &mut Instant) -> bool {
        let Some(replica) = self.group.replica.get() else { return false };
        let members = replica.members();
        let status = replica.status();
        let leader = status.leader;
        if leader.is_some() {
            *silent_since = time::now();
        }
        if status.role == Role::Leader {
            self.misses_leader.store(false, Ordering::Relaxed);
        }
        let is_unknown = |leader: NodeId| leader != self.group.id() && members.get(leader).is_none();
        members.get(self.group.id()).is_none()
            || leader.is_some_and(is_unknown)
            || time::now().saturating_duration_since(*silent_since) >= self.group.leader_timeout()
            || self.misses_leader.load(Ordering::Relaxed)
    }

    /// Returns all nodes that this one knows, with their last known addresses.
    fn acquaintances(&self) -> Vec<(NodeId, String)> {
        let reported = self.report().map(|report| report.in_order()).unwrap_or_default();
        let recorded = self.recorded_members();
        let mut known: Vec<(NodeId, String)> =
            reported.into_iter().chain(recorded).map(|member| (NodeId(member.id), member.rpc)).collect();
        let configured = self.config.nodes.keys().filter_map(|id| self.config.member(*id));
        known.extend(configured.map(|member| (NodeId(member.id), member.rpc)));
        let found: Vec<_> =
            known.iter().filter_map(|(id, _)| Some((*id, self.roster.address(*id)?))).collect();
        known.extend(found);
        known.retain(|(id, address)| *id != self.group.id() && !address.is_empty());
        known.sort_unstable();
        known.dedup();
        known
    }

    /// What node `id` reports. A member is a way to the leader if requests reach it, too.
    fn ask_for_report(&self, id: NodeId, address: &str, deadline: Instant) -> Option<Report> {
        let target = target_at(address)?;
        let answer = self.introduced(&target, deadline).ok()?;
        let is_useful = !self.is_stranger(id, &answer) && !answer.present.is_empty();
        let mut report = Report {
            term: answer.present_term,
            members: answer.present,
            way: None,
            elsewhere: BTreeMap::new(),
        };
        let is_member = report.get(id).is_some();
        report.way = (is_member && self.target(id).is_some_and(|used| used.contains(&target))).then_some(id);
        is_useful.then_some(report)
    }

    /// Keeps the report of a node that stands outside of the cluster up to date. Returns when the
    /// node stops.
    pub(super) fn follow_members(self: &Arc<Self>) {
        let mut silent_since = time::now();
        let mut was_outside = false;
        while !self.group.is_stopping() {
            let needs_report = self.needs_report(&mut silent_since);
            if !needs_report {
                self.report.lock(|report| *report = None);
            } else if let Some(newest) = self.newest_report() {
                if newest.way == Some(newest.leader()) {
                    self.misses_leader.store(false, Ordering::Relaxed);
                }
                self.report.lock(|report| *report = Some(Arc::new(newest)));
            }
            let outside = self.outside();
            if let Some(reason) = outside.as_ref().filter(|_| !was_outside) {
                tracing::info!(
                    target: "kvserver::peers::view::outside",
                    "{reason}. It sends requests on to their leader"
                );
            }
            was_outside = outside.is_some();
            if needs_report { self.group.stop.sleep(PAUSE) } else { self.group.stop.tick(IDLE_PAUSE) }
        }
    }

    /// Asks all known nodes for the members. The answer with the newest term counts. Of equal
    /// terms, the answer of a member counts, because others may know an older list.
    fn newest_report(self: &Arc<Self>) -> Option<Report> {
        let deadline = self.group.call_deadline(ANSWER_TIMEOUT);
        let ask = |(id, address): (NodeId, String)| {
            let this = Arc::clone(self);
            let ask = move || this.ask_for_report(id, &address, deadline).map(|report| (id, address, report));
            FiberBuilder::new().name("ask-for-members").spawn(ask)
        };
        let asked: Vec<_> = self.acquaintances().into_iter().map(ask).collect();
        let answers: Vec<_> = asked.into_iter().filter_map(|asked| asked.join().ok().flatten()).collect();
        let (.., newest) =
            answers.iter().max_by_key(|(id, _, report)| (report.term, report.get(*id).is_some()))?;
        let current = || answers.iter().filter(|(.., report)| report.term == newest.term);
        let way = current().filter_map(|(.., report)| report.way).max_by_key(|way| *way == newest.leader());
        let answers_at = |member: &MemberEntry| {
            current().any(|(id, address, _)| id.0 == member.id && *address == member.rpc)
        };
        let elsewhere = current()
            .filter(|(id, ..)| newest.get(*id).is_some_and(|member| !answers_at(member)))
            .map(|(id, address, _)| (*id, address.clone()))
            .collect();
        Some(Report { way, elsewhere, ..newest.clone() })
    }
}
