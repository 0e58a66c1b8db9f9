//! The rule of the clock, case by case and in random runs.

use super::rule::*;

const REAL: u64 = 1_800_000_000_000;
const DAY: i64 = 86_400_000;

/// The facts `uptime` after [`REAL`]. `errors` are those of the dates, the leader's first.
fn facts(uptime: u64, errors: &[i64], voters: usize) -> Facts {
    let dates: Vec<u64> = errors.iter().map(|error| (REAL + uptime).strict_add_signed(*error)).collect();
    Facts { now: Moment { uptime, date: dates[0] }, dates, voters, log: REAL - 5000 }
}

/// Compares, and returns the error of the clock.
fn compare(setting: &mut Option<Setting>, facts: &Facts) -> i64 {
    *setting = decide(*setting, facts);
    setting.unwrap().time(facts.now) as i64 - (REAL + facts.now.uptime) as i64
}

#[test]
fn a_new_leader_takes_the_date_of_a_majority() {
    for errors in [[DAY, 0, 0], [-DAY, 0, 0], [0, DAY, 0], [0, DAY, -DAY], [DAY, 0, -DAY]] {
        assert_eq!(compare(&mut None, &facts(0, &errors, 3)), 0, "{errors:?}");
    }
    assert_eq!(compare(&mut None, &facts(0, &[300, 0, 0], 3)), 300, "its own date is near enough");
    assert_eq!(decide(None, &facts(0, &[0], 3)), None);
}

#[test]
fn of_two_dates_a_new_leader_takes_the_earlier_one_unless_the_log_is_later() {
    for errors in [[DAY, 0], [0, DAY], [-DAY, 0], [0, -DAY]] {
        for voters in [2, 3] {
            assert_eq!(compare(&mut None, &facts(0, &errors, voters)), 0, "{errors:?} of {voters}");
        }
    }
}

#[test]
fn the_clock_runs_on_while_no_majority_has_another_date() {
    for errors in [&[DAY][..], &[DAY, 0], &[0, DAY], &[-DAY, DAY], &[DAY, 0, 0]] {
        let mut setting = decide(None, &facts(0, &[0, 0], 3));
        assert_eq!(setting.unwrap().time(facts(7, errors, 3).now), REAL + 7, "before a comparison");
        for uptime in (0..20_000).step_by(500) {
            assert_eq!(compare(&mut setting, &facts(uptime, errors, 3)), 0, "{errors:?}");
        }
    }
}

#[test]
fn the_clock_jumps_when_the_dates_have_stayed_elsewhere() {
    for voters in [1, 3] {
        for (error, delay) in [(DAY, FORWARD_DELAY_MS), (-DAY, BACKWARD_DELAY_MS)] {
            let mut setting = None;
            let mut at = |uptime, error| compare(&mut setting, &facts(uptime, &vec![error; voters], voters));
            assert_eq!([at(0, 0), at(500, error), at(1500, error), at(2000, 0)], [0; 4]);
            assert_eq!(at(9000, 2 * error), 0, "the earlier jump is forgotten");
            assert_eq!([at(10_000, error), at(9999 + delay, error)], [0; 2], "this is another jump");
            assert_eq!(at(10_000 + delay, error), error);
        }
    }
}

#[test]
fn a_log_that_is_ahead_does_not_move_the_clock() {
    assert_eq!(compare(&mut None, &Facts { log: REAL + DAY as u64, ..facts(0, &[0], 1) }), 0);
}

/// Dates jump, voters fall silent and leaders change. First a minority has wrong dates, then any
/// voter, then none.
#[test]
fn no_minority_moves_the_clock_forward_and_it_always_returns_to_real_time() {
    for seed in 1..=500_u64 {
        let mut draws =
            (0..).map(|draw: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&draw.to_le_bytes(), seed));
        let mut below = |bound: usize| draws.next().unwrap() as usize % bound;
        let voters = 1 + below(5);
        let mut errors = vec![0; voters];
        let mut leader = 0;
        let mut setting = None;
        let mut log = REAL;
        for step in 0..220 {
            let wrong = [(voters - 1) / 2, voters, 0][step / 100];
            errors[wrong..].fill(0);
            if wrong > 0 && below(3) == 0 {
                errors[below(wrong)] = [0, DAY, -DAY, 5000, -5000][below(5)];
            }
            if below(15) == 0 {
                leader = below(voters);
                setting = None;
            }
            let heard = (0..voters).filter(|id| *id != leader && (step >= 200 || below(4) > 0));
            let heard: Vec<i64> = [leader].into_iter().chain(heard).map(|id| errors[id]).collect();
            let facts = Facts { log, ..facts(500 * step as u64, &heard, voters) };
            setting = decide(setting, &facts);
            let Some(time) = setting.map(|setting| setting.time(facts.now)) else { continue };
            let real = REAL + facts.now.uptime;
            log = if is_ahead(log, time) { time } else { log.max(time) };
            assert!(step >= 100 || time <= real, "seed {seed}, step {step}: {time} at {real}");
            assert!(step < 210 || log == real, "seed {seed}, step {step}: {log} at {real}");
        }
    }
}
