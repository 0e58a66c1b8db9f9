//! `Ledger`: who holds how much of a budget, and who is evicted at its limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use fiber_runtime::Fiber;

use super::{NAMES, Part};

/// The holder of an account.
#[derive(Debug)]
pub(super) struct Holder {
    id: u64,
    /// The fiber of a client's connection. A command has none: it looks at `is_evicted` as it
    /// grows.
    fiber: Option<Fiber>,
    /// Set under the lock of the ledger, and never cleared.
    is_evicted: AtomicBool,
    /// Whether all other accounts are evicted before this one.
    pub(super) is_spared: AtomicBool,
}

impl Holder {
    #[inline]
    pub(super) fn new(id: u64, fiber: Option<Fiber>) -> Holder {
        Holder { id, fiber, is_evicted: AtomicBool::new(false), is_spared: AtomicBool::new(false) }
    }

    #[inline]
    pub(super) fn is_evicted(&self) -> bool {
        self.is_evicted.load(Relaxed)
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) parts: [usize; NAMES.len()],
    /// The accounts that hold something and are not evicted, with their bytes.
    accounts: BTreeMap<u64, (Arc<Holder>, usize)>,
    /// What evicted accounts still hold. No other account is evicted for it.
    leaving: usize,
    /// Replies that wait for a commit or for the rest of their batch. They belong to no account,
    /// and leave soon. Further commands are refused for them, but no client is evicted.
    passing: usize,
    pub(super) evicted_clients: u64,
    pub(super) refused_commands: u64,
}

impl Ledger {
    /// Changes a charge from `before` to `after` bytes.
    pub(super) fn book(
        &mut self,
        holder: Option<&Arc<Holder>>,
        part: Option<Part>,
        before: usize,
        after: usize,
    ) {
        let change = |sum: &mut usize| {
            assert!(*sum >= before, "a charge of {before} bytes for {part:?} is in a sum of {sum}");
            *sum = *sum - before + after;
        };
        if let Some(part) = part {
            change(&mut self.parts[part as usize]);
        }
        match holder {
            None if part == Some(Part::Replies) => change(&mut self.passing),
            None => {}
            Some(holder) if holder.is_evicted() => change(&mut self.leaving),
            Some(holder) => {
                let (_, bytes) = self.accounts.entry(holder.id).or_insert_with(|| (Arc::clone(holder), 0));
                change(bytes);
                if *bytes == 0 {
                    self.accounts.remove(&holder.id);
                }
            }
        }
    }

    /// Evicts the largest accounts until the others fit. Returns the fibers to cancel.
    pub(super) fn evict(&mut self, limit: usize) -> Vec<Fiber> {
        let mut fibers = Vec::new();
        while let Some(id) = self.victim(limit) {
            let (holder, bytes) = self.accounts.remove(&id).expect("the victim has an account");
            holder.is_evicted.store(true, Relaxed);
            self.leaving += bytes;
            match &holder.fiber {
                Some(fiber) => fibers.push(fiber.clone()),
                None => self.refused_commands += 1,
            }
        }
        self.evicted_clients += fibers.len() as u64;
        fibers
    }

    fn victim(&self, limit: usize) -> Option<u64> {
        let excess = self.held().saturating_sub(self.room(limit));
        if excess == 0 {
            return None;
        }
        let spares_clients = excess <= self.passing;
        let candidates =
            self.accounts.values().filter(|(holder, _)| !spares_clients || holder.fiber.is_none());
        candidates
            .max_by_key(|(holder, bytes)| (!holder.is_spared.load(Relaxed), *bytes))
            .map(|(holder, _)| holder.id)
    }

    /// Whether clients hold more than half of their room.
    #[inline]
    pub(super) fn is_tight(&self, limit: usize) -> bool {
        self.held() > self.room(limit) / 2
    }

    /// What clients hold, without those that are evicted.
    #[inline]
    fn held(&self) -> usize {
        self.parts[..Part::WriteBatches as usize].iter().sum::<usize>().saturating_sub(self.leaving)
    }

    /// What the node's own parts leave for clients. It is at least half of the limit: evicting
    /// clients does not shrink those parts.
    #[inline]
    fn room(&self, limit: usize) -> usize {
        limit - self.parts[Part::WriteBatches as usize..].iter().sum::<usize>().min(limit / 2)
    }
}
