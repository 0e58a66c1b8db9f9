//! `Pace`: decides how long a small job of writes waits for more clients.
//!
//! Each job costs an fsync and a round of Raft, which take the CPU time of about ten commands. A
//! job waits in two cases:
//!
//! - The job before it is in flight. Its entries would wait for the same fsync anyway.
//! - That job has just returned. Clients that send their next write at once would otherwise split
//!   into two groups, which take turns at the disk.
//!
//! The second wait is a guess. If few of the clients come back in time, the next jobs do without
//! it. So independent clients seldom pay for it, and a lone client never does.

use std::time::{Duration, Instant};

/// The longest time for which a job waits.
pub(super) const MAX_WAIT: Duration = Duration::from_millis(1);

/// No job waits for more clients to come back. Two groups of this size keep the CPU and the disk
/// busy at the same time.
const MAX_EXPECTED: usize = 48;

/// A guess is right if this share of its clients has come. Independent clients fill two thirds:
/// those of a flight and a wait come, and those of two flights and a wait are expected.
const RIGHT_PERCENT: usize = 70;

/// After a wrong guess, one job does not guess. Each further one doubles that, up to this number.
const MAX_PAUSED_JOBS: u32 = 64;

#[derive(Debug, Default)]
pub(super) struct Pace {
    /// The jobs that were sent and have not returned.
    in_flight: usize,
    guess: Option<Guess>,
    /// How long the last job was in flight.
    last_flight: Duration,
    /// The jobs that will not guess, and their number after the last wrong guess.
    paused_jobs: u32,
    last_pause: u32,
}

#[derive(Clone, Copy, Debug)]
struct Guess {
    /// The members that the next job is likely to have.
    members: usize,
    /// When the last job has returned, and how long its clients are waited for.
    returned: Instant,
    wait: Duration,
}

impl Pace {
    /// Whether a batch that comes at `now` has no reason to wait.
    pub(super) fn is_idle(&self, now: Instant) -> bool {
        self.in_flight == 0 && self.guess.is_none_or(|guess| now >= guess.returned + guess.wait)
    }

    pub(super) fn has_flight(&self) -> bool {
        self.in_flight > 0
    }

    /// Whether a job with `members` has all clients that are expected.
    pub(super) fn is_complete(&self, members: usize) -> bool {
        self.guess.is_some_and(|guess| members >= guess.members)
    }

    /// Returns how many of the expected clients a job with `members` lacks.
    pub(super) fn missing(&self, members: usize) -> usize {
        self.guess.map_or(0, |guess| guess.members.saturating_sub(members))
    }

    /// Returns until when a job with `members` waits for clients that come back. The time counts
    /// from when it was `opened`, because the worker has first sent the replies of the last job.
    pub(super) fn awaits_until(&self, members: usize, opened: Instant) -> Option<Instant> {
        let Guess { returned, wait, .. } = self.guess.filter(|guess| members < guess.members)?;
        Some(opened.clamp(returned, returned + MAX_WAIT) + wait)
    }

    /// Notes that a job with `members` is sent.
    pub(super) fn note_sent(&mut self, members: usize) {
        self.in_flight += 1;
        match self.guess.take() {
            Some(guess) if 100 * members < RIGHT_PERCENT * guess.members => {
                self.last_pause = (2 * self.last_pause).clamp(1, MAX_PAUSED_JOBS);
                self.paused_jobs = self.last_pause;
            }
            Some(_) => self.last_pause /= 2,
            None => self.paused_jobs = self.paused_jobs.saturating_sub(1),
        }
    }

    /// Notes that a job has returned.
    pub(super) fn note_return(&mut self) {
        self.in_flight -= 1;
    }

    /// Expects `clients` in the next job, after a job that was in flight from `sent` until `now`.
    /// They are waited for no longer than another job would take.
    pub(super) fn expect(&mut self, clients: usize, sent: Instant, now: Instant) {
        // A job that has changed nothing returns at once, so the one before it counts, too.
        let flight = self.last_flight.max(now - sent);
        self.last_flight = now - sent;
        let guesses = clients > 1 && self.in_flight == 0 && self.paused_jobs == 0;
        self.guess = guesses.then(|| Guess {
            members: clients.min(MAX_EXPECTED),
            returned: now,
            wait: flight.min(MAX_WAIT),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLIGHT: Duration = Duration::from_micros(200);

    /// Sends a job that returns at `now`. Returns whether the next client has to wait.
    fn round(pace: &mut Pace, members: usize, expected: usize, now: Instant) -> bool {
        pace.note_sent(members);
        assert!(pace.has_flight() && !pace.is_idle(now));
        pace.note_return();
        pace.expect(expected, now - FLIGHT, now);
        !pace.is_idle(now)
    }

    #[test]
    fn a_lone_client_never_waits() {
        let mut pace = Pace::default();
        assert!((0..10).all(|_| !round(&mut pace, 1, 1, Instant::now())));
    }

    #[test]
    fn a_job_waits_for_the_clients_of_the_last_one_no_longer_than_that_took() {
        let mut pace = Pace::default();
        let now = Instant::now();
        assert!(round(&mut pace, 4, 4, now));
        assert_eq!([3, 4].map(|members| pace.awaits_until(members, now)), [Some(now + FLIGHT), None]);
        assert!(pace.is_complete(4) && !pace.is_complete(3) && pace.is_idle(now + FLIGHT));
        assert_eq!([1, 4, 5].map(|members| pace.missing(members)), [3, 0, 0]);
        pace.expect(1000, now, now + 50 * MAX_WAIT);
        assert_eq!(pace.awaits_until(1, now), Some(now + 51 * MAX_WAIT));
        assert!(pace.is_complete(MAX_EXPECTED));
    }

    #[test]
    fn the_time_of_the_replies_is_no_part_of_the_wait_but_a_late_client_does_not_wait() {
        let mut pace = Pace::default();
        let now = Instant::now();
        assert!(round(&mut pace, 20, 20, now));
        assert_eq!(pace.awaits_until(1, now + 2 * FLIGHT), Some(now + 3 * FLIGHT));
        let late = now + 2 * MAX_WAIT;
        assert!(pace.awaits_until(1, late) < Some(late));
    }

    #[test]
    fn wrong_guesses_become_rare_and_right_ones_resume() {
        let mut pace = Pace::default();
        let mut waits = |members| (0..1000).filter(|_| round(&mut pace, members, 6, Instant::now())).count();
        assert_eq!(waits(4), 21);
        assert!(waits(6) >= 1000 - MAX_PAUSED_JOBS as usize);
        assert_eq!(waits(5), 1000, "one late client makes no guess wrong");
    }

    #[test]
    fn a_job_without_an_fsync_does_not_shorten_the_wait() {
        let mut pace = Pace::default();
        let now = Instant::now();
        assert!(round(&mut pace, 4, 4, now));
        pace.expect(4, now, now);
        assert_eq!(pace.awaits_until(1, now), Some(now + FLIGHT));
    }
}
