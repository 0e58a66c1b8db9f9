//! Asynchronous code awaits a fiber.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use fiber_runtime::sync::oneshot;
use fiber_runtime::{JoinError, JoinFuture, park};

use crate::common::{TIMEOUT, runtime, wait_for};

/// A task that counts its wakes.
#[derive(Default)]
struct Task(AtomicUsize);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Task {
    fn wakes(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

fn poll<T>(
    future: &mut JoinFuture<T>,
    task: &Arc<impl Wake + Send + Sync + 'static>,
) -> Poll<Result<T, JoinError>> {
    Pin::new(future).poll(&mut Context::from_waker(&Waker::from(task.clone())))
}

#[test]
fn the_end_of_a_fiber_wakes_the_task_that_polled_last() {
    let runtime = runtime(1);
    let (sender, receiver) = oneshot::channel();
    let mut future = runtime.spawn(|| receiver.recv().unwrap()).into_future();
    let (first, last) = (Arc::new(Task::default()), Arc::new(Task::default()));
    assert!(poll(&mut future, &first).is_pending() && poll(&mut future, &last).is_pending());
    sender.send(7).unwrap();
    wait_for("the wake", || last.wakes() == 1);
    assert!(matches!(poll(&mut future, &last), Poll::Ready(Ok(7))));
    assert_eq!(first.wakes(), 0);
}

#[test]
fn a_fiber_that_ends_between_polls_gives_its_result() {
    let runtime = runtime(1);
    let task = Arc::new(Task::default());
    for number in 0..1000 {
        let mut future = runtime.spawn(move || number).into_future();
        let result = std::iter::repeat_with(|| poll(&mut future, &task)).find_map(|poll| match poll {
            Poll::Ready(result) => Some(result),
            Poll::Pending => {
                std::thread::yield_now();
                None
            }
        });
        assert_eq!(result.unwrap().unwrap(), number);
    }
}

#[test]
fn a_cancelled_fiber_wakes_its_task() {
    let runtime = runtime(1);
    let task = Arc::new(Task::default());
    let mut future = runtime.spawn(park).into_future();
    assert!(poll(&mut future, &task).is_pending());
    future.cancel();
    wait_for("the wake", || task.wakes() == 1);
    assert!(matches!(poll(&mut future, &task), Poll::Ready(Err(JoinError::Cancelled))));
}

#[test]
fn a_dropped_future_detaches_its_fiber_and_leaks_neither_waker_nor_result() {
    let runtime = runtime(1);
    let (task, result) = (Arc::new(Task::default()), Arc::new(()));
    let (sender, receiver) = oneshot::channel();
    let mut future = runtime.spawn(|| receiver.recv().unwrap()).into_future();
    assert!(poll(&mut future, &task).is_pending());
    drop(future);
    assert_eq!(Arc::strong_count(&task), 1);
    sender.send(result.clone()).unwrap();
    wait_for("the drop of the result", || Arc::strong_count(&result) == 1);
}

#[test]
fn a_waker_that_panics_does_not_harm_the_worker() {
    struct Broken;

    impl Wake for Broken {
        fn wake(self: Arc<Self>) {
            std::panic::resume_unwind(Box::new(()));
        }
    }

    let runtime = runtime(1);
    let (sender, receiver) = oneshot::channel();
    let mut future = runtime.spawn(|| receiver.recv().unwrap()).into_future();
    assert!(poll(&mut future, &Arc::new(Broken)).is_pending());
    sender.send(7).unwrap();
    assert!(runtime.stop(TIMEOUT).is_clean());
    assert!(matches!(poll(&mut future, &Arc::new(Broken)), Poll::Ready(Ok(7))));
}
