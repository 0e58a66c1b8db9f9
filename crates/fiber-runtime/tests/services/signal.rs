//! Signals as events: in fibers and threads, for several listeners, and what is in force
//! afterwards.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::common::{in_millis, on_fibers, wait_for};
use fiber_runtime::process::Command;
use fiber_runtime::signal::{Signal, Signals};
use fiber_runtime::sync::channel;
use fiber_runtime::{select, spawn, yield_now};

// Each test has signals of its own: they are the process's, and the tests run at the same time.

#[test]
fn a_fiber_waits_for_a_signal_while_others_run() {
    on_fibers(1, || {
        let waiter = spawn(|| {
            let signals = Signals::new([Signal::HANGUP]).unwrap();
            signals.wait().unwrap()
        });
        yield_now();
        yield_now();
        assert!(!waiter.is_finished());
        Signal::HANGUP.raise().unwrap();
        assert_eq!(waiter.join().unwrap(), Signal::HANGUP);
    });
}

#[test]
fn every_listener_hears_of_it_in_fibers_and_in_threads() {
    on_fibers(2, || {
        let listeners: Vec<_> = (0..4).map(|_| Signals::new([Signal::USER1]).unwrap()).collect();
        let thread = Signals::new([Signal::USER1]).unwrap();
        let fibers: Vec<_> =
            listeners.into_iter().map(|signals| spawn(move || signals.wait().unwrap())).collect();
        let thread = std::thread::spawn(move || thread.wait().unwrap());
        Signal::USER1.raise().unwrap();
        for fiber in fibers {
            assert_eq!(fiber.join().unwrap(), Signal::USER1);
        }
        wait_for("the thread", || thread.is_finished());
        assert_eq!(thread.join().unwrap(), Signal::USER1);
    });
}

#[test]
fn signals_before_the_wait_are_kept_and_doubles_are_one() {
    on_fibers(1, || {
        let signals = Signals::new([Signal::USER2, Signal::WINDOW, Signal::USER2]).unwrap();
        assert_eq!(signals.try_wait(), None);
        for signal in [Signal::WINDOW, Signal::USER2, Signal::USER2] {
            signal.raise().unwrap();
        }
        let mut came = BTreeSet::new();
        while came.len() < 2 {
            assert!(came.insert(signals.wait_until(Some(in_millis(30_000))).unwrap()), "{came:?}");
        }
        assert_eq!(came, BTreeSet::from([Signal::USER2, Signal::WINDOW]));
        assert_eq!(signals.wait_until(Some(in_millis(5))).unwrap_err().kind(), ErrorKind::TimedOut);
    });
}

#[test]
fn a_listener_hears_its_own_signals_only_and_after_its_predecessor_starts_anew() {
    let alarm = Signals::new([Signal::ALARM]).unwrap();
    let other = Signals::new([Signal::CHILD]).unwrap();
    Signal::ALARM.raise().unwrap();
    assert_eq!(alarm.wait_until(Some(in_millis(30_000))).unwrap(), Signal::ALARM);
    assert_ne!(other.try_wait(), Some(Signal::ALARM));
    Signal::ALARM.raise().unwrap();
    drop(alarm);
    // The post may be used again; what came for the listener before it does not count.
    let again = Signals::new([Signal::ALARM]).unwrap();
    assert_eq!(again.try_wait(), None);
}

#[test]
fn the_earlier_action_is_restored_with_the_end_of_the_last_listener() {
    /// The signals with a handler of the process's, as the kernel lists them.
    fn caught(signal: Signal) -> bool {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        let mask = u64::from_str_radix(mask.trim(), 16).unwrap();
        mask & 1 << (signal.as_raw() - 1) != 0
    }
    let signal = Signal::from_raw(libc_sigio()).unwrap();
    assert!(!caught(signal));
    let one = Signals::new([signal]).unwrap();
    let other = Signals::new([signal]).unwrap();
    assert!(caught(signal));
    drop(one);
    assert!(caught(signal));
    drop(other);
    assert!(!caught(signal));
}

/// `SIGIO`, which nothing else here uses.
fn libc_sigio() -> i32 {
    29
}

#[test]
fn impossible_signals_are_refused() {
    for number in [0, -1, 65, 1000] {
        assert_eq!(Signal::from_raw(number).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    // SIGKILL, SIGSTOP, SIGSEGV, and one that the C library keeps for itself.
    for number in [9, 19, 11, 32] {
        let refused = Signals::new([Signal::from_raw(number).unwrap()]);
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::InvalidInput, "signal {number}");
    }
}

#[test]
fn a_signal_is_waited_for_together_with_other_things() {
    fn check(signal: Signal) {
        let signals = Signals::new([signal]).unwrap();
        let (jobs, queue) = channel::bounded(1);
        let next = || {
            select! {
                biased;
                job = recv(queue) => Some(job.unwrap()),
                came = signal(signals) => {
                    assert_eq!(came.unwrap(), signal);
                    None
                }
                after(Duration::from_secs(30)) => panic!("neither has come"),
            }
        };
        signal.raise().unwrap();
        jobs.send(1).unwrap();
        assert_eq!(next(), Some(1));
        // It has not been taken by the arm that was not chosen.
        assert_eq!(next(), None);
        // The signal also arrives while the select waits for it.
        let raiser = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(5));
            signal.raise().unwrap();
        });
        assert_eq!(next(), None);
        raiser.join().unwrap();
        assert_eq!(signals.try_wait(), None);
    }
    check(Signal::from_raw(34).unwrap());
    on_fibers(1, || check(Signal::from_raw(35).unwrap()));
}

#[test]
fn a_child_process_does_not_inherit_the_handler() {
    on_fibers(1, || {
        let _signals = Signals::new([Signal::QUIT]).unwrap();
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        child.signal(Signal::QUIT).unwrap();
        let status = child.wait_until(Some(in_millis(30_000))).unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(Signal::QUIT.as_raw()));
    });
}

#[test]
fn a_thread_gets_a_signal_and_stops_the_runtime_while_the_only_worker_computes() {
    static MAY_END: AtomicBool = AtomicBool::new(false);

    if !crate::common::child::alone() {
        return;
    }
    let signals = Signals::new([Signal::TERMINATE]).unwrap();
    let runtime = crate::common::runtime(1);
    let compute = || {
        Signal::TERMINATE.raise().unwrap();
        while !MAY_END.load(Ordering::SeqCst) {
            std::hint::spin_loop();
        }
    };
    runtime.spawn(compute).detach();
    assert_eq!(signals.wait().unwrap(), Signal::TERMINATE);
    let report = runtime.stop(Duration::from_millis(10));
    MAY_END.store(true, Ordering::SeqCst);
    assert!(!report.is_clean(), "{report}");
}
