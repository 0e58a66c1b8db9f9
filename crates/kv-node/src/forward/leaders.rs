//! Finds the leaders of the other shards. The map has their members, and these name their leader.
//!
//! Each shard has a circuit breaker. A request's timeout counts from the moment at which the shard
//! fell silent, so requests wait for an election, and fail at once after the first timeout.
//!
//! ```text
//!   Up ── a call fails ──► Suspect ── a poll finds no leader ────► Down
//!    ▲                        │                                      │
//!    └────────────────────────┴──── a leader answers a poll ─────────┘
//! ```
//!
//! A fiber polls each shard that is not up, so no request has to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::Target;
use fiber_runtime::sync::{Mutex, Spin, channel};
use fiber_runtime::{FiberBuilder, time};
use kv_process::runtime::spawn_for;
use kv_protocol::command::{Error, Refusal};
use kv_protocol::slots::{Routes, ShardId};
use kv_protocol::wire::shards::{Description, describe};
use kv_protocol::wire::ticks::ReceiverClock;

use crate::group::Group;
use crate::peers::connections::{DESCRIBE_TIME, Peers, target_at};

/// While a request waits for a leader, the nodes of its shard are asked at this interval.
pub(super) const PAUSE: Duration = Duration::from_millis(10);

/// Pause between two probes, and between two looks whether the cluster has become a shard.
const PROBE_PERIOD: Duration = Duration::from_millis(50);
const IDLE_PERIOD: Duration = Duration::from_millis(500);

/// The length of an outage after which the probes slow down, because all nodes may ask the one
/// survivor of a shard.
const LONG_OUTAGE: Duration = Duration::from_secs(30);
const SLOW_PROBE_PERIOD: Duration = Duration::from_millis(400);

#[derive(Default)]
pub(crate) struct Remote {
    known: Spin<Known>,
    /// One fiber at a time asks.
    asking: Mutex<()>,
    pub(crate) leader_clock: ReceiverClock,
}

#[derive(Clone, Default)]
pub(crate) struct Known {
    /// When the last poll has ended.
    asked: Option<Instant>,
    /// Its result.
    description: Option<Arc<Description>>,
    /// The last description that the shard has ever given.
    pub(crate) former: Option<Arc<Description>>,
    /// The leader with its term, until it refuses or fails.
    pub(crate) leader: Option<(Target, u64)>,
    /// When a leader has last answered a poll.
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
    pub(crate) fn known(&self) -> Known {
        self.known.lock(|known| known.clone())
    }

    /// Has the shard polled in the background, unless that was done less than `age` ago.
    pub(crate) fn refresh(&self, age: Duration) {
        self.known.lock(|known| known.wants_probe |= !known.is_younger(age));
    }
}

impl Known {
    fn is_younger(&self, age: Duration) -> bool {
        self.asked.is_some_and(|at| time::now() < at + age)
    }

    pub(crate) fn is_down(&self) -> bool {
        matches!(self.breaker, Breaker::Down(_))
    }

    fn needs_probe(&self) -> bool {
        match self.breaker {
            Breaker::Up => self.wants_probe,
            Breaker::Down(since) if time::now() > since + LONG_OUTAGE => !self.is_younger(SLOW_PROBE_PERIOD),
            Breaker::Suspect(_) | Breaker::Down(_) => true,
        }
    }

    /// Notes the result of a poll that has begun at `began`.
    fn note_poll(&mut self, began: Instant, description: Option<Arc<Description>>) {
        self.breaker = match self.breaker {
            _ if description.as_ref().is_some_and(|it| it.leader == Some(it.node)) => Breaker::Up,
            Breaker::Up => Breaker::Down(began),
            Breaker::Suspect(since) | Breaker::Down(since) => Breaker::Down(since),
        };
        if self.breaker == Breaker::Up {
            self.led = Some(time::now());
        }
        self.leader = description.as_ref().and_then(|it| Some((target_at(it.leader_address()?)?, it.term)));
        if description.is_some() {
            self.former.clone_from(&description);
        }
        self.description = description;
        self.asked = Some(time::now());
        self.wants_probe = false;
    }

    /// If no node has answered, it is the last description with all members down.
    pub(crate) fn into_description(self) -> Option<Arc<Description>> {
        self.description.or_else(|| {
            let former = Arc::unwrap_or_clone(self.former?);
            let down = former.members.iter().map(|member| member.id).collect();
            Some(Arc::new(Description { leader: None, down, ownership: None, ..former }))
        })
    }
}

/// The leader and the term of each other shard.
pub struct LeaderCache {
    peers: Arc<Peers>,
    group: Arc<Group>,
    remotes: Spin<BTreeMap<ShardId, Arc<Remote>>>,
}

impl LeaderCache {
    pub fn new(peers: &Arc<Peers>, group: &Arc<Group>) -> Arc<LeaderCache> {
        Arc::new(LeaderCache { peers: Arc::clone(peers), group: Arc::clone(group), remotes: Spin::default() })
    }

    pub fn start(self: &Arc<Self>) {
        spawn_for(self, "probe-shards", Self::probe_shards);
    }

    /// Asks some nodes at the same time. Returns the answer of their leader, or else of the newest
    /// term.
    pub fn describe_nodes(
        &self,
        addresses: &[String],
        fits: impl Fn(&Description) -> bool,
    ) -> Result<Description, String> {
        let deadline = self.group.call_deadline(DESCRIBE_TIME);
        let (sender, answers) = channel::bounded(addresses.len().max(1));
        for address in addresses {
            let channel = self.peers.pooled_channel(address);
            let address = address.clone();
            let sender = sender.clone();
            let ask = move || {
                let channel = channel.ok_or("it is no host:port".to_owned());
                let answer =
                    channel.and_then(|channel| describe(channel, deadline).map_err(|it| it.to_string()));
                // The caller may have heard enough.
                let _ = sender.try_send(answer.map_err(|problem| format!("{address}: {problem}")));
            };
            FiberBuilder::new().name("describe").spawn(ask).detach();
        }
        drop(sender);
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

    #[inline]
    pub(crate) fn remote(&self, shard: ShardId) -> Arc<Remote> {
        self.remotes.lock(|all| Arc::clone(all.entry(shard).or_default()))
    }

    /// What the nodes of another shard have said less than `age` ago.
    pub(crate) fn known(&self, shard: ShardId, age: Duration) -> Known {
        let Some(routes) = self.group.store.routes() else { return Known::default() };
        let remote = self.remote(shard);
        let is_old = || !remote.known.lock(|known| known.is_younger(age));
        if is_old() {
            let _turn = remote.asking.lock();
            if is_old() {
                self.poll_shard(&routes, shard, &remote);
            }
        }
        remote.known()
    }

    fn poll_shard(&self, routes: &Routes, shard: ShardId, remote: &Remote) {
        let mut addresses = routes.map.shards.get(&shard).map(|it| it.nodes.clone()).unwrap_or_default();
        addresses.extend(remote.known().former.iter().flat_map(|it| it.addresses()));
        addresses.sort_unstable();
        addresses.dedup();
        let fits = |it: &Description| {
            it.ownership.as_ref().is_some_and(|it| {
                (it.cluster, it.shard) == (routes.own.cluster, shard)
                    && it.is_active()
                    && !routes.map.disowns(it)
            })
        };
        let began = time::now();
        let description = self.describe_nodes(&addresses, fits).ok().map(Arc::new);
        remote.known.lock(|known| known.note_poll(began, description));
    }

    /// The known leader of another shard.
    #[inline]
    pub fn remote_leader(&self, shard: ShardId) -> Option<Target> {
        let remote = self.remotes.lock(|all| all.get(&shard).cloned())?;
        remote.known.lock(|known| known.leader.clone()).map(|(target, _)| target)
    }

    /// The leader of a term has failed, so the shard's nodes are asked again.
    pub(super) fn forget_leader(&self, shard: ShardId, term: u64) {
        drop(self.remote(shard).known.lock(|known| known.leader.take_if(|(_, known)| *known == term)));
    }

    /// Notes that a call has failed which has begun at `sent`.
    pub(super) fn suspect(&self, shard: ShardId, sent: Instant) {
        self.remote(shard).known.lock(|known| {
            // A leader may have answered a poll during the call.
            let since = known.led.map_or(sent, |led| led.max(sent));
            known.breaker = match known.breaker {
                Breaker::Up => Breaker::Suspect(since),
                Breaker::Suspect(other) => Breaker::Suspect(since.min(other)),
                Breaker::Down(other) => Breaker::Down(since.min(other)),
            };
        });
    }

    /// Returns the leader of a shard with its term, and asks the shard if none is known.
    ///
    /// # Errors
    /// The shard has been without a leader for `timeout`.
    pub(super) fn find_leader(
        &self,
        shard: ShardId,
        timeout: Duration,
    ) -> Result<Option<(Target, u64)>, Error> {
        let (breaker, leader) = self.remote(shard).known.lock(|known| (known.breaker, known.leader.clone()));
        if matches!(breaker, Breaker::Down(since) if time::now() + PAUSE >= since + timeout) {
            return Err(Error::refused(Refusal::NoLeader));
        }
        Ok(leader.or_else(|| self.known(shard, PAUSE).leader))
    }

    /// Whether a shard has named a leader of a later term, less than `age` ago.
    pub(super) fn has_leader_after(&self, shard: ShardId, term: u64, age: Duration) -> bool {
        self.known(shard, age).leader.is_some_and(|(_, new)| new > term)
    }

    /// Polls the shards that are not up, until the node stops.
    fn probe_shards(self: &Arc<Self>) {
        while !self.group.is_stopping() {
            let Some(routes) = self.group.store.routes() else {
                self.group.stop.tick(IDLE_PERIOD);
                continue;
            };
            let mut due = Vec::new();
            self.remotes.lock(|all| {
                for (shard, remote) in all {
                    if remote.known.lock(|known| known.needs_probe()) {
                        due.push((*shard, Arc::clone(remote)));
                    }
                }
            });
            for (shard, remote) in due {
                if !routes.map.shards.contains_key(&shard) {
                    drop(self.remotes.lock(|all| all.remove(&shard)));
                } else if remote.asking.try_lock().is_some() {
                    // A shard that is silent must not delay the probes of one that is back.
                    let this = Arc::clone(self);
                    FiberBuilder::new().name("probe").spawn(move || drop(this.known(shard, PAUSE))).detach();
                }
            }
            self.group.stop.tick(PROBE_PERIOD);
        }
    }
}

/// What a node of another shard names in its calls. It is not 0.
#[inline]
pub fn identity(cluster: u64, shard: ShardId) -> u64 {
    (cluster << 16 | u64::from(shard)) | 1 << 63
}
