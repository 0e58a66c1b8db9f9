//! Sees to it that the log has no command that a member does not understand.
//!
//! The list of members records which version of the application each of them runs
//! ([`APPLICATION_VERSION`](crate::command::APPLICATION_VERSION)). The lowest one decides which
//! requests the nodes take.
//!
//! ```text
//!   a new cluster          begins with the versions of its nodes
//!   a member is upgraded   the leader asks all older members, and records their versions as soon as the lowest one rises
//!   a node is added        the leader asks it first, and refuses it if it is older than the lowest version
//! ```
//!
//! So the lowest version never falls, and a command that was written once is understood by every
//! later member, too.

use std::time::{Duration, Instant};

use fiber_rpc::{CallError, Code, Target};
use fiber_runtime::time;
use raft_core::core::{Membership, NodeId, Role};
use raft_core::replica::Replica;

use super::Node;
use crate::command::{FIRST_APPLICATION_VERSION, KvError, Request};
use crate::store::KvMachine;

/// What an upgraded cluster writes down about itself waits so long after a start. Until then, nodes
/// that are compared have equal logs.
pub(super) const SETTLING: Duration = if cfg!(test) { Duration::ZERO } else { Duration::from_secs(2) };

/// Pause between two looks at the members' versions.
const PAUSE: Duration = Duration::from_millis(500);

/// The same while all members have the version of this node.
const IDLE_PAUSE: Duration = Duration::from_secs(2);

/// How long a member may take to tell its version.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);

/// How long recording the versions may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// The version of the application that all members understand: the lowest one among them.
    pub(crate) fn application_version(&self) -> u16 {
        self.version_among(&self.replica.get().map(Replica::members).unwrap_or_default())
    }

    /// The same for a list of members.
    pub(super) fn version_among(&self, members: &Membership) -> u16 {
        match members.get(self.id) {
            Some(_) => lowest(members),
            // The node does not take part. It sends requests on to a leader, which decides.
            None => self.application,
        }
    }

    /// The first requests of a batch, up to the first one that some member does not understand.
    /// `since` gives the version that a request needs.
    ///
    /// # Errors
    /// If that is the first request of all: the refusal, which names the older members.
    pub(super) fn understood<'a>(
        &self,
        batch: &'a [Request],
        since: impl Fn(&Request) -> u16,
    ) -> Result<&'a [Request], KvError> {
        let is_new = |request: &Request| since(request) > FIRST_APPLICATION_VERSION;
        if !batch.iter().any(is_new) {
            return Ok(batch);
        }
        let version = self.application_version();
        match batch.iter().position(|request| since(request) > version) {
            None => Ok(batch),
            Some(0) => Err(self.refusal_for_version(since(&batch[0]))),
            Some(place) => Ok(&batch[..place]),
        }
    }

    pub(super) fn refusal_for_version(&self, version: u16) -> KvError {
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
        let older = members.members().iter().filter(|member| member.application < version);
        let older: Vec<String> = older.map(|member| format!("node {}", member.id)).collect();
        let message = format!(
            "this command needs a newer release on all nodes, and {} runs an older one",
            older.join(", ")
        );
        KvError::Invalid { message }
    }

    /// Asks the program at an address for its version. Nothing if there is no answer until
    /// `deadline`; an error that says which node answers if it is not node `id` of this cluster.
    pub(super) fn version_at(
        &self,
        id: NodeId,
        address: &Target,
        deadline: Instant,
    ) -> Option<Result<u16, String>> {
        match self.introduced(address, deadline) {
            Ok(answer) => Some(match self.stranger(id, &answer) {
                Some(stranger) => Err(stranger),
                None => Ok(u16::try_from(answer.application).unwrap_or(u16::MAX)),
            }),
            Err(CallError::Remote(status))
                if matches!(status.code(), Code::UnknownService | Code::UnknownMethod) =>
            {
                Some(Ok(0))
            }
            Err(_) => None,
        }
    }
}

/// The lowest version among the members.
pub(super) fn lowest(members: &Membership) -> u16 {
    members.application().max(FIRST_APPLICATION_VERSION)
}

/// Records the members' versions after an upgrade, whenever this node leads. Returns when the node
/// stops.
pub(super) fn record_versions(node: &Node) {
    node.pause(SETTLING);
    while !node.is_stopping() {
        if let Some(replica) = node.replica.get()
            && let Some(versions) = risen_versions(node, replica)
        {
            let edit = move |members: &mut Membership| {
                for (id, version) in &versions {
                    if let Some(mut member) = members.get(*id).cloned() {
                        member.application = *version;
                        members.set(member);
                    }
                }
            };
            match replica.change_members(edit, time::now() + CHANGE_TIMEOUT) {
                Ok(members) => {
                    tracing::info!(
                        version = lowest(&members),
                        "all members understand the commands of this version"
                    );
                }
                // It is tried again.
                Err(error) => tracing::debug!(%error, "the versions of the members are not recorded"),
            }
        }
        let is_newest =
            node.replica.get().is_some_and(|replica| lowest(&replica.members()) >= node.application);
        node.pause(if is_newest { IDLE_PAUSE } else { PAUSE });
    }
}

/// The versions of the members that are older than this node as far as the list says, if all of
/// them have risen above the lowest one.
fn risen_versions(node: &Node, replica: &Replica<KvMachine>) -> Option<Vec<(NodeId, u16)>> {
    let members = replica.members();
    if lowest(&members) >= node.application || members.is_joint() || replica.status().role != Role::Leader {
        return None;
    }
    let deadline = time::now() + ANSWER_TIMEOUT;
    let older = members.members().iter().filter(|member| member.application < node.application);
    older
        .map(|member| {
            let version = match member.id {
                own if own == node.id => node.application,
                id => node.version_at(id, &node.target(id)?, deadline)?.ok()?,
            };
            (version > lowest(&members)).then_some((member.id, version))
        })
        .collect()
}
