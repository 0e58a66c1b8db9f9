//! `Source`: the Redis server or Redis Cluster that a store follows, and how far it has come.
//!
//! ```text
//!          Begin                  Stream              Offer              TakeOver
//!   none ─┬────────► Copying ───┬───────► Streaming ◄──────► Offered ────────────► none
//!         └────► FailingBack ───┘           Apply   Withdraw   Apply     End, from any phase
//!        FailBack
//! ```
//!
//! While the record exists, only the source changes keys: clients get `READONLY`, nothing is
//! evicted, and the time of the log stands still. So no key expires here whose TTL the source
//! renews in a part of its stream that is still to come. Each shard has a record of its own.
//!
//! A replication ID names a *history*. A server that is promoted or restarted begins a new one,
//! which shares the bytes of the former one up to a [`Fork`]. An offset means nothing without its
//! ID.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::command::{Call, Program, Reply};
use crate::slots::{self, Slots};

/// The command that takes a [`Step`], and the one that wraps a command of the first copy.
pub const FOLLOW: &str = "follow";
pub const FOLLOW_LOAD: &str = "followload";

/// A replica gets the number of a failback on this channel, after the last write of the store.
pub const FAILBACK_CHANNEL: &str = "__moon__:failback";

/// Most keys in [`Link::skipped`] of all links, which each entry of the stream writes again. A copy
/// with more is refused.
pub const MAX_SKIPPED: usize = 4096;

/// The record in a [reserved key](crate::command::reserved::SOURCE).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Source {
    /// A random number for each full copy. A step for another copy is refused.
    pub copy: u64,
    /// For people.
    pub address: String,
    pub phase: Phase,
    /// One for each master. There are none during the copy.
    pub links: Vec<Link>,
    /// The time at which the log stands still, in milliseconds since 1970.
    pub frozen_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Copying,
    /// A replica of the store is about to become the source.
    FailingBack,
    Streaming,
    /// The source is about to become a replica of the store. Its `PSYNC` ends the record.
    Offered,
}

/// The position in the replication stream of one master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// `None` unless it is a master of a Redis Cluster.
    pub slots: Option<Slots>,
    /// The master's replication ID.
    pub id: String,
    /// The bytes of the stream that are applied. They never end inside a transaction.
    pub offset: u64,
    /// The last `SELECT`. A master does not repeat it when it continues a stream.
    pub database: u64,
    /// The bytes at the end of the applied stream that have changed no data: `PING`s and published
    /// messages.
    #[serde(default)]
    pub idle_bytes: u64,
    /// The keys of the master that the copy has left out with `--skip-others`. `None` if a release
    /// up to 0.5.0 has written the record.
    #[serde(default)]
    pub left_out: Option<u64>,
    /// The keys that are left out because they exceed a limit of the store. Each is its database
    /// and the [hash](crate::command::position::hash) of its name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub skipped: BTreeSet<(u8, u64)>,
}

/// The history `id` has the first `offset` bytes of the history `former`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fork {
    pub former: String,
    pub offset: u64,
    pub id: String,
}

/// What a take-over has changed at the old servers, so that a failback can undo it. It is in a
/// [reserved key](crate::command::reserved::WAY_BACK), and contains no password.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WayBack {
    /// The number of the copy, as in the [`Source`].
    pub copy: u64,
    /// The old master, as kvctl has reached it.
    pub address: String,
    /// The old master's IP address and its port, as the node has seen them at the take-over. It is
    /// `None` before that, and for a server that stays paused.
    pub replica: Option<String>,
    /// The old master's former settings, but for `masterauth`.
    pub settings: Vec<(String, String)>,
    /// Whether `masterauth` was set.
    pub had_password: bool,
    pub sentinels: Vec<Monitoring>,
}

/// How one Sentinel has watched the old master.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Monitoring {
    /// The host and the port of the Sentinel, and those by which it has named the master.
    pub sentinel: (String, u16),
    pub master: (String, u16),
    pub name: String,
    pub quorum: u64,
    /// For `SENTINEL SET`.
    pub options: Vec<(String, String)>,
}

/// A step that concerns the [`WayBack`], and returns that record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WayBackStep {
    Look,
    Keep(WayBack),
    Forget,
}

/// A change of the record. Each may be sent again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Changes nothing.
    Look,
    /// Changes nothing, but makes an entry of the log.
    Mark,
    /// Begins a copy in an empty store, or removes all keys of the `former` copy.
    Begin {
        copy: u64,
        former: Option<u64>,
        address: String,
    },
    /// Makes the store read-only with the keys that it has.
    FailBack {
        copy: u64,
        address: String,
    },
    /// Ends the copy, or the failback.
    Stream {
        copy: u64,
        links: Vec<Link>,
    },
    /// Applies some of the bytes that follow `offset`, as far as they are new.
    Apply {
        copy: u64,
        link: usize,
        id: String,
        offset: u64,
        /// Nothing changes unless the link has come to `offset` in the history `id`. The kvctl of
        /// 0.4.0 does not set it, and the link then takes on `id`.
        #[serde(default)]
        is_same_history: bool,
    },
    /// Moves a link into a new history, if [that loses nothing](Link::offset_after).
    Fork {
        copy: u64,
        link: usize,
        fork: Fork,
    },
    /// Lets the rest of its transaction change functions, during the copy or at this offset of a
    /// link. At any other time the transaction gets `READONLY`.
    Permit {
        copy: u64,
        at: Option<(usize, u64)>,
        /// The history of that offset.
        #[serde(default)]
        id: Option<String>,
    },
    Offer {
        copy: u64,
    },
    Withdraw {
        copy: u64,
    },
    /// Removes an offered record that has come to this position.
    TakeOver {
        id: String,
        offset: u64,
        /// See [`WayBack::replica`].
        #[serde(default)]
        replica: Option<String>,
    },
    /// Removes the record.
    End {
        copy: u64,
    },
    WayBack(WayBackStep),
}

impl Link {
    /// The offset in the new history at which the data is that of this link. `None` if the link is
    /// of another history, or has applied a write after the fork.
    ///
    /// `database` stays valid, because a new history begins with a `SELECT`.
    pub fn offset_after(&self, fork: &Fork) -> Option<u64> {
        let last_write = self.offset.saturating_sub(self.idle_bytes);
        (self.id == fork.former && last_write <= fork.offset).then_some(self.offset.min(fork.offset))
    }
}

impl Step {
    /// Returns its command. With shards, `arguments` begin with any key of the shard that is meant.
    /// The bytes of `Apply` follow a key in any case.
    pub fn program(&self, arguments: impl IntoIterator<Item = Bytes>) -> Program {
        let words = [FOLLOW.into(), slots::encode(self)].into_iter().chain(arguments).collect();
        Program::Single(Call { database: 0, words })
    }
}

/// Reads the reply to a step: the record after it.
///
/// # Errors
/// The step was refused.
pub fn record_of<T: DeserializeOwned>(reply: &Reply) -> Result<Option<T>, String> {
    match reply {
        Reply::Null => Ok(None),
        Reply::Bulk(record) => slots::decode(record).map(Some),
        Reply::Error(error) => Err(error.trim_start_matches("ERR ").to_owned()),
        _ => Err("a step has an unexpected reply".to_owned()),
    }
}

impl Source {
    /// See [`record_of`].
    ///
    /// # Errors
    /// The step was refused.
    pub fn of_reply(reply: &Reply) -> Result<Option<Source>, String> {
        record_of(reply)
    }

    /// Whether it has a position from which a stream can go on.
    pub fn is_streaming(&self) -> bool {
        matches!(self.phase, Phase::Streaming | Phase::Offered)
    }

    /// The bytes of all streams that are applied.
    pub fn offset(&self) -> u64 {
        self.links.iter().map(|link| link.offset).sum()
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.phase {
            Phase::Copying => write!(f, "read-only: copies Redis at {}", self.address),
            Phase::FailingBack => write!(f, "read-only: fails back to Redis at {}", self.address),
            _ => write!(f, "read-only: follows Redis at {}, offset {}", self.address, self.offset()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_and_records_of_the_first_release_with_sources_are_read() {
        let apply = slots::decode(br#"{"Apply":{"copy":1,"link":0,"id":"a","offset":5}}"#);
        assert_eq!(
            apply,
            Ok(Step::Apply { copy: 1, link: 0, id: "a".into(), offset: 5, is_same_history: false })
        );
        let link = slots::decode(br#"{"slots":null,"id":"a","offset":5,"database":0}"#);
        assert_eq!(link, Ok(Link { id: "a".into(), offset: 5, ..Link::default() }));
    }
}
