//! The preferred leader half works, for as long as the test lasts. `--nocapture` shows the pauses.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::sim::network;
use fiber_runtime::sync::Spin;
use fiber_runtime::time;

use super::scenario;
use crate::client::Client;
use crate::cluster::{Cluster, Layout};
use crate::defects::{self, DIRECTIONS, Direction};
use crate::machine::Machine;
use crate::simulate::{concurrently, within};

const SECOND: Duration = Duration::from_secs(1);

/// The time within which a healthy majority serves.
const BOUND: Duration = Duration::from_secs(10);

/// Runs `body` with the leader, which has the highest priority, and another node.
fn with_preferred_leader(body: impl Fn(&Cluster, &Arc<Machine>, &Arc<Machine>) + Sync) {
    scenario(Layout { preferred: Some(0), ..Layout::default() }, |cluster| {
        await_first_node(cluster);
        cluster.await_health();
        let members = cluster.members(0);
        body(cluster, &members[0], &members[1]);
    });
}

fn await_first_node(cluster: &Cluster) {
    within(3 * BOUND, || (cluster.leader(0).id == 0).then_some(()).ok_or("another leads".to_owned()));
}

fn term(cluster: &Cluster) -> u64 {
    cluster.members(0).iter().map(|machine| machine.status().unwrap().term).max().unwrap()
}

/// Writes values of 2 kB at `machine` for `time`, and returns the longest time without a success.
fn longest_pause(machine: &Arc<Machine>, time: Duration) -> Duration {
    let request = format!("SET session {}", "x".repeat(2000));
    let (mut client, mut served) = (machine.connect(), time::now());
    let (end, mut longest) = (served + time, Duration::ZERO);
    while time::now() < end {
        let is_served = client.call(&request).error_code().is_none();
        longest = longest.max(time::now() - served);
        if is_served {
            served = time::now();
        }
        time::sleep(SECOND / 10);
    }
    longest
}

#[test]
fn a_leader_behind_a_wrong_mtu_gives_way_and_returns_only_after_the_repair() {
    for direction in DIRECTIONS {
        with_preferred_leader(|cluster, leader, other| {
            defects::pass_short_packets(cluster, leader, direction);
            let pause = longest_pause(other, 12 * SECOND);
            println!("short packets, {direction:?}: {pause:?}");
            assert!(pause < BOUND, "{direction:?}: {pause:?}");
            let before = term(cluster);
            assert!(longest_pause(other, 30 * SECOND) < SECOND);
            assert_eq!(term(cluster), before, "{direction:?}");
            assert_eq!(other.verdict().unwrap(), "degraded");
            assert!(leader.status().unwrap().note.contains("large messages do not pass"));

            cluster.reconnect(leader);
            await_first_node(cluster);
            cluster.await_health();
        });
    }
}

#[test]
fn short_writes_do_not_hide_a_wrong_mtu_when_a_trial_is_lost_with_its_connection() {
    for direction in DIRECTIONS {
        with_preferred_leader(|cluster, leader, other| {
            network::set_splits(true);
            defects::pass_short_packets(cluster, leader, direction);
            let end = time::now() + BOUND;
            // Each link is tried every 2 s, and fails after 3 s.
            time::sleep(5 * SECOND / 2);
            cluster.reset_connections(leader);
            let followers = &cluster.members(0)[1..];
            concurrently(followers.len(), |index| {
                let mut client = followers[index].connect();
                while time::now() < end {
                    client.call(&format!("SET short {}", "x".repeat(300)));
                    time::sleep(SECOND / 10);
                }
            });
            assert_ne!(cluster.leader(0).id, leader.id, "{direction:?}");
            assert!(longest_pause(other, BOUND) < SECOND, "{direction:?}");
        });
    }
}

#[test]
fn beside_a_witness_a_node_with_a_slow_disk_takes_over_from_a_leader_behind_a_wrong_mtu() {
    for direction in DIRECTIONS {
        scenario(Layout { preferred: Some(0), witness: Some(2), ..Layout::default() }, |cluster| {
            await_first_node(cluster);
            cluster.await_health();
            let members = cluster.members(0);
            members[0].disk().set_sync_latency(SECOND / 5, SECOND / 5);
            longest_pause(&members[1], 2 * BOUND);
            assert_eq!(cluster.leader(0).id, 1);

            defects::pass_short_packets(cluster, &members[1], direction);
            let pause = longest_pause(&members[0], 2 * BOUND);
            println!("short packets, {direction:?}, beside a slow disk: {pause:?}");
            assert!(pause < BOUND, "{direction:?}: {pause:?}");
            assert_eq!(cluster.leader(0).id, 0);
        });
    }
}

#[test]
fn a_follower_behind_a_wrong_mtu_causes_no_election_and_the_verdict_names_it() {
    for direction in DIRECTIONS {
        with_preferred_leader(|cluster, leader, other| {
            let before = term(cluster);
            defects::pass_short_packets(cluster, other, direction);
            assert!(longest_pause(leader, 20 * SECOND) < SECOND);
            assert_eq!(term(cluster), before);
            assert!(leader.status().unwrap().note.contains("to or from node 1"));
            assert_eq!(leader.verdict().unwrap(), "degraded");
        });
    }
}

#[test]
fn stalled_connections_of_the_leader_pause_writes_for_less_than_the_bound() {
    with_preferred_leader(|cluster, leader, other| {
        for connections in 1..=6 {
            (0..connections).for_each(|_| defects::stall_connections(cluster, leader));
            let pause = longest_pause(other, 12 * SECOND);
            println!("stalled connections: {pause:?}");
            assert!(pause < BOUND, "{pause:?}");
        }
    });
}

#[test]
fn heavy_loss_at_the_leader_pauses_writes_for_less_than_the_bound() {
    for percent in [10, 30, 60] {
        with_preferred_leader(|cluster, leader, other| {
            defects::lose_packets(cluster, leader, Direction::Both, percent);
            let pause = longest_pause(other, 40 * SECOND);
            println!("{percent} % loss: {pause:?}");
            assert!(pause < BOUND, "{percent} %: {pause:?}");
        });
    }
}

/// As [`longest_pause`] at `probed`, while 16 clients write values of 50 kB at `loaded`.
fn longest_pause_under_load(probed: &Arc<Machine>, loaded: &Arc<Machine>, time: Duration) -> Duration {
    let (end, longest) = (time::now() + time, Spin::default());
    let request = format!("PUBLISH page {}", "x".repeat(50_000));
    concurrently(17, |part| {
        if part == 0 {
            let pause = longest_pause(probed, time);
            return longest.lock(|longest| *longest = pause);
        }
        let mut client = loaded.connect();
        while time::now() < end {
            client.call(&request);
            time::sleep(4 * SECOND);
        }
    });
    longest.lock(|longest| *longest)
}

#[test]
fn a_leader_whose_lossy_or_narrow_links_keep_writes_waiting_gives_way() {
    type Harm = fn(&Cluster, &Machine);
    let harms: [(&str, Harm); 2] = [
        ("loss", |cluster, leader| defects::lose_long_packets(cluster, leader, Direction::Out, 30)),
        ("narrow", |cluster, leader| defects::narrow(cluster, leader, Direction::Out, 20_000)),
    ];
    for (name, harm) in harms {
        with_preferred_leader(|cluster, leader, other| {
            harm(cluster, leader);
            let pause = longest_pause_under_load(other, &cluster.members(0)[2], 12 * SECOND);
            println!("{name} under load: {pause:?}");
            assert!(pause < BOUND, "{name}: {pause:?}");
            assert_ne!(cluster.leader(0).id, leader.id, "{name}");
            let before = term(cluster);
            assert!(longest_pause(other, 2 * BOUND) < SECOND, "{name}");
            assert_eq!(term(cluster), before, "{name}");
            assert!(leader.status().unwrap().note.contains("so this node does not lead"), "{name}");
        });
    }
}

#[test]
fn a_leader_is_not_ready_while_it_transfers_over_its_narrow_links() {
    with_preferred_leader(|cluster, leader, other| {
        defects::narrow(cluster, leader, Direction::Out, 20_000);
        let end = time::now() + BOUND;
        concurrently(4, |part| {
            let is_transferring =
                || leader.readiness().is_err_and(|it| it.contains("transfers the leadership"));
            if part == 0 {
                return within(BOUND, || is_transferring().then_some(()).ok_or("it is ready".to_owned()));
            }
            let mut client = other.connect();
            while time::now() < end {
                let value = String::from_iter((0..500).map(|_| format!("{:016x}", fiber_runtime::random())));
                client.call(&format!("SET {part} {value}"));
                time::sleep(SECOND / 10);
            }
        });
        assert_ne!(cluster.leader(0).id, leader.id);
        assert_eq!(leader.readiness(), Ok(()));
    });
}

#[test]
fn a_data_node_that_is_behind_and_a_witness_take_over_from_a_leader_behind_a_wrong_mtu() {
    for direction in DIRECTIONS {
        scenario(Layout { witness: Some(2), ..Layout::default() }, |cluster| {
            let (leader, other) = (cluster.leader(0), cluster.followers(0).remove(0));
            other.kill();
            let mut client = leader.connect();
            for key in 0..10 {
                assert_eq!(client.call(&format!("SET {key} {}", "x".repeat(20_000))).text(), "OK");
            }
            // The catch-up takes 2 s.
            defects::narrow(cluster, &other, Direction::In, 100_000);
            cluster.boot(&other);
            time::sleep(SECOND / 2);
            defects::pass_short_packets(cluster, &leader, direction);
            let pause = longest_pause(&other, 14 * SECOND);
            println!("short packets, {direction:?}, beside a node that is behind: {pause:?}");
            assert!(pause < BOUND + 2 * SECOND, "{direction:?}: {pause:?}");
            assert_eq!(cluster.leader(0).id, other.id, "{direction:?}");
        });
    }
}

#[test]
fn a_leader_with_narrow_links_lets_the_witness_feed_a_data_node_that_is_behind() {
    let short_log = "snapshot_log_bytes=64KiB trailing_entries=0";
    // The links become narrow this long before the other node returns.
    for (settings, before) in [("", 0), ("", 20), (short_log, 0), (short_log, 20)] {
        let layout = Layout { witness: Some(2), settings: settings.to_owned(), ..Layout::default() };
        scenario(layout, |cluster| {
            let (leader, other) = (cluster.leader(0), cluster.followers(0).remove(0));
            cluster.isolate(&other);
            let mut client = leader.connect();
            for key in 0..20 {
                let value = String::from_iter((0..1500).map(|_| format!("{:016x}", fiber_runtime::random())));
                assert_eq!(client.call(&format!("SET {key} {value}")).text(), "OK");
                time::sleep(SECOND / 10);
            }
            time::sleep(SECOND);
            // The catch-up would take 48 s.
            defects::narrow(cluster, &leader, Direction::Out, 10_000);
            time::sleep(before * SECOND);
            cluster.reset_connections(&other);
            cluster.reconnect(&other);
            let began = time::now();
            within(BOUND, || (cluster.leader(0).id == other.id).then_some(()).ok_or("it waits".to_owned()));
            assert_eq!(other.connect().call("GET 19").text().len(), 24_000);
            let pause = time::now() - began;
            println!("narrow links for {before} s, beside a node that is behind: {pause:?}");
            assert!(pause < BOUND, "{settings}, {before} s: {pause:?}");
            assert!(longest_pause(&other, SECOND) < SECOND, "{settings}, {before} s");
        });
    }
}

/// The sound links carry 170 kB/s. They need 2 s for what the leader has sent, and its own 32 s.
#[test]
fn a_leader_with_narrow_links_is_judged_by_the_bytes_that_arrive() {
    for witness in [Some(2), None] {
        let latency = SECOND / 100..=SECOND / 70;
        scenario(Layout { witness, latency, ..Layout::default() }, |cluster| {
            cluster.await_health();
            let (leader, other) = (cluster.leader(0), cluster.followers(0).remove(0));
            network::set_buffer_bytes(4 << 10);
            cluster.members(0).iter().for_each(|node| cluster.reset_connections(node));
            longest_pause(&other, 3 * SECOND);
            defects::narrow(cluster, &leader, Direction::Out, 10_000);
            let value = String::from_iter((0..20_000).map(|_| format!("{:016x}", fiber_runtime::random())));
            let mut client = leader.connect();
            client.send(&format!("SET large {value}"));
            let pause = longest_pause(&other, 2 * BOUND);
            println!("narrow links with a long message, beside slow ones: {pause:?}");
            assert!(pause < BOUND, "{witness:?}: {pause:?}");
        });
    }
}

#[test]
fn a_value_that_takes_half_a_minute_on_all_links_causes_no_election() {
    with_preferred_leader(|cluster, leader, other| {
        let before = term(cluster);
        cluster.members(0).iter().for_each(|node| defects::narrow(cluster, node, Direction::Out, 20_000));
        let value = String::from_iter((0..40_000).map(|_| format!("{:016x}", fiber_runtime::random())));
        let (began, bytes) = (time::now(), value.len() as u64);
        let mut client = leader.connect();
        client.send(&format!("SET large {value}"));
        within(60 * SECOND, || {
            (other.status().unwrap().live_bytes > bytes).then_some(()).ok_or("it travels".to_owned())
        });
        assert!(time::now() - began > 30 * SECOND, "{:?}", time::now() - began);
        assert!(longest_pause(other, BOUND) < BOUND);
        assert_eq!(term(cluster), before);
    });
}

#[test]
fn a_follower_with_long_delays_does_not_keep_an_impaired_leader_in_office() {
    scenario(Layout { nodes: 5, ..Layout::default() }, |cluster| {
        cluster.await_health();
        let (leader, followers) = (cluster.leader(0), cluster.followers(0));
        cluster.set_latency(&followers[0], &(SECOND..=SECOND));
        assert!(longest_pause(&followers[1], 2 * BOUND) < SECOND);
        defects::pass_short_packets(cluster, &leader, Direction::Both);
        let pause = longest_pause(&followers[1], 3 * BOUND);
        println!("short packets, beside a delayed follower: {pause:?}");
        assert!(pause < BOUND, "{pause:?}");
    });
}

#[test]
fn a_write_that_is_lost_on_a_slow_link_is_given_up_soon_after_the_link_has_healed() {
    with_preferred_leader(|cluster, leader, other| {
        cluster.set_latency(other, &(SECOND / 5..=SECOND / 5));
        longest_pause(other, BOUND);
        let mut client = other.connect();
        network::cut(&other.host, &leader.host);
        client.send("INCR lost");
        time::sleep(SECOND / 20);
        cluster.reset_connections(other);
        cluster.set_latency(other, &cluster.layout.latency);
        cluster.reconnect(other);
        let began = time::now();
        assert_eq!(client.reply().error_code(), Some("UNKNOWN"));
        println!("lost write: {:?}", time::now() - began);
        assert!(time::now() - began < 3 * SECOND, "{:?}", time::now() - began);
    });
}

#[test]
fn a_leader_with_a_slow_disk_gives_way_for_good() {
    with_preferred_leader(|cluster, leader, other| {
        leader.disk().set_sync_latency(SECOND / 5, SECOND / 5);
        let began = time::now();
        while longest_pause(other, SECOND) > SECOND / 5 {
            assert!(time::now() - began < 3 * BOUND, "writes are still slow");
        }
        assert!(time::now() - began > BOUND, "the leader has given way after a moment");
        println!("slow disk: writes are fast after {:?}", time::now() - began - SECOND);
        let before = term(cluster);
        assert!(longest_pause(other, 40 * SECOND) < SECOND / 5);
        assert_eq!(term(cluster), before);
    });
}

#[test]
fn a_follower_whose_link_to_the_leader_passes_only_short_packets_is_not_ready_and_the_others_serve() {
    scenario(Layout::default(), |cluster| {
        let leader = cluster.leader(0);
        let followers = cluster.followers(0);
        network::limit_packets(&leader.host, &followers[0].host, 1400);
        for _ in 0..15 {
            for machine in [&leader, &followers[1]] {
                let reply = Client::connect(machine).unwrap().call(&format!("SET long {}", "x".repeat(2000)));
                assert_eq!(reply.error_code(), None);
            }
            time::sleep(Duration::from_secs(1));
        }
        assert!(followers[0].readiness().is_err());
        cluster.reconnect(&leader);
        cluster.await_health();
    });
}
