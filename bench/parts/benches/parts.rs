//! Benchmarks of the parts of Moon within one process: `cargo bench -p bench-parts [FILTER]`.
//!
//! `fiber_bench`, `rpc_bench` and `compare` measure whole programs beside others. These benchmarks
//! show the effect of a change to one part: criterion compares each run with the one before.

use std::hint::black_box;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use fiber_rpc::frame::{self, FrameLimits, HeaderRef, Kind};
use fiber_runtime::sync::channel;
use fiber_runtime::{Runtime, spawn, yield_now};
use kv_listeners::resp::decode::{Decoder, Limits, RequestBatch};
use kv_listeners::resp::encode::Output;
use kv_protocol::command::Write;
use kv_store::machine::KvMachine;
use raft_core::core::{Entry, EntryId, EntryKind, NodeId};

use raft_core::sim::SimDisk;
use raft_core::wal::{self, Wal, WalConfig};

/// Bytes of a value.
const VALUE: usize = 256;

/// Keys of the store that is read and written.
const KEYS: u64 = 100_000;

/// Runs `work` on a fiber of a runtime with one worker, and returns the time that it measures.
fn on_a_fiber(work: impl FnOnce() -> Duration + Send + 'static) -> Duration {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }.expect("a runtime with one worker starts");
    runtime.block_on(work)
}

fn fibers(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("fibers");
    group.bench_function("switch", |bencher| {
        bencher.iter_custom(|count| {
            on_a_fiber(move || {
                let other = spawn(move || (0..count).for_each(|_| yield_now()));
                let start = Instant::now();
                (0..count).for_each(|_| yield_now());
                let took = start.elapsed();
                other.join().expect("it only yields");
                took / 2
            })
        });
    });
    group.bench_function("spawn_and_join", |bencher| {
        bencher.iter_custom(|count| {
            on_a_fiber(move || {
                let start = Instant::now();
                (0..count).for_each(|_| spawn(|| {}).join().expect("it does nothing"));
                start.elapsed()
            })
        });
    });
    group.bench_function("wake_up", |bencher| {
        bencher.iter_custom(|count| {
            on_a_fiber(move || {
                let (sender, receiver) = channel::bounded(1);
                let other = spawn(move || while receiver.recv().is_ok() {});
                let start = Instant::now();
                for index in 0..count {
                    sender.send(index).expect("the other fiber receives");
                    yield_now();
                }
                let took = start.elapsed();
                drop(sender);
                other.join().expect("it only receives");
                took
            })
        });
    });
    group.bench_function("channel_round_trip", |bencher| {
        bencher.iter_custom(|count| {
            on_a_fiber(move || {
                let (ask, asked) = channel::bounded::<u64>(1);
                let (answer, answered) = channel::bounded(1);
                let other =
                    spawn(move || while asked.recv().is_ok_and(|value| answer.send(value).is_ok()) {});
                let start = Instant::now();
                for index in 0..count {
                    ask.send(index).expect("the other fiber receives");
                    black_box(answered.recv().expect("it answers"));
                }
                let took = start.elapsed();
                drop(ask);
                other.join().expect("it only answers");
                took
            })
        });
    });
}

fn codecs(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("codecs");
    let payload = [b'x'; VALUE];
    let header = HeaderRef { args_size: VALUE as u64, ..HeaderRef::new(Kind::OneWay, 7) };
    let mut wire = BytesMut::new();
    group.bench_function("rpc_frame_encode", |bencher| {
        bencher.iter(|| {
            wire.clear();
            frame::encode(black_box(&header), &payload, &mut wire);
        });
    });
    let frame_bytes = wire.to_vec();
    let mut decoder = frame::Decoder::new(FrameLimits::default());
    group.bench_function("rpc_frame_decode", |bencher| {
        bencher.iter(|| {
            decoder.extend(&frame_bytes);
            black_box(decoder.next_frame().expect("the frame is whole"));
        });
    });

    const REQUESTS: usize = 16;
    let request =
        format!("*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000042\r\n${VALUE}\r\n{}\r\n", "x".repeat(VALUE));
    let pipeline = request.repeat(REQUESTS);
    group.throughput(Throughput::Elements(REQUESTS as u64));
    let mut decoder = Decoder::new(Limits::default());
    let mut batch = RequestBatch::default();
    group.bench_function("resp_decode_16_sets", |bencher| {
        bencher.iter(|| {
            let mut buffer = BytesMut::from(pipeline.as_bytes());
            decoder.decode(&mut buffer, &mut batch).expect("the requests are well formed");
            assert_eq!(batch.len(), REQUESTS);
            batch.clear();
        });
    });
    let value = Bytes::from(vec![b'x'; VALUE]);
    group.bench_function("resp_encode_16_values", |bencher| {
        bencher.iter(|| {
            let mut output = Output::new();
            (0..REQUESTS).for_each(|_| output.value(&value));
            output.send(&mut std::io::sink()).expect("a sink takes everything");
        });
    });
}

/// Appends one record at a time to a log in memory: the cost without the disk.
fn log(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("log");
    let data = Bytes::from(vec![b'x'; VALUE]);
    for records in [1, 100] {
        group.throughput(Throughput::Elements(records));
        group.bench_function(format!("append_{records}"), |bencher| {
            bencher.iter_batched(
                || {
                    let disk = Arc::new(SimDisk::new(1));
                    let (log, _) = Wal::open(disk, "/log", WalConfig::new(NodeId(1), 1)).expect("it is new");
                    let entries = (1..=records).map(|index| Entry {
                        id: EntryId { term: 1, index },
                        kind: EntryKind::Command,
                        data: data.clone(),
                    });
                    (log, [wal::Write { entries: entries.collect(), ..wal::Write::default() }])
                },
                |(mut log, writes)| {
                    log.append(&writes).expect("the log takes entries in order");
                    log
                },
                BatchSize::PerIteration,
            );
        });
    }
}

fn store(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("store");
    let key =
        |index: u64| Bytes::from(format!("key:{:012}", index.wrapping_mul(0x9e37_79b9_7f4a_7c15) % KEYS));
    let value = Bytes::from(vec![b'x'; VALUE]);
    let mut machine = KvMachine::new();
    let write =
        |machine: &mut KvMachine, write: Write| machine.execute(1, |batch| batch.execute_write(write));
    for place in 0..KEYS {
        write(&mut machine, Write::Put { key: key(place), value: value.clone() });
    }
    let mut place = 0;
    let mut next = || {
        place += 1;
        key(place)
    };
    group.bench_function("put", |bencher| {
        bencher.iter(|| write(&mut machine, Write::Put { key: next(), value: value.clone() }));
    });
    group.bench_function("delete_and_put", |bencher| {
        bencher.iter(|| {
            let key = next();
            write(&mut machine, Write::Delete { keys: vec![key.clone()] });
            write(&mut machine, Write::Put { key, value: value.clone() })
        });
    });
    let store = machine.store();
    group.bench_function("get", |bencher| bencher.iter(|| store.view().get(&next())));
    group.bench_function("scan_100", |bencher| bencher.iter(|| store.view().scan(0, 100)));
}

criterion_group!(parts, fibers, codecs, log, store);
criterion_main!(parts);
