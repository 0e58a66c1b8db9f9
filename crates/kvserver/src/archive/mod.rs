//! The continuous archive: snapshots and committed entries of each shard in a bucket, from which
//! the state at any moment can be restored.
//!
//! | file | mechanism |
//! |---|---|
//! | `format` | the names and the bytes of objects |
//! | `catalog` | which moments a listing can restore, and which objects are obsolete |

pub(crate) mod catalog;
pub(crate) mod format;
