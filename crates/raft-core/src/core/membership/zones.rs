//! Zones: which failures leave a membership its majority.

use crate::core::quorum::{Majority, VoteResult};

use super::Membership;

/// The most bytes of a [zone](super::Member::zone).
pub const MAX_ZONE_BYTES: usize = 64;

impl Membership {
    /// Returns how many voters may fail, whichever they are, so that a majority and a data voter
    /// remain. A joint membership needs them in both halves.
    pub fn tolerated_failures(&self) -> usize {
        let spare = |half: &Majority| {
            let others = half.voters().len().checked_sub(1)?;
            let with_data = half.voters().iter().filter(|id| self.get(**id).is_some_and(|it| !it.witness));
            Some((others / 2).min(with_data.count().saturating_sub(1)))
        };
        [&self.quorum.incoming, &self.quorum.outgoing].into_iter().filter_map(spare).min().unwrap_or(0)
    }

    /// Whether a majority and a data voter remain when all members of `zone` fail. The members
    /// without a zone count as the zone with the empty name.
    pub fn survives_loss_of(&self, zone: &str) -> bool {
        let remains = |id| self.get(id).map(|member| member.zone != zone);
        self.members.iter().any(|member| member.is_data_voter() && member.zone != zone)
            && self.quorum.vote(remains) == VoteResult::Won
    }

    /// The zones of all members, learners included, in ascending order and each once.
    pub fn zones(&self) -> Vec<&str> {
        let mut zones: Vec<&str> = self.members.iter().map(|member| member.zone.as_str()).collect();
        zones.retain(|zone| !zone.is_empty());
        zones.sort_unstable();
        zones.dedup();
        zones
    }
}
