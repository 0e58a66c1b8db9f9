//! fiber-rpc's program for `rpc_bench`: the server, and the client with the requested load.
//!
//! The programs of the other contestants are `bench/peers/tonic` and `bench/peers/tarpc`, with the
//! loops of `bench/peers/load`, which equal those here except for `await`. `bench_kit::load`
//! defines the measurement and its end.

mod loads;
mod overload;

use std::net::SocketAddr;

use bench_kit::load::Load;
use bench_kit::overload::Overload;
use bench_kit::{Arguments, fail, serve_until_stopped, unknown};
use fiber_rpc::frame::FrameLimits;
use fiber_rpc::stream::Windows;
use fiber_rpc::{
    Bytes, CallContext, Channel, ChannelConfig, Compression, Dispatch, Server, ServerLimits, Service, Status,
};
use fiber_runtime::Runtime;

const SERVICE: &str = "bench.Echo";

/// The largest payload of a question; the default limit is lower.
const MAX_PAYLOAD: usize = 1 << 30;

/// Returns its payload, on the fiber that reads the connection or, with `Fiber`, in one of its own.
struct Echo(Dispatch);

impl Service for Echo {
    fn name(&self) -> &str {
        SERVICE
    }

    fn dispatch(&self, _: &str) -> Dispatch {
        self.0
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        Ok(payload)
    }
}

/// The echo as tonic's server has it: it decodes and encodes a message, beside the connection.
struct MessageEcho;

#[derive(Clone, PartialEq, prost::Message)]
struct Payload {
    #[prost(bytes = "bytes", tag = "1")]
    data: Bytes,
}

impl Service for MessageEcho {
    fn name(&self) -> &str {
        SERVICE
    }

    fn call(&self, _: &CallContext, _: &str, payload: Bytes) -> Result<Bytes, Status> {
        fiber_rpc::typed::serve(payload, Ok::<Payload, Status>)
    }
}

fn main() {
    let arguments = Arguments::from_env();
    if arguments.question() == "open" {
        be_punctual();
    }
    let workers = arguments.number("workers", 1) as usize;
    let runtime = match moon_bench::runtime::start(Runtime::builder().workers(workers).name("bench")) {
        Ok(runtime) => runtime,
        Err(error) => fail(&format!("cannot start a runtime with {workers} workers: {error}")),
    };
    let load: fn(&Asked) -> Result<(), loads::Failure> = match arguments.question() {
        "serve" => return serve(&runtime, &arguments),
        "overload" => return overload(&runtime, &arguments),
        "drive" => loads::drive,
        "open" => loads::open,
        "reconnect" => loads::reconnect,
        "pool" => loads::pool,
        _ => unknown(&arguments),
    };
    let asked = Asked { load: Load::new(&arguments), compression: compression(&arguments) };
    if let Err(error) = runtime.block_on(move || load(&asked)) {
        fail(&format!("failed: {error}"));
    }
    // Connections end with the process, not one by one.
    std::process::exit(0);
}

/// Makes threads that start from here on wake up on time, instead of up to 50 us later to save
/// energy.
fn be_punctual() {
    // If the kernel does not support it, the waits show that.
    let _ = std::fs::write("/proc/self/timerslack_ns", "1");
}

/// Serves until the standard input closes, and then prints how many connections there were.
fn serve(runtime: &Runtime, arguments: &Arguments) {
    let dispatch = match arguments.text("dispatch") {
        Some("inline") | None => Dispatch::Inline,
        Some("local") => Dispatch::Local,
        Some("fiber") => Dispatch::Fiber,
        Some(other) => fail(&format!("dispatch={other}: neither `inline` nor `local` nor `fiber`")),
    };
    let limits = ServerLimits {
        max_connections: 20_000,
        frame: FrameLimits { max_payload: MAX_PAYLOAD, ..FrameLimits::default() },
        ..ServerLimits::default()
    };
    let builder = match arguments.text("like") {
        None => Server::builder().service(Echo(dispatch)).limits(limits),
        Some("tonic") => {
            let windows = Windows { stream: 8 << 20, connection: 64 << 20 };
            Server::builder().service(MessageEcho).limits(ServerLimits { windows, ..limits })
        }
        Some(other) => fail(&format!("like={other}: not `tonic`")),
    };
    let server =
        runtime.block_on(move || builder.bind(SocketAddr::from(([127, 0, 0, 1], 0))).map(Server::spawn));
    match server {
        Ok(server) => {
            serve_until_stopped(server.local_addr());
            bench_kit::report("accepted", server.stats().accepted as f64, "connections");
        }
        Err(error) => fail(&format!("cannot listen: {error}")),
    }
    std::process::exit(0);
}

/// Drives a server on `runtime` from a second runtime.
fn overload(runtime: &Runtime, arguments: &Arguments) {
    let calling = moon_bench::runtime::start(Runtime::builder().workers(1).name("client"));
    if let Err(error) = calling.and_then(|it| overload::answer(runtime, &it, Overload::new(arguments))) {
        fail(&format!("failed: {error}"));
    }
    std::process::exit(0);
}

/// The parameters of all contestants, and those of this program only.
struct Asked {
    load: Load,
    compression: Compression,
}

impl Asked {
    /// Makes a channel with a connection of its own, and default settings except for the largest
    /// payload.
    fn channel(&self) -> Channel {
        channel(self.load.address, self.compression)
    }
}

fn channel(address: SocketAddr, compression: Compression) -> Channel {
    let frame = FrameLimits { max_payload: MAX_PAYLOAD, ..FrameLimits::default() };
    Channel::new(address, ChannelConfig { frame, compression, ..ChannelConfig::default() })
}

fn compression(arguments: &Arguments) -> Compression {
    match arguments.text("compression") {
        Some("none") | None => Compression::None,
        Some("lz4") => Compression::Lz4,
        Some("zstd") if cfg!(feature = "zstd") => Compression::Zstd,
        Some("zstd") => fail("compression=zstd needs a build with `--features moon-bench/zstd`"),
        Some(other) => fail(&format!("compression={other}: neither `none` nor `lz4` nor `zstd`")),
    }
}
