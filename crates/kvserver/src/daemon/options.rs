//! How a node is run, beside its configuration.

use kv_protocol::command::APPLICATION_VERSION;
use raft_core::members::Occasion;

/// How a node is run, beside its configuration.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// Stop when standard input is closed.
    pub stop_with_stdin: bool,
    /// A node without data waits until it is made a member of a cluster that exists, instead of
    /// founding one.
    pub joins: bool,
    /// Vote at once if the node has no data, see [`VOTE_FLAG`](kv_node::members::VOTE_FLAG).
    pub votes_without_data: bool,
    /// The only occasion on which `votes_without_data` acts.
    pub occasion: Option<Occasion>,
    /// The node runs as `redis-server`.
    pub(crate) is_redis_server: bool,
    /// Clients get `LOADING` until the steps of [`Loading`](super::Loading) are done.
    pub(crate) loads: bool,
    /// Tests have nodes pretend to be of another release.
    #[cfg(test)]
    pub(crate) application: Option<u16>,
}

impl Options {
    /// The version of the application that the node reports to the others.
    pub(super) fn application(&self) -> u16 {
        #[cfg(test)]
        if let Some(pretended) = self.application {
            return pretended;
        }
        APPLICATION_VERSION
    }
}
