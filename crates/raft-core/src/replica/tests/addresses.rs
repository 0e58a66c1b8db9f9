//! Nodes that join or move while others are down. They run `RpcTransport` and `RaftService` on
//! simulated hosts, so each knows only the addresses that it was started with and has learnt.

use std::net::{Ipv4Addr, SocketAddr};

use fiber_rpc::intercept::{IncomingCall, Interceptor, Next};
use fiber_rpc::tls::Plaintext;
use fiber_rpc::{ChannelConfig, Code, Server, Status};
use fiber_runtime::sim::Host;
use moon_testkit::effort::few_or_all;

use super::*;
use crate::core::{Member, Membership};
use crate::sim::rng::Rng;
use crate::sim::seeds::for_each_seed;
use crate::wal::{Wal, WalConfig};

const PORT: u16 = 7000;
const FOUNDERS: u64 = 3;

/// Enough time to notice a dead connection, and to try all addresses of a peer.
pub(super) const SETTLING: Duration = Duration::from_secs(10);

/// What a process is started with.
#[derive(Clone)]
pub(super) struct Setup {
    id: u64,
    pub(super) host: Host,
    pub(super) disk: SimDisk,
    pub(super) peers: BTreeMap<NodeId, SocketAddr>,
    cluster: u64,
    name: &'static str,
    /// A cluster ID with which the log exists before the start. Release 0.6.0 has made it with 0.
    number: Option<u64>,
    /// Whether it listens on all interfaces.
    is_unspecified: bool,
}

pub(super) struct Node {
    pub(super) replica: Replica<Ledger>,
    transport: Arc<RpcTransport>,
}

/// Refuses the calls of one host, as a server does for a caller without credentials.
struct Guard(Host);

impl Interceptor for Guard {
    fn intercept(&self, call: &mut IncomingCall<'_>, next: Next<'_>) -> Result<Bytes, Status> {
        if call.context().peer().ip() == self.0.ip() {
            return Err(Status::not_executed(Code::Unauthenticated, "no credentials"));
        }
        next.run(call)
    }
}

pub(super) struct World {
    pub(super) setups: BTreeMap<u64, Setup>,
    pub(super) running: BTreeMap<u64, Node>,
    without_credentials: Host,
}

impl Setup {
    fn address(&self) -> SocketAddr {
        SocketAddr::new(self.host.ip(), PORT)
    }

    pub(super) fn config(&self) -> ReplicaConfig {
        let id = NodeId(self.id);
        let mut config = ReplicaConfig::new(id, vec![id], "/data");
        config.tick = Duration::from_millis(40);
        config.segment_bytes = 32 << 10;
        config.fill_bytes = 8 << 10;
        config.block_bytes = 512;
        config.snapshot_entries = 10;
        config.core.trailing_entries = 0;
        config
    }

    fn start(self, guard: Guard) -> Node {
        let host = self.host.clone();
        let run = move || {
            let founders = Vec::from_iter((0..FOUNDERS).map(NodeId));
            let mut origin = Origin::new(match self.id {
                ..FOUNDERS => Membership::of_voters(&founders),
                _ => Membership::default(),
            });
            self.name.clone_into(&mut origin.cluster);
            let config = self.config();
            let transport = Arc::new(RpcTransport::new(self.cluster, &self.peers, &ChannelConfig::lan()));
            let disk = Arc::new(self.disk.clone());
            if let Some(number) = self.number {
                origin.members.set_cluster(number);
                let wal = WalConfig { new_store_id: sim::random_u64(), ..config.wal() };
                Wal::open_or_begin(disk.clone(), "/data/wal", wal, origin.beginning()).unwrap();
            }
            let replica = Replica::start_from(origin, config, Ledger::default(), disk, transport.clone());
            let replica = replica.unwrap().with_forwarding();
            let ip = if self.is_unspecified { Ipv4Addr::UNSPECIFIED.into() } else { self.host.ip() };
            let server = Server::builder().service(RaftService::new(replica.clone(), self.cluster));
            server.interceptor(guard).plaintext(Plaintext::Anywhere).bind((ip, PORT).into()).unwrap().spawn();
            Node { replica, transport }
        };
        host.spawn(run).join().unwrap()
    }
}

impl World {
    /// Starts the founders, whose addresses are in no log.
    fn new() -> World {
        World::with_logs(None)
    }

    /// See [`Setup::number`].
    pub(super) fn with_logs(number: Option<u64>) -> World {
        let without_credentials = Host::new("stranger");
        let mut world = World { setups: BTreeMap::new(), running: BTreeMap::new(), without_credentials };
        (0..FOUNDERS).for_each(|id| world.set_up(id));
        for id in 0..FOUNDERS {
            world.setup(id).number = number;
            world.configure(id);
            world.start(id);
        }
        world.leader();
        world
    }

    fn set_up(&mut self, id: u64) {
        let (host, disk) = (Host::new("node"), SimDisk::new(id));
        let peers = BTreeMap::new();
        self.setups.insert(
            id,
            Setup { id, host, disk, peers, cluster: 7, name: "a", number: None, is_unspecified: false },
        );
    }

    pub(super) fn setup(&mut self, id: u64) -> &mut Setup {
        self.setups.get_mut(&id).unwrap()
    }

    /// Writes the present addresses into the configuration of one node.
    fn configure(&mut self, id: u64) {
        let others = self.setups.values().filter(|setup| setup.id != id);
        self.setup(id).peers = others.map(|setup| (NodeId(setup.id), setup.address())).collect();
    }

    fn run(&self, setup: Setup) -> Node {
        setup.start(Guard(self.without_credentials.clone()))
    }

    pub(super) fn start(&mut self, id: u64) {
        let node = self.run(self.setups[&id].clone());
        self.running.insert(id, node);
    }

    pub(super) fn crash(&mut self, id: u64) {
        let setup = self.setup(id);
        setup.disk = setup.disk.crash();
        setup.host.crash();
        self.running.remove(&id);
    }

    /// Restarts a node on a new host. Only its own configuration changes.
    fn move_node(&mut self, id: u64) {
        self.crash(id);
        self.setup(id).host = Host::new("node");
        self.configure(id);
        self.start(id);
    }

    fn wait<T>(&self, what: &str, mut state: impl FnMut() -> Option<T>) -> T {
        let deadline = time::now() + 3 * SETTLING;
        loop {
            if let Some(reached) = state() {
                return reached;
            }
            let status = || self.running.values().map(|node| node.replica.status()).collect::<Vec<_>>();
            assert!(time::now() < deadline, "never reached: {what}\n{:#?}", status());
            time::sleep(Duration::from_millis(100));
        }
    }

    /// Returns a leader that has just committed a command.
    pub(super) fn leader(&self) -> &Replica<Ledger> {
        self.wait("a leader", || {
            let mut leaders = self.replicas().filter(|replica| replica.standing().0 == Role::Leader);
            leaders.find(|leader| leader.propose(vec![command(0)], soon()).is_ok())
        })
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &Replica<Ledger>> {
        self.running.values().map(|node| &node.replica)
    }

    pub(super) fn change(&self, edit: impl Fn(&mut Membership) + Clone + Send + 'static) {
        self.wait("a change of the members", || self.leader().change_members(edit.clone(), soon()).ok());
    }

    /// Records the present address of a node, which need not be a member yet.
    pub(super) fn record(&self, id: u64, promote: bool) {
        let address = self.setups[&id].address().to_string();
        self.change(move |members| {
            let mut member = members.get(NodeId(id)).cloned().unwrap_or_else(|| Member::new(NodeId(id)));
            member.addresses = vec![address.clone()];
            member.promote = promote && !member.votes();
            members.set(member);
        });
    }

    pub(super) fn add(&mut self, id: u64, votes: bool) {
        self.set_up(id);
        self.configure(id);
        self.start(id);
        self.record(id, votes);
        let has_standing = |member: &Member| member.votes() == votes;
        self.wait("a promotion", || {
            self.leader().members().get(NodeId(id)).is_some_and(has_standing).then_some(())
        });
    }

    fn replace(&mut self, old: u64, new: u64) {
        self.add(new, true);
        self.change(move |members| members.remove(NodeId(old)));
        self.crash(old);
        self.setups.remove(&old);
    }

    pub(super) fn elect(&self, id: u64) {
        self.wait("a transfer", || self.leader().transfer_to(NodeId(id), soon()).ok());
    }

    /// Waits until each running node has forwarded a command, and has got a read point.
    pub(super) fn assert_all_serve(&self) {
        for replica in self.replicas() {
            self.wait(&format!("node {} to serve", replica.id()), || {
                let index = replica.propose(vec![command(1)], soon()).ok()?[0];
                replica.read_point(soon()).ok().filter(|point| point.index >= index)
            });
        }
    }

    /// Returns the addresses at which node `from` looks for node `to`.
    fn target(&self, from: u64, to: u64) -> Option<String> {
        Some(self.running[&from].transport.channel(NodeId(to))?.target().to_string())
    }
}

pub(super) fn in_world(body: impl FnOnce(World) + Send + 'static) {
    crate::testing::simulation(1).run(move || body(World::new()));
}

/// Replaces the founders 0 and 1 by the nodes 3 and 4. Node 2 is down and knows nothing of node 4.
fn replace_behind_the_back_of_node_2(world: &mut World) {
    world.replace(0, 3);
    world.assert_all_serve();
    world.crash(2);
    world.replace(1, 4);
    world.elect(4);
}

#[test]
fn a_node_follows_a_leader_that_has_joined_while_it_was_down() {
    in_world(|mut world| {
        replace_behind_the_back_of_node_2(&mut world);
        for _ in 0..50 {
            world.leader();
        }
        world.start(2);
        world.assert_all_serve();
        assert_eq!(world.leader().id(), NodeId(4));
        assert!(world.running[&2].replica.status().counters.snapshots_installed > 0);
    });
}

#[test]
fn a_node_votes_for_a_candidate_that_has_joined_while_it_was_down() {
    in_world(|mut world| {
        replace_behind_the_back_of_node_2(&mut world);
        world.crash(3);
        world.crash(4);
        world.setup(4).is_unspecified = true;
        world.move_node(4);
        world.start(2);
        world.assert_all_serve();
    });
}

#[test]
fn a_learner_that_has_moved_is_found_although_it_sends_no_message() {
    in_world(|mut world| {
        world.add(3, false);
        world.move_node(3);
        world.assert_all_serve();
    });
}

#[test]
fn nodes_that_have_exchanged_their_addresses_are_found() {
    in_world(|mut world| {
        world.crash(1);
        world.crash(2);
        let first = world.setups[&1].host.clone();
        world.setup(1).host = std::mem::replace(&mut world.setup(2).host, first);
        for id in [1, 2] {
            world.configure(id);
            world.start(id);
        }
        world.assert_all_serve();
        world.crash(2);
        world.assert_all_serve();
    });
}

#[test]
fn a_cluster_whose_recorded_addresses_are_all_wrong_uses_its_configuration() {
    in_world(|mut world| {
        (0..FOUNDERS).for_each(|id| world.record(id, false));
        world.assert_all_serve();
        for id in 0..FOUNDERS {
            world.crash(id);
            world.setup(id).host = Host::new("node");
        }
        for id in 0..FOUNDERS {
            world.configure(id);
            world.start(id);
        }
        world.assert_all_serve();
    });
}

#[test]
fn a_stranger_does_not_get_the_traffic_of_a_member_that_is_down() {
    in_world(|mut world| {
        world.crash(2);
        let home = world.setups[&2].address().to_string();
        let twin = || Setup { host: Host::new("twin"), disk: SimDisk::new(9), ..world.setups[&2].clone() };
        let strangers = [
            Setup { cluster: 8, ..twin() },
            Setup { name: "b", ..twin() },
            Setup { host: world.without_credentials.clone(), ..twin() },
        ];
        let _strangers = strangers.map(|setup| world.run(setup));
        time::sleep(SETTLING);
        assert_eq!(world.target(0, 2), Some(home));
    });
}

#[test]
fn a_cluster_that_gets_its_number_later_is_refused_by_another_one_without_a_restart() {
    crate::testing::simulation(1).run(|| {
        let mut world = World::with_logs(Some(0));
        world.wait("a cluster ID", || world.replicas().all(|replica| replica.cluster() != 0).then_some(()));
        world.assert_all_serve();
        world.crash(2);
        let setup = Setup {
            number: Some(6),
            disk: SimDisk::new(9),
            peers: BTreeMap::new(),
            ..world.setup(2).clone()
        };
        let stranger = world.run(setup);
        time::sleep(SETTLING);
        assert_eq!(stranger.replica.status().leader, None);
        assert!(stranger.transport.channel(NodeId(0)).is_none());
    });
}

#[test]
fn a_second_process_does_not_get_the_traffic_of_a_member_that_answers() {
    in_world(|world| {
        world.assert_all_serve();
        let setup = world.setups[&2].clone();
        let home = setup.address().to_string();
        let twin = world.run(Setup { host: Host::new("twin"), disk: SimDisk::new(9), ..setup });
        time::sleep(SETTLING);
        assert_eq!(world.target(0, 2), Some(home));
        assert_eq!(twin.replica.status().leader, None);
    });
}

#[test]
fn a_node_that_is_no_member_is_forgotten_when_it_stays_silent() {
    in_world(|mut world| {
        world.crash(1);
        world.crash(2);
        world.set_up(3);
        world.configure(3);
        world.start(3);
        let advertised = "elsewhere:7000";
        world.running[&3].transport.set_advertised_target(advertised.parse().unwrap());
        world.wait("its address", || world.target(0, 3).filter(|target| target == advertised));
        world.crash(3);
        time::sleep(Duration::from_secs(61));
        assert_eq!(world.target(0, 3), None);
    });
}

/// One voter at a time is down, while another one is replaced or moves, and then leads.
#[test]
fn every_member_serves_after_any_changes_that_it_has_missed() {
    for_each_seed(few_or_all(1, 6), |seed| {
        crate::testing::simulation(seed).run(move || {
            let (mut world, mut rng) = (World::new(), Rng::new(seed, "addresses"));
            // The first change needs an answer of every member.
            world.record(0, false);
            for new in FOUNDERS..FOUNDERS + 3 {
                let mut ids: Vec<u64> = world.running.keys().copied().collect();
                let down = ids.swap_remove(rng.below(3) as usize);
                let changed = *rng.pick(&ids);
                world.crash(down);
                if rng.chance(0.5) {
                    world.replace(changed, new);
                    world.elect(new);
                } else {
                    world.setup(changed).is_unspecified = rng.chance(0.5);
                    world.move_node(changed);
                    world.elect(changed);
                }
                world.start(down);
                world.assert_all_serve();
            }
        });
        Ok(())
    });
}
