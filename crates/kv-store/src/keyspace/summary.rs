//! `Summary`: the counts that the state machine publishes with each revision.

use kv_protocol::command::DatabaseCounts;
use kv_protocol::command::program::DATABASES;

/// The counts of all databases.
pub(crate) type Counts = [DatabaseCounts; DATABASES as usize];

/// The counts of a state, all at the same applied index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Highest applied index.
    pub applied_index: u64,
    /// Index of the last entry that changed a key; 0 if none did.
    pub revision: u64,
    /// Keys.
    pub keys: u64,
    /// Bytes of live keys and values.
    pub live_bytes: u64,
    /// Client sessions.
    pub sessions: u64,
    /// Sum of the hashes of all (key, value, revision) and of all sessions. Equal on all replicas
    /// at equal `applied_index`.
    pub state_hash: u64,
    /// Versions in memory, superseded ones and tombstones included. Differs between replicas.
    pub versions: u64,
    /// The counts of each database.
    pub databases: [DatabaseCounts; DATABASES as usize],
    /// The time of the log, in milliseconds since 1970: keys whose deadline it has reached do not
    /// exist. It goes back only when a leader corrects it, and no key exists again by that.
    pub time: u64,
    /// No key expires after `time` and before this; `u64::MAX` only if none has a deadline. It may
    /// be earlier than the next deadline, and then differ between replicas.
    pub next_deadline: u64,
    /// Whether keys or fields have expired and wait to be removed. For the fields of large hashes,
    /// it may differ between replicas.
    pub has_ended: bool,
    /// Keys that were removed because they had expired, since the start or the last restore.
    pub ended_keys: u64,
    /// Whether what a removal of all keys has left behind is still in memory. Differs between
    /// replicas.
    pub is_sweeping: bool,
}
