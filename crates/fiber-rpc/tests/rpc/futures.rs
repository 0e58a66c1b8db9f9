//! Pending calls that a task awaits, on a plain thread.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use crate::support::*;
use fiber_rpc::{Caller, Request, ServerLimits};
use fiber_runtime::{Runtime, time};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn block_on<F: IntoFuture<IntoFuture: Send>>(future: F) -> F::Output {
    let (mut future, waker) = (pin!(future.into_future()), Waker::from(Arc::new(Unpark(thread::current()))));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

#[test]
fn awaited_call_ends_with_its_reply_or_at_its_deadline_and_a_dropped_one_is_cancelled() {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
    let server = runtime.block_on(|| serve(ServerLimits::default()));
    let channel = runtime.block_on(|| channel(&server));
    let call = |method, payload, deadline| channel.call_async(Request::new(ANY, method, payload, deadline));
    // The first call waits for the connection, the second finds it.
    for payload in ["one", "two"] {
        assert_eq!(block_on(call("echo", payload, soon())).unwrap().payload, payload);
    }
    let sleeping = call("sleep", "60000", time::now() + millis(60_000)).into_future();
    eventually("the call runs", || server.stats().calls_running == 1);
    drop(sleeping);
    eventually("the server is told", || server.stats().cancelled == 1);
    for deadline in [time::now(), time::now() + millis(50)] {
        assert!(block_on(call("sleep", "60000", deadline)).unwrap_err().is_deadline());
    }
}
