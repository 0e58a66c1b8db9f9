//! Merges `podTemplate` over the operator's own pods. The rules in `schema` have refused what the
//! operator owns.

use serde_json::{Value, json};

/// The container of a node.
pub const NODE_CONTAINER: &str = "kvserver";
/// The entry of `podTemplate` for the containers of Jobs.
const JOB_CONTAINER: &str = "kvctl";

/// What the containers of Jobs take over from the entry of the node's container.
const SHARED_FIELDS: [&str; 5] = ["env", "envFrom", "volumeMounts", "securityContext", "imagePullPolicy"];

/// Extends the pod template of a node.
pub fn extend_node(template: &mut Value, user: &Value) {
    let mut user = user.clone();
    retain(&mut user, "/spec/containers", |container| container["name"] != JOB_CONTAINER);
    merge(template, &user, "");
}

/// Extends the pod template of a Job.
pub fn extend_job(template: &mut Value, user: &Value) {
    let entry = |name: &str| list(&user["spec"]["containers"]).iter().find(|it| it["name"] == name);
    let mut patch = json!({});
    if let Some(node) = entry(NODE_CONTAINER) {
        patch = SHARED_FIELDS.into_iter().map(|field| (field, node[field].clone())).collect();
    }
    let volumes = [list(&template["spec"]["volumes"]), list(&user["spec"]["volumes"])].concat();
    let exists = |mount: &Value| volumes.iter().any(|volume| volume["name"] == mount["name"]);
    retain(&mut patch, "/volumeMounts", exists);
    merge(&mut patch, entry(JOB_CONTAINER).unwrap_or(&Value::Null), "");
    patch["name"] = Value::Null;
    for kind in ["initContainers", "containers"] {
        for container in template["spec"][kind].as_array_mut().into_iter().flatten() {
            merge(container, &patch, "");
        }
    }

    let mut user = user.clone();
    // A sidecar would keep the Job from ending, and rules that keep nodes apart may leave it no
    // machine.
    for path in ["/spec/containers", "/spec/topologySpreadConstraints", "/spec/affinity/podAntiAffinity"] {
        user.pointer_mut(path).map(Value::take);
    }
    retain(&mut user, "/spec/initContainers", |it| list(&it["volumeMounts"]).iter().all(exists));
    // The user's init containers prepare the pod, so they run before the operator's.
    let own = template["spec"]["initContainers"].take();
    merge(template, &user, "");
    merge(&mut template["spec"]["initContainers"], &own, "initContainers");
}

/// Merges `user` into `own`. Both are the value of `field`.
fn merge(own: &mut Value, user: &Value, field: &str) {
    match (own, user) {
        (_, Value::Null) => {}
        (Value::Object(own), Value::Object(user)) => {
            for (field, value) in user.iter().filter(|(_, value)| !value.is_null()) {
                merge(own.entry(field).or_insert(Value::Null), value, field);
            }
        }
        (Value::Array(own), Value::Array(user)) => merge_list(own, user, field),
        (own, _) => *own = user.clone(),
    }
}

fn merge_list(own: &mut Vec<Value>, user: &[Value], field: &str) {
    let key = match field {
        "containers" | "initContainers" | "env" | "volumes" | "ports" | "imagePullSecrets" => "name",
        "volumeMounts" => "mountPath",
        "topologySpreadConstraints" => "topologyKey",
        "tolerations" | "envFrom" => return own.extend_from_slice(user),
        _ => return user.clone_into(own),
    };
    let count = own.len();
    for item in user {
        match own[..count].iter_mut().find(|it| it[key] == item[key]) {
            // A variable or a mount has one source, so two cannot be combined.
            Some(known) if matches!(field, "env" | "volumeMounts") => *known = item.clone(),
            Some(known) => merge(known, item, ""),
            None => own.push(item.clone()),
        }
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn retain(value: &mut Value, path: &str, keep: impl FnMut(&Value) -> bool) {
    if let Some(Value::Array(items)) = value.pointer_mut(path) {
        items.retain(keep);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user() -> Value {
        json!({"metadata": {"labels": {"team": "shop"}}, "spec": {
            "securityContext": {"runAsUser": 1000},
            "tolerations": [{"key": "b"}],
            "affinity": {"podAntiAffinity": {}},
            "initContainers": [{"name": "chown", "volumeMounts": [{"name": "data"}]}, {"name": "login"}],
            "containers": [
                {"name": "sidecar"},
                {"name": "kvserver", "env": [{"name": "A", "value": "1"}], "livenessProbe": {"periodSeconds": 9}},
                {"name": "kvctl", "resources": {"limits": {"memory": "2Gi"}}},
            ],
        }})
    }

    #[test]
    fn a_node_keeps_its_own_fields_and_gets_the_sidecars() {
        let mut template = json!({"metadata": {"labels": {"own": "x"}}, "spec": {
            "securityContext": {"runAsUser": 65532, "runAsNonRoot": true},
            "tolerations": [{"key": "a"}],
            "containers": [{"name": "kvserver", "env": [{"name": "NODE"}, {"name": "A", "valueFrom": {}}]}],
        }});
        extend_node(&mut template, &user());
        assert_eq!(template["metadata"]["labels"], json!({"own": "x", "team": "shop"}));
        let pod = &template["spec"];
        assert_eq!(pod["securityContext"], json!({"runAsUser": 1000, "runAsNonRoot": true}));
        assert_eq!(pod["tolerations"], json!([{"key": "a"}, {"key": "b"}]));
        let env = json!([{"name": "NODE"}, {"name": "A", "value": "1"}]);
        let node = json!({"name": "kvserver", "env": env, "livenessProbe": {"periodSeconds": 9}});
        assert_eq!(pod["containers"], json!([node, {"name": "sidecar"}]));
    }

    #[test]
    fn a_job_gets_nothing_that_keeps_it_from_starting_or_ending() {
        let own = |name| json!({"name": name, "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}});
        let mut template =
            json!({"spec": {"initContainers": [own("file-0")], "containers": [own("file-1")]}});
        extend_job(&mut template, &user());
        let resources = json!({"limits": {"cpu": "1", "memory": "2Gi"}});
        let merged =
            |name| json!({"name": name, "resources": resources, "env": [{"name": "A", "value": "1"}]});
        assert_eq!(template["spec"]["initContainers"], json!([{"name": "login"}, merged("file-0")]));
        assert_eq!(template["spec"]["containers"], json!([merged("file-1")]));
        assert!(template["spec"]["affinity"]["podAntiAffinity"].is_null());
        assert_eq!(template["metadata"]["labels"]["team"], "shop");
    }
}
