//! Readers that follow a stream with `XREAD BLOCK` get each entry once, in order.

use fiber_runtime::sync::Spin;

use super::session::{Outcome, Session, ask_healthy, connect};
use super::{POLL, PUSH_TIME};
use crate::client::{Silence, Value};
use crate::draw::{pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;
use crate::trace;

pub(super) fn run(run: &Run) {
    let key = format!("{}events", pick(&TAGS));
    // The final entries, and when the last reader must have them.
    let end = Spin::new(None);
    concurrently(3, |client| {
        if client == 0 {
            let mut session = Session::new(run);
            while run.is_on() {
                session.ask(&format!("XADD {key} * at {:?}", trace::now()));
                pause(1..600);
            }
            let entries = ask_healthy(run, &format!("XRANGE {key} - +")).items().to_vec();
            return end.lock(|end| *end = Some((entries, trace::now() + PUSH_TIME)));
        }
        follow(run, &key, |seen| {
            let Some((entries, deadline)) = end.lock(|end| end.clone()) else { return false };
            let is_complete = seen.starts_with(&entries);
            assert!(is_complete || entries.starts_with(seen), "a reader got {seen:?} of {entries:?}");
            assert!(
                is_complete || trace::now() < deadline,
                "a reader of {key} waits after {:?}",
                seen.last()
            );
            is_complete
        });
    });
}

fn follow(run: &Run, key: &str, is_complete: impl Fn(&[Value]) -> bool) {
    let timeout_ms = pick(&[0, 1000]);
    let mut seen: Vec<Value> = Vec::new();
    let mut client = connect(run);
    while !is_complete(&seen) {
        let last = seen.last().map_or("0", |entry| entry.items()[0].text());
        client.send(&format!("XREAD BLOCK {timeout_ms} STREAMS {key} {last}"));
        let mut reply = client.receive(POLL);
        while reply == Err(Silence::TimedOut) && !is_complete(&seen) {
            reply = client.receive(POLL);
        }
        // After a move or a snapshot, a leader cannot know whether the stream was replaced.
        if reply.as_ref().is_ok_and(|it| it.error_code() == Some("UNBLOCKED")) {
            continue;
        }
        if let Ok(Outcome::Done(streams)) = reply.map(Outcome::of) {
            seen.extend(streams.items().iter().flat_map(|stream| stream.items()[1].items()).cloned());
        } else {
            pause(10..200);
            client = connect(run);
        }
    }
}
