//! Corrects the map and the records of shards. The commands go to addresses and not through the
//! router, because several clusters may claim to be one shard.

use std::sync::Arc;
use std::time::Duration;

use kv_protocol::command::{Origin, Program, ReadMode, Reply, random};
use kv_protocol::slots::{self, Correction, Map, Ownership, ShardId};
use kv_protocol::wire::requests::Options;

use crate::forward::programs::forward;
use crate::group::Group;
use crate::peers::connections::Peers;
use crate::shards::{Shards, command, copy_between, record, word};

/// Time for one command.
const COMMAND_TIME: Duration = Duration::from_secs(3);

pub struct Corrector {
    peers: Arc<Peers>,
    group: Arc<Group>,
    shards: Arc<Shards>,
}

impl Corrector {
    pub fn new(peers: &Arc<Peers>, group: &Arc<Group>, shards: &Arc<Shards>) -> Arc<Corrector> {
        Arc::new(Corrector { peers: Arc::clone(peers), group: Arc::clone(group), shards: Arc::clone(shards) })
    }

    pub fn relocate(&self, id: ShardId, addresses: &[String]) -> Result<(), String> {
        self.edit_map(|map| {
            map.shards.entry(id).and_modify(|shard| shard.nodes = addresses.to_vec());
        })
    }

    pub fn edit_map(&self, edit: impl Fn(&mut Map)) -> Result<(), String> {
        let change = |map: &mut Map| {
            edit(map);
            Ok(())
        };
        self.shards.change_map(change).map(drop)
    }

    /// Makes the shard at `address` a new incarnation, which waits for the audit.
    pub fn suspend(&self, address: &str, own: &Ownership) -> Result<(), String> {
        self.correct(address, own, &Correction::Suspend { incarnation: random::nonzero() }).map(drop)
    }

    /// Has the incarnation of `own` commit a correction, and returns its ownership after that.
    pub fn correct(
        &self,
        address: &str,
        own: &Ownership,
        correction: &Correction,
    ) -> Result<Ownership, String> {
        let words = [word(own.cluster), word(own.shard), word(own.incarnation), slots::encode(correction)];
        record(&self.call_at(address, command("shardcorrect", words))?)
    }

    /// Copies the shared keys from the shard at one peer port to that at another.
    pub fn copy_at(&self, from: &str, to: &str) -> Result<(), String> {
        copy_between(|program| self.call_at(from, program), |program| self.call_at(to, program))
    }

    /// As [`Self::run_at`], but an error reply is an error.
    pub fn call_at(&self, address: &str, program: Program) -> Result<Reply, String> {
        match self.run_at(address, program)? {
            Reply::Error(error) => Err(error.trim_start_matches("ERR ").to_owned()),
            reply => Ok(reply),
        }
    }

    /// Has the cluster at a peer port execute a command, once. A final refusal is an error reply.
    pub fn run_at(&self, address: &str, program: Program) -> Result<Reply, String> {
        let channel =
            self.peers.pooled_channel(address).ok_or_else(|| format!("{address} is no host:port"))?;
        let options = Options {
            no_forward: false,
            read_mode: ReadMode::Configured,
            reply_bytes: usize::MAX,
            deadline: self.group.call_deadline(COMMAND_TIME),
        };
        let (budget, give_up) = (&self.group.store.budget, options.deadline + COMMAND_TIME);
        let answers = forward(&channel, &[program], options, budget, Origin::default(), give_up, None);
        match answers.map_err(|failure| format!("{address} does not answer: {failure}"))?.0.remove(0) {
            Err(error) if !error.is_transient() => Ok(Reply::Error(error.to_string().into())),
            answer => answer.map_err(|error| format!("{address}: {error}")),
        }
    }
}
