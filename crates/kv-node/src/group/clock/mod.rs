//! The clock of the cluster, by which keys expire. Only the leader has one, and only for its term.
//!
//! ```text
//!   dates of the voters ──► rule::decide ──► Setting ──► executor ──► entry ──► time of the log
//!                                               └── the log is ahead ──► an entry sets it back
//! ```
//!
//! Between two comparisons the clock runs on with the monotonic clock, so a date that jumps does
//! not reach the log unchecked.

mod rule;

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use fiber_runtime::sync::{Mutex, Spin};
use fiber_runtime::time;
use kv_process::background::Job;
use kv_protocol::command::{Error, ReadMode, Refusal, program};
use kv_store::per_thread::PerThread;
use raft_core::core::{Member, Term};

use super::Group;
use rule::{Facts, Moment, Setting, TOLERANCE_MS};

/// Pause between two looks at the date, and between two comparisons while it is in doubt.
const PAUSE: Duration = Duration::from_millis(500);

/// Pause between two comparisons otherwise.
const PERIOD: Duration = Duration::from_secs(2);

/// Pause of a request before it tries again to set the clock.
const SHORT_PAUSE: Duration = Duration::from_millis(5);

/// How long a follower shows the offset that its leader has reported.
const OFFSET_LIFETIME: Duration = Duration::from_secs(10);

/// Entries that are appended at once to set the log back. Each removes some expired keys first.
const SET_BACKS: usize = 8;

/// A node's part in the clock of the cluster.
pub struct Clock {
    started: Instant,
    /// The setting of a term in which this node has led.
    leading: PerThread<Option<(Term, Setting)>>,
    /// Held during a comparison.
    comparing: Mutex<()>,
    /// When a leader has reported its clock, and how far that was ahead of this node's date.
    reported_offset: Spin<Option<(Instant, i64)>>,
    /// The offset that tests add to the date.
    #[cfg(feature = "sim")]
    pub shift_ms: std::sync::atomic::AtomicI64,
}

impl Clock {
    pub(super) fn new() -> Clock {
        Clock {
            started: time::now(),
            leading: PerThread::default(),
            comparing: Mutex::new(()),
            reported_offset: Spin::new(None),
            #[cfg(feature = "sim")]
            shift_ms: Default::default(),
        }
    }

    fn setting(&self, term: Term) -> Option<Setting> {
        self.leading.get().filter(|(own, _)| *own == term).map(|(_, setting)| setting)
    }
}

impl Group {
    fn moment(&self) -> Moment {
        let date = self.host.date();
        #[cfg(feature = "sim")]
        let date = date.saturating_add_signed(self.clock.shift_ms.load(std::sync::atomic::Ordering::Relaxed));
        Moment { uptime: time::now().saturating_duration_since(self.clock.started).as_millis() as u64, date }
    }

    /// Milliseconds since 1970. The time of the log may be a little later.
    fn time_in(&self, term: Term) -> Option<u64> {
        Some(self.clock.setting(term)?.time(self.moment()))
    }

    /// The clock without waiting for it: 0 unless this node leads and has set it.
    pub fn stamp(&self) -> u64 {
        self.leading_term().ok().and_then(|term| self.time_in(term)).unwrap_or(0)
    }

    /// Returns this node's date to a leader whose clock shows `clock_ms`, or 0.
    pub fn exchange_date(&self, clock_ms: u64) -> u64 {
        let date = self.moment().date;
        if clock_ms > 0 {
            let offset = (clock_ms as i64).saturating_sub(date as i64);
            self.clock.reported_offset.lock(|reported| *reported = Some((time::now(), offset)));
        }
        date
    }

    /// Reads the clock. The first call of a term waits for the dates of a majority.
    ///
    /// # Errors
    /// This node does not lead, or no majority has answered until `deadline`.
    pub(super) fn now(&self, deadline: Instant) -> Result<u64, Error> {
        let late = || Error::refused(Refusal::DeadlineExceeded);
        loop {
            if self.stop.has_begun() {
                return Err(Error::refused(Refusal::Stopping));
            }
            let term = self.leading_term()?;
            if let Some(time) = self.time_in(term) {
                return Ok(time);
            }
            let _turn = self.clock.comparing.lock_until(deadline).ok_or_else(late)?;
            if self.clock.setting(term).is_none() && !self.set_clock(term, deadline)? {
                if time::now() + SHORT_PAUSE >= deadline {
                    return Err(late());
                }
                time::sleep(SHORT_PAUSE);
            }
        }
    }

    /// Returns how far the clock of the cluster is ahead of this node's date, as far as it knows.
    pub fn clock_offset_ms(&self) -> i64 {
        let now = self.moment();
        let ahead = |time: u64| time as i64 - now.date as i64;
        let own = self.leading_term().ok().and_then(|term| self.clock.setting(term));
        let reported = self.clock.reported_offset.lock(|reported| *reported);
        let reported =
            reported.filter(|(at, _)| time::now() < *at + OFFSET_LIFETIME).map(|(_, offset)| offset);
        let offset = own.map(|setting| ahead(setting.time(now))).or(reported).unwrap_or(0);
        // The log of an idle cluster is behind its clock.
        offset.max(ahead(self.store.summary().time))
    }

    /// Returns the clock of the cluster as far as this node knows it, also if it does not lead.
    pub fn clock_ms(&self) -> u64 {
        self.moment().date.saturating_add_signed(self.clock_offset_ms())
    }

    /// Compares the dates, and sets the clock and the log by the result. Returns whether the node
    /// has a clock now. The caller holds [`Clock::comparing`].
    fn set_clock(&self, term: Term, deadline: Instant) -> Result<bool, Error> {
        let before = self.clock.setting(term);
        let facts = self.gather_dates(before, deadline)?;
        let Some(setting) = rule::decide(before, &facts) else { return Ok(false) };
        let time = setting.time(facts.now);
        let was = before.map(|before| before.time(facts.now));
        self.clock.leading.set(&Some((term, setting)));
        if let Some(was) = was.filter(|was| was.abs_diff(time) > TOLERANCE_MS) {
            tracing::warn!(
                target: "kvserver::group::clock",
                by_ms = time as i64 - was as i64,
                "the clock of the cluster jumps"
            );
        }
        self.set_log_back(term, deadline);
        Ok(true)
    }

    fn gather_dates(&self, setting: Option<Setting>, until: Instant) -> Result<Facts, Error> {
        let members = self.replica().members();
        let votes = |id| members.get(id).is_some_and(Member::votes);
        let asked = self.moment();
        let deadline = until.min(time::now() + self.leader_timeout());
        let mut answers =
            self.host.dates(&members, setting.map_or(0, |setting| setting.time(asked)), deadline);
        if setting.is_none() {
            // The rule needs the time that earlier leaders have given the log.
            self.confirm(until, ReadMode::Configured)?;
        }
        // The dates are those at the moment of the question.
        let mut facts = Facts {
            now: asked,
            dates: votes(self.config.id).then_some(asked.date).into_iter().collect(),
            voters: members.members().iter().filter(|member| member.votes()).count(),
            log: self.store.summary().time,
        };
        while !rule::is_confirmed(&facts)
            && let Some((id, date_ms)) = answers.next()
        {
            if votes(id) {
                // The member has read its date at some time during the call.
                let took = self.moment().uptime - asked.uptime;
                facts.dates.push(asked.date.clamp(date_ms.saturating_sub(took), date_ms));
            }
        }
        Ok(facts)
    }

    /// Sets the time of the log back if it is ahead of the clock. What is not done at `deadline`
    /// follows after the next comparison.
    fn set_log_back(&self, term: Term, deadline: Instant) {
        let ahead_ms = || {
            let log = self.store.summary().time;
            let time = self.time_in(term)?;
            rule::is_ahead(log, time).then(|| (time, log - time))
        };
        let Some((_, by_ms)) = ahead_ms() else { return };
        while let Some((time, _)) = ahead_ms() {
            if time::now() >= deadline || self.leading_term() != Ok(term) {
                return;
            }
            // Readers of changes must learn of each key that is removed.
            let removes = !self.adds_details(time);
            let set_back = || {
                // The log refuses the executor's later entries, which may have the former time.
                let entries = vec![program::set_back(time, removes); if removes { SET_BACKS } else { 1 }];
                self.replica().propose(entries, deadline).is_ok()
            };
            let must_remove = !removes && self.store.summary().has_ended;
            if must_remove && self.log_time(SET_BACKS, deadline).is_err() || !set_back() {
                return;
            }
        }
        tracing::warn!(
            target: "kvserver::group::clock",
            by_ms,
            "the clock of the cluster was ahead and is set back. Keys keep their expiry times, so TTLs are longer by that"
        );
    }
}

/// Compares the dates whenever this node leads, and logs when its own date is wrong. Returns when
/// the node stops.
pub(super) fn keep_time(group: &Group) {
    let mut next = time::now();
    let mut was_off = false;
    while !group.stop.has_begun() {
        group.stop.tick(PAUSE);
        if let Ok(term) = group.leading_term() {
            let now = group.moment();
            let log = group.store.summary().time;
            let is_settled = |setting: Setting| !setting.is_in_doubt(now) && !rule::is_ahead(log, now.date);
            if time::now() >= next || !group.clock.setting(term).is_some_and(is_settled) {
                let _turn = group.clock.comparing.lock();
                next = time::now() + PERIOD;
                // After an error the next round tries again.
                let reason = match group.set_clock(term, next + group.leader_timeout()) {
                    Ok(has_clock) => (!has_clock).then(|| "no majority has reported its date".to_owned()),
                    Err(error) => Some(error.to_string()),
                };
                group.failures.set(Job::Clock, reason);
            }
        } else {
            group.failures.clear(Job::Clock);
        }
        let offset_ms = group.clock_offset_ms();
        let is_off = offset_ms.unsigned_abs() > 2 * TOLERANCE_MS;
        match (std::mem::replace(&mut was_off, is_off), is_off) {
            (false, true) => {
                tracing::warn!(
                    target: "kvserver::group::clock",
                    offset_ms,
                    "the clock of the cluster differs from the date of this node"
                )
            }
            (true, false) => {
                tracing::info!(
                    target: "kvserver::group::clock",
                    "the clock of the cluster agrees with the date of this node again"
                )
            }
            _ => {}
        }
    }
}
