//! `CrossSlotCounters`: counts the requests that shards refuse or execute differently. A cluster
//! without shards counts them, too, so its operator can check before `kvctl shard enable`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use fiber_runtime::sync::Spin;
use kv_process::metrics::{Counter, Registry};
use kv_protocol::command::Program;
use kv_store::redis::{self, AsWords, CrossSlotEffect, Spec, name_of_program};

/// The counters of one node.
pub struct CrossSlotCounters {
    registry: Registry,
    /// The setting `split_requests`, which accepts [`CrossSlotEffect::NotAtomic`].
    splits_requests: bool,
    /// Whether requests may have come before this process counted. Relaxed: it is set before the
    /// ports open.
    has_gap: AtomicBool,
    /// The requests with an effect that the settings do not accept.
    breaking: Arc<Counter>,
    /// The names are those of rows, so they are few.
    by_command: Spin<BTreeMap<(CrossSlotEffect, &'static str), Arc<Counter>>>,
    /// A cache of `by_command` without a lock, by the `id` of a row and by effect.
    by_row: Box<[[OnceLock<Arc<Counter>>; CrossSlotEffect::COUNT]]>,
}

impl CrossSlotCounters {
    pub fn new(registry: &Registry, splits_requests: bool) -> CrossSlotCounters {
        let help = "Commands, transactions and scripts that fail or miss keys with shards, or would do so.";
        let breaking = registry.counter("kv_cross_slot_commands_total", help, &[]);
        let by_row = redis::rows().iter().map(|_| Default::default()).collect();
        let cross_slot = CrossSlotCounters {
            registry: registry.clone(),
            splits_requests,
            has_gap: AtomicBool::new(false),
            breaking,
            by_command: Spin::default(),
            by_row,
        };
        // A metric without a series would look like an older release.
        cross_slot.counter("mset", CrossSlotEffect::NotAtomic);
        cross_slot
    }

    fn counter(&self, command: &'static str, effect: CrossSlotEffect) -> Arc<Counter> {
        self.by_command.lock(|all| all.get(&(effect, command)).cloned()).unwrap_or_else(|| {
            let help = "Requests over several slots, by what shards do to them or would do.";
            let labels = [("command", command), ("effect", effect.texts().0)];
            let counter = self.registry.counter("kv_multi_slot_requests_total", help, &labels);
            self.by_command.lock(|all| all.insert((effect, command), Arc::clone(&counter)));
            counter
        })
    }

    #[inline]
    pub(crate) fn count(&self, command: &'static str, effect: CrossSlotEffect) {
        self.count_in(&self.counter(command, effect), effect);
    }

    fn count_in(&self, counter: &Counter, effect: CrossSlotEffect) {
        counter.increment();
        if self.breaks(effect) {
            self.breaking.increment();
        }
    }

    fn breaks(&self, effect: CrossSlotEffect) -> bool {
        effect != CrossSlotEffect::NotAtomic || !self.splits_requests
    }

    /// Notes that the cluster may have served requests before this process began to count.
    pub fn note_gap(&self) {
        self.has_gap.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_gap(&self) -> bool {
        self.has_gap.load(Ordering::Relaxed)
    }

    /// Counts a program of a client, if it has a cross-slot effect. See `Route::of` for `is_whole`.
    #[inline]
    pub fn note_program(&self, program: &Program, is_whole: bool) {
        if let Some(effect) = CrossSlotEffect::of_program(program, is_whole) {
            self.count(name_of_program(program), effect);
        }
    }

    /// Counts one command of a client, if it has a cross-slot effect.
    /// See `Route::of` for `is_whole`.
    pub fn note_command(&self, row: &Spec, database: u8, words: impl AsWords, is_whole: bool) {
        if let Some(effect) = CrossSlotEffect::of_command(row, database, &words, is_whole) {
            let counter = &self.by_row[row.id][effect.index()];
            self.count_in(counter.get_or_init(|| self.counter(row.command().name, effect)), effect);
        }
    }

    /// Counts what the scripts of a program have done. Their client may get no error, so a shard
    /// logs the first case of each kind.
    pub(crate) fn note_scripts(&self, program: &Program, effect: CrossSlotEffect, is_shard: bool) {
        let command = name_of_program(program);
        if is_shard && self.counter(command, effect).get() == 0 {
            tracing::warn!(
                target: "kvserver::hazards",
                command,
                "{}: give its keys one hash tag",
                effect.texts().1
            );
        }
        self.count(command, effect);
    }

    /// The requests that shards would break, in words, and how often they came.
    pub(crate) fn summary(&self) -> Vec<(String, u64)> {
        let mut all = self.by_command.lock(|all| all.clone());
        all.retain(|(effect, _), _| self.breaks(*effect));
        let lines =
            all.iter().map(|((effect, command), it)| (format!("{command}: {}", effect.texts().1), it.get()));
        lines.filter(|(_, count)| *count > 0).collect()
    }
}
