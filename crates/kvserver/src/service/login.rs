//! The serving side of [`KvLogin`](kv_protocol::wire::login), and who a connection has logged in
//! as.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::sync::Spin;
use kv_node::auth::users::Auth;
use kv_protocol::secret::{MAX_SECRETS, random_bytes};
use kv_protocol::wire::login::{Side, Transcript, nonce};
use kv_protocol::wire::proto::{
    KvLogin, KvLoginServer, LogInRequest, LogInResponse, Nonce, ProveRequest, ProveResponse,
};
use kv_store::acl::hash;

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
    auth: Arc<Auth>,
}

impl LoginService {
    pub(crate) fn new(auth: Arc<Auth>) -> KvLoginServer<LoginService> {
        KvLoginServer::new(LoginService { auth })
    }
}

impl KvLogin for LoginService {
    fn challenge(&self, cx: &CallContext, request: Nonce) -> Result<Nonce, Status> {
        let client = nonce(&request)?;
        let server = random_bytes();
        cx.connection_state::<Connection>().nonces.lock(|nonces| *nonces = Some((client, server)));
        Ok(Nonce { nonce: Bytes::copy_from_slice(&server) })
    }

    fn prove(&self, cx: &CallContext, request: ProveRequest) -> Result<ProveResponse, Status> {
        let nonces = cx.connection_state::<Connection>().nonces.lock(Option::take);
        let (client, server) =
            nonces.ok_or_else(|| Status::invalid_argument("Challenge comes before Prove"))?;
        let transcript = Transcript { client, server, node: request.node };
        let own = self.auth.cluster_secret();
        let is_proved = |secret: &&String| {
            // The secret of a machine comes after those of the configuration.
            request
                .proofs
                .iter()
                .take(MAX_SECRETS + 1)
                .any(|proof| transcript.is_proof(Side::Client, secret, proof))
        };
        match own.reveal().iter().find(is_proved) {
            Some(secret) => {
                identify(cx, Identity::Secret { node: request.node })?;
                Ok(ProveResponse { proof: transcript.proof(Side::Server, secret) })
            }
            None if self.auth.configured_secret().is_required() || self.auth.needs_password() => {
                Err(Status::new(Code::Unauthenticated, "the cluster secrets differ"))
            }
            None => Ok(ProveResponse::default()),
        }
    }

    fn log_in(&self, cx: &CallContext, request: LogInRequest) -> Result<LogInResponse, Status> {
        let name = Bytes::copy_from_slice(&request.user);
        let password_hash = hash(&request.password);
        identify(cx, Identity::User(Claim { name, password_hash }))?;
        Ok(LogInResponse {})
    }
}
