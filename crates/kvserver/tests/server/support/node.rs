//! `Node`: a real node in this process, with its Raft group, executor and store.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::Runtime;
use kv_config::Config;
use kv_listeners::{http, resp};
use kv_protocol::command::{NodeStatus, Role};
use kvserver::daemon::embedded::Embedded;
use moon_testkit::ports::free_port;
use moon_testkit::turn::take_turn;
use tempfile::TempDir;

use super::{Client, Faults, TIMEOUT, runtime, wait_until};

/// No test here is about durability, and none shall time out on a busy machine.
const SETTINGS: &str = "sync=none\nunsafe_no_sync=on\nrequest_timeout_ms=20000\n";

const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The node that a test talks to, and the other members of its cluster.
pub(crate) struct Node {
    pub(crate) resp: SocketAddr,
    /// The listener of [`Node::with`].
    pub(crate) listener: Option<resp::ServerHandle>,
    /// The listeners of [`Node::serve_http`].
    http: Vec<http::ServerHandle>,
    pub(crate) runtime: Runtime,
    id: usize,
    members: Vec<Embedded>,
    _data: TempDir,
}

impl Node {
    /// Starts a cluster of one node.
    pub(crate) fn start() -> Node {
        Node::with_settings("")
    }

    /// Starts a cluster of one node, with further lines in its configuration file.
    pub(crate) fn with_settings(settings: &str) -> Node {
        Node::cluster(1, true, settings)
    }

    /// Starts a cluster of three nodes, and returns a follower.
    pub(crate) fn follower() -> Node {
        Node::follower_with_settings("")
    }

    /// As [`Node::follower`], with further lines in the configuration file.
    pub(crate) fn follower_with_settings(settings: &str) -> Node {
        // The leader stays the same, also on a busy machine.
        let mut node = Node::cluster(3, true, &format!("election_ms=3000\n{settings}"));
        let is_follower = |member: &Embedded| member.node().api().status().role == Role::Follower;
        node.id = node.members.iter().position(is_follower).unwrap();
        node.resp = node.status().members[node.id].resp.parse().unwrap();
        node
    }

    /// Starts a cluster of one node, whose Redis listener has `config`.
    pub(crate) fn with(config: resp::Config) -> Node {
        Node::after(config, |_| ()).0
    }

    /// As [`Node::with`]. Calls `first` with the listener's address before it accepts connections.
    pub(crate) fn after<T>(config: resp::Config, first: impl FnOnce(SocketAddr) -> T) -> (Node, T) {
        let mut node = Node::cluster(1, false, "");
        let inner = Arc::clone(node.members[0].node());

        let config = resp::Config { request_timeout: TIMEOUT, ..config };
        let server = node.runtime.block_on(move || Embedded::listen(&inner, ANY_PORT, config)).unwrap();
        let result = first(server.local_addr().unwrap());
        node.serve(server);
        (node, result)
    }

    /// Starts a cluster of one node, whose Redis listener has `config` and the returned faults.
    pub(crate) fn with_faults(config: resp::Config) -> (Node, Arc<Faults>) {
        let mut node = Node::cluster(1, false, "");
        let faults = Arc::<Faults>::default();
        let inner = Arc::clone(node.members[0].node());
        let shared = Arc::clone(&faults);
        let config = resp::Config { request_timeout: TIMEOUT, ..config };
        let listen = move || Embedded::listen_through(&inner, ANY_PORT, config, |own| shared.before(own));
        let server = node.runtime.block_on(listen).unwrap();
        node.serve(server);
        (node, faults)
    }

    /// Starts one member of a new cluster of three. It never has a leader, and never knows the
    /// users.
    pub(crate) fn without_majority(request_timeout: Duration) -> Node {
        let mut node = Node::launch(3, 1, false, "");
        let inner = Arc::clone(node.members[0].node());
        let config = resp::Config { request_timeout, ..resp::Config::default() };
        let server = node.runtime.block_on(move || Embedded::listen(&inner, ANY_PORT, config)).unwrap();
        node.serve(server);
        node
    }

    fn serve(&mut self, server: resp::Server) {
        self.resp = server.local_addr().unwrap();
        self.listener = Some(server.handle());
        self.runtime.spawn(move || server.serve()).detach();
    }

    /// Opens an HTTP listener with `config`, and returns its address.
    pub(crate) fn serve_http(&mut self, config: http::Config) -> SocketAddr {
        let inner = Arc::clone(self.members[self.id].node());
        let server =
            self.runtime.block_on(move || Embedded::listen_for_http(&inner, ANY_PORT, config)).unwrap();
        let address = server.local_addr().unwrap();
        self.http.push(server.handle());
        self.runtime.spawn(move || server.serve()).detach();
        address
    }

    /// Starts `count` nodes, waits until all are ready, and returns the first.
    fn cluster(count: u64, has_listeners: bool, settings: &str) -> Node {
        let node = Node::launch(count, count, has_listeners, settings);
        for member in node.members.iter().map(Embedded::node) {
            wait_until("the node is ready, and knows that all members are up", || {
                let member = Arc::clone(member);
                node.runtime.block_on(move || {
                    let up = member.api().health().members.iter().filter(|member| member.is_up).count();
                    member.api().ready().is_ok() && up == count as usize
                })
            });
        }
        node
    }

    /// Starts the first `started` of `count` nodes, and returns the first.
    fn launch(count: u64, started: u64, has_listeners: bool, settings: &str) -> Node {
        take_turn();
        let data = tempfile::tempdir().unwrap();
        let mut text = format!("data={}\n{SETTINGS}{settings}\n", data.path().display());
        for id in 0..count {
            writeln!(text, "node{id}ip=127.0.0.1\nnode{id}port={}", free_port()).unwrap();
            if has_listeners {
                writeln!(text, "node{id}resp={}", free_port()).unwrap();
            }
        }
        let (config, _) = Config::parse("test.conf".as_ref(), &text, [], []).unwrap();
        let resp = config.nodes[&0].resp.unwrap_or(ANY_PORT);
        let runtime = runtime();
        let start = move || (0..started).map(|id| Embedded::start(config.clone(), id).unwrap()).collect();
        let members = runtime.block_on(start);
        Node { resp, listener: None, http: Vec::new(), runtime, id: 0, members, _data: data }
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.resp)
    }

    pub(crate) fn status(&self) -> NodeStatus {
        let node = Arc::clone(self.members[self.id].node());
        self.runtime.block_on(move || node.api().status())
    }

    /// Returns the value of a metric without labels.
    pub(crate) fn metric(&self, name: &str) -> u64 {
        let node = Arc::clone(self.members[self.id].node());
        let text = self.runtime.block_on(move || {
            let mut text = String::new();
            node.api().metrics(&mut text);
            text
        });
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("no {name} in {text}")).parse().unwrap()
    }

    /// Returns how many requests the listener has passed to the node.
    pub(crate) fn requests(&self) -> u64 {
        self.metric("kv_request_duration_seconds_count")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let listener = self.listener.take();
        let http = std::mem::take(&mut self.http);
        let members = std::mem::take(&mut self.members);
        self.runtime.block_on(move || {
            listener.inspect(|listener| listener.shutdown(Duration::ZERO));
            http.iter().for_each(|listener| listener.shutdown(Duration::ZERO));
            members.into_iter().for_each(Embedded::stop);
        });
    }
}
