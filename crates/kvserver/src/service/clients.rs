//! `ClientsService`: answers what other nodes ask about the Redis clients of this node.

use fiber_rpc::{CallContext, Dispatch, Status};
use kv_listeners::resp::ServerHandle;
use kv_protocol::wire::proto::{ClientsRequest, ClientsResponse, KvClients};

/// A node without a Redis listener has no handle, and no clients.
pub(crate) struct ClientsService(pub(crate) Option<ServerHandle>);

impl KvClients for ClientsService {
    fn ask(&self, _: &CallContext, request: ClientsRequest) -> Result<ClientsResponse, Status> {
        let Some(listener) = &self.0 else { return Ok(ClientsResponse::default()) };
        listener.answer_node(&request.words).map_err(Status::invalid_argument)
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        Dispatch::Fiber
    }
}
