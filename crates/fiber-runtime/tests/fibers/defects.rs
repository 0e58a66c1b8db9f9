//! Defects of monsoon that this runtime must not have. Times are scaled down to seconds.

use std::io::{Read, Write};
#[cfg(feature = "hook")]
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::child::{alone, child, is_child};
use crate::common::{TIMEOUT, on_fibers, on_fibers_with_progress, runtime, wait_for};
use fiber_runtime::io_manager::Event;
use fiber_runtime::sync::{Mutex, Spin, WaitGroup};
use fiber_runtime::{IoManager, JoinError, Runtime, net, park, spawn, spawn_local, time, yield_now};

#[cfg(feature = "hook")]
/// Echoes `connections` connections of `listener`, each on a fiber.
fn echo(listener: &TcpListener, connections: usize) {
    let fibers: Vec<_> = (0..connections)
        .map(|_| {
            let (mut stream, _) = listener.accept().unwrap();
            spawn(move || {
                let mut buffer = [0; 64];
                while let Ok(count @ 1..) = stream.read(&mut buffer) {
                    stream.write_all(&buffer[..count]).unwrap();
                }
            })
        })
        .collect();
    fibers.into_iter().for_each(|fiber| fiber.join().unwrap());
}

#[test]
fn wake_before_park_is_not_lost() {
    // Fibers of four workers pass a turn round; each wake races with the park of the next. A lost
    // wake stops the turn.
    let turn = Arc::new(AtomicUsize::new(0));
    let watched = Arc::clone(&turn);
    let turns = move || watched.load(Ordering::Relaxed);
    on_fibers_with_progress(4, turns, move || {
        const PLAYERS: usize = 4;
        const TURNS: usize = 20_000;
        let seats: Arc<Spin<Vec<fiber_runtime::Fiber>>> = Arc::default();
        let players: Vec<_> = (0..PLAYERS)
            .map(|seat| {
                let (turn, seats) = (Arc::clone(&turn), Arc::clone(&seats));
                fiber_runtime::spawn_on(seat, move || {
                    // The fiber parks until all fibers have started.
                    park();
                    let next = seats.lock(|seats| seats[(seat + 1) % PLAYERS].clone());
                    loop {
                        let now = turn.load(Ordering::Acquire);
                        if now >= TURNS {
                            return next.unpark();
                        }
                        if now % PLAYERS == seat {
                            turn.store(now + 1, Ordering::Release);
                            next.unpark();
                        } else {
                            park();
                        }
                    }
                })
            })
            .collect();
        for player in &players {
            seats.lock(|seats| seats.push(player.fiber().clone()));
        }
        players.iter().for_each(|player| player.fiber().unpark());
        for player in players {
            assert!(player.join().is_ok(), "failed at turn {}", turn.load(Ordering::Relaxed));
        }
        assert_eq!(turn.load(Ordering::Relaxed), TURNS);
    });
}

#[cfg(feature = "hook")]
#[test]
fn four_workers_echo_over_64_connections() {
    on_fibers(4, || {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = spawn(move || echo(&listener, 64));
        let clients: Vec<_> = (0..64_u64)
            .map(|number| {
                spawn(move || {
                    let mut stream = TcpStream::connect(address).unwrap();
                    for round in 0..200_u64 {
                        let word = (number << 32 | round).to_le_bytes();
                        stream.write_all(&word).unwrap();
                        let mut back = [0; 8];
                        stream.read_exact(&mut back).unwrap();
                        assert_eq!(back, word);
                    }
                })
            })
            .collect();
        clients.into_iter().for_each(|client| client.join().unwrap());
        server.join().unwrap();
    });
}

#[cfg(feature = "hook")]
#[test]
fn blocking_calls_work_in_a_plain_runtime() {
    // The hooks of monsoon need an IOManager and use a null pointer without one.
    on_fibers(2, || {
        thread::sleep(Duration::from_millis(2));
        let (mut one, mut other) = UnixStream::pair().unwrap();
        let reader = spawn(move || {
            one.read_exact(&mut [0; 3]).unwrap();
            one
        });
        yield_now();
        other.write_all(b"abc").unwrap();
        reader.join().unwrap();
    });
}

#[test]
fn hooks_are_off_after_the_runtime_has_ended() {
    let runtime = crate::common::start(Runtime::builder().workers(1).use_caller(true)).unwrap();
    assert!(runtime.block_on(|| fiber_runtime::hook::enabled() || cfg!(not(feature = "hook"))));
    assert!(!fiber_runtime::hook::enabled());
    let _ = runtime.stop(TIMEOUT);
    let start = Instant::now();
    thread::sleep(Duration::from_millis(10));
    assert!(start.elapsed() >= Duration::from_millis(10));
    let (mut one, mut other) = UnixStream::pair().unwrap();
    other.write_all(b"x").unwrap();
    one.read_exact(&mut [0]).unwrap();
}

#[test]
fn stop_does_not_wait_for_a_timer_of_each_worker() {
    let runtime = runtime(16);
    // monsoon's workers notice a stop at their next timer. These have none for an hour.
    for worker in 0..16 {
        runtime.spawn_on(worker, || time::sleep(Duration::from_secs(3600))).detach();
    }
    let stop = std::thread::spawn(|| runtime.stop(Duration::from_millis(10)));
    crate::common::wait_for("the stop", || stop.is_finished());
    let report = stop.join().unwrap();
    assert!(report.leftover.is_empty(), "{report}");
}

/// The resident bytes of this process without its code, which the kernel loads and drops at will.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let (_, rest) = status.split_once("RssAnon:").unwrap();
    rest.split_whitespace().next().unwrap().parse::<usize>().unwrap() * 1024
}

#[test]
fn memory_is_flat_over_many_spawns() {
    // Alone in its process, where no other test's memory counts.
    if !alone() {
        return;
    }
    on_fibers(2, || {
        let spawn_and_join = |count: usize| {
            for _ in 0..count / 100 {
                let fibers: Vec<_> = (0..100).map(|number| spawn(move || number)).collect();
                fibers.into_iter().enumerate().for_each(|(at, fiber)| assert_eq!(fiber.join().unwrap(), at));
            }
        };
        spawn_and_join(50_000);
        let before = resident();
        spawn_and_join(200_000);
        let grown = resident().saturating_sub(before);
        // 64 bytes for each would be 12 MB.
        assert!(grown < 6 << 20, "200,000 fibers left {grown} bytes behind");
    });
}

/// Processor time of the calling thread in its own code and in the kernel.
fn thread_times() -> (Duration, Duration) {
    // SAFETY: an all-zero `rusage` is a value of its type, and the call writes only there.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        assert_eq!(libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage), 0);
        usage
    };
    let duration = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
    (duration(usage.ru_utime), duration(usage.ru_stime))
}

#[test]
fn a_switch_makes_no_system_call() {
    on_fibers(1, || {
        const YIELDS: u32 = 200_000;
        // The kernel samples both times at its ticks, and a ratio needs hundreds of samples.
        let (user, system) = loop {
            let other = spawn_local(|| (0..YIELDS).for_each(|_| yield_now()));
            (0..YIELDS).for_each(|_| yield_now());
            other.join().unwrap();
            let (user, system) = thread_times();
            if user + system >= Duration::from_secs(1) {
                break (user, system);
            }
        };
        // With a call in each switch, the kernel has more than half.
        assert!(system < (user + system) / 4, "{user:?} in fibers, {system:?} in the kernel");
    });
}

#[test]
fn an_overflow_is_a_clean_end_with_the_fibers_name() {
    #[allow(unconditional_recursion, reason = "the point of it")]
    fn deeper(depth: u64) -> u64 {
        let frame = std::hint::black_box([depth; 64]);
        deeper(frame[7] + 1) + frame[3]
    }

    if is_child() {
        on_fibers(1, || {
            let digger = fiber_runtime::FiberBuilder::new().name("digger").spawn(|| deeper(0));
            drop(digger.join());
        });
        return;
    }
    let output = child().env("RUST_BACKTRACE", "0").output().unwrap();
    assert!(!output.status.success());
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("digger"), "the report does not name the fiber: {errors}");
}

#[test]
fn a_panic_is_contained_and_reported_at_join() {
    on_fibers(1, || {
        let failing = spawn(|| -> u32 { std::panic::panic_any(String::from("on purpose")) });
        let other = spawn(|| 7);
        let error = failing.join().unwrap_err();
        assert!(matches!(error, JoinError::Panicked(_)));
        assert_eq!(error.message(), Some("on purpose"));
        assert_eq!(other.join().unwrap(), 7, "the worker goes on");
    });
}

#[test]
fn an_unfinished_fiber_is_unwound_not_asserted() {
    struct Dropped(Arc<AtomicBool>);

    impl Drop for Dropped {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    let dropped = Arc::new(AtomicBool::new(false));
    let runtime = runtime(2);
    let local = Dropped(Arc::clone(&dropped));
    let started = WaitGroup::new();
    let token = started.enter();
    drop(runtime.spawn(move || {
        let _local = local;
        drop(token);
        loop {
            park();
        }
    }));
    started.wait();
    let report = runtime.stop(Duration::from_millis(5));
    assert_eq!(report.cancelled, 1, "{report}");
    assert!(report.leftover.is_empty(), "{report}");
    assert!(dropped.load(Ordering::SeqCst), "its destructors ran");
}

#[test]
fn events_of_many_descriptors_added_by_many_threads_all_fire() {
    let manager = IoManager::from(crate::common::runtime(2));
    let fired = Arc::new(AtomicUsize::new(0));
    let pairs: Vec<_> = (0..200).map(|_| UnixStream::pair().unwrap()).collect();
    // High and low numbers side by side, so that a table by number grows while others use it.
    thread::scope(|scope| {
        for chunk in pairs.chunks(50) {
            let (manager, fired) = (manager.handle(), Arc::clone(&fired));
            scope.spawn(move || {
                for (one, other) in chunk.iter().rev() {
                    let fired = Arc::clone(&fired);
                    let count = move || {
                        fired.fetch_add(1, Ordering::SeqCst);
                    };
                    manager.add_event(one.as_raw_fd(), Event::Read, count).unwrap();
                    (&*other).write_all(b"x").unwrap();
                }
            });
        }
    });
    wait_for("200 events", || fired.load(Ordering::SeqCst) == 200);
    assert!(manager.stop(TIMEOUT).is_clean());
}

#[test]
fn a_large_descriptor_number_is_a_number_like_any_other() {
    let manager = IoManager::from(crate::common::runtime(1));
    let (one, mut other) = UnixStream::pair().unwrap();
    // SAFETY: the descriptor is duplicated to a number that the call finds free, and owned by no
    // other code.
    let high = unsafe { OwnedFd::from_raw_fd(libc::fcntl(one.as_raw_fd(), libc::F_DUPFD_CLOEXEC, 900)) };
    assert!(high.as_raw_fd() >= 900);
    let fired = Arc::new(AtomicBool::new(false));
    let fire = Arc::clone(&fired);
    manager.add_event(high.as_raw_fd(), Event::Read, move || fire.store(true, Ordering::SeqCst)).unwrap();
    let twice = manager.add_event(high.as_raw_fd(), Event::Read, || {}).unwrap_err();
    assert!(twice.to_string().contains(&high.as_raw_fd().to_string()), "{twice}");
    other.write_all(b"x").unwrap();
    wait_for("the event", || fired.load(Ordering::SeqCst));
    let negative = manager.add_event(-1, Event::Read, || {}).unwrap_err();
    assert_eq!(negative.kind(), std::io::ErrorKind::InvalidInput);
}

#[cfg(feature = "hook")]
#[test]
fn close_wakes_waiters_and_a_reused_number_works() {
    // In a process of its own, where no other test takes the number.
    if !alone() {
        return;
    }
    on_fibers(2, || {
        for round in 0..50 {
            let (one, _other) = UnixStream::pair().unwrap();
            let fd = one.as_raw_fd();
            // Two waiters, on two workers. Each says how often its worker has slept before: when it
            // has slept again, the waiter is parked.
            let slept = |worker: usize| fiber_runtime::Handle::current().metrics().workers[worker].sleeps;
            let before: [Arc<Spin<Option<u64>>>; 2] = Default::default();
            let waiters: Vec<_> = (0..2)
                .map(|worker| {
                    let before = Arc::clone(&before[worker]);
                    fiber_runtime::spawn_on(worker, move || {
                        before.lock(|before| *before = Some(slept(worker)));
                        let mut byte = [0_u8];
                        // SAFETY: the buffer is valid for its length; closing the descriptor
                        // meanwhile is the purpose of the test.
                        let count = unsafe { libc::recv(fd, byte.as_mut_ptr().cast(), 1, 0) };
                        (count, std::io::Error::last_os_error().raw_os_error())
                    })
                })
                .collect();
            for (worker, before) in before.iter().enumerate() {
                wait_for("a parked waiter", || {
                    before.lock(|before| *before).is_some_and(|before| slept(worker) > before)
                });
            }
            drop(one);
            for waiter in waiters {
                let Ok(outcome) = waiter.join_timeout(TIMEOUT) else { panic!("round {round}: not woken") };
                assert_eq!(outcome.unwrap(), (-1, Some(libc::ECANCELED)));
            }
            // The same number, another file: it must be registered anew on both workers.
            // The kernel gives the lowest that is free, and the monitor may have a file open just
            // now.
            let (mut lower, began) = (Vec::new(), Instant::now());
            let (mut again, mut peer) = loop {
                let pair = UnixStream::pair().unwrap();
                if pair.0.as_raw_fd() == fd {
                    break pair;
                }
                if pair.1.as_raw_fd() == fd {
                    break (pair.1, pair.0);
                }
                assert!(began.elapsed() < TIMEOUT, "number {fd} is never given again");
                if pair.0.as_raw_fd() < fd {
                    lower.push(pair);
                }
                time::sleep(Duration::from_micros(100));
            };
            let reader = fiber_runtime::spawn_on(round % 2, move || again.read_exact(&mut [0; 2]).unwrap());
            time::sleep(Duration::from_millis(1));
            peer.write_all(b"ok").unwrap();
            assert!(
                matches!(reader.join_timeout(TIMEOUT), Ok(Ok(()))),
                "round {round}: the new file is not heard"
            );
        }
    });
}

#[cfg(feature = "hook")]
#[test]
fn sockets_made_on_a_plain_thread_do_not_block_the_worker() {
    let (mut one, mut other) = UnixStream::pair().unwrap();
    on_fibers(1, move || {
        let reader = spawn_local(move || one.read_exact(&mut [0; 1]).unwrap());
        yield_now();
        // If the read held the worker, this would never run.
        other.write_all(b"x").unwrap();
        reader.join().unwrap();
    });
}

#[cfg(feature = "hook")]
#[test]
fn a_timeout_is_one_deadline_for_the_call() {
    // A call that needs many waits: bytes trickle in, each one well within the timeout.
    on_fibers(1, || {
        let (one, mut other) = UnixStream::pair().unwrap();
        one.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        // On a busy machine the time may be over before the other fiber has run.
        other.write_all(b"x").unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let trickle = {
            let stop = Arc::clone(&stop);
            spawn_local(move || {
                while !stop.load(Ordering::Relaxed) {
                    other.write_all(b"x").unwrap();
                    time::sleep(Duration::from_millis(10));
                }
            })
        };
        let mut buffer = [0_u8; 4096];
        let start = Instant::now();
        // SAFETY: the buffer is valid for its length.
        let count = unsafe {
            libc::recv(one.as_raw_fd(), buffer.as_mut_ptr().cast(), buffer.len(), libc::MSG_WAITALL)
        };
        let took = start.elapsed();
        stop.store(true, Ordering::Relaxed);
        trickle.join().unwrap();
        assert!((1..4096).contains(&count), "{count} bytes");
        assert!(took >= Duration::from_millis(100), "{took:?}");
    });
}

#[test]
fn long_timers_do_not_overflow() {
    const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);
    let manager = IoManager::from(crate::common::runtime(1));
    let early = Arc::new(AtomicUsize::new(0));
    for delay in [MONTH, 1_000 * MONTH, Duration::MAX] {
        let early = Arc::clone(&early);
        manager.add_timer(delay, true, move || {
            early.fetch_add(1, Ordering::SeqCst);
        });
    }
    let sleeper = manager.runtime().spawn(|| time::sleep(MONTH));
    #[cfg(feature = "hook")]
    let hooked = manager.runtime().spawn(|| {
        thread::sleep(MONTH);
        yield_now();
    });
    // A short timer beside them ends, and they are still waiting.
    manager.runtime().block_on(|| time::sleep(Duration::from_millis(30)));
    assert_eq!(early.load(Ordering::SeqCst), 0);
    assert!(!sleeper.is_finished());
    #[cfg(feature = "hook")]
    {
        assert!(!hooked.is_finished());
        hooked.cancel();
        assert!(hooked.join().is_err());
    }
    sleeper.cancel();
    assert!(sleeper.join().is_err());
    // The long sleep of a simulation does end.
    let slept = crate::common::simulation(1).run(|| {
        let start = time::now();
        time::sleep(MONTH);
        time::now() - start
    });
    assert!(slept >= MONTH);
}

#[test]
fn the_runtime_prints_nothing() {
    if is_child() {
        let manager = IoManager::from(crate::common::runtime(2));
        let (one, mut other) = UnixStream::pair().unwrap();
        manager.add_event(one.as_raw_fd(), Event::Read, || {}).unwrap();
        manager.add_timer(Duration::from_millis(1), false, || {});
        manager.schedule(|| time::sleep(Duration::from_millis(1)));
        other.write_all(b"x").unwrap();
        assert!(manager.stop(TIMEOUT).is_clean());
        return;
    }
    let output = child().env("RUST_BACKTRACE", "0").output().unwrap();
    assert!(output.status.success());
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    // The child's test harness prints some lines of its own.
    let harness =
        |line: &&str| !(line.is_empty() || line.starts_with("running 1 test") || line.starts_with("test "));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let printed: Vec<_> = text.lines().filter(harness).collect();
    assert!(printed.is_empty(), "{printed:?}");
}

#[test]
fn a_pinned_task_does_not_keep_other_workers_awake() {
    let runtime = runtime(4);
    // Worker 0 is held by a task that does not yield, and another task waits for it and for no
    // other.
    let (release, released) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let hold = Arc::clone(&release);
    let holder = runtime.spawn_on(0, move || {
        while !hold.load(Ordering::Acquire) {
            std::hint::spin_loop();
        }
    });
    let done = Arc::clone(&released);
    let pinned = runtime.spawn_on(0, move || done.store(true, Ordering::Release));
    // Let the others fall asleep, then count what they do.
    thread::sleep(Duration::from_millis(20));
    let busy =
        |runtime: &Runtime| -> u64 { runtime.metrics().workers[1..].iter().map(|worker| worker.polls).sum() };
    let before = busy(&runtime);
    thread::sleep(Duration::from_millis(100));
    let polls = busy(&runtime) - before;
    assert!(!released.load(Ordering::Acquire), "it runs on its own worker only");
    release.store(true, Ordering::Release);
    holder.join().unwrap();
    pinned.join().unwrap();
    // A ping-pong of wakes would be hundreds of thousands.
    assert!(polls < 100, "the idle workers polled {polls} times");
}

#[cfg(feature = "hook")]
#[test]
fn errno_is_the_callers_own_across_a_switch() {
    fn errno() -> i32 {
        std::io::Error::last_os_error().raw_os_error().unwrap_or(0)
    }

    on_fibers(1, || {
        let stop = Arc::new(AtomicBool::new(false));
        let noise = {
            let stop = Arc::clone(&stop);
            spawn_local(move || {
                while !stop.load(Ordering::Relaxed) {
                    // SAFETY: closing no descriptor fails, and sets errno to EBADF.
                    assert_eq!(unsafe { libc::close(-1) }, -1);
                    assert_eq!(errno(), libc::EBADF);
                    yield_now();
                }
            })
        };
        let (one, mut other) = UnixStream::pair().unwrap();
        for _ in 0..100 {
            // SAFETY: as above for the failing calls; the sleep takes a number, the buffer is valid
            // for its length.
            unsafe {
                libc::fcntl(-1, libc::F_GETFD);
                *libc::__errno_location() = libc::ENOTTY;
                assert_eq!(libc::usleep(100), 0);
            }
            assert_eq!(errno(), libc::ENOTTY, "a call that succeeds leaves errno alone");
            one.set_nonblocking(true).unwrap();
            assert_eq!((&one).read(&mut [0]).unwrap_err().raw_os_error(), Some(libc::EAGAIN));
            one.set_nonblocking(false).unwrap();
            other.write_all(b"x").unwrap();
            (&one).read_exact(&mut [0]).unwrap();
        }
        stop.store(true, Ordering::Relaxed);
        noise.join().unwrap();
    });
}

#[test]
fn a_contended_lock_does_not_stall_the_worker() {
    on_fibers(1, || {
        let lock = Arc::new(Mutex::new(0));
        let guard = lock.lock();
        let waiting: Vec<_> = (0..10)
            .map(|_| {
                let lock = Arc::clone(&lock);
                spawn_local(move || *lock.lock() += 1)
            })
            .collect();
        // The holder sleeps with the lock; ten wait for it; an echo beside them goes on.
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        for _ in 0..50 {
            client.write_all(b"x").unwrap();
            server.read_exact(&mut [0]).unwrap();
            yield_now();
        }
        assert!(waiting.iter().all(|fiber| !fiber.is_finished()));
        drop(guard);
        waiting.into_iter().for_each(|fiber| fiber.join().unwrap());
        assert_eq!(*lock.lock(), 10);
    });
}
