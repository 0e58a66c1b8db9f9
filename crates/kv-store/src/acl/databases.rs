//! The rules `db=`, `alldbs` and `resetdbs` of Valkey, and the databases that a request uses.

use std::collections::BTreeSet;
use std::num::IntErrorKind;

use bytes::Bytes;
use kv_protocol::command::program::DATABASES;

use super::catalog::SYNTAX;
use super::denied::Denied;
use crate::redis::{AsWords, Local, Run, Spec, parse_integer};

const OUT_OF_RANGE: &str = "The provided database ID is out of range";

/// The databases that a selector allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Databases {
    All,
    /// As in Valkey, a rule may list databases that do not exist.
    Only(BTreeSet<i32>),
}

impl Databases {
    /// Parses what follows `db=`.
    pub(super) fn parse(list: &[u8]) -> Result<Databases, &'static str> {
        let number = |text: &str| match text.parse::<i32>().map_err(|error| *error.kind()) {
            Ok(number @ 0..) => Ok(number),
            Ok(_) | Err(IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => Err(OUT_OF_RANGE),
            Err(_) => Err(SYNTAX),
        };
        let list = str::from_utf8(list).map_err(|_| SYNTAX)?;
        list.split(',').map(number).collect::<Result<_, _>>().map(Databases::Only)
    }

    pub(super) fn has(&self, database: u8) -> bool {
        match self {
            Databases::All => true,
            Databases::Only(listed) => listed.contains(&database.into()),
        }
    }

    /// Returns the rule as `ACL LIST` shows it.
    pub(super) fn rule(&self) -> String {
        match self {
            Databases::All => "alldbs".to_owned(),
            Databases::Only(listed) if listed.is_empty() => "resetdbs".to_owned(),
            Databases::Only(listed) => {
                format!("db={}", Vec::from_iter(listed.iter().map(i32::to_string)).join(","))
            }
        }
    }

    /// Checks the databases that a request uses when its client has `selected` one. An argument
    /// that names no database passes, because the command fails then.
    pub(super) fn check(&self, spec: &Spec, selected: u8, words: &impl AsWords) -> Result<(), Denied> {
        if *self == Databases::All {
            return Ok(());
        }
        let denied = |argument| Err(Denied::Database { command: spec.name, argument });
        let arguments = match spec.name {
            "select" => 1..2,
            "swapdb" => 1..3,
            "move" => 2..3,
            // Of the options of `COPY`, only `DB` has a number.
            "copy" => 3..words.count(),
            _ => 0..0,
        };
        for argument in arguments.filter(|index| *index < words.count()).map(|index| words.word(index)) {
            let database = parse_integer(argument).and_then(|number| u8::try_from(number).ok());
            if database.is_some_and(|database| database < DATABASES && !self.has(database)) {
                return denied(Some(Bytes::copy_from_slice(argument)));
            }
        }
        let is_allowed = match spec.name {
            "flushall" => (0..DATABASES).all(|database| self.has(database)),
            _ => self.has(selected) || !uses_selected(spec),
        };
        if is_allowed { Ok(()) } else { denied(None) }
    }
}

/// Whether a command reads or changes the selected database.
fn uses_selected(spec: &Spec) -> bool {
    match spec.name {
        // `CHANGES` reports on each database that the user may list.
        _ if matches!(spec.run, Run::Local(Local::Changes)) => false,
        "swapdb" => false,
        "cluster|countkeysinslot" | "cluster|getkeysinslot" => true,
        _ => !spec.key_specs.is_empty() || ["keyspace", "read", "write"].iter().any(|it| spec.is_in(it)),
    }
}
