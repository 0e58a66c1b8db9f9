//! A *trial* is a run of a script on a fiber, which saves the hand-off to another thread.
//!
//! The script yields after each turn. It is stopped after a few turns, or as soon as it has much
//! memory or a long string, because Lua can yield only after many steps on such data. Its caller
//! then drops its changes, and runs it again on a thread without fibers.
//!
//! The limit is on turns and not on time, so that a pause of the thread costs only one turn.
//!
//! The hand-off costs more than a short script does. A long script loses its first milliseconds.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// The time for which scripts run before they yield.
pub const TURN: Duration = Duration::from_millis(1);

/// The number of turns after which a trial ends.
pub const MAX_TURNS: u32 = 5;

/// The most memory that a script gets in a trial, and the most bytes of its arguments.
pub const MAX_BYTES: usize = 256 << 10;

/// The most memory of the virtual machine in a trial. One step can collect all of it.
pub(crate) const MAX_MACHINE_BYTES: usize = 4 << 20;

thread_local! {
    /// The number of the running program's current turn, and the time at which that turn ends.
    static PRESENT: Cell<Option<(u32, Instant)>> = const { Cell::new(None) };
}

#[inline]
pub(crate) fn begin() {
    PRESENT.set(None);
}

/// Yields if the turn has ended. Returns the time afterwards, or `None` after the last turn.
#[inline]
pub(crate) fn take_turn(clock: impl Fn() -> Instant) -> Option<Instant> {
    let now = clock();
    let (number, now) = match PRESENT.get() {
        None => (1, now),
        Some((_, end)) if now < end => return Some(now),
        Some((MAX_TURNS, _)) => return None,
        Some((number, _)) => {
            fiber_runtime::yield_last();
            (number + 1, clock())
        }
    };
    PRESENT.set(Some((number, now + TURN)));
    Some(now)
}
