//! Changes of the members and of the leadership, as the owner fiber drives them.
//!
//! A request waits here until the core accepts it, and then until it has taken effect: an earlier
//! change, or the first entry of a term, may have to be committed first. So a client of
//! [`Replica::change_members`](super::Replica::change_members) gets the new list, or the reason why
//! nothing was changed, or an unknown outcome.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::oneshot;

use crate::core::{
    ChangeRefused, Core, EntryId, Index, Member, Membership, MembershipError, NodeId, PROTOCOL, Role,
    Standing, Term, TransferRefused,
};
use crate::wal::Identity;

use super::preference::Preference;
use super::promoter::Promoter;
use super::shared::Shared;
use super::transport::Transport;

/// How long a removed member can still be reached. The core sends it the log for a shorter time.
const REMOVED_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the members were not changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// Nothing was changed.
    #[error(transparent)]
    Refused(ChangeRefused),
    /// Nothing was changed: no allowed change leads to the requested list.
    #[error(transparent)]
    Impossible(#[from] MembershipError),
    /// Nothing was changed: the change would stop or weaken the cluster. The text says why.
    #[error("{0}")]
    Unsafe(String),
    /// Nothing was changed: a new node does not answer, or its program would ignore a part of the
    /// list.
    #[error("node {0} does not answer, or its release is too old. Start it with this release")]
    Outdated(NodeId),
    /// Nothing was changed: an earlier change, or a new leader's first entry, was not committed in
    /// time.
    #[error("an earlier member change is still in progress")]
    Busy,
    /// Nothing was changed: the replica has stopped.
    #[error("the replica has stopped")]
    Stopped,
    /// The members may change, now or later.
    #[error("the outcome is unknown: {reason}")]
    OutcomeUnknown {
        /// The reason.
        reason: &'static str,
    },
}

/// Why the leadership was not transferred.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The transfer was not started.
    #[error(transparent)]
    Refused(TransferRefused),
    /// The node did not take over in time; this one continues to lead.
    #[error("the leadership transfer to node {to} timed out")]
    GivenUp {
        /// The node that should have led.
        to: NodeId,
    },
    /// Another node leads now.
    #[error("node {leader} leads instead")]
    Other {
        /// The new leader.
        leader: NodeId,
    },
    /// There was no new leader until the deadline.
    #[error("no new leader is known yet")]
    TimedOut,
    /// The replica has stopped.
    #[error("the replica has stopped")]
    Stopped,
}

/// The request of a client to change the members.
pub(super) struct ChangeRequest {
    /// The list against which `target` was checked.
    pub(super) base: Arc<Membership>,
    pub(super) target: Membership,
    pub(super) deadline: Instant,
    /// Gets `None` if another list than `base` is in effect.
    pub(super) reply: oneshot::Sender<Result<Option<Arc<Membership>>, ChangeError>>,
}

/// The request of a client to transfer the leadership.
pub(super) struct TransferRequest {
    pub(super) to: Successor,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<(), TransferError>>,
}

/// The node that is to lead.
pub(super) enum Successor {
    Node(NodeId),
    /// The best voter that is none of these. It is chosen as soon as one answers and can serve.
    AnyExcept(Vec<NodeId>),
}

/// See the module's documentation.
pub(super) struct MembershipDriver {
    id: NodeId,
    changes: Vec<(ChangeRequest, Option<EntryId>)>,
    transfers: Vec<(TransferRequest, Option<Term>)>,
    promoter: Promoter,
    preference: Preference,
    /// The entry whose members were published last.
    published: Option<(Index, Option<Term>)>,
    /// When connections to removed members are closed.
    drops_removed_at: Option<Instant>,
    /// The identity and the incarnation of the directory, until the cluster has a number.
    unnumbered: Option<(Identity, u64)>,
}

impl MembershipDriver {
    /// Makes the state for node `id`. A learner has caught up if the entries that it lacks take
    /// less than an election timeout and two round trips.
    pub(super) fn new(
        id: NodeId,
        election_timeout: Duration,
        identity: &Identity,
        incarnation: u64,
    ) -> MembershipDriver {
        MembershipDriver {
            id,
            changes: Vec::new(),
            transfers: Vec::new(),
            promoter: Promoter::new(election_timeout),
            preference: Preference::new(id, election_timeout),
            published: None,
            drops_removed_at: None,
            unnumbered: (identity.members.cluster() == 0).then(|| (identity.clone(), incarnation)),
        }
    }

    pub(super) fn change(&mut self, request: ChangeRequest) {
        self.changes.push((request, None));
    }

    pub(super) fn transfer(&mut self, request: TransferRequest) {
        self.transfers.push((request, None));
    }

    /// Advances all requests as far as possible. Call it in each round, before the core's effects
    /// are taken.
    pub(super) fn work(&mut self, core: &mut Core, shared: &Shared, transport: &dyn Transport, now: Instant) {
        let id = self.id;
        for (request, mut appended) in std::mem::take(&mut self.changes) {
            let ended = match appended {
                None => begin_change(core, id, &request, &mut appended),
                Some(entry) => change_ended(core, id, entry),
            };
            let late = || match appended {
                None => ChangeError::Busy,
                Some(_) => ChangeError::OutcomeUnknown { reason: "the deadline passed" },
            };
            match ended.or_else(|| (now >= request.deadline).then(|| Err(late()))) {
                // The client may have given up.
                Some(result) => {
                    let _ = request.reply.send(result);
                }
                None => self.changes.push((request, appended)),
            }
        }
        for (mut request, mut begun) in std::mem::take(&mut self.transfers) {
            if let Successor::AnyExcept(except) = &request.to
                && let Some(chosen) = core.successor(except)
            {
                request.to = Successor::Node(chosen);
            }
            let (ended, late) = match &request.to {
                Successor::Node(to) => (transfer_ended(core, *to, &mut begun), TransferError::TimedOut),
                Successor::AnyExcept(except) => {
                    let refusal = refusal_to_step_aside(core, id, except).map(TransferError::Refused);
                    (refusal.map(Err), TransferError::Refused(TransferRefused::NoSuccessor))
                }
            };
            match ended.or_else(|| (now >= request.deadline).then_some(Err(late))) {
                // The client may have given up.
                Some(result) => {
                    let _ = request.reply.send(result);
                }
                None => self.transfers.push((request, begun)),
            }
        }
        if let Some(learner) = self.promoter.ready(core, transport, now) {
            // If the core refuses it now, the next round tries again.
            let _ = change(core, id, &promoted(core.membership(), learner));
        }
        self.preference.work(core, transport, now);
        self.publish(core, shared, transport, now);
    }

    /// Publishes the members to all parts of the replica.
    pub(super) fn publish(&mut self, core: &Core, shared: &Shared, transport: &dyn Transport, now: Instant) {
        let index = core.members_index();
        let published = Some((index, core.term_at(index)));
        if self.published != published {
            self.published = published;
            let members = core.membership();
            if *members != *shared.members() {
                tracing::info!(id = %self.id, %members, index, "the members changed");
                shared.set_members(members);
            }
            // The addresses of the members with which a log begins are in the configuration.
            if index > 0 {
                transport.add_peers(members);
                self.drops_removed_at = Some(now + REMOVED_TIMEOUT);
            }
        }
        if self.drops_removed_at.take_if(|end| now >= *end).is_some() {
            transport.keep_peers(core.membership());
        }
        if let Some((mut identity, incarnation)) = self.unnumbered.take_if(|_| shared.cluster() != 0) {
            identity.members.set_cluster(shared.cluster());
            transport.identify(&identity, incarnation);
        }
    }
}

/// Returns the members with a learner as a voter.
fn promoted(members: &Membership, id: NodeId) -> Membership {
    let mut next = members.clone();
    if let Some(member) = members.get(id) {
        next.set(Member { standing: Standing::Voter, promote: false, ..member.clone() });
    }
    next
}

/// Lets the core append `target`, or the first step to it. `None` if there is nothing to change.
fn change(core: &mut Core, id: NodeId, target: &Membership) -> Result<Option<EntryId>, ChangeError> {
    let now = core.membership();
    if core.role() != Role::Leader {
        return Err(ChangeError::Refused(ChangeRefused::NotLeader { leader: core.leader() }));
    }
    if target == now {
        return Ok(None);
    }
    let stays = target.get(id).is_some_and(Member::votes);
    // A leader transfers the leadership while the membership is joint, and not after its removal.
    let mut next = if stays { now.towards(target) } else { now.enter(target, true) }?;
    // The oldest release that may be a member knows this protocol, so no member is asked, and a
    // dead one blocks nothing.
    for member in now.members() {
        next.set_protocol(member.id, PROTOCOL);
    }
    let needed = next.needed_protocol();
    if let Some(outdated) = next.members().iter().find(|member| member.protocol < needed) {
        return Err(ChangeError::Outdated(outdated.id));
    }
    core.change_members(&next).map(Some).map_err(|refused| match refused {
        ChangeRefused::Pending { .. } | ChangeRefused::Transferring { .. } => ChangeError::Busy,
        refused => ChangeError::Refused(refused),
    })
}

type Changed = Option<Result<Option<Arc<Membership>>, ChangeError>>;

/// Starts a change if that is possible now. Returns the result if there is one already.
fn begin_change(
    core: &mut Core,
    id: NodeId,
    request: &ChangeRequest,
    appended: &mut Option<EntryId>,
) -> Changed {
    if *core.membership() != *request.base {
        return Some(Ok(None));
    }
    match change(core, id, &request.target) {
        Ok(Some(entry)) => {
            *appended = Some(entry);
            None
        }
        // The list is as requested, but may still be cut off.
        Ok(None) if core.commit_index() >= core.members_index() => Some(Ok(Some(request.base.clone()))),
        Ok(None) | Err(ChangeError::Busy) => None,
        Err(error) => Some(Err(error)),
    }
}

/// Whether the change that began with `entry` has ended, and how.
fn change_ended(core: &Core, id: NodeId, entry: EntryId) -> Changed {
    let is_own = core.role() == Role::Leader && core.term() == entry.term;
    match core.term_at(entry.index) {
        _ if is_own => {}
        Some(term) if term == entry.term => {}
        None if entry.index <= core.compacted().index => {
            return Some(Err(ChangeError::OutcomeUnknown { reason: "another node leads" }));
        }
        // The log of a later leader does not have the entry.
        _ => return Some(Err(ChangeError::Refused(ChangeRefused::NotLeader { leader: core.leader() }))),
    }
    let members = core.membership();
    let stays = members.get(id).is_some();
    let is_over = !members.is_joint() && core.members_index() <= core.commit_index();
    // A removed node may not be notified of the end. The change is certain as soon as its first
    // entry is committed.
    let is_certain = core.commit_index() >= entry.index && (is_over || !stays);
    is_certain.then(|| Ok(Some(Arc::new(members.clone()))))
}

/// Why it is of no use to wait for a successor.
fn refusal_to_step_aside(core: &Core, id: NodeId, except: &[NodeId]) -> Option<TransferRefused> {
    if core.role() != Role::Leader {
        return Some(TransferRefused::NotLeader { leader: core.leader() });
    }
    let may_lead = |voter| voter != id && !except.contains(&voter) && !core.is_listed_witness(voter);
    let has_others = core.membership().quorum().voters().any(may_lead);
    (!has_others).then_some(TransferRefused::NoSuccessor)
}

fn transfer_ended(
    core: &mut Core,
    to: NodeId,
    begun: &mut Option<Term>,
) -> Option<Result<(), TransferError>> {
    match *begun {
        _ if core.leader() == Some(to) => Some(Ok(())),
        None => match core.transfer(to) {
            Ok(()) => {
                *begun = Some(core.term());
                None
            }
            Err(refused) => Some(Err(TransferError::Refused(refused))),
        },
        Some(_) if core.role() == Role::Leader => {
            (core.transferring() != Some(to)).then_some(Err(TransferError::GivenUp { to }))
        }
        Some(_) => core.leader().map(|leader| Err(TransferError::Other { leader })),
    }
}
