//! `SUBSCRIBE` and its relatives. A subscription gets exactly the messages that are published after
//! it, and the leader counts it before its client sees the confirmation.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::time;

use super::{Gone, Serving};
use crate::command::events::Topic;
use crate::command::write::MAX_KEY_BYTES;
use crate::redis::Spec;
use crate::resp::decode::Arguments;
use crate::resp::reply;

impl Serving<'_> {
    pub(super) fn subscribe(&mut self, spec: &Spec, topic: Topic, words: Arguments<'_>) -> Result<(), Gone> {
        if words.tail(1).any(|name| name.len() > MAX_KEY_BYTES) {
            self.output.error("ERR a channel or a pattern has at most 64 KiB");
            return Ok(());
        }
        let (door, deadline) = (self.door, time::now() + self.door.request_timeout());
        let renewed = door.in_all_shards(deadline, |lease, deadline| door.renew(lease, deadline));
        if let (_, Err(error)) = &renewed[0] {
            self.output.error(&self.moved(words, error).unwrap_or_else(|| reply::error_text(error)));
            return Ok(());
        }
        let after: Arc<[_]> = renewed.into_iter().filter_map(|(shard, it)| Some((shard, it.ok()?))).collect();
        let feed = self.feed()?;
        self.send()?;
        self.hold_pushes(true);
        for name in words.tail(1).map(Bytes::copy_from_slice) {
            if self.connection.data.change_subscriptions(|all| all[topic as usize].insert(name.clone())) {
                door.subscriptions.add(topic, &name, &feed, Arc::clone(&after));
            }
            self.confirm(spec, topic, Some(&name));
        }
        door.need_leases();
        // Messages arrive either way, and a later renewal reports it.
        door.in_all_shards(deadline, |lease, deadline| door.report_subscribers(lease, deadline));
        self.push_confirmations();
        Ok(())
    }

    pub(super) fn unsubscribe(
        &mut self,
        spec: &Spec,
        topic: Topic,
        words: Arguments<'_>,
    ) -> Result<(), Gone> {
        let (door, deadline) = (self.door, time::now() + self.door.request_timeout());
        let was_subscribed = self.session.is_subscribed;
        if was_subscribed {
            // Messages that were published before come first, unless there is no leader to say
            // which.
            door.in_all_shards(deadline, |lease, deadline| {
                door.renew(lease, deadline).and_then(|index| door.await_delivery(lease, index, deadline))
            });
        }
        self.send()?;
        self.hold_pushes(false);
        let mut names: Vec<Bytes> = words.tail(1).map(Bytes::copy_from_slice).collect();
        if names.is_empty() {
            names.extend(self.connection.data.change_subscriptions(|all| all[topic as usize].clone()));
        }
        if names.is_empty() {
            self.confirm(spec, topic, None);
        }
        for name in &names {
            if self.connection.data.change_subscriptions(|all| all[topic as usize].remove(name)) {
                door.subscriptions.remove(topic, name, self.connection.id);
            }
            self.confirm(spec, topic, Some(name));
        }
        self.hold_pushes(self.session.tracking.is_some());
        if was_subscribed {
            door.in_all_shards(deadline, |lease, deadline| door.report_subscribers(lease, deadline));
        }
        self.push_confirmations();
        Ok(())
    }

    /// They are sent also after `CLIENT REPLY OFF`, as messages are.
    fn push_confirmations(&mut self) {
        self.feeding.iter().for_each(|feeding| feeding.push(&mut self.output));
    }

    /// Writes the confirmation for one name, with the number of subscriptions now.
    fn confirm(&mut self, spec: &Spec, topic: Topic, name: Option<&Bytes>) {
        let [channels, patterns, shards] =
            self.connection.data.change_subscriptions(|all| all.each_ref().map(BTreeSet::len));
        let (out, version) = (&mut self.output, self.session.version);
        out.push(3, version);
        out.bulk(spec.name.as_bytes());
        match name {
            Some(name) => out.bulk(name),
            None => out.null(version),
        }
        out.count(if topic == Topic::Shard { shards } else { channels + patterns } as u64);
        self.session.is_subscribed = channels + patterns + shards > 0;
    }
}
