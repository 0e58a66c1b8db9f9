//! `Subscriptions`: the subscribers of this node, and the delivery of a message to them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fiber_runtime::sync::Spin;
use kv_protocol::command::events::{Message, Topic};
use kv_protocol::command::glob::Matcher;
use kv_protocol::slots::ShardId;
use kv_store::keyspace::interest::Interest;

use super::burst::Burst;
use super::queue::PushQueue;
use super::registration::number;
use crate::resp::encode::{Output, Version};
use crate::resp::ports::PortKind;

/// Most names, and about the most bytes of them, in one report to the leader.
const REPORT_NAMES: usize = 1024;
const REPORT_BYTES: usize = 256 << 10;

/// An entry of the log of a shard; `None` is the node's own shard.
pub(in crate::resp) type Entry = (Option<ShardId>, u64);

/// Stands for the entry of a message that this node publishes as a Sentinel.
pub(in crate::resp) const OF_SENTINEL: Entry = (None, u64::MAX);

#[derive(Default)]
pub(in crate::resp) struct Subscriptions(Spin<Table>);

#[derive(Default)]
struct Table {
    /// For each topic and name, by the number of the connection. No inner map is empty.
    names: [BTreeMap<Bytes, BTreeMap<u64, Arc<Subscription>>>; Topic::ALL.len()],
    /// For each shard with a registration: those whose count its leader does not have.
    changed: BTreeMap<Option<ShardId>, BTreeSet<(Topic, Bytes)>>,
    interest: Interest,
}

impl Table {
    fn note_change(&mut self, topic: Topic, name: &Bytes) {
        self.changed.values_mut().for_each(|changed| changed.extend([(topic, name.clone())]));
    }
}

struct Subscription {
    push_queue: Arc<PushQueue>,
    /// It gets the messages of the entries after these.
    after: Arc<[Entry]>,
    /// A delivery that began before its end must not follow the confirmation of that.
    has_ended: AtomicBool,
    /// The identity of the subscriber's port, if that has only one.
    identity: Option<PortKind>,
}

impl Subscription {
    fn gets(&self, entry @ (shard, index): Entry, channel: &[u8]) -> bool {
        let is_keyspace_event = || channel.starts_with(b"__keyspace@") || channel.starts_with(b"__keyevent@");
        let is_in_scope = match self.identity {
            None => true,
            Some(PortKind::Sentinel) => entry == OF_SENTINEL,
            // Cluster clients subscribe to keyspace events at each master.
            Some(PortKind::Cluster) if shard.is_some() => !is_keyspace_event(),
            Some(_) => entry != OF_SENTINEL,
        };
        is_in_scope && self.after.iter().all(|after| after.0 != shard || after.1 < index)
    }
}

impl Subscriptions {
    pub(in crate::resp) fn add(
        &self,
        topic: Topic,
        name: &Bytes,
        push_queue: &Arc<PushQueue>,
        after: Arc<[Entry]>,
        identity: Option<PortKind>,
    ) {
        let subscription = Arc::new(Subscription {
            push_queue: Arc::clone(push_queue),
            after,
            has_ended: AtomicBool::new(false),
            identity,
        });
        self.0.lock(|table| {
            if !table.names[topic as usize].contains_key(name) {
                table.interest.note(topic, name, true);
            }
            table.names[topic as usize]
                .entry(name.clone())
                .or_default()
                .insert(push_queue.connection, subscription);
            table.note_change(topic, name);
        });
    }

    pub(in crate::resp) fn remove(&self, topic: Topic, name: &Bytes, connection: u64) {
        let removed = self.0.lock(|table| {
            let names = &mut table.names[topic as usize];
            let removed = names.get_mut(name)?.remove(&connection);
            if names[name].is_empty() {
                names.remove(name);
                table.interest.note(topic, name, false);
            }
            table.note_change(topic, name);
            removed
        });
        // Relaxed: it is read under the lock of the push queue, which the confirmation takes
        // afterwards.
        removed.into_iter().for_each(|it| it.has_ended.store(true, Ordering::Relaxed));
    }

    /// How many names have subscribers here.
    pub(in crate::resp) fn len(&self, topic: Topic) -> usize {
        self.0.lock(|table| table.names[topic as usize].len())
    }

    /// How many clients of this node subscribe to a name.
    pub(in crate::resp) fn count(&self, topic: Topic, name: &[u8]) -> usize {
        self.0.lock(|table| table.names[topic as usize].get(name).map_or(0, BTreeMap::len))
    }

    /// Returns the names that have subscribers here, and match `pattern` if there is one.
    pub(in crate::resp) fn names(&self, topic: Topic, pattern: Option<&Bytes>) -> Vec<Bytes> {
        let mut names: Vec<Bytes> =
            self.0.lock(|table| table.names[topic as usize].keys().cloned().collect());
        let mut matcher = Matcher::default();
        names.retain(|name| pattern.is_none_or(|pattern| matcher.matches(pattern, name)));
        names
    }

    /// Returns the patterns with subscribers that match a channel.
    fn patterns_of(&self, channel: &[u8]) -> impl Iterator<Item = Bytes> {
        let mut matcher = Matcher::default();
        self.names(Topic::Pattern, None).into_iter().filter(move |pattern| matcher.matches(pattern, channel))
    }

    /// How many subscriptions of this node match a channel that is not sharded.
    pub(in crate::resp) fn receivers(&self, channel: &[u8]) -> usize {
        let by_pattern: usize = self.patterns_of(channel).map(|it| self.count(Topic::Pattern, &it)).sum();
        by_pattern + self.count(Topic::Channel, channel)
    }

    /// Whether a subscriber would get a message that this node publishes as a Sentinel.
    pub(in crate::resp) fn hears_sentinel(&self, channel: &'static str) -> bool {
        let patterns = self.patterns_of(channel.as_bytes()).map(|pattern| (Topic::Pattern, pattern));
        patterns.chain([(Topic::Channel, channel.into())]).any(|(topic, name)| {
            self.0.lock(|table| {
                let mut all = table.names[topic as usize].get(&name).into_iter().flat_map(BTreeMap::values);
                all.any(|subscription| subscription.gets(OF_SENTINEL, channel.as_bytes()))
            })
        })
    }

    pub(in crate::resp) fn is_empty(&self) -> bool {
        self.0.lock(|table| table.names.iter().all(BTreeMap::is_empty))
    }

    /// Whether the leader of a shard needs to know nothing.
    pub(in crate::resp) fn is_idle(&self, shard: Option<ShardId>) -> bool {
        self.0.lock(|Table { names, changed, .. }| {
            changed.get(&shard).is_none_or(BTreeSet::is_empty) && names.iter().all(BTreeMap::is_empty)
        })
    }

    pub(in crate::resp) fn interest_version(&self) -> u64 {
        self.0.lock(|table| table.interest.version())
    }

    /// See [`Interest::update`].
    pub(in crate::resp) fn interest_since(&self, known: u64) -> Bytes {
        self.0.lock(|table| {
            let names = |topic: Topic| table.names[topic as usize].keys().map(move |name| (topic, name));
            table.interest.update(known, Topic::ALL.into_iter().flat_map(names))
        })
    }

    /// Ends the reports to a shard.
    pub(in crate::resp) fn forget(&self, shard: Option<ShardId>) {
        drop(self.0.lock(|table| table.changed.remove(&shard)));
    }

    /// Makes the next reports include all counts.
    pub(in crate::resp) fn report_all(&self, shard: Option<ShardId>) {
        self.0.lock(|Table { names, changed, .. }| {
            changed.entry(shard).or_default().extend(
                Topic::ALL
                    .into_iter()
                    .flat_map(|topic| names[topic as usize].keys().map(move |name| (topic, name.clone()))),
            );
        });
    }

    /// Returns some counts that have changed, as the words of `PRESENCE RENEW`.
    pub(in crate::resp) fn take_changes(&self, shard: Option<ShardId>) -> Vec<Bytes> {
        let mut changes = Vec::new();
        let mut bytes = 0;
        self.0.lock(|table| {
            while changes.len() < REPORT_NAMES
                && bytes < REPORT_BYTES
                && let Some((topic, name)) = table.changed.get_mut(&shard).and_then(BTreeSet::pop_first)
            {
                bytes += name.len();
                changes.push((topic, table.names[topic as usize].get(&name).map_or(0, BTreeMap::len), name));
            }
        });
        changes
            .into_iter()
            .flat_map(|(topic, count, name)| [number(topic as u64), name, number(count as u64)])
            .collect()
    }

    /// Gives the message of an entry to its subscribers.
    pub(in crate::resp) fn deliver(
        &self,
        entry: Entry,
        Message { is_sharded, channel, payload }: &Message,
        burst: &mut Burst,
    ) {
        if *is_sharded {
            return self.send(
                entry,
                channel,
                (Topic::Shard, channel),
                &[b"smessage", channel, payload],
                burst,
            );
        }
        self.send(entry, channel, (Topic::Channel, channel), &[b"message", channel, payload], burst);
        for ref pattern in self.patterns_of(channel) {
            self.send(
                entry,
                channel,
                (Topic::Pattern, pattern),
                &[b"pmessage", pattern, channel, payload],
                burst,
            );
        }
    }

    fn send(
        &self,
        entry: Entry,
        channel: &[u8],
        (topic, name): (Topic, &Bytes),
        parts: &[&[u8]],
        burst: &mut Burst,
    ) {
        let all = self.0.lock(|table| {
            table.names[topic as usize].get(name).map(|all| all.values().cloned().collect::<Vec<_>>())
        });
        let mut encoded = [None, None];
        for Subscription { push_queue, has_ended, .. } in
            all.iter().flatten().filter(|it| it.gets(entry, channel)).map(Arc::as_ref)
        {
            let version = push_queue.version();
            let bytes = encoded[usize::from(version == Version::Three)].get_or_insert_with(|| {
                let mut out = Output::new();
                out.push(parts.len(), version);
                parts.iter().for_each(|part| out.bulk(part));
                push_queue.message(out.take())
            });
            burst.push(push_queue, bytes, || !has_ended.load(Ordering::Relaxed));
        }
    }

    /// Ends the connections of all subscribers.
    pub(in crate::resp) fn disconnect(&self, reason: &str) {
        let all: Vec<_> = self.0.lock(|table| {
            table.names.iter().flat_map(BTreeMap::values).flat_map(BTreeMap::values).cloned().collect()
        });
        all.iter().for_each(|subscription| subscription.push_queue.cut_off(reason));
    }
}
