//! `Forwarder` takes each request to the leader of a shard, which may be the node's own shard or
//! another one.
//!
//! ```text
//!   find the leader ──► this node: execute ─┬─► answer
//!          ▲        └─► another: call ──────┤
//!          └────────────── retry ◄─────── decide ──► recover the reply, or fail
//! ```

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_rpc::{Channel, Target};
use fiber_runtime::time;
use kv_process::metrics::{Counter, Registry};
use kv_protocol::command::{Error, Origin, Program, Refusal};
use kv_protocol::slots::ShardId;
use kv_protocol::wire::proto::ReceiptsRequest;
use kv_protocol::wire::ticks::ReceiverClock;
use kv_store::keyspace::receipts::ReceiptCollector;
use raft_core::core::{NodeId, Role, Term};
use raft_core::replica::Replica;

use super::decision::{Decision, Retry, decide};
use super::in_flight::{Callee, InFlight};
use super::leaders::{self, LeaderCache, Remote, identity};
use super::programs::Writing;
use super::receipts::ReplyRecovery;
use super::scripts::ScriptRecords;
use crate::group::{Answer, Forwarding, Group, RequestOptions};
use crate::peers::connections::Peers;
use crate::peers::view::{ForwardTarget, MemberView};
use raft_core::replica::Roster;

/// Pause before another attempt.
const PAUSE: Duration = Duration::from_millis(5);

/// An attempt that takes longer than this has reached a leader. The wait for the next leader then
/// counts from the end of that attempt.
const LONG_ATTEMPT: Duration = Duration::from_millis(100);

/// How long after its deadline the answer to a forwarded request may begin.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// A request that a leader executes. An error other than [`Error::OutcomeUnknown`] promises that
/// nothing was executed.
pub trait LeaderRequest {
    type Output;

    /// Whether the request waits for a leader until its deadline, and not only for two elections.
    const IS_PERSISTENT: bool = false;

    fn retry(&self) -> Retry;

    /// Executes the request on this node, which is the leader.
    fn local(&self, options: RequestOptions) -> Result<Self::Output, Error>;

    /// Sends the request to another node, without a retry.
    fn remote(&self, call: &LeaderCall<'_>) -> Result<Self::Output, Error>;

    /// Returns the error of a part of an output whose outcome is unknown.
    fn unknown_outcome(_: &Self::Output) -> Option<&Error> {
        None
    }

    /// Makes the output of a failed call from the answers in its receipts.
    fn recovered(&self, _: &LeaderCall<'_>, _: Vec<Answer<Program>>) -> Option<Self::Output> {
        None
    }
}

/// The shard that a request is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    /// The node's own shard, whose leader the replica knows.
    Own,
    /// Another shard, whose leader the [`LeaderCache`] finds.
    Shard(ShardId),
}

/// Where the next attempt goes.
enum Location {
    Here,
    Member(ForwardTarget),
    Shard { shard: ShardId, term: Term, target: Target },
    Unknown,
}

/// One attempt to have another node execute a request.
pub struct LeaderCall<'a> {
    forwarder: &'a Forwarder,
    pub(crate) to: Callee,
    pub channel: Channel,
    /// Whether the called node must refuse the request unless it leads.
    pub(crate) must_lead: bool,
    /// The options of the request. Their origin asks the leader to log receipts.
    pub(crate) options: RequestOptions,
    sent: Instant,
    receipts: Receipts<'a>,
    /// The number of answers that the receipts of this call have when they are complete.
    length: Cell<usize>,
    /// How many operations the call had, if it has ended without an answer of the callee.
    pub(super) unanswered: Cell<usize>,
    /// Set if the call goes to another shard.
    remote: Option<Arc<Remote>>,
}

/// Where the receipts of a call arrive.
enum Receipts<'a> {
    None,
    OwnLog(ReceiptCollector<'a>),
    Shard(ShardId),
}

pub struct Forwarder {
    pub roster: Arc<Roster>,
    pub peers: Arc<Peers>,
    pub group: Arc<Group>,
    pub members: Arc<MemberView>,
    pub leaders: Arc<LeaderCache>,
    pub in_flight: Arc<InFlight>,
    pub recovery: Arc<ReplyRecovery>,
    pub forwarded: Forwarded,
}

/// What a [`Forwarder`] remembers of the batches that it has sent.
pub struct Forwarded {
    /// The highest log index that any answer to a forwarded program may reflect.
    shown_by_leader: AtomicU64,
    /// The clock of the member that this node has last forwarded a write to.
    leader_clock: ReceiverClock,
    batches: Arc<Counter>,
    scripts: ScriptRecords,
}

impl Forwarded {
    pub fn new(metrics: &Registry) -> Forwarded {
        let batches =
            metrics.counter("kv_forwarded_total", "Batches of requests forwarded to the leader.", &[]);
        Forwarded {
            shown_by_leader: AtomicU64::new(0),
            leader_clock: ReceiverClock::default(),
            batches,
            scripts: ScriptRecords::default(),
        }
    }
}

impl Forwarder {
    /// Has the leader of a shard execute a request. Waits for an election if there is no leader.
    #[inline]
    pub fn send<R: LeaderRequest>(
        &self,
        to: Destination,
        request: &R,
        options: RequestOptions,
    ) -> Result<R::Output, Error> {
        let began = time::recent();
        // Most requests end at this first attempt, and do not need the retry loop.
        let is_here = to == Destination::Own && !self.group.is_stopping() && self.group.leads();
        let failure = match is_here.then(|| request.local(options)) {
            Some(Ok(output)) => return Ok(output),
            Some(Err(error)) => Some(error),
            None => None,
        };
        self.send_until_decided(to, request, options, began, failure)
    }

    /// Runs the retry loop of [`Forwarder::send`]. `failure` is the error of a first attempt on
    /// this node.
    #[inline(never)]
    fn send_until_decided<R: LeaderRequest>(
        &self,
        to: Destination,
        request: &R,
        options: RequestOptions,
        began: Instant,
        mut failure: Option<Error>,
    ) -> Result<R::Output, Error> {
        let mut waits_since = began;
        let mut attempt_began = began;
        // The leader that another member has named. A node that hears from no leader learns of a
        // new one in this way first.
        let mut named = None;
        loop {
            let location = match to {
                _ if failure.is_some() => Location::Here,
                _ if self.group.is_stopping() => return Err(Error::refused(Refusal::Stopping)),
                Destination::Own => self.locate_own(named.take(), options.forwarding)?,
                Destination::Shard(shard) => self.locate(shard, options.deadline - began)?,
            };
            let (result, call) = match location {
                Location::Unknown if to == Destination::Own && self.group.loads_for_long() => {
                    return Err(Error::refused(Refusal::Starting));
                }
                Location::Here => match failure.take().map_or_else(|| request.local(options), Err) {
                    Ok(output) => return Ok(output),
                    failed => (failed, None),
                },
                location => match self.prepare_call(location, request.retry(), options) {
                    Ok(call) => (call.make(request), Some(call)),
                    Err(error) => (Err(error), None),
                },
            };
            let Some(error) = result.as_ref().map_or_else(Some, R::unknown_outcome) else { return result };

            let now = time::now();
            match &call {
                Some(LeaderCall { to: Callee::Shard { shard, term }, sent, .. }) if error.is_transient() => {
                    self.leaders.forget_leader(*shard, *term);
                    self.leaders.suspect(*shard, *sent);
                }
                _ if to == Destination::Own => named = self.note_refusal(error, now - began),
                _ => {}
            }
            if to == Destination::Own && now - attempt_began > LONG_ATTEMPT {
                waits_since = now;
            }
            // During this pause, the cache of leaders does not ask another shard again.
            let pause = if to == Destination::Own { PAUSE } else { leaders::PAUSE };
            // A node that may not forward keeps retrying only while it is the leader.
            let persists = R::IS_PERSISTENT && (options.forwarding != Forwarding::Off || self.group.leads());
            let has_waited = now + pause >= waits_since + self.wait_limit(to, options.forwarding);
            let may_wait = now + pause < options.deadline && (persists || !has_waited);
            match decide(error, request.retry(), may_wait) {
                Decision::Retry => drop(call),
                Decision::RecoverReply => {
                    let recovered = call.and_then(|call| request.recovered(&call, call.recover_answers()?));
                    return recovered.map_or(result, Ok);
                }
                Decision::Fail => return result,
            }
            time::sleep(pause);
            attempt_began = time::now();
        }
    }

    /// Sends a request to a certain leader of the own shard, once.
    pub(super) fn send_once<R: LeaderRequest>(
        &self,
        leader: NodeId,
        request: &R,
        options: RequestOptions,
    ) -> Result<R::Output, Error> {
        self.prepare_call(Location::Member(ForwardTarget::to_leader(leader)), request.retry(), options)?
            .make(request)
    }

    /// Asks the leader of a shard a question that may be repeated.
    pub(crate) fn ask_shard<T>(
        &self,
        shard: ShardId,
        deadline: Instant,
        ask: impl Fn(Channel) -> Result<T, Refusal>,
    ) -> Result<T, Error> {
        self.send(Destination::Shard(shard), &Question(ask), RequestOptions::until(deadline))
    }

    /// Returns the highest log index that any answer of this node may have reflected so far.
    #[inline]
    pub fn newest_shown(&self) -> u64 {
        self.forwarded.shown_by_leader.load(Ordering::Relaxed).max(self.group.store.view().published())
    }

    /// Whether this node refuses requests for its own shard because it is starting or loading. It
    /// refuses none while another member can serve them.
    pub fn is_starting(&self) -> bool {
        match self.locate_own(None, Forwarding::ThroughOthers) {
            Ok(Location::Here | Location::Unknown) => self.group.loads_for_long(),
            Ok(_) => false,
            Err(error) => matches!(error, Error::NotExecuted { reason: Refusal::Starting, .. }),
        }
    }

    /// How long a request waits for a leader to appear.
    fn wait_limit(&self, to: Destination, forwarding: Forwarding) -> Duration {
        match (to, forwarding) {
            (Destination::Own, Forwarding::Off) => Duration::ZERO,
            (Destination::Own, _) => self.group.leader_timeout(),
            (Destination::Shard(_), _) => self.group.leader_timeout() * 2,
        }
    }

    fn locate_own(&self, named: Option<NodeId>, forwarding: Forwarding) -> Result<Location, Error> {
        let leader = match self.group.replica.get().map(Replica::standing) {
            Some((Role::Leader, ..)) => return Ok(Location::Here),
            Some((.., leader)) => {
                self.members.serving_leader(leader).filter(|leader| *leader != self.group.id())
            }
            // A cluster that forms has no leader yet; a node that recovers may take long.
            None if self.roster.is_read() => None,
            None => return Err(Error::refused(Refusal::Starting)),
        };
        let proxy = match forwarding {
            Forwarding::Off if leader.is_some() => {
                return Err(Error::NotExecuted { reason: Refusal::NotLeader, leader });
            }
            Forwarding::Off => return Ok(Location::Unknown),
            Forwarding::ToLeader => None,
            Forwarding::ThroughOthers => self.members.proxy(),
        };
        let target = named.map(ForwardTarget::to_leader).or(proxy).or(leader.map(ForwardTarget::to_leader));
        Ok(target.map_or(Location::Unknown, Location::Member))
    }

    fn locate(&self, shard: ShardId, timeout: Duration) -> Result<Location, Error> {
        let limit = self.wait_limit(Destination::Shard(shard), Forwarding::ToLeader);
        let leader = self.leaders.find_leader(shard, timeout.min(limit))?;
        Ok(leader.map_or(Location::Unknown, |(target, term)| Location::Shard { shard, term, target }))
    }

    /// Notes a failure in the own shard. Returns the node to ask next, if the error names it.
    pub(crate) fn note_refusal(&self, error: &Error, waited: Duration) -> Option<NodeId> {
        let Error::NotExecuted { reason, leader } = *error else { return None };
        match reason {
            Refusal::LeaderUnreachable => self.members.note_missing_leader(),
            Refusal::NoLeader if waited >= self.group.config.election_timeout => {
                self.members.note_missing_leader()
            }
            Refusal::NotLeader | Refusal::Transferring if self.members.report().is_some() => {
                return leader.filter(|leader| *leader != self.group.id());
            }
            _ => {}
        }
        None
    }

    fn prepare_call(
        &self,
        location: Location,
        retry: Retry,
        mut options: RequestOptions,
    ) -> Result<LeaderCall<'_>, Error> {
        let origin = &mut options.origin;
        *origin = Origin { request_id: 0, term: 0, ..*origin };
        let mut receipts = Receipts::None;
        let (to, target, must_lead, remote) = match location {
            Location::Here | Location::Unknown => return Err(Error::refused(Refusal::NoLeader)),
            Location::Member(ForwardTarget { to, must_lead }) => {
                let target = self
                    .members
                    .target(to)
                    .ok_or(Error::NotExecuted { reason: Refusal::LeaderUnreachable, leader: Some(to) })?;
                if must_lead
                    && retry == Retry::ByReceipt
                    && let Some(term) = self.receipt_term(to)
                {
                    let collector = self.group.store.receipts.collector();
                    origin.request_id = collector.number;
                    origin.term = term;
                    receipts = Receipts::OwnLog(collector);
                }
                (Callee::Member(to), target, must_lead, None)
            }
            Location::Shard { shard, term, target } => {
                let cluster = self.group.store.routes().map_or(0, |routes| routes.own.cluster);
                origin.shard = identity(cluster, shard);
                origin.term = term;
                if retry == Retry::ByReceipt {
                    origin.request_id = self.group.store.receipts.remote_request_id();
                    receipts = Receipts::Shard(shard);
                }
                (Callee::Shard { shard, term }, target, true, Some(self.leaders.remote(shard)))
            }
        };
        let channel = self.peers.channel_to(&target);
        Ok(LeaderCall {
            forwarder: self,
            to,
            channel,
            must_lead,
            options,
            sent: time::now(),
            receipts,
            length: Cell::new(usize::MAX),
            unanswered: Cell::new(0),
            remote,
        })
    }

    /// The term of `leader`, if this node follows it and reads the receipts in its log.
    fn receipt_term(&self, leader: NodeId) -> Option<Term> {
        let replica = self.group.replica.get().filter(|replica| !replica.is_witness())?;
        let (_, term, own) = replica.standing();
        (own == Some(leader)).then_some(term)
    }
}

impl LeaderCall<'_> {
    fn make<R: LeaderRequest>(&self, request: &R) -> Result<R::Output, Error> {
        let _listed = self.forwarder.in_flight.list(self.to, &self.channel, self.sent);
        match (request.remote(self), self.to) {
            // The hint names a node of another shard. A client would take it for a node of this
            // shard, so the hint is dropped.
            (Err(Error::NotExecuted { reason, .. }), Callee::Shard { .. }) => Err(Error::refused(reason)),
            (result, _) => result,
        }
    }

    /// The error for a request that the callee has not executed.
    pub(crate) fn refusal(&self, reason: Refusal) -> Error {
        match self.to {
            Callee::Member(id) => Error::NotExecuted { reason, leader: Some(id) },
            Callee::Shard { .. } => Error::refused(reason),
        }
    }

    /// Returns the deadline of a read. In the node's own shard, it leaves time to ask the next
    /// leader.
    pub(crate) fn read_deadline(&self) -> Instant {
        match self.to {
            Callee::Member(_) => self.options.deadline.min(self.sent + self.forwarder.group.leader_timeout()),
            Callee::Shard { .. } => self.options.deadline,
        }
    }

    /// Prepares a batch whose first `length` operations end with its last write.
    pub(super) fn writing<'a>(
        &'a self,
        length: usize,
        logged: &'a dyn Fn() -> Option<Vec<Answer<Program>>>,
    ) -> Writing<'a> {
        self.length.set(length);
        let clock = self
            .remote
            .as_ref()
            .map_or(&self.forwarder.forwarded.leader_clock, |remote| &remote.leader_clock);
        Writing { clock, logged }
    }

    /// Returns the time by which the answer must have begun.
    pub(super) fn give_up(&self) -> Instant {
        self.options.deadline + ANSWER_TIME + self.forwarder.group.round_trip() * 2
    }

    pub(super) fn scripts(&self) -> &ScriptRecords {
        &self.forwarder.forwarded.scripts
    }

    pub(super) fn count_batch(&self) {
        self.forwarder.forwarded.batches.increment();
    }

    /// Records the highest index of the callee's log that its answers may reflect.
    pub(super) fn note_shown(&self, index: u64) {
        if let Callee::Member(_) = self.to {
            // Relaxed: only the fiber that has the answers depends on it.
            self.forwarder.forwarded.shown_by_leader.fetch_max(index, Ordering::Relaxed);
        }
    }

    /// Returns the answers of a call that is still in flight, if a log already has its receipts.
    pub(super) fn logged_answers(&self) -> Option<Vec<Answer<Program>>> {
        let Forwarder { group, leaders, recovery, .. } = self.forwarder;
        let term = self.options.origin.term;
        match &self.receipts {
            Receipts::None => None,
            Receipts::OwnLog(collector) => {
                let answers = recovery.in_own_log(collector, self.length.get(), term)?;
                // A receipt is noted before local reads can see its entry.
                self.note_shown(group.store.receipts.last_index());
                Some(answers)
            }
            Receipts::Shard(shard) => {
                let election = group.config.election_timeout;
                let is_replaced =
                    time::now() >= self.sent + election && leaders.has_leader_after(*shard, term, election);
                if is_replaced { self.recover_answers() } else { None }
            }
        }
    }

    /// Waits until a log shows the outcome of the call. Returns `None` if the outcome stays
    /// unknown.
    fn recover_answers(&self) -> Option<Vec<Answer<Program>>> {
        let RequestOptions { origin: Origin { request_id, term, .. }, deadline, .. } = self.options;
        match self.receipts {
            Receipts::None => None,
            Receipts::OwnLog(..) => {
                self.forwarder.recovery.await_final(|| self.logged_answers(), term, deadline)
            }
            Receipts::Shard(shard) => {
                let age_ms = (time::now() - self.sent).as_millis() as u64;
                self.forwarder.recovery.in_shard(
                    shard,
                    ReceiptsRequest { ticket: request_id, term, length: self.length.get() as u64, age_ms },
                    deadline,
                )
            }
        }
    }
}

/// See [`Forwarder::ask_shard`].
struct Question<F>(F);

impl<T, F: Fn(Channel) -> Result<T, Refusal>> LeaderRequest for Question<F> {
    type Output = T;

    fn retry(&self) -> Retry {
        Retry::Always
    }

    fn local(&self, _: RequestOptions) -> Result<T, Error> {
        unreachable!("the leader of a `Destination::Shard` is always called")
    }

    fn remote(&self, call: &LeaderCall<'_>) -> Result<T, Error> {
        self.0(call.channel.clone()).map_err(Error::refused)
    }
}
