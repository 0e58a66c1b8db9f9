//! A *stage* is a loop that takes batches from a queue, as one step of a pipeline.
//!
//! Stages that share a worker wake no thread, which is cheapest for small batches. But that worker
//! bounds the pipeline. Large batches show that work waits, and they pay for a wake-up. So a stage
//! borrows a worker while it has them:
//!
//! ```text
//!   own worker     small  small  LARGE ─┐ (waits)                          ┌─► small  small
//!   spare worker                        └─► LARGE  small  LARGE  ... small ┘
//!                                                         └──── 1 s ────┘
//! ```
//!
//! A fiber cannot change its worker, so a second fiber continues the loop meanwhile.

use std::ops::ControlFlow::{self, Break, Continue};
use std::panic::resume_unwind;

use super::{FiberBuilder, scope};
use crate::engine::fiber::{JoinError, Priority, cancel};
use crate::engine::loans::Loan;
use crate::engine::scheduler::worker::Worker;
use crate::time;

/// What one step of [`run_stage`] has handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Batch {
    /// Little work, or none.
    Small,
    /// Work that takes much longer than the wake-up of a thread: about 50 µs or more.
    Large,
}

/// Calls `step` until it breaks, and returns that value. While `step` handles large batches, a
/// fiber on a spare worker calls it, and the caller waits. The argument of `step` is true there.
///
/// The spare workers are all but the first two and that of the caller. Each runs one stage at a
/// time, beside its other fibers. Without a free one, the stage stays where it is. A stage returns
/// with the first batch that ends a second after a large one.
///
/// `fiber` makes the builder of that fiber, with its name and stack size. The fiber has
/// [`Priority::High`]. It does not share the caller's [`fiber_local!`](crate::fiber_local) values.
///
/// ```
/// use std::ops::ControlFlow::{Break, Continue};
///
/// use fiber_runtime::{Batch, FiberBuilder, run_stage, sync::channel};
///
/// # unsafe { fiber_runtime::Runtime::builder().workers(4).start() }.unwrap().block_on(|| {
/// let (sender, queue) = channel::bounded(4096);
/// fiber_runtime::spawn(move || (0..100_000_u64).for_each(|number| sender.send(number).unwrap()));
/// let (mut batch, mut sum) = (Vec::new(), 0);
/// run_stage(FiberBuilder::new, |_| {
///     let Ok(count) = queue.recv_many(&mut batch, 4096) else { return Break(()) };
///     sum += batch.drain(..).sum::<u64>();
///     Continue(if count > 1000 { Batch::Large } else { Batch::Small })
/// });
/// assert_eq!(sum, 4_999_950_000);
/// # });
/// ```
///
/// # Panics
/// Continues a panic of `step`. Panics outside a fiber.
pub fn run_stage<T: Send>(
    fiber: impl Fn() -> FiberBuilder,
    mut step: impl FnMut(bool) -> ControlFlow<T, Batch> + Send,
) -> T {
    // One copy of `step` is compiled for both places.
    let step: &mut (dyn FnMut(bool) -> ControlFlow<T, Batch> + Send) = &mut step;
    loop {
        let flow = match step(false) {
            Break(result) => Break(result),
            Continue(Batch::Small) => Continue(()),
            Continue(Batch::Large) => borrow_worker().map_or(Continue(()), |it| move_to(it, fiber(), step)),
        };
        if let Break(result) = flow {
            return result;
        }
    }
}

fn borrow_worker() -> Option<Loan> {
    let borrow = |worker: &Worker| worker.shared().loans.borrow(worker.index(), worker.now());
    Worker::with_current(borrow).expect("a stage runs in a fiber")
}

/// Runs the stage on the worker of `loan`, until one of them ends.
fn move_to<T: Send>(
    mut loan: Loan,
    fiber: FiberBuilder,
    step: &mut (dyn FnMut(bool) -> ControlFlow<T, Batch> + Send),
) -> ControlFlow<T> {
    let fiber = fiber.worker(loan.worker).priority(Priority::High);
    let mut has_started = false;
    let run = || {
        has_started = true;
        loop {
            let batch = step(true)?;
            let now = time::now();
            let keep = |worker: &Worker| match batch {
                Batch::Large => worker.shared().loans.extend(&mut loan, now),
                Batch::Small => loan.lasts(now),
            };
            if Worker::with_current(keep) != Some(true) {
                return Continue(());
            }
        }
    };
    match scope(|scope| scope.spawn_with(fiber, run).join()) {
        Ok(flow) => flow,
        Err(JoinError::Cancelled) => cancel::unwind(),
        Err(JoinError::Panicked(payload)) if has_started => resume_unwind(payload),
        // The fiber has got no stack.
        Err(JoinError::Panicked(_)) => Continue(()),
    }
}
