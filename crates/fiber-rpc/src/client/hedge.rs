//! Makes a second attempt of a call that takes longer than most, while the first goes on.
//!
//! ```text
//!  0                       delay                      answer
//!  ├── first attempt ────────┼───────────────────────────┼─ ─ cancelled
//!                            └── second, another peer ───┘
//! ```
//!
//! The latency of a call is then the smaller one of two, which shortens the tail of the
//! distribution. With a delay at the 95th percentile this costs five per cent more calls. Only
//! idempotent requests are made twice, since both attempts may be executed. The first answer wins
//! and the other attempt is cancelled. A transient failure does not count as an answer while the
//! other attempt goes on.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{Handle, time};

use super::budget::{Budget, BudgetConfig};
use super::quantile::Latencies;
use super::retry::{ATTEMPT_METADATA, is_transient};
use crate::call::{Caller, Readiness, Reply, Request};
use crate::channel::ClientStream;
use crate::channel::pending::PendingCall;
use crate::error::CallError;
use crate::request::Tried;

/// When the second attempt of a call starts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum HedgeDelay {
    /// A fixed time after the first attempt.
    Fixed(Duration),
    /// When the call has taken longer than this share of the recent calls (of the last 10 to 20 s).
    /// Until 100 calls have been measured there is no second attempt.
    Observed {
        /// The share of calls, from 0 to 1: 0.95 for the 95th percentile.
        quantile: f64,
        /// Never sooner than this.
        floor: Duration,
    },
}

/// Figures of a [`Hedge`].
#[derive(Clone, Debug)]
pub struct HedgeConfig {
    /// When the second attempt of a call starts. Default at the measured 95th percentile, but not
    /// before 1 ms: below it the second attempt costs more than it gains.
    pub delay: HedgeDelay,
    /// Limit of all second attempts together. Default a tenth of the calls, twice what the 95th
    /// percentile needs. Without a limit nearly every call would be made twice when everything
    /// becomes slow.
    pub budget: BudgetConfig,
}

impl Default for HedgeConfig {
    fn default() -> HedgeConfig {
        HedgeConfig {
            delay: HedgeDelay::Observed { quantile: 0.95, floor: Duration::from_millis(1) },
            budget: BudgetConfig { share: 0.1, min_per_second: 1.0, burst: 50 },
        }
    }
}

/// Latencies that must have been measured before a call counts as slow.
const ENOUGH_OBSERVED: u64 = 100;
/// Latencies are forgotten after one to two of these.
const WINDOW: Duration = Duration::from_secs(10);
/// How long a measured delay is used before it is computed again.
const FRESH: Duration = Duration::from_millis(100);

/// Figures of a [`Hedge`] since it was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HedgeStats {
    /// Calls of idempotent requests.
    pub calls: u64,
    /// Second attempts.
    pub hedged: u64,
    /// Calls that the second attempt answered first.
    pub won: u64,
    /// Second attempts that the budget did not allow.
    pub over_budget: u64,
}

/// A [`Caller`] that makes slow calls of idempotent requests a second time. Cheap to clone; clones
/// share budget, latencies and figures.
///
/// All methods called through one `Hedge` share one distribution of latencies: use one for each
/// kind of method. Over a [`Balanced`](crate::Balanced) the second attempt goes to another peer.
/// Each call takes a fiber unless `C` is a [`Channel`](crate::Channel).
pub struct Hedge<C> {
    inner: Arc<Inner<C>>,
}

struct Inner<C> {
    caller: C,
    config: HedgeConfig,
    state: Spin<State>,
    calls: AtomicU64,
    hedged: AtomicU64,
    won: AtomicU64,
    over_budget: AtomicU64,
}

struct State {
    budget: Budget,
    latencies: Latencies,
    observed: Option<Duration>,
    observed_until: Instant,
}

impl State {
    fn delay(&mut self, config: HedgeDelay, now: Instant) -> Option<Duration> {
        let (quantile, floor) = match config {
            HedgeDelay::Fixed(delay) => return Some(delay),
            HedgeDelay::Observed { quantile, floor } => (quantile, floor),
        };
        if now >= self.observed_until {
            self.observed_until = now + FRESH;
            self.observed = (self.latencies.counted(now) >= ENOUGH_OBSERVED)
                .then(|| self.latencies.quantile(quantile, now))
                .flatten();
        }
        self.observed.map(|delay| delay.max(floor))
    }
}

impl<C: Caller + Clone> Hedge<C> {
    /// Makes slow calls of `caller` twice.
    ///
    /// # Panics
    /// If the quantile is not between 0 and 1, or a figure of the budget is negative or not a
    /// number.
    pub fn new(caller: C, config: HedgeConfig) -> Hedge<C> {
        if let HedgeDelay::Observed { quantile, .. } = config.delay {
            assert!((0.0..=1.0).contains(&quantile), "a quantile is from 0 to 1, not {quantile}");
        }
        config.budget.check();
        let now = time::now();
        let state = State {
            budget: Budget::new(config.budget, now),
            latencies: Latencies::new(WINDOW, now),
            observed: None,
            observed_until: now,
        };
        let [calls, hedged, won, over_budget] = [const { AtomicU64::new(0) }; 4];
        let state = Spin::new(state);
        Hedge { inner: Arc::new(Inner { caller, config, state, calls, hedged, won, over_budget }) }
    }

    /// Returns the figures since it was made.
    pub fn stats(&self) -> HedgeStats {
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        HedgeStats {
            calls: load(&self.inner.calls),
            hedged: load(&self.inner.hedged),
            won: load(&self.inner.won),
            over_budget: load(&self.inner.over_budget),
        }
    }

    /// The delay of a second attempt now; `None` while too few calls have been measured.
    pub fn delay(&self) -> Option<Duration> {
        self.inner.state.lock(|state| state.delay(self.inner.config.delay, time::now()))
    }

    /// The caller whose calls are hedged.
    pub fn inner(&self) -> &C {
        &self.inner.caller
    }

    fn hedged(&self, mut request: Request, delay: Duration, began: Instant) -> Result<Reply, CallError> {
        let inner = &*self.inner;
        request.options.tried.get_or_insert_with(Tried::new);
        let mut first = inner.caller.call_async(request.clone());
        if first.wait_until(began + delay) || request.options.deadline <= time::now() {
            return first.wait();
        }
        if !inner.state.lock(|state| state.budget.take(time::now())) {
            add(&inner.over_budget);
            return first.wait();
        }
        add(&inner.hedged);
        request.options.metadata.set(ATTEMPT_METADATA, "2");
        let second = inner.caller.call_async(request);
        let mut calls = [first, second];
        let second_was_first = PendingCall::first_finished(&mut calls) == 1;
        let [first, second] = calls;
        let (done, other) = if second_was_first { (second, first) } else { (first, second) };
        let outcome = done.wait();
        // Unless there is a reason to wait for the other attempt, it is dropped here, which cancels
        // it.
        let (outcome, second_won) = match outcome {
            Err(error) if is_transient(&error) => (other.wait(), !second_was_first),
            outcome => (outcome, second_was_first),
        };
        if second_won && outcome.is_ok() {
            add(&inner.won);
        }
        outcome
    }
}

impl<C: Caller + Clone> Caller for Hedge<C> {
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        let inner = &*self.inner;
        if !request.options.idempotent {
            return inner.caller.unary(request);
        }
        add(&inner.calls);
        let began = time::now();
        let delay = inner.state.lock(|state| {
            state.budget.pay_in();
            state.delay(inner.config.delay, began)
        });
        let outcome = match delay {
            Some(delay) => self.hedged(request, delay, began),
            None => inner.caller.unary(request),
        };
        // A call that failed at once says nothing about the latency of calls.
        if outcome.is_ok() {
            let now = time::now();
            inner.state.lock(|state| state.latencies.record(now - began, now));
        }
        outcome
    }

    /// Not hedged: a stream has more than one answer.
    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        self.inner.caller.open(request)
    }

    fn one_way(&self, request: Request) -> Result<(), CallError> {
        self.inner.caller.one_way(request)
    }

    fn connect(&self) {
        self.inner.caller.connect();
    }

    fn readiness(&self) -> Readiness {
        self.inner.caller.readiness()
    }

    fn runtime(&self) -> Option<Handle> {
        self.inner.caller.runtime()
    }
}

impl<C> Clone for Hedge<C> {
    fn clone(&self) -> Hedge<C> {
        Hedge { inner: Arc::clone(&self.inner) }
    }
}

impl<C: Caller + Clone> fmt::Debug for Hedge<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hedge").field("stats", &self.stats()).finish_non_exhaustive()
    }
}

fn add(counter: &AtomicU64) {
    // Relaxed: statistics order nothing.
    counter.fetch_add(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests;
