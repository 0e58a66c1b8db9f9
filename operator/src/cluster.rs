//! One resource during one pass: the names and labels of its objects, and access to them.

use std::collections::BTreeMap;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{Event, EventSource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, ObjectMeta, PostParams};
use kube::{Api, Client, Resource, ResourceExt};
use moon_plan::{NodeId, ShardId};

use crate::resource::{MoonCluster, Spec};

/// The ports of each node.
pub const PEER_PORT: u16 = 21920;
pub const REDIS_PORT: u16 = 21930;
pub const HTTP_PORT: u16 = 21940;
pub const CLUSTER_PORT: u16 = 31930;

/// The field manager, and the value of the label `managed-by`.
pub const MANAGER: &str = "moon-operator";

/// The label with the shard of a pod, claim or StatefulSet.
pub const SHARD: &str = "moon.internal/shard";
/// The label that is `true` on pods to which the services send clients.
pub const SERVING: &str = "moon.internal/serving";
/// The label with the name of the resource.
pub const INSTANCE: &str = "app.kubernetes.io/instance";
/// The label of a backup's Job, with the request.
pub const BACKUP: &str = "moon.internal/backup";
/// The label that is `true` on the leader of each shard that serves.
pub const LEADER: &str = "moon.internal/leader";
/// The label of a recovery's Job, with its shard.
pub const RECOVERY: &str = "moon.internal/recovery";
/// The annotation with the identity of the restore that has filled a claim, or `none`.
pub const SOURCE: &str = "moon.internal/filled-by";
/// The annotation with the hash of a pod's template.
pub const REVISION: &str = "moon.internal/revision";
/// The annotation with the cluster number of a claim's shard.
pub const NUMBER: &str = "moon.internal/cluster-number";
/// The annotation that a claim has until the restore is complete.
pub const RESTORING: &str = "moon.internal/restoring";
/// The annotation on the claims of a cluster that has strict ports by default.
pub const STRICT_PORTS: &str = "moon.internal/strict-ports";
/// The annotation with the time at which the shard of a claim was removed.
pub const RETIRED: &str = "moon.internal/retired";

/// A resource, and the client for its namespace.
pub struct Cluster<'a> {
    pub resource: &'a MoonCluster,
    pub spec: &'a Spec,
    pub name: String,
    pub namespace: String,
    /// Each pass sets it first, from `ports::is_strict_by_default`.
    pub has_strict_ports_by_default: bool,
    client: &'a Client,
    domain: &'a str,
}

impl<'a> Cluster<'a> {
    /// `domain` is the DNS domain of Kubernetes.
    pub fn new(resource: &'a MoonCluster, client: &'a Client, domain: &'a str) -> Self {
        let (name, namespace) = (resource.name_any(), resource.namespace().unwrap_or_default());
        Cluster {
            resource,
            spec: &resource.spec,
            name,
            namespace,
            has_strict_ports_by_default: false,
            client,
            domain,
        }
    }

    /// The objects of one kind in the namespace of the resource.
    pub fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// The labels of all objects of the resource.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let labels = [("name", "moon"), ("instance", &self.name), ("managed-by", MANAGER)];
        labels
            .into_iter()
            .map(|(key, value)| (format!("app.kubernetes.io/{key}"), value.to_owned()))
            .collect()
    }

    /// The labels of all objects of a shard.
    pub fn shard_labels(&self, shard: ShardId) -> BTreeMap<String, String> {
        self.labels().into_iter().chain([(SHARD.to_owned(), shard.to_string())]).collect()
    }

    /// Selects all objects of the resource.
    pub fn selector_of_all(&self) -> String {
        self.labels().iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
    }

    /// Selects the objects of all shards.
    pub fn selector(&self) -> String {
        format!("{},{SHARD}", self.selector_of_all())
    }

    /// Lists the objects of all shards.
    pub fn of_shards(&self) -> ListParams {
        ListParams::default().labels(&self.selector())
    }

    /// Whether an object has the labels of this resource.
    pub fn has_made(&self, object: &impl ResourceExt) -> bool {
        self.labels().iter().all(|(key, value)| object.labels().get(key) == Some(value))
    }

    /// The metadata of an object that is deleted with the resource.
    pub fn owned(&self, name: String, labels: BTreeMap<String, String>) -> ObjectMeta {
        // To block the deletion of the owner would need the right to change its finalizers.
        let owner = self.resource.controller_owner_ref(&());
        ObjectMeta {
            name: Some(name),
            labels: Some(labels),
            owner_references: owner.map(|owner| vec![OwnerReference { block_owner_deletion: None, ..owner }]),
            ..ObjectMeta::default()
        }
    }

    /// The name of the StatefulSet, ConfigMap and PodDisruptionBudget of a shard.
    pub fn set_name(&self, shard: ShardId) -> String {
        format!("{}-s{shard}", self.name)
    }

    pub fn pod_name(&self, shard: ShardId, node: NodeId) -> String {
        format!("{}-{node}", self.set_name(shard))
    }

    /// The Secret with the cluster secret and the generated password.
    pub fn credentials_name(&self) -> String {
        format!("{}-credentials", self.name)
    }

    /// The headless service, which gives each pod a name.
    pub fn nodes_name(&self) -> String {
        format!("{}-nodes", self.name)
    }

    /// The conf key `cluster` of a shard. Sentinel clients know shard 0 by it.
    pub fn group_name(&self, shard: ShardId) -> String {
        if shard == 0 { self.name.clone() } else { self.set_name(shard) }
    }

    /// The shard with this conf key `cluster`.
    pub fn shard_of_group(&self, group: &str) -> Option<ShardId> {
        match group.strip_prefix(&self.name)? {
            "" => Some(0),
            rest => rest.strip_prefix("-s")?.parse().ok(),
        }
    }

    /// The name of a node, which resolves in all namespaces. Clients get it from
    /// `CLUSTER SLOTS` and `SENTINEL`.
    pub fn host(&self, shard: ShardId, node: NodeId) -> String {
        format!("{}.{}.{}.svc.{}", self.pod_name(shard, node), self.nodes_name(), self.namespace, self.domain)
    }

    /// The peer ports of the first `count` nodes of a shard, separated by commas.
    pub fn endpoints(&self, shard: ShardId, count: u32) -> String {
        let endpoints: Vec<String> =
            (0..count).map(|node| format!("{}:{PEER_PORT}", self.host(shard, node))).collect();
        endpoints.join(",")
    }

    /// The name that the certificate of the nodes must contain.
    pub fn tls_name(&self) -> String {
        format!("{}.{}.svc", self.name, self.namespace)
    }

    /// Logs a message, and shows it as an event of the resource. `kind` is `Normal` or `Warning`.
    ///
    /// The recorder of `kube` would fold events that differ only in their message.
    pub async fn publish(&self, kind: &str, reason: &str, message: &str) {
        tracing::info!(cluster = %format_args!("{}/{}", self.namespace, self.name), reason, "{message}");
        let now = Timestamp::now();
        let event = Event {
            metadata: ObjectMeta {
                name: Some(format!("{}.{:x}", self.name, now.as_nanosecond())),
                ..ObjectMeta::default()
            },
            involved_object: self.resource.object_ref(&()),
            type_: Some(kind.to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            source: Some(EventSource { component: Some(MANAGER.to_owned()), host: None }),
            first_timestamp: Some(Time(now)),
            last_timestamp: Some(Time(now)),
            count: Some(1),
            ..Event::default()
        };
        if let Err(error) = self.api().create(&PostParams::default(), &event).await {
            tracing::warn!(%error, "cannot create an event");
        }
    }
}

/// The shard of an object.
pub fn shard_of(object: &impl ResourceExt) -> Option<ShardId> {
    object.labels().get(SHARD)?.parse().ok()
}

/// The shard and the node of a pod or a claim.
pub fn node_of(object: &impl ResourceExt) -> Option<(ShardId, NodeId)> {
    Some((shard_of(object)?, object.name_any().rsplit_once('-')?.1.parse().ok()?))
}

/// Bytes as hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
