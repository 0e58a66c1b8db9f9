//! fiber-rpc's side of the question of [`bench_kit::overload`].

use std::net::SocketAddr;

use bench_kit::overload::{CONNECTIONS, DEADLINE, HOLD, Overload, QUERY};
use fiber_rpc::{Bytes, CallContext, Channel, ChannelConfig, Server, Service, Status};
use fiber_runtime::sync::Semaphore;
use fiber_runtime::{Runtime, hook, spawn, time};

/// The handler, with its pool if it needs one.
struct Work(Option<Semaphore>);

impl Service for Work {
    fn name(&self) -> &str {
        "bench.Work"
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        match &self.0 {
            Some(pool) => {
                let _connection = pool.acquire();
                time::sleep(QUERY);
            }
            None => hook::disabled(|| std::thread::sleep(HOLD)),
        }
        Ok(payload)
    }
}

/// Serves on one runtime, and calls from the other.
pub(crate) fn answer(serving: &Runtime, calling: &Runtime, load: Overload) -> std::io::Result<()> {
    let builder = Server::builder().service(Work(load.uses_pool.then(|| Semaphore::new(CONNECTIONS))));
    let server =
        serving.block_on(|| builder.bind(SocketAddr::from(([127, 0, 0, 1], 0))).map(Server::spawn))?;
    calling.block_on(|| {
        let channel = Channel::new(server.local_addr(), ChannelConfig::default());
        let began = time::now();
        let start = |due| {
            time::sleep_until(began + due);
            let channel = channel.clone();
            spawn(move || channel.call("bench.Work", "Work", Bytes::new(), time::now() + DEADLINE).is_ok())
        };
        let calls: Vec<_> = load.schedule().map(start).collect();
        load.report(&Vec::from_iter(calls.into_iter().map(|call| call.join().unwrap_or(false))));
    });
    Ok(())
}
