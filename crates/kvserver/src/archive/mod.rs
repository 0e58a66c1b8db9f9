//! The continuous archive: snapshots and committed entries of each shard in a bucket, from which
//! the state at any moment can be restored.
//!
//! | file | mechanism |
//! |---|---|
//! | `format` | the names and the bytes of objects |
//! | `catalog` | which moments a listing can restore, and which objects are obsolete |
//! | `history` | the flushes in a log, and times as people read them |
//! | `reader` | the objects of one cluster: the replay of a shard, and their verification |
//! | `restore` | the state of all shards at a moment |
//! | `fuzz` | the entry of the fuzz target |

pub(crate) mod catalog;
pub(crate) mod format;
pub(crate) mod fuzz;
pub(crate) mod history;
pub(crate) mod reader;
pub(crate) mod restore;
