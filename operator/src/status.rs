//! The status of `MoonCluster`: the operator's record, and a report for people and programs.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use moon_plan::{Entry, Facts, Pressure, Record, Step, Trends};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::BackupStatus;

/// A shard without a leader counts as having an election for this long.
const ELECTION: SignedDuration = SignedDuration::from_secs(10);

/// The state of the cluster.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// Ready, Progressing, Degraded and ScalingLimited.
    pub conditions: Vec<Condition>,
    /// What the operator does, or waits for. Empty if everything is as in the spec.
    pub step: String,
    /// The cluster number of shard 0.
    pub cluster_number: String,
    /// The pods that lead, one for each shard.
    pub leaders: String,
    /// Ready pods, and all pods.
    pub ready_pods: String,
    /// The shards that serve.
    pub shard_count: u32,
    /// Selects one pod of each shard, for a HorizontalPodAutoscaler.
    pub selector: String,
    /// The shards that have pods.
    pub shards: Vec<ShardStatus>,
    /// The size that all bound claims request at least.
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
    /// The cluster number of its Raft group.
    pub cluster_number: Option<String>,
    /// The pod that leads.
    pub leader: Option<String>,
    /// The number of its slots.
    pub slots: Option<u32>,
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
    /// The part that decisions depend on.
    pub fn record(&self) -> Record {
        let entry =
            |it: &ShardStatus| Entry { phase: it.phase, size: it.pods, number: it.cluster_number.clone() };
        Record {
            shards: self.shards.iter().map(|shard| (shard.id, entry(shard))).collect(),
            next_shard: self.next_shard,
            map_version: self.map_version,
            is_restoring: self.restoring,
            scaled_shards: self.scaled_shards,
            scaled_replicas: self.scaled_read_replicas,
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
        });
        self.shards = shards.collect();
        (self.next_shard, self.map_version) = (record.next_shard, record.map_version);
        (self.scaled_shards, self.scaled_read_replicas) = (record.scaled_shards, record.scaled_replicas);
        self.restoring = record.is_restoring;

        self.cluster_number = record.shards.get(&0).and_then(|it| it.number.clone()).unwrap_or_default();
        let leaders: Vec<&str> =
            self.shards.iter().map(|it| it.leader.as_deref().unwrap_or("none")).collect();
        self.leaders = leaders.join(",");
        self.shard_count = record.shards.keys().filter(|id| record.serves(**id)).count() as u32;
        let nodes = || {
            facts.shards().flat_map(|(id, entry, shard)| (0..entry.size).map(move |node| (id, shard, node)))
        };
        let ready = nodes().filter(|(_, shard, node)| shard.is_ready(*node)).count();
        self.ready_pods = format!("{ready}/{}", nodes().count());

        let is_old = |it: &Condition| Timestamp::now().duration_since(it.last_transition_time.0) > ELECTION;
        let outage =
            outage(facts, self.condition("Ready").is_some_and(|it| it.status == "False" && is_old(it)));
        let down = nodes().filter(|(id, shard, node)| record.serves(*id) && !shard.is_ready(*node));
        let down: Vec<String> = down.map(|(id, _, node)| pod_name(id, node)).collect();
        let down = (!down.is_empty()).then(|| ("PodsNotReady", format!("not ready: {}", down.join(", "))));
        let starting = match record.is_restoring {
            true => Some(("Restoring", "clients are kept out until the backup is restored".to_owned())),
            false => (!record.serves(0)).then(|| ("Creating", "shard 0 has not formed yet".to_owned())),
        };
        let limit = trends.pressures().into_iter().find_map(|pressure| match pressure {
            Pressure::Limited { reason, message } => Some((*reason, message.clone())),
            _ => None,
        });
        self.set_condition("Ready", false, starting.or(outage.clone()), "Serving");
        self.set_condition("Degraded", true, outage.or(down), "AllPodsReady");
        self.set_condition("ScalingLimited", true, limit, "NotLimited");
    }

    /// Shows the step of this pass.
    pub fn show_step(&mut self, step: &Step) {
        let reason = match step {
            Step::Act(action) => Some(action.reason()),
            Step::Wait(_) => Some("Waiting"),
            Step::Idle => None,
        };
        self.step = step.to_string();
        self.set_condition("Progressing", true, reason.map(|it| (it, step.to_string())), "Complete");
    }

    /// Shows why the operator makes no progress.
    pub fn show_obstacle(&mut self, reason: &'static str, message: String) {
        self.step.clone_from(&message);
        self.set_condition("Progressing", false, Some((reason, message)), "");
    }

    /// Returns a condition.
    pub fn condition(&self, name: &str) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == name)
    }

    /// With a `finding` the condition has the value `if_found`. Without one it has the other value
    /// and the reason `otherwise`.
    fn set_condition(
        &mut self,
        name: &str,
        if_found: bool,
        finding: Option<(&str, String)>,
        otherwise: &str,
    ) {
        let status = if finding.is_some() == if_found { "True" } else { "False" };
        let (reason, message) = finding.unwrap_or((otherwise, String::new()));
        let unchanged = self.condition(name).filter(|condition| condition.status == status);
        let last_transition_time =
            unchanged.map_or(Time(Timestamp::now()), |it| it.last_transition_time.clone());
        self.conditions.retain(|condition| condition.type_ != name);
        self.conditions.push(Condition {
            type_: name.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message,
            last_transition_time,
            observed_generation: None,
        });
        self.conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
    }
}

/// The first shard that does not serve its slots, with a reason and a message.
fn outage(facts: Facts<'_>, has_lasted: bool) -> Option<(&'static str, String)> {
    facts.shards().filter(|(_, entry, _)| entry.phase.is_formed()).find_map(|(id, entry, shard)| {
        let Some(leader) = &shard.leader else {
            if !has_lasted {
                return Some(("NoLeader", format!("shard {id} has no leader")));
            }
            let message = format!(
                "shard {id} has no leader: most of its voters are down, unreachable or without data. \
                 The operator does not repair this; /readyz of a node says what it waits for"
            );
            return Some(("NoMajority", message));
        };
        let recorded = entry.number.as_ref().filter(|number| **number != leader.number)?;
        Some(("OtherCluster", format!("shard {id} has the cluster number {}, not {recorded}", leader.number)))
    })
}
