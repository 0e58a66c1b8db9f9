//! What a node that runs as `redis-server` does between its start and its first client. The node
//! runs meanwhile, so a signal stops it as at any other time.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::channel::Sender;
use fiber_runtime::{FiberBuilder, time};
use kv_listeners::api::NodeApi;
use kv_listeners::resp::lifecycle::Lifecycle;
use kv_node::error::NodeError;
use kv_protocol::command::APPLICATION_VERSION;

use super::supervisor::{Event, Stop};
use super::{Node, manager};

/// Pause between two looks at a node that recovers.
const POLL: Duration = Duration::from_millis(2);

/// The longest wait for the record of an upgrade. A node that cannot write goes on without it.
const VERSION_WAIT: Duration = Duration::from_secs(10);

/// The steps that `redis-server` adds to a start.
pub(crate) struct Loading {
    /// Writes the first lines of the log.
    pub(crate) announce: Box<dyn FnOnce()>,
    /// Called in a fiber once the node serves its peer port. An error stops the node.
    pub(crate) load: Load,
}

pub(crate) type Load = Box<dyn FnOnce(&NodeApi, &Lifecycle) -> Result<(), String> + Send>;

/// Waits until a cluster of one node has recorded the node's upgrade, because the configuration may
/// declare users that need the new version.
fn await_own_version(node: &Node) {
    let group = &node.group;
    let is_alone = group.replica.get().is_some_and(|replica| replica.members().members().len() == 1);
    let deadline = time::now() + VERSION_WAIT;
    let is_over = || group.is_stopping() || time::now() >= deadline;
    while is_alone && !group.versions.all_understand(APPLICATION_VERSION) && !is_over() {
        time::sleep(POLL);
    }
}

/// Runs `load` on a fiber of its own.
pub(super) fn spawn(node: Arc<Node>, load: Load, events: Sender<Event>) {
    let run = move || {
        while !node.group.is_stopping() && node.reports.reporter.readiness().is_err() {
            time::sleep(POLL);
        }
        await_own_version(&node);
        if node.group.is_stopping() {
            return;
        }
        match load(node.api(), &node.upkeep.lifecycle) {
            // The node stops.
            Ok(()) if node.upkeep.lifecycle.is_loading() => {}
            Ok(()) => manager::notify(manager::READY),
            Err(problem) => {
                let error = NodeError::System { action: "start", source: io::Error::other(problem) };
                // Full or closed: the node is stopping already.
                let _ = events.try_send(Event::Stop(Stop::Refused(error)));
            }
        }
    };
    FiberBuilder::new().name("load").spawn(run).detach();
}
