//! The initial state of a replica's directory, and the checks against it at every later start.

use std::path::Path;

use crate::core::{ConfigError, EntryKind, HardState, Membership, NodeId, Term};
use crate::wal::{Beginning, Identity, Recovered};

use super::error::ReplicaError;

/// Information about the cluster and the node from before its directory is opened. A new directory
/// records it; an existing one must not contradict it. With a transport that can ask, the answers
/// of the other nodes decide how a new directory begins.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Origin {
    /// Name of the cluster. Compared if both this name and the recorded one are set.
    pub cluster: String,
    /// The members with which a new log begins. Empty on a node that waits to become a member of a
    /// cluster. An existing log has its own members; one of an earlier release gets these.
    pub members: Membership,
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

/// Refuses a directory that a newer release of `node` has written. `members` are those before the
/// entries of `recovered`.
pub(super) fn check_version(
    dir: &Path,
    node: NodeId,
    origin: &Origin,
    members: &Membership,
    recovered: &Recovered,
) -> Result<(), ReplicaError> {
    let changes = recovered.entries.iter().rev().filter(|entry| entry.kind == EntryKind::ConfChange);
    let latest = changes.filter_map(|entry| Membership::decode(&entry.data).ok()).next();
    let own = latest.as_ref().unwrap_or(members).get(node).map_or(0, |own| own.application);
    if origin.application != 0 && own > origin.application {
        return refuse(format!(
            "{} was used by a newer release: the log may have commands that this one does not know. Nothing was changed. Start \
             the node with the newer release",
            dir.display()
        ));
    }
    Ok(())
}

fn refuse(message: String) -> Result<(), ReplicaError> {
    Err(ReplicaError::Core(ConfigError::new(message)))
}
