//! The running parts of a node, and their end.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fiber_rpc::ServerHandle;
use fiber_runtime::{FiberBuilder, JoinHandle, time};
use kv_listeners::resp::rdb_file::{Occasion, Saving};
use kv_listeners::{http, resp};
use kv_store::machine::KvMachine;
use raft_core::replica::Replica;

use super::Node;

/// Time limit for the calls of other nodes that are in flight.
const LAST_CALLS: Duration = Duration::from_millis(500);

/// Time limit for the last write to the log, even if the time for stopping is over.
const LAST_SYNC: Duration = Duration::from_secs(1);

/// Time limit for sending the last spans to the collector.
const LAST_TRACES: Duration = Duration::from_secs(1);

/// The running parts of a node.
pub(crate) struct Running {
    pub(crate) node: Arc<Node>,
    /// The replica, also while it waits for the other nodes before it opens its log.
    pub(crate) replica: Replica<KvMachine>,
    /// Ends with a report if the state of the node differs from that of the majority.
    pub(crate) comparing: Option<JoinHandle<Option<String>>>,
    pub(crate) resp: Option<(resp::ServerHandle, JoinHandle<()>)>,
    pub(crate) http: Option<(http::ServerHandle, JoinHandle<()>)>,
    pub(crate) rpc: ServerHandle,
}

impl Running {
    #[cfg(test)]
    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Sends the Redis clients to other nodes, and serves them meanwhile. Called in a fiber.
    pub(super) fn drain(&self) {
        self.node.group.begin_drain();
        self.resp.iter().for_each(|(listener, _)| listener.drain(self.node.config.settings.drain_ms));
    }

    /// Writes the files for Redis with all writes of this node's clients, and ends their
    /// connections. Returns at once without `rdb_file`. Called in a fiber.
    pub(super) fn save(&mut self, grace: Duration) -> Result<(), String> {
        let Some(file) = self.node.upkeep.rdb_file.clone() else { return Ok(()) };
        if !file.is_alone() {
            // A listener that was cancelled is closed, too.
            let _ = self.close_resp(grace).map(JoinHandle::join);
        }
        let lifecycle = &self.node.upkeep.lifecycle;
        let saving =
            match [&lifecycle.demands_save, &lifecycle.skips_save].map(|it| it.load(Ordering::SeqCst)) {
                [true, _] => Saving::Always,
                [_, true] => Saving::Never,
                _ => Saving::IfUsed,
            };
        let saved = file.save_for_stop(saving, Occasion::End);
        // A held write would use all of the time.
        let grace = if self.node.group.holds_writes() { grace.min(LAST_CALLS) } else { grace };
        let _ = self.close_resp(grace).map(JoinHandle::join);
        saved
    }

    /// Begins to close the Redis listener, unless it is closed.
    fn close_resp(&mut self, grace: Duration) -> Option<JoinHandle<()>> {
        let (handle, served) = self.resp.take()?;
        if let Some(path) = &self.node.config.settings.unix_socket {
            // Once the port is closed, the name may be that of the next server's socket.
            let _ = std::fs::remove_file(path);
        }
        Some(shutdown(move || handle.shutdown(grace), served))
    }

    /// Lets running requests finish, transfers the leadership, and ends everything. Called in a
    /// fiber.
    pub(crate) fn stop(mut self, grace: Duration) {
        let deadline = time::now() + grace;
        // The rest is for the leadership transfer and the log.
        let grace = grace.mul_f32(0.6);
        // The clients of this node's listeners finish their requests first. The other nodes are
        // served meanwhile.
        let listeners: Vec<JoinHandle<()>> = [
            self.close_resp(grace),
            self.http.map(|(handle, served)| shutdown(move || handle.shutdown(grace), served)),
        ]
        .into_iter()
        .flatten()
        .collect();
        for listener in listeners {
            // A listener that was cancelled is closed, too.
            let _ = listener.join();
        }
        if let Some(archiver) = &self.node.upkeep.archiver {
            archiver.close(deadline.saturating_duration_since(time::now()) / 2);
        }
        self.node.group.transfer_leadership(&[]);
        self.node.begin_stop();
        self.rpc.shutdown(deadline.min(time::now() + LAST_CALLS));
        let last_sync = deadline.max(time::now() + LAST_SYNC);
        self.replica.stop_until(last_sync);
        self.node.peers.transport().close();
        if let Some(traces) = self.node.peers.traces() {
            traces.finish(time::now() + LAST_TRACES);
        }
    }
}

/// Closes a listener on its own fiber, so that all listeners close at the same time.
fn shutdown(close: impl FnOnce() + Send + 'static, served: JoinHandle<()>) -> JoinHandle<()> {
    FiberBuilder::new().name("shutdown").spawn(move || {
        close();
        // A listener that was cancelled is closed, too.
        let _ = served.join();
    })
}
