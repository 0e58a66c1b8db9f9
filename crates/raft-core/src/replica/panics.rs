//! Stops the replica when its work panics, in its own code or in that of the application.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use fiber_runtime::FiberBuilder;

use super::shared::Shared;

impl Shared {
    /// Starts a fiber of the replica, under [`Shared::run_part`]. May be called on any thread.
    pub(super) fn spawn(self: &Arc<Self>, part: &'static str, work: impl FnOnce() + Send + 'static) {
        let shared = self.clone();
        let body = move || shared.run_part(part, work);
        self.runtime.spawn_with(FiberBuilder::new().name(part), body).detach();
    }

    /// Runs the body of a fiber or thread of the replica. If it unwinds, for whatever reason, the
    /// replica stops: other parts would wait for it for ever.
    pub(super) fn run_part(&self, part: &'static str, work: impl FnOnce()) {
        let Err(payload) = catch_unwind(AssertUnwindSafe(work)) else { return };
        // After the stop of the replica, that of the runtime may cancel what is left.
        if message(&*payload).is_some() || !self.is_stopping() {
            self.fail_by_panic(part, message(&*payload));
        }
        #[cfg(test)]
        if message(&*payload) == Some(crate::testing::PLANTED_PANIC) {
            return;
        }
        resume_unwind(payload);
    }

    /// Runs code of the application on the fiber of a caller. A panic stops the replica, and goes
    /// on to the caller.
    pub(super) fn stop_on_panic<T>(&self, part: &'static str, work: impl FnOnce() -> T) -> T {
        catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| {
            // A caller that is cancelled or times out unwinds, too, but without a message.
            if let Some(message) = message(&*payload) {
                self.fail_by_panic(part, Some(message));
            }
            resume_unwind(payload)
        })
    }
}

fn message(payload: &(dyn Any + Send)) -> Option<&str> {
    payload.downcast_ref::<&str>().copied().or_else(|| payload.downcast_ref::<String>().map(String::as_str))
}
