//! Runs one node of a cluster.

pub use crate::auth::certificates::check_certificates;
pub use crate::daemon::{Node, Options, stop_signals};
pub use crate::daemon::{Recovery, check, run, run_reloading, run_with, warnings};
pub use crate::error::NodeError;
pub use crate::members::{Occasion, RecoverError, Survivor, Undone, VOTE_FLAG};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_protocol::command::{
    DatabaseCounts, Health, KeyPage, NodeStatus, Program, ReadMode, Reply, Request, Response,
};
use kv_protocol::wire::proto;

use super::backend::Backend;
use super::error::{KvError, convert};
use crate::service::KvService;
use crate::shards::Port;

impl Backend for Node {
    fn execute(&self, batch: Vec<Request>, deadline: Instant) -> Vec<Result<Response, KvError>> {
        let mut answers = Vec::with_capacity(batch.len());
        while answers.len() < batch.len() {
            let rest = &batch[answers.len()..];
            answers.extend(self.execute_some(
                rest,
                deadline,
                self.config.settings.reply_bytes(),
                ReadMode::Configured,
            ));
        }
        answers
    }

    fn execute_some(
        &self,
        batch: &[Request],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Result<Response, KvError>> {
        convert(self.api().execute(batch, self.api().options(deadline, reply_bytes, mode)))
    }

    fn scan(&self, from: u64, limit: u32, deadline: Instant, mode: ReadMode) -> Result<KeyPage, KvError> {
        Ok(self.api().scan(from, limit, self.api().options(deadline, 1, mode))?)
    }

    fn run(
        &self,
        programs: &[Program],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Result<Reply, KvError>> {
        convert(self.api().run(programs, self.api().options(deadline, reply_bytes, mode), Port::Plain))
    }

    fn takes_programs(&self) -> bool {
        self.api().takes_programs()
    }

    fn users(&self) -> Option<Bytes> {
        self.api().users()
    }

    fn knows_users(&self) -> bool {
        self.api().knows_users()
    }

    fn keeps_users(&self) -> Result<(), KvError> {
        self.api().keeps_users().map_err(Into::into)
    }

    fn status(&self) -> NodeStatus {
        self.api().status()
    }

    fn warnings(&self) -> Vec<String> {
        self.api().warnings()
    }

    fn failing_jobs(&self) -> BTreeMap<&'static str, String> {
        self.api().failing_jobs()
    }

    fn health(&self) -> Health {
        self.api().health()
    }

    fn forwards(&self) -> bool {
        self.api().forwards()
    }

    fn cluster(&self) -> Vec<NodeStatus> {
        self.api().cluster()
    }

    fn databases(&self) -> Vec<DatabaseCounts> {
        self.api().databases()
    }

    fn shards(&self) -> Option<serde_json::Value> {
        self.api().shards()
    }

    fn remembered_scripts(&self) -> usize {
        self.api().remembered_scripts()
    }

    fn ended_keys(&self) -> u64 {
        self.api().ended_keys()
    }

    fn max_memory(&self) -> Option<u64> {
        self.api().max_memory()
    }

    fn set_max_memory(&self, bytes: u64) {
        self.api().set_max_memory(bytes)
    }

    fn setting(&self, name: &str) -> Option<i64> {
        self.api().setting(name)
    }

    fn keep_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<bool, KvError> {
        self.api().keep_settings(settings, deadline).map_err(Into::into)
    }

    fn refusal_to_queue(&self) -> Option<&'static str> {
        self.api().refusal_to_queue()
    }

    fn metrics(&self, out: &mut String) {
        self.api().metrics(out)
    }

    fn ready(&self) -> Result<(), String> {
        self.api().ready()
    }
}

impl KvService {
    /// The service of `node`, to be given to a server.
    pub fn new(node: Arc<Node>) -> proto::KvServer<KvService> {
        proto::KvServer::new(node.service.clone())
    }

    /// The service that gives other nodes pages of keys, to be given to the same server.
    pub fn scans(node: Arc<Node>) -> proto::KvScanServer<KvService> {
        proto::KvScanServer::new(node.service.clone())
    }

    /// The service of `node` for answers of any size, to be given to the same server.
    pub fn streams(node: Arc<Node>) -> proto::KvStreamServer<KvService> {
        proto::KvStreamServer::new(node.service.clone())
    }

    /// The service of `node` for backups, to be given to the same server.
    pub fn backups(node: Arc<Node>) -> proto::KvBackupServer<KvService> {
        proto::KvBackupServer::new(node.service.clone())
    }

    /// The service of `node` for watches, to be given to the same server.
    pub fn watches(node: Arc<Node>) -> proto::KvWatchServer<KvService> {
        proto::KvWatchServer::new(node.service.clone())
    }

    /// The service of `node` for programs, to be given to the same server.
    pub fn programs(node: Arc<Node>) -> proto::KvProgramServer<KvService> {
        proto::KvProgramServer::new(node.service.clone())
    }

    /// The service that reports which members are up, to be given to the same server.
    pub fn health(node: Arc<Node>) -> proto::KvHealthServer<KvService> {
        proto::KvHealthServer::new(node.service.clone())
    }

    /// The service for operators, to be given to the same server.
    pub fn members(node: Arc<Node>) -> proto::KvMembersServer<KvService> {
        proto::KvMembersServer::new(node.service.clone())
    }
}
