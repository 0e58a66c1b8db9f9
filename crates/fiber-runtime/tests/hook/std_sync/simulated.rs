//! Waits for a lock in a simulation.

use super::*;

#[test]
fn a_simulated_fiber_waits_for_a_lock_in_virtual_time() {
    for seed in 0..20 {
        crate::common::simulation(seed).real_std().run(|| {
            let start = (Instant::now(), time::now());
            let shared = Arc::new((Mutex::new(0), Condvar::new()));
            let fibers: Vec<_> = (0..5)
                .map(|_| {
                    let shared = shared.clone();
                    spawn(move || {
                        let mut guard = shared.0.lock().unwrap();
                        thread::sleep(Duration::from_secs(10));
                        *guard += 1;
                        shared.1.notify_all();
                    })
                })
                .collect();
            let all = shared.1.wait_while(shared.0.lock().unwrap(), |sum| *sum < 5).unwrap();
            assert_eq!(*all, 5);
            let hour = Duration::from_secs(3600);
            let (guard, result) = shared.1.wait_timeout(all, hour).unwrap();
            assert!(result.timed_out());
            drop(guard);
            join(fibers);
            let virtually = time::now() - start.1;
            assert!(virtually > hour && virtually < hour + Duration::from_secs(60), "{virtually:?}");
            assert!(start.0.elapsed() < Duration::from_secs(20));
        });
    }
}

/// Whether the thread outside the simulation has released its lock.
static IS_RELEASED: AtomicBool = AtomicBool::new(false);

/// Runs `body`, and holds its thread up after 10 ms until [`IS_RELEASED`]. A simulation waits 20 ms
/// for a thread outside, and a busy machine may not run that thread so soon.
fn in_step_with_the_release<T>(body: impl FnOnce() -> T) -> T {
    extern "C" fn hold_up(_: i32) {
        while !IS_RELEASED.load(Ordering::Acquire) {
            std::hint::spin_loop();
        }
    }

    let mut timer = std::ptr::null_mut();
    // SAFETY: zeroes are valid for both structures, which live through the calls. The handler only
    // reads an atomic, and no other test has this signal.
    unsafe {
        libc::signal(libc::SIGVTALRM, hold_up as *const () as libc::sighandler_t);
        let mut event: libc::sigevent = std::mem::zeroed();
        event.sigev_notify = libc::SIGEV_THREAD_ID;
        event.sigev_signo = libc::SIGVTALRM;
        event.sigev_notify_thread_id = libc::gettid();
        assert_eq!(libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer), 0);
        let mut once: libc::itimerspec = std::mem::zeroed();
        once.it_value.tv_nsec = 10_000_000;
        assert_eq!(libc::timer_settime(timer, 0, &raw const once, std::ptr::null_mut()), 0);
    }
    let result = body();
    // SAFETY: the timer was created above.
    assert_eq!(unsafe { libc::timer_delete(timer) }, 0);
    result
}

#[test]
fn a_simulated_fiber_that_wants_a_lock_of_a_thread_outside_waits_for_it_as_if_nothing_was() {
    let run = |hold: bool| {
        // A new address each time: a thread remembers the locks for which it has waited in vain.
        let lock = &*Box::leak(Box::new(Mutex::new(())));
        IS_RELEASED.store(false, Ordering::Release);
        let held = Arc::new(Barrier::new(2));
        let outsider = {
            let held = held.clone();
            thread::spawn(move || {
                let guard = hold.then(|| lock.lock().unwrap());
                held.wait();
                thread::sleep(5 * MILLI);
                drop(guard);
                IS_RELEASED.store(true, Ordering::Release);
            })
        };
        held.wait();
        let order = crate::common::simulation(3).run(move || {
            let order = Arc::new(Mutex::new(Vec::new()));
            let fibers: Vec<_> = (0..10)
                .map(|at| {
                    let order = order.clone();
                    spawn(move || {
                        drop(in_step_with_the_release(|| lock.lock().unwrap()));
                        time::sleep(at * MILLI / 3);
                        order.lock().unwrap().push(at);
                        (0..5).for_each(|_| yield_now());
                        order.lock().unwrap().push(at);
                    })
                })
                .collect();
            join(fibers);
            (time::now(), Arc::try_unwrap(order).unwrap().into_inner().unwrap())
        });
        outsider.join().unwrap();
        order.1
    };
    let alone = run(false);
    assert_eq!(alone.len(), 20);
    for _ in 0..5 {
        assert_eq!(run(true), alone, "the seed decides, and not other owners of the lock");
    }
}

#[test]
fn a_simulated_fiber_that_unwinds_waits_for_a_lock_of_a_thread_outside() {
    let lock = Arc::new(Mutex::new(0));
    let held = Arc::new(Barrier::new(2));
    let outsider = {
        let (lock, held) = (lock.clone(), held.clone());
        thread::spawn(move || {
            let _guard = lock.lock().unwrap();
            held.wait();
            thread::sleep(30 * MILLI);
        })
    };
    held.wait();
    crate::common::simulation(1).run(move || {
        let caught = std::panic::catch_unwind(|| {
            let _at_end = AtEnd(|| *lock.lock().unwrap() += 1);
            std::panic::panic_any("on purpose");
        });
        assert!(caught.is_err());
    });
    outsider.join().unwrap();
}
