//! Where in a log the clock of the cluster has shown a time. It is a pure function of *readings*:
//! the times in the names of log objects, or those of entries.
//!
//! A clock that is set back has been wrong before that, or is wrong after it. Nothing says which:
//!
//! ```text
//!   reading   100  102 ┆ 7304  7306 │ 110  112        100  102 │ -7096  -7094 ┆ 110  112
//!                    a jump     set back                   set back         a jump
//! ```
//!
//! So a time has a [`Crossing`] in each *pass* between two set-backs that includes it. A time
//! that the clock may have jumped over has a second one, as far away as the clock was wrong. That
//! distance is an estimate, so the set-back itself is a third one.

use raft_core::core::Index;

/// A reading that is earlier than the one before by no more than this is no set-back. The clocks
/// of two leaders may differ by as much.
pub const TOLERANCE_MS: u64 = 1000;

/// A set-back after a marker is larger than the readings show by no more than this, unless the
/// uploads have paused.
const SLACK_MS: u64 = 5000;

/// Between two readings that are further apart than this, the clock may have jumped.
const PAUSE_MS: u64 = 10_000;

/// The clock has shown a time, and the entries up to `last` were written before that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    pub last: Index,
    pub time_ms: u64,
    pub source: Source,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Later entries may have been written before the time, too.
    Base,
    Entries,
    /// The last one of many, of which none is later than the one before by more than this.
    Several {
        pause_ms: u64,
    },
    /// The writer leaves one with the last time before a set-back.
    Marker,
}

/// The readings between which one pass crosses a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crossing {
    pub time_ms: u64,
    /// The entries up to this reading are not after the time.
    pub before: Reading,
    /// The entries after this reading were acknowledged after the time.
    pub(crate) after: Reading,
    /// The last entry of the pass.
    pub end: Index,
}

/// Divides readings, which are in the order of the log, at each set-back.
pub(crate) fn passes(readings: &[Reading]) -> impl DoubleEndedIterator<Item = &[Reading]> {
    readings.chunk_by(|one, next| next.time_ms.saturating_add(TOLERANCE_MS) >= one.time_ms)
}

/// Returns each crossing that `time_ms` may mean.
pub fn crossings(readings: &[Reading], time_ms: u64) -> Vec<Crossing> {
    let passes = Vec::from_iter(passes(readings));
    let includes = |index: &usize| (passes[*index][0].time_ms..=peak(passes[*index])).contains(&time_ms);
    let including = Vec::from_iter((0..passes.len()).filter(includes));
    let mut found = Vec::from_iter(including.iter().map(|index| crossing(passes[*index], time_ms)));
    let [index] = including[..] else { return found };
    let pass = passes[index];
    let is_inside = |step: &[Reading]| (step[0].time_ms..step[1].time_ms).contains(&time_ms);
    // A clock may jump in several steps, of which none is as large as the set-back.
    let shares_pause = |other_ms: u64| {
        let has_other = |step: &[Reading]| (step[0].time_ms..step[1].time_ms).contains(&other_ms);
        jumps(pass, PAUSE_MS).any(|step| is_inside(step) && has_other(step))
    };
    if let Some(next) = passes.get(index + 1) {
        let (least_ms, most_ms) = set_back(pass, next);
        if jumps(pass, least_ms).next_back().is_some_and(is_inside)
            || (time_ms < next[0].time_ms && shares_pause(next[0].time_ms))
        {
            if time_ms >= next[0].time_ms {
                // The corrected clock has not come so far.
                return Vec::new();
            }
            found.push(crossing(pass, time_ms.saturating_add(most_ms).min(peak(pass))));
            // The first reading after the set-back may be long after it, and after some entries.
            let before = Reading { time_ms, ..pass[pass.len() - 1] };
            found.push(Crossing { time_ms, before, after: next[0], end: next[0].last });
        }
    }
    if let Some(former) = passes[..index].last() {
        let (least_ms, most_ms) = set_back(former, pass);
        if jumps(pass, least_ms).next().is_some_and(is_inside)
            || (time_ms > peak(former) && shares_pause(peak(former)))
        {
            if time_ms <= peak(former) {
                // The right clock had shown it before the first reading.
                return Vec::new();
            }
            found.insert(0, crossing(pass, time_ms.saturating_sub(most_ms).max(pass[0].time_ms)));
            // Even the entries of the first reading may have been written after the time.
            found.insert(0, crossing(former, peak(former)));
        }
    }
    found
}

pub(crate) fn peak(pass: &[Reading]) -> u64 {
    pass.iter().map(|reading| reading.time_ms).max().unwrap_or(0)
}

/// The least and the most by which the clock was set back between two passes.
fn set_back(former: &[Reading], next: &[Reading]) -> (u64, u64) {
    let least_ms = peak(former) - next[0].time_ms;
    let is_known = former.last().is_some_and(|reading| reading.source == Source::Marker);
    (least_ms, if is_known { least_ms.saturating_add(SLACK_MS) } else { u64::MAX })
}

/// The pairs of readings between which the clock may have jumped by `least_ms`.
fn jumps(pass: &[Reading], least_ms: u64) -> impl DoubleEndedIterator<Item = &[Reading]> {
    pass.windows(2).filter(move |step| {
        let is_steady = matches!(step[1].source, Source::Several { pause_ms } if pause_ms < least_ms);
        !is_steady && step[1].time_ms.saturating_sub(step[0].time_ms) >= least_ms
    })
}

/// The pass includes the time.
fn crossing(pass: &[Reading], time_ms: u64) -> Crossing {
    let earlier = pass.iter().take_while(|reading| reading.time_ms <= time_ms);
    // A reading that repeats a time says nothing about its own entries.
    let before =
        earlier.fold(pass[0], |before, next| if next.time_ms > before.time_ms { *next } else { before });
    let end = pass[pass.len() - 1];
    let after = pass.iter().find(|reading| reading.time_ms >= time_ms && reading.source != Source::Base);
    Crossing { time_ms, before, after: *after.unwrap_or(&end), end: end.last }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes readings as indices and seconds, and returns the index before each crossing.
    fn found(readings: &[(Index, u64)], seconds: u64) -> Vec<Index> {
        let reading = |(position, &(last, seconds)): (usize, &(Index, u64))| {
            let is_marker = position > 0 && readings[position - 1].0 == last;
            let source = if is_marker { Source::Marker } else { Source::Entries };
            Reading { last, time_ms: seconds * 1000, source }
        };
        let readings = Vec::from_iter(readings.iter().enumerate().map(reading));
        let mut found = Vec::from_iter(crossings(&readings, seconds * 1000).iter().map(|it| it.before.last));
        found.dedup();
        found
    }

    #[test]
    fn a_right_clock_has_one_crossing_for_each_of_its_times() {
        let readings = [(1, 100), (2, 102), (2, 9000), (3, 9002)];
        let all = [99, 100, 5000, 9002, 9003].map(|seconds| found(&readings, seconds));
        assert_eq!(all, [vec![], vec![1], vec![2], vec![3], vec![]]);
    }

    #[test]
    fn a_clock_that_was_ahead_leaves_two_crossings_from_its_jump_on() {
        let readings = [(1, 100), (1, 104), (2, 7306), (2, 7310), (3, 112), (4, 120)];
        let all = [102, 108, 115, 3000, 7307].map(|seconds| found(&readings, seconds));
        assert_eq!(all, [vec![1], vec![1, 2], vec![1, 3], vec![], vec![2]]);
    }

    #[test]
    fn a_clock_that_was_behind_leaves_several_crossings_until_its_jump() {
        let readings = [(1, 8000), (1, 8004), (2, 806), (3, 810), (4, 8014), (5, 8020)];
        let all = [5000, 8002, 8008, 8015].map(|seconds| found(&readings, seconds));
        assert_eq!(all, [vec![], vec![1, 3], vec![1, 2, 3], vec![4]]);
    }

    #[test]
    fn a_clock_that_jumps_in_two_steps_leaves_several_crossings() {
        let behind = [(1, 8000), (1, 8004), (2, 806), (3, 7410), (4, 8020), (5, 8022)];
        assert_eq!([8010, 8021].map(|seconds| found(&behind, seconds)), [vec![1, 2, 3], vec![4]]);
        let ahead = [(1, 100), (1, 104), (2, 706), (3, 7310), (3, 7312), (4, 116)];
        assert_eq!([102, 110].map(|seconds| found(&ahead, seconds)), [vec![1], vec![1, 3]]);
    }

    #[test]
    fn a_clock_that_began_ahead_has_one_crossing_until_it_repeats_its_times() {
        let readings = [(1, 5500), (2, 5510), (3, 112), (4, 120), (5, 3000), (5, 5520), (6, 5600)];
        assert_eq!(
            [115, 5505, 5550].map(|seconds| found(&readings, seconds)),
            [vec![3], vec![1, 5], vec![5]]
        );
    }
}
