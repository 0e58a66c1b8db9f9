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
//! Only the end of the log is in memory. Older entries are read from disk when they are needed
//! (`evicted`).
//!
//! All of this code runs in a simulation as in production ([`fiber_runtime::sim`]): time, order and
//! randomness come from the runtime and the settings.

mod config;
mod error;
mod state_machine;
mod status;
mod transport;

mod appender;
mod apply;
mod disk_use;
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
mod promoter;
mod reads;
mod results;
mod schedule;
mod snapshot_health;
mod snapshots;
mod start;
mod stopped;
mod storage;
mod transfer;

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
pub use reads::{ReadMessage, ReadPoint};
pub use repair::set_aside;
pub use rpc::{RaftService, RpcTransport};
pub use snapshot_health::{SnapshotCheck, SnapshotFailures};
pub use start::Prepared;
pub use state_machine::{FrozenState, StateMachine};
pub use status::{ReplicaCounters, ReplicaStatus};
pub use stopped::{ReadOnly, Stopped};
pub use traces::EntryTrace;
pub use transport::{Dropped, Forwarded, Transport, TransportError};

#[cfg(test)]
mod tests;
