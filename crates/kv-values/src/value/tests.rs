//! Trees and collections against models, with old versions alive.

use std::collections::BTreeMap;

use kv_protocol::command::edit::Edit;

use moon_testkit::random::Random;

use super::record::{self, Records};
use super::tree::Tree;
use super::{Builder, Collection, Editor, Kind, Outline, Pace, Value};

/// Mostly short, sometimes longer than a leaf. Many share their first 16 bytes.
fn word(random: &mut Random, different: usize) -> Vec<u8> {
    let number = random.below(different);
    let padding = [0, 0, 0, 20, 20, 60, 1500][number % if different > 500 { 7 } else { 5 }];
    [vec![b'x'; padding], number.to_string().into_bytes()].concat()
}

fn owned(collection: &Collection) -> Vec<(Vec<u8>, Vec<u8>)> {
    collection.iter().map(|(field, value)| (field.to_vec(), value.to_vec())).collect()
}

/// Checks what must not depend on the way in which a collection was made.
fn assert_rebuilds(collection: &Collection) {
    let kind = collection.kind();
    let mut again =
        if collection.packed().is_some() { Collection::new(kind) } else { Collection::large(kind) };
    let mut rank = 0;
    while rank < collection.len() {
        let part;
        (part, rank) = collection.part(rank, 3000);
        again.extend(Records(&part));
    }
    assert_eq!(
        (again.sum(), again.bytes(), again.len()),
        (collection.sum(), collection.bytes(), collection.len())
    );
    let mut backward: Vec<_> = collection.walk(0..collection.len(), true).collect();
    backward.reverse();
    assert!(collection.iter().eq(backward));
}

#[test]
fn a_list_agrees_with_a_vector_and_old_versions_stay() {
    for (seed, different, steps) in [(1, 100, 300), (2, 5000, 6000)] {
        let mut random = Random::new(seed);
        let mut list = Collection::new(Kind::List);
        let mut model = Vec::new();
        let mut old = Vec::new();
        for step in 0..steps {
            let rank = [0, model.len(), random.below(model.len() + 1)][random.below(3)];
            if random.below(4) > 0 {
                let element = word(&mut random, different);
                list.apply(&Edit::Insert { rank, element: &element });
                model.insert(rank, (element, Vec::new()));
            } else {
                let end = model.len().min(rank + if step % 499 == 0 { 700 } else { 1 });
                list.apply(&Edit::Remove { ranks: rank..end });
                model.drain(rank..end);
            }
            if step % (steps / 12) == 0 {
                old.push((list.clone(), model.clone()));
            }
        }
        for (list, model) in old {
            assert_eq!(owned(&list), model);
            assert_rebuilds(&list);
        }
    }
}

#[test]
fn fields_agree_with_a_map_in_both_forms() {
    for kind in [Kind::Hash, Kind::Set, Kind::SortedSet, Kind::Stream] {
        for (different, steps) in [(60, 300), (3000, 4000)] {
            let mut random = Random::new(7);
            let mut model = BTreeMap::new();
            let mut editor = Editor::new(Collection::new(kind));
            for _ in 0..steps {
                let field = word(&mut random, different);
                let value = match kind {
                    Kind::Hash => {
                        record::with_deadline((random.below(3) * random.below(100)) as u64, b"v").into_vec()
                    }
                    Kind::SortedSet => record::from_score(random.below(50) as f64 / 4.0 - 5.0).to_vec(),
                    Kind::Set => Vec::new(),
                    _ => word(&mut random, different),
                };
                if random.below(3) == 0 {
                    assert_eq!(editor.delete(&field), model.remove(&field).is_some());
                } else {
                    let found = editor.field(&field);
                    assert_eq!(found.value(), model.get(&field).map(Vec::as_slice));
                    found.put(&value);
                    model.insert(field, value);
                }
            }
            assert_eq!(editor.packed().is_some(), different == 60 && kind != Kind::Stream, "{kind:?}");
            assert_eq!(BTreeMap::from_iter(owned(&editor)), model, "{kind:?}");
            assert!(model.iter().all(|(field, value)| editor.get(field) == Some(value)));
            assert_rebuilds(&editor);

            let mut follower = Collection::new(kind);
            Edit::all(&editor.edits).for_each(|edit| follower.apply(&edit.unwrap()));
            assert_eq!((follower.sum(), follower.packed()), (editor.sum(), editor.packed()));

            if matches!(kind, Kind::SortedSet | Kind::Stream) {
                for (rank, (field, value)) in editor.iter().enumerate() {
                    assert_eq!(editor.rank(record::ordinal_of(value), field), rank);
                }
            }
            if kind == Kind::Hash {
                follower.expire(50);
                model.retain(|_, value| !(1..=50).contains(&record::split_deadline(value).0));
                assert_eq!(BTreeMap::from_iter(owned(&follower)), model);
                assert!(follower.next_expiry() > 50);
            }
        }
    }
}

#[test]
fn the_order_of_a_list_counts_for_its_hash() {
    let sum = |elements: &str| {
        let mut list = Collection::large(Kind::List);
        list.extend(elements.as_bytes().chunks(1).map(|element| (element, &[][..])));
        list.sum()
    };
    assert!(sum("abc") != sum("acb") && sum("abc") != sum("bca") && sum("a") != sum("b"));
}

#[test]
fn a_scan_returns_every_field_that_stays() {
    let mut set = Editor::new(Collection::new(Kind::Set));
    (0..2000).for_each(|number| set.put(format!("m{number}").as_bytes(), &[]));
    let mut seen = Vec::new();
    let mut cursor = 0;
    for round in 0.. {
        let page;
        (page, cursor) = set.page(cursor, 10);
        seen.extend(page.iter().map(|(member, _)| member.to_vec()).filter(|member| member[0] == b'm'));
        set.put(format!("new{round}").as_bytes(), &[]);
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(seen.len(), 2000);
}

#[test]
fn a_tree_stays_flat_when_it_grows_and_shrinks() {
    let mut tree = Tree::default();
    let mut random = Random::new(3);
    for rank in 0..20_000 {
        tree.splice(rank..rank, Some((&[7; 200], &[])));
    }
    assert_eq!(tree.depth(), 4);
    while tree.len() > 10 {
        let rank = random.below(tree.len());
        tree.splice(rank..rank + 1, None);
    }
    assert_eq!(tree.depth(), 1);
}

#[test]
fn patches_of_a_long_string_agree_with_a_vector() {
    let mut random = Random::new(5);
    let mut model = Vec::new();
    let mut value = Value::String("".into());
    for step in 0..300_usize {
        let offset = [model.len(), random.below(model.len() + 9000), 4096 * random.below(20)][step % 3];
        let bytes = vec![step as u8 | 1; [1, 4096, random.below(10_000)][random.below(3)]];
        model.resize(model.len().max(offset + bytes.len()), 0);
        model[offset..offset + bytes.len()].copy_from_slice(&bytes);
        value = value.patched(offset, &bytes, false);
        assert_eq!(value.string_len(), Some(model.len()));
        let start = random.below(model.len());
        assert_eq!(value.part(start..start + 5000), model[start..model.len().min(start + 5000)]);
    }
    assert!(matches!(value, Value::Collection(_)) && value.string().unwrap() == model);
}

#[test]
fn an_uncut_string_counts_as_its_pieces_and_shares_its_bytes() {
    for length in [(64 << 10) + 1, 80 << 10, 300_001] {
        let string = bytes::Bytes::from_iter((0..length).map(|index: usize| (index % 251) as u8));
        let uncut = Value::String(string.clone()).patched(0, &[], false).patched(0, &[], false);
        let cut = Value::String(string.clone()).patched(0, &string[..1], false);
        let [Value::Collection(one), Value::Collection(other)] = [&uncut, &cut] else { panic!("{length}") };
        assert_eq!((one.len(), one.bytes(), one.sum()), (other.len(), other.bytes(), other.sum()));
        assert!((0..=one.len()).all(|rank| one.part(rank, 10_000) == other.part(rank, 10_000)));
        assert_eq!(uncut.string().unwrap().as_ptr(), string.as_ptr());
        assert!(uncut == cut && uncut.part(4000..9000) == string[4000..9000]);
        assert!(uncut.patched(length, b"end", false) == cut.patched(length, b"end", false));
    }
    let short = Value::String(vec![1; 64 << 10].into());
    assert!(!short.is_worth_pieces() && short.clone().patched(0, &[], false) == short);
}

#[test]
fn scores_keep_their_order_and_their_value() {
    let scores = [f64::NEG_INFINITY, -1e300, -1.5, -5e-324, 0.0, 5e-324, 1.0, 7.4e15, f64::INFINITY];
    assert!(scores.map(record::ordinal).is_sorted());
    assert_eq!(scores.map(|score| record::score(&record::from_score(score))), scores);
    assert_eq!(record::ordinal(-0.0), record::ordinal(0.0));
}

/// The rules of 0.3.0 for the order of a packed set, which is part of the state hash.
fn add_as_released(set: &mut Vec<String>, member: String) {
    let integer = |text: &String| text.parse::<i64>().ok().filter(|number| number.to_string() == *text);
    if set.contains(&member) {
        return;
    }
    let are_integers = set.iter().chain([&member]).all(|own| integer(own).is_some());
    let next = set.iter().position(|own| are_integers && integer(own) > integer(&member));
    set.insert(next.unwrap_or(set.len()), member);
}

#[test]
fn a_packed_set_has_the_order_of_the_last_release() {
    const ODD: [&str; 7] = ["", "x", "-0", "07", "-", "9223372036854775808", "-9223372036854775808"];
    let mut random = Random::new(9);
    for _ in 0..50 {
        let mut set = Editor::new(Collection::new(Kind::Set));
        let mut model: Vec<String> = Vec::new();
        for _ in 0..100 {
            let member = match random.below(40) {
                0 => ODD[random.below(ODD.len())].to_owned(),
                _ => (random.next() as i64 >> random.below(64)).to_string(),
            };
            assert_eq!(
                set.get(member.as_bytes()).is_some(),
                model.contains(&member),
                "{member} in {model:?}"
            );
            set.put(member.as_bytes(), &[]);
            add_as_released(&mut model, member);
            if random.below(3) > 0 {
                let member = model.remove(random.below(model.len()));
                assert!(set.delete(member.as_bytes()));
            }
            assert!(set.iter().map(|(member, _)| member).eq(model.iter().map(String::as_bytes)), "{model:?}");
            assert_eq!(set.flat().map(|it| it.1), Some(Outline::of(Kind::Set, set.packed().unwrap())));
        }
    }
}

#[test]
fn a_packed_hash_knows_its_count_and_its_first_deadline() {
    let mut random = Random::new(4);
    let mut hash = Editor::new(Collection::new(Kind::Hash));
    for _ in 0..2000 {
        // The longest field needs two bytes for its length.
        let field = vec![b'a' + random.below(2) as u8; [0, 1, 63, 64][random.below(4)]];
        match random.below(8) {
            0 => hash.collection.expire(random.below(5) as u64),
            1 | 2 => hash.apply(&Edit::Delete { field: &field }),
            _ => hash.put(&field, &record::with_deadline(random.below(9) as u64, b"v")),
        }
        let deadlines = hash.iter().map(|(_, value)| record::split_deadline(value).0);
        assert_eq!(hash.next_expiry(), deadlines.filter(|it| *it > 0).min().unwrap_or(0));
        assert_eq!(hash.len(), BTreeMap::from_iter(hash.iter()).len());
        assert!(hash.iter().all(|(field, value)| hash.get(field) == Some(value)));
    }
}

#[test]
fn bulk_loading_equals_one_edit_at_a_time() {
    for kind in [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet, Kind::Stream] {
        for (different, records) in [(50, 128), (400, 200), (3000, 4500)] {
            let mut random = Random::new(2);
            let mut builder = Builder::new(kind);
            let mut expected = Collection::new(kind);
            for _ in 0..records {
                let field = word(&mut random, different);
                let value = [random.below(5) as u8, 0];
                builder.add((&field, &value));
                expected.extend([(&field[..], &value[..])]);
            }
            let mut built = builder.finish(&Pace::new(&|| true)).unwrap().collection;
            for rank in [20, 0] {
                for edit in [0, usize::MAX].map(|rank| Edit::Insert { rank, element: b"end" }) {
                    built.apply(&edit);
                    expected.apply(&edit);
                }
                assert_eq!(built, expected);
                assert_eq!((built.sum(), built.bytes()), (expected.sum(), expected.bytes()), "{kind:?}");
                assert_eq!(built.packed(), expected.packed());
                assert!(built.expired(3).eq(expected.expired(3)));
                assert!(
                    kind == Kind::List
                        || expected.iter().all(|(field, value)| built.get(field) == Some(value))
                );
                built.apply(&Edit::Remove { ranks: rank..records / 8 + rank });
                expected.apply(&Edit::Remove { ranks: rank..records / 8 + rank });
            }
        }
    }
}

#[test]
fn a_removed_tree_goes_to_the_reclaimer_and_replaced_paths_do_not() {
    let mut old = Tree::default();
    for rank in 0..4000 {
        old.splice(rank..rank, Some((&[7; 900], &[])));
    }
    let mut new = old.clone();
    for rank in (0..4000).step_by(5) {
        new.splice(rank..rank + 1, Some((&[8; 900], &[])));
    }
    assert!(!old.frees_much());
    drop(old);
    assert!(new.frees_much());
}

#[test]
fn packed_collections_agree_with_a_vector_while_their_index_comes_and_goes() {
    for kind in [Kind::Hash, Kind::List, Kind::Set, Kind::SortedSet] {
        let mut random = Random::new(6);
        let mut collection = Collection::new(kind);
        let mut model: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
        let mut indexed = 0;
        for step in 0..1200 {
            let old = (step % 3 == 0).then(|| (collection.clone(), model.clone()));
            let number = random.below(120);
            let field = format!("{number:x>0$}", 4 + number % 61).into_bytes();
            let value = match kind {
                Kind::Hash => record::with_deadline(0, &field[..random.below(field.len())]).into_vec(),
                Kind::SortedSet => record::from_score(random.below(40) as f64 / 3.0).to_vec(),
                _ => Vec::new(),
            };
            let rank = random.below(model.len() + 1);
            let found = model.iter().position(|(own, _)| *own == field);
            assert_eq!(collection.get(&field), found.map(|rank| &model[rank].1[..]));
            if step % 40 == 0 || model.len() == 128 {
                collection.apply(&Edit::Remove { ranks: rank / 2..rank + 20 });
                model.drain(rank / 2..model.len().min(rank + 20));
            } else if kind == Kind::List {
                collection.apply(&Edit::Insert { rank, element: &field });
                model.insert(rank, (field, value));
            } else if step % 5 == 0 {
                collection.apply(&Edit::Delete { field: &field });
                model.retain(|(own, _)| *own != field);
            } else {
                collection.apply(&Edit::Put { field: &field, value: &value });
                match found {
                    Some(rank) => model[rank].1 = value,
                    None => model.push((field, value)),
                }
            }
            if kind == Kind::SortedSet {
                model.sort_by(|one, other| (&one.1, &one.0).cmp(&(&other.1, &other.0)));
                if let Some((member, score)) = model.get(rank) {
                    assert_eq!(collection.rank(record::ordinal_of(score), member), rank);
                }
            }
            let mut packed = Vec::new();
            model.iter().for_each(|(field, value)| record::put(&mut packed, (field, value)));
            assert_eq!(collection.packed(), Some(&packed[..]), "{kind:?} at step {step}");
            assert_eq!(collection.at(rank), Records(&packed).nth(rank));
            assert!(old.is_none_or(|(collection, model)| owned(&collection) == model));
            indexed += usize::from(collection.memory_bytes().is_some());
        }
        assert!((50..1150).contains(&indexed), "{kind:?}: {indexed}");
    }
}

#[test]
fn a_packed_hash_of_a_snapshot_may_have_a_long_record_or_a_cut_one() {
    for (value_bytes, cut_bytes) in [(300, 0), (50, 7)] {
        let mut packed = Vec::new();
        (0..40).for_each(|field| record::put(&mut packed, (&[field], &vec![0; value_bytes])));
        packed.truncate(packed.len() - cut_bytes);
        let mut hash = Collection::from_packed(Kind::Hash, &packed, Outline::of(Kind::Hash, &packed));
        hash.apply(&Edit::Put { field: &[9], value: b"\0new" });
        hash.apply(&Edit::Remove { ranks: 0..5 });
        assert_eq!(hash.get(&[9]), Some(&b"\0new"[..]));
    }
}

#[test]
fn a_short_ordinal_is_filled_with_zeros() {
    for length in 0..=8 {
        let mut bytes = [1, 2, 3, 4, 5, 6, 7, 8];
        bytes[length..].fill(0);
        assert_eq!(record::ordinal_of(&bytes[..length]), u64::from_be_bytes(bytes));
    }
}

/// Clocks that go back bring deadlines that are before those of masked fields.
#[test]
fn a_hash_that_masks_expired_fields_equals_one_from_which_they_were_deleted() {
    let mut random = Random::new(11);
    let mut masking = Collection::large(Kind::Hash);
    let mut deleting = Collection::large(Kind::Hash);
    let mut time = 100;
    let mut masked_steps = 0;
    for step in 0..6000 {
        let field = word(&mut random, 400);
        let deadline = if random.below(5) == 0 { 0 } else { time + 1 + random.below(6) as u64 };
        let value = record::with_deadline(deadline, &word(&mut random, 9));
        match random.below(200) {
            0..3 => {
                time += random.below(6) as u64;
                let expired: Vec<_> = deleting.expired(time).map(<[u8]>::to_vec).collect();
                assert_eq!(masking.count_expired(time), expired.len(), "step {step}");
                expired.iter().for_each(|field| deleting.apply(&Edit::Delete { field }));
                assert_eq!(masking.expiry_after(time), deleting.next_expiry(), "step {step}");
                masking.expire(time);
            }
            3 => time -= 3,
            4..6 => masking.purge(5),
            6 => {
                let mut edits = Vec::new();
                deleting.iter().for_each(|(field, value)| Edit::Put { field, value }.put(&mut edits));
                let loaded = Collection::of_edits(Kind::Hash, &edits, &Pace::new(&|| true)).unwrap();
                masking = if loaded.packed().is_some() { masking } else { loaded };
            }
            7..30 => [&mut masking, &mut deleting]
                .into_iter()
                .for_each(|it| it.apply(&Edit::Delete { field: &field })),
            _ => [&mut masking, &mut deleting]
                .into_iter()
                .for_each(|it| it.apply(&Edit::Put { field: &field, value: &value })),
        }
        let [found, expected] =
            [&masking, &deleting].map(|it| (it.len(), it.bytes(), it.sum(), it.next_expiry()));
        assert_eq!(found, expected, "step {step}");
        if masking.masked_fields() > 0 {
            masked_steps += 1;
            let field = word(&mut random, 400);
            let cursor = random.next() as u32;
            assert_eq!(masking.get(&field), deleting.get(&field), "step {step}");
            assert_eq!(masking.page(cursor, 5), deleting.page(cursor, 5), "step {step}");
            assert!(masking == deleting, "step {step}");
        }
    }
    assert!(masked_steps > 300, "{masked_steps}");
    masking.expire(u64::MAX);
    masking.purge(usize::MAX);
    assert_eq!((masking.masked_fields(), masking.next_expiry()), (0, 0));
    assert_rebuilds(&masking);
}

#[test]
fn a_long_range_is_removed_as_if_record_by_record() {
    let mut random = Random::new(13);
    for (kind, len) in [(Kind::SortedSet, 3000), (Kind::List, 10_000), (Kind::Stream, 10_000)] {
        let mut builder = Builder::new(kind);
        for number in 0..len {
            // Many members have the same score.
            let value = if kind == Kind::List {
                Vec::new()
            } else {
                record::from_score(random.below(9) as f64).to_vec()
            };
            builder.add((format!("m{number}").as_bytes(), &value));
        }
        let whole = builder.finish(&Pace::new(&|| true)).unwrap().collection;
        for ranks in [0..len, 0..len - 7, 5..len, 400..len - 300, 20..700] {
            let mut editor = Editor::new(whole.clone());
            editor.remove(ranks.clone());
            assert!(Edit::joined(&editor.edits).eq([Edit::Remove { ranks: ranks.clone() }]));
            let mut stepped = whole.clone();
            Edit::with_offsets(&editor.edits).for_each(|(_, edit)| stepped.apply(&edit));
            assert_eq!(
                (editor.sum(), editor.bytes()),
                (stepped.sum(), stepped.bytes()),
                "{kind:?} {ranks:?}"
            );
            assert!(editor.iter().eq(whole.range(0..ranks.start).chain(whole.range(ranks.end..len))));
            if kind == Kind::SortedSet {
                let has = |(rank, (member, _))| editor.get(member).is_some() != ranks.contains(&rank);
                assert!(whole.iter().enumerate().all(has), "{ranks:?}");
            }
        }
    }
}
