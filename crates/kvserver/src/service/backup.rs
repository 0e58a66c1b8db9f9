//! All keys of a cluster, sent as commands that make them again.

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::{time, yield_now};
use kv_protocol::wire::proto::{DumpPart, DumpRequest};
use kv_protocol::wire::shards::{PARTIAL, SHARD};
use kv_protocol::wire::{Extent, tag};
use kv_store::keyspace::Dump;

use super::kv::KvService;
use super::{DEFAULT_DEADLINE, gate, proto};

fn unavailable(reason: impl ToString) -> Status {
    Status::new(Code::Unavailable, reason.to_string())
}

impl proto::KvBackup for KvService {
    fn dump(
        &self,
        cx: &CallContext,
        _request: DumpRequest,
        parts: TypedOutgoing<DumpPart>,
    ) -> Result<(), Status> {
        // The gate has checked the rules of a user, but not the renamed commands.
        if !self.config.settings.rename_commands.is_empty() {
            let user = gate::rights(&self.auth, cx)?.and_then(|user| self.with_renames(cx, Some(user)));
            user.iter().try_for_each(|user| user.check_backup()).map_err(gate::denied)?;
        }
        let deadline = time::now() + DEFAULT_DEADLINE;
        let extent = if tag(cx, PARTIAL) == Some(true) { Extent::Partial } else { Extent::Whole };
        let dump = match tag(cx, SHARD) {
            None => self.dumper.dump_all(extent, DEFAULT_DEADLINE).map_err(unavailable)?,
            Some(identity) => {
                let state = self.barrier.state_now(deadline).map_err(unavailable)?;
                let routes = state.routes().filter(|_| self.is_shard(identity));
                let own = routes.ok_or_else(|| unavailable("this node is not of that shard"))?.own;
                parts.send(&DumpPart { commands: own.served().to_string().into() })?;
                Dump::of_shard(state, &own).into_parts()
            }
        };
        gate::audit(cx, format_args!("backup: all keys are read"));
        for commands in dump {
            parts.send(&DumpPart { commands: commands.map_err(unavailable)? })?;
            // A client that always has room would keep the others of this worker from running.
            yield_now();
        }
        Ok(())
    }
}
