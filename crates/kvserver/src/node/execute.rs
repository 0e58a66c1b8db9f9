//! Executing batches: here if this node leads, else on the leader, else after a short wait for one.
//! A follower answers [reads](super::reads) itself.
//!
//! What makes this correct is the line between "nothing was appended", after which the batch may
//! take another way, and everything else, after which it may not: a batch is never sent twice if it
//! may have been executed once.

use std::time::Instant;

use fiber_runtime::time;
use kv_protocol::command::{APPLICATION_VERSION, Error, ReadMode, Refusal, Request};
use kv_protocol::slots::FIRST_SHARD;
use raft_core::core::{NodeId, Term};
use raft_core::replica::leader::{Failed, Route, until_executed};

use super::Node;
use super::routes::{Routed, Trouble};
use crate::group::{Answer, Forwarding, RequestOptions};

/// Where a request is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hop {
    pub(super) to: NodeId,
    /// That node must lead, or refuse. Otherwise it sends the request on to the leader.
    pub(super) must_lead: bool,
}

impl Hop {
    pub(super) fn to_leader(to: NodeId) -> Hop {
        Hop { to, must_lead: true }
    }
}

impl Node {
    /// Executes the first requests or programs of a batch; see
    /// [`NodeApi::execute`](crate::api::NodeApi::execute).
    pub(crate) fn execute_first<T: Routed>(&self, batch: &[T], options: RequestOptions) -> Vec<Answer<T>> {
        let part = match self.fitting(batch) {
            Ok([]) => return Vec::new(),
            Ok(part) => part,
            Err(problem) => return vec![Err(problem)],
        };
        let began = time::now();
        // The node may join a cluster with older members between two attempts.
        let attempt = |hop: Option<Hop>| match (self.understood(part), hop) {
            (Err(refusal), _) => Ok(vec![Err(refusal)]),
            _ if self.has_client_left(options.origin.client, began) => {
                Ok(vec![Err(Error::refused(Refusal::NoLeader))])
            }
            (Ok(part), None) => self.execute_here(part, options),
            (Ok(part), Some(hop)) => self.forward(hop, part, options),
        };
        let mut answers = self.read_as_follower(part, options).unwrap_or_default();
        while answers.is_empty() {
            answers = self
                .at_leader(options.deadline, options.forwarding, |_| attempt(None), |hop| attempt(Some(hop)))
                .unwrap_or_else(|trouble| vec![Err(trouble.error()); part.len()]);
        }
        if matches!(answers.last(), Some(Err(Error::NotExecuted { .. } | Error::OutcomeUnknown { .. }))) {
            let limits = self.config.settings.limits();
            let skipped = |operation: &T| operation.check(&limits).and(Err(Error::refused(Refusal::Skipped)));
            answers.extend(batch[answers.len()..].iter().map(skipped));
        }
        answers
    }

    /// The first operations of a batch that are within the limits, and fit into one frame.
    ///
    /// # Errors
    /// The first one is not within the limits.
    pub(super) fn fitting<'a, T: Routed>(&self, batch: &'a [T]) -> Result<&'a [T], Error> {
        let (Some(first), limits) = (batch.first(), self.config.settings.limits()) else { return Ok(batch) };
        first.check(&limits)?;
        let (most, mut bytes) = (self.config.settings.max_frame_bytes / 2, first.payload_bytes());
        let fitting = batch[1..].iter().take(T::MAX_BATCH - 1).take_while(|operation| {
            bytes += operation.payload_bytes() + 64;
            bytes <= most && operation.check(&limits).is_ok()
        });
        Ok(&batch[..1 + fitting.count()])
    }

    /// The first operations of a batch, up to the first one that some member does not understand.
    ///
    /// # Errors
    /// If that is the first one of all: the refusal, which names the older members.
    pub(super) fn understood<'a, T: Routed>(&self, batch: &'a [T]) -> Result<&'a [T], Error> {
        if self.group.understands(APPLICATION_VERSION) {
            return Ok(batch);
        }
        let version = self.group.version();
        match batch.iter().position(|operation| operation.since() > version) {
            None => Ok(batch),
            Some(0) => Err(self.group.refusal_for_version(batch[0].since())),
            Some(place) => Ok(&batch[..place]),
        }
    }

    /// Executes the first operations of a batch on this node.
    ///
    /// # Errors
    /// Nothing was appended or read, because this node does not lead any more.
    fn execute_here<T: Routed>(
        &self,
        batch: &[T],
        options: RequestOptions,
    ) -> Result<Vec<Answer<T>>, Trouble> {
        let answers = Trouble::split(self.group.execute(batch, options))?;
        Ok(answers.unwrap_or_else(|error| failed(batch, &error, Error::refused(Refusal::Skipped))))
    }

    /// Executes something at the leader: here if this node leads, else there. Tries again for a
    /// while if the leadership is on its way to somewhere: after an error nothing was appended.
    pub(super) fn at_leader<T>(
        &self,
        deadline: Instant,
        forwarding: Forwarding,
        here: impl Fn(Term) -> Result<T, Trouble>,
        there: impl Fn(Hop) -> Result<T, Trouble>,
    ) -> Result<T, Trouble> {
        let refuse = |reason, leader| Err(Failed::Final(Trouble { reason, leader }));
        let detour = || self.detour().filter(|_| forwarding == Forwarding::ThroughOthers);
        let start = time::now();
        // The leader that another node has named. One that hears from no leader learns of a new one
        // in this way first.
        let mut named = None;
        until_executed(deadline, self.group.leader_patience(), || {
            if self.is_stopping() {
                return refuse(Refusal::Stopping, None);
            }
            let result = match self.route() {
                None => return refuse(Refusal::Starting, None),
                Some(Route::Here(term)) => here(term),
                Some(Route::There(leader)) if forwarding == Forwarding::Off => {
                    return refuse(Refusal::NotLeader, Some(leader));
                }
                Some(route) => {
                    let leader = match route {
                        Route::There(leader) => Some(Hop::to_leader(leader)),
                        _ => None,
                    };
                    match named.take().map(Hop::to_leader).or_else(detour).or(leader) {
                        Some(hop) => there(hop),
                        None => Err(Trouble { reason: Refusal::NoLeader, leader: None }),
                    }
                }
            };
            let trouble = match result {
                Ok(result) => return Ok(result),
                Err(trouble) => trouble,
            };
            let has_waited = time::now().saturating_duration_since(start) >= self.config.settings.election_ms;
            if trouble.reason == Refusal::LeaderUnreachable
                || (trouble.reason == Refusal::NoLeader && has_waited)
            {
                self.note_missing_leader();
            }
            if matches!(trouble.reason, Refusal::NotLeader | Refusal::Transferring) && self.report().is_some()
            {
                named = trouble.leader.filter(|leader| *leader != self.id);
            }
            Err(if forwarding == Forwarding::Off { Failed::Final(trouble) } else { Failed::Retry(trouble) })
        })
    }

    fn route(&self) -> Option<Route> {
        let Some(replica) = self.group.replica.get() else {
            // A cluster that forms has no leader yet; a node that recovers may take long.
            return self.roster.is_read().then_some(Route::Nowhere);
        };
        let (role, term, leader) = replica.standing();
        Some(Route::new(self.id, (role, term, self.leader_now(leader))))
    }
}

/// The answers to a batch that has failed as a whole. A read is never in doubt: it gets `for_reads`
/// in place of an unknown outcome.
pub(super) fn failed<T: Routed>(batch: &[T], error: &Error, for_reads: Error) -> Vec<Answer<T>> {
    let is_unknown = matches!(error, Error::OutcomeUnknown { .. });
    let error = |operation: &T| if is_unknown && !operation.needs().writes { &for_reads } else { error };
    batch.iter().map(|operation| Err(error(operation).clone())).collect()
}
