//! `CHANGES` and `HOTKEYS` at the nodes of a cluster. `tests/clients/changes_through_faults.py` and
//! the simulator add faults.

use moon_testkit::resp::{Client, Reply};
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};

use super::redis_waiting::{call, text};

/// A reader, which keeps its cursor.
struct Reader(Client, String);

impl Reader {
    fn new(mut client: Client) -> Reader {
        let cursor = call(&mut client, "CHANGES $").trim_end().to_owned();
        Reader(client, cursor)
    }

    fn send(&mut self, options: &str) {
        let words = ["CHANGES", &self.1].into_iter().chain(options.split_whitespace());
        self.0.send(&Vec::from_iter(words)).unwrap();
    }

    /// Returns the changes without their revisions, or the error.
    fn receive(&mut self) -> String {
        let reply = self.0.receive().unwrap();
        let Reply::Array(parts) = reply else { return text(&reply) };
        let [cursor, changes] = <[Reply; 2]>::try_from(parts).unwrap();
        self.1 = cursor.string();
        let change = |change: Reply| text(&Reply::Array(change.array().split_off(1)));
        Vec::from_iter(changes.array().into_iter().map(change)).join(", ")
    }

    fn read(&mut self, options: &str) -> String {
        self.send(options);
        self.receive()
    }
}

fn run(client: &mut Client, commands: &str) {
    for command in commands.split("; ") {
        let reply = client.call(&Vec::from_iter(command.split(' '))).unwrap();
        assert!(!matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
    }
}

fn await_blocked(client: &mut Client, count: usize) {
    let line = format!("blocked_clients:{count}\r");
    wait_until("the blocked clients", TIMEOUT, || call(client, "INFO clients").contains(&line));
}

#[test]
fn each_change_says_what_has_happened() {
    let cluster = Cluster::start(&Options::nodes(3));
    let mut writer = cluster.client(0);
    let mut reader = Reader::new(cluster.client(1));
    for (commands, changes) in [
        ("SET a 1; APPEND a 2; HSET h f v", "0 a written, 0 a written, 0 h written"),
        ("GET a; DEL none; SET a 3 NX; PUBLISH news hello; ACL SETUSER ada", ""),
        ("EXPIRE a 999; HDEL h f", "0 a written, 0 h deleted"),
        ("SELECT 5; SADD s x; FLUSHDB; SELECT 0", "5 s written, 5 0-16383 flushed"),
    ] {
        run(&mut writer, commands);
        assert_eq!(reader.read(""), changes, "{commands}");
    }
    run(&mut writer, "MOVE a 2");
    let moved = reader.read("");
    assert!(moved.contains("0 a deleted") && moved.contains("2 a written"), "{moved}");
    run(&mut writer, "SWAPDB 2 3");
    assert_eq!(reader.read(""), "2 0-16383 flushed, 3 a written");

    run(&mut writer, "FLUSHALL");
    assert_eq!(reader.read(""), "0 0-16383 flushed, 3 0-16383 flushed");
    run(&mut writer, "SET brief 1 PX 300");
    assert_eq!(reader.read("COUNT 1"), "0 brief written");
    assert_eq!(reader.read("BLOCK 4000"), "0 brief expired");

    run(&mut writer, &format!("SET cached {} EX 999", "x".repeat(200_000)));
    assert_eq!(reader.read(""), "0 cached written");
    run(&mut writer, "CONFIG SET maxmemory-policy volatile-lru maxmemory 100kb; SET other 1");
    assert_eq!(reader.read("BLOCK 4000 MATCH cached"), "0 cached evicted");
}

#[test]
fn a_count_splits_no_transaction_and_a_pattern_or_a_user_hides_keys() {
    let cluster = Cluster::start(&Options::nodes(1));
    let mut writer = cluster.client(0);
    run(&mut writer, "ACL SETUSER shop on nopass ~shop:* %W~drop:* +@read");
    let [mut all, mut some, mut shop] = [(); 3].map(|()| Reader::new(cluster.client(0)));
    run(&mut shop.0, "AUTH shop any");
    run(&mut writer, "SET first 1; MULTI; SET drop:1 1; SET shop:1 1; EXEC; SET last 1");
    assert_eq!(all.read("COUNT 2").split(", ").count(), 3);
    assert_eq!(all.read("COUNT 2"), "0 last written");
    assert_eq!(some.read("MATCH *st"), "0 first written, 0 last written");
    assert_eq!(shop.read("COUNT 1"), "0 shop:1 written");
    shop.send("BLOCK 0");
    await_blocked(&mut writer, 1);
    run(&mut writer, "SET secret 1; SET shop:2 1");
    assert_eq!(shop.receive(), "0 shop:2 written");
}

#[test]
fn a_wait_ends_with_its_timeout_with_client_unblock_and_with_its_client() {
    let cluster = Cluster::start(&Options::nodes(1));
    let mut admin = cluster.client(0);
    let mut reader = Reader::new(cluster.client(0));
    assert_eq!(reader.read("BLOCK 50"), "");
    let id = call(&mut reader.0, "CLIENT ID");
    reader.send("BLOCK 0");
    await_blocked(&mut admin, 1);
    assert_eq!(call(&mut admin, &format!("CLIENT UNBLOCK {id} ERROR")), "1");
    assert!(reader.receive().starts_with("UNBLOCKED"));
    reader.send("BLOCK 0");
    await_blocked(&mut admin, 1);
    drop(reader);
    await_blocked(&mut admin, 0);
}

#[test]
fn large_values_of_other_keys_cost_no_reader_its_place() {
    let cluster = Cluster::start(&Options::nodes(1).set("watch_history_bytes", "64KiB"));
    let mut writer = cluster.client(0);
    let [mut waiting, mut away] = [(); 2].map(|()| Reader::new(cluster.client(0)));
    waiting.send("BLOCK 0 MATCH order:?");
    await_blocked(&mut writer, 1);
    (0..20).for_each(|number| run(&mut writer, &format!("SETBIT other {} 1", 8_000_000 + number)));
    run(&mut writer, "SET order:10 1; SET order:1 1");
    assert_eq!([waiting.receive(), away.read("MATCH order:?")], ["0 order:1 written"; 2]);
}

/// A start removes the files that the log has kept for followers. Readers still need them.
#[test]
fn a_restart_of_all_nodes_leaves_no_gap() {
    let mut cluster = Cluster::start(&Options::nodes(3).set("snapshot_log_bytes", "8MiB"));
    let cursor = Reader::new(cluster.client(0)).1;
    let mut writer = cluster.client(0);
    (0..30).for_each(|number| run(&mut writer, &format!("SET {number} {}", "x".repeat(1 << 20))));
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.start_node(node));
    cluster.wait_until_ready();
    let mut reader = Reader(cluster.client(1), cursor);
    (0..30).for_each(|number| assert_eq!(reader.read("COUNT 1"), format!("0 {number} written")));
}

#[test]
fn values_come_as_commands_for_a_user_that_may_read_them() {
    let cluster = Cluster::start(&Options::nodes(3));
    let mut writer = cluster.client(0);
    run(&mut writer, "SET n 5; ACL SETUSER strings on nopass ~* +changes +scan +get");
    let [mut all, mut strings] = [1, 2].map(|node| Reader::new(cluster.client(node)));
    run(&mut strings.0, "AUTH strings any");
    run(&mut writer, "INCR n; HINCRBY h f 2");
    assert_eq!(all.read("VALUES"), "0 n written SET n 6, 0 h written HSET h f 2");
    assert_eq!(strings.read("VALUES"), "0 n written SET n 6, 0 h written nil");
    run(&mut writer, &format!("SET large {}", "x".repeat(250_000)));
    all.read("");
    run(&mut writer, "EVAL for\ti=1,60\tdo\tredis.call('copy','large',i)end 0");
    let copies = all.read("VALUES");
    assert!(copies.ends_with("0 60 written COPY large 60 REPLACE"), "{copies:.200}");
    run(&mut writer, "XADD x 1-0 a b; XADD x 2-0 c d; XDEL x 2-0");
    all.read("");
    run(&mut writer, "EVAL redis.call('restore','y',0,redis.call('dump','x')) 0");
    assert!(all.read("VALUES").ends_with("XSETID y 2-0"));
    run(&mut writer, "SELECT 3; RPUSH l a b; SELECT 0; DEL n");
    assert_eq!(all.read("VALUES DB 3"), "3 l written RPUSH l a b");
}

#[test]
fn consumer_groups_are_left_out_only_for_a_reader_that_accepts_it() {
    const REFUSAL: &str = "a stream has consumer groups";
    let cluster = Cluster::start(&Options::nodes(1));
    let mut writer = cluster.client(0);
    run(&mut writer, "XADD x 1-0 a b");
    let mut reader = Reader::new(cluster.client(0));
    for change in ["XGROUP CREATE x g 0", "XREADGROUP GROUP g c STREAMS x >", "XACK x g 1-0"] {
        run(&mut writer, change);
        assert!(reader.read("VALUES").contains(REFUSAL), "{change}");
        assert_eq!(reader.read("VALUES NOGROUPS").trim_end(), "0 x written", "{change}");
    }
    run(&mut writer, "XADD x 2-0 c d");
    assert_eq!(reader.read("VALUES"), "0 x written XADD x 2-0 c d");
    run(&mut writer, "COPY x y");
    assert!(reader.read("VALUES").contains(REFUSAL));
    assert_eq!(reader.read("VALUES MATCH other"), "");
    let copy = |options| Reader(cluster.client(0), "*".to_owned()).read(options);
    assert!(copy("VALUES DB 0").contains(REFUSAL));
    assert!(copy("VALUES DB 0 MATCH x NOGROUPS").ends_with("XSETID x 2-0"));
}

#[test]
fn kvctl_prints_json_lines_and_goes_on_at_its_cursor_file() {
    let cluster = Cluster::start(&Options::nodes(1));
    let kvctl = || {
        let mut command = std::process::Command::new(cluster.command(0).get_program());
        command.args(["ctl", "changes", "--from", "copy", "--until-current", "-f"]).arg(cluster.conf());
        command.arg("--cursor-file").arg(cluster.conf().with_extension("cursor"));
        command
    };
    let lines = || {
        let output = kvctl().output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let mut writer = cluster.client(0);
    run(&mut writer, "SET before 1");
    assert!(lines().contains(r#"["SET","before","1"]"#));
    writer.call_bytes(&[b"SET", b"\xff", b"\0\xfe"]).unwrap();
    // The consumer reads one byte of the line, and ends.
    let mut unread = kvctl().stdout(std::process::Stdio::piped()).spawn().unwrap();
    std::io::Read::read_exact(&mut unread.stdout.take().unwrap(), &mut [0]).unwrap();
    assert!(!unread.wait().unwrap().success());
    let later = lines();
    assert!(
        later.lines().count() == 1 && later.contains(r#"["SET",{"hex":"ff"},{"hex":"00fe"}]"#),
        "{later}"
    );
    assert_eq!(lines(), "");
}

#[test]
fn a_cursor_that_cannot_be_served_gets_an_error_that_says_why() {
    let clusters = Cluster::start_shards(2, &Options::nodes(1));
    let [mut own, mut other] = <[Cluster; 2]>::try_from(clusters).unwrap();
    own.wait_for_leader();
    other.wait_for_leader();
    let mut reader = Reader::new(own.client(0));
    let cursor = reader.1.clone();
    let error = |client: &mut Client, words: &str| call(client, words).split(' ').next().unwrap().to_owned();
    assert_eq!(error(&mut other.client(0), &format!("CHANGES {cursor}")), "WRONGCLUSTER");
    for wrong in ["0", "", &cursor[1..], &cursor[..cursor.len() - 1], &cursor.replacen(".0.", ".1.", 1)] {
        assert_eq!(error(&mut reader.0, &format!("CHANGES {wrong}")), "BADCURSOR", "{wrong}");
    }
    for options in ["COUNT 0", "COUNT", "BLOCK -1", "BLOCK soon", "SOON 1"] {
        assert!(reader.read(options).starts_with("ERR "), "{options}");
    }
    assert_eq!(error(&mut reader.0, "CHANGES @1000"), "HISTORYGONE");
}

#[test]
fn any_node_names_the_hot_keys_of_all_nodes() {
    let cluster = Cluster::start(&Options::nodes(3));
    let mut clients = [0, 1, 2].map(|node| cluster.client(node));
    assert_eq!(call(&mut clients[0], "HOTKEYS GET"), "nil");
    run(&mut clients[0], "ACL SETUSER shop on nopass ~shop:* +@all; HOTKEYS START METRICS 2 CPU NET COUNT 2");
    assert!(call(&mut clients[1], "HOTKEYS START METRICS 1 CPU").contains("already in progress"));
    run(&mut clients[0], &format!("SET shop:large {}", "x".repeat(100_000)));
    // The slow key has fewer requests than each other one.
    for (node, client) in clients.iter_mut().enumerate() {
        (0..5).for_each(|_| run(client, "EVAL for\ti=1,2e6\tdo\tend 1 slow"));
        (0..30).for_each(|_| run(client, &format!("INCR only{node}")));
    }
    run(&mut clients[1], "HOTKEYS STOP");
    (0..100).for_each(|_| run(&mut clients[0], "GET late"));
    let hottest = |client: &mut Client, field: &str| {
        let fields = client.call(&["HOTKEYS", "GET"]).unwrap().array().remove(0).array();
        let keys = fields.into_iter().skip_while(|it| it.text().as_deref() != Some(field)).nth(1).unwrap();
        Vec::from_iter(keys.array().iter().step_by(2).map(text))
    };
    assert_eq!(hottest(&mut clients[2], "by-cpu-time-us")[0], "slow");
    assert_eq!(hottest(&mut clients[2], "by-net-bytes")[0], "shop:large");
    run(&mut clients[2], "AUTH shop any");
    assert_eq!(hottest(&mut clients[2], "by-cpu-time-us"), ["shop:large"]);
    run(&mut clients[1], "HOTKEYS RESET");
    assert_eq!(call(&mut clients[0], "HOTKEYS GET"), "nil");
}

#[test]
fn kvctl_top_shows_the_name_of_a_hot_key_as_text() {
    let cluster = Cluster::start(&Options::nodes(1));
    let mut top = std::process::Command::new(cluster.command(0).get_program());
    top.args(["ctl", "top", "--count", "1", "-f"]).arg(cluster.conf());
    let top = std::thread::spawn(move || top.output().unwrap());
    let mut client = cluster.client(0);
    while !top.is_finished() {
        run(&mut client, "GET hot\x1b[2J");
    }
    let table = String::from_utf8(top.join().unwrap().stdout).unwrap();
    assert!(table.contains("hot\\x1b[2J") && !table.contains('\x1b'), "{table}");
}
