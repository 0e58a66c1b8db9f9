//! A snapshot holds one moment, and a damaged one changes nothing.

use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::{Call, Program, Write};
use moon_testkit::effort::few_or_all;
use raft_core::replica::StateMachine;

use super::super::{KvMachine, SnapshotError};
use super::programs::{START, call};
use super::{Driver, bytes};
use crate::keyspace::Summary;
use crate::keyspace::reserved::{self, RESERVED_DATABASE};

fn filled() -> Driver {
    let mut driver = Driver::new();
    driver.once(9, 0, Write::OpenSession);
    driver.once(9, 1, Write::Append { key: bytes("log"), value: bytes("entry") });
    for number in 0..300 {
        driver.put(&format!("key{number:03}"), &"v".repeat(number));
    }
    driver
}

#[test]
fn a_frozen_state_does_not_see_later_writes() {
    let mut driver = filled();
    let frozen = driver.machine.frozen();
    let before = driver.machine.summary();
    for number in 0..300 {
        driver.put(&format!("key{number:03}"), "overwritten");
        driver.write(Write::Delete { keys: vec![bytes(&format!("key{:03}", 299 - number))] });
    }
    driver.once(9, 2, Write::Append { key: bytes("log"), value: bytes("!") });
    let mut file = Vec::new();
    frozen.write(&mut file).unwrap();
    drop(frozen);
    let restored = Driver::restored(&file);
    assert_eq!(restored.machine.summary().state_hash, before.state_hash);
    assert_eq!(restored.index, before.applied_index);
    assert_eq!(restored.get("key299"), Some(bytes(&"v".repeat(299))));
}

#[test]
fn every_truncation_is_refused_and_changes_nothing() {
    let file = filled().snapshot();
    let mut driver = Driver::new();
    driver.put("mine", "1");
    let before = driver.machine.summary();
    for length in (0..file.len()).step_by(97).chain(file.len() - 12..file.len()) {
        assert!(driver.machine.restore_from(&mut &file[..length]).is_err(), "cut to {length} bytes");
    }
    assert_eq!(driver.machine.summary(), before);
    assert_eq!(driver.get("mine"), Some(bytes("1")));
}

#[test]
fn every_flipped_bit_is_refused() {
    let mut driver = Driver::new();
    driver.once(9, 0, Write::OpenSession);
    driver.put("a", "1");
    driver.put("b", "2");
    let file = driver.snapshot();
    for bit in (0..file.len() * 8).step_by(few_or_all(9, 1)) {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let mut machine = KvMachine::new();
        assert!(machine.restore_from(&mut &damaged[..]).is_err(), "bit {bit}");
        assert_eq!(machine.summary(), KvMachine::new().summary(), "bit {bit}");
    }
}

#[test]
fn a_missing_block_does_not_add_up() {
    let mut driver = Driver::new();
    driver.put("a", "1");
    let file = driver.snapshot();
    // The table of removals comes first.
    let start = first_keys(&file).end;
    let cut = [&file[..start], &file[block_end(&file, start)..]].concat();
    let error = KvMachine::new().restore_from(&mut &cut[..]).unwrap_err();
    assert!(matches!(error, SnapshotError::Mismatch { .. }), "{error}");
}

#[test]
fn a_huge_length_is_refused_before_memory_is_taken() {
    let mut file = Driver::new().snapshot();
    file[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    let error = KvMachine::new().restore_from(&mut &file[..]).unwrap_err();
    assert!(matches!(error, SnapshotError::Damaged { block: 0, .. }), "{error}");
}

#[test]
fn readers_see_the_old_state_or_the_new_one() {
    let file = filled().snapshot();
    let mut driver = Driver::new();
    driver.put("old", "1");
    let store = driver.machine.store();
    let old = store.view();
    let pin = old.pin();
    driver.machine.restore_from(&mut &file[..]).unwrap();
    assert_eq!(old.get(&bytes("old")), Some(bytes("1")), "a view taken before stays whole");
    assert_eq!(pin.get(&bytes("log")), None);
    assert_eq!(store.view().get(&bytes("old")), None);
    assert_eq!(store.view().get(&bytes("log")), Some(bytes("entry")));
    assert_eq!(store.summary().applied_index, 302);
}

/// Both take the same changes from then on.
#[test]
fn a_restored_state_goes_on_like_its_original() {
    kv_values::tunable::use_small_limits();
    let mut random = SplitMix64::new(7);
    let mut original = Driver::new();
    let mut change = |drivers: &mut [&mut Driver]| {
        let number = random.below(5000);
        let length = [3, 50, 1020, 3000][random.below(4) as usize];
        let words = match random.below(8) {
            0 => format!("DEL key{number}"),
            1 => format!("SET key{number} {} PX {}", "e".repeat(length), 1 + random.below(10_000_000)),
            2 => format!("APPEND key{number} more"),
            _ => format!("SET key{number} {}", "v".repeat(length)),
        };
        let programs = [Program::Single(call((number % 3) as u8, &words))];
        for driver in drivers {
            driver.run(START, &programs);
        }
    };
    let changes = few_or_all(2000, 20_000);
    (0..changes).for_each(|_| change(&mut [&mut original]));
    let mut restored = Driver::restored(&original.snapshot());
    let assert_equal = |original: &Driver, restored: &Driver| {
        // These count what a node has in memory and what it has done, not the state.
        let state = |driver: &Driver| Summary {
            versions: 0,
            ended_keys: 0,
            next_deadline: 0,
            ..driver.machine.summary()
        };
        assert_eq!(state(original), state(restored));
        assert_eq!(original.snapshot(), restored.snapshot());
        let [original, restored] = [original, restored].map(|driver| driver.machine.store().view());
        let mut next = Some(0);
        while let Some(position) = next {
            let page = restored.scan(position, 100);
            assert_eq!(page, original.scan(position, 100));
            next = page.next;
        }
    };
    assert_equal(&original, &restored);
    (0..changes).for_each(|_| change(&mut [&mut original, &mut restored]));
    assert_equal(&original, &restored);
}

/// Otherwise a slow snapshot of a busy store would fill the memory.
#[test]
fn a_snapshot_that_is_written_keeps_one_old_version_of_a_key() {
    let mut driver = Driver::new();
    driver.put("key", "old");
    let frozen = driver.machine.frozen();
    (0..100).for_each(|number| driver.put("key", &number.to_string()));
    // The newest one and the one in the snapshot.
    assert_eq!(driver.machine.summary().versions, 2);
    let mut file = Vec::new();
    frozen.write(&mut file).unwrap();
    let value = Driver::restored(&file).machine.store().view().get(&bytes("key"));
    assert_eq!(value, Some(bytes("old")));
}

/// Keys are read in groups, and a block may end inside a group, at its end, or with the last key.
#[test]
fn a_snapshot_has_every_key_once_wherever_its_blocks_end() {
    kv_values::tunable::use_small_limits();
    for length in [250, 500, 520, 4000, 17_000] {
        let mut driver = Driver::new();
        for keys in 1..=70 {
            driver.put(&format!("key{keys}"), &"v".repeat(length));
            let restored = Driver::restored(&driver.snapshot()).machine.summary();
            assert_eq!((restored.keys, restored.state_hash), (keys, driver.machine.summary().state_hash));
        }
    }
}

#[test]
fn a_repeated_block_of_an_old_snapshot_is_refused() {
    kv_values::tunable::use_small_limits();
    let mut driver = Driver::new();
    driver.old_put("a", "1");
    let file = driver.snapshot();
    let data = first_keys(&file);
    let twice = [&file[..data.end], &file[data.start..]].concat();
    let error = KvMachine::new().restore_from(&mut &twice[..]).unwrap_err();
    assert!(error.to_string().contains("keys are not in ascending order"), "{error}");
}

/// Keys of each type. With small limits, parcels end within the large collections.
fn of_all_types() -> Driver {
    let mut driver = Driver::new();
    for (number, length) in [3, 600, 3000].into_iter().enumerate() {
        let pairs = String::from_iter((0..length).map(|it| format!(" {} member{it}", it * 7919 % 5000)));
        for command in ["HSET", "SADD", "ZADD", "RPUSH"] {
            driver.effects(START, &format!("{command} {command}{number}{pairs}"));
        }
        driver.effects(START, &format!("HEXPIRE HSET{number} 100 FIELDS 1 0"));
        driver.effects(START, &format!("XADD stream 1-{length}{pairs}"));
        driver.effects(START, &format!("SETRANGE long{number} {} x", 100 * length));
        driver.effects(START, &format!("MSET{pairs}"));
        driver.effects(START, &format!("EXPIRE ZADD{number} 100"));
    }
    driver
}

#[test]
fn any_number_of_threads_restores_the_same_state() {
    kv_values::tunable::use_small_limits();
    let mut old = Driver::new();
    (0..300).for_each(|number| old.old_put(&format!("key{number:03}"), &"v".repeat(number)));
    for file in [old.snapshot(), filled().snapshot(), of_all_types().snapshot()] {
        for threads in [0, 1, 5] {
            let mut restored = Driver::new();
            restored.machine.restore_on(threads, &mut &file[..]).unwrap();
            assert!(restored.snapshot() == file, "{threads} threads");
            let summary = restored.machine.summary();
            assert_eq!(summary.versions, summary.keys + summary.sessions);
            let pin = restored.machine.store().view().pin();
            pin.visit_stored(0, false, |key, _, _| {
                assert!(pin.stored(0, key).is_some(), "{key:?} is not found");
                true
            });
        }
    }
}

#[test]
fn damage_that_another_thread_finds_changes_nothing() {
    kv_values::tunable::use_small_limits();
    let file = of_all_types().snapshot();
    for offset in (100..file.len()).step_by(file.len() / 7) {
        let mut damaged = file.clone();
        damaged[offset] ^= 1;
        let mut machine = KvMachine::new();
        assert!(machine.restore_on(3, &mut &damaged[..]).is_err(), "byte {offset}");
        assert_eq!(machine.summary().keys, 0);
    }
}

#[test]
fn a_key_that_comes_twice_in_the_order_of_hashes_is_refused() {
    let mut driver = Driver::new();
    driver.effects(START, "SET a 1");
    let file = driver.snapshot();
    // The table of removals comes first.
    let start = first_keys(&file).end;
    let twice = [&file[..block_end(&file, start)], &file[start..]].concat();
    let error = KvMachine::new().restore_from(&mut &twice[..]).unwrap_err();
    assert!(error.to_string().contains("a key comes twice"), "{error}");
}

#[test]
fn the_estimate_of_a_replay_counts_elements_and_ends_with_a_written_snapshot() {
    let mut driver = Driver::new();
    let view = driver.machine.store().view();
    driver.effects(START, &format!("SET string {}", "x".repeat(20_000)));
    let of_string = view.restart_time(0).replay;
    let failed = driver.machine.freeze();
    assert!(failed.write_to(&mut &mut [0; 100][..]).is_err());
    assert_eq!(view.restart_time(0).replay, of_string);

    let frozen = driver.machine.freeze();
    driver
        .effects(START, &format!("ZADD ranks{}", String::from_iter((0..1000).map(|it| format!(" 1 {it}")))));
    let of_members = view.restart_time(0).replay - of_string;
    assert!(of_members > 10 * of_string, "{of_members:?}, {of_string:?}");
    frozen.write_to(&mut Vec::new()).unwrap();
    assert_eq!(view.restart_time(0).replay, of_members);
    let restored = Driver::restored(&driver.snapshot()).machine.store().view().restart_time(0);
    assert!(restored.replay.is_zero() && !restored.load.is_zero(), "{restored:?}");
}

/// Returns where the block behind the magic and the header is.
fn first_keys(file: &[u8]) -> std::ops::Range<usize> {
    block_end(file, 8)..block_end(file, block_end(file, 8))
}

fn block_end(file: &[u8], start: usize) -> usize {
    start + 8 + u32::from_le_bytes(file[start..start + 4].try_into().unwrap()) as usize
}

#[test]
fn a_stored_setting_is_found_after_its_entry_and_after_a_restore() {
    let setting = |driver: &Driver| driver.machine.store().view().setting("limit");
    let mut driver = filled();
    for (kind, expected) in [(reserved::SCRIPT, None), (reserved::SETTING, Some(7))] {
        let words = vec![bytes("SET"), reserved::key(kind, b"limit"), bytes("7")];
        driver.run(START, &[Program::Single(Call { database: RESERVED_DATABASE, words })]);
        assert_eq!([&driver, &Driver::restored(&driver.snapshot())].map(setting), [expected; 2], "{kind}");
    }
}
