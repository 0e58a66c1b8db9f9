//! Calls, streams, channels, pools and servers over real or simulated sockets.
// Helpers of tests unwrap as tests do.
#![allow(clippy::unwrap_used)]

#[path = "../certificates/mod.rs"]
mod certificates;
#[path = "../support/mod.rs"]
mod support;

mod balance;
mod budgets;
mod busy_handlers;
mod call_async;
mod calls;
mod channel;
mod collisions;
mod defects;
mod examples;
mod futures;
mod fuzz_corpus;
mod generated;
mod go_away;
mod gone_callers;
mod grpc;
mod grpc_peers;
mod interceptors;
mod login;
mod metrics;
mod observed_streams;
mod overload;
mod peer_loss;
mod pool;
mod reflection;
mod server_fairness;
mod server_limits;
mod server_workers;
mod shutdown;
mod simulated;
mod slow_lookups;
mod slow_peers;
mod spans;
mod stacks;
mod streams;
mod targets;
mod tls;
mod tls_expiry;
mod tls_trial;
mod whole_service;
mod wire;
