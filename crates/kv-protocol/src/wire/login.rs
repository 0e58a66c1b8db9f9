//! `KvLogin`: a connection to the peer port shows who it is, once, before other
//! calls. `service::gate` decides what it may do then.
//!
//! ```text
//!   client                                             server
//!   Challenge { nonce }                          ──►
//!                                                ◄──   { nonce }
//!   Prove { node, HMAC(secret, "client", all) }  ──►   one proof for each secret of the client
//!                                                ◄──   { HMAC(secret, "server", all) }
//! ```
//!
//! `all` is both nonces and the node. Each side draws a nonce for each connection, so no proof can
//! be replayed, and the labels keep a proof from being reflected. The client proves first, so a
//! stranger that connects gets nothing to try secrets against. Later frames are not signed: only
//! TLS protects against somebody who can intercept connections.
//!
//! A user sends its name and password instead, as with `AUTH` of Redis.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_rpc::{Channel, Code, Login, LoginCalls, Status};
use prost::Message;
use ring::hmac;

use super::proto::{LogInRequest, Nonce, ProveRequest, ProveResponse};
use crate::password::Password;
use crate::secret::{ClusterSecret, random_bytes};
use crate::throttle::Throttle;

/// The full name of the service.
pub const SERVICE: &str = "moon.kv.KvLogin";

/// Who a client is to a cluster with a password or a cluster secret.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum Credentials {
    /// Nobody. Only nodes without a password and without a cluster secret answer.
    #[default]
    None,
    /// An administrator, who knows the secret of the nodes.
    Secret(ClusterSecret),
    /// A user of `ACL SETUSER`, with its rights.
    User {
        /// The user's name.
        name: String,
        /// The user's password. Without TLS it is sent in plain text.
        password: Password,
    },
}

impl Credentials {
    /// Returns the credentials of an ACL user.
    pub fn user(name: &str, password: &str) -> Credentials {
        Credentials::User { name: name.to_owned(), password: Password::new(password) }
    }

    /// Returns the login for the channels of a clerk, or of this `node`.
    #[doc(hidden)]
    pub fn into_login(self, node: Option<u64>) -> Option<Arc<dyn Login>> {
        match self {
            Credentials::None => None,
            Credentials::Secret(secret) if secret.reveal().is_empty() => None,
            Credentials::Secret(secret) => {
                Some(Arc::new(SecretLogin { secret, node, log: Throttle::default() }))
            }
            Credentials::User { name, password } => Some(Arc::new(UserLogin { name, password })),
        }
    }
}

/// What both proofs of one connection are about.
pub struct Transcript {
    pub client: [u8; 32],
    pub server: [u8; 32],
    pub node: Option<u64>,
}

#[derive(Clone, Copy)]
pub enum Side {
    Client,
    Server,
}

impl Transcript {
    /// All parts but the last have a fixed length, so different transcripts give different bytes.
    fn message(&self, side: Side) -> Vec<u8> {
        let label: &[u8; 20] = match side {
            Side::Client => b"moon login 1: client",
            Side::Server => b"moon login 1: server",
        };
        let node = self.node.into_iter().flat_map(u64::to_le_bytes);
        label.iter().chain(&self.client).chain(&self.server).copied().chain(node).collect()
    }

    pub fn proof(&self, side: Side, secret: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&key(secret), &self.message(side)).as_ref())
    }

    pub fn is_proof(&self, side: Side, secret: &str, proof: &[u8]) -> bool {
        hmac::verify(&key(secret), &self.message(side), proof).is_ok()
    }
}

fn key(secret: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())
}

pub fn nonce(message: &Nonce) -> Result<[u8; 32], Status> {
    message.nonce[..].try_into().map_err(|_| Status::invalid_argument("a nonce has 32 bytes"))
}

fn decode<R: Message + Default>(reply: Bytes) -> Result<R, Status> {
    R::decode(reply).map_err(|error| Status::invalid_argument(error.to_string()))
}

struct SecretLogin {
    secret: ClusterSecret,
    node: Option<u64>,
    log: Throttle,
}

/// Proves the secrets with `call`, and returns whether the server has proved one of them.
fn prove(
    secret: &ClusterSecret,
    node: Option<u64>,
    mut call: impl FnMut(&'static str, Bytes) -> Result<Bytes, Status>,
) -> Result<bool, Status> {
    let client = random_bytes();
    let challenge = Nonce { nonce: Bytes::copy_from_slice(&client) };
    let server = nonce(&decode(call("Challenge", challenge.encode_to_vec().into())?)?)?;
    let transcript = Transcript { client, server, node };
    let secrets = secret.reveal();
    let proofs = secrets.iter().map(|secret| transcript.proof(Side::Client, secret)).collect();
    let ProveResponse { proof } =
        decode(call("Prove", ProveRequest { node, proofs }.encode_to_vec().into())?)?;
    Ok(secrets.iter().any(|secret| transcript.is_proof(Side::Server, secret, &proof)))
}

/// Returns whether the node at `channel`, which has no login, has one of the secrets. `None` if the
/// node does not answer.
pub fn has_secret(channel: &Channel, secret: &ClusterSecret, deadline: Instant) -> Option<bool> {
    let call = |method: &'static str, request| {
        let reply = channel.call(SERVICE, method, request, deadline);
        reply.map_err(|error| {
            error.status().cloned().unwrap_or_else(|| Status::new(Code::Unavailable, "no answer"))
        })
    };
    match prove(secret, None, call) {
        Ok(is_proved) => Some(is_proved),
        Err(status) => (status.code() == Code::Unauthenticated).then_some(false),
    }
}

impl Login for SecretLogin {
    fn log_in(&self, calls: &mut LoginCalls<'_>) -> Result<(), Status> {
        let refusal =
            match prove(&self.secret, self.node, |method, request| calls.call(SERVICE, method, request)) {
                Ok(false) if self.secret.is_required() => Status::new(
                    Code::Unauthenticated,
                    "the node does not prove the cluster secret: it has none, or another",
                ),
                Err(status) if status.code() == Code::Unauthenticated => status,
                result => return result.map(drop),
            };
        if self.node.is_some() && self.log.admits() {
            tracing::warn!(target: "kvserver::wire::login", reason = refusal.message(), "cannot log in at another node");
        }
        Err(refusal)
    }
}

struct UserLogin {
    name: String,
    password: Password,
}

impl Login for UserLogin {
    fn log_in(&self, calls: &mut LoginCalls<'_>) -> Result<(), Status> {
        let password = Bytes::copy_from_slice(self.password.reveal().unwrap_or_default().as_bytes());
        let request = LogInRequest { user: self.name.clone().into(), password };
        calls.call(SERVICE, "LogIn", request.encode_to_vec().into()).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_one_secret_side_connection_and_node() {
        let transcript =
            |client, server, node| Transcript { client: [client; 32], server: [server; 32], node };
        let proof = transcript(1, 2, None).proof(Side::Client, "secret");
        assert!(transcript(1, 2, None).is_proof(Side::Client, "secret", &proof));
        assert!(!transcript(1, 2, None).is_proof(Side::Client, "other", &proof));
        assert!(!transcript(1, 2, None).is_proof(Side::Server, "secret", &proof));
        for other in [transcript(3, 2, None), transcript(1, 3, None), transcript(1, 2, Some(0))] {
            assert!(!other.is_proof(Side::Client, "secret", &proof));
        }
    }
}
