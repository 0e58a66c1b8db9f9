//! `Selection`: which keys of a source a restore takes, and under which names.

use std::collections::BTreeSet;

use bytes::Bytes;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use kv_protocol::command::glob;
use kv_protocol::command::program::DATABASES;
use kv_protocol::slots::{Slots, slot};

#[derive(Args, Clone, Default)]
pub struct Selection {
    /// Restore only the keys whose names match this glob pattern, into a cluster that may have
    /// keys. Keys that exist stay as they are, unless you give --force. May be repeated
    #[arg(long = "match", value_name = "PATTERN", conflicts_with = "users")]
    pub(super) patterns: Vec<String>,
    /// Restore only the keys of these slots, such as 0-100,200. Only these must be empty.
    /// Functions and scripts stay as they are
    #[arg(long, value_parser = slots, conflicts_with = "users")]
    pub slots: Option<Slots>,
    /// Restore only the keys of this database, into a cluster that may have keys
    #[arg(long, value_name = "NUMBER", conflicts_with = "users",
          value_parser = clap::value_parser!(u8).range(..i64::from(DATABASES)))]
    from_database: Option<u8>,
    /// Put this text before the name of each key, and restore into a cluster that may have keys
    #[arg(long, value_name = "TEXT", conflicts_with = "users", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// The value of `--database`.
    #[arg(skip)]
    pub database: Option<u8>,
}

/// What the selection has met in a source.
#[derive(Default)]
pub(super) struct Found {
    databases: BTreeSet<u8>,
    /// The indices of the patterns that a key matches.
    patterns: BTreeSet<usize>,
}

pub fn slots(text: &str) -> Result<Slots, String> {
    Some(text.parse::<Slots>()?)
        .filter(|slots| !slots.is_empty())
        .ok_or_else(|| "it names no slot".to_owned())
}

impl Selection {
    /// Whether all keys are restored as they were, and what belongs to the whole store.
    pub fn is_whole(&self) -> bool {
        self.slots.is_none() && !self.is_beside_keys()
    }

    /// Whether the cluster may have keys where these go.
    pub fn is_beside_keys(&self) -> bool {
        !self.patterns.is_empty() || self.prefix.is_some() || self.from_database.or(self.target()).is_some()
    }

    /// The database of all restored keys. `--database 0` alone is the default of every command, and
    /// leaves each key in its own.
    fn target(&self) -> Option<u8> {
        self.database.filter(|database| *database != 0 || self.from_database.is_some())
    }

    pub(super) fn chooses(&self, database: u8, key: &[u8]) -> bool {
        self.from_database.is_none_or(|only| only == database)
            && self.slots.as_ref().is_none_or(|slots| slots.contains(slot(key)))
            && (self.patterns.is_empty() || self.patterns.iter().any(|it| glob::matches(it.as_bytes(), key)))
    }

    /// Returns where a chosen key goes.
    pub(super) fn destination(&self, database: u8, key: Bytes) -> (u8, Bytes) {
        let prefixed = self.prefix.as_ref().map(|prefix| [prefix.as_bytes(), &key].concat().into());
        (self.target().unwrap_or(database), prefixed.unwrap_or(key))
    }

    /// Notes a chosen key.
    pub(super) fn note(&self, found: &mut Found, database: u8, key: &[u8]) {
        found.databases.insert(database);
        for (index, pattern) in self.patterns.iter().enumerate() {
            if !found.patterns.contains(&index) && glob::matches(pattern.as_bytes(), key) {
                found.patterns.insert(index);
            }
        }
    }

    /// Returns a pattern that no noted key matches.
    pub(super) fn unmatched(&self, found: &Found) -> Option<&str> {
        (0..self.patterns.len())
            .find(|index| !found.patterns.contains(index))
            .map(|index| &*self.patterns[index])
    }

    /// Refuses a selection of which a part has no key, or whose keys have no clear destination.
    pub(super) fn check(&self, found: &Found) -> Result<(), String> {
        let mut scope = String::new();
        scope.extend(self.from_database.map(|database| format!(" of database {database}")));
        scope.extend(self.slots.as_ref().map(|slots| format!(" in slots {slots}")));
        let advice = "Check the flags, or choose another backup or moment";
        if let Some(pattern) = self.unmatched(found) {
            return Err(format!("no key{scope} matches \"{pattern}\". {advice}"));
        }
        let databases = Vec::from_iter(found.databases.iter().map(u8::to_string)).join(", ");
        match (self.database, self.target(), found.databases.len()) {
            (_, _, 0) if !self.is_whole() => Err(format!("the source has no key{scope}. {advice}")),
            (Some(_), _, 2..) if self.is_beside_keys() => {
                Err(format!("the keys are of the databases {databases}: choose one with --from-database"))
            }
            (Some(0), None, 1) if !found.databases.contains(&0) => Err(format!(
                "the keys are of database {databases}: add --from-database {databases} to restore them into \
                 database 0, or leave out --database"
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The destinations of the chosen keys among `a` and `b` of database 0 and `c` of database 3.
    fn restored(selection: &Selection) -> String {
        let mut found = Found::default();
        let mut destinations = Vec::new();
        for (database, key) in [(0, "a"), (0, "b"), (3, "c")] {
            if selection.chooses(database, key.as_bytes()) {
                selection.note(&mut found, database, key.as_bytes());
                let (database, key) = selection.destination(database, key.into());
                destinations.push(format!("{database}:{}", key.escape_ascii()));
            }
        }
        selection.check(&found).map_or_else(|problem| problem, |()| destinations.join(" "))
    }

    #[test]
    fn each_part_of_a_selection_has_a_key_and_each_key_one_destination() {
        for (patterns, from_database, database, expected) in [
            ("", None, None, "0:a 0:b 3:c"),
            ("", None, Some(0), "0:a 0:b 3:c"),
            ("", Some(3), None, "3:c"),
            ("", Some(3), Some(0), "0:c"),
            ("a b", None, Some(5), "5:a 5:b"),
            ("", None, Some(5), "the keys are of the databases 0, 3"),
            ("c", None, Some(0), "the keys are of database 3: add --from-database 3"),
            ("a c", None, Some(0), "the keys are of the databases 0, 3"),
            ("", Some(4), None, "the source has no key of database 4"),
            ("a x", None, None, "no key matches \"x\""),
            ("a", Some(3), None, "no key of database 3 matches \"a\""),
        ] {
            let patterns = patterns.split_whitespace().map(str::to_owned).collect();
            let found = restored(&Selection { patterns, from_database, database, ..Selection::default() });
            assert!(found.starts_with(expected), "{found}");
        }
        let slots = Some("0".parse().unwrap());
        assert!(restored(&Selection { slots, ..Selection::default() }).contains("no key in slots 0"));
        let prefix = Some("old:".to_owned());
        assert_eq!(restored(&Selection { prefix, ..Selection::default() }), "0:old:a 0:old:b 3:old:c");
    }
}
