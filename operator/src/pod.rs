//! The pods: a node of a shard, and the Job that restores a backup.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::Job;
use kube::ResourceExt as _;
use moon_plan::ShardId;
use ring::{digest, hmac};
use serde_json::{Value, json};

use crate::cluster::{CLUSTER_PORT, Cluster, HTTP_PORT, PEER_PORT, REDIS_PORT, REVISION, SERVING, hex};
use crate::nodes::Credentials;
use crate::objects::typed;
use crate::quantity;
use crate::resource::{Restore, Spec, text};

/// The user of the image.
const USER: u32 = 65532;

/// What a node needs beside twice its data and its budget, and the least default of that budget.
const BASE_MEMORY_BYTES: u64 = 72 << 20;
const MIN_BUDGET_BYTES: u64 = 128 << 20;

/// The keys that set the budget, or may raise its default.
const BUDGET_KEYS: [&str; 4] =
    ["memory_budget", "watch_history_bytes", "max_command_bytes", "max_backlog_bytes"];

/// The template of a shard's StatefulSet.
pub fn template(cluster: &Cluster<'_>, credentials: &Credentials, shard: ShardId, serves: bool) -> Value {
    let mut labels = cluster.shard_labels(shard);
    labels.insert(SERVING.to_owned(), serves.to_string());
    let annotations = json!({ REVISION: revision(cluster, credentials, shard) });
    json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": node(cluster, shard)})
}

/// A hash of all that a node reads only at its start. Pods with another one are restarted. Labels
/// and the list of nodes are not part of it, so scaling restarts nothing.
pub fn revision(cluster: &Cluster<'_>, credentials: &Credentials, shard: ShardId) -> String {
    // Keyed, so that those who may read pods cannot test guesses of the password.
    let key = hmac::Key::new(hmac::HMAC_SHA256, &credentials.cluster_secret);
    let contents = [node(cluster, shard).to_string().as_bytes(), &credentials.password].concat();
    hex(&hmac::sign(&key, &contents).as_ref()[..8])
}

fn node(cluster: &Cluster<'_>, shard: ShardId) -> Value {
    let spec = cluster.spec;
    let mut arguments =
        ["--id=$(NODE)", "--file=/etc/kvserver/kv.conf", "$(START)"].map(str::to_owned).to_vec();
    // Kubernetes expands `$(NAME)` in arguments, and `$$` is a dollar sign.
    arguments.extend(
        settings(spec).iter().map(|(key, value)| format!("--set={key}={}", value.replace('$', "$$"))),
    );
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
    if let Some(backups) = &spec.backups {
        mounts.push(json!({"name": "backups", "mountPath": "/backups"}));
        volumes.push(json!({"name": "backups", "persistentVolumeClaim": {"claimName": backups.claim}}));
    }
    let quantities = |all: &BTreeMap<_, _>| -> BTreeMap<String, String> {
        all.iter().map(|(name, value)| (String::clone(name), text(value))).collect()
    };
    let ordinal = json!({"fieldPath": "metadata.labels['apps.kubernetes.io/pod-index']"});
    let mut pod = base(spec, volumes);
    pod["containers"] = json!([{
        "name": "kvserver",
        "image": spec.image,
        "args": arguments,
        "env": [
            {"name": "NODE", "valueFrom": {"fieldRef": ordinal}},
            // Read at each start of the container, so the founders get `--join`, too.
            {"name": "START", "valueFrom": {"configMapKeyRef": {"name": cluster.set_name(shard), "key": "start"}}},
        ],
        "ports": [
            {"name": "rpc", "containerPort": PEER_PORT},
            {"name": "redis", "containerPort": REDIS_PORT},
            {"name": "http", "containerPort": HTTP_PORT},
            {"name": "cluster", "containerPort": CLUSTER_PORT},
        ],
        // Reading a large log takes time.
        "startupProbe": probe("/livez", 1, 1800),
        "livenessProbe": probe("/livez", 10, 6),
        "readinessProbe": probe("/readyz", 2, 3),
        // The node serves on until the services have dropped it. At SIGTERM a leader hands over.
        "lifecycle": {"preStop": {"sleep": {"seconds": 2}}},
        "resources": {"requests": quantities(&spec.resources.requests), "limits": quantities(&spec.resources.limits)},
        "securityContext": restricted(),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "volumeMounts": mounts,
    }]);
    place(&mut pod, spec, &json!({"matchLabels": cluster.shard_labels(shard)}));
    pod
}

/// Solves the formula of `docs/sizing.md` for the default budget, which is a quarter of the data.
fn max_memory(limit: u64) -> u64 {
    let room = limit.saturating_sub(BASE_MEMORY_BYTES);
    let beside_least_budget = room.saturating_sub(MIN_BUDGET_BYTES) / 2;
    beside_least_budget.min(room / 9 * 4).max(limit / 8)
}

/// The keys that may change. They are arguments, not lines of the ConfigMap: a wrong one then
/// reaches only the first pod of a rollout, and no old pod that restarts.
fn settings(spec: &Spec) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    if let Some(limit) = spec.resources.limits.get("memory").and_then(|limit| quantity::bytes(&text(limit))) {
        // With another budget, the node solves the formula for the limit of its cgroup.
        if !BUDGET_KEYS.iter().any(|key| spec.settings.contains_key(*key)) {
            settings.insert("max_memory".to_owned(), max_memory(limit).to_string());
        }
    }
    if let Some(backups) = &spec.backups {
        settings.insert("backup_dir".to_owned(), "/backups".to_owned());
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

/// The name of the Job. A corrected `restore`, or a new resource, gets a new Job.
pub fn restore_name(cluster: &Cluster<'_>, restore: &Restore) -> String {
    let identity = json!([cluster.resource.uid(), restore]).to_string();
    format!(
        "{}-restore-{}",
        cluster.name,
        hex(&digest::digest(&digest::SHA256, identity.as_bytes()).as_ref()[..3])
    )
}

/// The Job that writes the keys of backup files into the cluster at `endpoints`.
pub fn restore_job(cluster: &Cluster<'_>, restore: &Restore, endpoints: &str) -> Job {
    let mut command = vec!["kvctl".to_owned(), format!("--endpoints={endpoints}")];
    command.extend(Credentials::flags(cluster, "/secrets"));
    // No client has reached the cluster yet. So `--force` only replaces keys of an earlier attempt.
    command.extend(["restore", "--force", "--users"].map(str::to_owned));
    let container = |(index, file): (usize, &String)| {
        json!({
            "name": format!("file-{index}"),
            "image": cluster.spec.image,
            "command": command,
            "args": [format!("/backups/{}", file.replace('$', "$$"))],
            "securityContext": restricted(),
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "volumeMounts": [
                {"name": "secrets", "mountPath": "/secrets", "readOnly": true},
                {"name": "backups", "mountPath": "/backups", "readOnly": true},
            ],
        })
    };
    let backups = json!({"name": "backups", "persistentVolumeClaim": {"claimName": restore.claim}});
    let mut pod = base(cluster.spec, vec![secrets(cluster), backups]);
    // Init containers run one after the other.
    let mut containers: Vec<Value> = restore.files.iter().enumerate().map(container).collect();
    pod["containers"] = json!([containers.pop()]);
    pod["initContainers"] = json!(containers);
    pod["restartPolicy"] = json!("Never");
    let metadata = cluster.owned(restore_name(cluster, restore), cluster.labels());
    typed(json!({"metadata": metadata, "spec": {"backoffLimit": 2, "template": {"spec": pod}}}))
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
            let row = format!("| {limit} | {} |", max_memory(limit << 20) >> 20);
            assert!(include_str!("../../docs/sizing.md").contains(&row), "{row}");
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
