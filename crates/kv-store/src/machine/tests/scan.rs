//! Walks in the order of positions: each page may come from another replica, and the keys change
//! meanwhile.

use std::collections::BTreeSet;

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::Write;
use kv_protocol::command::position::position;
use moon_testkit::effort::few_or_all;

use super::{Driver, bytes};

fn delete(key: &Bytes) -> Write {
    Write::Delete { keys: vec![key.clone()] }
}

#[test]
fn a_walk_gives_every_lasting_key_whichever_replica_gives_the_page() {
    kv_values::tunable::use_small_limits();
    for seed in 1..=few_or_all(3, 10) {
        let mut random = SplitMix64::new(seed);
        let lasting: BTreeSet<Bytes> = (0..300).map(|number| bytes(&format!("lasting:{number}"))).collect();
        let mut replicas = [Driver::new(), Driver::new()];
        let both = |replicas: &mut [Driver; 2], write: &Write| {
            replicas.iter_mut().for_each(|driver| drop(driver.write(write.clone())));
        };
        for key in &lasting {
            both(&mut replicas, &Write::Put { key: key.clone(), value: bytes("1") });
        }
        let mut from = 0;
        let mut seen = Vec::new();
        loop {
            for _ in 0..random.below(30) {
                let key = bytes(&format!("passing:{}", random.below(200)));
                let write = match random.below(3) {
                    0 => delete(&key),
                    1 => Write::Put { key, value: bytes("2") },
                    // Overwriting does not move a key.
                    _ => Write::Put {
                        key: bytes(&format!("lasting:{}", random.below(300))),
                        value: bytes("3"),
                    },
                };
                both(&mut replicas, &write);
            }
            if random.below(20) == 0 {
                let restored = Driver::restored(&replicas[0].snapshot());
                replicas[1] = restored;
            }
            let limit = 1 + random.below(20) as u32;
            let page = replicas[random.below(2) as usize].machine.store().view().scan(from, limit);
            assert!(page.keys.len() <= limit as usize + 1, "{} keys for {limit}", page.keys.len());
            assert!(page.keys.is_sorted_by_key(|key| position(key)), "seed {seed}");
            seen.extend(page.keys);
            match page.next {
                Some(next) => assert!(std::mem::replace(&mut from, next) < next, "a walk goes forward"),
                None => break,
            }
        }
        let unique: BTreeSet<Bytes> = seen.iter().cloned().collect();
        assert_eq!(unique.len(), seen.len(), "seed {seed}: a key was given twice");
        assert!(lasting.is_subset(&unique), "seed {seed}");
    }
}

#[test]
fn a_walk_that_deletes_what_it_finds_empties_the_store() {
    let mut driver = Driver::new();
    for number in 0..2000 {
        driver.put(&format!("key{number}"), "1");
    }
    let mut from = Some(0);
    let mut pages = 0;
    while let Some(position) = from {
        let page = driver.machine.store().view().scan(position, 10);
        page.keys.iter().for_each(|key| drop(driver.write(delete(key))));
        from = page.next;
        pages += 1;
    }
    assert_eq!((driver.machine.summary().keys, pages), (0, 200));
    assert_eq!(driver.machine.store().view().scan(0, 10), Default::default());
}

/// A pin keeps what was removed readable. The cost of a page has a bound all the same, so pages may
/// be empty.
#[test]
fn removed_keys_under_a_pin_count_as_looked_at() {
    let mut driver = Driver::new();
    for number in 0..1000 {
        driver.put(&format!("key{number}"), "1");
    }
    let pin = driver.machine.store().view().pin();
    for number in 0..1000 {
        driver.write(delete(&bytes(&format!("key{number}"))));
    }
    driver.put("last", "1");
    let mut from = Some(0);
    let mut pages = 0;
    let mut seen = Vec::new();
    while let Some(position) = from {
        let page = driver.machine.store().view().scan(position, 100);
        from = page.next;
        pages += 1;
        seen.extend(page.keys);
    }
    assert_eq!((seen, pages), (vec![bytes("last")], 11));
    drop(pin);
}
