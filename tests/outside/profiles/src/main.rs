//! Does what the settings of a profile can break. Each argument accepts a risk or names a check.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use fiber_runtime::{Runtime, hook, spawn_local, time, with_timeout, yield_now};

const MOMENT: Duration = Duration::from_millis(10);

fn main() -> std::io::Result<()> {
    let has = |word: &str| std::env::args().any(|argument| argument == word);
    let builder = Runtime::builder().workers(1).allow_panic_abort(has("allow-abort"));
    let builder = builder.allow_stripped(has("allow-stripped"));
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { builder.start() }?;
    runtime.block_on(|| {
        sleep();
        if has("channel") {
            channel();
        }
        if has("timeout") {
            timeout();
        }
    });
    println!("done");
    Ok(())
}

/// Needs the hooks.
fn sleep() {
    hook::self_test().expect("the hooks are in place");
    let sleeper = spawn_local(|| thread::sleep(MOMENT));
    yield_now();
    assert!(!sleeper.is_finished(), "the sleep has blocked the worker");
    sleeper.join().expect("sleep does not panic");
}

/// Needs the symbols.
fn channel() {
    let (sender, receiver) = mpsc::sync_channel(0);
    spawn_local(move || sender.send(7)).detach();
    assert_eq!(receiver.recv(), Ok(7));
}

/// Needs unwinding, and std's count of panics: a destructor waits for a neighbour.
fn timeout() {
    struct Joins;

    impl Drop for Joins {
        fn drop(&mut self) {
            assert!(!spawn_local(thread::panicking).join().expect("it only asks"));
        }
    }

    let unwound = with_timeout(MOMENT, || (Joins, time::sleep(Duration::MAX)));
    assert!(unwound.is_err());
}
