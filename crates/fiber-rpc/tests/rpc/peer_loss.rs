//! The five ways to lose a peer: it closes the connection, it resets it, its process is killed, its
//! process is stopped, or the link to it is silent. The channel notices each within probe interval
//! times failures, and recovers without a restart.
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::backoff::BackoffConfig;
use fiber_rpc::{
    CallError, Caller, Channel, ChannelConfig, ChannelState, HealthConfig, PendingCall, Request,
    ServerHandle, ServerLimits, StateChange, StateChanges,
};
use fiber_runtime::net::{TcpListener, TcpStream};
use fiber_runtime::{spawn, time};

const PROBE_INTERVAL: Duration = Duration::from_millis(300);
const FAILURES: u32 = 3;
/// For the latency of the simulated network, and the rounding of timers.
const SLACK: Duration = Duration::from_millis(20);
/// If set, the test program acts as a peer that listens on this address.
const PEER_ADDRESS: &str = "FIBER_RPC_TEST_PEER_ADDRESS";

/// A heartbeat and an unanswered ping fit into one probe interval, so that the whole silence lasts
/// at most as long as the probes.
fn config() -> ChannelConfig {
    ChannelConfig {
        health: HealthConfig {
            heartbeat_interval: Duration::from_millis(100),
            probe_interval: PROBE_INTERVAL,
            ping_timeout: Duration::from_millis(200),
            max_failures: FAILURES,
        },
        backoff: BackoffConfig { initial: millis(10), max: millis(50) },
        connect_timeout: millis(2000),
        seed: Some(1),
        ..ChannelConfig::default()
    }
}

/// A channel that has been healthy for some pings.
fn healthy_channel(address: SocketAddr) -> (Channel, StateChanges) {
    let channel = Channel::new(address, config());
    channel.connect();
    assert!(channel.wait_state(ChannelState::Healthy, soon()));
    let pings = channel.stats().pings;
    eventually("heartbeats are answered", || channel.stats().pings >= pings + 2);
    assert!(channel.wait_state(ChannelState::Healthy, soon()));
    let changes = channel.state_changes();
    (channel, changes)
}

/// As [`noticed`], and checks on virtual time that it was in time.
fn noticed_in_time(changes: &mut StateChanges, since: Instant) -> StateChange {
    let change = noticed(changes);
    let took = change.at.saturating_duration_since(since);
    assert!(took <= PROBE_INTERVAL * FAILURES + SLACK, "noticed after {took:?}: {change:?}");
    change
}

/// Waits for the change to disconnected.
fn noticed(changes: &mut StateChanges) -> StateChange {
    loop {
        let change = changes.next(Some(soon())).expect("the loss of the peer was never noticed");
        if change.to == ChannelState::Disconnected {
            return change;
        }
        assert_eq!(change.to, ChannelState::Probing, "{change:?}");
    }
}

fn recovers(channel: &Channel) {
    assert!(channel.wait_state(ChannelState::Healthy, soon()));
    assert_eq!(channel.call(ANY, "echo", Bytes::from("again"), soon()).unwrap(), "again");
}

/// A server in a process of its own.
struct PeerProcess {
    child: std::process::Child,
    /// The peer ends when this is closed, in case the test does not end it.
    _leash: ChildStdin,
    address: SocketAddr,
}

impl PeerProcess {
    fn start(address: SocketAddr) -> PeerProcess {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "peer_loss::server_in_a_process_of_its_own_answers", "--nocapture"])
            .env(PEER_ADDRESS, address.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let leash = child.stdin.take().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        // The test harness prints other lines first.
        let address = loop {
            let line = lines.next().expect("the peer never listened").unwrap();
            if let Some((_, address)) = line.split_once("peer listens on ") {
                break address.parse().unwrap();
            }
        };
        PeerProcess { child, _leash: leash, address }
    }

    fn signal(&self, name: &str) {
        let status = Command::new("kill").args([name, &self.child.id().to_string()]).status().unwrap();
        assert!(status.success(), "kill {name}: {status}");
    }
}

impl Drop for PeerProcess {
    fn drop(&mut self) {
        // SIGKILL ends a stopped process, too.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the peer, if this process is one.
fn be_a_peer(address: &str) {
    let address = address.parse().unwrap();
    let server = serve_again(address);
    println!("peer listens on {}", server.local_addr());
    fiber_runtime::offload(|| {
        let _ = std::io::stdin().read(&mut [0; 1]);
    });
    std::process::exit(0);
}

#[test]
fn server_in_a_process_of_its_own_answers() {
    run(1, || {
        if let Ok(address) = std::env::var(PEER_ADDRESS) {
            be_a_peer(&address);
        }
        let peer = PeerProcess::start(any_address());
        let channel = Channel::new(peer.address, patient());
        assert_eq!(channel.call(ANY, "echo", Bytes::from("over there"), soon()).unwrap(), "over there");
        channel.close();
    });
}

/// A link between a channel and a server that can become silent: it then accepts bytes and delivers
/// none.
struct Link {
    address: SocketAddr,
    silent: Arc<AtomicBool>,
    swallowed: Arc<AtomicUsize>,
}

impl Link {
    fn to(server: SocketAddr) -> Link {
        let listener = TcpListener::bind(any_address()).unwrap();
        let address = listener.local_addr().unwrap();
        let (silent, swallowed) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
        let link = Link { address, silent: Arc::clone(&silent), swallowed: Arc::clone(&swallowed) };
        drop(spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let server = TcpStream::connect(server).unwrap();
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let (silent, swallowed) = (Arc::clone(&silent), Arc::clone(&swallowed));
                    drop(spawn(move || forward(from, to, &silent, &swallowed)));
                }
            }
        }));
        link
    }
}

/// Forwards until either end closes. A connection that has lost a byte never carries another one,
/// as with a router that has lost its state.
fn forward(mut from: TcpStream, mut to: TcpStream, silent: &AtomicBool, swallowed: &AtomicUsize) {
    let mut buffer = [0; 4096];
    let mut lost = false;
    while let Ok(read @ 1..) = from.read(&mut buffer) {
        lost |= silent.load(Ordering::SeqCst);
        if lost {
            swallowed.fetch_add(read, Ordering::SeqCst);
        } else if to.write_all(&buffer[..read]).is_err() {
            break;
        }
    }
    if !lost {
        let _ = to.shutdown(Shutdown::Write);
    }
}

/// A server in this process and a channel to it.
fn pair() -> (ServerHandle, Channel, StateChanges) {
    let server = serve(ServerLimits::default());
    let (channel, changes) = healthy_channel(server.local_addr());
    (server, channel, changes)
}

#[test]
fn peer_that_shuts_down_is_noticed_at_once_and_found_again() {
    simulate(|| {
        let (server, channel, mut changes) = pair();
        let address = server.local_addr();
        let begin = time::now();
        server.shutdown(soon());
        drop(server);
        let change = noticed_in_time(&mut changes, begin);
        assert!(change.cause.is_some(), "{change:?}");
        let server = serve_again(address);
        recovers(&channel);
        channel.close();
        server.shutdown(soon());
    });
}

/// A peer that answers pings until the test ends it, and is then replaced by a server. `leave` ends
/// the connection.
fn peer_that_leaves(
    leave: fn(RawPeer),
) -> (SocketAddr, Arc<AtomicBool>, fiber_runtime::JoinHandle<ServerHandle>) {
    let listener = TcpListener::bind(any_address()).unwrap();
    let address = listener.local_addr().unwrap();
    let leaving = Arc::new(AtomicBool::new(false));
    let peer = spawn({
        let leaving = Arc::clone(&leaving);
        move || {
            let mut first = RawPeer::over(listener.accept().unwrap().0);
            first.answer_pings_until(|| leaving.load(Ordering::SeqCst));
            leave(first);
            drop(listener);
            serve_again(address)
        }
    });
    (address, leaving, peer)
}

#[test]
fn fin_without_a_word_before_is_noticed_at_once() {
    simulate(|| {
        let (address, leaving, peer) =
            peer_that_leaves(|peer| peer.stream.shutdown(Shutdown::Write).unwrap());
        let (channel, mut changes) = healthy_channel(address);
        let begin = time::now();
        leaving.store(true, Ordering::SeqCst);
        let change = noticed_in_time(&mut changes, begin);
        assert!(change.cause.as_ref().unwrap().contains("the peer closed the connection"), "{change:?}");
        let server = peer.join().unwrap();
        recovers(&channel);
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn reset_is_noticed_at_once() {
    simulate(|| {
        // Closing drops unsent bytes, which causes a reset.
        let (address, leaving, peer) =
            peer_that_leaves(|peer| peer.stream.set_linger(Some(Duration::ZERO)).unwrap());
        let (channel, mut changes) = healthy_channel(address);
        let begin = time::now();
        leaving.store(true, Ordering::SeqCst);
        let change = noticed_in_time(&mut changes, begin);
        assert!(change.cause.as_ref().unwrap().contains("reset"), "{change:?}");
        let server = peer.join().unwrap();
        recovers(&channel);
        channel.close();
        server.shutdown(soon());
    });
}

/// Starts a call that outlasts the test, and waits until the peer has received it.
fn long_call(channel: &Channel) -> PendingCall {
    channel.connect();
    assert!(channel.wait_state(ChannelState::Healthy, soon()));
    let call = channel.call_async(Request::new(ANY, "sleep", "60000", soon()));
    // Short requests arrive in order.
    channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
    call
}

#[test]
fn killed_process_is_noticed_at_once_and_found_again_when_it_is_back() {
    run(2, || {
        let mut peer = PeerProcess::start(any_address());
        let address = peer.address;
        let channel = Channel::new(peer.address, patient());
        let call = long_call(&channel);
        let mut changes = channel.state_changes();
        peer.child.kill().unwrap();
        noticed(&mut changes);
        let error = call.wait().unwrap_err();
        assert!(matches!(error, CallError::OutcomeUnknown { .. }), "{error}");
        peer.child.wait().unwrap();
        let peer = PeerProcess::start(address);
        recovers(&channel);
        channel.close();
        drop(peer);
    });
}

#[test]
fn stopped_process_is_noticed_by_its_silence_and_found_again_when_it_goes_on() {
    run(2, || {
        let peer = PeerProcess::start(any_address());
        let channel = Channel::new(peer.address, ChannelConfig::lan());
        let call = long_call(&channel);
        let mut changes = channel.state_changes();
        peer.signal("-STOP");
        // The kernel of a stopped process still accepts connections, so only unanswered pings show
        // the loss.
        let change = noticed(&mut changes);
        assert_eq!(change.from, ChannelState::Probing, "{change:?}");
        assert!(change.cause.as_ref().unwrap().contains("3 pings in a row were not answered"), "{change:?}");
        let error = call.wait().unwrap_err();
        assert!(matches!(error, CallError::OutcomeUnknown { .. }), "{error}");
        peer.signal("-CONT");
        recovers(&channel);
        channel.close();
    });
}

#[test]
fn silent_link_is_noticed_and_used_again_when_it_is_mended() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let link = Link::to(server.local_addr());
        let (channel, mut changes) = healthy_channel(link.address);
        let begin = time::now();
        link.silent.store(true, Ordering::SeqCst);
        let change = noticed_in_time(&mut changes, begin);
        assert!(change.cause.as_ref().unwrap().contains("3 pings in a row were not answered"), "{change:?}");
        assert!(link.swallowed.load(Ordering::SeqCst) > 0, "nothing was lost");
        // Connecting works, but the peer does not greet: the channel considers this a failed
        // connection.
        let failures = channel.stats().connect_failures;
        eventually("it goes on trying", || channel.stats().connect_failures >= failures + 2);
        assert_eq!(channel.state(), ChannelState::Disconnected);
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_sent(), "{error}");
        link.silent.store(false, Ordering::SeqCst);
        recovers(&channel);
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn silent_link_is_noticed_while_calls_are_written_to_it() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let link = Link::to(server.local_addr());
        let (channel, mut changes) = healthy_channel(link.address);
        let begin = time::now();
        link.silent.store(true, Ordering::SeqCst);
        // Writes succeed all the time; they do not show that the peer is alive.
        let noticed = Arc::new(AtomicBool::new(false));
        let writer = spawn({
            let (channel, noticed) = (channel.clone(), Arc::clone(&noticed));
            move || {
                while !noticed.load(Ordering::SeqCst) {
                    let _ = channel.send(ANY, "note", Bytes::from_static(b"into the void"));
                    time::sleep(millis(5));
                }
            }
        });
        noticed_in_time(&mut changes, begin);
        noticed.store(true, Ordering::SeqCst);
        writer.join().unwrap();
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn every_change_is_reported_to_every_subscriber_with_its_cause() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = Channel::new(server.local_addr(), patient());
        let mut changes = [channel.state_changes(), channel.state_changes()];
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert!(channel.wait_state(ChannelState::Healthy, soon()));
        channel.close();
        use ChannelState::{Disconnected, Healthy, Probing};
        for changes in &mut changes {
            let mut seen = Vec::new();
            while let Some(change) = changes.next(Some(soon())) {
                assert_eq!(change.number, seen.len() as u64 + 1);
                seen.push((change.from, change.to, change.cause));
            }
            let closed = Some("the channel was closed".into());
            let expected =
                [(Disconnected, Probing, None), (Probing, Healthy, None), (Healthy, Disconnected, closed)];
            assert_eq!(seen, expected);
            assert_eq!(changes.missed(), 0);
        }
        server.shutdown(soon());
    });
}

#[test]
fn presets_notice_a_silent_peer_within_what_they_promise() {
    let presets = [
        ("default", ChannelConfig::default(), 10 + 2 * 5 + 5),
        ("lan", ChannelConfig::lan(), 4),
        ("wan", ChannelConfig::wan(), 60),
    ];
    for (name, config, promised) in presets {
        let start = Instant::now();
        let mut health = fiber_rpc::health::Health::new(config.health);
        health.connected(start);
        health.received(start);
        let mut now = start;
        while health.state() != ChannelState::Disconnected {
            match health.poll(now) {
                fiber_rpc::health::Action::Wait => {
                    now = health.next_wake().expect("a silent peer is watched")
                }
                fiber_rpc::health::Action::SendPing(_) | fiber_rpc::health::Action::Disconnect => {}
            }
        }
        assert_eq!(now - start, Duration::from_secs(promised), "{name}");
        let probing = config.health.probe_interval * config.health.max_failures;
        assert!(now - start <= config.health.heartbeat_interval + probing, "{name}");
    }
}
