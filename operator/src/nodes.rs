//! Access to the nodes: their HTTP pages to observe them, `kvctl` to change them.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use reqwest::StatusCode;
use serde::de::DeserializeOwned;
use tempfile::TempDir;
use tokio::process::Command;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::cluster::{Cluster, HTTP_PORT};
use crate::error::Error;
use crate::verdict::{NodeStatus, Verdict};

/// A node that takes longer for a page counts as silent.
const HTTP_TIMEOUT: Duration = Duration::from_secs(2);

/// The time for `/verdict`, for which a node waits for the others.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(5);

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

    /// The configuration of a client that trusts only the authorities of the cluster.
    pub fn client_tls(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        if let Some([authorities, ..]) = &self.tls {
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(authorities).flatten());
        }
        #[expect(deprecated, reason = "the client for Kubernetes uses ring, too")]
        let provider = tokio_rustls::rustls::crypto::ring::default_provider();
        ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("ring has the ciphers of these versions")
            .with_root_certificates(roots)
            .with_no_client_auth()
    }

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

    /// Asks the node at `address` for its state. The error says why it does not answer.
    pub async fn ask(&self, address: IpAddr) -> Result<Answer, String> {
        let client = self.client(address).map_err(describe)?;
        if self.page(&client, "/readyz", HTTP_TIMEOUT).await?.is_ok() {
            let page = self.page(&client, "/metrics", HTTP_TIMEOUT).await?;
            return Ok(Answer::Ready(Metrics(page.map_err(|code| format!("/metrics answers {code}"))?)));
        }
        let page = self.page(&client, "/status", HTTP_TIMEOUT).await?.unwrap_or_default();
        Ok(Answer::NotReady(serde_json::from_str(&page).unwrap_or_default()))
    }

    /// Returns the verdict of the node at `address`.
    pub async fn verdict(&self, address: IpAddr) -> Result<Verdict, String> {
        match self.page(&self.client(address).map_err(describe)?, "/verdict", VERDICT_TIMEOUT).await? {
            Ok(page) => serde_json::from_str(&page).map_err(|error| error.to_string()),
            Err(code) => Err(format!("/verdict answers {code}")),
        }
    }

    /// Returns a page, or the status with which the node has refused it.
    async fn page(
        &self,
        client: &reqwest::Client,
        path: &str,
        timeout: Duration,
    ) -> Result<Result<String, StatusCode>, String> {
        let scheme = if self.credentials.tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}:{HTTP_PORT}{path}", self.cluster.tls_name());
        let response = client.get(url).timeout(timeout).send().await.map_err(describe)?;
        let code = response.status();
        let text = response.text().await.map_err(describe)?;
        Ok(if code.is_success() { Ok(text) } else { Err(code) })
    }

    fn client(&self, address: IpAddr) -> reqwest::Result<reqwest::Client> {
        // The certificate has the name of the cluster, and the pod is reached without DNS.
        let host = self.cluster.tls_name();
        reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .resolve(&host, SocketAddr::new(address, HTTP_PORT))
            .tls_backend_preconfigured(self.credentials.client_tls())
            .build()
    }

    /// Runs `kvctl --json` with the words of `command`, and returns what it prints.
    pub async fn kvctl<T: DeserializeOwned>(&self, endpoints: &str, command: &str) -> Result<T, Error> {
        let failure = |problem: String| Error::Kvctl { command: command.to_owned(), problem };
        let output = Command::new(self.kvctl)
            .args([
                "--json",
                // The operator observes the result of each step itself.
                "--accept-warnings",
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

/// The innermost cause of a failed request.
fn describe(error: reqwest::Error) -> String {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

/// What a node says of itself.
pub enum Answer {
    Ready(Metrics),
    NotReady(NodeStatus),
}

/// A page in the text format of Prometheus.
pub struct Metrics(String);

impl Metrics {
    /// The series of a metric, each with the text of its labels.
    pub fn series(&self, name: &str) -> impl Iterator<Item = (&str, f64)> {
        self.0.lines().filter_map(move |line| {
            let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
            (labels.is_empty() || labels.starts_with('{')).then_some((labels, value.parse().ok()?))
        })
    }

    /// The sum of the series of a metric.
    pub fn value(&self, name: &str) -> Option<f64> {
        self.series(name).map(|(_, value)| value).reduce(|sum, value| sum + value)
    }

    /// The value of a label in the first series of a metric.
    pub fn label(&self, name: &str, label: &str) -> Option<&str> {
        let mut labels = self.series(name).next()?.0.split(['{', ',']);
        labels.find_map(|it| it.strip_prefix(label)?.strip_prefix("=\"")?.split('"').next())
    }
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn a_metric_is_found_by_its_whole_name() {
        let page = "# HELP kv_keys Keys.\nkv_keys_total 9\nkv_keys 2.5\nkv_cluster_info{shard=\"0\",number=\"00ab\"} 1\n";
        let metrics = Metrics(page.to_owned());
        assert_eq!((metrics.value("kv_keys"), metrics.value("kv_key")), (Some(2.5), None));
        assert_eq!(
            (metrics.label("kv_cluster_info", "number"), metrics.label("kv_keys", "number")),
            (Some("00ab"), None)
        );
    }
}
