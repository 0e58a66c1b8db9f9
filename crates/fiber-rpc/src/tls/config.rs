//! Settings of the two ends of a TLS connection: roots, certificates, keys, names.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::net::TcpStream;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::ServerName;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::explain::explain;
use super::reload::{ReloadStatus, Reloading};
use super::source::{Identity, IdentitySource, Reader, Source};
use super::trial::{Assessment, Trial, assess};
use super::{TlsError, TlsStream};

/// Default interval between checks of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(60);
/// Negotiated during the handshake (ALPN), so that a connection meant for another protocol of the
/// same host fails there.
const PROTOCOL: &[u8] = b"fiber-rpc/1";
/// The name of HTTP/2, and so of gRPC, in that negotiation.
pub(crate) const HTTP2: &[u8] = b"h2";
/// Sessions with servers that a client caches, to shorten the next handshake.
const REMEMBERED_SESSIONS: usize = 256;

#[expect(deprecated, reason = "ring has no post-quantum algorithms: see docs/internals/decisions.md")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn unusable(what: &'static str, origin: &str) -> impl Fn(rustls::Error) -> TlsError {
    move |cause| TlsError::Unusable { what, cause: format!("{origin}: {}", explain(&cause)) }
}

pub(super) fn root_store(
    what: &'static str,
    sources: &[Source],
    reader: &mut Reader,
) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for source in sources {
        for certificate in reader.certificates(what, source)? {
            roots.add(certificate).map_err(unusable(what, &source.origin()))?;
        }
    }
    Ok(roots)
}

/// Whether a server asks its clients for certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// It asks for none.
    #[default]
    None,
    /// A client may send a certificate. If it does, the certificate must be valid.
    Optional,
    /// A client without a valid certificate is rejected.
    Required,
}

/// TLS for a channel: its roots, the expected name of the server, and its own certificate. Cheap to
/// clone; all clones share the loaded files.
///
/// Goes into [`ChannelConfig::tls`](crate::ChannelConfig::tls). See the [module
/// documentation](super) for an example.
#[derive(Clone, Debug)]
pub struct ClientTls {
    reloading: Arc<Reloading<ClientConfig>>,
    name: Option<ServerName<'static>>,
}

/// Builder of a [`ClientTls`].
#[derive(Default)]
#[must_use = "a builder does nothing until `build`"]
pub struct ClientTlsBuilder {
    roots: Vec<Source>,
    identity: Option<IdentitySource>,
    trial: Option<Trial>,
    name: Option<String>,
    protocols: Option<Vec<Vec<u8>>>,
    reload_interval: Option<Duration>,
}

impl ClientTls {
    /// Starts with no root and no certificate.
    pub fn builder() -> ClientTlsBuilder {
        ClientTlsBuilder::default()
    }

    /// Returns a copy of these settings for a server of another name.
    ///
    /// # Errors
    /// [`TlsError::BadServerName`].
    pub fn for_server(&self, name: &str) -> Result<ClientTls, TlsError> {
        Ok(ClientTls { reloading: Arc::clone(&self.reloading), name: Some(server_name(name)?) })
    }

    /// Reads the files again. Returns `true` if they have changed and are used for new connections
    /// from now on.
    ///
    /// # Errors
    /// The problem with the files; the old ones stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.reloading.reload()
    }

    /// How often files were taken into use, and what is wrong with them now.
    pub fn status(&self) -> ReloadStatus {
        self.reloading.status()
    }

    /// Begins the client's end of a TLS session on `stream`, for clients of other protocols (see
    /// [`protocols`](ClientTlsBuilder::protocols)). The handshake ends before `deadline`.
    ///
    /// # Errors
    /// The handshake failed.
    pub fn connect(&self, stream: TcpStream, deadline: Option<Instant>) -> io::Result<TlsStream> {
        let (config, name) = self.session(None, stream.peer_addr()?.ip());
        let stream = TlsStream::client(stream, config, name, None)?;
        stream.handshake(deadline)?;
        Ok(stream)
    }

    /// Returns the settings for a new connection to `peer`, which is an address of `host`.
    pub(crate) fn session(
        &self,
        host: Option<&str>,
        peer: IpAddr,
    ) -> (Arc<ClientConfig>, ServerName<'static>) {
        self.reloading.watch();
        let name = self.name.clone().or_else(|| server_name(host?).ok()).unwrap_or_else(|| peer.into());
        (self.reloading.current(), name)
    }
}

pub(super) fn server_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::BadServerName { name: name.to_owned() })
}

impl ClientTlsBuilder {
    /// Trusts servers whose certificate chain leads to one of the certificates in this PEM file.
    /// May be called several times. For the system's own roots, pass its bundle, often
    /// `/etc/ssl/certs/ca-certificates.crt`.
    pub fn root_file(mut self, path: impl Into<PathBuf>) -> ClientTlsBuilder {
        self.roots.push(Source::File(path.into()));
        self
    }

    /// As [`root_file`](Self::root_file), for PEM text.
    pub fn root_pem(mut self, pem: impl AsRef<[u8]>) -> ClientTlsBuilder {
        self.roots.push(Source::Text(pem.as_ref().into()));
        self
    }

    /// Sets the certificate chain of this client (PEM, the own certificate first) and its private
    /// key (PEM; PKCS#8, PKCS#1 or SEC1). They are used for servers that ask for a certificate.
    pub fn identity_files(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> ClientTlsBuilder {
        let (chain, key) = (Source::File(chain.into()), Source::File(key.into()));
        self.identity = Some(IdentitySource { chain, key });
        self
    }

    /// As [`identity_files`](Self::identity_files), for PEM text.
    pub fn identity_pem(mut self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> ClientTlsBuilder {
        let (chain, key) = (Source::Text(chain.as_ref().into()), Source::Text(key.as_ref().into()));
        self.identity = Some(IdentitySource { chain, key });
        self
    }

    /// Tries this client's certificate as its peers will, whenever the files are read.
    pub fn trial(mut self, trial: Trial) -> ClientTlsBuilder {
        self.trial = Some(trial);
        self
    }

    /// The name that the server's certificate must contain: a host name or an IP address. Default:
    /// the host name or IP address in the [`Target`](crate::Target) of the channel.
    pub fn server_name(mut self, name: impl Into<String>) -> ClientTlsBuilder {
        self.name = Some(name.into());
        self
    }

    /// The application protocols that the client asks for (ALPN), for [`ClientTls::connect`].
    /// Default: the protocol of this crate.
    pub fn protocols(mut self, names: &[&str]) -> ClientTlsBuilder {
        self.protocols = Some(names.iter().map(|name| name.as_bytes().to_vec()).collect());
        self
    }

    /// How often the files are checked for changes. Default 60 s; [`Duration::ZERO`] for never. The
    /// checks begin at once if `build` is called in a fiber, else with the first connection.
    pub fn reload_interval(mut self, interval: Duration) -> ClientTlsBuilder {
        self.reload_interval = Some(interval);
        self
    }

    /// Loads everything for the first time.
    ///
    /// # Errors
    /// A file that cannot be read or used, or a missing setting.
    pub fn build(self) -> Result<ClientTls, TlsError> {
        if self.roots.is_empty() {
            return Err(TlsError::Settings("a client needs root certificates to know servers by"));
        }
        let name = self.name.as_deref().map(server_name).transpose()?;
        let files = self.roots.iter().any(Source::is_file) || has_files(&self.identity);
        let interval = interval(files, self.reload_interval);
        let protocols = self.protocols.unwrap_or_else(|| vec![PROTOCOL.to_vec()]);
        let recipe = move |reader: &mut Reader| {
            let roots = root_store("root certificates", &self.roots, reader)?;
            let identity = self
                .identity
                .as_ref()
                .map(|source| reader.identity("client certificate", source))
                .transpose()?;
            let mut config = client_config(roots, identity.as_ref())?;
            config.alpn_protocols.clone_from(&protocols);
            let assessment = match &identity {
                Some(identity) => assess(identity, self.trial.as_ref(), &self.roots, &[], reader)?,
                None => Assessment::default(),
            };
            Ok((config, assessment))
        };
        let reloading = Reloading::new("the TLS configuration of a client", interval, Box::new(recipe))?;
        Ok(ClientTls { reloading: Arc::new(reloading), name })
    }
}

fn has_files(identity: &Option<IdentitySource>) -> bool {
    identity.as_ref().is_some_and(|identity| identity.chain.is_file() || identity.key.is_file())
}

fn interval(files: bool, wanted: Option<Duration>) -> Option<Duration> {
    let interval = wanted.unwrap_or(RELOAD_INTERVAL);
    (files && !interval.is_zero()).then_some(interval)
}

pub(super) fn client_config(
    roots: RootCertStore,
    identity: Option<&Identity>,
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.3 and 1.2")
        .with_root_certificates(roots);
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(Identity { chain, key, origin }) => builder
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map_err(unusable("the client certificate with its key", origin))?,
    };
    config.resumption = Resumption::in_memory_sessions(REMEMBERED_SESSIONS);
    Ok(config)
}

/// TLS for a server: its certificate, and the roots of its clients. Cheap to clone; all clones
/// share the loaded files.
///
/// Goes into [`ServerBuilder::tls`](crate::ServerBuilder::tls). See the [module
/// documentation](super) for an example.
#[derive(Clone, Debug)]
pub struct ServerTls {
    reloading: Arc<Reloading<ServerConfig>>,
}

/// Builder of a [`ServerTls`].
#[derive(Default)]
#[must_use = "a builder does nothing until `build`"]
pub struct ServerTlsBuilder {
    identity: Option<IdentitySource>,
    trial: Option<Trial>,
    client_roots: Vec<Source>,
    client_auth: Option<ClientAuth>,
    is_tls13_only: bool,
    protocols: Option<Vec<Vec<u8>>>,
    reload_interval: Option<Duration>,
}

impl ServerTls {
    /// Starts with no certificate; clients are not asked for one.
    pub fn builder() -> ServerTlsBuilder {
        ServerTlsBuilder::default()
    }

    /// Reads the files again. Returns `true` if they have changed and are used for new connections
    /// from now on. Existing connections do not change.
    ///
    /// # Errors
    /// The problem with the files; the old ones stay in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.reloading.reload()
    }

    /// How often files were taken into use, and what is wrong with them now.
    pub fn status(&self) -> ReloadStatus {
        self.reloading.status()
    }

    /// Makes the server's end of a TLS session on `stream`, for servers of other protocols (see
    /// [`protocols`](ServerTlsBuilder::protocols)). The handshake ends before `deadline`.
    ///
    /// # Errors
    /// The handshake failed.
    pub fn accept(&self, stream: TcpStream, deadline: Option<Instant>) -> io::Result<TlsStream> {
        let stream = TlsStream::server(stream, self.session())?;
        stream.handshake(deadline)?;
        Ok(stream)
    }

    /// Returns the settings for a new connection.
    pub(crate) fn session(&self) -> Arc<ServerConfig> {
        self.reloading.watch();
        self.reloading.current()
    }
}

impl ServerTlsBuilder {
    /// Sets the server's certificate chain (PEM, its own certificate first) and its private key
    /// (PEM; PKCS#8, PKCS#1 or SEC1).
    pub fn identity_files(mut self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> ServerTlsBuilder {
        let (chain, key) = (Source::File(chain.into()), Source::File(key.into()));
        self.identity = Some(IdentitySource { chain, key });
        self
    }

    /// As [`identity_files`](Self::identity_files), for PEM text.
    pub fn identity_pem(mut self, chain: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> ServerTlsBuilder {
        let (chain, key) = (Source::Text(chain.as_ref().into()), Source::Text(key.as_ref().into()));
        self.identity = Some(IdentitySource { chain, key });
        self
    }

    /// Tries the server's certificate as its peers will, whenever the files are read.
    pub fn trial(mut self, trial: Trial) -> ServerTlsBuilder {
        self.trial = Some(trial);
        self
    }

    /// Asks clients for certificates whose chain leads to one of the certificates in this PEM file.
    /// Clients without one are rejected, unless [`client_auth`](Self::client_auth) is set
    /// otherwise. May be called several times.
    pub fn client_root_file(mut self, path: impl Into<PathBuf>) -> ServerTlsBuilder {
        self.client_roots.push(Source::File(path.into()));
        self
    }

    /// As [`client_root_file`](Self::client_root_file), for PEM text.
    pub fn client_root_pem(mut self, pem: impl AsRef<[u8]>) -> ServerTlsBuilder {
        self.client_roots.push(Source::Text(pem.as_ref().into()));
        self
    }

    /// Whether clients must send a certificate. Default: [`ClientAuth::Required`] if there are
    /// client roots, else [`ClientAuth::None`].
    pub fn client_auth(mut self, client_auth: ClientAuth) -> ServerTlsBuilder {
        self.client_auth = Some(client_auth);
        self
    }

    /// Whether clients must use TLS 1.3. Default: TLS 1.2 is accepted, too.
    pub fn tls13_only(mut self, is_tls13_only: bool) -> ServerTlsBuilder {
        self.is_tls13_only = is_tls13_only;
        self
    }

    /// The application protocols that the server offers (ALPN), for [`ServerTls::accept`]. A client
    /// that asks for others only is rejected. With an empty list, the server accepts every client.
    /// Default: the protocol of this crate, and with the feature `grpc` also `h2`.
    pub fn protocols(mut self, names: &[&str]) -> ServerTlsBuilder {
        self.protocols = Some(names.iter().map(|name| name.as_bytes().to_vec()).collect());
        self
    }

    /// How often the files are checked for changes. Default 60 s; [`Duration::ZERO`] for never. The
    /// checks begin at once if `build` is called in a fiber, else with the first connection.
    pub fn reload_interval(mut self, interval: Duration) -> ServerTlsBuilder {
        self.reload_interval = Some(interval);
        self
    }

    /// Loads everything for the first time.
    ///
    /// # Errors
    /// A file that cannot be read or used, or a missing setting.
    pub fn build(self) -> Result<ServerTls, TlsError> {
        let Some(identity) = self.identity else {
            return Err(TlsError::Settings("a server needs a certificate and its private key"));
        };
        let by_roots = if self.client_roots.is_empty() { ClientAuth::None } else { ClientAuth::Required };
        let client_auth = self.client_auth.unwrap_or(by_roots);
        if client_auth != ClientAuth::None && self.client_roots.is_empty() {
            return Err(TlsError::Settings(
                "to check clients' certificates a server needs root certificates",
            ));
        }
        let files = self.client_roots.iter().any(Source::is_file)
            || identity.chain.is_file()
            || identity.key.is_file();
        let interval = interval(files, self.reload_interval);
        let client_roots = self.client_roots;
        let own = [PROTOCOL].into_iter().chain(cfg!(feature = "grpc").then_some(HTTP2));
        let protocols = self.protocols.unwrap_or_else(|| own.map(<[u8]>::to_vec).collect());
        let recipe = move |reader: &mut Reader| {
            let identity = reader.identity("server certificate", &identity)?;
            let mut config =
                server_config(&identity, client_auth, &client_roots, self.is_tls13_only, reader)?;
            config.alpn_protocols.clone_from(&protocols);
            let checked = if client_auth == ClientAuth::None { &[][..] } else { &client_roots };
            Ok((config, assess(&identity, self.trial.as_ref(), &client_roots, checked, reader)?))
        };
        let reloading = Reloading::new("the TLS configuration of a server", interval, Box::new(recipe))?;
        Ok(ServerTls { reloading: Arc::new(reloading) })
    }
}

pub(super) fn server_config(
    Identity { chain, key, origin }: &Identity,
    client_auth: ClientAuth,
    client_roots: &[Source],
    is_tls13_only: bool,
    reader: &mut Reader,
) -> Result<ServerConfig, TlsError> {
    let tls13 = [&rustls::version::TLS13];
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(if is_tls13_only { &tls13[..] } else { rustls::DEFAULT_VERSIONS })
        .expect("ring supports TLS 1.3 and 1.2");
    let builder = match client_auth {
        ClientAuth::None => builder.with_no_client_auth(),
        ClientAuth::Optional | ClientAuth::Required => {
            let roots = root_store("root certificates of clients", client_roots, reader)?;
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
            let verifier = match client_auth {
                ClientAuth::Optional => verifier.allow_unauthenticated(),
                _ => verifier,
            };
            let verifier = verifier.build().map_err(|cause| TlsError::Unusable {
                what: "root certificates of clients",
                cause: cause.to_string(),
            })?;
            builder.with_client_cert_verifier(verifier)
        }
    };
    builder
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(unusable("the server certificate with its key", origin))
}
