//! Deadlines of the writes that a clerk or a node sends. A timeout would begin anew when its
//! request arrives, however long that has lain in a broken link or in a frozen node. So a write
//! names its deadline on the monotonic clock of the *receiver*:
//!
//! ```text
//!   sender                                        receiver
//!   Reading { ticks, at }            ◄── reply ── its clock shows `ticks`
//!   ticks + (deadline - at) * 15/16  ── write ──► starts it only before its clock shows that
//! ```
//!
//! The result is never later than the deadline: the reply was sent before `at`. No dates are
//! compared. If the result is too early, the write is refused, and the refusal has a new reading.

use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use crate::command::{Error, Refusal, random};

/// Name of the metadata with the deadline for the start of a batch, in ticks of the receiver. The
/// field `leader` of the answers then ends with a blank and the present ticks.
pub const START_BY: &str = "start-by";

/// The most times that a write is sent if the receiver refuses it as late. The last refusal is then
/// the answer.
const MAX_SENDS: usize = 3;

/// The bound on clock drift: the receiver's clock may be slower than the sender's by one part in
/// `DRIFT`.
const DRIFT: u64 = 16;

/// A deadline that is further ahead, in milliseconds, is one of another clock.
const MAX_AHEAD: u64 = 1 << 36;

/// The monotonic clock of this node, in milliseconds from a random number. So a deadline for
/// another node, or for an earlier start, counts as passed.
#[derive(Debug)]
pub struct TickClock {
    base: u64,
    started: Instant,
}

/// What the [`TickClock`] of another node has shown, at the latest `at` this moment.
#[derive(Clone, Copy, Debug)]
pub struct Reading {
    ticks: u64,
    at: Instant,
}

/// The newest reading of a receiver's clock.
#[derive(Debug, Default)]
pub struct ReceiverClock(Spin<Option<Reading>>);

impl TickClock {
    pub fn start() -> TickClock {
        TickClock { base: random::any() >> 1, started: time::now() }
    }

    #[inline]
    pub fn now(&self) -> u64 {
        self.base + time::now().saturating_duration_since(self.started).as_millis() as u64
    }

    /// Returns when the clock will show `ticks`; `None` if that has passed.
    #[inline]
    pub fn future(&self, ticks: u64) -> Option<Instant> {
        let is_ahead = (1..MAX_AHEAD).contains(&ticks.saturating_sub(self.now()));
        is_ahead.then(|| self.started + Duration::from_millis(ticks - self.base))
    }
}

impl ReceiverClock {
    /// Has `send` make a call with writes that start before `start_by`, or never. It gets the value
    /// of [`START_BY`], and returns the answers and the reading that came with them.
    ///
    /// # Errors
    /// Those of `send`.
    pub fn send_in_time<T, E>(
        &self,
        start_by: Instant,
        mut send: impl FnMut(u64) -> Result<(Vec<Result<T, Error>>, Option<Reading>), E>,
    ) -> Result<Vec<Result<T, Error>>, E> {
        // The rest of the time is too short for another attempt.
        let last_send = start_by - start_by.saturating_duration_since(time::now()) / 4;
        let mut known = self.0.lock(|known| *known);
        for _ in 0..MAX_SENDS {
            if time::now() >= last_send {
                break;
            }
            let (answers, reading) = send(known.map_or(0, |it| it.ticks_at(start_by)))?;
            if reading.is_some() {
                known = reading;
                self.0.lock(|known| *known = reading);
            }
            if !is_late(&answers) {
                return Ok(answers);
            }
        }
        Ok(vec![Err(Error::refused(Refusal::DeadlineExceeded))])
    }
}

impl Reading {
    /// Splits the field `leader` of answers that have just arrived into its text and its reading.
    pub fn split(field: &str) -> (&str, Option<Reading>) {
        let Some((text, ticks)) = field.split_once(' ') else { return (field, None) };
        (text, ticks.parse().ok().map(|ticks| Reading { ticks, at: time::now() }))
    }

    /// Returns what the other clock shows at least at `moment`.
    fn ticks_at(self, moment: Instant) -> u64 {
        let ahead = moment.saturating_duration_since(self.at).as_millis() as u64;
        self.ticks.saturating_add(ahead - ahead / DRIFT)
    }
}

/// Whether nothing was executed, because the deadline had passed.
fn is_late<T>(answers: &[Result<T, Error>]) -> bool {
    matches!(answers.first(), Some(Err(Error::NotExecuted { reason: Refusal::DeadlineExceeded, .. })))
        && answers.iter().all(|answer| matches!(answer, Err(Error::NotExecuted { .. })))
}
