//! `Archive`: a real directory into which simulated nodes archive. Each node reaches it through a
//! link of its own, so that it can be cut off alone.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use fiber_runtime::time;
use kv_archive::bucket::{Bucket, Location};
use kv_archive::listing::Scope;
use kv_archive::reader::Reader;
use kv_node::peers::full_status::ArchiveStatus;
use kvserver::daemon::sim;
use tempfile::TempDir;

use crate::client::Value;
use crate::cluster::Cluster;
use crate::draw::{one_in, pick};
use crate::machine::Machine;
use crate::simulate::within;

/// Within this time, a new base makes up for a lost or damaged object of a short log.
pub(crate) const AUDIT_TIME: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(crate) struct Archive(TempDir);

impl Archive {
    pub(crate) fn new() -> Archive {
        let archive = Archive(tempfile::tempdir().unwrap());
        std::fs::create_dir(archive.path()).unwrap();
        std::fs::write(archive.0.path().join("file"), "").unwrap();
        archive
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.0.path().join("objects")
    }

    pub(crate) fn reader(&self) -> Reader {
        let bucket = Bucket::open(&Location::Directory(self.path())).unwrap();
        Reader::open(&bucket, None, &Scope::Whole, &mut |_| {}).unwrap()
    }

    /// The names of all objects but those of the inventory, in order.
    pub(crate) fn objects(&self) -> Vec<String> {
        sim::list_objects(&self.path()).into_iter().filter(|name| !name.contains("/inventory/")).collect()
    }

    /// The value of the key `archive` for a machine.
    pub(crate) fn setting(&self, machine: &Machine) -> PathBuf {
        let link = self.0.path().join(machine.to_string());
        if !link.is_symlink() {
            symlink("objects", &link).unwrap();
        }
        link
    }

    pub(crate) fn set_reachable(&self, machine: &Machine, is_reachable: bool) {
        let link = self.setting(machine);
        std::fs::remove_file(&link).unwrap();
        symlink(if is_reachable { "objects" } else { "file" }, &link).unwrap();
    }

    /// Gives a machine a directory of its own under the same setting.
    pub(crate) fn set_private(&self, machine: &Machine) {
        let link = self.setting(machine);
        std::fs::remove_file(&link).unwrap();
        let own = self.0.path().join(format!("{machine}-own"));
        std::fs::create_dir(&own).unwrap();
        symlink(own, &link).unwrap();
    }

    /// Removes or damages some object, more often a new one.
    pub(crate) fn harm(&self) {
        let objects = self.objects();
        let name = pick(&objects[objects.len().saturating_sub(pick(&[4, usize::MAX]))..]);
        if one_in(2) { std::fs::remove_file(self.path().join(name)).unwrap() } else { self.damage(&name) }
    }

    pub(crate) fn damage(&self, name: &str) {
        let mut bytes = std::fs::read(self.path().join(name)).unwrap();
        bytes.last_mut().into_iter().for_each(|byte| *byte ^= 1);
        std::fs::write(self.path().join(name), bytes).unwrap();
    }
}

/// The true date, in milliseconds since 1970.
pub(crate) fn date_ms() -> u64 {
    time::date().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// The status of the member that knows the latest moment in the archive of a shard.
pub(crate) fn newest_status(cluster: &Cluster, shard: usize) -> ArchiveStatus {
    let states = cluster.members(shard).into_iter().filter_map(|member| member.archive_status());
    states.max_by_key(|status| status.until_ms).unwrap_or_default()
}

/// Waits until all shards can restore a moment, and returns how long that took.
#[track_caller]
pub(crate) fn await_moment(cluster: &Cluster, moment_ms: u64) -> Duration {
    let began = time::now();
    for shard in 0..cluster.layout.shards {
        within(cluster.settle_time(), || match newest_status(cluster, shard) {
            status if status.until_ms >= moment_ms => Ok(()),
            status => Err(format!("the archive of shard {shard} lacks {moment_ms}: {status:?}")),
        });
    }
    time::now() - began
}

/// Restores a moment, and returns the values of strings. A missing one is empty.
pub(crate) fn restored(cluster: &Cluster, moment_ms: u64, keys: &[String]) -> Result<Vec<String>, String> {
    restored_from(cluster, Some(moment_ms), None, keys)
}

/// As [`restored`], also for the latest moment and for one timeline.
pub(crate) fn restored_from(
    cluster: &Cluster,
    moment_ms: Option<u64>,
    timeline: Option<&str>,
    keys: &[String],
) -> Result<Vec<String>, String> {
    let pieces = sim::restore(&cluster.archive().path(), moment_ms, timeline, "0-16383".parse()?)?;
    let value = |key: &String| {
        let mut owners = pieces.iter().filter(|(slots, _)| slots.contains(sim::slot(key)));
        let mut backup = &owners.next().expect("each slot has an owner").1[..];
        assert!(owners.next().is_none(), "{key} comes from two shards");
        let commands = Vec::from_iter(std::iter::from_fn(|| Value::parse(&mut backup)));
        let set = commands.iter().map(Value::texts).find(|words| words.starts_with(&["SET", key]));
        set.map_or(String::new(), |words| words[2].to_owned())
    };
    Ok(keys.iter().map(value).collect())
}
