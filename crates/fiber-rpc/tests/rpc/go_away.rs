//! A channel during the graceful shutdown of its server, while another server is ready.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::support::{simulation, *};
use bytes::Bytes;
use fiber_rpc::frame::{HeaderRef, Kind};
use fiber_rpc::tls::Plaintext;
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller, Channel, ChannelConfig, ClientStream, Incoming, MethodKind,
    Outgoing, Protocol, Request, Server, ServerHandle, Service, ShutdownReport, Status, Target,
};
use fiber_runtime::net::TcpListener;
use fiber_runtime::sim::{Host, network};
use fiber_runtime::{JoinHandle, scope, spawn, time};

const CLEAN: ShutdownReport = ShutdownReport { abandoned_calls: 0, cut_connections: 0 };
const GRACE: Duration = Duration::from_secs(600);

/// `test.Echo`: echoes calls and the messages of streams, and counts its executions.
#[derive(Clone, Default)]
struct Echo(Arc<AtomicUsize>);

impl Service for Echo {
    fn name(&self) -> &str {
        "test.Echo"
    }

    fn method_kind(&self, method: &str) -> MethodKind {
        if method == "Talk" { MethodKind::Bidirectional } else { MethodKind::default() }
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Ok(payload)
    }

    fn stream(
        &self,
        _: &CallContext,
        _: &str,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), Status> {
        self.0.fetch_add(1, Ordering::SeqCst);
        while let Some(message) = incoming.recv()? {
            outgoing.send(message)?;
        }
        Ok(())
    }
}

impl Echo {
    fn serve(&self, address: SocketAddr) -> ServerHandle {
        let server = Server::builder().service(self.clone()).plaintext(Plaintext::Anywhere);
        server.bind(address).unwrap().spawn()
    }

    /// Two servers, and a channel that is connected to the first.
    fn two_servers(&self, protocol: Protocol) -> (ServerHandle, ServerHandle, Channel) {
        let (old, new) = (self.serve(localhost()), self.serve(localhost()));
        let target = Target::from(old.local_addr()).or(&new.local_addr().into());
        let channel = Channel::to(target, speaking(protocol));
        channel.ping(soon()).unwrap();
        (old, new, channel)
    }
}

fn request() -> Request {
    Request::new("test.Echo", "Echo", "hello", soon())
}

fn open(channel: &Channel) -> ClientStream {
    channel.open(Request::new("test.Echo", "Talk", Bytes::new(), CallOptions::unlimited())).unwrap()
}

/// Returns a stream that its server has accepted.
fn accepted(channel: &Channel) -> ClientStream {
    let mut stream = open(channel);
    talk(&mut stream).unwrap();
    stream
}

fn talk(stream: &mut ClientStream) -> Result<(), CallError> {
    stream.sender.send("word")?;
    assert_eq!(stream.receiver.recv()?.unwrap(), "word");
    Ok(())
}

/// Begins a graceful shutdown. The go-away is still in flight when this returns.
fn stop(server: &ServerHandle) -> JoinHandle<ShutdownReport> {
    let server = server.clone();
    let stopping = spawn(move || server.shutdown(time::now() + GRACE));
    time::sleep(Duration::from_micros(1));
    stopping
}

#[test]
fn new_calls_go_to_the_second_address_while_a_stream_ends_at_the_first() {
    simulate_both(|protocol| {
        let (old, new, channel) = Echo::default().two_servers(protocol);
        let mut stream = accepted(&channel);
        let stopping = stop(&old);
        for _ in 0..100 {
            assert_eq!(channel.unary(request()).unwrap().peer, new.local_addr());
            time::sleep(millis(3000));
        }
        talk(&mut stream).unwrap();
        assert_eq!(stream.receiver.peer(), old.local_addr());
        stream.sender.finish().unwrap();
        assert_eq!(stream.receiver.recv().unwrap(), None);
        assert_eq!(stopping.join().unwrap(), CLEAN);
    });
}

#[test]
fn calls_of_each_kind_that_race_with_the_go_away_are_executed_once() {
    for (seed, protocol) in (0..40).zip(PROTOCOLS.into_iter().cycle()) {
        simulation(seed).run(|| {
            let echo = Echo::default();
            let (old, _new, channel) = echo.two_servers(protocol);
            let channel = &channel;
            scope(|scope| {
                for number in 0..60 {
                    scope.spawn(move || {
                        time::sleep(Duration::from_micros(50 * number));
                        match number % 3 {
                            0 => drop(channel.unary(request()).unwrap()),
                            1 => drop(channel.call_async(request()).wait().unwrap()),
                            _ => drop(accepted(channel)),
                        }
                    });
                }
                time::sleep(millis(1));
                stop(&old).detach();
            });
            assert_eq!(echo.0.load(Ordering::SeqCst), 60, "seed {seed}");
        });
    }
}

#[test]
fn stream_that_races_with_the_go_away_delivers_each_message_once_and_in_order() {
    // The second size fills the window before the refusal arrives.
    for seed in 0..20 {
        let (size, protocol) = ([10, 100_000][seed as usize % 2], PROTOCOLS[seed as usize / 10]);
        simulation(seed).run(|| {
            let (old, new, channel) = Echo::default().two_servers(protocol);
            let stopping = stop(&old);
            let ClientStream { sender, mut receiver } = open(&channel);
            assert_eq!(receiver.peer(), old.local_addr());
            let sending = spawn(move || {
                (0..8).for_each(|number| sender.send(vec![number; size]).unwrap());
                sender.finish().unwrap();
            });
            for number in 0..8 {
                assert!(receiver.wait_until(soon()));
                assert_eq!(receiver.recv().unwrap().unwrap(), vec![number; size]);
            }
            assert_eq!((receiver.recv().unwrap(), receiver.peer()), (None, new.local_addr()));
            sending.join().unwrap();
            assert_eq!(stopping.join().unwrap(), CLEAN);
        });
    }
}

#[test]
fn calls_that_race_with_the_go_away_of_the_only_server_fail_as_not_executed() {
    simulate_both(|protocol| {
        let server = Echo::default().serve(localhost());
        let channel = Channel::new(server.local_addr(), speaking(protocol));
        channel.ping(soon()).unwrap();
        let stopping = stop(&server);
        let (mut stream, pending) = (open(&channel), channel.call_async(request()));
        let errors = [channel.unary(request()).unwrap_err(), pending.wait().unwrap_err()];
        assert!(errors.iter().all(CallError::is_not_executed), "{errors:?}");
        assert!(talk(&mut stream).unwrap_err().is_not_executed());
        assert_eq!(stopping.join().unwrap(), CLEAN);
    });
}

#[test]
fn closing_or_dropping_the_channel_ends_a_draining_connection() {
    for is_dropped in [false, true] {
        simulate_both(|protocol| {
            let (old, new, channel) = Echo::default().two_servers(protocol);
            let mut stream = accepted(&channel);
            let stopping = stop(&old);
            channel.unary(request()).unwrap();
            if is_dropped {
                drop(channel)
            } else {
                channel.close()
            }
            assert!(!stream.receiver.recv().unwrap_err().is_not_executed());
            eventually("all connections end", || stopping.is_finished() && new.stats().connections == 0);
        });
    }
}

#[test]
fn ninth_draining_connection_ends_the_oldest() {
    simulate_both(|protocol| {
        let echo = Echo::default();
        let mut server = echo.serve(localhost());
        let channel = Channel::new(server.local_addr(), speaking(protocol));
        let mut streams = Vec::new();
        for _ in 0..9 {
            streams.push(accepted(&channel));
            streams.iter_mut().try_for_each(talk).unwrap();
            stop(&server).detach();
            server = echo.serve(server.local_addr());
            channel.unary(request()).unwrap();
        }
        let error = talk(&mut streams[0]).unwrap_err();
        assert!(error.to_string().contains("8 newer connections"), "{error}");
        streams[1..].iter_mut().try_for_each(talk).unwrap();
    });
}

#[test]
fn draining_connection_to_a_frozen_server_is_ended_by_pings() {
    simulate_both(|protocol| {
        let start = || {
            let host = Host::new("db");
            let address = SocketAddr::new(host.ip(), 70);
            (host.spawn(move || Echo::default().serve(address)).join().unwrap(), host)
        };
        let (old, host) = start();
        let channel =
            Channel::to("db:70".parse().unwrap(), ChannelConfig { protocol, ..ChannelConfig::lan() });
        let mut stream = accepted(&channel);
        let (new, _) = start();
        host.spawn(move || old.shutdown(time::now() + GRACE)).detach();
        eventually("the name is followed", || channel.peer() == new.local_addr());
        host.freeze();
        let error = stream.receiver.recv().unwrap_err();
        assert!(error.to_string().contains("pings in a row"), "{error}");
        assert_eq!(channel.unary(request()).unwrap().peer, new.local_addr());
        host.thaw();
    });
}

#[test]
fn server_that_goes_away_after_each_greeting_is_not_flooded() {
    simulate(|| {
        network::set_latency(Duration::ZERO..=Duration::ZERO);
        let listener = TcpListener::bind(localhost()).unwrap();
        let channel = Channel::new(listener.local_addr().unwrap(), ChannelConfig::default());
        channel.connect();
        let began = time::now();
        for _ in 0..5 {
            let mut peer = RawPeer::over(listener.accept().unwrap().0);
            peer.send(&frame(&HeaderRef::new(Kind::GoAway, 0), b""));
            assert_eq!(peer.receive_call(), None);
        }
        assert!(time::now() - began >= millis(100), "{:?}", time::now() - began);
    });
}
