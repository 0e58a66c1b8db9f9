//! Why a command, a transaction or a script is stopped before its end. It has then changed nothing.

use super::error::Redirect;

/// The error at `max_memory`. Client libraries know it, because Redis sends the same.
pub const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The error for a write while the store follows a [source](crate::source). It begins as in Redis.
pub const READ_ONLY: &str =
    "READONLY You can't write against a read only replica. It follows Redis until kvctl import --take-over.";

/// What errors say of a request that is refused at `memory_budget`.
pub const OVER_BUDGET: &str =
    "needs more memory than memory_budget has left: ask for less at a time, or raise that setting";

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// `SCRIPT KILL`.
    Killed,
    /// A script took longer than it may.
    Late,
    /// It would pass `max_memory`.
    Memory,
    /// It copies or looks at too many bytes.
    Work,
    /// A write holds the executor for too long.
    Time,
    /// The request's effects are too large for one entry of the log.
    Effects,
    /// The request's replies are too large together.
    Replies,
    /// It holds the most memory, and the node's budget is used up.
    Budget,
    /// Lua has no room for a further value.
    Values,
    /// The function of a command has panicked.
    Panic,
    /// It writes, and the store follows a source.
    ReadOnly,
    /// It has a key that this shard does not serve.
    Redirect(Redirect),
    /// It counts subscribers, and some nodes have not reported theirs to this leader yet.
    Uncounted,
    /// A script calls a command that needs the keys of other shards.
    OtherShards,
}

impl Stop {
    /// The error of a single command or script; `what` says which.
    pub fn error(self, what: &str) -> String {
        let cause = match self {
            Stop::Memory => return OUT_OF_MEMORY.to_owned(),
            Stop::ReadOnly => return READ_ONLY.to_owned(),
            Stop::Killed => "Script killed by user with SCRIPT KILL".to_owned(),
            Stop::Late => "Script stopped: it took longer than request_timeout_ms".to_owned(),
            Stop::Work => format!("the {what} does too much at once: split it"),
            Stop::Time => format!("the {what} takes more than half of request_timeout_ms: split it"),
            Stop::Effects => {
                format!("the {what} changes too much at once, more than twice max_command_bytes")
            }
            Stop::Replies => format!("the reply of the {what} is too large"),
            Stop::Budget => format!("the {what} {OVER_BUDGET}"),
            Stop::Values => format!("the {what} uses too many values at once"),
            Stop::Panic => "internal error in a command, see the log of the node".to_owned(),
            Stop::Redirect(redirect) => redirect.to_string(),
            Stop::Uncounted => "the leader does not know all subscribers yet".to_owned(),
            Stop::OtherShards => {
                "with shards, a script cannot list, count, flush or swap all keys, and a pattern \
                of KEYS, SCAN or SORT needs a hash tag before its first wildcard"
                    .to_owned()
            }
        };
        format!("ERR {cause}. It has changed nothing.")
    }

    /// The error of a transaction. Its code shows client libraries that nothing was changed.
    pub fn transaction_error(self) -> String {
        let cause = match self {
            Stop::Replies => "its replies are too large".to_owned(),
            Stop::Budget => format!("it {OVER_BUDGET}"),
            Stop::Work => "it takes too long".to_owned(),
            Stop::Time => "it takes more than half of request_timeout_ms".to_owned(),
            Stop::Effects => "it changes too much at once".to_owned(),
            _ => format!("of: {}", self.error("script").trim_start_matches("ERR ")),
        };
        format!("EXECABORT Transaction discarded because {cause}")
    }
}
