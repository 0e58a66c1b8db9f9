//! `SUBSCRIBE` and its relatives. A subscription gets exactly the messages that are published after
//! it, and the leader counts it before its client sees the confirmation.
//!
//! A series of such requests in one batch asks the leaders twice: for a [`Barrier`] before the
//! first one, and with the new counts after the last one. The client's output waits until then.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::events::Topic;
use kv_protocol::command::write::MAX_KEY_BYTES;
use kv_store::redis::{self, Local, Run, Spec};

use super::{ClientConnection, Disconnected};
use crate::resp::decode::Arguments;
use crate::resp::error_line::ErrorLine;
use crate::resp::push::subscriptions::Entry;

/// The last entry of each shard before a series, or the error for its subscriptions.
pub(super) type Barrier = Result<Arc<[Entry]>, ErrorLine>;

/// Whether a request continues a series.
pub(super) fn shares_barrier(words: Arguments<'_>) -> bool {
    redis::find(&words).is_some_and(|spec| {
        spec.name == "ping" || matches!(spec.run, Run::Local(Local::Subscribe(_) | Local::Unsubscribe(_)))
    })
}

/// About the memory of a subscription, in the tables of this node and of a leader.
fn weight(name: &[u8]) -> usize {
    2 * name.len() + 768
}

impl ClientConnection<'_> {
    /// Returns the barrier of the series, which may begin with this request.
    fn barrier(&mut self, words: Arguments<'_>) -> Barrier {
        if let Some(barrier) = &self.barrier {
            return barrier.clone();
        }
        let deadline = self
            .session
            .pipeline
            .deadline(&self.server.timeouts)
            .map_err(|error| self.error_line(words, &error));
        let barrier = deadline.and_then(|deadline| self.await_earlier_messages(words, deadline));
        if let Err(line) = &barrier {
            self.session.pipeline.note_line(line);
        }
        self.session.pipeline.renew();
        self.barrier.insert(barrier).clone()
    }

    fn await_earlier_messages(&self, words: Arguments<'_>, deadline: Instant) -> Barrier {
        let server = self.server;
        let text = |error: &_| self.better_line(words, error).unwrap_or_else(|| error.into());
        server.registrar.check_forwarding().map_err(|error| text(&error))?;
        server.node.check_loaded().map_err(|error| text(&error))?;
        server.delivery.await_current_log()?;
        loop {
            let indices = server.registrar.in_all_shards(deadline, |registration, deadline| {
                let index = server.registrar.renew(registration, deadline)?;
                server.relay.await_delivery(registration, index, deadline).map(|()| index)
            });
            indices[0].1.as_ref().map_err(text)?;
            // The log may have brought further shards.
            server.registrar.follow_map();
            if server.registrar.all().len() <= indices.len() {
                return Ok(indices
                    .into_iter()
                    .filter_map(|(shard, index)| Some((shard, index.ok()?)))
                    .collect());
            }
        }
    }

    /// Ends a series, if there is one: reports the counts, and lets the confirmations go.
    #[inline]
    pub(super) fn end_subscribing(&mut self) {
        if let Some(barrier) = self.barrier.take() {
            self.report_subscriptions(barrier);
        }
    }

    #[inline(never)]
    fn report_subscriptions(&mut self, barrier: Barrier) {
        let server = self.server;
        server.registrar.need_all();
        if barrier.is_ok() {
            // Messages arrive either way, and a later renewal reports it.
            let deadline = time::now() + server.timeouts.request();
            server.registrar.in_all_shards(deadline, |registration, deadline| {
                server.relay.announce_interest(registration, deadline);
                server.registrar.report_subscribers(registration, deadline)
            });
        }
        self.push_handle.iter().for_each(|push_handle| push_handle.cork(false));
    }

    pub(super) fn subscribe(
        &mut self,
        spec: &Spec,
        topic: Topic,
        words: Arguments<'_>,
    ) -> Result<(), Disconnected> {
        if words.tail(1).any(|name| name.len() > MAX_KEY_BYTES) {
            self.output.error("ERR a channel or a pattern has at most 64 KiB");
            return Ok(());
        }
        let after = match self.barrier(words) {
            Ok(after) => after,
            Err(line) => {
                self.reply_error(&line);
                return Ok(());
            }
        };
        let push_queue = self.push_queue()?;
        self.send()?;
        self.hold_pushes(true);
        for name in words.tail(1).map(Bytes::copy_from_slice) {
            let is_new =
                self.connection.data.change_subscriptions(|all| all[topic as usize].insert(name.clone()));
            if is_new {
                self.server.subscriptions.add(topic, &name, &push_queue, Arc::clone(&after), self.identity);
                self.session.subscription_bytes += weight(&name);
                self.charge_session();
            }
            self.confirm(spec, topic, Some(&name));
            if self.memory.account.is_evicted() {
                return Err(Disconnected);
            }
        }
        self.push_confirmations();
        Ok(())
    }

    pub(super) fn unsubscribe(
        &mut self,
        spec: &Spec,
        topic: Topic,
        words: Arguments<'_>,
    ) -> Result<(), Disconnected> {
        if self.session.is_subscribed {
            // Messages that were published before come first, unless no leader says which.
            let _ = self.barrier(words);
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
            let is_removed =
                self.connection.data.change_subscriptions(|all| all[topic as usize].remove(name));
            if is_removed {
                self.server.subscriptions.remove(topic, name, self.connection.id);
                self.session.subscription_bytes -= weight(name);
            }
            self.confirm(spec, topic, Some(name));
        }
        self.hold_pushes(self.session.tracking.is_some());
        self.push_confirmations();
        Ok(())
    }

    /// They are sent also after `CLIENT REPLY OFF`, as messages are.
    fn push_confirmations(&mut self) {
        if let Some(push_handle) = &self.push_handle {
            push_handle.cork(self.barrier.is_some());
            push_handle.push(&mut self.output);
        }
    }

    /// Writes the confirmation for one name, with the number of subscriptions now.
    fn confirm(&mut self, spec: &Spec, topic: Topic, name: Option<&Bytes>) {
        let [channels, patterns, shards] =
            self.connection.data.change_subscriptions(|all| all.each_ref().map(BTreeSet::len));
        let out = &mut self.output;
        let version = self.session.version;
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
