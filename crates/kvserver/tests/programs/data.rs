//! The files of a node: backups, its data directory, and who may read them.

use super::*;

#[test]
fn a_backup_is_restored_into_another_cluster_and_a_damaged_one_is_refused() {
    let (fixture, ports) = Fixture::with_listeners("");
    let _node = Guard::start(&mut fixture.kvserver(&["--id", "0"]));
    fixture.wait_until_served();
    for number in 0..20 {
        assert!(fixture.kvctl(&["put", &format!("key{number}"), "value"]).status.success());
    }
    assert_eq!(redis(ports.resp, "ACL SETUSER app on >secret"), "+OK");
    let file = fixture.folder.path().join("today.backup");
    let name = file.to_str().unwrap();
    let output = fixture.kvctl(&["backup", name]);
    assert!(output.status.success() && text(&output).contains("21"), "{}", text(&output));
    assert_fails(&fixture.kvctl(&["backup", name]), 1, "exists");
    assert_fails(&fixture.kvctl(&["restore", name]), 1, "the cluster has keys. With --force, keys of");

    let (other, ports) = Fixture::with_listeners("");
    let _other_node = Guard::start(&mut other.kvserver(&["--id", "0"]));
    other.wait_until_served();
    assert!(other.kvctl(&["delete", "ready"]).status.success());
    assert_eq!(redis(ports.resp, "ACL SETUSER guest on >secret"), "+OK", "users are no keys");
    let good = std::fs::read(&file).unwrap();
    let mut damaged = good.clone();
    damaged[good.len() / 2] ^= 1;
    for bad in [&damaged, &good[..good.len() / 2].to_vec()] {
        std::fs::write(&file, bad).unwrap();
        assert_fails(&other.kvctl(&["restore", name]), 1, "is no complete backup");
    }
    std::fs::write(&file, &good).unwrap();
    assert_fails(&other.kvctl(&["restore", name]), 1, "the cluster has users of its own");
    let output = other.kvctl(&["restore", name, "--no-users"]);
    assert!(output.status.success() && text(&output).contains("21"), "{}", text(&output));
    assert_eq!(text(&other.kvctl(&["get", "key19"])).trim(), "value");
    let may_log_in = |user: &str| redis(ports.resp, &format!("AUTH {user} secret")) == "+OK";
    assert!(may_log_in("guest") && !may_log_in("app"));
    let output = other.kvctl(&["restore", name, "--force", "--users"]);
    assert!(output.status.success(), "{}", text(&output));
    assert!(may_log_in("app") && !may_log_in("guest"));
}

#[test]
fn a_second_process_on_the_same_directory_is_refused() {
    let fixture = Fixture::new(1, "");
    let _first = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    let other = free_ports(1)[0];
    let port = format!("node0port={other}");
    let output = fixture.kvserver(&["--id", "0", "--set", &port]).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    let last = text(&output).lines().last().unwrap().to_owned();
    assert!(last.starts_with("kvserver: cannot recover node 0 from "), "{last}");
}

#[test]
fn check_takes_the_file_without_a_flag() {
    let fixture = Fixture::new(2, "");
    let check = |arguments: &[&str]| {
        let mut command = Command::new(server_path());
        command.arg("check").args(arguments).output().unwrap()
    };
    let conf = fixture.conf().to_str().unwrap().to_owned();
    let output = check(&[&conf]);
    assert!(output.status.success() && text(&output).contains("node 1: rpc 127.0.0.1:"), "{}", text(&output));
    assert_eq!(text(&output), text(&check(&["-f", &conf])));
    assert_fails(&check(&[]), 2, "<CONF>");
}

/// Earlier versions took the quotes for part of the directory's name.
#[test]
fn data_under_a_name_with_quotes_is_found_before_a_node_starts_empty() {
    let fixture = Fixture::new(1, "");
    let folder = fixture.folder.path().to_owned();
    let run = |data: &str| {
        std::fs::write(folder.join("odd.conf"), format!("node0ip=127.0.0.1\nnode0port=1\ndata={data}\n"))
            .unwrap();
        let mut command = Command::new(server_path());
        command.args(["--id", "0", "-f", "odd.conf"]).current_dir(&folder);
        command
    };
    let log = folder.join("\"kv\"/node-0/wal");
    std::fs::create_dir_all(&log).unwrap();
    std::fs::write(log.join("0000000000000001.wal"), "").unwrap();
    for data in ["\"kv\"", "kv", "'kv' # fast"] {
        assert_fails(&run(data).output().unwrap(), 1, r#"the data of node 0 is in "\"kv\"/node-0""#);
        let mut check = Command::new(server_path());
        let output = check.args(["check", "odd.conf"]).current_dir(&folder).output().unwrap();
        assert_fails(&output, 1, r#"the data of node 0 is in "\"kv\"/node-0""#);
    }
    // The exact name is still possible. (The empty file is not a log.)
    assert_fails(&run("'\"kv\"'").output().unwrap(), 1, "cannot recover node 0 from \"kv\"/node-0");
}

#[test]
fn files_of_a_node_are_for_its_owner_only() {
    use std::os::unix::fs::PermissionsExt;
    fn modes(path: &std::path::Path, found: &mut Vec<(PathBuf, u32)>) {
        found.push((path.to_owned(), path.metadata().unwrap().permissions().mode() & 0o777));
        if path.is_dir() {
            path.read_dir().unwrap().for_each(|entry| modes(&entry.unwrap().path(), found));
        }
    }
    let fixture = Fixture::new(1, "");
    let mut command = fixture.kvserver_after("umask 022", &["--id", "0"]);
    let node = Guard::start(command.stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    // A running node renames files.
    drop(node);
    let mut found = Vec::new();
    modes(&fixture.data(), &mut found);
    assert!(found.len() > 4, "{found:?}");
    for (path, mode) in found {
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
    }
}

#[test]
fn a_backup_is_made_from_the_directory_of_a_stopped_node_which_does_not_change() {
    let fixture = Fixture::new(1, "snapshot_log_bytes=64KiB\n");
    let node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    fixture.wait_until_served();
    assert!(fixture.kvctl(&["put", "large", &"v".repeat(70_000)]).status.success());
    assert!(fixture.kvctl(&["put", "last", "acknowledged"]).status.success());
    let online = fixture.kvctl(&["backup", "-"]).stdout;
    let backup = |arguments: &[&str]| {
        let mut command = Command::new(server_path());
        command.args(["backup", "--data", "data"]).args(arguments).current_dir(fixture.folder.path());
        command.output().unwrap()
    };
    assert_fails(&backup(&["file"]), 1, "a running node uses data/node-0");
    drop(node);

    let files = || {
        let folders = ["wal", "snapshots"].map(|name| fixture.data().join("node-0").join(name));
        let paths = folders
            .into_iter()
            .flat_map(|folder| folder.read_dir().unwrap().map(|file| file.unwrap().path()));
        paths.map(|path| (path.metadata().unwrap().modified().unwrap(), path)).collect::<Vec<_>>()
    };
    let before = files();
    let output = backup(&["file"]);
    assert!(output.status.success() && text(&output).contains("3 keys in file"), "{}", text(&output));
    assert!(std::fs::read(fixture.folder.path().join("file")).unwrap() == online);
    // The record of a commit is written with the next batch, unless a snapshot came after it.
    let committed = backup(&["--committed-only", "-"]);
    let said = String::from_utf8_lossy(&committed.stderr);
    assert_eq!(committed.stdout != online, said.contains("are left out"), "{said}");
    assert_eq!(files(), before);
    assert_fails(&backup(&["file"]), 1, "it exists");
    std::fs::create_dir(fixture.data().join("node-4")).unwrap();
    assert_fails(&backup(&["other"]), 1, "the nodes [0, 4]: choose one with --id");
    assert_fails(&backup(&["--id", "4", "other"]), 1, "node-4/wal");
}
