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

use std::sync::Arc;

use fiber_rpc::{CallError, Code};
use kv_protocol::command::{Error, KeyPage, Read, Refusal};
use kv_protocol::wire::proto::{self, KvScanClient, PageRequest};

use super::barrier::ReadBarrier;
use super::decision::{Retry, needs_other_leader};
use super::forwarder::{Destination, Forwarder, LeaderCall, LeaderRequest};
use super::in_flight::Callee;
use crate::group::{Group, RequestOptions};
use crate::peers::connections::Peers;

pub struct Scanner {
    peers: Arc<Peers>,
    group: Arc<Group>,
    forwarder: Arc<Forwarder>,
    barrier: Arc<ReadBarrier>,
}

impl Scanner {
    pub fn new(
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        forwarder: &Arc<Forwarder>,
        barrier: &Arc<ReadBarrier>,
    ) -> Arc<Scanner> {
        Arc::new(Scanner {
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            forwarder: Arc::clone(forwarder),
            barrier: Arc::clone(barrier),
        })
    }

    /// See `Execute::scan`.
    pub fn scan_keys(&self, from: u64, limit: u32, options: RequestOptions) -> Result<KeyPage, Error> {
        self.refuse_in_shard()?;
        self.forwarder.send(Destination::Own, &PageQuery { scanner: self, from, limit }, options)?
    }

    /// A shard has only some of the keys. `SCAN` as a program has those of all shards.
    fn refuse_in_shard(&self) -> Result<(), Error> {
        let message = || "the cluster is sharded: use the command SCAN".to_owned();
        self.group.store.routes().map_or(Ok(()), |_| Err(Error::Rejected { message: message() }))
    }
}

struct PageQuery<'a> {
    scanner: &'a Scanner,
    from: u64,
    limit: u32,
}

impl LeaderRequest for PageQuery<'_> {
    /// An error in it is not retried.
    type Output = Result<KeyPage, Error>;

    fn retry(&self) -> Retry {
        Retry::Always
    }

    fn local(&self, options: RequestOptions) -> Result<Self::Output, Error> {
        self.read_after(self.scanner.group.prepare_reads(&[&Read::Count], options))
    }

    fn remote(&self, call: &LeaderCall<'_>) -> Result<Self::Output, Error> {
        let read_mode = proto::ReadMode::from(call.options.read_mode).into();
        let request =
            PageRequest { position: self.from, limit: self.limit, forward: !call.must_lead, read_mode };
        let client = KvScanClient::new(self.scanner.peers.counted(call.channel.clone()));
        let code = match client.page(&request, call.read_deadline()) {
            Ok(page) => {
                return Ok(Ok(KeyPage { keys: page.keys, next: (page.next > 0).then_some(page.next) }));
            }
            Err(CallError::Remote(status)) => status.code(),
            Err(_) => Code::Unavailable,
        };
        match (code, call.to) {
            (Code::UnknownService, Callee::Member(leader)) => {
                self.read_after(self.scanner.barrier.catch_up_with(leader, call.options.deadline))
            }
            (Code::Overloaded, _) => Ok(Err(call.refusal(Refusal::Overloaded))),
            _ => Err(call.refusal(Refusal::LeaderUnreachable)),
        }
    }
}

impl PageQuery<'_> {
    /// Reads the page from the own state, if the wait for that state has succeeded.
    fn read_after(&self, barrier: Result<(), Error>) -> Result<Result<KeyPage, Error>, Error> {
        match barrier {
            Err(error) if needs_other_leader(&error) => Err(error),
            Err(error) => Ok(Err(error)),
            Ok(()) => {
                let page = self.scanner.group.keys()?.scan(self.from, self.limit);
                Ok(self.scanner.refuse_in_shard().map(|()| page))
            }
        }
    }
}
