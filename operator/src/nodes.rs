//! Access to the nodes: `/readyz` and `/metrics` to observe them, `kvctl` to change them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::process::Command;

use crate::cluster::{Cluster, HTTP_PORT};
use crate::error::Error;

/// A node that takes longer for a page counts as silent.
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

/// The time of one `kvctl`. It is killed after twice that.
const KVCTL_TIMEOUT: Duration = Duration::from_secs(5);

/// The contents of the Secrets of a cluster.
pub struct Credentials {
    pub cluster_secret: Vec<u8>,
    pub password: Vec<u8>,
    /// The contents of [`Credentials::TLS_FILES`].
    pub tls: Option<[Vec<u8>; 3]>,
    /// The contents of the Secrets of `s3`, or their problem. The operator can look at the nodes
    /// without them.
    pub s3: Result<Vec<u8>, String>,
}

impl Credentials {
    /// The keys of the TLS Secret.
    pub const TLS_FILES: [&str; 3] = ["ca.crt", "tls.crt", "tls.key"];

    /// The flags with which `kvctl` logs in, if the files are in `directory`.
    pub fn flags(cluster: &Cluster<'_>, directory: &str) -> Vec<String> {
        let mut flags = vec![format!("--secret-file={directory}/cluster-secret")];
        if cluster.spec.tls.is_some() {
            let files = ["ca", "cert", "key"].into_iter().zip(Self::TLS_FILES);
            flags.extend(files.map(|(flag, file)| format!("--tls-{flag}={directory}/{file}")));
            flags.push(format!("--tls-name={}", cluster.tls_name()));
        }
        flags
    }
}

/// The way to the nodes of one cluster, during one pass.
pub struct Nodes<'a> {
    cluster: &'a Cluster<'a>,
    credentials: &'a Credentials,
    kvctl: &'a Path,
    directory: TempDir,
}

impl<'a> Nodes<'a> {
    /// Writes the credentials into a private directory, which is removed with the value.
    pub fn new(
        cluster: &'a Cluster<'a>,
        credentials: &'a Credentials,
        kvctl: &'a Path,
    ) -> Result<Self, Error> {
        use std::os::unix::fs::PermissionsExt as _;
        let directory =
            tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o700)).tempdir()?;
        std::fs::write(directory.path().join("cluster-secret"), &credentials.cluster_secret)?;
        for (name, contents) in Credentials::TLS_FILES.iter().zip(credentials.tls.iter().flatten()) {
            std::fs::write(directory.path().join(name), contents)?;
        }
        Ok(Nodes { cluster, credentials, kvctl, directory })
    }

    /// Returns the metrics of the node at `address`; `None` if it is silent or not ready.
    pub async fn metrics(&self, address: IpAddr) -> Result<Option<Metrics>, Error> {
        // The certificate has the name of the cluster, and the pod is reached without DNS.
        let host = self.cluster.tls_name();
        let mut client = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .timeout(HTTP_TIMEOUT)
            .resolve(&host, SocketAddr::new(address, HTTP_PORT));
        if let Some([authorities, ..]) = &self.credentials.tls {
            for authority in reqwest::Certificate::from_pem_bundle(authorities)? {
                client = client.add_root_certificate(authority);
            }
        }
        let (client, scheme) =
            (client.build()?, if self.credentials.tls.is_some() { "https" } else { "http" });
        let get = async |path: &str| {
            client
                .get(format!("{scheme}://{host}:{HTTP_PORT}{path}"))
                .send()
                .await?
                .error_for_status()?
                .text()
                .await
        };
        let page = async {
            get("/readyz").await?;
            get("/metrics").await
        };
        let page = page.await;
        Ok(page.inspect_err(|error| tracing::debug!(%address, ?error, "no metrics")).ok().map(Metrics))
    }

    /// Runs `kvctl --json` with the words of `command`, and returns what it prints.
    pub async fn kvctl<T: DeserializeOwned>(&self, endpoints: &str, command: &str) -> Result<T, Error> {
        let failure = |problem: String| Error::Kvctl { command: command.to_owned(), problem };
        let output = Command::new(self.kvctl)
            .args([
                "--json",
                &format!("--endpoints={endpoints}"),
                &format!("--timeout-ms={}", KVCTL_TIMEOUT.as_millis()),
            ])
            .args(Credentials::flags(self.cluster, &self.directory.path().to_string_lossy()))
            .args(command.split(' '))
            .kill_on_drop(true)
            .output();
        let output = tokio::time::timeout(2 * KVCTL_TIMEOUT, output).await;
        let output =
            output.map_err(|_| failure("timed out".to_owned()))?.map_err(|it| failure(it.to_string()))?;
        if output.status.success() {
            return serde_json::from_slice(&output.stdout).map_err(|error| failure(error.to_string()));
        }
        let answer: BTreeMap<String, serde_json::Value> =
            serde_json::from_slice(&output.stdout).unwrap_or_default();
        let printed =
            String::from_utf8_lossy(if output.stderr.is_empty() { &output.stdout } else { &output.stderr });
        Err(failure(answer.get("message").and_then(|it| it.as_str()).unwrap_or(printed.trim()).to_owned()))
    }
}

/// A page in the text format of Prometheus.
pub struct Metrics(String);

impl Metrics {
    /// The value of a metric without labels.
    pub fn value(&self, name: &str) -> Option<f64> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// The value of the only label of a metric.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.split('"').nth(1))
    }
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn a_metric_is_found_by_its_whole_name() {
        let page = "# HELP kv_keys Keys.\nkv_keys_total 9\nkv_keys 2.5\nkv_cluster_info{number=\"00ab\"} 1\n";
        let metrics = Metrics(page.to_owned());
        assert_eq!((metrics.value("kv_keys"), metrics.value("kv_key")), (Some(2.5), None));
        assert_eq!((metrics.label("kv_cluster_info"), metrics.label("kv_keys")), (Some("00ab"), None));
    }
}
