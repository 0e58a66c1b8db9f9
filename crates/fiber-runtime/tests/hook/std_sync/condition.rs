//! Condition variables: notifications and time limits.

use super::*;

#[test]
fn one_notification_wakes_one_fiber_and_all_wake_all() {
    on_fibers(1, || {
        let shared = Arc::new((Mutex::new(0_usize), Condvar::new()));
        let woken = Arc::new(AtomicUsize::new(0));
        let waiting = Arc::new(AtomicUsize::new(0));
        let fibers: Vec<_> = (0..10)
            .map(|_| {
                let (shared, woken, waiting) = (shared.clone(), woken.clone(), waiting.clone());
                spawn(move || {
                    let mut tickets = shared.0.lock().unwrap();
                    waiting.fetch_add(1, Ordering::Relaxed);
                    while *tickets == 0 {
                        tickets = shared.1.wait(tickets).unwrap();
                        woken.fetch_add(1, Ordering::Relaxed);
                    }
                    *tickets -= 1;
                })
            })
            .collect();
        wait_for("all to wait", || waiting.load(Ordering::Relaxed) == 10);
        *shared.0.lock().unwrap() = 1;
        shared.1.notify_one();
        wait_for("one to finish", || fibers.iter().filter(|fiber| fiber.is_finished()).count() == 1);
        time::sleep(5 * MILLI);
        assert_eq!(woken.load(Ordering::Relaxed), 1, "one notification, one fiber");
        *shared.0.lock().unwrap() = 9;
        shared.1.notify_all();
        join(fibers);
        assert_eq!(woken.load(Ordering::Relaxed), 10);
    });
}

#[test]
fn a_notification_reaches_a_fiber_from_a_thread_and_a_thread_from_a_fiber() {
    let shared = Arc::new((Mutex::new(0), Condvar::new()));
    let play = |mine: u32, shared: Arc<(Mutex<u32>, Condvar)>| {
        let mut turn = shared.0.lock().unwrap();
        while *turn < 200 {
            if *turn % 2 == mine {
                *turn += 1;
                shared.1.notify_one();
            }
            turn = shared.1.wait_while(turn, |turn| *turn < 200 && *turn % 2 != mine).unwrap();
        }
        shared.1.notify_one();
        *turn
    };
    let other = {
        let shared = shared.clone();
        thread::spawn(move || play(1, shared))
    };
    assert_eq!(on_fibers(1, move || play(0, shared)), 200);
    assert_eq!(other.join().unwrap(), 200);
}

#[test]
fn timed_waits_end_when_they_should_and_let_others_run() {
    on_fibers(1, || {
        crate::common::wait_together(1000, |_| {
            let shared = (Mutex::new(()), Condvar::new());
            let start = Instant::now();
            let guard = shared.0.lock().unwrap();
            let (_guard, result) = shared.1.wait_timeout(guard, 20 * MILLI).unwrap();
            assert!(result.timed_out());
            assert!(start.elapsed() >= 20 * MILLI, "not before its time: {:?}", start.elapsed());
        });
    });
}

#[test]
fn a_wait_without_time_ends_at_once_and_one_without_end_waits() {
    on_fibers(1, || {
        let shared = Arc::new((Mutex::new(false), Condvar::new()));
        let guard = shared.0.lock().unwrap();
        let (guard, result) = shared.1.wait_timeout(guard, Duration::ZERO).unwrap();
        assert!(result.timed_out());
        let notifier = {
            let shared = shared.clone();
            spawn_local(move || {
                *shared.0.lock().unwrap() = true;
                shared.1.notify_one();
            })
        };
        let (guard, result) = shared.1.wait_timeout_while(guard, Duration::MAX, |done| !*done).unwrap();
        assert!(*guard && !result.timed_out());
        drop(guard);
        notifier.join().unwrap();
    });
}

#[test]
fn a_wait_without_any_time_does_not_keep_the_worker() {
    on_fibers(1, || {
        let done = Arc::new(AtomicBool::new(false));
        let other = {
            let done = done.clone();
            spawn_local(move || done.store(true, Ordering::Relaxed))
        };
        let shared = (Mutex::new(()), Condvar::new());
        let mut asked = 0_u32;
        while !done.load(Ordering::Relaxed) {
            let guard = shared.0.lock().unwrap();
            drop(shared.1.wait_timeout(guard, Duration::ZERO));
            asked += 1;
            assert!(asked < 100_000, "the other fiber never runs");
        }
        other.join().unwrap();
    });
}
