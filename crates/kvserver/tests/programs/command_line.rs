//! What users of Redis type first.

use super::*;

fn kvserver(arguments: &[&str]) -> Output {
    Command::new(server_path()).args(arguments).output().unwrap()
}

/// The default ports belong to whoever runs on this machine, so the test has a network of its own.
#[test]
fn without_arguments_kvserver_starts_a_node_and_kvctl_finds_it() {
    let folder = tempfile::tempdir().unwrap();
    let in_own_network = |script: &str| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "sh", "-ec", &format!("ip link set lo up; {script}")]);
        command.env("KVSERVER", server_path()).env("KVCTL", kvctl_path());
        command
            .env_remove("KVCTL_ENDPOINTS")
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .output()
            .unwrap()
    };
    if !in_own_network("true").status.success() {
        return println!("skipped: this user cannot make a network namespace");
    }
    assert_fails(&in_own_network(r#""$KVCTL" status"#), 1, " one with `kvserver`, or name a cluster");
    let with = |server: &str, client: &str| {
        let stop = "trap 'kill $!; wait $!' EXIT";
        in_own_network(&format!(r#""$KVSERVER" {server} >&2 & {stop}; "$KVCTL" --timeout-ms 30000 {client}"#))
    };
    assert_fails(&with("", "put k single"), 0, "redis-cli -h 127.0.0.1 -p 21930");
    assert_fails(&with("cluster -n 1", "put k cluster"), 0, "OK");
    assert_eq!(with("", "get k").stdout, b"single\n");
    let example = concat!("cluster --data example -f ", env!("CARGO_MANIFEST_DIR"), "/../../conf/test.conf");
    // The first command starts before the nodes listen, and the second one after it.
    let output = with(example, r#"health --wait 30s; "$KVCTL" status"#);
    assert_fails(&output, 0, "healthy: ");
    assert_fails(&output, 0, "127.0.1.1:21922");
    let written = std::fs::read_to_string(folder.path().join("data/cluster.conf")).unwrap();
    assert!(written.contains("\n#election_ms=300\n"), "{written}");
}

#[test]
fn a_configuration_file_means_one_store_in_every_working_directory() {
    let fixture = Fixture::new(1, "");
    let in_directory = |directory: &Path, arguments: &[&str]| {
        let mut command = Command::new(server_path());
        command.args(arguments).arg("-f").arg(fixture.conf()).current_dir(directory);
        command
    };
    for count in ["1\n", "2\n"] {
        let elsewhere = tempfile::tempdir().unwrap();
        let _node = Guard::start(in_directory(elsewhere.path(), &[]).stderr(Stdio::null()));
        fixture.wait_until_served();
        assert_eq!(text(&fixture.kvctl(&["incr", "starts"])), count);
    }
    // Such a store is passed over neither beside another one nor for a new one.
    let other = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(other.path().join("data/node-0")).unwrap();
    let advice = format!("such as data={}/data", other.path().canonicalize().unwrap().display());
    assert_fails(&in_directory(other.path(), &["check"]).output().unwrap(), 1, &advice);
    std::fs::remove_dir_all(fixture.data()).unwrap();
    assert_fails(&in_directory(other.path(), &[]).output().unwrap(), 1, &advice);
}

#[test]
fn flags_work_before_and_after_the_subcommand() {
    let fixture = Fixture::new(1, "");
    let conf = fixture.conf();
    let data = fixture.data();
    let conf = conf.to_str().unwrap();
    let data = data.to_str().unwrap();
    let mut node = Command::new(server_path());
    let _node = Guard::start(node.args([conf, "--data", data]).stderr(Stdio::null()));
    fixture.wait_until_served();
    for arguments in [
        &["ctl", "get", "ready", "-f", conf][..],
        &["-f", conf, "ctl", "GET", "ready"],
        &["ctl", "get", "--file", conf, "ready"],
    ] {
        assert_eq!(text(&kvserver(arguments)), "yes\n", "{arguments:?}");
    }
    assert_fails(&kvserver(&["ctl", "member", "list", "-f", conf]), 0, "voter");
    assert_fails(&fixture.kvctl(&["status", "-e", "127.0.0.1:1"]), 2, "cannot be used with");
    let checked = kvserver(&["--set", "cluster=check", "-f", conf, "check", "--data", "cluster"]);
    assert_fails(&checked, 0, "\ndata=cluster\ncluster=check\n");
    assert_fails(&Fixture::new(2, "").kvserver(&[]).output().unwrap(), 2, "--id <ID>");
}

#[test]
fn flags_of_redis_get_their_keys_and_no_error_shows_a_password() {
    let fixture = Fixture::new(1, "");
    let conf = fixture.conf();
    for (arguments, code, advice) in [
        (&["check", "--port", "7000", "--requirepass", "hunter2"][..], 2, "node0resp=PORT"),
        (&["check", "--requirepass=hunter2"], 2, "password_file=FILE"),
        (&["check", "--password", "hunter2"], 2, "`password=VALUE`"),
        (&["check", "--set", "requirepass hunter2"], 2, "KEY=VALUE"),
        (&["check", "--set", "password", "hunter2"], 2, "KEY=VALUE"),
        (&["--set", "password", "hunter2"], 2, "KEY=VALUE"),
        (&["check", "--set", "traces_endpoint=https://me:hunter2/x@host"], 1, "not a URL"),
        (&["ctl", "--json", "-e", "redis://:hunter2@127.0.0.1:1", "status"], 2, ""),
        (&["check", "--set", "requirepass=hunter2"], 1, "password_file=FILE"),
        (&["ctl", "-e", "redis://:hunter2@127.0.0.1:1", "status"], 2, "peer port"),
    ] {
        let output = kvserver(&[arguments, &["-f", conf.to_str().unwrap()]].concat());
        assert_fails(&output, code, advice);
        assert!(!text(&output).contains("hunter2"), "{}", text(&output));
    }
    let wrapped = std::fs::read_to_string(&conf).unwrap() + "cluster_secret=\nQx9hunter2Zk=\n";
    std::fs::write(&conf, wrapped).unwrap();
    let output = fixture.kvserver(&["check"]).output().unwrap();
    assert_fails(&output, 1, "key=value");
    assert!(!text(&output).contains("hunter2"), "{}", text(&output));
}
