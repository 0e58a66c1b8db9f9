//! The IDs of clients. Behind a load balancer, an ID from one node comes back at another, and must
//! not name a stranger there. So each start of a node counts from a number of its own:
//!
//! ```text
//!   node + 1 (7 bits) | 0 | random (45 bits)       below 2^53, which JavaScript and Lua can hold
//! ```
//!
//! The random part separates the starts of a node, and the nodes of different shards.

use std::ops::Range;

use kv_protocol::command::random;

const NODE_BIT: u32 = 46;

/// Returns the ID of the first client of a node.
pub(super) fn first(node: u64) -> u64 {
    ((node + 1) << NODE_BIT) + random::any() % (1 << (NODE_BIT - 1))
}

/// # Errors
/// Another node has given out the ID, so this one cannot say whether that client exists.
pub(super) fn check(id: u64, own: Range<u64>) -> Result<(), String> {
    let is_of_a_node = (1 << NODE_BIT..1 << 53).contains(&id);
    if is_of_a_node && !own.contains(&id) {
        return Err(format!("ERR client ID {id} is from another node, or from before a restart"));
    }
    Ok(())
}
