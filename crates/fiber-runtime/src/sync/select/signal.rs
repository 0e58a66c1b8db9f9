//! An arm that becomes ready when a signal has come.

use std::cell::Cell;
use std::io;
use std::os::fd::RawFd;

use super::arm::{Arm, Caller};
use super::descriptor::Readiness;
use super::{Operation, Selectable};
use crate::engine::reactor::Interest;
use crate::signal::{Signal, Signals};

impl Signals {
    /// For `select!`, as `signal(signals) =>`: ready when one of the signals has come, which
    /// [`Signals::wait`] then does not give again.
    ///
    /// ```
    /// use fiber_runtime::signal::{Signal, Signals};
    /// use fiber_runtime::{select, sync::channel};
    ///
    /// let signals = Signals::new([Signal::TERMINATE])?;
    /// let (_jobs, queue) = channel::bounded::<u32>(8);
    /// Signal::TERMINATE.raise()?;
    /// select! {
    ///     job = recv(queue) => panic!("there is no job: {job:?}"),
    ///     signal = signal(signals) => assert_eq!(signal?, Signal::TERMINATE),
    /// }
    /// # Ok::<(), std::io::Error>(())
    /// ```
    pub fn signal_arm(&self) -> impl Operation<Outcome = io::Result<Signal>> + '_ {
        Received {
            signals: self,
            notes: Readiness::new(self.notes(), Interest::Read),
            outcome: Cell::new(None),
        }
    }
}

struct Received<'a> {
    signals: &'a Signals,
    /// The eventfd that is written when a signal comes.
    notes: Readiness<'a>,
    outcome: Cell<Option<io::Result<Signal>>>,
}

impl Arm for Received<'_> {
    fn attempt(&self) -> bool {
        match self.signals.try_wait() {
            Some(signal) => {
                self.outcome.set(Some(Ok(signal)));
                true
            }
            None => false,
        }
    }

    unsafe fn enter(&self, caller: &Caller) -> bool {
        // Each round consumes what was written to the eventfd, so there are few.
        loop {
            if self.attempt() {
                return true;
            }
            // SAFETY: the caller's guarantee covers a part of this arm.
            if !unsafe { self.notes.enter(caller) } {
                return false;
            }
            if let Some(Err(error)) = self.notes.take_outcome() {
                self.outcome.set(Some(Err(error)));
                return true;
            }
        }
    }

    fn is_woken(&self) -> bool {
        self.notes.is_woken()
    }

    fn leave(&self) {
        self.notes.leave();
    }

    fn descriptor(&self) -> Option<(RawFd, libc::c_short)> {
        self.notes.descriptor()
    }
}

impl Selectable for Received<'_> {}

impl Operation for Received<'_> {
    type Outcome = io::Result<Signal>;

    fn into_outcome(self) -> io::Result<Signal> {
        self.outcome.into_inner().expect("only an operation that was chosen has an outcome")
    }
}
