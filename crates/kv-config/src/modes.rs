//! The values of the keys that choose between a few words.

/// When the log is synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// Before a write counts as durable. What every guarantee rests on.
    Full,
    /// Never: a power failure, or the crash of a majority of machines, loses acknowledged writes.
    None,
}

/// Which reads a leader answers under a lease, which depends on clocks. For the others it asks a
/// majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseUse {
    /// None, and it has no lease.
    Never,
    /// The reads whose client asks for it, see [`ReadMode`](kv_protocol::command::ReadMode).
    OnRequest,
    /// All but those whose client wants a majority to be asked.
    Always,
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Who must show a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsClients {
    /// No client.
    None,
    /// Other nodes and clerks.
    Nodes,
    /// Redis and HTTP clients, too.
    All,
}
