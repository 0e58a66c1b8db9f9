//! From the requests of one read to their replies.
//!
//! The requests become steps in their order: replies that are there already, and requests that the
//! node executes together.

use std::time::{Duration, Instant};

use fiber_runtime::time;
use kv_node::group::{Answers, RequestOptions, is_refused_by_shards};
use kv_node::shards::Port;
use kv_node::traces::{Traces, names};
use kv_process::metrics::Sample;
use kv_protocol::command::{Error, Program, ReadMode, Reply};
use kv_protocol::turn;

use kv_store::redis::{self, Spec};

use super::plan::{LATE, Planned};
use super::planner::Next;
use super::subscribe::shares_barrier;
use super::{ClientConnection, Disconnected};
use crate::resp::decode::{Arguments, RequestBatch};
use crate::resp::error_line::ErrorLine;
use crate::resp::local;
use crate::resp::reply::Answer;

/// The approximate size of the replies that the node is asked for at a time; the rest of the batch
/// is executed when these are on their way.
const REPLY_BYTES: usize = 4 * 1024 * 1024;

/// The delay of answers after which the next requests start only if the client is still there.
const STALL_NANOS: u64 = 1_000_000_000;

/// The largest plan, in requests, whose memory a connection keeps.
const KEPT_REQUESTS: usize = 32;

impl ClientConnection<'_> {
    /// As [`ClientConnection::execute`], in a span if the requests are among those that are traced.
    #[inline(never)]
    pub(super) fn execute_traced(
        &mut self,
        batch: &RequestBatch,
        traces: &Traces,
    ) -> Result<(), Disconnected> {
        let Some(mut span) = traces.begin() else { return self.execute(batch) };
        let name = |words: Arguments<'_>| redis::name_of(words.tail(0).next());
        names::describe(&mut span, batch.iter().map(name), self.session.database);
        span.set("client.address", self.connection.peer.ip().to_string());
        span.set("client.port", i64::from(self.connection.peer.port()));
        self.first_error = None;
        let result = span.context().clone().in_scope(|| self.execute(batch));
        if let Some(code) = self.first_error {
            span.set("db.response.status_code", code);
            span.fail(code);
        }
        result
    }

    /// Executes the requests of one read and sends their replies.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub(super) fn execute(&mut self, batch: &RequestBatch) -> Result<(), Disconnected> {
        self.begin_batch(batch);
        self.wait_for_turn()?;
        self.follow_users()?;
        self.connection.data.note_input(batch.input_bytes());
        let mut planned = self.spare.take().unwrap_or_default();
        planned.programs.reserve(batch.len());
        if self.session.tracking.is_some() {
            self.await_invalidations(batch);
        }
        self.hold_pushes(self.session.tracking.is_some());
        let request = self.plan_series(batch, 0, &mut planned);
        if request < batch.len() {
            self.plan_each(batch, request, &mut planned)?;
        }
        self.execute_planned(batch, &mut planned, self.session.read_mode)?;
        if planned.programs.capacity() <= KEPT_REQUESTS {
            self.spare = Some(planned);
        }
        if self.session.tracking.is_some() {
            self.await_own_invalidations(batch);
        }
        self.end_batch(batch);
        self.send_inlined()?;
        self.hold_pushes(false);
        Ok(())
    }

    /// Plans the requests from `request` on, and executes those that later ones depend on.
    #[inline(never)]
    fn plan_each(
        &mut self,
        batch: &RequestBatch,
        mut request: usize,
        planned: &mut Planned,
    ) -> Result<(), Disconnected> {
        while request < batch.len() && !self.session.quit {
            if self.barrier.is_some() && !shares_barrier(batch.request(request)) {
                self.end_subscribing();
            }
            let read_mode = self.session.read_mode;
            if self.server.pause.may_be_on()
                && let Some(writes) = self.is_paused(batch.request(request))
            {
                self.execute_planned(batch, planned, read_mode)?;
                self.wait_for_pause(writes)?;
                self.follow_users()?;
            }
            if planned.len() > 0 && self.changes_execution(batch.request(request)) {
                self.execute_planned(batch, planned, read_mode)?;
                self.follow_changes()?;
            }
            self.send_if_late(planned)?;
            if self.session.has_queued_change() && self.executes_tracking(batch.request(request)) {
                // The reads of the transaction are noted while it is planned.
                self.push_queue()?;
                self.hold_pushes(true);
            }
            let had_tracking = self.session.tracking.is_some();
            let next = self.plan(batch, request, planned);
            if self.session.tracking.is_some() && !had_tracking {
                self.push_queue()?;
                self.hold_pushes(true);
            }
            if std::mem::take(&mut planned.has_run_local) && !self.session.quit {
                planned.has_old_rights |= self.follow_changes()? && planned.len() > 0;
            }
            let changes_replies = !(self.session.replies == self.replies && self.replies.is_settled());
            let changes_reads = self.session.read_mode != read_mode;
            let changes_monitoring = self.session.is_monitor != self.is_monitoring;
            let changes_state = changes_replies || changes_reads || changes_monitoring;
            let may_wait = !matches!(next, Next::Request);
            if changes_state || may_wait {
                self.execute_planned(batch, planned, read_mode)?;
                self.session.begin_scheduled_work(self.server);
                if matches!(next, Next::Repeat) {
                    self.follow_users()?;
                    continue;
                }
            }
            if !matches!(next, Next::Request | Next::Reply) {
                self.perform(next, batch.request(request))?;
            }
            if changes_replies {
                self.change_replies(batch.request(request))?;
            }
            if changes_monitoring {
                self.change_monitoring()?;
            }
            if (changes_state || may_wait) && !self.session.quit {
                self.follow_users()?;
            }
            request += 1;
            if request < batch.len() && self.last_row.is_some() {
                request = self.plan_series(batch, request, planned);
            }
        }
        self.end_subscribing();
        Ok(())
    }

    /// Whether a request is the `EXEC` of a transaction with `CLIENT TRACKING`.
    #[cold]
    fn executes_tracking(&self, words: Arguments<'_>) -> bool {
        redis::find(&words).is_some_and(|spec| self.executes_change(spec))
            && self.session.has_queued(|spec| spec.name == "client|tracking")
    }

    /// Does what a request needs once those before it are executed.
    #[inline(never)]
    fn perform(&mut self, next: Next, words: Arguments<'_>) -> Result<(), Disconnected> {
        if !matches!(next, Next::Send) {
            self.session.note_leaders_reply();
        }
        if matches!(next, Next::Block { .. } | Next::Changes(_) | Next::Subscribe(..))
            && let Some(error) = self.session.pipeline.failure()
        {
            self.reply_error(&self.error_line(words, error));
            return Ok(());
        }
        match next {
            Next::Request | Next::Reply | Next::Repeat => unreachable!("the plan has executed it"),
            Next::Send => {
                self.send()?;
                self.wait_for_turn()
            }
            Next::Replicate => self.replicate(words),
            Next::Watch(spec) => self.counted(spec, words, |it| it.watch(words)),
            Next::Block { spec, timeout, is_cached } => {
                self.block(spec, words, timeout)?;
                self.hold_pushes(self.session.tracking.is_some());
                for (key, _) in spec.keys_of(&words).filter(|_| is_cached) {
                    self.server.tracking_table.follow_blocked_read(self.connection.id, words.get(key));
                }
                Ok(())
            }
            Next::Changes(spec) => self.changes(spec, words),
            Next::Subscribe(spec, topic) => self.counted(spec, words, |it| it.subscribe(spec, topic, words)),
            Next::Unsubscribe(spec, topic) => {
                self.counted(spec, words, |it| it.unsubscribe(spec, topic, words))
            }
        }
    }

    /// Executes a request that the connection waits for, and adds it to the statistics.
    fn counted(
        &mut self,
        spec: &'static Spec,
        words: Arguments<'_>,
        execute: impl FnOnce(&mut Self) -> Result<(), Disconnected>,
    ) -> Result<(), Disconnected> {
        let start = time::now();
        let errors = self.output.error_count();
        execute(self)?;
        let took = time::now().saturating_duration_since(start);
        self.server.statistics.note_call(
            self.connection,
            (spec, words),
            took,
            self.output.error_count() > errors,
        );
        Ok(())
    }

    /// Whether a request may change how those before it are executed, if they are not by then, or
    /// asks the cluster or saves the keys while it is planned.
    fn changes_execution(&self, words: Arguments<'_>) -> bool {
        let is = |name: &[u8]| words.len() > 0 && words.get(0).eq_ignore_ascii_case(name);
        let waits = is(b"wait") || is(b"waitaof");
        let asks_cluster = !self.has_newest_users || is(b"cluster") || is(b"config") || is(b"acl") || waits;
        let saves = is(b"save") || is(b"bgsave") || is(b"shutdown");
        let changes_login =
            is(b"auth") || is(b"hello") || is(b"reset") || (is(b"exec") && self.session.has_queued_change());
        let asks_nodes = is(b"hotkeys") || is(b"client") || is(b"sentinel");
        asks_cluster || asks_nodes || saves || changes_login || is(b"readonly")
    }

    /// Has the node execute the first of some programs, or refuses them.
    #[inline(always)]
    fn run_first(&mut self, programs: &[Program], now: Instant, mode: ReadMode) -> Answers {
        match self.session.pipeline.deadline_from(now, &self.server.timeouts) {
            Ok(deadline) => self.run_admitted(programs, deadline, mode),
            Err(error) => refusals(error, programs.len()),
        }
    }

    #[cold]
    fn run_with_new_rights(&mut self, program: &Program, now: Instant, mode: ReadMode) -> Answers {
        match self.permit_again(program) {
            Ok(program) => self.run_first(&[program], now, mode),
            Err(error) => vec![Ok(Reply::Error(error.into()))].into(),
        }
    }

    fn run_admitted(&mut self, programs: &[Program], deadline: Instant, mode: ReadMode) -> Answers {
        let node = &*self.server.node;
        let options = self.options(deadline, mode);
        if let Some(local) = &mut self.session.local_reads
            && self.server.access.knew_users()
            && let Some(answers) = node.read_local(programs, local, options)
        {
            return answers.into();
        }
        self.session.note_leaders_reply();
        node.run(programs, &options, self.port)
    }

    pub(super) fn options(&self, deadline: Instant, mode: ReadMode) -> RequestOptions {
        let mut options = self.server.node.options(deadline, REPLY_BYTES, mode);
        options.origin.client = self.connection.id;
        options.may_share = true;
        if self.session.tracking.as_ref().is_some_and(|it| it.no_loop) {
            options.origin.author = self.server.node.store().receipts.author(self.connection.id);
        }
        options
    }

    /// Has the node execute requests, and encodes their replies and those in between.
    #[inline(always)]
    fn execute_planned(
        &mut self,
        batch: &RequestBatch,
        planned: &mut Planned,
        mode: ReadMode,
    ) -> Result<(), Disconnected> {
        let mut answered = 0;
        while answered < planned.len() {
            if answered > 0 {
                fiber_runtime::yield_now();
            }
            answered += self.execute_first(batch, planned, answered, mode)?;
        }
        Ok(())
    }

    /// Executes the next requests, from position `first` on. Returns how many have their replies.
    /// After the last one, the plan is empty.
    #[inline(never)]
    fn execute_first(
        &mut self,
        batch: &RequestBatch,
        planned: &mut Planned,
        first: usize,
        mode: ReadMode,
    ) -> Result<usize, Disconnected> {
        let may_have_waited = first > 0 || self.backlog.is_some();
        self.send_if_late(planned)?;
        self.wait_for_turn()?;
        if may_have_waited {
            planned.has_old_rights |= self.follow_changes()?;
        }
        let start = time::recent();
        let programs = &planned.programs[first..];
        let answers = &mut match planned.has_old_rights {
            false => self.run_first(programs, start, mode),
            true => self.run_with_new_rights(&programs[0], start, mode),
        }[..];
        if planned.needs_review {
            self.review(programs, answers);
        }
        let mut has_errors = false;
        let mut has_parts = false;
        for answer in &*answers {
            match answer {
                Ok(Reply::Array(_) | Reply::Set(_) | Reply::Map(_) | Reply::Pairs(_) | Reply::Table(_)) => {
                    has_parts = true
                }
                Ok(_) => {}
                Err(_) => has_errors = true,
            }
        }
        let count = answers.len();
        let end = time::now();
        let took = Sample::of(end.saturating_duration_since(start));
        assert!((1..=programs.len()).contains(&count), "{count} answers to {} requests", programs.len());
        if took.nanos < STALL_NANOS && !has_errors {
            self.session.pipeline.renew();
        } else {
            self.note_trouble(&programs[..count], answers, start);
        }
        if self.server.statistics.may_be_slow(took.nanos) {
            self.note_slow(batch, planned, [start, end], took);
        }
        self.server.hot_keys.note(self.connection.id, programs, answers);
        let sent = self.encode(batch, planned, answers, took);
        if has_parts {
            answers.iter_mut().flatten().for_each(Reply::release);
        }
        sent?;
        // The router executes nothing after such a refusal, so it is the last answer.
        if is_refused_by_shards(&answers[count - 1]) {
            self.note_refusal_by_shards();
        }
        if first + count == planned.len() {
            planned.clear();
        }
        planned.is_late = took.nanos >= LATE.as_nanos() as u64;
        Ok(count)
    }

    /// Refuses the rest of the pipeline, which may rely on a request that one Redis would execute.
    #[cold]
    pub(super) fn note_refusal_by_shards(&mut self) {
        let node = &self.server.node;
        if self.port == Port::Plain && !node.settings().split_requests && node.routes().is_some() {
            self.session.pipeline.fail();
        }
    }

    /// Errors stay, because their codes depend on the rest of the pipeline.
    #[inline(always)]
    fn send_if_late(&mut self, planned: &mut Planned) -> Result<(), Disconnected> {
        if planned.is_late {
            std::hint::cold_path();
            planned.is_late = false;
            if !self.output.is_empty() && self.output.error_count() == 0 {
                return self.send();
            }
        }
        Ok(())
    }

    /// Notes answers that have taken long since `start`, or of which some are errors.
    #[cold]
    fn note_trouble(&mut self, programs: &[Program], answers: &[Answer], start: Instant) {
        for (program, answer) in programs.iter().zip(answers) {
            self.note_answer(program, answer.as_ref().err());
        }
        if !programs.iter().any(redis::runs_scripts) {
            self.note_wait(start);
        }
    }

    /// Refuses the rest of the pipeline if its client has left during a stall since `began`.
    #[inline]
    pub(super) fn note_wait(&mut self, began: Instant) {
        let now = time::recent();
        if now > began && now >= began + Duration::from_nanos(STALL_NANOS) && self.has_left_since(began) {
            self.session.pipeline.abandon();
        }
    }

    /// Has the node execute one program.
    fn run_one(&mut self, program: Program) -> Result<Reply, Error> {
        let start = time::now();
        let programs = [program];
        let answer = self.session.pipeline.deadline_from(start, &self.server.timeouts).and_then(|deadline| {
            self.server
                .node
                .run(&programs, &self.options(deadline, self.session.read_mode), self.port)
                .pop()
                .expect("each program has an answer")
        });
        self.server.metrics.duration.observe_many(time::now().saturating_duration_since(start), 1);
        self.note_answer(&programs[0], answer.as_ref().err());
        if is_refused_by_shards(&answer) {
            self.note_refusal_by_shards();
        }
        answer
    }

    /// Notes the revisions of the keys that a client watches.
    fn watch(&mut self, words: Arguments<'_>) -> Result<(), Disconnected> {
        self.wait_for_turn()?;
        let database = self.session.database;
        if !self.session.watched.has_room(database, words, self.server.config.limits.request_bytes) {
            let line = ErrorLine::from("ERR the watched keys exceed the maximum allowed size");
            self.reply_error(&line);
            self.session.watched.fail(words, &line);
            return Ok(());
        }
        let program = Program::Single(local::call(database, words));
        self.note_cross_slot(&program);
        match self.run_one(program) {
            Ok(Reply::Array(revisions)) => {
                for (key, revision) in turn::paced(words.tail(1).zip(revisions)) {
                    if let Reply::Integer(revision) = revision {
                        self.session.watched.add(database, key, revision as u64);
                    }
                }
                self.session.watched.show(&self.connection.data);
                self.output.ok();
            }
            Ok(reply) => {
                self.output.reply(&reply, self.session.version);
                self.session.watched.fail(words, &"ERR".into());
            }
            Err(error) => {
                let line = self.error_line(words, &error);
                self.reply_error(&line);
                self.session.watched.fail(words, &line);
            }
        }
        Ok(())
    }
}

#[cold]
fn refusals(error: Error, programs: usize) -> Answers {
    vec![Err(error); programs].into()
}
