//! A released API of `kvserver`, written by tests/api/generate.py. Do not edit.
//!
//! Pinned: 308 auto traits, 21 closed enums, 13 constants, 212 fields, 126 literals, 170 paths, 167 signatures, 283 trait impls, 3 traits, 112 variants.
//!
//! Not pinned:
//! - all but the path of kvserver::metrics::Text, which is text::Text
//! - all but the path of kvserver::metrics::text::Text, which is fiber_runtime::exposition::Text
//! - all but the path of kvserver::metrics::text::labels, which is fiber_runtime::exposition::labels
//! - auto traits of the `impl Trait` that <kvserver::resp::decode::Arguments<'a>>::tail returns
//! - auto traits of the `impl Trait` that <kvserver::resp::decode::Batch>::iter returns
//! - blanket impls
//! - literals and exhaustive matches of types that a later release has extended: --grown command::NodeStatus command::Write config::Settings logging::LogError metrics::process::Usage resp::Config service::proto::ExecuteRequest store::Summary
//! - unstable traits: Freeze, StructuralPartialEq, TrivialClone, UnsafeUnpin
//! - values of constants and discriminants
#![allow(warnings)]
fn any<T>() -> T { loop {} }
use bytes::Bytes;
use bytes::BytesMut;
use fiber_rpc::CallContext;
use fiber_rpc::CallError;
use fiber_rpc::CallOptions;
use fiber_rpc::Caller;
use fiber_rpc::Channel;
use fiber_rpc::Dispatch;
use fiber_rpc::PendingMessage;
use fiber_rpc::Service;
use fiber_rpc::Status;
use fiber_rpc::tls::Plaintext;
use kvserver::clerk::BlockingClerk;
use kvserver::clerk::Clerk;
use kvserver::clerk::ClerkConfig;
use kvserver::clerk::ClerkError;
use kvserver::command::codec::Reader;
use kvserver::config::ConfigError;
use kvserver::config::NodeAddresses;
use kvserver::config::Origin;
use kvserver::config::settings::Key;
use kvserver::logging::Format;
use kvserver::logging::LogError;
use kvserver::logging::writer::Line;
use kvserver::metrics::Registry;
use kvserver::metrics::process::Usage;
use kvserver::node::Node;
use kvserver::node::NodeError;
use kvserver::resp::decode::Arguments;
use kvserver::resp::decode::Batch;
use kvserver::resp::decode::Decoder;
use kvserver::resp::encode::Output;
use kvserver::service::KvService;
use kvserver::service::proto::ExecuteRequest;
use kvserver::service::proto::ExecuteResponse;
use kvserver::service::proto::Kv;
use kvserver::service::proto::KvClient;
use kvserver::service::proto::KvServer;
use kvserver::service::proto::StatusRequest;
use kvserver::service::proto::StatusResponse;
use kvserver::store::Frozen;
use kvserver::store::KvMachine;
use kvserver::store::Pin;
use kvserver::store::SnapshotError;
use kvserver::store::Store;
use kvserver::store::Summary;
use kvserver::store::View;
use prost::Message;
use raft_core::core::NodeId;
use raft_core::replica::FrozenState;
use raft_core::replica::ReplicaError;
use raft_core::replica::StateMachine;
use serde::Deserialize;
use serde::Serialize;
use std::boxed::Box;
use std::clone::Clone;
use std::cmp::Eq;
use std::cmp::PartialEq;
use std::convert::From;
use std::convert::Into;
use std::default::Default;
use std::fmt::Debug;
use std::fmt::Display;
use std::hash::Hash;
use std::iter::ExactSizeIterator;
use std::iter::IntoIterator;
use std::marker::Copy;
use std::marker::Send;
use std::marker::Sync;
use std::marker::Unpin;
use std::net::SocketAddr;
use std::ops::Drop;
use std::ops::Fn;
use std::ops::FnOnce;
use std::option::Option;
use std::panic::RefUnwindSafe;
use std::panic::UnwindSafe;
use std::path::Path;
use std::path::PathBuf;
use std::str::FromStr;
use std::string::String;
use std::sync::Arc;
use std::time::Duration;
use std::time::Instant;
use std::vec::Vec;
use tracing_subscriber::fmt::MakeWriter;
use kvserver::clerk as _;
fn _2() { let _: fn(Vec<SocketAddr>, ClerkConfig) -> std::io::Result<BlockingClerk> = <BlockingClerk>::new; }
fn _3<T, Impl1>() where T: Send + 'static, Impl1: FnOnce(&Clerk) -> T + Send + 'static { let _: fn(&BlockingClerk, Impl1) -> T = <BlockingClerk>::run; }
fn _4<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0) -> std::result::Result<Option<Bytes>, ClerkError> = <BlockingClerk>::get; }
fn _5<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::put; }
fn _6<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::append; }
fn _7() { let _: fn(&BlockingClerk, Vec<Bytes>) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::delete; }
fn _8<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Option<Bytes>, Impl1) -> std::result::Result<(bool, Option<Bytes>), ClerkError> = <BlockingClerk>::compare_and_swap; }
fn _9<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, i64) -> std::result::Result<i64, ClerkError> = <BlockingClerk>::increment; }
fn _10<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Option<Bytes>, u32, bool) -> std::result::Result<kvserver::command::read::ScanPage, ClerkError> = <BlockingClerk>::scan; }
fn _11() { let _: fn(&BlockingClerk, SocketAddr) -> std::result::Result<kvserver::command::backend::NodeStatus, ClerkError> = <BlockingClerk>::status; }
trait _12: Debug + Send + Sync + Unpin {} impl _12 for BlockingClerk {}
fn _14() { let _: fn(Vec<SocketAddr>, ClerkConfig) -> std::io::Result<Clerk> = <Clerk>::new; }
fn _15<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0) -> std::result::Result<Option<Bytes>, ClerkError> = <Clerk>::get; }
fn _16<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <Clerk>::put; }
fn _17<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <Clerk>::append; }
fn _18() { let _: fn(&Clerk, Vec<Bytes>) -> std::result::Result<u64, ClerkError> = <Clerk>::delete; }
fn _19<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Option<Bytes>, Impl1) -> std::result::Result<(bool, Option<Bytes>), ClerkError> = <Clerk>::compare_and_swap; }
fn _20<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, i64) -> std::result::Result<i64, ClerkError> = <Clerk>::increment; }
fn _21<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, Option<Bytes>, u32, bool) -> std::result::Result<kvserver::command::read::ScanPage, ClerkError> = <Clerk>::scan; }
fn _22() { let _: fn(&Clerk, kvserver::command::read::Read) -> std::result::Result<kvserver::command::read::ReadOutcome, ClerkError> = <Clerk>::read; }
fn _23() { let _: fn(&Clerk, kvserver::command::write::Write) -> std::result::Result<kvserver::command::write::Outcome, ClerkError> = <Clerk>::write; }
fn _24() { let _: fn(&Clerk, SocketAddr) -> std::result::Result<kvserver::command::backend::NodeStatus, ClerkError> = <Clerk>::status; }
trait _25: Clone + Debug + Send + Sync + Unpin {} impl _25 for Clerk {}
fn _27(mut x: ClerkConfig) { x = ClerkConfig { r#timeout: any(), r#attempt_timeout: any(), r#backoff: any(), r#max_backoff: any(), r#max_idle_sessions: any() }; if let ClerkConfig { r#timeout: x0, r#attempt_timeout: x1, r#backoff: x2, r#max_backoff: x3, r#max_idle_sessions: x4, .. } = &x { let _: *const Duration = x0; let _: *const Duration = x1; let _: *const Duration = x2; let _: *const Duration = x3; let _: *const usize = x4; } }
trait _28: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _28 for ClerkConfig {}
fn _30(mut x: ClerkError) { x = ClerkError::NotAppended { r#reason: any() }; if let ClerkError::NotAppended { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _31(mut x: ClerkError) { x = ClerkError::OutcomeUnknown { r#reason: any() }; if let ClerkError::OutcomeUnknown { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _32(mut x: ClerkError) { x = ClerkError::Rejected(any()); if let ClerkError::Rejected { 0: x0, .. } = &x { let _: *const kvserver::command::write::CommandError = x0; } }
fn _33(mut x: ClerkError) { x = ClerkError::Invalid { r#message: any() }; if let ClerkError::Invalid { r#message: x0, .. } = &x { let _: *const String = x0; } }
fn _34(x: ClerkError) { use ClerkError as E; match x { E::NotAppended { .. } => {} E::OutcomeUnknown { .. } => {} E::Rejected { .. } => {} E::Invalid { .. } => {} } }
trait _35: Clone + Eq + PartialEq + From<kvserver::command::write::CommandError> + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _35 for ClerkError {}
use kvserver::command as _;
use kvserver::command::Backend as _;
fn _38<This: kvserver::command::Backend>() { let _: fn(&This, Vec<kvserver::command::backend::Request>, Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::Backend>::execute; }
fn _39<This: kvserver::command::Backend>() { let _: fn(&This) -> kvserver::command::backend::NodeStatus = <This as kvserver::command::Backend>::status; }
fn _40<This: kvserver::command::Backend>() { let _: fn(&This, &mut String) = <This as kvserver::command::Backend>::metrics; }
fn _41<This: kvserver::command::Backend>() { let _: fn(&This) -> std::result::Result<(), String> = <This as kvserver::command::Backend>::ready; }
fn _42() { struct This; impl kvserver::command::Backend for This {
    fn execute(self: &This, _: Vec<kvserver::command::backend::Request>, _: Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> { any() }
    fn status(self: &This) -> kvserver::command::backend::NodeStatus { any() }
    fn metrics(self: &This, _: &mut String) { any() }
    fn ready(self: &This) -> std::result::Result<(), String> { any() }
} }
fn _43() { trait Supertraits: Send + Sync + 'static {} impl<T: kvserver::command::Backend> Supertraits for T {} }
fn _44(_: &dyn kvserver::command::Backend) {  }
trait _45: kvserver::command::backend::Backend {} impl _45 for Node {}
use kvserver::command::Command as _;
fn _47(x: kvserver::command::Command) { let _: kvserver::command::write::Command = x; }
use kvserver::command::CommandError as _;
fn _49(x: kvserver::command::CommandError) { let _: kvserver::command::write::CommandError = x; }
use kvserver::command::Condition as _;
fn _51(x: kvserver::command::Condition) { let _: kvserver::command::write::Condition = x; }
use kvserver::command::DecodeError as _;
fn _53(x: kvserver::command::DecodeError) { let _: kvserver::command::codec::DecodeError = x; }
use kvserver::command::KvError as _;
fn _55(x: kvserver::command::KvError) { let _: kvserver::command::backend::KvError = x; }
use kvserver::command::Limits as _;
fn _57(x: kvserver::command::Limits) { let _: kvserver::command::write::Limits = x; }
use kvserver::command::Member as _;
fn _59(x: kvserver::command::Member) { let _: kvserver::command::backend::Member = x; }
use kvserver::command::NodeStatus as _;
fn _61(x: kvserver::command::NodeStatus) { let _: kvserver::command::backend::NodeStatus = x; }
use kvserver::command::Outcome as _;
fn _63(x: kvserver::command::Outcome) { let _: kvserver::command::write::Outcome = x; }
use kvserver::command::Read as _;
fn _65(x: kvserver::command::Read) { let _: kvserver::command::read::Read = x; }
use kvserver::command::ReadOutcome as _;
fn _67(x: kvserver::command::ReadOutcome) { let _: kvserver::command::read::ReadOutcome = x; }
use kvserver::command::Refusal as _;
fn _69(x: kvserver::command::Refusal) { let _: kvserver::command::backend::Refusal = x; }
use kvserver::command::Request as _;
fn _71(x: kvserver::command::Request) { let _: kvserver::command::backend::Request = x; }
use kvserver::command::Response as _;
fn _73(x: kvserver::command::Response) { let _: kvserver::command::backend::Response = x; }
use kvserver::command::Role as _;
fn _75(x: kvserver::command::Role) { let _: kvserver::command::backend::Role = x; }
use kvserver::command::ScanPage as _;
fn _77(x: kvserver::command::ScanPage) { let _: kvserver::command::read::ScanPage = x; }
use kvserver::command::Session as _;
fn _79(x: kvserver::command::Session) { let _: kvserver::command::write::Session = x; }
use kvserver::command::Write as _;
fn _81(x: kvserver::command::Write) { let _: kvserver::command::write::Write = x; }
use kvserver::command::backend as _;
use kvserver::command::backend::Backend as _;
fn _84<This: kvserver::command::backend::Backend>() { let _: fn(&This, Vec<kvserver::command::backend::Request>, Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::backend::Backend>::execute; }
fn _85<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> kvserver::command::backend::NodeStatus = <This as kvserver::command::backend::Backend>::status; }
fn _86<This: kvserver::command::backend::Backend>() { let _: fn(&This, &mut String) = <This as kvserver::command::backend::Backend>::metrics; }
fn _87<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> std::result::Result<(), String> = <This as kvserver::command::backend::Backend>::ready; }
fn _88() { struct This; impl kvserver::command::backend::Backend for This {
    fn execute(self: &This, _: Vec<kvserver::command::backend::Request>, _: Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> { any() }
    fn status(self: &This) -> kvserver::command::backend::NodeStatus { any() }
    fn metrics(self: &This, _: &mut String) { any() }
    fn ready(self: &This) -> std::result::Result<(), String> { any() }
} }
fn _89() { trait Supertraits: Send + Sync + 'static {} impl<T: kvserver::command::backend::Backend> Supertraits for T {} }
fn _90(_: &dyn kvserver::command::backend::Backend) {  }
trait _91: kvserver::command::backend::Backend {} impl _91 for Node {}
use kvserver::command::backend::KvError as _;
fn _93(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::NotAppended { r#reason: any(), r#leader: any() }; if let kvserver::command::backend::KvError::NotAppended { r#reason: x0, r#leader: x1, .. } = &x { let _: *const kvserver::command::backend::Refusal = x0; let _: *const Option<NodeId> = x1; } }
fn _94(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::OutcomeUnknown { r#reason: any() }; if let kvserver::command::backend::KvError::OutcomeUnknown { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _95(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::Invalid { r#message: any() }; if let kvserver::command::backend::KvError::Invalid { r#message: x0, .. } = &x { let _: *const String = x0; } }
fn _96(x: kvserver::command::backend::KvError) { use kvserver::command::backend::KvError as E; match x { E::NotAppended { .. } => {} E::OutcomeUnknown { .. } => {} E::Invalid { .. } => {} } }
fn _97() { let _: fn(kvserver::command::backend::Refusal) -> kvserver::command::backend::KvError = <kvserver::command::backend::KvError>::refused; }
trait _98: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _98 for kvserver::command::backend::KvError {}
use kvserver::command::backend::MAX_BATCH_REQUESTS as _;
const _: *const usize = &kvserver::command::backend::MAX_BATCH_REQUESTS;
use kvserver::command::backend::Member as _;
fn _102(mut x: kvserver::command::backend::Member) { x = kvserver::command::backend::Member { r#id: any(), r#rpc: any(), r#resp: any(), r#http: any() }; if let kvserver::command::backend::Member { r#id: x0, r#rpc: x1, r#resp: x2, r#http: x3, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const String = x2; let _: *const String = x3; } }
trait _103: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _103 for kvserver::command::backend::Member {}
trait _104<'de>: Deserialize<'de> {} impl<'de> _104<'de> for kvserver::command::backend::Member {}
use kvserver::command::backend::NodeStatus as _;
fn _106(mut x: kvserver::command::backend::NodeStatus) { if let kvserver::command::backend::NodeStatus { r#id: x0, r#version: x1, r#pid: x2, r#uptime_ms: x3, r#role: x4, r#term: x5, r#leader_id: x6, r#commit_index: x7, r#applied_index: x8, r#last_log_index: x9, r#snapshot_index: x10, r#revision: x11, r#keys: x12, r#live_bytes: x13, r#sessions: x14, r#fsyncs: x15, r#wal_bytes: x16, r#state_hash: x17, r#members: x18, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const u32 = x2; let _: *const u64 = x3; let _: *const kvserver::command::backend::Role = x4; let _: *const u64 = x5; let _: *const Option<u64> = x6; let _: *const u64 = x7; let _: *const u64 = x8; let _: *const u64 = x9; let _: *const u64 = x10; let _: *const u64 = x11; let _: *const u64 = x12; let _: *const u64 = x13; let _: *const u64 = x14; let _: *const u64 = x15; let _: *const u64 = x16; let _: *const String = x17; let _: *const Vec<kvserver::command::backend::Member> = x18; } }
trait _107: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _107 for kvserver::command::backend::NodeStatus {}
trait _108<'de>: Deserialize<'de> {} impl<'de> _108<'de> for kvserver::command::backend::NodeStatus {}
use kvserver::command::backend::Refusal as _;
fn _110(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::NoLeader; }
fn _111(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::NotLeader; }
fn _112(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::LeaderUnreachable; }
fn _113(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Overloaded; }
fn _114(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Transferring; }
fn _115(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Starting; }
fn _116(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Stopping; }
fn _117(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::DeadlineExceeded; }
fn _118(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Skipped; }
fn _119(x: kvserver::command::backend::Refusal) { use kvserver::command::backend::Refusal as E; match x { E::NoLeader { .. } => {} E::NotLeader { .. } => {} E::LeaderUnreachable { .. } => {} E::Overloaded { .. } => {} E::Transferring { .. } => {} E::Starting { .. } => {} E::Stopping { .. } => {} E::DeadlineExceeded { .. } => {} E::Skipped { .. } => {} } }
trait _120: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _120 for kvserver::command::backend::Refusal {}
use kvserver::command::backend::Request as _;
fn _122(mut x: kvserver::command::backend::Request) { x = kvserver::command::backend::Request::Write(any()); if let kvserver::command::backend::Request::Write { 0: x0, .. } = &x { let _: *const kvserver::command::write::Command = x0; } }
fn _123(mut x: kvserver::command::backend::Request) { x = kvserver::command::backend::Request::Read(any()); if let kvserver::command::backend::Request::Read { 0: x0, .. } = &x { let _: *const kvserver::command::read::Read = x0; } }
fn _124(x: kvserver::command::backend::Request) { use kvserver::command::backend::Request as E; match x { E::Write { .. } => {} E::Read { .. } => {} } }
fn _125() { let _: fn(&kvserver::command::backend::Request) -> usize = <kvserver::command::backend::Request>::payload_bytes; }
trait _126: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _126 for kvserver::command::backend::Request {}
use kvserver::command::backend::Response as _;
fn _128(mut x: kvserver::command::backend::Response) { x = kvserver::command::backend::Response::Written(any()); if let kvserver::command::backend::Response::Written { 0: x0, .. } = &x { let _: *const kvserver::command::write::Outcome = x0; } }
fn _129(mut x: kvserver::command::backend::Response) { x = kvserver::command::backend::Response::Read(any()); if let kvserver::command::backend::Response::Read { 0: x0, .. } = &x { let _: *const kvserver::command::read::ReadOutcome = x0; } }
fn _130(x: kvserver::command::backend::Response) { use kvserver::command::backend::Response as E; match x { E::Written { .. } => {} E::Read { .. } => {} } }
trait _131: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _131 for kvserver::command::backend::Response {}
use kvserver::command::backend::Role as _;
fn _133(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Starting; }
fn _134(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Follower; }
fn _135(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::PreCandidate; }
fn _136(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Candidate; }
fn _137(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Leader; }
fn _138(x: kvserver::command::backend::Role) { use kvserver::command::backend::Role as E; match x { E::Starting { .. } => {} E::Follower { .. } => {} E::PreCandidate { .. } => {} E::Candidate { .. } => {} E::Leader { .. } => {} } }
fn _139() { let _: fn(kvserver::command::backend::Role) -> &'static str = <kvserver::command::backend::Role>::as_str; }
trait _140: Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _140 for kvserver::command::backend::Role {}
trait _141<'de>: Deserialize<'de> {} impl<'de> _141<'de> for kvserver::command::backend::Role {}
use kvserver::command::backend::decode_answers as _;
fn _143() { let _: fn(Bytes) -> std::result::Result<Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>>, kvserver::command::codec::DecodeError> = kvserver::command::backend::decode_answers; }
use kvserver::command::backend::decode_requests as _;
fn _145() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::backend::Request>, kvserver::command::codec::DecodeError> = kvserver::command::backend::decode_requests; }
use kvserver::command::backend::encode_answers as _;
fn _147() { let _: fn(&[std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>]) -> Bytes = kvserver::command::backend::encode_answers; }
use kvserver::command::backend::encode_requests as _;
fn _149() { let _: fn(&[kvserver::command::backend::Request]) -> Bytes = kvserver::command::backend::encode_requests; }
use kvserver::command::codec as _;
use kvserver::command::codec::DecodeError as _;
fn _152(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Truncated { r#need: any(), r#have: any() }; if let kvserver::command::codec::DecodeError::Truncated { r#need: x0, r#have: x1, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; } }
fn _153(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Version(any()); if let kvserver::command::codec::DecodeError::Version { 0: x0, .. } = &x { let _: *const u8 = x0; } }
fn _154(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Tag { r#what: any(), r#tag: any() }; if let kvserver::command::codec::DecodeError::Tag { r#what: x0, r#tag: x1, .. } = &x { let _: *const &'static str = x0; let _: *const u8 = x1; } }
fn _155(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::TooLarge { r#what: any(), r#value: any(), r#limit: any() }; if let kvserver::command::codec::DecodeError::TooLarge { r#what: x0, r#value: x1, r#limit: x2, .. } = &x { let _: *const &'static str = x0; let _: *const u64 = x1; let _: *const u64 = x2; } }
fn _156(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Varint; }
fn _157(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Text; }
fn _158(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Trailing(any()); if let kvserver::command::codec::DecodeError::Trailing { 0: x0, .. } = &x { let _: *const usize = x0; } }
fn _159(x: kvserver::command::codec::DecodeError) { use kvserver::command::codec::DecodeError as E; match x { E::Truncated { .. } => {} E::Version { .. } => {} E::Tag { .. } => {} E::TooLarge { .. } => {} E::Varint { .. } => {} E::Text { .. } => {} E::Trailing { .. } => {} } }
trait _160: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _160 for kvserver::command::codec::DecodeError {}
fn _162() { let _: fn(Bytes) -> Reader = <Reader>::new; }
fn _163() { let _: fn(&Reader) -> usize = <Reader>::remaining; }
fn _164() { let _: fn(&mut Reader) -> std::result::Result<u8, kvserver::command::codec::DecodeError> = <Reader>::byte; }
fn _165() { let _: fn(&mut Reader) -> std::result::Result<(), kvserver::command::codec::DecodeError> = <Reader>::version; }
fn _166() { let _: fn(&mut Reader) -> std::result::Result<bool, kvserver::command::codec::DecodeError> = <Reader>::flag; }
fn _167() { let _: fn(&mut Reader) -> std::result::Result<u64, kvserver::command::codec::DecodeError> = <Reader>::varint; }
fn _168() { let _: fn(&mut Reader) -> std::result::Result<i64, kvserver::command::codec::DecodeError> = <Reader>::signed; }
fn _169() { let _: fn(&mut Reader) -> std::result::Result<u128, kvserver::command::codec::DecodeError> = <Reader>::wide; }
fn _170() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<Bytes, kvserver::command::codec::DecodeError> = <Reader>::bytes; }
fn _171() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<Option<Bytes>, kvserver::command::codec::DecodeError> = <Reader>::optional; }
fn _172() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<String, kvserver::command::codec::DecodeError> = <Reader>::text; }
fn _173<T, Impl1>() where Impl1: Fn(&mut Reader) -> std::result::Result<T, kvserver::command::codec::DecodeError> { let _: fn(&mut Reader, usize, Impl1) -> std::result::Result<Vec<T>, kvserver::command::codec::DecodeError> = <Reader>::list; }
fn _174() { let _: fn(Reader) -> std::result::Result<(), kvserver::command::codec::DecodeError> = <Reader>::finish; }
trait _175: Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _175 for Reader {}
use kvserver::command::codec::VERSION as _;
const _: *const u8 = &kvserver::command::codec::VERSION;
use kvserver::command::codec::put_bytes as _;
fn _179() { let _: fn(&mut Vec<u8>, &[u8]) = kvserver::command::codec::put_bytes; }
use kvserver::command::codec::put_optional as _;
fn _181() { let _: fn(&mut Vec<u8>, Option<&Bytes>) = kvserver::command::codec::put_optional; }
use kvserver::command::codec::put_signed as _;
fn _183() { let _: fn(&mut Vec<u8>, i64) = kvserver::command::codec::put_signed; }
use kvserver::command::codec::put_varint as _;
fn _185() { let _: fn(&mut Vec<u8>, u64) = kvserver::command::codec::put_varint; }
use kvserver::command::decode_answers as _;
fn _187() { let _: fn(Bytes) -> std::result::Result<Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>>, kvserver::command::codec::DecodeError> = kvserver::command::decode_answers; }
use kvserver::command::decode_requests as _;
fn _189() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::backend::Request>, kvserver::command::codec::DecodeError> = kvserver::command::decode_requests; }
use kvserver::command::encode_answers as _;
fn _191() { let _: fn(&[std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>]) -> Bytes = kvserver::command::encode_answers; }
use kvserver::command::encode_requests as _;
fn _193() { let _: fn(&[kvserver::command::backend::Request]) -> Bytes = kvserver::command::encode_requests; }
use kvserver::command::read as _;
use kvserver::command::read::MAX_SCAN_BYTES as _;
const _: *const usize = &kvserver::command::read::MAX_SCAN_BYTES;
use kvserver::command::read::MAX_SCAN_KEYS as _;
const _: *const u32 = &kvserver::command::read::MAX_SCAN_KEYS;
use kvserver::command::read::Read as _;
fn _200(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Get { r#key: any() }; if let kvserver::command::read::Read::Get { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _201(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::MultiGet { r#keys: any() }; if let kvserver::command::read::Read::MultiGet { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _202(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Exists { r#keys: any() }; if let kvserver::command::read::Read::Exists { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _203(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Length { r#key: any() }; if let kvserver::command::read::Read::Length { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _204(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Count; }
fn _205(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Scan { r#after: any(), r#prefix: any(), r#limit: any(), r#values: any() }; if let kvserver::command::read::Read::Scan { r#after: x0, r#prefix: x1, r#limit: x2, r#values: x3, .. } = &x { let _: *const Option<Bytes> = x0; let _: *const Bytes = x1; let _: *const u32 = x2; let _: *const bool = x3; } }
fn _206(x: kvserver::command::read::Read) { use kvserver::command::read::Read as E; match x { E::Get { .. } => {} E::MultiGet { .. } => {} E::Exists { .. } => {} E::Length { .. } => {} E::Count { .. } => {} E::Scan { .. } => {} } }
fn _207() { let _: fn(&kvserver::command::read::Read, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::read::Read>::check; }
trait _208: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _208 for kvserver::command::read::Read {}
use kvserver::command::read::ReadOutcome as _;
fn _210(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Value(any()); if let kvserver::command::read::ReadOutcome::Value { 0: x0, .. } = &x { let _: *const Option<Bytes> = x0; } }
fn _211(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Values(any()); if let kvserver::command::read::ReadOutcome::Values { 0: x0, .. } = &x { let _: *const Vec<Option<Bytes>> = x0; } }
fn _212(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Count(any()); if let kvserver::command::read::ReadOutcome::Count { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _213(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Length(any()); if let kvserver::command::read::ReadOutcome::Length { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _214(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Page(any()); if let kvserver::command::read::ReadOutcome::Page { 0: x0, .. } = &x { let _: *const kvserver::command::read::ScanPage = x0; } }
fn _215(x: kvserver::command::read::ReadOutcome) { use kvserver::command::read::ReadOutcome as E; match x { E::Value { .. } => {} E::Values { .. } => {} E::Count { .. } => {} E::Length { .. } => {} E::Page { .. } => {} } }
trait _216: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _216 for kvserver::command::read::ReadOutcome {}
use kvserver::command::read::ScanPage as _;
fn _218(mut x: kvserver::command::read::ScanPage) { x = kvserver::command::read::ScanPage { r#entries: any(), r#more: any() }; if let kvserver::command::read::ScanPage { r#entries: x0, r#more: x1, .. } = &x { let _: *const Vec<(Bytes, Option<Bytes>)> = x0; let _: *const bool = x1; } }
trait _219: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _219 for kvserver::command::read::ScanPage {}
use kvserver::command::write as _;
use kvserver::command::write::Command as _;
fn _222(mut x: kvserver::command::write::Command) { x = kvserver::command::write::Command { r#session: any(), r#write: any() }; if let kvserver::command::write::Command { r#session: x0, r#write: x1, .. } = &x { let _: *const Option<kvserver::command::write::Session> = x0; let _: *const kvserver::command::write::Write = x1; } }
fn _223() { let _: fn(&kvserver::command::write::Command) -> Bytes = <kvserver::command::write::Command>::encode; }
fn _224() { let _: fn(Bytes) -> std::result::Result<kvserver::command::write::Command, kvserver::command::codec::DecodeError> = <kvserver::command::write::Command>::decode; }
trait _225: Clone + Eq + PartialEq + From<kvserver::command::write::Write> + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _225 for kvserver::command::write::Command {}
use kvserver::command::write::CommandError as _;
fn _227(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::NotAnInteger; }
fn _228(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::Overflow; }
fn _229(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::KeyTooLarge; }
fn _230(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::ValueTooLarge; }
fn _231(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::TooManyKeys; }
fn _232(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::CommandTooLarge; }
fn _233(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::UnknownSession; }
fn _234(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::StaleSequence; }
fn _235(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::Malformed; }
fn _236(x: kvserver::command::write::CommandError) { use kvserver::command::write::CommandError as E; match x { E::NotAnInteger { .. } => {} E::Overflow { .. } => {} E::KeyTooLarge { .. } => {} E::ValueTooLarge { .. } => {} E::TooManyKeys { .. } => {} E::CommandTooLarge { .. } => {} E::UnknownSession { .. } => {} E::StaleSequence { .. } => {} E::Malformed { .. } => {} } }
trait _237: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _237 for kvserver::command::write::CommandError {}
trait _238: From<kvserver::command::write::CommandError> {} impl _238 for ClerkError {}
use kvserver::command::write::Condition as _;
fn _240(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::Always; }
fn _241(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::IfAbsent; }
fn _242(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::IfPresent; }
fn _243(x: kvserver::command::write::Condition) { use kvserver::command::write::Condition as E; match x { E::Always { .. } => {} E::IfAbsent { .. } => {} E::IfPresent { .. } => {} } }
trait _244: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _244 for kvserver::command::write::Condition {}
use kvserver::command::write::Limits as _;
fn _246(mut x: kvserver::command::write::Limits) { x = kvserver::command::write::Limits { r#key_bytes: any(), r#value_bytes: any(), r#keys: any(), r#command_bytes: any() }; if let kvserver::command::write::Limits { r#key_bytes: x0, r#value_bytes: x1, r#keys: x2, r#command_bytes: x3, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const usize = x3; } }
fn _247() { let _: fn(&kvserver::command::write::Limits, &Bytes) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_key; }
fn _248() { let _: fn(&kvserver::command::write::Limits, &Bytes) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_value; }
fn _249() { let _: fn(&kvserver::command::write::Limits, usize) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_count; }
trait _250: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _250 for kvserver::command::write::Limits {}
use kvserver::command::write::MAX_KEYS_PER_COMMAND as _;
const _: *const usize = &kvserver::command::write::MAX_KEYS_PER_COMMAND;
use kvserver::command::write::MAX_KEY_BYTES as _;
const _: *const usize = &kvserver::command::write::MAX_KEY_BYTES;
use kvserver::command::write::MAX_VALUE_BYTES as _;
const _: *const usize = &kvserver::command::write::MAX_VALUE_BYTES;
use kvserver::command::write::Outcome as _;
fn _258(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Done { r#revision: any() }; if let kvserver::command::write::Outcome::Done { r#revision: x0, .. } = &x { let _: *const u64 = x0; } }
fn _259(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Length(any()); if let kvserver::command::write::Outcome::Length { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _260(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Count(any()); if let kvserver::command::write::Outcome::Count { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _261(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Integer(any()); if let kvserver::command::write::Outcome::Integer { 0: x0, .. } = &x { let _: *const i64 = x0; } }
fn _262(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Swapped { r#swapped: any(), r#current: any() }; if let kvserver::command::write::Outcome::Swapped { r#swapped: x0, r#current: x1, .. } = &x { let _: *const bool = x0; let _: *const Option<Bytes> = x1; } }
fn _263(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Stored { r#stored: any(), r#previous: any() }; if let kvserver::command::write::Outcome::Stored { r#stored: x0, r#previous: x1, .. } = &x { let _: *const bool = x0; let _: *const Option<Bytes> = x1; } }
fn _264(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Failed(any()); if let kvserver::command::write::Outcome::Failed { 0: x0, .. } = &x { let _: *const kvserver::command::write::CommandError = x0; } }
fn _265(x: kvserver::command::write::Outcome) { use kvserver::command::write::Outcome as E; match x { E::Done { .. } => {} E::Length { .. } => {} E::Count { .. } => {} E::Integer { .. } => {} E::Swapped { .. } => {} E::Stored { .. } => {} E::Failed { .. } => {} } }
fn _266() { let _: fn(&kvserver::command::write::Outcome) -> usize = <kvserver::command::write::Outcome>::payload_bytes; }
trait _267: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _267 for kvserver::command::write::Outcome {}
use kvserver::command::write::Session as _;
fn _269(mut x: kvserver::command::write::Session) { x = kvserver::command::write::Session { r#client_id: any(), r#sequence: any() }; if let kvserver::command::write::Session { r#client_id: x0, r#sequence: x1, .. } = &x { let _: *const u128 = x0; let _: *const u64 = x1; } }
trait _270: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _270 for kvserver::command::write::Session {}
use kvserver::command::write::Write as _;
fn _272(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Put { r#key: any(), r#value: any() }; if let kvserver::command::write::Write::Put { r#key: x0, r#value: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; } }
fn _273(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Append { r#key: any(), r#value: any() }; if let kvserver::command::write::Write::Append { r#key: x0, r#value: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; } }
fn _274(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Delete { r#keys: any() }; if let kvserver::command::write::Write::Delete { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _275(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::CompareAndSwap { r#key: any(), r#expected: any(), r#value: any() }; if let kvserver::command::write::Write::CompareAndSwap { r#key: x0, r#expected: x1, r#value: x2, .. } = &x { let _: *const Bytes = x0; let _: *const Option<Bytes> = x1; let _: *const Bytes = x2; } }
fn _276(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::PutIf { r#key: any(), r#value: any(), r#condition: any(), r#return_old: any() }; if let kvserver::command::write::Write::PutIf { r#key: x0, r#value: x1, r#condition: x2, r#return_old: x3, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; let _: *const kvserver::command::write::Condition = x2; let _: *const bool = x3; } }
fn _277(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Increment { r#key: any(), r#delta: any() }; if let kvserver::command::write::Write::Increment { r#key: x0, r#delta: x1, .. } = &x { let _: *const Bytes = x0; let _: *const i64 = x1; } }
fn _278(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::PutMany { r#pairs: any(), r#condition: any() }; if let kvserver::command::write::Write::PutMany { r#pairs: x0, r#condition: x1, .. } = &x { let _: *const Vec<(Bytes, Bytes)> = x0; let _: *const kvserver::command::write::Condition = x1; } }
fn _279(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Take { r#key: any() }; if let kvserver::command::write::Write::Take { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _280(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::OpenSession; }
fn _281() { let _: fn(&kvserver::command::write::Write) -> usize = <kvserver::command::write::Write>::payload_bytes; }
fn _282() { let _: fn(&kvserver::command::write::Write, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Write>::check; }
trait _283: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _283 for kvserver::command::write::Write {}
trait _284: From<kvserver::command::write::Write> {} impl _284 for kvserver::command::write::Command {}
use kvserver::config as _;
use kvserver::config::Config as _;
fn _287(mut x: kvserver::config::Config) { x = kvserver::config::Config { r#nodes: any(), r#settings: any() }; if let kvserver::config::Config { r#nodes: x0, r#settings: x1, .. } = &x { let _: *const std::collections::BTreeMap<u64, NodeAddresses> = x0; let _: *const kvserver::config::settings::Settings = x1; } }
fn _288<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::load; }
fn _289<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, &str, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::parse; }
trait _290: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _290 for kvserver::config::Config {}
fn _292(mut x: ConfigError) { x = ConfigError::Unreadable { r#path: any(), r#source: any() }; if let ConfigError::Unreadable { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _293(mut x: ConfigError) { x = ConfigError::Syntax { r#origin: any(), r#text: any() }; if let ConfigError::Syntax { r#origin: x0, r#text: x1, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; } }
fn _294(mut x: ConfigError) { x = ConfigError::UnknownKey { r#origin: any(), r#key: any(), r#suggestion: any() }; if let ConfigError::UnknownKey { r#origin: x0, r#key: x1, r#suggestion: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const Option<String> = x2; } }
fn _295(mut x: ConfigError) { x = ConfigError::Duplicate { r#origin: any(), r#key: any(), r#first: any() }; if let ConfigError::Duplicate { r#origin: x0, r#key: x1, r#first: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const Origin = x2; } }
fn _296(mut x: ConfigError) { x = ConfigError::Value { r#origin: any(), r#key: any(), r#problem: any() }; if let ConfigError::Value { r#origin: x0, r#key: x1, r#problem: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const String = x2; } }
fn _297(x: ConfigError) { use ConfigError as E; match x { E::Unreadable { .. } => {} E::Syntax { .. } => {} E::UnknownKey { .. } => {} E::Duplicate { .. } => {} E::Value { .. } => {} } }
trait _298: std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _298 for ConfigError {}
use kvserver::config::ENVIRONMENT_PREFIX as _;
const _: *const &str = &kvserver::config::ENVIRONMENT_PREFIX;
use kvserver::config::LogFormat as _;
fn _302(x: kvserver::config::LogFormat) { let _: kvserver::config::settings::LogFormat = x; }
use kvserver::config::MAX_NODE_ID as _;
const _: *const u64 = &kvserver::config::MAX_NODE_ID;
fn _306(mut x: NodeAddresses) { x = NodeAddresses { r#rpc: any(), r#resp: any(), r#http: any() }; if let NodeAddresses { r#rpc: x0, r#resp: x1, r#http: x2, .. } = &x { let _: *const SocketAddr = x0; let _: *const Option<SocketAddr> = x1; let _: *const Option<SocketAddr> = x2; } }
trait _307: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _307 for NodeAddresses {}
fn _309(mut x: Origin) { x = Origin::File { r#path: any(), r#line: any() }; if let Origin::File { r#path: x0, r#line: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const usize = x1; } }
fn _310(mut x: Origin) { x = Origin::Environment(any()); if let Origin::Environment { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _311(mut x: Origin) { x = Origin::Flag(any()); if let Origin::Flag { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _312(mut x: Origin) { x = Origin::Nowhere(any()); if let Origin::Nowhere { 0: x0, .. } = &x { let _: *const PathBuf = x0; } }
fn _313(x: Origin) { use Origin as E; match x { E::File { .. } => {} E::Environment { .. } => {} E::Flag { .. } => {} E::Nowhere { .. } => {} } }
trait _314: Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _314 for Origin {}
use kvserver::config::Settings as _;
fn _316(x: kvserver::config::Settings) { let _: kvserver::config::settings::Settings = x; }
use kvserver::config::SyncMode as _;
fn _318(x: kvserver::config::SyncMode) { let _: kvserver::config::settings::SyncMode = x; }
use kvserver::config::reference as _;
fn _320() { let _: fn() -> String = kvserver::config::reference; }
use kvserver::config::settings as _;
use kvserver::config::settings::KEYS as _;
const _: *const &[Key] = &kvserver::config::settings::KEYS;
fn _325(mut x: Key) { x = Key { r#name: any(), r#default: any(), r#unit: any(), r#why: any() }; if let Key { r#name: x0, r#default: x1, r#unit: x2, r#why: x3, .. } = &x { let _: *const &'static str = x0; let _: *const &'static str = x1; let _: *const &'static str = x2; let _: *const &'static str = x3; } }
trait _326: Clone + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _326 for Key {}
use kvserver::config::settings::LogFormat as _;
fn _328(mut x: kvserver::config::settings::LogFormat) { x = kvserver::config::settings::LogFormat::Text; }
fn _329(mut x: kvserver::config::settings::LogFormat) { x = kvserver::config::settings::LogFormat::Json; }
fn _330(x: kvserver::config::settings::LogFormat) { use kvserver::config::settings::LogFormat as E; match x { E::Text { .. } => {} E::Json { .. } => {} } }
trait _331: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _331 for kvserver::config::settings::LogFormat {}
use kvserver::config::settings::Settings as _;
fn _333(mut x: kvserver::config::settings::Settings) { if let kvserver::config::settings::Settings { r#data: x0, r#cluster: x1, r#sync: x2, r#unsafe_no_sync: x3, r#rpc_plaintext: x4, r#tick_ms: x5, r#heartbeat_ms: x6, r#election_ms: x7, r#forward: x8, r#request_timeout_ms: x9, r#idle_timeout_ms: x10, r#stop_timeout_ms: x11, r#snapshot_log_bytes: x12, r#trailing_entries: x13, r#trailing_bytes: x14, r#workers: x15, r#stack_bytes: x16, r#max_connections: x17, r#max_pipeline: x18, r#max_inflight_bytes: x19, r#max_frame_bytes: x20, r#max_key_bytes: x21, r#max_value_bytes: x22, r#max_command_keys: x23, r#max_command_bytes: x24, r#log_level: x25, r#log_format: x26, .. } = &x { let _: *const PathBuf = x0; let _: *const String = x1; let _: *const kvserver::config::settings::SyncMode = x2; let _: *const bool = x3; let _: *const Plaintext = x4; let _: *const Duration = x5; let _: *const Duration = x6; let _: *const Duration = x7; let _: *const bool = x8; let _: *const Duration = x9; let _: *const Duration = x10; let _: *const Duration = x11; let _: *const usize = x12; let _: *const usize = x13; let _: *const usize = x14; let _: *const usize = x15; let _: *const usize = x16; let _: *const usize = x17; let _: *const usize = x18; let _: *const usize = x19; let _: *const usize = x20; let _: *const usize = x21; let _: *const usize = x22; let _: *const usize = x23; let _: *const usize = x24; let _: *const String = x25; let _: *const kvserver::config::settings::LogFormat = x26; } }
fn _334() { let _: fn(&kvserver::config::settings::Settings) -> kvserver::command::write::Limits = <kvserver::config::settings::Settings>::limits; }
fn _335() { let _: fn(&kvserver::config::settings::Settings) -> u32 = <kvserver::config::settings::Settings>::heartbeat_ticks; }
fn _336() { let _: fn(&kvserver::config::settings::Settings) -> u32 = <kvserver::config::settings::Settings>::election_ticks; }
trait _337: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _337 for kvserver::config::settings::Settings {}
use kvserver::config::settings::SyncMode as _;
fn _339(mut x: kvserver::config::settings::SyncMode) { x = kvserver::config::settings::SyncMode::Full; }
fn _340(mut x: kvserver::config::settings::SyncMode) { x = kvserver::config::settings::SyncMode::None; }
fn _341(x: kvserver::config::settings::SyncMode) { use kvserver::config::settings::SyncMode as E; match x { E::Full { .. } => {} E::None { .. } => {} } }
trait _342: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _342 for kvserver::config::settings::SyncMode {}
use kvserver::config::settings::reference as _;
fn _344() { let _: fn() -> String = kvserver::config::settings::reference; }
use kvserver::http as _;
use kvserver::http::Config as _;
fn _347(x: kvserver::http::Config) { let _: kvserver::http::server::Config = x; }
use kvserver::http::Server as _;
fn _349(x: kvserver::http::Server) { let _: kvserver::http::server::Server = x; }
use kvserver::http::ServerHandle as _;
fn _351(x: kvserver::http::ServerHandle) { let _: kvserver::http::server::ServerHandle = x; }
use kvserver::http::server as _;
use kvserver::http::server::Config as _;
fn _354(mut x: kvserver::http::server::Config) { x = kvserver::http::server::Config { r#max_connections: any(), r#head_bytes: any(), r#body_bytes: any(), r#request_timeout: any(), r#idle_timeout: any(), r#write_timeout: any() }; if let kvserver::http::server::Config { r#max_connections: x0, r#head_bytes: x1, r#body_bytes: x2, r#request_timeout: x3, r#idle_timeout: x4, r#write_timeout: x5, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const Duration = x3; let _: *const Duration = x4; let _: *const Duration = x5; } }
trait _355: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _355 for kvserver::http::server::Config {}
use kvserver::http::server::Server as _;
fn _357() { let _: fn(SocketAddr, kvserver::http::server::Config, Arc<(dyn kvserver::command::backend::Backend)>, &Registry) -> std::io::Result<kvserver::http::server::Server> = <kvserver::http::server::Server>::bind; }
fn _358() { let _: fn(&kvserver::http::server::Server) -> std::io::Result<SocketAddr> = <kvserver::http::server::Server>::local_addr; }
fn _359() { let _: fn(&kvserver::http::server::Server) -> kvserver::http::server::ServerHandle = <kvserver::http::server::Server>::handle; }
fn _360() { let _: fn(kvserver::http::server::Server) = <kvserver::http::server::Server>::serve; }
trait _361: Send + Sync + Unpin {} impl _361 for kvserver::http::server::Server {}
use kvserver::http::server::ServerHandle as _;
fn _363() { let _: fn(&kvserver::http::server::ServerHandle, Duration) = <kvserver::http::server::ServerHandle>::shutdown; }
trait _364: Clone + Send + Sync + Unpin {} impl _364 for kvserver::http::server::ServerHandle {}
use kvserver::logging as _;
use kvserver::logging::FILTER_VARIABLE as _;
const _: *const &str = &kvserver::logging::FILTER_VARIABLE;
fn _369(mut x: Format) { x = Format::Text; }
fn _370(mut x: Format) { x = Format::Json; }
fn _371(x: Format) { use Format as E; match x { E::Text { .. } => {} E::Json { .. } => {} } }
trait _372: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = LogError> {} impl _372 for Format {}
use kvserver::logging::Guard as _;
fn _374(x: kvserver::logging::Guard) { let _: kvserver::logging::writer::Guard = x; }
use kvserver::logging::LineQueue as _;
fn _376(x: kvserver::logging::LineQueue) { let _: kvserver::logging::writer::LineQueue = x; }
fn _378(mut x: LogError) { x = LogError::Format(any()); if let LogError::Format { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _379(mut x: LogError) { x = LogError::Filter { r#filter: any(), r#reason: any() }; if let LogError::Filter { r#filter: x0, r#reason: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
fn _380(mut x: LogError) { x = LogError::Thread(any()); if let LogError::Thread { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _381(mut x: LogError) { x = LogError::Twice; }
trait _382: std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _382 for LogError {}
trait _383: From<LogError> {} impl _383 for NodeError {}
use kvserver::logging::dropped_lines as _;
fn _385() { let _: fn() -> u64 = kvserver::logging::dropped_lines; }
use kvserver::logging::init as _;
fn _387() { let _: fn(Format, &str) -> std::result::Result<kvserver::logging::writer::Guard, LogError> = kvserver::logging::init; }
use kvserver::logging::writer as _;
use kvserver::logging::writer::Guard as _;
fn _390() { let _: fn(&kvserver::logging::writer::Guard) = <kvserver::logging::writer::Guard>::flush; }
trait _391: Send + Sync + Unpin + Drop {} impl _391 for kvserver::logging::writer::Guard {}
trait _393<'a>: Send + Sync + Unpin {} impl<'a> _393<'a> for Line<'a> {}
trait _394: std::io::Write + Drop {} impl _394 for Line<'_> {}
use kvserver::logging::writer::LineQueue as _;
fn _396() { let _: fn(Box<(dyn std::io::Write + Send)>) -> std::io::Result<(kvserver::logging::writer::LineQueue, kvserver::logging::writer::Guard)> = <kvserver::logging::writer::LineQueue>::start; }
trait _397: Clone + Send + Sync + Unpin {} impl _397 for kvserver::logging::writer::LineQueue {}
trait _398<'a>: MakeWriter<'a, Writer = Line<'a>> {} impl<'a> _398<'a> for kvserver::logging::writer::LineQueue {}
use kvserver::logging::writer::dropped_lines as _;
fn _400() { let _: fn() -> u64 = kvserver::logging::writer::dropped_lines; }
use kvserver::metrics as _;
use kvserver::metrics::Counter as _;
fn _403(x: kvserver::metrics::Counter) { let _: kvserver::metrics::value::Counter = x; }
use kvserver::metrics::Gauge as _;
fn _405(x: kvserver::metrics::Gauge) { let _: kvserver::metrics::value::Gauge = x; }
use kvserver::metrics::Histogram as _;
fn _407(x: kvserver::metrics::Histogram) { let _: kvserver::metrics::value::Histogram = x; }
fn _409() { let _: fn() -> Registry = <Registry>::new; }
fn _410() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Counter> = <Registry>::counter; }
fn _411() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Gauge> = <Registry>::gauge; }
fn _412() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Histogram> = <Registry>::histogram; }
fn _413() { let _: fn(&Registry, &mut String) = <Registry>::encode; }
trait _414: Clone + Default + Send + Sync + Unpin {} impl _414 for Registry {}
use kvserver::metrics::Text as _;
use kvserver::metrics::fibers as _;
use kvserver::metrics::fibers::encode as _;
fn _418() { let _: fn(&mut String) = kvserver::metrics::fibers::encode; }
use kvserver::metrics::process as _;
fn _421(mut x: Usage) { if let Usage { r#resident_bytes: x0, r#virtual_bytes: x1, r#cpu_seconds: x2, r#threads: x3, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const f64 = x2; let _: *const u64 = x3; } }
trait _422: Clone + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _422 for Usage {}
use kvserver::metrics::process::encode as _;
fn _424() { let _: fn(&mut String) = kvserver::metrics::process::encode; }
use kvserver::metrics::process::usage as _;
fn _426() { let _: fn() -> Usage = kvserver::metrics::process::usage; }
use kvserver::metrics::text as _;
use kvserver::metrics::text::Text as _;
use kvserver::metrics::text::labels as _;
use kvserver::metrics::value as _;
use kvserver::metrics::value::Counter as _;
fn _432() { let _: fn(&kvserver::metrics::value::Counter) = <kvserver::metrics::value::Counter>::increment; }
fn _433() { let _: fn(&kvserver::metrics::value::Counter, u64) = <kvserver::metrics::value::Counter>::add; }
fn _434() { let _: fn(&kvserver::metrics::value::Counter) -> u64 = <kvserver::metrics::value::Counter>::get; }
trait _435: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _435 for kvserver::metrics::value::Counter {}
use kvserver::metrics::value::Gauge as _;
fn _437() { let _: fn(&kvserver::metrics::value::Gauge, i64) = <kvserver::metrics::value::Gauge>::set; }
fn _438() { let _: fn(&kvserver::metrics::value::Gauge, i64) = <kvserver::metrics::value::Gauge>::add; }
fn _439() { let _: fn(&kvserver::metrics::value::Gauge) -> i64 = <kvserver::metrics::value::Gauge>::get; }
trait _440: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _440 for kvserver::metrics::value::Gauge {}
use kvserver::metrics::value::Histogram as _;
fn _442() { let _: fn(&kvserver::metrics::value::Histogram, Duration) = <kvserver::metrics::value::Histogram>::observe; }
fn _443() { let _: fn(&kvserver::metrics::value::Histogram, Duration, u64) = <kvserver::metrics::value::Histogram>::observe_many; }
fn _444() { let _: fn(&kvserver::metrics::value::Histogram) -> u64 = <kvserver::metrics::value::Histogram>::count; }
trait _445: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _445 for kvserver::metrics::value::Histogram {}
use kvserver::node as _;
trait _448: kvserver::command::backend::Backend + Debug + Send + Sync + Unpin {} impl _448 for Node {}
fn _450(mut x: NodeError) { x = NodeError::UnknownNode { r#id: any(), r#last: any() }; if let NodeError::UnknownNode { r#id: x0, r#last: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
fn _451(mut x: NodeError) { x = NodeError::Data { r#path: any(), r#source: any() }; if let NodeError::Data { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _452(mut x: NodeError) { x = NodeError::Listen { r#door: any(), r#address: any(), r#source: any() }; if let NodeError::Listen { r#door: x0, r#address: x1, r#source: x2, .. } = &x { let _: *const &'static str = x0; let _: *const SocketAddr = x1; let _: *const std::io::Error = x2; } }
fn _453(mut x: NodeError) { x = NodeError::Logging(any()); if let NodeError::Logging { 0: x0, .. } = &x { let _: *const LogError = x0; } }
fn _454(mut x: NodeError) { x = NodeError::System { r#action: any(), r#source: any() }; if let NodeError::System { r#action: x0, r#source: x1, .. } = &x { let _: *const &'static str = x0; let _: *const std::io::Error = x1; } }
fn _455(mut x: NodeError) { x = NodeError::Recover { r#id: any(), r#path: any(), r#source: any() }; if let NodeError::Recover { r#id: x0, r#path: x1, r#source: x2, .. } = &x { let _: *const u64 = x0; let _: *const PathBuf = x1; let _: *const ReplicaError = x2; } }
fn _456(mut x: NodeError) { x = NodeError::Failed { r#id: any(), r#source: any() }; if let NodeError::Failed { r#id: x0, r#source: x1, .. } = &x { let _: *const u64 = x0; let _: *const Arc<ReplicaError> = x1; } }
fn _457(x: NodeError) { use NodeError as E; match x { E::UnknownNode { .. } => {} E::Data { .. } => {} E::Listen { .. } => {} E::Logging { .. } => {} E::System { .. } => {} E::Recover { .. } => {} E::Failed { .. } => {} } }
trait _458: From<LogError> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _458 for NodeError {}
use kvserver::node::run as _;
fn _460() { let _: fn(kvserver::config::Config, u64, bool) -> std::result::Result<(), NodeError> = kvserver::node::run; }
use kvserver::resp as _;
use kvserver::resp::Config as _;
fn _463(x: kvserver::resp::Config) { let _: kvserver::resp::server::Config = x; }
use kvserver::resp::Limits as _;
fn _465(x: kvserver::resp::Limits) { let _: kvserver::resp::decode::Limits = x; }
use kvserver::resp::ProtocolError as _;
fn _467(x: kvserver::resp::ProtocolError) { let _: kvserver::resp::decode::ProtocolError = x; }
use kvserver::resp::Server as _;
fn _469(x: kvserver::resp::Server) { let _: kvserver::resp::server::Server = x; }
use kvserver::resp::ServerHandle as _;
fn _471(x: kvserver::resp::ServerHandle) { let _: kvserver::resp::server::ServerHandle = x; }
use kvserver::resp::Version as _;
fn _473(x: kvserver::resp::Version) { let _: kvserver::resp::encode::Version = x; }
use kvserver::resp::decode as _;
fn _476<'a>() { let _: fn(&Arguments<'a>) -> usize = <Arguments<'a>>::len; }
fn _477<'a>() { let _: fn(&Arguments<'a>, usize) -> &'a [u8] = <Arguments<'a>>::get; }
fn _478<'a>() { let _: fn(&Arguments<'a>, usize) -> Bytes = <Arguments<'a>>::bytes; }
fn _479<'a>(x0: &Arguments<'a>, x1: usize) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> { <Arguments<'a>>::tail(x0, x1) }
trait _480<'a>: Clone + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl<'a> _480<'a> for Arguments<'a> {}
fn _482() { let _: fn(&Batch) -> usize = <Batch>::len; }
fn _483() { let _: fn(&Batch) -> bool = <Batch>::is_empty; }
fn _484<'this>(x0: &'this Batch) -> impl ExactSizeIterator<Item = Arguments<'this>> { <Batch>::iter(x0) }
fn _485() { let _: fn(&Batch) -> usize = <Batch>::input_bytes; }
fn _486() { let _: fn(&mut Batch) = <Batch>::clear; }
trait _487: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _487 for Batch {}
fn _489() { let _: fn(kvserver::resp::decode::Limits) -> Decoder = <Decoder>::new; }
fn _490() { let _: fn(&mut Decoder, &mut BytesMut, &mut Batch) -> std::result::Result<(), kvserver::resp::decode::ProtocolError> = <Decoder>::decode; }
trait _491: Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _491 for Decoder {}
use kvserver::resp::decode::Limits as _;
fn _493(mut x: kvserver::resp::decode::Limits) { x = kvserver::resp::decode::Limits { r#arguments: any(), r#bulk_bytes: any(), r#request_bytes: any(), r#inline_bytes: any(), r#batch_requests: any() }; if let kvserver::resp::decode::Limits { r#arguments: x0, r#bulk_bytes: x1, r#request_bytes: x2, r#inline_bytes: x3, r#batch_requests: x4, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const usize = x3; let _: *const usize = x4; } }
trait _494: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _494 for kvserver::resp::decode::Limits {}
use kvserver::resp::decode::ProtocolError as _;
fn _496(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InvalidCount; }
fn _497(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::EndlessCount; }
fn _498(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::ExpectedBulk(any()); if let kvserver::resp::decode::ProtocolError::ExpectedBulk { 0: x0, .. } = &x { let _: *const u8 = x0; } }
fn _499(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InvalidLength; }
fn _500(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::EndlessLength; }
fn _501(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::Unterminated; }
fn _502(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::RequestTooBig; }
fn _503(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InlineTooBig; }
fn _504(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::UnbalancedQuotes; }
fn _505(x: kvserver::resp::decode::ProtocolError) { use kvserver::resp::decode::ProtocolError as E; match x { E::InvalidCount { .. } => {} E::EndlessCount { .. } => {} E::ExpectedBulk { .. } => {} E::InvalidLength { .. } => {} E::EndlessLength { .. } => {} E::Unterminated { .. } => {} E::RequestTooBig { .. } => {} E::InlineTooBig { .. } => {} E::UnbalancedQuotes { .. } => {} } }
trait _506: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _506 for kvserver::resp::decode::ProtocolError {}
use kvserver::resp::encode as _;
fn _509() { let _: fn() -> Output = <Output>::new; }
fn _510() { let _: fn(&Output) -> usize = <Output>::len; }
fn _511() { let _: fn(&Output) -> bool = <Output>::is_empty; }
fn _512() { let _: fn(&mut Output, &[u8]) = <Output>::raw; }
fn _513() { let _: fn(&mut Output, Output) = <Output>::append; }
fn _514() { let _: fn(&mut Output) = <Output>::ok; }
fn _515() { let _: fn(&mut Output, &str) = <Output>::simple; }
fn _516() { let _: fn(&mut Output, &str) = <Output>::error; }
fn _517() { let _: fn(&mut Output, i64) = <Output>::integer; }
fn _518() { let _: fn(&mut Output, u64) = <Output>::count; }
fn _519() { let _: fn(&mut Output, &[u8]) = <Output>::bulk; }
fn _520() { let _: fn(&mut Output, &Bytes) = <Output>::value; }
fn _521() { let _: fn(&mut Output, kvserver::resp::encode::Version) = <Output>::null; }
fn _522() { let _: fn(&mut Output, kvserver::resp::encode::Version) = <Output>::null_array; }
fn _523() { let _: fn(&mut Output, usize) = <Output>::array; }
fn _524() { let _: fn(&mut Output, usize, kvserver::resp::encode::Version) = <Output>::map; }
fn _525() { let _: fn(&mut Output, &str, kvserver::resp::encode::Version) = <Output>::verbatim; }
fn _526<Impl0>() where Impl0: std::io::Write { let _: fn(&mut Output, &mut Impl0) -> std::io::Result<()> = <Output>::send; }
fn _527() { let _: fn(&mut Output) = <Output>::clear; }
trait _528: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _528 for Output {}
use kvserver::resp::encode::Version as _;
fn _530(mut x: kvserver::resp::encode::Version) { x = kvserver::resp::encode::Version::Two; }
fn _531(mut x: kvserver::resp::encode::Version) { x = kvserver::resp::encode::Version::Three; }
fn _532(x: kvserver::resp::encode::Version) { use kvserver::resp::encode::Version as E; match x { E::Two { .. } => {} E::Three { .. } => {} } }
trait _533: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _533 for kvserver::resp::encode::Version {}
use kvserver::resp::server as _;
use kvserver::resp::server::Config as _;
fn _536(mut x: kvserver::resp::server::Config) { if let kvserver::resp::server::Config { r#limits: x0, r#max_clients: x1, r#request_timeout: x2, r#idle_timeout: x3, r#partial_timeout: x4, r#write_timeout: x5, r#min_bytes_per_second: x6, .. } = &x { let _: *const kvserver::resp::decode::Limits = x0; let _: *const usize = x1; let _: *const Duration = x2; let _: *const Option<Duration> = x3; let _: *const Duration = x4; let _: *const Duration = x5; let _: *const u64 = x6; } }
trait _537: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _537 for kvserver::resp::server::Config {}
use kvserver::resp::server::Server as _;
fn _539() { let _: fn(SocketAddr, kvserver::resp::server::Config, Arc<(dyn kvserver::command::backend::Backend)>, &Registry) -> std::io::Result<kvserver::resp::server::Server> = <kvserver::resp::server::Server>::bind; }
fn _540() { let _: fn(&kvserver::resp::server::Server) -> std::io::Result<SocketAddr> = <kvserver::resp::server::Server>::local_addr; }
fn _541() { let _: fn(&kvserver::resp::server::Server) -> kvserver::resp::server::ServerHandle = <kvserver::resp::server::Server>::handle; }
fn _542() { let _: fn(kvserver::resp::server::Server) = <kvserver::resp::server::Server>::serve; }
trait _543: Send + Sync + Unpin {} impl _543 for kvserver::resp::server::Server {}
use kvserver::resp::server::ServerHandle as _;
fn _545() { let _: fn(&kvserver::resp::server::ServerHandle, Duration) = <kvserver::resp::server::ServerHandle>::shutdown; }
trait _546: Clone + Send + Sync + Unpin {} impl _546 for kvserver::resp::server::ServerHandle {}
use kvserver::service as _;
fn _549() { let _: fn(Arc<Node>) -> KvServer<KvService> = <KvService>::new; }
trait _550: Kv + Clone + Debug + Send + Sync + Unpin {} impl _550 for KvService {}
use kvserver::service::proto as _;
fn _553(mut x: ExecuteRequest) { if let ExecuteRequest { r#batch: x0, r#no_forward: x1, .. } = &x { let _: *const Bytes = x0; let _: *const bool = x1; } }
trait _554: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _554 for ExecuteRequest {}
fn _556(mut x: ExecuteResponse) { x = ExecuteResponse { r#answers: any(), r#leader: any() }; if let ExecuteResponse { r#answers: x0, r#leader: x1, .. } = &x { let _: *const Bytes = x0; let _: *const String = x1; } }
trait _557: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _557 for ExecuteResponse {}
fn _559<This: Kv>() { let _: fn(&This, &CallContext, ExecuteRequest) -> std::result::Result<ExecuteResponse, Status> = <This as Kv>::execute; }
fn _560<This: Kv>() { let _: fn(&This, &CallContext, StatusRequest) -> std::result::Result<StatusResponse, Status> = <This as Kv>::status; }
fn _561<This: Kv>() { let _: fn(&This, &str) -> Dispatch = <This as Kv>::dispatch; }
fn _562() { struct This; impl Kv for This {
    fn execute(self: &This, _: &CallContext, _: ExecuteRequest) -> std::result::Result<ExecuteResponse, Status> { any() }
    fn status(self: &This, _: &CallContext, _: StatusRequest) -> std::result::Result<StatusResponse, Status> { any() }
} }
fn _563() { trait Supertraits: Send + Sync + 'static {} impl<T: Kv> Supertraits for T {} }
fn _564(_: &dyn Kv) {  }
trait _565: Kv {} impl _565 for KvService {}
fn _567<'this>() { let _: fn(&'this KvClient) -> &'this Channel = <KvClient>::channel; }
fn _568<C>() where C: Caller { let _: fn(C) -> KvClient<C> = <KvClient<C>>::new; }
fn _569<'this, C>() where C: Caller { let _: fn(&'this KvClient<C>) -> &'this C = <KvClient<C>>::caller; }
fn _570<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<ExecuteResponse, CallError> = <KvClient<C>>::execute; }
fn _571<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &ExecuteRequest, Impl1) -> PendingMessage<ExecuteResponse> = <KvClient<C>>::execute_async; }
fn _572<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &StatusRequest, Impl1) -> std::result::Result<StatusResponse, CallError> = <KvClient<C>>::status; }
fn _573<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &StatusRequest, Impl1) -> PendingMessage<StatusResponse> = <KvClient<C>>::status_async; }
trait _574<C>: Send {} impl<C> _574<C> for KvClient<C> where C: Send {}
trait _575<C>: Sync {} impl<C> _575<C> for KvClient<C> where C: Sync {}
trait _576<C>: Unpin {} impl<C> _576<C> for KvClient<C> where C: Unpin {}
trait _577<C>: UnwindSafe {} impl<C> _577<C> for KvClient<C> where C: UnwindSafe {}
trait _578<C>: RefUnwindSafe {} impl<C> _578<C> for KvClient<C> where C: RefUnwindSafe {}
trait _579<C>: Clone {} impl<C> _579<C> for KvClient<C> where C: Clone {}
trait _580<C>: Debug {} impl<C> _580<C> for KvClient<C> where C: Debug {}
fn _582<T>() where T: Kv { let _: fn(T) -> KvServer<T> = <KvServer<T>>::new; }
trait _583<T>: Send {} impl<T> _583<T> for KvServer<T> where T: Send {}
trait _584<T>: Sync {} impl<T> _584<T> for KvServer<T> where T: Sync {}
trait _585<T>: Unpin {} impl<T> _585<T> for KvServer<T> where T: Unpin {}
trait _586<T>: UnwindSafe {} impl<T> _586<T> for KvServer<T> where T: UnwindSafe {}
trait _587<T>: RefUnwindSafe {} impl<T> _587<T> for KvServer<T> where T: RefUnwindSafe {}
trait _588<T>: Clone {} impl<T> _588<T> for KvServer<T> where T: Clone {}
trait _589<T>: Debug {} impl<T> _589<T> for KvServer<T> where T: Debug {}
trait _590<T>: Service {} impl<T> _590<T> for KvServer<T> where T: Kv {}
fn _592(mut x: StatusRequest) { x = StatusRequest {  }; }
trait _593: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _593 for StatusRequest {}
fn _595(mut x: StatusResponse) { x = StatusResponse { r#json: any() }; if let StatusResponse { r#json: x0, .. } = &x { let _: *const String = x0; } }
trait _596: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _596 for StatusResponse {}
use kvserver::store as _;
fn _599() { let _: fn(&Frozen) -> Summary = <Frozen>::summary; }
fn _600() { let _: fn(&Frozen, &mut (dyn std::io::Write)) -> std::io::Result<()> = <Frozen>::write; }
trait _601: FrozenState + Debug + Send + Sync + Unpin {} impl _601 for Frozen {}
fn _603() { let _: fn() -> KvMachine = <KvMachine>::new; }
fn _604() { let _: fn(&KvMachine) -> Store = <KvMachine>::store; }
fn _605() { let _: fn(&mut KvMachine, u64, Bytes) -> kvserver::command::write::Outcome = <KvMachine>::apply_command; }
fn _606() { let _: fn(&mut KvMachine, u64) = <KvMachine>::publish; }
fn _607() { let _: fn(&KvMachine) -> Summary = <KvMachine>::summary; }
fn _608() { let _: fn(&KvMachine) -> Frozen = <KvMachine>::frozen; }
fn _609() { let _: fn(&mut KvMachine, &mut (dyn std::io::Read)) -> std::result::Result<(), SnapshotError> = <KvMachine>::restore_from; }
trait _610: StateMachine<Output = kvserver::command::write::Outcome> + Default + Debug + Send + Sync + Unpin {} impl _610 for KvMachine {}
use kvserver::store::MAX_SESSIONS as _;
const _: *const usize = &kvserver::store::MAX_SESSIONS;
use kvserver::store::MAX_SESSION_BYTES as _;
const _: *const usize = &kvserver::store::MAX_SESSION_BYTES;
fn _616() { let _: fn(&Pin) -> u64 = <Pin>::revision; }
fn _617() { let _: fn(&Pin, &Bytes) -> Option<Bytes> = <Pin>::get; }
fn _618() { let _: fn(&Pin, Option<&Bytes>, &Bytes, u32, bool) -> kvserver::command::read::ScanPage = <Pin>::page; }
trait _619: Debug + Send + Sync + Unpin + Drop {} impl _619 for Pin {}
fn _621(mut x: SnapshotError) { x = SnapshotError::Io(any()); if let SnapshotError::Io { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _622(mut x: SnapshotError) { x = SnapshotError::Foreign(any()); if let SnapshotError::Foreign { 0: x0, .. } = &x { let _: *const [u8; 8] = x0; } }
fn _623(mut x: SnapshotError) { x = SnapshotError::Damaged { r#block: any(), r#what: any() }; if let SnapshotError::Damaged { r#block: x0, r#what: x1, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; } }
fn _624(mut x: SnapshotError) { x = SnapshotError::Mismatch { r#expected: any(), r#found: any() }; if let SnapshotError::Mismatch { r#expected: x0, r#found: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
fn _625(x: SnapshotError) { use SnapshotError as E; match x { E::Io { .. } => {} E::Foreign { .. } => {} E::Damaged { .. } => {} E::Mismatch { .. } => {} } }
trait _626: From<std::io::Error> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _626 for SnapshotError {}
fn _628() { let _: fn(&Store) -> View = <Store>::view; }
fn _629() { let _: fn(&Store) -> Summary = <Store>::summary; }
fn _630() { let _: fn(&Store, &kvserver::command::read::Read) -> kvserver::command::read::ReadOutcome = <Store>::read; }
trait _631: Clone + Debug + Send + Sync + Unpin {} impl _631 for Store {}
fn _633(mut x: Summary) { if let Summary { r#applied_index: x0, r#revision: x1, r#keys: x2, r#live_bytes: x3, r#sessions: x4, r#state_hash: x5, r#versions: x6, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; let _: *const u64 = x6; } }
trait _634: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _634 for Summary {}
fn _636() { let _: fn(&View) -> Summary = <View>::summary; }
fn _637() { let _: fn(&View, &Bytes) -> Option<Bytes> = <View>::get; }
fn _638() { let _: fn(&View) -> Pin = <View>::pin; }
fn _639() { let _: fn(&View, &kvserver::command::read::Read) -> kvserver::command::read::ReadOutcome = <View>::read; }
trait _640: Clone + Debug + Send + Sync + Unpin {} impl _640 for View {}
