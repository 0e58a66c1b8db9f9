//! A subscription to the changes of a channel's state, for programs that show them or react to
//! them.
//!
//! The channel itself keeps the last few changes. So a short-lived change is seen by a subscriber
//! that asks later, and a slow subscriber holds no memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use super::Shared;
use super::state::Phase;
use crate::health::ChannelState;

/// Changes that a channel keeps; a subscriber that is further behind misses the oldest.
const KEPT: usize = 32;

/// One change of a channel's state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StateChange {
    /// Number of the change, from 1, without gaps.
    pub number: u64,
    /// The state before.
    pub from: ChannelState,
    /// The state since.
    pub to: ChannelState,
    /// When it changed, by the clock of [`fiber_runtime::time::now`].
    pub at: Instant,
    /// Why, if it became [`ChannelState::Disconnected`].
    pub cause: Option<Arc<str>>,
}

/// The latest state changes of a channel.
#[derive(Default)]
pub(super) struct History {
    last: u64,
    kept: VecDeque<StateChange>,
}

impl History {
    pub(super) fn push(
        &mut self,
        from: ChannelState,
        to: ChannelState,
        at: Instant,
        cause: Option<Arc<str>>,
    ) {
        if self.kept.len() == KEPT {
            self.kept.pop_front();
        }
        self.last += 1;
        self.kept.push_back(StateChange { number: self.last, from, to, at, cause });
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// The change after number `seen`, or the oldest that is kept.
    fn after(&self, seen: u64) -> Option<StateChange> {
        let behind = usize::try_from(self.last - seen).unwrap_or(usize::MAX);
        self.kept.get(self.kept.len().saturating_sub(behind)).cloned()
    }
}

/// A subscription to the state changes of a channel, made by
/// [`Channel::state_changes`](crate::Channel::state_changes).
///
/// It does not keep the channel open. To use it as a callback, give it to a fiber:
///
/// ```
/// # use std::time::Duration;
/// # use fiber_rpc::{Channel, ChannelConfig};
/// # let runtime = unsafe { fiber_runtime::Runtime::builder().workers(1).start() }.unwrap();
/// # runtime.block_on(|| {
/// let channel = Channel::new("127.0.0.1:1".parse().unwrap(), ChannelConfig::default());
/// let mut changes = channel.state_changes();
/// let watcher = fiber_runtime::spawn(move || {
///     while let Some(change) = changes.next(None) {
///         println!("{:?} -> {:?} {:?}", change.from, change.to, change.cause);
///     }
/// });
/// channel.close();
/// watcher.join().unwrap();
/// # });
/// ```
pub struct StateChanges {
    shared: Arc<Shared>,
    seen: u64,
    missed: u64,
}

impl StateChanges {
    pub(super) fn new(shared: Arc<Shared>) -> StateChanges {
        let seen = shared.state.read(|state| state.history.last());
        StateChanges { shared, seen, missed: 0 }
    }

    /// Waits for the next change, at most until `deadline`. Returns `None` at the deadline, and
    /// when the channel is closed and its last change was returned.
    pub fn next(&mut self, deadline: Option<Instant>) -> Option<StateChange> {
        let seen = self.seen;
        let change = self.shared.state.wait(deadline, |state| match state.history.after(seen) {
            Some(change) => Some(Some(change)),
            None => matches!(state.phase, Phase::Closed).then_some(None),
        })??;
        self.missed += change.number - seen - 1;
        self.seen = change.number;
        Some(change)
    }

    /// Changes that were lost before they were asked for: more than 32 happened in between.
    pub fn missed(&self) -> u64 {
        self.missed
    }
}

impl std::fmt::Debug for StateChanges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StateChanges")
            .field("peer", &self.shared.peer())
            .field("seen", &self.seen)
            .field("missed", &self.missed)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ChannelState::{Disconnected, Probing};

    #[test]
    fn history_forgets_the_oldest_and_knows_what_comes_after_what() {
        let mut history = History::default();
        assert_eq!(history.after(0), None);
        let now = Instant::now();
        for _ in 0..KEPT {
            history.push(Disconnected, Probing, now, None);
        }
        assert_eq!(history.after(0).map(|change| change.number), Some(1));
        for _ in 0..5 {
            history.push(Probing, Disconnected, now, Some("gone".into()));
        }
        let last = KEPT as u64 + 5;
        assert_eq!(history.last(), last);
        // Numbers 1 to 5 are forgotten.
        for (seen, next) in [(0, 6), (4, 6), (5, 6), (6, 7), (last - 1, last)] {
            assert_eq!(history.after(seen).map(|change| change.number), Some(next), "after {seen}");
        }
        assert_eq!(history.after(last), None);
        assert_eq!(history.after(last - 1).unwrap().cause.as_deref(), Some("gone"));
    }
}
