//! A released API of `kvserver`, written by tests/api/generate.py. Do not edit.
//!
//! Pinned: 692 auto traits, 32 closed enums, 25 constants, 407 fields, 224 literals, 307 paths, 396 signatures, 703 trait impls, 10 traits, 170 variants.
//!
//! Not pinned:
//! - all but the path of kvserver::metrics::Text, which is text::Text
//! - all but the path of kvserver::metrics::text::Text, which is fiber_runtime::exposition::Text
//! - all but the path of kvserver::metrics::text::labels, which is fiber_runtime::exposition::labels
//! - auto traits of the `impl Trait` that <kvserver::resp::decode::Arguments<'a>>::tail returns
//! - auto traits of the `impl Trait` that <kvserver::resp::decode::Batch>::iter returns
//! - blanket impls
//! - unstable traits: Freeze, StructuralPartialEq, TrivialClone, UnsafeUnpin
//! - values of constants and discriminants
#![allow(warnings)]
fn any<T>() -> T { loop {} }
use bytes::Buf;
use bytes::BufMut;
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
use fiber_rpc::tls::ClientTls;
use fiber_rpc::tls::Plaintext;
use fiber_rpc::tls::ServerTls;
use fiber_rpc::tls::TlsError;
use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::typed::TypedReceiver;
use kvserver::clerk::BlockingClerk;
use kvserver::clerk::Clerk;
use kvserver::clerk::ClerkConfig;
use kvserver::clerk::ClerkError;
use kvserver::clerk::DumpError;
use kvserver::clerk::Lifetime;
use kvserver::clerk::Operation;
use kvserver::clerk::Transaction;
use kvserver::clerk::TransactionOutcome;
use kvserver::clerk::Watch;
use kvserver::clerk::WatchError;
use kvserver::command::codec::Reader;
use kvserver::command::program::Rules;
use kvserver::config::Advertised;
use kvserver::config::ConfigError;
use kvserver::config::NodeAddresses;
use kvserver::config::NodeTls;
use kvserver::config::Origin;
use kvserver::config::Password;
use kvserver::config::TlsClients;
use kvserver::config::settings::Key;
use kvserver::logging::Control;
use kvserver::logging::Format;
use kvserver::logging::LogError;
use kvserver::logging::writer::Line;
use kvserver::metrics::Registry;
use kvserver::metrics::process::Usage;
use kvserver::node::Node;
use kvserver::node::NodeError;
use kvserver::node::Options;
use kvserver::resp::decode::Arguments;
use kvserver::resp::decode::Batch;
use kvserver::resp::decode::Decoder;
use kvserver::resp::encode::Output;
use kvserver::service::KvService;
use kvserver::service::proto::ChangeKind;
use kvserver::service::proto::ChangeMemberRequest;
use kvserver::service::proto::DumpPart;
use kvserver::service::proto::DumpRequest;
use kvserver::service::proto::EndTermRequest;
use kvserver::service::proto::EndTermResponse;
use kvserver::service::proto::ExecuteRequest;
use kvserver::service::proto::ExecuteResponse;
use kvserver::service::proto::IntroduceRequest;
use kvserver::service::proto::IntroduceResponse;
use kvserver::service::proto::KeyChange;
use kvserver::service::proto::Kv;
use kvserver::service::proto::KvBackup;
use kvserver::service::proto::KvBackupClient;
use kvserver::service::proto::KvBackupServer;
use kvserver::service::proto::KvClient;
use kvserver::service::proto::KvMembers;
use kvserver::service::proto::KvMembersClient;
use kvserver::service::proto::KvMembersServer;
use kvserver::service::proto::KvPeer;
use kvserver::service::proto::KvPeerClient;
use kvserver::service::proto::KvPeerServer;
use kvserver::service::proto::KvProgram;
use kvserver::service::proto::KvProgramClient;
use kvserver::service::proto::KvProgramServer;
use kvserver::service::proto::KvScan;
use kvserver::service::proto::KvScanClient;
use kvserver::service::proto::KvScanServer;
use kvserver::service::proto::KvServer;
use kvserver::service::proto::KvStream;
use kvserver::service::proto::KvStreamClient;
use kvserver::service::proto::KvStreamServer;
use kvserver::service::proto::KvWatch;
use kvserver::service::proto::KvWatchClient;
use kvserver::service::proto::KvWatchServer;
use kvserver::service::proto::ListMembersRequest;
use kvserver::service::proto::MemberChange;
use kvserver::service::proto::MemberEntry;
use kvserver::service::proto::MemberList;
use kvserver::service::proto::PageRequest;
use kvserver::service::proto::PageResponse;
use kvserver::service::proto::ReplaceRequest;
use kvserver::service::proto::ReplaceResponse;
use kvserver::service::proto::StatusRequest;
use kvserver::service::proto::StatusResponse;
use kvserver::service::proto::TransferRequest;
use kvserver::service::proto::TransferResponse;
use kvserver::service::proto::WatchPart;
use kvserver::service::proto::WatchRequest;
use kvserver::store::Frozen;
use kvserver::store::KvMachine;
use kvserver::store::Pin;
use kvserver::store::SnapshotError;
use kvserver::store::Store;
use kvserver::store::Summary;
use kvserver::store::View;
use kvserver::traces::Endpoint;
use kvserver::traces::Share;
use kvserver::traces::otlp::AnyValue;
use kvserver::traces::otlp::ExportRequest;
use kvserver::traces::otlp::KeyValue;
use kvserver::traces::otlp::Resource;
use kvserver::traces::otlp::ResourceSpans;
use kvserver::traces::otlp::Scope;
use kvserver::traces::otlp::ScopeSpans;
use kvserver::traces::otlp::Span;
use kvserver::traces::otlp::SpanStatus;
use kvserver::traces::otlp::Value;
use prost::Message;
use prost::UnknownEnumValue;
use prost::encoding::DecodeContext;
use prost::encoding::WireType;
use raft_core::core::NodeId;
use raft_core::replica::FrozenState;
use raft_core::replica::ReplicaError;
use raft_core::replica::StateMachine;
use serde::Deserialize;
use serde::Serialize;
use std::borrow::Cow;
use std::boxed::Box;
use std::clone::Clone;
use std::cmp::Eq;
use std::cmp::Ord;
use std::cmp::PartialEq;
use std::cmp::PartialOrd;
use std::convert::From;
use std::convert::Into;
use std::convert::TryFrom;
use std::default::Default;
use std::fmt::Debug;
use std::fmt::Display;
use std::hash::Hash;
use std::iter::ExactSizeIterator;
use std::iter::IntoIterator;
use std::marker::Copy;
use std::marker::Send;
use std::marker::Sized;
use std::marker::Sync;
use std::marker::Unpin;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::ops::Drop;
use std::ops::Fn;
use std::ops::FnMut;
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
fn _3() { let _: fn(Vec<SocketAddr>, ClerkConfig, Option<ClientTls>) -> std::io::Result<BlockingClerk> = <BlockingClerk>::with_tls; }
fn _4() { let _: fn(BlockingClerk, kvserver::command::read::ReadMode) -> BlockingClerk = <BlockingClerk>::with_read_mode; }
fn _5<T, Impl1>() where T: Send + 'static, Impl1: FnOnce(&Clerk) -> T + Send + 'static { let _: fn(&BlockingClerk, Impl1) -> T = <BlockingClerk>::run; }
fn _6<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0) -> std::result::Result<Option<Bytes>, ClerkError> = <BlockingClerk>::get; }
fn _7<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::put; }
fn _8<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::append; }
fn _9() { let _: fn(&BlockingClerk, Vec<Bytes>) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::delete; }
fn _10<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Option<Bytes>, Impl1) -> std::result::Result<(bool, Option<Bytes>), ClerkError> = <BlockingClerk>::compare_and_swap; }
fn _11<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, i64) -> std::result::Result<i64, ClerkError> = <BlockingClerk>::increment; }
fn _12<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1, Duration) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::put_for; }
fn _13<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Duration) -> std::result::Result<bool, ClerkError> = <BlockingClerk>::expire; }
fn _14<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0) -> std::result::Result<bool, ClerkError> = <BlockingClerk>::persist; }
fn _15<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0) -> std::result::Result<Lifetime, ClerkError> = <BlockingClerk>::time_to_live; }
fn _16() { let _: fn(&BlockingClerk, Vec<Operation>) -> std::result::Result<Vec<kvserver::command::program::Reply>, ClerkError> = <BlockingClerk>::batch; }
fn _17() { let _: fn(&BlockingClerk, Transaction) -> std::result::Result<TransactionOutcome, ClerkError> = <BlockingClerk>::transact; }
fn _18<Impl0>() where Impl0: FnMut(&[kvserver::command::change::Change], u64) -> ControlFlow<()> + Send + 'static { let _: fn(&BlockingClerk, Watch, Impl0) -> std::result::Result<(), WatchError> = <BlockingClerk>::watch; }
fn _19<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Option<Bytes>, u32, bool) -> std::result::Result<kvserver::command::read::ScanPage, ClerkError> = <BlockingClerk>::scan; }
fn _20() { let _: fn(&BlockingClerk, SocketAddr) -> std::result::Result<kvserver::command::backend::NodeStatus, ClerkError> = <BlockingClerk>::status; }
trait _21: Debug + Send + Sync + Unpin {} impl _21 for BlockingClerk {}
fn _23<Impl0>() where Impl0: FnMut(&[u8]) -> std::io::Result<()> { let _: fn(&Clerk, Impl0) -> std::result::Result<(), DumpError> = <Clerk>::dump; }
fn _24() { let _: fn(&Clerk, &[kvserver::command::program::Program]) -> std::result::Result<(), ClerkError> = <Clerk>::repeat_until_done; }
fn _25() { let _: fn(&Clerk) -> std::result::Result<Vec<MemberEntry>, ClerkError> = <Clerk>::members; }
fn _26() { let _: fn(&Clerk, &ChangeMemberRequest) -> std::result::Result<(), ClerkError> = <Clerk>::change_member; }
fn _27() { let _: fn(&Clerk, u64) -> std::result::Result<(), ClerkError> = <Clerk>::transfer_leadership; }
fn _28() { let _: fn(&Clerk, Transaction) -> std::result::Result<TransactionOutcome, ClerkError> = <Clerk>::transact; }
fn _29() { let _: fn(&Clerk, Vec<Operation>) -> std::result::Result<Vec<kvserver::command::program::Reply>, ClerkError> = <Clerk>::batch; }
fn _30<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1, Duration) -> std::result::Result<u64, ClerkError> = <Clerk>::put_for; }
fn _31<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, Duration) -> std::result::Result<bool, ClerkError> = <Clerk>::expire; }
fn _32<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0) -> std::result::Result<bool, ClerkError> = <Clerk>::persist; }
fn _33<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0) -> std::result::Result<Lifetime, ClerkError> = <Clerk>::time_to_live; }
fn _34<Impl0>() where Impl0: FnMut(&[kvserver::command::change::Change], u64) -> ControlFlow<()> { let _: fn(&Clerk, Watch, Impl0) -> std::result::Result<(), WatchError> = <Clerk>::watch; }
fn _35() { let _: fn(Vec<SocketAddr>, ClerkConfig) -> std::io::Result<Clerk> = <Clerk>::new; }
fn _36() { let _: fn(Vec<SocketAddr>, ClerkConfig, Option<ClientTls>) -> std::io::Result<Clerk> = <Clerk>::with_tls; }
fn _37() { let _: fn(Clerk, kvserver::command::read::ReadMode) -> Clerk = <Clerk>::with_read_mode; }
fn _38<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0) -> std::result::Result<Option<Bytes>, ClerkError> = <Clerk>::get; }
fn _39<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <Clerk>::put; }
fn _40<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <Clerk>::append; }
fn _41() { let _: fn(&Clerk, Vec<Bytes>) -> std::result::Result<u64, ClerkError> = <Clerk>::delete; }
fn _42<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Option<Bytes>, Impl1) -> std::result::Result<(bool, Option<Bytes>), ClerkError> = <Clerk>::compare_and_swap; }
fn _43<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, i64) -> std::result::Result<i64, ClerkError> = <Clerk>::increment; }
fn _44<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, Option<Bytes>, u32, bool) -> std::result::Result<kvserver::command::read::ScanPage, ClerkError> = <Clerk>::scan; }
fn _45() { let _: fn(&Clerk, kvserver::command::read::Read) -> std::result::Result<kvserver::command::read::ReadOutcome, ClerkError> = <Clerk>::read; }
fn _46() { let _: fn(&Clerk, kvserver::command::write::Write) -> std::result::Result<kvserver::command::write::Outcome, ClerkError> = <Clerk>::write; }
fn _47() { let _: fn(&Clerk, SocketAddr) -> std::result::Result<kvserver::command::backend::NodeStatus, ClerkError> = <Clerk>::status; }
trait _48: Clone + Debug + Send + Sync + Unpin {} impl _48 for Clerk {}
fn _50(mut x: ClerkConfig) { x = ClerkConfig { r#timeout: any(), r#attempt_timeout: any(), r#backoff: any(), r#max_backoff: any(), r#max_idle_sessions: any() }; if let ClerkConfig { r#timeout: x0, r#attempt_timeout: x1, r#backoff: x2, r#max_backoff: x3, r#max_idle_sessions: x4, .. } = &x { let _: *const Duration = x0; let _: *const Duration = x1; let _: *const Duration = x2; let _: *const Duration = x3; let _: *const usize = x4; } }
trait _51: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _51 for ClerkConfig {}
fn _53(mut x: ClerkError) { x = ClerkError::NotAppended { r#reason: any() }; if let ClerkError::NotAppended { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _54(mut x: ClerkError) { x = ClerkError::OutcomeUnknown { r#reason: any() }; if let ClerkError::OutcomeUnknown { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _55(mut x: ClerkError) { x = ClerkError::Rejected(any()); if let ClerkError::Rejected { 0: x0, .. } = &x { let _: *const kvserver::command::write::CommandError = x0; } }
fn _56(mut x: ClerkError) { x = ClerkError::Invalid { r#message: any() }; if let ClerkError::Invalid { r#message: x0, .. } = &x { let _: *const String = x0; } }
fn _57(x: ClerkError) { use ClerkError as E; match x { E::NotAppended { .. } => {} E::OutcomeUnknown { .. } => {} E::Rejected { .. } => {} E::Invalid { .. } => {} } }
trait _58: Clone + Eq + PartialEq + From<kvserver::command::write::CommandError> + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _58 for ClerkError {}
trait _59: From<ClerkError> {} impl _59 for DumpError {}
fn _61(mut x: DumpError) { x = DumpError::Clerk(any()); if let DumpError::Clerk { 0: x0, .. } = &x { let _: *const ClerkError = x0; } }
fn _62(mut x: DumpError) { x = DumpError::Write(any()); if let DumpError::Write { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _63(x: DumpError) { use DumpError as E; match x { E::Clerk { .. } => {} E::Write { .. } => {} } }
trait _64: From<ClerkError> + From<std::io::Error> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _64 for DumpError {}
fn _66(mut x: Lifetime) { x = Lifetime::Missing; }
fn _67(mut x: Lifetime) { x = Lifetime::Endless; }
fn _68(mut x: Lifetime) { x = Lifetime::Left(any()); if let Lifetime::Left { 0: x0, .. } = &x { let _: *const Duration = x0; } }
fn _69(x: Lifetime) { use Lifetime as E; match x { E::Missing { .. } => {} E::Endless { .. } => {} E::Left { .. } => {} } }
trait _70: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _70 for Lifetime {}
fn _72<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: IntoIterator<Item = Impl0> { let _: fn(Impl1) -> Operation = <Operation>::command; }
fn _73<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::get; }
fn _74<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(Impl0, Impl1) -> Operation = <Operation>::put; }
fn _75() { let _: fn(Operation, Duration) -> Operation = <Operation>::ending_after; }
fn _76<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(Impl0, Impl1) -> Operation = <Operation>::append; }
fn _77<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::delete; }
fn _78<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0, i64) -> Operation = <Operation>::increment; }
fn _79<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0, Duration) -> Operation = <Operation>::expire; }
fn _80<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::persist; }
fn _81<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::time_to_live; }
fn _82<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::revision; }
trait _83: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _83 for Operation {}
fn _85() { let _: fn() -> Transaction = <Transaction>::new; }
fn _86<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0, kvserver::command::choice::Test) -> Transaction = <Transaction>::when; }
fn _87<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(Transaction, Impl0, Impl1) -> Transaction = <Transaction>::when_value; }
fn _88<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0) -> Transaction = <Transaction>::when_exists; }
fn _89<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0) -> Transaction = <Transaction>::when_missing; }
fn _90<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0, u64) -> Transaction = <Transaction>::when_revision; }
fn _91() { let _: fn(Transaction, Operation) -> Transaction = <Transaction>::then; }
fn _92() { let _: fn(Transaction, Operation) -> Transaction = <Transaction>::otherwise; }
trait _93: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _93 for Transaction {}
fn _95(mut x: TransactionOutcome) { if let TransactionOutcome { r#holds: x0, r#revision: x1, r#replies: x2, .. } = &x { let _: *const bool = x0; let _: *const u64 = x1; let _: *const Vec<kvserver::command::program::Reply> = x2; } }
trait _96: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _96 for TransactionOutcome {}
fn _98<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Watch = <Watch>::key; }
fn _99<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Watch = <Watch>::prefix; }
fn _100() { let _: fn(Watch, u64) -> Watch = <Watch>::from; }
trait _101: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _101 for Watch {}
fn _103(mut x: WatchError) { x = WatchError::Compacted { r#from: any(), r#oldest: any() }; if let WatchError::Compacted { r#from: x0, r#oldest: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
fn _104(mut x: WatchError) { x = WatchError::Lost { r#reason: any(), r#next: any() }; if let WatchError::Lost { r#reason: x0, r#next: x1, .. } = &x { let _: *const String = x0; let _: *const u64 = x1; } }
trait _105: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _105 for WatchError {}
use kvserver::command as _;
use kvserver::command::APPLICATION_VERSION as _;
const _: *const u16 = &kvserver::command::APPLICATION_VERSION;
use kvserver::command::Activity as _;
fn _110(x: kvserver::command::Activity) { let _: kvserver::command::backend::Activity = x; }
use kvserver::command::Backend as _;
fn _112<This: kvserver::command::Backend>() { let _: fn(&This, Vec<kvserver::command::backend::Request>, Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::Backend>::execute; }
fn _113<This: kvserver::command::Backend>() { let _: fn(&This, u64, u32, Instant, kvserver::command::read::ReadMode) -> std::result::Result<kvserver::command::read::KeyPage, kvserver::command::backend::KvError> = <This as kvserver::command::Backend>::scan; }
fn _114<This: kvserver::command::Backend>() { let _: fn(&This, &[kvserver::command::backend::Request], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::Backend>::execute_some; }
fn _115<This: kvserver::command::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::Backend>::takes_programs; }
fn _116<This: kvserver::command::Backend>() { let _: fn(&This, &[kvserver::command::program::Program], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::program::Reply, kvserver::command::backend::KvError>> = <This as kvserver::command::Backend>::run; }
fn _117<This: kvserver::command::Backend>() { let _: fn(&This) -> Option<Bytes> = <This as kvserver::command::Backend>::users; }
fn _118<This: kvserver::command::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::Backend>::knows_users; }
fn _119<This: kvserver::command::Backend>() { let _: fn(&This) -> std::result::Result<(), kvserver::command::backend::KvError> = <This as kvserver::command::Backend>::keeps_users; }
fn _120<This: kvserver::command::Backend>() { let _: fn(&This) -> kvserver::command::backend::NodeStatus = <This as kvserver::command::Backend>::status; }
fn _121<This: kvserver::command::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::NodeStatus> = <This as kvserver::command::Backend>::cluster; }
fn _122<This: kvserver::command::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::DatabaseCounts> = <This as kvserver::command::Backend>::databases; }
fn _123<This: kvserver::command::Backend>() { let _: fn(&This) -> usize = <This as kvserver::command::Backend>::remembered_scripts; }
fn _124<This: kvserver::command::Backend>() { let _: fn(&This) -> u64 = <This as kvserver::command::Backend>::ended_keys; }
fn _125<This: kvserver::command::Backend>() { let _: fn(&This) -> Option<u64> = <This as kvserver::command::Backend>::max_memory; }
fn _126<This: kvserver::command::Backend>() { let _: fn(&This, u64) = <This as kvserver::command::Backend>::set_max_memory; }
fn _127<This: kvserver::command::Backend>() { let _: fn(&This) -> Option<&'static str> = <This as kvserver::command::Backend>::refusal_to_queue; }
fn _128<This: kvserver::command::Backend>() { let _: fn(&This, &mut String) = <This as kvserver::command::Backend>::metrics; }
fn _129<This: kvserver::command::Backend>() { let _: fn(&This) -> std::result::Result<(), String> = <This as kvserver::command::Backend>::ready; }
fn _130() { struct This; impl kvserver::command::Backend for This {
    fn execute(self: &This, _: Vec<kvserver::command::backend::Request>, _: Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> { any() }
    fn status(self: &This) -> kvserver::command::backend::NodeStatus { any() }
    fn metrics(self: &This, _: &mut String) { any() }
    fn ready(self: &This) -> std::result::Result<(), String> { any() }
} }
fn _131() { trait Supertraits: Send + Sync + 'static {} impl<T: kvserver::command::Backend> Supertraits for T {} }
fn _132(_: &dyn kvserver::command::Backend) {  }
trait _133: kvserver::command::backend::Backend {} impl _133 for Node {}
use kvserver::command::BackupStatus as _;
fn _135(x: kvserver::command::BackupStatus) { let _: kvserver::command::backend::BackupStatus = x; }
use kvserver::command::Call as _;
fn _137(x: kvserver::command::Call) { let _: kvserver::command::program::Call = x; }
use kvserver::command::Change as _;
fn _139(x: kvserver::command::Change) { let _: kvserver::command::change::Change = x; }
use kvserver::command::Choice as _;
fn _141(x: kvserver::command::Choice) { let _: kvserver::command::choice::Choice = x; }
use kvserver::command::Command as _;
fn _143(x: kvserver::command::Command) { let _: kvserver::command::write::Command = x; }
use kvserver::command::CommandError as _;
fn _145(x: kvserver::command::CommandError) { let _: kvserver::command::write::CommandError = x; }
use kvserver::command::Compare as _;
fn _147(x: kvserver::command::Compare) { let _: kvserver::command::choice::Compare = x; }
use kvserver::command::Condition as _;
fn _149(x: kvserver::command::Condition) { let _: kvserver::command::write::Condition = x; }
use kvserver::command::DatabaseCounts as _;
fn _151(x: kvserver::command::DatabaseCounts) { let _: kvserver::command::backend::DatabaseCounts = x; }
use kvserver::command::DecodeError as _;
fn _153(x: kvserver::command::DecodeError) { let _: kvserver::command::codec::DecodeError = x; }
use kvserver::command::Event as _;
fn _155(x: kvserver::command::Event) { let _: kvserver::command::change::Event = x; }
use kvserver::command::FIRST_APPLICATION_VERSION as _;
const _: *const u16 = &kvserver::command::FIRST_APPLICATION_VERSION;
use kvserver::command::KeyPage as _;
fn _159(x: kvserver::command::KeyPage) { let _: kvserver::command::read::KeyPage = x; }
use kvserver::command::KvError as _;
fn _161(x: kvserver::command::KvError) { let _: kvserver::command::backend::KvError = x; }
use kvserver::command::Limits as _;
fn _163(x: kvserver::command::Limits) { let _: kvserver::command::write::Limits = x; }
use kvserver::command::Member as _;
fn _165(x: kvserver::command::Member) { let _: kvserver::command::backend::Member = x; }
use kvserver::command::NodeStatus as _;
fn _167(x: kvserver::command::NodeStatus) { let _: kvserver::command::backend::NodeStatus = x; }
use kvserver::command::Outcome as _;
fn _169(x: kvserver::command::Outcome) { let _: kvserver::command::write::Outcome = x; }
use kvserver::command::Program as _;
fn _171(x: kvserver::command::Program) { let _: kvserver::command::program::Program = x; }
use kvserver::command::Read as _;
fn _173(x: kvserver::command::Read) { let _: kvserver::command::read::Read = x; }
use kvserver::command::ReadMode as _;
fn _175(x: kvserver::command::ReadMode) { let _: kvserver::command::read::ReadMode = x; }
use kvserver::command::ReadOutcome as _;
fn _177(x: kvserver::command::ReadOutcome) { let _: kvserver::command::read::ReadOutcome = x; }
use kvserver::command::Refusal as _;
fn _179(x: kvserver::command::Refusal) { let _: kvserver::command::backend::Refusal = x; }
use kvserver::command::Relation as _;
fn _181(x: kvserver::command::Relation) { let _: kvserver::command::choice::Relation = x; }
use kvserver::command::Reply as _;
fn _183(x: kvserver::command::Reply) { let _: kvserver::command::program::Reply = x; }
use kvserver::command::Request as _;
fn _185(x: kvserver::command::Request) { let _: kvserver::command::backend::Request = x; }
use kvserver::command::Response as _;
fn _187(x: kvserver::command::Response) { let _: kvserver::command::backend::Response = x; }
use kvserver::command::Role as _;
fn _189(x: kvserver::command::Role) { let _: kvserver::command::backend::Role = x; }
use kvserver::command::ScanPage as _;
fn _191(x: kvserver::command::ScanPage) { let _: kvserver::command::read::ScanPage = x; }
use kvserver::command::Session as _;
fn _193(x: kvserver::command::Session) { let _: kvserver::command::write::Session = x; }
use kvserver::command::Test as _;
fn _195(x: kvserver::command::Test) { let _: kvserver::command::choice::Test = x; }
use kvserver::command::Watched as _;
fn _197(x: kvserver::command::Watched) { let _: kvserver::command::program::Watched = x; }
use kvserver::command::Write as _;
fn _199(x: kvserver::command::Write) { let _: kvserver::command::write::Write = x; }
use kvserver::command::backend as _;
use kvserver::command::backend::Activity as _;
fn _202(mut x: kvserver::command::backend::Activity) { if let kvserver::command::backend::Activity { r#requests: x0, r#timed_requests: x1, r#request_us: x2, r#clients: x3, r#processor_ms: x4, r#memory_bytes: x5, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; } }
trait _203: Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _203 for kvserver::command::backend::Activity {}
trait _204<'de>: Deserialize<'de> {} impl<'de> _204<'de> for kvserver::command::backend::Activity where kvserver::command::backend::Activity: Default {}
use kvserver::command::backend::Backend as _;
fn _206<This: kvserver::command::backend::Backend>() { let _: fn(&This, Vec<kvserver::command::backend::Request>, Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::backend::Backend>::execute; }
fn _207<This: kvserver::command::backend::Backend>() { let _: fn(&This, u64, u32, Instant, kvserver::command::read::ReadMode) -> std::result::Result<kvserver::command::read::KeyPage, kvserver::command::backend::KvError> = <This as kvserver::command::backend::Backend>::scan; }
fn _208<This: kvserver::command::backend::Backend>() { let _: fn(&This, &[kvserver::command::backend::Request], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::backend::Backend>::execute_some; }
fn _209<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::backend::Backend>::takes_programs; }
fn _210<This: kvserver::command::backend::Backend>() { let _: fn(&This, &[kvserver::command::program::Program], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::program::Reply, kvserver::command::backend::KvError>> = <This as kvserver::command::backend::Backend>::run; }
fn _211<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Option<Bytes> = <This as kvserver::command::backend::Backend>::users; }
fn _212<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::backend::Backend>::knows_users; }
fn _213<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> std::result::Result<(), kvserver::command::backend::KvError> = <This as kvserver::command::backend::Backend>::keeps_users; }
fn _214<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> kvserver::command::backend::NodeStatus = <This as kvserver::command::backend::Backend>::status; }
fn _215<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::NodeStatus> = <This as kvserver::command::backend::Backend>::cluster; }
fn _216<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::DatabaseCounts> = <This as kvserver::command::backend::Backend>::databases; }
fn _217<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> usize = <This as kvserver::command::backend::Backend>::remembered_scripts; }
fn _218<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> u64 = <This as kvserver::command::backend::Backend>::ended_keys; }
fn _219<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Option<u64> = <This as kvserver::command::backend::Backend>::max_memory; }
fn _220<This: kvserver::command::backend::Backend>() { let _: fn(&This, u64) = <This as kvserver::command::backend::Backend>::set_max_memory; }
fn _221<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Option<&'static str> = <This as kvserver::command::backend::Backend>::refusal_to_queue; }
fn _222<This: kvserver::command::backend::Backend>() { let _: fn(&This, &mut String) = <This as kvserver::command::backend::Backend>::metrics; }
fn _223<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> std::result::Result<(), String> = <This as kvserver::command::backend::Backend>::ready; }
fn _224() { struct This; impl kvserver::command::backend::Backend for This {
    fn execute(self: &This, _: Vec<kvserver::command::backend::Request>, _: Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> { any() }
    fn status(self: &This) -> kvserver::command::backend::NodeStatus { any() }
    fn metrics(self: &This, _: &mut String) { any() }
    fn ready(self: &This) -> std::result::Result<(), String> { any() }
} }
fn _225() { trait Supertraits: Send + Sync + 'static {} impl<T: kvserver::command::backend::Backend> Supertraits for T {} }
fn _226(_: &dyn kvserver::command::backend::Backend) {  }
trait _227: kvserver::command::backend::Backend {} impl _227 for Node {}
use kvserver::command::backend::BackupStatus as _;
fn _229(mut x: kvserver::command::backend::BackupStatus) { if let kvserver::command::backend::BackupStatus { r#last_ms: x0, r#file: x1, r#problem: x2, r#failed_ms: x3, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const String = x2; let _: *const u64 = x3; } }
trait _230: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _230 for kvserver::command::backend::BackupStatus {}
trait _231<'de>: Deserialize<'de> {} impl<'de> _231<'de> for kvserver::command::backend::BackupStatus where kvserver::command::backend::BackupStatus: Default {}
use kvserver::command::backend::DatabaseCounts as _;
fn _233(mut x: kvserver::command::backend::DatabaseCounts) { if let kvserver::command::backend::DatabaseCounts { r#keys: x0, r#ending: x1, r#bytes: x2, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; } }
fn _234() { let _: fn(&kvserver::command::backend::DatabaseCounts) -> u64 = <kvserver::command::backend::DatabaseCounts>::memory_bytes; }
trait _235: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _235 for kvserver::command::backend::DatabaseCounts {}
use kvserver::command::backend::KvError as _;
fn _237(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::NotAppended { r#reason: any(), r#leader: any() }; if let kvserver::command::backend::KvError::NotAppended { r#reason: x0, r#leader: x1, .. } = &x { let _: *const kvserver::command::backend::Refusal = x0; let _: *const Option<NodeId> = x1; } }
fn _238(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::OutcomeUnknown { r#reason: any() }; if let kvserver::command::backend::KvError::OutcomeUnknown { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _239(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::Invalid { r#message: any() }; if let kvserver::command::backend::KvError::Invalid { r#message: x0, .. } = &x { let _: *const String = x0; } }
fn _240(x: kvserver::command::backend::KvError) { use kvserver::command::backend::KvError as E; match x { E::NotAppended { .. } => {} E::OutcomeUnknown { .. } => {} E::Invalid { .. } => {} } }
fn _241() { let _: fn(kvserver::command::backend::Refusal) -> kvserver::command::backend::KvError = <kvserver::command::backend::KvError>::refused; }
trait _242: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _242 for kvserver::command::backend::KvError {}
use kvserver::command::backend::MAX_BATCH_REQUESTS as _;
const _: *const usize = &kvserver::command::backend::MAX_BATCH_REQUESTS;
use kvserver::command::backend::Member as _;
fn _246(mut x: kvserver::command::backend::Member) { x = kvserver::command::backend::Member { r#id: any(), r#rpc: any(), r#resp: any(), r#http: any() }; if let kvserver::command::backend::Member { r#id: x0, r#rpc: x1, r#resp: x2, r#http: x3, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const String = x2; let _: *const String = x3; } }
trait _247: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _247 for kvserver::command::backend::Member {}
trait _248<'de>: Deserialize<'de> {} impl<'de> _248<'de> for kvserver::command::backend::Member {}
use kvserver::command::backend::NodeStatus as _;
fn _250(mut x: kvserver::command::backend::NodeStatus) { x = kvserver::command::backend::NodeStatus { r#id: any(), r#version: any(), r#pid: any(), r#uptime_ms: any(), r#role: any(), r#term: any(), r#leader_id: any(), r#commit_index: any(), r#applied_index: any(), r#last_log_index: any(), r#snapshot_index: any(), r#revision: any(), r#keys: any(), r#live_bytes: any(), r#sessions: any(), r#fsyncs: any(), r#wal_bytes: any(), r#disk_full: any(), r#open_listeners: any(), r#activity: any(), r#backup: any(), r#state_hash: any(), r#note: any(), r#members: any() }; if let kvserver::command::backend::NodeStatus { r#id: x0, r#version: x1, r#pid: x2, r#uptime_ms: x3, r#role: x4, r#term: x5, r#leader_id: x6, r#commit_index: x7, r#applied_index: x8, r#last_log_index: x9, r#snapshot_index: x10, r#revision: x11, r#keys: x12, r#live_bytes: x13, r#sessions: x14, r#fsyncs: x15, r#wal_bytes: x16, r#disk_full: x17, r#open_listeners: x18, r#activity: x19, r#backup: x20, r#state_hash: x21, r#note: x22, r#members: x23, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const u32 = x2; let _: *const u64 = x3; let _: *const kvserver::command::backend::Role = x4; let _: *const u64 = x5; let _: *const Option<u64> = x6; let _: *const u64 = x7; let _: *const u64 = x8; let _: *const u64 = x9; let _: *const u64 = x10; let _: *const u64 = x11; let _: *const u64 = x12; let _: *const u64 = x13; let _: *const u64 = x14; let _: *const u64 = x15; let _: *const u64 = x16; let _: *const bool = x17; let _: *const Vec<String> = x18; let _: *const kvserver::command::backend::Activity = x19; let _: *const Option<kvserver::command::backend::BackupStatus> = x20; let _: *const String = x21; let _: *const String = x22; let _: *const Vec<kvserver::command::backend::Member> = x23; } }
trait _251: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _251 for kvserver::command::backend::NodeStatus {}
trait _252<'de>: Deserialize<'de> {} impl<'de> _252<'de> for kvserver::command::backend::NodeStatus {}
use kvserver::command::backend::Refusal as _;
fn _254(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::NoLeader; }
fn _255(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::NotLeader; }
fn _256(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::LeaderUnreachable; }
fn _257(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Overloaded; }
fn _258(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Transferring; }
fn _259(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Starting; }
fn _260(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Stopping; }
fn _261(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::DeadlineExceeded; }
fn _262(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Skipped; }
fn _263(x: kvserver::command::backend::Refusal) { use kvserver::command::backend::Refusal as E; match x { E::NoLeader { .. } => {} E::NotLeader { .. } => {} E::LeaderUnreachable { .. } => {} E::Overloaded { .. } => {} E::Transferring { .. } => {} E::Starting { .. } => {} E::Stopping { .. } => {} E::DeadlineExceeded { .. } => {} E::Skipped { .. } => {} } }
trait _264: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _264 for kvserver::command::backend::Refusal {}
use kvserver::command::backend::Request as _;
fn _266(mut x: kvserver::command::backend::Request) { x = kvserver::command::backend::Request::Write(any()); if let kvserver::command::backend::Request::Write { 0: x0, .. } = &x { let _: *const kvserver::command::write::Command = x0; } }
fn _267(mut x: kvserver::command::backend::Request) { x = kvserver::command::backend::Request::Read(any()); if let kvserver::command::backend::Request::Read { 0: x0, .. } = &x { let _: *const kvserver::command::read::Read = x0; } }
fn _268(x: kvserver::command::backend::Request) { use kvserver::command::backend::Request as E; match x { E::Write { .. } => {} E::Read { .. } => {} } }
fn _269() { let _: fn(&kvserver::command::backend::Request) -> usize = <kvserver::command::backend::Request>::payload_bytes; }
fn _270() { let _: fn(&kvserver::command::backend::Request) -> u16 = <kvserver::command::backend::Request>::since; }
trait _271: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _271 for kvserver::command::backend::Request {}
use kvserver::command::backend::Response as _;
fn _273(mut x: kvserver::command::backend::Response) { x = kvserver::command::backend::Response::Written(any()); if let kvserver::command::backend::Response::Written { 0: x0, .. } = &x { let _: *const kvserver::command::write::Outcome = x0; } }
fn _274(mut x: kvserver::command::backend::Response) { x = kvserver::command::backend::Response::Read(any()); if let kvserver::command::backend::Response::Read { 0: x0, .. } = &x { let _: *const kvserver::command::read::ReadOutcome = x0; } }
fn _275(x: kvserver::command::backend::Response) { use kvserver::command::backend::Response as E; match x { E::Written { .. } => {} E::Read { .. } => {} } }
trait _276: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _276 for kvserver::command::backend::Response {}
use kvserver::command::backend::Role as _;
fn _278(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Starting; }
fn _279(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Follower; }
fn _280(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::PreCandidate; }
fn _281(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Candidate; }
fn _282(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Leader; }
fn _283(x: kvserver::command::backend::Role) { use kvserver::command::backend::Role as E; match x { E::Starting { .. } => {} E::Follower { .. } => {} E::PreCandidate { .. } => {} E::Candidate { .. } => {} E::Leader { .. } => {} } }
fn _284() { let _: fn(kvserver::command::backend::Role) -> &'static str = <kvserver::command::backend::Role>::as_str; }
trait _285: Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _285 for kvserver::command::backend::Role {}
trait _286<'de>: Deserialize<'de> {} impl<'de> _286<'de> for kvserver::command::backend::Role {}
use kvserver::command::backend::decode_answers as _;
fn _288() { let _: fn(Bytes) -> std::result::Result<Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>>, kvserver::command::codec::DecodeError> = kvserver::command::backend::decode_answers; }
use kvserver::command::backend::decode_requests as _;
fn _290() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::backend::Request>, kvserver::command::codec::DecodeError> = kvserver::command::backend::decode_requests; }
use kvserver::command::backend::encode_answers as _;
fn _292() { let _: fn(&[std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>]) -> Bytes = kvserver::command::backend::encode_answers; }
use kvserver::command::backend::encode_requests as _;
fn _294() { let _: fn(&[kvserver::command::backend::Request]) -> Bytes = kvserver::command::backend::encode_requests; }
use kvserver::command::change as _;
use kvserver::command::change::Change as _;
fn _297(mut x: kvserver::command::change::Change) { x = kvserver::command::change::Change { r#revision: any(), r#event: any() }; if let kvserver::command::change::Change { r#revision: x0, r#event: x1, .. } = &x { let _: *const u64 = x0; let _: *const kvserver::command::change::Event = x1; } }
trait _298: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _298 for kvserver::command::change::Change {}
trait _299: From<kvserver::command::change::Change> {} impl _299 for KeyChange {}
use kvserver::command::change::Event as _;
fn _301(mut x: kvserver::command::change::Event) { x = kvserver::command::change::Event::Set { r#key: any(), r#value: any(), r#deadline: any() }; if let kvserver::command::change::Event::Set { r#key: x0, r#value: x1, r#deadline: x2, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; let _: *const u64 = x2; } }
fn _302(mut x: kvserver::command::change::Event) { x = kvserver::command::change::Event::Removed { r#key: any() }; if let kvserver::command::change::Event::Removed { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _303(mut x: kvserver::command::change::Event) { x = kvserver::command::change::Event::AllRemoved; }
trait _304: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _304 for kvserver::command::change::Event {}
use kvserver::command::choice as _;
use kvserver::command::choice::Choice as _;
fn _307() { let _: fn(Vec<kvserver::command::choice::Compare>, Vec<kvserver::command::program::Call>, Vec<kvserver::command::program::Call>) -> kvserver::command::choice::Choice = <kvserver::command::choice::Choice>::new; }
fn _308<'this>() { let _: fn(&'this kvserver::command::choice::Choice) -> &'this [kvserver::command::choice::Compare] = <kvserver::command::choice::Choice>::compares; }
fn _309<'this>() { let _: fn(&'this kvserver::command::choice::Choice) -> &'this [kvserver::command::program::Call] = <kvserver::command::choice::Choice>::calls; }
fn _310<'this>() { let _: fn(&'this kvserver::command::choice::Choice, bool) -> &'this [kvserver::command::program::Call] = <kvserver::command::choice::Choice>::branch; }
fn _311() { let _: fn(&kvserver::command::choice::Choice) -> usize = <kvserver::command::choice::Choice>::payload_bytes; }
trait _312: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _312 for kvserver::command::choice::Choice {}
use kvserver::command::choice::Compare as _;
fn _314(mut x: kvserver::command::choice::Compare) { x = kvserver::command::choice::Compare { r#database: any(), r#key: any(), r#test: any() }; if let kvserver::command::choice::Compare { r#database: x0, r#key: x1, r#test: x2, .. } = &x { let _: *const u8 = x0; let _: *const Bytes = x1; let _: *const kvserver::command::choice::Test = x2; } }
trait _315: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _315 for kvserver::command::choice::Compare {}
use kvserver::command::choice::MAX_CHOICE_REPLY_BYTES as _;
const _: *const usize = &kvserver::command::choice::MAX_CHOICE_REPLY_BYTES;
use kvserver::command::choice::MAX_COMPARES as _;
const _: *const usize = &kvserver::command::choice::MAX_COMPARES;
use kvserver::command::choice::Relation as _;
fn _321(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::Equal; }
fn _322(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::NotEqual; }
fn _323(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::Less; }
fn _324(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::LessOrEqual; }
fn _325(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::Greater; }
fn _326(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::GreaterOrEqual; }
fn _327(x: kvserver::command::choice::Relation) { use kvserver::command::choice::Relation as E; match x { E::Equal { .. } => {} E::NotEqual { .. } => {} E::Less { .. } => {} E::LessOrEqual { .. } => {} E::Greater { .. } => {} E::GreaterOrEqual { .. } => {} } }
fn _328<T>() where T: Ord + ?Sized { let _: fn(kvserver::command::choice::Relation, &T, &T) -> bool = <kvserver::command::choice::Relation>::holds; }
trait _329: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _329 for kvserver::command::choice::Relation {}
use kvserver::command::choice::Test as _;
fn _331(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Exists; }
fn _332(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Missing; }
fn _333(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Value(any(), any()); if let kvserver::command::choice::Test::Value { 0: x0, 1: x1, .. } = &x { let _: *const kvserver::command::choice::Relation = x0; let _: *const Bytes = x1; } }
fn _334(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Number(any(), any()); if let kvserver::command::choice::Test::Number { 0: x0, 1: x1, .. } = &x { let _: *const kvserver::command::choice::Relation = x0; let _: *const i64 = x1; } }
fn _335(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Revision(any(), any()); if let kvserver::command::choice::Test::Revision { 0: x0, 1: x1, .. } = &x { let _: *const kvserver::command::choice::Relation = x0; let _: *const u64 = x1; } }
trait _336: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _336 for kvserver::command::choice::Test {}
use kvserver::command::codec as _;
use kvserver::command::codec::DecodeError as _;
fn _339(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Truncated { r#need: any(), r#have: any() }; if let kvserver::command::codec::DecodeError::Truncated { r#need: x0, r#have: x1, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; } }
fn _340(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Version(any()); if let kvserver::command::codec::DecodeError::Version { 0: x0, .. } = &x { let _: *const u8 = x0; } }
fn _341(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Tag { r#what: any(), r#tag: any() }; if let kvserver::command::codec::DecodeError::Tag { r#what: x0, r#tag: x1, .. } = &x { let _: *const &'static str = x0; let _: *const u8 = x1; } }
fn _342(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::TooLarge { r#what: any(), r#value: any(), r#limit: any() }; if let kvserver::command::codec::DecodeError::TooLarge { r#what: x0, r#value: x1, r#limit: x2, .. } = &x { let _: *const &'static str = x0; let _: *const u64 = x1; let _: *const u64 = x2; } }
fn _343(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Varint; }
fn _344(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Text; }
fn _345(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Trailing(any()); if let kvserver::command::codec::DecodeError::Trailing { 0: x0, .. } = &x { let _: *const usize = x0; } }
fn _346(x: kvserver::command::codec::DecodeError) { use kvserver::command::codec::DecodeError as E; match x { E::Truncated { .. } => {} E::Version { .. } => {} E::Tag { .. } => {} E::TooLarge { .. } => {} E::Varint { .. } => {} E::Text { .. } => {} E::Trailing { .. } => {} } }
trait _347: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _347 for kvserver::command::codec::DecodeError {}
fn _349() { let _: fn(Bytes) -> Reader = <Reader>::new; }
fn _350() { let _: fn(&Reader) -> usize = <Reader>::remaining; }
fn _351() { let _: fn(&mut Reader) -> std::result::Result<u8, kvserver::command::codec::DecodeError> = <Reader>::byte; }
fn _352() { let _: fn(&mut Reader) -> std::result::Result<(), kvserver::command::codec::DecodeError> = <Reader>::version; }
fn _353() { let _: fn(&mut Reader) -> std::result::Result<bool, kvserver::command::codec::DecodeError> = <Reader>::flag; }
fn _354() { let _: fn(&mut Reader) -> std::result::Result<u64, kvserver::command::codec::DecodeError> = <Reader>::varint; }
fn _355() { let _: fn(&mut Reader) -> std::result::Result<i64, kvserver::command::codec::DecodeError> = <Reader>::signed; }
fn _356() { let _: fn(&mut Reader) -> std::result::Result<u128, kvserver::command::codec::DecodeError> = <Reader>::wide; }
fn _357() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<Bytes, kvserver::command::codec::DecodeError> = <Reader>::bytes; }
fn _358() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<Option<Bytes>, kvserver::command::codec::DecodeError> = <Reader>::optional; }
fn _359() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<String, kvserver::command::codec::DecodeError> = <Reader>::text; }
fn _360<T, Impl1>() where Impl1: Fn(&mut Reader) -> std::result::Result<T, kvserver::command::codec::DecodeError> { let _: fn(&mut Reader, usize, Impl1) -> std::result::Result<Vec<T>, kvserver::command::codec::DecodeError> = <Reader>::list; }
fn _361() { let _: fn(Reader) -> std::result::Result<(), kvserver::command::codec::DecodeError> = <Reader>::finish; }
trait _362: Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _362 for Reader {}
use kvserver::command::codec::VERSION as _;
const _: *const u8 = &kvserver::command::codec::VERSION;
use kvserver::command::codec::put_bytes as _;
fn _366() { let _: fn(&mut Vec<u8>, &[u8]) = kvserver::command::codec::put_bytes; }
use kvserver::command::codec::put_optional as _;
fn _368() { let _: fn(&mut Vec<u8>, Option<&Bytes>) = kvserver::command::codec::put_optional; }
use kvserver::command::codec::put_signed as _;
fn _370() { let _: fn(&mut Vec<u8>, i64) = kvserver::command::codec::put_signed; }
use kvserver::command::codec::put_varint as _;
fn _372() { let _: fn(&mut Vec<u8>, u64) = kvserver::command::codec::put_varint; }
use kvserver::command::decode_answers as _;
fn _374() { let _: fn(Bytes) -> std::result::Result<Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>>, kvserver::command::codec::DecodeError> = kvserver::command::decode_answers; }
use kvserver::command::decode_requests as _;
fn _376() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::backend::Request>, kvserver::command::codec::DecodeError> = kvserver::command::decode_requests; }
use kvserver::command::encode_answers as _;
fn _378() { let _: fn(&[std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>]) -> Bytes = kvserver::command::encode_answers; }
use kvserver::command::encode_requests as _;
fn _380() { let _: fn(&[kvserver::command::backend::Request]) -> Bytes = kvserver::command::encode_requests; }
use kvserver::command::position as _;
use kvserver::command::position::POSITION_BITS as _;
const _: *const u32 = &kvserver::command::position::POSITION_BITS;
use kvserver::command::position::position as _;
fn _385() { let _: fn(&[u8]) -> u64 = kvserver::command::position::position; }
use kvserver::command::program as _;
use kvserver::command::program::Call as _;
fn _388(mut x: kvserver::command::program::Call) { x = kvserver::command::program::Call { r#database: any(), r#words: any() }; if let kvserver::command::program::Call { r#database: x0, r#words: x1, .. } = &x { let _: *const u8 = x0; let _: *const Vec<Bytes> = x1; } }
fn _389() { let _: fn(&kvserver::command::program::Call) -> usize = <kvserver::command::program::Call>::payload_bytes; }
trait _390: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _390 for kvserver::command::program::Call {}
use kvserver::command::program::DATABASES as _;
const _: *const u8 = &kvserver::command::program::DATABASES;
use kvserver::command::program::MAX_CALLS as _;
const _: *const usize = &kvserver::command::program::MAX_CALLS;
use kvserver::command::program::MAX_PROGRAMS as _;
const _: *const usize = &kvserver::command::program::MAX_PROGRAMS;
use kvserver::command::program::MAX_SHORT_CALLS as _;
const _: *const usize = &kvserver::command::program::MAX_SHORT_CALLS;
use kvserver::command::program::Program as _;
fn _400(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Single(any()); if let kvserver::command::program::Program::Single { 0: x0, .. } = &x { let _: *const kvserver::command::program::Call = x0; } }
fn _401(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Transaction { r#watched: any(), r#calls: any() }; if let kvserver::command::program::Program::Transaction { r#watched: x0, r#calls: x1, .. } = &x { let _: *const Vec<kvserver::command::program::Watched> = x0; let _: *const Vec<kvserver::command::program::Call> = x1; } }
fn _402(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Choice(any()); if let kvserver::command::program::Program::Choice { 0: x0, .. } = &x { let _: *const kvserver::command::choice::Choice = x0; } }
fn _403(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Limited { r#user: any(), r#program: any() }; if let kvserver::command::program::Program::Limited { r#user: x0, r#program: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Box<kvserver::command::program::Program> = x1; } }
fn _404<'this>() { let _: fn(&'this kvserver::command::program::Program) -> &'this [kvserver::command::program::Call] = <kvserver::command::program::Program>::calls; }
fn _405() { let _: fn(&kvserver::command::program::Program) -> usize = <kvserver::command::program::Program>::payload_bytes; }
fn _406() { let _: fn(&kvserver::command::program::Program, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::program::Program>::check; }
const _: *const u16 = &<kvserver::command::program::Program>::SINCE;
fn _408() { let _: fn(&kvserver::command::program::Program) -> u16 = <kvserver::command::program::Program>::since; }
trait _409: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _409 for kvserver::command::program::Program {}
use kvserver::command::program::Reply as _;
fn _411(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Status(any()); if let kvserver::command::program::Reply::Status { 0: x0, .. } = &x { let _: *const Cow<'static, str> = x0; } }
fn _412(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Error(any()); if let kvserver::command::program::Reply::Error { 0: x0, .. } = &x { let _: *const Cow<'static, str> = x0; } }
fn _413(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Integer(any()); if let kvserver::command::program::Reply::Integer { 0: x0, .. } = &x { let _: *const i64 = x0; } }
fn _414(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Bulk(any()); if let kvserver::command::program::Reply::Bulk { 0: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _415(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Null; }
fn _416(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::NullArray; }
fn _417(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Array(any()); if let kvserver::command::program::Reply::Array { 0: x0, .. } = &x { let _: *const Vec<kvserver::command::program::Reply> = x0; } }
const _: *const kvserver::command::program::Reply = &<kvserver::command::program::Reply>::OK;
fn _419() { let _: fn(&kvserver::command::program::Reply) -> usize = <kvserver::command::program::Reply>::bytes; }
trait _420: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _420 for kvserver::command::program::Reply {}
fn _422(mut x: Rules) { x = Rules::Original; }
fn _423(mut x: Rules) { x = Rules::Corrected; }
trait _424: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _424 for Rules {}
use kvserver::command::program::Watched as _;
fn _426(mut x: kvserver::command::program::Watched) { x = kvserver::command::program::Watched { r#database: any(), r#key: any(), r#revision: any() }; if let kvserver::command::program::Watched { r#database: x0, r#key: x1, r#revision: x2, .. } = &x { let _: *const u8 = x0; let _: *const Bytes = x1; let _: *const u64 = x2; } }
trait _427: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _427 for kvserver::command::program::Watched {}
use kvserver::command::program::bounded as _;
fn _429() { let _: fn(u64, usize, &kvserver::command::write::Command) -> Bytes = kvserver::command::program::bounded; }
use kvserver::command::program::decode_programs as _;
fn _431() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::program::Program>, kvserver::command::codec::DecodeError> = kvserver::command::program::decode_programs; }
use kvserver::command::program::decode_replies as _;
fn _433() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::program::Reply>, kvserver::command::codec::DecodeError> = kvserver::command::program::decode_replies; }
use kvserver::command::program::encode_programs as _;
fn _435() { let _: fn(&[kvserver::command::program::Program]) -> Bytes = kvserver::command::program::encode_programs; }
use kvserver::command::program::encode_replies as _;
fn _437() { let _: fn(&[kvserver::command::program::Reply]) -> Bytes = kvserver::command::program::encode_replies; }
use kvserver::command::program::entry as _;
fn _439() { let _: fn(u64, usize, usize, &[kvserver::command::program::Program]) -> Bytes = kvserver::command::program::entry; }
use kvserver::command::program::entry_with as _;
fn _441() { let _: fn(Rules, u64, usize, usize, &[kvserver::command::program::Program]) -> Bytes = kvserver::command::program::entry_with; }
use kvserver::command::program::stamped as _;
fn _443() { let _: fn(u64, &kvserver::command::write::Command) -> Bytes = kvserver::command::program::stamped; }
use kvserver::command::read as _;
use kvserver::command::read::KeyPage as _;
fn _446(mut x: kvserver::command::read::KeyPage) { x = kvserver::command::read::KeyPage { r#keys: any(), r#next: any() }; if let kvserver::command::read::KeyPage { r#keys: x0, r#next: x1, .. } = &x { let _: *const Vec<Bytes> = x0; let _: *const Option<u64> = x1; } }
trait _447: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _447 for kvserver::command::read::KeyPage {}
use kvserver::command::read::MAX_SCAN_BYTES as _;
const _: *const usize = &kvserver::command::read::MAX_SCAN_BYTES;
use kvserver::command::read::MAX_SCAN_KEYS as _;
const _: *const u32 = &kvserver::command::read::MAX_SCAN_KEYS;
use kvserver::command::read::Read as _;
fn _453(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Get { r#key: any() }; if let kvserver::command::read::Read::Get { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _454(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::MultiGet { r#keys: any() }; if let kvserver::command::read::Read::MultiGet { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _455(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Exists { r#keys: any() }; if let kvserver::command::read::Read::Exists { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _456(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Length { r#key: any() }; if let kvserver::command::read::Read::Length { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _457(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Count; }
fn _458(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Scan { r#after: any(), r#prefix: any(), r#limit: any(), r#values: any() }; if let kvserver::command::read::Read::Scan { r#after: x0, r#prefix: x1, r#limit: x2, r#values: x3, .. } = &x { let _: *const Option<Bytes> = x0; let _: *const Bytes = x1; let _: *const u32 = x2; let _: *const bool = x3; } }
fn _459(x: kvserver::command::read::Read) { use kvserver::command::read::Read as E; match x { E::Get { .. } => {} E::MultiGet { .. } => {} E::Exists { .. } => {} E::Length { .. } => {} E::Count { .. } => {} E::Scan { .. } => {} } }
fn _460() { let _: fn(&kvserver::command::read::Read, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::read::Read>::check; }
fn _461() { let _: fn(&kvserver::command::read::Read) -> u16 = <kvserver::command::read::Read>::since; }
trait _462: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _462 for kvserver::command::read::Read {}
use kvserver::command::read::ReadMode as _;
fn _464(mut x: kvserver::command::read::ReadMode) { x = kvserver::command::read::ReadMode::Configured; }
fn _465(mut x: kvserver::command::read::ReadMode) { x = kvserver::command::read::ReadMode::Quorum; }
fn _466(mut x: kvserver::command::read::ReadMode) { x = kvserver::command::read::ReadMode::Lease; }
trait _467: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _467 for kvserver::command::read::ReadMode {}
trait _468: From<kvserver::command::read::ReadMode> {} impl _468 for kvserver::service::proto::ReadMode {}
use kvserver::command::read::ReadOutcome as _;
fn _470(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Value(any()); if let kvserver::command::read::ReadOutcome::Value { 0: x0, .. } = &x { let _: *const Option<Bytes> = x0; } }
fn _471(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Values(any()); if let kvserver::command::read::ReadOutcome::Values { 0: x0, .. } = &x { let _: *const Vec<Option<Bytes>> = x0; } }
fn _472(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Count(any()); if let kvserver::command::read::ReadOutcome::Count { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _473(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Length(any()); if let kvserver::command::read::ReadOutcome::Length { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _474(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Page(any()); if let kvserver::command::read::ReadOutcome::Page { 0: x0, .. } = &x { let _: *const kvserver::command::read::ScanPage = x0; } }
fn _475(x: kvserver::command::read::ReadOutcome) { use kvserver::command::read::ReadOutcome as E; match x { E::Value { .. } => {} E::Values { .. } => {} E::Count { .. } => {} E::Length { .. } => {} E::Page { .. } => {} } }
trait _476: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _476 for kvserver::command::read::ReadOutcome {}
use kvserver::command::read::ScanPage as _;
fn _478(mut x: kvserver::command::read::ScanPage) { x = kvserver::command::read::ScanPage { r#entries: any(), r#more: any() }; if let kvserver::command::read::ScanPage { r#entries: x0, r#more: x1, .. } = &x { let _: *const Vec<(Bytes, Option<Bytes>)> = x0; let _: *const bool = x1; } }
trait _479: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _479 for kvserver::command::read::ScanPage {}
use kvserver::command::write as _;
use kvserver::command::write::Command as _;
fn _482(mut x: kvserver::command::write::Command) { x = kvserver::command::write::Command { r#session: any(), r#write: any() }; if let kvserver::command::write::Command { r#session: x0, r#write: x1, .. } = &x { let _: *const Option<kvserver::command::write::Session> = x0; let _: *const kvserver::command::write::Write = x1; } }
fn _483() { let _: fn(&kvserver::command::write::Command) -> Bytes = <kvserver::command::write::Command>::encode; }
fn _484() { let _: fn(Bytes) -> std::result::Result<kvserver::command::write::Command, kvserver::command::codec::DecodeError> = <kvserver::command::write::Command>::decode; }
trait _485: Clone + Eq + PartialEq + From<kvserver::command::write::Write> + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _485 for kvserver::command::write::Command {}
use kvserver::command::write::CommandError as _;
fn _487(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::NotAnInteger; }
fn _488(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::Overflow; }
fn _489(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::KeyTooLarge; }
fn _490(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::ValueTooLarge; }
fn _491(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::TooManyKeys; }
fn _492(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::CommandTooLarge; }
fn _493(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::UnknownSession; }
fn _494(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::StaleSequence; }
fn _495(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::Malformed; }
fn _496(x: kvserver::command::write::CommandError) { use kvserver::command::write::CommandError as E; match x { E::NotAnInteger { .. } => {} E::Overflow { .. } => {} E::KeyTooLarge { .. } => {} E::ValueTooLarge { .. } => {} E::TooManyKeys { .. } => {} E::CommandTooLarge { .. } => {} E::UnknownSession { .. } => {} E::StaleSequence { .. } => {} E::Malformed { .. } => {} } }
trait _497: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _497 for kvserver::command::write::CommandError {}
trait _498: From<kvserver::command::write::CommandError> {} impl _498 for ClerkError {}
use kvserver::command::write::Condition as _;
fn _500(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::Always; }
fn _501(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::IfAbsent; }
fn _502(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::IfPresent; }
fn _503(x: kvserver::command::write::Condition) { use kvserver::command::write::Condition as E; match x { E::Always { .. } => {} E::IfAbsent { .. } => {} E::IfPresent { .. } => {} } }
trait _504: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _504 for kvserver::command::write::Condition {}
use kvserver::command::write::Limits as _;
fn _506(mut x: kvserver::command::write::Limits) { x = kvserver::command::write::Limits { r#key_bytes: any(), r#value_bytes: any(), r#keys: any(), r#command_bytes: any() }; if let kvserver::command::write::Limits { r#key_bytes: x0, r#value_bytes: x1, r#keys: x2, r#command_bytes: x3, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const usize = x3; } }
fn _507() { let _: fn(&kvserver::command::write::Limits, &Bytes) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_key; }
fn _508() { let _: fn(&kvserver::command::write::Limits, &Bytes) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_value; }
fn _509() { let _: fn(&kvserver::command::write::Limits, usize) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_count; }
trait _510: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _510 for kvserver::command::write::Limits {}
use kvserver::command::write::MAX_KEYS_PER_COMMAND as _;
const _: *const usize = &kvserver::command::write::MAX_KEYS_PER_COMMAND;
use kvserver::command::write::MAX_KEY_BYTES as _;
const _: *const usize = &kvserver::command::write::MAX_KEY_BYTES;
use kvserver::command::write::MAX_VALUE_BYTES as _;
const _: *const usize = &kvserver::command::write::MAX_VALUE_BYTES;
use kvserver::command::write::Outcome as _;
fn _518(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Done { r#revision: any() }; if let kvserver::command::write::Outcome::Done { r#revision: x0, .. } = &x { let _: *const u64 = x0; } }
fn _519(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Length(any()); if let kvserver::command::write::Outcome::Length { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _520(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Count(any()); if let kvserver::command::write::Outcome::Count { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _521(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Integer(any()); if let kvserver::command::write::Outcome::Integer { 0: x0, .. } = &x { let _: *const i64 = x0; } }
fn _522(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Swapped { r#swapped: any(), r#current: any() }; if let kvserver::command::write::Outcome::Swapped { r#swapped: x0, r#current: x1, .. } = &x { let _: *const bool = x0; let _: *const Option<Bytes> = x1; } }
fn _523(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Stored { r#stored: any(), r#previous: any() }; if let kvserver::command::write::Outcome::Stored { r#stored: x0, r#previous: x1, .. } = &x { let _: *const bool = x0; let _: *const Option<Bytes> = x1; } }
fn _524(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Failed(any()); if let kvserver::command::write::Outcome::Failed { 0: x0, .. } = &x { let _: *const kvserver::command::write::CommandError = x0; } }
fn _525(x: kvserver::command::write::Outcome) { use kvserver::command::write::Outcome as E; match x { E::Done { .. } => {} E::Length { .. } => {} E::Count { .. } => {} E::Integer { .. } => {} E::Swapped { .. } => {} E::Stored { .. } => {} E::Failed { .. } => {} } }
fn _526() { let _: fn(&kvserver::command::write::Outcome) -> usize = <kvserver::command::write::Outcome>::payload_bytes; }
trait _527: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _527 for kvserver::command::write::Outcome {}
use kvserver::command::write::Session as _;
fn _529(mut x: kvserver::command::write::Session) { x = kvserver::command::write::Session { r#client_id: any(), r#sequence: any() }; if let kvserver::command::write::Session { r#client_id: x0, r#sequence: x1, .. } = &x { let _: *const u128 = x0; let _: *const u64 = x1; } }
trait _530: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _530 for kvserver::command::write::Session {}
use kvserver::command::write::Write as _;
fn _532(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Put { r#key: any(), r#value: any() }; if let kvserver::command::write::Write::Put { r#key: x0, r#value: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; } }
fn _533(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Append { r#key: any(), r#value: any() }; if let kvserver::command::write::Write::Append { r#key: x0, r#value: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; } }
fn _534(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Delete { r#keys: any() }; if let kvserver::command::write::Write::Delete { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _535(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::CompareAndSwap { r#key: any(), r#expected: any(), r#value: any() }; if let kvserver::command::write::Write::CompareAndSwap { r#key: x0, r#expected: x1, r#value: x2, .. } = &x { let _: *const Bytes = x0; let _: *const Option<Bytes> = x1; let _: *const Bytes = x2; } }
fn _536(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::PutIf { r#key: any(), r#value: any(), r#condition: any(), r#return_old: any() }; if let kvserver::command::write::Write::PutIf { r#key: x0, r#value: x1, r#condition: x2, r#return_old: x3, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; let _: *const kvserver::command::write::Condition = x2; let _: *const bool = x3; } }
fn _537(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Increment { r#key: any(), r#delta: any() }; if let kvserver::command::write::Write::Increment { r#key: x0, r#delta: x1, .. } = &x { let _: *const Bytes = x0; let _: *const i64 = x1; } }
fn _538(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::PutMany { r#pairs: any(), r#condition: any() }; if let kvserver::command::write::Write::PutMany { r#pairs: x0, r#condition: x1, .. } = &x { let _: *const Vec<(Bytes, Bytes)> = x0; let _: *const kvserver::command::write::Condition = x1; } }
fn _539(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Take { r#key: any() }; if let kvserver::command::write::Write::Take { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _540(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::OpenSession; }
fn _541(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Choose(any()); if let kvserver::command::write::Write::Choose { 0: x0, .. } = &x { let _: *const kvserver::command::choice::Choice = x0; } }
fn _542(x: kvserver::command::write::Write) { use kvserver::command::write::Write as E; match x { E::Put { .. } => {} E::Append { .. } => {} E::Delete { .. } => {} E::CompareAndSwap { .. } => {} E::PutIf { .. } => {} E::Increment { .. } => {} E::PutMany { .. } => {} E::Take { .. } => {} E::OpenSession { .. } => {} E::Choose { .. } => {} } }
fn _543() { let _: fn(&kvserver::command::write::Write) -> usize = <kvserver::command::write::Write>::payload_bytes; }
fn _544<'this>() { let _: fn(&'this kvserver::command::write::Write) -> Option<&'this Bytes> = <kvserver::command::write::Write>::returned_key; }
fn _545() { let _: fn(&kvserver::command::write::Write) -> bool = <kvserver::command::write::Write>::returns_values; }
fn _546() { let _: fn(&kvserver::command::write::Write, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Write>::check; }
fn _547() { let _: fn(&kvserver::command::write::Write) -> u16 = <kvserver::command::write::Write>::since; }
trait _548: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _548 for kvserver::command::write::Write {}
trait _549: From<kvserver::command::write::Write> {} impl _549 for kvserver::command::write::Command {}
use kvserver::config as _;
fn _552(mut x: Advertised) { if let Advertised { r#host: x0, r#is_listened_on: x1, r#rpc: x2, r#resp: x3, r#http: x4, .. } = &x { let _: *const String = x0; let _: *const bool = x1; let _: *const String = x2; let _: *const Option<String> = x3; let _: *const Option<String> = x4; } }
trait _553: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _553 for Advertised {}
use kvserver::config::Config as _;
fn _555(mut x: kvserver::config::Config) { x = kvserver::config::Config { r#nodes: any(), r#settings: any() }; if let kvserver::config::Config { r#nodes: x0, r#settings: x1, .. } = &x { let _: *const std::collections::BTreeMap<u64, NodeAddresses> = x0; let _: *const kvserver::config::settings::Settings = x1; } }
fn _556() { let _: fn(&kvserver::config::Config, u64) -> Option<kvserver::command::backend::Member> = <kvserver::config::Config>::member; }
fn _557() { let _: fn(&kvserver::config::Config) -> std::result::Result<Option<ClientTls>, TlsError> = <kvserver::config::Config>::client_tls; }
fn _558<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::load; }
fn _559<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::load_with_remarks; }
fn _560<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, &str, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::parse; }
trait _561: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _561 for kvserver::config::Config {}
fn _563(mut x: ConfigError) { x = ConfigError::Unreadable { r#path: any(), r#source: any() }; if let ConfigError::Unreadable { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _564(mut x: ConfigError) { x = ConfigError::Syntax { r#origin: any(), r#text: any() }; if let ConfigError::Syntax { r#origin: x0, r#text: x1, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; } }
fn _565(mut x: ConfigError) { x = ConfigError::UnknownKey { r#origin: any(), r#key: any(), r#suggestion: any() }; if let ConfigError::UnknownKey { r#origin: x0, r#key: x1, r#suggestion: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const Option<String> = x2; } }
fn _566(mut x: ConfigError) { x = ConfigError::Duplicate { r#origin: any(), r#key: any(), r#first: any() }; if let ConfigError::Duplicate { r#origin: x0, r#key: x1, r#first: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const Origin = x2; } }
fn _567(mut x: ConfigError) { x = ConfigError::Value { r#origin: any(), r#key: any(), r#problem: any() }; if let ConfigError::Value { r#origin: x0, r#key: x1, r#problem: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const String = x2; } }
fn _568(x: ConfigError) { use ConfigError as E; match x { E::Unreadable { .. } => {} E::Syntax { .. } => {} E::UnknownKey { .. } => {} E::Duplicate { .. } => {} E::Value { .. } => {} } }
trait _569: std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _569 for ConfigError {}
use kvserver::config::ENVIRONMENT_PREFIX as _;
const _: *const &str = &kvserver::config::ENVIRONMENT_PREFIX;
use kvserver::config::LeaseUse as _;
fn _573(x: kvserver::config::LeaseUse) { let _: kvserver::config::settings::LeaseUse = x; }
use kvserver::config::LogFormat as _;
fn _575(x: kvserver::config::LogFormat) { let _: kvserver::config::settings::LogFormat = x; }
use kvserver::config::MAX_NODE_ID as _;
const _: *const u64 = &kvserver::config::MAX_NODE_ID;
fn _579(mut x: NodeAddresses) { x = NodeAddresses { r#rpc: any(), r#resp: any(), r#http: any() }; if let NodeAddresses { r#rpc: x0, r#resp: x1, r#http: x2, .. } = &x { let _: *const SocketAddr = x0; let _: *const Option<SocketAddr> = x1; let _: *const Option<SocketAddr> = x2; } }
trait _580: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _580 for NodeAddresses {}
fn _582(mut x: NodeTls) { x = NodeTls { r#clients: any(), r#rpc: any(), r#peers: any() }; if let NodeTls { r#clients: x0, r#rpc: x1, r#peers: x2, .. } = &x { let _: *const ServerTls = x0; let _: *const ServerTls = x1; let _: *const ClientTls = x2; } }
trait _583: Clone + Debug + Send + Sync + Unpin {} impl _583 for NodeTls {}
fn _585(mut x: Origin) { x = Origin::File { r#path: any(), r#line: any() }; if let Origin::File { r#path: x0, r#line: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const usize = x1; } }
fn _586(mut x: Origin) { x = Origin::Environment(any()); if let Origin::Environment { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _587(mut x: Origin) { x = Origin::Flag(any()); if let Origin::Flag { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _588(mut x: Origin) { x = Origin::Nowhere(any()); if let Origin::Nowhere { 0: x0, .. } = &x { let _: *const PathBuf = x0; } }
fn _589(x: Origin) { use Origin as E; match x { E::File { .. } => {} E::Environment { .. } => {} E::Flag { .. } => {} E::Nowhere { .. } => {} } }
trait _590: Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _590 for Origin {}
fn _592() { let _: fn(&str) -> Password = <Password>::new; }
fn _593<'this>() { let _: fn(&'this Password) -> Option<&'this str> = <Password>::reveal; }
trait _594: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _594 for Password {}
use kvserver::config::Settings as _;
fn _596(x: kvserver::config::Settings) { let _: kvserver::config::settings::Settings = x; }
use kvserver::config::SyncMode as _;
fn _598(x: kvserver::config::SyncMode) { let _: kvserver::config::settings::SyncMode = x; }
fn _600(mut x: TlsClients) { x = TlsClients::None; }
fn _601(mut x: TlsClients) { x = TlsClients::Nodes; }
fn _602(mut x: TlsClients) { x = TlsClients::All; }
fn _603(x: TlsClients) { use TlsClients as E; match x { E::None { .. } => {} E::Nodes { .. } => {} E::All { .. } => {} } }
trait _604: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _604 for TlsClients {}
use kvserver::config::look_up as _;
fn _606() { let _: fn(&str) -> std::io::Result<Vec<SocketAddr>> = kvserver::config::look_up; }
use kvserver::config::node_lines as _;
fn _608() { let _: fn(usize) -> String = kvserver::config::node_lines; }
use kvserver::config::quote as _;
fn _610() { let _: fn(&str) -> String = kvserver::config::quote; }
use kvserver::config::reference as _;
fn _612() { let _: fn() -> String = kvserver::config::reference; }
use kvserver::config::reference_for as _;
fn _614() { let _: fn(usize) -> String = kvserver::config::reference_for; }
use kvserver::config::settings as _;
use kvserver::config::settings::KEYS as _;
const _: *const &[Key] = &kvserver::config::settings::KEYS;
fn _619(mut x: Key) { x = Key { r#name: any(), r#default: any(), r#unit: any(), r#why: any() }; if let Key { r#name: x0, r#default: x1, r#unit: x2, r#why: x3, .. } = &x { let _: *const &'static str = x0; let _: *const &'static str = x1; let _: *const &'static str = x2; let _: *const &'static str = x3; } }
trait _620: Clone + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _620 for Key {}
use kvserver::config::settings::LeaseUse as _;
fn _622(mut x: kvserver::config::settings::LeaseUse) { x = kvserver::config::settings::LeaseUse::Never; }
fn _623(mut x: kvserver::config::settings::LeaseUse) { x = kvserver::config::settings::LeaseUse::OnRequest; }
fn _624(mut x: kvserver::config::settings::LeaseUse) { x = kvserver::config::settings::LeaseUse::Always; }
fn _625(x: kvserver::config::settings::LeaseUse) { use kvserver::config::settings::LeaseUse as E; match x { E::Never { .. } => {} E::OnRequest { .. } => {} E::Always { .. } => {} } }
trait _626: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _626 for kvserver::config::settings::LeaseUse {}
use kvserver::config::settings::LogFormat as _;
fn _628(mut x: kvserver::config::settings::LogFormat) { x = kvserver::config::settings::LogFormat::Text; }
fn _629(mut x: kvserver::config::settings::LogFormat) { x = kvserver::config::settings::LogFormat::Json; }
fn _630(x: kvserver::config::settings::LogFormat) { use kvserver::config::settings::LogFormat as E; match x { E::Text { .. } => {} E::Json { .. } => {} } }
trait _631: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _631 for kvserver::config::settings::LogFormat {}
use kvserver::config::settings::Settings as _;
fn _633(mut x: kvserver::config::settings::Settings) { x = kvserver::config::settings::Settings { r#data: any(), r#cluster: any(), r#sync: any(), r#unsafe_no_sync: any(), r#rpc_plaintext: any(), r#tls_cert: any(), r#tls_key: any(), r#tls_ca: any(), r#tls_client_ca: any(), r#tls_name: any(), r#tls_clients: any(), r#password: any(), r#password_file: any(), r#protected_mode: any(), r#tick_ms: any(), r#heartbeat_ms: any(), r#election_ms: any(), r#read_mode: any(), r#forward: any(), r#request_timeout_ms: any(), r#idle_timeout_ms: any(), r#keepalive_ms: any(), r#stop_timeout_ms: any(), r#snapshot_log_bytes: any(), r#trailing_entries: any(), r#trailing_bytes: any(), r#watch_history_bytes: any(), r#backup_dir: any(), r#backup_interval_ms: any(), r#backup_keep: any(), r#workers: any(), r#stack_bytes: any(), r#max_connections: any(), r#max_pipeline: any(), r#max_client_backlog_bytes: any(), r#max_backlog_bytes: any(), r#max_memory: any(), r#max_inflight_bytes: any(), r#max_frame_bytes: any(), r#max_key_bytes: any(), r#max_value_bytes: any(), r#max_command_keys: any(), r#max_command_bytes: any(), r#log_level: any(), r#log_file: any(), r#log_format: any(), r#traces_endpoint: any(), r#traces_share: any(), r#traces_ca: any(), r#advertised: any() }; if let kvserver::config::settings::Settings { r#data: x0, r#cluster: x1, r#sync: x2, r#unsafe_no_sync: x3, r#rpc_plaintext: x4, r#tls_cert: x5, r#tls_key: x6, r#tls_ca: x7, r#tls_client_ca: x8, r#tls_name: x9, r#tls_clients: x10, r#password: x11, r#password_file: x12, r#protected_mode: x13, r#tick_ms: x14, r#heartbeat_ms: x15, r#election_ms: x16, r#read_mode: x17, r#forward: x18, r#request_timeout_ms: x19, r#idle_timeout_ms: x20, r#keepalive_ms: x21, r#stop_timeout_ms: x22, r#snapshot_log_bytes: x23, r#trailing_entries: x24, r#trailing_bytes: x25, r#watch_history_bytes: x26, r#backup_dir: x27, r#backup_interval_ms: x28, r#backup_keep: x29, r#workers: x30, r#stack_bytes: x31, r#max_connections: x32, r#max_pipeline: x33, r#max_client_backlog_bytes: x34, r#max_backlog_bytes: x35, r#max_memory: x36, r#max_inflight_bytes: x37, r#max_frame_bytes: x38, r#max_key_bytes: x39, r#max_value_bytes: x40, r#max_command_keys: x41, r#max_command_bytes: x42, r#log_level: x43, r#log_file: x44, r#log_format: x45, r#traces_endpoint: x46, r#traces_share: x47, r#traces_ca: x48, r#advertised: x49, .. } = &x { let _: *const PathBuf = x0; let _: *const String = x1; let _: *const kvserver::config::settings::SyncMode = x2; let _: *const bool = x3; let _: *const Plaintext = x4; let _: *const Option<PathBuf> = x5; let _: *const Option<PathBuf> = x6; let _: *const Option<PathBuf> = x7; let _: *const Option<PathBuf> = x8; let _: *const Option<String> = x9; let _: *const TlsClients = x10; let _: *const Password = x11; let _: *const Option<PathBuf> = x12; let _: *const bool = x13; let _: *const Duration = x14; let _: *const Duration = x15; let _: *const Duration = x16; let _: *const kvserver::config::settings::LeaseUse = x17; let _: *const bool = x18; let _: *const Duration = x19; let _: *const Duration = x20; let _: *const Duration = x21; let _: *const Duration = x22; let _: *const usize = x23; let _: *const usize = x24; let _: *const usize = x25; let _: *const usize = x26; let _: *const Option<PathBuf> = x27; let _: *const Duration = x28; let _: *const usize = x29; let _: *const usize = x30; let _: *const usize = x31; let _: *const usize = x32; let _: *const usize = x33; let _: *const usize = x34; let _: *const usize = x35; let _: *const usize = x36; let _: *const usize = x37; let _: *const usize = x38; let _: *const usize = x39; let _: *const usize = x40; let _: *const usize = x41; let _: *const usize = x42; let _: *const String = x43; let _: *const Option<PathBuf> = x44; let _: *const kvserver::config::settings::LogFormat = x45; let _: *const Option<Endpoint> = x46; let _: *const Option<Share> = x47; let _: *const Option<PathBuf> = x48; let _: *const std::collections::BTreeMap<u64, Advertised> = x49; } }
fn _634() { let _: fn(&kvserver::config::settings::Settings) -> std::io::Result<Password> = <kvserver::config::settings::Settings>::client_password; }
fn _635() { let _: fn(&kvserver::config::settings::Settings) -> kvserver::command::write::Limits = <kvserver::config::settings::Settings>::limits; }
fn _636() { let _: fn(&kvserver::config::settings::Settings) -> u32 = <kvserver::config::settings::Settings>::heartbeat_ticks; }
fn _637() { let _: fn(&kvserver::config::settings::Settings) -> u32 = <kvserver::config::settings::Settings>::election_ticks; }
fn _638() { let _: fn(&kvserver::config::settings::Settings) -> bool = <kvserver::config::settings::Settings>::has_tls; }
fn _639() { let _: fn(&kvserver::config::settings::Settings) -> std::result::Result<Option<NodeTls>, TlsError> = <kvserver::config::settings::Settings>::node_tls; }
trait _640: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _640 for kvserver::config::settings::Settings {}
use kvserver::config::settings::SyncMode as _;
fn _642(mut x: kvserver::config::settings::SyncMode) { x = kvserver::config::settings::SyncMode::Full; }
fn _643(mut x: kvserver::config::settings::SyncMode) { x = kvserver::config::settings::SyncMode::None; }
fn _644(x: kvserver::config::settings::SyncMode) { use kvserver::config::settings::SyncMode as E; match x { E::Full { .. } => {} E::None { .. } => {} } }
trait _645: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _645 for kvserver::config::settings::SyncMode {}
use kvserver::config::settings::node_lines as _;
fn _647() { let _: fn(usize) -> String = kvserver::config::settings::node_lines; }
use kvserver::config::settings::reference as _;
fn _649() { let _: fn() -> String = kvserver::config::settings::reference; }
use kvserver::config::settings::reference_for as _;
fn _651() { let _: fn(usize) -> String = kvserver::config::settings::reference_for; }
use kvserver::http as _;
use kvserver::http::Config as _;
fn _654(x: kvserver::http::Config) { let _: kvserver::http::server::Config = x; }
use kvserver::http::Server as _;
fn _656(x: kvserver::http::Server) { let _: kvserver::http::server::Server = x; }
use kvserver::http::ServerHandle as _;
fn _658(x: kvserver::http::ServerHandle) { let _: kvserver::http::server::ServerHandle = x; }
use kvserver::http::server as _;
use kvserver::http::server::Config as _;
fn _661(mut x: kvserver::http::server::Config) { x = kvserver::http::server::Config { r#max_connections: any(), r#head_bytes: any(), r#body_bytes: any(), r#request_timeout: any(), r#idle_timeout: any(), r#write_timeout: any() }; if let kvserver::http::server::Config { r#max_connections: x0, r#head_bytes: x1, r#body_bytes: x2, r#request_timeout: x3, r#idle_timeout: x4, r#write_timeout: x5, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const Duration = x3; let _: *const Duration = x4; let _: *const Duration = x5; } }
trait _662: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _662 for kvserver::http::server::Config {}
use kvserver::http::server::Server as _;
fn _664() { let _: fn(SocketAddr, kvserver::http::server::Config, Arc<(dyn kvserver::command::backend::Backend)>, &Registry) -> std::io::Result<kvserver::http::server::Server> = <kvserver::http::server::Server>::bind; }
fn _665() { let _: fn(&kvserver::http::server::Server) -> std::io::Result<SocketAddr> = <kvserver::http::server::Server>::local_addr; }
fn _666() { let _: fn(kvserver::http::server::Server, ServerTls) -> kvserver::http::server::Server = <kvserver::http::server::Server>::tls; }
fn _667() { let _: fn(&kvserver::http::server::Server) -> kvserver::http::server::ServerHandle = <kvserver::http::server::Server>::handle; }
fn _668() { let _: fn(kvserver::http::server::Server) = <kvserver::http::server::Server>::serve; }
trait _669: Send + Sync + Unpin {} impl _669 for kvserver::http::server::Server {}
use kvserver::http::server::ServerHandle as _;
fn _671() { let _: fn(&kvserver::http::server::ServerHandle, Duration) = <kvserver::http::server::ServerHandle>::shutdown; }
trait _672: Clone + Send + Sync + Unpin {} impl _672 for kvserver::http::server::ServerHandle {}
use kvserver::logging as _;
fn _675() { let _: fn(&Control, &str) -> std::result::Result<(), LogError> = <Control>::set_filter; }
fn _676() { let _: fn(&Control) = <Control>::reopen; }
trait _677: Clone + Send + Sync + Unpin {} impl _677 for Control {}
use kvserver::logging::FILTER_VARIABLE as _;
const _: *const &str = &kvserver::logging::FILTER_VARIABLE;
fn _681(mut x: Format) { x = Format::Text; }
fn _682(mut x: Format) { x = Format::Json; }
fn _683(x: Format) { use Format as E; match x { E::Text { .. } => {} E::Json { .. } => {} } }
trait _684: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = LogError> {} impl _684 for Format {}
use kvserver::logging::Guard as _;
fn _686(x: kvserver::logging::Guard) { let _: kvserver::logging::writer::Guard = x; }
use kvserver::logging::LineQueue as _;
fn _688(x: kvserver::logging::LineQueue) { let _: kvserver::logging::writer::LineQueue = x; }
fn _690(mut x: LogError) { x = LogError::Format(any()); if let LogError::Format { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _691(mut x: LogError) { x = LogError::Filter { r#filter: any(), r#reason: any() }; if let LogError::Filter { r#filter: x0, r#reason: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
fn _692(mut x: LogError) { x = LogError::File { r#path: any(), r#source: any() }; if let LogError::File { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _693(mut x: LogError) { x = LogError::Thread(any()); if let LogError::Thread { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _694(mut x: LogError) { x = LogError::Twice; }
fn _695(x: LogError) { use LogError as E; match x { E::Format { .. } => {} E::Filter { .. } => {} E::File { .. } => {} E::Thread { .. } => {} E::Twice { .. } => {} } }
trait _696: std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _696 for LogError {}
trait _697: From<LogError> {} impl _697 for NodeError {}
use kvserver::logging::dropped_lines as _;
fn _699() { let _: fn() -> u64 = kvserver::logging::dropped_lines; }
use kvserver::logging::init as _;
fn _701() { let _: fn(Format, &str) -> std::result::Result<kvserver::logging::writer::Guard, LogError> = kvserver::logging::init; }
use kvserver::logging::init_with as _;
fn _703() { let _: fn(Format, &str, Option<&Path>) -> std::result::Result<(kvserver::logging::writer::Guard, Control), LogError> = kvserver::logging::init_with; }
use kvserver::logging::writer as _;
use kvserver::logging::writer::Guard as _;
fn _706() { let _: fn(&kvserver::logging::writer::Guard) = <kvserver::logging::writer::Guard>::flush; }
trait _707: Send + Sync + Unpin + Drop {} impl _707 for kvserver::logging::writer::Guard {}
trait _709<'a>: Send + Sync + Unpin {} impl<'a> _709<'a> for Line<'a> {}
trait _710: std::io::Write + Drop {} impl _710 for Line<'_> {}
use kvserver::logging::writer::LineQueue as _;
fn _712() { let _: fn(Box<(dyn std::io::Write + Send)>) -> std::io::Result<(kvserver::logging::writer::LineQueue, kvserver::logging::writer::Guard)> = <kvserver::logging::writer::LineQueue>::start; }
trait _713: Clone + Send + Sync + Unpin {} impl _713 for kvserver::logging::writer::LineQueue {}
trait _714<'a>: MakeWriter<'a, Writer = Line<'a>> {} impl<'a> _714<'a> for kvserver::logging::writer::LineQueue {}
use kvserver::logging::writer::dropped_lines as _;
fn _716() { let _: fn() -> u64 = kvserver::logging::writer::dropped_lines; }
use kvserver::metrics as _;
use kvserver::metrics::Counter as _;
fn _719(x: kvserver::metrics::Counter) { let _: kvserver::metrics::value::Counter = x; }
use kvserver::metrics::Gauge as _;
fn _721(x: kvserver::metrics::Gauge) { let _: kvserver::metrics::value::Gauge = x; }
use kvserver::metrics::Histogram as _;
fn _723(x: kvserver::metrics::Histogram) { let _: kvserver::metrics::value::Histogram = x; }
fn _725() { let _: fn() -> Registry = <Registry>::new; }
fn _726() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Counter> = <Registry>::counter; }
fn _727() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Counter> = <Registry>::seconds; }
fn _728() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Gauge> = <Registry>::gauge; }
fn _729() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Histogram> = <Registry>::histogram; }
fn _730() { let _: fn(&Registry, &str) -> u64 = <Registry>::sum; }
fn _731() { let _: fn(&Registry, &str) -> (u64, u64) = <Registry>::durations; }
fn _732() { let _: fn(&Registry, &mut String) = <Registry>::encode; }
trait _733: Clone + Default + Send + Sync + Unpin {} impl _733 for Registry {}
use kvserver::metrics::Text as _;
use kvserver::metrics::fibers as _;
use kvserver::metrics::fibers::encode as _;
fn _737() { let _: fn(&mut String) = kvserver::metrics::fibers::encode; }
use kvserver::metrics::process as _;
fn _740(mut x: Usage) { x = Usage { r#resident_bytes: any(), r#virtual_bytes: any(), r#cpu_seconds: any(), r#system_seconds: any(), r#threads: any(), r#started: any() }; if let Usage { r#resident_bytes: x0, r#virtual_bytes: x1, r#cpu_seconds: x2, r#system_seconds: x3, r#threads: x4, r#started: x5, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const f64 = x2; let _: *const f64 = x3; let _: *const u64 = x4; let _: *const f64 = x5; } }
trait _741: Clone + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _741 for Usage {}
use kvserver::metrics::process::encode as _;
fn _743() { let _: fn(&mut String) = kvserver::metrics::process::encode; }
use kvserver::metrics::process::usage as _;
fn _745() { let _: fn() -> Usage = kvserver::metrics::process::usage; }
use kvserver::metrics::text as _;
use kvserver::metrics::text::Text as _;
use kvserver::metrics::text::labels as _;
use kvserver::metrics::value as _;
use kvserver::metrics::value::Counter as _;
fn _751() { let _: fn(&kvserver::metrics::value::Counter) = <kvserver::metrics::value::Counter>::increment; }
fn _752() { let _: fn(&kvserver::metrics::value::Counter, u64) = <kvserver::metrics::value::Counter>::add; }
fn _753() { let _: fn(&kvserver::metrics::value::Counter) -> u64 = <kvserver::metrics::value::Counter>::get; }
trait _754: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _754 for kvserver::metrics::value::Counter {}
use kvserver::metrics::value::Gauge as _;
fn _756() { let _: fn(&kvserver::metrics::value::Gauge, i64) = <kvserver::metrics::value::Gauge>::set; }
fn _757() { let _: fn(&kvserver::metrics::value::Gauge, i64) = <kvserver::metrics::value::Gauge>::add; }
fn _758() { let _: fn(&kvserver::metrics::value::Gauge) -> i64 = <kvserver::metrics::value::Gauge>::get; }
trait _759: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _759 for kvserver::metrics::value::Gauge {}
use kvserver::metrics::value::Histogram as _;
fn _761() { let _: fn(&kvserver::metrics::value::Histogram, Duration) = <kvserver::metrics::value::Histogram>::observe; }
fn _762() { let _: fn(&kvserver::metrics::value::Histogram, Duration, u64) = <kvserver::metrics::value::Histogram>::observe_many; }
fn _763() { let _: fn(&kvserver::metrics::value::Histogram) -> u64 = <kvserver::metrics::value::Histogram>::count; }
fn _764() { let _: fn(&kvserver::metrics::value::Histogram) -> u64 = <kvserver::metrics::value::Histogram>::microseconds; }
trait _765: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _765 for kvserver::metrics::value::Histogram {}
use kvserver::node as _;
trait _768: kvserver::command::backend::Backend + Debug + Send + Sync + Unpin {} impl _768 for Node {}
fn _770(mut x: NodeError) { x = NodeError::UnknownNode { r#id: any(), r#last: any() }; if let NodeError::UnknownNode { r#id: x0, r#last: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
fn _771(mut x: NodeError) { x = NodeError::Data { r#path: any(), r#source: any() }; if let NodeError::Data { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _772(mut x: NodeError) { x = NodeError::Listen { r#door: any(), r#address: any(), r#source: any() }; if let NodeError::Listen { r#door: x0, r#address: x1, r#source: x2, .. } = &x { let _: *const &'static str = x0; let _: *const SocketAddr = x1; let _: *const std::io::Error = x2; } }
fn _773(mut x: NodeError) { x = NodeError::Logging(any()); if let NodeError::Logging { 0: x0, .. } = &x { let _: *const LogError = x0; } }
fn _774(mut x: NodeError) { x = NodeError::System { r#action: any(), r#source: any() }; if let NodeError::System { r#action: x0, r#source: x1, .. } = &x { let _: *const &'static str = x0; let _: *const std::io::Error = x1; } }
fn _775(mut x: NodeError) { x = NodeError::Recover { r#id: any(), r#path: any(), r#source: any() }; if let NodeError::Recover { r#id: x0, r#path: x1, r#source: x2, .. } = &x { let _: *const u64 = x0; let _: *const PathBuf = x1; let _: *const ReplicaError = x2; } }
fn _776(mut x: NodeError) { x = NodeError::Failed { r#id: any(), r#source: any() }; if let NodeError::Failed { r#id: x0, r#source: x1, .. } = &x { let _: *const u64 = x0; let _: *const Arc<ReplicaError> = x1; } }
fn _777(x: NodeError) { use NodeError as E; match x { E::UnknownNode { .. } => {} E::Data { .. } => {} E::Listen { .. } => {} E::Logging { .. } => {} E::System { .. } => {} E::Recover { .. } => {} E::Failed { .. } => {} } }
trait _778: From<LogError> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _778 for NodeError {}
fn _780(mut x: Options) { if let Options { r#stop_with_stdin: x0, r#joins: x1, r#votes_without_data: x2, .. } = &x { let _: *const bool = x0; let _: *const bool = x1; let _: *const bool = x2; } }
trait _781: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _781 for Options {}
use kvserver::node::VOTE_FLAG as _;
const _: *const &str = &kvserver::node::VOTE_FLAG;
use kvserver::node::check as _;
fn _785() { let _: fn(&kvserver::config::Config) -> std::result::Result<(), NodeError> = kvserver::node::check; }
use kvserver::node::run as _;
fn _787() { let _: fn(kvserver::config::Config, u64, bool) -> std::result::Result<(), NodeError> = kvserver::node::run; }
use kvserver::node::run_reloading as _;
fn _789<Impl0>() where Impl0: FnMut() -> std::result::Result<kvserver::config::Config, String> + Send + 'static { let _: fn(kvserver::config::Config, u64, Options, Impl0) -> std::result::Result<(), NodeError> = kvserver::node::run_reloading; }
use kvserver::node::run_with as _;
fn _791() { let _: fn(kvserver::config::Config, u64, Options) -> std::result::Result<(), NodeError> = kvserver::node::run_with; }
use kvserver::node::stop_signals as _;
fn _793() { let _: fn() -> Vec<i32> = kvserver::node::stop_signals; }
use kvserver::resp as _;
use kvserver::resp::Config as _;
fn _796(x: kvserver::resp::Config) { let _: kvserver::resp::server::Config = x; }
use kvserver::resp::Limits as _;
fn _798(x: kvserver::resp::Limits) { let _: kvserver::resp::decode::Limits = x; }
use kvserver::resp::ProtocolError as _;
fn _800(x: kvserver::resp::ProtocolError) { let _: kvserver::resp::decode::ProtocolError = x; }
use kvserver::resp::Server as _;
fn _802(x: kvserver::resp::Server) { let _: kvserver::resp::server::Server = x; }
use kvserver::resp::ServerHandle as _;
fn _804(x: kvserver::resp::ServerHandle) { let _: kvserver::resp::server::ServerHandle = x; }
use kvserver::resp::Version as _;
fn _806(x: kvserver::resp::Version) { let _: kvserver::resp::encode::Version = x; }
use kvserver::resp::decode as _;
fn _809<'a>() { let _: fn(&Arguments<'a>) -> usize = <Arguments<'a>>::len; }
fn _810<'a>() { let _: fn(&Arguments<'a>, usize) -> &'a [u8] = <Arguments<'a>>::get; }
fn _811<'a>() { let _: fn(&Arguments<'a>, usize) -> Bytes = <Arguments<'a>>::bytes; }
fn _812<'a>(x0: &Arguments<'a>, x1: usize) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> { <Arguments<'a>>::tail(x0, x1) }
trait _813<'a>: Clone + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl<'a> _813<'a> for Arguments<'a> {}
fn _815() { let _: fn(&Batch) -> usize = <Batch>::len; }
fn _816() { let _: fn(&Batch) -> bool = <Batch>::is_empty; }
fn _817<'this>(x0: &'this Batch) -> impl ExactSizeIterator<Item = Arguments<'this>> { <Batch>::iter(x0) }
fn _818() { let _: fn(&Batch) -> usize = <Batch>::input_bytes; }
fn _819() { let _: fn(&mut Batch) = <Batch>::clear; }
trait _820: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _820 for Batch {}
fn _822() { let _: fn(kvserver::resp::decode::Limits) -> Decoder = <Decoder>::new; }
fn _823() { let _: fn(&mut Decoder, &mut BytesMut, &mut Batch) -> std::result::Result<(), kvserver::resp::decode::ProtocolError> = <Decoder>::decode; }
trait _824: Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _824 for Decoder {}
use kvserver::resp::decode::Limits as _;
fn _826(mut x: kvserver::resp::decode::Limits) { x = kvserver::resp::decode::Limits { r#arguments: any(), r#bulk_bytes: any(), r#request_bytes: any(), r#inline_bytes: any(), r#batch_requests: any() }; if let kvserver::resp::decode::Limits { r#arguments: x0, r#bulk_bytes: x1, r#request_bytes: x2, r#inline_bytes: x3, r#batch_requests: x4, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const usize = x3; let _: *const usize = x4; } }
trait _827: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _827 for kvserver::resp::decode::Limits {}
use kvserver::resp::decode::ProtocolError as _;
fn _829(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InvalidCount; }
fn _830(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::EndlessCount; }
fn _831(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::ExpectedBulk(any()); if let kvserver::resp::decode::ProtocolError::ExpectedBulk { 0: x0, .. } = &x { let _: *const u8 = x0; } }
fn _832(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InvalidLength; }
fn _833(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::EndlessLength; }
fn _834(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::Unterminated; }
fn _835(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::RequestTooBig; }
fn _836(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InlineTooBig; }
fn _837(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::UnbalancedQuotes; }
fn _838(x: kvserver::resp::decode::ProtocolError) { use kvserver::resp::decode::ProtocolError as E; match x { E::InvalidCount { .. } => {} E::EndlessCount { .. } => {} E::ExpectedBulk { .. } => {} E::InvalidLength { .. } => {} E::EndlessLength { .. } => {} E::Unterminated { .. } => {} E::RequestTooBig { .. } => {} E::InlineTooBig { .. } => {} E::UnbalancedQuotes { .. } => {} } }
trait _839: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _839 for kvserver::resp::decode::ProtocolError {}
use kvserver::resp::encode as _;
fn _842() { let _: fn() -> Output = <Output>::new; }
fn _843() { let _: fn(&Output) -> usize = <Output>::len; }
fn _844() { let _: fn(&Output) -> bool = <Output>::is_empty; }
fn _845() { let _: fn(&mut Output, &[u8]) = <Output>::raw; }
fn _846() { let _: fn(&mut Output, Output) = <Output>::append; }
fn _847() { let _: fn(&mut Output) = <Output>::ok; }
fn _848() { let _: fn(&mut Output, &str) = <Output>::simple; }
fn _849() { let _: fn(&mut Output, &str) = <Output>::error; }
fn _850() { let _: fn(&mut Output, i64) = <Output>::integer; }
fn _851() { let _: fn(&mut Output, u64) = <Output>::count; }
fn _852() { let _: fn(&mut Output, &[u8]) = <Output>::bulk; }
fn _853() { let _: fn(&mut Output, &Bytes) = <Output>::value; }
fn _854() { let _: fn(&mut Output, kvserver::resp::encode::Version) = <Output>::null; }
fn _855() { let _: fn(&mut Output, kvserver::resp::encode::Version) = <Output>::null_array; }
fn _856() { let _: fn(&mut Output, usize) = <Output>::array; }
fn _857() { let _: fn(&mut Output, usize, kvserver::resp::encode::Version) = <Output>::map; }
fn _858() { let _: fn(&mut Output, usize, kvserver::resp::encode::Version) = <Output>::set; }
fn _859() { let _: fn(&mut Output, &str, kvserver::resp::encode::Version) = <Output>::verbatim; }
fn _860<Impl0>() where Impl0: std::io::Write { let _: fn(&mut Output, &mut Impl0) -> std::io::Result<()> = <Output>::send; }
fn _861() { let _: fn(&mut Output) = <Output>::clear; }
trait _862: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _862 for Output {}
use kvserver::resp::encode::Version as _;
fn _864(mut x: kvserver::resp::encode::Version) { x = kvserver::resp::encode::Version::Two; }
fn _865(mut x: kvserver::resp::encode::Version) { x = kvserver::resp::encode::Version::Three; }
fn _866(x: kvserver::resp::encode::Version) { use kvserver::resp::encode::Version as E; match x { E::Two { .. } => {} E::Three { .. } => {} } }
trait _867: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _867 for kvserver::resp::encode::Version {}
use kvserver::resp::server as _;
use kvserver::resp::server::Config as _;
fn _870(mut x: kvserver::resp::server::Config) { x = kvserver::resp::server::Config { r#limits: any(), r#max_clients: any(), r#request_timeout: any(), r#idle_timeout: any(), r#keepalive: any(), r#partial_timeout: any(), r#write_timeout: any(), r#min_bytes_per_second: any(), r#max_client_backlog_bytes: any(), r#max_backlog_bytes: any(), r#max_memory: any() }; if let kvserver::resp::server::Config { r#limits: x0, r#max_clients: x1, r#request_timeout: x2, r#idle_timeout: x3, r#keepalive: x4, r#partial_timeout: x5, r#write_timeout: x6, r#min_bytes_per_second: x7, r#max_client_backlog_bytes: x8, r#max_backlog_bytes: x9, r#max_memory: x10, .. } = &x { let _: *const kvserver::resp::decode::Limits = x0; let _: *const usize = x1; let _: *const Duration = x2; let _: *const Option<Duration> = x3; let _: *const Option<Duration> = x4; let _: *const Duration = x5; let _: *const Duration = x6; let _: *const u64 = x7; let _: *const usize = x8; let _: *const usize = x9; let _: *const usize = x10; } }
trait _871: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _871 for kvserver::resp::server::Config {}
use kvserver::resp::server::Server as _;
fn _873() { let _: fn(SocketAddr, kvserver::resp::server::Config, Arc<(dyn kvserver::command::backend::Backend)>, &Registry) -> std::io::Result<kvserver::resp::server::Server> = <kvserver::resp::server::Server>::bind; }
fn _874() { let _: fn(kvserver::resp::server::Server, Password, bool) -> kvserver::resp::server::Server = <kvserver::resp::server::Server>::access; }
fn _875() { let _: fn(&kvserver::resp::server::Server) -> std::io::Result<SocketAddr> = <kvserver::resp::server::Server>::local_addr; }
fn _876() { let _: fn(kvserver::resp::server::Server, ServerTls) -> kvserver::resp::server::Server = <kvserver::resp::server::Server>::tls; }
fn _877() { let _: fn(&kvserver::resp::server::Server) -> kvserver::resp::server::ServerHandle = <kvserver::resp::server::Server>::handle; }
fn _878() { let _: fn(kvserver::resp::server::Server) = <kvserver::resp::server::Server>::serve; }
trait _879: Send + Sync + Unpin {} impl _879 for kvserver::resp::server::Server {}
use kvserver::resp::server::ServerHandle as _;
fn _881() { let _: fn(&kvserver::resp::server::ServerHandle, Password) = <kvserver::resp::server::ServerHandle>::set_password; }
fn _882() { let _: fn(&kvserver::resp::server::ServerHandle, Duration) = <kvserver::resp::server::ServerHandle>::shutdown; }
trait _883: Clone + Send + Sync + Unpin {} impl _883 for kvserver::resp::server::ServerHandle {}
use kvserver::service as _;
fn _886() { let _: fn(Arc<Node>) -> KvMembersServer<KvService> = <KvService>::members; }
fn _887() { let _: fn(Arc<Node>) -> KvServer<KvService> = <KvService>::new; }
fn _888() { let _: fn(Arc<Node>) -> KvScanServer<KvService> = <KvService>::scans; }
fn _889() { let _: fn(Arc<Node>) -> KvStreamServer<KvService> = <KvService>::streams; }
fn _890() { let _: fn(Arc<Node>) -> KvBackupServer<KvService> = <KvService>::backups; }
fn _891() { let _: fn(Arc<Node>) -> KvWatchServer<KvService> = <KvService>::watches; }
fn _892() { let _: fn(Arc<Node>) -> KvProgramServer<KvService> = <KvService>::programs; }
trait _893: Kv + KvBackup + KvMembers + KvProgram + KvScan + KvStream + KvWatch + Clone + Debug + Send + Sync + Unpin {} impl _893 for KvService {}
use kvserver::service::proto as _;
fn _896(mut x: ChangeKind) { x = ChangeKind::Set; }
fn _897(mut x: ChangeKind) { x = ChangeKind::Removed; }
fn _898(mut x: ChangeKind) { x = ChangeKind::AllRemoved; }
fn _899(x: ChangeKind) { use ChangeKind as E; match x { E::Set { .. } => {} E::Removed { .. } => {} E::AllRemoved { .. } => {} } }
fn _900() { let _: fn(i32) -> bool = <ChangeKind>::is_valid; }
const fn _901(x0: i32) -> bool { <ChangeKind>::is_valid(x0) }
fn _902() { let _: fn(i32) -> Option<ChangeKind> = <ChangeKind>::from_i32; }
fn _903() { let _: fn(&ChangeKind) -> &'static str = <ChangeKind>::as_str_name; }
fn _904() { let _: fn(&str) -> Option<ChangeKind> = <ChangeKind>::from_str_name; }
trait _905: Clone + Eq + Ord + PartialEq + PartialOrd + TryFrom<i32, Error = UnknownEnumValue> + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _905 for ChangeKind {}
trait _906: From<ChangeKind> {} impl _906 for i32 {}
fn _908(mut x: ChangeMemberRequest) { x = ChangeMemberRequest { r#change: any(), r#member: any(), r#force: any(), r#no_forward: any() }; if let ChangeMemberRequest { r#change: x0, r#member: x1, r#force: x2, r#no_forward: x3, .. } = &x { let _: *const i32 = x0; let _: *const Option<MemberEntry> = x1; let _: *const bool = x2; let _: *const bool = x3; } }
fn _909() { let _: fn(&ChangeMemberRequest) -> MemberChange = <ChangeMemberRequest>::change; }
fn _910() { let _: fn(&mut ChangeMemberRequest, MemberChange) = <ChangeMemberRequest>::set_change; }
trait _911: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _911 for ChangeMemberRequest {}
fn _913(mut x: DumpPart) { x = DumpPart { r#commands: any() }; if let DumpPart { r#commands: x0, .. } = &x { let _: *const Bytes = x0; } }
trait _914: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _914 for DumpPart {}
fn _916(mut x: DumpRequest) { x = DumpRequest {  }; }
trait _917: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _917 for DumpRequest {}
fn _919(mut x: EndTermRequest) { x = EndTermRequest { r#from: any(), r#term: any() }; if let EndTermRequest { r#from: x0, r#term: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
trait _920: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _920 for EndTermRequest {}
fn _922(mut x: EndTermResponse) { x = EndTermResponse {  }; }
trait _923: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _923 for EndTermResponse {}
fn _925(mut x: ExecuteRequest) { x = ExecuteRequest { r#batch: any(), r#no_forward: any(), r#reply_bytes: any(), r#timeout_ms: any(), r#read_mode: any() }; if let ExecuteRequest { r#batch: x0, r#no_forward: x1, r#reply_bytes: x2, r#timeout_ms: x3, r#read_mode: x4, .. } = &x { let _: *const Bytes = x0; let _: *const bool = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const i32 = x4; } }
fn _926() { let _: fn(&ExecuteRequest) -> kvserver::service::proto::ReadMode = <ExecuteRequest>::read_mode; }
fn _927() { let _: fn(&mut ExecuteRequest, kvserver::service::proto::ReadMode) = <ExecuteRequest>::set_read_mode; }
trait _928: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _928 for ExecuteRequest {}
fn _930(mut x: ExecuteResponse) { x = ExecuteResponse { r#answers: any(), r#leader: any() }; if let ExecuteResponse { r#answers: x0, r#leader: x1, .. } = &x { let _: *const Bytes = x0; let _: *const String = x1; } }
trait _931: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _931 for ExecuteResponse {}
fn _933(mut x: IntroduceRequest) { x = IntroduceRequest { r#from: any(), r#start: any() }; if let IntroduceRequest { r#from: x0, r#start: x1, .. } = &x { let _: *const u64 = x0; let _: *const Bytes = x1; } }
trait _934: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _934 for IntroduceRequest {}
fn _936(mut x: IntroduceResponse) { x = IntroduceResponse { r#id: any(), r#cluster: any(), r#incarnation: any(), r#address: any(), r#has_data: any(), r#term: any(), r#remembers: any(), r#members: any(), r#votes_without_data: any(), r#nodes: any(), r#is_outdated: any(), r#application: any(), r#present: any(), r#present_term: any(), r#number: any(), r#has_no_vote: any() }; if let IntroduceResponse { r#id: x0, r#cluster: x1, r#incarnation: x2, r#address: x3, r#has_data: x4, r#term: x5, r#remembers: x6, r#members: x7, r#votes_without_data: x8, r#nodes: x9, r#is_outdated: x10, r#application: x11, r#present: x12, r#present_term: x13, r#number: x14, r#has_no_vote: x15, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const u64 = x2; let _: *const String = x3; let _: *const bool = x4; let _: *const u64 = x5; let _: *const bool = x6; let _: *const Bytes = x7; let _: *const bool = x8; let _: *const Vec<u64> = x9; let _: *const bool = x10; let _: *const u32 = x11; let _: *const Vec<MemberEntry> = x12; let _: *const u64 = x13; let _: *const u64 = x14; let _: *const bool = x15; } }
trait _937: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _937 for IntroduceResponse {}
fn _939(mut x: KeyChange) { x = KeyChange { r#revision: any(), r#kind: any(), r#key: any(), r#value: any(), r#deadline: any() }; if let KeyChange { r#revision: x0, r#kind: x1, r#key: x2, r#value: x3, r#deadline: x4, .. } = &x { let _: *const u64 = x0; let _: *const i32 = x1; let _: *const Bytes = x2; let _: *const Bytes = x3; let _: *const u64 = x4; } }
fn _940() { let _: fn(&KeyChange) -> ChangeKind = <KeyChange>::kind; }
fn _941() { let _: fn(&mut KeyChange, ChangeKind) = <KeyChange>::set_kind; }
trait _942: Message + Clone + Eq + PartialEq + From<kvserver::command::change::Change> + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _942 for KeyChange {}
fn _944<This: Kv>() { let _: fn(&This, &CallContext, ExecuteRequest) -> std::result::Result<ExecuteResponse, Status> = <This as Kv>::execute; }
fn _945<This: Kv>() { let _: fn(&This, &CallContext, StatusRequest) -> std::result::Result<StatusResponse, Status> = <This as Kv>::status; }
fn _946<This: Kv>() { let _: fn(&This, &str) -> Dispatch = <This as Kv>::dispatch; }
fn _947() { struct This; impl Kv for This {
    fn execute(self: &This, _: &CallContext, _: ExecuteRequest) -> std::result::Result<ExecuteResponse, Status> { any() }
    fn status(self: &This, _: &CallContext, _: StatusRequest) -> std::result::Result<StatusResponse, Status> { any() }
} }
fn _948() { trait Supertraits: Send + Sync + 'static {} impl<T: Kv> Supertraits for T {} }
fn _949(_: &dyn Kv) {  }
trait _950: Kv {} impl _950 for KvService {}
fn _952<This: KvBackup>() { let _: fn(&This, &CallContext, DumpRequest, TypedOutgoing<DumpPart>) -> std::result::Result<(), Status> = <This as KvBackup>::dump; }
fn _953<This: KvBackup>() { let _: fn(&This, &str) -> Dispatch = <This as KvBackup>::dispatch; }
fn _954() { struct This; impl KvBackup for This {
    fn dump(self: &This, _: &CallContext, _: DumpRequest, _: TypedOutgoing<DumpPart>) -> std::result::Result<(), Status> { any() }
} }
fn _955() { trait Supertraits: Send + Sync + 'static {} impl<T: KvBackup> Supertraits for T {} }
fn _956(_: &dyn KvBackup) {  }
trait _957: KvBackup {} impl _957 for KvService {}
fn _959<'this>() { let _: fn(&'this KvBackupClient) -> &'this Channel = <KvBackupClient>::channel; }
fn _960<C>() where C: Caller { let _: fn(C) -> KvBackupClient<C> = <KvBackupClient<C>>::new; }
fn _961<'this, C>() where C: Caller { let _: fn(&'this KvBackupClient<C>) -> &'this C = <KvBackupClient<C>>::caller; }
fn _962<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvBackupClient<C>, &DumpRequest, Impl1) -> std::result::Result<TypedReceiver<DumpPart>, CallError> = <KvBackupClient<C>>::dump; }
trait _963<C>: Send {} impl<C> _963<C> for KvBackupClient<C> where C: Send {}
trait _964<C>: Sync {} impl<C> _964<C> for KvBackupClient<C> where C: Sync {}
trait _965<C>: Unpin {} impl<C> _965<C> for KvBackupClient<C> where C: Unpin {}
trait _966<C>: UnwindSafe {} impl<C> _966<C> for KvBackupClient<C> where C: UnwindSafe {}
trait _967<C>: RefUnwindSafe {} impl<C> _967<C> for KvBackupClient<C> where C: RefUnwindSafe {}
trait _968<C>: Clone {} impl<C> _968<C> for KvBackupClient<C> where C: Clone {}
trait _969<C>: Debug {} impl<C> _969<C> for KvBackupClient<C> where C: Debug {}
fn _971<T>() where T: KvBackup { let _: fn(T) -> KvBackupServer<T> = <KvBackupServer<T>>::new; }
trait _972<T>: Send {} impl<T> _972<T> for KvBackupServer<T> where T: Send {}
trait _973<T>: Sync {} impl<T> _973<T> for KvBackupServer<T> where T: Sync {}
trait _974<T>: Unpin {} impl<T> _974<T> for KvBackupServer<T> where T: Unpin {}
trait _975<T>: UnwindSafe {} impl<T> _975<T> for KvBackupServer<T> where T: UnwindSafe {}
trait _976<T>: RefUnwindSafe {} impl<T> _976<T> for KvBackupServer<T> where T: RefUnwindSafe {}
trait _977<T>: Clone {} impl<T> _977<T> for KvBackupServer<T> where T: Clone {}
trait _978<T>: Debug {} impl<T> _978<T> for KvBackupServer<T> where T: Debug {}
trait _979<T>: Service {} impl<T> _979<T> for KvBackupServer<T> where T: KvBackup {}
fn _981<'this>() { let _: fn(&'this KvClient) -> &'this Channel = <KvClient>::channel; }
fn _982<C>() where C: Caller { let _: fn(C) -> KvClient<C> = <KvClient<C>>::new; }
fn _983<'this, C>() where C: Caller { let _: fn(&'this KvClient<C>) -> &'this C = <KvClient<C>>::caller; }
fn _984<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<ExecuteResponse, CallError> = <KvClient<C>>::execute; }
fn _985<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &ExecuteRequest, Impl1) -> PendingMessage<ExecuteResponse> = <KvClient<C>>::execute_async; }
fn _986<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &StatusRequest, Impl1) -> std::result::Result<StatusResponse, CallError> = <KvClient<C>>::status; }
fn _987<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &StatusRequest, Impl1) -> PendingMessage<StatusResponse> = <KvClient<C>>::status_async; }
trait _988<C>: Send {} impl<C> _988<C> for KvClient<C> where C: Send {}
trait _989<C>: Sync {} impl<C> _989<C> for KvClient<C> where C: Sync {}
trait _990<C>: Unpin {} impl<C> _990<C> for KvClient<C> where C: Unpin {}
trait _991<C>: UnwindSafe {} impl<C> _991<C> for KvClient<C> where C: UnwindSafe {}
trait _992<C>: RefUnwindSafe {} impl<C> _992<C> for KvClient<C> where C: RefUnwindSafe {}
trait _993<C>: Clone {} impl<C> _993<C> for KvClient<C> where C: Clone {}
trait _994<C>: Debug {} impl<C> _994<C> for KvClient<C> where C: Debug {}
fn _996<This: KvMembers>() { let _: fn(&This, &CallContext, ListMembersRequest) -> std::result::Result<MemberList, Status> = <This as KvMembers>::list; }
fn _997<This: KvMembers>() { let _: fn(&This, &CallContext, ChangeMemberRequest) -> std::result::Result<MemberList, Status> = <This as KvMembers>::change; }
fn _998<This: KvMembers>() { let _: fn(&This, &CallContext, TransferRequest) -> std::result::Result<TransferResponse, Status> = <This as KvMembers>::transfer; }
fn _999<This: KvMembers>() { let _: fn(&This, &str) -> Dispatch = <This as KvMembers>::dispatch; }
fn _1000() { struct This; impl KvMembers for This {
    fn list(self: &This, _: &CallContext, _: ListMembersRequest) -> std::result::Result<MemberList, Status> { any() }
    fn change(self: &This, _: &CallContext, _: ChangeMemberRequest) -> std::result::Result<MemberList, Status> { any() }
    fn transfer(self: &This, _: &CallContext, _: TransferRequest) -> std::result::Result<TransferResponse, Status> { any() }
} }
fn _1001() { trait Supertraits: Send + Sync + 'static {} impl<T: KvMembers> Supertraits for T {} }
fn _1002(_: &dyn KvMembers) {  }
trait _1003: KvMembers {} impl _1003 for KvService {}
fn _1005<'this>() { let _: fn(&'this KvMembersClient) -> &'this Channel = <KvMembersClient>::channel; }
fn _1006<C>() where C: Caller { let _: fn(C) -> KvMembersClient<C> = <KvMembersClient<C>>::new; }
fn _1007<'this, C>() where C: Caller { let _: fn(&'this KvMembersClient<C>) -> &'this C = <KvMembersClient<C>>::caller; }
fn _1008<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ListMembersRequest, Impl1) -> std::result::Result<MemberList, CallError> = <KvMembersClient<C>>::list; }
fn _1009<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ListMembersRequest, Impl1) -> PendingMessage<MemberList> = <KvMembersClient<C>>::list_async; }
fn _1010<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ChangeMemberRequest, Impl1) -> std::result::Result<MemberList, CallError> = <KvMembersClient<C>>::change; }
fn _1011<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ChangeMemberRequest, Impl1) -> PendingMessage<MemberList> = <KvMembersClient<C>>::change_async; }
fn _1012<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &TransferRequest, Impl1) -> std::result::Result<TransferResponse, CallError> = <KvMembersClient<C>>::transfer; }
fn _1013<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &TransferRequest, Impl1) -> PendingMessage<TransferResponse> = <KvMembersClient<C>>::transfer_async; }
trait _1014<C>: Send {} impl<C> _1014<C> for KvMembersClient<C> where C: Send {}
trait _1015<C>: Sync {} impl<C> _1015<C> for KvMembersClient<C> where C: Sync {}
trait _1016<C>: Unpin {} impl<C> _1016<C> for KvMembersClient<C> where C: Unpin {}
trait _1017<C>: UnwindSafe {} impl<C> _1017<C> for KvMembersClient<C> where C: UnwindSafe {}
trait _1018<C>: RefUnwindSafe {} impl<C> _1018<C> for KvMembersClient<C> where C: RefUnwindSafe {}
trait _1019<C>: Clone {} impl<C> _1019<C> for KvMembersClient<C> where C: Clone {}
trait _1020<C>: Debug {} impl<C> _1020<C> for KvMembersClient<C> where C: Debug {}
fn _1022<T>() where T: KvMembers { let _: fn(T) -> KvMembersServer<T> = <KvMembersServer<T>>::new; }
trait _1023<T>: Send {} impl<T> _1023<T> for KvMembersServer<T> where T: Send {}
trait _1024<T>: Sync {} impl<T> _1024<T> for KvMembersServer<T> where T: Sync {}
trait _1025<T>: Unpin {} impl<T> _1025<T> for KvMembersServer<T> where T: Unpin {}
trait _1026<T>: UnwindSafe {} impl<T> _1026<T> for KvMembersServer<T> where T: UnwindSafe {}
trait _1027<T>: RefUnwindSafe {} impl<T> _1027<T> for KvMembersServer<T> where T: RefUnwindSafe {}
trait _1028<T>: Clone {} impl<T> _1028<T> for KvMembersServer<T> where T: Clone {}
trait _1029<T>: Debug {} impl<T> _1029<T> for KvMembersServer<T> where T: Debug {}
trait _1030<T>: Service {} impl<T> _1030<T> for KvMembersServer<T> where T: KvMembers {}
fn _1032<This: KvPeer>() { let _: fn(&This, &CallContext, IntroduceRequest) -> std::result::Result<IntroduceResponse, Status> = <This as KvPeer>::introduce; }
fn _1033<This: KvPeer>() { let _: fn(&This, &CallContext, EndTermRequest) -> std::result::Result<EndTermResponse, Status> = <This as KvPeer>::end_term; }
fn _1034<This: KvPeer>() { let _: fn(&This, &CallContext, ReplaceRequest) -> std::result::Result<ReplaceResponse, Status> = <This as KvPeer>::replace; }
fn _1035<This: KvPeer>() { let _: fn(&This, &str) -> Dispatch = <This as KvPeer>::dispatch; }
fn _1036() { struct This; impl KvPeer for This {
    fn introduce(self: &This, _: &CallContext, _: IntroduceRequest) -> std::result::Result<IntroduceResponse, Status> { any() }
    fn end_term(self: &This, _: &CallContext, _: EndTermRequest) -> std::result::Result<EndTermResponse, Status> { any() }
    fn replace(self: &This, _: &CallContext, _: ReplaceRequest) -> std::result::Result<ReplaceResponse, Status> { any() }
} }
fn _1037() { trait Supertraits: Send + Sync + 'static {} impl<T: KvPeer> Supertraits for T {} }
fn _1038(_: &dyn KvPeer) {  }
fn _1040<'this>() { let _: fn(&'this KvPeerClient) -> &'this Channel = <KvPeerClient>::channel; }
fn _1041<C>() where C: Caller { let _: fn(C) -> KvPeerClient<C> = <KvPeerClient<C>>::new; }
fn _1042<'this, C>() where C: Caller { let _: fn(&'this KvPeerClient<C>) -> &'this C = <KvPeerClient<C>>::caller; }
fn _1043<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &IntroduceRequest, Impl1) -> std::result::Result<IntroduceResponse, CallError> = <KvPeerClient<C>>::introduce; }
fn _1044<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &IntroduceRequest, Impl1) -> PendingMessage<IntroduceResponse> = <KvPeerClient<C>>::introduce_async; }
fn _1045<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &EndTermRequest, Impl1) -> std::result::Result<EndTermResponse, CallError> = <KvPeerClient<C>>::end_term; }
fn _1046<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &EndTermRequest, Impl1) -> PendingMessage<EndTermResponse> = <KvPeerClient<C>>::end_term_async; }
fn _1047<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &ReplaceRequest, Impl1) -> std::result::Result<ReplaceResponse, CallError> = <KvPeerClient<C>>::replace; }
fn _1048<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &ReplaceRequest, Impl1) -> PendingMessage<ReplaceResponse> = <KvPeerClient<C>>::replace_async; }
trait _1049<C>: Send {} impl<C> _1049<C> for KvPeerClient<C> where C: Send {}
trait _1050<C>: Sync {} impl<C> _1050<C> for KvPeerClient<C> where C: Sync {}
trait _1051<C>: Unpin {} impl<C> _1051<C> for KvPeerClient<C> where C: Unpin {}
trait _1052<C>: UnwindSafe {} impl<C> _1052<C> for KvPeerClient<C> where C: UnwindSafe {}
trait _1053<C>: RefUnwindSafe {} impl<C> _1053<C> for KvPeerClient<C> where C: RefUnwindSafe {}
trait _1054<C>: Clone {} impl<C> _1054<C> for KvPeerClient<C> where C: Clone {}
trait _1055<C>: Debug {} impl<C> _1055<C> for KvPeerClient<C> where C: Debug {}
fn _1057<T>() where T: KvPeer { let _: fn(T) -> KvPeerServer<T> = <KvPeerServer<T>>::new; }
trait _1058<T>: Send {} impl<T> _1058<T> for KvPeerServer<T> where T: Send {}
trait _1059<T>: Sync {} impl<T> _1059<T> for KvPeerServer<T> where T: Sync {}
trait _1060<T>: Unpin {} impl<T> _1060<T> for KvPeerServer<T> where T: Unpin {}
trait _1061<T>: UnwindSafe {} impl<T> _1061<T> for KvPeerServer<T> where T: UnwindSafe {}
trait _1062<T>: RefUnwindSafe {} impl<T> _1062<T> for KvPeerServer<T> where T: RefUnwindSafe {}
trait _1063<T>: Clone {} impl<T> _1063<T> for KvPeerServer<T> where T: Clone {}
trait _1064<T>: Debug {} impl<T> _1064<T> for KvPeerServer<T> where T: Debug {}
trait _1065<T>: Service {} impl<T> _1065<T> for KvPeerServer<T> where T: KvPeer {}
fn _1067<This: KvProgram>() { let _: fn(&This, &CallContext, ExecuteRequest, TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> = <This as KvProgram>::run; }
fn _1068<This: KvProgram>() { let _: fn(&This, &str) -> Dispatch = <This as KvProgram>::dispatch; }
fn _1069() { struct This; impl KvProgram for This {
    fn run(self: &This, _: &CallContext, _: ExecuteRequest, _: TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> { any() }
} }
fn _1070() { trait Supertraits: Send + Sync + 'static {} impl<T: KvProgram> Supertraits for T {} }
fn _1071(_: &dyn KvProgram) {  }
trait _1072: KvProgram {} impl _1072 for KvService {}
fn _1074<'this>() { let _: fn(&'this KvProgramClient) -> &'this Channel = <KvProgramClient>::channel; }
fn _1075<C>() where C: Caller { let _: fn(C) -> KvProgramClient<C> = <KvProgramClient<C>>::new; }
fn _1076<'this, C>() where C: Caller { let _: fn(&'this KvProgramClient<C>) -> &'this C = <KvProgramClient<C>>::caller; }
fn _1077<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvProgramClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<TypedReceiver<ExecuteResponse>, CallError> = <KvProgramClient<C>>::run; }
trait _1078<C>: Send {} impl<C> _1078<C> for KvProgramClient<C> where C: Send {}
trait _1079<C>: Sync {} impl<C> _1079<C> for KvProgramClient<C> where C: Sync {}
trait _1080<C>: Unpin {} impl<C> _1080<C> for KvProgramClient<C> where C: Unpin {}
trait _1081<C>: UnwindSafe {} impl<C> _1081<C> for KvProgramClient<C> where C: UnwindSafe {}
trait _1082<C>: RefUnwindSafe {} impl<C> _1082<C> for KvProgramClient<C> where C: RefUnwindSafe {}
trait _1083<C>: Clone {} impl<C> _1083<C> for KvProgramClient<C> where C: Clone {}
trait _1084<C>: Debug {} impl<C> _1084<C> for KvProgramClient<C> where C: Debug {}
fn _1086<T>() where T: KvProgram { let _: fn(T) -> KvProgramServer<T> = <KvProgramServer<T>>::new; }
trait _1087<T>: Send {} impl<T> _1087<T> for KvProgramServer<T> where T: Send {}
trait _1088<T>: Sync {} impl<T> _1088<T> for KvProgramServer<T> where T: Sync {}
trait _1089<T>: Unpin {} impl<T> _1089<T> for KvProgramServer<T> where T: Unpin {}
trait _1090<T>: UnwindSafe {} impl<T> _1090<T> for KvProgramServer<T> where T: UnwindSafe {}
trait _1091<T>: RefUnwindSafe {} impl<T> _1091<T> for KvProgramServer<T> where T: RefUnwindSafe {}
trait _1092<T>: Clone {} impl<T> _1092<T> for KvProgramServer<T> where T: Clone {}
trait _1093<T>: Debug {} impl<T> _1093<T> for KvProgramServer<T> where T: Debug {}
trait _1094<T>: Service {} impl<T> _1094<T> for KvProgramServer<T> where T: KvProgram {}
fn _1096<This: KvScan>() { let _: fn(&This, &CallContext, PageRequest) -> std::result::Result<PageResponse, Status> = <This as KvScan>::page; }
fn _1097<This: KvScan>() { let _: fn(&This, &str) -> Dispatch = <This as KvScan>::dispatch; }
fn _1098() { struct This; impl KvScan for This {
    fn page(self: &This, _: &CallContext, _: PageRequest) -> std::result::Result<PageResponse, Status> { any() }
} }
fn _1099() { trait Supertraits: Send + Sync + 'static {} impl<T: KvScan> Supertraits for T {} }
fn _1100(_: &dyn KvScan) {  }
trait _1101: KvScan {} impl _1101 for KvService {}
fn _1103<'this>() { let _: fn(&'this KvScanClient) -> &'this Channel = <KvScanClient>::channel; }
fn _1104<C>() where C: Caller { let _: fn(C) -> KvScanClient<C> = <KvScanClient<C>>::new; }
fn _1105<'this, C>() where C: Caller { let _: fn(&'this KvScanClient<C>) -> &'this C = <KvScanClient<C>>::caller; }
fn _1106<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvScanClient<C>, &PageRequest, Impl1) -> std::result::Result<PageResponse, CallError> = <KvScanClient<C>>::page; }
fn _1107<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvScanClient<C>, &PageRequest, Impl1) -> PendingMessage<PageResponse> = <KvScanClient<C>>::page_async; }
trait _1108<C>: Send {} impl<C> _1108<C> for KvScanClient<C> where C: Send {}
trait _1109<C>: Sync {} impl<C> _1109<C> for KvScanClient<C> where C: Sync {}
trait _1110<C>: Unpin {} impl<C> _1110<C> for KvScanClient<C> where C: Unpin {}
trait _1111<C>: UnwindSafe {} impl<C> _1111<C> for KvScanClient<C> where C: UnwindSafe {}
trait _1112<C>: RefUnwindSafe {} impl<C> _1112<C> for KvScanClient<C> where C: RefUnwindSafe {}
trait _1113<C>: Clone {} impl<C> _1113<C> for KvScanClient<C> where C: Clone {}
trait _1114<C>: Debug {} impl<C> _1114<C> for KvScanClient<C> where C: Debug {}
fn _1116<T>() where T: KvScan { let _: fn(T) -> KvScanServer<T> = <KvScanServer<T>>::new; }
trait _1117<T>: Send {} impl<T> _1117<T> for KvScanServer<T> where T: Send {}
trait _1118<T>: Sync {} impl<T> _1118<T> for KvScanServer<T> where T: Sync {}
trait _1119<T>: Unpin {} impl<T> _1119<T> for KvScanServer<T> where T: Unpin {}
trait _1120<T>: UnwindSafe {} impl<T> _1120<T> for KvScanServer<T> where T: UnwindSafe {}
trait _1121<T>: RefUnwindSafe {} impl<T> _1121<T> for KvScanServer<T> where T: RefUnwindSafe {}
trait _1122<T>: Clone {} impl<T> _1122<T> for KvScanServer<T> where T: Clone {}
trait _1123<T>: Debug {} impl<T> _1123<T> for KvScanServer<T> where T: Debug {}
trait _1124<T>: Service {} impl<T> _1124<T> for KvScanServer<T> where T: KvScan {}
fn _1126<T>() where T: Kv { let _: fn(T) -> KvServer<T> = <KvServer<T>>::new; }
trait _1127<T>: Send {} impl<T> _1127<T> for KvServer<T> where T: Send {}
trait _1128<T>: Sync {} impl<T> _1128<T> for KvServer<T> where T: Sync {}
trait _1129<T>: Unpin {} impl<T> _1129<T> for KvServer<T> where T: Unpin {}
trait _1130<T>: UnwindSafe {} impl<T> _1130<T> for KvServer<T> where T: UnwindSafe {}
trait _1131<T>: RefUnwindSafe {} impl<T> _1131<T> for KvServer<T> where T: RefUnwindSafe {}
trait _1132<T>: Clone {} impl<T> _1132<T> for KvServer<T> where T: Clone {}
trait _1133<T>: Debug {} impl<T> _1133<T> for KvServer<T> where T: Debug {}
trait _1134<T>: Service {} impl<T> _1134<T> for KvServer<T> where T: Kv {}
fn _1136<This: KvStream>() { let _: fn(&This, &CallContext, ExecuteRequest, TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> = <This as KvStream>::execute; }
fn _1137<This: KvStream>() { let _: fn(&This, &str) -> Dispatch = <This as KvStream>::dispatch; }
fn _1138() { struct This; impl KvStream for This {
    fn execute(self: &This, _: &CallContext, _: ExecuteRequest, _: TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> { any() }
} }
fn _1139() { trait Supertraits: Send + Sync + 'static {} impl<T: KvStream> Supertraits for T {} }
fn _1140(_: &dyn KvStream) {  }
trait _1141: KvStream {} impl _1141 for KvService {}
fn _1143<'this>() { let _: fn(&'this KvStreamClient) -> &'this Channel = <KvStreamClient>::channel; }
fn _1144<C>() where C: Caller { let _: fn(C) -> KvStreamClient<C> = <KvStreamClient<C>>::new; }
fn _1145<'this, C>() where C: Caller { let _: fn(&'this KvStreamClient<C>) -> &'this C = <KvStreamClient<C>>::caller; }
fn _1146<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvStreamClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<TypedReceiver<ExecuteResponse>, CallError> = <KvStreamClient<C>>::execute; }
trait _1147<C>: Send {} impl<C> _1147<C> for KvStreamClient<C> where C: Send {}
trait _1148<C>: Sync {} impl<C> _1148<C> for KvStreamClient<C> where C: Sync {}
trait _1149<C>: Unpin {} impl<C> _1149<C> for KvStreamClient<C> where C: Unpin {}
trait _1150<C>: UnwindSafe {} impl<C> _1150<C> for KvStreamClient<C> where C: UnwindSafe {}
trait _1151<C>: RefUnwindSafe {} impl<C> _1151<C> for KvStreamClient<C> where C: RefUnwindSafe {}
trait _1152<C>: Clone {} impl<C> _1152<C> for KvStreamClient<C> where C: Clone {}
trait _1153<C>: Debug {} impl<C> _1153<C> for KvStreamClient<C> where C: Debug {}
fn _1155<T>() where T: KvStream { let _: fn(T) -> KvStreamServer<T> = <KvStreamServer<T>>::new; }
trait _1156<T>: Send {} impl<T> _1156<T> for KvStreamServer<T> where T: Send {}
trait _1157<T>: Sync {} impl<T> _1157<T> for KvStreamServer<T> where T: Sync {}
trait _1158<T>: Unpin {} impl<T> _1158<T> for KvStreamServer<T> where T: Unpin {}
trait _1159<T>: UnwindSafe {} impl<T> _1159<T> for KvStreamServer<T> where T: UnwindSafe {}
trait _1160<T>: RefUnwindSafe {} impl<T> _1160<T> for KvStreamServer<T> where T: RefUnwindSafe {}
trait _1161<T>: Clone {} impl<T> _1161<T> for KvStreamServer<T> where T: Clone {}
trait _1162<T>: Debug {} impl<T> _1162<T> for KvStreamServer<T> where T: Debug {}
trait _1163<T>: Service {} impl<T> _1163<T> for KvStreamServer<T> where T: KvStream {}
fn _1165<This: KvWatch>() { let _: fn(&This, &CallContext, WatchRequest, TypedOutgoing<WatchPart>) -> std::result::Result<(), Status> = <This as KvWatch>::watch; }
fn _1166<This: KvWatch>() { let _: fn(&This, &str) -> Dispatch = <This as KvWatch>::dispatch; }
fn _1167() { struct This; impl KvWatch for This {
    fn watch(self: &This, _: &CallContext, _: WatchRequest, _: TypedOutgoing<WatchPart>) -> std::result::Result<(), Status> { any() }
} }
fn _1168() { trait Supertraits: Send + Sync + 'static {} impl<T: KvWatch> Supertraits for T {} }
fn _1169(_: &dyn KvWatch) {  }
trait _1170: KvWatch {} impl _1170 for KvService {}
fn _1172<'this>() { let _: fn(&'this KvWatchClient) -> &'this Channel = <KvWatchClient>::channel; }
fn _1173<C>() where C: Caller { let _: fn(C) -> KvWatchClient<C> = <KvWatchClient<C>>::new; }
fn _1174<'this, C>() where C: Caller { let _: fn(&'this KvWatchClient<C>) -> &'this C = <KvWatchClient<C>>::caller; }
fn _1175<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvWatchClient<C>, &WatchRequest, Impl1) -> std::result::Result<TypedReceiver<WatchPart>, CallError> = <KvWatchClient<C>>::watch; }
trait _1176<C>: Send {} impl<C> _1176<C> for KvWatchClient<C> where C: Send {}
trait _1177<C>: Sync {} impl<C> _1177<C> for KvWatchClient<C> where C: Sync {}
trait _1178<C>: Unpin {} impl<C> _1178<C> for KvWatchClient<C> where C: Unpin {}
trait _1179<C>: UnwindSafe {} impl<C> _1179<C> for KvWatchClient<C> where C: UnwindSafe {}
trait _1180<C>: RefUnwindSafe {} impl<C> _1180<C> for KvWatchClient<C> where C: RefUnwindSafe {}
trait _1181<C>: Clone {} impl<C> _1181<C> for KvWatchClient<C> where C: Clone {}
trait _1182<C>: Debug {} impl<C> _1182<C> for KvWatchClient<C> where C: Debug {}
fn _1184<T>() where T: KvWatch { let _: fn(T) -> KvWatchServer<T> = <KvWatchServer<T>>::new; }
trait _1185<T>: Send {} impl<T> _1185<T> for KvWatchServer<T> where T: Send {}
trait _1186<T>: Sync {} impl<T> _1186<T> for KvWatchServer<T> where T: Sync {}
trait _1187<T>: Unpin {} impl<T> _1187<T> for KvWatchServer<T> where T: Unpin {}
trait _1188<T>: UnwindSafe {} impl<T> _1188<T> for KvWatchServer<T> where T: UnwindSafe {}
trait _1189<T>: RefUnwindSafe {} impl<T> _1189<T> for KvWatchServer<T> where T: RefUnwindSafe {}
trait _1190<T>: Clone {} impl<T> _1190<T> for KvWatchServer<T> where T: Clone {}
trait _1191<T>: Debug {} impl<T> _1191<T> for KvWatchServer<T> where T: Debug {}
trait _1192<T>: Service {} impl<T> _1192<T> for KvWatchServer<T> where T: KvWatch {}
fn _1194(mut x: ListMembersRequest) { x = ListMembersRequest {  }; }
trait _1195: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1195 for ListMembersRequest {}
fn _1197(mut x: MemberChange) { x = MemberChange::Add; }
fn _1198(mut x: MemberChange) { x = MemberChange::Remove; }
fn _1199(mut x: MemberChange) { x = MemberChange::Promote; }
fn _1200(mut x: MemberChange) { x = MemberChange::Demote; }
fn _1201(mut x: MemberChange) { x = MemberChange::Prioritize; }
fn _1202(x: MemberChange) { use MemberChange as E; match x { E::Add { .. } => {} E::Remove { .. } => {} E::Promote { .. } => {} E::Demote { .. } => {} E::Prioritize { .. } => {} } }
fn _1203() { let _: fn(i32) -> bool = <MemberChange>::is_valid; }
const fn _1204(x0: i32) -> bool { <MemberChange>::is_valid(x0) }
fn _1205() { let _: fn(i32) -> Option<MemberChange> = <MemberChange>::from_i32; }
fn _1206() { let _: fn(&MemberChange) -> &'static str = <MemberChange>::as_str_name; }
fn _1207() { let _: fn(&str) -> Option<MemberChange> = <MemberChange>::from_str_name; }
trait _1208: Clone + Eq + Ord + PartialEq + PartialOrd + TryFrom<i32, Error = UnknownEnumValue> + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1208 for MemberChange {}
trait _1209: From<MemberChange> {} impl _1209 for i32 {}
fn _1211(mut x: MemberEntry) { x = MemberEntry { r#id: any(), r#rpc: any(), r#resp: any(), r#http: any(), r#votes: any(), r#joins: any(), r#priority: any() }; if let MemberEntry { r#id: x0, r#rpc: x1, r#resp: x2, r#http: x3, r#votes: x4, r#joins: x5, r#priority: x6, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const String = x2; let _: *const String = x3; let _: *const bool = x4; let _: *const bool = x5; let _: *const i32 = x6; } }
trait _1212: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1212 for MemberEntry {}
fn _1214(mut x: MemberList) { x = MemberList { r#members: any() }; if let MemberList { r#members: x0, .. } = &x { let _: *const Vec<MemberEntry> = x0; } }
trait _1215: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1215 for MemberList {}
fn _1217(mut x: PageRequest) { x = PageRequest { r#position: any(), r#limit: any(), r#forward: any(), r#read_mode: any() }; if let PageRequest { r#position: x0, r#limit: x1, r#forward: x2, r#read_mode: x3, .. } = &x { let _: *const u64 = x0; let _: *const u32 = x1; let _: *const bool = x2; let _: *const i32 = x3; } }
fn _1218() { let _: fn(&PageRequest) -> kvserver::service::proto::ReadMode = <PageRequest>::read_mode; }
fn _1219() { let _: fn(&mut PageRequest, kvserver::service::proto::ReadMode) = <PageRequest>::set_read_mode; }
trait _1220: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1220 for PageRequest {}
fn _1222(mut x: PageResponse) { x = PageResponse { r#keys: any(), r#next: any() }; if let PageResponse { r#keys: x0, r#next: x1, .. } = &x { let _: *const Vec<Bytes> = x0; let _: *const u64 = x1; } }
trait _1223: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1223 for PageResponse {}
use kvserver::service::proto::ReadMode as _;
fn _1225(mut x: kvserver::service::proto::ReadMode) { x = kvserver::service::proto::ReadMode::Configured; }
fn _1226(mut x: kvserver::service::proto::ReadMode) { x = kvserver::service::proto::ReadMode::Quorum; }
fn _1227(mut x: kvserver::service::proto::ReadMode) { x = kvserver::service::proto::ReadMode::Lease; }
fn _1228(x: kvserver::service::proto::ReadMode) { use kvserver::service::proto::ReadMode as E; match x { E::Configured { .. } => {} E::Quorum { .. } => {} E::Lease { .. } => {} } }
fn _1229() { let _: fn(i32) -> bool = <kvserver::service::proto::ReadMode>::is_valid; }
const fn _1230(x0: i32) -> bool { <kvserver::service::proto::ReadMode>::is_valid(x0) }
fn _1231() { let _: fn(i32) -> Option<kvserver::service::proto::ReadMode> = <kvserver::service::proto::ReadMode>::from_i32; }
fn _1232() { let _: fn(&kvserver::service::proto::ReadMode) -> &'static str = <kvserver::service::proto::ReadMode>::as_str_name; }
fn _1233() { let _: fn(&str) -> Option<kvserver::service::proto::ReadMode> = <kvserver::service::proto::ReadMode>::from_str_name; }
trait _1234: Clone + Eq + Ord + PartialEq + PartialOrd + From<kvserver::command::read::ReadMode> + TryFrom<i32, Error = UnknownEnumValue> + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1234 for kvserver::service::proto::ReadMode {}
trait _1235: From<kvserver::service::proto::ReadMode> {} impl _1235 for i32 {}
fn _1237(mut x: ReplaceRequest) { x = ReplaceRequest { r#id: any(), r#incarnation: any(), r#application: any() }; if let ReplaceRequest { r#id: x0, r#incarnation: x1, r#application: x2, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u32 = x2; } }
trait _1238: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1238 for ReplaceRequest {}
fn _1240(mut x: ReplaceResponse) { x = ReplaceResponse {  }; }
trait _1241: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1241 for ReplaceResponse {}
fn _1243(mut x: StatusRequest) { x = StatusRequest {  }; }
trait _1244: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1244 for StatusRequest {}
fn _1246(mut x: StatusResponse) { x = StatusResponse { r#json: any() }; if let StatusResponse { r#json: x0, .. } = &x { let _: *const String = x0; } }
trait _1247: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1247 for StatusResponse {}
fn _1249(mut x: TransferRequest) { x = TransferRequest { r#to: any(), r#no_forward: any() }; if let TransferRequest { r#to: x0, r#no_forward: x1, .. } = &x { let _: *const u64 = x0; let _: *const bool = x1; } }
trait _1250: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1250 for TransferRequest {}
fn _1252(mut x: TransferResponse) { x = TransferResponse {  }; }
trait _1253: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1253 for TransferResponse {}
fn _1255(mut x: WatchPart) { x = WatchPart { r#changes: any(), r#from: any(), r#skip: any(), r#oldest: any() }; if let WatchPart { r#changes: x0, r#from: x1, r#skip: x2, r#oldest: x3, .. } = &x { let _: *const Vec<KeyChange> = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; } }
trait _1256: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1256 for WatchPart {}
fn _1258(mut x: WatchRequest) { x = WatchRequest { r#key: any(), r#is_prefix: any(), r#from: any(), r#skip: any() }; if let WatchRequest { r#key: x0, r#is_prefix: x1, r#from: x2, r#skip: x3, .. } = &x { let _: *const Bytes = x0; let _: *const bool = x1; let _: *const u64 = x2; let _: *const u64 = x3; } }
trait _1259: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1259 for WatchRequest {}
use kvserver::store as _;
fn _1262() { let _: fn(&Frozen) -> Summary = <Frozen>::summary; }
fn _1263() { let _: fn(&Frozen, &mut (dyn std::io::Write)) -> std::io::Result<()> = <Frozen>::write; }
trait _1264: FrozenState + Debug + Send + Sync + Unpin {} impl _1264 for Frozen {}
fn _1266() { let _: fn() -> KvMachine = <KvMachine>::new; }
fn _1267() { let _: fn(&KvMachine) -> Store = <KvMachine>::store; }
fn _1268() { let _: fn(&mut KvMachine, u64, Bytes) -> kvserver::command::write::Outcome = <KvMachine>::apply_command; }
fn _1269() { let _: fn(&mut KvMachine, u64) = <KvMachine>::publish; }
fn _1270() { let _: fn(&KvMachine) -> Summary = <KvMachine>::summary; }
fn _1271() { let _: fn(&KvMachine) -> Frozen = <KvMachine>::frozen; }
fn _1272() { let _: fn(&mut KvMachine, &mut (dyn std::io::Read)) -> std::result::Result<(), SnapshotError> = <KvMachine>::restore_from; }
trait _1273: StateMachine<Output = kvserver::command::write::Outcome> + Default + Debug + Send + Sync + Unpin {} impl _1273 for KvMachine {}
use kvserver::store::MAX_SESSIONS as _;
const _: *const usize = &kvserver::store::MAX_SESSIONS;
use kvserver::store::MAX_SESSION_BYTES as _;
const _: *const usize = &kvserver::store::MAX_SESSION_BYTES;
fn _1279() { let _: fn(&Pin, u64) -> Pin = <Pin>::later; }
fn _1280() { let _: fn(&Pin) -> u64 = <Pin>::revision; }
fn _1281() { let _: fn(&Pin, &Bytes) -> Option<Bytes> = <Pin>::get; }
fn _1282() { let _: fn(&Pin, &kvserver::command::read::Read) -> Option<kvserver::command::read::ReadOutcome> = <Pin>::read; }
fn _1283() { let _: fn(&Pin, Option<&Bytes>, &Bytes, u32, bool) -> kvserver::command::read::ScanPage = <Pin>::page; }
trait _1284: Debug + Send + Sync + Unpin + Drop {} impl _1284 for Pin {}
fn _1286(mut x: SnapshotError) { x = SnapshotError::Io(any()); if let SnapshotError::Io { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _1287(mut x: SnapshotError) { x = SnapshotError::Foreign(any()); if let SnapshotError::Foreign { 0: x0, .. } = &x { let _: *const [u8; 8] = x0; } }
fn _1288(mut x: SnapshotError) { x = SnapshotError::Damaged { r#block: any(), r#what: any() }; if let SnapshotError::Damaged { r#block: x0, r#what: x1, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; } }
fn _1289(mut x: SnapshotError) { x = SnapshotError::Mismatch { r#expected: any(), r#found: any() }; if let SnapshotError::Mismatch { r#expected: x0, r#found: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
fn _1290(x: SnapshotError) { use SnapshotError as E; match x { E::Io { .. } => {} E::Foreign { .. } => {} E::Damaged { .. } => {} E::Mismatch { .. } => {} } }
trait _1291: From<std::io::Error> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _1291 for SnapshotError {}
fn _1293() { let _: fn(&Store) -> View = <Store>::view; }
fn _1294() { let _: fn(&Store) -> Summary = <Store>::summary; }
fn _1295() { let _: fn(&Store, &kvserver::command::read::Read) -> kvserver::command::read::ReadOutcome = <Store>::read; }
fn _1296() { let _: fn(&Store, &Pin) -> bool = <Store>::has; }
trait _1297: Clone + Debug + Send + Sync + Unpin {} impl _1297 for Store {}
fn _1299(mut x: Summary) { x = Summary { r#applied_index: any(), r#revision: any(), r#keys: any(), r#live_bytes: any(), r#sessions: any(), r#state_hash: any(), r#versions: any(), r#databases: any(), r#time: any(), r#next_deadline: any(), r#has_ended: any(), r#ended_keys: any(), r#is_sweeping: any() }; if let Summary { r#applied_index: x0, r#revision: x1, r#keys: x2, r#live_bytes: x3, r#sessions: x4, r#state_hash: x5, r#versions: x6, r#databases: x7, r#time: x8, r#next_deadline: x9, r#has_ended: x10, r#ended_keys: x11, r#is_sweeping: x12, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; let _: *const u64 = x6; let _: *const [kvserver::command::backend::DatabaseCounts; 16] = x7; let _: *const u64 = x8; let _: *const u64 = x9; let _: *const bool = x10; let _: *const u64 = x11; let _: *const bool = x12; } }
trait _1300: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1300 for Summary {}
fn _1302() { let _: fn(&View) -> Summary = <View>::summary; }
fn _1303() { let _: fn(&View, &Bytes) -> Option<Bytes> = <View>::get; }
fn _1304() { let _: fn(&View) -> Option<Bytes> = <View>::users; }
fn _1305() { let _: fn(&View) -> Pin = <View>::pin; }
fn _1306() { let _: fn(&View, u64, u32) -> kvserver::command::read::KeyPage = <View>::scan; }
fn _1307() { let _: fn(&View, &kvserver::command::read::Read) -> kvserver::command::read::ReadOutcome = <View>::read; }
trait _1308: Clone + Debug + Send + Sync + Unpin {} impl _1308 for View {}
use kvserver::traces as _;
trait _1311: Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = String> {} impl _1311 for Endpoint {}
fn _1313() { let _: fn(Share) -> f64 = <Share>::as_f64; }
trait _1314: Clone + Eq + PartialEq + Default + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = String> {} impl _1314 for Share {}
use kvserver::traces::otlp as _;
fn _1317(mut x: AnyValue) { x = AnyValue { r#value: any() }; if let AnyValue { r#value: x0, .. } = &x { let _: *const Option<Value> = x0; } }
trait _1318: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1318 for AnyValue {}
fn _1320(mut x: ExportRequest) { x = ExportRequest { r#resource_spans: any() }; if let ExportRequest { r#resource_spans: x0, .. } = &x { let _: *const Vec<ResourceSpans> = x0; } }
trait _1321: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1321 for ExportRequest {}
fn _1323(mut x: KeyValue) { x = KeyValue { r#key: any(), r#value: any() }; if let KeyValue { r#key: x0, r#value: x1, .. } = &x { let _: *const String = x0; let _: *const Option<AnyValue> = x1; } }
trait _1324: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1324 for KeyValue {}
fn _1326(mut x: Resource) { x = Resource { r#attributes: any() }; if let Resource { r#attributes: x0, .. } = &x { let _: *const Vec<KeyValue> = x0; } }
trait _1327: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1327 for Resource {}
fn _1329(mut x: ResourceSpans) { x = ResourceSpans { r#resource: any(), r#scope_spans: any() }; if let ResourceSpans { r#resource: x0, r#scope_spans: x1, .. } = &x { let _: *const Option<Resource> = x0; let _: *const Vec<ScopeSpans> = x1; } }
trait _1330: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1330 for ResourceSpans {}
fn _1332(mut x: Scope) { x = Scope { r#name: any(), r#version: any() }; if let Scope { r#name: x0, r#version: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
trait _1333: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1333 for Scope {}
fn _1335(mut x: ScopeSpans) { x = ScopeSpans { r#scope: any(), r#spans: any() }; if let ScopeSpans { r#scope: x0, r#spans: x1, .. } = &x { let _: *const Option<Scope> = x0; let _: *const Vec<Span> = x1; } }
trait _1336: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1336 for ScopeSpans {}
fn _1338(mut x: Span) { x = Span { r#trace_id: any(), r#span_id: any(), r#trace_state: any(), r#parent_span_id: any(), r#name: any(), r#kind: any(), r#start_time_unix_nano: any(), r#end_time_unix_nano: any(), r#attributes: any(), r#status: any() }; if let Span { r#trace_id: x0, r#span_id: x1, r#trace_state: x2, r#parent_span_id: x3, r#name: x4, r#kind: x5, r#start_time_unix_nano: x6, r#end_time_unix_nano: x7, r#attributes: x8, r#status: x9, .. } = &x { let _: *const Vec<u8> = x0; let _: *const Vec<u8> = x1; let _: *const String = x2; let _: *const Vec<u8> = x3; let _: *const String = x4; let _: *const i32 = x5; let _: *const u64 = x6; let _: *const u64 = x7; let _: *const Vec<KeyValue> = x8; let _: *const Option<SpanStatus> = x9; } }
trait _1339: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1339 for Span {}
fn _1341(mut x: SpanStatus) { x = SpanStatus { r#message: any(), r#code: any() }; if let SpanStatus { r#message: x0, r#code: x1, .. } = &x { let _: *const String = x0; let _: *const i32 = x1; } }
trait _1342: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1342 for SpanStatus {}
fn _1344(mut x: Value) { x = Value::Text(any()); if let Value::Text { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _1345(mut x: Value) { x = Value::Number(any()); if let Value::Number { 0: x0, .. } = &x { let _: *const i64 = x0; } }
fn _1346(x: Value) { use Value as E; match x { E::Text { .. } => {} E::Number { .. } => {} } }
fn _1347<Impl0>() where Impl0: BufMut { let _: fn(&Value, &mut Impl0) = <Value>::encode; }
fn _1348<Impl0>() where Impl0: Buf { let _: fn(&mut Option<Value>, u32, WireType, &mut Impl0, DecodeContext) -> std::result::Result<(), prost::DecodeError> = <Value>::merge; }
fn _1349() { let _: fn(&Value) -> usize = <Value>::encoded_len; }
trait _1350: Clone + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1350 for Value {}
