//! Waits for a lock while a fiber panics, is cancelled, has a deadline, or must not yield.

use fiber_runtime::{JoinError, current, no_yield, with_timeout};

use super::*;

#[test]
fn a_lock_that_a_panicking_fiber_held_is_poisoned_and_passed_on() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(1));
        let panicking = {
            let lock = lock.clone();
            spawn_local(move || {
                let _guard = lock.lock().unwrap();
                time::sleep(2 * MILLI);
                std::panic::panic_any("on purpose");
            })
        };
        yield_now();
        let waiting = {
            let lock = lock.clone();
            spawn_local(move || *lock.lock().unwrap_err().into_inner())
        };
        assert!(matches!(panicking.join(), Err(JoinError::Panicked(_))));
        assert_eq!(waiting.join().unwrap(), 1);
        assert!(lock.is_poisoned());
    });
}

#[test]
fn a_cancelled_fiber_goes_on_waiting_for_its_lock_and_ends_at_its_next_wait() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(0));
        let release = Arc::new(AtomicBool::new(false));
        let holder = holder(&lock, &release);
        let locked = Arc::new(AtomicBool::new(false));
        let waiter = {
            let (lock, locked) = (lock.clone(), locked.clone());
            spawn_local(move || {
                let guard = lock.lock().unwrap();
                locked.store(true, Ordering::Relaxed);
                drop(guard);
                time::sleep(Duration::from_secs(60));
            })
        };
        yield_now();
        waiter.cancel();
        let switches = || fiber_runtime::Handle::current().metrics().total().switches;
        let before = switches();
        time::sleep(10 * MILLI);
        assert!(!waiter.is_finished() && !locked.load(Ordering::Relaxed), "the lock is held");
        assert!(switches() - before < 1_000, "it waits, it does not spin");
        release.store(true, Ordering::Relaxed);
        holder.join().unwrap();
        assert!(matches!(waiter.join(), Err(JoinError::Cancelled)));
        assert!(locked.load(Ordering::Relaxed) && !lock.is_poisoned());
    });
}

#[test]
fn a_fiber_that_is_cancelled_before_it_locks_waits_as_well() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(0));
        let release = Arc::new(AtomicBool::new(false));
        let holder = holder(&lock, &release);
        let waiter = {
            let lock = lock.clone();
            spawn_local(move || {
                current().cancel();
                *lock.lock().unwrap()
            })
        };
        yield_now();
        release.store(true, Ordering::Relaxed);
        holder.join().unwrap();
        assert_eq!(waiter.join().unwrap(), 1);
    });
}

#[test]
fn the_deadline_of_a_scope_does_not_end_a_wait_for_a_lock() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(0));
        let release = Arc::new(AtomicBool::new(false));
        let holder = holder(&lock, &release);
        let later = {
            let release = release.clone();
            spawn_local(move || {
                time::sleep(20 * MILLI);
                release.store(true, Ordering::Relaxed);
            })
        };
        let within = with_timeout(2 * MILLI, || *lock.lock().unwrap());
        assert_eq!(within.ok(), Some(1), "a lock is not an operation that a deadline ends");
        join([holder, later]);
    });
}

/// A fiber of worker 1 holds a lock for a while, and `body` runs on worker 0, where it should wait
/// for that lock. Another fiber of worker 0 is already waiting for it.
fn while_a_neighbour_waits(body: impl FnOnce(&Mutex<u32>) + Send + 'static) {
    on_fibers(2, move || {
        let lock = Arc::new(Mutex::new(0));
        let held = Arc::new(AtomicBool::new(false));
        let holder = {
            let (lock, held) = (lock.clone(), held.clone());
            spawn_on(1, move || {
                let mut guard = lock.lock().unwrap();
                held.store(true, Ordering::Relaxed);
                time::sleep(20 * MILLI);
                *guard += 1;
            })
        };
        wait_for("the holder", || held.load(Ordering::Relaxed));
        let other = lock.clone();
        let fiber = spawn_on(0, move || {
            let neighbour = {
                let lock = other.clone();
                spawn_local(move || *lock.lock().unwrap_or_else(|poisoned| poisoned.into_inner()) += 1)
            };
            yield_now();
            body(&other);
            neighbour.join().unwrap();
        });
        holder.join().unwrap();
        drop(fiber.join());
        assert_eq!(*lock.lock().unwrap_or_else(|poisoned| poisoned.into_inner()), 3);
    });
}

#[test]
fn a_lock_is_waited_for_while_a_fiber_unwinds() {
    while_a_neighbour_waits(|lock| {
        let caught = std::panic::catch_unwind(|| {
            let _at_end = AtEnd(|| *lock.lock().unwrap() += 1);
            std::panic::panic_any("on purpose");
        });
        assert!(caught.is_err());
    });
}

#[test]
fn a_wake_that_goes_to_a_fiber_which_cannot_run_does_not_hang_its_worker() {
    while_a_neighbour_waits(|lock| hook::disabled(|| *lock.lock().unwrap() += 1));
    while_a_neighbour_waits(|lock| no_yield(|| *lock.lock().unwrap() += 1));
}

#[test]
fn a_timed_wait_of_a_fiber_that_holds_its_worker_is_exact() {
    on_fibers(1, || {
        for wait in [MILLI / 2, 5 * MILLI, 30 * MILLI] {
            let shared = (Mutex::new(()), Condvar::new());
            let start = Instant::now();
            let timed_out = no_yield(|| {
                let guard = shared.0.lock().unwrap();
                shared.1.wait_timeout(guard, wait).unwrap().1.timed_out()
            });
            let took = start.elapsed();
            assert!(timed_out && took >= wait, "{took:?} instead of {wait:?}");
        }
    });
}
