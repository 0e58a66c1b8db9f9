//! Makes many calls, a limited number at a time, and returns their replies in order.

use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, Handle, JoinSet};

use crate::call::{Caller, Reply, Request};
use crate::error::CallError;
use crate::trace_context::carry;

/// Makes many calls together. A few fibers share the calls: this bounds how many run at a time, and
/// a slow call does not hold up those behind it.
///
/// ```
/// use std::time::Duration;
///
/// use fiber_rpc::{Batch, CallOptions, Channel, ChannelConfig, Request};
/// # use fiber_rpc::{Bytes, CallContext, Server, Service, Status};
/// # struct Echo;
/// # impl Service for Echo {
/// #     fn name(&self) -> &str {
/// #         "moon.Echo"
/// #     }
/// #     fn call(&self, _cx: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
/// #         Ok(payload)
/// #     }
/// # }
/// # unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap().block_on(|| {
/// # let server = Server::builder().service(Echo).bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn();
/// let channel = Channel::new(server.local_addr(), ChannelConfig::default());
/// let echo = |n: u32| Request::new("moon.Echo", "Echo", n.to_string(), CallOptions::within(Duration::from_secs(5)));
///
/// let replies = Batch::new().concurrency(8).all(&channel, (0..100).map(echo));
/// assert_eq!(replies[42].as_ref().unwrap().payload, "42");
/// # });
/// ```
#[derive(Clone, Debug)]
#[must_use = "a batch does nothing until it is given calls"]
pub struct Batch {
    concurrency: usize,
    deadline: Option<Instant>,
}

impl Default for Batch {
    fn default() -> Batch {
        Batch { concurrency: 64, deadline: None }
    }
}

/// The call of a batch that failed first.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("call {index} of a batch failed: {error}")]
pub struct BatchError {
    /// Which call it was, from 0.
    pub index: usize,
    /// How it failed.
    #[source]
    pub error: CallError,
}

type Outcome = Result<Reply, CallError>;

/// State that the fibers of a batch share.
struct Work {
    todo: std::iter::Enumerate<std::vec::IntoIter<Request>>,
    done: Vec<Option<Outcome>>,
    first_error: Option<BatchError>,
    stop_at_error: bool,
}

impl Work {
    fn next(&mut self) -> Option<(usize, Request)> {
        if self.stop_at_error && self.first_error.is_some() { None } else { self.todo.next() }
    }

    fn finish(&mut self, index: usize, outcome: Outcome) {
        if let Err(error) = &outcome
            && self.first_error.is_none()
        {
            self.first_error = Some(BatchError { index, error: error.clone() });
        }
        self.done[index] = Some(outcome);
    }
}

impl Batch {
    /// 64 calls at a time, each with its own deadline.
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Sets how many calls run at a time. Default 64: enough to hide the latency of a network, few
    /// enough that a batch takes no more than its share of a connection.
    ///
    /// # Panics
    /// If it is zero.
    pub fn concurrency(mut self, calls: usize) -> Batch {
        assert!(calls > 0, "a batch makes at least one call at a time");
        self.concurrency = calls;
        self
    }

    /// Sets a common deadline. No call goes on after it, whatever its own deadline is; calls that
    /// have not started by then are not sent.
    pub fn deadline(mut self, deadline: Instant) -> Batch {
        self.deadline = Some(deadline);
        self
    }

    /// Makes all calls; the outcomes are in the order of the requests.
    ///
    /// # Panics
    /// With the panic of a caller; in a plain thread, if the caller has no runtime
    /// ([`Caller::runtime`]).
    pub fn all<C: Caller + Clone>(
        &self,
        caller: &C,
        requests: impl IntoIterator<Item = Request>,
    ) -> Vec<Result<Reply, CallError>> {
        let (done, _) = self.run(caller, requests, false);
        done.into_iter().map(|outcome| outcome.expect("every call was made")).collect()
    }

    /// Makes all calls unless one fails; the replies are in the order of the requests. After a
    /// failure no call is begun, and those in flight are cancelled; whether they were executed is
    /// not known.
    ///
    /// # Errors
    /// The failure that came first in time.
    ///
    /// # Panics
    /// As [`all`](Self::all).
    pub fn first_error<C: Caller + Clone>(
        &self,
        caller: &C,
        requests: impl IntoIterator<Item = Request>,
    ) -> Result<Vec<Reply>, BatchError> {
        let (done, first_error) = self.run(caller, requests, true);
        if let Some(error) = first_error {
            return Err(error);
        }
        let reply = |outcome: Option<Outcome>| outcome.and_then(Result::ok).expect("every call succeeded");
        Ok(done.into_iter().map(reply).collect())
    }

    fn run<C: Caller + Clone>(
        &self,
        caller: &C,
        requests: impl IntoIterator<Item = Request>,
        stop_at_error: bool,
    ) -> (Vec<Option<Outcome>>, Option<BatchError>) {
        let mut requests: Vec<_> = requests.into_iter().collect();
        if let Some(deadline) = self.deadline {
            for request in &mut requests {
                request.options.deadline = request.options.deadline.min(deadline);
            }
        }
        let calls = requests.len();
        let work = Work {
            todo: requests.into_iter().enumerate(),
            done: std::iter::repeat_with(|| None).take(calls).collect(),
            first_error: None,
            stop_at_error,
        };
        let work = Arc::new(Spin::new(work));
        let runtime = Handle::try_current()
            .or_else(|| caller.runtime())
            .expect("a batch runs in a fiber, or on a caller that has a runtime");
        let mut fibers = JoinSet::new();
        for _ in 0..self.concurrency.min(calls) {
            let (caller, work) = (caller.clone(), Arc::clone(&work));
            let calls = carry(move || {
                while let Some((index, request)) = work.lock(Work::next) {
                    let outcome = caller.unary(request);
                    work.lock(|work| work.finish(index, outcome));
                }
            });
            fibers.spawn_in(&runtime, FiberBuilder::new().name("rpc batch"), calls);
        }
        // If this wait is unwound, the set cancels its fibers.
        while let Some(ended) = fibers.join_next() {
            if let Err(error) = ended
                && error.is_panic()
            {
                error.resume();
            }
            if work.lock(|work| work.stop_at_error && work.first_error.is_some()) {
                fibers.cancel_all();
            }
        }
        work.lock(|work| (std::mem::take(&mut work.done), work.first_error.take()))
    }
}

#[cfg(test)]
mod tests;
