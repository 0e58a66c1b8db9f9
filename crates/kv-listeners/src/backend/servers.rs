//! Puts a program's own [`Backend`] behind the protocol servers.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_node::group::{Answer, Answers, RequestOptions};
use kv_node::shards::Port;
use kv_process::metrics::Registry;
use kv_protocol::command::{DatabaseCounts, Error, Health, KeyPage, NodeStatus, Program, Request};

use super::error::convert;
use crate::api::{Execute, NodeApi, Serve, Status};
use crate::backend::Backend;
use crate::{http, resp};

impl resp::Server {
    /// Listens on `address`. Called in a fiber.
    ///
    /// # Errors
    /// That of the bind.
    pub fn bind(
        address: SocketAddr,
        config: resp::Config,
        backend: Arc<dyn Backend>,
        metrics: &Registry,
    ) -> io::Result<resp::Server> {
        resp::Server::open(address, config, NodeApi::new(Box::new(Adapter(backend)), None), metrics)
    }
}

impl http::Server {
    /// Listens on `address`. Called in a fiber. Connections are counted in `metrics`. `/metrics`
    /// shows what the backend writes, and the figures of the process.
    ///
    /// # Errors
    /// That of the bind.
    pub fn bind(
        address: SocketAddr,
        config: http::Config,
        backend: Arc<dyn Backend>,
        metrics: &Registry,
    ) -> io::Result<http::Server> {
        http::Server::open(address, config, NodeApi::new(Box::new(Adapter(backend)), None), metrics)
    }
}

struct Adapter(Arc<dyn Backend>);

impl Serve for Adapter {}

impl Execute for Adapter {
    fn run(&self, programs: &[Program], &options: &RequestOptions, _: Port) -> Answers {
        let programs: Vec<Program> = programs.iter().map(Program::to_public).collect();
        convert(self.0.run(&programs, options.deadline, options.reply_bytes, options.read_mode)).into()
    }

    fn execute(&self, batch: &[Request], options: RequestOptions) -> Vec<Answer<Request>> {
        convert(self.0.execute_some(batch, options.deadline, options.reply_bytes, options.read_mode))
    }

    fn scan(&self, from: u64, limit: u32, options: RequestOptions) -> Result<KeyPage, Error> {
        Ok(self.0.scan(from, limit, options.deadline, options.read_mode)?)
    }

    fn takes_programs(&self) -> bool {
        self.0.takes_programs()
    }

    fn users(&self) -> Option<Bytes> {
        self.0.users()
    }

    fn knows_users(&self) -> bool {
        self.0.knows_users()
    }

    fn keeps_users(&self) -> Result<(), Error> {
        self.0.keeps_users().map_err(Into::into)
    }

    fn forwards(&self) -> bool {
        self.0.forwards()
    }

    fn max_memory(&self) -> Option<u64> {
        self.0.max_memory()
    }

    fn set_max_memory(&self, bytes: u64) {
        self.0.set_max_memory(bytes)
    }

    fn setting(&self, name: &str) -> Option<i64> {
        self.0.setting(name)
    }

    fn keep_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<bool, Error> {
        self.0.keep_settings(settings, deadline).map_err(Into::into)
    }

    fn refusal_to_queue(&self) -> Option<&'static str> {
        self.0.refusal_to_queue()
    }
}

impl Status for Adapter {
    fn status(&self) -> NodeStatus {
        self.0.status()
    }

    fn warnings(&self) -> Vec<String> {
        self.0.warnings()
    }

    fn failing_jobs(&self) -> BTreeMap<&'static str, String> {
        self.0.failing_jobs()
    }

    fn health(&self) -> Health {
        self.0.health()
    }

    fn member_states(&self) -> Vec<NodeStatus> {
        self.0.cluster()
    }

    fn databases(&self) -> Vec<DatabaseCounts> {
        self.0.databases()
    }

    fn shards(&self) -> Option<serde_json::Value> {
        self.0.shards()
    }

    fn remembered_scripts(&self) -> usize {
        self.0.remembered_scripts()
    }

    fn ended_keys(&self) -> u64 {
        self.0.ended_keys()
    }

    fn metrics(&self, out: &mut String) {
        self.0.metrics(out)
    }

    fn ready(&self) -> Result<(), String> {
        self.0.ready()
    }
}
