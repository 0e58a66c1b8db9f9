//! All keys of a node, sent as commands that make them again.

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::{time, yield_now};

use super::gate;
use super::proto::{self, DumpPart, DumpRequest};
use super::server::{DEFAULT_DEADLINE, KvService};
use crate::keyspace::Dump;

impl proto::KvBackup for KvService {
    fn dump(
        &self,
        cx: &CallContext,
        _request: DumpRequest,
        parts: TypedOutgoing<DumpPart>,
    ) -> Result<(), Status> {
        let state = self.node.current_state(time::now() + DEFAULT_DEADLINE);
        let state = state.map_err(|error| Status::new(Code::Unavailable, error.to_string()))?;
        gate::audit(cx, format_args!("backup: all keys are read"));
        for commands in Dump::new(state) {
            parts.send(&DumpPart { commands: commands.into() })?;
            // A client that always has room would keep the others of this worker from running.
            yield_now();
        }
        Ok(())
    }
}
