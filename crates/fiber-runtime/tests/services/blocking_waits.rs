//! Waits that cannot make a fiber wait are recognised, block the worker, and are reported once with
//! what to use instead.
//!
//! A process keeps only the first report of each kind. So no test in another file of this program
//! may cause one.

use std::io::{BufRead, BufReader};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::child::{child, is_child};
use crate::common::{on_fibers, runtime, wait_for};
use fiber_runtime::diagnostics::{BlockingKind, BlockingWait, blocking_waits};
use fiber_runtime::{FiberBuilder, Handle, hook, spawn_local, yield_now};

const MILLI: Duration = Duration::from_millis(1);

/// Runs `body`, which waits for a thread, in a simulated fiber of this name, where all waits for
/// threads outside block the thread; asserts that the wait is counted, and gives the report.
fn report_of(
    kind: BlockingKind,
    name: &'static str,
    body: impl Fn() + Copy + Send + 'static,
) -> BlockingWait {
    crate::common::simulation(1).real_std().run(move || {
        let (before, began) = (counted(), Instant::now());
        // On a busy machine the thread may be faster than the fiber, which then does not wait.
        while counted() == before {
            assert!(began.elapsed() < crate::common::TIMEOUT, "'{name}' never waits");
            FiberBuilder::new().name(name).spawn_local(body).join().unwrap();
        }
    });
    find_report(kind)
}

fn counted() -> u64 {
    Handle::current().metrics().total().blocking_waits
}

fn find_report(kind: BlockingKind) -> BlockingWait {
    let find = || blocking_waits().into_iter().find(|wait| wait.kind == kind);
    wait_for("the report", || find().is_some());
    find().unwrap()
}

/// Runs `body`, which waits for a thread for ten milliseconds, in a fiber of this name beside a
/// fiber that is always ready; asserts that the latter does not run meanwhile, that the wait is
/// counted, and gives the report.
fn report_beside_a_neighbour(
    kind: BlockingKind,
    name: &'static str,
    body: impl FnOnce() + Send + 'static,
) -> BlockingWait {
    on_fibers(1, move || {
        let before = counted();
        let stop = Arc::new(AtomicBool::new(false));
        let neighbour = {
            let stop = stop.clone();
            spawn_local(move || {
                let (mut last, mut longest) = (Instant::now(), Duration::ZERO);
                while !stop.load(Ordering::Relaxed) {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                    yield_now();
                }
                longest
            })
        };
        yield_now();
        FiberBuilder::new().name(name).spawn_local(body).join().unwrap();
        assert!(counted() > before);
        stop.store(true, Ordering::Relaxed);
        let longest = neighbour.join().unwrap();
        assert!(longest > 3 * MILLI, "the neighbour ran all the time, but for {longest:?}");
    });
    find_report(kind)
}

/// Runs `body` on another thread, ten milliseconds after this one has begun to wait.
fn soon<T: Send + 'static>(body: impl FnOnce() -> T + Send + 'static) -> thread::JoinHandle<T> {
    let until_asleep = crate::common::sleep_of_this_thread();
    thread::spawn(move || {
        until_asleep();
        thread::sleep(10 * MILLI);
        body()
    })
}

#[test]
fn thread_park_is_reported_with_its_fiber_and_its_stack() {
    fn waits_by_thread_park() {
        let done = Arc::new(AtomicBool::new(false));
        let thread = {
            let (done, parked) = (done.clone(), thread::current());
            soon(move || {
                done.store(true, Ordering::Relaxed);
                parked.unpark();
            })
        };
        while !done.load(Ordering::Relaxed) {
            thread::park();
        }
        thread.join().unwrap();
    }
    let wait = report_of(BlockingKind::ThreadPark, "parker", waits_by_thread_park);
    assert_eq!((wait.name.as_deref(), wait.worker), (Some("parker"), 0));
    let text = wait.to_string();
    assert!(text.contains("'parker'") && text.contains("use fiber_runtime::park"), "{text}");
    assert!(text.contains("waits_by_thread_park"), "{text}");
}

#[test]
fn a_channel_of_std_is_reported() {
    let wait = report_of(BlockingKind::StdChannel, "std channel", || {
        let (sender, receiver) = std::sync::mpsc::channel();
        let thread = soon(move || sender.send(7).unwrap());
        assert_eq!(receiver.recv().unwrap(), 7);
        thread.join().unwrap();
    });
    assert_eq!(wait.name.as_deref(), Some("std channel"));
    assert_eq!(wait.kind.instead(), "fiber_runtime::sync::channel");
}

#[test]
fn a_channel_of_crossbeam_is_reported() {
    let wait = report_of(BlockingKind::CrossbeamChannel, "crossbeam", || {
        let (sender, receiver) = crossbeam_channel::bounded(1);
        let thread = soon(move || sender.send(7).unwrap());
        assert_eq!(receiver.recv().unwrap(), 7);
        thread.join().unwrap();
    });
    assert_eq!(wait.name.as_deref(), Some("crossbeam"));
    assert_eq!(wait.kind.instead(), "fiber_runtime::sync::channel");
}

#[test]
fn the_end_of_a_scope_of_threads_is_reported() {
    let wait = report_of(BlockingKind::ThreadScope, "scope", || {
        let mut number = 0;
        thread::scope(|scope| {
            scope.spawn(|| {
                thread::sleep(10 * MILLI);
                number = 7;
            });
        });
        assert_eq!(number, 7);
    });
    assert_eq!(wait.name.as_deref(), Some("scope"));
    assert_eq!(wait.kind.instead(), "fiber_runtime::scope");
}

#[test]
fn a_lock_of_parking_lot_is_reported_and_works() {
    let wait = report_of(BlockingKind::ParkingLot, "parking lot", || {
        let lock = Arc::new(parking_lot::Mutex::new(0));
        let held = Arc::new(AtomicBool::new(false));
        let thread = {
            let (lock, held) = (lock.clone(), held.clone());
            thread::spawn(move || {
                let mut guard = lock.lock();
                held.store(true, Ordering::Relaxed);
                thread::sleep(10 * MILLI);
                *guard = 7;
            })
        };
        while !held.load(Ordering::Relaxed) {
            std::hint::spin_loop();
        }
        assert_eq!(*lock.lock(), 7);
        thread.join().unwrap();
    });
    assert_eq!(wait.name.as_deref(), Some("parking lot"));
    assert!(wait.kind.instead().contains("std::sync"));
}

#[test]
fn another_futex_is_reported_as_such() {
    let wait = report_beside_a_neighbour(BlockingKind::Futex, "futex", || {
        let word = Arc::new(AtomicU32::new(0));
        let thread = {
            let word = word.clone();
            soon(move || {
                word.store(1, Ordering::SeqCst);
                // SAFETY: a wake touches no memory.
                unsafe {
                    libc::syscall(libc::SYS_futex, &*word, libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG, 1)
                };
            })
        };
        while word.load(Ordering::SeqCst) == 0 {
            wait_for_one_bit(&word, None);
        }
        thread.join().unwrap();
    });
    assert_eq!(wait.name.as_deref(), Some("futex"));
}

#[test]
fn a_kind_is_reported_once_and_counted_each_time() {
    let wait = || {
        let (sender, receiver) = std::sync::mpsc::channel::<()>();
        let thread = soon(move || drop(sender));
        assert!(receiver.recv().is_err());
        thread.join().unwrap();
    };
    for _ in 0..3 {
        report_of(BlockingKind::StdChannel, "std channel", wait);
    }
    let of_kind =
        || blocking_waits().into_iter().filter(|wait| wait.kind == BlockingKind::StdChannel).count();
    wait_for("the report", || of_kind() > 0);
    thread::sleep(20 * MILLI);
    assert_eq!(of_kind(), 1);
}

#[test]
fn waits_with_the_hooks_off_are_not_reported() {
    let runtime = runtime(1);
    let wait = || {
        let (sender, receiver) = std::sync::mpsc::channel::<()>();
        let thread = soon(move || drop(sender));
        assert!(hook::disabled(|| receiver.recv()).is_err());
        thread.join().unwrap();
    };
    runtime.spawn(wait).join().unwrap();
    assert_eq!(runtime.metrics().total().blocking_waits, 0);
}

#[test]
fn a_read_write_lock_whose_word_is_that_of_a_parked_thread_parks_the_fiber() {
    // If a lock is held for writing while readers and writers wait, its word is all ones. That is
    // the same value that `park` waits for.
    on_fibers(1, || {
        let lock = Arc::new(std::sync::RwLock::new(0));
        let guard = lock.write().unwrap();
        let writer = {
            let lock = lock.clone();
            spawn_local(move || *lock.write().unwrap() += 1)
        };
        yield_now();
        let readers: Vec<_> = (0..3)
            .map(|_| {
                let lock = lock.clone();
                spawn_local(move || *lock.read().unwrap())
            })
            .collect();
        yield_now();
        fiber_runtime::time::sleep(5 * MILLI);
        drop(guard);
        writer.join().unwrap();
        for reader in readers {
            assert!(reader.join().unwrap() <= 1);
        }
        let waits = Handle::current().metrics().total().blocking_waits;
        assert_eq!(waits, 0, "no wait for a lock is taken for a parked thread");
    });
}

/// Waits only for wakes that name a certain bit, which the hooks leave to the kernel.
fn wait_for_one_bit(word: &AtomicU32, deadline: Option<&libc::timespec>) {
    let op = libc::FUTEX_WAIT_BITSET | libc::FUTEX_PRIVATE_FLAG;
    let deadline = deadline.map_or(std::ptr::null(), std::ptr::from_ref);
    // SAFETY: the word and the deadline live through the call.
    unsafe { libc::syscall(libc::SYS_futex, word, op, 0, deadline, 0_usize, 1) };
}

/// Makes a wait in the kernel whose deadline has passed.
fn wait_in_the_kernel() {
    wait_for_one_bit(&AtomicU32::new(0), Some(&libc::timespec { tv_sec: 0, tv_nsec: 0 }));
}

/// Runs the calling test in a process of its own, which waits to be killed, and returns the first
/// line of this crate on its standard error.
fn message_of_child() -> String {
    let mut child = child().stderr(std::process::Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let message = lines.find(|line| line.starts_with("fiber-runtime: "));
    child.kill().unwrap();
    child.wait().unwrap();
    message.expect("the child writes a message")
}

#[test]
fn a_program_without_a_subscriber_is_warned_once_on_standard_error() {
    if is_child() {
        let runtime = runtime(1);
        for _ in 0..3 {
            runtime.spawn(wait_in_the_kernel).join().unwrap();
        }
        wait_for("the report", || !blocking_waits().is_empty());
        return;
    }
    let output = child().output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let lines: Vec<_> = errors.lines().filter(|line| line.starts_with("fiber-runtime: ")).collect();
    assert_eq!(lines.len(), 1, "{errors}");
    assert!(lines[0].contains("a futex") && lines[0].contains("fiber_runtime::offload"), "{errors}");
}

#[cfg(target_arch = "x86_64")]
#[test]
fn two_fibers_in_the_initialiser_of_a_thread_local_are_reported_before_it_is_dropped() {
    static ENTERED: AtomicU32 = AtomicU32::new(0);
    thread_local! {
        static WAITS: String = {
            ENTERED.fetch_add(1, Ordering::Relaxed);
            thread::sleep(10 * MILLI);
            while ENTERED.load(Ordering::Relaxed) < 2 {
                thread::sleep(MILLI);
            }
            String::from("made")
        };
        static DOES_NOT_WAIT: String = String::from("made");
    }

    if is_child() {
        // Only the first report is made, so a false one would take the place of the true one.
        make_thread_locals_beside_their_addresses();
        let initialise = || {
            DOES_NOT_WAIT.with(|_| yield_now());
            // The value is not borrowed across a wait, so no harm is done.
            WAITS.with(String::len)
        };
        let runtime = runtime(1);
        let fibers = [runtime.spawn(initialise), runtime.spawn(initialise)];
        fibers.into_iter().for_each(|fiber| assert_eq!(fiber.join().unwrap(), 4));
        thread::sleep(crate::common::TIMEOUT);
        return;
    }
    let message = message_of_child();
    assert!(message.contains("thread-local") && message.contains("fiber_runtime::no_yield"), "{message}");
    assert!(message.contains("'test'"), "{message}");
}

/// A fiber makes two thread-locals, while its neighbour has their addresses without using them.
#[cfg(target_arch = "x86_64")]
fn make_thread_locals_beside_their_addresses() {
    thread_local! {
        static BASE: u8 = const { 0 };
        static CONSTANT: String = const { String::new() };
        static LAZY: String = String::from("made");
    }
    fn address<T>(key: &'static thread::LocalKey<T>) -> usize {
        key.with(|value| std::ptr::from_ref(value).addr())
    }

    // Thread-locals are as far apart in each thread.
    let offsets = [address(&CONSTANT), address(&LAZY)].map(|it| it.wrapping_sub(address(&BASE)));
    let runtime = crate::common::start(fiber_runtime::Runtime::builder().workers(1).name("false")).unwrap();
    let neighbour = runtime.spawn(move || {
        let addresses = std::hint::black_box(offsets.map(|offset| address(&BASE).wrapping_add(offset)));
        let made = spawn_local(|| [address(&CONSTANT), address(&LAZY)]).join().unwrap();
        assert_eq!(&made, std::hint::black_box(&addresses));
    });
    neighbour.join().unwrap();
}
