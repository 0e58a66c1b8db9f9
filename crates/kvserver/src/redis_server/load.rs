//! `Start`: brings the declared users, the settings and `dump.rdb` into the node before clients use
//! it.
//!
//! The log of the node has its data. An RDB file is imported only if that loses nothing:
//!
//! | the RDB file | the node has no keys | it has keys |
//! |---|---|---|
//! | is missing, or is one that the ledger knows | serves | serves |
//! | is another one | imports | refuses: there are two truths |
//! | is there after an interrupted import | imports | removes the keys, and imports |
//! | is missing after an interrupted import | serves | refuses |
//!
//! Append-only files are not imported. A start accepts only those without writes of Redis.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::channel;
use fiber_runtime::{offload, time};
use kv_client::{BlockingClerk, ClerkConfig, Credentials};
use kv_protocol::command::{Call, Error, Program, Reply};
use kv_store::acl::{DEFAULT, record};
use kv_store::rdb::Target;

use super::home;
use super::plan::{CONF_NAME, HEADER, Plan};
use super::process::{self, PidFile};
use crate::api::NodeApi;
use crate::conf::stored::stored_setting;
use crate::conf::{Config, Password, look_up};
use crate::ctl::import::import_file;
use crate::ctl::load::{Loaded, Policy};
use crate::date::unix_time;
use crate::lifecycle::Lifecycle;
use crate::storage::append_only::AppendOnly;
use crate::storage::ledger::{self, Ledger};

/// The time for one change of users or settings, and for removing the keys of an import.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The first bytes of an RDB file, in which its writer names itself.
const HEAD_BYTES: u64 = 64;

pub(super) struct Start {
    pub(super) plan: Plan,
    pub(super) config: Config,
    /// The server that has written the imported file.
    pub(super) format: Option<Target>,
    /// The path of the append-only files, unless they belong to another instance.
    pub(super) append_only: Option<PathBuf>,
    pub(super) pid_file: Arc<PidFile>,
}

/// What a start does about the RDB file.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Serve,
    Import,
    RefuseTwoTruths,
    RefusePart,
}

/// The table of the module. `dump` is the checksum of the file.
fn next_step(ledger: &Ledger, dump: Option<u128>, has_keys: bool) -> Step {
    match dump {
        None if ledger.is_importing && has_keys => Step::RefusePart,
        None => Step::Serve,
        Some(_) if ledger.is_importing => Step::Import,
        Some(checksum) if ledger.dumps.contains(&checksum) => Step::Serve,
        Some(_) if has_keys => Step::RefuseTwoTruths,
        Some(_) => Step::Import,
    }
}

impl Start {
    /// Called in a fiber, when the node holds the lock of its directory.
    ///
    /// # Errors
    /// Why the node must not serve.
    pub(super) fn load(self, node: &NodeApi, lifecycle: &Lifecycle) -> Result<(), String> {
        offload(|| self.pid_file.write());
        let file = self.plan.rdb_file();
        let directory = self.plan.node_directory();
        let ledger = offload(|| Ledger::read(&directory)).map_err(|error| error.to_string())?;
        let mut ledger = ledger.unwrap_or_default();
        let dump =
            offload(|| ledger::checksum_of(&file)).map_err(|error| format!("{}: {error}", file.display()))?;
        let has_keys = node.databases().iter().any(|counts| counts.keys > 0);
        let step = next_step(&ledger, dump, has_keys);
        let (file, directory) = (file.display(), directory.display());
        match step {
            Step::RefuseTwoTruths => {
                return Err(format!(
                    "another program has written {file}, and {directory} has keys, too. Remove one of them: without \
                     {file} the node keeps its keys, and without {directory} it imports the file"
                ));
            }
            Step::RefusePart => {
                return Err(format!(
                    "the import of {file} was interrupted, and the file is gone. Put it back, or remove {directory} \
                     to start without keys"
                ));
            }
            Step::Serve | Step::Import => {}
        }
        self.declare(node, &mut ledger)?;
        lifecycle.declares_users.store(!self.plan.users.is_empty(), Ordering::Relaxed);
        self.adopt_append_only(&mut ledger, dump)
            .map_err(|error| format!("cannot use the append-only files: {error}"))?;
        if step != Step::Serve {
            ledger.is_importing = true;
            self.record(&ledger)?;
            lifecycle.admit();
            self.import(node)?;
        }
        ledger.is_importing = false;
        ledger.is_stopped = false;
        ledger.dumps = BTreeSet::from_iter(dump);
        ledger.format = self.format;
        self.record(&ledger)?;
        if let Err(error) = offload(|| self.write_conf()) {
            tracing::warn!(%error, "cannot write {CONF_NAME}");
        }
        lifecycle.demands_save.fetch_or(self.plan.saves_at_signal(), Ordering::SeqCst);
        lifecycle.serve();
        tracing::info!("Ready to accept connections");
        process::report_ready();
        Ok(())
    }

    /// Records the append-only files that a stop is to replace. With `appendonly no` it removes
    /// those of an earlier stop, because nothing would keep them up to date.
    fn adopt_append_only(&self, ledger: &mut Ledger, dump: Option<u128>) -> io::Result<()> {
        ledger.append_only = self.append_only.clone().filter(|_| self.plan.instance().append_only.is_some());
        let Some(files) = self.append_only.as_deref().map(AppendOnly::at) else { return Ok(()) };
        if ledger.append_only.is_some() {
            // The start has also accepted a base that is equal to the RDB file.
            ledger.bases.extend(dump);
        } else if !ledger.bases.is_empty() {
            offload(|| files.remove())?;
            ledger.bases.clear();
        }
        Ok(())
    }

    /// Applies the users and the settings. Those that only an earlier start has declared are
    /// removed, as a restart of Redis removes them.
    fn declare(&self, node: &NodeApi, ledger: &mut Ledger) -> Result<(), String> {
        let users = BTreeSet::from_iter(self.plan.users.keys().cloned());
        let settings = BTreeSet::from_iter(self.plan.settings.keys().map(|name| (*name).to_owned()));
        if !users.is_subset(&ledger.users) || !settings.is_subset(&ledger.settings) {
            // After a crash, the next start must know what to remove.
            ledger.users.extend(users.iter().cloned());
            ledger.settings.extend(settings.iter().cloned());
            self.record(ledger)?;
        }
        let gone = Vec::from_iter(ledger.users.difference(&users).cloned());
        self.apply_users(node, gone).map_err(|error| format!("cannot apply the users: {error}"))?;

        // The default of `maxmemory` is the limit of the conf file.
        let own_limit = ("maxmemory", node.cluster().map_or(0, |it| it.memory().own_limit().cast_signed()));
        let defaults =
            ledger.settings.difference(&settings).map(|name| stored_setting(name, None).unwrap_or(own_limit));
        let changes = Vec::from_iter(defaults.chain(self.plan.settings.clone()));
        if !changes.is_empty() {
            node.keep_settings(&changes, deadline())
                .map_err(|error| format!("cannot apply the settings: {error}"))?;
        }
        ledger.users = users;
        ledger.settings = settings;
        Ok(())
    }

    fn apply_users(&self, node: &NodeApi, mut gone: Vec<Vec<u8>>) -> Result<(), Error> {
        let run = |program| node.run_one(program, deadline());
        let was_default_declared = gone.iter().any(|name| name == DEFAULT);
        gone.retain(|name| name != DEFAULT);
        // `requirepass` must count, also if `ACL SETUSER` has given `default` another password.
        let follows_conf = was_default_declared || self.plan.has_password();
        if follows_conf && !self.plan.users.contains_key(DEFAULT) && node.users().is_some() {
            record::unlock(run, false, unix_time())?;
        }
        if gone.is_empty() && self.plan.users.is_empty() {
            return Ok(());
        }
        let edit = |users: &_| {
            let (users, _) = self.plan.with_users(users, unix_time())?.remove(&gone, unix_time())?;
            Ok((Some(users), ()))
        };
        record::change(run, &Password::default(), edit).map(drop)
    }

    fn import(&self, node: &NodeApi) -> Result<(), String> {
        let file = self.plan.rdb_file();
        tracing::info!(file = %file.display(), "importing");
        for words in [&["FLUSHALL"][..], &["FUNCTION", "FLUSH"]] {
            let call = Call { database: 0, words: words.iter().map(|word| Bytes::from(*word)).collect() };
            match node.run_one(Program::Single(call), deadline()) {
                Ok(Reply::Error(error)) => return Err(format!("{} has failed: {error:?}", words[0])),
                result => result.map_err(|error| format!("{} has failed: {error}", words[0]))?,
            };
        }
        // A thread of the blocking pool would hold up a node that stops meanwhile.
        let (sender, result) = channel::bounded(1);
        let config = self.config.clone();
        let import = move || drop(sender.try_send(import_through_peer_port(&config, &file)));
        let thread = std::thread::Builder::new().name("kv-import".to_owned()).spawn(import);
        thread.map_err(|error| format!("cannot start the import: {error}"))?;
        let loaded = result.recv().map_err(|_| "the import has ended without a result")?.map_err(explain)?;
        loaded.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        let expired: u64 = loaded.left_out.values().sum();
        tracing::info!(keys = loaded.keys, expired, "DB loaded from disk");
        Ok(())
    }

    fn record(&self, ledger: &Ledger) -> Result<(), String> {
        let directory = self.plan.node_directory();
        offload(|| ledger.write(&directory))
            .map_err(|error| format!("cannot write in {}: {error}", directory.display()))
    }

    /// Writes the equal conf file, unless a person has put another one there.
    fn write_conf(&self) -> io::Result<()> {
        let path = self.plan.home.join(CONF_NAME);
        let text = self.plan.conf();
        match std::fs::read(&path) {
            Ok(old) if old == text.as_bytes() => return Ok(()),
            Ok(old) if !old.starts_with(HEADER.as_bytes()) => {
                return Err(io::Error::other("redis-server has not written the file of this name"));
            }
            _ => {}
        }
        home::replace(&path, &text)
    }
}

/// Refuses append-only files with writes that neither the node nor the RDB file has.
///
/// # Errors
/// Names such a file, and the way out.
pub(super) fn refuse_foreign_append_only(path: &Path, plan: &Plan, ledger: &Ledger) -> Result<(), String> {
    let rdb = plan.rdb_file();
    let is_known = |checksum| {
        ledger.bases.contains(&checksum) || ledger::checksum_of(&rdb).is_ok_and(|own| own == Some(checksum))
    };
    let own = AppendOnly::at(path);
    let found = own.find_foreign(is_known).map_err(|error| format!("cannot read {own}: {error}"))?;
    let Some(file) = found else { return Ok(()) };
    let directory = file.parent().filter(|directory| Some(*directory) == path.parent());
    let files = directory.map_or_else(|| file.display().to_string(), |_| own.to_string());
    let saving = match plan.instance().has_private_rdb {
        true => format!(
            " and a --dbfilename of its own, send it SHUTDOWN SAVE, move that file to {}",
            rdb.display()
        ),
        false => ", send it SHUTDOWN SAVE".to_owned(),
    };
    Err(format!(
        "{} may have writes that {} lacks, and append-only files are not imported. Start Redis in this directory \
         once more with --appendonly yes{saving}, move {files} away, and start again",
        directory.unwrap_or(&file).display(),
        rdb.display()
    ))
}

/// Returns the server that has written an RDB file, if the file names it. Moon's files do not.
pub(super) fn writer_of(path: &Path) -> Option<Target> {
    let mut head = Vec::new();
    File::open(path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    // Valkey 7.2 has both fields, and the first one is that of Redis.
    ["valkey", "redis"].into_iter().find_map(|server| {
        let field = format!("{server}-ver");
        let at = head.windows(field.len()).position(|bytes| bytes == field.as_bytes())?;
        let (length, rest) = head[at + field.len()..].split_first()?;
        format!("{server}-{}", std::str::from_utf8(rest.get(..usize::from(*length))?).ok()?).parse().ok()
    })
}

/// Called on a plain thread.
fn import_through_peer_port(config: &Config, file: &Path) -> Result<Loaded, String> {
    let connect = || {
        let own = config.member(0).expect("the plan has node 0");
        let tls = config.client_tls().map_err(io::Error::other)?;
        let secret = Credentials::Secret(config.settings.read_cluster_secret()?);
        BlockingClerk::with_credentials(look_up(&own.rpc)?, ClerkConfig::default(), tls, secret)
    };
    let clerk = connect().map_err(|error| format!("cannot start the import: {error}"))?;
    import_file(&clerk, file, config.settings.limits(), Policy::at_start())
}

/// Adds the way out to an error that names a flag of `kvctl`.
fn explain(problem: String) -> String {
    match problem.split_once("; --skip-others") {
        None => problem,
        Some((reason, _)) => format!(
            "{reason}. proto-max-bulk-len raises the limit of values to at most 31mb. To leave such keys out, move \
             the file away, start again, and run `kvctl -f {CONF_NAME} import --skip-others FILE`"
        ),
    }
}

fn deadline() -> Instant {
    time::now() + TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_imported_only_if_no_acknowledged_write_is_lost() {
        let steps = |is_importing, dump| {
            let ledger = Ledger { is_importing, dumps: BTreeSet::from([1, 2]), ..Ledger::default() };
            [false, true].map(|has_keys| next_step(&ledger, dump, has_keys))
        };
        assert_eq!(steps(false, None), [Step::Serve, Step::Serve]);
        assert_eq!(steps(false, Some(2)), [Step::Serve, Step::Serve]);
        assert_eq!(steps(false, Some(3)), [Step::Import, Step::RefuseTwoTruths]);
        assert_eq!(steps(true, Some(2)), [Step::Import, Step::Import]);
        assert_eq!(steps(true, None), [Step::Serve, Step::RefusePart]);
        let stopped = Ledger { is_stopped: true, dumps: BTreeSet::from([1]), ..Ledger::default() };
        let steps = [None, Some(1), Some(3)].map(|dump| next_step(&stopped, dump, true));
        assert_eq!(steps, [Step::Serve, Step::Serve, Step::RefuseTwoTruths]);
    }
}
