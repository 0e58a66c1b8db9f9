//! The IDs of clients. Behind a load balancer, an ID from one node comes back at another, and must
//! not name a stranger there. So each start of a node counts from a number of its own:
//!
//! ```text
//!   node + 1 (7 bits) | 0 | random (45 bits)       below 2^53, which JavaScript and Lua can hold
//! ```
//!
//! The random part separates the starts of a node, and the nodes of different shards.

use kv_protocol::command::random;

const NODE_BIT: u32 = 46;

/// Returns the ID of the first client of a node.
pub(super) fn first(node: u64) -> u64 {
    ((node + 1) << NODE_BIT) + random::any() % (1 << (NODE_BIT - 1))
}

/// Returns the node that has given out an ID. Each shard may have a node with that number.
pub(super) fn node(id: u64) -> Option<u64> {
    (1 << NODE_BIT..1 << 53).contains(&id).then(|| (id >> NODE_BIT) - 1)
}
