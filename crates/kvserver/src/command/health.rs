//! Which members are up. Every reply, page and metric about the health of other nodes is made from
//! a [`Health`].

/// The members of the cluster and whether they are up, as the leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The node has reached no leader for longer than an election takes. No member is up then.
    pub is_cut_off: bool,
    /// The members, in ascending order of their ids.
    pub members: Vec<MemberHealth>,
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

    /// Returns the members that are up, without node `id`.
    pub fn up_except(&self, id: u64) -> impl Iterator<Item = &MemberHealth> {
        self.members.iter().filter(move |member| member.is_up && member.id != id)
    }
}
