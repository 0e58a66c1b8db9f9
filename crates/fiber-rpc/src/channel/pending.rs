//! A call that was started and is waited for later.
//!
//! A [`Channel`](crate::Channel) with a connection and room in its outbox starts a call by queueing
//! it. Only the handle keeps the call, and no fiber is needed. For every other [`Caller`], and for
//! a channel that would have to wait first, a fiber makes the call and keeps its outcome for the
//! handle.

use std::fmt;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel::{RecvError, RecvTimeoutError, TryRecvError};
use fiber_runtime::sync::oneshot;
use fiber_runtime::sync::select::{self, Operation, Order, Selectable};
use fiber_runtime::{FiberBuilder, Handle, JoinError, JoinHandle, time};
use prost::Message;

use super::call_table::{self, Arrived};
use super::caller::Caller;
use super::queued::QueuedCall;
use crate::error::{CallError, NO_PEER, Unknown};
use crate::request::{Reply, Request};
use crate::trace_context::carry;

type Outcome = Result<Reply, CallError>;

/// One step of a wait without a limit.
const LONG: Duration = Duration::from_secs(3600);

/// A call that was started; its reply can be waited for.
///
/// Dropping it cancels the call; whether the call was executed is not known then. The methods work
/// in fibers and in plain threads, and an async task can `.await` it.
///
/// ```
/// use std::time::Duration;
///
/// use fiber_rpc::{CallContext, CallOptions, Caller, Channel, ChannelConfig, Request, Server, Service, Status};
/// # use fiber_rpc::Bytes;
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
/// let echo = |text| Request::new("moon.Echo", "Echo", text, CallOptions::within(Duration::from_secs(5)));
///
/// let (first, second) = (channel.call_async(echo("one")), channel.call_async(echo("two")));
/// assert_eq!(second.wait().unwrap().payload, "two");
/// assert_eq!(first.wait().unwrap().payload, "one");
/// # });
/// ```
#[must_use = "dropping a PendingCall cancels the call"]
pub struct PendingCall {
    reply: oneshot::Receiver<call_table::Outcome>,
    /// The outcome, if it was received before [`wait`](Self::wait).
    outcome: Option<Outcome>,
    work: Work,
}

/// The source of the reply.
enum Work {
    /// The channel's reader. The waiting fiber checks the call's deadline.
    Queued(QueuedCall),
    Fiber(Cancelling, Handle),
    /// None: the call failed at once.
    Done,
}

/// Cancels its fiber when it is dropped.
struct Cancelling(Option<JoinHandle<()>>);

impl Drop for Cancelling {
    fn drop(&mut self) {
        if let Some(fiber) = self.0.take() {
            fiber.cancel();
        }
    }
}

impl PendingCall {
    /// Makes the call in a fiber of its own; the default of [`Caller::call_async`].
    ///
    /// The fiber is one of the current runtime, or else of the caller's ([`Caller::runtime`]).
    ///
    /// # Panics
    /// In a plain thread, if the caller has no runtime either.
    pub fn spawn(caller: impl Caller, request: Request) -> PendingCall {
        let runtime = Handle::try_current()
            .or_else(|| caller.runtime())
            .expect("call_async is used in a fiber, or on a caller that has a runtime");
        PendingCall::spawn_on(&runtime, caller, request)
    }

    pub(crate) fn spawn_on(runtime: &Handle, caller: impl Caller, request: Request) -> PendingCall {
        let (sender, reply) = oneshot::channel();
        let call = carry(move || caller.unary(request));
        let fiber = runtime.spawn_with(FiberBuilder::new().name("rpc call"), move || {
            // If the handle was dropped, the outcome is not needed.
            let _ = sender.send(call().map(Arrived::plain));
        });
        PendingCall { reply, outcome: None, work: Work::Fiber(Cancelling(Some(fiber)), runtime.clone()) }
    }

    pub(crate) fn queued(call: QueuedCall, reply: oneshot::Receiver<call_table::Outcome>) -> PendingCall {
        PendingCall { reply, outcome: None, work: Work::Queued(call) }
    }

    pub(crate) fn ended(outcome: Outcome) -> PendingCall {
        let (_, reply) = oneshot::channel();
        PendingCall { reply, outcome: Some(outcome), work: Work::Done }
    }

    /// Waits for the reply, at most until the call's deadline.
    ///
    /// # Errors
    /// As [`Caller::unary`].
    ///
    /// # Panics
    /// With the panic of a caller that panicked.
    pub fn wait(mut self) -> Outcome {
        self.settle(None);
        self.outcome.take().expect("settling without a limit ends with an outcome")
    }

    /// Waits until the call is finished (`true`) or until the time `until` (`false`).
    pub fn wait_until(&mut self, until: Instant) -> bool {
        self.settle(Some(until));
        self.is_finished()
    }

    /// Whether [`wait`](Self::wait) would return at once.
    pub fn is_finished(&mut self) -> bool {
        if self.outcome.is_some() {
            return true;
        }
        match self.reply.try_recv() {
            Ok(outcome) => self.receive(outcome),
            Err(TryRecvError::Closed) => return true,
            Err(TryRecvError::Empty) => {
                if self.deadline().is_some_and(|deadline| deadline <= time::now()) {
                    self.settle(None);
                }
            }
        }
        self.outcome.is_some()
    }

    /// Cancels the call, as dropping it does.
    pub fn cancel(self) {}

    /// The runtime that works on the call; `None` if the call failed at once.
    pub(super) fn runtime(&self) -> Option<Handle> {
        match &self.work {
            Work::Queued(call) => Some(call.runtime()),
            Work::Fiber(_, runtime) => Some(runtime.clone()),
            Work::Done => None,
        }
    }

    /// Waits until one of `calls` is finished, and returns its index.
    pub(crate) fn first_finished(calls: &mut [PendingCall]) -> usize {
        loop {
            if let Some(first) = calls.iter_mut().position(PendingCall::is_finished) {
                return first;
            }
            let deadline = calls.iter().filter_map(PendingCall::deadline).min();
            let mut arms: Vec<_> = calls.iter().map(|call| call.reply.recv_arm()).collect();
            let mut refs: Vec<&mut dyn Selectable> = arms.iter_mut().map(|arm| arm as _).collect();
            let wake = deadline.unwrap_or_else(|| time::now() + LONG);
            let chosen = select::first_until(Order::Biased, &mut refs, wake);
            let received = chosen.map(|first| (first, arms.swap_remove(first).into_outcome()));
            drop(arms);
            match received {
                Some((first, Ok(outcome))) => calls[first].receive(outcome),
                Some((first, Err(RecvError))) => return first,
                // At a deadline, `is_finished` settles the call.
                None => {}
            }
        }
    }

    /// Keeps the outcome, or starts the call again if it has raced with a go-away.
    fn receive(&mut self, outcome: call_table::Outcome) {
        match &self.work {
            Work::Queued(call) => match call.resend(&outcome) {
                Some(again) => *self = again,
                None => self.outcome = Some(call.reply(outcome)),
            },
            // The fiber's caller has decompressed it already.
            Work::Fiber(..) | Work::Done => {
                self.outcome = Some(outcome.and_then(|arrived| arrived.reply(usize::MAX)));
            }
        }
    }

    /// The deadline that the waiting fiber has to check; `None` if another fiber checks it.
    fn deadline(&self) -> Option<Instant> {
        match &self.work {
            Work::Queued(call) => Some(call.deadline()),
            Work::Fiber(..) | Work::Done => None,
        }
    }

    /// Waits until there is an outcome, or `until`.
    fn settle(&mut self, until: Option<Instant>) {
        while self.outcome.is_none() {
            let deadline = self.deadline();
            // Without any limit a fiber makes the call and checks the deadline. Its end is waited
            // for in long steps.
            let wake = deadline.into_iter().chain(until).min().unwrap_or_else(|| time::now() + LONG);
            match self.reply.recv_until(wake) {
                Ok(outcome) => self.receive(outcome),
                Err(RecvTimeoutError::Closed) if until.is_some() => return,
                Err(RecvTimeoutError::Closed) => self.outcome = Some(self.lost()),
                Err(RecvTimeoutError::Timeout) => {
                    let now = time::now();
                    match &self.work {
                        Work::Queued(call) if call.deadline() <= now => {
                            self.outcome = Some(call.give_up(&self.reply));
                        }
                        _ if until.is_some_and(|until| until <= now) => return,
                        _ => {}
                    }
                }
            }
        }
    }

    /// Returns the outcome when its sender is gone.
    fn lost(&mut self) -> Outcome {
        if let Work::Fiber(Cancelling(fiber), _) = &mut self.work
            && let Some(fiber) = fiber.take()
            && let Err(error @ JoinError::Panicked(_)) = fiber.join()
        {
            error.resume();
        }
        // The runtime of the call stopped.
        let peer = match &self.work {
            Work::Queued(call) => call.peer(),
            Work::Fiber(..) | Work::Done => NO_PEER,
        };
        Err(CallError::OutcomeUnknown { peer, reason: Unknown::Closed })
    }
}

impl fmt::Debug for PendingCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.work {
            Work::Queued(_) => "queued",
            Work::Fiber(..) => "in a fiber",
            Work::Done => "ended",
        };
        f.debug_struct("PendingCall").field("work", &kind).finish_non_exhaustive()
    }
}

/// A [`PendingCall`] whose reply is a message: what generated clients return.
///
/// Dropping it cancels the call. An async task can `.await` it.
#[must_use = "dropping a PendingMessage cancels the call"]
pub struct PendingMessage<R> {
    pub(super) call: PendingCall,
    message: PhantomData<fn() -> R>,
}

impl<R: Message + Default> PendingMessage<R> {
    /// The reply of `call`, to be decoded.
    pub fn new(call: PendingCall) -> PendingMessage<R> {
        PendingMessage { call, message: PhantomData }
    }

    /// Waits for the reply and decodes it.
    ///
    /// # Errors
    /// As [`typed::call`](crate::typed::call).
    ///
    /// # Panics
    /// As [`PendingCall::wait`].
    pub fn wait(self) -> Result<R, CallError> {
        self.call.wait().and_then(Reply::decode)
    }

    /// Waits until the call is finished (`true`) or until the time `until` (`false`).
    pub fn wait_until(&mut self, until: Instant) -> bool {
        self.call.wait_until(until)
    }

    /// Whether [`wait`](Self::wait) would return at once.
    pub fn is_finished(&mut self) -> bool {
        self.call.is_finished()
    }

    /// Cancels the call, as dropping it does.
    pub fn cancel(self) {}
}

impl<R> fmt::Debug for PendingMessage<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.call.fmt(f)
    }
}
