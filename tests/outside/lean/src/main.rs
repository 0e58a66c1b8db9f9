//! `lean DIRECTORY ADDRESS`: a replicated service without TLS, zstd, hooks, simulators and protobuf
//! compiler. It calls its own node, and the server at `ADDRESS`, which has all features.

use std::collections::BTreeMap;
use std::error::Error;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use fiber_rpc::{
    Bytes, CallContext, CallOptions, Caller, Channel, ChannelConfig, Compression, Request, Server, Service,
    Status,
};
use fiber_runtime::Runtime;
use raft_core::core::{EntryId, NodeId};
use raft_core::replica::{FrozenState, Replica, ReplicaConfig, RpcTransport, StateMachine};
use raft_core::wal::RealDisk;

/// The result of a command is the command.
struct Echo;

impl StateMachine for Echo {
    type Output = Bytes;

    fn apply(&mut self, _: EntryId, command: Bytes) -> Bytes {
        command
    }

    fn freeze(&mut self) -> Box<dyn FrozenState> {
        Box::new(|_: &mut dyn Write| Ok(()))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

struct Proposer(Replica<Echo>);

impl Service for Proposer {
    fn name(&self) -> &str {
        "check.Echo"
    }

    fn call(&self, cx: &CallContext, _: &str, command: Bytes) -> Result<Bytes, Status> {
        Ok(self.0.propose(vec![command], cx.deadline().expect("the caller sets one"))?.remove(0))
    }
}

fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, dir, other] = &arguments[..] else { return Err("expected a directory and an address".into()) };
    // SAFETY: no fiber waits while it uses a thread-local.
    unsafe { Runtime::builder().workers(1).start() }?.block_on(|| {
        let config = ReplicaConfig::new(NodeId(0), vec![NodeId(0)], dir);
        let transport = RpcTransport::new(1, &BTreeMap::new(), &ChannelConfig::lan());
        let replica = Replica::start(config, Echo, Arc::new(RealDisk), Arc::new(transport))?;
        let server = Server::builder().service(Proposer(replica.with_forwarding()));
        let server = server.bind(([127, 0, 0, 1], 0).into())?.spawn();

        let command = Bytes::from(vec![7; 100_000]);
        for target in [&format!("localhost:{}", server.local_addr().port()), other] {
            let channel = Channel::to(target.parse()?, ChannelConfig::default());
            for compression in Compression::ALL {
                let options = CallOptions::within(Duration::from_secs(30)).compression(compression);
                let reply = channel.unary(Request::new("check.Echo", "Echo", command.clone(), options))?;
                assert!(reply.payload == command, "{target} with {compression:?}");
            }
        }
        Ok(())
    })
}
