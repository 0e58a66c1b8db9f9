//! `ClientsService`: answers what other nodes and `kvctl top` ask about the Redis clients of this
//! node.

use std::sync::Arc;

use fiber_rpc::{CallContext, Dispatch, Status};
use kv_listeners::resp::ServerHandle;
use kv_node::auth::users::Auth;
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
