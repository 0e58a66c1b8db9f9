//! A simulation frees no thread-local that a fiber borrows.

use super::*;

/// Counts its drops.
struct Counted(&'static AtomicU64);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_add(1, SeqCst);
    }
}

/// Runs `body` on a new thread, until the end of its thread-locals.
fn on_a_thread(body: impl FnOnce() + Send + 'static) {
    thread::spawn(body).join().unwrap();
}

#[test]
fn two_fibers_in_one_initialiser_fail_the_run_before_a_value_is_dropped() {
    static DROPS: AtomicU64 = AtomicU64::new(0);
    thread_local! {
        static SLOW: Counted = {
            time::sleep(SECOND);
            Counted(&DROPS)
        };
    }
    for (hooks, idle_fibers) in [(true, 0), (false, 0), (true, 1100)] {
        on_a_thread(move || {
            let before = DROPS.load(SeqCst);
            assert_fails(
                crate::common::simulation(7).hooks(hooks),
                &["same thread-local", "MOON_SEED=7"],
                || {
                    (0..idle_fibers).for_each(|_| spawn(fiber_runtime::park).detach());
                    time::sleep(SECOND);
                    let users = [(); 3].map(|()| spawn(|| SLOW.with(|_| time::sleep(SECOND))));
                    users.into_iter().for_each(|user| drop(user.join()));
                },
            );
            assert_eq!(DROPS.load(SeqCst), before);
        });
    }
}

#[test]
fn initialisers_of_different_thread_locals_may_overlap() {
    fn slowly(text: &str) -> String {
        thread::sleep(SECOND);
        text.to_owned()
    }
    thread_local! {
        static FIRST: String = slowly("first");
        static SECOND_ONE: String = slowly("second");
    }
    // Each thread gets the addresses and the stacks of the one before it.
    for seed in 0..8 {
        on_a_thread(move || {
            let users = || [&FIRST, &SECOND_ONE].map(|key| spawn(|| key.with(String::len)));
            assert_eq!(
                crate::common::simulation(seed).run(|| users().map(|user| user.join().unwrap())),
                [5, 6]
            );
        });
    }
}

// An optimised build inlines the functions by which these borrows are noticed.
#[cfg(debug_assertions)]
#[test]
fn the_end_of_a_thread_drops_only_the_thread_locals_that_no_leaked_fiber_borrows() {
    use std::cell::RefCell;

    static DROPS: [AtomicU64; 2] = [const { AtomicU64::new(0) }; 2];
    thread_local! {
        static BORROWED: RefCell<Counted> = RefCell::new(Counted(&DROPS[0]));
        static OTHER: Counted = Counted(&DROPS[1]);
    }
    on_a_thread(|| {
        crate::common::simulation(1).run(|| {
            OTHER.with(|_| ());
            hold(&Host::new("one"), || BORROWED.with_borrow_mut(|_| wait_for_a_channel()));
        });
    });
    assert_eq!(DROPS.each_ref().map(|drops| drops.load(SeqCst)), [0, 1]);
}

#[test]
fn no_thread_local_is_dropped_after_a_leaked_fiber_has_started_a_real_thread() {
    static DROPS: AtomicU64 = AtomicU64::new(0);
    thread_local!(static VALUE: Counted = Counted(&DROPS));
    on_a_thread(|| {
        VALUE.with(|_| ());
        crate::common::simulation(1).real_std().run(|| {
            let starts = || thread::scope(|scope| (scope.spawn(|| ()), thread::sleep(60 * SECOND)).1);
            hold(&Host::new("one"), starts);
        });
    });
    assert_eq!(DROPS.load(SeqCst), 0);
}

#[cfg(debug_assertions)]
#[test]
fn a_thread_local_that_a_leaked_fiber_has_lent_fails_the_run_and_is_never_freed() {
    thread_local!(static LENT: [u8; 100] = const { [7; 100] });
    assert_aborts(&["the run has failed", "aborting", "MOON_SEED=7"], || {
        on_a_thread(|| {
            assert_fails(
                crate::common::simulation(7).real_std(),
                &["has lent a thread-local", "MOON_SEED=7"],
                || {
                    let lend = |bytes: &[u8; 100]| {
                        thread::scope(|scope| {
                            scope.spawn(|| (wait_for_a_channel(), bytes[0]));
                            thread::sleep(60 * SECOND);
                        });
                    };
                    hold(&Host::new("one"), move || LENT.with(lend));
                },
            );
            eprintln!("the run has failed");
        });
    });
}
