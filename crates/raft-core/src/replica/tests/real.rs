//! The replica's fibers on a real runtime, real time, the real disk and RPC. A test that needs one
//! leader for many steps, or a short timeout, runs on virtual time and simulated sockets.

use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};

use fiber_runtime::Runtime;

use super::*;
use crate::core::{ConfState, Membership, SnapshotMeta};
use crate::replica::snapshots::save_aside;
use crate::snapshot::SnapshotStore;
use crate::wal::{Disk, RealDisk};

/// A deadline that a successful test never reaches, even with the fsyncs of a busy disk.
fn soon() -> Instant {
    time::now() + Duration::from_secs(60)
}

/// A single node has no peers to send to.
struct Nowhere;

impl Transport for Nowhere {
    fn send(&self, _: Message) -> Result<(), Dropped> {
        Err(Dropped)
    }

    fn snapshot_chunk(&self, chunk: SnapshotChunk, _: Instant) -> Result<SnapshotAck, TransportError> {
        Err(TransportError { to: chunk.to, reason: "nowhere".to_owned() })
    }
}

/// Starts a cluster of one node, and waits until it serves.
fn leader_of_one(dir: &std::path::Path, ledger: Ledger) -> Replica<Ledger> {
    let mut config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], dir);
    config.segment_bytes = 1 << 20;
    config.fill_bytes = 1 << 18;
    config.snapshot_entries = 300;
    let replica = Replica::start(config, ledger, Arc::new(RealDisk), Arc::new(Nowhere)).unwrap();
    let deadline = soon();
    while replica.read_barrier(deadline).is_err() {
        assert!(time::now() < deadline, "never a leader: {:?}", replica.status());
        time::sleep(Duration::from_millis(5));
    }
    replica
}

#[test]
fn a_node_of_one_keeps_its_commands_on_the_real_disk() {
    let root = tempfile::tempdir().unwrap();
    let runtime = crate::testing::start(Runtime::builder().workers(2)).unwrap();
    let dir = root.path().to_owned();
    runtime.block_on(move || {
        let start = || {
            let ledger = Ledger::default();
            let shown = ledger.shown.clone();
            (leader_of_one(&dir, ledger), shown)
        };
        let (replica, _) = start();
        let clients: Vec<_> = (0..20u64)
            .map(|client| {
                let replica = replica.clone();
                fiber_runtime::spawn(move || {
                    for step in 0..50 {
                        replica.propose(vec![command(client * 50 + step)], soon()).unwrap();
                    }
                })
            })
            .collect();
        clients.into_iter().for_each(|client| client.join().unwrap());
        let status = replica.status();
        assert_eq!(status.counters.proposed, 1000);
        assert!(status.fsyncs < 1000, "{} syncs", status.fsyncs);
        replica.stop();
        let (replica, shown) = start();
        let mut lines: Vec<u64> = shown
            .lock(|shown| shown.clone())
            .iter()
            .map(|(_, line)| u64::from_le_bytes(line[..].try_into().unwrap()))
            .collect();
        lines.sort_unstable();
        assert_eq!(lines, (0..1000).collect::<Vec<_>>());
        replica.stop();
    });
}

#[test]
fn a_client_that_is_ready_behind_the_owner_shares_the_write_of_the_first() {
    const ROUNDS: u64 = 40;
    let root = tempfile::tempdir().unwrap();
    let runtime = crate::testing::start(Runtime::builder().workers(1)).unwrap();
    let dir = root.path().to_owned();
    runtime.block_on(move || {
        let replica = leader_of_one(&dir, Ledger::default());
        for round in 0..ROUNDS {
            let other = replica.clone();
            let second = fiber_runtime::spawn(move || {
                // The first client has woken the owner. This fiber goes behind it.
                fiber_runtime::yield_now();
                fiber_runtime::yield_now();
                other.propose(vec![command(ROUNDS + round)], soon()).unwrap();
            });
            fiber_runtime::yield_now();
            replica.propose(vec![command(round)], soon()).unwrap();
            second.join().unwrap();
        }
        let counters = replica.status().counters;
        assert_eq!(counters.proposed, 2 * ROUNDS);
        // A tick may wake the owner between the two.
        assert!(counters.proposals < ROUNDS * 3 / 2, "{} proposals", counters.proposals);
        replica.stop();
    });
}

#[test]
fn a_panic_of_the_state_machine_stops_the_node() {
    // Not in a simulation: there, a panic of any fiber fails the run.
    let root = tempfile::tempdir().unwrap();
    let runtime = crate::testing::start(Runtime::builder().workers(1)).unwrap();
    let dir = root.path().to_owned();
    runtime.block_on(move || {
        let replica = leader_of_one(&dir, Ledger::default());
        let result = replica.propose(vec![Bytes::from_static(b"panic")], soon());
        assert!(matches!(result, Err(ProposeError::OutcomeUnknown { .. })), "{result:?}");
        assert!(matches!(*replica.wait_fatal().unwrap(), ReplicaError::Panicked("apply")));
        assert!(replica.status().stopped.unwrap().contains("asked to"));
    });
}

/// Returns a free port on a loopback address of its own, where no other test can take it.
fn free_address() -> std::net::SocketAddr {
    static HOST: AtomicU64 = AtomicU64::new(1);
    if sim::is_simulated() {
        return fiber_runtime::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    }
    let address = format!("127.0.2.{}:0", HOST.fetch_add(1, Ordering::Relaxed));
    std::net::TcpListener::bind(address).unwrap().local_addr().unwrap()
}

const CLUSTER: u64 = 0xabc;

/// Counts the bytes that its peers send to a replica.
struct Counted {
    service: RaftService<Ledger>,
    bytes: Arc<AtomicU64>,
    connections: Arc<Spin<Connections>>,
}

/// The connections of the last append and of the last heartbeat.
type Connections = [Option<std::net::SocketAddr>; 2];

impl fiber_rpc::Service for Counted {
    fn name(&self) -> &str {
        self.service.name()
    }

    fn dispatch(&self, method: &str) -> fiber_rpc::Dispatch {
        self.service.dispatch(method)
    }

    fn call(
        &self,
        cx: &fiber_rpc::CallContext,
        method: &str,
        payload: Bytes,
    ) -> Result<Bytes, fiber_rpc::Status> {
        self.bytes.fetch_add(payload.len() as u64, Ordering::Relaxed);
        for message in codec::decode_messages(CLUSTER, payload.clone()).unwrap_or_default() {
            self.connections.lock(|[append, heartbeat]| match message.body {
                Body::AppendEntries(_) => *append = Some(cx.peer()),
                Body::Heartbeat(_) => *heartbeat = Some(cx.peer()),
                _ => {}
            });
        }
        self.service.call(cx, method, payload)
    }
}

/// A node that talks to its peers over sockets.
struct RpcNode {
    received: Arc<AtomicU64>,
    connections: Arc<Spin<Connections>>,
    replica: Replica<Ledger>,
    shown: Arc<Spin<Lines>>,
    server: fiber_rpc::ServerHandle,
    transport: Arc<RpcTransport>,
}

impl RpcNode {
    fn start<D: Disk>(
        addresses: &BTreeMap<NodeId, std::net::SocketAddr>,
        id: u64,
        disk: Arc<D>,
        dir: &std::path::Path,
        tune: impl FnOnce(&mut ReplicaConfig),
    ) -> RpcNode {
        let voters = addresses.keys().copied().collect();
        let mut config = ReplicaConfig::new(NodeId(id), voters, dir.join(id.to_string()));
        config.segment_bytes = 1 << 20;
        config.fill_bytes = 1 << 18;
        config.snapshot_entries = 200;
        config.core.trailing_entries = 10;
        // On the real clock, a stalled thread must not cause an election.
        config.core.election_ticks = if sim::is_simulated() { 50 } else { 300 };
        tune(&mut config);
        let peers =
            addresses.iter().filter(|(peer, _)| peer.0 != id).map(|(&peer, &at)| (peer, at)).collect();
        let transport = Arc::new(RpcTransport::new(CLUSTER, &peers, &fiber_rpc::ChannelConfig::lan()));
        let ledger = Ledger::default();
        let shown = ledger.shown.clone();
        let replica = Replica::start(config, ledger, disk, transport.clone()).unwrap();
        let received = Arc::new(AtomicU64::new(0));
        let connections = Arc::new(Spin::new([None; 2]));
        let service = Counted {
            connections: Arc::clone(&connections),
            service: RaftService::new(replica.clone().with_forwarding(), CLUSTER),
            bytes: Arc::clone(&received),
        };
        let server =
            fiber_rpc::Server::builder().service(service).bind(addresses[&NodeId(id)]).unwrap().spawn();
        RpcNode { received, connections, replica, shown, server, transport }
    }

    fn stop(self) {
        self.server.shutdown(time::now() + Duration::from_secs(1));
        self.transport.close();
        self.replica.stop();
    }
}

/// Sends the command to the current leader and waits until it is appended.
fn propose(nodes: &[RpcNode], value: u64) {
    let deadline = soon();
    loop {
        for node in nodes {
            match node.replica.propose(vec![command(value)], deadline) {
                Ok(_) => return,
                Err(error) => assert!(error.is_not_appended(), "{error}"),
            }
        }
        let status = || nodes.iter().map(|node| node.replica.status()).collect::<Vec<_>>();
        assert!(time::now() < deadline, "no leader: {:#?}", status());
        time::sleep(Duration::from_millis(10));
    }
}

/// Restarts the third node when the log is gone, and waits until it has everything.
fn send_a_snapshot<D: Disk>(disks: [D; 3], tune: fn(&mut ReplicaConfig)) {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().to_owned();
    crate::testing::simulation(1).run(move || {
        let addresses: BTreeMap<NodeId, _> = (0..3).map(|id| (NodeId(id), free_address())).collect();
        let start = |id, disk| RpcNode::start(&addresses, id, disk, &dir, tune);
        let [first, second, third] = disks.map(Arc::new);
        let mut nodes = vec![start(0, first), start(1, second), start(2, third.clone())];
        while !nodes.iter().all(|node| node.replica.is_open()) {
            time::sleep(Duration::from_millis(1));
        }
        nodes.pop().unwrap().stop();
        for value in 0..450 {
            propose(&nodes, value);
        }
        let third = start(2, third);
        let deadline = soon();
        while third.shown.lock(|shown| shown.len()) < 450 {
            assert!(time::now() < deadline, "never caught up: {:#?}", third.replica.status());
            time::sleep(Duration::from_millis(10));
        }
        assert_eq!(third.replica.status().counters.snapshots_installed, 1);
        let expected = nodes[0].shown.lock(|shown| shown.clone());
        assert_eq!(third.shown.lock(|shown| shown.clone()), expected);
        nodes.push(third);
        nodes.into_iter().for_each(RpcNode::stop);
    });
}

#[test]
fn large_entries_among_small_ones_are_sent_once() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().to_owned();
    crate::testing::simulation(1).run(move || {
        let addresses: BTreeMap<NodeId, _> = (0..3).map(|id| (NodeId(id), free_address())).collect();
        let nodes: Vec<_> =
            (0..3).map(|id| RpcNode::start(&addresses, id, Arc::new(RealDisk), &dir, |_| {})).collect();
        propose(&nodes, 1);
        let leads = |node: &&RpcNode| node.replica.status().role == crate::core::Role::Leader;
        let leader = nodes.iter().find(leads).unwrap();
        let clients: Vec<_> = (0..8)
            .map(|client| {
                let replica = leader.replica.clone();
                fiber_runtime::spawn(move || {
                    for step in 0..4 {
                        let size = if (client + step) % 2 == 0 { 2 << 20 } else { 10 };
                        replica.propose(vec![Bytes::from(vec![1; size])], soon()).unwrap();
                    }
                })
            })
            .collect();
        clients.into_iter().for_each(|client| client.join().unwrap());
        let once = 16 * (2 << 20);
        for follower in nodes.iter().filter(|node| !leads(node)) {
            let received = follower.received.load(Ordering::Relaxed);
            assert!(received < once * 5 / 4, "{received} bytes of {once}");
        }
        nodes.into_iter().for_each(RpcNode::stop);
    });
}

#[test]
fn over_rpc_heartbeats_have_their_own_connection_and_every_node_measures_and_reads() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().to_owned();
    let runtime = crate::testing::start(Runtime::builder().workers(4)).unwrap();
    runtime.block_on(move || {
        let addresses: BTreeMap<NodeId, _> = (0..3).map(|id| (NodeId(id), free_address())).collect();
        let nodes: Vec<_> =
            (0..3).map(|id| RpcNode::start(&addresses, id, Arc::new(RealDisk), &dir, |_| {})).collect();
        propose(&nodes, 1);
        let deadline = soon();
        for RpcNode { replica, connections, shown, .. } in &nodes {
            let measures =
                || addresses.keys().all(|id| replica.round_trip(*id).is_some() == (*id != replica.id()));
            let are_apart =
                || connections.lock(|both| matches!(both, [Some(one), Some(other)] if one != other));
            while !(measures()
                && (are_apart() || replica.standing().0 == Role::Leader)
                && replica.read_point(deadline).is_ok())
            {
                assert!(time::now() < deadline, "{:?}", replica.status());
                time::sleep(Duration::from_millis(5));
            }
            assert_eq!(shown.lock(|shown| shown.len()), 1);
        }
        nodes.into_iter().for_each(RpcNode::stop);
    });
}

#[test]
fn three_nodes_over_rpc_replicate_and_send_a_snapshot() {
    send_a_snapshot([RealDisk; 3], |config| config.chunk_bytes = 1000);
}

#[test]
fn a_snapshot_is_installed_although_its_last_sync_takes_longer_than_the_leader_waits() {
    let slow = SimDisk::new(3);
    slow.set_sync_latency(Duration::from_millis(500), Duration::from_millis(500));
    send_a_snapshot([SimDisk::new(1), SimDisk::new(2), slow], |config| {
        config.chunk_timeout = Duration::from_millis(100);
    });
}

#[test]
fn frames_that_are_not_for_this_node_are_refused() {
    use fiber_rpc::{CallContext, Code, Service};

    simulate(1, plain, |cluster| {
        let service = RaftService::new(cluster.replica(0).clone(), 7);
        let cx = CallContext::new("127.0.0.1:1".parse().unwrap(), None);
        let message = |from, to| Message {
            from: NodeId(from),
            to: NodeId(to),
            term: 1,
            body: crate::core::Body::TimeoutNow,
        };
        let code = |frame| service.call(&cx, "Messages", frame).unwrap_err().code();
        assert_eq!(code(codec::encode_messages(7, &[message(1, 2)])), Code::InvalidArgument);
        assert_eq!(code(codec::encode_messages(7, &[message(0, 0)])), Code::InvalidArgument);
        assert_eq!(code(codec::encode_messages(8, &[message(1, 0)])), Code::InvalidArgument);
        assert_eq!(code(Bytes::from_static(b"nonsense")), Code::InvalidArgument);
        assert_eq!(service.call(&cx, "Other", Bytes::new()).unwrap_err().code(), Code::UnknownMethod);
        assert!(service.call(&cx, "Messages", codec::encode_messages(7, &[message(1, 0)])).is_ok());
        drop(service);
        cluster.end();
    });
}

#[test]
fn a_node_joins_over_rpc_at_an_address_that_only_the_list_of_members_names() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().to_owned();
    crate::testing::simulation(1).run(move || {
        const CLUSTER: u64 = 0xabd;
        let addresses = [free_address(), free_address()];
        let start = |id: u64, peers: BTreeMap<NodeId, _>| {
            let mut config = ReplicaConfig::new(NodeId(id), vec![NodeId(id)], dir.join(id.to_string()));
            config.segment_bytes = 1 << 20;
            config.fill_bytes = 1 << 18;
            config.core.election_ticks = 50;
            let transport = Arc::new(RpcTransport::new(CLUSTER, &peers, &fiber_rpc::ChannelConfig::lan()));
            let ledger = Ledger::default();
            let shown = ledger.shown.clone();
            let start = if id == 0 { Replica::start } else { Replica::join };
            let replica = start(config, ledger, Arc::new(RealDisk), transport.clone()).unwrap();
            let service = RaftService::new(replica.clone(), CLUSTER);
            let server =
                fiber_rpc::Server::builder().service(service).bind(addresses[id as usize]).unwrap().spawn();
            (replica, shown, server, transport)
        };
        let nodes = [start(0, BTreeMap::new()), start(1, BTreeMap::from([(NodeId(0), addresses[0])]))];
        let deadline = soon();
        while nodes[0].0.propose(vec![command(1)], deadline).is_err() {
            assert!(time::now() < deadline, "never a leader: {:?}", nodes[0].0.status());
            time::sleep(Duration::from_millis(5));
        }
        let address = addresses[1].to_string();
        let add = move |members: &mut crate::core::Membership| {
            let mut member = crate::core::Member::new(NodeId(1)).with(crate::core::Standing::Voter);
            member.addresses = vec![address.clone()];
            members.set(member);
        };
        nodes[0].0.change_members(add, deadline).unwrap();
        nodes[0].0.transfer_to(NodeId(1), deadline).unwrap();
        nodes[1].0.propose(vec![command(2)], deadline).unwrap();
        let lines = nodes[1].1.lock(|shown| shown.len());
        assert_eq!(lines, 2);
        // Node 1 is the only member from now on.
        nodes[1].0.change_members(|members| members.remove(NodeId(0)), deadline).unwrap();
        nodes[1].0.propose(vec![command(3)], deadline).unwrap();
        for (replica, _, server, transport) in nodes {
            server.shutdown(time::now() + Duration::from_secs(1));
            transport.close();
            replica.stop();
        }
    });
}

#[test]
fn a_snapshot_is_written_with_a_lower_priority() {
    let root = tempfile::tempdir().unwrap();
    let store = Arc::new(SnapshotStore::open(Arc::new(RealDisk), root.path(), Default::default()).unwrap());
    let priority = || rustix::process::getpriority_process(None).unwrap();
    let seen = Arc::new(AtomicI32::new(i32::MIN));
    let frozen = {
        let seen = Arc::clone(&seen);
        move |_: &mut dyn io::Write| {
            seen.store(priority(), Ordering::Relaxed);
            Ok(())
        }
    };
    let meta = SnapshotMeta { last: EntryId { term: 1, index: 5 }, conf: ConfState::default() };
    save_aside(store, meta, Membership::default(), Box::new(frozen), Arc::default()).unwrap();
    let niceness = if crate::replica::snapshots::may_change_priority() { 5 } else { 0 };
    assert_eq!(seen.load(Ordering::Relaxed), (priority() + niceness).min(19));
}

#[test]
fn transport_reaches_a_recorded_name_and_then_the_configured_address() {
    crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(|| {
        let serve = || fiber_rpc::Server::builder().bind(([127, 0, 0, 1], 0).into()).unwrap().spawn();
        let (recorded, configured, id) = (serve(), serve(), NodeId(1));
        let transport = RpcTransport::new(CLUSTER, &BTreeMap::new(), &fiber_rpc::ChannelConfig::default());
        let reaches = |server: &fiber_rpc::ServerHandle| {
            let (channel, deadline) = (transport.channel(id).unwrap(), soon());
            while channel.ping(deadline).is_err() || channel.peer() != server.local_addr() {
                assert!(time::now() < deadline, "{channel:?} does not reach {server:?}");
                time::sleep(Duration::from_millis(5));
            }
        };
        let (mut member, mut members) = (crate::core::Member::new(id), Membership::default());
        member.addresses = vec![format!("localhost:{}", recorded.local_addr().port())];
        members.set(member);
        transport.set_address(id, configured.local_addr());
        reaches(&configured);
        transport.add_peers(&members);
        reaches(&recorded);
        recorded.shutdown(soon());
        reaches(&configured);
        transport.keep_peers(&Membership::default());
        assert!(transport.channel(id).is_none());
    });
}

#[test]
fn every_node_takes_commands_and_reads_over_sockets() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().to_owned();
    crate::testing::start(Runtime::builder().workers(2)).unwrap().block_on(move || {
        let addresses: BTreeMap<NodeId, _> = (0..3).map(|id| (NodeId(id), free_address())).collect();
        let nodes: Vec<_> =
            (0..3).map(|id| RpcNode::start(&addresses, id, Arc::new(RealDisk), &dir, |_| {})).collect();
        let deadline = soon();
        for (before, node) in nodes.iter().enumerate() {
            let replica = node.replica.clone().with_forwarding();
            replica.read_barrier(deadline).unwrap();
            assert_eq!(node.shown.lock(|shown| shown.len()), before);
            let indices = replica.propose(vec![command(1)], deadline).unwrap();
            assert_eq!(indices, [node.shown.lock(|shown| shown[before].0.index)]);
        }
        nodes.into_iter().for_each(RpcNode::stop);
    });
}

#[test]
fn a_leader_of_a_release_without_forwarding_is_reported_as_such() {
    /// Answers a method that it does not know as `RaftService` of 0.2.0 does.
    struct Released;

    impl fiber_rpc::Service for Released {
        fn name(&self) -> &str {
            "moon.Raft"
        }

        fn call(
            &self,
            _: &fiber_rpc::CallContext,
            method: &str,
            _: Bytes,
        ) -> Result<Bytes, fiber_rpc::Status> {
            Err(fiber_rpc::Status::unknown_method(self.name(), method))
        }
    }

    crate::testing::start(Runtime::builder().workers(1)).unwrap().block_on(|| {
        let server = fiber_rpc::Server::builder().service(Released);
        let server = server.bind(([127, 0, 0, 1], 0).into()).unwrap().spawn();
        let peers = BTreeMap::from([(NodeId(1), server.local_addr())]);
        let transport = RpcTransport::new(CLUSTER, &peers, &fiber_rpc::ChannelConfig::default());
        let request = Forwarded { from: NodeId(0), to: NodeId(1), commands: vec![command(1)] };
        let deadline = soon();
        assert_eq!(transport.forward(request, deadline), Err(ForwardError::Unsupported));
    });
}

/// Answers each command with the thread that applies it.
struct Whereabouts;

impl StateMachine for Whereabouts {
    type Output = std::thread::ThreadId;

    fn apply(&mut self, _: EntryId, _: Bytes) -> std::thread::ThreadId {
        // A state machine may start fibers, wherever it runs.
        fiber_runtime::spawn_local(|| std::thread::current().id()).join().unwrap()
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(Frozen(Arc::default(), Duration::ZERO))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn the_state_machine_shares_no_thread_with_a_worker() {
    let runtime = crate::testing::start(Runtime::builder().workers(2)).unwrap();
    let workers =
        [0, 1].map(|worker| runtime.spawn_on(worker, || std::thread::current().id()).join().unwrap());
    runtime.block_on(|| {
        let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
        let replica =
            Replica::start(config, Whereabouts, Arc::new(SimDisk::new(1)), Arc::new(Nowhere)).unwrap();
        let threads = replica.clone().with_forwarding().propose(vec![command(1)], soon()).unwrap();
        assert!(!workers.contains(&threads[0]));
        replica.stop();
    });
}

#[test]
fn with_four_workers_a_state_machine_on_workers_runs_on_the_second() {
    let runtime = crate::testing::start(Runtime::builder().workers(4)).unwrap();
    let second = runtime.spawn_on(1, || std::thread::current().id()).join().unwrap();
    let applies = runtime.spawn_on(3, || {
        let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], "/data");
        let origin = Origin::new(crate::core::Membership::of_voters(&config.core.voters));
        let prepared = Replica::prepare(origin, config, Whereabouts, Arc::new(SimDisk::new(1))).unwrap();
        let replica = prepared.applies_on_workers().start(Arc::new(Nowhere)).unwrap();
        let deadline = soon();
        let threads = replica.clone().with_forwarding().propose(vec![command(1)], deadline).unwrap();
        replica.stop();
        threads
    });
    assert_eq!(applies.join().unwrap(), [second]);
}
