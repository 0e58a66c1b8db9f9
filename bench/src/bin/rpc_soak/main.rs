//! Are there leaks, hangs or lost calls when a peer is killed, stalled and reset for an hour?
//!
//! One process calls, another serves. At random times, which depend on the seed, the server is
//! killed and restarted, stopped for up to seconds, or a connection is reset in the middle of its
//! messages. At the end memory, descriptors and fibers must be back at their initial values. Each
//! call must have ended once: as ok, failed, not executed or unknown, in agreement with the
//! server's own records, which survive its kills. `--seconds 3600` is the long run.

mod faults;
mod figures;
mod ledger;
mod load;
mod proxy;
mod server;

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::{Parser, Subcommand};
use fiber_rpc::{Bytes, Channel, ChannelConfig};
use fiber_runtime::sync::Mutex;
use fiber_runtime::{Runtime, spawn, time};
use moon_bench::conditions::Conditions;

use crate::faults::Faults;
use crate::figures::{Figures, Series};
use crate::ledger::{Ended, Outcome, compare};
use crate::load::Load;
use crate::proxy::Proxy;
use crate::server::{Process, SERVICE};

type Failure = Box<dyn Error + Send + Sync>;

/// Calls a server for a long time while it is killed, stalled and cut off.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    role: Option<Role>,
    /// Seconds of load; an hour is 3600.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Fibers that call, one call at a time each.
    #[arg(long, default_value_t = 64)]
    callers: u64,
    /// Connections to the server; half of them go through a proxy that can reset them.
    #[arg(long, default_value_t = 6)]
    connections: usize,
    /// Everything random follows from it.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Subcommand)]
enum Role {
    /// The server process; started by the program itself.
    Serve {
        /// Where to listen.
        #[arg(long)]
        listen: SocketAddr,
        /// The file of executed calls.
        #[arg(long)]
        ledger: PathBuf,
    },
}

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments = Arguments::parse();
    if let Some(Role::Serve { listen, ledger }) = arguments.role {
        server::serve(listen, &ledger)?;
        return Ok(ExitCode::SUCCESS);
    }
    let folder = std::env::temp_dir().join(format!("moon-soak-{}", std::process::id()));
    std::fs::create_dir_all(&folder)?;
    println!(
        "{}; {} s, {} callers, {} connections, seed {}",
        Conditions::now(),
        arguments.seconds,
        arguments.callers,
        arguments.connections,
        arguments.seed
    );
    let runtime = moon_bench::runtime::start(Runtime::builder().workers(1).name("client"))?;
    let outcome = runtime.block_on({
        let folder = folder.clone();
        move || soak(&arguments, &folder)
    });
    std::fs::remove_dir_all(&folder)?;
    let wrong = outcome.map_err(|error| error.to_string())?;
    for sentence in &wrong {
        println!("WRONG: {sentence}");
    }
    println!("{}", if wrong.is_empty() { "soak: ok" } else { "soak: FAILED" });
    Ok(if wrong.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs the whole test; returns the errors that it found.
fn soak(arguments: &Arguments, folder: &std::path::Path) -> Result<Vec<String>, Failure> {
    let (executed, ended) = (folder.join("executed"), folder.join("ended"));
    // On 127.0.0.1, any outgoing connection could take the port while the server is down.
    let process = Process::start(SocketAddr::from(([127, 4, 0, 1], 0)), &executed)?;
    let address = process.address;
    let process = Arc::new(Mutex::new(process));
    let before = Figures::of_this_process();

    let proxy = Proxy::start(address)?;
    let channels = (0..arguments.connections.max(2))
        .map(|at| Channel::new(if at % 2 == 0 { address } else { proxy.address }, ChannelConfig::lan()))
        .collect();
    let load = Load::new(channels, Ended::create(&ended)?);
    let calling = spawn({
        let (load, callers, seed) = (Arc::clone(&load), arguments.callers, arguments.seed);
        move || load.run(callers, seed)
    });
    let faults = Faults::start(Arc::clone(&process), Arc::clone(&proxy), arguments.seed);
    let (client, server) = watch(arguments.seconds, address);
    let faults = faults.stop()?;
    load.stop();
    calling.join().map_err(|error| error.to_string())??;

    load.channels.iter().for_each(Channel::close);
    proxy.close();
    let issued = load.issued();
    let mixed_up = load.mixed_up.load(Ordering::Relaxed);
    drop((load, proxy));

    let mut wrong = client.growth("client");
    wrong.extend(server.growth("server"));
    wrong.extend(left_over(&before));
    wrong.extend(server_left_over(address, folder)?);
    let account = compare(&executed, &ended, issued)?;
    if mixed_up > 0 {
        wrong.push(format!("{mixed_up} replies were not those of their calls"));
    }
    if account.wrong_count > 0 {
        wrong.push(format!("{} calls do not add up", account.wrong_count));
    }
    wrong.extend(account.wrong.iter().cloned());
    if account.count(Outcome::Ok) * 2 < issued {
        wrong.push("less than half of the calls succeeded: this was no load".to_owned());
    }

    println!("faults: {} kills, {} stalls, {} resets", faults.kills, faults.stalls, faults.resets);
    println!(
        "calls: {issued} issued = {} ok + {} failed + {} not executed + {} unknown ({} of these were executed)",
        account.count(Outcome::Ok),
        account.count(Outcome::Failed),
        account.count(Outcome::NotExecuted),
        account.count(Outcome::Unknown),
        account.unknown_executed,
    );
    for (who, series) in [("client", &client), ("server", &server)] {
        if let Some((first, last)) = series.quarters() {
            println!(
                "{who}: first quarter {} KiB, {} descriptors, {} fibers; last quarter {} KiB, {} descriptors, {} fibers",
                first.resident_kib,
                first.descriptors,
                first.fibers,
                last.resident_kib,
                last.descriptors,
                last.fibers
            );
        }
    }
    Ok(wrong)
}

/// Samples both processes while the load runs. The first seconds are excluded, because buffers and
/// stacks are still being allocated.
fn watch(seconds: u64, address: SocketAddr) -> (Series, Series) {
    let (mut client, mut server) = (Series::default(), Series::default());
    let end = time::now() + Duration::from_secs(seconds);
    time::sleep(Duration::from_secs(seconds / 10));
    // Each sample uses a new connection: the server may have been killed since the last one.
    while time::now() < end {
        client.push(Figures::of_this_process());
        if let Some(figures) = server_figures(address, Duration::from_millis(500)) {
            server.push(figures);
        }
        time::sleep(Duration::from_millis(200));
    }
    (client, server)
}

fn server_figures(address: SocketAddr, timeout: Duration) -> Option<Figures> {
    let channel = Channel::new(address, ChannelConfig::lan());
    let reply = channel.call(SERVICE, "figures", Bytes::new(), time::now() + timeout);
    channel.close();
    serde_json::from_slice(&reply.ok()?).ok()
}

/// Returns the resources that this process holds in addition to those before the load.
fn left_over(before: &Figures) -> Vec<String> {
    let mut after = Figures::of_this_process();
    for _ in 0..100 {
        if after.descriptors <= before.descriptors && after.fibers <= before.fibers {
            return Vec::new();
        }
        time::sleep(Duration::from_millis(100));
        after = Figures::of_this_process();
    }
    vec![format!("the client holds {after:?} after the load and held {before:?} before it")]
}

/// Returns the resources that the server holds in addition to those of a new one.
fn server_left_over(address: SocketAddr, folder: &std::path::Path) -> Result<Vec<String>, Failure> {
    // The runtime keeps the eventfd of an ended thread for the next one, which may start before it.
    const KEPT_DESCRIPTORS: u64 = 2 * server::HANDLER_THREADS as u64;
    let timeout = Duration::from_secs(5);
    let fresh = Process::start(SocketAddr::from(([127, 0, 0, 1], 0)), &folder.join("fresh"))?;
    let fresh = server_figures(fresh.address, timeout).ok_or("the fresh server does not answer")?;
    let mut last = None;
    // An idle handler thread keeps its descriptors for 10 s.
    for _ in 0..300 {
        last = server_figures(address, timeout);
        if last.is_some_and(|last| {
            last.descriptors <= fresh.descriptors + KEPT_DESCRIPTORS && last.fibers <= fresh.fibers
        }) {
            return Ok(Vec::new());
        }
        time::sleep(Duration::from_millis(100));
    }
    Ok(vec![format!("the server holds {last:?} after the load, a fresh one {fresh:?}")])
}
