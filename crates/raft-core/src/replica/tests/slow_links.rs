//! Leaders whose links are narrow, and leaders whose links fail while a data node is behind.

use super::half_broken::{BOUND, SECOND, limit, prefer, term};
use super::witness::{WITNESS, simulate_witness};
use super::*;

/// 1 Mbit/s.
const NARROW: u64 = 125_000;

fn narrow(cluster: &Cluster, nodes: &[usize], bytes_per_second: u64) {
    let new = nodes.iter().map(|node| (NodeId(*node as u64), (bytes_per_second, time::now()))).collect();
    cluster.net.rates.lock(|rates| *rates = new);
}

/// Lets `clients` write values of `bytes` at the leader for `span`. Returns the longest time
/// without a success.
fn load(cluster: &Cluster, clients: usize, bytes: usize, span: Duration) -> Duration {
    let (began, value) = (time::now(), Bytes::from(vec![1; bytes]));
    let successes = Arc::new(Spin::new(vec![began]));
    let client = |_| {
        let (net, value, successes) = (cluster.net.clone(), value.clone(), successes.clone());
        fiber_runtime::spawn(move || {
            while time::now() < began + span {
                let nodes = net.nodes.lock(|nodes| Vec::from_iter(nodes.values().cloned()));
                let leader = nodes.into_iter().find(|node| node.status().role == Role::Leader);
                if leader.is_some_and(|leader| leader.propose(vec![value.clone()], soon()).is_ok()) {
                    successes.lock(|successes| successes.push(time::now()));
                }
                time::sleep(SECOND / 2);
            }
        })
    };
    Vec::from_iter((0..clients).map(client)).into_iter().for_each(|client| client.join().unwrap());
    let mut moments = successes.lock(std::mem::take);
    moments.push(time::now());
    moments.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
}

fn links(cluster: &Cluster, node: usize) -> String {
    cluster.replica(node).failures().links.unwrap_or_default()
}

#[test]
fn a_leader_behind_a_narrow_link_gives_way_and_returns_only_after_the_repair() {
    // Writes wait for about a second, or for longer than their deadline.
    // The short appends of many clients go on arriving after the leader has stepped down.
    for (nodes, clients, bytes) in [(3, 4, 24_000), (3, 4, 200_000), (3, 100, 5000), (5, 4, 12_000)] {
        crate::testing::simulation(1).run(move || {
            let cluster = Cluster::with(1, nodes, nodes, plain);
            prefer(&cluster, 0);
            narrow(&cluster, &[0], NARROW);
            assert!(load(&cluster, clients, bytes, BOUND) < BOUND);
            let leads = |node| cluster.replica(node).status().role == Role::Leader;
            assert!((1..nodes).any(leads), "{nodes} nodes, {bytes} bytes");
            let before = term(&cluster);
            load(&cluster, 1, 8, 4 * BOUND);
            assert_eq!(term(&cluster), before);
            assert_eq!(links(&cluster, 0), "its links are slow, so this node does not lead");

            narrow(&cluster, &[], 0);
            cluster.wait("the preferred leader", |cluster| (cluster.leader() == 0).then_some(()));
            assert_eq!(links(&cluster, 0), "");
            cluster.end();
        });
    }
}

#[test]
fn a_leader_stays_and_names_its_links_if_those_of_the_others_are_as_narrow() {
    for (rate, bytes) in [(NARROW, 40_000), (NARROW, 70_000), (NARROW / 5, 8000)] {
        simulate(2, plain, move |cluster| {
            prefer(&cluster, 0);
            let before = term(&cluster);
            narrow(&cluster, &[0, 1, 2], rate);
            // Below 32 KiB a second for each link, a transport must report that bytes arrive.
            let net = cluster.net.clone();
            let report = move || {
                for reports in (0..).take_while(|_| net.rates.lock(|rates| !rates.is_empty())) {
                    net.progress.lock(|progress| progress.extend((0..3).map(|id| (NodeId(id), reports))));
                    time::sleep(SECOND / 2);
                }
            };
            if rate < NARROW {
                fiber_runtime::spawn(report).detach();
            }
            let leader = cluster.replica(0).clone();
            let observer = fiber_runtime::spawn(move || {
                time::sleep(2 * BOUND);
                leader.failures()
            });
            load(&cluster, 4, bytes, 3 * BOUND);
            assert_eq!(term(&cluster), before, "{rate} bytes a second, values of {bytes}");
            let failures = observer.join().unwrap();
            let failure = failures.links.unwrap_or_default();
            assert!(failure.starts_with("writes wait for the slow links to node "), "{bytes}: {failure}");
            assert!(!failures.slow_links.is_empty());
            narrow(&cluster, &[], 0);
            cluster.wait("the end of the failure", |cluster| links(cluster, 0).is_empty().then_some(()));
            cluster.end();
        });
    }
}

#[test]
fn a_leader_stays_behind_a_narrow_link_that_carries_its_writes_or_is_full_for_a_moment() {
    simulate(3, plain, |cluster| {
        prefer(&cluster, 0);
        let before = term(&cluster);
        narrow(&cluster, &[0], NARROW);
        for _ in 0..4 {
            load(&cluster, 1, 100_000, SECOND);
            load(&cluster, 2, 2000, 7 * SECOND);
        }
        assert_eq!((term(&cluster), links(&cluster, 0)), (before, String::new()));
        cluster.end();
    });
}

#[test]
fn a_transfer_lasts_while_its_target_catches_up_but_does_not_stop_writes_for_long() {
    for (values, succeeds) in [(10, true), (80, false)] {
        simulate(4, plain, move |cluster| {
            let leader = cluster.leader();
            cluster.propose(leader, &[1]).unwrap();
            narrow(&cluster, &[0, 1, 2], NARROW);
            for _ in 0..values {
                let value = vec![Bytes::from(vec![1; 10_000])];
                cluster.replica(leader).propose(value, time::now() + SECOND / 100).unwrap_err();
            }
            let (began, to) = (time::now(), NodeId((leader as u64 + 1) % 3));
            let result = cluster.replica(leader).transfer_to(to, began + BOUND);
            assert_eq!(result.is_ok(), succeeds, "{result:?}");
            assert!((SECOND..6 * SECOND).contains(&(time::now() - began)), "{:?}", time::now() - began);
            cluster.end();
        });
    }
}

/// Lets the data follower miss entries that the witness sends in 4 s, and starts it again.
fn fall_behind(cluster: &mut Cluster, leader: usize) {
    cluster.crash(1 - leader);
    for _ in 0..4 {
        cluster.replica(leader).propose(vec![Bytes::from(vec![1; NARROW as usize])], soon()).unwrap();
    }
    narrow(cluster, &[WITNESS], NARROW);
    cluster.start(1 - leader);
}

#[test]
fn a_leader_that_commits_nothing_gives_way_to_the_witness_which_waits_for_the_node_that_works() {
    type Harm = fn(&Cluster, usize);
    let harms: [Harm; 3] = [
        |cluster, node| limit(cluster, 1400, |from, _| from == node as u64),
        |cluster, node| limit(cluster, 1400, |from, to| from == node as u64 || to == node as u64),
        |cluster, node| {
            cluster.net.rates.lock(|rates| rates.insert(NodeId(node as u64), (4000, time::now())));
        },
    ];
    for (seed, harm) in (0..).zip(harms) {
        simulate_witness(seed, move |cluster, leader| {
            fall_behind(cluster, leader);
            harm(cluster, leader);
            let (began, led) = (time::now(), term(cluster));
            cluster.wait("the other data node to serve", |it| {
                let former = it.replica(leader).status();
                assert!(former.role != Role::Leader || former.term == led, "harm {seed}: it leads again");
                it.propose(1 - leader, &[1]).ok()
            });
            assert!(time::now() - began < BOUND + 4 * SECOND, "harm {seed}: {:?}", time::now() - began);
        });
    }
}

#[test]
fn a_witness_transfers_to_a_node_with_slow_links_if_the_other_data_node_is_down() {
    simulate_witness(5, |cluster, leader| {
        narrow(cluster, &[leader], NARROW);
        load(cluster, 4, 24_000, BOUND);
        assert_eq!(cluster.leader(), 1 - leader);
        cluster.crash(1 - leader);
        let began = time::now();
        cluster.wait("the slow node to serve", |it| it.propose(leader, &[1]).ok());
        assert!(time::now() - began < BOUND, "{:?}", time::now() - began);
    });
}

#[test]
fn a_witness_tries_the_next_data_node_if_one_does_not_take_over() {
    for deaf in [0, 1] {
        simulate_witness(6, move |cluster, leader| {
            cluster.net.deaf.lock(|it| *it = Some(NodeId(deaf as u64)));
            cluster.wait("the witness to lead", |it| {
                // It gets no votes while the others hear their leader.
                let leads = it.replica(WITNESS).status().role == Role::Leader;
                let cut = if leads { Vec::new() } else { vec![NodeId(leader as u64)] };
                it.net.cut.lock(|old| *old = cut);
                it.replica(1 - leader).decline_leadership(!leads);
                it.replica(WITNESS).campaign();
                leads.then_some(())
            });
            cluster.wait("the other data node to serve", |it| it.propose(1 - deaf, &[1]).ok());
        });
    }
}
