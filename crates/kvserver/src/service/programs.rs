//! The serving side of `KvProgram`.

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Dispatch, Status};
use kv_node::group::RequestOptions;
use kv_protocol::command::program::{decode_programs, encode_answers};
use kv_protocol::command::reply::Types;
use kv_protocol::command::{Origin, Reply};
use kv_protocol::table::receive_programs;
use kv_protocol::wire::programs::TYPED;
use kv_protocol::wire::proto::{ExecuteRequest, ExecuteResponse};
use kv_store::redis;
use kv_values::budget::Part;

use super::gate::origin;
use super::kv::KvService;
use super::server::options;
use super::{gate, proto};

/// Bytes of replies in one message.
const PART_BYTES: usize = 512 << 10;

/// Programs of this size are decoded on another thread: the Raft owner may share this worker.
const OFFLOADED_BYTES: usize = 2 << 20;

/// With this number of ready fibers, a worker lets others take the calls of its connections.
const BUSY_FIBERS: usize = 4;

impl proto::KvProgram for KvService {
    fn dispatch(&self, _: &str) -> Dispatch {
        // Waking another worker takes longer than passing a job to the executor.
        if fiber_runtime::ready_fibers() < BUSY_FIBERS { Dispatch::Local } else { Dispatch::Fiber }
    }

    fn run(
        &self,
        cx: &CallContext,
        request: ExecuteRequest,
        replies: TypedOutgoing<ExecuteResponse>,
    ) -> Result<(), Status> {
        let account = self.group.store.budget.client();
        let _request = account.charge(Part::Requests).of(request.batch.len());
        let rights = self.rights(cx)?;
        // The check of rights needs `Call`s, and both forms together would take more memory.
        let decoder = if rights.is_some() { decode_programs } else { receive_programs };
        let decode = || decoder(request.batch.clone());
        let decoded =
            if request.batch.len() < OFFLOADED_BYTES { decode() } else { fiber_runtime::offload(decode) };
        let mut programs = decoded
            .map_err(|error| Status::invalid_argument(format!("the programs cannot be decoded: {error}")))?;
        if let Some(rights) = rights {
            let limited = programs.into_iter().map(|program| rights.limit(program));
            programs = limited.collect::<Result<_, _>>().map_err(gate::denied)?;
        }
        let mut vouched = Ok(());
        for program in programs.iter().filter(|program| gate::may_name_users(program)) {
            vouched = vouched.and_then(|()| gate::vouch(&self.auth, cx, program.calls()));
            gate::check_users(&self.auth, cx, program.calls())?;
        }
        let origin = origin(cx);
        if origin.is_none() {
            // If a node forwards a flush, that node writes the audit line, because it knows the
            // client.
            programs.iter().for_each(|program| gate::audit_flushes(cx, program.calls()));
        }
        let mut answers = self.traced(&request, programs.iter().map(redis::name_of_program), || {
            self.if_in_time(cx, |deadline| {
                if let Err(error) = vouched {
                    return programs.iter().map(|_| Err(error.clone())).collect();
                }
                let options = RequestOptions {
                    origin: Origin { deadline, ..origin.unwrap_or_default() },
                    ..options(&self.config.settings, cx, &request)
                };
                match origin {
                    Some(_) => self.execute_programs(&programs, options),
                    None => self.route_programs(&programs, options),
                }
            })
        });
        let types = if cx.metadata().get(TYPED).is_some() { Types::All } else { Types::Flat };
        let mut encoded = encode_answers(&answers, types);
        answers.iter_mut().flatten().for_each(Reply::release);
        drop(answers);
        let _reply = account.charge(Part::Replies).of(encoded.len());
        while !encoded.is_empty() {
            let part = encoded.split_to(encoded.len().min(PART_BYTES));
            let trailer = encoded.is_empty().then(|| {
                let index = origin.map(|_| self.forwarder.newest_shown().to_string());
                self.with_ticks(cx, index.unwrap_or_default())
            });
            replies.send(&ExecuteResponse { answers: part, leader: trailer.unwrap_or_default() })?;
        }
        Ok(())
    }
}
