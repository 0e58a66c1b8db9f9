//! What the node gives its [`Group`](crate::group::Group), and the removal of expired keys.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use raft_core::replica::Replica;

use super::Node;
use crate::command::{KvError, ReadMode};
use crate::config::LeaseUse;
use crate::group::{Host, from_read};
use crate::keyspace::{Bounds, Store, Summary};
use crate::machine::KvMachine;

/// How often the leader looks for expired keys.
const PERIOD: Duration = Duration::from_millis(100);

/// The same while no key has a deadline.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// Entries that the leader appends at once to remove expired keys. Each removes some.
const REMOVALS: usize = 8;

/// What the effects of the smallest `max_command_bytes` may take beside it.
const EFFECT_OVERHEAD: usize = 64 << 10;

impl Host for Node {
    fn replica(&self) -> &Replica<KvMachine> {
        self.replica.get().expect("a batch is routed here after recovery")
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn now(&self, deadline: Instant) -> Result<u64, KvError> {
        self.read_clock(deadline)
    }

    fn confirm(&self, deadline: Instant, mode: ReadMode) -> Result<(), KvError> {
        let may_use_lease = match mode {
            ReadMode::Configured => self.config.settings.read_mode == LeaseUse::Always,
            ReadMode::Quorum => false,
            ReadMode::Lease => true,
        };
        if !(may_use_lease && self.replica().has_lease()) {
            self.replica().read_barrier(deadline).map_err(from_read)?;
        }
        Ok(())
    }

    fn version(&self) -> u16 {
        self.application_version()
    }

    fn bounds(&self) -> Bounds {
        let settings = &self.config.settings;
        Bounds {
            key_bytes: settings.max_key_bytes,
            value_bytes: settings.max_value_bytes,
            // Effects may be longer than their commands, and a script has only its own text.
            effect_bytes: 2 * settings.max_command_bytes + EFFECT_OVERHEAD,
            reply_bytes: settings.max_client_backlog_bytes,
            memory_bytes: 0,
        }
    }

    fn memory_limit(&self) -> u64 {
        self.memory.get(&self.store)
    }

    fn full_disk(&self) -> Option<String> {
        self.refusal_for_disk()
    }
}

impl Node {
    /// Removes some expired keys, and what emptied databases have left in memory, if this node
    /// leads. Returns the time until there may be more of them.
    fn remove_some_keys(&self) -> Duration {
        let summary = self.store.summary();
        let is_behind = |summary: &Summary| summary.has_ended || self.store.view().can_sweep();
        let was_behind = is_behind(&summary);
        if !was_behind && summary.next_deadline == u64::MAX {
            return IDLE_PERIOD;
        }
        let deadline = time::now() + PERIOD * 10;
        // Only a leader has a clock.
        let Ok(now) = self.read_clock(deadline) else { return PERIOD };
        if !was_behind && summary.next_deadline > now {
            return PERIOD;
        }
        let result = self.group.log_time(self, if was_behind { REMOVALS } else { 1 }, deadline);
        // Many keys may expire at once: clients' commands come between the removals.
        if result.is_ok() && is_behind(&self.store.summary()) { PERIOD / 50 } else { PERIOD }
    }
}

/// Removes expired keys whenever this node leads. Returns when the node stops.
pub(super) fn remove_ended_keys(node: &Node) {
    while !node.is_stopping() {
        node.stop.tick(node.remove_some_keys());
    }
}
