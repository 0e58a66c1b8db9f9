//! Changes of the members: a leader appends the next list, which is in effect from then on.
//!
//! The rules that make this safe are in [`membership`](crate::core::membership).

use crate::core::event::ChangeRefused;
use crate::core::membership::{Member, Membership};
use crate::core::message::Body;
use crate::core::run::Run;
use crate::core::types::{Entry, EntryId, EntryKind, Index};

use super::{Core, RoleState};

impl Core {
    /// The members in effect: the last list in the log.
    pub fn membership(&self) -> &Membership {
        self.members.current()
    }

    /// Index of the entry with the members in [`Core::membership`]; that of the snapshot, or 0, if
    /// that entry is not in memory.
    pub fn members_index(&self) -> Index {
        self.members.index()
    }

    /// Appends `next`, which is in effect from then on. [`Membership::towards`] returns the
    /// possible next lists. Returns the entry of the list. The change has ended when that entry is
    /// committed and the membership is not joint.
    ///
    /// # Errors
    /// The reason why nothing was appended.
    pub fn change_members(&mut self, next: &Membership) -> Result<EntryId, ChangeRefused> {
        let RoleState::Leader(leader) = &self.role else {
            return Err(ChangeRefused::NotLeader { leader: self.leader });
        };
        if let Some(to) = leader.transferring() {
            return Err(ChangeRefused::Transferring { to });
        }
        let pending = leader.first_index.max(self.members.index());
        if self.log.commit() < pending {
            return Err(ChangeRefused::Pending { index: pending });
        }
        if !next.may_follow(self.membership()) {
            let (from, to) = (self.membership().to_string(), next.to_string());
            return Err(ChangeRefused::Unsafe { from, to });
        }
        self.append(EntryKind::ConfChange, next.encode());
        Ok(self.log.last())
    }

    /// Appends entries to the log, and applies the lists of members in them.
    pub(super) fn extend(&mut self, entries: &[Entry]) {
        self.log.extend(Run::pack(entries));
        for change in entries.iter().filter(|entry| entry.kind == EntryKind::ConfChange) {
            self.adopt_members(change.id.index, &change.data);
        }
    }

    /// Applies the `list` of members in the entry at `index`.
    fn adopt_members(&mut self, index: Index, list: &[u8]) {
        match Membership::decode(list) {
            Ok(next) if next.may_follow(self.membership()) => {
                self.members.append(index, next);
                if let RoleState::Leader(leader) = &mut self.role {
                    leader.follow_members(&self.members, self.config.id, index);
                    // Waiting reads may need fewer voters now.
                    self.confirm_reads();
                }
            }
            Ok(next) => self.fatal(format!("entry {index} makes {next} of {}", self.membership())),
            Err(error) => self.fatal(format!("entry {index} changes the members, but {error}")),
        }
    }

    /// Cuts off the log from `from` on, and returns to the members before that.
    pub(super) fn truncate(&mut self, from: Index) {
        self.log.truncate(from);
        self.gate.cut(from - 1);
        if !self.members.cut(from) {
            let index = self.members.index();
            self.fatal(format!(
                "the leader cuts off entry {from}, but a committed change follows it at {index}"
            ));
        }
    }

    /// Moves the commit index forward. Returns whether it moved.
    pub(super) fn commit_to(&mut self, index: Index) -> bool {
        let moves = self.log.commit_to(index);
        if moves && self.members.commit(self.log.commit()) {
            self.end_change();
        }
        moves
    }

    /// Called when the members in effect are committed. A leader then leaves a joint membership, or
    /// the leadership, if the new list requires it.
    ///
    /// A leader that the change removes transfers the leadership before it leaves a joint
    /// membership, and its successor leaves it. So it is still a member when its successor commits
    /// the entries that its clients wait for.
    pub(super) fn end_change(&mut self) {
        let RoleState::Leader(leader) = &self.role else { return };
        let members = self.members.current();
        if self.log.commit() < leader.first_index.max(self.members.index()) || leader.transferring().is_some()
        {
            return;
        }
        if !members.quorum().contains(self.config.id) {
            self.resign();
        } else if members.leaves_by_itself()
            && let Ok(next) = members.leave()
        {
            let stays = next.get(self.config.id).is_some_and(Member::votes);
            let transferee = leader.transferee(members).filter(|transferee| {
                !stays && !leader.transfer_failed && !leader.stalls.is_stalled(*transferee)
            });
            match transferee {
                Some(transferee) => self.transfer_leadership(transferee),
                None => self.append(EntryKind::ConfChange, next.encode()),
            }
        }
    }

    /// Transfers the leadership of a leader that no longer votes to the voter with the longest log.
    fn resign(&mut self) {
        self.broadcast_heartbeat(|_| true);
        let RoleState::Leader(leader) = &self.role else { return };
        if let Some(transferee) = leader.transferee(self.members.current()) {
            self.send(transferee, Body::TimeoutNow);
        }
        self.become_follower(self.term, None);
    }
}
