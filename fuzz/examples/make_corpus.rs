//! Writes the corpus: the inputs that fuzzing starts from, and that the test `fuzz_corpus` of
//! fiber-rpc runs every time.
//!
//! ```text
//! cargo run --manifest-path fuzz/Cargo.toml --example make_corpus
//! ```
//!
//! Every kind of frame, with every field; sequences that make sense and sequences that do not; and
//! the heads that no frame has. What fuzzing found goes beside these by hand, with a name that says
//! what it did.

use std::fs;
use std::io;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use fiber_rpc::frame::{HeaderRef, Kind, encode, flags};
use fiber_rpc::metadata::MetadataEntry;
use fiber_rpc_fuzz::targets::SERVICE;

/// Name and bytes of an input.
type Input = (String, Vec<u8>);

fn main() -> io::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let decoder = frames().into_iter().chain(malformed()).map(|(name, bytes)| {
        // The first byte says how the input is cut.
        (name, [&[7][..], &bytes].concat())
    });
    write(&root.join("decoder"), decoder)?;
    write(&root.join("server"), frames().into_iter().chain(malformed()).chain(requests()))?;
    write(&root.join("client"), frames().into_iter().chain(malformed()).chain(replies()))?;
    write(&root.join("server_frames"), described().into_iter())?;
    write(&root.join("client_frames"), described().into_iter())?;
    // The first byte says how the input is cut.
    let redis = REDIS.iter().map(|(name, text)| ((*name).to_owned(), format!("\x07{text}").into_bytes()));
    write(&root.join("redis"), redis)?;
    let texts = |texts: &'static [(&str, &str)]| {
        texts.iter().map(|(name, text)| ((*name).to_owned(), text.as_bytes().to_vec()))
    };
    write(&root.join("web"), texts(WEB))?;
    write(&root.join("conf"), texts(CONF))
}

fn write(folder: &Path, inputs: impl Iterator<Item = Input>) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    for (name, bytes) in inputs {
        fs::write(folder.join(name), bytes)?;
    }
    Ok(())
}

fn frame(header: HeaderRef<'_>, payload: &[u8]) -> Vec<u8> {
    let mut wire = BytesMut::new();
    encode(&HeaderRef { args_size: payload.len() as u64, ..header }, payload, &mut wire);
    wire.to_vec()
}

const KINDS: [(Kind, &str); 12] = [
    (Kind::Request, "request"),
    (Kind::Response, "response"),
    (Kind::OneWay, "one_way"),
    (Kind::Ping, "ping"),
    (Kind::Pong, "pong"),
    (Kind::GoAway, "go_away"),
    (Kind::Cancel, "cancel"),
    (Kind::Hello, "hello"),
    (Kind::Data, "data"),
    (Kind::End, "end"),
    (Kind::Window, "window"),
    (Kind::Padding, "padding"),
];

/// One frame of each kind, bare and with every field.
fn frames() -> Vec<Input> {
    let metadata = [
        MetadataEntry { name: Bytes::from_static(b"tenant"), value: Bytes::from_static(b"blue") },
        MetadataEntry { name: Bytes::new(), value: Bytes::new() },
    ];
    let mut inputs = Vec::new();
    for (kind, name) in KINDS {
        inputs.push((format!("{name}_bare"), frame(HeaderRef::new(kind, 1), b"")));
        let full = HeaderRef {
            service_name: SERVICE.as_bytes(),
            method_name: b"echo",
            original_size: 9,
            compression: 1,
            deadline_us: 2_000_000,
            status_code: 7,
            status_message: b"gone wrong",
            trace_context: b"00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            not_started: true,
            flags: flags::MORE | flags::STREAM,
            message_size: 100,
            credit: 65_536,
            metadata: &metadata,
            ..HeaderRef::new(kind, 1)
        };
        inputs.push((format!("{name}_full"), frame(full, b"payload")));
    }
    inputs
}

/// Descriptions of frames for the targets that write the frames themselves: each kind with a
/// payload and without, alone and after a request.
fn described() -> Vec<Input> {
    let mut inputs = Vec::new();
    for (number, (_, name)) in KINDS.iter().enumerate() {
        let kind = number as u8;
        inputs.push((format!("{name}_bare"), vec![kind, 1, 0]));
        inputs
            .push((format!("{name}_full"), vec![kind | 0xf0, 1, 0xb2, 3, b'a', b'b', b'c', 70, 3, 1, 3, 5]));
        inputs.push((format!("request_and_{name}"), vec![0, 1, 0x82, 2, b'a', b'b', kind, 1, 0x80, 1, b'c']));
        let stream = vec![0, 1, 0xa2, 1, b'a', kind, 1, 0x80, 1, b'b', 8, 1, 0x80, 1, b'c', 9, 1, 0];
        inputs.push((format!("stream_and_{name}"), stream));
    }
    inputs
}

/// What is not a frame, or a frame of improbable size.
fn malformed() -> Vec<Input> {
    let mut truncated = frame(HeaderRef::new(Kind::Request, 1), b"half of it");
    truncated.truncate(truncated.len() - 5);
    // Field 3, the size of the payload, with nothing behind it.
    let announce = |varint: &[u8]| {
        let mut header = vec![1 + varint.len() as u8, 0x18];
        header.extend(varint);
        header
    };
    let inputs: [(&str, Vec<u8>); 9] = [
        ("empty", Vec::new()),
        ("empty_header", vec![0]),
        ("endless_varint", vec![0xff; 11]),
        ("header_beyond_limit", vec![0xff, 0xff, 0x03, 0x0a]),
        ("header_is_noise", vec![0x04, 0xff, 0xff, 0xff, 0xff]),
        ("another_protocol", b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(4)),
        ("truncated_payload", truncated),
        ("announces_a_gigabyte", announce(&[0x80, 0x80, 0x80, 0x80, 0x04])),
        ("announces_everything", announce(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01])),
    ];
    inputs.into_iter().map(|(name, bytes)| (name.to_owned(), bytes)).collect()
}

fn call(id: u64, method: &str, payload: &[u8]) -> Vec<u8> {
    let header = HeaderRef {
        service_name: SERVICE.as_bytes(),
        method_name: method.as_bytes(),
        ..HeaderRef::new(Kind::Request, id)
    };
    frame(header, payload)
}

fn stream_header(id: u64) -> HeaderRef<'static> {
    HeaderRef { service_name: SERVICE.as_bytes(), ..HeaderRef::new(Kind::Request, id) }
}

fn open_stream(id: u64, method: &str) -> Vec<u8> {
    frame(HeaderRef { method_name: method.as_bytes(), flags: flags::STREAM, ..stream_header(id) }, b"")
}

/// What clients send.
fn requests() -> Vec<Input> {
    let mut inputs: Vec<Input> = ["echo", "local", "fiber", "refuse", "missing"]
        .map(|method| (format!("call_{method}"), call(1, method, b"payload")))
        .to_vec();
    let same_id = [call(1, "fiber", b"a"), call(1, "fiber", b"b"), call(1, "echo", b"c")].concat();
    inputs.push(("calls_of_one_id".into(), same_id));
    let mixed = [
        frame(HeaderRef::new(Kind::Ping, 9), b""),
        call(1, "fiber", &[1; 300]),
        frame(HeaderRef::new(Kind::Cancel, 1), b""),
        call(2, "local", b""),
        frame(HeaderRef::new(Kind::Ping, 10), b""),
    ];
    inputs.push(("calls_pings_and_a_cancel".into(), mixed.concat()));
    for method in ["both", "many", "sum", "echo"] {
        let data = |payload| frame(HeaderRef::new(Kind::Data, 1), payload);
        let window = HeaderRef { credit: 1000, ..HeaderRef::new(Kind::Window, 1) };
        let end = frame(HeaderRef::new(Kind::End, 1), b"");
        let stream = [open_stream(1, method), data(b"one"), data(b""), frame(window, b""), data(b"two"), end];
        inputs.push((format!("stream_{method}"), stream.concat()));
        let cancelled = [open_stream(1, method), data(b"one"), frame(HeaderRef::new(Kind::Cancel, 1), b"")];
        inputs.push((format!("stream_{method}_cancelled"), cancelled.concat()));
    }
    let more = HeaderRef { flags: flags::MORE, message_size: 10, ..HeaderRef::new(Kind::Data, 1) };
    let first = HeaderRef { method_name: b"both", flags: flags::STREAM, ..stream_header(1) };
    let parts = [
        frame(first, b""),
        frame(more, b"hello"),
        frame(HeaderRef::new(Kind::Ping, 3), b""),
        frame(HeaderRef::new(Kind::Data, 1), b"there"),
        frame(HeaderRef::new(Kind::End, 1), b""),
    ];
    inputs.push(("message_in_parts_around_a_ping".into(), parts.concat()));
    let broken = [call(1, "echo", b"answered"), vec![0]].concat();
    inputs.push(("call_and_then_noise".into(), broken));
    inputs
}

/// What servers send to a channel whose first call has the number 1.
fn replies() -> Vec<Input> {
    let failed = HeaderRef {
        status_code: 5,
        status_message: b"too many calls",
        not_started: true,
        ..HeaderRef::new(Kind::Response, 1)
    };
    let away = HeaderRef { status_code: 6, status_message: b"stopping", ..HeaderRef::new(Kind::GoAway, 0) };
    let ok = frame(HeaderRef::new(Kind::Response, 1), b"payload");
    let inputs: [(&str, Vec<u8>); 6] = [
        ("reply", ok.clone()),
        ("reply_twice", [ok.clone(), ok.clone()].concat()),
        ("reply_to_nobody", frame(HeaderRef::new(Kind::Response, 77), b"payload")),
        ("refusal", frame(failed, b"")),
        ("going_away", frame(away, b"")),
        ("pong_and_reply", [frame(HeaderRef::new(Kind::Pong, 1), b""), ok].concat()),
    ];
    inputs.into_iter().map(|(name, bytes)| (name.to_owned(), bytes)).collect()
}

/// What Redis clients send, and what looks like it.
const REDIS: &[(&str, &str)] = &[
    ("empty", ""),
    ("array", "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\n\r\n\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"),
    ("inline", "SET k \"a\\x00 \\\"b\" EX 10\r\nTTL k\nPING\r\n"),
    (
        "pipeline",
        "SET n 1\r\nINCR n\r\nAPPEND n 0\r\nGETRANGE n 0 -1\r\nSETRANGE n 3 x\r\nLCS n n\r\nDEL n\r\n",
    ),
    ("transaction", "WATCH k\r\nMULTI\r\nSET k 1\r\nSELECT 3\r\nEXEC\r\nEXEC\r\nMULTI\r\nDISCARD\r\n"),
    (
        "resp3",
        "HELLO 3 SETNAME me\r\nCOMMAND INFO get\r\nMSET a 1 b 2\r\nSCAN 0 MATCH [a-b]* COUNT 1\r\nHELLO 9\r\n",
    ),
    (
        "bits",
        "SETBIT b 7 1\r\nBITFIELD b SET u8 0 200 OVERFLOW FAIL INCRBY i5 #1 9\r\nBITOP NOT c b\r\nBITPOS c 0\r\n",
    ),
    ("script", "EVAL \"return {KEYS[1],redis.call('get',ARGV[1])}\" 1 k k\r\nSCRIPT LOAD 'return 1'\r\n"),
    (
        "tools",
        "INFO\r\nCLIENT LIST\r\nCONFIG GET *\r\nCLUSTER SLOTS\r\nSLOWLOG GET\r\nMEMORY USAGE k\r\nROLE\r\n",
    ),
    ("users", "ACL SETUSER u on >p ~a* +@read -get\r\nACL GETUSER u\r\nAUTH u p\r\nGET b\r\nACL WHOAMI\r\n"),
    ("end_in_a_command", "*2\r\n$3\r\nGET\r\n$10\r\nab"),
    ("announces_everything", "*1048576\r\n$536870912\r\n"),
    ("negative_lengths", "*-1\r\n*0\r\n*1\r\n$-1\r\n"),
    ("open_quote", "SET \"k\r\n"),
    ("http", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
];

/// What HTTP clients send, and what looks like it.
const WEB: &[(&str, &str)] = &[
    ("empty", ""),
    ("page", "GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
    ("metrics", "GET /metrics?x=y HTTP/1.1\r\nHost: a\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n"),
    ("two_requests", "HEAD /status HTTP/1.1\r\nHost: a\r\n\r\nGET /readyz HTTP/1.1\r\nHost: a\r\n\r\n"),
    ("earlier_version", "GET /livez HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"),
    (
        "body",
        "POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nbodyGET /version HTTP/1.1\r\nHost: a\r\n\r\n",
    ),
    ("chunks", "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"),
    ("expects", "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 9\r\n\r\n"),
    ("two_lengths", "GET / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab"),
    ("line_ends", "GET /cluster HTTP/1.1\nHost: a\n\n"),
    ("whole_url", "GET http://a/livez HTTP/1.1\r\nHost: a\r\n\r\n"),
    ("redis", "*1\r\n$4\r\nPING\r\n"),
];

/// Conf files, good and bad.
const CONF: &[(&str, &str)] = &[
    ("empty", ""),
    ("one_node", "node0ip=127.0.0.1\nnode0port=21920\nnode0resp=21930\nnode0http=[::1]:21940\n"),
    ("quotes", "node0ip=127.0.0.1\nnode0port=1\ncluster='it''s # 1' # a comment\ndata=\"a b\"\n"),
    ("names", "node0ip=db.example\nnode0port=1\nnode0listen=0.0.0.0\nrpc_plaintext=anywhere\n"),
    ("units", "node0ip=127.0.0.1\nnode0port=1\ntick_ms=5ms\nmax_value_bytes=1MB\nstop_timeout_ms=10 s\n"),
    ("switches", "node0ip=127.0.0.1\nnode0port=1\nforward=YES\nprotected_mode=0\nlog_level=warning\n"),
    ("original", "node0ip=127.0.1.1\nnode0port=7788\nnode1ip=127.0.1.1\nnode1port=7789\nnode1ip=127.0.1.1\n"),
    ("mark", "\u{feff}node0ip=127.0.0.1\r\nnode0port=1\r\n"),
    ("variable", "node0ip=127.0.0.1\nnode0port=1\ndata=$HOME/x\n"),
    ("unknown_key", "node0ip=127.0.0.1\nnode0port=1\nelection=5\n"),
    ("open_quote", "cluster=\"a\n"),
    ("no_key", "=1\n"),
];
