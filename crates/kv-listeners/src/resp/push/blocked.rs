//! `Blocked`: the clients of this node that wait in a blocking command, by their request IDs.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use fiber_runtime::select;
use fiber_runtime::sync::{Notify, Spin};
use kv_node::group::Sockets;
use kv_process::net::stream::Stream;
use kv_protocol::command::random;
use rustc_hash::FxHashMap;

/// Why a client stops waiting without a reply. A later variant replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::resp) enum End {
    Timeout,
    /// `CLIENT UNBLOCK ... ERROR`
    Error,
    /// The connection may close soon, and the client would then resend an executed write.
    Interrupted,
    /// The server stops.
    Stopping,
    /// The node drains, and sends this cluster client to the leader.
    Moved,
    /// The client has left.
    Disconnected,
}

pub(in crate::resp) struct Blocked {
    mailboxes: Spin<FxHashMap<u64, Arc<Mailbox>>>,
    pub(in crate::resp) sockets: Arc<Sockets>,
    /// It begins at random, so the request IDs of all nodes and all their starts differ.
    next: AtomicU64,
    /// Other shards recognise the request IDs of this process by it. It is not 0.
    pub(in crate::resp) first_request_id: u64,
    /// Clients that the leader has confirmed as blocked, and those that `CLIENT PAUSE` holds.
    pub(in crate::resp) count: AtomicUsize,
}

/// What happens to one client while it waits.
#[derive(Default)]
pub(in crate::resp) struct Mailbox {
    socket: Weak<Stream>,
    pub(in crate::resp) mail: Spin<Mail>,
    pub(in crate::resp) news: Notify,
}

#[derive(Default)]
pub(in crate::resp) struct Mail {
    /// Set while the connection waits.
    pub(in crate::resp) connection: Option<u64>,
    /// The newest event, with the index of its entry: a reply, or empty for "ask again".
    pub(in crate::resp) event: Option<(u64, Bytes)>,
    pub(in crate::resp) end: Option<End>,
}

impl Mailbox {
    pub(in crate::resp) fn new(socket: &Arc<Stream>) -> Mailbox {
        Mailbox { socket: Arc::downgrade(socket), ..Mailbox::default() }
    }

    /// Whether the worker has seen neither input nor a close since the last read.
    pub(super) fn is_socket_quiet(&self) -> bool {
        self.socket.upgrade().is_some_and(|socket| {
            select! {
                _ = on(socket.new_input()) => false,
                default => true,
            }
        })
    }

    fn put(&self, change: impl FnOnce(&mut Mail)) {
        self.mail.lock(change);
        self.news.notify_one();
    }

    pub(in crate::resp) fn end(&self, end: End) {
        self.put(|mail| mail.end = mail.end.max(Some(end)));
    }
}

impl Blocked {
    pub(in crate::resp) fn new(sockets: Arc<Sockets>) -> Blocked {
        let first_request_id = (random::any() >> 2) + 1;
        Blocked {
            mailboxes: Spin::default(),
            sockets,
            first_request_id,
            next: AtomicU64::new(first_request_id),
            count: AtomicUsize::new(0),
        }
    }
}

impl Blocked {
    /// Returns a new request ID, whose events go to `mailbox`.
    pub(in crate::resp) fn register(&self, mailbox: &Arc<Mailbox>) -> u64 {
        let request_id = self.next.fetch_add(1, Ordering::Relaxed);
        let former = self.mailboxes.lock(|all| all.insert(request_id, Arc::clone(mailbox)));
        assert!(former.is_none(), "request {request_id} is registered twice");
        self.sockets.insert(request_id, mailbox.socket.clone());
        request_id
    }

    pub(in crate::resp) fn unregister(&self, request_id: u64) {
        self.sockets.remove(request_id);
        let removed = self.mailboxes.lock(|all| all.remove(&request_id));
        assert!(removed.is_some(), "ticket {request_id} is not registered");
    }

    fn all(&self) -> Vec<Arc<Mailbox>> {
        let mut all = Vec::from_iter(self.mailboxes.lock(|all| all.clone()));
        // After a failover, the clients ask again in the order in which they came.
        all.sort_unstable_by_key(|(request_id, _)| *request_id);
        all.into_iter().map(|(_, mailbox)| mailbox).collect()
    }

    pub(in crate::resp) fn deliver(&self, request_id: u64, index: u64, reply: Bytes) {
        // Under the lock, so that no event reaches a mailbox which has another request ID by now.
        let mailbox = self.mailboxes.lock(|all| {
            let mailbox = all.get(&request_id)?;
            mailbox.mail.lock(|mail| mail.event = mail.event.take().max(Some((index, reply))));
            Some(Arc::clone(mailbox))
        });
        if let Some(mailbox) = mailbox {
            mailbox.news.notify_one();
        }
    }

    pub(in crate::resp) fn wake_all(&self) {
        self.all().iter().for_each(|mailbox| mailbox.news.notify_one());
    }

    /// Ends the wait of a connection. Returns whether it has waited.
    pub(in crate::resp) fn unblock(&self, connection: u64, end: End) -> bool {
        self.unblock_each(|id| id == connection, end)
    }

    /// Ends the waits of the connections whose ID `is_meant`. Returns whether there was one.
    pub(in crate::resp) fn unblock_each(&self, is_meant: impl Fn(u64) -> bool, end: End) -> bool {
        let mut meant = self.all();
        meant.retain(|mailbox| mailbox.mail.lock(|mail| mail.connection).is_some_and(&is_meant));
        meant.iter().for_each(|mailbox| mailbox.end(end));
        !meant.is_empty()
    }
}
