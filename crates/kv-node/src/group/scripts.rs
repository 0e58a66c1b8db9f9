//! Runs the scripts of a program, and stops them. One runs in the executor, a few beside it for
//! reads.
//!
//! The executor's scripts run on its fiber, as [trials](kv_script::trial), or on one other thread.
//! Each thread has its own virtual machine, so a pool would compile every script again.

mod trials;

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::{Semaphore, Spin};
use fiber_runtime::{OffloadThread, no_yield, sim, time};
use kv_config::Password;
use kv_process::runtime::date::CLOCK;
use kv_protocol::command::stop::Stop;
use kv_protocol::command::{Error, Program, Refusal, Reply};
use kv_script::{self, ScriptLimits, trial};
use kv_store::acl::{Cache, User};
use kv_store::keyspace::{RESERVED_DATABASE, USERS, WriteBatch};
use kv_store::redis::audit::{Actor, Outcome};
use kv_store::redis::monitor::Monitors;
use kv_store::redis::renames::Renames;
use kv_store::redis::session::{Environment, FindPermit, Listener, Session};
use kv_store::redis::{self, Reach, Route};

use super::Group;
use super::presence::BlockedClients;
use crate::group::cross_slot::CrossSlotCounters;
pub(super) use trials::Trials;

/// Batches whose scripts only read, at a time. Others wait.
const MAX_READERS: usize = 4;

/// `SCRIPT KILL` spares a script that has run for less: it is not the one that the client means.
const SLOW: Duration = Duration::from_millis(20);

thread_local! {
    /// Stops the program of this thread.
    static KILLED: Arc<AtomicBool> = Arc::default();
    /// Whether a program of this thread is in progress. Its state is in thread-locals.
    static IS_BUSY: Cell<bool> = const { Cell::new(false) };
}

/// What the scripts of a node share.
pub struct Scripts {
    environment: Arc<Environment>,
    cross_slot: Arc<CrossSlotCounters>,
    users: Arc<Cache>,
    pub(super) readers: Semaphore,
    /// Runs the executor's scripts. It has its own virtual machine, and its own heap.
    pub thread: OffloadThread,
    running: Spin<Vec<Running>>,
}

/// A program with scripts that runs.
struct Running {
    began: Instant,
    /// The end of its time limit.
    until: Instant,
    killed: Arc<AtomicBool>,
    is_function: bool,
}

impl Group {
    /// If a script has run for `least` or longer: whether it is a function.
    #[inline]
    pub fn slow_script(&self, least: Duration) -> Option<bool> {
        self.scripts.running.lock(|running| {
            running.iter().find(|it| time::now() >= it.began + least).map(|it| it.is_function)
        })
    }

    /// Lets scripts call `INFO`, and counts their commands. Only the first call counts.
    pub fn set_listener(&self, listener: Box<dyn Listener>) {
        self.scripts.environment.listener.get_or_init(|| listener);
    }
}

impl Scripts {
    /// `monitors` are shown what scripts do.
    pub fn new(monitors: Arc<Monitors>, cross_slot: Arc<CrossSlotCounters>, renames: Renames) -> Scripts {
        Scripts {
            environment: Arc::new(Environment { monitors, listener: OnceLock::new(), renames }),
            cross_slot,
            users: Arc::default(),
            readers: Semaphore::new(MAX_READERS),
            thread: OffloadThread::new("kv-scripts"),
            running: Spin::default(),
        }
    }

    /// Executes a program with scripts. If it ends the [`Trials`], its answer has no meaning.
    #[inline(never)]
    pub(super) fn run(
        &self,
        write_batch: &mut WriteBatch<'_>,
        program: &Program,
        context: &mut Context<'_>,
    ) -> Result<Reply, Error> {
        let began = context.trials.as_mut().map_or_else(time::now, |trials| trials.take_turn());
        let name = redis::name_of_program(program);
        let is_eval = name.starts_with("eval");
        let is_trial = context.trials.is_some();
        if IS_BUSY.get() || (is_trial && !(is_eval && self.may_try(program))) {
            context.end_trials(began);
            return Err(Error::refused(Refusal::Overloaded));
        }
        let killed = KILLED.with(Arc::clone);
        killed.store(false, Ordering::Relaxed);
        // The last tenth of the time is for the reply.
        let left = context.deadline.saturating_duration_since(began);
        let limit = left - left / 10;
        let until = began + limit;
        let most = if is_trial { trial::MAX_TURNS * trial::TURN } else { limit };
        write_batch.limit_time(CLOCK, limit.min(most), Stop::Late);
        let is_function = name.starts_with("fcall");
        let is_one_script = is_function || is_eval;
        let session = Rc::new(Session {
            limits: ScriptLimits {
                clock: CLOCK,
                until,
                killed,
                is_reader: context.blocked_clients.is_none(),
                is_trial,
                budget: write_batch.budget().cloned().unwrap_or_default(),
            },
            reach: (!is_one_script).then(|| Reach::Within(Route::of(program, false))).into(),
            environment: Arc::clone(&self.environment),
            rights: if let Program::Limited { user, .. } = program { Some(self.rights(user)) } else { None },
            notes: Default::default(),
        });
        let killed = &session.limits.killed;
        let program_run = Running { began, until, killed: Arc::clone(killed), is_function };
        self.running.lock(|running| running.push(program_run));
        let mut run = || session.run(|| redis::run(write_batch, program));
        IS_BUSY.set(true);
        // The readers of all simulated nodes share this thread.
        let reply = if is_trial && !sim::is_simulated() { run() } else { no_yield(run) };
        IS_BUSY.set(false);
        self.running.lock(|running| running.retain(|other| !Arc::ptr_eq(&other.killed, killed)));
        let mut notes = session.notes.borrow_mut();
        let is_late = write_batch.stopped().or(notes.stop) == Some(Stop::Late);
        if is_trial && is_late && kv_script::now(CLOCK) < until {
            tracing::debug!(target: "kvserver::group::scripts", "a script runs again on another thread");
            context.end_trials(began);
            return Err(Error::refused(Refusal::Overloaded));
        }
        notes.counts.iter().for_each(|count| self.environment.count(count));
        if !notes.texts.is_empty() {
            context.texts.get_or_insert_default().append(&mut notes.texts);
        }
        if let Some(effect) = notes.cross_slot_effect {
            self.cross_slot.note_scripts(program, effect, write_batch.ownership().is_some());
        }
        context.has_missed |= notes.has_missed;
        // It has waited for most of its time, so it may be retried.
        if notes.stop == Some(Stop::Late)
            && kv_script::now(CLOCK) - began < began.saturating_duration_since(context.arrived)
        {
            write_batch.take_stop();
            write_batch.undo();
            return Err(Error::refused(Refusal::DeadlineExceeded));
        }
        notes.stop.into_iter().for_each(|stop| write_batch.stop(stop));
        if !notes.flushes.is_empty() && write_batch.stopped().is_none() {
            // Only the script of a user with limited rights carries a name.
            let user =
                if let Program::Limited { user, .. } = program { &user[..] } else { b"(unrestricted)" };
            for (database, name) in &notes.flushes {
                Actor { user, address: &"lua" }.log(*database, &&[name][..], Outcome::Requested);
            }
        }
        Ok(reply)
    }

    /// Whether an `EVAL` is small, and nobody would see it run twice. A function has no trial,
    /// because its library can keep state.
    fn may_try(&self, program: &Program) -> bool {
        program.payload_bytes() <= trial::MAX_BYTES && !self.environment.monitors.are_there()
    }

    /// The rights of a user. One that was removed has none.
    fn rights(&self, name: &Bytes) -> FindPermit {
        let users = Arc::clone(&self.users);
        let name = name.clone();
        Box::new(move |write_batch| {
            let record = write_batch.get_from(RESERVED_DATABASE, &Bytes::from_static(USERS));
            let users =
                users.directory(record.and_then(|item| item.value.into_string()), &Password::default());
            let user = users.user(&name).map_or_else(|| Arc::new(User::without_rights()), Arc::clone);
            let name = name.clone();
            Box::new(move |database, words| {
                user.check(database, &words)
                    .map_err(|denied| format!("ERR ACL failure in script: {}", denied.reason(&name)))
            })
        })
    }

    pub(super) fn has_running(&self) -> bool {
        self.running.lock(|running| !running.is_empty())
    }

    /// Whether a script has run for `overtime` beyond its time limit.
    pub(super) fn has_overdue(&self, overtime: Duration) -> bool {
        self.running.lock(|running| running.iter().any(|it| time::now() >= it.until + overtime))
    }

    /// Stops the scripts that have run for `least` or longer. Returns whether there are any.
    pub(super) fn kill(&self, least: Duration) -> bool {
        self.running.lock(|running| {
            let slow = running.iter().filter(|it| time::now() >= it.began + least);
            // Relaxed: no other data depends on it.
            slow.map(|it| it.killed.store(true, Ordering::Relaxed)).count() > 0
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

/// Texts of scripts, with their digests.
pub(super) type Texts = Vec<(String, Bytes)>;

/// What an operation needs beside the write batch, and leaves beside its answer.
pub struct Context<'a> {
    pub(super) scripts: &'a Scripts,
    /// Set at the executor.
    pub(super) blocked_clients: Option<&'a mut BlockedClients>,
    /// When its batch came to the group.
    pub(super) arrived: Instant,
    pub(super) deadline: Instant,
    /// Whether this thread may run scripts.
    pub(super) has_lua: bool,
    /// Set if scripts run on the fiber of the executor.
    pub(super) trials: Option<&'a mut Trials>,
    /// See [`Notes`](kv_store::redis::session::Notes). Most operations leave none.
    pub(super) texts: Option<Texts>,
    pub(super) has_missed: bool,
}

impl Context<'_> {
    fn end_trials(&mut self, began: Instant) {
        if let Some(trials) = &mut self.trials {
            trials.end(began, time::now());
        }
    }
}
