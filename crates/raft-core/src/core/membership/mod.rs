//! The members of a cluster, and the changes from one set of them to another (paper §6, thesis
//! §4.3).
//!
//! A [`Membership`] is a complete list. Each change replaces the list as a whole: the leader
//! appends the next one as an entry of kind
//! [`EntryKind::ConfChange`](super::EntryKind::ConfChange).
//!
//! Two memberships may follow each other only if every majority of one has a node in common with
//! every majority of the other. There are two ways to ensure that:
//!
//! ```text
//!   at most one voter differs        {1 2 3} ─────────────────────────────────────► {1 2 3 4}
//!   any other change: joint          {1 2 3} ──enter──► {4 5 6} and {1 2 3} ──leave──► {4 5 6}
//! ```
//!
//! In a joint membership every decision needs a majority of both halves. The leader leaves a joint
//! membership with `auto_leave` as soon as it is committed.
//!
//! # When a membership takes effect
//!
//! As in the paper: when it is *appended*. Each node uses the last membership in its log, committed
//! or not, and returns to the one before it if the entry is cut off. A leader appends a membership
//! only when the one before it and the first entry of its own term are committed. So there is never
//! more than one uncommitted membership.
//!
//! In etcd and similar systems a membership takes effect when it is applied. There, a node may hold
//! the entry without knowing that it is committed, and need the vote of a leader that the entry
//! removed. That leader votes for no node with a shorter log than its own. These systems solve this
//! by sending commit indices with votes. Here the case cannot occur.
//!
//! # Incarnations
//!
//! A data directory has a random number, its *incarnation*, drawn when the directory is made. A
//! member is a node with a certain incarnation. A node that has lost its disk has forgotten its
//! votes, and must not vote as the earlier member. It becomes a learner first. 0 stands for an
//! unknown incarnation, as after an upgrade from a release without them.

mod encoding;
mod tracker;
mod zones;

use super::quorum::{Joint, Majority};
use super::types::{ConfState, NodeId};

#[cfg(feature = "replica")]
pub(crate) use encoding::MAX_BYTES as MAX_MEMBERSHIP_BYTES;
pub use encoding::MembershipDecodeError;
pub(super) use tracker::Tracker;
pub use zones::MAX_ZONE_BYTES;

/// The version of entries and messages that this program knows. Version 1 is the first with changes
/// of the members. Version 2 adds zones and read points, and version 3 witnesses.
pub const PROTOCOL: u16 = 3;

/// The most members of a cluster.
pub const MAX_MEMBERS: usize = 1024;

/// The part of a member in decisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// Receives the log and does not vote.
    #[default]
    Learner,
    /// Votes. In a joint membership, in both halves.
    Voter,
    /// Votes in the new half of a joint membership only: a voter that is being added.
    Incoming,
    /// Votes in the old half of a joint membership only, and is removed with it.
    Outgoing,
    /// Votes in the old half of a joint membership only, and becomes a learner after it.
    Demoted,
}

/// One member: a node with a certain data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The node.
    pub id: NodeId,
    /// The member's part in decisions.
    pub standing: Standing,
    /// The random number of its data directory; 0 if unknown.
    pub incarnation: u64,
    /// Whether a learner is to become a voter once it has caught up.
    pub promote: bool,
    /// A voter of higher priority gets the leadership when it has caught up. The priority of new
    /// members is 0.
    pub priority: i8,
    /// The newest version of this crate's entries and messages that its program knows, see
    /// [`PROTOCOL`]; 0 if unknown.
    pub protocol: u16,
    /// The newest version of the state machine's commands that the member's program knows. The
    /// application defines these numbers.
    pub application: u16,
    /// The addresses on which it listens. The first one is for its peers; the application defines
    /// the others.
    pub addresses: Vec<String>,
    /// The group of members that may fail together, such as a data centre; empty for none. At most
    /// [`MAX_ZONE_BYTES`]. Only programs of [`PROTOCOL`] 2 read a list that has a zone.
    pub zone: String,
    /// Whether it stores the log and a snapshot without loading them. A witness gets no transfer of
    /// the leadership, whatever its priority. Only programs of [`PROTOCOL`] 3 read a list that has
    /// a witness.
    pub witness: bool,
}

impl Member {
    /// Makes a learner of which only the number is known.
    pub fn new(id: NodeId) -> Member {
        Member { id, ..Member::default() }
    }

    /// Returns this member with another standing.
    pub fn with(self, standing: Standing) -> Member {
        Member { standing, ..self }
    }

    /// Whether it votes in the new half. Outside of a change there is no other half.
    pub fn votes(&self) -> bool {
        matches!(self.standing, Standing::Voter | Standing::Incoming)
    }

    /// Whether it [votes](Member::votes) and is no [witness](Member::witness).
    pub fn is_data_voter(&self) -> bool {
        self.votes() && !self.witness
    }

    /// Whether it votes in the old half of a joint membership.
    fn voted(&self) -> bool {
        matches!(self.standing, Standing::Voter | Standing::Outgoing | Standing::Demoted)
    }

    /// Whether `later` is the same node with the same data directory, as far as that is known.
    pub fn is_continued_by(&self, later: &Member) -> bool {
        self.id == later.id && (self.incarnation == later.incarnation || self.incarnation == 0)
    }
}

/// Why a change of the members is not possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The list has no voter, so nothing could be decided.
    #[error("a cluster needs at least one voter")]
    NoVoter,
    /// The change needs a joint membership.
    #[error("more than one voter differs, which needs a joint membership")]
    TooManyDiffer,
    /// A joint membership must be left before anything else.
    #[error("the membership is joint already: an earlier change is still in progress")]
    Joint,
    /// There is no joint membership to leave.
    #[error("the membership is not joint")]
    NotJoint,
    /// A voter cannot change its data directory while it votes.
    #[error("node {0} votes with another data directory: it must become a learner first")]
    Reincarnated(NodeId),
    /// The list is longer than [`MAX_MEMBERS`], or has more than 256 KiB of addresses.
    #[error("a cluster has at most {MAX_MEMBERS} members, and 256 KiB of addresses")]
    TooMany,
    /// A member has more than 16 addresses, or one of more than 512 bytes.
    #[error("the addresses of node {0} are too long")]
    Addresses(NodeId),
    /// The zone of a member is longer than [`MAX_ZONE_BYTES`].
    #[error("the zone of node {0} is longer than {MAX_ZONE_BYTES} bytes")]
    Zone(NodeId),
}

/// A complete list of members. Each change replaces it as a whole.
///
/// # Invariants
/// - Members are in ascending order, without duplicates.
/// - `quorum` matches the standings of the members.
/// - Only a joint membership has other standings than `Learner` and `Voter`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    cluster: u64,
    members: Vec<Member>,
    is_joint: bool,
    auto_leave: bool,
    quorum: Joint,
}

impl Membership {
    /// Makes a membership of these members, in any order. A later member replaces an earlier one of
    /// the same number.
    pub fn new(cluster: u64, members: impl IntoIterator<Item = Member>) -> Membership {
        let mut membership = Membership { cluster, ..Membership::default() };
        for member in members {
            let standing = if member.votes() { Standing::Voter } else { Standing::Learner };
            membership.set(member.with(standing));
        }
        membership
    }

    /// Makes a membership of voters of which only the numbers are known.
    pub fn of_voters(voters: &[NodeId]) -> Membership {
        Membership::new(0, voters.iter().map(|id| Member::new(*id).with(Standing::Voter)))
    }

    /// Identifies the cluster; 0 if it has not been given a number yet.
    pub fn cluster(&self) -> u64 {
        self.cluster
    }

    /// The members in ascending order.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The member of this number.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        let place = self.members.binary_search_by_key(&id, |member| member.id).ok()?;
        Some(&self.members[place])
    }

    /// Whether no members are known: the node waits to become a member of a cluster.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether a change is in progress and decisions need two majorities.
    pub fn is_joint(&self) -> bool {
        self.is_joint
    }

    /// Whether the leader leaves the joint membership without a request.
    pub fn leaves_by_itself(&self) -> bool {
        self.auto_leave
    }

    /// The majorities that decisions need.
    pub fn quorum(&self) -> &Joint {
        &self.quorum
    }

    /// The voters of the new half. Outside of a change there is no other half.
    pub fn conf_state(&self) -> ConfState {
        ConfState { voters: self.quorum.incoming.voters().to_vec() }
    }

    /// Whether a [`ConfState`] can represent this membership: plain voters of which only the
    /// numbers are known.
    pub fn is_plain(&self) -> bool {
        *self == Membership::of_voters(self.quorum.incoming.voters())
    }

    /// The lowest version of this crate's entries and messages that all members know.
    pub fn protocol(&self) -> u16 {
        self.members.iter().map(|member| member.protocol).min().unwrap_or(0)
    }

    /// The lowest version of the state machine's commands that all members know.
    pub fn application(&self) -> u16 {
        self.members.iter().map(|member| member.application).min().unwrap_or(0)
    }

    /// The lowest [`PROTOCOL`] that a member needs to read this list and to keep all of it.
    pub fn needed_protocol(&self) -> u16 {
        let needed = |member: &Member| match member {
            Member { witness: true, .. } => 3,
            Member { zone, .. } if !zone.is_empty() => 2,
            _ => 1,
        };
        self.members.iter().map(needed).max().unwrap_or(1)
    }

    /// Adds or replaces a member. The result is a target for [`Membership::towards`].
    ///
    /// # Panics
    /// If the membership is joint.
    pub fn set(&mut self, member: Member) {
        assert!(!self.is_joint, "a joint membership is left before it is changed");
        match self.members.binary_search_by_key(&member.id, |member| member.id) {
            Ok(place) => self.members[place] = member,
            Err(place) => self.members.insert(place, member),
        }
        self.count();
    }

    /// Removes a member, if there is one of this number. The result is a target for
    /// [`Membership::towards`].
    ///
    /// # Panics
    /// If the membership is joint.
    pub fn remove(&mut self, id: NodeId) {
        assert!(!self.is_joint, "a joint membership is left before it is changed");
        self.members.retain(|member| member.id != id);
        self.count();
    }

    /// Sets the newest version that the program of a member knows, see [`Member::protocol`]. Also
    /// in a joint membership.
    pub fn set_protocol(&mut self, id: NodeId, protocol: u16) {
        if let Ok(place) = self.members.binary_search_by_key(&id, |member| member.id) {
            self.members[place].protocol = protocol;
        }
    }

    /// Gives the cluster its number.
    pub fn set_cluster(&mut self, cluster: u64) {
        self.cluster = cluster;
    }

    /// Returns the next membership on the way to `target`: `target` itself if that is safe, else a
    /// joint one that the leader leaves without a request.
    ///
    /// # Errors
    /// If there is no way, or an earlier change has not ended.
    pub fn towards(&self, target: &Membership) -> Result<Membership, MembershipError> {
        match self.simple(target) {
            Err(MembershipError::TooManyDiffer) => self.enter(target, true),
            result => result,
        }
    }

    /// `target`, if at most one voter differs.
    ///
    /// # Errors
    /// If more than that differ, or the change is not possible at all.
    pub fn simple(&self, target: &Membership) -> Result<Membership, MembershipError> {
        self.check(target)?;
        if self.differing_voters(target) > 1 {
            return Err(MembershipError::TooManyDiffer);
        }
        Ok(target.clone())
    }

    /// The joint membership between this one and `target`.
    ///
    /// # Errors
    /// If the change is not possible.
    pub fn enter(&self, target: &Membership, auto_leave: bool) -> Result<Membership, MembershipError> {
        self.check(target)?;
        if self.quorum.incoming.voters().is_empty() {
            return Err(MembershipError::NoVoter);
        }
        let mut joint = target.clone();
        for old in self.members.iter().filter(|member| member.votes()) {
            match joint.members.binary_search_by_key(&old.id, |member| member.id) {
                Ok(place) if joint.members[place].votes() => {}
                Ok(place) if old.is_continued_by(&joint.members[place]) => {
                    joint.members[place].standing = Standing::Demoted;
                }
                // Two data directories of one node cannot both be in the list.
                Ok(_) => return Err(MembershipError::Reincarnated(old.id)),
                Err(place) => joint.members.insert(place, old.clone().with(Standing::Outgoing)),
            }
        }
        for member in &mut joint.members {
            if member.standing == Standing::Voter && !self.quorum.incoming.contains(member.id) {
                member.standing = Standing::Incoming;
            }
        }
        (joint.is_joint, joint.auto_leave) = (true, auto_leave);
        joint.count();
        Ok(joint)
    }

    /// The new half of a joint membership, alone.
    ///
    /// # Errors
    /// If the membership is not joint.
    pub fn leave(&self) -> Result<Membership, MembershipError> {
        if !self.is_joint {
            return Err(MembershipError::NotJoint);
        }
        let stays = self.members.iter().filter(|member| member.standing != Standing::Outgoing);
        Ok(Membership::new(self.cluster, stays.cloned()))
    }

    /// Whether this membership has voters, and every majority of them has a node in common with
    /// every majority of `before`. Any membership may follow an empty one.
    pub fn may_follow(&self, before: &Membership) -> bool {
        if self.quorum.incoming.voters().is_empty() {
            return false;
        }
        let (new, old) = (self.votes(true), self.votes(false));
        let (new_before, old_before) = (before.votes(true), before.votes(false));
        match (before.is_joint, self.is_joint) {
            _ if before.is_empty() => true,
            (false, false) => before.differing_voters(self) <= 1,
            (false, true) => are_continued(&new_before, &old),
            (true, false) => are_continued(&new_before, &new),
            (true, true) => are_continued(&new_before, &new) && are_continued(&old_before, &old),
        }
    }

    fn check(&self, target: &Membership) -> Result<(), MembershipError> {
        if self.is_joint {
            return Err(MembershipError::Joint);
        }
        if target.quorum.incoming.voters().is_empty() {
            return Err(MembershipError::NoVoter);
        }
        // A joint membership may contain both lists.
        if target.members.len() + self.members.len() > MAX_MEMBERS
            || target.bytes() + self.bytes() > encoding::MAX_BYTES
        {
            return Err(MembershipError::TooMany);
        }
        if let Some(member) = target.members.iter().find(|member| member.zone.len() > MAX_ZONE_BYTES) {
            return Err(MembershipError::Zone(member.id));
        }
        if let Some(member) = target.members.iter().find(|member| !member.fits()) {
            return Err(MembershipError::Addresses(member.id));
        }
        let is_reborn = |later: &&Member| {
            let earlier = self.get(later.id).filter(|earlier| earlier.votes());
            later.votes() && earlier.is_some_and(|earlier| !earlier.is_continued_by(later))
        };
        match target.members.iter().find(is_reborn) {
            Some(member) => Err(MembershipError::Reincarnated(member.id)),
            None => Ok(()),
        }
    }

    /// The voters of one half.
    fn votes(&self, new: bool) -> Vec<&Member> {
        self.members.iter().filter(|member| if new { member.votes() } else { member.voted() }).collect()
    }

    /// Returns how many voters are in only one of this membership and `target`.
    fn differing_voters(&self, target: &Membership) -> usize {
        let (before, after) = (self.votes(true), target.votes(true));
        let kept = before.iter().filter(|old| after.iter().any(|new| old.is_continued_by(new))).count();
        before.len() + after.len() - 2 * kept
    }

    /// Recomputes the majorities from the standings.
    fn count(&mut self) {
        let ids =
            |members: Vec<&Member>| Majority::new(members.into_iter().map(|member| member.id).collect());
        self.quorum = Joint {
            incoming: ids(self.votes(true)),
            outgoing: if self.is_joint { ids(self.votes(false)) } else { Majority::default() },
        };
    }
}

/// Whether these are the same nodes with the same data directories.
fn are_continued(before: &[&Member], after: &[&Member]) -> bool {
    before.len() == after.len() && before.iter().zip(after).all(|(old, new)| old.is_continued_by(new))
}

/// Formats the membership as the test scripts of etcd do: `voters=(1 2 3)&&(1) learners=(4)
/// learners_next=(5) autoleave`.
impl std::fmt::Display for Membership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = |members: &mut dyn Iterator<Item = NodeId>| {
            members.map(|id| id.to_string()).collect::<Vec<_>>().join(" ")
        };
        let voters = |half: &Majority| list(&mut half.voters().iter().copied());
        let of = |standing: Standing| {
            let members = self.members.iter().filter(|member| member.standing == standing);
            list(&mut members.map(|member| member.id))
        };
        write!(f, "voters=({})", voters(&self.quorum.incoming))?;
        if self.is_joint {
            write!(f, "&&({})", voters(&self.quorum.outgoing))?;
        }
        for (name, members) in [("learners", of(Standing::Learner)), ("learners_next", of(Standing::Demoted))]
        {
            if !members.is_empty() {
                write!(f, " {name}=({members})")?;
            }
        }
        if self.auto_leave { f.write_str(" autoleave") } else { Ok(()) }
    }
}
