//! Fibers that wait with `std` when their host crashes, or when the run ends.

use fiber_runtime::sim::Group;
use fiber_runtime::{park, scope};

use super::*;

const WAITS_FOR_EVER: &[fn()] = &[
    wait_for_a_channel,
    || loop {
        thread::park()
    },
    || loop {
        thread::sleep(SECOND)
    },
    || drop(Condvar::new().wait_while(Mutex::new(()).lock().unwrap(), |()| true)),
    || parking_lot::Condvar::new().wait(&mut parking_lot::Mutex::new(()).lock()),
    || scope(|scope| drop(scope.spawn(wait_for_a_channel))),
    || {
        let _waits = OnDrop(wait_for_a_channel);
        park();
    },
    #[cfg(feature = "sim-std")]
    || std::net::TcpListener::bind("0.0.0.0:0").unwrap().incoming().for_each(drop),
];

#[test]
fn a_crash_ends_every_kind_of_wait_at_once() {
    for &wait in WAITS_FOR_EVER {
        check(|| {
            let hosts = ["crashed", "killed"].map(Host::new);
            let group = Group::new("group");
            let fibers = [hosts[0].spawn(wait), hosts[1].spawn(wait), group.spawn(wait)];
            time::sleep(SECOND);
            let before = time::now();
            hosts[0].crash();
            hosts[1].kill();
            group.cancel();
            assert_eq!(time::now(), before);
            fibers.into_iter().for_each(|fiber| assert!(fiber.join().unwrap_err().is_cancelled()));
            assert_eq!(hosts[0].spawn(|| 7).join().unwrap(), 7);
        });
    }
}

#[test]
fn a_run_ends_beside_every_kind_of_wait() {
    for &wait in WAITS_FOR_EVER {
        let fiber = crate::common::simulation(1).run(|| spawn(wait).join_timeout(SECOND).unwrap_err());
        assert!(fiber.join().unwrap_err().is_cancelled());
        assert!(!thread::panicking());
    }
}

#[test]
fn a_host_does_no_work_after_its_crash() {
    for pause in [|| thread::sleep(SECOND), thread::yield_now] {
        check(|| {
            let host = Host::new("one");
            let writes = Arc::new(AtomicU64::new(0));
            let disk = Arc::clone(&writes);
            host.spawn(move || {
                loop {
                    pause();
                    disk.fetch_add(1, SeqCst);
                }
            })
            .detach();
            (0..5).for_each(|_| pause());
            let before = writes.load(SeqCst);
            host.crash();
            time::sleep(10 * SECOND);
            assert_eq!(writes.load(SeqCst), before);
        });
    }
}

#[test]
fn a_crashed_waiter_takes_no_wake_up_from_a_live_one() {
    static LOCK: Mutex<()> = Mutex::new(());
    for is_released_first in [false, true] {
        check(|| {
            let host = Host::new("one");
            let mut held = LOCK.lock().ok();
            host.spawn(|| drop(LOCK.lock())).detach();
            time::sleep(SECOND);
            let live = spawn(|| LOCK.lock().is_ok());
            time::sleep(SECOND);
            drop(held.take_if(|_| is_released_first));
            host.crash();
            drop(held);
            assert!(live.join().unwrap());
        });
    }
}

#[test]
fn a_lock_that_a_crash_poisons_fails_no_run() {
    if !alone() {
        return;
    }
    check(|| {
        let host = Host::new("one");
        let lock = Arc::new(Mutex::new(()));
        let work = move || {
            let _returns_to_pool = OnDrop(|| drop(lock.lock().unwrap()));
            let _held = lock.lock().unwrap();
            park();
        };
        let fibers = [host.spawn(work.clone()), host.spawn(work)];
        time::sleep(SECOND);
        host.crash();
        assert!(fibers.iter().all(|fiber| fiber.is_finished()) && !thread::panicking());
    });
}

#[test]
fn a_second_panic_in_a_destructor_fails_the_run_and_not_the_process() {
    if alone() {
        assert_fails(crate::common::simulation(1), &["panicked in a destructor"], || {
            let _second = OnDrop(|| panic!("second"));
            panic!("first");
        });
    }
}

#[test]
fn a_destructor_does_not_sleep_past_a_crash() {
    static WRITES: AtomicU64 = AtomicU64::new(0);
    for is_dropping_before in [false, true] {
        check(|| {
            let host = Host::new("one");
            host.spawn(move || {
                let _flush = OnDrop(|| {
                    thread::sleep(2 * SECOND);
                    WRITES.fetch_add(1, SeqCst);
                });
                if is_dropping_before {
                    std::panic::resume_unwind(Box::new(()));
                }
                park();
            })
            .detach();
            time::sleep(SECOND);
            host.crash();
            time::sleep(10 * SECOND);
            assert_eq!(WRITES.load(SeqCst), 0);
        });
    }
}

#[test]
fn a_crash_ends_a_destructor_that_polls_for_a_leaked_fiber() {
    for pause in [|| thread::sleep(SECOND), thread::yield_now, || time::sleep(SECOND)] {
        check(|| {
            let host = Host::new("one");
            host.spawn(wait_for_a_channel).detach();
            let fiber = host.spawn(move || {
                let _polls = OnDrop(|| {
                    loop {
                        pause()
                    }
                });
                park();
            });
            time::sleep(SECOND);
            host.crash();
            assert!(fiber.is_finished() && !thread::panicking());
        });
    }
}

#[test]
fn no_wait_returns_because_the_run_ends() {
    static RETURNS: AtomicU64 = AtomicU64::new(0);
    const WAITS: &[fn()] = &[
        || thread::sleep(3600 * SECOND),
        || thread::park_timeout(3600 * SECOND),
        || drop(Condvar::new().wait_timeout(Mutex::new(()).lock().unwrap(), 3600 * SECOND)),
        #[cfg(feature = "sim-std")]
        || drop(std::net::TcpListener::bind("0.0.0.0:0").unwrap().accept()),
    ];
    check(|| {
        for wait in WAITS {
            spawn(move || {
                wait();
                RETURNS.fetch_add(1, SeqCst);
            })
            .detach();
        }
        time::sleep(SECOND);
    });
    assert_eq!(RETURNS.load(SeqCst), 0);
}
