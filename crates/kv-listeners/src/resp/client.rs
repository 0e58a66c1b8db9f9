//! `Client`: the part of a connection that other fibers see.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::Call;
use kv_protocol::command::events::Topic;
use kv_store::redis::blocking;

use super::access::{Lasting, Login};
use super::inbox::Inbox;

/// What other connections may see of one (`CLIENT LIST`).
#[derive(Default)]
pub(crate) struct Client {
    pub(super) shown: Spin<Shown>,
    /// Bytes of the requests that are executed.
    pub(super) input_bytes: AtomicUsize,
    /// Relaxed: no other data depends on it.
    is_in_pipeline: AtomicBool,
    /// Relaxed: those who read it look again.
    is_blocked_after_write: AtomicBool,
    /// It checks its own rights after the change, so that it gets its reply before it is ended.
    is_changing_users: AtomicBool,
    login: Spin<Option<Login>>,
    pub(super) subscriptions: Spin<Names>,
    /// The command in which it is blocked.
    blocked_in: Spin<Option<Arc<Call>>>,
    pub(super) inbox: Inbox,
}

/// What a client subscribes to, for each topic.
pub(super) type Names = [BTreeSet<Bytes>; Topic::ALL.len()];

#[derive(Clone, Default)]
pub(super) struct Shown {
    pub(super) name: Bytes,
    pub(super) library: Bytes,
    pub(super) library_version: Bytes,
    pub(super) command: &'static str,
    pub(super) resp3: bool,
    pub(super) database: u8,
    /// The client is shown the commands of others.
    pub(super) is_monitor: bool,
    /// It has sent `PSYNC` or `SYNC`, and gets the data.
    pub(super) is_replica: bool,
    /// How many commands wait for EXEC, in a transaction.
    pub(super) queued: Option<usize>,
    /// How many keys it watches. The count ends with the watch.
    pub(super) watched: Weak<usize>,
    /// See `redirection` in `local/tracking.rs`.
    pub(super) redirect: Option<i64>,
    /// It tracks keys with `BCAST`.
    pub(super) has_broadcasts: bool,
}

impl Shown {
    pub(super) fn is_tracking(&self) -> bool {
        self.redirect.is_some_and(|redirect| redirect >= 0)
    }
}

impl Client {
    /// Notes the bytes of the requests that are executed.
    pub(super) fn note_input(&self, bytes: usize) {
        // Relaxed: no other data depends on it.
        self.input_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn note_pipeline(&self, is_in_pipeline: bool) {
        self.is_in_pipeline.store(is_in_pipeline, Ordering::Relaxed);
    }

    /// Whether the client had sent more than its last answered batch. It may resend all of that.
    pub(super) fn is_in_pipeline(&self) -> bool {
        self.is_in_pipeline.load(Ordering::Relaxed)
    }

    /// Notes who the client is.
    pub(super) fn note_login(&self, login: &Login) {
        let old = self.login.lock(|own| own.replace(login.clone()));
        drop(old);
    }

    pub(super) fn note_changing_users(&self, is_changing: bool) {
        self.is_changing_users.store(is_changing, Ordering::SeqCst);
    }

    pub(super) fn is_changing_users(&self) -> bool {
        self.is_changing_users.load(Ordering::SeqCst)
    }

    /// Who the client is. Nothing before its connection is served.
    pub(super) fn login(&self) -> Option<Login> {
        self.login.lock(|login| login.clone())
    }

    pub(super) fn change_subscriptions<T>(&self, change: impl FnOnce(&mut Names) -> T) -> T {
        self.subscriptions.lock(change)
    }

    pub(super) fn is_subscriber(&self) -> bool {
        self.subscriptions.lock(|all| all.iter().any(|names| !names.is_empty()))
    }

    /// The keys for which it is blocked, each with its database.
    pub(super) fn awaited_keys(&self) -> Vec<(u8, Bytes)> {
        let database = self.shown.lock(|shown| shown.database);
        let call = self.blocked_in.lock(|call| call.clone());
        call.iter().flat_map(|call| blocking::awaited_keys(&call.words)).map(|key| (database, key)).collect()
    }

    pub(super) fn is_replica(&self) -> bool {
        self.shown.lock(|shown| shown.is_replica)
    }

    /// Whether it begins a push queue for what is in its [`Inbox`].
    pub(super) fn watches_inbox(&self) -> bool {
        self.shown.lock(|shown| shown.resp3 && !shown.is_replica) && self.blocked_in.lock(|it| it.is_none())
    }

    /// Whether its request waits for others: it is blocked, is a replica, or asks a Sentinel.
    /// A client that is blocked after a write does not count, because its wait can be interrupted.
    pub(super) fn is_waiting(&self) -> bool {
        (self.blocked_in.lock(|call| call.is_some()) && !self.is_blocked_after_write())
            || self.shown.lock(|shown| shown.is_replica || shown.command.starts_with("sentinel"))
    }

    /// Whether it is blocked within a pipeline that must not be sent again.
    pub(super) fn is_blocked_after_write(&self) -> bool {
        self.is_blocked_after_write.load(Ordering::Relaxed)
    }

    pub(super) fn note_blocked(&self, call: Option<Arc<Call>>, is_after_write: bool) {
        self.is_blocked_after_write.store(is_after_write, Ordering::Relaxed);
        drop(self.blocked_in.lock(|own| std::mem::replace(own, call)));
    }

    pub(super) fn lasting(&self) -> Lasting {
        let all = ["subscribe", "psubscribe", "ssubscribe"]
            .into_iter()
            .zip(self.subscriptions.lock(|all| all.clone()));
        let subscriptions =
            all.flat_map(|(command, names)| names.into_iter().map(move |name| vec![command.into(), name]));
        let (is_monitor, is_tracking, replication) = self
            .shown
            .lock(|shown| (shown.is_monitor, shown.is_tracking(), shown.is_replica.then_some(shown.command)));
        let requests = subscriptions
            .chain(is_monitor.then(|| vec!["monitor".into()]))
            .chain(is_tracking.then(|| vec!["client".into(), "tracking".into()]))
            .chain(replication.map(|command| vec![command.into()]))
            // These commands use no database.
            .map(|words| Call { database: 0, words })
            .chain(self.blocked_in.lock(|call| call.clone()).map(Arc::unwrap_or_clone))
            .collect();
        Lasting { requests, is_replica: replication.is_some(), is_tracking }
    }

    /// The name that the client has given itself.
    pub(super) fn name(&self) -> Bytes {
        self.shown.lock(|shown| shown.name.clone())
    }
}
