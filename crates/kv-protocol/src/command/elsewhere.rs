//! `Elsewhere`: the answer of a shard to a command for a slot that it does not serve.

use std::fmt;

use super::KvError;

/// The number of a shard. It is never used again.
pub type ShardId = u16;

/// The command has changed nothing, and no later one of its batch was started.
///
/// It travels as the text of [`KvError::Invalid`], which no command or script can make: that enum
/// is public and cannot grow, and clerks without shards show the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Elsewhere {
    pub slot: u16,
    /// `None` while the slot is frozen: the same shard is to be asked again.
    pub owner: Option<ShardId>,
}

impl Elsewhere {
    pub fn of<T>(answer: &Result<T, KvError>) -> Option<Elsewhere> {
        Elsewhere::of_error(answer.as_ref().err()?)
    }

    pub fn of_error(error: &KvError) -> Option<Elsewhere> {
        let KvError::Invalid { message } = error else { return None };
        let (slot, place) = message.strip_prefix("the cluster is sharded: slot ")?.split_once(" is ")?;
        let owner = place.strip_prefix("in shard ").and_then(|shard| shard.parse().ok());
        Some(Elsewhere { slot: slot.parse().ok()?, owner })
    }

    pub fn error(self) -> KvError {
        KvError::Invalid { message: self.to_string() }
    }
}

impl fmt::Display for Elsewhere {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the cluster is sharded: slot {} is ", self.slot)?;
        match self.owner {
            Some(owner) => write!(f, "in shard {owner}"),
            None => f.write_str("moving"),
        }
    }
}

impl KvError {
    /// Whether the operation may be sent again, so that none of its batch may overtake it.
    #[doc(hidden)]
    pub fn is_retried(&self) -> bool {
        matches!(self, KvError::NotAppended { .. }) || Elsewhere::of_error(self).is_some()
    }
}
