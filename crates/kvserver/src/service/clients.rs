//! `ClientsService`: answers what other nodes and `kvctl top` ask about the Redis clients of this
//! node, and whether it is ready for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use fiber_rpc::{CallContext, ChannelState, Dispatch, Status};
use kv_listeners::api::NodeApi;
use kv_listeners::resp::ServerHandle;
use kv_node::auth::users::Auth;
use kv_node::peers::connections::Peers;
use kv_node::status::IS_READY;
use kv_protocol::command::health::spare_voters;
use kv_protocol::wire::hot_keys::TOP;
use kv_protocol::wire::proto::{ClientsRequest, ClientsResponse, KvClients};
use kv_store::redis::renames::Renames;
use raft_core::core::NodeId;

use super::gate;
use super::renames::rights_of_client;

pub(crate) struct ClientsService {
    /// A node without a Redis listener has no handle, and no clients.
    pub(crate) listener: Option<ServerHandle>,
    pub(crate) auth: Arc<Auth>,
    pub(crate) renames: Renames,
    pub(crate) node: Arc<NodeApi>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) leaving: Arc<Leaving>,
}

/// How far a node with `stop_guard` is on the way to its stop.
#[derive(Default)]
pub(crate) struct Leaving {
    /// It has got a signal.
    pub(crate) is_asked: AtomicBool,
    /// It claims the turn to stop, or has it.
    pub(crate) claims: AtomicBool,
}

impl ClientsService {
    /// Returns a reason unless this node is connected to a majority without `leaver`. A voter that
    /// has just returned can be ready before the other followers know its new address.
    fn lack_without(&self, leaver: u64) -> Option<String> {
        let health = self.node.health();
        let is_connected = |id| {
            let channel = self.peers.transport().channel(NodeId(id));
            channel.is_some_and(|channel| channel.state() == ChannelState::Healthy)
        };
        let is_there = |id| id == self.node.id().0 || id != leaver && is_connected(id);
        let voters = health.members.iter().filter(|member| member.votes);
        let spare = spare_voters(voters.map(|it| (is_there(it.id), health.witnesses.contains(&it.id))));
        spare.is_none().then(|| format!("it reaches no majority without node {leaver}"))
    }
}

impl KvClients for ClientsService {
    fn ask(&self, cx: &CallContext, request: ClientsRequest) -> Result<ClientsResponse, Status> {
        let rights = gate::rights(&self.auth, cx)?;
        if request.words == [TOP] {
            let rights = rights_of_client(cx, rights, &self.renames);
            rights.check_hot_keys().map_err(gate::denied)?;
            let keys = self.listener.as_ref().map(|it| it.hot_keys(&rights.sight())).unwrap_or_default();
            return Ok(ClientsResponse {
                count: keys.len() as u64,
                lines: serde_json::json!(keys).to_string(),
            });
        }
        if let [question, leaver @ ..] = &request.words[..]
            && question == IS_READY
        {
            let claim = self.leaving.claims.load(SeqCst).then(|| "node is stopping".to_owned());
            let leaver = leaver.first().and_then(|id| str::from_utf8(id).ok()?.parse().ok());
            let reason = claim.or_else(|| self.node.ready().err());
            let lines = reason.or_else(|| self.lack_without(leaver?)).unwrap_or_default();
            return Ok(ClientsResponse { count: self.leaving.is_asked.load(SeqCst).into(), lines });
        }
        if rights.is_some() {
            return Err(gate::denied("this method needs the cluster secret".to_owned()));
        }
        let Some(listener) = &self.listener else { return Ok(ClientsResponse::default()) };
        listener.answer_node(&request.words).map_err(Status::invalid_argument)
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Fiber
    }
}
