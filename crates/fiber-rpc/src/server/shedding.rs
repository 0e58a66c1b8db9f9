//! `Shedder` refuses the calls of a method that would miss their deadlines in a queue.
//!
//! The server cannot see what a handler waits for: a CPU, a pool of connections, or a timer. It
//! recognises a queue by its effect. Calls end in the order of their arrival, and each takes
//! longer the more calls it has before it. Calls that only wait long end in any order, or all take
//! the same time.
//!
//! ```text
//!             a call ends in order             the latency has grown by half,
//!   no line ───────────────────────► a line ─── or most calls end too late ───► a queue
//!      ▲                               │                                          │
//!      └─── calls end out of order ────┴──── no refusal, and no further growth ───┘
//! ```
//!
//! Only a queue refuses calls. By Little's law, a new call waits for the calls in flight divided by
//! the throughput. The first refusal needs a wait beyond the call's deadline, so a burst that fits
//! is served. While refusals go on, a call may wait for half of the time that it can spare: the
//! queue then never runs empty, and a slower moment makes no call late.
//!
//! This module reads no clock. All times are nanoseconds, and a call's *budget* is the time from
//! its arrival to its deadline.

/// The budget of a call without a deadline. Such a call is never refused here.
pub(super) const UNLIMITED: u64 = u64::MAX / 8;

const SECOND: u64 = 1_000_000_000;

/// The calls that must end in order before their line can be a queue.
const CALLS_IN_ORDER: u64 = 10;
/// After this number of calls, a queue may reorder them: a short one with many servers does.
const CALLS_TO_CONFIRM: u64 = 32;
/// A call that ends out of order adds this doubt, and one that ends in order removes 1.
const DOUBT: u64 = 3;
/// The doubt beyond which a line is given up.
const MAX_DOUBT: u64 = 6;
/// The surplus of late calls over timely ones that shows a queue in which calls keep no order.
const LATE_CALLS: u64 = 8;
/// A call that is this many times faster than the line has not waited in it, as with a cache hit.
const BYPASS: u64 = 8;
/// The fewest calls in a round. A round also lasts for one latency.
const CALLS_IN_ROUND: u64 = 32;
/// The rounds above the target that show slower calls. After fewer, the throughput may have fallen.
const SLOWER_ROUNDS: u64 = 4;

/// Decides which calls of one method are admitted.
#[derive(Debug, Default)]
pub(super) struct Shedder {
    in_flight: u64,
    admitted: u64,
    last_admission: u64,
    /// How many more of the recent calls were late than in time, at most twice [`LATE_CALLS`].
    late: u64,
    /// The latency of the last call that had no other one before it.
    lone_latency: u64,
    line: Option<Line>,
}

/// An admitted call. It goes back to [`Shedder::end`] exactly once.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    number: u64,
    arrival: u64,
    budget: u64,
    /// The calls that were in flight when it arrived.
    ahead: u64,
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

/// Calls that have ended in the order of their arrival.
#[derive(Debug)]
struct Line {
    is_queue: bool,
    began: u64,
    ended: u64,
    doubt: u64,
    /// The highest number of a call that has ended in order.
    front: u64,
    /// The fewest calls that one of the line had before it.
    fewest_ahead: u64,
    last_end: u64,
    /// The moving average of the latency.
    latency: u64,
    /// The lowest value that `latency` has had.
    base: u64,
    /// The latency without a queue, as it was before the line began.
    service_time: u64,
    /// Replaces a lower `service_time` after the calls have become slower.
    raised_service_time: u64,
    /// The rounds in a row in which no call has met the target.
    slower_rounds: u64,
    /// The throughput is measured over these two rounds.
    previous: Round,
    current: Round,
    last_refusal: u64,
    /// The overload ends at this time, unless calls are refused or the queue stays long.
    overloaded_until: u64,
    /// The largest budget that was refused in this overload. Larger ones are not overloaded.
    refused_budget: u64,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    began: u64,
    ended: u64,
    /// The line's latency when the round began.
    latency: u64,
    /// The lowest latency in the round.
    fastest: u64,
}

impl Round {
    fn new(began: u64, latency: u64) -> Round {
        Round { began, ended: 0, latency, fastest: u64::MAX }
    }
}

impl Shedder {
    /// Admits a call that arrives at `now`, or returns `None` if it would miss its deadline.
    #[inline]
    pub(super) fn admit(&mut self, now: u64, budget: u64) -> Option<Entry> {
        if self.line.as_ref().is_some_and(|line| line.is_queue) && !self.queue_admits(now, budget) {
            return None;
        }
        self.in_flight += 1;
        self.admitted += 1;
        self.last_admission = now;
        Some(Entry { number: self.admitted, arrival: now, budget, ahead: self.in_flight - 1 })
    }

    /// Whether calls were refused lately.
    pub(super) fn is_overloaded(&self, now: u64) -> bool {
        self.line.as_ref().is_some_and(|line| line.is_overloaded(now))
    }

    fn queue_admits(&mut self, now: u64, budget: u64) -> bool {
        let Some(line) = &mut self.line else { return true };
        let silence = now.saturating_sub(line.last_end);
        if !line.is_overloaded(now) && (self.in_flight == 0 || silence > 2 * line.latency) {
            self.line = None;
            return true;
        }
        // If the calls in flight hang for ever, only a new call can show that the method works.
        let is_probe = silence.min(now.saturating_sub(self.last_admission)) > budget.max(SECOND);
        let wait = line.wait(self.in_flight, now);
        if !is_probe && wait > line.allowed_wait(now, budget) {
            line.note_refusal(now, budget);
            return false;
        }
        line.note_admission(now, wait);
        true
    }

    /// Counts the end of a call.
    #[inline]
    pub(super) fn end(&mut self, entry: Entry, end: End) {
        self.in_flight -= 1;
        match end {
            End::Served(now) => self.note_served(entry, now),
            End::Expired => self.late = (self.late + 2).min(2 * LATE_CALLS),
            End::Abandoned => {}
        }
    }

    #[inline]
    fn note_served(&mut self, entry: Entry, now: u64) {
        let latency = now.saturating_sub(entry.arrival);
        if entry.ahead == 0 {
            self.lone_latency = latency;
        }
        // A handler that waits until its deadline on purpose ends just after it.
        let is_late = latency > entry.budget + entry.budget / 16;
        self.late = if is_late { (self.late + 1).min(2 * LATE_CALLS) } else { self.late.saturating_sub(1) };
        let are_late = self.late >= LATE_CALLS;
        let is_old = 4 * (self.admitted - entry.number) >= 3 * self.in_flight;
        let goes_on = self.line.as_mut().is_some_and(|line| {
            let is_in_order = are_late || (is_old && entry.number + self.in_flight / 4 >= line.front);
            (self.in_flight > 0 || line.is_overloaded(now)) && line.note_end(entry, now, is_in_order)
        });
        if !goes_on {
            let begins = self.in_flight > 0 && (is_old || are_late);
            self.line = begins.then(|| Line::new(entry, now, latency, self.lone_latency));
        }
        if let Some(line) = self.line.as_mut().filter(|line| !line.is_queue && line.ended >= CALLS_IN_ORDER) {
            line.is_queue = are_late || (line.doubt == 0 && line.has_grown(entry, now));
        }
    }
}

impl Line {
    fn new(first: Entry, now: u64, latency: u64, lone_latency: u64) -> Line {
        let round = Round::new(now, latency);
        Line {
            is_queue: false,
            began: now,
            ended: 0,
            doubt: 0,
            front: first.number,
            fewest_ahead: first.ahead,
            last_end: now,
            latency,
            base: latency,
            service_time: lone_latency.min(latency),
            raised_service_time: 0,
            slower_rounds: 0,
            previous: round,
            current: round,
            last_refusal: 0,
            overloaded_until: 0,
            refused_budget: 0,
        }
    }

    fn is_overloaded(&self, now: u64) -> bool {
        now < self.overloaded_until
    }

    /// Whether the latency has grown by half, together with the calls before a call.
    fn has_grown(&self, entry: Entry, now: u64) -> bool {
        // Among calls that end in order, the latency cannot grow faster than time passes.
        let is_gradual = self.latency - self.base <= now.saturating_sub(self.began);
        is_gradual && 2 * self.latency > 3 * self.base && 2 * entry.ahead > 3 * self.fewest_ahead
    }

    /// Returns the expected latency of a call behind `calls` others.
    fn wait(&self, calls: u64, now: u64) -> u64 {
        let ended = (self.previous.ended + self.current.ended).max(1);
        let interval = now.saturating_sub(self.previous.began) / ended;
        if calls == 0 { 0 } else { calls.saturating_mul(interval).saturating_add(interval / 2) }
    }

    fn allowed_wait(&self, now: u64, budget: u64) -> u64 {
        if self.is_overloaded(now) && budget <= self.refused_budget + self.refused_budget / 4 {
            self.target(budget)
        } else {
            // The throughput is an estimate, and a doubt must not refuse a burst that fits.
            budget + budget / 16
        }
    }

    /// Returns the latency that calls with this budget have during an overload.
    fn target(&self, budget: u64) -> u64 {
        // A service time near the budget was measured in a queue.
        let times = [self.service_time, self.raised_service_time].into_iter();
        times.filter(|time| *time < budget - budget / 8).max().unwrap_or(0).midpoint(budget)
    }

    fn note_refusal(&mut self, now: u64, budget: u64) {
        self.refused_budget = if self.is_overloaded(now) { self.refused_budget.max(budget) } else { budget };
        self.overloaded_until = self.overloaded_until.max(now + (budget / 4).max(SECOND));
        self.last_refusal = now;
    }

    /// Lets a slight overload go on between its rare refusals.
    fn note_admission(&mut self, now: u64, wait: u64) {
        let is_long = wait > self.refused_budget / 4;
        if self.is_overloaded(now) && is_long && now < self.last_refusal + 8 * SECOND {
            self.overloaded_until = self.overloaded_until.max(now + SECOND / 2);
        }
    }

    /// Counts a call that was served. Returns whether the line goes on.
    fn note_end(&mut self, entry: Entry, now: u64, is_in_order: bool) -> bool {
        let latency = now.saturating_sub(entry.arrival);
        let silence = now.saturating_sub(self.last_end);
        // A queue grows by at most one service time with each call. After a longer silence, the
        // calls themselves have become slower.
        if !self.is_queue && silence > 3 * self.base {
            return false;
        }
        let usual = self.latency.min(entry.budget);
        if latency < usual / BYPASS {
            return silence <= (2 * usual).max(self.refused_budget);
        }
        if is_in_order {
            self.doubt = self.doubt.saturating_sub(1);
            self.front = self.front.max(entry.number);
        } else if !self.is_queue || self.ended < CALLS_TO_CONFIRM {
            self.doubt += DOUBT;
        }
        self.fewest_ahead = self.fewest_ahead.min(entry.ahead);
        self.ended += 1;
        self.current.ended += 1;
        self.current.fastest = self.current.fastest.min(latency);
        self.last_end = self.last_end.max(now);
        self.latency = (3 * self.latency + latency) / 4;
        self.base = self.base.min(self.latency);
        let is_round_over =
            self.current.ended >= CALLS_IN_ROUND && now.saturating_sub(self.current.began) >= usual;
        self.doubt <= MAX_DOUBT && (!is_round_over || self.end_round(now))
    }

    /// Begins the next round. Returns whether the line goes on.
    fn end_round(&mut self, now: u64) -> bool {
        let Line { current, latency, .. } = *self;
        self.previous = current;
        self.current = Round::new(now, latency);
        if !self.is_overloaded(now) {
            return !self.is_queue || latency > current.latency + current.latency / 32;
        }
        // If even the fastest call has missed the target, the calls themselves have become slower,
        // and a shorter queue would only cost throughput. Later rounds try the old target again.
        let interval = now.saturating_sub(current.began) / current.ended;
        let slower = self.target(self.refused_budget) + interval / 2..self.refused_budget;
        let lowered = self.raised_service_time - self.raised_service_time / 128;
        self.slower_rounds = if slower.contains(&current.fastest) { self.slower_rounds + 1 } else { 0 };
        self.raised_service_time =
            if self.slower_rounds >= SLOWER_ROUNDS { current.fastest } else { lowered };
        true
    }
}

#[cfg(test)]
mod tests;
