//! `Followers`: the leader asks its followers how fast their logs may grow.
//!
//! It asks only while its log grows, so an idle cluster sends nothing. A follower that does not
//! answer limits nothing.
//!
//! A follower slows the cluster only to keep its disk from filling, so a slow follower with a large
//! disk may have a longer log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::{JoinHandle, time};
use kv_node::peers::view::MemberView;
use kv_process::runtime::in_background;
use raft_core::core::{NodeId, Role};
use raft_core::replica::ReplicaStatus;

/// The pause between two questions while a follower has a limit, and while none has.
const LIMITED_PERIOD: Duration = Duration::from_millis(100);
const UNLIMITED_PERIOD: Duration = Duration::from_millis(500);

/// The growth of the log between two polls of the followers, while none of them has a limit.
const UNLIMITED_BYTES: u64 = 1 << 20;

/// Time of inactivity after which a follower is not polled, because it would delay the answers.
const SILENCE: Duration = Duration::from_secs(1);

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Followers {
    /// The lowest rate of the last answers, in bytes a second, and the follower that gave it.
    rate: Option<(u64, NodeId)>,
    /// When each follower was last seen active.
    heard: BTreeMap<NodeId, Instant>,
    question: Option<JoinHandle<Option<(u64, NodeId)>>>,
    /// When the last question began, and what the log had written then.
    asked: Option<(Instant, u64)>,
}

impl Followers {
    /// Returns the lowest rate that a follower has asked for, and asks again if that is due. Does
    /// not wait for answers.
    pub(super) fn rate(
        &mut self,
        status: &ReplicaStatus,
        members: &Arc<MemberView>,
    ) -> Option<(u64, NodeId)> {
        if let Some(question) = self.question.take_if(|question| question.is_finished()) {
            self.rate = question.join().unwrap_or(None);
        }
        let now = time::now();
        self.heard.extend(status.peers.iter().filter(|peer| peer.recent_active).map(|peer| (peer.id, now)));
        self.heard.retain(|_, at| now < *at + SILENCE);
        if status.role != Role::Leader || status.peers.is_empty() {
            self.rate = None;
        } else if self.question.is_none() && self.is_due(status.wal_bytes) {
            self.asked = Some((now, status.wal_bytes));
            let active: Vec<NodeId> = self.heard.keys().copied().collect();
            let members = Arc::clone(members);
            let ask = move || active.into_iter().filter_map(|id| Some((members.log_rate_of(id)?, id))).min();
            self.question = Some(in_background("ask-log-rates").spawn(ask));
        }
        self.rate
    }

    fn is_due(&self, wal_bytes: u64) -> bool {
        let (period, bytes) = match self.rate {
            Some(_) => (LIMITED_PERIOD, 1),
            None => (UNLIMITED_PERIOD, UNLIMITED_BYTES),
        };
        let is_late = self.asked.is_none_or(|(at, _)| time::now() >= at + period);
        is_late && wal_bytes >= self.asked.map_or(0, |(_, written)| written) + bytes
    }
}
