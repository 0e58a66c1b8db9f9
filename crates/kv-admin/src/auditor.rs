//! The auditor: the leader of shard 0 gathers the [`Facts`], and carries out what they lead to. It
//! keeps only timers in memory, so the next leader goes on wherever this one has stopped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_node::group::Group;
use kv_node::peers::owners::Inquiry;
use kv_node::shards::{ShardTask, Shards, command};
use kv_node::topology::corrections::Corrector;
use kv_node::topology::inquiries::Inquiries;
use kv_process::background::Job;
use kv_process::runtime::{at_once, spawn_for};
use kv_protocol::slots::{
    self, Action, Breach, BreachKind, Correction, FIRST_SHARD, Facts, LeaderReport, Map, PERMIT_TIME, Routes,
    ShardId, Slots, Step,
};

/// The pause between two audits.
const PERIOD: Duration = Duration::from_secs(1);

/// The pause between two audits while a repair is in progress.
const BUSY_PERIOD: Duration = Duration::from_millis(250);

/// Time for an answer to an inquiry.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// How long a breach must last before a repair begins. The shards answer at different moments, and
/// one that a recovered shard 0 has never heard of needs time to call.
const CONFIRM_TIME: Duration = Duration::from_secs(2);

/// The wait between a revision of the map and the alignment of the shards. It leaves
/// room for clocks that drift.
const FENCE_TIME: Duration = PERMIT_TIME.saturating_add(Duration::from_millis(500));

/// The time since which each key has been seen in every audit.
struct Sightings<K>(BTreeMap<K, Instant>);

impl<K: Ord> Sightings<K> {
    fn update(&mut self, seen: impl Iterator<Item = K>) {
        let with_time = |key| {
            let since = self.0.get(&key).copied().unwrap_or_else(time::now);
            (key, since)
        };
        self.0 = seen.map(with_time).collect();
    }

    fn has_lasted(&self, key: &K, duration: Duration) -> bool {
        self.0.get(key).is_some_and(|since| time::now() >= *since + duration)
    }
}

struct Audits<'a> {
    auditor: &'a Auditor,
    breaches: Sightings<(BreachKind, ShardId)>,
    /// The repairs in progress, by their numbers.
    repairs: Sightings<u64>,
    /// The breaches that the log has reported.
    logged: Vec<Breach>,
}

impl<'a> Audits<'a> {
    fn new(auditor: &'a Auditor) -> Audits<'a> {
        Audits {
            auditor,
            breaches: Sightings(BTreeMap::new()),
            repairs: Sightings(BTreeMap::new()),
            logged: Vec::new(),
        }
    }

    /// Does one audit, and returns the pause before the next.
    fn audit(&mut self, routes: &Routes) -> Result<Duration, String> {
        let auditor = self.auditor;
        let Some(facts) = auditor.gather_facts(routes) else { return Ok(BUSY_PERIOD) };
        if let Some(donor) = facts.donor() {
            auditor.corrector.copy_at(&donor.leader, &facts.reports[0].leader)?;
        }
        let verdict = facts.judge();
        self.breaches.update(verdict.breaches.iter().map(|it| (it.kind, it.shard)));
        self.repairs.update(facts.map.shards.values().filter_map(|it| Some(it.repair.as_ref()?.number)));
        self.publish(&verdict.breaches, &facts.map);
        let mut causes =
            self.breaches.0.keys().filter(|it| matches!(it.0, BreachKind::Recovered | BreachKind::Differs));
        let is_confirmed = causes.all(|key| self.breaches.has_lasted(key, CONFIRM_TIME));
        let is_due = |action: &&Action<'_>| match action {
            Action::Relocate(_) => true,
            Action::Fence(it) => self.breaches.has_lasted(&(BreachKind::Fenced, it.own.shard), BUSY_PERIOD),
            Action::Suspend(_) | Action::Decide(..) | Action::Revise(_) => is_confirmed,
            Action::Align(it) => {
                let repair = facts.map.shards[&it.own.shard].repair.as_ref();
                repair.is_some_and(|repair| self.repairs.has_lasted(&repair.number, FENCE_TIME))
            }
        };
        let results = at_once(verdict.actions.iter().filter(is_due), |action| auditor.act(action, &facts));
        results.into_iter().collect::<Result<(), _>>()?;
        Ok(if verdict.actions.is_empty() { PERIOD } else { BUSY_PERIOD })
    }

    /// Shows the breaches that two audits have found, and logs each once.
    fn publish(&mut self, found: &[Breach], map: &Map) {
        let lasts = |it: &&Breach| {
            it.kind == BreachKind::Recovered || self.breaches.has_lasted(&(it.kind, it.shard), BUSY_PERIOD)
        };
        self.auditor.inquiries.set_breaches(found.iter().filter(lasts).cloned().collect());
        let all = self.auditor.inquiries.breaches(map);
        all.iter()
            .filter(|it| !self.logged.contains(it))
            .for_each(|it| tracing::warn!(target: "kvserver::topology::auditor", "{}", it.message));
        self.logged = all;
    }
}

pub struct Auditor {
    group: Arc<Group>,
    shards: Arc<Shards>,
    corrector: Arc<Corrector>,
    inquiries: Arc<Inquiries>,
}

impl Auditor {
    pub fn new(
        group: &Arc<Group>,
        shards: &Arc<Shards>,
        corrector: &Arc<Corrector>,
        inquiries: &Arc<Inquiries>,
    ) -> Arc<Auditor> {
        Arc::new(Auditor {
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            corrector: Arc::clone(corrector),
            inquiries: Arc::clone(inquiries),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "audit-shards", Self::audit_shards);
    }

    /// `None` if the map has changed meanwhile, or this node does not lead any more.
    fn gather_facts(&self, Routes { own, map }: &Routes) -> Option<Facts> {
        let inquiry = || Inquiry { is_linearizable: true, ..Inquiry::default() };
        let deadline = self.group.call_deadline(ANSWER_TIME);
        let answers = self.inquiries.inquire_at(&self.inquiries.addresses(map), own, inquiry(), deadline);
        let auditor =
            self.inquiries.testimony(&inquiry()).into_report().filter(|it| it.rank == map.rank())?;
        let mut facts = Facts { map: Map::clone(map), reports: vec![auditor], ..Facts::default() };
        for (expected, answer) in answers.into_iter().filter(|(_, answer)| answer.leader.is_some()) {
            if answer.own.as_ref().is_some_and(|it| it.shard != FIRST_SHARD) {
                answer.visitors.iter().for_each(|visitor| self.inquiries.note_visit(visitor.clone()));
            }
            match answer.into_report() {
                Some(new) if facts.reports.iter().any(|it| it.is_same(&new)) => {}
                Some(new) => facts.reports.push(new),
                None => facts.emptied.extend([expected]),
            }
        }
        Some(facts)
    }

    pub(crate) fn act(&self, action: &Action<'_>, facts: &Facts) -> Result<(), String> {
        match action {
            Action::Suspend(it) => self.corrector.suspend(&it.leader, &it.own),
            Action::Fence(it) => self.corrector.correct(&it.leader, &it.own, &Correction::Fence).map(drop),
            Action::Relocate(it) => self.corrector.relocate(it.own.shard, &it.nodes),
            Action::Decide(target, open) => {
                let abort = command("shardstep", [slots::encode(&Step::Abort(open.clone()))]);
                self.corrector.call_at(&target.leader, abort).map(drop)
            }
            Action::Revise(revised) => self.corrector.edit_map(|map| {
                if *map == facts.map {
                    map.clone_from(revised);
                }
            }),
            Action::Align(it) => {
                let shard = &facts.map.shards[&it.own.shard];
                let repair = shard.repair.as_ref().expect("only such a shard is aligned");
                self.align(it, &facts.reports[0].leader, repair.number, &shard.slots)?;
                let take = Correction::Take { number: repair.number, slots: repair.empty.clone() };
                let own = self.corrector.correct(&it.leader, &it.own, &take)?;
                let dropped = it.own.slots.without(&own.slots);
                tracing::warn!(
                    target: "kvserver::topology::auditor",
                    shard = own.shard,
                    %dropped,
                    emptied = %repair.empty,
                    "a shard is repaired"
                );
                self.corrector.edit_map(|map| map.finish_repair(repair, &own))
            }
        }
    }

    /// Gives a shard the shared keys of the leader of shard 0 at `original`, makes it active with
    /// no other slots than `slots`, and removes the keys of the others.
    fn align(&self, shard: &LeaderReport, original: &str, number: u64, slots: &Slots) -> Result<(), String> {
        if shard.own.shard != FIRST_SHARD {
            self.corrector.copy_at(original, &shard.leader)?;
        }
        let own = self.corrector.correct(
            &shard.leader,
            &shard.own,
            &Correction::Align { number, slots: slots.clone() },
        )?;
        own.foreign.map_or(Ok(()), |_| self.shards.perform_in(own.shard, &ShardTask::Clean(number)).map(drop))
    }

    /// Audits the shards whenever this node leads shard 0, until it stops.
    fn audit_shards(self: &Arc<Self>) {
        let mut audits = Audits::new(self);
        while !self.group.is_stopping() {
            let result = match self.group.store.routes().filter(|_| self.group.leads()) {
                Some(routes) if routes.own.keeps_map() => audits.audit(&routes),
                _ => {
                    audits = Audits::new(self);
                    Ok(PERIOD)
                }
            };
            self.group.failures.note(Job::ShardRepair, &result);
            self.group.stop.sleep(result.unwrap_or(PERIOD));
        }
    }
}
