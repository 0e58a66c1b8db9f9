//! Disks whose syncs take as long as an election timeout, much longer, or for ever.

use crate::harness::{Node, id, voters};
use moon_testkit::random::Random;
use raft_core::core::{Config, Event, Restored, Role, Ticket};

/// As in `kvserver`: a tick is 10 ms, elections begin after 300 to 600 ms.
const ELECTION_TICKS: u32 = 30;
const SECOND: u32 = 100;

/// A disk that syncs one batch at a time; writes that arrive meanwhile share the next sync.
struct Disk {
    /// Ticks a sync takes, give or take a tenth. `None` is a disk that hangs.
    sync: Option<u32>,
    syncing: Option<(u32, Ticket)>,
    queued: Option<Ticket>,
}

/// Nodes with such disks, and a network that takes no time.
struct Cluster {
    nodes: Vec<(Node, Disk)>,
    now: u32,
    random: Random,
}

impl Cluster {
    /// Nodes from 1 on, with disks that take these times.
    fn new(syncs: &[u32], seed: u64) -> Cluster {
        let node = |(n, sync): (u64, &u32)| {
            let mut config = Config::new(id(n), voters(syncs.len() as u64));
            config.heartbeat_ticks = 5;
            config.election_ticks = ELECTION_TICKS;
            config.seed = seed * 100 + n;
            let disk = Disk { sync: Some(*sync), syncing: None, queued: None };
            (Node::new(config, Restored::default()), disk)
        };
        Cluster { nodes: (1..).zip(syncs).map(node).collect(), now: 0, random: Random::new(seed) }
    }

    fn tick(&mut self) {
        self.now += 1;
        for (node, _) in &mut self.nodes {
            node.step(Event::Tick);
        }
        for _ in 0..8 {
            self.work();
            let messages: Vec<_> = self.nodes.iter_mut().flat_map(|(node, _)| node.take_sent()).collect();
            for message in messages {
                let to = message.to.0 as usize - 1;
                self.nodes[to].0.step(Event::Message(message));
            }
        }
    }

    /// Disks and state machines.
    fn work(&mut self) {
        for (node, disk) in &mut self.nodes {
            if let Some((_, ticket)) = disk.syncing.take_if(|(due, _)| *due <= self.now) {
                node.step(Event::Persisted { ticket });
            }
            disk.queued = node.writes.drain(..).map(|write| write.ticket).next_back().or(disk.queued);
            if disk.syncing.is_none()
                && let Some(sync) = disk.sync
                && let Some(ticket) = disk.queued.take()
            {
                let late = self.random.next() as u32 % (sync / 5 + 1);
                disk.syncing = Some((self.now + sync - sync / 10 + late, ticket));
            }
            node.apply();
        }
    }

    /// The leader whose first entry is committed and applied.
    fn leader(&self) -> Option<u64> {
        let leads = |node: &Node| node.core.role() == Role::Leader && node.reported > 0;
        let leaders = self.nodes.iter().map(|(node, _)| node).filter(|node| leads(node));
        leaders.max_by_key(|node| node.core.term()).map(|node| node.core.status().id.0)
    }

    /// Ticks until there is a leader.
    fn elect(&mut self) -> u32 {
        let begin = self.now;
        while self.leader().is_none() {
            self.tick();
            assert!(self.now < begin + 60 * SECOND, "no leader after a minute");
        }
        self.now - begin
    }

    fn node(&mut self, n: u64) -> &mut Node {
        &mut self.nodes[n as usize - 1].0
    }
}

#[test]
fn a_leader_is_elected_however_long_a_sync_takes() {
    let cases: [&[u32]; 9] = [
        &[5, 5, 5],
        &[28, 28, 28],
        &[30, 30, 30],
        &[100, 100, 100],
        &[300, 300, 300],
        &[100, 100, 100, 100, 100],
        // One disk is fast, but a majority needs a slow one.
        &[1, 100, 100],
        &[1, 1, 100, 100, 100],
        &[1, 40, 100, 200, 400],
    ];
    for syncs in cases {
        let took: Vec<u32> = (0..12).map(|seed| Cluster::new(syncs, seed).elect()).collect();
        let slowest = *syncs.iter().max().expect("a cluster has nodes");
        let (longest, mean) = (took.iter().max().expect("some ran"), took.iter().sum::<u32>() / 12);
        println!("syncs {syncs:?}: {mean} ticks on average, {longest} at most");
        assert!(*longest < 10 * ELECTION_TICKS + 10 * slowest, "{syncs:?}: {took:?}");
    }
}

#[test]
fn a_leader_stays_while_its_disk_is_about_as_slow_as_the_others() {
    let cases: [&[u32]; 4] = [&[5, 5, 5], &[100, 100, 100], &[100, 120, 90], &[200, 200, 200, 200, 200]];
    for (syncs, seed) in cases.iter().flat_map(|syncs| (0..3).map(move |seed| (syncs, seed))) {
        let mut cluster = Cluster::new(syncs, seed);
        cluster.elect();
        let leader = cluster.leader().expect("just elected");
        let term = cluster.node(leader).core.term();
        for tag in 0..10 * u64::from(SECOND) {
            cluster.node(leader).propose(tag, "x");
            cluster.tick();
            let now = (cluster.leader(), cluster.node(leader).core.term());
            assert_eq!(now, (Some(leader), term), "{syncs:?}, seed {seed}");
        }
        assert!(cluster.node(leader).reported > 400, "{}", cluster.node(leader).reported);
    }
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_does_not_lead_again_before_the_disk_works() {
    for seed in 0..10 {
        let mut cluster = Cluster::new(&[1, 1, 1], seed);
        cluster.elect();
        let first = cluster.leader().expect("just elected");
        cluster.nodes[first as usize - 1].1.sync = None;
        let begin = cluster.now;
        while cluster.leader() == Some(first) {
            cluster.node(first).propose(0, "x");
            cluster.tick();
            assert!(cluster.now < begin + 2 * ELECTION_TICKS, "seed {seed}: it leads on");
        }
        cluster.elect();
        let second = cluster.leader().expect("just elected");
        let term = cluster.node(second).core.term();
        for _ in 0..10 * SECOND {
            cluster.tick();
        }
        assert_eq!((cluster.leader(), cluster.node(second).core.term()), (Some(second), term), "seed {seed}");
        // The other two can elect again without it.
        cluster.nodes[first as usize - 1].1.sync = Some(1);
        cluster.tick();
        cluster.tick();
        cluster.tick();
        let last = cluster.node(second).core.last();
        assert_eq!(cluster.node(first).core.last(), last);
    }
}
