//! The rights of a caller on the peer port. Each request counts as the Redis commands with the same
//! effect, so one set of rules holds on all ports. A request for another database than 0 includes
//! the `SELECT` that a Redis client would need.

use std::sync::Arc;

use bytes::Bytes;
use kv_protocol::command::change::Scope;
use kv_protocol::command::load::{Content, Entry};
use kv_protocol::command::{Call, Compare, Condition, Program, Read, Request, Write};

use kv_store::acl::{DEFAULT, Denied, Directory, Sight, User};
use kv_store::keyspace::reserved::RESERVED;
use kv_store::redis::renames::Renames;
use kv_store::redis::spec::{INTERNAL, MISSING};
use kv_store::redis::{self, Spec};

const UNKNOWN: &str = "unknown command, or wrong number of arguments";

/// What a caller may do. The error of each check names what it may not do.
pub struct Rights {
    name: Bytes,
    user: Arc<User>,
    /// The peer port knows no new names, so the caller lacks the commands that these hide.
    renames: Renames,
    /// Whether the caller has not logged in as a user. The commands of the tools are then free, and
    /// only Redis commands can be disabled.
    is_administrator: bool,
}

impl Rights {
    /// Returns the rights of the user with this name and this [hash](kv_store::acl::hash) of its
    /// password.
    pub fn of(users: &Directory, name: &Bytes, password_hash: &str) -> Option<Rights> {
        let user = Arc::clone(users.user(name).filter(|user| user.admits(password_hash))?);
        Some(Rights { name: name.clone(), user, renames: Renames::default(), is_administrator: false })
    }

    /// Returns the rights of a caller that is no user and no node.
    pub fn of_administrator() -> Rights {
        let user = Arc::new(User::initial(None));
        Rights {
            name: Bytes::from_static(DEFAULT),
            user,
            renames: Renames::default(),
            is_administrator: true,
        }
    }

    /// Takes away the commands that `renames` hides.
    pub fn without(self, renames: Renames) -> Rights {
        Rights { renames, ..self }
    }

    /// Returns what the caller may learn of keys.
    pub fn sight(&self) -> Sight<'_> {
        Sight::of(&self.user, &self.renames)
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
                Write::PutMany { pairs, condition } => {
                    let command = if *condition == Condition::IfAbsent { "msetnx" } else { "mset" };
                    self.check(command, pairs.iter().flat_map(|(key, value)| [key, value]))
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

    /// Checks a call of `CHANGES`. It shows only what is in the caller's [sight](Rights::sight).
    pub fn check_changes(&self) -> Result<(), String> {
        self.check("changes $", [])
    }

    /// Checks a look at the hot keys. It shows only those in the caller's [sight](Rights::sight).
    pub fn check_hot_keys(&self) -> Result<(), String> {
        self.check("hotkeys start", [])?;
        self.check("hotkeys get", [])?;
        self.sight().check_listing().map_err(str::to_owned)
    }

    /// Checks a backup, see [`Sight::check_backup`].
    pub fn check_backup(&self) -> Result<(), String> {
        ["get", "dump", "acl"].into_iter().try_for_each(|command| self.check_name(command))?;
        self.sight().check_backup().map_err(str::to_owned)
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

    /// Checks a request for the names and values of all keys of database 0 with a prefix.
    fn check_prefix(&self, prefix: &[u8]) -> Result<(), String> {
        self.check_name("get")?;
        if self.sight().shows_all(0, prefix, "get") {
            return Ok(());
        }
        let prefix = prefix.escape_ascii();
        Err(format!("this user may not read all keys that begin with \"{prefix}\": that needs SCAN and GET"))
    }

    fn check_calls(&self, compares: &[Compare], calls: &[Call]) -> Result<(), String> {
        for compare in compares {
            self.check_call(compare.database, &[Bytes::from_static(b"get"), compare.key.clone()])?;
        }
        calls.iter().try_for_each(|call| self.check_call(call.database, &call.words))
    }

    /// Checks the words of `command` and `arguments` in database 0.
    fn check<'a>(
        &self,
        command: &'static str,
        arguments: impl IntoIterator<Item = &'a Bytes>,
    ) -> Result<(), String> {
        self.check_in(0, command, arguments)
    }

    fn check_in<'a>(
        &self,
        database: u8,
        command: &'static str,
        arguments: impl IntoIterator<Item = &'a Bytes>,
    ) -> Result<(), String> {
        let words = command.split(' ').map(Bytes::from).chain(arguments.into_iter().cloned());
        self.check_call(database, &words.collect::<Vec<Bytes>>())
    }

    fn check_call(&self, database: u8, words: &[Bytes]) -> Result<(), String> {
        if self.renames.is_empty() && self.user.has_all_data() && self.user.check(database, &words).is_ok() {
            return Ok(());
        }
        // The rules pass what the Redis port refuses before it asks them.
        let spec = redis::find(&words).ok_or(UNKNOWN)?;
        let is_reserved = spec.check_reserved(database, &words).is_err();
        if is_reserved {
            self.check_all_rights()?;
        }
        if spec.has(INTERNAL) {
            let is_decided = is_reserved || self.is_administrator;
            return if is_decided { Ok(()) } else { self.check_internal(spec, database, words) };
        } else if is_reserved && has_only_reserved_keys(spec, words) {
            return Ok(());
        }
        // Rights to members and leadership are those to subcommands without a function.
        if !spec.has(MISSING) && spec.check(&words).is_err() {
            return Err(UNKNOWN.to_owned());
        }
        self.check_name(spec.command().name)?;
        if database != 0 {
            self.check_name("select")?;
        }
        if !self.user.may_select(database) {
            return Err(format!("this user may not select database {database}"));
        }
        if let Some(inner) = spec.inner(&words) {
            if redis::find(&inner).is_some_and(|other| other.id == spec.id) {
                return Err("ONCE cannot execute ONCE".to_owned());
            }
            self.check_call(database, &words[inner.1..])?;
        }
        self.user.check(database, &words).map_err(|denied| match denied {
            Denied::Database { .. } => {
                format!("this user may not use one of the databases of '{}'", spec.name)
            }
            Denied::Command(name) => format!("this user may not run the command '{name}'"),
            Denied::Channel(_) => format!("this user may not use one of the channels of '{}'", spec.name),
            Denied::Key(_) => format!("this user may not use one of the keys of '{}'", spec.name),
        })
    }

    /// Checks a command that Redis clients do not have, as the Redis command with its effect.
    fn check_internal(&self, spec: &Spec, database: u8, words: &[Bytes]) -> Result<(), String> {
        let none = &Bytes::new();
        let entries = |word| Entry::take_all(word).map_err(|error| error.to_string());
        match (spec.name, words) {
            ("revision", [_, key]) => self.check_in(database, "exists", [key]),
            ("records" | "loadpart" | "loaddrop", [_, key, ..]) => {
                self.check_in(database, "restore", [key, none, none])
            }
            ("load", [_, _, _, word]) => entries(word)?.into_iter().try_for_each(|entry| {
                let key = &word.slice_ref(entry.key);
                match entry.content {
                    Content::String(_) => self.check_in(entry.database, "set", [key, none]),
                    Content::Records(..) | Content::Staged(_) => {
                        self.check_in(entry.database, "restore", [key, none, none])
                    }
                }
            }),
            ("loadcheck", [_, key, _, _, word]) => {
                entries(word)?.into_iter().try_for_each(|entry| self.check_in(entry.database, "dump", [key]))
            }
            _ => self.check_all_rights(),
        }
    }

    /// Checks the use of the server's own keys and commands. They can change the users, so they
    /// need the command with which a user can give itself any right.
    fn check_all_rights(&self) -> Result<(), String> {
        if self.is_administrator { Ok(()) } else { self.check("acl setuser", [&Bytes::new()]) }
    }

    fn check_name(&self, command: &str) -> Result<(), String> {
        match self.renames.hides(command) {
            true => Err(format!("the command '{command}' is disabled or renamed by rename_commands")),
            false => Ok(()),
        }
    }
}

/// Whether a request names keys of the server and no others, as those of `kvctl unlock` do.
fn has_only_reserved_keys(spec: &Spec, words: &[Bytes]) -> bool {
    let mut keys = spec.all_keys_of(&words).map(|(index, _)| &words[index]).peekable();
    !spec.runs_scripts() && keys.peek().is_some() && keys.all(|key| key.starts_with(RESERVED))
}

#[cfg(test)]
mod properties;

#[cfg(test)]
mod tests {
    use kv_protocol::command::{Choice, Test};
    use kv_protocol::password::Password;

    use super::*;
    use kv_store::keyspace::{RESERVED_DATABASE, USERS};

    fn rights(rules: &str) -> Rights {
        let rules: Vec<Vec<u8>> = format!("on >pw {rules}").split(' ').map(Vec::from).collect();
        let users = kv_store::acl::record::parse(None, &Password::default())
            .unwrap()
            .change(b"u", &rules, kv_store::acl::DefaultChannels::None, std::time::Duration::ZERO)
            .unwrap();
        Rights::of(&users, &Bytes::from("u"), &kv_store::acl::hash(b"pw")).unwrap()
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
        let reads = |rules: &str, prefix: &str| {
            rights(&format!("+scan {rules}")).check_prefix(prefix.as_bytes()).is_ok()
        };
        assert!(reads("~a:* +get", "a:") && reads("~a:* +get", "a:b") && reads("%R~* +get", ""));
        assert!(reads("(~a:* +get)", "a:") && !reads("~a:* +get -scan", "a:") && !reads("~* +get|a", "a"));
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
    fn the_commands_of_nodes_need_the_right_to_change_users() {
        for line in ["giveback 1 1 x blpop a 0", "presence x 1 1", "shardsum", "databaserules"] {
            assert!(rights("~* +@all -@dangerous").limit(Program::Single(call(line))).is_err(), "{line}");
        }
    }

    #[test]
    fn a_disabled_command_is_refused_also_to_an_administrator() {
        let renames = || "DEL '' SCAN '' GET ''".parse().unwrap();
        let reserved = |name: &'static str, more: &[&'static str]| Call {
            database: RESERVED_DATABASE,
            words: [name.into(), USERS.into()]
                .into_iter()
                .chain(more.iter().map(|it| Bytes::from(*it)))
                .collect(),
        };
        for caller in
            [rights("~* &* +@all").without(renames()), Rights::of_administrator().without(renames())]
        {
            let allows = |call| caller.limit(Program::Single(call)).is_ok();
            assert!(!["del a", "scan 0", "once r 1 del a"].map(call).into_iter().any(allows));
            assert!(
                allows(call("unlink a")) && allows(reserved("get", &[])) && !allows(reserved("del", &["a"]))
            );
            let delete = Write::Delete { keys: vec!["a".into()] };
            assert!(caller.check_request(&Request::Write(delete.into())).is_err());
        }
    }

    #[test]
    fn all_keys_do_not_include_the_users() {
        let users = Call { database: RESERVED_DATABASE, words: vec!["get".into(), USERS.into()] };
        let reads = |rules| rights(rules).limit(Program::Single(users.clone())).is_ok();
        assert!(!reads("~* +@all -@dangerous") && reads("+acl|setuser"));
    }
}
