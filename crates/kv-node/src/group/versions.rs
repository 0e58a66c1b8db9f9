//! `Versions` keeps commands that a member does not understand out of the log.
//!
//! The list of members records which version of the application each of them runs
//! ([`APPLICATION_VERSION`](kv_protocol::command::APPLICATION_VERSION)). The lowest one decides
//! which requests the nodes take. The member code records them.

use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};

use kv_protocol::command::Error;
use kv_protocol::command::since::lowest_version;
use kv_store::machine::KvMachine;
use raft_core::core::{Member, Membership, NodeId};
use raft_core::replica::Replica;

/// The versions of the members, as one node knows them.
pub struct Versions {
    id: NodeId,
    /// The version that this node understands.
    own: u16,
    replica: Arc<OnceLock<Replica<KvMachine>>>,
    /// See [`Versions::all_understand`].
    known: AtomicU16,
}

impl Versions {
    pub(super) fn new(id: NodeId, own: u16, replica: &Arc<OnceLock<Replica<KvMachine>>>) -> Versions {
        Versions { id, own, replica: Arc::clone(replica), known: AtomicU16::new(0) }
    }

    /// The version of the application that all members understand: the lowest one among them.
    #[inline]
    pub fn common(&self) -> u16 {
        self.common_among(&self.replica.get().map(Replica::members).unwrap_or_default())
    }

    /// The version that all of `members` understand.
    fn common_among(&self, members: &Membership) -> u16 {
        match members.get(self.id) {
            // A node that receives its log anew passes through old lists, and forwards as well.
            Some(own)
                if self.replica.get().is_some_and(|it| {
                    ![0, it.incarnation()].contains(&own.incarnation) && !it.caught_up()
                }) =>
            {
                self.own
            }
            Some(_) => lowest_version(members),
            // The node does not take part. It sends requests on to a leader, which decides.
            None => self.own,
        }
    }

    /// Whether every member understands `version`. The lowest version among the members never
    /// falls, so a member remembers it. A node that does not take part may join older members.
    #[inline]
    pub fn all_understand(&self, version: u16) -> bool {
        // Relaxed: no other data depends on it.
        self.known.load(Ordering::Relaxed) >= version || self.members_understand(version)
    }

    #[cold]
    fn members_understand(&self, version: u16) -> bool {
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
        if members.get(self.id).is_some() {
            self.known.fetch_max(lowest_version(&members), Ordering::Relaxed);
        }
        self.common_among(&members) >= version
    }

    /// The error for a command of `version`. It names the members that may be older: the list
    /// records no upgrade until all members have had one.
    pub fn refusal(&self, version: u16) -> Error {
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
        let known = |member: &Member| {
            if member.id == self.id { self.own } else { member.application }
        };
        let older = members.members().iter().filter(|member| known(member) < version);
        let ids: Vec<String> = older.map(|member| member.id.to_string()).collect();
        let cause = match &ids[..] {
            [] => "the cluster has not recorded the upgrade of this node yet".to_owned(),
            [id] => format!("node {id} runs an older one"),
            ids => format!("at least one of the nodes {} runs an older one", ids.join(", ")),
        };
        let message = format!("this command needs a newer release on all nodes, and {cause}");
        Error::Rejected { message }
    }
}
