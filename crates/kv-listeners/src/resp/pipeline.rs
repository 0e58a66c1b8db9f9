//! `Pipeline`: the one deadline of the requests that a client has sent, and their common failure.
//!
//! ```text
//!   Ready ── a request needs the cluster ──► Waiting ── it is refused, or times out ──► Failed
//!     ▲                                         │                                         │
//!     ├──────────── it has an answer ───────────┘                                         │
//!     └──────────── all input that has arrived is refused ────────────────────────────────┘
//! ```
//!
//! So a pipeline waits for a leader once, and it has no hole: a client that retries the refused
//! requests keeps their order.

use std::time::Instant;

use fiber_runtime::time;
use kv_protocol::command::{Error, Refusal};

use super::config::Timeouts;

#[derive(Debug, Default)]
pub(super) enum Pipeline {
    #[default]
    Ready,
    Waiting {
        deadline: Instant,
    },
    /// Each request that needs the cluster gets `error` at once.
    Failed {
        error: Error,
        since: Instant,
    },
}

impl Pipeline {
    /// Returns the deadline of the next request that needs the cluster.
    ///
    /// # Errors
    /// That request is refused.
    #[inline(always)]
    pub(super) fn deadline(&mut self, timeouts: &Timeouts) -> Result<Instant, Error> {
        self.deadline_from(time::recent(), timeouts)
    }

    /// Returns the deadline of the next request that needs the cluster, if it begins at `now`.
    ///
    /// # Errors
    /// That request is refused.
    #[inline(always)]
    pub(super) fn deadline_from(&mut self, now: Instant, timeouts: &Timeouts) -> Result<Instant, Error> {
        match self {
            Pipeline::Ready => {
                let deadline = now + timeouts.request();
                *self = Pipeline::Waiting { deadline };
                Ok(deadline)
            }
            Pipeline::Waiting { deadline } if time::now() < *deadline => Ok(*deadline),
            Pipeline::Waiting { .. } => Err(Error::refused(Refusal::DeadlineExceeded)),
            Pipeline::Failed { error, .. } => Err(error.clone()),
        }
    }

    /// Executes one such request until the deadline, unless it is refused.
    pub(super) fn run<T>(
        &mut self,
        timeouts: &Timeouts,
        request: impl FnOnce(Instant) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let answer = self.deadline(timeouts).and_then(request);
        self.note(answer.as_ref().err());
        answer
    }

    /// Notes the answer to a request: its error, if it has one.
    pub(super) fn note(&mut self, error: Option<&Error>) {
        match error {
            // The others are redirected, too.
            Some(error @ Error::NotExecuted { reason: Refusal::NotLeader, .. }) => {
                self.fail_with(error.clone())
            }
            Some(error) if error.is_transient() => self.fail(),
            _ => self.renew(),
        }
    }

    /// Gives the next request a new deadline: there was progress, or a wait for the client's sake.
    pub(super) fn renew(&mut self) {
        if let Pipeline::Waiting { .. } = self {
            *self = Pipeline::Ready;
        }
    }

    /// Refuses the rest.
    pub(super) fn fail(&mut self) {
        self.fail_with(Error::refused(Refusal::Skipped));
    }

    fn fail_with(&mut self, error: Error) {
        if self.failure().is_none() {
            tracing::debug!(target: "kvserver::resp::pipeline", "the rest of a pipeline is refused");
            *self = Pipeline::Failed { error, since: time::now() };
        }
    }

    /// The error for the rest, if that is refused.
    pub(super) fn failure(&self) -> Option<&Error> {
        if let Pipeline::Failed { error, .. } = self { Some(error) } else { None }
    }
}
