//! Repeats calls after transient failures.
//!
//! ```text
//!  call ──► attempt ──► reply, or a failure that would come again ──────────────────────────► caller
//!              ▲   │                                                                             ▲
//!              │   └─ a passing failure, and the call was not executed or may be executed twice  │
//!              │               │                                                                 │
//!              └── back-off ◄──┴── attempts, time before the deadline and budget are left ── no ─┘
//! ```
//!
//! Transient failures are: no connection, a server that goes away or is overloaded, a full queue;
//! for idempotent requests also a connection that was lost while the call was in flight. A
//! permanent failure (an unknown method, too many bytes, an error of the service itself) is never
//! repeated, whatever attempts, time and budget are left.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::{Handle, time};

use super::budget::{Budget, BudgetConfig};
use crate::backoff::{Backoff, BackoffConfig, SplitMix64};
use crate::call::{Caller, Readiness, Reply, Request};
use crate::channel::ClientStream;
use crate::error::{CallError, NotSent, Unknown};
use crate::request::Tried;
use crate::status::Code;

/// Name of the metadata with the number of the attempt, in decimal: "2" for the first repetition.
/// The first attempt has none.
pub const ATTEMPT_METADATA: &str = "rpc-attempt";

/// Figures of a [`Retry`].
#[derive(Clone, Debug)]
pub struct RetryConfig {
    /// Attempts of one call, the first included; at least 1. Default 3: a failure that two
    /// repetitions do not solve is seldom solved by more.
    pub max_attempts: u32,
    /// Delays between attempts. Default 20 ms to 1 s: the first is about the time in which a peer
    /// on the network reconnects.
    pub backoff: BackoffConfig,
    /// Limit of all repetitions together. Default a fifth of the calls, and 10 per second.
    pub budget: BudgetConfig,
    /// An attempt of an idempotent request that takes longer is cancelled and repeated. Default
    /// none: only the call's deadline ends it.
    pub attempt_timeout: Option<Duration>,
    /// Seed of the jitter. Default none: the simulator's in a simulation, else a random one.
    pub seed: Option<u64>,
}

impl Default for RetryConfig {
    fn default() -> RetryConfig {
        RetryConfig {
            max_attempts: 3,
            backoff: BackoffConfig { initial: Duration::from_millis(20), max: Duration::from_secs(1) },
            budget: BudgetConfig::default(),
            attempt_timeout: None,
            seed: None,
        }
    }
}

/// Figures of a [`Retry`] since it was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RetryStats {
    /// Calls that the user made.
    pub calls: u64,
    /// Attempts beyond the first of their call.
    pub retries: u64,
    /// Calls that succeeded after their first attempt had failed.
    pub recovered: u64,
    /// Calls that failed with their last attempt.
    pub exhausted: u64,
    /// Calls that failed because there was no budget for another attempt.
    pub over_budget: u64,
    /// Calls that failed because another attempt would have begun after their deadline.
    pub out_of_time: u64,
}

/// A [`Caller`] that repeats calls of another one. Cheap to clone; clones share budget and figures.
///
/// Over a [`Balanced`](crate::Balanced) another attempt goes to another peer if there is one. Do
/// not nest them: a `Retry` inside a `Retry` multiplies the attempts.
///
/// ```
/// use fiber_rpc::{Caller, Channel, ChannelConfig, Retry, RetryConfig};
/// # unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap().block_on(|| {
/// let channel = Channel::new("127.0.0.1:7700".parse().unwrap(), ChannelConfig::default());
/// let retry = Retry::new(channel, RetryConfig { max_attempts: 4, ..RetryConfig::default() });
/// // Generated clients take any caller: EchoClient::new(retry).
/// # assert_eq!(retry.stats().calls, 0);
/// # });
/// ```
pub struct Retry<C> {
    inner: Arc<Inner<C>>,
}

struct Inner<C> {
    caller: C,
    config: RetryConfig,
    state: Spin<State>,
    counters: Counters,
}

struct State {
    budget: Budget,
    random: SplitMix64,
}

#[derive(Default)]
struct Counters {
    calls: AtomicU64,
    retries: AtomicU64,
    recovered: AtomicU64,
    exhausted: AtomicU64,
    over_budget: AtomicU64,
    out_of_time: AtomicU64,
}

/// Why a call that failed is not repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// It would fail again, or it may have been executed.
    Final,
    Exhausted,
    OutOfTime,
    OverBudget,
}

/// Whether the same call may succeed a moment later.
pub(crate) fn is_transient(error: &CallError) -> bool {
    match error {
        // The match names every reason, so that a new one cannot be forgotten here.
        CallError::NotSent { reason, .. } => match reason {
            NotSent::Disconnected { .. }
            | NotSent::GoingAway
            | NotSent::OutboxFull { .. }
            | NotSent::TooManyCalls { .. }
            | NotSent::PoolFull { .. }
            | NotSent::NoPeers => true,
            NotSent::DeadlineExceeded
            | NotSent::TooLarge { .. }
            | NotSent::Unsupported { .. }
            | NotSent::Cancelled
            | NotSent::Closed => false,
        },
        CallError::OutcomeUnknown { reason, .. } => match reason {
            Unknown::ConnectionLost { .. } | Unknown::Reset { .. } => true,
            Unknown::DeadlineExceeded
            | Unknown::ReplyTooLarge { .. }
            | Unknown::BadReply { .. }
            | Unknown::MessageTooLarge { .. }
            | Unknown::StreamEnded
            | Unknown::Cancelled
            | Unknown::Closed => false,
        },
        CallError::Remote(status) => matches!(status.code(), Code::Overloaded | Code::Unavailable),
    }
}

/// Decides whether a call is made again, and after which delay: the attempts of one call, time
/// passed in.
struct Attempts<'a> {
    config: &'a RetryConfig,
    idempotent: bool,
    deadline: Instant,
    made: u32,
    backoff: Option<Backoff>,
}

impl Attempts<'_> {
    /// After an attempt that failed at `now`.
    fn after(&mut self, error: &CallError, now: Instant, state: &mut State) -> Result<Duration, Stop> {
        self.made += 1;
        // The time of one attempt has passed, not that of the call.
        let attempt_timed_out = error.is_deadline() && now < self.deadline;
        let allowed = error.is_not_executed() || self.idempotent;
        if !allowed || !(is_transient(error) || attempt_timed_out) {
            return Err(Stop::Final);
        }
        if self.made >= self.config.max_attempts {
            return Err(Stop::Exhausted);
        }
        let backoff =
            self.backoff.get_or_insert_with(|| Backoff::new(self.config.backoff, state.random.next()));
        let delay = backoff.next_delay();
        if now + delay >= self.deadline {
            return Err(Stop::OutOfTime);
        }
        if state.budget.take(now) { Ok(delay) } else { Err(Stop::OverBudget) }
    }
}

impl<C: Caller> Retry<C> {
    /// Repeats calls of `caller`.
    ///
    /// # Panics
    /// If `max_attempts` is zero, or a figure of the budget is negative or not a number.
    pub fn new(caller: C, config: RetryConfig) -> Retry<C> {
        assert!(config.max_attempts > 0, "a call is attempted at least once");
        config.budget.check();
        let state = State {
            budget: Budget::new(config.budget, time::now()),
            random: SplitMix64::new(config.seed.unwrap_or_else(fiber_runtime::random)),
        };
        let counters = Counters::default();
        Retry { inner: Arc::new(Inner { caller, config, state: Spin::new(state), counters }) }
    }

    /// Returns the figures since it was made.
    pub fn stats(&self) -> RetryStats {
        let counters = &self.inner.counters;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        RetryStats {
            calls: load(&counters.calls),
            retries: load(&counters.retries),
            recovered: load(&counters.recovered),
            exhausted: load(&counters.exhausted),
            over_budget: load(&counters.over_budget),
            out_of_time: load(&counters.out_of_time),
        }
    }

    /// The caller whose calls are repeated.
    pub fn inner(&self) -> &C {
        &self.inner.caller
    }

    /// Makes attempts until one succeeds or no other is allowed.
    fn attempt<T>(
        &self,
        mut request: Request,
        make: impl Fn(&C, Request) -> Result<T, CallError>,
    ) -> Result<T, CallError> {
        let Inner { caller, config, state, counters } = &*self.inner;
        add(&counters.calls);
        state.lock(|state| state.budget.pay_in());
        request.options.tried.get_or_insert_with(Tried::new);
        let deadline = request.options.deadline;
        let idempotent = request.options.idempotent;
        let mut attempts = Attempts { config, idempotent, deadline, made: 0, backoff: None };
        loop {
            let mut this = request.clone();
            if let Some(timeout) = config.attempt_timeout.filter(|_| idempotent) {
                this.options.deadline = deadline.min(time::now() + timeout);
            }
            let error = match make(caller, this) {
                Ok(done) => {
                    if attempts.made > 0 {
                        add(&counters.recovered);
                    }
                    return Ok(done);
                }
                Err(error) => error,
            };
            match state.lock(|state| attempts.after(&error, time::now(), state)) {
                Ok(delay) => {
                    add(&counters.retries);
                    tracing::debug!(%error, attempt = attempts.made + 1, ?delay, "retrying a call");
                    time::sleep(delay);
                }
                Err(stop) => {
                    match stop {
                        Stop::Final => {}
                        Stop::Exhausted => add(&counters.exhausted),
                        Stop::OutOfTime => add(&counters.out_of_time),
                        Stop::OverBudget => add(&counters.over_budget),
                    }
                    return Err(error);
                }
            }
            request.options.metadata.set(ATTEMPT_METADATA, (attempts.made + 1).to_string());
        }
    }
}

impl<C: Caller> Caller for Retry<C> {
    fn unary(&self, request: Request) -> Result<Reply, CallError> {
        self.attempt(request, |caller, request| caller.unary(request))
    }

    /// Opening the stream is repeated; a stream that was open is not.
    fn open(&self, request: Request) -> Result<ClientStream, CallError> {
        let idempotent = request.options.idempotent;
        // The timeout of an attempt does not apply to the stream.
        let options = request.options.clone().idempotent(false);
        self.attempt(Request { options, ..request }, |caller, mut request| {
            request.options.idempotent = idempotent;
            caller.open(request)
        })
    }

    /// Not repeated: a one-way call does not wait.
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

impl<C> Clone for Retry<C> {
    fn clone(&self) -> Retry<C> {
        Retry { inner: Arc::clone(&self.inner) }
    }
}

impl<C: Caller> fmt::Debug for Retry<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Retry").field("stats", &self.stats()).finish_non_exhaustive()
    }
}

fn add(counter: &AtomicU64) {
    // Relaxed: statistics order nothing.
    counter.fetch_add(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests;
