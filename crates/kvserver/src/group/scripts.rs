//! Runs the scripts of a program, and stops them. One runs in the executor, a few beside it for
//! reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fiber_runtime::sync::{Semaphore, Spin};

use super::operation::Context;
use crate::acl::Cache;
use crate::command::since::RESERVED_SINCE;
use crate::command::stop::Stop;
use crate::command::{KvError, Program, Refusal, Reply};
use crate::keyspace::Draft;
use crate::redis;
use crate::redis::monitor::Monitors;
use crate::script::{Patience, Session};

/// Batches whose scripts only read, at a time. Others wait.
const MAX_READERS: usize = 4;

/// `SCRIPT KILL` spares a script that has run for less: it is not the one that the client means.
const SLOW: Duration = Duration::from_millis(20);

/// What the scripts of a node share.
pub(crate) struct Scripts {
    monitors: Arc<Monitors>,
    users: Arc<Cache>,
    pub(super) readers: Semaphore,
    /// For each program that runs: since when, and what stops it.
    running: Spin<Vec<(Instant, Arc<AtomicBool>)>>,
}

impl Scripts {
    /// `monitors` are shown what scripts do.
    pub(crate) fn new(monitors: Arc<Monitors>) -> Scripts {
        Scripts {
            monitors,
            users: Arc::default(),
            readers: Semaphore::new(MAX_READERS),
            running: Spin::default(),
        }
    }

    /// Executes a program with scripts, on a thread that runs no fibers.
    pub(super) fn run(
        &self,
        draft: &mut Draft<'_>,
        program: &Program,
        context: &mut Context<'_>,
    ) -> Result<Reply, KvError> {
        let (began, killed) = (Instant::now(), Arc::<AtomicBool>::default());
        // The last tenth of the time is for the reply.
        let until = began + context.deadline.saturating_duration_since(began) * 9 / 10;
        let session = Session {
            patience: Patience { until, killed: Arc::clone(&killed) },
            keeps: context.version >= RESERVED_SINCE,
            monitors: Arc::clone(&self.monitors),
            users: Arc::clone(&self.users),
            user_name: if let Program::Limited { user, .. } = program { Some(user.clone()) } else { None },
            user: Default::default(),
            notes: Default::default(),
        };
        self.running.lock(|running| running.push((began, Arc::clone(&killed))));
        let (reply, notes) = session.run(|| redis::run(draft, program));
        self.running.lock(|running| running.retain(|(_, other)| !Arc::ptr_eq(other, &killed)));
        if context.version >= RESERVED_SINCE {
            context.texts.extend(notes.texts);
        }
        context.has_missed |= notes.has_missed;
        // It has waited for most of its time, so it may be retried.
        if notes.stop == Some(Stop::Late)
            && began.elapsed() < began.saturating_duration_since(context.arrived)
        {
            draft.take_stop();
            draft.undo();
            return Err(KvError::refused(Refusal::DeadlineExceeded));
        }
        notes.stop.into_iter().for_each(|stop| draft.stop(stop));
        Ok(reply)
    }

    /// Stops the scripts that have run for `least` or longer. Returns whether there are any.
    pub(super) fn kill(&self, least: Duration) -> bool {
        self.running.lock(|running| {
            let slow = running.iter().filter(|(began, _)| began.elapsed() >= least);
            // Relaxed: no other data depends on it.
            slow.map(|(_, killed)| killed.store(true, Ordering::Relaxed)).count() > 0
        })
    }

    /// `SCRIPT KILL`
    pub(super) fn kill_slow(&self) -> Reply {
        if self.kill(SLOW) {
            Reply::OK
        } else {
            Reply::Error("NOTBUSY No scripts in execution right now.".into())
        }
    }
}
