//! Two tasks on one worker sleep with `std::thread::sleep`, 2 and 6 seconds at a time. That their
//! lines come at the right times shows that a sleep parks its task and not the worker.

mod common;

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use common::{Flag, numbers};
use fiber_runtime::{IoManager, Runtime, hook};

fn main() -> ExitCode {
    let [seconds, second_ms] = numbers(
        "Two tasks on one worker thread sleep 2 s and 6 s at a time, with std::thread::sleep.",
        [
            Flag {
                name: "--seconds",
                default: 6,
                help: "how long to run, in seconds of the next flag; 0 is for ever",
            },
            Flag { name: "--second-ms", default: 1_000, help: "milliseconds that a second lasts" },
        ],
    );
    if let Err(error) = hook::self_test() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    let second = Duration::from_millis(second_ms);
    let slept = Arc::new(AtomicU64::new(0));
    // A sleep that holds the worker lets no other task begin one.
    let asleep = Arc::new(AtomicU64::new(0));
    let together = Arc::new(AtomicBool::new(false));
    let start = Instant::now();

    // SAFETY: no fiber waits while it uses a thread-local.
    let manager = match unsafe { Runtime::builder().workers(1).name("test_hook").start() } {
        Ok(runtime) => IoManager::from(runtime),
        Err(error) => {
            eprintln!("error: starting the manager: {error}");
            return ExitCode::FAILURE;
        }
    };
    let tasks = manager.handle();
    let counts = (Arc::clone(&slept), Arc::clone(&together));
    // Both tasks are scheduled from a task of the only worker, so neither begins before the other
    // is scheduled.
    manager.schedule(move || {
        for (line, length) in [("task 1 sleep for 6s", 6), ("task2 sleep for 2s", 2)] {
            let asleep = Arc::clone(&asleep);
            let (slept, together) = counts.clone();
            tasks.schedule(move || {
                let mut at = 0;
                while seconds == 0 || at + length <= seconds {
                    if asleep.fetch_add(1, Ordering::Relaxed) == 1 {
                        together.store(true, Ordering::Relaxed);
                    }
                    thread::sleep(second * length as u32);
                    asleep.fetch_sub(1, Ordering::Relaxed);
                    at += length;
                    slept.fetch_add(length, Ordering::Relaxed);
                    println!("{line}");
                }
            });
        }
    });
    let report = manager.stop(Duration::MAX);

    let took = start.elapsed();
    let asked = slept.load(Ordering::Relaxed) as f64 * second.as_secs_f64();
    println!("{asked:.1} s of sleep in {:.1} s on one worker", took.as_secs_f64());
    // In less than 6 s only one task sleeps.
    if seconds >= 6 && !together.load(Ordering::Relaxed) {
        eprintln!("error: the tasks slept one after the other");
        return ExitCode::FAILURE;
    }
    if !report.is_clean() {
        eprintln!("error: the manager did not stop cleanly: {report:?}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
