//! A watch of the Rust client reports each value of a counter once and in order, or ends with an
//! error. The counter is a number, or the length of a string that pipelines patch in place.

use std::ops::ControlFlow;

use fiber_runtime::sync::Spin;
use kv_client::{Watch, WatchError};
use kv_protocol::command::{Change, Event};

use super::PUSH_TIME;
use super::session::{Outcome, Session};
use crate::draw::{below, one_in, pause, pick};
use crate::run::{Run, TAGS};
use crate::simulate::concurrently;
use crate::trace;

pub(super) fn run(run: &Run) {
    let key = format!("{}watched", pick(&TAGS));
    let command = if one_in(2) { format!("INCR {key}") } else { format!("APPEND {key} x") };
    let acknowledged = Spin::new(0);
    concurrently(2, |client| {
        let mut session = Session::new(run);
        while run.is_on() {
            if client == 0 {
                watch(run, &key, &acknowledged);
            } else if let Some(Outcome::Done(value)) = session.pipeline(&vec![&*command; 1 + below(4)]).pop()
            {
                acknowledged.lock(|highest| *highest = value.number());
            }
            pause(1..400);
        }
    });
}

fn watch(run: &Run, key: &str, acknowledged: &Spin<usize>) {
    let mut last = None;
    let mut deadline = None;
    let see = |changes: &[Change], _| {
        for change in changes {
            let Event::Set { value, .. } = &change.event else { panic!("a watch reports {change:?}") };
            let text = std::str::from_utf8(value).unwrap();
            let value =
                if text.bytes().all(|byte| byte == b'x') { text.len() } else { text.parse().unwrap() };
            assert!(last.is_none_or(|last| value == last + 1), "a watch reports {value} after {last:?}");
            last = Some(value);
        }
        if run.is_on() {
            return ControlFlow::Continue(());
        }
        if last.is_none_or(|last| last >= acknowledged.lock(|highest| *highest)) {
            return ControlFlow::Break(());
        }
        let deadline = *deadline.get_or_insert(trace::now() + PUSH_TIME);
        assert!(trace::now() < deadline, "a watch of {key} reports nothing after {last:?}");
        ControlFlow::Continue(())
    };
    let clerk = run.cluster.clerk(below(run.cluster.layout.shards));
    match clerk.watch(Watch::key(key.to_owned()), see) {
        Ok(()) | Err(WatchError::Lost { .. }) => {}
        Err(WatchError::Compacted { .. }) => tracing::debug!("a watch falls behind"),
        Err(error) => panic!("a watch ends: {error}"),
    }
}
