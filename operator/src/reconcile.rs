//! One pass over one resource: apply, observe, decide, execute, report.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kube::api::PostParams;
use kube::runtime::controller;
use kube::{Api, Client, ResourceExt as _};
use moon_plan::{Action, Facts, Step, Trends, decide};

use crate::Options;
use crate::apply::{self, Applied};
use crate::backup;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::execute::execute;
use crate::monitor::Monitor;
use crate::nodes::Nodes;
use crate::observe::{Samples, observe};
use crate::resource::MoonCluster;
use crate::status::Status;
use crate::users::Users;

/// The time between two passes while something changes.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);

/// The memory of a resource is dropped when it has had no pass for this long.
const FORGET_AFTER: Duration = Duration::from_secs(900);

/// What all passes share.
pub struct Operator {
    client: Client,
    options: Options,
    monitor: Arc<Monitor>,
    started: Instant,
    /// By the UID of the resource. The controller runs one pass at a time for each.
    memories: Mutex<HashMap<String, (Memory, Instant)>>,
}

/// What one pass leaves for the next. Safety does not depend on it.
#[derive(Default)]
struct Memory {
    applied: Applied,
    samples: Samples,
    trends: Trends,
    users: Users,
}

impl Operator {
    pub fn new(client: Client, options: Options, monitor: Arc<Monitor>) -> Self {
        Operator { client, options, monitor, started: Instant::now(), memories: Mutex::default() }
    }

    fn memories(&self) -> std::sync::MutexGuard<'_, HashMap<String, (Memory, Instant)>> {
        let mut memories = self.memories.lock().expect("no code panics with this lock");
        memories.retain(|_, (_, used)| used.elapsed() < FORGET_AFTER);
        memories
    }
}

/// Makes one pass, and returns when the next one is due.
pub async fn reconcile(
    cached: Arc<MoonCluster>,
    operator: Arc<Operator>,
) -> Result<controller::Action, Error> {
    // The cache of the controller may still have the record from before the previous pass.
    let api =
        Api::<MoonCluster>::namespaced(operator.client.clone(), &cached.namespace().unwrap_or_default());
    let resource = api.get_opt(&cached.name_any()).await?;
    let Some(resource) = resource.filter(|it| it.metadata.deletion_timestamp.is_none()) else {
        return Ok(controller::Action::await_change());
    };
    let cluster = Cluster::new(&resource, &operator.client, &operator.options.cluster_domain);
    let uid = resource.uid().unwrap_or_default();
    let mut memory = operator.memories().remove(&uid).map(|(memory, _)| memory).unwrap_or_default();
    let before = resource.status.clone().unwrap_or_default();
    let mut status = before.clone();

    let start = Instant::now();
    let outcome = pass(&cluster, &operator, &mut memory, &mut status).await;
    operator.monitor.count_pass(start.elapsed());
    operator.memories().insert(uid, (memory, Instant::now()));
    if let Err(error) = &outcome {
        operator.monitor.count_error();
        status.show_obstacle("Error", error.to_string());
    }
    status.conditions.iter_mut().for_each(|it| it.observed_generation = resource.metadata.generation);
    if status != before {
        // This fails if the resource has changed since it was read, so no record is overwritten.
        let updated = MoonCluster { status: Some(status.clone()), ..resource.clone() };
        match api.replace_status(&cluster.name, &PostParams::default(), &updated).await.map_err(Error::from) {
            Err(error) if error.is_conflict() => return Ok(controller::Action::requeue(Duration::ZERO)),
            result => drop(result?),
        }
    }
    if let Ok(Step::Act(action @ Action::Record { .. })) = &outcome {
        cluster.publish("Normal", action.reason(), &action.to_string()).await;
    }
    publish_warnings(&cluster, &before, &status).await;
    let is_busy = matches!(outcome, Ok(Step::Act(_) | Step::Wait(_)));
    Ok(controller::Action::requeue(if is_busy {
        BUSY_INTERVAL
    } else {
        Duration::from_secs(operator.options.interval)
    }))
}

/// Returns the step that was taken. `status` gets the new record and the report.
async fn pass(
    cluster: &Cluster<'_>,
    operator: &Operator,
    memory: &mut Memory,
    status: &mut Status,
) -> Result<Step, Error> {
    let (wish, record, is_paused) = (cluster.resource.wish(), status.record(), cluster.spec.paused);
    let credentials = apply::credentials(cluster).await?;
    // If the objects cannot be applied, the state is still reported, but no step is taken.
    let applied = if is_paused {
        memory.applied = Applied::default();
        Ok(())
    } else {
        apply::objects(cluster, &credentials, &record, &mut memory.applied).await
    };
    let nodes = Nodes::new(cluster, &credentials, &operator.options.kvctl)?;
    let seen = observe(cluster, &credentials, &nodes, &mut memory.samples).await?;
    let facts = Facts { wish: &wish, record: &record, observed: &seen.state };
    memory.trends.update(facts, operator.started.elapsed());
    let step = if is_paused || applied.is_err() { Step::Idle } else { decide(facts, &memory.trends) };

    let next = if let Step::Act(Action::Record { record, .. }) = &step { record } else { &record };
    status.report(Facts { record: next, ..facts }, &memory.trends, |id, node| cluster.pod_name(id, node));
    status.selector = format!("{},apps.kubernetes.io/pod-index=0", cluster.selector());
    applied?;
    if is_paused {
        status.show_obstacle("Paused", "paused".to_owned());
        return Ok(step);
    }
    match &step {
        Step::Act(Action::Record { .. }) => {}
        Step::Act(action) => {
            execute(action, cluster, &nodes, &record, &seen).await?;
            cluster.publish("Normal", action.reason(), &action.to_string()).await;
        }
        Step::Wait(_) | Step::Idle => {
            apply::grow_volumes(cluster, &record).await?;
            status.volume_size = Some(cluster.spec.storage.size.clone());
            seen.problem.map_or(Ok(()), Err)?;
        }
    }
    // A restore replaces all users, so they and the backups wait until clients are served.
    let leader = seen.leaders.get(&0).filter(|_| record.serves(0));
    let endpoints = leader.map(|_| cluster.endpoints(0, record.shards[&0].size));
    let mut tasks = backup::advance(cluster, endpoints.as_deref(), &mut status.backup).await;
    if let Some(leader) = leader {
        tasks = tasks.and(memory.users.advance(cluster, &credentials, leader.ip(), &mut status.users).await);
    }
    // Their problems hold back no step, and a step in progress may be their cause.
    if matches!(step, Step::Idle) {
        tasks?;
    }
    status.show_step(&step);
    Ok(step)
}

/// Publishes each finding that needs a person, when it appears.
async fn publish_warnings(cluster: &Cluster<'_>, before: &Status, after: &Status) {
    for condition in &after.conditions {
        let is_warning = matches!(&*condition.reason, "Error" | "NoMajority" | "OtherCluster")
            && condition.type_ != "Ready"
            || condition.type_ == "ScalingLimited" && condition.status == "True";
        let is_new = before.condition(&condition.type_).is_none_or(|it| it.message != condition.message);
        if is_warning && is_new {
            cluster.publish("Warning", &condition.reason, &condition.message).await;
        }
    }
}
