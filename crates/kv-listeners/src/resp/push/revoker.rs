//! `Revoker`: ends the connections whose login or lasting state a change of the users revokes.
//!
//! It runs before the node delivers events and before a client's batch, if the users have changed
//! since its last run. So no message, invalidation or monitored command that follows a change
//! reaches a client that has lost its right.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fiber_runtime::sync::Mutex;
use kv_store::acl::Directory;

use super::queue::PushQueues;
use super::tracking::TrackingTable;
use crate::listener::{Connection, Listener};
use crate::resp::access::{Access, Login};
use crate::resp::client::Client;

pub(in crate::resp) struct Revoker {
    access: Arc<Access>,
    listener: Arc<Listener<Client>>,
    push_queues: Arc<PushQueues>,
    tracking_table: Arc<TrackingTable>,
    /// [`Access::user_changes`] before the last run that has ended.
    changes: AtomicU64,
    /// The users of that run. The lock is held during a run.
    users: Mutex<Arc<Directory>>,
}

impl Revoker {
    pub(in crate::resp) fn new(
        access: &Arc<Access>,
        listener: &Arc<Listener<Client>>,
        push_queues: &Arc<PushQueues>,
        tracking_table: &Arc<TrackingTable>,
    ) -> Arc<Revoker> {
        Arc::new(Revoker {
            access: Arc::clone(access),
            listener: Arc::clone(listener),
            push_queues: Arc::clone(push_queues),
            tracking_table: Arc::clone(tracking_table),
            changes: AtomicU64::new(0),
            users: Mutex::new(access.users()),
        })
    }

    /// Returns when the changes of the users so far have had their effect on all connections.
    pub(in crate::resp) fn enforce(&self) {
        let changes = self.access.user_changes();
        if changes == self.changes.load(Ordering::SeqCst) && !self.access.has_joined() {
            return;
        }
        let mut last = self.users.lock();
        let has_joined = self.access.has_joined();
        let users = self.access.users();
        if has_joined || !Arc::ptr_eq(&last, &users) {
            for connection in self.listener.list().iter().filter(|it| !it.data.is_changing_users()) {
                let is_over = |login: Login| {
                    (has_joined && login.is_foreign_to(&users))
                        || login.is_revoked(&users, || connection.data.lasting())
                };
                if connection.data.login().is_some_and(is_over) {
                    self.end(connection);
                }
            }
        }
        if has_joined {
            self.access.forget_join();
        }
        *last = users;
        self.changes.fetch_max(changes, Ordering::SeqCst);
    }

    /// The fiber of the connection ends later, so its pushes are cut off here.
    fn end(&self, connection: &Connection<Client>) {
        if connection.data.shown.lock(|shown| shown.is_tracking()) {
            self.tracking_table.track(connection.id, None);
        }
        if let Some(push_queue) = self.push_queues.push_queue(connection.id) {
            push_queue.cut_off("its user is deleted, or has lost a right that it uses");
        }
        connection.kill();
    }
}
