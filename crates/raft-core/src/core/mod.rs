//! The Raft protocol as a pure state machine: events in, effects out.
//!
//! Nothing in this module does I/O, reads a clock, starts a thread, draws global randomness or
//! iterates a hash map; it imports nothing from the rest of the workspace. The same seed and the
//! same events give the same effects. References are to the extended Raft paper (Ongaro,
//! Ousterhout 2014) by section, and to Ongaro's thesis by "thesis §".
//!
//! # Guarantees of Raft
//!
//! A group of nodes agrees on one sequence of commands, the log, and every node applies it to its
//! state machine. Raft guarantees the following as long as a majority of the disks keeps the stored
//! data (paper Figure 3):
//!
//! - *Election Safety*: a term has at most one leader.
//! - *Leader Append-Only*: a leader never removes or replaces an entry of its log.
//! - *Log Matching*: logs that agree on the term of one index agree on everything up to it.
//! - *Leader Completeness*: an entry that was committed in a term is in the log of every later
//!   leader.
//! - *State Machine Safety*: no two nodes ever apply different commands at one index.
//!
//! The simulation in `tests/simulation/cores.rs` checks these after every step.
//!
//! # One way in, one way out
//!
//! ```text
//!                      ┌──────────────────────── Core ────────────────────────┐
//!  Tick                │ node/mod       compares terms                        │   Persist  ──► storage
//!  Message        step │ node/follower  node/candidate  node/leader           │   Send     ──► transport
//!  Propose, Read ────► │   │                                                  │ ► Apply, Restore ──► state machine
//!  Persisted           │   ▼                                                  │   Appended, Rejected,
//!  Applied             │ log   progress   read   quorum   gate (durability)   │   ReadReady ──► clients
//!  Snapshot*           └──────────────────────────────────────────────────────┘   SendSnapshot, RoleChanged, Fatal
//! ```
//!
//! [`Core::step`] takes an [`Event`]; [`Core::take_effects`] returns the [`Effect`]s of everything
//! stepped since. A driver gets batching without extra work if it steps all waiting events before
//! it takes the effects: one write, one append per peer, one acknowledgement and one round of
//! heartbeats for the whole batch.
//!
//! # Elections (paper §5.2, §5.4.1)
//!
//! Time is counted in ticks. A follower that hears from no leader for a random number of ticks asks
//! the others whether they would vote for it (PreVote, thesis §9.6). Only if a majority would, it
//! raises its term and votes for itself. *When that vote is durable*, it asks for votes. A node
//! votes once a term, for a log at least as up to date as its own. It does not vote while it hears
//! a leader (thesis §6.2), unless that leader itself asked for the election (thesis §3.10). A
//! leader that hears from no majority for an election timeout steps down (CheckQuorum). So does a
//! leader whose own disk is much slower than those of a majority, after it has tried to transfer
//! the leadership. A sync may take longer than an election timeout; the module `node/candidate`
//! describes how elections succeed nevertheless. On far links the timeouts grow with the round-trip
//! time (`node/distance`). A leader also gives way if its disk stays slow (`node/disk`), if its
//! state machine hangs (`node/stalls`), or if its large messages reach no majority (`node/links`).
//!
//! # The log (paper §5.3, §5.4.2)
//!
//! A leader appends commands to its log and streams them to each peer within a window of messages
//! and bytes (`progress`). Each append names the entry before it. A follower that lacks that entry
//! answers where the logs might agree, by term and index, so that a whole term of conflicts costs
//! one round trip. An entry of the leader's own term that a majority holds durably is committed,
//! and everything before it with it. The leader's own disk counts as one of the voters (thesis
//! §10.2.1). Every term starts with an empty entry, so that there is one to commit (paper §8). If a
//! follower has lost entries that it had acknowledged, the leader detects that and sends them again
//! (`progress`).
//!
//! # Durability (`gate`)
//!
//! Asynchronous storage is the only mode. A write gets a ticket; votes and acknowledgements that
//! depend on it are held until the driver reports it. When the log is cut, the range that earlier
//! writes cover is cut, too. So a write that was overwritten while it was in flight never counts. A
//! follower acknowledges "my durable log agrees with this term's leader up to here", once for all
//! appends before it. The state machine gets entries that are committed *and* durable on this node.
//!
//! # Reads (`read`, thesis §6.4)
//!
//! A read waits until a majority has answered a heartbeat that was sent after the read began. Then
//! it is safe to read at the commit index of the time when the read began. Tokens that the leader
//! makes identify the rounds of heartbeats. With leases (`node/lease`) a read does not wait: a
//! majority has promised to elect no other leader for now.
//!
//! # Snapshots (paper §7)
//!
//! The driver takes a snapshot of the state machine and reports it; the core then drops the log
//! before it, except for a tail. A peer that needs dropped entries gets the newest snapshot, which
//! is sent beside the messages. The receiver's core is notified when the verified snapshot is in a
//! spool, and decides whether it is newer than its state.
//!
//! # Members (`membership`, paper §6, thesis §4)
//!
//! A leader changes the members by an entry that holds the whole new list; see
//! [`Core::change_members`]. Any set can become any other: if more than one voter differs, through
//! a joint membership. Learners receive the log without a vote. A leader that was removed transfers
//! the leadership and becomes a follower.
//!
//! # Invalid input
//!
//! Messages of peers are checked before they are used: malformed, late, doubled or misdirected ones
//! are ignored or answered, and never cause a panic. Some cases are impossible unless the
//! guarantees of the protocol are already broken: two leaders in a term, or a leader that
//! contradicts a committed entry. They become [`Effect::Fatal`], with the values that were found.
//!
//! # What is left out
//!
//! - Forwarding of proposals and reads by followers: the driver knows the leader.
//! - A node does not detect that it has lost its disk. The driver must report it, see
//!   [`Core::withhold_votes`].
//! - Applying entries before the own disk has them; see `log`.
//! - Reading entries back from disk, for other drivers than the `replica` module. Their core keeps
//!   the log since the last snapshot in memory.

mod catch_up;
mod config;
mod effect;
mod event;
mod gate;
mod log;
mod marks;
mod membership;
mod message;
mod node;
mod progress;
mod quorum;
mod random;
mod read;
mod run;
mod slots;
mod status;
mod types;

pub use config::{Config, ConfigError};
pub use effect::{Effect, Invariant};
pub use event::{ChangeRefused, Event, RejectReason, TransferRefused};
#[cfg(feature = "replica")]
pub(crate) use marks::Marks;
#[cfg(feature = "replica")]
pub(crate) use membership::MAX_MEMBERSHIP_BYTES;
pub use membership::{
    MAX_MEMBERS, MAX_ZONE_BYTES, Member, Membership, MembershipDecodeError, MembershipError, PROTOCOL,
    Standing,
};
pub use message::{
    AppendEntries, AppendRejection, AppendResponse, Body, Heartbeat, HeartbeatResponse, Message, ReadToken,
    RequestVote, VoteResponse,
};
#[cfg(feature = "replica")]
pub(crate) use node::WITNESS_WINDOW_BYTES;
#[cfg(feature = "replica")]
pub(crate) use node::is_about_apply;
pub use node::{Core, FORCED_TERM_GAP, Restored};
pub use progress::ReplicationState;
pub use quorum::{Joint, Majority, VoteResult};
pub use run::{Packer, Run};
pub use status::{PeerStatus, Status};
pub use types::{
    ConfState, Entry, EntryId, EntryKind, HardState, Index, NodeId, Role, SnapshotMeta, Tag, Term, Ticket,
};
