//! Pins of each kind beside writes: what they see, and the memory that they hold.

use std::collections::BTreeMap;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::Write;
use moon_testkit::effort::few_or_all;

use super::programs::{START, single};
use super::{Driver, bytes};
use crate::keyspace::Pin;

const KEYS: u64 = 40;

type Model = BTreeMap<Bytes, Bytes>;

fn assert_sees(pin: &Pin, model: &Model, time: u64) {
    let at = pin.revision();
    for key in (0..KEYS).map(|number| bytes(&format!("key{number}"))) {
        assert_eq!(pin.get(&key).as_ref(), model.get(&key), "{key:?} at {at}");
    }
    let mut stored = Model::new();
    pin.visit_stored(0, false, |key, _, held| {
        stored.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(held.value)).is_none()
    });
    assert_eq!(&stored, model, "at {at}");
    let sorted = pin.page(None, &Bytes::new(), 1000, false).entries.into_iter().map(|(key, _)| key);
    assert!(sorted.eq(model.keys().cloned()), "at {at}");
    assert_eq!(pin.time(), time, "at {at}");
}

#[test]
fn each_pin_sees_its_revision_whatever_others_do() {
    for seed in 1..=few_or_all(3, 12) {
        let mut random = SplitMix64::new(seed);
        let mut driver = Driver::new();
        let view = driver.machine.store().view();
        let mut model = Model::new();
        let mut pins = Vec::new();
        for step in 0..600 {
            let key = format!("key{}", random.below(KEYS));
            // Some values have their own allocations.
            let value = format!("{step:0width$}", width = [1, 1500][usize::from(random.below(8) == 0)]);
            let line = match random.below(100) {
                0 => {
                    model.clear();
                    "FLUSHDB".to_owned()
                }
                1..45 => {
                    model.remove(key.as_bytes());
                    format!("DEL {key}")
                }
                _ => {
                    model.insert(bytes(&key), bytes(&value));
                    format!("SET {key} {value}")
                }
            };
            driver.effects(START + step, &line);
            while pins.len() < 5 && random.below(12) == 0 {
                let pin = match random.below(4) {
                    0 => view.pin(),
                    1 => view.pin_one(),
                    _ => view.pin_long(),
                };
                pins.push((pin, model.clone(), driver.machine.summary().time));
            }
            if !pins.is_empty() && random.below(14) == 0 {
                let (pin, model, time) = pins.swap_remove(random.below(pins.len() as u64) as usize);
                assert_sees(&pin, &model, time);
            }
        }
        pins.drain(..).for_each(|(pin, model, time)| assert_sees(&pin, &model, time));
        (0..20).for_each(|_| drop(driver.effects(START, "PING")));
        let summary = driver.machine.summary();
        assert_eq!((summary.versions, summary.keys), (summary.keys, model.len() as u64), "seed {seed}");
        assert_eq!((driver.machine.replaced_bytes(), driver.machine.garbage.len()), (0, 0), "seed {seed}");
    }
}

#[test]
fn a_long_pin_holds_no_more_memory_than_the_keys_that_it_sees() {
    let mut driver = Driver::new();
    let view = driver.machine.store().view();
    let set_all = |driver: &mut Driver, value: u64| {
        for part in 0..10 {
            let pairs: String = (0..200).map(|key| format!(" {part}:{key} {value}")).collect();
            driver.effects(START, &format!("MSET{pairs}"));
        }
    };
    set_all(&mut driver, 0);
    let data = view.memory_bytes();
    let snapshot = view.pin_long();
    for value in 1..4 {
        let reader = view.pin_one();
        set_all(&mut driver, value);
        drop(reader);
    }
    (0..20).for_each(|_| drop(driver.effects(START, "PING")));
    let replaced = driver.machine.replaced_bytes();
    assert!((data * 9 / 10..=data).contains(&replaced), "{replaced} bytes for {data} of data");
    assert_eq!(snapshot.get(&bytes("7:7")), Some(bytes("0")));
}

#[test]
fn a_long_pin_holds_nothing_of_what_comes_and_goes_after_it() {
    let mut driver = Driver::new();
    let view = driver.machine.store().view();
    driver.effects(START, "SET old 1");
    driver.once(1, 0, Write::OpenSession);
    let snapshot = driver.machine.frozen();
    let hash = driver.machine.summary().state_hash;
    driver.effects(START, "DEL old");
    for number in 1..500 {
        driver.effects(START + number, &format!("SET job{number} 1"));
        let reader = view.pin_one();
        driver.effects(START + number, &format!("DEL job{number}"));
        driver.once(1, number, Write::Increment { key: bytes("count"), delta: 1 });
        drop(reader);
        let held = (driver.machine.summary().versions, driver.machine.garbage.len());
        assert!(held.0 <= 10 && held.1 <= 8, "{held:?} after {number} jobs");
    }
    let mut file = Vec::new();
    snapshot.write(&mut file).unwrap();
    assert_eq!(Driver::restored(&file).machine.summary().state_hash, hash);
}

#[test]
fn a_long_pin_holds_no_keys_that_are_set_and_flushed_after_it() {
    let mut driver = Driver::new();
    driver.effects(START, "SET old 1");
    let snapshot = driver.machine.store().view().pin_long();
    driver.effects(START, "SET old 2");
    for round in 0..30 {
        (0..100).for_each(|key| drop(driver.effects(START, &format!("SET {round}:{key} 1 EX 100"))));
        driver.effects(START, "FLUSHDB");
        let versions = driver.machine.summary().versions;
        assert!(versions <= 400, "{versions} versions in round {round}");
    }
    for _ in 0..50 {
        driver.effects(START, &format!("SET key {} EX 100", "v".repeat(2000)));
        driver.effects(START, "FLUSHDB");
    }
    assert_eq!(driver.machine.summary().next_deadline, u64::MAX);
    assert!(driver.machine.replaced_bytes() < 20_000, "{}", driver.machine.replaced_bytes());
    assert_eq!(snapshot.get(&bytes("old")), Some(bytes("1")));
}

#[test]
fn a_long_pin_holds_nothing_for_later_ones() {
    let mut driver = Driver::new();
    let view = driver.machine.store().view();
    driver.once(1, 0, Write::OpenSession);
    let _backup = view.pin_long();
    for number in 1..100 {
        let _snapshot = view.pin_long();
        driver.effects(START + number, "SET key 1");
        driver.once(1, number, Write::Increment { key: bytes("count"), delta: 1 });
        assert!(driver.machine.garbage.len() <= 4, "{:?}", driver.machine.garbage);
    }
}

/// A reader without a pin believes what it finds at a revision that is not below the floor.
#[test]
fn a_long_batch_drops_no_value_that_a_reader_without_a_pin_would_miss() {
    let mut driver = Driver::new();
    let pairs: String = (0..5000).map(|key| format!(" {key} 1")).collect();
    driver.effects(START, &format!("MSET key old{pairs}"));
    let pin = driver.machine.store().view().pin();
    let at = pin.revision();
    driver.effects(START, "SET key new");
    drop(pin);
    let entry = driver.entry(START, &[single(&format!("MSET{pairs}"))]);
    driver.machine.apply_command(driver.index + 1, entry);
    let contents = &driver.machine.contents;
    assert!(contents.database(0).get(&bytes("key"), at).is_none(), "the value is still there");
    assert!(!contents.is_readable(at));
}
