//! The HTTP listener, over raw sockets.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use kv_listeners::http::Config;

use crate::support::{Node, TIMEOUT};

/// A node with the address of its HTTP listener.
struct Site {
    node: Node,
    http: SocketAddr,
}

impl Site {
    fn start() -> Site {
        Site::with(Config::default())
    }

    fn with(config: Config) -> Site {
        Site::of(Node::start(), config)
    }

    fn of(mut node: Node, config: Config) -> Site {
        Site { http: node.serve_http(config), node }
    }
}

fn connect(site: &Site) -> TcpStream {
    let stream = TcpStream::connect(site.http).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// Sends `bytes` and reads to the end.
fn talk(site: &Site, bytes: &[u8]) -> String {
    let mut stream = connect(site);
    stream.write_all(bytes).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

fn get(site: &Site, path: &str) -> (u16, String) {
    let text =
        talk(site, format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n").as_bytes());
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    (status(head), body.to_owned())
}

fn status(text: &str) -> u16 {
    text.strip_prefix("HTTP/1.1 ")
        .and_then(|rest| rest[..3].parse().ok())
        .unwrap_or_else(|| panic!("{text:?}"))
}

#[test]
fn the_node_serves_all_files_of_the_dashboard() {
    let site = Site::start();
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../kv-listeners/src/http/dashboard");
    for file in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let path = format!("/dashboard/{}", file.file_name().display()).replace("dashboard/index.html", "");
        assert_eq!(get(&site, &path), (200, std::fs::read_to_string(file.path()).unwrap()), "{path}");
    }
    let (status, states) = get(&site, "/cluster");
    assert_eq!(status, 200);
    assert!(states.starts_with("[{\"id\":"), "{states}");
}

#[test]
fn pages_are_served() {
    let site = Site::start();
    site.node.client().call("SET a 1");
    assert_eq!(get(&site, "/livez"), (200, "ok\n".into()));
    assert_eq!(get(&site, "/readyz?verbose"), (200, "ok\n".into()));
    let (code, json) = get(&site, "/status");
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(
        (code, &json["id"], &json["role"], &json["keys"]),
        (200, &0.into(), &"leader".into(), &1.into())
    );
    assert_eq!(json["members"].as_array().unwrap().len(), 1);
    let (code, json) = get(&site, "/version");
    assert!(code == 200 && json.contains("\"version\""), "{json}");
    let (code, metrics) = get(&site, "/metrics");
    assert_eq!(code, 200);
    for line in [
        "kv_requests_total{command=\"set\"} 1",
        "kv_request_duration_seconds_count 1",
        "kv_connections_accepted_total{door=\"resp\"} 1",
        "kv_keys 1",
    ] {
        assert!(metrics.lines().any(|found| found == line), "{line} in {metrics}");
    }
    for family in [
        "process_resident_memory_bytes ",
        "fiber_runtime_switches_total{worker=\"0\"} ",
        "kv_log_lines_dropped_total 0",
    ] {
        assert!(metrics.contains(family), "{family} in {metrics}");
    }
    let mut types: Vec<&str> = metrics.lines().filter(|line| line.starts_with("# TYPE ")).collect();
    let families = types.len();
    types.sort_unstable();
    types.dedup();
    assert_eq!(types.len(), families, "each family stands there once");
}

#[test]
fn a_node_that_is_not_ready_is_still_alive() {
    let site = Site::of(Node::without_majority(TIMEOUT), Config::default());
    let (code, reason) = get(&site, "/readyz");
    assert!(code == 503 && reason.starts_with("not ready: "), "{code} {reason}");
    assert_eq!(get(&site, "/livez").0, 200);
}

#[test]
fn a_connection_serves_one_request_after_the_other() {
    let site = Site::start();
    let mut stream = connect(&site);
    let one = "GET /livez HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc";
    stream.write_all(one.repeat(2).as_bytes()).unwrap();
    stream.write_all(b"HEAD /livez HTTP/1.1\r\nHost: a\r\n\r\nGET /nosuch HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let statuses: Vec<u16> = text.split("HTTP/1.1 ").skip(1).map(|rest| rest[..3].parse().unwrap()).collect();
    assert_eq!(statuses, [200, 200, 200, 404]);
    assert_eq!(text.matches("\r\n\r\nok\n").count(), 2, "HEAD has no body: {text}");
}

#[test]
fn mistakes_have_their_statuses_and_end_the_connection() {
    let site = Site::start();
    let many = "A: b\r\n".repeat(100);
    let long = "a".repeat(9000);
    for (request, expected) in [
        ("GET /nosuch HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n".to_owned(), 404),
        ("DELETE /status HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n".to_owned(), 405),
        ("\x16\x03\x01\x02garbage".to_owned(), 400),
        ("GET / HTTP/1.1\r\nbroken\r\n\r\n".to_owned(), 400),
        ("POST /status HTTP/1.1\r\nContent-Length: 70000\r\n\r\n".to_owned(), 413),
        ("POST /status HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n".to_owned(), 501),
        (format!("GET / HTTP/1.1\r\n{many}\r\n"), 431),
        (format!("GET /{long} HTTP/1.1\r\n\r\n"), 431),
        ("GET / HTTP/2.7\r\n\r\n".to_owned(), 505),
    ] {
        let text = talk(&site, request.as_bytes());
        assert_eq!(status(&text), expected, "{request:?}");
        assert!(text.contains("Connection: close"), "{text}");
    }
    assert!(talk(&site, b"PUT /livez HTTP/1.0\r\n\r\n").contains("Allow: GET, HEAD"));
}

#[test]
fn a_slow_head_is_timed_out_and_a_silent_client_is_left() {
    let config = Config { request_timeout: Duration::from_millis(200), ..Config::default() };
    let site = Site::with(config);
    assert_eq!(status(&talk(&site, b"GET /livez HT")), 408);
    assert_eq!(
        status(&talk(&site, b"POST /livez HTTP/1.1\r\nHost: test\r\nContent-Length: 5\r\n\r\nab")),
        408
    );
    drop(site);
    // Another node, because this timeout also runs before the first byte of a request.
    let config = Config { idle_timeout: Duration::from_millis(200), ..Config::default() };
    let site = Site::with(config);
    assert_eq!(talk(&site, b""), "");
}

#[test]
fn the_connection_too_many_is_refused() {
    let site = Site::with(Config { max_connections: 1, ..Config::default() });
    let mut first = connect(&site);
    first.write_all(b"GET /livez HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
    assert!(first.read(&mut [0; 500]).unwrap() > 0);
    let mut text = String::new();
    connect(&site).read_to_string(&mut text).unwrap();
    assert_eq!(status(&text), 503);
}
