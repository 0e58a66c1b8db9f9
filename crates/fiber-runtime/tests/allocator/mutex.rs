//! An allocator may wait for a pthread mutex without `no_yield`, as jemalloc does.

use std::cell::UnsafeCell;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use crate::common::child::alone;
use crate::common::on_fibers;
use fiber_runtime::{spawn_on, yield_now};

struct Mutex(UnsafeCell<libc::pthread_mutex_t>);

// SAFETY: libc's mutex is made for several threads.
unsafe impl Sync for Mutex {}

static MUTEX: Mutex = Mutex(UnsafeCell::new(libc::PTHREAD_MUTEX_INITIALIZER));
static IS_LOCKING: AtomicBool = AtomicBool::new(false);

/// Takes and releases the allocator's mutex. Aborts if another fiber enters while one waits for it.
pub(super) fn lock_in_allocation() {
    thread_local!(static IS_INSIDE: AtomicBool = const { AtomicBool::new(false) });

    if !IS_LOCKING.load(SeqCst) {
        return;
    }
    if IS_INSIDE.with(|it| it.swap(true, SeqCst)) {
        std::process::abort();
    }
    // SAFETY: the mutex is initialised, and the caller holds it between the two calls.
    unsafe {
        libc::pthread_mutex_lock(MUTEX.0.get());
        (0..20).for_each(|_| std::hint::spin_loop());
        libc::pthread_mutex_unlock(MUTEX.0.get());
    }
    IS_INSIDE.with(|it| it.store(false, SeqCst));
}

#[test]
fn no_fiber_enters_an_allocator_while_another_waits_for_its_mutex() {
    if !alone() {
        return;
    }
    IS_LOCKING.store(true, SeqCst);
    let allocate = || (0..100).map(|length| (yield_now(), vec![1_u8; length]).1.len()).sum::<usize>();
    let sums: Vec<usize> = on_fibers(8, move || {
        let fibers = Vec::from_iter((0..800).map(|number| spawn_on(number % 8, allocate)));
        fibers.into_iter().map(|fiber| fiber.join().unwrap()).collect()
    });
    assert_eq!(sums, [4950; 800]);
}
