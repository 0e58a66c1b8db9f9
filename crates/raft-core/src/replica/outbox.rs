//! The owner's end of a channel whose receiver it must not wait for.

use std::collections::VecDeque;

use fiber_runtime::sync::channel::{Sender, TrySendError};

/// A bounded channel with a queue before it. The queue has no bound of its own: its length is
/// bounded by the windows of the core, which advance only when the receiver reports progress.
pub(super) struct Outbox<T> {
    sender: Sender<T>,
    waiting: VecDeque<T>,
}

impl<T> Outbox<T> {
    pub(super) fn new(sender: Sender<T>) -> Outbox<T> {
        Outbox { sender, waiting: VecDeque::new() }
    }

    /// Queues `value`; the next [`Outbox::flush`] sends it.
    pub(super) fn push(&mut self, value: T) {
        self.waiting.push_back(value);
    }

    /// Drops the queued items for which `is_needless` returns true.
    pub(super) fn discard(&mut self, is_needless: impl Fn(&T) -> bool) {
        self.waiting.retain(|value| !is_needless(value));
    }

    /// Moves queued items into the channel while it has room. True if some still wait. If the
    /// receiver has ended, all items are dropped.
    pub(super) fn flush(&mut self) -> bool {
        while let Some(value) = self.waiting.pop_front() {
            match self.sender.try_send(value) {
                Ok(()) => {}
                Err(TrySendError::Full(value)) => {
                    self.waiting.push_front(value);
                    return true;
                }
                Err(TrySendError::Closed(_)) => {
                    self.waiting.clear();
                    return false;
                }
            }
        }
        false
    }
}
