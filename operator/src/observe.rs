//! Gathers the observed state: objects from the API server, and the rest from the nodes.
//!
//! Nothing comes from a cache. A pod that the previous pass has deleted must not look ready.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt as _;
use kube::api::ListParams;
use moon_plan::{Claim, Leader, Load, Map, MapShard, NodeId, Observed, Restore, ShardId, Standing};
use serde::Deserialize;

use crate::cluster::{BACKUP, Cluster, NUMBER, PEER_PORT, RESTORING, RETIRED, REVISION, node_of, shard_of};
use crate::error::Error;
use crate::nodes::{Credentials, Metrics, Nodes};
use crate::overlay::NODE_CONTAINER;
use crate::pod;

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
    /// The Jobs of earlier values of `restore` that may still write keys.
    pub obsolete_jobs: Vec<Job>,
    /// Why a leader that serves its metrics does not answer `kvctl`.
    pub problem: Option<Error>,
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

/// Looks at a cluster.
pub async fn observe(
    cluster: &Cluster<'_>,
    credentials: &Credentials,
    nodes: &Nodes<'_>,
    samples: &mut Samples,
) -> Result<Observation, Error> {
    let (selector, mut seen) = (cluster.of_shards(), Observation::default());
    let sets = cluster.api::<StatefulSet>().list(&selector).await?;
    for id in sets.iter().filter_map(shard_of) {
        seen.state.shards.entry(id).or_default().has_set = true;
    }
    let claims = cluster.api::<PersistentVolumeClaim>().list(&selector).await?;
    seen.claims = claims.into_iter().filter_map(|claim| Some((node_of(&claim)?, claim))).collect();
    for (&(id, node), claim) in &seen.claims {
        let shard = seen.state.shards.entry(id).or_default();
        shard.claims.insert(node, claim_state(claim));
        shard.noted_number = shard.noted_number.take().or_else(|| claim.annotations().get(NUMBER).cloned());
        shard.noted_restoring |= claim.annotations().contains_key(RESTORING);
    }
    let pods = cluster.api::<Pod>().list(&selector).await?;
    seen.pods = pods.into_iter().filter_map(|pod| Some((node_of(&pod)?, pod))).collect();
    let restores = ListParams::default().labels(&format!("{},!{BACKUP}", cluster.selector_of_all()));
    let jobs = cluster.api::<Job>().list(&restores).await?;
    let wanted = cluster.spec.restore.as_ref().map(|restore| pod::restore_name(cluster, restore));
    (seen.state.restore, seen.obsolete_jobs) = restore_state(jobs.items, wanted.as_deref());

    let asked = seen.pods.iter().filter_map(|(key, pod)| Some((*key, ready_address(pod)?)));
    let asked = asked.map(|(key, address)| async move {
        Ok::<_, Error>(nodes.metrics(address).await?.map(|metrics| (key, Report { address, metrics })))
    });
    let reports: BTreeMap<_, _> = try_join_all(asked).await?.into_iter().flatten().collect();
    samples.update(&reports, Instant::now());
    for (&(id, node), pod) in &seen.pods {
        let is_terminating = pod.metadata.deletion_timestamp.is_some();
        let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
        let state = moon_plan::Pod {
            is_current: pod.annotations().get(REVISION) == Some(&pod::revision(cluster, credentials, id))
                && !sets.iter().any(|set| shard_of(set) == Some(id) && pod::awaits_restart(pod, set)),
            is_running: containers.any(|it| {
                it.name == NODE_CONTAINER && it.state.as_ref().is_some_and(|state| state.running.is_some())
            }),
            is_ready: reports.contains_key(&(id, node)) && !is_terminating,
            is_terminating,
        };
        seen.state.shards.entry(id).or_default().pods.insert(node, state);
    }

    let asked = seen.state.shards.keys().map(|id| leader(*id, &reports, nodes, samples));
    for (answer, (id, shard)) in
        join_all(asked.collect::<Vec<_>>()).await.into_iter().zip(&mut seen.state.shards)
    {
        match answer {
            Ok(Some((leader, address))) => {
                shard.leader = Some(leader);
                seen.leaders.insert(*id, address);
            }
            Ok(None) => {}
            Err(error) => seen.problem = Some(error),
        }
    }
    if let Some(address) = seen.leaders.get(&0) {
        match nodes.kvctl::<ShardList>(&address.to_string(), "shard list").await {
            Ok(list) => seen.state.map = Some(list.into_map(cluster)),
            Err(error) => seen.problem = Some(error),
        }
    }
    Ok(seen)
}

/// The address of a pod that the kubelet reports as ready.
fn ready_address(pod: &Pod) -> Option<IpAddr> {
    let status = pod.status.as_ref()?;
    status.conditions.as_ref()?.iter().find(|it| it.type_ == "Ready" && it.status == "True")?;
    status.pod_ip.as_ref()?.parse().ok()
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
    let too_old =
        || Error::Invalid(format!("shard {id} reports no cluster number: the image needs version 0.3.0"));
    let number = metrics.label("kv_cluster_info").ok_or_else(too_old)?.to_owned();
    let address = SocketAddr::new(*address, PEER_PORT);
    let list: MemberList = nodes.kvctl(&address.to_string(), "member list").await?;

    let value = |name| metrics.value(name).unwrap_or(0.0);
    let limit = value("kv_max_memory_bytes");
    let load = Load {
        memory: if limit > 0.0 { value("kv_memory_used_bytes") / limit } else { 0.0 },
        writes: samples.rates(key).map(|[writes, _]| writes),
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
    Ok(Some((Leader { node: key.1, number, members, keys: value("kv_keys") as u64, slots, load }, address)))
}

impl Samples {
    fn update(&mut self, reports: &BTreeMap<(ShardId, NodeId), Report>, time: Instant) {
        self.0.retain(|key, _| reports.contains_key(key));
        for (key, report) in reports {
            let counts =
                ["kv_shard_writes_total", "kv_reads_total"].map(|it| report.metrics.value(it).unwrap_or(0.0));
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

    shards: Vec<ListedShard>,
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
    use serde_json::json;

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
