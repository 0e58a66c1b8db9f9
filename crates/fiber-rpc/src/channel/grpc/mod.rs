//! The session of a connection that speaks gRPC: it takes the place of the native reader and
//! writer, between the same outbox and the same table of calls.
//!
//! A call counts as sent once h2 has its headers. Until then it waits here: for the server's limit
//! of streams, or for a socket that is full.

mod response;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Instant;

use fiber_runtime::sync::oneshot;
use fiber_runtime::{time, yield_last};
use h2::client::SendRequest;
use h2::{Ping, PingPong, Reason, SendStream};
use http::uri::{Authority, Scheme};
use http::{Method, Uri};
use rustc_hash::FxHashMap;

use self::response::Response;
use super::call_table::Unsent;
use super::ping::ASKED_FOR;
use super::session::{Connection, Outbound};
use super::{ChannelConfig, Shared};
use crate::compress::Compression;
use crate::deadline;
use crate::disconnect::Disconnect;
use crate::error::{CallError, NotSent};
use crate::grpc::headers::Properties;
use crate::grpc::{self, Chunk, Event, Events, Link, Pipe};
use crate::message::Message;
use crate::outbox::{Items, Taken};
use crate::request::Request;
use crate::status::{Code, Status};
use crate::transport::Transport;

/// The largest frame that is accepted.
const MAX_FRAME: u32 = 256 << 10;

/// Bytes of the headers or the trailers of a response. Servers put stack traces there, and h2
/// loses the status above this limit. h2 also derives from it how many frames they may take.
const MAX_HEADERS: u32 = 16 << 20;

type H2 = h2::client::Connection<Pipe, Chunk>;

/// A call that has no stream yet, and what its caller has sent meanwhile.
struct Waiting {
    unsent: Unsent,
    /// Each with whether it ends the request.
    chunks: Vec<(Chunk, bool)>,
}

/// One HTTP/2 stream. When it is dropped before its end, h2 resets it.
struct Exchange {
    request: SendStream<Chunk>,
    response: Response,
    waker: Waker,
}

struct Session<'a> {
    config: &'a ChannelConfig,
    connection: &'a Connection,
    events: Arc<Events>,
    link: Link,
    h2: H2,
    opener: SendRequest<Chunk>,
    authority: Authority,
    /// By call id, which is the order of the calls.
    waiting: BTreeMap<u64, Waiting>,
    exchanges: FxHashMap<u64, Box<Exchange>>,
    pings: PingPong,
    /// The pings that the one in flight answers, and those that wait for the next.
    pinged: Vec<u64>,
    to_ping: Vec<u64>,
    /// The supervisor waits for a sign of life.
    is_probing: bool,
}

impl AsRef<Transport> for Connection {
    fn as_ref(&self) -> &Transport {
        &self.stream
    }
}

/// Body of the session's fiber. `greeted` gets the outcome of the handshake, before `deadline`.
pub(super) fn run(
    shared: &Shared,
    connection: &Arc<Connection>,
    greeted: oneshot::Sender<Result<(), Disconnect>>,
    deadline: Instant,
) {
    // A driver that no longer waits has ended the connection.
    let mut session = match Session::connect(&shared.config, connection, deadline) {
        Ok(session) => session,
        Err(cause) => return drop(greeted.send(Err(cause))),
    };
    let _ = greeted.send(Ok(()));
    let cause = session.run();
    let text = cause.to_string().into();
    connection.report(cause);
    // The supervisor does not watch during a login, whose calls must not wait in vain.
    connection.end(&text);
}

impl<'a> Session<'a> {
    /// Waits for the server's settings. So a call to anything but HTTP/2 is certainly not sent.
    fn connect(
        config: &'a ChannelConfig,
        connection: &'a Arc<Connection>,
        deadline: Instant,
    ) -> Result<Session<'a>, Disconnect> {
        let events = Events::new();
        let (link, pipe) = Link::start(connection.clone(), &events);
        let handshake = async {
            let (opener, mut h2): (SendRequest<Chunk>, H2) = settings(config).handshake(pipe).await?;
            let has_settings = poll_fn(|cx| match Pin::new(&mut h2).poll(cx)? {
                Poll::Ready(()) => Poll::Ready(Ok::<_, h2::Error>(false)),
                Poll::Pending if opener.current_max_send_streams() > 0 => Poll::Ready(Ok(true)),
                Poll::Pending => Poll::Pending,
            });
            Ok(has_settings.await?.then_some((opener, h2)))
        };
        let (opener, mut h2) = match link.block_on(handshake, deadline) {
            Some(Ok(Some(ends))) => ends,
            Some(Err(error)) if h2::Error::is_library(&error) => return Err(Disconnect::NotHttp2),
            Some(ended) => return Err(link.cause(ended.map(drop))),
            None => return Err(Disconnect::Idle(config.connect_timeout)),
        };
        let peer = connection.peer;
        let named = connection.place.host().and_then(|host| format!("{host}:{}", peer.port()).parse().ok());
        let authority = named.or_else(|| peer.to_string().parse().ok());
        Ok(Session {
            config,
            connection,
            events,
            link,
            pings: h2.ping_pong().expect("it is taken once"),
            h2,
            opener,
            authority: authority.unwrap_or_else(|| Authority::from_static("localhost")),
            waiting: BTreeMap::new(),
            exchanges: FxHashMap::default(),
            pinged: Vec::new(),
            to_ping: Vec::new(),
            is_probing: false,
        })
    }

    fn run(&mut self) -> Disconnect {
        let waker = self.events.connection_waker();
        let outbox = self.connection.outbox();
        let mut items = Items::new();
        loop {
            if self.link.take_received() {
                self.connection.stamp();
                if take(&mut self.is_probing) {
                    self.connection.events.update(|events| events.pong = true);
                }
            }
            if outbox.take(&mut items, usize::MAX) == Taken::Closed {
                return Disconnect::Closed;
            }
            while let Some((item, _)) = items.pop_front() {
                self.send(item);
            }
            if let Poll::Ready(cause) = self.handle_events(&mut Context::from_waker(&waker)) {
                return cause;
            }
            self.link.flush();
            self.events.wait(|| {
                if outbox.wait_once(true, None) {
                    // Other callers are about to push as well, and one send takes all of it.
                    yield_last();
                }
            });
        }
    }

    /// Works until h2 has nothing more to read or write, or has ended the connection.
    fn handle_events(&mut self, cx: &mut Context<'_>) -> Poll<Disconnect> {
        loop {
            self.open_waiting(cx);
            let Some(event) = self.events.pop() else { return Poll::Pending };
            match event {
                Event::Connection => {
                    let polled = Pin::new(&mut self.h2).poll(cx);
                    self.notice_go_away(cx);
                    if let Poll::Ready(result) = polled {
                        // Replies that have arrived before the end still count.
                        Vec::from_iter(self.exchanges.keys().copied())
                            .into_iter()
                            .for_each(|id| self.receive(id));
                        return Poll::Ready(match self.link.cause(result) {
                            Disconnect::Eof | Disconnect::Closed => {
                                self.connection.went_away().unwrap_or(Disconnect::Eof)
                            }
                            cause => cause,
                        });
                    }
                    let _ = self.exchange_pings(cx);
                }
                Event::Call(id) => self.receive(id),
                Event::Credit { call_id, credit } => {
                    self.connection.grant(0, credit);
                    self.connection.grant(call_id, credit);
                }
                Event::Replied { .. } => unreachable!("a client sends no replies"),
            }
        }
    }

    fn send(&mut self, item: Outbound) {
        match item {
            Outbound::Call(id, mut unsent) => {
                let request = (!unsent.stream)
                    .then(|| Message { payload: take(&mut unsent.message.payload), ..unsent.message });
                let chunks = Vec::from_iter(request.map(|it| (Chunk::request(it, &self.events), true)));
                self.waiting.insert(id, Waiting { unsent, chunks });
            }
            Outbound::Message(id, message) => {
                self.write(id, Chunk::of_stream(id, message, &self.events), false)
            }
            Outbound::End(id) => self.write(id, Chunk::nothing(&self.events), true),
            Outbound::Cancel(id) => drop(self.exchanges.remove(&id)),
            // A caller has taken messages, so there is room for more.
            Outbound::Window(0, _) => self.exchanges.keys().for_each(|id| self.events.push(Event::Call(*id))),
            Outbound::Window(id, _) => self.events.push(Event::Call(id)),
            Outbound::Ping(id) if id & ASKED_FOR != 0 => {
                self.to_ping.push(id);
                self.events.push(Event::Connection);
            }
            Outbound::Ping(_) => self.probe(),
            Outbound::OneWay(_) | Outbound::Unencoded(_) => {
                unreachable!("a gRPC channel refuses one-way calls")
            }
        }
    }

    fn write(&mut self, id: u64, chunk: Chunk, is_last: bool) {
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.chunks.push((chunk, is_last));
        } else if let Some(exchange) = self.exchanges.get_mut(&id) {
            // If the server has ended the stream, its response says why.
            let _ = exchange.request.send_data(chunk, is_last);
        }
    }

    /// Opens the streams of waiting calls, as far as the server and the socket take them. A call
    /// that is given up before that sends no Cancel, so it is dropped here.
    fn open_waiting(&mut self, cx: &mut Context<'_>) {
        if !self.waiting.is_empty() && self.waiting.len() > 2 * self.connection.calls.len() {
            self.waiting.retain(|id, _| self.connection.calls.is_open(*id));
        }
        while let Some(first) = self.waiting.first_entry() {
            let has_room = self.exchanges.len() < self.opener.current_max_send_streams()
                && !self.link.is_congested()
                && self.opener.poll_ready(cx).is_ready();
            if !has_room && !self.connection.is_going_away() {
                return;
            }
            let (id, waiting) = first.remove_entry();
            if let Err(reason) = self.open(id, waiting) {
                let error = CallError::NotSent { peer: self.connection.peer, reason };
                self.connection.calls.complete(id, Err(error));
                self.connection.call_ended();
            }
        }
    }

    fn open(&mut self, id: u64, Waiting { unsent, chunks }: Waiting) -> Result<(), NotSent> {
        if self.connection.is_going_away() {
            return Err(NotSent::GoingAway);
        }
        let (deadline, now) = (unsent.request.options.deadline, time::now());
        let request = self.head(unsent.request, unsent.message.wanted(), now)?;
        if !self.connection.calls.depart(id, deadline, now) {
            return Ok(());
        }
        // It fails at the end of the connection or of its stream numbers, and sends nothing then.
        let (future, mut request) = self.opener.send_request(request, false).map_err(|error| {
            self.connection.note_go_away(Status::new(Code::Unavailable, error.to_string()));
            NotSent::GoingAway
        })?;
        for (chunk, is_last) in chunks {
            let _ = request.send_data(chunk, is_last);
        }
        let response = Response::new(future, self.connection.calls.stream(id), deadline);
        self.exchanges
            .insert(id, Box::new(Exchange { request, response, waker: self.events.call_waker(id) }));
        self.receive(id);
        Ok(())
    }

    /// Makes the HTTP request of a call.
    fn head(
        &self,
        request: Request,
        encoding: Compression,
        now: Instant,
    ) -> Result<http::Request<()>, NotSent> {
        let unsupported = |cause: String| NotSent::Unsupported { cause: cause.into() };
        let Request { service, method, options, .. } = request;
        let deadline_us = deadline::to_wire(Some(options.deadline), now);
        let properties = Properties {
            deadline_us: deadline::from_wire(deadline_us, now).map_or(0, |_| deadline_us),
            encoding,
            trace_context: options.trace_context,
            metadata: options.metadata,
        };
        let uri = Uri::builder()
            .scheme(if self.config.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP })
            .authority(self.authority.clone())
            .path_and_query(format!("/{service}/{method}"));
        let mut head = http::Request::new(());
        *head.method_mut() = Method::POST;
        *head.uri_mut() =
            uri.build().map_err(|_| unsupported(format!("/{service}/{method} is not a path")))?;
        *head.headers_mut() = properties.write().map_err(|error| unsupported(error.to_string()))?;
        Ok(head)
    }

    /// Handles whatever has happened to a stream.
    fn receive(&mut self, id: u64) {
        let Some(exchange) = self.exchanges.get_mut(&id) else { return };
        let cx = &mut Context::from_waker(&exchange.waker);
        let Poll::Ready(outcome) = exchange.response.poll(cx, self.connection, self.config.frame.max_payload)
        else {
            return;
        };
        self.exchanges.remove(&id);
        // Without an outcome the connection has failed, and its end fails the call.
        if let Some(outcome) = outcome {
            self.connection.calls.complete(id, outcome);
            self.connection.call_ended();
        }
    }

    /// h2 reports a GOAWAY by refusing new streams.
    fn notice_go_away(&mut self, cx: &mut Context<'_>) {
        if !self.connection.is_going_away()
            && let Poll::Ready(Err(error)) = self.opener.poll_ready(cx)
            && error.is_go_away()
            && error.is_remote()
        {
            let status = match error.reason() {
                Some(Reason::NO_ERROR) => Status::new(Code::Unavailable, "the server ends the connection"),
                _ => Status::new(Code::Unavailable, error.to_string()),
            };
            self.connection.note_go_away(status);
        }
    }

    /// Asks for a sign of life by repeating a setting, which the server must acknowledge. With
    /// PING frames, the default policy of gRPC servers would allow one probe in five minutes.
    fn probe(&mut self) {
        self.is_probing = true;
        self.link.trim();
        // It fails while the previous acknowledgement is missing, which then is the sign of life.
        let _ = self.h2.set_initial_window_size(grpc::window(self.config.windows.stream));
        self.events.push(Event::Connection);
    }

    /// Serves [`Channel::ping`](super::Channel::ping). h2 has one PING in flight at a time.
    fn exchange_pings(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        while !(self.pinged.is_empty() && self.to_ping.is_empty()) {
            if self.pinged.is_empty() {
                self.pings.send_ping(Ping::opaque())?;
                self.pinged = take(&mut self.to_ping);
            }
            ready!(self.pings.poll_pong(cx))?;
            self.pinged.drain(..).for_each(|id| self.connection.pings.answered(id));
        }
        Poll::Ready(Ok(()))
    }
}

/// Translates the settings of the channel into those of HTTP/2.
fn settings(config: &ChannelConfig) -> h2::client::Builder {
    let mut builder = h2::client::Builder::new();
    builder
        .initial_max_send_streams(0)
        .enable_push(false)
        .max_header_list_size(MAX_HEADERS)
        .initial_window_size(grpc::window(config.windows.stream))
        .initial_connection_window_size(grpc::window(config.windows.connection))
        .max_frame_size(MAX_FRAME)
        .data_frame_budget(grpc::DATA_FRAME_BUDGET);
    builder
}
