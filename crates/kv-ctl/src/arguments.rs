//! The arguments of `kvctl`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory as _, Parser, Subcommand};
use kv_config::{Config, ConfigError, Settings};
use kv_protocol::command::ReadMode;
use kv_protocol::command::program::DATABASES;

use crate::archive::ArchiveCommand;
use crate::changes::Changes;
use crate::credentials::LoginArguments;
use crate::endpoints::{self, NodeAddress, address, node_address};
use crate::operations::{self, duration};
use crate::pages::Pages;
use crate::restore::{self, Restore};
use crate::shards::ShardCommand;
use crate::tls::TlsArguments;
use crate::{CtlError, help};

#[derive(Parser)]
#[command(
    name = "kvctl",
    version,
    about = "Reads and writes the keys of a cluster, and monitors and administers it",
    after_help = "Exit status:\n  \
        0  everything was done\n  \
        1  error, missing key or failed comparison; `restore`, `import` and the `else` of `txn` may have written\n  \
        2  usage error\n  \
        3  outcome unknown: the write may have taken effect\n  \
        4  a warning, `health` finds the store degraded, or `restore` or `import` has written less than was asked for\n\n\
        Examples:\n  \
        kvctl put greeting hello\n  \
        kvctl get greeting --json -f conf/test.conf\n  \
        kvctl --endpoints 127.0.1.1:21920,127.0.1.1:21921 status\n  \
        kvctl help backup"
)]
pub(crate) struct Arguments {
    /// Print one JSON object instead of text; values that are not UTF-8 are given as "value_hex"
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Exit with 0 after a warning, instead of 4
    #[arg(long, global = true)]
    pub(crate) accept_warnings: bool,
    /// Read the keys and values among the arguments with the escapes that `scan` and `watch` print
    /// into a pipe: \\, \t, \n, \r and \x00 to \xff
    #[arg(long, global = true)]
    pub(crate) escaped: bool,
    /// Timeout of the whole operation, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 5000, global = true,
          value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(crate) timeout_ms: u64,
    /// The database of the keys, from 0 to 15, as with SELECT. The default is 0
    #[arg(short = 'n', long, value_name = "NUMBER", global = true,
          value_parser = clap::value_parser!(u8).range(..i64::from(DATABASES)))]
    pub(crate) database: Option<u8>,
    #[command(subcommand)]
    pub(crate) command: Command,
    #[command(flatten)]
    pub(crate) cluster: Cluster,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    #[command(flatten)]
    pub(crate) login: LoginArguments,
}

/// Environment variable with addresses of nodes. Both flags win over it.
const ENDPOINTS_VARIABLE: &str = "KVCTL_ENDPOINTS";

/// Flags that require `--take-over`. clap drops that requirement beside a flag that conflicts with
/// `--take-over`, so such a flag must conflict with these, too.
const TAKE_OVER_FLAGS: [&str; 2] = ["dry_run", "pause"];

// The names of the fields are the ids of global flags, which no argument of a subcommand may have.
#[derive(Args)]
#[command(next_help_heading = "Connection")]
pub(crate) struct Cluster {
    /// Configuration file of the cluster, with its addresses, TLS files and cluster secret
    #[arg(short = 'f', long = "file", value_name = "CONF", global = true)]
    cluster_file: Option<PathBuf>,
    /// Peer ports of nodes, separated by commas. Without this flag and -f: KVCTL_ENDPOINTS, or else
    /// the ports 21920 to 21922 of 127.0.0.1 or 127.0.1.1, where the example clusters listen
    #[arg(short = 'e', long = "endpoints", value_name = "HOST:PORT,...", value_delimiter = ',',
          value_parser = node_address, global = true)]
    cluster_endpoints: Option<Vec<NodeAddress>>,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Print the value of a key
    Get {
        /// The key
        key: String,
        /// How the leader keeps the read linearizable: with `quorum` it asks a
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
        /// Let the key expire after this time, such as 500ms, 10s, 5min, 2h or 1d
        #[arg(long, value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Set the TTL of a key
    Expire {
        /// The key
        key: String,
        /// Such as 500ms, 10s, 5min, 2h or 1d
        #[arg(value_parser = duration)]
        time: Duration,
    },
    /// Remove the TTL of a key
    Persist {
        /// The key
        key: String,
    },
    /// Print the TTL of a key
    ///
    /// A pipe gets milliseconds, such as 9500ms, or the word `endless` for a key without expiry.
    Ttl {
        /// The key
        key: String,
    },
    /// Append to the value of a key
    Append {
        /// The key
        key: String,
        /// The text to append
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
    /// Increment an integer and print the result
    Incr {
        /// The key
        key: String,
        /// The amount to add
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        delta: i64,
    },
    /// List keys that begin with a prefix, with the values of strings
    ///
    /// A line has the key, a tab and the value. In a pipe, backslashes, control characters and
    /// bytes that are not UTF-8 are escaped. --escaped reads such a key back.
    Scan {
        /// The prefix; all keys without it
        #[arg(default_value = "")]
        prefix: String,
        /// Maximum number of keys. Without it, the command fails after 1000 keys if there are more
        #[arg(long)]
        limit: Option<u32>,
        /// Leave the values out
        #[arg(long)]
        keys_only: bool,
    },
    /// Execute several operations atomically
    #[command(after_help = operations::OPERATIONS)]
    Batch {
        /// A file with the operations; without it, standard input
        file: Option<PathBuf>,
    },
    /// Execute a transaction with conditions, atomically
    #[command(after_help = [operations::CONDITIONS, operations::OPERATIONS].join("\n"))]
    Txn {
        /// A file with the transaction; without it, standard input
        file: Option<PathBuf>,
    },
    /// Print each change of a key, or of all keys with a prefix, until you stop it
    ///
    /// A line has the revision, `set` or `removed`, the key and the value, separated by tabs. A key
    /// that expires is removed. The first line on standard error names the revision with which the
    /// watch begins. A revision is the index of an entry in the log, so it is the same on all
    /// nodes. Each node keeps the latest changes only, up to watch_history_bytes. A watch covers
    /// only database 0.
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
    /// Print each change of a key as a line of JSON, with the commands that repeat it
    ///
    /// It covers all shards, and all databases unless --database names one. A key that is not UTF-8
    /// is given as "key_hex", and such a word of a command as {"hex": ...}. The command waits
    /// through outages, and fails if the changes after its cursor are gone.
    Changes(Changes),
    /// Show the verdict, and the role, term, leader and log indices of each node
    ///
    /// The exit status is 1 unless all members of all shards are up. A pipe gets only the tables.
    Status,
    /// Report whether the store is healthy, degraded or unavailable, with its problems
    ///
    /// Exit status: 0 healthy, 4 degraded, 1 unavailable or starting.
    Health {
        /// Wait at most this long until the store is healthy, such as 30s or 5min. The exit status
        /// is that of the last verdict
        #[arg(long, value_name = "TIME", value_parser = duration)]
        wait: Option<Duration>,
        /// Report only whether the nodes at the given addresses are ready, as /readyz does
        #[arg(long, conflicts_with = "wait")]
        ready: bool,
    },
    /// Show throughput, latency, clients, CPU and memory of each node live; q quits
    Top {
        /// Refresh interval
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1s")]
        interval: Duration,
        /// Exit after NUMBER refreshes
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
    },
    /// Read commands from a prompt with a history, or one a line from standard input
    ///
    /// The commands are those of kvctl, with quotes as in a shell. The history is in
    /// ~/.kvctl_history, without the lines that begin with a blank, have a login or are no command.
    /// `quit` and Ctrl-D exit the prompt.
    Prompt,
    /// Show or change the members of the cluster
    Member {
        #[command(subcommand)]
        action: MemberCommand,
    },
    /// Show or change the shards, and move slots between them
    ///
    /// Any node of any shard takes these commands, and each is safe to retry. The cluster moves the
    /// slots by itself, so a move goes on if kvctl is interrupted.
    Shard {
        #[command(subcommand)]
        action: ShardCommand,
    },
    /// Transfer the leadership to another node
    Transfer {
        /// The node that should lead
        #[arg(required_unless_present = "away")]
        node: Option<u64>,
        /// Instead of a node: if the first node of --endpoints leads, transfer to one that is up
        #[arg(long, conflicts_with = "node")]
        away: bool,
    },
    /// Write a consistent backup of the running cluster to a new file
    Backup {
        /// The file, s3://BUCKET/NAME, or - for standard output. If all keys are strings,
        /// `redis-cli --pipe` takes the file as well
        file: PathBuf,
        /// With shards: leave out the slots that no shard serves, and name them
        #[arg(long)]
        partial: bool,
    },
    /// Restore a backup, or an archive as of a moment, into an empty cluster
    ///
    /// The source is verified first. If it is damaged, nothing is written. The ACL users come
    /// before the keys, and each key appears whole, in one step. Without --force, a key that the
    /// cluster has stays as it is: if its value differs, the key is named, and the exit status
    /// is 4.
    ///
    /// With --database, the keys go into that database, beside the keys that the cluster has.
    #[command(after_help = restore::EXAMPLES)]
    Restore(Restore),
    /// List, verify or prune an archive, or order a new base
    Archive {
        #[command(subcommand)]
        action: ArchiveCommand,
    },
    /// Import the keys, TTLs and functions of Redis or Valkey into an empty cluster
    ///
    /// The source is checked first. If it is damaged, or has keys that the cluster cannot hold,
    /// such as those of modules, nothing is written. Without --follow, the import fails if the
    /// source changes meanwhile. A running server's ACL users are copied before its keys; a file
    /// has none.
    Import {
        /// An RDB file such as dump.rdb, an append-only file, a directory such as appendonlydir or
        /// its manifest, - for standard input, or a running server:
        /// redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE], rediss:// for TLS. A URL without a
        /// password takes it from the variable REDISCLI_AUTH. A node of a Redis Cluster stands for
        /// all its masters
        #[arg(required_unless_present_any = ["detach", "finish"], conflicts_with_all = ["detach", "finish"])]
        source: Option<PathBuf>,
        /// Also into a cluster that has keys. Those of the same name are replaced. With --follow:
        /// remove the keys of the former copy, and begin a new one. With --detach: also if the
        /// copy is not complete
        #[arg(long, conflicts_with_all = TAKE_OVER_FLAGS)]
        force: bool,
        /// Leave out the keys that the cluster cannot hold, and import the others
        #[arg(long, conflicts_with_all = TAKE_OVER_FLAGS)]
        skip_others: bool,
        /// Of a Redis Cluster, read only the node of the URL, and not all masters
        #[arg(long)]
        one_node: bool,
        /// Exit with 0 also if the source takes writes or evicts keys meanwhile, as a cache does.
        /// The copy may then lack keys, and is no snapshot
        #[arg(long, conflicts_with = "way")]
        accept_changes: bool,
        #[command(flatten)]
        flags: kv_transfer::load::LoadFlags,
        #[command(flatten)]
        users: kv_transfer::users::UserFlags,
        #[command(flatten)]
        redis_tls: kv_transfer::redis::TlsFiles,
        #[command(flatten)]
        live: kv_transfer::follow::Live,
    },
    /// Write a consistent copy of all keys to a new RDB file, for Redis or Valkey
    Export {
        /// The file, or - for standard output. It has the functions as well, and no users
        #[arg(required_unless_present = "fail_back")]
        file: Option<PathBuf>,
        /// Write no file. Make the cluster read-only, and its Redis replica at this URL the master.
        /// Prints for how many milliseconds neither took writes
        #[arg(long, value_name = "URL", conflicts_with_all = ["file", "target", "partial"])]
        fail_back: Option<String>,
        /// Fail back also to a replica that exceeds its maxmemory, or has refused commands, as
        /// Redis 7.0 does TTLs of fields
        #[arg(long, requires = "fail_back")]
        force: bool,
        #[command(flatten)]
        redis_tls: kv_transfer::redis::TlsFiles,
        /// The server that is to load it, such as redis-7.0, redis-8.8 or valkey-9.1
        #[arg(long = "for", value_name = "SERVER", default_value_t)]
        target: kv_values::rdb::Target,
        /// Leave out the functions and the TTLs of fields if that server does not have them
        #[arg(long, conflicts_with = "fail_back")]
        skip_others: bool,
        /// With shards: leave out the slots that no shard serves, and name them
        #[arg(long)]
        partial: bool,
        #[command(flatten)]
        sentinels: kv_transfer::follow::SentinelFlags,
    },
    /// Reset the ACL user `default`: all permissions, and the configured password
    Unlock {
        /// If the users cannot be read: delete all of them but `default`
        #[arg(long)]
        delete_unreadable: bool,
    },
    #[command(flatten)]
    Pages(Pages),
}

#[derive(Subcommand)]
pub(crate) enum MemberCommand {
    /// Show the members and where they listen
    List,
    /// Add a node, which is started with `kvserver --join`, and wait until it votes; or give a
    /// member new addresses
    Add {
        /// The node's ID in its configuration file
        node: u64,
        /// Its peer port
        #[arg(value_name = "HOST:PORT", value_parser = address)]
        rpc: String,
        /// Its Redis port
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        resp: Option<String>,
        /// Its HTTP port, for the dashboard and metrics
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        http: Option<String>,
        /// Add it as a learner, which receives the data and never votes
        #[arg(long)]
        learner: bool,
        /// Add it as a witness, which votes and loads no data. It must run with nodeNwitness=on
        #[arg(long, conflicts_with_all = ["learner", "resp"])]
        witness: bool,
        /// Also if the loss of a zone would then stop the cluster, or most voters are down
        #[arg(long)]
        force: bool,
    },
    /// Remove a node; a leader transfers its leadership first
    Remove {
        /// The node
        node: u64,
        /// Also if most of the remaining voters are down, the loss of a zone would then stop the
        /// cluster, or a witness is left with one data voter
        #[arg(long)]
        force: bool,
    },
    /// Add a node, which is started with `kvserver --join`, and remove another one as soon as the
    /// new one votes
    Replace {
        /// The node that leaves
        old: u64,
        /// The new node's ID in its configuration file
        node: u64,
        /// Its peer port
        #[arg(value_name = "HOST:PORT", value_parser = address)]
        rpc: String,
        /// Its Redis port
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        resp: Option<String>,
        /// Its HTTP port, for the dashboard and metrics
        #[arg(long, value_name = "HOST:PORT", value_parser = address)]
        http: Option<String>,
        /// Add the new node as `member add --force` does. Three voters in three zones need this
        #[arg(long)]
        force: bool,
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
        /// Also if the loss of a zone would then stop the cluster, or most voters are down
        #[arg(long)]
        force: bool,
    },
    /// Make a voter a learner, which receives the data and does not vote
    Demote {
        /// The node
        node: u64,
        /// Also if most of the remaining voters are down, the loss of a zone would then stop the
        /// cluster, or a witness is left with one data voter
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

impl Command {
    /// Whether it is known to change nothing.
    pub(crate) fn only_reads(&self) -> bool {
        matches!(
            self,
            Command::Get { .. }
                | Command::Ttl { .. }
                | Command::Scan { .. }
                | Command::Watch { .. }
                | Command::Changes(_)
                | Command::Status
                | Command::Health { .. }
                | Command::Top { .. }
                | Command::Member { action: MemberCommand::List }
                | Command::Shard { action: ShardCommand::List }
                | Command::Archive { action: ArchiveCommand::List(_) | ArchiveCommand::Verify(_) }
        )
    }

    pub(crate) fn reads_standard_input(&self) -> bool {
        match self {
            Command::Batch { file: None } | Command::Txn { file: None } => true,
            Command::Batch { file: Some(file) }
            | Command::Txn { file: Some(file) }
            | Command::Put { from: Some(file), .. } => file.as_os_str() == "-",
            _ => false,
        }
    }
}

impl Cluster {
    /// The conf file, if there is one.
    pub(crate) fn config(&self) -> Result<Option<Config>, CtlError> {
        // The environment is for the nodes.
        let load = |file: &PathBuf| {
            let (mut config, _) = Config::load(file, [], [])?;
            // With `--data`, the nodes have the secret of the machine where the file does not say.
            let directories =
                [file.with_file_name(""), config.settings.data.clone(), Settings::default().data];
            let mut candidates =
                directories.into_iter().map(|data| Settings { data, ..config.settings.clone() });
            if let Some(settings) = candidates.find(|settings| settings.machine_secret_file().exists()) {
                config.settings = settings;
            }
            Ok::<_, ConfigError>(config)
        };
        self.cluster_file.as_ref().map(load).transpose().map_err(|error| CtlError::Usage(error.to_string()))
    }

    /// Returns the nodes that the conf file, the flag or the environment names, if any.
    pub(crate) fn endpoints(&self, config: Option<&Config>) -> Result<Option<Vec<NodeAddress>>, CtlError> {
        match (config, &self.cluster_endpoints) {
            // clap does not compare a flag before the subcommand with one after it.
            (Some(_), Some(_)) => Err(CtlError::Usage("--file cannot be used with --endpoints".to_owned())),
            (Some(config), None) => Ok(Some(endpoints::of_config(config))),
            (None, Some(endpoints)) => Ok(Some(endpoints.clone())),
            (None, None) => endpoints_of_environment(),
        }
    }
}

fn endpoints_of_environment() -> Result<Option<Vec<NodeAddress>>, CtlError> {
    let text = std::env::var_os(ENDPOINTS_VARIABLE).unwrap_or_default();
    let endpoint = |part: &str| {
        node_address(part).map_err(|problem| CtlError::Usage(format!("{ENDPOINTS_VARIABLE}: {problem}")))
    };
    let text = text.to_string_lossy();
    (!text.trim().is_empty()).then(|| text.split(',').map(endpoint).collect()).transpose()
}

impl Arguments {
    /// Parses a command line, whose first word is the name of the program.
    pub(crate) fn read(words: Vec<OsString>) -> Result<Arguments, clap::Error> {
        let (arguments, command): (Arguments, _) = parse(help::arranged(Arguments::command()), words)?;
        if arguments.database.unwrap_or(0) != 0 && !help::takes_database(&command) {
            let message = format!("`{command}` applies to all databases: leave out --database");
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, message));
        }
        Ok(arguments)
    }
}

/// Parses the arguments of `program`, and returns them with the name of the command. Commands may
/// be in capitals, as users of Redis write them.
pub(crate) fn parse<T: Parser>(
    program: clap::Command,
    mut words: Vec<OsString>,
) -> Result<(T, String), clap::Error> {
    loop {
        let error = match program.clone().try_get_matches_from(&words) {
            Ok(matches) => {
                let command = matches.subcommand_name().unwrap_or_default().to_owned();
                return Ok((T::from_arg_matches(&matches)?, command));
            }
            Err(error) => error,
        };
        let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else {
            return Err(error);
        };
        match words.iter_mut().find(|word| *word == name.as_str()) {
            Some(word) if *word != word.to_ascii_lowercase() => word.make_ascii_lowercase(),
            _ => return Err(error),
        }
    }
}
