//! What people look for in a log: the times of entries, and the entries that have emptied
//! databases.

use jiff::Timestamp;
use kv_protocol::command::effect::{self, Effect, Effects};
use kv_protocol::command::program::DATABASES;
use kv_protocol::command::reserved::{RESERVED_DATABASE, SOURCE};
use raft_core::core::{Entry, EntryKind, Index};

use crate::format::{self, sets_back, time_of};

/// The time of the log after some entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTime {
    /// `None` until an entry names a time.
    pub time_ms: Option<u64>,
    /// Whether the store follows a [source](kv_protocol::source). The time stands still then, so
    /// an entry may have been written at any later time.
    pub is_frozen: bool,
}

/// An entry of `FLUSHALL` or `FLUSHDB`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flush {
    pub revision: Index,
    /// Its time is `None` if it is that of an entry before those that were searched.
    pub time: LogTime,
    pub databases: Vec<u8>,
}

impl LogTime {
    /// Goes on to the next entry, and returns the time of that entry.
    pub fn pass(&mut self, entry: &Entry) -> LogTime {
        let named = time_of(entry).filter(|own| Some(*own) >= self.time_ms || sets_back(entry));
        let has_moved = named.zip(self.time_ms).is_some_and(|(own, former)| own != former);
        let source = has_source_after(entry);
        let own = LogTime {
            time_ms: named.or(self.time_ms),
            is_frozen: !has_moved && source.unwrap_or(self.is_frozen),
        };
        *self = LogTime { is_frozen: source.unwrap_or(own.is_frozen), ..own };
        own
    }
}

impl Flush {
    /// Returns the flushes among consecutive entries. `time` is that before the first one.
    pub fn among(entries: &[Entry], mut time: LogTime) -> Vec<Flush> {
        let database = |effect| if let Effect::Flush { database } = effect { Some(database) } else { None };
        let mut found = Vec::new();
        for entry in entries {
            let own = time.pass(entry);
            if format::flushes(entry) {
                let databases = effects_of(entry).into_iter().filter_map(database).collect();
                found.push(Flush { revision: entry.id.index, time: own, databases });
            }
        }
        found
    }

    /// The command that has this effect.
    pub fn command(&self) -> String {
        if (0..DATABASES).all(|database| self.databases.contains(&database)) {
            return "FLUSHALL".to_owned();
        }
        format!("FLUSHDB {}", Vec::from_iter(self.databases.iter().map(u8::to_string)).join(","))
    }
}

/// Returns the effects of an entry. Entries of other kinds have none.
pub(crate) fn effects_of(entry: &Entry) -> Effects {
    let effects = || effect::read_entry(&entry.data).ok()??.1.into_owned().ok();
    (entry.kind == EntryKind::Command).then(effects).flatten().unwrap_or_default()
}

/// Whether the store has a source after an entry, if the entry writes or removes its record.
pub(crate) fn has_source_after(entry: &Entry) -> Option<bool> {
    effects_of(entry).into_iter().rev().find_map(|effect| match effect {
        Effect::Set { database: RESERVED_DATABASE, key, .. } if key == SOURCE => Some(true),
        Effect::Remove { database: RESERVED_DATABASE, key } if key == SOURCE => Some(false),
        _ => None,
    })
}

/// Whether an entry may change what a restore brings back.
pub fn changes_data(entry: &Entry) -> bool {
    let is_change = |effect: &Effect| match effect.key() {
        Some((database, key)) => database != RESERVED_DATABASE || *key != SOURCE,
        None => matches!(effect, Effect::Flush { .. } | Effect::Swap { .. }),
    };
    let has_commands = matches!(effect::read_entry(&entry.data), Ok(None));
    entry.kind == EntryKind::Command && (has_commands || effects_of(entry).iter().any(is_change))
}

/// Returns a time in milliseconds since 1970 as RFC 3339 in UTC, which `--at` reads.
pub fn shown(time_ms: u64) -> String {
    let time = i64::try_from(time_ms).ok().and_then(|time_ms| Timestamp::from_millisecond(time_ms).ok());
    time.map_or_else(|| time_ms.to_string(), |time| format!("{time:.3}"))
}
