//! Which time the cluster has: a pure function of the dates of the voters.
//!
//! | the dates of a majority | the clock |
//! |---|---|
//! | are near the clock | follows them |
//! | are all later, or all earlier | runs on, and jumps if they stay so |
//! | lie on both sides of it, or are not known | runs on |
//!
//! All times are milliseconds. Dates count from 1970.
//!
//! A majority decides because expiry cannot be undone, and one clock may be wrong. So the first
//! command of a term waits for a round trip to the followers.

/// Times that differ by no more than this count as equal. No such step is a jump.
pub(super) const TOLERANCE_MS: u64 = 1000;

/// How long the dates must stay ahead before the clock jumps there. Expiry cannot be undone.
pub(super) const FORWARD_DELAY_MS: u64 = 3000;

/// How long they must stay behind. Keys that are set at a time that is too early expire too early.
pub(super) const BACKWARD_DELAY_MS: u64 = 1500;

/// The two clocks of a node at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// The monotonic clock.
    pub(super) uptime: u64,
    /// The date of the system.
    pub(super) date: u64,
}

/// What a leader has found out.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) now: Moment,
    /// The dates of the voters that have answered, that of the leader included.
    pub(super) dates: Vec<u64>,
    /// The number of voters.
    pub(super) voters: usize,
    /// The time of the log.
    pub(super) log: u64,
}

/// The clock of a leader, for one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Setting {
    running: Running,
    /// Where the dates of a majority have been, since they are far from `running`.
    jump: Option<Running>,
}

/// A time that runs on with the monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Running {
    uptime: u64,
    time: u64,
}

impl Running {
    fn at(self, now: Moment) -> u64 {
        self.time + now.uptime.saturating_sub(self.uptime)
    }
}

impl Setting {
    /// Returns the time: the date of this node, unless that has jumped.
    pub(super) fn time(&self, now: Moment) -> u64 {
        let running = self.running.at(now);
        if is_near(now.date, running) { now.date } else { running }
    }

    /// Whether the next comparison should come soon.
    pub(super) fn is_in_doubt(&self, now: Moment) -> bool {
        self.jump.is_some() || self.time(now) != now.date
    }
}

/// Returns the clock of a leader after a comparison. `before` is `None` at the start of a term, and
/// so is the result as long as no majority has answered.
pub(super) fn decide(before: Option<Setting>, facts: &Facts) -> Option<Setting> {
    let now = facts.now;
    let running = before.map(|before| before.running.at(now));
    let Some(mut time) = agreed(running, facts) else {
        return before.map(|before| Setting { jump: None, ..before });
    };
    let from_now = |time| Running { uptime: now.uptime, time };
    let mut jump = None;
    if let Some(running) = running.filter(|running| !is_near(time, *running)) {
        let same = before.and_then(|before| before.jump).filter(|jump| is_near(jump.at(now), time));
        let since = same.unwrap_or(from_now(time));
        let delay = if time > running { FORWARD_DELAY_MS } else { BACKWARD_DELAY_MS };
        if now.uptime.saturating_sub(since.uptime) < delay {
            time = running;
            jump = Some(since);
        }
    }
    Some(Setting { running: from_now(time), jump })
}

/// Whether the time of the log is so far ahead of the clock that it must be set back.
pub(super) fn is_ahead(log: u64, time: u64) -> bool {
    log > time.saturating_add(TOLERANCE_MS)
}

/// Whether a majority has about the date of the leader. No further answer matters then.
pub(super) fn is_confirmed(facts: &Facts) -> bool {
    facts.dates.iter().filter(|date| is_near(**date, facts.now.date)).count() > facts.voters / 2
}

/// Returns a time that no majority has passed, and no majority has yet to reach.
fn agreed(running: Option<u64>, facts: &Facts) -> Option<u64> {
    if is_confirmed(facts) {
        return Some(facts.now.date);
    }
    let mut dates = facts.dates.clone();
    dates.sort_unstable();
    let latest = *dates.get(facts.voters / 2)?;
    let earliest = dates[dates.len() - 1 - facts.voters / 2];
    // A new leader takes the earliest date that the log does not refute.
    let plausible = || dates.iter().copied().find(|date| !is_ahead(facts.log, *date));
    Some(running.or_else(plausible).unwrap_or(facts.log).max(earliest).min(latest))
}

fn is_near(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}
