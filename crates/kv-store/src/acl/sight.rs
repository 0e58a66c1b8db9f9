//! `Sight` decides what a user may learn of a key that it has not named in a command.
//!
//! `CHANGES`, `HOTKEYS`, `kvctl top`, tracking with `BCAST`, scans and watches of a prefix, backups
//! and replicas all ask it, so none of them shows more than the user's Redis commands do.

use kv_protocol::command::program::DATABASES;

use super::user::User;
use crate::redis::renames::Renames;

/// What a user may learn of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Visibility {
    /// The user cannot read the key.
    Hidden,
    /// The user can read the key if it knows the name, and cannot find out the name.
    Unlisted,
    /// The user can read the key, and can find its name with `SCAN` or `KEYS`.
    Listed,
}

/// For each type, the command that shows a whole value, and the commands of `CHANGES` that write
/// one by their beginnings.
const READS: [(&[&str], &[&str]); 6] = [
    (&["get"], &["SET"]),
    (&["hgetall"], &["H"]),
    (&["lrange", "0", "-1"], &["L", "R"]),
    (&["smembers"], &["SADD", "SREM"]),
    (&["zrange", "0", "-1"], &["Z"]),
    (&["xrange", "-", "+"], &["X"]),
];

/// The rights of a user to each database. It is made once for many keys.
pub struct Sight<'a> {
    user: &'a User,
    /// For each database, the visibility of the keys that the user's patterns let it read.
    databases: [Visibility; DATABASES as usize],
    /// Which of [`READS`] have another name, or none.
    is_renamed: [bool; READS.len()],
}

impl<'a> Sight<'a> {
    /// Returns the sight of a user. A command that `renames` hides counts as denied.
    pub fn of(user: &'a User, renames: &Renames) -> Sight<'a> {
        let visibility = |database: u8| {
            let allows =
                |words: [&str; 2]| !renames.hides(words[0]) && user.check(database, &&words[..]).is_ok();
            let is_selectable = database == 0 || !renames.hides("select");
            if !user.may_select(database) {
                Visibility::Hidden
            } else if is_selectable && (allows(["scan", "0"]) || allows(["keys", "*"])) {
                Visibility::Listed
            } else {
                Visibility::Unlisted
            }
        };
        let is_renamed = READS.map(|(read, _)| renames.hides(read[0]));
        Sight { user, is_renamed, databases: std::array::from_fn(|database| visibility(database as u8)) }
    }

    /// Adds the database of a connection. It stays selected when its user changes, or loses the
    /// right to select it.
    pub fn with_selected(mut self, database: u8) -> Sight<'a> {
        let visibility = &mut self.databases[usize::from(database)];
        *visibility = Visibility::Unlisted.max(*visibility);
        self
    }

    /// Returns what the user may learn of a key. It may yield.
    pub fn of_key(&self, database: u8, key: &[u8]) -> Visibility {
        match self.databases.get(usize::from(database)) {
            None | Some(Visibility::Hidden) => Visibility::Hidden,
            Some(visibility) if self.user.reads(database, key) => *visibility,
            Some(_) => Visibility::Hidden,
        }
    }

    /// Whether the user may be shown the name of a key.
    pub fn shows(&self, database: u8, key: &[u8]) -> bool {
        self.of_key(database, key) == Visibility::Listed
    }

    /// Whether the user may be shown every name, so that no key needs a check.
    pub fn shows_everything(&self) -> bool {
        self.user.has_all_data() && self.databases.iter().all(|it| *it == Visibility::Listed)
    }

    /// Whether the user may be shown every name and value.
    pub fn shows_all_values(&self) -> bool {
        self.shows_everything() && !self.is_renamed.contains(&true)
    }

    /// Whether the user may be shown the arguments of a `command` that writes a key.
    pub fn shows_value(&self, database: u8, key: &[u8], command: &[u8]) -> bool {
        let writes = |(_, starts): &(_, &[&str])| starts.iter().any(|it| command.starts_with(it.as_bytes()));
        READS.iter().position(writes).is_none_or(|kind| {
            let mut words = Vec::from_iter(READS[kind].0.iter().map(|word| word.as_bytes()));
            words.insert(1, key);
            !self.is_renamed[kind] && self.user.check(database, &&words[..]).is_ok()
        })
    }

    /// Whether the user may select a database and list its keys.
    pub fn lists(&self, database: u8) -> bool {
        self.databases.get(usize::from(database)) == Some(&Visibility::Listed)
    }

    /// Checks a command that does nothing but show names. An empty reply would make the client
    /// believe that there are none.
    ///
    /// # Errors
    /// The reason, if the user may list no database.
    pub fn check_listing(&self) -> Result<(), &'static str> {
        match self.databases.contains(&Visibility::Listed) {
            true => Ok(()),
            false => Err("this user may not list keys: that needs SCAN or KEYS"),
        }
    }

    /// Whether the user may be shown all keys of a database that begin with `prefix`, with the
    /// values that `command` returns.
    pub fn shows_all(&self, database: u8, prefix: &[u8], command: &str) -> bool {
        self.lists(database) && self.user.reads_all(database, prefix, command)
    }

    /// Checks a copy of all data. It has the keys of all types and databases, and the users with
    /// the hashes of their passwords.
    ///
    /// # Errors
    /// The reason, if a right is missing.
    pub fn check_backup(&self) -> Result<(), &'static str> {
        let shows = |database| ["get", "dump"].iter().all(|command| self.shows_all(database, b"", command));
        match (0..DATABASES).all(shows) && self.user.check(0, &&["acl", "list"][..]).is_ok() {
            true => Ok(()),
            false => Err("this user lacks the right to back up: that needs SELECT, SCAN, GET and DUMP for \
                          all keys of all databases, and ACL LIST"),
        }
    }
}
