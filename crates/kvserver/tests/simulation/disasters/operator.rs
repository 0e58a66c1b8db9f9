//! `Operator`: changes the shards, and repairs them by what `kvctl shard list` says. It repeats
//! commands, tries steps whose precondition is false, and gives up shards that come back.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Spin;
use kvserver::daemon::sim::slot;
use serde_json::{Value as Json, json};

use super::damage::{Blow, Damage};
use super::ledger::KEYS;
use crate::client::Value;
use crate::cluster::Cluster;
use crate::draw::{below, one_in, pause, pick};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, concurrently, within};

/// From a blow until the store is settled again.
const REPAIR_TIME: Duration = Duration::from_secs(150);

pub(super) struct Operator<'a> {
    cluster: &'a Cluster,
    /// The sites whose addresses clients have. Empty nodes are a store of their own, so they get
    /// no clients.
    sites: Spin<BTreeSet<usize>>,
    given_up: Spin<BTreeSet<u64>>,
}

impl Operator<'_> {
    pub(super) fn new(cluster: &Cluster) -> Operator<'_> {
        Operator {
            cluster,
            sites: Spin::new((0..cluster.layout.shards).collect()),
            given_up: Spin::default(),
        }
    }

    pub(super) fn sites(&self) -> Vec<usize> {
        self.sites.lock(|sites| sites.iter().copied().collect())
    }

    /// A running node that clients know.
    pub(super) fn any_node(&self) -> Arc<Machine> {
        let sites = self.sites();
        let mut machines = self.cluster.machines();
        machines.retain(|machine| sites.contains(&machine.shard) && machine.node().is_some());
        pick(&machines)
    }

    /// Retries a request until some node executes it.
    #[track_caller]
    pub(super) fn ask(&self, request: &str) -> Value {
        within(SETTLE_TIME, || {
            let mut client = self.any_node().connect();
            match client.call(request) {
                Value::Error(error) => Err(format!("{client} gets {error} for {request:?}")),
                reply => Ok(reply),
            }
        })
    }

    fn list(&self, site: usize) -> Json {
        within(SETTLE_TIME, || self.cluster.list_shards(site))
    }

    fn change(&self, request: &Json) -> Result<(), String> {
        let result = self.cluster.change_shards_at(self.any_node().shard, request);
        tracing::debug!(%request, ?result, "a command of the operator has ended");
        result
    }

    /// The slots in a list of the report: `losses` or `rollbacks`.
    pub(super) fn slots_of(&self, list: &str) -> Vec<RangeInclusive<u16>> {
        let report = self.list(self.any_node().shard);
        let ranges = items(&report[list]).flat_map(|loss| loss["slots"].as_str().unwrap().split(','));
        let bounds = ranges.map(|range| range.split_once('-').unwrap_or((range, range)));
        bounds.map(|(first, last)| first.parse().unwrap()..=last.parse().unwrap()).collect()
    }

    pub(super) fn add_shard(&self) {
        let site = self.cluster.start_empty();
        tracing::info!(site, "the operator adds a shard");
        within(SETTLE_TIME, || self.change(&json!({ "Add": self.cluster.peer_ports(site) })));
        self.sites.lock(|sites| sites.insert(site));
    }

    /// Sets new goals. The last move is often still in progress when this returns.
    pub(super) fn reshape(&self, spared: usize) {
        for _ in 0..=below(6) {
            pause(0..1200);
            let (site, id) = pick(&ids(&self.list(spared)).into_iter().collect::<Vec<_>>());
            // A refusal is as good as a change.
            match below(12) {
                0 => self.add_shard(),
                1 => drop(self.change(&json!("Rebalance"))),
                2 if site != spared => {
                    tracing::info!(site, "the operator removes a shard");
                    drop(self.change(&json!({ "Remove": id })));
                }
                _ => drop(self.change(&json!({ "Move": [slot(pick(&KEYS)).to_string(), id] }))),
            }
        }
    }

    /// Waits a little for a move, and logs the part that a site has in it.
    pub(super) fn note_role(&self, spared: usize, site: usize) {
        let mut report = self.list(spared);
        for _ in 0..20 {
            if !report["move"].is_null() || report["is_settled"] == true || !all_lead(&report) {
                break;
            }
            pause(5..20);
            report = self.list(spared);
        }
        pause(0..self.cluster.layout.latency.end().as_millis() as u64 * 20);
        let role = match ids(&report).get(&site) {
            Some(0) => "shard 0",
            Some(id) if report["move"]["from"] == *id => "a source",
            Some(id) if report["move"]["to"] == *id => "a target",
            _ => "a bystander",
        };
        tracing::info!("a blow hits {role}");
    }

    /// Sometimes tries to repair a healthy shard, which must be refused.
    pub(super) fn try_wrong_step(&self, site: usize) {
        let cluster = self.cluster;
        let id = ids(&self.list(site))[&site];
        let result = match below(8) {
            0 => self.change(&json!({ "GiveUp": id })),
            1 => self.change(&json!({ "Replace": [id, cluster.peer_ports(cluster.start_empty())] })),
            2 if cluster.members(site).len() > 1 => {
                let machine = pick(&cluster.members(site));
                machine.kill();
                cluster.recover(&machine).inspect_err(|_| cluster.boot(&machine))
            }
            _ => return,
        };
        let refusal = result.expect_err("a healthy shard was given up, replaced or recovered");
        tracing::info!(refusal, "a wrong step is refused");
        cluster.await_health();
    }

    /// Returns when the store is settled, and each listed shard has a leader.
    pub(super) fn repair(&self, spared: usize, damages: &[Damage<'_>]) {
        if damages.len() > 1 {
            tracing::info!("two shards are hit");
        }
        concurrently(damages.len(), |index| {
            let damage = &damages[index];
            pause(0..3000);
            let may_return = self.remedy(spared, damage);
            if may_return && !one_in(4) {
                // A former shard must reach one that knows better: see "Disasters" in the manual.
                if damages.len() > 1 || damage.blow == Blow::LostMajority || one_in(3) {
                    self.settle(spared);
                }
                pause(0..8000);
                tracing::info!(site = damage.site, "a former shard returns");
                damage.revive();
                pause(2000..5000);
            }
        });
        self.settle(spared);
    }

    /// Takes one of the ways out that the report names for a shard without a leader. Returns
    /// whether machines with its former data are left behind.
    fn remedy(&self, spared: usize, damage: &Damage<'_>) -> bool {
        let site = damage.site;
        let listed_id = || ids(&self.list(spared)).get(&site).copied();
        let Some(id) = listed_id() else { return false };
        if let Some(survivor) = &damage.survivor {
            tracing::info!(%survivor, "the operator recovers a survivor");
            self.cluster.recover(survivor).unwrap();
            if one_in(3) {
                pause(0..8000);
                survivor.kill();
                self.cluster.recover(survivor).unwrap();
            }
            return true;
        }
        let has_data = damage.blow != Blow::LostDisks;
        if has_data && one_in(4) {
            damage.revive();
            return false;
        }
        let (request, successor) = if id != 0 && one_in(2) {
            tracing::info!(site, "the operator gives up a shard");
            self.given_up.lock(|all| all.insert(id));
            (json!({ "GiveUp": id }), None)
        } else {
            let successor =
                if has_data || one_in(2) { self.cluster.start_empty() } else { self.restart_empty(damage) };
            tracing::info!(site, successor, "the operator replaces a shard");
            (json!({ "Replace": [id, self.cluster.peer_ports(successor)] }), Some(successor))
        };
        within(REPAIR_TIME, || {
            pause(0..1000);
            match self.change(&request) {
                Ok(()) => self.sites.lock(|sites| sites.extend(successor)),
                // Its removal has ended meanwhile.
                Err(_) if !ids(&self.list(spared)).values().any(|other| *other == id) => {}
                Err(refusal) => return Err(refusal),
            }
            Ok(())
        });
        if one_in(3) {
            pause(0..8000);
            // Whatever it answers, it must do no harm.
            drop(self.change(&request));
        }
        has_data
    }

    fn restart_empty(&self, damage: &Damage<'_>) -> usize {
        let cluster = self.cluster;
        if cluster.members(damage.site).len() < cluster.layout.nodes as usize {
            return cluster.start_empty();
        }
        self.sites.lock(|sites| sites.remove(&damage.site));
        damage.revive();
        damage.site
    }

    /// Follows the report at a site, until it has nothing left to do.
    #[track_caller]
    fn settle(&self, site: usize) {
        within(REPAIR_TIME, || {
            pause(100..700);
            let report = self.cluster.list_shards(site)?;
            for breach in items(&report["breaches"]).filter(|breach| breach["kind"] == "lost") {
                tracing::info!(%breach, "the operator reopens slots");
                self.change(&json!({ "Reopen": breach["slots"] }))?;
            }
            // A new shard 0 forgets a command when it finds a newer map, and asks for it again.
            for breach in items(&report["breaches"]).filter(|breach| breach["kind"] == "silent") {
                let id = breach["shard"].as_u64().unwrap();
                if self.given_up.lock(|all| all.contains(&id)) {
                    self.change(&json!({ "GiveUp": id }))?;
                }
            }
            let is_well = report["is_settled"] == true && all_lead(&report);
            if is_well { Ok(()) } else { Err(format!("the store has not come back: {report}")) }
        });
    }

    /// Stops all nodes that are no members of a listed shard.
    pub(super) fn stop_unlisted(&self, spared: usize) {
        let listed: BTreeSet<_> = ids(&self.list(spared)).into_keys().collect();
        for machine in self.cluster.machines() {
            if !machine.is_member() || !listed.contains(&machine.shard) {
                machine.set_member(false);
                machine.kill();
            }
        }
        self.sites.lock(|sites| *sites = listed);
        self.cluster.await_health();
    }

    /// Shows that slots can still move.
    pub(super) fn gather_keys(&self) {
        let site = pick(&self.sites());
        let slots = KEYS.map(|key| slot(key).to_string()).join(",");
        let request = json!({ "Move": [slots, ids(&self.list(site))[&site]] });
        within(SETTLE_TIME, || self.change(&request));
        self.settle(site);
    }
}

fn items(array: &Json) -> impl Iterator<Item = &Json> {
    array.as_array().into_iter().flatten()
}

fn all_lead(report: &Json) -> bool {
    items(&report["shards"]).all(|shard| !shard["leader"].is_null())
}

/// The ID of the shard at each listed site.
fn ids(report: &Json) -> BTreeMap<usize, u64> {
    let site = |shard: &Json| shard["cluster"].as_str()?.strip_prefix("shard")?.parse().ok();
    items(&report["shards"]).map(|shard| (site(shard).unwrap(), shard["id"].as_u64().unwrap())).collect()
}
