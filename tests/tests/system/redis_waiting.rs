//! Clients that wait at the nodes of a cluster: blocked ones, subscribers and caches. And eviction.

use std::collections::BTreeSet;

use moon_testkit::resp::{Client, Reply};
use moon_testkit::wait::wait_until;
use moon_tests::cluster::{Cluster, Options, TIMEOUT};

/// Returns a reply as words.
pub(crate) fn text(reply: &Reply) -> String {
    match reply {
        Reply::Array(parts) => parts.iter().map(text).collect::<Vec<_>>().join(" "),
        Reply::Integer(number) => number.to_string(),
        Reply::Error(error) => error.clone(),
        other => other.text().unwrap_or_else(|| "nil".to_owned()),
    }
}

pub(crate) fn call(client: &mut Client, command: &str) -> String {
    text(&client.call(&command.split(' ').collect::<Vec<_>>()).unwrap())
}

pub(crate) fn next(client: &mut Client) -> String {
    text(&client.receive().unwrap())
}

/// Returns a client that has sent a blocking command, once the leader knows of it.
fn blocked(cluster: &Cluster, node: usize, command: &str) -> Client {
    let mut other = cluster.client(node);
    let mut count = || {
        let information = call(&mut other, "INFO clients");
        information.lines().find(|line| line.starts_with("blocked_clients:")).unwrap().to_owned()
    };
    let (before, mut client) = (count(), Client::new(cluster.addresses(node).resp, TIMEOUT));
    client.send(&command.split(' ').collect::<Vec<_>>()).unwrap();
    wait_until("a blocked client", TIMEOUT, || count() != before);
    client
}

#[test]
fn blocked_clients_wait_through_a_failover_and_no_element_is_lost_or_doubled() {
    const WAITING: usize = 40;

    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let survivor = |number: usize| (leader + 1 + number % 2) % 3;
    let mut clients: Vec<_> =
        (0..WAITING).map(|at| blocked(&cluster, survivor(at), "BLPOP jobs 0")).collect();
    let mut writer = cluster.client(survivor(0));
    for job in 0..WAITING {
        // The leader ends with replies on their way.
        if job == WAITING / 2 {
            cluster.kill(leader);
        }
        let push = format!("ONCE pushed:{job} 600 RPUSH jobs {job}");
        wait_until("a push", TIMEOUT, || call(&mut writer, &push).parse::<u64>().is_ok());
    }
    let served: BTreeSet<String> = clients.iter_mut().map(next).collect();
    assert_eq!(served, (0..WAITING).map(|job| format!("jobs {job}")).collect());
    assert_eq!(call(&mut writer, "EXISTS jobs"), "0");
}

#[test]
fn subscribers_of_all_nodes_get_messages_in_one_order_also_after_a_failover() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let nodes = [(leader + 1) % 3, (leader + 2) % 3];
    let [mut by_name, mut by_pattern] = nodes.map(|node| cluster.client(node));
    assert_eq!(call(&mut by_name, "SUBSCRIBE news"), "subscribe news 1");
    assert_eq!(call(&mut by_pattern, "PSUBSCRIBE n*"), "psubscribe n* 1");
    assert!(call(&mut by_name, "GET key").starts_with("ERR Can't execute 'get'"));
    assert_eq!(call(&mut cluster.client(leader), "PUBSUB NUMSUB news"), "news 1");

    std::thread::scope(|scope| {
        for (node, mut client) in (0..3).map(|node| (node, cluster.client(node))) {
            scope.spawn(move || {
                (0..20)
                    .for_each(|at| assert_eq!(call(&mut client, &format!("PUBLISH news {node}.{at}")), "2"));
            });
        }
    });
    for _ in 0..60 {
        assert_eq!(format!("pmessage n*{}", &next(&mut by_name)["message".len()..]), next(&mut by_pattern));
    }

    cluster.kill(leader);
    let mut publisher = cluster.client(cluster.leader().unwrap_or(nodes[0]));
    wait_until("the counts", TIMEOUT, || call(&mut publisher, "PUBSUB NUMSUB news") == "news 1");
    call(&mut publisher, "PUBLISH news later");
    assert_eq!(next(&mut by_name), "message news later");
}

#[test]
fn writes_and_expiry_are_notified_and_invalidate_caches_at_other_nodes() {
    let mut cluster = Cluster::start(&Options::nodes(3));
    let leader = cluster.wait_for_leader();
    let mut writer = cluster.client(leader);
    let [mut events, mut invalidations, mut reader] = [(); 3].map(|()| cluster.client((leader + 1) % 3));
    assert_eq!(call(&mut writer, "CONFIG SET notify-keyspace-events KA"), "OK");
    call(&mut events, "SUBSCRIBE __keyspace@0__:key");
    let id = call(&mut invalidations, "CLIENT ID");
    call(&mut invalidations, "SUBSCRIBE __redis__:invalidate");
    assert_eq!(call(&mut reader, &format!("CLIENT TRACKING ON REDIRECT {id}")), "OK");
    assert_eq!(call(&mut reader, "HGET key field"), "nil");

    for command in ["HSET key field 1 other 2", "HPEXPIRE key 50 FIELDS 1 field"] {
        call(&mut writer, command);
    }
    assert_eq!(next(&mut invalidations), "message __redis__:invalidate key");
    for event in ["hset", "hexpire", "hexpired"] {
        assert_eq!(next(&mut events), format!("message __keyspace@0__:key {event}"));
    }
    assert_eq!(call(&mut reader, "HGETALL key"), "other 2");
    call(&mut writer, "PEXPIRE key 50");
    assert_eq!(next(&mut invalidations), "message __redis__:invalidate key");
    for event in ["expire", "expired"] {
        assert_eq!(next(&mut events), format!("message __keyspace@0__:key {event}"));
    }
}

#[test]
fn all_nodes_evict_the_same_keys_and_only_by_a_policy() {
    let mut cluster = Cluster::start(&Options::nodes(3).set("max_memory", "2MiB"));
    let follower = (cluster.wait_for_leader() + 1) % 3;
    let mut client = cluster.client(follower);
    call(&mut client, "FLUSHALL");
    let value = "x".repeat(20_000);
    let push = |client: &mut Client, key: usize| call(client, &format!("RPUSH list{key} {value}"));
    let full = (0..1000).find(|key| push(&mut client, *key).starts_with("OOM")).unwrap();
    assert_eq!(call(&mut client, "DBSIZE"), full.to_string());

    call(&mut client, "CONFIG SET maxmemory-policy volatile-lru");
    assert!(push(&mut client, full).starts_with("OOM"), "no key has a deadline");
    call(&mut client, "CONFIG SET maxmemory-policy allkeys-lru");
    (full..3 * full).for_each(|key| assert_eq!(push(&mut client, key), "1"));
    let keys: usize = call(&mut client, "DBSIZE").parse().unwrap();
    assert!((full / 2..=full + 1).contains(&keys), "{keys} keys are left of {full} that fit");
    cluster.wait_for_agreement();
}

#[test]
fn a_blocked_client_that_loses_the_right_to_its_key_takes_no_element() {
    let cluster = Cluster::start(&Options::nodes(1));
    let (mut operator, mut client) = (cluster.client(0), cluster.client(0));
    call(&mut operator, "ACL SETUSER app on >secret ~jobs +@all");
    call(&mut client, "AUTH app secret");
    client.send(&["BLPOP", "jobs", "0"]).unwrap();
    let has = |count| call(&mut cluster.client(0), "INFO").contains(&format!("blocked_clients:{count}"));
    wait_until("a blocked client", TIMEOUT, || has(1));
    call(&mut operator, "ACL SETUSER app resetkeys");
    assert!(!call(&mut operator, "CLIENT LIST").contains("user=app"));
    assert!(client.receive().is_err());
    wait_until("the end of the wait", TIMEOUT, || has(0));
    call(&mut operator, "RPUSH jobs job");
    assert_eq!(call(&mut operator, "LLEN jobs"), "1");
}

#[test]
fn a_client_with_noloop_is_notified_only_of_the_writes_of_others() {
    let cluster = Cluster::start(&Options::nodes(3));
    for node in 0..3 {
        let [mut own, mut other, mut invalidations] = [(); 3].map(|()| cluster.client(node));
        let id = call(&mut invalidations, "CLIENT ID");
        call(&mut invalidations, "SUBSCRIBE __redis__:invalidate");
        assert_eq!(call(&mut own, &format!("CLIENT TRACKING ON REDIRECT {id} NOLOOP")), "OK");
        for command in ["MGET a b", "SET a own", "GET a"] {
            call(&mut own, command);
        }
        for key in ["b", "a"] {
            call(&mut other, &format!("SET {key} other"));
            assert_eq!(next(&mut invalidations), format!("message __redis__:invalidate {key}"));
        }
    }
}

#[test]
fn commands_of_transactions_and_scripts_and_blocking_ones_are_in_the_statistics() {
    let cluster = Cluster::start(&Options::nodes(1));
    let mut client = cluster.client(0);
    let commands = "CONFIG SET slowlog-log-slower-than 0; SET a b; CONFIG RESETSTAT; WATCH a; MULTI; INCR a; AUTH x; EXEC; \
                    EXEC; EVAL redis.pcall('lpop','a') 0; EVAL redis.call('lpop','a') 0; XGROUP DESTROY none g; \
                    CONFIG SET maxmemory 1; SET c d; CONFIG SET maxmemory 0; BLPOP list 0.01";
    for command in commands.split("; ") {
        call(&mut client, command);
    }
    assert!(call(&mut client, "SLOWLOG GET 1").contains("BLPOP list"));
    let info = call(&mut client, "INFO all");
    for (name, calls, rejected, failed) in [
        ("watch", 1, 0, 0),
        ("incr", 1, 0, 1),
        ("auth", 1, 0, 1),
        ("exec", 2, 0, 1),
        ("lpop", 2, 0, 2),
        ("xgroup|destroy", 1, 0, 1),
        ("set", 0, 1, 0),
        ("blpop", 1, 0, 0),
    ] {
        let (start, end) = (
            format!("cmdstat_{name}:calls={calls},"),
            format!("rejected_calls={rejected},failed_calls={failed}"),
        );
        assert!(info.lines().any(|line| line.starts_with(&start) && line.ends_with(&end)), "{name}: {info}");
    }
    assert!(info.contains("errorstat_WRONGTYPE:count=2\r"), "each error of a script counts once: {info}");
}

#[test]
fn info_has_the_chosen_percentiles_and_the_bytes_of_clients() {
    let cluster = Cluster::start(&Options::nodes(1));
    let mut client = cluster.client(0);
    for command in ["CONFIG SET latency-tracking-info-percentiles 99.5", "CONFIG RESETSTAT", "GET a"] {
        call(&mut client, command);
    }
    let stats = call(&mut client, "INFO stats");
    assert!(stats.contains("total_net_input_bytes:45\r\ntotal_net_output_bytes:10\r"), "{stats}");
    let refusal = call(&mut client, "CONFIG SET latency-tracking no latency-tracking-info-percentiles 101");
    assert!(refusal.contains("from 0 to 100"), "{refusal}");
    assert!(call(&mut client, "INFO latencystats").contains("latency_percentiles_usec_get:p99.5="));
    for command in ["CONFIG SET latency-tracking no", "SET a b"] {
        call(&mut client, command);
    }
    assert!(!call(&mut client, "LATENCY HISTOGRAM set").contains("calls"));
    assert!(call(&mut client, "INFO commandstats").contains("cmdstat_set:calls=1,"));
}

#[test]
fn latencies_are_counted_by_command_and_no_password_is_in_the_slow_log() {
    let cluster = Cluster::start(&Options::nodes(1));
    let mut client = cluster.client(0);
    for command in ["CONFIG SET slowlog-log-slower-than 0", "CONFIG RESETSTAT", "SET a b", "INCR a", "INCR"] {
        call(&mut client, command);
    }
    assert!(call(&mut client, "LATENCY HISTOGRAM set get").starts_with("set calls 1 histogram_usec "));
    assert!(call(&mut client, "INFO commandstats").contains("rejected_calls=1,failed_calls=1"));
    for command in
        ["AUTH secret", "HELLO 2 AUTH user secret", "ACL SETUSER user >secret", "CONFIG SET x secret"]
    {
        call(&mut client, command);
    }
    let log = call(&mut client, "SLOWLOG GET 4");
    assert!(log.matches("(redacted)").count() == 7 && !log.contains("secret"), "{log}");
}
