//! What happens to blocked clients after their key has changed.
//!
//! Only the first waiters of a queue are looked at, one for each element. So the work for a write
//! does not depend on how many clients go on waiting.

use bytes::Bytes;
use kv_protocol::command::effect::Effect;
use kv_protocol::command::{Call, Reply};
use kv_store::keyspace::Draft;
use kv_store::redis::blocking::{Supply, Wanted, encode_reply, only_consumes, only_discards};
use kv_store::value::stream::Id;

use super::queues::{Queue, QueueName, State};
use super::{BlockedClients, Sockets, attempt, takes};

/// Notices that change no key share an entry, up to about so many bytes.
const SHARED_ENTRY_BYTES: usize = 16 << 10;

/// If the replies to the readers of a stream are longer together, their nodes ask again instead.
const FAN_OUT_BYTES: usize = 16 << 20;

/// What is to be done with a waiter.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// Executes its command, which takes an element.
    Take,
    /// Executes its command, which changes nothing. So many clients wait in its queue.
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
    pub(in crate::group) fn note_changes(&mut self, draft: &Draft<'_>, only_consumes: bool) {
        self.queues.note_changes(draft, only_consumes);
    }

    /// Looks whether `calls`, which have made the entry of a draft, discard an element that is on
    /// offer. Redis would have served its client first, and without that nobody gets the element.
    /// So such offers count as claimed. Returns whether there are any.
    pub(in crate::group) fn claim_discarded(&mut self, draft: &Draft<'_>, calls: &[Call]) -> bool {
        if self.queues.oldest_offer().is_none()
            || calls.iter().any(|it| takes(it) || only_consumes(&it.words))
        {
            return false;
        }
        let mut claims = Vec::new();
        for (name, queue) in self.queues.changed_offers(draft) {
            let is_group = matches!(name.wanted, Wanted::Group(_));
            // With `MAXLEN`, new entries may have taken the place of those on offer.
            let adds = |call: &&Call| matches!(&call.words[..], [command, key, ..] if command.eq_ignore_ascii_case(b"xadd") && *key == name.key);
            let needed = queue.offers.len() + calls.iter().filter(adds).count();
            let has_enough =
                matches!(name.supply(draft, Id::ZERO), Supply::Elements(count) if count >= needed);
            if !has_enough && (is_group || calls.iter().all(|call| only_discards(&call.words))) {
                claims.extend(queue.offers.values().map(|ticket| (*ticket, name.clone())));
            }
        }
        // Without a kept reply, the node's own claim would take a second element.
        if !claims
            .iter()
            .all(|(ticket, _)| self.registrations.keeps_replies(self.queues.waiter(*ticket).registration))
        {
            return false;
        }
        for (ticket, queue) in &claims {
            tracing::debug!("an element on offer is served before it is discarded");
            self.queues
                .set_state(*ticket, State::Claimed { queue: queue.clone(), tick: self.registrations.now() });
        }
        !claims.is_empty()
    }

    /// Serves the next clients in the entry of a new draft, which may stay empty. `forwarded` is
    /// the ticket of the batch that is being executed. `fits` says whether the log takes an entry.
    pub(in crate::group) fn serve_some(
        &mut self,
        draft: &mut Draft<'_>,
        forwarded: u64,
        sockets: &Sockets,
        fits: impl Fn(&Draft<'_>) -> bool,
    ) {
        while draft.effect_bytes() < SHARED_ENTRY_BYTES
            && let Some((name, queue)) = self.queues.first_ready()
        {
            draft.pass_key();
            draft.restart_meter();
            let Some((ticket, step)) = self.next_step(draft, name, queue, forwarded) else {
                self.queues.finish_ready(draft);
                continue;
            };
            let queue = name.clone();
            let tick = self.registrations.now();
            match step {
                Step::Take if draft.effect_bytes() > 0 => return,
                Step::Take if sockets.has_left(ticket) => self.dismiss(draft, ticket),
                Step::Take => return self.take(draft, ticket, fits),
                Step::Read(readers) => self.read(draft, ticket, readers),
                Step::Offer => {
                    self.notify(draft, ticket, Bytes::new());
                    self.queues.set_state(ticket, State::Offered { queue, tick });
                }
                Step::Claim => self.queues.set_state(ticket, State::Claimed { queue, tick }),
                Step::Dismiss => self.dismiss(draft, ticket),
            }
        }
    }

    fn next_step(
        &self,
        draft: &Draft<'_>,
        name: &QueueName,
        queue: &Queue,
        forwarded: u64,
    ) -> Option<(u64, Step)> {
        if let Some(&ticket) = queue.offers.values().next()
            && let waiter = self.queues.waiter(ticket)
            && let State::Claimed { tick, .. } = waiter.state
        {
            let is_alive = self.registrations.is_alive(waiter.registration, forwarded)
                || !self.registrations.has_claim_expired(tick);
            return Some((ticket, if is_alive { Step::Take } else { Step::Offer }));
        }
        let (&(after, _), &ticket) = queue.asleep.first_key_value()?;
        if name.has_moved(draft) {
            return Some((ticket, Step::Dismiss));
        }
        let registration = self.queues.waiter(ticket).registration;
        let is_alive = self.registrations.is_alive(registration, forwarded);
        let step = match name.supply(draft, after) {
            Supply::Reply => Step::Read(queue.asleep.len()),
            Supply::Elements(count) if count <= queue.offers.len() => return None,
            Supply::Elements(_) if is_alive && queue.offers.is_empty() => Step::Take,
            Supply::Elements(_) if is_alive => Step::Claim,
            Supply::Elements(_) if self.registrations.is_unresponsive(registration) => Step::Dismiss,
            Supply::Elements(_) => Step::Offer,
        };
        Some((ticket, step))
    }

    fn take(&mut self, draft: &mut Draft<'_>, ticket: u64, fits: impl Fn(&Draft<'_>) -> bool) {
        let waiter = self.queues.waiter(ticket);
        let reply = attempt(draft, waiter.call.database, &waiter.call.words);
        // A command that was stopped may seem to have found nothing.
        let Some(reply) = reply.or(draft.stopped().map(|_| Reply::Null)) else {
            assert!(waiter.state.offer().is_some(), "ticket {ticket} finds nothing in a key with elements");
            draft.undo();
            return self.queues.set_state(ticket, State::Asleep);
        };
        self.log_reply(draft, waiter.registration, ticket, &reply);
        if draft.stopped().is_some() || !fits(draft) {
            // Its own request gets the error, or has keys evicted.
            draft.undo();
            draft.restart_meter();
            return self.dismiss(draft, ticket);
        }
        self.registrations.note_news(waiter.registration, draft.claim_revision(), ticket);
        self.remove_waiter(ticket);
    }

    fn read(&mut self, draft: &mut Draft<'_>, ticket: u64, readers: usize) {
        let call = &self.queues.waiter(ticket).call;
        let reply = attempt(draft, call.database, &call.words);
        assert_eq!(draft.changes().keys.len(), 0, "ticket {ticket} has changed keys");
        let limit = (FAN_OUT_BYTES / readers).min(draft.bounds().effect_bytes / 2);
        let stop = draft.take_stop();
        match reply {
            Some(reply) if stop.is_none() && reply.bytes() <= limit => {
                self.notify(draft, ticket, encode_reply(&reply));
                self.remove_waiter(ticket);
            }
            _ => self.dismiss(draft, ticket),
        }
    }

    fn dismiss(&mut self, draft: &mut Draft<'_>, ticket: u64) {
        tracing::debug!("a blocked client has to register again");
        self.notify(draft, ticket, Bytes::new());
        self.remove_waiter(ticket);
    }

    fn remove_waiter(&mut self, ticket: u64) {
        let removed = self.queues.remove(ticket);
        assert!(removed.is_some(), "request {ticket} is answered, and does not wait");
    }

    /// Logs a reply that has taken nothing. An empty one has the node ask again.
    fn notify(&mut self, draft: &mut Draft<'_>, ticket: u64, reply: Bytes) {
        draft.annotate(&Effect::Served { ticket, reply });
        self.registrations.note_news(self.queues.waiter(ticket).registration, draft.claim_revision(), ticket);
    }
}
