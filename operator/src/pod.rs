//! The pods: a node of a shard, and the Jobs that write and restore a backup.
//!
//! After a cluster is bootstrapped, its pods start with `--join`, so that empty pods never
//! bootstrap a second cluster. Settings are arguments of the pods, so a wrong setting reaches only
//! the first replaced pod.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::ResourceExt as _;
use moon_plan::{NodeId, ShardId};
use ring::{digest, hmac};
use serde_json::{Value, json};

use crate::cluster::{Cluster, RECOVERY, REVISION, SERVING, hex};
use crate::nodes::Credentials;
use crate::objects::typed;
use crate::overlay::{self, NODE_CONTAINER};
use crate::ports::Ports;
use crate::resource::{Backups, Restore, S3, Spec, text};

/// The user of the image.
const USER: u32 = 65532;

/// What a node needs beside twice its data and its budget, and the least default of that budget.
pub const BASE_MEMORY_BYTES: u64 = 72 << 20;
const MIN_BUDGET_BYTES: u64 = 128 << 20;

/// The keys that set the budget, or may raise its default.
const BUDGET_KEYS: [&str; 5] = [
    "memory_budget",
    "watch_history_bytes",
    "max_command_bytes",
    "max_backlog_bytes",
    "max_subscriber_backlog_bytes",
];

/// The keys of `s3.credentialsSecret`. The last one is optional.
pub const S3_VARIABLES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

/// The template of a shard's StatefulSet.
pub fn template(cluster: &Cluster<'_>, credentials: &Credentials, shard: ShardId, serves: bool) -> Value {
    let mut template = extended_node(cluster, shard);
    let metadata = &mut template["metadata"];
    for (key, value) in cluster.shard_labels(shard) {
        metadata["labels"][key] = json!(value);
    }
    metadata["labels"][SERVING] = json!(serves.to_string());
    metadata["annotations"][REVISION] = json!(revision(cluster, credentials, shard));
    template
}

/// A hash of all that a node reads only at its start. Pods with another one are restarted. The
/// operator's labels and the list of nodes are not part of it, so scaling restarts nothing.
///
/// A field that the spec leaves out must add nothing, or a new operator would restart all pods.
pub fn revision(cluster: &Cluster<'_>, credentials: &Credentials, shard: ShardId) -> String {
    // Keyed, so that those who may read pods cannot test guesses of the password.
    let key = hmac::Key::new(hmac::HMAC_SHA256, &credentials.cluster_secret);
    let template = extended_node(cluster, shard);
    let pod = template["spec"].to_string();
    let metadata = template.get("metadata").map(Value::to_string).unwrap_or_default();
    let s3 = credentials.s3.as_deref().unwrap_or_default();
    let contents = [pod.as_bytes(), &credentials.password, metadata.as_bytes(), s3].concat();
    hex(&hmac::sign(&key, &contents).as_ref()[..8])
}

/// Whether `kubectl rollout restart` has marked the StatefulSet since it made the pod.
pub fn awaits_restart(pod: &Pod, set: &StatefulSet) -> bool {
    const MARK: &str = "kubectl.kubernetes.io/restartedAt";
    let annotations =
        set.spec.as_ref().and_then(|spec| spec.template.metadata.as_ref()?.annotations.as_ref());
    annotations.and_then(|it| it.get(MARK)).is_some_and(|time| pod.annotations().get(MARK) != Some(time))
}

/// The template of a node, without the operator's labels and annotations.
pub fn extended_node(cluster: &Cluster<'_>, shard: ShardId) -> Value {
    let mut template = json!({"spec": node(cluster, shard)});
    overlay::extend_node(&mut template, &cluster.spec.pod_template);
    template
}

fn node(cluster: &Cluster<'_>, shard: ShardId) -> Value {
    let spec = cluster.spec;
    let mut arguments =
        ["--id=$(NODE)", "--file=/etc/kvserver/kv.conf", "$(START)"].map(str::to_owned).to_vec();
    arguments.extend(settings(spec).iter().map(|(key, value)| literal(&format!("--set={key}={value}"))));
    let scheme = if spec.tls.is_some() { "HTTPS" } else { "HTTP" };
    let probe = |path: &str, period: u32, failures: u32| {
        let request = json!({"path": path, "port": "http", "scheme": scheme});
        json!({"httpGet": request, "periodSeconds": period, "timeoutSeconds": 3, "failureThreshold": failures})
    };
    let mut mounts = vec![
        json!({"name": "data", "mountPath": "/data"}),
        json!({"name": "conf", "mountPath": "/etc/kvserver", "readOnly": true}),
        json!({"name": "secrets", "mountPath": "/secrets", "readOnly": true}),
    ];
    let mut volumes =
        vec![json!({"name": "conf", "configMap": {"name": cluster.set_name(shard)}}), secrets(cluster)];
    if let Some(Backups { claim: Some(claim), .. }) = &spec.backups {
        mounts.push(json!({"name": "backups", "mountPath": "/backups"}));
        volumes.push(json!({"name": "backups", "persistentVolumeClaim": {"claimName": claim}}));
    }
    let ordinal = json!({"fieldPath": "metadata.labels['apps.kubernetes.io/pod-index']"});
    // Read at each start of the container, so the founders get `--join`, too.
    let start = json!({"configMapKeyRef": {"name": cluster.set_name(shard), "key": "start"}});
    let mut variables = vec![
        json!({"name": "NODE", "valueFrom": {"fieldRef": ordinal}}),
        json!({"name": "START", "valueFrom": start}),
    ];
    let ports = Ports::of(cluster);
    variables.extend(ports.variables());
    let container_ports =
        ports.all().into_iter().map(|(name, port)| json!({"name": name, "containerPort": port}));
    let mut pod = base(spec, volumes);
    pod["containers"] = json!([{
        "name": NODE_CONTAINER,
        "image": spec.image,
        "args": arguments,
        "env": variables,
        "ports": Vec::from_iter(container_ports),
        // Reading a large log takes time.
        "startupProbe": probe("/livez", 1, 1800),
        "livenessProbe": probe("/livez", 10, 6),
        "readinessProbe": probe("/readyz", 2, 3),
        // The node serves on until the services have dropped it. At SIGTERM a leader hands over.
        "lifecycle": {"preStop": {"sleep": {"seconds": 2}}},
        "resources": resources(spec),
        "securityContext": restricted(),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": mounts,
    }]);
    add_s3(&mut pod, spec.s3.as_ref());
    place(&mut pod, spec, &json!({"matchLabels": cluster.shard_labels(shard)}));
    pod
}

/// Kubernetes expands `$(NAME)` in arguments, and `$$` is a dollar sign.
fn literal(argument: &str) -> String {
    argument.replace('$', "$$")
}

/// Has both maps even if they are empty, because the revision of running pods includes them.
fn resources(spec: &Spec) -> Value {
    let mut resources = spec.resources.clone();
    let requests = resources.requests.take().unwrap_or_default();
    let limits = resources.limits.take().unwrap_or_default();
    let mut all = json!({"requests": requests, "limits": limits});
    if let Some(claims) = resources.claims {
        all["claims"] = json!(claims);
    }
    all
}

/// Gives the container of a pod the credentials and the CA certificate for buckets.
fn add_s3(pod: &mut Value, s3: Option<&S3>) {
    let mut push = |path: &str, item: Value| {
        pod.pointer_mut(path).and_then(Value::as_array_mut).expect("each pod has this list").push(item);
    };
    if let Some(secret) = s3.and_then(|s3| s3.credentials_secret.as_ref()) {
        for key in S3_VARIABLES {
            let source = json!({"name": secret, "key": key, "optional": key == S3_VARIABLES[2]});
            push("/containers/0/env", json!({"name": key, "valueFrom": {"secretKeyRef": source}}));
        }
    }
    if let Some(secret) = s3.and_then(|s3| s3.ca_secret.as_ref()) {
        let source = json!({"secretName": secret, "items": [{"key": "ca.crt", "path": "ca.crt"}]});
        push("/volumes", json!({"name": "s3-ca", "secret": source}));
        push("/containers/0/volumeMounts", json!({"name": "s3-ca", "mountPath": "/s3", "readOnly": true}));
        push("/containers/0/env", json!({"name": "AWS_CA_BUNDLE", "value": "/s3/ca.crt"}));
    }
}

/// Leaves room for twice the data, and for the default budget, which is a quarter of the data. The
/// result is an argument of the pods, so another formula would restart them.
fn max_memory(limit: u64) -> u64 {
    let room = limit.saturating_sub(BASE_MEMORY_BYTES);
    let beside_least_budget = room.saturating_sub(MIN_BUDGET_BYTES) / 2;
    beside_least_budget.min(room / 9 * 4).max(limit / 8)
}

/// The keys that may change. They are arguments, not lines of the ConfigMap: a wrong one then
/// reaches only the first pod of a rollout, and no old pod that restarts.
fn settings(spec: &Spec) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    if let Some(limit) = spec.memory_limit() {
        // With another budget, the node solves the formula for the limit of its cgroup.
        if !BUDGET_KEYS.iter().any(|key| spec.settings.contains_key(*key)) {
            settings.insert("max_memory".to_owned(), max_memory(limit).to_string());
        }
    }
    if let Some(archive) = &spec.archive {
        settings.insert("archive".to_owned(), archive.url.clone());
        settings.extend(archive.retention.clone().map(|time| ("archive_retention".to_owned(), time)));
    }
    if let Some(backups) = &spec.backups {
        settings.insert("backup_dir".to_owned(), backups.url.as_deref().unwrap_or("/backups").to_owned());
        settings.insert("backup_interval_ms".to_owned(), format!("{}s", backups.interval_seconds));
        settings.insert("backup_keep".to_owned(), backups.keep.to_string());
    }
    settings.extend(spec.settings.iter().map(|(key, value)| (key.clone(), text(value))));
    settings
}

/// Spreads the pods of a shard over machines and zones.
fn place(pod: &mut Value, spec: &Spec, shard: &Value) {
    const ZONE: &str = "topology.kubernetes.io/zone";
    let apart = json!({"weight": 100, "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname", "labelSelector": shard}});
    pod["affinity"] =
        json!({"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [apart]}});
    let otherwise = if spec.zones.is_empty() { "ScheduleAnyway" } else { "DoNotSchedule" };
    pod["topologySpreadConstraints"] =
        json!([{"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": otherwise, "labelSelector": shard}]);
    if !spec.zones.is_empty() {
        let terms = json!([{"matchExpressions": [{"key": ZONE, "operator": "In", "values": spec.zones}]}]);
        pod["affinity"]["nodeAffinity"] =
            json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
    }
}

/// The name of the Job. A corrected `restore`, a new resource, or a new group in place of a lost
/// one gets a new Job.
pub fn restore_name(cluster: &Cluster<'_>, restore: &Restore) -> String {
    let number = cluster.resource.status.as_ref().map(|status| &status.cluster_number);
    job_name(cluster, "restore", &(restore, number))
}

/// A name that changes with `task` and with the resource.
pub fn job_name(cluster: &Cluster<'_>, kind: &str, task: &impl serde::Serialize) -> String {
    let identity = json!([cluster.resource.uid(), task]).to_string();
    let hash = digest::digest(&digest::SHA256, identity.as_bytes());
    format!("{}-{kind}-{}", cluster.name, hex(&hash.as_ref()[..3]))
}

/// The Job that writes the keys of backups or of an archive into the cluster at `endpoints`.
pub fn restore_job(cluster: &Cluster<'_>, restore: &Restore, endpoints: &str) -> Job {
    // No client has reached the cluster yet. So `--force` only replaces keys of an earlier attempt.
    let mut command = ["restore", "--force", "--users"].map(str::to_owned).to_vec();
    command.extend(restore.at.iter().map(|time| format!("--at={time}")));
    command.extend(restore.cluster_id.iter().map(|id| format!("--cluster={id}")));
    let files = restore.files.iter().flatten().map(|file| format!("/backups/{file}"));
    let task = Task {
        command,
        files: files.chain(restore.url.clone()).collect(),
        claim: restore.claim.as_deref(),
        is_read_only: true,
        s3: restore.s3.as_ref().or(cluster.spec.s3.as_ref()),
    };
    job(cluster, restore_name(cluster, restore), endpoints, &task)
}

/// The Job that writes a backup to `location`, which is a URL or a file in the claim.
pub fn backup_job(
    cluster: &Cluster<'_>,
    name: String,
    backups: &Backups,
    location: &str,
    endpoints: &str,
) -> Job {
    let directory = if backups.claim.is_some() { "/backups/" } else { "" };
    let task = Task {
        command: vec!["backup".to_owned()],
        files: vec![format!("{directory}{location}")],
        claim: backups.claim.as_deref(),
        is_read_only: false,
        s3: cluster.spec.s3.as_ref(),
    };
    job(cluster, name, endpoints, &task)
}

/// The name of the Job that recovers a shard.
pub fn recovery_name(cluster: &Cluster<'_>, shard: ShardId) -> String {
    format!("{}-recover", cluster.set_name(shard))
}

/// The Job that makes a stopped node the only voter of its shard. Its pod is that of the node.
pub fn recovery_job(cluster: &Cluster<'_>, shard: ShardId, survivor: NodeId) -> Job {
    let mut template = extended_node(cluster, shard);
    let mut pod: PodSpec = typed(template["spec"].take());
    pod.restart_policy = Some("Never".to_owned());
    pod.containers.retain(|container| container.name == NODE_CONTAINER);
    for container in &mut pod.containers {
        let arguments = ["recover", &format!("--id={survivor}"), "--file=/etc/kvserver/kv.conf", "--force"];
        container.args = Some(arguments.map(str::to_owned).to_vec());
        container.lifecycle = None;
        container.startup_probe = None;
        container.liveness_probe = None;
        container.readiness_probe = None;
    }
    let claim = json!({"claimName": format!("data-{}", cluster.pod_name(shard, survivor))});
    pod.volumes.get_or_insert_default().push(typed(json!({"name": "data", "persistentVolumeClaim": claim})));
    let labels = cluster.labels().into_iter().chain([(RECOVERY.to_owned(), shard.to_string())]).collect();
    let metadata = cluster.owned(recovery_name(cluster, shard), labels);
    template["spec"] = json!(pod);
    typed(json!({"metadata": metadata, "spec": {"backoffLimit": 2, "template": template}}))
}

/// A command of `kvctl`, which runs once for each file.
struct Task<'a> {
    command: Vec<String>,
    files: Vec<String>,
    /// The volume at `/backups`.
    claim: Option<&'a str>,
    is_read_only: bool,
    s3: Option<&'a S3>,
}

fn job(cluster: &Cluster<'_>, name: String, endpoints: &str, task: &Task<'_>) -> Job {
    let mut command = vec!["kvctl".to_owned(), format!("--endpoints={endpoints}")];
    command.extend(Credentials::flags(cluster, "/secrets"));
    command.extend(task.command.iter().map(|word| literal(word)));
    // What goes to or comes from a bucket passes through a temporary file.
    let mut volumes = vec![secrets(cluster), json!({"name": "moon-tmp", "emptyDir": {}})];
    let mut mounts = vec![
        json!({"name": "secrets", "mountPath": "/secrets", "readOnly": true}),
        json!({"name": "moon-tmp", "mountPath": "/tmp"}),
    ];
    if let Some(claim) = task.claim {
        volumes.push(json!({"name": "backups", "persistentVolumeClaim": {"claimName": claim}}));
        mounts.push(json!({"name": "backups", "mountPath": "/backups", "readOnly": task.is_read_only}));
    }
    let mut pod = base(cluster.spec, volumes);
    pod["restartPolicy"] = json!("Never");
    pod["containers"] = json!([{
        "image": cluster.spec.image,
        "command": command,
        "env": [],
        "resources": resources(cluster.spec),
        "securityContext": restricted(),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": mounts,
    }]);
    add_s3(&mut pod, task.s3);
    let container = |(index, file): (usize, &String)| {
        let mut container = pod["containers"][0].clone();
        container["name"] = json!(format!("file-{index}"));
        container["args"] = json!([literal(file)]);
        container
    };
    // Init containers run one after the other.
    let mut containers: Vec<Value> = task.files.iter().enumerate().map(container).collect();
    pod["containers"] = json!([containers.pop()]);
    pod["initContainers"] = json!(containers);
    let mut template = json!({"spec": pod});
    overlay::extend_job(&mut template, &cluster.spec.pod_template);
    let metadata = cluster.owned(name, cluster.labels());
    typed(json!({"metadata": metadata, "spec": {"backoffLimit": 2, "template": template}}))
}

/// What all pods have in common. They meet the Pod Security Standard `restricted`.
fn base(spec: &Spec, volumes: Vec<Value>) -> Value {
    json!({
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "imagePullSecrets": spec.image_pull_secrets,
        "nodeSelector": spec.node_selector,
        "tolerations": spec.tolerations,
        "securityContext": {
            "runAsNonRoot": true,
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "volumes": volumes,
    })
}

fn restricted() -> Value {
    json!({"allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]}})
}

/// One volume with the cluster secret, the password and the TLS files.
fn secrets(cluster: &Cluster<'_>) -> Value {
    let source = |name: &str, keys: &[&str]| {
        let items: Vec<Value> = keys.iter().map(|key| json!({"key": key, "path": key})).collect();
        json!({"secret": {"name": name, "items": items}})
    };
    let generated = cluster.credentials_name();
    let mut sources = vec![
        source(&generated, &["cluster-secret"]),
        source(cluster.spec.password_secret.as_ref().unwrap_or(&generated), &["password"]),
    ];
    sources.extend(cluster.spec.tls.iter().map(|tls| source(&tls.secret, &Credentials::TLS_FILES)));
    json!({"name": "secrets", "projected": {"defaultMode": 0o440, "sources": sources}})
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{max_memory, place, settings};
    use crate::objects::typed;

    #[test]
    fn max_memory_is_that_of_the_table_in_the_manual() {
        for limit in [128, 256, 512, 1024, 4096, 16_384] {
            let first = format!("| {limit} |");
            let last = format!("| {} |", max_memory(limit << 20) >> 20);
            let mut rows = include_str!("../../docs/operate/sizing.md").lines();
            assert!(rows.any(|row| row.starts_with(&first) && row.ends_with(&last)), "{first} {last}");
        }
    }

    #[test]
    fn max_memory_follows_the_memory_limit_unless_it_is_set() {
        let mut spec = json!({"image": "kvserver", "resources": {"limits": {"memory": "2376Mi"}}});
        assert_eq!(settings(&typed(spec.clone()))["max_memory"], (1_u64 << 30).to_string());
        spec["settings"] = json!({"max_memory": "5MiB"});
        assert_eq!(settings(&typed(spec))["max_memory"], "5MiB");
    }

    #[test]
    fn named_zones_are_required_and_others_are_preferred() {
        for (zones, rule) in [(json!([]), "ScheduleAnyway"), (json!(["a", "b"]), "DoNotSchedule")] {
            let mut pod = json!({});
            place(&mut pod, &typed(json!({"image": "kvserver", "zones": zones})), &json!({}));
            assert_eq!(pod["topologySpreadConstraints"][0]["whenUnsatisfiable"], rule);
            assert_eq!(pod["affinity"]["nodeAffinity"].is_object(), rule == "DoNotSchedule");
        }
    }
}
