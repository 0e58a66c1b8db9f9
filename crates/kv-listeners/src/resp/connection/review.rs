//! What the connection adds to the answers of a few commands: it logs flushes for the audit trail,
//! saves the RDB file after `FLUSHALL`, and at the cluster port it counts only the subscribers of
//! this node, as Redis Cluster does. Cluster clients add up the counts of all nodes.

use bytes::Bytes;
use kv_node::shards::Port;
use kv_protocol::command::events::Topic;
use kv_protocol::command::{Call, Program, Reply};
use kv_store::redis::audit::{self, Actor, Outcome};
use kv_store::redis::spec::PUBSUB;
use kv_store::redis::{self, AsWords, Spec};

use super::ClientConnection;
use crate::resp::reply::Answer;

impl ClientConnection<'_> {
    /// Whether the answers of a row may need a review.
    #[inline(always)]
    pub(super) fn needs_review(&self, spec: &Spec) -> bool {
        audit::is_flush(spec) || spec.inner.is_some() || self.counts_here(spec)
    }

    /// Whether the answer to such a request does.
    pub(super) fn has_reviewed_command(&self, words: &impl AsWords) -> bool {
        audit::flushes(words) || redis::find(words).is_some_and(|spec| self.counts_here(spec))
    }

    #[inline(always)]
    fn counts_here(&self, spec: &Spec) -> bool {
        self.port == Port::Cluster && spec.has(PUBSUB)
    }

    #[inline(never)]
    pub(super) fn review(&self, programs: &[Program], answers: &mut [Answer]) {
        for (program, answer) in programs.iter().zip(answers) {
            let calls = program.calls();
            let plain = if let Program::Limited { program, .. } = program { program } else { program };
            let outcome = Outcome::of(answer);
            let replies = match answer {
                Ok(Reply::Array(replies)) if matches!(plain, Program::Queued(_)) => &mut replies[..],
                // A watched key has changed, or the transaction was stopped.
                Ok(_) if matches!(plain, Program::Queued(_)) => continue,
                Ok(reply) => std::slice::from_mut(reply),
                Err(_) => {
                    outcome
                        .into_iter()
                        .for_each(|outcome| calls.iter().for_each(|it| self.audit(it, outcome)));
                    continue;
                }
            };
            for (call, reply) in calls.iter().zip(replies).filter(|(_, it)| !matches!(it, Reply::Error(_))) {
                self.audit(call, Outcome::Done);
                if let Some(file) = &self.server.rdb_file
                    && call.words[0].eq_ignore_ascii_case(b"flushall")
                {
                    file.save_after_flush();
                }
                if let Some(own) = self.own_count(&call.words) {
                    *reply = own;
                }
            }
        }
    }

    fn audit(&self, Call { database, words }: &Call, outcome: Outcome) {
        if audit::flushes(&&words[..]) {
            let actor = Actor { user: &self.session.login.name, address: &self.connection.peer };
            actor.log(*database, &&words[..], outcome);
        }
    }

    /// Returns the reply to a command that counts subscribers, with those of this node.
    fn own_count(&self, words: &[Bytes]) -> Option<Reply> {
        let spec = redis::find(&words).filter(|spec| self.counts_here(spec))?;
        let subscriptions = &self.server.subscriptions;
        let number = |count: usize| Reply::Integer(count as i64);
        let topic = if spec.name.contains("shard") { Topic::Shard } else { Topic::Channel };
        Some(match spec.name {
            "publish" => number(subscriptions.receivers(&words[1])),
            "spublish" => number(subscriptions.count(Topic::Shard, &words[1])),
            "pubsub|numpat" => number(subscriptions.len(Topic::Pattern)),
            "pubsub|numsub" | "pubsub|shardnumsub" => {
                let counted =
                    |name: &Bytes| [Reply::Bulk(name.clone()), number(subscriptions.count(topic, name))];
                Reply::Array(words[2..].iter().flat_map(counted).collect())
            }
            "pubsub|channels" | "pubsub|shardchannels" => {
                Reply::Array(subscriptions.names(topic, words.get(2)).into_iter().map(Reply::Bulk).collect())
            }
            _ => return None,
        })
    }
}
