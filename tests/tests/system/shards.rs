//! Shards of real processes: both ports, moves of all types, and leaders that die during moves.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use moon_testkit::http;
use moon_testkit::resp::{Client, Reply};
use moon_testkit::wait::{wait_for, wait_until};
use moon_tests::cluster::{CLUSTER_PORT_OFFSET, Cluster, Options, TIMEOUT};
use serde_json::Value;

use super::redis_waiting::{call, next, text};

/// Clusters that are, or are to become, the shards 0, 1 and so on.
struct Shards(Vec<Cluster>);

impl Shards {
    fn start(count: usize, options: Options) -> Shards {
        let options =
            options.or_set("request_timeout_ms", 20_000).set("cluster_secret", "all shards have this secret");
        let mut all = Cluster::start_shards(count, &options);
        for cluster in &mut all {
            let leader = cluster.wait_for_leader();
            cluster.wait_until_ready();
            assert_eq!(call(&mut cluster.client(leader), "FLUSHALL"), "OK");
        }
        Shards(all)
    }

    /// Shard 0 has all slots.
    fn joined(count: usize, options: Options) -> Shards {
        let shards = Shards::start(count, options);
        shards.kvctl("enable --force");
        (1..count).for_each(|shard| drop(shards.add(shard)));
        shards
    }

    /// The keys "b" and "a" are in the shards 0 and 1.
    fn two() -> Shards {
        let shards = Shards::joined(2, Options::nodes(1));
        shards.kvctl("move 15495 --to 1");
        shards
    }

    fn try_kvctl(&self, arguments: &str) -> Output {
        let mut command = Command::new(self.0[0].command(0).get_program());
        command
            .args(["ctl", "--json", "--timeout-ms", "30000", "-f"])
            .arg(self.0[0].conf())
            .arg("shard")
            .args(arguments.split(' '))
            .output()
            .unwrap()
    }

    #[track_caller]
    fn kvctl(&self, arguments: &str) -> Value {
        let output = self.try_kvctl(arguments);
        assert!(output.status.success(), "{arguments}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn add(&self, shard: usize) -> Value {
        self.kvctl(&format!("add {}", self.0[shard].addresses(0).rpc))
    }

    fn plain(&self, shard: usize) -> Client {
        Client::new(self.0[shard].addresses(0).resp, TIMEOUT)
    }

    fn cluster_address(&self, shard: usize) -> SocketAddr {
        let plain = self.0[shard].addresses(0).resp;
        SocketAddr::new(plain.ip(), plain.port() + CLUSTER_PORT_OFFSET)
    }

    fn cluster(&self, shard: usize) -> Client {
        let mut client = Client::new(self.cluster_address(shard), TIMEOUT);
        wait_until("the cluster port", TIMEOUT, || client.call(&["PING"]).is_ok());
        client
    }

    /// Returns a client that has sent a blocking command, once the leader knows of it.
    fn blocked(&self, shard: usize, mut client: Client, command: &str) -> Client {
        let mut other = self.plain(shard);
        let mut count = || {
            call(&mut other, "INFO clients").lines().find(|it| it.starts_with("blocked_")).unwrap().to_owned()
        };
        let before = count();
        client.send(&command.split(' ').collect::<Vec<_>>()).unwrap();
        wait_until("a blocked client", TIMEOUT, || count() != before);
        client
    }
}

/// Asks a test's writers to end, also if the test fails.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Checks lines of the form `command => reply`. A reply may end with `...`.
#[track_caller]
fn expect(client: &mut Client, lines: &[&str]) {
    for (command, expected) in lines.iter().map(|line| line.split_once(" => ").unwrap()) {
        let reply = call(client, command);
        assert!(
            expected.strip_suffix("...").map_or(reply == expected, |start| reply.starts_with(start)),
            "{command}: {reply}"
        );
    }
}

fn pipeline(client: &mut Client, commands: impl IntoIterator<Item = String>) -> Vec<Reply> {
    let commands: Vec<String> = commands.into_iter().collect();
    let words: Vec<Vec<&[u8]>> =
        commands.iter().map(|line| line.split(' ').map(str::as_bytes).collect()).collect();
    client.pipeline(&words.iter().map(Vec::as_slice).collect::<Vec<_>>()).unwrap()
}

#[test]
fn a_cluster_counts_crossslot_first_and_becomes_shard_0_in_place() {
    let shards = Shards::start(2, Options::nodes(1));
    let mut client = shards.plain(0);
    expect(
        &mut client,
        &[
            "MSET a 1 b 2 => OK",
            "MSETNX a 1 b 2 => 0",
            "MULTI => OK",
            "GET a => QUEUED",
            "GET b => QUEUED",
            "EXEC => 1 2",
        ],
    );
    let metrics = http::get(shards.0[0].addresses(0).http, "/metrics", TIMEOUT).unwrap().1;
    assert!(metrics.contains("\nkv_cross_slot_commands_total 4\n"));
    assert!(Client::new(shards.cluster_address(0), TIMEOUT).call(&["PING"]).is_err());
    shards.kvctl("enable --force");
    expect(
        &mut client,
        &[
            "MGET a b => CROSSSLOT...",
            "DBSIZE => 2",
            "MSETNX a 1 b 2 => CROSSSLOT...",
            "SWAPDB 0 1 => ERR...",
        ],
    );
    assert!(call(&mut shards.cluster(0), "INFO cluster").contains("cluster_enabled:1"));
    assert!(call(&mut client, "INFO cluster").contains("cluster_enabled:0"));

    expect(&mut shards.plain(1), &["SET own 1 => OK"]);
    let refused = shards.try_kvctl(&format!("add {}", shards.0[1].addresses(0).rpc));
    assert!(String::from_utf8_lossy(&refused.stdout).contains("must be empty"), "{refused:?}");
    expect(&mut shards.plain(1), &["DEL own => 1"]);
    for _ in 0..2 {
        assert_eq!(shards.add(1)["shards"].as_array().unwrap().len(), 2);
    }
    expect(&mut shards.plain(1), &["GET a => 1"]);
}

#[test]
fn a_backup_is_restored_into_any_number_of_shards() {
    let mut clusters = Shards::start(3, Options::nodes(1));
    let (plain, files) = (clusters.0.pop().unwrap(), tempfile::tempdir().unwrap());
    let kvctl = |cluster: &Cluster, arguments: &str| {
        let mut command = Command::new(cluster.command(0).get_program());
        command.current_dir(&files).args(["ctl", "--timeout-ms", "20000", "-f"]).arg(cluster.conf());
        let output = command.args(arguments.split(' ')).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
    };
    let library = "#!lua name=one\nredis.register_function('f', function() return 7 end)";
    let mut client = plain.client(0);
    pipeline(&mut client, (0..300).map(|number| format!("SET key{number} {number:01000}")));
    client.call(&["FUNCTION", "LOAD", library]).unwrap();
    expect(&mut client, &["ACL SETUSER ann on >secret => OK", "SELECT 3 => OK", "RPUSH a 1 2 => 2"]);
    assert_eq!(kvctl(&plain, "backup plain"), "301");

    clusters.kvctl("enable --force");
    clusters.add(1);
    // Each shard can hold half of the keys, and none all of them.
    expect(&mut clusters.plain(0), &["CONFIG SET maxmemory 250000 => OK"]);
    let refusal = kvctl(&clusters.0[1], "restore plain");
    assert!(refusal.contains("nothing is written: the keys of shard 0 need"), "{refusal}");
    clusters.kvctl("rebalance");
    assert_eq!(kvctl(&clusters.0[1], "restore plain"), "301\nkvctl: restored 2 users");
    assert!(kvctl(&clusters.0[1], "restore plain").contains("the cluster has keys"));
    assert_eq!(kvctl(&clusters.0[0], "backup sharded"), "301");
    assert!(kvctl(&clusters.0[1], "export sharded.rdb").lines().any(|line| line == "301"));

    let check = |mut client: Client| {
        let values = pipeline(&mut client, (0..300).map(|number| format!("GET key{number}")));
        assert!(values.iter().map(text).eq((0..300).map(|number| format!("{number:01000}"))));
        #[rustfmt::skip]
        expect(&mut client, &[
            "DBSIZE => 300", "FCALL f 1 a => 7", "ACL USERS => ann default", "SELECT 3 => OK", "LRANGE a 0 -1 => 1 2",
        ]);
    };
    check(clusters.plain(1));
    expect(&mut client, &["ACL DELUSER ann => 1"]);
    expect(&mut client, &["FLUSHALL => OK"]);
    let refusal = kvctl(&plain, "restore --users sharded");
    assert!(refusal.contains("nothing is written, because the setting maxmemory"), "{refusal}");
    let warning = "\nkvctl: warning: the setting maxmemory \"250000\" is left out: the keys need more\n\
        kvctl: restored 2 users";
    for (command, warning) in [("restore --force --users sharded", warning), ("import sharded.rdb", "")] {
        expect(&mut client, &["FLUSHALL => OK", "FUNCTION FLUSH => OK"]);
        assert_eq!(kvctl(&plain, command), format!("301{warning}"));
        check(plain.client(0));
    }
}

#[test]
fn the_plain_port_answers_for_all_shards_and_may_split_requests() {
    let shards = Shards::joined(2, Options::nodes(1).set("split_requests", "on"));
    shards.kvctl("move 15495 --to 1");
    let mut client = shards.plain(1);
    #[rustfmt::skip]
    expect(&mut client, &[
        "MSET a 1 b 2 {a}x 3 => OK", "MGET b none {a}x a => 2 nil 3 1", "EXISTS a b a none => 3", "DBSIZE => 3",
        "MSET a 1 b => ERR wrong number...", "RENAME a b => CROSSSLOT...", "RENAME {a}x {a}y => OK",
        "ONCE {b}token 60 INCR b => 3", "ONCE {b}token 60 INCR b => 3", "ONCE a 60 INCR b => CROSSSLOT...",
        "ONCE a 60 FLUSHALL => CROSSSLOT...",
        "COMMAND GETKEYS ONCE a 60 INCR b => a b",
        "MULTI => OK", "INCR a => QUEUED", "INCR b => QUEUED", "EXEC => CROSSSLOT...",
        "MULTI => OK", "FLUSHDB => QUEUED", "EXEC => CROSSSLOT...",
        "WATCH b => OK", "MULTI => OK", "INCR b => QUEUED", "EXEC => 4",
        "EVAL return(redis.call('get','b')) 0 => 4",
        "EVAL redis.call('incr',KEYS[1])return(redis.call('get','b')) 1 a => ERR Script attempted...", "GET a => 1",
        "CLUSTER COUNTKEYSINSLOT 3300 => 2", "CLUSTER GETKEYSINSLOT 15495 1 => a",
        "SORT {a}list BY w* => ERR with shards...", "SORT {a}list BY {a}w* => ",
        "DEL a b {a}y {b}token none => 4", "RANDOMKEY => nil",
    ]);
    let writes = (0..200).flat_map(|number| {
        [format!("SET {{a}}{number} v"), format!("SET {{b}}{number} v"), "INCR b".to_owned()]
    });
    assert_eq!(text(&pipeline(&mut client, writes)[599]), "200");
    let (mut cursor, mut scanned) = ("0".to_owned(), Vec::new());
    loop {
        let page = call(&mut client, &format!("SCAN {cursor} COUNT 40"));
        let mut words = page.split_whitespace().map(str::to_owned);
        cursor = words.next().unwrap();
        scanned.extend(words);
        if cursor == "0" {
            break;
        }
        shards.kvctl(&format!("move 15495 --to {}", scanned.len() % 2));
    }
    let listed: BTreeSet<String> = call(&mut client, "KEYS *").split(' ').map(str::to_owned).collect();
    assert_eq!((scanned.len(), scanned.into_iter().collect::<BTreeSet<_>>()), (401, listed));
    expect(&mut client, &["FLUSHALL => OK", "DBSIZE => 0", "GET b => nil"]);
}

#[test]
fn the_cluster_port_answers_for_its_shard_and_names_the_owner_of_other_slots() {
    let shards = Shards::two();
    let (mut first, [zero, one]) = (shards.cluster(0), [0, 1].map(|shard| shards.cluster_address(shard)));
    let moved = format!("MOVED 15495 {one}");
    expect(
        &mut first,
        &[
            "SET b 1 => OK",
            &format!("SET a 1 => {moved}"),
            &format!("BLPOP a 0 => {moved}"),
            "MGET a b => CROSSSLOT...",
        ],
    );
    let replies = pipeline(&mut first, ["INCR b", "GET a", "INCR b", "SET {a}x 1"].map(str::to_owned));
    assert_eq!(replies.iter().map(text).collect::<Vec<_>>(), ["2", &moved, "3", &moved]);
    let metrics = http::get(shards.0[0].addresses(0).http, "/metrics", TIMEOUT).unwrap().1;
    assert!(metrics.contains("kv_request_errors_total{kind=\"invalid\"} 0\n"), "a redirect is no failure");
    wait_until("shard 0", TIMEOUT, || !call(&mut shards.cluster(1), "GET b").starts_with("TRYAGAIN"));
    expect(
        &mut shards.cluster(1),
        &["SET a 1 => OK", "KEYS * => a", "DBSIZE => 1", &format!("GET b => MOVED 3300 {zero}")],
    );
    let node = |address: SocketAddr, shard: u8| format!("127.0.0.1 {} {shard:08x}{:032x}", address.port(), 0);
    let expected = format!("0 15494 {0} 15495 15495 {1} 15496 16383 {0}", node(zero, 0), node(one, 1));
    for mut client in [first, shards.cluster(1), shards.plain(1)] {
        assert_eq!(call(&mut client, "CLUSTER SLOTS"), expected);
    }
}

#[test]
fn all_types_move_with_their_expiry_while_large_values_change() {
    // `DBSIZE` and `KEYS` run beside a writer.
    let shards = Shards::joined(2, Options::nodes(1).set("split_requests", "on"));
    let mut client = shards.plain(0);
    #[rustfmt::skip]
    let small = [
        "SET {a}string v EX 1000", "HSET {a}hash f 1 g 2", "HEXPIRE {a}hash 1000 FIELDS 1 f", "SADD {a}set 3 1 x", "ZADD {a}zset 1.5 m",
        "XADD {a}stream 1-1 f v", "XGROUP CREATE {a}stream g 0", "XREADGROUP GROUP g c STREAMS {a}stream >", "PFADD {a}hll x",
        "SETBIT {a}bits 4000000 1", "ONCE {a}token 1000 INCR {a}count", "SELECT 15", "SET {a}last v", "SELECT 0",
    ];
    let large = (0..3000).flat_map(|number| {
        [format!("RPUSH {{a}}list {number:0100}"), format!("HSET {{a}}large {number} {number:0100}")]
    });
    let replies = pipeline(
        &mut client,
        small.map(str::to_owned).into_iter().chain(large).chain(["EXPIRE {a}list 1000".to_owned()]),
    );
    assert!(!replies.iter().any(|reply| matches!(reply, Reply::Error(_))));
    #[rustfmt::skip]
    let questions = [
        "GET {a}string", "PEXPIRETIME {a}string", "HGETALL {a}hash", "HPEXPIRETIME {a}hash FIELDS 2 f g", "SMEMBERS {a}set",
        "ZSCORE {a}zset m", "XRANGE {a}stream - +", "XPENDING {a}stream g", "PFCOUNT {a}hll", "STRLEN {a}bits", "PEXPIRETIME {a}list",
        "ONCE {a}token 1000 INCR {a}count", "GET {a}count", "DBSIZE", "SELECT 15", "KEYS *", "SELECT 0",
    ];
    let before = pipeline(&mut client, questions.map(str::to_owned));
    let is_done = AtomicBool::new(false);
    let rounds = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut client = shards.plain(1);
            let write = |round: &usize| {
                let changes = [
                    "LMOVE {a}list {a}list LEFT RIGHT".to_owned(),
                    "HINCRBY {a}large count 1".to_owned(),
                    format!("SETBIT {{a}}bits {round} 1"),
                ];
                assert_eq!(pipeline(&mut client, changes)[1], Reply::Integer(*round as i64 + 1));
                expect(&mut client, &["SCRIPT EXISTS none => 0", "CLUSTER COUNTKEYSINSLOT 15495 => 11"]);
                !is_done.load(Ordering::SeqCst)
            };
            1 + (0..).take_while(write).count()
        });
        let done = Done(&is_done);
        for to in [1, 0, 1] {
            let report = shards.kvctl(&format!("move 15495 --to {to}"));
            assert_eq!(report["shards"][1 - to]["keys"], 0, "{report}");
            assert_eq!(pipeline(&mut client, questions.map(str::to_owned)), before);
        }
        drop(done);
        writer.join().unwrap()
    });
    let rotated: Vec<String> = (0..3000).map(|place| format!("{:0100}", (place + rounds) % 3000)).collect();
    assert!(call(&mut client, "LRANGE {a}list 0 -1") == rotated.join(" "));
    expect(&mut client, &["HLEN {a}large => 3001", &format!("BITCOUNT {{a}}bits => {}", rounds + 1)]);

    expect(&mut client, &["WATCH {a}none => OK"]);
    shards.kvctl("move 15495 --to 0");
    expect(&mut shards.plain(0), &["SET {a}none 1 => OK", "DEL {a}none => 1"]);
    shards.kvctl("move 15495 --to 1");
    expect(&mut client, &["MULTI => OK", "GET {a}none => QUEUED", "EXEC => EXECABORT..."]);
}

#[test]
fn users_functions_scripts_and_settings_hold_in_all_shards_and_in_new_ones() {
    let shards = Shards::start(3, Options::nodes(1));
    shards.kvctl("enable --force");
    shards.add(1);
    let mut client = shards.plain(1);
    let library = "#!lua name=lib\nredis.register_function('read', function(keys) return redis.call('get', keys[1]) end)";
    assert_eq!(text(&client.call(&["FUNCTION", "LOAD", library]).unwrap()), "lib");
    let loaded = call(&mut client, "SCRIPT LOAD return(1)");
    expect(
        &mut client,
        &[
            "ACL SETUSER ada on >pw ~a* +@all -@dangerous => OK",
            "CONFIG SET maxmemory-policy allkeys-random => OK",
            "SET a v => OK",
            "EVAL return(2) 1 b => 2",
        ],
    );
    let evaluated = call(&mut client, "EVAL return(redis.sha1hex('return(2)')) 0");
    shards.add(2);
    shards.kvctl("move 15495 --to 2");
    for mut client in [shards.plain(0), shards.cluster(2)] {
        expect(
            &mut client,
            &[
                "CONFIG GET maxmemory-policy => maxmemory-policy allkeys-random",
                "AUTH ada pw => OK",
                "FCALL read 1 a => v",
                "GET b => NOPERM...",
            ],
        );
        expect(
            &mut client,
            &[
                &format!("EVALSHA {loaded} 1 a => 1"),
                "MULTI => OK",
                &format!("EVALSHA {evaluated} 1 a => QUEUED"),
                "EXEC => 2",
            ],
        );
    }
    expect(&mut client, &["FUNCTION DELETE lib => OK", "SCRIPT FLUSH => OK", "ACL DELUSER ada => 1"]);
    expect(
        &mut shards.cluster(2),
        &[
            "FCALL read 1 a => ERR Function not found",
            &format!("EVALSHA {evaluated} 1 a => NOSCRIPT..."),
            "AUTH ada pw => WRONGPASS...",
        ],
    );

    let Shards(mut clusters) = shards;
    clusters[0].kill(0);
    expect(&mut client, &["SET a without => OK", "GET a => without", "GET b => CLUSTERDOWN..."]);
}

#[test]
fn messages_blocked_clients_and_caches_work_across_shards_and_moves() {
    let shards = Shards::two();
    let (mut subscriber, mut other) = (shards.plain(0), shards.plain(1));
    expect(&mut other, &["CONFIG SET notify-keyspace-events K$ => OK"]);
    expect(
        &mut subscriber,
        &["SUBSCRIBE news => subscribe news 1", "PSUBSCRIBE __keyspace* => psubscribe __keyspace* 2"],
    );
    expect(&mut other, &["PUBLISH news first => 1", "PUBSUB NUMSUB news => news 1", "SET a 1 => OK"]);
    assert_eq!(
        [next(&mut subscriber), next(&mut subscriber)],
        ["message news first", "pmessage __keyspace* __keyspace@0__:a set"]
    );
    expect(&mut other, &["CONFIG SET notify-keyspace-events K => OK"]);

    let mut plain = shards.blocked(0, shards.plain(0), "BLPOP {a}jobs 0");
    expect(
        &mut other,
        &["RPUSH {a}jobs one => 1", "BLPOP a b 0 => CROSSSLOT...", "BLPOP {b}none 0.01 => nil"],
    );
    assert_eq!(next(&mut plain), "{a}jobs one");
    let mut plain = shards.blocked(0, shards.plain(0), "BLPOP {a}jobs 0");
    let mut direct = shards.blocked(1, shards.cluster(1), "BLPOP {a}jobs 0");
    shards.kvctl("move 15495 --to 0");
    assert_eq!(next(&mut direct), format!("MOVED 15495 {}", shards.cluster_address(0)));
    expect(&mut other, &["RPUSH {a}jobs two three => 2"]);
    assert_eq!(next(&mut plain), "{a}jobs two");
    expect(&mut other, &["LRANGE {a}jobs 0 -1 => three", "PUBLISH news last => 1"]);
    assert_eq!(next(&mut subscriber), "message news last", "a move notifies nobody");

    let (mut cache, mut invalidations) = (shards.plain(1), shards.plain(1));
    let id = call(&mut invalidations, "CLIENT ID");
    call(&mut invalidations, "SUBSCRIBE __redis__:invalidate");
    expect(&mut cache, &[&format!("CLIENT TRACKING ON REDIRECT {id} => OK")]);
    // Until the other shard notes changes, each of them empties the cache.
    wait_until("the invalidation of one key", TIMEOUT, || {
        call(&mut cache, "GET b");
        call(&mut other, "INCR b");
        next(&mut invalidations) == "message __redis__:invalidate b"
    });
}

#[test]
fn a_move_is_not_held_to_the_limits_of_one_command() {
    let options = Options::nodes(1)
        .set("max_key_bytes", 128)
        .set("max_value_bytes", 512)
        .set("max_command_bytes", "2KiB");
    let shards = Shards::joined(2, options);
    let mut client = shards.plain(0);
    let strings = (0..500).map(|number| format!("SET {{a}}{number} {number:0400}"));
    pipeline(&mut client, strings.chain((0..500).map(|number| format!("RPUSH a {number:0400}"))));
    shards.kvctl("move 15495 --to 1");
    expect(&mut shards.cluster(1), &["DBSIZE => 501", "LLEN a => 500"]);
}

#[test]
fn the_retry_of_a_shared_change_is_not_acknowledged_before_all_shards_have_it() {
    let mut shards = Shards::joined(2, Options::nodes(1).set("request_timeout_ms", 4000));
    wait_until("the user", TIMEOUT, || call(&mut shards.plain(0), "ACL SETUSER ada on >pw") == "OK");
    shards.0[1].kill(0);
    let mut client = shards.cluster(0);
    expect(&mut client, &["ACL DELUSER ada => UNKNOWN...", "ACL DELUSER ada => UNKNOWN..."]);
    expect(&mut client, &["FUNCTION DELETE gone => UNKNOWN..."]);
    shards.0[1].start_node(0);
    wait_until("the answer of all shards", TIMEOUT, || call(&mut client, "ACL DELUSER ada") == "0");
    expect(&mut shards.cluster(1), &["AUTH ada pw => WRONGPASS..."]);
}

#[test]
fn a_node_that_has_lost_its_disk_does_not_take_its_shard_for_the_cluster() {
    let mut shards = Shards::joined(2, Options::nodes(3));
    shards.kvctl("move 15495 --to 1");
    expect(&mut shards.plain(0), &["SET a 1 => OK", "SET b 2 => OK"]);
    let cluster = &mut shards.0[1];
    let node = (wait_for("a leader", TIMEOUT, || cluster.leader()) + 1) % 3;
    cluster.kill(node);
    std::fs::remove_dir_all(cluster.data().join(format!("node-{node}"))).unwrap();
    cluster.start_node(node);
    let mut client = Client::new(cluster.addresses(node).resp, TIMEOUT);
    let first =
        wait_for("a count", TIMEOUT, || client.call(&["DBSIZE"]).ok().filter(|it| !it.is_not_appended()));
    assert_eq!(first, Reply::Integer(2));
}

#[test]
fn a_full_target_keeps_the_slots_at_their_source_and_says_why() {
    // `DBSIZE` runs beside the attempts to move.
    let shards = Shards::joined(2, Options::nodes(1).set("max_memory", "1MiB").set("split_requests", "on"));
    shards.kvctl("move 15495 --to 1");
    let mut client = shards.plain(0);
    let fill = (0..7).flat_map(|number| ["a", "b"].map(|tag| format!("SETRANGE {{{tag}}}{number} 100000 x")));
    assert!(pipeline(&mut client, fill).iter().all(|reply| *reply == Reply::Integer(100_001)));
    shards.kvctl("move 15495 --to 0 --no-wait");
    wait_until("the problem", TIMEOUT, || {
        shards.kvctl("list --accept-warnings")["problem"].as_str().unwrap().contains("OOM")
    });
    expect(&mut client, &["DBSIZE => 14", "STRLEN {a}6 => 100001"]);
    pipeline(&mut client, (0..7).map(|number| format!("DEL {{b}}{number}")));
    wait_until("the move", TIMEOUT, || shards.kvctl("list --accept-warnings")["is_settled"] == true);
    expect(&mut shards.cluster(0), &["DBSIZE => 7"]);
}

/// Each writer counts in keys of its own. It may get no error, and each reply must be the next
/// number.
#[test]
fn nothing_is_lost_or_doubled_from_one_shard_to_three_and_back_to_two_while_leaders_die() {
    const KEYS: u64 = 64;
    let mut shards = Shards::start(4, Options::nodes(3));
    // No node of the last shard is killed: a client of a killed node gets no
    // reply.
    let address = shards.0[3].addresses(0).resp;
    let mut client = shards.plain(0);
    let writes = (0..3000).map(|number| format!("SET key{number} {number:0100}"));
    assert!(pipeline(&mut client, writes).iter().all(Reply::is_ok));
    shards.kvctl("enable --force");
    (1..4).for_each(|shard| drop(shards.add(shard)));
    let (is_done, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let write = |writer: u64| {
        let mut client = Client::new(address, Duration::from_secs(60));
        for round in (1..).take_while(|_| !is_done.load(Ordering::SeqCst)) {
            for first in (0..KEYS).step_by(4) {
                for (key, reply) in (first..).zip(pipeline(
                    &mut client,
                    (first..first + 4).map(|key| format!("INCR count{writer}:{key}")),
                )) {
                    assert_eq!(reply, Reply::Integer(round), "count{writer}:{key}");
                }
                written.fetch_add(1, Ordering::SeqCst);
            }
        }
    };
    std::thread::scope(|scope| {
        let writers = [0, 1, 2].map(|writer| scope.spawn(move || write(writer)));
        let _done = Done(&is_done);
        let requests = ["move 0-5000 --to 1", "move 11000-16383 --to 2", "move 0-2500 --to 0", "remove 1"];
        for (kills, request) in requests.into_iter().enumerate() {
            shards.kvctl(&format!("{request} --no-wait"));
            let report = wait_for("a move", TIMEOUT, || {
                let report: Value = serde_json::from_str(
                    &http::get(shards.0[0].addresses(0).http, "/shards", TIMEOUT).ok()?.1,
                )
                .ok()?;
                (!report["move"].is_null() || report["is_settled"] == true).then_some(report)
            });
            let victim = report["move"][["to", "from"][kills % 2]].as_u64().unwrap_or(0) as usize;
            let leader = wait_for("a leader", TIMEOUT, || shards.0[victim].leader());
            shards.0[victim].kill(leader);
            let before = written.load(Ordering::SeqCst);
            wait_until("writes", TIMEOUT, || {
                written.load(Ordering::SeqCst) > before + 50 || writers.iter().any(|it| it.is_finished())
            });
            shards.0[victim].start_node(leader);
            shards.0[victim].wait_for_answer(leader);
            shards.kvctl(request);
        }
    });
    let report = shards.kvctl("list");
    let ids: Vec<_> =
        report["shards"].as_array().unwrap().iter().map(|shard| shard["id"].as_u64().unwrap()).collect();
    assert_eq!(ids, [0, 2, 3], "{report}");
    (0..3).for_each(|node| shards.0[1].kill(node));
    let mut client = shards.plain(2);
    assert_eq!(call(&mut client, "DBSIZE"), (3000 + 3 * KEYS).to_string());
    let values = pipeline(&mut client, (0..3000).map(|number| format!("GET key{number}")));
    assert!(values.iter().map(text).eq((0..3000).map(|number| format!("{number:0100}"))));
    [0, 2].into_iter().for_each(|shard| drop(shards.0[shard].wait_for_agreement()));
}

#[test]
fn a_reader_of_changes_outlasts_the_removal_of_a_shard() {
    let mut shards = Shards::two();
    let mut client = shards.plain(0);
    let mut cursor = call(&mut client, "CHANGES $").trim_end().to_owned();
    assert_eq!(call(&mut client, "SET a 1"), "OK");
    shards.kvctl("remove 1");
    assert_eq!(call(&mut client, "DEL a"), "1");
    for expected in ["0 a written", "0 a deleted"] {
        let reply = call(&mut client, &format!("CHANGES {cursor} COUNT 1"));
        assert!(reply.ends_with(expected), "{reply}");
        cursor = reply.split(' ').next().unwrap().to_owned();
    }
    shards.0[1].kill(0);
    assert_eq!(call(&mut client, &format!("CHANGES {cursor}")).split_whitespace().count(), 1);
}
