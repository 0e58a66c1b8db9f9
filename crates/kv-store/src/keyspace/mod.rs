//! The databases: one writer changes them, and any number of fibers read them.
//!
//! ```text
//! log entry ──► KvMachine::apply ──► Database: newest, recent, past, preserved ◄── View / Pin ◄── reads
//!                    │                                        ▲                          │
//!                    └── garbage queue ── removes versions ───┘                          │
//!                          outside the horizon ◄─────────────────── pins hold it back ───┘
//! ```
//!
//! Commands and effects work on a [`WriteBatch`]: a view of the state with the changes of one
//! entry.
//!
//! The revision of a version is the index of the log entry that made it, so it is the same on every
//! replica.
//!
//! # Where a replaced value is
//!
//! ```text
//!   a command replaces a value
//!    │
//!    ├─ that is pending ─┬─ as a whole ───────► 1 change set: the change of the earlier entry
//!    │                   └─ by edit or patch ─► 2 edit run: the first version, and the edits
//!    │                                          │ apply
//!    │                                          ▼
//!    └─ that is stored ───────────────────────► the table of the newest values
//!                                               │ apply of the entry that replaces it
//!                                               ▼
//!                                               3 recent: a buffer in the order of the log
//!                                               │ a publication, or the buffer is full
//!            ┌──────────────────────────────────┼─────────────────────────────┐
//!            ▼ a brief reader needs it          ▼ only long pins need it      ▼ nobody does
//!            4 past: by key and revision ─────► 5 preserved: by pin ────────► freed
//!                          its brief readers end             its pins pass the key, or end
//!
//!   in any of these, a bookmark ── is read ───► 6 journal: the newest version, and an undo log
//! ```
//!
//! A [change set](change_set) and its [edit runs](edit_run) hold the versions that wait for apply.
//! Apply skips a version that is edited again within the entries that it stores together.
//!
//! A read of an older revision searches [`recent`], [`past`] and [`preserved`], in this order. A
//! version enters its next place before it leaves the previous one, so the read cannot miss it.
//! Short versions that brief readers may need stay in `recent` while they fill at most half of it.
//! A version that no long pin needs is freed straight from `past`.
//!
//! A large hash, set or sorted set is edited in place, so its earlier versions are only bookmarks
//! in its journal (`value/journal.rs`).

// Each group of files imports only from itself and from the groups before it.

// The keys of one database.
pub mod database;
pub(crate) mod database_set;
mod deadlines;
pub(crate) mod due;
pub mod footprint;
pub(crate) mod horizon;
pub(crate) mod item;
pub mod key;
mod names;
pub mod page;
mod past;
mod patched;
mod preserved;
mod recent;
pub(crate) mod table;
mod times;

// One state.
mod arrivals;
pub(crate) mod census;
pub mod contents;
pub(crate) mod departed;
mod effort;
pub mod hashes;
mod hidden;
pub(crate) mod removals;
pub mod sessions;
pub(crate) mod shared_changes;
pub(crate) mod summary;

// Its readers.
pub(crate) mod pin;
mod view;

// The changes of entries that are not stored yet.
mod chains;
pub(crate) mod change_set;
mod edit_run;
pub(crate) mod offers;
pub(crate) mod stamp;

// What applied entries report to a node.
mod apply_event;
pub mod apply_events;
pub mod capture;
pub mod changes;
pub mod interest;
pub mod receipts;
pub mod relay;
pub(crate) mod store;

// Commands and backups.

mod defragmentation;
pub mod dump;
pub mod first_copy;
pub(crate) mod pending;
mod subscriber_counts;
pub mod usage;
pub mod write_batch;

pub use kv_protocol::command::reserved::{self, RESERVED_DATABASE, USERS, is_hidden};

pub use change_set::ChangeSet;
pub use changes::{Compacted, WatchCursor};
pub use defragmentation::Defragmentation;
pub use dump::{Dump, Totals};
pub use effort::RestartTime;
pub use hidden::Hidden;
pub use item::Item;
pub use pending::Pending;
pub use pin::Pin;
pub use sessions::{MAX_SESSION_BYTES, MAX_SESSIONS};
pub use store::{ApplyThrottle, Stopwatch, Store};
pub use subscriber_counts::SubscriberCounts;
pub use summary::Summary;
pub use view::View;
pub use write_batch::{Bounds, WriteBatch};
