//! The client's end of a stream.
//!
//! A stream may race with the go-away of its connection, and the server then refuses it. So a young
//! stream keeps what it has sent. The half that first sees the refusal opens the stream again on
//! the next connection, and replays those messages. That happens once.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::sync::{Mutex, Spin};
use fiber_runtime::time;

use super::stream_attempt::{Attempt, Item};
use super::{Counters, Failure, Shared};
use crate::error::{CallError, Unknown};
use crate::frame::credit::cost;
use crate::metadata::Metadata;
use crate::request::Request;
use crate::traffic::Traffic;

/// A call with streams of messages in both directions, as its client sees it.
///
/// The two halves can be used by different fibers or threads. The call is cancelled, on both sides,
/// when the receiver is dropped before the end, when the sender is dropped before
/// [`finish`](StreamSender::finish), and at its deadline.
#[derive(Debug)]
pub struct ClientStream {
    /// Messages to the server.
    pub sender: StreamSender,
    /// Messages from the server, and how the call ends.
    pub receiver: StreamReceiver,
}

/// The sending half of a [`ClientStream`].
#[derive(Debug)]
pub struct StreamSender {
    open: Arc<OpenStream>,
    finished: bool,
}

/// The receiving half of a [`ClientStream`].
#[derive(Debug)]
pub struct StreamReceiver {
    open: Arc<OpenStream>,
    /// The end has been seen.
    ended: bool,
}

/// The common state of both halves.
struct OpenStream {
    shared: Arc<Shared>,
    first: Attempt,
    /// Replaces `first` after a go-away, when the replay is complete.
    second: OnceLock<Attempt>,
    /// `None` once the stream cannot be opened again.
    replay: Spin<Option<Replay>>,
    /// Held during the replay, so that the other half waits for `second`.
    replaying: Mutex<()>,
    /// A half was dropped before the end.
    is_abandoned: AtomicBool,
    /// Values that are dropped when the stream has ended.
    kept: Spin<Vec<Box<dyn Any + Send>>>,
    traffic: Traffic,
    /// Callbacks that get the outcome of the stream.
    observers: Spin<Vec<Observer>>,
}

/// What a second attempt has to send.
struct Replay {
    request: Request,
    items: Vec<Item>,
    /// What is left of the server's first window. A message beyond it is not kept: it is written
    /// only when the server grants more, and then the server has accepted the stream.
    credit: u64,
}

type Observer = Box<dyn FnOnce(&StreamEnd) + Send>;

/// How a stream ended, and how many bytes it carried.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StreamEnd {
    /// Success, or how the call failed. If the client dropped the stream early, the call was
    /// cancelled.
    pub result: Result<(), CallError>,
    /// Bytes of messages that were sent, before compression.
    pub sent_bytes: u64,
    /// Bytes of messages that were received, before compression.
    pub received_bytes: u64,
}

impl ClientStream {
    /// Drops `guard` when the end has been received or both halves are gone. The guard is, for
    /// example, a lease of a connection, or load counted for a peer.
    pub(crate) fn keep(&self, guard: impl Any + Send) {
        let guard = Box::new(guard);
        self.sender.open.kept.lock(|kept| kept.push(guard));
    }
}

impl ClientStream {
    /// Calls `observe` when both halves are gone. Interceptors see the outcome of a stream this
    /// way. `observe` must not wait.
    pub fn on_end(&self, observe: impl FnOnce(&StreamEnd) + Send + 'static) {
        let observe: Observer = Box::new(observe);
        self.sender.open.observers.lock(|observers| observers.push(observe));
    }
}

impl StreamSender {
    /// Sends a message. Waits while the window of the stream or of the connection is used up.
    ///
    /// # Errors
    /// How the call ended, if it has. After [`Unknown::MessageTooLarge`] only the message is lost
    /// and the call goes on; every other error is the end of the call.
    pub fn send(&self, payload: impl Into<Bytes>) -> Result<(), CallError> {
        let payload = payload.into();
        let bytes = payload.len();
        self.open.write(&Item::Message(payload))?;
        self.open.traffic.sent(bytes);
        Ok(())
    }

    /// Ends the messages of this side. The server may still send its own.
    ///
    /// # Errors
    /// How the call ended if it did before.
    pub fn finish(mut self) -> Result<(), CallError> {
        self.finished = true;
        self.open.write(&Item::End)
    }

    /// The address of the server.
    pub fn peer(&self) -> std::net::SocketAddr {
        self.open.attempt().connection.peer
    }
}

impl Drop for StreamSender {
    fn drop(&mut self) {
        // The server must not take half an upload for a complete one.
        if !self.finished {
            self.open.abandon();
        }
    }
}

impl StreamReceiver {
    /// Waits for the next message; `None` once the server has ended the call with success.
    ///
    /// # Errors
    /// How the call failed. Further calls after an error, or after the end, return the same again.
    pub fn recv(&mut self) -> Result<Option<Bytes>, CallError> {
        let received = self.open.receive();
        self.ended = !matches!(received, Ok(Some(_)));
        if self.ended {
            // Dropped outside the lock.
            drop(self.open.kept.lock(std::mem::take));
        }
        received
    }

    /// Waits until [`recv`](StreamReceiver::recv) would not wait. Returns false at `until`; the
    /// call then goes on.
    pub fn wait_until(&self, until: Instant) -> bool {
        let attempt = self.open.attempt();
        if !attempt.call.core.wait_readable(until.min(attempt.deadline)) {
            return until >= attempt.deadline;
        }
        // The replay would wait for a connection until the deadline of the call.
        let may_replay = self.open.replay.lock(|replay| replay.is_some()) && attempt.is_turned_away();
        if may_replay && self.open.shared.connection(until).is_err() && time::now() >= until {
            return until >= attempt.deadline;
        }
        self.open.replace(attempt).is_none() || self.wait_until(until)
    }

    /// The metadata that the server sent with the end of the call; empty before.
    pub fn trailers(&self) -> Metadata {
        self.open.attempt().call.trailers.lock(|trailers| trailers.clone())
    }

    /// The address of the server.
    pub fn peer(&self) -> std::net::SocketAddr {
        self.open.attempt().connection.peer
    }
}

impl Drop for StreamReceiver {
    fn drop(&mut self) {
        if !self.ended {
            self.open.abandon();
        }
        let attempt = self.open.attempt();
        let (held, _) = attempt.call.core.close();
        attempt.connection.return_credit(held);
    }
}

impl Shared {
    /// Opens a stream. The payload of `request` is ignored: messages are sent in the stream.
    pub(super) fn open(self: &Arc<Shared>, request: Request) -> Result<ClientStream, Failure> {
        Counters::add(&self.counters.calls);
        let request = Request { payload: Bytes::new(), ..request };
        let first = Attempt::begin(self, &request)?;
        let server = &first.connection.server;
        // A gRPC session holds one window itself, beside that of the server.
        let credit = server.windows.stream.saturating_mul(if server.is_grpc { 2 } else { 1 });
        // The server's window must not decide how much memory a stream takes here.
        let is_bounded = credit <= self.config.outbox_bytes as u64;
        let replay = is_bounded.then(|| Replay { request, items: Vec::new(), credit });
        self.in_call.fetch_add(1, Ordering::Relaxed);
        let open = Arc::new(OpenStream {
            shared: Arc::clone(self),
            first,
            second: OnceLock::new(),
            replay: Spin::new(replay),
            replaying: Mutex::new(()),
            is_abandoned: AtomicBool::new(false),
            kept: Spin::new(Vec::new()),
            traffic: Traffic::default(),
            observers: Spin::new(Vec::new()),
        });
        let receiver = StreamReceiver { open: Arc::clone(&open), ended: false };
        Ok(ClientStream { sender: StreamSender { open, finished: false }, receiver })
    }
}

impl OpenStream {
    fn attempt(&self) -> &Attempt {
        self.second.get().unwrap_or(&self.first)
    }

    fn write(&self, item: &Item) -> Result<(), CallError> {
        // Read first: if the item is then kept, no replay has begun, and this is the first attempt.
        let attempt = self.attempt();
        attempt.check_size(item)?;
        let is_kept = self.keep_for_replay(item);
        match attempt.write(item) {
            Ok(()) if is_kept => {}
            Ok(()) => {
                self.end_replay();
                // The receiver may have begun a replay meanwhile, which lacks this item.
                if self.replace(attempt).is_some() {
                    return self.write(item);
                }
            }
            Err(error) if self.replace(attempt).is_none() => return Err(error),
            Err(_) if is_kept => {}
            Err(_) => return self.write(item),
        }
        Ok(())
    }

    /// Returns whether a replay includes `item`.
    fn keep_for_replay(&self, item: &Item) -> bool {
        self.replay.lock(|replay| {
            let Some(replay) = replay else { return false };
            if let Item::Message(payload) = item {
                if replay.credit == 0 {
                    return false;
                }
                replay.credit = replay.credit.saturating_sub(cost(payload.len()));
            }
            replay.items.push(item.clone());
            true
        })
    }

    fn end_replay(&self) {
        drop(self.replay.lock(Option::take));
    }

    fn receive(&self) -> Result<Option<Bytes>, CallError> {
        let attempt = self.attempt();
        let received =
            attempt.receive().or_else(|error| self.replace(attempt).map_or(Err(error), Attempt::receive))?;
        self.end_replay();
        Ok(received.inspect(|payload| self.traffic.received(payload.len())))
    }

    /// Returns the second attempt if `failed` is the first one and has raced with a go-away.
    /// Returns `None` if the outcome of `failed` is that of the stream.
    fn replace(&self, failed: &Attempt) -> Option<&Attempt> {
        if !std::ptr::eq(failed, &raw const self.first) || !failed.is_turned_away() {
            return None;
        }
        let _replaying = self.replaying.lock();
        if let Some(Replay { request, items, .. }) = self.replay.lock(Option::take) {
            let second = Attempt::begin(&self.shared, &request).ok()?;
            items.iter().try_for_each(|item| second.check_size(item)).ok()?;
            // A write fails only if the call has ended, and the attempt keeps that outcome.
            let _ = items.iter().try_for_each(|item| second.write(item));
            let second = self.second.get_or_init(|| second);
            // AcqRel pairs with `abandon`: either it sees `second`, or its flag is seen here.
            if self.is_abandoned.fetch_or(false, Ordering::AcqRel) {
                second.abandon();
            }
        }
        self.second.get()
    }

    /// Called when one half is dropped before the end of the call.
    fn abandon(&self) {
        self.end_replay();
        self.is_abandoned.swap(true, Ordering::AcqRel);
        self.attempt().abandon();
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.shared.in_call.fetch_sub(1, Ordering::Relaxed);
        let observers = self.observers.lock(std::mem::take);
        if !observers.is_empty() {
            let peer = self.attempt().connection.peer;
            // Both halves were dropped before the call ended.
            let left = || Err(CallError::OutcomeUnknown { peer, reason: Unknown::Cancelled });
            let (sent_bytes, received_bytes) = self.traffic.read();
            let result = self.attempt().call.core.outcome().unwrap_or_else(left);
            let end = StreamEnd { result, sent_bytes, received_bytes };
            observers.into_iter().for_each(|observe| observe(&end));
        }
    }
}

impl std::fmt::Debug for OpenStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenStream")
            .field("peer", &self.attempt().connection.peer)
            .field("id", &self.attempt().id)
            .finish_non_exhaustive()
    }
}
