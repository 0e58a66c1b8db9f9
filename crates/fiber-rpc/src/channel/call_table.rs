//! The calls of one connection that wait for their replies, and its open streams.
//!
//! A call's request waits in the outbox. The writer asks this table whether the request is still
//! wanted before it sends it. So a call that gives up earlier can say with certainty that nothing
//! was sent.
//!
//! Thousands of calls may wait, and by the time its reply arrives, the entry of a call is no longer
//! in the processor's cache. So the entries of the table are as small as possible, and the oneshot
//! channels for the replies are reused.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::sync::{Spin, oneshot};
use rustc_hash::FxHashMap;

use crate::error::{CallError, Unknown};
use crate::flow::StreamCore;
use crate::message::Message;
use crate::metadata::Metadata;
use crate::request::{Reply, Request};

/// A result as it arrived. The fiber that waits for it decompresses it, not the reader.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Arrived {
    pub(super) message: Message,
    pub(super) metadata: Metadata,
    pub(super) peer: SocketAddr,
}

impl Arrived {
    /// Wraps the reply of another caller as if it had arrived here.
    pub(crate) fn plain(reply: Reply) -> Arrived {
        let message = Message { payload: reply.payload, ..Message::default() };
        Arrived { message, metadata: reply.metadata, peer: reply.peer }
    }

    /// The reply, of at most `limit` bytes if it has to be decompressed.
    pub(crate) fn reply(self, limit: usize) -> Result<Reply, CallError> {
        let Arrived { message, metadata, peer } = self;
        let payload = message.unpacked(limit).map_err(|error| CallError::OutcomeUnknown {
            peer,
            reason: Unknown::BadReply { cause: error.to_string().into() },
        })?;
        Ok(Reply { payload, metadata, peer })
    }
}

/// How a call ended.
pub(crate) type Outcome = Result<Arrived, CallError>;

/// A stream as the client sees it.
pub(super) struct StreamCall {
    pub(super) core: StreamCore<CallError>,
    /// The metadata that came with the end.
    pub(super) trailers: Spin<Metadata>,
}

/// A request that waits to be sent.
#[derive(Debug)]
pub(super) struct Unsent {
    /// Without its payload.
    pub(super) request: Request,
    /// The request's payload, packed.
    pub(super) message: Message,
    pub(super) stream: bool,
}

impl Unsent {
    /// Returns the room that it takes in the outbox; the header is estimated.
    pub(super) fn size(&self) -> usize {
        Unsent::size_of(&self.request, self.message.payload.len())
    }

    /// Returns the room for `request` with a payload of `bytes`.
    pub(super) fn size_of(request: &Request, bytes: usize) -> usize {
        request.service.len() + request.method.len() + bytes + 32
    }
}

/// The state in which [`Calls::give_up`] found the call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum GaveUp {
    /// The request was not sent.
    Unsent,
    /// The request was sent, or is being sent.
    Sent,
    /// The call had ended; its outcome is in the receiver.
    TooLate,
}

/// Why a call was not opened.
pub(super) enum Refused {
    TooManyCalls,
    /// The connection ended for this reason.
    Ended(Arc<str>),
}

enum ReplyTo {
    Caller(oneshot::Sender<Outcome>),
    Stream(Arc<StreamCall>),
}

struct Waiting {
    reply: ReplyTo,
    sent: bool,
}

/// Most receivers that are kept for reuse: a connection that is idle after a burst holds some
/// 100 KiB.
const MAX_SPARE: usize = 512;

/// # Invariants
/// - A call is open from [`open`](Self::open) until it is completed, given up, or failed with all
///   others. Exactly one of these removes it from the table, and that one decides its outcome.
pub(super) struct Calls {
    state: Spin<State>,
    max: usize,
}

struct State {
    last_id: u64,
    open: FxHashMap<u64, Waiting>,
    /// Receivers of calls that have their outcome.
    spare: Vec<oneshot::Receiver<Outcome>>,
    ended: Option<Arc<str>>,
}

impl Calls {
    pub(super) fn new(max: usize) -> Calls {
        let state = State { last_id: 0, open: FxHashMap::default(), spare: Vec::new(), ended: None };
        Calls { state: Spin::new(state), max }
    }

    /// Opens a call. The receiver gets its outcome, and can be returned with
    /// [`recycle`](Self::recycle).
    pub(super) fn open(&self) -> Result<(u64, oneshot::Receiver<Outcome>), Refused> {
        let spare = self.state.lock(|state| state.spare.pop());
        // Memory is allocated, and perhaps freed, outside the lock.
        let (reply, receiver) = spare.and_then(oneshot::Receiver::renew).unwrap_or_else(oneshot::channel);
        Ok((self.insert(ReplyTo::Caller(reply))?, receiver))
    }

    /// Opens a stream; `stream` gets its messages.
    pub(super) fn open_stream(&self, stream: &Arc<StreamCall>) -> Result<u64, Refused> {
        self.insert(ReplyTo::Stream(Arc::clone(stream)))
    }

    fn insert(&self, reply: ReplyTo) -> Result<u64, Refused> {
        // A refused call is dropped outside the lock.
        let mut reply = Some(reply);
        self.state.lock(|state| {
            if let Some(cause) = &state.ended {
                return Err(Refused::Ended(Arc::clone(cause)));
            }
            if state.open.len() >= self.max {
                return Err(Refused::TooManyCalls);
            }
            state.last_id += 1;
            let waiting = reply.take().map(|reply| (state.last_id, Waiting { reply, sent: false }));
            state.open.extend(waiting);
            Ok(state.last_id)
        })
    }

    /// Takes back the receiver of a call that has its outcome, or needs none.
    pub(super) fn recycle(&self, receiver: oneshot::Receiver<Outcome>) {
        let mut receiver = Some(receiver);
        self.state.lock(|state| {
            if state.spare.len() < MAX_SPARE {
                state.spare.extend(receiver.take());
            }
        });
    }

    /// Returns a number that no call has, for a message in parts that belongs to no call.
    pub(super) fn spare_id(&self) -> u64 {
        self.state.lock(|state| {
            state.last_id += 1;
            state.last_id
        })
    }

    /// For the writer: returns whether a call is still wanted at `now`. If so, its request is sent,
    /// and from here on its outcome may be unknown.
    pub(super) fn depart(&self, id: u64, deadline: Instant, now: Instant) -> bool {
        self.state.lock(|state| match state.open.get_mut(&id) {
            // A call whose deadline has passed is left to its caller, which is about to find that
            // nothing was sent.
            Some(waiting) if deadline > now => !std::mem::replace(&mut waiting.sent, true),
            _ => false,
        })
    }

    /// Returns the stream of a call, for a message that arrives in it.
    pub(super) fn stream(&self, id: u64) -> Option<Arc<StreamCall>> {
        self.state.lock(|state| match &state.open.get(&id)?.reply {
            ReplyTo::Stream(stream) => Some(Arc::clone(stream)),
            ReplyTo::Caller(_) => None,
        })
    }

    /// Whether a caller still waits for this call.
    pub(super) fn is_open(&self, id: u64) -> bool {
        self.state.lock(|state| state.open.contains_key(&id))
    }

    /// Ends a call with its reply; `false` if no caller waits for it any more.
    pub(super) fn complete(&self, id: u64, outcome: Outcome) -> bool {
        match self.state.lock(|state| state.open.remove(&id)) {
            Some(waiting) => waiting.end(outcome),
            None => false,
        }
    }

    pub(super) fn give_up(&self, id: u64) -> GaveUp {
        match self.state.lock(|state| state.open.remove(&id)) {
            None => GaveUp::TooLate,
            Some(Waiting { sent: false, .. }) => GaveUp::Unsent,
            Some(Waiting { sent: true, .. }) => GaveUp::Sent,
        }
    }

    /// If no call is open, refuses calls from now on. Returns whether that is so. A refused call
    /// was not sent.
    pub(super) fn end_if_idle(&self, cause: &Arc<str>) -> bool {
        self.state.lock(|state| {
            let idle = state.open.is_empty();
            if idle {
                state.ended = Some(Arc::clone(cause));
            }
            idle
        })
    }

    /// Ends every call because the connection has ended. `outcome` gets whether the call had been
    /// sent.
    pub(super) fn fail_all(&self, cause: &Arc<str>, outcome: impl Fn(bool) -> CallError) {
        let open = self.state.lock(|state| {
            state.ended = Some(Arc::clone(cause));
            std::mem::take(&mut state.open)
        });
        for waiting in open.into_values() {
            let error = outcome(waiting.sent);
            // A caller that has cancelled needs no answer.
            waiting.end(Err(error));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.state.lock(|state| state.open.len())
    }
}

impl Waiting {
    fn end(self, outcome: Outcome) -> bool {
        match self.reply {
            // The caller may have cancelled between the two steps. Its reply is dropped then, too.
            ReplyTo::Caller(reply) => reply.send(outcome).is_ok(),
            ReplyTo::Stream(stream) => {
                match outcome {
                    Ok(arrived) => {
                        stream.trailers.lock(|trailers| *trailers = arrived.metadata);
                        stream.core.finish(true);
                    }
                    Err(error) => stream.core.finish_with(error),
                }
                true
            }
        }
    }
}

#[cfg(test)]
mod tests;
