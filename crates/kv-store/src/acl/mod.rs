//! Users and their rights, as `ACL SETUSER` of Redis defines them.
//!
//! ```text
//!   ACL SETUSER ──► Directory::change ──► one key of the store that clients do not see ──► log ──► all nodes
//!                                                                                                     │
//!   request ──► User::check ◄── Directory ◄── Cache: read again when the key has changed ◄────────────┘
//! ```
//!
//! All users are in one key, so that a change is one write on the condition that nothing else has
//! changed them. The key goes through the log and into snapshots like any other. A connection
//! checks its requests against the state of its own node. Scripts run at the leader, which checks
//! their commands ([`Program::Limited`](kv_protocol::command::Program::Limited)).

mod catalog;

pub mod clerks;

pub mod record;

mod user;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::codec::{DecodeError, Reader, put_bytes, put_varint};
use kv_protocol::password::Password;

pub use user::{Denied, User, hash};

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
    /// By name. `default` is always there.
    users: BTreeMap<Bytes, Arc<User>>,
}

impl Directory {
    /// The users in a `record` that [`Directory::record`] gave; without one there is only
    /// `default`. `conf` is the password of the conf file.
    ///
    /// # Errors
    /// The record is damaged, or that of a newer release.
    fn read(record: Option<&Bytes>, conf: &Password) -> Result<Directory, DecodeError> {
        let conf = conf.reveal();
        let initial = (Bytes::from_static(DEFAULT), Arc::new(User::initial(conf)));
        let mut directory = Directory { generation: 0, users: BTreeMap::from([initial]) };
        let Some(record) = record else { return Ok(directory) };
        let mut reader = Reader::new(record.clone());
        match reader.byte()? {
            VERSION => {}
            version => return Err(DecodeError::Version(version)),
        }
        directory.generation = reader.varint()?;
        let users = reader.list(MAX_USERS, |reader| {
            let name = Bytes::copy_from_slice(&reader.bytes("name", MAX_RULE_BYTES)?);
            let since = reader.varint()?;
            let follows_conf = reader.flag()?;
            let rules = reader.list(MAX_RULES, |reader| reader.bytes("rule", MAX_RULE_BYTES))?;
            let user = User::restore(since, follows_conf, &rules, conf);
            Ok((name, Arc::new(user.map_err(|_| DecodeError::Tag { what: "rule", tag: 0 })?)))
        })?;
        reader.finish()?;
        directory.users.extend(users);
        Ok(directory)
    }

    /// The binary form.
    pub fn record(&self) -> Bytes {
        let mut out = vec![VERSION];
        put_varint(&mut out, self.generation);
        put_varint(&mut out, self.users.len() as u64);
        for (name, user) in &self.users {
            let (follows_conf, rules) = user.stored();
            put_bytes(&mut out, name);
            put_varint(&mut out, user.since);
            out.push(u8::from(follows_conf));
            put_varint(&mut out, rules.len() as u64);
            rules.iter().for_each(|rule| put_bytes(&mut out, rule));
        }
        Bytes::from(out)
    }

    /// Whether these are the users of a record, and not what stands for one that cannot be read.
    pub fn is_readable(&self) -> bool {
        self.generation != UNREADABLE
    }

    /// Whether this state of the users is at least as new as `other`.
    pub fn is_since(&self, other: &Directory) -> bool {
        self.generation >= other.generation || !other.is_readable()
    }

    /// The user with a name.
    pub fn user(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.users.get(name)
    }

    /// The user of connections that have not logged in.
    pub fn default_user(&self) -> &Arc<User> {
        &self.users[DEFAULT]
    }

    /// Names and users, sorted by name.
    pub fn users(&self) -> impl ExactSizeIterator<Item = (&Bytes, &Arc<User>)> {
        self.users.iter()
    }

    /// The user that a name and a password belong to. Takes as long for any two passwords of one
    /// length.
    pub fn log_in(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        let hash = user::hash(password);
        self.users.get(name).filter(|user| user.admits(&hash))
    }

    /// Returns a copy of the directory for its next change. `now` is the time since 1970.
    fn next(&self, now: Duration) -> Directory {
        let now = now.as_millis() as u64;
        Directory { generation: now.max(self.generation.saturating_add(1)), users: self.users.clone() }
    }

    /// The users after all of them have been replaced.
    fn replaced_by(&self, others: &Directory, now: Duration) -> Directory {
        Directory { users: others.users.clone(), ..self.next(now) }
    }

    /// The users after `default` has got all rights, and the password of the conf file.
    pub(crate) fn unlock(&self, now: Duration) -> Directory {
        let mut directory = self.next(now);
        directory.users.insert(Bytes::from_static(DEFAULT), Arc::new(User::initial(None)));
        directory
    }

    /// The users after `ACL SETUSER name rule ...`.
    ///
    /// # Errors
    /// The text of the error, if a rule is wrong. It does not show passwords.
    pub fn change(&self, name: &[u8], rules: &[Vec<u8>], now: Duration) -> Result<Directory, String> {
        if name.iter().any(|byte| user::is_space(*byte)) {
            return Err("Usernames can't contain spaces or null characters".to_owned());
        }
        let rules = whole_selectors(rules)?;
        let mut directory = self.next(now);
        let mut changed = match self.users.get(name) {
            Some(user) => User::clone(user),
            None => User::new(directory.generation),
        };
        if rules.len() > MAX_RULES || name.len() > MAX_RULE_BYTES {
            return Err("too many rules".to_owned());
        }
        for rule in &rules {
            let error = if rule.len() > MAX_RULE_BYTES { Err("Syntax error") } else { changed.apply(rule) };
            if let Err(error) = error {
                let shown = match rule.first() {
                    Some(b'<' | b'>') => format!("{}(password)", char::from(rule[0])),
                    _ => String::from_utf8_lossy(&rule[..rule.len().min(256)]).into_owned(),
                };
                return Err(format!("Error in ACL SETUSER modifier '{shown}': {error}"));
            }
        }
        directory.users.insert(Bytes::copy_from_slice(name), Arc::new(changed));
        // The rules of earlier requests count, too. A record that cannot be read would lock all
        // clients out.
        match Directory::read(Some(&directory.record()), &Password::default()) {
            Ok(_) => Ok(directory),
            Err(_) => Err("too many rules, or too long ones".to_owned()),
        }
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
        let count = names.iter().filter(|name| directory.users.remove(&name[..]).is_some()).count();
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
        let known = self.0.lock(|last| {
            let known = last.as_ref().filter(|(record, password, _)| is_same(record) && password == conf);
            known.map(|(.., directory)| Arc::clone(directory))
        });
        if let Some(known) = known {
            return known;
        }
        let directory = Directory::read(record.as_ref(), conf).unwrap_or_else(|error| {
            tracing::error!(target: "kvserver::acl", %error, "the users cannot be read: only a newer release can log clients in");
            let default = (Bytes::from_static(DEFAULT), Arc::new(User::new(0)));
            Directory { generation: UNREADABLE, users: BTreeMap::from([default]) }
        });
        let directory = Arc::new(directory);
        let old = self.0.lock(|last| last.replace((record, conf.clone(), Arc::clone(&directory))));
        drop(old);
        directory
    }
}
