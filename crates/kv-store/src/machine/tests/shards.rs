//! What a shard derives from its entries: the counts by slot, and the expiries that it reports.

use kv_protocol::command::change::{Event, Scope};
use kv_protocol::command::effect::{Effect, put_header};
use kv_protocol::slots::{self, Decision, Move, Ownership, SLOTS, Slots, Step, slot};

use super::{Driver, bytes};
use crate::keyspace::apply_events::ApplyEvent;
use crate::keyspace::changes::WatchCursor;
use crate::keyspace::reserved::{OWNERSHIP, RESERVED_DATABASE};

/// Returns how many expiries the entry reports.
fn apply(driver: &mut Driver, time: u64, effects: impl IntoIterator<Item = Effect>) -> usize {
    let mut entry = Vec::new();
    put_header(&mut entry, Some(time));
    effects.into_iter().for_each(|effect| effect.put(&mut entry));
    driver.index += 1;
    driver.machine.apply_command(driver.index, entry.into());
    let apply_events = driver.machine.apply_events.iter();
    let expiries = apply_events.filter(|(_, it)| matches!(it, ApplyEvent::Expired { .. })).count();
    driver.machine.publish(driver.index);
    expiries
}

fn set(key: impl ToString, deadline: u64) -> Effect {
    Effect::Set { database: 0, key: key.to_string().into(), value: bytes("value"), deadline }
}

fn own(slots: Slots) -> Effect {
    record(&Ownership { slots, ..Ownership::default() })
}

fn record(own: &Ownership) -> Effect {
    let value = slots::encode(own);
    Effect::Set { database: RESERVED_DATABASE, key: OWNERSHIP.into(), value, deadline: 0 }
}

#[test]
fn keys_that_change_while_a_new_shard_counts_them_are_counted_once() {
    let mut driver = Driver::new();
    apply(&mut driver, 1, (0..9000).map(|key| set(key, 0)));
    assert_eq!(driver.machine.contents.census.keys(0, 0), None, "a cluster without shards counts nothing");
    apply(&mut driver, 1, [own(Slots::all())]);
    assert!(driver.machine.store().view().is_counting());
    apply(&mut driver, 1, (8900..9100).map(|key| set(key, 50)));
    apply(&mut driver, 1, (0..300).map(|key| Effect::Remove { database: 0, key: key.to_string().into() }));

    let mut expected = vec![0; usize::from(SLOTS)];
    (300..9100).for_each(|key| expected[usize::from(slot(key.to_string().as_bytes()))] += 1);
    let restored = Driver::restored(&driver.snapshot());
    let [running, restored] = [&driver, &restored].map(|driver| &driver.machine.contents.census);
    assert!((0..SLOTS).map(|slot| running.keys(0, slot).unwrap()).eq(expected));
    assert_eq!(running.sizes(&Slots::all()), restored.sizes(&Slots::all()));
    let counted: u64 = running.sizes(&Slots::all()).unwrap().values().sum();
    assert_eq!(counted, driver.machine.summary().databases[0].record_bytes);

    apply(&mut driver, 1, [Effect::Flush { database: 0 }, set("a", 0)]);
    assert!(driver.machine.contents.census.sizes(&Slots::all()).unwrap().into_keys().eq([slot(b"a")]));
}

#[test]
fn a_reader_gets_the_foreign_keys_of_its_own_revision() {
    let mut driver = Driver::new();
    apply(&mut driver, 1, [own([slot(b"a")].into_iter().collect()), set("a", 0), set("b", 5), set("c", 0)]);
    let pin = driver.machine.store().view().pin_one();
    for time in 5..8 {
        apply(&mut driver, time, []);
    }
    let foreign = |revision| driver.machine.contents.census.foreign_keys(revision).unwrap()[0];
    assert_eq!([pin.revision(), driver.index].map(foreign), [2, 1]);
}

fn all_slots() -> Move {
    Move { number: 1, from: 0, to: 1, slots: Slots::all() }
}

#[test]
fn a_source_reports_the_expiries_of_frozen_slots_when_the_move_is_aborted() {
    let mut driver = Driver::new();
    let source = Ownership { slots: Slots::all(), ..Ownership::default() };
    let frozen = source.after(&Step::Offer(all_slots())).unwrap().after(&Step::Freeze { number: 1 }).unwrap();
    apply(&mut driver, 1, [set("a", 5), record(&frozen)]);
    assert_eq!(apply(&mut driver, 5, []), 0);
    let thawed = frozen.after(&Step::End(all_slots(), Decision::Aborted)).unwrap();
    assert_eq!(apply(&mut driver, 6, [record(&thawed)]), 1);
}

#[test]
fn a_target_does_not_report_what_has_expired_before_it_owned_the_slots() {
    let mut driver = Driver::new();
    let importing = Ownership { shard: 1, ..Ownership::default() }.after(&Step::Begin(all_slots())).unwrap();
    apply(&mut driver, 1, (0..300).map(|key| set(key, 5)).chain([set("later", 6), record(&importing)]));
    let owned = importing.after(&Step::Own { number: 1, parts: 0, checksum: 0, time: 5 }).unwrap();
    assert_eq!(apply(&mut driver, 5, [record(&Ownership { handover: 5, ..owned })]), 0);
    assert_eq!(apply(&mut driver, 6, []), 1);
}

#[test]
fn a_source_without_a_watch_keeps_the_expiries_that_are_due_only_by_the_clock_of_the_target() {
    let mut driver = Driver::new();
    let source = Ownership { slots: Slots::all(), ..Ownership::default() };
    let frozen = source.after(&Step::Offer(all_slots())).unwrap().after(&Step::Freeze { number: 1 }).unwrap();
    apply(&mut driver, 1, [set("a", 5), set("later", 6), record(&frozen)]);
    apply(&mut driver, 2, [record(&frozen.after(&Step::Handover { number: 1, time: 5 }).unwrap())]);
    let all = Scope { key: bytes(""), is_prefix: true };
    let store = driver.machine.store();
    let (changes, _) = store.changes().after(WatchCursor::at(driver.index), &all, 1024).unwrap();
    assert_eq!(Vec::from_iter(changes.into_iter().map(|it| it.event)), [Event::Removed { key: bytes("a") }]);
}
