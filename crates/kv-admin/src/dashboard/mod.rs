//! What the dashboard shows: the state of the members of all shards now, and their last hour.
//!
//! ```text
//!   own metrics ──► recorder ──► History ──► /overview, /history ──► http/dashboard/
//!                      ▲            │              ▲
//!   other members ─────┘            ▼              └── other shards, while a browser asks
//!                               KvHistory, for other nodes
//! ```
//!
//! Every user may see the dashboard, and without a password everybody. So nothing here contains a
//! key, a value, or the name or address of a client.
//!
//! The history is in memory and not in the log, so it works without a majority. The login is HTTP
//! Basic authentication, which needs no session.

mod history;

mod events;

pub mod journal;
mod recorder;
pub mod survey;
mod timeline;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{CallContext, Channel, Code, Status};
use fiber_runtime::sync::Mutex;
use fiber_runtime::{offload, time};
use kv_config::Config;
use kv_node::group::Group;
use kv_node::peers::connections::Peers;
use kv_node::peers::health::FailureDetector;
use kv_node::peers::view::MemberView;
use kv_node::status::StatusReporter;
use kv_node::verdict::NodeFacts;
use kv_process::metrics::Registry;
use kv_process::metrics::clerks::ClerkMetrics;
use kv_process::runtime::at_once;
use kv_protocol::command::Member;
use kv_protocol::slots::ShardId;
use kv_protocol::wire::proto::{HistoryRequest, HistoryResponse, KvHistory, KvHistoryClient};
use serde_json::{Value, json};

use history::{History, Known, Update};
use journal::Journal;
use survey::{Survey, Surveyor};
use timeline::Timeline;

/// Samples in one answer. Raft's messages use the same connection, and wait behind it.
const MAX_SAMPLES: usize = 512;

/// More than the JSON of any sample.
const SAMPLE_BYTES: usize = 4096;

/// How long a page waits for the samples of other shards. The next page gets the rest.
const FETCH_TIME: Duration = Duration::from_millis(1500);

pub struct Dashboard {
    pub config: Arc<Config>,
    pub metrics: Arc<Registry>,
    pub clerk_metrics: Arc<ClerkMetrics>,
    pub peers: Arc<Peers>,
    pub group: Arc<Group>,
    pub members: Arc<MemberView>,
    pub detector: Arc<FailureDetector>,
    pub journal: Arc<Journal>,
    pub reporter: Arc<StatusReporter>,
    pub surveyor: Arc<Surveyor>,
    pub other_shards: OtherShards,
}

/// The histories of the other shards, as far as browsers have asked for them.
#[derive(Default)]
pub struct OtherShards(Mutex<BTreeMap<ShardId, History>>);

impl Dashboard {
    pub fn verdict_json(&self) -> Value {
        json!(self.surveyor.recent().verdict)
    }

    pub fn overview_json(&self) -> Value {
        let survey = self.surveyor.recent();
        let pasts = self.map_histories(&survey, |history| {
            (history.reports.clone(), history.events.clone(), history.complete_ms)
        });
        let mut shards = Vec::new();
        for ((shard, addresses), (_, (reports, events, _))) in survey.shards().zip(&pasts) {
            let member = |(node, Member { resp, http, .. }): (&NodeFacts, &Member)| {
                json!({
                    "id": node.id,
                    "resp": resp,
                    "http": http,
                    "zone": shard.zone_of(node.id).or_else(|| reports.get(&node.id)?.vitals.zone_of(node.id)),
                    "votes": shard.votes(node.id),
                    "is_witness": shard.health.witnesses.contains(&node.id),
                    "is_up": shard.is_up(node),
                    "lag": shard.lag(node.id),
                    "round_trip_us": shard.health.get(node.id).map(|member| member.round_trip_us),
                    "status": node.status,
                    "vitals": node.vitals,
                    "report": reports.get(&node.id),
                })
            };
            let members: Vec<Value> = shard.nodes.iter().zip(addresses).map(member).collect();
            shards.push(json!({ "id": shard.id, "members": members, "events": events }));
        }
        json!({
            "node": self.group.id().0,
            "shard": survey.own_shard,
            "version": env!("CARGO_PKG_VERSION"),
            "time_ms": self.journal.cluster_time_ms(),
            "history_ms": pasts.iter().map(|(_, (.., complete_ms))| complete_ms).min(),
            "is_member": survey.facts.outsider.is_none(),
            "is_sharded": survey.facts.is_sharded,
            "verdict": survey.verdict,
            "shards": shards,
        })
    }

    pub fn history_json(&self) -> Value {
        let histories = self.map_histories(&self.surveyor.recent(), History::complete);
        // Each node has hundreds of samples, and this crate may be unoptimised.
        offload(|| json!(Timeline::new(&histories)))
    }

    /// Reads the history of each shard of a survey. First it brings those of the other shards as
    /// far as the node's own, for at most [`FETCH_TIME`].
    fn map_histories<T>(&self, survey: &Survey, read: impl Fn(&History) -> T) -> Vec<(ShardId, T)> {
        let deadline = self.group.call_deadline(FETCH_TIME);
        let mut others = self.other_shards.0.lock();
        let (ended_ms, own) = self.journal.with_history(|history| (history.complete_ms, read(history)));
        let mut earlier = std::mem::take(&mut *others);
        let shards = survey.shards().filter(|(shard, _)| shard.id != survey.own_shard);
        let shards = shards.map(|(shard, members)| (shard, members, earlier.remove(&shard.id)));
        others.extend(at_once(shards, |(shard, members, history)| {
            let mut history = history.unwrap_or_default();
            while history.complete_ms != ended_ms && time::now() < deadline {
                let answering = shard.nodes.iter().zip(members).filter(|(node, _)| node.status.is_some());
                let updates = at_once(answering, |(node, member)| {
                    Some((node.id, fetch(self.peers.pooled_channel(&member.rpc)?, &history.known, deadline)?))
                });
                history.apply_round(updates.into_iter().flatten().collect(), ended_ms);
            }
            history.trim(ended_ms, |id| members.iter().any(|member| member.id == id));
            (shard.id, history)
        }));
        let mut own = Some(own);
        let each = survey.shards().map(|(shard, _)| shard.id);
        each.filter_map(|id| Some((id, others.get(&id).map(&read).or_else(|| own.take())?))).collect()
    }
}

/// Asks a node for the part of its history that is not `known`.
fn fetch(channel: Channel, known: &Known, deadline: Instant) -> Option<Update> {
    let request = HistoryRequest { known: json!(known).to_string() };
    serde_json::from_str(&KvHistoryClient::new(channel).fetch(&request, deadline).ok()?.json).ok()
}

/// Serves `KvHistory` for a node.
pub struct HistoryService(pub Arc<Dashboard>);

impl KvHistory for HistoryService {
    fn fetch(&self, _: &CallContext, request: HistoryRequest) -> Result<HistoryResponse, Status> {
        let known = serde_json::from_str(&request.known)
            .map_err(|error| Status::invalid_argument(format!("known cannot be decoded: {error}")))?;
        let limit = (self.0.config.settings.reply_bytes() / SAMPLE_BYTES).clamp(1, MAX_SAMPLES);
        let update =
            self.0.journal.with_history(|history| history.update_for(&known, self.0.group.id().0, limit));
        let json =
            serde_json::to_string(&update).map_err(|error| Status::new(Code::Internal, error.to_string()))?;
        Ok(HistoryResponse { json })
    }
}
