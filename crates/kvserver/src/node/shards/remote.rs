//! The way to the other shards. The map has their members, and these name their leader.
//!
//! As in [the node's own shard](crate::node::routes), a write is sent again only if it certainly
//! was not executed. If its leader dies, the other members have the receipts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{Channel, Target};
use fiber_runtime::sync::{Mutex, Spin, channel};
use fiber_runtime::{FiberBuilder, time};

use super::identity;
use crate::command::program::decode_answers;
use crate::command::{KvError, Origin, Program, Refusal};
use crate::group::{Answer, Operation, Terms};
use crate::keyspace::notices::Notice;
use crate::keyspace::relay;
use crate::node::Node;
use crate::node::execute::failed;
use crate::node::names::target_at;
use crate::node::routes::common_refusal;
use crate::shards::{Chore, at_once};
use crate::slots::{self, Map, ShardId};
use crate::wire::programs::{self, Failure, Writing};
use crate::wire::proto::{KvShardsClient, NoticesRequest, ReceiptsRequest, ShardsRequest};
use crate::wire::requests::Options;
use crate::wire::shards::{Description, describe};
use crate::wire::ticks::Reading;

/// How long the nodes of a shard may take to describe it.
const DESCRIBE_TIME: Duration = Duration::from_millis(500);

/// While a shard has no leader, its nodes are asked at this interval.
const PAUSE: Duration = Duration::from_millis(10);

/// Time for a chore. A node that dies meanwhile ends the call by itself.
const CHORE_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Default)]
pub(in crate::node) struct Remotes(Spin<BTreeMap<ShardId, Arc<Remote>>>);

#[derive(Default)]
struct Remote {
    known: Spin<Known>,
    /// One fiber at a time asks.
    asking: Mutex<()>,
    leader_clock: Spin<Option<Reading>>,
}

#[derive(Clone, Default)]
struct Known {
    /// When its nodes were asked last.
    asked: Option<Instant>,
    /// Their answer then.
    description: Option<Arc<Description>>,
    /// The last one that they have ever given.
    former: Option<Arc<Description>>,
    /// The leader with its term, until it refuses or fails.
    leader: Option<(Target, u64)>,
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

    fn remote(&self, shard: ShardId) -> Arc<Remote> {
        self.remotes.0.lock(|all| Arc::clone(all.entry(shard).or_default()))
    }

    /// What the nodes of another shard have said less than `age` ago.
    fn known(&self, shard: ShardId, age: Duration) -> Known {
        let remote = self.remote(shard);
        let recent = || {
            Some(remote.known.lock(|it| it.clone()))
                .filter(|it| it.asked.is_some_and(|at| time::now() < at + age))
        };
        let Some(routes) = self.group.store.routes() else { return Known::default() };
        recent().unwrap_or_else(|| {
            let _turn = remote.asking.lock();
            recent().unwrap_or_else(|| {
                let former = remote.known.lock(|known| known.former.clone());
                let mut places = routes.map.shards.get(&shard).map(|it| it.nodes.clone()).unwrap_or_default();
                places.extend(former.iter().flat_map(|it| it.places()));
                places.sort_unstable();
                places.dedup();
                let fits = |it: &Description| {
                    it.ownership.as_ref().is_some_and(|it| {
                        (it.cluster, it.shard) == (routes.own.cluster, shard) && it.is_active()
                    })
                };
                let description = self.describe_nodes(&places, fits).ok().map(Arc::new);
                let leader =
                    description.as_ref().and_then(|it| Some((target_at(it.leader_place()?)?, it.term)));
                let known = Known {
                    asked: Some(time::now()),
                    former: description.clone().or(former),
                    description,
                    leader,
                };
                drop(remote.known.lock(|own| std::mem::replace(own, known.clone())));
                known
            })
        })
    }

    /// Describes a shard, with an answer that is less than `age` old. If none of its nodes answers,
    /// it is the last one with all members down.
    pub(in crate::node) fn describe_shard(&self, shard: ShardId, age: Duration) -> Option<Arc<Description>> {
        if self.group.store.routes().is_none_or(|routes| routes.own.shard == shard) {
            return Some(Arc::new(self.description()));
        }
        let Known { description, former, .. } = self.known(shard, age);
        description.or_else(|| {
            let former = Arc::unwrap_or_clone(former?);
            let down = former.members.iter().map(|member| member.id).collect();
            Some(Arc::new(Description { leader: None, down, ownership: None, ..former }))
        })
    }

    /// The same for all shards of a map.
    pub(in crate::node) fn describe_all(
        &self,
        map: &Map,
        age: Duration,
    ) -> Vec<(ShardId, Option<Arc<Description>>)> {
        at_once(map.shards.keys(), |shard| (*shard, self.describe_shard(*shard, age)))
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

    /// Calls `attempt` with the leader of another shard and its term, until it returns a result.
    pub(super) fn at_remote_leader<T>(
        &self,
        shard: ShardId,
        deadline: Instant,
        mut attempt: impl FnMut(Channel, u64) -> Result<T, Refusal>,
    ) -> Result<T, KvError> {
        let (remote, end) =
            (self.remote(shard), deadline.min(time::now() + self.group.leader_patience() * 2));
        loop {
            let leader =
                remote.known.lock(|known| known.leader.clone()).or_else(|| self.known(shard, PAUSE).leader);
            let reason = match leader {
                None => Refusal::NoLeader,
                Some((target, term)) => match attempt(self.pool.channel_to(&target), term) {
                    Ok(result) => return Ok(result),
                    Err(reason) => {
                        self.forget_leader(shard, term);
                        reason
                    }
                },
            };
            if self.is_stopping() || time::now() + PAUSE >= end {
                return Err(KvError::refused(reason));
            }
            time::sleep(PAUSE);
        }
    }

    /// Has another shard execute the first programs of a batch, at least one.
    pub(super) fn run_remote(&self, shard: ShardId, batch: &[Program], terms: Terms) -> Vec<Answer<Program>> {
        let batch = match self.fitting(batch) {
            Ok(batch) => batch,
            Err(problem) => return vec![Err(problem)],
        };
        let Terms { deadline, reply_bytes, read_mode, origin } = terms;
        let writes = batch.iter().any(|program| program.needs().writes);
        let cluster = self.group.store.routes().map_or(0, |routes| routes.own.cluster);
        let frame_bytes = self.config.settings.max_frame_bytes;
        let options = Options { no_forward: true, read_mode, reply_bytes, frame_bytes, deadline };
        let remote = self.remote(shard);
        let election = self.config.settings.election_ms;
        let began = time::now();
        let attempt = |channel, term| {
            if self.has_client_left(origin.client, began) {
                return Ok(vec![Err(KvError::refused(Refusal::NoLeader))]);
            }
            let ticket = if writes { self.group.store.receipts.remote_ticket() } else { 0 };
            let (origin, sent) =
                (Origin { ticket, term, shard: identity(cluster, shard), ..origin }, time::now());
            self.forwarded.increment();
            let logged = || {
                let is_slow = time::now() >= sent + election;
                let is_replaced =
                    is_slow && self.known(shard, election).leader.is_some_and(|(_, new)| new > term);
                is_replaced.then(|| self.remote_receipts(shard, origin, batch.len(), sent, deadline))?
            };
            let writing = Writing {
                clock: &remote.leader_clock,
                give_up: self.give_up_after(deadline),
                logged: &logged,
            };
            let writing = writes.then_some(&writing);
            let answers =
                match programs::forward(&self.commands_over(channel), batch, options, origin, writing) {
                    Ok((answers, _)) => common_refusal(&answers).map_or(Ok(answers), |it| Err(it.reason))?,
                    Err(Failure::NotStarted(reason)) => return Err(reason),
                    Err(Failure::Refused(reason)) => {
                        vec![Err(KvError::Invalid { message: format!("shard {shard}: {reason}") })]
                    }
                    Err(Failure::Unknown(reason)) if writes => failed(
                        batch,
                        &KvError::OutcomeUnknown { reason },
                        KvError::refused(Refusal::LeaderUnreachable),
                    ),
                    Err(_) => return Err(Refusal::LeaderUnreachable),
                };
            if !answers.iter().any(|answer| matches!(answer, Err(KvError::OutcomeUnknown { .. }))) {
                return Ok(answers);
            }
            Ok(self.remote_receipts(shard, origin, batch.len(), sent, deadline).unwrap_or(answers))
        };
        loop {
            match self.at_remote_leader(shard, deadline, attempt) {
                // The leader has died before it executed any.
                Ok(answers) if answers.is_empty() => {}
                Ok(answers) => return answers,
                Err(error) => return vec![Err(error)],
            }
        }
    }

    /// Returns the answers to what a shard has executed of a batch. `None` if that is not known.
    fn remote_receipts(
        &self,
        shard: ShardId,
        Origin { ticket, term, .. }: Origin,
        length: usize,
        sent: Instant,
        deadline: Instant,
    ) -> Option<Vec<Answer<Program>>> {
        let remote = self.remote(shard);
        self.forget_leader(shard, term);
        let description = remote.known.lock(|known| known.former.clone())?;
        let mut members = description.members.clone();
        members.sort_by_key(|member| {
            let leads = Some(member.id) == description.leader;
            // The leader of a later term comes first, and that of the batch last.
            description.down.contains(&member.id) || leads != (description.term > term)
        });
        members.iter().filter_map(|member| self.pooled_channel(&member.rpc)).find_map(|channel| {
            let age = time::now().saturating_duration_since(sent);
            let request =
                ReceiptsRequest { ticket, term, length: length as u64, age_ms: age.as_millis() as u64 };
            let response = KvShardsClient::new(channel).receipts(&request, deadline).ok()?;
            decode_answers(response.answers).ok().filter(|answers| answers.len() <= length)
        })
    }

    pub(super) fn perform_remote(&self, shard: ShardId, chore: &Chore) -> Result<(), String> {
        let request = ShardsRequest { json: slots::encode(chore), dry_run: false };
        // The leader that is known may have become a follower. It could do the chore, but not
        // brake.
        let leader = self
            .known(shard, Duration::from_millis(1))
            .leader
            .ok_or_else(|| format!("shard {shard} has no leader"))?;
        let client = KvShardsClient::new(self.pool.channel_to(&leader.0));
        client.perform(&request, time::now() + CHORE_TIME).map(drop).map_err(|error| match error {
            fiber_rpc::CallError::Remote(status) => status.message().to_owned(),
            error => format!("shard {shard}: {error}"),
        })
    }

    /// See [`Link::relayed`](crate::resp::Link::relayed).
    pub(in crate::node) fn remote_notices(
        &self,
        shard: ShardId,
        request: &NoticesRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, Notice)>, u64), KvError> {
        self.at_remote_leader(shard, deadline, |channel, _| {
            let response = KvShardsClient::new(channel)
                .notices(request, deadline)
                .map_err(|_| Refusal::LeaderUnreachable)?;
            let notices =
                relay::decode(response.notices, |author| self.group.store.receipts.connection(author));
            Ok((notices.map_err(|_| Refusal::LeaderUnreachable)?, response.until))
        })
    }
}
