//! The serving side of `KvWatch`: a fiber for each watch sends the changes that this node has
//! applied.
//!
//! ```text
//!   store::Changes ──► copies of some changes ──► waits while the client takes no more
//!        ▲                                              │
//!        └───────────── the next revision ◄─────────────┘   one part is kept for it meanwhile
//! ```
//!
//! A shard has the changes of its own slots only. A clerk that names the shard gets its
//! [epochs](kv_protocol::slots::SlotEpoch) among the changes, and follows the slots. Another watch
//! ends with an error as soon as the shard lacks one of its slots.

use std::time::Duration;

use fiber_rpc::typed::TypedOutgoing;
use fiber_rpc::{CallContext, Code, Status};
use fiber_runtime::{time, with_timeout, yield_now};
use kv_node::auth::rights::Rights;
use kv_protocol::command::change::Scope;
use kv_protocol::slots::{FIRST_SHARD, SHARD_BIT, ShardId, Slots};
use kv_protocol::wire::proto::{KeyChange, WatchPart, WatchRequest};
use kv_protocol::wire::shards::{AFTER_MOVE, SHARD};
use kv_protocol::wire::{SIGN_OF_LIFE, epoch_change, tag};
use kv_store::keyspace::{Compacted, WatchCursor};
use raft_core::replica::Replica;

use super::kv::KvService;
use super::{DEFAULT_DEADLINE, gate, proto};

/// Most watches of a node.
const MAX_WATCHES: usize = 10_000;

/// Bytes of changes in one message; a single change may take more.
const PART_BYTES: usize = 64 << 10;

/// The time that a client has to take a large part. After it the client loses its watch, and may
/// continue it.
const LARGE_TIMEOUT: Duration = Duration::from_secs(60);

fn unavailable(reason: impl ToString) -> Status {
    Status::new(Code::Unavailable, reason.to_string())
}

fn other_shard(own: ShardId) -> Status {
    Status::invalid_argument(format!("the watch is for another shard than {own}"))
}

impl KvService {
    /// Returns where a watch begins in the log of this shard, and the shard's id as revisions have
    /// it.
    fn first_cursor(&self, cx: &CallContext, request: &WatchRequest) -> Result<(WatchCursor, u64), Status> {
        let store = &self.group.store;
        let applied = || self.barrier.revision_now(time::now() + DEFAULT_DEADLINE).map_err(unavailable);
        if !self.group.knows_shard() {
            applied()?;
        }
        let shard = store.routes().map_or(FIRST_SHARD, |routes| routes.own.shard);
        let bits = u64::from(shard) << SHARD_BIT;
        if tag(cx, SHARD).is_some_and(|named: ShardId| named != shard)
            || (request.from != 0 && (request.from ^ bits) >> SHARD_BIT != 0)
        {
            return Err(other_shard(shard));
        }
        let cursor = match (request.from, tag(cx, AFTER_MOVE)) {
            (0, None) => WatchCursor::at(applied()? + 1),
            (0, Some(number)) => {
                let gain = || store.changes().first_gain_after(number);
                let gain = if gain().is_some() { gain() } else { applied().map(|_| gain())? };
                WatchCursor::at(gain.ok_or_else(|| unavailable("the node has not applied the move yet"))?)
            }
            (revision, _) => {
                // The epochs up to there must be known.
                if revision ^ bits > store.view().published() + 1 {
                    applied()?;
                }
                WatchCursor {
                    revision: revision ^ bits,
                    seen: usize::try_from(request.skip).unwrap_or(usize::MAX),
                }
            }
        };
        Ok((cursor, bits))
    }
}

impl proto::KvWatch for KvService {
    /// A watch only reads, and gives up its place among `MAX_WATCHES` as soon as its client
    /// leaves.
    fn is_interruptible(&self, _: &str) -> bool {
        true
    }

    fn watch(
        &self,
        cx: &CallContext,
        request: WatchRequest,
        parts: TypedOutgoing<WatchPart>,
    ) -> Result<(), Status> {
        let changes = self.group.store.changes();
        let too_many =
            || Status::new(Code::Overloaded, format!("this node has {MAX_WATCHES} watches already"));
        let _watching = changes.begin_watch(MAX_WATCHES).ok_or_else(too_many)?;
        let scope = Scope { key: request.key.clone(), is_prefix: request.is_prefix };
        let check =
            |rights: Option<Rights>| rights.map_or(Ok(()), |it| it.check_watch(&scope).map_err(gate::denied));
        check(self.rights(cx)?)?;
        let (mut cursor, shard_bits) = self.first_cursor(cx, &request)?;
        let part = |changes, cursor: WatchCursor| WatchPart {
            changes,
            from: cursor.revision | shard_bits,
            skip: cursor.seen as u64,
            oldest: 0,
        };
        let mut next_sign = time::now();
        let mut last_epoch = None;
        loop {
            let notifier = changes.notifier();
            // In this order, so that no epoch among the changes is missed.
            let news = changes.after(cursor, &scope, PART_BYTES);
            let news = news.and_then(|found| Ok((found, changes.next_epoch(last_epoch, cursor)?)));
            let ((mut found, mut next), epoch) = match news {
                Ok(news) => news,
                Err(Compacted { oldest }) => {
                    return parts.send(&WatchPart { oldest: oldest | shard_bits, ..WatchPart::default() });
                }
            };
            match epoch {
                Some(epoch) if epoch.index <= cursor.revision => {
                    // The cluster has become a shard while the watch began. If it does so later,
                    // the client gets the epoch: after an error it would continue at shard 0.
                    if last_epoch.is_none() && u64::from(epoch.shard) << SHARD_BIT != shard_bits {
                        return Err(other_shard(epoch.shard));
                    }
                    if cx.metadata().get(SHARD).is_some() {
                        let cluster = self.group.replica.get().map_or(0, Replica::cluster);
                        parts.send(&part(vec![epoch_change(&epoch, cluster)], cursor))?;
                    } else if !Slots::of_scope(&scope).without(&epoch.slots).is_empty() {
                        let reason = "the cluster is sharded, and other shards have keys of this watch: use a \
                                      client of 0.6.0 or later";
                        return Err(Status::invalid_argument(reason));
                    }
                    last_epoch = Some(epoch.index);
                    continue;
                }
                Some(epoch) if epoch.index <= next.revision => {
                    found.retain(|change| change.revision < epoch.index);
                    next = WatchCursor::at(epoch.index);
                }
                _ => {}
            }
            let has_moved = next != cursor;
            cursor = next;
            if self.group.stop.has_begun() {
                return Err(unavailable("the node is stopping"));
            }
            if found.is_empty() && time::now() < next_sign {
                if has_moved {
                    // Other keys have changed. There may be many more changes.
                    yield_now();
                } else {
                    notifier.wait_until(next_sign);
                }
                continue;
            }
            if self.group.store.routes().is_some_and(|routes| !routes.own.is_active()) {
                return Err(unavailable("the shard waits for a repair, or is fenced"));
            }
            match found.last() {
                Some(change) => self.barrier.await_leader(change.revision).map_err(unavailable)?,
                // A node that hears from no leader may be far behind.
                None => self.reporter.readiness().map_err(unavailable)?,
            }
            // The user may have lost its right. This node may be behind, so the leader decides.
            if gate::known_rights(&self.auth, cx).and_then(|user| check(self.with_renames(cx, user))).is_err()
            {
                check(self.rights(cx)?)?;
            }
            found.iter_mut().for_each(|change| change.revision |= shard_bits);
            let changes: Vec<KeyChange> = found.into_iter().map(KeyChange::from).collect();
            let is_large = changes.iter().any(|change| change.value.len() > PART_BYTES);
            let part = part(changes, cursor);
            if is_large {
                let _room = self.group.store.changes().large_parts.acquire();
                with_timeout(LARGE_TIMEOUT, || parts.send(&part))
                    .unwrap_or_else(|_| Err(unavailable("the client does not take a large value")))?;
            } else {
                parts.send(&part)?;
            }
            next_sign = time::now() + SIGN_OF_LIFE;
        }
    }
}
