//! Users and their rights, as `ACL SETUSER` of Redis defines them.
//!
//! ```text
//!   ACL SETUSER ──► Directory::change ──► one key of the store that clients do not see ──► log ──► all nodes
//!                                                                                                     │
//!   request ──► User::check ◄── Directory ◄── Cache: read again when the key has changed ◄────────────┘
//! ```
//!
//! All users are in one key, so that a change is one write on the condition that nothing else has
//! changed them. The key goes through the log and into snapshots like any other. Only the users
//! whose bytes in that record have changed are parsed again. A connection checks its requests
//! against the state of its own node. Scripts run at the leader, which checks their commands
//! ([`Program::Limited`](kv_protocol::command::Program::Limited)).

mod catalog;

mod databases;

mod denied;

mod history;

pub mod record;

mod sight;

mod user;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::codec::{DecodeError, put_bytes, put_varint, take_byte, take_bytes, take_varint};
use kv_protocol::password::Password;

pub use denied::Denied;
use history::History;
pub use sight::{Sight, Visibility};
pub use user::{DefaultChannels, User, hash};

/// The user of connections that have not logged in.
pub const DEFAULT: &[u8] = b"default";

/// First byte of the binary form.
const VERSION: u8 = 1;

/// The generation in place of users that cannot be read.
const UNREADABLE: u64 = u64::MAX;

/// Most users, rules of a user, and bytes of a rule. Beyond them the binary form cannot be read.
const MAX_USERS: usize = 1 << 20;
const MAX_RULES: usize = 1 << 16;
const MAX_RULE_BYTES: usize = 1 << 20;

/// All users at one moment.
#[derive(Clone, Debug)]
pub struct Directory {
    /// Grows with each change. It is the time of the change, in milliseconds since 1970, unless a
    /// clock goes back.
    generation: u64,
    /// Sorted by name. `default` is always there.
    entries: Vec<Arc<Entry>>,
    history: Arc<History>,
}

/// A user with its name, and with its part of the record.
#[derive(Debug)]
struct Entry {
    name: Bytes,
    user: Arc<User>,
    stored: Vec<u8>,
}

impl Entry {
    fn new(name: &[u8], user: User) -> Entry {
        let (follows_conf, rules) = user.stored();
        let mut stored = Vec::new();
        put_bytes(&mut stored, name);
        put_varint(&mut stored, user.since);
        stored.push(u8::from(follows_conf));
        put_varint(&mut stored, rules.len() as u64);
        rules.iter().for_each(|rule| put_bytes(&mut stored, rule));
        Entry { name: Bytes::copy_from_slice(name), user: Arc::new(user), stored }
    }

    /// Takes the next user from the `rest` of a record.
    fn take(rest: &mut &[u8]) -> Result<Entry, DecodeError> {
        let start = *rest;
        let name = Bytes::copy_from_slice(take_bytes(rest, "name", MAX_RULE_BYTES)?);
        let since = take_varint(rest)?;
        let follows_conf = match take_byte(rest)? {
            flag @ (0 | 1) => flag == 1,
            tag => return Err(DecodeError::Tag { what: "flag", tag }),
        };
        let count = take_count(rest, MAX_RULES)?;
        let rules = (0..count).map(|_| take_bytes(rest, "rule", MAX_RULE_BYTES));
        let user = User::restore(since, follows_conf, &rules.collect::<Result<Vec<_>, _>>()?);
        let user = user.map_err(|_| DecodeError::Tag { what: "rule", tag: 0 })?;
        Ok(Entry { name, user: Arc::new(user), stored: start[..start.len() - rest.len()].to_vec() })
    }
}

fn take_count(rest: &mut &[u8], limit: usize) -> Result<u64, DecodeError> {
    match take_varint(rest)? {
        value if value > limit as u64 => {
            Err(DecodeError::TooLarge { what: "count", value, limit: limit as u64 })
        }
        count => Ok(count),
    }
}

/// Takes the generation from the start of a record.
fn take_generation(rest: &mut &[u8]) -> Result<u64, DecodeError> {
    match take_byte(rest)? {
        VERSION => take_varint(rest),
        version => Err(DecodeError::Version(version)),
    }
}

impl Directory {
    /// A directory with only the user `default`.
    fn of_default(generation: u64, user: User) -> Directory {
        Directory { generation, entries: vec![Arc::new(Entry::new(DEFAULT, user))], history: Arc::default() }
    }

    /// The users in a `record` that [`Directory::record`] gave; without one there is only
    /// `default`. `conf` is the password of the conf file. The users that `known` has with the same
    /// bytes are taken from there.
    ///
    /// # Errors
    /// The record is damaged, or that of a newer release.
    fn read(
        record: Option<&Bytes>,
        conf: &Password,
        known: Option<&Directory>,
    ) -> Result<Directory, DecodeError> {
        let conf = conf.reveal();
        let Some(record) = record else { return Ok(Directory::of_default(0, User::initial(conf))) };
        let mut rest = &record[..];
        let generation = take_generation(&mut rest)?;
        let mut directory = Directory { generation, entries: Vec::new(), history: Arc::default() };
        let mut known = known.map_or(&[][..], |known| &known.entries);
        for _ in 0..take_count(&mut rest, MAX_USERS)? {
            let name = take_bytes(&mut { rest }, "name", MAX_RULE_BYTES)?;
            if name == history::NAME {
                directory.history = Arc::new(History::take(&mut rest)?);
                continue;
            }
            known = &known[known.iter().take_while(|entry| &entry.name[..] < name).count()..];
            // The password of the conf file may have changed.
            let is_next = |entry: &Entry| entry.name != DEFAULT && rest.starts_with(&entry.stored);
            if let [entry, others @ ..] = known
                && is_next(entry)
            {
                rest = &rest[entry.stored.len()..];
                known = others;
                directory.insert(Arc::clone(entry));
            } else {
                directory.insert(Arc::new(Entry::take(&mut rest)?));
            }
        }
        if !rest.is_empty() {
            return Err(DecodeError::Trailing(rest.len()));
        }
        if directory.user(DEFAULT).is_none() {
            directory.insert(Arc::new(Entry::new(DEFAULT, User::initial(None))));
        }
        directory.resolve_default(conf.map(|password| hash(password.as_bytes())));
        Ok(directory)
    }

    /// Gives `default` the password that the record leaves to a configuration. `conf` is the hash
    /// of this node's, which counts only while the cluster has recorded none.
    fn resolve_default(&mut self, conf: Option<String>) {
        let entry = &self.entries[self.find(DEFAULT).expect("each directory has the user default")];
        // A configuration with a password never gives an open node, whatever is stored.
        if !(entry.user.follows_conf || (conf.is_some() && entry.user.takes_any_password())) {
            return;
        }
        let mut user = User::clone(&entry.user);
        user.follow_conf(match (&self.history.configured, conf) {
            (Some(configured), _) => Some(vec![configured.clone()]),
            (None, Some(conf)) if self.has_had(&conf) => Some(Vec::new()),
            (None, conf) => conf.map(|conf| vec![conf]),
        });
        let entry = Entry { name: entry.name.clone(), user: Arc::new(user), stored: entry.stored.clone() };
        self.insert(Arc::new(entry));
    }

    /// The binary form.
    pub fn record(&self) -> Bytes {
        let mut out = vec![VERSION];
        put_varint(&mut out, self.generation);
        let has_history = !self.history.hashes.is_empty();
        put_varint(&mut out, self.entries.len() as u64 + u64::from(has_history));
        if has_history {
            self.history.put(&mut out);
        }
        out.reserve_exact(self.entries.iter().map(|entry| entry.stored.len()).sum());
        self.entries.iter().for_each(|entry| out.extend_from_slice(&entry.stored));
        Bytes::from(out)
    }

    /// Returns the index of a user, or the index at which it belongs.
    fn find(&self, name: &[u8]) -> Result<usize, usize> {
        self.entries.binary_search_by(|entry| entry.name[..].cmp(name))
    }

    /// Adds a user, in place of one with its name.
    fn insert(&mut self, entry: Arc<Entry>) {
        if self.entries.last().is_none_or(|last| last.name < entry.name) {
            return self.entries.push(entry);
        }
        match self.find(&entry.name) {
            Ok(index) => self.entries[index] = entry,
            Err(index) => self.entries.insert(index, entry),
        }
    }

    /// Whether these are the users of a record, and not what stands for one that cannot be read.
    pub fn is_readable(&self) -> bool {
        self.generation != UNREADABLE
    }

    /// Whether this state of the users is at least as new as `other`.
    pub fn is_since(&self, other: &Directory) -> bool {
        self.generation >= other.generation || !other.is_readable()
    }

    /// Whether a user has a rule for databases, which nodes of 0.6.0 cannot read.
    pub fn limits_databases(&self) -> bool {
        self.entries.iter().any(|entry| entry.user.limits_databases())
    }

    /// The user with a name.
    pub fn user(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.find(name).ok().map(|index| &self.entries[index].user)
    }

    /// The user of connections that have not logged in.
    pub fn default_user(&self) -> &Arc<User> {
        self.user(DEFAULT).expect("each directory has the user default")
    }

    /// Names and users, sorted by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = (&Bytes, &Arc<User>)> {
        self.entries.iter().map(|entry| (&entry.name, &entry.user))
    }

    /// The user that a name and a password belong to. Takes as long for any two passwords of one
    /// length.
    pub fn log_in(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let hash = user::hash(password);
        self.user(name).filter(|user| user.admits(&hash))
    }

    /// Returns a copy of the directory for its next change. `now` is the time since 1970.
    fn next(&self, now: Duration) -> Directory {
        let now = now.as_millis() as u64;
        Directory { generation: now.max(self.generation.saturating_add(1)), ..self.clone() }
    }

    /// The hash of the last password that the cluster has taken from a configuration.
    pub fn configured_password(&self) -> Option<&str> {
        self.history.configured.as_deref()
    }

    /// Whether the cluster has recorded the password with this hash for `default`, now or earlier.
    pub fn has_had(&self, hash: &str) -> bool {
        self.history.hashes.contains(hash)
    }

    /// Stores a user. For `default` it also updates the history.
    ///
    /// # Errors
    /// The record could not be read afterwards, which would lock all clients out.
    fn store(&mut self, name: &[u8], user: User) -> Result<(), String> {
        if name == DEFAULT && !user.follows_conf {
            let former = Arc::clone(self.default_user());
            let history = Arc::make_mut(&mut self.history);
            if user.takes_any_password() {
                // Nothing replaces these passwords, so a configuration may bring them back.
                history.hashes.retain(|hash| !former.passwords().contains(hash));
                history.configured = None;
            } else {
                history.hashes.extend(former.passwords().iter().chain(user.passwords()).cloned());
                if former.follows_conf && history.configured.is_none() {
                    history.configured = former.passwords().first().cloned();
                }
            }
        }
        let entry = Entry::new(name, user);
        let is_readable = Entry::take(&mut &entry.stored[..]).is_ok();
        self.insert(Arc::new(entry));
        match is_readable && self.entries.len() < MAX_USERS && self.history.hashes.len() <= MAX_RULES {
            true => Ok(()),
            false => Err("too many rules, or too long ones".to_owned()),
        }
    }

    /// The users after a restore of `others`. `default` keeps its passwords if the restore would
    /// remove the configured one, bring back a replaced one, or leave none.
    fn replaced_by(&self, others: &Directory, now: Duration) -> Result<Directory, String> {
        let own = self.default_user();
        let mut user = User::clone(others.default_user());
        let is_replaced = |hash: &String| self.has_had(hash) && !own.passwords().contains(hash);
        // If the source has had the passwords of this cluster, it knows what has become of them.
        let is_unknown = own.passwords().iter().any(|hash| !others.has_had(hash));
        let keeps_own = (self.history.configured.is_some() && is_unknown)
            || user.passwords().iter().any(is_replaced)
            || user.takes_any_password();
        if keeps_own && !own.takes_any_password() {
            user.set_passwords(own.passwords().to_vec());
        } else if !user.takes_any_password() {
            user.set_passwords(user.passwords().to_vec());
        }
        let mut directory = Directory { entries: others.entries.clone(), ..self.next(now) };
        if own.is_open() && !user.is_open() {
            // As another user, it ends the connections that have never logged in.
            user.since = directory.generation;
        }
        Arc::make_mut(&mut directory.history).hashes.extend(others.history.hashes.iter().cloned());
        directory.store(DEFAULT, user).map(|()| directory)
    }

    /// The users after `default` has got all rights, and the configured password.
    ///
    /// # Errors
    /// The history of its passwords is full.
    pub fn unlock(&self, now: Duration) -> Result<Directory, String> {
        let mut user = User::initial(None);
        if let Some(configured) = &self.history.configured {
            user.set_passwords(vec![configured.clone()]);
        }
        let mut directory = self.next(now);
        directory.store(DEFAULT, user).map(|()| directory)
    }

    /// The users after the cluster has recorded the hash of a configured password, and that of the
    /// `former` one. With `replaces`, it becomes the only password of `default`.
    ///
    /// # Errors
    /// The history of its passwords is full.
    pub fn configure(
        &self,
        hash: &str,
        former: Option<&str>,
        replaces: bool,
        now: Duration,
    ) -> Result<Directory, String> {
        let mut directory = self.next(now);
        let history = Arc::make_mut(&mut directory.history);
        history.hashes.extend(former.into_iter().chain([hash]).map(str::to_owned));
        history.configured = Some(hash.to_owned());
        let mut user = User::clone(self.default_user());
        if replaces {
            user.set_passwords(vec![hash.to_owned()]);
        }
        directory.store(DEFAULT, user).map(|()| directory)
    }

    /// Whether commands have made users, or have changed `default`.
    fn has_own_users(&self) -> bool {
        let describe = |users: &Directory| users.default_user().describe(DEFAULT);
        self.entries.len() > 1 || !self.unlock(Duration::ZERO).is_ok_and(|it| describe(&it) == describe(self))
    }

    /// The users after `ACL SETUSER name rule ...`.
    ///
    /// # Errors
    /// The text of the error, if a rule is wrong. It does not show passwords.
    pub fn change(
        &self,
        name: &[u8],
        rules: &[Vec<u8>],
        channels: DefaultChannels,
        now: Duration,
    ) -> Result<Directory, String> {
        if name.iter().any(|byte| user::is_space(*byte)) {
            return Err("Usernames can't contain spaces or null characters".to_owned());
        }
        let rules = whole_selectors(rules)?;
        let mut directory = self.next(now);
        let mut changed = match self.user(name) {
            Some(user) => User::clone(user),
            None => User::created(directory.generation, channels),
        };
        if rules.len() > MAX_RULES || name.len() > MAX_RULE_BYTES {
            return Err("too many rules".to_owned());
        }
        for rule in &rules {
            let error =
                if rule.len() > MAX_RULE_BYTES { Err("Syntax error") } else { changed.apply(rule, channels) };
            if let Err(error) = error {
                let shown = match rule.first() {
                    Some(b'<' | b'>') => format!("{}(password)", char::from(rule[0])),
                    _ => String::from_utf8_lossy(&rule[..rule.len().min(256)]).into_owned(),
                };
                return Err(format!("Error in ACL SETUSER modifier '{shown}': {error}"));
            }
        }
        directory.store(name, changed).map(|()| directory)
    }

    /// The users without some of them, and how many were there.
    ///
    /// # Errors
    /// The text of the error, if `default` is among them.
    pub fn remove(&self, names: &[Vec<u8>], now: Duration) -> Result<(Directory, usize), String> {
        if names.iter().any(|name| name == DEFAULT) {
            return Err("The 'default' user cannot be removed".to_owned());
        }
        let mut directory = self.next(now);
        let names = BTreeSet::from_iter(names.iter().map(Vec::as_slice));
        directory.entries.retain(|entry| !names.contains(&entry.name[..]));
        let count = self.entries.len() - directory.entries.len();
        Ok((directory, count))
    }
}

/// The rules with those between parentheses put together. A client may send them as several words.
fn whole_selectors(rules: &[Vec<u8>]) -> Result<Vec<Vec<u8>>, String> {
    let mut whole: Vec<Vec<u8>> = Vec::with_capacity(rules.len());
    let mut open: Option<(&[u8], Vec<u8>)> = None;
    for rule in rules {
        match &mut open {
            Some((_, selector)) => {
                selector.push(b' ');
                selector.extend_from_slice(rule);
            }
            None if rule.starts_with(b"(") => open = Some((rule, rule.clone())),
            None => {
                whole.push(rule.clone());
                continue;
            }
        }
        if rule.ends_with(b")") {
            whole.extend(open.take().map(|(_, selector)| selector));
        }
    }
    match open {
        Some((first, _)) => Err(format!(
            "Unmatched parenthesis in acl selector starting at '{}'.",
            String::from_utf8_lossy(first)
        )),
        None => Ok(whole),
    }
}

/// The users in the newest record that was seen.
#[derive(Debug, Default)]
pub struct Cache(Spin<Option<Seen>>);

/// A record and a password of the conf file, and the users that they make.
type Seen = (Option<Bytes>, Password, Arc<Directory>);

impl Cache {
    /// The users in a record, which is read only if it is not the one of the last call.
    pub fn directory(&self, record: Option<Bytes>, conf: &Password) -> Arc<Directory> {
        let is_same = |one: &Option<Bytes>| match (one, &record) {
            (Some(one), Some(other)) => one.as_ptr() == other.as_ptr() && one.len() == other.len(),
            (one, other) => one.is_none() && other.is_none(),
        };
        let last = self.0.lock(|last| {
            let (record, password, directory) = last.as_ref()?;
            Some((is_same(record) && password == conf, Arc::clone(directory)))
        });
        let known = match last {
            Some((true, directory)) => return directory,
            other => other.map(|(_, directory)| directory),
        };
        let directory = Directory::read(record.as_ref(), conf, known.as_deref()).unwrap_or_else(|error| {
            tracing::error!(target: "kvserver::acl", %error, "the users cannot be read: only a newer release can log clients in");
            Directory::of_default(UNREADABLE, User::new(0))
        });
        let directory = Arc::new(directory);
        let old = self.0.lock(|last| last.replace((record, conf.clone(), Arc::clone(&directory))));
        drop(old);
        directory
    }
}
