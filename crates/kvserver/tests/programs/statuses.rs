//! Exit status 0 means that the user has what they asked for.

use std::fs::File;

use super::shards::{ask, fixture_at, own_host, printed, start_node};
use super::*;

fn kvctl(fixture: &Fixture, line: &str) -> Command {
    let mut command = Command::new(kvctl_path());
    command.arg("-f").arg(fixture.conf()).args(line.split(' '));
    command
}

fn on_full_disk(mut command: Command) -> Output {
    command.stdout(File::options().write(true).open("/dev/full").unwrap()).output().unwrap()
}

fn with_input(mut command: Command, input: &[u8]) -> Output {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn output_that_cannot_be_written_is_a_failure() {
    let fixture = fixture_at(&own_host(), 1, "");
    let _node = start_node(&fixture);
    printed(&fixture, "put k 1");
    for line in [
        "get k",
        "--json get k",
        "scan",
        "status",
        "health",
        "member list",
        "shard list",
        "completions bash",
        "--help",
    ] {
        assert_fails(&on_full_disk(kvctl(&fixture, line)), 1, "cannot write the output");
    }
    assert_fails(&on_full_disk(kvctl(&fixture, "incr k")), 3, "The command was executed");
    assert_eq!(printed(&fixture, "get k"), "2\n");
    assert_fails(&on_full_disk(fixture.kvserver(&["check"])), 1, "cannot write the output");
}

#[test]
fn a_command_that_would_do_a_part_of_its_work_fails() {
    let host = own_host();
    let fixture = fixture_at(&host, 1, "");
    let _node = start_node(&fixture);
    let run = |line: &str| kvctl(&fixture, line).output().unwrap();
    let pairs = Vec::from_iter((0..1001).map(|key| format!("k{key} v"))).join(" ");
    assert_eq!(ask(&format!("{host}:11010"), &format!("MSET {pairs}")), "+OK\r\n");
    assert_fails(&run("scan"), 1, "raise --limit");
    assert_eq!(printed(&fixture, "scan --limit 1000").lines().count(), 1000);

    assert_fails(&run(&format!("member add 0 {host}:11000 --learner")), 1, "kvctl member demote 0");
    assert_fails(&run("--secret-file secret get k1 --user reader"), 1, "cannot be used with --user");
    assert_fails(&with_input(kvctl(&fixture, "prompt"), b"batch\n"), 2, "name a file");
    let half_a_pair = "put k1 ".encode_utf16().chain([0xd83d]).flat_map(u16::to_le_bytes);
    assert_fails(&with_input(kvctl(&fixture, "batch"), &Vec::from_iter(half_a_pair)), 2, "damaged character");

    let redis_cli = fixture.folder.path().join("redis-cli");
    std::os::unix::fs::symlink(server_path(), &redis_cli).unwrap();
    let set =
        Command::new(redis_cli).args(["-h", &host, "-p", "11010", "-n", "99", "set", "k1", "new"]).output();
    assert_fails(&set.unwrap(), 1, "SELECT 99 failed");
    assert_eq!(printed(&fixture, "get k1"), "v\n");
}

#[test]
fn an_import_does_not_ignore_the_flags_of_a_take_over() {
    let fixture = fixture_at(&own_host(), 1, "");
    for flag in ["--dry-run", "--pause"] {
        for other in ["--force", "--skip-others", "--keep-existing"] {
            let output = kvctl(&fixture, &format!("import dump.rdb {other} {flag}")).output().unwrap();
            assert_fails(&output, 2, flag);
        }
    }
}

#[test]
fn a_list_of_members_without_a_leader_may_be_old() {
    let fixture = fixture_at(&own_host(), 3, "");
    let _node = Guard::start(fixture.kvserver(&["--id", "0"]).stdout(Stdio::null()).stderr(Stdio::null()));
    let list = || kvctl(&fixture, "member list --timeout-ms 500").output().unwrap();
    let output = wait_for("an answer of node 0", TIMEOUT, || Some(list()).filter(|it| !it.stdout.is_empty()));
    assert_fails(&output, 1, "this list may be old");
    let undo = fixture.kvserver(&["recover", "--id", "1", "--undo", "33c623b62b0e2629"]).output().unwrap();
    assert_fails(&undo, 1, "holds no data");
}
