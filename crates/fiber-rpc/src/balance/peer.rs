//! One peer of a balancer, and the figures of its calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::ewma::PeakEwma;
use super::outlier::Record;
use super::{BalanceConfig, Policy};
use crate::call::{Caller, Readiness, Reply};
use crate::error::{CallError, NotSent, Unknown};
use crate::request::Tried;
use crate::status::Code;

/// # Invariants
/// - `in_flight` counts the [`Load`]s of this peer that live.
pub(super) struct Peer<C> {
    pub(super) address: SocketAddr,
    pub(super) caller: C,
    pub(super) in_flight: AtomicUsize,
    pub(super) calls: AtomicU64,
    pub(super) failures: AtomicU64,
    pub(super) figures: Spin<Figures>,
}

pub(super) struct Figures {
    pub(super) ewma: PeakEwma,
    pub(super) record: Record,
}

/// Rank of a peer, compared before its load; the lower, the better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Ready,
    Connecting,
    /// An earlier attempt of the same call went there.
    Tried,
    Ejected,
    Unavailable,
}

/// What the outcome of a call says about its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// The peer answered, if only with an error of the service itself.
    Served,
    Failed,
    /// Nothing: the caller was at fault, or the peer is known to be disconnected, which outlier
    /// detection does not handle.
    Nothing,
}

/// Cost of a peer without figures that has a call in flight. It is higher than any latency, so that
/// the peer gets one call at a time until its first answer.
const UNKNOWN_COST: f64 = 1e6;
/// Bounds of the latency that a failure counts as.
const FAILURE_COST: (Duration, Duration) = (Duration::from_millis(1), Duration::from_secs(10));

impl<C: Caller> Peer<C> {
    pub(super) fn new(address: SocketAddr, caller: C, record: Record, config: &BalanceConfig) -> Peer<C> {
        let ewma = PeakEwma::new(config.decay, time::now());
        Peer {
            address,
            caller,
            in_flight: AtomicUsize::new(0),
            calls: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            figures: Spin::new(Figures { ewma, record }),
        }
    }

    pub(super) fn rank(&self, tried: Option<&Tried>, now: Instant) -> Rank {
        let readiness = self.caller.readiness();
        if readiness == Readiness::Unavailable {
            return Rank::Unavailable;
        }
        let ejected = self.figures.lock(|figures| {
            figures.record.turn(now);
            figures.record.is_ejected()
        });
        if ejected {
            Rank::Ejected
        } else if tried.is_some_and(|tried| tried.contains(self.address)) {
            Rank::Tried
        } else if readiness == Readiness::Connecting {
            Rank::Connecting
        } else {
            Rank::Ready
        }
    }

    pub(super) fn weight(&self, now: Instant, config: &BalanceConfig) -> f64 {
        self.figures.lock(|figures| figures.record.weight(now, &config.outliers))
    }

    /// Returns the expected cost of one more call to this peer; comparable within one policy.
    pub(super) fn cost(&self, policy: Policy, now: Instant) -> f64 {
        // Relaxed: an estimate of load.
        let in_flight = self.in_flight.load(Ordering::Relaxed) as f64;
        match policy {
            Policy::RoundRobin => 0.0,
            Policy::LeastLoaded => in_flight,
            Policy::PeakEwma => match self.figures.lock(|figures| figures.ewma.estimate_at(now)) {
                Some(estimate) => estimate * (in_flight + 1.0),
                None => in_flight * UNKNOWN_COST,
            },
        }
    }
}

/// A call in flight to a peer. It counts as load until it is dropped.
pub(super) struct Load<C: Caller> {
    pub(super) peer: Arc<Peer<C>>,
    began: Instant,
    /// Whether the end of the call was evaluated.
    ended: bool,
}

impl<C: Caller> Load<C> {
    pub(super) fn new(peer: Arc<Peer<C>>, began: Instant) -> Load<C> {
        peer.in_flight.fetch_add(1, Ordering::Relaxed);
        peer.calls.fetch_add(1, Ordering::Relaxed);
        Load { peer, began, ended: false }
    }

    /// From here on it counts as load only: its duration says nothing about the peer.
    pub(super) fn only_load(mut self) -> Load<C> {
        self.ended = true;
        self
    }

    /// Evaluates the end of the call. Returns whether the peer is to be ejected at once.
    pub(super) fn end(
        &mut self,
        outcome: &Result<Reply, CallError>,
        deadline: Instant,
        config: &BalanceConfig,
    ) -> bool {
        self.ended = true;
        let peer = &*self.peer;
        let mut verdict = verdict(outcome);
        // A call that was late from the start says nothing about the peer. Neither does one that
        // failed because the peer is disconnected: its readiness shows that already, and shows at
        // once when the peer is back.
        let away = || outcome.as_ref().is_err_and(is_of_connection);
        if deadline <= self.began || (away() && peer.caller.readiness() == Readiness::Unavailable) {
            verdict = Verdict::Nothing;
        }
        if verdict == Verdict::Nothing {
            return false;
        }
        let now = time::now();
        let latency = now.saturating_duration_since(self.began);
        let success = verdict == Verdict::Served;
        if !success {
            peer.failures.fetch_add(1, Ordering::Relaxed);
        }
        peer.figures.lock(|figures| {
            let estimate = figures.ewma.estimate_at(now).unwrap_or(0.0);
            // A refusal comes fast. A peer must not look better than the others because it refuses.
            let doubled = Duration::from_secs_f64((estimate * 2.0).min(FAILURE_COST.1.as_secs_f64()));
            let cost = if success { latency } else { latency.max(doubled).max(FAILURE_COST.0) };
            figures.ewma.observe(cost, now);
            figures.record.ended(success, latency, &config.outliers)
        })
    }
}

impl<C: Caller> Drop for Load<C> {
    fn drop(&mut self) {
        self.peer.in_flight.fetch_sub(1, Ordering::Relaxed);
        if !self.ended {
            // The caller cancelled the call, perhaps because it took too long.
            let now = time::now();
            let latency = now.saturating_duration_since(self.began);
            self.peer.figures.lock(|figures| figures.ewma.observe_at_least(latency, now));
        }
    }
}

fn verdict(outcome: &Result<Reply, CallError>) -> Verdict {
    match outcome {
        Ok(_) => Verdict::Served,
        Err(CallError::Remote(status)) => match status.code() {
            Code::Overloaded | Code::Unavailable | Code::Internal | Code::DeadlineExceeded => Verdict::Failed,
            Code::Cancelled => Verdict::Nothing,
            _ => Verdict::Served,
        },
        Err(CallError::OutcomeUnknown { reason, .. }) => match reason {
            Unknown::DeadlineExceeded | Unknown::ConnectionLost { .. } | Unknown::Reset { .. } => {
                Verdict::Failed
            }
            Unknown::ReplyTooLarge { .. } | Unknown::BadReply { .. } => Verdict::Served,
            Unknown::MessageTooLarge { .. } | Unknown::StreamEnded | Unknown::Cancelled | Unknown::Closed => {
                Verdict::Nothing
            }
        },
        Err(CallError::NotSent { reason, .. }) => match reason {
            NotSent::Disconnected { .. }
            | NotSent::GoingAway
            | NotSent::DeadlineExceeded
            | NotSent::OutboxFull { .. }
            | NotSent::TooManyCalls { .. }
            | NotSent::PoolFull { .. }
            | NotSent::NoPeers => Verdict::Failed,
            NotSent::TooLarge { .. } | NotSent::Unsupported { .. } | NotSent::Cancelled | NotSent::Closed => {
                Verdict::Nothing
            }
        },
    }
}

/// Whether a call failed because there was no connection.
fn is_of_connection(error: &CallError) -> bool {
    match error {
        CallError::NotSent { reason, .. } => {
            matches!(reason, NotSent::Disconnected { .. } | NotSent::GoingAway)
        }
        CallError::OutcomeUnknown { reason, .. } => matches!(reason, Unknown::ConnectionLost { .. }),
        CallError::Remote(_) => false,
    }
}
