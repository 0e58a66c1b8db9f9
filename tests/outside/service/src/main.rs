//! Uses all four packages: a generated client calls a generated server, with a type of Raft.

use std::time::Duration;

use fiber_rpc::{CallContext, Channel, ChannelConfig, Server, Status};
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

fn main() -> std::io::Result<()> {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }?;
    runtime.block_on(|| {
        let server = Server::builder().service(CheckServer::new(Doubler));
        let server = server.bind(([127, 0, 0, 1], 0).into()).expect("a port is free").spawn();
        let client = CheckClient::new(Channel::new(server.local_addr(), ChannelConfig::default()));
        let state = HardState { term: 21, ..HardState::default() };
        let reply = client.double(&Number { value: state.term }, time::now() + Duration::from_secs(30));
        assert_eq!(reply.expect("the server answers").value, 42);
    });
    println!("done");
    Ok(())
}
