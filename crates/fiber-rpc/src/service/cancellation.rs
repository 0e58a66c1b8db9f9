//! How a handler learns that its caller has gone.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use fiber_runtime::{CancelToken, FiberBuilder};

/// The running calls of a connection, as their handlers see them.
pub(crate) trait OpenCalls: Send + Sync {
    /// Whether the caller has cancelled the call, or the connection has ended.
    fn is_cancelled(&self, call_id: u64) -> bool;

    /// Cancels `token` with the call; at once if the call is cancelled already.
    fn bind(&self, call_id: u64, token: &CancelToken);
}

/// The cancellation of one call. A handler that never asks costs no allocation.
#[derive(Default)]
pub(crate) struct Cancellation {
    /// `None` for a call that its caller cannot cancel.
    call: Option<(Arc<dyn OpenCalls>, u64)>,
    token: OnceLock<CancelToken>,
}

impl Cancellation {
    /// Follows call `call_id` of `calls` from now on.
    pub(crate) fn follow(&mut self, calls: Arc<dyn OpenCalls>, call_id: u64) {
        self.call = Some((calls, call_id));
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.call.as_ref().is_some_and(|(calls, call_id)| calls.is_cancelled(*call_id))
    }

    /// Returns the token that is cancelled with the call, at `deadline`, or when this is dropped.
    pub(crate) fn token(&self, deadline: Option<Instant>) -> CancelToken {
        let mut is_new = false;
        let token = self.token.get_or_init(|| {
            is_new = true;
            CancelToken::new()
        });
        if is_new && let Some((calls, call_id)) = &self.call {
            calls.bind(*call_id, token);
        }
        // A caller that has vanished sends no Cancel at its deadline.
        if let Some(deadline) = deadline.filter(|_| is_new && fiber_runtime::in_fiber()) {
            let token = token.clone();
            drop(FiberBuilder::new().name("rpc deadline").spawn_local(move || {
                token.cancelled_until(deadline);
                token.cancel();
            }));
        }
        token.clone()
    }
}

impl Drop for Cancellation {
    fn drop(&mut self) {
        if let Some(token) = self.token.get() {
            token.cancel();
        }
    }
}

impl fmt::Debug for Cancellation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cancellation").field("is_cancelled", &self.is_cancelled()).finish()
    }
}
