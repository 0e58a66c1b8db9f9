//! `RdbFile`: writes the keys of a node to the file of `rdb_file`, for `SAVE`, `BGSAVE`, the save
//! points and a graceful shutdown.
//!
//! ```text
//!   pinned state ──► NAME.part ──► checksum into the ledger ──► renamed to NAME ──► LASTSAVE advances
//! ```
//!
//! The node never reads the file: its data is in its log and its snapshots.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, offload, time};
use kv_store::keyspace::Pin;
use kv_store::rdb::Report;
use kv_store::replication::write_snapshot;

use crate::conf::redis_values::SavePoints;
use crate::conf::{Config, Settings};
use crate::date::unix_time;
use crate::durable::NewFile;
use crate::forward::barrier::ReadBarrier;
use crate::group::Group;
use crate::lifecycle::Lifecycle;
use crate::runtime::spawn_for;
use crate::storage::directory;
use crate::storage::ledger::{self, Ledger};

/// Pause between two looks at the save points.
const PERIOD: Duration = Duration::from_secs(1);

/// After a failure, the save points rest for so long.
const RETRY: Duration = Duration::from_secs(30);

/// Pause between two looks at a save that another one waits for.
const POLL: Duration = Duration::from_millis(10);

/// Bytes that are written at a time.
const WRITE_BYTES: usize = 1 << 20;

pub(crate) struct RdbFile {
    path: PathBuf,
    config: Arc<Config>,
    group: Arc<Group>,
    barrier: Arc<ReadBarrier>,
    lifecycle: Arc<Lifecycle>,
    /// Those of `rdb_save`, until `CONFIG SET` changes them.
    pub(crate) save_points: Spin<SavePoints>,
    status: Spin<SaveStatus>,
}

/// What `LASTSAVE` and `INFO persistence` show.
#[derive(Clone, Copy)]
pub(crate) struct SaveStatus {
    pub(crate) is_saving: bool,
    pub(crate) has_failed: bool,
    pub(crate) saves: u64,
    /// Seconds since 1970 of the last save, or of the start.
    pub(crate) saved_at: u64,
    /// The revision in the file. `None` before the first save of this process.
    revision: Option<u64>,
    saved: Instant,
}

/// The right to write the file. There is one at a time.
pub(crate) struct Save(Arc<RdbFile>);

impl RdbFile {
    /// `None` without the key `rdb_file`.
    pub(crate) fn new(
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
                has_failed: false,
                saves: 0,
                saved_at: unix_time().as_secs(),
                revision: None,
                saved: time::now(),
            }),
        }))
    }

    pub(crate) fn start(self: &Arc<Self>) {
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

    /// `None` while another save is in progress.
    pub(crate) fn try_begin(self: &Arc<Self>) -> Option<Save> {
        let was_saving = self.status.lock(|status| std::mem::replace(&mut status.is_saving, true));
        (!was_saving).then(|| Save(Arc::clone(self)))
    }

    /// Writes the file before the node stops, unless it has all changes. Without `is_demanded` and
    /// without save points, only a file that exists is written: Redis would load its old keys.
    ///
    /// # Errors
    /// As [`Save::run`].
    pub(crate) fn save_for_stop(self: &Arc<Self>, is_demanded: bool) -> Result<(), String> {
        let save = loop {
            match self.try_begin() {
                Some(save) => break save,
                None => time::sleep(POLL),
            }
        };
        let exists = offload(|| self.path.exists());
        let is_wanted = is_demanded || exists || self.save_points.lock(|points| !points.is_empty());
        let is_current = exists && self.status().revision.is_some() && self.changes() == 0;
        if !is_wanted || is_current || self.lifecycle.is_loading() { Ok(()) } else { save.run() }
    }

    fn follow_save_points(self: &Arc<Self>) {
        while !self.group.is_stopping() {
            let age = time::now().saturating_duration_since(self.status().saved);
            let changes = self.changes();
            let is_due =
                !self.lifecycle.is_loading() && self.save_points.lock(|points| points.is_due(age, changes));
            let save = if is_due { self.try_begin() } else { None };
            match save.map(Save::run) {
                Some(Err(_)) => self.group.stop.sleep(RETRY),
                Some(Ok(())) | None => self.group.stop.tick(PERIOD),
            }
        }
    }

    /// Returns the revision in the new file.
    fn save(&self) -> Result<u64, String> {
        let settings = &self.config.settings;
        let pin = self.barrier.state_now(time::now() + settings.request_timeout_ms);
        let pin = pin.map_err(|error| error.to_string())?;
        let directory = directory::path(&settings.data, self.group.id());
        let report = offload(|| write(&pin, &self.path, settings, &directory));
        let report = report.map_err(|error| error.to_string())?;
        report.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        tracing::info!(file = %self.path.display(), keys = report.keys, loaders = report.loaders(), "DB saved on disk");
        Ok(pin.revision())
    }
}

impl Save {
    /// Writes every write that was acknowledged before the call.
    ///
    /// # Errors
    /// Why there is no new file. The old one stays.
    pub(crate) fn run(self) -> Result<(), String> {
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
        result.map(drop).inspect_err(|problem| tracing::error!(%file, problem, "cannot write the RDB file"))
    }

    /// Does the same on a fiber of its own. The log and `INFO` have the result.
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
fn write(pin: &Pin, path: &Path, settings: &Settings, directory: &Path) -> io::Result<Report> {
    let ledger = Ledger::read(directory)?;
    if ledger.as_ref().is_some_and(|ledger| ledger.is_importing) {
        return Err(io::Error::other("its import is not complete: start redis-server to complete it"));
    }
    let new = NewFile::to_replace(path)?;
    let mut out = BufWriter::with_capacity(WRITE_BYTES, new.file());
    let report = write_snapshot(pin, &mut out, settings.rdb_format, true)?;
    out.flush()?;
    drop(out);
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
        return Err(io::Error::other(
            "another program has written it, and it may have newer keys: move it away",
        ));
    }
    let checksum = ledger::checksum(new.file())?;
    ledger.dumps.insert(checksum);
    ledger.write(directory)?;
    new.replace(path)?;
    ledger.dumps = BTreeSet::from([checksum]);
    ledger.write(directory).map(|()| report)
}
