//! Publish and subscribe. A message is an effect, so all subscribers of all nodes see one order,
//! and none sees a message that is not committed. `resp/` has the subscriptions.

use kv_protocol::command::effect::Effect;
use kv_protocol::command::events::{Message, Topic};
use kv_protocol::command::since::TYPES_SINCE;

use super::keys::matches;
use super::spec::*;
use super::{Draft, Local, Reply, Result, Words, count, too_many_arguments};
use crate::keyspace::Audience;

#[rustfmt::skip]
pub(super) fn rows() -> Vec<Spec> {
    const OPEN: u32 = PUBSUB | ALWAYS;
    let own = |line, variant| local(line, variant).flags(OPEN | NOSCRIPT).not_in_multi("ERR Command not allowed inside a transaction");
    // Only the executor knows the subscribers.
    let leader = |line, run| row(line, Run::Write(run)).flags(OPEN);
    family("pubsub", "", TYPES_SINCE, [
        leader("publish channel message", |draft, words| publish(draft, words, false)).channels(1, Topic::Channel).flags(FAST)
            .doc("Sends a message to the subscribers of all nodes, and counts them.").differs("Waits for a commit, as a write does."),
        leader("spublish shardchannel message", |draft, words| publish(draft, words, true)).channels(1, Topic::Shard).flags(FAST)
            .doc("Sends a message to a sharded channel."),
        own("subscribe channel...", Local::Subscribe(Topic::Channel)).channels(usize::MAX, Topic::Channel)
            .doc("Subscribes to channels.").differs("This and the next five are refused in transactions."),
        own("psubscribe pattern...", Local::Subscribe(Topic::Pattern)).channels(usize::MAX, Topic::Pattern)
            .doc("Subscribes to the channels that match patterns."),
        own("ssubscribe shardchannel...", Local::Subscribe(Topic::Shard)).channels(usize::MAX, Topic::Shard).doc("Subscribes to sharded channels."),
        own("unsubscribe [channel...]", Local::Unsubscribe(Topic::Channel)).doc("Unsubscribes from channels."),
        own("punsubscribe [pattern...]", Local::Unsubscribe(Topic::Pattern)).doc("Unsubscribes from patterns."),
        own("sunsubscribe [shardchannel...]", Local::Unsubscribe(Topic::Shard)).doc("Unsubscribes from sharded channels."),

        container("pubsub").doc("Describes the subscriptions of all nodes.")
            .differs("After a failover, the counts lack a node until it has reported to the new leader."),
        leader("pubsub|channels [pattern]", |draft, words| channels(draft, words, Topic::Channel)).doc("Lists the channels with subscribers."),
        leader("pubsub|numsub [channel...]", |draft, words| subscribers(draft, words, Topic::Channel)).doc("Counts the subscribers of channels."),
        leader("pubsub|numpat", |draft, _| Ok(count(audience(draft)?.names(Topic::Pattern).len()))).doc("Counts the patterns."),
        leader("pubsub|shardchannels [pattern]", |draft, words| channels(draft, words, Topic::Shard))
            .doc("Lists the sharded channels with subscribers."),
        leader("pubsub|shardnumsub [shardchannel...]", |draft, words| subscribers(draft, words, Topic::Shard))
            .doc("Counts the subscribers of sharded channels."),
    ])
}

fn audience<'a>(draft: &'a Draft<'_>) -> Result<&'a Audience> {
    draft.audience().ok_or("ERR pub/sub cannot be used here".into())
}

fn publish(draft: &mut Draft<'_>, words: Words<'_>, is_sharded: bool) -> Result {
    let audience = audience(draft)?;
    let channel = words.get(1);
    let patterns = audience
        .names(Topic::Pattern)
        .take_while(|_| !is_sharded)
        .filter(|pattern| matches(draft, pattern, channel));
    let by_pattern: u64 = patterns.map(|pattern| audience.count(Topic::Pattern, pattern)).sum();
    let receivers =
        by_pattern + audience.count(if is_sharded { Topic::Shard } else { Topic::Channel }, channel);
    // Also without receivers: a new leader may not know all of them yet.
    draft.apply(Effect::Message(Message {
        is_sharded,
        channel: channel.clone(),
        payload: words.get(2).clone(),
    }));
    Ok(count(receivers as usize))
}

fn channels(draft: &mut Draft<'_>, words: Words<'_>, topic: Topic) -> Result {
    if words.len() > 3 {
        return Err(too_many_arguments(&words.0));
    }
    let names = audience(draft)?
        .names(topic)
        .filter(|name| words.tail(2).iter().all(|pattern| matches(draft, pattern, name)));
    Ok(Reply::Array(names.cloned().map(Reply::Bulk).collect()))
}

fn subscribers(draft: &mut Draft<'_>, words: Words<'_>, topic: Topic) -> Result {
    let audience = audience(draft)?;
    let counted =
        |name: &bytes::Bytes| [Reply::Bulk(name.clone()), count(audience.count(topic, name) as usize)];
    Ok(Reply::Array(words.tail(2).iter().flat_map(counted).collect()))
}
