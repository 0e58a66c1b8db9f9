//! `Store`: the records of all shards. A cluster without shards counts as one.

use bytes::Bytes;
use kv_client::{Clerk, ClerkError};
use kv_protocol::command::{Call, Program, Reply};
use kv_protocol::slots::slot;
use kv_protocol::source::{Fork, Link, Source, Step, WayBack, WayBackStep, record_of};
use kv_protocol::table::runs_lua;
use kv_protocol::wire::shards::Listed;

use super::Fault;

pub(super) const REPLACED: &str = "another import has ended or replaced the copy";

pub(super) struct Store<'a> {
    pub(super) clerk: &'a Clerk,
    /// A key of each shard, which routes the steps there.
    keys: Vec<Bytes>,
    pub(super) has_shards: bool,
}

impl Store<'_> {
    pub(super) fn open(clerk: &Clerk) -> Result<Store<'_>, String> {
        let (has_shards, mut shards) = clerk.shard_capacities().map_err(|error| error.to_string())?;
        shards.retain(|_| has_shards);
        let key_in = |shard: &Listed| {
            let first = shard
                .slots
                .first()
                .ok_or_else(|| format!("shard {} has no slots: run `kvctl shard rebalance`", shard.id))?;
            let key = (0_u64..).map(|number| number.to_string()).find(|key| slot(key.as_bytes()) == first);
            Ok(Bytes::from(key.expect("each slot has a number")))
        };
        let keys = match shards.is_empty() {
            true => vec![Bytes::from_static(b"0")],
            false => shards.iter().map(key_in).collect::<Result<_, String>>()?,
        };
        Ok(Store { clerk, keys, has_shards: !shards.is_empty() })
    }

    pub(super) fn shards(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn look(&self) -> Result<Vec<Option<Source>>, String> {
        self.step_each(|_| Step::Look)
    }

    /// Takes a step in one shard after the other, and returns their records.
    pub(super) fn step_each(&self, step: impl Fn(usize) -> Step) -> Result<Vec<Option<Source>>, String> {
        (0..self.shards())
            .map(|shard| self.step(shard, &step(shard), None).map_err(Fault::into_text))
            .collect()
    }

    pub(super) fn step(
        &self,
        shard: usize,
        step: &Step,
        stream: Option<Bytes>,
    ) -> Result<Option<Source>, Fault> {
        let reply = self.run(step.program([self.keys[shard].clone()].into_iter().chain(stream)))?;
        Source::of_reply(&reply).map_err(Fault::Final)
    }

    /// The position of each shard in the stream of one master.
    pub(super) fn links(&self, copy: u64, index: usize) -> Result<Vec<Link>, Fault> {
        let link = |shard| {
            let record = self.step(shard, &Step::Look, None)?.filter(|it| it.copy == copy);
            let link = record.and_then(|it| it.links.into_iter().nth(index));
            link.ok_or_else(|| Fault::Final(REPLACED.to_owned()))
        };
        (0..self.shards()).map(link).collect()
    }

    /// Moves a link of a shard into a new history, unless the shard has a write after the fork.
    pub(super) fn fork(&self, shard: usize, copy: u64, link: usize, fork: &Fork) -> Result<(), Fault> {
        self.step(shard, &Step::Fork { copy, link, fork: fork.clone() }, None).map(drop)
    }

    /// Takes a step of the way back, and returns its record.
    pub(super) fn way_back(&self, step: WayBackStep) -> Result<Option<WayBack>, String> {
        record_of(&self.run(Step::WayBack(step).program([self.keys[0].clone()])).map_err(Fault::into_text)?)
    }

    /// Executes a subcommand of `FUNCTION` in a form that may be repeated, unless the store is past
    /// the point of that [`Step::Permit`].
    pub(super) fn change_functions(&self, permit: &Step, mut words: Vec<Bytes>) -> Result<(), Fault> {
        let is = |index: usize, name: &str| {
            words.get(index).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        if is(1, "load") && words.len() == 3 {
            words.insert(2, "REPLACE".into());
        } else if is(1, "restore") && !is(3, "flush") {
            words.truncate(3);
            words.push("REPLACE".into());
        }
        let calls = vec![permit.program([]).calls()[0].clone(), Call { database: 0, words }];
        let problem = match self.run(Program::Transaction { watched: Vec::new(), calls }) {
            Ok(Reply::Array(mut replies)) => match replies.pop() {
                Some(Reply::Error(problem)) => problem.into_owned(),
                _ => return Ok(()),
            },
            Err(Fault::Final(problem)) if problem.contains("READONLY") => return Ok(()),
            Err(Fault::Final(problem)) => problem,
            Err(lost @ Fault::Lost(_)) => return Err(lost),
            _ => return Ok(()),
        };
        if problem == "ERR Library not found" {
            Ok(())
        } else {
            Err(Fault::Final(format!("`FUNCTION` fails: {problem}")))
        }
    }

    fn run(&self, program: Program) -> Result<Reply, Fault> {
        match self.clerk.replies(std::slice::from_ref(&program)) {
            Ok(mut replies) => Ok(replies.remove(0)),
            Err(ClerkError::Invalid { message }) => {
                Err(Fault::Final(message.trim_start_matches("ERR ").to_owned()))
            }
            Err(error @ ClerkError::OutcomeUnknown { .. }) if runs_lua(&program) => {
                Err(Fault::Final(error.to_string()))
            }
            Err(ClerkError::OutcomeUnknown { .. }) => {
                Err(Fault::Lost("the cluster does not answer in time".to_owned()))
            }
            Err(error) => Err(Fault::Lost(error.to_string())),
        }
    }
}
