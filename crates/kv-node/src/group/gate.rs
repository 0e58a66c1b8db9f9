//! `Gate`: holds the writes of all clients, at whichever port, while a node saves its keys for the
//! last time, and during `CLIENT PAUSE`.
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
//!
//! A pause also leaves marks in the log. From them, a new leader continues a pause that it has
//! missed, or has forgotten in a restart.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::time;
use kv_protocol::command::Error;
use kv_protocol::command::reserved::{PAUSE_ALL_SETTING, PAUSE_END_SETTING, PAUSE_LENGTH_SETTING};
use kv_protocol::command::since::PAUSE_MARKS_SINCE;

use super::Group;
use super::operation::{BackgroundTask, Operation};
use super::options::RequestOptions;

#[derive(Default)]
pub(super) struct Gate {
    /// Relaxed: the queue of the executor and `changed` order it.
    is_closed: AtomicBool,
    /// Whether `paused_until` may be set. Relaxed, because that field decides.
    may_be_paused: AtomicBool,
    /// The end of a pause, which holds only the operations that change keys.
    paused_until: Spin<Option<Instant>>,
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
        self.await_earlier_writes(deadline)
    }

    /// Holds the operations that [change keys](Operation::changes_keys) until
    /// `until` or [`Group::end_pause`]. A pause in progress does not become shorter. Returns when
    /// all earlier writes are applied. A held write is refused at its deadline.
    ///
    /// # Errors
    /// This node does not lead, or a write is in flight at `deadline`. Writes are held anyway.
    pub fn pause_writes(&self, until: Instant, deadline: Instant) -> Result<(), Error> {
        self.extend_pause(until);
        self.leading_term()?;
        self.await_earlier_writes(deadline)
    }

    fn extend_pause(&self, until: Instant) {
        self.gate.paused_until.lock(|own| {
            *own = (*own).max(Some(until));
            self.gate.may_be_paused.store(true, Ordering::Relaxed);
        });
    }

    /// Returns the marks of a pause of `length` that begins now, or without one those that end a
    /// pause. `None` while a member could end a pause and leave its marks.
    pub fn pause_marks(&self, length: Option<Duration>, holds_all: bool) -> Option<[(&'static str, i64); 3]> {
        let holds_all = length.is_some() && (holds_all || !self.marked_pause_of_all().is_zero());
        let length = length.map_or(0, |length| length.max(self.marked_pause()).as_millis() as u64);
        let end = if length == 0 { 0 } else { self.clock_ms() + length };
        let marks = [
            (PAUSE_END_SETTING, end.cast_signed()),
            (PAUSE_LENGTH_SETTING, length.cast_signed()),
            (PAUSE_ALL_SETTING, holds_all.into()),
        ];
        self.versions.all_understand(PAUSE_MARKS_SINCE).then_some(marks)
    }

    /// Returns what is left of the pause in the marks.
    fn marked_pause(&self) -> Duration {
        let mark = |name| self.store.view().setting(name).map_or(0, i64::cast_unsigned);
        let left = mark(PAUSE_END_SETTING).saturating_sub(self.clock_ms());
        // A clock that was set back must not revive a pause that is long over.
        if left / 2 > mark(PAUSE_LENGTH_SETTING) { Duration::ZERO } else { Duration::from_millis(left) }
    }

    /// Returns what is left of the pause in the marks, if that holds reads, too.
    pub fn marked_pause_of_all(&self) -> Duration {
        let holds_all = self.store.view().setting(PAUSE_ALL_SETTING) == Some(1);
        if holds_all { self.marked_pause() } else { Duration::ZERO }
    }

    /// Continues the pause in the marks, at a new leader that has applied all earlier entries.
    /// Returns whether there is one.
    #[cold]
    pub(super) fn resume_pause(&self) -> bool {
        let left = self.marked_pause();
        if !left.is_zero() {
            self.extend_pause(time::now() + left);
        }
        !left.is_zero()
    }

    /// Ends the pause of [`Group::pause_writes`].
    pub fn end_pause(&self) {
        self.gate.paused_until.lock(|own| *own = None);
        self.gate.changed.notify_all();
    }

    /// Returns the end of the pause, if there is one.
    #[inline]
    pub(super) fn paused_until(&self) -> Option<Instant> {
        if !self.gate.may_be_paused.load(Ordering::Relaxed) {
            return None;
        }
        let now = time::now();
        self.gate.paused_until.lock(|own| {
            own.take_if(|until| *until <= now);
            self.gate.may_be_paused.store(own.is_some(), Ordering::Relaxed);
            *own
        })
    }

    fn await_earlier_writes(&self, deadline: Instant) -> Result<(), Error> {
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

    /// Waits while the gate holds `operations`, at most until `deadline`.
    #[cold]
    pub(super) fn wait_at_gate<T: Operation>(&self, operations: &[T], deadline: Instant) {
        let changed = self.gate.changed.notified();
        let paused_until = self.paused_until().filter(|_| operations.iter().any(T::changes_keys));
        let until = if self.holds_writes() { Some(deadline) } else { paused_until };
        if let Some(until) = until.filter(|_| !self.is_stopping()) {
            changed.wait_until(until.min(deadline));
        }
    }
}
