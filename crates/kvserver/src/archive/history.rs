//! What people look for in a log: the entries that have emptied databases, and their times.

use jiff::Timestamp;
use kv_protocol::command::effect::{self, Effect, Effects};
use kv_protocol::command::program::DATABASES;
use raft_core::core::{Entry, EntryKind, Index};

use super::format::{self, time_of};

/// An entry of `FLUSHALL` or `FLUSHDB`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flush {
    pub(crate) revision: Index,
    /// `None` if it has the time of an entry before those that were searched.
    pub(crate) time_ms: Option<u64>,
    pub(crate) databases: Vec<u8>,
}

impl Flush {
    /// Returns the flushes among consecutive entries.
    pub(crate) fn among(entries: &[Entry]) -> Vec<Flush> {
        let database = |effect| if let Effect::Flush { database } = effect { Some(database) } else { None };
        let found = entries.iter().enumerate().filter(|(_, entry)| format::flushes(entry));
        let flush = |(position, entry): (usize, &Entry)| Flush {
            revision: entry.id.index,
            time_ms: entries[..=position].iter().rev().find_map(time_of),
            databases: effects_of(entry).into_iter().filter_map(database).collect(),
        };
        found.map(flush).collect()
    }

    /// The command that has this effect.
    pub(crate) fn command(&self) -> String {
        if (0..DATABASES).all(|database| self.databases.contains(&database)) {
            return "FLUSHALL".to_owned();
        }
        format!("FLUSHDB {}", Vec::from_iter(self.databases.iter().map(u8::to_string)).join(","))
    }
}

/// Returns the effects of an entry. Entries of other kinds have none.
pub(super) fn effects_of(entry: &Entry) -> Effects {
    let effects = || effect::read_entry(&entry.data).ok()??.1.into_owned().ok();
    (entry.kind == EntryKind::Command).then(effects).flatten().unwrap_or_default()
}

/// Returns a time in milliseconds since 1970 as RFC 3339 in UTC, which `--at` reads.
pub(crate) fn shown(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|time_ms| Timestamp::from_millisecond(time_ms).ok());
    time.map_or_else(|| time_ms.to_string(), |time| format!("{time:.3}"))
}
