//! Versions with a journal, against collections that never had one.

use std::sync::atomic::{AtomicBool, Ordering};

use moon_testkit::random::Random;

use super::*;
use crate::tunable::CHOICE;
use crate::value::record::{from_score, with_deadline};
use crate::value::{Collection, Kind};

fn filled(kind: Kind, len: u64) -> Collection {
    let mut collection = Collection::large(kind);
    for number in 0..len {
        collection.apply(&Edit::Put { field: &number.to_be_bytes(), value: &value(kind, number) });
    }
    collection
}

fn value(kind: Kind, number: u64) -> Vec<u8> {
    match kind {
        Kind::Hash => {
            with_deadline(number % 3 * number, &vec![1; [9, 70, 1500][number as usize % 41 / 20]]).to_vec()
        }
        Kind::SortedSet => from_score((number % 50) as f64).to_vec(),
        _ => Vec::new(),
    }
}

/// Makes one edit, at random, in both.
fn edit(both: [&mut Collection; 2], random: &mut Random) {
    let field = random.below(300).to_be_bytes();
    let value = value(both[0].kind(), random.below(1000) as u64);
    let rank = random.below(200);
    let edit = match random.below(10) {
        0 => Edit::Remove { ranks: rank..rank + 3 },
        1 | 2 => Edit::Delete { field: &field },
        _ => Edit::Put { field: &field, value: &value },
    };
    both.into_iter().for_each(|collection| collection.apply(&edit));
}

fn totals(it: &Collection) -> impl PartialEq + std::fmt::Debug + use<> {
    (it.len(), it.bytes(), it.sum(), it.next_expiry())
}

/// The model of each version is a collection that never had a journal.
#[test]
fn every_version_keeps_its_contents_whichever_is_edited_read_or_dropped() {
    for (seed, kind) in (0..30).zip([Kind::Hash, Kind::Set, Kind::SortedSet].into_iter().cycle()) {
        CHOICE.set(Some(seed));
        let mut random = Random::new(seed + 1);
        let mut versions = vec![(filled(kind, 200), filled(kind, 200))];
        for _ in 0..300 {
            let any = random.below(versions.len());
            match random.below(12) {
                0 => assert_eq!(versions[any].0, versions[any].1, "seed {seed}"),
                1 => assert_eq!(versions[any].0.clone().for_reading(), versions[any].1, "seed {seed}"),
                2..6 if versions.len() > 1 => drop(versions.remove(any.min(versions.len() - 2))),
                step => {
                    let (own, mut model) = versions[if step == 6 { any } else { versions.len() - 1 }].clone();
                    let mut own = own.for_editing();
                    (0..random.below(6)).for_each(|_| edit([&mut own, &mut model], &mut random));
                    // Its entry is undone, or its command has failed.
                    if step == 8 {
                        own.rest();
                        own.discard();
                    } else if step != 7 {
                        own.rest();
                        assert_eq!(totals(&own), totals(&model), "seed {seed}");
                        versions.push((own, model));
                    }
                }
            }
        }
        versions.iter().for_each(|(own, model)| assert_eq!(own, model, "seed {seed}"));
    }
}

#[test]
fn an_edit_copies_no_node_of_the_version_before_unless_that_is_read() {
    let mut stored = filled(Kind::Set, 5000);
    let mut add = |member: u64, is_read: bool| {
        let mut edited = stored.clone().for_editing();
        edited.take_allocated();
        edited.apply(&Edit::Put { field: &member.to_be_bytes(), value: &[] });
        let allocated = edited.take_allocated();
        edited.rest();
        assert!(!is_read || stored.get(&member.to_be_bytes()).is_none());
        stored = edited;
        allocated > 100
    };
    assert!(add(5000, false), "it has no journal yet");
    assert!(!add(5001, false) && !add(5002, true) && !add(5003, false));
    let copying = (5004..6000).filter(|member| add(*member, false)).count();
    assert_eq!(copying, PAUSE_VERSIONS.get() + 1);
}

#[test]
fn an_old_bookmark_keeps_a_bounded_journal_and_none_keeps_nothing() {
    let mut large = Shared::new(Large::new(Kind::Set));
    for member in (0..5000_u64).map(u64::to_be_bytes) {
        let large = Shared::make_mut(&mut large);
        large.set(&large.find(&member), &member, Some(&[]), None);
    }
    let old = Bookmark::first(&mut large).unwrap();
    let mut writer = old.writer().unwrap();
    let members = (5000..50_000_u64).map(u64::to_be_bytes);
    let edits = members.take_while(|it| writer.set(&writer.large.find(it), it, Some(&[]))).count();
    assert!((1..=large.memory_bytes() / EDIT_WEIGHT).contains(&edits), "{edits}");
    let newest = writer.bookmark().unwrap();
    drop(old);
    assert_eq!(newest.journal.lock(|it| Vec::from_iter(it.segments.iter().map(|it| it.undo.len()))), [0]);
}

#[test]
fn the_edits_of_a_failed_command_or_an_undone_entry_take_no_memory() {
    for has_bookmark in [false, true] {
        let mut large = Shared::new(Large::new(Kind::Set));
        for member in (0..5000_u64).map(u64::to_be_bytes) {
            let large = Shared::make_mut(&mut large);
            large.set(&large.find(&member), &member, Some(&[]), None);
        }
        let stored = Bookmark::first(&mut large).unwrap();
        let mut writer = stored.writer().unwrap();
        for member in (5000..5100_u64).map(u64::to_be_bytes) {
            assert!(writer.set(&writer.large.find(&member), &member, Some(&[])));
        }
        let bookmark = has_bookmark.then(|| writer.bookmark().unwrap());
        drop(writer);
        bookmark.map(Shared::new).into_iter().for_each(Bookmark::discard);
        let undo = |it: &Journal| Vec::from_iter(it.segments.iter().map(|it| it.undo.capacity()));
        assert_eq!(stored.journal.lock(|it| (it.newest().len(), undo(it))), (5000, vec![0]));
    }
}

#[test]
fn readers_on_other_threads_see_whole_versions() {
    crate::tunable::use_small_limits();
    let published = Spin::new((filled(Kind::SortedSet, 200), filled(Kind::SortedSet, 200)));
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            crate::tunable::use_small_limits();
            while !is_done.load(Ordering::Relaxed) {
                let (own, model) = published.lock(|it| it.clone());
                assert_eq!(own.for_reading(), model);
            }
        });
        let mut random = Random::new(7);
        for _ in 0..2000 {
            let (own, mut model) = published.lock(|it| it.clone());
            let mut own = own.for_editing();
            (0..5).for_each(|_| edit([&mut own, &mut model], &mut random));
            own.rest();
            drop(published.lock(|it| std::mem::replace(it, (own, model))));
        }
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn an_undo_log_is_counted_while_a_version_needs_it() {
    let mut large = Large::new(Kind::Set);
    (0..9000_u64)
        .map(u64::to_be_bytes)
        .for_each(|field| large.set(&large.find(&field), &field, Some(&[]), None));
    let first = Bookmark::first(&mut Shared::new(large)).unwrap();
    let mut writer = first.writer().unwrap();
    for field in (0..200_u64).map(u64::to_be_bytes) {
        assert!(writer.set(&writer.large.find(&field), &field, None));
    }
    let last = writer.bookmark().unwrap();
    let counted = || last.journal.lock(|journal| journal.counted.bytes());
    assert!(counted() > 20_000 && UNDO_LOGS.bytes() >= counted(), "{}", counted());
    drop(first);
    assert_eq!(counted(), 0);
}
