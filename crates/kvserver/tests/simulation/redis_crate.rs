//! The `redis` crate, unmodified, against simulated nodes. It uses `std::net` and `Instant`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fiber_runtime::sim::{Host, Sim, network};
use fiber_runtime::{random, scope};
use moon_testkit::effort::few_or_all;
use moon_testkit::twice::assert_same_in_two_processes;
use redis::{Connection, RedisResult};

use crate::cluster::{Cluster, Layout};
use crate::machine::{Machine, RESP_PORT};
use crate::simulate::simulate_in;
use crate::trace;

const TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

fn connect(machine: &Machine) -> RedisResult<Connection> {
    let client = redis::Client::open(format!("redis://{}:{RESP_PORT}", machine.host.name()))?;
    let connection = client.get_connection_with_timeout(TIMEOUT)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    Ok(connection)
}

/// Increments a counter through one node, until an increment succeeds after the faults. No
/// acknowledged increment may be lost, and none may count twice. Returns the number of errors.
fn count(machine: &Machine, is_healed: &AtomicBool) -> u64 {
    let mut connection = None;
    let mut sent = 0;
    let mut last = 0;
    let mut errors = 0;
    loop {
        thread::sleep(PAUSE);
        let is_last = is_healed.load(Ordering::Relaxed);
        let reply = connection.take().map_or_else(|| connect(machine), Ok).and_then(|mut open| {
            sent += 1;
            let value: u64 = redis::cmd("INCR").arg(machine.id).query(&mut open)?;
            connection = Some(open);
            Ok(value)
        });
        trace::note_received(format!("{reply:?}").as_bytes());
        let Ok(value) = reply else {
            errors += 1;
            continue;
        };
        assert!(last < value && value <= sent, "{value} follows {last}, after {sent} increments");
        last = value;
        if is_last {
            return errors;
        }
    }
}

fn count_through_faults() {
    let cluster = Cluster::start(Layout::default());
    let client = Host::current().unwrap();
    let is_healed = &AtomicBool::new(false);
    let pause = || thread::sleep(2 * TIMEOUT + Duration::from_micros(random() % 1_000_000));
    scope(|scope| {
        let start = |machine: std::sync::Arc<Machine>| scope.spawn(move || count(&machine, is_healed));
        let counters: Vec<_> = cluster.machines().into_iter().map(start).collect();
        pause();
        let leader = cluster.leader(0);
        cluster.isolate(&leader);
        network::cut(&leader.host, &client);
        pause();
        network::heal_all();
        pause();
        let leader = cluster.leader(0);
        leader.crash();
        pause();
        cluster.boot(&leader);
        is_healed.store(true, Ordering::Relaxed);
        let errors: u64 = counters.into_iter().map(|counter| counter.join().unwrap()).sum();
        assert!(errors >= 2, "the clients have noticed {errors} faults");
    });
}

#[test]
fn increments_survive_faults_and_a_seed_gives_one_trace_in_two_processes() {
    let on_client = || Host::new("client").spawn(count_through_faults).join().unwrap();
    let run = |seed| {
        // SAFETY: no fiber waits while it uses a thread-local.
        let sim = unsafe { Sim::with_seed(seed) };
        simulate_in(sim, on_client).hash
    };
    assert_same_in_two_processes(|| (0..few_or_all(2, 20)).map(run).collect::<Vec<_>>());
}
