//! The planner turns one request into a step of the [plan](super::plan).
//!
//! The connection checks the request, and answers it if it can. Otherwise the request becomes a
//! program for the node. [`execute`](super::execute) decides when the programs run.

use std::time::Duration;

use fiber_runtime::sync::Stock;
use fiber_runtime::time;
use kv_node::shards::Port;
use kv_process::metrics::Sample;
use kv_process::runtime::date::unix_time;
use kv_protocol::command::Program;
use kv_protocol::command::events::Topic;
use kv_protocol::command::received::{Checked, Flags, Received};
use kv_protocol::table::Spelling;
use kv_store::redis::monitor::Line;
use kv_store::redis::spec::{BLOCKING, MULTI_SHARD, NOT_QUEUED};
use kv_store::redis::{self, Local, Run, Spec, blocking};
use kv_values::budget::SMALL_BYTES;

use super::ClientConnection;
use super::plan::{LATE, Planned, Series, Step};
use crate::resp::decode::{Arguments, RequestBatch};
use crate::resp::error_line::ErrorLine;
use crate::resp::local::{self, Context, Replies, Taken};
use crate::resp::pipeline::{changes_standing, changes_state};
use crate::resp::reply::{Part, Transaction};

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

/// What the connection must do before it plans the next request.
pub(super) enum Next {
    /// The connection can plan the next request at once.
    Request,
    /// The connection executes the plan, and then plans this request again. Its refusal would
    /// fail the requests before it.
    Repeat,
    /// The connection executes the plan, and then fetches the revisions of the keys that `WATCH`
    /// names.
    Watch(&'static Spec),
    /// The connection executes the plan, because later requests depend on the reply.
    Reply,
    /// The connection executes the plan and sends the replies, because they are large already.
    Send,
    /// The connection executes the plan, and then this blocking command.
    Block {
        spec: &'static Spec,
        timeout: Duration,
        is_cached: bool,
    },
    Changes(&'static Spec),
    Subscribe(&'static Spec, Topic),
    Unsubscribe(&'static Spec, Topic),
    Replicate,
}

impl ClientConnection<'_> {
    /// Turns one request into a step, which is either a local reply or a program for the node.
    pub(super) fn plan(&mut self, batch: &RequestBatch, request: usize, planned: &mut Planned) -> Next {
        self.last_row = None;
        let words = batch.request(request);
        let found = match batch.refusal(request) {
            Some(error) => Err(format!("ERR {error}").into()),
            None => self.find(words).map_err(ErrorLine::from),
        };
        let spec = match found.and_then(|spec| self.permit(spec, words).map(|()| spec)) {
            Ok(spec) => spec,
            Err(line) if line.is_transient() && planned.len() > 0 => return Next::Repeat,
            Err(line) => {
                self.refuse(words, line, planned);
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
        // `Next::Reply` stands for a transaction, which `MONITOR` shows only when it has its reply.
        if self.server.monitors.are_there() && !matches!(next, Next::Reply) {
            self.show(Line::new(self.session.database, &self.connection.peer, &words));
        }
        next
    }

    /// Plans the requests from `first` on, as long as they repeat the last command. That command
    /// has not changed the session, so only their words and the node need a check. Returns the
    /// index of the next request.
    #[inline(never)]
    pub(super) fn plan_series(&mut self, batch: &RequestBatch, first: usize, planned: &mut Planned) -> usize {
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
                && self.session.login.check(self.session.database, &words).is_ok();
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
            // The last step has the previous request, so the series extends that step.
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

    /// Returns a permitted request in the form in which the node gets it.
    #[inline(always)]
    fn checked(
        &self,
        batch: &RequestBatch,
        request: usize,
        Row { spec, flags, has_one_key, .. }: Row,
    ) -> Checked {
        let database = self.session.database;
        if !has_one_key {
            self.note_keys(spec, batch, request);
        }
        batch.checked(request, spec.id, flags, database)
    }

    /// Counts a request whose keys are in several slots.
    #[cold]
    #[inline(never)]
    fn note_keys(&self, spec: &Spec, batch: &RequestBatch, request: usize) {
        let words = batch.request(request);
        let has_one_key = spec.has(MULTI_SHARD) && words.len() == 2;
        if !has_one_key {
            self.server.node.cross_slot().note_command(
                spec,
                self.session.database,
                words,
                self.port == Port::Plain,
            );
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

    /// Answers a request with an error, without executing it.
    #[cold]
    fn refuse(&mut self, words: Arguments<'_>, line: ErrorLine, planned: &mut Planned) {
        self.session.pipeline.note_line(&line);
        if let Some(spec) = redis::find(&words) {
            self.server.statistics.latencies.count_rejected(spec);
            if line.is_transient() && (changes_state(spec) || self.executes_change(spec)) {
                self.session.pipeline.miss_change();
            }
        }
        let mut error = line.text().to_owned();
        let is_exec = words.len() > 0 && words.get(0).eq_ignore_ascii_case(b"exec");
        if is_exec {
            let reason = error.trim_start_matches("ERR ");
            error = format!("EXECABORT Transaction discarded because of: {reason}");
            self.session.forget_transaction();
        }
        if words.len() > 1 && words.get(0).eq_ignore_ascii_case(b"watch") {
            self.session.watched.fail(words, &line);
        }
        planned.reply(&mut self.output, |out| out.error(&error));
        self.session.fail_transaction();
        if is_exec && self.server.monitors.are_there() {
            // A refused `EXEC` still ends the transaction, so `MONITOR` shows it.
            self.show(Line::new(self.session.database, &self.connection.peer, &words));
        }
    }

    /// Queues a request of a transaction until `EXEC`.
    #[inline(never)]
    fn queue(&mut self, spec: &'static Spec, words: Arguments<'_>, planned: &mut Planned) {
        let limit = self.server.config.limits.request_bytes;
        let queued = match self.server.node.refusal_to_queue() {
            Some(error) => {
                self.session.fail_transaction();
                self.server.statistics.latencies.count_rejected(spec);
                Err(error)
            }
            None => self.session.queue(spec, words, limit, self.server.node.settings().databases),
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
        batch: &RequestBatch,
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
                let is_cached = self.session.note_reads(self.server, self.connection.id, spec, words);
                if spec.has(BLOCKING)
                    && let Some(timeout) = blocking::timeout_of(spec, &words.borrowed())
                {
                    self.note_keys(spec, batch, request);
                    return Next::Block { spec, timeout, is_cached };
                }
                let row = Row::of(spec);
                let command = self.checked(batch, request, row);
                self.add_command(Received::new(batch.input().clone(), command), planned);
                planned.steps.push(step(None));
                let needs_review = self.needs_review(spec);
                planned.needs_review |= needs_review && self.has_reviewed_command(&words);
                let is_plain = spec.id == spec.command_id && spec.subcommands.is_empty() && !needs_review;
                self.last_row = (is_plain && !spec.has(BLOCKING)).then_some(row);
                return Next::Request;
            }
            Run::Local(Local::Subscribe(topic)) => return Next::Subscribe(spec, topic),
            Run::Local(Local::Unsubscribe(topic)) => return Next::Unsubscribe(spec, topic),
            Run::Local(Local::Sync) => return Next::Replicate,
            Run::Local(Local::Changes) => return Next::Changes(spec),
            Run::Local(_) | Run::Plain(_) => {
                let server = self.server;
                let connection = self.connection;
                let session = &mut self.session;
                let began = time::recent();
                planned.reply(&mut self.output, |out| {
                    local::execute(&mut Context { server, connection, session, out }, spec, words);
                });
                if changes_standing(spec) && planned.len() == 0 {
                    self.resend.note_change();
                }
                match spec.run {
                    Run::Local(Local::Select) => planned.note_select(database),
                    // The client has asked for this work, as it does with a long script.
                    Run::Local(Local::Save) => {}
                    _ => self.note_wait(began),
                }
                planned.has_run_local = true;
                planned.is_late |= time::recent() >= began + LATE;
                let is_large = planned.local_bytes + self.output.len() >= SMALL_BYTES;
                return if is_large { Next::Send } else { Next::Request };
            }
            Run::Nothing => unreachable!("{} was refused", spec.name),
            Run::Watch if self.session.is_in_transaction() => "ERR WATCH inside MULTI is not allowed",
            Run::Watch => return Next::Watch(spec),
            Run::Exec => {
                let began = time::recent();
                let before = self.executes_change(spec).then(|| Box::new(self.session.standing()));
                match self.session.take_transaction(self.server, self.connection, &self.memory.account) {
                    Ok(Taken { program, parts, mut shown, charge }) => {
                        self.note_wait(began);
                        planned.charges.push(charge);
                        planned.needs_review |=
                            parts.iter().filter_map(Part::command).any(|spec| self.needs_review(spec));
                        let is_watched = !program.watched().is_empty();
                        self.note_cross_slot(&program);
                        planned.programs.push(program);
                        // If the transaction is not executed, the connection returns to its
                        // previous standing. A client that runs `MONITOR` sees its own commands
                        // after the reply. Later requests depend on the reply in both cases.
                        let changes_more = before.is_some() || self.session.is_monitor;
                        let needs_reply = is_watched || changes_more || self.session.has_scheduled_work();
                        if !needs_reply {
                            shown.drain(..).for_each(|line| self.show(Some(line)));
                        } else if self.server.monitors.are_there() {
                            shown.extend(Line::new(self.session.database, &self.connection.peer, &words));
                        }
                        planned.steps.push(step(Some(Box::new(Transaction { parts, before, shown }))));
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

    pub(super) fn note_cross_slot(&self, program: &Program) {
        self.server.node.cross_slot().note_program(program, self.port == Port::Plain);
    }

    /// Shows a command to the clients that run `MONITOR`. If this client is one of them, it gets
    /// the command's reply first.
    pub(super) fn show(&mut self, line: Option<Line>) {
        let Some(line) = line else { return };
        if self.is_monitoring && self.replies == Replies::Sent {
            self.settle_errors();
            self.push_handle.iter().for_each(|push_handle| push_handle.push(&mut self.output));
        }
        self.server.monitors.publish(&line, unix_time());
    }
}
