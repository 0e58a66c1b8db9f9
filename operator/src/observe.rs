//! Gathers the observed state: objects from the API server, and the rest from the nodes.
//!
//! Nothing comes from a cache. A pod that the previous pass has deleted must not look ready.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use futures::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::ListParams;
use moon_plan::{Cause, Claim, Leader, Load, Map, MapShard, NodeId, Observed, Restore, ShardId, Standing};
use serde::Deserialize;
use serde_json::json;

use crate::cluster::{
    BACKUP, Cluster, NUMBER, PEER_PORT, RECOVERY, RESTORING, RETIRED, REVISION, SERVING, SOURCE, node_of,
    shard_of,
};
use crate::error::Error;
use crate::nodes::{Answer, Credentials, Metrics, Nodes};
use crate::overlay::NODE_CONTAINER;
use crate::verdict::{self, NodeStatus};
use crate::{capacity, obstacles, pod};

/// How long the volumes of a removed shard are kept.
const KEEP_RETIRED: SignedDuration = SignedDuration::from_hours(24);

/// The shortest time over which a rate is measured.
const RATE_WINDOW: Duration = Duration::from_secs(2);

/// The observed state, and what is needed to act on exactly the objects that were seen.
#[derive(Default)]
pub struct Observation {
    pub state: Observed,
    /// The peer port of each shard's leader.
    pub leaders: BTreeMap<ShardId, SocketAddr>,
    pub pods: BTreeMap<(ShardId, NodeId), Pod>,
    pub claims: BTreeMap<(ShardId, NodeId), PersistentVolumeClaim>,
    /// The Jobs of earlier values of `restore` that may still write keys, and a failed one.
    pub obsolete_jobs: Vec<Job>,
    /// Why a leader that serves its metrics does not answer `kvctl`.
    pub problem: Option<Error>,
}

impl Observation {
    /// Returns the pods to which a service that selects them sends clients.
    pub fn ready_pods(&self) -> Vec<&Pod> {
        self.pods
            .values()
            .filter(|pod| passes_probe(pod) && pod.metadata.deletion_timestamp.is_none())
            .collect()
    }
}

/// The counters of each node at the previous sample, to compute rates.
#[derive(Default)]
pub struct Samples(BTreeMap<(ShardId, NodeId), Sample>);

struct Sample {
    time: Instant,
    /// Writes and reads.
    counts: [f64; 2],
    rates: Option<[f64; 2]>,
}

/// A node that is ready.
struct Report {
    address: IpAddr,
    metrics: Metrics,
}

/// Looks at the Kubernetes objects of a cluster. Without `credentials`, no pod counts as outdated.
pub async fn objects(cluster: &Cluster<'_>, credentials: Option<&Credentials>) -> Result<Observation, Error> {
    let (selector, mut seen) = (cluster.of_shards(), Observation::default());
    let sets = cluster.api::<StatefulSet>().list(&selector).await?;
    let claims = cluster.api::<PersistentVolumeClaim>().list(&selector).await?;
    seen.claims = claims.into_iter().filter_map(|claim| Some((node_of(&claim)?, claim))).collect();
    for (&(id, node), claim) in &seen.claims {
        let (shard, state) = (seen.state.shards.entry(id).or_default(), claim_state(claim));
        let noted = |key| claim.annotations().get(key).cloned();
        shard.claims.insert(node, state);
        shard.noted_number = shard.noted_number.take().or(noted(NUMBER));
        shard.noted_source = shard.noted_source.take().or(noted(SOURCE));
        shard.noted_restoring |= noted(RESTORING).is_some();
        let class = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_ref());
        if state == Claim::Bound
            && cluster.spec.storage.class_name.as_ref().is_some_and(|it| Some(it) != class)
        {
            seen.state.claim_of_other_class = Some(claim.name_any());
        }
    }
    let pods = cluster.api::<Pod>().list(&selector).await?;
    seen.pods = pods.into_iter().filter_map(|pod| Some((node_of(&pod)?, pod))).collect();
    for (&(id, node), pod) in &seen.pods {
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        let revision = credentials.map(|credentials| pod::revision(cluster, credentials, id));
        let state = moon_plan::Pod {
            uid: u32::from_str_radix(&short_uid(pod), 16).unwrap_or(0),
            is_current: revision.is_none_or(|revision| pod.annotations().get(REVISION) == Some(&revision))
                && !sets.iter().any(|set| shard_of(set) == Some(id) && pod::awaits_restart(pod, set)),
            is_running: running_address(pod).is_some(),
            passes_probe: passes_probe(pod) && !is_terminating,
            is_terminating,
            ..moon_plan::Pod::default()
        };
        let shard = seen.state.shards.entry(id).or_default();
        shard.pods.insert(node, state);
        if is_terminating {
            continue;
        }
        shard.is_in_service |= pod.labels().get(SERVING).is_some_and(|value| value == "true");
        if !state.is_current {
            shard.outdated_pods = short_uid(pod);
        }
        if !state.passes_probe && shard.obstacle.is_none() {
            shard.obstacle = obstacles::of_pod(cluster, pod).await;
        }
    }
    for set in &sets {
        let (Some(id), Some(spec)) = (shard_of(set), &set.spec) else { continue };
        let shard = seen.state.shards.entry(id).or_default();
        shard.has_set = true;
        shard.set_size = spec.replicas.unwrap_or(0).unsigned_abs();
        shard.capacity = capacity::of_template(&json!(spec.template));
        if shard.obstacle.is_none() && (0..shard.set_size).any(|node| !shard.pods.contains_key(&node)) {
            shard.obstacle = obstacles::of_owner(cluster, &set.uid().unwrap_or_default()).await;
        }
    }
    jobs(cluster, &mut seen).await?;
    Ok(seen)
}

/// Adds the Jobs of restores and recoveries.
async fn jobs(cluster: &Cluster<'_>, seen: &mut Observation) -> Result<(), Error> {
    let selector = ListParams::default().labels(&format!("{},!{BACKUP}", cluster.selector_of_all()));
    let wanted = cluster.spec.restore.as_ref().map(|restore| pod::restore_name(cluster, restore));
    let mut restores = Vec::new();
    for job in cluster.api::<Job>().list(&selector).await? {
        if let Some(id) = job.labels().get(RECOVERY).and_then(|id| id.parse().ok()) {
            let shard = seen.state.shards.entry(id).or_default();
            // A deleted Job exists until its pod has stopped.
            let is_deleted = job.metadata.deletion_timestamp.is_some();
            shard.recovery = if is_deleted { Restore::Running } else { job_state(&job) };
            shard.obstacle = job_obstacle(cluster, &job).await?.or(shard.obstacle.take());
            continue;
        }
        if job.metadata.name == wanted {
            seen.state.restore_attempt = short_uid(&job);
            seen.state.restore_obstacle = job_obstacle(cluster, &job).await?;
        }
        restores.push(job);
    }
    (seen.state.restore, seen.obsolete_jobs) = restore_state(restores, wanted.as_deref());
    Ok(())
}

/// Says why the newest pod of a Job does not run, has failed, or does not exist.
async fn job_obstacle(cluster: &Cluster<'_>, job: &Job) -> Result<Option<Cause>, Error> {
    if job_state(job) == Restore::Complete {
        return Ok(None);
    }
    let uid = job.uid().unwrap_or_default();
    let selector = ListParams::default().labels(&format!("batch.kubernetes.io/controller-uid={uid}"));
    let pods = cluster.api::<Pod>().list(&selector).await?;
    Ok(match pods.iter().max_by_key(|pod| pod.creation_timestamp()) {
        Some(pod) => obstacles::of_pod(cluster, pod).await,
        None => obstacles::of_owner(cluster, &uid).await,
    })
}

/// Adds what the nodes say.
pub async fn store(cluster: &Cluster<'_>, nodes: &Nodes<'_>, samples: &mut Samples, seen: &mut Observation) {
    let addresses: BTreeMap<_, _> =
        seen.pods.iter().filter_map(|(key, pod)| Some((*key, running_address(pod)?))).collect();
    let answers = join_all(addresses.values().map(|address| nodes.ask(*address))).await;
    let (mut reports, mut statuses) = (BTreeMap::new(), BTreeMap::new());
    for ((&(id, node), &address), answer) in addresses.iter().zip(answers) {
        let shard = seen.state.shards.entry(id).or_default();
        let pod = shard.pods.entry(node).or_default();
        match answer {
            Ok(Answer::Ready(metrics)) => {
                shard.has_cross_slot_commands |= metrics.value("kv_cross_slot_commands_total") > Some(0.0);
                let clients =
                    metrics.series("kv_connections").filter(|(labels, _)| !labels.contains("door=\"http\""));
                shard.clients += clients.map(|(_, count)| count as u64).sum::<u64>();
                pod.is_ready = pod.passes_probe;
                if passes_probe(&seen.pods[&(id, node)]) {
                    reports.insert((id, node), Report { address, metrics });
                }
            }
            Ok(Answer::NotReady(status)) => {
                pod.is_empty = status.is_empty() && !pod.is_terminating;
                shard.says_no_majority |= status.lacks_majority();
                statuses.insert((id, node), status);
            }
            Err(_) if pod.is_terminating => {}
            Err(error) => {
                let message = format!("{} does not answer the operator: {error}", cluster.pod_name(id, node));
                shard.blindness.get_or_insert(Cause::new("NodesSilent", message));
            }
        }
    }
    samples.update(&reports, Instant::now());
    leaders(cluster, nodes, samples, &reports, seen).await;

    for (&id, shard) in seen.state.shards.iter_mut().filter(|(_, shard)| shard.leader.is_none()) {
        let own = statuses.range((id, 0)..=(id, NodeId::MAX)).map(|((_, node), status)| (*node, status));
        let own: BTreeMap<NodeId, &NodeStatus> = own.collect();
        shard.survivor = verdict::survivor(&own);
        let listed = seen.state.map.as_ref().and_then(|map| map.shards.get(&id));
        let store_id = listed.map(|it| it.store_id).or((id == 0).then_some(0));
        if let Some((node, store_id)) = own.keys().next().zip(store_id).filter(|_| !shard.says_no_majority) {
            let verdict = nodes.verdict(addresses[&(id, *node)]).await;
            shard.says_no_majority = verdict.is_ok_and(|verdict| verdict.lacks_quorum(store_id));
        }
        // A pod on a dead machine seems to run, but soon is not ready. Then the others know better.
        if shard.says_no_majority && !shard.pods.values().any(|pod| pod.passes_probe) {
            shard.blindness = None;
        }
    }
    let asked = seen.leaders.values().map(SocketAddr::ip).chain(reports.values().map(|it| it.address)).next();
    let Some(address) = asked else { return };
    let verdict = nodes.verdict(address).await;
    let verdict = verdict.inspect_err(|error| tracing::debug!(%address, error, "no verdict")).ok();
    let in_metrics = reports.iter().flat_map(|((id, node), it)| verdict::in_metrics(*id, *node, &it.metrics));
    seen.state.problems = Some(verdict.map_or_else(|| in_metrics.collect(), verdict::Verdict::into_problems));
}

/// Adds the leaders with their members, and the slot map.
async fn leaders(
    cluster: &Cluster<'_>,
    nodes: &Nodes<'_>,
    samples: &Samples,
    reports: &BTreeMap<(ShardId, NodeId), Report>,
    seen: &mut Observation,
) {
    let asked: Vec<_> = seen.state.shards.keys().map(|id| leader(*id, reports, nodes, samples)).collect();
    for (answer, (id, shard)) in join_all(asked).await.into_iter().zip(&mut seen.state.shards) {
        match answer {
            Ok(Some((leader, address))) => {
                shard.leader = Some(leader);
                shard.blindness = None;
                seen.leaders.insert(*id, address);
            }
            Ok(None) => {}
            Err(error) => {
                let message = format!("the operator cannot use the leader of shard {id}: {error}");
                shard.blindness = Some(Cause::new("NoAccess", message));
                seen.problem = Some(error);
            }
        }
    }
    if let Some(address) = seen.leaders.get(&0) {
        match nodes.kvctl::<ShardList>(&address.to_string(), "shard list").await {
            Ok(list) => seen.state.map = Some(list.into_map(cluster)),
            Err(error) => seen.problem = Some(error),
        }
    }
}

/// The address of a pod whose node runs, by the report of the kubelet.
fn running_address(pod: &Pod) -> Option<IpAddr> {
    let status = pod.status.as_ref()?;
    let node = status.container_statuses.as_ref()?.iter().find(|it| it.name == NODE_CONTAINER)?;
    node.state.as_ref()?.running.as_ref()?;
    status.pod_ip.as_ref()?.parse().ok()
}

fn passes_probe(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "Ready" && it.status == "True")
}

/// Enough of a UID to name an occasion.
pub fn short_uid(object: &impl kube::Resource) -> String {
    object.meta().uid.iter().flat_map(|uid| uid.chars()).take(8).collect()
}

fn claim_state(claim: &PersistentVolumeClaim) -> Claim {
    if claim.metadata.deletion_timestamp.is_some() {
        return Claim::Terminating;
    }
    if let Some(time) = claim.annotations().get(RETIRED) {
        let is_over = time.parse().is_ok_and(|time| Timestamp::now().duration_since(time) > KEEP_RETIRED);
        return if is_over { Claim::Expired } else { Claim::Retired };
    }
    match claim.status.as_ref().and_then(|status| status.phase.as_deref()) {
        Some("Bound") => Claim::Bound,
        Some("Lost") => Claim::Lost,
        _ => Claim::Pending,
    }
}

/// Returns the state of the restore whose Job has the name `wanted`, and the obsolete Jobs.
fn restore_state(jobs: Vec<Job>, wanted: Option<&str>) -> (Restore, Vec<Job>) {
    let (own, mut others): (Vec<Job>, Vec<Job>) =
        jobs.into_iter().partition(|job| job.metadata.name.as_deref() == wanted);
    others.retain(|job| job_state(job) == Restore::Running);
    let state = match others.iter().find(|job| job.metadata.deletion_timestamp.is_none()) {
        Some(_) => Restore::Obsolete,
        // A deleted Job exists until its pods have stopped.
        None => others.first().or(own.first()).map_or(Restore::Absent, job_state),
    };
    others.extend(own.into_iter().filter(|job| job_state(job) == Restore::Failed));
    (state, others)
}

fn job_state(job: &Job) -> Restore {
    let conditions = job.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let is = |name: &str| conditions.iter().any(|it| it.type_ == name && it.status == "True");
    let outcomes = [("Complete", Restore::Complete), ("Failed", Restore::Failed)];
    outcomes.into_iter().find(|(name, _)| is(name)).map_or(Restore::Running, |(_, outcome)| outcome)
}

/// Asks the leader of a shard for its members. Returns it with its peer port.
async fn leader(
    id: ShardId,
    reports: &BTreeMap<(ShardId, NodeId), Report>,
    nodes: &Nodes<'_>,
    samples: &Samples,
) -> Result<Option<(Leader, SocketAddr)>, Error> {
    let own = || reports.range((id, 0)..=(id, NodeId::MAX));
    let term = |report: &Report| report.metrics.value("kv_raft_term").unwrap_or(0.0) as u64;
    let highest = own().map(|(_, report)| term(report)).max();
    let leads = |it: &Report| it.metrics.value("kv_raft_is_leader") == Some(1.0) && Some(term(it)) == highest;
    let Some((key, Report { address, metrics })) = own().find(|(_, report)| leads(report)) else {
        return Ok(None);
    };
    let unnumbered = || Error::Invalid(format!("shard {id} reports no cluster number"));
    let number = metrics.label("kv_cluster_info", "number").ok_or_else(unnumbered)?.to_owned();
    let address = SocketAddr::new(*address, PEER_PORT);
    let list: MemberList = nodes.kvctl(&address.to_string(), "member list").await?;

    let value = |name| metrics.value(name).unwrap_or(0.0);
    let limit = value("kv_max_memory_bytes");
    let load = Load {
        memory: if limit > 0.0 { value("kv_memory_used_bytes") / limit } else { 0.0 },
        writes: own().map(|(key, _)| samples.rates(key).map(|[writes, _]| writes)).sum(),
        reads: own().map(|(key, _)| samples.rates(key).map(|[_, reads]| reads)).sum(),
        busiest_slot: value("kv_shard_busiest_slot") as u32,
        busiest_share: value("kv_shard_busiest_slot_share"),
    };
    let standing = |member: &Member| match &*member.standing {
        "voter" => Standing::Voter,
        "learner" => Standing::Learner,
        _ => Standing::CatchingUp,
    };
    let members = list.members.iter().map(|member| (member.id, standing(member))).collect();
    let slots = metrics.value("kv_shard_slots").map(|slots| slots as u32);
    let [keys, data_bytes] = ["kv_keys", "kv_memory_used_bytes"].map(|name| value(name) as u64);
    Ok(Some((Leader { node: key.1, number, members, keys, data_bytes, slots, load }, address)))
}

impl Samples {
    fn update(&mut self, reports: &BTreeMap<(ShardId, NodeId), Report>, time: Instant) {
        self.0.retain(|key, _| reports.contains_key(key));
        for (key, report) in reports {
            let reads = report.metrics.value("kv_reads_total").unwrap_or(0.0);
            // Only the nodes of a sharded store count writes.
            let others = || (report.metrics.value("kv_requests_total").unwrap_or(0.0) - reads).max(0.0);
            let counts = [report.metrics.value("kv_shard_writes_total").unwrap_or_else(others), reads];
            self.0.entry(*key).or_insert(Sample { time, counts, rates: None }).advance(counts, time);
        }
    }

    fn rates(&self, key: &(ShardId, NodeId)) -> Option<[f64; 2]> {
        self.0.get(key)?.rates
    }
}

impl Sample {
    fn advance(&mut self, counts: [f64; 2], time: Instant) {
        let elapsed = time - self.time;
        if elapsed >= RATE_WINDOW {
            let rates = [0, 1].map(|index| (counts[index] - self.counts[index]) / elapsed.as_secs_f64());
            // Counters begin at zero when a node restarts.
            *self = Sample { time, counts, rates: rates.iter().all(|rate| *rate >= 0.0).then_some(rates) };
        }
    }
}

#[derive(Deserialize)]
struct MemberList {
    members: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    id: NodeId,
    standing: String,
}

#[derive(Deserialize)]
struct ShardList {
    enabled: bool,
    version: u64,
    is_settled: bool,
    problem: String,
    #[serde(default)]
    breaches: Vec<Breach>,
    shards: Vec<ListedShard>,
}

#[derive(Deserialize)]
struct Breach {
    kind: String,
    slots: String,
}

#[derive(Deserialize)]
struct ListedShard {
    id: u64,
    cluster: String,
    slot_count: u32,
    is_leaving: bool,
}

impl ShardList {
    fn into_map(self, cluster: &Cluster<'_>) -> Map {
        let mut map = Map {
            is_enabled: self.enabled,
            version: self.version,
            is_moving: !self.is_settled,
            problem: self.problem,
            closed_slots: self.breaches.into_iter().find(|it| it.kind == "lost").map(|it| it.slots),
            ..Map::default()
        };
        for ListedShard { id: store_id, cluster: group, slot_count: slots, is_leaving } in self.shards {
            match cluster.shard_of_group(&group) {
                Some(id) => drop(map.shards.insert(id, MapShard { store_id, slots, is_leaving })),
                None => map.strangers.push(group),
            }
        }
        map
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::typed;

    #[test]
    fn the_job_of_an_earlier_restore_counts_until_it_has_ended_or_is_gone() {
        let job = |name: &str, condition: &str, deleted: Option<&str>| -> Job {
            let status = json!({"conditions": [{"type": condition, "status": "True"}]});
            typed(json!({"metadata": {"name": name, "deletionTimestamp": deleted}, "status": status}))
        };
        for (earlier, alone, beside_complete) in [
            (job("old", "", None), Restore::Obsolete, Restore::Obsolete),
            (job("old", "", Some("2026-01-01T00:00:00Z")), Restore::Running, Restore::Running),
            (job("old", "Failed", None), Restore::Absent, Restore::Complete),
        ] {
            assert_eq!(restore_state(vec![earlier.clone()], None).0, alone);
            let (state, obsolete) = restore_state(vec![earlier, job("new", "Complete", None)], Some("new"));
            assert_eq!(state, beside_complete);
            assert!(obsolete.iter().all(|job| job.name_any() == "old"));
        }
    }

    #[test]
    fn a_rate_needs_a_whole_window_and_no_restart() {
        let start = Instant::now();
        let mut sample = Sample { time: start, counts: [100.0, 100.0], rates: None };
        let steps =
            [(1, [500.0, 100.0], None), (4, [500.0, 108.0], Some([100.0, 2.0])), (8, [3.0, 900.0], None)];
        for (seconds, counts, rates) in steps {
            sample.advance(counts, start + Duration::from_secs(seconds));
            assert_eq!(sample.rates, rates, "after {seconds} s");
        }
    }
}
