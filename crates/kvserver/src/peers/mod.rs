//! The other nodes: the `connections` to them, the `view` of who is a member, their `health`, and
//! the calls that only nodes make. `kv_protocol::wire` has those that clients make, too.

pub(crate) mod broadcast;
pub(crate) mod connections;
pub(crate) mod health;
pub(crate) mod introduction;
pub(crate) mod lag;
pub(crate) mod owners;
pub(crate) mod ticks;
pub(crate) mod view;
