//! Reads the commands that Redis sends to its replicas, and writes into its append-only files.
//!
//! ```text
//!   master ──► stream ──► redis/follow.rs ──► store
//! ```

pub mod append_only;
pub mod stream;
