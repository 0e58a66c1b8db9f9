//! The serving side of the key-value service.

#[cfg(test)]
mod tests;

use std::time::{Duration, Instant};

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Dispatch, Status};
use fiber_runtime::time;
use kv_config::Settings;
use kv_node::group::{Forwarding, RequestOptions};
use kv_node::traces::{Traces, names};
use kv_protocol::command::backend::answer_bytes;
use kv_protocol::command::{
    Command, Error, Origin, ReadMode, Refusal, Request, Response, Write, decode_requests, encode_answers,
    encode_answers_in_parts,
};
use kv_protocol::slots::FIRST_SHARD;
use kv_protocol::wire::proto::{ExecuteRequest, ExecuteResponse};
use kv_protocol::wire::requests::Answer;
use kv_protocol::wire::shards::SHARD;
use kv_protocol::wire::tag;
use kv_protocol::wire::ticks::START_BY;
use kv_values::budget::Part;

use super::gate::origin;
use super::kv::KvService;
use super::{DEFAULT_DEADLINE, gate, proto};

/// Bytes of answers in one message of a stream.
const PART_BYTES: usize = 512 << 10;

impl KvService {
    /// Executes commands of a clerk in a span that names them, if the call is traced. The commands
    /// of another node's client have such a span there.
    pub(super) fn traced<R>(
        &self,
        request: &ExecuteRequest,
        names: impl IntoIterator<Item = &'static str>,
        execute: impl FnOnce() -> R,
    ) -> R {
        let traces = self.peers.traces().filter(|_| !request.no_forward);
        let Some(mut span) = traces.and_then(Traces::begin_in_call) else { return execute() };
        names::describe(&mut span, names, 0);
        span.context().clone().in_scope(execute)
    }

    /// Decodes the batch of a call. If its caller may not make one of the requests, refuses all.
    fn permitted(&self, cx: &CallContext, request: &ExecuteRequest) -> Result<Vec<Request>, Status> {
        let batch = decoded(request)?;
        if let Some(rights) = self.rights(cx)? {
            batch.iter().try_for_each(|request| rights.check_request(request)).map_err(gate::denied)?;
        }
        for request in &batch {
            if let Request::Write(Command { write: Write::Choose(choice), .. }) = request {
                gate::vouch(&self.auth, cx, choice.calls()).map_err(gate::cannot_check)?;
                gate::check_users(&self.auth, cx, choice.calls())?;
                if origin(cx).is_none() {
                    gate::audit_flushes(cx, choice.calls());
                }
            }
        }
        Ok(batch)
    }

    /// Executes the first requests of a batch: those of another node in this shard, and those of a
    /// clerk wherever they belong.
    fn execute_some(&self, cx: &CallContext, batch: &[Request], options: RequestOptions) -> Vec<Answer> {
        self.if_in_time(cx, |deadline| {
            let shard = origin(cx).map(|origin| origin.shard);
            let origin = Origin { shard: shard.unwrap_or(0), deadline, ..Origin::default() };
            let options = RequestOptions { origin, ..options };
            match shard {
                Some(_) => self.execute_for_node(batch, options),
                None => self.route_counted(batch, tag(cx, SHARD).unwrap_or(FIRST_SHARD), options),
            }
        })
    }

    /// Calls `execute` with the deadline for the start of a call's writes, if the call names one.
    /// Refuses the call if that deadline has passed.
    pub(super) fn if_in_time<T>(
        &self,
        cx: &CallContext,
        execute: impl FnOnce(Option<Instant>) -> Vec<Result<T, Error>>,
    ) -> Vec<Result<T, Error>> {
        let Some(ticks) = tag(cx, START_BY) else { return execute(None) };
        let Some(deadline) = self.tick_clock.future(ticks) else {
            tracing::debug!("a write may be late, and is refused");
            return vec![Err(Error::refused(Refusal::DeadlineExceeded))];
        };
        execute(Some(deadline))
    }

    /// Completes the field `leader` with this node's ticks, if the call names a deadline in them.
    pub(super) fn with_ticks(&self, cx: &CallContext, text: String) -> String {
        if cx.metadata().get(START_BY).is_some() { format!("{text} {}", self.tick_clock.now()) } else { text }
    }
}

/// How the batch of a call is executed.
pub(crate) fn options(settings: &Settings, cx: &CallContext, request: &ExecuteRequest) -> RequestOptions {
    let mut deadline = cx.deadline().unwrap_or_else(|| time::now() + DEFAULT_DEADLINE);
    if request.timeout_ms > 0 {
        deadline = deadline.min(time::now() + Duration::from_millis(request.timeout_ms));
    }
    RequestOptions::new(
        deadline,
        usize::try_from(request.reply_bytes).unwrap_or(usize::MAX),
        read_mode(request.read_mode),
        forwarding(settings, request.no_forward),
    )
}

/// The value of a field `read_mode`. One of a later release is taken for the strictest.
fn read_mode(value: i32) -> ReadMode {
    match proto::ReadMode::try_from(value) {
        Ok(proto::ReadMode::Configured) => ReadMode::Configured,
        Ok(proto::ReadMode::Lease) => ReadMode::Lease,
        Ok(proto::ReadMode::Quorum) | Err(_) => ReadMode::Quorum,
    }
}

/// Whether a request of a clerk or of another node may be sent on.
pub(super) fn forwarding(settings: &Settings, no_forward: bool) -> Forwarding {
    if settings.forward && !no_forward { Forwarding::ToLeader } else { Forwarding::Off }
}

fn decoded(request: &ExecuteRequest) -> Result<Vec<Request>, Status> {
    decode_requests(request.batch.clone())
        .map_err(|error| Status::invalid_argument(format!("the batch cannot be decoded: {error}")))
}

fn too_long() -> Error {
    Error::Rejected { message: "the reply exceeds max_frame_bytes: ask for less at a time".to_owned() }
}

impl proto::Kv for KvService {
    fn execute(&self, cx: &CallContext, request: ExecuteRequest) -> Result<ExecuteResponse, Status> {
        let batch = self.permitted(cx, &request)?;
        let options = options(&self.config.settings, cx, &request);
        let room = self.config.settings.reply_bytes();
        let answers = self.traced(&request, batch.iter().map(names::of_request), || {
            let reply_bytes = if options.reply_bytes == 0 { room } else { options.reply_bytes.min(room) };
            let mut answers = self.execute_some(cx, &batch, RequestOptions { reply_bytes, ..options });
            cut(&mut answers, room);
            answers
        });
        let leader = self.with_ticks(cx, self.leader_text(tag(cx, SHARD)));
        Ok(ExecuteResponse { answers: encode_answers(&answers), leader })
    }

    fn status(
        &self,
        _cx: &CallContext,
        _request: proto::StatusRequest,
    ) -> Result<proto::StatusResponse, Status> {
        Ok(proto::StatusResponse { json: self.status_text() })
    }

    fn dispatch(&self, method: &str) -> Dispatch {
        if method == "Status" { Dispatch::Inline } else { Dispatch::Fiber }
    }
}

impl proto::KvStream for KvService {
    fn execute(
        &self,
        cx: &CallContext,
        request: ExecuteRequest,
        replies: TypedOutgoing<ExecuteResponse>,
    ) -> Result<(), Status> {
        let batch = self.permitted(cx, &request)?;
        let options = options(&self.config.settings, cx, &request);
        let answers = self
            .traced(&request, batch.iter().map(names::of_request), || self.execute_some(cx, &batch, options));
        let account = self.group.store.budget.client();
        let _reply = account.charge(Part::Replies).of(answers.iter().map(answer_bytes).sum());
        let part_bytes = PART_BYTES.min(self.config.settings.reply_bytes() / 2);
        encode_answers_in_parts(&answers, part_bytes, |part| {
            let leader = self.with_ticks(cx, self.leader_text(tag(cx, SHARD)));
            replies.send(&ExecuteResponse { answers: part, leader })
        })
    }
}

/// Shortens answers to what fits into `room` bytes. Only reads are given up: they can be asked for
/// again. The writes of such a batch return no values, so they fit.
fn cut(answers: &mut Vec<Answer>, room: usize) {
    let mut bytes = 0;
    let fitting = answers.iter().take_while(|answer| {
        bytes += answer_bytes(answer);
        bytes <= room
    });
    let fitting = fitting.count();
    if answers[fitting..].iter().all(|answer| matches!(answer, Ok(Response::Read(_)))) {
        answers.truncate(fitting);
        return;
    }
    for answer in &mut answers[fitting..] {
        if matches!(answer, Ok(Response::Read(_))) {
            *answer = Err(too_long());
        }
    }
}
