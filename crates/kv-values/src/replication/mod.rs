//! Reads the commands that Redis sends to its replicas, and writes into its append-only files.

pub mod append_only;
pub mod stream;
