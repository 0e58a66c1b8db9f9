//! Runs a node inside a test program, with real files and sockets, for `tests/server/`.
//!
//! The node starts and stops by the same code as in a process of its own. Only signals, logging and
//! the supervisor are left out.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kv_config::Config;
use kv_listeners::api::{NodeApi, Run};
use kv_listeners::{http, resp};
use kv_node::error::NodeError;
use kv_node::storage::volume::Volume;
use raft_core::core::NodeId;

use super::running::Running;
use super::startup::start_on;
use super::{Node, Options};

/// A running node. Its methods are called in a fiber, except [`Embedded::node`].
pub struct Embedded(Running);

impl Embedded {
    /// Starts node `id` with the listeners that `config` gives it.
    ///
    /// # Errors
    /// The node did not start.
    pub fn start(config: Config, id: u64) -> Result<Embedded, NodeError> {
        start_on(Volume::REAL, config, NodeId(id), Options::default()).map(Embedded)
    }

    /// The node, whose [`Node::api`] reports its status and metrics.
    pub fn node(&self) -> &Arc<Node> {
        &self.0.node
    }

    /// Opens a Redis listener for a node that has none. `config` may have timeouts and limits that
    /// no configuration file can set.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn listen(node: &Node, address: SocketAddr, config: resp::Config) -> io::Result<resp::Server> {
        resp::Server::open(address, config, Arc::clone(&node.services.api), &node.metrics)
    }

    /// As [`Embedded::listen`]. The commands of the listener pass through what `wrap` makes of the
    /// node's own [`Run`], so that a test can count them or let them fail.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn listen_through(
        node: &Node,
        address: SocketAddr,
        config: resp::Config,
        wrap: impl FnOnce(Box<dyn Run>) -> Box<dyn Run>,
    ) -> io::Result<resp::Server> {
        let api =
            NodeApi::new(wrap(Box::new(node.services.calls.clone())), Box::new(node.services.calls.clone()));
        resp::Server::open(address, config, api, &node.metrics)
    }

    /// Opens an HTTP listener for a node that has none.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn listen_for_http(
        node: &Node,
        address: SocketAddr,
        config: http::Config,
    ) -> io::Result<http::Server> {
        http::Server::open(address, config, Arc::clone(&node.services.api), &node.metrics)
    }

    /// Stops the node, without waiting for its clients or for a successor.
    pub fn stop(self) {
        self.0.node.begin_stop();
        self.0.stop(Duration::ZERO);
    }
}
