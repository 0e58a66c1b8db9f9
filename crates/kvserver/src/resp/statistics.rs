//! The statistics of the listener for the rest of the node: scripts add their calls, and the
//! dashboard reads them.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use kv_store::redis::session::Listener;
use kv_store::redis::{self, Spec};
use serde::{Deserialize, Serialize};

use super::local::information;
use super::server::{Door, ServerHandle};

pub(super) struct ForScripts {
    /// Weak: the listener holds the node, which holds this.
    pub(super) door: Weak<Door>,
    pub(super) port: u16,
}

impl Listener for ForScripts {
    fn info(&self, sections: &[String]) -> Option<String> {
        Some(information::text(&*self.door.upgrade()?, self.port, sections))
    }

    fn note_call(&self, spec: &Spec, took: Duration, has_failed: bool) {
        self.door.upgrade().inspect(|door| door.latencies.count_call(spec, took, has_failed));
    }

    fn note_error(&self, message: &str) {
        let code = message.split(' ').next().unwrap_or_default();
        self.door.upgrade().inspect(|door| door.errors.note(vec![code.into()]));
    }
}

/// An entry of the slow log without anything that the client has chosen.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SlowCommand {
    /// When it ended, since 1970.
    time_ms: u64,
    command: String,
    took_us: u64,
}

/// For each command that was requested: the requests, and their time together in microseconds.
pub(crate) type CommandTotals = BTreeMap<String, (u64, u64)>;

impl ServerHandle {
    /// The newest entries of the slow log, newest first.
    pub(crate) fn slow_commands(&self, count: usize) -> Vec<SlowCommand> {
        let entries = self.door.slow.newest(count).into_iter();
        entries
            .map(|it| SlowCommand {
                time_ms: it.time * 1000,
                command: it.command.to_owned(),
                took_us: it.took.as_micros() as u64,
            })
            .collect()
    }

    pub(crate) fn clients(&self) -> u64 {
        self.door.front.len() as u64
    }

    /// Since the start.
    pub(crate) fn command_totals(&self) -> CommandTotals {
        let metrics = &self.door.metrics;
        let all = redis::commands().zip(metrics.requests.iter().zip(&metrics.times));
        all.filter(|(_, (requests, _))| requests.get() > 0)
            .map(|(spec, (requests, time))| (spec.name.to_owned(), (requests.get(), time.get() / 1000)))
            .collect()
    }
}
