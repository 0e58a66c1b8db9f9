//! The states of all members, for `status`, `top` and `transfer --away`. The given addresses are
//! only the way in: the node with the newest knowledge names the members, and each is asked.

use std::collections::BTreeSet;
use std::time::Instant;

use super::endpoints::Endpoint;
use crate::clerk::BlockingClerk;
use crate::command::{Health, NodeStatus, Role};

/// One node in a [`Survey`].
#[derive(Clone, Debug)]
pub(super) struct Look {
    /// Not known for a given address that does not answer.
    pub(super) id: Option<u64>,
    pub(super) place: String,
    pub(super) at: Instant,
    pub(super) status: Result<NodeStatus, String>,
}

/// The cluster at about one moment.
pub(super) struct Survey {
    /// The members, then other nodes that answer at a given address. If no node answers: the given
    /// addresses.
    pub(super) nodes: Vec<Look>,
    /// The ids of the members.
    pub(super) members: BTreeSet<u64>,
    /// What the leader reports. Empty without a leader, or with one of an earlier release.
    pub(super) health: Health,
}

impl Survey {
    /// Asks the nodes at `endpoints`, and then the members that have not answered there.
    pub(super) fn take(clerk: &BlockingClerk, endpoints: &[Endpoint]) -> Survey {
        let mut looks = ask(clerk, endpoints);
        // An answer may name members that the first nodes do not know.
        let members = loop {
            let members = newest(&looks).map(|(_, status)| status.members.clone()).unwrap_or_default();
            let unasked: Vec<Endpoint> = members
                .iter()
                .filter(|member| !looks.iter().any(|it| it.id == Some(member.id) || it.place == member.rpc))
                .map(|member| Endpoint::new(member.rpc.clone()))
                .collect();
            if unasked.is_empty() {
                break members;
            }
            looks.extend(ask(clerk, &unasked));
        };
        let Some((place, status)) = newest(&looks) else {
            return Survey { nodes: looks, members: BTreeSet::new(), health: Health::default() };
        };
        let leader = (status.role == Role::Leader).then(|| Endpoint::new(place.to_owned()));
        let health = leader.and_then(|leader| leader.health(clerk)).unwrap_or_default();
        let mut nodes: Vec<Look> =
            members.iter().map(|member| look_at(member.id, &member.rpc, &looks)).collect();
        let process = |look: &Look| look.status.as_ref().ok().map(|status| (status.id, status.pid));
        for look in looks.into_iter().filter(|look| look.status.is_ok()) {
            if !nodes.iter().any(|shown| process(shown) == process(&look)) {
                nodes.push(look);
            }
        }
        Survey { nodes, members: members.iter().map(|member| member.id).collect(), health }
    }

    /// Whether all members answer, agree on a leader, and are up for that leader.
    pub(super) fn is_healthy(&self) -> bool {
        let members = self.nodes.iter().filter(|look| look.id.is_some_and(|id| self.members.contains(&id)));
        let leaders: BTreeSet<Option<u64>> =
            members.map(|look| look.status.as_ref().ok().and_then(|status| status.leader_id)).collect();
        leaders.len() == 1 && !leaders.contains(&None) && self.health.members.iter().all(|it| it.is_up)
    }

    /// Whether a node answers and follows `leader`.
    pub(super) fn follows(&self, id: u64, leader: u64) -> bool {
        let mut states = self.nodes.iter().filter_map(|look| look.status.as_ref().ok());
        states.any(|status| status.id == id && status.leader_id == Some(leader))
    }
}

/// Asks all at the same time.
fn ask(clerk: &BlockingClerk, endpoints: &[Endpoint]) -> Vec<Look> {
    let ask_one = |endpoint: &Endpoint| {
        let status = endpoint.status(clerk);
        let id = status.as_ref().ok().map(|status| status.id);
        Look { id, place: endpoint.place.clone(), at: Instant::now(), status }
    };
    std::thread::scope(|scope| {
        let asked: Vec<_> = endpoints.iter().map(|endpoint| scope.spawn(move || ask_one(endpoint))).collect();
        asked.into_iter().map(|thread| thread.join().expect("asking a node does not panic")).collect()
    })
}

/// Returns the place and the answer of the node that knows the members best: the newest leader.
fn newest(looks: &[Look]) -> Option<(&str, &NodeStatus)> {
    let answers = looks.iter().filter_map(|look| Some((&*look.place, look.status.as_ref().ok()?)));
    answers.max_by_key(|(_, it)| (it.leader_id.is_some(), it.term, it.role == Role::Leader, it.commit_index))
}

/// Returns the answer of member `id`, whose recorded address is `place`, or why there is none.
fn look_at(id: u64, place: &str, looks: &[Look]) -> Look {
    let own = looks.iter().filter(|look| look.id == Some(id)).min_by_key(|look| look.place != place);
    own.cloned().unwrap_or_else(|| {
        let look = looks.iter().find(|look| look.place == place).expect("each member was asked");
        let status = look.status.clone().and_then(|other| Err(format!("node {} answers there", other.id)));
        Look { id: Some(id), status, ..look.clone() }
    })
}
