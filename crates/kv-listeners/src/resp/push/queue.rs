//! `PushQueue`: the output of a client that gets more than its replies: a monitor, a subscriber, a
//! cache.
//!
//! ```text
//!   its own replies ────────────┐
//!   commands of others ─────────┼──► PushQueue ──► fiber "client-feed" ──► socket
//!   messages, invalidations ────┘
//! ```
//!
//! Nobody waits for such a client. If it reads too slowly, its push queue grows to a limit, and its
//! connection ends.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::io::Write as _;
use std::sync::Arc;
use std::time::Instant;

use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::{Fiber, FiberBuilder, JoinHandle, time};
use kv_process::net::stream::Stream;
use kv_process::runtime::has_stack_for_helper;
use kv_store::redis::monitor::{Monitor, Monitors};
use kv_values::budget::{Account, Budget, Charge, Part};

use crate::resp::config::Config;
use crate::resp::encode::{Output, Version};
use crate::resp::metrics::Metrics;

/// The approximate size of the blocks in which lines are gathered and sent.
const BLOCK_BYTES: usize = 64 * 1024;

/// A client with less in its push queue is not cut off because of what waits for others.
const SPARED_BYTES: usize = 1024 * 1024;

/// The subscribers of a message of this length or more share one copy.
const SHARED_BYTES: usize = 8 * 1024;

/// Called when the socket has the reply of a blocking command. Dropped if that never happens.
pub(in crate::resp) type OnSent = Box<dyn FnOnce() + Send>;

/// Bytes that are sent together.
#[derive(Clone)]
pub(in crate::resp) enum Block {
    Own(Vec<u8>),
    Shared(Arc<(Vec<u8>, Charge)>),
}

impl Block {
    fn bytes(&self) -> &[u8] {
        match self {
            Block::Own(bytes) => bytes,
            Block::Shared(shared) => &shared.0,
        }
    }

    fn shared_bytes(&self) -> usize {
        if let Block::Shared(shared) = self { shared.0.len() } else { 0 }
    }
}

/// What waits for one client.
pub(in crate::resp) struct PushQueue {
    /// The number of the client's connection.
    pub(in crate::resp) connection: u64,
    /// The fiber that owns the connection.
    fiber: Fiber,
    push_queues: Arc<PushQueues>,
    account: Account,
    waiting: Spin<Waiting>,
    /// Notified when something was added, and when nothing follows.
    changed: Notify,
}

#[derive(Default)]
struct Waiting {
    blocks: VecDeque<Block>,
    /// There while pushes must not overtake the replies that are being made.
    held: Option<VecDeque<Block>>,
    /// The invalidations for another connection that wait as `held` does.
    redirected: Vec<Box<dyn FnOnce() + Send>>,
    /// The bytes of `blocks` and `held`, and of those that are being sent.
    bytes: usize,
    /// The part of `bytes` that is in shared blocks.
    shared_bytes: usize,
    /// The charge for its own blocks, and its stake in the shared ones.
    charges: Option<(Charge, Charge)>,
    /// Since when `bytes` has exceeded the soft limit for subscribers.
    full_since: Option<Instant>,
    /// Nothing is sent while the leader has yet to count new subscriptions.
    is_corked: bool,
    /// The sender ends, because the connection moves to another worker.
    is_moving: bool,
    /// The blocking commands whose replies are in `blocks`, each with the index of its block.
    waits: BTreeMap<usize, OnSent>,
    state: State,
    is_monitor: bool,
    is_subscribed: bool,
    version: Version,
}

impl Waiting {
    /// A block ends with the reply of a blocking command, to show whether that is sent.
    fn may_extend(&self) -> bool {
        self.waits.last_key_value().is_none_or(|(last, _)| last + 1 < self.blocks.len())
    }

    fn charge(&mut self) {
        assert!(self.shared_bytes <= self.bytes, "{} of {} bytes are shared", self.shared_bytes, self.bytes);
        let Some((own, stake)) = &mut self.charges else { return };
        own.move_to(match (self.is_monitor, self.is_subscribed) {
            (true, _) => Part::Monitors,
            (false, true) => Part::Subscribers,
            (false, false) => Part::Backlogs,
        });
        // Blocks grow by doubling, and the allocator is slow to reuse what another thread frees.
        own.set(2 * (self.bytes - self.shared_bytes));
        stake.set(self.shared_bytes);
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// Nothing follows.
    Complete,
    /// The client was too slow, or is gone.
    Broken,
}

/// What is added to a push queue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A command that `MONITOR` shows.
    Line,
    /// A message or an invalidation.
    Push,
    /// Replies to commands of the client itself.
    Replies,
}

impl Monitor for PushQueue {
    fn show(&self, line: &[u8]) {
        self.add(line.to_vec(), Kind::Line, None);
    }

    fn end(&self) {
        self.waiting.lock(|waiting| waiting.is_monitor = false);
    }
}

/// The push queues of one listener, and their limits.
pub(in crate::resp) struct PushQueues {
    config: Arc<Config>,
    budget: Arc<Budget>,
    metrics: Arc<Metrics>,
    /// By the ID of the connection.
    all: Spin<BTreeMap<u64, Arc<PushQueue>>>,
}

impl PushQueues {
    pub(in crate::resp) fn new(
        config: &Arc<Config>,
        budget: &Arc<Budget>,
        metrics: &Arc<Metrics>,
    ) -> Arc<PushQueues> {
        Arc::new(PushQueues {
            config: Arc::clone(config),
            budget: Arc::clone(budget),
            metrics: Arc::clone(metrics),
            all: Spin::default(),
        })
    }

    pub(in crate::resp) fn len(&self) -> usize {
        self.all.lock(|all| all.len())
    }

    pub(in crate::resp) fn push_queue(&self, connection: u64) -> Option<Arc<PushQueue>> {
        self.all.lock(|all| all.get(&connection).cloned())
    }
}

impl PushQueue {
    /// The dialect in which pushes are encoded.
    pub(in crate::resp) fn version(&self) -> Version {
        self.waiting.lock(|waiting| waiting.version)
    }

    pub(in crate::resp) fn is_subscribed(&self) -> bool {
        self.waiting.lock(|waiting| waiting.is_subscribed)
    }

    /// Returns the block of a message, for this push queue and others.
    pub(in crate::resp) fn message(&self, bytes: Vec<u8>) -> Block {
        if bytes.len() < SHARED_BYTES {
            return Block::Own(bytes);
        }
        let charge = self.push_queues.budget.charge(Part::Subscribers).of(bytes.len());
        Block::Shared(Arc::new((bytes, charge)))
    }

    /// Adds an invalidation.
    pub(in crate::resp) fn push(&self, bytes: Vec<u8>) {
        self.add(bytes, Kind::Push, None);
    }

    /// Whether the connection is making replies that its invalidations must not overtake.
    pub(super) fn holds_pushes(&self) -> bool {
        self.waiting.lock(|waiting| waiting.held.is_some())
    }

    /// Calls `redirect` after the replies that are being made, or at once if there are none.
    pub(super) fn after_replies(&self, redirect: Box<dyn FnOnce() + Send>) {
        let mut redirect = Some(redirect);
        self.waiting.lock(|waiting| waiting.redirected.extend(redirect.take_if(|_| waiting.held.is_some())));
        redirect.into_iter().for_each(|redirect| redirect());
    }

    /// Adds a message, if it `is_wanted` at that moment. Returns whether the sender must be woken.
    pub(super) fn push_message(&self, block: &Block, is_wanted: impl FnOnce() -> bool) -> bool {
        self.append(Cow::Borrowed(block), Kind::Push, None, is_wanted)
    }

    pub(super) fn wake_sender(&self) {
        self.changed.notify_one();
    }

    fn add(&self, bytes: Vec<u8>, kind: Kind, on_sent: Option<OnSent>) {
        self.append(Cow::Owned(Block::Own(bytes)), kind, on_sent, || true);
        self.changed.notify_one();
    }

    /// Returns whether no other block has waited for the sender, which must then be woken. Ends the
    /// connection if too much waits.
    fn append(
        &self,
        mut block: Cow<'_, Block>,
        kind: Kind,
        mut on_sent: Option<OnSent>,
        is_wanted: impl FnOnce() -> bool,
    ) -> bool {
        let config = &self.push_queues.config;
        let now = time::recent();
        let mut is_first = false;
        let all = usize::try_from(self.push_queues.metrics.backlog_bytes.get()).unwrap_or(0);
        let length = block.bytes().len();
        if length > BLOCK_BYTES {
            // Copied here and not under the lock.
            block.to_mut();
        }
        let is_too_much = self.waiting.lock(|waiting| {
            if waiting.state != State::Open || (kind == Kind::Line && !waiting.is_monitor) || !is_wanted() {
                return None;
            }
            let together = waiting.bytes + length;
            let exceeds = |limit: usize| (1..together).contains(&limit);
            waiting.full_since =
                exceeds(config.soft_subscriber_backlog_bytes).then(|| waiting.full_since.unwrap_or(now));
            let is_slow = exceeds(config.max_subscriber_backlog_bytes)
                || waiting.full_since.is_some_and(|since| now > since + config.soft_subscriber_backlog_time);
            // Subscribers share their large messages, so the budget limits their sum.
            if together > config.max_client_backlog_bytes
                || (together > SPARED_BYTES && all > config.max_backlog_bytes && !waiting.is_subscribed)
                || (is_slow && kind == Kind::Push && waiting.is_subscribed)
            {
                return Some(true);
            }
            is_first = waiting.blocks.is_empty();
            let may_extend = waiting.may_extend();
            waiting.shared_bytes += block.shared_bytes();
            let blocks = match &mut waiting.held {
                Some(held) if kind == Kind::Push => held,
                _ => &mut waiting.blocks,
            };
            match (blocks.back_mut(), &*block) {
                (Some(Block::Own(last)), Block::Own(part))
                    if may_extend && last.len() + length <= BLOCK_BYTES =>
                {
                    last.extend_from_slice(part)
                }
                _ => blocks.push_back(block.into_owned()),
            }
            if let Some(on_sent) = on_sent.take() {
                let last = waiting.blocks.len() - 1;
                let other = waiting.waits.insert(last, on_sent);
                assert!(other.is_none(), "block {last} ends with the replies of two blocking commands");
            }
            waiting.bytes = together;
            waiting.charge();
            Some(false)
        });
        match is_too_much {
            None => {}
            Some(false) => {
                self.push_queues.metrics.backlog_bytes.add(length as i64);
                if self.account.is_evicted() {
                    // Its fiber may not run before many more messages are delivered.
                    self.give_up();
                }
            }
            Some(true) if kind == Kind::Line => self.cut_off("it reads the output of MONITOR too slowly"),
            Some(true) => self.cut_off("it reads its messages and replies too slowly"),
        }
        is_first
    }

    /// Ends the connection.
    pub(in crate::resp) fn cut_off(&self, reason: &str) {
        let was_intact = self.give_up();
        if was_intact {
            tracing::warn!(
                target: "kvserver::resp::push::queue",
                connection = self.connection,
                "client disconnected: {reason}"
            );
            self.fiber.cancel();
        }
    }

    fn start_sender(self: &Arc<Self>, stream: &Stream) -> JoinHandle<()> {
        let this = Arc::clone(self);
        let stream = stream.share();
        FiberBuilder::new().name("client-feed").spawn_local(move || {
            if has_stack_for_helper() { this.send(&stream) } else { this.cut_off("few stacks are left") }
        })
    }

    /// Sends what is added until nothing follows, or until the client is too slow.
    fn send(&self, mut stream: &Stream) {
        loop {
            let mut is_subscribed = false;
            let (blocks, mut waits, state) = self.waiting.lock(|waiting| {
                is_subscribed = waiting.is_subscribed;
                match waiting.state {
                    _ if waiting.is_moving => (VecDeque::new(), BTreeMap::new(), State::Complete),
                    State::Open if waiting.is_corked => Default::default(),
                    state => (std::mem::take(&mut waiting.blocks), std::mem::take(&mut waiting.waits), state),
                }
            });
            if blocks.is_empty() {
                if matches!(state, State::Complete | State::Broken) {
                    return;
                }
                self.changed.wait();
                continue;
            }
            for (index, block) in blocks.into_iter().enumerate() {
                let timeout = self.push_queues.config.time_to_send(block.bytes().len());
                // As in Redis, a subscriber may pause for as long as its backlog is within the
                // limits.
                stream.set_write_deadline((!is_subscribed).then(|| time::now() + timeout));
                if stream.write_all(block.bytes()).and_then(|()| stream.flush()).is_err() {
                    self.give_up();
                    return self.fiber.cancel();
                }
                if let Some(on_sent) = waits.remove(&index) {
                    on_sent();
                }
                if self.note_sent(block) == State::Broken {
                    return;
                }
            }
        }
    }

    fn note_sent(&self, block: Block) -> State {
        let bytes = block.bytes().len();
        let shared_bytes = block.shared_bytes();
        drop(block);
        let (counted, state) = self.waiting.lock(|waiting| {
            let counted = bytes.min(waiting.bytes);
            waiting.bytes -= counted;
            if waiting.state != State::Broken {
                assert_eq!(counted, bytes, "more was sent than was queued");
                waiting.shared_bytes -= shared_bytes;
                waiting.charge();
            }
            (counted, waiting.state)
        });
        self.push_queues.metrics.backlog_bytes.add(-(counted as i64));
        state
    }

    /// Drops what waits. Nothing more is added. False if this was done before. The charges stay
    /// until the push queue is dropped, because the sender may still hold blocks.
    fn give_up(&self) -> bool {
        let (unsent, bytes, state) = self.waiting.lock(|waiting| {
            let state = std::mem::replace(&mut waiting.state, State::Broken);
            let unsent = (
                std::mem::take(&mut waiting.blocks),
                waiting.held.take(),
                std::mem::take(&mut waiting.redirected),
                std::mem::take(&mut waiting.waits),
            );
            (unsent, std::mem::take(&mut waiting.bytes), state)
        });
        self.push_queues.metrics.backlog_bytes.add(-(bytes as i64));
        drop(unsent);
        state != State::Broken
    }
}

/// The connection's end of its push queue. All that the client gets goes through that from now on.
/// Dropping it ends the push queue.
pub(in crate::resp) struct PushHandle {
    pub(in crate::resp) push_queue: Arc<PushQueue>,
    /// `None` during a move, and once [`PushHandle::finish`] waits for its end.
    sender: Option<JoinHandle<()>>,
    sending: Fiber,
    monitors: Arc<Monitors>,
}

impl PushHandle {
    /// Called on the fiber that serves the connection, which `owner` may have lent it.
    pub(in crate::resp) fn begin(
        push_queues: &Arc<PushQueues>,
        monitors: &Arc<Monitors>,
        account: &Account,
        stream: &Stream,
        connection: u64,
        owner: Fiber,
        version: Version,
    ) -> PushHandle {
        let charges = Some((account.charge(Part::Backlogs), account.stake()));
        let push_queue = Arc::new(PushQueue {
            connection,
            fiber: owner,
            push_queues: Arc::clone(push_queues),
            account: account.clone(),
            waiting: Spin::new(Waiting { charges, version, ..Waiting::default() }),
            changed: Notify::new(),
        });
        push_queues.all.lock(|all| all.insert(connection, Arc::clone(&push_queue)));
        let sender = push_queue.start_sender(stream);
        PushHandle {
            push_queue,
            monitors: Arc::clone(monitors),
            sending: sender.fiber().clone(),
            sender: Some(sender),
        }
    }

    /// Ends the sender before a move to another worker. False if it still has something to send.
    pub(in crate::resp) fn pause(&mut self) -> bool {
        // The sender has yet to write the last replies.
        fiber_runtime::yield_last();
        let is_moving = self.push_queue.waiting.lock(|waiting| {
            waiting.is_moving = waiting.bytes == 0 && waiting.state == State::Open;
            waiting.is_moving
        });
        if is_moving {
            self.push_queue.wake_sender();
            drop(self.sender.take().map(JoinHandle::join));
        }
        is_moving
    }

    /// Starts a sender on this worker, after [`PushHandle::pause`].
    pub(in crate::resp) fn resume(&mut self, stream: &Stream) {
        tracing::debug!(target: "kvserver::resp::push::queue", "a push queue has moved");
        assert!(self.sender.is_none(), "a push queue has one sender");
        self.push_queue.waiting.lock(|waiting| waiting.is_moving = false);
        self.sending = self.sender.insert(self.push_queue.start_sender(stream)).fiber().clone();
    }

    /// From now on, the client is shown all commands. No reply leaves before that: the sender runs
    /// on this worker.
    pub(in crate::resp) fn monitor(&self) {
        self.push_queue.waiting.lock(|waiting| waiting.is_monitor = true);
        self.monitors.add(self.push_queue.connection, self.push_queue.clone());
    }

    /// Adds replies after what was pushed so far.
    pub(in crate::resp) fn push(&self, replies: &mut Output) {
        if !replies.is_empty() {
            self.push_queue.add(replies.take(), Kind::Replies, None);
        }
    }

    /// Adds the reply of a blocking command after what was pushed so far, and holds `on_sent` until
    /// the reply is sent.
    pub(in crate::resp) fn push_taken(&self, reply: &mut Output, on_sent: OnSent) {
        self.push_queue.add(reply.take(), Kind::Replies, Some(on_sent));
    }

    /// Makes all output wait, or ends that.
    pub(in crate::resp) fn cork(&self, is_corked: bool) {
        self.push_queue.waiting.lock(|waiting| waiting.is_corked = is_corked);
        self.push_queue.changed.notify_one();
    }

    /// Notes the state of the client. With `holds`, pushes wait until a call without it.
    pub(in crate::resp) fn update(&self, version: Version, is_subscribed: bool, holds: bool) {
        let mut redirected = Vec::new();
        let has_released = self.push_queue.waiting.lock(|waiting| {
            waiting.version = version;
            waiting.is_subscribed = is_subscribed;
            if holds {
                waiting.held.get_or_insert_default();
                return false;
            }
            let Some(mut held) = waiting.held.take() else { return false };
            redirected = std::mem::take(&mut waiting.redirected);
            let has_pushes = !held.is_empty();
            // One write: a cache that has the reply to its own command has the invalidation, too.
            if waiting.may_extend()
                && let Some(Block::Own(replies)) = waiting.blocks.back_mut()
                && let Some(Block::Own(pushes)) = held.front()
                && replies.len() + pushes.len() <= BLOCK_BYTES
            {
                replies.extend_from_slice(pushes);
                held.pop_front();
            }
            waiting.blocks.extend(held);
            has_pushes
        });
        if has_released {
            self.push_queue.changed.notify_one();
        }
        redirected.into_iter().for_each(|redirect| redirect());
    }

    /// Shows nothing more, and waits until the client has taken everything. False if it does not.
    pub(in crate::resp) fn finish(mut self) -> bool {
        self.monitors.remove(self.push_queue.connection);
        let bytes = self.push_queue.waiting.lock(|waiting| {
            if waiting.state != State::Broken {
                waiting.state = State::Complete;
            }
            waiting.bytes
        });
        self.push_queue.changed.notify_one();
        let sender = self.sender.take().expect("it is there until the feed ends");
        let has_ended = sender.join_timeout(self.push_queue.push_queues.config.time_to_send(bytes));
        matches!(has_ended, Ok(Ok(())))
            && self.push_queue.waiting.lock(|waiting| waiting.state) == State::Complete
    }
}

impl Drop for PushHandle {
    fn drop(&mut self) {
        let push_queues = &self.push_queue.push_queues;
        let connection = self.push_queue.connection;
        self.monitors.remove(connection);
        drop(push_queues.all.lock(|all| all.remove(&connection)));
        // Also if this connection was ended while it waited for the sender.
        self.sending.cancel();
        self.push_queue.give_up();
    }
}
