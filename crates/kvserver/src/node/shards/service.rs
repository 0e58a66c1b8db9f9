//! The serving side of `KvShards` and `KvRelay`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::time;
use kv_protocol::command::program::encode_answers;
use kv_protocol::command::reply::Types;
use kv_protocol::command::{self, Backend as _, Program, ReadOutcome, Request, Response, decode_requests};
use kv_protocol::slots;
use kv_protocol::wire::proto::{
    ExecuteRequest, KvRelay, KvShards, NoticesRequest, NoticesResponse, ReceiptsRequest, ReceiptsResponse,
    RelayRequest, RelayResponse, ShardPage, ShardsRequest, ShardsResponse,
};
use kv_store::keyspace::relay::{Answer, Question};
use serde::Serialize;

use crate::date::CLOCK;
use crate::node::Node;
use crate::service::gate::audit;
use crate::service::options;

/// The longest wait of a call.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// A question may take so long to arrive. It must still reach back to the time that it means.
const TRANSIT: Duration = Duration::from_millis(100);

pub(in crate::node) struct ShardsService(pub(in crate::node) Arc<Node>);

fn answer(value: &impl Serialize) -> Result<ShardsResponse, Status> {
    Ok(ShardsResponse { json: slots::encode(value) })
}

fn deadline(cx: &CallContext) -> Instant {
    let latest = time::now() + MAX_WAIT;
    cx.deadline().map_or(latest, |deadline| deadline.min(latest))
}

impl KvShards for ShardsService {
    fn describe(&self, _: &CallContext, _: ShardsRequest) -> Result<ShardsResponse, Status> {
        answer(&self.0.description())
    }

    fn list(&self, _: &CallContext, _: ShardsRequest) -> Result<ShardsResponse, Status> {
        if self.0.group.store.routes().is_none() && !self.0.knows_users() {
            let message = "the node has not caught up, so it cannot tell whether there are shards";
            return Err(Status::not_executed(Code::Unavailable, message));
        }
        answer(&self.0.report_shards(true))
    }

    fn known_map(&self, _: &CallContext, _: ShardsRequest) -> Result<ShardsResponse, Status> {
        answer(&self.0.group.store.routes().as_ref().map(|routes| &*routes.map))
    }

    fn page(&self, cx: &CallContext, request: ExecuteRequest) -> Result<ShardPage, Status> {
        let batch = decode_requests(request.batch.clone()).unwrap_or_default();
        let [Request::Read(read)] = &batch[..] else {
            return Err(Status::invalid_argument("the batch is not one read"));
        };
        let (slots, page) = self.0.own_page(read, options(&*self.0, cx, &request).terms())?;
        let answers = command::encode_answers(&[Ok(Response::Read(ReadOutcome::Page(page)))]);
        Ok(ShardPage { slots: slots.to_string(), answers })
    }

    fn change(&self, cx: &CallContext, request: ShardsRequest) -> Result<ShardsResponse, Status> {
        let wish = slots::decode(&request.json).map_err(Status::invalid_argument)?;
        if !request.dry_run {
            audit(cx, format_args!("change of the shards: {wish:?}"));
        }
        answer(&self.0.grant(&wish, request.dry_run)?)
    }

    fn perform(&self, _: &CallContext, request: ShardsRequest) -> Result<ShardsResponse, Status> {
        let chore = slots::decode(&request.json).map_err(Status::invalid_argument)?;
        let result = self.0.with_shards(|shards| shards.perform(&chore));
        answer(&result.map_err(|problem| Status::new(Code::Unavailable, problem))?)
    }

    fn receipts(&self, cx: &CallContext, request: ReceiptsRequest) -> Result<ReceiptsResponse, Status> {
        let (node, ReceiptsRequest { ticket, term, length, age_ms }) = (&*self.0, request);
        let age = Duration::from_millis(age_ms) + TRANSIT + node.group.round_trip() * 6;
        let answers = time::now().checked_sub(age).and_then(|sent| {
            let receipts = || node.group.store.receipts.of_remote(ticket, sent);
            node.settle(|| node.final_answers::<Program>(receipts, length as usize, term), term, deadline(cx))
        });
        Ok(ReceiptsResponse {
            answers: answers.map(|it| encode_answers(&it, Types::All)).unwrap_or_default(),
        })
    }

    fn notices(&self, cx: &CallContext, request: NoticesRequest) -> Result<NoticesResponse, Status> {
        let NoticesRequest { after, wants_changes, wait_ms } = request;
        let response =
            self.fetch(cx, RelayRequest { after, wants_changes, wait_ms, ..RelayRequest::default() })?;
        Ok(NoticesResponse { notices: response.notices, until: response.until })
    }
}

impl KvRelay for ShardsService {
    fn fetch(&self, cx: &CallContext, request: RelayRequest) -> Result<RelayResponse, Status> {
        if !self.0.group.leads() {
            return Err(Status::not_executed(Code::Unavailable, "not the leader"));
        }
        let end = deadline(cx).min(time::now() + Duration::from_millis(request.wait_ms).min(MAX_WAIT));
        let relay = &self.0.group.store.notices.relay;
        let cluster = self.0.group.replica.get().map_or(0, |replica| replica.cluster());
        let RelayRequest { after, wants_changes, reader, interest, .. } = request;
        // A leader that a majority confirms has every entry that a reader can have seen.
        let has_gone_back = after > relay.published()
            && after > self.0.group.replica().status().last_log_index
            && self.0.group.confirm(deadline(cx), command::ReadMode::Quorum).is_ok();
        let Answer { notices, until, version } = if [0, cluster].contains(&request.cluster) && !has_gone_back
        {
            relay.read(&Question { after, wants_changes, reader, interest }, CLOCK, end)
        } else {
            Answer { until: relay.published(), ..Answer::default() }
        };
        Ok(RelayResponse { notices: notices.into(), until, interest_version: version, cluster })
    }
}
