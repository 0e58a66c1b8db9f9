//! `Backend`: the released interface between the protocol servers and a node.

pub mod error;
pub(crate) mod servers;

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use kv_protocol::command::position::position;
use kv_protocol::command::read::{KeyPageBuilder, MAX_SCAN_KEYS};
use kv_protocol::command::{
    DatabaseCounts, Health, KeyPage, Member, MemberHealth, NodeStatus, Program, Read, ReadMode, ReadOutcome,
    Reply, Request, Response,
};

use crate::backend::error::KvError;

/// Executes the requests of the protocol servers: a node, or in tests something simpler.
pub trait Backend: Send + Sync + 'static {
    /// Executes a batch in order: a request sees the effect of every earlier write of the batch.
    /// Answers come in the order of the requests, one each. Called on a fiber, which waits; other
    /// fibers' batches run at the same time.
    fn execute(&self, batch: Vec<Request>, deadline: Instant) -> Vec<Result<Response, KvError>>;

    /// A page of about `limit` keys in the order of their positions,
    /// from position `from` on. Linearizable. A walk over all pages gives every key that exists all
    /// the time, whichever nodes answer.
    ///
    /// Unless it is implemented, each page costs a look at all keys.
    ///
    /// # Errors
    /// Never [`KvError::OutcomeUnknown`]: the question may always be asked again.
    fn scan(&self, from: u64, limit: u32, deadline: Instant, mode: ReadMode) -> Result<KeyPage, KvError> {
        let _ = mode;
        let mut keys = Vec::new();
        let mut after = None;
        loop {
            let read = Read::Scan { after, prefix: Bytes::new(), limit: MAX_SCAN_KEYS, values: false };
            let answer = self.execute(vec![Request::Read(read)], deadline).pop();
            let Some(Response::Read(ReadOutcome::Page(page))) = answer.transpose()? else {
                return Err(KvError::Invalid { message: "a scan was not answered with a page".to_owned() });
            };
            after = page.entries.last().map(|(key, _)| key.clone());
            let found = page.entries.into_iter().map(|(key, _)| (position(&key), key));
            keys.extend(found.filter(|(position, _)| *position >= from));
            if !page.more || after.is_none() {
                break;
            }
        }
        keys.sort_unstable();
        let mut page = KeyPageBuilder::new(limit);
        keys.into_iter().all(|(position, key)| page.push(position, || Some(key)));
        Ok(page.finish())
    }

    /// Executes the first requests of a batch, as many as about `reply_bytes` of answers belong to,
    /// and at least one. Gives their answers; the other requests were not started. A request may
    /// need an answer that is larger.
    ///
    /// After a request without an answer ([`KvError::NotAppended`], [`KvError::OutcomeUnknown`])
    /// nothing is started, and all that follow are answered as skipped.
    fn execute_some(
        &self,
        batch: &[Request],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Result<Response, KvError>> {
        let _ = (reply_bytes, mode);
        self.execute(batch.to_vec(), deadline)
    }

    /// Whether [`Backend::run`] works now. It does once every node of the cluster knows programs.
    fn takes_programs(&self) -> bool {
        false
    }

    /// Executes the first programs of a batch in order, as many as about `reply_bytes` of replies
    /// belong to, and at least one. Gives their replies; the other programs were not started. After
    /// an error nothing is started, and all that follow are answered as skipped.
    fn run(
        &self,
        programs: &[Program],
        deadline: Instant,
        reply_bytes: usize,
        mode: ReadMode,
    ) -> Vec<Result<Reply, KvError>> {
        let _ = (deadline, reply_bytes, mode);
        let message = "this command needs a newer release on all nodes".to_owned();
        vec![Err(KvError::Invalid { message }); programs.len()]
    }

    /// The users that clients have made, as `View::users` gives
    /// them. `None` if they have made none.
    fn users(&self) -> Option<Bytes> {
        None
    }

    /// Whether [`Backend::users`] has every change that was acknowledged before the node started.
    fn knows_users(&self) -> bool {
        true
    }

    /// Whether users can be changed now. They can once every node of the cluster checks their
    /// rights.
    ///
    /// # Errors
    /// The nodes that do not.
    fn keeps_users(&self) -> Result<(), KvError> {
        Ok(())
    }

    /// Where the node stands, without waiting for anything.
    fn status(&self) -> NodeStatus;

    /// What is unsafe about the configuration, for people.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// The names of the background jobs that keep failing, each with its last error.
    fn failing_jobs(&self) -> BTreeMap<&'static str, String> {
        BTreeMap::new()
    }

    /// Which members are up, without waiting for anything. Unless it is implemented, all are.
    fn health(&self) -> Health {
        let status = self.status();
        let up = |member: &Member| {
            let mut health = MemberHealth::down(member.id);
            health.votes = true;
            health.is_up = true;
            health.match_index = status.commit_index;
            health
        };
        let mut health = Health::default();
        health.members = status.members.iter().map(up).collect();
        health
    }

    /// Whether requests are sent on to the leader. If not, clients are sent there.
    fn forwards(&self) -> bool {
        false
    }

    /// The states of all members, this node first.
    fn cluster(&self) -> Vec<NodeStatus> {
        vec![self.status()]
    }

    /// The counts of each database, the first one first, without waiting for anything.
    fn databases(&self) -> Vec<DatabaseCounts> {
        let mut counts = DatabaseCounts::default();
        counts.keys = self.status().keys;
        vec![counts]
    }

    /// All shards, as `kvctl shard list --json` prints them. `None` if the cluster has none.
    fn shards(&self) -> Option<serde_json::Value> {
        None
    }

    /// Scripts that `EVALSHA` finds.
    fn remembered_scripts(&self) -> usize {
        0
    }

    /// Keys that were removed because they had expired, since the start.
    fn ended_keys(&self) -> u64 {
        0
    }

    /// The most bytes that keys and values may take; 0 is no limit. `None` if the limit cannot be
    /// changed while the node runs.
    fn max_memory(&self) -> Option<u64> {
        None
    }

    /// Changes that limit of this node until its next start. One of
    /// [`Backend::keep_settings`] takes precedence.
    fn set_max_memory(&self, bytes: u64) {
        let _ = bytes;
    }

    /// The value that `CONFIG SET` has given a setting on all nodes.
    fn setting(&self, name: &str) -> Option<i64> {
        let _ = name;
        None
    }

    /// Changes settings on all nodes, all of them or none. Returns false if they cannot be kept
    /// with the data: the caller then changes its own.
    ///
    /// # Errors
    /// As a write.
    fn keep_settings(&self, settings: &[(&str, i64)], deadline: Instant) -> Result<bool, KvError> {
        let _ = (settings, deadline);
        Ok(false)
    }

    /// Why no command can be queued for a transaction now. Others may take another way.
    fn refusal_to_queue(&self) -> Option<&'static str> {
        None
    }

    /// Appends metrics in the Prometheus text format.
    fn metrics(&self, out: &mut String);

    /// Whether the node can serve clients now; if not, why.
    ///
    /// # Errors
    /// The reason, for people.
    fn ready(&self) -> Result<(), String>;
}
