//! The limits on keys, values and commands, and the errors of a command that changes nothing.

use bytes::Bytes;

/// Longest key, in bytes. Part of the state machine: equal on every node of a cluster.
pub const MAX_KEY_BYTES: usize = 64 << 10;

/// Longest value, in bytes, whatever the configuration allows; an append that would exceed it
/// fails. Part of the state machine: equal on every node of a cluster.
pub const MAX_VALUE_BYTES: usize = 64 << 20;

/// Most keys or pairs in one write or read that is no [`Program`](super::Program). Part of the
/// state machine: equal on every node of a cluster.
pub const MAX_KEYS_PER_COMMAND: usize = 64 << 10;

/// What one node takes in from its clients. The state machine's own bounds ([`MAX_KEY_BYTES`] and
/// the others) hold in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Longest key, in bytes.
    pub key_bytes: usize,
    /// Longest value, in bytes.
    pub value_bytes: usize,
    /// Most keys or pairs in one command.
    pub keys: usize,
    /// Largest sum of keys and values of one command, in bytes.
    pub command_bytes: usize,
}

impl Default for Limits {
    /// 64 KiB keys, 8 MiB values, 65,536 keys and 16 MiB in one command.
    fn default() -> Limits {
        Limits {
            key_bytes: MAX_KEY_BYTES,
            value_bytes: 8 << 20,
            keys: MAX_KEYS_PER_COMMAND,
            command_bytes: 16 << 20,
        }
    }
}

impl Limits {
    /// Checks one key.
    ///
    /// # Errors
    /// [`CommandError::KeyTooLarge`].
    pub fn check_key(&self, key: &Bytes) -> Result<(), CommandError> {
        if key.len() > self.key_bytes { Err(CommandError::KeyTooLarge) } else { Ok(()) }
    }

    /// Checks one value.
    ///
    /// # Errors
    /// [`CommandError::ValueTooLarge`].
    pub fn check_value(&self, value: &Bytes) -> Result<(), CommandError> {
        if value.len() > self.value_bytes { Err(CommandError::ValueTooLarge) } else { Ok(()) }
    }

    /// Checks how many keys a command names that is no [`Program`](super::Program).
    ///
    /// # Errors
    /// [`CommandError::TooManyKeys`].
    pub fn check_count(&self, count: usize) -> Result<(), CommandError> {
        if count > self.keys.min(MAX_KEYS_PER_COMMAND) { Err(CommandError::TooManyKeys) } else { Ok(()) }
    }
}

/// Why a command changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The value is not a decimal 64-bit integer.
    #[error("value is not an integer or out of range")]
    NotAnInteger,
    /// The sum does not fit 64 bits.
    #[error("increment or decrement would overflow")]
    Overflow,
    /// A key is longer than allowed.
    #[error("key exceeds the maximum allowed size (max_key_bytes)")]
    KeyTooLarge,
    /// A value is, or would become, longer than allowed.
    #[error("value exceeds the maximum allowed size (max_value_bytes)")]
    ValueTooLarge,
    /// The command names more keys than allowed.
    #[error("command names too many keys")]
    TooManyKeys,
    /// The command as a whole is larger than allowed.
    #[error("command exceeds the maximum allowed size (max_command_bytes): split it, or use kvctl import")]
    CommandTooLarge,
    /// The session was never opened, or was evicted because too many others were used since. This
    /// command was not applied by this attempt; whether an earlier attempt was is not known any
    /// more.
    #[error("session is unknown or was evicted")]
    UnknownSession,
    /// The session has gone on to a later command. Whether this one was applied is not known any
    /// more.
    #[error("sequence is older than the session's last command")]
    StaleSequence,
    /// The entry is not a command of this version.
    #[error("command cannot be decoded")]
    Malformed,
}
