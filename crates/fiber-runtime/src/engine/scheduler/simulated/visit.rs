//! Runs a function on the stack of a suspended fiber, where it can unwind that fiber's frames.
//!
//! The fiber is resumed, finds the function before it looks at anything else, calls it, and
//! suspends again. It stays in its queues, and the simulation counts no step.

use std::ptr::NonNull;

use crate::engine::fiber::header::{Header, Phase};
use crate::engine::fiber::park::Visitor;
use crate::engine::scheduler::worker::Worker;

/// The bytes of stack that a visit may use. A fiber with less room is not visited.
const ROOM: usize = 12 * 1024;

impl Worker {
    /// Calls `look` as the suspended `fiber` of this worker. `look` must not wait or unwind.
    /// Returns `None` if the fiber cannot be visited.
    pub(super) fn visit<R>(&self, fiber: &Header, mut look: impl FnMut() -> R) -> Option<R> {
        let limit = fiber.stack_guard.get().1;
        let has_room = !(limit..limit + ROOM).contains(&fiber.resume_at.get().addr());
        // Only a fiber with this flag looks at its extras after each switch.
        if !matches!(fiber.phase.get(), Phase::Parked | Phase::Ready)
            || !fiber.flags.is_private()
            || !has_room
        {
            return None;
        }
        // SAFETY: the coroutine is this worker's, and does not run.
        let coroutine = unsafe { (*fiber.coroutine.get()).as_mut() }?;
        let mut result = None;
        let mut call = || result = Some(look());
        let mut visitor = Visitor(&mut call);
        fiber.extras().visitor.set(Some(NonNull::from(&mut visitor).cast()));
        let caller = self.current.replace(fiber);
        coroutine.resume(());
        self.current.set(caller);
        assert!(fiber.extras().visitor.get().is_none(), "fiber {} has missed a visit", fiber.id);
        result
    }
}
