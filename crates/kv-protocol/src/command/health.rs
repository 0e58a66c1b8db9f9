//! Which members are up. Every reply, page and metric about the health of other nodes is made from
//! a [`Health`].

use std::collections::{BTreeMap, BTreeSet};

/// The members of the cluster and whether they are up, as the leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The node has reached no leader for longer than an election takes. No member is up then.
    pub is_cut_off: bool,
    /// The members, in ascending order of their ids.
    pub members: Vec<MemberHealth>,
    /// The zones of those that have one, by their ids.
    pub zones: BTreeMap<u64, String>,
    /// The members that are witnesses. They vote, but cannot serve.
    pub witnesses: BTreeSet<u64>,
}

/// One member in a [`Health`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberHealth {
    /// The node.
    pub id: u64,
    /// Whether it votes.
    pub votes: bool,
    /// Whether it leads, or answers the leader.
    pub is_up: bool,
    /// Highest index at which its durable log is known to agree with that of the leader.
    pub match_index: u64,
    /// Entries of the leader's log that it lacks.
    pub lag: u64,
    /// The member's round trip to the leader, in microseconds; 0 if that is not known.
    pub round_trip_us: u64,
}

/// Takes for each voter whether it is there, and whether it is a witness. Returns how many of those
/// that are there may fail, whichever they are, so that a majority and a data voter remain. `None`
/// if these are not there now.
pub fn spare_voters(voters: impl Iterator<Item = (bool, bool)>) -> Option<usize> {
    let (mut all, mut there, mut with_data) = (0, 0_usize, 0_usize);
    for (is_there, is_witness) in voters {
        all += 1;
        there += usize::from(is_there);
        with_data += usize::from(is_there && !is_witness);
    }
    Some(there.checked_sub(all / 2 + 1)?.min(with_data.checked_sub(1)?))
}

impl MemberHealth {
    /// A member of which nothing is known.
    #[doc(hidden)]
    pub fn down(id: u64) -> MemberHealth {
        MemberHealth { id, ..MemberHealth::default() }
    }
}

impl Health {
    /// Returns a member.
    pub fn get(&self, id: u64) -> Option<&MemberHealth> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Whether node `id` is a member that is not up.
    pub fn is_down(&self, id: u64) -> bool {
        self.get(id).is_some_and(|member| !member.is_up)
    }

    /// How many more voters may fail; `None` if no majority is up, or only witnesses are.
    pub fn spare_voters(&self) -> Option<usize> {
        self.spare_without(None)
    }

    /// The zones of which any one may fail now, and those that must not.
    pub fn spare_zones(&self) -> (BTreeSet<&String>, BTreeSet<&String>) {
        self.zones.values().partition(|zone| self.spare_without(Some(zone)).is_some())
    }

    fn spare_without(&self, zone: Option<&String>) -> Option<usize> {
        let is_there = |it: &MemberHealth| it.is_up && (zone.is_none() || self.zones.get(&it.id) != zone);
        let voters = self.members.iter().filter(|member| member.votes);
        spare_voters(voters.map(|it| (is_there(it), self.witnesses.contains(&it.id))))
    }

    /// Returns the members that are up, without node `id`.
    pub fn up_except(&self, id: u64) -> impl Iterator<Item = &MemberHealth> {
        self.members.iter().filter(move |member| member.is_up && member.id != id)
    }
}
