//! `kvctl restore`: writes a backup, or the state of an archive at a moment, into a cluster.
//!
//! ```text
//!   backup file ─────────────────────────────┐
//!   archive ──► a temporary file per shard ──┴─► Preflight ──► Loader ──► settings ──► users
//! ```

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use kv_client::Clerk;
use kv_protocol::command::{Call, Limits, Program, Reply, glob};
use kv_protocol::slots::{Slots, slot};
use kv_store::acl::record;
use kv_store::keyspace::reserved::{self, FUNCTION, SETTING};
use kv_store::keyspace::{RESERVED_DATABASE, Totals};

use super::archive::Choice;
use super::backup::{self, Record, Records};
use super::load::{Expiry, Loaded, Preflight, Size};
use super::progress::Progress;
use super::{CtlError, OK, Session, files, may_fill, run_one};
use crate::archive::reader::NewMachine;
use crate::bucket::BucketError;
use crate::conf::stored::{MEMORY_SETTING, Stored};
use crate::date::unix_time;

/// Bytes that are read from a file at a time.
const READ_BYTES: usize = 1 << 20;

pub(super) const EXAMPLES: &str = "Examples:\n  \
    kvctl restore monday.backup\n  \
    kvctl restore s3://bucket/moon --at latest --users\n  \
    kvctl restore s3://bucket/moon --at '2026-12-29 14:30 UTC'\n  \
    kvctl restore /var/lib/kvserver/archive --at '10 minutes ago' --match 'user:*'";

#[derive(Args, Clone)]
pub(super) struct Restore {
    /// A file of `kvctl backup`, also as s3://BUCKET/NAME, or - for standard input. With --at: an
    /// archive, as s3://BUCKET/PREFIX or a directory
    #[arg(value_name = "FILE|URL")]
    file: PathBuf,
    #[command(flatten)]
    choice: Choice,
    /// Restore only the keys whose names match this glob pattern, into a cluster that may have
    /// keys. Keys that exist stay as they are, unless you give --force. May be repeated
    #[arg(long = "match", value_name = "PATTERN", conflicts_with = "users")]
    patterns: Vec<String>,
    /// Also into a cluster that has keys. Those of the same name are replaced
    #[arg(long)]
    force: bool,
    /// Restore only the keys of these slots, such as 0-100,200. Only these must be empty.
    /// Functions and scripts stay as they are
    #[arg(long, value_parser = super::shards::slots, conflicts_with = "users")]
    slots: Option<Slots>,
    /// Restore the ACL users as well, in place of those of the cluster
    #[arg(long)]
    users: bool,
    /// Leave out the settings of CONFIG SET. A cluster without keys gets them otherwise
    #[arg(long)]
    no_settings: bool,
    /// Leave out the keys that exceed the limits of the cluster, and restore the others
    #[arg(long)]
    skip_others: bool,
}

/// A backup whose checksum is right.
struct Source {
    file: File,
    /// The slots whose keys count.
    slots: Slots,
}

/// What a source has beside its keys, functions and scripts.
#[derive(Default)]
struct Rest {
    users: Option<Bytes>,
    settings: Vec<Stored>,
    /// The least memory that the keys take in the fullest shard.
    memory_bytes: u64,
}

impl Restore {
    /// Nothing is written if the source is damaged, or has keys that are not to be left out.
    pub(super) fn run(&self, session: &Session) -> Result<u8, CtlError> {
        let Session { clerk, limits, .. } = session;
        if self.patterns.is_empty() {
            may_fill(clerk, self.slots.as_ref(), self.force)?;
        }
        let sources = self.open(session.new_machine).map_err(CtlError::Start)?;
        let has_keys = self.force && self.is_whole() && !backup::is_empty(clerk, None).unwrap_or(false);
        let restore = self.clone();
        let limits = *limits;
        let loaded = clerk.run(move |clerk| {
            let (mut loaded, rest) = restore.write_keys(clerk, &sources, limits)?;
            if !restore.no_settings {
                write_settings(clerk, &rest, has_keys, &mut loaded);
            }
            // The users come last: they may take rights from this client.
            if let Some(users) = rest.users.filter(|_| restore.users) {
                record::replace(|program| run_one(clerk, program), &users, unix_time())
                    .map_err(|error| error.to_string())?;
            }
            Ok(loaded)
        });
        session.output.loaded("Restored", &loaded.map_err(CtlError::Start)?);
        Ok(OK)
    }

    /// Whether all keys are restored, and what belongs to the whole store.
    fn is_whole(&self) -> bool {
        self.slots.is_none() && self.patterns.is_empty()
    }

    fn open(&self, new_machine: NewMachine) -> Result<Vec<Source>, String> {
        if !self.choice.has_moment() {
            return Ok(vec![Source { file: open_backup(&self.file)?, slots: Slots::all() }]);
        }
        let backups =
            self.choice.backups(&self.file, self.slots.clone().unwrap_or_else(Slots::all), new_machine)?;
        Ok(backups.into_iter().map(|(slots, file)| Source { file, slots }).collect())
    }

    fn write_keys(
        &self,
        clerk: &Clerk,
        sources: &[Source],
        assumed: Limits,
    ) -> Result<(Loaded, Rest), String> {
        let mut preflight = Preflight::begin(clerk, assumed)?;
        let mut rest = Rest::default();
        let mut has_key = false;
        if !self.patterns.is_empty() || (self.slots.is_some() && !self.force) {
            preflight.keep_present_keys();
        }
        self.read(sources, "checked", |record| {
            match record {
                Record::Lacked(lacked) => {
                    let lacked = lacked.within(self.slots.as_ref().unwrap_or(&lacked));
                    if !lacked.is_empty() {
                        preflight.warn(format!("the backup is partial, and lacks slots {lacked}"));
                    }
                }
                Record::Key { database, key, value, deadline } => {
                    has_key = true;
                    let expiry = deadline.map_or(Expiry::Never, Expiry::At);
                    preflight.key(database.into(), &key, Ok(Size::of(&value)), expiry);
                }
                // A part of a larger buffer would keep all of it in memory.
                Record::Library(code) => preflight.library(Bytes::copy_from_slice(&code)),
                Record::Users(record) => rest.users = Some(record),
                Record::Hidden { key, value } => {
                    rest.settings
                        .extend(reserved::name(SETTING, &key).and_then(|it| Stored::decode(it, &value)));
                }
            }
            Ok(())
        })?;
        if !has_key && !self.patterns.is_empty() {
            preflight.warn("no key matches".to_owned());
        }
        rest.memory_bytes = preflight.least_memory_bytes();
        let mut loader = preflight.admit(clerk, self.skip_others)?;
        if !self.patterns.is_empty() {
            loader.add_to_present_keys(self.force);
        }
        self.read(sources, "written", |record| match record {
            Record::Key { database, key, value, deadline } => {
                loader.key(database.into(), key, Ok(value), deadline.map_or(Expiry::Never, Expiry::At))
            }
            // `FUNCTION LOAD` has made the keys of functions.
            Record::Hidden { key, value }
                if [FUNCTION, SETTING].iter().all(|kind| reserved::name(kind, &key).is_none()) =>
            {
                loader.hidden(key, value)
            }
            _ => Ok(()),
        })?;
        Ok((loader.finish()?, rest))
    }

    /// Gives `take` the chosen records of all sources. What is no key comes from the first one.
    fn read(
        &self,
        sources: &[Source],
        step: &str,
        mut take: impl FnMut(Record) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut read_all = || {
            let lengths = sources.iter().map(|source| source.file.metadata().map(|file| file.len()));
            let total = lengths.sum::<io::Result<u64>>()?;
            let mut done = 0;
            let mut progress = Progress::new();
            let mut bytes = vec![0; READ_BYTES];
            for (index, Source { file, slots }) in sources.iter().enumerate() {
                let is_chosen = |record: &Record| match record {
                    Record::Key { key, .. } => slots.contains(slot(key)) && self.chooses(key),
                    Record::Lacked(_) => true,
                    _ => index == 0 && self.is_whole(),
                };
                let mut file = file;
                file.rewind()?;
                let mut records = Records::new();
                while let read @ 1.. = file.read(&mut bytes)? {
                    records.add(&bytes[..read], |record| {
                        if is_chosen(&record) { take(record).map_err(io::Error::other) } else { Ok(()) }
                    })?;
                    done += read as u64;
                    progress.show(|| format!("{} of {} MiB {step}", done >> 20, total >> 20));
                }
            }
            io::Result::Ok(())
        };
        read_all().map_err(|error| error.to_string())
    }

    fn chooses(&self, key: &[u8]) -> bool {
        let matches = |pattern: &String| glob::matches(pattern.as_bytes(), key);
        self.slots.as_ref().is_none_or(|slots| slots.contains(slot(key)))
            && (self.patterns.is_empty() || self.patterns.iter().any(matches))
    }
}

fn open_backup(path: &Path) -> Result<File, String> {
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

/// Gives the cluster the settings that cannot harm it, and warns of the others. They come after
/// the keys, so that no limit stops the restore.
fn write_settings(clerk: &Clerk, rest: &Rest, has_keys: bool, loaded: &mut Loaded) {
    for &setting in &rest.settings {
        let key = reserved::key(SETTING, setting.name.as_bytes());
        let run = |words| run_one(clerk, Program::Single(Call { database: RESERVED_DATABASE, words }));
        let value = Bytes::from(setting.value.to_string());
        let is_too_low =
            setting.name == MEMORY_SETTING && (1..rest.memory_bytes as i64).contains(&setting.value);
        let objection = match run(vec!["GET".into(), key.clone()]) {
            Ok(Reply::Bulk(own)) if own == value => continue,
            Ok(Reply::Bulk(_)) => Some("CONFIG SET has given the cluster another value".to_owned()),
            _ if has_keys => Some("the cluster had keys".to_owned()),
            _ if is_too_low => Some("the keys need more".to_owned()),
            _ => match run(vec!["SET".into(), key, value]) {
                Ok(Reply::Error(error)) => Some(error.into_owned()),
                result => result.err().map(|error| error.to_string()),
            },
        };
        match objection {
            None => drop(loaded.settings.insert(setting.name, setting.to_string())),
            Some(reason) => {
                loaded
                    .warnings
                    .push(format!("the setting {} \"{setting}\" is left out: {reason}", setting.name));
            }
        }
    }
}
