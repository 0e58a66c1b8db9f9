//! Asks for the nodes of a cluster at every known place. A running node does so in each round, and
//! `recover` once.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::core::{NodeId, Term};
use fiber_runtime::FiberBuilder;

use super::facts::{Answer, Conf, NoAnswer, NodeInfo, PeerAddress, Question, Reply, recorded_address};
use super::start::Start;

/// Most addresses that one inquiry asks. Those that it begins with are always asked.
const MAX_ADDRESSES: usize = 2048;

/// The way by which a node asks the others about their directories. `RpcTransport` is one. The
/// receiving side answers with [`Roster::answer`](crate::replica::Roster::answer), and passes Raft
/// messages through [`Roster::accepts`](crate::replica::Roster::accepts) and
/// [`Roster::admits`](crate::replica::Roster::admits).
pub trait Inquirer: Send + Sync + 'static {
    /// Asks the process at `address`, which should be node `id`. Blocks the calling fiber only.
    ///
    /// # Errors
    /// If there is no reply until `deadline`.
    fn ask(
        &self,
        id: NodeId,
        address: &str,
        question: &Question,
        deadline: Instant,
    ) -> Result<Reply, NoAnswer>;

    /// Sets the start that each Raft message of this node names, before the first one is sent.
    fn name_start(&self, start: Start);

    /// Reports that the process of node `id` is at `address`. A transport learns addresses by
    /// itself, but cannot choose between two directories of a node.
    fn reach(&self, id: NodeId, address: &str);

    /// Addresses of nodes, this one included, beyond those of the [`Conf`]. Each comes with whether
    /// the program has configured it.
    fn addresses(&self) -> Vec<((NodeId, String), bool)> {
        Vec::new()
    }

    /// Asks node `id` to transfer its leadership if it leads in `term` or an earlier one. That
    /// saves an election timeout when a member returns without its data.
    fn end_term(&self, id: NodeId, term: Term, deadline: Instant) {
        let _ = (id, term, deadline);
    }

    /// The nodes that were refused for their release when they were last reached. Their Raft
    /// messages are dropped.
    fn outdated_nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }
}

/// Asks the process at an address, which should be this node.
pub trait Ask: Fn(NodeId, &str) -> Result<Reply, NoAnswer> + Clone + Send + 'static {}

impl<F: Fn(NodeId, &str) -> Result<Reply, NoAnswer> + Clone + Send + 'static> Ask for F {}

/// Asks at the addresses of the own log and conf file and at `further` ones at the same time, and
/// then at those that the answers name. Each further address comes with [`Answer::is_expected`].
pub(crate) fn inquire(
    conf: &Conf,
    own: &NodeInfo,
    further: impl IntoIterator<Item = (PeerAddress, bool)>,
    ask: &impl Ask,
) -> Vec<Answer> {
    let mut addresses: BTreeMap<PeerAddress, bool> = BTreeMap::new();
    addresses.extend(further);
    let members = own.data().map_or(&[][..], |data| data.members.members());
    let recorded = members.iter().filter_map(|member| Some((member.id, recorded_address(member)?.clone())));
    let configured = conf.nodes.keys().filter_map(|id| Some((*id, conf.address(*id)?.clone())));
    addresses.extend(recorded.chain(configured).map(|address| (address, true)));

    let cluster = own.data().map_or(0, |data| data.cluster);
    let mut answers: Vec<Answer> = Vec::new();
    loop {
        addresses.retain(|(_, address), _| own.addresses.first() != Some(address));
        if addresses.is_empty() {
            return answers;
        }
        let spawn = |((id, address), is_expected): (PeerAddress, bool)| {
            let ask = ask.clone();
            let name = conf.name.clone();
            FiberBuilder::new().name("introduce").spawn(move || {
                let reply = ask(id, &address).and_then(|reply| Ok(check(reply, id, &name)?));
                Answer { id, address, is_expected, reply }
            })
        };
        let asked: Vec<_> = std::mem::take(&mut addresses).into_iter().map(spawn).collect();
        answers.extend(asked.into_iter().filter_map(|asked| asked.join().ok()));
        let peers =
            answers.iter().filter_map(|answer| answer.node()?.data()).filter(|data| data.is_of(cluster));
        let is_new = |(id, address): &&PeerAddress| {
            !answers.iter().any(|answer| (answer.id, &answer.address) == (*id, address))
        };
        let named = peers
            .flat_map(|data| &data.addresses)
            .filter(is_new)
            .take(MAX_ADDRESSES.saturating_sub(answers.len()));
        addresses.extend(named.map(|address| (address.clone(), false)));
    }
}

/// A node with another id, or of a cluster with another name, is no answer.
fn check(reply: Reply, id: NodeId, name: &str) -> Result<Reply, String> {
    match &reply.node {
        node if node.name != name => {
            Err(format!("it belongs to the cluster {:?}, not to {name:?}", node.name))
        }
        node if node.id != id => Err(format!("node {} answers at its address", node.id)),
        _ => Ok(reply),
    }
}
