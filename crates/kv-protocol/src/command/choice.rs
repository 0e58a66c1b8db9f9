//! Transactions of clerks: conditions on keys choose between two lists of commands, as in etcd.
//!
//! ```text
//!   compares ──► all hold: the commands of the first list
//!            └─► else:     the commands of the second list
//! ```
//!
//! Either list may be empty. A transaction without conditions is a batch. If a command fails, none
//! of them has an effect.
//!
//! A transaction is its own kind of entry, because `EXEC` has no conditions, second branch,
//! rollback or session. The replies are limited to 16 MiB, because the session keeps them.

use bytes::Bytes;

use super::call::{Call, MAX_CHOICE_CALLS, check_calls, take_database};
use super::codec::{DecodeError, Reader, put_bytes, put_signed, put_varint};
use super::limits::{CommandError, Limits, MAX_KEY_BYTES, MAX_VALUE_BYTES};

/// Most conditions of one transaction.
pub const MAX_COMPARES: usize = 4096;

/// Most bytes of replies of one transaction: the cluster remembers them in case the client asks
/// again. Beyond it the transaction fails. Part of the state machine: equal on every node.
pub const MAX_CHOICE_REPLY_BYTES: usize = 16 << 20;

/// A condition on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The database of the key.
    pub database: u8,
    /// The key.
    pub key: Bytes,
    /// What must hold for it.
    pub test: Test,
}

/// What must hold for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Test {
    /// It exists.
    Exists,
    /// It does not exist.
    Missing,
    /// The key's value compares like this, byte by byte. Never holds for a missing key.
    Value(Relation, Bytes),
    /// The key's value is an integer that compares like this. Never holds for a missing key or
    /// another value.
    Number(Relation, i64),
    /// The revision that has set it last compares like this. The revision of a missing key is 0.
    Revision(Relation, u64),
}

/// How what was found compares to what is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// `=`
    Equal,
    /// `!=`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
}

impl Relation {
    /// All relations, in the order of their tags.
    const ALL: [Relation; 6] = [
        Relation::Equal,
        Relation::NotEqual,
        Relation::Less,
        Relation::LessOrEqual,
        Relation::Greater,
        Relation::GreaterOrEqual,
    ];

    /// Whether `found` compares to `given` like this.
    pub fn holds<T: Ord + ?Sized>(self, found: &T, given: &T) -> bool {
        let order = found.cmp(given);
        match self {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::LessOrEqual => order.is_le(),
            Relation::Greater => order.is_gt(),
            Relation::GreaterOrEqual => order.is_ge(),
        }
    }

    fn take(reader: &mut Reader) -> Result<Relation, DecodeError> {
        let tag = reader.byte()?;
        let relation = Relation::ALL.get(usize::from(tag)).copied();
        relation.ok_or(DecodeError::Tag { what: "relation", tag })
    }
}

impl Compare {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.database);
        put_bytes(out, &self.key);
        match &self.test {
            Test::Exists => out.push(1),
            Test::Missing => out.push(2),
            Test::Value(relation, value) => {
                out.extend([3, *relation as u8]);
                put_bytes(out, value);
            }
            Test::Number(relation, number) => {
                out.extend([4, *relation as u8]);
                put_signed(out, *number);
            }
            Test::Revision(relation, revision) => {
                out.extend([5, *relation as u8]);
                put_varint(out, *revision);
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Compare, DecodeError> {
        Ok(Compare {
            database: take_database(reader)?,
            key: reader.bytes("key", MAX_KEY_BYTES)?,
            test: match reader.byte()? {
                1 => Test::Exists,
                2 => Test::Missing,
                3 => Test::Value(Relation::take(reader)?, reader.bytes("value", MAX_VALUE_BYTES)?),
                4 => Test::Number(Relation::take(reader)?, reader.signed()?),
                5 => Test::Revision(Relation::take(reader)?, reader.varint()?),
                tag => return Err(DecodeError::Tag { what: "condition", tag }),
            },
        })
    }

    fn value_bytes(&self) -> usize {
        if let Test::Value(_, value) = &self.test { value.len() } else { 0 }
    }
}

/// A transaction: see the module's documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// A `Vec` would make every [`Program`](super::Program) larger.
    compares: Box<[Compare]>,
    /// Both lists, one behind the other.
    calls: Vec<Call>,
    /// How many commands belong to the first list.
    first: usize,
}

impl Choice {
    /// Executes `then` if all conditions hold, and `otherwise` if not.
    pub fn new(compares: Vec<Compare>, then: Vec<Call>, otherwise: Vec<Call>) -> Choice {
        let first = then.len();
        let mut calls = then;
        calls.extend(otherwise);
        Choice { compares: compares.into(), calls, first }
    }

    /// The conditions.
    pub fn compares(&self) -> &[Compare] {
        &self.compares
    }

    /// The commands of both lists.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// The commands to execute.
    pub fn branch(&self, holds: bool) -> &[Call] {
        let (then, otherwise) = self.calls.split_at(self.first);
        if holds { then } else { otherwise }
    }

    /// Returns the size of the transaction, for the limits of queues and of the log.
    pub fn payload_bytes(&self) -> usize {
        let compares = self.compares.iter().map(|compare| compare.key.len() + compare.value_bytes() + 16);
        compares.sum::<usize>() + self.calls.iter().map(Call::payload_bytes).sum::<usize>()
    }

    /// Checks the transaction against what a node is configured to take in.
    pub(super) fn check(&self, limits: &Limits) -> Result<(), CommandError> {
        if self.compares.len() > MAX_COMPARES {
            return Err(CommandError::TooManyKeys);
        }
        if self.compares.iter().any(|compare| compare.key.len() > limits.key_bytes) {
            return Err(CommandError::KeyTooLarge);
        }
        if self.compares.iter().any(|compare| compare.value_bytes() > limits.value_bytes) {
            return Err(CommandError::ValueTooLarge);
        }
        if self.calls.len() > MAX_CHOICE_CALLS {
            return Err(CommandError::CommandTooLarge);
        }
        check_calls(&self.calls, self.payload_bytes(), limits)
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_varint(out, self.compares.len() as u64);
        self.compares.iter().for_each(|compare| compare.put(out));
        put_varint(out, self.calls.len() as u64);
        self.calls.iter().for_each(|call| call.put(out));
        put_varint(out, self.first as u64);
    }

    pub(super) fn take(reader: &mut Reader) -> Result<Choice, DecodeError> {
        let compares = reader.list(MAX_COMPARES, Compare::take)?;
        let calls = reader.list(MAX_CHOICE_CALLS, Call::take)?;
        let value = reader.varint()?;
        match usize::try_from(value) {
            Ok(first) if first <= calls.len() => Ok(Choice { compares: compares.into(), calls, first }),
            _ => Err(DecodeError::TooLarge { what: "first list", value, limit: calls.len() as u64 }),
        }
    }
}
