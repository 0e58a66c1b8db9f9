//! Long runs: a fiber that computes and yields lets its worker see sockets and timers, also when
//! all earlier runs were short.

use std::cell::Cell;
use std::io::{Read, Write};
use std::rc::Rc;
use std::time::{Duration, Instant};

use fiber_runtime::net::UnixStream;
use fiber_runtime::{FiberBuilder, Priority, Runtime, spawn_local, time, yield_last, yield_now};

/// Longer than a tick of any kernel.
const RUN: Duration = Duration::from_millis(12);

/// The fourth run ends with a look at the latest, and the fiber that it wakes is queued after the
/// fifth. One more is for a tick that comes late.
const MAX_RUNS: u32 = 6;

/// Numbers of short runs before the long ones. They leave budgets of different lengths.
const SHORT_RUNS: [u32; 3] = [1000, 1020, 1040];

/// Returns the long runs until a fiber has noticed an event. `wait` waits for the event, and
/// `cause` causes it before the first run.
fn runs_until_noticed(
    short_runs: u32,
    give_way: fn(),
    wait: impl FnOnce() + 'static,
    cause: impl FnOnce(),
) -> u32 {
    (0..short_runs).for_each(|_| yield_now());
    let is_noticed = Rc::new(Cell::new(false));
    let waiter = spawn_local({
        let is_noticed = Rc::clone(&is_noticed);
        move || {
            wait();
            is_noticed.set(true);
        }
    });
    yield_now();
    cause();
    let mut runs = 0;
    while !is_noticed.get() {
        let began = Instant::now();
        while began.elapsed() < RUN {
            std::hint::spin_loop();
        }
        runs += 1;
        give_way();
    }
    waiter.join().unwrap();
    runs
}

fn assert_events_are_noticed(priority: Priority, give_way: fn()) {
    let body = move || {
        for short_runs in SHORT_RUNS {
            let (mut near, mut far) = UnixStream::pair().unwrap();
            let read = move || far.read_exact(&mut [0]).unwrap();
            let runs = runs_until_noticed(short_runs, give_way, read, || near.write_all(b"!").unwrap());
            assert!(runs <= MAX_RUNS, "a socket was noticed after {runs} runs");

            let runs = runs_until_noticed(short_runs, give_way, || time::sleep(RUN / 2), || ());
            assert!(runs <= MAX_RUNS, "a timer was noticed after {runs} runs");
        }
    };
    let runtime = crate::common::start(Runtime::builder().workers(1)).expect("there are threads");
    runtime.block_on(move || FiberBuilder::new().priority(priority).spawn(body).join().unwrap());
}

#[test]
fn yield_now_lets_the_worker_see_sockets_and_timers() {
    assert_events_are_noticed(Priority::Normal, yield_now);
}

#[test]
fn yield_last_lets_the_worker_see_sockets_and_timers() {
    assert_events_are_noticed(Priority::Normal, yield_last);
}

#[test]
fn yield_at_low_priority_lets_the_worker_see_sockets_and_timers() {
    assert_events_are_noticed(Priority::Low, yield_now);
}
