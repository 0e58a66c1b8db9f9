//! A channel whose peer closes, resets, stalls, refuses or returns.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::support::*;
use bytes::Bytes;
use fiber_rpc::frame::{HeaderRef, Kind};
use fiber_rpc::{
    CallError, CallOptions, Caller, Channel, ChannelConfig, ChannelState, Code, NotSent, Request,
    ServerLimits, Unknown,
};
use fiber_runtime::net::TcpListener;
use fiber_runtime::{Runtime, spawn, time};

fn listen() -> (TcpListener, std::net::SocketAddr) {
    let listener = TcpListener::bind(any_address()).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

fn pong(id: u64) -> Vec<u8> {
    frame(&HeaderRef::new(Kind::Pong, id), b"")
}

#[test]
fn new_channel_is_disconnected_and_connects_on_first_use() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        assert_eq!((channel.state(), channel.stats().connects), (ChannelState::Disconnected, 0));
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert!(channel.wait_state(ChannelState::Healthy, soon()));
        assert_eq!(channel.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn peer_that_closes_ends_calls_as_unknown_and_the_channel_reconnects() {
    run(1, || {
        let (listener, address) = listen();
        let peer = spawn(move || {
            // The first connection is closed after its first call, the second one serves.
            let mut first = RawPeer::over(listener.accept().unwrap().0);
            first.receive_call().unwrap();
            drop(first);
            let mut second = RawPeer::over(listener.accept().unwrap().0);
            while let Some(frame) = second.receive() {
                match frame.header.kind() {
                    Some(Kind::Ping) => second.send(&pong(frame.header.call_id)),
                    _ => second.send(&response(frame.header.call_id, b"second")),
                }
            }
        });
        let channel = Channel::new(address, patient());
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(
            matches!(&error, CallError::OutcomeUnknown { reason: Unknown::ConnectionLost { .. }, .. }),
            "{error}"
        );
        assert!(channel.wait_state(ChannelState::Healthy, soon()));
        assert_eq!(channel.call(ANY, "echo", Bytes::new(), soon()).unwrap(), "second");
        assert_eq!(channel.stats().connects, 2);
        drop(channel);
        peer.join().unwrap();
    });
}

#[test]
fn reset_ends_calls_as_unknown() {
    run(1, || {
        let (listener, address) = listen();
        let (called, close) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let peer = spawn({
            let close = Arc::clone(&close);
            move || {
                let stream = RawPeer::over(listener.accept().unwrap().0);
                eventually("the call is on its way", || close.load(Ordering::SeqCst));
                // Closing with unread bytes resets the connection.
                drop(stream);
                drop(listener);
            }
        });
        let channel = Channel::new(address, patient());
        let caller = spawn({
            let (channel, called) = (channel.clone(), Arc::clone(&called));
            move || {
                let outcome = channel.call(ANY, "echo", Bytes::from(vec![0; 100_000]), soon());
                called.store(true, Ordering::SeqCst);
                outcome
            }
        });
        eventually("the call is written", || {
            let stats = channel.stats();
            stats.connects == 1 && stats.calls_in_flight == 1 && stats.pings == 1 && stats.outbox_frames == 0
        });
        close.store(true, Ordering::SeqCst);
        let error = caller.join().unwrap().unwrap_err();
        assert!(
            matches!(&error, CallError::OutcomeUnknown { reason: Unknown::ConnectionLost { .. }, .. }),
            "{error}"
        );
        peer.join().unwrap();
        assert!(called.load(Ordering::SeqCst));
        eventually("the server does not listen any more", || channel.stats().connect_failures > 0);
        channel.close();
    });
}

#[test]
fn stalled_peer_is_never_healthy_and_gone_after_its_probes() {
    simulate(|| {
        let (listener, address) = listen();
        let channel = Channel::new(address, quick());
        // The peer greets, and answers no calls.
        let _peer = greet_and_stop(&listener);
        let begin = time::now();
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        let took = time::now() - begin;
        assert!(
            matches!(&error, CallError::OutcomeUnknown { reason: Unknown::ConnectionLost { cause }, .. }
                if cause.contains("3 pings")),
            "{error}"
        );
        assert!(took >= millis(145), "three probes of 50 ms, but it took {took:?}");
        assert!(took < millis(5000), "{took:?}");
        assert_eq!(channel.stats().pings, 3);
        // Up to Probing, down to Disconnected, never Healthy.
        eventually("the channel is disconnected", || channel.stats().state_changes >= 2);
        channel.close();
        drop(listener);
    });
}

#[test]
fn peer_that_stops_answering_goes_from_healthy_over_probing_to_disconnected() {
    simulate(|| {
        let (listener, address) = listen();
        let silent = Arc::new(AtomicBool::new(false));
        let peer = spawn({
            let silent = Arc::clone(&silent);
            move || {
                let mut peer = RawPeer::over(listener.accept().unwrap().0);
                while let Some(frame) = peer.receive() {
                    if !silent.load(Ordering::SeqCst) {
                        peer.send(&pong(frame.header.call_id));
                    }
                }
            }
        });
        let channel = Channel::new(address, quick());
        channel.connect();
        assert!(channel.wait_state(ChannelState::Healthy, soon()));
        eventually("heartbeats are answered", || channel.stats().pings >= 3);
        silent.store(true, Ordering::SeqCst);
        let begin = time::now();
        assert_eq!(channel.wait_state_change(ChannelState::Healthy, soon()), Some(ChannelState::Probing));
        assert_eq!(
            channel.wait_state_change(ChannelState::Probing, soon()),
            Some(ChannelState::Disconnected)
        );
        // Heartbeat of 60 ms, then three pings of 50 ms each.
        assert!(time::now() - begin < millis(5000), "{:?}", time::now() - begin);
        channel.close();
        peer.join().unwrap();
    });
}

#[test]
fn idle_connection_is_kept_by_pings() {
    simulate(|| {
        let server = serve(ServerLimits { idle_timeout: millis(600), ..ServerLimits::default() });
        let mut config = patient();
        config.health.heartbeat_interval = millis(60);
        let channel = Channel::new(server.local_addr(), config);
        channel.connect();
        // Fifteen heartbeats of 60 ms are longer than an idle timeout.
        eventually("fifteen pings", || channel.stats().pings >= 15);
        assert_eq!((channel.state(), channel.stats().connects), (ChannelState::Healthy, 1));
        server.shutdown(soon());
    });
}

#[test]
fn refused_connect_fails_calls_at_once_and_a_restarted_server_is_found() {
    simulate(|| {
        let (listener, address) = listen();
        drop(listener);
        let channel = Channel::new(address, patient());
        let begin = time::now();
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(matches!(&error, CallError::NotSent { reason: NotSent::Disconnected { .. }, .. }), "{error}");
        assert!(error.to_string().contains("connect failed"), "{error}");
        assert!(time::now() - begin < millis(2000));
        eventually("it goes on trying", || channel.stats().connect_failures >= 5);
        let server = serve_again(address);
        assert!(channel.wait_state(ChannelState::Healthy, soon()));
        assert_eq!(channel.call(ANY, "echo", Bytes::from("back"), soon()).unwrap(), "back");
        server.shutdown(soon());
    });
}

#[test]
fn caller_that_tries_again_at_once_does_not_keep_its_channel_from_reconnecting() {
    run(1, || {
        let (listener, address) = listen();
        drop(listener);
        let channel = Channel::new(address, patient());
        let caller = spawn({
            let (channel, deadline) = (channel.clone(), soon());
            move || {
                while let Err(error) = channel.call(ANY, "echo", Bytes::new(), deadline) {
                    assert!(time::now() < deadline, "other calls starve: {error}");
                }
            }
        });
        eventually("it goes on trying", || channel.stats().connect_failures >= 3);
        let server = serve_again(address);
        caller.join().unwrap();
        server.shutdown(soon());
    });
}

#[test]
fn outbox_of_a_peer_that_reads_nothing_stays_bounded_and_refuses_as_not_sent() {
    simulate(|| {
        let (listener, address) = listen();
        let _peer = greet_and_stop(&listener);
        let config = ChannelConfig { outbox_bytes: 1 << 20, ..patient() };
        let channel = Channel::new(address, config);
        channel.connect();
        assert!(channel.wait_state(ChannelState::Probing, soon()));
        let mut refused = 0;
        for _ in 0..4000 {
            match channel.send(ANY, "note", Bytes::from(vec![0; 10_000])) {
                Ok(()) => {}
                Err(CallError::NotSent { reason: NotSent::OutboxFull { .. }, .. }) => refused += 1,
                Err(other) => panic!("{other}"),
            }
            assert!(channel.stats().outbox_bytes <= 1 << 20);
            fiber_runtime::yield_now();
        }
        assert!(refused > 100, "40 MB went somewhere");
        // A call waits for room until its deadline; then it was not sent.
        let begin = time::now();
        let error = channel.call(ANY, "echo", Bytes::from(vec![0; 10_000]), begin + millis(80)).unwrap_err();
        assert!(error.is_not_sent(), "{error}");
        assert!(time::now() - begin >= millis(80));
        channel.close();
    });
}

#[test]
fn stream_given_up_while_the_outbox_is_full_is_cancelled_all_the_same() {
    run(1, || {
        let (listener, address) = listen();
        let peer = greet_and_stop(&listener);
        let channel = Channel::new(address, ChannelConfig { outbox_frames: 4, ..patient() });
        let stream = channel.open(Request::new(ANY, "any", "", CallOptions::unlimited())).unwrap();
        eventually("its opening has left", || channel.stats().outbox_frames == 0);
        // More than the sockets take, so that the writer is stuck.
        eventually("the outbox is full", || {
            channel.send(ANY, "note", Bytes::from(vec![0; 1 << 20])).is_err()
                && channel.stats().outbox_frames == 4
        });
        drop(stream);
        let mut peer = peer.join().unwrap();
        let opening = peer.receive_call().unwrap();
        let cancelled = std::iter::repeat_with(|| peer.receive_call().unwrap())
            .find(|frame| frame.header.kind() == Some(Kind::Cancel))
            .unwrap();
        assert_eq!(cancelled.header.call_id, opening.header.call_id);
        channel.close();
    });
}

#[test]
fn calls_to_a_stopped_peer_end_by_their_deadline_and_say_whether_they_were_sent() {
    simulate(|| {
        let (listener, address) = listen();
        let _peer = greet_and_stop(&listener);
        let channel = Channel::new(address, patient());
        channel.connect();
        assert!(channel.wait_state(ChannelState::Probing, soon()));
        let begin = time::now();
        let callers: Vec<_> = (0..40)
            .map(|_| {
                let channel = channel.clone();
                spawn(move || {
                    channel.call(ANY, "echo", Bytes::from(vec![0; 1 << 20]), begin + millis(300)).unwrap_err()
                })
            })
            .collect();
        let errors: Vec<_> = callers.into_iter().map(|caller| caller.join().unwrap()).collect();
        let took = time::now() - begin;
        assert!(took >= millis(300) && took < millis(5000), "{took:?}");
        let unsent = errors.iter().filter(|error| error.is_not_sent()).count();
        assert!(unsent > 0, "40 MB fit in no socket");
        assert!(unsent < errors.len(), "the first ones were on their way");
        channel.close();
    });
}

#[test]
fn closed_channel_ends_its_calls_and_takes_no_more() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "sleep", Bytes::from("300"), soon())
        });
        eventually("the call runs", || server.stats().calls_running == 1);
        channel.close();
        let error = caller.join().unwrap().unwrap_err();
        assert!(matches!(error, CallError::OutcomeUnknown { .. }), "{error}");
        for error in [
            channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err(),
            channel.send(ANY, "note", Bytes::new()).unwrap_err(),
        ] {
            assert!(matches!(error, CallError::NotSent { reason: NotSent::Closed, .. }), "{error}");
        }
        assert_eq!(channel.state(), ChannelState::Disconnected);
        eventually("the server sees it", || server.stats().connections == 0);
        server.shutdown(soon());
    });
}

#[test]
fn last_handle_closes_the_connection() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let second = channel.clone();
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        drop(channel);
        second.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!(server.stats().connections, 1);
        drop(second);
        eventually("the connection ends", || server.stats().connections == 0);
        server.shutdown(soon());
    });
}

#[test]
fn peer_that_goes_away_finishes_its_calls_and_gets_no_new_ones() {
    simulate(|| {
        let (listener, address) = listen();
        let known = Arc::new(AtomicBool::new(false));
        let peer = spawn({
            let known = Arc::clone(&known);
            move || {
                let mut peer = RawPeer::over(listener.accept().unwrap().0);
                drop(listener);
                let call = peer.receive_call().unwrap();
                let away =
                    HeaderRef { status_code: Code::Unavailable.to_wire(), ..HeaderRef::new(Kind::GoAway, 0) };
                peer.send(&frame(&away, b""));
                eventually("the channel refuses calls", || known.load(Ordering::SeqCst));
                peer.send(&response(call.header.call_id, b"finished"));
                // The channel closes when its last call has ended.
                assert_eq!(peer.receive_call(), None);
            }
        });
        let channel = Channel::new(address, patient());
        let mut changes = channel.state_changes();
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "echo", Bytes::new(), soon())
        });
        let cause =
            std::iter::from_fn(|| changes.next(Some(soon()))).find_map(|change| change.cause).unwrap();
        assert!(cause.contains("went away"), "{cause}");
        assert!(channel.send(ANY, "note", Bytes::new()).unwrap_err().is_not_sent());
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_sent(), "{error}");
        known.store(true, Ordering::SeqCst);
        assert_eq!(caller.join().unwrap().unwrap(), "finished");
        peer.join().unwrap();
        channel.close();
    });
}

#[test]
fn malformed_frame_from_a_server_costs_the_connection_and_nothing_else() {
    run(1, || {
        let (listener, address) = listen();
        let peer = spawn(move || {
            let mut first = RawPeer::over(listener.accept().unwrap().0);
            first.receive_call().unwrap();
            first.send(b"\x00\x00\x00");
            assert_eq!(first.receive_call(), None);
            let mut second = RawPeer::over(listener.accept().unwrap().0);
            let call = second.receive_call().unwrap();
            second.send(&response(call.header.call_id, b"fine"));
            while second.receive().is_some() {}
        });
        let channel = Channel::new(address, patient());
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.to_string().contains("malformed frame"), "{error}");
        let mut outcome = Err(error);
        while outcome.as_ref().is_err_and(|error| !error.to_string().contains("deadline")) {
            outcome = channel.call(ANY, "echo", Bytes::new(), soon());
            fiber_runtime::yield_now();
        }
        assert_eq!(outcome.unwrap(), "fine");
        drop(channel);
        peer.join().unwrap();
    });
}

#[test]
fn plain_thread_can_call_too() {
    run(1, || {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        let thread = std::thread::spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "echo", Bytes::from("thread"), soon()).unwrap()
        });
        eventually("the thread is done", || thread.is_finished());
        assert_eq!(thread.join().unwrap(), "thread");
        server.shutdown(soon());
    });
}

#[test]
fn fibers_of_another_runtime_can_call_too_and_hear_of_the_end_of_the_channels_own() {
    let own = crate::support::start(Runtime::builder().workers(1)).unwrap();
    let (server, channel) = own.block_on(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        (server, channel)
    });
    let other = std::thread::spawn({
        let channel = channel.clone();
        move || {
            run(2, move || {
                let callers: Vec<_> = (0..20)
                    .map(|_| {
                        let channel = channel.clone();
                        spawn(move || channel.call(ANY, "echo", Bytes::from("over here"), soon()).unwrap())
                    })
                    .collect();
                for caller in callers {
                    assert_eq!(caller.join().unwrap(), "over here");
                }
                channel.call(ANY, "sleep", Bytes::from("20000"), soon()).unwrap_err()
            })
        }
    });
    eventually("the last call runs", || server.stats().calls_running == 1 && server.stats().calls == 21);
    drop(own);
    let error = other.join().unwrap();
    assert!(matches!(error, CallError::OutcomeUnknown { .. }), "{error}");
    assert!(channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err().is_not_sent());
}

#[test]
fn channel_whose_runtime_has_stopped_before_its_first_use_fails_at_once() {
    let own = crate::support::start(Runtime::builder().workers(1)).unwrap();
    let channel = own.block_on(|| Channel::new(any_address(), patient()));
    drop(own);
    let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
    assert!(matches!(&error, CallError::NotSent { reason: NotSent::Disconnected { .. }, .. }), "{error}");
}

#[test]
fn channel_that_is_dropped_while_it_connects_leaves_no_fiber_behind() {
    let runtime = crate::support::start(Runtime::builder().workers(1)).unwrap();
    let peer = runtime.block_on(|| {
        // The peer accepts the connection and never greets.
        let listener = TcpListener::bind(any_address()).unwrap();
        let config = ChannelConfig { connect_timeout: Duration::from_secs(3600), ..patient() };
        let channel = Channel::new(listener.local_addr().unwrap(), config);
        channel.connect();
        let accepted = listener.accept().unwrap();
        drop(channel);
        accepted
    });
    eventually("its fiber is gone", || runtime.metrics().total().alive == 0);
    drop(peer);
}

#[test]
fn ping_takes_the_time_of_the_way_and_needs_no_service() {
    simulate(|| {
        let server = serve(ServerLimits::default());
        let channel = channel(&server);
        for _ in 0..3 {
            let took = channel.ping(soon()).unwrap();
            assert!(took > Duration::ZERO && took < Duration::from_secs(10), "{took:?}");
        }
        assert_eq!(server.stats().calls, 0, "a ping is not a call");
        server.shutdown(soon());
        let error = channel.ping(time::now() + millis(200)).unwrap_err();
        assert!(error.is_not_sent(), "{error}");
    });
}

#[test]
fn ping_of_a_peer_that_does_not_answer_ends_at_its_deadline() {
    simulate(|| {
        // The peer accepts the connection and sends nothing.
        let listener = TcpListener::bind(any_address()).unwrap();
        let channel = Channel::new(listener.local_addr().unwrap(), patient());
        let began = time::now();
        let error = channel.ping(began + millis(100)).unwrap_err();
        assert!(error.is_deadline(), "{error}");
        assert!(time::now() - began < Duration::from_secs(5));
        channel.close();
    });
}
