//! The changes that one shard has for a watch. If a node is lost, another one continues.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::time::Duration;

use fiber_rpc::{CallError, Channel, Code};
use fiber_runtime::sync::{channel, oneshot};
use fiber_runtime::{time, with_timeout};
use kv_protocol::command::Change;
use kv_protocol::slots::{ShardId, SlotEpoch};
use kv_protocol::wire::proto::{KvWatchClient, WatchRequest};
use kv_protocol::wire::shards::{AFTER_MOVE, SHARD};
use kv_protocol::wire::{SIGN_OF_LIFE, Tagged, change, epoch, is_refusal};

use super::{Clerk, WatchError, sessions};

/// Time for one call. The next one continues it.
const CALL_TIME: Duration = Duration::from_secs(24 * 60 * 60);

/// How long a node may be silent before the stream leaves it. A large value takes its time on a
/// slow line; a connection that is broken ends earlier.
const SILENCE: Duration = SIGN_OF_LIFE.saturating_mul(30);

/// What a stream reports. It begins with an epoch.
pub(super) enum News {
    /// The slots of the shard from now on. The stream waits until the watch has answered.
    SlotEpoch(SlotEpoch, oneshot::Sender<()>),
    /// Changes of keys, and the revision that comes next.
    Changes(Vec<Change>, u64),
    /// The nodes belong to another cluster or shard now, so the revisions that the watch has seen
    /// mean nothing there. The stream ends.
    OtherLog,
    Failed(WatchError),
}

pub(super) struct Stream {
    pub(super) shard: ShardId,
    /// Says where the next call continues.
    pub(super) request: WatchRequest,
    /// The move of slots after which the stream begins, until a revision is known. See
    /// [`AFTER_MOVE`].
    pub(super) after_move: Option<u64>,
    pub(super) news: channel::Sender<(ShardId, News)>,
}

/// How a call has ended without an error.
enum End {
    /// The watch has stopped listening.
    Enough,
    Compacted {
        oldest: u64,
    },
    /// The node belongs to another shard, so the clerk needs the slot map.
    OtherShard,
    /// See [`News::OtherLog`].
    OtherLog,
    /// The node has ended the call, or is silent. The text is the reason.
    Other(&'static str),
}

/// How far a stream has come.
#[derive(Default)]
struct Progress {
    /// The index of the last epoch. Each call repeats it.
    epoch: Option<u64>,
    /// The first cluster ID that a node has reported.
    cluster: Option<NonZeroU64>,
    has_news: bool,
}

impl Stream {
    /// Reports until nothing listens any more, or no node continues.
    pub(super) fn run(mut self, clerk: &Clerk) {
        if let Err(error) = self.continue_at_any_node(clerk) {
            // The watch may have ended.
            let _ = self.news.send((self.shard, News::Failed(error)));
        }
    }

    fn continue_at_any_node(&mut self, clerk: &Clerk) -> Result<(), WatchError> {
        let endpoints = &clerk.shared.endpoints;
        // Any node will do, so watches are spread over them.
        let mut node = (sessions::fraction() * endpoints.members(self.shard).len() as f64) as usize;
        let mut attempts = clerk.attempts();
        let mut progress = Progress::default();
        let mut without = BTreeSet::new();
        let mut oldest = u64::MAX;
        let mut has_met_other_shard = false;
        loop {
            let members = endpoints.members(self.shard);
            node = (node + 1) % members.len();
            let end = self.follow(endpoints.watching_channel(&members[node]), &mut progress);
            let is_other_shard = matches!(end, Ok(End::OtherShard));
            // A loading node may have taken all the time to find that out.
            let starts_anew =
                std::mem::take(&mut progress.has_news) || (is_other_shard && !has_met_other_shard);
            has_met_other_shard |= is_other_shard;
            if starts_anew {
                attempts = clerk.attempts();
                without = BTreeSet::new();
                oldest = u64::MAX;
            }
            // A watch has no deadline, so the end of its last call is always the reason to report.
            attempts.reason.clear();
            match end {
                Ok(End::Enough) => return Ok(()),
                Ok(End::Compacted { oldest: found }) => {
                    oldest = oldest.min(found);
                    without.insert(node);
                    if without.len() < members.len() {
                        // Another node may have more.
                        continue;
                    }
                    return Err(WatchError::Compacted { from: self.request.from, oldest });
                }
                Ok(End::OtherLog) => {
                    self.send(News::OtherLog);
                    return Ok(());
                }
                Ok(End::OtherShard) => {
                    attempts.note_silence(format!("the node is not of shard {}", self.shard))
                }
                Ok(End::Other(reason)) => attempts.note_silence(reason.to_owned()),
                Err(CallError::Remote(status)) if is_refusal(&status) => {
                    return Err(WatchError::Refused { reason: status.to_string() });
                }
                Err(CallError::Remote(status)) if status.message() == kv_protocol::wire::ASK_A_DATA_NODE => {
                    without.insert(node);
                    if without.len() >= members.len() && oldest < u64::MAX {
                        return Err(WatchError::Compacted { from: self.request.from, oldest });
                    }
                    attempts.note_silence(status.to_string());
                }
                Err(error) => attempts.note_silence(error.to_string()),
            }
            if is_other_shard || endpoints.has_shards() {
                endpoints.ask_for_map(clerk.attempt_deadline(&attempts));
            }
            if !attempts.pause() {
                return Err(match oldest {
                    u64::MAX => WatchError::Lost { reason: attempts.reason, next: self.request.from },
                    _ => WatchError::Compacted { from: self.request.from, oldest },
                });
            }
        }
    }

    /// Takes the parts of one call.
    fn follow(&mut self, channel: Channel, progress: &mut Progress) -> Result<End, CallError> {
        // The pool may close a channel that nothing else holds.
        let caller = Tagged::on(Tagged::on(channel, SHARD, Some(self.shard)), AFTER_MOVE, self.after_move);
        let client = KvWatchClient::new(caller);
        let mut parts = client.watch(&self.request, time::now() + CALL_TIME)?;
        loop {
            let Ok(part) = with_timeout(SILENCE, || parts.recv()) else {
                return Ok(End::Other("the node does not answer"));
            };
            if matches!(&part, Err(CallError::Remote(it)) if it.code() == Code::InvalidArgument) {
                return Ok(End::OtherShard);
            }
            let Some(part) = part? else { return Ok(End::Other("the node has ended the watch")) };
            if part.oldest > 0 {
                return Ok(End::Compacted { oldest: part.oldest });
            }
            let Some((found, cluster)) = part.changes.first().and_then(epoch) else {
                let Some(changes) = part.changes.into_iter().map(change).collect() else {
                    return Ok(End::Other(
                        "the node runs a newer release, and reports changes that this one does not know",
                    ));
                };
                self.request.from = part.from;
                self.request.skip = part.skip;
                progress.has_news = true;
                if self.send(News::Changes(changes, part.from)) {
                    continue;
                }
                return Ok(End::Enough);
            };
            progress.cluster = progress.cluster.or(cluster);
            if found.shard != self.shard || (cluster.is_some() && cluster != progress.cluster) {
                return Ok(End::OtherLog);
            }
            self.request.from = part.from;
            self.request.skip = part.skip;
            self.after_move = None;
            if progress.epoch < Some(found.index) {
                progress.epoch = Some(found.index);
                progress.has_news = true;
                let (answer, answered) = oneshot::channel();
                if !self.send(News::SlotEpoch(found, answer)) || answered.recv().is_err() {
                    return Ok(End::Enough);
                }
            }
        }
    }

    /// Returns whether the watch still listens.
    fn send(&self, news: News) -> bool {
        self.news.send((self.shard, news)).is_ok()
    }
}
