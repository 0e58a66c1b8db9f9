//! A server, channels and a pool on simulated hosts, with a bad network between them.

use std::process::Command;

use crate::support::{simulation, *};
use bytes::Bytes;
use fiber_rpc::tls::Plaintext;
use fiber_rpc::{Channel, ChannelConfig, Pool, PoolConfig, Protocol, Server, Target};
use fiber_runtime::sim::{Explorer, Host, network};
use fiber_runtime::{random, time};
use moon_testkit::effort::few_or_all;

/// With this variable, the test of determinism only prints its traces.
const PRINT_TRACES: &str = "FIBER_RPC_PRINT_TRACES";

fn seeds() -> u64 {
    few_or_all(2, 8)
}

fn start_server(host: &Host) {
    host.spawn(|| {
        let builder = Server::builder().service(Any::default()).plaintext(Plaintext::Anywhere);
        let _server = builder.bind("0.0.0.0:70".parse().unwrap()).unwrap().spawn();
        time::sleep(std::time::Duration::MAX);
    })
    .detach();
}

/// Calls until 40 calls have succeeded. Returns how many have failed.
fn call_server(protocol: Protocol) -> usize {
    let target: Target = "server:70".parse().unwrap();
    let pool = Pool::new(PoolConfig { channel: speaking(protocol), ..PoolConfig::default() });
    let own = Channel::to(target.clone(), ChannelConfig { protocol, ..quick() });
    let deadline = time::now() + millis(600_000);
    let mut failures = 0;
    for call in 0..40 {
        // Large payloads are padded and sent in parts.
        let payload = Bytes::from(pattern(random() as usize % if call % 3 == 0 { 400_000 } else { 100 }));
        let reply = loop {
            assert!(time::now() < deadline, "call {call} never succeeds");
            time::sleep(millis(random() % 100));
            let channel = if call % 2 == 0 { own.clone() } else { pool.channel_to(&target) };
            match channel.call(ANY, "echo", payload.clone(), time::now() + millis(500)) {
                Ok(reply) => break reply,
                Err(_) => failures += 1,
            }
        };
        assert!(reply == payload, "call {call} has a wrong reply");
    }
    failures
}

fn calls_under_faults(protocol: Protocol) -> usize {
    network::set_latency(millis(0)..=millis(random() % 4));
    network::set_buffer_bytes(20_000 + random() as usize % 100_000);
    let server = Host::new("server");
    let client = Host::new("client");
    server.set_drift(random() as i32 % 10_000);
    start_server(&server);
    let callers = [(); 3].map(|()| client.spawn(move || call_server(protocol)));
    let doomed = Host::new("doomed");
    for _ in 0..10 {
        doomed.spawn(move || call_server(protocol)).detach();
        time::sleep(millis(random() % 400));
        let fault = random() % 6;
        match fault {
            0 => server.crash(),
            1 => server.kill(),
            2 => server.freeze(),
            3 => network::cut(&client, &server),
            4 => network::cut(&server, &client),
            _ => network::reset(&client, &server),
        }
        time::sleep(millis(random() % 800));
        doomed.crash();
        network::heal_all();
        server.thaw();
        if fault <= 1 {
            start_server(&server);
        }
    }
    callers.into_iter().map(|caller| caller.join().unwrap()).sum()
}

fn trace(seed: u64) -> u64 {
    let sim = simulation(seed).hooks(false);
    sim.run(|| calls_under_faults(PROTOCOLS[seed as usize % 2]));
    sim.trace_hash()
}

#[test]
fn calls_succeed_again_after_every_fault() {
    for protocol in PROTOCOLS {
        // SAFETY: no fiber waits while it uses a thread-local.
        let explorer = unsafe { Explorer::with_seeds(0..seeds()) };
        explorer.check(|| assert!(calls_under_faults(protocol) > 0, "no fault has hit a call"));
    }
}

#[test]
fn slow_link_carries_more_than_fits_between_pings() {
    // One frame, a message in parts, and many messages without an answer.
    let native = [(1, 1 << 20), (1, 2 << 20), (2000, 500)].map(|load| (Protocol::Native, load));
    for (protocol, (count, bytes)) in native.into_iter().chain([(Protocol::Grpc, (1, 1 << 20))]) {
        simulation(1).hooks(false).run(move || {
            network::set_latency(millis(20)..=millis(20));
            network::set_buffer_bytes(4096);
            start_server(&Host::new("server"));
            let client = Host::new("client").spawn(move || {
                time::sleep(millis(1));
                let channel = Channel::to(
                    "server:70".parse::<Target>().unwrap(),
                    ChannelConfig { protocol, ..ChannelConfig::lan() },
                );
                let began = time::now();
                let call = |payload: Vec<u8>| {
                    channel.call(ANY, "echo", Bytes::from(payload), began + millis(200_000))
                };
                call(Vec::new()).unwrap();
                for _ in 1..count {
                    channel.send(ANY, "inline_note", Bytes::from(pattern(bytes))).unwrap();
                }
                assert_eq!(call(pattern(bytes)).unwrap().len(), bytes);
                assert!(time::now() - began > millis(8000), "three pings would have failed");
                assert_eq!(channel.stats().connects, 1);
            });
            client.join().unwrap();
        });
    }
}

#[test]
fn progress_is_reported_while_messages_queue_on_a_narrow_link_and_not_for_each_cut_message() {
    for is_narrow in [false, true] {
        simulation(1).hooks(false).run(move || {
            network::set_splits(true);
            let (server, client) = (Host::new("server"), Host::new("client"));
            start_server(&server);
            if is_narrow {
                network::limit_rate(&client, &server, 5000);
            }
            let client = client.spawn(move || {
                time::sleep(millis(1));
                let channel = Channel::to("server:70".parse::<Target>().unwrap(), ChannelConfig::lan());
                channel.call(ANY, "echo", Bytes::new(), time::now() + millis(1000)).unwrap();
                for _ in 0..100 {
                    channel.send(ANY, "inline_note", Bytes::from(pattern(2000))).unwrap();
                    time::sleep(millis(100));
                }
                (channel.progress_reports(), channel.reported_bytes())
            });
            let (reports, bytes) = client.join().unwrap();
            assert!(if is_narrow { (25_000..=50_000).contains(&bytes) } else { bytes == 0 }, "{bytes} bytes");
            assert!(if is_narrow { reports >= 10 } else { reports == 0 }, "{reports} in 10 s");
        });
    }
}

#[test]
fn seed_has_one_trace_in_every_thread_and_process() {
    if std::env::var_os(PRINT_TRACES).is_some() {
        return println!("{:?}", (0..seeds()).map(trace).collect::<Vec<_>>());
    }
    let threads: Vec<_> = (0..seeds()).map(|seed| std::thread::spawn(move || trace(seed))).collect();
    let traces: Vec<u64> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["seed_has_one_trace_in_every_thread_and_process", "--nocapture"])
        .env(PRINT_TRACES, "1")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&child.stdout);
    assert!(printed.contains(&format!("{traces:?}")), "{traces:?} is not in {printed}");
}
