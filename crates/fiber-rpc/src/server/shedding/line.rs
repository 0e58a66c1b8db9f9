//! `Gate` counts calls in flight, and refuses further ones when their ends show a queue.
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

use super::{DOUBT, Ended, LATE_CALLS, MAX_DOUBT, SECOND, UNLIMITED};

/// The calls that must end in order in a row before their line can be a queue.
const CALLS_IN_ORDER: u64 = 32;
/// Fewer calls suffice if the sum of their [`Ended::evidence`] reaches this.
const EVIDENCE: u64 = 14;
/// After this number of calls, a queue may reorder them: a short one with many servers does.
const CALLS_TO_CONFIRM: u64 = 32;
/// A call that is this many times faster than the line has not waited in it, as with a cache hit.
const BYPASS: u64 = 8;
/// The fewest calls in a round. A round also lasts for one latency.
const CALLS_IN_ROUND: u64 = 32;
/// A long queue admits at least this many calls at once during an overload.
const CALLS_IN_WAVE: u64 = 4;
/// The rounds above the target that show slower calls. After fewer, the throughput may have fallen.
const SLOWER_ROUNDS: u64 = 4;

/// Calls in flight, and what the earlier ones have shown.
#[derive(Debug, Default)]
pub(super) struct Gate {
    pub(super) in_flight: u64,
    last_admission: u64,
    line: Option<Line>,
}

/// Calls that have ended in the order of their arrival.
#[derive(Debug)]
struct Line {
    is_queue: bool,
    began: u64,
    ended: u64,
    doubt: u64,
    /// The calls in a row that have ended in order, and the sum of their [`Ended::evidence`].
    streak: u64,
    evidence: u64,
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
    /// When the admitted calls would all have arrived, a little faster than calls end.
    paced_until: u64,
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

impl Gate {
    /// Whether the calls form a queue.
    #[inline]
    pub(super) fn is_queue(&self) -> bool {
        self.line.as_ref().is_some_and(|line| line.is_queue)
    }

    /// Whether calls were refused lately.
    pub(super) fn is_overloaded(&self, now: u64) -> bool {
        self.line.as_ref().is_some_and(|line| line.is_overloaded(now))
    }

    /// Decides whether a call that arrives at `now` can end within its budget.
    pub(super) fn admits(&mut self, now: u64, budget: u64) -> bool {
        let Some(line) = self.line.as_mut().filter(|line| line.is_queue) else { return true };
        let silence = now.saturating_sub(line.last_end);
        if !line.is_overloaded(now) && (self.in_flight == 0 || silence > 2 * line.latency) {
            self.line = None;
            return true;
        }
        // If the calls in flight hang for ever, only a new call can show that the method works.
        let is_probe = silence.min(now.saturating_sub(self.last_admission)) > budget.max(SECOND);
        let wait = line.wait(self.in_flight, now);
        if !is_probe && !line.has_room(now, wait, budget) {
            line.note_refusal(now, budget);
            return false;
        }
        line.note_admission(now, wait);
        true
    }

    /// Counts a refusal that was decided elsewhere, so that this gate can take over.
    pub(super) fn share_refusal(&mut self, now: u64, budget: u64) {
        if let Some(line) = &mut self.line {
            line.is_queue = true;
            line.note_refusal(now, budget);
        }
    }

    /// Returns the expected latency of the last call in flight, or 0 without a queue.
    pub(super) fn expected_latency(&self, now: u64) -> u64 {
        let queue = self.line.as_ref().filter(|line| line.is_queue);
        queue.map_or(0, |line| line.wait(self.in_flight, now).min(UNLIMITED))
    }

    /// Counts an admitted call.
    #[inline]
    pub(super) fn enter(&mut self, now: u64) {
        self.in_flight += 1;
        self.last_admission = now;
    }

    /// Begins a new line with a served call.
    pub(super) fn begin_line(&mut self, ended: &Ended) {
        self.line = Some(Line::new(ended));
    }

    /// Adds a served call to the line, after it has left `in_flight`. Returns whether the line
    /// goes on.
    #[inline]
    pub(super) fn extend_line(&mut self, ended: &Ended) -> bool {
        let Some(line) = &mut self.line else { return false };
        if (self.in_flight == 0 && !line.is_overloaded(ended.now)) || !line.note_end(ended) {
            self.line = None;
            return false;
        }
        if !line.is_queue {
            let keeps_order = line.evidence >= EVIDENCE || line.streak >= CALLS_IN_ORDER;
            line.is_queue =
                (keeps_order && line.has_grown(ended)) || (ended.are_late && line.ended >= LATE_CALLS);
        }
        true
    }
}

impl Line {
    fn new(first: &Ended) -> Line {
        let Ended { now, latency, lone_latency, .. } = *first;
        let round = Round::new(now, latency);
        Line {
            is_queue: false,
            began: now,
            ended: 0,
            doubt: 0,
            streak: 0,
            evidence: first.evidence,
            fewest_ahead: first.entry.ahead,
            last_end: now,
            latency,
            base: latency,
            service_time: lone_latency.min(latency),
            raised_service_time: 0,
            slower_rounds: 0,
            previous: round,
            current: round,
            paced_until: 0,
            last_refusal: 0,
            overloaded_until: 0,
            refused_budget: 0,
        }
    }

    fn is_overloaded(&self, now: u64) -> bool {
        now < self.overloaded_until
    }

    /// Whether the latency has grown by half, together with the calls before a call.
    fn has_grown(&self, ended: &Ended) -> bool {
        let Ended { entry, now, .. } = *ended;
        // Among calls that end in order, the latency cannot grow faster than time passes.
        let is_gradual = self.latency - self.base <= now.saturating_sub(self.began);
        is_gradual && 2 * self.latency > 3 * self.base && 2 * entry.ahead > 3 * self.fewest_ahead
    }

    /// Returns the expected latency of a call behind `calls` others.
    fn wait(&self, calls: u64, now: u64) -> u64 {
        let interval = self.interval(now);
        if calls == 0 { 0 } else { calls.saturating_mul(interval).saturating_add(interval / 2) }
    }

    /// Returns the mean time between two ends.
    fn interval(&self, now: u64) -> u64 {
        now.saturating_sub(self.previous.began) / (self.previous.ended + self.current.ended).max(1)
    }

    /// Returns how far admissions may be ahead of their pace. Requests often arrive in batches.
    fn longest_wave(&self, now: u64) -> u64 {
        CALLS_IN_WAVE * self.interval(now) + self.refused_budget / 16
    }

    /// Whether a call with this expected latency is admitted.
    fn has_room(&self, now: u64, wait: u64, budget: u64) -> bool {
        if self.is_overloaded(now) && budget <= self.refused_budget + self.refused_budget / 4 {
            // Long calls that start in a wave end in one, and a call behind the wave would be late.
            let is_paced = self.paced_until <= now + self.longest_wave(now);
            wait <= self.target(budget) / if is_paced { 1 } else { 2 }
        } else {
            // The throughput is an estimate, and a doubt must not refuse a burst that fits.
            wait <= budget + budget / 16 + budget / self.ended.max(1)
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

    /// Advances the pace, and lets a slight overload go on between its rare refusals.
    fn note_admission(&mut self, now: u64, wait: u64) {
        if self.is_overloaded(now) {
            let earlier = self.paced_until.clamp(now, now + self.longest_wave(now));
            self.paced_until = earlier + self.interval(now) * 7 / 8;
        }
        let is_long = wait > self.refused_budget / 4;
        if self.is_overloaded(now) && is_long && now < self.last_refusal + 8 * SECOND {
            self.overloaded_until = self.overloaded_until.max(now + SECOND / 2);
        }
    }

    /// Counts a call that was served. Returns whether the line goes on.
    fn note_end(&mut self, ended: &Ended) -> bool {
        let Ended { entry, now, latency, is_in_order, .. } = *ended;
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
            self.streak += 1;
            self.evidence += ended.evidence;
        } else if !self.is_queue || self.ended < CALLS_TO_CONFIRM {
            self.doubt += DOUBT;
            self.streak = 0;
            self.evidence = 0;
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
