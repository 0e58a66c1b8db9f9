//! The status of `MoonCluster`: the operator's record, and a report for people and programs.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use moon_plan::{Cause, Entry, Facts, Finding, HEALTH_CONDITIONS, Record, Step, Trends};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::BackupStatus;

/// The state of the cluster.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// The generation of the spec that this status is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Ready, Degraded, Progressing, Stalled, MemoryPressure, DiskPressure, BackupFailing,
    /// ArchiveFailing, ScalingLimited and SpecIgnored.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// What the operator does, or waits for. Empty if everything is as in the spec.
    pub step: String,
    /// The cluster ID of shard 0.
    pub cluster_number: String,
    /// The pods that lead, one for each shard.
    pub leaders: String,
    /// Ready pods, and all pods.
    pub ready_pods: String,
    /// The shards that serve.
    pub shard_count: u32,
    /// Selects the leader of each shard, for a HorizontalPodAutoscaler.
    pub selector: String,
    /// The shards that have pods.
    pub shards: Vec<ShardStatus>,
    /// The size that all bound PVCs request at least.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 20))]
    pub volume_size: Option<String>,
    /// The backup of the latest backups.request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// The ACL users that the operator manages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    /// The number in the names of the next new shard.
    pub next_shard: u32,
    /// The version of the slot map at the last change of a phase.
    pub map_version: u64,
    /// Whether clients are kept out until the backup is restored.
    pub restoring: bool,
    /// The number of shards that autoscaling has chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaled_shards: Option<u32>,
    /// The number of read replicas that autoscaling has chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaled_read_replicas: Option<u32>,
    /// The shards and read replicas of the spec from which autoscaling has gone on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaled_from: Option<[u32; 2]>,
    /// A hash of the restore that has filled the volumes, or none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filled_by: Option<String>,
    /// Whether clients have used commands that sharding refuses.
    pub cross_slot_commands: bool,
    /// Whether the cluster was created with strict ports. settings.strict_ports overrides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strict_ports_by_default: Option<bool>,
}

/// The state of one shard.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ShardStatus {
    /// The number in the names of its objects.
    pub id: u32,
    /// Founding, Adopted, Joining, Serving, Leaving or Removed.
    #[serde(with = "Phase")]
    #[schemars(with = "Phase")]
    pub phase: moon_plan::Phase,
    /// The size of its StatefulSet.
    pub pods: u32,
    /// The cluster ID of its Raft group.
    pub cluster_number: Option<String>,
    /// The pod that leads.
    pub leader: Option<String>,
    /// The number of its slots.
    pub slots: Option<u32>,
    /// The stage of a repair: Recover, Restart or Replace.
    #[serde(skip_serializing_if = "Option::is_none")]
    repair: Option<Repair>,
    /// The node that is recovered.
    #[serde(skip_serializing_if = "Option::is_none")]
    survivor: Option<u32>,
}

#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize, PartialEq)]
enum Repair {
    Recover,
    Restart,
    Replace,
}

impl ShardStatus {
    fn entry(&self) -> Entry {
        let repair = self.repair.and_then(|repair| match repair {
            Repair::Recover => self.survivor.map(moon_plan::Repair::Recover),
            Repair::Restart => Some(moon_plan::Repair::Restart),
            Repair::Replace => Some(moon_plan::Repair::Replace),
        });
        Entry { phase: self.phase, size: self.pods, number: self.cluster_number.clone(), repair }
    }
}

#[derive(JsonSchema, Deserialize, Serialize)]
#[serde(remote = "moon_plan::Phase")]
enum Phase {
    Founding,
    Adopted,
    Joining,
    Serving,
    Leaving,
    Removed,
}

impl Status {
    /// Whether this version has written it, and the CRD of an earlier one has dropped fields.
    pub fn is_pruned(&self) -> bool {
        self.observed_generation.is_none() && self.condition("Stalled").is_some()
    }

    /// The part that decisions depend on.
    pub fn record(&self) -> Record {
        Record {
            shards: self.shards.iter().map(|shard| (shard.id, shard.entry())).collect(),
            next_shard: self.next_shard,
            map_version: self.map_version,
            is_restoring: self.restoring,
            scaled_shards: self.scaled_shards,
            scaled_replicas: self.scaled_read_replicas,
            scaled_from: self.scaled_from,
            filled_by: self.filled_by.clone(),
            has_cross_slot_commands: self.cross_slot_commands,
        }
    }

    /// Takes in the record and the observed state. `pod_name` names the pod of a node of a shard.
    pub fn report(&mut self, facts: Facts<'_>, trends: &Trends, pod_name: impl Fn(u32, u32) -> String) {
        let (record, map) = (facts.record, facts.observed.map.as_ref());
        let shards = facts.shards().map(|(id, entry, shard)| ShardStatus {
            id,
            phase: entry.phase,
            pods: entry.size,
            cluster_number: entry.number.clone(),
            leader: shard.leader.as_ref().map(|leader| pod_name(id, leader.node)),
            slots: map.and_then(|map| map.shards.get(&id)).map(|listed| listed.slots),
            repair: entry.repair.map(|repair| match repair {
                moon_plan::Repair::Recover(_) => Repair::Recover,
                moon_plan::Repair::Restart => Repair::Restart,
                moon_plan::Repair::Replace => Repair::Replace,
            }),
            survivor: if let Some(moon_plan::Repair::Recover(node)) = entry.repair {
                Some(node)
            } else {
                None
            },
        });
        self.shards = shards.collect();
        (self.next_shard, self.map_version) = (record.next_shard, record.map_version);
        (self.scaled_shards, self.scaled_read_replicas) = (record.scaled_shards, record.scaled_replicas);
        self.restoring = record.is_restoring;
        self.scaled_from = record.scaled_from;
        self.filled_by.clone_from(&record.filled_by);
        self.cross_slot_commands = record.has_cross_slot_commands;

        self.cluster_number = record.shards.get(&0).and_then(|it| it.number.clone()).unwrap_or_default();
        let absent = |id| match facts.observed.shards.get(id).and_then(|it| it.blindness.as_ref()) {
            Some(_) => "unknown",
            None => "none",
        };
        let leaders: Vec<&str> =
            self.shards.iter().map(|it| it.leader.as_deref().unwrap_or(absent(&it.id))).collect();
        self.leaders = leaders.join(",");
        self.shard_count = record.shards.keys().filter(|id| record.serves(**id)).count() as u32;
        let pods = || facts.observed.shards.values().flat_map(|shard| shard.pods.values());
        let wanted: usize = record.shards.values().map(|entry| entry.size as usize).sum();
        let ready = pods().filter(|pod| pod.passes_probe).count();
        self.ready_pods = format!("{ready}/{}", wanted.max(pods().count()));
        for (name, finding) in HEALTH_CONDITIONS.into_iter().zip(moon_plan::conditions(facts, trends)) {
            self.set_condition(name, finding);
        }
    }

    /// Shows that the operator could not look at the cluster in this pass.
    pub fn show_ignorance(&mut self, message: &str) {
        for name in HEALTH_CONDITIONS {
            self.set_condition(name, (None, Cause::new("Error", message)));
        }
    }

    /// Shows the step of this pass. `obstacle` says why a pod does not run.
    pub fn show_step(&mut self, step: &Step, obstacle: Option<&Cause>) {
        let (is_progressing, cause) = match (step, obstacle) {
            (Step::Act(action), _) => (true, Cause::new(action.reason(), action.to_string())),
            (Step::Wait(text), Some(it)) => (true, Cause::new(&it.reason, format!("{text}: {}", it.message))),
            (Step::Wait(text), None) => (true, Cause::new("Waiting", text)),
            (Step::Hold(cause), _) => (false, cause.clone()),
            (Step::Idle, _) => (false, Cause::new("Complete", "")),
        };
        self.step.clone_from(&cause.message);
        self.set_condition("Progressing", (Some(is_progressing), cause));
    }

    /// Returns a condition.
    pub fn condition(&self, name: &str) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == name)
    }

    /// Sets a condition. It keeps the time of its last transition while its value stays.
    pub fn set_condition(&mut self, name: &str, (value, cause): Finding) {
        let status = value.map_or("Unknown", |value| if value { "True" } else { "False" });
        let unchanged = self.condition(name).filter(|condition| condition.status == status);
        let last_transition_time =
            unchanged.map_or(Time(Timestamp::now()), |it| it.last_transition_time.clone());
        self.conditions.retain(|condition| condition.type_ != name);
        self.conditions.push(Condition {
            type_: name.to_owned(),
            status: status.to_owned(),
            reason: cause.reason,
            message: cause.message,
            last_transition_time,
            observed_generation: self.observed_generation,
        });
        self.conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
    }
}
