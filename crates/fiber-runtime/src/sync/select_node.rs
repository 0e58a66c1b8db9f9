//! `SelectNode`: a place in a wait queue for a `select!`, which waits in several queues at once.
//!
//! [`super::wait::wait`] owns the whole of a wait: it links a node, sleeps and unlinks. A `select!`
//! sleeps once for many nodes, so here the steps are separate: the node is linked, is perhaps
//! notified, and leaves. The caller that leaves learns whether the notification had arrived, and
//! passes it on if it does not use it.
//!
//! `select!` notifies an arm, which takes the value when its fiber runs. The usual design, with one
//! atomic claim for each `select!`, would slow down every other wake-up. An arm may find the value
//! gone. The next value is then reserved for it, so it does not starve.

use std::cell::Cell;

use super::wait::{Node, WaitList};
use crate::engine::waiter::Sleeper;
use crate::primitive::Ordering;

/// The node of one arm in a wait queue. `P` is the payload that the waker sees and may change, as
/// in [`WaitList`].
///
/// # Invariants
/// While `taken`, the node was linked in one list and has not been looked at since: it is still
/// linked, or notified.
pub(super) struct SelectNode<P> {
    node: Node<P>,
    taken: Cell<bool>,
}

/// The state of a node when its caller leaves.
pub(super) enum Left<P> {
    /// No notification came, and none will.
    Unnoticed,
    /// The notification came, with the payload as the waker left it.
    Notified(P),
}

impl<P: Default> SelectNode<P> {
    pub(super) fn new() -> Self {
        Self { node: Node::new(P::default()), taken: Cell::new(false) }
    }

    /// Whether the node has been linked, and has not left since.
    pub(super) fn is_taken(&self) -> bool {
        self.taken.get()
    }

    /// Whether a waker has unlinked the node.
    pub(super) fn is_notified(&self) -> bool {
        self.taken.get() && self.node.is_notified()
    }

    /// Waits in `list` from now on; `sleeper` is woken by its notification.
    ///
    /// # Safety
    /// The node is not taken. It stays where it is, alive, until [`SelectNode::leave`] was called
    /// with the same list, whose owner's lock is held in both calls.
    pub(super) unsafe fn sit(&self, list: &mut WaitList<P>, sleeper: &Sleeper, payload: P, at_front: bool) {
        assert!(!self.taken.replace(true), "a select_node is taken once");
        // Relaxed: the node is not shared before it is linked, under the lock.
        self.node.notified.store(false, Ordering::Relaxed);
        // SAFETY: the node is not linked, so it is ours alone; the caller keeps it in place until
        // it is unlinked.
        unsafe {
            let slot = &mut *self.node.slot.get();
            slot.sleeper = Some(sleeper.clone());
            slot.payload = payload;
            list.link(&self.node, at_front);
        }
    }

    /// Ends the wait in `list`, under the lock of its owner. `None` if the node was not taken.
    pub(super) fn leave(&self, list: &mut WaitList<P>) -> Option<Left<P>> {
        if !self.taken.replace(false) {
            return None;
        }
        // SAFETY: the node was linked in this list and only a notification, which happens under the
        // lock that is held here, unlinks it. Out of the list it is ours alone.
        unsafe {
            let slot = &mut *self.node.slot.get();
            if slot.linked {
                list.unlink(&self.node);
                slot.sleeper = None;
                return Some(Left::Unnoticed);
            }
            Some(Left::Notified(std::mem::take(&mut slot.payload)))
        }
    }
}
