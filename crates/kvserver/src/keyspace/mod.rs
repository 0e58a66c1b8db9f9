//! The state machine: databases that one writer changes and any number of fibers read.
//!
//! ```text
//! log entry ──► KvMachine::apply ──► Database: newest, recent, past ◄── View::get / Pin::page ◄── reads
//!                    │                              ▲                        │
//!                    └── garbage queue ─────────────┘ removes past versions  │
//!                          below the horizon ◄───────────────────────────────┘ pins hold it back
//! ```
//!
//! Commands that the first release did not have are executed on a `keyspace`: a view of the state
//! with the changes of the entry.
//!
//! The revision of a version is the index of the log entry that made it, so it is the same on every
//! replica. Nothing here reads a clock, draws a random number or iterates a hash map: equal logs
//! give equal states, which [`Summary::state_hash`] makes visible.

mod versions;

mod past;
mod recent;

pub(crate) mod pins;

mod keyset;

pub(crate) mod page;

mod table;

pub(crate) mod deadlines;

pub(crate) mod database;

pub(crate) mod contents;

mod dump;

pub(crate) mod hashes;

pub(crate) mod draft;

mod attempt;

pub(crate) mod removals;

pub(crate) mod changes;

pub(crate) mod sessions;

pub(crate) use attempt::{Attempt, Cost};
pub(crate) use changes::{Compacted, Place};
pub use contents::{Pin, Store, Summary, View};
pub(crate) use draft::{RESERVED, RESERVED_DATABASE, USERS, is_hidden};
pub(crate) use dump::{Dump, Totals};
pub use sessions::{MAX_SESSION_BYTES, MAX_SESSIONS};
