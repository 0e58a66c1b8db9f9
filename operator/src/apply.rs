//! Makes the Kubernetes objects match the spec and the record. Nothing here stops a pod that the
//! record still has, so no order is needed beyond that of one pass.

use std::collections::BTreeMap;
use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt as _};
use moon_plan::{Phase, Record};
use ring::rand::{SystemRandom, generate};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::{Cluster, MANAGER, NUMBER, RESTORING, SERVING, SOURCE, STRICT_PORTS, hex, shard_of};
use crate::error::Error;
use crate::nodes::Credentials;
use crate::objects::{self, typed};
use crate::resource::MoonCluster;
use crate::{pod, quantity};

/// What the operator has applied, so that it writes only objects that have changed since.
#[derive(Default)]
pub struct Applied {
    /// Whether the StatefulSets were applied without their new pod templates.
    keeps_templates: bool,
    /// The contents and the resulting version of each object, by kind and name.
    objects: BTreeMap<String, (Value, Option<String>)>,
    /// The versions of the existing objects, by kind and name. Each pass lists them again.
    versions: BTreeMap<String, BTreeMap<String, Option<String>>>,
}

/// Reads the Secrets. Creates that of the operator if no pod depends on an earlier one.
pub async fn credentials(cluster: &Cluster<'_>) -> Result<Credentials, Error> {
    let (secrets, name) = (cluster.api::<Secret>(), cluster.credentials_name());
    let read = async |name: &str| read_secret(cluster, name).await;
    let generated = match secrets.get_opt(&name).await? {
        Some(secret) => secret,
        None if cluster.api::<Pod>().list(&cluster.of_shards()).await?.items.is_empty() => {
            let random = || {
                hex(&generate::<[u8; 24]>(&SystemRandom::new()).expect("the kernel has randomness").expose())
            };
            // It has no owner: like the volumes, it outlives the resource.
            let secret = json!({
                "metadata": {"name": name, "labels": cluster.labels()},
                "stringData": {"password": random(), "cluster-secret": random()},
            });
            secrets.create(&PostParams::default(), &typed(secret)).await?
        }
        None => {
            return Err(Error::Invalid(format!(
                "the Secret {name} is gone: restore it, or make new credentials: kubectl create -n {} secret \
                 generic {name} --from-literal=password=$(openssl rand -hex 24) \
                 --from-literal=cluster-secret=$(openssl rand -hex 24)",
                cluster.namespace
            )));
        }
    };
    let password = match &cluster.spec.password_secret {
        Some(name) => entry(&read(name).await?, "password")?,
        None => entry(&generated, "password")?,
    };
    let mut tls = None;
    if let Some(wanted) = &cluster.spec.tls {
        let secret = read(&wanted.secret).await?;
        let [authority, certificate, key] = Credentials::TLS_FILES.map(|key| entry(&secret, key));
        tls = Some([authority?, certificate?, key?]);
    }
    let s3 = match s3_secrets(cluster).await {
        Err(Error::Invalid(problem)) => Err(format!("s3: {problem}")),
        contents => Ok(contents?),
    };
    Ok(Credentials { cluster_secret: entry(&generated, "cluster-secret")?, password, tls, s3 })
}

/// The values in the Secrets of `s3`, one after the other.
async fn s3_secrets(cluster: &Cluster<'_>) -> Result<Vec<u8>, Error> {
    let mut contents = Vec::new();
    let Some(s3) = &cluster.spec.s3 else { return Ok(contents) };
    if let Some(name) = &s3.credentials_secret {
        let secret = read_secret(cluster, name).await?;
        let [id, key, token] = pod::S3_VARIABLES.map(|key| entry(&secret, key));
        contents.extend([id?, key?, token.unwrap_or_default()].concat());
    }
    if let Some(name) = &s3.ca_secret {
        contents.extend(entry(&read_secret(cluster, name).await?, "ca.crt")?);
    }
    Ok(contents)
}

/// Reads a Secret that must exist.
pub async fn read_secret(cluster: &Cluster<'_>, name: &str) -> Result<Secret, Error> {
    let secret = cluster.api::<Secret>().get_opt(name).await?;
    secret.ok_or_else(|| Error::Invalid(format!("the Secret {name} does not exist")))
}

/// Returns a value of a Secret that must not be empty.
pub fn entry(secret: &Secret, key: &str) -> Result<Vec<u8>, Error> {
    let value = secret.data.as_ref().and_then(|data| data.get(key)).filter(|value| !value.0.is_empty());
    let missing = || Error::Invalid(format!("the Secret {} has no key {key}", secret.name_any()));
    value.map(|value| value.0.clone()).ok_or_else(missing)
}

/// Applies the services and the objects of each shard, and labels the pods that serve. With
/// `keeps_templates`, existing StatefulSets keep their pod templates.
pub async fn objects(
    cluster: &Cluster<'_>,
    credentials: &Credentials,
    record: &Record,
    ready_pods: &[&Pod],
    keeps_templates: bool,
    applied: &mut Applied,
) -> Result<(), Error> {
    if keeps_templates != applied.keeps_templates {
        *applied = Applied { keeps_templates, ..Applied::default() };
    }
    let keep = if keeps_templates { keep_all_templates } else { keep_claim_templates };
    note_on_claims(cluster, record).await?;
    applied.versions.clear();
    applied.apply(cluster, objects::nodes_service(cluster), |_, _| {}).await?;
    for service in objects::client_services(cluster, ready_pods) {
        applied.apply(cluster, service, |_, _| {}).await?;
    }
    cluster.spec.check()?;
    credentials.s3.as_ref().map_err(|problem| Error::Invalid(problem.clone()))?;
    for (&id, entry) in record.shards.iter().filter(|(_, entry)| entry.phase != Phase::Removed) {
        // First, so that a new pod finds its node in the conf file.
        applied.apply(cluster, objects::config_map(cluster, id, entry), |_, _| {}).await?;
        let template = pod::template(cluster, credentials, id, record.serves(id));
        applied.apply(cluster, objects::stateful_set(cluster, id, entry, &template), keep).await?;
        applied.apply(cluster, objects::disruption_budget(cluster, id), |_, _| {}).await?;
    }
    let pods = cluster.api::<Pod>();
    for pod in pods.list_metadata(&cluster.of_shards()).await? {
        let serves = shard_of(&pod).is_some_and(|id| record.serves(id)).to_string();
        if pod.labels().get(SERVING) != Some(&serves) {
            let patch = Patch::Merge(json!({"metadata": {"labels": {SERVING: serves}}}));
            pods.patch(&pod.name_any(), &PatchParams::default(), &patch).await?;
        }
    }
    Ok(())
}

/// Notes the cluster numbers and the restore on the claims, before any client writes. A later
/// resource of the same name then knows that it must not found these shards, which backup they
/// have, whether that is complete, and whether their clients expect strict ports.
async fn note_on_claims(cluster: &Cluster<'_>, record: &Record) -> Result<(), Error> {
    let claims = cluster.api::<PersistentVolumeClaim>();
    let restoring = record.is_restoring.then_some("true");
    let strict = cluster.has_strict_ports_by_default.then_some("true");
    for claim in claims.list_metadata(&cluster.of_shards()).await? {
        let number = shard_of(&claim).and_then(|id| record.shards.get(&id)?.number.as_deref());
        let noted = |key| claim.annotations().get(key).map(String::as_str);
        let source = record.filled_by.as_deref();
        if number.is_some()
            && [NUMBER, RESTORING, SOURCE, STRICT_PORTS].map(noted) != [number, restoring, source, strict]
        {
            // A null removes the annotation.
            let notes = json!({NUMBER: number, RESTORING: restoring, SOURCE: source, STRICT_PORTS: strict});
            let patch = Patch::Merge(json!({"metadata": {"annotations": notes}}));
            claims.patch(&claim.name_any(), &PatchParams::default(), &patch).await?;
        }
    }
    Ok(())
}

fn keep_all_templates(wanted: &mut StatefulSet, existing: StatefulSet) {
    if let Some((wanted, existing)) = wanted.spec.as_mut().zip(existing.spec.as_ref()) {
        wanted.template = existing.template.clone();
    }
    keep_claim_templates(wanted, existing);
}

/// Keeps the existing PVC templates, which are immutable. [`grow_volumes`] changes the claims
/// instead.
fn keep_claim_templates(wanted: &mut StatefulSet, existing: StatefulSet) {
    if let Some((wanted, existing)) = wanted.spec.as_mut().zip(existing.spec) {
        wanted.volume_claim_templates = existing.volume_claim_templates;
    }
}

/// Raises the request of each bound claim that is smaller than the spec says.
pub async fn grow_volumes(cluster: &Cluster<'_>, record: &Record) -> Result<(), Error> {
    let (claims, size) = (cluster.api::<PersistentVolumeClaim>(), &cluster.spec.storage.size);
    let requested = |claim: &PersistentVolumeClaim| {
        claim.status.as_ref()?.phase.as_ref().filter(|phase| *phase == "Bound")?;
        record.shards.get(&shard_of(claim)?).filter(|entry| entry.phase.is_formed())?;
        quantity::bytes(&claim.spec.as_ref()?.resources.as_ref()?.requests.as_ref()?.get("storage")?.0)
    };
    for claim in claims.list(&cluster.of_shards()).await? {
        if requested(&claim).is_some_and(|bytes| Some(bytes) < quantity::bytes(size)) {
            let patch = Patch::Merge(json!({"spec": {"resources": {"requests": {"storage": size}}}}));
            claims.patch(&claim.name_any(), &PatchParams::default(), &patch).await?;
            cluster.publish("Normal", "GrowVolume", &format!("growing {} to {size}", claim.name_any())).await;
        }
    }
    Ok(())
}

impl Applied {
    /// Applies an object, unless it is as it was applied. `merge` takes over parts of an existing
    /// one.
    async fn apply<K>(
        &mut self,
        cluster: &Cluster<'_>,
        mut object: K,
        merge: fn(&mut K, K),
    ) -> Result<(), Error>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        let (api, name, contents) = (cluster.api::<K>(), object.name_any(), json!(object));
        let kind = K::kind(&()).into_owned();
        let key = format!("{kind} {name}");
        if !self.versions.contains_key(&kind) {
            let all = api.list_metadata(&ListParams::default().labels(&cluster.selector_of_all())).await?;
            self.versions
                .insert(kind.clone(), all.iter().map(|it| (it.name_any(), it.resource_version())).collect());
        }
        let version = self.versions[&kind].get(&name);
        if self.objects.get(&key).is_some_and(|known| known.0 == contents && Some(&known.1) == version) {
            return Ok(());
        }
        match api.get_opt(&name).await? {
            Some(existing) if cluster.has_made(&existing) => merge(&mut object, existing),
            Some(_) => {
                return Err(Error::Invalid(format!("the {key} exists, and belongs to something else")));
            }
            None => {}
        }
        // `kubectl delete --cascade=orphan` takes the owner off the objects. If a pass that began
        // before that put it back, Kubernetes would delete them.
        let owner = cluster.api::<MoonCluster>().get_metadata_opt(&cluster.name).await?;
        if owner
            .is_none_or(|it| it.uid() != cluster.resource.uid() || it.metadata.deletion_timestamp.is_some())
        {
            return Err(Error::Invalid("the resource is being deleted".to_owned()));
        }
        let stored = api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(object)).await?;
        self.objects.insert(key, (contents, stored.resource_version()));
        Ok(())
    }
}
