//! `Burst`: decides when the messages of applied entries are sent to their subscribers.
//!
//! A write to a socket costs far more than a queued message. So the senders are woken only
//! after all messages of a round. In a dense broadcast they also wait for the next rounds.

use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::{FiberBuilder, time};
use kv_values::tunable::Tunable;

use super::queue::{Block, PushQueue};

/// A broadcast is dense if at least this number of subscribers get two messages each, on average.
const MANY_SUBSCRIBERS: Tunable = Tunable::new(16, &[16, 1]);

/// How long a dense broadcast waits. A reply or an invalidation ends the wait for its client.
const DELAY: Duration = Duration::from_millis(1);

/// The messages that were queued together. Their senders are woken when it is dropped.
#[derive(Default)]
pub(in crate::resp) struct Burst {
    /// The push queues that had nothing to send before.
    push_queues: Vec<Arc<PushQueue>>,
    messages: usize,
}

impl Burst {
    /// Adds a message to a push queue, if it `is_wanted` at that moment.
    pub(super) fn push(
        &mut self,
        push_queue: &Arc<PushQueue>,
        block: &Block,
        is_wanted: impl FnOnce() -> bool,
    ) {
        self.messages += 1;
        let is_first = push_queue.push_message(block, is_wanted);
        if is_first {
            self.push_queues.push(Arc::clone(push_queue));
        }
    }

    /// Wakes the senders, at once or after [`DELAY`].
    pub(super) fn finish(self) {
        let is_dense = (MANY_SUBSCRIBERS.get()..=self.messages / 2).contains(&self.push_queues.len());
        if is_dense {
            tracing::debug!(target: "kvserver::resp::push::burst", "a broadcast waits for more messages");
            let wake_later = move || {
                time::sleep(DELAY);
                drop(self);
            };
            FiberBuilder::new().name("broadcast").spawn_local(wake_later).detach();
        }
    }
}

impl Drop for Burst {
    fn drop(&mut self) {
        self.push_queues.iter().for_each(|push_queue| push_queue.wake_sender());
    }
}
