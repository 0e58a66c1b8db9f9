//! Fibers that do the same work at once on a single worker.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::Runtime;

use crate::Failure;

/// How long each piece of work waits for its server.
pub const DELAY: Duration = Duration::from_millis(500);

/// Fibers of a test.
pub const FIBERS: usize = 40;

/// Does `work` on [`FIBERS`] fibers of one worker. Each piece waits for [`DELAY`].
///
/// # Panics
/// If a piece fails, or if the fibers have waited one after the other.
#[track_caller]
pub fn wait_side_by_side(work: impl Fn(usize) -> Result<(), Failure> + Send + Sync + 'static) {
    let in_progress = AtomicUsize::new(0);
    let most_others = Arc::new(AtomicUsize::new(0));
    let seen = Arc::clone(&most_others);
    let elapsed = run(move |number| {
        let others = in_progress.fetch_add(1, Ordering::SeqCst);
        seen.fetch_max(others, Ordering::SeqCst);
        let result = work(number);
        in_progress.fetch_sub(1, Ordering::SeqCst);
        result
    });
    assert!(most_others.load(Ordering::SeqCst) > 0, "the fibers have waited one after the other");
    assert!(elapsed >= DELAY, "no fiber has waited: {elapsed:?}");
    if std::env::var_os("MOON_BENCH").is_some() {
        // One after the other they would take 20 seconds.
        assert!(elapsed < DELAY * FIBERS as u32 / 2, "the fibers have taken {elapsed:?}");
    }
}

/// Does `work` on [`FIBERS`] fibers of one worker, and returns the time that it took.
///
/// # Panics
/// If a piece fails.
#[track_caller]
pub fn run(work: impl Fn(usize) -> Result<(), Failure> + Send + Sync + 'static) -> Duration {
    let runtime = crate::runtime::start(Runtime::builder().workers(1).stack_size(512 << 10))
        .expect("a runtime can be made");
    let work = Arc::new(work);
    let began = Instant::now();
    let fibers: Vec<_> = (0..FIBERS)
        .map(|number| {
            let work = work.clone();
            runtime.spawn(move || work(number))
        })
        .collect();
    for (number, fiber) in fibers.into_iter().enumerate() {
        match fiber.join() {
            Ok(Ok(())) => {}
            Ok(Err(failure)) => panic!("work {number} failed: {failure}"),
            Err(panic) => panic!("work {number}: {panic}"),
        }
    }
    let elapsed = began.elapsed();
    println!("{FIBERS} fibers: {elapsed:?}");
    elapsed
}
