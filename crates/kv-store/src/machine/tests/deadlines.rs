//! The expiry index against a model that sorts all keys, as 0.6.0 does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::effect::{Effect, put_header};
use kv_protocol::slots::{self, Decision, Move, Ownership, Slots, Step};
use moon_testkit::effort::few_or_all;
use raft_core::replica::StateMachine;

use super::Driver;
use super::programs::START;
use super::work::each;
use crate::keyspace::reserved::{OWNERSHIP, RESERVED_DATABASE};
use crate::keyspace::{Bounds, Pending, WriteBatch};

/// The keys that the store has in memory, also expired ones, with their deadlines.
#[derive(Default)]
struct Model {
    keys: BTreeMap<String, u64>,
}

impl Model {
    /// Returns a random command on up to 400 keys at `time`, and notes its effects.
    fn command(&mut self, random: &mut SplitMix64, time: u64) -> String {
        let count = [1, 1, 20, 400][random.below(4) as usize];
        let keys = BTreeSet::from_iter((0..count).map(|_| format!("key{}", random.below(3000))));
        let first = keys.first().unwrap().clone();
        let is_live = |deadline: &&mut u64| **deadline == 0 || **deadline > time;
        // Few different deadlines, so that names decide the order.
        let deadline = (time + 1 + random.below(3000)).next_multiple_of([1, 500][random.below(2) as usize]);
        // Three or four of these fill a page, and the longest have their own allocations.
        let value = "v".repeat([1, 900, 900, 1100][random.below(4) as usize]);
        let pairs = || keys.iter().map(|key| format!(" {key} {value}")).collect::<String>();
        match random.below(100) {
            0 => {
                self.keys.clear();
                "FLUSHDB".to_owned()
            }
            1..10 => {
                self.keys.extend(keys.iter().map(|key| (key.clone(), 0)));
                format!("MSET{}", pairs())
            }
            10..25 => {
                let live = keys.iter().filter(|key| self.keys.get_mut(*key).filter(is_live).is_some());
                let live = Vec::from_iter(live.cloned());
                self.keys.retain(|key, _| live.binary_search(key).is_err());
                format!("DEL absent {}", live.join(" ")).trim_end().to_owned()
            }
            25..40 => {
                self.keys.get_mut(&first).filter(is_live).into_iter().for_each(|own| *own = deadline);
                format!("PEXPIREAT {first} {deadline}")
            }
            40..50 => {
                let key = format!("hash{}", self.keys.len() as u64 * 1_000_000 + time - START);
                self.keys.insert(key.clone(), deadline);
                format!("HSETEX {key} PXAT {deadline} FIELDS 1 field value")
            }
            _ => {
                self.keys.extend(keys.iter().map(|key| (key.clone(), deadline)));
                format!("MSETEX {}{} PXAT {deadline}", keys.len(), pairs())
            }
        }
    }

    /// Returns the keys that are due until `time`, in the order in which they are removed.
    fn due(&self, time: u64) -> Vec<(u64, String)> {
        let due = self.keys.iter().filter(|(_, deadline)| (1..=time).contains(*deadline));
        Vec::from_iter(BTreeSet::from_iter(due.map(|(key, deadline)| (*deadline, key.clone()))))
    }

    fn remove_expired(&mut self, time: u64) {
        for (_, key) in self.due(time).iter().take(256) {
            self.keys.remove(key);
        }
    }
}

fn text(key: &[u8]) -> String {
    String::from_utf8(key.to_vec()).unwrap()
}

#[track_caller]
fn assert_agrees(driver: &Driver, model: &Model, later: u64, context: &str) {
    let database = driver.machine.contents.database(0);
    let mut stored = BTreeMap::new();
    database.visit_stored(u64::MAX, false, |key, _, value| stored.insert(text(key), value.due()).is_none());
    assert!(stored == model.keys, "{context}: other keys were removed");

    let expected = BTreeSet::from_iter(model.due(later).into_iter().map(|(_, key)| key));
    let mut all = BTreeSet::new();
    let mut first = BTreeSet::new();
    database.table().visit_all_due(later, |key, _| all.insert(text(key)));
    database.table().visit_first_due(later, |key, _| first.insert(text(key)));
    assert!(all == expected && first == expected, "{context}: a walk finds other keys");

    let summary = driver.machine.summary();
    let next = model.keys.values().copied().filter(|it| *it > 0).min().unwrap_or(u64::MAX);
    assert_eq!(summary.has_ended, next <= summary.time, "{context}");
    assert!(summary.next_deadline <= next.max(summary.time + 1), "{context}");
    assert_eq!(summary.next_deadline == u64::MAX, next == u64::MAX, "{context}");
}

#[test]
fn each_entry_removes_the_keys_that_a_sorted_list_has_first() {
    kv_values::tunable::use_small_limits();
    let mut cut_short = 0;
    for seed in 1..=few_or_all(3, 20) {
        let mut random = SplitMix64::new(seed);
        let mut driver = Driver::new();
        let mut model = Model::default();
        let mut time = START;
        let mut _pin = None;
        for step in 0..200 {
            time += if random.below(25) == 0 { random.below(5000) } else { 1 + random.below(20) };
            let line = model.command(&mut random, time);
            driver.effects(time, &line);
            model.remove_expired(time);
            cut_short += usize::from(driver.machine.summary().has_ended);
            assert_agrees(&driver, &model, time + random.below(3000), &format!("seed {seed}, step {step}"));
            match random.below(40) {
                0 => driver = Driver::restored(&driver.snapshot()),
                1 => _pin = Some(driver.machine.store().view().pin_long()),
                2 | 3 => _pin = None,
                4..12 => drop(driver.machine.upkeep()),
                _ => {}
            }
        }
    }
    assert!(cut_short > 10, "only {cut_short} entries have left expired keys");
}

/// Gives all keys a deadline, in an order that is the same each time.
fn expire_all(driver: &mut Driver, keys: usize, deadline: u64) {
    driver.effects(START, &format!("MSETEX {keys} {} PXAT {deadline}", each(keys, "key# v")));
}

#[test]
fn later_deadlines_leave_the_index_alone_until_its_time_comes() {
    let mut driver = Driver::new();
    for deadline in [START + 1000, START + 2000, START + 9000] {
        expire_all(&mut driver, 5000, deadline);
    }
    assert_eq!((driver.machine.upkeep(), driver.machine.summary().next_deadline), (None, START + 1000));
    driver.effects(START + 2000, "PING");
    let summary = driver.machine.summary();
    assert_eq!((summary.keys, summary.has_ended, summary.next_deadline), (5000, false, START + 9000));
}

#[test]
fn many_stale_entries_are_replaced_without_further_entries() {
    kv_values::tunable::use_small_limits();
    let mut driver = Driver::new();
    expire_all(&mut driver, 5000, START + 1000);
    expire_all(&mut driver, 5000, START + 9000);
    let steps = (0..100).take_while(|_| driver.machine.upkeep().is_some()).count();
    assert_eq!(steps, 4, "each step takes a quarter of the pages");
    assert_eq!(driver.machine.summary().next_deadline, START + 9000);
}

#[test]
fn removed_keys_leave_no_deadline() {
    let mut driver = Driver::new();
    expire_all(&mut driver, 1000, START + 1000);
    expire_all(&mut driver, 1000, START + 2000);
    driver.effects(START, &format!("DEL {}", each(1000, "key#")));
    assert_eq!(driver.machine.summary().next_deadline, u64::MAX);
}

#[test]
fn samples_find_each_of_few_expiring_keys_about_as_often() {
    let mut driver = Driver::new();
    driver.effects(START, &format!("MSET {}", each(10_000, "lasting# v")));
    expire_all(&mut driver, 300, START + 1000);
    let mut counts = BTreeMap::<_, usize>::new();
    for key in driver.machine.contents.database(0).sample_expiring(60_000) {
        *counts.entry(key).or_default() += 1;
    }
    assert_eq!(counts.len(), 300);
    assert!(counts.values().all(|count| (100..400).contains(count)), "{:?}", counts.values());
}

#[test]
fn a_key_that_is_named_while_an_earlier_entry_removes_it_counts_as_free_once() {
    const NOW: u64 = START + 1000;
    let mut driver = Driver::new();
    driver.effects(START, &format!("MSET {}", each(100, "lasting# v")));
    let lasting_bytes = driver.machine.store().view().memory_bytes();
    expire_all(&mut driver, 1000, NOW);
    let bounds = Bounds { memory_bytes: 1, ..Bounds::WIDEST };
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let mut log = Vec::new();

    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let mut batch =
        WriteBatch::for_reads(&pin, &summary, NOW, bounds).for_writes(&mut pending, &mut entry, START);
    batch.allow_expiries(usize::MAX, &summary);
    for (index, names) in (driver.index + 1..).zip([false, true]) {
        batch.begin(index);
        batch.log_time();
        assert!(!names || batch.free_expired(usize::MAX));
        log.push(Bytes::copy_from_slice(batch.entry().unwrap()));
        batch.seal();
    }
    drop(batch);

    for applied in log {
        driver.apply(applied);
        let (pin, summary) = driver.machine.store().view().pin_with_summary();
        let batch =
            WriteBatch::for_reads(&pin, &summary, NOW, bounds).for_writes(&mut pending, &mut entry, NOW);
        assert_eq!(batch.excess_bytes(1), lasting_bytes);
    }
    assert_eq!(driver.machine.summary().keys, 100);
}

#[test]
fn a_batch_is_outdated_when_apply_has_removed_expired_keys_that_it_counts() {
    const NOW: u64 = START + 1000;
    let mut driver = Driver::new();
    expire_all(&mut driver, 10, NOW);
    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    driver.log_time(NOW);
    let mut pending = Pending::default();
    let mut entry = Vec::new();
    let batch = WriteBatch::for_reads(&pin, &summary, NOW, Bounds::WIDEST);
    let mut batch = batch.for_writes(&mut pending, &mut entry, NOW);
    batch.allow_expiries(usize::MAX, &summary);
    batch.begin(driver.index + 1);
    assert!(!batch.free_expired(usize::MAX) && batch.may_have_expired());
}

#[test]
fn a_walk_that_apply_has_made_skip_pages_is_not_taken_for_complete() {
    const NOW: u64 = START + 1000;
    const KEYS: usize = 2000;
    let mut driver = Driver::new();
    expire_all(&mut driver, KEYS, NOW);
    let contents = Arc::clone(&driver.machine.contents);
    let table = contents.database(0).table();
    let mut found = BTreeSet::new();
    let is_complete = table.visit_first_due(NOW, |key, _| {
        if found.is_empty() {
            // The entries of their pages move behind the walk.
            driver.effects(START, &format!("MSETEX {KEYS} {} PXAT {}", each(KEYS, "early# v"), NOW - 1));
        }
        found.extend(key.starts_with(b"key").then(|| key.to_vec()));
        true
    });
    assert!(found.len() < KEYS && !is_complete, "{} keys", found.len());
    assert!(table.visit_first_due(NOW, |_, _| true));
}

#[test]
fn what_has_expired_in_frozen_slots_counts_as_free_once_although_it_stays_for_readers() {
    const NOW: u64 = START + 1000;
    let mut driver = Driver::new();
    driver.effects(START, "HSET hash lasting v");
    let lasting_bytes = driver.machine.store().view().memory_bytes();
    expire_all(&mut driver, 100, NOW);
    driver.effects(START, &format!("HSETEX hash PXAT {NOW} FIELDS 20 {}", each(20, "field# v")));
    let expiring_bytes = driver.machine.store().view().memory_bytes() - lasting_bytes;

    let all = Move { number: 1, from: 0, to: 1, slots: Slots::all() };
    let source = Ownership { slots: Slots::all(), ..Ownership::default() };
    let frozen = source.after(&Step::Offer(all.clone())).unwrap().after(&Step::Freeze { number: 1 }).unwrap();
    let mut entry = Vec::new();
    put_header(&mut entry, Some(START));
    let record = slots::encode(&frozen);
    Effect::Set { database: RESERVED_DATABASE, key: OWNERSHIP, value: &record[..], deadline: 0 }
        .put(&mut entry);
    driver.apply(std::mem::take(&mut entry).into());

    let (pin, summary) = driver.machine.store().view().pin_with_summary();
    let bounds = Bounds { memory_bytes: 1, ..Bounds::WIDEST };
    let mut pending = Pending::default();
    let mut batch =
        WriteBatch::for_reads(&pin, &summary, NOW, bounds).for_writes(&mut pending, &mut entry, START);
    batch.add_details(usize::MAX, &summary);
    batch.begin(driver.index + 1);
    let used = batch.excess_bytes(1);
    for _ in 0..2 {
        assert!(batch.free_expired(usize::MAX) && !batch.may_have_expired());
        assert_eq!(batch.change_count(), 0);
        // The hash has still the form for fields with deadlines.
        let freed = used - batch.excess_bytes(1);
        assert!((expiring_bytes - 32..=expiring_bytes).contains(&freed), "{freed} of {expiring_bytes}");
    }

    batch.set_ownership(frozen.after(&Step::End(all, Decision::Aborted)).unwrap());
    let thawed = used.saturating_add_signed(batch.growth_bytes());
    assert!(batch.may_have_expired() && batch.excess_bytes(1) == thawed);
    batch.seal();
    batch.begin(driver.index + 2);
    assert!(batch.free_expired(usize::MAX));
    assert_eq!(batch.change_count(), 101);
}
