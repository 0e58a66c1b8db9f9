//! The locks of `std::sync` make a fiber wait, not its worker.

mod condition;
mod environment;
mod simulated;
mod unwinding;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, Condvar, LazyLock, Mutex, Once, OnceLock, RwLock};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::{exact, on_fibers, runtime, wait_for};
use fiber_runtime::sim::SplitMix64;
use fiber_runtime::{JoinHandle, hook, spawn, spawn_local, spawn_on, time, yield_now};

const MILLI: Duration = Duration::from_millis(1);

fn join<T>(fibers: impl IntoIterator<Item = JoinHandle<T>>) -> Vec<T> {
    fibers.into_iter().map(|fiber| fiber.join().unwrap()).collect()
}

/// A fiber of this worker that holds `lock` until `release` is set.
fn holder(lock: &Arc<Mutex<u32>>, release: &Arc<AtomicBool>) -> JoinHandle<()> {
    let (lock, release) = (lock.clone(), release.clone());
    let holds = Arc::new(AtomicBool::new(false));
    let shared_flag = holds.clone();
    let fiber = spawn_local(move || {
        let mut guard = lock.lock().unwrap();
        shared_flag.store(true, Ordering::Relaxed);
        wait_for("the release", || release.load(Ordering::Relaxed));
        *guard += 1;
    });
    wait_for("the holder", || holds.load(Ordering::Relaxed));
    fiber
}

/// Runs a closure when it is dropped.
struct AtEnd<F: FnMut()>(F);

impl<F: FnMut()> Drop for AtEnd<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[test]
fn a_mutex_that_is_held_across_sleeps_excludes_the_fibers_of_one_worker() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new((0, false)));
        let fibers: Vec<_> = (0..50)
            .map(|_| {
                let lock = lock.clone();
                spawn(move || {
                    for _ in 0..4 {
                        let mut guard = lock.lock().unwrap();
                        assert!(!std::mem::replace(&mut guard.1, true), "another fiber is in there");
                        thread::sleep(Duration::from_micros(50));
                        guard.0 += 1;
                        guard.1 = false;
                    }
                })
            })
            .collect();
        join(fibers);
        assert_eq!(lock.lock().unwrap().0, 200);
    });
}

#[test]
fn a_mutex_is_shared_by_fibers_of_two_workers_and_plain_threads() {
    let lock = Arc::new(Mutex::new(0_u32));
    let inside = Arc::new(AtomicUsize::new(0));
    let add = {
        let (lock, inside) = (lock.clone(), inside.clone());
        move || {
            for round in 0..20 {
                let mut guard = lock.lock().unwrap();
                assert_eq!(inside.fetch_add(1, Ordering::Relaxed), 0);
                if round % 4 == 0 {
                    thread::sleep(Duration::from_micros(20));
                }
                *guard += 1;
                inside.fetch_sub(1, Ordering::Relaxed);
            }
        }
    };
    let threads: Vec<_> = (0..3).map(|_| thread::spawn(add.clone())).collect();
    on_fibers(2, move || {
        let fibers: Vec<_> = (0..40).map(|at| spawn_on(at % 2, add.clone())).collect();
        join(fibers);
    });
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert_eq!(*lock.lock().unwrap(), 43 * 20);
}

#[test]
fn a_mutex_that_is_held_while_a_fiber_receives_makes_others_wait_and_their_worker_run() {
    on_fibers(1, || {
        let (mut here, there) = UnixStream::pair().unwrap();
        let lock = Arc::new(Mutex::new(there));
        let ticks = Arc::new(AtomicUsize::new(0));
        let readers: Vec<_> = (0..2)
            .map(|_| {
                let lock = lock.clone();
                spawn(move || {
                    let mut byte = [0];
                    lock.lock().unwrap().read_exact(&mut byte).unwrap();
                    byte[0]
                })
            })
            .collect();
        let ticker = {
            let ticks = ticks.clone();
            spawn(move || {
                for _ in 0..10 {
                    thread::sleep(MILLI);
                    ticks.fetch_add(1, Ordering::Relaxed);
                }
            })
        };
        ticker.join().unwrap();
        assert_eq!(ticks.load(Ordering::Relaxed), 10);
        assert!(readers.iter().all(|reader| !reader.is_finished()));
        here.write_all(&[7, 8]).unwrap();
        assert_eq!(join(readers), [7, 8], "the lock goes to the first that came");
    });
}

#[test]
fn readers_share_a_lock_that_they_hold_across_sleeps_and_a_writer_excludes_them() {
    on_fibers(2, || {
        let lock = Arc::new(RwLock::new(0));
        let reading = Arc::new(AtomicUsize::new(0));
        let most = Arc::new(AtomicUsize::new(0));
        let fibers: Vec<_> = (0..40)
            .map(|at| {
                let (lock, reading, most) = (lock.clone(), reading.clone(), most.clone());
                spawn_on(at % 2, move || {
                    for _ in 0..5 {
                        if at % 8 == 0 {
                            let mut guard = lock.write().unwrap();
                            assert_eq!(reading.load(Ordering::Relaxed), 0, "a writer is alone");
                            thread::sleep(Duration::from_micros(100));
                            assert_eq!(reading.load(Ordering::Relaxed), 0, "a writer stays alone");
                            *guard += 1;
                        } else {
                            let guard = lock.read().unwrap();
                            let now = reading.fetch_add(1, Ordering::Relaxed) + 1;
                            most.fetch_max(now, Ordering::Relaxed);
                            let before = *guard;
                            thread::sleep(Duration::from_micros(100));
                            assert_eq!(*guard, before, "no writer runs meanwhile");
                            reading.fetch_sub(1, Ordering::Relaxed);
                        }
                    }
                })
            })
            .collect();
        join(fibers);
        assert_eq!(*lock.read().unwrap(), 25);
        assert!(most.load(Ordering::Relaxed) > 1, "readers share");
    });
}

#[test]
fn a_fiber_that_locks_again_immediately_does_not_keep_a_neighbour_from_the_lock() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(0_u32));
        let got = Arc::new(AtomicBool::new(false));
        let neighbour = {
            let (lock, got) = (lock.clone(), got.clone());
            spawn_local(move || {
                *lock.lock().unwrap() += 1;
                got.store(true, Ordering::Relaxed);
            })
        };
        let mut rounds = 0_u32;
        while !got.load(Ordering::Relaxed) {
            let guard = lock.lock().unwrap();
            yield_now();
            drop(guard);
            rounds += 1;
            assert!(rounds < 10_000, "the neighbour starves");
        }
        neighbour.join().unwrap();
    });
}

#[test]
fn threads_and_fibers_that_wait_for_one_lock_both_get_it() {
    let lock = Arc::new(Mutex::new(()));
    let stop = Arc::new(AtomicBool::new(false));
    let by_thread = Arc::new(AtomicUsize::new(0));
    let threads: Vec<_> = (0..2)
        .map(|_| {
            let (lock, stop, by_thread) = (lock.clone(), stop.clone(), by_thread.clone());
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let _guard = lock.lock().unwrap();
                    by_thread.fetch_add(1, Ordering::Relaxed);
                    thread::sleep(Duration::from_micros(200));
                }
            })
        })
        .collect();
    let counted = by_thread.clone();
    on_fibers(1, move || {
        let by_fiber = Arc::new(AtomicUsize::new(0));
        let fibers: Vec<_> = (0..4)
            .map(|_| {
                let (lock, stop, by_fiber) = (lock.clone(), stop.clone(), by_fiber.clone());
                spawn(move || {
                    while !stop.load(Ordering::Relaxed) {
                        let _guard = lock.lock().unwrap();
                        by_fiber.fetch_add(1, Ordering::Relaxed);
                        thread::sleep(Duration::from_micros(200));
                    }
                })
            })
            .collect();
        wait_for("both kinds to have had the lock", || {
            by_fiber.load(Ordering::Relaxed) >= 20 && counted.load(Ordering::Relaxed) >= 20
        });
        stop.store(true, Ordering::Relaxed);
        join(fibers);
    });
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert!(by_thread.load(Ordering::Relaxed) >= 20);
}

#[test]
fn whatever_is_made_once_is_made_once_while_its_maker_sleeps() {
    static LAZY: LazyLock<u32> = LazyLock::new(|| {
        thread::sleep(5 * MILLI);
        MADE.fetch_add(1, Ordering::Relaxed);
        7
    });
    static MADE: AtomicUsize = AtomicUsize::new(0);
    on_fibers(2, || {
        let once = Arc::new(Once::new());
        let cell = Arc::new(OnceLock::new());
        let count = Arc::new(AtomicUsize::new(0));
        let fibers: Vec<_> = (0..20)
            .map(|at| {
                let (once, cell, count) = (once.clone(), cell.clone(), count.clone());
                spawn_on(at % 2, move || {
                    let count = || {
                        thread::sleep(2 * MILLI);
                        count.fetch_add(1, Ordering::Relaxed)
                    };
                    once.call_once(|| {
                        count();
                    });
                    let number = *cell.get_or_init(&count);
                    assert!(once.is_completed());
                    (number, *LAZY)
                })
            })
            .collect();
        assert!(join(fibers).iter().all(|made| *made == (1, 7)));
        assert_eq!((count.load(Ordering::Relaxed), MADE.load(Ordering::Relaxed)), (2, 1));
    });
}

#[test]
fn a_barrier_lets_all_its_fibers_pass_together() {
    on_fibers(2, || {
        let barrier = Arc::new(Barrier::new(30));
        let before = Arc::new(AtomicUsize::new(0));
        let fibers: Vec<_> = (0..30)
            .map(|at| {
                let (barrier, before) = (barrier.clone(), before.clone());
                spawn_on(at % 2, move || {
                    before.fetch_add(1, Ordering::Relaxed);
                    let leads = barrier.wait().is_leader();
                    assert_eq!(before.load(Ordering::Relaxed), 30);
                    leads
                })
            })
            .collect();
        assert_eq!(join(fibers).into_iter().filter(|leads| *leads).count(), 1);
    });
}

/// Fibers of two workers and plain threads at locks that are held across waits, for `duration`.
fn storm(duration: Duration) {
    const LOCKS: usize = 7;
    let state: Arc<Vec<(Mutex<[u64; 2]>, Condvar)>> =
        Arc::new((0..LOCKS).map(|_| (Mutex::new([0; 2]), Condvar::new())).collect());
    let stop = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicUsize::new(0));
    let work = {
        let served = served.clone();
        let (state, stop) = (state.clone(), stop.clone());
        move |me: usize, may_sleep: bool| {
            let mut random = SplitMix64::new(me as u64);
            let mut done = 0_u64;
            while !stop.load(Ordering::Relaxed) {
                let choice = random.next() >> 33;
                let (lock, changed) = &state[choice as usize % LOCKS];
                let mut guard = lock.lock().unwrap();
                guard[0] += 1;
                match choice / 7 % 8 {
                    0 if may_sleep => thread::sleep(Duration::from_micros(choice % 90)),
                    1 => thread::yield_now(),
                    2 => changed.notify_one(),
                    3 => changed.notify_all(),
                    4 => guard = changed.wait_timeout(guard, Duration::from_micros(choice % 300)).unwrap().0,
                    _ => {}
                }
                guard[1] += 1;
                drop(guard);
                done += 1;
                if done == 1 {
                    served.fetch_add(1, Ordering::Relaxed);
                }
            }
            done
        }
    };
    let threads: Vec<_> = (0..3)
        .map(|at| {
            let work = work.clone();
            thread::spawn(move || work(at, true))
        })
        .collect();
    let total = on_fibers(2, move || {
        let fibers: Vec<_> = (0..100)
            .map(|at| {
                let work = work.clone();
                spawn_on(at % 2, move || work(at + 100, true))
            })
            .collect();
        time::sleep(duration);
        wait_for("a turn of each fiber and thread", || served.load(Ordering::Relaxed) == 103);
        stop.store(true, Ordering::Relaxed);
        let done = join(fibers);
        assert!(done.iter().all(|done| *done > 0), "all get on: {done:?}");
        done.iter().sum::<u64>()
    });
    let by_threads: u64 = threads.into_iter().map(|thread| thread.join().unwrap()).sum();
    assert!(by_threads > 0);
    let sums = state
        .iter()
        .map(|(lock, _)| *lock.lock().unwrap())
        .fold([0; 2], |sum, one| [sum[0] + one[0], sum[1] + one[1]]);
    assert_eq!(sums, [total + by_threads; 2]);
}

#[test]
fn no_wake_is_lost_under_stress() {
    storm(Duration::from_secs(1));
}

/// A lock that is held across a wait, by fibers of one worker: with hooks or without, in a process
/// of its own.
#[test]
fn the_same_program_hangs_without_the_hooks() {
    const CHILD: &str = "HOOK_STD_SYNC_CHILD";
    const NAME: &str = "the_same_program_hangs_without_the_hooks";

    fn program(hooks: bool) {
        let runtime = runtime(2);
        let lock = Arc::new(Mutex::new(0));
        let add = |lock: Arc<Mutex<u32>>| {
            move || {
                let mut sum = lock.lock().unwrap();
                time::sleep(MILLI);
                *sum += 1;
            }
        };
        let fibers: Vec<_> = (0..10)
            .map(|_| {
                let add = add(lock.clone());
                runtime.spawn(move || if hooks { add() } else { hook::disabled(add) })
            })
            .collect();
        join(fibers);
        assert_eq!(*lock.lock().unwrap(), 10);
    }
    if let Ok(mode) = std::env::var(CHILD) {
        return program(mode == "hooks");
    }
    let ends_within = |mode: &str, limit: Duration| {
        let mut command = std::process::Command::new(std::env::current_exe().unwrap());
        command
            .args(["--exact", &exact(module_path!(), NAME)])
            .env(CHILD, mode)
            .stdout(std::process::Stdio::null());
        let mut child = command.spawn().unwrap();
        let end = Instant::now() + limit;
        while Instant::now() < end {
            if let Some(status) = child.try_wait().unwrap() {
                assert!(status.success(), "{mode}: {status}");
                return true;
            }
            thread::sleep(5 * MILLI);
        }
        child.kill().unwrap();
        child.wait().unwrap();
        false
    };
    assert!(ends_within("hooks", crate::common::TIMEOUT), "it ends with hooks");
    assert!(!ends_within("no hooks", Duration::from_secs(3)), "it hangs without them");
}
