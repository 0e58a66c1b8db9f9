//! The short way of commands at a node that [executes all](crate::group::Group::executes_all): one
//! attempt at its own group. What that leaves takes the usual way, through the router and the
//! forwarder.

use std::time::Instant;

use fiber_rpc::trace::TraceContext;
use kv_protocol::command::received::Checked;
use kv_protocol::command::{Error, Program, ReadMode, Refusal};
use kv_protocol::slots::Redirect;

use super::Serving;
use crate::forward::batch::failed;
use crate::forward::decision::needs_other_leader;
use crate::resp::combiner::Combined;
use crate::resp::decode::Batch;
use crate::resp::pipeline::Pipeline;
use crate::resp::reply::Answer;

impl Serving<'_> {
    /// Has the [combiner](crate::resp::combiner) execute the only one of some commands, whose wait
    /// has begun at `start`. `None` if it is not executed.
    #[inline(always)]
    pub(super) fn combine(
        &mut self,
        batch: &Batch,
        commands: &[Checked],
        mode: ReadMode,
        start: Instant,
    ) -> Option<Answer> {
        let [command] = commands else { return None };
        let session = &self.session;
        let has_usual_options = mode == ReadMode::Configured
            && session.tracking.is_none()
            && session.local_reads.is_none()
            && (self.server.traces.is_none() || TraceContext::current().is_none());
        if !has_usual_options || !session.pipeline.is_ready() || self.outage.is_some() {
            return None;
        }
        let combiner = self.server.combiner.as_ref()?;
        match combiner.execute(batch.input(), command, &self.waiter, || self.server.timeouts.request())? {
            Combined::Answered => self.waiter.answer.take(),
            Combined::NotExecuted { deadline, has_failed } => {
                self.session.pipeline = Pipeline::Waiting { deadline };
                (has_failed && self.has_left_since(start)).then(|| Err(Error::refused(Refusal::NoLeader)))
            }
        }
    }

    /// Has the own group execute the first of some commands. Returns no answer if none is executed.
    #[inline(never)]
    pub(super) fn run_here(
        &mut self,
        batch: &Batch,
        commands: &[Checked],
        mode: ReadMode,
        start: Instant,
    ) -> Vec<Answer> {
        let Some(combiner) = &self.server.combiner else { return Vec::new() };
        let is_usual = self.session.local_reads.is_none() && self.outage.is_none();
        let Some(group) = combiner.group_for(commands).filter(|_| is_usual) else { return Vec::new() };
        let Ok(deadline) = self.session.pipeline.deadline(&self.server.timeouts) else { return Vec::new() };
        let mut answers =
            match group.execute_commands(batch.received(commands[0]), commands, self.options(deadline, mode))
            {
                Ok(answers) => answers,
                Err(error) if needs_other_leader(&error) => Vec::new(),
                Err(error) => {
                    let programs =
                        Vec::from_iter(commands.iter().map(|it| Program::Received(batch.received(*it))));
                    return failed(&programs, &error, Error::refused(Refusal::Skipped));
                }
            };
        // The cluster has got shards meanwhile.
        answers.pop_if(|last| Redirect::of(last).is_some());
        if answers.is_empty() && self.has_left_since(start) {
            answers.push(Err(Error::refused(Refusal::NoLeader)));
        }
        answers
    }
}
