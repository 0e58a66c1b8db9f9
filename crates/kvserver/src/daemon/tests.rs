//! Nodes of one cluster as fibers of one process, with real files. Time and sockets are
//! simulated, unless a test needs real ones.

mod backup;
mod calls;
mod clerk;
mod clerks_in_shards;
mod clock;
mod comparison;
mod disasters;
mod disks;
mod idle;
mod leadership;
mod leases;
mod names;
mod outside;
mod programs;
mod requests;
mod scripts;
mod starts;
mod stops;
mod tls;
mod traces;
mod users;
mod versions;
mod watches;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fiber_runtime::sim::{self, Host, Sim};
use fiber_runtime::{Runtime, time};
use kv_client::{Clerk, ClerkConfig};
use kv_config::{Config, NodeAddresses, Settings};
use kv_node::error::NodeError;
use kv_protocol::command::{
    Call, Command, CommandError, Error, NodeStatus, Outcome, Program, Read, ReadMode, ReadOutcome, Refusal,
    Request, Response, Role, Session, Write, decode_answers, encode_requests,
};
use kv_protocol::wire::proto::{ChangeMemberRequest, ExecuteRequest, KvClient, MemberChange, MemberEntry};
use raft_core::core::NodeId;
use raft_core::sim::seeds::for_each_seed;
use tempfile::TempDir;

use super::options::Options;
use super::running::Running;
use super::startup::{start, start_with};

const TIMEOUT: Duration = Duration::from_secs(20);

/// The virtual time after which an unfinished simulation fails.
const TIME_LIMIT: Duration = Duration::from_secs(300);

/// Nodes that were started, some of which may have been stopped since.
struct Cluster {
    config: Config,
    nodes: Vec<Option<Running>>,
    _data: TempDir,
}

impl Cluster {
    fn start(count: usize, settings: &[(&str, &str)]) -> Cluster {
        let mut cluster = Cluster::prepare(count, settings);
        (0..count).for_each(|id| cluster.restart(id));
        cluster.leader();
        cluster
    }

    /// The configuration of a cluster; no node runs.
    fn prepare(count: usize, settings: &[(&str, &str)]) -> Cluster {
        Cluster::prepare_on("127.0.0.1", count, settings)
    }

    /// Prepares a cluster whose conf file names `host`.
    fn prepare_on(host: &str, count: usize, settings: &[(&str, &str)]) -> Cluster {
        let data = tempfile::tempdir().unwrap();
        let mut text = format!("data={}\n", data.path().display());
        for id in 0..count {
            let port = free_address().port();
            text += &format!("node{id}ip={host}\nnode{id}port={port}\n");
        }
        for (key, value) in settings {
            text += &format!("{key}={value}\n");
        }
        let (config, _) = Config::parse("test.conf".as_ref(), &text, [], []).unwrap();
        let nodes = (0..count).map(|_| None).collect();
        Cluster { config, nodes, _data: data }
    }

    fn node(&self, id: usize) -> &Arc<super::Node> {
        self.nodes[id].as_ref().expect("the node runs").node()
    }

    fn running(&self) -> impl Iterator<Item = &Arc<super::Node>> {
        self.nodes.iter().flatten().map(Running::node)
    }

    fn stop(&mut self, id: usize) {
        self.nodes[id].take().expect("the node runs").stop(Duration::from_secs(2));
    }

    fn restart(&mut self, id: usize) {
        self.nodes[id] = Some(start(self.config.clone(), NodeId(id as u64)).unwrap());
    }

    fn leader(&self) -> usize {
        let node = wait("a leader", || {
            self.running().map(|node| node.status()).find(|status| status.role == Role::Leader)
        });
        node.id as usize
    }

    fn follower(&self) -> usize {
        let leader = self.leader();
        self.running().map(|node| node.status().id as usize).find(|id| *id != leader).expect("a follower")
    }

    /// Waits until all running nodes have applied the same entries, and compares their states.
    fn assert_equal_states(&self) {
        let states = wait("equal applied indices", || {
            let states: Vec<NodeStatus> = self.running().map(|node| node.status()).collect();
            let equal = |status: &NodeStatus| {
                status.applied_index == states[0].applied_index
                    && status.applied_index == status.last_log_index
            };
            states.iter().all(equal).then_some(states)
        });
        for state in &states {
            assert_eq!(state.state_hash, states[0].state_hash, "{states:#?}");
        }
    }

    fn endpoints(&self) -> Vec<SocketAddr> {
        self.config.nodes.values().map(|node| node.rpc).collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes.drain(..).flatten() {
            // Nobody waits for a successor.
            node.node().begin_stop();
            node.stop(Duration::ZERO);
        }
    }
}

/// An address that is free and stays so, on the simulated network or the real one.
pub(super) fn free_address() -> SocketAddr {
    thread_local! {
        static NEXT_SIMULATED: Cell<u16> = const { Cell::new(20_000) };
    }
    if sim::is_simulated() {
        let port = NEXT_SIMULATED.get();
        NEXT_SIMULATED.set(port + 1);
        return SocketAddr::from(([127, 0, 0, 1], port));
    }
    moon_testkit::ports::free_address()
}

/// Looks again and again until there is something.
#[track_caller]
fn wait<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = time::now() + TIMEOUT;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(time::now() < deadline, "no {what} within {TIMEOUT:?}");
        time::sleep(Duration::from_millis(5));
    }
}

/// Runs `test` on virtual time. `MOON_SEEDS` tries more orders of the fibers than one.
fn in_simulation(test: impl FnOnce() + Copy + Send + 'static) {
    for_each_seed(1, |seed| {
        simulate(seed, test);
        Ok(())
    });
}

/// Returns how many times a fiber was resumed.
fn simulate(seed: u64, test: impl FnOnce() + Send + 'static) -> u64 {
    let run = move || {
        // Simulations on other threads share the locks of statics, such as the table of commands.
        // SAFETY: no fiber waits while it uses a thread-local.
        let sim = unsafe { Sim::with_seed(seed) }.hooks(false).stack_size(Settings::default().stack_bytes);
        sim.run(|| {
            let watchdog = || {
                time::sleep(TIME_LIMIT);
                panic!("the simulation has not ended after {TIME_LIMIT:?}");
            };
            fiber_runtime::spawn(watchdog).detach();
            // On a host the disk takes time, so the clock goes on while a client writes in a loop.
            Host::new("nodes").spawn(test).join().unwrap();
        });
        sim.steps()
    };
    // A new thread has no Lua machine, no cache and no ports of an earlier run.
    std::thread::spawn(run).join().unwrap_or_else(|panic| resume_unwind(panic))
}

/// Runs `test` with real time, sockets and threads.
fn in_runtime(test: impl FnOnce() + Send + 'static) {
    moon_testkit::turn::take_turn();
    let runtime = kv_process::runtime::start(Runtime::builder().workers(2)).unwrap();
    runtime.block_on(test);
    runtime.stop(Duration::from_secs(5));
}

fn put(key: &str, value: &str) -> Request {
    let write = Write::Put {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
    };
    Request::Write(write.into())
}

fn append(key: &'static str, value: &'static str) -> Request {
    Request::Write(Write::Append { key: Bytes::from(key), value: Bytes::from(value) }.into())
}

fn get(key: &str) -> Request {
    Request::Read(Read::Get { key: Bytes::copy_from_slice(key.as_bytes()) })
}

fn value(text: &str) -> Result<Response, Error> {
    Ok(Response::Read(ReadOutcome::Value(Some(Bytes::copy_from_slice(text.as_bytes())))))
}

#[track_caller]
fn execute(node: &super::Node, batch: Vec<Request>) -> Vec<Result<Response, Error>> {
    node.execute(batch, time::now() + TIMEOUT)
}

#[track_caller]
fn execute_one(node: &super::Node, request: Request) -> Result<Response, Error> {
    let mut answers = execute(node, vec![request]);
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

#[test]
fn a_node_shows_all_members_and_which_of_them_do_not_answer() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.leader();
        cluster.stop(2);
        let states = cluster.node(1).api().member_states();
        let seen: Vec<(u64, bool)> = states.iter().map(|state| (state.id, state.pid > 0)).collect();
        assert_eq!(seen, [(1, true), (0, true), (2, false)]);
        assert!(!states[2].note.is_empty());
    });
}

#[test]
fn metrics_show_the_calls_between_the_nodes() {
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let leader = cluster.leader();
        let follower = cluster.follower();
        execute_one(cluster.node(follower), put("k", "v")).unwrap();
        let metrics = |id: usize| {
            let mut text = String::new();
            cluster.node(id).metrics(&mut text);
            text
        };
        let from = metrics(follower);
        let to = metrics(leader);
        // The first call only fetches the leader's clock for the deadline of the write.
        let forwarded = "calls_total{service=\"moon.kv.Kv\",method=\"Execute\",code=\"ok\"} 2\n";
        assert!(from.contains(&format!("fiber_rpc_client_{forwarded}")), "{from}");
        assert!(to.contains(&format!("fiber_rpc_server_{forwarded}")), "{to}");
        assert!(from.contains("fiber_rpc_pool_created_total{pool=\"forward\"} 1\n"), "{from}");
        let raft = "fiber_rpc_server_calls_total{service=\"moon.Raft\",method=\"Messages\",code=\"ok\"}";
        assert!(from.contains(raft), "{from}");
        let channel = format!("fiber_rpc_channel_state{{channel=\"raft to node {follower}\",");
        assert_eq!(to.matches(&channel).count(), 3, "one line for each state: {to}");
        assert!(to.contains("\nfiber_rpc_server_connections "), "{to}");
    });
}

fn take(key: &str) -> Request {
    Request::Write(Write::Take { key: Bytes::copy_from_slice(key.as_bytes()) }.into())
}

/// The request for a change of one member.
fn change(change: MemberChange, id: u64, config: &Config) -> ChangeMemberRequest {
    let rpc = config.member(id).unwrap().rpc;
    let member = MemberEntry { id, rpc, votes: true, ..MemberEntry::default() };
    ChangeMemberRequest { change: change.into(), member: Some(member), ..ChangeMemberRequest::default() }
}

/// The leadership may move to a preferred node while the leader checks a change.
#[test]
fn a_node_that_no_longer_leads_lets_a_member_change_be_retried() {
    use kv_node::members::{self, Change, ChangeFailure};
    in_simulation(|| {
        let cluster = Cluster::start(3, &[]);
        let leader = NodeId(cluster.leader() as u64);
        let replica = cluster.node(cluster.follower()).group.replica();
        let result =
            members::change(replica, &|_| Ok(()), leader, &Change::Demote, false, time::now() + TIMEOUT);
        assert_eq!(result, Err(ChangeFailure::Again("the leader has changed".to_owned())));
    });
}

#[test]
fn all_nodes_are_replaced_while_a_clerk_writes() {
    in_simulation(|| {
        let mut cluster = Cluster::start(3, &[]);
        cluster.leader();
        // The new nodes have a conf file that names all, the others keep theirs.
        let mut all = cluster.config.clone();
        for id in 3..6 {
            all.nodes.insert(id, NodeAddresses { rpc: free_address(), resp: None, http: None });
        }
        let options = Options { joins: true, ..Options::default() };
        for id in 3..6 {
            cluster.nodes.push(Some(start_with(all.clone(), NodeId(id), options).unwrap()));
        }
        let endpoints: Vec<SocketAddr> = all.nodes.values().map(|node| node.rpc).collect();
        let clerk =
            Clerk::new(endpoints, ClerkConfig { timeout: TIMEOUT, ..ClerkConfig::default() }).unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let writer = {
            let clerk = clerk.clone();
            let stop = Arc::clone(&stop);
            fiber_runtime::spawn(move || {
                let mut written = 0;
                while !stop.load(Ordering::SeqCst) {
                    written = clerk.increment("counter", 1).unwrap();
                }
                written
            })
        };

        let voters = || -> Vec<u64> {
            let members = clerk.members().unwrap();
            members.iter().filter(|member| member.votes).map(|member| member.id).collect()
        };
        for id in 3..6 {
            clerk.change_member(&change(MemberChange::Add, id, &all)).unwrap();
            wait("vote for the new node", || voters().contains(&id).then_some(()));
        }
        // A node that starts again with its old conf file finds the new members in its log.
        let follower = cluster.follower();
        cluster.stop(follower);
        cluster.restart(follower);
        for id in 0..3 {
            clerk.change_member(&change(MemberChange::Remove, id, &all)).unwrap();
        }
        wait("cluster of new nodes", || (voters() == [3, 4, 5]).then_some(()));
        stop.store(true, Ordering::SeqCst);
        let written = writer.join().unwrap();
        assert!(written > 0);

        for id in 0..3 {
            cluster.stop(id);
        }
        let leader = cluster.leader() as u64;
        let transferee = (3..6).find(|id| *id != leader).unwrap();
        clerk.transfer_leadership(transferee).unwrap();
        assert_eq!(cluster.leader() as u64, transferee);
        assert_eq!(clerk.get("counter").unwrap().as_deref(), Some(written.to_string().as_bytes()));
        let refused = clerk.change_member(&change(MemberChange::Promote, 0, &all)).unwrap_err();
        assert!(refused.to_string().contains("node 0 is no member"), "{refused}");
        cluster.assert_equal_states();
    });
}
