//! Uses all four packages: a generated client calls a generated server, with a type of Raft.
//! Arguments are a command, which is run with the address of the server as its last argument.

use std::process::Command;
use std::time::Duration;

use fiber_rpc::{Bytes, CallContext, Channel, ChannelConfig, Server, Service, Status};
use fiber_runtime::{Runtime, time};
use raft_core::core::HardState;

mod check {
    fiber_rpc::include_proto!("check");
}

use check::{Check, CheckClient, CheckServer, Number};

struct Doubler;

impl Check for Doubler {
    fn double(&self, _: &CallContext, number: Number) -> Result<Number, Status> {
        Ok(Number { value: 2 * number.value })
    }
}

struct Echo;

impl Service for Echo {
    fn name(&self) -> &str {
        "check.Echo"
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        Ok(payload)
    }
}

fn main() -> std::io::Result<()> {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }?;
    let server = runtime.block_on(|| {
        let server = Server::builder().service(CheckServer::new(Doubler)).service(Echo);
        let server = server.bind(([127, 0, 0, 1], 0).into()).expect("a port is free").spawn();
        let client = CheckClient::new(Channel::new(server.local_addr(), ChannelConfig::default()));
        let state = HardState { term: 21, ..HardState::default() };
        let reply = client.double(&Number { value: state.term }, time::now() + Duration::from_secs(30));
        assert_eq!(reply.expect("the server answers").value, 42);
        server
    });
    if let [_, program, arguments @ ..] = &std::env::args().collect::<Vec<_>>()[..] {
        let output = Command::new(program).args(arguments).arg(server.local_addr().to_string()).output()?;
        assert!(output.status.success(), "{output:?}");
    }
    println!("done");
    Ok(())
}

/// Programs for 0.2.0 may move these into `catch_unwind`.
const _: fn() = || {
    fn is_unwind_safe<T: std::panic::UnwindSafe>() {}
    is_unwind_safe::<CallContext>();
    is_unwind_safe::<raft_core::snapshot::SnapshotReader<raft_core::wal::RealDisk>>();
};
