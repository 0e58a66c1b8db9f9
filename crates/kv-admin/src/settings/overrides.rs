//! `Overrides`: the settings for which `CONFIG SET` or a restore overrides the configuration file.
//!
//! A node records them in the file `overrides` of its data directory. At its next start, the record
//! shows whether the configuration file was edited after the override, in which case the
//! configuration file applies.
//!
//! ```text
//! maxmemory-policy 1 -        the name, the stored value, and the value of the file or `-`
//! ```

use std::collections::BTreeMap;
use std::fmt;

use kv_config::Settings;
use kv_config::stored::{CHANNELS_SETTING, MEMORY_SETTING, POLICY_SETTING, ROWS, stored_setting};
use kv_protocol::command::events::EVENTS_SETTING;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Overrides(BTreeMap<&'static str, Override>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Override {
    stored: i64,
    /// `None` if the configuration file leaves the setting at its default.
    in_file: Option<i64>,
}

impl Overrides {
    /// Returns the overrides of a node with `settings`, whose store has the values of `stored`.
    pub(super) fn of(settings: &Settings, stored: impl Fn(&str) -> Option<i64>) -> Overrides {
        let in_file = |name| match name {
            MEMORY_SETTING if settings.derives_max_memory || settings.max_memory == 0 => None,
            MEMORY_SETTING => Some(settings.max_memory as i64),
            _ => settings.declared().get(name),
        };
        let entry = |name| Some((name, Override { stored: stored(name)?, in_file: in_file(name) }));
        Overrides(names().filter_map(entry).collect())
    }

    /// Reads a record, and skips its damaged lines.
    pub(super) fn parse(text: &str) -> Overrides {
        let entry = |line: &str| {
            let [name, stored, in_file] = *Vec::from_iter(line.split(' ')) else { return None };
            let in_file = if in_file == "-" { None } else { Some(in_file.parse().ok()?) };
            Some((names().find(|it| *it == name)?, Override { stored: stored.parse().ok()?, in_file }))
        };
        Overrides(text.lines().filter_map(entry).collect())
    }

    /// Whether `settings` have another value than the recorded one for a key with an override.
    pub(super) fn is_edited_in(&self, settings: &Settings) -> bool {
        Overrides::of(settings, |name| Some(self.0.get(name)?.stored)) != *self
    }

    /// Returns the settings whose keys were edited since `former`, with their new values. A setting
    /// that `CONFIG SET` has changed since `former` is left out, because that change may be the
    /// later one. `max_memory` is the limit of the node without an override.
    pub(super) fn edits_since(&self, former: &Overrides, max_memory: i64) -> Vec<(&'static str, i64)> {
        let edit = |(&name, now): (&&'static str, &Override)| {
            former.0.get(name).filter(|then| then.stored == now.stored && then.in_file != now.in_file)?;
            let default = || stored_setting(name, None).map_or(max_memory, |(_, value)| value);
            Some((name, now.in_file.unwrap_or_else(default)))
        };
        self.0.iter().filter_map(edit).collect()
    }
}

impl fmt::Display for Overrides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, Override { stored, in_file })| match in_file {
            Some(value) => writeln!(f, "{name} {stored} {value}"),
            None => writeln!(f, "{name} {stored} -"),
        })
    }
}

/// The settings that are kept with the data, and have a key in the configuration file.
fn names() -> impl Iterator<Item = &'static str> {
    [MEMORY_SETTING, POLICY_SETTING, EVENTS_SETTING, CHANNELS_SETTING]
        .into_iter()
        .chain(ROWS.map(|row| row.names[0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_replaces_only_an_override_that_the_node_has_known() {
        let former = Overrides::parse("maxmemory 500 100\nmaxmemory-policy 1 2\nslowlog-max-len 7 -\n");
        assert_eq!(Overrides::parse(&format!("{former}damaged 1\n")), former);
        let edits = |now| Overrides::parse(now).edits_since(&former, 42);
        assert_eq!(edits("maxmemory 500 100\nmaxmemory-policy 1 2\nacllog-max-len 1 2\n"), []);
        assert_eq!(
            edits("maxmemory 500 200\nslowlog-max-len 7 9\n"),
            [("maxmemory", 200), ("slowlog-max-len", 9)]
        );
        assert_eq!(
            edits("maxmemory 500 -\nmaxmemory-policy 1 -\n"),
            [("maxmemory", 42), ("maxmemory-policy", 0)]
        );
        assert_eq!(edits("maxmemory 900 200\n"), []);
    }

    #[test]
    fn a_limit_that_follows_the_container_is_no_edit() {
        let of = |max_memory| {
            let settings = Settings { max_memory, derives_max_memory: true, ..Settings::default() };
            Overrides::of(&settings, |_| Some(500))
        };
        assert_eq!(of(200).edits_since(&of(100), 200), []);
    }
}
