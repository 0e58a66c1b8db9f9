//! Zones: which failures leave a membership its majority.

use crate::core::quorum::{Majority, VoteResult};

use super::Membership;

/// The most bytes of a [zone](super::Member::zone).
pub const MAX_ZONE_BYTES: usize = 64;

impl Membership {
    /// Returns how many voters may fail, whichever they are, so that a majority remains. A joint
    /// membership needs one in both halves.
    pub fn tolerated_failures(&self) -> usize {
        let spare = |half: &Majority| half.voters().len().checked_sub(1).map(|others| others / 2);
        [&self.quorum.incoming, &self.quorum.outgoing].into_iter().filter_map(spare).min().unwrap_or(0)
    }

    /// Whether a majority remains when all members of `zone` fail. The members without a zone count
    /// as the zone with the empty name.
    pub fn survives_loss_of(&self, zone: &str) -> bool {
        let remains = |id| self.get(id).map(|member| member.zone != zone);
        !self.is_empty() && self.quorum.vote(remains) == VoteResult::Won
    }

    /// The zones of all members, learners included, in ascending order and each once.
    pub fn zones(&self) -> Vec<&str> {
        let mut zones: Vec<&str> = self.members.iter().map(|member| member.zone.as_str()).collect();
        zones.retain(|zone| !zone.is_empty());
        zones.sort_unstable();
        zones.dedup();
        zones
    }

    pub(super) fn has_zones(&self) -> bool {
        self.members.iter().any(|member| !member.zone.is_empty())
    }
}
