//! One call on the server: its checks, its execution, its reply.

use std::mem::take;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, Runs, stacks, time, time_runs, with_deadline};

use super::Shared;
use super::around::around;
use super::handler_threads::Task;
use super::methods::{Method, Progress};
use super::server_stream::{OpenStream, deadline_passed};
use super::session::{Connection, Outbound};
use super::shedding::Entry;
use crate::deadline;
use crate::disconnect::Disconnect;
use crate::frame::{Frame, Header, SendQueue, flags};
use crate::message::Message;
use crate::metadata::Metadata;
use crate::reflection::MethodKind;
use crate::service::cancellation::Cancellation;
use crate::service::{CallContext, Dispatch, Service, streams};
use crate::status::{Code, Status};

/// The percentage of [`stacks`] that calls leave to the other fibers of the program.
const STACK_RESERVE: u8 = 2;

/// A method whose calls queue leaves one in this many of a connection's calls to other methods.
const CALLS_PER_SPARE: usize = 64;

/// A call that has been admitted to run in a fiber of its own.
///
/// # Invariants
/// - From admission to drop it is counted in its connection and in the server, also after its
///   caller has gone.
/// - A call that is not one-way is answered exactly once, even if its service panics or its fiber
///   is cancelled.
pub(super) struct Call {
    shared: Arc<Shared>,
    connection: Arc<Connection>,
    call_id: u64,
    one_way: bool,
    bytes: usize,
    /// Bytes of its reply while the reply waits for room.
    reply: usize,
    /// Whether the limits of its peer count this call.
    is_counted: bool,
    /// Whether they count its bytes.
    bytes_are_counted: bool,
    /// Whether it has taken one of the last places of its connection.
    is_spare: bool,
    answered: bool,
}

/// An admitted call that no fiber runs yet.
pub(super) type StartableCall = (Call, Job);

impl Task for StartableCall {
    fn run(self) {
        let (call, job) = self;
        call.run(job, true);
    }
}

/// A call that its method has admitted. The drop reports to the method how the call has ended.
struct Attempt {
    method: Arc<Method>,
    entry: Option<Entry>,
    progress: Progress,
    /// How long the handler has held its thread, if that decides where later calls run.
    runs: Option<Runs>,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.method.end(self.entry, self.progress, self.runs);
    }
}

/// Why a call is not run.
enum Refused {
    /// The caller gets this status.
    With(Status),
    /// A running call has the same number: the table could not distinguish the two, and would lose
    /// one.
    NumberInUse,
}

impl From<Status> for Refused {
    fn from(status: Status) -> Refused {
        Refused::With(status)
    }
}

/// What the reader knows of a call that needs a fiber.
struct Arrival {
    call_id: u64,
    since: Instant,
    /// The time from `since` to the deadline, if the caller would learn of a refusal.
    budget: Option<Duration>,
    /// Bytes of the decompressed arguments, which the call will hold.
    size: usize,
    limit: usize,
    streaming: bool,
    dispatch: Dispatch,
}

/// The method to run, and its arguments.
pub(super) struct Job {
    attempt: Attempt,
    cx: CallContext,
    message: Message,
    /// Bytes of a message after decompression.
    limit: usize,
    stream: Option<Arc<OpenStream>>,
}

impl Call {
    /// Handles a request, which began to arrive at `since`, on the reader fiber. Only an inline
    /// method may wait here.
    pub(super) fn handle(
        shared: &Arc<Shared>,
        connection: &Arc<Connection>,
        frame: &mut Frame,
        one_way: bool,
        since: Instant,
    ) -> Result<(), Disconnect> {
        shared.counters.calls.fetch_add(1, Ordering::Relaxed);
        let Frame { header, payload } = frame;
        let call_id = header.call_id;
        match Call::begin(shared, connection, header, take(payload), one_way, since) {
            Ok(()) => {}
            // The client would take an answer for that of the other call.
            Err(Refused::NumberInUse) => return Err(Disconnect::NumberInUse { call_id }),
            Err(Refused::With(status)) => {
                // No service has a name that is not UTF-8.
                let name = |name| std::str::from_utf8(name).unwrap_or("");
                shared.count_refusal(name(&header.service_name), name(&header.method_name), status.code());
                if !one_way {
                    connection.push(Outbound::failure(call_id, status));
                }
            }
        }
        Ok(())
    }

    /// Finds the method and runs it, or starts a fiber that does. An error is the reply.
    fn begin(
        shared: &Arc<Shared>,
        connection: &Arc<Connection>,
        header: &mut Header,
        payload: Bytes,
        one_way: bool,
        since: Instant,
    ) -> Result<(), Refused> {
        let Some(methods) = shared.services.get(&header.service_name[..]) else {
            return Err(Status::unknown_service(&String::from_utf8_lossy(&header.service_name)).into());
        };
        let service = &methods.service;
        let Ok(method) = std::str::from_utf8(&header.method_name) else {
            return Err(Status::refusal(Code::UnknownMethod, "the method's name is not UTF-8").into());
        };
        // If a streaming method is called without a stream, the method itself answers. A one-way
        // call has no place in the table of numbers, so a stream of it could not be ended.
        let streaming = header.has(flags::STREAM) && !one_way;
        if streaming && service.method_kind(method) == MethodKind::Unary {
            let text = format!("{method} is not a streaming method");
            return Err(Status::refusal(Code::InvalidArgument, text).into());
        }
        let limit = shared.limit_of_method(&**service, method);
        let size = payload.len().max(usize::try_from(header.original_size).unwrap_or(usize::MAX));
        if size > limit {
            let text = format!("arguments of {size} bytes exceed the limit of {limit} of {method}");
            return Err(Status::refusal(Code::InvalidArgument, text).into());
        }
        let dispatch = service.dispatch(method);
        let message = Message::of(header, payload);
        let call_id = header.call_id;
        let mut cx = CallContext {
            peer: connection.peer,
            peer_identity: connection.peer_identity(),
            connection_state: connection.clone(),
            deadline: deadline::from_wire(header.deadline_us, since),
            one_way,
            call_id,
            trace_context: take(&mut header.trace_context),
            metadata: take(&mut header.metadata).into(),
            reply: Spin::new(Metadata::new()),
            cancellation: Cancellation::default(),
        };
        if dispatch == Dispatch::Inline && !streaming {
            if connection.running.read(|running| running.stopping) {
                return Err(stopping().into());
            }
            let wanted = message.wanted();
            connection.runs_inline.store(true, Ordering::Relaxed);
            let result = run_inline(shared, &**service, &mut cx, method, message, limit);
            connection.runs_inline.store(false, Ordering::Relaxed);
            if !one_way {
                let result = fit(shared, connection, result);
                // Short replies may exceed the bound, and the reader stops at it. Long replies have
                // a bound of their own, and wait here. A gRPC session would wait for itself.
                if let Some(long) = result.as_ref().ok().filter(|payload| SendQueue::is_long(payload))
                    && !connection.client().is_grpc
                {
                    connection.outbox().release_writer();
                    connection.outbox().wait_room(long.len(), None);
                }
                connection.push(Outbound::result(call_id, result, wanted, &mut cx));
            }
            return Ok(());
        }
        let method = methods.get(method);
        let budget = (cx.deadline.is_some() && !one_way).then(|| Duration::from_micros(header.deadline_us));
        let arrival = Arrival { call_id, since, budget, size, limit, streaming, dispatch };
        Call::spawn(shared, connection, method, cx, message, arrival)
    }

    /// Admits a call and starts its fiber. Not inlined, to keep the stack of inline methods short.
    #[inline(never)]
    fn spawn(
        shared: &Arc<Shared>,
        connection: &Arc<Connection>,
        method: Arc<Method>,
        mut cx: CallContext,
        message: Message,
        arrival: Arrival,
    ) -> Result<(), Refused> {
        let Arrival { call_id, since, budget, size, limit, streaming, dispatch } = arrival;
        let stream = streaming
            .then(|| OpenStream::new(shared, connection, call_id, cx.deadline, limit, message.wanted()));
        let bytes = size + cx.metadata.memory();
        let mut call = Call::admit(shared, connection, call_id, cx.one_way, bytes, stream.as_ref())?;
        let Some(verdict) = method.admit(since, budget, streaming, call.is_spare) else {
            call.answered = true;
            return Err(shed(shared).into());
        };
        cx.trace_context = Bytes::copy_from_slice(&cx.trace_context);
        cx.metadata.compact();
        if !cx.one_way {
            cx.cancellation.follow(connection.clone(), call_id);
        }
        let threads = shared.handler_threads.as_ref().filter(|_| dispatch == Dispatch::Fiber);
        let aside = threads.filter(|_| !verdict.is_trusted).map(|threads| (threads, Arc::clone(&method)));
        let runs = threads.map(|_| Runs::default());
        let attempt = Attempt { method, entry: verdict.entry, progress: Progress::NotRun, runs };
        let job = Job { attempt, cx, message, limit, stream };
        // The reply comes back through the outbox, wherever the call runs.
        if let Some((threads, method)) = aside {
            if let Some((call, job)) = threads.submit(&method, connection.key, (call, job)) {
                call.start_on_workers(shared, job);
            }
        } else if dispatch == Dispatch::Fiber {
            call.start_on_workers(shared, job);
        } else {
            // These calls stay on the worker of their connection, so they cannot take turns with
            // others.
            drop(FiberBuilder::new().name("rpc call").spawn_local(move || call.run(job, false)));
        }
        Ok(())
    }

    #[inline(always)]
    fn start_on_workers(self, shared: &Shared, job: Job) {
        let ticket = shared.turns.enter(self.connection.key, (self, job));
        drop(FiberBuilder::new().name("rpc call").spawn(move || {
            let (call, job) = ticket.redeem();
            call.run(job, false);
        }));
    }

    /// Admits the call and counts it, or refuses it at a limit.
    fn admit(
        shared: &Arc<Shared>,
        connection: &Arc<Connection>,
        call_id: u64,
        one_way: bool,
        bytes: usize,
        stream: Option<&Arc<OpenStream>>,
    ) -> Result<Call, Refused> {
        let limits = &shared.limits;
        let admitted = connection.running.with(|running| {
            if !one_way && running.is_open(call_id) {
                Err(Refused::NumberInUse)
            } else if running.stopping {
                Err(stopping().into())
            } else if running.calls >= limits.max_calls_per_connection {
                Err(overloaded("too many calls on this connection").into())
            } else if running.bytes + bytes > limits.max_call_bytes_per_connection && running.calls > 0 {
                Err(overloaded("too many bytes of arguments on this connection").into())
            } else {
                running.calls += 1;
                running.bytes += bytes;
                if !one_way {
                    running.insert(call_id, stream.cloned());
                }
                Ok(running.calls)
            }
        });
        if matches!(&admitted, Err(Refused::With(status)) if status.code() == Code::Overloaded) {
            shared.counters.overloaded.fetch_add(1, Ordering::Relaxed);
        }
        let free = limits.max_calls_per_connection - admitted?;
        // From here on the drop of `call` reverts what was counted.
        let mut call = Call {
            shared: Arc::clone(shared),
            connection: Arc::clone(connection),
            call_id,
            one_way,
            bytes,
            reply: 0,
            is_counted: false,
            bytes_are_counted: false,
            is_spare: free < limits.max_calls_per_connection / CALLS_PER_SPARE,
            answered: true,
        };
        let refused = |message| {
            shared.counters.overloaded.fetch_add(1, Ordering::Relaxed);
            overloaded(message)
        };
        connection.share.take_call(shared).map_err(refused)?;
        call.is_counted = true;
        connection.share.take_bytes(shared, bytes).map_err(refused)?;
        call.bytes_are_counted = true;
        call.answered = false;
        Ok(call)
    }

    /// Body of the call's fiber. `was_queued` says that the call has waited for a handler thread.
    fn run(mut self, job: Job, was_queued: bool) {
        let Job { mut attempt, mut cx, message, limit, stream } = job;
        let method = &*attempt.method;
        let (service, name) = (&*method.service, &*method.name);
        let interruptible = service.is_interruptible(name);
        let fiber = interruptible.then(fiber_runtime::current);
        let most = self.shared.limits.max_call_bytes_per_connection;
        let (mut wanted, unread) = self
            .connection
            .running
            .with(|running| (running.start(self.call_id, fiber), running.replies > most));
        if wanted && unread {
            wanted = self.wait_for_reader(most, cx.deadline);
        }
        if !wanted && !self.one_way {
            // No caller waits for an answer.
            self.answered = true;
            if cx.remaining().is_some_and(|left| left.is_zero()) {
                attempt.progress = Progress::Expired;
            }
            return;
        }
        let compression = message.wanted();
        let deadline = cx.deadline.filter(|_| interruptible);
        let can_be_shed = was_queued && attempt.entry.is_some() && !self.one_way;
        // Checked here, because a fiber takes its stack when it starts.
        let result = if stacks::check_reserve(STACK_RESERVE).is_err() {
            self.shared.counters.overloaded.fetch_add(1, Ordering::Relaxed);
            Err(overloaded("no stacks for more calls"))
        } else if can_be_shed && cx.deadline.is_some_and(|deadline| method.is_hopeless(deadline)) {
            attempt.progress = Progress::Expired;
            self.shared.count_refusal(service.name(), name, Code::Overloaded);
            Err(shed(&self.shared))
        } else {
            let invoke = |now| match &stream {
                None => unary(&self.shared, service, &mut cx, name, message, limit, now),
                Some(stream) => streaming(&self.shared, service, &mut cx, name, stream, now),
            };
            let invoke = |now| match deadline {
                None => invoke(now),
                Some(deadline) => {
                    with_deadline(deadline, || invoke(now)).unwrap_or_else(|_| Err(deadline_passed()))
                }
            };
            attempt.progress = Progress::Begun;
            let result = match &mut attempt.runs {
                // The beginning of the timing reads the clock.
                Some(runs) => time_runs(runs, || invoke(time::recent())),
                None => invoke(time::now()),
            };
            attempt.progress = progress_of(&result);
            result
        };
        // The wait for a caller that does not read is no part of the method's latency.
        drop(attempt);
        if !self.one_way {
            // The reply counts as running until it is queued, so waiting replies are bounded, too.
            let result = fit(&self.shared, &self.connection, result);
            self.wait_for_room(result.as_ref().map_or(0, Bytes::len));
            self.answered = true;
            self.connection.push(Outbound::result(self.call_id, result, compression, &mut cx));
        }
        if let Some(stream) = stream {
            // Fibers that still hold an end of the stream find the call ended.
            stream.core.finish(true);
        }
    }

    /// Before the call: the peer does not read its replies fast enough. Waits until at most `most`
    /// bytes of replies wait for room, so that no more are made for it. Returns whether the call is
    /// still wanted.
    fn wait_for_reader(&self, most: usize, deadline: Option<Instant>) -> bool {
        let connection = &self.connection;
        connection.running.wait(deadline, |running| {
            (running.replies <= most || connection.outbox().is_closed()).then_some(())
        });
        connection.running.read(|running| !running.is_cancelled(self.call_id))
    }

    /// After the call: waits until its reply fits into the outbox. Meanwhile it counts as held for
    /// the peer.
    fn wait_for_room(&mut self, reply: usize) {
        if self.connection.outbox().has_room(reply) {
            return;
        }
        self.reply = reply;
        self.connection.share.add_bytes(&self.shared, reply);
        self.connection.running.with(|running| {
            running.replies += reply;
        });
        self.connection.outbox().wait_room_late(reply);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.answered && !self.one_way {
            let status = Status::new(Code::Internal, "the service did not finish the call");
            self.connection.push(Outbound::failure(self.call_id, status));
        }
        if self.is_counted {
            self.connection.share.give_call(&self.shared);
        }
        if self.bytes_are_counted {
            self.connection.share.give_bytes(&self.shared, self.bytes + self.reply);
        }
        let (one_way, reply) = (self.one_way, self.reply);
        // The rest of the call in the table is dropped outside the lock.
        drop(self.connection.running.update_if(|running| {
            running.calls -= 1;
            running.bytes -= self.bytes;
            running.replies -= reply;
            let left = (!one_way).then(|| running.remove(self.call_id));
            (
                left,
                reply > 0
                    || (running.calls == 0 && (running.stopping || running.draining || running.is_awaited)),
            )
        }));
    }
}

/// Refuses a call whose deadline has passed: no caller waits for it any more.
fn check_deadline(
    shared: &Shared,
    service: &dyn Service,
    cx: &CallContext,
    method: &str,
    now: Instant,
) -> Result<(), Status> {
    if cx.deadline.is_none_or(|deadline| deadline > now) {
        return Ok(());
    }
    shared.counters.expired.fetch_add(1, Ordering::Relaxed);
    shared.count_refusal(service.name(), method, Code::DeadlineExceeded);
    Err(Status::refusal(Code::DeadlineExceeded, "the deadline passed before the call was started"))
}

/// Runs a unary method with its metrics and interceptors. Every unary call goes through here.
fn unary(
    shared: &Shared,
    service: &dyn Service,
    cx: &mut CallContext,
    method: &str,
    message: Message,
    limit: usize,
    now: Instant,
) -> Result<Bytes, Status> {
    check_deadline(shared, service, cx, method, now)?;
    let payload = message.unpacked(limit).map_err(|error| {
        shared.count_refusal(service.name(), method, Code::InvalidArgument);
        Status::refusal(Code::InvalidArgument, format!("the arguments cannot be decompressed: {error}"))
    })?;
    let bytes = payload.len();
    let mut payload = Some(payload);
    let names = (service.name(), method, MethodKind::Unary);
    around(shared, cx, names, now, bytes, None, |cx| {
        service.call(cx, method, payload.take().unwrap_or_default())
    })
}

/// Runs a streaming method with its metrics and interceptors.
fn streaming(
    shared: &Shared,
    service: &dyn Service,
    cx: &mut CallContext,
    method: &str,
    stream: &Arc<OpenStream>,
    now: Instant,
) -> Result<Bytes, Status> {
    check_deadline(shared, service, cx, method, now)?;
    let names = (service.name(), method, service.method_kind(method));
    around(shared, cx, names, now, 0, Some(&stream.traffic), |cx| {
        let (incoming, outgoing) = streams::ends(stream.clone());
        service.stream(cx, method, incoming, outgoing).map(|()| Bytes::new())
    })
}

/// Runs a method on the reader fiber. A panic of the service ends this call, not the connection.
fn run_inline(
    shared: &Shared,
    service: &dyn Service,
    cx: &mut CallContext,
    method: &str,
    message: Message,
    limit: usize,
) -> Result<Bytes, Status> {
    match catch_unwind(AssertUnwindSafe(|| unary(shared, service, cx, method, message, limit, time::now()))) {
        Ok(result) => result,
        Err(panic) if panic.is::<&'static str>() || panic.is::<String>() => {
            Err(Status::new(Code::Internal, "the service panicked"))
        }
        // The runtime unwinds cancelled fibers with a payload of its own.
        Err(other) => resume_unwind(other),
    }
}

/// Checks that the reply is not larger than either side allows.
#[inline]
fn fit(shared: &Shared, connection: &Connection, result: Result<Bytes, Status>) -> Result<Bytes, Status> {
    let limit = shared.limits.frame.max_payload.min(connection.client().max_message);
    match result {
        Ok(payload) if payload.len() > limit => {
            let message = format!("the reply of {} bytes exceeds the limit of {limit}", payload.len());
            Err(Status::new(Code::Internal, message))
        }
        result => result,
    }
}

/// Returns how far a call with this result has come.
fn progress_of(result: &Result<Bytes, Status>) -> Progress {
    let Err(status) = result else { return Progress::Served };
    match status.code() {
        Code::DeadlineExceeded if status.is_not_started() => Progress::Expired,
        Code::UnknownMethod => Progress::NotRun,
        Code::DeadlineExceeded | Code::Cancelled => Progress::Begun,
        _ if status.is_not_started() => Progress::NotRun,
        _ => Progress::Served,
    }
}

/// Counts a call that would miss its deadline, and returns its answer.
#[cold]
fn shed(shared: &Shared) -> Status {
    shared.counters.overloaded.fetch_add(1, Ordering::Relaxed);
    overloaded("the calls in flight would keep this one beyond its deadline")
}

fn stopping() -> Status {
    Status::refusal(Code::Unavailable, "the server is shutting down")
}

fn overloaded(message: &'static str) -> Status {
    Status::refusal(Code::Overloaded, message)
}
