//! The node as a member of a shard.
//!
//! - `leaders`: finds the leaders of the other shards. `remote`: the calls to them.
//! - `lineups`: the members and leaders in the map.
//! - `requests`: the requests of clerks. `backup`: one backup of all shards.
//! - `wishes`: what operators ask for and see. `joining`: the checks of a new shard.
//! - `forecast`: what a report says about the moves that are left.
//! - `auditor`: checks that each slot has one owner. `inquiries`: how nodes learn the result.
//! - `service`: `KvShards`.

pub(crate) mod auditor;
pub(crate) mod backup;
pub(crate) mod corrections;
pub(crate) mod inquiries;
pub(crate) mod leaders;
pub(crate) mod lineups;
pub(crate) mod requests;
pub(crate) mod service;
pub(crate) mod wishes;
