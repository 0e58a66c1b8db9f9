//! The `futex` system call through libc's `syscall`, as callers other than `std` use it.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use crate::common::{on_fibers, sleep_of_this_thread, wait_for};
use fiber_runtime::{JoinHandle, spawn_local, spawn_on, time, yield_now};

const MILLI: Duration = Duration::from_millis(1);
const WAIT: i32 = libc::FUTEX_WAIT_BITSET | libc::FUTEX_PRIVATE_FLAG;
const WAKE: i32 = libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG;

fn wait(word: &AtomicU32, expected: u32, deadline: Option<&libc::timespec>) -> Result<i64, i32> {
    let deadline = deadline.map_or(std::ptr::null(), std::ptr::from_ref);
    let unused = std::ptr::null::<u32>();
    // SAFETY: the word and the deadline live through the call.
    let result = unsafe { libc::syscall(libc::SYS_futex, word, WAIT, expected, deadline, unused, !0_u32) };
    if result < 0 { Err(std::io::Error::last_os_error().raw_os_error().unwrap()) } else { Ok(result) }
}

fn wake(word: &AtomicU32, count: i32) -> i64 {
    // SAFETY: a wake touches no memory.
    unsafe { libc::syscall(libc::SYS_futex, word, WAKE, count) }
}

#[test]
fn results_and_errors_are_the_kernels() {
    let check = || {
        let word = AtomicU32::new(1);
        assert_eq!(wait(&word, 2, None), Err(libc::EAGAIN));
        let mut time = libc::timespec { tv_sec: 1, tv_nsec: 0 };
        assert_eq!(wait(&word, 1, Some(&time)), Err(libc::ETIMEDOUT), "the time has long passed");
        time.tv_nsec = -1;
        assert_eq!(wait(&word, 1, Some(&time)), Err(libc::EINVAL));
        assert_eq!(wake(&word, 1), 0);
        // SAFETY: the arguments of a call that the kernel refuses, and of one that it does not.
        unsafe {
            let none = std::ptr::null::<u32>();
            let result = libc::syscall(libc::SYS_futex, none, WAIT, 0, none, none, !0_u32);
            let error = std::io::Error::last_os_error().raw_os_error();
            assert_eq!((result, error), (-1, Some(libc::EFAULT)));
            assert_eq!(libc::syscall(libc::SYS_getpid), i64::from(libc::getpid()));
            let page = libc::sysconf(libc::_SC_PAGESIZE) as usize;
            let (protection, flags) =
                (libc::PROT_READ | libc::PROT_WRITE, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS);
            // Seven arguments: the last is on the stack on x86-64. An offset that is no multiple of
            // a page is refused.
            let address = libc::syscall(libc::SYS_mmap, 0_usize, page, protection, flags, -1, 0_usize);
            assert!(address > 0, "{:?}", std::io::Error::last_os_error());
            assert_eq!(libc::syscall(libc::SYS_munmap, address, page), 0);
            let refused = libc::syscall(libc::SYS_mmap, 0_usize, page, protection, flags, -1, 1_usize);
            let error = std::io::Error::last_os_error().raw_os_error();
            assert_eq!((refused, error), (-1, Some(libc::EINVAL)));
        }
    };
    check();
    on_fibers(1, check);
}

#[test]
fn every_operation_that_wakes_threads_wakes_fibers() {
    const PRIVATE: i32 = libc::FUTEX_PRIVATE_FLAG;
    /// `FUTEX_WAKE_OP`: the second word becomes 1, and its waiters are woken if it was 0.
    const SET_IF_ZERO: u32 = 1 << 12;

    on_fibers(1, || {
        let words = Arc::new([AtomicU32::new(0), AtomicU32::new(0)]);
        let [first, second] = &*words;
        let wakes: [(i32, &dyn Fn(i32) -> i64); 4] = [
            // SAFETY: the words live through each call.
            (libc::FUTEX_WAKE_BITSET, &|op| unsafe {
                libc::syscall(libc::SYS_futex, first, op, 2, 0_usize, 0_usize, !0_u32)
            }),
            // SAFETY: as above.
            (libc::FUTEX_REQUEUE, &|op| unsafe {
                libc::syscall(libc::SYS_futex, first, op, 1, 1_usize, second)
            }),
            // SAFETY: as above.
            (libc::FUTEX_CMP_REQUEUE, &|op| unsafe {
                libc::syscall(libc::SYS_futex, first, op, 1, 1_usize, second, 0)
            }),
            // SAFETY: as above.
            (libc::FUTEX_WAKE_OP, &|op| unsafe {
                libc::syscall(libc::SYS_futex, first, op, 2, 2_usize, second, SET_IF_ZERO)
            }),
        ];
        for (op, call) in wakes {
            let waiters = [0, 1].map(|_| {
                let words = words.clone();
                spawn_local(move || wait(&words[0], 0, None))
            });
            yield_now();
            let woken = call(op | PRIVATE);
            // This wake ends the waiters in any case.
            wake(first, i32::MAX);
            assert_eq!(join(waiters), [Ok(0); 2]);
            assert_eq!(woken, 2, "operation {op}");
        }
    });
}

#[test]
fn a_forked_child_spends_no_wake_on_its_parents_fibers() {
    on_fibers(1, || {
        let word = Arc::new(AtomicU32::new(0));
        let waiter = {
            let word = word.clone();
            spawn_local(move || wait(&word, 0, None))
        };
        yield_now();
        // SAFETY: the child makes a system call, and ends.
        let child = unsafe { libc::fork() };
        if child == 0 {
            let woken = wake(&word, i32::MAX);
            // SAFETY: ends the child.
            unsafe { libc::_exit(if woken == 0 { 7 } else { 1 }) };
        }
        let mut status = 0;
        // SAFETY: the child is the test's own.
        assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
        assert_eq!((libc::WIFEXITED(status), libc::WEXITSTATUS(status)), (true, 7));
        time::sleep(2 * MILLI);
        assert!(!waiter.is_finished());
        assert_eq!(wake(&word, 1), 1);
        assert_eq!(waiter.join().unwrap(), Ok(0));
    });
}

#[test]
fn a_wake_says_how_many_it_woke_fibers_and_threads_together() {
    let word = Arc::new(AtomicU32::new(0));
    let woken = Arc::new(AtomicUsize::new(0));
    let waiter = {
        let (word, woken) = (word.clone(), woken.clone());
        move || {
            wait(&word, 0, None).unwrap();
            woken.fetch_add(1, Ordering::Relaxed);
        }
    };
    let start = |_| {
        let (report_sender, report_receiver) = std::sync::mpsc::channel();
        let waiter = waiter.clone();
        let thread = thread::spawn(move || {
            report_sender.send(sleep_of_this_thread()).unwrap();
            waiter();
        });
        // A blocking receive could put the sender to sleep, on the lock of the channel.
        wait_for("the thread to wait", || {
            report_receiver.try_recv().map(|until_asleep| until_asleep()).is_ok()
        });
        thread
    };
    let threads: Vec<_> = (0..3).map(start).collect();
    let counted = woken.clone();
    on_fibers(2, move || {
        let fibers: Vec<_> = (0..100).map(|at| spawn_on(at % 2, waiter.clone())).collect();
        let parked = || fiber_runtime::Handle::current().metrics().total().parked;
        // This fiber counts, too, while it sleeps.
        wait_for("the fibers to wait", || parked() == 101);
        let mut sum = 0;
        for count in [0, 1, 5, 40] {
            let woke = wake(&word, count);
            assert_eq!(woke, i64::from(count.max(1)));
            sum += woke as usize;
            wait_for("those to run", || counted.load(Ordering::Relaxed) == sum);
            time::sleep(2 * MILLI);
            assert_eq!(counted.load(Ordering::Relaxed), sum, "and no others");
        }
        assert_eq!(wake(&word, i32::MAX) as usize, 103 - sum);
        join(fibers);
    });
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert_eq!(woken.load(Ordering::Relaxed), 103);
}

fn join<T>(fibers: impl IntoIterator<Item = JoinHandle<T>>) -> Vec<T> {
    fibers.into_iter().map(|fiber| fiber.join().unwrap()).collect()
}

#[test]
fn a_fiber_that_waits_for_a_lock_in_a_thread_local_blocks_its_thread() {
    // This imitates rayon, which has one latch for each thread, and takes any result that comes
    // through it for the waiter's own.
    thread_local!(static LATCH: (Mutex<bool>, Condvar) = const { (Mutex::new(false), Condvar::new()) });
    on_fibers(1, || {
        let ran = Rc::new(Cell::new(false));
        let runs = Rc::clone(&ran);
        let neighbour = spawn_local(move || runs.set(true));
        LATCH.with(|(is_set, changed)| {
            thread::scope(|scope| {
                scope.spawn(|| {
                    thread::sleep(5 * MILLI);
                    *is_set.lock().unwrap() = true;
                    changed.notify_all();
                });
                drop(changed.wait_while(is_set.lock().unwrap(), |is_set| !*is_set).unwrap());
                // The end of the scope lets neighbours run.
                assert!(!ran.get(), "a neighbour could have used the latch meanwhile");
            });
        });
        neighbour.join().unwrap();
    });
}

/// libstdc++ makes these calls for the initialiser of a `static` and for a `std::future`.
#[test]
fn a_fiber_that_waits_for_a_shared_word_lets_its_neighbour_change_it() {
    fn wait_shared(word: &AtomicU32, op: i32, limit: Option<libc::timespec>) -> Option<i32> {
        let limit = limit.as_ref().map_or(std::ptr::null(), std::ptr::from_ref);
        // SAFETY: the word and the limit live through the call.
        let result = unsafe { libc::syscall(libc::SYS_futex, word, op, 0, limit, 0_usize, !0_u32) };
        (result < 0).then(|| std::io::Error::last_os_error().raw_os_error().unwrap())
    }
    const UNTIL: i32 = libc::FUTEX_WAIT_BITSET;

    for op in [libc::FUTEX_WAIT, UNTIL, UNTIL | libc::FUTEX_CLOCK_REALTIME] {
        on_fibers(1, move || {
            let word = Rc::new(AtomicU32::new(0));
            let nanos = |tv_nsec| Some(libc::timespec { tv_sec: 0, tv_nsec });
            assert_eq!(wait_shared(&word, op, nanos(1_000_000)), Some(libc::ETIMEDOUT));
            assert_eq!(wait_shared(&word, op, nanos(-1)), Some(libc::EINVAL));
            let shared = Rc::clone(&word);
            let neighbour = spawn_local(move || shared.store(1, Ordering::SeqCst));
            assert_eq!(wait_shared(&word, op, None), None);
            assert!(neighbour.is_finished());
            assert_eq!(wait_shared(&word, op, None), Some(libc::EAGAIN));
        });
    }
}
