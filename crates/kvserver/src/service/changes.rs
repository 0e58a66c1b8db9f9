//! `FeedService`: `CHANGES` at the peer port, for `kvctl changes`.

use std::sync::Arc;

use bytes::Bytes;
use fiber_rpc::service::{Incoming, Outgoing};
use fiber_rpc::{CallContext, Code, MethodKind, Service, Status};
use fiber_runtime::time;
use kv_node::auth::users::Auth;
use kv_node::changes::wire::{self, FEED_SERVICE, Progress};
use kv_node::changes::{ChangeFeed, FeedError, Reading};
use kv_protocol::slots;
use kv_store::redis::renames::Renames;

use super::renames::rights_of_client;
use super::{DEFAULT_DEADLINE, gate};

pub(crate) struct FeedService {
    pub(crate) feed: Arc<ChangeFeed>,
    pub(crate) auth: Arc<Auth>,
    pub(crate) renames: Renames,
}

impl FeedService {
    fn read(&self, cx: &CallContext, question: &[u8]) -> Result<Bytes, Status> {
        let rights = || {
            let rights = rights_of_client(cx, gate::rights(&self.auth, cx)?, &self.renames);
            rights.check_changes().map_err(gate::denied).map(|()| rights)
        };
        let words: Vec<Vec<u8>> = slots::decode(question).map_err(Status::invalid_argument)?;
        let words = Vec::from_iter(words.iter().map(Vec::as_slice));
        let before = rights()?;
        let mut reading =
            Reading::begin(&self.feed, &words, &before.sight(), DEFAULT_DEADLINE).map_err(status)?;
        if let Some(block) = reading.block.filter(|_| reading.changes.is_empty()) {
            reading.wait(&before.sight(), Some(time::now() + block.min(DEFAULT_DEADLINE))).map_err(status)?;
            reading.restrict(&rights()?.sight()).map_err(status)?;
        }
        let progress = Progress { cursor: reading.cursor.to_string(), lag_ms: reading.lag_ms() };
        Ok(wire::encode(&progress, &reading.changes))
    }
}

fn status(error: FeedError) -> Status {
    Status::new(if error.is_transient() { Code::Unavailable } else { Code::Application }, error.to_string())
}

impl Service for FeedService {
    fn name(&self) -> &str {
        FEED_SERVICE
    }

    fn method_kind(&self, _: &str) -> MethodKind {
        MethodKind::ServerStreaming
    }

    /// It only reads, and a reader that has left must not keep a fiber.
    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn call(&self, _: &CallContext, method: &str, _: Bytes) -> Result<Bytes, Status> {
        Err(Status::unknown_method(FEED_SERVICE, method))
    }

    fn stream(
        &self,
        cx: &CallContext,
        _: &str,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        wire::answer_in_parts(incoming, &outgoing, |question| self.read(cx, question))
    }
}
