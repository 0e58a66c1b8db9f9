//! The serving side of `KvShards` and `KvRelay`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::time;
use kv_admin::resharding::Resharder;
use kv_config::Config;
use kv_node::forward::receipts::ReplyRecovery;
use kv_node::group::Group;
use kv_node::shards::Shards;
use kv_node::shards::clerks::ClerkRouter;
use kv_node::topology::inquiries::Inquiries;
use kv_node::topology::replica_sets::Topology;
use kv_process::runtime::date::CLOCK;
use kv_protocol::command::program::encode_answers;
use kv_protocol::command::reply::Types;
use kv_protocol::command::{self, ReadOutcome, Request, Response, decode_requests};
use kv_protocol::slots;
use kv_protocol::wire::proto::{
    ExecuteRequest, KvOwners, KvRelay, KvShards, ReceiptsRequest, ReceiptsResponse, RelayRequest,
    RelayResponse, ShardPage, ShardsRequest, ShardsResponse,
};
use kv_store::keyspace::relay::{Answer, Question};
use serde::Serialize;

use super::gate::audit;
use super::options;

/// The longest wait of a call.
const MAX_WAIT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct ShardsService {
    pub(crate) config: Arc<Config>,
    pub(crate) group: Arc<Group>,
    pub(crate) shards: Arc<Shards>,
    pub(crate) recovery: Arc<ReplyRecovery>,
    pub(crate) clerks: Arc<ClerkRouter>,
    pub(crate) topology: Arc<Topology>,
    pub(crate) inquiries: Arc<Inquiries>,
    pub(crate) resharder: Arc<Resharder>,
}

fn answer(value: &impl Serialize) -> Result<ShardsResponse, Status> {
    Ok(ShardsResponse { json: slots::encode(value) })
}

fn deadline(cx: &CallContext) -> Instant {
    let latest = time::now() + MAX_WAIT;
    cx.deadline().map_or(latest, |deadline| deadline.min(latest))
}

impl KvShards for ShardsService {
    fn describe(&self, _: &CallContext, _: ShardsRequest) -> Result<ShardsResponse, Status> {
        answer(&self.topology.description())
    }

    fn list(&self, _: &CallContext, _: ShardsRequest) -> Result<ShardsResponse, Status> {
        let may_be_shard = self.group.store.routes().is_none() && !self.group.is_caught_up();
        if may_be_shard || self.topology.lacks_slot_map() {
            let message = "the node has not caught up, so it cannot tell which shards there are";
            return Err(Status::not_executed(Code::Unavailable, message));
        }
        answer(&self.resharder.report_shards(true))
    }

    fn known_map(&self, _: &CallContext, _: ShardsRequest) -> Result<ShardsResponse, Status> {
        answer(&self.group.store.routes().as_ref().map(|routes| &*routes.map))
    }

    fn page(&self, cx: &CallContext, request: ExecuteRequest) -> Result<ShardPage, Status> {
        let batch = decode_requests(request.batch.clone()).unwrap_or_default();
        let [Request::Read(read)] = &batch[..] else {
            return Err(Status::invalid_argument("the batch is not one read"));
        };
        let (slots, page) = self.clerks.own_page(read, options(&self.config.settings, cx, &request))?;
        let answers = command::encode_answers(&[Ok(Response::Read(ReadOutcome::Page(page)))]);
        Ok(ShardPage { slots: slots.to_string(), answers })
    }

    fn change(&self, cx: &CallContext, request: ShardsRequest) -> Result<ShardsResponse, Status> {
        let reshard = slots::decode(&request.json).map_err(Status::invalid_argument)?;
        if !request.dry_run {
            audit(cx, format_args!("change of the shards: {reshard:?}"));
        }
        answer(&self.resharder.grant(&reshard, request.dry_run)?)
    }

    fn perform(&self, _: &CallContext, request: ShardsRequest) -> Result<ShardsResponse, Status> {
        let task = slots::decode(&request.json).map_err(Status::invalid_argument)?;
        let result = self.shards.perform(&task);
        answer(&result.map_err(|problem| Status::new(Code::Unavailable, problem))?)
    }

    fn receipts(&self, cx: &CallContext, request: ReceiptsRequest) -> Result<ReceiptsResponse, Status> {
        let answers = self.recovery.for_shard(request, deadline(cx));
        Ok(ReceiptsResponse {
            answers: answers.map(|it| encode_answers(&it, Types::All)).unwrap_or_default(),
        })
    }
}

impl KvRelay for ShardsService {
    fn fetch(&self, cx: &CallContext, request: RelayRequest) -> Result<RelayResponse, Status> {
        if !self.group.leads() {
            return Err(Status::not_executed(Code::Unavailable, "not the leader"));
        }
        let end = deadline(cx).min(time::now() + Duration::from_millis(request.wait_ms).min(MAX_WAIT));
        let relay = &self.group.store.apply_events.relay;
        let cluster = self.group.replica.get().map_or(0, |replica| replica.cluster());
        let RelayRequest { after, wants_changes, reader, interest, .. } = request;
        // A leader that a majority confirms has every entry that a reader can have seen.
        let has_gone_back = after > relay.published()
            && after > self.group.replica().status().last_log_index
            && self.group.confirm(deadline(cx), command::ReadMode::Quorum).is_ok();
        let Answer { apply_events, until, version } =
            if [0, cluster].contains(&request.cluster) && !has_gone_back {
                relay.read(&Question { after, wants_changes, reader, interest }, CLOCK, end)
            } else {
                Answer { until: relay.published(), ..Answer::default() }
            };
        Ok(RelayResponse { notices: apply_events.into(), until, interest_version: version, cluster })
    }
}

impl KvOwners for ShardsService {
    fn inquire(&self, _: &CallContext, request: ShardsRequest) -> Result<ShardsResponse, Status> {
        let inquiry = slots::decode(&request.json).map_err(Status::invalid_argument)?;
        answer(&self.inquiries.answer_inquiry(&inquiry))
    }
}
