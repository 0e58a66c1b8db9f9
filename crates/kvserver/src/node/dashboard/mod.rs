//! What the dashboard shows: the state of the members now, and their last hour.
//!
//! ```text
//!   own metrics ──► recorder ──► History ──► /overview, /history ──► http/dashboard/
//!                      ▲            │
//!   other members ─────┘            └──► KvHistory, for the recorders of other members
//! ```
//!
//! The HTTP port has no login. So nothing here contains a key, a value, or the name or address of
//! a client.

mod history;

mod events;

mod recorder;

use std::sync::Arc;

use fiber_rpc::{CallContext, Status};
use kv_protocol::command::MemberHealth;
use kv_protocol::wire::proto::{HistoryRequest, HistoryResponse, KvHistory, KvHistoryServer};
use serde_json::{Value, json};

use super::Node;
use crate::date::unix_time;
use crate::http::Dashboard;
use events::Event;
use history::Timeline;

pub(super) use history::History;
pub(super) use recorder::record_history;

/// Samples in one answer. Raft's messages use the same connection, and wait behind it.
const MAX_SAMPLES: usize = 512;

/// More than the JSON of any sample.
const SAMPLE_BYTES: usize = 4096;

impl Node {
    /// Milliseconds since 1970 by the clock of the cluster, on which the members agree.
    pub(super) fn cluster_time_ms(&self) -> u64 {
        let date_ms = unix_time().as_millis() as u64;
        date_ms.saturating_add_signed(self.group.clock_offset_ms())
    }

    /// Adds a sentence to the events of the dashboard.
    pub(super) fn note_event(&self, text: String) {
        let event = Event::info(self.cluster_time_ms(), self.id.0, text);
        self.history.lock(|history| history.add_event(event));
    }

    /// As [`Node::note_event`], for something that went wrong.
    pub(super) fn note_warning(&self, text: String) {
        let event = Event { is_warning: true, ..Event::info(self.cluster_time_ms(), self.id.0, text) };
        self.history.lock(|history| history.add_event(event));
    }
}

impl Dashboard for Node {
    fn overview(&self) -> Value {
        let (statuses, health) = (Node::overview(self), self.health_now());
        let (reports, events, history_ms) = self
            .history
            .lock(|history| (history.reports.clone(), history.events.clone(), history.complete_ms));
        let member = |&MemberHealth { id, votes, is_up, lag, round_trip_us, .. }: &MemberHealth| {
            json!({
                "id": id,
                "zone": health.zones.get(&id),
                "votes": votes,
                "is_up": is_up,
                "lag": lag,
                "round_trip_us": round_trip_us,
                "status": statuses.iter().find(|status| status.id == id && status.pid > 0),
                "report": reports.get(&id),
            })
        };
        json!({
            "cluster": self.config.settings.cluster,
            "time_ms": self.cluster_time_ms(),
            "history_ms": history_ms,
            "own": statuses[0],
            "is_sharded": self.group.store.routes().is_some(),
            "is_cut_off": health.is_cut_off,
            "spare_voters": health.spare_voters(),
            "critical_zones": health.spare_zones().1,
            "members": health.members.iter().map(member).collect::<Vec<_>>(),
            "events": events,
        })
    }

    fn history(&self) -> Value {
        json!(Timeline::new(&self.history.lock(|history| history.complete())))
    }
}

/// Serves `KvHistory` for a node.
pub(super) struct HistoryService(Arc<Node>);

impl HistoryService {
    pub(super) fn new(node: Arc<Node>) -> KvHistoryServer<HistoryService> {
        KvHistoryServer::new(HistoryService(node))
    }
}

impl KvHistory for HistoryService {
    fn fetch(&self, _: &CallContext, request: HistoryRequest) -> Result<HistoryResponse, Status> {
        let known = serde_json::from_str(&request.known)
            .map_err(|error| Status::invalid_argument(format!("known cannot be decoded: {error}")))?;
        let limit = (self.0.reply_bytes() / SAMPLE_BYTES).clamp(1, MAX_SAMPLES);
        let update = self.0.history.lock(|history| history.update_for(&known, self.0.id.0, limit));
        Ok(HistoryResponse { json: json!(update).to_string() })
    }
}
