//! Which node to ask: the leader while it is known and answers, else one after the other.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use fiber_rpc::intercept::Intercepted;
use fiber_rpc::tls::ClientTls;
use fiber_rpc::trace::PassContext;
use fiber_rpc::{CallError, Channel, ChannelConfig, Pool, PoolConfig};
use fiber_runtime::sync::Spin;

use super::{ClerkError, Credentials, classify, is_refusal};
use crate::command::{Health, KvError, NodeStatus, Program, ReadMode, Refusal, Request, Response};
use crate::wire::programs::ProgramAnswer;
use crate::wire::proto::{KvClient, StatusRequest};
use crate::wire::requests::{self, Answers, Failure, Options};
use crate::wire::{ask_health, programs};

/// The default of `max_frame_bytes`: the size of the largest frame that nodes take and send.
const FRAME_BYTES: usize = 64 << 20;

/// How one attempt ended.
#[derive(Debug)]
pub(super) enum Attempt {
    /// A node answered.
    Answered(Result<Response, KvError>),
    /// The request was certainly not executed.
    NotSent(String),
    /// The request may have been executed.
    Lost(String),
}

/// The nodes of a cluster, as far as a clerk knows them.
#[derive(Debug)]
pub(super) struct Endpoints {
    pool: Pool,
    /// For watches: one that is slow fills its connection, and would hold up requests there.
    watching: Pool,
    nodes: Vec<SocketAddr>,
    leader: Spin<Option<SocketAddr>>,
    next: AtomicUsize,
}

impl Endpoints {
    pub(super) fn new(nodes: Vec<SocketAddr>, tls: Option<ClientTls>, credentials: Credentials) -> Endpoints {
        assert!(!nodes.is_empty(), "a clerk needs an endpoint");
        let channel = ChannelConfig { tls, ..ChannelConfig::lan() };
        let login = credentials.into_login(None);
        let pool = || {
            Pool::new(PoolConfig { channel: channel.clone(), ..PoolConfig::default() })
                .with_login(login.clone())
        };
        Endpoints {
            pool: pool(),
            watching: pool(),
            nodes,
            leader: Spin::new(None),
            next: AtomicUsize::new(0),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// The way to a node that need not be one of the list.
    pub(super) fn channel(&self, node: SocketAddr) -> Channel {
        self.pool.channel(node)
    }

    /// The way to a node, by its place in the list, for watches.
    pub(super) fn watching_channel(&self, node: usize) -> Channel {
        self.watching.channel(self.nodes[node])
    }

    /// Sends a batch of one request to the node that seems best and notes what the answer says
    /// about the leader.
    pub(super) fn execute(&self, batch: &[Request], deadline: Instant, read_mode: ReadMode) -> Attempt {
        assert_eq!(batch.len(), 1, "a clerk sends one request at a time");
        let node = self.choose();
        let options = Options {
            no_forward: false,
            read_mode,
            reply_bytes: FRAME_BYTES,
            frame_bytes: FRAME_BYTES,
            deadline,
        };
        let attempt = match requests::execute(&self.in_trace(node), batch, options) {
            Ok(Answers { mut answers, leader }) => {
                let answer = answers.remove(0);
                let stale =
                    is_refusal(&answer, Refusal::LeaderUnreachable) || is_refusal(&answer, Refusal::NoLeader);
                let leader = leader.parse().ok().filter(|_| !stale);
                self.leader.lock(|known| *known = leader);
                return Attempt::Answered(answer);
            }
            Err(Failure::BadReply(reason)) => Attempt::Lost(reason),
            Err(Failure::Call(error)) => classify(error),
        };
        self.pass_over(node);
        attempt
    }

    /// Asks the node that seems best. If it does not answer, another one is asked the next time.
    pub(super) fn ask<T>(&self, call: impl FnOnce(Channel) -> Result<T, CallError>) -> Result<T, CallError> {
        let node = self.choose();
        call(self.pool.channel(node)).inspect_err(|_| self.pass_over(node))
    }

    /// Has the node that seems best execute the first of some programs.
    pub(super) fn run(
        &self,
        batch: &[Program],
        deadline: Instant,
        read_mode: ReadMode,
    ) -> Result<Vec<ProgramAnswer>, programs::Failure> {
        let node = self.choose();
        programs::run(&self.in_trace(node), batch, deadline, FRAME_BYTES, read_mode, false)
            .inspect_err(|_| self.pass_over(node))
    }

    /// The way to a node for commands. They belong to the trace that the program works in, if there
    /// is one.
    fn in_trace(&self, node: SocketAddr) -> Intercepted<Channel, PassContext> {
        Intercepted::new(self.pool.channel(node), PassContext)
    }

    /// A node that did not answer is not the leader to ask next.
    fn pass_over(&self, node: SocketAddr) {
        self.leader.lock(|known| {
            if *known == Some(node) {
                *known = None;
            }
        });
        self.next.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn status(&self, node: SocketAddr, deadline: Instant) -> Result<NodeStatus, ClerkError> {
        let lost = |error: CallError| ClerkError::NotAppended { reason: error.to_string() };
        let response = self.client(node).status(&StatusRequest {}, deadline).map_err(lost)?;
        serde_json::from_str(&response.json)
            .map_err(|error| ClerkError::Invalid { message: format!("status cannot be decoded: {error}") })
    }

    pub(super) fn health(&self, node: SocketAddr, deadline: Instant) -> Result<Health, ClerkError> {
        let lost = |error: CallError| ClerkError::NotAppended { reason: error.to_string() };
        ask_health(self.pool.channel(node), deadline).map_err(lost)
    }

    fn choose(&self) -> SocketAddr {
        let leader = self.leader.lock(|leader| *leader);
        leader.unwrap_or_else(|| self.nodes[self.next.load(Ordering::Relaxed) % self.nodes.len()])
    }

    fn client(&self, node: SocketAddr) -> KvClient {
        KvClient::new(self.pool.channel(node))
    }
}
