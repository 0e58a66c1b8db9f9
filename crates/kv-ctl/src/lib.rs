//! The command-line client: single operations through the clerk, exactly once, and the state of the
//! nodes.
//!
//! **This crate is internal**, and any release may change it.
#![forbid(unsafe_code)]
#![allow(missing_docs, rustdoc::private_intra_doc_links, reason = "the crate is internal")]

mod archive;
mod arguments;
mod causes;
mod changes;
mod credentials;
mod database;
mod editor;
mod endpoints;
mod field;
mod health;
mod help;
mod hot_keys;
mod members;
mod operations;
mod output;
mod pages;
mod prompt;
mod restore;
mod shards;
mod states;
mod survey;
mod table;
mod tls;
mod top;
mod watch;

pub use kv_transfer::offline::OfflineBackup;

pub use pages::Pages;
pub use shards::join_shards;

use std::ffi::OsString;
use std::io::{IsTerminal as _, Read as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::CommandFactory as _;
use kv_client::{Clerk, ClerkConfig, ClerkError, Lifetime, Operation, RuntimeClerk, Transaction, Watch};
use kv_process::runtime::date::unix_time;
use kv_protocol::command::Error;
use kv_protocol::slots::Slots;
use kv_protocol::wire::Extent;
use kv_store::acl::record;
use kv_transfer::load::{LoadFlags, Policy};
use kv_transfer::terminal::take_warning;
use kv_transfer::users::{Access, run_one};
use kv_transfer::{backup, export, follow, import, redis, say, scan};

use arguments::{Arguments, Command};
use database::Database;
use endpoints::{Endpoint, addresses};
use output::Output;
use survey::Surveys;

pub use kv_transfer::terminal::{output_failure, print};
pub use kv_transfer::terminal::{say, show_usage};

/// Exit status: done.
const OK: u8 = 0;
/// Exit status: an error; nothing was changed. Also a missing key and a comparison that did not
/// hold, though the `else` of a transaction may have changed something.
const FAILED: u8 = 1;
/// Exit status: whether the write took effect is not known.
const UNKNOWN: u8 = 3;
/// Exit status: the command has ended, but with a warning, or with less than was asked for.
const PARTLY: u8 = 4;

/// The number of keys after which `scan` fails without `--limit`.
const SCAN_KEYS: u32 = 1000;

/// Does what the arguments say, of which the first is the program's name, and returns its exit
/// status.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let arguments = match Arguments::read(arguments.into_iter().collect()) {
        Ok(arguments) => arguments,
        Err(error) => return ExitCode::from(show_usage(&error)),
    };
    let output = Output::new(arguments.json);
    if let Command::Pages(pages) = &arguments.command {
        return match pages.make(Arguments::command()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(message) => {
                output.error("pages", &message);
                ExitCode::from(FAILED)
            }
        };
    }
    if let Command::Archive { action } = &arguments.command
        && let Some(result) = action.run_alone(&output, &|| arguments.cluster.config())
    {
        let status = with_warnings(report(&output, result), arguments.accept_warnings);
        return ExitCode::from(with_output(status, &arguments.command));
    }
    let session = match Session::open(&arguments, output) {
        Ok(session) => session,
        Err(failure) => return ExitCode::from(report(&output, Err(failure))),
    };
    let status = report(&output, session.run(&arguments.command).map_err(|failure| session.explain(failure)));
    if status != OK && session.is_default && !session.endpoints.iter().any(Endpoint::is_listening) {
        say!("kvctl: {}", endpoints::no_local_node(endpoints::PACKAGE_CONF.as_ref()));
    }
    ExitCode::from(with_output(with_warnings(status, arguments.accept_warnings), &arguments.command))
}

/// Returns the exit status of a command that may have printed warnings. No command decides that
/// itself.
fn with_warnings(status: u8, accepts_warnings: bool) -> u8 {
    let has_warned = take_warning();
    if status == OK && has_warned && !accepts_warnings { PARTLY } else { status }
}

/// Returns the exit status of a command whose output may be incomplete.
fn with_output(status: u8, command: &Command) -> u8 {
    let Some(failure) = output_failure() else { return status };
    let is_executed = status == OK && !command.only_reads();
    say!("kvctl: {failure}{}", if is_executed { ". The command was executed" } else { "" });
    // After status 1, a script may repeat a write.
    if is_executed { UNKNOWN } else { status.max(FAILED) }
}

/// Shows an error, and gives the exit status.
fn report(output: &Output, result: Result<u8, CtlError>) -> u8 {
    match result {
        Ok(code) => code,
        Err(CtlError::Usage(message)) => {
            output.error("usage", &message);
            2
        }
        Err(CtlError::Clerk(error @ ClerkError::OutcomeUnknown { .. })) => {
            output.error("outcome_unknown", &error.to_string());
            UNKNOWN
        }
        Err(CtlError::Clerk(error)) => {
            let kind = match &error {
                ClerkError::NotAppended { .. } => "not_appended",
                ClerkError::Rejected(_) => "rejected",
                _ => "invalid",
            };
            output.error(kind, &error.to_string());
            FAILED
        }
        Err(CtlError::Start(message)) => {
            output.error("start", &message);
            FAILED
        }
    }
}

enum CtlError {
    Usage(String),
    Start(String),
    Clerk(ClerkError),
}

impl From<ClerkError> for CtlError {
    fn from(error: ClerkError) -> CtlError {
        CtlError::Clerk(error)
    }
}

/// The nodes of a cluster, and how to talk about them.
struct Session {
    clerk: RuntimeClerk,
    /// What the clerk is made from.
    access: Access,
    endpoints: Vec<Endpoint>,
    output: Output,
    timeout: Duration,
    /// The database of `--database`.
    database: Option<u8>,
    /// Nothing named a cluster, so the endpoints are those of a local one.
    is_default: bool,
    /// Commands come from `kvctl prompt`.
    is_prompt: bool,
    /// The keys and values among the arguments have escapes.
    is_escaped: bool,
}

impl Session {
    /// Finds the nodes. They are connected when they are needed.
    fn open(arguments: &Arguments, output: Output) -> Result<Session, CtlError> {
        let conf = arguments.cluster.config()?;
        let tls = arguments.tls.load(conf.as_ref()).map_err(CtlError::Start)?;
        let named = arguments.cluster.endpoints(conf.as_ref())?;
        let is_default = named.is_none();
        let waits = !matches!(
            arguments.command,
            Command::Status | Command::Top { .. } | Command::Health { wait: None, .. }
        );
        let endpoints = named.unwrap_or_else(|| endpoints::local(waits));
        if tls.is_none()
            && let Some(address) = endpoints.iter().find(|address| address.wants_tls)
        {
            let message = format!("a connection to {} with TLS needs --tls-ca", address.text);
            return Err(CtlError::Usage(message));
        }
        let endpoints = Endpoint::all(endpoints.into_iter().map(|address| address.text));
        let mut timeout = Duration::from_millis(arguments.timeout_ms);
        if matches!(arguments.command, Command::Top { .. }) {
            timeout = timeout.min(top::TIMEOUT);
        }
        let config = ClerkConfig { timeout, ..ClerkConfig::default() };
        let credentials = arguments.login.load(conf.as_ref()).map_err(CtlError::Start)?;
        let found = addresses(&endpoints).map_err(CtlError::Start)?;
        let access = Access { endpoints: found, config, tls, credentials };
        let Access { endpoints: found, config, tls, credentials } = access.clone();
        let clerk = kv_process::runtime::start_for_clerk()
            .and_then(|runtime| RuntimeClerk::new(runtime, found, config, tls, credentials))
            .map_err(|error| CtlError::Start(format!("cannot start the client: {error}")))?;
        let is_prompt = matches!(arguments.command, Command::Prompt);
        let database = arguments.database;
        let is_escaped = arguments.escaped;
        Ok(Session { clerk, access, endpoints, output, timeout, database, is_default, is_prompt, is_escaped })
    }

    /// Names the mistake if no node answers because the ports are those for other clients.
    fn explain(&self, failure: CtlError) -> CtlError {
        if !matches!(failure, CtlError::Clerk(ClerkError::NotAppended { .. })) {
            return failure;
        }
        self.endpoints.iter().find_map(Endpoint::foreign_port).map_or(failure, CtlError::Start)
    }

    /// Executes a command, and gives its exit status.
    fn run(&self, command: &Command) -> Result<u8, CtlError> {
        let Session { clerk, endpoints, output, .. } = self;
        let database = Database { clerk, number: self.database.unwrap_or(0) };
        let bytes = |text: &String| match self.is_escaped {
            true => field::unescaped(text).map_err(CtlError::Usage),
            false => Ok(Bytes::copy_from_slice(text.as_bytes())),
        };
        match command {
            _ if self.is_prompt && command.reads_standard_input() && !std::io::stdin().is_terminal() => {
                Err(CtlError::Usage("standard input has the commands of the prompt: name a file".to_owned()))
            }
            Command::Get { key, read_mode } => {
                let value = database.get(bytes(key)?, read_mode.unwrap_or_default())?;
                output.value(key, value.as_ref());
                Ok(if value.is_some() { OK } else { FAILED })
            }
            Command::Put { key, value, from, ttl } => {
                let value = match from {
                    Some(file) => read_value(file).map_err(CtlError::Start)?,
                    None => bytes(value.as_ref().expect("clap demands the value"))?,
                };
                let revision = database.put(bytes(key)?, value, *ttl)?;
                output.done(key, "revision", revision);
                Ok(OK)
            }
            Command::Expire { key, time } => {
                let is_there = database.integer(Operation::expire(bytes(key)?, *time))? == 1;
                Ok(output.is_set(key, is_there, "no such key"))
            }
            Command::Persist { key } => {
                let had_ttl = database.integer(Operation::persist(bytes(key)?))? == 1;
                Ok(output.is_set(key, had_ttl, "this key does not exist or has no TTL"))
            }
            Command::Ttl { key } => {
                let lifetime = database.time_to_live(bytes(key)?)?;
                output.lifetime(key, lifetime);
                Ok(if lifetime == Lifetime::Missing { FAILED } else { OK })
            }
            Command::Batch { file } => {
                let text = read_value(file.as_deref().unwrap_or(Path::new("-"))).map_err(CtlError::Start)?;
                let operations = operations::batch(&text).map_err(CtlError::Usage)?;
                let batch = operations.into_iter().fold(Transaction::new(), Transaction::then);
                output.replies(None, &database.transact(batch)?.replies);
                Ok(OK)
            }
            Command::Txn { file } => {
                let text = read_value(file.as_deref().unwrap_or(Path::new("-"))).map_err(CtlError::Start)?;
                let transaction = operations::transaction(&text).map_err(CtlError::Usage)?;
                let outcome = database.transact(transaction)?;
                output.replies(Some((outcome.holds, outcome.revision)), &outcome.replies);
                Ok(if outcome.holds { OK } else { FAILED })
            }
            Command::Watch { .. } if database.number != 0 => Err(CtlError::Usage(
                "a watch covers only database 0. For the others, subscribe to keyspace notifications with a Redis client".to_owned(),
            )),
            Command::Watch { key, prefix, from } => {
                let watch = match (key, prefix) {
                    (Some(key), _) => Watch::key(bytes(key)?),
                    (None, prefix) => {
                        Watch::prefix(bytes(prefix.as_ref().expect("clap demands one of them"))?)
                    }
                };
                watch::show(self, watch, *from)
            }
            Command::Changes(changes) => changes.run(self),
            Command::Append { key, value } => {
                let length = database.append(bytes(key)?, bytes(value)?)?;
                output.length(key, length);
                Ok(OK)
            }
            Command::Delete { keys } => {
                let count = database.delete(keys.iter().map(bytes).collect::<Result<_, _>>()?)?;
                output.deleted(count);
                Ok(OK)
            }
            Command::Cas { key, expected, value, absent } => {
                let (expected, value) = match absent {
                    Some(value) => (None, value),
                    None => (expected.as_ref(), value.as_ref().expect("clap demands the value")),
                };
                let (swapped, current) =
                    database.compare_and_swap(bytes(key)?, expected.map(bytes).transpose()?, bytes(value)?)?;
                output.swapped(key, swapped, current.as_ref());
                Ok(if swapped { OK } else { FAILED })
            }
            Command::Incr { key, delta } => {
                let value = database.increment(bytes(key)?, *delta)?;
                output.integer(key, value);
                Ok(OK)
            }
            Command::Scan { prefix, limit, keys_only } => {
                let page = database.scan(bytes(prefix)?, limit.unwrap_or(SCAN_KEYS), !keys_only)?;
                output.entries(&page.entries, page.more);
                Ok(if page.more && limit.is_none() { FAILED } else { OK })
            }
            Command::Status => {
                let surveys = Surveys::take(clerk, endpoints, None);
                output.nodes(&surveys);
                let is_sound = surveys.report.iter().all(|report| report.breaches.is_empty())
                    && health::covers_all_shards(&surveys);
                Ok(if is_sound && surveys.each().all(|(_, survey)| survey.is_healthy()) {
                    OK
                } else {
                    FAILED
                })
            }
            Command::Health { ready: true, .. } => health::ready(self),
            Command::Health { wait, .. } => Ok(health::run(self, wait.unwrap_or_default())),
            Command::Member { action } => members::run(self, action),
            Command::Shard { action } => shards::run(self, action),
            Command::Transfer { node, .. } => members::transfer(self, *node),
            Command::Backup { file, partial } => {
                output.saved(file, backup::backup(clerk, file, extent(*partial)).map_err(CtlError::Start)?);
                Ok(OK)
            }
            Command::Restore(restore) => restore.run(self),
            Command::Archive { action } => action.run(self),
            Command::Import { source, force, skip_others, one_node, accept_changes, flags, users, redis_tls, live } => {
                if (source.is_none() || live.follow || live.take_over) && *flags != LoadFlags::default() {
                    let message = "--keep-existing, --partial, --evict and --left-out do not apply to a server that is followed";
                    return Err(CtlError::Usage(message.to_owned()));
                }
                let url = source.as_ref().and_then(|it| it.to_str()).filter(|text| redis::ServerAddress::is_url(text));
                if users.users && (url.is_none() || live.take_over) {
                    return Err(CtlError::Usage("--users applies only to a copy of a running server".to_owned()));
                }
                let Some(source) = source else {
                    let force = *force;
                    let done = match live.finish {
                        true => clerk.run(follow::finish),
                        false => clerk.run(move |clerk| follow::detach(clerk, force)),
                    };
                    done.map_err(CtlError::Start)?;
                    return Ok(OK);
                };
                let address = url.map(|url| redis::ServerAddress::read(url, redis_tls)).transpose();
                let address = address.map_err(CtlError::Usage)?;
                if live.follow || live.take_over {
                    let address = address.ok_or_else(|| {
                        CtlError::Usage("only a running server can be followed: name its URL".to_owned())
                    })?;
                    let import = follow::Import {
                        address,
                        force: *force,
                        skips_others: *skip_others,
                        is_one_node: *one_node,
                        live: live.clone(),
                        users: *users,
                    };
                    return self.follow(import, redis_tls);
                }
                may_fill(clerk, None, *force || flags.keep_existing)?;
                let policy = Policy {
                    replaces: *force,
                    skips_others: *skip_others,
                    is_dry: false,
                    accepts_changes: *accept_changes,
                    flags: flags.clone(),
                };
                let imported = match address {
                    Some(address) => scan::import_server(clerk, self.access.clone(), address, *one_node, policy, *users),
                    None => import::import_files(clerk, source, policy),
                };
                let mut imported = imported.map_err(CtlError::Start)?;
                if !flags.keep_existing {
                    imported.miss_different_keys("--force replaces their new values, and --keep-existing accepts them");
                }
                Ok(output.loaded("Imported", &imported))
            }
            Command::Export { file: None, fail_back, force, redis_tls, sentinels, .. } => {
                let url = fail_back.as_ref().expect("clap demands one of them");
                let address = redis::ServerAddress::read(url, redis_tls).map_err(CtlError::Usage)?;
                let force = *force;
                let sentinels = sentinels.clone();
                let pause = clerk.run(move |clerk| follow::fail_back(clerk, &address, force, &sentinels));
                output.paused(pause.map_err(CtlError::Start)?);
                Ok(OK)
            }
            Command::Export { file: Some(file), target, skip_others, partial, .. } => {
                let keys = export::export(clerk, file, extent(*partial), *target, *skip_others);
                output.saved(file, keys.map_err(CtlError::Start)?);
                Ok(OK)
            }
            Command::Unlock { delete_unreadable } => {
                let deletes_unreadable = *delete_unreadable;
                let unlock = move |clerk: &Clerk| {
                    record::unlock(|program| run_one(clerk, program), deletes_unreadable, unix_time())
                };
                clerk.run(unlock).map_err(|error| match error {
                    Error::OutcomeUnknown { reason } => ClerkError::OutcomeUnknown { reason }.into(),
                    error => CtlError::Start(error.to_string()),
                })?;
                output.is_done("user", "default");
                Ok(OK)
            }
            Command::Top { interval, count } => top::show(self, *interval, *count),
            Command::Prompt => prompt::run(self),
            Command::Pages(_) => Err(CtlError::Usage("this command is not for the prompt".to_owned())),
        }
    }

    /// `import --follow` and `import --take-over`.
    fn follow(&self, import: follow::Import, tls: &redis::TlsFiles) -> Result<u8, CtlError> {
        if import.live.follow {
            let access = self.access.clone();
            self.clerk.run(move |clerk| follow::follow(clerk, &access, &import)).map_err(CtlError::Start)?;
            return Ok(OK);
        }
        let node = match &import.live.announce {
            Some(url) => url.clone(),
            None => survey::Survey::take(&self.clerk, &self.endpoints).redis_address().unwrap_or_default(),
        };
        let url = if redis::ServerAddress::is_url(&node) { node } else { format!("redis://{node}") };
        let node = redis::ServerAddress::read(&url, tls)
            .map(|node| if url.contains('@') { node } else { node.without_login() });
        if import.live.dry_run {
            let plan = self.clerk.run(move |clerk| follow::rehearse(clerk, &import, &node));
            let plan = plan.map_err(CtlError::Start)?;
            self.output.checks(&plan);
            plan.warn();
            return Ok(if plan.refusal().is_some() { FAILED } else { OK });
        }
        let pause = self.clerk.run(move |clerk| follow::take_over(clerk, &import, &node));
        self.output.paused(pause.map_err(CtlError::Start)?);
        Ok(OK)
    }
}

/// Refuses to write many keys into a cluster that has some, unless that is wanted.
fn may_fill(clerk: &RuntimeClerk, slots: Option<&Slots>, force: bool) -> Result<(), CtlError> {
    if force || backup::is_empty(clerk, slots.cloned())? {
        return Ok(());
    }
    let address = if slots.is_some() { " in these slots" } else { "" };
    Err(CtlError::Start(format!(
        "the cluster has keys{address}. With --force, keys of the same name are replaced, and its other keys stay. \
         With --keep-existing, all its keys stay"
    )))
}

fn extent(is_partial: bool) -> Extent {
    if is_partial { Extent::Partial } else { Extent::Whole }
}

/// Everything in a file; `-` is standard input.
fn read_value(file: &Path) -> Result<Bytes, String> {
    let mut value = Vec::new();
    let result = match file.to_str() {
        Some("-") => std::io::stdin().lock().read_to_end(&mut value).map(drop),
        _ => std::fs::read(file).map(|content| value = content),
    };
    result.map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    Ok(Bytes::from(value))
}
