//! The load on an RPC framework on tokio: each framework implements its own calls ([`Peer`],
//! [`Client`]), and shares everything else.
//!
//! `bench_kit::load` defines the measurement and its end; `rpc_ours` has the same loops on fibers.
#![forbid(unsafe_code)]

use std::error::Error;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bench_kit::load::{Load, Meter, Pacer};
use bench_kit::{Arguments, fail, serve_until_stopped, unknown};
use bytes::Bytes;
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinHandle, yield_now};

/// Any error.
pub type Failure = Box<dyn Error + Send + Sync>;

/// A framework.
pub trait Peer: Copy + Send + Sync + 'static {
    /// The framework's client.
    type Client: Client;

    /// Connects a client that can carry `calls` calls at once.
    fn connect(
        self,
        address: SocketAddr,
        calls: usize,
    ) -> impl Future<Output = Result<Self::Client, Failure>> + Send;

    /// Serves for ever; reports the address as soon as it listens.
    fn serve(
        self,
        listening: impl FnOnce(SocketAddr) + Send,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// One of many users of a connection.
pub trait Client: Clone + Send + 'static {
    /// Calls the echo and waits for its reply.
    fn call(&mut self, payload: Bytes) -> impl Future<Output = Result<Bytes, Failure>> + Send;
}

/// Answers the question of this process. `flavor=current` is tokio's current-thread runtime,
/// `flavor=multi` its multi-thread runtime with `workers` workers.
pub fn answer(peer: impl Peer) {
    let arguments = Arguments::from_env();
    let runtime = runtime(&arguments);
    // The future of `block_on` does not run on a worker, so everything is spawned.
    match arguments.question() {
        "serve" => serve(&runtime, peer),
        "drive" => run(&runtime, drive(peer, Load::new(&arguments))),
        "open" => run(&runtime, open(peer, Load::new(&arguments))),
        "reconnect" => run(&runtime, reconnect(peer, Load::new(&arguments))),
        _ => unknown(&arguments),
    }
    // Connections end with the process, not one by one.
    std::process::exit(0);
}

fn runtime(arguments: &Arguments) -> Runtime {
    let mut builder = match arguments.text("flavor") {
        Some("multi") => Builder::new_multi_thread(),
        Some("current") | None => Builder::new_current_thread(),
        Some(other) => fail(&format!("flavor={other}: neither `current` nor `multi`")),
    };
    builder
        .worker_threads(arguments.number("workers", 1) as usize)
        .enable_all()
        .build()
        .unwrap_or_else(|error| fail(&format!("cannot start a runtime: {error}")))
}

fn run(runtime: &Runtime, body: impl Future<Output = Result<(), Failure>> + Send + 'static) {
    match runtime.block_on(runtime.spawn(body)) {
        Ok(Ok(())) => {}
        Ok(Err(error)) => fail(&format!("failed: {error}")),
        Err(error) => fail(&format!("panicked: {error}")),
    }
}

fn serve(runtime: &Runtime, peer: impl Peer) {
    let listening = |address| {
        std::thread::spawn(move || {
            serve_until_stopped(address);
            std::process::exit(0);
        });
    };
    run(runtime, peer.serve(listening));
}

/// Connections, each of which has carried a call.
async fn connect<P: Peer>(peer: P, load: &Load, payload: &Bytes) -> Result<Vec<P::Client>, Failure> {
    let mut clients = Vec::with_capacity(load.connections);
    let calls = load.callers.div_ceil(load.connections);
    for _ in 0..load.connections {
        let mut client = peer.connect(load.address, calls).await?;
        // The first error message is more useful than a count of failures.
        if client.call(payload.clone()).await? != *payload {
            return Err("the first reply is not what was sent".into());
        }
        clients.push(client);
    }
    Ok(clients)
}

/// A closed loop.
async fn drive<P: Peer>(peer: P, load: Load) -> Result<(), Failure> {
    let payload = Bytes::from(load.bytes());
    let clients = connect(peer, &load, &payload).await?;
    let large = Bytes::from(load.large_bytes());
    let meter = Arc::new(Meter::start(&load));
    if !large.is_empty() {
        let (mut client, meter) = (clients[0].clone(), Arc::clone(&meter));
        tokio::spawn(async move {
            while meter.may_call(Instant::now()) {
                let whole = client.call(large.clone()).await.is_ok_and(|reply| Load::is_echo(&large, &reply));
                meter.note(whole);
            }
        });
    }
    let callers: Vec<_> = (0..load.callers)
        .map(|caller| {
            let mut client = clients[caller % clients.len()].clone();
            let (payload, meter) = (payload.clone(), Arc::clone(&meter));
            tokio::spawn(async move {
                let mut began = Instant::now();
                while meter.may_call(began) {
                    let whole =
                        client.call(payload.clone()).await.is_ok_and(|reply| Load::is_echo(&payload, &reply));
                    let ended = Instant::now();
                    meter.record(began, ended, whole);
                    began = ended;
                }
            })
        })
        .collect();
    join(callers).await?;
    meter.report();
    Ok(())
}

/// An open loop.
async fn open<P: Peer>(peer: P, load: Load) -> Result<(), Failure> {
    let payload = Bytes::from(load.bytes());
    let clients = connect(peer, &load, &payload).await?;
    let meter = Arc::new(Meter::start(&load));
    let mut pacer = Pacer::new(&load, &meter);
    loop {
        let now = Instant::now();
        if pacer.is_over(now) {
            break;
        }
        while let Some((due, number)) = pacer.due(now) {
            if !meter.admit() {
                continue;
            }
            let mut client = clients[number % clients.len()].clone();
            let (payload, meter) = (payload.clone(), Arc::clone(&meter));
            tokio::spawn(async move {
                let whole =
                    client.call(payload.clone()).await.is_ok_and(|reply| Load::is_echo(&payload, &reply));
                meter.record_due(due, Instant::now(), whole);
            });
        }
        // Not a sleep: tokio's timers have a resolution of a millisecond, and this yield lets it
        // handle replies between two checks.
        yield_now().await;
    }
    while !meter.is_idle() {
        yield_now().await;
    }
    meter.report();
    Ok(())
}

/// Opens a connection for every call.
async fn reconnect<P: Peer>(peer: P, load: Load) -> Result<(), Failure> {
    let payload = Bytes::from(load.bytes());
    let meter = Arc::new(Meter::start(&load));
    let callers: Vec<_> = (0..load.callers)
        .map(|_| {
            let (payload, meter, address) = (payload.clone(), Arc::clone(&meter), load.address);
            tokio::spawn(async move {
                let mut began = Instant::now();
                while meter.may_call(began) {
                    let reply = async { peer.connect(address, 1).await?.call(payload.clone()).await };
                    let whole = reply.await.is_ok_and(|reply| Load::is_echo(&payload, &reply));
                    let ended = Instant::now();
                    meter.record(began, ended, whole);
                    began = ended;
                }
            })
        })
        .collect();
    join(callers).await?;
    meter.report();
    Ok(())
}

async fn join(callers: Vec<JoinHandle<()>>) -> Result<(), Failure> {
    for caller in callers {
        caller.await?;
    }
    Ok(())
}
