//! A fiber waits on a stack that another library has made, as `stacker` does for deep recursion.
//!
//! It is not among the tests of the hooks, because `rayon` in a program changes every wait for a
//! lock.

use std::cell::Cell;
use std::hint::black_box;
use std::rc::Rc;
use std::sync::Mutex;

use corosensei::stack::DefaultStack;
use fiber_runtime::{FiberBuilder, spawn_local, yield_now};

use crate::common::on_fibers;

fn on_other_stack<T>(body: impl FnOnce() -> T) -> T {
    corosensei::on_stack(DefaultStack::new(16 << 20).unwrap(), body)
}

#[test]
fn a_wait_for_a_lock_parks_in_a_program_with_rayon() {
    if black_box(false) {
        rayon_core::join(|| (), || ());
    }
    on_fibers(1, || {
        let lock = Rc::new(Mutex::new(7));
        let held = lock.lock().unwrap();
        let shared = lock.clone();
        let waiter = spawn_local(move || on_other_stack(|| *shared.lock().unwrap()));
        yield_now();
        assert!(!waiter.is_finished());
        drop(held);
        assert_eq!(waiter.join().unwrap(), 7);
    });
}

#[test]
fn readers_of_stacks_pass_over_a_fiber_that_waits_there() {
    thread_local! {
        /// A thread-local whose initialisation searches the stacks of the neighbours.
        static NEW: Cell<String> = Cell::new("new".to_owned());
    }
    on_fibers(1, || {
        let waiter = FiberBuilder::new().name("away").spawn_local(|| on_other_stack(fiber_runtime::park));
        yield_now();
        assert_eq!(NEW.take(), "new");
        assert!(fiber_runtime::Handle::current().dump().fiber("away").unwrap().backtrace.is_empty());
        waiter.fiber().unpark();
        waiter.join().unwrap();
    });
}
