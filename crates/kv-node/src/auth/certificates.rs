//! The certificates of a node: tried before it starts, reloaded, and shown in its metrics.
//!
//! Nodes trust the same CA, so a node that rejects its own certificate knows that its peers will.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;

use fiber_rpc::tls::{ReloadStatus, ServerTls, TlsError};
use kv_config::{Config, NodeTls};
use kv_process::metrics::Text;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::Member;

use crate::error::NodeError;
use crate::verdict::CertificateFacts;

/// Loads the certificates of node `id`, and refuses those with which no cluster forms.
pub fn load(config: &Config, id: u64) -> Result<Option<NodeTls>, NodeError> {
    let tls = config.node_tls(id).map_err(refused)?;
    match tls.as_ref().and_then(flaw) {
        None => {}
        // Redis clients may accept what peers would not, such as a self-signed certificate.
        Some(flaw) if config.nodes.len() == 1 => {
            tracing::warn!(
                target: "kvserver::auth::certificates",
                %flaw,
                "kvctl and other nodes cannot connect with this certificate"
            );
        }
        Some(flaw) => return Err(refused(flaw)),
    }
    Ok(tls)
}

/// Refuses certificates that work for no node of `config`. Returns a remark for each node for which
/// they do not: without `tls_name`, each machine may have files of its own.
///
/// # Errors
/// A file cannot be used, or peers would reject the certificate.
pub fn check_certificates(config: &Config) -> Result<Vec<String>, NodeError> {
    config.settings.resp_tls().map_err(refused)?;
    let mut flaws = Vec::new();
    for id in config.nodes.keys() {
        let tls = config.node_tls(*id).map_err(refused)?;
        flaws.extend(tls.as_ref().and_then(flaw).map(|flaw| (id, flaw)));
    }
    if flaws.len() == config.nodes.len() {
        return Err(refused(flaws.swap_remove(0).1));
    }
    Ok(flaws.iter().map(|(id, flaw)| format!("node {id} needs a certificate of its own; {flaw}")).collect())
}

/// Returns warnings on certificates with which the nodes start, but that clients reject now or
/// soon.
///
/// # Errors
/// A file cannot be used, or a certificate has expired, also that of a CA.
pub fn certificate_warnings(config: &Config) -> Result<Vec<String>, NodeError> {
    let mut warnings = Vec::new();
    for id in config.nodes.keys().copied() {
        let tls = config.node_tls(id).map_err(refused)?;
        // These are the files of another machine.
        if tls.as_ref().and_then(flaw).is_some() {
            continue;
        }
        let facts = Certificates::new(tls, config, id)?.facts();
        let expiry = match facts.expiry_warning(unix_time().as_millis() as u64) {
            Some((text, true)) => {
                return Err(NodeError::System { action: "set up TLS", source: io::Error::other(text) });
            }
            expiry => expiry.map(|(text, _)| text),
        };
        warnings.extend(expiry.filter(|text| !warnings.contains(text)));
        warnings.extend(facts.address_remark(id));
    }
    Ok(warnings)
}

fn flaw(tls: &NodeTls) -> Option<TlsError> {
    tls.rpc.status().flaw
}

fn refused(error: TlsError) -> NodeError {
    NodeError::System { action: "set up TLS", source: io::Error::new(io::ErrorKind::InvalidInput, error) }
}

pub struct Certificates {
    /// `None` without TLS.
    tls: Option<NodeTls>,
    /// The certificate of `resp_tls_port`.
    pub resp: Option<ServerTls>,
    /// The names and addresses at which clients find the listeners with TLS.
    hosts: BTreeSet<String>,
}

impl Certificates {
    /// # Errors
    /// The files of `resp_tls_port` cannot be used.
    pub fn new(tls: Option<NodeTls>, config: &Config, id: u64) -> Result<Arc<Certificates>, NodeError> {
        let Member { resp, http, .. } = config.member(id).expect("the configuration has the node");
        let addresses = [resp].into_iter().chain(tls.is_some().then_some(http));
        let hosts = addresses.filter_map(|address| Some(address.rsplit_once(':')?.0.replace(['[', ']'], "")));
        let hosts = hosts.filter(|host| !host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())).collect();
        Ok(Arc::new(Certificates { tls, resp: config.settings.resp_tls().map_err(refused)?, hosts }))
    }

    /// Reads the files again, and logs why if the old ones stay in use.
    pub fn reload_certificates(&self) {
        let own = self.tls.iter().flat_map(|it| [it.clients.reload(), it.rpc.reload(), it.peers.reload()]);
        if let Some(error) = own.chain(self.resp.as_ref().map(ServerTls::reload)).find_map(Result::err) {
            tracing::error!(
                target: "kvserver::auth::certificates",
                %error,
                "cannot reload the certificates; the old ones stay in use"
            );
        }
    }

    fn statuses(&self) -> impl Iterator<Item = ReloadStatus> {
        let own = self.tls.iter().flat_map(|it| [it.clients.status(), it.rpc.status(), it.peers.status()]);
        own.chain(self.resp.as_ref().map(ServerTls::status))
    }

    /// Why the files cannot be used, if they have changed.
    pub fn certificate_error(&self) -> Option<String> {
        self.statuses().find_map(|it| Some(it.error?.to_string()))
    }

    /// What the verdict needs to know about the certificates in use.
    pub(crate) fn facts(&self) -> CertificateFacts {
        let Some(first) = self.statuses().filter_map(|it| it.first_expiry).min_by_key(|it| it.time) else {
            return CertificateFacts::default();
        };
        let kind = if first.is_ca { "CA certificate" } else { "certificate" };
        let name = first.common_name.map(|name| format!(" {name:?}")).unwrap_or_default();
        let expiry = first.time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let for_clients = self.tls.as_ref().map(|tls| &tls.clients).or(self.resp.as_ref());
        let identity = for_clients.and_then(|tls| tls.status().identity);
        let is_missing = |host: &&String| identity.as_ref().is_some_and(|it| !it.is_valid_for(host));
        CertificateFacts {
            expiry_ms: Some(expiry.as_millis() as u64),
            expiring: Some(format!("the {kind}{name} in {}", first.origin)),
            missing_hosts: self.hosts.iter().filter(is_missing).cloned().collect(),
        }
    }

    /// Writes the metrics of the certificates. Without TLS they have no samples.
    pub(crate) fn write_certificates(&self, text: &mut Text<'_>) {
        let has_failed = self.statuses().next().map(|_| self.certificate_error().is_some());
        let facts = self.facts();
        for (name, help, value) in [
            (
                "kv_tls_missing_addresses",
                "Addresses of this node for clients that its certificate lacks.",
                has_failed.map(|_| facts.missing_hosts.len() as u64),
            ),
            (
                "kv_tls_certificate_expiry_timestamp_seconds",
                "When the first certificate in use expires, with those of the CAs, since 1970.",
                facts.expiry_ms.map(|expiry_ms| expiry_ms / 1000),
            ),
            (
                "kv_tls_reload_failed",
                "1 if the TLS files have changed and cannot be used.",
                has_failed.map(u64::from),
            ),
        ] {
            match value {
                Some(value) => text.gauge(name, help, value),
                None => text.family(name, help, "gauge"),
            }
        }
    }
}
