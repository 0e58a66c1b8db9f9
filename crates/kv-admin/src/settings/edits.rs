//! Makes an edit of the configuration file replace an earlier value of `CONFIG SET`.
//!
//! The first node that restarts with the edit stores the new value for all nodes. Removing the
//! stored value would not do: a leader that has not restarted yet would go back to its old file.
//! Until the value is stored, the node holds back the requests of its clients.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fiber_runtime::{offload, time};
use kv_config::Config;
use kv_config::stored::MEMORY_SETTING;
use kv_node::group::Group;
use kv_node::shards;
use kv_node::storage::directory;
use kv_node::storage::space::Space;
use kv_process::runtime::spawn_for;
use kv_protocol::command::{Call, Error, Program, Refusal};
use kv_protocol::slots::FIRST_SHARD;
use kv_store::keyspace::{RESERVED_DATABASE, reserved};
use raft_core::members::notes;

use super::StoredSettings;
use super::overrides::Overrides;

/// The name of the record in the data directory.
const FILE: &str = "overrides";

/// Pause between two attempts to apply the edits, and between two looks of a request that waits.
const RETRY_PERIOD: Duration = Duration::from_millis(20);

/// Pause between two looks for a `CONFIG SET` at another node.
const PERIOD: Duration = Duration::from_secs(1);

const REFUSED_EDIT: &str = "max_memory is edited in the configuration file, but CONFIG SET has given all shards one \
    limit: change it with CONFIG SET maxmemory or in the file of shard 0, or undo the edit";

/// Reads the record of a node.
pub(super) fn read(config: &Config, group: &Group, space: &Space) -> Overrides {
    let path = directory::path(&config.settings.data, group.id()).join(FILE);
    Overrides::parse(&offload(|| notes::read(space.volume(), &path)).ok().flatten().unwrap_or_default())
}

impl StoredSettings {
    /// Whether the configuration file has edits that are not in force yet.
    #[inline]
    pub fn has_edits(&self) -> bool {
        self.has_edits.load(Ordering::Acquire)
    }

    /// Waits until the edits of the configuration file are in force.
    ///
    /// # Errors
    /// They are not at `deadline`.
    #[inline]
    pub fn await_edits(&self, deadline: Instant) -> Result<(), Error> {
        while self.has_edits() {
            if self.group.is_stopping() || time::now() + RETRY_PERIOD >= deadline {
                return Err(Error::refused(Refusal::Starting));
            }
            time::sleep(RETRY_PERIOD);
        }
        Ok(())
    }

    /// Checks that the node follows its configuration file.
    ///
    /// # Errors
    /// Why the node is not ready.
    pub fn check_edits(&self) -> Result<(), &'static str> {
        if self.has_edits() {
            Err("the edited settings of the configuration are not in force yet")
        } else if self.has_refused_edit.load(Ordering::Relaxed) {
            Err(REFUSED_EDIT)
        } else {
            Ok(())
        }
    }

    /// Starts the fiber that applies the edits, and then keeps the record current.
    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "overrides", Self::follow_overrides);
    }

    fn follow_overrides(self: &Arc<Self>) {
        while self.check_edits().is_err() {
            if self.group.is_stopping() {
                return;
            } else if self.group.is_caught_up() && self.apply_edits().is_ok() {
                // Pairs with the load in `has_edits`.
                self.has_edits.store(false, Ordering::Release);
            }
            self.group.stop.tick(RETRY_PERIOD);
        }
        *self.recorded.lock() = Some(self.former.clone());
        while !self.group.is_stopping() {
            self.record_overrides();
            self.group.stop.tick(PERIOD);
        }
    }

    /// Stores the values of the keys that were edited since the last start.
    fn apply_edits(&self) -> Result<(), Error> {
        let mut edits =
            self.overrides().edits_since(&self.former, self.group.memory.own_limit().cast_signed());
        edits.retain(|(name, value)| self.group.store.view().setting(name) != Some(*value));
        // All shards share the stored settings, but their files may differ in `max_memory`. The
        // limit of a small shard would make a large one evict keys.
        let is_other_shard = self.group.store.routes().is_some_and(|it| it.own.shard != FIRST_SHARD);
        let refused = edits.extract_if(.., |(name, _)| is_other_shard && *name == MEMORY_SETTING).count();
        self.has_refused_edit.store(refused > 0, Ordering::Relaxed);
        if edits.is_empty() {
            return Ok(());
        }
        let call = |(name, value): &(&str, i64)| {
            let key = reserved::key(reserved::SETTING, name.as_bytes());
            Call { database: RESERVED_DATABASE, words: vec!["SET".into(), key, value.to_string().into()] }
        };
        let calls = edits.iter().map(call).collect();
        let deadline = self.group.call_deadline(self.config.settings.request_timeout_ms);
        self.run_program(Program::Transaction { watched: Vec::new(), calls }, deadline)?;
        // The leader follows a limit from its next write on.
        let _ = self.run_program(shards::write_without_effect(), deadline);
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
