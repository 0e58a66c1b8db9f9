//! A stage borrows a spare worker for its large batches.

use std::ops::ControlFlow::{Break, Continue};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{self, ThreadId};

use crate::common::{TIMEOUT, on_fibers};
use fiber_runtime::sync::channel;
use fiber_runtime::{Batch, FiberBuilder, JoinError, run_stage, time};

fn on_worker<T: Send + 'static>(worker: usize, body: impl FnOnce() -> T + Send + 'static) -> T {
    FiberBuilder::new().worker(worker).spawn(body).join().unwrap()
}

fn thread_id() -> ThreadId {
    thread::current().id()
}

/// Runs a stage on worker 0 with batches of one size. Returns the thread and the argument of each
/// step.
fn places(batch: Batch) -> Vec<(ThreadId, bool)> {
    on_worker(0, move || {
        let mut places = Vec::new();
        run_stage(FiberBuilder::new, |has_spare_worker| {
            places.push((thread_id(), has_spare_worker));
            if places.len() == 5 { Break(()) } else { Continue(batch) }
        });
        places
    })
}

#[test]
fn a_stage_moves_only_with_large_batches_and_a_spare_worker() {
    for (workers, batch, moves) in
        [(4, Batch::Small, false), (2, Batch::Large, false), (4, Batch::Large, true)]
    {
        on_fibers(workers, move || {
            let own = (on_worker(0, thread_id), false);
            let later = if moves { (on_worker(workers - 1, thread_id), true) } else { own };
            assert_eq!(places(batch), [own, later, later, later, later]);
        });
    }
}

#[test]
fn a_stage_returns_when_its_batches_stay_small() {
    on_fibers(3, || {
        on_worker(0, || {
            let mut has_moved = false;
            let last = run_stage(FiberBuilder::new, |has_spare_worker| {
                has_moved |= has_spare_worker;
                match (has_moved, has_spare_worker) {
                    (false, _) => Continue(Batch::Large),
                    (true, true) => Continue(Batch::Small),
                    (true, false) => Break(thread_id()),
                }
            });
            assert_eq!(last, thread_id());
        });
    });
}

#[test]
fn a_panic_on_the_spare_worker_goes_on_in_the_caller() {
    on_fibers(3, || {
        let step = |has_spare_worker| if has_spare_worker { panic!("moved") } else { Continue(Batch::Large) };
        let run = move || catch_unwind(AssertUnwindSafe(|| run_stage::<()>(FiberBuilder::new, step)));
        assert_eq!(on_worker(0, run).unwrap_err().downcast_ref(), Some(&"moved"));
    });
}

#[test]
fn a_cancelled_stage_ends_on_both_workers() {
    on_fibers(3, || {
        let (moved, has_moved) = channel::bounded(1);
        let stage = FiberBuilder::new().worker(0).spawn(move || {
            run_stage::<()>(FiberBuilder::new, |has_spare_worker| {
                if has_spare_worker {
                    moved.send(()).unwrap();
                    time::sleep(TIMEOUT);
                    unreachable!("the sleep is cancelled");
                }
                Continue(Batch::Large)
            });
        });
        has_moved.recv().unwrap();
        stage.cancel();
        assert!(matches!(stage.join(), Err(JoinError::Cancelled)));
    });
}
