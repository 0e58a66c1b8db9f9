//! Both sides of `KvLogin`: a connection to the peer port shows who it is, once, before other
//! calls. [`gate`](super::gate) decides what it may do then.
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

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{CallContext, Code, Login, LoginCalls, Status};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use prost::Message;
use ring::hmac;

use super::proto::{KvLogin, KvLoginServer, LogInRequest, LogInResponse, Nonce, ProveRequest, ProveResponse};
use crate::acl::{Directory, hash};
use crate::config::secret::{MAX_SECRETS, random_bytes};
use crate::config::{ClusterSecret, Password};
use crate::logging::Throttle;
use crate::node::Node;

/// The full name of the service.
pub(super) const SERVICE: &str = "moon.kv.KvLogin";

/// Most bytes of a user's name, which a connection keeps.
const MAX_NAME_BYTES: usize = 16 << 10;

/// How long a login waits for the users that the leader knows. Clients wait for a second.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// Who a clerk is to a cluster with a `cluster_secret`.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub enum Credentials {
    /// Nobody. Only nodes without a secret answer.
    #[default]
    None,
    /// An administrator, who knows the secret of the nodes.
    Secret(ClusterSecret),
    /// A user of `ACL SETUSER`, with its rights.
    User {
        /// Its name.
        name: String,
        /// Its password. Without TLS it is sent in plain text.
        password: Password,
    },
}

impl Credentials {
    /// Those of a user.
    pub fn user(name: &str, password: &str) -> Credentials {
        Credentials::User { name: name.to_owned(), password: Password::new(password) }
    }

    /// Returns the login for the channels of a clerk, or of this `node`.
    pub(crate) fn into_login(self, node: Option<u64>) -> Option<Arc<dyn Login>> {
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
struct Transcript {
    client: [u8; 32],
    server: [u8; 32],
    node: Option<u64>,
}

#[derive(Clone, Copy)]
enum Side {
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

    fn proof(&self, side: Side, secret: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&key(secret), &self.message(side)).as_ref())
    }

    fn is_proof(&self, side: Side, secret: &str, proof: &[u8]) -> bool {
        hmac::verify(&key(secret), &self.message(side), proof).is_ok()
    }
}

fn key(secret: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes())
}

fn nonce(message: &Nonce) -> Result<[u8; 32], Status> {
    message.nonce[..].try_into().map_err(|_| Status::invalid_argument("a nonce has 32 bytes"))
}

fn call<R: Message + Default>(
    calls: &mut LoginCalls<'_>,
    method: &str,
    request: &impl Message,
) -> Result<R, Status> {
    let reply = calls.call(SERVICE, method, request.encode_to_vec().into())?;
    R::decode(reply).map_err(|error| Status::invalid_argument(error.to_string()))
}

struct SecretLogin {
    secret: ClusterSecret,
    node: Option<u64>,
    log: Throttle,
}

impl SecretLogin {
    /// Proves the secrets, and returns whether the server has proved one of them.
    fn prove(&self, calls: &mut LoginCalls<'_>) -> Result<bool, Status> {
        let client = random_bytes();
        let server = match call(calls, "Challenge", &Nonce { nonce: Bytes::copy_from_slice(&client) }) {
            // Before 0.3.0 nodes have no secrets.
            Err(status) if status.code() == Code::UnknownService => return Ok(false),
            server => nonce(&server?)?,
        };
        let (transcript, secrets) = (Transcript { client, server, node: self.node }, self.secret.reveal());
        let proofs = secrets.iter().map(|secret| transcript.proof(Side::Client, secret)).collect();
        let ProveResponse { proof } = call(calls, "Prove", &ProveRequest { node: self.node, proofs })?;
        Ok(secrets.iter().any(|secret| transcript.is_proof(Side::Server, secret, &proof)))
    }
}

impl Login for SecretLogin {
    fn log_in(&self, calls: &mut LoginCalls<'_>) -> Result<(), Status> {
        let refusal = match self.prove(calls) {
            Ok(false) if self.secret.is_required() => Status::new(
                Code::Unauthenticated,
                "the node does not prove the cluster secret: it has none, or another",
            ),
            Err(status) if status.code() == Code::Unauthenticated => status,
            result => return result.map(drop),
        };
        if self.node.is_some() && self.log.admits() {
            tracing::warn!(reason = refusal.message(), "cannot log in at another node");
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
        match call(calls, "LogIn", &LogInRequest { user: self.name.clone().into(), password }) {
            // Before 0.3.0 nodes ask for nothing.
            Err(status) if status.code() == Code::UnknownService => Ok(()),
            result => result.map(|LogInResponse {}| ()),
        }
    }
}

/// What a connection has logged in with.
pub(super) enum Identity {
    /// It has proved the secret: this node, or an administrator.
    Secret { node: Option<u64> },
    /// It has named a user.
    User(Claim),
}

/// A name and a password. They are checked for each call, so changes of the user hold at once.
pub(super) struct Claim {
    pub(super) name: Bytes,
    pub(super) password_hash: String,
    /// The users of the leader, if this node did not know the password at the login.
    pub(super) newer_users: Option<Arc<Directory>>,
}

/// The state of a connection on the server.
#[derive(Default)]
struct Connection {
    /// The nonces of client and server, until `Prove` uses them up.
    nonces: Spin<Option<([u8; 32], [u8; 32])>>,
    identity: OnceLock<Identity>,
}

/// Returns what the connection of a call has logged in with.
pub(super) fn identity(cx: &CallContext) -> Option<&Identity> {
    cx.connection_state::<Connection>().identity.get()
}

fn identify(cx: &CallContext, identity: Identity) -> Result<(), Status> {
    let connection = cx.connection_state::<Connection>();
    connection
        .identity
        .set(identity)
        .map_err(|_| Status::invalid_argument("the connection has logged in already"))
}

/// Shows who makes a call, for the log.
pub(super) struct Caller<'a>(pub(super) &'a CallContext);

impl fmt::Display for Caller<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match identity(self.0) {
            None => f.write_str("anonymous")?,
            Some(Identity::Secret { node: None }) => f.write_str("administrator")?,
            Some(Identity::Secret { node: Some(node) }) => write!(f, "node {node}")?,
            Some(Identity::User(claim)) => write!(f, "user {}", claim.name.escape_ascii())?,
        }
        write!(f, " at {}", self.0.peer())?;
        match self.0.peer_identity().and_then(|certificate| certificate.common_name()) {
            Some(name) => write!(f, " with the certificate {name:?}"),
            None => Ok(()),
        }
    }
}

/// Serves `KvLogin` for a node.
pub(crate) struct LoginService {
    node: Arc<Node>,
}

impl LoginService {
    pub(crate) fn new(node: Arc<Node>) -> KvLoginServer<LoginService> {
        KvLoginServer::new(LoginService { node })
    }
}

impl KvLogin for LoginService {
    fn challenge(&self, cx: &CallContext, request: Nonce) -> Result<Nonce, Status> {
        let (client, server) = (nonce(&request)?, random_bytes());
        cx.connection_state::<Connection>().nonces.lock(|nonces| *nonces = Some((client, server)));
        Ok(Nonce { nonce: Bytes::copy_from_slice(&server) })
    }

    fn prove(&self, cx: &CallContext, request: ProveRequest) -> Result<ProveResponse, Status> {
        let nonces = cx.connection_state::<Connection>().nonces.lock(Option::take);
        let (client, server) =
            nonces.ok_or_else(|| Status::invalid_argument("Challenge comes before Prove"))?;
        let (transcript, own) =
            (Transcript { client, server, node: request.node }, self.node.cluster_secret());
        let is_proved = |secret: &&String| {
            request
                .proofs
                .iter()
                .take(MAX_SECRETS)
                .any(|proof| transcript.is_proof(Side::Client, secret, proof))
        };
        match own.reveal().iter().find(is_proved) {
            Some(secret) => {
                identify(cx, Identity::Secret { node: request.node })?;
                Ok(ProveResponse { proof: transcript.proof(Side::Server, secret) })
            }
            None if own.is_required() => {
                Err(Status::new(Code::Unauthenticated, "the cluster secrets differ"))
            }
            None => Ok(ProveResponse::default()),
        }
    }

    fn log_in(&self, cx: &CallContext, request: LogInRequest) -> Result<LogInResponse, Status> {
        if request.user.len() > MAX_NAME_BYTES {
            return Err(Status::invalid_argument("the name of the user is too long"));
        }
        // The user may be new, and this node may be behind.
        let newer_users = match self.node.known_users().log_in(&request.user, &request.password) {
            Some(_) => None,
            None => self.node.current_users(time::now() + LEADER_TIMEOUT).ok(),
        };
        let (name, password_hash) = (Bytes::copy_from_slice(&request.user), hash(&request.password));
        identify(cx, Identity::User(Claim { name, password_hash, newer_users }))?;
        Ok(LogInResponse {})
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
