//! `kvctl restore`: reads the arguments, opens the backup or the archive, and runs a [`Job`].

use std::path::PathBuf;

use clap::Args;
use kv_archive::restore::Time;
use kv_process::runtime::date::unix_time;
use kv_protocol::slots::Slots;
use kv_transfer::restore::{Job, Source, open_backup};
use kv_transfer::{backup, moment};

use crate::archive::RestorePoint;
use crate::{CtlError, Session, may_fill};

/// How far the time of a backup may be ahead of this machine's clock.
const MAX_SKEW_MS: u64 = 60_000;

pub(crate) const EXAMPLES: &str = "Examples:\n  \
    kvctl restore monday.backup\n  \
    kvctl restore s3://bucket/moon --at latest\n  \
    kvctl restore s3://bucket/moon --at '2026-12-29 14:30 UTC'\n  \
    kvctl restore /var/lib/kvserver/archive --at '10 minutes ago' --match 'user:*'\n  \
    kvctl restore /var/lib/kvserver/archive --at '10 minutes ago' --match queue --prefix old:";

#[derive(Args, Clone)]
pub(crate) struct Restore {
    /// A file of `kvctl backup`, also as s3://BUCKET/NAME, or - for standard input. With --at: an
    /// archive, as s3://BUCKET/PREFIX or a directory
    #[arg(value_name = "FILE|URL")]
    file: PathBuf,
    #[command(flatten)]
    choice: RestorePoint,
    /// Give keys and fields the TTLs that they had left at the moment, also those that have
    /// expired since. A backup file needs the time at which it was made
    #[arg(long, value_name = "TIME", value_parser = moment::parse, require_equals = true)]
    #[allow(clippy::option_option, reason = "clap reads a flag with an optional value so")]
    resume_ttls: Option<Option<Time>>,
    #[command(flatten)]
    job: Job,
}

impl Restore {
    /// Nothing is written if the source is damaged, or has keys that are not to be left out.
    pub(crate) fn run(&self, session: &Session) -> Result<u8, CtlError> {
        let clerk = &session.clerk;
        let mut job = self.job.clone();
        // The database of a prompt is that of its commands on single keys.
        job.selection.database = session.database.filter(|_| !session.is_prompt);
        if job.users.users && !job.selection.is_whole() {
            return Err(CtlError::Usage("--database cannot be used with --users".to_owned()));
        }
        let file_time_ms = self.file_time_ms().map_err(|message| CtlError::Usage(message.to_owned()))?;
        let accepts_keys = job.force || job.flags.keep_existing;
        if !job.selection.is_beside_keys() {
            may_fill(clerk, job.selection.slots.as_ref(), accepts_keys)?;
        }
        let sources = self.open(file_time_ms).map_err(CtlError::Start)?;
        let has_keys =
            accepts_keys && job.selection.is_whole() && !backup::is_empty(clerk, None).unwrap_or(false);
        let access = session.access.clone();
        let loaded = clerk.run(move |clerk| job.run(clerk, &access, &sources, has_keys));
        let verb = if self.job.dry_run { "Would restore" } else { "Restored" };
        Ok(session.output.loaded(verb, &loaded.map_err(CtlError::Start)?))
    }

    /// The time of `--resume-ttls`. Only a backup file has one, and it must.
    fn file_time_ms(&self) -> Result<Option<u64>, &'static str> {
        let latest_ms = unix_time().as_millis() as u64 + MAX_SKEW_MS;
        match (self.resume_ttls, self.choice.has_moment()) {
            (None, _) | (Some(None), true) => Ok(None),
            (Some(Some(Time::At(time_ms))), false) if time_ms > latest_ms => {
                Err("the time of --resume-ttls is in the future: name the time at which the backup was made")
            }
            (Some(Some(Time::At(time_ms))), false) => Ok(Some(time_ms)),
            (Some(_), false) => Err("a backup file does not have its time: name it with --resume-ttls=TIME"),
            (Some(_), true) => Err("an archive has the time of its moment: give --resume-ttls without one"),
        }
    }

    fn open(&self, file_time_ms: Option<u64>) -> Result<Vec<Source>, String> {
        if !self.choice.has_moment() {
            let file = open_backup(&self.file)?;
            return Ok(vec![Source { file, slots: Slots::all(), paused_ms: file_time_ms }]);
        }
        let slots = self.job.selection.slots.clone().unwrap_or_else(Slots::all);
        let sources = self.choice.backups(&self.file, slots)?.into_iter().map(|piece| Source {
            paused_ms: self.resume_ttls.map(|_| piece.time_ms),
            file: piece.backup,
            slots: piece.slots,
        });
        Ok(sources.collect())
    }
}
