//! What operators ask of the shards, and the report that they see. A reshard request only sets a
//! goal.

mod forecast;
mod joining;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{Code, Status};
use fiber_runtime::time;
use kv_node::auth::users::Auth;
use kv_node::forward::barrier::ReadBarrier;
use kv_node::forward::leaders::LeaderCache;
use kv_node::group::{Group, RequestOptions};
use kv_node::peers::connections::Peers;
use kv_node::shards::{Shards, command, word};
use kv_node::topology::corrections::Corrector;
use kv_node::topology::inquiries::Inquiries;
use kv_node::topology::replica_sets::Topology;
use kv_process::runtime::at_once;
use kv_protocol::command::{Program, Reply, random};
use kv_protocol::slots::limits::check_clocks;
use kv_protocol::slots::{
    self, Breach, BreachKind, FIRST_SHARD, Map, ReshardRequest, Routes, ShardId, Slots, Standing,
};
use kv_protocol::wire::shards::{Description, Listed, Progress, Report};

use crate::sharing::Sharing;
use joining::Candidate;

/// Time for one step of a reshard request.
const STEP_TIME: Duration = Duration::from_secs(3);

/// A report uses descriptions that are younger than this.
const REPORT_AGE: Duration = Duration::from_millis(20);

const FOLLOWS: &str = "a cluster that follows Redis cannot become a shard before kvctl import --take-over";

pub(crate) fn unavailable(problem: impl ToString) -> Status {
    Status::new(Code::Unavailable, problem.to_string())
}

pub struct Resharder {
    pub peers: Arc<Peers>,
    pub group: Arc<Group>,
    pub shards: Arc<Shards>,
    pub leaders: Arc<LeaderCache>,
    pub barrier: Arc<ReadBarrier>,
    pub auth: Arc<Auth>,
    pub topology: Arc<Topology>,
    pub corrector: Arc<Corrector>,
    pub inquiries: Arc<Inquiries>,
    pub sharing: Arc<Sharing>,
}

impl Resharder {
    /// The report on all shards. With `is_newest`, the map is that of shard 0 if it answers.
    pub fn report_shards(&self, is_newest: bool) -> Report {
        let Some(routes) = self.group.store.routes() else { return self.report_on(&self.first_map(), false) };
        let ask = || {
            let options = RequestOptions::until(self.group.call_deadline(Duration::from_secs(1)));
            match self.shards.run_in(FIRST_SHARD, &[command("shardmap", [])], options).remove(0) {
                Ok(Reply::Bulk(map)) => slots::decode::<Map>(&map).ok(),
                _ => None,
            }
        };
        self.report_on(is_newest.then(ask).flatten().as_ref().unwrap_or(&routes.map), true)
    }

    fn first_map(&self) -> Map {
        let own = self.topology.description();
        let mut map = Map::first(own.name.clone(), own.addresses());
        map.shards.entry(FIRST_SHARD).and_modify(|first| first.replica_set = own.replica_set());
        map
    }

    fn report_on(&self, map: &Map, enabled: bool) -> Report {
        let began = time::now();
        let descriptions = if enabled {
            self.topology.describe_all(map, REPORT_AGE)
        } else {
            vec![(FIRST_SHARD, Some(self.topology.description().into()))]
        };
        let age = REPORT_AGE + time::now().saturating_duration_since(began);
        let answer = |id: ShardId| {
            let found = descriptions.iter().find(|(other, _)| *other == id).and_then(|(_, it)| it.as_deref());
            found.filter(|it| it.ownership.is_some() || !enabled)
        };
        let listed = |(id, shard): (&ShardId, &slots::Shard)| Listed {
            id: *id,
            cluster: shard.name.clone(),
            nodes: answer(*id).map_or_else(|| shard.nodes.clone(), Description::addresses),
            witnesses: answer(*id)
                .map_or(&shard.replica_set.witnesses, |it| &it.witnesses)
                .iter()
                .map(|member| member.rpc.clone())
                .collect(),
            leader: answer(*id).and_then(Description::leader_address).map(str::to_owned),
            slots: shard.slots.clone(),
            slot_count: shard.slots.len(),
            goal: shard.goal.clone(),
            is_leaving: shard.is_leaving,
            keys: answer(*id).map(|it| it.keys),
            used_memory: answer(*id).map(|it| it.used_memory),
            max_memory: answer(*id).map(|it| it.max_memory),
            imported_bytes: answer(*id)
                .and_then(|it| it.ownership.as_ref())
                .map_or(0, |it| it.imported_bytes),
            clock_offset_ms: answer(*id).and_then(|it| self.clock_offset_of(it, age)),
        };
        let moving = map.moving.as_ref().map(|open| {
            let target =
                answer(open.to).and_then(|it| it.ownership.as_ref()).filter(|it| it.number() == open.number);
            let keys = target.map_or(0, |it| it.foreign.unwrap_or(it.imported).iter().sum());
            Progress { number: open.number, from: open.from, to: open.to, slots: open.slots.clone(), keys }
        });
        let breaches = self.inquiries.breaches(map);
        let failure = map.task().map(|_| &map.problem);
        self.forecast(Report {
            enabled,
            version: map.version,
            slots_to_move: map.slots_to_move(),
            is_settled: failure.is_none() && breaches.iter().all(|it| it.kind == BreachKind::Fenced),
            problem: breaches.first().map(|it| &it.message).or(failure).cloned().unwrap_or_default(),
            breaches,
            losses: map.losses.clone(),
            rollbacks: map.rollbacks.clone(),
            warnings: Vec::new(),
            planned: Vec::new(),
            moving,
            shards: map.shards.iter().map(listed).collect(),
        })
    }

    /// Sets the goal, or with `dry_run` only reports it.
    pub fn grant(&self, request: &ReshardRequest, dry_run: bool) -> Result<Report, Status> {
        if self.group.store.routes().is_none() {
            // This node may be behind the entry that has enabled the shards.
            self.barrier.revision_now(self.group.call_deadline(STEP_TIME)).map_err(unavailable)?;
        }
        let Some(routes) = self.group.store.routes() else {
            return match request {
                ReshardRequest::Enable => self.enable(false, dry_run),
                ReshardRequest::ForceEnable => self.enable(true, dry_run),
                _ => {
                    Err(Status::invalid_argument("the cluster has no shards: begin with kvctl shard enable"))
                }
            };
        };
        let began = time::now();
        let new = match request {
            ReshardRequest::Add(addresses) | ReshardRequest::Replace(_, addresses) => {
                Some(self.candidate(addresses, routes.own.cluster)?)
            }
            _ => None,
        };
        // Until it has joined, the report has no description of it.
        let outsider =
            new.as_ref().map(|new| &new.description).filter(|it| dry_run && it.ownership.is_none());
        let offset = outsider.and_then(|it| self.clock_offset_of(it, time::now() - began)).unwrap_or(0);
        let unchanged = |()| Map::clone(&routes.map);
        let map = match (request, &new) {
            (ReshardRequest::Replace(id, _), Some(new)) => {
                self.replace(&routes, *id, new, dry_run).map(unchanged)
            }
            (_, Some(new)) if new.standing() == Standing::Fenced => {
                let id = self.readmit(&routes, new, dry_run)?;
                return Ok(with_readmitted(self.report_on(&routes.map, true), id));
            }
            _ => self.set_goal(&routes, request, new.as_ref(), dry_run),
        };
        let mut report = self.report_on(&map?, true);
        if let Some(outsider) = outsider {
            show_outsider(&mut report, outsider, offset);
        }
        report.warnings.extend(check_clocks("the new shard", routes.own.shard, offset).err());
        if let (ReshardRequest::GiveUp(id) | ReshardRequest::Replace(id, _), Some(open)) =
            (request, &report.moving)
            && open.to == *id
        {
            report.warnings.push(format!(
                "slots {} were moving to shard {id}: if it had taken them over, its writes to them are lost",
                open.slots
            ));
        }
        report.warnings.extend(new.into_iter().flat_map(|new| new.warnings));
        Ok(report)
    }

    /// Returns the map after a reshard request, and records it unless `dry_run` is set.
    fn set_goal(
        &self,
        routes: &Routes,
        request: &ReshardRequest,
        new: Option<&Candidate>,
        dry_run: bool,
    ) -> Result<Map, Status> {
        if let ReshardRequest::GiveUp(shard) = request {
            if *shard == FIRST_SHARD {
                // The refusal must not need an answer of shard 0.
                Map::clone(&routes.map).give_up(FIRST_SHARD).map_err(Status::invalid_argument)?;
            }
            let newest = self.shards.change_map(|_| Ok(())).map_err(unavailable)?;
            self.require_silence(&newest, *shard, &routes.own, &[])?;
        }
        let mut refusal = None;
        let mut wanted = None;
        let change = |map: &mut Map| {
            let mut changed = map.clone();
            let result = match (request, new) {
                (ReshardRequest::Add(_), Some(new)) => self.add(&mut changed, new, &routes.own, dry_run),
                (ReshardRequest::Remove(shard), _) => {
                    changed.remove(*shard).map_err(Status::invalid_argument)
                }
                (ReshardRequest::Move(slots, to), _) => {
                    changed.assign(slots, *to).map_err(Status::invalid_argument)
                }
                (ReshardRequest::Rebalance, _) => {
                    changed.rebalance();
                    Ok(())
                }
                (ReshardRequest::RebalanceBySize, _) => {
                    self.all_sizes(map).map(|sizes| changed.rebalance_by_size(&sizes))
                }
                (ReshardRequest::GiveUp(shard), _) => {
                    changed.give_up(*shard).map_err(Status::invalid_argument)
                }
                (ReshardRequest::Reopen(slots), _) => {
                    changed.reopen(slots);
                    Ok(())
                }
                (ReshardRequest::Enable | ReshardRequest::ForceEnable, _)
                | (ReshardRequest::Add(_) | ReshardRequest::Replace(..), _) => Ok(()),
            };
            result.map_err(|status| refusal.insert(status).to_string())?;
            if changed != *map {
                changed.problem.clear();
            }
            if dry_run {
                wanted = Some(changed)
            } else {
                *map = changed
            }
            Ok(())
        };
        let map = self.shards.change_map(change);
        let map = map.map_err(|problem| refusal.unwrap_or_else(|| unavailable(problem)))?;
        if !dry_run && routes.own.is_active() {
            // The report needs the addresses of a new shard, and that needs the users before its
            // clients come.
            let deadline = self.group.call_deadline(STEP_TIME);
            self.shards.copy_shared(routes.own.shard, deadline).map_err(unavailable)?;
            self.barrier.await_own_state(deadline);
            let added = new.filter(|new| new.standing() == Standing::Active).and_then(|new| {
                map.shards.iter().find(|(_, it)| it.nodes == new.description.addresses()).map(|it| *it.0)
            });
            if let Some(added) = added {
                self.shards.copy_shared(added, deadline).map_err(unavailable)?;
            }
        }
        Ok(wanted.unwrap_or(map))
    }

    /// Returns the requests that shards would break, as the members have
    /// [counted](kv_node::group::cross_slot) them, and the members whose requests are not known.
    fn objections_to_shards(&self) -> Vec<String> {
        let addresses = self.topology.description().addresses();
        let ask = |address| self.leaders.describe_nodes(std::slice::from_ref(address), |_| true).ok();
        let mut totals = BTreeMap::<String, u64>::new();
        let mut unknown = Vec::new();
        for (address, answer) in addresses.iter().zip(at_once(&addresses, ask)) {
            let Some(Description { cross_slot, has_counted_all, .. }) = answer else {
                unknown.push(format!("the requests at {address} are not checked: it does not answer"));
                continue;
            };
            for (what, count) in cross_slot.into_iter().flatten() {
                *totals.entry(what).or_default() += count;
            }
            if !has_counted_all {
                unknown.push(format!(
                    "the requests at {address} are known only since it has restarted or joined"
                ));
            }
        }
        totals.into_iter().map(|(what, count)| format!("{what} ({count} so far)")).chain(unknown).collect()
    }

    /// Makes the cluster shard 0. With `is_forced`, the objections become warnings.
    fn enable(&self, is_forced: bool, dry_run: bool) -> Result<Report, Status> {
        if self.group.store.view().has_source() {
            return Err(Status::invalid_argument(FOLLOWS));
        }
        let warnings = self.objections_to_shards();
        if !is_forced && !warnings.is_empty() {
            return Err(Status::invalid_argument(format!(
                "sharding cannot be undone, and may break applications: {}. Give the keys of each such request one \
                 hash tag. To go on anyway, run kvctl shard enable --force",
                warnings.join("; ")
            )));
        }
        let report =
            if dry_run { self.report_on(&self.first_map(), false) } else { self.become_first_shard()? };
        Ok(Report { enabled: true, warnings, ..report })
    }

    fn become_first_shard(&self) -> Result<Report, Status> {
        let map = Map { version: 1, ..self.first_map() };
        let steps = [
            command("shardjoin", [word(random::any() >> 17), word(FIRST_SHARD)]),
            command("shardmap", [slots::encode(&map)]),
        ];
        // If another caller was first, both commands fail.
        let calls = steps.iter().flat_map(Program::calls).cloned().collect();
        let program = Program::Transaction { watched: Vec::new(), calls };
        let deadline = self.group.call_deadline(STEP_TIME);
        self.shards.run_here(program, RequestOptions::until(deadline)).map_err(unavailable)?;
        self.barrier.await_own_state(deadline);
        if self.group.store.routes().is_none() {
            return Err(unavailable("this node has not seen that sharding is on"));
        }
        Ok(self.report_on(&map, true))
    }
}

/// Fills the row of a cluster that a dry run would add. It is no shard yet, so a report does not
/// ask it.
fn show_outsider(report: &mut Report, outsider: &Description, clock_offset_ms: i64) {
    let addresses = outsider.addresses();
    if let Some(listed) = report.shards.iter_mut().find(|it| it.nodes == addresses) {
        listed.leader = outsider.leader_address().map(str::to_owned);
        listed.clock_offset_ms = Some(clock_offset_ms);
        listed.keys = Some(outsider.keys);
        listed.used_memory = Some(outsider.used_memory);
        listed.max_memory = Some(outsider.max_memory);
    }
}

/// Shows that a shard waits for the audit. The last audit has seen it fenced, and would advise the
/// operator to stop it.
fn with_readmitted(mut report: Report, id: ShardId) -> Report {
    let waiting = Breach::new(BreachKind::Recovered, id, Slots::default());
    report.problem.clone_from(&waiting.message);
    report.is_settled = false;
    report.breaches.retain(|breach| breach.shard != id);
    report.breaches.insert(0, waiting);
    report
}
