//! Long archives: spans, skipped listings, packs, and reads ahead.

use std::collections::BTreeMap;

use super::*;
use crate::ahead::Ahead;
use crate::logs::Logs;
use crate::packer::Packer;
use crate::{listing, objects, pack, retention};

/// Six made-up log objects fit into such a pack.
const PACK_BYTES: usize = 900;

impl Archive {
    /// Entry `n` is alone in its object, and both have the time `1000 + 2 * n` seconds.
    fn steady(count: u64) -> Archive {
        Archive::of(&writes(1002, count))
    }

    fn of(objects: &[(u64, String)]) -> Archive {
        let archive = Archive::new();
        archive.write(timeline(1), &Vec::from_iter(objects.iter().map(|(time, words)| (*time, &**words))));
        archive
    }

    fn step(&self, packer: &mut Packer, most_bytes: usize) -> std::io::Result<bool> {
        packer.step(&self.bucket, log(1, 9999, 9999, 1 << 40), most_bytes)
    }

    fn pack(&self) {
        let mut packer = Packer::default();
        while self.step(&mut packer, PACK_BYTES).unwrap() {}
    }

    /// The revision of a time, by a listing of only what that time needs.
    fn listed_at(&self, time_ms: u64) -> Result<Index, String> {
        let reader = self.reader_of(&Scope::Moment { time_ms: Some(time_ms), revisions: BTreeMap::new() });
        let point = reader.locator(0, &[])?.at_time(time_ms)?;
        Ok(point.revision)
    }

    fn names(&self, part: &str) -> Vec<String> {
        self.bucket.list("").unwrap().into_iter().map(|it| it.name).filter(|it| it.contains(part)).collect()
    }
}

fn writes(from_seconds: u64, count: u64) -> Vec<(u64, String)> {
    (0..count).map(|n| from_seconds + 2 * n).map(|seconds| (seconds, format!("a@{seconds}"))).collect()
}

fn entries_of(reader: &Reader) -> std::io::Result<Vec<Index>> {
    let range = &reader.shards[&0].ranges[0];
    let mut logs = Logs::new(&reader.bucket, range, 0, range.last);
    std::iter::from_fn(|| logs.read().transpose()).map(|it| Ok(it?.1.entries[0].id.index)).collect()
}

/// The problems of log objects.
fn problems(reader: &Reader) -> Vec<String> {
    let mut all = Vec::new();
    let mut report = |event| all.extend(if let Event::Damage(it) = event { Some(it) } else { None });
    verify(reader, &mut Totals::default(), &mut report).unwrap();
    all.retain(|problem| !problem.contains("/base/"));
    all
}

#[test]
fn each_time_selects_the_same_state_through_spans_and_packs() {
    let one = |seconds, words: &str| vec![(seconds, words.to_owned())];
    let followed =
        Vec::from_iter((0..14).map(|n| (124 + 2 * n, ["copied follow", ""][n as usize % 2].to_owned())));
    for objects in [
        [writes(100, 9), one(120, "flush@119"), writes(150, 20)].concat(),
        [writes(100, 10), one(122, "follow@121"), followed, one(160, "detach@159"), writes(162, 8)].concat(),
        [writes(100, 4), writes(118, 20), one(157, ""), one(148, "back@148"), writes(150, 20)].concat(),
    ] {
        let mut archive = Archive::of(&objects);
        let states = |archive: &Archive| {
            let reader = archive.reader();
            let at = |seconds: u64| {
                reader.locator(0, &[]).unwrap().at_time(seconds * 1000).ok().map(|it| it.revision)
            };
            (Vec::from_iter((98..192).map(at)), archive.advice())
        };
        let expected = states(&archive);
        archive.bucket.page_objects = 16;
        assert!(archive.reader().shards[&0].objects.iter().any(|it| it.name.is_span()));
        assert_eq!(states(&archive), expected);
        archive.step(&mut Packer::default(), PACK_BYTES * 2).unwrap();
        assert_eq!(states(&archive), expected);
        archive.pack();
        assert!(archive.names("/log/").len() < objects.len() / 2, "{:#?}", archive.names(""));
        assert_eq!(states(&archive), expected);
    }
}

#[test]
fn a_listing_skips_the_log_that_its_moment_does_not_need() {
    let mut archive = Archive::steady(300);
    archive.bucket.page_objects = 20;
    for last in (20..300).step_by(20) {
        archive.bucket.put(&base(1, last, (1000 + 2 * last) * 1000).to_string(), b"").unwrap();
    }
    let at_time = Scope::Moment { time_ms: Some(1_301_000), revisions: BTreeMap::new() };
    let listed = [&Scope::LATEST, &at_time, &Scope::Whole].map(|scope| {
        let mut names = 0;
        listing::list(&archive.bucket, "", scope, &mut |page| names += page).unwrap();
        names
    });
    assert_eq!(listed, [56, 216, 315]);
    assert_eq!(
        archive.reader_of(&at_time).locator(0, &[]).unwrap().at_time(1_301_000).unwrap().revision,
        150
    );
    assert_eq!(entries_of(&archive.reader_of(&Scope::LATEST)).unwrap(), Vec::from_iter(1..=300));
    archive.bucket.delete(&archive.names("/log/")[99]).unwrap();
    assert!(
        entries_of(&archive.reader_of(&Scope::LATEST)).unwrap_err().to_string().contains("has entry 100")
    );
    let old = obsolete(&archive.reader().shards[&0], timeline(1), 1_085_000, 2_000_000);
    assert_eq!(old[0].count(), 39 + 2);
    // The base that stays is only a name, so a log object stands in for it.
    let kept = Stored { name: log(1, 39, 40, 1_080_000), bytes: 0 };
    let part = retention::Obsolete { kept, spare: None, objects: old[0].objects.clone() };
    retention::remove(&archive.bucket, &[part], || false).unwrap();
    assert_eq!(archive.names("/log/")[0], kept.name.to_string());
}

#[test]
fn a_listing_does_not_skip_the_set_back_of_a_clock_that_has_dated_two_bases() {
    let back = vec![(1200, "back@1200".to_owned())];
    let mut archive =
        Archive::of(&[writes(1002, 30), writes(5000, 60), back, writes(1202, 60), writes(6000, 60)].concat());
    archive.bucket.page_objects = 20;
    for (last, seconds) in [(35, 5008), (40, 5018), (210, 6116)] {
        archive.bucket.put(&base(1, last, seconds * 1000).to_string(), b"").unwrap();
    }
    assert!(archive.listed_at(1_251_000).unwrap_err().contains("was set back"));
}

#[test]
fn a_time_in_the_pack_after_a_skipped_log_does_not_need_that_log() {
    let mut archive = Archive::steady(300);
    let mut packer = Packer::default();
    while archive.step(&mut packer, 10 * PACK_BYTES).unwrap() {}
    let packs = archive.names("pack");
    let after = Name::parse(&packs[2]).unwrap().after();
    for last in [after + 20, after + 22] {
        archive.bucket.put(&base(1, last, (1000 + 2 * last) * 1000).to_string(), b"").unwrap();
    }
    archive.bucket.delete(&packs[1]).unwrap();
    archive.bucket.page_objects = 5;
    assert_eq!(archive.listed_at((1001 + 2 * (after + 30)) * 1000), Ok(after + 30));
}

#[test]
fn an_object_that_was_packed_passes_its_check_until_the_pack_is_lost() {
    let archive = Archive::steady(20);
    let object = Stored { name: log(1, 2, 3, 1_006_000), bytes: 0 };
    archive.pack();
    objects::check(&archive.bucket, &object).unwrap();
    archive.bucket.delete(&archive.names("pack")[0]).unwrap();
    assert!(objects::check(&archive.bucket, &object).is_err());
}

#[test]
fn a_reader_finds_the_objects_that_were_packed_after_its_listing() {
    for page_objects in [8, 1000] {
        let mut archive = Archive::steady(40);
        archive.bucket.page_objects = page_objects;
        archive.bucket.concurrency = 4;
        let reader = archive.reader();
        archive.pack();
        assert_eq!(entries_of(&reader).unwrap(), Vec::from_iter(1..=40));
        assert_eq!(problems(&reader), [""; 0]);
        let mut seen = Vec::new();
        let note = |entry: &Entry| {
            seen.push(entry.id.index);
            None::<()>
        };
        reader.locator(0, &[]).unwrap().find_back(&reader.shards[&0].ranges[0], 40, note).unwrap();
        assert_eq!(seen, Vec::from_iter((1..=40).rev()));
    }
}

#[test]
fn no_object_is_removed_for_a_damaged_pack_and_a_damaged_object_is_not_packed() {
    let archive = Archive::steady(20);
    let names = archive.names("/log/");
    archive.step(&mut Packer::default(), PACK_BYTES).unwrap();
    archive.bucket.put(&archive.names("pack")[0], b"damaged").unwrap();
    assert!(archive.step(&mut Packer::default(), PACK_BYTES).is_err());
    assert_eq!(archive.names("/log/"), names);
    archive.bucket.put(&names[10], b"damaged").unwrap();
    archive.pack();
    let pack = archive.names("pack").pop().unwrap();
    archive.bucket.put(&pack, b"damaged").unwrap();
    let found = problems(&archive.reader());
    assert!(found.len() == 2 && found[0].contains(&names[10]) && found[1].contains(&pack), "{found:?}");
}

#[test]
fn a_pack_that_is_cut_changed_or_renamed_is_refused() {
    let archive = Archive::steady(6);
    archive.pack();
    let name = Name::parse(&archive.names("pack")[0]).unwrap();
    let parts = objects::fetch(&archive.bucket, &Stored { name, bytes: 0 }).unwrap().parts;
    let mut bytes = Vec::new();
    pack::write(&mut bytes, parts.iter()).unwrap();
    for at in 0..bytes.len() {
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << (at % 8);
        assert!([flipped, bytes[..at].to_vec()].into_iter().all(|it| pack::read(&name, &it.into()).is_err()));
    }
    assert!(pack::read(&Name { last: 7, ..name }, &bytes.into()).is_err());
}

#[test]
fn another_history_beside_a_pack_is_a_fork() {
    let archive = Archive::steady(20);
    archive.pack();
    archive.write(timeline(1), &[(1002, "a@1002"), (1005, "staging@1005")]);
    archive.assert_refuses(0, "have both continued timeline");
}

#[test]
fn a_fork_begins_before_the_objects_that_a_copy_has_replaced() {
    // With `start`, the copy begins another term in each object.
    for (common, replaced, copy) in [(2, 1, "copy"), (2, 3, "start"), (100, 1, "copy"), (100, 5, "copy")] {
        let archive = Archive::new();
        let parted = 1000 + 2 * common;
        for (key, end) in [("production", 2000), (copy, 2001)] {
            let mut objects = writes(1002, common);
            objects.push((parted + 2, format!("start@{} {key}", parted + 1)));
            objects.extend((2..=replaced).map(|n| (parted + 2 * n, key.to_owned())));
            objects.push((end, key.to_owned()));
            archive.write(timeline(1), &Vec::from_iter(objects.iter().map(|(time, it)| (*time, &**it))));
        }
        assert_eq!(archive.at(parted, &[]), Ok(common));
        archive.assert_refuses(parted + 2, "have both continued timeline");
    }
}

#[test]
fn the_objects_that_are_read_ahead_are_bounded_by_number_and_size() {
    let mut archive = Archive::new();
    archive.bucket.concurrency = 4;
    for (bytes, most) in [(1, 32), (2 << 20, 2)] {
        let asked = std::cell::Cell::new(0);
        let objects = (1..=200)
            .inspect(|last| asked.set(*last))
            .map(|last| Ok(Stored { name: base(1, last, 0), bytes }));
        let results = Ahead::new(&archive.bucket, objects, |_, it| Ok(it.name.last));
        assert_eq!(results.map(|it| asked.get() + 1 - it.unwrap().1.unwrap()).max(), Some(most));
    }
}
