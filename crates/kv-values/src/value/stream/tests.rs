//! Streams against a map of their records, their memory, and what nodes of 0.5.0 compare.

use std::collections::BTreeMap;

use moon_testkit::random::Random;

use super::*;
use crate::checksum::checksum;
use crate::value::{Kind, Pace};

/// Returns a stream whose entries are 7 ms apart. `words` makes the names and values of each.
fn filled(count: u64, words: impl Fn(u64) -> String) -> Editor {
    let mut editor = Editor::new(Collection::new(Kind::Stream));
    for number in 0..count {
        let id = Id::new(1_800_000_000_000 + 7 * number, 0);
        let words = words(number);
        let words = Vec::from_iter(words.split(' ').map(str::as_bytes));
        StreamEditor(&mut editor).add(id, words.chunks(2).map(|pair| (pair[0], pair[1])));
        StreamEditor(&mut editor).set_facts(Facts { last: id, added: number + 1, ..Facts::default() });
    }
    editor
}

fn event(number: u64) -> String {
    let [device, heat, wet, battery, signal] = [5000, 9, 31, 100, 20].map(|range| number % range);
    let (heat, wet, signal) = (20 + heat, 40 + wet, 60 + signal);
    format!(
        "device_id {device} temperature {heat} humidity {wet} battery_level {battery} \
         signal_strength -{signal} status ok"
    )
}

#[test]
fn the_hash_the_size_and_the_snapshot_of_a_stream_are_those_of_0_5_0() {
    let mut editor = filled(500, event);
    for (index, id) in Vec::from_iter(Stream(&editor).ids(0..300)).into_iter().enumerate() {
        let pending = Pending { consumer: vec![index as u8 % 3], delivered: index as u64, deliveries: 1 };
        StreamEditor(&mut editor).assign(b"g", id, &pending);
    }
    editor.remove(10..90);
    let (part, len) = editor.part(0, usize::MAX);
    assert_eq!((editor.sum(), editor.bytes()), (343858232403593913, 61546));
    assert_eq!((len, checksum(&part, 0)), (1021, 4663973448633450810));
}

#[test]
fn entries_with_the_same_names_take_little_memory_and_others_about_their_bytes() {
    let wide =
        |number| Vec::from_iter((0..30).map(|it| format!("measurement_{it} {}", number * it))).join(" ");
    let cases: [(&dyn Fn(u64) -> String, usize); 8] = [
        // Redis takes 26 bytes for each of the first two.
        (&event, 24),
        (&|number| format!("sensor {} temperature {} unit celsius", number % 50, number % 37), 22),
        (&|number| format!("n {number}"), 11),
        (&wide, 120),
        (&|number| format!("name{number} value other{number} {number}"), 45),
        (&|_| format!("json {}", "x".repeat(300)), 370),
        (&|_| format!("json {}", "x".repeat(1500)), 1650),
        (&|_| format!("json {}", "x".repeat(5000)), 5250),
    ];
    for (words, most_bytes) in cases {
        let bytes = filled(3000, words).memory_bytes().unwrap() / 3000;
        assert!(bytes <= most_bytes, "{bytes} bytes for {:.80}", words(7));
    }
}

#[test]
fn the_entries_that_deletions_leave_share_their_leaves_again() {
    let mut editor = filled(5000, event);
    let ids = Vec::from_iter(Stream(&editor).ids(0..5000));
    for id in ids.chunks(50).flat_map(|ids| &ids[1..]) {
        StreamEditor(&mut editor).delete(*id);
    }
    let bytes = editor.memory_bytes().unwrap() / 100;
    assert!(bytes <= 40, "{bytes}");
}

/// Returns the value of an entry: mostly with the usual names, and sometimes malformed.
fn any_pairs(random: &mut Random) -> Vec<u8> {
    let texts = ["", "0", "-0", "07", "-31", "4096", "ok", "4611686018427387903", "-9223372036854775808"];
    let wide = "w".repeat(200);
    let names: &[&str] = match random.below(20) {
        0 => return [&[][..], &[3, 0, b'a'], &[3, 1, b'a', b'1', 9], &[0xff]][random.below(4)].to_vec(),
        1 => &["a"],
        2 => &["a", "", "c", "d"],
        3 | 4 => &[&wide, "b"],
        _ => &["a", "", "c"],
    };
    let mut pairs = Vec::new();
    for name in names {
        let long = "x".repeat(random.below(3000));
        let value = if random.below(60) == 0 { &long } else { texts[random.below(texts.len())] };
        record::put(&mut pairs, (name.as_bytes(), value.as_bytes()));
    }
    pairs
}

#[test]
fn any_edits_agree_with_a_map_and_with_plain_leaves_and_old_versions_stay() {
    for seed in 0..4 {
        let mut random = Random::new(seed);
        let mut editor = Editor::new(Collection::new(Kind::Stream));
        let mut model = BTreeMap::new();
        let mut versions = Vec::new();
        for step in 1..=4000 {
            let [milliseconds, sequence] = [[300, 300, 30, 3][seed as usize], 8]
                .map(|count| [0, 1 << 40, u64::MAX - 300][random.below(3)] + random.below(count) as u64);
            let id = Id::new(milliseconds, sequence).0.to_be_bytes();
            let (mut name, pairs) = match random.below(4) {
                0 => {
                    (field(b'p', &[&[random.below(2) as u8]], &id), value(&[random.below(9) as u64, 1], &[]))
                }
                _ => (field(b'e', &[], &id), any_pairs(&mut random)),
            };
            if random.below(50) == 0 {
                name.resize([1, 9, 16, 18][random.below(4)], 0);
            }
            if random.below(10) < if step > 3000 { 1 } else { 8 } {
                editor.put(&name, &pairs);
                model.insert(name.clone(), pairs);
            } else {
                let start = random.below(model.len() + 1);
                let count = if random.below(100) == 0 { 60 } else { 1 };
                let gone = Vec::from_iter(model.keys().skip(start).take(count).cloned());
                match &gone[..] {
                    [only] => assert!(editor.delete(only)),
                    _ => editor.remove(start..start + gone.len()),
                }
                gone.iter().for_each(|name| drop(model.remove(name)));
            }
            assert_eq!(editor.get(&name), model.get(&name).map(Vec::as_slice), "seed {seed}");
            if step % 250 == 0 {
                versions.push((editor.collection.clone(), model.clone(), editor.edits.len()));
            }
        }
        for (stream, model, edit_bytes) in versions {
            assert!(
                stream.iter().eq(model.iter().map(|(name, value)| (&name[..], &value[..]))),
                "seed {seed}"
            );
            assert!(model.keys().enumerate().all(|(rank, name)| stream.rank(0, name) == rank), "seed {seed}");
            let plain = Collection::of_edits(Kind::Pieces, &editor.edits[..edit_bytes], &Pace::new(&|| true));
            assert_eq!(plain.map(|it| (it.sum(), it.bytes())), Some((stream.sum(), stream.bytes())));

            let own = model.iter().filter(|(name, _)| name.len() == 22 && name.starts_with(b"p\0\0\0\x01\0"));
            let mut idle = Vec::from_iter(own.map(|(name, value)| (pending(value).delivered, Id::of(name))));
            idle.sort();
            let all = stream.as_large().unwrap().deliveries(prefix(b'p', &[&[0]]).to_vec());
            let all = all.filter(|(_, id)| id.len() == 16).map(|(time, id)| (time, Id::of(id)));
            assert_eq!(Vec::from_iter(all), idle, "seed {seed}");
        }
    }
}

#[test]
fn the_index_of_deliveries_is_loaded_with_the_records_and_counts_as_memory() {
    let mut editor = Editor::new(Collection::new(Kind::Stream));
    for number in 0..2000 {
        let pending = Pending { consumer: b"c".to_vec(), delivered: 5000 - number, deliveries: 1 };
        StreamEditor(&mut editor).assign(b"g", Id::new(number, 0), &pending);
    }
    let loaded = Collection::large_of(Kind::Stream, &editor.edits);
    let idle = |least| Vec::from_iter(Stream(&loaded).idle(b"g", 5000, least).map(|id| id.milliseconds()));
    assert_eq!([idle(1998), idle(2000), idle(9000)], [vec![1999, 1998], vec![], vec![]]);
    assert!(loaded.memory_bytes().unwrap() > loaded.bytes() + 2000 * 30);

    StreamEditor(&mut editor).delete_group(b"g");
    assert_eq!(editor.memory_bytes(), Collection::new(Kind::Stream).memory_bytes());
}
