//! Requests with their responses, and the status of a node.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::error::Error;
use super::read::{Read, ReadOutcome};
use super::write::{Command, Outcome};

/// Most requests in one encoded batch.
pub const MAX_BATCH_REQUESTS: usize = 64 << 10;

/// One request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// A change, through the log.
    Write(Command),
    /// A question, linearizable.
    Read(Read),
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// To [`Request::Write`].
    Written(Outcome),
    /// To [`Request::Read`].
    Read(ReadOutcome),
}

/// About how many bytes an answer takes when it is sent.
pub fn answer_bytes(answer: &Result<Response, Error>) -> usize {
    let optional = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len) + 12;
    16 + match answer {
        Ok(Response::Read(ReadOutcome::Value(value))) => optional(value),
        Ok(Response::Read(ReadOutcome::Values(values))) => values.iter().map(optional).sum(),
        Ok(Response::Read(ReadOutcome::Page(page))) => {
            page.entries.iter().map(|(key, value)| key.len() + optional(value) + 12).sum()
        }
        Ok(Response::Written(
            Outcome::Swapped { current: value, .. } | Outcome::Stored { previous: value, .. },
        )) => optional(value),
        Ok(_) => 0,
        Err(_) => 128,
    }
}

/// The counts of one database.
#[derive(Clone, Copy, Debug, Default, Eq)]
#[non_exhaustive]
pub struct DatabaseCounts {
    /// Keys, with those that have expired and were not removed yet.
    pub keys: u64,
    /// Keys with a deadline.
    pub ending: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// The memory of the records and values; 0 unless a store has counted it.
    #[doc(hidden)]
    pub record_bytes: u64,
}

/// Equal states have equal counts, whatever memory they take.
impl PartialEq for DatabaseCounts {
    fn eq(&self, other: &DatabaseCounts) -> bool {
        (self.keys, self.ending, self.bytes) == (other.keys, other.ending, other.bytes)
    }
}

impl DatabaseCounts {
    /// About what a short key takes beside its bytes and those of its value.
    #[doc(hidden)]
    pub const KEY_BYTES: u64 = 32;

    /// The memory that the database takes. It falls as soon as keys are removed, and may differ a
    /// little between nodes. For counts that no store has made it is an estimate.
    pub fn memory_bytes(&self) -> u64 {
        const DEADLINE_BYTES: u64 = 16;
        if self.record_bytes > 0 || self.keys == 0 {
            return self.record_bytes;
        }
        self.bytes + self.keys * Self::KEY_BYTES + self.ending * DEADLINE_BYTES
    }
}

/// The role of a node, as `/status` shows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Has not recovered its state yet.
    #[default]
    Starting,
    /// Follows a leader, or waits for one.
    Follower,
    /// Asks whether it could win an election.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads.
    Leader,
}

impl Role {
    /// The word that `/status` shows.
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Starting => "starting",
            Role::Follower => "follower",
            Role::PreCandidate => "pre_candidate",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
        }
    }
}

/// Where a node stands: the JSON of `/status` and of `kvctl status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// This node.
    pub id: u64,
    /// Version of the program.
    pub version: String,
    /// Process id.
    pub pid: u32,
    /// Milliseconds since the process started to serve.
    pub uptime_ms: u64,
    /// Role.
    pub role: Role,
    /// Current term.
    pub term: u64,
    /// The known leader of that term.
    pub leader_id: Option<u64>,
    /// Highest index known to be committed.
    pub commit_index: u64,
    /// Highest applied index.
    pub applied_index: u64,
    /// Index of the last entry in the log.
    pub last_log_index: u64,
    /// Last index the newest snapshot includes; 0 without one.
    pub snapshot_index: u64,
    /// Changes of the store since its beginning.
    pub revision: u64,
    /// Keys in all databases. Functions, scripts and users do not count.
    pub keys: u64,
    /// Bytes of live keys and values.
    pub live_bytes: u64,
    /// Client sessions in the table.
    pub sessions: u64,
    /// Syncs of the write-ahead log since the process started.
    pub fsyncs: u64,
    /// Bytes written to the write-ahead log since the process started.
    pub wal_bytes: u64,
    /// Whether its disk is full: as the leader it refuses writes that add data.
    #[serde(default)]
    pub disk_full: bool,
    /// The listeners through which any client that reaches them can read and write, such as `resp
    /// 10.0.0.1:21930`.
    #[serde(default)]
    pub open_listeners: Vec<String>,
    /// What the node has done since the process started.
    #[serde(default)]
    pub activity: Activity,
    /// The scheduled backups; nothing if this node writes none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupStatus>,
    /// Hash of the state at `applied_index`, 16 hexadecimal digits: equal on all nodes at equal
    /// applied index.
    pub state_hash: String,
    /// What the node waits for, or what keeps it from voting, for people; usually empty.
    #[serde(default)]
    pub note: String,
    /// The cluster's nodes and where they listen.
    pub members: Vec<Member>,
}

/// What a node has done since its process started, and what it uses now. Nodes of earlier releases
/// do not report it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Activity {
    /// Requests of Redis clients.
    pub requests: u64,
    /// Requests of Redis clients whose time was measured.
    pub timed_requests: u64,
    /// The time that these took together, in microseconds.
    pub request_us: u64,
    /// Open connections of clients.
    pub clients: u64,
    /// Processor time, in milliseconds.
    pub processor_ms: u64,
    /// Resident memory, in bytes.
    pub memory_bytes: u64,
}

/// What a node takes. Clerks get it beside the [`NodeStatus`], and check a source with it before
/// they write its first key.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Capacity {
    pub key_bytes: usize,
    pub value_bytes: usize,
    pub command_bytes: usize,
    /// `max_memory`; 0 is no limit.
    pub memory_bytes: u64,
    /// Keys with an expiry up to this time have expired. In milliseconds since 1970.
    pub time_ms: u64,
}

impl Capacity {
    pub fn new(limits: super::Limits, memory_bytes: u64, time_ms: u64) -> Capacity {
        let super::Limits { key_bytes, value_bytes, command_bytes, .. } = limits;
        Capacity { key_bytes, value_bytes, command_bytes, memory_bytes, time_ms }
    }
}

/// The scheduled backups of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackupStatus {
    /// When the newest backup in its directory was written, in milliseconds since 1970; 0 without
    /// one.
    pub last_ms: u64,
    /// The file name of the newest backup.
    pub file: String,
    /// Why the last attempt of the node has failed; empty if it has not.
    pub problem: String,
    /// When that was.
    pub failed_ms: u64,
}

/// One node of the cluster and where it listens (`ip:port` each).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node.
    pub id: u64,
    /// Between nodes, and for clerks.
    pub rpc: String,
    /// For Redis clients.
    pub resp: String,
    /// For metrics, health and status.
    pub http: String,
}
