//! The calls to the [leaders](super::leaders) of the other shards.
//!
//! As in [the node's own shard](crate::node::routes), a write is sent again only if it certainly
//! was not executed. If its leader dies, the other members have the receipts.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::program::decode_answers;
use kv_protocol::command::{Error, Origin, Program, Refusal};
use kv_protocol::slots::{self, ShardId};
use kv_protocol::wire::programs::Failure;
use kv_protocol::wire::proto::{KvShardsClient, ReceiptsRequest, RelayRequest, RelayResponse, ShardsRequest};
use kv_protocol::wire::requests::Options;
use kv_protocol::wire::shards::fetch_notices;
use kv_store::keyspace::notices::Notice;
use kv_store::keyspace::relay;

use super::identity;
use crate::group::{Answer, Operation, RequestOptions};
use crate::node::Node;
use crate::node::execute::failed;
use crate::node::routes::common_refusal;
use crate::peers::forward::{Writing, forward};
use crate::shards::Chore;

/// Time for a chore. A node that dies meanwhile ends the call by itself.
const CHORE_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

impl Node {
    /// Has another shard execute the first programs of a batch, at least one.
    pub(super) fn run_remote(
        &self,
        shard: ShardId,
        batch: &[Program],
        options: RequestOptions,
    ) -> Vec<Answer<Program>> {
        let batch = match self.fitting(batch) {
            Ok(batch) => batch,
            Err(problem) => return vec![Err(problem)],
        };
        let RequestOptions { deadline, reply_bytes, read_mode, origin, .. } = options;
        let writes = batch.iter().any(|program| program.needs().writes);
        let cluster = self.group.store.routes().map_or(0, |routes| routes.own.cluster);
        let frame_bytes = self.config.settings.max_frame_bytes;
        let budget = &self.group.store.budget;
        let options = Options { no_forward: true, read_mode, reply_bytes, frame_bytes, deadline };
        let remote = self.remote(shard);
        let election = self.config.settings.election_ms;
        let began = time::now();
        let attempt = |channel, term| {
            if self.has_client_left(origin.client, began) {
                return Ok(vec![Err(Error::refused(Refusal::NoLeader))]);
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
            let answers = match forward(&self.commands_over(channel), batch, options, budget, origin, writing)
            {
                Ok((answers, _)) => common_refusal(&answers).map_or(Ok(answers), |it| Err(it.reason))?,
                Err(Failure::NotStarted(reason)) => return Err(reason),
                Err(Failure::Refused(reason)) => {
                    vec![Err(Error::Rejected { message: format!("shard {shard}: {reason}") })]
                }
                Err(Failure::Unknown(reason)) if writes => failed(
                    batch,
                    &Error::OutcomeUnknown { reason },
                    Error::refused(Refusal::LeaderUnreachable),
                ),
                Err(_) => return Err(Refusal::LeaderUnreachable),
            };
            if !answers.iter().any(|answer| matches!(answer, Err(Error::OutcomeUnknown { .. }))) {
                return Ok(answers);
            }
            self.suspect(shard, sent);
            Ok(self.remote_receipts(shard, origin, batch.len(), sent, deadline).unwrap_or(answers))
        };
        loop {
            match self.at_remote_leader(shard, deadline, attempt) {
                // The leader has died before it executed any. The receipts show that there is a new
                // one, so the next attempt must not find the circuit breaker open.
                Ok(answers) if answers.is_empty() => drop(self.known(shard, Duration::from_millis(1))),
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
        self.forget_leader(shard, term);
        let description = self.remote(shard).known().former?;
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

    /// See [`NodeApi::relayed`](crate::api::NodeApi::relayed).
    pub(in crate::node) fn remote_notices(
        &self,
        shard: ShardId,
        request: &RelayRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, Notice)>, RelayResponse), Error> {
        self.at_remote_leader(shard, deadline, |channel, _| {
            let response =
                fetch_notices(channel, request, deadline).map_err(|_| Refusal::LeaderUnreachable)?;
            let notices = relay::decode(response.notices.clone(), |author| {
                self.group.store.receipts.connection(author)
            });
            Ok((notices.map_err(|_| Refusal::LeaderUnreachable)?, response))
        })
    }
}
