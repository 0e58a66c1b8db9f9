//! One backup of all shards. Each shard pins a state, and the dumps of these states are joined if
//! they have each slot exactly once. So slots may move meanwhile. It is not one moment across
//! shards. A partial backup leaves out the slots that no shard serves, and names them.
//!
//! The backup is one file, so a restore needs no slot map. All data passes through one node.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fiber_runtime::sync::channel;
use fiber_runtime::{FiberBuilder, time, with_timeout};
use kv_process::runtime::at_once;
use kv_process::sorting::SharedSort as _;
use kv_protocol::slots::{FIRST_SHARD, Routes, ShardId, Slots};
use kv_protocol::wire::proto::{DumpRequest, KvBackupClient};
use kv_protocol::wire::shards::SHARD;
use kv_protocol::wire::{DUMP_TIME, Extent, Tagged};
use kv_store::keyspace::Pin;
use kv_store::keyspace::dump::{Dump, Joined, Parts};

use super::inquiries::Inquiries;
use super::replica_sets::Topology;
use crate::forward::barrier::ReadBarrier;
use crate::forward::leaders::identity;
use crate::group::Group;
use crate::peers::connections::{Peers, target_at};
use crate::shards::Shards;

/// Pause before the states are pinned again.
const PAUSE: Duration = Duration::from_millis(10);

/// How long slots must be missing before a partial backup leaves them out. A move is faster.
const GAP_TIME: Duration = Duration::from_secs(1);

/// The slots that a shard serves and their keys, or why it does not send them.
type Begun = Result<(Slots, Parts), String>;

pub struct Dumper {
    peers: Arc<Peers>,
    group: Arc<Group>,
    shards: Arc<Shards>,
    barrier: Arc<ReadBarrier>,
    topology: Arc<Topology>,
    inquiries: Arc<Inquiries>,
}

impl Dumper {
    pub fn new(
        peers: &Arc<Peers>,
        group: &Arc<Group>,
        shards: &Arc<Shards>,
        barrier: &Arc<ReadBarrier>,
        topology: &Arc<Topology>,
        inquiries: &Arc<Inquiries>,
    ) -> Arc<Dumper> {
        Arc::new(Dumper {
            peers: Arc::clone(peers),
            group: Arc::clone(group),
            shards: Arc::clone(shards),
            barrier: Arc::clone(barrier),
            topology: Arc::clone(topology),
            inquiries: Arc::clone(inquiries),
        })
    }

    /// Returns a backup with every write that was acknowledged before the call. Each attempt may
    /// take `timeout`, and the first that begins after that time is the last.
    ///
    /// # Errors
    /// Why it cannot begin.
    pub fn dump_all(&self, extent: Extent, timeout: Duration) -> Result<Parts, String> {
        let end = time::now() + timeout;
        let mut gap: Option<(Slots, Instant)> = None;
        loop {
            let began = time::now();
            let pin = self.barrier.state_now(began + timeout).map_err(|error| error.to_string())?;
            let Some(routes) = pin.routes() else { return Ok(Dump::new(pin).into_parts()) };
            let dumps = self.begin_dumps(pin, &routes, began + timeout);
            let served = || dumps.iter().flatten().map(|(slots, _)| slots);
            let missing = served().fold(Slots::all(), |left, slots| left.without(slots));
            gap.take_if(|(earlier, _)| *earlier != missing);
            let (_, since) = gap.get_or_insert_with(|| (missing.clone(), began));
            let is_enough = missing.is_empty() || (extent == Extent::Partial && began >= *since + GAP_TIME);
            if is_enough && Slots::all().without(&missing).is_divided_among(served()) {
                return Ok(Box::new(Joined::new(
                    dumps.into_iter().flatten().map(|(_, parts)| parts),
                    missing,
                )));
            }
            let problem = dumps.into_iter().find_map(Result::err);
            if began >= end || self.group.is_stopping() {
                let breach =
                    || self.inquiries.breaches(&routes.map).into_iter().next().map(|breach| breach.message);
                let problem =
                    problem.or_else(breach).unwrap_or_else(|| "a move of slots does not end".to_owned());
                return Err(match extent {
                    Extent::Whole => {
                        format!("{problem}. `kvctl backup --partial` saves the slots that are served")
                    }
                    Extent::Partial => problem,
                });
            }
            time::sleep(PAUSE);
        }
    }

    /// Has all shards with slots begin their dumps. The first that succeeds has the users and the
    /// functions: that of shard 0, or else the own one.
    fn begin_dumps(&self, pin: Pin, Routes { own, .. }: &Routes, deadline: Instant) -> Vec<Begun> {
        let mut ids = BTreeSet::from_iter(self.shards.ids(true));
        ids.insert(FIRST_SHARD);
        ids.remove(&own.shard);
        let mut dumps = at_once(ids, |shard| self.dump_remote(own.cluster, shard, deadline));
        let dump = Dump::of_shard(pin, own);
        if own.shard != FIRST_SHARD && dumps[0].is_ok() {
            dumps.push(Ok((own.served(), dump.into_parts())));
        } else {
            dumps.insert(0, Ok((own.served(), dump.with_shared().into_parts())));
        }
        dumps
    }

    /// Has a member of another shard begin its dump, a follower if possible.
    fn dump_remote(&self, cluster: u64, shard: ShardId, deadline: Instant) -> Begun {
        let mut result = Err("no node answers".to_owned());
        if let Some(description) = self.topology.describe_shard(shard, PAUSE) {
            let mut members: Vec<_> =
                description.members.iter().filter(|it| !description.down.contains(&it.id)).collect();
            members.shared_sort_by_key(|member| Some(member.id) == description.leader);
            for member in members {
                let deadline = deadline.min(time::now() + self.group.leader_timeout());
                result =
                    result.or_else(|_| self.dump_at(&member.rpc, identity(cluster, shard), shard, deadline));
            }
        }
        result.map_err(|problem| format!("shard {shard}: {problem}"))
    }

    fn dump_at(&self, address: &str, identity: u64, shard: ShardId, deadline: Instant) -> Begun {
        // A dump that waits for its turn fills its connection, so it shares that with nothing.
        let pool = self.peers.private_pool();
        let channel = pool.channel_to(&target_at(address).ok_or("a member has no address")?);
        let client = KvBackupClient::new(Tagged::on(channel, SHARD, Some(identity)));
        let begin = || {
            let mut stream = client.dump(&DumpRequest {}, time::now() + DUMP_TIME)?;
            stream.recv().map(|first| (first, stream))
        };
        let (first, mut stream) = with_timeout(deadline.saturating_duration_since(time::now()), begin)
            .map_err(|_| format!("{address} does not answer"))?
            .map_err(|error| error.to_string())?;
        let slots = first.and_then(|part| str::from_utf8(&part.commands).ok()?.parse().ok());
        let slots = slots.ok_or_else(|| format!("{address} does not name its slots"))?;
        // The parts may be taken on a thread that writes a file.
        let (sender, parts) = channel::bounded(1);
        let receive = move || {
            let _connection = (pool, client);
            while let Some(part) = stream.recv().transpose() {
                let part = part.map(|part| part.commands);
                let part = part.map_err(|error| io::Error::other(format!("shard {shard}: {error}")));
                let has_failed = part.is_err();
                if sender.send(part).is_err() || has_failed {
                    return;
                }
            }
        };
        FiberBuilder::new().name("dump").spawn(receive).detach();
        Ok((slots, Box::new(std::iter::from_fn(move || parts.recv().ok()))))
    }
}
