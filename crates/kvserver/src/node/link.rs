//! The node behind its listener for Redis clients.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Node;
use crate::command::since::TYPES_SINCE;
use crate::command::{Origin, Program, ReadMode};
use crate::keyspace::notices::Notices;
use crate::resp::{Link, LocalReads};
use crate::service::ExecuteOptions;
use crate::wire::programs::ProgramAnswer;

impl Link for Node {
    fn node(&self) -> u64 {
        self.id.0
    }

    fn leader(&self) -> Option<u64> {
        Some(self.leader_now(self.group.replica.get()?.standing().2)?.0)
    }

    fn cluster_name(&self) -> &str {
        &self.config.settings.cluster
    }

    fn server_name(&self) -> &str {
        &self.config.settings.later().hello_server
    }

    fn notices(&self) -> &Notices {
        &self.group.store.notices
    }

    fn announce(&self, index: u64) {
        // Without a leader there is no read under a lease.
        let _ = self.await_leader(index);
    }

    fn has_types(&self) -> bool {
        self.group.understands(TYPES_SINCE)
    }

    fn evicted_keys(&self) -> u64 {
        self.group.evicted.load(Ordering::Relaxed)
    }

    fn history_bytes(&self) -> u64 {
        let log = self.group.replica.get().map_or(0, |replica| replica.log_memory_bytes());
        self.group.store.changes().bytes() as u64 + log
    }

    fn round_trip(&self) -> Duration {
        self.group.round_trip()
    }

    fn slow_script(&self, least: Duration) -> Option<bool> {
        self.group.slow_script(least)
    }

    fn run_as(
        &self,
        connection: u64,
        programs: &[Program],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<ProgramAnswer> {
        let origin = Origin { author: self.group.store.receipts.author(connection), ..Origin::default() };
        let options = ExecuteOptions::new(deadline, reply_bytes, mode, self.forwarding());
        self.execute_first(programs, ExecuteOptions { origin, ..options })
    }

    fn read_local(
        &self,
        programs: &[Program],
        local: &mut LocalReads,
        deadline: Instant,
        reply_bytes: usize,
    ) -> Option<Vec<ProgramAnswer>> {
        let options = ExecuteOptions::new(deadline, reply_bytes, ReadMode::Configured, self.forwarding());
        self.read_locally(programs, local, options.terms())
    }
}
