//! Writes: the commands of the log, what they give, and how a retried one is recognised.

use bytes::Bytes;

use super::choice::Choice;
use super::codec::{DecodeError, Reader, VERSION};
pub use super::limits::{CommandError, Limits, MAX_KEY_BYTES, MAX_KEYS_PER_COMMAND, MAX_VALUE_BYTES};

/// A change of the store. Each is atomic and deterministic: its outcome depends on the state and on
/// nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Sets a key. Gives [`Outcome::Done`].
    Put {
        /// The key.
        key: Bytes,
        /// The key's new value.
        value: Bytes,
    },
    /// Adds to the end of a key's value; a missing key counts as empty. Gives [`Outcome::Length`].
    Append {
        /// The key.
        key: Bytes,
        /// What is added.
        value: Bytes,
    },
    /// Removes keys. Gives [`Outcome::Count`]: how many were there.
    Delete {
        /// The keys; one that is named twice counts once.
        keys: Vec<Bytes>,
    },
    /// Sets a key if its value is the expected one. Gives [`Outcome::Swapped`].
    CompareAndSwap {
        /// The key.
        key: Bytes,
        /// The value it must have; `None` means that it must not exist.
        expected: Option<Bytes>,
        /// The key's new value.
        value: Bytes,
    },
    /// Sets a key under a condition, and optionally returns the previous value. Gives
    /// [`Outcome::Stored`].
    PutIf {
        /// The key.
        key: Bytes,
        /// The key's new value.
        value: Bytes,
        /// When to set it.
        condition: Condition,
        /// Whether the outcome carries the previous value.
        return_old: bool,
    },
    /// Adds to a key's value, a decimal 64-bit integer; a missing key counts as 0. Gives
    /// [`Outcome::Integer`].
    Increment {
        /// The key.
        key: Bytes,
        /// What is added; negative to subtract.
        delta: i64,
    },
    /// Sets several keys at once: all of them or, when the condition fails for one of them, none.
    /// Gives [`Outcome::Stored`] without a previous value.
    PutMany {
        /// Keys and values; of a key that is named twice the last value stays.
        pairs: Vec<(Bytes, Bytes)>,
        /// What must hold for every key.
        condition: Condition,
    },
    /// Removes a key and returns its value. Gives [`Outcome::Stored`], with `stored` saying whether
    /// it was there.
    Take {
        /// The key.
        key: Bytes,
    },
    /// Registers the session of the command. Its sequence is 0. Registering twice is harmless and
    /// keeps the session as it is. Gives [`Outcome::Done`].
    OpenSession,
    /// Executes commands that depend on conditions. Gives [`Outcome::Stored`], with what
    /// [`encode_replies`](super::program::encode_replies) makes of the one reply as the previous
    /// value.
    Choose(Choice),
}

/// When a conditional put happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// In any case.
    Always,
    /// Only if the key does not exist.
    IfAbsent,
    /// Only if the key exists.
    IfPresent,
}

impl Condition {
    #[doc(hidden)]
    pub fn holds(self, exists: bool) -> bool {
        match self {
            Condition::Always => true,
            Condition::IfAbsent => !exists,
            Condition::IfPresent => exists,
        }
    }
}

/// Says which client sent a command and which of its commands it is, so that one that is sent again
/// is not applied again (thesis §6.3).
///
/// A client opens a session once ([`Write::OpenSession`]) and then numbers its writes 1, 2, 3, ...,
/// with one in flight at a time. The state machine remembers the last number and its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// Chosen at random by the client.
    pub client_id: u128,
    /// Number of the write within the session.
    pub sequence: u64,
}

/// One command of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Set by clients that want exactly-once. Without it a command that is sent twice is applied
    /// twice.
    pub session: Option<Session>,
    /// The change.
    pub write: Write,
}

impl From<Write> for Command {
    /// A command without a session.
    fn from(write: Write) -> Command {
        Command { session: None, write }
    }
}

impl Command {
    /// The binary form, as it stands in the log: version byte, session, change.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_bytes());
        self.encode_to(&mut out);
        Bytes::from(out)
    }

    /// Appends the binary form.
    pub(crate) fn encode_to(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        self.put(out);
    }

    /// About how many bytes the binary form takes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.write.payload_bytes() + 48
    }

    /// Reads the binary form; keys and values share `bytes`' memory.
    ///
    /// # Errors
    /// The first thing that is not as [`Command::encode`] would have written it.
    pub fn decode(bytes: Bytes) -> Result<Command, DecodeError> {
        let mut reader = Reader::new(bytes);
        reader.version()?;
        let command = Command::take(&mut reader)?;
        reader.finish()?;
        Ok(command)
    }
}

impl Write {
    /// Sum of the lengths of keys and values: what the command weighs in queues and in the log.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Write::Put { key, value } | Write::Append { key, value } | Write::PutIf { key, value, .. } => {
                key.len() + value.len()
            }
            Write::Delete { keys } => keys.iter().map(|key| key.len() + 3).sum(),
            Write::CompareAndSwap { key, expected, value } => {
                key.len() + value.len() + expected.as_ref().map_or(0, Bytes::len)
            }
            Write::Increment { key, .. } | Write::Take { key } => key.len(),
            Write::PutMany { pairs, .. } => {
                pairs.iter().map(|(key, value)| key.len() + value.len() + 8).sum()
            }
            Write::OpenSession => 0,
            Write::Choose(choice) => choice.payload_bytes(),
        }
    }

    /// The key whose value before the write is part of the outcome, if there is one.
    pub fn returned_key(&self) -> Option<&Bytes> {
        match self {
            Write::Take { key }
            | Write::CompareAndSwap { key, .. }
            | Write::PutIf { key, return_old: true, .. } => Some(key),
            _ => None,
        }
    }

    /// Whether the outcome may carry values.
    pub fn returns_values(&self) -> bool {
        self.returned_key().is_some() || matches!(self, Write::Choose(_))
    }

    /// Checks the command against what this node is configured to take in.
    ///
    /// # Errors
    /// The first limit that is exceeded.
    pub fn check(&self, limits: &Limits) -> Result<(), CommandError> {
        let key = |key: &Bytes| limits.check_key(key);
        let value = |value: &Bytes| limits.check_value(value);
        match self {
            Write::Put { key: k, value: v }
            | Write::Append { key: k, value: v }
            | Write::PutIf { key: k, value: v, .. } => {
                key(k)?;
                value(v)?;
            }
            Write::Delete { keys } => {
                limits.check_count(keys.len())?;
                keys.iter().try_for_each(key)?;
            }
            Write::CompareAndSwap { key: k, expected, value: v } => {
                key(k)?;
                value(v)?;
                expected.iter().try_for_each(value)?;
            }
            Write::Increment { key: k, .. } | Write::Take { key: k } => key(k)?,
            Write::PutMany { pairs, .. } => {
                limits.check_count(pairs.len())?;
                for (k, v) in pairs {
                    key(k)?;
                    value(v)?;
                }
            }
            Write::OpenSession => {}
            Write::Choose(choice) => return choice.check(limits),
        }
        if self.payload_bytes() > limits.command_bytes {
            return Err(CommandError::CommandTooLarge);
        }
        Ok(())
    }
}

/// What a write gave.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Done; the store's revision after it.
    Done {
        /// Revisions count the changes of the store, from 1.
        revision: u64,
    },
    /// The length of the value after an append, in bytes.
    Length(u64),
    /// How many keys were removed.
    Count(u64),
    /// The value after an increment.
    Integer(i64),
    /// Whether a compare-and-swap took place.
    Swapped {
        /// Whether the value was the expected one and is now the new one.
        swapped: bool,
        /// If it was not: the value there is.
        current: Option<Bytes>,
    },
    /// Whether a conditional put, a put of many or a take took place.
    Stored {
        /// Whether it did.
        stored: bool,
        /// The value before, if it was asked for and there was one.
        previous: Option<Bytes>,
    },
    /// Nothing was changed, for this reason.
    Failed(CommandError),
}
