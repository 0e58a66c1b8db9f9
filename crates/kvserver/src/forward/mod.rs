//! The way of a batch from the router to the leader of one shard.
//!
//! ```text
//!   gatherer ──► dispatcher ──► reads: a follower answers by itself
//!                           └─► batch ──► forwarder ──► the own group, or programs ──► another node
//! ```
//!
//! The forwarder finds other shards through `leaders`. After a failure, `decision` chooses between
//! a retry and the `receipts`. `in_flight` ends the calls to a leader that is unresponsive.

pub(crate) mod barrier;
pub(crate) mod batch;
pub(crate) mod clients;
pub(crate) mod decision;
pub(crate) mod dispatcher;
pub(crate) mod forwarder;
pub(crate) mod gatherer;
pub(crate) mod in_flight;
pub(crate) mod leaders;
pub(crate) mod programs;
pub(crate) mod reads;
pub(crate) mod receipts;
pub(crate) mod scan;
