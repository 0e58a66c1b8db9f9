//! Lets the concurrent requests of one worker share a call.
//!
//! Most of the cost of a short request is fixed: the call, a fiber at the node, and the hand-off to
//! the executor or the read barrier. So the fibers of a worker share it:
//!
//! ```text
//!   first fiber ── opens a call, lets the ready fibers run, sends it ──┬─► its answer
//!   other fiber ── adds its request, and parks ────────────────────────┴─► its answer
//! ```
//!
//! No request waits for a timer or for an earlier call. Each keeps its session and its retries.
//!
//! A node answers the first requests of a call. It stops after a large answer or a refusal. Each
//! request that it has not started then gets a call of its own.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_rpc::Target;
use fiber_rpc::trace::TraceContext;
use fiber_runtime::Fiber;
use kv_protocol::command::{Error, Read, ReadMode, ReadOutcome, Refusal, Request, Response};
use kv_protocol::slots::ShardId;
use kv_protocol::wire::requests::Answer;

/// A call is full with this number of requests, or of bytes. The next request opens another one.
const FULL_REQUESTS: usize = 256;
const FULL_BYTES: usize = 128 << 10;

/// A larger request has a call of its own.
const MAX_REQUEST_BYTES: usize = 16 << 10;

/// A call has the deadline of its first request. That of each other request may be later by at most
/// this time.
const DEADLINE_SLACK: Duration = Duration::from_millis(5);

thread_local! {
    /// The calls of this worker that requests may join.
    static OPEN: RefCell<Vec<Rc<SharedCall>>> = const { RefCell::new(Vec::new()) };
}

/// How one attempt ended.
#[derive(Clone, Debug)]
pub(super) enum Attempt {
    /// A node answered.
    Answered(Answer),
    /// The request was certainly not executed.
    NotSent(String),
    /// The request may have been executed.
    Lost(String),
}

/// The answers to the first requests of a call, or the failure of all of them.
pub(super) type Called = Result<Vec<Answer>, Attempt>;

/// What the requests of a call have in common.
#[derive(PartialEq, Eq)]
pub(super) struct Lane {
    /// An address that distinguishes the clerks of a worker, because each has its own login.
    pub(super) clerk: usize,
    pub(super) node: Target,
    pub(super) shard: Option<ShardId>,
    pub(super) read_mode: ReadMode,
}

/// Requests of different kinds share no call. So no read waits for a commit, and only answers that
/// need a stream get one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    WriteWithValues,
}

struct SharedCall {
    lane: Lane,
    kind: Kind,
    deadline: Instant,
    requests: RefCell<Vec<Request>>,
    bytes: Cell<usize>,
    /// The fibers of all requests but the first.
    waiting: RefCell<Vec<Fiber>>,
    state: RefCell<State>,
}

enum State {
    Open,
    Sent,
    /// The answers to the first requests, until their fibers take them.
    Answered(Vec<Option<Answer>>),
    Failed(Attempt),
}

/// A guard that ends a call for the other requests, also if the fiber of the first is cancelled.
struct Sender<'a>(&'a Rc<SharedCall>);

/// Makes one attempt at `request`. `call` sends a batch, and ends by `deadline`.
pub(super) fn attempt(
    lane: Lane,
    request: &Request,
    deadline: Instant,
    call: impl Fn(&[Request]) -> Called,
) -> Attempt {
    let alone = || match call(std::slice::from_ref(request)) {
        Ok(mut answers) => Attempt::Answered(answers.remove(0)),
        Err(failure) => failure,
    };
    let Some((kind, fiber)) = Kind::of(request).zip(fiber_runtime::try_current()) else { return alone() };
    let fits = |it: &&Rc<SharedCall>| it.kind == kind && it.takes(deadline) && it.lane == lane;
    if let Some(shared) = OPEN.with_borrow(|open| open.iter().rfind(fits).cloned()) {
        let position = shared.add(request);
        shared.waiting.borrow_mut().push(fiber);
        while matches!(*shared.state.borrow(), State::Open | State::Sent) {
            fiber_runtime::park();
        }
        return shared.take(position).unwrap_or_else(alone);
    }
    let shared = SharedCall::open(lane, kind, deadline);
    let sender = Sender(&shared);
    shared.add(request);
    fiber_runtime::yield_last();
    shared.close();
    let requests = shared.requests.take();
    if requests.len() == 1 {
        return alone();
    }
    shared.state.replace(State::Sent);
    shared.state.replace(match call(&requests) {
        Ok(answers) => State::Answered(answers.into_iter().map(Some).collect()),
        // The node refuses a whole call for one request that its user may not make.
        Err(Attempt::Answered(_)) => State::Answered(Vec::new()),
        Err(failure) => State::Failed(failure),
    });
    drop(sender);
    shared.take(0).unwrap_or_else(alone)
}

impl Kind {
    /// Returns `None` if the request needs a call of its own.
    fn of(request: &Request) -> Option<Kind> {
        // A call belongs to one trace.
        if request.payload_bytes() > MAX_REQUEST_BYTES || TraceContext::current().is_some() {
            return None;
        }
        match request {
            Request::Read(Read::Get { .. } | Read::Length { .. }) => Some(Kind::Read),
            // They may take long, or ask all shards.
            Request::Read(_) => None,
            Request::Write(command) if command.write.returns_values() => Some(Kind::WriteWithValues),
            Request::Write(_) => Some(Kind::Write),
        }
    }
}

impl SharedCall {
    fn open(lane: Lane, kind: Kind, deadline: Instant) -> Rc<SharedCall> {
        let expected = FULL_REQUESTS.min(1 + fiber_runtime::ready_fibers());
        let call = Rc::new(SharedCall {
            lane,
            kind,
            deadline,
            requests: RefCell::new(Vec::with_capacity(expected)),
            bytes: Cell::new(0),
            waiting: RefCell::new(Vec::with_capacity(expected - 1)),
            state: RefCell::new(State::Open),
        });
        OPEN.with_borrow_mut(|open| open.push(Rc::clone(&call)));
        call
    }

    /// Whether a request with this deadline may join.
    fn takes(&self, deadline: Instant) -> bool {
        (self.deadline..=self.deadline + DEADLINE_SLACK).contains(&deadline)
    }

    /// Returns the position of the request in the call.
    fn add(self: &Rc<Self>, request: &Request) -> usize {
        let mut requests = self.requests.borrow_mut();
        requests.push(request.clone());
        self.bytes.update(|sum| sum + request.payload_bytes());
        if requests.len() >= FULL_REQUESTS || self.bytes.get() >= FULL_BYTES {
            self.close();
        }
        requests.len() - 1
    }

    fn close(self: &Rc<Self>) {
        OPEN.with_borrow_mut(|open| open.retain(|other| !Rc::ptr_eq(other, self)));
    }

    /// Returns how the call has ended for one request. `None` if the node has not started it.
    fn take(&self, position: usize) -> Option<Attempt> {
        match &mut *self.state.borrow_mut() {
            State::Answered(answers) => {
                let answer = answers.get_mut(position)?.take().filter(|answer| !is_skipped(answer))?;
                Some(Attempt::Answered(answer.map(with_own_memory)))
            }
            State::Failed(failure) => Some(failure.clone()),
            State::Open | State::Sent => unreachable!("request {position} is taken before its call ends"),
        }
    }
}

impl Drop for Sender<'_> {
    fn drop(&mut self) {
        let Sender(call) = self;
        call.close();
        let mut state = call.state.borrow_mut();
        match *state {
            State::Open => *state = State::Answered(Vec::new()),
            State::Sent => *state = State::Failed(Attempt::Lost("its call was cancelled".to_owned())),
            State::Answered(_) | State::Failed(_) => {}
        }
        call.waiting.take().iter().for_each(Fiber::unpark);
    }
}

/// Whether the node has not started a request because of another one in its call.
fn is_skipped(answer: &Answer) -> bool {
    matches!(answer, Err(Error::NotExecuted { reason: Refusal::Skipped, .. }))
}

/// Copies the value of a response. A slice would keep the answers of the whole call in memory.
fn with_own_memory(mut response: Response) -> Response {
    let value = match &mut response {
        Response::Read(ReadOutcome::Value(value)) => Some(value),
        Response::Read(_) => None,
        Response::Written(outcome) => outcome.value_mut(),
    };
    if let Some(Some(value)) = value {
        *value = Bytes::copy_from_slice(value);
    }
    response
}
