//! `std::thread::sleep` and its relatives park the fiber, not the worker.

use std::ptr::null_mut;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::on_fibers;
use fiber_runtime::sync::oneshot;
use fiber_runtime::{hook, spawn_local, time, with_timeout, yield_now};

#[test]
fn a_thousand_fibers_of_one_worker_sleep_at_the_same_time() {
    on_fibers(1, || {
        crate::common::wait_together(1000, |_| {
            let start = Instant::now();
            thread::sleep(Duration::from_millis(100));
            assert!(start.elapsed() >= Duration::from_millis(100));
        });
    });
}

#[test]
fn the_hooks_are_in_place() {
    assert_eq!(hook::self_test(), Ok(()));
    on_fibers(1, || {
        assert_eq!(hook::self_test(), Ok(()));
        assert!(hook::enabled());
    });
}

#[test]
fn outside_a_fiber_nothing_changes() {
    assert!(!hook::enabled());
    let start = Instant::now();
    thread::sleep(Duration::from_millis(20));
    assert!(start.elapsed() >= Duration::from_millis(20));
    thread::yield_now();
}

#[test]
fn disabled_hooks_hold_the_worker_and_work_again_afterwards() {
    on_fibers(1, || {
        let ticks = Arc::new(AtomicUsize::new(0));
        let other = {
            let ticks = Arc::clone(&ticks);
            spawn_local(move || {
                for _ in 0..5 {
                    ticks.fetch_add(1, Ordering::Relaxed);
                    yield_now();
                }
            })
        };
        // A fiber that has started runs before one that a timer wakes.
        yield_now();
        ticks.store(0, Ordering::Relaxed);
        hook::disabled(|| {
            assert!(!hook::enabled());
            thread::sleep(Duration::from_millis(5));
        });
        assert_eq!(ticks.load(Ordering::Relaxed), 0, "no other fiber ran");
        assert!(hook::enabled());
        let unwound = std::panic::catch_unwind(|| hook::disabled(|| std::panic::panic_any("on purpose")));
        assert!(unwound.is_err() && hook::enabled(), "an unwinding scope restores the hooks");
        thread::sleep(Duration::from_millis(5));
        assert!(ticks.load(Ordering::Relaxed) > 0);
        other.join().unwrap();
    });
}

#[test]
fn every_sleeping_call_of_libc_parks() {
    /// Runs `call` in a fiber next to one that counts, and says how often that one ran.
    fn ticks_during(call: fn()) -> usize {
        on_fibers(1, move || {
            let sleeper = spawn_local(move || {
                let start = Instant::now();
                call();
                assert!(start.elapsed() >= Duration::from_millis(5));
            });
            let mut ticks = 0;
            while !sleeper.is_finished() {
                ticks += 1;
                time::sleep(Duration::from_micros(200));
            }
            sleeper.join().unwrap();
            ticks
        })
    }

    fn in_millis(clock: libc::clockid_t, millis: i64) -> libc::timespec {
        let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the timespec lives through the call.
        unsafe { libc::clock_gettime(clock, &raw mut now) };
        let nanos = now.tv_nsec + millis * 1_000_000;
        libc::timespec { tv_sec: now.tv_sec + nanos / 1_000_000_000, tv_nsec: nanos % 1_000_000_000 }
    }

    fn absolute(clock: libc::clockid_t) {
        let until = in_millis(clock, 6);
        // SAFETY: the request lives through the call, and what remains is not asked for.
        let result = unsafe {
            libc::clock_nanosleep(clock, libc::TIMER_ABSTIME, &raw const until, std::ptr::null_mut())
        };
        assert_eq!(result, 0);
    }

    let calls: [(&str, fn()); 5] = [
        ("usleep", || {
            // SAFETY: takes a number.
            assert_eq!(unsafe { libc::usleep(6_000) }, 0);
        }),
        ("nanosleep", || {
            let request = libc::timespec { tv_sec: 0, tv_nsec: 6_000_000 };
            // SAFETY: the request lives through the call, and what remains is not asked for.
            assert_eq!(unsafe { libc::nanosleep(&raw const request, std::ptr::null_mut()) }, 0);
        }),
        ("clock_nanosleep, monotonic", || absolute(libc::CLOCK_MONOTONIC)),
        ("clock_nanosleep, real time", || absolute(libc::CLOCK_REALTIME)),
        ("sleep", || {
            // SAFETY: takes a number.
            assert_eq!(unsafe { libc::sleep(1) }, 0);
        }),
    ];
    for (name, call) in calls {
        let ticks = ticks_during(call);
        // Once before the call. More often than twice only if the machine has the time for it.
        assert!(ticks >= 2, "{name}: the other fiber did not run");
    }
}

#[test]
fn an_interrupted_sleep_returns_the_whole_seconds_that_are_left() {
    extern "C" fn nothing(_: i32) {}

    /// What a sleep of 100 seconds returns that is interrupted soon.
    fn interrupted() -> u32 {
        let (report_sender, report_receiver) = std::sync::mpsc::channel();
        let sleeper = thread::spawn(move || {
            // SAFETY: takes nothing.
            report_sender.send(unsafe { libc::pthread_self() }).unwrap();
            // SAFETY: takes a number.
            unsafe { libc::sleep(100) }
        });
        let thread = report_receiver.recv().unwrap();
        while !sleeper.is_finished() {
            thread::sleep(Duration::from_millis(1));
            // SAFETY: the thread is joined below.
            unsafe { libc::pthread_kill(thread, libc::SIGIO) };
        }
        sleeper.join().unwrap()
    }

    // SAFETY: the handler does nothing.
    unsafe { libc::signal(libc::SIGIO, nothing as *const () as libc::sighandler_t) };
    // A sleep that is interrupted as it begins has all of its time left.
    assert!((0..50).any(|_| interrupted() < 100));
}

#[test]
fn invalid_sleeps_fail_as_the_kernel_says() {
    let check = || {
        let bad = libc::timespec { tv_sec: 0, tv_nsec: 1_000_000_000 };
        // SAFETY: the request lives through the calls, and what remains is not asked for.
        unsafe {
            let monotonic = libc::CLOCK_MONOTONIC;
            // This one returns the error number.
            assert_eq!(
                libc::clock_nanosleep(monotonic, 0, &raw const bad, std::ptr::null_mut()),
                libc::EINVAL
            );
            assert_eq!(libc::nanosleep(&raw const bad, std::ptr::null_mut()), -1);
            assert_eq!(*libc::__errno_location(), libc::EINVAL);
        }
    };
    check();
    on_fibers(1, check);
}

#[test]
fn thread_yield_now_lets_other_fibers_run() {
    on_fibers(1, || {
        let ran = Arc::new(AtomicUsize::new(0));
        let other = {
            let ran = Arc::clone(&ran);
            spawn_local(move || ran.fetch_add(1, Ordering::Relaxed))
        };
        thread::yield_now();
        assert_eq!(ran.load(Ordering::Relaxed), 1);
        other.join().unwrap();
    });
}

#[test]
fn a_cancelled_sleeper_ends_early_and_unwinds_later() {
    on_fibers(1, || {
        let sleeper = spawn_local(|| {
            thread::sleep(Duration::from_secs(3600));
            yield_now();
            unreachable!("a cancelled fiber is unwound at its next suspension");
        });
        yield_now();
        sleeper.cancel();
        assert!(matches!(sleeper.join(), Err(fiber_runtime::JoinError::Cancelled)));
    });
}

#[test]
fn in_a_simulation_std_sleeps_in_virtual_time() {
    let start = Instant::now();
    let slept = crate::common::simulation(7).run(|| {
        let start = time::now();
        thread::sleep(Duration::from_secs(3600));
        time::now() - start
    });
    assert!(slept >= Duration::from_secs(3600));
    assert!(start.elapsed() < Duration::from_secs(10), "an hour passed for real");
}

const HOUR: Duration = Duration::from_secs(3600);

/// The ways in which libraries sleep.
const SLEEPS: [fn(Duration); 3] = [
    thread::sleep,
    |time| {
        // SAFETY: there are no descriptors to read.
        unsafe { libc::poll(null_mut(), 0, time.as_millis() as i32) };
    },
    |time| {
        let mut time = libc::timeval { tv_sec: time.as_secs() as _, tv_usec: time.subsec_micros().into() };
        // SAFETY: there are no sets, and the time lives through the call.
        unsafe { libc::select(0, null_mut(), null_mut(), null_mut(), &raw mut time) };
    },
];

/// Sleeps until something ends that, then twice more.
fn sleep_on(sleep: fn(Duration)) {
    const PAUSE: Duration = Duration::from_millis(20);

    sleep(HOUR);
    let began = Instant::now();
    sleep(PAUSE);
    sleep(PAUSE);
    assert!(began.elapsed() >= 2 * PAUSE, "two sleeps took {:?}", began.elapsed());
}

#[test]
fn a_cancellation_ends_only_the_first_sleep_early() {
    on_fibers(1, || {
        for sleep in SLEEPS {
            let sleeper = spawn_local(move || sleep_on(sleep));
            yield_now();
            sleeper.cancel();
            sleeper.join().unwrap();
        }
    });
}

#[test]
fn each_deadline_ends_only_the_first_sleep_early() {
    on_fibers(1, || {
        for sleep in SLEEPS {
            with_timeout(Duration::from_millis(1), || sleep_on(sleep)).unwrap();
        }
    });
}

#[test]
fn a_cancellation_ends_a_sleep_that_a_passed_deadline_does_not() {
    on_fibers(1, || {
        let (sender, is_past) = oneshot::channel();
        let sleeper = spawn_local(|| {
            with_timeout(Duration::from_millis(1), || {
                thread::sleep(HOUR);
                sender.send(()).unwrap();
                sleep_on(thread::sleep);
            })
        });
        is_past.recv().unwrap();
        sleeper.cancel();
        assert_eq!(sleeper.join().unwrap(), Ok(()));
    });
}
