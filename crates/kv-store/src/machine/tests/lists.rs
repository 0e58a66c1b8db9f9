//! Large lists agree with a model.

use bytes::Bytes;
use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::edit::Edit;
use kv_values::value::{Collection, Kind, Value};

use super::Driver;
use super::programs::START;

/// An integer of any width, or one time in `odds` a text that looks like one.
fn word(random: &mut SplitMix64, odds: u64) -> Vec<u8> {
    let texts = ["", "-0", "007", "+1", "1.5", "9223372036854775808", "x"];
    if random.below(odds) == 0 {
        return texts[random.below(7) as usize].into();
    }
    let integers = [i64::MIN, i64::MAX, 0, random.next() as i64 >> random.below(64)];
    integers[random.below(30).min(3) as usize].to_string().into_bytes()
}

fn stored(driver: &Driver) -> Collection {
    let value = driver.machine.store().view().value(0, &Bytes::from("key"));
    let Some(Value::Collection(collection)) = value else { panic!("{value:?}") };
    collection
}

#[test]
fn a_large_list_of_integers_and_texts_agrees_with_a_vector() {
    for odds in [3, 300, u64::MAX] {
        let mut random = SplitMix64::new(odds);
        let mut list = Collection::large(Kind::List);
        let mut model = Vec::new();
        let mut versions = Vec::new();
        for step in 1..=3000 {
            let rank =
                [0, model.len(), random.below(model.len() as u64 + 1) as usize][random.below(3) as usize];
            if step % 5 == 0 {
                let ranks =
                    rank.saturating_sub(1)..model.len().min(rank + if step % 700 == 0 { 300 } else { 1 });
                list.apply(&Edit::Remove { ranks: ranks.clone() });
                model.drain(ranks);
            } else {
                model.insert(rank, word(&mut random, odds));
                list.apply(&Edit::Insert { rank, element: &model[rank] });
            }
            versions.extend((step % 500 == 0).then(|| (list.clone(), model.clone())));
        }
        for (list, model) in versions {
            assert!(list.walk(0..list.len(), true).map(|it| it.0).eq(model.iter().rev()));
            let mut edits = Vec::new();
            model
                .iter()
                .enumerate()
                .for_each(|(rank, element)| Edit::Insert { rank, element }.put(&mut edits));
            let loaded =
                Collection::of_edits(Kind::List, &edits, &kv_values::value::Pace::new(&|| true)).unwrap();
            assert_eq!((&loaded, loaded.sum(), loaded.bytes()), (&list, list.sum(), list.bytes()));
        }
    }
}

#[test]
fn a_search_finds_elements_from_both_ends() {
    let mut driver = Driver::new();
    let mut model = Vec::from_iter((0..3500).map(|rank| (rank % 512).to_string()));
    driver.effects(START, &format!("RPUSH key {}", model.join(" ")));
    driver.effects(START, "LREM key -6 0");
    (1..7).rev().for_each(|step| drop(model.remove(512 * step)));
    driver.effects(START, "LREM key 0 511");
    model.retain(|element| element != "511");
    assert!(stored(&driver).iter().map(|it| it.0).eq(model.iter().map(String::as_bytes)));
}
