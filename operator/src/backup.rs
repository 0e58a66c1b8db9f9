//! Backups on demand: one Job for each value of `backups.request`, and its result for the status.

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::{DeleteParams, ListParams, PostParams};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::{BACKUP, Cluster};
use crate::error::Error;
use crate::pod;
use crate::resource::Backups;

/// The annotation with the URL or the file that a Job writes.
const LOCATION: &str = "moon.internal/location";

/// The backup of the latest request.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq)]
pub struct BackupStatus {
    /// The value of backups.request.
    pub request: String,
    /// Pending, Running, Complete or Failed.
    pub phase: Phase,
    /// The URL of the backup, or its file in backups.claim.
    pub location: String,
    /// What the backup waits for, or why it has failed.
    pub message: String,
}

#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize, PartialEq)]
pub enum Phase {
    Pending,
    Running,
    Complete,
    Failed,
}

/// Starts the requested backup, or reports on its Job. `endpoints` are the peer ports of shard 0,
/// if the cluster serves.
pub async fn advance(
    cluster: &Cluster<'_>,
    endpoints: Option<&str>,
    status: &mut Option<BackupStatus>,
) -> Result<(), Error> {
    let Some(backups @ Backups { request: Some(request), .. }) = &cluster.spec.backups else {
        return Ok(());
    };
    let known = status.as_ref().filter(|it| it.request == *request).map(|it| it.phase);
    // A result stays when its Job is deleted.
    if matches!(known, Some(Phase::Complete | Phase::Failed)) {
        return Ok(());
    }
    let api = cluster.api::<Job>();
    let jobs =
        api.list(&ListParams::default().labels(&format!("{},{BACKUP}", cluster.selector_of_all()))).await?;
    let report = |phase, location: &str, message: &str| BackupStatus {
        request: request.clone(),
        phase,
        location: location.to_owned(),
        message: message.to_owned(),
    };
    let name = pod::job_name(cluster, "backup", request);
    if let Some(job) = jobs.iter().find(|job| job.name_any() == name) {
        let location = job.annotations().get(LOCATION).map_or("", String::as_str);
        let phase = phase(job);
        let message = if phase == Phase::Complete { None } else { pod_message(cluster, &name).await? };
        let has_no_pod =
            job.status.as_ref().is_none_or(|it| it.active.or(it.failed).or(it.succeeded).is_none());
        let message = message.or(has_no_pod.then(|| format!("the Job {name} has no pod: see its events")));
        let message = message.unwrap_or_default();
        *status = Some(report(phase, location, &message));
        match phase {
            Phase::Complete => cluster.publish("Normal", "BackupComplete", location).await,
            Phase::Failed => cluster.publish("Warning", "BackupFailed", &message).await,
            Phase::Pending | Phase::Running => {}
        }
        return Ok(());
    }
    let Some(endpoints) = endpoints else {
        *status = Some(report(Phase::Pending, "", "waiting until the cluster serves"));
        return Ok(());
    };
    // A new request replaces the previous one, so one that cannot start blocks no other.
    for job in &jobs {
        api.delete(&job.name_any(), &DeleteParams::background()).await?;
    }
    let file = format!("{}-{request}-{}.backup", cluster.name, Timestamp::now().strftime("%Y-%m-%dT%H%M%SZ"));
    let location = backups.url.as_ref().map_or(file.clone(), |url| object_url(url, &file));
    let mut job = pod::backup_job(cluster, name, backups, &location, endpoints);
    job.labels_mut().insert(BACKUP.to_owned(), request.clone());
    job.annotations_mut().insert(LOCATION.to_owned(), location.clone());
    api.create(&PostParams::default(), &job).await?;
    *status = Some(report(Phase::Running, &location, ""));
    Ok(())
}

fn phase(job: &Job) -> Phase {
    let conditions = job.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let is = |name: &str| conditions.iter().any(|it| it.type_ == name && it.status == "True");
    let outcomes = [("Complete", Phase::Complete), ("Failed", Phase::Failed)];
    outcomes.into_iter().find(|(name, _)| is(name)).map_or(Phase::Running, |(_, phase)| phase)
}

/// Why the newest pod of a Job has failed or does not start.
async fn pod_message(cluster: &Cluster<'_>, job: &str) -> Result<Option<String>, Error> {
    let selector = ListParams::default().labels(&format!("batch.kubernetes.io/job-name={job}"));
    let pods = cluster.api::<Pod>().list(&selector).await?;
    let newest = pods.into_iter().max_by_key(|pod| pod.creation_timestamp());
    let status = newest.and_then(|pod| pod.status).unwrap_or_default();
    let containers = status.init_container_statuses.into_iter().chain(status.container_statuses).flatten();
    let of_containers = containers.filter_map(|it| it.state).filter_map(|state| match state.terminated {
        Some(end) => end.message.or(end.reason).filter(|_| end.exit_code != 0),
        None => state.waiting?.message,
    });
    let of_scheduler = status.conditions.into_iter().flatten().filter(|it| it.type_ == "PodScheduled");
    let mut messages = of_containers.chain(status.message).chain(of_scheduler.filter_map(|it| it.message));
    Ok(messages.next().map(|message| message.trim().to_owned()))
}

/// The URL of an object below the prefix of `url`, with the same options.
fn object_url(url: &str, name: &str) -> String {
    let (prefix, options) = url.split_at(url.find('?').unwrap_or(url.len()));
    format!("{}/{name}{options}", prefix.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::object_url;

    #[test]
    fn the_name_of_an_object_stands_before_the_options() {
        assert_eq!(object_url("s3://b", "x"), "s3://b/x");
        assert_eq!(
            object_url("s3://b/p/?endpoint=http://s3:9000/", "x"),
            "s3://b/p/x?endpoint=http://s3:9000/"
        );
    }
}
