//! Inquiries: each node asks other shards for a newer map, renews its [`Permit`] by their answers,
//! and learns what the audit has found. They go to addresses and not through the router, because
//! several clusters may claim to be one shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_config::Config;
use kv_process::runtime::{at_once, spawn_for};
use kv_process::sorting::SharedSort as _;
use kv_protocol::command::{ReadMode, random};
use kv_protocol::slots::{
    Breach, BreachKind, Correction, FIRST_SHARD, Map, Ownership, PERMIT_TIME, Permit, Routes, ShardId, Slots,
    Standing,
};
use raft_core::replica::Replica;

use super::corrections::Corrector;
use crate::group::Group;
use crate::peers::connections::Peers;
use crate::peers::owners::{Inquiry, Testimony, Visitor, inquire};
use crate::peers::view::MemberView;

/// From the beginning of one round to that of the next.
const PERIOD: Duration = Duration::from_secs(1);

/// Pause between two looks whether a node that starts has caught up.
const START_PAUSE: Duration = Duration::from_millis(25);

/// Time for an answer. A round may wait twice, and two rounds must fit into [`PERMIT_TIME`].
const ANSWER_TIME: Duration = Duration::from_millis(700);

/// The number of shards that a round asks first. It asks all only if none of these has an active
/// leader.
const USUAL_SHARDS: usize = 2;

/// How long a visitor is remembered, and how many are. Further ones are ignored.
const VISIT_TIME: Duration = Duration::from_secs(5);
const MAX_VISITORS: usize = 1024;

/// What a node has heard from other shards.
pub struct Inquiries {
    config: Arc<Config>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    corrector: Arc<Corrector>,
    /// The leaders that have called from an address that the map lacks, and when.
    visitors: Spin<BTreeMap<Visitor, Instant>>,
    /// What the last audit has found.
    breaches: Spin<Vec<Breach>>,
    /// On a witness: the routes that a data node of its shard has last reported.
    reported_routes: Spin<Option<Arc<Routes>>>,
}

impl Inquiries {
    pub fn new(
        config: &Arc<Config>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        corrector: &Arc<Corrector>,
    ) -> Arc<Inquiries> {
        Arc::new(Inquiries {
            config: Arc::clone(config),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            corrector: Arc::clone(corrector),
            visitors: Spin::default(),
            breaches: Spin::default(),
            reported_routes: Spin::default(),
        })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "renew-permit", Self::renew_permit);
    }

    pub fn set_breaches(&self, breaches: Vec<Breach>) {
        drop(self.breaches.lock(|own| std::mem::replace(own, breaches)));
    }

    /// The routes for reports. A witness has them from [`Self::ask_for_routes`].
    pub fn known_routes(&self) -> Option<Arc<Routes>> {
        self.group.store.routes().or_else(|| self.reported_routes.lock(|routes| routes.clone()))
    }

    /// As a witness, asks the data nodes for the routes and the breaches. If none answers, the last
    /// routes stay.
    pub fn ask_for_routes(&self) {
        let known = self.known_routes().map(|routes| Arc::clone(&routes.map));
        let map_after = Some(known.as_ref().map(|map| map.rank()).unwrap_or_default());
        let inquiry = Inquiry { map_after, ..Inquiry::default() };
        let deadline = self.group.call_deadline(ANSWER_TIME);
        let answers = at_once(self.members.members_now(), |member| {
            inquire(self.peers.pooled_channel(&member.rpc)?, &inquiry, deadline).ok()
        });
        let newest = answers.into_iter().flatten().max_by_key(|it| (it.leader.is_some(), it.rank));
        let Testimony { own, map, breaches, .. } = newest.unwrap_or_default();
        self.set_breaches(breaches);
        if let Some((own, map)) = own.zip(map.map(Arc::new).or(known)) {
            let routes = Arc::new(Routes { own: Arc::new(own), map });
            drop(self.reported_routes.lock(|known| known.replace(routes)));
        }
    }

    pub fn note_visit(&self, visitor: Visitor) {
        let now = time::now();
        self.visitors.lock(|all| {
            all.retain(|_, at| now < *at + VISIT_TIME);
            if all.len() < MAX_VISITORS {
                all.insert(visitor, now);
            }
        });
    }

    /// The peer ports at which shards may answer: first those of `map`, then those of visitors.
    pub fn addresses(&self, map: &Map) -> Vec<(ShardId, String)> {
        let listed =
            map.shards.iter().flat_map(|(id, it)| it.nodes.iter().map(|address| (*id, address.clone())));
        listed.chain(self.recent_visitors().map(|it| (it.shard, it.address))).collect()
    }

    fn recent_visitors(&self) -> impl Iterator<Item = Visitor> {
        let all = self.visitors.lock(|all| all.clone());
        all.into_iter().filter(|(_, at)| time::now() < *at + VISIT_TIME).map(|(visitor, _)| visitor)
    }

    /// Answers another node, and notes its address if the map lacks it.
    pub fn answer_inquiry(&self, inquiry: &Inquiry) -> Testimony {
        if let Some((caller, routes)) = inquiry.caller.as_ref().zip(self.group.store.routes())
            && caller.cluster == routes.own.cluster
            && routes.map.shards.get(&caller.shard).is_none_or(|it| !it.nodes.contains(&caller.address))
        {
            self.note_visit(caller.clone());
        }
        self.testimony(inquiry)
    }

    pub fn testimony(&self, inquiry: &Inquiry) -> Testimony {
        let confirm = || self.group.confirm(self.group.call_deadline(ANSWER_TIME), ReadMode::Quorum);
        let leader = self.address_as_leader().filter(|_| !inquiry.is_linearizable || confirm().is_ok());
        let routes = self.group.store.routes();
        // The map of a recovered shard 0 is provisional until it names that incarnation.
        let has_news = |Routes { own, map }: &&Routes| {
            (own.shard != FIRST_SHARD || map.recognises(own))
                && inquiry.map_after.is_some_and(|it| map.rank() > it)
        };
        Testimony {
            own: routes.as_ref().map(|it| Ownership::clone(&it.own)),
            rank: routes.as_ref().map(|it| it.map.rank()).unwrap_or_default(),
            is_upgraded: true,
            name: self.config.settings.cluster.clone(),
            leader,
            nodes: self
                .members
                .members_now()
                .into_iter()
                .map(|it| it.rpc)
                .filter(|it| !it.is_empty())
                .collect(),
            map: routes.as_deref().filter(has_news).map(|it| Map::clone(&it.map)),
            breaches: self.breaches.lock(|all| all.clone()),
            visitors: self.recent_visitors().collect(),
        }
    }

    /// This node's peer port, if it leads and has applied its log.
    fn address_as_leader(&self) -> Option<String> {
        let members =
            (self.group.leads() && self.group.replica().caught_up()).then(|| self.members.members_now())?;
        members.into_iter().find(|member| member.id == self.group.id().0).map(|member| member.rpc)
    }

    /// Asks nodes at the same time. Returns each answer with the shard that was expected there, and
    /// leaves out the shards of other clusters.
    pub fn inquire_at<'a>(
        &self,
        addresses: impl IntoIterator<Item = &'a (ShardId, String)>,
        own: &Ownership,
        inquiry: Inquiry,
        deadline: Instant,
    ) -> Vec<(ShardId, Testimony)> {
        let caller = self.address_as_leader().map(|address| Visitor {
            cluster: own.cluster,
            shard: own.shard,
            address,
        });
        let inquiry = Inquiry { caller, ..inquiry };
        let answers = at_once(addresses, |(shard, address)| {
            let answer = inquire(self.peers.pooled_channel(address)?, &inquiry, deadline).ok()?;
            answer.own.as_ref().is_none_or(|it| it.cluster == own.cluster).then_some((*shard, answer))
        });
        answers.into_iter().flatten().collect()
    }

    /// Asks the usual shards, and the rest if `asks_all` or if that is not enough.
    fn ask_for_news(&self, Routes { own, map }: &Routes, newest: &Map, asks_all: bool) -> Vec<Testimony> {
        let others = map.shards.keys().filter(|id| **id != own.shard);
        let target = newest.moving.as_ref().filter(|open| open.from == own.shard).map(|open| &open.to);
        let usual: Vec<_> = others.take(USUAL_SHARDS).chain([&FIRST_SHARD]).chain(target).collect();
        // The followers of shard 0 get the breaches from their own leader.
        let addresses =
            self.addresses(map).into_iter().filter(|(id, _)| *id != own.shard || *id == FIRST_SHARD);
        let (first, mut rest): (Vec<_>, Vec<_>) =
            addresses.partition(|(id, _)| asks_all || usual.contains(&id));
        let ask = |addresses: &[(ShardId, String)]| {
            let inquiry = Inquiry { map_after: Some(map.rank()), ..Inquiry::default() };
            let found = self.inquire_at(addresses, own, inquiry, time::now() + ANSWER_TIME);
            Vec::from_iter(found.into_iter().map(|(_, answer)| answer))
        };
        let mut answers = ask(&first);
        let informed = answers.iter().filter(|it| is_informed(it, own)).filter_map(|it| it.own.as_ref());
        match informed.map(|it| it.shard).min() {
            Some(lowest) if [lowest, own.shard].contains(&FIRST_SHARD) || rest.is_empty() => rest.clear(),
            // Without shard 0, former shards could vouch for each other for ever.
            Some(_) => {
                let further = rest[random::below(rest.len())].0;
                rest.retain(|(id, _)| *id == further);
            }
            None => {}
        }
        answers.extend(ask(&rest));
        answers
    }

    /// Does one round, and updates `newest`. Returns the records of the other active shards whose
    /// leaders have answered.
    fn hear_news(&self, routes: &Routes, asks_all: bool, newest: &mut Arc<Map>) -> Vec<Ownership> {
        let answers = self.ask_for_news(routes, newest, asks_all);
        let informed = answers.iter().filter(|answer| is_informed(answer, &routes.own));
        let others: Vec<_> = informed.filter_map(|answer| answer.own.clone()).collect();
        if !(self.group.leads() && routes.own.keeps_map()) {
            let auditors = answers
                .iter()
                .filter(|it| it.leader.is_some() && it.own.as_ref().is_some_and(Ownership::keeps_map));
            self.set_breaches(auditors.flat_map(|it| it.breaches.clone()).collect());
        }
        let heard = answers.into_iter().filter_map(|answer| answer.map).map(Arc::new);
        let earlier = others.is_empty().then(|| Arc::clone(newest));
        let maps = heard.chain(earlier).chain([Arc::clone(&routes.map)]);
        *newest = maps.max_by_key(|map| map.rank()).expect("it has its own");
        others
    }

    /// As the leader, records in the log that the shard is disowned. A permit ends with its node.
    fn fence_if_disowned(&self, map: &Map) {
        if let Some(routes) = self.group.store.routes()
            && routes.own.standing != Standing::Fenced
            && map.disowns(&routes.own)
            && let Some(address) = self.address_as_leader()
            && self.corrector.correct(&address, &routes.own, &Correction::Fence).is_ok()
        {
            tracing::error!(
                target: "kvserver::topology::inquiries",
                "this shard was given up or superseded, and serves no slot any more"
            );
        }
    }

    /// All breaches that this node knows of, the most urgent first.
    pub fn breaches(&self, map: &Map) -> Vec<Breach> {
        let mut all = self.breaches.lock(|all| all.clone());
        all.extend(map.breaches());
        if let Some(routes) = self.known_routes().filter(|it| !it.own.is_active()) {
            let kind = if routes.own.is_suspended() { BreachKind::Recovered } else { BreachKind::Fenced };
            all.push(Breach::new(kind, routes.own.shard, Slots::default()));
        }
        all.shared_sort_by_key(|breach| (breach.kind, breach.shard));
        all.dedup_by_key(|breach| (breach.kind, breach.shard));
        all
    }

    /// Renews the node's permit until it stops. A node without shards has one, too, so that its
    /// clients do not pause at `shard enable`.
    fn renew_permit(self: &Arc<Self>) {
        let is_caught_up = || self.group.replica.get().is_some_and(Replica::caught_up);
        let mut newest = Arc::<Map>::default();
        let mut expiry = time::now();
        while !self.group.is_stopping() {
            let began = time::now();
            // Before that, the node may not know whom to ask.
            let has_caught_up = self.group.has_caught_up_once();
            let routes = self.group.store.routes();
            let others =
                routes.as_ref().map_or_else(Vec::new, |it| self.hear_news(it, began >= expiry, &mut newest));
            if !others.is_empty() || has_caught_up {
                expiry = began + PERMIT_TIME;
                let shard = routes.map_or(FIRST_SHARD, |routes| routes.own.shard);
                let others = others.iter().filter(|other| newest.recognises(other));
                self.group.permits.set(others.fold(Permit::new(&newest, shard), Permit::yielding_to), expiry);
                self.fence_if_disowned(&newest);
                self.group.stop.sleep((began + PERIOD).saturating_duration_since(time::now()));
            } else {
                while time::now() < began + PERIOD && !is_caught_up() && !self.group.is_stopping() {
                    self.group.stop.sleep(START_PAUSE);
                }
            }
        }
    }
}

/// Whether an answer is that of the leader of another active shard.
fn is_informed(answer: &Testimony, asker: &Ownership) -> bool {
    answer.leader.is_some() && answer.own.as_ref().is_some_and(|it| it.is_active() && it.shard != asker.shard)
}
