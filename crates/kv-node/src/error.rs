//! `NodeError`: why a node did not start, or ended by itself.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use kv_process::logging;
use raft_core::replica::ReplicaError;

/// Why a node did not start, or ended by itself.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The conf file has no such node.
    #[error("node {id} is not in the configuration file, whose last node is {last}")]
    UnknownNode {
        /// The id that was asked for.
        id: u64,
        /// The largest id there is.
        last: u64,
    },
    /// The data directory cannot be made.
    #[error("cannot create data directory {}: {source}", path.display())]
    Data {
        /// The directory.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A listener cannot be opened.
    #[error("cannot listen on {address} ({door}): {source}{advice}", advice = listen_advice(.source))]
    Listen {
        /// Which listener: `rpc`, `resp` or `http`.
        door: &'static str,
        /// Its address.
        address: SocketAddr,
        /// Why.
        source: io::Error,
    },
    /// Logging cannot start.
    #[error("{0}")]
    Logging(#[from] logging::LogError),
    /// A thread, a signal handler or the runtime cannot be set up.
    #[error("cannot {action}: {source}")]
    System {
        /// What was tried.
        action: &'static str,
        /// Why it failed.
        source: io::Error,
    },
    /// The replica did not start.
    #[error("cannot recover node {id} from {}: {source}", path.display())]
    Recover {
        /// The node.
        id: u64,
        /// Its directory.
        path: PathBuf,
        /// Why.
        source: Arc<ReplicaError>,
    },
    /// The replica stopped by itself: going on could lose data.
    #[error("node {id} cannot go on: {source}")]
    Failed {
        /// The node.
        id: u64,
        /// Why.
        source: Arc<ReplicaError>,
    },
}

fn listen_advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::AddrNotAvailable => {
            ". This machine does not have that address. Check the node ID, and the node's address in the \
             configuration file"
        }
        _ => "",
    }
}

pub fn no_traces(reason: String) -> NodeError {
    NodeError::System { action: "send traces", source: io::Error::new(io::ErrorKind::InvalidInput, reason) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_of_another_machine_points_to_the_node_id() {
        let source = io::ErrorKind::AddrNotAvailable.into();
        let error = NodeError::Listen { door: "rpc", address: ([192, 0, 2, 1], 1).into(), source };
        assert!(error.to_string().contains("Check the node ID"), "{error}");
    }
}
