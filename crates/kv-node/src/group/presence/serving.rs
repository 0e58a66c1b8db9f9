//! What happens to blocked clients after their key has changed.
//!
//! Only the first waiters of a queue are looked at, one for each element. So the work for a write
//! does not depend on how many clients go on waiting.

use bytes::Bytes;
use fiber_runtime::time;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::{Call, Reply};
use kv_store::keyspace::WriteBatch;
use kv_store::redis::blocking::{Supply, Wanted, encode_reply, only_consumes, only_discards};
use kv_store::redis::borrow;
use kv_values::value::stream::Id;

use super::queues::{Queue, QueueName, State};
use super::{BlockedClients, Sockets, attempt, log_reply, takes};

/// The approximate size limit of an entry that is shared by events which change no key.
const SHARED_ENTRY_BYTES: usize = 16 << 10;

/// If the replies to the readers of a stream are longer together, their nodes ask again instead.
const FAN_OUT_BYTES: usize = 16 << 20;

/// What is to be done with a waiter.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Executes its command, which takes an element.
    Take,
    /// Executes its command, which changes nothing. The value is the number of clients in its
    /// queue.
    Read(usize),
    /// Reserves an element, and has its node ask again.
    Offer,
    /// Reserves an element until the earlier offers have ended.
    Claim,
    /// Removes it, and has its node ask again.
    Dismiss,
}

impl BlockedClients {
    pub(in crate::group) fn has_waiters(&self) -> bool {
        self.queues.len() > 0
    }

    pub(in crate::group) fn has_ready(&self) -> bool {
        self.queues.has_ready()
    }

    /// See [`Queues::note_changes`](super::Queues::note_changes).
    pub(in crate::group) fn note_changes(&mut self, write_batch: &WriteBatch<'_>, only_consumes: bool) {
        self.queues.note_changes(write_batch, only_consumes);
    }

    pub(in crate::group) fn has_offers(&self) -> bool {
        self.queues.oldest_offer().is_some()
    }

    /// Looks whether `calls`, which have made the entry of a write batch, discard an element that
    /// is on offer. Redis would have served its client first, and without that nobody gets the
    /// element. So such offers count as claimed. Returns whether there are any.
    pub(in crate::group) fn claim_discarded(&mut self, write_batch: &WriteBatch<'_>, calls: &[Call]) -> bool {
        if calls.iter().any(|it| takes(it) || only_consumes(&it.words)) {
            return false;
        }
        let mut claims = Vec::new();
        for (name, queue) in self.queues.changed_offers(write_batch) {
            let is_group = matches!(name.wanted, Wanted::Group(_));
            // With `MAXLEN`, new entries may have taken the place of those on offer.
            let adds = |call: &&Call| matches!(&call.words[..], [command, key, ..] if command.eq_ignore_ascii_case(b"xadd") && *key == name.key);
            let needed = queue.offers.len() + calls.iter().filter(adds).count();
            let has_enough =
                matches!(name.supply(write_batch, Id::ZERO), Supply::Elements(count) if count >= needed);
            if !has_enough && (is_group || calls.iter().all(|call| only_discards(&call.words))) {
                claims.extend(queue.offers.values().map(|request_id| (*request_id, name.clone())));
            }
        }
        for (request_id, queue) in &claims {
            tracing::debug!(
                target: "kvserver::group::presence::serving",
                "an element on offer is served before it is discarded"
            );
            self.queues.set_state(
                *request_id,
                State::Claimed { queue: queue.clone(), tick: self.registrations.now() },
            );
        }
        !claims.is_empty()
    }

    /// Serves the next clients in the entry of a new write batch, which may stay empty. `forwarded`
    /// is the request ID of the batch that is being executed. `fits` says whether the log takes an
    /// entry.
    pub(in crate::group) fn serve_some(
        &mut self,
        write_batch: &mut WriteBatch<'_>,
        forwarded: u64,
        sockets: &Sockets,
        fits: impl Fn(&WriteBatch<'_>) -> bool,
    ) {
        while write_batch.effect_bytes() < SHARED_ENTRY_BYTES
            && let Some((name, queue)) = self.queues.first_ready()
        {
            write_batch.pass_key();
            write_batch.restart_meter();
            let Some((request_id, step)) = self.next_step(write_batch, name, queue, forwarded) else {
                self.queues.finish_ready(write_batch);
                continue;
            };
            let tick = self.registrations.now();
            match step {
                Step::Take if write_batch.effect_bytes() > 0 => return,
                Step::Take => {
                    let next = queue.asleep.values().copied();
                    let has_left = self
                        .lookahead
                        .check(request_id, next, time::now(), |some| sockets.has_any_left(some));
                    if !has_left {
                        return self.take(write_batch, request_id, fits);
                    }
                    self.dismiss(write_batch, request_id);
                }
                Step::Read(readers) => self.read(write_batch, request_id, readers),
                Step::Offer => {
                    let queue = name.clone();
                    self.notify(write_batch, request_id, Bytes::new());
                    self.queues.set_state(request_id, State::Offered { queue, tick });
                }
                Step::Claim => {
                    self.queues.set_state(request_id, State::Claimed { queue: name.clone(), tick })
                }
                Step::Dismiss => self.dismiss(write_batch, request_id),
            }
        }
    }

    fn next_step(
        &self,
        write_batch: &WriteBatch<'_>,
        name: &QueueName,
        queue: &Queue,
        forwarded: u64,
    ) -> Option<(u64, Step)> {
        if let Some(&request_id) = queue.offers.values().next()
            && let waiter = self.queues.waiter(request_id)
            && let State::Claimed { tick, .. } = waiter.state
        {
            let is_alive = self.registrations.is_alive(waiter.registration, forwarded)
                || !self.registrations.has_claim_expired(tick);
            return Some((request_id, if is_alive { Step::Take } else { Step::Offer }));
        }
        let (&(after, _), &request_id) = queue.asleep.first_key_value()?;
        if name.has_moved(write_batch) {
            return Some((request_id, Step::Dismiss));
        }
        let registration = self.queues.waiter(request_id).registration;
        let is_alive = self.registrations.is_alive(registration, forwarded);
        let step = match name.supply(write_batch, after) {
            Supply::Reply => Step::Read(queue.asleep.len()),
            Supply::Elements(count) if count <= queue.offers.len() => return None,
            Supply::Elements(_) if is_alive && queue.offers.is_empty() => Step::Take,
            Supply::Elements(_) if is_alive => Step::Claim,
            Supply::Elements(_) if self.registrations.is_unresponsive(registration) => Step::Dismiss,
            Supply::Elements(_) => Step::Offer,
        };
        Some((request_id, step))
    }

    fn take(
        &mut self,
        write_batch: &mut WriteBatch<'_>,
        request_id: u64,
        fits: impl Fn(&WriteBatch<'_>) -> bool,
    ) {
        let waiter = self.queues.waiter(request_id);
        let reply = attempt(write_batch, waiter.call.database, &borrow(&waiter.call.words));
        // A command that was stopped may seem to have found nothing.
        let Some(reply) = reply.or(write_batch.stopped().map(|_| vec![Reply::Null])) else {
            assert!(
                waiter.state.offer().is_some(),
                "ticket {request_id} finds nothing in a key with elements"
            );
            write_batch.undo();
            return self.queues.set_state(request_id, State::Asleep);
        };
        log_reply(write_batch, request_id, &reply);
        if write_batch.stopped().is_some() || !fits(write_batch) {
            // Its own request gets the error, or has keys evicted.
            write_batch.undo();
            write_batch.restart_meter();
            return self.dismiss(write_batch, request_id);
        }
        self.registrations.note_news(waiter.registration, write_batch.claim_revision(), request_id);
        self.remove_waiter(request_id);
    }

    fn read(&mut self, write_batch: &mut WriteBatch<'_>, request_id: u64, readers: usize) {
        let call = &self.queues.waiter(request_id).call;
        let reply = attempt(write_batch, call.database, &borrow(&call.words));
        assert_eq!(write_batch.change_count(), 0, "ticket {request_id} has changed keys");
        let limit = (FAN_OUT_BYTES / readers).min(write_batch.bounds().effect_bytes / 2);
        let stop = write_batch.take_stop();
        match reply {
            Some(reply) if stop.is_none() && reply.iter().map(Reply::bytes).sum::<usize>() <= limit => {
                self.notify(write_batch, request_id, encode_reply(&reply));
                self.remove_waiter(request_id);
            }
            _ => self.dismiss(write_batch, request_id),
        }
    }

    fn dismiss(&mut self, write_batch: &mut WriteBatch<'_>, request_id: u64) {
        tracing::debug!(
            target: "kvserver::group::presence::serving",
            "a blocked client has to register again"
        );
        self.notify(write_batch, request_id, Bytes::new());
        self.remove_waiter(request_id);
    }

    fn remove_waiter(&mut self, request_id: u64) {
        let removed = self.queues.remove(request_id);
        assert!(removed.is_some(), "request {request_id} is answered, and does not wait");
    }

    /// Logs a reply that has taken nothing. An empty one has the node ask again.
    fn notify(&mut self, write_batch: &mut WriteBatch<'_>, request_id: u64, reply: Bytes) {
        write_batch.annotate(Effect::Served { request_id, reply: &reply });
        self.registrations.note_news(
            self.queues.waiter(request_id).registration,
            write_batch.claim_revision(),
            request_id,
        );
    }
}
