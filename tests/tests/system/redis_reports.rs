//! What a node reports beside the replies to commands on keys: events, `INFO`, `CLIENT LIST` and
//! `ACL LOG`.

use moon_testkit::resp::{Client, Reply};
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};

use crate::redis::Redis;
use crate::redis_waiting::{call, next, text};

/// Most of these writes leave their key as it is. `#` is a time far away.
const WRITES: &str = "SET k v EXAT #; GETEX k EXAT #; EXPIREAT k #; GETEX k; GETEX k PERSIST; GETEX k PERSIST; \
    SETRANGE k 0 v; SETBIT k 0 0; BITFIELD k SET u1 0 0; BITFIELD k SET u1 0 1 INCRBY u2 4 1; BITFIELD k SET u1 99 0; \
    RENAME k k; GETEX k EXAT 1; SET n 1; INCRBY n 0; SET n 1 GET EXAT 1; SET n 1 EXAT 1; \
    HSET h f 1; HSET h f 1; HEXPIREAT h # FIELDS 1 f; HEXPIREAT h # FIELDS 1 f; HGETEX h EXAT # FIELDS 1 f; \
    HSETEX h EXAT # FIELDS 1 f 1; HGETEX h FIELDS 1 f; HGETEX h PERSIST FIELDS 1 f; HGETEX h PERSIST FIELDS 1 f; \
    RPUSH l a; LSET l 0 a; LTRIM l 0 -1; ZADD z 1 a; ZADD z 1 a; ZINCRBY z 0 a; SADD s a; SMOVE s s a";

fn field(client: &mut Client, name: &str) -> String {
    let info = call(client, "INFO");
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("INFO has no {name}")).to_owned()
}

#[test]
fn writes_without_a_change_have_the_events_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let mut pairs = [[cluster.client(0), cluster.client(0)], [redis.client(), redis.client()]];
    for [writer, subscriber] in &mut pairs {
        assert_eq!(call(writer, "CONFIG SET notify-keyspace-events EA"), "OK");
        call(subscriber, "PSUBSCRIBE *");
    }
    for write in WRITES.replace('#', "33177117420").split("; ") {
        let [found, expected] = pairs.each_mut().map(|[writer, subscriber]| {
            let reply = call(writer, write);
            call(writer, "PUBLISH end end");
            let events =
                std::iter::repeat_with(|| next(subscriber)).take_while(|it| it != "pmessage * end end");
            (reply, Vec::from_iter(events))
        });
        assert_eq!(found, expected, "{write}");
    }
}

#[test]
fn client_list_counts_the_watched_keys_as_redis_does() {
    let Some(redis) = Redis::start() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let mut pairs = [[cluster.client(0), cluster.client(0)], [redis.client(), redis.client()]].map(
        |[mut client, operator]| {
            (format!("CLIENT LIST ID {}", call(&mut client, "CLIENT ID")), client, operator)
        },
    );
    for command in
        "WATCH a b; WATCH b c; UNWATCH; WATCH a; MULTI; EXEC; WATCH a; MULTI; DISCARD; WATCH a; RESET"
            .split("; ")
    {
        let [found, expected] = pairs.each_mut().map(|(list, client, operator)| {
            call(client, command);
            call(operator, list).split(' ').find(|it| it.starts_with("watch=")).unwrap().to_owned()
        });
        assert_eq!(found, expected, "{command}");
    }
}

#[test]
fn client_list_has_the_flags_of_tracking_and_blocked_clients() {
    let cluster = Cluster::start(&Options::nodes(1));
    let [mut client, mut operator] = [(); 2].map(|()| cluster.client(0));
    let list = format!("CLIENT LIST ID {}", call(&mut client, "CLIENT ID"));
    let mut has = |flags: &str| call(&mut operator, &list).contains(&format!(" flags={flags} "));
    for (command, flags) in [("CLIENT TRACKING ON BCAST", "tB"), ("RESET", "N"), ("CLIENT TRACKING ON", "t")]
    {
        call(&mut client, command);
        assert!(has(flags), "{command}");
    }
    client.send(&["BLPOP", "jobs", "0"]).unwrap();
    wait_until("a blocked client", TIMEOUT, || has("bt"));
}

#[test]
fn the_log_of_denials_has_the_fields_and_the_ids_of_redis() {
    let Some(redis) = Redis::start() else { return };
    let cluster = Cluster::start(&Options::nodes(1));
    let [found, expected] = [cluster.client(0), redis.client()].map(|mut client| {
        for command in ["AUTH a x", "ACL LOG RESET", "AUTH b x", "AUTH b x", "AUTH c x"] {
            call(&mut client, command);
        }
        let Reply::Array(entries) = client.call(&["ACL", "LOG"]).unwrap() else { panic!("no array") };
        let mut all = Vec::new();
        for entry in entries {
            let Reply::Array(fields) = entry else { panic!("{entry:?}") };
            all.extend(fields.chunks(2).map(|pair| match text(&pair[0]) {
                name if name == "age-seconds" || name == "client-info" => name,
                name if name.starts_with("timestamp") => format!("{name} of {} digits", text(&pair[1]).len()),
                name => format!("{name} {}", text(&pair[1])),
            }));
        }
        all
    });
    assert_eq!(found, expected);
}

#[test]
fn info_has_the_memory_of_lua_and_one_replication_id_at_all_nodes() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let mut client = cluster.client(leader);
    let fields = ["hz", "aof_rewrite_in_progress", "mem_allocator", "used_memory_lua"];
    assert_eq!(fields.map(|name| field(&mut client, name)), ["10", "0", "mimalloc", "0"]);
    client.call(&["EVAL", &format!("return '{}'", "x".repeat(500_000)), "0"]).unwrap();
    assert!(field(&mut client, "used_memory_lua").parse::<usize>().unwrap() > 500_000);
    wait_until("one replication ID", TIMEOUT, || {
        let ids = [0, 1, 2].map(|node| field(&mut cluster.client(node), "master_replid"));
        ids.iter().all(|id| *id == ids[0] && id.len() == 40 && *id != "0".repeat(40))
    });
}
