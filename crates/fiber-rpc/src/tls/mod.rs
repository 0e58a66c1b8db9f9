//! TLS and mutual TLS, by rustls, over fiber streams.
//!
//! | module | what it is |
//! |---|---|
//! | `config` | [`ClientTls`], [`ServerTls`]: roots, certificates, keys, names |
//! | `source`, `reload` | PEM text and files; changed files are loaded without a restart |
//! | `trial` | [`Trial`]: finds certificates that peers would reject |
//! | `explain` | errors of rustls in an operator's words |
//! | `stream` | one session, read and written at the same time |
//! | `identity` | the peer's identity, for services: [`CallContext::peer_identity`](crate::CallContext::peer_identity) |
//!
//! TLS 1.3 and 1.2, with ring's cryptography; no early data, no renegotiation. The chain of a
//! certificate to a given root, its dates and its key usage are verified, and for a server's
//! certificate also the name. Revocation lists are not checked: use short-lived certificates, which
//! [`ServerTls`] reloads when they are renewed.
//!
//! # Plain connections
//! A server without TLS listens on loopback addresses only, unless [`Plaintext::Anywhere`] says
//! that the network is trusted. [`ServerBuilder::bind`](crate::ServerBuilder::bind) refuses every
//! other address and says what to set.
//!
//! # Example
//!
//! ```
//! use std::time::Duration;
//!
//! use fiber_rpc::tls::{ClientTls, PeerName, ServerTls};
//! use fiber_rpc::{Bytes, CallContext, Channel, ChannelConfig, Server, Service, Status};
//! use fiber_runtime::{Runtime, time};
//!
//! struct WhoAmI;
//!
//! impl Service for WhoAmI {
//!     fn name(&self) -> &str {
//!         "example.WhoAmI"
//!     }
//!     fn call(&self, cx: &CallContext, _method: &str, _payload: Bytes) -> Result<Bytes, Status> {
//!         let names = cx.peer_identity().map_or(&[][..], |identity| identity.names());
//!         match names {
//!             [PeerName::Dns(name), ..] => Ok(Bytes::from(name.clone())),
//!             _ => Err(Status::application("you have no name")),
//!         }
//!     }
//! }
//!
//! // Certificates come from your authority; these are made on the spot.
//! # fn authority_and_two_certificates() -> (String, (String, String), (String, String)) {
//! #     use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
//! #     let mut params = CertificateParams::new(vec![]).unwrap();
//! #     params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
//! #     let key = KeyPair::generate().unwrap();
//! #     let root = params.self_signed(&key).unwrap().pem();
//! #     let issuer = Issuer::new(params, key);
//! #     let issue = |name: &str| {
//! #         let key = KeyPair::generate().unwrap();
//! #         let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
//! #         (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
//! #     };
//! #     (root, issue("db.example"), issue("web.example"))
//! # }
//! let (root, server, client) = authority_and_two_certificates();
//! // SAFETY: no fiber waits while it uses a thread-local.
//! let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
//! runtime.block_on(move || {
//!     let tls = ServerTls::builder()
//!         .identity_pem(&server.0, &server.1) // or identity_files("server.pem", "server.key"), which are followed
//!         .client_root_pem(&root) // clients must show a certificate
//!         .build()
//!         .unwrap();
//!     let address = "127.0.0.1:0".parse().unwrap();
//!     let server = Server::builder().service(WhoAmI).tls(tls).bind(address).unwrap().spawn();
//!
//!     let tls = ClientTls::builder()
//!         .root_pem(&root)
//!         .server_name("db.example")
//!         .identity_pem(&client.0, &client.1)
//!         .build()
//!         .unwrap();
//!     let config = ChannelConfig { tls: Some(tls), ..ChannelConfig::default() };
//!     let channel = Channel::new(server.local_addr(), config);
//!     let deadline = time::now() + Duration::from_secs(5);
//!     let reply = channel.call("example.WhoAmI", "Say", Bytes::new(), deadline).unwrap();
//!     assert_eq!(reply, "web.example");
//!
//!     channel.close();
//!     server.shutdown(deadline);
//! });
//! ```

#[cfg(not(feature = "tls"))]
mod absent;
#[cfg(feature = "tls")]
mod config;
#[cfg(feature = "tls")]
mod error;
#[cfg(feature = "tls")]
mod expiry;
#[cfg(feature = "tls")]
mod explain;
#[cfg(feature = "tls")]
mod identity;
#[cfg(feature = "tls")]
mod reload;
#[cfg(feature = "tls")]
mod source;
#[cfg(feature = "tls")]
mod tls_stream;
#[cfg(feature = "tls")]
mod trial;

#[cfg(not(feature = "tls"))]
pub use self::absent::{ClientTls, PeerIdentity, ServerTls};
#[cfg(feature = "tls")]
pub(crate) use self::config::HTTP2;
#[cfg(feature = "tls")]
pub use self::config::{ClientAuth, ClientTls, ClientTlsBuilder, ServerTls, ServerTlsBuilder};
#[cfg(feature = "tls")]
pub use self::error::TlsError;
#[cfg(feature = "tls")]
pub use self::expiry::Expiry;
#[cfg(feature = "tls")]
pub use self::identity::{PeerIdentity, PeerName};
#[cfg(feature = "tls")]
pub use self::reload::ReloadStatus;
#[cfg(feature = "tls")]
pub(crate) use self::tls_stream::HandshakeError;
#[cfg(feature = "tls")]
pub use self::tls_stream::TlsStream;
#[cfg(feature = "tls")]
pub use self::trial::Trial;

use std::io;
use std::net::SocketAddr;

/// Where a server without TLS may listen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Plaintext {
    /// Nowhere: a server without TLS is an error.
    Nowhere,
    /// On loopback addresses: only processes of this machine can connect.
    #[default]
    Loopback,
    /// On every address. Any host with access to the network can call every method and read every
    /// byte, so this is for networks that are protected by other means.
    Anywhere,
}

impl Plaintext {
    /// Checks whether a server without TLS may listen on `address`; the error says which setting
    /// allows it.
    pub(crate) fn check(self, address: SocketAddr) -> io::Result<()> {
        let text = match self {
            Plaintext::Anywhere => return Ok(()),
            Plaintext::Loopback if address.ip().to_canonical().is_loopback() => return Ok(()),
            Plaintext::Loopback => "which is not a loopback address",
            Plaintext::Nowhere => "as plain connections are forbidden",
        };
        let text = format!(
            "refusing to listen without TLS on {address}, {text}: give the server a certificate (ServerBuilder::tls), or \
             say that the network is trusted (ServerBuilder::plaintext with Plaintext::Anywhere)"
        );
        Err(io::Error::new(io::ErrorKind::PermissionDenied, text))
    }
}
