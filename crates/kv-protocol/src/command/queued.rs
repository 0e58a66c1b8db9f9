//! `Queued`: a transaction on its way from a connection to the executor. Its commands are
//! [`Received`], so no step of that way looks them up or copies them.

use std::sync::OnceLock;

use bytes::Bytes;

use super::call::Call;
use super::limits::Limits;
use super::received::Received;

/// A key that must not have changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The key's database.
    pub database: u8,
    /// The key.
    pub key: Bytes,
    /// What `WATCH` gave for it.
    pub revision: u64,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Queued {
    watched: Vec<Watched>,
    commands: Vec<Received>,
    payload_bytes: usize,
    calls: OnceLock<Vec<Call>>,
}

impl Queued {
    pub fn new(watched: Vec<Watched>, commands: Vec<Received>) -> Queued {
        let command_bytes: usize = commands.iter().map(|command| command.payload_bytes()).sum();
        let payload_bytes = watched_bytes(&watched) + command_bytes;
        Queued { watched, commands, payload_bytes, calls: OnceLock::new() }
    }

    #[inline]
    pub fn watched(&self) -> &[Watched] {
        &self.watched
    }

    #[inline]
    pub fn commands(&self) -> &[Received] {
        &self.commands
    }

    #[inline]
    pub(super) fn payload_bytes(&self) -> usize {
        self.payload_bytes
    }

    /// Whether its commands are too short to pass any of the limits.
    pub(super) fn is_short(&self, limits: &Limits) -> bool {
        self.payload_bytes <= limits.command_bytes && self.commands.iter().all(|it| it.is_short(limits))
    }

    /// Returns the commands with words of their own, which the first call allocates.
    pub(super) fn calls(&self) -> &[Call] {
        self.calls.get_or_init(|| self.commands.iter().map(Received::to_call).collect())
    }
}

impl PartialEq for Queued {
    fn eq(&self, other: &Queued) -> bool {
        self.watched == other.watched && self.commands == other.commands
    }
}

impl Eq for Queued {}

/// Returns what watched keys add to the size of their transaction.
pub(super) fn watched_bytes(watched: &[Watched]) -> usize {
    watched.iter().map(|watched| watched.key.len() + 16).sum()
}
