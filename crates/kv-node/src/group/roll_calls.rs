//! `RollCalls`: a command that counts subscribers waits until the nodes have reported theirs.
//!
//! Subscribers are no part of the state, so a new leader knows none of them.
//!
//! ```text
//!   client                executor                    the leader's Redis listener
//!   PUBLISH ────────────► finds the counts unsettled
//!   waits ◄────────────── undoes the command ───────► has each node that is up report
//!   sends it again ◄───────────────────────────────── settles the round
//! ```
//!
//! A round begins whenever the executor loses counts. Only a command that needs them starts its
//! roll call, so a cluster without pub/sub has none. The commands after it in its job wait, too.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Notify, Spin};
use kv_protocol::command::{Error, Refusal};

/// How long a roll call waits for a silent node, beside [`ROUND_TRIPS`].
const TIMEOUT: Duration = Duration::from_millis(500);

/// A node may have to be connected, to find its registration ended, to open one, and to report.
const ROUND_TRIPS: u32 = 10;

/// The answer of a command that must wait. No other command gets it from the executor, and it does
/// not leave the group.
pub(super) const POSTPONED: Error = Error::NotExecuted { reason: Refusal::Transferring, leader: None };

#[inline]
pub(super) fn is_postponed<T>(answer: &mut Result<T, Error>) -> bool {
    matches!(answer, Err(Error::NotExecuted { reason: Refusal::Transferring, leader: None }))
}

/// A question to all nodes. At `deadline` its round is settled without the missing answers.
#[derive(Clone, Copy, Debug)]
pub struct RollCall {
    round: u64,
    pub deadline: Instant,
}

#[derive(Default)]
pub struct RollCalls {
    /// The roll call of the newest round that a command has needed.
    newest: Spin<Option<RollCall>>,
    /// Relaxed: the queue of the executor orders the reports before the next command.
    settled_round: AtomicU64,
    settled: Notify,
    /// Wakes the fiber that calls the roll.
    pub wanted: Notify,
}

impl RollCalls {
    #[inline]
    pub(super) fn settled_round(&self) -> u64 {
        self.settled_round.load(Ordering::Relaxed)
    }

    /// Asks for the roll call of a round, unless it has begun.
    #[cold]
    pub(super) fn ask(&self, round: u64, round_trip: Duration) {
        let deadline = fiber_runtime::time::now() + TIMEOUT + round_trip * ROUND_TRIPS;
        let is_new = self.newest.lock(|newest| {
            let is_new = newest.is_none_or(|it| it.round < round);
            if is_new {
                *newest = Some(RollCall { round, deadline });
            }
            is_new
        });
        if is_new {
            self.wanted.notify_one();
        }
    }

    /// Returns the roll call for which commands wait, if there is one.
    pub fn pending(&self) -> Option<RollCall> {
        self.newest.lock(|newest| *newest).filter(|it| it.round > self.settled_round())
    }

    /// Notes that the nodes have reported.
    pub fn settle(&self, roll_call: RollCall) {
        self.settled_round.fetch_max(roll_call.round, Ordering::Relaxed);
        self.settled.notify_all();
    }

    /// Waits for the end of the pending roll call, at most until `deadline`.
    #[cold]
    pub(super) fn wait(&self, deadline: Instant) {
        let settled = self.settled.notified();
        let Some(roll_call) = self.pending() else { return };
        settled.wait_until(deadline.min(roll_call.deadline));
        if fiber_runtime::time::now() >= roll_call.deadline {
            self.settle(roll_call);
        }
    }
}
