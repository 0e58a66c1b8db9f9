//! Supervises a running node: repairs a state that differs, waits for a reason to stop, and stops.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sync::Mutex;
use fiber_runtime::sync::channel::{Receiver, Sender};
use fiber_runtime::{FiberBuilder, time};
use kv_config::Config;
use kv_node::error::NodeError;
use kv_store::machine::KvMachine;
use raft_core::replica::{Replica, ReplicaError};

use super::host::start_failure;
use super::options::Options;
use super::reload::Reload;
use super::repair::repair;
use super::running::Running;
use super::{Node, manager, stop_guard};

/// Events that wait for the supervisor. Further ones are dropped: the node is stopping already.
pub(super) const MAX_EVENTS: usize = 4;

/// Why a node is to end.
#[derive(Debug)]
pub(crate) enum Stop {
    Signal(i32),
    InputClosed,
    /// A client has sent `SHUTDOWN`.
    Command,
    /// It has no place in its cluster.
    Refused(NodeError),
    Failed(Arc<ReplicaError>),
}

/// What the main fiber of a node waits for.
pub(crate) enum Event {
    Stop(Stop),
    /// The state or the log of the node differs from that of its cluster. The report says how.
    Differs(String),
}

/// Returns when the node has stopped. `sender` leads to `events`. Called in a fiber.
///
/// # Errors
/// The node could not go on.
pub(super) fn supervise(
    mut running: Running,
    options: Options,
    sender: &Sender<Event>,
    events: &Receiver<Event>,
    reload: Option<&Mutex<Reload>>,
) -> Result<(), NodeError> {
    let id = running.node.id.0;
    let stop_timeout = running.node.config.settings.stop_timeout_ms;
    let (mut running, mut reason) = loop {
        watch(&mut running, sender);
        let report = match events.recv().expect("the caller has a sender") {
            Event::Stop(reason) => break (Some(running), reason),
            Event::Differs(report) => report,
        };
        let mut reload = reload.map(Mutex::lock);
        let mut config = Config::clone(&running.node.config);
        reload.iter().for_each(|reload| config.settings.clone_from(&reload.settings));
        running = match repair(running, &report, config, options) {
            Ok(running) => running,
            Err(error) => break (None, Stop::Refused(error)),
        };
        reload.iter_mut().for_each(|reload| reload.follow(&running));
    };
    manager::notify(manager::STOPPING);
    match &reason {
        Stop::Signal(signal) => tracing::info!(signal, "stopping"),
        Stop::InputClosed => tracing::info!("stopping: the program that started this node has ended"),
        Stop::Command => tracing::info!("stopping: a client has sent SHUTDOWN"),
        Stop::Refused(error) => tracing::error!(%error, "stopping"),
        Stop::Failed(error) => tracing::error!(%error, "stopping: the replica cannot go on"),
    }
    if let (Stop::Signal(_), Some(running)) = (&reason, &running) {
        stop_guard::await_turn(&running.node, |length| {
            let Ok(event) = events.recv_until(time::now() + length) else { return true };
            if let Event::Stop(failure @ (Stop::Failed(_) | Stop::Refused(_))) = event {
                tracing::error!("the node has failed while it waited to stop");
                reason = failure;
            }
            false
        });
    }
    let is_graceful = matches!(reason, Stop::Signal(_) | Stop::InputClosed | Stop::Command);
    if is_graceful && let Some(running) = &running {
        running.drain();
    }
    let saved =
        running.as_mut().filter(|_| is_graceful).map_or(Ok(()), |running| running.save(stop_timeout / 2));
    let saved = saved.map_err(|problem| NodeError::System {
        action: "write the RDB file",
        source: std::io::Error::other(problem),
    });
    let deadline =
        time::now() + if matches!(reason, Stop::Failed(_)) { Duration::ZERO } else { stop_timeout };
    let secured = match &running {
        Some(running) if is_graceful => running.node.upkeep.storage_check.secure_snapshot(deadline),
        _ => Ok(()),
    };
    if let Some(running) = running {
        running.stop(deadline.saturating_duration_since(time::now()));
    }
    match reason {
        Stop::Failed(source) => Err(NodeError::Failed { id, source }),
        Stop::Refused(error) => Err(error),
        Stop::Signal(_) | Stop::InputClosed | Stop::Command => secured.and(saved),
    }
}

/// Sends an event when the node cannot go on as it is.
fn watch(running: &mut Running, events: &Sender<Event>) {
    let spawn = |name: &'static str, wait: Box<dyn FnOnce() -> Option<Event> + Send>| {
        let events = events.clone();
        // Full or closed: the node is stopping already.
        FiberBuilder::new()
            .name(name)
            .spawn(move || drop(wait().map(|event| events.try_send(event))))
            .detach();
    };
    let replica = running.replica.clone();
    let comparing = running.comparing.take();
    let node = Arc::clone(&running.node);
    spawn("watch-state", Box::new(|| comparing?.join().ok()?.map(Event::Differs)));
    spawn("watch", Box::new(move || wait_for_failure(&node, &replica)));
    let lifecycle = Arc::clone(&running.node.upkeep.lifecycle);
    if lifecycle.is_redis_server {
        let wait = move || {
            while !lifecycle.shutdown.has_begun() {
                lifecycle.shutdown.sleep(Duration::from_secs(3600));
            }
            Some(Event::Stop(Stop::Command))
        };
        spawn("watch-shutdown", Box::new(wait));
    }
}

/// Waits until the replica cannot go on. `None` if the node was asked to stop.
fn wait_for_failure(node: &Node, replica: &Replica<KvMachine>) -> Option<Event> {
    let error = replica.wait_fatal()?;
    Some(match &*error {
        ReplicaError::Invariant(broken) if broken.is_overruled() && node.upkeep.consistency.may_repair() => {
            Event::Differs(broken.message.clone())
        }
        _ if matches!(*error, ReplicaError::Refused(_)) || !replica.is_open() => {
            Event::Stop(Stop::Refused(start_failure(&node.config, replica.id(), error)))
        }
        _ => Event::Stop(Stop::Failed(error)),
    })
}
