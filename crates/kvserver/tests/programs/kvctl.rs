//! `kvctl`: what it prints, and its exit status.

use std::sync::atomic::{AtomicBool, Ordering};

use fiber_rpc::{CallContext, Server, Status};
use fiber_runtime::Runtime;
use kv_protocol::command::{
    CommandError, Outcome, Request, Response, Write, decode_requests, encode_answers,
};
use kv_protocol::wire::proto::{
    ExecuteRequest, ExecuteResponse, Kv, KvServer, StatusRequest, StatusResponse,
};

use super::*;

#[test]
fn kvctl_replaces_a_node_by_another() {
    let both = Fixture::new(2, "");
    let conf = std::fs::read_to_string(both.conf()).unwrap();
    let lines: Vec<&str> = conf.lines().collect();
    let one = Fixture::new(0, &(lines[..2].join("\n") + "\n"));
    let old = Guard::start(&mut one.kvserver(&["--id", "0"]));
    one.wait_until_served();
    let _new = Guard::start(&mut both.kvserver(&["--id", "1", "--join"]));
    let address = lines[3].replace("node1port=", "127.0.0.1:");
    wait_until("node 1 listens", || TcpStream::connect(&address).is_ok());
    let replace = |old: &str, new: &str| {
        both.kvctl(&["member", "replace", old, new, &address, "--timeout-ms", "30000"])
    };

    assert_fails(&replace("7", "8"), 1, "node 7 is no member");
    assert_fails(&replace("7", "0"), 1, "node 7 is no member");
    assert_fails(&replace("0", "0"), 2, "node 0 cannot replace itself");
    assert_fails(&both.kvctl(&["member", "remove", "9"]), 1, "node 9 is no member");
    let output = replace("0", "1");
    assert!(output.status.success(), "{}", text(&output));
    // The list comes from any node, which may lag.
    wait_until("node 1 is the only member", || {
        let members = text(&both.kvctl(&["--json", "member", "list"]));
        members.contains("\"id\":1") && !members.contains("\"id\":0")
    });
    assert_eq!(text(&both.kvctl(&["get", "ready"])), "yes\n");
    drop(old);
    let status = both.kvctl(&["status"]);
    assert!(status.status.success(), "a removed node is not missed: {}", text(&status));
}

#[test]
fn the_exit_status_of_kvctl_shows_the_outcome() {
    let fixture = Fixture::new(1, "");
    let mut node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    let run = |arguments: &[&str]| {
        let output = fixture.kvctl(arguments);
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    let ok = |line: &str| (0, format!("{line}\n"));
    assert_eq!(run(&["put", "k", "a b"]), ok("OK"));
    let file = fixture.folder.path().join("value");
    std::fs::write(&file, "from a file").unwrap();
    assert_eq!(run(&["set", "f", "--from", file.to_str().unwrap()]), ok("OK"));
    assert_eq!(run(&["get", "f"]), ok("from a file"));
    assert_eq!(run(&["set", "f", "-1"]), ok("OK"));
    assert_eq!(run(&["del", "f"]), ok("1"));
    assert_eq!(run(&["get", "k"]), ok("a b"));
    assert_eq!(run(&["get", "k", "--read-mode", "lease"]), ok("a b"));
    assert_eq!(run(&["get", "k", "--read-mode", "stale"]).0, 2);
    assert_eq!(run(&["append", "k", "c"]), ok("4"));
    assert_eq!(run(&["cas", "k", "x", "y"]), (1, "not swapped, the value is a bc\n".to_owned()));
    assert_eq!(run(&["cas", "k", "a bc", "y"]), ok("OK"));
    assert_eq!(run(&["cas", "new", "--absent", "1"]), ok("OK"));
    assert_eq!(run(&["incr", "new", "-3"]), ok("-2"));
    assert_eq!(run(&["scan", "--keys-only"]), ok("k\nnew\nready"));
    assert_eq!(run(&["member", "priority", "0", "-5"]).0, 0);
    assert!(run(&["--json", "member", "list"]).1.contains("\"priority\":-5"));
    assert_eq!(run(&["get", "missing"]).0, 1);
    assert_eq!(run(&["delete", "new", "ready", "missing"]), ok("2"));
    assert_eq!(run(&["--json", "get", "k"]), ok(r#"{"found":true,"key":"k","value":"y"}"#));
    assert_eq!(run(&["--json", "get", "missing"]), (1, "{\"found\":false,\"key\":\"missing\"}\n".to_owned()));
    assert_eq!(run(&["scan", "--json"]), ok(r#"{"entries":[{"key":"k","value":"y"}],"more":false}"#));
    assert_eq!(run(&["incr", "k"]).0, 1);
    let (code, status) = run(&["--json", "status"]);
    assert!(code == 0 && status.contains(r#""role":"leader""#), "{status}");
    assert_fails(&fixture.kvctl(&["put", "k"]), 2, "Usage:");

    node.signal("TERM");
    assert!(node.wait_for_end().success());
    let output = fixture.kvctl(&["put", "k", "v", "--timeout-ms", "300"]);
    assert_fails(&output, 1, "The request was not executed, and is safe to retry.");
    assert_eq!(fixture.kvctl(&["status", "--timeout-ms", "300"]).status.code(), Some(1));
}

#[test]
fn kvctl_has_deadlines_batches_transactions_and_watches() {
    let fixture = Fixture::new(1, "");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    let mut watch = Command::new(kvctl_path());
    watch.arg("-f").arg(fixture.conf()).args(["watch", "--prefix", "k"]);
    let mut watch = Guard::start(watch.stdout(Stdio::piped()).stderr(Stdio::piped()));
    Lines::of(watch.0.stderr.take().unwrap()).wait_for("watching from revision ");
    let mut changes = Lines::of(watch.0.stdout.take().unwrap());

    let run = |arguments: &[&str]| {
        let output = fixture.kvctl(arguments);
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    let ok = |line: &str| (0, format!("{line}\n"));
    assert_eq!(run(&["set", "k", "v", "--ttl", "1h"]), ok("OK"));
    let (code, left) = run(&["ttl", "k"]);
    assert!(code == 0 && left.len() == "3599000ms\n".len() && left.ends_with("ms\n"), "{left}");
    assert_eq!((run(&["persist", "k"]), run(&["ttl", "k"])), (ok("OK"), ok("endless")));
    assert_eq!(run(&["--json", "ttl", "k"]), ok(r#"{"found":true,"key":"k","ttl_ms":null}"#));
    assert_eq!(
        (run(&["persist", "k"]).0, run(&["expire", "none", "1s"]).0, run(&["ttl", "none"]).0),
        (1, 1, 1)
    );
    assert_eq!(run(&["expire", "k", "1ms"]), ok("OK"));
    let revision = changes.wait_for("\tremoved\tk").split('\t').next().unwrap().to_owned();
    assert!(changes.seen.contains("\tset\tk\tv\n"), "{}", changes.seen);
    assert_fails(&fixture.kvctl(&["set", "k", "v", "--ttl", "10"]), 2, "is not a time such as");

    let file = fixture.folder.path().join("operations");
    let run_file = |command: &str, text: &str| {
        std::fs::write(&file, text).unwrap();
        fixture.kvctl(&[command, file.to_str().unwrap()])
    };
    let output = run_file("batch", "set n 5\nincr n\n\nget n\nget none\n");
    assert_eq!(text(&output), "OK\n6\n6\n(no such key)\n");
    assert_fails(&run_file("batch", "set n 7\nappend n x\nincr n"), 1, "operation 3 (incrby) failed");
    assert_fails(&run_file("batch", "set n 7\nfly"), 2, "line 2: \"fly\" is no operation");
    let transaction = "if\n  number n = 6\nthen\n  set n 'six'\nelse\n  get n\n";
    assert_eq!(text(&run_file("txn", transaction)), "then\nOK\n");
    assert_fails(&run_file("txn", transaction), 1, "else\nsix\n");

    let all = Command::new(kvctl_path())
        .arg("-f")
        .arg(fixture.conf())
        .args(["--json", "watch", "k", "--from", &revision])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    let mut all = Guard(all.unwrap());
    let expected = format!(r#"{{"event":"removed","key":"k","revision":{revision}}}"#);
    Lines::of(all.0.stdout.take().unwrap()).wait_for(&expected);
}

/// Opens sessions and loses every read. It loses the reply to a write, and has lost the session
/// when the write comes again.
#[derive(Default)]
struct Lossy {
    has_lost_reply: AtomicBool,
}

impl Kv for Lossy {
    fn execute(&self, _: &CallContext, request: ExecuteRequest) -> Result<ExecuteResponse, Status> {
        let outcome = match &decode_requests(request.batch).unwrap()[0] {
            Request::Write(command) if command.write == Write::OpenSession => Outcome::Done { revision: 1 },
            Request::Write(_) if self.has_lost_reply.fetch_not(Ordering::SeqCst) => {
                Outcome::Failed(CommandError::UnknownSession)
            }
            _ => return Err(Status::application("lost")),
        };
        let answers = [Ok(Response::Written(outcome))];
        Ok(ExecuteResponse { answers: encode_answers(&answers), leader: String::new() })
    }

    fn status(&self, _: &CallContext, _: StatusRequest) -> Result<StatusResponse, Status> {
        Err(Status::application("lost"))
    }
}

#[test]
fn a_write_that_may_have_happened_ends_with_status_3() {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
    let server = runtime.block_on(|| {
        let server = Server::builder().service(KvServer::new(Lossy::default()));
        server.bind("127.0.0.1:0".parse().unwrap()).unwrap().spawn()
    });
    let endpoint = server.local_addr().to_string();
    let kvctl = |arguments: &[&str]| {
        let mut command = Command::new(kvctl_path());
        command.args(["-e", &endpoint]).args(arguments).output().unwrap()
    };
    assert_fails(&kvctl(&["put", "k", "v"]), 3, "kvctl: outcome unknown: ");
    assert_fails(&kvctl(&["--json", "append", "k", "v"]), 3, r#"{"error":"outcome_unknown","message":"#);
    // Reading again is always safe, so a lost read counts as not executed.
    assert_fails(&kvctl(&["--timeout-ms", "200", "get", "k"]), 1, "safe to retry");
    drop(server);
    runtime.stop(Duration::ZERO);
}

#[test]
fn a_link_with_the_name_kvctl_is_kvctl() {
    let directory = tempfile::tempdir().unwrap();
    let link = directory.path().join("kvctl");
    std::os::unix::fs::symlink(server_path(), &link).unwrap();
    let version = |program: &Path| text(&Command::new(program).arg("--version").output().unwrap());
    assert_eq!(version(&link), version(Path::new(kvctl_path())));
    assert_ne!(version(&link), version(Path::new(server_path())));
}

#[test]
fn flags_of_kvctl_win_over_the_environment() {
    let fixture = Fixture::new(1, "");
    let mut command = fixture.kvserver(&["--id", "0"]);
    let _node = Guard::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    let config = std::fs::read_to_string(fixture.conf()).unwrap();
    let port = config.lines().find_map(|line| line.strip_prefix("node0port=")).unwrap();
    let address = format!("127.0.0.1:{port}");
    let kvctl = |arguments: &[&str], endpoints: &str| {
        let mut command = Command::new(kvctl_path());
        let output = command
            .args(arguments)
            .args(["get", "ready"])
            .env("KVCTL_ENDPOINTS", endpoints)
            .output()
            .unwrap();
        (output.status.code(), text(&output))
    };
    let found = (Some(0), "yes\n".to_owned());
    assert_eq!(kvctl(&["-f", fixture.conf().to_str().unwrap()], "127.0.0.1:1"), found);
    assert_eq!(kvctl(&["-f", fixture.conf().to_str().unwrap()], "nonsense"), found);
    assert_eq!(kvctl(&["-e", &address], "127.0.0.1:1"), found);
    assert_eq!(kvctl(&[], &address), found);
    assert_eq!(kvctl(&[], "nonsense").0, Some(2));
}

/// It replays the scripts in old archives, as `kvserver ctl` does.
#[test]
fn kvctl_contains_lua() {
    let search = Command::new("grep").args(["-q", "loop in gettable", kvctl_path()]).status();
    assert_eq!(search.unwrap().code(), Some(0));
}
