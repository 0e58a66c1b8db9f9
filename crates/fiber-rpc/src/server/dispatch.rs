//! One call on the server: its checks, its execution, its reply.

use std::mem::take;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use fiber_runtime::{FiberBuilder, stacks, time, with_deadline};

use super::Shared;
use super::around::around;
use super::server_stream::{OpenStream, deadline_passed};
use super::session::{Connection, Outbound};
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
    answered: bool,
}

/// An admitted call that no fiber runs yet.
pub(super) type StartableCall = (Call, Job);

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

/// The method to run, and its arguments.
pub(super) struct Job {
    service: Arc<dyn Service>,
    method: Bytes,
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
        let Some(service) = shared.services.get(&header.service_name[..]) else {
            return Err(Status::unknown_service(&String::from_utf8_lossy(&header.service_name)).into());
        };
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
                // a bound of their own, and wait here.
                if let Some(long) = result.as_ref().ok().filter(|payload| SendQueue::is_long(payload)) {
                    connection.outbox().release_writer();
                    connection.outbox().wait_room(long.len(), None);
                }
                connection.push(Outbound::result(call_id, result, wanted, &mut cx));
            }
            return Ok(());
        }
        // The call may take long, and borrowed names would hold their read buffer.
        let method = Bytes::copy_from_slice(&header.method_name);
        let job = Job { service: Arc::clone(service), method, cx, message, limit, stream: None };
        Call::spawn(shared, connection, job, call_id, size, streaming, dispatch)
    }

    /// Admits a call and starts its fiber. `size` covers the decompressed arguments, because the
    /// call will hold them. Not inlined, to keep the stack of inline methods short.
    #[inline(never)]
    fn spawn(
        shared: &Arc<Shared>,
        connection: &Arc<Connection>,
        mut job: Job,
        call_id: u64,
        size: usize,
        streaming: bool,
        dispatch: Dispatch,
    ) -> Result<(), Refused> {
        let cx = &mut job.cx;
        job.stream = streaming.then(|| {
            OpenStream::new(shared, connection, call_id, cx.deadline, job.limit, job.message.wanted())
        });
        let bytes = size + cx.metadata.memory();
        let call = Call::admit(shared, connection, call_id, cx.one_way, bytes, job.stream.as_ref())?;
        cx.trace_context = Bytes::copy_from_slice(&cx.trace_context);
        cx.metadata.compact();
        if !cx.one_way {
            cx.cancellation.follow(connection.clone(), call_id);
        }
        // The reply comes back through the outbox, wherever the call runs.
        let builder = FiberBuilder::new().name("rpc call");
        drop(match dispatch {
            Dispatch::Fiber => {
                let ticket = shared.turns.enter(connection.key, (call, job));
                builder.spawn(move || {
                    let (call, job) = ticket.redeem();
                    call.run(job);
                })
            }
            // These calls stay on the worker of their connection, so they cannot take turns with
            // others.
            Dispatch::Local | Dispatch::Inline => builder.spawn_local(move || call.run(job)),
        });
        Ok(())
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
                Ok(())
            }
        });
        if matches!(&admitted, Err(Refused::With(status)) if status.code() == Code::Overloaded) {
            shared.counters.overloaded.fetch_add(1, Ordering::Relaxed);
        }
        admitted?;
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

    /// Body of the call's fiber.
    fn run(mut self, job: Job) {
        let method = std::str::from_utf8(&job.method).expect("the reader checked the name");
        let interruptible = job.service.is_interruptible(method);
        let fiber = interruptible.then(fiber_runtime::current);
        let most = self.shared.limits.max_call_bytes_per_connection;
        let (mut wanted, unread) = self
            .connection
            .running
            .with(|running| (running.start(self.call_id, fiber), running.replies > most));
        if wanted && unread {
            wanted = self.wait_for_reader(most, job.cx.deadline);
        }
        if !wanted && !self.one_way {
            // No caller waits for an answer.
            self.answered = true;
            return;
        }
        let (mut cx, compression) = (job.cx, job.message.wanted());
        let deadline = cx.deadline.filter(|_| interruptible);
        let invoke = || match &job.stream {
            None => unary(&self.shared, &*job.service, &mut cx, method, job.message, job.limit),
            Some(stream) => streaming(&self.shared, &*job.service, &mut cx, method, stream),
        };
        let result = match deadline {
            // Checked here, because a fiber takes its stack when it starts.
            _ if stacks::check_reserve(STACK_RESERVE).is_err() => {
                self.shared.counters.overloaded.fetch_add(1, Ordering::Relaxed);
                Err(overloaded("no stacks for more calls"))
            }
            None => invoke(),
            Some(deadline) => with_deadline(deadline, invoke).unwrap_or_else(|_| Err(deadline_passed())),
        };
        if !self.one_way {
            // The reply counts as running until it is queued, so waiting replies are bounded, too.
            let result = fit(&self.shared, &self.connection, result);
            self.wait_for_room(result.as_ref().map_or(0, Bytes::len));
            self.answered = true;
            self.connection.push(Outbound::result(self.call_id, result, compression, &mut cx));
        }
        if let Some(stream) = job.stream {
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
) -> Result<Bytes, Status> {
    // The clock is read once for the deadline and the figures.
    let now = time::now();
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
) -> Result<Bytes, Status> {
    let now = time::now();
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
    match catch_unwind(AssertUnwindSafe(|| unary(shared, service, cx, method, message, limit))) {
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

fn stopping() -> Status {
    Status::refusal(Code::Unavailable, "the server is shutting down")
}

fn overloaded(message: &'static str) -> Status {
    Status::refusal(Code::Overloaded, message)
}
