//! Defragmentation beside writes and pins, and the other ways in which memory goes back.

use std::collections::BTreeMap;

use fiber_runtime::sim::SplitMix64;
use raft_core::replica::{FrozenState, StateMachine};

use super::Driver;
use super::programs::START;
use crate::keyspace::Defragmentation;

/// A write to one of a few keys of any type and form.
fn any_write(random: &mut SplitMix64) -> String {
    let key = random.below(3);
    let field = random.below(400);
    let text = "x".repeat([20, 60, 1500][key as usize]);
    match random.below(13) {
        0 => format!("SET string{field} {text} EX {}", 1 + field),
        1 => format!("DEL string{field}"),
        2 | 3 => format!("HSET hash{key} {field} {text}"),
        4 => format!("HPEXPIRE hash{key} {} FIELDS 1 {field}", 1 + field),
        5 => format!("RPUSH list{key} {text} {field}"),
        6 => format!("LPOP list{key}"),
        7 => format!("ZADD zset{key} {field} {field}{text}"),
        8 => format!("SADD set{key} {field}{text}"),
        9 => format!("XADD stream{key} * event {text}"),
        10 => format!("RPUSH numbers {field} {key}"),
        11 => format!("SADD numbers{key} {}", random.next() >> 1),
        _ => format!("SETRANGE long {} {text}", field * 300),
    }
}

/// Returns the length of each block by its address.
fn blocks(driver: &Driver) -> BTreeMap<usize, usize> {
    let mut blocks = BTreeMap::new();
    Defragmentation::default().step(&driver.machine.store().view(), usize::MAX, &mut |address, length| {
        blocks.extend((length < u32::MAX as usize).then_some((address, length)));
        false
    });
    blocks
}

#[test]
fn moved_blocks_change_no_state_and_no_snapshot() {
    kv_values::tunable::use_small_limits();
    let mut random = SplitMix64::new(1);
    let mut moved = Driver::new();
    let mut model = Driver::new();
    let view = moved.machine.store().view();
    let mut pass = Defragmentation::default();
    let mut frozen = None;
    let mut hits = 0;
    for step in 0..2000 {
        let line = any_write(&mut random);
        moved.effects(START + step, &line);
        model.effects(START + step, &line);
        pass.step(&view, 1 << random.below(15), &mut |_, _| random.below(2) == 0);
        if pass.is_done() {
            hits += std::mem::take(&mut pass).moves.hits;
        }
        if step % 200 == 0 {
            frozen = Some((moved.machine.frozen(), model.snapshot()));
        } else if step % 200 == 100 {
            let (frozen, expected) = frozen.take().unwrap();
            let mut file = Vec::new();
            frozen.write(&mut file).unwrap();
            assert!(file == expected, "the snapshots differ at step {step}");
        }
    }
    assert!(hits > 2000, "{hits}");
    assert!(moved.snapshot() == model.snapshot());
    let [own, expected] = [&moved, &model].map(|it| it.machine.summary().databases[0].record_bytes);
    assert_eq!(own, expected);
}

#[test]
fn a_pass_in_short_steps_reaches_nearly_all_counted_memory() {
    let mut random = SplitMix64::new(2);
    let mut driver = Driver::new();
    (0..2000).for_each(|_| drop(driver.effects(START, &any_write(&mut random))));
    let view = driver.machine.store().view();
    let mut left = blocks(&driver);
    let bytes = left.values().sum::<usize>() as u64;
    assert!(bytes > view.memory_bytes() * 8 / 10, "{bytes} of {}", view.memory_bytes());
    let mut pass = Defragmentation::default();
    while !pass.is_done() {
        let before = pass.moves.bytes;
        pass.step(&view, 4096, &mut |address, _| left.remove(&address).is_some());
        assert!(pass.moves.bytes - before < 20_000, "a step has moved {} bytes", pass.moves.bytes - before);
    }
    // A branch above a moved leaf is copied without a question.
    assert!(pass.moves.bytes > bytes * 9 / 10, "{} of {bytes}", pass.moves.bytes);
    assert_eq!(pass.moves.key_hits + pass.moves.key_misses, view.summary().keys);
}

fn set_all(driver: &mut Driver, value: &str) {
    for part in 0..20 {
        let pairs: String = (0..200).map(|key| format!(" {part}:{key} {}", value.repeat(600))).collect();
        driver.effects(START, &format!("MSET{pairs}"));
    }
}

#[test]
fn what_a_long_pin_has_kept_is_freed_without_further_entries() {
    let mut driver = Driver::new();
    set_all(&mut driver, "a");
    assert_eq!(driver.machine.upkeep(), None);
    let pin = driver.machine.store().view().pin_long();
    set_all(&mut driver, "b");
    let kept = driver.machine.replaced_bytes();
    assert!(driver.machine.upkeep().is_some() && driver.machine.replaced_bytes() >= kept);
    drop(pin);
    assert!((0..10).any(|_| driver.machine.upkeep().is_none()));
    assert!(driver.machine.replaced_bytes() < kept / 3, "{} of {kept}", driver.machine.replaced_bytes());
}

#[test]
fn a_snapshot_keeps_nothing_of_a_database_that_it_has_written() {
    /// Replaces all keys of database 0 when it gets the value of database 1.
    struct Sink<'a>(&'a mut Driver, Option<u64>);
    impl std::io::Write for Sink<'_> {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            if bytes.ends_with(b"marker") {
                set_all(self.0, "b");
                self.1 = Some(self.0.machine.replaced_bytes());
            }
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut driver = Driver::new();
    set_all(&mut driver, "a");
    driver.effects(START, "SET last marker");
    driver.effects(START, "MOVE last 1");
    let frozen = Box::new(driver.machine.frozen());
    let mut sink = Sink(&mut driver, None);
    frozen.write_to(&mut sink).unwrap();
    assert!(sink.1.unwrap() < 200_000, "{:?}", sink.1);
}
