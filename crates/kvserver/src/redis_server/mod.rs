//! The program under the names `redis-server` and `valkey-server`: one durable node that takes the
//! flags and the `redis.conf` of Redis.
//!
//! ```text
//!   redis.conf ──► syntax ────► plan ───────► process ─────► home ───────► load ──► Ready
//!   and flags      directives   a conf file,  daemon, user,  the node of   users, settings,
//!                               users         directory      the instance  Redis' files
//! ```
//!
//! `kv_config::redis` says what becomes of each setting. `cli` is the program under the name
//! `redis-cli`.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use kv_config::Config;
use kv_drop_in::found::Found;
use kv_drop_in::home::Home;
use kv_drop_in::load::Start;
use kv_drop_in::plan::{self, Plan};
use kv_drop_in::process::{self, PidFile};
use kv_drop_in::syntax::{self, Directive, Reader};
use kv_protocol::command::since::COMPATIBLE_REDIS;
use kv_transfer::terminal::say;

use crate::daemon::{Loading, Options, Starting, run_process};

const HELP: &str = "\
One durable node of Moon, with the flags and the configuration file of Redis.

Usage: redis-server [FILE] [--SETTING VALUE...]...
       redis-server -            reads the file from standard input
       redis-server --version

Examples:
  redis-server                   port 6379, data in the working directory
  redis-server /etc/redis/redis.conf --port 7000
  redis-server --save 60 1 --requirepass secret --maxmemory 1gb

Each setting is translated, ignored with a note in the log, or refused with the reason. The first
start imports dump.rdb, or with --appendonly yes the append-only files. Variables such as
KVSERVER_WORKERS set the keys of `kvserver reference`. With --save \"\" and without --appendonly yes,
the node keeps no keys on disk.
";

/// Does what the arguments say, of which the first is the program's name, and returns its exit
/// status.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut arguments = arguments.into_iter();
    let name = PathBuf::from(arguments.next().unwrap_or_default());
    let name = name.file_name().unwrap_or_default().to_string_lossy();
    let words: Vec<Vec<u8>> = arguments.map(OsString::into_vec).collect();
    let result = match words.first().map(Vec::as_slice) {
        Some(b"-h" | b"--help") => return show(HELP),
        Some(b"-v" | b"--version") => {
            let moon = env!("CARGO_PKG_VERSION");
            return show(&format!("Redis server v={COMPATIBLE_REDIS} moon={moon} bits={}\n", usize::BITS));
        }
        _ => run(&words, name.starts_with("valkey")),
    };
    result.unwrap_or_else(|problem| {
        say(&format!("{name}: {problem}"));
        ExitCode::FAILURE
    })
}

/// Returns the conf file that is equal to a `redis.conf`, without its password and without what
/// only `redis-server` does. `None` if `redis-server` would not start with the file.
pub fn equal_conf(file: &Path) -> Option<String> {
    let mut reader = Reader::new(&syntax::RealFiles);
    reader.file(file).ok()?;
    check(&reader.finish()).ok()
}

/// Returns the conf file for these directives. It looks at no file and no port.
///
/// # Errors
/// A setting is refused, or has a wrong value.
pub fn check(directives: &[Directive]) -> Result<String, String> {
    let mut plan = Plan::new(directives)?;
    plan.choose_ports(|port| port.unwrap_or(plan::PEER_PORT));
    plan.config()?;
    Ok(plan.shown_conf())
}

fn show(text: &str) -> ExitCode {
    let _ = kv_transfer::terminal::print(text.as_bytes());
    kv_transfer::terminal::output_failure()
        .inspect(|failure| kv_transfer::terminal::say(failure))
        .map_or(ExitCode::SUCCESS, |_| ExitCode::FAILURE)
}

fn run(words: &[Vec<u8>], is_valkey: bool) -> Result<ExitCode, String> {
    let mut reader = Reader::new(&syntax::RealFiles);
    let input = reader.command_line(words, io::stdin())?;
    let image_user = process::image_user()?;
    let mut plan = Plan::new(&reader.finish())?;
    plan.read_acl_file()?;
    if plan.daemonizes && process::daemonize(&input)? {
        return Ok(ExitCode::SUCCESS);
    }
    process::enter(&mut plan, image_user)?;
    let starting = Starting::begin().map_err(|error| format!("cannot start a thread: {error}"))?;
    let mut home = Home::find(&plan.directory, plan.instance())?;
    plan.set_home(home.path.clone(), home.instance.has_private_rdb);
    let ledger = home.ledger()?;
    let is_of_other = home.taken_append_only.contains(&plan.append_only_name());
    let append_only = (!is_of_other).then(|| plan.directory.join(plan.append_only_name()));
    let found = Found::survey(&plan, append_only.as_deref(), &ledger)?;
    let warnings = std::mem::take(&mut home.warnings);
    let _running = home.enter()?;

    let format = found.format;
    let usual = if is_valkey { "valkey".parse()? } else { Default::default() };
    plan.set("rdb_format", &format.unwrap_or(usual).to_string());
    plan.set("cluster_secret_file", &process::secret_file(&plan.home)?.to_string_lossy());
    plan.take_environment(std::env::vars_os());
    plan.choose_ports(process::free_port);
    let config = plan.config()?;

    let pid_file = Arc::new(PidFile::new(plan.pid_file.clone()));
    let notes = plan.notes();
    let start = Start { plan, config: config.clone(), found, append_only, pid_file: Arc::clone(&pid_file) };
    let loading = Loading {
        announce: Box::new(move || announce(&notes, &warnings)),
        load: Box::new(move |node, lifecycle| {
            let _starting = starting;
            start.load(node, lifecycle)
        }),
    };
    // SIGHUP reopens the log file, and changes nothing else.
    let same = config.clone();
    let read = Box::new(move || Ok(Config::clone(&same)));
    let result = run_process(config, 0, Options::default(), Some(read), Some(loading));
    pid_file.remove();
    result.map(|()| ExitCode::SUCCESS).map_err(|error| error.to_string())
}

fn announce(notes: &plan::Notes, warnings: &[String]) {
    let kind = match notes.is_transient {
        true => "one node without persistence, which loses its keys when it stops",
        false => "one node, durable but not replicated",
    };
    tracing::info!("Moon {} runs as redis-server: {kind}", env!("CARGO_PKG_VERSION"));
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    if !notes.ignored.is_empty() {
        tracing::info!("these settings are ignored: {}", notes.ignored.join(", "));
    }
}
