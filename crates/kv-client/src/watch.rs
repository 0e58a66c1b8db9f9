//! Watches: every change of some keys, in order, also when connections break and nodes stop.
//!
//! ```no_run
//! use std::ops::ControlFlow;
//!
//! use kv_client::{BlockingClerk, ClerkConfig, Watch};
//!
//! let clerk = BlockingClerk::new(vec!["127.0.0.1:21920".parse()?], ClerkConfig::default())?;
//! clerk.watch(Watch::prefix("user:"), |changes, next| {
//!     for change in changes {
//!         println!("{change:?}");
//!     }
//!     println!("a watch from revision {next} on would continue this one");
//!     ControlFlow::Continue(())
//! })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use fiber_runtime::JoinHandle;
use fiber_runtime::sync::{channel, oneshot};
use kv_protocol::command::change::Scope;
use kv_protocol::command::{Change, Event};
use kv_protocol::slots::{SHARD_BIT, ShardId, SlotEpoch, Slots};
use kv_protocol::wire::proto::WatchRequest;

use super::coverage::Coverage;
use super::stream::{News, Stream};
use super::{Clerk, WatchError};

/// Which changes to watch. Keys of the first database are watched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    key: Bytes,
    is_prefix: bool,
    from: u64,
}

impl Watch {
    /// The changes of one key, after the first call of the function that sees them.
    pub fn key(key: impl Into<Bytes>) -> Watch {
        Watch { key: key.into(), is_prefix: false, from: 0 }
    }

    /// The changes of all keys that begin with `prefix`, after the first call of the function that
    /// sees them.
    pub fn prefix(prefix: impl Into<Bytes>) -> Watch {
        Watch { is_prefix: true, ..Watch::key(prefix) }
    }

    /// Begins with the changes of this revision instead: one behind that of a transaction or a
    /// write, or the one that an earlier watch was to continue with.
    #[must_use]
    pub fn from(self, revision: u64) -> Watch {
        Watch { from: revision, ..self }
    }
}

impl Clerk {
    /// Gives `see` every change of some keys in the order of their revisions, until it breaks off.
    /// The second argument is the revision with which a later watch can continue; some of its
    /// changes may have been seen already. `see` is called without changes when the watch has
    /// begun, and at least every few seconds.
    ///
    /// If a node is lost, another one continues the watch. The nodes keep a limited number of
    /// changes (`watch_history_bytes` in the conf file).
    ///
    /// In a cluster with shards, the watch follows its keys when they move. The changes of each key
    /// and of each shard keep their order, but revisions of different shards have none. If several
    /// shards have keys of a prefix, no revision continues the watch, and the removal of all keys
    /// of one shard ends it with [`WatchError::Compacted`]. A prefix with a hash tag is in one
    /// shard.
    ///
    /// # Errors
    /// See [`WatchError`].
    pub fn watch(
        &self,
        watch: Watch,
        mut see: impl FnMut(&[Change], u64) -> ControlFlow<()>,
    ) -> Result<(), WatchError> {
        let Watch { key, is_prefix, from } = watch;
        let (mut streams, mut coverage) = self.begin_watch(Scope { key, is_prefix }, from)?;
        // Where a later watch can continue, if anywhere.
        let mut resumption = from;
        loop {
            match streams.next() {
                (_, News::SlotEpoch(epoch, answer)) => {
                    streams.waiting.push((epoch, answer));
                    let lost =
                        |reason: &str| WatchError::Lost { reason: reason.to_owned(), next: resumption };
                    streams.follow(&mut coverage).map_err(lost)?;
                }
                (shard, News::Changes(changes, next)) => {
                    let is_whole = coverage.is_whole(shard);
                    // It would stand for the keys of the other shards, too.
                    let flush = changes.iter().position(|it| !is_whole && it.event == Event::AllRemoved);
                    if see(&changes[..flush.unwrap_or(changes.len())], next).is_break() {
                        return Ok(());
                    }
                    if let Some(from) = flush.map(|index| changes[index].revision) {
                        return Err(WatchError::Compacted { from, oldest: from + 1 });
                    }
                    resumption = if is_whole { next } else { 0 };
                }
                (_, News::OtherLog) => {
                    let reason = "its cluster was recovered or replaced, or has become a shard of another one. \
                                  Read the keys again";
                    return Err(WatchError::Lost { reason: reason.to_owned(), next: 0 });
                }
                (_, News::Failed(WatchError::Lost { reason, .. })) => {
                    return Err(WatchError::Lost { reason, next: resumption });
                }
                (_, News::Failed(WatchError::Compacted { from: 0, oldest })) => {
                    return Err(WatchError::Compacted { from: resumption, oldest });
                }
                (_, News::Failed(error)) => return Err(error),
            }
        }
    }

    /// Opens streams that together have each slot of `scope` once.
    fn begin_watch(&self, scope: Scope, from: u64) -> Result<(Streams<'_>, Coverage), WatchError> {
        let watched = Slots::of_scope(&scope);
        let endpoints = &self.shared.endpoints;
        let mut attempts = self.attempts();
        loop {
            let (sender, news) = channel::bounded(1);
            let scope = scope.clone();
            let fibers = BTreeMap::new();
            let mut streams = Streams { clerk: self, scope, fibers, waiting: Vec::new(), sender, news };
            let shards =
                if from == 0 { endpoints.owners(&watched) } else { vec![(from >> SHARD_BIT) as ShardId] };
            shards.iter().for_each(|shard| streams.open(*shard, from, None));
            while streams.waiting.len() < shards.len() {
                match streams.next().1 {
                    News::SlotEpoch(epoch, answer) => streams.waiting.push((epoch, answer)),
                    News::Failed(error) => return Err(error),
                    News::Changes(..) | News::OtherLog => unreachable!("a stream waits at its first holding"),
                }
            }
            if let Some(mut coverage) = Coverage::begin(&watched, streams.waiting.iter().map(|(it, _)| it)) {
                streams.follow(&mut coverage).expect("the first holdings change nothing");
                return Ok((streams, coverage));
            }
            if from != 0 {
                let reason = format!(
                    "the cluster is sharded, and revision {from} is of shard {}, which did not have all of these \
                     keys: watch from now on, and read the keys again",
                    shards[0]
                );
                return Err(WatchError::Refused { reason });
            }
            endpoints.ask_for_map(self.attempt_deadline(&attempts));
            if !attempts.pause() {
                return Err(WatchError::Lost { reason: "a move of slots does not end".to_owned(), next: 0 });
            }
        }
    }
}

/// The streams of one watch, each on a fiber. They end when this is dropped.
struct Streams<'a> {
    clerk: &'a Clerk,
    scope: Scope,
    fibers: BTreeMap<ShardId, JoinHandle<()>>,
    /// The epochs at which streams wait.
    waiting: Vec<(SlotEpoch, oneshot::Sender<()>)>,
    sender: channel::Sender<(ShardId, News)>,
    news: channel::Receiver<(ShardId, News)>,
}

impl Streams<'_> {
    fn open(&mut self, shard: ShardId, from: u64, after_move: Option<u64>) {
        let Scope { key, is_prefix } = self.scope.clone();
        let clerk = self.clerk.clone();
        let request = WatchRequest { key, is_prefix, from, skip: 0 };
        let stream = Stream { shard, request, after_move, news: self.sender.clone() };
        self.fibers.insert(shard, fiber_runtime::spawn(move || stream.run(&clerk)));
    }

    fn next(&self) -> (ShardId, News) {
        self.news.recv().expect("it has a sender itself")
    }

    /// Lets the streams go on that may, ends those without slots, and opens those of new owners.
    fn follow(&mut self, coverage: &mut Coverage) -> Result<(), &'static str> {
        let mut index = 0;
        while let Some((epoch, _)) = self.waiting.get(index) {
            if !coverage.pass(epoch)? {
                index += 1;
                continue;
            }
            let (epoch, answer) = self.waiting.swap_remove(index);
            // Without an answer, the stream ends.
            if coverage.needs(epoch.shard) {
                let _ = answer.send(());
            }
            index = 0;
        }
        while let Some((shard, after_move)) = coverage.next_stream() {
            self.open(shard, 0, Some(after_move));
        }
        Ok(())
    }
}

impl Drop for Streams<'_> {
    fn drop(&mut self) {
        self.fibers.values().for_each(JoinHandle::cancel);
    }
}
