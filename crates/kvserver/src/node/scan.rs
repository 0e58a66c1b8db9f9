//! Pages of keys for `SCAN`: from this node's state if it leads, else from the leader's.
//!
//! A leader of 0.1.0 has no such pages. It can still say how far its state is, and this
//! node's own state is good enough as soon as it is as far:
//!
//! ```text
//!   this node                        leader of 0.1.0
//!   a linearizable read        ──►   confirms that it leads, and has applied whatever was acknowledged before
//!   its status                 ──►   applied_index
//!   wait until that is applied here, then answer from here
//! ```

use std::time::{Duration, Instant};

use fiber_rpc::intercept::Intercepted;
use fiber_rpc::{CallError, Code};
use fiber_runtime::time;
use kv_protocol::command::{Error, KeyPage, NodeStatus, Read, ReadMode, Refusal, Request};
use kv_protocol::slots::Elsewhere;
use kv_protocol::wire::proto::{self, KvClient, KvScanClient, PageRequest, StatusRequest};
use raft_core::core::NodeId;

use super::Node;
use super::execute::Hop;
use super::routes::Trouble;
use crate::group::{Forwarding, RequestOptions};

/// Pause between two looks at a state.
const PAUSE: Duration = Duration::from_millis(2);

impl Node {
    /// See [`NodeApi::scan`](crate::api::NodeApi::scan).
    pub(super) fn scan_keys(&self, from: u64, limit: u32, options: RequestOptions) -> Result<KeyPage, Error> {
        self.refuse_in_shard()?;
        let here = |_| {
            let ready = self.group.prepare_reads(&[&Read::Count], options);
            Trouble::split(ready.and_then(|()| {
                let page = self.group.store.view().scan(from, limit);
                self.refuse_in_shard().map(|()| page)
            }))
        };
        let there = |Hop { to, must_lead }| {
            let read_mode = proto::ReadMode::from(options.read_mode).into();
            let request = PageRequest { position: from, limit, forward: !must_lead, read_mode };
            Trouble::split(self.scan_at(to, request, options.deadline))
        };
        self.at_leader(options.deadline, options.forwarding, here, there).map_err(Trouble::error)?
    }

    /// A shard has only some of the keys. `SCAN` as a program has those of all shards.
    fn refuse_in_shard(&self) -> Result<(), Error> {
        let message = || "the cluster is sharded: use the command SCAN".to_owned();
        self.group.store.routes().map_or(Ok(()), |_| Err(Error::Rejected { message: message() }))
    }

    /// Asks the leader for a page, or a member that reaches it.
    fn scan_at(&self, leader: NodeId, request: PageRequest, deadline: Instant) -> Result<KeyPage, Error> {
        let refuse = |reason| Err(Error::NotExecuted { reason, leader: Some(leader) });
        let Some(address) = self.target(leader) else {
            return refuse(Refusal::LeaderUnreachable);
        };
        let client = KvScanClient::new(Intercepted::new(self.pool.channel_to(&address), self.calls.clone()));
        // What gets no answer may be asked of the next leader.
        let attempt = deadline.min(time::now() + self.group.leader_patience());
        match client.page(&request, attempt) {
            Ok(page) => Ok(KeyPage { keys: page.keys, next: (page.next > 0).then_some(page.next) }),
            Err(CallError::Remote(status)) => match status.code() {
                Code::UnknownService => {
                    self.catch_up_with(leader, deadline)?;
                    Ok(self.group.store.view().scan(request.position, request.limit))
                }
                Code::Overloaded => refuse(Refusal::Overloaded),
                _ => refuse(Refusal::LeaderUnreachable),
            },
            Err(_) => refuse(Refusal::LeaderUnreachable),
        }
    }

    /// Waits until this node has applied everything that was acknowledged before the call, as its
    /// leader of 0.1.0 tells.
    pub(super) fn catch_up_with(&self, leader: NodeId, deadline: Instant) -> Result<(), Error> {
        let unreachable = || Error::NotExecuted { reason: Refusal::LeaderUnreachable, leader: Some(leader) };
        let began = time::now();
        let options = RequestOptions::new(deadline, 1, ReadMode::Configured, Forwarding::Off);
        let answers = self.forward(Hop::to_leader(leader), &[Request::Read(Read::Count)], options);
        let answer = answers.map_err(Trouble::error)?.remove(0);
        // A shard refuses the read, but only after the barrier.
        if Elsewhere::of(&answer).is_none() {
            answer?;
        }
        let status = self.status_at(leader, deadline)?;
        let since = time::now().saturating_duration_since(began);
        if u128::from(status.uptime_ms) <= since.as_millis() {
            // It has started since the read, and may not have applied as much again.
            return Err(unreachable());
        }
        while self.group.store.summary().applied_index < status.applied_index {
            if time::now() >= deadline {
                return Err(Error::refused(Refusal::DeadlineExceeded));
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }

    /// Waits until another node has applied everything up to `index`.
    pub(super) fn await_applied_at(&self, node: NodeId, index: u64, deadline: Instant) -> Result<(), Error> {
        while self.status_at(node, deadline)?.applied_index < index {
            if time::now() >= deadline {
                return Err(Error::refused(Refusal::DeadlineExceeded));
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }

    fn status_at(&self, node: NodeId, deadline: Instant) -> Result<NodeStatus, Error> {
        let unreachable = || Error::NotExecuted { reason: Refusal::LeaderUnreachable, leader: Some(node) };
        let address = self.target(node).ok_or_else(unreachable)?;
        let client = KvClient::new(Intercepted::new(self.pool.channel_to(&address), self.calls.clone()));
        let status = client.status(&StatusRequest {}, deadline).map_err(|_| unreachable())?;
        serde_json::from_str(&status.json).map_err(|_| unreachable())
    }
}
