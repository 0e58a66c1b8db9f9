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

pub(crate) mod page;

mod table;

pub(crate) mod footprint;

pub(crate) mod deadlines;

pub(crate) mod database;

pub(crate) mod contents;

pub(crate) mod dump;

pub(crate) mod hashes;

pub(crate) mod draft;

mod pending;

pub(crate) mod removals;

pub(crate) mod departed;

mod arrivals;

pub(crate) mod census;

pub(crate) mod changes;

pub(crate) mod sessions;

pub(crate) mod interest;
pub(crate) mod notices;

pub(crate) mod receipts;

pub(crate) mod relay;

pub(crate) mod tap;

mod audience;

mod usage;

pub(crate) use audience::Audience;
pub(crate) use changes::{Compacted, Place};
pub use contents::{Pin, Store, Summary, View};
pub(crate) use draft::{Bounds, Draft};
pub(crate) use dump::{Dump, Totals};
pub(crate) use pending::Pending;
pub use sessions::{MAX_SESSION_BYTES, MAX_SESSIONS};
pub(crate) use usage::Usage;

pub(crate) use crate::command::reserved::{self, RESERVED_DATABASE, USERS, is_hidden};
