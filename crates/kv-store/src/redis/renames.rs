//! `Renames`: the commands that Redis clients and scripts know under another name, or not at all.

use std::fmt;
use std::str::FromStr;

use kv_protocol::command::inline::split_line;
use kv_protocol::table::signatures;

use super::spec::INTERNAL;

/// The longest new name.
const MAX_NAME_BYTES: usize = 1024;

/// Commands with their new names. An empty name disables its command. A command has one entry at
/// most.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Renames(Vec<(&'static str, String)>);

/// What the first word of a request stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meaning {
    Unchanged,
    /// The word is the former name of a command.
    Unknown,
    Command(&'static str),
}

impl Renames {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The commands with their new names, which are secrets.
    pub fn reveal(&self) -> &[(&'static str, String)] {
        &self.0
    }

    pub fn meaning(&self, word: &[u8]) -> Meaning {
        let is = |name: &str| !name.is_empty() && word.eq_ignore_ascii_case(name.as_bytes());
        match self.0.iter().find(|(_, new)| is(new)) {
            Some((command, _)) => Meaning::Command(command),
            None if self.0.iter().any(|(command, _)| is(command)) => Meaning::Unknown,
            None => Meaning::Unchanged,
        }
    }

    /// Whether a client that knows no new name lacks a command, given by its usual name.
    pub fn hides(&self, command: &str) -> bool {
        self.0.iter().any(|(old, new)| *old == command && !new.eq_ignore_ascii_case(old))
    }

    /// Returns only the entries that disable a command.
    pub fn disabled(&self) -> Renames {
        Renames(self.0.iter().filter(|(_, new)| new.is_empty()).cloned().collect())
    }

    /// Returns the command that has this name now.
    pub fn command(&self, name: &str) -> Option<&'static str> {
        let mut rows = signatures().iter().filter(|row| row.id == row.command_id && !row.has(INTERNAL));
        match self.meaning(name.as_bytes()) {
            Meaning::Command(command) => Some(command),
            Meaning::Unknown => None,
            Meaning::Unchanged => rows.find(|row| name.eq_ignore_ascii_case(row.name)).map(|row| row.name),
        }
    }

    /// Does what one `rename-command` does in Redis.
    ///
    /// # Errors
    /// The reason has no name in it, because a new name is a secret.
    pub fn rename(&mut self, old: &str, new: &str) -> Result<(), &'static str> {
        let command = self.command(old).ok_or("there is no such command")?;
        if self.command(new).is_some_and(|other| other != command) {
            return Err("another command has the new name: choose a different one");
        } else if new.len() > MAX_NAME_BYTES {
            return Err("the new name has more than 1024 bytes: choose a shorter one");
        }
        self.0.retain(|(other, _)| *other != command);
        self.0.push((command, new.to_owned()));
        Ok(())
    }
}

/// Reads pairs of words such as `FLUSHALL "" CONFIG secret`.
impl FromStr for Renames {
    type Err = String;

    fn from_str(text: &str) -> Result<Renames, String> {
        let words = split_line(text.as_bytes()).ok_or("a quote is not closed")?;
        let (pairs, []) = words.as_chunks() else {
            return Err("each command needs a new name, or \"\" to disable it".to_owned());
        };
        let mut renames = Renames::default();
        for (index, [old, new]) in pairs.iter().enumerate() {
            renames.rename(old, new).map_err(|problem| format!("pair {}: {problem}", index + 1))?;
        }
        Ok(renames)
    }
}

/// Hides the new names.
impl fmt::Debug for Renames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(command, _)| command)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pair_sees_the_names_that_the_pairs_before_it_have_left() {
        let renames: Renames = "KEYS '' get t SET get t Set".parse().unwrap();
        let meanings = ["keys", "GET", "set", "t", ""].map(|word| renames.meaning(word.as_bytes()));
        use Meaning::*;
        assert_eq!(meanings, [Unknown, Command("set"), Command("get"), Unchanged, Unchanged]);
        for bad in ["keys", "keys get", "keys a keys b", "keys a get A", "follow a", "config|set a"] {
            assert!(bad.parse::<Renames>().is_err(), "{bad}");
        }
    }
}
