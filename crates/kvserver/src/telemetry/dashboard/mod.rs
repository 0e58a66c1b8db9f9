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

pub(crate) mod journal;
mod recorder;

use std::sync::Arc;
use std::time::Instant;

use fiber_rpc::{CallContext, Channel, Status};
use kv_protocol::command::{Member, MemberHealth};
use kv_protocol::wire::proto::{HistoryRequest, HistoryResponse, KvHistory, KvHistoryClient};
use serde_json::{Value, json};

use super::status::StatusReporter;
use super::survey::Surveyor;
use crate::conf::Config;
use crate::group::Group;
use crate::metrics::Registry;
use crate::metrics::clerks::ClerkMetrics;
use crate::peers::connections::Peers;
use crate::peers::health::FailureDetector;
use crate::peers::view::MemberView;
use crate::verdict::Vitals;
use history::{Known, Timeline, Update};
use journal::Journal;

/// Samples in one answer. Raft's messages use the same connection, and wait behind it.
const MAX_SAMPLES: usize = 512;

/// More than the JSON of any sample.
const SAMPLE_BYTES: usize = 4096;

pub(crate) struct Dashboard {
    config: Arc<Config>,
    metrics: Arc<Registry>,
    clerk_metrics: Arc<ClerkMetrics>,
    peers: Arc<Peers>,
    group: Arc<Group>,
    members: Arc<MemberView>,
    detector: Arc<FailureDetector>,
    journal: Arc<Journal>,
    reporter: Arc<StatusReporter>,
    surveyor: Arc<Surveyor>,
}

impl Dashboard {
    #[expect(clippy::too_many_arguments, reason = "it names each part that it uses")]
    pub(crate) fn new(
        config: &Arc<Config>,
        metrics: &Arc<Registry>,
        clerk_metrics: &Arc<ClerkMetrics>,
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        members: &Arc<MemberView>,
        detector: &Arc<FailureDetector>,
        journal: &Arc<Journal>,
        reporter: &Arc<StatusReporter>,
        surveyor: &Arc<Surveyor>,
    ) -> Arc<Dashboard> {
        Arc::new(Dashboard {
            config: Arc::clone(config),
            metrics: Arc::clone(metrics),
            clerk_metrics: Arc::clone(clerk_metrics),
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            members: Arc::clone(members),
            detector: Arc::clone(detector),
            journal: Arc::clone(journal),
            reporter: Arc::clone(reporter),
            surveyor: Arc::clone(surveyor),
        })
    }

    pub(crate) fn verdict_json(&self) -> Value {
        json!(self.surveyor.recent().verdict)
    }

    pub(crate) fn overview_json(&self) -> Value {
        let statuses = self.reporter.overview();
        let health = self.detector.health_now();
        let (reports, events, history_ms) = self
            .journal
            .with_history(|history| (history.reports.clone(), history.events.clone(), history.complete_ms));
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
            "time_ms": self.journal.cluster_time_ms(),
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

    pub(crate) fn history_json(&self) -> Value {
        json!(Timeline::new(&self.journal.with_history(|history| history.complete())))
    }
}

/// Asks a node for the part of its history that is not `known`.
fn fetch(channel: Channel, known: &Known, deadline: Instant) -> Option<Update> {
    let request = HistoryRequest { known: json!(known).to_string() };
    serde_json::from_str(&KvHistoryClient::new(channel).fetch(&request, deadline).ok()?.json).ok()
}

/// Asks a node of 0.3.0, whose status lacks them, for its vitals.
pub(super) fn reported_vitals(channel: Channel, members: &[Member], deadline: Instant) -> Option<Vitals> {
    let all = members.iter().map(|member| (member.id, u64::MAX)).collect();
    Some(fetch(channel, &all, deadline)?.report?.vitals)
}

/// Serves `KvHistory` for a node.
pub(crate) struct HistoryService(pub(crate) Arc<Dashboard>);

impl KvHistory for HistoryService {
    fn fetch(&self, _: &CallContext, request: HistoryRequest) -> Result<HistoryResponse, Status> {
        let known = serde_json::from_str(&request.known)
            .map_err(|error| Status::invalid_argument(format!("known cannot be decoded: {error}")))?;
        let limit = (self.0.config.settings.reply_bytes() / SAMPLE_BYTES).clamp(1, MAX_SAMPLES);
        let update =
            self.0.journal.with_history(|history| history.update_for(&known, self.0.group.id().0, limit));
        Ok(HistoryResponse { json: json!(update).to_string() })
    }
}
