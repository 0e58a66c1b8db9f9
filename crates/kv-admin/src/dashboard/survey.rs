//! `Surveyor`: asks the members of all shards for their states, and has them [judged](judge).
//!
//! It asks only on demand. A survey waits for at most three calls in a row, however many shards
//! there are.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Channel, Code, NotSent};
use fiber_runtime::sync::Mutex;
use fiber_runtime::time;
use kv_config::Config;
use kv_node::group::Group;
use kv_node::peers::connections::Peers;
use kv_node::peers::full_status::FullStatus;
use kv_node::peers::view::MemberView;
use kv_node::status::StatusReporter;
use kv_node::topology::inquiries::Inquiries;
use kv_node::verdict::{Facts, NodeFacts, Refusal, ShardFacts, Verdict, Vitals, judge};
use kv_process::runtime::at_once;
use kv_process::sorting::SharedSort as _;
use kv_protocol::command::Member;
use kv_protocol::slots::{FIRST_SHARD, ReplicaSet, Routes, Shard, ShardId};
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
#[derive(Deserialize)]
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

    /// As a witness of a shard, keeps its copy of the slot map current. When the data nodes are
    /// down, nobody else can report the other shards to it.
    pub(super) fn follow_map(&self) {
        if self.group.config.is_witness && self.journal.has_sharded_node() {
            self.inquiries.ask_for_routes();
        }
    }

    fn survey(&self) -> Survey {
        let survey = self.survey_by(self.inquiries.known_routes());
        if self.group.config.is_witness && !survey.facts.is_sharded && survey.facts.has_sharded_node() {
            self.inquiries.ask_for_routes();
            return self.survey_by(self.inquiries.known_routes());
        }
        survey
    }

    fn survey_by(&self, routes: Option<Arc<Routes>>) -> Survey {
        let own = self.group.id().0;
        let outsider = self.members.outside().map(|text| (own, text));
        let mut facts = Facts { outsider, ..Facts::default() };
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
            facts.starting_node = Some(own);
        }
        Survey { verdict: judge(&facts), facts, own_shard, members, ended: time::now() }
    }

    /// This node may be behind, so the node with the newest knowledge names the members.
    fn own_shard(&self, id: ShardId) -> (ShardFacts, Vec<Member>) {
        let channel = |member: &Member| match self.members.target(NodeId(member.id)) {
            Some(target) => Some(self.peers.channel_to(&target)),
            None => self.peers.pooled_channel(&member.rpc),
        };
        let ask = |member: &Member| {
            if member.id == self.group.id().0 {
                let status = Some(self.reporter.full_status());
                let vitals = Some(self.reporter.vitals_now());
                return NodeFacts { id: member.id, status, vitals, refusal: None };
            }
            let mut node = as_member(member.id, &self.ask(channel(member)));
            node.vitals = node.vitals.or_else(|| self.journal.last_vitals(member.id));
            node
        };
        let known = self.members.all_members_now();
        let asked = at_once(&known, ask);
        let members = newest_members(&asked).unwrap_or(known);
        let nodes = at_once(&members, |member| {
            asked.iter().find(|node| node.id == member.id).map_or_else(|| ask(member), NodeFacts::clone)
        });
        let shard =
            ShardFacts { id, name: self.config.settings.cluster.clone(), nodes, ..Default::default() };
        (self.with_health(shard, &members, channel), members)
    }

    /// The map is only the way in: the node with the newest knowledge names the members.
    fn other_shard(&self, id: ShardId, listed: &Shard) -> (ShardFacts, Vec<Member>) {
        let ReplicaSet { members: data_nodes, witnesses, .. } = &listed.replica_set;
        let addresses = Vec::from_iter(listed.nodes.iter().chain(witnesses.iter().map(|it| &it.rpc)));
        let ask = |address: &str| self.ask(self.peers.pooled_channel(address));
        let asked = at_once(&addresses, |address| ask(address));
        let members = newest_members(&asked).unwrap_or_else(|| {
            let guessed = ReplicaSet::of_peer_ports(&listed.nodes).members;
            let mut all = [if data_nodes.is_empty() { &guessed[..] } else { data_nodes }, witnesses].concat();
            all.shared_sort_by_key(|member| member.id);
            all
        });
        let nodes = at_once(&members, |member| {
            let answer = asked.iter().find(|node| node.status.is_some() && node.id == member.id);
            let at_address = addresses.iter().position(|it| **it == member.rpc).map(|index| &asked[index]);
            as_member(member.id, &answer.or(at_address).map_or_else(|| ask(&member.rpc), NodeFacts::clone))
        });
        let mut shard = ShardFacts { id, name: listed.name.clone(), nodes, ..Default::default() };
        shard.health.witnesses = witnesses.iter().map(|member| member.id).collect();
        (self.with_health(shard, &members, |member| self.peers.pooled_channel(&member.rpc)), members)
    }

    /// Returns the facts of whichever node answers. Without an answer, their ID means nothing.
    fn ask(&self, channel: Option<Channel>) -> NodeFacts {
        let Some(channel) = channel else { return NodeFacts::default() };
        let client = KvClient::new(self.peers.counted(channel.clone()));
        match client.status(&StatusRequest {}, self.group.call_deadline(TIMEOUT)) {
            Ok(response) => match serde_json::from_str(&response.json) {
                Ok(Answer { status, vitals }) => {
                    NodeFacts { id: status.id, status: Some(status), vitals: Some(vitals), refusal: None }
                }
                Err(_) => NodeFacts::default(),
            },
            Err(CallError::NotSent { reason: NotSent::Disconnected { cause }, .. }) => {
                let refusal = match channel.refusal() {
                    Some(Code::InvalidArgument) => Some(Refusal::Handshake(cause.to_string())),
                    Some(Code::Unauthenticated) => Some(Refusal::Login(cause.to_string())),
                    _ => None,
                };
                NodeFacts { refusal, ..NodeFacts::default() }
            }
            Err(_) => NodeFacts::default(),
        }
    }

    /// Asks the leader for the health of the members, or else a follower for its copy.
    fn with_health(
        &self,
        mut shard: ShardFacts,
        members: &[Member],
        channel: impl Fn(&Member) -> Option<Channel>,
    ) -> ShardFacts {
        let newest = shard.leader().and(shard.newest());
        let channel = newest.and_then(|node| channel(members.iter().find(|member| member.id == node.id)?));
        let ask = |channel| ask_health(self.peers.counted(channel), self.group.call_deadline(TIMEOUT)).ok();
        let witnesses = shard.witnesses();
        shard.health = channel.and_then(ask).unwrap_or_default();
        shard.health.witnesses = witnesses;
        shard
    }
}

/// The members, as the answering node with the newest knowledge lists them.
fn newest_members(asked: &[NodeFacts]) -> Option<Vec<Member>> {
    let statuses = asked.iter().filter_map(|node| node.status.as_ref());
    statuses.max_by_key(|status| ShardFacts::recency(status)).map(FullStatus::all_members)
}

/// Another node at the address of a member does not count as that member.
fn as_member(id: u64, asked: &NodeFacts) -> NodeFacts {
    if asked.status.is_some() && asked.id != id {
        NodeFacts { id, ..NodeFacts::default() }
    } else {
        NodeFacts { id, ..asked.clone() }
    }
}
