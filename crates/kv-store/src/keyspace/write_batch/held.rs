//! The memory that a command holds while it runs: its reply, and copies. It counts against the
//! node's [budget](kv_values::budget), and a command that does not fit is stopped.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use kv_protocol::command::stop::Stop;
use kv_values::budget::{Budget, Part, SMALL_BYTES, Scratch};

use super::{MAX_REPLY_BYTES, WriteBatch};

#[derive(Default)]
pub(super) struct Held<'a> {
    /// `None` in the state machine, which refuses nothing.
    budget: Option<&'a Arc<Budget>>,
    bytes: Cell<usize>,
    scratch: RefCell<Scratch>,
}

impl<'a> WriteBatch<'a> {
    pub fn set_budget(&mut self, budget: &'a Arc<Budget>) {
        self.held.budget = Some(budget);
    }

    pub fn budget(&self) -> Option<&'a Arc<Budget>> {
        self.held.budget
    }

    /// Counts memory until the command ends. Returns whether the command may go on.
    #[inline]
    pub(crate) fn hold(&self, bytes: usize) -> bool {
        self.set_held(self.held().saturating_add(bytes));
        self.is_old() || self.stopped().is_none()
    }

    /// Returns whether the command may go on if it is certain to hold `bytes` more later. They are
    /// not counted yet.
    pub(crate) fn could_hold(&self, bytes: usize) -> bool {
        let held = self.held();
        let fits = self.hold(bytes);
        self.set_held(held);
        fits
    }

    /// What the command holds, with the earlier replies of its transaction.
    #[inline]
    pub fn held(&self) -> usize {
        self.held.bytes.get()
    }

    /// Counts `bytes` in place of all that was held.
    #[inline]
    pub fn set_held(&self, bytes: usize) {
        let before = self.held.bytes.replace(bytes);
        if (before | bytes) >= SMALL_BYTES {
            self.charge_held(bytes);
        }
    }

    fn charge_held(&self, bytes: usize) {
        let Some(budget) = self.held.budget else { return };
        // A reply is held twice: as it is, and encoded.
        if bytes / 2 > self.bounds.reply_bytes.max(MAX_REPLY_BYTES) {
            return self.stop(Stop::Replies);
        }
        let fits = self.held.scratch.borrow_mut().set(budget, Part::Replies, bytes);
        if !fits {
            self.stop(Stop::Budget);
        }
    }
}
