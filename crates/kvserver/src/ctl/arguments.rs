//! The arguments of `kvctl`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::Failure;
use super::credentials::LoginArguments;
use super::endpoints::{Place, address, place};
use super::operations::{self, duration};
use super::pages::Pages;
use super::tls::TlsArguments;
use crate::command::ReadMode;
use crate::config::Config;

#[derive(Parser)]
#[command(
    name = "kvctl",
    version,
    about = "Reads and writes keys of a cluster and shows the state of its nodes",
    after_help = "Exit status: 0 done; 1 error, missing key, or comparison that did not hold: nothing was changed, but by the \
        `else` of a transaction; \
        2 wrong usage; 3 outcome unknown: the write may have taken effect.\n\n\
        Examples:\n  \
        kvctl -f conf/test.conf put greeting hello\n  \
        kvctl -f conf/test.conf --json get greeting\n  \
        kvctl --endpoints 127.0.1.1:21920,127.0.1.1:21921 status"
)]
pub(super) struct Arguments {
    #[command(flatten)]
    pub(super) cluster: Cluster,
    #[command(flatten)]
    pub(super) tls: TlsArguments,
    #[command(flatten)]
    pub(super) login: LoginArguments,
    /// Print one JSON object instead of text; values that are not UTF-8 are given as "value_hex"
    #[arg(long, global = true)]
    pub(super) json: bool,
    /// Time for the whole operation, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000, global = true,
          value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(super) timeout_ms: u64,
    #[command(subcommand)]
    pub(super) command: Command,
}

/// Environment variable with addresses of nodes. Both flags win over it.
const ENDPOINTS_VARIABLE: &str = "KVCTL_ENDPOINTS";

#[derive(Args)]
#[group(multiple = false)]
pub(super) struct Cluster {
    /// Conf file of the cluster
    #[arg(short = 'f', long = "file", value_name = "CONF")]
    file: Option<PathBuf>,
    /// Addresses of nodes (the rpc ports), separated by commas [env: KVCTL_ENDPOINTS, if -f is not
    /// given either]
    #[arg(short = 'e', long, value_name = "HOST:PORT,...", value_delimiter = ',', value_parser = place)]
    endpoints: Option<Vec<Place>>,
}

#[derive(Subcommand)]
pub(super) enum Command {
    /// Print the value of a key
    Get {
        /// The key
        key: String,
        /// How the leader makes sure that the value is the newest: with `quorum` it asks a
        /// majority, with `lease` a lease is enough if it has one [default: as the cluster is set]
        #[arg(long, value_name = "MODE", value_parser = read_mode)]
        read_mode: Option<ReadMode>,
    },
    /// Set a key
    #[command(visible_alias = "set")]
    Put {
        /// The key
        key: String,
        /// Its new value
        #[arg(required_unless_present = "from", allow_negative_numbers = true)]
        value: Option<String>,
        /// Take the value from a file, or with - from standard input
        #[arg(long, value_name = "FILE", conflicts_with = "value")]
        from: Option<PathBuf>,
        /// End the key after this time, such as 500ms, 10s, 5min, 2h or 1d
        #[arg(long, value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// End a key after a time
    Expire {
        /// The key
        key: String,
        /// Such as 500ms, 10s, 5min, 2h or 1d
        #[arg(value_parser = duration)]
        time: Duration,
    },
    /// Make a key last that would end
    Persist {
        /// The key
        key: String,
    },
    /// Print how long a key lasts: milliseconds such as 9500ms, or `endless`
    Ttl {
        /// The key
        key: String,
    },
    /// Add to the end of a key's value
    Append {
        /// The key
        key: String,
        /// What is added
        value: String,
    },
    /// Remove keys and print how many there were
    #[command(visible_alias = "del")]
    Delete {
        /// The keys
        #[arg(required = true)]
        keys: Vec<String>,
    },
    /// Compare and swap: set a key if its value is the expected one
    Cas {
        /// The key
        key: String,
        /// The value it must have; leave it out with --absent
        #[arg(required_unless_present = "absent")]
        expected: Option<String>,
        /// Its new value
        #[arg(required_unless_present = "absent")]
        value: Option<String>,
        /// Expect that the key does not exist: cas KEY --absent=VALUE
        #[arg(long, value_name = "VALUE", conflicts_with_all = ["expected", "value"])]
        absent: Option<String>,
    },
    /// Add to an integer and print the sum
    Incr {
        /// The key
        key: String,
        /// What is added
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        delta: i64,
    },
    /// List keys that begin with a prefix, with their values
    Scan {
        /// The prefix; all keys without it
        #[arg(default_value = "")]
        prefix: String,
        /// Most keys
        #[arg(long, default_value_t = 1000)]
        limit: u32,
        /// Leave the values out
        #[arg(long)]
        keys_only: bool,
    },
    /// Execute several operations as one: either all have an effect or none
    #[command(after_help = operations::OPERATIONS)]
    Batch {
        /// A file with the operations; without it, standard input
        file: Option<PathBuf>,
    },
    /// Execute operations that depend on conditions, as one
    #[command(after_help = [operations::CONDITIONS, operations::OPERATIONS].join("\n"))]
    Txn {
        /// A file with the transaction; without it, standard input
        file: Option<PathBuf>,
    },
    /// Print each change of a key, or of all keys with a prefix, until you stop it
    ///
    /// A line has the revision, `set` or `removed`, the key and the value, separated by tabs. A key
    /// that ends is removed. The first line on standard error names the revision with which the
    /// watch begins. A revision is the index of an entry in the log, so it is the same on all
    /// nodes. Each node keeps the latest changes only: watch_history_bytes in the conf file.
    Watch {
        /// The key
        #[arg(required_unless_present = "prefix")]
        key: Option<String>,
        /// Watch all keys that begin with this
        #[arg(long, value_name = "PREFIX", conflicts_with = "key")]
        prefix: Option<String>,
        /// Begin with the changes of this revision
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(u64).range(1..))]
        from: Option<u64>,
    },
    /// Show role, term, leader and indices of each member; fails unless all are up
    Status,
    /// Show again and again what each node does: requests, latency, writes, clients, processor and
    /// memory
    Top {
        /// Time between two tables
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1s")]
        interval: Duration,
        /// End after so many tables
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
    },
    /// Read commands from a prompt with a history, or one a line from standard input
    ///
    /// The commands are those of kvctl, with quotes as in a shell. Lines that begin with a blank do
    /// not get into the history, which is in ~/.kvctl_history. `quit` and Ctrl-D end the prompt.
    Prompt,
    /// Show or change the members of the cluster
    Member {
        #[command(subcommand)]
        action: MemberCommand,
    },
    /// Make another node the leader
    Transfer {
        /// The node that should lead
        #[arg(required_unless_present = "away")]
        node: Option<u64>,
        /// Instead of a node: if the first node of --endpoints leads, transfer to one that is up
        #[arg(long, conflicts_with = "node")]
        away: bool,
    },
    /// Write all keys to a new file, as they are at one moment, while the cluster goes on
    Backup {
        /// The file, or - for standard output. It contains Redis commands,
        /// which `redis-cli --pipe` takes as well
        file: PathBuf,
    },
    /// Write all keys of a backup into a cluster without keys
    Restore {
        /// A file of `kvctl backup`, or - for standard input
        file: PathBuf,
        /// Also into a cluster that has keys. Those of the same name are replaced
        #[arg(long)]
        force: bool,
        /// Also the users of Redis clients, in place of all that the cluster has
        #[arg(long)]
        users: bool,
        /// Leave out the keys that exceed the limits of the cluster, and restore the others
        #[arg(long)]
        skip_others: bool,
    },
    /// Write the strings of a Redis or Valkey server into a cluster without keys, with their TTLs,
    /// and its functions
    ///
    /// The cluster has no lists, sets, hashes or streams. If there are such keys, nothing is
    /// imported, and the message counts them. Nothing is written either if the file is damaged.
    Import {
        /// An RDB file such as dump.rdb, - for standard input, or a running server:
        /// redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], rediss:// for TLS. A URL without a
        /// password takes it from the variable REDISCLI_AUTH
        source: PathBuf,
        /// Also into a cluster that has keys. Those of the same name are replaced
        #[arg(long)]
        force: bool,
        /// Leave out the keys that the cluster cannot hold, and import the others
        #[arg(long)]
        skip_others: bool,
        #[command(flatten)]
        redis_tls: super::redis::TlsFiles,
    },
    /// Write all keys to a new RDB file, which Redis 5 and later and Valkey load, as they are at
    /// one moment
    Export {
        /// The file, or - for standard output. It has the functions as well, and no users
        file: PathBuf,
    },
    /// Let Redis clients in as the user `default` again: with all rights, and the password of the
    /// conf file
    Unlock {
        /// If the users cannot be read: delete all of them but `default`
        #[arg(long)]
        delete_unreadable: bool,
    },
    #[command(flatten)]
    Pages(Pages),
}

#[derive(Subcommand)]
pub(super) enum MemberCommand {
    /// Show the members and where they listen
    List,
    /// Add a node, which is started with `kvserver --join`, and wait until it votes; or give a
    /// member new addresses
    Add {
        /// The node's id in its conf file
        node: u64,
        /// Where it listens for the other nodes
        #[arg(value_name = "HOST:PORT", value_parser = address)]
        rpc: String,
        /// Where it listens for Redis clients
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        resp: Option<String>,
        /// Where it listens for status and metrics
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        http: Option<String>,
        /// It receives the data and never votes
        #[arg(long)]
        learner: bool,
    },
    /// Remove a node; a leader hands over first
    Remove {
        /// The node
        node: u64,
        /// Also if nothing can be written after it, because most of the voters that are left do not
        /// answer
        #[arg(long)]
        force: bool,
    },
    /// Add a node, which is started with `kvserver --join`, and remove another one as soon as the
    /// new one votes
    Replace {
        /// The node that leaves
        old: u64,
        /// The new node's id in its conf file
        node: u64,
        /// Where it listens for the other nodes
        #[arg(value_name = "HOST:PORT", value_parser = address)]
        rpc: String,
        /// Where it listens for Redis clients
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        resp: Option<String>,
        /// Where it listens for status and metrics
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        http: Option<String>,
    },
    /// Choose which node should lead: of the voters that have caught up, one of the highest
    /// priority does
    Priority {
        /// The node
        node: u64,
        /// Its priority; that of a new member is 0
        #[arg(allow_negative_numbers = true)]
        priority: i8,
    },
    /// Make a learner a voter, and wait until it has caught up and votes
    Promote {
        /// The node
        node: u64,
    },
    /// Make a voter a learner, which receives the data and does not vote
    Demote {
        /// The node
        node: u64,
        /// Also if nothing can be written after it, because most of the voters that are left do not
        /// answer
        #[arg(long)]
        force: bool,
    },
}

fn read_mode(text: &str) -> Result<ReadMode, String> {
    match text {
        "quorum" => Ok(ReadMode::Quorum),
        "lease" => Ok(ReadMode::Lease),
        _ => Err("it is `quorum` or `lease`".to_owned()),
    }
}

impl Cluster {
    /// The conf file, if there is one.
    pub(super) fn config(&self) -> Result<Option<Config>, Failure> {
        // The environment is for the nodes.
        let load = |file: &PathBuf| Config::load(file, [], []).map(|(config, _)| config);
        self.file.as_ref().map(load).transpose().map_err(|error| Failure::Usage(error.to_string()))
    }

    pub(super) fn endpoints(&self, config: Option<&Config>) -> Result<Vec<Place>, Failure> {
        match (config, &self.endpoints) {
            (Some(config), _) => {
                let place = |id: &_| Some(Place { text: config.member(*id)?.rpc, wants_tls: false });
                Ok(config.nodes.keys().filter_map(place).collect())
            }
            (None, Some(endpoints)) => Ok(endpoints.clone()),
            (None, None) => endpoints_of_environment(),
        }
    }
}

fn endpoints_of_environment() -> Result<Vec<Place>, Failure> {
    let text = std::env::var(ENDPOINTS_VARIABLE).unwrap_or_default();
    if text.trim().is_empty() {
        let message =
            format!("which cluster? Give --file <CONF>, --endpoints <IP:PORT,...> or {ENDPOINTS_VARIABLE}");
        return Err(Failure::Usage(message));
    }
    let endpoint = |part: &str| {
        place(part).map_err(|problem| Failure::Usage(format!("{ENDPOINTS_VARIABLE}: {problem}")))
    };
    text.split(',').map(endpoint).collect()
}
