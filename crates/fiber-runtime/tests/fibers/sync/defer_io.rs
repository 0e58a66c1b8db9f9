//! `defer_io`: sockets do not wake the worker, everything else does, and no event is lost.

use std::io::{Read, Write};
use std::thread;
use std::time::{Duration, Instant};

use fiber_runtime::net::UnixStream;
use fiber_runtime::sync::channel;
use fiber_runtime::{Handle, defer_io, time};

use crate::common::child::alone;
use crate::common::on_fibers;

/// A test that waits for this limit fails as one that hangs.
const LONG: Duration = Duration::from_secs(3600);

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
    let await_sleep = next_sleep();
    let (wake, woken) = channel::bounded(1);
    let waker = thread::spawn(move || {
        await_sleep();
        wake.send(()).unwrap();
    });
    woken.recv().unwrap();
    // Its write to the eventfd may come later, and would end the next sleep.
    while !waker.is_finished() {
        thread::yield_now();
    }
}

#[test]
fn input_arrives_at_the_limit_despite_former_wake_ups_and_deferrals() {
    const LIMIT: Duration = Duration::from_millis(50);
    // Other tests wake the worker when they close descriptors.
    if !alone() {
        return;
    }
    on_fibers(1, || {
        wake_from_thread();
        let began = Instant::now();
        let former = defer_io(LONG);
        let _deferral = defer_io(LIMIT);
        drop(former);
        read_during_sleep();
        assert!(began.elapsed() >= LIMIT, "{:?}", began.elapsed());
    });
}

#[test]
fn timers_fire() {
    on_fibers(1, || {
        let _deferral = defer_io(LONG);
        time::sleep(Duration::from_millis(5));
    });
}

#[test]
fn it_ends_when_it_is_dropped() {
    on_fibers(1, || {
        drop(defer_io(LONG));
        read_during_sleep();
    });
}

#[test]
fn it_ends_when_another_thread_wakes_a_fiber() {
    on_fibers(1, || {
        let _deferral = defer_io(LONG);
        wake_from_thread();
        read_during_sleep();
    });
}

#[test]
fn no_wake_up_is_lost_at_the_start_of_a_sleep() {
    on_fibers(1, || {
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
