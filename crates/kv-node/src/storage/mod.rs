//! The data directory of a node: its file system, its free space, and the checks of its files.

pub mod append_only;
pub mod check;
pub mod directory;
pub mod disk;
pub mod forecast;
pub mod ledger;
pub mod space;
pub mod transient;
pub mod volume;
