//! `RequestOptions`: what travels with a batch from its connection to the group.

use std::time::Instant;

use kv_protocol::command::{Origin, ReadMode};

/// How a batch is executed.
#[derive(Clone, Copy, Debug)]
pub struct RequestOptions {
    pub deadline: Instant,
    /// About how many bytes of answers are wanted. The requests after them are not started.
    pub reply_bytes: usize,
    pub read_mode: ReadMode,
    pub forwarding: Forwarding,
    pub origin: Origin,
    /// Whether the batch may share a job with the batches of other Redis clients.
    pub may_share: bool,
}

/// Whether a request that this node cannot execute may be sent on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarding {
    /// Nowhere: this node must lead, or refuse.
    Off,
    /// To the leader. For requests of clerks, which ask another node themselves, and of other
    /// nodes, so that no request goes round in circles.
    ToLeader,
    /// Also to a member that reaches the leader, if this node does not.
    ThroughOthers,
}

impl RequestOptions {
    pub fn new(
        deadline: Instant,
        reply_bytes: usize,
        read_mode: ReadMode,
        forwarding: Forwarding,
    ) -> RequestOptions {
        RequestOptions {
            deadline,
            reply_bytes,
            read_mode,
            forwarding,
            origin: Origin::default(),
            may_share: false,
        }
    }

    /// The options of a node's own requests.
    #[inline]
    pub fn until(deadline: Instant) -> RequestOptions {
        RequestOptions::new(deadline, usize::MAX, ReadMode::Configured, Forwarding::ThroughOthers)
    }
}
