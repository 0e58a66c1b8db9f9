//! A password closes every port, wherever it comes from, and a changed one applies.

use super::login::kvctl_at;
use super::*;

const READY: &str = "HTTP/1.1 200";

/// Two data nodes and a witness on this machine, without a cluster secret.
struct Nodes {
    fixture: Fixture,
    resp: [u16; 2],
    http: [u16; 3],
    rpc: Vec<u16>,
}

impl Nodes {
    fn new(more: &str) -> Nodes {
        let [a, b, c, d, e] = free_ports(5)[..] else { unreachable!() };
        let ports = format!("node0resp={a}\nnode1resp={b}\nnode0http={c}\nnode1http={d}\nnode2http={e}\n");
        let fixture = Fixture::new(3, &format!("{ports}node2witness=on\n{more}"));
        let conf = std::fs::read_to_string(fixture.conf()).unwrap();
        let rpc = conf.lines().filter_map(|line| line.split_once("port=")?.1.parse().ok()).collect();
        Nodes { fixture, resp: [a, b], http: [c, d, e], rpc }
    }

    fn start(&self) -> [Guard; 3] {
        let start = |id: &str| Guard::start(self.fixture.kvserver(&["--id", id]).stderr(Stdio::null()));
        let nodes = ["0", "1", "2"].map(start);
        self.http.into_iter().for_each(|port| await_readyz(port, READY));
        nodes
    }

    /// Starts a node whose variable has `password`, which may be empty.
    fn start_with(&self, id: usize, password: &str) -> Guard {
        let mut node = self.fixture.kvserver(&["--id", &id.to_string()]);
        Guard::start(node.env("KVSERVER_PASSWORD", password).stderr(Stdio::null()))
    }

    /// As [`Nodes::start`], with a password for each node.
    fn start_all_with(&self, passwords: [&str; 3]) -> [Guard; 3] {
        let nodes = [0, 1, 2].map(|id| self.start_with(id, passwords[id]));
        self.http.into_iter().for_each(|port| await_readyz(port, READY));
        nodes
    }

    /// Waits until both data nodes know that the cluster has recorded `password`.
    fn await_record(&self, password: &str) {
        let has = |id| std::fs::read(self.fixture.data().join(format!("node-{id}/recorded-password")));
        let hash = kv_store::acl::hash(password.as_bytes());
        wait_until("the record", || (0..2).all(|id| has(id).is_ok_and(|it| it == hash.as_bytes())));
    }

    /// Whether all data nodes accept `password` for `default`, or `None` if they differ.
    fn accept(&self, password: &str) -> Option<bool> {
        let [first, second] = self.resp.map(|port| redis(port, &format!("AUTH {password}")) == "+OK");
        (first == second).then_some(first)
    }

    fn assert_closed(&self) {
        for port in &self.rpc {
            for line in ["get k", "put k v", "backup b", "unlock", "member priority 0 1", "status"] {
                let output = kvctl_at(*port, line).current_dir(self.fixture.folder.path()).output().unwrap();
                assert_fails(&output, 1, "this node needs a login");
            }
        }
    }
}

fn await_readyz(port: u16, wanted: &str) {
    wait_for_ok(TIMEOUT, || TcpStream::connect(("127.0.0.1", port)));
    wait_for_ok(TIMEOUT, || {
        Some(http_get(port, "/readyz")).filter(|it| !it.contains(wanted)).map_or(Ok(()), Err)
    });
}

/// The reply to `command` after a login as `default`.
fn redis_with(port: u16, password: &str, command: &str) -> String {
    let mut stream = connect(port);
    write!(stream, "AUTH {password}\r\n{command}\r\n").unwrap();
    BufReader::new(stream).lines().nth(1).unwrap().unwrap()
}

#[test]
fn a_password_of_the_file_closes_the_peer_ports() {
    let nodes = Nodes::new("password=pw\n");
    let _running = nodes.start();
    nodes.assert_closed();
    nodes.fixture.wait_until_served();
    assert!(redis_with(nodes.resp[1], "pw", "ACL SETUSER default nopass").contains("cannot have nopass"));

    // The password gives the rights of `default`, and no more.
    assert_eq!(redis_with(nodes.resp[0], "pw", "ACL SETUSER default -@dangerous -set"), "+OK");
    assert_fails(&kvctl_at(nodes.rpc[0], "--user default put k v").output().unwrap(), 1, "permission denied");
    let secret = nodes.fixture.data().join("cluster-secret");
    assert!(nodes.fixture.kvctl(&["--secret-file", secret.to_str().unwrap(), "unlock"]).status.success());
}

#[test]
fn a_password_of_a_command_closes_the_peer_ports_also_after_a_restart() {
    let nodes = Nodes::new("");
    let running = nodes.start();
    assert!(kvctl_at(nodes.rpc[0], "put k v").status().unwrap().success());
    assert_eq!(redis(nodes.resp[1], "ACL SETUSER default >pw"), "+OK");
    wait_until("the password at both nodes", || nodes.accept("pw") == Some(true));
    nodes.assert_closed();
    drop(running);

    // Without a leader, a node has not applied the entry with the password.
    let lone = Guard::start(nodes.fixture.kvserver(&["--id", "0"]).stderr(Stdio::null()));
    wait_for_ok(TIMEOUT, || TcpStream::connect(("127.0.0.1", nodes.rpc[0])));
    assert_fails(&kvctl_at(nodes.rpc[0], "backup b").output().unwrap(), 1, "this node needs a login");
    drop(lone);

    let _running = nodes.start();
    nodes.assert_closed();
    assert_eq!(kvctl_at(nodes.rpc[0], "--user default get k").output().unwrap().stdout, b"v\n");
    assert_eq!(redis_with(nodes.resp[0], "pw", "ACL SETUSER default nopass"), "+OK");
    wait_for_success(|| kvctl_at(nodes.rpc[2], "member list").output().unwrap());
}

#[test]
fn a_password_that_would_lock_out_a_peer_is_refused() {
    let nodes = Nodes::new("");
    let elsewhere = tempfile::tempdir().unwrap();
    let mut witness = Command::new(server_path());
    witness.args(["--id", "2", "-f"]).arg(nodes.fixture.conf()).arg("--data").arg(elsewhere.path());
    let _witness = Guard::start(witness.stderr(Stdio::null()));
    let _others =
        ["0", "1"].map(|id| Guard::start(nodes.fixture.kvserver(&["--id", id]).stderr(Stdio::null())));
    await_readyz(nodes.http[0], READY);
    for rule in [">pw", "off"] {
        let reply = redis(nodes.resp[0], &format!("ACL SETUSER default {rule}"));
        assert!(reply.contains(&format!("127.0.0.1:{} has no cluster secret", nodes.rpc[2])), "{reply}");
    }
    assert_eq!(redis(nodes.resp[0], "SET k v"), "+OK");
}

#[test]
fn a_changed_password_replaces_those_of_commands() {
    let nodes = Nodes::new("");
    let running = nodes.start();
    assert_eq!(redis(nodes.resp[0], "ACL SETUSER default on nopass"), "+OK");
    drop(running);

    let file = nodes.fixture.folder.path().join("password");
    let conf = std::fs::read_to_string(nodes.fixture.conf()).unwrap();
    std::fs::write(nodes.fixture.conf(), format!("{conf}password_file={}\n", file.display())).unwrap();
    std::fs::write(&file, "first\n").unwrap();
    let running = nodes.start();
    assert!(redis(nodes.resp[0], "GET k").starts_with("-NOAUTH"));
    assert_eq!(redis_with(nodes.resp[0], "first", "ACL SETUSER default resetpass >own"), "+OK");
    drop(running);

    // The same password in the file leaves that of the command in force.
    let running = nodes.start();
    assert_eq!([nodes.accept("first"), nodes.accept("own")], [Some(false), Some(true)]);
    std::fs::write(&file, "second\n").unwrap();
    let has_changed = || [nodes.accept("second"), nodes.accept("own")] == [Some(true), Some(false)];
    wait_until("the new password, without a signal", has_changed);
    // Each node records the password that it has applied before it is ready again.
    nodes.http.into_iter().for_each(|port| await_readyz(port, READY));
    assert_eq!(redis_with(nodes.resp[0], "second", "ACL SETUSER default >own"), "+OK");
    drop(running);

    std::fs::write(&file, "third\n").unwrap();
    let _running = nodes.start();
    assert_eq!(["third", "second", "own"].map(|it| nodes.accept(it)), [Some(true), Some(false), Some(false)]);
    std::fs::write(&file, "").unwrap();
    wait_until("the failure", || http_get(nodes.http[0], "/status").contains("the password cannot be used"));
    assert_eq!(nodes.accept("third"), Some(true));
}

#[test]
fn a_store_stays_closed_without_its_configured_password_until_a_command_opens_it() {
    let nodes = Nodes::new("");
    let running = nodes.start_all_with(["pw"; 3]);
    nodes.await_record("pw");
    drop(running);

    let [_first, second, _witness] = nodes.start_all_with([""; 3]);
    nodes.assert_closed();
    drop(second);
    std::fs::remove_dir_all(nodes.fixture.data().join("node-1")).unwrap();
    let _second = nodes.start_with(1, "");
    await_readyz(nodes.http[1], READY);
    assert!(nodes.resp.iter().all(|port| redis(*port, "GET k").starts_with("-NOAUTH")));
    assert!(http_get(nodes.http[1], "/overview").starts_with("HTTP/1.1 401"));

    assert_eq!(redis_with(nodes.resp[1], "pw", "ACL SETUSER default nopass"), "+OK");
    assert_eq!(redis(nodes.resp[1], "SET k v"), "+OK");
}

#[test]
fn a_node_does_not_start_without_a_password_that_its_cluster_has_not_recorded() {
    let fixture = Fixture::new(1, "");
    let directory = fixture.data().join("node-0");
    let node = Guard::start(fixture.kvserver(&["--id", "0"]).stderr(Stdio::null()));
    fixture.wait_until_served();
    drop(node);
    std::fs::write(directory.join("applied-password"), kv_store::acl::hash(b"pw")).unwrap();
    for arguments in [&["check"][..], &["--id", "0"]] {
        assert_fails(&fixture.kvserver(arguments).output().unwrap(), 1, "had a password at its last start");
    }
}

#[test]
fn no_file_of_a_node_that_returns_brings_a_replaced_password_back() {
    let nodes = Nodes::new("");
    let running = nodes.start_all_with(["pw"; 3]);
    nodes.await_record("pw");
    drop(running);

    let [first, second, witness] = nodes.start_all_with(["second", "pw", "pw"]);
    nodes.await_record("second");
    assert_eq!(["pw", "second"].map(|it| nodes.accept(it)), [Some(false), Some(true)]);
    assert_eq!(redis_with(nodes.resp[1], "second", "ACL SETUSER default resetpass >third"), "+OK");
    drop((first, second));

    // Without a leader, neither a witness nor a node that starts trusts its own file.
    let lone = |port| {
        wait_for_ok(TIMEOUT, || TcpStream::connect(("127.0.0.1", port)));
        let output = kvctl_at(port, "--user default status --timeout-ms 2000").output().unwrap();
        assert!(!output.status.success(), "{}", text(&output));
    };
    lone(nodes.rpc[2]);
    drop(witness);
    let second = nodes.start_with(1, "pw");
    lone(nodes.rpc[1]);
    drop(second);

    for passwords in [["second"; 3], ["pw"; 3]] {
        let _running = nodes.start_all_with(passwords);
        assert_eq!(
            ["pw", "second", "third"].map(|it| nodes.accept(it)),
            [Some(false), Some(false), Some(true)]
        );
    }
}

#[test]
fn only_a_node_with_a_password_answers_to_a_name_that_is_not_configured() {
    let (fixture, ports) = Fixture::with_listeners("");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stderr(Stdio::null()));
    await_readyz(ports.http, READY);
    let status = |path: &str| {
        let mut stream = connect(ports.http);
        write!(stream, "GET {path} HTTP/1.1\r\nHost: other.example\r\nConnection: close\r\n\r\n").unwrap();
        std::io::read_to_string(stream).unwrap()[9..12].to_owned()
    };
    assert_eq!(["/", "/status", "/metrics", "/readyz"].map(status), ["403", "403", "403", "200"]);
    assert_eq!(redis(ports.resp, "ACL SETUSER default >pw"), "+OK");
    assert_eq!(["/", "/metrics"].map(status), ["401", "200"]);
}

#[test]
fn an_edited_setting_is_in_force_for_the_first_request() {
    let (fixture, ports) = Fixture::with_listeners("");
    let start = |limit: &str| {
        let node = Guard::start(fixture.kvserver(&["--id", "0", "--set", limit]).stderr(Stdio::null()));
        wait_for_ok(TIMEOUT, || TcpStream::connect(("127.0.0.1", ports.resp)));
        node
    };
    let node = start("max_memory=64MiB");
    await_readyz(ports.http, READY);
    assert_eq!(redis(ports.resp, "SET k v"), "+OK");
    assert_eq!(redis(ports.resp, "CONFIG SET maxmemory 1"), "+OK");
    assert!(redis(ports.resp, "SET other v").starts_with("-OOM"));
    drop(node);

    let _node = start("max_memory=32MiB");
    let is_decided = |reply: &String| reply == "+OK" || reply.starts_with("-OOM");
    let write = || Some(redis(ports.resp, "SET other v")).filter(is_decided).ok_or("no leader");
    assert_eq!(wait_for_ok(TIMEOUT, write), "+OK");
}

#[test]
fn a_node_that_would_lock_out_the_clients_of_a_stored_nopass_is_not_ready() {
    let (fixture, ports) = Fixture::with_listeners("");
    let start = || Guard::start(fixture.kvserver(&["--id", "0"]).stderr(Stdio::null()));
    let node = start();
    await_readyz(ports.http, READY);
    assert_eq!(redis(ports.resp, "ACL SETUSER default nopass"), "+OK");
    drop(node);

    // The previous release does not record its password.
    for name in ["applied-password", "recorded-password"] {
        let _ = std::fs::remove_file(fixture.data().join("node-0").join(name));
    }
    let conf = fixture.data().join("cluster.conf");
    std::fs::write(fixture.conf(), std::fs::read_to_string(fixture.conf()).unwrap() + "password=pw\n")
        .unwrap();
    std::fs::copy(fixture.conf(), &conf).unwrap();
    let _node = start();
    await_readyz(ports.http, "has given the user default nopass");
    assert!(redis(ports.resp, "GET k").starts_with("-NOAUTH"));

    // kvctl finds the secret beside its configuration file.
    let kvctl = |line: &str| Command::new(kvctl_path()).arg("-f").arg(&conf).arg(line).output().unwrap();
    assert!(kvctl("unlock").status.success());
    await_readyz(ports.http, READY);
    assert_eq!(redis_with(ports.resp, "pw", "ACL SETUSER default off"), "+OK");
    assert!(kvctl("unlock").status.success());
}

#[test]
fn check_names_the_steps_of_an_upgrade() {
    let check = |lines: &str| Fixture::new(1, lines).kvserver(&["check"]).output().unwrap();
    assert_fails(&check("password=pw\n"), 0, "cluster_secret=SECRET,none");
    assert_fails(
        &check("node0resp=0.0.0.0:6000\n"),
        0,
        "refused at the Redis port, and the node is not ready",
    );
    let far = "node1ip=192.0.2.1\nnode1port=1\nrpc_plaintext=anywhere\n";
    assert_fails(&check(far), 1, "protected_mode=off");
    assert_fails(&check(&format!("{far}password=pw\n")), 1, "need a cluster secret");
}
