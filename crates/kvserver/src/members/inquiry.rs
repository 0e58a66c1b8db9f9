//! Asks for the nodes of a cluster at every known place. A running node does so in each round, and
//! `recover` once.

use std::collections::BTreeMap;

use fiber_runtime::FiberBuilder;
use raft_core::core::NodeId;

use super::facts::{Answer, Conf, Introduction, Place, Reply, recorded_place};

/// Most places that one inquiry asks. Those that it begins with are always asked.
const MAX_PLACES: usize = 2048;

/// Asks the process at a place, which should be this node. The error is text for operators.
pub(crate) trait Ask: Fn(NodeId, &str) -> Result<Reply, String> + Clone + Send + 'static {}

impl<F: Fn(NodeId, &str) -> Result<Reply, String> + Clone + Send + 'static> Ask for F {}

/// Asks at the places of the own log and conf file and at `further` ones at the same time, and then
/// at those that the answers name. Each further place comes with [`Answer::is_expected`].
pub(super) fn inquire(
    conf: &Conf,
    own: &Introduction,
    further: impl IntoIterator<Item = (Place, bool)>,
    ask: &impl Ask,
) -> Vec<Answer> {
    let mut places: BTreeMap<Place, bool> = BTreeMap::new();
    places.extend(further);
    let members = own.data().map_or(&[][..], |data| data.members.members());
    let recorded = members.iter().filter_map(|member| Some((member.id, recorded_place(member)?.clone())));
    let configured = conf.nodes.keys().filter_map(|id| Some((*id, conf.place(*id)?.clone())));
    places.extend(recorded.chain(configured).map(|place| (place, true)));

    let cluster = own.data().map_or(0, |data| data.cluster);
    let mut answers: Vec<Answer> = Vec::new();
    loop {
        places.retain(|(_, place), _| own.addresses.first() != Some(place));
        if places.is_empty() {
            return answers;
        }
        let spawn = |((id, place), is_expected): (Place, bool)| {
            let ask = ask.clone();
            let name = conf.name.clone();
            FiberBuilder::new().name("introduce").spawn(move || {
                let reply = ask(id, &place).and_then(|reply| check(reply, id, &name));
                Answer { id, place, is_expected, reply }
            })
        };
        let asked: Vec<_> = std::mem::take(&mut places).into_iter().map(spawn).collect();
        answers.extend(asked.into_iter().filter_map(|asked| asked.join().ok()));
        let peers =
            answers.iter().filter_map(|answer| answer.node()?.data()).filter(|data| data.is_of(cluster));
        let is_new =
            |(id, place): &&Place| !answers.iter().any(|answer| (answer.id, &answer.place) == (*id, place));
        let named =
            peers.flat_map(|data| &data.places).filter(is_new).take(MAX_PLACES.saturating_sub(answers.len()));
        places.extend(named.map(|place| (place.clone(), false)));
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
