//! The initial state of a replica's directory, and the checks against it at every later start.

use std::path::Path;

use crate::core::{ConfigError, EntryKind, HardState, Membership, NodeId, Term};
use crate::wal::{Beginning, Identity, Recovered};

use super::error::ReplicaError;

/// Information about the cluster and the node from before its directory is opened. A new directory
/// records it; an existing one must not contradict it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Origin {
    /// Name of the cluster. Compared if both this name and the recorded one are set.
    pub cluster: String,
    /// The members with which a new log begins. Empty on a node that waits to become a member of a
    /// cluster. An existing log has its own members; one of an earlier release gets these.
    pub members: Membership,
    /// The numbers of the nodes in the configuration, in ascending order. They must be the current
    /// members or those with which the log began, or the directory is refused. Empty to skip the
    /// check.
    pub configured: Vec<NodeId>,
    /// Advice in that error message: how to change the members.
    pub advice: String,
    /// The version of the state machine's commands that this program knows, see
    /// [`Member::application`](crate::core::Member::application). A directory is refused if the
    /// list of members has a later one for this node. 0 to skip the check.
    pub application: u16,
    /// The random number of a new directory. 0 to draw one.
    pub incarnation: u64,
    /// An earlier directory of this node is lost, and may have voted in terms up to this one. The
    /// new directory takes part in later terms only. 0 if there was none.
    pub forgotten_term: Term,
    /// Whether the node votes before it has caught up, although an earlier directory is lost. That
    /// is safe in a cluster of two only: the other node has all acknowledged entries.
    pub votes_at_once: bool,
}

impl Origin {
    /// Makes the origin of a new node, in a cluster without a name.
    pub fn new(members: Membership) -> Origin {
        Origin {
            cluster: String::new(),
            members,
            configured: Vec::new(),
            advice: String::new(),
            application: 0,
            incarnation: 0,
            forgotten_term: 0,
            votes_at_once: false,
        }
    }

    /// Returns the initial state of a log that does not exist yet.
    pub(super) fn beginning(&self) -> Beginning {
        let identity = Identity {
            forgotten_term: self.forgotten_term,
            votes_at_once: self.votes_at_once,
            ..self.identity_of_old_log()
        };
        let term = if self.forgotten_term == 0 { 0 } else { self.forgotten_term + 1 };
        Beginning { identity: Some(identity), hard_state: HardState { term, ..HardState::default() } }
    }

    /// Returns the identity that a log of an earlier release must record.
    pub(super) fn identity_of_old_log(&self) -> Identity {
        Identity { cluster: self.cluster.clone(), members: self.members.clone(), ..Identity::default() }
    }

    /// Returns the members with which such a log begins.
    pub(super) fn founders(&self) -> Membership {
        self.identity_of_old_log().founders()
    }
}

/// Refuses the directory of a cluster with another name.
pub(super) fn check_cluster(
    dir: &Path,
    origin: &Origin,
    identity: Option<&Identity>,
) -> Result<(), ReplicaError> {
    let recorded = identity.map_or("", |identity| &identity.cluster);
    if recorded.is_empty() || origin.cluster.is_empty() || recorded == origin.cluster {
        return Ok(());
    }
    refuse(format!(
        "{} holds data of the cluster {recorded:?}, and this node belongs to {:?}. Nothing was changed. Give the node its own \
         directory",
        dir.display(),
        origin.cluster
    ))
}

/// Refuses a configuration that has neither the current members nor those with which the log began.
/// `members` are those before the entries of `recovered`. Also refuses a
/// directory that a newer release of `node` has written.
pub(super) fn check_members(
    dir: &Path,
    node: NodeId,
    origin: &Origin,
    identity: Option<&Identity>,
    members: &Membership,
    recovered: &Recovered,
) -> Result<(), ReplicaError> {
    let changes = recovered.entries.iter().rev().filter(|entry| entry.kind == EntryKind::ConfChange);
    let latest = changes.filter_map(|entry| Membership::decode(&entry.data).ok()).next();
    let present = numbers(latest.as_ref().unwrap_or(members));
    let own = latest.as_ref().unwrap_or(members).get(node).map_or(0, |own| own.application);
    if origin.application != 0 && own > origin.application {
        return refuse(format!(
            "{} was used by a newer release: the log may have commands that this one does not know. Nothing was changed. Start \
             the node with the newer release",
            dir.display()
        ));
    }
    // A node that joined an existing cluster does not know its first members.
    let founders = identity.map(|identity| numbers(&identity.members));
    let is_free =
        origin.configured.is_empty() || present.is_empty() || founders.as_ref().is_some_and(Vec::is_empty);
    if is_free || origin.configured == present || Some(&origin.configured) == founders.as_ref() {
        return Ok(());
    }
    refuse(format!(
        "the cluster's members are the nodes {}, as {} records, but the configuration names {}. Nothing was changed. Members do \
         not change by an edited configuration: name the recorded ones. {}",
        list(&present),
        dir.display(),
        list(&origin.configured),
        origin.advice
    ))
}

/// Returns the present members as text if `configured` has neither them nor those with which the
/// log began.
pub(super) fn other_members(
    configured: &[NodeId],
    identity: &Identity,
    present: &Membership,
) -> Option<String> {
    let is_known = [present, &identity.members].iter().any(|members| numbers(members) == configured);
    (!is_known).then(|| list(&numbers(present)))
}

fn numbers(members: &Membership) -> Vec<NodeId> {
    members.members().iter().map(|member| member.id).collect()
}

fn refuse(message: String) -> Result<(), ReplicaError> {
    Err(ReplicaError::Core(ConfigError::new(message)))
}

pub(super) fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_voters_are_compared_with_the_first_and_the_present_members() {
        let [first, present, other] = [[0, 1, 2], [0, 1, 3], [0, 1, 4]].map(|ids| ids.map(NodeId));
        let identity = Identity { members: Membership::of_voters(&first), ..Identity::default() };
        let compare = |voters| other_members(voters, &identity, &Membership::of_voters(&present));
        assert_eq!(compare(&first), None);
        assert_eq!(compare(&present), None);
        assert_eq!(compare(&other).as_deref(), Some("0, 1, 3"));
    }
}
