//! `Shedder` refuses the calls of a method that would miss their deadlines in a queue.
//!
//! The server cannot see what a handler waits for: a CPU, a pool of connections, or a timer. It
//! recognises a queue by its effect. Calls end in the order of their arrival, and each takes
//! longer the more calls it has before it. Calls that only wait long end in any order, or all take
//! the same time.
//!
//! A started handler cannot be called back, so each call that is admitted too many costs the time
//! of one that could be answered. A queue must therefore be recognised from few calls.
//!
//! - [`line`](mod@line) recognises a queue, and decides about its calls.
//! - [`common`] does so for several methods together.
//!
//! This module reads no clock. All times are nanoseconds, and a call's *budget* is the time from
//! its arrival to its deadline.

mod common;
mod line;

use fiber_runtime::sync::Spin;

pub(super) use self::common::CommonQueue;

use self::common::{Judge, Membership};
use self::line::Gate;

/// The budget of a call without a deadline. Such a call is never refused here.
pub(super) const UNLIMITED: u64 = u64::MAX / 8;

const SECOND: u64 = 1_000_000_000;

/// A call that ends sooner than this begins no line. It costs little, and no lock of the server.
const QUICK: u64 = 2_000_000;

/// A call that ends out of order adds this doubt, and one that ends in order removes 1.
const DOUBT: u64 = 3;
/// The doubt beyond which calls are taken to have no order.
const MAX_DOUBT: u64 = 6;
/// The surplus of late calls over timely ones that shows a queue in which calls keep no order.
const LATE_CALLS: u64 = 8;
/// The most evidence of one call, so that no single coincidence shows a queue.
const MAX_EVIDENCE: u32 = 5;

/// Decides which calls of one method are admitted.
#[derive(Debug, Default)]
pub(super) struct Shedder {
    gate: Gate,
    admitted: u64,
    /// The highest number of a call that has ended in order.
    front: u64,
    /// How many more of the recent calls were late than in time, at most twice [`LATE_CALLS`].
    late: u64,
    /// The latency of the last call that had no other one before it.
    lone_latency: u64,
    membership: Membership,
}

/// An admitted call. It goes back to [`Shedder::end`] exactly once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    number: u64,
    arrival: u64,
    budget: u64,
    /// The calls that were in flight when it arrived.
    ahead: u64,
    /// The latency that the common queue has expected for it, or 0.
    expected: u64,
}

/// How an admitted call has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The handler has done its work by this time.
    Served(u64),
    /// The call waited for its start until it was too late.
    Expired,
    /// The call was cancelled, or its handler gave up. Its latency says nothing about a queue.
    Abandoned,
}

/// What the end of a served call shows.
#[derive(Clone, Copy, Debug)]
struct Ended {
    entry: Entry,
    now: u64,
    latency: u64,
    /// See [`Shedder::lone_latency`].
    lone_latency: u64,
    /// Whether the call was among the oldest of its method.
    is_in_order: bool,
    /// Among calls that end in any order, one in `2^evidence` keeps the order as well as this one.
    evidence: u64,
    /// Whether most of the method's recent calls were late.
    are_late: bool,
}

impl Shedder {
    /// Admits a call that arrives at `now`, or returns `None` if it would miss its deadline.
    #[inline]
    pub(super) fn admit(&mut self, common: &Spin<CommonQueue>, now: u64, budget: u64) -> Option<Entry> {
        let mut expected = 0;
        if self.membership.has_seat() {
            expected = common.lock(|common| self.admit_to(common, now, budget))?;
        } else if self.gate.is_queue() && !self.gate.admits(now, budget) {
            return None;
        }
        let ahead = self.gate.in_flight;
        self.gate.enter(now);
        self.admitted += 1;
        Some(Entry { number: self.admitted, arrival: now, budget, ahead, expected })
    }

    /// Decides about a call of a method that has a seat in the common queue. Returns
    /// [`Entry::expected`] if the call is admitted.
    fn admit_to(&mut self, common: &mut CommonQueue, now: u64, budget: u64) -> Option<u64> {
        let is_admitted = match self.membership.judge(common, self.gate.in_flight, now) {
            Judge::Method => self.gate.admits(now, budget),
            // A call alone shows whether its method still waits in the queue.
            Judge::CommonQueue => self.gate.in_flight == 0 || common.admits(now, budget),
        };
        if !is_admitted && self.membership.has_seat() {
            self.gate.share_refusal(now, budget);
            common.share_refusal(now, budget);
        }
        is_admitted.then(|| self.membership.enter(common, now))
    }

    /// Refuses a call whatever its deadline, if the method's calls form a queue.
    #[cold]
    pub(super) fn refuses_growth(&mut self, now: u64, budget: u64) -> bool {
        let is_refused = self.gate.is_queue() && self.gate.in_flight > 0;
        if is_refused {
            self.gate.share_refusal(now, budget);
        }
        is_refused
    }

    /// Returns the admitted calls that have not ended.
    pub(super) fn in_flight(&self) -> u64 {
        self.gate.in_flight
    }

    /// Whether calls were refused lately.
    pub(super) fn is_overloaded(&self, common: &Spin<CommonQueue>, now: u64) -> bool {
        self.gate.is_overloaded(now)
            || (self.membership.has_seat() && common.lock(|common| common.is_overloaded(now)))
    }

    /// Counts the end of a call.
    #[inline]
    pub(super) fn end(&mut self, common: &Spin<CommonQueue>, entry: Entry, end: End) {
        self.gate.in_flight -= 1;
        if self.membership.has_seat() {
            common.lock(|common| self.membership.leave(common));
        }
        match end {
            End::Served(now) => self.note_served(common, entry, now),
            End::Expired => self.late = (self.late + 2).min(2 * LATE_CALLS),
            End::Abandoned => {}
        }
    }

    #[inline]
    fn note_served(&mut self, common: &Spin<CommonQueue>, entry: Entry, now: u64) {
        let latency = now.saturating_sub(entry.arrival);
        if entry.ahead == 0 {
            self.lone_latency = latency;
        }
        // A handler that waits until its deadline on purpose ends just after it.
        let is_late = latency > entry.budget + entry.budget / 16;
        self.late = if is_late { (self.late + 1).min(2 * LATE_CALLS) } else { self.late.saturating_sub(1) };
        if latency < QUICK && self.late == 0 && !self.gate.is_queue() && !self.membership.has_seat() {
            self.membership.note_quick(latency);
        } else {
            self.note_order(common, entry, now, latency);
        }
    }

    /// Shows a served call to the method's line and to the common queue.
    fn note_order(&mut self, common: &Spin<CommonQueue>, entry: Entry, now: u64, latency: u64) {
        let in_flight = self.gate.in_flight;
        let are_late = self.late >= LATE_CALLS;
        let is_old = 4 * (self.admitted - entry.number) >= 3 * in_flight;
        let is_in_order = are_late || (is_old && entry.number + in_flight / 4 >= self.front);
        let evidence = evidence(entry.number.abs_diff(self.front), in_flight);
        let lone_latency = self.lone_latency;
        let ended = Ended { entry, now, latency, lone_latency, is_in_order, evidence, are_late };
        if is_in_order {
            self.front = self.front.max(entry.number);
        }
        if !self.gate.extend_line(&ended) && in_flight > 0 && (is_old || are_late) {
            self.gate.begin_line(&ended);
            self.front = entry.number;
        }
        common.lock(|common| self.membership.note_served(common, &ended, in_flight));
    }
}

/// Returns [`Ended::evidence`] of a call that was admitted `distance` calls from the previous one
/// in order. Only old calls can end when all wait long, so mere nearness counts for little.
#[inline]
fn evidence(distance: u64, in_flight: u64) -> u64 {
    let by_chance = if distance <= 1 { 0 } else { distance.ilog2() + 3 };
    u64::from((in_flight + 1).ilog2().saturating_sub(by_chance).min(MAX_EVIDENCE))
}

#[cfg(test)]
mod tests;
