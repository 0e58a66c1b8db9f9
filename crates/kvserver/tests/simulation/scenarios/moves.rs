//! Moves of slots: when they are admitted, how fast they are, and what clients notice of them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fiber_rpc::{Channel, ChannelConfig};
use fiber_runtime::sim::network;
use fiber_runtime::time;
use kv_protocol::wire::proto::{KvShardsClient, ShardsRequest};
use kvserver::daemon::sim::slot;
use serde_json::{Value as Json, json};

use super::scenario;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, Layout};
use crate::simulate::{SETTLE_TIME, concurrently, within};

/// Between the shards, after [`set_apart`].
const ROUND_TRIP: Duration = Duration::from_millis(80);

const HOUR: Duration = Duration::from_secs(3600);

/// Runs `body` with a client of each of two shards. Shard 1 has only the slot of `b`.
fn two_shards(settings: &str, body: impl Fn(&Cluster, [Client; 2]) + Sync) {
    scenario(Layout { shards: 2, nodes: 1, settings: settings.to_owned(), ..Layout::default() }, |cluster| {
        timed_move(cluster, "b", 1);
        body(cluster, [0, 1].map(|shard| cluster.leader(shard).connect()));
    });
}

/// Makes the link between the shards long. It carries at most `bytes` at a time.
fn set_apart(cluster: &Cluster, bytes: usize) {
    let [one, other] = [0, 1].map(|shard| cluster.leader(shard));
    network::set_buffer_bytes(bytes);
    network::reset(&one.host, &other.host);
    cluster.set_latency(&other, &(ROUND_TRIP / 2..=ROUND_TRIP / 2));
    time::sleep(Duration::from_secs(2));
}

fn timed_move(cluster: &Cluster, tag: &str, to: usize) -> Duration {
    let began = time::now();
    cluster.move_slot(tag, to).unwrap();
    cluster.await_moves();
    time::now() - began
}

fn dry_run(cluster: &Cluster, reshard: &Json) -> Json {
    let client = KvShardsClient::new(Channel::new(cluster.leader(0).rpc_address(), ChannelConfig::lan()));
    let request = ShardsRequest { json: reshard.to_string().into(), dry_run: true };
    serde_json::from_slice(&client.change(&request, time::now() + SETTLE_TIME).unwrap().json).unwrap()
}

/// Waits for a report with a problem.
#[track_caller]
fn await_problem(cluster: &Cluster, text: &str) -> Json {
    within(SETTLE_TIME, || {
        let report = cluster.list_shards(0)?;
        if report["problem"].to_string().contains(text) { Ok(report) } else { Err(report.to_string()) }
    })
}

/// Waits until shard 1 holds more than `bytes`.
fn await_import(cluster: &Cluster, bytes: u64) {
    while cluster.leader(1).status().unwrap().live_bytes <= bytes {
        time::sleep(Duration::from_millis(5));
    }
}

/// Gives a slot keys of 32 KiB.
#[track_caller]
fn fill(client: &mut Client, tag: &str, keys: usize) {
    let value = "x".repeat(32 << 10);
    for key in 0..keys {
        let key = format!("{{{tag}}}{key}");
        let head = format!("*4\r\n$5\r\nSETEX\r\n${}\r\n{key}\r\n$4\r\n1000\r\n$32768", key.len());
        client.send_bytes(format!("{head}\r\n{value}\r\n").as_bytes());
    }
    (0..keys).for_each(|_| assert_eq!(client.reply().text(), "OK"));
}

/// Runs `client` beside `operator`. It gets a function that says whether that still runs.
fn during(operator: impl Fn() + Sync, client: impl Fn(&(dyn Fn() -> bool + Sync)) + Sync) {
    let runs = AtomicBool::new(true);
    concurrently(2, |part| {
        if part == 0 {
            operator();
            runs.store(false, Ordering::SeqCst);
        } else {
            client(&|| runs.load(Ordering::SeqCst));
        }
    });
}

#[test]
fn a_move_ends_although_clients_keep_pushing_to_a_few_lists_of_some_kilobytes() {
    two_shards("", |cluster, [mut source, mut target]| {
        let push =
            |element: &str| String::from_iter((0..6).map(|list| format!("RPUSH {{a}}{list} {element}\n")));
        for _ in 0..40 {
            source.call(push(&"x".repeat(1000)).trim_end());
        }
        set_apart(cluster, 64 << 10);
        during(
            || assert!(timed_move(cluster, "a", 1) < Duration::from_secs(10)),
            |moves| {
                let mut client = cluster.leader(0).connect();
                let mut length = 40;
                while moves() {
                    length += 1;
                    assert_eq!(client.call(push("y").trim_end()).number(), length);
                    time::sleep(Duration::from_millis(50));
                }
            },
        );
        let last = "LRANGE {a}5 39 40";
        assert_eq!(target.call(last).texts(), ["x".repeat(1000).as_str(), "y"]);
    });
}

#[test]
fn a_move_that_does_not_fit_waits_for_room_and_holds_up_no_other() {
    two_shards("max_memory=1MiB", |cluster, [mut source, mut target]| {
        source.call("CONFIG SET maxmemory-policy allkeys-lru");
        timed_move(cluster, "c", 1);
        fill(&mut source, "a", 18);
        fill(&mut target, "b", 6);
        fill(&mut target, "c", 6);
        // A report may have figures that are some milliseconds old.
        time::sleep(Duration::from_millis(100));
        let plan = dry_run(cluster, &json!({ "Move": [slot("a").to_string(), 1] }));
        assert!(plan["warnings"].to_string().contains("do not fit into shard 1"), "{plan}");
        cluster.move_slot("a", 1).unwrap();
        await_problem(cluster, "do not fit into shard 1, which has room");
        timed_move(cluster, "c", 0);
        assert_eq!(source.call("DBSIZE").number(), 30);
        assert_eq!(source.call(&format!("CLUSTER COUNTKEYSINSLOT {}", slot("a"))).number(), 18);
    });
}

#[test]
fn shards_exchange_slots_that_fit_only_in_turns() {
    two_shards("max_memory=1MiB", |cluster, [mut client, _]| {
        timed_move(cluster, "c", 1);
        ["a", "b", "c", "d"].iter().for_each(|tag| fill(&mut client, tag, 8));
        for (tags, to) in [(["a", "d"], 1), (["b", "c"], 0)] {
            let slots = tags.map(|tag| slot(tag).to_string()).join(",");
            cluster.change_shards(&json!({ "Move": [slots, to] })).unwrap();
        }
        cluster.await_moves();
        assert_eq!(client.call("DBSIZE").number(), 32);
    });
}

#[test]
fn an_import_gives_way_to_the_clients_of_its_target() {
    for policy in ["noeviction", "allkeys-lru"] {
        two_shards("max_memory=1MiB split_requests=on", |cluster, [mut source, mut target]| {
            source.call(&format!("CONFIG SET maxmemory-policy {policy}"));
            fill(&mut source, "a", 20);
            set_apart(cluster, 16 << 20);
            cluster.move_slot("a", 1).unwrap();
            await_import(cluster, 600 << 10);
            fill(&mut target, "b", 20);
            await_problem(cluster, "do not fit into shard 1");
            assert_eq!(source.call("DBSIZE").number(), 40);
        });
    }
}

#[test]
fn a_rebalance_by_size_plans_to_move_half_of_the_bytes() {
    two_shards("", |cluster, [mut source, _]| {
        ["a", "d", "e", "h"].iter().for_each(|tag| fill(&mut source, tag, 1));
        let keys = |request| dry_run(cluster, &json!(request))["planned"][0]["bytes"].as_u64().unwrap() >> 15;
        assert_eq!(keys("RebalanceBySize"), 2);
        assert_ne!(keys("Rebalance"), 2);
    });
}

#[test]
fn no_slot_moves_to_or_from_a_shard_with_a_wrong_date_until_it_is_corrected() {
    for (tag, to) in [("a", 1), ("b", 0)] {
        two_shards("", |cluster, [mut client, _]| {
            client.call("SET a 1 EX 1000");
            cluster.leader(1).host.set_date(time::date() + HOUR);
            time::sleep(Duration::from_secs(5));
            cluster.move_slot(tag, to).unwrap();
            let report = await_problem(cluster, " is 3600 s ");
            assert!(report["warnings"].to_string().contains("shard 1 is 3600 s ahead"), "{report}");
            cluster.leader(1).host.set_date(time::date());
            cluster.await_moves();
            assert_eq!(client.call("EXISTS a").number(), 1);
        });
    }
}

#[test]
fn a_date_that_jumps_during_a_move_costs_the_other_shard_no_key() {
    for (wrong, comes_back, problem) in [(0, false, "3600 s"), (1, false, "is ahead"), (1, true, "was ahead")]
    {
        two_shards("", |cluster, mut clients| {
            fill(&mut clients[0], "a", 40);
            fill(&mut clients[1], "b", 1);
            set_apart(cluster, 4 << 10);
            cluster.move_slot("a", 1).unwrap();
            await_import(cluster, 100 << 10);
            cluster.leader(wrong).host.set_date(time::date() + HOUR);
            time::sleep(Duration::from_secs(5));
            if comes_back {
                cluster.leader(wrong).host.set_date(time::date());
            }
            await_problem(cluster, problem);
            assert_eq!(clients[1 - wrong].call(["EXISTS {b}0", "EXISTS {a}0"][wrong]).number(), 1);
        });
    }
}

#[test]
fn a_round_trip_carries_more_than_two_mebibytes() {
    two_shards("", |cluster, [mut source, _]| {
        fill(&mut source, "a", 16 * 32);
        set_apart(cluster, 16 << 20);
        let empty = timed_move(cluster, "c", 1);
        let full = timed_move(cluster, "a", 1);
        assert!(full <= empty + 8 * ROUND_TRIP, "{empty:?} {full:?}");
    });
}

#[test]
fn a_move_pauses_no_request_for_more_than_100_ms_and_three_commits() {
    two_shards("", |cluster, [mut source, _]| {
        fill(&mut source, "a", 64);
        set_apart(cluster, 1 << 20);
        let timed = |client: &mut Client, command| {
            let began = time::now();
            assert!(client.call(command).number() > 0);
            time::now() - began
        };
        timed(&mut source, "INCR b");
        let commit = timed(&mut source, "INCR b");
        let operator = || assert!(timed_move(cluster, "a", 1) > 3 * commit);
        during(operator, |goes_on| {
            let mut client = cluster.leader(0).connect();
            while goes_on() {
                let took = timed(&mut client, "COPY {a}0 {a}1 REPLACE");
                assert!(took <= Duration::from_millis(100) + 3 * commit, "{took:?}, a commit {commit:?}");
                time::sleep(Duration::from_millis(10));
            }
        });
    });
}

#[test]
fn writers_that_outrun_a_move_of_several_slots_pause_only_their_own_slot() {
    two_shards("", |cluster, [mut source, _]| {
        // Each piece of a pipeline would be a batch, with a pause of its own.
        network::set_splits(false);
        source.call("SETRANGE a 60000 x");
        set_apart(cluster, 128 << 10);
        let copies: String = (0..6).map(|key| format!("COPY a {{a}}{key} REPLACE\n")).collect();
        let operator = || {
            let slots = format!("{},{}", slot("a"), slot("c"));
            cluster.change_shards(&json!({ "Move": [slots, 1] })).unwrap();
            cluster.await_moves();
        };
        during(operator, |goes_on| {
            concurrently(2, |part| {
                let mut client = cluster.leader(0).connect();
                while goes_on() {
                    let began = time::now();
                    assert!(client.call([copies.as_str(), "INCR c"][part]).number() > 0);
                    let took = time::now() - began;
                    assert!(part == 0 || took <= Duration::from_millis(100) + 3 * ROUND_TRIP, "{took:?}");
                    time::sleep(ROUND_TRIP);
                }
            });
        });
    });
}

#[test]
fn a_move_ends_although_clients_replace_a_large_value_in_a_loop() {
    two_shards("", |cluster, [mut source, mut target]| {
        source.call("SETRANGE {a}model 999999 x");
        set_apart(cluster, 256 << 10);
        let operator = || {
            let slots = format!("{}-{}", slot("a") - 100, slot("a") + 100);
            let began = time::now();
            cluster.change_shards(&json!({ "Move": [slots, 1] })).unwrap();
            cluster.await_moves();
            assert!(time::now() - began < Duration::from_secs(30), "{:?}", time::now() - began);
        };
        during(operator, |goes_on| {
            concurrently(2, |_| {
                let mut client = cluster.leader(0).connect();
                while goes_on() {
                    assert_eq!(client.call("BITOP OR a {a}model").number(), 1_000_000);
                    time::sleep(ROUND_TRIP);
                }
            });
        });
        assert_eq!(target.call("STRLEN a").number(), 1_000_000);
        assert_eq!(target.call("GETRANGE a -1 -1").text(), "x");
    });
}

#[test]
fn a_string_moves_although_its_link_needs_longer_for_it_than_a_call_may_take() {
    two_shards("", |cluster, [mut source, mut target]| {
        source.call("SETRANGE a 0 first\nSETRANGE a 1999996 last\nEXPIRE a 1000");
        set_apart(cluster, 8 << 10);
        assert!(timed_move(cluster, "a", 1) > Duration::from_secs(8));
        assert_eq!(target.call("STRLEN a").number(), 2_000_000);
        assert_eq!(target.call("GETRANGE a 0 4").text(), "first");
        assert_eq!(target.call("GETRANGE a -4 -1").text(), "last");
        assert!(target.call("TTL a").number() > 900);
    });
}

#[test]
fn large_values_that_are_edited_and_swap_names_are_sent_once() {
    two_shards("", |cluster, [mut source, _]| {
        source.call("SETRANGE {a}one 500000 x\nSETRANGE {a}two 400000 x\nEXPIRE {a}two 1000");
        set_apart(cluster, 128 << 10);
        let swap = "RENAME {a}one {a}\nRENAME {a}two {a}one\nRENAME {a} {a}two\nAPPEND {a}one y";
        let operator = || assert!(timed_move(cluster, "a", 1) < 40 * ROUND_TRIP);
        during(operator, |goes_on| {
            let mut client = cluster.leader(0).connect();
            for round in (2..).take_while(|_| goes_on()) {
                for length in [400_000, 500_000] {
                    assert_eq!(client.call(swap).number(), length + round);
                    time::sleep(Duration::from_millis(20));
                }
            }
        });
        assert_eq!(source.call("TTL {a}one"), Value::Integer(-1));
        assert!(source.call("TTL {a}two").number() > 900);
        assert_eq!(source.call("DBSIZE").number(), 2);
    });
}

#[test]
fn each_expiry_is_reported_once_while_its_slot_moves_between_clocks_that_differ_a_little() {
    const KEYS: usize = 600;
    two_shards("", |cluster, [mut client, mut subscriber]| {
        cluster.leader(1).host.set_date(time::date() + Duration::from_millis(400));
        set_apart(cluster, 1 << 20);
        client.call("CONFIG SET notify-keyspace-events Ex");
        subscriber.call("SUBSCRIBE __keyevent@0__:expired");
        client.call(&(1..=KEYS).map(|key| format!("SET {{a}}{key} 1 PX {}\n", key * 10)).collect::<String>());
        for to in [1, 0, 1, 0] {
            timed_move(cluster, "a", to);
        }
        let events = std::iter::from_fn(|| subscriber.receive(Duration::from_secs(2)).ok());
        let mut keys: Vec<usize> =
            events.map(|event| event.items()[2].text()[3..].parse().unwrap()).collect();
        keys.sort_unstable();
        assert_eq!(keys, Vec::from_iter(1..=KEYS));
    });
}

#[test]
fn dbsize_is_exact_when_imported_keys_expire() {
    two_shards("split_requests=on", |cluster, [mut source, mut target]| {
        set_apart(cluster, 4 << 10);
        fill(&mut source, "a", 20);
        target.call("SET b 1");
        source.call(&(0..50).map(|key| format!("SET {{a}}short{key} 1 EX 4\n")).collect::<String>());
        cluster.move_slot("a", 1).unwrap();
        time::sleep(Duration::from_millis(4500));
        assert_eq!(target.call("DBSIZE").number(), 21);
        assert_eq!(cluster.leader(1).metric("kv_shard_moving"), 1.0);
    });
}
