//! Uneven traffic: bursts beside faults, and long silences.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::draw::{below, millis, pause, pick};
use crate::machine::Machine;
use crate::run::Run;
use crate::simulate::concurrently;
use crate::trace;

/// The time after which a run only waits for loads, and its clients are silent for most of the
/// time.
const BUSY_TIME: Duration = Duration::from_secs(30);

/// Sends many small batches to the victim of a fault that begins now, and soon after it few large
/// entries to another node. So the log of the victim may be the longer one, and be replaced by a
/// snapshot. The entries are messages that nobody gets.
pub(crate) fn burst(cluster: &Cluster, victim: &Arc<Machine>) {
    tracing::info!("a burst begins");
    let mut clients = Vec::new();
    for _ in 0..2 + below(8) {
        let Some(mut client) = Client::connect(victim) else { break };
        client.send(&"PUBLISH burst x\n".repeat(100));
        clients.push(client);
        pause(0..10);
    }
    pause(500..1500);
    let mut others = cluster.data_members(victim.shard);
    others.retain(|other| other.id != victim.id);
    let Some(mut client) = Client::connect(&pick(&others)) else { return };
    let request = format!("PUBLISH burst {}", "x".repeat(40_000));
    for _ in 0..4 + below(8) {
        client.send(&request);
        if !client.receive(Duration::from_secs(2)).is_ok_and(|reply| reply.error_code().is_none()) {
            break;
        }
    }
}

/// Lets clients of the nodes beside `victim` send writes that need long packets, while `goes_on`.
pub(crate) fn write_long_values(cluster: &Cluster, victim: &Machine, goes_on: impl Fn() -> bool + Sync) {
    let mut others = cluster.data_members(victim.shard);
    others.retain(|other| other.id != victim.id);
    let (clients, bytes) = pick(&[(2, 2000), (6, 20_000)]);
    concurrently(clients, |_| write_at(&pick(&others), bytes, 500..1500, &goes_on));
}

/// Sends messages of `bytes` that nobody gets, each after the reply to the last and a pause.
pub(crate) fn write_at(node: &Arc<Machine>, bytes: usize, pause_ms: Range<u64>, goes_on: impl Fn() -> bool) {
    let request = format!("PUBLISH long {}", "x".repeat(bytes));
    while goes_on() {
        if let Some(mut client) = Client::connect(node) {
            client.send(&request);
            drop(client.receive(Duration::from_secs(5)));
        }
        pause(pause_ms.clone());
    }
}

/// Lets the sessions of all workloads pause now and then, until the run ends.
pub(crate) fn impose_silences(run: &Run) {
    let has_early_silences = below(3) == 0;
    while run.is_on() {
        pause(500..4000);
        if has_early_silences || trace::now() > BUSY_TIME {
            tracing::info!("a silence begins");
            let end = trace::now() + millis(2000..20_000);
            run.set_silent(true);
            while run.is_on() && trace::now() < end {
                time::sleep(Duration::from_millis(250));
            }
            run.set_silent(false);
        }
    }
}
