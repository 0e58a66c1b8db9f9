//! Makes an edit of the configuration file replace an earlier value of `CONFIG SET`.
//!
//! The first node that restarts with the edit stores the new value for all nodes. Removing the
//! stored value would not do: a leader that has not restarted yet would go back to its old file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::offload;
use kv_node::storage::directory;
use kv_process::runtime::spawn_for;
use kv_protocol::command::{Call, Error, Program};
use kv_protocol::slots::FIRST_SHARD;
use kv_store::keyspace::{RESERVED_DATABASE, reserved};
use raft_core::members::notes;

use super::StoredSettings;
use super::overrides::Overrides;

/// The name of the record in the data directory.
const FILE: &str = "overrides";

/// Pause between two attempts to apply the edits.
const RETRY_PERIOD: Duration = Duration::from_millis(100);

/// Pause between two looks for a `CONFIG SET` at another node.
const PERIOD: Duration = Duration::from_secs(1);

impl StoredSettings {
    /// Starts the fiber that applies the edits, and then keeps the record current.
    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "overrides", Self::follow_overrides);
    }

    fn follow_overrides(self: &Arc<Self>) {
        let text = offload(|| notes::read(self.space.volume(), &self.directory().join(FILE)));
        let former = Overrides::parse(&text.ok().flatten().unwrap_or_default());
        while former != Overrides::default() {
            if self.group.is_stopping() {
                return;
            } else if self.group.is_caught_up() && self.apply_edits(&former).is_ok() {
                break;
            }
            self.group.stop.tick(RETRY_PERIOD);
        }
        *self.recorded.lock() = Some(former);
        while !self.group.is_stopping() {
            self.record_overrides();
            self.group.stop.tick(PERIOD);
        }
    }

    /// Stores the values of the keys that were edited since the record `former` was written.
    fn apply_edits(&self, former: &Overrides) -> Result<(), Error> {
        let edits = self.overrides().edits_since(former, self.group.memory.own_limit().cast_signed());
        // All shards share the stored settings, but their files may differ in `max_memory`.
        if edits.is_empty() || self.group.store.routes().is_some_and(|it| it.own.shard != FIRST_SHARD) {
            return Ok(());
        }
        let call = |(name, value): &(&str, i64)| {
            let key = reserved::key(reserved::SETTING, name.as_bytes());
            Call { database: RESERVED_DATABASE, words: vec!["SET".into(), key, value.to_string().into()] }
        };
        let calls = edits.iter().map(call).collect();
        let deadline = self.group.call_deadline(self.config.settings.request_timeout_ms);
        self.run_program(Program::Transaction { watched: Vec::new(), calls }, deadline)?;
        self.barrier.await_own_state(deadline);
        for (setting, _) in edits {
            tracing::info!(
                target: "kvserver::settings",
                setting,
                "the edited configuration file replaces the value of CONFIG SET"
            );
        }
        Ok(())
    }

    /// Writes the record if the overrides have changed. After a failure, the next call tries again.
    pub(super) fn record_overrides(&self) {
        let mut recorded = self.recorded.lock();
        let overrides = self.overrides();
        // A node that has not caught up may lack stored values.
        if recorded.as_ref().is_none_or(|it| *it == overrides) || !self.group.is_caught_up() {
            return;
        }
        let text = overrides.to_string();
        if offload(|| notes::write(self.space.volume(), &self.directory(), FILE, &text)).is_ok() {
            *recorded = Some(overrides);
        }
    }

    fn overrides(&self) -> Overrides {
        Overrides::of(&self.config.settings, |name| self.group.store.view().setting(name))
    }

    fn directory(&self) -> PathBuf {
        directory::path(&self.config.settings.data, self.group.id())
    }
}
