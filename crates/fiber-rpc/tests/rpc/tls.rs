//! Calls over TLS: which connections succeed, which fail, and the errors on each side.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fiber_rpc::tls::{ClientAuth, ClientTls, PeerName, Plaintext, ServerTls, TlsError};
use fiber_rpc::{
    CallContext, CallError, CallOptions, Caller, Channel, ChannelConfig, Code, Request, Server, ServerHandle,
    ServerLimits, Service, Status,
};
use fiber_runtime::net::TcpStream;
use fiber_runtime::sync::Spin;
use fiber_runtime::{spawn, time};

use crate::certificates::*;
use crate::support::*;

/// `test.Who`: the names of the caller.
struct Who;

impl Service for Who {
    fn name(&self) -> &str {
        "test.Who"
    }

    fn call(&self, cx: &CallContext, _method: &str, _payload: Bytes) -> Result<Bytes, Status> {
        Ok(Bytes::from(match cx.peer_identity() {
            None => "nobody".to_owned(),
            Some(identity) => format!("{:?} {:?}", identity.common_name(), identity.names()),
        }))
    }
}

fn serve_tls(tls: ServerTls, limits: ServerLimits) -> ServerHandle {
    // The subscriber must exist before `tracing` first meets a line that another test awaits.
    log();
    let server = Server::builder().service(Any::default()).service(Who).limits(limits).tls(tls);
    server.bind(any_address()).unwrap().spawn()
}

/// Longer timeouts: handshakes in unoptimised code take long on a busy machine.
fn unhurried() -> ChannelConfig {
    ChannelConfig { connect_timeout: millis(20_000), ..patient() }
}

fn tls_channel(address: SocketAddr, tls: ClientTls) -> Channel {
    Channel::new(address, ChannelConfig { tls: Some(tls), ..unhurried() })
}

/// Returns the log of the whole program so far.
fn log() -> String {
    String::from_utf8(LOG.get_or_init(start_log).lock(|bytes| bytes.clone())).unwrap()
}

static LOG: OnceLock<Arc<Spin<Vec<u8>>>> = OnceLock::new();

struct LogWriter(Arc<Spin<Vec<u8>>>);

impl Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock(|log| log.extend_from_slice(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn start_log() -> Arc<Spin<Vec<u8>>> {
    let log = Arc::new(Spin::new(Vec::new()));
    let writer = Arc::clone(&log);
    tracing_subscriber::fmt().with_ansi(false).with_writer(move || LogWriter(Arc::clone(&writer))).init();
    log
}

/// Connects with `tls`, expects that all calls fail, and returns the errors of the client and of
/// the server.
fn refusal(server: &ServerHandle, tls: Option<ClientTls>) -> (String, String) {
    log();
    let channel = Channel::new(server.local_addr(), ChannelConfig { tls, ..unhurried() });
    let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
    channel.close();
    // The log is that of all tests.
    let own = format!("a TLS handshake failed server={} ", server.local_addr());
    let mut server_says = String::new();
    eventually("the server says why", || {
        server_says = log().lines().rev().find(|line| line.contains(&own)).unwrap_or_default().to_owned();
        !server_says.is_empty()
    });
    (error.to_string(), server_says)
}

#[test]
fn calls_work_over_tls() {
    run(2, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        assert_eq!(channel.call(ANY, "echo", Bytes::from("secret"), soon()).unwrap(), "secret");
        assert_eq!(channel.call("test.Who", "", Bytes::new(), soon()).unwrap(), "nobody");
        channel.close();
        server.shutdown(soon());
        assert_eq!(server.stats().handshakes_failed, 0);
    });
}

#[test]
fn certificate_must_have_the_host_name_of_the_target() {
    // The subscriber must exist before `tracing` first meets a line that another test awaits.
    log();
    run(1, || {
        let authority = Authority::new();
        for (name, is_accepted) in [("localhost", true), ("db.test", false)] {
            let server = Server::builder().service(Any::default()).tls(server_tls(&authority.server(name)));
            let server = server.bind(localhost()).unwrap().spawn();
            let tls = Some(ClientTls::builder().root_pem(&authority.root).build().unwrap());
            let target = format!("localhost:{}", server.local_addr().port()).parse().unwrap();
            let channel = Channel::to(target, ChannelConfig { tls, ..unhurried() });
            assert_eq!(channel.call(ANY, "echo", Bytes::new(), soon()).is_ok(), is_accepted, "{name}");
        }
    });
}

#[test]
fn services_see_the_identity_of_the_client() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(mutual_tls(&authority.server("db.test"), &authority), ServerLimits::default());
        let tls = client_tls_as(&authority, &authority.client("web.test"));
        let channel = tls_channel(server.local_addr(), tls.clone());
        let expected =
            format!("{:?} {:?}", Some("web.test of the tests"), [PeerName::Dns("web.test".into())]);
        assert_eq!(channel.call("test.Who", "", Bytes::new(), soon()).unwrap(), expected);
        channel.close();
        // The second connection resumes the session of the first, and has the same identity.
        let again = tls_channel(server.local_addr(), tls);
        assert_eq!(again.call("test.Who", "", Bytes::new(), soon()).unwrap(), expected);
        server.shutdown(soon());
    });
}

#[test]
fn client_certificate_may_be_left_to_the_client() {
    run(1, || {
        let authority = Authority::new();
        let identity = authority.server("db.test");
        let tls = ServerTls::builder()
            .identity_pem(&identity.chain, &identity.key)
            .client_root_pem(&authority.root)
            .client_auth(ClientAuth::Optional)
            .build()
            .unwrap();
        let server = serve_tls(tls, ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        assert_eq!(channel.call("test.Who", "", Bytes::new(), soon()).unwrap(), "nobody");
        // A certificate that the client sends must be valid.
        let stranger = client_tls_as(&authority, &Authority::new().client("web.test"));
        let (client, server_says) = refusal(&server, Some(stranger));
        assert!(server_says.contains("UnknownIssuer"), "{client}; {server_says}");
        server.shutdown(soon());
    });
}

#[test]
fn server_of_another_name_is_refused() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("mail.test")), ServerLimits::default());
        let (client, server_says) = refusal(&server, Some(client_tls(&authority)));
        assert!(client.contains("not valid for name") && client.contains("db.test"), "{client}");
        assert!(server_says.contains("BadCertificate"), "{server_says}");
        // A clone with the right name succeeds.
        let tls = client_tls(&authority).for_server("mail.test").unwrap();
        tls_channel(server.local_addr(), tls).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        server.shutdown(soon());
    });
}

#[test]
fn without_a_name_the_certificate_must_contain_the_address() {
    run(1, || {
        let authority = Authority::new();
        let by_name = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let tls = server_tls(&authority.server("127.0.0.1"));
        let by_address =
            Server::builder().service(Any::default()).tls(tls).bind(localhost()).unwrap().spawn();
        let tls = ClientTls::builder().root_pem(&authority.root).build().unwrap();
        let (client, _) = refusal(&by_name, Some(tls.clone()));
        assert!(client.contains(&by_name.local_addr().ip().to_string()), "{client}");
        tls_channel(by_address.local_addr(), tls).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        by_name.shutdown(soon());
        by_address.shutdown(soon());
    });
}

#[test]
fn expired_server_certificate_is_refused() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.expired("db.test")), ServerLimits::default());
        let (client, server_says) = refusal(&server, Some(client_tls(&authority)));
        assert!(client.contains("certificate expired"), "{client}");
        assert!(server_says.contains("CertificateExpired"), "{server_says}");
        server.shutdown(soon());
    });
}

#[test]
fn server_of_an_unknown_root_is_refused() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&Authority::new().server("db.test")), ServerLimits::default());
        let (client, server_says) = refusal(&server, Some(client_tls(&authority)));
        assert!(client.contains("UnknownIssuer"), "{client}");
        assert!(server_says.contains("UnknownCA"), "{server_says}");
        server.shutdown(soon());
    });
}

#[test]
fn client_without_a_certificate_is_refused_with_the_reason() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(mutual_tls(&authority.server("db.test"), &authority), ServerLimits::default());
        let (client, server_says) = refusal(&server, Some(client_tls(&authority)));
        assert!(client.contains("CertificateRequired"), "{client}");
        assert!(server_says.contains("peer sent no certificates"), "{server_says}");
        server.shutdown(soon());
    });
}

#[test]
fn expired_client_certificate_is_refused_with_the_reason() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(mutual_tls(&authority.server("db.test"), &authority), ServerLimits::default());
        let tls = client_tls_as(&authority, &authority.expired("web.test"));
        let (client, server_says) = refusal(&server, Some(tls));
        assert!(client.contains("CertificateExpired"), "{client}");
        assert!(server_says.contains("certificate expired"), "{server_says}");
        server.shutdown(soon());
    });
}

#[test]
fn plain_client_learns_that_the_server_speaks_tls() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let (client, server_says) = refusal(&server, None);
        assert!(client.contains("this server speaks TLS only"), "{client}");
        assert!(server_says.contains("the peer does not speak TLS"), "{server_says}");
        server.shutdown(soon());
    });
}

#[test]
fn tls_client_learns_that_the_server_speaks_plainly() {
    run(1, || {
        log();
        let authority = Authority::new();
        let server = serve(ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        let error = channel.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_executed(), "{error}");
        assert!(error.to_string().contains("TLS"), "{error}");
        eventually("the server counts it", || server.stats().foreign > 0);
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn something_else_entirely_is_not_taken_for_tls() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let mut peer = TcpStream::connect(server.local_addr()).unwrap();
        peer.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        let mut answer = Vec::new();
        peer.read_to_end(&mut answer).unwrap();
        assert!(String::from_utf8_lossy(&answer).contains("this server speaks TLS only"));
        eventually("it is gone", || server.stats().connections == 0);
        // A record that claims to be a handshake and is not.
        let mut peer = TcpStream::connect(server.local_addr()).unwrap();
        peer.write_all(b"\x16\x03\x01\x00\x05hello").unwrap();
        let mut alert = Vec::new();
        peer.read_to_end(&mut alert).unwrap();
        assert_eq!(alert.first(), Some(&0x15), "an alert: {alert:?}");
        eventually("it is gone", || server.stats().connections == 0);
        assert_eq!(server.stats().handshakes_failed, 2);
        server.shutdown(soon());
    });
}

/// Twenty peers that send nothing, or the beginning of a handshake.
fn slow_peers(server: &ServerHandle) -> Vec<TcpStream> {
    let begin = |n: usize| {
        let mut peer = TcpStream::connect(server.local_addr()).unwrap();
        peer.write_all(&b"\x16\x03\x01\x02\x00\x01"[..n % 6]).unwrap();
        peer
    };
    (0..20).map(begin).collect()
}

#[test]
fn slow_handshake_delays_no_other_client() {
    run(1, || {
        let authority = Authority::new();
        let limits = ServerLimits { handshake_timeout: millis(3_600_000), ..ServerLimits::default() };
        let server = serve_tls(server_tls(&authority.server("db.test")), limits);
        let slow = slow_peers(&server);
        eventually("they are in", || server.stats().connections == 20);
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!(server.stats().connections, 21, "the call has waited for none of them");
        drop(slow);
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn slow_handshake_is_cut() {
    run(1, || {
        let limits = ServerLimits { handshake_timeout: millis(300), ..ServerLimits::default() };
        let server = serve_tls(server_tls(&Authority::new().server("db.test")), limits);
        let begin = time::now();
        let _slow = slow_peers(&server);
        eventually("they are out", || {
            server.stats().handshakes_failed == 20 && server.stats().connections == 0
        });
        assert!(begin.elapsed() >= millis(290), "{:?}", begin.elapsed());
        server.shutdown(soon());
    });
}

#[test]
fn unfinished_handshake_does_not_hold_up_a_shutdown() {
    simulate(|| {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let peer = TcpStream::connect(server.local_addr()).unwrap();
        eventually("it is in", || server.stats().connections == 1);
        let begin = time::now();
        let report = server.shutdown(soon());
        assert!(
            time::now() - begin < millis(5_000),
            "the handshake may take 10 s: {:?}",
            time::now() - begin
        );
        assert_eq!((report.abandoned_calls, report.cut_connections), (0, 1));
        drop(peer);
    });
}

#[test]
fn connection_beyond_the_limit_is_refused_without_a_handshake() {
    run(1, || {
        let authority = Authority::new();
        let limits = ServerLimits { max_connections: 1, ..ServerLimits::default() };
        let server = serve_tls(server_tls(&authority.server("db.test")), limits);
        let first = tls_channel(server.local_addr(), client_tls(&authority));
        first.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        let second = tls_channel(server.local_addr(), client_tls(&authority));
        let error = second.call(ANY, "echo", Bytes::new(), soon()).unwrap_err();
        assert!(error.is_not_executed(), "{error}");
        assert!(error.to_string().contains("overloaded: too many connections"), "{error}");
        server.shutdown(soon());
    });
}

#[test]
fn large_messages_pass_in_both_directions_at_the_same_time() {
    run(2, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        let callers: Vec<_> = [0, 1, 16_383, 16_384, 16_385, 100_000, 3_000_000, 20_000_000]
            .into_iter()
            .map(|size| {
                let channel = channel.clone();
                spawn(move || {
                    let sent = Bytes::from(pattern(size));
                    // Unoptimised, these bytes take more CPU time than a busy machine has `soon`.
                    let deadline = time::now() + millis(120_000);
                    let reply = channel.call(ANY, "echo", sent.clone(), deadline).unwrap();
                    assert!(reply == sent, "{size} bytes did not come back whole");
                })
            })
            .collect();
        for caller in callers {
            caller.join().unwrap();
        }
        assert_eq!(channel.stats().connects, 1);
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn many_calls_at_once_share_a_connection() {
    run(2, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        let callers: Vec<_> = (0..500)
            .map(|n: u32| {
                let channel = channel.clone();
                spawn(move || {
                    for round in 0..5 {
                        let sent = Bytes::from(format!("{n} {round} {}", "x".repeat(n as usize)));
                        assert_eq!(channel.call(ANY, "inline_echo", sent.clone(), soon()).unwrap(), sent);
                    }
                })
            })
            .collect();
        for caller in callers {
            caller.join().unwrap();
        }
        assert_eq!((channel.stats().connects, server.stats().calls), (1, 2500));
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn reader_is_not_held_up_by_a_writer_that_waits() {
    run(2, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        // More bytes than the socket holds, so that the client's writer waits for the server. The
        // server replies while it reads. If one direction held up the other, all would stop.
        let callers: Vec<_> = (0..40)
            .map(|_| {
                let channel = channel.clone();
                spawn(move || {
                    let sent = Bytes::from(pattern(2_000_000));
                    let call = Request::new(ANY, "inline_echo", sent.clone(), CallOptions::unlimited());
                    assert!(channel.unary(call).unwrap().payload == sent);
                })
            })
            .collect();
        // All calls together take seconds of CPU time, so each step has the deadline.
        for ended in 1..=callers.len() {
            eventually("another call ends", || {
                callers.iter().filter(|call| call.is_finished()).count() >= ended
            });
        }
        for caller in callers {
            caller.join().unwrap();
        }
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn calls_in_flight_end_when_the_server_stops() {
    simulate(|| {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        let caller = spawn({
            let channel = channel.clone();
            move || channel.call(ANY, "sleep", Bytes::from("200"), soon())
        });
        eventually("the call runs", || server.stats().calls_running == 1);
        let report = server.shutdown(soon());
        assert_eq!((report.abandoned_calls, report.cut_connections), (0, 0));
        assert_eq!(caller.join().unwrap().unwrap(), "200");
        channel.close();
    });
}

#[test]
fn cut_connection_is_not_taken_for_an_orderly_end() {
    simulate(|| {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let listener = fiber_runtime::net::TcpListener::bind(any_address()).unwrap();
        let front = listener.local_addr().unwrap();
        let back = server.local_addr();
        // Forwards until the client's call is answered, then ends the TCP connection without ending
        // the session in it.
        let proxy = spawn(move || {
            let (client, _) = listener.accept().unwrap();
            let server = TcpStream::connect(back).unwrap();
            let up = spawn({
                let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                move || std::io::copy(&mut from, &mut to)
            });
            let down = spawn({
                let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
                move || std::io::copy(&mut from, &mut to)
            });
            time::sleep(millis(200));
            client.shutdown(std::net::Shutdown::Both).unwrap();
            let _ = (up.join(), down.join());
        });
        let channel = tls_channel(front, client_tls(&authority));
        let error = channel.call(ANY, "sleep", Bytes::from("2000"), soon()).unwrap_err();
        assert!(matches!(error, CallError::OutcomeUnknown { .. }), "{error}");
        assert!(error.to_string().contains("without ending its TLS session"), "{error}");
        channel.close();
        proxy.join().unwrap();
        server.shutdown(soon());
    });
}

#[test]
fn server_without_tls_listens_on_loopback_by_default() {
    run(1, || {
        let everywhere: SocketAddr = "0.0.0.0:0".parse().unwrap();
        let error = Server::builder().bind(everywhere).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::PermissionDenied);
        let text = error.to_string();
        assert!(text.contains("ServerBuilder::tls") && text.contains("Plaintext::Anywhere"), "{text}");
        assert!(Server::builder().bind("[::]:0".parse().unwrap()).is_err());
        Server::builder().plaintext(Plaintext::Anywhere).bind(everywhere).unwrap();
        Server::builder().bind("127.0.0.2:0".parse().unwrap()).unwrap();
        Server::builder().plaintext(Plaintext::Nowhere).bind(any_address()).unwrap_err();
        let tls = server_tls(&Authority::new().server("db.test"));
        Server::builder().tls(tls).plaintext(Plaintext::Nowhere).bind(everywhere).unwrap();
    });
}

#[test]
fn settings_that_make_no_sense_are_refused_with_reasons() {
    run(1, || {
        let authority = Authority::new();
        let (one, other) = (authority.server("db.test"), authority.server("db.test"));
        let error = ServerTls::builder().identity_pem(&one.chain, &other.key).build().unwrap_err();
        assert!(matches!(error, TlsError::Unusable { .. }), "{error}");
        let error = ServerTls::builder().identity_pem(&one.key, &one.key).build().unwrap_err();
        assert!(matches!(error, TlsError::Missing { what: "server certificate", .. }), "{error}");
        let error = ServerTls::builder()
            .identity_files("/nowhere/chain.pem", "/nowhere/key.pem")
            .build()
            .unwrap_err();
        assert!(error.to_string().contains("/nowhere/chain.pem"), "{error}");
        assert!(matches!(ServerTls::builder().build().unwrap_err(), TlsError::Settings(_)));
        let builder =
            ServerTls::builder().identity_pem(&one.chain, &one.key).client_auth(ClientAuth::Required);
        assert!(matches!(builder.build().unwrap_err(), TlsError::Settings(_)));
        assert!(matches!(ClientTls::builder().build().unwrap_err(), TlsError::Settings(_)));
        let builder = ClientTls::builder().root_pem(&authority.root).server_name("not a name");
        assert!(matches!(builder.build().unwrap_err(), TlsError::BadServerName { .. }));
        let garbage = "-----BEGIN PRIVATE KEY-----\n!!!\n-----END PRIVATE KEY-----\n";
        let error = ServerTls::builder().identity_pem(&one.chain, garbage).build().unwrap_err();
        assert!(matches!(error, TlsError::BadPem { .. }) && !error.to_string().contains("!!!"), "{error}");
    });
}

#[test]
fn renewed_certificate_is_used_without_a_restart_and_a_broken_one_is_not() {
    run(2, || {
        let folder = tempfile::tempdir().unwrap();
        let (chain, key) = (folder.path().join("chain.pem"), folder.path().join("key.pem"));
        let (old, new) = (Authority::new(), Authority::new());
        let write = |identity: &Identity| {
            std::fs::write(&chain, &identity.chain).unwrap();
            std::fs::write(&key, &identity.key).unwrap();
        };
        write(&old.server("db.test"));
        let tls =
            ServerTls::builder().identity_files(&chain, &key).reload_interval(millis(20)).build().unwrap();
        let server = serve_tls(tls.clone(), ServerLimits::default());
        let before = tls_channel(server.local_addr(), client_tls(&old));
        before.call(ANY, "echo", Bytes::new(), soon()).unwrap();

        // A broken file is reported, and changes nothing.
        std::fs::write(&chain, "garbage").unwrap();
        eventually("the damage is noticed", || tls.status().error.is_some());
        assert!(matches!(tls.reload(), Err(TlsError::Missing { .. })));
        // Neither does a half-written file, nor a complete one whose key is still missing.
        let renewed = new.server("db.test");
        std::fs::write(&chain, &renewed.chain[..renewed.chain.len() / 2]).unwrap();
        assert!(matches!(tls.reload(), Err(TlsError::BadPem { .. })));
        std::fs::write(&chain, &renewed.chain).unwrap();
        assert!(matches!(tls.reload(), Err(TlsError::Unusable { .. })));
        assert_eq!(tls.status().generation, 1);
        tls_channel(server.local_addr(), client_tls(&old)).call(ANY, "echo", Bytes::new(), soon()).unwrap();

        // The next connection uses a valid file, and the old connection goes on.
        write(&renewed);
        eventually("the new certificate is in use", || {
            tls.status().generation >= 2 && tls.status().error.is_none()
        });
        tls_channel(server.local_addr(), client_tls(&new)).call(ANY, "echo", Bytes::new(), soon()).unwrap();
        let (client, _) = refusal(&server, Some(client_tls(&old)));
        assert!(client.contains("UnknownIssuer"), "{client}");
        before.call(ANY, "echo", Bytes::new(), soon()).unwrap();
        assert_eq!(before.stats().connects, 1);
        server.shutdown(soon());
    });
}

#[test]
fn files_are_followed_in_a_second_runtime_as_in_the_first() {
    let folder = tempfile::tempdir().unwrap();
    let (chain, key) = (folder.path().join("chain.pem"), folder.path().join("key.pem"));
    let renew = move || {
        let authority = Authority::new();
        let identity = authority.server("db.test");
        std::fs::write(&chain, &identity.chain).unwrap();
        std::fs::write(&key, &identity.key).unwrap();
        (authority, ServerTls::builder().identity_files(&chain, &key).reload_interval(millis(20)))
    };
    let (_, tls) = renew();
    let tls = tls.build().unwrap();
    for generation in [2, 3] {
        let (renew, tls) = (renew.clone(), tls.clone());
        run(1, move || {
            let server = serve_tls(tls.clone(), ServerLimits::default());
            // The files are checked from the first connection on.
            let first = TcpStream::connect(server.local_addr()).unwrap();
            let (authority, _) = renew();
            eventually("the new certificate is in use", || tls.status().generation >= generation);
            drop(first);
            let channel = tls_channel(server.local_addr(), client_tls(&authority));
            channel.call(ANY, "echo", Bytes::new(), soon()).unwrap();
            server.shutdown(soon());
        });
    }
}

#[test]
fn reload_by_hand_says_whether_anything_changed() {
    run(1, || {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("roots.pem");
        let (old, new) = (Authority::new(), Authority::new());
        std::fs::write(&path, &old.root).unwrap();
        let tls = ClientTls::builder().root_file(&path).server_name("db.test").build().unwrap();
        assert!(!tls.reload().unwrap());
        let server = serve_tls(server_tls(&new.server("db.test")), ServerLimits::default());
        let (client, _) = refusal(&server, Some(tls.clone()));
        assert!(client.contains("UnknownIssuer"), "{client}");
        std::fs::write(&path, &new.root).unwrap();
        assert!(tls.reload().unwrap());
        assert_eq!(tls.status().generation, 2);
        let channel = tls_channel(server.local_addr(), tls);
        assert_eq!(channel.call(ANY, "echo", Bytes::from("trusted"), soon()).unwrap(), "trusted");
        server.shutdown(soon());
    });
}

#[test]
fn code_of_a_call_over_tls_is_as_without() {
    run(1, || {
        let authority = Authority::new();
        let server = serve_tls(server_tls(&authority.server("db.test")), ServerLimits::default());
        let channel = tls_channel(server.local_addr(), client_tls(&authority));
        let error = channel.call(ANY, "nothing of that name", Bytes::new(), soon()).unwrap_err();
        assert_eq!(error.status().unwrap().code(), Code::UnknownMethod);
        channel.close();
        server.shutdown(soon());
    });
}

#[test]
fn handshakes_fit_on_small_stacks() {
    let runtime =
        crate::support::start(fiber_runtime::Runtime::builder().workers(1).stack_probe(true)).unwrap();
    runtime.block_on(|| {
        let authority = Authority::new();
        let server = serve_tls(mutual_tls(&authority.server("db.test"), &authority), ServerLimits::default());
        let channel =
            tls_channel(server.local_addr(), client_tls_as(&authority, &authority.client("web.test")));
        channel.call(ANY, "echo", Bytes::from(pattern(100_000)), soon()).unwrap();
        channel.close();
        server.shutdown(soon());
    });
    let table = runtime.stack_usage();
    assert!(table.rows.iter().any(|row| row.name.starts_with("rpc connection")), "{table}");
    for row in &table.rows {
        assert!(row.used <= 32 << 10, "half of a stack of 64 KiB is enough:\n{table}");
    }
}
