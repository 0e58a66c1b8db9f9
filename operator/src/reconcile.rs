//! One pass over one resource: observe, apply, decide, execute, report.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kube::api::PostParams;
use kube::runtime::controller;
use kube::{Api, Client, ResourceExt as _};
use moon_plan::{Action, Cause, Facts, Step, Trends, decide, held_template};

use crate::Options;
use crate::apply::{self, Applied};
use crate::cluster::{Cluster, LEADER};
use crate::error::Error;
use crate::execute::{execute, label_leaders};
use crate::monitor::Monitor;
use crate::nodes::Nodes;
use crate::observe::{self, Samples};
use crate::resource::MoonCluster;
use crate::status::Status;
use crate::users::Users;
use crate::verdict::Wording;
use crate::{backup, capacity, pod, ports};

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
    wording: Wording,
    /// See `Observed::unapplied`.
    unapplied: Option<String>,
    /// What this pass has found, if it could look.
    outlook: Option<Outlook>,
    /// The signs of progress, and since when they have not changed.
    progress: Option<(String, Instant)>,
}

/// What the report of a step needs beside that step.
struct Outlook {
    /// Why a pod does not run, or does not answer.
    obstacle: Option<Cause>,
    /// Changes while a long step advances: a move of slots, or a restore.
    advance: String,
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
    let mut cluster = Cluster::new(&resource, &operator.client, &operator.options.cluster_domain);
    let uid = resource.uid().unwrap_or_default();
    let mut memory = operator.memories().remove(&uid).map(|(memory, _)| memory).unwrap_or_default();
    let before = resource.status.clone().unwrap_or_default();
    let mut status = Status { observed_generation: resource.metadata.generation, ..before.clone() };

    let start = Instant::now();
    let outcome = pass(&mut cluster, &operator, &mut memory, &mut status).await;
    operator.monitor.count_pass(start.elapsed());
    if outcome.is_err() {
        operator.monitor.count_error();
    }
    show_outcome(&cluster, &outcome, &mut memory, &mut status);
    operator.memories().insert(uid, (memory, Instant::now()));
    if status != before {
        // This fails if the resource has changed since it was read, so no record is overwritten.
        let updated = MoonCluster { status: Some(status.clone()), ..resource.clone() };
        match api.replace_status(&cluster.name, &PostParams::default(), &updated).await.map_err(Error::from) {
            Err(error) if error.is_conflict() => return Ok(controller::Action::requeue(Duration::ZERO)),
            Err(Error::Kubernetes(kube::Error::Api(status))) if status.code == 404 => {
                return Ok(controller::Action::await_change());
            }
            result => drop(result?),
        }
    }
    if let Ok(Step::Act(action @ Action::Record { .. })) = &outcome {
        let kind = if action.reason() == "RecoveryFailed" { "Warning" } else { "Normal" };
        cluster.publish(kind, action.reason(), &action.to_string()).await;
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
    cluster: &mut Cluster<'_>,
    operator: &Operator,
    memory: &mut Memory,
    status: &mut Status,
) -> Result<Step, Error> {
    cluster.has_strict_ports_by_default = ports::is_strict_by_default(cluster, status).await?;
    let cluster = &*cluster;
    let (record, is_paused) = (status.record(), cluster.spec.paused);
    // Without the Secrets the pods are still reported.
    let credentials = apply::credentials(cluster).await;
    let mut seen = observe::objects(cluster, credentials.as_ref().ok()).await?;
    let nodes = match &credentials {
        Ok(credentials) => Some(Nodes::new(cluster, credentials, &operator.options.kvctl)?),
        Err(error) => {
            let cause = Cause::new("SecretUnusable", error.to_string());
            seen.state.shards.values_mut().for_each(|shard| shard.blindness = Some(cause.clone()));
            None
        }
    };
    if let Some(nodes) = &nodes {
        observe::store(cluster, nodes, &mut memory.samples, &mut seen).await;
    }
    status.strict_ports_by_default = Some(cluster.has_strict_ports_by_default);
    seen.state.problems = seen.state.problems.take().map(|problems| memory.wording.steady(problems));
    seen.state.unapplied.clone_from(&memory.unapplied);
    let wish = cluster.resource.wish(capacity::of_template(&pod::extended_node(cluster, 0)));
    let facts = Facts { wish: &wish, record: &record, observed: &seen.state };
    memory.trends.update(facts, operator.started.elapsed());

    // No object is changed before the first record. If they cannot be applied, no step is taken.
    let applied = match &credentials {
        _ if cluster.resource.status.as_ref().is_some_and(Status::is_pruned) => Err(Error::Invalid(
            "the CRD is older than the operator, and drops a part of the status: apply crds/moonclusters.yaml of the chart"
                .to_owned(),
        )),
        Ok(credentials) if !is_paused && !record.shards.is_empty() => {
            let is_held = held_template(facts, &memory.trends).is_some();
            apply::objects(cluster, credentials, &record, &seen.ready_pods(), is_held, &mut memory.applied).await
        }
        _ => Ok(()),
    };
    let may_act = !is_paused && credentials.is_ok() && applied.is_ok();
    let step = if may_act { decide(facts, &memory.trends) } else { Step::Idle };

    let next = if let Step::Act(Action::Record { record, .. }) = &step { record } else { &record };
    status.report(Facts { record: next, ..facts }, &memory.trends, |id, node| cluster.pod_name(id, node));
    status.selector = format!("{},{LEADER}=true", cluster.selector());
    let restored_keys = facts.shards().filter(|_| record.is_restoring).map(|(_, _, it)| it.leader.as_ref());
    let restored_keys: u64 = restored_keys.flatten().map(|leader| leader.keys).sum();
    let silence = facts.shards().find_map(|(_, _, shard)| shard.blindness.as_ref());
    memory.outlook = Some(Outlook {
        obstacle: moon_plan::obstacle(facts).or(silence).cloned(),
        advance: format!("{:?} {restored_keys}", seen.state.map.as_ref().map(|map| &map.shards)),
    });
    let (Ok(credentials), Some(nodes)) = (&credentials, &nodes) else {
        return Err(Error::Invalid(credentials.as_ref().err().map(Error::to_string).unwrap_or_default()));
    };
    applied?;
    if is_paused || record.shards.is_empty() {
        return Ok(step);
    }
    label_leaders(cluster, &record, &seen).await?;
    match &step {
        Step::Act(Action::Record { .. }) => {}
        Step::Act(action) => {
            execute(action, cluster, nodes, &record, &seen).await?;
            cluster.publish("Normal", action.reason(), &action.to_string()).await;
        }
        Step::Wait(_) | Step::Hold(_) | Step::Idle => {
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
        tasks = tasks.and(memory.users.advance(cluster, credentials, leader.ip(), &mut status.users).await);
    }
    if !matches!(step, Step::Act(_)) {
        memory.unapplied = tasks.as_ref().err().map(Error::to_string);
    }
    // Their problems hold back no step, and a step in progress may be their cause.
    if matches!(step, Step::Idle) {
        tasks?;
    }
    Ok(step)
}

/// Sets the conditions that the pass has not set, so that none is left from an earlier pass.
fn show_outcome(
    cluster: &Cluster<'_>,
    outcome: &Result<Step, Error>,
    memory: &mut Memory,
    status: &mut Status,
) {
    let outlook = memory.outlook.take();
    let was_overdue = status.condition("Stalled").is_some_and(|it| it.reason == "DeadlineExceeded");
    let earlier_step = status.step.clone();
    let shown = match outcome {
        Err(error) => Step::Hold(Cause::new("Error", error.to_string())),
        Ok(_) if cluster.spec.paused => Step::Hold(Cause::new("Paused", "paused")),
        Ok(step) => step.clone(),
    };
    status.show_step(&shown, outlook.as_ref().and_then(|it| it.obstacle.as_ref()));
    if outlook.is_none() {
        status.show_ignorance(&shown.to_string());
    }

    let deadline = Duration::from_secs(cluster.spec.progress_deadline_seconds.into());
    let signs = format!("{shown} {}", outlook.map(|it| it.advance).unwrap_or_default());
    // A new operator does not take back what the previous one has found.
    let is_inherited = memory.progress.is_none() && was_overdue && earlier_step == status.step;
    let start = Instant::now().checked_sub(deadline).filter(|_| is_inherited).unwrap_or_else(Instant::now);
    memory.progress.take_if(|(known, _)| *known != signs);
    let (_, since) = memory.progress.get_or_insert((signs, start));
    let is_overdue = since.elapsed() >= deadline && !memory.trends.is_draining();
    let cause = match outcome {
        Ok(Step::Hold(cause)) => Some(cause.clone()),
        Ok(Step::Idle) => None,
        _ => is_overdue.then(|| {
            Cause::new(
                "DeadlineExceeded",
                format!("no progress for {} s: {}", deadline.as_secs(), status.step),
            )
        }),
    };
    status.set_condition("Stalled", (Some(cause.is_some()), cause.unwrap_or(Cause::new("NotStalled", ""))));
}

/// Publishes each finding that needs a person, when it appears.
async fn publish_warnings(cluster: &Cluster<'_>, before: &Status, after: &Status) {
    for condition in &after.conditions {
        let is_warning = match &*condition.type_ {
            "Ready" => matches!(&*condition.reason, "NoMajority" | "ShardLost" | "NoAccess"),
            "Progressing" => condition.reason == "Error",
            "Degraded" => false,
            "SpecIgnored" if after.step == condition.message => false,
            _ => condition.status == "True",
        };
        // The figures in a message may change while the finding stays.
        let words = |message: &str| message.replace(|it: char| it.is_ascii_digit(), "");
        let is_new = before
            .condition(&condition.type_)
            .is_none_or(|it| words(&it.message) != words(&condition.message));
        if is_warning && is_new {
            cluster.publish("Warning", &condition.reason, &condition.message).await;
        }
    }
}
