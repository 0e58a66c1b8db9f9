//! The rights of a user on the peer port. Each request of a clerk counts as the Redis command with
//! the same effect, so one set of rules holds on both ports.

use std::sync::Arc;

use bytes::Bytes;
use kv_protocol::command::change::Scope;
use kv_protocol::command::load::{Content, Entry};
use kv_protocol::command::{Call, Compare, Program, Read, Request, Write};

use super::{Denied, Directory, User};
use crate::redis;

/// A user whose password is right. The error of each check names what the user may not do.
pub struct Rights {
    name: Bytes,
    user: Arc<User>,
}

impl Rights {
    /// Returns the rights of the user with this name and this [hash](super::hash) of its password.
    pub fn of(users: &Directory, name: &Bytes, password_hash: &str) -> Option<Rights> {
        let user = users.user(name).filter(|user| user.admits(password_hash))?;
        Some(Rights { name: name.clone(), user: Arc::clone(user) })
    }

    /// Whether any password is right.
    pub fn needs_no_password(&self) -> bool {
        self.user.takes_any_password()
    }

    /// Checks a read or a write.
    pub fn check_request(&self, request: &Request) -> Result<(), String> {
        match request {
            Request::Read(read) => match read {
                Read::Get { key } => self.check("get", [key]),
                Read::MultiGet { keys } => self.check("mget", keys),
                Read::Exists { keys } => self.check("exists", keys),
                Read::Length { key } => self.check("strlen", [key]),
                Read::Count => self.check("dbsize", []),
                Read::Scan { prefix, .. } => {
                    self.check("scan 0", []).and_then(|()| self.check_prefix(prefix))
                }
            },
            Request::Write(command) => match &command.write {
                Write::Put { key, value } | Write::PutIf { key, value, return_old: false, .. } => {
                    self.check("set", [key, value])
                }
                Write::CompareAndSwap { key, value, .. } | Write::PutIf { key, value, .. } => {
                    self.check("set", [key, value, &Bytes::from_static(b"get")])
                }
                Write::Append { key, value } => self.check("append", [key, value]),
                Write::Delete { keys } => self.check("del", keys),
                Write::Increment { key, .. } => self.check("incrby", [key, &Bytes::new()]),
                Write::PutMany { pairs, .. } => {
                    self.check("mset", pairs.iter().flat_map(|(key, value)| [key, value]))
                }
                Write::Take { key } => self.check("getdel", [key]),
                Write::OpenSession => Ok(()),
                Write::Choose(choice) => self.check_calls(choice.compares(), choice.calls()),
            },
        }
    }

    /// Checks a program, and returns it with the rights that its scripts have.
    pub fn limit(&self, program: Program) -> Result<Program, String> {
        #[deny(clippy::wildcard_enum_match_arm)]
        let compares = match &program {
            Program::Limited { .. } => return Err("only nodes act for other users".to_owned()),
            Program::Choice(choice) => choice.compares(),
            Program::Single(_) | Program::Received(_) | Program::Transaction { .. } | Program::Queued(_) => {
                &[]
            }
            _ => kv_protocol::unknown_variant(),
        };
        self.check_calls(compares, program.calls())?;
        for watched in program.watched() {
            self.check_call(watched.database, &[Bytes::from_static(b"watch"), watched.key.clone()])?;
        }
        if self.user.is_free() || !redis::runs_scripts(&program) {
            return Ok(program);
        }
        Ok(Program::Limited { user: self.name.clone(), program: Box::new(program) })
    }

    /// Checks a watch: it shows the values of its keys.
    pub fn check_watch(&self, scope: &Scope) -> Result<(), String> {
        if scope.is_prefix { self.check_prefix(&scope.key) } else { self.check("get", [&scope.key]) }
    }

    /// Checks a look at the hot keys. It shows only those that the user [may
    /// read](Rights::may_read).
    pub fn check_hot_keys(&self) -> Result<(), String> {
        self.check("hotkeys start", []).and_then(|()| self.check("hotkeys get", []))
    }

    /// Whether a pattern of the user lets it read a key.
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.user.may_read(key)
    }

    /// Checks a backup: it has all keys, and the users with the hashes of their passwords.
    pub fn check_backup(&self) -> Result<(), String> {
        self.check_prefix(b"").and_then(|()| self.check("acl list", []))
    }

    /// Checks a change of the members.
    pub fn check_member_change(&self) -> Result<(), String> {
        self.check("cluster meet", []).and_then(|()| self.check("cluster forget", []))
    }

    /// Checks a change of the shards. The new ones get a copy of all data and of the users.
    pub fn check_shard_change(&self) -> Result<(), String> {
        self.check_member_change().and_then(|()| self.check_backup())
    }

    /// Checks a transfer of the leadership.
    pub fn check_transfer(&self) -> Result<(), String> {
        self.check("cluster failover", [])
    }

    fn check_prefix(&self, prefix: &[u8]) -> Result<(), String> {
        let refusal =
            || format!("this user may not read all keys that begin with \"{}\"", prefix.escape_ascii());
        if self.user.reads_all_with(prefix) { Ok(()) } else { Err(refusal()) }
    }

    fn check_calls(&self, compares: &[Compare], calls: &[Call]) -> Result<(), String> {
        for compare in compares {
            self.check_call(compare.database, &[Bytes::from_static(b"get"), compare.key.clone()])?;
        }
        calls.iter().try_for_each(|call| self.check_call(call.database, &call.words))
    }

    /// Checks the entries of a `LOAD`: a string counts as `SET`, and a collection as `RESTORE`.
    fn check_load(&self, entries: &Bytes) -> Result<(), String> {
        let none = Bytes::new();
        Entry::take_all(entries).map_err(|error| error.to_string())?.into_iter().try_for_each(|entry| {
            let key = entries.slice_ref(entry.key);
            match entry.content {
                Content::String(_) => self.check("set", [&key, &none]),
                Content::Records(..) | Content::Staged(_) => self.check("restore", [&key, &none, &none]),
            }
        })
    }

    /// Checks the words of `command` and `arguments` in the first database.
    fn check<'a>(
        &self,
        command: &'static str,
        arguments: impl IntoIterator<Item = &'a Bytes>,
    ) -> Result<(), String> {
        let words = command.split(' ').map(Bytes::from).chain(arguments.into_iter().cloned());
        self.check_call(0, &words.collect::<Vec<Bytes>>())
    }

    fn check_call(&self, database: u8, words: &[Bytes]) -> Result<(), String> {
        if self.user.has_all_data() && self.user.check(&words).is_ok() {
            return Ok(());
        }
        const UNKNOWN: &str = "unknown command, or wrong number of arguments";
        // The rules pass what the Redis port refuses before it asks them.
        let spec = redis::find(&words).ok_or(UNKNOWN)?;
        if spec.check_reserved(database, &words).is_err()
            || redis::is_between_shards(words)
            || redis::is_from_source(words)
        {
            // The keys of the server hold the users. Who may change these can get any right.
            return self.check("acl setuser", [&Bytes::new()]);
        }
        if spec.name == "records" && words.len() == 5 {
            return self.check("restore", &words[1..4]);
        }
        match (spec.name, words) {
            ("load", [_, _, _, entries]) => return self.check_load(entries),
            ("loadpart" | "loaddrop", [_, key, ..]) => {
                return self.check("restore", [key, &Bytes::new(), &Bytes::new()]);
            }
            ("loadcheck", [_, key, ..]) => return self.check("dump", [key]),
            _ => {}
        }
        if spec.name == "revision" {
            return self.check("exists", &words[1..]);
        }
        // Rights to members and leadership are those to subcommands without a function.
        if !spec.has(redis::spec::MISSING) && spec.check(&words).is_err() {
            return Err(UNKNOWN.to_owned());
        }
        if let Some(inner) = spec.inner(&words) {
            if redis::find(&inner).is_some_and(|other| other.id == spec.id) {
                return Err("ONCE cannot execute ONCE".to_owned());
            }
            self.check_call(database, &words[inner.1..])?;
        }
        self.user.check(&words).map_err(|denied| match denied {
            Denied::Command(name) => format!("this user may not run the command '{name}'"),
            Denied::Channel(_) => format!("this user may not use one of the channels of '{}'", spec.name),
            Denied::Key(_) => format!("this user may not use one of the keys of '{}'", spec.name),
        })
    }
}

#[cfg(test)]
mod tests {
    use kv_protocol::command::{Choice, Test};
    use kv_protocol::password::Password;

    use super::*;
    use crate::keyspace::{RESERVED_DATABASE, USERS};

    fn rights(rules: &str) -> Rights {
        let rules: Vec<Vec<u8>> = format!("on >pw {rules}").split(' ').map(Vec::from).collect();
        let users = Directory::read(None, &Password::default(), None)
            .unwrap()
            .change(b"u", &rules, crate::acl::DefaultChannels::None, std::time::Duration::ZERO)
            .unwrap();
        Rights::of(&users, &Bytes::from("u"), &super::super::hash(b"pw")).unwrap()
    }

    fn call(line: &'static str) -> Call {
        Call { database: 0, words: line.split_whitespace().map(Bytes::from).collect() }
    }

    #[test]
    fn a_write_that_returns_a_value_needs_the_right_to_read() {
        let key = Bytes::from("k");
        let value = Bytes::new();
        let allows = |write: Write| rights("%W~* +@all").check_request(&Request::Write(write.into())).is_ok();
        assert!(allows(Write::Put { key: key.clone(), value: value.clone() }));
        assert!(!allows(Write::CompareAndSwap { key: key.clone(), expected: None, value }));
        assert!(!allows(Write::Take { key: key.clone() }));
        assert!(!allows(Write::Increment { key: key.clone(), delta: 0 }));
        let compare = Compare { database: 0, key, test: Test::Exists };
        assert!(!allows(Write::Choose(Choice::new(vec![compare], Vec::new(), Vec::new()))));
    }

    #[test]
    fn a_prefix_needs_a_pattern_for_all_of_its_keys() {
        let reads = |rules, prefix: &str| rights(rules).check_prefix(prefix.as_bytes()).is_ok();
        assert!(reads("~a:* +get", "a:") && reads("~a:* +get", "a:b") && reads("%R~* +get", ""));
        assert!(reads("(~a:* +get)", "a:"));
        assert!(!reads("~a:* +get", "a") && !reads("~a: +get", "a:") && !reads("%W~a:* +get", "a:"));
        assert!(!reads("~a:* +set", "a:") && !reads("~a\\* +get", "a*") && !reads("~a[b* +get", "ab"));
    }

    #[test]
    fn every_command_of_a_program_is_checked() {
        let shop = rights("~a:* +@all -@dangerous");
        let allows = |line| shop.limit(Program::Single(call(line))).is_ok();
        assert!(["set a:1 v", "revision a:1", "once a:1 5 get a:2"].into_iter().all(allows));
        let refused = ["", "get", "fly", "get b", "flushall", "revision b", "once a:1 5 revision b"];
        assert!(!refused.into_iter().any(allows));
        let otherwise = Choice::new(Vec::new(), vec![call("get a:1")], vec![call("get b")]);
        assert!(shop.limit(Program::Choice(otherwise)).is_err());
        let script = shop.limit(Program::Single(call("eval return 0"))).unwrap();
        assert!(matches!(&script, Program::Limited { user, .. } if user == "u"));
        assert!(shop.limit(script).is_err(), "a user cannot name the user");
    }

    #[test]
    fn each_key_of_a_load_is_checked() {
        let allows = |rules, keys: [&str; 2], content| {
            let mut entries = Vec::new();
            let expiry = kv_protocol::command::load::Expiry::Never;
            for key in keys {
                Entry { database: 0, key: key.as_bytes(), expiry, content }.put(&mut entries);
            }
            let mut load = call("load 0 a:1");
            load.words.push(entries.into());
            rights(rules).limit(Program::Single(load)).is_ok()
        };
        assert!(allows("~a:* +set", ["a:1", "a:2"], Content::String(b"v")));
        assert!(!allows("~a:* +set", ["a:1", "b"], Content::String(b"v")));
        assert!(allows("~a:* +restore", ["a:1", "a:2"], Content::Staged(1)));
        assert!(!allows("~a:* +set", ["a:1", "a:2"], Content::Staged(1)));
        assert!(!allows("~* +@all -set -restore", ["a:1", "a:2"], Content::String(b"v")));
    }

    #[test]
    fn all_keys_do_not_include_the_users() {
        let users = Call { database: RESERVED_DATABASE, words: vec!["get".into(), USERS.into()] };
        let reads = |rules| rights(rules).limit(Program::Single(users.clone())).is_ok();
        assert!(!reads("~* +@all -@dangerous") && reads("+acl|setuser"));
    }
}
