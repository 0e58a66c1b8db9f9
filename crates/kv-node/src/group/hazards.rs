//! `HazardCounters`: counts the requests that shards refuse or execute differently. A cluster
//! without shards counts them, too, so its operator can check before `kvctl shard enable`.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use fiber_runtime::sync::Spin;
use kv_process::metrics::{Counter, Registry};
use kv_protocol::command::Program;
use kv_store::redis::{self, AsWords, Hazard, Spec, name_of_program};

/// The counters of one node.
pub struct HazardCounters {
    registry: Registry,
    /// All but [`Hazard::NotAtomic`].
    breaking: Arc<Counter>,
    /// The names are those of rows, so they are few.
    by_command: Spin<BTreeMap<(Hazard, &'static str), Arc<Counter>>>,
    /// Some of the same, by the `id` of a row and by hazard, without a lock.
    by_row: Box<[[OnceLock<Arc<Counter>>; Hazard::COUNT]]>,
}

impl HazardCounters {
    pub fn new(registry: &Registry) -> HazardCounters {
        let help = "Commands, transactions and scripts that fail or miss keys with shards, or would do so.";
        let breaking = registry.counter("kv_cross_slot_commands_total", help, &[]);
        let by_row = redis::rows().iter().map(|_| Default::default()).collect();
        let hazards =
            HazardCounters { registry: registry.clone(), breaking, by_command: Spin::default(), by_row };
        // A metric without a series would look like an older release.
        hazards.counter("mset", Hazard::NotAtomic);
        hazards
    }

    fn counter(&self, command: &'static str, hazard: Hazard) -> Arc<Counter> {
        self.by_command.lock(|all| all.get(&(hazard, command)).cloned()).unwrap_or_else(|| {
            let help = "Requests over several slots, by what shards do to them or would do.";
            let labels = [("command", command), ("effect", hazard.texts().0)];
            let counter = self.registry.counter("kv_multi_slot_requests_total", help, &labels);
            self.by_command.lock(|all| all.insert((hazard, command), Arc::clone(&counter)));
            counter
        })
    }

    #[inline]
    pub(crate) fn count(&self, command: &'static str, hazard: Hazard) {
        self.count_in(&self.counter(command, hazard), hazard);
    }

    fn count_in(&self, counter: &Counter, hazard: Hazard) {
        counter.increment();
        if hazard != Hazard::NotAtomic {
            self.breaking.increment();
        }
    }

    /// Counts a program of a client, if it has a hazard. See `Route::of` for `is_whole`.
    #[inline]
    pub fn note_program(&self, program: &Program, is_whole: bool) {
        if let Some(hazard) = Hazard::of_program(program, is_whole) {
            self.count(name_of_program(program), hazard);
        }
    }

    /// Counts one command of a client, if it has a hazard. See `Route::of` for `is_whole`.
    pub fn note_command(&self, row: &Spec, database: u8, words: impl AsWords, is_whole: bool) {
        if let Some(hazard) = Hazard::of_command(row, database, &words, is_whole) {
            let counter = &self.by_row[row.id][hazard.index()];
            self.count_in(counter.get_or_init(|| self.counter(row.command().name, hazard)), hazard);
        }
    }

    /// Counts what the scripts of a program have done. Their client may get no error, so a shard
    /// logs the first case of each kind.
    pub(crate) fn note_scripts(&self, program: &Program, hazard: Hazard, is_shard: bool) {
        let command = name_of_program(program);
        if is_shard && self.counter(command, hazard).get() == 0 {
            tracing::warn!(
                target: "kvserver::hazards",
                command,
                "{}: give its keys one hash tag",
                hazard.texts().1
            );
        }
        self.count(command, hazard);
    }

    /// What was counted, in words, and how often.
    pub(crate) fn summary(&self) -> Vec<(String, u64)> {
        let all = self.by_command.lock(|all| all.clone());
        let lines =
            all.iter().map(|((hazard, command), it)| (format!("{command}: {}", hazard.texts().1), it.get()));
        lines.filter(|(_, count)| *count > 0).collect()
    }
}
