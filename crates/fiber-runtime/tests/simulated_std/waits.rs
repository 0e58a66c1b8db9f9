//! Channels, locks and `thread::park` between simulated fibers.

use std::sync::{Barrier, OnceLock, RwLock};

use fiber_runtime::scope;

use super::*;

#[test]
fn channels_connect_fibers() {
    for capacity in [0, 1, 100] {
        check(|| {
            let (sender, receiver) = mpsc::sync_channel(capacity);
            let (forwarder, forwarded) = crossbeam_channel::bounded(capacity);
            for sender in [sender.clone(), sender] {
                spawn(move || {
                    for number in 1..=10 {
                        thread::sleep(SECOND);
                        sender.send(number).unwrap();
                    }
                })
                .detach();
            }
            spawn(move || receiver.iter().for_each(|number| forwarder.send(number).unwrap())).detach();
            assert_eq!(forwarded.iter().sum::<u32>(), 110);
        });
    }
}

#[test]
fn unpark_reaches_the_fiber_that_has_copied_the_handle() {
    check(|| {
        let (sender, handles) = mpsc::channel();
        let sleep = |(number, sender): (usize, mpsc::Sender<_>)| {
            spawn(move || {
                sender.send((number, thread::current())).unwrap();
                time::sleep(SECOND);
                thread::park();
            })
        };
        let fibers: Vec<_> = vec![sender; 3].into_iter().enumerate().map(sleep).collect();
        time::sleep(60 * SECOND);
        for (number, handle) in handles.iter().take(3) {
            assert!(!fibers[number].is_finished());
            handle.unpark();
            time::sleep(SECOND);
            assert!(fibers[number].is_finished());
        }
    });
}

#[test]
fn locks_are_held_across_sleeps() {
    fn add_slowly(number: &mut u32) {
        thread::sleep(SECOND);
        *number += 1;
    }
    check(|| {
        let once = OnceLock::new();
        let shared = RwLock::new(0);
        let other = parking_lot::Mutex::new(0);
        let barrier = Barrier::new(3);
        let work = || {
            once.get_or_init(|| add_slowly(&mut shared.write().unwrap()));
            add_slowly(&mut other.lock());
            barrier.wait();
            add_slowly(&mut shared.write().unwrap());
            barrier.wait();
            assert_eq!([*shared.read().unwrap(), *other.lock()], [4, 3]);
        };
        scope(|scope| (0..3).for_each(|_| drop(scope.spawn(work))));
    });
}

#[cfg(not(feature = "sim-std"))]
#[test]
fn no_virtual_time_passes_in_a_scope_of_real_threads() {
    crate::common::simulation(1).run(|| {
        let sleeper = spawn(|| time::sleep(SECOND));
        thread::scope(|scope| drop(scope.spawn(|| thread::sleep(SECOND / 20))));
        assert!(!sleeper.is_finished());
    });
}

#[cfg(not(feature = "sim-std"))]
#[test]
fn a_channel_waits_for_a_slow_real_thread() {
    for beats in [0, u32::MAX] {
        crate::common::simulation(1).run(|| {
            spawn(move || (0..beats).for_each(|_| time::sleep(SECOND))).detach();
            let (sender, receiver) = mpsc::channel();
            thread::spawn(move || {
                thread::sleep(SECOND * 7 / 2);
                sender.send(1)
            });
            assert_eq!(receiver.recv(), Ok(1));
        });
    }
}
