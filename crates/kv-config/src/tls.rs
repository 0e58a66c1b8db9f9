//! The keys `tls_*`: the certificate of a node, and the CA certificates that it trusts. And
//! the keys `resp_tls_*`: TLS for Redis clients only.

use std::path::{Path, PathBuf};

use fiber_rpc::tls::{ClientAuth, ClientTls, ClientTlsBuilder, ServerTls, ServerTlsBuilder, TlsError, Trial};

use crate::modes::TlsClients;
use crate::{Config, Settings};

/// TLS for the listeners and the connections of a node.
#[derive(Clone, Debug)]
pub struct NodeTls {
    /// For Redis and HTTP clients.
    pub clients: ServerTls,
    /// For other nodes and clerks.
    pub rpc: ServerTls,
    /// For connections to other nodes.
    pub peers: ClientTls,
}

impl Settings {
    /// Whether the nodes speak TLS.
    pub fn has_tls(&self) -> bool {
        self.tls_cert.is_some()
    }

    /// Reads the certificates of a node. Nothing without TLS.
    ///
    /// # Errors
    /// A file is missing or unusable.
    pub fn node_tls(&self) -> Result<Option<NodeTls>, TlsError> {
        self.tried_node_tls(None)
    }

    fn tried_node_tls(&self, trial: Option<Trial>) -> Result<Option<NodeTls>, TlsError> {
        let (Some(cert), Some(key), Some(ca)) = (&self.tls_cert, &self.tls_key, &self.tls_ca) else {
            return Ok(None);
        };
        let server = |protocols: Option<&[&str]>, clients: Option<&PathBuf>| {
            let mut builder = ServerTls::builder().identity_files(cert, key);
            if let Some(protocols) = protocols {
                builder = builder.protocols(protocols);
            }
            if let Some(clients) = clients {
                builder = builder.client_root_file(clients);
            }
            trial.iter().cloned().fold(builder, ServerTlsBuilder::trial).build()
        };
        let peers = trial.iter().cloned().fold(self.client(Some((cert, key)), ca), ClientTlsBuilder::trial);
        let clients = self.tls_client_ca.as_ref().or(Some(ca));
        Ok(Some(NodeTls {
            clients: server(Some(&[]), clients.filter(|_| self.tls_clients == TlsClients::All))?,
            rpc: server(None, (self.tls_clients != TlsClients::None).then_some(ca))?,
            peers: peers.build()?,
        }))
    }

    /// As [`Config::client_tls`].
    pub fn client_tls(&self) -> Result<Option<ClientTls>, TlsError> {
        let Some(ca) = &self.tls_ca else { return Ok(None) };
        let identity = self.tls_cert.as_ref().zip(self.tls_key.as_ref());
        self.client(identity.filter(|_| self.tls_clients != TlsClients::None), ca).build().map(Some)
    }

    fn client(&self, identity: Option<(&PathBuf, &PathBuf)>, ca: &PathBuf) -> ClientTlsBuilder {
        let mut builder = ClientTls::builder().root_file(ca);
        if let Some((cert, key)) = identity {
            builder = builder.identity_files(cert, key);
        }
        if let Some(name) = &self.tls_name {
            builder = builder.server_name(name);
        }
        builder
    }

    /// Reads the certificates of `resp_tls_port`. Nothing without that port.
    ///
    /// # Errors
    /// A file is missing or unusable.
    pub fn resp_tls(&self) -> Result<Option<ServerTls>, TlsError> {
        let (1.., Some(cert), Some(key)) = (self.resp_tls_port, &self.resp_tls_cert, &self.resp_tls_key)
        else {
            return Ok(None);
        };
        let builder = ServerTls::builder()
            .identity_files(cert, key)
            .protocols(&[])
            .client_auth(self.resp_tls_clients)
            .tls13_only(self.resp_tls_v13_only);
        let roots = self.resp_tls_ca_dir.iter().flat_map(|it| ca_files(it)).chain(self.resp_tls_ca.clone());
        roots.fold(builder, ServerTlsBuilder::client_root_file).build().map(Some)
    }

    /// Whether all clients of the Redis port `port` must present a certificate.
    pub fn demands_certificates(&self, port: u16) -> bool {
        match self.has_tls() {
            true => self.tls_clients == TlsClients::All,
            false => port > 0 && port == self.resp_tls_port && self.resp_tls_clients == ClientAuth::Required,
        }
    }

    /// Returns the key `resp_tls_*` that does not fit the others, and the reason.
    pub(crate) fn check_resp_tls(&self) -> Result<(), (&'static str, String)> {
        let problem = match (self.resp_tls_port, &self.resp_tls_cert, &self.resp_tls_key) {
            (0, None, None) => return Ok(()),
            (0, ..) => "must be set, or resp_tls_cert and resp_tls_key have no effect",
            _ if self.has_tls() => "with tls_cert all ports have TLS: remove one of the two",
            (_, None, _) | (_, _, None) => "needs resp_tls_cert and resp_tls_key",
            _ if self.resp_tls_ca.is_none()
                && self.resp_tls_ca_dir.is_none()
                && self.resp_tls_clients != ClientAuth::None =>
            {
                "needs resp_tls_ca, or resp_tls_clients=no"
            }
            _ => return Ok(()),
        };
        Err(("resp_tls_port", problem.to_owned()))
    }

    /// Returns the key `tls_*` that does not fit the others, and the reason.
    pub(crate) fn check_tls(&self) -> Result<(), (&'static str, String)> {
        let files = [("tls_cert", &self.tls_cert), ("tls_key", &self.tls_key), ("tls_ca", &self.tls_ca)];
        if self.tls_client_ca.is_some() && self.tls_clients != TlsClients::All {
            return Err(("tls_client_ca", "has an effect with tls_clients=all only".to_owned()));
        }
        let Some((given, _)) = files.iter().find(|(_, file)| file.is_some()) else { return Ok(()) };
        match files.iter().find(|(_, file)| file.is_none()) {
            None => Ok(()),
            Some((missing, _)) => Err((*given, format!("TLS needs {missing} as well"))),
        }
    }
}

impl Config {
    /// As [`Settings::node_tls`], with a [`Trial`] of the certificate as the peers of node `id` see
    /// it.
    ///
    /// # Errors
    /// A file is missing or unusable.
    pub fn node_tls(&self, id: u64) -> Result<Option<NodeTls>, TlsError> {
        let settings = &self.settings;
        let Some(ca) = &settings.tls_ca else { return Ok(None) };
        let address = match settings.advertised.get(&id) {
            Some(endpoint) => endpoint.host.clone(),
            None => self.nodes[&id].rpc.ip().to_string(),
        };
        let client_auth =
            if settings.tls_clients == TlsClients::None { ClientAuth::None } else { ClientAuth::Required };
        let trial = Trial::new(ca, settings.tls_name.as_ref().unwrap_or(&address), client_auth)?;
        settings.tried_node_tls(Some(trial))
    }

    /// TLS for clerks of this cluster that may read the files of its nodes. Nothing without TLS.
    ///
    /// # Errors
    /// A file is missing or unusable.
    pub fn client_tls(&self) -> Result<Option<ClientTls>, TlsError> {
        self.settings.client_tls()
    }
}

/// Returns the files of a directory that OpenSSL trusts: those that `openssl rehash` has named,
/// such as `5ed36f99.0`.
fn ca_files(path: &Path) -> Vec<PathBuf> {
    // Reading the path as a file reports the error.
    let Ok(entries) = path.read_dir() else { return vec![path.to_owned()] };
    let is_hashed = |name: &str| {
        name.split_once('.').is_some_and(|(hash, number)| {
            hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok() && number.parse::<u32>().is_ok()
        })
    };
    entries
        .flatten()
        .filter(|it| it.file_name().to_str().is_some_and(is_hashed))
        .map(|it| it.path())
        .collect()
}
