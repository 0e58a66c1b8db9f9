//! `CLIENT PAUSE`: the commands of this node's clients wait for a time.
//! `local/pausing.rs` begins the pause at all nodes. A node that was down then finds it in the log.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Notify, Spin};
use fiber_runtime::time;

#[derive(Default)]
pub(super) struct Pause {
    /// Whether `state` may have a pause. Relaxed, because `state` decides.
    is_on: AtomicBool,
    state: Spin<State>,
    /// Whether this node knows of a pause from before its start, or that there is none.
    is_known: AtomicBool,
    ended: Notify,
}

#[derive(Default)]
struct State {
    /// The end of the pause, and whether reads wait as well.
    ordered: Option<(Instant, bool)>,
    /// The end of the pause of all commands in the log.
    recorded: Option<Instant>,
    /// Whether this node has ended a pause by order since its start. Its log may lag behind that.
    has_ended: bool,
}

impl Pause {
    /// A pause that is in progress becomes neither shorter nor weaker.
    pub(super) fn begin(&self, length: Duration, holds_all: bool) {
        let now = time::now();
        self.state.lock(|state| {
            let (until, held_all) = state.ordered.filter(|(until, _)| *until > now).unwrap_or((now, false));
            state.ordered = Some((until.max(now + length), holds_all || held_all));
            self.is_on.store(true, Ordering::Relaxed);
        });
    }

    /// Takes over what is `left` of the pause of all commands in the log. A node that catches up
    /// may see one that has ended, so each call replaces the last.
    pub(super) fn follow_log(&self, left: Duration) {
        let until = (!left.is_zero()).then(|| time::now() + left);
        let is_over = self.state.lock(|state| {
            let former = std::mem::replace(&mut state.recorded, until.filter(|_| !state.has_ended));
            self.is_on.fetch_or(state.recorded.is_some(), Ordering::Relaxed);
            former.is_some() && state.recorded.is_none()
        });
        if is_over {
            self.ended.notify_all();
        }
    }

    pub(super) fn note_known(&self) {
        self.is_known.store(true, Ordering::Release);
    }

    pub(super) fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Acquire)
    }

    pub(super) fn end(&self) {
        self.state.lock(|state| *state = State { has_ended: true, ..State::default() });
        self.ended.notify_all();
    }

    pub(super) fn may_be_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Until when a command waits.
    pub(super) fn holds(&self, writes: bool) -> Option<Instant> {
        let now = time::now();
        self.state.lock(|state| {
            state.ordered.take_if(|(until, _)| *until <= now);
            state.recorded.take_if(|until| *until <= now);
            self.is_on.store(state.ordered.is_some() || state.recorded.is_some(), Ordering::Relaxed);
            let ordered = state.ordered.filter(|(_, holds_all)| writes || *holds_all);
            ordered.map(|(until, _)| until).max(state.recorded)
        })
    }

    pub(super) fn wait(&self, writes: bool) {
        while let (ended, Some(until)) = (self.ended.notified(), self.holds(writes)) {
            ended.wait_until(until);
        }
    }
}
