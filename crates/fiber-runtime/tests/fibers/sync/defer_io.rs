//! `defer_io`: sockets do not wake the worker, everything else does, and no event is lost.

use std::io::{Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use fiber_runtime::net::UnixStream;
use fiber_runtime::sync::channel;
use fiber_runtime::{Handle, Runtime, defer_io, offload, time};

/// A test that waits for this limit fails.
const LONG: Duration = Duration::from_secs(60);

fn run(body: impl FnOnce() + Send + 'static) {
    let began = Instant::now();
    crate::common::start(Runtime::builder().workers(1)).expect("there are threads").block_on(body);
    assert!(began.elapsed() < LONG, "a deferral has not ended early");
}

fn sleeps(runtime: &Handle) -> u64 {
    runtime.metrics().total().sleeps
}

/// Returns a function that blocks a thread until the calling worker has begun its next sleep.
fn next_sleep() -> impl FnOnce() + Send {
    let runtime = Handle::current();
    let before = sleeps(&runtime);
    move || {
        while sleeps(&runtime) == before {
            thread::yield_now();
        }
    }
}

/// Reads a byte that is sent while the worker sleeps.
fn read_during_sleep() {
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let await_sleep = next_sleep();
    thread::spawn(move || {
        await_sleep();
        far.write_all(b"!").unwrap();
    });
    near.read_exact(&mut [0]).unwrap();
}

/// Returns after another thread has woken the sleeping worker.
fn wake_from_thread() {
    offload(next_sleep());
}

#[test]
fn input_arrives_at_the_limit_also_after_former_wake_ups() {
    const LIMIT: Duration = Duration::from_millis(50);
    run(|| {
        wake_from_thread();
        let began = Instant::now();
        let _deferral = defer_io(LIMIT);
        read_during_sleep();
        assert!(began.elapsed() >= LIMIT, "{:?}", began.elapsed());
    });
}

#[test]
fn timers_fire() {
    run(|| {
        let _deferral = defer_io(LONG);
        time::sleep(Duration::from_millis(5));
    });
}

#[test]
fn it_ends_when_it_is_dropped() {
    run(|| {
        drop(defer_io(LONG));
        read_during_sleep();
    });
}

#[test]
fn it_ends_when_another_thread_wakes_a_fiber() {
    run(|| {
        let _deferral = defer_io(LONG);
        wake_from_thread();
        read_during_sleep();
    });
}

#[test]
fn no_wake_up_is_lost_at_the_start_of_a_sleep() {
    run(|| {
        let (ask, questions) = channel::bounded(1);
        let (answer, answers) = channel::bounded(1);
        thread::spawn(move || {
            while let Ok(number) = questions.recv() {
                answer.send(number).unwrap();
            }
        });
        for number in 0..5000 {
            let _deferral = defer_io(LONG);
            ask.send(number).unwrap();
            assert_eq!(answers.recv(), Ok(number));
        }
    });
}
