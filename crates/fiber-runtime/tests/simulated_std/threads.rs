//! Threads that run as fibers.

use super::*;

#[track_caller]
fn check_threads(body: impl Fn()) {
    crate::common::explorer(0..8).configure(Sim::threads_as_fibers).check_determinism().check(body);
}

#[test]
fn a_thread_has_its_own_identity_and_result() {
    let outside = thread::current().id();
    check_threads(|| {
        let named = thread::Builder::new().name("named".into()).spawn(|| {
            thread::park();
            thread::current()
        });
        let named = named.unwrap();
        assert!(thread::spawn(|| std::panic::resume_unwind(Box::new(()))).join().is_err());
        thread::sleep(SECOND);
        assert!(!named.is_finished());
        named.thread().unpark();
        let id = named.thread().id();
        let inside = named.join().unwrap();
        assert_eq!((inside.id(), inside.name()), (id, Some("named")));
        assert_eq!(spawn(|| thread::current().id()).join().unwrap(), outside);
    });
    assert_eq!(thread::current().id(), outside);
}

#[test]
fn scoped_threads_borrow_and_sleep_side_by_side() {
    check_threads(|| {
        let began = time::now();
        let mut numbers = [0; 3];
        thread::scope(|scope| {
            for number in &mut numbers {
                scope.spawn(|| {
                    thread::sleep(SECOND);
                    *number += 1;
                });
            }
        });
        assert_eq!((numbers, began.elapsed().as_millis()), ([1; 3], 1000));
    });
}

#[test]
fn threads_end_with_their_host_or_with_the_run() {
    check_threads(|| {
        let host = Host::new("one");
        let ticks = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&ticks);
        let tick = move || loop {
            thread::sleep(SECOND);
            counter.fetch_add(1, SeqCst);
        };
        host.spawn(|| drop(thread::spawn(tick).join())).detach();
        thread::spawn(|| thread::spawn(wait_for_a_channel).join());
        thread::sleep(SECOND * 5 / 2);
        host.crash();
        thread::sleep(10 * SECOND);
        assert_eq!(ticks.load(SeqCst), 2);
    });
}

#[test]
fn a_named_thread_does_not_rename_the_real_one() {
    let name = || std::fs::read_to_string("/proc/thread-self/comm").unwrap();
    let before = name();
    check_threads(|| thread::Builder::new().name("named".into()).spawn(|| ()).unwrap().join().unwrap());
    assert_eq!(name(), before);
}
