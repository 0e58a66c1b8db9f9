//! The server program: one node, or a cluster of nodes on this machine.
#![deny(unsafe_code)]

/// As `eprintln`, through [`kv_ctl::say`].
macro_rules! say {
    ($($message:tt)*) => {
        kv_ctl::say(&format!($($message)*))
    };
}

mod cluster;
mod command_line;
mod loopback;
mod recover;
mod secrets;
mod shards;
mod single;

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, CommandFactory, Parser, Subcommand};
use kv_config::Config;
use kv_config::{ConfigError, ENVIRONMENT_PREFIX, MAX_NODE_ID, quote, reference_for};
use kv_node::auth::certificates;
use kv_node::storage::directory;
use kvserver::daemon;
use kvserver::redis_server;
use raft_core::core::NodeId;
use raft_core::members::Occasion;

/// With the allocator of glibc, writes of many clients take a quarter more CPU time.
#[global_allocator]
static ALLOCATOR: kv_alloc::Allocator = kv_alloc::Allocator;

/// What `kvserver check` says about a configuration without strict ports.
const STRICT_PORTS_ADVICE: &str = "strict_ports is off, so clients that detect the kind of server, such as \
    rueidis, take the Redis port for a cluster. Set strict_ports=on, sentinel_port_offset=100 and \
    replica_port_offset=200. Cluster and Sentinel clients then need their own ports: see docs/operate/upgrading.md";

/// What `kvserver check` says about a store without `split_requests`. Only its log shows whether it
/// has shards, and a running node has locked that.
const SPLIT_ADVICE: &str = "if this store has shards, MGET, MSET, DEL and similar commands over several slots and \
    flushes get CROSSSLOT, which 0.7.0 executed in parts. To keep that, set split_requests=on. 0.7.0 refuses the \
    key, so add it to the file of each node when you restart that node with this release, or set \
    KVSERVER_SPLIT_REQUESTS=on in advance: see docs/operate/upgrading.md";

#[derive(Parser)]
#[command(
    name = "kvserver",
    version,
    about = "A node of a replicated, linearizable key-value store that Redis clients can talk to",
    subcommand_negates_reqs = true,
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  \
        kvserver                             one node on 127.0.0.1, Redis port 21930\n  \
        kvserver cluster -n 3                three nodes on this machine\n  \
        kvserver cluster -n 3 --shards 3     three shards of three nodes each\n  \
        kvserver cluster -f conf/test.conf   all nodes of a configuration file\n  \
        kvserver --id 0 -f conf/test.conf    one of them\n\n\
        SIGTERM and SIGINT shut a node down gracefully; a second signal makes it exit at once. SIGHUP reloads the log level, the \
        password and the certificates, and reopens the log file. A node without log_file or nohup stops when its \
        terminal is closed. SIGUSR1 prints the state of each fiber."
)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    node: NodeArguments,
}

#[derive(Args)]
struct NodeArguments {
    /// Which node of the configuration file to run, if it has several
    #[arg(long, value_name = "ID", requires = "file")]
    id: Option<u64>,
    /// Stop when standard input is closed, as it is when the program that started this node has
    /// ended
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
    /// Wait until the node is made a member of a running cluster (`kvctl member add`); for a node
    /// without data
    #[arg(long, requires = "id")]
    join: bool,
    /// Behave like --join if the node's ID is this or higher; for nodes that share their flags, as
    /// the pods of a StatefulSet do
    #[arg(long, value_name = "ID")]
    join_from: Option<u64>,
    /// Let the node vote at once if it has no data: for a new cluster that begins without some of
    /// its nodes, or after most nodes have lost their data. In the second case acknowledged writes
    /// may be lost. OCCASION is what the waiting node shows in `kvctl status`.
    /// A bare --vote-without-data acts at every start, also years later
    #[arg(long, requires = "id", value_name = "OCCASION", require_equals = true)]
    vote_without_data: Option<Option<Occasion>>,
    #[command(flatten)]
    settings: SettingArguments,
}

#[derive(Args, Clone)]
struct SettingArguments {
    /// Configuration file of key=value lines; `kvserver reference` lists all keys
    #[arg(short = 'f', long = "file", value_name = "CONF")]
    file: Option<PathBuf>,
    /// Directory that holds the data directory node-<ID> of each node [default: the key `data`; for
    /// a single node without a configuration file, data/single]
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Set a configuration key; overrides the file and the environment (KVSERVER_<KEY>)
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = Assignment)]
    set: Vec<(String, String)>,
}

#[derive(Subcommand)]
enum Command {
    /// Run all nodes of a configuration file on this machine, each in a process of its own
    ///
    /// Without --file, it writes the configuration file cluster.conf into the directory of --data,
    /// and uses that file again the next time.
    Cluster {
        /// The number of nodes, which must match the configuration file [default without a file: 3]
        #[arg(short = 'n', long = "nodes", value_name = "COUNT")]
        nodes: Option<usize>,
        /// Run several shards, each with these nodes, and spread the slots over them. The ports of
        /// each are 100 above those of the one before. By default as many as the data directory has
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=64))]
        shards: Option<u8>,
        /// Make the last node a witness, which votes and loads no data
        #[arg(long)]
        witness: bool,
        /// Write each node's output to DIR/node-<ID>.log, or DIR/shard-<N>-node-<ID>.log,
        /// instead of standard error
        #[arg(long, value_name = "DIR")]
        log_dir: Option<PathBuf>,
        #[command(flatten)]
        settings: SettingArguments,
    },
    /// Check a configuration file and print the effective settings
    Check {
        /// The configuration file; the same as --file
        #[arg(value_name = "CONF", conflicts_with = "file", required_unless_present = "file")]
        conf: Option<PathBuf>,
        #[command(flatten)]
        settings: SettingArguments,
    },
    /// Make a stopped node the only voter of a new cluster, after the quorum was lost for good
    ///
    /// Without --force it only shows what the data directory holds. Writes that only the
    /// lost nodes had are lost. The node gets its addresses from the configuration file.
    /// It asks the other members first, and refuses while a leader or a majority answers.
    /// --undo needs no --force, because it deletes nothing.
    Recover(recover::Arguments),
    /// Print every key of a configuration file with its default and what it is for
    Reference {
        /// How many nodes the file has
        #[arg(short = 'n', long = "nodes", value_name = "COUNT", default_value_t = 1,
              value_parser = clap::value_parser!(u64).range(1..=MAX_NODE_ID + 1))]
        nodes: u64,
    },
    /// Write a backup from the data directory of a stopped node, without a cluster
    ///
    /// The files are only read. The backup has all entries of the node's log, also those that
    /// are not known to be committed. --before gives an earlier state, such as that before a
    /// FLUSHALL. For a running cluster use `kvctl backup`.
    Backup(kv_ctl::OfflineBackup),
    #[command(flatten)]
    Pages(kv_ctl::Pages),
    /// Read and write keys and show the state of the nodes: the same as the program kvctl
    #[command(disable_help_flag = true)]
    Ctl {
        /// Arguments of kvctl; `kvserver ctl --help` lists them
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARGUMENTS")]
        arguments: Vec<OsString>,
    },
}

impl SettingArguments {
    /// Flags that name keys of the configuration file.
    fn flags(&self) -> Result<Vec<(String, String)>, String> {
        let mut flags = self.set.clone();
        if let Some(data) = &self.data {
            let data = data.to_str().ok_or_else(|| format!("--data: {} is not UTF-8", data.display()))?;
            // The shell has read the quotes: what arrives is the name.
            flags.push(("data".to_owned(), quote(data)));
        }
        Ok(flags)
    }

    /// The configuration file. Without it the program ends as after any other mistake in its
    /// arguments.
    fn conf_file(&self) -> &Path {
        self.file.as_deref().unwrap_or_else(|| missing("--file <CONF>"))
    }

    /// Reads the configuration file, or without one the settings of a single node.
    fn load(&self) -> Result<Config, String> {
        self.load_or(|error| error.to_string())
    }

    /// As [`SettingArguments::load`], but `explain` makes the text of an error in the settings.
    fn load_or(&self, explain: impl FnOnce(ConfigError) -> String) -> Result<Config, String> {
        let loaded = match &self.file {
            Some(file) => Config::load_with_remarks(file, environment(), self.flags()?),
            None => single::load(&self.flags()?),
        };
        let (config, remarks) = loaded.map_err(explain)?;
        for remark in remarks {
            say!("kvserver: note: {remark}");
        }
        Ok(config)
    }
}

/// Exits with the error for a missing argument.
fn missing(argument: &str) -> ! {
    let message = format!("the following required arguments were not provided:\n  {argument}");
    Arguments::command().error(ErrorKind::MissingRequiredArgument, message).exit()
}

/// The variables that may set keys.
fn environment() -> impl Iterator<Item = (String, String)> {
    let text = |part: OsString| part.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(move |(name, value)| (text(name), text(value)));
    variables.filter(|(name, _)| name.starts_with(ENVIRONMENT_PREFIX))
}

/// Parses `KEY=VALUE`. For a plain function, clap would repeat the text, which may be a password.
#[derive(Clone)]
struct Assignment;

impl TypedValueParser for Assignment {
    type Value = (String, String);

    fn parse_ref(
        &self,
        _: &clap::Command,
        _: Option<&Arg>,
        text: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        let pair = text.to_str().and_then(|text| text.split_once('='));
        pair.map(|(key, value)| (key.trim().to_owned(), value.trim().to_owned()))
            .filter(|(key, _)| !key.is_empty() && !key.contains(' '))
            .ok_or_else(|| clap::Error::raw(ErrorKind::InvalidValue, "--set takes KEY=VALUE, in UTF-8"))
    }
}

fn main() -> ExitCode {
    let words = kv_process::arguments::original().to_vec();
    let path = words.first().cloned().unwrap_or_default();
    let name = Path::new(&path).file_name().and_then(OsStr::to_str).unwrap_or_default();
    secrets::hide(name);
    // Packages and images install the other programs as links to this one.
    match name {
        "kvctl" => return kv_ctl::main(words),
        "redis-cli" | "valkey-cli" => return kv_drop_in::cli::main(words),
        "redis-server" | "valkey-server" => {
            prepare_memory();
            return redis_server::main(words);
        }
        _ => {}
    }
    let program = Arguments::command();
    let words = command_line::arranged(&program, words);
    let arguments = match Arguments::try_parse_from(&words) {
        Ok(arguments) => arguments,
        Err(error) => {
            return ExitCode::from(kv_ctl::show_usage(&command_line::explained(&program, &words, error)));
        }
    };
    let result = match arguments.command {
        None => run_node(&arguments.node),
        Some(Command::Cluster { nodes, shards, witness, log_dir, settings }) => {
            cluster::run(nodes, shards.map(usize::from), witness, log_dir, &settings)
        }
        Some(Command::Check { conf, settings }) => {
            check(&SettingArguments { file: conf.or(settings.file.clone()), ..settings })
        }
        Some(Command::Recover(arguments)) => recover::run(&arguments),
        Some(Command::Reference { nodes }) => {
            show(&reference_for(nodes as usize));
            Ok(())
        }
        Some(Command::Backup(backup)) => backup.run(),
        Some(Command::Pages(pages)) => pages.make(program),
        Some(Command::Ctl { arguments }) => {
            return kv_ctl::main([OsString::from("kvserver ctl")].into_iter().chain(arguments));
        }
    };
    match result.and_then(|()| kv_ctl::output_failure().map_or(Ok(()), |failure| Err(failure.to_owned()))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            say!("kvserver: {message}");
            ExitCode::FAILURE
        }
    }
}

/// mimalloc asks for huge pages. With them a node takes 30 MB more, and a request may wait while
/// the kernel clears 2 MiB. A sandbox may refuse the call; the node works all the same.
fn prepare_memory() {
    kv_alloc::prepare();
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

fn run_node(arguments: &NodeArguments) -> Result<(), String> {
    prepare_memory();
    let config = arguments.settings.load()?;
    let id = match (arguments.id, &Vec::from_iter(config.nodes.keys())[..]) {
        (Some(id), _) | (None, &[&id]) => id,
        (None, _) => {
            missing("--id <ID>, because there are several nodes; `kvserver cluster` runs all of them")
        }
    };
    if arguments.settings.file.is_none() {
        single::prepare(&config, id)?;
    }
    let mut options = daemon::Options::default();
    options.stop_with_stdin = arguments.stop_with_stdin;
    options.joins = arguments.join || arguments.join_from.is_some_and(|first| id >= first);
    options.votes_without_data = arguments.vote_without_data.is_some();
    options.occasion = arguments.vote_without_data.flatten();
    let settings = arguments.settings.clone();
    daemon::run_node(config, id, options, Some(Box::new(move || settings.load())))
        .map_err(|error| error.to_string())
}

fn check(settings: &SettingArguments) -> Result<(), String> {
    let config = settings.load_or(|error| {
        let is_of_redis = matches!(error, ConfigError::OfRedis { .. });
        let error = error.to_string();
        let Some(equal) = redis_server::equal_conf(settings.conf_file()).filter(|_| is_of_redis) else {
            return error;
        };
        show(&equal);
        error + "\nStandard output has the equal configuration file. Under the name redis-server, this program reads the file as it is."
    })?;
    daemon::check(&config).map_err(|error| error.to_string())?;
    config.check_ports()?;
    if !config.settings.strict_ports && config.nodes.values().any(|node| node.resp.is_some()) {
        say!("kvserver: note: {STRICT_PORTS_ADVICE}");
    }
    let has_run = |id: &u64| directory::path(&config.settings.data, NodeId(*id)).exists();
    if !config.settings.split_requests
        && config.nodes.iter().any(|(id, node)| node.resp.is_some() && has_run(id))
    {
        say!("kvserver: note: {SPLIT_ADVICE}");
    }
    for remark in certificates::check_certificates(&config).map_err(|error| error.to_string())? {
        say!("kvserver: note: {remark}");
    }
    let mut warnings = daemon::warnings(&config).map_err(|error| error.to_string())?;
    warnings.extend(certificates::certificate_warnings(&config).map_err(|error| error.to_string())?);
    warnings.extend(loopback::warnings(&config));
    for warning in warnings {
        say!("kvserver: warning: {warning}");
    }
    print_config(&config);
    Ok(())
}

/// Prints a text. The exit status reports a failure.
fn show(text: &str) {
    let _ = kv_ctl::print(text.as_bytes());
}

fn print_config(config: &Config) {
    let mut text = String::new();
    for node in config.nodes.keys().filter_map(|id| config.member(*id)) {
        let shown = |address: String| if address.is_empty() { "-".to_owned() } else { address };
        let is_witness = config.is_witness(node.id);
        let resp = shown(if is_witness { String::new() } else { node.resp });
        let http = shown(node.http);
        text += &format!("node {}: rpc {}, resp {resp}, http {http}", node.id, node.rpc);
        if config.settings.advertised.get(&node.id).is_some_and(|address| !address.is_listened_on) {
            text += &format!(", listen {}", config.nodes[&node.id].rpc.ip());
        }
        text.extend(config.settings.zones.get(&node.id).map(|zone| format!(", zone {zone}")));
        text.extend(is_witness.then_some(", witness"));
        text.push('\n');
    }
    show(&(text + &config.settings.lines()));
}
