//! Client-side caching: a stale value is invalidated, or the connection of its cache is closed.

use std::time::Duration;

use fiber_runtime::sync::Spin;

use super::session::{Outcome, Session, connect};
use super::{POLL, PUSH_TIME, REMOTE_PUSH_TIME};
use crate::client::{Client, Silence, Value};
use crate::draw::{below, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;
use crate::trace;

/// The acknowledged values of the counter of each tag, with their times.
type Writes = Spin<[Vec<(usize, Duration)>; TAGS.len()]>;

pub(super) fn run(run: &Run) {
    let writes = Writes::default();
    concurrently(3, |client| {
        let mut session = Session::new(run);
        while run.is_on() {
            if client == 0 {
                let key = below(TAGS.len());
                if let Outcome::Done(value) = session.ask(&format!("INCR {}", name(key))) {
                    writes.lock(|writes| writes[key].push((value.number(), trace::now())));
                }
            } else {
                let mut client = connect(run);
                let result = cache(run, &mut client, &writes);
                if result == Err(Silence::Closed) && client.life.is_alive() {
                    tracing::debug!(%client, "a cache is disconnected");
                }
            }
            pause(1..600);
        }
    });
}

fn name(key: usize) -> String {
    format!("cached{}", TAGS[key])
}

/// Keeps all counters in a cache, until the run has ended and none is stale.
fn cache(run: &Run, client: &mut Client, writes: &Writes) -> Result<(), Silence> {
    for command in ["HELLO 3", pick(&["CLIENT TRACKING ON", "CLIENT TRACKING ON BCAST PREFIX cached"])] {
        client.send(command);
        let Outcome::Done(_) = Outcome::of(client.receive(PUSH_TIME)?) else { return Ok(()) };
    }
    let bound = if run.cluster.layout.shards == 1 { PUSH_TIME } else { REMOTE_PUSH_TIME };
    let mut cached = [None; TAGS.len()];
    let mut in_flight: Option<usize> = None;
    loop {
        match client.receive(POLL) {
            Ok(Value::Push(push)) => {
                let is_named =
                    |key: &usize| push[1] == Value::Null || push[1].texts().contains(&&*name(*key));
                (0..TAGS.len()).filter(is_named).for_each(|key| cached[key] = None);
            }
            Ok(reply) => match (Outcome::of(reply), in_flight.take()) {
                (Outcome::Done(value), key) => {
                    cached[key.expect("a reply has a request")] = Some(value.number())
                }
                _ => pause(50..200),
            },
            Err(Silence::TimedOut) => {
                let stale = stalest(&cached, writes);
                let due = trace::now().saturating_sub(bound);
                match stale {
                    Some((since, key)) if since < due && client.life.has_run_since(due) => {
                        panic!("{client} caches {:?} of {}, stale since {since:?}", cached[key], name(key))
                    }
                    _ => {}
                }
            }
            Err(Silence::Closed) => return Err(Silence::Closed),
        }
        if !run.is_on() && stalest(&cached, writes).is_none() {
            return Ok(());
        }
        if run.is_on() && in_flight.is_none() {
            in_flight = cached.iter().position(Option::is_none);
            in_flight.into_iter().for_each(|key| client.send(&format!("GET {}", name(key))));
        }
    }
}

/// Since when a cached value is stale, and its key.
fn stalest(cached: &[Option<usize>], writes: &Writes) -> Option<(Duration, usize)> {
    let stale = |key: usize| {
        let value = cached[key]?;
        writes.lock(|writes| writes[key].iter().find(|(newer, _)| *newer > value).map(|(_, at)| (*at, key)))
    };
    (0..cached.len()).filter_map(stale).min()
}
