//! What entries allocate, and what they leave in memory.

use kv_protocol::command::Program;
use raft_core::core::EntryId;
use raft_core::replica::StateMachine;

use super::programs::{START, call};
use super::{Driver, bytes};
use crate::keyspace::Pending;
use crate::machine::KvMachine;

const MB: u64 = 1_000_000;

#[test]
fn the_executor_and_apply_count_what_each_short_effect_allocates() {
    let mut leader = Driver::new();
    let element = "x".repeat(1000);
    leader.effects(START, &format!("RPUSH list{}", format!(" {element}").repeat(1100)));
    let pairs: String = (0..1100).map(|key| key.to_string() + " " + &element + " ").collect();
    leader.effects(START, format!("MSET {pairs}").trim_end());
    leader.effects(START, &format!("SET long {}", element.repeat(1100)));
    let snapshot = leader.snapshot();
    let counted = |lines: &str| {
        let programs: Vec<_> = lines.split("; ").map(|line| Program::Single(call(0, line))).collect();
        let mut pending = Pending::default();
        let (entry, _) = leader.entry_after(&mut pending, 4, START, &programs);
        let mut follower = Driver::restored(&snapshot).machine;
        follower.try_apply(EntryId { term: 1, index: 4 }, entry).unwrap();
        (pending.allocated_bytes() as u64, follower.replay_bytes())
    };
    for lines in
        ["SETRANGE new 1100000 x; DEL new", "COPY long new", "SWAPDB 0 1", "COPY list new; LTRIM new 0 0"]
    {
        let (executed, applied) = counted(lines);
        assert!(executed > MB && applied > MB, "{lines}: {executed}, {applied}");
    }
    let (executed, applied) = counted("LPUSH list x; RENAME list new");
    assert!(executed < MB / 50 && applied == 0, "{executed}, {applied}");
}

#[test]
fn one_batch_keeps_few_of_the_values_that_it_removes() {
    // A publication is due after 280 values. `DEL` also leaves a tombstone for each.
    for (removal, most) in [("DEL key#", 600), ("FLUSHDB", 300)] {
        let mut leader = Driver::new();
        let mut follower = KvMachine::new();
        for number in 0..320 {
            for line in ["SETRANGE key# 60000 x", removal] {
                let entry = leader.effects(START, &line.replace('#', &number.to_string()));
                follower.try_apply(EntryId { term: 1, index: leader.index }, entry).unwrap();
            }
            assert!(follower.summary().versions < most, "{removal}: {number}");
        }
    }
}

#[test]
fn a_long_pin_keeps_no_value_that_was_written_after_it() {
    for removal in ["DEL key#", "FLUSHDB"] {
        let mut driver = Driver::new();
        driver.effects(START, "SET key0 old");
        let view = driver.machine.store().view();
        let snapshot = view.pin_long();
        for number in 0..50 {
            driver.effects(START, &format!("SETRANGE key{number} 60000 x"));
            let reader = view.pin_one();
            driver.effects(START, &removal.replace('#', &number.to_string()));
            driver.effects(START, "SETRANGE other 60000 x");
            assert_eq!(reader.get(&bytes(&format!("key{number}"))).unwrap().len(), 60_001);
            driver.effects(START, "DEL other");
        }
        assert!(driver.machine.replaced_bytes() < MB / 4, "{removal}: {}", driver.machine.replaced_bytes());
        assert_eq!(snapshot.get(&bytes("key0")), Some(bytes("old")));
        drop(snapshot);
        driver.effects(START, "PING");
        assert_eq!((driver.machine.replaced_bytes(), view.memory_bytes()), (0, 0), "{removal}");
    }
}

#[test]
fn a_packed_hash_with_an_index_is_discounted_as_it_was_counted() {
    let mut leader = Driver::new();
    let pairs: String = (0..300).map(|field| format!(" name{field} 1")).collect();
    leader.effects(START, &format!("HSET hash{pairs}"));
    for mut driver in [Driver::restored(&leader.snapshot()), leader] {
        driver.effects(START, "HSET hash other 1");
        driver.effects(START, "DEL hash");
        assert_eq!(driver.machine.store().view().memory_bytes(), 0);
    }
}

#[test]
fn flushed_keys_leave_memory_as_fast_as_short_keys_arrive() {
    const KEYS: u64 = 6000;
    let mut leader = Driver::new();
    let mut follower = KvMachine::new();
    for generation in 0..4 {
        let pairs = |part| String::from_iter((0..500).map(|key| format!(" {generation}{part:x}{key} 1")));
        let writes = (0..KEYS / 500).map(|part| format!("MSET{}", pairs(part)));
        for line in ["FLUSHDB".to_owned()].into_iter().chain(writes) {
            let data = leader.effects(START, &line);
            let id = EntryId { term: 1, index: leader.index };
            follower.try_apply(id, data).unwrap();
        }
        follower.publish(leader.index);
        let versions = follower.summary().versions;
        assert!(versions <= 2 * KEYS, "generation {generation}: {versions}");
    }
}
