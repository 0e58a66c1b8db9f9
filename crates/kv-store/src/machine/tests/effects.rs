//! Commands as the executor runs them, over entries that are not applied yet, and their effects.

use std::collections::VecDeque;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::{Program, Reply};
use moon_testkit::effort::few_or_all;

use super::Driver;
use super::programs::{START, random_call, single};
use crate::keyspace::{Bounds, Pending, View, WriteBatch};
use crate::redis;

/// Answers a read. `None` if the log must have the time first.
pub(super) fn read(view: &View, program: &Program, now: u64) -> Option<Reply> {
    let (pin, summary) = view.clone().pin_with_summary();
    let mut write_batch = WriteBatch::for_reads(&pin, &summary, now, Bounds::WIDEST);
    let reply = redis::run(&mut write_batch, program);
    (!write_batch.needs_time()).then_some(reply)
}

impl Driver {
    /// Makes the next entry, with the effects of all `programs`.
    pub(super) fn entry(&self, time: u64, programs: &[Program]) -> Bytes {
        self.entry_after(&mut Pending::default(), self.index + 1, time, programs).0
    }

    pub(super) fn entry_after(
        &self,
        pending: &mut Pending,
        index: u64,
        time: u64,
        programs: &[Program],
    ) -> (Bytes, Vec<Reply>) {
        let (pin, summary) = self.machine.store().view().pin_with_summary();
        let mut entry = Vec::new();
        let mut write_batch = WriteBatch::for_reads(&pin, &summary, time, Bounds::WIDEST).for_writes(
            pending,
            &mut entry,
            summary.time,
        );
        write_batch.begin(index);
        write_batch.log_time();
        let replies = programs.iter().map(|program| redis::run(&mut write_batch, program)).collect();
        write_batch.seal();
        (entry.into(), replies)
    }
}

/// The keys with their revisions, values and deadlines.
fn keys(driver: &Driver) -> Vec<(u8, Bytes, Reply)> {
    let view = driver.machine.store().view();
    let ask = |database, line: &str| {
        read(&view, &Program::Single(super::programs::call(database, line)), 0).unwrap()
    };
    let mut all = Vec::new();
    for database in 0..4 {
        let Reply::Array(keys) = ask(database, "KEYS *") else { panic!("no keys") };
        for key in keys {
            let Reply::Bulk(key) = key else { panic!("{key:?}") };
            let facts = ["REVISION", "GET", "PEXPIRETIME"]
                .map(|name| ask(database, &format!("{name} {}", key.escape_ascii())));
            all.push((database, key, Reply::Array(facts.into())));
        }
    }
    all
}

/// The reference executes each command as an entry of 0.2.0 does.
#[test]
fn replies_and_effects_are_those_of_the_commands_however_many_entries_are_pending() {
    for seed in 1..=few_or_all(1, 4) {
        let mut random = SplitMix64::new(seed);
        let mut reference = Driver::new();
        let mut leader = Driver::new();
        let mut pending = Pending::default();
        let mut log = VecDeque::new();
        for step in 0..600 {
            let time = START + step * 20;
            let mut calls: Vec<_> = (0..1 + random.below(3)).map(|_| random_call(&mut random)).collect();
            // Their replies depend on which removed keys are still in memory, or on chance.
            calls.retain(|call| {
                !["SCAN", "RANDOMKEY", "WATCH", "DBSIZE"].iter().any(|name| call.words[0] == name.as_bytes())
            });
            let program = [Program::Transaction { watched: Vec::new(), calls }];
            let expected = reference.old_run(time, &program);
            let (entry, replies) = leader.entry_after(&mut pending, step + 1, time, &program);
            assert_eq!(replies, expected, "seed {seed}, step {step}: {program:?}");
            log.push_back(entry);
            if random.below(8) == 0 {
                let count = random.below(log.len() as u64 + 1) as usize;
                log.drain(..count).for_each(|entry| drop(leader.apply(entry)));
            }
            if step % 50 == 49 {
                log.drain(..).for_each(|entry| drop(leader.apply(entry)));
                assert_eq!(keys(&leader), keys(&reference), "seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn questions_about_all_keys_see_the_pending_entries() {
    let mut driver = Driver::new();
    let mut pending = Pending::default();
    driver.call(START, "MSET a 1 b 1 c 1");
    let mut index = driver.index;
    let mut run = |line: &str| {
        index += 1;
        driver.entry_after(&mut pending, index, START, &[single(line)]).1.remove(0)
    };
    for (change, expected) in
        [("DEL a", "bc"), ("MSET b 2 d 2", "bcd"), ("FLUSHDB", ""), ("MSET c 3 e 3", "ce")]
    {
        run(change);
        let expected: Vec<Reply> = expected.bytes().map(|key| Reply::Bulk(vec![key].into())).collect();
        assert_eq!(run("DBSIZE"), Reply::Integer(expected.len() as i64), "{change}");
        assert_eq!(run("KEYS *"), Reply::Array(expected.clone()), "{change}");
        let Reply::Array(page) = run("SCAN 0") else { panic!("no page") };
        assert!(
            matches!(&page[1], Reply::Array(keys) if keys.len() == expected.len() && expected.iter().all(|key| keys.contains(key))),
            "{change}: {page:?}"
        );
        let drawn: Vec<Reply> = (0..60).map(|_| run("RANDOMKEY")).collect();
        assert!(expected.iter().all(|key| drawn.contains(key)), "{change}: {drawn:?}");
    }
}

#[test]
fn an_entry_does_not_grow_far_beyond_the_limit_on_effects() {
    let (pin, summary) = Driver::new().machine.store().view().pin_with_summary();
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let bounds = Bounds { effect_bytes: 10_000, ..Bounds::WIDEST };
    let mut write_batch =
        WriteBatch::for_reads(&pin, &summary, START, bounds).for_writes(&mut pending, &mut entry, 0);
    write_batch.begin(1);
    redis::run(
        &mut write_batch,
        &single(&format!("BITFIELD {}{}", "k".repeat(1000), " SET u8 0 1".repeat(100))),
    );
    assert_eq!(write_batch.stopped(), Some(kv_protocol::command::stop::Stop::Effects));
    assert!(write_batch.effect_bytes() < 12_000, "{} bytes", write_batch.effect_bytes());
}

#[test]
fn a_packed_hash_whose_field_expires_beside_a_large_edit_can_be_emptied_in_the_same_batch() {
    let mut leader = Driver::new();
    let entries = [
        (START, "HSET hash a 1 b 2"),
        (START, "HPEXPIRE hash 5 FIELDS 1 a"),
        (START, "XADD stream * f v"),
        (START, "XADD stream * f v"),
        (START + 10, "XADD stream * f v"),
        (START + 10, "HDEL hash b"),
    ]
    .map(|(time, line)| leader.effects(time, line));
    let mut follower = Driver::new().machine;
    for (index, entry) in (1..).zip(entries) {
        follower.apply_command(index, entry);
    }
    follower.publish(leader.index);
    assert_eq!(follower.summary().state_hash, leader.machine.summary().state_hash);
    assert_eq!(follower.summary().revision, leader.index);
}

#[test]
fn a_counter_keeps_its_deadline_and_begins_anew_when_that_is_reached() {
    let mut driver = Driver::new();
    let mut run = |time, lines: &[&str]| {
        let programs = Vec::from_iter(lines.iter().map(|line| single(line)));
        let (entry, replies) = driver.entry_after(&mut Pending::default(), driver.index + 1, time, &programs);
        driver.apply(entry);
        replies
    };
    run(START, &["SET n -3 PX 100", "SET padded 01", "SADD set 1"]);
    // The first `INCR` reads the store, and the second one a pending change.
    let counts = ["INCR n", "INCR n", "PTTL n"];
    assert_eq!(run(START + 99, &counts), [-2, -1, 1].map(Reply::Integer));
    assert_eq!(run(START + 100, &counts), [1, 2, -1].map(Reply::Integer));
    let replies = run(START + 100, &["INCR padded", "INCR set"]);
    assert!(replies.iter().all(|reply| matches!(reply, Reply::Error(_))), "{replies:?}");
}
