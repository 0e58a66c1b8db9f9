//! Finds the leaders of the other shards. The map has their members, and these name their leader.
//!
//! Each shard has a circuit breaker. A request's timeout counts from the moment at which the shard
//! fell silent, so requests wait for an election, and fail at once after the first timeout.
//!
//! ```text
//!   Up ── a call fails ──► Suspect ── a survey finds no leader ──► Down
//!    ▲                        │                                      │
//!    └────────────────────────┴──── a leader answers a survey ───────┘
//! ```
//!
//! [`probe_shards`] surveys each shard that is not up, so no request has to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{Channel, Target};
use fiber_runtime::sync::{Mutex, Spin, channel};
use fiber_runtime::{FiberBuilder, time};
use kv_protocol::command::{Error, Refusal};
use kv_protocol::slots::{Map, Routes, ShardId, Slots};
use kv_protocol::wire::shards::{Description, describe};

use crate::node::Node;
use crate::node::names::target_at;
use crate::peers::ticks::Reading;
use crate::shards::at_once;

/// How long the nodes of a shard may take to describe it.
const DESCRIBE_TIME: Duration = Duration::from_millis(500);

/// While a request waits for a leader, the nodes of its shard are asked at this interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Pause between two probes, and between two looks whether the cluster has become a shard.
const PROBE_PERIOD: Duration = Duration::from_millis(50);
const IDLE_PERIOD: Duration = Duration::from_millis(500);

/// After so long the probes slow down, because all nodes may ask the one survivor of a shard.
const LONG_OUTAGE: Duration = Duration::from_secs(30);
const SLOW_PROBE_PERIOD: Duration = Duration::from_millis(400);

#[derive(Default)]
pub(in crate::node) struct Remotes(Spin<BTreeMap<ShardId, Arc<Remote>>>);

#[derive(Default)]
pub(super) struct Remote {
    known: Spin<Known>,
    /// One fiber at a time asks.
    asking: Mutex<()>,
    pub(super) leader_clock: Spin<Option<Reading>>,
}

#[derive(Clone, Default)]
pub(super) struct Known {
    /// When the last survey has ended.
    asked: Option<Instant>,
    /// Its result.
    description: Option<Arc<Description>>,
    /// The last description that the shard has ever given.
    pub(super) former: Option<Arc<Description>>,
    /// The leader with its term, until it refuses or fails.
    pub(super) leader: Option<(Target, u64)>,
    /// When a leader has last answered a survey.
    led: Option<Instant>,
    breaker: Breaker,
    /// The next probe includes the shard, also if it is up.
    wants_probe: bool,
}

/// See the module's documentation. The instant is that since which the shard is silent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Breaker {
    #[default]
    Up,
    Suspect(Instant),
    Down(Instant),
}

impl Remote {
    pub(super) fn known(&self) -> Known {
        self.known.lock(|known| known.clone())
    }

    /// Has the shard surveyed in the background, unless that was done less than `age` ago.
    pub(super) fn refresh(&self, age: Duration) {
        self.known.lock(|known| known.wants_probe |= !known.is_younger(age));
    }
}

impl Known {
    fn is_younger(&self, age: Duration) -> bool {
        self.asked.is_some_and(|at| time::now() < at + age)
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.breaker, Breaker::Down(_))
    }

    fn needs_probe(&self) -> bool {
        match self.breaker {
            Breaker::Up => self.wants_probe,
            Breaker::Down(since) if time::now() > since + LONG_OUTAGE => !self.is_younger(SLOW_PROBE_PERIOD),
            Breaker::Suspect(_) | Breaker::Down(_) => true,
        }
    }

    /// Notes the result of a survey that has begun at `began`.
    fn note_survey(&mut self, began: Instant, description: Option<Arc<Description>>) {
        self.breaker = match self.breaker {
            _ if description.as_ref().is_some_and(|it| it.leader == Some(it.node)) => Breaker::Up,
            Breaker::Up => Breaker::Down(began),
            Breaker::Suspect(since) | Breaker::Down(since) => Breaker::Down(since),
        };
        if self.breaker == Breaker::Up {
            self.led = Some(time::now());
        }
        self.leader = description.as_ref().and_then(|it| Some((target_at(it.leader_place()?)?, it.term)));
        if description.is_some() {
            self.former.clone_from(&description);
        }
        self.description = description;
        self.asked = Some(time::now());
        self.wants_probe = false;
    }

    /// If no node has answered, it is the last description with all members down.
    pub(super) fn into_description(self) -> Option<Arc<Description>> {
        self.description.or_else(|| {
            let former = Arc::unwrap_or_clone(self.former?);
            let down = former.members.iter().map(|member| member.id).collect();
            Some(Arc::new(Description { leader: None, down, ownership: None, ..former }))
        })
    }
}

impl Node {
    /// Asks some nodes at the same time. Returns the answer of their leader, or else of the newest
    /// term.
    pub(super) fn describe_nodes(
        &self,
        places: &[String],
        fits: impl Fn(&Description) -> bool,
    ) -> Result<Description, String> {
        let (deadline, (tell, answers)) =
            (self.group.call_deadline(DESCRIBE_TIME), channel::bounded(places.len().max(1)));
        for place in places {
            let (channel, place, tell) = (self.pooled_channel(place), place.clone(), tell.clone());
            let ask = move || {
                let channel = channel.ok_or("it is no host:port".to_owned());
                let answer =
                    channel.and_then(|channel| describe(channel, deadline).map_err(|it| it.to_string()));
                // The caller may have heard enough.
                let _ = tell.try_send(answer.map_err(|problem| format!("{place}: {problem}")));
            };
            FiberBuilder::new().name("describe").spawn(ask).detach();
        }
        drop(tell);
        let mut best: Result<Description, String> = Err("no node answers".to_owned());
        while let Ok(answer) = answers.recv_until(deadline) {
            match (answer, &best) {
                (Ok(answer), _) if !fits(&answer) => {}
                (Ok(answer), _) if answer.leader == Some(answer.node) => return Ok(answer),
                (Ok(answer), Ok(other))
                    if (answer.term, answer.leader.is_some()) <= (other.term, other.leader.is_some()) => {}
                (Err(_), Ok(_)) => {}
                (answer, _) => best = answer,
            }
        }
        best
    }

    pub(super) fn pooled_channel(&self, place: &str) -> Option<Channel> {
        Some(self.pool.channel_to(&target_at(place)?))
    }

    pub(super) fn remote(&self, shard: ShardId) -> Arc<Remote> {
        self.remotes.0.lock(|all| Arc::clone(all.entry(shard).or_default()))
    }

    /// What the nodes of another shard have said less than `age` ago.
    pub(super) fn known(&self, shard: ShardId, age: Duration) -> Known {
        let Some(routes) = self.group.store.routes() else { return Known::default() };
        let remote = self.remote(shard);
        let is_old = || !remote.known.lock(|known| known.is_younger(age));
        if is_old() {
            let _turn = remote.asking.lock();
            if is_old() {
                self.survey_shard(&routes, shard, &remote);
            }
        }
        remote.known()
    }

    fn survey_shard(&self, routes: &Routes, shard: ShardId, remote: &Remote) {
        let mut places = routes.map.shards.get(&shard).map(|it| it.nodes.clone()).unwrap_or_default();
        places.extend(remote.known().former.iter().flat_map(|it| it.places()));
        places.sort_unstable();
        places.dedup();
        let fits = |it: &Description| {
            it.ownership.as_ref().is_some_and(|it| {
                (it.cluster, it.shard) == (routes.own.cluster, shard)
                    && it.is_active()
                    && !routes.map.disowns(it)
            })
        };
        let began = time::now();
        let description = self.describe_nodes(&places, fits).ok().map(Arc::new);
        remote.known.lock(|known| known.note_survey(began, description));
    }

    /// Describes a shard, with an answer that is less than `age` old. If none of its nodes answers,
    /// it is the last one with all members down.
    pub(in crate::node) fn describe_shard(&self, shard: ShardId, age: Duration) -> Option<Arc<Description>> {
        if self.group.store.routes().is_none_or(|routes| routes.own.shard == shard) {
            return Some(Arc::new(self.description()));
        }
        self.known(shard, age).into_description()
    }

    /// The same for all shards of a map.
    pub(in crate::node) fn describe_all(
        &self,
        map: &Map,
        age: Duration,
    ) -> Vec<(ShardId, Option<Arc<Description>>)> {
        at_once(map.shards.keys(), |shard| (*shard, self.describe_shard(*shard, age)))
    }

    /// See [`NodeApi::unreached_slots`](crate::api::NodeApi::unreached_slots).
    pub(in crate::node) fn slots_of_silent_shards(&self) -> Slots {
        let Some(routes) = self.group.store.routes() else { return Slots::default() };
        let is_silent = |shard| self.remote(shard).known.lock(|known| known.breaker != Breaker::Up);
        let silent = routes.map.shards.iter().filter(|(id, _)| is_silent(**id));
        silent.fold(Slots::default(), |all, (_, shard)| all.with(&shard.slots)).without(&routes.own.slots)
    }

    /// The known leader of another shard.
    pub(in crate::node) fn remote_leader(&self, shard: ShardId) -> Option<Target> {
        let remote = self.remotes.0.lock(|all| all.get(&shard).cloned())?;
        remote.known.lock(|known| known.leader.clone()).map(|(target, _)| target)
    }

    /// The leader of a term has failed, so the shard's nodes are asked again.
    pub(super) fn forget_leader(&self, shard: ShardId, term: u64) {
        drop(self.remote(shard).known.lock(|known| known.leader.take_if(|(_, known)| *known == term)));
    }

    /// Notes that a call has failed which has begun at `sent`.
    pub(super) fn suspect(&self, shard: ShardId, sent: Instant) {
        self.remote(shard).known.lock(|known| {
            // A leader may have answered a survey during the call.
            let since = known.led.map_or(sent, |led| led.max(sent));
            known.breaker = match known.breaker {
                Breaker::Up => Breaker::Suspect(since),
                Breaker::Suspect(other) => Breaker::Suspect(since.min(other)),
                Breaker::Down(other) => Breaker::Down(since.min(other)),
            };
        });
    }

    /// See [`Host::await_leader`](crate::shards::Host::await_leader).
    pub(super) fn await_remote_leader(&self, shard: ShardId, deadline: Instant) -> Result<(), Error> {
        self.at_remote_leader(shard, deadline, |channel, _| {
            match describe(channel, deadline.min(self.group.call_deadline(DESCRIBE_TIME))) {
                Ok(answer) if answer.leader == Some(answer.node) => Ok(()),
                Ok(_) => Err(Refusal::NoLeader),
                Err(_) => Err(Refusal::LeaderUnreachable),
            }
        })
    }

    /// Calls `attempt` with the leader of another shard and its term, until it returns a result.
    pub(super) fn at_remote_leader<T>(
        &self,
        shard: ShardId,
        deadline: Instant,
        mut attempt: impl FnMut(Channel, u64) -> Result<T, Refusal>,
    ) -> Result<T, Error> {
        let remote = self.remote(shard);
        let began = time::now();
        let timeout = deadline.saturating_duration_since(began).min(self.group.leader_patience() * 2);
        let has_timed_out = |since| time::now() + PAUSE >= since + timeout;
        loop {
            let (breaker, leader) = remote.known.lock(|known| (known.breaker, known.leader.clone()));
            if matches!(breaker, Breaker::Down(since) if has_timed_out(since)) {
                return Err(Error::refused(Refusal::NoLeader));
            }
            let mut reason = Refusal::NoLeader;
            if let Some((target, term)) = leader.or_else(|| self.known(shard, PAUSE).leader) {
                let sent = time::now();
                reason = match attempt(self.pool.channel_to(&target), term) {
                    Ok(result) => return Ok(result),
                    Err(reason) => reason,
                };
                self.forget_leader(shard, term);
                self.suspect(shard, sent);
            }
            if self.is_stopping() || has_timed_out(began) {
                return Err(Error::refused(reason));
            }
            time::sleep(PAUSE);
        }
    }
}

/// Surveys the shards that are not up, until the node stops.
pub(in crate::node) fn probe_shards(node: &Arc<Node>) {
    while !node.is_stopping() {
        let Some(routes) = node.group.store.routes() else {
            node.group.stop.tick(IDLE_PERIOD);
            continue;
        };
        let mut due = Vec::new();
        node.remotes.0.lock(|all| {
            for (shard, remote) in all {
                if remote.known.lock(|known| known.needs_probe()) {
                    due.push((*shard, Arc::clone(remote)));
                }
            }
        });
        for (shard, remote) in due {
            if !routes.map.shards.contains_key(&shard) {
                drop(node.remotes.0.lock(|all| all.remove(&shard)));
            } else if remote.asking.try_lock().is_some() {
                // A shard that is silent must not delay the probes of one that is back.
                let node = Arc::clone(node);
                FiberBuilder::new().name("probe").spawn(move || drop(node.known(shard, PAUSE))).detach();
            }
        }
        node.group.stop.tick(PROBE_PERIOD);
    }
}
