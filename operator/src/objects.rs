//! The Kubernetes objects of a cluster, as a function of its spec and its record.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt as _;
use moon_plan::{Entry, Phase, ShardId};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::{Cluster, HTTP_PORT, PEER_PORT, REDIS_PORT, SERVING, SHARD};
use crate::ports::{Ports, REDIS, STRICT_CLUSTER, STRICT_SENTINEL};

/// Turns JSON that this program has written into an object of Kubernetes.
pub fn typed<K: DeserializeOwned>(value: Value) -> K {
    serde_json::from_value(value).expect("the operator's own objects follow the schema")
}

/// The headless service, which gives each pod a name before it is ready.
pub fn nodes_service(cluster: &Cluster<'_>) -> Service {
    let ports = Ports::of(cluster).all().into_iter().map(|(name, port)| json!({"name": name, "port": port}));
    typed(json!({
        "metadata": cluster.owned(cluster.nodes_name(), cluster.labels()),
        "spec": {
            "clusterIP": "None",
            "publishNotReadyAddresses": true,
            "selector": cluster.labels(),
            "ports": Vec::from_iter(ports),
        },
    }))
}

/// The services for plain, cluster and Sentinel clients.
///
/// Without strict ports, all lead to the Redis port, which then answers every kind of client.
pub fn client_services(cluster: &Cluster<'_>, ready_pods: &[&Pod]) -> [Service; 3] {
    [
        ("", 6379, REDIS, None),
        ("-cluster", 6379, STRICT_CLUSTER, None),
        ("-sentinel", 26379, STRICT_SENTINEL, Some(0)),
    ]
    .map(|(suffix, port, target, shard)| {
        let mut selector = cluster.labels();
        selector.insert(SERVING.to_owned(), "true".to_owned());
        selector.extend(shard.map(|shard: ShardId| (SHARD.to_owned(), shard.to_string())));
        let mut selected = ready_pods.to_vec();
        selected.retain(|pod| selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value)));
        let target = Ports::of(cluster).target(target, &selected);
        // Only plain clients can be outside Kubernetes: the others connect to pods by name.
        let wanted = cluster.spec.service.clone().filter(|_| suffix.is_empty()).unwrap_or_default();
        let mut metadata = cluster.owned(format!("{}{suffix}", cluster.name), cluster.labels());
        metadata.annotations = wanted.annotations;
        typed(json!({
            "metadata": metadata,
            "spec": {
                "type": wanted.type_,
                "loadBalancerSourceRanges": wanted.load_balancer_source_ranges,
                "selector": selector,
                "ports": [{"name": "redis", "port": port, "targetPort": target}],
            },
        }))
    })
}

/// The conf file of a shard, and the flag that says whether its nodes may found a group.
pub fn config_map(cluster: &Cluster<'_>, shard: ShardId, entry: &Entry) -> ConfigMap {
    let mut conf = format!(
        "cluster={}\ndata=/data\npassword_file=/secrets/password\ncluster_secret_file=/secrets/cluster-secret\n\
         protected_mode=on\nhello_server=redis\n",
        cluster.group_name(shard)
    );
    conf += &match cluster.spec.tls {
        None => "rpc_plaintext=anywhere\n".to_owned(),
        Some(_) => format!(
            "tls_cert=/secrets/tls.crt\ntls_key=/secrets/tls.key\ntls_ca=/secrets/ca.crt\ntls_name={}\n",
            cluster.tls_name()
        ),
    };
    for node in 0..entry.size {
        conf += &format!(
            "\nnode{node}ip={}\nnode{node}listen=::\nnode{node}port={PEER_PORT}\nnode{node}resp={REDIS_PORT}\n\
             node{node}http={HTTP_PORT}\n",
            cluster.host(shard, node)
        );
    }
    // An argument cannot be empty, so founders get one that repeats the conf file.
    let start = if entry.phase == Phase::Founding { "--data=/data" } else { "--join" };
    typed(json!({
        "metadata": cluster.owned(cluster.set_name(shard), cluster.shard_labels(shard)),
        "data": {"kv.conf": conf, "start": start},
    }))
}

/// The StatefulSet of a shard. It restarts no pod by itself, and its claims outlive it.
pub fn stateful_set(cluster: &Cluster<'_>, shard: ShardId, entry: &Entry, template: &Value) -> StatefulSet {
    let storage = &cluster.spec.storage;
    typed(json!({
        "metadata": cluster.owned(cluster.set_name(shard), cluster.shard_labels(shard)),
        "spec": {
            "replicas": entry.running_size(),
            "serviceName": cluster.nodes_name(),
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "selector": {"matchLabels": cluster.shard_labels(shard)},
            "template": template,
            "volumeClaimTemplates": [{
                "metadata": {"name": "data"},
                "spec": {
                    "accessModes": ["ReadWriteOnce"],
                    "storageClassName": storage.class_name,
                    "resources": {"requests": {"storage": storage.size}},
                },
            }],
        },
    }))
}

/// Lets a drain evict one pod of a shard at a time.
pub fn disruption_budget(cluster: &Cluster<'_>, shard: ShardId) -> PodDisruptionBudget {
    typed(json!({
        "metadata": cluster.owned(cluster.set_name(shard), cluster.shard_labels(shard)),
        "spec": {"maxUnavailable": 1, "selector": {"matchLabels": cluster.shard_labels(shard)}},
    }))
}
