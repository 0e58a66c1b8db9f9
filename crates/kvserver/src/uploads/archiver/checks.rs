//! Checks that this node has the archive of the others. A member looks for the newest object of its
//! shard's writer. The writer of shard 0 looks for objects of each other shard, and their writers
//! for those of shard 0.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;
use kv_process::background::Job;
use kv_protocol::slots::{FIRST_SHARD, ShardId};

use super::{Archiver, Check};

/// The time between two checks, and between two that fail.
const PERIOD: Duration = Duration::from_secs(900);
const PAUSE: Duration = Duration::from_secs(4);

/// What a node looks for.
#[derive(PartialEq, Eq)]
enum Sought {
    Writer,
    Shards(u64, Vec<ShardId>),
}

impl Archiver {
    pub(super) fn check_sharing(self: &Arc<Self>) {
        let mut found = None;
        while !self.is_closing() {
            self.closing.tick(PAUSE);
            let result = match (self.sharing.sample(), self.sought()) {
                (None, _) => Ok(()),
                (_, sought)
                    if found.as_ref().is_some_and(|(it, until)| *it == sought && time::now() < *until) =>
                {
                    Ok(())
                }
                (sample, sought) => {
                    let result = match &sought {
                        Sought::Writer => self.sharing.find(sample),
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
        if !self.reporter.archive_status().is_some_and(|status| status.is_writer) {
            return Sought::Writer;
        }
        let Some(routes) = self.group.store.routes() else { return Sought::Shards(0, Vec::new()) };
        let is_first = routes.own.shard == FIRST_SHARD;
        let others = routes.map.shards.keys().copied().filter(|id| is_first != (*id == FIRST_SHARD));
        Sought::Shards(routes.own.cluster, others.collect())
    }
}
