//! A released API of `kvserver`, written by tests/api/generate.py. Do not edit.
//!
//! Pinned: 1008 auto traits, 32 closed enums, 25 constants, 569 fields, 281 literals, 392 paths, 577 signatures, 1022 trait impls, 21 traits, 194 variants.
//!
//! Not pinned:
//! - all but the path of kvserver::metrics::Text, which is text::Text
//! - all but the path of kvserver::metrics::text::Text, which is fiber_runtime::exposition::Text
//! - all but the path of kvserver::metrics::text::labels, which is fiber_runtime::exposition::labels
//! - an impl of AsWords with kvserver::resp::decode::Arguments: kv_protocol::table::words::AsWords has no public path
//! - an impl of Attachment with kvserver::config::settings::LaterSettings: kv_protocol::password::Attachment has no public path
//! - an impl of From with kvserver::command::backend::KvError: kv_protocol::command::error::Error has no public path
//! - auto traits of the `impl Trait` that <kvserver::command::health::Health>::up_except returns
//! - auto traits of the `impl Trait` that <kvserver::resp::decode::Arguments<'a>>::tail returns
//! - auto traits of the `impl Trait` that <kvserver::resp::decode::Batch>::iter returns
//! - blanket impls
//! - the type of kvserver::config::settings::LaterSettings::acl_pubsub_default: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::acllog_max_len: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::busy_reply_threshold: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::latency_monitor_threshold: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::maxmemory_policy: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::notify_keyspace_events: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::rdb_format: kv_values::rdb::target::Target has no public path
//! - the type of kvserver::config::settings::LaterSettings::rdb_save: kv_config::redis_values::SavePoints has no public path
//! - the type of kvserver::config::settings::LaterSettings::rename_commands: kv_store::redis::renames::Renames has no public path
//! - the type of kvserver::config::settings::LaterSettings::resp_addresses: kv_config::redis_values::BindAddresses has no public path
//! - the type of kvserver::config::settings::LaterSettings::slowlog_log_slower_than: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::slowlog_max_len: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::tracking_table_max_keys: kv_config::stored::Stored has no public path
//! - the type of kvserver::config::settings::LaterSettings::unix_socket_mode: kv_config::redis_values::FileMode has no public path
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
use fiber_rpc::tls::ClientAuth;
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
use kvserver::clerk::Credentials;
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
use kvserver::config::ClusterSecret;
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
use kvserver::node::Occasion;
use kvserver::node::Options;
use kvserver::node::RecoverError;
use kvserver::node::Recovery;
use kvserver::node::Survivor;
use kvserver::resp::decode::Arguments;
use kvserver::resp::decode::Batch;
use kvserver::resp::decode::Decoder;
use kvserver::resp::encode::Output;
use kvserver::service::KvService;
use kvserver::service::proto::Acquaintance;
use kvserver::service::proto::AncestorsRequest;
use kvserver::service::proto::AncestorsResponse;
use kvserver::service::proto::ChangeKind;
use kvserver::service::proto::ChangeMemberRequest;
use kvserver::service::proto::ClientsRequest;
use kvserver::service::proto::ClientsResponse;
use kvserver::service::proto::DateRequest;
use kvserver::service::proto::DateResponse;
use kvserver::service::proto::DumpPart;
use kvserver::service::proto::DumpRequest;
use kvserver::service::proto::EndTermRequest;
use kvserver::service::proto::EndTermResponse;
use kvserver::service::proto::ExecuteRequest;
use kvserver::service::proto::ExecuteResponse;
use kvserver::service::proto::HashesRequest;
use kvserver::service::proto::HashesResponse;
use kvserver::service::proto::HealthEntry;
use kvserver::service::proto::HealthReport;
use kvserver::service::proto::HealthRequest;
use kvserver::service::proto::HistoryRequest;
use kvserver::service::proto::HistoryResponse;
use kvserver::service::proto::IntroduceRequest;
use kvserver::service::proto::IntroduceResponse;
use kvserver::service::proto::KeyChange;
use kvserver::service::proto::Kv;
use kvserver::service::proto::KvBackup;
use kvserver::service::proto::KvBackupClient;
use kvserver::service::proto::KvBackupServer;
use kvserver::service::proto::KvClient;
use kvserver::service::proto::KvClients;
use kvserver::service::proto::KvClientsClient;
use kvserver::service::proto::KvClientsServer;
use kvserver::service::proto::KvClock;
use kvserver::service::proto::KvClockClient;
use kvserver::service::proto::KvClockServer;
use kvserver::service::proto::KvHealth;
use kvserver::service::proto::KvHealthClient;
use kvserver::service::proto::KvHealthServer;
use kvserver::service::proto::KvHistory;
use kvserver::service::proto::KvHistoryClient;
use kvserver::service::proto::KvHistoryServer;
use kvserver::service::proto::KvLineage;
use kvserver::service::proto::KvLineageClient;
use kvserver::service::proto::KvLineageServer;
use kvserver::service::proto::KvLogin;
use kvserver::service::proto::KvLoginClient;
use kvserver::service::proto::KvLoginServer;
use kvserver::service::proto::KvMeeting;
use kvserver::service::proto::KvMeetingClient;
use kvserver::service::proto::KvMeetingServer;
use kvserver::service::proto::KvMembers;
use kvserver::service::proto::KvMembersClient;
use kvserver::service::proto::KvMembersServer;
use kvserver::service::proto::KvOwners;
use kvserver::service::proto::KvOwnersClient;
use kvserver::service::proto::KvOwnersServer;
use kvserver::service::proto::KvPeer;
use kvserver::service::proto::KvPeerClient;
use kvserver::service::proto::KvPeerServer;
use kvserver::service::proto::KvProgram;
use kvserver::service::proto::KvProgramClient;
use kvserver::service::proto::KvProgramServer;
use kvserver::service::proto::KvRelay;
use kvserver::service::proto::KvRelayClient;
use kvserver::service::proto::KvRelayServer;
use kvserver::service::proto::KvScan;
use kvserver::service::proto::KvScanClient;
use kvserver::service::proto::KvScanServer;
use kvserver::service::proto::KvServer;
use kvserver::service::proto::KvShards;
use kvserver::service::proto::KvShardsClient;
use kvserver::service::proto::KvShardsServer;
use kvserver::service::proto::KvState;
use kvserver::service::proto::KvStateClient;
use kvserver::service::proto::KvStateServer;
use kvserver::service::proto::KvStream;
use kvserver::service::proto::KvStreamClient;
use kvserver::service::proto::KvStreamServer;
use kvserver::service::proto::KvWatch;
use kvserver::service::proto::KvWatchClient;
use kvserver::service::proto::KvWatchServer;
use kvserver::service::proto::ListMembersRequest;
use kvserver::service::proto::LogInRequest;
use kvserver::service::proto::LogInResponse;
use kvserver::service::proto::LogState;
use kvserver::service::proto::MeetRequest;
use kvserver::service::proto::MemberChange;
use kvserver::service::proto::MemberEntry;
use kvserver::service::proto::MemberList;
use kvserver::service::proto::Nonce;
use kvserver::service::proto::NoticesRequest;
use kvserver::service::proto::NoticesResponse;
use kvserver::service::proto::PageRequest;
use kvserver::service::proto::PageResponse;
use kvserver::service::proto::Place;
use kvserver::service::proto::ProveRequest;
use kvserver::service::proto::ProveResponse;
use kvserver::service::proto::ReceiptsRequest;
use kvserver::service::proto::ReceiptsResponse;
use kvserver::service::proto::RelayRequest;
use kvserver::service::proto::RelayResponse;
use kvserver::service::proto::ReplaceRequest;
use kvserver::service::proto::ReplaceResponse;
use kvserver::service::proto::ShardPage;
use kvserver::service::proto::ShardsRequest;
use kvserver::service::proto::ShardsResponse;
use kvserver::service::proto::StandIn;
use kvserver::service::proto::StateHash;
use kvserver::service::proto::StatusRequest;
use kvserver::service::proto::StatusResponse;
use kvserver::service::proto::TransferRequest;
use kvserver::service::proto::TransferResponse;
use kvserver::service::proto::WatchPart;
use kvserver::service::proto::WatchRequest;
use kvserver::store::Frozen;
use kvserver::store::KvMachine;
use kvserver::store::Pin;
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
use prost::Message;
use prost::UnknownEnumValue;
use prost::encoding::DecodeContext;
use prost::encoding::WireType;
use raft_core::core::EntryId;
use raft_core::core::Membership;
use raft_core::core::NodeId;
use raft_core::replica::FrozenState;
use raft_core::replica::ReplicaError;
use raft_core::replica::StateMachine;
use raft_core::wal::WalError;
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
use std::iter::Iterator;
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
fn _4() { let _: fn(Vec<SocketAddr>, ClerkConfig, Option<ClientTls>, Credentials) -> std::io::Result<BlockingClerk> = <BlockingClerk>::with_credentials; }
fn _5() { let _: fn(BlockingClerk, kvserver::command::read::ReadMode) -> BlockingClerk = <BlockingClerk>::with_read_mode; }
fn _6<T, Impl1>() where T: Send + 'static, Impl1: FnOnce(&Clerk) -> T + Send + 'static { let _: fn(&BlockingClerk, Impl1) -> T = <BlockingClerk>::run; }
fn _7<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0) -> std::result::Result<Option<Bytes>, ClerkError> = <BlockingClerk>::get; }
fn _8<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::put; }
fn _9<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::append; }
fn _10() { let _: fn(&BlockingClerk, Vec<Bytes>) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::delete; }
fn _11<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Option<Bytes>, Impl1) -> std::result::Result<(bool, Option<Bytes>), ClerkError> = <BlockingClerk>::compare_and_swap; }
fn _12<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, i64) -> std::result::Result<i64, ClerkError> = <BlockingClerk>::increment; }
fn _13<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Impl1, Duration) -> std::result::Result<u64, ClerkError> = <BlockingClerk>::put_for; }
fn _14<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Duration) -> std::result::Result<bool, ClerkError> = <BlockingClerk>::expire; }
fn _15<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0) -> std::result::Result<bool, ClerkError> = <BlockingClerk>::persist; }
fn _16<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0) -> std::result::Result<Lifetime, ClerkError> = <BlockingClerk>::time_to_live; }
fn _17() { let _: fn(&BlockingClerk, Vec<Operation>) -> std::result::Result<Vec<kvserver::command::program::Reply>, ClerkError> = <BlockingClerk>::batch; }
fn _18() { let _: fn(&BlockingClerk, Transaction) -> std::result::Result<TransactionOutcome, ClerkError> = <BlockingClerk>::transact; }
fn _19<Impl0>() where Impl0: FnMut(&[kvserver::command::change::Change], u64) -> ControlFlow<()> + Send + 'static { let _: fn(&BlockingClerk, Watch, Impl0) -> std::result::Result<(), WatchError> = <BlockingClerk>::watch; }
fn _20<Impl0>() where Impl0: Into<Bytes> { let _: fn(&BlockingClerk, Impl0, Option<Bytes>, u32, bool) -> std::result::Result<kvserver::command::read::ScanPage, ClerkError> = <BlockingClerk>::scan; }
fn _21() { let _: fn(&BlockingClerk, SocketAddr) -> std::result::Result<kvserver::command::backend::NodeStatus, ClerkError> = <BlockingClerk>::status; }
trait _22: Debug + Send + Sync + Unpin {} impl _22 for BlockingClerk {}
fn _24<Impl0>() where Impl0: FnMut(&[u8]) -> std::io::Result<()> { let _: fn(&Clerk, Impl0) -> std::result::Result<(), DumpError> = <Clerk>::dump; }
fn _25() { let _: fn(&Clerk, &[kvserver::command::program::Program]) -> std::result::Result<(), ClerkError> = <Clerk>::repeat_until_done; }
fn _26() { let _: fn(&Clerk) -> std::result::Result<Vec<MemberEntry>, ClerkError> = <Clerk>::members; }
fn _27() { let _: fn(&Clerk, &ChangeMemberRequest) -> std::result::Result<(), ClerkError> = <Clerk>::change_member; }
fn _28() { let _: fn(&Clerk, u64) -> std::result::Result<(), ClerkError> = <Clerk>::transfer_leadership; }
fn _29() { let _: fn(&Clerk, Transaction) -> std::result::Result<TransactionOutcome, ClerkError> = <Clerk>::transact; }
fn _30() { let _: fn(&Clerk, Vec<Operation>) -> std::result::Result<Vec<kvserver::command::program::Reply>, ClerkError> = <Clerk>::batch; }
fn _31<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1, Duration) -> std::result::Result<u64, ClerkError> = <Clerk>::put_for; }
fn _32<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, Duration) -> std::result::Result<bool, ClerkError> = <Clerk>::expire; }
fn _33<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0) -> std::result::Result<bool, ClerkError> = <Clerk>::persist; }
fn _34<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0) -> std::result::Result<Lifetime, ClerkError> = <Clerk>::time_to_live; }
fn _35<Impl0>() where Impl0: FnMut(&[kvserver::command::change::Change], u64) -> ControlFlow<()> { let _: fn(&Clerk, Watch, Impl0) -> std::result::Result<(), WatchError> = <Clerk>::watch; }
fn _36() { let _: fn(&Clerk, kvserver::command::write::Write) -> std::result::Result<kvserver::command::write::Outcome, ClerkError> = <Clerk>::write; }
fn _37() { let _: fn(Vec<SocketAddr>, ClerkConfig) -> std::io::Result<Clerk> = <Clerk>::new; }
fn _38() { let _: fn(Vec<SocketAddr>, ClerkConfig, Option<ClientTls>) -> std::io::Result<Clerk> = <Clerk>::with_tls; }
fn _39() { let _: fn(Vec<SocketAddr>, ClerkConfig, Option<ClientTls>, Credentials) -> std::io::Result<Clerk> = <Clerk>::with_credentials; }
fn _40() { let _: fn(Clerk, kvserver::command::read::ReadMode) -> Clerk = <Clerk>::with_read_mode; }
fn _41<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0) -> std::result::Result<Option<Bytes>, ClerkError> = <Clerk>::get; }
fn _42<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <Clerk>::put; }
fn _43<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Impl1) -> std::result::Result<u64, ClerkError> = <Clerk>::append; }
fn _44() { let _: fn(&Clerk, Vec<Bytes>) -> std::result::Result<u64, ClerkError> = <Clerk>::delete; }
fn _45<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(&Clerk, Impl0, Option<Bytes>, Impl1) -> std::result::Result<(bool, Option<Bytes>), ClerkError> = <Clerk>::compare_and_swap; }
fn _46<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, i64) -> std::result::Result<i64, ClerkError> = <Clerk>::increment; }
fn _47<Impl0>() where Impl0: Into<Bytes> { let _: fn(&Clerk, Impl0, Option<Bytes>, u32, bool) -> std::result::Result<kvserver::command::read::ScanPage, ClerkError> = <Clerk>::scan; }
fn _48() { let _: fn(&Clerk, kvserver::command::read::Read) -> std::result::Result<kvserver::command::read::ReadOutcome, ClerkError> = <Clerk>::read; }
fn _49() { let _: fn(&Clerk, SocketAddr) -> std::result::Result<kvserver::command::backend::NodeStatus, ClerkError> = <Clerk>::status; }
fn _50() { let _: fn(&Clerk, SocketAddr) -> std::result::Result<kvserver::command::health::Health, ClerkError> = <Clerk>::health; }
trait _51: Clone + Debug + Send + Sync + Unpin {} impl _51 for Clerk {}
fn _53(mut x: ClerkConfig) { x = ClerkConfig { r#timeout: any(), r#attempt_timeout: any(), r#backoff: any(), r#max_backoff: any(), r#max_idle_sessions: any() }; if let ClerkConfig { r#timeout: x0, r#attempt_timeout: x1, r#backoff: x2, r#max_backoff: x3, r#max_idle_sessions: x4, .. } = &x { let _: *const Duration = x0; let _: *const Duration = x1; let _: *const Duration = x2; let _: *const Duration = x3; let _: *const usize = x4; } }
trait _54: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _54 for ClerkConfig {}
fn _56(mut x: ClerkError) { x = ClerkError::NotAppended { r#reason: any() }; if let ClerkError::NotAppended { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _57(mut x: ClerkError) { x = ClerkError::OutcomeUnknown { r#reason: any() }; if let ClerkError::OutcomeUnknown { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _58(mut x: ClerkError) { x = ClerkError::Rejected(any()); if let ClerkError::Rejected { 0: x0, .. } = &x { let _: *const kvserver::command::write::CommandError = x0; } }
fn _59(mut x: ClerkError) { x = ClerkError::Invalid { r#message: any() }; if let ClerkError::Invalid { r#message: x0, .. } = &x { let _: *const String = x0; } }
fn _60(x: ClerkError) { use ClerkError as E; match x { E::NotAppended { .. } => {} E::OutcomeUnknown { .. } => {} E::Rejected { .. } => {} E::Invalid { .. } => {} } }
trait _61: Clone + Eq + PartialEq + From<kvserver::command::write::CommandError> + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _61 for ClerkError {}
trait _62: From<ClerkError> {} impl _62 for DumpError {}
fn _64(mut x: Credentials) { x = Credentials::None; }
fn _65(mut x: Credentials) { x = Credentials::Secret(any()); if let Credentials::Secret { 0: x0, .. } = &x { let _: *const ClusterSecret = x0; } }
fn _66(mut x: Credentials) { x = Credentials::User { r#name: any(), r#password: any() }; if let Credentials::User { r#name: x0, r#password: x1, .. } = &x { let _: *const String = x0; let _: *const Password = x1; } }
fn _67() { let _: fn(&str, &str) -> Credentials = <Credentials>::user; }
trait _68: Clone + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _68 for Credentials {}
fn _70(mut x: DumpError) { x = DumpError::Clerk(any()); if let DumpError::Clerk { 0: x0, .. } = &x { let _: *const ClerkError = x0; } }
fn _71(mut x: DumpError) { x = DumpError::Write(any()); if let DumpError::Write { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _72(x: DumpError) { use DumpError as E; match x { E::Clerk { .. } => {} E::Write { .. } => {} } }
trait _73: From<ClerkError> + From<std::io::Error> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _73 for DumpError {}
fn _75(mut x: Lifetime) { x = Lifetime::Missing; }
fn _76(mut x: Lifetime) { x = Lifetime::Endless; }
fn _77(mut x: Lifetime) { x = Lifetime::Left(any()); if let Lifetime::Left { 0: x0, .. } = &x { let _: *const Duration = x0; } }
fn _78(x: Lifetime) { use Lifetime as E; match x { E::Missing { .. } => {} E::Endless { .. } => {} E::Left { .. } => {} } }
trait _79: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _79 for Lifetime {}
fn _81<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: IntoIterator<Item = Impl0> { let _: fn(Impl1) -> Operation = <Operation>::command; }
fn _82<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::get; }
fn _83<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(Impl0, Impl1) -> Operation = <Operation>::put; }
fn _84() { let _: fn(Operation, Duration) -> Operation = <Operation>::ending_after; }
fn _85<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(Impl0, Impl1) -> Operation = <Operation>::append; }
fn _86<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::delete; }
fn _87<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0, i64) -> Operation = <Operation>::increment; }
fn _88<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0, Duration) -> Operation = <Operation>::expire; }
fn _89<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::persist; }
fn _90<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::time_to_live; }
fn _91<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Operation = <Operation>::revision; }
trait _92: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _92 for Operation {}
fn _94() { let _: fn() -> Transaction = <Transaction>::new; }
fn _95() { let _: fn(Transaction, u8) -> Transaction = <Transaction>::in_database; }
fn _96<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0, kvserver::command::choice::Test) -> Transaction = <Transaction>::when; }
fn _97<Impl0, Impl1>() where Impl0: Into<Bytes>, Impl1: Into<Bytes> { let _: fn(Transaction, Impl0, Impl1) -> Transaction = <Transaction>::when_value; }
fn _98<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0) -> Transaction = <Transaction>::when_exists; }
fn _99<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0) -> Transaction = <Transaction>::when_missing; }
fn _100<Impl0>() where Impl0: Into<Bytes> { let _: fn(Transaction, Impl0, u64) -> Transaction = <Transaction>::when_revision; }
fn _101() { let _: fn(Transaction, Operation) -> Transaction = <Transaction>::then; }
fn _102() { let _: fn(Transaction, Operation) -> Transaction = <Transaction>::otherwise; }
trait _103: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _103 for Transaction {}
fn _105(mut x: TransactionOutcome) { if let TransactionOutcome { r#holds: x0, r#revision: x1, r#replies: x2, .. } = &x { let _: *const bool = x0; let _: *const u64 = x1; let _: *const Vec<kvserver::command::program::Reply> = x2; } }
trait _106: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _106 for TransactionOutcome {}
fn _108<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Watch = <Watch>::key; }
fn _109<Impl0>() where Impl0: Into<Bytes> { let _: fn(Impl0) -> Watch = <Watch>::prefix; }
fn _110() { let _: fn(Watch, u64) -> Watch = <Watch>::from; }
trait _111: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _111 for Watch {}
fn _113(mut x: WatchError) { x = WatchError::Compacted { r#from: any(), r#oldest: any() }; if let WatchError::Compacted { r#from: x0, r#oldest: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
fn _114(mut x: WatchError) { x = WatchError::Lost { r#reason: any(), r#next: any() }; if let WatchError::Lost { r#reason: x0, r#next: x1, .. } = &x { let _: *const String = x0; let _: *const u64 = x1; } }
fn _115(mut x: WatchError) { x = WatchError::Refused { r#reason: any() }; if let WatchError::Refused { r#reason: x0, .. } = &x { let _: *const String = x0; } }
trait _116: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _116 for WatchError {}
use kvserver::command as _;
use kvserver::command::APPLICATION_VERSION as _;
const _: *const u16 = &kvserver::command::APPLICATION_VERSION;
use kvserver::command::Activity as _;
fn _121(x: kvserver::command::Activity) { let _: kvserver::command::backend::Activity = x; }
use kvserver::command::Backend as _;
fn _123<This: kvserver::command::Backend>() { let _: fn(&This, Vec<kvserver::command::backend::Request>, Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::Backend>::execute; }
fn _124<This: kvserver::command::Backend>() { let _: fn(&This, u64, u32, Instant, kvserver::command::read::ReadMode) -> std::result::Result<kvserver::command::read::KeyPage, kvserver::command::backend::KvError> = <This as kvserver::command::Backend>::scan; }
fn _125<This: kvserver::command::Backend>() { let _: fn(&This, &[kvserver::command::backend::Request], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::Backend>::execute_some; }
fn _126<This: kvserver::command::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::Backend>::takes_programs; }
fn _127<This: kvserver::command::Backend>() { let _: fn(&This, &[kvserver::command::program::Program], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::program::Reply, kvserver::command::backend::KvError>> = <This as kvserver::command::Backend>::run; }
fn _128<This: kvserver::command::Backend>() { let _: fn(&This) -> Option<Bytes> = <This as kvserver::command::Backend>::users; }
fn _129<This: kvserver::command::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::Backend>::knows_users; }
fn _130<This: kvserver::command::Backend>() { let _: fn(&This) -> std::result::Result<(), kvserver::command::backend::KvError> = <This as kvserver::command::Backend>::keeps_users; }
fn _131<This: kvserver::command::Backend>() { let _: fn(&This) -> kvserver::command::backend::NodeStatus = <This as kvserver::command::Backend>::status; }
fn _132<This: kvserver::command::Backend>() { let _: fn(&This) -> Vec<String> = <This as kvserver::command::Backend>::warnings; }
fn _133<This: kvserver::command::Backend>() { let _: fn(&This) -> std::collections::BTreeMap<&'static str, String> = <This as kvserver::command::Backend>::failing_jobs; }
fn _134<This: kvserver::command::Backend>() { let _: fn(&This) -> kvserver::command::health::Health = <This as kvserver::command::Backend>::health; }
fn _135<This: kvserver::command::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::Backend>::forwards; }
fn _136<This: kvserver::command::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::NodeStatus> = <This as kvserver::command::Backend>::cluster; }
fn _137<This: kvserver::command::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::DatabaseCounts> = <This as kvserver::command::Backend>::databases; }
fn _138<This: kvserver::command::Backend>() { let _: fn(&This) -> Option<serde_json::Value> = <This as kvserver::command::Backend>::shards; }
fn _139<This: kvserver::command::Backend>() { let _: fn(&This) -> usize = <This as kvserver::command::Backend>::remembered_scripts; }
fn _140<This: kvserver::command::Backend>() { let _: fn(&This) -> u64 = <This as kvserver::command::Backend>::ended_keys; }
fn _141<This: kvserver::command::Backend>() { let _: fn(&This) -> Option<u64> = <This as kvserver::command::Backend>::max_memory; }
fn _142<This: kvserver::command::Backend>() { let _: fn(&This, u64) = <This as kvserver::command::Backend>::set_max_memory; }
fn _143<This: kvserver::command::Backend>() { let _: fn(&This, &str) -> Option<i64> = <This as kvserver::command::Backend>::setting; }
fn _144<This: kvserver::command::Backend>() { let _: fn(&This, &[(&str, i64)], Instant) -> std::result::Result<bool, kvserver::command::backend::KvError> = <This as kvserver::command::Backend>::keep_settings; }
fn _145<This: kvserver::command::Backend>() { let _: fn(&This) -> Option<&'static str> = <This as kvserver::command::Backend>::refusal_to_queue; }
fn _146<This: kvserver::command::Backend>() { let _: fn(&This, &mut String) = <This as kvserver::command::Backend>::metrics; }
fn _147<This: kvserver::command::Backend>() { let _: fn(&This) -> std::result::Result<(), String> = <This as kvserver::command::Backend>::ready; }
fn _148() { struct This; impl kvserver::command::Backend for This {
    fn execute(self: &This, _: Vec<kvserver::command::backend::Request>, _: Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> { any() }
    fn status(self: &This) -> kvserver::command::backend::NodeStatus { any() }
    fn metrics(self: &This, _: &mut String) { any() }
    fn ready(self: &This) -> std::result::Result<(), String> { any() }
} }
fn _149() { trait Supertraits: Send + Sync + 'static {} impl<T: kvserver::command::Backend> Supertraits for T {} }
fn _150(_: &dyn kvserver::command::Backend) {  }
use kvserver::command::BackupStatus as _;
fn _152(x: kvserver::command::BackupStatus) { let _: kvserver::command::backend::BackupStatus = x; }
use kvserver::command::Call as _;
fn _154(x: kvserver::command::Call) { let _: kvserver::command::program::Call = x; }
use kvserver::command::Change as _;
fn _156(x: kvserver::command::Change) { let _: kvserver::command::change::Change = x; }
use kvserver::command::Choice as _;
fn _158(x: kvserver::command::Choice) { let _: kvserver::command::choice::Choice = x; }
use kvserver::command::Command as _;
fn _160(x: kvserver::command::Command) { let _: kvserver::command::write::Command = x; }
use kvserver::command::CommandError as _;
fn _162(x: kvserver::command::CommandError) { let _: kvserver::command::write::CommandError = x; }
use kvserver::command::Compare as _;
fn _164(x: kvserver::command::Compare) { let _: kvserver::command::choice::Compare = x; }
use kvserver::command::Condition as _;
fn _166(x: kvserver::command::Condition) { let _: kvserver::command::write::Condition = x; }
use kvserver::command::DatabaseCounts as _;
fn _168(x: kvserver::command::DatabaseCounts) { let _: kvserver::command::backend::DatabaseCounts = x; }
use kvserver::command::DecodeError as _;
fn _170(x: kvserver::command::DecodeError) { let _: kvserver::command::codec::DecodeError = x; }
use kvserver::command::Event as _;
fn _172(x: kvserver::command::Event) { let _: kvserver::command::change::Event = x; }
use kvserver::command::FIRST_APPLICATION_VERSION as _;
const _: *const u16 = &kvserver::command::FIRST_APPLICATION_VERSION;
use kvserver::command::Health as _;
fn _176(x: kvserver::command::Health) { let _: kvserver::command::health::Health = x; }
use kvserver::command::KeyPage as _;
fn _178(x: kvserver::command::KeyPage) { let _: kvserver::command::read::KeyPage = x; }
use kvserver::command::KvError as _;
fn _180(x: kvserver::command::KvError) { let _: kvserver::command::backend::KvError = x; }
use kvserver::command::Limits as _;
fn _182(x: kvserver::command::Limits) { let _: kvserver::command::write::Limits = x; }
use kvserver::command::Member as _;
fn _184(x: kvserver::command::Member) { let _: kvserver::command::backend::Member = x; }
use kvserver::command::MemberHealth as _;
fn _186(x: kvserver::command::MemberHealth) { let _: kvserver::command::health::MemberHealth = x; }
use kvserver::command::NodeStatus as _;
fn _188(x: kvserver::command::NodeStatus) { let _: kvserver::command::backend::NodeStatus = x; }
use kvserver::command::Outcome as _;
fn _190(x: kvserver::command::Outcome) { let _: kvserver::command::write::Outcome = x; }
use kvserver::command::Program as _;
fn _192(x: kvserver::command::Program) { let _: kvserver::command::program::Program = x; }
use kvserver::command::Read as _;
fn _194(x: kvserver::command::Read) { let _: kvserver::command::read::Read = x; }
use kvserver::command::ReadMode as _;
fn _196(x: kvserver::command::ReadMode) { let _: kvserver::command::read::ReadMode = x; }
use kvserver::command::ReadOutcome as _;
fn _198(x: kvserver::command::ReadOutcome) { let _: kvserver::command::read::ReadOutcome = x; }
use kvserver::command::Refusal as _;
fn _200(x: kvserver::command::Refusal) { let _: kvserver::command::backend::Refusal = x; }
use kvserver::command::Relation as _;
fn _202(x: kvserver::command::Relation) { let _: kvserver::command::choice::Relation = x; }
use kvserver::command::Reply as _;
fn _204(x: kvserver::command::Reply) { let _: kvserver::command::program::Reply = x; }
use kvserver::command::Request as _;
fn _206(x: kvserver::command::Request) { let _: kvserver::command::backend::Request = x; }
use kvserver::command::Response as _;
fn _208(x: kvserver::command::Response) { let _: kvserver::command::backend::Response = x; }
use kvserver::command::Role as _;
fn _210(x: kvserver::command::Role) { let _: kvserver::command::backend::Role = x; }
use kvserver::command::ScanPage as _;
fn _212(x: kvserver::command::ScanPage) { let _: kvserver::command::read::ScanPage = x; }
use kvserver::command::Session as _;
fn _214(x: kvserver::command::Session) { let _: kvserver::command::write::Session = x; }
use kvserver::command::Test as _;
fn _216(x: kvserver::command::Test) { let _: kvserver::command::choice::Test = x; }
use kvserver::command::Watched as _;
fn _218(x: kvserver::command::Watched) { let _: kvserver::command::program::Watched = x; }
use kvserver::command::Write as _;
fn _220(x: kvserver::command::Write) { let _: kvserver::command::write::Write = x; }
use kvserver::command::backend as _;
use kvserver::command::backend::Activity as _;
fn _223(mut x: kvserver::command::backend::Activity) { if let kvserver::command::backend::Activity { r#requests: x0, r#timed_requests: x1, r#request_us: x2, r#clients: x3, r#processor_ms: x4, r#memory_bytes: x5, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; } }
trait _224: Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _224 for kvserver::command::backend::Activity {}
trait _225<'de>: Deserialize<'de> {} impl<'de> _225<'de> for kvserver::command::backend::Activity where kvserver::command::backend::Activity: Default {}
use kvserver::command::backend::Backend as _;
fn _227<This: kvserver::command::backend::Backend>() { let _: fn(&This, Vec<kvserver::command::backend::Request>, Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::backend::Backend>::execute; }
fn _228<This: kvserver::command::backend::Backend>() { let _: fn(&This, u64, u32, Instant, kvserver::command::read::ReadMode) -> std::result::Result<kvserver::command::read::KeyPage, kvserver::command::backend::KvError> = <This as kvserver::command::backend::Backend>::scan; }
fn _229<This: kvserver::command::backend::Backend>() { let _: fn(&This, &[kvserver::command::backend::Request], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> = <This as kvserver::command::backend::Backend>::execute_some; }
fn _230<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::backend::Backend>::takes_programs; }
fn _231<This: kvserver::command::backend::Backend>() { let _: fn(&This, &[kvserver::command::program::Program], Instant, usize, kvserver::command::read::ReadMode) -> Vec<std::result::Result<kvserver::command::program::Reply, kvserver::command::backend::KvError>> = <This as kvserver::command::backend::Backend>::run; }
fn _232<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Option<Bytes> = <This as kvserver::command::backend::Backend>::users; }
fn _233<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::backend::Backend>::knows_users; }
fn _234<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> std::result::Result<(), kvserver::command::backend::KvError> = <This as kvserver::command::backend::Backend>::keeps_users; }
fn _235<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> kvserver::command::backend::NodeStatus = <This as kvserver::command::backend::Backend>::status; }
fn _236<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Vec<String> = <This as kvserver::command::backend::Backend>::warnings; }
fn _237<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> std::collections::BTreeMap<&'static str, String> = <This as kvserver::command::backend::Backend>::failing_jobs; }
fn _238<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> kvserver::command::health::Health = <This as kvserver::command::backend::Backend>::health; }
fn _239<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> bool = <This as kvserver::command::backend::Backend>::forwards; }
fn _240<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::NodeStatus> = <This as kvserver::command::backend::Backend>::cluster; }
fn _241<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Vec<kvserver::command::backend::DatabaseCounts> = <This as kvserver::command::backend::Backend>::databases; }
fn _242<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Option<serde_json::Value> = <This as kvserver::command::backend::Backend>::shards; }
fn _243<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> usize = <This as kvserver::command::backend::Backend>::remembered_scripts; }
fn _244<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> u64 = <This as kvserver::command::backend::Backend>::ended_keys; }
fn _245<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Option<u64> = <This as kvserver::command::backend::Backend>::max_memory; }
fn _246<This: kvserver::command::backend::Backend>() { let _: fn(&This, u64) = <This as kvserver::command::backend::Backend>::set_max_memory; }
fn _247<This: kvserver::command::backend::Backend>() { let _: fn(&This, &str) -> Option<i64> = <This as kvserver::command::backend::Backend>::setting; }
fn _248<This: kvserver::command::backend::Backend>() { let _: fn(&This, &[(&str, i64)], Instant) -> std::result::Result<bool, kvserver::command::backend::KvError> = <This as kvserver::command::backend::Backend>::keep_settings; }
fn _249<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> Option<&'static str> = <This as kvserver::command::backend::Backend>::refusal_to_queue; }
fn _250<This: kvserver::command::backend::Backend>() { let _: fn(&This, &mut String) = <This as kvserver::command::backend::Backend>::metrics; }
fn _251<This: kvserver::command::backend::Backend>() { let _: fn(&This) -> std::result::Result<(), String> = <This as kvserver::command::backend::Backend>::ready; }
fn _252() { struct This; impl kvserver::command::backend::Backend for This {
    fn execute(self: &This, _: Vec<kvserver::command::backend::Request>, _: Instant) -> Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>> { any() }
    fn status(self: &This) -> kvserver::command::backend::NodeStatus { any() }
    fn metrics(self: &This, _: &mut String) { any() }
    fn ready(self: &This) -> std::result::Result<(), String> { any() }
} }
fn _253() { trait Supertraits: Send + Sync + 'static {} impl<T: kvserver::command::backend::Backend> Supertraits for T {} }
fn _254(_: &dyn kvserver::command::backend::Backend) {  }
use kvserver::command::backend::BackupStatus as _;
fn _256(mut x: kvserver::command::backend::BackupStatus) { if let kvserver::command::backend::BackupStatus { r#last_ms: x0, r#file: x1, r#problem: x2, r#failed_ms: x3, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const String = x2; let _: *const u64 = x3; } }
trait _257: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _257 for kvserver::command::backend::BackupStatus {}
trait _258<'de>: Deserialize<'de> {} impl<'de> _258<'de> for kvserver::command::backend::BackupStatus where kvserver::command::backend::BackupStatus: Default {}
use kvserver::command::backend::DatabaseCounts as _;
fn _260(mut x: kvserver::command::backend::DatabaseCounts) { if let kvserver::command::backend::DatabaseCounts { r#keys: x0, r#ending: x1, r#bytes: x2, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; } }
fn _261() { let _: fn(&kvserver::command::backend::DatabaseCounts) -> u64 = <kvserver::command::backend::DatabaseCounts>::memory_bytes; }
trait _262: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _262 for kvserver::command::backend::DatabaseCounts {}
use kvserver::command::backend::KvError as _;
fn _264(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::NotAppended { r#reason: any(), r#leader: any() }; if let kvserver::command::backend::KvError::NotAppended { r#reason: x0, r#leader: x1, .. } = &x { let _: *const kvserver::command::backend::Refusal = x0; let _: *const Option<NodeId> = x1; } }
fn _265(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::OutcomeUnknown { r#reason: any() }; if let kvserver::command::backend::KvError::OutcomeUnknown { r#reason: x0, .. } = &x { let _: *const String = x0; } }
fn _266(mut x: kvserver::command::backend::KvError) { x = kvserver::command::backend::KvError::Invalid { r#message: any() }; if let kvserver::command::backend::KvError::Invalid { r#message: x0, .. } = &x { let _: *const String = x0; } }
fn _267(x: kvserver::command::backend::KvError) { use kvserver::command::backend::KvError as E; match x { E::NotAppended { .. } => {} E::OutcomeUnknown { .. } => {} E::Invalid { .. } => {} } }
fn _268() { let _: fn(kvserver::command::backend::Refusal) -> kvserver::command::backend::KvError = <kvserver::command::backend::KvError>::refused; }
trait _269: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _269 for kvserver::command::backend::KvError {}
use kvserver::command::backend::MAX_BATCH_REQUESTS as _;
const _: *const usize = &kvserver::command::backend::MAX_BATCH_REQUESTS;
use kvserver::command::backend::Member as _;
fn _273(mut x: kvserver::command::backend::Member) { x = kvserver::command::backend::Member { r#id: any(), r#rpc: any(), r#resp: any(), r#http: any() }; if let kvserver::command::backend::Member { r#id: x0, r#rpc: x1, r#resp: x2, r#http: x3, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const String = x2; let _: *const String = x3; } }
trait _274: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _274 for kvserver::command::backend::Member {}
trait _275<'de>: Deserialize<'de> {} impl<'de> _275<'de> for kvserver::command::backend::Member {}
use kvserver::command::backend::NodeStatus as _;
fn _277(mut x: kvserver::command::backend::NodeStatus) { x = kvserver::command::backend::NodeStatus { r#id: any(), r#version: any(), r#pid: any(), r#uptime_ms: any(), r#role: any(), r#term: any(), r#leader_id: any(), r#commit_index: any(), r#applied_index: any(), r#last_log_index: any(), r#snapshot_index: any(), r#revision: any(), r#keys: any(), r#live_bytes: any(), r#sessions: any(), r#fsyncs: any(), r#wal_bytes: any(), r#disk_full: any(), r#open_listeners: any(), r#activity: any(), r#backup: any(), r#state_hash: any(), r#note: any(), r#members: any() }; if let kvserver::command::backend::NodeStatus { r#id: x0, r#version: x1, r#pid: x2, r#uptime_ms: x3, r#role: x4, r#term: x5, r#leader_id: x6, r#commit_index: x7, r#applied_index: x8, r#last_log_index: x9, r#snapshot_index: x10, r#revision: x11, r#keys: x12, r#live_bytes: x13, r#sessions: x14, r#fsyncs: x15, r#wal_bytes: x16, r#disk_full: x17, r#open_listeners: x18, r#activity: x19, r#backup: x20, r#state_hash: x21, r#note: x22, r#members: x23, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const u32 = x2; let _: *const u64 = x3; let _: *const kvserver::command::backend::Role = x4; let _: *const u64 = x5; let _: *const Option<u64> = x6; let _: *const u64 = x7; let _: *const u64 = x8; let _: *const u64 = x9; let _: *const u64 = x10; let _: *const u64 = x11; let _: *const u64 = x12; let _: *const u64 = x13; let _: *const u64 = x14; let _: *const u64 = x15; let _: *const u64 = x16; let _: *const bool = x17; let _: *const Vec<String> = x18; let _: *const kvserver::command::backend::Activity = x19; let _: *const Option<kvserver::command::backend::BackupStatus> = x20; let _: *const String = x21; let _: *const String = x22; let _: *const Vec<kvserver::command::backend::Member> = x23; } }
trait _278: Serialize + Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _278 for kvserver::command::backend::NodeStatus {}
trait _279<'de>: Deserialize<'de> {} impl<'de> _279<'de> for kvserver::command::backend::NodeStatus {}
use kvserver::command::backend::Refusal as _;
fn _281(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::NoLeader; }
fn _282(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::NotLeader; }
fn _283(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::LeaderUnreachable; }
fn _284(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Overloaded; }
fn _285(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Transferring; }
fn _286(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Starting; }
fn _287(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Stopping; }
fn _288(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::DeadlineExceeded; }
fn _289(mut x: kvserver::command::backend::Refusal) { x = kvserver::command::backend::Refusal::Skipped; }
fn _290(x: kvserver::command::backend::Refusal) { use kvserver::command::backend::Refusal as E; match x { E::NoLeader { .. } => {} E::NotLeader { .. } => {} E::LeaderUnreachable { .. } => {} E::Overloaded { .. } => {} E::Transferring { .. } => {} E::Starting { .. } => {} E::Stopping { .. } => {} E::DeadlineExceeded { .. } => {} E::Skipped { .. } => {} } }
trait _291: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _291 for kvserver::command::backend::Refusal {}
use kvserver::command::backend::Request as _;
fn _293(mut x: kvserver::command::backend::Request) { x = kvserver::command::backend::Request::Write(any()); if let kvserver::command::backend::Request::Write { 0: x0, .. } = &x { let _: *const kvserver::command::write::Command = x0; } }
fn _294(mut x: kvserver::command::backend::Request) { x = kvserver::command::backend::Request::Read(any()); if let kvserver::command::backend::Request::Read { 0: x0, .. } = &x { let _: *const kvserver::command::read::Read = x0; } }
fn _295(x: kvserver::command::backend::Request) { use kvserver::command::backend::Request as E; match x { E::Write { .. } => {} E::Read { .. } => {} } }
fn _296() { let _: fn(&kvserver::command::backend::Request) -> usize = <kvserver::command::backend::Request>::payload_bytes; }
fn _297() { let _: fn(&kvserver::command::backend::Request) -> u16 = <kvserver::command::backend::Request>::since; }
trait _298: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _298 for kvserver::command::backend::Request {}
use kvserver::command::backend::Response as _;
fn _300(mut x: kvserver::command::backend::Response) { x = kvserver::command::backend::Response::Written(any()); if let kvserver::command::backend::Response::Written { 0: x0, .. } = &x { let _: *const kvserver::command::write::Outcome = x0; } }
fn _301(mut x: kvserver::command::backend::Response) { x = kvserver::command::backend::Response::Read(any()); if let kvserver::command::backend::Response::Read { 0: x0, .. } = &x { let _: *const kvserver::command::read::ReadOutcome = x0; } }
fn _302(x: kvserver::command::backend::Response) { use kvserver::command::backend::Response as E; match x { E::Written { .. } => {} E::Read { .. } => {} } }
trait _303: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _303 for kvserver::command::backend::Response {}
use kvserver::command::backend::Role as _;
fn _305(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Starting; }
fn _306(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Follower; }
fn _307(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::PreCandidate; }
fn _308(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Candidate; }
fn _309(mut x: kvserver::command::backend::Role) { x = kvserver::command::backend::Role::Leader; }
fn _310(x: kvserver::command::backend::Role) { use kvserver::command::backend::Role as E; match x { E::Starting { .. } => {} E::Follower { .. } => {} E::PreCandidate { .. } => {} E::Candidate { .. } => {} E::Leader { .. } => {} } }
fn _311() { let _: fn(kvserver::command::backend::Role) -> &'static str = <kvserver::command::backend::Role>::as_str; }
trait _312: Serialize + Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _312 for kvserver::command::backend::Role {}
trait _313<'de>: Deserialize<'de> {} impl<'de> _313<'de> for kvserver::command::backend::Role {}
use kvserver::command::backend::decode_answers as _;
fn _315() { let _: fn(Bytes) -> std::result::Result<Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>>, kvserver::command::codec::DecodeError> = kvserver::command::backend::decode_answers; }
use kvserver::command::backend::decode_requests as _;
fn _317() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::backend::Request>, kvserver::command::codec::DecodeError> = kvserver::command::backend::decode_requests; }
use kvserver::command::backend::encode_answers as _;
fn _319() { let _: fn(&[std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>]) -> Bytes = kvserver::command::backend::encode_answers; }
use kvserver::command::backend::encode_requests as _;
fn _321() { let _: fn(&[kvserver::command::backend::Request]) -> Bytes = kvserver::command::backend::encode_requests; }
use kvserver::command::change as _;
use kvserver::command::change::Change as _;
fn _324(mut x: kvserver::command::change::Change) { x = kvserver::command::change::Change { r#revision: any(), r#event: any() }; if let kvserver::command::change::Change { r#revision: x0, r#event: x1, .. } = &x { let _: *const u64 = x0; let _: *const kvserver::command::change::Event = x1; } }
trait _325: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _325 for kvserver::command::change::Change {}
trait _326: From<kvserver::command::change::Change> {} impl _326 for KeyChange {}
use kvserver::command::change::Event as _;
fn _328(mut x: kvserver::command::change::Event) { x = kvserver::command::change::Event::Set { r#key: any(), r#value: any(), r#deadline: any() }; if let kvserver::command::change::Event::Set { r#key: x0, r#value: x1, r#deadline: x2, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; let _: *const u64 = x2; } }
fn _329(mut x: kvserver::command::change::Event) { x = kvserver::command::change::Event::Changed { r#key: any() }; if let kvserver::command::change::Event::Changed { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _330(mut x: kvserver::command::change::Event) { x = kvserver::command::change::Event::Removed { r#key: any() }; if let kvserver::command::change::Event::Removed { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _331(mut x: kvserver::command::change::Event) { x = kvserver::command::change::Event::AllRemoved; }
trait _332: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _332 for kvserver::command::change::Event {}
use kvserver::command::choice as _;
use kvserver::command::choice::Choice as _;
fn _335() { let _: fn(Vec<kvserver::command::choice::Compare>, Vec<kvserver::command::program::Call>, Vec<kvserver::command::program::Call>) -> kvserver::command::choice::Choice = <kvserver::command::choice::Choice>::new; }
fn _336<'this>() { let _: fn(&'this kvserver::command::choice::Choice) -> &'this [kvserver::command::choice::Compare] = <kvserver::command::choice::Choice>::compares; }
fn _337<'this>() { let _: fn(&'this kvserver::command::choice::Choice) -> &'this [kvserver::command::program::Call] = <kvserver::command::choice::Choice>::calls; }
fn _338<'this>() { let _: fn(&'this kvserver::command::choice::Choice, bool) -> &'this [kvserver::command::program::Call] = <kvserver::command::choice::Choice>::branch; }
fn _339() { let _: fn(&kvserver::command::choice::Choice) -> usize = <kvserver::command::choice::Choice>::payload_bytes; }
trait _340: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _340 for kvserver::command::choice::Choice {}
use kvserver::command::choice::Compare as _;
fn _342(mut x: kvserver::command::choice::Compare) { x = kvserver::command::choice::Compare { r#database: any(), r#key: any(), r#test: any() }; if let kvserver::command::choice::Compare { r#database: x0, r#key: x1, r#test: x2, .. } = &x { let _: *const u8 = x0; let _: *const Bytes = x1; let _: *const kvserver::command::choice::Test = x2; } }
trait _343: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _343 for kvserver::command::choice::Compare {}
use kvserver::command::choice::MAX_CHOICE_REPLY_BYTES as _;
const _: *const usize = &kvserver::command::choice::MAX_CHOICE_REPLY_BYTES;
use kvserver::command::choice::MAX_COMPARES as _;
const _: *const usize = &kvserver::command::choice::MAX_COMPARES;
use kvserver::command::choice::Relation as _;
fn _349(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::Equal; }
fn _350(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::NotEqual; }
fn _351(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::Less; }
fn _352(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::LessOrEqual; }
fn _353(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::Greater; }
fn _354(mut x: kvserver::command::choice::Relation) { x = kvserver::command::choice::Relation::GreaterOrEqual; }
fn _355(x: kvserver::command::choice::Relation) { use kvserver::command::choice::Relation as E; match x { E::Equal { .. } => {} E::NotEqual { .. } => {} E::Less { .. } => {} E::LessOrEqual { .. } => {} E::Greater { .. } => {} E::GreaterOrEqual { .. } => {} } }
fn _356<T>() where T: Ord + ?Sized { let _: fn(kvserver::command::choice::Relation, &T, &T) -> bool = <kvserver::command::choice::Relation>::holds; }
trait _357: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _357 for kvserver::command::choice::Relation {}
use kvserver::command::choice::Test as _;
fn _359(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Exists; }
fn _360(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Missing; }
fn _361(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Value(any(), any()); if let kvserver::command::choice::Test::Value { 0: x0, 1: x1, .. } = &x { let _: *const kvserver::command::choice::Relation = x0; let _: *const Bytes = x1; } }
fn _362(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Number(any(), any()); if let kvserver::command::choice::Test::Number { 0: x0, 1: x1, .. } = &x { let _: *const kvserver::command::choice::Relation = x0; let _: *const i64 = x1; } }
fn _363(mut x: kvserver::command::choice::Test) { x = kvserver::command::choice::Test::Revision(any(), any()); if let kvserver::command::choice::Test::Revision { 0: x0, 1: x1, .. } = &x { let _: *const kvserver::command::choice::Relation = x0; let _: *const u64 = x1; } }
trait _364: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _364 for kvserver::command::choice::Test {}
use kvserver::command::codec as _;
use kvserver::command::codec::DecodeError as _;
fn _367(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Truncated { r#need: any(), r#have: any() }; if let kvserver::command::codec::DecodeError::Truncated { r#need: x0, r#have: x1, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; } }
fn _368(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Version(any()); if let kvserver::command::codec::DecodeError::Version { 0: x0, .. } = &x { let _: *const u8 = x0; } }
fn _369(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Tag { r#what: any(), r#tag: any() }; if let kvserver::command::codec::DecodeError::Tag { r#what: x0, r#tag: x1, .. } = &x { let _: *const &'static str = x0; let _: *const u8 = x1; } }
fn _370(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::TooLarge { r#what: any(), r#value: any(), r#limit: any() }; if let kvserver::command::codec::DecodeError::TooLarge { r#what: x0, r#value: x1, r#limit: x2, .. } = &x { let _: *const &'static str = x0; let _: *const u64 = x1; let _: *const u64 = x2; } }
fn _371(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Varint; }
fn _372(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Text; }
fn _373(mut x: kvserver::command::codec::DecodeError) { x = kvserver::command::codec::DecodeError::Trailing(any()); if let kvserver::command::codec::DecodeError::Trailing { 0: x0, .. } = &x { let _: *const usize = x0; } }
fn _374(x: kvserver::command::codec::DecodeError) { use kvserver::command::codec::DecodeError as E; match x { E::Truncated { .. } => {} E::Version { .. } => {} E::Tag { .. } => {} E::TooLarge { .. } => {} E::Varint { .. } => {} E::Text { .. } => {} E::Trailing { .. } => {} } }
trait _375: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _375 for kvserver::command::codec::DecodeError {}
fn _377() { let _: fn(Bytes) -> Reader = <Reader>::new; }
fn _378() { let _: fn(&Reader) -> usize = <Reader>::remaining; }
fn _379() { let _: fn(&mut Reader) -> std::result::Result<u8, kvserver::command::codec::DecodeError> = <Reader>::byte; }
fn _380() { let _: fn(&mut Reader) -> std::result::Result<(), kvserver::command::codec::DecodeError> = <Reader>::version; }
fn _381() { let _: fn(&mut Reader) -> std::result::Result<bool, kvserver::command::codec::DecodeError> = <Reader>::flag; }
fn _382() { let _: fn(&mut Reader) -> std::result::Result<u64, kvserver::command::codec::DecodeError> = <Reader>::varint; }
fn _383() { let _: fn(&mut Reader) -> std::result::Result<i64, kvserver::command::codec::DecodeError> = <Reader>::signed; }
fn _384() { let _: fn(&mut Reader) -> std::result::Result<u128, kvserver::command::codec::DecodeError> = <Reader>::wide; }
fn _385() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<Bytes, kvserver::command::codec::DecodeError> = <Reader>::bytes; }
fn _386() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<Option<Bytes>, kvserver::command::codec::DecodeError> = <Reader>::optional; }
fn _387() { let _: fn(&mut Reader, &'static str, usize) -> std::result::Result<String, kvserver::command::codec::DecodeError> = <Reader>::text; }
fn _388<T, Impl1>() where Impl1: Fn(&mut Reader) -> std::result::Result<T, kvserver::command::codec::DecodeError> { let _: fn(&mut Reader, usize, Impl1) -> std::result::Result<Vec<T>, kvserver::command::codec::DecodeError> = <Reader>::list; }
fn _389() { let _: fn(Reader) -> std::result::Result<(), kvserver::command::codec::DecodeError> = <Reader>::finish; }
trait _390: Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _390 for Reader {}
use kvserver::command::codec::VERSION as _;
const _: *const u8 = &kvserver::command::codec::VERSION;
use kvserver::command::codec::put_bytes as _;
fn _394() { let _: fn(&mut Vec<u8>, &[u8]) = kvserver::command::codec::put_bytes; }
use kvserver::command::codec::put_optional as _;
fn _396() { let _: fn(&mut Vec<u8>, Option<&Bytes>) = kvserver::command::codec::put_optional; }
use kvserver::command::codec::put_signed as _;
fn _398() { let _: fn(&mut Vec<u8>, i64) = kvserver::command::codec::put_signed; }
use kvserver::command::codec::put_varint as _;
fn _400() { let _: fn(&mut Vec<u8>, u64) = kvserver::command::codec::put_varint; }
use kvserver::command::decode_answers as _;
fn _402() { let _: fn(Bytes) -> std::result::Result<Vec<std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>>, kvserver::command::codec::DecodeError> = kvserver::command::decode_answers; }
use kvserver::command::decode_requests as _;
fn _404() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::backend::Request>, kvserver::command::codec::DecodeError> = kvserver::command::decode_requests; }
use kvserver::command::encode_answers as _;
fn _406() { let _: fn(&[std::result::Result<kvserver::command::backend::Response, kvserver::command::backend::KvError>]) -> Bytes = kvserver::command::encode_answers; }
use kvserver::command::encode_requests as _;
fn _408() { let _: fn(&[kvserver::command::backend::Request]) -> Bytes = kvserver::command::encode_requests; }
use kvserver::command::health as _;
use kvserver::command::health::Health as _;
fn _411(mut x: kvserver::command::health::Health) { if let kvserver::command::health::Health { r#is_cut_off: x0, r#members: x1, r#zones: x2, r#witnesses: x3, .. } = &x { let _: *const bool = x0; let _: *const Vec<kvserver::command::health::MemberHealth> = x1; let _: *const std::collections::BTreeMap<u64, String> = x2; let _: *const std::collections::BTreeSet<u64> = x3; } }
fn _412<'this>() { let _: fn(&'this kvserver::command::health::Health, u64) -> Option<&'this kvserver::command::health::MemberHealth> = <kvserver::command::health::Health>::get; }
fn _413() { let _: fn(&kvserver::command::health::Health, u64) -> bool = <kvserver::command::health::Health>::is_down; }
fn _414() { let _: fn(&kvserver::command::health::Health) -> Option<usize> = <kvserver::command::health::Health>::spare_voters; }
fn _415<'this>() { let _: fn(&'this kvserver::command::health::Health) -> (std::collections::BTreeSet<&'this String>, std::collections::BTreeSet<&'this String>) = <kvserver::command::health::Health>::spare_zones; }
fn _416<'this>(x0: &'this kvserver::command::health::Health, x1: u64) -> impl Iterator<Item = &'this kvserver::command::health::MemberHealth> { <kvserver::command::health::Health>::up_except(x0, x1) }
trait _417: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _417 for kvserver::command::health::Health {}
use kvserver::command::health::MemberHealth as _;
fn _419(mut x: kvserver::command::health::MemberHealth) { if let kvserver::command::health::MemberHealth { r#id: x0, r#votes: x1, r#is_up: x2, r#match_index: x3, r#lag: x4, r#round_trip_us: x5, .. } = &x { let _: *const u64 = x0; let _: *const bool = x1; let _: *const bool = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; } }
trait _420: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _420 for kvserver::command::health::MemberHealth {}
use kvserver::command::position as _;
use kvserver::command::position::POSITION_BITS as _;
const _: *const u32 = &kvserver::command::position::POSITION_BITS;
use kvserver::command::position::position as _;
fn _425() { let _: fn(&[u8]) -> u64 = kvserver::command::position::position; }
use kvserver::command::program as _;
use kvserver::command::program::Call as _;
fn _428(mut x: kvserver::command::program::Call) { x = kvserver::command::program::Call { r#database: any(), r#words: any() }; if let kvserver::command::program::Call { r#database: x0, r#words: x1, .. } = &x { let _: *const u8 = x0; let _: *const Vec<Bytes> = x1; } }
fn _429() { let _: fn(&kvserver::command::program::Call) -> usize = <kvserver::command::program::Call>::payload_bytes; }
trait _430: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _430 for kvserver::command::program::Call {}
use kvserver::command::program::DATABASES as _;
const _: *const u8 = &kvserver::command::program::DATABASES;
use kvserver::command::program::MAX_CALLS as _;
const _: *const usize = &kvserver::command::program::MAX_CALLS;
use kvserver::command::program::MAX_PROGRAMS as _;
const _: *const usize = &kvserver::command::program::MAX_PROGRAMS;
use kvserver::command::program::MAX_SHORT_CALLS as _;
const _: *const usize = &kvserver::command::program::MAX_SHORT_CALLS;
use kvserver::command::program::Program as _;
fn _440(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Single(any()); if let kvserver::command::program::Program::Single { 0: x0, .. } = &x { let _: *const kvserver::command::program::Call = x0; } }
fn _441(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Transaction { r#watched: any(), r#calls: any() }; if let kvserver::command::program::Program::Transaction { r#watched: x0, r#calls: x1, .. } = &x { let _: *const Vec<kvserver::command::program::Watched> = x0; let _: *const Vec<kvserver::command::program::Call> = x1; } }
fn _442(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Choice(any()); if let kvserver::command::program::Program::Choice { 0: x0, .. } = &x { let _: *const kvserver::command::choice::Choice = x0; } }
fn _443(mut x: kvserver::command::program::Program) { x = kvserver::command::program::Program::Limited { r#user: any(), r#program: any() }; if let kvserver::command::program::Program::Limited { r#user: x0, r#program: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Box<kvserver::command::program::Program> = x1; } }
const _: *const u16 = &<kvserver::command::program::Program>::SINCE;
fn _445<'this>() { let _: fn(&'this kvserver::command::program::Program) -> &'this [kvserver::command::program::Call] = <kvserver::command::program::Program>::calls; }
fn _446() { let _: fn(&kvserver::command::program::Program) -> usize = <kvserver::command::program::Program>::payload_bytes; }
fn _447() { let _: fn(&kvserver::command::program::Program, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::program::Program>::check; }
fn _448() { let _: fn(&kvserver::command::program::Program) -> u16 = <kvserver::command::program::Program>::since; }
trait _449: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _449 for kvserver::command::program::Program {}
use kvserver::command::program::Reply as _;
fn _451(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Status(any()); if let kvserver::command::program::Reply::Status { 0: x0, .. } = &x { let _: *const Cow<'static, str> = x0; } }
fn _452(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Error(any()); if let kvserver::command::program::Reply::Error { 0: x0, .. } = &x { let _: *const Cow<'static, str> = x0; } }
fn _453(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Integer(any()); if let kvserver::command::program::Reply::Integer { 0: x0, .. } = &x { let _: *const i64 = x0; } }
fn _454(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Bulk(any()); if let kvserver::command::program::Reply::Bulk { 0: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _455(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Null; }
fn _456(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::NullArray; }
fn _457(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Array(any()); if let kvserver::command::program::Reply::Array { 0: x0, .. } = &x { let _: *const Vec<kvserver::command::program::Reply> = x0; } }
fn _458(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Map(any()); if let kvserver::command::program::Reply::Map { 0: x0, .. } = &x { let _: *const Vec<(kvserver::command::program::Reply, kvserver::command::program::Reply)> = x0; } }
fn _459(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Pairs(any()); if let kvserver::command::program::Reply::Pairs { 0: x0, .. } = &x { let _: *const Vec<(kvserver::command::program::Reply, kvserver::command::program::Reply)> = x0; } }
fn _460(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Table(any()); if let kvserver::command::program::Reply::Table { 0: x0, .. } = &x { let _: *const Vec<(kvserver::command::program::Reply, kvserver::command::program::Reply)> = x0; } }
fn _461(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Set(any()); if let kvserver::command::program::Reply::Set { 0: x0, .. } = &x { let _: *const Vec<kvserver::command::program::Reply> = x0; } }
fn _462(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Double(any()); if let kvserver::command::program::Reply::Double { 0: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _463(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::BigNumber(any()); if let kvserver::command::program::Reply::BigNumber { 0: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _464(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Boolean(any()); if let kvserver::command::program::Reply::Boolean { 0: x0, .. } = &x { let _: *const bool = x0; } }
fn _465(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Verbatim { r#format: any(), r#text: any() }; if let kvserver::command::program::Reply::Verbatim { r#format: x0, r#text: x1, .. } = &x { let _: *const [u8; 3] = x0; let _: *const Bytes = x1; } }
fn _466(mut x: kvserver::command::program::Reply) { x = kvserver::command::program::Reply::Line { r#is_error: any(), r#text: any() }; if let kvserver::command::program::Reply::Line { r#is_error: x0, r#text: x1, .. } = &x { let _: *const bool = x0; let _: *const Bytes = x1; } }
const _: *const kvserver::command::program::Reply = &<kvserver::command::program::Reply>::OK;
fn _468() { let _: fn(&kvserver::command::program::Reply) -> usize = <kvserver::command::program::Reply>::bytes; }
trait _469: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _469 for kvserver::command::program::Reply {}
fn _471(mut x: Rules) { x = Rules::Original; }
fn _472(mut x: Rules) { x = Rules::Corrected; }
trait _473: Clone + Eq + Ord + PartialEq + PartialOrd + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _473 for Rules {}
use kvserver::command::program::Watched as _;
fn _475(mut x: kvserver::command::program::Watched) { x = kvserver::command::program::Watched { r#database: any(), r#key: any(), r#revision: any() }; if let kvserver::command::program::Watched { r#database: x0, r#key: x1, r#revision: x2, .. } = &x { let _: *const u8 = x0; let _: *const Bytes = x1; let _: *const u64 = x2; } }
trait _476: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _476 for kvserver::command::program::Watched {}
use kvserver::command::program::bounded as _;
fn _478() { let _: fn(u64, usize, &kvserver::command::write::Command) -> Bytes = kvserver::command::program::bounded; }
use kvserver::command::program::decode_programs as _;
fn _480() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::program::Program>, kvserver::command::codec::DecodeError> = kvserver::command::program::decode_programs; }
use kvserver::command::program::decode_replies as _;
fn _482() { let _: fn(Bytes) -> std::result::Result<Vec<kvserver::command::program::Reply>, kvserver::command::codec::DecodeError> = kvserver::command::program::decode_replies; }
use kvserver::command::program::encode_programs as _;
fn _484() { let _: fn(&[kvserver::command::program::Program]) -> Bytes = kvserver::command::program::encode_programs; }
use kvserver::command::program::encode_replies as _;
fn _486() { let _: fn(&[kvserver::command::program::Reply]) -> Bytes = kvserver::command::program::encode_replies; }
use kvserver::command::program::entry as _;
fn _488() { let _: fn(u64, usize, usize, &[kvserver::command::program::Program]) -> Bytes = kvserver::command::program::entry; }
use kvserver::command::program::entry_with as _;
fn _490() { let _: fn(Rules, u64, usize, usize, &[kvserver::command::program::Program]) -> Bytes = kvserver::command::program::entry_with; }
use kvserver::command::program::stamped as _;
fn _492() { let _: fn(u64, &kvserver::command::write::Command) -> Bytes = kvserver::command::program::stamped; }
use kvserver::command::read as _;
use kvserver::command::read::KeyPage as _;
fn _495(mut x: kvserver::command::read::KeyPage) { x = kvserver::command::read::KeyPage { r#keys: any(), r#next: any() }; if let kvserver::command::read::KeyPage { r#keys: x0, r#next: x1, .. } = &x { let _: *const Vec<Bytes> = x0; let _: *const Option<u64> = x1; } }
trait _496: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _496 for kvserver::command::read::KeyPage {}
use kvserver::command::read::MAX_SCAN_BYTES as _;
const _: *const usize = &kvserver::command::read::MAX_SCAN_BYTES;
use kvserver::command::read::MAX_SCAN_KEYS as _;
const _: *const u32 = &kvserver::command::read::MAX_SCAN_KEYS;
use kvserver::command::read::Read as _;
fn _502(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Get { r#key: any() }; if let kvserver::command::read::Read::Get { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _503(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::MultiGet { r#keys: any() }; if let kvserver::command::read::Read::MultiGet { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _504(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Exists { r#keys: any() }; if let kvserver::command::read::Read::Exists { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _505(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Length { r#key: any() }; if let kvserver::command::read::Read::Length { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _506(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Count; }
fn _507(mut x: kvserver::command::read::Read) { x = kvserver::command::read::Read::Scan { r#after: any(), r#prefix: any(), r#limit: any(), r#values: any() }; if let kvserver::command::read::Read::Scan { r#after: x0, r#prefix: x1, r#limit: x2, r#values: x3, .. } = &x { let _: *const Option<Bytes> = x0; let _: *const Bytes = x1; let _: *const u32 = x2; let _: *const bool = x3; } }
fn _508(x: kvserver::command::read::Read) { use kvserver::command::read::Read as E; match x { E::Get { .. } => {} E::MultiGet { .. } => {} E::Exists { .. } => {} E::Length { .. } => {} E::Count { .. } => {} E::Scan { .. } => {} } }
fn _509() { let _: fn(&kvserver::command::read::Read, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::read::Read>::check; }
fn _510() { let _: fn(&kvserver::command::read::Read) -> u16 = <kvserver::command::read::Read>::since; }
trait _511: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _511 for kvserver::command::read::Read {}
use kvserver::command::read::ReadMode as _;
fn _513(mut x: kvserver::command::read::ReadMode) { x = kvserver::command::read::ReadMode::Configured; }
fn _514(mut x: kvserver::command::read::ReadMode) { x = kvserver::command::read::ReadMode::Quorum; }
fn _515(mut x: kvserver::command::read::ReadMode) { x = kvserver::command::read::ReadMode::Lease; }
trait _516: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _516 for kvserver::command::read::ReadMode {}
trait _517: From<kvserver::command::read::ReadMode> {} impl _517 for kvserver::service::proto::ReadMode {}
use kvserver::command::read::ReadOutcome as _;
fn _519(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Value(any()); if let kvserver::command::read::ReadOutcome::Value { 0: x0, .. } = &x { let _: *const Option<Bytes> = x0; } }
fn _520(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Values(any()); if let kvserver::command::read::ReadOutcome::Values { 0: x0, .. } = &x { let _: *const Vec<Option<Bytes>> = x0; } }
fn _521(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Count(any()); if let kvserver::command::read::ReadOutcome::Count { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _522(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Length(any()); if let kvserver::command::read::ReadOutcome::Length { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _523(mut x: kvserver::command::read::ReadOutcome) { x = kvserver::command::read::ReadOutcome::Page(any()); if let kvserver::command::read::ReadOutcome::Page { 0: x0, .. } = &x { let _: *const kvserver::command::read::ScanPage = x0; } }
fn _524(x: kvserver::command::read::ReadOutcome) { use kvserver::command::read::ReadOutcome as E; match x { E::Value { .. } => {} E::Values { .. } => {} E::Count { .. } => {} E::Length { .. } => {} E::Page { .. } => {} } }
trait _525: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _525 for kvserver::command::read::ReadOutcome {}
use kvserver::command::read::ScanPage as _;
fn _527(mut x: kvserver::command::read::ScanPage) { x = kvserver::command::read::ScanPage { r#entries: any(), r#more: any() }; if let kvserver::command::read::ScanPage { r#entries: x0, r#more: x1, .. } = &x { let _: *const Vec<(Bytes, Option<Bytes>)> = x0; let _: *const bool = x1; } }
trait _528: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _528 for kvserver::command::read::ScanPage {}
use kvserver::command::write as _;
use kvserver::command::write::Command as _;
fn _531(mut x: kvserver::command::write::Command) { x = kvserver::command::write::Command { r#session: any(), r#write: any() }; if let kvserver::command::write::Command { r#session: x0, r#write: x1, .. } = &x { let _: *const Option<kvserver::command::write::Session> = x0; let _: *const kvserver::command::write::Write = x1; } }
fn _532() { let _: fn(&kvserver::command::write::Command) -> Bytes = <kvserver::command::write::Command>::encode; }
fn _533() { let _: fn(Bytes) -> std::result::Result<kvserver::command::write::Command, kvserver::command::codec::DecodeError> = <kvserver::command::write::Command>::decode; }
trait _534: Clone + Eq + PartialEq + From<kvserver::command::write::Write> + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _534 for kvserver::command::write::Command {}
use kvserver::command::write::CommandError as _;
fn _536(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::NotAnInteger; }
fn _537(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::Overflow; }
fn _538(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::KeyTooLarge; }
fn _539(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::ValueTooLarge; }
fn _540(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::TooManyKeys; }
fn _541(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::CommandTooLarge; }
fn _542(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::UnknownSession; }
fn _543(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::StaleSequence; }
fn _544(mut x: kvserver::command::write::CommandError) { x = kvserver::command::write::CommandError::Malformed; }
fn _545(x: kvserver::command::write::CommandError) { use kvserver::command::write::CommandError as E; match x { E::NotAnInteger { .. } => {} E::Overflow { .. } => {} E::KeyTooLarge { .. } => {} E::ValueTooLarge { .. } => {} E::TooManyKeys { .. } => {} E::CommandTooLarge { .. } => {} E::UnknownSession { .. } => {} E::StaleSequence { .. } => {} E::Malformed { .. } => {} } }
trait _546: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _546 for kvserver::command::write::CommandError {}
use kvserver::command::write::Condition as _;
fn _548(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::Always; }
fn _549(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::IfAbsent; }
fn _550(mut x: kvserver::command::write::Condition) { x = kvserver::command::write::Condition::IfPresent; }
fn _551(x: kvserver::command::write::Condition) { use kvserver::command::write::Condition as E; match x { E::Always { .. } => {} E::IfAbsent { .. } => {} E::IfPresent { .. } => {} } }
trait _552: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _552 for kvserver::command::write::Condition {}
use kvserver::command::write::Limits as _;
fn _554(mut x: kvserver::command::write::Limits) { x = kvserver::command::write::Limits { r#key_bytes: any(), r#value_bytes: any(), r#keys: any(), r#command_bytes: any() }; if let kvserver::command::write::Limits { r#key_bytes: x0, r#value_bytes: x1, r#keys: x2, r#command_bytes: x3, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const usize = x3; } }
fn _555() { let _: fn(&kvserver::command::write::Limits, &Bytes) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_key; }
fn _556() { let _: fn(&kvserver::command::write::Limits, &Bytes) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_value; }
fn _557() { let _: fn(&kvserver::command::write::Limits, usize) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Limits>::check_count; }
trait _558: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _558 for kvserver::command::write::Limits {}
use kvserver::command::write::MAX_KEYS_PER_COMMAND as _;
const _: *const usize = &kvserver::command::write::MAX_KEYS_PER_COMMAND;
use kvserver::command::write::MAX_KEY_BYTES as _;
const _: *const usize = &kvserver::command::write::MAX_KEY_BYTES;
use kvserver::command::write::MAX_VALUE_BYTES as _;
const _: *const usize = &kvserver::command::write::MAX_VALUE_BYTES;
use kvserver::command::write::Outcome as _;
fn _566(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Done { r#revision: any() }; if let kvserver::command::write::Outcome::Done { r#revision: x0, .. } = &x { let _: *const u64 = x0; } }
fn _567(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Length(any()); if let kvserver::command::write::Outcome::Length { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _568(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Count(any()); if let kvserver::command::write::Outcome::Count { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _569(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Integer(any()); if let kvserver::command::write::Outcome::Integer { 0: x0, .. } = &x { let _: *const i64 = x0; } }
fn _570(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Swapped { r#swapped: any(), r#current: any() }; if let kvserver::command::write::Outcome::Swapped { r#swapped: x0, r#current: x1, .. } = &x { let _: *const bool = x0; let _: *const Option<Bytes> = x1; } }
fn _571(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Stored { r#stored: any(), r#previous: any() }; if let kvserver::command::write::Outcome::Stored { r#stored: x0, r#previous: x1, .. } = &x { let _: *const bool = x0; let _: *const Option<Bytes> = x1; } }
fn _572(mut x: kvserver::command::write::Outcome) { x = kvserver::command::write::Outcome::Failed(any()); if let kvserver::command::write::Outcome::Failed { 0: x0, .. } = &x { let _: *const kvserver::command::write::CommandError = x0; } }
fn _573(x: kvserver::command::write::Outcome) { use kvserver::command::write::Outcome as E; match x { E::Done { .. } => {} E::Length { .. } => {} E::Count { .. } => {} E::Integer { .. } => {} E::Swapped { .. } => {} E::Stored { .. } => {} E::Failed { .. } => {} } }
fn _574() { let _: fn(&kvserver::command::write::Outcome) -> usize = <kvserver::command::write::Outcome>::payload_bytes; }
trait _575: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _575 for kvserver::command::write::Outcome {}
use kvserver::command::write::Session as _;
fn _577(mut x: kvserver::command::write::Session) { x = kvserver::command::write::Session { r#client_id: any(), r#sequence: any() }; if let kvserver::command::write::Session { r#client_id: x0, r#sequence: x1, .. } = &x { let _: *const u128 = x0; let _: *const u64 = x1; } }
trait _578: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _578 for kvserver::command::write::Session {}
use kvserver::command::write::Write as _;
fn _580(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Put { r#key: any(), r#value: any() }; if let kvserver::command::write::Write::Put { r#key: x0, r#value: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; } }
fn _581(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Append { r#key: any(), r#value: any() }; if let kvserver::command::write::Write::Append { r#key: x0, r#value: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; } }
fn _582(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Delete { r#keys: any() }; if let kvserver::command::write::Write::Delete { r#keys: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
fn _583(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::CompareAndSwap { r#key: any(), r#expected: any(), r#value: any() }; if let kvserver::command::write::Write::CompareAndSwap { r#key: x0, r#expected: x1, r#value: x2, .. } = &x { let _: *const Bytes = x0; let _: *const Option<Bytes> = x1; let _: *const Bytes = x2; } }
fn _584(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::PutIf { r#key: any(), r#value: any(), r#condition: any(), r#return_old: any() }; if let kvserver::command::write::Write::PutIf { r#key: x0, r#value: x1, r#condition: x2, r#return_old: x3, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; let _: *const kvserver::command::write::Condition = x2; let _: *const bool = x3; } }
fn _585(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Increment { r#key: any(), r#delta: any() }; if let kvserver::command::write::Write::Increment { r#key: x0, r#delta: x1, .. } = &x { let _: *const Bytes = x0; let _: *const i64 = x1; } }
fn _586(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::PutMany { r#pairs: any(), r#condition: any() }; if let kvserver::command::write::Write::PutMany { r#pairs: x0, r#condition: x1, .. } = &x { let _: *const Vec<(Bytes, Bytes)> = x0; let _: *const kvserver::command::write::Condition = x1; } }
fn _587(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Take { r#key: any() }; if let kvserver::command::write::Write::Take { r#key: x0, .. } = &x { let _: *const Bytes = x0; } }
fn _588(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::OpenSession; }
fn _589(mut x: kvserver::command::write::Write) { x = kvserver::command::write::Write::Choose(any()); if let kvserver::command::write::Write::Choose { 0: x0, .. } = &x { let _: *const kvserver::command::choice::Choice = x0; } }
fn _590(x: kvserver::command::write::Write) { use kvserver::command::write::Write as E; match x { E::Put { .. } => {} E::Append { .. } => {} E::Delete { .. } => {} E::CompareAndSwap { .. } => {} E::PutIf { .. } => {} E::Increment { .. } => {} E::PutMany { .. } => {} E::Take { .. } => {} E::OpenSession { .. } => {} E::Choose { .. } => {} } }
fn _591() { let _: fn(&kvserver::command::write::Write) -> usize = <kvserver::command::write::Write>::payload_bytes; }
fn _592<'this>() { let _: fn(&'this kvserver::command::write::Write) -> Option<&'this Bytes> = <kvserver::command::write::Write>::returned_key; }
fn _593() { let _: fn(&kvserver::command::write::Write) -> bool = <kvserver::command::write::Write>::returns_values; }
fn _594() { let _: fn(&kvserver::command::write::Write, &kvserver::command::write::Limits) -> std::result::Result<(), kvserver::command::write::CommandError> = <kvserver::command::write::Write>::check; }
fn _595() { let _: fn(&kvserver::command::write::Write) -> u16 = <kvserver::command::write::Write>::since; }
trait _596: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _596 for kvserver::command::write::Write {}
trait _597: From<kvserver::command::write::Write> {} impl _597 for kvserver::command::write::Command {}
use kvserver::config as _;
fn _600(mut x: Advertised) { if let Advertised { r#host: x0, r#is_listened_on: x1, r#rpc: x2, r#resp: x3, r#http: x4, .. } = &x { let _: *const String = x0; let _: *const bool = x1; let _: *const String = x2; let _: *const Option<String> = x3; let _: *const Option<String> = x4; } }
trait _601: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _601 for Advertised {}
fn _603() { let _: fn(&Path) -> std::io::Result<ClusterSecret> = <ClusterSecret>::from_file; }
trait _604: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = String> {} impl _604 for ClusterSecret {}
use kvserver::config::Config as _;
fn _606(mut x: kvserver::config::Config) { x = kvserver::config::Config { r#nodes: any(), r#settings: any() }; if let kvserver::config::Config { r#nodes: x0, r#settings: x1, .. } = &x { let _: *const std::collections::BTreeMap<u64, NodeAddresses> = x0; let _: *const kvserver::config::settings::Settings = x1; } }
fn _607<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::load; }
fn _608<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::load_with_remarks; }
fn _609<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, &str, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::parse; }
fn _610<Impl0, Impl1>() where Impl0: IntoIterator<Item = (String, String)>, Impl1: IntoIterator<Item = (String, String)> { let _: fn(&Path, &str, Impl0, Impl1) -> std::result::Result<(kvserver::config::Config, Vec<String>), ConfigError> = <kvserver::config::Config>::parse_with_remarks; }
fn _611() { let _: fn(&kvserver::config::Config, u64) -> Option<kvserver::command::backend::Member> = <kvserver::config::Config>::member; }
fn _612() { let _: fn(&kvserver::config::Config) -> std::result::Result<Option<ClientTls>, TlsError> = <kvserver::config::Config>::client_tls; }
trait _613: Clone + Eq + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _613 for kvserver::config::Config {}
fn _615(mut x: ConfigError) { x = ConfigError::Unreadable { r#path: any(), r#source: any() }; if let ConfigError::Unreadable { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _616(mut x: ConfigError) { x = ConfigError::Syntax { r#origin: any(), r#text: any() }; if let ConfigError::Syntax { r#origin: x0, r#text: x1, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; } }
fn _617(mut x: ConfigError) { x = ConfigError::UnknownKey { r#origin: any(), r#key: any(), r#suggestion: any() }; if let ConfigError::UnknownKey { r#origin: x0, r#key: x1, r#suggestion: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const Option<String> = x2; } }
fn _618(mut x: ConfigError) { x = ConfigError::Duplicate { r#origin: any(), r#key: any(), r#first: any() }; if let ConfigError::Duplicate { r#origin: x0, r#key: x1, r#first: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const Origin = x2; } }
fn _619(mut x: ConfigError) { x = ConfigError::Value { r#origin: any(), r#key: any(), r#problem: any() }; if let ConfigError::Value { r#origin: x0, r#key: x1, r#problem: x2, .. } = &x { let _: *const Origin = x0; let _: *const String = x1; let _: *const String = x2; } }
fn _620(x: ConfigError) { use ConfigError as E; match x { E::Unreadable { .. } => {} E::Syntax { .. } => {} E::UnknownKey { .. } => {} E::Duplicate { .. } => {} E::Value { .. } => {} } }
trait _621: std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _621 for ConfigError {}
use kvserver::config::ENVIRONMENT_PREFIX as _;
const _: *const &str = &kvserver::config::ENVIRONMENT_PREFIX;
use kvserver::config::LaterSettings as _;
fn _625(x: kvserver::config::LaterSettings) { let _: kvserver::config::settings::LaterSettings = x; }
use kvserver::config::LeaseUse as _;
fn _627(x: kvserver::config::LeaseUse) { let _: kvserver::config::settings::LeaseUse = x; }
use kvserver::config::LogFormat as _;
fn _629(x: kvserver::config::LogFormat) { let _: kvserver::config::settings::LogFormat = x; }
use kvserver::config::MAX_NODE_ID as _;
const _: *const u64 = &kvserver::config::MAX_NODE_ID;
fn _633(mut x: NodeAddresses) { x = NodeAddresses { r#rpc: any(), r#resp: any(), r#http: any() }; if let NodeAddresses { r#rpc: x0, r#resp: x1, r#http: x2, .. } = &x { let _: *const SocketAddr = x0; let _: *const Option<SocketAddr> = x1; let _: *const Option<SocketAddr> = x2; } }
trait _634: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _634 for NodeAddresses {}
fn _636(mut x: NodeTls) { x = NodeTls { r#clients: any(), r#rpc: any(), r#peers: any() }; if let NodeTls { r#clients: x0, r#rpc: x1, r#peers: x2, .. } = &x { let _: *const ServerTls = x0; let _: *const ServerTls = x1; let _: *const ClientTls = x2; } }
trait _637: Clone + Debug + Send + Sync + Unpin {} impl _637 for NodeTls {}
fn _639(mut x: Origin) { x = Origin::File { r#path: any(), r#line: any() }; if let Origin::File { r#path: x0, r#line: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const usize = x1; } }
fn _640(mut x: Origin) { x = Origin::Environment(any()); if let Origin::Environment { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _641(mut x: Origin) { x = Origin::Flag(any()); if let Origin::Flag { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _642(mut x: Origin) { x = Origin::Nowhere(any()); if let Origin::Nowhere { 0: x0, .. } = &x { let _: *const PathBuf = x0; } }
fn _643(x: Origin) { use Origin as E; match x { E::File { .. } => {} E::Environment { .. } => {} E::Flag { .. } => {} E::Nowhere { .. } => {} } }
trait _644: Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _644 for Origin {}
fn _646() { let _: fn(&str) -> Password = <Password>::new; }
fn _647<'this>() { let _: fn(&'this Password) -> Option<&'this str> = <Password>::reveal; }
trait _648: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _648 for Password {}
use kvserver::config::Settings as _;
fn _650(x: kvserver::config::Settings) { let _: kvserver::config::settings::Settings = x; }
use kvserver::config::SyncMode as _;
fn _652(x: kvserver::config::SyncMode) { let _: kvserver::config::settings::SyncMode = x; }
fn _654(mut x: TlsClients) { x = TlsClients::None; }
fn _655(mut x: TlsClients) { x = TlsClients::Nodes; }
fn _656(mut x: TlsClients) { x = TlsClients::All; }
fn _657(x: TlsClients) { use TlsClients as E; match x { E::None { .. } => {} E::Nodes { .. } => {} E::All { .. } => {} } }
trait _658: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _658 for TlsClients {}
use kvserver::config::is_key as _;
fn _660() { let _: fn(&str) -> bool = kvserver::config::is_key; }
use kvserver::config::is_secret as _;
fn _662() { let _: fn(&str) -> bool = kvserver::config::is_secret; }
use kvserver::config::local_cluster as _;
fn _664() { let _: fn(usize) -> String = kvserver::config::local_cluster; }
use kvserver::config::look_up as _;
fn _666() { let _: fn(&str) -> std::io::Result<Vec<SocketAddr>> = kvserver::config::look_up; }
use kvserver::config::node_lines as _;
fn _668() { let _: fn(usize) -> String = kvserver::config::node_lines; }
use kvserver::config::quote as _;
fn _670() { let _: fn(&str) -> String = kvserver::config::quote; }
use kvserver::config::reference as _;
fn _672() { let _: fn() -> String = kvserver::config::reference; }
use kvserver::config::reference_for as _;
fn _674() { let _: fn(usize) -> String = kvserver::config::reference_for; }
use kvserver::config::settings as _;
use kvserver::config::settings::KEYS as _;
const _: *const &[Key] = &kvserver::config::settings::KEYS;
fn _679(mut x: Key) { x = Key { r#name: any(), r#default: any(), r#unit: any(), r#why: any() }; if let Key { r#name: x0, r#default: x1, r#unit: x2, r#why: x3, .. } = &x { let _: *const &'static str = x0; let _: *const &'static str = x1; let _: *const &'static str = x2; let _: *const &'static str = x3; } }
trait _680: Clone + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _680 for Key {}
use kvserver::config::settings::LaterSettings as _;
fn _682(mut x: kvserver::config::settings::LaterSettings) { if let kvserver::config::settings::LaterSettings { r#cluster_secret: x0, r#cluster_secret_file: x1, r#resp_addresses: x2, r#unix_socket: x3, r#unix_socket_mode: x4, r#resp_tls_port: x5, r#resp_tls_cert: x6, r#resp_tls_key: x7, r#resp_tls_ca: x8, r#resp_tls_ca_dir: x9, r#resp_tls_clients: x10, r#resp_tls_v13_only: x11, r#rename_commands: x12, r#hello_server: x13, r#strict_ports: x14, r#cluster_port_offset: x15, r#sentinel_port_offset: x16, r#replica_port_offset: x17, r#preferred_zone: x18, r#drain_ms: x19, r#snapshot_replay_ms: x20, r#archive: x21, r#archive_retention: x22, r#rdb_file: x23, r#rdb_save: x24, r#rdb_format: x25, r#memory_budget: x26, r#container_memory_percent: x27, r#activedefrag: x28, r#maxmemory_policy: x29, r#notify_keyspace_events: x30, r#slowlog_log_slower_than: x31, r#slowlog_max_len: x32, r#latency_monitor_threshold: x33, r#busy_reply_threshold: x34, r#tracking_table_max_keys: x35, r#acllog_max_len: x36, r#acl_pubsub_default: x37, r#zones: x38, r#witnesses: x39, .. } = &x { let _: *const ClusterSecret = x0; let _: *const Option<PathBuf> = x1; let _: *const _ = x2; let _: *const Option<PathBuf> = x3; let _: *const _ = x4; let _: *const u16 = x5; let _: *const Option<PathBuf> = x6; let _: *const Option<PathBuf> = x7; let _: *const Option<PathBuf> = x8; let _: *const Option<PathBuf> = x9; let _: *const ClientAuth = x10; let _: *const bool = x11; let _: *const _ = x12; let _: *const String = x13; let _: *const bool = x14; let _: *const u16 = x15; let _: *const u16 = x16; let _: *const u16 = x17; let _: *const Option<String> = x18; let _: *const Duration = x19; let _: *const Duration = x20; let _: *const Option<PathBuf> = x21; let _: *const Duration = x22; let _: *const Option<PathBuf> = x23; let _: *const _ = x24; let _: *const _ = x25; let _: *const usize = x26; let _: *const usize = x27; let _: *const bool = x28; let _: *const _ = x29; let _: *const _ = x30; let _: *const _ = x31; let _: *const _ = x32; let _: *const _ = x33; let _: *const _ = x34; let _: *const _ = x35; let _: *const _ = x36; let _: *const _ = x37; let _: *const std::collections::BTreeMap<u64, String> = x38; let _: *const std::collections::BTreeSet<u64> = x39; } }
trait _683: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _683 for kvserver::config::settings::LaterSettings {}
use kvserver::config::settings::LeaseUse as _;
fn _685(mut x: kvserver::config::settings::LeaseUse) { x = kvserver::config::settings::LeaseUse::Never; }
fn _686(mut x: kvserver::config::settings::LeaseUse) { x = kvserver::config::settings::LeaseUse::OnRequest; }
fn _687(mut x: kvserver::config::settings::LeaseUse) { x = kvserver::config::settings::LeaseUse::Always; }
fn _688(x: kvserver::config::settings::LeaseUse) { use kvserver::config::settings::LeaseUse as E; match x { E::Never { .. } => {} E::OnRequest { .. } => {} E::Always { .. } => {} } }
trait _689: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _689 for kvserver::config::settings::LeaseUse {}
use kvserver::config::settings::LogFormat as _;
fn _691(mut x: kvserver::config::settings::LogFormat) { x = kvserver::config::settings::LogFormat::Text; }
fn _692(mut x: kvserver::config::settings::LogFormat) { x = kvserver::config::settings::LogFormat::Json; }
fn _693(x: kvserver::config::settings::LogFormat) { use kvserver::config::settings::LogFormat as E; match x { E::Text { .. } => {} E::Json { .. } => {} } }
trait _694: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _694 for kvserver::config::settings::LogFormat {}
use kvserver::config::settings::Settings as _;
fn _696(mut x: kvserver::config::settings::Settings) { x = kvserver::config::settings::Settings { r#data: any(), r#cluster: any(), r#sync: any(), r#unsafe_no_sync: any(), r#rpc_plaintext: any(), r#tls_cert: any(), r#tls_key: any(), r#tls_ca: any(), r#tls_client_ca: any(), r#tls_name: any(), r#tls_clients: any(), r#password: any(), r#password_file: any(), r#protected_mode: any(), r#tick_ms: any(), r#heartbeat_ms: any(), r#election_ms: any(), r#read_mode: any(), r#forward: any(), r#request_timeout_ms: any(), r#idle_timeout_ms: any(), r#keepalive_ms: any(), r#stop_timeout_ms: any(), r#snapshot_log_bytes: any(), r#trailing_entries: any(), r#trailing_bytes: any(), r#watch_history_bytes: any(), r#backup_dir: any(), r#backup_interval_ms: any(), r#backup_keep: any(), r#workers: any(), r#stack_bytes: any(), r#max_connections: any(), r#max_pipeline: any(), r#max_client_backlog_bytes: any(), r#max_backlog_bytes: any(), r#max_memory: any(), r#max_inflight_bytes: any(), r#max_frame_bytes: any(), r#max_key_bytes: any(), r#max_value_bytes: any(), r#max_command_keys: any(), r#max_command_bytes: any(), r#log_level: any(), r#log_file: any(), r#log_format: any(), r#traces_endpoint: any(), r#traces_share: any(), r#traces_ca: any(), r#advertised: any() }; if let kvserver::config::settings::Settings { r#data: x0, r#cluster: x1, r#sync: x2, r#unsafe_no_sync: x3, r#rpc_plaintext: x4, r#tls_cert: x5, r#tls_key: x6, r#tls_ca: x7, r#tls_client_ca: x8, r#tls_name: x9, r#tls_clients: x10, r#password: x11, r#password_file: x12, r#protected_mode: x13, r#tick_ms: x14, r#heartbeat_ms: x15, r#election_ms: x16, r#read_mode: x17, r#forward: x18, r#request_timeout_ms: x19, r#idle_timeout_ms: x20, r#keepalive_ms: x21, r#stop_timeout_ms: x22, r#snapshot_log_bytes: x23, r#trailing_entries: x24, r#trailing_bytes: x25, r#watch_history_bytes: x26, r#backup_dir: x27, r#backup_interval_ms: x28, r#backup_keep: x29, r#workers: x30, r#stack_bytes: x31, r#max_connections: x32, r#max_pipeline: x33, r#max_client_backlog_bytes: x34, r#max_backlog_bytes: x35, r#max_memory: x36, r#max_inflight_bytes: x37, r#max_frame_bytes: x38, r#max_key_bytes: x39, r#max_value_bytes: x40, r#max_command_keys: x41, r#max_command_bytes: x42, r#log_level: x43, r#log_file: x44, r#log_format: x45, r#traces_endpoint: x46, r#traces_share: x47, r#traces_ca: x48, r#advertised: x49, .. } = &x { let _: *const PathBuf = x0; let _: *const String = x1; let _: *const kvserver::config::settings::SyncMode = x2; let _: *const bool = x3; let _: *const Plaintext = x4; let _: *const Option<PathBuf> = x5; let _: *const Option<PathBuf> = x6; let _: *const Option<PathBuf> = x7; let _: *const Option<PathBuf> = x8; let _: *const Option<String> = x9; let _: *const TlsClients = x10; let _: *const Password = x11; let _: *const Option<PathBuf> = x12; let _: *const bool = x13; let _: *const Duration = x14; let _: *const Duration = x15; let _: *const Duration = x16; let _: *const kvserver::config::settings::LeaseUse = x17; let _: *const bool = x18; let _: *const Duration = x19; let _: *const Duration = x20; let _: *const Duration = x21; let _: *const Duration = x22; let _: *const usize = x23; let _: *const usize = x24; let _: *const usize = x25; let _: *const usize = x26; let _: *const Option<PathBuf> = x27; let _: *const Duration = x28; let _: *const usize = x29; let _: *const usize = x30; let _: *const usize = x31; let _: *const usize = x32; let _: *const usize = x33; let _: *const usize = x34; let _: *const usize = x35; let _: *const usize = x36; let _: *const usize = x37; let _: *const usize = x38; let _: *const usize = x39; let _: *const usize = x40; let _: *const usize = x41; let _: *const usize = x42; let _: *const String = x43; let _: *const Option<PathBuf> = x44; let _: *const kvserver::config::settings::LogFormat = x45; let _: *const Option<Endpoint> = x46; let _: *const Option<Share> = x47; let _: *const Option<PathBuf> = x48; let _: *const std::collections::BTreeMap<u64, Advertised> = x49; } }
fn _697<'this>() { let _: fn(&'this kvserver::config::settings::Settings) -> &'this kvserver::config::settings::LaterSettings = <kvserver::config::settings::Settings>::later; }
fn _698() { let _: fn(&mut kvserver::config::settings::Settings, kvserver::config::settings::LaterSettings) = <kvserver::config::settings::Settings>::set_later; }
fn _699() { let _: fn(&mut kvserver::config::settings::Settings, &Password) = <kvserver::config::settings::Settings>::set_password; }
fn _700() { let _: fn(&kvserver::config::settings::Settings) -> String = <kvserver::config::settings::Settings>::lines; }
fn _701() { let _: fn(&kvserver::config::settings::Settings) -> kvserver::command::write::Limits = <kvserver::config::settings::Settings>::limits; }
fn _702() { let _: fn(&kvserver::config::settings::Settings) -> u32 = <kvserver::config::settings::Settings>::heartbeat_ticks; }
fn _703() { let _: fn(&kvserver::config::settings::Settings) -> u32 = <kvserver::config::settings::Settings>::election_ticks; }
fn _704() { let _: fn(&kvserver::config::settings::Settings) -> std::io::Result<Password> = <kvserver::config::settings::Settings>::client_password; }
fn _705() { let _: fn(&kvserver::config::settings::Settings) -> std::io::Result<ClusterSecret> = <kvserver::config::settings::Settings>::read_cluster_secret; }
fn _706() { let _: fn(&kvserver::config::settings::Settings) -> bool = <kvserver::config::settings::Settings>::has_tls; }
fn _707() { let _: fn(&kvserver::config::settings::Settings) -> std::result::Result<Option<NodeTls>, TlsError> = <kvserver::config::settings::Settings>::node_tls; }
trait _708: Clone + Eq + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _708 for kvserver::config::settings::Settings {}
use kvserver::config::settings::SyncMode as _;
fn _710(mut x: kvserver::config::settings::SyncMode) { x = kvserver::config::settings::SyncMode::Full; }
fn _711(mut x: kvserver::config::settings::SyncMode) { x = kvserver::config::settings::SyncMode::None; }
fn _712(x: kvserver::config::settings::SyncMode) { use kvserver::config::settings::SyncMode as E; match x { E::Full { .. } => {} E::None { .. } => {} } }
trait _713: Clone + Eq + PartialEq + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _713 for kvserver::config::settings::SyncMode {}
use kvserver::config::settings::local_cluster as _;
fn _715() { let _: fn(usize) -> String = kvserver::config::settings::local_cluster; }
use kvserver::config::settings::node_lines as _;
fn _717() { let _: fn(usize) -> String = kvserver::config::settings::node_lines; }
use kvserver::config::settings::reference as _;
fn _719() { let _: fn() -> String = kvserver::config::settings::reference; }
use kvserver::config::settings::reference_for as _;
fn _721() { let _: fn(usize) -> String = kvserver::config::settings::reference_for; }
use kvserver::http as _;
use kvserver::http::Config as _;
fn _724(x: kvserver::http::Config) { let _: kvserver::http::server::Config = x; }
use kvserver::http::Server as _;
fn _726(x: kvserver::http::Server) { let _: kvserver::http::server::Server = x; }
use kvserver::http::ServerHandle as _;
fn _728(x: kvserver::http::ServerHandle) { let _: kvserver::http::server::ServerHandle = x; }
use kvserver::http::server as _;
use kvserver::http::server::Config as _;
fn _731(mut x: kvserver::http::server::Config) { x = kvserver::http::server::Config { r#max_connections: any(), r#head_bytes: any(), r#body_bytes: any(), r#request_timeout: any(), r#idle_timeout: any(), r#write_timeout: any() }; if let kvserver::http::server::Config { r#max_connections: x0, r#head_bytes: x1, r#body_bytes: x2, r#request_timeout: x3, r#idle_timeout: x4, r#write_timeout: x5, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const Duration = x3; let _: *const Duration = x4; let _: *const Duration = x5; } }
trait _732: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _732 for kvserver::http::server::Config {}
use kvserver::http::server::Server as _;
fn _734() { let _: fn(SocketAddr, kvserver::http::server::Config, Arc<(dyn kvserver::command::backend::Backend)>, &Registry) -> std::io::Result<kvserver::http::server::Server> = <kvserver::http::server::Server>::bind; }
fn _735() { let _: fn(&kvserver::http::server::Server) -> std::io::Result<SocketAddr> = <kvserver::http::server::Server>::local_addr; }
fn _736() { let _: fn(kvserver::http::server::Server, ServerTls) -> kvserver::http::server::Server = <kvserver::http::server::Server>::tls; }
fn _737() { let _: fn(&kvserver::http::server::Server) -> kvserver::http::server::ServerHandle = <kvserver::http::server::Server>::handle; }
fn _738() { let _: fn(kvserver::http::server::Server) = <kvserver::http::server::Server>::serve; }
trait _739: Send + Sync + Unpin {} impl _739 for kvserver::http::server::Server {}
use kvserver::http::server::ServerHandle as _;
fn _741() { let _: fn(&kvserver::http::server::ServerHandle, Duration) = <kvserver::http::server::ServerHandle>::shutdown; }
trait _742: Clone + Send + Sync + Unpin {} impl _742 for kvserver::http::server::ServerHandle {}
use kvserver::logging as _;
fn _745() { let _: fn(&Control, &str) -> std::result::Result<(), LogError> = <Control>::set_filter; }
fn _746() { let _: fn(&Control) = <Control>::reopen; }
trait _747: Clone + Send + Sync + Unpin {} impl _747 for Control {}
use kvserver::logging::FILTER_VARIABLE as _;
const _: *const &str = &kvserver::logging::FILTER_VARIABLE;
fn _751(mut x: Format) { x = Format::Text; }
fn _752(mut x: Format) { x = Format::Json; }
fn _753(x: Format) { use Format as E; match x { E::Text { .. } => {} E::Json { .. } => {} } }
trait _754: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = LogError> {} impl _754 for Format {}
use kvserver::logging::Guard as _;
fn _756(x: kvserver::logging::Guard) { let _: kvserver::logging::writer::Guard = x; }
use kvserver::logging::LineQueue as _;
fn _758(x: kvserver::logging::LineQueue) { let _: kvserver::logging::writer::LineQueue = x; }
fn _760(mut x: LogError) { x = LogError::Format(any()); if let LogError::Format { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _761(mut x: LogError) { x = LogError::Filter { r#filter: any(), r#reason: any() }; if let LogError::Filter { r#filter: x0, r#reason: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
fn _762(mut x: LogError) { x = LogError::File { r#path: any(), r#source: any() }; if let LogError::File { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _763(mut x: LogError) { x = LogError::Thread(any()); if let LogError::Thread { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _764(mut x: LogError) { x = LogError::Twice; }
fn _765(x: LogError) { use LogError as E; match x { E::Format { .. } => {} E::Filter { .. } => {} E::File { .. } => {} E::Thread { .. } => {} E::Twice { .. } => {} } }
trait _766: std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _766 for LogError {}
use kvserver::logging::dropped_lines as _;
fn _768() { let _: fn() -> u64 = kvserver::logging::dropped_lines; }
use kvserver::logging::init as _;
fn _770() { let _: fn(Format, &str) -> std::result::Result<kvserver::logging::writer::Guard, LogError> = kvserver::logging::init; }
use kvserver::logging::init_with as _;
fn _772() { let _: fn(Format, &str, Option<&Path>) -> std::result::Result<(kvserver::logging::writer::Guard, Control), LogError> = kvserver::logging::init_with; }
use kvserver::logging::writer as _;
use kvserver::logging::writer::Guard as _;
fn _775() { let _: fn(&kvserver::logging::writer::Guard) = <kvserver::logging::writer::Guard>::flush; }
trait _776: Send + Sync + Unpin + Drop {} impl _776 for kvserver::logging::writer::Guard {}
trait _778<'a>: Send + Sync + Unpin {} impl<'a> _778<'a> for Line<'a> {}
trait _779: std::io::Write + Drop {} impl _779 for Line<'_> {}
use kvserver::logging::writer::LineQueue as _;
fn _781() { let _: fn(Box<(dyn std::io::Write + Send)>) -> std::io::Result<(kvserver::logging::writer::LineQueue, kvserver::logging::writer::Guard)> = <kvserver::logging::writer::LineQueue>::start; }
trait _782: Clone + Send + Sync + Unpin {} impl _782 for kvserver::logging::writer::LineQueue {}
trait _783<'a>: MakeWriter<'a, Writer = Line<'a>> {} impl<'a> _783<'a> for kvserver::logging::writer::LineQueue {}
use kvserver::logging::writer::dropped_lines as _;
fn _785() { let _: fn() -> u64 = kvserver::logging::writer::dropped_lines; }
use kvserver::metrics as _;
use kvserver::metrics::Counter as _;
fn _788(x: kvserver::metrics::Counter) { let _: kvserver::metrics::value::Counter = x; }
use kvserver::metrics::Gauge as _;
fn _790(x: kvserver::metrics::Gauge) { let _: kvserver::metrics::value::Gauge = x; }
use kvserver::metrics::Histogram as _;
fn _792(x: kvserver::metrics::Histogram) { let _: kvserver::metrics::value::Histogram = x; }
fn _794() { let _: fn() -> Registry = <Registry>::new; }
fn _795() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Counter> = <Registry>::counter; }
fn _796() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Counter> = <Registry>::seconds; }
fn _797() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Gauge> = <Registry>::gauge; }
fn _798() { let _: fn(&Registry, &'static str, &'static str, &[(&str, &str)]) -> Arc<kvserver::metrics::value::Histogram> = <Registry>::histogram; }
fn _799() { let _: fn(&Registry, &str) -> u64 = <Registry>::sum; }
fn _800() { let _: fn(&Registry, &str) -> (u64, u64) = <Registry>::durations; }
fn _801() { let _: fn(&Registry, &mut String) = <Registry>::encode; }
trait _802: Clone + Default + Send + Sync + Unpin {} impl _802 for Registry {}
use kvserver::metrics::Text as _;
use kvserver::metrics::fibers as _;
use kvserver::metrics::fibers::encode as _;
fn _806() { let _: fn(&mut String) = kvserver::metrics::fibers::encode; }
use kvserver::metrics::process as _;
fn _809(mut x: Usage) { x = Usage { r#resident_bytes: any(), r#virtual_bytes: any(), r#cpu_seconds: any(), r#system_seconds: any(), r#threads: any(), r#started: any() }; if let Usage { r#resident_bytes: x0, r#virtual_bytes: x1, r#cpu_seconds: x2, r#system_seconds: x3, r#threads: x4, r#started: x5, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const f64 = x2; let _: *const f64 = x3; let _: *const u64 = x4; let _: *const f64 = x5; } }
trait _810: Clone + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _810 for Usage {}
use kvserver::metrics::process::encode as _;
fn _812() { let _: fn(&mut String) = kvserver::metrics::process::encode; }
use kvserver::metrics::process::usage as _;
fn _814() { let _: fn() -> Usage = kvserver::metrics::process::usage; }
use kvserver::metrics::text as _;
use kvserver::metrics::text::Text as _;
use kvserver::metrics::text::labels as _;
use kvserver::metrics::value as _;
use kvserver::metrics::value::Counter as _;
fn _820() { let _: fn(&kvserver::metrics::value::Counter) = <kvserver::metrics::value::Counter>::increment; }
fn _821() { let _: fn(&kvserver::metrics::value::Counter, u64) = <kvserver::metrics::value::Counter>::add; }
fn _822() { let _: fn(&kvserver::metrics::value::Counter) -> u64 = <kvserver::metrics::value::Counter>::get; }
trait _823: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _823 for kvserver::metrics::value::Counter {}
use kvserver::metrics::value::Gauge as _;
fn _825() { let _: fn(&kvserver::metrics::value::Gauge, i64) = <kvserver::metrics::value::Gauge>::set; }
fn _826() { let _: fn(&kvserver::metrics::value::Gauge, i64) = <kvserver::metrics::value::Gauge>::add; }
fn _827() { let _: fn(&kvserver::metrics::value::Gauge) -> i64 = <kvserver::metrics::value::Gauge>::get; }
trait _828: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _828 for kvserver::metrics::value::Gauge {}
use kvserver::metrics::value::Histogram as _;
fn _830() { let _: fn(&kvserver::metrics::value::Histogram, Duration) = <kvserver::metrics::value::Histogram>::observe; }
fn _831() { let _: fn(&kvserver::metrics::value::Histogram, Duration, u64) = <kvserver::metrics::value::Histogram>::observe_many; }
fn _832() { let _: fn(&kvserver::metrics::value::Histogram) -> u64 = <kvserver::metrics::value::Histogram>::count; }
fn _833() { let _: fn(&kvserver::metrics::value::Histogram) -> u64 = <kvserver::metrics::value::Histogram>::microseconds; }
trait _834: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _834 for kvserver::metrics::value::Histogram {}
use kvserver::node as _;
trait _837: kvserver::command::backend::Backend + Debug + Send + Sync + Unpin {} impl _837 for Node {}
fn _839(mut x: NodeError) { x = NodeError::UnknownNode { r#id: any(), r#last: any() }; if let NodeError::UnknownNode { r#id: x0, r#last: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
fn _840(mut x: NodeError) { x = NodeError::Data { r#path: any(), r#source: any() }; if let NodeError::Data { r#path: x0, r#source: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const std::io::Error = x1; } }
fn _841(mut x: NodeError) { x = NodeError::Listen { r#door: any(), r#address: any(), r#source: any() }; if let NodeError::Listen { r#door: x0, r#address: x1, r#source: x2, .. } = &x { let _: *const &'static str = x0; let _: *const SocketAddr = x1; let _: *const std::io::Error = x2; } }
fn _842(mut x: NodeError) { x = NodeError::Logging(any()); if let NodeError::Logging { 0: x0, .. } = &x { let _: *const LogError = x0; } }
fn _843(mut x: NodeError) { x = NodeError::System { r#action: any(), r#source: any() }; if let NodeError::System { r#action: x0, r#source: x1, .. } = &x { let _: *const &'static str = x0; let _: *const std::io::Error = x1; } }
fn _844(mut x: NodeError) { x = NodeError::Recover { r#id: any(), r#path: any(), r#source: any() }; if let NodeError::Recover { r#id: x0, r#path: x1, r#source: x2, .. } = &x { let _: *const u64 = x0; let _: *const PathBuf = x1; let _: *const ReplicaError = x2; } }
fn _845(mut x: NodeError) { x = NodeError::Failed { r#id: any(), r#source: any() }; if let NodeError::Failed { r#id: x0, r#source: x1, .. } = &x { let _: *const u64 = x0; let _: *const Arc<ReplicaError> = x1; } }
fn _846(x: NodeError) { use NodeError as E; match x { E::UnknownNode { .. } => {} E::Data { .. } => {} E::Listen { .. } => {} E::Logging { .. } => {} E::System { .. } => {} E::Recover { .. } => {} E::Failed { .. } => {} } }
trait _847: From<LogError> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _847 for NodeError {}
fn _849(mut x: Occasion) { x = Occasion::Bootstrap(any()); if let Occasion::Bootstrap { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _850(mut x: Occasion) { x = Occasion::Loss { r#cluster: any(), r#last: any() }; if let Occasion::Loss { r#cluster: x0, r#last: x1, .. } = &x { let _: *const u64 = x0; let _: *const EntryId = x1; } }
trait _851: Clone + Eq + PartialEq + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = &'static str> {} impl _851 for Occasion {}
fn _853(mut x: Options) { if let Options { r#stop_with_stdin: x0, r#joins: x1, r#votes_without_data: x2, r#occasion: x3, .. } = &x { let _: *const bool = x0; let _: *const bool = x1; let _: *const bool = x2; let _: *const Option<Occasion> = x3; } }
trait _854: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _854 for Options {}
fn _856(mut x: RecoverError) { x = RecoverError::NoData(any()); if let RecoverError::NoData { 0: x0, .. } = &x { let _: *const PathBuf = x0; } }
fn _857(mut x: RecoverError) { x = RecoverError::UnknownNode(any()); if let RecoverError::UnknownNode { 0: x0, .. } = &x { let _: *const u64 = x0; } }
fn _858(mut x: RecoverError) { x = RecoverError::OtherNode { r#path: any(), r#owner: any() }; if let RecoverError::OtherNode { r#path: x0, r#owner: x1, .. } = &x { let _: *const PathBuf = x0; let _: *const u64 = x1; } }
fn _859(mut x: RecoverError) { x = RecoverError::Refused(any()); if let RecoverError::Refused { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _860(mut x: RecoverError) { x = RecoverError::Read(any()); if let RecoverError::Read { 0: x0, .. } = &x { let _: *const ReplicaError = x0; } }
fn _861(mut x: RecoverError) { x = RecoverError::Log(any()); if let RecoverError::Log { 0: x0, .. } = &x { let _: *const WalError = x0; } }
fn _862(mut x: RecoverError) { x = RecoverError::Snapshot(any()); if let RecoverError::Snapshot { 0: x0, .. } = &x { let _: *const raft_core::snapshot::SnapshotError = x0; } }
fn _863(mut x: RecoverError) { x = RecoverError::Io(any()); if let RecoverError::Io { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
trait _864: From<ReplicaError> + From<raft_core::snapshot::SnapshotError> + From<WalError> + From<std::io::Error> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _864 for RecoverError {}
fn _866() { let _: fn(&kvserver::config::Config, u64) -> std::result::Result<Recovery, RecoverError> = <Recovery>::open; }
fn _867<'this>() { let _: fn(&'this Recovery) -> &'this Survivor = <Recovery>::survivor; }
fn _868() { let _: fn(&Recovery) -> u64 = <Recovery>::keys; }
fn _869() { let _: fn(Recovery) -> std::result::Result<u64, RecoverError> = <Recovery>::run; }
fn _870() { let _: fn(Recovery) -> Recovery = <Recovery>::ignore_members; }
trait _871: Send + Sync + Unpin {} impl _871 for Recovery {}
fn _873(mut x: Survivor) { if let Survivor { r#name: x0, r#cluster: x1, r#members: x2, r#last: x3, r#commit_index: x4, .. } = &x { let _: *const String = x0; let _: *const u64 = x1; let _: *const Membership = x2; let _: *const EntryId = x3; let _: *const u64 = x4; } }
trait _874: Clone + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _874 for Survivor {}
use kvserver::node::VOTE_FLAG as _;
const _: *const &str = &kvserver::node::VOTE_FLAG;
use kvserver::node::check as _;
fn _878() { let _: fn(&kvserver::config::Config) -> std::result::Result<(), NodeError> = kvserver::node::check; }
use kvserver::node::check_certificates as _;
fn _880() { let _: fn(&kvserver::config::Config) -> std::result::Result<Vec<String>, NodeError> = kvserver::node::check_certificates; }
use kvserver::node::run as _;
fn _882() { let _: fn(kvserver::config::Config, u64, bool) -> std::result::Result<(), NodeError> = kvserver::node::run; }
use kvserver::node::run_reloading as _;
fn _884<Impl0>() where Impl0: FnMut() -> std::result::Result<kvserver::config::Config, String> + Send + 'static { let _: fn(kvserver::config::Config, u64, Options, Impl0) -> std::result::Result<(), NodeError> = kvserver::node::run_reloading; }
use kvserver::node::run_with as _;
fn _886() { let _: fn(kvserver::config::Config, u64, Options) -> std::result::Result<(), NodeError> = kvserver::node::run_with; }
use kvserver::node::stop_signals as _;
fn _888() { let _: fn() -> Vec<i32> = kvserver::node::stop_signals; }
use kvserver::node::warnings as _;
fn _890() { let _: fn(&kvserver::config::Config) -> std::result::Result<Vec<String>, NodeError> = kvserver::node::warnings; }
use kvserver::resp as _;
use kvserver::resp::Config as _;
fn _893(x: kvserver::resp::Config) { let _: kvserver::resp::server::Config = x; }
use kvserver::resp::Limits as _;
fn _895(x: kvserver::resp::Limits) { let _: kvserver::resp::decode::Limits = x; }
use kvserver::resp::ProtocolError as _;
fn _897(x: kvserver::resp::ProtocolError) { let _: kvserver::resp::decode::ProtocolError = x; }
use kvserver::resp::Server as _;
fn _899(x: kvserver::resp::Server) { let _: kvserver::resp::server::Server = x; }
use kvserver::resp::ServerHandle as _;
fn _901(x: kvserver::resp::ServerHandle) { let _: kvserver::resp::server::ServerHandle = x; }
use kvserver::resp::Version as _;
fn _903(x: kvserver::resp::Version) { let _: kvserver::resp::encode::Version = x; }
use kvserver::resp::decode as _;
fn _906<'a>() { let _: fn(&Arguments<'a>) -> usize = <Arguments<'a>>::len; }
fn _907<'a>() { let _: fn(&Arguments<'a>, usize) -> &'a [u8] = <Arguments<'a>>::get; }
fn _908<'a>() { let _: fn(&Arguments<'a>, usize) -> Bytes = <Arguments<'a>>::bytes; }
fn _909<'a>(x0: &Arguments<'a>, x1: usize) -> impl ExactSizeIterator<Item = &'a [u8]> + use<'a> { <Arguments<'a>>::tail(x0, x1) }
trait _910<'a>: Clone + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl<'a> _910<'a> for Arguments<'a> {}
fn _912() { let _: fn(&Batch) -> usize = <Batch>::len; }
fn _913() { let _: fn(&Batch) -> bool = <Batch>::is_empty; }
fn _914<'this>(x0: &'this Batch) -> impl ExactSizeIterator<Item = Arguments<'this>> { <Batch>::iter(x0) }
fn _915() { let _: fn(&Batch) -> usize = <Batch>::input_bytes; }
fn _916() { let _: fn(&mut Batch) = <Batch>::clear; }
trait _917: Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _917 for Batch {}
fn _919() { let _: fn(kvserver::resp::decode::Limits) -> Decoder = <Decoder>::new; }
fn _920() { let _: fn(&mut Decoder, &mut BytesMut, &mut Batch) -> std::result::Result<(), kvserver::resp::decode::ProtocolError> = <Decoder>::decode; }
trait _921: Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _921 for Decoder {}
use kvserver::resp::decode::Limits as _;
fn _923(mut x: kvserver::resp::decode::Limits) { x = kvserver::resp::decode::Limits { r#arguments: any(), r#bulk_bytes: any(), r#request_bytes: any(), r#inline_bytes: any(), r#batch_requests: any() }; if let kvserver::resp::decode::Limits { r#arguments: x0, r#bulk_bytes: x1, r#request_bytes: x2, r#inline_bytes: x3, r#batch_requests: x4, .. } = &x { let _: *const usize = x0; let _: *const usize = x1; let _: *const usize = x2; let _: *const usize = x3; let _: *const usize = x4; } }
trait _924: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _924 for kvserver::resp::decode::Limits {}
use kvserver::resp::decode::ProtocolError as _;
fn _926(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InvalidCount; }
fn _927(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::EndlessCount; }
fn _928(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::ExpectedBulk(any()); if let kvserver::resp::decode::ProtocolError::ExpectedBulk { 0: x0, .. } = &x { let _: *const u8 = x0; } }
fn _929(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InvalidLength; }
fn _930(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::EndlessLength; }
fn _931(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::Unterminated; }
fn _932(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::RequestTooBig; }
fn _933(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::InlineTooBig; }
fn _934(mut x: kvserver::resp::decode::ProtocolError) { x = kvserver::resp::decode::ProtocolError::UnbalancedQuotes; }
fn _935(x: kvserver::resp::decode::ProtocolError) { use kvserver::resp::decode::ProtocolError as E; match x { E::InvalidCount { .. } => {} E::EndlessCount { .. } => {} E::ExpectedBulk { .. } => {} E::InvalidLength { .. } => {} E::EndlessLength { .. } => {} E::Unterminated { .. } => {} E::RequestTooBig { .. } => {} E::InlineTooBig { .. } => {} E::UnbalancedQuotes { .. } => {} } }
trait _936: Clone + Eq + PartialEq + std::error::Error + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _936 for kvserver::resp::decode::ProtocolError {}
use kvserver::resp::encode as _;
fn _939() { let _: fn() -> Output = <Output>::new; }
fn _940() { let _: fn(&Output) -> usize = <Output>::len; }
fn _941() { let _: fn(&Output) -> bool = <Output>::is_empty; }
fn _942() { let _: fn(&mut Output, &[u8]) = <Output>::raw; }
fn _943() { let _: fn(&mut Output, Output) = <Output>::append; }
fn _944() { let _: fn(&mut Output) = <Output>::ok; }
fn _945() { let _: fn(&mut Output, &str) = <Output>::simple; }
fn _946() { let _: fn(&mut Output, &str) = <Output>::error; }
fn _947() { let _: fn(&mut Output, i64) = <Output>::integer; }
fn _948() { let _: fn(&mut Output, u64) = <Output>::count; }
fn _949() { let _: fn(&mut Output, &[u8]) = <Output>::bulk; }
fn _950() { let _: fn(&mut Output, &Bytes) = <Output>::value; }
fn _951() { let _: fn(&mut Output, kvserver::resp::encode::Version) = <Output>::null; }
fn _952() { let _: fn(&mut Output, kvserver::resp::encode::Version) = <Output>::null_array; }
fn _953() { let _: fn(&mut Output, usize) = <Output>::array; }
fn _954() { let _: fn(&mut Output, usize, kvserver::resp::encode::Version) = <Output>::map; }
fn _955() { let _: fn(&mut Output, usize, kvserver::resp::encode::Version) = <Output>::set; }
fn _956() { let _: fn(&mut Output, &str, kvserver::resp::encode::Version) = <Output>::verbatim; }
fn _957<Impl0>() where Impl0: std::io::Write { let _: fn(&mut Output, &mut Impl0) -> std::io::Result<()> = <Output>::send; }
fn _958() { let _: fn(&mut Output) = <Output>::clear; }
trait _959: Clone + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _959 for Output {}
use kvserver::resp::encode::Version as _;
fn _961(mut x: kvserver::resp::encode::Version) { x = kvserver::resp::encode::Version::Two; }
fn _962(mut x: kvserver::resp::encode::Version) { x = kvserver::resp::encode::Version::Three; }
fn _963(x: kvserver::resp::encode::Version) { use kvserver::resp::encode::Version as E; match x { E::Two { .. } => {} E::Three { .. } => {} } }
trait _964: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _964 for kvserver::resp::encode::Version {}
use kvserver::resp::server as _;
use kvserver::resp::server::Config as _;
fn _967(mut x: kvserver::resp::server::Config) { x = kvserver::resp::server::Config { r#limits: any(), r#max_clients: any(), r#request_timeout: any(), r#idle_timeout: any(), r#keepalive: any(), r#partial_timeout: any(), r#write_timeout: any(), r#min_bytes_per_second: any(), r#max_client_backlog_bytes: any(), r#max_backlog_bytes: any(), r#max_memory: any() }; if let kvserver::resp::server::Config { r#limits: x0, r#max_clients: x1, r#request_timeout: x2, r#idle_timeout: x3, r#keepalive: x4, r#partial_timeout: x5, r#write_timeout: x6, r#min_bytes_per_second: x7, r#max_client_backlog_bytes: x8, r#max_backlog_bytes: x9, r#max_memory: x10, .. } = &x { let _: *const kvserver::resp::decode::Limits = x0; let _: *const usize = x1; let _: *const Duration = x2; let _: *const Option<Duration> = x3; let _: *const Option<Duration> = x4; let _: *const Duration = x5; let _: *const Duration = x6; let _: *const u64 = x7; let _: *const usize = x8; let _: *const usize = x9; let _: *const usize = x10; } }
trait _968: Clone + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _968 for kvserver::resp::server::Config {}
use kvserver::resp::server::Server as _;
fn _970() { let _: fn(SocketAddr, kvserver::resp::server::Config, Arc<(dyn kvserver::command::backend::Backend)>, &Registry) -> std::io::Result<kvserver::resp::server::Server> = <kvserver::resp::server::Server>::bind; }
fn _971() { let _: fn(kvserver::resp::server::Server, Password, bool) -> kvserver::resp::server::Server = <kvserver::resp::server::Server>::access; }
fn _972() { let _: fn(&kvserver::resp::server::Server) -> std::io::Result<SocketAddr> = <kvserver::resp::server::Server>::local_addr; }
fn _973() { let _: fn(kvserver::resp::server::Server, ServerTls) -> kvserver::resp::server::Server = <kvserver::resp::server::Server>::tls; }
fn _974() { let _: fn(&kvserver::resp::server::Server) -> kvserver::resp::server::ServerHandle = <kvserver::resp::server::Server>::handle; }
fn _975() { let _: fn(kvserver::resp::server::Server) = <kvserver::resp::server::Server>::serve; }
trait _976: Send + Sync + Unpin {} impl _976 for kvserver::resp::server::Server {}
use kvserver::resp::server::ServerHandle as _;
fn _978() { let _: fn(&kvserver::resp::server::ServerHandle, Password) = <kvserver::resp::server::ServerHandle>::set_password; }
fn _979() { let _: fn(&kvserver::resp::server::ServerHandle, Duration) = <kvserver::resp::server::ServerHandle>::shutdown; }
trait _980: Clone + Send + Sync + Unpin {} impl _980 for kvserver::resp::server::ServerHandle {}
use kvserver::service as _;
fn _983() { let _: fn(Arc<Node>) -> KvServer<KvService> = <KvService>::new; }
fn _984() { let _: fn(Arc<Node>) -> KvScanServer<KvService> = <KvService>::scans; }
fn _985() { let _: fn(Arc<Node>) -> KvStreamServer<KvService> = <KvService>::streams; }
fn _986() { let _: fn(Arc<Node>) -> KvBackupServer<KvService> = <KvService>::backups; }
fn _987() { let _: fn(Arc<Node>) -> KvWatchServer<KvService> = <KvService>::watches; }
fn _988() { let _: fn(Arc<Node>) -> KvProgramServer<KvService> = <KvService>::programs; }
fn _989() { let _: fn(Arc<Node>) -> KvHealthServer<KvService> = <KvService>::health; }
fn _990() { let _: fn(Arc<Node>) -> KvMembersServer<KvService> = <KvService>::members; }
trait _991: Kv + KvBackup + KvHealth + KvMembers + KvProgram + KvScan + KvStream + KvWatch + Clone + Debug + Send + Sync + Unpin {} impl _991 for KvService {}
use kvserver::service::proto as _;
fn _994(mut x: Acquaintance) { x = Acquaintance { r#node: any(), r#addresses: any(), r#configured: any(), r#log: any(), r#zone: any(), r#is_preferred: any() }; if let Acquaintance { r#node: x0, r#addresses: x1, r#configured: x2, r#log: x3, r#zone: x4, r#is_preferred: x5, .. } = &x { let _: *const Option<IntroduceResponse> = x0; let _: *const Vec<String> = x1; let _: *const Vec<u64> = x2; let _: *const Option<LogState> = x3; let _: *const String = x4; let _: *const bool = x5; } }
trait _995: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _995 for Acquaintance {}
fn _997(mut x: AncestorsRequest) { x = AncestorsRequest {  }; }
trait _998: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _998 for AncestorsRequest {}
fn _1000(mut x: AncestorsResponse) { x = AncestorsResponse { r#clusters: any() }; if let AncestorsResponse { r#clusters: x0, .. } = &x { let _: *const Vec<u64> = x0; } }
trait _1001: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1001 for AncestorsResponse {}
fn _1003(mut x: ChangeKind) { x = ChangeKind::Set; }
fn _1004(mut x: ChangeKind) { x = ChangeKind::Removed; }
fn _1005(mut x: ChangeKind) { x = ChangeKind::AllRemoved; }
fn _1006(x: ChangeKind) { use ChangeKind as E; match x { E::Set { .. } => {} E::Removed { .. } => {} E::AllRemoved { .. } => {} } }
fn _1007() { let _: fn(i32) -> bool = <ChangeKind>::is_valid; }
const fn _1008(x0: i32) -> bool { <ChangeKind>::is_valid(x0) }
fn _1009() { let _: fn(i32) -> Option<ChangeKind> = <ChangeKind>::from_i32; }
fn _1010() { let _: fn(&ChangeKind) -> &'static str = <ChangeKind>::as_str_name; }
fn _1011() { let _: fn(&str) -> Option<ChangeKind> = <ChangeKind>::from_str_name; }
trait _1012: Clone + Eq + Ord + PartialEq + PartialOrd + TryFrom<i32, Error = UnknownEnumValue> + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1012 for ChangeKind {}
trait _1013: From<ChangeKind> {} impl _1013 for i32 {}
fn _1015(mut x: ChangeMemberRequest) { x = ChangeMemberRequest { r#change: any(), r#member: any(), r#force: any(), r#no_forward: any() }; if let ChangeMemberRequest { r#change: x0, r#member: x1, r#force: x2, r#no_forward: x3, .. } = &x { let _: *const i32 = x0; let _: *const Option<MemberEntry> = x1; let _: *const bool = x2; let _: *const bool = x3; } }
fn _1016() { let _: fn(&ChangeMemberRequest) -> MemberChange = <ChangeMemberRequest>::change; }
fn _1017() { let _: fn(&mut ChangeMemberRequest, MemberChange) = <ChangeMemberRequest>::set_change; }
trait _1018: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1018 for ChangeMemberRequest {}
fn _1020(mut x: ClientsRequest) { x = ClientsRequest { r#words: any() }; if let ClientsRequest { r#words: x0, .. } = &x { let _: *const Vec<Bytes> = x0; } }
trait _1021: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1021 for ClientsRequest {}
fn _1023(mut x: ClientsResponse) { x = ClientsResponse { r#count: any(), r#lines: any() }; if let ClientsResponse { r#count: x0, r#lines: x1, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; } }
trait _1024: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1024 for ClientsResponse {}
fn _1026(mut x: DateRequest) { x = DateRequest { r#clock_ms: any() }; if let DateRequest { r#clock_ms: x0, .. } = &x { let _: *const u64 = x0; } }
trait _1027: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1027 for DateRequest {}
fn _1029(mut x: DateResponse) { x = DateResponse { r#date_ms: any() }; if let DateResponse { r#date_ms: x0, .. } = &x { let _: *const u64 = x0; } }
trait _1030: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1030 for DateResponse {}
fn _1032(mut x: DumpPart) { x = DumpPart { r#commands: any() }; if let DumpPart { r#commands: x0, .. } = &x { let _: *const Bytes = x0; } }
trait _1033: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1033 for DumpPart {}
fn _1035(mut x: DumpRequest) { x = DumpRequest {  }; }
trait _1036: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1036 for DumpRequest {}
fn _1038(mut x: EndTermRequest) { x = EndTermRequest { r#from: any(), r#term: any() }; if let EndTermRequest { r#from: x0, r#term: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
trait _1039: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1039 for EndTermRequest {}
fn _1041(mut x: EndTermResponse) { x = EndTermResponse {  }; }
trait _1042: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1042 for EndTermResponse {}
fn _1044(mut x: ExecuteRequest) { x = ExecuteRequest { r#batch: any(), r#no_forward: any(), r#reply_bytes: any(), r#timeout_ms: any(), r#read_mode: any() }; if let ExecuteRequest { r#batch: x0, r#no_forward: x1, r#reply_bytes: x2, r#timeout_ms: x3, r#read_mode: x4, .. } = &x { let _: *const Bytes = x0; let _: *const bool = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const i32 = x4; } }
fn _1045() { let _: fn(&ExecuteRequest) -> kvserver::service::proto::ReadMode = <ExecuteRequest>::read_mode; }
fn _1046() { let _: fn(&mut ExecuteRequest, kvserver::service::proto::ReadMode) = <ExecuteRequest>::set_read_mode; }
trait _1047: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1047 for ExecuteRequest {}
fn _1049(mut x: ExecuteResponse) { x = ExecuteResponse { r#answers: any(), r#leader: any() }; if let ExecuteResponse { r#answers: x0, r#leader: x1, .. } = &x { let _: *const Bytes = x0; let _: *const String = x1; } }
trait _1050: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1050 for ExecuteResponse {}
fn _1052(mut x: HashesRequest) { x = HashesRequest { r#indices: any() }; if let HashesRequest { r#indices: x0, .. } = &x { let _: *const Vec<u64> = x0; } }
trait _1053: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1053 for HashesRequest {}
fn _1055(mut x: HashesResponse) { x = HashesResponse { r#id: any(), r#cluster: any(), r#hashes: any() }; if let HashesResponse { r#id: x0, r#cluster: x1, r#hashes: x2, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const Vec<StateHash> = x2; } }
trait _1056: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1056 for HashesResponse {}
fn _1058(mut x: HealthEntry) { x = HealthEntry { r#id: any(), r#votes: any(), r#is_up: any(), r#match_index: any(), r#lag: any(), r#round_trip_us: any(), r#zone: any() }; if let HealthEntry { r#id: x0, r#votes: x1, r#is_up: x2, r#match_index: x3, r#lag: x4, r#round_trip_us: x5, r#zone: x6, .. } = &x { let _: *const u64 = x0; let _: *const bool = x1; let _: *const bool = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; let _: *const String = x6; } }
trait _1059: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1059 for HealthEntry {}
fn _1061(mut x: HealthReport) { x = HealthReport { r#members: any() }; if let HealthReport { r#members: x0, .. } = &x { let _: *const Vec<HealthEntry> = x0; } }
trait _1062: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1062 for HealthReport {}
fn _1064(mut x: HealthRequest) { x = HealthRequest {  }; }
trait _1065: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1065 for HealthRequest {}
fn _1067(mut x: HistoryRequest) { x = HistoryRequest { r#known: any() }; if let HistoryRequest { r#known: x0, .. } = &x { let _: *const String = x0; } }
trait _1068: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1068 for HistoryRequest {}
fn _1070(mut x: HistoryResponse) { x = HistoryResponse { r#json: any() }; if let HistoryResponse { r#json: x0, .. } = &x { let _: *const String = x0; } }
trait _1071: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1071 for HistoryResponse {}
fn _1073(mut x: IntroduceRequest) { x = IntroduceRequest { r#from: any(), r#start: any() }; if let IntroduceRequest { r#from: x0, r#start: x1, .. } = &x { let _: *const u64 = x0; let _: *const Bytes = x1; } }
trait _1074: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1074 for IntroduceRequest {}
fn _1076(mut x: IntroduceResponse) { x = IntroduceResponse { r#id: any(), r#cluster: any(), r#incarnation: any(), r#address: any(), r#has_data: any(), r#term: any(), r#remembers: any(), r#members: any(), r#votes_without_data: any(), r#nodes: any(), r#is_outdated: any(), r#application: any(), r#present: any(), r#present_term: any(), r#number: any(), r#has_no_vote: any() }; if let IntroduceResponse { r#id: x0, r#cluster: x1, r#incarnation: x2, r#address: x3, r#has_data: x4, r#term: x5, r#remembers: x6, r#members: x7, r#votes_without_data: x8, r#nodes: x9, r#is_outdated: x10, r#application: x11, r#present: x12, r#present_term: x13, r#number: x14, r#has_no_vote: x15, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const u64 = x2; let _: *const String = x3; let _: *const bool = x4; let _: *const u64 = x5; let _: *const bool = x6; let _: *const Bytes = x7; let _: *const bool = x8; let _: *const Vec<u64> = x9; let _: *const bool = x10; let _: *const u32 = x11; let _: *const Vec<MemberEntry> = x12; let _: *const u64 = x13; let _: *const u64 = x14; let _: *const bool = x15; } }
trait _1077: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1077 for IntroduceResponse {}
fn _1079(mut x: KeyChange) { x = KeyChange { r#revision: any(), r#kind: any(), r#key: any(), r#value: any(), r#deadline: any() }; if let KeyChange { r#revision: x0, r#kind: x1, r#key: x2, r#value: x3, r#deadline: x4, .. } = &x { let _: *const u64 = x0; let _: *const i32 = x1; let _: *const Bytes = x2; let _: *const Bytes = x3; let _: *const u64 = x4; } }
fn _1080() { let _: fn(&KeyChange) -> ChangeKind = <KeyChange>::kind; }
fn _1081() { let _: fn(&mut KeyChange, ChangeKind) = <KeyChange>::set_kind; }
trait _1082: Message + Clone + Eq + PartialEq + From<kvserver::command::change::Change> + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1082 for KeyChange {}
fn _1084<This: Kv>() { let _: fn(&This, &CallContext, ExecuteRequest) -> std::result::Result<ExecuteResponse, Status> = <This as Kv>::execute; }
fn _1085<This: Kv>() { let _: fn(&This, &CallContext, StatusRequest) -> std::result::Result<StatusResponse, Status> = <This as Kv>::status; }
fn _1086<This: Kv>() { let _: fn(&This, &str) -> Dispatch = <This as Kv>::dispatch; }
fn _1087<This: Kv>() { let _: fn(&This, &str) -> bool = <This as Kv>::is_interruptible; }
fn _1088() { struct This; impl Kv for This {
    fn execute(self: &This, _: &CallContext, _: ExecuteRequest) -> std::result::Result<ExecuteResponse, Status> { any() }
    fn status(self: &This, _: &CallContext, _: StatusRequest) -> std::result::Result<StatusResponse, Status> { any() }
} }
fn _1089() { trait Supertraits: Send + Sync + 'static {} impl<T: Kv> Supertraits for T {} }
fn _1090(_: &dyn Kv) {  }
fn _1092<This: KvBackup>() { let _: fn(&This, &CallContext, DumpRequest, TypedOutgoing<DumpPart>) -> std::result::Result<(), Status> = <This as KvBackup>::dump; }
fn _1093<This: KvBackup>() { let _: fn(&This, &str) -> Dispatch = <This as KvBackup>::dispatch; }
fn _1094<This: KvBackup>() { let _: fn(&This, &str) -> bool = <This as KvBackup>::is_interruptible; }
fn _1095() { struct This; impl KvBackup for This {
    fn dump(self: &This, _: &CallContext, _: DumpRequest, _: TypedOutgoing<DumpPart>) -> std::result::Result<(), Status> { any() }
} }
fn _1096() { trait Supertraits: Send + Sync + 'static {} impl<T: KvBackup> Supertraits for T {} }
fn _1097(_: &dyn KvBackup) {  }
fn _1099<'this>() { let _: fn(&'this KvBackupClient) -> &'this Channel = <KvBackupClient>::channel; }
fn _1100<C>() where C: Caller { let _: fn(C) -> KvBackupClient<C> = <KvBackupClient<C>>::new; }
fn _1101<'this, C>() where C: Caller { let _: fn(&'this KvBackupClient<C>) -> &'this C = <KvBackupClient<C>>::caller; }
fn _1102<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvBackupClient<C>, &DumpRequest, Impl1) -> std::result::Result<TypedReceiver<DumpPart>, CallError> = <KvBackupClient<C>>::dump; }
trait _1103<C>: Send {} impl<C> _1103<C> for KvBackupClient<C> where C: Send {}
trait _1104<C>: Sync {} impl<C> _1104<C> for KvBackupClient<C> where C: Sync {}
trait _1105<C>: Unpin {} impl<C> _1105<C> for KvBackupClient<C> where C: Unpin {}
trait _1106<C>: UnwindSafe {} impl<C> _1106<C> for KvBackupClient<C> where C: UnwindSafe {}
trait _1107<C>: RefUnwindSafe {} impl<C> _1107<C> for KvBackupClient<C> where C: RefUnwindSafe {}
trait _1108<C>: Clone {} impl<C> _1108<C> for KvBackupClient<C> where C: Clone {}
trait _1109<C>: Debug {} impl<C> _1109<C> for KvBackupClient<C> where C: Debug {}
fn _1111<T>() where T: KvBackup { let _: fn(T) -> KvBackupServer<T> = <KvBackupServer<T>>::new; }
trait _1112<T>: Send {} impl<T> _1112<T> for KvBackupServer<T> where T: Send {}
trait _1113<T>: Sync {} impl<T> _1113<T> for KvBackupServer<T> where T: Sync {}
trait _1114<T>: Unpin {} impl<T> _1114<T> for KvBackupServer<T> where T: Unpin {}
trait _1115<T>: UnwindSafe {} impl<T> _1115<T> for KvBackupServer<T> where T: UnwindSafe {}
trait _1116<T>: RefUnwindSafe {} impl<T> _1116<T> for KvBackupServer<T> where T: RefUnwindSafe {}
trait _1117<T>: Clone {} impl<T> _1117<T> for KvBackupServer<T> where T: Clone {}
trait _1118<T>: Debug {} impl<T> _1118<T> for KvBackupServer<T> where T: Debug {}
trait _1119<T>: Service {} impl<T> _1119<T> for KvBackupServer<T> where T: KvBackup {}
fn _1121<'this>() { let _: fn(&'this KvClient) -> &'this Channel = <KvClient>::channel; }
fn _1122<C>() where C: Caller { let _: fn(C) -> KvClient<C> = <KvClient<C>>::new; }
fn _1123<'this, C>() where C: Caller { let _: fn(&'this KvClient<C>) -> &'this C = <KvClient<C>>::caller; }
fn _1124<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<ExecuteResponse, CallError> = <KvClient<C>>::execute; }
fn _1125<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &ExecuteRequest, Impl1) -> PendingMessage<ExecuteResponse> = <KvClient<C>>::execute_async; }
fn _1126<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &StatusRequest, Impl1) -> std::result::Result<StatusResponse, CallError> = <KvClient<C>>::status; }
fn _1127<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClient<C>, &StatusRequest, Impl1) -> PendingMessage<StatusResponse> = <KvClient<C>>::status_async; }
trait _1128<C>: Send {} impl<C> _1128<C> for KvClient<C> where C: Send {}
trait _1129<C>: Sync {} impl<C> _1129<C> for KvClient<C> where C: Sync {}
trait _1130<C>: Unpin {} impl<C> _1130<C> for KvClient<C> where C: Unpin {}
trait _1131<C>: UnwindSafe {} impl<C> _1131<C> for KvClient<C> where C: UnwindSafe {}
trait _1132<C>: RefUnwindSafe {} impl<C> _1132<C> for KvClient<C> where C: RefUnwindSafe {}
trait _1133<C>: Clone {} impl<C> _1133<C> for KvClient<C> where C: Clone {}
trait _1134<C>: Debug {} impl<C> _1134<C> for KvClient<C> where C: Debug {}
fn _1136<This: KvClients>() { let _: fn(&This, &CallContext, ClientsRequest) -> std::result::Result<ClientsResponse, Status> = <This as KvClients>::ask; }
fn _1137<This: KvClients>() { let _: fn(&This, &str) -> Dispatch = <This as KvClients>::dispatch; }
fn _1138<This: KvClients>() { let _: fn(&This, &str) -> bool = <This as KvClients>::is_interruptible; }
fn _1139() { struct This; impl KvClients for This {
    fn ask(self: &This, _: &CallContext, _: ClientsRequest) -> std::result::Result<ClientsResponse, Status> { any() }
} }
fn _1140() { trait Supertraits: Send + Sync + 'static {} impl<T: KvClients> Supertraits for T {} }
fn _1141(_: &dyn KvClients) {  }
fn _1143<'this>() { let _: fn(&'this KvClientsClient) -> &'this Channel = <KvClientsClient>::channel; }
fn _1144<C>() where C: Caller { let _: fn(C) -> KvClientsClient<C> = <KvClientsClient<C>>::new; }
fn _1145<'this, C>() where C: Caller { let _: fn(&'this KvClientsClient<C>) -> &'this C = <KvClientsClient<C>>::caller; }
fn _1146<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClientsClient<C>, &ClientsRequest, Impl1) -> std::result::Result<ClientsResponse, CallError> = <KvClientsClient<C>>::ask; }
fn _1147<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClientsClient<C>, &ClientsRequest, Impl1) -> PendingMessage<ClientsResponse> = <KvClientsClient<C>>::ask_async; }
trait _1148<C>: Send {} impl<C> _1148<C> for KvClientsClient<C> where C: Send {}
trait _1149<C>: Sync {} impl<C> _1149<C> for KvClientsClient<C> where C: Sync {}
trait _1150<C>: Unpin {} impl<C> _1150<C> for KvClientsClient<C> where C: Unpin {}
trait _1151<C>: UnwindSafe {} impl<C> _1151<C> for KvClientsClient<C> where C: UnwindSafe {}
trait _1152<C>: RefUnwindSafe {} impl<C> _1152<C> for KvClientsClient<C> where C: RefUnwindSafe {}
trait _1153<C>: Clone {} impl<C> _1153<C> for KvClientsClient<C> where C: Clone {}
trait _1154<C>: Debug {} impl<C> _1154<C> for KvClientsClient<C> where C: Debug {}
fn _1156<T>() where T: KvClients { let _: fn(T) -> KvClientsServer<T> = <KvClientsServer<T>>::new; }
trait _1157<T>: Send {} impl<T> _1157<T> for KvClientsServer<T> where T: Send {}
trait _1158<T>: Sync {} impl<T> _1158<T> for KvClientsServer<T> where T: Sync {}
trait _1159<T>: Unpin {} impl<T> _1159<T> for KvClientsServer<T> where T: Unpin {}
trait _1160<T>: UnwindSafe {} impl<T> _1160<T> for KvClientsServer<T> where T: UnwindSafe {}
trait _1161<T>: RefUnwindSafe {} impl<T> _1161<T> for KvClientsServer<T> where T: RefUnwindSafe {}
trait _1162<T>: Clone {} impl<T> _1162<T> for KvClientsServer<T> where T: Clone {}
trait _1163<T>: Debug {} impl<T> _1163<T> for KvClientsServer<T> where T: Debug {}
trait _1164<T>: Service {} impl<T> _1164<T> for KvClientsServer<T> where T: KvClients {}
fn _1166<This: KvClock>() { let _: fn(&This, &CallContext, DateRequest) -> std::result::Result<DateResponse, Status> = <This as KvClock>::date; }
fn _1167<This: KvClock>() { let _: fn(&This, &str) -> Dispatch = <This as KvClock>::dispatch; }
fn _1168<This: KvClock>() { let _: fn(&This, &str) -> bool = <This as KvClock>::is_interruptible; }
fn _1169() { struct This; impl KvClock for This {
    fn date(self: &This, _: &CallContext, _: DateRequest) -> std::result::Result<DateResponse, Status> { any() }
} }
fn _1170() { trait Supertraits: Send + Sync + 'static {} impl<T: KvClock> Supertraits for T {} }
fn _1171(_: &dyn KvClock) {  }
fn _1173<'this>() { let _: fn(&'this KvClockClient) -> &'this Channel = <KvClockClient>::channel; }
fn _1174<C>() where C: Caller { let _: fn(C) -> KvClockClient<C> = <KvClockClient<C>>::new; }
fn _1175<'this, C>() where C: Caller { let _: fn(&'this KvClockClient<C>) -> &'this C = <KvClockClient<C>>::caller; }
fn _1176<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvClockClient<C>, &DateRequest, Impl1) -> std::result::Result<DateResponse, CallError> = <KvClockClient<C>>::date; }
fn _1177<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvClockClient<C>, &DateRequest, Impl1) -> PendingMessage<DateResponse> = <KvClockClient<C>>::date_async; }
trait _1178<C>: Send {} impl<C> _1178<C> for KvClockClient<C> where C: Send {}
trait _1179<C>: Sync {} impl<C> _1179<C> for KvClockClient<C> where C: Sync {}
trait _1180<C>: Unpin {} impl<C> _1180<C> for KvClockClient<C> where C: Unpin {}
trait _1181<C>: UnwindSafe {} impl<C> _1181<C> for KvClockClient<C> where C: UnwindSafe {}
trait _1182<C>: RefUnwindSafe {} impl<C> _1182<C> for KvClockClient<C> where C: RefUnwindSafe {}
trait _1183<C>: Clone {} impl<C> _1183<C> for KvClockClient<C> where C: Clone {}
trait _1184<C>: Debug {} impl<C> _1184<C> for KvClockClient<C> where C: Debug {}
fn _1186<T>() where T: KvClock { let _: fn(T) -> KvClockServer<T> = <KvClockServer<T>>::new; }
trait _1187<T>: Send {} impl<T> _1187<T> for KvClockServer<T> where T: Send {}
trait _1188<T>: Sync {} impl<T> _1188<T> for KvClockServer<T> where T: Sync {}
trait _1189<T>: Unpin {} impl<T> _1189<T> for KvClockServer<T> where T: Unpin {}
trait _1190<T>: UnwindSafe {} impl<T> _1190<T> for KvClockServer<T> where T: UnwindSafe {}
trait _1191<T>: RefUnwindSafe {} impl<T> _1191<T> for KvClockServer<T> where T: RefUnwindSafe {}
trait _1192<T>: Clone {} impl<T> _1192<T> for KvClockServer<T> where T: Clone {}
trait _1193<T>: Debug {} impl<T> _1193<T> for KvClockServer<T> where T: Debug {}
trait _1194<T>: Service {} impl<T> _1194<T> for KvClockServer<T> where T: KvClock {}
fn _1196<This: KvHealth>() { let _: fn(&This, &CallContext, HealthRequest) -> std::result::Result<HealthReport, Status> = <This as KvHealth>::report; }
fn _1197<This: KvHealth>() { let _: fn(&This, &str) -> Dispatch = <This as KvHealth>::dispatch; }
fn _1198<This: KvHealth>() { let _: fn(&This, &str) -> bool = <This as KvHealth>::is_interruptible; }
fn _1199() { struct This; impl KvHealth for This {
    fn report(self: &This, _: &CallContext, _: HealthRequest) -> std::result::Result<HealthReport, Status> { any() }
} }
fn _1200() { trait Supertraits: Send + Sync + 'static {} impl<T: KvHealth> Supertraits for T {} }
fn _1201(_: &dyn KvHealth) {  }
fn _1203<'this>() { let _: fn(&'this KvHealthClient) -> &'this Channel = <KvHealthClient>::channel; }
fn _1204<C>() where C: Caller { let _: fn(C) -> KvHealthClient<C> = <KvHealthClient<C>>::new; }
fn _1205<'this, C>() where C: Caller { let _: fn(&'this KvHealthClient<C>) -> &'this C = <KvHealthClient<C>>::caller; }
fn _1206<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvHealthClient<C>, &HealthRequest, Impl1) -> std::result::Result<HealthReport, CallError> = <KvHealthClient<C>>::report; }
fn _1207<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvHealthClient<C>, &HealthRequest, Impl1) -> PendingMessage<HealthReport> = <KvHealthClient<C>>::report_async; }
trait _1208<C>: Send {} impl<C> _1208<C> for KvHealthClient<C> where C: Send {}
trait _1209<C>: Sync {} impl<C> _1209<C> for KvHealthClient<C> where C: Sync {}
trait _1210<C>: Unpin {} impl<C> _1210<C> for KvHealthClient<C> where C: Unpin {}
trait _1211<C>: UnwindSafe {} impl<C> _1211<C> for KvHealthClient<C> where C: UnwindSafe {}
trait _1212<C>: RefUnwindSafe {} impl<C> _1212<C> for KvHealthClient<C> where C: RefUnwindSafe {}
trait _1213<C>: Clone {} impl<C> _1213<C> for KvHealthClient<C> where C: Clone {}
trait _1214<C>: Debug {} impl<C> _1214<C> for KvHealthClient<C> where C: Debug {}
fn _1216<T>() where T: KvHealth { let _: fn(T) -> KvHealthServer<T> = <KvHealthServer<T>>::new; }
trait _1217<T>: Send {} impl<T> _1217<T> for KvHealthServer<T> where T: Send {}
trait _1218<T>: Sync {} impl<T> _1218<T> for KvHealthServer<T> where T: Sync {}
trait _1219<T>: Unpin {} impl<T> _1219<T> for KvHealthServer<T> where T: Unpin {}
trait _1220<T>: UnwindSafe {} impl<T> _1220<T> for KvHealthServer<T> where T: UnwindSafe {}
trait _1221<T>: RefUnwindSafe {} impl<T> _1221<T> for KvHealthServer<T> where T: RefUnwindSafe {}
trait _1222<T>: Clone {} impl<T> _1222<T> for KvHealthServer<T> where T: Clone {}
trait _1223<T>: Debug {} impl<T> _1223<T> for KvHealthServer<T> where T: Debug {}
trait _1224<T>: Service {} impl<T> _1224<T> for KvHealthServer<T> where T: KvHealth {}
fn _1226<This: KvHistory>() { let _: fn(&This, &CallContext, HistoryRequest) -> std::result::Result<HistoryResponse, Status> = <This as KvHistory>::fetch; }
fn _1227<This: KvHistory>() { let _: fn(&This, &str) -> Dispatch = <This as KvHistory>::dispatch; }
fn _1228<This: KvHistory>() { let _: fn(&This, &str) -> bool = <This as KvHistory>::is_interruptible; }
fn _1229() { struct This; impl KvHistory for This {
    fn fetch(self: &This, _: &CallContext, _: HistoryRequest) -> std::result::Result<HistoryResponse, Status> { any() }
} }
fn _1230() { trait Supertraits: Send + Sync + 'static {} impl<T: KvHistory> Supertraits for T {} }
fn _1231(_: &dyn KvHistory) {  }
fn _1233<'this>() { let _: fn(&'this KvHistoryClient) -> &'this Channel = <KvHistoryClient>::channel; }
fn _1234<C>() where C: Caller { let _: fn(C) -> KvHistoryClient<C> = <KvHistoryClient<C>>::new; }
fn _1235<'this, C>() where C: Caller { let _: fn(&'this KvHistoryClient<C>) -> &'this C = <KvHistoryClient<C>>::caller; }
fn _1236<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvHistoryClient<C>, &HistoryRequest, Impl1) -> std::result::Result<HistoryResponse, CallError> = <KvHistoryClient<C>>::fetch; }
fn _1237<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvHistoryClient<C>, &HistoryRequest, Impl1) -> PendingMessage<HistoryResponse> = <KvHistoryClient<C>>::fetch_async; }
trait _1238<C>: Send {} impl<C> _1238<C> for KvHistoryClient<C> where C: Send {}
trait _1239<C>: Sync {} impl<C> _1239<C> for KvHistoryClient<C> where C: Sync {}
trait _1240<C>: Unpin {} impl<C> _1240<C> for KvHistoryClient<C> where C: Unpin {}
trait _1241<C>: UnwindSafe {} impl<C> _1241<C> for KvHistoryClient<C> where C: UnwindSafe {}
trait _1242<C>: RefUnwindSafe {} impl<C> _1242<C> for KvHistoryClient<C> where C: RefUnwindSafe {}
trait _1243<C>: Clone {} impl<C> _1243<C> for KvHistoryClient<C> where C: Clone {}
trait _1244<C>: Debug {} impl<C> _1244<C> for KvHistoryClient<C> where C: Debug {}
fn _1246<T>() where T: KvHistory { let _: fn(T) -> KvHistoryServer<T> = <KvHistoryServer<T>>::new; }
trait _1247<T>: Send {} impl<T> _1247<T> for KvHistoryServer<T> where T: Send {}
trait _1248<T>: Sync {} impl<T> _1248<T> for KvHistoryServer<T> where T: Sync {}
trait _1249<T>: Unpin {} impl<T> _1249<T> for KvHistoryServer<T> where T: Unpin {}
trait _1250<T>: UnwindSafe {} impl<T> _1250<T> for KvHistoryServer<T> where T: UnwindSafe {}
trait _1251<T>: RefUnwindSafe {} impl<T> _1251<T> for KvHistoryServer<T> where T: RefUnwindSafe {}
trait _1252<T>: Clone {} impl<T> _1252<T> for KvHistoryServer<T> where T: Clone {}
trait _1253<T>: Debug {} impl<T> _1253<T> for KvHistoryServer<T> where T: Debug {}
trait _1254<T>: Service {} impl<T> _1254<T> for KvHistoryServer<T> where T: KvHistory {}
fn _1256<This: KvLineage>() { let _: fn(&This, &CallContext, AncestorsRequest) -> std::result::Result<AncestorsResponse, Status> = <This as KvLineage>::ancestors; }
fn _1257<This: KvLineage>() { let _: fn(&This, &str) -> Dispatch = <This as KvLineage>::dispatch; }
fn _1258<This: KvLineage>() { let _: fn(&This, &str) -> bool = <This as KvLineage>::is_interruptible; }
fn _1259() { struct This; impl KvLineage for This {
    fn ancestors(self: &This, _: &CallContext, _: AncestorsRequest) -> std::result::Result<AncestorsResponse, Status> { any() }
} }
fn _1260() { trait Supertraits: Send + Sync + 'static {} impl<T: KvLineage> Supertraits for T {} }
fn _1261(_: &dyn KvLineage) {  }
fn _1263<'this>() { let _: fn(&'this KvLineageClient) -> &'this Channel = <KvLineageClient>::channel; }
fn _1264<C>() where C: Caller { let _: fn(C) -> KvLineageClient<C> = <KvLineageClient<C>>::new; }
fn _1265<'this, C>() where C: Caller { let _: fn(&'this KvLineageClient<C>) -> &'this C = <KvLineageClient<C>>::caller; }
fn _1266<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvLineageClient<C>, &AncestorsRequest, Impl1) -> std::result::Result<AncestorsResponse, CallError> = <KvLineageClient<C>>::ancestors; }
fn _1267<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvLineageClient<C>, &AncestorsRequest, Impl1) -> PendingMessage<AncestorsResponse> = <KvLineageClient<C>>::ancestors_async; }
trait _1268<C>: Send {} impl<C> _1268<C> for KvLineageClient<C> where C: Send {}
trait _1269<C>: Sync {} impl<C> _1269<C> for KvLineageClient<C> where C: Sync {}
trait _1270<C>: Unpin {} impl<C> _1270<C> for KvLineageClient<C> where C: Unpin {}
trait _1271<C>: UnwindSafe {} impl<C> _1271<C> for KvLineageClient<C> where C: UnwindSafe {}
trait _1272<C>: RefUnwindSafe {} impl<C> _1272<C> for KvLineageClient<C> where C: RefUnwindSafe {}
trait _1273<C>: Clone {} impl<C> _1273<C> for KvLineageClient<C> where C: Clone {}
trait _1274<C>: Debug {} impl<C> _1274<C> for KvLineageClient<C> where C: Debug {}
fn _1276<T>() where T: KvLineage { let _: fn(T) -> KvLineageServer<T> = <KvLineageServer<T>>::new; }
trait _1277<T>: Send {} impl<T> _1277<T> for KvLineageServer<T> where T: Send {}
trait _1278<T>: Sync {} impl<T> _1278<T> for KvLineageServer<T> where T: Sync {}
trait _1279<T>: Unpin {} impl<T> _1279<T> for KvLineageServer<T> where T: Unpin {}
trait _1280<T>: UnwindSafe {} impl<T> _1280<T> for KvLineageServer<T> where T: UnwindSafe {}
trait _1281<T>: RefUnwindSafe {} impl<T> _1281<T> for KvLineageServer<T> where T: RefUnwindSafe {}
trait _1282<T>: Clone {} impl<T> _1282<T> for KvLineageServer<T> where T: Clone {}
trait _1283<T>: Debug {} impl<T> _1283<T> for KvLineageServer<T> where T: Debug {}
trait _1284<T>: Service {} impl<T> _1284<T> for KvLineageServer<T> where T: KvLineage {}
fn _1286<This: KvLogin>() { let _: fn(&This, &CallContext, Nonce) -> std::result::Result<Nonce, Status> = <This as KvLogin>::challenge; }
fn _1287<This: KvLogin>() { let _: fn(&This, &CallContext, ProveRequest) -> std::result::Result<ProveResponse, Status> = <This as KvLogin>::prove; }
fn _1288<This: KvLogin>() { let _: fn(&This, &CallContext, LogInRequest) -> std::result::Result<LogInResponse, Status> = <This as KvLogin>::log_in; }
fn _1289<This: KvLogin>() { let _: fn(&This, &str) -> Dispatch = <This as KvLogin>::dispatch; }
fn _1290<This: KvLogin>() { let _: fn(&This, &str) -> bool = <This as KvLogin>::is_interruptible; }
fn _1291() { struct This; impl KvLogin for This {
    fn challenge(self: &This, _: &CallContext, _: Nonce) -> std::result::Result<Nonce, Status> { any() }
    fn prove(self: &This, _: &CallContext, _: ProveRequest) -> std::result::Result<ProveResponse, Status> { any() }
    fn log_in(self: &This, _: &CallContext, _: LogInRequest) -> std::result::Result<LogInResponse, Status> { any() }
} }
fn _1292() { trait Supertraits: Send + Sync + 'static {} impl<T: KvLogin> Supertraits for T {} }
fn _1293(_: &dyn KvLogin) {  }
fn _1295<'this>() { let _: fn(&'this KvLoginClient) -> &'this Channel = <KvLoginClient>::channel; }
fn _1296<C>() where C: Caller { let _: fn(C) -> KvLoginClient<C> = <KvLoginClient<C>>::new; }
fn _1297<'this, C>() where C: Caller { let _: fn(&'this KvLoginClient<C>) -> &'this C = <KvLoginClient<C>>::caller; }
fn _1298<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvLoginClient<C>, &Nonce, Impl1) -> std::result::Result<Nonce, CallError> = <KvLoginClient<C>>::challenge; }
fn _1299<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvLoginClient<C>, &Nonce, Impl1) -> PendingMessage<Nonce> = <KvLoginClient<C>>::challenge_async; }
fn _1300<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvLoginClient<C>, &ProveRequest, Impl1) -> std::result::Result<ProveResponse, CallError> = <KvLoginClient<C>>::prove; }
fn _1301<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvLoginClient<C>, &ProveRequest, Impl1) -> PendingMessage<ProveResponse> = <KvLoginClient<C>>::prove_async; }
fn _1302<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvLoginClient<C>, &LogInRequest, Impl1) -> std::result::Result<LogInResponse, CallError> = <KvLoginClient<C>>::log_in; }
fn _1303<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvLoginClient<C>, &LogInRequest, Impl1) -> PendingMessage<LogInResponse> = <KvLoginClient<C>>::log_in_async; }
trait _1304<C>: Send {} impl<C> _1304<C> for KvLoginClient<C> where C: Send {}
trait _1305<C>: Sync {} impl<C> _1305<C> for KvLoginClient<C> where C: Sync {}
trait _1306<C>: Unpin {} impl<C> _1306<C> for KvLoginClient<C> where C: Unpin {}
trait _1307<C>: UnwindSafe {} impl<C> _1307<C> for KvLoginClient<C> where C: UnwindSafe {}
trait _1308<C>: RefUnwindSafe {} impl<C> _1308<C> for KvLoginClient<C> where C: RefUnwindSafe {}
trait _1309<C>: Clone {} impl<C> _1309<C> for KvLoginClient<C> where C: Clone {}
trait _1310<C>: Debug {} impl<C> _1310<C> for KvLoginClient<C> where C: Debug {}
fn _1312<T>() where T: KvLogin { let _: fn(T) -> KvLoginServer<T> = <KvLoginServer<T>>::new; }
trait _1313<T>: Send {} impl<T> _1313<T> for KvLoginServer<T> where T: Send {}
trait _1314<T>: Sync {} impl<T> _1314<T> for KvLoginServer<T> where T: Sync {}
trait _1315<T>: Unpin {} impl<T> _1315<T> for KvLoginServer<T> where T: Unpin {}
trait _1316<T>: UnwindSafe {} impl<T> _1316<T> for KvLoginServer<T> where T: UnwindSafe {}
trait _1317<T>: RefUnwindSafe {} impl<T> _1317<T> for KvLoginServer<T> where T: RefUnwindSafe {}
trait _1318<T>: Clone {} impl<T> _1318<T> for KvLoginServer<T> where T: Clone {}
trait _1319<T>: Debug {} impl<T> _1319<T> for KvLoginServer<T> where T: Debug {}
trait _1320<T>: Service {} impl<T> _1320<T> for KvLoginServer<T> where T: KvLogin {}
fn _1322<This: KvMeeting>() { let _: fn(&This, &CallContext, MeetRequest) -> std::result::Result<Acquaintance, Status> = <This as KvMeeting>::meet; }
fn _1323<This: KvMeeting>() { let _: fn(&This, &str) -> Dispatch = <This as KvMeeting>::dispatch; }
fn _1324<This: KvMeeting>() { let _: fn(&This, &str) -> bool = <This as KvMeeting>::is_interruptible; }
fn _1325() { struct This; impl KvMeeting for This {
    fn meet(self: &This, _: &CallContext, _: MeetRequest) -> std::result::Result<Acquaintance, Status> { any() }
} }
fn _1326() { trait Supertraits: Send + Sync + 'static {} impl<T: KvMeeting> Supertraits for T {} }
fn _1327(_: &dyn KvMeeting) {  }
fn _1329<'this>() { let _: fn(&'this KvMeetingClient) -> &'this Channel = <KvMeetingClient>::channel; }
fn _1330<C>() where C: Caller { let _: fn(C) -> KvMeetingClient<C> = <KvMeetingClient<C>>::new; }
fn _1331<'this, C>() where C: Caller { let _: fn(&'this KvMeetingClient<C>) -> &'this C = <KvMeetingClient<C>>::caller; }
fn _1332<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvMeetingClient<C>, &MeetRequest, Impl1) -> std::result::Result<Acquaintance, CallError> = <KvMeetingClient<C>>::meet; }
fn _1333<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvMeetingClient<C>, &MeetRequest, Impl1) -> PendingMessage<Acquaintance> = <KvMeetingClient<C>>::meet_async; }
trait _1334<C>: Send {} impl<C> _1334<C> for KvMeetingClient<C> where C: Send {}
trait _1335<C>: Sync {} impl<C> _1335<C> for KvMeetingClient<C> where C: Sync {}
trait _1336<C>: Unpin {} impl<C> _1336<C> for KvMeetingClient<C> where C: Unpin {}
trait _1337<C>: UnwindSafe {} impl<C> _1337<C> for KvMeetingClient<C> where C: UnwindSafe {}
trait _1338<C>: RefUnwindSafe {} impl<C> _1338<C> for KvMeetingClient<C> where C: RefUnwindSafe {}
trait _1339<C>: Clone {} impl<C> _1339<C> for KvMeetingClient<C> where C: Clone {}
trait _1340<C>: Debug {} impl<C> _1340<C> for KvMeetingClient<C> where C: Debug {}
fn _1342<T>() where T: KvMeeting { let _: fn(T) -> KvMeetingServer<T> = <KvMeetingServer<T>>::new; }
trait _1343<T>: Send {} impl<T> _1343<T> for KvMeetingServer<T> where T: Send {}
trait _1344<T>: Sync {} impl<T> _1344<T> for KvMeetingServer<T> where T: Sync {}
trait _1345<T>: Unpin {} impl<T> _1345<T> for KvMeetingServer<T> where T: Unpin {}
trait _1346<T>: UnwindSafe {} impl<T> _1346<T> for KvMeetingServer<T> where T: UnwindSafe {}
trait _1347<T>: RefUnwindSafe {} impl<T> _1347<T> for KvMeetingServer<T> where T: RefUnwindSafe {}
trait _1348<T>: Clone {} impl<T> _1348<T> for KvMeetingServer<T> where T: Clone {}
trait _1349<T>: Debug {} impl<T> _1349<T> for KvMeetingServer<T> where T: Debug {}
trait _1350<T>: Service {} impl<T> _1350<T> for KvMeetingServer<T> where T: KvMeeting {}
fn _1352<This: KvMembers>() { let _: fn(&This, &CallContext, ListMembersRequest) -> std::result::Result<MemberList, Status> = <This as KvMembers>::list; }
fn _1353<This: KvMembers>() { let _: fn(&This, &CallContext, ChangeMemberRequest) -> std::result::Result<MemberList, Status> = <This as KvMembers>::change; }
fn _1354<This: KvMembers>() { let _: fn(&This, &CallContext, TransferRequest) -> std::result::Result<TransferResponse, Status> = <This as KvMembers>::transfer; }
fn _1355<This: KvMembers>() { let _: fn(&This, &str) -> Dispatch = <This as KvMembers>::dispatch; }
fn _1356<This: KvMembers>() { let _: fn(&This, &str) -> bool = <This as KvMembers>::is_interruptible; }
fn _1357() { struct This; impl KvMembers for This {
    fn list(self: &This, _: &CallContext, _: ListMembersRequest) -> std::result::Result<MemberList, Status> { any() }
    fn change(self: &This, _: &CallContext, _: ChangeMemberRequest) -> std::result::Result<MemberList, Status> { any() }
    fn transfer(self: &This, _: &CallContext, _: TransferRequest) -> std::result::Result<TransferResponse, Status> { any() }
} }
fn _1358() { trait Supertraits: Send + Sync + 'static {} impl<T: KvMembers> Supertraits for T {} }
fn _1359(_: &dyn KvMembers) {  }
fn _1361<'this>() { let _: fn(&'this KvMembersClient) -> &'this Channel = <KvMembersClient>::channel; }
fn _1362<C>() where C: Caller { let _: fn(C) -> KvMembersClient<C> = <KvMembersClient<C>>::new; }
fn _1363<'this, C>() where C: Caller { let _: fn(&'this KvMembersClient<C>) -> &'this C = <KvMembersClient<C>>::caller; }
fn _1364<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ListMembersRequest, Impl1) -> std::result::Result<MemberList, CallError> = <KvMembersClient<C>>::list; }
fn _1365<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ListMembersRequest, Impl1) -> PendingMessage<MemberList> = <KvMembersClient<C>>::list_async; }
fn _1366<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ChangeMemberRequest, Impl1) -> std::result::Result<MemberList, CallError> = <KvMembersClient<C>>::change; }
fn _1367<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &ChangeMemberRequest, Impl1) -> PendingMessage<MemberList> = <KvMembersClient<C>>::change_async; }
fn _1368<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &TransferRequest, Impl1) -> std::result::Result<TransferResponse, CallError> = <KvMembersClient<C>>::transfer; }
fn _1369<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvMembersClient<C>, &TransferRequest, Impl1) -> PendingMessage<TransferResponse> = <KvMembersClient<C>>::transfer_async; }
trait _1370<C>: Send {} impl<C> _1370<C> for KvMembersClient<C> where C: Send {}
trait _1371<C>: Sync {} impl<C> _1371<C> for KvMembersClient<C> where C: Sync {}
trait _1372<C>: Unpin {} impl<C> _1372<C> for KvMembersClient<C> where C: Unpin {}
trait _1373<C>: UnwindSafe {} impl<C> _1373<C> for KvMembersClient<C> where C: UnwindSafe {}
trait _1374<C>: RefUnwindSafe {} impl<C> _1374<C> for KvMembersClient<C> where C: RefUnwindSafe {}
trait _1375<C>: Clone {} impl<C> _1375<C> for KvMembersClient<C> where C: Clone {}
trait _1376<C>: Debug {} impl<C> _1376<C> for KvMembersClient<C> where C: Debug {}
fn _1378<T>() where T: KvMembers { let _: fn(T) -> KvMembersServer<T> = <KvMembersServer<T>>::new; }
trait _1379<T>: Send {} impl<T> _1379<T> for KvMembersServer<T> where T: Send {}
trait _1380<T>: Sync {} impl<T> _1380<T> for KvMembersServer<T> where T: Sync {}
trait _1381<T>: Unpin {} impl<T> _1381<T> for KvMembersServer<T> where T: Unpin {}
trait _1382<T>: UnwindSafe {} impl<T> _1382<T> for KvMembersServer<T> where T: UnwindSafe {}
trait _1383<T>: RefUnwindSafe {} impl<T> _1383<T> for KvMembersServer<T> where T: RefUnwindSafe {}
trait _1384<T>: Clone {} impl<T> _1384<T> for KvMembersServer<T> where T: Clone {}
trait _1385<T>: Debug {} impl<T> _1385<T> for KvMembersServer<T> where T: Debug {}
trait _1386<T>: Service {} impl<T> _1386<T> for KvMembersServer<T> where T: KvMembers {}
fn _1388<This: KvOwners>() { let _: fn(&This, &CallContext, ShardsRequest) -> std::result::Result<ShardsResponse, Status> = <This as KvOwners>::inquire; }
fn _1389<This: KvOwners>() { let _: fn(&This, &str) -> Dispatch = <This as KvOwners>::dispatch; }
fn _1390<This: KvOwners>() { let _: fn(&This, &str) -> bool = <This as KvOwners>::is_interruptible; }
fn _1391() { struct This; impl KvOwners for This {
    fn inquire(self: &This, _: &CallContext, _: ShardsRequest) -> std::result::Result<ShardsResponse, Status> { any() }
} }
fn _1392() { trait Supertraits: Send + Sync + 'static {} impl<T: KvOwners> Supertraits for T {} }
fn _1393(_: &dyn KvOwners) {  }
fn _1395<'this>() { let _: fn(&'this KvOwnersClient) -> &'this Channel = <KvOwnersClient>::channel; }
fn _1396<C>() where C: Caller { let _: fn(C) -> KvOwnersClient<C> = <KvOwnersClient<C>>::new; }
fn _1397<'this, C>() where C: Caller { let _: fn(&'this KvOwnersClient<C>) -> &'this C = <KvOwnersClient<C>>::caller; }
fn _1398<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvOwnersClient<C>, &ShardsRequest, Impl1) -> std::result::Result<ShardsResponse, CallError> = <KvOwnersClient<C>>::inquire; }
fn _1399<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvOwnersClient<C>, &ShardsRequest, Impl1) -> PendingMessage<ShardsResponse> = <KvOwnersClient<C>>::inquire_async; }
trait _1400<C>: Send {} impl<C> _1400<C> for KvOwnersClient<C> where C: Send {}
trait _1401<C>: Sync {} impl<C> _1401<C> for KvOwnersClient<C> where C: Sync {}
trait _1402<C>: Unpin {} impl<C> _1402<C> for KvOwnersClient<C> where C: Unpin {}
trait _1403<C>: UnwindSafe {} impl<C> _1403<C> for KvOwnersClient<C> where C: UnwindSafe {}
trait _1404<C>: RefUnwindSafe {} impl<C> _1404<C> for KvOwnersClient<C> where C: RefUnwindSafe {}
trait _1405<C>: Clone {} impl<C> _1405<C> for KvOwnersClient<C> where C: Clone {}
trait _1406<C>: Debug {} impl<C> _1406<C> for KvOwnersClient<C> where C: Debug {}
fn _1408<T>() where T: KvOwners { let _: fn(T) -> KvOwnersServer<T> = <KvOwnersServer<T>>::new; }
trait _1409<T>: Send {} impl<T> _1409<T> for KvOwnersServer<T> where T: Send {}
trait _1410<T>: Sync {} impl<T> _1410<T> for KvOwnersServer<T> where T: Sync {}
trait _1411<T>: Unpin {} impl<T> _1411<T> for KvOwnersServer<T> where T: Unpin {}
trait _1412<T>: UnwindSafe {} impl<T> _1412<T> for KvOwnersServer<T> where T: UnwindSafe {}
trait _1413<T>: RefUnwindSafe {} impl<T> _1413<T> for KvOwnersServer<T> where T: RefUnwindSafe {}
trait _1414<T>: Clone {} impl<T> _1414<T> for KvOwnersServer<T> where T: Clone {}
trait _1415<T>: Debug {} impl<T> _1415<T> for KvOwnersServer<T> where T: Debug {}
trait _1416<T>: Service {} impl<T> _1416<T> for KvOwnersServer<T> where T: KvOwners {}
fn _1418<This: KvPeer>() { let _: fn(&This, &CallContext, IntroduceRequest) -> std::result::Result<IntroduceResponse, Status> = <This as KvPeer>::introduce; }
fn _1419<This: KvPeer>() { let _: fn(&This, &CallContext, EndTermRequest) -> std::result::Result<EndTermResponse, Status> = <This as KvPeer>::end_term; }
fn _1420<This: KvPeer>() { let _: fn(&This, &CallContext, ReplaceRequest) -> std::result::Result<ReplaceResponse, Status> = <This as KvPeer>::replace; }
fn _1421<This: KvPeer>() { let _: fn(&This, &str) -> Dispatch = <This as KvPeer>::dispatch; }
fn _1422<This: KvPeer>() { let _: fn(&This, &str) -> bool = <This as KvPeer>::is_interruptible; }
fn _1423() { struct This; impl KvPeer for This {
    fn introduce(self: &This, _: &CallContext, _: IntroduceRequest) -> std::result::Result<IntroduceResponse, Status> { any() }
    fn end_term(self: &This, _: &CallContext, _: EndTermRequest) -> std::result::Result<EndTermResponse, Status> { any() }
    fn replace(self: &This, _: &CallContext, _: ReplaceRequest) -> std::result::Result<ReplaceResponse, Status> { any() }
} }
fn _1424() { trait Supertraits: Send + Sync + 'static {} impl<T: KvPeer> Supertraits for T {} }
fn _1425(_: &dyn KvPeer) {  }
fn _1427<'this>() { let _: fn(&'this KvPeerClient) -> &'this Channel = <KvPeerClient>::channel; }
fn _1428<C>() where C: Caller { let _: fn(C) -> KvPeerClient<C> = <KvPeerClient<C>>::new; }
fn _1429<'this, C>() where C: Caller { let _: fn(&'this KvPeerClient<C>) -> &'this C = <KvPeerClient<C>>::caller; }
fn _1430<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &IntroduceRequest, Impl1) -> std::result::Result<IntroduceResponse, CallError> = <KvPeerClient<C>>::introduce; }
fn _1431<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &IntroduceRequest, Impl1) -> PendingMessage<IntroduceResponse> = <KvPeerClient<C>>::introduce_async; }
fn _1432<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &EndTermRequest, Impl1) -> std::result::Result<EndTermResponse, CallError> = <KvPeerClient<C>>::end_term; }
fn _1433<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &EndTermRequest, Impl1) -> PendingMessage<EndTermResponse> = <KvPeerClient<C>>::end_term_async; }
fn _1434<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &ReplaceRequest, Impl1) -> std::result::Result<ReplaceResponse, CallError> = <KvPeerClient<C>>::replace; }
fn _1435<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvPeerClient<C>, &ReplaceRequest, Impl1) -> PendingMessage<ReplaceResponse> = <KvPeerClient<C>>::replace_async; }
trait _1436<C>: Send {} impl<C> _1436<C> for KvPeerClient<C> where C: Send {}
trait _1437<C>: Sync {} impl<C> _1437<C> for KvPeerClient<C> where C: Sync {}
trait _1438<C>: Unpin {} impl<C> _1438<C> for KvPeerClient<C> where C: Unpin {}
trait _1439<C>: UnwindSafe {} impl<C> _1439<C> for KvPeerClient<C> where C: UnwindSafe {}
trait _1440<C>: RefUnwindSafe {} impl<C> _1440<C> for KvPeerClient<C> where C: RefUnwindSafe {}
trait _1441<C>: Clone {} impl<C> _1441<C> for KvPeerClient<C> where C: Clone {}
trait _1442<C>: Debug {} impl<C> _1442<C> for KvPeerClient<C> where C: Debug {}
fn _1444<T>() where T: KvPeer { let _: fn(T) -> KvPeerServer<T> = <KvPeerServer<T>>::new; }
trait _1445<T>: Send {} impl<T> _1445<T> for KvPeerServer<T> where T: Send {}
trait _1446<T>: Sync {} impl<T> _1446<T> for KvPeerServer<T> where T: Sync {}
trait _1447<T>: Unpin {} impl<T> _1447<T> for KvPeerServer<T> where T: Unpin {}
trait _1448<T>: UnwindSafe {} impl<T> _1448<T> for KvPeerServer<T> where T: UnwindSafe {}
trait _1449<T>: RefUnwindSafe {} impl<T> _1449<T> for KvPeerServer<T> where T: RefUnwindSafe {}
trait _1450<T>: Clone {} impl<T> _1450<T> for KvPeerServer<T> where T: Clone {}
trait _1451<T>: Debug {} impl<T> _1451<T> for KvPeerServer<T> where T: Debug {}
trait _1452<T>: Service {} impl<T> _1452<T> for KvPeerServer<T> where T: KvPeer {}
fn _1454<This: KvProgram>() { let _: fn(&This, &CallContext, ExecuteRequest, TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> = <This as KvProgram>::run; }
fn _1455<This: KvProgram>() { let _: fn(&This, &str) -> Dispatch = <This as KvProgram>::dispatch; }
fn _1456<This: KvProgram>() { let _: fn(&This, &str) -> bool = <This as KvProgram>::is_interruptible; }
fn _1457() { struct This; impl KvProgram for This {
    fn run(self: &This, _: &CallContext, _: ExecuteRequest, _: TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> { any() }
} }
fn _1458() { trait Supertraits: Send + Sync + 'static {} impl<T: KvProgram> Supertraits for T {} }
fn _1459(_: &dyn KvProgram) {  }
fn _1461<'this>() { let _: fn(&'this KvProgramClient) -> &'this Channel = <KvProgramClient>::channel; }
fn _1462<C>() where C: Caller { let _: fn(C) -> KvProgramClient<C> = <KvProgramClient<C>>::new; }
fn _1463<'this, C>() where C: Caller { let _: fn(&'this KvProgramClient<C>) -> &'this C = <KvProgramClient<C>>::caller; }
fn _1464<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvProgramClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<TypedReceiver<ExecuteResponse>, CallError> = <KvProgramClient<C>>::run; }
trait _1465<C>: Send {} impl<C> _1465<C> for KvProgramClient<C> where C: Send {}
trait _1466<C>: Sync {} impl<C> _1466<C> for KvProgramClient<C> where C: Sync {}
trait _1467<C>: Unpin {} impl<C> _1467<C> for KvProgramClient<C> where C: Unpin {}
trait _1468<C>: UnwindSafe {} impl<C> _1468<C> for KvProgramClient<C> where C: UnwindSafe {}
trait _1469<C>: RefUnwindSafe {} impl<C> _1469<C> for KvProgramClient<C> where C: RefUnwindSafe {}
trait _1470<C>: Clone {} impl<C> _1470<C> for KvProgramClient<C> where C: Clone {}
trait _1471<C>: Debug {} impl<C> _1471<C> for KvProgramClient<C> where C: Debug {}
fn _1473<T>() where T: KvProgram { let _: fn(T) -> KvProgramServer<T> = <KvProgramServer<T>>::new; }
trait _1474<T>: Send {} impl<T> _1474<T> for KvProgramServer<T> where T: Send {}
trait _1475<T>: Sync {} impl<T> _1475<T> for KvProgramServer<T> where T: Sync {}
trait _1476<T>: Unpin {} impl<T> _1476<T> for KvProgramServer<T> where T: Unpin {}
trait _1477<T>: UnwindSafe {} impl<T> _1477<T> for KvProgramServer<T> where T: UnwindSafe {}
trait _1478<T>: RefUnwindSafe {} impl<T> _1478<T> for KvProgramServer<T> where T: RefUnwindSafe {}
trait _1479<T>: Clone {} impl<T> _1479<T> for KvProgramServer<T> where T: Clone {}
trait _1480<T>: Debug {} impl<T> _1480<T> for KvProgramServer<T> where T: Debug {}
trait _1481<T>: Service {} impl<T> _1481<T> for KvProgramServer<T> where T: KvProgram {}
fn _1483<This: KvRelay>() { let _: fn(&This, &CallContext, RelayRequest) -> std::result::Result<RelayResponse, Status> = <This as KvRelay>::fetch; }
fn _1484<This: KvRelay>() { let _: fn(&This, &str) -> Dispatch = <This as KvRelay>::dispatch; }
fn _1485<This: KvRelay>() { let _: fn(&This, &str) -> bool = <This as KvRelay>::is_interruptible; }
fn _1486() { struct This; impl KvRelay for This {
    fn fetch(self: &This, _: &CallContext, _: RelayRequest) -> std::result::Result<RelayResponse, Status> { any() }
} }
fn _1487() { trait Supertraits: Send + Sync + 'static {} impl<T: KvRelay> Supertraits for T {} }
fn _1488(_: &dyn KvRelay) {  }
fn _1490<'this>() { let _: fn(&'this KvRelayClient) -> &'this Channel = <KvRelayClient>::channel; }
fn _1491<C>() where C: Caller { let _: fn(C) -> KvRelayClient<C> = <KvRelayClient<C>>::new; }
fn _1492<'this, C>() where C: Caller { let _: fn(&'this KvRelayClient<C>) -> &'this C = <KvRelayClient<C>>::caller; }
fn _1493<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvRelayClient<C>, &RelayRequest, Impl1) -> std::result::Result<RelayResponse, CallError> = <KvRelayClient<C>>::fetch; }
fn _1494<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvRelayClient<C>, &RelayRequest, Impl1) -> PendingMessage<RelayResponse> = <KvRelayClient<C>>::fetch_async; }
trait _1495<C>: Send {} impl<C> _1495<C> for KvRelayClient<C> where C: Send {}
trait _1496<C>: Sync {} impl<C> _1496<C> for KvRelayClient<C> where C: Sync {}
trait _1497<C>: Unpin {} impl<C> _1497<C> for KvRelayClient<C> where C: Unpin {}
trait _1498<C>: UnwindSafe {} impl<C> _1498<C> for KvRelayClient<C> where C: UnwindSafe {}
trait _1499<C>: RefUnwindSafe {} impl<C> _1499<C> for KvRelayClient<C> where C: RefUnwindSafe {}
trait _1500<C>: Clone {} impl<C> _1500<C> for KvRelayClient<C> where C: Clone {}
trait _1501<C>: Debug {} impl<C> _1501<C> for KvRelayClient<C> where C: Debug {}
fn _1503<T>() where T: KvRelay { let _: fn(T) -> KvRelayServer<T> = <KvRelayServer<T>>::new; }
trait _1504<T>: Send {} impl<T> _1504<T> for KvRelayServer<T> where T: Send {}
trait _1505<T>: Sync {} impl<T> _1505<T> for KvRelayServer<T> where T: Sync {}
trait _1506<T>: Unpin {} impl<T> _1506<T> for KvRelayServer<T> where T: Unpin {}
trait _1507<T>: UnwindSafe {} impl<T> _1507<T> for KvRelayServer<T> where T: UnwindSafe {}
trait _1508<T>: RefUnwindSafe {} impl<T> _1508<T> for KvRelayServer<T> where T: RefUnwindSafe {}
trait _1509<T>: Clone {} impl<T> _1509<T> for KvRelayServer<T> where T: Clone {}
trait _1510<T>: Debug {} impl<T> _1510<T> for KvRelayServer<T> where T: Debug {}
trait _1511<T>: Service {} impl<T> _1511<T> for KvRelayServer<T> where T: KvRelay {}
fn _1513<This: KvScan>() { let _: fn(&This, &CallContext, PageRequest) -> std::result::Result<PageResponse, Status> = <This as KvScan>::page; }
fn _1514<This: KvScan>() { let _: fn(&This, &str) -> Dispatch = <This as KvScan>::dispatch; }
fn _1515<This: KvScan>() { let _: fn(&This, &str) -> bool = <This as KvScan>::is_interruptible; }
fn _1516() { struct This; impl KvScan for This {
    fn page(self: &This, _: &CallContext, _: PageRequest) -> std::result::Result<PageResponse, Status> { any() }
} }
fn _1517() { trait Supertraits: Send + Sync + 'static {} impl<T: KvScan> Supertraits for T {} }
fn _1518(_: &dyn KvScan) {  }
fn _1520<'this>() { let _: fn(&'this KvScanClient) -> &'this Channel = <KvScanClient>::channel; }
fn _1521<C>() where C: Caller { let _: fn(C) -> KvScanClient<C> = <KvScanClient<C>>::new; }
fn _1522<'this, C>() where C: Caller { let _: fn(&'this KvScanClient<C>) -> &'this C = <KvScanClient<C>>::caller; }
fn _1523<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvScanClient<C>, &PageRequest, Impl1) -> std::result::Result<PageResponse, CallError> = <KvScanClient<C>>::page; }
fn _1524<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvScanClient<C>, &PageRequest, Impl1) -> PendingMessage<PageResponse> = <KvScanClient<C>>::page_async; }
trait _1525<C>: Send {} impl<C> _1525<C> for KvScanClient<C> where C: Send {}
trait _1526<C>: Sync {} impl<C> _1526<C> for KvScanClient<C> where C: Sync {}
trait _1527<C>: Unpin {} impl<C> _1527<C> for KvScanClient<C> where C: Unpin {}
trait _1528<C>: UnwindSafe {} impl<C> _1528<C> for KvScanClient<C> where C: UnwindSafe {}
trait _1529<C>: RefUnwindSafe {} impl<C> _1529<C> for KvScanClient<C> where C: RefUnwindSafe {}
trait _1530<C>: Clone {} impl<C> _1530<C> for KvScanClient<C> where C: Clone {}
trait _1531<C>: Debug {} impl<C> _1531<C> for KvScanClient<C> where C: Debug {}
fn _1533<T>() where T: KvScan { let _: fn(T) -> KvScanServer<T> = <KvScanServer<T>>::new; }
trait _1534<T>: Send {} impl<T> _1534<T> for KvScanServer<T> where T: Send {}
trait _1535<T>: Sync {} impl<T> _1535<T> for KvScanServer<T> where T: Sync {}
trait _1536<T>: Unpin {} impl<T> _1536<T> for KvScanServer<T> where T: Unpin {}
trait _1537<T>: UnwindSafe {} impl<T> _1537<T> for KvScanServer<T> where T: UnwindSafe {}
trait _1538<T>: RefUnwindSafe {} impl<T> _1538<T> for KvScanServer<T> where T: RefUnwindSafe {}
trait _1539<T>: Clone {} impl<T> _1539<T> for KvScanServer<T> where T: Clone {}
trait _1540<T>: Debug {} impl<T> _1540<T> for KvScanServer<T> where T: Debug {}
trait _1541<T>: Service {} impl<T> _1541<T> for KvScanServer<T> where T: KvScan {}
fn _1543<T>() where T: Kv { let _: fn(T) -> KvServer<T> = <KvServer<T>>::new; }
trait _1544<T>: Send {} impl<T> _1544<T> for KvServer<T> where T: Send {}
trait _1545<T>: Sync {} impl<T> _1545<T> for KvServer<T> where T: Sync {}
trait _1546<T>: Unpin {} impl<T> _1546<T> for KvServer<T> where T: Unpin {}
trait _1547<T>: UnwindSafe {} impl<T> _1547<T> for KvServer<T> where T: UnwindSafe {}
trait _1548<T>: RefUnwindSafe {} impl<T> _1548<T> for KvServer<T> where T: RefUnwindSafe {}
trait _1549<T>: Clone {} impl<T> _1549<T> for KvServer<T> where T: Clone {}
trait _1550<T>: Debug {} impl<T> _1550<T> for KvServer<T> where T: Debug {}
trait _1551<T>: Service {} impl<T> _1551<T> for KvServer<T> where T: Kv {}
fn _1553<This: KvShards>() { let _: fn(&This, &CallContext, ShardsRequest) -> std::result::Result<ShardsResponse, Status> = <This as KvShards>::describe; }
fn _1554<This: KvShards>() { let _: fn(&This, &CallContext, ShardsRequest) -> std::result::Result<ShardsResponse, Status> = <This as KvShards>::list; }
fn _1555<This: KvShards>() { let _: fn(&This, &CallContext, ShardsRequest) -> std::result::Result<ShardsResponse, Status> = <This as KvShards>::known_map; }
fn _1556<This: KvShards>() { let _: fn(&This, &CallContext, ExecuteRequest) -> std::result::Result<ShardPage, Status> = <This as KvShards>::page; }
fn _1557<This: KvShards>() { let _: fn(&This, &CallContext, ShardsRequest) -> std::result::Result<ShardsResponse, Status> = <This as KvShards>::change; }
fn _1558<This: KvShards>() { let _: fn(&This, &CallContext, ShardsRequest) -> std::result::Result<ShardsResponse, Status> = <This as KvShards>::perform; }
fn _1559<This: KvShards>() { let _: fn(&This, &CallContext, ReceiptsRequest) -> std::result::Result<ReceiptsResponse, Status> = <This as KvShards>::receipts; }
fn _1560<This: KvShards>() { let _: fn(&This, &CallContext, NoticesRequest) -> std::result::Result<NoticesResponse, Status> = <This as KvShards>::notices; }
fn _1561<This: KvShards>() { let _: fn(&This, &str) -> Dispatch = <This as KvShards>::dispatch; }
fn _1562<This: KvShards>() { let _: fn(&This, &str) -> bool = <This as KvShards>::is_interruptible; }
fn _1563() { struct This; impl KvShards for This {
    fn describe(self: &This, _: &CallContext, _: ShardsRequest) -> std::result::Result<ShardsResponse, Status> { any() }
    fn list(self: &This, _: &CallContext, _: ShardsRequest) -> std::result::Result<ShardsResponse, Status> { any() }
    fn known_map(self: &This, _: &CallContext, _: ShardsRequest) -> std::result::Result<ShardsResponse, Status> { any() }
    fn page(self: &This, _: &CallContext, _: ExecuteRequest) -> std::result::Result<ShardPage, Status> { any() }
    fn change(self: &This, _: &CallContext, _: ShardsRequest) -> std::result::Result<ShardsResponse, Status> { any() }
    fn perform(self: &This, _: &CallContext, _: ShardsRequest) -> std::result::Result<ShardsResponse, Status> { any() }
    fn receipts(self: &This, _: &CallContext, _: ReceiptsRequest) -> std::result::Result<ReceiptsResponse, Status> { any() }
    fn notices(self: &This, _: &CallContext, _: NoticesRequest) -> std::result::Result<NoticesResponse, Status> { any() }
} }
fn _1564() { trait Supertraits: Send + Sync + 'static {} impl<T: KvShards> Supertraits for T {} }
fn _1565(_: &dyn KvShards) {  }
fn _1567<'this>() { let _: fn(&'this KvShardsClient) -> &'this Channel = <KvShardsClient>::channel; }
fn _1568<C>() where C: Caller { let _: fn(C) -> KvShardsClient<C> = <KvShardsClient<C>>::new; }
fn _1569<'this, C>() where C: Caller { let _: fn(&'this KvShardsClient<C>) -> &'this C = <KvShardsClient<C>>::caller; }
fn _1570<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> std::result::Result<ShardsResponse, CallError> = <KvShardsClient<C>>::describe; }
fn _1571<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> PendingMessage<ShardsResponse> = <KvShardsClient<C>>::describe_async; }
fn _1572<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> std::result::Result<ShardsResponse, CallError> = <KvShardsClient<C>>::list; }
fn _1573<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> PendingMessage<ShardsResponse> = <KvShardsClient<C>>::list_async; }
fn _1574<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> std::result::Result<ShardsResponse, CallError> = <KvShardsClient<C>>::known_map; }
fn _1575<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> PendingMessage<ShardsResponse> = <KvShardsClient<C>>::known_map_async; }
fn _1576<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<ShardPage, CallError> = <KvShardsClient<C>>::page; }
fn _1577<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ExecuteRequest, Impl1) -> PendingMessage<ShardPage> = <KvShardsClient<C>>::page_async; }
fn _1578<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> std::result::Result<ShardsResponse, CallError> = <KvShardsClient<C>>::change; }
fn _1579<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> PendingMessage<ShardsResponse> = <KvShardsClient<C>>::change_async; }
fn _1580<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> std::result::Result<ShardsResponse, CallError> = <KvShardsClient<C>>::perform; }
fn _1581<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ShardsRequest, Impl1) -> PendingMessage<ShardsResponse> = <KvShardsClient<C>>::perform_async; }
fn _1582<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ReceiptsRequest, Impl1) -> std::result::Result<ReceiptsResponse, CallError> = <KvShardsClient<C>>::receipts; }
fn _1583<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &ReceiptsRequest, Impl1) -> PendingMessage<ReceiptsResponse> = <KvShardsClient<C>>::receipts_async; }
fn _1584<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &NoticesRequest, Impl1) -> std::result::Result<NoticesResponse, CallError> = <KvShardsClient<C>>::notices; }
fn _1585<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvShardsClient<C>, &NoticesRequest, Impl1) -> PendingMessage<NoticesResponse> = <KvShardsClient<C>>::notices_async; }
trait _1586<C>: Send {} impl<C> _1586<C> for KvShardsClient<C> where C: Send {}
trait _1587<C>: Sync {} impl<C> _1587<C> for KvShardsClient<C> where C: Sync {}
trait _1588<C>: Unpin {} impl<C> _1588<C> for KvShardsClient<C> where C: Unpin {}
trait _1589<C>: UnwindSafe {} impl<C> _1589<C> for KvShardsClient<C> where C: UnwindSafe {}
trait _1590<C>: RefUnwindSafe {} impl<C> _1590<C> for KvShardsClient<C> where C: RefUnwindSafe {}
trait _1591<C>: Clone {} impl<C> _1591<C> for KvShardsClient<C> where C: Clone {}
trait _1592<C>: Debug {} impl<C> _1592<C> for KvShardsClient<C> where C: Debug {}
fn _1594<T>() where T: KvShards { let _: fn(T) -> KvShardsServer<T> = <KvShardsServer<T>>::new; }
trait _1595<T>: Send {} impl<T> _1595<T> for KvShardsServer<T> where T: Send {}
trait _1596<T>: Sync {} impl<T> _1596<T> for KvShardsServer<T> where T: Sync {}
trait _1597<T>: Unpin {} impl<T> _1597<T> for KvShardsServer<T> where T: Unpin {}
trait _1598<T>: UnwindSafe {} impl<T> _1598<T> for KvShardsServer<T> where T: UnwindSafe {}
trait _1599<T>: RefUnwindSafe {} impl<T> _1599<T> for KvShardsServer<T> where T: RefUnwindSafe {}
trait _1600<T>: Clone {} impl<T> _1600<T> for KvShardsServer<T> where T: Clone {}
trait _1601<T>: Debug {} impl<T> _1601<T> for KvShardsServer<T> where T: Debug {}
trait _1602<T>: Service {} impl<T> _1602<T> for KvShardsServer<T> where T: KvShards {}
fn _1604<This: KvState>() { let _: fn(&This, &CallContext, HashesRequest) -> std::result::Result<HashesResponse, Status> = <This as KvState>::hashes; }
fn _1605<This: KvState>() { let _: fn(&This, &str) -> Dispatch = <This as KvState>::dispatch; }
fn _1606<This: KvState>() { let _: fn(&This, &str) -> bool = <This as KvState>::is_interruptible; }
fn _1607() { struct This; impl KvState for This {
    fn hashes(self: &This, _: &CallContext, _: HashesRequest) -> std::result::Result<HashesResponse, Status> { any() }
} }
fn _1608() { trait Supertraits: Send + Sync + 'static {} impl<T: KvState> Supertraits for T {} }
fn _1609(_: &dyn KvState) {  }
fn _1611<'this>() { let _: fn(&'this KvStateClient) -> &'this Channel = <KvStateClient>::channel; }
fn _1612<C>() where C: Caller { let _: fn(C) -> KvStateClient<C> = <KvStateClient<C>>::new; }
fn _1613<'this, C>() where C: Caller { let _: fn(&'this KvStateClient<C>) -> &'this C = <KvStateClient<C>>::caller; }
fn _1614<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvStateClient<C>, &HashesRequest, Impl1) -> std::result::Result<HashesResponse, CallError> = <KvStateClient<C>>::hashes; }
fn _1615<C, Impl1>() where C: Caller, C: Clone, Impl1: Into<CallOptions> { let _: fn(&KvStateClient<C>, &HashesRequest, Impl1) -> PendingMessage<HashesResponse> = <KvStateClient<C>>::hashes_async; }
trait _1616<C>: Send {} impl<C> _1616<C> for KvStateClient<C> where C: Send {}
trait _1617<C>: Sync {} impl<C> _1617<C> for KvStateClient<C> where C: Sync {}
trait _1618<C>: Unpin {} impl<C> _1618<C> for KvStateClient<C> where C: Unpin {}
trait _1619<C>: UnwindSafe {} impl<C> _1619<C> for KvStateClient<C> where C: UnwindSafe {}
trait _1620<C>: RefUnwindSafe {} impl<C> _1620<C> for KvStateClient<C> where C: RefUnwindSafe {}
trait _1621<C>: Clone {} impl<C> _1621<C> for KvStateClient<C> where C: Clone {}
trait _1622<C>: Debug {} impl<C> _1622<C> for KvStateClient<C> where C: Debug {}
fn _1624<T>() where T: KvState { let _: fn(T) -> KvStateServer<T> = <KvStateServer<T>>::new; }
trait _1625<T>: Send {} impl<T> _1625<T> for KvStateServer<T> where T: Send {}
trait _1626<T>: Sync {} impl<T> _1626<T> for KvStateServer<T> where T: Sync {}
trait _1627<T>: Unpin {} impl<T> _1627<T> for KvStateServer<T> where T: Unpin {}
trait _1628<T>: UnwindSafe {} impl<T> _1628<T> for KvStateServer<T> where T: UnwindSafe {}
trait _1629<T>: RefUnwindSafe {} impl<T> _1629<T> for KvStateServer<T> where T: RefUnwindSafe {}
trait _1630<T>: Clone {} impl<T> _1630<T> for KvStateServer<T> where T: Clone {}
trait _1631<T>: Debug {} impl<T> _1631<T> for KvStateServer<T> where T: Debug {}
trait _1632<T>: Service {} impl<T> _1632<T> for KvStateServer<T> where T: KvState {}
fn _1634<This: KvStream>() { let _: fn(&This, &CallContext, ExecuteRequest, TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> = <This as KvStream>::execute; }
fn _1635<This: KvStream>() { let _: fn(&This, &str) -> Dispatch = <This as KvStream>::dispatch; }
fn _1636<This: KvStream>() { let _: fn(&This, &str) -> bool = <This as KvStream>::is_interruptible; }
fn _1637() { struct This; impl KvStream for This {
    fn execute(self: &This, _: &CallContext, _: ExecuteRequest, _: TypedOutgoing<ExecuteResponse>) -> std::result::Result<(), Status> { any() }
} }
fn _1638() { trait Supertraits: Send + Sync + 'static {} impl<T: KvStream> Supertraits for T {} }
fn _1639(_: &dyn KvStream) {  }
fn _1641<'this>() { let _: fn(&'this KvStreamClient) -> &'this Channel = <KvStreamClient>::channel; }
fn _1642<C>() where C: Caller { let _: fn(C) -> KvStreamClient<C> = <KvStreamClient<C>>::new; }
fn _1643<'this, C>() where C: Caller { let _: fn(&'this KvStreamClient<C>) -> &'this C = <KvStreamClient<C>>::caller; }
fn _1644<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvStreamClient<C>, &ExecuteRequest, Impl1) -> std::result::Result<TypedReceiver<ExecuteResponse>, CallError> = <KvStreamClient<C>>::execute; }
trait _1645<C>: Send {} impl<C> _1645<C> for KvStreamClient<C> where C: Send {}
trait _1646<C>: Sync {} impl<C> _1646<C> for KvStreamClient<C> where C: Sync {}
trait _1647<C>: Unpin {} impl<C> _1647<C> for KvStreamClient<C> where C: Unpin {}
trait _1648<C>: UnwindSafe {} impl<C> _1648<C> for KvStreamClient<C> where C: UnwindSafe {}
trait _1649<C>: RefUnwindSafe {} impl<C> _1649<C> for KvStreamClient<C> where C: RefUnwindSafe {}
trait _1650<C>: Clone {} impl<C> _1650<C> for KvStreamClient<C> where C: Clone {}
trait _1651<C>: Debug {} impl<C> _1651<C> for KvStreamClient<C> where C: Debug {}
fn _1653<T>() where T: KvStream { let _: fn(T) -> KvStreamServer<T> = <KvStreamServer<T>>::new; }
trait _1654<T>: Send {} impl<T> _1654<T> for KvStreamServer<T> where T: Send {}
trait _1655<T>: Sync {} impl<T> _1655<T> for KvStreamServer<T> where T: Sync {}
trait _1656<T>: Unpin {} impl<T> _1656<T> for KvStreamServer<T> where T: Unpin {}
trait _1657<T>: UnwindSafe {} impl<T> _1657<T> for KvStreamServer<T> where T: UnwindSafe {}
trait _1658<T>: RefUnwindSafe {} impl<T> _1658<T> for KvStreamServer<T> where T: RefUnwindSafe {}
trait _1659<T>: Clone {} impl<T> _1659<T> for KvStreamServer<T> where T: Clone {}
trait _1660<T>: Debug {} impl<T> _1660<T> for KvStreamServer<T> where T: Debug {}
trait _1661<T>: Service {} impl<T> _1661<T> for KvStreamServer<T> where T: KvStream {}
fn _1663<This: KvWatch>() { let _: fn(&This, &CallContext, WatchRequest, TypedOutgoing<WatchPart>) -> std::result::Result<(), Status> = <This as KvWatch>::watch; }
fn _1664<This: KvWatch>() { let _: fn(&This, &str) -> Dispatch = <This as KvWatch>::dispatch; }
fn _1665<This: KvWatch>() { let _: fn(&This, &str) -> bool = <This as KvWatch>::is_interruptible; }
fn _1666() { struct This; impl KvWatch for This {
    fn watch(self: &This, _: &CallContext, _: WatchRequest, _: TypedOutgoing<WatchPart>) -> std::result::Result<(), Status> { any() }
} }
fn _1667() { trait Supertraits: Send + Sync + 'static {} impl<T: KvWatch> Supertraits for T {} }
fn _1668(_: &dyn KvWatch) {  }
fn _1670<'this>() { let _: fn(&'this KvWatchClient) -> &'this Channel = <KvWatchClient>::channel; }
fn _1671<C>() where C: Caller { let _: fn(C) -> KvWatchClient<C> = <KvWatchClient<C>>::new; }
fn _1672<'this, C>() where C: Caller { let _: fn(&'this KvWatchClient<C>) -> &'this C = <KvWatchClient<C>>::caller; }
fn _1673<C, Impl1>() where C: Caller, Impl1: Into<CallOptions> { let _: fn(&KvWatchClient<C>, &WatchRequest, Impl1) -> std::result::Result<TypedReceiver<WatchPart>, CallError> = <KvWatchClient<C>>::watch; }
trait _1674<C>: Send {} impl<C> _1674<C> for KvWatchClient<C> where C: Send {}
trait _1675<C>: Sync {} impl<C> _1675<C> for KvWatchClient<C> where C: Sync {}
trait _1676<C>: Unpin {} impl<C> _1676<C> for KvWatchClient<C> where C: Unpin {}
trait _1677<C>: UnwindSafe {} impl<C> _1677<C> for KvWatchClient<C> where C: UnwindSafe {}
trait _1678<C>: RefUnwindSafe {} impl<C> _1678<C> for KvWatchClient<C> where C: RefUnwindSafe {}
trait _1679<C>: Clone {} impl<C> _1679<C> for KvWatchClient<C> where C: Clone {}
trait _1680<C>: Debug {} impl<C> _1680<C> for KvWatchClient<C> where C: Debug {}
fn _1682<T>() where T: KvWatch { let _: fn(T) -> KvWatchServer<T> = <KvWatchServer<T>>::new; }
trait _1683<T>: Send {} impl<T> _1683<T> for KvWatchServer<T> where T: Send {}
trait _1684<T>: Sync {} impl<T> _1684<T> for KvWatchServer<T> where T: Sync {}
trait _1685<T>: Unpin {} impl<T> _1685<T> for KvWatchServer<T> where T: Unpin {}
trait _1686<T>: UnwindSafe {} impl<T> _1686<T> for KvWatchServer<T> where T: UnwindSafe {}
trait _1687<T>: RefUnwindSafe {} impl<T> _1687<T> for KvWatchServer<T> where T: RefUnwindSafe {}
trait _1688<T>: Clone {} impl<T> _1688<T> for KvWatchServer<T> where T: Clone {}
trait _1689<T>: Debug {} impl<T> _1689<T> for KvWatchServer<T> where T: Debug {}
trait _1690<T>: Service {} impl<T> _1690<T> for KvWatchServer<T> where T: KvWatch {}
fn _1692(mut x: ListMembersRequest) { x = ListMembersRequest {  }; }
trait _1693: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1693 for ListMembersRequest {}
fn _1695(mut x: LogInRequest) { x = LogInRequest { r#user: any(), r#password: any() }; if let LogInRequest { r#user: x0, r#password: x1, .. } = &x { let _: *const Bytes = x0; let _: *const Bytes = x1; } }
trait _1696: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1696 for LogInRequest {}
fn _1698(mut x: LogInResponse) { x = LogInResponse {  }; }
trait _1699: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1699 for LogInResponse {}
fn _1701(mut x: LogState) { x = LogState { r#members: any(), r#places: any(), r#leader: any(), r#last_term: any(), r#last_index: any(), r#stand_ins: any(), r#start: any(), r#earlier_starts: any() }; if let LogState { r#members: x0, r#places: x1, r#leader: x2, r#last_term: x3, r#last_index: x4, r#stand_ins: x5, r#start: x6, r#earlier_starts: x7, .. } = &x { let _: *const Bytes = x0; let _: *const Vec<Place> = x1; let _: *const Option<u64> = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const Vec<StandIn> = x5; let _: *const Bytes = x6; let _: *const Vec<u64> = x7; } }
fn _1702() { let _: fn(&LogState) -> u64 = <LogState>::leader; }
trait _1703: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1703 for LogState {}
fn _1705(mut x: MeetRequest) { x = MeetRequest { r#question: any(), r#to: any(), r#caller: any() }; if let MeetRequest { r#question: x0, r#to: x1, r#caller: x2, .. } = &x { let _: *const Option<IntroduceRequest> = x0; let _: *const u64 = x1; let _: *const Option<Acquaintance> = x2; } }
trait _1706: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1706 for MeetRequest {}
fn _1708(mut x: MemberChange) { x = MemberChange::Add; }
fn _1709(mut x: MemberChange) { x = MemberChange::Remove; }
fn _1710(mut x: MemberChange) { x = MemberChange::Promote; }
fn _1711(mut x: MemberChange) { x = MemberChange::Demote; }
fn _1712(mut x: MemberChange) { x = MemberChange::Prioritize; }
fn _1713(x: MemberChange) { use MemberChange as E; match x { E::Add { .. } => {} E::Remove { .. } => {} E::Promote { .. } => {} E::Demote { .. } => {} E::Prioritize { .. } => {} } }
fn _1714() { let _: fn(i32) -> bool = <MemberChange>::is_valid; }
const fn _1715(x0: i32) -> bool { <MemberChange>::is_valid(x0) }
fn _1716() { let _: fn(i32) -> Option<MemberChange> = <MemberChange>::from_i32; }
fn _1717() { let _: fn(&MemberChange) -> &'static str = <MemberChange>::as_str_name; }
fn _1718() { let _: fn(&str) -> Option<MemberChange> = <MemberChange>::from_str_name; }
trait _1719: Clone + Eq + Ord + PartialEq + PartialOrd + TryFrom<i32, Error = UnknownEnumValue> + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1719 for MemberChange {}
trait _1720: From<MemberChange> {} impl _1720 for i32 {}
fn _1722(mut x: MemberEntry) { x = MemberEntry { r#id: any(), r#rpc: any(), r#resp: any(), r#http: any(), r#votes: any(), r#joins: any(), r#priority: any() }; if let MemberEntry { r#id: x0, r#rpc: x1, r#resp: x2, r#http: x3, r#votes: x4, r#joins: x5, r#priority: x6, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; let _: *const String = x2; let _: *const String = x3; let _: *const bool = x4; let _: *const bool = x5; let _: *const i32 = x6; } }
fn _1723() { let _: fn(&MemberEntry) -> bool = <MemberEntry>::is_witness; }
trait _1724: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1724 for MemberEntry {}
fn _1726(mut x: MemberList) { x = MemberList { r#members: any() }; if let MemberList { r#members: x0, .. } = &x { let _: *const Vec<MemberEntry> = x0; } }
trait _1727: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1727 for MemberList {}
fn _1729(mut x: Nonce) { x = Nonce { r#nonce: any() }; if let Nonce { r#nonce: x0, .. } = &x { let _: *const Bytes = x0; } }
trait _1730: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1730 for Nonce {}
fn _1732(mut x: NoticesRequest) { x = NoticesRequest { r#after: any(), r#wants_changes: any(), r#wait_ms: any() }; if let NoticesRequest { r#after: x0, r#wants_changes: x1, r#wait_ms: x2, .. } = &x { let _: *const u64 = x0; let _: *const bool = x1; let _: *const u64 = x2; } }
trait _1733: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1733 for NoticesRequest {}
fn _1735(mut x: NoticesResponse) { x = NoticesResponse { r#notices: any(), r#until: any() }; if let NoticesResponse { r#notices: x0, r#until: x1, .. } = &x { let _: *const Bytes = x0; let _: *const u64 = x1; } }
trait _1736: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1736 for NoticesResponse {}
fn _1738(mut x: PageRequest) { x = PageRequest { r#position: any(), r#limit: any(), r#forward: any(), r#read_mode: any() }; if let PageRequest { r#position: x0, r#limit: x1, r#forward: x2, r#read_mode: x3, .. } = &x { let _: *const u64 = x0; let _: *const u32 = x1; let _: *const bool = x2; let _: *const i32 = x3; } }
fn _1739() { let _: fn(&PageRequest) -> kvserver::service::proto::ReadMode = <PageRequest>::read_mode; }
fn _1740() { let _: fn(&mut PageRequest, kvserver::service::proto::ReadMode) = <PageRequest>::set_read_mode; }
trait _1741: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1741 for PageRequest {}
fn _1743(mut x: PageResponse) { x = PageResponse { r#keys: any(), r#next: any() }; if let PageResponse { r#keys: x0, r#next: x1, .. } = &x { let _: *const Vec<Bytes> = x0; let _: *const u64 = x1; } }
trait _1744: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1744 for PageResponse {}
fn _1746(mut x: Place) { x = Place { r#id: any(), r#rpc: any() }; if let Place { r#id: x0, r#rpc: x1, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; } }
trait _1747: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1747 for Place {}
fn _1749(mut x: ProveRequest) { x = ProveRequest { r#node: any(), r#proofs: any() }; if let ProveRequest { r#node: x0, r#proofs: x1, .. } = &x { let _: *const Option<u64> = x0; let _: *const Vec<Bytes> = x1; } }
fn _1750() { let _: fn(&ProveRequest) -> u64 = <ProveRequest>::node; }
trait _1751: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1751 for ProveRequest {}
fn _1753(mut x: ProveResponse) { x = ProveResponse { r#proof: any() }; if let ProveResponse { r#proof: x0, .. } = &x { let _: *const Bytes = x0; } }
trait _1754: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1754 for ProveResponse {}
use kvserver::service::proto::ReadMode as _;
fn _1756(mut x: kvserver::service::proto::ReadMode) { x = kvserver::service::proto::ReadMode::Configured; }
fn _1757(mut x: kvserver::service::proto::ReadMode) { x = kvserver::service::proto::ReadMode::Quorum; }
fn _1758(mut x: kvserver::service::proto::ReadMode) { x = kvserver::service::proto::ReadMode::Lease; }
fn _1759(x: kvserver::service::proto::ReadMode) { use kvserver::service::proto::ReadMode as E; match x { E::Configured { .. } => {} E::Quorum { .. } => {} E::Lease { .. } => {} } }
fn _1760() { let _: fn(i32) -> bool = <kvserver::service::proto::ReadMode>::is_valid; }
const fn _1761(x0: i32) -> bool { <kvserver::service::proto::ReadMode>::is_valid(x0) }
fn _1762() { let _: fn(i32) -> Option<kvserver::service::proto::ReadMode> = <kvserver::service::proto::ReadMode>::from_i32; }
fn _1763() { let _: fn(&kvserver::service::proto::ReadMode) -> &'static str = <kvserver::service::proto::ReadMode>::as_str_name; }
fn _1764() { let _: fn(&str) -> Option<kvserver::service::proto::ReadMode> = <kvserver::service::proto::ReadMode>::from_str_name; }
trait _1765: Clone + Eq + Ord + PartialEq + PartialOrd + From<kvserver::command::read::ReadMode> + TryFrom<i32, Error = UnknownEnumValue> + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1765 for kvserver::service::proto::ReadMode {}
trait _1766: From<kvserver::service::proto::ReadMode> {} impl _1766 for i32 {}
fn _1768(mut x: ReceiptsRequest) { x = ReceiptsRequest { r#ticket: any(), r#term: any(), r#length: any(), r#age_ms: any() }; if let ReceiptsRequest { r#ticket: x0, r#term: x1, r#length: x2, r#age_ms: x3, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; } }
trait _1769: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1769 for ReceiptsRequest {}
fn _1771(mut x: ReceiptsResponse) { x = ReceiptsResponse { r#answers: any() }; if let ReceiptsResponse { r#answers: x0, .. } = &x { let _: *const Bytes = x0; } }
trait _1772: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1772 for ReceiptsResponse {}
fn _1774(mut x: RelayRequest) { x = RelayRequest { r#after: any(), r#wants_changes: any(), r#wait_ms: any(), r#reader: any(), r#interest: any(), r#cluster: any() }; if let RelayRequest { r#after: x0, r#wants_changes: x1, r#wait_ms: x2, r#reader: x3, r#interest: x4, r#cluster: x5, .. } = &x { let _: *const u64 = x0; let _: *const bool = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const Bytes = x4; let _: *const u64 = x5; } }
trait _1775: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1775 for RelayRequest {}
fn _1777(mut x: RelayResponse) { x = RelayResponse { r#notices: any(), r#until: any(), r#interest_version: any(), r#cluster: any() }; if let RelayResponse { r#notices: x0, r#until: x1, r#interest_version: x2, r#cluster: x3, .. } = &x { let _: *const Bytes = x0; let _: *const u64 = x1; let _: *const Option<u64> = x2; let _: *const u64 = x3; } }
fn _1778() { let _: fn(&RelayResponse) -> u64 = <RelayResponse>::interest_version; }
trait _1779: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1779 for RelayResponse {}
fn _1781(mut x: ReplaceRequest) { x = ReplaceRequest { r#id: any(), r#incarnation: any(), r#application: any() }; if let ReplaceRequest { r#id: x0, r#incarnation: x1, r#application: x2, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u32 = x2; } }
trait _1782: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1782 for ReplaceRequest {}
fn _1784(mut x: ReplaceResponse) { x = ReplaceResponse {  }; }
trait _1785: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1785 for ReplaceResponse {}
fn _1787(mut x: ShardPage) { x = ShardPage { r#slots: any(), r#answers: any() }; if let ShardPage { r#slots: x0, r#answers: x1, .. } = &x { let _: *const String = x0; let _: *const Bytes = x1; } }
trait _1788: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1788 for ShardPage {}
fn _1790(mut x: ShardsRequest) { x = ShardsRequest { r#json: any(), r#dry_run: any() }; if let ShardsRequest { r#json: x0, r#dry_run: x1, .. } = &x { let _: *const Bytes = x0; let _: *const bool = x1; } }
trait _1791: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1791 for ShardsRequest {}
fn _1793(mut x: ShardsResponse) { x = ShardsResponse { r#json: any() }; if let ShardsResponse { r#json: x0, .. } = &x { let _: *const Bytes = x0; } }
trait _1794: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1794 for ShardsResponse {}
fn _1796(mut x: StandIn) { x = StandIn { r#node: any(), r#former: any(), r#incarnation: any(), r#survivor: any(), r#last_term: any(), r#last_index: any() }; if let StandIn { r#node: x0, r#former: x1, r#incarnation: x2, r#survivor: x3, r#last_term: x4, r#last_index: x5, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; } }
trait _1797: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1797 for StandIn {}
fn _1799(mut x: StateHash) { x = StateHash { r#index: any(), r#hash: any() }; if let StateHash { r#index: x0, r#hash: x1, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; } }
trait _1800: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1800 for StateHash {}
fn _1802(mut x: StatusRequest) { x = StatusRequest {  }; }
trait _1803: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1803 for StatusRequest {}
fn _1805(mut x: StatusResponse) { x = StatusResponse { r#json: any() }; if let StatusResponse { r#json: x0, .. } = &x { let _: *const String = x0; } }
trait _1806: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1806 for StatusResponse {}
fn _1808(mut x: TransferRequest) { x = TransferRequest { r#to: any(), r#no_forward: any() }; if let TransferRequest { r#to: x0, r#no_forward: x1, .. } = &x { let _: *const u64 = x0; let _: *const bool = x1; } }
trait _1809: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1809 for TransferRequest {}
fn _1811(mut x: TransferResponse) { x = TransferResponse {  }; }
trait _1812: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1812 for TransferResponse {}
fn _1814(mut x: WatchPart) { x = WatchPart { r#changes: any(), r#from: any(), r#skip: any(), r#oldest: any() }; if let WatchPart { r#changes: x0, r#from: x1, r#skip: x2, r#oldest: x3, .. } = &x { let _: *const Vec<KeyChange> = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; } }
trait _1815: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1815 for WatchPart {}
fn _1817(mut x: WatchRequest) { x = WatchRequest { r#key: any(), r#is_prefix: any(), r#from: any(), r#skip: any() }; if let WatchRequest { r#key: x0, r#is_prefix: x1, r#from: x2, r#skip: x3, .. } = &x { let _: *const Bytes = x0; let _: *const bool = x1; let _: *const u64 = x2; let _: *const u64 = x3; } }
trait _1818: Message + Clone + Eq + PartialEq + Default + Debug + Hash + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1818 for WatchRequest {}
use kvserver::store as _;
fn _1821() { let _: fn(&Frozen) -> Summary = <Frozen>::summary; }
fn _1822() { let _: fn(&Frozen, &mut (dyn std::io::Write)) -> std::io::Result<()> = <Frozen>::write; }
trait _1823: FrozenState + Debug + Send + Sync + Unpin {} impl _1823 for Frozen {}
fn _1825() { let _: fn() -> KvMachine = <KvMachine>::new; }
fn _1826() { let _: fn(&KvMachine) -> Store = <KvMachine>::store; }
fn _1827() { let _: fn(&mut KvMachine, u64, Bytes) -> kvserver::command::write::Outcome = <KvMachine>::apply_command; }
fn _1828() { let _: fn(&mut KvMachine, u64) = <KvMachine>::publish; }
fn _1829() { let _: fn(&KvMachine) -> Summary = <KvMachine>::summary; }
fn _1830() { let _: fn(&KvMachine) -> Frozen = <KvMachine>::frozen; }
fn _1831() { let _: fn(&mut KvMachine, &mut (dyn std::io::Read)) -> std::result::Result<(), kvserver::store::SnapshotError> = <KvMachine>::restore_from; }
trait _1832: StateMachine<Output = kvserver::command::write::Outcome> + Default + Debug + Send + Sync + Unpin {} impl _1832 for KvMachine {}
use kvserver::store::MAX_SESSIONS as _;
const _: *const usize = &kvserver::store::MAX_SESSIONS;
use kvserver::store::MAX_SESSION_BYTES as _;
const _: *const usize = &kvserver::store::MAX_SESSION_BYTES;
fn _1838() { let _: fn(&Pin, u64) -> Pin = <Pin>::later; }
fn _1839() { let _: fn(&Pin) -> u64 = <Pin>::revision; }
fn _1840() { let _: fn(&Pin, &Bytes) -> Option<Bytes> = <Pin>::get; }
fn _1841() { let _: fn(&Pin, &kvserver::command::read::Read) -> Option<kvserver::command::read::ReadOutcome> = <Pin>::read; }
fn _1842() { let _: fn(&Pin, Option<&Bytes>, &Bytes, u32, bool) -> kvserver::command::read::ScanPage = <Pin>::page; }
trait _1843: Debug + Send + Sync + Unpin + Drop {} impl _1843 for Pin {}
use kvserver::store::SnapshotError as _;
fn _1845(mut x: kvserver::store::SnapshotError) { x = kvserver::store::SnapshotError::Io(any()); if let kvserver::store::SnapshotError::Io { 0: x0, .. } = &x { let _: *const std::io::Error = x0; } }
fn _1846(mut x: kvserver::store::SnapshotError) { x = kvserver::store::SnapshotError::Foreign(any()); if let kvserver::store::SnapshotError::Foreign { 0: x0, .. } = &x { let _: *const [u8; 8] = x0; } }
fn _1847(mut x: kvserver::store::SnapshotError) { x = kvserver::store::SnapshotError::Damaged { r#block: any(), r#what: any() }; if let kvserver::store::SnapshotError::Damaged { r#block: x0, r#what: x1, .. } = &x { let _: *const u64 = x0; let _: *const String = x1; } }
fn _1848(mut x: kvserver::store::SnapshotError) { x = kvserver::store::SnapshotError::Mismatch { r#expected: any(), r#found: any() }; if let kvserver::store::SnapshotError::Mismatch { r#expected: x0, r#found: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
fn _1849(x: kvserver::store::SnapshotError) { use kvserver::store::SnapshotError as E; match x { E::Io { .. } => {} E::Foreign { .. } => {} E::Damaged { .. } => {} E::Mismatch { .. } => {} } }
trait _1850: From<std::io::Error> + std::error::Error + Debug + Display + Send + Sync + Unpin {} impl _1850 for kvserver::store::SnapshotError {}
fn _1852() { let _: fn(&Store) -> View = <Store>::view; }
fn _1853() { let _: fn(&Store) -> Summary = <Store>::summary; }
fn _1854() { let _: fn(&Store, &kvserver::command::read::Read) -> kvserver::command::read::ReadOutcome = <Store>::read; }
fn _1855() { let _: fn(&Store, &Pin) -> bool = <Store>::has; }
trait _1856: Clone + Debug + Send + Sync + Unpin {} impl _1856 for Store {}
fn _1858(mut x: Summary) { x = Summary { r#applied_index: any(), r#revision: any(), r#keys: any(), r#live_bytes: any(), r#sessions: any(), r#state_hash: any(), r#versions: any(), r#databases: any(), r#time: any(), r#next_deadline: any(), r#has_ended: any(), r#ended_keys: any(), r#is_sweeping: any() }; if let Summary { r#applied_index: x0, r#revision: x1, r#keys: x2, r#live_bytes: x3, r#sessions: x4, r#state_hash: x5, r#versions: x6, r#databases: x7, r#time: x8, r#next_deadline: x9, r#has_ended: x10, r#ended_keys: x11, r#is_sweeping: x12, .. } = &x { let _: *const u64 = x0; let _: *const u64 = x1; let _: *const u64 = x2; let _: *const u64 = x3; let _: *const u64 = x4; let _: *const u64 = x5; let _: *const u64 = x6; let _: *const [kvserver::command::backend::DatabaseCounts; 16] = x7; let _: *const u64 = x8; let _: *const u64 = x9; let _: *const bool = x10; let _: *const u64 = x11; let _: *const bool = x12; } }
trait _1859: Clone + Eq + PartialEq + Default + Debug + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1859 for Summary {}
fn _1861() { let _: fn(&View) -> Summary = <View>::summary; }
fn _1862() { let _: fn(&View, &Bytes) -> Option<Bytes> = <View>::get; }
fn _1863() { let _: fn(&View) -> Option<Bytes> = <View>::users; }
fn _1864() { let _: fn(&View) -> Pin = <View>::pin; }
fn _1865() { let _: fn(&View, u64, u32) -> kvserver::command::read::KeyPage = <View>::scan; }
fn _1866() { let _: fn(&View, &kvserver::command::read::Read) -> kvserver::command::read::ReadOutcome = <View>::read; }
trait _1867: Clone + Debug + Send + Sync + Unpin {} impl _1867 for View {}
use kvserver::traces as _;
trait _1870: Clone + Eq + PartialEq + Debug + Display + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = String> {} impl _1870 for Endpoint {}
fn _1872() { let _: fn(Share) -> f64 = <Share>::as_f64; }
trait _1873: Clone + Eq + PartialEq + Default + Debug + Display + Copy + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe + FromStr<Err = String> {} impl _1873 for Share {}
use kvserver::traces::otlp as _;
fn _1876(mut x: AnyValue) { x = AnyValue { r#value: any() }; if let AnyValue { r#value: x0, .. } = &x { let _: *const Option<kvserver::traces::otlp::Value> = x0; } }
trait _1877: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1877 for AnyValue {}
fn _1879(mut x: ExportRequest) { x = ExportRequest { r#resource_spans: any() }; if let ExportRequest { r#resource_spans: x0, .. } = &x { let _: *const Vec<ResourceSpans> = x0; } }
trait _1880: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1880 for ExportRequest {}
fn _1882(mut x: KeyValue) { x = KeyValue { r#key: any(), r#value: any() }; if let KeyValue { r#key: x0, r#value: x1, .. } = &x { let _: *const String = x0; let _: *const Option<AnyValue> = x1; } }
trait _1883: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1883 for KeyValue {}
fn _1885(mut x: Resource) { x = Resource { r#attributes: any() }; if let Resource { r#attributes: x0, .. } = &x { let _: *const Vec<KeyValue> = x0; } }
trait _1886: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1886 for Resource {}
fn _1888(mut x: ResourceSpans) { x = ResourceSpans { r#resource: any(), r#scope_spans: any() }; if let ResourceSpans { r#resource: x0, r#scope_spans: x1, .. } = &x { let _: *const Option<Resource> = x0; let _: *const Vec<ScopeSpans> = x1; } }
trait _1889: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1889 for ResourceSpans {}
fn _1891(mut x: Scope) { x = Scope { r#name: any(), r#version: any() }; if let Scope { r#name: x0, r#version: x1, .. } = &x { let _: *const String = x0; let _: *const String = x1; } }
trait _1892: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1892 for Scope {}
fn _1894(mut x: ScopeSpans) { x = ScopeSpans { r#scope: any(), r#spans: any() }; if let ScopeSpans { r#scope: x0, r#spans: x1, .. } = &x { let _: *const Option<Scope> = x0; let _: *const Vec<Span> = x1; } }
trait _1895: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1895 for ScopeSpans {}
fn _1897(mut x: Span) { x = Span { r#trace_id: any(), r#span_id: any(), r#trace_state: any(), r#parent_span_id: any(), r#name: any(), r#kind: any(), r#start_time_unix_nano: any(), r#end_time_unix_nano: any(), r#attributes: any(), r#status: any() }; if let Span { r#trace_id: x0, r#span_id: x1, r#trace_state: x2, r#parent_span_id: x3, r#name: x4, r#kind: x5, r#start_time_unix_nano: x6, r#end_time_unix_nano: x7, r#attributes: x8, r#status: x9, .. } = &x { let _: *const Vec<u8> = x0; let _: *const Vec<u8> = x1; let _: *const String = x2; let _: *const Vec<u8> = x3; let _: *const String = x4; let _: *const i32 = x5; let _: *const u64 = x6; let _: *const u64 = x7; let _: *const Vec<KeyValue> = x8; let _: *const Option<SpanStatus> = x9; } }
trait _1898: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1898 for Span {}
fn _1900(mut x: SpanStatus) { x = SpanStatus { r#message: any(), r#code: any() }; if let SpanStatus { r#message: x0, r#code: x1, .. } = &x { let _: *const String = x0; let _: *const i32 = x1; } }
trait _1901: Message + Clone + PartialEq + Default + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1901 for SpanStatus {}
use kvserver::traces::otlp::Value as _;
fn _1903(mut x: kvserver::traces::otlp::Value) { x = kvserver::traces::otlp::Value::Text(any()); if let kvserver::traces::otlp::Value::Text { 0: x0, .. } = &x { let _: *const String = x0; } }
fn _1904(mut x: kvserver::traces::otlp::Value) { x = kvserver::traces::otlp::Value::Number(any()); if let kvserver::traces::otlp::Value::Number { 0: x0, .. } = &x { let _: *const i64 = x0; } }
fn _1905(x: kvserver::traces::otlp::Value) { use kvserver::traces::otlp::Value as E; match x { E::Text { .. } => {} E::Number { .. } => {} } }
fn _1906<Impl0>() where Impl0: BufMut { let _: fn(&kvserver::traces::otlp::Value, &mut Impl0) = <kvserver::traces::otlp::Value>::encode; }
fn _1907<Impl0>() where Impl0: Buf { let _: fn(&mut Option<kvserver::traces::otlp::Value>, u32, WireType, &mut Impl0, DecodeContext) -> std::result::Result<(), prost::DecodeError> = <kvserver::traces::otlp::Value>::merge; }
fn _1908() { let _: fn(&kvserver::traces::otlp::Value) -> usize = <kvserver::traces::otlp::Value>::encoded_len; }
trait _1909: Clone + PartialEq + Debug + Send + Sync + Unpin + RefUnwindSafe + UnwindSafe {} impl _1909 for kvserver::traces::otlp::Value {}
