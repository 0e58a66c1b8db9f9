//! `Hold`: a former master executes no new write while Sentinel clients learn of the next one.
//!
//! Some libraries close their connections on `+switch-master`, and resend what has no reply. Others
//! wait for their replies. Each write must be executed once for both kinds:
//!
//! ```text
//!   Sentinel                     former master
//!   sees a new leader ─────────► holds new writes, and answers those in flight
//!   names the new master ◄────── has none in flight
//!                                after HOLD_TIME: executes the writes of clients that have stayed
//! ```
//!
//! Refusing the writes would give errors to the libraries that stay, and executing them would
//! double the writes of those that leave. If Sentinels kept naming the former master, it would have
//! to forward all writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use fiber_runtime::time;

use super::client::Client;
use super::pause::Pause;
use super::ports::{PortKind, Ports};
use super::push::blocked::{Blocked, End};
use crate::listener::{Connection, Listener};

/// The question with which a Sentinel begins a hold at another node.
pub(super) const HOLD: &str = "hold";

/// How long one question waits for the requests in flight. A Sentinel asks again if some are left.
const ANSWER_TIME: Duration = Duration::from_millis(500);

/// Time for a client to read its last reply.
const READ_TIME: Duration = Duration::from_millis(100);

/// Time for a client to learn of the new master, and to close its connections.
const HOLD_TIME: Duration = Duration::from_millis(500);

/// A node that has not returned from [`Hold::begin`] in this time, and some round trips, is silent.
pub(super) const BEGIN_TIME: Duration = Duration::from_millis(1200);

/// Pause between two looks at the requests in flight.
const PERIOD: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct Hold(Pause);

impl Hold {
    /// Begins or extends the hold, and waits for the replies to the clients of the Redis port.
    /// Returns how many of them still lack one. A pipeline that never ends does not count.
    pub(super) fn begin(
        &self,
        listener: &Listener<Client>,
        ports: &Ports,
        blocked: &Blocked,
        round_trip: Duration,
    ) -> u64 {
        let read_time = READ_TIME + round_trip;
        let hold_time = HOLD_TIME + round_trip * 2;
        self.0.begin(hold_time, false);
        let began = time::now();
        let owes_reply = |connection: &Connection<Client>| {
            ports.kind(connection.local.port()) == PortKind::Plain
                && (connection.is_busy_since(began) || connection.data.is_in_pipeline())
                && !connection.data.is_waiting()
        };
        let mut busy = listener.list();
        while !busy.is_empty() && time::now() < began + ANSWER_TIME + round_trip * 4 {
            time::sleep(PERIOD);
            self.0.begin(hold_time, false);
            busy.retain(|connection| owes_reply(connection) && listener.has(connection.id));
            interrupt_pipelines(blocked, &busy);
        }
        let unanswered = busy.iter().filter(|connection| connection.is_busy_since(began)).count();
        time::sleep(read_time);
        self.0.begin(hold_time, false);
        unanswered as u64
    }

    #[inline]
    pub(super) fn is_on(&self) -> bool {
        self.0.may_be_on() && self.0.holds(true).is_some()
    }

    pub(super) fn wait(&self) {
        self.0.wait(true);
    }
}

/// Ends the blocking commands that follow a write in their pipeline. A library resends the whole
/// pipeline if its connection closes before the last reply. Returns the IDs of their connections.
pub(super) fn interrupt_pipelines(
    blocked: &Blocked,
    connections: &[Arc<Connection<Client>>],
) -> BTreeSet<u64> {
    let ids =
        BTreeSet::from_iter(connections.iter().filter(|it| it.data.is_blocked_after_write()).map(|it| it.id));
    if !ids.is_empty() {
        blocked.unblock_each(|id| ids.contains(&id), End::Interrupted);
    }
    ids
}
