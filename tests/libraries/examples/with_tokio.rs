//! A tokio program that adopts one part of Moon, in both directions:
//!
//! ```text
//!   tokio task ── .await ──► fiber with blocking code
//!   tokio task ── .await ──► RPC call ──► handler on a fiber ── block_on ──► tokio task
//! ```
//!
//! `cargo run -p moon-library-tests --features libraries --example with_tokio`

use std::error::Error;
use std::time::Duration;

use fiber_rpc::{
    Bytes, CallContext, CallOptions, Caller, Channel, ChannelConfig, Request, Server, Service, Status,
};

/// A blocking handler whose work is async code.
struct Shout(tokio::runtime::Handle);

impl Service for Shout {
    fn name(&self) -> &str {
        "example.Shout"
    }

    fn call(&self, _: &CallContext, _: &str, text: Bytes) -> Result<Bytes, Status> {
        let task = self.0.spawn(async move {
            tokio::time::sleep(Duration::from_millis(10)).await;
            text.to_ascii_uppercase()
        });
        // This parks the fiber, not its worker.
        self.0.block_on(task).map(Bytes::from).map_err(|error| Status::application(error.to_string()))
    }
}

async fn shout(fibers: &fiber_runtime::Handle, text: &'static str) -> Result<Bytes, Box<dyn Error>> {
    let service = Shout(tokio::runtime::Handle::current());
    let serve = || Server::builder().service(service).bind(([127, 0, 0, 1], 0).into()).map(Server::spawn);
    let server = fibers.spawn(serve).await.map_err(|error| error.to_string())??;

    let channel = Channel::new_on(fibers.clone(), server.local_addr(), ChannelConfig::default());
    let options = CallOptions::within(Duration::from_secs(30));
    Ok(channel.call_async(Request::new("example.Shout", "Shout", text, options)).await?.payload)
}

fn run(text: &'static str) -> Result<Bytes, Box<dyn Error>> {
    // SAFETY: no fiber waits while it uses a thread-local, except those of tokio, of which each
    // fiber has its own.
    let fibers = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }?;
    let tasks = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build()?;
    tasks.block_on(shout(&fibers.handle(), text))
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("{}", String::from_utf8_lossy(&run("hello")?));
    Ok(())
}

#[test]
fn a_task_calls_a_handler_that_waits_for_a_task() {
    assert_eq!(run("hello").unwrap(), "HELLO");
}
