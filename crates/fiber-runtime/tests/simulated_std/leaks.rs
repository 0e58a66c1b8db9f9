//! The borrows and the locks of fibers that cannot unwind.

use super::*;

#[test]
fn a_failed_run_waits_for_a_real_thread_that_borrows_from_its_caller() {
    let is_done = Mutex::new(false);
    let changed = Condvar::new();
    assert_fails(crate::common::simulation(1).real_std(), &["panicked"], || {
        spawn(|| panic!("on purpose")).detach();
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(3 * SECOND);
                *is_done.lock().unwrap() = true;
                changed.notify_all();
            });
            drop(changed.wait_while(is_done.lock().unwrap(), |is_done| !*is_done));
        });
    });
    assert!(is_done.into_inner().unwrap());
}

#[test]
fn a_borrow_that_cannot_end_aborts_with_the_seed() {
    assert_aborts(&["MOON_SEED=7", "deadlock", "may borrow"], || {
        let mut names = ["b", "a"].map(String::from);
        crate::common::simulation(7).run(|| {
            names.sort_by_key(|name| {
                wait_for_a_channel();
                name.len()
            })
        });
    });
}

#[test]
fn a_borrow_of_a_scoped_fiber_that_cannot_end_aborts_with_the_seed() {
    assert_aborts(&["MOON_SEED=7", "may borrow"], || {
        let barrier = std::sync::Barrier::new(2);
        crate::common::explorer(7..8)
            .run(|| fiber_runtime::scope(|scope| drop(scope.spawn(|| barrier.wait()))))
            .unwrap();
    });
}

#[test]
fn a_wait_for_a_leaked_lock_names_the_cause() {
    static LOCK: Mutex<()> = Mutex::new(());
    crate::common::simulation(1).run(|| {
        spawn(|| {
            let _held = LOCK.lock();
            wait_for_a_channel();
        })
        .detach();
        time::sleep(SECOND);
    });
    assert_fails(crate::common::simulation(2), &["a leaked fiber may hold the lock"], || drop(LOCK.lock()));
}

#[cfg(feature = "sim-std")]
#[test]
fn a_leaked_lock_of_standard_output_aborts_with_the_cause() {
    assert_aborts(&["stays locked", "a leaked fiber", "seed 7"], || {
        crate::common::simulation(7).threads_as_fibers().run(|| {
            thread::spawn(|| {
                let _held = std::io::stdout().lock();
                wait_for_a_channel();
            });
            time::sleep(SECOND);
        });
        drop(std::io::stdout().lock());
    });
}
