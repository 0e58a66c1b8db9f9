//! `CLIENT PAUSE`: the commands of this node's clients wait for a time.
//! `local/pausing.rs` begins the pause at all nodes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::time;

#[derive(Default)]
pub(super) struct Pause {
    /// Whether `state` may have a pause. Relaxed, because `state` decides.
    is_on: AtomicBool,
    /// The end of the pause, and whether reads wait as well.
    state: Spin<Option<(Instant, bool)>>,
    ended: Notify,
}

impl Pause {
    /// A pause that is in progress becomes neither shorter nor weaker.
    pub(super) fn begin(&self, length: Duration, holds_all: bool) {
        let now = time::now();
        self.state.lock(|state| {
            let (until, held_all) = state.filter(|(until, _)| *until > now).unwrap_or((now, false));
            *state = Some((until.max(now + length), holds_all || held_all));
            self.is_on.store(true, Ordering::Relaxed);
        });
    }

    pub(super) fn end(&self) {
        self.state.lock(|state| *state = None);
        self.ended.notify_all();
    }

    pub(super) fn may_be_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Until when a command waits.
    pub(super) fn holds(&self, writes: bool) -> Option<Instant> {
        let now = time::now();
        self.state.lock(|state| {
            state.take_if(|(until, _)| *until <= now);
            self.is_on.store(state.is_some(), Ordering::Relaxed);
            state.filter(|(_, holds_all)| writes || *holds_all).map(|(until, _)| until)
        })
    }

    pub(super) fn wait(&self, writes: bool) {
        while let (ended, Some(until)) = (self.ended.notified(), self.holds(writes)) {
            ended.wait_until(until);
        }
    }
}
