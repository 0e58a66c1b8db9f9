//! Many fields of a hash that expire together: they vanish at once, and are freed in steps.

use kv_protocol::command::Reply;
use kv_values::value::Value;

use super::Driver;
use super::effects::read;
use super::programs::{START, single};
use super::work::{commit, each};
use crate::machine::expiry::MAX_PURGED;

const FIELDS: usize = 3000;
const DEADLINE: u64 = START + 1000;

/// Returns a state with a hash of which two fields do not expire.
fn with_hash() -> Driver {
    let mut driver = Driver::new();
    commit(&mut driver, &format!("HSETEX h PXAT {DEADLINE} FIELDS {FIELDS} {}", each(FIELDS, "f# v")));
    commit(&mut driver, "HSET h one 1 two 2");
    driver
}

fn masked_fields(driver: &Driver) -> usize {
    let (_, datum) = driver.machine.contents.database(0).get(&b"h"[..], u64::MAX).unwrap();
    let Value::Collection(hash) = datum.item.value else { panic!("{datum:?}") };
    hash.masked_fields()
}

fn ask(driver: &Driver, line: &str) -> Reply {
    read(&driver.machine.store().view(), &single(line), 0).unwrap()
}

#[test]
fn expired_fields_vanish_at_once_and_are_freed_in_bounded_steps() {
    let mut driver = with_hash();
    let full_bytes = driver.machine.store().view().memory_bytes();
    driver.effects(DEADLINE, "PING");
    assert_eq!(ask(&driver, "HLEN h"), Reply::Integer(2));
    assert_eq!(ask(&driver, "HEXISTS h f2999"), Reply::Integer(0));
    let mut masked = masked_fields(&driver);
    assert!(masked > FIELDS - 100, "one entry has freed all but {masked} fields");

    let state_hash = driver.machine.summary().state_hash;
    while driver.machine.summary().has_ended {
        driver.index += 100;
        driver.machine.publish(driver.index);
        let before = std::mem::replace(&mut masked, masked_fields(&driver));
        assert_eq!(before - masked, before.min(MAX_PURGED));
        assert_eq!(driver.machine.summary().state_hash, state_hash);
    }
    assert_eq!(masked, 0);
    let bytes = driver.machine.store().view().memory_bytes();
    assert!(bytes < full_bytes / 50, "{bytes} of {full_bytes} bytes");
}

#[test]
fn masked_fields_are_no_part_of_the_state() {
    let mut masking = with_hash();
    let mut deleting = with_hash();
    masking.effects(DEADLINE, "PING");
    deleting.effects(DEADLINE - 1, &format!("HDEL h {}", each(FIELDS, "f#")));
    let mut restored = Driver::restored(&masking.snapshot());
    for line in ["PING", "HSETNX h f2999 new", "HINCRBY h f2998 1", "HPEXPIRE h 5 FIELDS 2 one f2997"] {
        let entry = masking.effects(DEADLINE, line);
        assert!(masked_fields(&masking) > 0);
        assert_eq!(deleting.effects(DEADLINE, line), entry, "{line}");
        restored.apply(entry);
        for other in [&deleting, &restored] {
            let [found, expected] = [&masking, other].map(|driver| driver.machine.summary());
            assert_eq!(
                (found.state_hash, found.live_bytes),
                (expected.state_hash, expected.live_bytes),
                "{line}"
            );
            assert_eq!(ask(&masking, "HGETALL h"), ask(other, "HGETALL h"), "{line}");
        }
    }
}

#[test]
fn masked_fields_count_as_free_and_leave_as_fast_as_new_data_comes() {
    let mut driver = with_hash();
    let full_bytes = driver.machine.store().view().memory_bytes();
    driver.effects(DEADLINE, "PING");
    let bytes = driver.machine.store().view().memory_bytes();
    assert!(bytes < full_bytes / 50, "{bytes} of {full_bytes} bytes");
    driver.effects(DEADLINE, &format!("HSETEX other PX 1000 FIELDS {FIELDS} {}", each(FIELDS, "f# v")));
    assert_eq!(masked_fields(&driver), 0);
}
