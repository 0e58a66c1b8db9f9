//! Code that identifies its waiters by their threads must park the fiber, and not the worker. That
//! is `std::thread::park` with all that uses it, `parking_lot`, and the condition variables and
//! semaphores of C.

use std::cell::UnsafeCell;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::common::on_fibers;
use fiber_runtime::{Handle, spawn, spawn_local, time, yield_now};

const MILLI: Duration = Duration::from_millis(1);

/// Runs fibers of one worker that all wait for `pause` by `wait`, and asserts that they do so at
/// once.
#[track_caller]
fn wait_at_once(fibers: u32, pause: Duration, wait: impl Fn(u32) + Clone + Send + 'static) {
    on_fibers(1, move || {
        let began = Instant::now();
        crate::common::wait_together(fibers, wait);
        let elapsed = began.elapsed();
        assert!(elapsed >= pause, "no fiber has waited: {elapsed:?}");
        assert_eq!(Handle::current().metrics().total().blocking_waits, 0);
    });
}

/// Calls `body` on a thread of its own after `pause`.
fn later<T: Send + 'static>(
    pause: Duration,
    body: impl FnOnce() -> T + Send + 'static,
) -> thread::JoinHandle<T> {
    thread::spawn(move || {
        thread::sleep(pause);
        body()
    })
}

fn park_until(done: &AtomicBool) {
    while !done.load(Ordering::Acquire) {
        thread::park();
    }
}

/// Asserts that a wake through `handle` is for the calling fiber: then `park` returns without
/// leaving the worker.
#[track_caller]
fn assert_own(handle: &Thread) {
    let switches = || Handle::current().metrics().total().switches;
    let before = switches();
    handle.unpark();
    thread::park();
    assert_eq!(switches(), before, "the wake has gone to another fiber");
}

#[test]
fn fibers_of_a_worker_park_as_threads_at_once_and_each_gets_its_own_wake() {
    const PAUSE: Duration = Duration::from_millis(100);
    wait_at_once(20, PAUSE, |number| {
        for _ in 0..2 {
            let done = Arc::new(AtomicBool::new(false));
            let (parked, shared_flag) = (thread::current(), done.clone());
            let waker = later(PAUSE + number * MILLI / 4, {
                let parked = parked.clone();
                move || {
                    shared_flag.store(true, Ordering::Release);
                    parked.unpark();
                }
            });
            park_until(&done);
            waker.join().unwrap();
            // This consumes any token that is left from the wake.
            thread::park_timeout(Duration::ZERO);
            assert_own(&parked);
        }
    });
}

#[test]
fn a_handle_is_for_the_fiber_that_copied_it_although_another_parks_first() {
    type Wait = fn(&Mutex<()>);

    let waits: [Wait; 3] =
        [|_| thread::sleep(MILLI), |_| thread::yield_now(), |lock| drop(lock.lock().unwrap())];
    for wait in waits {
        on_fibers(1, move || {
            let lock = Arc::new(Mutex::new(()));
            let other = spawn_local({
                let lock = lock.clone();
                move || {
                    let _guard = lock.lock().unwrap();
                    time::sleep(MILLI);
                }
            });
            yield_now();
            // Runs while this fiber waits.
            let parked = spawn_local(thread::park);
            let handle = thread::current();
            wait(&lock);
            assert_own(&handle);
            other.join().unwrap();
            parked.join().unwrap();
        });
    }
}

#[test]
fn a_wake_that_goes_to_another_fiber_is_made_up_for() {
    // `park` returns without a wake, so that its caller looks at its condition.
    on_fibers(1, thread::park);
}

#[test]
fn a_thread_keeps_its_number_and_its_name_while_its_fibers_park() {
    on_fibers(1, || {
        let identity = || {
            let thread = thread::current();
            (thread.id(), thread.name().map(str::to_owned))
        };
        let before = identity();
        assert!(before.1.is_some(), "workers have names");
        let fibers: Vec<_> = (0..5)
            .map(|_| {
                spawn_local(move || {
                    let kept = thread::current();
                    thread::park_timeout(MILLI);
                    yield_now();
                    drop(kept);
                    identity()
                })
            })
            .collect();
        for fiber in fibers {
            assert_eq!(fiber.join().unwrap(), before);
        }
        assert_eq!(identity(), before);
    });
}

#[test]
fn a_wake_through_a_handle_of_another_fiber_is_not_waited_for_in_vain() {
    on_fibers(1, || {
        // As a library does that keeps a handle of its thread in a thread-local.
        let handle: Thread = spawn_local(|| {
            let handle = thread::current();
            thread::park_timeout(MILLI);
            handle
        })
        .join()
        .unwrap();
        let done = Arc::new(AtomicBool::new(false));
        let shared_flag = done.clone();
        let waker = later(MILLI, move || {
            shared_flag.store(true, Ordering::Release);
            handle.unpark();
        });
        park_until(&done);
        waker.join().unwrap();
    });
}

#[test]
fn a_token_that_comes_before_the_wait_is_kept() {
    on_fibers(1, || {
        for _ in 0..3 {
            thread::current().unpark();
            let switches = || Handle::current().metrics().total().switches;
            let before = switches();
            thread::park_timeout(Duration::from_secs(60));
            assert_eq!(switches(), before, "it has waited");
        }
        let began = Instant::now();
        while began.elapsed() < 5 * MILLI {
            thread::park_timeout(5 * MILLI);
        }
    });
}

#[test]
fn channels_of_std_connect_fibers_of_one_worker() {
    on_fibers(1, || {
        for capacity in [None, Some(0), Some(1)] {
            let (send, receiver): (Box<dyn Fn(u32) + Send>, _) = match capacity {
                None => {
                    let (sender, receiver) = mpsc::channel();
                    (Box::new(move |number| sender.send(number).unwrap()), receiver)
                }
                Some(capacity) => {
                    let (sender, receiver) = mpsc::sync_channel(capacity);
                    (Box::new(move |number| sender.send(number).unwrap()), receiver)
                }
            };
            let reader = spawn_local(move || receiver.iter().sum::<u32>());
            yield_now();
            let writer = spawn_local(move || {
                for number in 0..50 {
                    send(number);
                    if number % 7 == 0 {
                        time::sleep(MILLI / 10);
                    }
                }
            });
            writer.join().unwrap();
            assert_eq!(reader.join().unwrap(), (0..50).sum::<u32>(), "capacity {capacity:?}");
        }
    });
}

#[test]
fn channels_of_std_connect_fibers_with_threads() {
    const PAUSE: Duration = Duration::from_millis(50);
    wait_at_once(20, PAUSE, |number| {
        let (sender, receiver) = mpsc::channel();
        later(PAUSE, move || sender.send(number).unwrap());
        assert_eq!(receiver.recv().unwrap(), number);
    });
}

#[test]
fn channels_of_crossbeam_connect_fibers_of_one_worker() {
    on_fibers(1, || {
        let (sender, receiver) = crossbeam_channel::bounded(0);
        let (ender, end) = crossbeam_channel::bounded::<()>(0);
        let reader = spawn_local(move || {
            let mut sum = 0;
            loop {
                crossbeam_channel::select! {
                    recv(receiver) -> number => sum += number.unwrap_or(0),
                    recv(end) -> _ => return sum,
                }
            }
        });
        let writers: Vec<_> = (0..10_u32)
            .map(|number| {
                let sender = sender.clone();
                spawn_local(move || sender.send(number).unwrap())
            })
            .collect();
        writers.into_iter().for_each(|writer| writer.join().unwrap());
        drop(ender);
        assert_eq!(reader.join().unwrap(), (0..10).sum::<u32>());
        drop(sender);
    });
}

#[test]
fn a_crossbeam_channel_never_connects_a_fiber_with_itself() {
    on_fibers(1, || {
        let (sender, receiver) = crossbeam_channel::bounded(0);
        // Each gives its number to another one, or takes one.
        let fibers: Vec<_> = (0..6_u32)
            .map(|number| {
                let (sender, receiver) = (sender.clone(), receiver.clone());
                spawn_local(move || {
                    crossbeam_channel::select! {
                        send(sender, number) -> sent => { sent.unwrap(); None }
                        recv(receiver) -> other => Some((number, other.unwrap())),
                    }
                })
            })
            .collect();
        let pairs: Vec<_> = fibers.into_iter().filter_map(|fiber| fiber.join().unwrap()).collect();
        assert_eq!(pairs.len(), 3, "{pairs:?}");
        assert!(pairs.iter().all(|(one, other)| one != other), "{pairs:?}");
    });
}

#[test]
fn the_end_of_scoped_threads_is_waited_for_at_once() {
    const PAUSE: Duration = Duration::from_millis(50);
    wait_at_once(20, PAUSE, |number| {
        let mut sum = number;
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(PAUSE);
                sum += 1;
            });
        });
        assert_eq!(sum, number + 1);
    });
}

#[test]
fn a_lock_of_parking_lot_is_held_across_waits_by_fibers_of_one_worker() {
    on_fibers(1, || {
        let lock = Arc::new(parking_lot::Mutex::new(0));
        let fibers: Vec<_> = (0..30)
            .map(|_| {
                let lock = lock.clone();
                spawn_local(move || {
                    for _ in 0..3 {
                        let mut guard = lock.lock();
                        let seen = *guard;
                        time::sleep(MILLI / 20);
                        *guard = seen + 1;
                    }
                })
            })
            .collect();
        fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
        assert_eq!(*lock.lock(), 90);
        assert_eq!(Handle::current().metrics().total().blocking_waits, 0);
    });
}

#[test]
fn a_condition_variable_of_parking_lot_is_waited_for_by_fibers_and_threads() {
    on_fibers(2, || {
        let shared = Arc::new((parking_lot::Mutex::new(0), parking_lot::Condvar::new()));
        let take = {
            let shared = shared.clone();
            move || {
                let mut count = shared.0.lock();
                while *count == 0 {
                    shared.1.wait(&mut count);
                }
                *count -= 1;
            }
        };
        let threads: Vec<_> = (0..3).map(|_| thread::spawn(take.clone())).collect();
        let fibers: Vec<_> = (0..20).map(|_| spawn(take.clone())).collect();
        time::sleep(MILLI);
        let mut count = shared.0.lock();
        let began = Instant::now();
        assert!(shared.1.wait_for(&mut count, 5 * MILLI).timed_out());
        assert!(began.elapsed() >= 5 * MILLI);
        drop(count);
        for _ in 0..23 {
            *shared.0.lock() += 1;
            shared.1.notify_one();
            yield_now();
        }
        fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        assert_eq!(*shared.0.lock(), 0);
    });
}

#[test]
fn a_thread_that_has_waited_for_parking_lot_may_drive_a_worker_and_wait_again() {
    let wait = || {
        let lock = Arc::new(parking_lot::Mutex::new(()));
        let (held, report_receiver) = mpsc::channel();
        let holder = {
            let lock = lock.clone();
            thread::spawn(move || {
                let guard = lock.lock();
                held.send(()).unwrap();
                thread::sleep(3 * MILLI);
                drop(guard);
            })
        };
        report_receiver.recv().unwrap();
        drop(lock.lock());
        holder.join().unwrap();
    };
    wait();
    let runtime =
        crate::common::start(fiber_runtime::Runtime::builder().use_caller(true).workers(1)).unwrap();
    for _ in 0..3 {
        runtime.block_on(|| {
            let fibers: Vec<_> = (0..5).map(|_| spawn_local(wait)).collect();
            fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
        });
        wait();
    }
}

/// A condition variable and a semaphore of C, and a number that the mutex guards.
struct OfC {
    mutex: UnsafeCell<libc::pthread_mutex_t>,
    condition: UnsafeCell<libc::pthread_cond_t>,
    semaphore: UnsafeCell<libc::sem_t>,
    number: AtomicU32,
}

// SAFETY: libc's functions may be called by all threads.
unsafe impl Sync for OfC {}
// SAFETY: as above; the values are not moved while they are in use.
unsafe impl Send for OfC {}

impl OfC {
    fn new() -> Arc<OfC> {
        // SAFETY: a semaphore of zeros is valid memory for `sem_init`.
        let semaphore = UnsafeCell::new(unsafe { std::mem::zeroed() });
        let this = Arc::new(OfC {
            mutex: UnsafeCell::new(libc::PTHREAD_MUTEX_INITIALIZER),
            condition: UnsafeCell::new(libc::PTHREAD_COND_INITIALIZER),
            semaphore,
            number: AtomicU32::new(0),
        });
        // SAFETY: it is alive, and not in use yet.
        assert_eq!(unsafe { libc::sem_init(this.semaphore.get(), 0, 0) }, 0);
        this
    }

    /// Waits until the number is not zero, and takes one. False when `limit` has passed.
    fn take(&self, limit: Option<Duration>) -> bool {
        let until = limit.map(|limit| {
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap() + limit;
            libc::timespec { tv_sec: now.as_secs() as i64, tv_nsec: i64::from(now.subsec_nanos()) }
        });
        // SAFETY: all are alive, and the mutex is locked where it must be.
        unsafe {
            assert_eq!(libc::pthread_mutex_lock(self.mutex.get()), 0);
            let mut ended = 0;
            while ended == 0 && self.number.load(Ordering::Relaxed) == 0 {
                ended = match &until {
                    None => libc::pthread_cond_wait(self.condition.get(), self.mutex.get()),
                    Some(until) => {
                        libc::pthread_cond_timedwait(self.condition.get(), self.mutex.get(), until)
                    }
                };
            }
            assert!(ended == 0 || ended == libc::ETIMEDOUT, "{ended}");
            if ended == 0 {
                self.number.fetch_sub(1, Ordering::Relaxed);
            }
            assert_eq!(libc::pthread_mutex_unlock(self.mutex.get()), 0);
            ended == 0
        }
    }

    fn put(&self, count: u32) {
        // SAFETY: as in `take`.
        unsafe {
            assert_eq!(libc::pthread_mutex_lock(self.mutex.get()), 0);
            self.number.fetch_add(count, Ordering::Relaxed);
            if count == 1 {
                assert_eq!(libc::pthread_cond_signal(self.condition.get()), 0);
            } else {
                assert_eq!(libc::pthread_cond_broadcast(self.condition.get()), 0);
            }
            assert_eq!(libc::pthread_mutex_unlock(self.mutex.get()), 0);
        }
    }
}

#[test]
fn condition_variables_of_c_are_waited_for_by_fibers_and_threads() {
    on_fibers(2, || {
        let shared = OfC::new();
        let take = {
            let shared = shared.clone();
            move || assert!(shared.take(None))
        };
        // A signal makes a fiber ready. Without it, the fiber would look again only after a second.
        for count in [1, 3] {
            let fibers: Vec<_> = (0..count).map(|_| spawn_local(take.clone())).collect();
            (0..10).for_each(|_| yield_now());
            shared.put(count);
            (0..100).for_each(|_| yield_now());
            assert!(fibers.iter().all(|fiber| fiber.is_finished()), "a signal for {count} is lost");
        }
        let threads: Vec<_> = (0..3).map(|_| thread::spawn(take.clone())).collect();
        let fibers: Vec<_> = (0..20).map(|_| spawn(take.clone())).collect();
        time::sleep(MILLI);
        for _ in 0..13 {
            shared.put(1);
            yield_now();
        }
        shared.put(10);
        fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        let began = Instant::now();
        assert!(!shared.take(Some(5 * MILLI)));
        assert!(began.elapsed() >= 5 * MILLI);
    });
}

#[test]
fn a_condition_variable_of_c_refuses_a_mutex_that_its_caller_has_not_locked() {
    on_fibers(1, || {
        let shared = OfC::new();
        // SAFETY: the attributes are initialised before they are used, and the mutex is not in use
        // yet.
        unsafe {
            let mut attributes: libc::pthread_mutexattr_t = std::mem::zeroed();
            libc::pthread_mutexattr_init(&raw mut attributes);
            libc::pthread_mutexattr_settype(&raw mut attributes, libc::PTHREAD_MUTEX_ERRORCHECK);
            libc::pthread_mutex_init(shared.mutex.get(), &raw const attributes);
        }
        let other = spawn_local(|| ());
        // SAFETY: an error for a mutex of this kind.
        let refused = unsafe { libc::pthread_cond_wait(shared.condition.get(), shared.mutex.get()) };
        assert_eq!(refused, libc::EPERM);
        assert!(!other.is_finished(), "the fiber has waited");
        other.join().unwrap();
    });
}

#[test]
fn semaphores_of_c_are_waited_for_at_once() {
    const PAUSE: Duration = Duration::from_millis(50);
    wait_at_once(20, PAUSE, |_| {
        let shared = OfC::new();
        let other = shared.clone();
        // SAFETY: it is alive.
        later(PAUSE, move || assert_eq!(unsafe { libc::sem_post(other.semaphore.get()) }, 0));
        // SAFETY: as above.
        assert_eq!(unsafe { libc::sem_wait(shared.semaphore.get()) }, 0);
    });
    on_fibers(1, || {
        let (shared, past) = (OfC::new(), libc::timespec { tv_sec: 1, tv_nsec: 0 });
        // SAFETY: as above.
        assert_eq!(unsafe { libc::sem_timedwait(shared.semaphore.get(), &raw const past) }, -1);
        assert_eq!(std::io::Error::last_os_error().raw_os_error(), Some(libc::ETIMEDOUT));
    });
}
