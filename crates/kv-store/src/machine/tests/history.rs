//! Long random runs against a model: deadlines, jumps of the date, several databases, snapshots,
//! and readers of past revisions.

use std::collections::BTreeMap;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::program::set_back;
use kv_protocol::command::{Call, Program};
use moon_testkit::effort::few_or_all;

use super::{Driver, bytes};
use crate::keyspace::Pin;
use crate::machine::KvMachine;

const START: u64 = 1_700_000_000_000;

/// Databases that the runs use.
const DATABASES: u8 = 3;

/// What the store should hold: values and deadlines by database and key.
#[derive(Clone, Default)]
struct Model {
    time: u64,
    keys: BTreeMap<(u8, String), (String, u64)>,
}

impl Model {
    /// Executes a command that [`random_call`] makes.
    fn call(&mut self, database: u8, words: &[&str]) {
        let name = |key: &str| (database, key.to_owned());
        let number = |word: &str| word.parse::<u64>().unwrap();
        match words {
            ["SET", key, value] => drop(self.keys.insert(name(key), ((*value).to_owned(), 0))),
            ["SET", key, value, "PX", ms] => {
                self.keys.insert(name(key), ((*value).to_owned(), self.time + number(ms)));
            }
            ["APPEND", key, value] => self.keys.entry(name(key)).or_default().0.push_str(value),
            ["DEL", a, b] => [a, b].iter().for_each(|key| drop(self.keys.remove(&name(key)))),
            ["PEXPIRE", key, ms] => {
                if let Some((_, deadline)) = self.keys.get_mut(&name(key)) {
                    *deadline = self.time + number(ms);
                }
            }
            ["PERSIST", key] => {
                self.keys.entry(name(key)).and_modify(|(_, deadline)| *deadline = 0);
            }
            ["RENAME", from, to] => {
                if let Some(held) = self.keys.remove(&name(from)) {
                    self.keys.insert(name(to), held);
                }
            }
            ["FLUSHDB"] => self.keys.retain(|(other, _), _| *other != database),
            other => panic!("the model does not know {other:?}"),
        }
    }

    fn advance(&mut self, time: u64) {
        self.time = time;
        self.keys.retain(|_, (_, deadline)| *deadline == 0 || *deadline > time);
    }
}

fn random_call(random: &mut SplitMix64) -> String {
    // Some keys and values are too large for a page.
    let key = |random: &mut SplitMix64| {
        let number = random.below(60);
        format!("key{number}{}", "k".repeat(if number.is_multiple_of(29) { 1100 } else { 0 }))
    };
    let value = |random: &mut SplitMix64| {
        let length = if random.below(20) == 0 { 2000 } else { random.below(40) };
        format!("v{}{}", random.below(1000), "x".repeat(length as usize))
    };
    match random.below(40) {
        0..=13 => format!("SET {} {}", key(random), value(random)),
        14..=21 => format!("SET {} {} PX {}", key(random), value(random), 1 + random.below(300)),
        22..=25 => format!("APPEND {} {}", key(random), value(random)),
        26..=31 => format!("DEL {} {}", key(random), key(random)),
        32..=34 => format!("PEXPIRE {} {}", key(random), 1 + random.below(300)),
        35 => format!("PERSIST {}", key(random)),
        36..=38 => format!("RENAME {} {}", key(random), key(random)),
        _ if random.below(8) == 0 => "FLUSHDB".to_owned(),
        _ => format!("APPEND {} y", key(random)),
    }
}

/// Compares a revision with what the model was then.
#[track_caller]
fn assert_reads(pin: &Pin, model: &Model, context: &str) {
    let time = pin.time();
    let mut found = BTreeMap::new();
    for database in 0..DATABASES {
        for (key, _, item) in pin.data_after(database, None, usize::MAX) {
            if !item.has_expired(time) {
                let text = |bytes: &Bytes| String::from_utf8(bytes.to_vec()).unwrap();
                let value = text(&item.value.string().unwrap());
                found.insert((database, text(&key)), (value, item.deadline));
            }
        }
    }
    assert_eq!(found, model.keys, "{context}");
    for ((_, key), (value, _)) in model.keys.range((0, String::new())..(1, String::new())) {
        assert_eq!(pin.get(&bytes(key)), Some(bytes(value)), "{context}");
    }
}

/// Compares a walk in the order of positions with the first database.
#[track_caller]
fn assert_walk(driver: &Driver, model: &Model, context: &str) {
    let mut from = Some(0);
    let mut seen = Vec::new();
    while let Some(position) = from {
        let page = driver.machine.store().view().scan(position, 20);
        seen.extend(page.keys);
        from = page.next;
    }
    seen.sort_unstable();
    let expected = model.keys.keys().filter(|(database, _)| *database == 0);
    assert!(seen.iter().eq(expected.map(|(_, key)| key.as_bytes())), "{context}: {seen:?}");
}

#[test]
fn every_revision_that_is_kept_agrees_with_a_model() {
    kv_values::tunable::use_small_limits();
    for seed in 1..=few_or_all(1, 3) {
        let mut random = SplitMix64::new(seed);
        let mut driver = Driver::new();
        let mut model = Model::default();
        // It gets the same log, in larger batches and without snapshots.
        let mut other = KvMachine::new();
        let mut time = START;
        let mut pins = Vec::new();
        let mut restored_at = 0;
        for step in 0..1200 {
            let context = format!("seed {seed}, step {step}");
            time += random.below(20);
            match random.below(100) {
                0 => time += random.below(100_000),
                1 | 2 => {
                    // The model has dropped the expired keys, so none may come back.
                    time -= random.below(100_000);
                    driver.apply(set_back(time, true));
                    other.apply_command(driver.index, set_back(time, true));
                }
                _ => {}
            }
            model.advance(time);
            let mut programs = Vec::new();
            for _ in 0..1 + random.below(3) {
                let database = random.below(DATABASES.into()) as u8;
                let line = random_call(&mut random);
                model.call(database, &line.split(' ').collect::<Vec<_>>());
                programs
                    .push(Program::Single(Call { database, words: line.split(' ').map(bytes).collect() }));
            }
            let entry = driver.entry(time, &programs);
            driver.apply(entry.clone());
            other.apply_command(driver.index, entry);
            if random.below(10) == 0 {
                other.publish(driver.index);
            }
            let summary = driver.machine.summary();
            assert_eq!(summary.state_hash, other.summary().state_hash, "{context}");
            for (index, hash) in other.store().newest_hashes() {
                let own = driver.machine.store().hash_at(index);
                assert_eq!(own, (index >= restored_at).then_some(hash), "{context}, index {index}");
            }
            assert_eq!(summary.keys, model.keys.len() as u64, "{context}");
            let deadlines =
                model.keys.values().map(|(_, deadline)| *deadline).filter(|deadline| *deadline > 0);
            assert!(summary.next_deadline <= deadlines.min().unwrap_or(u64::MAX), "{context}");

            if random.below(40) == 0 {
                pins.push((driver.machine.store().view().pin(), model.clone(), step));
            }
            if random.below(40) == 0 && !pins.is_empty() {
                let (pin, then, since) = pins.swap_remove(random.below(pins.len() as u64) as usize);
                assert_reads(&pin, &then, &format!("{context}, a reader since step {since}"));
            }
            if random.below(150) == 0 {
                assert_reads(&driver.machine.store().view().pin(), &model, &context);
                assert_walk(&driver, &model, &context);
            }
            if random.below(300) == 0 {
                driver = Driver::restored(&driver.snapshot());
                restored_at = driver.index;
                assert_eq!(driver.machine.summary().state_hash, summary.state_hash, "{context}");
            }
        }
        pins.clear();
        (0..100).for_each(|_| driver.put("last", "1"));
        let summary = driver.machine.summary();
        assert!(summary.versions <= summary.keys + 6, "seed {seed}: {summary:?}");
    }
}
