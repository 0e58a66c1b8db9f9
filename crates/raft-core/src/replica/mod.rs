//! The fibers around the core: a node of a replicated state machine, from a client's command to its
//! result.
//!
//! ```text
//!  clients ── propose, read_barrier ──►┐
//!  peers ──── deliver ────────────────►│ owner fiber: core ├── Persist ──► log thread ── durable ──►┐
//!  ticks ─────────────────────────────►│                   ├── Send ─────► transport               │
//!       ▲                              └───────────────────┴── Apply ────► apply fiber ─ applied ─►│
//!       └──────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Each part owns the state that it changes: the owner fiber the core, the log thread the files,
//! the apply fiber the state machine. They communicate through bounded channels. The owner never
//! waits for any of them, or a slow disk would stop the heartbeats: items that a full channel does
//! not accept stay in a queue, whose length is bounded by the windows of the core.
//!
//! The apply fiber has a thread of its own by default, see [`Prepared::applies_on_workers`].
//!
//! A further fiber, the agent, carries out the rules of [`members`](crate::members). It opens an
//! empty or damaged directory only when the other nodes have said that this is safe.
//!
//! Only the end of the log is in memory. Older entries are read from disk when they are needed
//! (`evicted`).
//!
//! All of this code runs in a simulation as in production ([`fiber_runtime::sim`]): time, order and
//! randomness come from the runtime and the settings.
//!
//! # Snapshots and the log
//!
//! While snapshots are small, a replica saves one as soon as the commands are eight times as large
//! as the last snapshot, and at least 8 MiB. The limits of `ReplicaConfig` are lower bounds: a
//! snapshot also waits until the log is as large as the last snapshot, or twice as large while the
//! state grows.
//!
//! | what | size, with snapshots of S bytes |
//! |---|---|
//! | log on disk | about S, and up to 2 S with small batches or a growing state; the limits of `ReplicaConfig` if they are larger |
//! | in addition | what is written while a snapshot is saved, the trailing entries, and one prepared segment |
//! | while a follower catches up | the log back to the snapshot before, and the snapshot that it is being sent |
//! | snapshots on disk | S for each that is kept (`ReplicaConfig::snapshots`), and one more while it is written |
//! | log in memory | the entries that are not applied yet, and 8 MiB of applied ones, or 256 KiB at the only member: `Replica::log_memory_bytes` |
//! | bytes written for a byte of commands | 2, and up to 2.5 while the state grows |
//!
//! Each batch takes whole blocks of 4 KiB, so a single client writes more. A new file for small
//! batches is first filled with zeros, by a thread of its own. Files of old segments are reused, so
//! that happens only while the log grows.
//!
//! A follower that lags gets old entries from the leader's disk, or a snapshot if the log no longer
//! has them. If the leader cannot read them, it reports an error, saves a new snapshot and sends
//! that. A start reads the log twice, to verify it and to apply it, and never holds all of it.
//!
//! # Executing at the leader
//!
//! A leader may also execute commands itself and log their results, as kvserver does.
//! `Replica::append_at` returns an `Appender`, which knows the index of each command beforehand and
//! does not wait. If another entry takes such an index, that batch and all later ones are refused.
//! A `Packer` copies short commands into a few buffers, the *runs*. `Appender::append_runs` takes
//! these, and `StateMachine::apply_run` reads them in place, so that no command needs an allocation
//! of its own. With `Appender::on_outcome`, no fiber has to wait for a batch.
//!
//! # Reads
//!
//! A follower or learner asks the leader for its commit index, and waits until it has applied it.
//! Readers that wait at the same time share one question. With three voters, a follower and the
//! leader are a majority. Otherwise the node also asks the other voters for their term, at the same
//! time. `set_read_stamp` lets the leader send a number with the index, such as its clock.
//!
//! At the leader, readers that wait at the same time share one round of heartbeats.
//! A leader that is the only voter asks no other node. If it has applied what is committed,
//! `read_barrier` returns at once and does not yield.
//!
//! # Far links
//!
//! `RpcTransport` measures the round-trip time (RTT) twice a second: `Replica::round_trip`. A
//! follower's election timeout expires after 150 to 300 ms at any distance. Candidates,
//! CheckQuorum, transfers of the leadership and promotions wait two to four RTT longer. A new
//! leader commits about four RTT after that. Up to 16 MiB of entries or of a snapshot are in flight
//! to each peer.

mod config;
mod error;
mod state_machine;
mod status;
mod transport;

mod agent;
mod appender;
mod apply;
mod changes;
mod disk_use;
mod distrust;
mod event;
mod evicted;
mod failures;
mod forward;
mod group;
mod handle;
mod history;
pub mod leader;
mod loading;
mod members;
mod owner;
mod pending;
mod preference;
mod prepared;
mod promoter;
mod reads;
mod results;
mod roster;
mod schedule;
mod snapshot_health;
mod snapshots;
mod start;
mod stopped;
mod storage;
mod transfer;
mod witness;

pub(crate) mod addresses;
mod observer;
mod origin;
mod outbox;
mod panics;
mod published;
mod repair;
mod sender;
mod shared;
mod ticker;
mod traces;

pub mod codec;
mod rpc;

/// The worker of the owner fiber and of the channels to the peers. On different workers, each
/// heartbeat would wake two threads.
const WORKER: usize = 0;

/// Stack size of the fibers that run the core and the application's state machine. They are few, so
/// they have as much as a thread, whatever the runtime gives to others.
const STACK_BYTES: usize = 2 << 20;

/// The worker of the apply fiber, in a runtime with at least [`MANY_WORKERS`].
const APPLY_WORKER: usize = 1;

/// With fewer workers, none can be spared for the apply fiber.
const MANY_WORKERS: usize = 4;

pub use appender::{Appender, Appending};
pub use config::ReplicaConfig;
pub use disk_use::{DiskPressure, DiskUse, Release};
pub use error::{ProposeError, ReadError, ReplicaError};
pub use failures::Failures;
pub use handle::Replica;
pub use history::SnapshotCopy;
pub use leader::ForwardError;
pub use loading::{LoadProgress, LoadStage, Loading};
pub use members::{ChangeError, TransferError};
pub use observer::Observer;
pub use origin::Origin;
pub use prepared::Prepared;
pub use reads::{ReadMessage, ReadPoint};
pub use repair::set_aside;
pub use roster::Roster;
pub use rpc::{RaftService, RpcTransport};
pub use snapshot_health::{SnapshotCheck, SnapshotFailures};
pub use state_machine::{FrozenState, StateMachine};
pub use status::{ReplicaCounters, ReplicaStatus};
pub use stopped::{ReadOnly, Stopped};
pub use storage::has_data;
pub use traces::EntryTrace;
pub use transport::{Dropped, Forwarded, Transport, TransportError};
pub use witness::Witness;

#[cfg(test)]
mod tests;
