//! The parts of the CRD that cannot be derived: quantities, and the pod template with its rules.
//!
//! `podTemplate` has the schema of Kubernetes without its descriptions, so that the CRD fits into
//! the annotation of `kubectl apply`. No CRD type allows both `0.5` and `500m`, so `cpu` has no
//! type, and the operator checks it.

use k8s_openapi::api::core::v1::{PodTemplateSpec, ResourceRequirements};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};

const QUANTITY: &str = r"^\+?([0-9]+(\.[0-9]*)?|\.[0-9]+)([numkMGTPE]|[KMGTPE]i|[eE][-+]?[0-9]+)?$";

/// The schema of `resources`.
pub fn resources(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = generator.subschema_for::<ResourceRequirements>().to_value();
    simplify(&mut schema);
    let amount = |path: &str| format!("(type({path}) == int ? quantity('0').add({path}) : quantity({path}))");
    let is_size = format!(
        "(type(self) == int || isQuantity(self)) && (self == 0 || self == '0' || !{}.isLessThan(quantity('1M')))",
        amount("self")
    );
    let rule =
        rule(&is_size, "write memory as 512Mi or 1Gi: GB is no unit, and m means thousandths of a byte");
    for side in ["requests", "limits"] {
        schema["properties"][side]["properties"]["memory"] =
            json!({"x-kubernetes-int-or-string": true, "x-kubernetes-validations": [rule]});
    }
    let fits = format!(
        "!has(self.requests) || !has(self.requests.memory) || !has(self.limits) || !has(self.limits.memory) \
         || !{}.isGreaterThan({})",
        amount("self.requests.memory"),
        amount("self.limits.memory")
    );
    add_rule(&mut schema, &fits, "requests.memory must not exceed limits.memory");
    schema.try_into().expect("it is an object")
}

/// The rule for the spec that `max_memory` is not above the memory limit. A resource that has
/// broken it since before the rule existed can still be changed in its other fields.
pub fn max_memory_fits() -> String {
    let (size, limit) = ("settings['max_memory']", "resources.limits.memory");
    let unit = format!(
        "self.{size}.matches('[Gg]') ? 1073741824.0 : self.{size}.matches('[Mm]') ? 1048576.0 \
         : self.{size}.matches('[Kk]') ? 1024.0 : 1.0"
    );
    let bytes = format!(
        "type(self.{size}) == int ? double(self.{size}) : !self.{size}.matches('^[0-9]') ? 0.0 \
         : double(self.{size}.find('^[0-9]+')) * ({unit})"
    );
    let most = format!(
        "type(self.{limit}) == int ? double(self.{limit}) : quantity(self.{limit}).asApproximateFloat()"
    );
    let has_both = |spec: &str| {
        format!("'max_memory' in {spec}.settings && has({spec}.resources.limits) && has({spec}.{limit})")
    };
    format!(
        "!({}) || ({bytes}) <= ({most}) || oldSelf.hasValue() && {} \
         && oldSelf.value().{size} == self.{size} && oldSelf.value().{limit} == self.{limit}",
        has_both("self"),
        has_both("oldSelf.value()")
    )
}

/// The schema of `podTemplate`: that of Kubernetes, and rules that refuse what the operator owns.
///
/// The API server accepts a rule only if the lists that it reads have a maximum length.
pub fn pod_template(generator: &mut SchemaGenerator) -> Schema {
    let mut schema = generator.subschema_for::<PodTemplateSpec>().to_value();
    simplify(&mut schema);
    let mut entries =
        json!({"type": "object", "maxProperties": 64, "additionalProperties": {"type": "string"}});
    add_rule(
        &mut entries,
        "self.all(key, !key.startsWith('moon.internal/') && !(key in ['app.kubernetes.io/name', \
         'app.kubernetes.io/instance', 'app.kubernetes.io/managed-by']))",
        "the operator sets moon.internal/*, and name, instance and managed-by of app.kubernetes.io",
    );
    schema["properties"]["metadata"] =
        json!({"type": "object", "properties": {"labels": entries, "annotations": entries}});

    let pod = &mut schema["properties"]["spec"];
    pod["required"] = json!([]);
    pod["properties"]["ephemeralContainers"] = json!({"type": "array", "items": {"type": "object"}});
    for field in ["restartPolicy", "hostname", "subdomain", "activeDeadlineSeconds", "ephemeralContainers"] {
        add_rule(pod, &format!("!has(self.{field})"), &format!("the operator owns {field}"));
    }
    add_rule(
        pod,
        "!has(self.hostNetwork) || !self.hostNetwork",
        "hostNetwork: all nodes have the same ports",
    );
    let lists = &mut pod["properties"];
    add_rule(
        items(&mut lists["volumes"], 64),
        "!(self.name in ['data', 'conf', 'secrets', 'backups', 's3-ca', 'moon-tmp'])",
        "the operator owns the volumes data, conf, secrets, backups, s3-ca and moon-tmp",
    );
    add_rule(
        items(&mut lists["initContainers"], 16),
        "!(self.name in ['kvserver', 'kvctl'])",
        "kvserver and kvctl belong in containers",
    );
    restrict_own_containers(items(&mut lists["containers"], 16));
    schema["nullable"] = json!(true);
    schema.try_into().expect("it is an object")
}

fn restrict_own_containers(container: &mut Value) {
    for list in ["env", "volumeMounts", "ports"] {
        items(&mut container["properties"][list], 128);
    }
    add_rule(
        container,
        "self.name in ['kvserver', 'kvctl'] || has(self.image)",
        "a sidecar needs an image; the operator's containers are kvserver and kvctl",
    );
    add_rule(
        container,
        "self.name != 'kvserver' || !has(self.resources)",
        "set the resources of kvserver in spec.resources",
    );
    let mut own = |rule: &str, message: &str| {
        add_rule(container, &format!("!(self.name in ['kvserver', 'kvctl']) || {rule}"), message);
    };
    own("!has(self.image)", "set the image of kvserver and kvctl in spec.image");
    own("!has(self.command) && !has(self.args)", "the operator owns command and args: use spec.settings");
    own("!has(self.lifecycle) && !has(self.restartPolicy)", "the operator owns lifecycle and restartPolicy");
    own(
        "!has(self.env) || self.env.all(it, !(it.name in ['NODE', 'START']) && !it.name.startsWith('KVSERVER_'))",
        "the operator owns the variables NODE, START and KVSERVER_*: use spec.settings",
    );
    own(
        "!has(self.volumeMounts) \
         || self.volumeMounts.all(it, !(it.mountPath in ['/data', '/etc/kvserver', '/secrets', '/backups', '/s3']))",
        "the operator owns the mounts /data, /etc/kvserver, /secrets, /backups and /s3",
    );
    own(
        "!has(self.ports) || self.ports.all(it, !has(it.name) \
         || !(it.name in ['rpc', 'redis', 'http', 'cluster', 'redis-cluster', 'redis-sentinel', 'redis-replica']))",
        "the operator owns the ports rpc, redis, http, cluster, redis-cluster, redis-sentinel and redis-replica",
    );
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let requests = ["httpGet", "exec", "tcpSocket", "grpc"].map(|it| format!("!has(self.{probe}.{it})"));
        own(
            &format!("!has(self.{probe}) || {}", requests.join(" && ")),
            &format!("the operator owns the request of {probe}: only its times can change"),
        );
    }
}

/// Removes the descriptions, and lets the amounts of resources be fractions.
///
/// `kubectl apply` copies the CRD into an annotation, which has room for 256 KiB.
fn simplify(schema: &mut Value) {
    let Some(fields) = schema.as_object_mut() else { return };
    fields.retain(|name, value| !(name == "description" && value.is_string()));
    for (name, value) in fields {
        match name.as_str() {
            "requests" | "limits" => *value = amounts(),
            _ => simplify(value),
        }
    }
}

/// No type of a CRD has both `0.5` and `500m`, so `cpu` has none, and rules cannot read it.
fn amounts() -> Value {
    let untyped = json!({"x-kubernetes-preserve-unknown-fields": true, "pattern": QUANTITY, "minimum": 0});
    json!({
        "type": "object",
        "x-kubernetes-preserve-unknown-fields": true,
        "properties": {"cpu": untyped, "memory": untyped},
    })
}

/// Limits the length of a list, and returns the schema of its items.
fn items(list: &mut Value, most: u32) -> &mut Value {
    list["maxItems"] = json!(most);
    &mut list["items"]
}

fn rule(rule: &str, message: &str) -> Value {
    json!({"rule": rule, "message": message})
}

fn add_rule(schema: &mut Value, condition: &str, message: &str) {
    match &mut schema["x-kubernetes-validations"] {
        Value::Array(rules) => rules.push(rule(condition, message)),
        none => *none = json!([rule(condition, message)]),
    }
}

#[cfg(test)]
mod tests {
    use kube::CustomResourceExt as _;

    use crate::resource::MoonCluster;

    #[test]
    fn the_crd_fits_twice_into_the_annotation_of_kubectl_apply() {
        let bytes = serde_json::to_string(&MoonCluster::crd()).expect("it is JSON").len();
        assert!(bytes < 128 << 10, "{bytes}");
    }
}
