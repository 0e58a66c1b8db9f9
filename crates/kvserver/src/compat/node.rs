//! Runs one node of a cluster.

pub use crate::daemon::{Node, Options, stop_signals};
pub use kv_node::error::NodeError;
pub use kv_node::members::{Occasion, RecoverError, Survivor, VOTE_FLAG};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_listeners::backend::Backend;
use kv_listeners::backend::error::{KvError, convert};
use kv_node::auth::certificates;
use kv_node::shards::Port;
use kv_protocol::command::{
    DatabaseCounts, Health, KeyPage, NodeStatus, Program, ReadMode, Reply, Request, Response,
};
use kv_protocol::wire::proto;

use super::config::Config;
use crate::daemon;
use crate::service::KvService;

/// Runs node `id` of a configuration until a signal says to stop; with `stop_with_stdin`, also
/// until standard input is closed. Called by the main thread.
///
/// A panic on a fiber or thread of the node exits the process with status 101, unless it is in a
/// command's function. A panic hook that the program sets later must call the previous one.
///
/// # Errors
/// The node did not start, or could not go on.
pub fn run(config: Config, id: u64, stop_with_stdin: bool) -> Result<(), NodeError> {
    run_with(config, id, Options { stop_with_stdin, ..Options::default() })
}

/// As [`run`], with further options.
///
/// # Errors
/// As [`run`].
pub fn run_with(config: Config, id: u64, options: Options) -> Result<(), NodeError> {
    daemon::run_node(config.inner(), id, options, None)
}

/// As [`run_with`]. On SIGHUP the node reopens its log file, and reloads the log level, the
/// password and the certificates from what `read` returns. It stops only if the signal comes from
/// its terminal being closed, and it has no log file.
///
/// # Errors
/// As [`run`].
pub fn run_reloading(
    config: Config,
    id: u64,
    options: Options,
    mut read: impl FnMut() -> Result<Config, String> + Send + 'static,
) -> Result<(), NodeError> {
    daemon::run_node(config.inner(), id, options, Some(Box::new(move || Ok(read()?.inner()))))
}

/// Refuses what a start of the configuration's nodes would refuse before it opens anything.
///
/// # Errors
/// The error of the first such node.
pub fn check(config: &Config) -> Result<(), NodeError> {
    daemon::check(&config.inner())
}

/// Returns what is unsafe about a configuration that [`check`] accepts.
///
/// # Errors
/// The password or the cluster secret cannot be read.
pub fn warnings(config: &Config) -> Result<Vec<String>, NodeError> {
    daemon::warnings(&config.inner())
}

/// Refuses certificates that work for no node of `config`. Returns a remark for each node for which
/// they do not: without `tls_name`, each machine may have files of its own.
///
/// # Errors
/// A file cannot be used, or peers would reject the certificate.
pub fn check_certificates(config: &Config) -> Result<Vec<String>, NodeError> {
    certificates::check_certificates(&config.inner())
}

/// The directory of a stopped node, read and locked. Dropping it changes nothing.
pub struct Recovery(daemon::Recovery);

impl Recovery {
    /// Reads the directory of node `id`, and applies all entries of its log in memory.
    ///
    /// # Errors
    /// If the node runs, or its directory is empty or damaged.
    pub fn open(config: &Config, id: u64) -> Result<Recovery, RecoverError> {
        daemon::Recovery::open(&config.inner(), id).map(Recovery)
    }

    /// What the directory holds.
    pub fn survivor(&self) -> &Survivor {
        self.0.survivor()
    }

    /// The number of keys in all databases.
    pub fn keys(&self) -> u64 {
        self.0.keys()
    }

    /// Makes the node the only member of a new cluster, at its addresses in the conf file. Returns
    /// the number of that cluster.
    ///
    /// # Errors
    /// The other members show that the cluster needs no recovery. Or the directory cannot be
    /// written: it may be recovered again.
    pub fn run(self) -> Result<u64, RecoverError> {
        self.0.run()
    }

    /// Lets the recovery go ahead whatever the other members say. Those that meet the recovered
    /// node stop, even if they have a leader and later writes.
    pub fn ignore_members(self) -> Recovery {
        Recovery(self.0.ignore_members())
    }
}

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
        convert(
            self.api()
                .run(programs, &self.api().options(deadline, reply_bytes, mode), Port::Plain)
                .into_vec(),
        )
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
        self.api().member_states()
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
