//! Greedy clients beside ordinary ones, at nodes with a small `memory_budget`.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::time;

use super::scenario;
use crate::client::{Client, Silence, Value};
use crate::cluster::Layout;
use crate::idle::check_idle;
use crate::machine::Machine;

const BUDGET: usize = 8 << 20;
const EVICTED: &str = "kv_budget_evicted_clients_total";

/// A follower, with an ordinary client and an ordinary subscriber.
struct Scene {
    node: Arc<Machine>,
    client: Client,
    subscriber: Client,
}

impl Scene {
    /// Checks that the ordinary clients are served at once, and that the node is within its budget.
    fn check(&mut self) {
        time::sleep(Duration::from_millis(20));
        let start = time::now();
        assert_eq!(self.client.call("PUBLISH news hello\nGET page").text().len(), 100_000);
        assert_eq!(self.subscriber.reply().texts(), ["message", "news", "hello"]);
        assert!(time::now() - start < Duration::from_millis(100));
        assert!(self.figure("used") <= BUDGET);
    }

    fn figure(&mut self, name: &str) -> usize {
        let stats = self.client.call("MEMORY STATS");
        stats.items().chunks(2).find(|pair| pair[0].text() == format!("budget.{name}")).unwrap()[1].number()
    }

    /// Has four clients `begin`, and then `grow` a part of the budget until one is disconnected.
    fn overfill(&mut self, part: &str, begin: &str, grow: impl Fn(&mut Client, usize)) -> [Client; 4] {
        let before = self.node.metric(EVICTED);
        let mut greedy = [(); 4].map(|()| self.node.connect());
        greedy.iter_mut().for_each(|client| assert_eq!(client.call(begin).error_code(), None));
        let mut most = 0;
        for round in 0.. {
            assert!(round < 30, "{part} grow without a limit");
            greedy.iter_mut().for_each(|client| grow(client, round));
            self.check();
            most = most.max(self.figure(part));
            if self.node.metric(EVICTED) > before {
                break;
            }
        }
        assert!(most > BUDGET / 4, "{part} had {most} bytes");
        greedy
    }
}

fn beside_ordinary_clients(body: impl Fn(&mut Scene) + Sync) {
    scenario(Layout { settings: format!("memory_budget={BUDGET}"), ..Layout::default() }, |cluster| {
        network::set_buffer_bytes(64 << 10);
        let node = cluster.followers(0).remove(0);
        let mut scene = Scene { client: node.connect(), subscriber: node.connect(), node };
        scene.client.call(&format!("SET page {}", "x".repeat(100_000)));
        scene.subscriber.call("SUBSCRIBE news");
        body(&mut scene);
        scene.check();
        drop(scene);
        check_idle(cluster);
    });
}

/// Sends a command with eight different names of 60 KB.
fn send_names(client: &mut Client, command: &str, round: usize) {
    let names =
        [0, 1, 2, 3, 4, 5, 6, 7].map(|it| format!("$60003\r\n{round:02}{it}{}\r\n", "x".repeat(60_000)));
    client.send_bytes(format!("*9\r\n${}\r\n{command}\r\n{}", command.len(), names.concat()).as_bytes());
}

#[test]
fn the_client_with_the_largest_unfinished_request_learns_why_it_is_disconnected() {
    beside_ordinary_clients(|scene| {
        let piece = vec![b'x'; 400_000];
        let mut greedy = scene.overfill("requests", "PING", |client, round| {
            client.send_bytes(if round == 0 { b"*2\r\n$4\r\nECHO\r\n$8000000\r\n" } else { &piece });
        });
        let ends = greedy.each_mut().map(|client| client.receive(Duration::ZERO));
        assert!(
            ends.iter().any(|end| matches!(end, Ok(Value::Error(text)) if text.contains("memory_budget"))),
            "{ends:?}"
        );
        assert!(ends.contains(&Err(Silence::TimedOut)), "all are disconnected");
    });
}

#[test]
fn what_sessions_keep_has_a_limit() {
    beside_ordinary_clients(|scene| {
        scene.overfill("transactions", "MULTI", |client, round| send_names(client, "MGET", round));
        scene.overfill("transactions", "PING", |client, round| send_names(client, "WATCH", round));
        scene.overfill("tracking", "PING", |client, round| {
            client.send(&format!("CLIENT TRACKING ON BCAST PREFIX {round:02}{}", "x".repeat(500_000)));
        });
        scene.overfill("subscribers", "PING", |client, round| {
            client.send(&format!(
                "SUBSCRIBE {}",
                Vec::from_iter((0..400).map(|it| format!("{round}.{it}"))).join(" ")
            ));
        });
    });
}

#[test]
fn what_waits_for_clients_that_do_not_read_has_a_limit() {
    beside_ordinary_clients(|scene| {
        let node = Arc::clone(&scene.node);
        let long = "x".repeat(100_000);
        scene.overfill("backlogs", "PING", |client, _| client.send(&format!("ECHO {long}\n").repeat(4)));
        scene.overfill("monitors", "MONITOR", |_, _| drop(node.connect().call(&format!("ECHO {long}"))));
        scene.overfill("subscribers", "SUBSCRIBE flood", |_, _| {
            node.connect().call(&format!("PUBLISH flood {long}{long}"));
        });
    });
}

#[test]
fn what_a_blocked_client_sends_meanwhile_counts() {
    beside_ordinary_clients(|scene| {
        let mut blocked = scene.node.connect();
        blocked.send("BLPOP nothing 0");
        scene.check();
        send_names(&mut blocked, "EXISTS", 0);
        scene.check();
        assert!(scene.figure("requests") > 450_000);
    });
}

#[test]
fn subscribers_share_a_long_message() {
    beside_ordinary_clients(|scene| {
        let mut readers = [(); 40].map(|()| scene.node.connect());
        readers.iter_mut().for_each(|reader| drop(reader.call("SUBSCRIBE long")));
        scene.client.call(&format!("PUBLISH long {}", "x".repeat(400_000)));
        readers.iter_mut().for_each(|reader| assert_eq!(reader.reply().texts()[2].len(), 400_000));
    });
}

#[test]
fn tracked_keys_beyond_their_share_are_invalidated() {
    beside_ordinary_clients(|scene| {
        let mut cache = scene.node.connect();
        cache.call("HELLO 3\nCLIENT TRACKING ON");
        (0..4).for_each(|round| send_names(&mut cache, "EXISTS", round));
        let received: Vec<_> = std::iter::from_fn(|| cache.receive(Duration::from_secs(1)).ok()).collect();
        let invalidated = received.iter().filter(|value| matches!(value, Value::Push(_))).count();
        assert_eq!(32 - invalidated, BUDGET / 8 / 60_000);
        assert!((BUDGET / 9..=BUDGET / 8).contains(&scene.figure("tracking")));
    });
}

#[test]
fn a_command_that_does_not_fit_is_refused_and_changes_nothing() {
    beside_ordinary_clients(|scene| {
        scene.client.call("SADD set a b");
        scene.client.call(&format!("SET short {}", "x".repeat(1000)));
        for commands in [
            format!("BITOP OR set {}", "short ".repeat(10_000)),
            "SRANDMEMBER set -10000000".to_owned(),
            format!("MGET {}", "page ".repeat(100)),
            format!("MULTI\nDEL set\n{}EXEC", "GET page\n".repeat(100)),
            "EVAL \"redis.call('del', 'set') return string.rep('x', 1e7)\" 0".to_owned(),
        ] {
            let reply = scene.client.call(&commands);
            assert!(matches!(&reply, Value::Error(text) if text.contains("memory_budget")), "{commands}");
            assert_eq!(scene.client.call("SCARD set").number(), 2);
        }
    });
}

#[test]
fn replies_that_fit_at_their_shards_are_refused_where_they_meet() {
    scenario(
        Layout {
            shards: 2,
            nodes: 1,
            settings: format!("memory_budget={BUDGET} split_requests=on"),
            ..Layout::default()
        },
        |cluster| {
            let mut client = cluster.leader(1).connect();
            let keys = Vec::from_iter((0..20).map(|it| format!("key{it} ")));
            keys.iter().for_each(|key| drop(client.call(&format!("SET {key}{}", "x".repeat(20_000)))));
            let reply = client.call(&format!("MGET {}", keys.concat().repeat(50)));
            assert!(matches!(&reply, Value::Error(text) if text.contains("memory_budget")));
            assert!(cluster.leader(1).metric("kv_budget_refused_commands_total") > 0.0);
            assert_eq!(client.call(&format!("MGET {}", keys.concat())).texts().len(), 20);
        },
    );
}

#[test]
fn a_consumer_far_behind_gets_all_entries_in_portions() {
    beside_ordinary_clients(|Scene { client, .. }| {
        client.call("XGROUP CREATE jobs g 0 MKSTREAM");
        client.call(&format!("XADD jobs 0-* f {}\n", "x".repeat(50_000)).repeat(100));
        for is_new in [true, false] {
            let mut count = 0;
            while count < 100 {
                let after = if is_new { ">".to_owned() } else { format!("0-{count}") };
                let reply = client.call(&format!("XREADGROUP GROUP g c BLOCK 0 STREAMS jobs {after}"));
                let entries = reply.items()[0].items()[1].items();
                assert_eq!(entries[0].texts()[0], format!("0-{}", count + 1));
                count += entries.len();
            }
        }
        assert_eq!(client.call("XPENDING jobs g").items()[0].number(), 100);
    });
}

#[test]
fn executed_commands_are_counted_although_their_client_leaves_before_large_replies() {
    const CLIENTS: usize = 5;
    scenario(Layout::default(), |cluster| {
        let node = &cluster.followers(0)[0];
        let mut observer = node.connect();
        observer.call("SETRANGE page 1100000 x");
        let before = node.metric("kv_request_duration_seconds_count");

        // A close with unread input resets the connection, so the first send of the node fails.
        // Commands that the node has not begun by then are never executed.
        for _ in 0..CLIENTS {
            let mut client = node.connect();
            client.send("PING");
            time::sleep(Duration::from_millis(100));
            client.send("INCR n\nGET page\nINCR n\nLLEN n\nGET page\nLLEN n\nMULTI\nINCR n\nEXEC");
        }
        time::sleep(Duration::from_secs(1));

        let timed = node.metric("kv_request_duration_seconds_count") - before;
        let statistics = observer.call("INFO commandstats errorstats");
        let calls = |name: &str| {
            let (_, rest) = statistics.text().split_once(&format!("cmdstat_{name}:calls=")).unwrap();
            rest.split(',').next().unwrap().parse::<usize>().unwrap()
        };
        let increments = observer.call("GET n").number();
        assert!(increments > CLIENTS, "no command after a large reply was executed");
        assert_eq!(calls("incr"), increments);
        assert_eq!(timed as usize, increments + calls("get") + calls("llen"));
        let errors = format!("errorstat_WRONGTYPE:count={}\r", calls("llen"));
        assert!(statistics.text().contains(&errors), "{statistics:?}");
    });
}
