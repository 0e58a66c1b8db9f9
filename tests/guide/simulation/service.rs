//! The program of a node. `build.rs` takes its code from the page of the guide.
//!
//! The guide has three founders with data. The other kinds of node, such as a witness or one that
//! joins, differ from its `serve` only as `docs/libraries/raft.md` says.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

use fiber_runtime::sim::Host;
use raft_core::core::{Membership, NodeId};
use raft_core::replica::{ChangeError, Replica, ReplicaStatus, Witness};

pub(crate) use guide::{State as Hall, book_at, recover, run};

/// The command line of a node.
#[derive(Clone, Debug)]
pub(crate) struct Setup {
    pub(crate) id: NodeId,
    /// The nodes of the first start. It is empty for a node that joins.
    pub(crate) founders: Vec<NodeId>,
    /// The addresses of the node and of its peers.
    pub(crate) addresses: BTreeMap<NodeId, SocketAddr>,
    pub(crate) is_witness: bool,
    /// The occasion on which it may vote without its data.
    pub(crate) occasion: Option<String>,
}

/// The replica of a process, through which the operator reads the status and changes the members.
#[derive(Clone)]
pub(crate) enum Node {
    Data(Replica<Hall>),
    Witness(Replica<Witness>),
}

/// Evaluates an expression for the replica of either kind of node.
macro_rules! on {
    ($node:expr, $replica:ident => $expression:expr) => {
        match $node {
            Node::Data($replica) => $expression,
            Node::Witness($replica) => $expression,
        }
    };
}

impl Node {
    pub(crate) fn status(&self) -> ReplicaStatus {
        on!(self, replica => replica.status())
    }

    /// What the node waits for, and what helps.
    pub(crate) fn note(&self) -> String {
        self.status().situation.unwrap_or_default()
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        on!(self, replica => replica.caught_up() && replica.remembers())
    }

    pub(crate) fn members(&self) -> Arc<Membership> {
        on!(self, replica => replica.members())
    }

    pub(crate) fn change(
        &self,
        edit: impl Fn(&mut Membership) + Send + 'static,
        deadline: Instant,
    ) -> Result<(), ChangeError> {
        on!(self, replica => replica.change_members(edit, deadline).map(drop))
    }

    pub(crate) fn take_snapshot(&self) {
        on!(self, replica => replica.trigger_snapshot());
    }

    pub(crate) fn transfer_leadership(&self, to: NodeId) {
        on!(self, replica => replica.transfer_leadership(to));
    }

    pub(crate) fn stop(self) {
        on!(self, replica => replica.stop());
    }
}

thread_local! {
    /// For each host, the place for the replica of its process.
    static PLACES: RefCell<BTreeMap<String, Weak<OnceLock<Node>>>> = RefCell::default();
}

/// Returns the place that gets the replica of the next process on `host`.
pub(crate) fn expect_node(host: &Host) -> Arc<OnceLock<Node>> {
    let place = Arc::default();
    PLACES.with_borrow_mut(|places| places.insert(host.name().to_owned(), Arc::downgrade(&place)));
    place
}

fn publish(node: Node) {
    let host = Host::current().unwrap();
    if let Some(place) = PLACES.with_borrow(|places| places.get(host.name()).and_then(Weak::upgrade)) {
        assert!(place.set(node).is_ok(), "a process starts one replica");
    }
}

#[allow(dead_code, reason = "nothing calls the `main` of the guide")]
mod guide {
    use super::{Node, Setup, Witness, publish};

    include!(concat!(env!("OUT_DIR"), "/main.rs"));

    /// The library as the guide sees it. `serve` returns no handle of its replica, so the
    /// constructor of the service publishes one.
    mod raft_core {
        pub(super) use ::raft_core::{core, sim, wal};

        pub(super) mod replica {
            pub(crate) use ::raft_core::replica::*;

            use crate::service::{Hall, Node, publish};

            pub(crate) struct RaftService;

            impl RaftService {
                #[allow(clippy::new_ret_no_self, reason = "it returns the service of the library")]
                pub(crate) fn new(replica: Replica<Hall>, cluster: u64) -> impl fiber_rpc::Service {
                    publish(Node::Data(replica.clone()));
                    ::raft_core::replica::RaftService::new(replica, cluster)
                }
            }
        }
    }

    pub(crate) type State = Hall;

    pub(crate) fn book_at(nodes: [SocketAddr; 3], name: &str) -> Option<u64> {
        book(nodes, name).ok()
    }

    /// Runs a node until its replica fails.
    pub(crate) fn run(setup: &Setup, disk: impl Disk) -> Result<(), Failure> {
        let ids = [0, 1, 2].map(NodeId);
        if setup.is_witness {
            let replica = start(setup, Witness, disk)?;
            publish(Node::Witness(replica.clone()));
            let service = ::raft_core::replica::RaftService::new(replica.clone(), CLUSTER);
            listen(setup, Server::builder().service(service), &replica)
        } else if setup.founders == ids && setup.addresses.keys().eq(&ids) && setup.occasion.is_none() {
            tracing::info!("the code of the guide runs");
            serve(setup.id.0 as usize, ids.map(|id| setup.addresses[&id]), disk)
        } else {
            let replica = start(setup, Hall::default(), disk)?;
            let server = Server::builder()
                .service(RaftService::new(replica.clone(), CLUSTER))
                .service(SeatsServer::new(Desk(replica.clone())));
            listen(setup, server, &replica)
        }
    }

    /// Makes a stopped node the only member of a new group.
    pub(crate) fn recover(setup: &Setup, disk: impl Disk) -> Result<(), Failure> {
        ::raft_core::recovery::recover(config(setup), Hall::default(), Arc::new(disk), transport(setup))?;
        Ok(())
    }

    fn config(setup: &Setup) -> ReplicaConfig {
        let voters = if setup.founders.is_empty() { vec![setup.id] } else { setup.founders.clone() };
        let mut config = ReplicaConfig::new(setup.id, voters, format!("data/{}", setup.id));
        config.segment_bytes = 64 << 10;
        config.fill_bytes = 64 << 10;
        config.vote_without_data = setup.occasion.as_ref().map(|occasion| occasion.parse().unwrap());
        config
    }

    fn transport(setup: &Setup) -> Arc<RpcTransport> {
        let mut peers = setup.addresses.clone();
        peers.remove(&setup.id);
        Arc::new(RpcTransport::new(CLUSTER, &peers, &ChannelConfig::lan()))
    }

    fn start<S: StateMachine>(setup: &Setup, machine: S, disk: impl Disk) -> Result<Replica<S>, Failure> {
        let start = if setup.founders.is_empty() { Replica::join } else { Replica::start };
        Ok(start(config(setup), machine, Arc::new(disk), transport(setup))?.with_forwarding())
    }

    fn listen<S: StateMachine>(
        setup: &Setup,
        server: fiber_rpc::ServerBuilder,
        replica: &Replica<S>,
    ) -> Result<(), Failure> {
        server.plaintext(Plaintext::Anywhere).bind(setup.addresses[&setup.id])?.spawn();
        replica.wait_fatal().map_or(Ok(()), |error| Err(error.into()))
    }
}
