//! The states of all members, for `status`, `top` and `transfer --away`. The given addresses are
//! only the way in: the node with the newest knowledge names the members, and each is asked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use kv_client::RuntimeClerk;
use kv_node::peers::full_status::FullStatus;
use kv_node::verdict::{ShardFacts, Vitals};
use kv_protocol::command::{Health, Role};
use kv_protocol::wire::shards::{Listed, Report};

use crate::causes;
use crate::endpoints::{Endpoint, at_once};

/// One node in a [`Survey`].
#[derive(Clone, Debug)]
pub(crate) struct Look {
    /// Not known for a given address that does not answer.
    pub(crate) id: Option<u64>,
    pub(crate) address: String,
    pub(crate) at: Instant,
    /// Its cluster ID, if it names one.
    pub(crate) cluster: Option<String>,
    pub(crate) status: Result<FullStatus, String>,
    pub(crate) vitals: Option<Vitals>,
}

impl Look {
    /// Says why the node does not answer, if it does not.
    pub(crate) fn silence(&self) -> Option<String> {
        let node = self.id.map(|id| format!("node {id} at ")).unwrap_or_default();
        let cause = causes::of_node(self.status.as_ref().err()?);
        Some(format!("kvctl: {node}{} does not answer: {cause}", self.address))
    }
}

/// All shards at about one moment.
pub(crate) struct Surveys {
    /// The cluster or shard at the given addresses.
    pub(crate) given: Survey,
    /// `None` without shards.
    pub(crate) report: Option<Report>,
    /// One for each shard of the report.
    shards: Vec<Survey>,
}

impl Surveys {
    /// Asks the nodes at `endpoints`, and those of all shards that they name. If they do not
    /// answer, the shards are those of the `earlier` report.
    pub(crate) fn take(clerk: &RuntimeClerk, endpoints: &[Endpoint], earlier: Option<&Report>) -> Surveys {
        let given = Survey::take(clerk, endpoints);
        let mut answering = given.nodes.iter().filter(|look| look.status.is_ok());
        let report = answering.find_map(|look| Endpoint::new(look.address.clone()).shards(clerk).ok());
        let report = report.or_else(|| earlier.cloned()).filter(|report| report.enabled);
        let listed = report.as_ref().map_or(&[][..], |report| &report.shards);
        let addresses = |shard: &Listed| [&shard.nodes[..], &shard.witnesses].concat();
        let is_given = |shard: &Listed| {
            given.nodes.iter().any(|look| look.status.is_ok() && addresses(shard).contains(&look.address))
        };
        let is_one_shard = listed.iter().filter(|shard| is_given(shard)).count() == 1;
        let shards = at_once(listed, |shard: &Listed| {
            if is_one_shard && is_given(shard) {
                return given.clone();
            }
            Survey::take(clerk, &Endpoint::all(addresses(shard)))
        });
        Surveys { given, report, shards }
    }

    /// Each shard, or without shards the cluster.
    pub(crate) fn each(&self) -> impl Iterator<Item = (Option<&Listed>, &Survey)> {
        let shards = self.report.iter().flat_map(|report| &report.shards).map(Some).zip(&self.shards);
        shards.chain(self.report.is_none().then_some((None, &self.given)))
    }

    /// The nodes of all shards.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Look> {
        self.each().flat_map(|(_, survey)| &survey.nodes)
    }
}

/// One cluster or shard at about one moment.
#[derive(Clone)]
pub(crate) struct Survey {
    /// The members, then other nodes that answer at a given address. If no node answers: the given
    /// addresses.
    pub(crate) nodes: Vec<Look>,
    /// The ids of the members.
    pub(crate) members: BTreeSet<u64>,
    /// What the leader reports. Empty without a leader.
    pub(crate) health: Health,
}

impl Survey {
    /// Asks the nodes at `endpoints`, and then the members that have not answered there.
    pub(crate) fn take(clerk: &RuntimeClerk, endpoints: &[Endpoint]) -> Survey {
        let mut looks = ask(clerk, endpoints);
        // An answer may name members that the first nodes do not know.
        let members = loop {
            let members = newest(&looks).map(|(_, status)| status.all_members()).unwrap_or_default();
            let unasked = members
                .iter()
                .filter(|member| !looks.iter().any(|it| it.id == Some(member.id) || it.address == member.rpc))
                .map(|member| member.rpc.clone());
            let unasked = Endpoint::all(unasked);
            if unasked.is_empty() {
                break members;
            }
            looks.extend(ask(clerk, &unasked));
        };
        let Some((address, status)) = newest(&looks) else {
            return Survey { nodes: looks, members: BTreeSet::new(), health: Health::default() };
        };
        let leader = (status.role == Role::Leader).then(|| Endpoint::new(address.to_owned()));
        let mut health = leader.and_then(|leader| leader.health(clerk)).unwrap_or_default();
        health.witnesses = status.witnesses.iter().map(|member| member.id).collect();
        let mut nodes: Vec<Look> =
            members.iter().map(|member| look_at(member.id, &member.rpc, &looks)).collect();
        let process = |look: &Look| {
            look.status.as_ref().ok().map(|status| (status.id, status.pid, look.cluster.clone()))
        };
        for look in looks.into_iter().filter(|look| look.status.is_ok()) {
            if !nodes.iter().any(|shown| process(shown) == process(&look)) {
                nodes.push(look);
            }
        }
        Survey { nodes, members: members.iter().map(|member| member.id).collect(), health }
    }

    /// The zone of a member, also without a leader.
    pub(crate) fn zone_of(&self, id: u64) -> Option<&str> {
        let reported = self.health.zones.get(&id).map(String::as_str);
        reported.or_else(|| self.member_looks().iter().find_map(|look| look.vitals.as_ref()?.zone_of(id)))
    }

    /// The members. If no node names any: the given addresses.
    pub(crate) fn member_looks(&self) -> &[Look] {
        if self.members.is_empty() { &self.nodes } else { &self.nodes[..self.members.len()] }
    }

    /// Whether all members answer, agree on a leader and are up for it, and there is one cluster.
    pub(crate) fn is_healthy(&self) -> bool {
        let members = self.nodes.iter().filter(|look| look.id.is_some_and(|id| self.members.contains(&id)));
        let leaders: BTreeSet<Option<u64>> =
            members.map(|look| look.status.as_ref().ok().and_then(|status| status.leader_id)).collect();
        leaders.len() == 1
            && !leaders.contains(&None)
            && self.health.members.iter().all(|it| it.is_up)
            && self.split().is_none()
    }

    /// The leader with the highest term, if one answers.
    pub(crate) fn leader(&self) -> Option<Endpoint> {
        let (address, status) = newest(&self.nodes)?;
        (status.role == Role::Leader).then(|| Endpoint::new(address.to_owned()))
    }

    /// Where other machines reach the Redis port of the leader.
    pub(crate) fn redis_address(&self) -> Option<String> {
        let (_, status) = newest(&self.nodes)?;
        let member = status.members.iter().find(|member| member.id == status.id)?;
        match member.resp.parse::<std::net::SocketAddr>() {
            Ok(any) if any.ip().is_unspecified() => {
                Some(format!("{}:{}", member.rpc.rsplit_once(':')?.0, any.port()))
            }
            _ => Some(member.resp.clone()),
        }
    }

    /// Says so if the nodes have different cluster IDs.
    pub(crate) fn split(&self) -> Option<String> {
        let mut clusters: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for look in &self.nodes {
            if let Some(cluster) = &look.cluster {
                clusters.entry(cluster).or_default().push(&look.address);
            }
        }
        let parts = Vec::from_iter(
            clusters.iter().map(|(id, addresses)| format!("{id} at {}", addresses.join(", "))),
        );
        (parts.len() > 1).then(|| format!(
"kvctl: these nodes belong to {} clusters: {}. Correct the addresses, or stop the nodes of the wrong cluster", parts.len(), parts.join("; ")))
    }

    /// Whether a node answers, follows `leader`, and neither loads nor is stalled.
    pub(crate) fn follows(&self, id: u64, leader: u64) -> bool {
        let able = self.nodes.iter().filter(|look| !look.vitals.as_ref().is_some_and(Vitals::is_hindered));
        let mut states = able.filter_map(|look| look.status.as_ref().ok());
        states.any(|status| status.id == id && status.leader_id == Some(leader))
    }
}

/// Asks all at the same time.
fn ask(clerk: &RuntimeClerk, endpoints: &[Endpoint]) -> Vec<Look> {
    let ask_one = |endpoint: &Endpoint| {
        let answer = endpoint.status(clerk);
        let cluster = answer.as_ref().ok().and_then(|answer| answer.cluster_id.clone());
        let vitals = answer.as_ref().ok().and_then(|answer| answer.vitals.clone());
        let status = answer.map(|answer| answer.status);
        let id = status.as_ref().ok().map(|status| status.id);
        Look { id, address: endpoint.address.clone(), at: Instant::now(), cluster, status, vitals }
    };
    at_once(endpoints, ask_one)
}

/// Returns the address and the answer of the node that knows the members best: the newest leader.
fn newest(looks: &[Look]) -> Option<(&str, &FullStatus)> {
    let answers = looks.iter().filter_map(|look| Some((&*look.address, look.status.as_ref().ok()?)));
    answers.max_by_key(|(_, it)| ShardFacts::recency(it))
}

/// Returns the answer of member `id`, whose recorded address is `address`, or why there is none.
fn look_at(id: u64, address: &str, looks: &[Look]) -> Look {
    let own = looks.iter().filter(|look| look.id == Some(id)).min_by_key(|look| look.address != address);
    own.cloned().unwrap_or_else(|| {
        let look = looks.iter().find(|look| look.address == address).expect("each member was asked");
        let status = look.status.clone().and_then(|other| Err(format!("node {} answers there", other.id)));
        Look { id: Some(id), status, vitals: None, ..look.clone() }
    })
}
