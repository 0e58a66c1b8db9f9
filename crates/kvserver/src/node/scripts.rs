//! Executing programs with scripts, at the leader.
//!
//! ```text
//!   clients ──► queue ──► one fiber tries all that wait, one after the other, and appends what they did
//!                 ▲                │ as one entry
//!                 └── again ◄──────┤ a key that a script has read was changed meanwhile
//!                                  └──► a script that takes long runs again alone, beside the others
//! ```
//!
//! The scripts of an entry see the changes of those before them, so that many clients can use one
//! key at the rate of the scripts and not of commits. Programs that share no key are independent
//! transactions: one whose conditions do not hold any more does not stop the others.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::sync::channel::RecvTimeoutError;
use fiber_runtime::sync::{Notify, Semaphore, Spin, channel, oneshot};
use fiber_runtime::time;
use rustc_hash::FxHashMap;

use super::Node;
use super::clock::Stamp;
use super::execute::ExecuteOptions;
use crate::command::program::{self, Entry};
use crate::command::since::RESERVED_SINCE;
use crate::command::{Call, KvError, Program, ReadMode, Refusal, Reply, Watched};
use crate::keyspace::{Attempt, Cost, RESERVED_DATABASE, USERS};
use crate::redis;
use crate::resp::monitor::Monitors;
use crate::script::{Library, Patience, Session, Stop};

/// Requests that wait for the fiber that executes them. Beyond it clients wait for room.
const MAX_WAITING: usize = 4096;

/// Requests that are tried together.
const MAX_TOGETHER: usize = 1024;

/// After so long no further script begins: those before it wait for their replies.
const LAST_START: Duration = Duration::from_millis(5);

/// A script that runs longer together with others begins anew alone.
const TOGETHER: Duration = Duration::from_millis(20);

/// Scripts that run alone at a time. Others wait.
const MAX_ALONE: usize = 4;

/// After so many conflicts other writes wait until the script is done.
const PATIENT_TRIES: u32 = 2;

/// Other writes do not wait for a script that takes longer.
const SHORT: Duration = Duration::from_millis(50);

/// Scripts that run together may take so long. Beyond it those that wait run alone.
const STUCK: Duration = Duration::from_millis(100);

/// How long after its deadline a client waits for the outcome of an entry under way.
const GRACE: Duration = Duration::from_secs(1);

/// Bytes of replies, and work, of programs that are tried together.
const TOGETHER_BYTES: usize = 64 << 20;

/// The state of a leader for scripts.
pub(super) struct Scripts {
    library: Arc<Library>,
    jobs: channel::Sender<Job>,
    queue: channel::Receiver<Job>,
    /// Since when the scripts of the queue run, while they do.
    busy: Spin<Option<Instant>>,
    alone: Semaphore,
    /// One for each script that runs alone: it is stopped when this is set.
    killed: Spin<Vec<Arc<AtomicBool>>>,
    /// How many fibers need other writes to wait, see [`Node::wait_for_scripts`].
    urgent: AtomicUsize,
    /// Told when there is none left.
    calm: Notify,
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scripts").field("waiting", &self.queue.len()).finish_non_exhaustive()
    }
}

/// Programs of one client that wait for their replies.
struct Job {
    programs: Vec<Program>,
    deadline: Instant,
    /// How often a key has changed while it was tried.
    conflicts: u32,
    /// The programs behind those whose replies have taken so many bytes are not executed.
    reply_bytes: usize,
    /// Set by the fiber that executes the programs, before anything is appended: that of the queue,
    /// or the client's if the queue does not go on.
    is_taken: Arc<AtomicBool>,
    replies: oneshot::Sender<Answer>,
}

/// Where a program comes from.
#[derive(Clone, Copy)]
struct Origin {
    job: usize,
    reply_bytes: usize,
}

enum Answer {
    /// To the first programs.
    Replies(Result<Vec<Reply>, KvError>),
    /// The first program takes too long to run together with others.
    Alone,
}

/// The result of an attempt to execute a program.
#[derive(Clone, Debug)]
enum Fate {
    Done(Reply),
    /// Nothing has happened: there was no time left.
    Waits,
    /// Nothing has happened: a key has changed meanwhile.
    Conflict,
    /// Nothing has happened, because the script was stopped.
    Stopped(Stop),
    /// The entry with what it did has failed.
    Failed(KvError),
}

impl Scripts {
    pub(super) fn new() -> Scripts {
        let (jobs, queue) = channel::bounded(MAX_WAITING);
        Scripts {
            library: Arc::new(Library::default()),
            jobs,
            queue,
            busy: Spin::new(None),
            alone: Semaphore::new(MAX_ALONE),
            killed: Spin::new(Vec::new()),
            urgent: AtomicUsize::new(0),
            calm: Notify::new(),
        }
    }

    /// How many scripts this node remembers.
    pub(super) fn remembered(&self) -> usize {
        self.library.len()
    }

    /// The clients that are shown what scripts do.
    pub(super) fn monitors(&self) -> Arc<Monitors> {
        Arc::clone(&self.library.monitors)
    }

    /// No further program is taken.
    pub(super) fn close(&self) {
        self.queue.close();
    }

    /// Keeps other writes back until the result is dropped.
    fn hurry(&self) -> Urgent<'_> {
        self.urgent.fetch_add(1, Ordering::SeqCst);
        Urgent(self)
    }

    /// Whether a script keeps the queue from going on: a function that nothing can stop takes long.
    fn is_stuck(&self) -> bool {
        self.busy.lock(|busy| busy.is_some_and(|since| time::now().saturating_duration_since(since) >= STUCK))
    }

    /// Stops the scripts that run alone. Others end by themselves in no time.
    fn kill(&self) -> Reply {
        let count = self.killed.lock(|killed| {
            killed.iter().for_each(|killed| killed.store(true, Ordering::Relaxed));
            killed.len()
        });
        if count > 0 { Reply::OK } else { Reply::Error("NOTBUSY No scripts in execution right now.".into()) }
    }
}

/// While it lives, other writes wait.
struct Urgent<'a>(&'a Scripts);

impl Drop for Urgent<'_> {
    fn drop(&mut self) {
        if self.0.urgent.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.calm.notify_all();
        }
    }
}

impl Node {
    /// Called before other writes are appended. They wait while scripts are tried whose keys have
    /// changed again and again: such a script would never end under constant writes.
    pub(super) fn wait_for_scripts(&self, deadline: Instant) {
        while self.scripts.urgent.load(Ordering::SeqCst) > 0 && time::now() < deadline {
            let calm = self.scripts.calm.notified();
            if self.scripts.urgent.load(Ordering::SeqCst) > 0 {
                calm.wait_until(deadline);
            }
        }
    }

    /// Executes the first of some programs with scripts.
    pub(super) fn run_scripts(
        &self,
        batch: &[Program],
        ExecuteOptions { deadline, reply_bytes, read_mode, .. }: ExecuteOptions,
    ) -> Result<Vec<Reply>, KvError> {
        if is_kill(&batch[0]) {
            return Ok(vec![self.scripts.kill()]);
        }
        // The reads of all scripts are confirmed together, in the configured way.
        if self.may_use_lease(ReadMode::Configured) && !self.may_use_lease(read_mode) {
            self.await_current(self.replica(), deadline, read_mode)?;
        }
        let count = batch.iter().take_while(|program| !is_kill(program)).count();
        let (replies, answer) = oneshot::channel();
        let (programs, is_taken) = (batch[..count].to_vec(), Arc::new(AtomicBool::new(false)));
        let job =
            Job { programs, deadline, conflicts: 0, reply_bytes, is_taken: Arc::clone(&is_taken), replies };
        match self.scripts.jobs.send_until(job, deadline) {
            Ok(()) => {}
            Err(_) if self.is_stopping() => return Err(KvError::refused(Refusal::Stopping)),
            Err(_) => return Err(KvError::refused(Refusal::Overloaded)),
        }
        loop {
            let now = time::now();
            let until = if now < deadline { deadline.min(now + STUCK) } else { deadline + GRACE };
            match answer.recv_until(until) {
                Ok(Answer::Replies(replies)) => return replies,
                Ok(Answer::Alone) => return self.run_alone(&batch[0], deadline).map(|reply| vec![reply]),
                Err(RecvTimeoutError::Timeout) => {}
                // The fiber that executes programs has ended before it took this one.
                Err(_) => return Err(KvError::refused(Refusal::Stopping)),
            }
            let now = time::now();
            if now >= deadline + GRACE {
                let reason = "the outcome of the script came too late".to_owned();
                return Err(KvError::OutcomeUnknown { reason });
            }
            // The exchange makes sure that the programs are executed only here.
            if (now >= deadline || self.scripts.is_stuck()) && !is_taken.swap(true, Ordering::AcqRel) {
                return self.run_alone(&batch[0], deadline).map(|reply| vec![reply]);
            }
        }
    }

    /// Executes a program whose scripts take long.
    fn run_alone(&self, program: &Program, deadline: Instant) -> Result<Reply, KvError> {
        let late = || KvError::refused(Refusal::DeadlineExceeded);
        let _permit = self.scripts.alone.acquire_until(deadline).ok_or_else(late)?;
        let killed = Arc::new(AtomicBool::new(false));
        self.scripts.killed.lock(|all| all.push(Arc::clone(&killed)));
        let _listed = Listed { scripts: &self.scripts, killed: &killed };
        let (mut conflicts, mut took) = (0, Duration::ZERO);
        loop {
            let now = time::now();
            let _urgent = (conflicts >= PATIENT_TRIES && took < SHORT).then(|| self.scripts.hurry());
            if now >= deadline {
                return Err(late());
            }
            // The last tenth of the time is for the commit.
            let until = now + deadline.saturating_duration_since(now) * 9 / 10;
            let patience = Patience { until, killed: Arc::clone(&killed) };
            let programs = std::slice::from_ref(program);
            let origins = [Origin { job: 0, reply_bytes: usize::MAX }];
            let fate = self.try_programs(programs, &origins, patience, deadline, |_| true)?.remove(0);
            match fate {
                Fate::Done(reply) => return Ok(reply),
                Fate::Stopped(Stop::Late) if is_load(program) => {
                    return Ok(Reply::Error(
                        "ERR FUNCTION LOAD timeout: it took longer than request_timeout_ms".into(),
                    ));
                }
                Fate::Stopped(stop) => return Ok(Reply::Error(stop.error().into())),
                Fate::Failed(error) => return Err(error),
                Fate::Waits | Fate::Conflict => {
                    conflicts += 1;
                    took = time::now().saturating_duration_since(now);
                }
            }
        }
    }

    /// Tries the programs of some jobs. Gives the jobs that have to be tried again.
    fn run_jobs(&self, mut jobs: Vec<Job>) -> Vec<Job> {
        jobs.retain(|job| !job.is_taken.load(Ordering::Acquire));
        let mut origins = Vec::new();
        let mut programs = Vec::new();
        for (place, job) in jobs.iter().enumerate() {
            origins.extend(job.programs.iter().map(|_| Origin { job: place, reply_bytes: job.reply_bytes }));
            programs.extend_from_slice(&job.programs);
        }
        let Some(deadline) = jobs.iter().map(|job| job.deadline).max() else { return jobs };
        let patience = Patience { until: time::now(), killed: Arc::new(AtomicBool::new(false)) };
        let mut taken = 0;
        let take = |programs: usize| {
            self.scripts.busy.lock(|busy| *busy = None);
            let count = origins[..programs].last().map_or(0, |origin| origin.job + 1);
            taken = jobs[..count].iter().take_while(|job| !job.is_taken.swap(true, Ordering::AcqRel)).count();
            if taken < count {
                jobs[..taken].iter().for_each(|job| job.is_taken.store(false, Ordering::Release));
                taken = 0;
                return false;
            }
            true
        };
        self.scripts.busy.lock(|busy| *busy = Some(time::now()));
        let fates = self.try_programs(&programs, &origins, patience, deadline, take);
        self.scripts.busy.lock(|busy| *busy = None);
        let fates = match fates {
            Ok(fates) => fates,
            Err(error) => {
                for job in jobs {
                    let _ = job.replies.send(Answer::Replies(Err(error.clone())));
                }
                return Vec::new();
            }
        };
        let mut fates = fates.into_iter();
        let mut again = Vec::new();
        for (place, mut job) in jobs.into_iter().enumerate() {
            let own: Vec<Fate> = fates.by_ref().take(job.programs.len()).collect();
            let (mut stopped, mut failed) = (false, None);
            match &own[0] {
                Fate::Conflict => job.conflicts += 1,
                Fate::Stopped(_) => stopped = true,
                Fate::Failed(error) => failed = Some(error.clone()),
                Fate::Done(_) | Fate::Waits => {}
            }
            let done = own
                .into_iter()
                .map_while(|fate| if let Fate::Done(reply) = fate { Some(reply) } else { None });
            let done: Vec<Reply> = done.collect();
            let answer = if !done.is_empty() {
                Answer::Replies(Ok(done))
            } else if let Some(error) = failed {
                Answer::Replies(Err(error))
            } else if stopped {
                Answer::Alone
            } else if job.deadline <= time::now() {
                Answer::Replies(Err(KvError::refused(Refusal::DeadlineExceeded)))
            } else {
                if place < taken {
                    job.is_taken.store(false, Ordering::Release);
                }
                again.push(job);
                continue;
            };
            // The client may have gone.
            let _ = job.replies.send(answer);
        }
        again
    }

    /// Runs programs on this node's state, one after the other, and commits what they did. No
    /// program but the first one begins late. Those of the same job are executed in order. Before
    /// anything is appended, `take` is asked whether the first of them, so many, may be executed.
    fn try_programs(
        &self,
        programs: &[Program],
        origins: &[Origin],
        patience: Patience,
        deadline: Instant,
        take: impl FnOnce(usize) -> bool,
    ) -> Result<Vec<Fate>, KvError> {
        let settings = &self.config.settings;
        let mut is_current = false;
        let (now, replies, attempts) = loop {
            let now = self.stamp(deadline)?;
            let view = self.store.view();
            let (replies, attempts) = fiber_runtime::offload(|| {
                // The thread may have begun late.
                let start = Instant::now();
                let until = patience.until.max(start + TOGETHER);
                let session = Session {
                    library: Arc::clone(&self.scripts.library),
                    patience: Patience { until, ..patience.clone() },
                    value_bytes: settings.max_value_bytes,
                    effect_bytes: settings.max_command_bytes,
                    keeps: self.application_version() >= RESERVED_SINCE,
                    refusal: self.refusal_for_memory(),
                    last_start: start + LAST_START,
                    attempts: Default::default(),
                    user: Default::default(),
                };
                let attempts = session.attempts.clone();
                let replies = session.run(|| view.run(programs, now.time(), TOGETHER_BYTES));
                (replies, attempts.take())
            });
            let reads_all = |attempts: &[Result<Attempt, Stop>]| {
                attempts.iter().flatten().any(|one| one.touched.is_everything)
            };
            match replies {
                None => self.log_time(&now, 1, deadline)?,
                // The transaction has no condition on keys that were not there: the state must be
                // the newest.
                Some(_) if !is_current && reads_all(&attempts) => {
                    self.await_current(self.replica(), deadline, ReadMode::Configured)?;
                    is_current = true;
                }
                Some(replies) => break (now, replies, attempts),
            }
        };
        let mut fates = vec![Fate::Waits; programs.len()];
        let mut done = Vec::with_capacity(attempts.len());
        let (mut cost, mut reply_bytes) = (Cost::default(), 0);
        for (place, attempt) in attempts.into_iter().enumerate() {
            match attempt {
                Ok(attempt) => {
                    cost = cost.with(attempt.cost);
                    let is_first = place == 0 || origins[place - 1].job != origins[place].job;
                    if is_first {
                        reply_bytes = 0;
                    } else if reply_bytes >= origins[place].reply_bytes {
                        break;
                    }
                    reply_bytes += replies[place].bytes();
                    if place > 0 && !cost.fits(settings.max_command_bytes) {
                        // One entry holds those before it.
                        break;
                    }
                    done.push(attempt);
                }
                Err(stop @ Stop::TooMuch(_)) if place == 0 => {
                    fates[place] = Fate::Done(Reply::Error(stop.error().into()));
                }
                // It may have met changes of others that are not made in the end.
                Err(Stop::TooMuch(_)) => {}
                Err(stop) => fates[place] = Fate::Stopped(stop),
            }
        }
        if !take(done.len()) {
            return Ok(fates);
        }
        let groups = groups(&done, origins);
        let outcomes = match self.commit(&now, transactions(done, &groups), deadline) {
            Ok(outcomes) => outcomes,
            Err(error) => {
                fates[..groups.len()].fill(Fate::Failed(error));
                return Ok(fates);
            }
        };
        for ((fate, group), reply) in fates.iter_mut().zip(groups).zip(replies) {
            match &outcomes[group] {
                Ok(true) => *fate = Fate::Done(reply),
                Ok(false) => *fate = Fate::Conflict,
                Err(message) => *fate = Fate::Done(Reply::Error(message.clone().into())),
            }
        }
        Ok(fates)
    }

    /// Commits transactions that were tried at `now`, each of them on its conditions: gives whether
    /// they held, or why it was refused. Some may add data though `max_memory` is reached.
    fn commit(
        &self,
        now: &Stamp,
        transactions: Vec<(Program, bool)>,
        deadline: Instant,
    ) -> Result<Vec<Result<bool, String>>, KvError> {
        let (refusal, refusal_without_limit) = (self.refusal_to_grow(), self.refusal_for_disk());
        let mut outcomes = Vec::with_capacity(transactions.len());
        let mut taken = Vec::with_capacity(transactions.len());
        for (transaction, ignores_memory) in transactions {
            match if ignores_memory { &refusal_without_limit } else { &refusal } {
                Some(message) if !redis::only_removes(&transaction) => {
                    outcomes.push(Err(refused(message)));
                }
                _ => {
                    outcomes.push(Ok(false));
                    taken.push(transaction);
                }
            }
        }
        if taken.is_empty() {
            return Ok(outcomes);
        }
        let replies = if taken.iter().all(redis::only_reads) {
            self.run_reads(&taken, deadline, usize::MAX, ReadMode::Configured)?
        } else {
            let value_bytes = self.config.settings.max_value_bytes;
            let entry = program::entry_with(self.rules(), now.time(), value_bytes, usize::MAX, &taken);
            // An entry that no node can read would stop all of them.
            if let Err(error) = Entry::decode(entry.clone()) {
                return Err(KvError::Invalid {
                    message: format!("the log cannot hold the changes: {error}"),
                });
            }
            self.run_entry(entry, deadline)?
        };
        assert_eq!(replies.len(), taken.len(), "each transaction has a reply");
        outcomes
            .iter_mut()
            .filter(|outcome| outcome.is_ok())
            .zip(replies)
            .for_each(|(outcome, reply)| *outcome = outcome_of(&reply));
        Ok(outcomes)
    }
}

/// What a client gets whose changes are refused. The limit on memory has a code of its own.
fn refused(message: &str) -> String {
    if message.starts_with("OOM ") { message.to_owned() } else { format!("ERR {message}") }
}

/// Whether the conditions of a transaction held, or why not all of it was executed.
pub(super) fn outcome_of(reply: &Reply) -> Result<bool, String> {
    let Reply::Array(replies) = reply else { return Ok(false) };
    let error =
        replies.iter().find_map(|reply| if let Reply::Error(text) = reply { Some(text) } else { None });
    error.map_or(Ok(true), |text| Err(format!("ERR not all changes of the script were made: {text}")))
}

/// Removes a script from those that `SCRIPT KILL` reaches.
struct Listed<'a> {
    scripts: &'a Scripts,
    killed: &'a Arc<AtomicBool>,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.scripts.killed.lock(|all| all.retain(|killed| !Arc::ptr_eq(killed, self.killed)));
    }
}

fn is(word: &Bytes, text: &str) -> bool {
    word.eq_ignore_ascii_case(text.as_bytes())
}

fn is_kill(program: &Program) -> bool {
    match program {
        Program::Single(Call { words, .. }) => {
            let manages = |word: &Bytes| is(word, "script") || is(word, "function");
            words.len() == 2 && manages(&words[0]) && is(&words[1], "kill")
        }
        _ => false,
    }
}

/// Whether a program is `FUNCTION LOAD`.
fn is_load(program: &Program) -> bool {
    matches!(program, Program::Single(Call { words, .. })
        if words.len() > 1 && is(&words[0], "function") && is(&words[1], "load"))
}

/// Gives each attempt the number of its group: attempts that have a job or a key in common are in
/// the same.
fn groups(attempts: &[Attempt], origins: &[Origin]) -> Vec<usize> {
    let mut links: Vec<usize> = (0..attempts.len()).collect();
    fn first(links: &mut [usize], mut of: usize) -> usize {
        while links[of] != of {
            links[of] = links[links[of]];
            of = links[of];
        }
        of
    }
    let mut link = |one: usize, other: usize| {
        let (one, other) = (first(&mut links, one), first(&mut links, other));
        links[one.max(other)] = one.min(other);
    };
    let mut by_place: FxHashMap<&(u8, Bytes), usize> = FxHashMap::default();
    for (place, attempt) in attempts.iter().enumerate() {
        if place > 0 && origins[place].job == origins[place - 1].job {
            link(place, place - 1);
        }
        // Scripts read the users and never change them.
        let others = attempt.touched.places.iter();
        for touched in others.filter(|(database, key)| *database != RESERVED_DATABASE || key != USERS) {
            link(place, *by_place.entry(touched).or_insert(place));
        }
    }
    if attempts.iter().any(|attempt| attempt.touched.is_everything) {
        return vec![0; attempts.len()];
    }
    let mut numbers: FxHashMap<usize, usize> = FxHashMap::default();
    (0..attempts.len())
        .map(|place| {
            let next = numbers.len();
            *numbers.entry(first(&mut links, place)).or_insert(next)
        })
        .collect()
}

/// Keys with their revisions.
type Revisions = BTreeMap<(u8, Bytes), u64>;

/// The combined effects of the attempts of each group, and whether all of them may ignore
/// `max_memory`.
fn transactions(attempts: Vec<Attempt>, groups: &[usize]) -> Vec<(Program, bool)> {
    let count = groups.iter().max().map_or(0, |last| last + 1);
    let mut parts: Vec<(Revisions, Vec<Call>, bool)> = vec![(Revisions::new(), Vec::new(), true); count];
    for (attempt, group) in attempts.into_iter().zip(groups) {
        let (watched, calls, ignores_memory) = &mut parts[*group];
        *ignores_memory &= attempt.ignores_memory;
        for Watched { database, key, revision } in attempt.watched {
            watched.insert((database, key), revision);
        }
        calls.extend(attempt.calls);
    }
    let transaction = |(watched, calls, ignores_memory): (Revisions, _, bool)| {
        let watched = watched.into_iter();
        let watched = watched.map(|((database, key), revision)| Watched { database, key, revision });
        (Program::Transaction { watched: watched.collect(), calls }, ignores_memory)
    };
    parts.into_iter().map(transaction).collect()
}

/// Executes programs with scripts until the node stops.
pub(super) fn execute_scripts(node: &Node) {
    let mut jobs: Vec<Job> = Vec::new();
    let mut urgent = None;
    loop {
        if !jobs.iter().any(|job| job.conflicts >= PATIENT_TRIES) {
            urgent = None;
        } else if urgent.is_none() {
            urgent = Some(node.scripts.hurry());
        }
        if jobs.is_empty() {
            match node.scripts.queue.recv() {
                Ok(job) => jobs.push(job),
                Err(_) => return,
            }
        }
        let room = MAX_TOGETHER.saturating_sub(jobs.len());
        node.scripts.queue.try_recv_many(&mut jobs, room);
        jobs = node.run_jobs(jobs);
    }
}
