//! Checks that this node has the archive of the others. A member looks for the newest object of its
//! shard's writer. The writer of shard 0 looks for objects of each other shard, and their writers
//! for those of shard 0.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kv_process::background::Job;
use kv_protocol::slots::{FIRST_SHARD, ShardId};

use super::{Archiver, Check};

/// The time between two checks for the same [`Sought`], and between two that fail.
const PERIOD: Duration = Duration::from_secs(900);
const PAUSE: Duration = Duration::from_secs(4);

/// What a node looks for.
#[derive(PartialEq, Eq)]
enum Sought {
    /// An object of this uploader. Another node, or one that has restarted, may have another
    /// directory.
    Writer(Option<(u64, u64)>),
    Shards(u64, Vec<ShardId>),
}

impl Archiver {
    pub(super) fn check_sharing(self: &Arc<Self>) {
        let mut found = None;
        while !self.is_closing() {
            self.closing.tick(PAUSE);
            // The sample is taken second, so that it is not the object of an earlier uploader.
            let sought = self.sought();
            let result = match (self.sharing.sample(), sought) {
                (None, _) => Ok(()),
                (_, sought)
                    if found.as_ref().is_some_and(|(it, until)| *it == sought && time::now() < *until) =>
                {
                    Ok(())
                }
                (sample, sought) => {
                    let result = match &sought {
                        Sought::Writer(None) => self.sharing.find(sample),
                        Sought::Writer(Some((id, _))) => self
                            .sharing
                            .find(sample)
                            .map_err(|error| format!("{error}; node {id} writes the archive")),
                        Sought::Shards(cluster, ids) => {
                            ids.iter().try_for_each(|id| self.sharing.find_shard(*cluster, *id))
                        }
                    };
                    found = result.is_ok().then(|| (sought, time::now() + PERIOD));
                    result
                }
            };
            self.group.failures.set_for(Job::ArchiveCheck, Check::Sharing as u64, result.err());
        }
    }

    fn sought(&self) -> Sought {
        let status = self.reporter.archive_status().unwrap_or_default();
        if !status.is_writer {
            return Sought::Writer(status.uploader);
        }
        let Some(routes) = self.group.store.routes() else { return Sought::Shards(0, Vec::new()) };
        let is_first = routes.own.shard == FIRST_SHARD;
        let others = routes.map.shards.keys().copied().filter(|id| is_first != (*id == FIRST_SHARD));
        Sought::Shards(routes.own.cluster, others.collect())
    }
}
