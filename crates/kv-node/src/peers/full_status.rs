//! `FullStatus`: what a node reports to other nodes and to `kvctl`. Programs build a [`NodeStatus`]
//! with all of its fields, so later fields stand beside it, in the same JSON object.

use std::ops::Deref;

use kv_process::sorting::SharedSort as _;
use kv_protocol::command::{Member, NodeStatus, Role};
use serde::{Deserialize, Serialize};

use crate::members::Shortage;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FullStatus {
    #[serde(flatten)]
    pub node: NodeStatus,
    /// The continuous archive of its shard; nothing if this node has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveStatus>,
    /// The bytes a second by which its log may grow, if its disk sets a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_log_rate: Option<u64>,
    /// On a leader: the node, possibly itself, for whose disk it has just delayed writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delays_writes_for: Option<u64>,
    /// Whether this node runs as a witness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_witness: bool,
    /// The members that are witnesses. [`NodeStatus::members`] has the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<Member>,
    /// The data that the node waits for. It is present whenever the node has a note.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortage: Option<Shortage>,
}

impl FullStatus {
    /// Whether the node has data, and says that the voters cannot elect a leader without more.
    pub(crate) fn lacks_majority(&self) -> bool {
        match self.shortage {
            Some(shortage) => shortage.survivor.is_some() && self.role != Role::Starting,
            // A node of 0.6.0 has no such field. Delete this when no upgrade starts from 0.6.0.
            None => self.note.starts_with("no leader can be elected without more data"),
        }
    }

    /// The data nodes and the witnesses, in ascending order.
    pub fn all_members(&self) -> Vec<Member> {
        let mut all = [&self.members[..], &self.witnesses].concat();
        all.shared_sort_by_key(|member| member.id);
        all
    }
}

/// The continuous archive of a shard, as one of its members knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ArchiveStatus {
    /// Whether this node uploads.
    pub is_writer: bool,
    /// Whether it could: it serves clients, and no upload has failed lately or hangs.
    pub is_able: bool,
    /// The newest moment that can be restored, in milliseconds since 1970; 0 without one.
    pub until_ms: u64,
    /// How long ago the archive last had all writes. Without a moment to restore, how long
    /// ago the node has started.
    pub age_ms: u64,
    /// The oldest moment that can be restored.
    pub from_ms: u64,
    /// The number of periods between these two that cannot be restored.
    pub gaps: u64,
    /// The last archived entry.
    pub index: u64,
    /// Where the next writer continues. Only nodes read it.
    pub position: String,
    /// The node that has uploaded the object of `position`, and the time of the first of its
    /// uploads in a row. A restart begins a new row. Only nodes read it.
    pub uploader: Option<(u64, u64)>,
    /// Why the last attempt of this node has failed; empty if the archive has gone on since.
    pub problem: String,
}

impl From<NodeStatus> for FullStatus {
    fn from(node: NodeStatus) -> FullStatus {
        FullStatus { node, ..FullStatus::default() }
    }
}

impl Deref for FullStatus {
    type Target = NodeStatus;

    fn deref(&self) -> &NodeStatus {
        &self.node
    }
}
