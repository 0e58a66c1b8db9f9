//! Runs one workload on fibers and on one thread for each piece, measured in one program.
//!
//! Fibers run first. The threads can reuse memory that the allocator kept from the fibers, so the
//! comparison of memory favours the threads.

use std::fmt;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use fiber_runtime::Runtime;

use crate::Failure;
use crate::measure::{Figures, measure};
use crate::program::TIMEOUT;

/// A piece of work; the number identifies it.
pub trait Work: Fn(usize) -> Result<(), Failure> + Send + Sync + 'static {}

impl<F: Fn(usize) -> Result<(), Failure> + Send + Sync + 'static> Work for F {}

/// How to run work on fibers.
#[derive(Clone, Copy, Debug)]
pub struct Fibers {
    /// Threads that run them.
    pub workers: usize,
    /// Bytes of a fiber's stack.
    pub stack_size: usize,
}

impl Fibers {
    /// On `workers` threads, with stacks of 256 KiB of address space. The libraries were not
    /// written for small stacks, and unoptimised code needs several times as much stack as
    /// optimised code. Only touched pages take memory.
    pub fn on(workers: usize) -> Fibers {
        Fibers { workers, stack_size: 256 << 10 }
    }

    /// Runs `count` pieces of work at once, and waits for all.
    ///
    /// # Panics
    /// If one fails, or when they have not ended in time.
    #[track_caller]
    pub fn run(self, count: usize, work: impl Work) -> Figures {
        let ((), figures) = measure(|| {
            let runtime = crate::runtime::start(
                Runtime::builder().workers(self.workers).stack_size(self.stack_size).name("libraries"),
            )
            .expect("a runtime can be made");
            let work = Arc::new(work);
            let fibers: Vec<_> = (0..count)
                .map(|number| {
                    let work = work.clone();
                    runtime.spawn(move || work(number))
                })
                .collect();
            for (number, fiber) in fibers.into_iter().enumerate() {
                match fiber.join_timeout(TIMEOUT) {
                    Ok(Ok(result)) => check(number, result),
                    Ok(Err(failed)) => {
                        failed.resume();
                    }
                    Err(_) => panic!("work {number} hangs: {}", runtime.stop(Duration::ZERO)),
                }
            }
            let report = runtime.stop(TIMEOUT);
            assert!(report.is_clean(), "{report}");
        });
        figures
    }

    /// As [`Fibers::run`], for pieces that wait.
    ///
    /// # Panics
    /// If each worker has had only one piece in progress. As a benchmark, with `MOON_BENCH` set,
    /// also if all pieces together take `target` or longer.
    #[track_caller]
    pub fn run_together(self, count: usize, target: Duration, work: impl Work) -> Figures {
        let in_progress = AtomicUsize::new(0);
        let most = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&most);
        let figures = self.run(count, move |number| {
            let others = in_progress.fetch_add(1, Ordering::SeqCst);
            seen.fetch_max(others + 1, Ordering::SeqCst);
            let result = work(number);
            in_progress.fetch_sub(1, Ordering::SeqCst);
            result
        });
        assert!(most.load(Ordering::SeqCst) > self.workers, "one after the other: {figures:?}");
        if std::env::var_os("MOON_BENCH").is_some() {
            assert!(figures.elapsed < target, "the target is {target:?}: {figures:?}");
        }
        figures
    }
}

/// Runs `count` pieces of work at once on a thread each, and waits for all.
///
/// # Panics
/// If one fails, or a thread cannot be made.
#[track_caller]
pub fn run_on_threads(count: usize, work: impl Work) -> Figures {
    let ((), figures) = measure(|| {
        let work = Arc::new(work);
        let threads: Vec<_> = (0..count)
            .map(|number| {
                let work = work.clone();
                let body = move || work(number);
                thread::Builder::new().spawn(body).expect("a thread can be made")
            })
            .collect();
        for (number, thread) in threads.into_iter().enumerate() {
            match thread.join() {
                Ok(result) => check(number, result),
                Err(payload) => resume_unwind(payload),
            }
        }
    });
    figures
}

#[track_caller]
fn check(number: usize, result: Result<(), Failure>) {
    if let Err(failure) = result {
        panic!("work {number} failed: {failure}");
    }
}

/// The figures of both ways.
#[derive(Clone, Debug)]
pub struct Comparison {
    /// The name of the work.
    pub title: String,
    /// The figures of fibers.
    pub fibers: Figures,
    /// The figures of one thread for each piece of work.
    pub threads: Figures,
}

impl Comparison {
    /// Runs `count` pieces of work on fibers, then on threads.
    ///
    /// # Panics
    /// As [`Fibers::run`] and [`run_on_threads`].
    #[track_caller]
    pub fn run(title: &str, fibers: Fibers, count: usize, work: impl Work + Clone) -> Comparison {
        let title = format!("{title}, {count} at once, {} worker(s)", fibers.workers);
        Comparison { title, fibers: fibers.run(count, work.clone()), threads: run_on_threads(count, work) }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.title)?;
        writeln!(f, "  {:<8}{:>9}{:>10}{:>12}", "", "seconds", "threads", "resident")?;
        for (name, figures) in [("fibers", &self.fibers), ("threads", &self.threads)] {
            let seconds = figures.elapsed.as_secs_f64();
            let resident = format!("{:.1} MiB", figures.resident_kib as f64 / 1024.0);
            writeln!(f, "  {name:<8}{seconds:>9.2}{:>10}{resident:>12}", figures.threads)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn both_ways_do_every_piece_once() {
        let done = Arc::new(AtomicUsize::new(0));
        let count = done.clone();
        let comparison = Comparison::run("counting", Fibers::on(1), 10, move |number| {
            count.fetch_add(1 << number, Ordering::Relaxed);
            Ok(())
        });
        assert_eq!(done.load(Ordering::Relaxed), 2 * ((1 << 10) - 1));
        let table = comparison.to_string();
        assert!(table.starts_with("counting, 10 at once, 1 worker(s)\n"), "{table}");
        assert_eq!(table.lines().count(), 4, "{table}");
    }

    #[test]
    #[should_panic(expected = "work 1 failed: no luck")]
    fn a_failure_on_a_fiber_is_reported_with_its_number() {
        Fibers::on(1).run(2, |number| if number == 1 { Err("no luck".into()) } else { Ok(()) });
    }

    #[test]
    #[should_panic(expected = "work 1 failed: no luck")]
    fn a_failure_on_a_thread_is_reported_with_its_number() {
        run_on_threads(2, |number| if number == 1 { Err("no luck".into()) } else { Ok(()) });
    }
}
