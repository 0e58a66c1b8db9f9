//! `RdbFile`: writes the keys of a node to the file of `rdb_file`, for `SAVE`, `BGSAVE`, the save
//! points and a graceful shutdown.
//!
//! ```text
//!   pinned state ──► NAME.part ──► checksum into the ledger ──► renamed to NAME ──► LASTSAVE advances
//! ```
//!
//! With `appendonly yes`, Redis ignores that file. A stop then also writes the keys as the base of
//! the [append-only files](AppendOnly).
//!
//! A single `redis-server` stops in this order, so Redis can start as soon as the port is closed:
//!
//! ```text
//!   holds all writes ──► last save ──► closes the port ──► exits, which ends `SHUTDOWN`
//!                            └─ fails after `SHUTDOWN` ──► guards the files, releases the writes
//! ```
//!
//! The node never reads the file: its data is in its log and its snapshots.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, offload, time};
use kv_config::Config;
use kv_config::redis_values::SavePoints;
use kv_node::for_redis::write_snapshot;
use kv_node::forward::barrier::ReadBarrier;
use kv_node::group::Group;
use kv_node::storage::append_only::AppendOnly;
use kv_node::storage::directory;
use kv_node::storage::ledger::{self, Ledger};
use kv_process::durable::NewFile;
use kv_process::runtime::date::unix_time;
use kv_process::runtime::spawn_for;
use kv_store::keyspace::Pin;
use kv_values::rdb::{Report, Target};

use crate::resp::lifecycle::Lifecycle;

/// Pause between two looks at the save points.
const PERIOD: Duration = Duration::from_secs(1);

/// How long the save points are suspended after a failure.
const RETRY: Duration = Duration::from_secs(30);

/// Pause between two looks at a save that another one waits for.
const POLL: Duration = Duration::from_millis(10);

/// Bytes that are written at a time.
const WRITE_BYTES: usize = 1 << 20;

const FOREIGN: &str = "another program has written it, and it may have newer keys: move it away";

pub struct RdbFile {
    path: PathBuf,
    config: Arc<Config>,
    group: Arc<Group>,
    barrier: Arc<ReadBarrier>,
    lifecycle: Arc<Lifecycle>,
    /// The save points of `rdb_save`, until `CONFIG SET` changes them.
    pub(crate) save_points: Spin<SavePoints>,
    status: Spin<SaveStatus>,
}

/// What `LASTSAVE` and `INFO persistence` show.
#[derive(Clone, Copy)]
pub(crate) struct SaveStatus {
    pub(crate) is_saving: bool,
    /// The last save is over.
    is_final: bool,
    pub(crate) has_failed: bool,
    pub(crate) saves: u64,
    /// Seconds since 1970 of the last save, or of the start.
    pub(crate) saved_at: u64,
    /// The revision in the file. `None` before the first save of this process.
    revision: Option<u64>,
    /// The revision in the append-only files. `None` before this process has written them.
    base_revision: Option<u64>,
    saved: Instant,
}

/// Whether a stop writes the RDB file. As in Redis, the append-only files get all writes anyway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Saving {
    /// `SHUTDOWN SAVE`
    Always,
    /// With save points or `appendonly yes`, or if a persistent node has the file: Redis would load
    /// its old keys.
    IfUsed,
    /// `SHUTDOWN NOSAVE`
    Never,
}

/// Why the files are saved for a stop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// `SHUTDOWN`. If the save fails, the node goes on.
    Command,
    /// `SHUTDOWN FORCE`
    ForcedCommand,
    /// The node stops, for whichever reason.
    End,
}

/// The right to write the file. There is one at a time.
pub(crate) struct Save(Arc<RdbFile>);

impl RdbFile {
    /// `None` without the key `rdb_file`.
    pub fn new(
        config: &Arc<Config>,
        group: &Arc<Group>,
        barrier: &Arc<ReadBarrier>,
        lifecycle: &Arc<Lifecycle>,
    ) -> Option<Arc<RdbFile>> {
        Some(Arc::new(RdbFile {
            path: config.settings.rdb_file.clone()?,
            config: Arc::clone(config),
            group: Arc::clone(group),
            barrier: Arc::clone(barrier),
            lifecycle: Arc::clone(lifecycle),
            save_points: Spin::new(config.settings.rdb_save.clone()),
            status: Spin::new(SaveStatus {
                is_saving: false,
                is_final: false,
                has_failed: false,
                saves: 0,
                saved_at: unix_time().as_secs(),
                revision: None,
                base_revision: None,
                saved: time::now(),
            }),
        }))
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "save-points", Self::follow_save_points);
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn status(&self) -> SaveStatus {
        self.status.lock(|status| *status)
    }

    /// Counts the log entries that the file may lack.
    pub(crate) fn changes(&self) -> u64 {
        self.group.store.summary().revision.saturating_sub(self.status().revision.unwrap_or(0))
    }

    /// `None` while another save is in progress, and after the last one.
    pub(crate) fn try_begin(self: &Arc<Self>) -> Option<Save> {
        let is_taken = self.status.lock(|it| it.is_final || std::mem::replace(&mut it.is_saving, true));
        (!is_taken).then(|| Save(Arc::clone(self)))
    }

    /// Waits for the save that is in progress. `None` after the last one.
    fn begin(self: &Arc<Self>) -> Option<Save> {
        loop {
            match self.try_begin() {
                None if !self.status().is_final => time::sleep(POLL),
                save => return save,
            }
        }
    }

    /// Replaces the file after `FLUSHALL` if there are save points, as Redis does. The log and
    /// `INFO` report a failure.
    pub(crate) fn save_after_flush(self: &Arc<Self>) {
        if self.save_points.lock(|points| !points.is_empty()) {
            drop(self.begin().map(Save::run));
        }
    }

    /// Whether the node runs as `redis-server` without other members. Only such a node holds the
    /// writes for its last save: a cluster goes on.
    pub fn is_alone(&self) -> bool {
        let replica = self.group.replica.get();
        self.lifecycle.is_redis_server && replica.is_none_or(|it| it.members().members().len() == 1)
    }

    /// Writes the files that Redis would load, unless they have all changes. After the last save,
    /// it only returns the result of that save.
    ///
    /// # Errors
    /// Why one of the files may lack writes.
    pub fn save_for_stop(self: &Arc<Self>, saving: Saving, occasion: Occasion) -> Result<(), String> {
        let mut last_save = self.lifecycle.last_save.lock();
        if let Some(result) = &*last_save {
            return result.clone();
        }
        let save = self.begin().expect("only the last save is final, and it sets `last_save`");
        let is_alone = self.is_alone();
        let result = self.write_files(&save, saving, is_alone);
        if let Err(problem) = &result
            && occasion == Occasion::Command
        {
            tracing::error!(target: "kvserver::rdb_file", problem, "SHUTDOWN is refused");
            self.cancel_stop();
        } else if is_alone || occasion == Occasion::End {
            self.status.lock(|status| status.is_final = true);
            *last_save = Some(result.clone());
        }
        result
    }

    fn write_files(&self, save: &Save, saving: Saving, is_alone: bool) -> Result<(), String> {
        let ledger = self.ledger()?;
        let append_only = ledger.as_ref().and_then(|ledger| ledger.append_only.as_deref());
        let append_only = append_only.filter(|_| self.lifecycle.is_redis_server).map(AppendOnly::at);
        let is_used = append_only.is_some()
            || self.save_points.lock(|points| !points.is_empty())
            || (!self.config.settings.is_transient && offload(|| self.path.exists()));
        let writes_rdb = saving == Saving::Always || (saving == Saving::IfUsed && is_used);
        if !writes_rdb && append_only.is_none() {
            return Ok(());
        } else if self.lifecycle.is_loading() {
            return match ledger.is_none_or(|ledger| ledger.is_importing || ledger.is_stopped) {
                true => Ok(()),
                false => {
                    Err("the node had not loaded its log yet. Start it again, and stop it when it is ready"
                        .to_owned())
                }
            };
        }
        if is_alone {
            // A script may use its whole time, and its write needs more.
            let deadline = time::now() + self.config.settings.request_timeout_ms * 2;
            self.group
                .hold_writes(deadline)
                .map_err(|error| format!("writes are still in flight: {error}"))?;
        }
        let saved = if writes_rdb && !self.is_current() { save.write() } else { Ok(()) };
        let is_saved = writes_rdb && saved.is_ok();
        let appended = append_only.map_or(Ok(()), |files| self.save_base(&files, is_saved));
        saved.and(appended)?;
        if is_saved && is_alone { self.record_stop() } else { Ok(()) }
    }

    /// Guards the append-only files again, and releases the writes.
    fn cancel_stop(&self) {
        let has_saved = self.status.lock(|status| status.base_revision.take()).is_some();
        let path = self.ledger().ok().flatten().and_then(|ledger| ledger.append_only).filter(|_| has_saved);
        if let Some(files) = path.as_deref().map(AppendOnly::at)
            && let Err(error) = offload(|| files.guard(self.config.settings.rdb_format))
        {
            tracing::error!(
                target: "kvserver::rdb_file",
                %files,
                %error,
                "cannot keep Redis from loading old append-only files"
            );
        }
        self.group.release_writes();
    }

    /// Records that the RDB file has all keys, and that the node takes no more writes. A stop
    /// while the next start still loads then has nothing to save.
    ///
    /// # Errors
    /// The ledger cannot be written.
    fn record_stop(&self) -> Result<(), String> {
        let Some(ledger) = self.ledger()? else { return Ok(()) };
        offload(|| Ledger { is_stopped: true, ..ledger }.write(&self.directory()))
            .map_err(|error| error.to_string())
    }

    /// Whether the file is the last one that this process has written, and has all changes.
    fn is_current(&self) -> bool {
        let is_own =
            |checksum| self.ledger().is_ok_and(|ledger| ledger.is_none_or(|it| it.dumps.contains(&checksum)));
        self.status().revision.is_some()
            && self.changes() == 0
            && offload(|| ledger::checksum_of(&self.path)).is_ok_and(|checksum| checksum.is_some_and(is_own))
    }

    /// Writes the append-only files. With `is_saved`, the RDB file is one of this process.
    fn save_base(&self, files: &AppendOnly, is_saved: bool) -> Result<(), String> {
        let pin = self.pin()?;
        let revision = Some(pin.revision());
        let status = self.status();
        if status.base_revision == revision {
            return Ok(());
        }
        let same = (is_saved && status.revision == revision).then_some(&*self.path);
        let target = self.config.settings.rdb_format;
        let base = offload(|| write_base(&pin, same, files, target, &self.directory()));
        let base = base.map_err(|error| format!("{files}: {error}"));
        let base = base.inspect_err(
            |problem| tracing::error!(target: "kvserver::rdb_file", problem, "cannot write the RDB file"),
        )?;
        tracing::info!(
            target: "kvserver::rdb_file",
            file = %base.display(),
            "append-only base saved on disk"
        );
        self.status.lock(|status| status.base_revision = revision);
        Ok(())
    }

    /// The directory of the node.
    fn directory(&self) -> PathBuf {
        directory::path(&self.config.settings.data, self.group.id())
    }

    fn ledger(&self) -> Result<Option<Ledger>, String> {
        offload(|| Ledger::read(&self.directory())).map_err(|error| error.to_string())
    }

    fn pin(&self) -> Result<Pin, String> {
        let deadline = time::now() + self.config.settings.request_timeout_ms;
        self.barrier.await_state(deadline).map_err(|error| error.to_string())
    }

    fn follow_save_points(self: &Arc<Self>) {
        while !self.group.is_stopping() {
            let age = time::now().saturating_duration_since(self.status().saved);
            let changes = self.changes();
            // A script or a client of the peer port may have flushed all keys.
            let is_flushed =
                self.group.store.cleared_at.load(Ordering::Relaxed) > self.status().revision.unwrap_or(0);
            let is_due = !self.lifecycle.is_loading()
                && self
                    .save_points
                    .lock(|points| points.is_due(age, changes) || (is_flushed && !points.is_empty()));
            let save = if is_due { self.try_begin() } else { None };
            match save.map(Save::run) {
                Some(Err(_)) => self.group.stop.sleep(RETRY),
                Some(Ok(())) | None => self.group.stop.tick(PERIOD),
            }
        }
    }

    /// Returns the revision in the new file.
    fn save(&self) -> Result<u64, String> {
        let pin = self.pin()?;
        let report = offload(|| write(&pin, &self.path, self.config.settings.rdb_format, &self.directory()));
        let report = report.map_err(|error| error.to_string())?;
        report
            .warnings()
            .iter()
            .for_each(|warning| tracing::warn!(target: "kvserver::rdb_file", "{warning}"));
        tracing::info!(
            target: "kvserver::rdb_file",
            file = %self.path.display(),
            keys = report.keys,
            loaders = report.loaders(),
            "DB saved on disk"
        );
        Ok(pin.revision())
    }
}

impl Save {
    /// Writes every write that was acknowledged before the call.
    ///
    /// # Errors
    /// Why there is no new file. The old one stays.
    pub(crate) fn run(self) -> Result<(), String> {
        self.write()
    }

    fn write(&self) -> Result<(), String> {
        let result = self.0.save();
        self.0.status.lock(|status| {
            status.has_failed = result.is_err();
            if let Ok(revision) = result {
                status.saves += 1;
                status.saved_at = unix_time().as_secs();
                status.revision = Some(revision);
                status.saved = time::now();
            }
        });
        let file = self.0.path.display();
        result.map(drop).inspect_err(|problem| tracing::error!(target: "kvserver::rdb_file", %file, problem, "cannot write the RDB file"))
    }

    /// Does what [`Save::run`] does, on a fiber of its own. The log and `INFO` have the result.
    pub(crate) fn spawn(self) {
        FiberBuilder::new().name("bgsave").spawn(move || drop(self.run())).detach();
    }
}

impl Drop for Save {
    fn drop(&mut self) {
        self.0.status.lock(|status| status.is_saving = false);
    }
}

/// Called on a thread that may wait for the disk. `directory` is that of the node.
fn write(pin: &Pin, path: &Path, target: Target, directory: &Path) -> io::Result<Report> {
    let ledger = Ledger::read(directory)?;
    if ledger.as_ref().is_some_and(|ledger| ledger.is_importing) {
        return Err(io::Error::other("its import is not complete: start redis-server to complete it"));
    }
    let new = NewFile::to_replace(path)?;
    let report = write_keys(pin, &new, target)?;
    let old = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        old => Some(old?),
    };
    if let Some(old) = &old {
        // A backup job may run as another user.
        new.file().set_permissions(old.metadata()?.permissions())?;
    }
    let Some(mut ledger) = ledger else { return new.replace(path).map(|()| report) };
    if old.as_ref().map(ledger::checksum).transpose()?.is_some_and(|old| !ledger.dumps.contains(&old)) {
        return Err(io::Error::other(FOREIGN));
    }
    let checksum = ledger::checksum(new.file())?;
    ledger.dumps.insert(checksum);
    ledger.write(directory)?;
    // A Redis in the same directory may save while this file goes to the disk.
    new.file().sync_all()?;
    if path.metadata().ok().map(|it| it.ino())
        != old.as_ref().map(File::metadata).transpose()?.map(|it| it.ino())
    {
        return Err(io::Error::other(FOREIGN));
    }
    new.replace(path)?;
    ledger.dumps = BTreeSet::from([checksum]);
    ledger.write(directory).map(|()| report)
}

/// Replaces the append-only files by one base, and returns its path. `same` is an RDB file with the
/// keys of `pin`. Called on a thread that may wait for the disk.
fn write_base(
    pin: &Pin,
    same: Option<&Path>,
    files: &AppendOnly,
    target: Target,
    directory: &Path,
) -> io::Result<PathBuf> {
    let mut ledger = Ledger::read(directory)?.unwrap_or_default();
    files.check_unused()?;
    if let Some((file, _)) = files.checksums()?.iter().find(|(_, checksum)| !ledger.bases.contains(checksum))
    {
        let file = file.display();
        return Err(io::Error::other(format!(
            "another program has written {file}, and it may have newer keys: move it away"
        )));
    }
    let base = files.prepare_base(target)?;
    let new = NewFile::to_replace(&base)?;
    match same {
        Some(path) => _ = io::copy(&mut File::open(path)?, &mut new.file())?,
        None => _ = write_keys(pin, &new, target)?,
    }
    let checksum = ledger::checksum(new.file())?;
    ledger.bases.insert(checksum);
    ledger.write(directory)?;
    new.replace(&base)?;
    files.commit(&base)?;
    ledger.bases = BTreeSet::from([checksum]);
    ledger.write(directory).map(|()| base)
}

/// Writes the keys and functions of `pin` in the RDB format.
///
/// # Errors
/// Errors of the file system.
fn write_keys(pin: &Pin, new: &NewFile, target: Target) -> io::Result<Report> {
    let mut out = BufWriter::with_capacity(WRITE_BYTES, new.file());
    let report = write_snapshot(pin, &mut out, target, true)?;
    out.flush().map(|()| report)
}
