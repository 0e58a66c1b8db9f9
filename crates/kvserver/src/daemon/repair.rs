//! Gives a node whose state differs its data anew.
//!
//! Log and snapshots are set aside like damaged ones, with a file [`REPORT`] beside them. The node
//! reports the repair as long as that directory exists, also after a restart.

use std::time::Duration;

use fiber_runtime::offload;
use kv_admin::comparison::REPORT;
use kv_config::Config;
use kv_node::error::NodeError;
use kv_node::storage::directory;
use kv_store::machine::KvMachine;
use raft_core::replica::set_aside;
use raft_core::wal::{Disk as _, DiskFile as _};

use super::options::Options;
use super::running::Running;
use super::startup::start_on;

/// How long the listeners wait for their clients. All requests are refused already.
const GRACE: Duration = Duration::from_millis(200);

/// Ends a node whose state or log differs from that of its cluster, as `report` says. Sets its
/// files aside, and starts it as a node without data. Called in a fiber.
///
/// # Errors
/// The files cannot be moved, or the node does not start.
pub(crate) fn repair(
    running: Running,
    report: &str,
    config: Config,
    options: Options,
) -> Result<Running, NodeError> {
    let id = running.node.id;
    let path = directory::path(&config.settings.data, id);
    let store = running.node.group.store.clone();
    let volume = running.node.space.volume().clone();
    running.stop(GRACE);
    // The memory is needed for the next state, whichever fiber still holds the former node.
    drop(KvMachine::behind(store));
    let aside = offload(|| set_aside(&volume, &path));
    let aside =
        aside.map_err(|source| NodeError::System { action: "set the data of this node aside", source })?;
    if let Err(error) =
        offload(|| volume.create(&aside.join(REPORT))?.write_at(format!("{report}\n").as_bytes(), 0))
    {
        tracing::warn!(%error, "cannot record why the files were set aside");
    }
    tracing::warn!(kept = %aside.display(), report, "the state that differed is set aside. The node resyncs from the others");
    // The flag was given for the first start, and would let the empty node vote. Whatever its conf
    // file names, it must not found a cluster.
    start_on(volume, config, id, Options { votes_without_data: false, joins: true, loads: false, ..options })
}
