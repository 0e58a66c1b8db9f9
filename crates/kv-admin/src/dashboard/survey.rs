//! `Surveyor`: asks the members of all shards for their states, and has them [judged](judge).
//!
//! It asks only on demand. A survey waits for at most three calls in a row, however many shards
//! there are.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::Channel;
use fiber_runtime::sync::Mutex;
use fiber_runtime::time;
use kv_config::Config;
use kv_node::group::Group;
use kv_node::peers::connections::Peers;
use kv_node::peers::full_status::FullStatus;
use kv_node::peers::view::MemberView;
use kv_node::status::StatusReporter;
use kv_node::topology::inquiries::Inquiries;
use kv_node::verdict::{Facts, NodeFacts, ShardFacts, Verdict, Vitals, judge};
use kv_process::runtime::at_once;
use kv_protocol::command::{Health, Member};
use kv_protocol::slots::{FIRST_SHARD, ReplicaSet, Shard, ShardId};
use kv_protocol::wire::ask_health;
use kv_protocol::wire::proto::{KvClient, StatusRequest};
use raft_core::core::NodeId;
use serde::Deserialize;

use super::journal::Journal;

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_millis(800);

/// How long a finished survey is cached.
const MAX_AGE: Duration = Duration::from_millis(500);

/// The whole store at about one moment.
pub(crate) struct Survey {
    pub(crate) facts: Facts,
    pub(crate) verdict: Verdict,
    /// The shard of this node.
    pub(super) own_shard: ShardId,
    /// The addresses of the members of each shard, in the order of the facts.
    members: Vec<Vec<Member>>,
    ended: Instant,
}

impl Survey {
    /// Each shard, with the addresses of its nodes.
    pub(super) fn shards(&self) -> impl Iterator<Item = (&ShardFacts, &Vec<Member>)> {
        self.facts.shards.iter().zip(&self.members)
    }
}

/// The JSON of `Kv.Status`.
#[derive(Clone, Deserialize)]
struct Answer {
    #[serde(flatten)]
    status: FullStatus,
    vitals: Vitals,
}

pub struct Surveyor {
    config: Arc<Config>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    inquiries: Arc<Inquiries>,
    journal: Arc<Journal>,
    reporter: Arc<StatusReporter>,
    /// Held during a survey, so that all who wait meanwhile share it.
    last: Mutex<Option<Arc<Survey>>>,
}

impl Surveyor {
    pub fn new(
        config: &Arc<Config>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        inquiries: &Arc<Inquiries>,
        journal: &Arc<Journal>,
        reporter: &Arc<StatusReporter>,
    ) -> Arc<Surveyor> {
        Arc::new(Surveyor {
            config: Arc::clone(config),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            inquiries: Arc::clone(inquiries),
            journal: Arc::clone(journal),
            reporter: Arc::clone(reporter),
            last: Mutex::new(None),
        })
    }

    /// Returns a recent survey, and waits for a new one if there is none.
    pub(crate) fn recent(&self) -> Arc<Survey> {
        let mut last = self.last.lock();
        last.take_if(|survey| time::now() >= survey.ended + MAX_AGE);
        Arc::clone(last.get_or_insert_with(|| Arc::new(self.survey())))
    }

    fn survey(&self) -> Survey {
        let mut facts = Facts::default();
        let routes = self.group.store.routes();
        let own_shard = routes.as_ref().map_or(FIRST_SHARD, |routes| routes.own.shard);
        let shards = match &routes {
            None => vec![self.own_shard(FIRST_SHARD)],
            Some(routes) => {
                facts.is_sharded = true;
                facts.breaches = self.inquiries.breaches(&routes.map);
                facts.move_problem =
                    routes.map.task().map(|_| routes.map.problem.clone()).unwrap_or_default();
                at_once(&routes.map.shards, |(id, listed)| {
                    if *id == own_shard { self.own_shard(*id) } else { self.other_shard(*id, listed) }
                })
            }
        };
        let members;
        (facts.shards, members) = shards.into_iter().unzip();
        if self.group.replica.get().is_none() || (routes.is_none() && facts.has_sharded_node()) {
            facts.starting_node = Some(self.group.id().0);
        }
        Survey { verdict: judge(&facts), facts, own_shard, members, ended: time::now() }
    }

    fn own_shard(&self, id: ShardId) -> (ShardFacts, Vec<Member>) {
        let members = self.members.all_members_now();
        let channel = |id: u64| Some(self.peers.channel_to(&self.members.target(NodeId(id))?));
        let nodes = at_once(&members, |&Member { id, .. }| {
            let answer = if id == self.group.id().0 {
                Some(Answer { status: self.reporter.full_status(), vitals: self.reporter.vitals_now() })
            } else {
                channel(id).and_then(|channel| self.ask(&channel))
            };
            let mut node = node_facts(id, answer);
            node.vitals = node.vitals.or_else(|| self.journal.last_vitals(id));
            node
        });
        let mut shard =
            ShardFacts { id, name: self.config.settings.cluster.clone(), nodes, health: Health::default() };
        shard.health = self.health(&shard, channel);
        (shard, members)
    }

    /// The map is only the way in: the node with the newest knowledge names the members.
    fn other_shard(&self, id: ShardId, listed: &Shard) -> (ShardFacts, Vec<Member>) {
        let ask = |address: &str| self.ask(&self.peers.pooled_channel(address)?);
        let answers = at_once(&listed.nodes, |address| ask(address));
        let statuses = answers.iter().flatten().map(|answer| &answer.status);
        let members = match statuses.max_by_key(|status| ShardFacts::recency(status)) {
            Some(newest) => newest.all_members(),
            None if listed.replica_set.members.is_empty() => ReplicaSet::of_peer_ports(&listed.nodes).members,
            None => listed.replica_set.members.clone(),
        };
        let nodes = at_once(&members, |member| {
            let known = answers.iter().flatten().find(|answer| answer.status.id == member.id).cloned();
            let is_new = !listed.nodes.contains(&member.rpc);
            node_facts(member.id, known.or_else(|| is_new.then(|| ask(&member.rpc))?))
        });
        let mut shard = ShardFacts { id, name: listed.name.clone(), nodes, health: Health::default() };
        let channel = |id| self.peers.pooled_channel(&members.iter().find(|member| member.id == id)?.rpc);
        shard.health = self.health(&shard, channel);
        (shard, members)
    }

    fn ask(&self, channel: &Channel) -> Option<Answer> {
        let deadline = self.group.call_deadline(TIMEOUT);
        let client = KvClient::new(self.peers.counted(channel.clone()));
        serde_json::from_str(&client.status(&StatusRequest {}, deadline).ok()?.json).ok()
    }

    /// Asks the leader, or else a follower for its copy.
    fn health(&self, shard: &ShardFacts, channel: impl Fn(u64) -> Option<Channel>) -> Health {
        let channel = shard.leader().and(shard.newest()).and_then(|node| channel(node.id));
        let ask = |channel| ask_health(self.peers.counted(channel), self.group.call_deadline(TIMEOUT)).ok();
        let mut health = channel.and_then(ask).unwrap_or_default();
        health.witnesses = shard.witnesses();
        health
    }
}

/// Another node at the address of a member does not count as that member.
fn node_facts(id: u64, answer: Option<Answer>) -> NodeFacts {
    match answer.filter(|answer| answer.status.id == id) {
        Some(Answer { status, vitals }) => NodeFacts { id, status: Some(status), vitals: Some(vitals) },
        None => NodeFacts { id, status: None, vitals: None },
    }
}
