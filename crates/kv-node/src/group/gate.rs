//! `Gate`: holds the writes of all clients, at whichever port, while a node saves its keys for the
//! last time.
//!
//! ```text
//!   the node that stops            executor                        a client's write
//!   closes the gate
//!   queues an empty task ────────► returns the clients' jobs ────► waits at the gate
//!                                  from now on
//!   has all earlier writes ◄────── answers the task after them
//! ```
//!
//! The executor looks at the gate, and not the client, because a client could queue its job after
//! the task. The leader's own tasks pass, because reads wait for them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use fiber_runtime::sync::Notify;
use kv_protocol::command::Error;

use super::Group;
use super::operation::BackgroundTask;
use super::options::RequestOptions;

#[derive(Default)]
pub(super) struct Gate {
    /// Relaxed: the queue of the executor and `changed` order it.
    is_closed: AtomicBool,
    /// The gate has opened, or the group stops.
    pub(super) changed: Notify,
}

impl Group {
    /// Holds the writes of clients until [`Group::release_writes`]. Returns when all earlier ones
    /// are applied. A held write is refused at its deadline, or when the group stops.
    ///
    /// # Errors
    /// This node does not lead, or a write is in flight at `deadline`. Writes are held anyway.
    pub fn hold_writes(&self, deadline: Instant) -> Result<(), Error> {
        self.gate.is_closed.store(true, Ordering::Relaxed);
        let answers = self.execute(&[BackgroundTask::Evict], RequestOptions::until(deadline))?;
        answers.into_iter().collect()
    }

    pub fn release_writes(&self) {
        self.gate.is_closed.store(false, Ordering::Relaxed);
        self.gate.changed.notify_all();
    }

    #[inline]
    pub fn holds_writes(&self) -> bool {
        self.gate.is_closed.load(Ordering::Relaxed)
    }

    /// Waits while writes are held, at most until `deadline`.
    #[cold]
    pub(super) fn wait_at_gate(&self, deadline: Instant) {
        let changed = self.gate.changed.notified();
        if self.holds_writes() && !self.is_stopping() {
            changed.wait_until(deadline);
        }
    }
}
