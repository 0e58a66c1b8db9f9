//! `Program`: what the rules know about the program around the library.

use crate::core::{Membership, NodeId};

/// The releases of a program, and the names by which messages refer to its controls. The default
/// is for a program that calls the library as the guide does.
#[derive(Clone, Copy, Debug)]
pub struct Program {
    /// The lowest [application version](crate::core::Member::application) that takes part. With 0,
    /// Raft messages that name no [`Start`](super::Start) are accepted.
    pub oldest_version: u16,
    /// A stored list of members with a lower version may have the incarnation of a replaced
    /// directory. Until the leader has recorded the upgrade of such a list, any directory of a
    /// member counts, and only the rules for terms and withheld votes protect the cluster.
    pub true_incarnations_since: u16,
    /// The data voters that a witness needs beside it.
    pub min_data_voters: usize,
    /// Whether an empty node that is no member waits to be added only with
    /// [`Conf::joins`](super::Conf::joins).
    pub needs_join: bool,
    /// Says that the named nodes run a release that is too old, and what to do.
    pub too_old: fn(&str) -> String,
    /// Says how to make a witness a data node.
    pub end_witness: fn(NodeId) -> String,
    /// The way to start a node that never bootstraps a cluster.
    pub join: &'static str,
    /// The way to add a member.
    pub add: &'static str,
    /// The way to remove a member.
    pub remove: &'static str,
    /// The way to force a change of the members.
    pub force: &'static str,
    /// The setting that lets a node vote without its data.
    pub vote: &'static str,
    /// The way to recover a survivor.
    pub recover: &'static str,
    /// The way to undo a recovery. The cluster ID follows it.
    pub undo: &'static str,
    /// The way to save the state of a stopped node.
    pub backup: &'static str,
}

impl Default for Program {
    fn default() -> Program {
        Program {
            oldest_version: 0,
            true_incarnations_since: 0,
            min_data_voters: 1,
            needs_join: false,
            too_old: |nodes| format!("the release of {nodes} cannot be asked about its data. Upgrade it"),
            end_witness: |_| "start this node with a state machine".to_owned(),
            join: "`Replica::join`",
            add: "`Replica::change_members`",
            remove: "`Replica::change_members` to remove it",
            force: "`Replica::force_members`",
            vote: "ReplicaConfig::vote_without_data",
            recover: "`recovery::recover`",
            undo: "recovery::undo",
            backup: "`Stopped::replay`",
        }
    }
}

impl Program {
    /// Whether a node of this application version would lower the version of `members`. 0 stands
    /// for a program without versions.
    pub(crate) fn is_too_old(&self, version: u16, members: &Membership) -> bool {
        version != 0 && version < self.lowest_version(members)
    }

    /// The application version that all members understand.
    pub(crate) fn lowest_version(&self, members: &Membership) -> u16 {
        members.application().max(self.oldest_version)
    }
}
