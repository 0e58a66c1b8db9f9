//! `ClientsService`: answers what other nodes and `kvctl top` ask about the Redis clients of this
//! node, and whether it is ready for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use fiber_rpc::{CallContext, Dispatch, Status};
use kv_listeners::api::NodeApi;
use kv_listeners::resp::ServerHandle;
use kv_node::auth::users::Auth;
use kv_node::status::IS_READY;
use kv_protocol::wire::hot_keys::TOP;
use kv_protocol::wire::proto::{ClientsRequest, ClientsResponse, KvClients};
use kv_store::redis::renames::Renames;

use super::gate;
use super::renames::rights_of_client;

pub(crate) struct ClientsService {
    /// A node without a Redis listener has no handle, and no clients.
    pub(crate) listener: Option<ServerHandle>,
    pub(crate) auth: Arc<Auth>,
    pub(crate) renames: Renames,
    pub(crate) node: Arc<NodeApi>,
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
        if request.words == [IS_READY] {
            let claim = self.leaving.claims.load(SeqCst).then(|| "node is stopping".to_owned());
            let lines = claim.or_else(|| self.node.ready().err()).unwrap_or_default();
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
