//! The data directory of a node: its file system, its free space, and the checks of its files.

pub(crate) mod append_only;
pub(crate) mod check;
pub(crate) mod directory;
pub(crate) mod disk;
pub(crate) mod forecast;
pub(crate) mod ledger;
pub(crate) mod space;
pub(crate) mod volume;
