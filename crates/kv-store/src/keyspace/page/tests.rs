//! A page against a model, with each form that a record can have.

use std::collections::BTreeMap;

use fiber_runtime::sim::SplitMix64;
use kv_protocol::command::edit::Edit;

use super::*;

type Model = BTreeMap<(u64, Vec<u8>), Version>;

fn random_version(random: &mut SplitMix64) -> Version {
    let revision = [1, 300, (1 << 48) - 1, 1 << 48, u64::MAX][random.below(5) as usize];
    let deadline = [0, 1, u64::MAX][random.below(3) as usize];
    let length = [0, 8, 240, 241, 1022, 1023, 1024, 1025][random.below(8) as usize];
    let value = match random.below(8) {
        0 => return (revision, None),
        1 => {
            let mut set = Collection::new(Kind::Set);
            set.apply(&Edit::Put { field: &vec![b'm'; length], value: &[] });
            Value::Collection(set)
        }
        _ => Value::String(vec![random.next() as u8; length].into()),
    };
    (revision, Some(Datum { item: Item { value, deadline }, hash: Some(random.next()) }))
}

fn put(page: &mut Page, model: &mut Model, sort_key: u64, key: Vec<u8>, version: Version) {
    match page.find(sort_key, sort_key as u8, &key) {
        Ok((index, _)) => page.replace(index, &key, &Held::of(&version)),
        Err(index) => page.insert(index, sort_key, &key, &Held::of(&version)),
    }
    model.insert((sort_key, key), version);
}

fn assert_equal(page: &Page, model: &Model) {
    assert_eq!(page.heads.len(), model.len());
    assert_eq!(page.start(model.len()), page.bodies.len());
    assert_eq!(page.large_before(model.len()), page.large.len());
    for (index, ((sort_key, key), (revision, expected))) in model.iter().enumerate() {
        let (position, record) = page.find(*sort_key, 128, key).unwrap();
        assert_eq!((position, record.key()), (index, &key[..]));
        let (since, found) = record.held().version();
        assert_eq!(since, *revision);
        assert_eq!(found.as_ref().map(|it| &it.item), expected.as_ref().map(|it| &it.item));
        if let (Some(found), Some(expected)) = (found, expected)
            && (found.hash.is_some() || found.item.value.len() > 240)
        {
            assert_eq!(found.hash, expected.hash);
        }
    }
}

#[test]
fn a_page_agrees_with_a_model() {
    let mut random = SplitMix64::new(9);
    let mut page = Page::default();
    let mut model = Model::new();
    for _ in 0..3000 {
        let sort_key = [0, 1, 77, (1 << 48) - 1][random.below(4) as usize];
        let key = vec![b'k'; [0, 1, 2, 1024, 1025][random.below(5) as usize]];
        if random.below(4) > 0 {
            put(&mut page, &mut model, sort_key, key, random_version(&mut random));
        } else if let Ok((index, _)) = page.find(sort_key, sort_key as u8, &key) {
            page.remove(index);
            model.remove(&(sort_key, key));
        } else if let Some((first, second)) = page.divide() {
            let mut rest = model.split_off(&(first, Vec::new()));
            assert_equal(&second, &rest);
            let is_joined = page.join(&second);
            if is_joined {
                model.append(&mut rest);
            }
        }
        assert_equal(&page, &model);
    }
}

#[test]
fn records_of_one_sort_key_may_have_more_bytes_than_a_head_can_name() {
    let mut page = Page::default();
    let mut model = Model::new();
    for (revision, length) in [(1, 900), (2, 1000), (3, 10)] {
        for key in 0..100 {
            let datum = Datum { item: Item::lasting(vec![key; length].into()), hash: None };
            put(&mut page, &mut model, 7, vec![key], (revision, Some(datum)));
        }
        assert!(page.divide().is_none());
        assert_equal(&page, &model);
        assert_eq!(page.large.is_empty(), length == 10);
    }
}
