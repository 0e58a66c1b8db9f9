//! `Plan`: what the directives come to. That is a conf file of Moon, the users and settings that
//! belong into the log, and what the process does before the node starts.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kv_config::redis::{self, Action};
use kv_config::settings::Settings;
use kv_config::stored::{CHANNELS_SETTING, MEMORY_SETTING, Stored, stored_setting};
use kv_config::{self, Config, ENVIRONMENT_PREFIX, Origin, Password, quote};
use kv_listeners::resp::memory;
use kv_node::storage::directory;
use kv_process::sorting::SharedSort as _;
use kv_protocol::command::program::DATABASES;
use kv_protocol::text;
use kv_store::acl::{DefaultChannels, Directory, record};
use kv_store::redis::renames::Renames;
use raft_core::core::NodeId;

use crate::instance::Instance;
use crate::syntax::{self, Directive, Files as _, MAX_BYTES, RealFiles, path_of};
use crate::tls::Tls;

/// The ports that go with port 6379: those of `kvserver` without a conf file.
pub const PEER_PORT: u16 = 21920;
const HTTP_PORT: u16 = 21940;
const REDIS_PORT: u16 = 6379;

/// The distance of the peer port above a Redis port other than the default. The HTTP port is twice
/// as far above it.
const PORT_OFFSET: u16 = 10_000;

/// The save points of Redis without a `save`.
const SAVE_POINTS: &str = "3600 1 300 100 60 10000";

/// The largest command that fits the usual `max_frame_bytes`, and a value that leaves room in it
/// for a key.
const MAX_COMMAND_BYTES: u64 = 32 << 20;
const MAX_VALUE_BYTES: u64 = 31 << 20;

/// The largest values of the keys for backlogs.
const MAX_BACKLOG_BYTES: u64 = 1 << 40;
const MAX_BACKLOG_SECONDS: u64 = 365 * 86_400;

/// Most declared users. More is an error: the time to apply them grows with the square.
const MAX_USERS: usize = 1000;

/// Most bytes of the names in all `rename-command` lines. More is an error.
const MAX_RENAME_BYTES: usize = 64 << 10;

/// The first line of a conf file that the next start may replace.
pub(crate) const HEADER: &str = "# Written by redis-server at each start. Change a copy of it.";

/// The name of the equal conf file.
pub(crate) const CONF_NAME: &str = "kvserver.conf";

/// The keys that other nodes of the cluster must not share. They end the conf file.
const OWN_KEYS: [&str; 15] = [
    "data",
    "log_file",
    "rdb_file",
    "rdb_format",
    "rdb_save",
    "resp_addresses",
    "resp_tls_ca",
    "resp_tls_ca_dir",
    "resp_tls_cert",
    "resp_tls_clients",
    "resp_tls_key",
    "resp_tls_port",
    "resp_tls_v13_only",
    "unix_socket",
    "unix_socket_mode",
];

pub struct Plan {
    /// The keys of the conf file, with their values as they are written there.
    keys: BTreeMap<String, String>,
    /// The directive that has set each key.
    origins: BTreeMap<String, String>,
    /// The value of `port`, or of `tls-port` with `port 0`.
    port: u16,
    tls: Tls,
    pub(crate) databases: i64,
    renames: Renames,
    /// The value of `rename_commands`.
    rename_pairs: String,
    /// `aof-load-truncated no`
    pub(crate) refuses_torn_tail: bool,
    /// `aof-load-corrupt-tail-max-size`
    pub(crate) damaged_tail_bytes: u64,
    /// The addresses of `bind`, each with whether the machine must have it.
    addresses: Vec<(IpAddr, bool)>,
    /// `None` before the first `save`.
    save_points: Option<String>,
    /// Whether `shutdown-on-sigint` and `shutdown-on-sigterm` say `save`.
    saving_signals: [bool; 2],
    pub directory: PathBuf,
    /// The directory with the node, the conf file and the secret.
    pub home: PathBuf,
    rdb_name: PathBuf,
    has_private_rdb: bool,
    pub(crate) is_append_only: bool,
    /// The values of `appenddirname` and `appendfilename`.
    append_only_names: [PathBuf; 2],
    pub daemonizes: bool,
    is_supervised: bool,
    pub pid_file: Option<PathBuf>,
    acl_file: Option<PathBuf>,
    /// The rules of each declared user.
    pub(crate) users: BTreeMap<Vec<u8>, Vec<Vec<u8>>>,
    /// The settings that are kept with the data.
    pub(crate) settings: BTreeMap<&'static str, i64>,
    ignored: BTreeSet<String>,
}

/// What the first lines of the log say.
pub struct Notes {
    pub ignored: Vec<String>,
    pub is_transient: bool,
}

impl Plan {
    /// Applies the directives in order, so the last one of a name counts.
    ///
    /// # Errors
    /// One line for each directive that is unknown, refused or wrong.
    pub fn new(directives: &[Directive]) -> Result<Plan, String> {
        let mut plan = Plan {
            keys: BTreeMap::new(),
            origins: BTreeMap::new(),
            port: REDIS_PORT,
            tls: Tls::default(),
            databases: DATABASES.into(),
            renames: Renames::default(),
            rename_pairs: String::new(),
            refuses_torn_tail: false,
            damaged_tail_bytes: 0,
            addresses: addresses("* -::*")?,
            save_points: None,
            saving_signals: [false; 2],
            directory: PathBuf::from("."),
            home: PathBuf::from("."),
            rdb_name: "dump.rdb".into(),
            has_private_rdb: false,
            is_append_only: false,
            append_only_names: ["appendonlydir".into(), "appendonly.aof".into()],
            daemonizes: false,
            is_supervised: false,
            pid_file: None,
            acl_file: None,
            users: BTreeMap::new(),
            settings: BTreeMap::new(),
            ignored: BTreeSet::new(),
        };
        plan.set("node0ip", "127.0.0.1");
        plan.set("hello_server", "redis");
        plan.set("strict_ports", "on");
        plan.set("log_file", "/dev/stdout");
        plan.set("protected_mode", "on");
        let mut problems: Vec<String> = directives.iter().filter_map(|it| plan.apply(it).err()).collect();
        problems.extend(plan.tls.refusals());
        if !problems.is_empty() {
            return Err(problems.join("\n"));
        }
        if plan.acl_file.is_some() && !plan.users.is_empty() {
            return Err("users are declared by `user` and by `aclfile`: use one of them".to_owned());
        }
        plan.daemonizes &= !plan.is_supervised;
        plan.check_users()?;
        for (key, value) in plan.tls.keys(plan.port)? {
            plan.set(key, &value);
        }
        if plan.port == 0 {
            plan.port = plan.tls.port;
        }
        plan.set_listeners()?;
        plan.set("rdb_save", plan.save_points.clone().as_deref().unwrap_or(SAVE_POINTS).trim());
        plan.set_directory(plan.directory.clone());
        Ok(plan)
    }

    /// Sets a key of the conf file.
    pub fn set(&mut self, key: &str, value: &str) {
        self.keys.insert(key.to_owned(), quote(value));
    }

    pub(crate) fn set_directory(&mut self, directory: PathBuf) {
        self.directory.clone_from(&directory);
        self.set_home(directory, false);
    }

    pub fn set_home(&mut self, home: PathBuf, has_private_rdb: bool) {
        self.set("data", &home.to_string_lossy());
        self.home = home;
        self.has_private_rdb = has_private_rdb;
        self.set("rdb_file", &self.rdb_file().to_string_lossy());
    }

    pub(crate) fn rdb_file(&self) -> PathBuf {
        if self.has_private_rdb { self.node_directory() } else { self.directory.clone() }.join(&self.rdb_name)
    }

    pub fn node_directory(&self) -> PathBuf {
        directory::path(&self.home, NodeId(0))
    }

    /// `APPENDDIRNAME/APPENDFILENAME`, whatever `appendonly` says.
    pub fn append_only_name(&self) -> String {
        PathBuf::from_iter(&self.append_only_names).to_string_lossy().into_owned()
    }

    pub fn instance(&self) -> Instance {
        let address = match self.keys.get("unix_socket").filter(|_| self.port == 0) {
            Some(socket) => format!("socket {socket}"),
            None => format!("port {}", self.port),
        };
        Instance {
            address,
            rdb: self.rdb_name.to_string_lossy().into_owned(),
            append_only: self.is_append_only.then(|| self.append_only_name()),
            has_save_points: self.save_points.as_ref().is_none_or(|points| !points.is_empty())
                || self.saves_at_signal(),
            has_private_rdb: self.has_private_rdb,
        }
    }

    /// Whether a stop by a signal writes the RDB file, also without save points.
    pub(crate) fn saves_at_signal(&self) -> bool {
        self.saving_signals.contains(&true)
    }

    /// Whether the configuration is the place of the users, even if its `aclfile` is empty.
    pub(crate) fn declares_users(&self) -> bool {
        self.acl_file.is_some() || !self.users.is_empty()
    }

    pub(crate) fn has_password(&self) -> bool {
        self.keys.contains_key("password") || self.keys.contains_key("password_file")
    }

    /// Sets the peer port and the HTTP port, unless variables have set them. `choose` gets the
    /// usual one, if there is one.
    pub fn choose_ports(&mut self, choose: impl Fn(Option<u16>) -> u16) {
        let port = self.port;
        let tls_port = self.tls.port;
        let choose = |usual: Option<u16>| choose(usual.filter(|usual| *usual != tls_port));
        let chosen = |with_default: u16, offset: u16| match port {
            0 | REDIS_PORT => choose(Some(with_default)),
            port => choose(port.checked_add(offset)),
        };
        let peer =
            self.keys.entry("node0port".into()).or_insert_with(|| chosen(PEER_PORT, PORT_OFFSET).to_string());
        let peer = peer.clone();
        if !self.keys.contains_key("node0http") {
            let http = chosen(HTTP_PORT, 2 * PORT_OFFSET).to_string();
            // Any free port may be the same one twice.
            if http != peer {
                self.set("node0http", &format!("127.0.0.1:{http}"));
            }
        }
        // Strict ports would open the cluster port, which Redis does not have.
        if self.config().is_ok_and(|config| config.settings.strict_ports) {
            self.keys.entry("cluster_port_offset".into()).or_insert_with(|| "0".into());
        }
    }

    /// Lets variables such as `KVSERVER_WORKERS` set keys.
    pub fn take_environment(&mut self, variables: impl Iterator<Item = (OsString, OsString)>) {
        for (name, value) in variables {
            let name = name.to_string_lossy();
            let key = name.strip_prefix(ENVIRONMENT_PREFIX).unwrap_or_default().to_lowercase();
            // Compose passes an unset variable as an empty one, which must remove no protection.
            let is_unset = value.is_empty() && kv_config::is_secret(key.trim_end_matches("_file"));
            // The ledger and the import rely on these two.
            if kv_config::is_key(&key) && !is_unset && key != "data" && key != "rdb_file" {
                self.keys.remove(key.strip_suffix("_file").unwrap_or(&format!("{key}_file")));
                self.keys.insert(key.clone(), value.to_string_lossy().into_owned());
                self.origins.insert(key, format!("environment variable {name}"));
            }
        }
    }

    /// Adds the users of `aclfile`.
    ///
    /// # Errors
    /// The file cannot be read, or has a wrong line.
    pub fn read_acl_file(&mut self) -> Result<(), String> {
        let Some(path) = self.acl_file.as_ref().map(|path| self.directory.join(path)) else { return Ok(()) };
        let bytes = RealFiles.read(&path, MAX_BYTES + 1);
        let bytes = bytes.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        if bytes.len() > MAX_BYTES {
            return Err(format!("{} is larger than {} MiB", path.display(), MAX_BYTES >> 20));
        }
        for (index, line) in text::lines(&text::decode(&bytes)).enumerate() {
            // Such a file has no quotes.
            let words: Vec<Vec<u8>> = line.split_ascii_whitespace().map(Vec::from).collect();
            let result = match &words[..] {
                [] => Ok(()),
                [first, ..] if first.starts_with(b"#") => Ok(()),
                _ if line.contains(char::REPLACEMENT_CHARACTER) => {
                    Err("the line is not UTF-8 text".to_owned())
                }
                [first, rest @ ..] if first == b"user" => self.declare(rest),
                _ => Err("a line begins with `user`".to_owned()),
            };
            result.map_err(|problem| format!("{}:{}: {problem}", path.display(), index + 1))?;
        }
        self.check_users()
    }

    /// Returns `users` with the declared ones as they are declared.
    ///
    /// # Errors
    /// A rule is wrong.
    pub(crate) fn with_users(&self, users: &Directory, now: Duration) -> Result<Directory, String> {
        let channels = DefaultChannels::of_setting(self.settings.get(CHANNELS_SETTING).copied());
        self.users.iter().try_fold(users.clone(), |users, (name, rules)| {
            let rules = Vec::from_iter([b"reset".to_vec()].into_iter().chain(rules.iter().cloned()));
            users
                .change(name, &rules, channels, now)
                .map_err(|problem| format!("user {}: {problem}", name.escape_ascii()))
        })
    }

    /// Returns the conf file.
    pub(crate) fn conf(&self) -> String {
        format!("{HEADER}\n{}", lines(&self.keys))
    }

    /// Returns the conf file without its password.
    pub fn shown_conf(&self) -> String {
        let mut keys = self.keys.clone();
        let mut notes = String::new();
        if keys.remove("password").is_some() {
            keys.insert("password_file".to_owned(), "password".to_owned());
            notes += "# Write the value of requirepass into the file `password`.\n";
        }
        if keys.remove("rename_commands").is_some() {
            notes += "# Add rename_commands, with the two values of each rename-command.\n";
        }
        if self.declares_users() {
            notes += "# Create the users once, with ACL SETUSER.\n";
        }
        for (&name, &value) in self.settings.iter().filter(|(name, _)| **name != MEMORY_SETTING) {
            keys.insert(name.replace('-', "_"), Stored { name, value }.to_string());
        }
        notes + &lines(&keys)
    }

    /// Reads the conf file.
    ///
    /// # Errors
    /// A value does not fit its key. The error names the directive.
    pub fn config(&self) -> Result<Config, String> {
        let parsed = Config::parse(Path::new("kvserver.conf"), &self.conf(), [], []);
        let (mut config, _) = parsed.map_err(|error| match error {
            kv_config::ConfigError::Value { key, problem, .. } => {
                format!("{}: {problem}", self.origins.get(&key).unwrap_or(&key))
            }
            other => other.to_string(),
        })?;
        config.settings.databases = self.databases.min(DATABASES.into()) as u8;
        config.settings.is_transient = !self.instance().is_persistent();
        Ok(config)
    }

    pub fn notes(&self) -> Notes {
        Notes {
            ignored: self.ignored.iter().cloned().collect(),
            is_transient: !self.instance().is_persistent(),
        }
    }

    fn apply(&mut self, directive: &Directive) -> Result<(), String> {
        let Directive { name, values, origin } = directive;
        let is_flag = matches!(origin, Origin::Flag(_));
        let Some((action, advice)) = redis::row(name) else {
            // A word alone may be a password that an editor has moved to the next line.
            let is_name = name.bytes().all(|byte| byte.is_ascii_lowercase() || b"-_.".contains(&byte));
            let shown =
                if !is_flag && is_name && !values.is_empty() { format!(" {name}") } else { String::new() };
            return Err(format!("{origin}: unknown setting{shown}. Correct its name, or remove it"));
        };
        let source = if is_flag { origin.to_string() } else { format!("{origin}: {name}") };
        let joined = String::from_utf8_lossy(&values.join(&b' ')).into_owned();
        self.tls.note(name, &joined);
        let refusal = || format!("{source} is refused. {advice}");
        match action {
            Action::Translate => {
                let before = self.keys.clone();
                self.translate(name, values).map_err(|problem| format!("{source}: {problem}"))?;
                let changed = self.keys.iter().filter(|(key, value)| before.get(*key) != Some(value));
                self.origins.extend(changed.map(|(key, _)| (key.clone(), source.clone())));
            }
            Action::Ignore if values.is_empty() => return Err(format!("{source}: needs a value")),
            Action::Ignore => _ = self.ignored.insert(name.replace('_', "-")),
            Action::RefuseUnless(_, is_met) if is_met(&joined.to_ascii_lowercase()) => {}
            Action::Refuse | Action::RefuseUnless(..) => return Err(refusal()),
            Action::RefuseWithTls(_, is_met) => {
                let error = (!is_met(&joined.to_ascii_lowercase())).then(refusal);
                self.tls.refusals.insert(name.clone(), error);
            }
        }
        Ok(())
    }

    fn translate(&mut self, name: &str, values: &[Vec<u8>]) -> Result<(), String> {
        if name == "user" {
            return self.declare(values);
        } else if name == "rename-command" {
            return self.rename(values);
        } else if name == "client-output-buffer-limit" {
            return self.limit_output(&String::from_utf8_lossy(&values.join(&b' ')));
        }
        let has_several =
            matches!(name, "save" | "bind" | "tls-protocols" | "shutdown-on-sigint" | "shutdown-on-sigterm");
        if values.is_empty() || (values.len() > 1 && !has_several) {
            return Err("takes one value; put quotes around a value with blanks".to_owned());
        }
        let value = &String::from_utf8(values.join(&b' ')).map_err(|_| "is not UTF-8 text")?[..];
        if value.contains(char::is_control) {
            return Err("contains a control character".to_owned());
        }
        match name {
            "port" => self.port = value.parse().map_err(|_| "is not a port from 0 to 65535")?,
            "tls-port" => self.tls.port = value.parse().map_err(|_| "is not a port from 0 to 65535")?,
            "tls-auth-clients" => _ = choice(value, ["yes", "no", "optional"])?,
            // `Tls::note` has taken the value.
            _ if name.starts_with("tls-") => {}
            "aof-load-truncated" => self.refuses_torn_tail = !yes_or_no(value)?,
            "aof-load-corrupt-tail-max-size" => self.damaged_tail_bytes = size(value)?,
            "bind" => self.addresses = addresses(value)?,
            "unixsocket" => self.set_file("unix_socket", value),
            "unixsocketperm" if value == "0" => _ = self.keys.remove("unix_socket_mode"),
            "unixsocketperm" => self.set("unix_socket_mode", value),
            "protected-mode" => self.set("protected_mode", if yes_or_no(value)? { "on" } else { "off" }),
            "activedefrag" => self.set("activedefrag", if yes_or_no(value)? { "on" } else { "off" }),
            "requirepass" if value.is_empty() => _ = self.keys.remove("password"),
            // In quotes, also `none` is a password.
            "requirepass" => {
                _ = self.keys.insert("password".into(), format!("'{}'", value.replace('\'', "''")))
            }
            "aclfile" => self.acl_file = optional_path(value),
            "dir" => self.directory.push(value),
            "dbfilename" => self.rdb_name = file_name(value)?,
            "appenddirname" => self.append_only_names[0] = file_name(value)?,
            "appendfilename" => self.append_only_names[1] = file_name(value)?,
            "appendonly" => self.is_append_only = yes_or_no(value)?,
            "save" if matches!(value.trim(), "" | "\"\"" | "''") => self.save_points = Some(String::new()),
            "save" => {
                let points: kv_config::redis_values::SavePoints = value.parse()?;
                self.save_points.get_or_insert_default().push_str(&format!(" {points}"));
            }
            "shutdown-on-sigint" | "shutdown-on-sigterm" => {
                let saves = value.split(' ').any(|word| word.eq_ignore_ascii_case("save"));
                self.saving_signals[usize::from(name == "shutdown-on-sigterm")] = saves;
            }
            "maxmemory" => {
                let bytes = size(value)?;
                self.set("max_memory", &bytes.to_string());
                // It replaces what `CONFIG SET` has stored.
                self.settings.insert("maxmemory", bytes.cast_signed());
            }
            "proto-max-bulk-len" => {
                let bytes = size(value)?.min(MAX_VALUE_BYTES);
                let command = (2 * bytes).clamp(16 << 20, MAX_COMMAND_BYTES);
                self.set("max_value_bytes", &bytes.to_string());
                self.set("max_command_bytes", &command.to_string());
            }
            "client-query-buffer-limit" => self.raise_backlog(size(value)?),
            "maxclients" => self.set("max_connections", &number(value)?.min(1_000_000).to_string()),
            "timeout" => self.set("idle_timeout_ms", &format!("{}s", number(value)?.min(86_400))),
            "tcp-keepalive" => self.set("keepalive_ms", &format!("{}s", number(value)?.min(32_767))),
            "databases" => {
                self.databases = value.parse().ok().filter(|count| *count > 0).ok_or("must be 1 or more")?;
            }
            "loglevel" => self.set("log_level", value),
            "logfile" if value.is_empty() => self.set("log_file", "/dev/stdout"),
            "logfile" => self.set_file("log_file", value),
            "log-format" => {
                let is_json = choice(value, ["json", "legacy", "logfmt"])? == 0;
                self.set("log_format", if is_json { "json" } else { "text" });
            }
            "daemonize" => self.daemonizes = yes_or_no(value)?,
            "pidfile" => self.pid_file = optional_path(value),
            "supervised" => {
                let is_wanted = choice(value, ["no", "auto", "systemd", "upstart"])? > 0;
                self.is_supervised = is_wanted && std::env::var_os("NOTIFY_SOCKET").is_some();
            }
            "commandlog-execution-slower-than" => self.translate("slowlog-log-slower-than", values)?,
            "commandlog-slow-execution-max-len" => self.translate("slowlog-max-len", values)?,
            _ => {
                let (name, value) = stored_setting(name, Some(value))?;
                self.settings.insert(name, value);
            }
        }
        Ok(())
    }

    /// Applies `client-output-buffer-limit`. Each class of clients has a hard limit, a soft limit,
    /// and the seconds for which a client may exceed the soft one.
    fn limit_output(&mut self, value: &str) -> Result<(), String> {
        let words = Vec::from_iter(value.split_whitespace());
        let (classes @ [_, ..], []) = words.as_chunks() else {
            return Err("takes a class, two sizes and seconds, such as pubsub 32mb 8mb 60".to_owned());
        };
        for [class, hard, soft, seconds] in classes {
            let [hard, soft] = [size(hard)?, size(soft)?].map(|bytes| bytes.min(MAX_BACKLOG_BYTES));
            let seconds = number(seconds)?.min(MAX_BACKLOG_SECONDS);
            // A replica that falls behind gets a full copy, and loses nothing.
            if choice(class, ["normal", "pubsub", "replica", "slave"])? < 2 {
                self.raise_backlog(hard);
            }
            if class.eq_ignore_ascii_case("pubsub") {
                self.set_unless_usual("max_subscriber_backlog_bytes", hard, 32 << 20);
                self.set_unless_usual("soft_subscriber_backlog_bytes", soft, 8 << 20);
                self.set_unless_usual("soft_subscriber_backlog_ms", seconds * 1000, 60_000);
            }
        }
        Ok(())
    }

    /// Lets at least `bytes` wait for one client.
    fn raise_backlog(&mut self, bytes: u64) {
        let bytes = bytes.min(MAX_BACKLOG_BYTES);
        let usual = Settings::default();
        for (key, usual) in [
            ("max_client_backlog_bytes", usual.max_client_backlog_bytes),
            ("max_backlog_bytes", usual.max_backlog_bytes),
        ] {
            if bytes > self.keys.get(key).and_then(|own| own.parse().ok()).unwrap_or(usual as u64) {
                self.set(key, &bytes.to_string());
            }
        }
    }

    /// Sets a key, or leaves it out of the conf file if `value` is its default.
    fn set_unless_usual(&mut self, key: &str, value: u64, usual: u64) {
        if value == usual { _ = self.keys.remove(key) } else { self.set(key, &value.to_string()) }
    }

    /// An empty value means no file. `./` keeps a name such as `none` a file.
    fn set_file(&mut self, key: &str, value: &str) {
        match optional_path(value) {
            None => _ = self.keys.remove(key),
            Some(path) => self.set(key, &Path::new(".").join(path).to_string_lossy()),
        }
    }

    /// `words` are the name and the rules of a user. A flag may have all of them in one word.
    fn declare(&mut self, words: &[Vec<u8>]) -> Result<(), String> {
        let words = if let [line] = words { syntax::split(line)? } else { words.to_vec() };
        let (name, rules) = words.split_first().ok_or("needs the name of a user")?;
        if self.users.len() == MAX_USERS {
            return Err(format!("at most {MAX_USERS} users can be declared; ACL SETUSER creates more"));
        }
        match self.users.insert(name.clone(), rules.to_vec()) {
            None => Ok(()),
            Some(_) => Err(format!("the user {} is declared twice", name.escape_ascii())),
        }
    }

    /// `words` are a command and its new name. A flag may have both in one word.
    fn rename(&mut self, words: &[Vec<u8>]) -> Result<(), String> {
        let words = if let [line] = words { syntax::split(line)? } else { words.to_vec() };
        let [Ok(old), Ok(new)] = Vec::from_iter(words.iter().map(|word| str::from_utf8(word)))[..] else {
            return Err("takes a command and its new name, or \"\" to disable the command".to_owned());
        };
        // Redis has commands that Moon lacks, such as those of modules.
        if self.renames.command(old).is_none() {
            self.ignored.insert(format!("rename-command {}", old.escape_debug()));
            return Ok(());
        }
        if self.rename_pairs.len() > MAX_RENAME_BYTES {
            return Err("the names have more than 64 KiB together: choose shorter ones".to_owned());
        }
        self.renames.rename(old, new)?;
        let [old, new] = [old, new].map(|name| name.as_bytes().escape_ascii());
        self.rename_pairs += &format!(" \"{old}\" \"{new}\"");
        self.keys.insert("rename_commands".to_owned(), quote(self.rename_pairs.trim_start()));
        Ok(())
    }

    fn check_users(&self) -> Result<(), String> {
        let none = record::parse(None, &Password::default()).map_err(|error| error.to_string())?;
        self.with_users(&none, Duration::ZERO).map(drop)
    }

    fn set_listeners(&mut self) -> Result<(), String> {
        // The first address is one that the machine has. IPv4 goes first, because `nodeNresp` at
        // `::` would take the clients of both families.
        self.addresses.shared_sort_by_key(|(ip, is_needed)| (ip.is_ipv6(), !is_needed));
        match self.addresses.clone().split_first().filter(|_| self.port != 0) {
            None if self.keys.contains_key("unix_socket") => {}
            None => return Err("no client could connect: set port and bind, or unixsocket".to_owned()),
            Some(((ip, _), others)) => {
                self.set("node0resp", &SocketAddr::new(*ip, self.port).to_string());
                self.set(
                    "resp_addresses",
                    &kv_config::redis_values::BindAddresses(others.to_vec()).to_string(),
                );
            }
        }
        Ok(())
    }
}

/// Returns the lines of a conf file, without those that have no value.
fn lines(keys: &BTreeMap<String, String>) -> String {
    let part = |is_own: bool| {
        let chosen = keys
            .iter()
            .filter(|(key, value)| OWN_KEYS.contains(&key.as_str()) == is_own && !value.is_empty());
        String::from_iter(chosen.map(|(key, value)| format!("{key}={value}\n")))
    };
    format!("{}# Of this node only\n{}", part(false), part(true))
}

/// Reads the value of `bind`.
fn addresses(value: &str) -> Result<Vec<(IpAddr, bool)>, String> {
    let address = |word: &str| {
        let ip = match word.strip_prefix('-').unwrap_or(word) {
            "*" => "0.0.0.0",
            "::*" => "::",
            "localhost" => "127.0.0.1",
            other => other,
        };
        let ip = ip.parse().map_err(|_| {
            format!("{word:?} is not an IP address: give the address of that host, or 0.0.0.0")
        })?;
        Ok((ip, !word.starts_with('-')))
    };
    value.split_whitespace().map(address).collect()
}

fn choice<const COUNT: usize>(value: &str, words: [&str; COUNT]) -> Result<usize, String> {
    let index = words.iter().position(|word| word.eq_ignore_ascii_case(value));
    index.ok_or_else(|| format!("must be one of: {}", words.join(", ")))
}

fn yes_or_no(value: &str) -> Result<bool, String> {
    choice(value, ["yes", "no"]).map(|index| index == 0)
}

fn number(value: &str) -> Result<u64, &'static str> {
    value.parse().map_err(|_| "is not a whole number")
}

fn size(value: &str) -> Result<u64, &'static str> {
    memory(value.as_bytes()).ok_or("is not a size such as 100mb or 1g")
}

fn optional_path(value: &str) -> Option<PathBuf> {
    (!value.is_empty()).then(|| value.into())
}

fn file_name(value: &str) -> Result<PathBuf, &'static str> {
    let path = path_of(value.as_bytes());
    let is_name = path.file_name().is_some_and(|name| name == value);
    if is_name { Ok(path.to_owned()) } else { Err("must be a name without a directory; `dir` sets that") }
}

#[cfg(test)]
mod tests;
