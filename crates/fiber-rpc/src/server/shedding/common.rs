//! `CommonQueue` judges the methods together that wait for the same thing, such as one pool.
//!
//! Each of these methods sees only its share of the ends. Alone, it would recognise the queue much
//! later, and estimate the wait badly. Their calls end one after the other with nearly the same
//! latency, and a method whose calls do so takes a [`Seat`] here. A server has one common queue:
//! methods that wait for something else are judged alone.

use super::line::Gate;
use super::{DOUBT, Ended, MAX_DOUBT, QUICK};

/// The most doubt that a method keeps.
const LASTING_DOUBT: u64 = 24;

/// # Invariants
/// The gate counts all calls in flight of the methods that have a seat of this `generation`.
#[derive(Debug, Default)]
pub(in crate::server) struct CommonQueue {
    gate: Gate,
    /// The number of the gate's line. A new line takes all seats away.
    generation: u64,
    /// The end and the latency of the last call that has kept the line's order.
    last_end: u64,
    last_latency: u64,
    /// Whether that call has left no other one in flight.
    is_drained: bool,
}

/// What one method knows about its relation to the common queue.
#[derive(Debug, Default)]
pub(super) struct Membership {
    seat: Option<Seat>,
    /// Grows with calls that end out of order, or at another latency than those of the queue.
    doubt: u64,
    /// The method's lowest recent latency, or 0 before its first call has ended.
    usual_latency: u64,
}

#[derive(Clone, Copy, Debug)]
struct Seat {
    generation: u64,
    /// From this time on, the method's calls have shown that they wait longer than before. A
    /// method with a constant wait may fit by chance, and must not be refused.
    proven_at: u64,
}

/// Who decides about a new call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Judge {
    Method,
    CommonQueue,
}

impl Membership {
    /// Whether the common queue must learn about the method's admissions and ends.
    #[inline]
    pub(super) fn has_seat(&self) -> bool {
        self.seat.is_some()
    }

    /// Counts a call that was too quick to concern the common queue.
    #[inline]
    pub(super) fn note_quick(&mut self, latency: u64) {
        self.usual_latency = latency.max(1);
        self.doubt = 0;
    }

    /// Returns the seat, unless a new line has taken it away.
    fn seat(&mut self, queue: &CommonQueue) -> Option<Seat> {
        self.seat = self.seat.filter(|seat| seat.generation == queue.generation);
        self.seat
    }

    /// Returns who decides about a new call of the method, which has `in_flight` others.
    pub(super) fn judge(&mut self, queue: &CommonQueue, in_flight: u64, now: u64) -> Judge {
        let is_proven = self.seat(queue).is_some_and(|seat| seat.proven_at <= now);
        let is_shared = 2 * queue.gate.in_flight > 3 * in_flight;
        if is_proven && is_shared && queue.gate.is_queue() { Judge::CommonQueue } else { Judge::Method }
    }

    /// Counts an admitted call. Returns its expected latency, or 0 if that is not known.
    pub(super) fn enter(&mut self, queue: &mut CommonQueue, now: u64) -> u64 {
        if self.seat(queue).is_none() {
            return 0;
        }
        queue.gate.enter(now);
        queue.gate.expected_latency(now)
    }

    /// Counts the end of a call, however it has ended.
    pub(super) fn leave(&mut self, queue: &mut CommonQueue) {
        if self.seat(queue).is_some() {
            queue.gate.in_flight -= 1;
        }
    }

    /// Takes or gives up the seat after a served call. The method has `in_flight` further calls.
    pub(super) fn note_served(&mut self, queue: &mut CommonQueue, ended: &Ended, in_flight: u64) {
        let Ended { now, latency, .. } = *ended;
        let usual = self.usual_latency;
        let is_first = usual == 0;
        let has_grown = !is_first && 4 * latency > 5 * usual;
        self.usual_latency = if is_first { latency } else { latency.min((31 * usual + latency) / 32) }.max(1);

        if queue.gate.is_queue() && queue.is_silent(now) && !queue.is_overloaded(now) {
            queue.clear();
        }
        let (is_queue, fits) = (queue.gate.is_queue(), queue.fits(ended));
        // An unfair lock lets some calls pass those that wait.
        let has_passed = !fits && 2 * latency < queue.last_latency && !queue.is_silent(now);
        if has_passed && self.doubt < MAX_DOUBT && self.seat(queue).is_none_or(|seat| seat.proven_at <= now) {
            self.doubt += 1;
            return;
        }
        let is_in_order = ended.is_in_order && (fits || !is_queue);
        if !is_in_order && !is_queue && self.seat(queue).is_some() {
            // Without this, the methods that keep the order by chance would form a line.
            queue.clear();
        }
        self.doubt =
            if is_in_order { self.doubt.saturating_sub(1) } else { (self.doubt + DOUBT).min(LASTING_DOUBT) };
        let seat = self.seat(queue);
        let is_proven = has_grown || seat.is_some_and(|seat| seat.proven_at <= now);
        let is_back = fits && ended.entry.ahead == 0;
        let is_wanted = match seat {
            Some(_) => (is_proven || is_queue) && self.doubt <= MAX_DOUBT,
            None => (is_first || is_back || has_grown || is_queue) && self.doubt == 0,
        };
        // Quicker calls must not break the line of slower ones, which may become a queue.
        let is_outrun = !fits && !is_queue && latency < queue.last_latency && !queue.is_silent(now);
        queue.gate.in_flight -= seat.map_or(0, |_| in_flight);
        self.seat = None;
        if !is_wanted || is_outrun || latency < QUICK {
            return;
        }
        queue.gate.in_flight += in_flight;
        let goes_on = (fits || is_queue) && queue.gate.extend_line(&Ended { is_in_order, ..*ended });
        if !goes_on {
            queue.clear();
            queue.gate.in_flight = in_flight;
            queue.gate.begin_line(ended);
        }
        if fits || !goes_on {
            queue.last_end = now;
            queue.last_latency = latency;
            queue.is_drained = queue.gate.in_flight == 0;
        }
        // With a constant wait, the calls in flight end within one latency.
        let overdue_at = if in_flight > 0 { now + latency + latency / 4 } else { u64::MAX };
        self.seat =
            Some(Seat { generation: queue.generation, proven_at: if is_proven { now } else { overdue_at } });
    }
}

impl CommonQueue {
    /// See [`Gate::admits`].
    pub(super) fn admits(&mut self, now: u64, budget: u64) -> bool {
        self.gate.admits(now, budget)
    }

    /// See [`Gate::share_refusal`].
    pub(super) fn share_refusal(&mut self, now: u64, budget: u64) {
        self.gate.share_refusal(now, budget);
    }

    /// Whether calls were refused lately.
    pub(super) fn is_overloaded(&self, now: u64) -> bool {
        self.gate.is_overloaded(now)
    }

    /// Ends the line, and takes all seats away.
    fn clear(&mut self) {
        *self = CommonQueue { generation: self.generation + 1, ..CommonQueue::default() };
    }

    /// Whether a call has arrived about when the last one of the line did, or has taken as long as
    /// the queue promised. After many refusals in a row, only the latter holds.
    fn fits(&self, ended: &Ended) -> bool {
        let longest = self.last_latency + ended.now.saturating_sub(self.last_end);
        let is_about = |low, high| (2 * low..=4 * high).contains(&(3 * ended.latency));
        is_about(self.last_latency, longest) || is_about(ended.entry.expected, ended.entry.expected)
    }

    /// Whether the calls of the line have ended, or should have.
    fn is_silent(&self, now: u64) -> bool {
        self.is_drained || self.gate.in_flight == 0 || now.saturating_sub(self.last_end) > self.last_latency
    }
}
