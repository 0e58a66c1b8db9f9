//! The databases: one writer changes them, and any number of fibers read them.
//!
//! ```text
//! log entry ──► KvMachine::apply ──► Database: newest, recent, past ◄── View::get / Pin::page ◄── reads
//!                    │                              ▲                        │
//!                    └── garbage queue ─────────────┘ removes past versions  │
//!                          below the horizon ◄───────────────────────────────┘ pins hold it back
//! ```
//!
//! Commands and effects work on a [`Draft`]: a view of the state with the changes of one entry.
//!
//! The revision of a version is the index of the log entry that made it, so it is the same on every
//! replica.

mod versions;

mod past;
mod recent;

pub(crate) mod pins;

mod keyset;

pub mod page;

mod table;

pub mod footprint;

pub mod deadlines;

pub mod database;

pub mod contents;

pub mod dump;

pub mod hashes;

pub mod draft;

mod pending;

pub(crate) mod removals;

pub(crate) mod departed;

mod arrivals;

pub(crate) mod census;

pub mod changes;

pub mod sessions;

pub mod interest;
pub mod notices;

pub mod receipts;

pub mod relay;

pub mod tap;

mod audience;

mod usage;

pub use kv_protocol::command::reserved::{self, RESERVED_DATABASE, USERS, is_hidden};

pub use audience::Audience;
pub use changes::{Compacted, Place};
pub use contents::{Pin, Store, Summary, View};
pub use draft::{Bounds, Draft};
pub use dump::{Dump, Totals};
pub use pending::Pending;
pub use sessions::{MAX_SESSION_BYTES, MAX_SESSIONS};
pub use usage::Usage;
