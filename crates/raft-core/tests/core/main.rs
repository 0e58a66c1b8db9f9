//! Tests of the pure core, one topic per file. [`paper`] follows the extended Raft paper sentence
//! by sentence; the other files test everything beyond it.

mod election;
mod etcd_confchange;
mod etcd_interaction;
mod etcd_quorum;
mod etcd_script;
mod forced;
mod forgotten;
mod garbage;
mod harness;
mod lease;
mod member_changes;
mod membership;
mod paper;
mod read;
mod replication;
mod slow_disks;
mod snapshot;
mod stalls;
mod storage;
