//! The way of a batch from the router to the leader of one shard.
//!
//! ```text
//!   gatherer ──► dispatcher ──► reads: a follower answers by itself
//!                           └─► batch ──► forwarder ──► the own group, or programs ──► another node
//! ```
//!
//! The forwarder finds other shards through `leaders`. After a failure, `decision` chooses between
//! a retry and the `receipts`. `in_flight` ends the calls to a leader that is unresponsive.

pub mod barrier;
pub mod batch;
pub mod clients;
pub mod decision;
pub mod dispatcher;
pub mod forwarder;
pub mod gatherer;
pub mod in_flight;
pub mod leaders;
pub(crate) mod programs;
pub mod reads;
pub mod receipts;
mod scripts;
