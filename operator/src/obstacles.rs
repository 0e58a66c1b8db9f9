//! Why a pod does not run, in the words of Kubernetes.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, Event, Pod};
use kube::ResourceExt as _;
use kube::api::ListParams;
use moon_plan::Cause;

use crate::cluster::Cluster;

/// A longer message of Kubernetes or of a container is cut off.
const MAX_MESSAGE_CHARS: usize = 400;

/// The reasons of a container that waits in the course of an ordinary start.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// Says why a pod does not run, if it has a fault.
pub async fn of_pod(cluster: &Cluster<'_>, pod: &Pod) -> Option<Cause> {
    if let Some(cause) = in_status(pod) {
        return Some(cause);
    }
    pod.status.as_ref()?.phase.as_ref().filter(|phase| *phase == "Pending")?;
    // Only events report a volume that cannot be attached or mounted.
    warning(cluster, &pod.uid()?, &["FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox"]).await
}

/// Says why the StatefulSet or Job with this UID has not made a pod.
pub async fn of_owner(cluster: &Cluster<'_>, uid: &str) -> Option<Cause> {
    warning(cluster, uid, &["FailedCreate"]).await
}

/// The newest event of an object, if it is a warning with one of these reasons.
async fn warning(cluster: &Cluster<'_>, uid: &str, reasons: &[&str]) -> Option<Cause> {
    let selector = ListParams::default().fields(&format!("involvedObject.uid={uid}"));
    let events = cluster.api::<Event>().list(&selector).await;
    let events = events.inspect_err(|error| tracing::warn!(%error, "cannot list events")).ok()?;
    let event = events.into_iter().max_by_key(|it| (it.last_timestamp.clone(), it.type_.clone()))?;
    let reason = event.reason.filter(|reason| reasons.contains(&reason.as_str()))?;
    Some(cause(&event.involved_object.name?, &reason, &event.message.unwrap_or_default()))
}

fn in_status(pod: &Pod) -> Option<Cause> {
    let (name, status) = (pod.name_any(), pod.status.as_ref()?);
    let mut conditions = status.conditions.iter().flatten();
    if let Some(it) = conditions.find(|it| it.type_ == "PodScheduled" && it.status == "False") {
        let reason = it.reason.as_deref().unwrap_or("Unschedulable");
        return Some(cause(&name, reason, it.message.as_deref().unwrap_or_default()));
    }
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    containers.find_map(|container| {
        let state = container.state.as_ref()?;
        if let Some(end) = state.terminated.as_ref().filter(|end| end.exit_code != 0) {
            let reason = if container.restart_count > 0 { "CrashLoopBackOff" } else { "ContainerFailed" };
            return Some(cause(&name, reason, &last_words(end)));
        }
        let waiting = state.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().filter(|reason| !STARTING.contains(reason))?;
        let end = container.last_state.as_ref().and_then(|it| it.terminated.as_ref());
        let message = end.filter(|_| reason == "CrashLoopBackOff").map(last_words);
        // The kubelet alternates between the two.
        let reason = if reason == "ErrImagePull" { "ImagePullBackOff" } else { reason };
        Some(cause(&name, reason, &message.or(waiting.message.clone()).unwrap_or_default()))
    })
}

/// How a container has ended, with the last message of its log. Indented lines continue a message.
fn last_words(end: &ContainerStateTerminated) -> String {
    let log = end.message.as_deref().unwrap_or_default();
    let lines = Vec::from_iter(log.lines().filter(|line| !line.trim().is_empty()));
    let first = lines.iter().rposition(|line| !line.starts_with(char::is_whitespace)).unwrap_or(0);
    let message = Vec::from_iter(lines[first..].iter().map(|line| line.trim())).join(" ");
    let summary = format!("{}, exit code {}", end.reason.as_deref().unwrap_or("Error"), end.exit_code);
    if message.is_empty() { summary } else { format!("{summary}: {message}") }
}

fn cause(object: &str, reason: &str, message: &str) -> Cause {
    let message: String = message.trim_end_matches('.').chars().take(MAX_MESSAGE_CHARS).collect();
    // The reason of a condition is one word.
    let word: String = reason.chars().filter(char::is_ascii_alphabetic).collect();
    Cause::new(if word.is_empty() { "PodsNotReady" } else { &word }, format!("{object}: {reason}: {message}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::in_status;
    use crate::objects::typed;

    #[test]
    fn a_fault_of_a_pod_is_reported_and_an_ordinary_start_is_not() {
        let message = |reason: &str| {
            let end = json!({"exitCode": 2, "reason": "Error", "message": "starting\nno such key\n"});
            let state = json!({"waiting": {"reason": reason, "message": "no such image"}});
            let status = json!({"containerStatuses": [{"state": state, "lastState": {"terminated": end}}]});
            in_status(&typed(json!({"metadata": {"name": "p"}, "status": status}))).map(|it| it.message)
        };
        assert_eq!(message("ContainerCreating"), None);
        assert_eq!(message("ErrImagePull").as_deref(), Some("p: ImagePullBackOff: no such image"));
        let crash = "p: CrashLoopBackOff: Error, exit code 2: no such key";
        assert_eq!(message("CrashLoopBackOff").as_deref(), Some(crash));
    }

    #[test]
    fn an_error_of_several_lines_is_reported_from_its_cause_on() {
        let end = json!({"exitCode": 1, "message": "starting\nChoose one:\n  first\n  second\n\n"});
        let status = json!({"containerStatuses": [{"state": {"terminated": end}}]});
        let cause = in_status(&typed(json!({"metadata": {"name": "p"}, "status": status}))).unwrap();
        assert_eq!(cause.message, "p: ContainerFailed: Error, exit code 1: Choose one: first second");
    }
}
