//! Short forms of the calls that the listeners and the peer port make to a node.

use std::time::Instant;

use kv_node::group::Answer;
use kv_node::shards::Port;
use kv_protocol::command::{Error, KeyPage, NodeStatus, Program, ReadMode, Reply, Request};
use kv_protocol::slots::FIRST_SHARD;

use crate::daemon::Node;

impl Node {
    /// Executes all requests of a batch.
    pub(super) fn execute(&self, batch: Vec<Request>, deadline: Instant) -> Vec<Answer<Request>> {
        let reply_bytes = self.config.settings.reply_bytes();
        let mut answers = Vec::new();
        while answers.len() < batch.len() {
            let rest = &batch[answers.len()..];
            answers.extend(self.execute_some(rest, deadline, reply_bytes, ReadMode::Configured));
        }
        answers
    }

    /// Executes the first requests of a batch, whose answers have about `reply_bytes`.
    pub(super) fn execute_some(
        &self,
        batch: &[Request],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Answer<Request>> {
        self.services.service.clerks.route_requests(
            batch,
            FIRST_SHARD,
            self.api().options(deadline, reply_bytes, mode),
        )
    }

    /// Runs `SCAN`. The page has the next cursor in place of a position.
    pub(super) fn scan(
        &self,
        cursor: u64,
        limit: u32,
        deadline: Instant,
        mode: ReadMode,
    ) -> Result<KeyPage, Error> {
        let scan = super::programs::call(&format!("SCAN {cursor} COUNT {limit}"));
        let reply = self.run(&[scan], deadline, 1, mode).remove(0)?;
        let Reply::Array(parts) = &reply else { panic!("{reply:?}") };
        let [Reply::Bulk(next), Reply::Array(keys)] = &parts[..] else { panic!("{reply:?}") };
        let next = str::from_utf8(next).unwrap().parse().unwrap();
        let key = |key: &Reply| if let Reply::Bulk(key) = key { key.clone() } else { panic!("{key:?}") };
        Ok(KeyPage { keys: keys.iter().map(key).collect(), next: (next != 0).then_some(next) })
    }

    pub(super) fn run(
        &self,
        programs: &[Program],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Answer<Program>> {
        self.api().run(programs, &self.api().options(deadline, reply_bytes, mode), Port::Plain).into_vec()
    }

    pub(super) fn status(&self) -> NodeStatus {
        self.api().status()
    }

    pub(super) fn metrics(&self, out: &mut String) {
        self.api().metrics(out);
    }

    pub(super) fn ready(&self) -> Result<(), String> {
        self.api().ready()
    }
}
