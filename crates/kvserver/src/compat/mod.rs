//! The released API, which converts to the types inside. Only `lib.rs` imports this folder.
//!
//! `KvError`, `Backend` and `Settings` are exhaustive and cannot grow. `Settings` therefore stores
//! new keys inside its `password` field: `Settings::later` reads them, and assigning to `password`
//! resets them. Errors that older releases know only as text travel between nodes as that text.

pub mod command;
pub mod config;
pub mod node;
pub mod store;

/// The Rust client. A program that needs no more depends on the crate `kv-client` instead.
pub mod clerk {
    pub use kv_client::{
        BlockingClerk, Clerk, ClerkConfig, ClerkError, Credentials, DumpError, Lifetime, Operation,
        Transaction, TransactionOutcome, Watch, WatchError,
    };
}
