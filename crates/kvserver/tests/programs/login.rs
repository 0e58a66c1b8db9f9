//! The lock of the peer port: the cluster secret, users, and the log of who did what.

use fiber_rpc::{Bytes, Channel, ChannelConfig, Code};
use fiber_runtime::Runtime;

use super::*;

const SECRET: &str = "a-secret-of-the-nodes";

/// `kvctl` with the address of a node only, and the password `pw` if it names a user.
pub(super) fn kvctl_at(port: u16, line: &str) -> Command {
    let mut command = Command::new(kvctl_path());
    command.args(["-e", &format!("127.0.0.1:{port}")]).args(line.split(' '));
    if line.starts_with("--user") {
        command.env("KVCTL_PASSWORD", "pw");
    }
    command
}

#[test]
fn a_secret_locks_the_peer_port_and_users_have_their_rights() {
    let (fixture, ports) = Fixture::with_listeners(&format!("cluster_secret={SECRET}\n"));
    let mut node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    let mut log = Lines::of(node.0.stderr.take().unwrap());
    fixture.wait_until_served();
    let run = |line: &str| kvctl_at(ports.rpc, line).current_dir(fixture.folder.path()).output().unwrap();
    for user in ["shop on >pw ~shop:* +@all -@dangerous", "admin on >pw ~* +@all", "other on >no ~* +@all"] {
        assert_eq!(redis(ports.resp, &format!("ACL SETUSER {user}")), "+OK");
    }

    let guarded = "get ready,put a b,ttl a,scan,watch a,backup b,member priority 0 1,transfer 0,unlock";
    for line in guarded.split(',') {
        assert_fails(&run(line), 1, "this node has a cluster secret");
        assert_fails(&run(&format!("--user shop {line}")), 1, "permission denied");
        assert_fails(&run(&format!("--user other {line}")), 1, "wrong user name or password");
    }
    assert_fails(&run("status"), 1, "this node has a cluster secret");
    assert_fails(&run("--user default get ready"), 1, "a user without a password");
    std::fs::write(fixture.folder.path().join("wrong"), "another-secret\n").unwrap();
    assert_fails(&run("--secret-file wrong get ready --timeout-ms 2000"), 1, "the cluster secrets differ");
    for line in ["put shop:1 v --ttl 1h", "get shop:1", "scan shop:", "status", "member list"] {
        let output = run(&format!("--user shop {line}"));
        assert!(output.status.success(), "{line}: {}", text(&output));
    }
    for (line, logged) in
        [("backup b", "backup"), ("member priority 0 1", "member change"), ("unlock", "unlock")]
    {
        let output = run(&format!("--user admin {line}"));
        assert!(output.status.success(), "{line}: {}", text(&output));
        assert!(log.wait_for("caller=user admin at 127.0.0.1:").contains(logged));
    }
    assert!(fixture.kvctl(&["unlock"]).status.success());
    log.wait_for("caller=administrator at ");

    let mut watch = kvctl_at(ports.rpc, "--user shop watch --prefix shop:");
    let mut watch = Guard::start(watch.stderr(Stdio::piped()));
    let mut errors = Lines::of(watch.0.stderr.take().unwrap());
    errors.wait_for("watching from revision");
    assert_eq!(redis(ports.resp, "ACL SETUSER shop -get"), "+OK");
    errors.wait_for("permission denied");

    // Services without a row of their own are locked, too.
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
    runtime.block_on(move || {
        let channel = Channel::new(([127, 0, 0, 1], ports.rpc).into(), ChannelConfig::default());
        for service in ["moon.Raft", "moon.kv.KvPeer", "moon.rpc.Reflection"] {
            let error = channel.call(service, "Any", Bytes::new(), Instant::now() + TIMEOUT).unwrap_err();
            assert_eq!(error.status().unwrap().code(), Code::Unauthenticated, "{service}");
        }
    });
    assert!(!(log.seen + &text(&fixture.kvserver(&["check"]).output().unwrap())).contains(SECRET));
}

#[test]
fn the_secret_is_turned_on_and_rotated_node_by_node() {
    let fixture = Fixture::new(3, "");
    let plain = std::fs::read_to_string(fixture.conf()).unwrap();
    let start = |id: usize| {
        Guard::start(fixture.kvserver(&["--id", &id.to_string()]).stdout(Stdio::null()).stderr(Stdio::null()))
    };
    let set =
        |secret: &str| std::fs::write(fixture.conf(), format!("{plain}cluster_secret={secret}\n")).unwrap();
    // Each node follows the leader, and the leader hears each: all pairs of settings fit.
    let wait_until_healthy = || wait_for_success(|| fixture.kvctl(&["status"]));
    let mut nodes = [0, 1, 2].map(start);
    wait_until_healthy();
    set("old");
    assert_fails(&fixture.kvctl(&["status"]), 1, "does not prove the cluster secret");
    for secret in ["old,none", "old", "old,new", "new"] {
        set(secret);
        for (id, node) in nodes.iter_mut().enumerate() {
            node.signal("TERM");
            assert!(node.wait_for_end().success());
            fixture.wait_until_served();
            *node = start(id);
            wait_until_healthy();
        }
    }
    set("old");
    assert_fails(&fixture.kvctl(&["status"]), 1, "the cluster secrets differ");
}

#[test]
fn each_conf_file_for_several_nodes_has_its_own_secret() {
    let secret = || {
        let reference = kv_config::reference_for(3);
        reference.lines().find_map(|line| line.strip_prefix("cluster_secret=")).unwrap().to_owned()
    };
    assert!(secret().len() == 64 && secret() != secret());
}

#[test]
fn a_node_without_a_majority_calls_no_password_wrong_at_any_port() {
    let [http] = free_ports(1)[..] else { unreachable!() };
    let fixture = Fixture::new(3, &format!("cluster_secret={SECRET}\npassword=old\nnode0http={http}\n"));
    let mut node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    let _log = Lines::of(node.0.stderr.take().unwrap());
    wait_for_ok(TIMEOUT, || TcpStream::connect(("127.0.0.1", http)));
    // `default:old` and `shop:pw`.
    for login in ["ZGVmYXVsdDpvbGQ=", "c2hvcDpwdw=="] {
        let mut stream = connect(http);
        let head = format!("Host: test\r\nAuthorization: Basic {login}\r\nConnection: close");
        write!(stream, "GET /overview HTTP/1.1\r\n{head}\r\n\r\n").unwrap();
        assert!(std::io::read_to_string(stream).unwrap().starts_with("HTTP/1.1 503"));
    }
    let conf = std::fs::read_to_string(fixture.conf()).unwrap();
    let rpc = conf.lines().find_map(|line| line.strip_prefix("node0port=")).unwrap().parse().unwrap();
    for line in ["status", "get k"] {
        let output = kvctl_at(rpc, &format!("--user shop {line} --timeout-ms 2000")).output().unwrap();
        assert!(!output.status.success() && !text(&output).contains("wrong"), "{}", text(&output));
    }
}

#[test]
fn changes_of_users_and_settings_and_flushes_are_logged_with_user_and_address() {
    let (fixture, ports) = Fixture::with_listeners("");
    let mut node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    let mut log = Lines::of(node.0.stderr.take().unwrap());
    fixture.wait_until_served();
    assert_eq!(redis(ports.resp, "ACL SETUSER ann on >pw ~* +@all"), "+OK");
    log.wait_for("user changed");
    let mut client = connect(ports.resp);
    let by_ann = format!("user=\"ann\" address={}", client.local_addr().unwrap());
    // A refused rule may be a password that lacks its `>`.
    write!(client, "AUTH ann pw\r\nACL SETUSER bob on sesame\r\n").unwrap();
    for (request, logged) in [
        ("ACL SETUSER bob on >sesame +get", r#"command="acl|setuser" arguments="bob on >(redacted) +get""#),
        (r#"ACL DELUSER bob "x\nuser=eve""#, r#"command="acl|deluser" arguments="bob x\\nuser=eve""#),
        ("CONFIG SET maxmemory 1gb", r#"command="config|set" arguments="maxmemory 1gb""#),
        ("ACL LOG RESET", r#"command="acl|log" arguments="RESET""#),
        ("SELECT 3\r\nFLUSHDB\r\nRESET", r#"database=3 command="flushdb" arguments="" outcome="done""#),
    ] {
        client.write_all(format!("{request}\r\n").as_bytes()).unwrap();
        let line = log.wait_for(&by_ann);
        assert!(line.contains(logged), "{line}");
    }
    assert!(!log.seen.contains("sesame"), "{}", log.seen);
}

#[test]
fn the_peer_port_has_only_the_databases_and_commands_of_the_redis_port() {
    let settings = format!("cluster_secret={SECRET}\nrename_commands='DEL \"\" APPEND hidden'\n");
    let (fixture, ports) = Fixture::with_listeners(&settings);
    let _node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    fixture.wait_until_served();
    let run = |line: &str| kvctl_at(ports.rpc, line).current_dir(fixture.folder.path()).output().unwrap();
    for (user, rules) in [("one", "-select +select|1"), ("valkey", "db=1"), ("blind", "-scan -keys")] {
        assert_eq!(redis(ports.resp, &format!("ACL SETUSER {user} on >pw ~* +@all {rules}")), "+OK");
    }
    for user in ["one", "valkey"] {
        for line in ["put k v", "get k", "scan"] {
            let output = run(&format!("--user {user} -n 1 {line}"));
            assert!(output.status.success(), "{user} {line}: {}", text(&output));
            assert_fails(&run(&format!("--user {user} -n 5 {line}")), 1, "permission denied");
        }
        assert_fails(&run(&format!("--user {user} backup b")), 1, "permission denied");
    }
    for line in ["valkey get k", "valkey watch k", "blind scan", "blind watch --prefix k", "blind backup b"] {
        assert_fails(&run(&format!("--user {line}")), 1, "permission denied");
    }
    assert_fails(&run("--user blind append k v"), 1, "disabled or renamed");
    assert_fails(&fixture.kvctl(&["del", "k"]), 1, "disabled or renamed");
    assert!(fixture.kvctl(&["append", "k", "v"]).status.success(), "an administrator knows the new name");
}
