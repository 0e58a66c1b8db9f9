//! One user: whether it may log in, its passwords, and its rights as rules of `ACL SETUSER` have
//! made them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_protocol::command::glob::Matcher;
use kv_protocol::command::program::DATABASES;
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq as _};

use super::catalog::{self, Named, Rights, SYNTAX, UNKNOWN};
use super::databases::Databases;
use super::denied::Denied;
use crate::redis::spec::{ACCESS, DELETE, INSERT, NO_AUTH, PATTERNS, UPDATE};
use crate::redis::{self, AsWords};

/// The rights to a key.
const READ: u8 = 1;
const WRITE: u8 = 2;

const NO_HASH: &str =
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";
const NO_PASSWORD: &str = "The password you are trying to remove from the user does not exist";

/// The hash of a password, as Redis shows it: SHA-256 in 64 hexadecimal digits.
pub fn hash(password: &[u8]) -> String {
    Sha256::digest(password).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A user with its passwords and its rights.
#[derive(Clone, Debug)]
pub struct User {
    /// The number of the change that has made the user. Another user of the same name has another
    /// one.
    pub(super) since: u64,
    is_on: bool,
    takes_any_password: bool,
    /// The flag `sanitize-payload`. It is only shown, because all payloads are checked.
    sanitizes: bool,
    /// The hashes of the passwords.
    passwords: Vec<String>,
    /// The record has no password for the user, and leaves it to the configuration.
    pub(super) follows_conf: bool,
    rights: Selector,
    /// Further sets of rules. A request is allowed if one of all sets allows it.
    selectors: Vec<Selector>,
}

/// The channels that a new user, `reset` and a new selector begin with: `acl-pubsub-default`.
/// The record names the channels of each user, so it does not depend on this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultChannels {
    None,
    All,
}

impl DefaultChannels {
    /// Reads the setting as it is kept with the data.
    pub fn of_setting(value: Option<i64>) -> DefaultChannels {
        if value == Some(1) { DefaultChannels::All } else { DefaultChannels::None }
    }
}

/// Where a rule comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Client(DefaultChannels),
    /// A stored rule. The release that stored it may know other commands than this one.
    Log,
}

impl Origin {
    /// The set of rules before the first rule of this origin.
    fn first_selector(self) -> Selector {
        Selector { has_all_channels: self == Origin::Client(DefaultChannels::All), ..Selector::new() }
    }
}

/// A set of rules.
#[derive(Clone, Debug)]
struct Selector {
    /// Patterns with what may be done with the keys.
    keys: Patterns,
    has_all_keys: bool,
    channels: Patterns,
    has_all_channels: bool,
    /// The rules about commands, in order. The first is `+@all` or `-@all`.
    commands: Vec<String>,
    /// The commands that these rules allow.
    allowed: Rights,
    has_all_commands: bool,
    /// Commands that are allowed with a certain first argument.
    first: Vec<(usize, String)>,
    databases: Databases,
    /// Whether the rules allow everything. Each request asks that, so `apply` computes it.
    is_free: bool,
}

/// Patterns with their rights, each once, in the order of their rules.
#[derive(Clone, Debug, Default)]
struct Patterns {
    list: Vec<(u8, Bytes)>,
    indices: BTreeMap<Bytes, usize>,
}

impl Patterns {
    /// Adds rights to a pattern, and returns all that it has.
    fn grant(&mut self, pattern: &[u8], rights: u8) -> u8 {
        let pattern = Bytes::copy_from_slice(pattern);
        let index = *self.indices.entry(pattern.clone()).or_insert(self.list.len());
        if index == self.list.len() {
            self.list.push((0, pattern));
        }
        self.list[index].0 |= rights;
        self.list[index].0
    }

    fn clear(&mut self) {
        *self = Patterns::default();
    }

    fn iter(&self) -> impl Iterator<Item = &(u8, Bytes)> {
        self.list.iter()
    }
}

impl User {
    /// A user before its first rule.
    pub(super) fn new(since: u64) -> User {
        User {
            since,
            is_on: false,
            takes_any_password: false,
            sanitizes: true,
            passwords: Vec::new(),
            follows_conf: false,
            rights: Selector::new(),
            selectors: Vec::new(),
        }
    }

    /// A user that `ACL SETUSER` makes.
    pub(super) fn created(since: u64, channels: DefaultChannels) -> User {
        User { rights: Origin::Client(channels).first_selector(), ..User::new(since) }
    }

    /// A user without any right.
    pub fn without_rights() -> User {
        User::new(0)
    }

    /// The user `default` until it is changed. Its password is that of the conf file.
    pub fn initial(conf: Option<&str>) -> User {
        let mut rights = Selector::new();
        for rule in ["~*", "&*", "+@all"] {
            rights.apply(rule.as_bytes(), Origin::Log).expect("the rule is one of Redis");
        }
        let mut user = User { is_on: true, rights, ..User::new(0) };
        user.follow_conf(conf.map(|password| vec![hash(password.as_bytes())]));
        user
    }

    /// Whether its password is that of the conf file.
    pub fn follows_conf(&self) -> bool {
        self.follows_conf
    }

    /// Gives the user these hashes without storing them. With `None`, any password is right.
    pub(super) fn follow_conf(&mut self, passwords: Option<Vec<String>>) {
        self.follows_conf = true;
        self.takes_any_password = passwords.is_none();
        self.passwords = passwords.unwrap_or_default();
    }

    /// Replaces the passwords by those with these hashes.
    pub(super) fn set_passwords(&mut self, passwords: Vec<String>) {
        self.follows_conf = false;
        self.takes_any_password = false;
        self.passwords = passwords;
    }

    /// A user from the rules that [`User::stored`] gave.
    pub(super) fn restore(since: u64, follows_conf: bool, rules: &[&[u8]]) -> Result<User, &'static str> {
        let mut user = User::new(since);
        rules.iter().try_for_each(|rule| user.apply_from(rule, Origin::Log))?;
        if follows_conf {
            user.follow_conf(None);
        }
        Ok(user)
    }

    /// Whether the password is that of the conf file, and the rules that make the user.
    pub(super) fn stored(&self) -> (bool, Vec<Bytes>) {
        let mut rules = self.flags().into_iter().map(str::to_owned).collect::<Vec<_>>();
        // A new user has this flag.
        rules.retain(|rule| rule != "sanitize-payload");
        if self.follows_conf {
            rules.retain(|rule| rule != "nopass");
        } else {
            rules.extend(self.passwords.iter().map(|hash| format!("#{hash}")));
        }
        let mut rules: Vec<Bytes> = rules.into_iter().map(Bytes::from).collect();
        rules.extend(self.rules());
        (self.follows_conf, rules)
    }

    /// Applies one rule of `ACL SETUSER`.
    ///
    /// # Errors
    /// Redis' text. The user may have changed in part.
    pub(super) fn apply(&mut self, rule: &[u8], channels: DefaultChannels) -> Result<(), &'static str> {
        self.apply_from(rule, Origin::Client(channels))
    }

    fn apply_from(&mut self, rule: &[u8], origin: Origin) -> Result<(), &'static str> {
        let lower = rule.to_ascii_lowercase();
        match &lower[..] {
            b"" => {}
            b"on" | b"off" => self.is_on = lower == b"on",
            b"nopass" | b"resetpass" => {
                self.takes_any_password = lower == b"nopass";
                self.passwords.clear();
                self.follows_conf = false;
            }
            b"sanitize-payload" | b"skip-sanitize-payload" => {
                self.sanitizes = lower == b"sanitize-payload";
            }
            b"clearselectors" => self.selectors.clear(),
            b"reset" => *self = User { rights: origin.first_selector(), ..User::new(self.since) },
            [b'>', ..] => self.add_password(hash(&rule[1..])),
            [b'<', ..] => self.remove_password(&hash(&rule[1..]))?,
            [b'#' | b'!', ..] => {
                let hash = std::str::from_utf8(&rule[1..]).ok().filter(|hash| {
                    hash.len() == 64 && hash.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
                });
                let hash = hash.ok_or(NO_HASH)?;
                match rule[0] {
                    b'#' => self.add_password(hash.to_owned()),
                    _ => self.remove_password(hash)?,
                }
            }
            [b'(', rules @ .., b')'] => {
                let mut selector = origin.first_selector();
                let rules = &rule[1..=rules.len()];
                let rules = rules.split(|byte| is_space(*byte)).filter(|rule| !rule.is_empty());
                for rule in rules {
                    selector.apply(rule, origin)?;
                }
                self.selectors.push(selector);
            }
            _ => self.rights.apply(rule, origin)?,
        }
        Ok(())
    }

    fn add_password(&mut self, hash: String) {
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
        self.takes_any_password = false;
        self.follows_conf = false;
    }

    fn remove_password(&mut self, hash: &str) -> Result<(), &'static str> {
        let index = self.passwords.iter().position(|own| own == hash).ok_or(NO_PASSWORD)?;
        self.passwords.remove(index);
        self.follows_conf = false;
        Ok(())
    }

    /// Whether a client that knows a password with this hash may log in. The time does not reveal
    /// how much of a hash is right.
    pub fn admits(&self, hash: &str) -> bool {
        let is_known = self
            .passwords
            .iter()
            .fold(Choice::from(0), |any, own| any | own.as_bytes().ct_eq(hash.as_bytes()));
        self.is_on && (self.takes_any_password || bool::from(is_known))
    }

    /// Whether a client that has logged in as this user at an `earlier` time could do so now with
    /// the same password.
    pub fn still_admits(&self, earlier: &User) -> bool {
        let has = |hash| self.passwords.contains(hash);
        self.is_on
            && (self.takes_any_password || !earlier.takes_any_password && earlier.passwords.iter().all(has))
    }

    /// Whether this is the same user at another time, and not another one with its name.
    pub fn is(&self, other: &User) -> bool {
        self.since == other.since
    }

    /// Whether clients are this user without logging in, if it is `default`.
    pub fn is_open(&self) -> bool {
        self.is_on && self.takes_any_password
    }

    /// Whether any password is right.
    pub fn takes_any_password(&self) -> bool {
        self.takes_any_password
    }

    /// Whether the user may do everything.
    pub fn is_free(&self) -> bool {
        self.rights.is_free
    }

    /// Whether the user may run every command on every key of every database. Its channels may be
    /// restricted.
    pub fn has_all_data(&self) -> bool {
        self.rights.has_all_data()
    }

    /// Whether a rule `db=` or `resetdbs` applies to the user or to one of its selectors.
    pub(super) fn limits_databases(&self) -> bool {
        self.all_selectors().any(|selector| selector.databases != Databases::All)
    }

    /// The user's own set of rules, and then its selectors.
    fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        [&self.rights].into_iter().chain(&self.selectors)
    }

    /// Checks the request of a client that has selected `database`. An unknown command passes, and
    /// the caller refuses it. It may yield.
    ///
    /// # Errors
    /// What the user may not do.
    #[inline]
    pub fn check(&self, database: u8, words: &impl AsWords) -> Result<(), Denied> {
        if self.is_free() { Ok(()) } else { self.check_rights(database, words) }
    }

    fn check_rights(&self, database: u8, words: &impl AsWords) -> Result<(), Denied> {
        // The set that allows most of the request reports why it is denied.
        let mut matcher = Matcher::default();
        let (mut furthest, mut denied) = match self.rights.check(database, words, &mut matcher) {
            Ok(()) => return Ok(()),
            Err(denied) => denied,
        };
        for selector in &self.selectors {
            match selector.check(database, words, &mut matcher) {
                Ok(()) => return Ok(()),
                Err((progress, reason)) if progress > furthest => {
                    furthest = progress;
                    denied = reason;
                }
                Err(_) => {}
            }
        }
        Err(denied)
    }

    /// Whether a client of the user can get into a database. Each connection begins in database 0.
    pub fn may_select(&self, database: u8) -> bool {
        database == 0
            || self.is_free()
            || self.check_rights(0, &&["select", &database.to_string()][..]).is_ok()
    }

    /// Whether one set of rules has the database, a pattern for reading the key, and a command that
    /// reads keys. It may yield.
    pub(super) fn reads(&self, database: u8, key: &[u8]) -> bool {
        let mut matcher = Matcher::default();
        self.has_all_data() || self.read_patterns(database).any(|pattern| matcher.matches(pattern, key))
    }

    /// Whether the user has each database and pattern with which it could read keys at an `earlier`
    /// time.
    pub fn still_reads(&self, earlier: &User) -> bool {
        let keeps = |database| {
            let own = self.may_select(database).then(|| self.read_patterns(database));
            let own = BTreeSet::from_iter(own.into_iter().flatten());
            own.contains(&b"*"[..]) || earlier.read_patterns(database).all(|pattern| own.contains(pattern))
        };
        std::ptr::eq(self, earlier) || (0..DATABASES).filter(|it| earlier.may_select(*it)).all(keeps)
    }

    fn read_patterns(&self, database: u8) -> impl Iterator<Item = &[u8]> {
        self.all_selectors().flat_map(move |selector| selector.read_patterns(database))
    }

    /// Whether one set of rules allows `command` for every key that begins with `prefix`.
    pub(super) fn reads_all(&self, database: u8, prefix: &[u8], command: &str) -> bool {
        // A last star takes any continuation, unless it is escaped or inside brackets.
        let covers = |pattern: &[u8], matcher: &mut Matcher| {
            let is_plain = !pattern.iter().any(|byte| matches!(byte, b'[' | b'\\'));
            is_plain && pattern.ends_with(b"*") && matcher.matches(pattern, prefix)
        };
        let Some(spec) = redis::find(&&[command][..]) else { return false };
        let mut matcher = Matcher::default();
        // A rule such as `+get|name` allows the command for one key only, and does not count.
        let mut allowing = self.all_selectors().filter(|selector| selector.allowed.has(spec.id));
        allowing.any(|selector| selector.read_patterns(database).any(|pattern| covers(pattern, &mut matcher)))
    }

    /// The flags, such as `on` and `nopass`, as `ACL GETUSER` shows them.
    pub fn flags(&self) -> Vec<&'static str> {
        let mut flags = vec![if self.is_on { "on" } else { "off" }];
        if self.takes_any_password {
            flags.push("nopass");
        }
        flags.push(if self.sanitizes { "sanitize-payload" } else { "skip-sanitize-payload" });
        flags
    }

    /// The hashes of the passwords.
    pub fn passwords(&self) -> &[String] {
        &self.passwords
    }

    /// The fields of `ACL GETUSER` for the user's own rights, and then for each selector. As in
    /// Redis, there is no field `databases` unless a rule limits them.
    pub fn rights(&self) -> impl Iterator<Item = Vec<(&'static str, Vec<u8>)>> {
        let has_databases = self.limits_databases();
        self.all_selectors().map(move |selector| selector.fields(has_databases))
    }

    /// The line of `ACL LIST`.
    pub fn describe(&self, name: &[u8]) -> Vec<u8> {
        let mut words = vec![b"user".to_vec(), name.to_vec()];
        words.extend(self.flags().into_iter().map(|flag| flag.as_bytes().to_vec()));
        words.extend(self.passwords.iter().map(|hash| format!("#{hash}").into_bytes()));
        words.extend(self.rules().into_iter().map(Vec::from));
        words.join(&b" "[..])
    }

    /// The rules for the user's rights, with each selector in parentheses as one rule.
    fn rules(&self) -> Vec<Bytes> {
        let has_databases = self.limits_databases();
        let enclosed = |selector: &Selector| {
            let rules = selector.rules(has_databases).join(&b' ');
            Bytes::from([&b"("[..], &rules, b")"].concat())
        };
        self.rights.rules(has_databases).into_iter().chain(self.selectors.iter().map(enclosed)).collect()
    }
}

impl Selector {
    fn new() -> Selector {
        Selector {
            keys: Patterns::default(),
            has_all_keys: false,
            channels: Patterns::default(),
            has_all_channels: false,
            commands: vec!["-@all".to_owned()],
            allowed: Rights::default(),
            has_all_commands: false,
            first: Vec::new(),
            databases: Databases::All,
            is_free: false,
        }
    }

    fn apply(&mut self, rule: &[u8], origin: Origin) -> Result<(), &'static str> {
        let lower = rule.to_ascii_lowercase();
        match &lower[..] {
            b"allkeys" | b"~*" | b"resetkeys" => {
                self.has_all_keys = lower != b"resetkeys";
                self.keys.clear();
            }
            b"allchannels" | b"&*" | b"resetchannels" => {
                self.has_all_channels = lower != b"resetchannels";
                self.channels.clear();
            }
            b"allcommands" | b"+@all" => self.allow_all(true),
            b"nocommands" | b"-@all" => self.allow_all(false),
            b"alldbs" => self.databases = Databases::All,
            b"resetdbs" => self.databases = Databases::Only(BTreeSet::new()),
            [b'd', b'b', b'=', list @ ..] => self.databases = Databases::parse(list)?,
            [b'~' | b'%', ..] => {
                if self.has_all_keys {
                    return Err(
                        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try 'resetkeys' to start with an empty list of patterns",
                    );
                }
                let (used, pattern) = key_pattern(rule).ok_or(SYNTAX)?;
                let used = self.keys.grant(pattern, used);
                // Written as `~*`, which is the rule for all keys.
                if used == READ | WRITE && pattern == b"*" {
                    self.has_all_keys = true;
                    self.keys.clear();
                }
            }
            [b'&', ..] => {
                if self.has_all_channels {
                    return Err(
                        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try 'resetchannels' to start with an empty list of channels",
                    );
                }
                if rule.iter().any(|byte| is_space(*byte)) {
                    return Err(SYNTAX);
                }
                self.channels.grant(&rule[1..], READ | WRITE);
            }
            [sign @ (b'+' | b'-'), name @ ..] => {
                let name = std::str::from_utf8(name).unwrap_or_default();
                self.allow(name, *sign == b'+', origin)?;
            }
            _ => return Err(SYNTAX),
        }
        self.is_free = self.has_all_data() && self.has_all_channels;
        Ok(())
    }

    fn has_all_data(&self) -> bool {
        self.has_all_commands && self.has_all_keys && self.databases == Databases::All
    }

    /// The patterns of the keys of a database that some command of this set can read.
    fn read_patterns(&self, database: u8) -> impl Iterator<Item = &[u8]> {
        let reads = || self.allowed.reads() || self.first.iter().any(|(row, _)| catalog::reads(*row));
        let listed = self.keys.iter().filter(|(used, _)| used & READ != 0).map(|(_, pattern)| &pattern[..]);
        let all = listed.chain(self.has_all_keys.then_some(&b"*"[..]));
        (self.databases.has(database) && reads()).then_some(all).into_iter().flatten()
    }

    fn allow_all(&mut self, is_allowed: bool) {
        self.has_all_commands = is_allowed;
        self.allowed.set_all(is_allowed);
        self.first.clear();
        self.commands = vec![if is_allowed { "+@all" } else { "-@all" }.to_owned()];
    }

    /// Applies a rule about a command or a category, whose name is in lower case.
    fn allow(&mut self, name: &str, is_allowed: bool, origin: Origin) -> Result<(), &'static str> {
        if origin != Origin::Log {
            catalog::check_new(name, is_allowed)?;
        }
        match catalog::find(name) {
            Ok(Named::Rows(rows)) => {
                self.first.retain(|(row, _)| !rows.contains(row));
                rows.into_iter().for_each(|row| self.allowed.set(row, is_allowed));
            }
            Ok(Named::First(row, argument)) if is_allowed => self.first.push((row, argument)),
            // Another release knows the name. An error would make all users unreadable.
            _ if origin == Origin::Log => {}
            Ok(Named::First(..)) => return Err(UNKNOWN),
            Err(error) => return Err(error),
        }
        self.has_all_commands &= is_allowed;
        // A later rule about the same command, or about all of it, takes the place of this one.
        self.commands.retain(|rule| {
            let rest = rule[1..].strip_prefix(name);
            !rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
        });
        self.commands.push(format!("{}{name}", if is_allowed { '+' } else { '-' }));
        Ok(())
    }

    /// Checks a request. An error says how far the check has come: 0 for a database, and otherwise
    /// the number of words up to the one that is not allowed. It may yield.
    fn check(
        &self,
        database: u8,
        words: &impl AsWords,
        matcher: &mut Matcher,
    ) -> Result<(), (usize, Denied)> {
        let Some(spec) = redis::find(words) else { return Ok(()) };
        self.databases.check(spec, database, words).map_err(|denied| (0, denied))?;
        let is_named = |(row, argument): &(usize, String)| {
            *row == spec.id && words.count() > 1 && words.word(1).eq_ignore_ascii_case(argument.as_bytes())
        };
        if !(self.has_all_commands
            || spec.has(NO_AUTH)
            || self.allowed.has(spec.id)
            || self.first.iter().any(is_named))
        {
            return Err((1, Denied::Command(spec.name)));
        }
        // The command that ONCE executes needs its own rights. If that is ONCE again, the request
        // is refused later.
        if let Some(inner) = spec.inner(words)
            && redis::find(&inner).is_none_or(|other| other.id != spec.id)
        {
            self.check(database, &inner, matcher)
                .map_err(|(progress, denied)| (progress + inner.1, denied))?;
        }
        for (index, is_pattern) in spec.channels_of(words).filter(|_| !self.has_all_channels) {
            let name = words.word(index);
            matcher.count(self.channels.list.len());
            // A pattern must be one of the rules, letter by letter.
            if !self
                .channels
                .iter()
                .any(|(_, own)| if is_pattern { own == name } else { matcher.matches(own, name) })
            {
                return Err((index + 1, Denied::Channel(Bytes::copy_from_slice(name))));
            }
        }
        if self.has_all_keys {
            return Ok(());
        }
        if let Some(index) = spec.has(PATTERNS).then(|| redis::first_pattern(words)).flatten() {
            return Err((index + 1, Denied::Key(Bytes::copy_from_slice(words.word(index)))));
        }
        for (index, uses) in spec.keys_of(words) {
            let right = |needs: u8, right: u8| if uses & needs != 0 { right } else { 0 };
            let key = words.word(index);
            let needed = right(ACCESS, READ) | right(UPDATE | INSERT | DELETE, WRITE);
            matcher.count(self.keys.list.len());
            if !self.keys.iter().any(|(own, pattern)| own & needed == needed && matcher.matches(pattern, key))
            {
                return Err((index + 1, Denied::Key(Bytes::copy_from_slice(key))));
            }
        }
        Ok(())
    }

    /// The rules that make this set, in the order and form of `ACL LIST`.
    fn rules(&self, has_databases: bool) -> Vec<Bytes> {
        let mut rules = self.key_rules();
        if !self.has_all_channels {
            rules.push(Bytes::from_static(b"resetchannels"));
        }
        rules.extend(self.channel_rules());
        rules.extend(has_databases.then(|| self.databases.rule().into()));
        rules.extend(self.commands.iter().map(|rule| Bytes::copy_from_slice(rule.as_bytes())));
        rules
    }

    fn key_rules(&self) -> Vec<Bytes> {
        if self.has_all_keys {
            return vec![Bytes::from_static(b"~*")];
        }
        let rule = |(used, pattern): &(u8, Bytes)| {
            let start: &[u8] = match *used {
                READ => b"%R~",
                WRITE => b"%W~",
                _ => b"~",
            };
            Bytes::from([start, &pattern[..]].concat())
        };
        self.keys.iter().map(rule).collect()
    }

    fn channel_rules(&self) -> Vec<Bytes> {
        if self.has_all_channels {
            return vec![Bytes::from_static(b"&*")];
        }
        self.channels.iter().map(|(_, pattern)| Bytes::from([&b"&"[..], &pattern[..]].concat())).collect()
    }

    fn fields(&self, has_databases: bool) -> Vec<(&'static str, Vec<u8>)> {
        let mut fields = vec![
            ("commands", self.commands.join(" ").into_bytes()),
            ("keys", self.key_rules().join(&b' ')),
            ("channels", self.channel_rules().join(&b' ')),
        ];
        if has_databases {
            // Valkey shows `resetdbs` as an empty field.
            let rule = Some(self.databases.rule()).filter(|rule| rule != "resetdbs");
            fields.push(("databases", rule.unwrap_or_default().into_bytes()));
        }
        fields
    }
}

/// Whether Redis takes a byte for a space, or for the end of a text.
pub(super) fn is_space(byte: u8) -> bool {
    matches!(byte, 0 | b' ' | 9..=13)
}

/// What `~pattern` or `%RW~pattern` allows, and the pattern.
fn key_pattern(rule: &[u8]) -> Option<(u8, &[u8])> {
    let (used, pattern) = if rule[0] == b'~' {
        (READ | WRITE, &rule[1..])
    } else {
        let end = rule.iter().position(|byte| *byte == b'~').unwrap_or(rule.len());
        let mut used = 0;
        for letter in &rule[1..end] {
            let bit = match letter {
                b'R' | b'r' => READ,
                b'W' | b'w' => WRITE,
                _ => return None,
            };
            if used & bit != 0 {
                return None;
            }
            used |= bit;
        }
        (used, rule.get(end + 1..).unwrap_or_default())
    };
    (used != 0 && !pattern.iter().any(|byte| is_space(*byte))).then_some((used, pattern))
}
