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
use kv_protocol::command::{KvError, Refusal};

use super::server::Door;

#[derive(Debug, Default)]
pub(super) enum Pipeline {
    #[default]
    Ready,
    Waiting {
        deadline: Instant,
    },
    /// Each request that needs the cluster gets `error` at once.
    Failed {
        error: KvError,
        since: Instant,
    },
}

impl Pipeline {
    /// Returns the deadline of the next request that needs the cluster.
    ///
    /// # Errors
    /// That request is refused.
    pub(super) fn deadline(&mut self, door: &Door) -> Result<Instant, KvError> {
        match self {
            Pipeline::Ready => {
                let deadline = time::now() + door.request_timeout();
                *self = Pipeline::Waiting { deadline };
                Ok(deadline)
            }
            Pipeline::Waiting { deadline } if time::now() < *deadline => Ok(*deadline),
            Pipeline::Waiting { .. } => Err(KvError::refused(Refusal::DeadlineExceeded)),
            Pipeline::Failed { error, .. } => Err(error.clone()),
        }
    }

    /// Executes one such request until the deadline, unless it is refused.
    pub(super) fn run<T>(
        &mut self,
        door: &Door,
        request: impl FnOnce(Instant) -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        let answer = self.deadline(door).and_then(request);
        self.note(answer.as_ref().err());
        answer
    }

    /// Notes the answer to a request: its error, if it has one.
    pub(super) fn note(&mut self, error: Option<&KvError>) {
        match error {
            None | Some(KvError::Invalid { .. }) => self.renew(),
            // The others are redirected, too.
            Some(error @ KvError::NotAppended { reason: Refusal::NotLeader, .. }) => {
                self.fail_with(error.clone())
            }
            Some(_) => self.fail(),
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
        self.fail_with(KvError::refused(Refusal::Skipped));
    }

    fn fail_with(&mut self, error: KvError) {
        if self.failure().is_none() {
            tracing::debug!("the rest of a pipeline is refused");
            *self = Pipeline::Failed { error, since: time::now() };
        }
    }

    /// The error for the rest, if that is refused.
    pub(super) fn failure(&self) -> Option<&KvError> {
        if let Pipeline::Failed { error, .. } = self { Some(error) } else { None }
    }
}
