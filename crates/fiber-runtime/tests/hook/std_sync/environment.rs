//! What a wait for a lock leaves unchanged: thread-locals, `errno`, and the tokens of `park`. And
//! how it is shown.

use std::cell::Cell;

use fiber_runtime::Fiber;

use super::*;

#[test]
fn a_wait_for_a_lock_is_seen_in_a_dump() {
    let runtime = runtime(1);
    let lock = Arc::new(Mutex::new(0));
    let guard = lock.lock().unwrap();
    let fiber = {
        let lock = lock.clone();
        let named = fiber_runtime::FiberBuilder::new().name("locker");
        runtime.handle().spawn_with(named, move || *lock.lock().unwrap())
    };
    wait_for("the fiber to be listed", || {
        runtime
            .dump()
            .fiber("locker")
            .is_some_and(|locker| locker.state.to_string().contains("std::sync lock"))
    });
    drop(guard);
    assert_eq!(fiber.join().unwrap(), 0);
}

#[test]
fn a_thread_local_stays_the_fibers_worker_s_while_it_waits_for_a_lock() {
    thread_local!(static WORKER: Cell<usize> = const { Cell::new(0) });
    on_fibers(2, || {
        let lock = Arc::new(Mutex::new(()));
        let fibers: Vec<_> = (0..20)
            .map(|at| {
                let lock = lock.clone();
                spawn_on(at % 2, move || {
                    WORKER.set(at % 2 + 1);
                    for _ in 0..10 {
                        let _guard = lock.lock().unwrap();
                        thread::sleep(Duration::from_micros(20));
                        assert_eq!(WORKER.get(), at % 2 + 1);
                    }
                })
            })
            .collect();
        join(fibers);
    });
}

#[test]
fn errno_is_as_it_was_after_a_wait_and_a_wake() {
    fn errno() -> i32 {
        std::io::Error::last_os_error().raw_os_error().unwrap()
    }
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(0));
        let release = Arc::new(AtomicBool::new(true));
        let holder = holder(&lock, &release);
        // Leaves an error number of its own.
        assert!(std::fs::metadata("/nonexistent").is_err());
        let before = errno();
        assert_eq!(before, libc::ENOENT);
        let guard = lock.lock().unwrap();
        assert_eq!(errno(), before);
        let waiter = {
            let lock = lock.clone();
            spawn_local(move || *lock.lock().unwrap())
        };
        drop(std::fs::metadata("/nonexistent"));
        yield_now();
        drop(guard);
        assert_eq!(errno(), before);
        holder.join().unwrap();
        waiter.join().unwrap();
    });
}

#[test]
fn park_keeps_its_tokens_in_fibers_of_a_callers_worker_too() {
    // The thread drives a worker itself, and also runs code before and after that.
    let runtime =
        crate::common::start(fiber_runtime::Runtime::builder().use_caller(true).workers(1)).unwrap();
    let parked = thread::current();
    parked.unpark();
    runtime.block_on(move || {
        // The token from outside, or a wait: `park` may return early, but not never.
        thread::park();
        let done = Arc::new(AtomicBool::new(false));
        let thread = {
            let done = done.clone();
            thread::spawn(move || {
                thread::sleep(10 * MILLI);
                done.store(true, Ordering::Release);
                parked.unpark();
            })
        };
        while !done.load(Ordering::Acquire) {
            thread::park();
        }
        thread.join().unwrap();
    });
}

#[test]
fn handles_of_fibers_that_wait_for_locks_may_be_used_meanwhile() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(0));
        let release = Arc::new(AtomicBool::new(false));
        let holder = holder(&lock, &release);
        let waiter = {
            let lock = lock.clone();
            spawn_local(move || *lock.lock().unwrap())
        };
        yield_now();
        // Tokens that are meant for `park`, not for the lock.
        let fiber: &Fiber = waiter.fiber();
        (0..10).for_each(|_| {
            fiber.unpark();
            yield_now();
        });
        assert!(!waiter.is_finished());
        release.store(true, Ordering::Relaxed);
        holder.join().unwrap();
        assert_eq!(waiter.join().unwrap(), 1);
    });
}
