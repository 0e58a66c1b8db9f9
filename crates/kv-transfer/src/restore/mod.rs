//! `kvctl restore`: writes a backup, or the state of an archive at a moment, into a cluster.
//!
//! ```text
//!   backup file ─────────────────────────────┐
//!   archive ──► a temporary file per shard ──┴─► Preflight ──► users ──► Loader ──► settings
//! ```

pub mod selection;
mod settings;

use std::collections::HashSet;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Read as _, Seek as _};
use std::path::Path;

use bytes::Bytes;
use clap::Args;
use kv_archive::bucket::BucketError;
use kv_client::Clerk;
use kv_protocol::slots::{Slots, slot};
use kv_protocol::wire::Extent;
use kv_store::acl::Directory;
use kv_store::keyspace::Totals;
use kv_store::keyspace::reserved::{self, FUNCTION, SETTING};
use kv_values::value::Value;

use crate::backup::{self, Record, Records};
use crate::files;
use crate::load::{Expiry, LoadFlags, Loaded, Policy, Preflight, Size, Skip};
use crate::progress::Progress;
use crate::users::{self, Access, Present, UserFlags};
use selection::{Found, Selection};
use settings::Settings;

/// Bytes that are read from a file at a time.
const READ_BYTES: usize = 1 << 20;

const DIFFERENT_KEYS: &str = "--prefix or --database restores such keys beside the new ones, --force replaces \
    the new ones, and --keep-existing accepts them";

const EXPIRED_KEYS: &str = "--resume-ttls restores keys and fields that have expired since";

/// What is done with the sources.
#[derive(Args, Clone, Default)]
pub struct Job {
    #[command(flatten)]
    pub selection: Selection,
    /// Also into a cluster that has keys. Those of the same name are replaced, and settings that
    /// could harm the cluster are left out with a warning
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub users: UserFlags,
    /// Leave out the settings of CONFIG SET. A cluster without keys gets them otherwise
    #[arg(long)]
    no_settings: bool,
    /// Leave out the keys that exceed the limits of the cluster, and restore the others
    #[arg(long)]
    skip_others: bool,
    /// Change nothing, and show what would be restored, left out and replaced
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub flags: LoadFlags,
}

/// A backup whose checksum is right.
pub struct Source {
    pub file: File,
    /// The slots whose keys count.
    pub slots: Slots,
    /// With `--resume-ttls`: the time of its state, in milliseconds since 1970.
    pub paused_ms: Option<u64>,
}

/// What a source has beside its keys, functions and scripts.
#[derive(Default)]
struct Rest {
    users: Option<Bytes>,
    settings: Settings,
}

impl Job {
    /// `has_keys` says that a whole source goes into a cluster that has keys.
    pub fn run(
        &self,
        clerk: &Clerk,
        access: &Access,
        sources: &[Source],
        has_keys: bool,
    ) -> Result<Loaded, String> {
        let mut preflight = Preflight::begin(clerk)?;
        let mut rest = self.check_keys(sources, &mut preflight)?;
        let has_own_keys = || has_keys && !self.is_unfinished(clerk, sources);
        let objections = rest.settings.check(clerk, has_own_keys, preflight.least_memory_bytes());
        let unwritten = |problem| format!("nothing is written, because {problem}");
        self.object(objections, "--no-settings leaves out all settings", &mut preflight)
            .map_err(unwritten)?;
        let users = self.plan_users(clerk, rest.users.as_ref(), &mut preflight).map_err(unwritten)?;
        access.lasting(clerk, users, self.dry_run, |clerk, users| {
            preflight.users(users);
            self.write(clerk, sources, preflight, &rest.settings)
        })
    }

    /// The second pass.
    fn write(
        &self,
        clerk: &Clerk,
        sources: &[Source],
        preflight: Preflight,
        settings: &Settings,
    ) -> Result<Loaded, String> {
        let now_ms = preflight.time_ms();
        let flags = self.flags.clone();
        let policy = Policy {
            replaces: self.force,
            skips_others: self.skip_others,
            is_dry: self.dry_run,
            accepts_changes: false,
            flags,
        };
        let mut loader = preflight.admit(clerk, policy)?;
        self.read(sources, "written", |source, record| match record {
            Record::Key { database, key, mut value, deadline } => {
                let (database, key) = self.selection.destination(database, key);
                if let (Some(paused_ms), Value::Collection(collection)) = (source.paused_ms, &mut value) {
                    collection.postpone(now_ms.saturating_sub(paused_ms));
                }
                Ok(loader.key(database.into(), key, Ok(value), source.expiry(deadline))?)
            }
            // `FUNCTION LOAD` has made the keys of functions.
            Record::Hidden { key, value }
                if [FUNCTION, SETTING].iter().all(|kind| reserved::name(kind, &key).is_none()) =>
            {
                Ok(loader.hidden(key, value)?)
            }
            _ => Ok(()),
        })?;
        let mut loaded = loader.finish()?;
        settings.write(clerk, self.dry_run, &mut loaded);
        if !self.flags.keep_existing {
            loaded.miss_different_keys(DIFFERENT_KEYS);
        }
        let has_expired = loaded.skipped(Skip::Expired) > 0 || loaded.trimmed.0 > 0;
        if has_expired && sources.iter().all(|source| source.paused_ms.is_none()) {
            loaded.notes.push(EXPIRED_KEYS.to_owned());
        }
        Ok(loaded)
    }

    /// The first pass.
    fn check_keys(&self, sources: &[Source], preflight: &mut Preflight) -> Result<Rest, String> {
        let selection = &self.selection;
        let mut rest = Rest::default();
        let mut found = Found::default();
        let mut live = Found::default();
        let mut missing = Slots::default();
        if selection.is_beside_keys() || (selection.slots.is_some() && !self.force) {
            preflight.keep_present_keys();
        }
        self.read(sources, "checked", |source, record| {
            match record {
                Record::Lacked(lacked) => {
                    missing = lacked.within(selection.slots.as_ref().unwrap_or(&lacked))
                }
                Record::Key { database, key, value, deadline } => {
                    selection.note(&mut found, database, &key);
                    if !matches!(source.expiry(deadline), Expiry::At(time_ms) if time_ms <= preflight.time_ms()) {
                        selection.note(&mut live, database, &key);
                    }
                    let (database, key) = selection.destination(database, key);
                    preflight.key(database.into(), &key, Ok(Size::of(&value)), source.expiry(deadline));
                }
                // A part of a larger buffer would keep all of it in memory.
                Record::Library(code) => preflight.library(Bytes::copy_from_slice(&code)),
                Record::Users(record) => rest.users = Some(record),
                Record::Hidden { .. } if self.no_settings => {}
                Record::Hidden { key, value } => rest.settings.add(&key, &value),
            }
            Ok(())
        })?;
        let lack = (!missing.is_empty()).then(|| format!("the backup is partial, and lacks slots {missing}"));
        selection.check(&found).map_err(|problem| match &lack {
            Some(lack) => format!("nothing is written, because {lack}, and {problem}"),
            None => format!("nothing is written, because {problem}"),
        })?;
        if !selection.is_whole() && !preflight.has_live_keys() {
            return Err(format!("nothing is written, because all chosen keys have expired. {EXPIRED_KEYS}"));
        }
        if let Some(pattern) = selection.unmatched(&live) {
            return Err(format!(
                "nothing is written, because all keys of \"{pattern}\" have expired. {EXPIRED_KEYS}"
            ));
        }
        lack.into_iter().for_each(|lack| preflight.lack(lack));
        Ok(rest)
    }

    /// Whether the cluster is known to have a part of the keys of the sources and no other key, as
    /// after an interrupted restore.
    fn is_unfinished(&self, clerk: &Clerk, sources: &[Source]) -> bool {
        let hasher = RandomState::new();
        let digest = |record| match record {
            Record::Key { database, key, .. } => Some(hasher.hash_one((database, key))),
            _ => None,
        };
        let mut missing = HashSet::new();
        let listed = self.read(sources, "listed", |_, record| {
            missing.extend(digest(record));
            Ok(())
        });
        let mut records = Records::new();
        let compared = backup::receive(clerk, Extent::Whole, |part| {
            records.add(part, |record| {
                let is_of_source = digest(record).is_none_or(|digest| missing.remove(&digest));
                if is_of_source { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
            })
        });
        listed.is_ok() && compared.is_ok() && !missing.is_empty()
    }

    /// Returns the users to write. `record` has those of the source.
    fn plan_users(
        &self,
        clerk: &Clerk,
        record: Option<&Bytes>,
        preflight: &mut Preflight,
    ) -> Result<Option<Directory>, String> {
        if self.users.no_users {
            return Ok(None);
        }
        match users::of_backup(record)? {
            Some(source) if self.selection.is_whole() => Present::read(clerk)?.plan(source, self.users),
            Some(source) => Present::read(clerk)?.check_part(&source).map(|()| None),
            None if self.users.users && Present::read(clerk)?.has_own() => {
                let objection = "the source has no users to replace those of the cluster".to_owned();
                self.object(vec![objection], "Leave out --users", preflight).map(|()| None)
            }
            None => Ok(None),
        }
    }

    /// Refuses to leave something out. With `--force`, each objection is a warning.
    fn object(&self, objections: Vec<String>, remedy: &str, preflight: &mut Preflight) -> Result<(), String> {
        if !self.force && !objections.is_empty() {
            return Err(format!("{}. {remedy}, and --force goes on with a warning", objections.join("; ")));
        }
        objections.into_iter().for_each(|objection| preflight.warn(objection));
        Ok(())
    }

    /// Gives `take` the chosen records of all sources. What is no key comes from the first one.
    fn read(
        &self,
        sources: &[Source],
        step: &str,
        mut take: impl FnMut(&Source, Record) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut read_all = || {
            let lengths = sources.iter().map(|source| source.file.metadata().map(|file| file.len()));
            let total = lengths.sum::<io::Result<u64>>()?;
            let mut done = 0;
            let mut progress = Progress::new();
            let mut bytes = vec![0; READ_BYTES];
            for (index, source) in sources.iter().enumerate() {
                let is_chosen = |record: &Record| match record {
                    Record::Key { database, key, .. } => {
                        source.slots.contains(slot(key)) && self.selection.chooses(*database, key)
                    }
                    Record::Lacked(_) => true,
                    Record::Users(_) => index == 0,
                    _ => index == 0 && self.selection.is_whole(),
                };
                let mut file = &source.file;
                file.rewind()?;
                let mut records = Records::new();
                while let read @ 1.. = file.read(&mut bytes)? {
                    records.add(&bytes[..read], |record| {
                        if is_chosen(&record) {
                            take(source, record).map_err(io::Error::other)
                        } else {
                            Ok(())
                        }
                    })?;
                    done += read as u64;
                    progress.show(|| format!("{} of {} MiB {step}", done >> 20, total >> 20));
                }
            }
            io::Result::Ok(())
        };
        read_all().map_err(|error| error.to_string())
    }
}

impl Source {
    /// When a key expires that has `deadline` in the file.
    fn expiry(&self, deadline: Option<u64>) -> Expiry {
        match (deadline, self.paused_ms) {
            (None, _) => Expiry::Never,
            (Some(deadline), Some(paused_ms)) if deadline > paused_ms => Expiry::After(deadline - paused_ms),
            (Some(deadline), _) => Expiry::At(deadline),
        }
    }
}

/// `kvctl restore FILE --match PATTERN` in a fiber of the simulator. Returns how many keys it has
/// written, and those that it has named because the cluster has other values.
///
/// # Errors
/// Those that `kvctl` would print.
#[cfg(feature = "sim")]
pub fn restore_file(
    clerk: &Clerk,
    path: &Path,
    pattern: &str,
    force: bool,
) -> Result<(u64, Vec<Bytes>), String> {
    let mut job = Job { force, users: UserFlags { users: false, no_users: true }, ..Job::default() };
    job.selection.patterns.push(pattern.to_owned());
    let source = Source { file: open_backup(path)?, slots: Slots::all(), paused_ms: None };
    let loaded = job.run(clerk, &Access::default(), &[source], false)?;
    Ok((loaded.keys, loaded.names.into_values().flatten().map(|(_, key)| key).collect()))
}

pub fn open_backup(path: &Path) -> Result<File, String> {
    let name = files::name(path)?;
    let unreadable = |error: io::Error| {
        let may_be_archive = error.kind() == io::ErrorKind::IsADirectory
            || (error.kind() == io::ErrorKind::NotFound && files::is_url(path));
        let advice = if may_be_archive { ". An archive needs --at TIME, or --at latest" } else { "" };
        // The error of a bucket names the object itself.
        match error.get_ref().is_some_and(|cause| cause.is::<BucketError>()) {
            true => format!("{error}{advice}"),
            false => format!("cannot read {name}: {error}{advice}"),
        }
    };
    let file = files::open(path).map_err(unreadable)?;
    if Totals::of_file(&file).map_err(unreadable)?.is_none() {
        let advice = "it is truncated, damaged or another file. `kvctl import` reads RDB files";
        return Err(format!("{name} is no complete backup: {advice}"));
    }
    Ok(file)
}
