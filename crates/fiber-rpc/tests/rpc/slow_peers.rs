//! Peers that send slowly or do not read their replies: when a server disconnects them, and how
//! much it does for them.

use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::{Channel, ChannelConfig, Server, ServerHandle, ServerLimits};
use fiber_runtime::net::TcpStream;
use fiber_runtime::{spawn, time};

use crate::certificates::*;
use crate::support::*;

/// Sends `bytes` one by one, ten times slower than the minimum pace, until the server closes the
/// connection. Returns how long that took.
fn trickle(mut stream: TcpStream, bytes: &[u8]) -> Duration {
    let begin = time::now();
    for byte in bytes {
        if stream.write_all(&[*byte]).is_err() {
            return time::now() - begin;
        }
        // The server closes the connection; until then it sends nothing, or its go-away.
        stream.set_read_timeout(Some(millis(20))).unwrap();
        match stream.read(&mut [0; 512]) {
            Ok(1..) => {}
            Ok(0) => return time::now() - begin,
            Err(error) if error.kind() == std::io::ErrorKind::TimedOut => {}
            Err(_) => return time::now() - begin,
        }
    }
    panic!("the server took {} bytes one by one", bytes.len());
}

/// Forty peers send `bytes` one by one; all must be disconnected after `expected`, while a normal
/// peer is served.
fn slowloris(server: &ServerHandle, bytes: &[u8], expected: Duration) {
    let slow: Vec<_> = (0..40)
        .map(|_| {
            let (stream, bytes) = (connect(server), bytes.to_vec());
            spawn(move || trickle(stream, &bytes))
        })
        .collect();
    eventually("they are in", || server.stats().connections == 40);
    answers(server);
    for slow in slow {
        let took = slow.join().unwrap();
        assert!(took + millis(20) >= expected, "cut after {took:?}, which is too early");
        assert!(took < expected + millis(100), "cut after {took:?}");
    }
    eventually("nothing of them is left", || server.stats().connections == 0);
}

#[test]
fn header_that_trickles_in_is_cut_off() {
    simulate(|| {
        let server = serve(ServerLimits { frame_timeout: millis(400), ..ServerLimits::default() });
        // A header of 8 KiB, of which a byte comes every 20 ms.
        let mut bytes = request(1, "echo", b"");
        bytes.splice(0..1, [0x80, 0x40]);
        bytes.extend([0x0a; 200]);
        slowloris(&server, &bytes, millis(400));
        server.shutdown(soon());
    });
}

#[test]
fn payload_that_trickles_in_is_cut_off() {
    simulate(|| {
        // 100 ms for the frame, and 500 ms for a megabyte.
        let limits = ServerLimits {
            frame_timeout: millis(100),
            min_bytes_per_second: 2_000_000,
            ..ServerLimits::default()
        };
        let server = serve(limits);
        let mut bytes = [hello(), request(1, "echo", &vec![0; 1_000_000])].concat();
        // The head comes at once, so that the size is known from the start.
        bytes.truncate(2000);
        let slow: Vec<_> = (0..40)
            .map(|_| {
                let (mut stream, bytes) = (connect(&server), bytes.clone());
                spawn(move || {
                    stream.write_all(&bytes).unwrap();
                    trickle(stream, &[0; 400])
                })
            })
            .collect();
        eventually("they are in", || server.stats().connections == 40);
        answers(&server);
        for slow in slow {
            let took = slow.join().unwrap();
            assert!(took >= millis(550) && took < millis(700), "cut after {took:?}");
        }
        eventually("nothing of them is left", || server.stats().connections == 0);
        server.shutdown(soon());
    });
}

#[test]
fn tls_handshake_that_trickles_in_is_cut_off() {
    simulate(|| {
        let authority = Authority::new();
        let limits = ServerLimits { handshake_timeout: millis(400), ..ServerLimits::default() };
        let server = Server::builder()
            .service(Any::default())
            .limits(limits)
            .tls(server_tls(&authority.server("db.test")))
            .bind(any_address())
            .unwrap()
            .spawn();
        // A record that announces 512 bytes of a client's hello.
        let mut bytes = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec();
        bytes.extend([0; 400]);
        let slow: Vec<_> = (0..40)
            .map(|_| {
                let (stream, bytes) = (connect(&server), bytes.clone());
                spawn(move || trickle(stream, &bytes))
            })
            .collect();
        eventually("they are in", || server.stats().connections == 40);
        let config =
            ChannelConfig { tls: Some(client_tls(&authority)), connect_timeout: millis(20_000), ..patient() };
        let honest = Channel::new(server.local_addr(), config);
        assert_eq!(honest.call(ANY, "echo", Bytes::from("honest"), soon()).unwrap(), "honest");
        honest.close();
        for slow in slow {
            let took = slow.join().unwrap();
            assert!(took >= millis(380) && took < millis(500), "cut after {took:?}");
        }
        eventually("nothing of them is left", || server.stats().connections == 0);
        assert_eq!(server.stats().handshakes_failed, 40);
        server.shutdown(soon());
    });
}

#[test]
fn replies_are_not_made_for_a_peer_that_does_not_read_them() {
    // One worker: whenever this fiber sleeps, the server has its turn, however busy the machine is.
    run(1, || {
        // Long replies wait beside the outbox, so that small ones pass them.
        for (size, limits) in [
            (1_000_000, ServerLimits { reply_queue_bytes: 4 << 20, ..ServerLimits::default() }),
            (2_000_000, ServerLimits { max_call_bytes_per_connection: 20 << 20, ..ServerLimits::default() }),
        ] {
            let service = Any::default();
            let (started, made) = (Arc::clone(&service.started), Arc::clone(&service.made));
            let server =
                Server::builder().service(service).limits(limits).bind(any_address()).unwrap().spawn();
            let mut peer = RawPeer::connect(server.local_addr());
            for id in 1..=100 {
                peer.send(&request(id, "make", size.to_string().as_bytes()));
                // One after the other, however long each takes, until the server starts no more.
                for _ in 0..20 {
                    if started.load(Ordering::SeqCst) as u64 >= id {
                        break;
                    }
                    time::sleep(millis(1));
                }
                eventually("the reply is made", || {
                    made.load(Ordering::SeqCst) == started.load(Ordering::SeqCst)
                });
            }
            let made = made.load(Ordering::SeqCst);
            assert!(made < 50, "{made} replies of {size} bytes were made that no client reads");
            // The replies are late, but all arrive.
            for _ in 1..=100 {
                assert_eq!(peer.receive_call().unwrap().payload.len(), size);
            }
            eventually("nothing is held", || server.stats().call_bytes == 0);
            drop(peer);
            server.shutdown(soon());
        }
    });
}
