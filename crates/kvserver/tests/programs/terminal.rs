//! What `kvctl` says to a person: results at a terminal, errors, and its help.

use super::*;

impl Fixture {
    /// Runs `kvctl` in the fixture's directory, on a terminal that `script` provides.
    fn at_terminal(&self, arguments: &str) -> String {
        let mut command = Command::new("script");
        command.args(["-qec", &format!(r#"exec "$KVCTL" -f test.conf {arguments}"#), "/dev/null"]);
        command.env("KVCTL", kvctl_path()).env("SHELL", "/bin/sh").current_dir(self.folder.path());
        // An open standard input keeps `script` from sending an end of file.
        let mut script = Guard::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let mut screen = String::new();
        script.0.stdout.take().unwrap().read_to_string(&mut screen).unwrap();
        screen.replace("\r\n", "\n")
    }

    pub(super) fn start_quietly(&self, id: &str) -> Guard {
        Guard::start(self.kvserver(&["--id", id]).stdout(Stdio::null()).stderr(Stdio::null()))
    }
}

#[test]
fn a_terminal_gets_sentences_and_a_pipe_gets_bare_values() {
    let fixture = Fixture::new(1, "");
    let _node = fixture.start_quietly("0");
    fixture.wait_until_served();
    for (arguments, sentence) in [
        ("append k hello", "The value now has 5 bytes.\n"),
        ("ttl k", "The key has no expiry.\n"),
        ("expire k 150min", "OK\n"),
        ("ttl k", "The key expires in 2 h "),
        ("backup a.backup", "Wrote 2 keys to a.backup.\n"),
        ("export a.rdb", "Wrote 2 keys to a.rdb.\n"),
        ("delete k ready", "Removed 2 keys.\n"),
        ("restore a.backup", "Restored 2 keys.\n"),
        ("import --force a.rdb", "Imported 2 keys.\n"),
        ("delete k", "Removed 1 key.\n"),
    ] {
        let screen = fixture.at_terminal(arguments);
        assert!(screen.contains(sentence), "{arguments}: {screen}");
    }
    let status = fixture.at_terminal("status");
    let verdict = status.split(':').next().unwrap();
    assert!(["healthy", "degraded"].contains(&verdict) && status.contains("\nnode  address"), "{status}");
    let file = fixture.folder.path().join("b.backup");
    let file = file.to_str().unwrap();
    for (arguments, value) in [
        (&["append", "k", "hello"][..], "5\n"),
        (&["ttl", "k"], "endless\n"),
        (&["backup", file], "2\n"),
        (&["delete", "k", "ready"], "2\n"),
        (&["restore", file], "2\n"),
    ] {
        assert_eq!(text(&fixture.kvctl(arguments)), value, "{arguments:?}");
    }
}

#[test]
fn a_watch_at_a_slow_terminal_prints_only_the_changes() {
    let fixture = Fixture::new(1, "");
    let _node = fixture.start_quietly("0");
    fixture.wait_until_served();
    let value = "v".repeat(100_000);
    for key in ["k1", "k2", "k3", "k4"] {
        assert!(fixture.kvctl(&["put", key, &value]).status.success());
    }
    let mut command = Command::new("script");
    command.args(["-qec", r#"exec "$KVCTL" -f test.conf watch --prefix k --from 1 2>errors"#, "/dev/null"]);
    command.env("KVCTL", kvctl_path()).env("SHELL", "/bin/sh").current_dir(fixture.folder.path());
    let mut script = Guard::start(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut screen = BufReader::new(script.0.stdout.take().unwrap());
    assert!(!screen.fill_buf().unwrap().is_empty());
    // The terminal is slow: it takes nothing for longer than the runtime tolerates in silence.
    std::thread::sleep(Duration::from_secs(1));
    assert!(screen.lines().any(|line| line.unwrap().contains("\tset\tk4\t")));
    let errors = std::fs::read_to_string(fixture.folder.path().join("errors")).unwrap();
    assert_eq!(errors, "kvctl: watching from revision 1\n");
}

#[test]
fn an_error_has_the_address_the_last_cause_and_the_remedy() {
    let closed = format!("127.0.0.1:{}", free_ports(1)[0]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent = listener.local_addr().unwrap().to_string();
    let kvctl = |address: &str, arguments: &[&str]| {
        let mut command = Command::new(kvctl_path());
        command.args(["-e", address, "--timeout-ms", "300"]).args(arguments).output().unwrap()
    };
    let refused =
        format!("kvctl: {closed} does not answer: Connection refused. Start the node, or check the address.");
    assert_fails(&kvctl(&closed, &["status"]), 1, &format!("{refused}\n"));
    for arguments in [&["put", "k", "v"][..], &["member", "list"], &["-n", "1", "scan"]] {
        let output = kvctl(&closed, arguments);
        assert_fails(&output, 1, &format!("kvctl: {closed} does not answer: "));
        assert_fails(&output, 1, ". The request was not executed, and is safe to retry.\n");
    }
    assert_fails(
        &kvctl(&silent, &["status"]),
        1,
        &format!("kvctl: {silent} does not answer: timed out. Check that"),
    );
    assert_fails(&kvctl(&closed, &["--json", "get", "k"]), 1, "not executed, safe to retry: call to ");
}

#[test]
fn health_waits_for_a_healthy_cluster() {
    let fixture = Fixture::new(1, "");
    assert_fails(&fixture.kvctl(&["health", "--wait", "300ms"]), 1, "unavailable: ");
    let mut health = Command::new("script");
    health
        .args(["-qec", r#"exec "$KVCTL" -f "$CONF" health --wait 30s"#, "/dev/null"])
        .env("SHELL", "/bin/sh");
    health.env("KVCTL", kvctl_path()).env("CONF", fixture.conf());
    let mut health = Guard::start(health.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut screen = Lines::of(health.0.stdout.take().unwrap());
    screen.wait_for("kvctl: waiting until the store is healthy");
    let _node = fixture.start_quietly("0");
    assert!(screen.wait_for("").starts_with("healthy: "));
    assert!(health.wait_for_end().success());
}

#[test]
fn the_help_has_groups_and_shows_the_flags_for_the_connection_once() {
    let fixture = Fixture::new(1, "");
    let all = text(&fixture.kvctl(&["--help"]));
    for part in ["\nKeys:\n  get ", "\nMonitoring:\n  health ", "\nConnection:\n  -f, --file", "--tls-ca"] {
        assert!(all.contains(part), "{part:?} in {all}");
    }
    for (arguments, has_database) in [(&["help", "get"][..], true), (&["member", "add", "--help"], false)] {
        let help = text(&fixture.kvctl(arguments));
        assert!(!help.contains("--tls-ca") && help.contains("`kvctl --help` lists the flags"), "{help}");
        assert_eq!(help.contains("--database"), has_database, "{help}");
    }
}
