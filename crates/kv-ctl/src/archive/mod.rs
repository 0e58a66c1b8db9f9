//! `kvctl archive`, and the flags with which `kvctl restore` chooses a moment.

mod base;
mod list;
mod prune;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use kv_archive::bucket::Bucket;
use kv_archive::history::shown;
use kv_archive::inventory::Inventory;
use kv_archive::listing::Scope;
use kv_archive::reader::{Event, Reader};
use kv_archive::restore::{Goal, MAX_SPREAD_MS, Piece, Time, restore};
use kv_archive::verify::{self, Totals};
use kv_config::Config;
use kv_protocol::slots::{FIRST_SHARD, ShardId, Slots};
use kv_store::keyspace::Dump;
use kv_transfer::progress::Progress;
use kv_transfer::{files, moment, say, warning};
use serde_json::json;

use crate::output::Output;
use crate::{CtlError, FAILED, OK, Session};

#[derive(Subcommand)]
pub(crate) enum ArchiveCommand {
    /// Show the moments that an archive can restore, its gaps, and each FLUSHALL and FLUSHDB in it
    List(Address),
    /// Read all objects of an archive; fails if one is damaged or missing, if nobody has accepted a
    /// gap, or if the latest moment of all shards cannot be restored
    Verify(Address),
    /// Accept the present gaps and lost bases of an archive, so that `verify` fails only for new
    /// ones
    Accept(Address),
    /// Have each shard of the running cluster upload a new base, and wait until it is read back
    Base,
    /// Remove the objects that the retention does not need, or the timeline of a copied node
    Prune(prune::Prune),
}

#[derive(Args)]
pub(crate) struct Address {
    /// The archive: s3://BUCKET/PREFIX or a directory
    url: PathBuf,
    /// Only this cluster, if the archive has several
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id)]
    cluster_id: Option<u64>,
}

/// The moment that `kvctl restore` takes from an archive.
#[derive(Args, Clone)]
pub(crate) struct RestorePoint {
    /// Restore an archive as of this time: 2026-12-29T14:30:00Z, "2026-12-29 15:30 +01:00", Unix
    /// time, "10 minutes ago" or latest. A date needs a time zone
    #[arg(long, value_name = "TIME", value_parser = moment::parse, allow_hyphen_values = true)]
    at: Option<Time>,
    /// Restore an archive up to this revision, which is included. With shards: SHARD:REVISION for
    /// each shard, separated by commas; --at applies to the others
    #[arg(long, value_name = "REVISION", value_parser = revision, value_delimiter = ',')]
    at_revision: Vec<(ShardId, u64)>,
    /// The timeline to restore, if several have the moment. `kvctl archive list` shows the IDs.
    /// With shards, name one for each shard that needs it, separated by commas
    #[arg(long = "timeline", value_name = "ID", value_delimiter = ',')]
    timelines: Vec<String>,
    /// The cluster to restore, if the archive has several
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id)]
    cluster_id: Option<u64>,
}

impl RestorePoint {
    pub(crate) fn has_moment(&self) -> bool {
        self.at.is_some() || !self.at_revision.is_empty()
    }

    /// Writes the states at the moment into temporary backups. Returns each with the slots that
    /// count in it.
    ///
    /// # Errors
    /// The archive does not have the moment, or is damaged.
    pub(crate) fn backups(&self, url: &Path, slots: Slots) -> Result<Vec<Piece<File>>, String> {
        let time_ms = if let Some(Time::At(time_ms)) = self.at { Some(time_ms) } else { None };
        let scope = Scope::Moment { time_ms, revisions: self.at_revision.iter().copied().collect() };
        let reader = Reader::open(&bucket(url)?, self.cluster_id, &scope, &mut Watcher::new("").report())?;
        let goal = self.goal(&reader, slots)?;
        let keep = |mut dump: Dump| {
            let mut file = files::temporary()?;
            dump.try_for_each(|part| file.write_all(&part)).map_err(files::of_temporary)?;
            Ok(file)
        };
        // Damage that the restore gets around leaves nothing undone.
        let pieces = restore(&reader, &goal, &mut Watcher::new("note: ").report(), keep)?;
        for Piece { shard, revision, time_ms, slots, .. } in &pieces {
            let state = format!("as of {}, revision {revision}", shown(*time_ms));
            match pieces.len() {
                1 => say!("kvctl: verified the state {state}"),
                _ if slots.is_empty() => {}
                _ => say!("kvctl: verified {} slots of shard {shard} {state}", slots.len()),
            }
        }
        let times = || pieces.iter().filter(|piece| !piece.slots.is_empty()).map(|piece| piece.time_ms);
        if times().max().zip(times().min()).is_some_and(|(last, first)| last - first > MAX_SPREAD_MS) {
            warning!("the states of the shards are more than a minute apart");
        }
        Ok(pieces)
    }

    /// Refuses flags that may mean several states of a shard.
    fn goal(&self, reader: &Reader, slots: Slots) -> Result<Goal, String> {
        let timelines = self.timelines.iter().map(|id| reader.timeline(id)).collect::<Result<Vec<_>, _>>()?;
        let revisions = BTreeMap::from_iter(self.at_revision.iter().copied());
        if let Some((shard, _)) = self.at_revision.iter().find(|(shard, it)| revisions[shard] != *it) {
            return Err(format!(
                "--at-revision names several revisions of shard {shard}. Name one for each shard, as SHARD:REVISION"
            ));
        }
        if self.at == Some(Time::Latest) {
            let open = reader.shards.keys().filter(|id| !revisions.contains_key(id));
            open.filter_map(|id| reader.locator(*id, &timelines).ok())
                .try_for_each(|it| it.check_branches())?;
        }
        Ok(Goal { time: self.at, revisions, timelines, slots })
    }
}

impl ArchiveCommand {
    /// Executes the command, unless it needs a running cluster.
    pub(crate) fn run_alone(
        &self,
        output: &Output,
        config: &dyn Fn() -> Result<Option<Config>, CtlError>,
    ) -> Option<Result<u8, CtlError>> {
        let open = |address: &Address| {
            Reader::all(
                &bucket(&address.url)?,
                address.cluster_id,
                &Scope::Whole,
                &mut Watcher::new("").report(),
            )
        };
        let result = match self {
            ArchiveCommand::List(address) => {
                open(address).map(|readers| list::run(&readers, address.cluster_id.is_some(), output))
            }
            ArchiveCommand::Verify(address) => open(address).and_then(|readers| verify(&readers, output)),
            ArchiveCommand::Accept(address) => open(address).and_then(|readers| accept(&readers, output)),
            ArchiveCommand::Prune(prune) => {
                return Some(config().and_then(|it| prune.run(it.as_ref(), output)));
            }
            ArchiveCommand::Base => return None,
        };
        Some(result.map_err(CtlError::Start))
    }

    pub(crate) fn run(&self, session: &Session) -> Result<u8, CtlError> {
        let alone = self.run_alone(&session.output, &|| Ok(None));
        alone.unwrap_or_else(|| base::run(session))
    }
}

/// Shows the events of a read, and keeps those of damage.
struct Watcher {
    progress: Progress,
    label: &'static str,
    damage: Vec<String>,
    names: usize,
    /// When the present read has begun, and its bytes so far.
    began: Instant,
    bytes: u64,
}

impl Watcher {
    fn new(label: &'static str) -> Watcher {
        Watcher {
            progress: Progress::new(),
            label,
            damage: Vec::new(),
            names: 0,
            began: Instant::now(),
            bytes: 0,
        }
    }

    fn report(&mut self) -> impl FnMut(Event) {
        |event| match event {
            Event::Listed(names) => {
                self.names += names;
                self.progress.show_or_log(|| format!("{} objects listed", self.names));
            }
            Event::Waiting(shard) => {
                self.progress.end_line();
                say!("kvctl: shard {shard} is idle: waiting until it confirms this moment");
            }
            Event::Read { shard, bytes, total } => {
                // `verify` reads all objects after it has replayed the shards.
                if bytes < self.bytes / 2 {
                    self.began = Instant::now();
                }
                self.bytes = bytes;
                self.progress.show_or_log(|| {
                    format!("shard {shard}: {}", estimate(bytes, total, self.began.elapsed()))
                });
            }
            Event::Damage(problem) => {
                self.progress.end_line();
                say!("kvctl: {}{problem}", self.label);
                self.damage.push(problem);
            }
        }
    }
}

/// Says how much is read, and how long the rest takes at the same speed.
fn estimate(bytes: u64, total: u64, elapsed: Duration) -> String {
    let seconds = (elapsed.as_secs_f64() * total.saturating_sub(bytes) as f64 / bytes.max(1) as f64).ceil();
    let left = if seconds < 120.0 { format!("{seconds} s") } else { format!("{:.0} min", seconds / 60.0) };
    format!("{} of {} read, about {left} left", mebibytes(bytes), mebibytes(total))
}

fn verify(readers: &[Reader], output: &Output) -> Result<u8, String> {
    let mut watcher = Watcher::new("");
    let mut totals = Totals::default();
    for reader in readers {
        verify::verify(reader, &mut totals, &mut watcher.report()).map_err(|error| error.to_string())?;
    }
    let Totals { objects, bytes } = totals;
    let gaps: usize = readers.iter().flat_map(|it| it.shards.values()).map(|shard| shard.gaps().len()).sum();
    watcher.progress.end_line();
    let problems = watcher.damage;
    let text = match output.is_json() {
        true => json!({ "objects": objects, "bytes": bytes, "gaps": gaps, "problems": problems }).to_string(),
        false => format!(
            "objects: {objects}, size: {}, gaps: {gaps}, problems: {}",
            mebibytes(bytes),
            problems.len()
        ),
    };
    output.line(text.as_bytes());
    Ok(if problems.is_empty() { OK } else { FAILED })
}

fn accept(readers: &[Reader], output: &Output) -> Result<u8, String> {
    let mut gaps = 0;
    let mut bases = 0;
    for reader in readers {
        for shard in reader.shards.values() {
            let accepted = Inventory::read(&reader.bucket, shard).and_then(|inventory| inventory.accept());
            let (own_gaps, own_bases) = accepted.map_err(|error| error.to_string())?;
            gaps += own_gaps;
            bases += own_bases;
        }
    }
    let text = match output.is_json() {
        true => json!({ "gaps": gaps, "bases": bases }).to_string(),
        false => format!("accepted gaps: {gaps}, lost bases: {bases}"),
    };
    output.line(text.as_bytes());
    Ok(OK)
}

fn bucket(url: &Path) -> Result<Bucket, String> {
    if url.is_file() || files::is_standard(url) {
        return Err(format!("{} is no archive. `kvctl restore` reads a backup without --at", url.display()));
    }
    files::bucket(&files::location(url)?).map_err(|error| error.to_string())
}

fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

fn cluster_id(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|_| "it has 16 hexadecimal digits: see `kvctl archive list`".into())
}

fn revision(text: &str) -> Result<(ShardId, u64), String> {
    let parsed = match text.split_once(':') {
        Some((shard, revision)) => shard.parse().ok().zip(revision.parse().ok()),
        None => text.parse().ok().map(|revision| (FIRST_SHARD, revision)),
    };
    parsed.ok_or_else(|| "it is a number, or SHARD:NUMBER".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_from_the_speed_so_far() {
        let after = |seconds| estimate(1 << 20, 4 << 20, Duration::from_secs(seconds));
        assert_eq!(after(10), "1.0 MiB of 4.0 MiB read, about 30 s left");
        assert!(after(100).ends_with("about 5 min left"));
    }
}
