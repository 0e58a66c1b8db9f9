//! What `INFO` counts: since the start, or since `CONFIG RESETSTAT`. `/metrics` only grows.

use std::collections::BTreeMap;

use fiber_runtime::sync::Spin;

use super::encode::OTHER_CODE;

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
    /// The counts since `earlier`. None is below zero: another client may have reset them
    /// meanwhile.
    pub(super) fn since(mut self, earlier: &Totals) -> Totals {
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

    pub(super) fn reset(&self) {
        let old = self.0.lock(std::mem::take);
        drop(old);
    }
}
