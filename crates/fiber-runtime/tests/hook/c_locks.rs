//! The locks of C libraries belong to a fiber, and a wait for one lets other fibers run.

use std::cell::UnsafeCell;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::thread;
use std::time::{Duration, SystemTime};

use libc::{EBUSY, EDEADLK, EINVAL, EPERM, ETIMEDOUT, c_int, timespec};
use libc::{PTHREAD_MUTEX_ERRORCHECK, PTHREAD_MUTEX_NORMAL, PTHREAD_MUTEX_RECURSIVE};

use crate::common::{on_fibers, simulation, wait_for};
use fiber_runtime::{JoinHandle, in_fiber, spawn, spawn_on, time, yield_now};

const MILLI: Duration = Duration::from_millis(1);
const TYPES: [c_int; 3] = [PTHREAD_MUTEX_NORMAL, PTHREAD_MUTEX_RECURSIVE, PTHREAD_MUTEX_ERRORCHECK];

unsafe extern "C" {
    fn flockfile(stream: *mut libc::FILE);
    fn funlockfile(stream: *mut libc::FILE);
    fn mtx_lock(mutex: *mut libc::pthread_mutex_t) -> c_int;
    fn mtx_unlock(mutex: *mut libc::pthread_mutex_t) -> c_int;
    fn pthread_once(control: *mut c_int, routine: extern "C" fn()) -> c_int;
    fn pthread_rwlock_timedwrlock(lock: *mut libc::pthread_rwlock_t, end: *const timespec) -> c_int;
}

/// An object of libc that is never freed.
struct Object<T>(UnsafeCell<T>);

// SAFETY: libc's locks are made for several threads.
unsafe impl<T> Sync for Object<T> {}

type Mutex = &'static Object<libc::pthread_mutex_t>;
type RwLock = &'static Object<libc::pthread_rwlock_t>;

impl<T> Object<T> {
    fn new(value: T) -> &'static Self {
        Box::leak(Box::new(Object(UnsafeCell::new(value))))
    }

    fn call(&self, function: unsafe extern "C" fn(*mut T) -> c_int) -> c_int {
        // SAFETY: the tests pass functions of libc for this type, and the object is initialised.
        unsafe { function(self.0.get()) }
    }

    fn call_until(
        &self,
        function: unsafe extern "C" fn(*mut T, *const timespec) -> c_int,
        end: timespec,
    ) -> c_int {
        // SAFETY: as in `call`.
        unsafe { function(self.0.get(), &raw const end) }
    }
}

impl Object<libc::pthread_mutex_t> {
    fn lock(&self) {
        assert_eq!(self.call(libc::pthread_mutex_lock), 0);
    }

    fn unlock(&self) {
        assert_eq!(self.call(libc::pthread_mutex_unlock), 0);
    }
}

fn mutex(kind: c_int) -> Mutex {
    let mutex = Object::new(libc::PTHREAD_MUTEX_INITIALIZER);
    // SAFETY: the attributes are initialised before their use, and the mutex is unused.
    unsafe {
        let mut attributes = std::mem::zeroed();
        libc::pthread_mutexattr_init(&raw mut attributes);
        libc::pthread_mutexattr_settype(&raw mut attributes, kind);
        libc::pthread_mutex_init(mutex.0.get(), &raw const attributes);
    }
    mutex
}

fn rwlock(prefers_writers: bool) -> RwLock {
    let lock = Object::new(libc::PTHREAD_RWLOCK_INITIALIZER);
    // SAFETY: as in `mutex`.
    unsafe {
        let mut attributes = std::mem::zeroed();
        libc::pthread_rwlockattr_init(&raw mut attributes);
        libc::pthread_rwlockattr_setkind_np(&raw mut attributes, if prefers_writers { 2 } else { 0 });
        libc::pthread_rwlock_init(lock.0.get(), &raw const attributes);
    }
    lock
}

fn date_in(time: Duration) -> timespec {
    let end = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap() + time;
    timespec { tv_sec: end.as_secs() as _, tv_nsec: end.subsec_nanos().into() }
}

fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

fn join<T>(fibers: impl IntoIterator<Item = JoinHandle<T>>) -> Vec<T> {
    Vec::from_iter(fibers).into_iter().map(|fiber| fiber.join().unwrap()).collect()
}

fn in_another_fiber<T: Send + 'static>(body: impl FnOnce() -> T + Send + 'static) -> T {
    spawn(body).join().unwrap()
}

/// Adds one to `total` in two steps with a wait between them, which needs a lock.
fn add_slowly(total: &AtomicU32) {
    let before = total.load(SeqCst);
    thread::sleep(MILLI / 10);
    total.store(before + 1, SeqCst);
}

#[test]
fn fibers_and_threads_that_wait_under_a_mutex_of_any_type_exclude_each_other() {
    for (kind, workers) in TYPES.into_iter().flat_map(|kind| [(kind, 1), (kind, 3)]) {
        let (mutex, total) = (mutex(kind), leak(AtomicU32::new(0)));
        let depth = if kind == PTHREAD_MUTEX_RECURSIVE { 2 } else { 1 };
        let add = move || {
            for _ in 0..5 {
                (0..depth).for_each(|_| mutex.lock());
                add_slowly(total);
                (0..depth).for_each(|_| mutex.unlock());
            }
        };
        let thread = thread::spawn(add);
        on_fibers(workers, move || join((0..9).map(|number| spawn_on(number % workers, add))));
        thread.join().unwrap();
        assert_eq!(total.load(SeqCst), 50, "type {kind}, {workers} workers");
    }
}

#[test]
fn another_fiber_of_the_worker_is_not_the_owner_of_a_mutex() {
    for kind in TYPES {
        let mutex = mutex(kind);
        on_fibers(1, move || {
            mutex.lock();
            let timed = move |end| mutex.call_until(libc::pthread_mutex_timedlock, end);
            let results = in_another_fiber(move || {
                let invalid = timespec { tv_sec: 0, tv_nsec: -1 };
                [mutex.call(libc::pthread_mutex_trylock), timed(date_in(5 * MILLI)), timed(invalid)]
            });
            assert_eq!(results, [EBUSY, ETIMEDOUT, EINVAL], "type {kind}");
            if kind != PTHREAD_MUTEX_NORMAL {
                assert_eq!(in_another_fiber(move || mutex.call(libc::pthread_mutex_unlock)), EPERM);
            }
            if kind == PTHREAD_MUTEX_ERRORCHECK {
                assert_eq!(mutex.call(libc::pthread_mutex_lock), EDEADLK);
            }
            mutex.unlock();
            assert_eq!(in_another_fiber(move || mutex.call(libc::pthread_mutex_trylock)), 0);
        });
    }
}

#[test]
fn a_thread_that_holds_a_mutex_may_wait_for_a_neighbour_of_the_waiter() {
    // The second thread stands between the fiber and the thread that waits.
    for threads in [1, 2] {
        let mutexes = [(); 2].map(|()| mutex(PTHREAD_MUTEX_NORMAL));
        let (mut reader, mut writer) = UnixStream::pair().unwrap();
        let hold = |mutex: Mutex, body: Box<dyn FnOnce() + Send>| {
            let is_held = leak(AtomicBool::new(false));
            let holder = thread::spawn(move || {
                mutex.lock();
                is_held.store(true, SeqCst);
                body();
                mutex.unlock();
            });
            wait_for("the thread to hold its mutex", || is_held.load(SeqCst));
            holder
        };
        let mut holders = vec![hold(mutexes[0], Box::new(move || reader.read_exact(&mut [0]).unwrap()))];
        if threads == 2 {
            holders.push(hold(mutexes[1], Box::new(move || (mutexes[0].lock(), mutexes[0].unlock()).1)));
        }
        on_fibers(1, move || {
            let neighbour = spawn(move || writer.write_all(b"x").unwrap());
            mutexes[threads - 1].lock();
            assert!(neighbour.is_finished());
            mutexes[threads - 1].unlock();
        });
        holders.into_iter().for_each(|holder| holder.join().unwrap());
    }
}

#[test]
fn no_other_fiber_runs_while_one_waits_for_a_holder_that_only_computes_as_an_allocator_does() {
    let mutex = mutex(PTHREAD_MUTEX_NORMAL);
    let [is_held, is_wanted] = [(); 2].map(|()| leak(AtomicBool::new(false)));
    let holder = thread::spawn(move || {
        mutex.lock();
        is_held.store(true, SeqCst);
        while !is_wanted.load(SeqCst) {
            std::hint::spin_loop();
        }
        let began = std::time::Instant::now();
        while began.elapsed() < 150 * MILLI {}
        mutex.unlock();
    });
    wait_for("the thread to hold the mutex", || is_held.load(SeqCst));
    on_fibers(1, move || {
        let neighbour = spawn(|| ());
        is_wanted.store(true, SeqCst);
        mutex.lock();
        assert!(!neighbour.is_finished());
        mutex.unlock();
    });
    holder.join().unwrap();
}

#[test]
fn a_fiber_that_takes_a_mutex_again_at_once_lets_a_waiter_in() {
    let (mutex, is_served) = (mutex(PTHREAD_MUTEX_NORMAL), leak(AtomicBool::new(false)));
    on_fibers(1, move || {
        let waiter = spawn(move || (mutex.lock(), is_served.store(true, SeqCst), mutex.unlock()));
        while !is_served.load(SeqCst) {
            mutex.lock();
            thread::sleep(MILLI);
            mutex.unlock();
        }
        waiter.join().unwrap();
    });
}

#[test]
fn a_cancelled_fiber_still_gets_the_mutex_and_keeps_its_errno() {
    let mutex = mutex(PTHREAD_MUTEX_RECURSIVE);
    on_fibers(1, move || {
        mutex.lock();
        let waiter = spawn(move || {
            // SAFETY: the place is the calling thread's `errno`.
            unsafe { *libc::__errno_location() = libc::EDOM };
            mutex.lock();
            let errno = std::io::Error::last_os_error().raw_os_error();
            mutex.unlock();
            errno
        });
        yield_now();
        waiter.cancel();
        time::sleep(5 * MILLI);
        assert!(!waiter.is_finished() && std::fs::File::open("/no such file").is_err());
        mutex.unlock();
        assert_eq!(waiter.join().unwrap(), Some(libc::EDOM));
    });
}

#[test]
fn a_fiber_with_more_locks_than_its_list_has_room_for_still_excludes_others() {
    let mutexes = leak(Vec::from_iter((0..300).map(|_| mutex(PTHREAD_MUTEX_RECURSIVE))));
    let total = leak(AtomicU32::new(0));
    on_fibers(1, move || {
        mutexes.iter().for_each(|mutex| mutex.lock());
        let other = spawn(move || (mutexes[299].lock(), add_slowly(total), mutexes[299].unlock()));
        add_slowly(total);
        mutexes.iter().for_each(|mutex| mutex.unlock());
        other.join().unwrap();
    });
    assert_eq!(total.load(SeqCst), 2);
}

#[test]
fn readers_share_a_read_write_lock_and_a_writer_has_it_alone() {
    for prefers_writers in [false, true] {
        let lock = rwlock(prefers_writers);
        let try_read = move || match lock.call(libc::pthread_rwlock_tryrdlock) {
            0 => lock.call(libc::pthread_rwlock_unlock),
            error => error,
        };
        on_fibers(1, move || {
            assert_eq!(lock.call(libc::pthread_rwlock_rdlock), 0);
            assert_eq!(in_another_fiber(try_read), 0);
            let timed = move || lock.call_until(pthread_rwlock_timedwrlock, date_in(5 * MILLI));
            assert_eq!(in_another_fiber(timed), ETIMEDOUT);
            let writer = spawn(move || {
                assert_eq!(lock.call(libc::pthread_rwlock_wrlock), 0);
                assert_eq!(lock.call(libc::pthread_rwlock_wrlock), EDEADLK);
                let reader = spawn(move || {
                    [libc::pthread_rwlock_rdlock, libc::pthread_rwlock_unlock].map(|it| lock.call(it))
                });
                time::sleep(5 * MILLI);
                assert!(!reader.is_finished());
                assert_eq!(lock.call(libc::pthread_rwlock_unlock), 0);
                reader.join().unwrap()
            });
            time::sleep(5 * MILLI);
            assert_eq!(in_another_fiber(try_read), if prefers_writers { EBUSY } else { 0 });
            assert!(!writer.is_finished());
            assert_eq!(lock.call(libc::pthread_rwlock_unlock), 0);
            assert_eq!(writer.join().unwrap(), [0, 0]);
        });
    }
}

#[test]
fn a_thread_that_reads_may_wait_for_a_neighbour_of_the_writer() {
    let (lock, is_done) = (rwlock(false), leak(AtomicBool::new(false)));
    let write = move || {
        spawn(move || is_done.store(true, SeqCst)).detach();
        [libc::pthread_rwlock_wrlock, libc::pthread_rwlock_unlock].map(|function| lock.call(function))
    };
    assert_eq!(lock.call(libc::pthread_rwlock_rdlock), 0);
    let writer = thread::spawn(move || on_fibers(1, write));
    wait_for("the neighbour to run", || is_done.load(SeqCst));
    assert_eq!(lock.call(libc::pthread_rwlock_unlock), 0);
    assert_eq!(writer.join().unwrap(), [0, 0]);
}

#[test]
fn spin_locks_and_mutexes_of_c11_exclude_fibers() {
    let (spin, recursive) = (Object::new(0), mutex(PTHREAD_MUTEX_RECURSIVE));
    // SAFETY: the lock is unused.
    unsafe { libc::pthread_spin_init(spin.0.get(), libc::PTHREAD_PROCESS_PRIVATE) };
    let totals = leak([AtomicU32::new(0), AtomicU32::new(0)]);
    let add = move || {
        assert_eq!(spin.call(libc::pthread_spin_lock), 0);
        add_slowly(&totals[0]);
        assert_eq!([spin.call(libc::pthread_spin_unlock), recursive.call(mtx_lock)], [0, 0]);
        (0..3).for_each(|_| add_slowly(&totals[1]));
        assert_eq!(recursive.call(mtx_unlock), 0);
    };
    on_fibers(1, move || join((0..5).map(|_| spawn(add))));
    assert_eq!(totals.each_ref().map(|total| total.load(SeqCst)), [5, 15]);
}

#[test]
fn a_routine_of_pthread_once_may_wait_and_runs_once() {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    extern "C" fn routine() {
        thread::sleep(5 * MILLI);
        RUNS.fetch_add(1, SeqCst);
    }
    let control = Object::new(0);
    // SAFETY: zero is `PTHREAD_ONCE_INIT`.
    let call = move || (unsafe { pthread_once(control.0.get(), routine) }, RUNS.load(SeqCst));
    assert_eq!(on_fibers(2, move || join((0..6).map(|number| spawn_on(number % 2, call)))), [(0, 1); 6]);
}

#[test]
fn the_owner_of_a_stream_keeps_its_worker() {
    on_fibers(1, || {
        let neighbour = spawn(in_fiber);
        // SAFETY: the stream is open until the last call.
        unsafe {
            let stream = libc::tmpfile();
            flockfile(stream);
            thread::sleep(2 * MILLI);
            assert!(!neighbour.is_finished());
            funlockfile(stream);
            libc::fclose(stream);
        }
        assert!(neighbour.join().unwrap());
    });
}

#[test]
fn a_loop_of_tries_lets_the_holder_of_a_mutex_go_on() {
    let mutex = mutex(PTHREAD_MUTEX_NORMAL);
    on_fibers(1, move || {
        mutex.lock();
        let taker = spawn(move || (0..100_000).any(|_| mutex.call(libc::pthread_mutex_trylock) == 0));
        yield_now();
        mutex.unlock();
        assert!(taker.join().unwrap());
    });
}

#[test]
fn a_callback_of_the_dynamic_loader_keeps_its_worker() {
    extern "C" fn sleep(_: *mut libc::dl_phdr_info, _: usize, _: *mut libc::c_void) -> c_int {
        thread::sleep(2 * MILLI);
        1
    }
    on_fibers(1, || {
        let neighbour = spawn(|| ());
        // SAFETY: the callback uses none of its arguments.
        unsafe { libc::dl_iterate_phdr(Some(sleep), std::ptr::null_mut()) };
        assert!(!neighbour.is_finished() && fiber_runtime::hook::enabled());
    });
}

#[test]
fn a_simulation_hands_a_mutex_on_by_its_seed() {
    let order = |seed, kind| {
        let (mutex, total) = (mutex(kind), leak(AtomicU32::new(0)));
        let add = move || {
            mutex.lock();
            add_slowly(total);
            let place = total.load(SeqCst);
            mutex.unlock();
            place
        };
        simulation(seed).run(|| join((0..5).map(|_| spawn(add))))
    };
    for (seed, kind) in (0..30).zip(TYPES.into_iter().cycle()) {
        let mut places = order(seed, kind);
        assert_eq!(order(seed, kind), places);
        places.sort_unstable();
        assert_eq!(places, [1, 2, 3, 4, 5]);
    }
}

#[test]
fn a_simulation_reports_a_deadlock_of_mutexes() {
    let failure = crate::common::explorer(0..1).run(|| {
        let mutex = mutex(PTHREAD_MUTEX_RECURSIVE);
        mutex.lock();
        in_another_fiber(move || mutex.lock());
    });
    assert!(failure.unwrap_err().message.contains("pthread_mutex_lock"));
}
