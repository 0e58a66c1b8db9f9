//! The arm for every type that keeps its waiters in a [`WaitList`], such as channels, notifications
//! and watched values.

use std::cell::Cell;

use super::arm::Caller;
use super::{Operation, Selectable};
use crate::spin::Spin;
use crate::sync::select_node::{Left, SelectNode};
use crate::sync::wait::{WaitList, Wakes};

/// An operation that waits in a list: how to look, and what to do with a notification that is not
/// used.
pub(in crate::sync) trait Queued {
    /// The data behind the lock.
    type State;
    /// The data of a waiter, which the waker may change.
    type Payload: Default;
    /// The result of a look under the lock.
    type Found;
    /// The outcome of the operation.
    type Outcome;

    /// The lock.
    fn lock(&self) -> &Spin<Self::State>;

    /// The list.
    fn list<'s>(&self, state: &'s mut Self::State) -> &'s mut WaitList<Self::Payload>;

    /// Does the operation if it can be done. `held` is the payload of a notification that has
    /// arrived.
    fn look(
        &self,
        state: &mut Self::State,
        held: Option<Self::Payload>,
        wakes: &mut Wakes,
    ) -> Look<Self::Found, Self::Payload>;

    /// Passes on a notification that the arm will not use.
    fn pass_on(&self, state: &mut Self::State, held: Self::Payload, wakes: &mut Wakes);

    /// The rest of the operation, outside the lock.
    fn finish(found: Self::Found) -> Self::Outcome;
}

/// The result of [`Queued::look`].
pub(in crate::sync) enum Look<R, P> {
    /// It is done.
    Done(R),
    /// Wait behind all others.
    Back(P),
    /// Wait before all others: the operation was notified and came too late.
    Front(P),
}

/// The arm for a [`Queued`] operation.
pub(in crate::sync) struct ListArm<Q: Queued> {
    operation: Q,
    select_node: SelectNode<Q::Payload>,
    found: Cell<Option<Q::Found>>,
}

impl<Q: Queued> ListArm<Q> {
    pub(in crate::sync) fn new(operation: Q) -> Self {
        Self { operation, select_node: SelectNode::new(), found: Cell::new(None) }
    }

    /// Looks, and waits in the list if there is a waiter to wake.
    ///
    /// # Safety
    /// With a waiter: as for [`super::Arm::enter`].
    unsafe fn look(&self, caller: Option<&Caller>) -> bool {
        let mut wakes = Wakes::new();
        let found = self.operation.lock().lock(|state| {
            let held = match self.select_node.leave(self.operation.list(state)) {
                Some(Left::Notified(held)) => Some(held),
                Some(Left::Unnoticed) | None => None,
            };
            let (payload, at_front) = match self.operation.look(state, held, &mut wakes) {
                Look::Done(found) => return Some(found),
                Look::Back(payload) => (payload, false),
                Look::Front(payload) => (payload, true),
            };
            if let Some(caller) = caller {
                // SAFETY: the caller meets this function's conditions; `leave` below is called with
                // this list and under this lock.
                unsafe { self.select_node.sit(self.operation.list(state), &caller.0, payload, at_front) };
            }
            None
        });
        wakes.wake();
        let done = found.is_some();
        self.found.set(found);
        done
    }
}

impl<Q: Queued> super::Arm for ListArm<Q> {
    fn attempt(&self) -> bool {
        // SAFETY: there is no waiter to wake.
        unsafe { self.look(None) }
    }

    unsafe fn enter(&self, caller: &Caller) -> bool {
        // SAFETY: the caller meets this function's conditions.
        unsafe { self.look(Some(caller)) }
    }

    fn is_woken(&self) -> bool {
        self.select_node.is_notified()
    }

    fn leave(&self) {
        if !self.select_node.is_taken() {
            return;
        }
        let mut wakes = Wakes::new();
        self.operation.lock().lock(|state| {
            if let Some(Left::Notified(held)) = self.select_node.leave(self.operation.list(state)) {
                self.operation.pass_on(state, held, &mut wakes);
            }
        });
        wakes.wake();
    }
}

impl<Q: Queued> Selectable for ListArm<Q> {}

impl<Q: Queued> Operation for ListArm<Q> {
    type Outcome = Q::Outcome;

    fn into_outcome(self) -> Q::Outcome {
        Q::finish(self.found.into_inner().expect("only an operation that was chosen has an outcome"))
    }
}
