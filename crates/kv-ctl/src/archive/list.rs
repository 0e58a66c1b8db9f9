//! `kvctl archive list`: the ranges and gaps of each shard, and how to undo each flush.

use kv_archive::branches;
use kv_archive::catalog::{Range, Shard};
use kv_archive::flushes::{self, Found, Undo};
use kv_archive::history::shown;
use kv_archive::reader::Reader;
use kv_process::sorting::SharedSort as _;
use kv_protocol::slots::ShardId;
use kv_transfer::warning;
use serde_json::{Value, json};

use super::{Watcher, mebibytes};
use crate::output::Output;
use crate::{FAILED, OK, table};

/// `is_chosen` says that `--cluster` has chosen the only reader. Fails after the output if an
/// object with flushes cannot be read.
pub(super) fn run(readers: &[Reader], is_chosen: bool, output: &Output) -> u8 {
    let mut watcher = Watcher::new("");
    let mut clusters = Vec::new();
    let mut sections = Vec::new();
    for reader in readers {
        let flushes = flushes::find(reader, &mut watcher.report());
        let listing = Listing { reader, flushes, names_cluster: is_chosen || readers.len() > 1 };
        clusters.push(listing.json());
        sections.push([listing.range_lines(), listing.flush_lines()].concat().join("\n"));
        for pair in reader.shards.values().flat_map(|shard| &shard.rivals) {
            warning!("{}", branches::explain(*pair));
        }
    }
    let text =
        if output.is_json() { json!({ "clusters": clusters }).to_string() } else { sections.join("\n\n") };
    output.line(text.as_bytes());
    if watcher.damage.is_empty() { OK } else { FAILED }
}

/// One cluster.
struct Listing<'a> {
    reader: &'a Reader,
    flushes: Vec<(Found, Undo)>,
    /// Whether a restore needs `--cluster`.
    names_cluster: bool,
}

impl Listing<'_> {
    fn range_lines(&self) -> Vec<String> {
        let has_choice = self.reader.shards.values().any(|shard| shard.timelines().nth(1).is_some());
        let last = if has_choice { "timeline" } else { "" };
        let mut rows =
            vec![["shard", "kind", "from", "until", "revisions", "bases", "size", last].map(str::to_owned)];
        for (id, shard) in &self.reader.shards {
            let first = rows.len();
            for range in shard.ranges.iter().chain(&shard.lone_bases) {
                let bytes: u64 = range.bases.iter().chain(&range.logs).map(|object| object.bytes).sum();
                // A lone base has no moment.
                let time = |time_ms| if range.logs.is_empty() { "-".to_owned() } else { shown(time_ms) };
                rows.push([
                    id.to_string(),
                    if range.logs.is_empty() { "base" } else { "range" }.to_owned(),
                    time(range.from_ms),
                    time(range.until_ms),
                    format!("{}-{}", range.bases[0].name.last, range.last),
                    range.bases.len().to_string(),
                    mebibytes(bytes),
                    if has_choice { range.timeline().id() } else { String::new() },
                ]);
            }
            let row = |cells: [&str; 3]| {
                [&*id.to_string(), cells[0], cells[1], cells[2], "", "", "", ""].map(str::to_owned)
            };
            rows.extend(
                shard.gaps().into_iter().map(|(from, until)| row(["gap", &shown(from), &shown(until)])),
            );
            let stranded = shard.ranges.last().zip(shard.stranded_until());
            rows.extend(
                stranded.map(|(range, until)| row(["no base", &shown(range.until_ms), &shown(until)])),
            );
            rows.extend((rows.len() == first).then(|| row(["no base", "", ""])));
            rows[first..].shared_sort_by(|one, other| one[2..4].cmp(&other[2..4]));
        }
        let lines = table::lines(&rows, &[], None);
        [format!("cluster {:016x}", self.reader.cluster)].into_iter().chain(lines).collect()
    }

    fn flush_lines(&self) -> Vec<String> {
        if self.flushes.is_empty() {
            let mut objects = self.reader.shards.values().flat_map(|shard| &shard.objects);
            let which = if objects.any(|it| it.name.has_flush()) { " that can be undone" } else { "" };
            return vec![format!("no FLUSHALL or FLUSHDB{which}")];
        }
        let mut rows = vec![["shard", "flush", "time", "revision", "the state before it"].map(str::to_owned)];
        for (Found { timeline, flush }, undo) in &self.flushes {
            let by_time =
                undo.time_ms.map(|time_ms| format!("--at {}{} or ", shown(time_ms), self.choices(undo)));
            rows.push([
                timeline.shard.to_string(),
                flush.command(),
                flush.time.time_ms.map(shown).unwrap_or_default(),
                flush.revision.to_string(),
                by_time.unwrap_or_default() + &self.by_revision(undo),
            ]);
        }
        [String::new()].into_iter().chain(table::lines(&rows, &[], None)).collect()
    }

    fn by_revision(&self, undo: &Undo) -> String {
        let is_sharded = self.reader.shards.len() > 1;
        let text = |(id, revision): (&ShardId, &u64)| {
            if is_sharded || *id > 0 { format!("{id}:{revision}") } else { revision.to_string() }
        };
        format!(
            "--at-revision {}{}",
            Vec::from_iter(undo.revisions.iter().map(text)).join(","),
            self.choices(undo)
        )
    }

    /// The arguments that a restore needs beside the moment, each after a blank.
    fn choices(&self, undo: &Undo) -> String {
        let cluster = self.names_cluster.then(|| format!(" --cluster {:016x}", self.reader.cluster));
        undo.timelines.iter().map(|it| format!(" --timeline {}", it.id())).chain(cluster).collect()
    }

    fn json(&self) -> Value {
        let range = |range: &Range| {
            json!({
                "from": shown(range.from_ms),
                "until": shown(range.until_ms),
                "first_revision": range.bases[0].name.last,
                "last_revision": range.last,
                "bases": range.bases.len(),
                "timeline": range.timeline().id(),
            })
        };
        let lone = |base: &Range| json!({ "revision": base.last, "timeline": base.timeline().id() });
        let gap = |(from, until)| json!({ "from": shown(from), "until": shown(until) });
        let shard = |(id, shard): (&ShardId, &Shard)| {
            json!({
                "shard": id,
                "bytes": shard.objects.iter().map(|object| object.bytes).sum::<u64>(),
                "ranges": Value::from_iter(shard.ranges.iter().map(range)),
                "lone_bases": Value::from_iter(shard.lone_bases.iter().map(lone)),
                "gaps": Value::from_iter(shard.gaps().into_iter().map(gap)),
                "stranded_until": shard.stranded_until().map(shown),
            })
        };
        let flush = |(Found { timeline, flush }, undo): &(Found, Undo)| {
            json!({
                "shard": timeline.shard,
                "timeline": timeline.id(),
                "time": flush.time.time_ms.map(shown),
                "before": undo.time_ms.filter(|_| undo.timelines.is_empty()).map(shown),
                "arguments": Vec::from_iter(self.by_revision(undo).split(' ').map(str::to_owned)),
                "revision": flush.revision,
                "databases": flush.databases,
            })
        };
        json!({
            "cluster": format!("{:016x}", self.reader.cluster),
            "shards": Value::from_iter(self.reader.shards.iter().map(shard)),
            "flushes": Value::from_iter(self.flushes.iter().map(flush)),
        })
    }
}
