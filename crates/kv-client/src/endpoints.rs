//! Which node to ask: the leader while it is known and answers, else one after the other. A read
//! first goes to the [nearest node](super::nearest), if there is one.
//!
//! In a cluster with shards, each shard has its own leader to ask. Any node sends a request on to
//! the right shard, so the map only saves a redirect.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::intercept::Intercepted;
use fiber_rpc::tls::ClientTls;
use fiber_rpc::trace::PassContext;
use fiber_rpc::{CallError, Channel, ChannelConfig, Pool, PoolConfig, Target};
use fiber_runtime::sync::Spin;
use fiber_runtime::time;
use kv_protocol::command::backend::answer_bytes;
use kv_protocol::command::{Health, Program, ReadMode, Refusal, Request};
use kv_protocol::slots::{FIRST_SHARD, Map, ShardId, Slots};
use kv_protocol::table::Route;
use kv_protocol::wire::programs::ProgramAnswer;
use kv_protocol::wire::proto::{KvClient, StatusRequest};
use kv_protocol::wire::requests::{self, Answers, ExecuteError, Options};
use kv_protocol::wire::shards::{self, SHARD};
use kv_protocol::wire::ticks::ReceiverClock;
use kv_protocol::wire::{Tagged, ask_health, programs};
use serde::de::DeserializeOwned;

use super::nearest::{Nearest, ReadTarget};
use super::sharing::{self, Attempt, Called, Lane};
use super::{ClerkError, Credentials, classify, is_refusal};

/// The default of `max_frame_bytes`: the size of the largest frame that nodes take and send.
const FRAME_BYTES: usize = 64 << 20;

/// A call with several requests ends when its answers have this number of bytes.
const SHARED_REPLY_BYTES: usize = 1 << 20;

/// The map is asked for at most once in this time.
const MAP_AGE: Duration = Duration::from_millis(20);

/// The longest time for which the requests of a shared call wait for the map.
const MAP_TIME: Duration = Duration::from_millis(250);

/// A survey repeats no read with a larger answer.
const MAX_SAMPLE_BYTES: usize = 64 << 10;

/// The nodes of a cluster, as far as a clerk knows them.
#[derive(Debug)]
pub(super) struct Endpoints {
    pool: Pool,
    /// For watches: one that is slow fills its connection, and would hold up requests there.
    watching: Pool,
    /// The nodes that the clerk was given.
    nodes: Vec<Target>,
    known: Spin<Known>,
    nearest: Nearest,
}

#[derive(Debug, Default)]
struct Known {
    /// For each shard, and under `None` for the cluster or shard of the given nodes.
    turns: BTreeMap<Option<ShardId>, Turn>,
    /// `None` until the clerk has met a shard.
    map: Option<Arc<Map>>,
    map_asked: Option<Instant>,
    /// The members of each shard. Those of a removed one stay: it may have the outcome of a write.
    members: BTreeMap<ShardId, Vec<Target>>,
    /// The clocks of the nodes that were asked. A write names its deadline on that of its receiver.
    clocks: Vec<(Target, Arc<ReceiverClock>)>,
}

#[derive(Debug, Default)]
struct Turn {
    leader: Option<SocketAddr>,
    /// Without a leader: counts through the given nodes, and then the members of the shard.
    next: usize,
}

impl Endpoints {
    pub(super) fn new(nodes: Vec<SocketAddr>, tls: Option<ClientTls>, credentials: Credentials) -> Endpoints {
        assert!(!nodes.is_empty(), "a clerk needs an endpoint");
        let channel = ChannelConfig { tls, ..ChannelConfig::lan() };
        let login = credentials.into_login(None);
        let pool = || {
            Pool::new(PoolConfig { channel: channel.clone(), ..PoolConfig::default() })
                .with_login(login.clone())
        };
        let nodes = nodes.into_iter().map(Target::from).collect();
        Endpoints { pool: pool(), watching: pool(), nodes, known: Spin::default(), nearest: Nearest::new() }
    }

    pub(super) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// The way to a node that need not be one of the list.
    pub(super) fn channel(&self, node: SocketAddr) -> Channel {
        self.pool.channel(node)
    }

    /// The way to a node for watches.
    pub(super) fn watching_channel(&self, node: &Target) -> Channel {
        self.watching.channel_to(node)
    }

    /// Whether the clerk has learned that the cluster has shards.
    pub(super) fn has_shards(&self) -> bool {
        self.known.lock(|known| known.map.is_some())
    }

    /// The shard to ask first. `None` unless shards are known.
    pub(super) fn owner(&self, route: Route) -> Option<ShardId> {
        let map = self.known.lock(|known| known.map.clone())?;
        if let Route::Slot(slot) = route { map.owner(slot) } else { Some(FIRST_SHARD) }
    }

    /// The shards that have some of these slots, as far as it is known.
    pub(super) fn owners(&self, slots: &Slots) -> Vec<ShardId> {
        let Some(map) = self.known.lock(|known| known.map.clone()) else { return vec![FIRST_SHARD] };
        map.shards.iter().filter(|(_, it)| !it.slots.within(slots).is_empty()).map(|(id, _)| *id).collect()
    }

    /// The nodes of a shard, or else the given ones. There is at least one.
    pub(super) fn members(&self, shard: ShardId) -> Vec<Target> {
        self.known.lock(|known| known.members.get(&shard).cloned()).unwrap_or_else(|| self.nodes.clone())
    }

    /// Asks one node for its map, unless that has just been done. The map is only a hint, so a
    /// failure changes nothing.
    pub(super) fn ask_for_map(&self, deadline: Instant) {
        let now = time::now();
        let is_due = |known: &mut Known| {
            known.map_asked.take_if(|asked| now >= *asked + MAP_AGE);
            known.map_asked.is_none() && known.map_asked.replace(now).is_none()
        };
        if !self.known.lock(is_due) {
            return;
        }
        let shard = self.owner(Route::Any);
        let node = self.choose(shard);
        let map = match shards::map(self.pool.channel_to(&node), deadline) {
            Ok(Some(map)) if !map.shards.is_empty() => map,
            Err(CallError::Remote(status)) if status.message() == kv_protocol::wire::ASK_A_DATA_NODE => {
                self.known.lock(|known| known.map_asked = None);
                return self.pass_over(shard, &node);
            }
            Ok(_) | Err(CallError::Remote(_)) => return,
            Err(_) => return self.pass_over(shard, &node),
        };
        let members = map.shards.iter().map(|(id, shard)| {
            (*id, shard.nodes.iter().filter_map(|address| address.parse().ok()).collect::<Vec<Target>>())
        });
        let members: Vec<_> = members.filter(|(_, nodes)| !nodes.is_empty()).collect();
        self.known.lock(|known| {
            if known.map.as_ref().is_none_or(|former| former.rank() < map.rank()) {
                known.members.extend(members);
                known.map = Some(Arc::new(map));
            }
        });
    }

    /// Makes one attempt at a read: at the nearest node, and else at the leader.
    /// `timeout` applies to each of the two, and `deadline` to both together.
    pub(super) fn read(
        &self,
        request: &Request,
        timeout: Duration,
        deadline: Instant,
        read_mode: ReadMode,
    ) -> Attempt {
        let route = Route::of_request(request);
        let shard = self.owner(route);
        let choice = self.nearest.choice(shard, read_mode);
        // It is chosen first, because a node that is cut off reports that there is no leader.
        let leader = self.choose(shard);
        let at_nearest = choice.node().map(|(node, late)| {
            let now = time::now();
            // A scan may take much longer than the reads that were measured.
            let timeout = if let Route::Slot(_) = route { timeout.min(late) } else { timeout };
            let timeout = timeout.min(deadline.saturating_duration_since(now) / 2);
            self.execute_at(&node, shard, request, options(now + timeout, read_mode))
        });
        let at_leader = || {
            self.execute_at(&leader, shard, request, options(deadline.min(time::now() + timeout), read_mode))
        };
        let attempt = match at_nearest {
            None => at_leader(),
            Some(answered @ Attempt::Answered(Ok(_))) => answered,
            // The request is probably at fault, and not the node.
            Some(Attempt::Answered(Err(error))) if !error.is_transient() => at_leader(),
            Some(_) => {
                choice.forget();
                at_leader()
            }
        };
        // Other reads may ask all shards, so their latency says little about this one.
        if let (Route::Slot(_), Attempt::Answered(answer @ Ok(_))) = (route, &attempt)
            && answer_bytes(answer) <= MAX_SAMPLE_BYTES
        {
            self.survey_if_due(&choice, shard, request, timeout, read_mode);
        }
        attempt
    }

    fn survey_if_due(
        &self,
        choice: &Arc<ReadTarget>,
        shard: Option<ShardId>,
        request: &Request,
        timeout: Duration,
        read_mode: ReadMode,
    ) {
        let is_due = choice.count_read();
        if !is_due {
            return;
        }
        let leader = self.choose(shard);
        let mut others = shard.map_or_else(|| self.nodes.clone(), |shard| self.members(shard));
        others.retain(|node| *node != leader);
        let pool = self.pool.clone();
        let batch = [request.clone()];
        choice.survey(leader, others, move |node| {
            let caller = Tagged::on(pool.channel_to(node), SHARD, shard);
            requests::execute(&caller, &batch, options(time::now() + timeout, read_mode))
                .is_ok_and(|reply| reply.answers[0].is_ok())
        });
    }

    /// Sends a request to the node that seems best for a shard.
    pub(super) fn execute(
        &self,
        shard: Option<ShardId>,
        request: &Request,
        deadline: Instant,
        read_mode: ReadMode,
    ) -> Attempt {
        self.execute_at(&self.choose(shard), shard, request, options(deadline, read_mode))
    }

    /// Sends a request to `node`, if possible in one call with those of other fibers.
    fn execute_at(
        &self,
        node: &Target,
        shard: Option<ShardId>,
        request: &Request,
        options: Options,
    ) -> Attempt {
        let clerk = std::ptr::from_ref(self).addr();
        let lane = Lane { clerk, node: node.clone(), shard, read_mode: options.read_mode };
        sharing::attempt(lane, request, options.deadline, |batch| self.call(node, shard, batch, options))
    }

    /// Sends a batch to `node`, and notes what the answers say about the leader and the map.
    fn call(&self, node: &Target, shard: Option<ShardId>, batch: &[Request], mut options: Options) -> Called {
        if batch.len() > 1 {
            options.reply_bytes = SHARED_REPLY_BYTES;
        }
        let caller = Tagged::on(self.in_trace(node), SHARD, shard);
        let failure = match requests::execute_by(&caller, batch, options, &self.clock(node), options.deadline)
        {
            Ok(Answers { answers, leader }) => {
                let first = &answers[0];
                let stale =
                    is_refusal(first, Refusal::LeaderUnreachable) || is_refusal(first, Refusal::NoLeader);
                let leader = leader.parse().ok().filter(|_| !stale);
                self.known.lock(|known| {
                    let turn = known.turns.entry(shard).or_default();
                    turn.leader = leader;
                    // A node of another shard may not know the way.
                    turn.next += usize::from(stale && shard.is_some());
                });
                // A shard ends a call at a key of another shard.
                if answers.len() < batch.len() {
                    self.ask_for_map(options.deadline.min(time::now() + MAP_TIME));
                }
                return Ok(answers);
            }
            Err(ExecuteError::BadReply(reason)) => Attempt::Lost(reason),
            Err(ExecuteError::Call(error)) => classify(error),
        };
        self.pass_over(shard, node);
        Err(failure)
    }

    /// Asks the best node of the given cluster or shard. If it does not answer, another one is
    /// asked the next time.
    pub(super) fn ask<T>(&self, call: impl FnOnce(Channel) -> Result<T, CallError>) -> Result<T, CallError> {
        let node = self.choose(None);
        call(self.pool.channel_to(&node)).inspect_err(|_| self.pass_over(None, &node))
    }

    /// Has the node that seems best execute the first of some programs.
    pub(super) fn run(
        &self,
        batch: &[Program],
        deadline: Instant,
        read_mode: ReadMode,
    ) -> Result<Vec<ProgramAnswer>, programs::RunError> {
        let shard = self.owner(batch.first().map_or(Route::Any, |first| Route::of(first, true)));
        let node = self.choose(shard);
        programs::run(&self.in_trace(&node), batch, options(deadline, read_mode), &self.clock(&node))
            .inspect_err(|_| self.pass_over(shard, &node))
    }

    fn clock(&self, node: &Target) -> Arc<ReceiverClock> {
        self.known.lock(|Known { clocks, .. }| {
            if let Some((_, clock)) = clocks.iter().find(|(own, _)| own == node) {
                return Arc::clone(clock);
            }
            let clock = Arc::<ReceiverClock>::default();
            clocks.push((node.clone(), Arc::clone(&clock)));
            clock
        })
    }

    /// The way to a node for commands. They belong to the trace that the program works in, if there
    /// is one.
    fn in_trace(&self, node: &Target) -> Intercepted<Channel, PassContext> {
        Intercepted::new(self.pool.channel_to(node), PassContext)
    }

    /// A node that did not answer is not the leader to ask next.
    fn pass_over(&self, shard: Option<ShardId>, node: &Target) {
        self.known.lock(|known| {
            let turn = known.turns.entry(shard).or_default();
            turn.leader.take_if(|leader| Some(*leader) == node.address());
            turn.next += 1;
        });
    }

    pub(super) fn status<T: DeserializeOwned>(
        &self,
        node: SocketAddr,
        deadline: Instant,
    ) -> Result<T, ClerkError> {
        let lost = |error: CallError| ClerkError::NotAppended { reason: error.to_string() };
        let response = self.client(node).status(&StatusRequest {}, deadline).map_err(lost)?;
        serde_json::from_str(&response.json)
            .map_err(|error| ClerkError::Invalid { message: format!("status cannot be decoded: {error}") })
    }

    pub(super) fn health(&self, node: SocketAddr, deadline: Instant) -> Result<Health, ClerkError> {
        let lost = |error: CallError| ClerkError::NotAppended { reason: error.to_string() };
        ask_health(self.pool.channel(node), deadline).map_err(lost)
    }

    fn choose(&self, shard: Option<ShardId>) -> Target {
        self.known.lock(|Known { turns, members, .. }| {
            let turn = turns.entry(shard).or_default();
            turn.leader.map(Target::from).unwrap_or_else(|| {
                let members = shard.and_then(|shard| members.get(&shard)).map_or(&[][..], Vec::as_slice);
                let address = turn.next % (self.nodes.len() + members.len());
                self.nodes.get(address).unwrap_or_else(|| &members[address - self.nodes.len()]).clone()
            })
        })
    }

    fn client(&self, node: SocketAddr) -> KvClient {
        KvClient::new(self.pool.channel(node))
    }
}

fn options(deadline: Instant, read_mode: ReadMode) -> Options {
    Options { no_forward: false, read_mode, reply_bytes: FRAME_BYTES, deadline }
}
