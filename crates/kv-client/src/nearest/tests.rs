//! A clerk between a far leader and a near follower, on a simulated network.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fiber_rpc::tls::Plaintext;
use fiber_rpc::{CallContext, Server, Status};
use fiber_runtime::sim::{Host, network};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_protocol::command::{Error, ReadMode, ReadOutcome, Refusal, Response, encode_answers};
use kv_protocol::wire::proto::{
    self, ExecuteRequest, ExecuteResponse, Kv, KvServer, StatusRequest, StatusResponse,
};

use crate::testing::simulation;
use crate::{Clerk, ClerkConfig};

/// Answers each read with the name of its host.
#[derive(Clone)]
struct Node {
    host: Host,
    leader: SocketAddr,
    /// How long a read takes here, or why it is refused.
    read_ms: Arc<Spin<Result<u64, Refusal>>>,
}

impl Node {
    fn start(host: Host, leader: SocketAddr, client: &Host, one_way_ms: u64) -> Node {
        network::set_link_latency(client, &host, millis(one_way_ms)..=millis(one_way_ms));
        network::set_link_latency(&host, client, millis(one_way_ms)..=millis(one_way_ms));
        let node = Node { host, leader, read_ms: Arc::new(Spin::new(Ok(40))) };
        let server = Server::builder().service(KvServer::new(node.clone())).plaintext(Plaintext::Anywhere);
        let address = address(&node.host);
        node.host.spawn(move || server.bind(address).unwrap().serve()).detach();
        node
    }

    fn set(&self, read_ms: Result<u64, Refusal>) {
        self.read_ms.lock(|it| *it = read_ms);
    }
}

impl Kv for Node {
    fn execute(&self, _: &CallContext, request: ExecuteRequest) -> Result<ExecuteResponse, Status> {
        let has_lease = address(&self.host) == self.leader && request.read_mode() == proto::ReadMode::Lease;
        let answer = self.read_ms.lock(|it| *it).map_err(Error::refused).map(|read_ms| {
            time::sleep(millis(if has_lease { 0 } else { read_ms }));
            Response::Read(ReadOutcome::Value(Some(self.host.name().to_owned().into())))
        });
        Ok(ExecuteResponse { answers: encode_answers(&[answer]), leader: self.leader.to_string() })
    }

    fn status(&self, _: &CallContext, _: StatusRequest) -> Result<StatusResponse, Status> {
        Err(Status::application("a fake has no status"))
    }
}

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn address(host: &Host) -> SocketAddr {
    SocketAddr::new(host.ip(), 70)
}

/// Runs `test` with the near node, and returns the trace. A read takes 42 ms there, 60 ms at
/// another follower, and 80 ms at the leader.
fn with_cluster(test: impl FnOnce(&Clerk, &Node) + Send + 'static) -> u64 {
    let sim = simulation(1).hooks(false);
    sim.run(|| {
        let client = Host::new("client");
        let leader = Host::new("leader");
        let nodes = [(Host::new("middle"), 10), (Host::new("near"), 1), (leader.clone(), 20)]
            .map(|(host, one_way_ms)| Node::start(host, address(&leader), &client, one_way_ms));
        let endpoints = nodes.iter().map(|node| address(&node.host)).collect();
        let test = move || test(&Clerk::new(endpoints, ClerkConfig::default()).unwrap(), &nodes[1]);
        client.spawn(test).join().unwrap();
    });
    sim.trace_hash()
}

/// Reads during two surveys. Returns the node of the last read, and the latencies above the
/// leader's.
fn keep_reading(clerk: &Clerk) -> (Bytes, Vec<Duration>) {
    let mut slow = Vec::new();
    for _ in 0..50 {
        let began = time::now();
        clerk.get("k").unwrap();
        slow.extend(Some(time::now() - began).filter(|latency| *latency > millis(81)));
        time::sleep(millis(250));
    }
    (clerk.get("k").unwrap().unwrap(), slow)
}

#[test]
fn reads_go_to_the_fastest_node_in_the_same_way_for_one_seed() {
    let run = || with_cluster(|clerk, _| assert_eq!(keep_reading(clerk).0, "near"));
    assert_eq!(run(), run());
}

#[test]
fn each_read_mode_has_its_own_fastest_node() {
    with_cluster(|clerk, _| {
        keep_reading(clerk);
        assert_eq!(keep_reading(&clerk.clone().with_read_mode(ReadMode::Lease)).0, "leader");
        assert_eq!(clerk.get("k").unwrap().unwrap(), "near");
    });
}

#[test]
fn near_node_loses_its_reads_while_it_answers_slowly() {
    with_cluster(|clerk, near| {
        for (read_ms, fastest) in [(40, "near"), (100, "middle"), (40, "near")] {
            near.set(Ok(read_ms));
            assert_eq!(keep_reading(clerk).0, fastest);
        }
    });
}

#[test]
fn failure_of_the_nearest_node_delays_at_most_one_read() {
    let faults: [fn(&Node); 7] = [
        |node| node.host.kill(),
        |node| node.host.crash(),
        |node| node.host.freeze(),
        |node| network::cut(&node.host, &Host::current().unwrap()),
        |node| node.set(Ok(10_000)),
        |node| node.set(Err(Refusal::NoLeader)),
        |node| node.set(Err(Refusal::NotLeader)),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        with_cluster(move |clerk, near| {
            assert_eq!(keep_reading(clerk).0, "near");
            fault(near);
            let (node, slow) = keep_reading(clerk);
            assert_eq!(node, "middle", "fault {number}");
            assert!(slow.len() <= 1 && slow.iter().all(|it| *it < millis(290)), "fault {number}: {slow:?}");
        });
    }
}
