//! Refuses the nodes with a version below [`OLDEST_VERSION`].
//!
//! Such a node would skip the entries that it cannot read, and its state would diverge. So each
//! connection to another node begins with the question for its version, and fails if that is too
//! low. Raft answers over the connections that a node opens itself. So the old node gets no entry,
//! no request for a vote, no vote and no acknowledgement. To Raft it is a node that is down.

use std::collections::BTreeSet;
use std::sync::Arc;

use fiber_rpc::{Code, Login, LoginCalls, Status};
use fiber_runtime::sync::Spin;
use kv_protocol::command::since::{OLDEST_VERSION, release_refusal};
use kv_protocol::throttle::Throttle;
use kv_protocol::wire::is_refusal;
use kv_protocol::wire::proto::{IntroduceRequest, IntroduceResponse};
use prost::Message;
use raft_core::core::NodeId;

/// The [`Login`] of a node's connections to other nodes.
pub struct ReleaseCheck {
    id: NodeId,
    /// The name of the own cluster.
    cluster: String,
    /// The lowest version of the application that is admitted.
    oldest: u16,
    /// The proof of the cluster secret, which comes first.
    secret: Option<Arc<dyn Login>>,
    /// The nodes of the own cluster that were refused when they were last reached.
    outdated: Spin<BTreeSet<NodeId>>,
    log: Throttle,
}

impl ReleaseCheck {
    /// Makes the check of node `id`, whose own version of the application is `application`.
    pub(super) fn new(
        id: NodeId,
        cluster: &str,
        application: u16,
        secret: Option<Arc<dyn Login>>,
    ) -> ReleaseCheck {
        ReleaseCheck {
            id,
            cluster: cluster.to_owned(),
            // The nodes of a test may all pretend to be older.
            oldest: OLDEST_VERSION.min(application),
            secret,
            outdated: Spin::default(),
            log: Throttle::default(),
        }
    }

    /// Checks the version that a node reports, and remembers the result.
    ///
    /// # Errors
    /// The release of that node is too old. The message says what to do.
    pub fn check(&self, node: &IntroduceResponse) -> Result<(), Status> {
        let id = NodeId(node.id);
        let is_outdated = node.application < self.oldest.into();
        let mut name = format!("node {id}");
        if node.cluster == self.cluster {
            self.outdated.lock(|all| if is_outdated { all.insert(id) } else { all.remove(&id) });
        } else {
            name += &format!(" of the cluster {:?}", node.cluster);
        }
        if is_outdated { Err(self.refuse(&name)) } else { Ok(()) }
    }

    /// The nodes of the own cluster that were refused when they were last reached.
    pub fn outdated_nodes(&self) -> Vec<NodeId> {
        self.outdated.lock(|all| all.iter().copied().collect())
    }

    fn refuse(&self, node: &str) -> Status {
        let reason = release_refusal(node);
        if self.log.admits() {
            tracing::warn!(target: "kvserver::peers::release", "{reason}");
        }
        Status::not_executed(Code::Unavailable, reason)
    }
}

impl Login for ReleaseCheck {
    fn log_in(&self, calls: &mut LoginCalls<'_>) -> Result<(), Status> {
        if let Some(secret) = &self.secret {
            secret.log_in(calls)?;
        }
        let question = IntroduceRequest { from: self.id.0, ..IntroduceRequest::default() };
        match calls.call("moon.kv.KvPeer", "Introduce", question.encode_to_vec().into()) {
            Ok(answer) => match IntroduceResponse::decode(answer) {
                Ok(node) => self.check(&node),
                Err(error) => Err(Status::invalid_argument(error.to_string())),
            },
            // That node refuses each call on this connection in the same way.
            Err(status) if is_refusal(&status) => Ok(()),
            Err(status) if status.code() == Code::UnknownService => Err(self.refuse("another node")),
            Err(status) => Err(status),
        }
    }
}
