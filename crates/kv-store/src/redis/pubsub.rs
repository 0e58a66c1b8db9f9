//! Publish and subscribe. A message is an effect, so all subscribers of all nodes see one order,
//! and none sees a message that is not committed. `resp/` has the subscriptions.

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::events::{Message, Topic};
use kv_protocol::command::stop::Stop;

use super::keys::matches;
use super::spec::*;
use super::{Local, Reply, Result, Words, WriteBatch, count, too_many_arguments};
use crate::keyspace::SubscriberCounts;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const OPEN: u32 = PUBSUB | ALWAYS;
    let own = |line, variant| local(line, variant).flags(OPEN | NOSCRIPT).not_in_multi("ERR Command not allowed inside a transaction");
    // Only the executor knows the subscribers.
    let leader = |line, run| row(line, Run::Write(run)).flags(OPEN);
    family("pubsub", "", [
        leader("publish channel message", |batch, words| publish(batch, words, false)).channels(1, Topic::Channel).flags(FAST)
            .doc("Sends a message to the subscribers of all nodes, and counts them.").differs("Waits for a commit, as a write does."),
        leader("spublish shardchannel message", |batch, words| publish(batch, words, true)).channels(1, Topic::Shard).flags(FAST)
            .doc("Sends a message to a sharded channel."),
        own("subscribe channel...", Local::Subscribe(Topic::Channel)).channels(usize::MAX, Topic::Channel)
            .doc("Subscribes to channels.").differs("This and the next five are refused in transactions."),
        own("psubscribe pattern...", Local::Subscribe(Topic::Pattern)).channels(usize::MAX, Topic::Pattern)
            .doc("Subscribes to the channels that match patterns."),
        own("ssubscribe shardchannel...", Local::Subscribe(Topic::Shard)).channels(usize::MAX, Topic::Shard).doc("Subscribes to sharded channels."),
        own("unsubscribe [channel...]", Local::Unsubscribe(Topic::Channel)).doc("Unsubscribes from channels."),
        own("punsubscribe [pattern...]", Local::Unsubscribe(Topic::Pattern)).doc("Unsubscribes from patterns."),
        own("sunsubscribe [shardchannel...]", Local::Unsubscribe(Topic::Shard)).doc("Unsubscribes from sharded channels."),

        container("pubsub").doc("Describes the subscriptions of all nodes; at the cluster port, those of this node."),
        leader("pubsub|channels [pattern]", |batch, words| channels(batch, words, Topic::Channel)).doc("Lists the channels with subscribers."),
        leader("pubsub|numsub [channel...]", |batch, words| subscribers(batch, words, Topic::Channel)).doc("Counts the subscribers of channels."),
        leader("pubsub|numpat", |batch, _| Ok(count(subscriber_counts(batch)?.names(Topic::Pattern).len()))).doc("Counts the patterns."),
        leader("pubsub|shardchannels [pattern]", |batch, words| channels(batch, words, Topic::Shard))
            .doc("Lists the sharded channels with subscribers."),
        leader("pubsub|shardnumsub [shardchannel...]", |batch, words| subscribers(batch, words, Topic::Shard))
            .doc("Counts the subscribers of sharded channels."),
    ])
}

fn subscriber_counts<'a>(batch: &'a WriteBatch<'_>) -> Result<&'a SubscriberCounts> {
    let subscriber_counts = batch.subscriber_counts().ok_or("ERR pub/sub cannot be used here")?;
    if !subscriber_counts.is_settled() && !batch.obeys_source() {
        batch.stop(Stop::Uncounted);
    }
    Ok(subscriber_counts)
}

fn publish(batch: &mut WriteBatch<'_>, words: Words<'_>, is_sharded: bool) -> Result {
    let subscriber_counts = subscriber_counts(batch)?;
    let channel = words.get(1);
    let patterns = subscriber_counts
        .names(Topic::Pattern)
        .take_while(|_| !is_sharded)
        .filter(|pattern| matches(batch, pattern, channel));
    let by_pattern: u64 = patterns.map(|pattern| subscriber_counts.count(Topic::Pattern, pattern)).sum();
    let receivers =
        by_pattern + subscriber_counts.count(if is_sharded { Topic::Shard } else { Topic::Channel }, channel);
    // Also without receivers: a node that was silent may have some.
    batch.apply(Effect::Message(Message {
        is_sharded,
        channel: Bytes::copy_from_slice(channel),
        payload: Bytes::copy_from_slice(words.get(2)),
    }));
    Ok(count(receivers as usize))
}

fn channels(batch: &mut WriteBatch<'_>, words: Words<'_>, topic: Topic) -> Result {
    if words.len() > 3 {
        return Err(too_many_arguments(&words.0));
    }
    let names = subscriber_counts(batch)?
        .names(topic)
        .filter(|name| words.tail(2).iter().all(|pattern| matches(batch, pattern, name)));
    Ok(Reply::Array(names.cloned().map(Reply::Bulk).collect()))
}

fn subscribers(batch: &mut WriteBatch<'_>, words: Words<'_>, topic: Topic) -> Result {
    let subscriber_counts = subscriber_counts(batch)?;
    let counted = |name: &&[u8]| [Reply::text(name), count(subscriber_counts.count(topic, name) as usize)];
    Ok(Reply::Array(words.tail(2).iter().flat_map(counted).collect()))
}
