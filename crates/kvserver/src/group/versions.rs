//! Sees to it that the log has no command that a member does not understand.
//!
//! The list of members records which version of the application each of them runs
//! ([`APPLICATION_VERSION`](kv_protocol::command::APPLICATION_VERSION)). The lowest one decides
//! which requests the nodes take. The member code records them.

use std::sync::atomic::Ordering;

use kv_protocol::command::Error;
use kv_protocol::command::since::lowest_version;
use raft_core::core::{Member, Membership};
use raft_core::replica::Replica;

use super::Group;

impl Group {
    /// The version of the application that all members understand: the lowest one among them.
    pub(crate) fn version(&self) -> u16 {
        self.version_among(&self.replica.get().map(Replica::members).unwrap_or_default())
    }

    /// The same for a list of members.
    pub(super) fn version_among(&self, members: &Membership) -> u16 {
        match members.get(self.config.id) {
            // A node that receives its log anew passes through old lists, and forwards as well.
            Some(own)
                if self.replica.get().is_some_and(|it| {
                    ![0, it.incarnation()].contains(&own.incarnation) && !it.caught_up()
                }) =>
            {
                self.config.application
            }
            Some(_) => lowest_version(members),
            // The node does not take part. It sends requests on to a leader, which decides.
            None => self.config.application,
        }
    }

    /// Whether every member understands `version`. The lowest version among the members never
    /// falls, so a member remembers it. A node that does not take part may join older members.
    #[inline]
    pub(crate) fn understands(&self, version: u16) -> bool {
        // Relaxed: no other data depends on it.
        self.known_version.load(Ordering::Relaxed) >= version || self.members_understand(version)
    }

    #[cold]
    fn members_understand(&self, version: u16) -> bool {
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
        if members.get(self.config.id).is_some() {
            self.known_version.fetch_max(lowest_version(&members), Ordering::Relaxed);
        }
        self.version_among(&members) >= version
    }

    /// The error for a command of `version`. It names the members that may be older: the list
    /// records no upgrade until all members have had one.
    pub(crate) fn refusal_for_version(&self, version: u16) -> Error {
        let members = self.replica.get().map(Replica::members).unwrap_or_default();
        let known = |member: &Member| {
            if member.id == self.config.id { self.config.application } else { member.application }
        };
        let older = || members.members().iter().filter(|member| known(member) < version);
        let ids: Vec<String> = older().map(|member| member.id.to_string()).collect();
        let cause = match &ids[..] {
            [] => "the cluster has not recorded the upgrade of this node yet".to_owned(),
            [id] => format!("node {id} runs an older one"),
            ids => format!("at least one of the nodes {} runs an older one", ids.join(", ")),
        };
        let mut message = format!("this command needs a newer release on all nodes, and {cause}");
        // Neither a node of 0.1.0 nor one that has missed the bootstrap has reported a version.
        if older().any(|member| member.application == 0) {
            message += " or has not joined the cluster yet";
        }
        Error::Rejected { message }
    }
}
