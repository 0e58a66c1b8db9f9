//! Reads the configuration from its file, the environment and flags. `settings` has the one table
//! of keys, and `written` the rules for quotes and comments.
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

mod access;

pub mod endpoint;

pub mod equal;

mod file;

mod mistakes;
mod modes;

mod nodes;

mod paths;

mod ports;

mod credentials;

pub mod redis;

pub mod redis_values;

pub mod settings;

pub mod share;

mod shown;

pub mod stored;

mod tls;

mod values;

mod written;

#[cfg(test)]
mod tests;

pub use kv_protocol::password::Password;
pub use kv_protocol::secret::ClusterSecret;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use fiber_rpc::tls::Plaintext;
use kv_process::logging;
use kv_protocol::text;

use paths::RelativePath;

pub use access::is_same_machine;
pub use modes::{LeaseUse, LogFormat, SyncMode, TlsClients};
pub use nodes::is_address;
pub use nodes::{Advertised, MAX_NODE_ID, NodeAddresses, look_up};
pub use settings::{Settings, local_cluster, node_lines, reference, reference_for};
pub use tls::NodeTls;
pub use written::is_quote;
pub use written::quote;

/// Returns whether no output may show the value of `key`, which may be in any letter case.
pub fn is_secret(key: &str) -> bool {
    matches!(&*written::canonical(key), "password" | "cluster_secret" | "rename_commands")
}

/// Returns whether an empty value of `key` would let more callers in.
fn is_protection(key: &str) -> bool {
    is_secret(key.strip_suffix("_file").unwrap_or(key))
        || key.starts_with("tls_")
        || key.starts_with("resp_tls_")
}

/// Returns whether conf files have `key`, which may be in any letter case.
pub fn is_key(key: &str) -> bool {
    let key = written::canonical(key);
    settings::is_key(&key) || nodes::is_key(&key)
}

/// Prefix of environment variables that set keys.
pub const ENVIRONMENT_PREFIX: &str = "KVSERVER_";

/// Where a value was given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A line of a conf file.
    File {
        /// The file.
        path: PathBuf,
        /// Line, from 1.
        line: usize,
    },
    /// An environment variable.
    Environment(String),
    /// A flag of the command line.
    Flag(String),
    /// The file as a whole, or nothing in particular.
    Nowhere(PathBuf),
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::File { path, line } => write!(f, "{}:{line}", path.display()),
            Origin::Environment(name) => write!(f, "environment variable {name}"),
            Origin::Flag(flag) => write!(f, "{flag}"),
            Origin::Nowhere(path) => write!(f, "{}", path.display()),
        }
    }
}

/// What is wrong with the configuration, and where.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// A line is neither blank, nor a comment, nor `key=value`.
    #[error("{origin}: expected key=value, found {text:?}")]
    Syntax {
        /// Where.
        origin: Origin,
        /// The part of the line that cannot be a password.
        text: String,
    },
    /// No such key.
    #[error("{origin}: unknown key {key}{}", suggestion.as_ref().map(|s| format!("; did you mean {s}?")).unwrap_or_default())]
    UnknownKey {
        /// Where.
        origin: Origin,
        /// The key.
        key: String,
        /// A known key that looks like it.
        suggestion: Option<String>,
    },
    /// The key was given before in the same place.
    #[error("{origin}: {key} was already given at {first}")]
    Duplicate {
        /// Where.
        origin: Origin,
        /// The key.
        key: String,
        /// Where it was given first.
        first: Origin,
    },
    /// The key is a setting of Redis.
    #[error("{origin}: {key}: is a setting of Redis. {advice}")]
    OfRedis {
        /// Where.
        origin: Origin,
        /// The key.
        key: String,
        /// What to write in place of it, and of the other settings of Redis in the file.
        advice: String,
    },
    /// The value does not fit the key.
    #[error("{origin}: {key}: {problem}")]
    Value {
        /// Where.
        origin: Origin,
        /// The key.
        key: String,
        /// What is wrong with the value.
        problem: String,
    },
}

/// Values by key, with where each was given. Each layer replaces what the one below it gave.
pub(crate) type Assignments = BTreeMap<String, (String, Origin)>;

/// The whole configuration of a cluster and of the node that reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The nodes by id.
    pub nodes: BTreeMap<u64, NodeAddresses>,
    /// Everything else.
    pub settings: Settings,
}

/// What reading a configuration has found beside its values.
struct Observations {
    /// The variables that name no key.
    ignored: Vec<String>,
    remarks: Vec<String>,
    relative_paths: Vec<RelativePath>,
}

impl Config {
    /// Reads `file`, then puts `environment` and `flags` above it. Also gives the names of
    /// environment variables that begin with the prefix and resemble no key: not errors, because
    /// schedulers set such variables for their own ends. An empty variable counts as not set.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn load(
        file: &Path,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        Config::parse(file, &read_file(file)?, environment, flags)
    }

    /// As [`Config::load`], but returns remarks for the user: on variables that name no key, on a
    /// password that has lost characters, and on lines of a file of KVstorageBaseRaft-cpp that are
    /// ignored.
    ///
    /// # Errors
    /// The first thing that is wrong. A relative path is wrong if it could also mean an existing
    /// one in the working directory.
    pub fn load_with_remarks(
        file: &Path,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        Config::parse_with_remarks(file, &read_file(file)?, environment, flags)
    }

    /// As [`Config::load_with_remarks`], with the text of the file.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn parse_with_remarks(
        file: &Path,
        text: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        let (config, Observations { ignored, mut remarks, relative_paths }) =
            Config::assemble(file, text, environment, flags)?;
        relative_paths.iter().try_for_each(RelativePath::check)?;
        let remark = |name: String| {
            let advice = redis::advice(&name[ENVIRONMENT_PREFIX.len()..]).map(|advice| format!(". {advice}"));
            format!("environment variable {name} names no key and is ignored{}", advice.unwrap_or_default())
        };
        remarks.extend(ignored.into_iter().map(remark));
        Ok((config, remarks))
    }

    /// As [`Config::load`], with the text of the file.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn parse(
        file: &Path,
        text: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Vec<String>), ConfigError> {
        let (config, findings) = Config::assemble(file, text, environment, flags)?;
        Ok((config, findings.ignored))
    }

    fn assemble(
        file: &Path,
        text: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = (String, String)>,
    ) -> Result<(Config, Observations), ConfigError> {
        let (mut assignments, mut remarks) = file::parse(file, text)?;
        let mut ignored = Vec::new();
        for (name, value) in environment {
            let Some(key) = name.strip_prefix(ENVIRONMENT_PREFIX).map(str::to_lowercase) else { continue };
            let origin = Origin::Environment(name.clone());
            if settings::is_key(&key) || nodes::is_key(&key) {
                let read = read_value(&key, &value, &origin)?;
                // Compose and other tools pass a variable that is not set as an empty one.
                if !read.is_empty() {
                    remarks.extend(altered_secret(&key, &value, &read, &origin));
                    assignments.insert(key, (read, origin));
                }
            } else if name == logging::FILTER_VARIABLE {
                // Logging takes it from the environment when it starts; what it would refuse is
                // refused here.
                logging::filter(&value).map_err(|problem| ConfigError::Value {
                    origin,
                    key: "log_level".to_owned(),
                    problem,
                })?;
            } else if !value.is_empty() && mistakes::is_meant_as_key(&key) {
                return Err(mistakes::unknown_key(&key, origin, [].into_iter()));
            } else {
                ignored.push(name);
            }
        }
        let mut given: Assignments = BTreeMap::new();
        for (key, value) in flags {
            if !is_key(&key) {
                let origin = Origin::Flag("--set".to_owned());
                return Err(mistakes::unknown_key(&written::canonical(&key), origin, [].into_iter()));
            }
            // A URL may have a password before its `@`.
            let shown = if is_secret(&key) || value.contains('@') { "..." } else { &value };
            let origin = Origin::Flag(format!("--set {key}={shown}"));
            let key = written::canonical(&key);
            if let Some((_, first)) = given.get(&key) {
                return Err(ConfigError::Duplicate { origin, key, first: first.clone() });
            }
            let read = read_value(&key, &value, &origin)?;
            let is_set_below = assignments.get(&key).is_some_and(|(below, _)| !below.is_empty());
            if read.is_empty() && is_set_below && is_protection(&key) {
                let problem = "an empty value would remove this protection; remove the key where it is set";
                return Err(ConfigError::Value { origin, key, problem: problem.to_owned() });
            }
            remarks.extend(altered_secret(&key, &value, &read, &origin));
            given.insert(key, (read, origin));
        }
        assignments.extend(given);

        let mut settings = Settings::default();
        let mut node_keys = Vec::new();
        for (key, (value, origin)) in &assignments {
            if nodes::is_key(key) {
                node_keys.push((key.as_str(), value.as_str(), origin));
                continue;
            }
            if let Err(problem) = settings.set(key, value).expect("unknown keys were refused") {
                return Err(ConfigError::Value { origin: origin.clone(), key: key.clone(), problem });
            }
        }
        let relative_paths = paths::anchor(&mut settings, file, &assignments);
        if let Err((key, problem)) = settings.check() {
            let origin = assignments.get(key).map(|(_, origin)| origin.clone());
            let origin = origin.unwrap_or_else(|| Origin::Nowhere(file.to_owned()));
            return Err(ConfigError::Value { origin, key: key.to_owned(), problem });
        }
        let nodes::Nodes { nodes, advertised, zones, witnesses } = nodes::assemble(file, &node_keys)?;

        let can_lead_in = |zone: &String| zones.iter().any(|(id, it)| it == zone && !witnesses.contains(id));
        if let Some(zone) = settings.preferred_zone.as_ref().filter(|zone| !can_lead_in(zone)) {
            let key = "preferred_zone".to_owned();
            let problem = match zones.values().any(|it| it == zone) {
                true => {
                    format!("only witnesses are in the zone {zone}, and a witness cannot serve as the leader")
                }
                false => format!("no node is in the zone {zone}: give each node a nodeNzone"),
            };
            return Err(ConfigError::Value { origin: assignments[&key].1.clone(), key, problem });
        }
        settings.names_protected_mode = assignments.contains_key("protected_mode");
        settings.zones = zones;
        settings.witnesses = witnesses;
        let wants_no_limit = settings.max_memory == 0 && assignments.contains_key("max_memory");
        if wants_no_limit && !assignments.contains_key("container_memory_percent") {
            settings.container_memory_percent = 0;
        }

        if settings.has_tls()
            && settings.tls_name.is_none()
            && let Some((id, address)) =
                advertised.iter().find(|(_, address)| address.host.parse::<IpAddr>().is_err())
        {
            let key = format!("node{id}ip");
            let problem = format!(
                "{} is a name: TLS needs tls_name, which the certificates of all nodes contain",
                address.host
            );
            let origin = assignments.get(&key).map(|(_, origin)| origin.clone());
            return Err(ConfigError::Value {
                origin: origin.unwrap_or_else(|| Origin::Nowhere(file.to_owned())),
                key,
                problem,
            });
        }
        let is_open = !settings.has_tls() || settings.tls_clients == TlsClients::None;
        if settings.rpc_plaintext == Plaintext::Loopback
            && is_open
            && let Some((key, host)) = nodes::first_exposed(&nodes, &advertised)
        {
            let origin = assignments.get(&key).map(|(_, origin)| origin.clone());
            let (reason, remedy) = match settings.has_tls() {
                false => ("the peer port has no TLS", "tls_cert"),
                true => ("tls_clients=none lets any client read and write", "tls_clients=nodes"),
            };
            let problem = format!(
                "{host} is not a loopback address, and {reason}; set {remedy}, or rpc_plaintext=anywhere if the network is \
                 trusted"
            );
            return Err(ConfigError::Value {
                origin: origin.unwrap_or_else(|| Origin::Nowhere(file.to_owned())),
                key,
                problem,
            });
        }
        settings.advertised = advertised;
        Ok((Config { nodes, settings }, Observations { ignored, remarks, relative_paths }))
    }
}

fn read_file(path: &Path) -> Result<String, ConfigError> {
    let bytes =
        std::fs::read(path).map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })?;
    Ok(text::decode(&bytes).into_owned())
}

/// What a value means that was written in a file, a variable or a flag.
fn read_value(key: &str, value: &str, origin: &Origin) -> Result<String, ConfigError> {
    let loses_its_end = match origin {
        // In a file, `# ` begins a comment beyond doubt, and so does a `#` after a value.
        Origin::File { .. } => written::is_glued_comment(value),
        _ => written::has_unquoted_comment(value),
    };
    let read = if is_secret(key) && loses_its_end { Err(String::new()) } else { written::read(value) };
    read.map_err(|problem| {
        // The problem quotes the value.
        let hidden = || {
            let other = file_key(key).map(|file| format!("; or use {file}")).unwrap_or_default();
            format!("put single quotes around it, and write a single quote in it twice{other}")
        };
        let problem = if is_secret(key) { hidden() } else { problem };
        ConfigError::Value { origin: origin.clone(), key: key.to_owned(), problem }
    })
}

/// Returns the key that reads the value of `key` from a file, if there is one.
fn file_key(key: &str) -> Option<String> {
    Some(format!("{key}_file")).filter(|file| is_key(file))
}

/// A remark if a password has lost characters. Programs put secrets into variables and flags as
/// they are, and no output shows what the node has made of them.
fn altered_secret(key: &str, given: &str, read: &str, origin: &Origin) -> Option<String> {
    let file = file_key(key)?;
    (is_secret(key) && given != read)
        .then(|| format!("{origin}: quotes or blanks are no part of the {key}; {file} keeps them"))
}
