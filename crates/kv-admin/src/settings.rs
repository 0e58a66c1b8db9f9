//! The settings that `CONFIG SET` changes on all nodes.

mod edits;
mod overrides;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::Mutex;
use kv_config::Config;
use kv_config::stored::{MEMORY_SETTING, POLICY_SETTING};
use kv_node::forward::barrier::ReadBarrier;
use kv_node::group::{Answer, Forwarding, Group, RequestOptions};
use kv_node::shards::{self, Port, Shards};
use kv_node::storage::space::Space;
use kv_protocol::command::{Call, Error, Program};
use kv_store::keyspace::{RESERVED_DATABASE, reserved};

use overrides::Overrides;

pub struct StoredSettings {
    config: Arc<Config>,
    group: Arc<Group>,
    shards: Arc<Shards>,
    barrier: Arc<ReadBarrier>,
    space: Arc<Space>,
    /// What the data directory has. `None` until the edits of the configuration file are applied.
    recorded: Mutex<Option<Overrides>>,
    /// What the data directory had at the start.
    former: Overrides,
    /// The configuration file has edits that are not in force yet.
    has_edits: AtomicBool,
    /// It has an edit of `max_memory` that this node must not impose on the other shards.
    has_refused_edit: AtomicBool,
}

impl StoredSettings {
    /// With `follows_edits`, the caller must [start](StoredSettings::start) it. Called in a fiber.
    pub fn new(
        config: &Arc<Config>,
        group: &Arc<Group>,
        shards: &Arc<Shards>,
        barrier: &Arc<ReadBarrier>,
        space: &Arc<Space>,
        follows_edits: bool,
    ) -> Arc<StoredSettings> {
        let former = if follows_edits { edits::read(config, group, space) } else { Overrides::default() };
        Arc::new(StoredSettings {
            config: Arc::clone(config),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            barrier: Arc::clone(barrier),
            space: Arc::clone(space),
            recorded: Mutex::new(None),
            has_edits: AtomicBool::new(former.is_edited_in(&config.settings)),
            has_refused_edit: AtomicBool::new(false),
            former,
        })
    }

    /// See [`kv_listeners::api::Administer::keep_settings`].
    pub fn store_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<(), Error> {
        let call = |&(name, value): &(&str, i64)| {
            let key = reserved::key(reserved::SETTING, name.as_bytes());
            // With the value of the conf file, the conf files decide again. Those of shards may
            // differ.
            let is_own = match name {
                MEMORY_SETTING => value.cast_unsigned() == self.group.memory.own_limit(),
                _ => self.group.config.declared.get(name) == Some(value),
            };
            let words = match is_own && self.group.store.routes().is_none() {
                true => vec![Bytes::from("DEL"), key],
                false => vec![Bytes::from("SET"), key, value.to_string().into()],
            };
            Call { database: RESERVED_DATABASE, words }
        };
        let transaction =
            Program::Transaction { watched: Vec::new(), calls: settings.iter().map(call).collect() };
        self.run_program(transaction, deadline)?;
        if settings.iter().any(|(name, _)| [MEMORY_SETTING, POLICY_SETTING].contains(name)) {
            // The leader follows them from its next write on. This one changes nothing. If it
            // fails, the executor notices them when it is idle.
            let _ = self.run_program(shards::write_without_effect(), deadline);
        }
        self.barrier.await_own_state(deadline);
        self.record_overrides();
        Ok(())
    }

    fn run_program(&self, program: Program, deadline: Instant) -> Answer<Program> {
        let forwarding =
            if self.config.settings.forward { Forwarding::ThroughOthers } else { Forwarding::Off };
        let options = RequestOptions { forwarding, ..RequestOptions::until(deadline) };
        self.shards.run(&[program], &options, Port::Plain).remove(0)
    }
}
