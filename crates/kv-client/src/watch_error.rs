//! `WatchError`: why a watch, or the stream of one of its shards, has ended.

/// Why a watch has ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// The nodes do not keep the changes any more. Read the keys, and watch them from the revision
    /// of that read on.
    #[error("the changes of revision {from} are not kept any more; the oldest revision is {oldest}")]
    Compacted {
        /// The revision that was needed.
        from: u64,
        /// The oldest one that a node still has.
        oldest: u64,
    },
    /// No node has answered for the time of an operation, or the nodes have another log now.
    #[error("no node continues the watch: {reason}{}", continuation(.next))]
    Lost {
        /// The error of the last attempt.
        reason: String,
        /// Where to continue; 0 if the watch has not begun, or if no revision continues it.
        next: u64,
    },
    /// The clerk has not logged in, or its user may not read the keys. Or the shard of the first
    /// revision did not have all of the keys then.
    #[error("{reason}")]
    Refused {
        /// What the node says.
        reason: String,
    },
}

fn continuation(next: &u64) -> String {
    if *next == 0 { String::new() } else { format!(". The next revision is {next}") }
}
