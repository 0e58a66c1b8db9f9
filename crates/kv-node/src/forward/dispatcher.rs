//! `Dispatcher` has one shard execute a batch. It checks the limits, lets a follower answer reads,
//! and gives the rest to the [`Forwarder`].

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::time;
use kv_config::Config;
use kv_protocol::command::{APPLICATION_VERSION, Error, Refusal};
use kv_protocol::slots::ShardId;
use kv_protocol::wire::proto::{KvShardsClient, RelayRequest, RelayResponse, ShardsRequest};
use kv_protocol::wire::shards::{describe, fetch_events};
use kv_store::keyspace::apply_events::ApplyEvent;
use kv_store::keyspace::relay;

use super::batch::{ForwardedBatch, Resend, Routed};
use super::clients::Clients;
use super::forwarder::{Destination, Forwarder};
use super::leaders::LeaderCache;
use super::reads::FollowerReads;
use crate::group::{Answer, Group, Operations, RequestOptions};
use crate::peers::connections::{DESCRIBE_TIME, Peers};

/// The timeout of a shard task. It can be long, because the call ends by itself if the node dies.
const TASK_TIME: Duration = Duration::from_secs(7 * 24 * 3600);

pub struct Dispatcher {
    config: Arc<Config>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    clients: Arc<Clients>,
    leaders: Arc<LeaderCache>,
    forwarder: Arc<Forwarder>,
    reads: Arc<FollowerReads>,
}

impl Dispatcher {
    pub fn new(
        config: &Arc<Config>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        clients: &Arc<Clients>,
        leaders: &Arc<LeaderCache>,
        forwarder: &Arc<Forwarder>,
        reads: &Arc<FollowerReads>,
    ) -> Arc<Dispatcher> {
        Arc::new(Dispatcher {
            config: Arc::clone(config),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            clients: Arc::clone(clients),
            leaders: Arc::clone(leaders),
            forwarder: Arc::clone(forwarder),
            reads: Arc::clone(reads),
        })
    }

    /// Executes the first requests or programs of a batch in the shard of this node.
    pub fn execute_first<T: Routed>(&self, batch: &[T], options: RequestOptions) -> Vec<Answer<T>> {
        self.execute_at(Destination::Own, batch, options, time::recent())
    }

    /// Has the leader of the own shard execute a read, also one that this follower could answer.
    pub(crate) fn read_at_leader<T: Routed>(&self, read: T, options: RequestOptions) -> Answer<T> {
        let reads = [read];
        let batch = ForwardedBatch {
            operations: Operations::from(&reads[..]),
            group: &self.group,
            peers: &self.peers,
            admit: &|| Ok(1),
            resend: Cell::new(Resend::Used),
        };
        let answer = self.forwarder.send(Destination::Own, &batch, options)?.pop();
        answer.unwrap_or_else(|| Err(Error::refused(Refusal::NoLeader)))
    }

    /// Has another shard execute the first operations of a batch, at least one.
    pub(crate) fn execute_in<T: Routed>(
        &self,
        shard: ShardId,
        batch: &[T],
        options: RequestOptions,
    ) -> Vec<Answer<T>> {
        self.execute_at(Destination::Shard(shard), batch, options, time::recent())
    }

    /// Executes the first operations of a batch whose client has waited since `began`.
    pub(super) fn execute_at<T: Routed>(
        &self,
        to: Destination,
        batch: &[T],
        options: RequestOptions,
        began: Instant,
    ) -> Vec<Answer<T>> {
        let refusal = || self.clients.has_left(options.origin.client, began).then_some(Refusal::NoLeader);
        self.complete(to, batch, self.dispatch(to, &batch.into(), options, &refusal))
    }

    /// Turns the result of [`Dispatcher::dispatch`] into the answers to a batch. In the own shard,
    /// all operations after a transient error are skipped.
    #[inline(always)]
    pub(super) fn complete<T: Routed>(
        &self,
        to: Destination,
        batch: &[T],
        result: Result<Vec<Answer<T>>, Error>,
    ) -> Vec<Answer<T>> {
        match result {
            Ok(answers) if matches!(answers.last(), Some(Ok(_))) => answers,
            result => self.complete_failure(to, batch, result),
        }
    }

    #[cold]
    fn complete_failure<T: Routed>(
        &self,
        to: Destination,
        batch: &[T],
        result: Result<Vec<Answer<T>>, Error>,
    ) -> Vec<Answer<T>> {
        if to != Destination::Own {
            return result.unwrap_or_else(|error| vec![Err(error)]);
        }
        let mut answers = result.unwrap_or_else(|error| match self.fitting(batch) {
            Ok(part) => vec![Err(error); part.len()],
            Err(problem) => vec![Err(problem)],
        });
        if matches!(answers.last(), Some(Err(error)) if error.is_transient()) {
            let limits = self.config.settings.limits();
            let skipped = |operation: &T| operation.check(&limits).and(Err(Error::refused(Refusal::Skipped)));
            answers.extend(batch[answers.len()..].iter().map(skipped));
        }
        answers
    }

    /// Has a shard answer the first `operations`. If `refusal` returns a reason before an attempt,
    /// the first operation gets that, and none is executed.
    ///
    /// # Errors
    /// The shard has executed none of the operations.
    #[inline(always)]
    pub(super) fn dispatch<T: Routed>(
        &self,
        to: Destination,
        operations: &Operations<'_, T>,
        options: RequestOptions,
        refusal: &dyn Fn() -> Option<Refusal>,
    ) -> Result<Vec<Answer<T>>, Error> {
        self.send(to, operations, options, refusal, Resend::Allowed)
    }

    fn send<T: Routed>(
        &self,
        to: Destination,
        operations: &Operations<'_, T>,
        options: RequestOptions,
        refusal: &dyn Fn() -> Option<Refusal>,
        resend: Resend,
    ) -> Result<Vec<Answer<T>>, Error> {
        let part = match self.fitting(operations) {
            Ok([]) => return Ok(Vec::new()),
            Ok(part) => part,
            Err(problem) => return Ok(vec![Err(problem)]),
        };
        if to == Destination::Own
            && let Some(answers) = self.reads.read_as_follower(part, options).filter(|it| !it.is_empty())
        {
            return Ok(answers);
        }
        let admit = || {
            // The node may join a cluster with older members between two attempts.
            let understood = if to == Destination::Own { self.understood(part)? } else { part };
            refusal().map_or(Ok(understood.len()), |reason| Err(Error::refused(reason)))
        };
        let batch = ForwardedBatch {
            operations: operations.prefix(part.len()),
            group: &self.group,
            peers: &self.peers,
            admit: &admit,
            resend: Cell::new(resend),
        };
        loop {
            let answers = self.forwarder.send(to, &batch, options)?;
            if batch.resend.get() == Resend::Due {
                return self.send_rest(to, part, answers, options, refusal);
            } else if !answers.is_empty() {
                return Ok(answers);
            }
        }
    }

    /// Sends the operations that have no answer from a lost leader a second time.
    #[cold]
    fn send_rest<T: Routed>(
        &self,
        to: Destination,
        operations: &[T],
        mut answers: Vec<Answer<T>>,
        options: RequestOptions,
        refusal: &dyn Fn() -> Option<Refusal>,
    ) -> Result<Vec<Answer<T>>, Error> {
        // No operation may overtake one that has failed.
        if matches!(answers.last(), Some(Err(_))) {
            return Ok(answers);
        }
        match self.send(to, &operations[answers.len()..].into(), options, refusal, Resend::Used) {
            Ok(rest) => answers.extend(rest),
            Err(error) if answers.is_empty() => return Err(error),
            Err(error) => answers.push(Err(error)),
        }
        Ok(answers)
    }

    pub(crate) fn clients(&self) -> &Clients {
        &self.clients
    }

    /// Waits until the leader of another shard answers.
    pub(crate) fn await_leader_of(&self, shard: ShardId, deadline: Instant) -> Result<(), Error> {
        self.forwarder.ask_shard(shard, deadline, |channel| {
            match describe(channel, deadline.min(self.group.call_deadline(DESCRIBE_TIME))) {
                Ok(answer) if answer.leader == Some(answer.node) => Ok(()),
                Ok(_) => Err(Refusal::NoLeader),
                Err(_) => Err(Refusal::LeaderUnreachable),
            }
        })
    }

    /// Has the leader of another shard perform a task, once.
    pub(crate) fn perform_in(&self, shard: ShardId, json: Bytes) -> Result<Bytes, String> {
        let request = ShardsRequest { json, dry_run: false };
        // The cached leader may have become a follower. A follower could perform the task, but it
        // could not throttle writes.
        let leader = self
            .leaders
            .known(shard, Duration::from_millis(1))
            .leader
            .ok_or_else(|| format!("shard {shard} has no leader"))?;
        let client = KvShardsClient::new(self.peers.channel_to(&leader.0));
        client.perform(&request, time::now() + TASK_TIME).map(|response| response.json).map_err(|error| {
            match error {
                fiber_rpc::CallError::Remote(status) => status.message().to_owned(),
                error => format!("shard {shard}: {error}"),
            }
        })
    }

    /// See `Cluster::relayed`.
    pub fn remote_events(
        &self,
        shard: ShardId,
        request: &RelayRequest,
        deadline: Instant,
    ) -> Result<(Vec<(u64, ApplyEvent)>, RelayResponse), Error> {
        self.forwarder.ask_shard(shard, deadline, |channel| {
            let response =
                fetch_events(channel, request, deadline).map_err(|_| Refusal::LeaderUnreachable)?;
            let apply_events = relay::decode(response.notices.clone(), |author| {
                self.group.store.receipts.connection(author)
            });
            Ok((apply_events.map_err(|_| Refusal::LeaderUnreachable)?, response))
        })
    }

    /// Returns the first operations of a batch that are within the limits, and fit into one frame.
    ///
    /// # Errors
    /// The first operation exceeds a limit.
    #[inline(always)]
    fn fitting<'a, T: Routed>(&self, batch: &'a [T]) -> Result<&'a [T], Error> {
        let Some(first) = batch.first() else { return Ok(batch) };
        let limits = self.config.settings.limits();
        first.check(&limits)?;
        let most = self.config.settings.max_frame_bytes / 2;
        let mut bytes = first.payload_bytes();
        // Only the payload of `RESTORE` can reach this length.
        if bytes > most && bytes > self.config.settings.reply_bytes() {
            let message = "command exceeds the maximum allowed size (max_frame_bytes): use kvctl import";
            return Err(Error::Rejected { message: message.to_owned() });
        }
        let batch = &batch[..batch.len().min(T::MAX_BATCH)];
        for (count, operation) in (1..).zip(&batch[1..]) {
            bytes += operation.payload_bytes() + 64;
            if bytes > most || !(operation.is_short(&limits) || operation.check(&limits).is_ok()) {
                return Ok(&batch[..count]);
            }
        }
        Ok(batch)
    }

    /// Returns the operations of a batch before the first one that some member does not understand.
    ///
    /// # Errors
    /// Some member does not understand the very first operation. The error names the older members.
    pub fn understood<'a, T: Routed>(&self, batch: &'a [T]) -> Result<&'a [T], Error> {
        if self.group.versions.all_understand(APPLICATION_VERSION) {
            return Ok(batch);
        }
        std::hint::cold_path();
        let version = self.group.versions.common();
        match batch.iter().position(|operation| operation.since() > version) {
            None => Ok(batch),
            Some(0) => Err(self.group.versions.refusal(batch[0].since())),
            Some(index) => Ok(&batch[..index]),
        }
    }
}
