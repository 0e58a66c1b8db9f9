//! The spec of `MoonCluster`. Its comments become the descriptions of `kubectl explain`, and its
//! rules let the API server refuse impossible values.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{LocalObjectReference, Toleration};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{CustomResource, KubeSchema};
use moon_plan::{Bounds, ReplicaRule, ShardRule, Wish};
use serde::{Deserialize, Serialize};

use crate::status::Status;

/// The annotation that accepts the new cluster number of a recovered shard.
const ACCEPT_NUMBER: &str = "moon.internal/accept-cluster-number";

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
    validation = Rule::new("!has(self.restore) || has(oldSelf.restore)")
        .message("only a new cluster can be restored from a backup"),
    validation = Rule::new(
        "!has(self.autoscaling) || !has(self.autoscaling.shards) || has(self.autoscaling.shards.writesPerSecond) \
         || 'max_memory' in self.settings || 'memory' in self.resources.limits"
    ).message("autoscaling.shards needs writesPerSecond, resources.limits.memory or settings.max_memory")
)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The image with kvserver and kvctl, version 0.3.0 or later.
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
    /// CPU and memory of each node. A memory limit also sets the default of max_memory.
    #[serde(default)]
    pub resources: Resources,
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
    /// Scheduled backups.
    pub backups: Option<Backups>,
    /// Backup files whose keys a new cluster gets before it serves clients.
    pub restore: Option<Restore>,
    /// Keys of the conf file, such as max_memory. A change restarts the pods one by one.
    #[serde(default)]
    #[schemars(extend("maxProperties" = 64))]
    #[x_kube(validation = Rule::new(
        "self.all(key, key.matches('^[a-z_]+$') \
         && !key.matches('^(data|cluster.*|password.*|tls_.*|backup_.*|rpc_plaintext|forward|preferred_zone)$'))"
    ).message("a setting is no key of the conf file, or the operator sets it"))]
    pub settings: BTreeMap<String, IntOrString>,
    /// Scaling with the load.
    pub autoscaling: Option<Autoscaling>,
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

/// CPU and memory, as in a container.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize)]
pub struct Resources {
    /// What the scheduler reserves.
    #[serde(default)]
    pub requests: BTreeMap<String, IntOrString>,
    /// What a node may use at most.
    #[serde(default)]
    pub limits: BTreeMap<String, IntOrString>,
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
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// A PersistentVolumeClaim that all pods can mount.
    #[schemars(length(min = 1))]
    pub claim: String,
    /// Time between two backups.
    #[serde(default = "number::<86400>")]
    #[schemars(range(min = 1, max = 2_678_400))]
    pub interval_seconds: u32,
    /// Files to keep.
    #[serde(default = "number::<7>")]
    #[schemars(range(min = 1, max = 10_000))]
    pub keep: u32,
}

/// The backup of another cluster.
#[derive(KubeSchema, Clone, Debug, Deserialize, Serialize)]
pub struct Restore {
    /// The PersistentVolumeClaim with the files.
    #[schemars(length(min = 1))]
    pub claim: String,
    /// Paths in that volume. One file has a whole cluster.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1)))]
    pub files: Vec<String>,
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

impl MoonCluster {
    /// What the decision needs to know of the spec.
    pub fn wish(&self) -> Wish {
        Wish {
            shards: self.spec.shards,
            voters: self.spec.voters,
            replicas: self.spec.read_replicas,
            restores: self.spec.restore.is_some(),
            accepted_number: self.metadata.annotations.as_ref().and_then(|it| it.get(ACCEPT_NUMBER).cloned()),
            autoscaling: self.spec.autoscaling.as_ref().map(Autoscaling::rules).unwrap_or_default(),
        }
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
pub fn text(value: &IntOrString) -> String {
    match value {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(text) => text.clone(),
    }
}

fn number<const N: u32>() -> u32 {
    N
}

fn default_size() -> String {
    "10Gi".to_owned()
}
