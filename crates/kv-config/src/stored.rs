//! The settings that `CONFIG SET` keeps with the data, each as a number. Each has a key in the
//! configuration file, too, which applies while the data has no value for it.

use std::fmt;
use std::ops::RangeInclusive;

use kv_protocol::command::events::{EVENTS_SETTING, Events};

/// The limit on memory, in bytes. Its key is `max_memory`.
pub const MEMORY_SETTING: &str = "maxmemory";

/// The eviction policy, as an index in [`POLICY_NAMES`].
pub const POLICY_SETTING: &str = "maxmemory-policy";

#[rustfmt::skip]
pub const POLICY_NAMES: [&str; 8] = [
    "noeviction", "allkeys-lru", "allkeys-lfu", "allkeys-random",
    "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl",
];

/// The channels of new users, as an index in [`CHANNELS_NAMES`].
pub const CHANNELS_SETTING: &str = "acl-pubsub-default";

pub const CHANNELS_NAMES: [&str; 2] = ["resetchannels", "allchannels"];

/// A setting whose value is a plain number.
pub struct Row {
    /// It is kept under the first one.
    pub names: &'static [&'static str],
    pub default: i64,
    pub range: RangeInclusive<i64>,
}

/// In the order of `resp::settings::Setting`. The defaults are those of Redis, but for `BUSY`: here
/// a script ends at `request_timeout_ms`, and holds up only writes.
#[rustfmt::skip]
pub const ROWS: [Row; 6] = [
    Row { names: &["slowlog-log-slower-than"], default: 10_000, range: -1..=i64::MAX },
    Row { names: &["slowlog-max-len"], default: 128, range: 0..=10_000 },
    Row { names: &["latency-monitor-threshold"], default: 0, range: 0..=i64::MAX },
    Row { names: &["busy-reply-threshold", "lua-time-limit"], default: 0, range: 0..=i64::MAX },
    Row { names: &["tracking-table-max-keys"], default: 1_000_000, range: 0..=i64::MAX },
    Row { names: &["acllog-max-len"], default: 128, range: 0..=10_000 },
];

/// Returns the row that has a name, and its index.
pub fn find(name: &str) -> Option<(usize, &'static Row)> {
    const ALL: &[Row] = &ROWS;
    ALL.iter().enumerate().find(|(_, row)| row.names.contains(&name))
}

/// Returns a setting as it is kept with the data: its first name, and `value` as a number. Without
/// a value that is the default. A number above its range becomes the largest one.
///
/// # Errors
/// No such setting is kept, or the value does not fit it.
pub fn stored_setting(name: &str, value: Option<&str>) -> Result<(&'static str, i64), &'static str> {
    match (name, find(name)) {
        (_, Some((_, row))) => {
            let number = value.map_or(Some(row.default), |text| text.parse().ok());
            let number =
                number.filter(|number| number >= row.range.start()).ok_or("is not a number in its range")?;
            Ok((row.names[0], number.min(*row.range.end())))
        }
        (POLICY_SETTING, _) => {
            let index = |text: &str| POLICY_NAMES.iter().position(|name| text.eq_ignore_ascii_case(name));
            let index =
                value.map_or(Some(0), index).ok_or("is not a policy such as noeviction or allkeys-lru")?;
            Ok((POLICY_SETTING, index as i64))
        }
        (CHANNELS_SETTING, _) => {
            let index = |text: &str| CHANNELS_NAMES.iter().position(|name| text.eq_ignore_ascii_case(name));
            let index = value.map_or(Some(0), index).ok_or("must be one of: allchannels, resetchannels")?;
            Ok((CHANNELS_SETTING, index as i64))
        }
        (EVENTS_SETTING, _) => {
            let events = Events::parse(value.unwrap_or_default().as_bytes());
            Ok((EVENTS_SETTING, events.ok_or("has other letters than Ag$lshzxeKEtmdn")?.0.into()))
        }
        _ => Err("is not kept with the data"),
    }
}

/// A setting of `CONFIG SET` with its value. It is displayed as `CONFIG GET` shows the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    pub name: &'static str,
    pub value: i64,
}

impl Stored {
    /// Reads a setting as the store has it. `None` if `CONFIG SET` has no such setting.
    pub fn decode(name: &[u8], value: &[u8]) -> Option<Stored> {
        let name = match str::from_utf8(name).ok()? {
            MEMORY_SETTING => MEMORY_SETTING,
            name => stored_setting(name, None).ok()?.0,
        };
        Some(Stored { name, value: str::from_utf8(value).ok()?.parse().ok()? })
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name {
            POLICY_SETTING => f.write_str(POLICY_NAMES.get(self.value as usize).unwrap_or(&POLICY_NAMES[0])),
            CHANNELS_SETTING => f.write_str(CHANNELS_NAMES[usize::from(self.value == 1)]),
            EVENTS_SETTING => f.write_str(&Events(self.value as u16).letters()),
            _ => self.value.fmt(f),
        }
    }
}

/// Reads the key of the setting `name`. An empty value leaves it at its default.
pub(crate) fn declared(name: &'static str) -> impl Fn(&str) -> Result<Option<Stored>, String> {
    move |text| {
        if text.is_empty() {
            return Ok(None);
        }
        let (name, value) =
            stored_setting(name, Some(text)).map_err(|problem| format!("{text:?} {problem}"))?;
        match text.parse::<i64>() {
            Ok(number) if number > value => Err(format!("{number} is more than {value}")),
            _ => Ok(Some(Stored { name, value })),
        }
    }
}

/// The settings that a configuration file declares, but for `max_memory`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Declared(pub(crate) [Option<Stored>; ROWS.len() + 3]);

impl Declared {
    #[inline]
    pub fn get(&self, name: &str) -> Option<i64> {
        self.0.iter().flatten().find(|setting| setting.name == name).map(|setting| setting.value)
    }
}
