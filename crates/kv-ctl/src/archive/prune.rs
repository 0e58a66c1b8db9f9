//! `kvctl archive prune`: applies the retention, removes a timeline, or resolves a fork. It needs
//! no running node.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kv_archive::branches::{self, end_of};
use kv_archive::catalog::{Range, Shard};
use kv_archive::format::Timeline;
use kv_archive::history::shown;
use kv_archive::idle::silence_ms;
use kv_archive::listing::Scope;
use kv_archive::reader::Reader;
use kv_archive::retention::{self, Obsolete};
use kv_config::Config;
use kv_process::runtime::date::unix_time;
use kv_transfer::say;
use serde_json::json;

use super::{Watcher, bucket, cluster_id, mebibytes};
use crate::operations::duration;
use crate::output::Output;
use crate::{CtlError, OK};

/// A timeline whose newest object is younger than this has a writer.
const WRITER_TIME_MS: u64 = 10_000;

/// The archive of a running shard ends at most this long ago, also if the shard is idle.
const MAX_SILENCE_MS: u64 = 60_000;

#[derive(Args)]
pub(crate) struct Prune {
    /// The archive: s3://BUCKET/PREFIX or a directory [default: `archive` of the configuration
    /// file]
    url: Option<PathBuf>,
    /// Keep the moments of this time, such as 12h or 2d. The newest base always stays [default:
    /// `archive_retention` of the configuration file]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    retention: Option<Duration>,
    /// Remove all objects of this timeline, and no others. Its node must be stopped
    #[arg(long, value_name = "ID", conflicts_with = "retention")]
    timeline: Option<String>,
    /// Remove the timeline also if it may have the only writes of the original
    #[arg(long, requires = "timeline")]
    force: bool,
    /// Remove nothing, and record that all timelines after this forked one are the original's
    #[arg(long, value_name = "ID", conflicts_with_all = ["retention", "timeline", "dry_run"])]
    resolve: Option<String>,
    /// The cluster to prune, if the archive has several
    #[arg(long = "cluster", value_name = "ID", value_parser = cluster_id)]
    cluster_id: Option<u64>,
    /// Show how much would be removed, and remove nothing
    #[arg(long)]
    dry_run: bool,
}

impl Prune {
    pub(super) fn run(&self, config: Option<&Config>, output: &Output) -> Result<u8, CtlError> {
        let settings = config.map(|config| &config.settings);
        let usage = |what: &str| {
            CtlError::Usage(format!(
                "name {what}, or with -f the configuration file of the nodes that write the archive"
            ))
        };
        let url =
            self.url.as_ref().or_else(|| settings?.archive.as_ref()).ok_or_else(|| usage("the archive"))?;
        // The configuration file of another cluster says nothing about this archive.
        let own = settings.filter(|it| it.archive.as_ref() == Some(url));
        let retention = self.retention.or(own.map(|it| it.archive_retention));
        let open =
            || Reader::open(&bucket(url)?, self.cluster_id, &Scope::Whole, &mut Watcher::new("").report());
        if let Some(id) = &self.resolve {
            open().and_then(|reader| resolve(&reader, id)).map_err(CtlError::Start)?;
            let text = match output.is_json() {
                true => json!({ "resolved": id }).to_string(),
                false => format!("the fork of timeline {id} is resolved"),
            };
            output.line(text.as_bytes());
            return Ok(OK);
        }
        let now_ms = unix_time().as_millis() as u64;
        let plan = match (&self.timeline, retention) {
            (Some(id), _) => {
                open().and_then(|it| Ok((of_timeline(&it, it.timeline(id)?, now_ms, self.force)?, it)))
            }
            (None, Some(retention)) => open().and_then(|it| Ok((by_retention(&it, retention, now_ms)?, it))),
            (None, None) => return Err(usage("the time to keep with --retention")),
        };
        let (parts, reader) = plan.map_err(CtlError::Start)?;
        if self.dry_run {
            let checked = parts.iter().try_for_each(|part| part.check(&reader.bucket).map(drop));
            checked.map_err(|error| CtlError::Start(format!("not all objects would be removed: {error}")))?;
        } else {
            // The note comes first, because the writer looks for it when the objects are gone.
            if let Some(id) = &self.timeline {
                let timeline = reader.timeline(id).map_err(CtlError::Start)?;
                let trusted =
                    branches::note_discard(&reader.bucket, &reader.shards[&timeline.shard], timeline)
                        .map_err(|error| CtlError::Start(format!("nothing is removed: {error}")))?;
                for other in trusted {
                    say!(
                        "kvctl: timeline {} now counts as the original's history after the fork",
                        other.id()
                    );
                }
            }
            let removed = retention::remove(&reader.bucket, &parts, || false);
            removed.map_err(|error| CtlError::Start(format!("not all objects are removed: {error}")))?;
        }
        let objects: usize = parts.iter().map(Obsolete::count).sum();
        let bytes: u64 = parts.iter().flat_map(|part| &part.objects).map(|object| object.bytes).sum();
        let verb = if self.dry_run { "would remove" } else { "removed" };
        let text = match output.is_json() {
            true => json!({ "objects": objects, "bytes": bytes, "dry_run": self.dry_run }).to_string(),
            false => format!("{verb} objects: {objects}, size: {}", mebibytes(bytes)),
        };
        output.line(text.as_bytes());
        Ok(OK)
    }
}

fn resolve(reader: &Reader, id: &str) -> Result<(), String> {
    let timeline = reader.timeline(id)?;
    branches::resolve(&reader.bucket, &reader.shards[&timeline.shard], timeline)
}

fn by_retention(reader: &Reader, retention: Duration, now_ms: u64) -> Result<Vec<Obsolete>, String> {
    let mut parts = Vec::new();
    for shard in reader.shards.values() {
        if let Some(pair) = shard.rivals.first() {
            return Err(branches::explain(*pair));
        }
        let Some(newest) = newest(shard, None) else { continue };
        let own = newest.timeline();
        // The date of this machine may be wrong, and a shard that is down needs its last moments.
        let end_ms = now_ms.min(newest.until_ms + MAX_SILENCE_MS);
        let oldest_ms = end_ms.saturating_sub(retention.as_millis() as u64);
        parts.extend(retention::obsolete(shard, own, oldest_ms, now_ms));
        let is_left = |it: &&Range| it.until_ms < oldest_ms && shard.has_branch_between([own, it.timeline()]);
        for range in shard.ranges.iter().filter(is_left) {
            let id = range.timeline().id();
            say!(
                "kvctl: timeline {id} stays, because it is another history. --timeline {id} --force removes it"
            );
        }
    }
    Ok(parts)
}

fn of_timeline(
    reader: &Reader,
    timeline: Timeline,
    now_ms: u64,
    force: bool,
) -> Result<Vec<Obsolete>, String> {
    let shard = &reader.shards[&timeline.shard];
    let objects = shard.objects_of(timeline);
    let id = timeline.id();
    let writer_ms = WRITER_TIME_MS + silence_ms(objects);
    if let Some(end) = end_of(objects).filter(|end| end.time_ms.abs_diff(now_ms) < writer_ms) {
        return Err(format!(
            "a node has written timeline {id} at {}. Stop that node, and wait {} seconds",
            shown(end.time_ms),
            writer_ms / 1000
        ));
    }
    let other = newest(shard, Some(timeline));
    let other = other
        .ok_or_else(|| format!("without timeline {id}, shard {} could not be restored", timeline.shard))?;
    // A copy that has started first has continued the timeline of the original.
    let oldest = shard.ranges.iter().min_by_key(|range| range.from_ms);
    if let Some(oldest) = oldest.filter(|range| range.timeline() == timeline && !force) {
        return Err(format!(
            "timeline {id} has the oldest moments, from {} on, which may be those of the original. When they are no \
             longer needed, add --force",
            shown(oldest.from_ms)
        ));
    }
    if branches::is_irreplaceable(shard, timeline) && !force {
        return Err(format!(
            "timeline {id} has a fork, or is all that follows one, so it may have the writes of the original: see \
             `kvctl archive verify`. To remove it anyway, add --force"
        ));
    }
    Ok(vec![Obsolete {
        kept: *other.bases.last().expect("a range has a base"),
        spare: None,
        objects: objects.to_vec(),
    }])
}

fn newest(shard: &Shard, except: Option<Timeline>) -> Option<&Range> {
    let others = shard.ranges.iter().filter(|range| Some(range.timeline()) != except);
    others.max_by_key(|range| (range.timeline().began_ms, range.last))
}
