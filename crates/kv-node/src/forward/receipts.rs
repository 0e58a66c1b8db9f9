//! Recovers the reply to a write whose leader has failed, from the receipts in its shard's log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::channel;
use fiber_runtime::{FiberBuilder, JoinHandle, time};
use kv_protocol::command::Program;
use kv_protocol::command::program::decode_answers;
use kv_protocol::slots::ShardId;
use kv_protocol::wire::proto::{KvShardsClient, ReceiptsRequest};
use kv_store::keyspace::receipts::ReceiptCollector;
use raft_core::core::Term;

use super::leaders::LeaderCache;
use crate::group::{Answer, Group};
use crate::peers::connections::Peers;

/// How long one look at the log waits for a read point.
const POINT_TIME: Duration = Duration::from_millis(200);

/// Pause between two looks for the next leader.
const PAUSE: Duration = Duration::from_millis(5);

/// The time that a question may take to arrive. It must still reach back to the time that it means.
const TRANSIT: Duration = Duration::from_millis(100);

pub struct ReplyRecovery {
    peers: Arc<Peers>,
    group: Arc<Group>,
    leaders: Arc<LeaderCache>,
}

impl ReplyRecovery {
    pub fn new(peers: &Arc<Peers>, group: &Arc<Group>, leaders: &Arc<LeaderCache>) -> Arc<ReplyRecovery> {
        Arc::new(ReplyRecovery {
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            leaders: Arc::clone(leaders),
        })
    }

    /// Returns the answers to a batch that this node has sent to its leader of `term`, if the own
    /// log shows that they are final.
    pub(super) fn in_own_log(
        &self,
        collector: &ReceiptCollector<'_>,
        length: usize,
        term: Term,
    ) -> Option<Vec<Answer<Program>>> {
        self.final_answers(|| collector.receipts(), length, term)
    }

    /// Asks all members of another shard at once. Returns the first final answers.
    pub(super) fn in_shard(
        &self,
        shard: ShardId,
        request: ReceiptsRequest,
        deadline: Instant,
    ) -> Option<Vec<Answer<Program>>> {
        self.leaders.forget_leader(shard, request.term);
        let description = self.leaders.remote(shard).known().former?;
        let (sender, found) = channel::bounded(1);
        let ask = |channel| {
            let sender = sender.clone();
            FiberBuilder::new().name("receipts").spawn(move || {
                let response = KvShardsClient::new(channel).receipts(&request, deadline).ok()?;
                sender.try_send(decode_answers(response.answers).ok()?).ok()
            })
        };
        let asking: Vec<_> =
            description.addresses().iter().filter_map(|it| self.peers.pooled_channel(it)).map(ask).collect();
        drop(sender);
        let answers = found.recv_until(deadline).ok();
        asking.iter().for_each(JoinHandle::cancel);
        if answers.as_ref().is_some_and(Vec::is_empty) {
            // There is a new leader, so the next attempt must not find the circuit breaker open.
            self.leaders.known(shard, Duration::from_millis(1));
        }
        answers
    }

    /// Answers that question for a node of another shard.
    pub fn for_shard(&self, request: ReceiptsRequest, deadline: Instant) -> Option<Vec<Answer<Program>>> {
        let ReceiptsRequest { ticket: request_id, term, length, age_ms } = request;
        let age = Duration::from_millis(age_ms) + TRANSIT + self.group.round_trip() * 6;
        let sent = time::now().checked_sub(age)?;
        let receipts = || self.group.store.receipts.of_remote(request_id, sent);
        self.await_final(|| self.final_answers(receipts, length as usize, term), term, deadline)
    }

    /// Returns the answers in the receipts of a batch, if the leader of `term` can add none: they
    /// cover its first `length` operations, or the log has all entries of that term.
    fn final_answers(
        &self,
        receipts: impl Fn() -> Option<Vec<Bytes>>,
        length: usize,
        term: Term,
    ) -> Option<Vec<Answer<Program>>> {
        let replica = self.group.replica.get()?;
        let read = || {
            Some(
                receipts()?
                    .into_iter()
                    .map(|it| decode_answers(it).ok())
                    .collect::<Option<Vec<_>>>()?
                    .concat(),
            )
        };
        let answers = read()?;
        if answers.len() >= length {
            return Some(answers);
        }
        let is_over =
            replica.standing().1 > term && replica.read_point(self.group.call_deadline(POINT_TIME)).is_ok();
        if is_over { read() } else { None }
    }

    /// Waits for the [final answers](Self::final_answers) to a batch whose call has failed. `None`
    /// if they are not known until `deadline`, or the leader of `term` stays.
    pub(super) fn await_final<A>(
        &self,
        logged: impl Fn() -> Option<A>,
        term: Term,
        deadline: Instant,
    ) -> Option<A> {
        let replica = self.group.replica.get()?;
        let began = time::now();
        loop {
            if let Some(answers) = logged() {
                return Some(answers);
            }
            let (_, present, leader) = replica.standing();
            // After a stall this node has not missed a dead leader yet, so the leader must answer.
            let has_stayed = present == term
                && leader.is_some()
                // This timeout follows the round trip, so it shrinks when a slow link has healed.
                && time::now() >= began + self.group.leader_timeout()
                && replica.read_point(deadline.min(time::now() + self.group.leader_timeout())).is_ok()
                && replica.standing().1 == term;
            if has_stayed || self.group.is_stopping() || time::now() + PAUSE >= deadline {
                return logged();
            }
            time::sleep(PAUSE);
        }
    }
}
