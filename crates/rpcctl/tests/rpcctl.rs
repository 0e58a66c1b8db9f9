//! The program itself, run against a real server.
// Tests say what they expect by unwrapping it.
#![allow(clippy::unwrap_used)]

use std::collections::HashMap;
use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::diagnostics::Diagnostics;
use fiber_rpc::intercept::BearerAuth;
use fiber_rpc::tls::ServerTls;
use fiber_rpc::{CallContext, Channel, ChannelConfig, Server, ServerBuilder, Service, Status};
use fiber_runtime::{Runtime, time};

mod shelf {
    #![allow(missing_docs, dead_code, unreachable_pub)]
    fiber_rpc::include_proto!("test.shelf");
}

mod book {
    #![allow(missing_docs)]
    fiber_rpc::include_proto!("test.book");
}

use fiber_rpc::typed::{TypedIncoming, TypedOutgoing};
use shelf::{FailRequest, FindReply, FindRequest, ShelfServer, StoreReply};

struct Shelf;

impl shelf::Shelf for Shelf {
    fn is_interruptible(&self, method: &str) -> bool {
        method == "Fail"
    }

    fn find(&self, cx: &CallContext, request: FindRequest) -> Result<FindReply, Status> {
        let book = book::Book {
            title: request.title,
            year: 1851,
            cover: Bytes::from_static(b"\x00\xff"),
            kind: book::Kind::Novel.into(),
        };
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let metadata: HashMap<_, _> =
            cx.metadata().iter().map(|(name, value)| (text(name), text(value))).collect();
        Ok(FindReply { books: vec![book; request.limit as usize], metadata })
    }

    fn fail(&self, _cx: &CallContext, request: FailRequest) -> Result<FindReply, Status> {
        time::sleep(Duration::from_millis(request.pause_ms));
        Err(Status::application(request.message))
    }

    fn browse(
        &self,
        _cx: &CallContext,
        request: FindRequest,
        replies: TypedOutgoing<book::Book>,
    ) -> Result<(), Status> {
        for number in 1..=request.limit {
            let title = format!("{} {number}", request.title);
            replies.send(&book::Book { title, ..book::Book::default() })?;
        }
        Ok(())
    }

    fn store(
        &self,
        _cx: &CallContext,
        mut requests: TypedIncoming<book::Book>,
    ) -> Result<StoreReply, Status> {
        let mut books = 0;
        while requests.recv()?.is_some() {
            books += 1;
        }
        Ok(StoreReply { books })
    }

    fn rename(
        &self,
        _cx: &CallContext,
        mut requests: TypedIncoming<book::Book>,
        replies: TypedOutgoing<book::Book>,
    ) -> Result<(), Status> {
        while let Some(book) = requests.recv()? {
            if book.title.is_empty() {
                return Err(Status::invalid_argument("a book needs a title"));
            }
            replies.send(&book::Book { title: book.title.to_uppercase(), ..book })?;
        }
        Ok(())
    }
}

/// A service without a schema.
struct Bare;

impl Service for Bare {
    fn name(&self) -> &str {
        "test.Bare"
    }

    fn call(&self, _cx: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
        Ok(payload)
    }
}

/// Runs `body`, on a thread, with the address of a running server.
fn with_server(
    configure: impl FnOnce(ServerBuilder) -> ServerBuilder + Send + 'static,
    body: impl FnOnce(SocketAddr),
) {
    let runtime = start_runtime();
    let server = runtime.block_on(move || {
        let builder = Server::builder().service(ShelfServer::new(Shelf)).service(Bare);
        configure(builder).bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn()
    });
    body(server.local_addr());
    runtime.block_on(move || server.shutdown(time::now() + Duration::from_secs(5)));
}

fn rpcctl(address: SocketAddr, arguments: &[&str]) -> Output {
    with_input(address, arguments, "")
}

fn with_input(address: SocketAddr, arguments: &[&str], input: &str) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_rpcctl"))
        .arg(address.to_string())
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // A program that needs no input may have ended already.
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    child.wait_with_output().unwrap()
}

/// Returns the output of a successful run.
#[track_caller]
fn done(output: Output) -> String {
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// Returns the exit status and the error message of a failed run.
#[track_caller]
fn failed(output: Output) -> (i32, String) {
    assert!(!output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

fn reflecting(builder: ServerBuilder) -> ServerBuilder {
    builder.reflection(true)
}

fn start_runtime() -> Runtime {
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Runtime::builder().workers(1).start() }.unwrap()
}

#[test]
fn list_shows_services_and_methods() {
    with_server(reflecting, |address| {
        let text = done(rpcctl(address, &["list"]));
        let expected = "moon.rpc.Reflection\n  ListServices (idempotent)\n  DescribeService (idempotent)\n\
             test.Bare (methods not known)\ntest.shelf.Shelf\n  Find (idempotent)\n  Fail\n  Browse (gives a stream)\n  \
             Store (takes a stream)\n  Rename (takes a stream, gives a stream)\n";
        assert_eq!(text, expected);
    });
}

#[test]
fn reader_of_the_output_may_leave_early() {
    with_server(
        |builder| builder.reflection(true).diagnostics(Diagnostics::new()),
        |address| {
            for command in [&["list"][..], &["describe", "test.shelf.Shelf"], &["metrics"], &["ping", "-c1"]]
            {
                let mut child = Command::new(env!("CARGO_BIN_EXE_rpcctl"))
                    .arg(address.to_string())
                    .args(command)
                    .stdout(Stdio::piped())
                    .stderr(Stdio::piped())
                    .spawn()
                    .unwrap();
                drop(child.stdout.take());
                let output = child.wait_with_output().unwrap();
                assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{command:?}");
                assert!(output.status.success(), "{command:?}: {}", output.status);
            }
        },
    );
}

#[test]
fn describe_shows_methods_and_every_type_that_they_use() {
    with_server(reflecting, |address| {
        let text = done(rpcctl(address, &["describe", "test.shelf.Shelf"]));
        for line in [
            "  rpc Find(test.shelf.FindRequest) returns (test.shelf.FindReply);",
            "  rpc Fail(test.shelf.FailRequest) returns (test.shelf.FindReply);",
            "  repeated test.book.Book books = 1;",
            "  map<string, string> metadata = 2;",
            "  bytes cover = 3;",
            "  oneof place {",
            "    uint32 room = 3;",
            "enum test.book.Kind {",
            "  KIND_NOVEL = 1;",
        ] {
            assert!(text.lines().any(|found| found == line), "no {line:?} in {text}");
        }
        assert_eq!(text.matches("message test.shelf.FindReply {").count(), 1, "{text}");
        let (_, complaint) = failed(rpcctl(address, &["describe", "test.shelf.Cellar"]));
        assert!(complaint.contains("no service test.shelf.Cellar"), "{complaint}");
        let one = done(rpcctl(address, &["describe", "test.shelf.Shelf.Fail"]));
        assert!(one.contains("rpc Fail") && !one.contains("rpc Find"), "{one}");
    });
}

#[test]
fn call_turns_json_into_a_message_and_the_reply_into_json() {
    with_server(reflecting, |address| {
        let call = ["call", "test.shelf.Shelf.Find", r#"{"title": "Moby-Dick", "limit": 1}"#];
        let text = done(rpcctl(address, &call));
        let book = r#"{"title":"Moby-Dick","year":"1851","cover":"AP8=","kind":"KIND_NOVEL"}"#;
        assert_eq!(text, format!("{{\"books\":[{book}]}}\n"));
        assert_eq!(done(rpcctl(address, &["call", "test.shelf.Shelf/Find"])), "{}\n");
    });
}

#[test]
fn arguments_come_from_standard_input_and_metadata_from_the_command_line() {
    with_server(reflecting, |address| {
        let call = ["-m", "tenant=blue", "--metadata", "a=b=c", "call", "test.shelf.Shelf.Find", "-"];
        let text = done(with_input(address, &call, "{\n \"title\": \"x\"\n}\n"));
        assert!(
            text == "{\"metadata\":{\"a\":\"b=c\",\"tenant\":\"blue\"}}\n"
                || text == "{\"metadata\":{\"tenant\":\"blue\",\"a\":\"b=c\"}}\n",
            "{text}"
        );
    });
}

#[test]
fn each_kind_of_failure_has_its_status_and_its_sentence() {
    with_server(reflecting, |address| {
        let call = |method: &str, json: &str| failed(rpcctl(address, &["call", method, json]));
        assert_eq!(
            call("test.shelf.Shelf.Fail", r#"{"message": "no such shelf"}"#),
            (1, "rpcctl: application error: no such shelf\n".to_owned())
        );
        let (status, text) = call("test.shelf.Shelf.Find", r#"{"titel": "x"}"#);
        assert!(status == 2 && text.contains("titel") && text.contains("FindRequest"), "{text}");
        let (status, text) = call("test.shelf.Shelf.Find", "{} {}");
        assert!(status == 2 && text.contains("takes one JSON object"), "{text}");
        let (status, text) = call("test.shelf.Shelf.Burn", "{}");
        assert!(status == 1 && text.contains("has no method Burn"), "{text}");
        let (status, text) = call("test.Cellar.Find", "{}");
        assert!(status == 1 && text.contains("no service test.Cellar"), "{text}");
        let (status, text) = call("test.Bare.Echo", "{}");
        assert!(status == 1 && text.contains("known by name only"), "{text}");
        assert_eq!(call("Find", "{}").0, 2);
        // The deadline also applies to the connect and to reflection, which must succeed.
        let slow = ["--deadline", "4s", "call", "test.shelf.Shelf.Fail", r#"{"pauseMs": 60000}"#];
        let (status, text) = failed(rpcctl(address, &slow));
        assert!([1, 3].contains(&status) && text.contains("deadline"), "{status} {text}");
        assert_eq!(failed(rpcctl(address, &["--deadline", "soon", "list"])).0, 2);
    });
}

#[test]
fn an_address_without_a_listener_means_not_sent() {
    // A port that was free a moment ago.
    let address = std::net::UdpSocket::bind("127.0.0.2:0").unwrap().local_addr().unwrap();
    for command in [&["list"][..], &["ping", "--count", "1"]] {
        let (status, text) = failed(rpcctl(address, command));
        assert_eq!(status, 4, "{text}");
        assert!(text.contains("was not sent"), "{text}");
    }
}

#[test]
fn a_silent_peer_is_reported_as_one_without_a_greeting() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (status, text) = failed(rpcctl(listener.local_addr().unwrap(), &["--deadline", "2s", "list"]));
    assert!(status == 4 && text.contains("did not greet"), "{text}");
}

#[test]
fn an_error_names_the_service_that_a_server_does_not_offer() {
    with_server(
        |builder| builder,
        |address| {
            let (status, text) = failed(rpcctl(address, &["list"]));
            assert!(status == 1 && text.contains("reflection(true)"), "{text}");
            for command in ["stats", "channels", "metrics"] {
                let (status, text) = failed(rpcctl(address, &[command]));
                assert!(status == 1 && text.contains("diagnostics(..)"), "{command}: {text}");
            }
        },
    );
}

#[test]
fn ping_reports_each_round_trip_and_their_sum() {
    with_server(
        |builder| builder,
        |address| {
            let text = done(rpcctl(address, &["ping", "--count", "3", "--interval", "10ms"]));
            let lines: Vec<_> = text.lines().collect();
            assert_eq!(lines.len(), 5, "{text}");
            assert!(lines[2].starts_with(&format!("reply from {address}: number 3, time ")), "{text}");
            assert_eq!(lines[3], "3 pings, 3 replies, 0% lost");
            assert!(lines[4].starts_with("round trip: "), "{text}");
        },
    );
}

#[test]
fn figures_of_the_server_and_of_its_channels_are_shown() {
    let runtime = start_runtime();
    let nobody = "127.0.0.1:1".parse().unwrap();
    let channel = Channel::new_on(runtime.handle(), nobody, ChannelConfig::default());
    let shown = Diagnostics::new().channel("to nobody", &channel);
    with_server(
        |builder| builder.reflection(true).diagnostics(shown),
        |address| {
            done(rpcctl(address, &["call", "test.shelf.Shelf.Find", "{}"]));
            let stats = done(rpcctl(address, &["stats"]));
            assert!(stats.starts_with(&format!("server {address}\n")), "{stats}");
            assert!(stats.contains("method test.shelf.Shelf.Find\n  calls: 1 ok; 0 in flight\n"), "{stats}");
            let channels = done(rpcctl(address, &["channels"]));
            assert!(channels.starts_with("channel to nobody to 127.0.0.1:1: disconnected\n"), "{channels}");
            let metrics = done(rpcctl(address, &["metrics"]));
            let line =
                "fiber_rpc_server_calls_total{service=\"test.shelf.Shelf\",method=\"Find\",code=\"ok\"} 1\n";
            assert!(metrics.contains(line), "{metrics}");
        },
    );
    drop(channel);
    assert!(runtime.stop(Duration::from_secs(5)).is_clean());
}

#[test]
fn token_goes_along_as_metadata() {
    with_server(
        |builder| builder.reflection(true).interceptor(BearerAuth::new(["s3cret"])),
        |address| {
            let (status, text) = failed(rpcctl(address, &["list"]));
            assert!(
                status == 1 && text.contains("unauthenticated") && text.contains("cannot log in"),
                "{text}"
            );
            let text = done(rpcctl(address, &["-m", "authorization=Bearer s3cret", "list"]));
            assert!(text.contains("test.shelf.Shelf"), "{text}");
        },
    );
}

/// An authority, and a certificate of the server with its key, as PEM.
fn authority_and_certificate() -> (String, String, String) {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
    let mut params = CertificateParams::new(vec![]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let root = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["shelf.example".to_owned()]).unwrap();
    (root, params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
}

#[test]
fn tls_is_spoken_to_a_server_whose_certificate_is_trusted() {
    let (root, certificate, key) = authority_and_certificate();
    let folder = tempfile::tempdir().unwrap();
    let ca = folder.path().join("ca.pem");
    std::fs::write(&ca, root).unwrap();
    let ca = ca.to_str().unwrap();
    let tls = ServerTls::builder().identity_pem(certificate, key).build().unwrap();
    with_server(
        |builder| builder.reflection(true).tls(tls),
        |address| {
            let call = |name| rpcctl(address, &["--tls-ca", ca, "--tls-name", name, "list"]);
            assert!(done(call("shelf.example")).contains("test.shelf.Shelf"));
            let (status, text) = failed(call("cellar.example"));
            assert!(status == 4 && text.contains("certificate"), "{text}");
            let (status, text) = failed(rpcctl(address, &["--deadline", "2s", "list"]));
            assert_eq!(status, 4, "a plain client: {text}");
        },
    );
}

#[test]
fn streams_are_lines_of_json_in_both_directions() {
    with_server(reflecting, |address| {
        let call = |method: &str, arguments: &[&str], input| {
            let method = format!("test.shelf.Shelf.{method}");
            with_input(address, &[&["call", &method], arguments].concat(), input)
        };
        let browsed = done(call("Browse", &[r#"{"title": "Volume", "limit": 2}"#], ""));
        assert_eq!(browsed, "{\"title\":\"Volume 1\"}\n{\"title\":\"Volume 2\"}\n");
        let books = "{\"title\": \"a\"}\n\n{\"title\": \"b\"} {\"title\": \"c\"}\n";
        assert_eq!(done(call("Store", &[r#"{"title": "z"}"#, "-"], books)), "{\"books\":4}\n");
        assert_eq!(done(call("Store", &[], "")), "{}\n");
        let renamed = done(call("Rename", &["-"], books));
        assert_eq!(renamed, "{\"title\":\"A\"}\n{\"title\":\"B\"}\n{\"title\":\"C\"}\n");
        let (status, text) = failed(call("Rename", &["-"], "{\"titel\": 1}\n"));
        assert!(status == 2 && text.contains("titel"), "{text}");
    });
}

#[test]
fn call_that_the_server_ends_does_not_wait_for_standard_input() {
    with_server(reflecting, |address| {
        let mut child = Command::new(env!("CARGO_BIN_EXE_rpcctl"))
            .args([&address.to_string(), "call", "test.shelf.Shelf.Rename", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_all(b"\xef\xbb\xbf{\"title\": \"a\"}\n{\"title\": \"\"}\n").unwrap();
        // The input stays open.
        let (status, text) = failed(child.wait_with_output().unwrap());
        assert!(status == 1 && text.contains("a book needs a title"), "{text}");
        drop(input);
    });
}
