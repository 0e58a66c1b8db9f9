//! Pub/sub: the messages of a shard have one order. A subscriber gets none twice, and misses none
//! as long as it stays connected.

use std::collections::BTreeSet;
use std::time::Duration;

use fiber_runtime::sync::Spin;

use super::session::{Outcome, Session, connect};
use super::{POLL, PUSH_TIME};
use crate::client::{Client, Silence};
use crate::draw::{pause, pick};
use crate::run::Run;
use crate::simulate::concurrently;
use crate::trace;

const PUBLISHERS: usize = 2;

/// Its text is its index.
#[derive(Debug)]
struct Message {
    shard: usize,
    began: Duration,
    ended: Duration,
    outcome: Outcome,
}

/// What one connection has received.
struct Subscription {
    client: String,
    confirmed: Duration,
    received: Vec<usize>,
}

pub(super) fn run(run: &Run) {
    let messages = Spin::<Vec<Message>>::default();
    let subscriptions = Spin::<Vec<Subscription>>::default();
    concurrently(PUBLISHERS + 3, |client| {
        let mut session = Session::new(run);
        while run.is_on() {
            if client < PUBLISHERS {
                publish(&mut session, &messages);
            } else if let Some(subscription) = subscribe(run, connect(run), &messages) {
                subscriptions.lock(|all| all.push(subscription));
            }
            pause(1..500);
        }
    });
    check(&messages.lock(std::mem::take), &subscriptions.lock(std::mem::take));
}

fn publish(session: &mut Session<'_>, messages: &Spin<Vec<Message>>) {
    let shard = session.client().machine.shard;
    let number = messages.lock(|all| all.len());
    let began = trace::now();
    messages.lock(|all| all.push(Message { shard, began, ended: Duration::MAX, outcome: Outcome::Unknown }));
    let outcome = session.ask(&format!("PUBLISH news {number}"));
    messages.lock(|all| all[number] = Message { shard, began, ended: trace::now(), outcome });
}

/// Listens until the connection closes, or the run has ended and no message is missing.
fn subscribe(run: &Run, mut client: Client, messages: &Spin<Vec<Message>>) -> Option<Subscription> {
    client.send(pick(&["SUBSCRIBE news", "PSUBSCRIBE new?"]));
    let Outcome::Done(_) = Outcome::of(client.receive(PUSH_TIME).ok()?) else { return None };
    let mut subscription =
        Subscription { client: client.to_string(), confirmed: trace::now(), received: Vec::new() };
    loop {
        match client.receive(POLL).map(Outcome::of) {
            Ok(Outcome::Done(message)) => {
                subscription.received.push(message.items().last().unwrap().number())
            }
            Err(Silence::TimedOut) => {
                let missing = messages.lock(|all| subscription.missing(all));
                if missing.is_empty() && !run.is_on() {
                    return Some(subscription);
                }
                let due = trace::now().saturating_sub(PUSH_TIME);
                for number in missing {
                    let (shard, ended) = messages.lock(|all| (all[number].shard, all[number].ended));
                    // The messages of a shard that is not reached come when it is back.
                    let is_reached =
                        shard == client.machine.shard || run.ended().is_some_and(|end| end < due);
                    let is_late = is_reached && ended < due && client.life.has_run_since(due);
                    assert!(!is_late, "{client} is connected, and lacks message {number} of {ended:?}");
                }
            }
            _ => {
                if client.life.is_alive() {
                    tracing::debug!(%client, "a subscriber is disconnected");
                }
                return Some(subscription);
            }
        }
    }
}

impl Subscription {
    /// The acknowledged messages since its confirmation that it has not received.
    fn missing(&self, messages: &[Message]) -> Vec<usize> {
        let mut is_missing: Vec<bool> = messages
            .iter()
            .map(|it| it.began > self.confirmed && matches!(it.outcome, Outcome::Done(_)))
            .collect();
        self.received.iter().for_each(|number| is_missing[*number] = false);
        (0..messages.len()).filter(|number| is_missing[*number]).collect()
    }
}

fn check(messages: &[Message], subscriptions: &[Subscription]) {
    // For each message, the next one of its shard.
    let mut successors = vec![None; messages.len()];
    for subscription @ Subscription { client, received, .. } in subscriptions {
        assert_eq!(
            BTreeSet::from_iter(received).len(),
            received.len(),
            "{client} got a duplicate: {received:?}"
        );
        let missing = subscription.missing(messages);
        for (index, &number) in received.iter().enumerate() {
            let message = &messages[number];
            assert!(!message.outcome.is_not_executed(), "{client} got the refused message {number}");
            let is_earlier = |other: &&usize| {
                let Message { shard, ended, outcome, .. } = &messages[**other];
                *shard == message.shard && *ended < message.began && matches!(outcome, Outcome::Done(_))
            };
            let skipped = missing.iter().chain(&received[index..]).find(is_earlier);
            assert_eq!(skipped, None, "{client} got message {number} without an earlier one: {message:?}");
            if let Some(next) =
                received[index + 1..].iter().find(|next| messages[**next].shard == message.shard)
            {
                let first = *successors[number].get_or_insert(next);
                assert_eq!(
                    next, first,
                    "after message {number}, {client} got another one than other subscribers"
                );
            }
        }
    }
}
