//! From the requests of one read to their replies.
//!
//! The requests become steps in their order: replies that are there already, and requests that the
//! node executes together.

use std::time::{Duration, Instant};

use fiber_runtime::sync::Stock;
use fiber_runtime::time;
use kv_node::group::{Answers, RequestOptions};
use kv_node::shards::Port;
use kv_node::traces::{Traces, names};
use kv_process::metrics::Sample;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::events::Topic;
use kv_protocol::command::received::{Checked, Flags, Received};
use kv_protocol::command::{Error, Program, ReadMode, Reply};
use kv_protocol::table::Spelling;
use kv_store::legacy;
use kv_store::redis::monitor::Line;
use kv_store::redis::spec::{BLOCKING, MULTI_SHARD, NOT_QUEUED};
use kv_store::redis::{self, Local, Run, Spec, blocking};
use kv_values::budget::SMALL_BYTES;

use super::plan::{Planned, Series, Step};
use super::subscribe::shares_barrier;
use super::{ClientConnection, Disconnected};
use crate::resp::decode::{Arguments, Batch};
use crate::resp::local::{self, Context, Replies, Taken};
use crate::resp::reply::{Answer, Transaction};

/// The approximate size of the replies that the node is asked for at a time; the rest of the batch
/// is executed when these are on their way.
const REPLY_BYTES: usize = 4 * 1024 * 1024;

/// The delay of answers after which the next requests start only if the client is still there.
const STALL_NANOS: u64 = 1_000_000_000;

/// The largest plan, in requests, whose memory a connection keeps.
const KEPT_REQUESTS: usize = 32;

/// What the requests of a series have in common.
#[derive(Clone, Copy)]
pub(super) struct Row {
    spec: &'static Spec,
    name: Spelling,
    flags: Flags,
    has_one_key: bool,
}

impl Row {
    #[inline(always)]
    fn of(spec: &'static Spec) -> Row {
        Row { spec, name: spec.spelling(), flags: spec.request_flags(), has_one_key: spec.has_one_key() }
    }
}

/// What has to be done before the next request is planned.
enum Next {
    /// Nothing.
    Request,
    /// What is planned is executed, then the revisions of the keys that `WATCH` names are fetched.
    Watch(&'static Spec),
    /// What is planned is executed: later requests depend on the reply.
    Reply,
    /// What is planned is executed and sent: the replies so far are large.
    Send,
    /// What is planned is executed, then this request.
    Block(&'static Spec, Duration),
    Subscribe(&'static Spec, Topic),
    Unsubscribe(&'static Spec, Topic),
    Replicate,
}

impl ClientConnection<'_> {
    /// As [`ClientConnection::execute`], in a span if the requests are among those that are traced.
    #[inline(never)]
    pub(super) fn execute_traced(&mut self, batch: &Batch, traces: &Traces) -> Result<(), Disconnected> {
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
    pub(super) fn execute(&mut self, batch: &Batch) -> Result<(), Disconnected> {
        self.resend.begin_batch(batch.input_bytes() + self.buffer.len());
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
        batch: &Batch,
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
            }
            if planned.len() > 0 && self.changes_execution(batch.request(request)) {
                self.execute_planned(batch, planned, read_mode)?;
            }
            let had_tracking = self.session.tracking.is_some();
            let next = self.plan(batch, request, planned);
            if self.session.tracking.is_some() && !had_tracking {
                self.push_queue()?;
                self.hold_pushes(true);
            }
            let changes_replies = !(self.session.replies == self.replies && self.replies.is_settled());
            let changes_reads = self.session.read_mode != read_mode;
            let changes_monitoring = self.session.is_monitor != self.is_monitoring;
            let changes_state = changes_replies || changes_reads || changes_monitoring;
            if changes_state || !matches!(next, Next::Request) {
                self.execute_planned(batch, planned, read_mode)?;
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
            request += 1;
            if request < batch.len() && self.last_row.is_some() {
                request = self.plan_series(batch, request, planned);
            }
        }
        self.end_subscribing();
        Ok(())
    }

    /// Does what a request needs once those before it are executed.
    #[inline(never)]
    fn perform(&mut self, next: Next, words: Arguments<'_>) -> Result<(), Disconnected> {
        if !matches!(next, Next::Send) {
            self.session.note_leaders_reply();
        }
        if matches!(next, Next::Block(..) | Next::Subscribe(..))
            && let Some(error) = self.session.pipeline.failure()
        {
            self.output.error(&self.error_line(words, error));
            return Ok(());
        }
        match next {
            Next::Request | Next::Reply => unreachable!("the plan has executed it"),
            Next::Send => {
                self.send()?;
                self.wait_for_turn()
            }
            Next::Replicate => self.replicate(words),
            Next::Watch(spec) => self.counted(spec, words, |it| it.watch(words)),
            Next::Block(spec, timeout) => self.block(spec, words, timeout),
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
    /// asks the cluster while it is planned.
    fn changes_execution(&self, words: Arguments<'_>) -> bool {
        let is = |name: &[u8]| words.len() > 0 && words.get(0).eq_ignore_ascii_case(name);
        let waits = is(b"wait") || is(b"waitaof");
        let asks_cluster = !self.has_newest_users || is(b"cluster") || is(b"config") || is(b"acl") || waits;
        asks_cluster || is(b"readonly") || (self.session.tracking.is_some() && is(b"client"))
    }

    /// Has the node execute the first of some programs, or refuses them.
    #[inline(always)]
    fn run_first(&mut self, programs: &[Program], now: Instant, mode: ReadMode) -> Answers {
        match self.admit(programs, now) {
            Ok((count, deadline)) => self.run_admitted(&programs[..count], deadline, mode),
            Err(error) => self.refusals(error, programs.len()).into(),
        }
    }

    #[cold]
    fn refusals(&self, error: Error, programs: usize) -> Vec<Answer> {
        vec![Err(error); if self.outage.is_some() { 1 } else { programs }]
    }

    fn run_admitted(&mut self, programs: &[Program], deadline: Instant, mode: ReadMode) -> Answers {
        let node = &*self.server.node;
        let options = self.options(deadline, mode);
        if let Some(local) = &mut self.session.local_reads
            && self.server.access.knew_users()
            && let Some(answers) = node.cluster().and_then(|it| it.read_local(programs, local, options))
        {
            return answers.into();
        }
        self.session.note_leaders_reply();
        if node.takes_programs() {
            node.run(programs, &options, self.port)
        } else {
            self.run_legacy(programs, &options).into()
        }
    }

    #[cold]
    fn run_legacy(&self, programs: &[Program], options: &RequestOptions) -> Vec<Answer> {
        let node = &*self.server.node;
        legacy::run(
            programs,
            |batch| node.execute(batch, *options),
            |from, limit| node.scan(from, limit, *options),
            |programs| node.run(programs, options, self.port).into_vec(),
        )
    }

    pub(super) fn options(&self, deadline: Instant, mode: ReadMode) -> RequestOptions {
        let mut options = self.server.node.options(deadline, REPLY_BYTES, mode);
        options.origin.client = self.connection.id;
        options.may_share = true;
        if self.session.tracking.as_ref().is_some_and(|it| it.no_loop)
            && let Some(cluster) = self.server.node.cluster()
        {
            options.origin.author = cluster.store().receipts.author(self.connection.id);
        }
        options
    }

    /// Has the node execute requests, and encodes their replies and those in between.
    #[inline(always)]
    fn execute_planned(
        &mut self,
        batch: &Batch,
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
        batch: &Batch,
        planned: &mut Planned,
        first: usize,
        mode: ReadMode,
    ) -> Result<usize, Disconnected> {
        self.wait_for_turn()?;
        let start = time::recent();
        let programs = &planned.programs[first..];
        let answers = &mut self.run_first(programs, start, mode)[..];
        let mut has_errors = false;
        for (program, answer) in programs.iter().zip(&mut *answers) {
            match answer {
                Ok(reply @ Reply::Array(_)) => legacy::restore_types(program, reply),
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
            self.note_trouble(&programs[..count], answers, start, took);
        }
        if self.server.statistics.may_be_slow(took.nanos) {
            self.note_slow(batch, planned, [start, end], took);
        }
        self.encode(batch, planned, answers, took)?;
        if first + count == planned.len() {
            planned.clear();
        }
        Ok(count)
    }

    /// Notes answers that have taken long since `start`, or of which some are errors.
    #[cold]
    fn note_trouble(&mut self, programs: &[Program], answers: &[Answer], start: Instant, took: Sample) {
        for (program, answer) in programs.iter().zip(answers) {
            self.note_answer(program, answer.as_ref().err());
        }
        let has_stalled = took.nanos >= STALL_NANOS && !programs.iter().any(redis::runs_scripts);
        if has_stalled && self.has_left_since(start) {
            self.session.pipeline.fail();
        }
    }

    /// Has the node execute one program.
    fn run_one(&mut self, program: Program) -> Result<Reply, Error> {
        let start = time::now();
        let programs = [program];
        let answer = self.admit(&programs, start).and_then(|(_, deadline)| {
            self.server
                .node
                .run(&programs, &self.options(deadline, self.session.read_mode), self.port)
                .pop()
                .expect("each program has an answer")
        });
        self.server.metrics.duration.observe_many(time::now().saturating_duration_since(start), 1);
        self.note_answer(&programs[0], answer.as_ref().err());
        answer
    }

    /// Notes the revisions of the keys that a client watches.
    fn watch(&mut self, words: Arguments<'_>) -> Result<(), Disconnected> {
        self.wait_for_turn()?;
        let database = self.session.database;
        if !self.session.watched.has_room(database, words, self.server.config.limits.request_bytes) {
            let error = "ERR the watched keys exceed the maximum allowed size";
            self.output.error(error);
            self.session.watched.fail(words, error);
            return Ok(());
        }
        let program = Program::Single(local::call(database, words));
        self.note_cross_slot(&program);
        match self.run_one(program) {
            Ok(Reply::Array(revisions)) => {
                for (key, revision) in words.tail(1).zip(revisions) {
                    if let Reply::Integer(revision) = revision {
                        self.session.watched.add(database, key, revision as u64);
                    }
                }
                self.session.watched.show(&self.connection.data);
                self.output.ok();
            }
            Ok(reply) => {
                self.output.reply(&reply, self.session.version);
                self.session.watched.fail(words, "ERR");
            }
            Err(error) => {
                let error = self.error_line(words, &error);
                self.output.error(&error);
                self.session.watched.fail(words, &error);
            }
        }
        Ok(())
    }

    /// The error that sends a client to the leader, if `error` is that another node leads.
    pub(super) fn moved(&self, words: Arguments<'_>, error: &Error) -> Option<String> {
        local::moved(self.server, self.connection, words, error)
    }

    /// Turns one request into a step: a reply of its own, or something for the node.
    fn plan(&mut self, batch: &Batch, request: usize, planned: &mut Planned) -> Next {
        self.last_row = None;
        let words = batch.request(request);
        let found = match batch.refusal(request) {
            Some(error) => Err(format!("ERR {error}")),
            None => self.find(words),
        };
        let spec = match found.and_then(|spec| self.permit(spec, words).map(|()| spec)) {
            Ok(spec) => spec,
            Err(error) => {
                self.refuse(words, error, planned);
                return Next::Request;
            }
        };
        let is_queued = self.session.is_in_transaction() && !spec.has(NOT_QUEUED);
        self.server.metrics.requests[spec.command_id].increment();
        if is_queued {
            self.queue(spec, words, planned);
            return Next::Request;
        }
        self.connection.data.note_command(spec.name, &self.session);
        let next = self.plan_found(batch, request, (spec, words), planned);
        // `CLIENT CACHING` holds for the next command or transaction.
        self.session.has_opted &=
            self.session.is_in_transaction() || matches!(spec.run, Run::Local(Local::Client(_)));
        // `Next::Reply` is a transaction, which is shown with its reply.
        if self.server.monitors.are_there() && !matches!(next, Next::Reply) {
            self.show(Line::new(self.session.database, &self.connection.peer, &words));
        }
        next
    }

    /// Plans the requests from `first` on, as long as they repeat the last command. That has left
    /// the session as it was, so only their words and the node need a check. Returns the index of
    /// the next request.
    #[inline(never)]
    fn plan_series(&mut self, batch: &Batch, first: usize, planned: &mut Planned) -> usize {
        let Some(row @ Row { spec, .. }) = self.last_row else { return first };
        let is_watched = self.session.tracking.is_some()
            || self.server.monitors.are_there()
            || self.server.pause.may_be_on();
        if is_watched || self.session.quit || !self.is_still_permitted() {
            return first;
        }
        let mut stock = Stock::default();
        let mut end = first;
        while end < batch.len() {
            let words = batch.request(end);
            let is_next = spec.fits(words.len())
                && row.name.matches(words.get(0))
                && spec.check_reserved(self.session.database, &words).is_ok()
                && self.session.login.check(&words).is_ok();
            if !is_next {
                break;
            }
            let command = self.checked(batch, end, row);
            self.add_command(
                Received::new(stock.clone_of(batch.input(), batch.len() - end), command),
                planned,
            );
            end += 1;
        }
        match planned.steps.last_mut() {
            _ if end == first => return first,
            // It has the last request.
            Some(Step::Node(series)) => series.requests.end = end,
            _ => {
                let version = self.session.version;
                planned.steps.push(Step::Node(Series {
                    transaction: None,
                    version,
                    requests: first..end,
                    spec,
                }));
            }
        }
        self.server.metrics.requests[spec.command_id].add((end - first) as u64);
        end
    }

    /// Returns a permitted request as the node gets it.
    #[inline(always)]
    fn checked(&self, batch: &Batch, request: usize, Row { spec, flags, has_one_key, .. }: Row) -> Checked {
        let database = self.session.database;
        if !has_one_key {
            self.note_keys(spec, batch, request);
        }
        batch.checked(request, spec.id, flags, database)
    }

    /// Counts a request whose keys are in several slots.
    #[cold]
    #[inline(never)]
    fn note_keys(&self, spec: &Spec, batch: &Batch, request: usize) {
        let words = batch.request(request);
        let has_one_key = spec.has(MULTI_SHARD) && words.len() == 2;
        if !has_one_key && let Some(cluster) = self.server.node.cluster() {
            cluster.cross_slot().note_command(spec, self.session.database, words, self.port == Port::Plain);
        }
    }

    #[inline(always)]
    fn add_command(&self, command: Received, planned: &mut Planned) {
        let needs_lua = command.needs_lua();
        planned.programs.push(Program::Received(command));
        if needs_lua && !self.session.login.is_free() {
            self.limit_last(planned);
        }
    }

    /// Gives the script that was planned last the rights of its user.
    #[cold]
    fn limit_last(&self, planned: &mut Planned) {
        let limited = planned.programs.pop().map(|script| self.session.login.limit(script));
        planned.programs.extend(limited);
    }

    /// Answers a request that is not executed.
    #[cold]
    fn refuse(&mut self, words: Arguments<'_>, mut error: String, planned: &mut Planned) {
        redis::find(&words)
            .into_iter()
            .for_each(|spec| self.server.statistics.latencies.count_rejected(spec));
        let is_exec = words.len() > 0 && words.get(0).eq_ignore_ascii_case(b"exec");
        if is_exec {
            let reason = error.trim_start_matches("ERR ");
            error = format!("EXECABORT Transaction discarded because of: {reason}");
            self.session.forget_transaction();
        }
        if words.len() > 1 && words.get(0).eq_ignore_ascii_case(b"watch") {
            self.session.watched.fail(words, &error);
        }
        planned.reply(&mut self.output, |out| out.error(&error));
        self.session.fail_transaction();
        if is_exec && self.server.monitors.are_there() {
            // It ends the transaction that MULTI has begun.
            self.show(Line::new(self.session.database, &self.connection.peer, &words));
        }
    }

    /// Keeps a request for `EXEC`.
    #[inline(never)]
    fn queue(&mut self, spec: &'static Spec, words: Arguments<'_>, planned: &mut Planned) {
        let limit = self.server.config.limits.request_bytes;
        let queued = match self.server.node.refusal_to_queue() {
            Some(error) => {
                self.session.fail_transaction();
                self.server.statistics.latencies.count_rejected(spec);
                Err(error)
            }
            None => self.session.queue(spec, words, limit),
        };
        self.connection.data.note_command(spec.name, &self.session);
        planned.reply(&mut self.output, |out| match queued {
            Ok(()) => out.raw(b"+QUEUED\r\n"),
            Err(error) => out.error(error),
        });
    }

    /// As [`ClientConnection::plan`], for a request that is executed now.
    fn plan_found(
        &mut self,
        batch: &Batch,
        request: usize,
        (spec, words): (&'static Spec, Arguments<'_>),
        planned: &mut Planned,
    ) -> Next {
        let version = self.session.version;
        let database = self.session.database;
        let step =
            |transaction| Step::Node(Series { transaction, version, requests: request..request + 1, spec });
        let error = match spec.run {
            Run::Read(_) | Run::Write(_) => {
                self.session.note_reads(self.server, self.connection.id, spec, words);
                let row = Row::of(spec);
                let command = self.checked(batch, request, row);
                if spec.has(BLOCKING)
                    && let Some(timeout) = blocking::timeout_of(spec, &words.borrowed())
                {
                    return Next::Block(spec, timeout);
                }
                self.add_command(Received::new(batch.input().clone(), command), planned);
                planned.steps.push(step(None));
                let is_plain = spec.id == spec.command_id && spec.subcommands.is_empty();
                self.last_row = (is_plain && !spec.has(BLOCKING)).then_some(row);
                return Next::Request;
            }
            Run::Local(Local::Subscribe(topic)) => return Next::Subscribe(spec, topic),
            Run::Local(Local::Unsubscribe(topic)) => return Next::Unsubscribe(spec, topic),
            Run::Local(Local::Sync) => return Next::Replicate,
            Run::Local(_) | Run::Plain(_) => {
                let server = self.server;
                let connection = self.connection;
                let session = &mut self.session;
                planned.reply(&mut self.output, |out| {
                    local::execute(&mut Context { server, connection, session, out }, spec, words);
                });
                let is_large = planned.local_bytes + self.output.len() >= SMALL_BYTES;
                return if is_large { Next::Send } else { Next::Request };
            }
            Run::Nothing => unreachable!("{} was refused", spec.name),
            Run::Watch if self.session.is_in_transaction() => "ERR WATCH inside MULTI is not allowed",
            Run::Watch => return Next::Watch(spec),
            Run::Exec => {
                match self.session.take_transaction(self.server, self.connection, &self.memory.account) {
                    Ok(Taken { program, parts, mut shown, charge }) => {
                        planned.charges.push(charge);
                        let is_watched = !program.watched().is_empty();
                        self.note_cross_slot(&program);
                        planned.programs.push(program);
                        // If it is not executed, the connection returns to the database before. A
                        // monitoring client is shown its own commands behind the reply.
                        let changes_more = self.session.database != database || self.session.is_monitor;
                        let needs_reply = is_watched || changes_more;
                        if !needs_reply {
                            shown.drain(..).for_each(|line| self.show(Some(line)));
                        } else if self.server.monitors.are_there() {
                            shown.extend(Line::new(self.session.database, &self.connection.peer, &words));
                        }
                        planned.steps.push(step(Some(Box::new(Transaction { parts, database, shown }))));
                        return if needs_reply { Next::Reply } else { Next::Request };
                    }
                    Err(error) => error,
                }
            }
        };
        self.server.statistics.latencies.count_call(spec, Sample::of(Duration::ZERO), true);
        planned.reply(&mut self.output, |out| out.error(error));
        Next::Request
    }

    fn note_cross_slot(&self, program: &Program) {
        if let Some(cross_slot) = self.server.node.cluster().map(|it| it.cross_slot()) {
            cross_slot.note_program(program, self.port == Port::Plain);
        }
    }

    /// Shows a command to the monitoring clients. If this is one of them, its own reply comes
    /// first.
    pub(super) fn show(&mut self, line: Option<Line>) {
        let Some(line) = line else { return };
        if self.is_monitoring && self.replies == Replies::Sent {
            self.settle_errors();
            self.push_handle.iter().for_each(|push_handle| push_handle.push(&mut self.output));
        }
        self.server.monitors.publish(&line, unix_time());
    }
}
