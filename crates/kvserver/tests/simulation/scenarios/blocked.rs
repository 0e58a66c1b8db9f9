//! Blocked clients whose node fails, is cut off or gets no log, and clients that leave.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;
use kv_protocol::wire::proto::MemberChange;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::{Cluster, Layout};
use crate::machine::Machine;
use crate::simulate::{SETTLE_TIME, within};
use crate::trace;

/// Time for some round trips.
const MOMENT: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

const CREATE_GROUP: &str = "XGROUP CREATE stream group $ MKSTREAM";

/// Each command that takes something, and the push that serves it.
const KINDS: [(&str, &str); 9] = [
    ("BLPOP a a 0", "RPUSH a job"),
    ("BRPOP none b 0", "RPUSH b job"),
    ("BLMPOP 0 1 c RIGHT COUNT 2", "RPUSH c job"),
    ("BLMOVE d taken LEFT RIGHT 0", "RPUSH d job"),
    ("BRPOPLPUSH e taken 0", "RPUSH e job"),
    ("BZPOPMIN f 0", "ZADD f 1.5 job"),
    ("BZPOPMAX g 0", "ZADD g -inf job"),
    ("BZMPOP 0 1 h MAX COUNT 2", "ZADD h 1 job"),
    ("XREADGROUP GROUP group consumer BLOCK 0 STREAMS stream >", "XADD stream * name job"),
];

fn send(machine: &Arc<Machine>, command: &str) -> Client {
    let mut client = machine.connect();
    client.send(command);
    client
}

fn block(machine: &Arc<Machine>, command: &str) -> Client {
    let mut client = send(machine, command);
    assert_eq!(client.receive(MOMENT), Err(Silence::TimedOut), "{command}");
    client
}

#[track_caller]
fn assert_job(client: &mut Client, timeout: Duration) {
    let reply = client.receive(timeout).expect("the client gets its job");
    assert!(reply.texts().contains(&"job"), "{reply:?}");
}

/// Waits until no member holds anything for a client.
#[track_caller]
fn await_idle(cluster: &Cluster) {
    for machine in cluster.machines().iter().filter(|it| it.is_member() && it.node().is_some()) {
        for gauge in ["kv_leader_waiters", "kv_leader_leases", "kv_kept_replies"] {
            within(SETTLE_TIME, || {
                (machine.metric(gauge) == 0.0).then_some(()).ok_or(format!("{gauge} of {machine}"))
            });
        }
    }
}

/// Returns a client of `node` for which the leader of shard 0 has taken something. The node hears
/// nothing until it is reconnected.
fn take_unheard(cluster: &Cluster, node: &Arc<Machine>, command: &str) -> Client {
    // This opens the lease.
    assert_eq!(node.connect().call("BLPOP none 0.01"), Value::Null);
    cluster.links_of(node, |from, to| {
        if to.host.ip() == node.host.ip() {
            network::cut(&from.host, &to.host);
        }
    });
    let client = block(node, command);
    assert!(cluster.leader(0).metric("kv_kept_replies") > 0.0, "{command} has taken nothing");
    client
}

#[test]
fn clients_of_all_nodes_are_served_in_their_order_until_their_timeout() {
    scenario(Layout::default(), |cluster| {
        let nodes = cluster.members(0);
        let mut producer = nodes[0].connect();
        for node in &nodes {
            assert_eq!(block(node, "BLPOP jobs 0.15").receive(MOMENT), Ok(Value::Null));
        }
        let clients = [2, 0, 1, 2].map(|node| block(&nodes[node], "BLPOP other jobs 0"));
        assert_eq!(producer.call("RPUSH jobs 0 1 2 3 4").number(), 5);
        assert_eq!(clients.map(|mut client| client.reply().items()[1].number()), [0, 1, 2, 3]);
        assert_eq!(producer.call("LRANGE jobs 0 -1").texts(), ["4"]);

        // One that is served serves the next.
        let mut chain = [block(&nodes[1], "BLMOVE from to LEFT LEFT 0"), block(&nodes[2], "BRPOP to 0")];
        producer.call("LPUSH from job");
        chain.iter_mut().for_each(|client| assert_job(client, MOMENT));
    });
}

#[test]
fn a_job_that_is_pushed_after_a_node_fell_silent_goes_to_another_worker() {
    scenario(Layout::default(), |cluster| {
        let followers = cluster.followers(0);
        let mut producer = cluster.leader(0).connect();
        producer.call(CREATE_GROUP);
        let _silent = KINDS.map(|(pop, _)| [(); 5].map(|()| send(&followers[0], pop)));
        time::sleep(MOMENT);
        let mut workers = KINDS.map(|(pop, _)| block(&followers[1], pop));
        followers[0].freeze();
        producer.call(&KINDS.map(|(_, push)| push).join("\n"));
        workers.iter_mut().for_each(|worker| assert_job(worker, 2 * SECOND));
        await_idle(cluster);
    });
}

#[test]
fn a_job_that_is_pushed_after_a_worker_left_goes_to_the_next_one() {
    scenario(Layout::default(), |cluster| {
        let mut producer = cluster.leader(0).connect();
        producer.call(CREATE_GROUP);
        for node in [cluster.leader(0), cluster.followers(0).remove(0)] {
            for (pop, push) in KINDS {
                drop(block(&node, pop));
                producer.call(push);
                assert_job(&mut send(&node, pop), MOMENT);
            }
            assert_eq!(node.metric("kv_undelivered_replies_total"), 0.0, "nothing was taken for them");
        }
        await_idle(cluster);
    });
}

#[test]
fn a_burst_of_jobs_skips_the_workers_whose_close_arrives_with_it() {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        let mut producer = leader.connect();
        let mut workers = Vec::from_iter((0..24).map(|_| block(&leader, "BLPOP jobs 0")));
        // After a large burst, a small one checks the sockets of more workers than it serves.
        for (jobs, leaving) in [(8, None), (2, None), (4, Some(1)), (4, Some(0)), (3, Some(2))] {
            leader.freeze();
            drop(leaving.map(|index| workers.remove(index)));
            producer.send(&format!("RPUSH jobs{}", " job".repeat(jobs)));
            time::sleep(Duration::from_millis(10));
            leader.thaw();
            producer.reply();
            workers.drain(..jobs).for_each(|mut worker| assert_job(&mut worker, MOMENT));
        }
        assert_eq!(leader.metric("kv_undelivered_replies_total"), 0.0, "nothing was taken for them");
        await_idle(cluster);
    });
}

#[test]
fn a_pop_that_arrives_with_the_close_of_its_connection_takes_nothing() {
    scenario(Layout::default(), |cluster| {
        let mut producer = cluster.leader(0).connect();
        producer.call(CREATE_GROUP);
        for node in [cluster.leader(0), cluster.followers(0).remove(0)] {
            for (pop, push) in KINDS {
                producer.call(push);
                let mut leaving = node.connect();
                leaving.call("PING");
                node.freeze();
                leaving.send(pop);
                drop(leaving);
                time::sleep(Duration::from_millis(10));
                node.thaw();
                assert_job(&mut send(&node, pop), MOMENT);
            }
            assert_eq!(node.metric("kv_undelivered_replies_total"), 0.0);
        }
        await_idle(cluster);
    });
}

#[test]
fn an_undelivered_reply_is_given_back_to_its_place() {
    const STATE: &str = "MULTI\nLRANGE list 0 -1\nLRANGE taken 0 -1\nZRANGE set 0 -1 WITHSCORES\n\
        XPENDING stream group\nEXEC";
    const READ: &str = "XREADGROUP GROUP group consumer COUNT 2 BLOCK 0 STREAMS stream >";
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut producer = cluster.leader(0).connect();
        producer.call(CREATE_GROUP);
        producer.call("RPUSH list a b c\nRPUSH taken a c a\nZADD set 0.1 a 2 b inf c\nXADD stream 1 f a\nXADD stream 2 f b");
        let before = producer.call(STATE);
        let pops = [
            "BLPOP list 0",
            "BRPOP list 0",
            "BLMPOP 0 1 list LEFT COUNT 2",
            "BLMPOP 0 1 list RIGHT COUNT 9",
            "BLMOVE list taken LEFT RIGHT 0",
            "BRPOPLPUSH list taken 0",
            "BRPOPLPUSH list list 0",
            "BZPOPMIN set 0",
            "BZMPOP 0 1 set MAX COUNT 2",
            READ,
        ];
        for pop in pops {
            drop(take_unheard(cluster, &node, pop));
            assert_ne!(producer.call(STATE), before, "{pop}");
            cluster.reconnect(&node);
            time::sleep(SECOND);
            assert_eq!(producer.call(STATE), before, "{pop}");
        }
        assert_eq!(producer.call(READ).texts().join(" "), "stream 1-0 f a 2-0 f b");
        assert_eq!(node.metric("kv_undelivered_replies_total"), pops.len() as f64);
        assert_eq!(node.metric("kv_give_back_failures_total"), 0.0);
    });
}

#[test]
fn a_key_that_is_given_back_has_its_deadline() {
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut producer = cluster.leader(0).connect();
        let rotation = ("BRPOPLPUSH i i 0", "RPUSH i job");
        for (pop, push) in KINDS[..8].iter().copied().chain([rotation]) {
            let key = push.split(' ').nth(1).unwrap();
            producer.call(&format!("{push}\nEXPIRE {key} 600"));
            let deadline = producer.call(&format!("PEXPIRETIME {key}"));
            drop(take_unheard(cluster, &node, pop));
            cluster.reconnect(&node);
            time::sleep(SECOND);
            assert_eq!(producer.call(&format!("PEXPIRETIME {key}")), deadline, "{pop}");
        }
        assert_eq!(node.metric("kv_undelivered_replies_total"), 9.0);
    });
}

#[test]
fn an_element_that_is_given_back_shares_the_fate_of_its_key() {
    // The key, what happens while its first element is away, and its elements and TTL in the end.
    const CASES: [(&str, &str, &str, i64); 8] = [
        ("RPUSH k a\nPEXPIRE k 400", "PING", "", -2),
        ("RPUSH k a b\nPEXPIRE k 400", "PING", "", -2),
        ("RPUSH k a\nPEXPIRE k 400", "RPUSH k new", "new", -1),
        ("RPUSH k a b\nPEXPIRE k 400", "PERSIST k", "a b", -1),
        ("RPUSH k a b", "EXPIREAT k 40000000000", "a b", 40_000_000_000),
        ("RPUSH k a b\nEXPIREAT k 40000000000", "LPOP k", "a", 40_000_000_000),
        ("RPUSH k a", "FLUSHDB", "", -2),
        ("RPUSH k a b", "FLUSHDB\nRPUSH k new", "new", -1),
    ];
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut producer = cluster.leader(0).connect();
        for (key, meanwhile, elements, deadline) in CASES {
            producer.call(&format!("DEL k\n{key}"));
            drop(take_unheard(cluster, &node, "BLPOP k 0"));
            producer.call(meanwhile);
            time::sleep(4 * MOMENT);
            cluster.reconnect(&node);
            time::sleep(2 * SECOND);
            assert_eq!(producer.call("LRANGE k 0 -1").texts().join(" "), elements, "{key}, {meanwhile}");
            assert_eq!(producer.call("EXPIRETIME k"), Value::Integer(deadline), "{key}, {meanwhile}");
        }
        assert_eq!(node.metric("kv_undelivered_replies_total"), CASES.len() as f64);
    });
}

#[test]
fn a_reply_that_its_client_does_not_read_is_given_back() {
    scenario(Layout::default(), |cluster| {
        let node = cluster.leader(0);
        let mut producer = node.connect();
        producer.call(&format!("RPUSH jobs {}", "x".repeat(100_000)));
        network::set_buffer_bytes(4096);
        for first in ["PING", "CLIENT TRACKING ON"] {
            let worker = send(&node, &format!("{first}\nBLPOP jobs 0"));
            time::sleep(SECOND);
            assert_eq!(producer.call("LLEN jobs").number(), 0);
            drop(worker);
            time::sleep(SECOND);
            assert_eq!(producer.call("LLEN jobs").number(), 1, "{first}");
        }
    });
}

#[test]
fn an_element_is_given_back_to_the_shard_that_has_its_slot_by_then() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let node = cluster.followers(1).remove(0);
        let mut producer = cluster.leader(0).connect();
        producer.call("RPUSH jobs job");
        drop(take_unheard(cluster, &node, "BLPOP jobs 0"));
        let mut worker = block(&cluster.followers(0)[0], "BLPOP jobs 0");
        within(SETTLE_TIME, || cluster.move_slot("jobs", 1));
        cluster.await_moves();
        cluster.reconnect(&node);
        assert_job(&mut worker, 10 * SECOND);
        await_idle(cluster);
        assert_eq!(producer.call("LLEN jobs").number(), 0);
    });
}

#[test]
fn a_client_gets_its_element_once_after_a_partition_with_a_failover_and_a_snapshot() {
    let settings = "snapshot_log_bytes=64KiB trailing_entries=0".to_owned();
    scenario(Layout { settings, ..Layout::default() }, |cluster| {
        let leader = cluster.leader(0);
        let node = cluster.followers(0).remove(0);
        leader.connect().call("RPUSH jobs job second");
        let mut untouched = block(&node, "BLPOP untouched 0");
        let mut offered = block(&node, "BLPOP offered 2");
        let mut served = take_unheard(cluster, &node, "BLPOP jobs 2");
        leader.crash();
        cluster.boot(&leader);
        let mut producer = cluster.leader(0).connect();
        producer.call("RPUSH offered job");
        for _ in 0..20 {
            producer.call(&format!("SET filler {}", "x".repeat(30_000)));
            time::sleep(SECOND);
        }
        cluster.reconnect(&node);
        assert_job(&mut served, 10 * SECOND);
        assert_job(&mut offered, 10 * SECOND);
        cluster.await_health();
        assert!(trace::count("installed a snapshot") > 0);
        producer.call("RPUSH untouched job");
        assert_job(&mut untouched, SECOND);
        await_idle(cluster);
        assert_eq!(producer.call("LRANGE jobs 0 -1").texts(), ["second"]);
    });
}

#[test]
fn the_clients_of_a_removed_node_get_their_jobs() {
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut producer = cluster.leader(0).connect();
        producer.call(CREATE_GROUP);
        let workers = KINDS.map(|(pop, push)| (block(&node, pop), push));
        cluster.change_member(MemberChange::Remove, &node);
        time::sleep(15 * SECOND);
        for (mut worker, push) in workers {
            producer.call(push);
            assert_job(&mut worker, SECOND);
        }
    });
}

#[test]
fn a_push_serves_a_client_of_its_node_at_once_and_no_later_client_overtakes_one_elsewhere() {
    scenario(Layout::default(), |cluster| {
        for node in cluster.members(0) {
            let mut worker = block(&node, "BLPOP jobs 0");
            assert_eq!(node.connect().call("RPUSH jobs job\nDEL jobs").number(), 0);
            assert_job(&mut worker, MOMENT);
        }
        let far = cluster.followers(0).remove(0);
        let mut first = block(&far, "BLPOP jobs 0");
        cluster.set_latency(&far, &(MOMENT / 2..=MOMENT / 2));
        assert_eq!(cluster.leader(0).connect().call("RPUSH jobs job\nBLPOP jobs 1"), Value::Null);
        assert_job(&mut first, MOMENT);
    });
}

#[test]
fn a_job_executes_no_command_of_the_clients_that_go_on_waiting() {
    const IN_VAIN: &str = "a blocking command finds nothing";
    scenario(Layout::default(), |cluster| {
        let node = cluster.followers(0).remove(0);
        let mut producer = cluster.leader(0).connect();
        producer.call(CREATE_GROUP);
        let mut first = KINDS.map(|(pop, _)| block(&node, pop));
        let _idle = KINDS.map(|(pop, _)| [(); 10].map(|()| send(&node, pop)));
        let _ahead = block(&node, "XREAD BLOCK 0 STREAMS stream 99999999999999");
        assert_eq!(trace::count(IN_VAIN), 100);
        producer.call(&KINDS.map(|(_, push)| push).join("\n"));
        first.iter_mut().for_each(|worker| assert_job(worker, MOMENT));
        time::sleep(5 * SECOND);
        assert_eq!(trace::count(IN_VAIN), 100);
    });
}

#[test]
fn a_reader_that_no_leader_knows_gets_a_new_entry_or_an_error_for_it() {
    const ADD: &str = "XADD stream * name job";
    for (before, meanwhile, may_be_lost) in [
        (ADD, ADD.to_owned(), false),
        (ADD, "XADD stream MAXLEN 1 * name job".to_owned(), false),
        // The state does not show how often the stream was replaced.
        ("PING", ADD.to_owned(), true),
        ("PING", format!("{ADD}\nMULTI\nDEL stream\n{ADD}\nEXEC"), true),
        (ADD, format!("DEL stream\n{ADD}"), true),
        (ADD, format!("{ADD}\nMULTI\nDEL stream\n{ADD}\nEXEC"), true),
        ("PING", format!("{ADD}\nDEL stream"), true),
        ("PING", format!("{ADD}\nDEL stream\n{ADD}"), true),
        ("PING", format!("{ADD}\nFLUSHALL\n{ADD}"), true),
        (ADD, format!("{ADD}\nXTRIM stream MAXLEN 0"), true),
        (ADD, format!("{ADD}\nXADD stream MAXLEN 1 * name later"), true),
    ] {
        scenario(Layout::default(), |cluster| {
            cluster.await_health();
            let node = cluster.followers(0).remove(0);
            let mut producer = cluster.leader(0).connect();
            producer.call(before);
            let mut reader = block(&node, "XREAD BLOCK 0 STREAMS stream $");
            cluster.isolate(&node);
            within(SETTLE_TIME, || {
                (producer.machine.metric("kv_leader_waiters") == 0.0)
                    .then_some(())
                    .ok_or("a waiter".to_owned())
            });
            producer.call(&meanwhile);
            cluster.reconnect(&node);
            if may_be_lost {
                assert_eq!(reader.reply().error_code(), Some("UNBLOCKED"), "{meanwhile}");
            } else {
                assert_job(&mut reader, 30 * SECOND);
            }
        });
    }
}

#[test]
fn a_reader_ends_with_a_move_and_keeps_waiting_through_a_failover() {
    const READ: &str = "XREAD BLOCK 0 STREAMS {s}old {s}new $ $";
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        let node = cluster.followers(0).remove(0);
        node.connect().call("XADD {s}old * name earlier");
        let mut reader = block(&node, READ);
        cluster.move_slot("{s}", 1).unwrap();
        cluster.await_moves();
        assert_eq!(reader.reply().error_code(), Some("UNBLOCKED"));
        reader.send(READ);
        assert_eq!(reader.receive(SECOND), Err(Silence::TimedOut));
        cluster.leader(1).kill();
        assert_eq!(reader.receive(10 * SECOND), Err(Silence::TimedOut));
        node.connect().call("XADD {s}new * name job");
        assert_job(&mut reader, 5 * SECOND);
    });
}

#[test]
fn readers_get_an_entry_that_is_removed_at_once_and_the_end_of_their_stream() {
    scenario(Layout::default(), |cluster| {
        let mut producer = cluster.leader(0).connect();
        let block_all = |command| cluster.members(0).iter().map(|it| block(it, command)).collect::<Vec<_>>();
        for removal in ["DEL stream", "XTRIM stream MAXLEN 0", "RENAME stream other"] {
            let mut readers = block_all("XREAD BLOCK 0 STREAMS none stream $ $");
            producer.call(&format!("XADD stream * name job\n{removal}"));
            readers.iter_mut().for_each(|reader| assert_job(reader, MOMENT));
        }
        producer.call(CREATE_GROUP);
        let consumers = block_all("XREADGROUP GROUP group consumer BLOCK 0 STREAMS stream >");
        producer.call("PEXPIRE stream 500");
        for mut consumer in consumers {
            assert_eq!(consumer.receive(SECOND).unwrap().error_code(), Some("NOGROUP"));
        }
    });
}

#[test]
fn a_client_of_another_node_gets_an_element_that_is_discarded_at_once() {
    scenario(Layout::default(), |cluster| {
        let mut producer = cluster.leader(0).connect();
        let follower = &cluster.followers(0)[0];
        let [list, .., group] = KINDS;
        let others = [
            (list, "LTRIM a 1 0"),
            (list, "MULTI\nDEL a\nEXEC"),
            (group, "DEL stream"),
            (group, "RENAME stream other"),
            (group, "XADD stream MAXLEN 1 * name next"),
        ];
        for ((pop, push), removal) in KINDS.map(|kind| (kind, "FLUSHALL")).into_iter().chain(others) {
            producer.call(CREATE_GROUP);
            let mut worker = block(follower, pop);
            producer.call(&format!("{push}\n{removal}"));
            assert_job(&mut worker, MOMENT);
        }
        await_idle(cluster);
    });
}

#[test]
fn a_kept_reply_evicts_no_key() {
    scenario(Layout::default(), |cluster| {
        let mut client = cluster.leader(0).connect();
        client.call(&format!("CONFIG SET maxmemory 30kb maxmemory-policy allkeys-random\n{CREATE_GROUP}"));
        client.call(&format!("XADD stream * job {}", "x".repeat(20_000)));
        client.send("XREADGROUP GROUP group consumer BLOCK 0 STREAMS stream >");
        assert_job(&mut client, MOMENT);
        assert_eq!(client.call("SET key value\nDBSIZE"), Value::Integer(2));
    });
}

/// The log of shard 0 is the longer one, so its index would skip the events of shard 1.
#[test]
fn a_node_that_does_not_know_its_shard_yet_wakes_a_client_of_another() {
    scenario(Layout { shards: 2, ..Layout::default() }, |cluster| {
        cluster.move_slot("jobs", 1).unwrap();
        cluster.await_moves();
        let mut producer = cluster.leader(0).connect();
        for _ in 0..50 {
            producer.call("INCR counter");
        }
        let machine = &cluster.followers(0)[0];
        machine.kill();
        machine.replace_disk();
        machine.disk().set_sync_latency(5 * MOMENT, 5 * MOMENT);
        cluster.boot(machine);
        within(SETTLE_TIME, || machine.status().and_then(|it| it.leader_id).ok_or("no leader".to_owned()));
        let mut reader = block(machine, "XREAD BLOCK 0 STREAMS jobs 0");
        assert_eq!(machine.status().unwrap().applied_index, 0);
        machine.repair_disk();
        cluster.await_health();
        time::sleep(SECOND);
        producer.call("XADD jobs * name job");
        assert_job(&mut reader, SECOND);
    });
}
