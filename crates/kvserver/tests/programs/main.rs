//! The programs as a person runs them: what they print, their exit status, how they end. This file
//! has the shared helpers, and the tests of a single `kvserver`.
//!
//! `cargo test` runs these tests only if they are named:
//!
//! ```text
//! KVSERVER=target/release/kvserver cargo test --workspace --test programs
//! ```
#![allow(clippy::unwrap_used, reason = "a test says what it expects by unwrapping it")]

mod certificates;
mod cluster;
mod command_line;
mod comparison;
mod console;
mod data;
mod databases;
mod exchange;
mod extremes;
mod health;
mod kvctl;
mod limits;
mod login;
mod members;
mod memory;
mod monitoring;
mod operator;
mod passwords;
mod port_layout;
mod prompt;
mod redis_server;
mod reference;
mod restore;
mod shards;
mod statuses;
mod terminal;

use std::io::{BufRead, BufReader, Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use moon_testkit::ports::free_port;
use moon_testkit::program::named_server;
use moon_testkit::turn::take_turn;
use moon_testkit::wait::{wait_for, wait_for_ok};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The path of the server under test: the one that `KVSERVER` names, or the one of this build.
fn server_path() -> &'static str {
    static NAMED: LazyLock<Option<PathBuf>> = LazyLock::new(named_server);
    NAMED.as_ref().map_or(env!("CARGO_BIN_EXE_kvserver"), |path| path.to_str().unwrap())
}

/// The path of kvctl: the one beside the server that `KVSERVER` names, or the one of this build.
fn kvctl_path() -> &'static str {
    static NAMED: LazyLock<Option<PathBuf>> =
        LazyLock::new(|| named_server().map(|server| server.with_file_name("kvctl")));
    NAMED.as_ref().map_or(env!("CARGO_BIN_EXE_kvctl"), |path| path.to_str().unwrap())
}

/// A conf file with free ports in a directory of its own.
struct Fixture {
    folder: TempDir,
}

fn free_ports(count: usize) -> Vec<u16> {
    // Every test with nodes comes here first.
    take_turn();
    (0..count).map(|_| free_port()).collect()
}

impl Fixture {
    fn new(nodes: usize, more: &str) -> Fixture {
        let folder = tempfile::tempdir().unwrap();
        let mut text = String::new();
        for (id, port) in free_ports(nodes).into_iter().enumerate() {
            text += &format!("node{id}ip=127.0.0.1\nnode{id}port={port}\n");
        }
        std::fs::write(folder.path().join("test.conf"), text + more).unwrap();
        Fixture { folder }
    }

    fn conf(&self) -> PathBuf {
        self.folder.path().join("test.conf")
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// One node that Redis clients and HTTP clients can talk to, with its three ports.
    fn with_listeners(more: &str) -> (Fixture, Ports) {
        let free = free_ports(3);
        let [rpc, resp, http] = [0, 1, 2].map(|at| free[at]);
        let fixture = Fixture::new(1, &format!("node0resp={resp}\nnode0http={http}\n{more}"));
        let conf = std::fs::read_to_string(fixture.conf()).unwrap();
        let conf: Vec<&str> = conf.lines().filter(|line| !line.starts_with("node0port=")).collect();
        std::fs::write(fixture.conf(), format!("{}\nnode0port={rpc}\n", conf.join("\n"))).unwrap();
        (fixture, Ports { rpc, resp, http })
    }

    fn kvserver(&self, arguments: &[&str]) -> Command {
        self.run_with(Command::new(server_path()), arguments)
    }

    /// Returns a command that runs kvserver under the limits that the `shell` command sets.
    fn kvserver_after(&self, shell: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{shell}; exec \"$0\" \"$@\""), server_path()]);
        self.run_with(command, arguments)
    }

    fn run_with(&self, mut command: Command, arguments: &[&str]) -> Command {
        command.args(arguments).arg("-f").arg(self.conf()).arg("--data").arg(self.data());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    fn kvctl(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(kvctl_path());
        command.arg("-f").arg(self.conf()).args(arguments).output().unwrap()
    }

    /// A put that succeeds as soon as the cluster serves.
    fn wait_until_served(&self) {
        let output = self.kvctl(&["put", "ready", "yes", "--timeout-ms", "30000"]);
        assert!(output.status.success(), "{}", text(&output));
    }
}

struct Ports {
    rpc: u16,
    resp: u16,
    http: u16,
}

#[track_caller]
fn wait_until(what: &str, is_so: impl FnMut() -> bool) {
    moon_testkit::wait::wait_until(what, TIMEOUT, is_so);
}

/// Repeats a command until it succeeds.
#[track_caller]
fn wait_for_success(run: impl Fn() -> Output) {
    wait_for_ok(TIMEOUT, || {
        let output = run();
        if output.status.success() { Ok(()) } else { Err(text(&output)) }
    });
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// The first line of the reply to a command of a Redis client.
fn redis(port: u16, command: &str) -> String {
    let mut stream = connect(port);
    write!(stream, "{command}\r\n").unwrap();
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line).unwrap();
    line.trim_end().to_owned()
}

/// What the node answers to `GET path`, head included.
fn http_get(port: u16, path: &str) -> String {
    let mut stream = connect(port);
    write!(stream, "GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n").unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

/// Kills what a failed test leaves behind.
struct Guard(Child);

impl Drop for Guard {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Guard {
    fn start(command: &mut Command) -> Guard {
        Guard(command.spawn().unwrap())
    }

    fn signal(&self, name: &str) {
        signal(self.0.id(), name);
    }

    fn wait_for_end(&mut self) -> std::process::ExitStatus {
        wait_for(format!("the end of process {}", self.0.id()), TIMEOUT, || self.0.try_wait().unwrap())
    }
}

/// The lines a process prints, as they come.
struct Lines {
    lines: std::sync::mpsc::Receiver<String>,
    seen: String,
}

impl Lines {
    fn of(from: impl Read + Send + 'static) -> Lines {
        let (sender, lines) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(from).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Lines { lines, seen: String::new() }
    }

    #[track_caller]
    fn wait_for(&mut self, what: &str) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) if line.contains(what) => return line,
                Ok(line) => self.seen += &format!("{line}\n"),
                Err(error) => panic!("no line with {what:?} ({error}):\n{}", self.seen),
            }
        }
    }
}

fn signal(pid: u32, name: &str) {
    let status = Command::new("kill").args([&format!("-{name}"), &pid.to_string()]).status().unwrap();
    assert!(status.success(), "cannot send {name} to {pid}");
}

/// What `ps` shows of a process.
fn shown_arguments(pid: u32) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().replace('\0', " ")
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, expected: &str) {
    assert_eq!(output.status.code(), Some(code), "{}", text(output));
    assert!(text(output).contains(expected), "{:?} does not contain {expected:?}", text(output));
}

/// As systemd starts it.
#[test]
fn a_service_manager_is_notified_when_the_node_serves_lives_and_stops() {
    let (fixture, _) = Fixture::with_listeners("");
    let path = fixture.folder.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut command = fixture.kvserver(&["--id", "0"]);
    command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "30000");
    let mut node = Guard::start(&mut command);
    let message = || {
        let mut bytes = [0; 100];
        let length = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..length].to_vec()).unwrap()
    };
    assert_eq!(message(), "READY=1");
    assert_eq!([message(), message(), message()], ["WATCHDOG=1"; 3]);
    node.signal("TERM");
    let last = std::iter::repeat_with(message).find(|message| message != "WATCHDOG=1");
    assert_eq!(last.as_deref(), Some("STOPPING=1"));
    // A socket that nobody reads fills up, and blocks its sender.
    drop(socket);
    assert!(node.wait_for_end().success());
}

#[test]
fn a_password_of_a_flag_leaves_the_list_of_processes_and_outlasts_a_reload() {
    let (fixture, ports) = Fixture::with_listeners("");
    let mut command = Command::new("env");
    command.args(["--default-signal=HUP", server_path()]);
    let flags = ["--set", "password=hunter1", "--set=rename_commands=keys hunter2"];
    let mut node = Guard::start(&mut fixture.run_with(command, &flags));
    let mut log = Lines::of(node.0.stderr.take().unwrap());
    log.wait_for("listening");
    wait_until("a login", || redis(ports.resp, "AUTH hunter1") == "+OK");
    let shown = shown_arguments(node.0.id());
    assert!(!shown.contains("hunter") && shown.contains(" --set password=******* "), "{shown}");
    node.signal("HUP");
    log.wait_for("reloaded");
    assert!(redis(ports.resp, "AUTH hunter1").starts_with("+OK"));
}

#[test]
fn the_password_comes_from_a_file_and_is_never_shown() {
    let (fixture, ports) = Fixture::with_listeners("");
    let file = fixture.folder.path().join("password");
    std::fs::write(&file, "\u{feff}open sesame\r\nsecond line\r\n").unwrap();
    let conf = std::fs::read_to_string(fixture.conf()).unwrap();
    std::fs::write(fixture.conf(), format!("{conf}password_file={}\n", file.display())).unwrap();
    let mut node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    let ask = |request: &str| {
        let mut stream = wait_for_ok(TIMEOUT, || TcpStream::connect(("127.0.0.1", ports.resp)));
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "{request}\r\nQUIT\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    };
    assert!(ask("PING").starts_with("-NOAUTH"));
    let ping = || ask("AUTH \"open sesame\"\r\nPING");
    wait_until("the end of the start", || !ping().contains("-LOADING"));
    assert_eq!(ping(), "+OK\r\n+PONG\r\n+OK\r\n");
    node.signal("TERM");
    node.wait_for_end();

    std::fs::write(fixture.conf(), conf).unwrap();
    for (value, is_good) in [("sesame", true), ("Pa$word", false)] {
        let set = format!("password={value}");
        let output = fixture.kvserver(&["check", "--set", &set]).output().unwrap();
        assert_eq!(output.status.success(), is_good, "{}", text(&output));
        assert!(!text(&output).contains(value), "{}", text(&output));
    }
}

#[test]
fn mistakes_end_with_one_clear_line() {
    let fixture = Fixture::new(3, "# a comment\nelection=5\n");
    let output = fixture.kvserver(&["--id", "0"]).output().unwrap();
    let line = format!(
        "kvserver: {}:8: unknown key election; did you mean election_ms?\n",
        fixture.conf().display()
    );
    assert_eq!((output.status.code(), text(&output)), (Some(1), line));

    let fixture = Fixture::new(3, "");
    let output = fixture.kvserver(&["--id", "7"]).output().unwrap();
    assert_fails(&output, 1, "kvserver: node 7 is not in the configuration file, whose last node is 2\n");
    let output = fixture.kvserver(&["cluster", "-n", "5"]).output().unwrap();
    assert_fails(&output, 1, "has 3 nodes; give as many or leave -n out\n");
    let output = fixture.kvserver(&["--id", "0", "--set", "tick_ms=x"]).output().unwrap();
    assert_fails(&output, 1, "kvserver: --set tick_ms=x: tick_ms: \"x\" is not a whole number\n");
    let output = Command::new(server_path()).arg("--id").arg("0").output().unwrap();
    assert_fails(&output, 2, "--file <CONF>");
    assert!(!fixture.data().exists(), "a node that does not start leaves nothing behind");
}

#[test]
fn check_and_reference_print_the_settings() {
    let fixture = Fixture::new(2, "tick_ms=20\n");
    let output = fixture.kvserver(&["check"]).env("KVSERVER_ELECTION_MS", "700").output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
    for expected in ["node 1: rpc 127.0.0.1:", "\ntick_ms=20\n", "\nelection_ms=700\n"] {
        assert!(text(&output).contains(expected), "{}", text(&output));
    }
    let output = Command::new(server_path()).arg("reference").output().unwrap();
    assert!(output.status.success() && text(&output).contains("\n#tick_ms=10\n"), "{}", text(&output));
}

#[test]
fn a_reader_that_has_enough_is_no_error() {
    let fixture = Fixture::new(3, "strict_ports=on\ncluster_port_offset=0\n");
    let mut check = fixture.kvserver(&["check"]).spawn().unwrap();
    drop(check.stdout.take());
    let output = check.wait_with_output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{}", text(&output));
}

#[test]
fn sighup_reloads_and_only_a_closed_terminal_stops_a_node() {
    let fixture = Fixture::new(1, "");
    let conf = fixture.conf();
    let log = fixture.folder.path().join("log");
    let has_line = |line: &str| std::fs::read_to_string(&log).unwrap().contains(line);
    // `script` provides the terminal. The tests themselves may run under nohup, which children
    // inherit. `timeout` ends a node that a failed test leaves behind.
    let node = r#"exec timeout --foreground 100 env --default-signal=HUP "$KVSERVER" "$CONF" 2>log"#;
    let mut command = Command::new("script");
    command.args(["-qec", node, "/dev/null"]).current_dir(fixture.folder.path()).env("SHELL", "/bin/sh");
    command.env("KVSERVER", server_path()).env("CONF", conf);
    let terminal = Guard::start(command.stdin(Stdio::piped()).stdout(Stdio::null()));
    fixture.wait_until_served();
    let status: serde_json::Value =
        serde_json::from_slice(&fixture.kvctl(&["status", "--json"]).stdout).unwrap();
    // The second signal is handled only after the node has decided about the first.
    for reloads in 1..=2 {
        signal(status["nodes"][0]["pid"].as_u64().unwrap() as u32, "HUP");
        wait_until("a reload", || {
            std::fs::read_to_string(&log).unwrap().matches("reloaded the").count() == reloads
        });
    }
    fixture.wait_until_served();
    assert!(!has_line("stopping"));
    drop(terminal);
    wait_until("a graceful shutdown", || has_line("stopped"));
}

#[test]
fn a_service_reads_its_settings_again() {
    let (fixture, ports) = Fixture::with_listeners("");
    let log = fixture.folder.path().join("log");
    let moved = fixture.folder.path().join("log.1");
    let password = fixture.folder.path().join("password");
    let conf = std::fs::read_to_string(fixture.conf()).unwrap();
    let write = |level: &str, word: &str| {
        std::fs::write(&password, word).unwrap();
        let more =
            format!("log_file={}\nlog_level={level}\npassword_file={}\n", log.display(), password.display());
        std::fs::write(fixture.conf(), format!("{conf}{more}")).unwrap();
    };
    write("info", "one");
    let mut command = Command::new("env");
    command.args(["--default-signal=HUP", server_path()]);
    let mut node = Guard::start(&mut fixture.run_with(command, &["--id", "0"]));
    fixture.wait_until_served();
    let is_right = |word: &str| {
        let mut client = connect(ports.resp);
        write!(client, "AUTH {word}\r\n").unwrap();
        let mut first = [0];
        client.read_exact(&mut first).unwrap();
        first == *b"+"
    };
    assert!(is_right("one"));
    wait_until("the first lines", || std::fs::read_to_string(&log).unwrap().contains("listening"));
    std::fs::rename(&log, &moved).unwrap();
    write("warn", "two");
    node.signal("HUP");
    wait_until("the new password", || is_right("two"));
    assert!(!is_right("one"));
    assert!(std::fs::read_to_string(&moved).unwrap().contains("listening"));
    node.signal("TERM");
    assert!(node.wait_for_end().success());
    let text = std::fs::read_to_string(&log).unwrap_or_default();
    assert!(!text.contains("stopped"), "the level is that of the start: {text}");
}

#[test]
fn a_start_that_fails_says_only_why() {
    let (fixture, ports) = Fixture::with_listeners("");
    let taken = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let port = taken.local_addr().unwrap().port();
    let conf = std::fs::read_to_string(fixture.conf()).unwrap();
    let conf = conf.replace(&format!("node0port={}", ports.rpc), &format!("node0port={port}"));
    std::fs::write(fixture.conf(), conf).unwrap();
    let output = fixture.kvserver(&["--id", "0"]).output().unwrap();
    let expected = format!("kvserver: cannot listen on 127.0.0.1:{port} (rpc): ");
    assert_fails(&output, 1, &expected);
    assert!(!text(&output).contains("accept"), "{}", text(&output));
}
