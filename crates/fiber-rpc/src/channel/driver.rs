//! The driver fiber of a channel: connects, checks the peer with pings, and reconnects, without
//! end.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::sync::oneshot;
use fiber_runtime::{FiberBuilder, time};

use super::names::{self, Names};
use super::session::{Connection, Events, Outbound};
use super::{Counters, Shared};
use crate::backoff::Backoff;
use crate::disconnect::{self, Disconnect};
use crate::error::NotSent;
use crate::frame::{Decoded, Kind, SendQueue};
use crate::frame_io::{FrameReader, ReadPace};
use crate::handshake::{self, Peer};
use crate::health::{Action, ChannelState, Health};
use crate::status::Status;
use crate::target::{Place, Target};
use crate::transport::Transport;

/// Body of the driver fiber. It ends when the channel is closed.
pub(super) fn run(shared: &Arc<Shared>) {
    let seed = shared.config.seed.unwrap_or_else(fiber_runtime::random);
    let mut backoff = Backoff::new(shared.config.backoff, seed);
    let mut health = Health::new(shared.config.health);
    let mut names = Names::default();
    while shared.begin_connecting() {
        let target = shared.target();
        let cause: Arc<str> = match connect_any(shared, &target, &mut names) {
            Ok(greeted) => serve(shared, greeted, &mut health, &mut backoff),
            Err(error) => {
                Counters::add(&shared.counters.connect_failures);
                Disconnect::Connect(error).to_string().into()
            }
        };
        let delay = backoff.next_delay();
        tracing::debug!(peer = %target, %cause, ?delay, "channel is disconnected");
        shared.wait_to_reconnect(&target, cause, time::now() + delay);
    }
}

/// A connection after the handshake. It is returned in a box: the TLS handshake needs most of the
/// stack.
struct Greeted {
    stream: Transport,
    place: Place,
    peer: SocketAddr,
    server: Peer,
    /// Holds the bytes that followed the server's greeting.
    reader: FrameReader,
}

/// Connects to the first place of `target` that answers. The error names the failure at each.
fn connect_any(shared: &Shared, target: &Target, names: &mut Names) -> io::Result<Box<Greeted>> {
    names.keep(target);
    let (mut failures, mut has_address) = (Vec::new(), false);
    for place in target.places() {
        let addresses = match names.addresses(place, names::look_up(place, shared.config.connect_timeout)) {
            Ok(addresses) => addresses,
            Err(error) => {
                failures.push(error.to_string());
                continue;
            }
        };
        if !std::mem::replace(&mut has_address, true) && !addresses.contains(&shared.peer()) {
            shared.set_peer(addresses[0]);
        }
        match connect(shared, place, &addresses) {
            Ok(greeted) => return Ok(greeted),
            // The caller's error has the address already.
            Err(error) if target.address().is_some() => return Err(error),
            Err(error) => failures.push(format!("{place}: {error}")),
        }
    }
    Err(io::Error::other(failures.join("; ")))
}

/// Connects to one of the addresses of `place` and exchanges greetings, all within the connect
/// timeout.
fn connect(shared: &Shared, place: &Place, addresses: &[SocketAddr]) -> io::Result<Box<Greeted>> {
    let config = &shared.config;
    let deadline = time::now() + config.connect_timeout;
    let (stream, peer) = Transport::connect(addresses, place.host(), config.tls.as_ref(), deadline)?;
    stream.set_write_timeout(Some(config.write_timeout))?;
    let pace =
        ReadPace { frame_timeout: config.frame_timeout, min_bytes_per_second: config.min_bytes_per_second };
    let mut reader = FrameReader::new(config.frame, pace);
    let server =
        greet(shared, &stream, &mut reader, deadline).map_err(|cause| disconnect::no_answer(&cause))?;
    super::login::run(shared, &stream, &mut reader)?;
    Counters::add(&shared.counters.connects);
    Ok(Box::new(Greeted { stream, place: place.clone(), peer, server, reader }))
}

/// Sends the greeting and waits for the answer.
fn greet(
    shared: &Shared,
    stream: &Transport,
    reader: &mut FrameReader,
    deadline: Instant,
) -> Result<Peer, Disconnect> {
    let config = &shared.config;
    let mut queue = SendQueue::default();
    queue.push(handshake::header(), handshake::greeting(config.frame, config.windows));
    queue.write_to(&mut &*stream).map_err(Disconnect::Write)?;
    loop {
        match reader.next_frame() {
            Ok(None) => {}
            Ok(Some(Decoded::Frame(frame))) if frame.header.kind() == Some(Kind::GoAway) => {
                let status = Status::from_wire(&frame.header);
                return Err(status.map_or(Disconnect::Eof, Disconnect::WentAway));
            }
            Ok(Some(Decoded::Frame(frame))) => return Ok(handshake::accept(&frame)?),
            Ok(Some(_)) => return Err(handshake::Rejection::NoGreeting.into()),
            Err(error) => return Err(disconnect::not_a_frame(error, reader.first_bytes())),
        }
        if time::now() >= deadline {
            return Err(Disconnect::Idle(config.connect_timeout));
        }
        reader.read(stream, Some(deadline), config.connect_timeout)?;
    }
}

/// Ends the connection however its driver ends, cancellation of the fiber included: no caller waits
/// for ever.
struct Ending<'a> {
    connection: &'a Connection,
    cause: Arc<str>,
}

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.connection.end(&self.cause);
    }
}

/// Drives one connection, from its first ping to its end; returns why it ended.
fn serve(
    shared: &Arc<Shared>,
    greeted: Box<Greeted>,
    health: &mut Health,
    backoff: &mut Backoff,
) -> Arc<str> {
    let Greeted { stream, place, peer, server, reader } = *greeted;
    let connection = Arc::new(Connection::new(stream, place, peer, server, shared));
    let mut ending = Ending { connection: &connection, cause: Disconnect::FiberEnded.to_string().into() };
    // Reader, writer and driver share a worker: see `crate::frame_io`.
    let name = |what| FiberBuilder::new().name(format!("rpc {what} of the channel to {peer}"));
    let frames = reader;
    let reader = name("reader").spawn_local({
        let (shared, connection) = (Arc::clone(shared), Arc::clone(&connection));
        move || connection.read(&shared, frames)
    });
    let writer = name("writer").spawn_local({
        let connection = Arc::clone(&connection);
        move || connection.write()
    });
    let _following = follow_name(shared, &connection);
    health.connected(time::now());
    shared.publish_connection(&connection);
    ending.cause = watch_over(shared, &connection, health, backoff).to_string().into();
    health.disconnected();
    let cause = Arc::clone(&ending.cause);
    drop(ending);
    // Both are about to end. The runtime has reported their panic if there was one.
    let _ = reader.join();
    let _ = writer.join();
    cause
}

/// Ends the connection when its name loses its address, if the target asks for that. Dropping the
/// result stops the lookups.
fn follow_name(shared: &Shared, connection: &Arc<Connection>) -> Option<oneshot::Sender<()>> {
    let interval = shared.target().refresh().filter(|_| connection.place.host().is_some())?;
    let (following, end) = oneshot::channel();
    let (connection, timeout) = (Arc::clone(connection), shared.config.connect_timeout);
    let builder = FiberBuilder::new().name(format!("rpc lookups of {}", connection.place));
    drop(builder.spawn_local(move || {
        let look_up = || names::look_up(&connection.place, timeout);
        if names::wait_until_moved(connection.peer, interval, &end, look_up) {
            connection.report(Disconnect::Moved);
        }
    }));
    Some(following)
}

fn watch_over(
    shared: &Shared,
    connection: &Connection,
    health: &mut Health,
    backoff: &mut Backoff,
) -> Disconnect {
    let mut seen = connection.last_received();
    loop {
        let received = connection.last_received();
        if received > seen {
            seen = received;
            health.received(received);
        }
        match health.poll(time::now()) {
            Action::SendPing(id) => {
                Counters::add(&shared.counters.pings);
                connection.outbox().push_urgent(Outbound::Ping(id));
                continue;
            }
            Action::Disconnect => return Disconnect::Unanswered(shared.config.health.max_failures),
            Action::Wait => {}
        }
        if health.state() == ChannelState::Healthy {
            backoff.reset();
        }
        shared.publish_health(health.state());
        if let Some(events) = connection.next_event(health.next_wake()) {
            let Events { ended, suspect, close, drained, pong: _ } = events;
            if let Some(cause) = ended {
                return cause;
            }
            if close {
                return Disconnect::Closed;
            }
            // A fiber that found the connection before the server went away may begin a call only
            // now. The end of that call is reported, too.
            if drained && connection.calls.end_if_idle(&NotSent::GoingAway.to_string().into()) {
                return Disconnect::Closed;
            }
            if suspect {
                health.suspect(time::now());
            }
        }
    }
}
