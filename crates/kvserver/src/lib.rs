//! A replicated, linearizable key-value store: the state machine on `raft-core`, its client
//! protocols, its programs.
//!
//! The path of a request: a protocol server (`resp`, `http`, or `service` over fiber-rpc) decodes
//! it into [`command::Request`]s, gives the batch to a [`command::Backend`], and encodes the
//! answers in the same order.
#![deny(unsafe_code)]

pub mod command;

pub mod config;

mod value;

mod slots;

mod table;

mod keyspace;

mod redis;

mod acl;

mod machine;

mod legacy;

mod wire;

mod group;

mod shards;

pub mod store {
    //! The state machine, and the views from which any number of fibers read it.

    pub use crate::keyspace::{MAX_SESSION_BYTES, MAX_SESSIONS, Pin, Store, Summary, View};
    pub use crate::machine::{Frozen, KvMachine, SnapshotError};
}

mod script;

mod members;

pub mod node;

pub mod service;

pub mod clerk;

#[doc(hidden)]
pub mod ctl;

mod background;

mod budget;

mod date;

mod durable;

mod front;

mod hash;

mod panics;

mod per_thread;

mod runtime;

mod stop;

mod contain;

mod hazards;

mod password;

mod peers;

mod secret;

mod text;

mod throttle;

mod stream;

mod tunable;

mod rdb;

pub mod resp;

pub mod http;

pub mod logging;

pub mod metrics;

pub mod traces;
