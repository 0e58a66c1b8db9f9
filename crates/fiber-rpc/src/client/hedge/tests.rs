//! Which calls get a second attempt and when, and which answer counts.

use fiber_runtime::spawn;

use super::*;
use crate::client::testing::*;
use crate::status::Status;
use crate::testing::simulation;

const SECOND: Duration = Duration::from_secs(1);

fn fixed(delay: u64) -> HedgeConfig {
    HedgeConfig { delay: HedgeDelay::Fixed(millis(delay)), ..HedgeConfig::default() }
}

/// Answers its n-th call after `delays[n]` milliseconds.
fn taking(delays: &'static [u64]) -> Fake {
    Fake::new(move |call, request| echo_after(millis(delays[call]), request))
}

#[test]
fn slow_call_is_answered_by_its_second_attempt_and_the_first_is_cancelled() {
    for seed in 0..50 {
        simulation(seed).run(|| {
            let fake = taking(&[500, 5]);
            let hedge = Hedge::new(fake.clone(), fixed(20));
            let began = time::now();
            assert_eq!(hedge.unary(idempotent("x", SECOND)).unwrap().payload, "x");
            assert_eq!(millis_since(began), 25);
            time::sleep(millis(1));
            assert_eq!((fake.calls(), fake.running(), fake.ended()), (2, 0, 1), "the loser is gone");
            let stats = hedge.stats();
            assert_eq!((stats.calls, stats.hedged, stats.won), (1, 1, 1));
        });
    }
}

#[test]
fn first_attempt_may_still_win_and_the_second_is_cancelled() {
    simulation(1).run(|| {
        let fake = taking(&[30, 500]);
        let hedge = Hedge::new(fake.clone(), fixed(20));
        let began = time::now();
        hedge.unary(idempotent("x", SECOND)).unwrap();
        assert_eq!(millis_since(began), 30);
        time::sleep(millis(1));
        assert_eq!((fake.running(), fake.ended()), (0, 1));
        assert_eq!((hedge.stats().hedged, hedge.stats().won), (1, 0));
    });
}

#[test]
fn fast_calls_and_requests_that_are_not_idempotent_are_made_once() {
    simulation(1).run(|| {
        let fake = taking(&[10, 500]);
        let hedge = Hedge::new(fake.clone(), fixed(20));
        hedge.unary(idempotent("x", SECOND)).unwrap();
        hedge.unary(request("x", SECOND)).unwrap();
        assert_eq!((fake.calls(), hedge.stats().hedged, hedge.stats().calls), (2, 0, 1));
    });
}

#[test]
fn passing_failure_is_no_answer_while_the_other_attempt_goes_on() {
    simulation(1).run(|| {
        // One of the two attempts, in turn, loses its connection while the other is in flight.
        for failing in [0, 1] {
            let fake = Fake::new(move |call, request| {
                if call == failing {
                    time::sleep(millis(40));
                    return Err(lost());
                }
                echo_after(millis(100), request)
            });
            let hedge = Hedge::new(fake.clone(), fixed(20));
            assert_eq!(hedge.unary(idempotent("x", SECOND)).unwrap().payload, "x");
            assert_eq!(hedge.stats().won, u64::from(failing == 0));
        }
    });
}

#[test]
fn permanent_failure_is_an_answer() {
    simulation(1).run(|| {
        let refusal = || CallError::Remote(Status::application("no"));
        let fake = Fake::new(
            move |call, request| {
                if call == 1 { Err(refusal()) } else { echo_after(millis(500), request) }
            },
        );
        let hedge = Hedge::new(fake.clone(), fixed(20));
        let began = time::now();
        assert_eq!(hedge.unary(idempotent("x", SECOND)).unwrap_err(), refusal());
        assert_eq!(millis_since(began), 20);
    });
}

#[test]
fn two_failures_are_a_failure() {
    simulation(1).run(|| {
        let fake = Fake::new(|_, _| {
            time::sleep(millis(50));
            Err(lost())
        });
        let hedge = Hedge::new(fake.clone(), fixed(20));
        assert_eq!(hedge.unary(idempotent("x", SECOND)).unwrap_err(), lost());
        assert_eq!((fake.calls(), hedge.stats().won), (2, 0));
    });
}

#[test]
fn deadline_holds_for_both_attempts() {
    simulation(1).run(|| {
        let fake = taking(&[5000, 5000]);
        let hedge = Hedge::new(fake.clone(), fixed(20));
        let began = time::now();
        assert!(hedge.unary(idempotent("x", millis(100))).unwrap_err().is_deadline());
        assert_eq!(millis_since(began), 100);
        // A deadline before the delay leaves no room for a second attempt.
        let fake = taking(&[5000]);
        let hedge = Hedge::new(fake.clone(), fixed(20));
        assert!(hedge.unary(idempotent("x", millis(10))).unwrap_err().is_deadline());
        assert_eq!(fake.calls(), 1);
    });
}

#[test]
fn when_everything_is_slow_the_budget_bounds_the_second_attempts() {
    simulation(1).run(|| {
        let fake = Fake::new(|_, request| echo_after(millis(100), request));
        let budget = BudgetConfig { share: 0.1, min_per_second: 0.0, burst: 10 };
        let hedge = Hedge::new(fake.clone(), HedgeConfig { budget, ..fixed(20) });
        for _ in 0..200 {
            hedge.unary(idempotent("x", SECOND)).unwrap();
        }
        let stats = hedge.stats();
        assert_eq!((stats.hedged, stats.over_budget), (20, 180));
        assert_eq!(fake.calls(), 220);
    });
}

#[test]
fn observed_delay_is_where_most_calls_have_ended_and_is_unknown_at_first() {
    simulation(1).run(|| {
        // One call in fifty takes half a second, the others 10 ms.
        let fake = Fake::new(|call, request| {
            echo_after(if call % 50 == 49 { millis(500) } else { millis(10) }, request)
        });
        let hedge = Hedge::new(fake.clone(), HedgeConfig::default());
        for _ in 0..99 {
            assert_eq!(hedge.delay(), None);
            hedge.unary(idempotent("x", SECOND)).unwrap();
        }
        assert_eq!(hedge.stats().hedged, 0);
        let mut slowest = Duration::ZERO;
        for call in 0..400 {
            let began = time::now();
            hedge.unary(idempotent("x", SECOND)).unwrap();
            if call > 100 {
                slowest = slowest.max(time::now() - began);
            }
        }
        let delay = hedge.delay().unwrap();
        assert!(delay >= millis(10) && delay < millis(13), "{delay:?}");
        assert!(slowest < millis(30), "a tail of {slowest:?} is left");
        assert!(hedge.stats().won >= 5, "{:?}", hedge.stats());
    });
}

#[test]
fn call_that_is_itself_cancelled_cancels_both_attempts() {
    simulation(1).run(|| {
        let fake = taking(&[5000, 5000]);
        let hedge = Hedge::new(fake.clone(), fixed(20));
        let caller = spawn(move || hedge.unary(idempotent("x", SECOND)));
        time::sleep(millis(50));
        assert_eq!(fake.running(), 2);
        caller.cancel();
        assert!(caller.join().unwrap_err().is_cancelled());
        time::sleep(millis(1));
        assert_eq!((fake.running(), fake.ended()), (0, 0));
    });
}
