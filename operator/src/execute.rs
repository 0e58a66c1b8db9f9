//! Executes one action. A record is stored with the status; see `reconcile`.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Resource, ResourceExt as _};
use moon_plan::{Action, NodeId, Record, ShardId};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use crate::cluster::{Cluster, HTTP_PORT, LEADER, PEER_PORT, REDIS_PORT, RETIRED};
use crate::error::Error;
use crate::nodes::Nodes;
use crate::observe::Observation;
use crate::pod;

/// Executes an action that was decided from `seen` and `record`.
pub async fn execute(
    action: &Action,
    cluster: &Cluster<'_>,
    nodes: &Nodes<'_>,
    record: &Record,
    seen: &Observation,
) -> Result<(), Error> {
    let kvctl = async |shard: ShardId, command: String| {
        let leader = seen.leaders.get(&shard).expect("an action for the store is decided from its leader");
        nodes.kvctl::<IgnoredAny>(&leader.to_string(), &command).await.map(drop)
    };
    let endpoints = |shard| cluster.endpoints(shard, record.shards[&shard].size);
    match *action {
        Action::Record { .. } => Ok(()),
        Action::RestartPod(id, node) => delete_seen(cluster, &seen.pods[&(id, node)]).await,
        Action::DeleteClaim(id, node) => delete_seen(cluster, &seen.claims[&(id, node)]).await,
        Action::ReplaceVolume(id, node) => {
            delete_seen(cluster, &seen.claims[&(id, node)]).await?;
            delete_seen(cluster, &seen.pods[&(id, node)]).await
        }
        Action::Transfer(id, node) => kvctl(id, format!("transfer {node}")).await,
        Action::AddLearner(id, node) => {
            let host = cluster.host(id, node);
            let ports = format!("{host}:{PEER_PORT} --resp={host}:{REDIS_PORT} --http={host}:{HTTP_PORT}");
            kvctl(id, format!("member add {node} {ports} --learner")).await
        }
        Action::Promote(id, node) => kvctl(id, format!("member promote {node}")).await,
        Action::Demote(id, node) => kvctl(id, format!("member demote {node}")).await,
        Action::RemoveMember(id, node) => kvctl(id, format!("member remove {node}")).await,
        // The plan has checked its record, which outlasts the restarts that make a node refuse.
        Action::EnableSharding => match kvctl(0, "shard enable".to_owned()).await {
            Ok(()) => Ok(()),
            Err(_) => kvctl(0, "shard enable --force".to_owned()).await,
        },
        Action::AddShard(id) => kvctl(0, format!("shard add {}", endpoints(id))).await,
        Action::Rebalance => kvctl(0, "shard rebalance --no-wait".to_owned()).await,
        Action::DrainShard(_, store_id) => kvctl(0, format!("shard remove {store_id} --no-wait")).await,
        Action::DeleteShard(id) => delete_shard(cluster, id, seen).await,
        Action::StartRestore => {
            let restore = cluster.spec.restore.as_ref().expect("a restore is decided from the spec");
            let job = pod::restore_job(cluster, restore, &endpoints(0));
            Ok(cluster.api().create(&PostParams::default(), &job).await.map(drop)?)
        }
        Action::StopRestore => {
            for job in &seen.obsolete_jobs {
                cluster.api::<Job>().delete(&job.name_any(), &DeleteParams::foreground()).await?;
            }
            Ok(())
        }
        Action::RestartShard(id) => {
            for (node, _) in seen.state.shards[&id].pods.iter().filter(|(_, pod)| !pod.is_current) {
                delete_seen(cluster, &seen.pods[&(id, *node)]).await?;
            }
            Ok(())
        }
        Action::StartRecovery(id, node) => {
            let job = pod::recovery_job(cluster, id, node);
            Ok(cluster.api().create(&PostParams::default(), &job).await.map(drop)?)
        }
        Action::DeleteRecovery(id) => {
            let name = pod::recovery_name(cluster, id);
            Ok(cluster.api::<Job>().delete(&name, &DeleteParams::foreground()).await.map(drop)?)
        }
        Action::ReplaceShard { id, store_id, through } => {
            kvctl(through, format!("shard replace {store_id} {} --no-wait", endpoints(id))).await
        }
        Action::ReopenSlots(ref slots) => kvctl(0, format!("shard reopen {slots} --no-wait")).await,
    }
}

/// Labels the leader of each shard that serves. A HorizontalPodAutoscaler multiplies by the number
/// of pods that it selects, so it must get one for each shard. A shard whose leader is not known
/// keeps its label.
pub async fn label_leaders(cluster: &Cluster<'_>, record: &Record, seen: &Observation) -> Result<(), Error> {
    for (&(id, node), pod) in seen.pods.iter().filter(|(_, pod)| pod.metadata.deletion_timestamp.is_none()) {
        let has_label = pod.labels().contains_key(LEADER);
        let leads = seen.state.shards[&id].leader.as_ref().map_or(has_label, |leader| leader.node == node);
        if has_label != (leads && record.serves(id)) {
            let patch =
                Patch::Merge(json!({"metadata": {"labels": {LEADER: (!has_label).then_some("true")}}}));
            match cluster.api::<Pod>().patch(&pod.name_any(), &PatchParams::default(), &patch).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                result => drop(result?),
            }
        }
    }
    Ok(())
}

/// The StatefulSet goes last: while it exists, the decision repeats this action.
async fn delete_shard(cluster: &Cluster<'_>, id: ShardId, seen: &Observation) -> Result<(), Error> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {RETIRED: Timestamp::now().to_string()}}}));
    for (_, claim) in seen.claims.range((id, 0)..=(id, NodeId::MAX)) {
        cluster
            .api::<PersistentVolumeClaim>()
            .patch(&claim.name_any(), &PatchParams::default(), &patch)
            .await?;
    }
    let name = cluster.set_name(id);
    delete::<PodDisruptionBudget>(cluster, &name, None).await?;
    delete::<ConfigMap>(cluster, &name, None).await?;
    delete::<StatefulSet>(cluster, &name, None).await
}

/// Deletes this object, and never a newer one of the same name.
async fn delete_seen<K>(cluster: &Cluster<'_>, object: &K) -> Result<(), Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    delete::<K>(cluster, &object.name_any(), object.uid()).await
}

async fn delete<K>(cluster: &Cluster<'_>, name: &str, uid: Option<String>) -> Result<(), Error>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let parameters = DeleteParams::background().preconditions(Preconditions { uid, resource_version: None });
    match cluster.api::<K>().delete(name, &parameters).await {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        result => Ok(result.map(drop)?),
    }
}
