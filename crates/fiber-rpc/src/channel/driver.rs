//! The driver fiber of a channel: connects, supervises the connection, and reconnects, without end.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::sync::oneshot;
use fiber_runtime::{FiberBuilder, time};

use super::names::{self, Names};
use super::session::Connection;
use super::supervisor::Supervisor;
use super::{Counters, Protocol, Shared, login};
use crate::backoff::Backoff;
use crate::disconnect::{self, Disconnect};
use crate::frame::{Decoded, Kind, SendQueue};
use crate::frame_io::{FrameReader, ReadPace};
use crate::handshake::{self, Peer};
use crate::health::ChannelState;
use crate::status::{Code, Status};
use crate::target::{Place, Target};
use crate::transport::Transport;

/// Body of the driver fiber. It ends when the channel is closed.
pub(super) fn run(shared: &Arc<Shared>) {
    let seed = shared.config.seed.unwrap_or_else(fiber_runtime::random);
    let mut backoff = Backoff::new(shared.config.backoff, seed);
    let mut names = Names::default();
    while shared.begin_connecting() {
        let target = shared.target();
        let began = time::now();
        let cause: Arc<str> = match connect_any(shared, &target, &mut names, &mut backoff) {
            Ok(supervisor) => match serve(shared, supervisor, &mut backoff) {
                Served::Ended(cause) => cause,
                Served::WentAway => {
                    // Only a server that goes away right after its greeting causes a pause.
                    time::sleep_until(began + backoff.next_delay());
                    continue;
                }
            },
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

/// Connects to a place of `target`. The attempt does not fail before each name has had its first
/// answer. Until then, the other places are tried again after each backoff.
fn connect_any(
    shared: &Arc<Shared>,
    target: &Target,
    names: &mut Names,
    backoff: &mut Backoff,
) -> io::Result<Supervisor> {
    loop {
        names.refresh(target);
        if let Some(greeted) = connect_first(shared, target, names)? {
            return Ok(greeted);
        }
        if shared.target() != *target {
            return Err(io::Error::other(Disconnect::Moved));
        }
        names.wait(target, time::now() + backoff.next_delay());
    }
}

/// Connects to the first place of `target` that answers. Returns `None` if none does, but a name
/// still waits for its first answer. The error names the failure at each place.
fn connect_first(shared: &Arc<Shared>, target: &Target, names: &mut Names) -> io::Result<Option<Supervisor>> {
    let (mut failures, mut has_address, mut has_skipped) = (Vec::new(), false, false);
    for place in target.places() {
        let addresses = match names.addresses(place) {
            Some(Ok(addresses)) => addresses,
            Some(Err(error)) => {
                failures.push(error.to_string());
                continue;
            }
            None => {
                has_skipped = true;
                continue;
            }
        };
        if !std::mem::replace(&mut has_address, true) && !addresses.contains(&shared.peer()) {
            shared.set_peer(addresses[0]);
        }
        let mut refusal = None;
        let result = connect(shared, place, &addresses, &mut refusal);
        shared.state.with(|state| state.refusal = refusal);
        match result {
            Ok(greeted) => return Ok(Some(greeted)),
            // The caller's error has the address already.
            Err(error) if target.address().is_some() => return Err(error),
            Err(error) => failures.push(format!("{place}: {error}")),
        }
    }
    if has_skipped { Ok(None) } else { Err(io::Error::other(failures.join("; "))) }
}

/// Connects to one of the addresses of `place` and exchanges greetings, all within the connect
/// timeout. Sets `refusal` as [`Channel::refusal`](super::Channel::refusal) describes it.
fn connect(
    shared: &Arc<Shared>,
    place: &Place,
    addresses: &[SocketAddr],
    refusal: &mut Option<Code>,
) -> io::Result<Supervisor> {
    let config = &shared.config;
    let deadline = time::now() + config.connect_timeout;
    let is_grpc = config.protocol != Protocol::Native;
    let (stream, peer) = Transport::connect(addresses, place.host(), config.tls.as_ref(), is_grpc, deadline)
        .inspect_err(|error| *refusal = tls_refusal(error))?;
    open(shared, stream, place, peer, deadline, refusal)
}

/// Begins the channel's protocol. It is not inlined, because the TLS handshake before it needs most
/// of the stack.
#[inline(never)]
fn open(
    shared: &Arc<Shared>,
    stream: Transport,
    place: &Place,
    peer: SocketAddr,
    deadline: Instant,
    refusal: &mut Option<Code>,
) -> io::Result<Supervisor> {
    let config = &shared.config;
    stream.set_write_timeout(Some(config.write_timeout))?;
    let opened = match config.protocol {
        Protocol::Native => open_native(shared, stream, place, peer, deadline),
        #[cfg(feature = "grpc")]
        Protocol::Grpc => open_grpc(shared, stream, place, peer, deadline),
    };
    match opened {
        Ok(supervisor) => {
            Counters::add(&shared.counters.connects);
            Ok(supervisor)
        }
        Err(NotOpened::Greeting(cause)) => {
            *refusal = match &cause {
                // With TLS 1.3, a server refuses the client's certificate after the handshake.
                Disconnect::Read(error) | Disconnect::Write(error) => tls_refusal(error),
                Disconnect::WentAway(status) => {
                    Some(status.code()).filter(|code| *code == Code::InvalidArgument)
                }
                _ => None,
            };
            Err(disconnect::no_answer(&cause))
        }
        Err(NotOpened::Login(status)) => {
            *refusal = Some(status.code());
            Err(io::Error::other(format!("login failed: {}", status.message())))
        }
    }
}

/// Why a peer that has accepted a connection gets no calls.
enum NotOpened {
    Greeting(Disconnect),
    Login(Status),
}

/// Greets, logs in, and starts the reader and the writer.
fn open_native(
    shared: &Arc<Shared>,
    stream: Transport,
    place: &Place,
    peer: SocketAddr,
    deadline: Instant,
) -> Result<Supervisor, NotOpened> {
    let config = &shared.config;
    let pace =
        ReadPace { frame_timeout: config.frame_timeout, min_bytes_per_second: config.min_bytes_per_second };
    let mut reader = FrameReader::new(config.frame, pace);
    let server = greet(shared, &stream, &mut reader, deadline).map_err(NotOpened::Greeting)?;
    login::run(shared, &stream, &mut reader).map_err(NotOpened::Login)?;
    let mut supervisor =
        Supervisor::new(shared, Connection::new(stream, place.clone(), peer, server, shared));
    supervisor.spawn("reader", move |shared, connection| connection.read(shared, reader));
    supervisor.spawn("writer", |_, connection| connection.write());
    Ok(supervisor)
}

/// Starts the session of gRPC, waits for its handshake, and logs in through it.
#[cfg(feature = "grpc")]
fn open_grpc(
    shared: &Arc<Shared>,
    stream: Transport,
    place: &Place,
    peer: SocketAddr,
    deadline: Instant,
) -> Result<Supervisor, NotOpened> {
    // Streams that wait for their turn at the server must not use up the credit of those that run.
    let server =
        Peer::grpc(shared.config.frame, handshake::Windows { connection: u64::MAX, ..shared.config.windows });
    let mut supervisor =
        Supervisor::new(shared, Connection::new(stream, place.clone(), peer, server, shared));
    let (greeted, greeting) = oneshot::channel();
    supervisor
        .spawn("session", move |shared, connection| super::grpc::run(shared, connection, greeted, deadline));
    greeting.recv().unwrap_or(Err(Disconnect::FiberEnded)).map_err(NotOpened::Greeting)?;
    login::run_on(shared, supervisor.connection()).map_err(NotOpened::Login)?;
    Ok(supervisor)
}

/// The transport reports errors of TLS, and no others, as invalid data.
fn tls_refusal(error: &io::Error) -> Option<Code> {
    (error.kind() == io::ErrorKind::InvalidData).then_some(Code::InvalidArgument)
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

/// Why the driver has left a connection.
enum Served {
    Ended(Arc<str>),
    /// The server has sent a go-away. New calls wait for the next connection.
    WentAway,
}

/// Supervises a connection for as long as it takes new calls.
fn serve(shared: &Arc<Shared>, mut supervisor: Supervisor, backoff: &mut Backoff) -> Served {
    let connection = Arc::clone(supervisor.connection());
    supervisor.begin();
    let _following = follow_name(shared, &connection);
    shared.publish_connection(&connection);
    let ended = supervisor.watch(|state| {
        if state == ChannelState::Healthy {
            backoff.reset();
        }
        shared.publish_health(state);
    });
    if let Some(cause) = &ended
        && !connection.is_going_away()
    {
        return Served::Ended(supervisor.end(cause));
    }
    shared.retire(&connection, ended.is_none());
    match ended {
        Some(cause) => drop(supervisor.end(&cause)),
        None => supervisor.drain(),
    }
    Served::WentAway
}

/// Ends the connection when its name loses its address, if the target asks for that. Dropping the
/// result stops the lookups.
fn follow_name(shared: &Shared, connection: &Arc<Connection>) -> Option<oneshot::Sender<()>> {
    let interval = shared.target().refresh().filter(|_| connection.place.host().is_some())?;
    let (following, end) = oneshot::channel();
    let connection = Arc::clone(connection);
    let builder = FiberBuilder::new().name(format!("rpc lookups of {}", connection.place));
    drop(builder.spawn_local(move || {
        let look_up = || names::look_up(&connection.place);
        // A server that shuts down often loses its name first. Its open calls still end there.
        if names::wait_until_moved(connection.peer, interval, &end, look_up) && !connection.is_going_away() {
            connection.report(Disconnect::Moved);
        }
    }));
    Some(following)
}
