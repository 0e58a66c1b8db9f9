//! `kv_bench` for etcd: the same closed loop of puts or gets, over gRPC, and with `rate=` the same
//! open one.
//!
//! ```text
//!   peer-etcd put address=127.0.0.1:2379 clients=100 connections=50 seconds=3 value_bytes=256 keys=1000
//! ```
//!
//! Gets are linearizable, which is the default of etcd. One thread, as `kv_bench` has.
#![forbid(unsafe_code)]

use std::time::{Duration, Instant};

use bench_kit::splitmix::SplitMix64;
use bench_kit::{Arguments, fail, report, report_waits, unknown};
use bytes::Bytes;
use tonic::transport::{Channel, Endpoint};

use service::k_v_client::KVClient;

mod service {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.KV.rs"));
}

/// `PutRequest`, as far as it is used.
#[derive(Clone, PartialEq, prost::Message)]
struct Put {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// `RangeRequest` for one key.
#[derive(Clone, PartialEq, prost::Message)]
struct Range {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

/// The answers; their fields are skipped.
#[derive(Clone, PartialEq, prost::Message)]
struct Answer {}

const WARM_UP: Duration = Duration::from_secs(1);

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.unwrap_or_else(|error| fail(&error.to_string())).block_on(drive(Arguments::from_env()));
}

async fn drive(arguments: Arguments) {
    let is_put = match arguments.question() {
        "put" => true,
        "get" => false,
        _ => unknown(&arguments),
    };
    let address = arguments.text("address").unwrap_or("127.0.0.1:2379");
    let (clients, connections) = (arguments.number("clients", 100), arguments.number("connections", 50));
    let keys = arguments.number("keys", 1000).max(1);
    let value = Bytes::from(vec![b'x'; arguments.number("value_bytes", 256) as usize]);
    let seconds = arguments.number("seconds", 3);
    // Requests a second that are due at fixed times; 0 for a closed loop.
    let rate = arguments.number("rate", 0);

    let mut channels = Vec::new();
    for _ in 0..connections.clamp(1, clients.max(1)) {
        channels.push(connect(address).await);
    }
    if !is_put {
        for index in 0..keys {
            put(&mut channels[0].clone(), index, &value).await;
        }
    }
    let start = Instant::now();
    let from = start + WARM_UP;
    let until = from + Duration::from_secs(seconds);
    let tasks: Vec<_> = (0..clients)
        .map(|client| {
            let mut kv = channels[client as usize % channels.len()].clone();
            let value = value.clone();
            tokio::spawn(async move {
                let mut waits = Vec::new();
                let mut random = SplitMix64::new(client);
                for round in 0.. {
                    let index = random.below(keys);
                    let mut began = Instant::now();
                    if rate > 0 {
                        // The clients take turns, and a wait begins when its request is due.
                        let turns = (round * clients + client) as f64;
                        began = start + Duration::from_secs_f64(turns / rate as f64);
                        tokio::time::sleep_until(began.min(until).into()).await;
                    }
                    if began >= until || Instant::now() >= until {
                        break;
                    }
                    if is_put {
                        put(&mut kv, index, &value).await;
                    } else if let Err(error) = kv.range(Range { key: key(index) }).await {
                        fail(&error.to_string());
                    }
                    let now = Instant::now();
                    if now >= from && now < until {
                        waits.push(now - began);
                    }
                }
                waits
            })
        })
        .collect();
    let mut waits = Vec::new();
    for task in tasks {
        waits.extend(task.await.unwrap_or_else(|error| fail(&error.to_string())));
    }
    report("throughput", waits.len() as f64 / seconds as f64, "ops/s");
    report_waits(waits);
}

async fn connect(address: &str) -> KVClient<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .unwrap_or_else(|error| fail(&error.to_string()))
        .tcp_nodelay(true);
    KVClient::new(endpoint.connect().await.unwrap_or_else(|error| fail(&format!("{address}: {error}"))))
}

fn key(index: u64) -> Bytes {
    Bytes::from(format!("key:{index:012}"))
}

async fn put(kv: &mut KVClient<Channel>, index: u64, value: &Bytes) {
    if let Err(error) = kv.put(Put { key: key(index), value: value.clone() }).await {
        fail(&error.to_string());
    }
}
