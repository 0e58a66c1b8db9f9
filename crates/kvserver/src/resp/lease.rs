//! `Lease`: the node's side of its presence at the leader, see `group/presence.rs`. Blocked clients
//! and the counts of subscribers are registered under it. A fiber renews it while there are any.

use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Notify, Semaphore, Spin};
use fiber_runtime::time;

use super::Link;
use super::server::Door;
use crate::command::{Call, KvError, Program, ReadMode, Refusal, Reply};
use crate::redis::blocking::PRESENCE;

/// Pause between two renewals. A failover is noticed by the next one.
const PERIOD: Duration = Duration::from_millis(200);

/// Pause between two looks at the applied entries.
const PAUSE: Duration = Duration::from_millis(1);

pub(super) struct Lease {
    /// The lease that holds, and one that has ended here and maybe not at the leader. 0 is none.
    numbers: Spin<(u64, u64)>,
    /// One fiber at a time opens a lease or reports subscribers.
    turn: Semaphore,
    /// For the fiber that renews: a client needs the lease, and the lease has ended.
    needed: Notify,
    ended: Notify,
}

impl Default for Lease {
    fn default() -> Lease {
        Lease {
            numbers: Spin::default(),
            turn: Semaphore::new(1),
            needed: Notify::new(),
            ended: Notify::new(),
        }
    }
}

pub(super) fn number(number: u64) -> Bytes {
    number.cast_signed().to_string().into()
}

fn late() -> KvError {
    KvError::refused(Refusal::DeadlineExceeded)
}

impl Door {
    pub(super) fn link(&self) -> Result<&dyn Link, KvError> {
        let message = "this server has no blocking commands, no pub/sub and no client-side caching";
        self.link.as_deref().ok_or_else(|| KvError::Invalid { message: message.to_owned() })
    }

    /// Has the leader execute one command.
    pub(super) fn ask(&self, database: u8, words: Vec<Bytes>, deadline: Instant) -> Result<Reply, KvError> {
        let program = Program::Single(Call { database, words });
        self.backend.run(&[program], deadline, usize::MAX, ReadMode::Configured).remove(0)
    }

    /// The same for a subcommand of `PRESENCE`. None of them has an effect that a client could see.
    pub(super) fn tell(
        &self,
        name: &'static str,
        numbers: [u64; 2],
        rest: Vec<Bytes>,
        deadline: Instant,
    ) -> Result<Reply, KvError> {
        let words = [PRESENCE.into(), name.into()].into_iter().chain(numbers.map(number)).chain(rest);
        self.ask(0, words.collect(), deadline).map_err(|error| match error {
            KvError::OutcomeUnknown { .. } => KvError::refused(Refusal::LeaderUnreachable),
            error => error,
        })
    }

    /// Returns the lease, and opens one if there is none. This node has then delivered every reply
    /// that the log has for tickets of earlier leases.
    pub(super) fn lease(&self, deadline: Instant) -> Result<u64, KvError> {
        if let (current @ 1.., _) = self.lease.numbers.lock(|numbers| *numbers) {
            return Ok(current);
        }
        let link = self.link()?;
        link.notices().want();
        let _turn = self.lease.turn.acquire_until(deadline).ok_or_else(late)?;
        let former = match self.lease.numbers.lock(|numbers| *numbers) {
            (0, former) => former,
            (current, _) => return Ok(current),
        };
        let reply = self.tell("open", [link.node(), former], Vec::new(), deadline)?;
        let Reply::Array(parts) = &reply else { return Err(unexpected(&reply)) };
        let [Reply::Integer(lease), Reply::Integer(index)] = parts[..] else {
            return Err(unexpected(&reply));
        };
        self.await_delivery(index as u64, deadline)?;
        self.subscriptions.report_all();
        self.lease.numbers.lock(|numbers| *numbers = (lease as u64, 0));
        Ok(lease as u64)
    }

    /// Waits until the clients of this node were told of all entries up to `index`.
    pub(super) fn await_delivery(&self, index: u64, deadline: Instant) -> Result<(), KvError> {
        while !self.link()?.notices().has_delivered(index) {
            if time::now() >= deadline {
                return Err(late());
            }
            time::sleep(PAUSE);
        }
        Ok(())
    }

    /// Gives a lease up, because the leader has ended it or its state there is in doubt. `None`
    /// stands for any.
    pub(super) fn end_lease(&self, lease: Option<u64>) {
        let is_meant = |current: u64| current > 0 && lease.is_none_or(|lease| lease == current);
        if self.lease.numbers.lock(|numbers| is_meant(numbers.0).then(|| *numbers = (0, numbers.0))).is_some()
        {
            self.blocked.wake_all();
            self.wake_lease();
        }
    }

    pub(super) fn wake_lease(&self) {
        self.lease.ended.notify_one();
        self.need_lease();
    }

    /// Has the lease renewed from now on, as long as a client needs it.
    pub(super) fn need_lease(&self) {
        self.lease.needed.notify_one();
    }

    /// Renews the lease. Returns an index after which the log has only writes that were not
    /// acknowledged before the call.
    pub(super) fn renew(&self, deadline: Instant) -> Result<u64, KvError> {
        loop {
            let lease = self.lease(deadline)?;
            match self.tell("renew", [lease, 0], Vec::new(), deadline)? {
                Reply::Integer(index) => return Ok(index as u64),
                Reply::Null if time::now() < deadline => self.end_lease(Some(lease)),
                _ => return Err(late()),
            }
        }
    }

    /// Tells the leader the numbers of subscribers that have changed.
    pub(super) fn report_subscribers(&self, deadline: Instant) -> Result<(), KvError> {
        loop {
            let lease = self.lease(deadline)?;
            let _turn = self.lease.turn.acquire_until(deadline).ok_or_else(late)?;
            if self.lease.numbers.lock(|numbers| numbers.0 != lease) {
                continue;
            }
            // It also ends the lease if this fiber is cancelled before the answer.
            let mut doubt = Doubt { door: self, lease: Some(lease) };
            let changes = self.subscriptions.take_changes();
            let is_done = changes.is_empty();
            if is_done || matches!(self.tell("renew", [lease, 0], changes, deadline)?, Reply::Integer(_)) {
                doubt.lease = None;
            }
            if is_done {
                return Ok(());
            }
        }
    }

    /// Renews the lease while clients need it, until the server stops.
    pub(super) fn keep_lease(&self) {
        let mut answered = Some(time::now());
        while !self.front.is_stopping() {
            let is_in_doubt = self.lease.numbers.lock(|numbers| numbers.1 > 0);
            if !is_in_doubt
                && self.blocked.is_empty()
                && self.subscriptions.is_idle()
                && self.caches.clients() == 0
            {
                self.lease.needed.wait();
                answered = Some(time::now());
                continue;
            }
            self.lease.ended.wait_until(time::now() + PERIOD);
            let deadline = time::now() + self.request_timeout();
            if self.renew(deadline).and_then(|_| self.report_subscribers(deadline)).is_ok() {
                answered = Some(time::now());
            } else if answered.take_if(|answered| time::now() > *answered + self.request_timeout()).is_some()
            {
                // Others may write without this node learning of it.
                self.invalidate_all();
            }
        }
    }
}

/// Ends a lease when it is dropped, unless the lease was taken out before.
pub(super) struct Doubt<'a> {
    pub(super) door: &'a Door,
    pub(super) lease: Option<u64>,
}

impl Drop for Doubt<'_> {
    fn drop(&mut self) {
        self.lease.into_iter().for_each(|lease| self.door.end_lease(Some(lease)));
    }
}

pub(super) fn unexpected(reply: &Reply) -> KvError {
    KvError::Invalid { message: format!("the leader has answered {reply:?}") }
}
