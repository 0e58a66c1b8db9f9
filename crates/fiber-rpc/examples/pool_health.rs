//! Shows payloads of every size, a pool of connections, and the three states of a channel.
//!
//! The first two parts use real sockets. The third runs in a simulation, so that it can stop the
//! server and does not have to wait for the pings.

use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use fiber_rpc::tls::Plaintext;
use fiber_rpc::{Bytes, CallContext, Channel, ChannelConfig, Pool, PoolConfig, Server, Service, Status};
use fiber_runtime::sim::{Host, Sim};
use fiber_runtime::{Runtime, time};

type Failure = Box<dyn Error + Send + Sync>;

const TIMEOUT: Duration = Duration::from_secs(60);
const CALLS: usize = 1000;

struct Echo;

impl Service for Echo {
    fn name(&self) -> &str {
        "demo.Echo"
    }

    fn call(&self, _: &CallContext, _method: &str, payload: Bytes) -> Result<Bytes, Status> {
        Ok(payload)
    }
}

fn main() -> Result<(), Failure> {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().hog_limit(Duration::ZERO).start() }?;
    let calls = runtime.block_on(|| call_through_a_pool(&[100, 10_000_000, 100_000_000]))?;
    // SAFETY: as above.
    let states = unsafe { Sim::with_seed(1) }.run(watch_a_channel)?;
    for line in calls.iter().chain(&states) {
        println!("{line}");
    }
    Ok(())
}

/// Makes one call for each of `sizes`, and then many small calls. Returns the lines to print.
pub(crate) fn call_through_a_pool(sizes: &[usize]) -> Result<Vec<String>, Failure> {
    let server = Server::builder().service(Echo).bind("127.0.0.1:0".parse()?)?.spawn();
    let pool = Pool::new(PoolConfig::default());
    let echo = |payload: Bytes| -> Result<(), Failure> {
        let deadline = time::now() + TIMEOUT;
        // The lease returns to the pool when it is dropped.
        let lease = pool.checkout(server.local_addr(), deadline)?;
        let reply = lease.call("demo.Echo", "Echo", payload.clone(), deadline)?;
        if reply == payload { Ok(()) } else { Err("the reply differs from the request".into()) }
    };
    let mut lines = Vec::new();
    for &size in sizes {
        echo(Bytes::from(b"0123456789".repeat(size.div_ceil(10))).slice(..size))?;
        lines.push(format!("{size} bytes came back unchanged"));
    }
    for _ in 0..CALLS {
        echo("hello".into())?;
    }
    lines.push(format!("connections for {CALLS} calls: {}", pool.stats().created));
    Ok(lines)
}

/// Stops a simulated server for half a minute. Returns the lines to print.
pub(crate) fn watch_a_channel() -> Result<Vec<String>, Failure> {
    let host = Host::new("server");
    let address = SocketAddr::new(host.ip(), 7000);
    let builder = Server::builder().service(Echo).plaintext(Plaintext::Anywhere);
    let _server =
        host.spawn(move || builder.bind(address).map(Server::spawn)).join().expect("bind does not panic")?;

    let channel = Channel::new(address, ChannelConfig::default());
    let mut changes = channel.state_changes();
    let began = time::now();
    let mut lines = Vec::new();
    let line = |text: &str| format!("{:2} s  {text}", (time::now() - began).as_secs());
    let mut watch = |event: &str, seconds: u64| {
        lines.push(line(event));
        let deadline = time::now() + Duration::from_secs(seconds);
        while let Some(change) = changes.next(Some(deadline)) {
            let cause = change.cause.map(|cause| format!(": {cause}")).unwrap_or_default();
            lines.push(line(&format!("  {} -> {}{cause}", change.from, change.to)));
        }
    };
    channel.connect();
    watch("the channel connects", 1);
    host.freeze();
    watch("the server stops, as by SIGSTOP", 30);
    host.thaw();
    watch("the server continues", 5);
    Ok(lines)
}
