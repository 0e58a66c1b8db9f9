//! `Redirects`: brings an invalidation to its receiver, which `REDIRECT` may have put at another
//! node.
//!
//! ```text
//!   tracking ──► push queue of the receiver
//!           └──► outbox of its node ──► fiber "redirect" ──► KvClients.Ask ──► push queue there
//! ```
//!
//! A cache that misses an invalidation stays stale. So if an outbox is full, a call fails, or the
//! receiver [does not listen](Receipt::Deaf), the connections that have read the keys are closed,
//! and their clients empty their caches.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fiber_runtime::FiberBuilder;
use fiber_runtime::sync::{Notify, Spin};
use kv_node::shards::word;
use kv_process::runtime::spawn_for;
use kv_process::runtime::stop::Stop;
use kv_protocol::wire::proto::ClientsResponse;
use kv_values::budget::{Budget, Charge, Part};

use super::queue::{PushQueue, PushQueues};
use crate::listener::Listener;
use crate::resp::client::Client;
use crate::resp::encode::{Output, Version};
use crate::resp::inbox::Inbox;
use crate::resp::other_nodes::{OtherNode, OtherNodes, Silence};

/// The first word of the question. Each invalidation follows as its receiver, the number of its
/// keys, and the keys. No keys stand for all keys.
pub(in crate::resp) const INVALIDATE: &str = "invalidate";

/// The first word of the question that announces invalidations. The receiver follows. Nodes of
/// 0.7.0, which drop some invalidations, refuse it.
pub(in crate::resp) const PREPARE: &str = "prepare-redirect";

/// Follows the ID of a receiver in a response if that is [`Receipt::Deaf`].
const DEAF: &str = " deaf";

/// Most bytes that wait for one node. The client whose invalidation does not fit is disconnected.
const OUTBOX_BYTES: usize = 8 << 20;

/// The size at which a call takes no more invalidations.
const CALL_BYTES: usize = 256 << 10;

/// About the memory of an invalidation, and of a key beside its bytes.
const OVERHEAD_BYTES: usize = 64;

/// The connection that `REDIRECT` names.
#[derive(Clone, Debug)]
pub(in crate::resp) struct Receiver {
    pub(in crate::resp) id: u64,
    /// `None` for this node.
    pub(in crate::resp) node: Option<OtherNode>,
}

/// The connection that has turned tracking on.
#[derive(Clone)]
pub(super) struct Reader {
    pub(super) id: u64,
    /// Whether it has read a key since then.
    pub(super) has_read: Arc<AtomicBool>,
}

/// What has become of an invalidation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Receipt {
    Taken,
    /// The receiver cannot send it now, and maybe never: it speaks RESP2 and has not subscribed, or
    /// it is blocked without a push queue. The invalidation waits in its [`Inbox`].
    Deaf,
    Gone,
}

struct Invalidation {
    reader: Reader,
    receiver: u64,
    keys: Vec<Bytes>,
    bytes: usize,
    _charge: Charge,
}

/// What waits for one node.
#[derive(Default)]
struct Outbox {
    waiting: VecDeque<Invalidation>,
    bytes: usize,
    has_fiber: bool,
}

pub(in crate::resp) struct Redirects {
    budget: Arc<Budget>,
    listener: Arc<Listener<Client>>,
    stop: Arc<Stop>,
    push_queues: Arc<PushQueues>,
    other_nodes: Arc<OtherNodes>,
    /// The fiber of an outbox removes it when it is empty.
    outboxes: Spin<BTreeMap<OtherNode, Outbox>>,
    needs_fiber: Notify,
}

impl Redirects {
    pub(in crate::resp) fn new(
        budget: &Arc<Budget>,
        listener: &Arc<Listener<Client>>,
        stop: &Arc<Stop>,
        push_queues: &Arc<PushQueues>,
        other_nodes: &Arc<OtherNodes>,
    ) -> Arc<Redirects> {
        Arc::new(Redirects {
            budget: Arc::clone(budget),
            listener: Arc::clone(listener),
            stop: Arc::clone(stop),
            push_queues: Arc::clone(push_queues),
            other_nodes: Arc::clone(other_nodes),
            outboxes: Spin::default(),
            needs_fiber: Notify::default(),
        })
    }

    pub(in crate::resp) fn start(self: &Arc<Self>) {
        spawn_for(self, "redirects", Self::start_senders);
    }

    /// Ends the fiber, once the server has stopped.
    pub(in crate::resp) fn wake(&self) {
        self.needs_fiber.notify_one();
    }

    /// Prepares the connection that `REDIRECT` names.
    ///
    /// # Errors
    /// Its node may drop invalidations. The text is for the client.
    pub(in crate::resp) fn prepare(&self, receiver: &Receiver) -> Result<(), String> {
        let Some(node) = &receiver.node else {
            self.prepare_here(&word(receiver.id));
            return Ok(());
        };
        match self.other_nodes.ask(node, vec![Bytes::from(PREPARE), word(receiver.id)]) {
            Ok(_) => Ok(()),
            Err(Silence::Refused) => Err(format!(
                "ERR {node} runs a release that may drop invalidations. Redirect to a connection of this node"
            )),
            Err(silence) => Err(node.error(silence)),
        }
    }

    /// Has a connection of this node begin its push queue, if it speaks RESP3.
    pub(in crate::resp) fn prepare_here(&self, id: &[u8]) {
        let client = str::from_utf8(id).ok().and_then(|id| self.listener.get(id.parse().ok()?));
        if let Some(client) = client.filter(|client| client.data.watches_inbox()) {
            client.data.inbox.note_named();
        }
    }

    /// Invalidates keys that `reader` has read, or all keys if there are none. It does not wait.
    pub(super) fn send(&self, reader: &Reader, receiver: Option<&Receiver>, keys: &[&Bytes]) {
        match receiver {
            Some(Receiver { id, node: Some(node) }) => self.queue(node, reader, *id, keys),
            Some(Receiver { id, node: None }) => self.settle(reader, *id, self.push(*id, keys)),
            None => match self.push_queues.push_queue(reader.id) {
                Some(own) if own.version() == Version::Three => own.push(encode(Version::Three, keys)),
                // RESP2 has no message for it. Without a push queue, nothing was read yet.
                _ => self.settle(reader, reader.id, Receipt::Deaf),
            },
        }
    }

    /// Delivers the invalidations of another node. The lines of the response are the receivers that
    /// do not exist or do not listen.
    ///
    /// # Errors
    /// The words are malformed.
    pub(in crate::resp) fn receive(&self, mut words: &[Bytes]) -> Result<ClientsResponse, String> {
        const MALFORMED: &str = "a malformed invalidation";
        let number = |word: &Bytes| str::from_utf8(word).ok()?.parse::<u64>().ok();
        let mut response = ClientsResponse::default();
        while let Some((start, rest)) = words.split_first_chunk() {
            let [Some(receiver), Some(count)] = start.each_ref().map(number) else { break };
            let (keys, rest) = rest.split_at_checked(count as usize).ok_or(MALFORMED)?;
            words = rest;
            let receipt = self.push(receiver, &Vec::from_iter(keys));
            if receipt == Receipt::Taken {
                response.count += 1;
            } else {
                let mark = if receipt == Receipt::Deaf { DEAF } else { "" };
                writeln!(response.lines, "{receiver}{mark}").expect("writing to a String does not fail");
            }
        }
        if words.is_empty() { Ok(response) } else { Err(MALFORMED.into()) }
    }

    /// Gives a redirected invalidation to a connection of this node.
    fn push(&self, receiver: u64, keys: &[&Bytes]) -> Receipt {
        let Some(client) = self.listener.get(receiver).filter(|client| !client.has_left()) else {
            return Receipt::Gone;
        };
        let listening = || self.push_queues.push_queue(receiver).filter(|it| listens(it));
        if let Some(push_queue) = listening() {
            push_queue.push(encode(push_queue.version(), keys));
            return Receipt::Taken;
        }
        // The receiver looks at its inbox after each change of its state, so the state is read
        // after the inbox is filled.
        client.data.inbox.add(keys);
        if let Some(push_queue) = listening() {
            empty_inbox(&client.data.inbox, &push_queue);
            return Receipt::Taken;
        }
        if client.data.watches_inbox() { Receipt::Taken } else { Receipt::Deaf }
    }

    /// Lets a reader know of an invalidation that its receiver has not taken.
    fn settle(&self, reader: &Reader, receiver: u64, receipt: Receipt) {
        match receipt {
            Receipt::Taken => {}
            // A client may turn tracking on first, and subscribe before it reads.
            Receipt::Deaf if !reader.has_read.load(Ordering::SeqCst) => {}
            Receipt::Deaf => self.cut_off(reader, "no connection listens for its invalidations"),
            Receipt::Gone => self.report_broken(reader, receiver),
        }
    }

    /// Reports to a reader that its receiver has left. RESP2 has no such message.
    fn report_broken(&self, reader: &Reader, receiver: u64) {
        let Some(own) = self.push_queues.push_queue(reader.id).filter(|own| own.version() == Version::Three)
        else {
            return self.cut_off(reader, "the receiver of its invalidations has left");
        };
        let mut out = Output::new();
        out.push(2, Version::Three);
        out.bulk(b"tracking-redir-broken");
        out.count(receiver);
        own.push(out.take());
    }

    fn queue(&self, node: &OtherNode, reader: &Reader, receiver: u64, keys: &[&Bytes]) {
        let bytes = OVERHEAD_BYTES + keys.iter().map(|key| OVERHEAD_BYTES + key.len()).sum::<usize>();
        // A key may be part of a large entry, which it must not keep in memory.
        let keys = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
        let charge = self.budget.charge(Part::Tracking).of(bytes);
        let invalidation = Invalidation { reader: reader.clone(), receiver, keys, bytes, _charge: charge };
        let queued = self.outboxes.lock(|outboxes| {
            let outbox = outboxes.entry(node.clone()).or_default();
            if outbox.bytes > 0 && outbox.bytes + bytes > OUTBOX_BYTES {
                return Err(invalidation);
            }
            outbox.bytes += bytes;
            outbox.waiting.push_back(invalidation);
            Ok(outbox.has_fiber)
        });
        match queued {
            Ok(true) => {}
            Ok(false) => self.needs_fiber.notify_one(),
            Err(_) => self.cut_off(reader, &format!("{node} takes its invalidations too slowly")),
        }
    }

    /// Gives each outbox a fiber, until the server stops. A connection whose fiber is cancelled
    /// could start none.
    fn start_senders(self: &Arc<Self>) {
        while !self.stop.has_begun() {
            self.needs_fiber.wait();
            let mut nodes = Vec::new();
            self.outboxes.lock(|outboxes| {
                for (node, outbox) in outboxes.iter_mut().filter(|(_, outbox)| !outbox.has_fiber) {
                    outbox.has_fiber = true;
                    nodes.push(node.clone());
                }
            });
            for node in nodes {
                let this = Arc::clone(self);
                FiberBuilder::new().name("redirect").spawn(move || this.empty_outbox(&node)).detach();
            }
        }
    }

    fn empty_outbox(&self, node: &OtherNode) {
        while let Some(sent) = self.take(node, CALL_BYTES) {
            let mut words = vec![Bytes::from(INVALIDATE)];
            for Invalidation { receiver, keys, .. } in &sent {
                words.extend([word(*receiver), word(keys.len() as u64)]);
                words.extend(keys.iter().cloned());
            }
            let Ok(response) = self.other_nodes.ask(node, words) else {
                // The rest would be as late.
                let rest = self.outboxes.lock(|outboxes| outboxes.remove(node)).unwrap_or_default();
                let reason = format!("{node} does not take its invalidations");
                return sent.iter().chain(&rest.waiting).for_each(|it| self.cut_off(&it.reader, &reason));
            };
            let receipts: BTreeMap<u64, Receipt> = response.lines.lines().filter_map(parse_receipt).collect();
            for Invalidation { reader, receiver, .. } in &sent {
                self.settle(reader, *receiver, receipts.get(receiver).copied().unwrap_or(Receipt::Taken));
            }
        }
    }

    /// Takes invalidations of about `bytes` in total from the outbox for `node`. If that is empty,
    /// removes it instead.
    fn take(&self, node: &OtherNode, bytes: usize) -> Option<Vec<Invalidation>> {
        self.outboxes.lock(|outboxes| {
            let outbox = outboxes.get_mut(node).expect("only its fiber removes an outbox");
            if outbox.waiting.is_empty() {
                outboxes.remove(node);
                return None;
            }
            let left = outbox.bytes.saturating_sub(bytes);
            let mut taken = Vec::new();
            while outbox.bytes > left {
                let next = outbox.waiting.pop_front().expect("the bytes are those of the invalidations");
                outbox.bytes -= next.bytes;
                taken.push(next);
            }
            Some(taken)
        })
    }

    fn cut_off(&self, reader: &Reader, reason: &str) {
        self.push_queues.push_queue(reader.id).inspect(|push_queue| push_queue.cut_off(reason));
    }
}

/// Moves the invalidations in the inbox of a connection to its push queue, if that can send them.
pub(in crate::resp) fn empty_inbox(inbox: &Inbox, push_queue: &PushQueue) {
    if !inbox.is_empty()
        && listens(push_queue)
        && let Some(keys) = inbox.take()
    {
        push_queue.push(encode(push_queue.version(), &Vec::from_iter(&keys)));
    }
}

/// Whether a client can distinguish a redirected invalidation from a reply.
fn listens(push_queue: &PushQueue) -> bool {
    push_queue.version() == Version::Three || push_queue.is_subscribed()
}

fn encode(version: Version, keys: &[&Bytes]) -> Vec<u8> {
    let start: &[&[u8]] = match version {
        Version::Three => &[b"invalidate"],
        Version::Two => &[b"message", b"__redis__:invalidate"],
    };
    let mut out = Output::new();
    out.push(start.len() + 1, version);
    start.iter().for_each(|part| out.bulk(part));
    match keys.len() {
        0 => out.null(version),
        count => out.array(count),
    }
    keys.iter().for_each(|key| out.bulk(key));
    out.take()
}

/// Reads a line of the response of [`Redirects::receive`].
fn parse_receipt(line: &str) -> Option<(u64, Receipt)> {
    let (id, receipt) = line.strip_suffix(DEAF).map_or((line, Receipt::Gone), |id| (id, Receipt::Deaf));
    Some((id.parse().ok()?, receipt))
}
