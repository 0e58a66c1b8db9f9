//! The ports of a node, and whether a cluster has `strict_ports`.
//!
//! A new cluster has strict ports, and an existing cluster keeps its behaviour. The status and the
//! claims record that default, and `settings.strict_ports` overrides it.
//!
//! The pods get the keys as variables, so that the flags of `settings` override them.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::cluster::{CLUSTER_PORT, Cluster, HTTP_PORT, PEER_PORT, REDIS_PORT, STRICT_PORTS};
use crate::error::Error;
use crate::resource::{Spec, text};
use crate::status::Status;

/// The name of the Redis port.
pub const REDIS: &str = "redis";
/// The name of the cluster port, only in pods with strict ports.
pub const STRICT_CLUSTER: &str = "redis-cluster";
/// The name of the Sentinel port, only in pods with strict ports.
pub const STRICT_SENTINEL: &str = "redis-sentinel";

/// The further ports of a pod with strict ports: name, key, and default offset.
const OFFSETS: [(&str, &str, u16); 2] =
    [(STRICT_SENTINEL, "sentinel_port_offset", 100), ("redis-replica", "replica_port_offset", 200)];

/// The ports that the spec asks for.
pub struct Ports<'a> {
    spec: &'a Spec,
    is_strict: bool,
}

impl<'a> Ports<'a> {
    pub fn new(spec: &'a Spec, is_strict_by_default: bool) -> Self {
        let is_on = |value| ["on", "true", "yes", "1", "enabled"].contains(&&*text(value).to_lowercase());
        Ports { spec, is_strict: spec.settings.get("strict_ports").map_or(is_strict_by_default, is_on) }
    }

    pub fn of(cluster: &Cluster<'a>) -> Self {
        Ports::new(cluster.spec, cluster.has_strict_ports_by_default)
    }

    /// Returns the names and numbers of all ports.
    pub fn all(&self) -> Vec<(&'static str, u16)> {
        let cluster = if self.is_strict { STRICT_CLUSTER } else { "cluster" };
        let usual = [("rpc", PEER_PORT), (REDIS, REDIS_PORT), ("http", HTTP_PORT), (cluster, CLUSTER_PORT)];
        let further = OFFSETS.into_iter().filter(|_| self.is_strict).filter_map(|(name, key, default)| {
            let offset = self.spec.settings.get(key).map_or(Some(default), |it| text(it).parse().ok());
            Some((name, REDIS_PORT.checked_add(offset.filter(|offset| *offset > 0)?)?))
        });
        usual.into_iter().chain(further).collect()
    }

    /// Returns the variables of a node. The flags of `settings` override them.
    pub fn variables(&self) -> Vec<Value> {
        let offsets = OFFSETS.map(|(_, key, offset)| (key, offset.to_string()));
        let keys = [("strict_ports", "on".to_owned())].into_iter().chain(offsets).filter(|_| self.is_strict);
        keys.map(|(key, value)| json!({"name": format!("KVSERVER_{}", key.to_uppercase()), "value": value}))
            .collect()
    }

    /// Returns the target of a service: the port `name`, or the Redis port of pods without it.
    ///
    /// A service leads only to pods that have its target. So it follows its `ready` pods, and
    /// keeps serving while a rollout turns strict ports on or off.
    pub fn target(&self, name: &'static str, ready: &[&Pod]) -> &'static str {
        let containers = ready.iter().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
        let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
        let exists = match ready {
            [] => self.all().iter().any(|(own, _)| *own == name),
            _ => ports.any(|port| port.name.as_deref() == Some(name)),
        };
        if exists { name } else { REDIS }
    }
}

/// Returns whether the cluster has strict ports unless its settings say otherwise.
pub async fn is_strict_by_default(cluster: &Cluster<'_>, status: &Status) -> Result<bool, Error> {
    if let Some(recorded) = status.strict_ports_by_default {
        return Ok(recorded);
    }
    let claims = cluster.api::<PersistentVolumeClaim>().list_metadata(&cluster.of_shards()).await?;
    Ok(first_default(!status.shards.is_empty(), &claims.items))
}

fn first_default(has_shards: bool, claims: &[impl ResourceExt]) -> bool {
    let is_new = !has_shards && claims.is_empty();
    is_new || claims.iter().any(|claim| claim.annotations().contains_key(STRICT_PORTS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::typed;

    fn spec(settings: &Value) -> Spec {
        typed(json!({"image": "kvserver", "settings": settings}))
    }

    #[test]
    fn only_a_new_cluster_gets_strict_ports() {
        let claim = |notes| typed::<PersistentVolumeClaim>(json!({"metadata": {"annotations": notes}}));
        for (has_shards, claims, expected) in [
            (false, vec![], true),
            (true, vec![], false),
            (false, vec![claim(json!({}))], false),
            (false, vec![claim(json!({})), claim(json!({STRICT_PORTS: "true"}))], true),
        ] {
            assert_eq!(first_default(has_shards, &claims), expected, "{has_shards} {claims:?}");
        }
    }

    /// Any difference would restart its pods.
    #[test]
    fn an_existing_cluster_keeps_its_ports_and_variables() {
        let spec = spec(&json!({"sentinel_port_offset": 5}));
        let ports = Ports::new(&spec, false);
        assert_eq!(ports.all(), [("rpc", 21920), ("redis", 21930), ("http", 21940), ("cluster", 31930)]);
        assert!(ports.variables().is_empty());
    }

    #[test]
    fn settings_override_the_default_and_the_offsets() {
        let further = |settings, default| {
            Vec::from_iter(Ports::new(&spec(&settings), default).all()[4..].iter().map(|(_, port)| *port))
        };
        assert_eq!(further(json!({"strict_ports": "on"}), false), [22030, 22130]);
        assert!(further(json!({"strict_ports": "off"}), true).is_empty());
        assert_eq!(further(json!({"sentinel_port_offset": 5, "replica_port_offset": "0"}), true), [21935]);
    }

    #[test]
    fn a_service_follows_its_ready_pods_through_a_rollout() {
        let [lax, strict] = ["cluster", STRICT_CLUSTER].map(|name| {
            let node = json!({"name": "kvserver", "ports": [{"name": name, "containerPort": CLUSTER_PORT}]});
            typed::<Pod>(json!({"spec": {"containers": [node]}}))
        });
        let spec = spec(&json!({}));
        for (is_strict, without_pods) in [(false, REDIS), (true, STRICT_CLUSTER)] {
            let ports = Ports::new(&spec, is_strict);
            assert_eq!(ports.target(STRICT_CLUSTER, &[]), without_pods);
            assert_eq!(ports.target(STRICT_CLUSTER, &[&lax]), REDIS);
            assert_eq!(ports.target(STRICT_CLUSTER, &[&lax, &strict]), STRICT_CLUSTER);
        }
    }
}
