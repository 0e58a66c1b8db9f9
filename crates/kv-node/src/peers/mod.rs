//! The other nodes: the `connections` to them, the `view` of who is a member, their `health`, and
//! the calls that only nodes make. `kv_protocol::wire` has those that clients make, too.

pub mod broadcast;
pub mod connections;
pub mod full_status;
pub mod health;
pub mod introduction;
pub(crate) mod lag;
pub mod owners;
pub mod release;
pub mod view;
