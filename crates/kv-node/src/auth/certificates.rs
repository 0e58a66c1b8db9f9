//! The certificates of a node: tried before it starts, reloaded, and shown in its metrics.
//!
//! Nodes trust the same CA, so a node that rejects its own certificate knows that its peers will.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fiber_rpc::tls::{ReloadStatus, ServerTls, TlsError};
use kv_config::{Config, NodeTls, Settings};
use kv_process::metrics::Text;

use crate::error::NodeError;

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
}

impl Certificates {
    /// # Errors
    /// The files of `resp_tls_port` cannot be used.
    pub fn new(tls: Option<NodeTls>, settings: &Settings) -> Result<Arc<Certificates>, NodeError> {
        Ok(Arc::new(Certificates { tls, resp: settings.resp_tls().map_err(refused)? }))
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

    /// When the first of the certificate chains in use expires, since 1970.
    pub(crate) fn certificate_expiry(&self) -> Option<Duration> {
        let first = self.statuses().filter_map(|it| it.expires).min()?;
        Some(first.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }

    /// Writes the metrics of the certificates. Without TLS they have no samples.
    pub(crate) fn write_certificates(&self, text: &mut Text<'_>) {
        let has_failed = self.statuses().next().map(|_| self.certificate_error().is_some());
        for (name, help, value) in [
            (
                "kv_tls_certificate_expiry_timestamp_seconds",
                "When the certificate chain in use expires, since 1970.",
                self.certificate_expiry().map(|expiry| expiry.as_secs()),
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
