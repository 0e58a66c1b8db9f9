//! What `INFO` counts: since the start, or since `CONFIG RESETSTAT`. `/metrics` only grows.

use std::collections::BTreeMap;
use std::sync::Arc;

use fiber_runtime::sync::Spin;

use super::encode::OTHER_CODE;
use super::server::Door;

/// The counts at one moment, or the difference between two.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) commands: u64,
    pub(super) received_bytes: u64,
    pub(super) sent_bytes: u64,
    pub(super) connections: u64,
    pub(super) refused: u64,
    pub(super) protocol_errors: u64,
    pub(super) hits: u64,
    pub(super) misses: u64,
    pub(super) ended_keys: u64,
    pub(super) lazily_freed: u64,
}

impl Totals {
    fn since_start(door: &Door) -> Totals {
        let metrics = &door.metrics;
        Totals {
            commands: metrics.commands(),
            received_bytes: door.front.traffic.received.get(),
            sent_bytes: door.front.traffic.sent.get(),
            connections: door.front.accepted.get(),
            refused: door.front.refused.get(),
            protocol_errors: metrics.protocol_errors.get(),
            hits: metrics.hits.get(),
            misses: metrics.misses.get(),
            ended_keys: door.node.ended_keys(),
            lazily_freed: kv_store::value::lazily_freed().1,
        }
    }

    /// The counts since `earlier`. None is below zero: another client may have reset them
    /// meanwhile.
    fn since(mut self, earlier: &Totals) -> Totals {
        fn subtract(count: &mut u64, earlier: u64) {
            *count = count.saturating_sub(earlier);
        }
        subtract(&mut self.commands, earlier.commands);
        subtract(&mut self.received_bytes, earlier.received_bytes);
        subtract(&mut self.sent_bytes, earlier.sent_bytes);
        subtract(&mut self.connections, earlier.connections);
        subtract(&mut self.refused, earlier.refused);
        subtract(&mut self.protocol_errors, earlier.protocol_errors);
        subtract(&mut self.hits, earlier.hits);
        subtract(&mut self.misses, earlier.misses);
        subtract(&mut self.ended_keys, earlier.ended_keys);
        subtract(&mut self.lazily_freed, earlier.lazily_freed);
        self
    }
}

/// Most codes of errors that are counted apart. Scripts make up their own.
const MAX_CODES: usize = 128;

/// Longest such code.
const MAX_CODE_BYTES: usize = 64;

/// Errors that clients got, by their codes, since the start or since `CONFIG RESETSTAT`.
#[derive(Debug, Default)]
pub(super) struct Errors(Spin<BTreeMap<Box<str>, u64>>);

impl Errors {
    pub(super) fn note(&self, codes: Vec<Box<str>>) {
        self.0.lock(|counts| {
            for code in codes {
                let is_known = counts.contains_key(&code);
                let fits = is_known || (counts.len() < MAX_CODES && code.len() <= MAX_CODE_BYTES);
                *counts.entry(if fits { code } else { OTHER_CODE.into() }).or_default() += 1;
            }
        });
    }

    pub(super) fn all(&self) -> BTreeMap<Box<str>, u64> {
        self.0.lock(|counts| counts.clone())
    }

    fn reset(&self) {
        let old = self.0.lock(std::mem::take);
        drop(old);
    }
}

impl Door {
    /// What `INFO` shows.
    pub(super) fn totals(&self) -> Totals {
        let totals = Totals::since_start(self);
        let earlier = self.reset_at.lock(|earlier| earlier.clone());
        totals.since(&earlier)
    }

    /// From now on `INFO` counts from zero.
    pub(super) fn reset_totals(&self) {
        self.errors.reset();
        self.latencies.reset();
        let totals = Arc::new(Totals::since_start(self));
        let old = self.reset_at.lock(|earlier| std::mem::replace(earlier, totals));
        drop(old);
    }
}
