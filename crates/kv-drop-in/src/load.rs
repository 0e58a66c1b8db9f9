//! `Start`: brings the declared users, the settings and the [files of Redis](crate::found) into the
//! node before clients use it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::channel;
use fiber_runtime::{offload, time};
use kv_client::{ClerkConfig, Credentials, RuntimeClerk};
use kv_config::stored::{MEMORY_SETTING, POLICY_SETTING, stored_setting};
use kv_config::{Config, Password, look_up};
use kv_listeners::api::NodeApi;
use kv_listeners::resp::lifecycle::Lifecycle;
use kv_node::storage::append_only::AppendOnly;
use kv_node::storage::ledger::Ledger;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::{Call, Error, Program, Reply};
use kv_store::acl::{DEFAULT, Directory, hash, record};
use kv_transfer::append_only::{self, Rules};
use kv_transfer::candidates::Candidates;
use kv_transfer::import::import_rdb;
use kv_transfer::load::{LoadError, Loaded, Policy};

use crate::found::{self, Found, Source, Step};
use crate::plan::{CONF_NAME, HEADER, Plan};
use crate::process::{self, PidFile};

/// The time for one change of users or settings, and for removing the keys of an import.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The stack of the threads of an import. Scripts run on one of them.
const STACK_BYTES: usize = 16 << 20;

/// `maxmemory` while a cache is imported. With 0, the limit of a container would not apply either.
const LOADING_LIMIT_BYTES: i64 = 1 << 44;

/// The end of the new name of a file whose keys were not imported.
const ASIDE: &str = ".not-imported";

pub struct Start {
    pub plan: Plan,
    pub config: Config,
    pub found: Found,
    /// The path of the append-only files, unless they belong to another instance.
    pub append_only: Option<PathBuf>,
    pub pid_file: Arc<PidFile>,
}

impl Start {
    /// Called in a fiber, when the node holds the lock of its directory. If the node stops
    /// meanwhile, it admits no client to the keys.
    ///
    /// # Errors
    /// Why the node must not serve.
    pub fn load(mut self, node: &NodeApi, lifecycle: &Lifecycle) -> Result<(), String> {
        offload(|| self.pid_file.write());
        let ledger =
            offload(|| Ledger::read(&self.plan.node_directory())).map_err(|error| error.to_string())?;
        if ledger.is_some() {
            self.check_kept_password(node)?;
        }
        let mut ledger = ledger.unwrap_or_default();
        let has_keys = node.databases().iter().any(|counts| counts.keys > 0);
        let source = self.source_of(self.found.next_step(&ledger, has_keys))?;
        self.declare(node, &mut ledger)?;
        lifecycle.declares_users.store(self.plan.declares_users(), Ordering::Relaxed);
        lifecycle.lacks_append_only.store(!self.plan.is_append_only, Ordering::Relaxed);
        lifecycle.databases.store(self.plan.databases, Ordering::Relaxed);
        let mut passed_over = Vec::new();
        if let Some(source) = source {
            // The keys of the node stay valid until the files are known to be readable.
            ledger.is_importing |= !has_keys;
            self.record(&ledger)?;
            lifecycle.admit();
            tracing::info!(target: "kvserver::redis_server::load", file = %self.name(source), "importing");
            let keys = self.open(source)?;
            passed_over = self.passed_over(source, &keys, &ledger)?;
            ledger.is_importing = true;
            self.record(&ledger)?;
            self.import(node, keys).map_err(|problem| format!("{}: {problem}", self.name(source)))?;
        }
        self.check_databases(node)?;
        offload(|| self.found.check_unchanged())?;
        // Redis may start as soon as the port is closed, so no file changes after the last save.
        let last_save = lifecycle.last_save.lock();
        if last_save.is_some() {
            return Ok(());
        }
        for path in &passed_over {
            offload(|| move_aside(path))?;
        }
        self.found.dump.take_if(|_| passed_over.contains(&self.plan.rdb_file()));
        self.adopt_files(ledger)?;
        if let Err(error) = offload(|| self.write_conf()) {
            tracing::warn!(target: "kvserver::redis_server::load", %error, "cannot write {CONF_NAME}");
        }
        lifecycle.demands_save.fetch_or(self.plan.saves_at_signal(), Ordering::SeqCst);
        lifecycle.serve();
        tracing::info!(target: "kvserver::redis_server::load", "Ready to accept connections");
        process::report_ready();
        Ok(())
    }

    /// Refuses keys in a database that no client could select.
    fn check_databases(&self, node: &NodeApi) -> Result<(), String> {
        let count = usize::from(self.config.settings.databases);
        match node.databases().iter().rposition(|counts| counts.keys > 0) {
            Some(last) if last >= count => {
                Err(format!("database {last} has keys, but databases is {count}: raise it to {}", last + 1))
            }
            _ => Ok(()),
        }
    }

    /// Refuses a start without the password of the last one, unless the stored users keep the store
    /// closed or an order has opened it.
    fn check_kept_password(&self, node: &NodeApi) -> Result<(), String> {
        let users = node.auth().known_users();
        let default = users.default_user();
        if !default.is_open() || !default.follows_conf() || self.plan.users.contains_key(DEFAULT) {
            return Ok(());
        }
        let former = offload(|| std::fs::read_to_string(self.plan.home.join(CONF_NAME))).unwrap_or_default();
        if former.lines().any(|line| line.starts_with("password=") || line.starts_with("password_file=")) {
            return Err(
                "the last start had requirepass, and this one has none. Put it back, or open the store with \
                --user 'default on nopass ~* &* +@all'"
                    .to_owned(),
            );
        }
        Ok(())
    }

    /// Returns the files that a step imports, or the message of its refusal.
    fn source_of(&self, step: Step) -> Result<Option<Source>, String> {
        let directory = self.plan.node_directory();
        let directory = directory.display();
        match step {
            Step::Serve => Ok(None),
            Step::Import(source) => Ok(Some(source)),
            Step::RefuseTwoTruths(source) => Err(format!(
                "another program has written {file}, and {directory} has keys, too. Move one of them away: without \
                 {file} the node keeps its keys, and without {directory} it imports those of Redis",
                file = self.name(source)
            )),
            Step::RefusePart => Err(format!(
                "the import of {} was interrupted, and the file is gone. Put it back, or remove {directory} to \
                 start without keys",
                self.name(if self.plan.is_append_only { Source::AppendOnly } else { Source::Rdb })
            )),
            Step::RefuseStaleLog => Err(format!(
                "the directory has {}, which Redis has never loaded. Move the one that you do not want away",
                offload(|| Candidates::new(
                    &self.plan.rdb_file(),
                    &self.files().expect("the survey has found them")
                ))
            )),
        }
    }

    fn files(&self) -> Option<AppendOnly> {
        self.append_only.as_deref().map(AppendOnly::at)
    }

    fn name(&self, source: Source) -> String {
        match self.files().filter(|_| source == Source::AppendOnly) {
            Some(files) => files.shown(),
            None => self.plan.rdb_file().display().to_string(),
        }
    }

    /// Returns the files that the node would later replace, although `keys` may lack theirs.
    ///
    /// # Errors
    /// The RDB file is newer than the append-only files, and has other keys.
    fn passed_over(&self, source: Source, keys: &File, ledger: &Ledger) -> Result<Vec<PathBuf>, String> {
        let Some(files) = self.files().filter(|_| source == Source::AppendOnly) else {
            return Ok(Vec::new());
        };
        let mut paths = offload(|| files.unlisted()).map_err(|error| error.to_string())?;
        if self.found.dump.is_none_or(|dump| ledger.dumps.contains(&dump)) {
            return Ok(paths);
        }
        let rdb = self.plan.rdb_file();
        let keys = keys.try_clone().map_err(|error| error.to_string())?;
        on_thread(move || {
            let both = Candidates::new(&rdb, &files);
            match both.have_same_keys(&keys) {
                true => {}
                false if both.is_rdb_newer() => {
                    return Err(format!("{both} have different keys. {}", found::choice(&rdb)));
                }
                false => paths.push(rdb),
            }
            Ok(paths)
        })
    }

    /// Records that the node has the keys of all files, and guards the append-only files. With
    /// `appendonly no` it removes those of an earlier start: nothing would keep them up to date.
    fn adopt_files(&self, mut ledger: Ledger) -> Result<(), String> {
        let failed = |error: io::Error| format!("cannot change the append-only files: {error}");
        let had_files = ledger.append_only.is_some() || !ledger.bases.is_empty();
        if let Some(files) = self.files().filter(|_| had_files && !self.plan.is_append_only) {
            offload(|| files.remove()).map_err(failed)?;
        }
        ledger.is_importing = false;
        ledger.is_stopped = false;
        ledger.dumps = BTreeSet::from_iter(self.found.dump);
        ledger.append_only = self.append_only.clone().filter(|_| self.plan.is_append_only);
        ledger.bases.clone_from(&self.found.checksums);
        ledger.format = self.found.format;
        self.record(&ledger)?;
        let Some(files) = self.files().filter(|_| self.plan.is_append_only) else { return Ok(()) };
        offload(|| files.guard(self.config.settings.rdb_format)).map_err(failed)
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
        let own_limit = ("maxmemory", node.memory().own_limit().cast_signed());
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
        if !self.plan.users.contains_key(DEFAULT) {
            let password = node.auth().conf_password();
            let now = unix_time();
            let reset = |users: &Directory| match password.reveal() {
                // `requirepass` counts, also if `ACL SETUSER` has given `default` another password.
                Some(password) => {
                    users.unlock(now)?.configure(&hash(password.as_bytes()), None, true, now).map(Some)
                }
                // A missing line does not open the store.
                None => users.default_user().is_open().then(|| users.unlock(now)).transpose(),
            };
            if was_default_declared || self.plan.has_password() {
                record::change(run, &Password::default(), None, |users| Ok((reset(users)?, ())))?;
            }
        }
        if gone.is_empty() && self.plan.users.is_empty() {
            return Ok(());
        }
        let edit = |users: &_| {
            let (users, _) = self.plan.with_users(users, unix_time())?.remove(&gone, unix_time())?;
            Ok((Some(users), ()))
        };
        record::change(run, &Password::default(), None, edit).map(drop)
    }

    /// Returns an RDB file with the keys of `source`.
    fn open(&self, source: Source) -> Result<File, String> {
        let rdb = self.plan.rdb_file();
        let Some(files) = self.files().filter(|_| source == Source::AppendOnly) else {
            return offload(|| File::open(&rdb)).map_err(|error| format!("{}: {error}", rdb.display()));
        };
        let rules = Rules {
            renames: self.config.settings.rename_commands.clone(),
            refuses_torn_tail: self.plan.refuses_torn_tail,
            damaged_tail_bytes: Some(self.plan.damaged_tail_bytes),
            skips_others: false,
        };
        let directory = self.plan.node_directory();
        on_thread(move || {
            let keys = tempfile::tempfile_in(&directory);
            let keys = keys.map_err(|error| format!("cannot write in {}: {error}", directory.display()))?;
            let warnings = append_only::replay(append_only::open(&files)?, rules, &keys).map_err(explain)?;
            warnings
                .iter()
                .for_each(|warning| tracing::warn!(target: "kvserver::redis_server::load", "{warning}"));
            Ok(keys)
        })
    }

    /// Replaces the keys and the functions of the node by those of an RDB file.
    fn import(&self, node: &NodeApi, keys: File) -> Result<(), String> {
        for words in [&["FLUSHALL"][..], &["FUNCTION", "FLUSH"]] {
            let call = Call { database: 0, words: words.iter().map(|word| Bytes::from(*word)).collect() };
            match node.run_one(Program::Single(call), deadline()) {
                Ok(Reply::Error(error)) => return Err(format!("{} has failed: {error:?}", words[0])),
                result => result.map_err(|error| format!("{} has failed: {error}", words[0]))?,
            };
        }
        // A cache is always full. As Redis does, the node loads all keys and evicts afterwards.
        let setting = |name| self.plan.settings.get(name).copied().filter(|value| *value > 0);
        let cache_bytes = setting(POLICY_SETTING).and(setting(MEMORY_SETTING));
        let set_limit = |bytes| {
            let result = node.keep_settings(&[(MEMORY_SETTING, bytes)], deadline());
            result.map_err(|error| format!("cannot apply maxmemory: {error}"))
        };
        cache_bytes.map_or(Ok(()), |bytes| set_limit(bytes.max(LOADING_LIMIT_BYTES)))?;
        let config = self.config.clone();
        let loaded = on_thread(move || import_through_peer_port(&config, &keys))?;
        if let Some(limit) = cache_bytes {
            let needed: u64 = node.databases().iter().map(|counts| counts.memory_bytes()).sum();
            if needed > limit.cast_unsigned() {
                tracing::warn!(
                    target: "kvserver::redis_server::load",
                    "the keys need {needed} bytes, and maxmemory is {limit}: maxmemory-policy applies"
                );
            }
            set_limit(limit)?;
        }
        loaded
            .notes
            .iter()
            .for_each(|warning| tracing::warn!(target: "kvserver::redis_server::load", "{warning}"));
        let expired: u64 = loaded.left_out.values().sum();
        tracing::info!(
            target: "kvserver::redis_server::load",
            keys = loaded.keys,
            expired,
            "DB loaded from disk"
        );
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
        kv_process::durable::replace(&path, &text)
    }
}

/// Gives a file a name that is free, and that no server loads or replaces.
fn move_aside(path: &Path) -> Result<(), String> {
    let named = |number: u64| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!("{ASIDE}-{number}"));
        PathBuf::from(name)
    };
    let aside = (1..u64::MAX).map(named).find(|it| it.symlink_metadata().is_err()).expect("a name is free");
    std::fs::rename(path, &aside)
        .map_err(|error| format!("cannot move {} aside: {error}", path.display()))?;
    tracing::warn!(
        target: "kvserver::redis_server::load",
        "{} was not imported, and may have other keys. It is now {}",
        path.display(),
        aside.display()
    );
    Ok(())
}

/// Runs `work` on a new thread. One of the blocking pool would hold up a node that stops meanwhile.
fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, result) = channel::bounded(1);
    let thread = std::thread::Builder::new().name("kv-import".to_owned()).stack_size(STACK_BYTES);
    thread
        .spawn(move || drop(sender.try_send(work())))
        .map_err(|error| format!("cannot start the import: {error}"))?;
    result.recv().map_err(|_| "the import has ended without a result")?
}

/// Called on a plain thread.
fn import_through_peer_port(config: &Config, file: &File) -> Result<Loaded, String> {
    let connect = || {
        let own = config.member(0).expect("the plan has node 0");
        let tls = config.client_tls().map_err(io::Error::other)?;
        let secret = Credentials::Secret(config.settings.read_cluster_secret()?);
        let runtime = kv_process::runtime::start_for_clerk()?;
        RuntimeClerk::new(runtime, look_up(&own.rpc)?, ClerkConfig::default(), tls, secret)
    };
    let clerk = connect().map_err(|error| format!("cannot start the import: {error}"))?;
    import_rdb(&clerk, file, Policy::at_start())
        .map_err(explain)?
        .ok_or_else(|| "it has commands: name it in appendfilename, and set appendonly yes".to_owned())
}

/// Returns the text of an error with the advice for `redis-server` in place of that for `kvctl`.
fn explain(error: LoadError) -> String {
    match error {
        LoadError::Unfit { keys, has_long_values } => {
            let limit = if has_long_values {
                " proto-max-bulk-len raises the limit of values to at most 31mb."
            } else {
                ""
            };
            format!(
                "nothing is written, because the cluster cannot hold {keys}.{limit} To leave such keys out, move \
                 the RDB file and any append-only files away, start again, and run \
                 `kvctl -f {CONF_NAME} import --skip-others PATH`"
            )
        }
        LoadError::OutOfMemory(problem) => format!(
            "{}. Raise maxmemory above what the keys need, or set a maxmemory-policy that evicts keys",
            problem.trim_end_matches('.')
        ),
        LoadError::Interrupted { cause, .. } => explain(*cause),
        LoadError::Other(problem) => problem,
    }
}

fn deadline() -> Instant {
    time::now() + TIMEOUT
}
