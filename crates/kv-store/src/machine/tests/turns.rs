//! Long work lets the other fibers of its worker go on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fiber_runtime::Runtime;
use kv_protocol::command::Reply;
use kv_protocol::command::program::{decode_replies, encode_answers, encode_replies};
use kv_protocol::command::reply::Types;

use super::Driver;
use super::effects::read;
use super::programs::{START, single};
use super::work::{commit, each};
use crate::keyspace::{Bounds, Pending, WriteBatch};
use crate::redis::blocking::awaited_keys;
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

#[test]
fn work_that_is_slower_than_it_is_counted_yields_by_the_clock() {
    let view = Driver::new().machine.store().view();
    let turns = turns_during(move || {
        let (pin, summary) = view.pin_with_summary();
        let batch = WriteBatch::for_reads(&pin, &summary, START, Bounds::WIDEST);
        for _ in 0..10 {
            // As the growth of a table, which counts as one step.
            let end = Instant::now() + Duration::from_millis(2);
            while Instant::now() < end {}
            (0..128).for_each(|_| batch.pass_key());
        }
        assert!(!batch.has_taken_turn());
    });
    assert!(turns >= 8, "{turns} turns");
}

#[test]
fn each_pass_over_a_long_reply_yields() {
    type Pass = Box<dyn FnOnce(&mut Reply) + Send>;
    let long = || Reply::Array(vec![Reply::Pairs(vec![(Reply::text("a"), Reply::Null); 500_000])]);
    let encoded = encode_replies(&[long()]);
    let passes: [(&str, Pass); 5] = [
        ("bytes", Box::new(|reply| assert!(reply.bytes() > 500_000))),
        ("memory", Box::new(|reply| assert!(reply.memory_bytes() > 500_000))),
        (
            "encode",
            Box::new(|reply| {
                assert!(
                    encode_answers(&[Ok(std::mem::replace(reply, Reply::Null))], Types::All).len() > 500_000
                )
            }),
        ),
        ("decode", Box::new(|_| assert!(decode_replies(encoded).is_ok()))),
        ("release", Box::new(Reply::release)),
    ];
    for (name, pass) in passes {
        let mut reply = long();
        assert!(turns_during(move || pass(&mut reply)) > 0, "{name}");
    }
}

#[test]
fn a_follower_yields_between_the_effects_of_one_entry() {
    let mut driver = Driver::new();
    let line = format!("MSET {}", each(20_000, "key #"));
    let (entry, _) = driver.entry_after(&mut Pending::default(), driver.index + 1, START, &[single(&line)]);
    let turns = turns_during(move || drop(driver.apply(entry)));
    assert!(turns >= 4, "{turns} turns");
}

#[test]
fn commands_yield_between_their_keys() {
    let keys = each(20_000, "key#");
    for line in [format!("WATCH {keys}"), format!("LMPOP 20000 {keys} LEFT")] {
        let turns = turns_during(move || drop(commit(&mut Driver::new(), &line)));
        assert!(turns >= 4, "{turns} turns");
    }
}

#[test]
fn the_keys_of_a_blocking_command_are_sorted_in_turns() {
    let line = format!("BLPOP {} 0", each(100_000, "key#"));
    let words = Vec::from_iter(line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())));
    assert!(turns_during(move || assert_eq!(awaited_keys(&words).count(), 100_000)) > 0);
}

#[test]
fn a_reply_with_few_long_values_is_encoded_in_turns() {
    let reply = Reply::Array(vec![Reply::Bulk(vec![7; 8 << 20].into()); 5]);
    assert!(turns_during(move || assert!(encode_answers(&[Ok(reply)], Types::All).len() > 40 << 20)) > 0);
}
