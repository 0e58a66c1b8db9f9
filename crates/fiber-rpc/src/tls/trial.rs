//! Finds certificates that parse but cannot work, before a peer does.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};

use super::config::{client_config, root_store, server_config, server_name};
use super::expiry::{Bundle, Expiry, first_expiry};
use super::explain::{expired, explain};
use super::identity::{PeerIdentity, not_after};
use super::source::{Identity, Reader, Source};
use super::{ClientAuth, TlsError};

/// What the peers of a program demand of its certificate, for groups whose members trust the same
/// CA.
///
/// Each time that the files are read, the certificate is tried in a handshake with itself, in
/// memory. [`ReloadStatus::flaw`](super::ReloadStatus::flaw) has the result, and files that fail do
/// not replace files that passed.
#[derive(Clone)]
pub struct Trial {
    roots: Source,
    name: ServerName<'static>,
    client_auth: ClientAuth,
}

impl Trial {
    /// Peers trust the CA certificates in the PEM file `roots`, and expect a server certificate for
    /// `name`. Unless `client_auth` is [`ClientAuth::None`], the certificate must also work as a
    /// client certificate.
    ///
    /// # Errors
    /// [`TlsError::BadServerName`].
    pub fn new(roots: impl Into<PathBuf>, name: &str, client_auth: ClientAuth) -> Result<Trial, TlsError> {
        Ok(Trial { roots: Source::File(roots.into()), name: server_name(name)?, client_auth })
    }

    /// Returns why peers would reject `identity`, if they would.
    fn flaw(&self, identity: &Identity, reader: &mut Reader) -> Result<Option<TlsError>, TlsError> {
        let roots = std::slice::from_ref(&self.roots);
        let client = client_config(root_store("root certificates", roots, reader)?, Some(identity))?;
        let server = server_config(identity, self.client_auth, roots, false, reader)?;
        // Signatures with large RSA keys take milliseconds.
        let outcome = fiber_runtime::offload(|| handshake(client, server, self.name.clone()));
        Ok(outcome.err().map(|(role, error)| TlsError::Flawed {
            origin: identity.origin.clone(),
            cause: format!(
                "as a {role} certificate, for peers that trust {}: {}",
                self.roots.origin(),
                explain(&error)
            ),
        }))
    }
}

impl std::fmt::Debug for Trial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trial")
            .field("roots", &self.roots.origin())
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// What is known about the own certificate.
#[derive(Default)]
pub(super) struct Assessment {
    pub(super) expires: Option<SystemTime>,
    pub(super) first_expiry: Option<Expiry>,
    pub(super) identity: Option<PeerIdentity>,
    pub(super) flaw: Option<TlsError>,
}

/// Assesses `identity`. Without a trial, only an expired certificate is a flaw. `roots` may have
/// its CA, and `client_roots` are those by which a server checks its clients.
pub(super) fn assess(
    identity: &Identity,
    trial: Option<&Trial>,
    roots: &[Source],
    client_roots: &[Source],
    reader: &mut Reader,
) -> Result<Assessment, TlsError> {
    let flaw = match trial {
        Some(trial) => trial.flaw(identity, reader)?,
        None => {
            let since = not_after(&identity.chain[0]).and_then(|end| end.elapsed().ok());
            since.map(|since| TlsError::Flawed { origin: identity.origin.clone(), cause: expired(since) })
        }
    };
    let chain = Bundle { origin: identity.origin.clone(), certificates: identity.chain.clone() };
    let roots = bundles(trial.map_or(roots, |trial| std::slice::from_ref(&trial.roots)), reader);
    Ok(Assessment {
        expires: identity.chain.iter().filter_map(|link| not_after(link)).min(),
        first_expiry: first_expiry(&chain, &roots, &bundles(client_roots, reader)),
        identity: PeerIdentity::new(&identity.chain),
        flaw,
    })
}

/// Leaves out what cannot be read: a file that the configuration needs has failed before.
fn bundles(sources: &[Source], reader: &mut Reader) -> Vec<Bundle> {
    let read = |source: &Source| {
        Some(Bundle {
            origin: source.origin(),
            certificates: reader.certificates("root certificates", source).ok()?,
        })
    };
    sources.iter().filter_map(read).collect()
}

/// Runs a handshake. An error comes with the role whose certificate was rejected.
fn handshake(
    client: ClientConfig,
    server: ServerConfig,
    name: ServerName<'static>,
) -> Result<(), (&'static str, rustls::Error)> {
    let mut client = ClientConnection::new(Arc::new(client), name).map_err(|error| ("client", error))?.into();
    let mut server = ServerConnection::new(Arc::new(server)).map_err(|error| ("server", error))?.into();
    loop {
        deliver(&mut client, &mut server).map_err(|error| ("client", error))?;
        if !server.wants_write() {
            return Ok(());
        }
        deliver(&mut server, &mut client).map_err(|error| ("server", error))?;
    }
}

/// Passes all records that `from` wants to send to `to`.
fn deliver(from: &mut Connection, to: &mut Connection) -> Result<(), rustls::Error> {
    let failed = |error: std::io::Error| rustls::Error::General(error.to_string());
    let mut records = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut records).map_err(failed)?;
    }
    let mut left = &records[..];
    while !left.is_empty() && to.read_tls(&mut left).map_err(failed)? > 0 {
        to.process_new_packets()?;
    }
    Ok(())
}
