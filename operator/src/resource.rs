//! The spec of `MoonCluster`. Its comments become the descriptions of `kubectl explain`, and its
//! rules let the API server refuse impossible values.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{LocalObjectReference, PodTemplateSpec, ResourceRequirements, Toleration};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, KubeSchema, ResourceExt as _};
use moon_plan::{ACCEPT_NUMBER, Bounds, CONSENT, ReplicaRule, ShardRule, Wish};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::error::Error;
use crate::status::Status;
use crate::{quantity, schema};

/// The URL of a bucket. Neither the bucket nor an endpoint has credentials.
const BUCKET_URL: &str = r"^s3://[^/?@:]+(/[^?]*)?(\?[^@]*)?$";

/// What the cluster should be.
#[derive(CustomResource, KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[kube(
    group = "moon.internal",
    version = "v1alpha1",
    kind = "MoonCluster",
    shortname = "moon",
    namespaced,
    doc = "A replicated, linearizable store for Redis clients",
    status = "Status",
    scale(
        spec_replicas_path = ".spec.shards",
        status_replicas_path = ".status.shardCount",
        label_selector_path = ".status.selector"
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Shards", type_ = "integer", json_path = ".status.shardCount"),
    printcolumn(name = "Pods", type_ = "string", json_path = ".status.readyPods"),
    printcolumn(name = "Leaders", type_ = "string", json_path = ".status.leaders", priority = "1"),
    printcolumn(name = "Number", type_ = "string", json_path = ".status.clusterNumber", priority = "1"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(name = "Step", type_ = "string", json_path = ".status.step"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')")
        .message("the name must be a DNS label of at most 40 characters that begins with a letter"),
    // Not the previous spec: a size that the storage class has refused can be taken back.
    validation = Rule::new(
        "!has(oldSelf.status) || !has(oldSelf.status.volumeSize) \
         || !quantity(self.spec.storage.size).isLessThan(quantity(oldSelf.status.volumeSize))"
    ).message("volumes cannot shrink")
)]
#[x_kube(
    validation = Rule::new("self.voters % 2 == 1").message("voters must be 1, 3, 5 or 7"),
    validation = Rule::new("has(self.tls) == has(oldSelf.tls)")
        .message("TLS cannot be turned on or off: restore a backup into a new cluster"),
    validation = Rule::new(schema::max_memory_fits()).optional_old_self(true)
        .message("settings.max_memory must not exceed resources.limits.memory"),
    validation = Rule::new("!has(self.archive) || !('archive' in self.settings || 'archive_retention' in self.settings)")
        .message("set the archive in archive or in settings, not in both"),
    validation = Rule::new(
        "!has(self.zones) || size(self.zones) == 0 || !has(self.podTemplate) || !has(self.podTemplate.spec) \
         || !has(self.podTemplate.spec.affinity) || !has(self.podTemplate.spec.affinity.nodeAffinity) \
         || !has(self.podTemplate.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution)"
    ).message("a required node affinity would replace zones: name the zones in it, or use nodeSelector"),
    validation = Rule::new("!has(self.restore) || has(oldSelf.restore)")
        .message("only a new cluster can be restored from a backup"),
    validation = Rule::new(
        "!has(self.autoscaling) || !has(self.autoscaling.shards) || has(self.autoscaling.shards.writesPerSecond) \
         || 'max_memory' in self.settings || has(self.resources.limits) && has(self.resources.limits.memory)"
    ).message("autoscaling.shards needs writesPerSecond, resources.limits.memory or settings.max_memory")
)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The image with kvserver and kvctl, version 0.6.0 or later.
    #[schemars(length(min = 1))]
    pub image: String,
    /// Secrets for the registry of the image.
    #[serde(default)]
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// Raft groups that share the keys. With autoscaling.shards it is the number to begin with.
    #[serde(default = "number::<1>")]
    #[schemars(range(min = 1, max = 64))]
    pub shards: u32,
    /// Voters of each shard: 1, 3, 5 or 7.
    #[serde(default = "number::<3>")]
    #[schemars(range(min = 1, max = 7))]
    pub voters: u32,
    /// Nodes of each shard that serve reads and do not vote.
    #[serde(default)]
    #[schemars(range(min = 0, max = 32))]
    pub read_replicas: u32,
    /// The volume of each node.
    #[serde(default)]
    pub storage: Storage,
    /// CPU and memory of each node and Job. A memory limit also sets the default of max_memory.
    #[serde(default, deserialize_with = "resources")]
    #[schemars(schema_with = "schema::resources")]
    pub resources: ResourceRequirements,
    /// A pod template that is merged over those of the nodes and the Jobs. The container of a node
    /// is kvserver, and kvctl stands for those of Jobs. See `kubectl explain pod.spec`.
    // JSON, so that a value that the types of Kubernetes cannot hold stops no other resource.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    #[schemars(schema_with = "schema::pod_template")]
    pub pod_template: Value,
    /// The service for plain Redis clients.
    pub service: Option<ClientService>,
    /// ACL users. A user that leaves this list is deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub users: Vec<User>,
    /// The pods of each shard run only in these zones, and are spread evenly over them.
    #[serde(default)]
    #[schemars(length(max = 16))]
    pub zones: Vec<String>,
    /// Labels that a Kubernetes node must have to run the pods.
    #[serde(default)]
    pub node_selector: BTreeMap<String, String>,
    /// Tolerations of the pods.
    #[serde(default)]
    pub tolerations: Vec<Toleration>,
    /// A Secret whose key `password` Redis clients must give. By default NAME-credentials, which
    /// the operator generates.
    #[schemars(length(min = 1))]
    pub password_secret: Option<String>,
    /// TLS on all ports.
    pub tls: Option<Tls>,
    /// Access to the buckets of archive, backups and restore.
    pub s3: Option<S3>,
    /// The continuous archive, from which any moment can be restored.
    pub archive: Option<Archive>,
    /// Scheduled backups, and backups on demand.
    pub backups: Option<Backups>,
    /// The backup or archive whose keys a new cluster gets before it serves clients.
    pub restore: Option<Restore>,
    /// Keys of the configuration file, such as max_memory. A change restarts the pods one by one.
    #[serde(default)]
    #[schemars(with = "BTreeMap<String, IntOrString>", extend("maxProperties" = 64))]
    #[x_kube(validation = Rule::new(
        "self.all(key, key.matches('^[a-z_]+$') \
         && !key.matches('^(data|cluster.*|password.*|tls_.*|backup_.*|rpc_plaintext|forward|preferred_zone)$'))"
    ).message("a setting is not a configuration key, or the operator sets it"))]
    pub settings: BTreeMap<String, Value>,
    /// Scaling with the load.
    pub autoscaling: Option<Autoscaling>,
    /// With true, sharding is turned on for good, and transactions and scripts over several slots
    /// fail. With false it is never turned on. If it is not set, more shards turn sharding on only
    /// while no client has used such commands.
    pub sharding: Option<bool>,
    /// The longest time that a removed shard runs on for its clients.
    #[serde(default = "number::<300>")]
    #[schemars(range(min = 60, max = 86_400))]
    pub drain_seconds: u32,
    /// The time without progress after which the condition Stalled is true.
    #[serde(default = "number::<600>")]
    #[schemars(range(min = 1, max = 604_800))]
    pub progress_deadline_seconds: u32,
    /// The operator changes nothing, and only reports the state.
    #[serde(default)]
    pub paused: bool,
}

/// The volume of each node.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[x_kube(
    validation = Rule::new("has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className == oldSelf.className)")
        .message("the storage class cannot change")
)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// About four times the data of a shard. It can grow if the storage class allows that.
    #[serde(default = "default_size")]
    #[schemars(length(max = 20), pattern(r"^[1-9][0-9]*(\.[0-9]+)?[MGTP]i?$"))]
    pub size: String,
    /// The storage class, if it is not the default one.
    #[schemars(length(max = 253))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
}

/// The service for plain Redis clients.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize)]
#[x_kube(
    validation = Rule::new("!has(self.loadBalancerSourceRanges) || has(self.type) && self.type == 'LoadBalancer'")
        .message("loadBalancerSourceRanges needs the type LoadBalancer")
)]
#[serde(rename_all = "camelCase")]
pub struct ClientService {
    /// ClusterIP, NodePort or LoadBalancer.
    #[serde(rename = "type")]
    #[schemars(pattern("^(ClusterIP|NodePort|LoadBalancer)$"))]
    pub type_: Option<String>,
    /// Annotations, such as those that configure a load balancer.
    pub annotations: Option<BTreeMap<String, String>>,
    /// The networks that may reach a load balancer.
    pub load_balancer_source_ranges: Option<Vec<String>>,
}

/// An ACL user.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// The name with which clients log in.
    #[schemars(length(max = 128), pattern("^[!-~]+$"))]
    #[x_kube(validation = Rule::new("self != 'default'").message("the user default has spec.passwordSecret"))]
    pub name: String,
    /// A Secret whose key `password` is the password of the user.
    #[schemars(length(min = 1))]
    pub password_secret: String,
    /// Rules of ACL SETUSER, such as `~shop:* +@all -@dangerous`.
    #[schemars(length(max = 4096))]
    #[x_kube(validation = Rule::new(r"!self.matches(r'(?i)(^|\s)([<>#!]|(nopass|resetpass|reset)(\s|$))')")
        .message("rules must not set or reset passwords: use passwordSecret"))]
    pub rules: String,
}

/// Access to buckets.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and perhaps AWS_SESSION_TOKEN.
    #[schemars(length(min = 1))]
    pub credentials_secret: Option<String>,
    /// A Secret whose ca.crt verifies the server, in place of the public CA certificates.
    #[schemars(length(min = 1))]
    pub ca_secret: Option<String>,
}

/// The continuous archive.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
pub struct Archive {
    /// s3://BUCKET/PREFIX, perhaps with ?region=REGION or ?endpoint=URL.
    #[schemars(pattern(BUCKET_URL))]
    pub url: String,
    /// How far back the archive can restore, such as 30min or 12h. The default is 7d.
    #[schemars(pattern("^[1-9][0-9]*(s|min|h|d)$"))]
    pub retention: Option<String>,
}

/// TLS on all ports.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
pub struct Tls {
    /// A Secret with tls.crt, tls.key and ca.crt. The certificate is for server and client
    /// authentication, and names NAME.NAMESPACE.svc.
    #[schemars(length(min = 1))]
    pub secret: String,
}

/// Scheduled backups. Each file has the keys of all shards.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[x_kube(validation = Rule::new("has(self.claim) != has(self.url)").message("backups needs either url or claim"))]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// s3://BUCKET/PREFIX, perhaps with ?region=REGION or ?endpoint=URL.
    #[schemars(pattern(BUCKET_URL))]
    pub url: Option<String>,
    /// A PersistentVolumeClaim that all pods can mount.
    #[schemars(length(min = 1))]
    pub claim: Option<String>,
    /// Each new value starts one backup, and becomes a part of its name. See status.backup.
    #[schemars(length(max = 63), pattern("^[A-Za-z0-9]([-_.A-Za-z0-9]*[A-Za-z0-9])?$"))]
    pub request: Option<String>,
    /// Time between two backups.
    #[serde(default = "number::<86400>")]
    #[schemars(range(min = 1, max = 2_678_400))]
    pub interval_seconds: u32,
    /// Files to keep.
    #[serde(default = "number::<7>")]
    #[schemars(range(min = 1, max = 10_000))]
    pub keep: u32,
}

/// The backup or the archive of another cluster.
// Its JSON names the Job, so fields without a value are left out.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[x_kube(
    validation = Rule::new("has(self.claim) != has(self.url) && has(self.claim) == has(self.files)")
        .message("restore needs either url, or claim and files"),
    validation = Rule::new("has(self.url) || !has(self.at) && !has(self.s3)").message("at and s3 need url"),
    validation = Rule::new("has(self.at) || !has(self.clusterId)").message("clusterId needs at")
)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// The PersistentVolumeClaim with the files.
    #[schemars(length(min = 1))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<String>,
    /// Paths in that volume. One file has a whole cluster.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1)))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<Vec<String>>,
    /// A backup, as s3://BUCKET/NAME. With at: an archive, as s3://BUCKET/PREFIX.
    #[schemars(pattern(BUCKET_URL))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// The moment of the archive, such as 2026-12-29T14:30:00Z, or latest.
    #[schemars(length(max = 64))]
    #[x_kube(validation = Rule::new("self == 'latest' || self.matches('^[0-9]') && !self.contains('ago')")
        .message("at is latest or a fixed time, such as 2026-12-29T14:30:00Z"))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The cluster to restore, if the archive has several.
    #[schemars(length(min = 1))]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Access to the bucket, if it differs from spec.s3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,
}

/// Scaling with the load.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Autoscaling {
    /// Shards, for memory and writes.
    pub shards: Option<ShardScaling>,
    /// Read replicas of each shard, for reads.
    pub read_replicas: Option<ReplicaScaling>,
    /// How long the load must be above a target before the cluster grows.
    #[serde(default = "number::<180>")]
    #[schemars(range(min = 1, max = 604_800))]
    pub scale_up_after_seconds: u32,
    /// How long the load must fit into 70 % of a smaller cluster's targets before it shrinks.
    #[serde(default = "number::<1800>")]
    #[schemars(range(min = 1, max = 604_800))]
    pub scale_down_after_seconds: u32,
}

/// The limits and targets for shards.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[x_kube(validation = Rule::new("self.min <= self.max").message("min must not exceed max"))]
#[serde(rename_all = "camelCase")]
pub struct ShardScaling {
    /// The fewest shards.
    #[serde(default = "number::<1>")]
    #[schemars(range(min = 1, max = 64))]
    pub min: u32,
    /// The most shards.
    #[schemars(range(min = 1, max = 64))]
    pub max: u32,
    /// The target for the data of a shard, in percent of max_memory.
    #[serde(default = "number::<70>")]
    #[schemars(range(min = 10, max = 95))]
    pub memory_percent: u32,
    /// The target for the writes of a shard. Without it, writes do not count.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub writes_per_second: Option<u32>,
}

/// The limits and the target for read replicas.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
#[x_kube(validation = Rule::new("self.min <= self.max").message("min must not exceed max"))]
#[serde(rename_all = "camelCase")]
pub struct ReplicaScaling {
    /// The fewest read replicas of each shard.
    #[serde(default)]
    #[schemars(range(min = 0, max = 32))]
    pub min: u32,
    /// The most read replicas of each shard.
    #[schemars(range(min = 0, max = 32))]
    pub max: u32,
    /// The target for the reads of one node.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub reads_per_second: u32,
}

impl Default for Storage {
    fn default() -> Self {
        Storage { size: default_size(), class_name: None }
    }
}

impl Spec {
    /// The memory limit of a node, in bytes.
    pub fn memory_limit(&self) -> Option<u64> {
        quantity::bytes(&self.resources.limits.as_ref()?.get("memory")?.0)
    }

    /// Checks what the rules of the CRD cannot see. No pod is made from a spec that fails.
    pub fn check(&self) -> Result<(), Error> {
        let ResourceRequirements { requests, limits, .. } = &self.resources;
        for (name, amount) in requests.iter().chain(limits).flatten() {
            if quantity::value(&amount.0).is_none() {
                return Err(Error::Invalid(format!(
                    "resources: {name} is {}, which is no quantity",
                    amount.0
                )));
            }
        }
        for (name, request) in requests.iter().flatten() {
            let limit = limits.as_ref().and_then(|limits| limits.get(name));
            if limit.is_some_and(|limit| quantity::value(&request.0) > quantity::value(&limit.0)) {
                return Err(Error::Invalid(format!(
                    "resources: requests.{name} must not exceed limits.{name}"
                )));
            }
        }
        let template = Option::<PodTemplateSpec>::deserialize(&self.pod_template);
        template.map(drop).map_err(|error| Error::Invalid(format!("podTemplate: {error}")))
    }
}

impl MoonCluster {
    /// What the decision needs to know of the spec. `capacity` is that of the pod template.
    pub fn wish(&self, capacity: Option<u64>) -> Wish {
        let uid: String = self.uid().unwrap_or_default().chars().take(8).collect();
        Wish {
            name: self.name_any(),
            namespace: self.namespace().unwrap_or_default(),
            edition: format!("{uid}-{}", self.metadata.generation.unwrap_or(0)),
            shards: self.spec.shards,
            voters: self.spec.voters,
            replicas: self.spec.read_replicas,
            sharding: self.spec.sharding,
            restore: self.spec.restore.as_ref().map(Restore::identity),
            capacity,
            drain_limit: Duration::from_secs(self.spec.drain_seconds.into()),
            consent: self.annotations().get(CONSENT).cloned(),
            accepted_number: self.annotations().get(ACCEPT_NUMBER).cloned(),
            autoscaling: self.spec.autoscaling.as_ref().map(Autoscaling::rules).unwrap_or_default(),
        }
    }
}

impl Restore {
    /// A hash of the fields that choose the data. The PVCs keep it, so it must not change with the
    /// version of the operator.
    fn identity(&self) -> String {
        let source = serde_json::json!([self.claim, self.files, self.url, self.at, self.cluster_id]);
        let hash = ring::digest::digest(&ring::digest::SHA256, source.to_string().as_bytes());
        hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl Autoscaling {
    fn rules(&self) -> moon_plan::Autoscaling {
        moon_plan::Autoscaling {
            shards: self.shards.as_ref().map(|it| ShardRule {
                bounds: Bounds { min: it.min, max: it.max },
                memory: f64::from(it.memory_percent) / 100.0,
                writes: it.writes_per_second.map(f64::from),
            }),
            replicas: self.read_replicas.as_ref().map(|it| ReplicaRule {
                bounds: Bounds { min: it.min, max: it.max },
                reads: f64::from(it.reads_per_second),
            }),
            grow_after: Duration::from_secs(self.scale_up_after_seconds.into()),
            shrink_after: Duration::from_secs(self.scale_down_after_seconds.into()),
        }
    }
}

/// Returns a setting or a quantity as text.
pub fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Reads any amount as text, because one resource that cannot be read would stop the watch of all.
fn resources<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ResourceRequirements, D::Error> {
    let mut resources = Value::deserialize(deserializer)?;
    for side in ["requests", "limits"] {
        let amounts = resources.get_mut(side).and_then(Value::as_object_mut);
        for amount in amounts.into_iter().flat_map(|amounts| amounts.values_mut()) {
            *amount = text(amount).into();
        }
    }
    serde_json::from_value(resources).map_err(serde::de::Error::custom)
}

fn number<const N: u32>() -> u32 {
    N
}

fn default_size() -> String {
    "10Gi".to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::Spec;
    use crate::objects::typed;

    #[test]
    fn any_amount_is_read_and_then_checked() {
        let check = |request: Value, limit: Value| {
            let resources = json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
            let spec = json!({"image": "i", "resources": resources, "settings": {"max_memory": 1_u64 << 33}});
            typed::<Spec>(spec).check().map_err(|error| error.to_string())
        };
        assert_eq!(check(json!(0.7), json!("700m")), Ok(()));
        assert_eq!(check(json!("700m"), json!(0.7)), Ok(()));
        assert!(check(json!("600m"), json!(0.5)).is_err_and(|it| it.contains("must not exceed")));
        assert!(check(json!(true), json!(1)).is_err_and(|it| it.contains("no quantity")));
    }
}
