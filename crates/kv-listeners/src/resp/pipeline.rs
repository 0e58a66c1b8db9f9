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
//!
//! A pipeline that has [missed a change](Pipeline::miss_change) of its connection's state does not
//! return to `Ready`: see `connection/failure.rs`.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_protocol::command::{Error, Refusal};
use kv_store::redis::{Client, Local, Run, Spec};

use super::config::Timeouts;
use super::error_line::ErrorLine;

/// The silence that ends a long pipeline.
pub(super) const PAUSE: Duration = Duration::from_millis(100);

/// This many requests that arrive together are one client's pipeline, whose next piece is worth a
/// wait. Fewer requests may be those of many tasks that share the connection, and never pause.
const BULK_REQUESTS: usize = 64;

/// Whether a command changes the database, the user or the protocol of its connection.
#[inline]
pub(super) fn changes_standing(spec: &Spec) -> bool {
    matches!(spec.run, Run::Local(Local::Select | Local::Auth | Local::Hello | Local::Reset))
}

/// Whether a command changes what the later requests of its connection mean.
#[inline]
pub(super) fn changes_state(spec: &Spec) -> bool {
    changes_standing(spec)
        || matches!(
            spec.run,
            Run::Local(
                Local::Multi
                    | Local::Discard
                    | Local::ReadOnly
                    | Local::Client(Client::Reply | Client::ReadMode | Client::Tracking | Client::Caching)
            )
        )
}

#[derive(Debug, Default)]
pub(super) enum Pipeline {
    #[default]
    Ready,
    Waiting {
        deadline: Instant,
    },
    Failed(FailedPipeline),
}

/// The state of a pipeline whose rest is refused.
#[derive(Debug)]
pub(super) struct FailedPipeline {
    /// What each request that needs the cluster gets at once.
    error: Error,
    pub(super) since: Instant,
    /// Whether the pipeline has failed because its client has closed the connection.
    is_abandoned: bool,
    /// Whether a request that [changes the state](changes_state) of the connection was refused.
    has_missed_change: bool,
    /// The requests since the node has last found no input.
    requests: usize,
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
            Pipeline::Failed(failure) => Err(failure.error.clone()),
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
            // The later requests are redirected, too.
            Some(error @ Error::NotExecuted { reason: Refusal::NotLeader, .. }) => {
                self.fail_with(error.clone())
            }
            Some(error) if error.is_transient() => self.fail(),
            _ => self.renew(),
        }
    }

    /// Notes the error that a request gets. A transient one fails the rest of the pipeline.
    pub(super) fn note_line(&mut self, line: &ErrorLine) {
        if line.is_transient() {
            self.fail();
        }
    }

    /// Refuses all further requests, because the connection may not be in the state that its client
    /// believes.
    pub(super) fn miss_change(&mut self) {
        self.fail();
        if let Pipeline::Failed(failure) = self {
            failure.has_missed_change = true;
        }
    }

    #[inline]
    pub(super) fn has_missed_change(&self) -> bool {
        matches!(self, Pipeline::Failed(failure) if failure.has_missed_change)
    }

    /// Refuses the rest, because the client has closed the connection during a wait.
    pub(super) fn abandon(&mut self) {
        let had_failed = self.failure().is_some();
        self.fail();
        if let Pipeline::Failed(failure) = self {
            failure.is_abandoned |= !had_failed;
        }
    }

    pub(super) fn is_abandoned(&self) -> bool {
        matches!(self, Pipeline::Failed(failure) if failure.is_abandoned)
    }

    /// Notes a batch of a failed pipeline.
    #[inline]
    pub(super) fn note_batch(&mut self, requests: usize) {
        if let Pipeline::Failed(failure) = self {
            failure.requests += requests;
        }
    }

    /// Notes that the input has run out. Returns how long a failed pipeline waits for more.
    pub(super) fn note_drained(&mut self) -> Duration {
        let Pipeline::Failed(failure) = self else { return Duration::ZERO };
        let is_bulk = std::mem::take(&mut failure.requests) >= BULK_REQUESTS;
        if is_bulk { PAUSE } else { Duration::ZERO }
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
            let since = time::now();
            *self = Pipeline::Failed(FailedPipeline {
                error,
                since,
                is_abandoned: false,
                has_missed_change: false,
                requests: 0,
            });
        }
    }

    /// The error for the rest, if that is refused.
    pub(super) fn failure(&self) -> Option<&Error> {
        if let Pipeline::Failed(failure) = self { Some(&failure.error) } else { None }
    }
}
