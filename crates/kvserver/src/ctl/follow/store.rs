//! `Store`: the records of all shards. A cluster without shards counts as one.

use bytes::Bytes;
use kv_client::{Clerk, ClerkError};
use kv_protocol::command::{Program, Reply};
use kv_protocol::slots::slot;
use kv_protocol::source::{Source, Step};

use super::Fault;

pub(super) struct Store<'a> {
    pub(super) clerk: &'a Clerk,
    /// A key of each shard, which routes the steps there.
    keys: Vec<Bytes>,
    pub(super) has_shards: bool,
}

impl Store<'_> {
    pub(super) fn open(clerk: &Clerk) -> Result<Store<'_>, String> {
        let shards = clerk.shard_capacities().map_err(|error| error.to_string())?;
        let key_in =
            |first: u16| (0_u64..).map(|number| number.to_string()).find(|key| slot(key.as_bytes()) == first);
        let keys = match shards.is_empty() {
            true => vec![Bytes::from_static(b"0")],
            false => {
                shards.iter().filter_map(|shard| key_in(shard.slots.first()?)).map(Bytes::from).collect()
            }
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

    pub(super) fn run(&self, program: Program) -> Result<Reply, Fault> {
        match self.clerk.replies(&[program]) {
            Ok(mut replies) => Ok(replies.remove(0)),
            Err(ClerkError::Invalid { message }) => {
                Err(Fault::Final(message.trim_start_matches("ERR ").to_owned()))
            }
            Err(error) => Err(Fault::Lost(error.to_string())),
        }
    }
}
