//! Long work with patterns lets the other fibers of its worker go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fiber_runtime::Runtime;
use kv_protocol::command::Reply;

use super::Driver;
use super::effects::read;
use super::programs::{START, single};
use super::work::{commit, each};
use crate::redis::{Run, Words, find};

/// Returns how often another fiber of the worker runs during `work`.
pub(crate) fn turns_during(work: impl FnOnce() + Send + 'static) -> usize {
    // SAFETY: no fiber waits while it uses a thread-local.
    let runtime = unsafe { Runtime::builder().workers(1).start() }.unwrap();
    let turns = runtime.block_on(|| {
        let is_done = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&is_done);
        let other = fiber_runtime::spawn(move || {
            let mut turns = 0;
            while !seen.load(Ordering::Relaxed) {
                turns += 1;
                fiber_runtime::yield_now();
            }
            turns
        });
        work();
        is_done.store(true, Ordering::Relaxed);
        other.join().unwrap()
    });
    runtime.stop(Duration::from_secs(5));
    turns
}

#[test]
fn commands_yield_while_they_match() {
    let mut driver = Driver::new();
    let long = "a".repeat(30_000);
    commit(&mut driver, &format!("MSET {}", each(100, &format!("{long}# v"))));
    commit(&mut driver, &format!("SADD set {}", each(100, &format!("{long}#"))));
    // Each takes three million steps or more, and no single match takes those of a turn.
    for line in ["KEYS *b", "SCAN 0 MATCH *b COUNT 200", "SSCAN set 0 MATCH *b COUNT 200"] {
        let view = driver.machine.store().view();
        let turns = turns_during(move || assert!(read(&view, &single(line), START).is_some()));
        assert!(turns >= 4, "{line}: {turns} turns");
    }
}

#[test]
fn the_list_of_commands_yields_while_it_matches() {
    let turns = turns_during(|| {
        let pattern = format!("*[{}]", "0".repeat(2000));
        let words = ["COMMAND", "LIST", "FILTERBY", "PATTERN", &pattern].map(str::as_bytes);
        let Some(Run::Plain(list)) = find(&&words[..]).map(|row| &row.run) else { panic!("no plain row") };
        assert_eq!(list(Words(&words)).ok(), Some(Reply::Array(Vec::new())));
    });
    assert!(turns >= 4, "{turns} turns");
}
