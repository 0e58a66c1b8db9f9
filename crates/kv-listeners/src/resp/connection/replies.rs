//! Turns the answers of the node into the replies of a [plan](super::plan), and counts them in the
//! statistics.

use std::time::Instant;

use kv_process::metrics::Sample;
use kv_protocol::command::{Error, Refusal, Reply};
use kv_store::redis::Spec;
use kv_store::redis::spec::{FAST, LOOKUP};

use super::plan::{Planned, Series, Step};
use super::{ClientConnection, Disconnected};
use crate::resp::decode::RequestBatch;
use crate::resp::encode::{Output, Version};
use crate::resp::latency::Answered;
use crate::resp::reply::{self, Answer, Part, Standing, Transaction};

/// The size at which waiting replies are sent, though the batch goes on.
const SEND_BYTES: usize = 1024 * 1024;

impl ClientConnection<'_> {
    /// Keeps the next request in the slow log if its answer has taken long.
    #[inline(never)]
    pub(super) fn note_slow(
        &self,
        batch: &RequestBatch,
        planned: &Planned,
        wait: [Instant; 2],
        took: Sample,
    ) {
        let Some(Step::Node(first)) = planned.steps.get(planned.encoded) else { return };
        // Redis does not flag `SET`, `SETEX` and `PSETEX` as fast, because they may free a large
        // value. Here they count as fast.
        let is_fast = first.spec.has(FAST) || matches!(first.spec.name, "set" | "setex" | "psetex");
        // Many fast commands that have only waited would push the cause of their wait out of the
        // slow log.
        if is_fast && self.server.statistics.repeats_wait(wait, took.nanos) {
            return;
        }
        let words = || batch.request(first.requests.start);
        self.server.statistics.note_if_slow(self.connection, first.spec, words, took.nanos);
    }

    /// Encodes the replies that `answers` complete, in the order of the requests, sending whenever
    /// enough of them wait. The statistics get all answers, even if the client leaves meanwhile.
    pub(super) fn encode(
        &mut self,
        batch: &RequestBatch,
        planned: &mut Planned,
        mut answers: &[Answer],
        took: Sample,
    ) -> Result<(), Disconnected> {
        let mut sent = Ok(());
        for step in &mut planned.steps[planned.encoded..] {
            match step {
                Step::Local(reply) => {
                    self.output.append(std::mem::take(reply));
                    self.send_if_long(&mut sent);
                }
                Step::Select { previous, .. } if planned.has_refusal => self.undo_select(*previous),
                Step::Select { reply, .. } => {
                    self.resend.note_change();
                    self.output.append(std::mem::take(reply));
                }
                Step::Node(series) => {
                    let own;
                    (own, answers) = answers.split_at(series.requests.len().min(answers.len()));
                    planned.has_refusal |= self.count_answers(series.spec, own, took);
                    for answer in own {
                        self.encode_answer(batch, series, answer, took);
                        self.send_if_long(&mut sent);
                    }
                    if !series.requests.is_empty() {
                        break;
                    }
                }
            }
            planned.encoded += 1;
        }
        sent.inspect_err(|_| self.drop_replies())
    }

    /// Refuses a `SELECT` that has left the database `previous`.
    #[cold]
    fn undo_select(&mut self, previous: u8) {
        // Of several, the first one has left the database of the refused request.
        if !self.session.pipeline.has_missed_change() {
            self.session.database = previous;
        }
        self.session.pipeline.miss_change();
        self.reply_error(&Error::refused(Refusal::Skipped).into());
    }

    /// Undoes what a transaction that was not executed has changed of the connection.
    #[cold]
    fn undo_transaction(&mut self, before: Option<Box<Standing>>, answer: &Answer) {
        let Some(before) = before else { return };
        let is_undone = before.is_whole_state;
        self.session.return_to(*before, self.connection);
        if !is_undone || answer.as_ref().is_err_and(Error::is_transient) {
            self.session.pipeline.miss_change();
        }
    }

    /// Sends the replies if enough of them wait. Once `sent` is an error, it drops them instead.
    #[inline]
    fn send_if_long(&mut self, sent: &mut Result<(), Disconnected>) {
        if self.output.len() < SEND_BYTES {
            return;
        }
        std::hint::cold_path();
        match sent {
            Ok(()) => *sent = self.send(),
            Err(Disconnected) => self.drop_replies(),
        }
    }

    /// Counts the errors among the replies that will not be sent, and frees those replies.
    #[cold]
    fn drop_replies(&mut self) {
        self.settle_errors();
        self.output = Output::new();
    }

    /// Adds the answers to a series to the statistics, all at once. Returns whether one of them is
    /// a transient error.
    fn count_answers(&mut self, spec: &Spec, answers: &[Answer], took: Sample) -> bool {
        let mut has_refusal = false;
        let latencies = &self.server.statistics.latencies;
        let requests = answers.len() as u64;
        let mut answered = Answered { requests, calls: requests, hits: 0, misses: 0 };
        for answer in answers.iter().filter(|answer| matches!(answer, Ok(Reply::Error(_)) | Err(_))) {
            std::hint::cold_path();
            has_refusal |= answer.as_ref().is_err_and(Error::is_transient);
            if reply::is_refusal(answer) {
                answered.calls -= 1;
                latencies.count_rejected(spec);
            } else {
                latencies.count_failed(spec);
            }
        }
        if spec.has(LOOKUP) {
            for (found, asked) in answers.iter().map(reply::lookups) {
                answered.hits += found;
                answered.misses += asked - found;
            }
        }
        latencies.count_answers(spec, took, answered);
        self.resend.note_answers();
        if answered.calls > 0 && spec.writes() {
            self.resend.forbid();
        }
        has_refusal
    }

    /// Encodes the reply to the next request of a series.
    #[inline]
    fn encode_answer(&mut self, batch: &RequestBatch, series: &mut Series, answer: &Answer, took: Sample) {
        let request = series.requests.next().expect("an answer has its request");
        if let Err(error) = answer {
            std::hint::cold_path();
            self.server.metrics.note_error(error);
            if let Some(line) = self.better_line(batch.request(request), error) {
                self.undo_transaction(series.transaction.take().and_then(|it| it.before), answer);
                return self.reply_error(&line);
            }
        }
        match series.transaction.take() {
            None => reply::encode(&mut self.output, series.version, answer),
            Some(transaction) => self.encode_transaction(*transaction, series.version, answer, took),
        }
    }

    #[inline(never)]
    fn encode_transaction(
        &mut self,
        Transaction { parts, before, mut shown }: Transaction,
        version: Version,
        answer: &Answer,
        took: Sample,
    ) {
        if let Ok(Reply::Array(replies)) = answer {
            for (spec, reply) in parts.iter().filter_map(Part::command).zip(replies) {
                if spec.writes() {
                    self.resend.forbid();
                }
                self.server.statistics.latencies.count_call(spec, took, matches!(reply, Reply::Error(_)));
            }
        }
        let is_executed = reply::encode_transaction(&mut self.output, version, answer, parts);
        if is_executed && before.is_some() {
            self.resend.note_change();
        } else if !is_executed {
            self.undo_transaction(before, answer);
            // Only EXEC itself was executed.
            shown.drain(..shown.len().saturating_sub(1));
        }
        shown.into_iter().for_each(|line| self.show(Some(line)));
    }
}
