//! Sleeping on the real clock.

use std::time::{Duration, Instant};

use super::*;
use crate::{Runtime, Wake, park_until, spawn, spawn_local, yield_now};

fn in_runtime<T: Send>(body: impl FnOnce() -> T + Send) -> T {
    crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(body)
}

#[test]
fn sleeps_are_never_short() {
    in_runtime(|| {
        for _ in 0..200 {
            let wanted = Duration::from_micros(100);
            let began = Instant::now();
            sleep(wanted);
            let slept = began.elapsed();
            assert!(slept >= wanted, "slept {slept:?} of {wanted:?}");
        }
    });
}

#[test]
fn recent_repeats_the_last_reading_until_the_fiber_is_suspended() {
    in_runtime(|| {
        let first = now();
        while Instant::now() == first {}
        assert_eq!(recent(), first);
        let second = now();
        assert_eq!(recent(), second);
        while Instant::now() == second {}
        yield_now();
        let third = recent();
        assert!(third > second);
        assert_eq!(recent(), third);
    });
}

#[test]
fn a_thousand_sleepers_of_one_worker_sleep_together() {
    let took = crate::testing::simulation(1).run(|| {
        let began = now();
        let sleepers: Vec<_> = (0..1000).map(|_| spawn(|| sleep(Duration::from_millis(50)))).collect();
        for sleeper in sleepers {
            sleeper.join().unwrap();
        }
        now() - began
    });
    assert_eq!(took.as_millis(), 50);
}

#[test]
fn an_interval_keeps_its_times_and_skips_what_was_missed() {
    let ticks = crate::testing::simulation(1).run(|| {
        let began = now();
        let mut interval = interval_at(began + Duration::from_secs(1), Duration::from_secs(10));
        let since = |tick: Instant| (tick - began).as_secs();
        let mut ticks = vec![since(interval.tick()), since(interval.tick())];
        // Work that takes longer than two periods: the tick that was due first comes at once, the
        // others are left out.
        sleep(Duration::from_secs(25));
        ticks.extend([since(interval.tick()), since(now()), since(interval.tick()), since(now())]);
        ticks
    });
    assert_eq!(ticks, [1, 11, 21, 36, 41, 41]);
}

#[test]
fn an_interval_in_a_select_ticks_only_when_it_is_chosen() {
    let outcome = crate::testing::simulation(1).run(|| {
        let (jobs, queue) = crate::sync::channel::bounded(4);
        let mut interval = interval(Duration::from_secs(1));
        let first = interval.tick();
        jobs.send(1).unwrap();
        let mut seen = Vec::new();
        for _ in 0..3 {
            crate::select! {
                job = recv(queue) => seen.push((job.unwrap(), 0)),
                due = tick(interval) => seen.push((0, (due - first).as_secs())),
            }
        }
        seen
    });
    assert_eq!(outcome, [(1, 0), (0, 1), (0, 2)]);
}

#[test]
fn deadlines_beyond_the_clock_are_for_ever_and_can_be_left() {
    in_runtime(|| {
        let sleeper = spawn(|| sleep(Duration::MAX));
        let far = spawn(|| park_until(Some(now() + Duration::from_secs(u32::MAX.into()))));
        yield_now();
        yield_now();
        assert!(!sleeper.is_finished() && !far.is_finished());
        far.fiber().unpark();
        assert_eq!(far.join().unwrap(), Wake::Unparked);
        sleeper.cancel();
        assert!(matches!(sleeper.join(), Err(crate::JoinError::Cancelled)));
    });
}

#[test]
fn deadlines_in_the_past_yield_and_return() {
    in_runtime(|| {
        let past = Instant::now() - Duration::from_millis(1);
        let ran = std::rc::Rc::new(std::cell::Cell::new(false));
        let flag = ran.clone();
        let other = spawn_local(move || flag.set(true));
        sleep_until(past);
        assert!(ran.get(), "the other fiber had its turn");
        sleep(Duration::ZERO);
        other.join().unwrap();
    });
}

#[test]
fn a_timer_that_was_cancelled_does_not_wake_its_fiber_later() {
    crate::testing::simulation(1).run(|| {
        let waiter = spawn(|| {
            let first = park_until(Some(now() + Duration::from_millis(2)));
            let began = now();
            let second = park_until(Some(began + Duration::from_millis(20)));
            (first, second, now() - began)
        });
        sleep(Duration::from_millis(1));
        waiter.fiber().unpark();
        let (first, second, took) = waiter.join().unwrap();
        assert_eq!((first, second), (Wake::Unparked, Wake::TimedOut));
        assert!(took >= Duration::from_millis(20), "{took:?}");
    });
}

#[test]
fn a_busy_worker_still_fires_timers() {
    in_runtime(|| {
        let sleeper = spawn(|| sleep(Duration::from_millis(1)));
        let limit = Instant::now() + Duration::from_secs(10);
        while !sleeper.is_finished() {
            assert!(Instant::now() < limit, "the timer did not fire");
            yield_now();
        }
        sleeper.join().unwrap();
    });
}

#[test]
fn a_plain_thread_sleeps_as_usual() {
    let began = Instant::now();
    sleep(Duration::from_millis(2));
    sleep_until(began + Duration::from_millis(4));
    assert!(began.elapsed() >= Duration::from_millis(4));
    assert!(now() >= began);
}
