//! The session of a connection that speaks gRPC: it feeds the same dispatch as the native reader.
//!
//! `requests` turns HTTP/2 streams into calls, and `responses` sends the items of the outbox. This
//! file has the loop, and the limits of the whole connection. `unsent` bounds a slow reader.

mod requests;
mod responses;
mod unsent;

use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use fiber_runtime::{time, yield_last};
use rustc_hash::FxHashMap;

use self::requests::Request;
use self::responses::Response;
use self::unsent::Unsent;
use super::Connection;
use super::close::DRAIN_TIME;
use crate::disconnect::{Disconnect, HTTP2_PREFACE};
use crate::flow::ConnectionFlow;
use crate::grpc::{self, Chunk, Event, Events, Link, Pipe};
use crate::handshake::{Peer, Windows};
use crate::server::Shared;
use crate::server::reserved::Reserved;
use crate::transport::Transport;

/// Streams that the peer may reset before their calls begin, between two checks of the timeouts.
/// Each call that begins allows another. One more ends the connection.
const MAX_EARLY_RESETS: usize = 1024;

/// The largest frame that is accepted. h2 buffers a whole frame, also for a peer without a login.
const MAX_FRAME: u32 = 64 << 10;

/// Bytes of a stream's messages that may wait in h2; then its handler waits. It is little, because
/// gRPC clients expect that any number of unread streams delays no other one.
const STREAM_CREDIT: u64 = 64 << 10;

/// The timeouts are checked this often within the shortest of them.
const CHECKS_PER_TIMEOUT: u32 = 8;

/// One HTTP/2 stream, until its status is handed to h2 or the peer resets it.
struct Exchange {
    request: Request,
    response: Response,
    waker: Waker,
}

struct Session<'a> {
    shared: &'a Arc<Shared>,
    connection: &'a Arc<Connection>,
    events: Arc<Events>,
    link: &'a Link,
    h2: h2::server::Connection<Pipe, Chunk>,
    /// By the number of the stream, which is also the call id. h2 refuses more than
    /// `max_calls_per_connection`.
    exchanges: FxHashMap<u64, Box<Exchange>>,
    reserved: Reserved,
    has_logged_in: bool,
    unsent: Unsent<'a>,
    early_resets: usize,
    has_begun_call: bool,
    is_going_away: bool,
    /// When a check last found traffic, or running calls.
    active_at: Instant,
    /// When a check last found that no reply waited, or that the peer had taken bytes.
    written_at: Instant,
}

impl AsRef<Transport> for Connection {
    fn as_ref(&self) -> &Transport {
        &self.stream
    }
}

impl Connection {
    /// Whether the peer has chosen HTTP/2: in its TLS handshake, or else by its first bytes.
    pub(super) fn speaks_http2(&self, deadline: Instant) -> bool {
        match &self.stream {
            Transport::Plain(stream) => {
                let mut first = [0; HTTP2_PREFACE.len()];
                stream.set_read_deadline(Some(deadline));
                // The native reader meets an error or the deadline again, and reports it.
                stream
                    .peek(&mut first)
                    .is_ok_and(|count| count > 0 && HTTP2_PREFACE.starts_with(&first[..count]))
            }
            #[cfg(feature = "tls")]
            Transport::Tls(tls) => tls.has_negotiated(crate::tls::HTTP2),
        }
    }

    /// Serves gRPC until the connection ends. The peer's greeting must arrive before `deadline`.
    #[inline(never)]
    pub(super) fn serve_grpc(self: &Arc<Self>, shared: &Arc<Shared>, deadline: Instant) {
        let events = Events::new();
        let (link, pipe) = Link::start(self.clone(), &events);
        let cause = match link.block_on(settings(shared).handshake(pipe), deadline) {
            Some(Ok(h2)) => {
                let Err(cause) = Session::new(shared, self, events, &link, h2).run();
                cause
            }
            Some(Err(error)) => link.cause(Err(error)),
            None => Disconnect::Idle(shared.limits.handshake_timeout),
        };
        tracing::debug!(peer = %self.peer, %cause, "connection ends");
        let is_violation = matches!(&cause, Disconnect::Http2(error) if error.is_library())
            || matches!(cause, Disconnect::Resets);
        if is_violation {
            let counter =
                if self.has_greeted() { &shared.counters.malformed } else { &shared.counters.foreign };
            counter.fetch_add(1, Ordering::Relaxed);
        }
        self.end_streams();
        self.cancel_calls();
        match cause {
            Disconnect::Closed => link.close(time::now() + shared.limits.write_timeout),
            _ if is_violation => link.close(time::now() + DRAIN_TIME),
            _ => {}
        }
    }
}

/// Translates the limits of the server into the settings of HTTP/2.
fn settings(shared: &Shared) -> h2::server::Builder {
    let limits = &shared.limits;
    let mut builder = h2::server::Builder::new();
    builder
        .max_concurrent_streams(grpc::setting(limits.max_calls_per_connection))
        .max_header_list_size(grpc::setting(limits.frame.max_header))
        .initial_window_size(grpc::window(limits.windows.stream))
        .initial_connection_window_size(grpc::window(limits.windows.connection))
        .max_frame_size(MAX_FRAME)
        .max_pending_accept_reset_streams(MAX_EARLY_RESETS)
        .data_frame_budget(grpc::DATA_FRAME_BUDGET);
    builder
}

impl<'a> Session<'a> {
    fn new(
        shared: &'a Arc<Shared>,
        connection: &'a Arc<Connection>,
        events: Arc<Events>,
        link: &'a Link,
        h2: h2::server::Connection<Pipe, Chunk>,
    ) -> Session<'a> {
        let credit =
            Windows { stream: STREAM_CREDIT, connection: shared.limits.max_call_bytes_per_connection as u64 };
        let client =
            (Peer::grpc(connection.frame_limits, credit), ConnectionFlow::new(connection.windows, credit));
        assert!(connection.client.set(client).is_ok(), "a connection has one session");
        let now = time::now();
        Session {
            shared,
            connection,
            events,
            link,
            h2,
            exchanges: FxHashMap::default(),
            reserved: Reserved::new(shared, connection),
            has_logged_in: shared.admission.is_none(),
            unsent: Unsent::new(shared, connection),
            early_resets: 0,
            has_begun_call: false,
            is_going_away: false,
            active_at: now,
            written_at: now,
        }
    }

    fn run(mut self) -> Result<Infallible, Disconnect> {
        let limits = &self.shared.limits;
        let shortest = limits.idle_timeout.min(limits.frame_timeout).min(limits.write_timeout);
        let interval =
            (shortest / CHECKS_PER_TIMEOUT).clamp(Duration::from_millis(1), Duration::from_secs(60));
        let mut next_check = time::now() + interval;
        let waker = self.events.connection_waker();
        let outbox = self.connection.outbox();
        loop {
            self.handle_events(&waker)?;
            if take(&mut self.has_begun_call) && self.connection.calls_running() > 0 {
                // Quick handlers end meanwhile, and one send takes all frames.
                yield_last();
                self.handle_events(&waker)?;
            }
            self.unsent.report();
            let is_flushed = self.link.flush() && self.unsent.is_empty();
            self.events.wait(|| {
                if outbox.wait_once(is_flushed, Some(next_check)) && self.connection.calls_running() > 0 {
                    // Other calls are about to end as well, and one send takes all replies.
                    yield_last();
                }
            });
            if outbox.is_closed() {
                return Err(Disconnect::Eof);
            }
            let now = time::now();
            if now >= next_check {
                next_check = now + interval;
                self.check_timeouts(now)?;
            }
        }
    }

    /// Works until h2 has nothing more to read or write.
    fn handle_events(&mut self, waker: &Waker) -> Result<(), Disconnect> {
        self.send_queued();
        while let Some(event) = self.events.pop() {
            match event {
                Event::Connection => self.accept_all(waker)?,
                Event::Call(call_id) => self.receive(call_id),
                Event::Credit { call_id, credit } => {
                    self.unsent.remove_message(credit);
                    self.connection.grant(0, credit);
                    self.connection.grant(call_id, credit);
                }
                Event::Replied { bytes } => {
                    let was_paused = self.unsent.pauses_calls();
                    self.unsent.remove_reply(bytes);
                    if was_paused && !self.unsent.pauses_calls() {
                        self.wake_all();
                    }
                }
            }
        }
        Ok(())
    }

    /// Lets h2 read and write, and begins the calls of new streams.
    fn accept_all(&mut self, waker: &Waker) -> Result<(), Disconnect> {
        loop {
            if self.early_resets > MAX_EARLY_RESETS {
                self.h2.abrupt_shutdown(h2::Reason::ENHANCE_YOUR_CALM);
                let _ = self.h2.poll_closed(&mut Context::from_waker(waker));
                return Err(Disconnect::Resets);
            }
            self.events.skip_connection();
            match self.h2.poll_accept(&mut Context::from_waker(waker)) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Some(Ok((request, respond)))) => self.accept(request, respond),
                Poll::Ready(Some(Err(error))) => return Err(self.link.cause(Err(error))),
                Poll::Ready(None) => return Err(self.link.cause(Ok(()))),
            }
        }
    }

    /// Looks at all streams again, the oldest first.
    fn wake_all(&self) {
        let mut call_ids = Vec::from_iter(self.exchanges.keys().copied());
        call_ids.sort_unstable();
        call_ids.into_iter().for_each(|call_id| self.events.push(Event::Call(call_id)));
    }

    fn check_timeouts(&mut self, now: Instant) -> Result<(), Disconnect> {
        let limits = &self.shared.limits;
        let has_written = self.events.take_progress();
        if has_written || !self.unsent.has_reply() {
            self.written_at = now;
        } else if now - self.written_at >= limits.write_timeout {
            return Err(Disconnect::Write(std::io::ErrorKind::TimedOut.into()));
        }
        if self.link.take_received() || has_written || self.connection.calls_running() > 0 {
            self.active_at = now;
        } else if now - self.active_at >= limits.idle_timeout + limits.handshake_timeout {
            return Err(Disconnect::Idle(limits.idle_timeout));
        } else if now - self.active_at >= limits.idle_timeout {
            // A call that races with the end of the connection then learns that it was not begun.
            self.go_away();
        }
        self.link.trim();
        self.early_resets = 0;
        self.refuse_slow_requests(now);
        Ok(())
    }

    /// Begins HTTP/2's graceful shutdown. h2 ends the connection after the last stream.
    fn go_away(&mut self) {
        self.is_going_away = true;
        self.h2.graceful_shutdown();
        self.events.push(Event::Connection);
    }
}
