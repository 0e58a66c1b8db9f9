//! Made-up archives. Their bases are only names, because nothing here replays them.

mod forks;
mod losses;
mod size;

use std::fmt::Write as _;

use raft_core::core::{Entry, Index};

use crate::bucket::{Bucket, Location};
use crate::catalog::{Catalog, Shard, Stored};
use crate::flushes;
use crate::format::{Kind, Link, LogBuilder, Name, Timeline};
use crate::listing::Scope;
use crate::locator::Point;
use crate::reader::{Event, Reader};
use crate::retention::obsolete;
use crate::testing::entries;
use crate::verify::{Totals, verify};

fn timeline(began_ms: u64) -> Timeline {
    Timeline { cluster: 1, shard: 0, began_ms, group: 1 }
}

fn base(began_ms: u64, last: Index, time_ms: u64) -> Name {
    Name { timeline: timeline(began_ms), kind: Kind::Base, last, time_ms }
}

fn log(began_ms: u64, after: Index, last: Index, time_ms: u64) -> Name {
    Name { kind: Kind::Log { after, has_flush: false }, ..base(began_ms, last, time_ms) }
}

fn shard(names: &[Name]) -> Shard {
    let objects = names.iter().map(|&name| Stored { name, bytes: 1 });
    Catalog::of(objects.collect(), Vec::new()).clusters.remove(&1).unwrap().remove(&0).unwrap()
}

/// The base that stays, and the objects that go, for the timeline that has begun at `own`.
fn pruned(shard: &Shard, own: u64, oldest_ms: u64) -> Vec<(Name, Vec<Name>)> {
    let parts = obsolete(shard, timeline(own), oldest_ms, 100).into_iter();
    parts.map(|part| (part.kept.name, part.objects.iter().map(|it| it.name).collect())).collect()
}

struct Archive {
    bucket: Bucket,
    _folder: tempfile::TempDir,
}

impl Archive {
    fn new() -> Archive {
        let folder = tempfile::tempdir().unwrap();
        Archive {
            bucket: Bucket::open(&Location::Directory(folder.path().to_owned())).unwrap(),
            _folder: folder,
        }
    }

    /// Writes log objects, each with its time in seconds and its [`entries`], and a base with the
    /// first one. An object that begins with `start` begins a term.
    fn write(&self, timeline: Timeline, objects: &[(u64, &str)]) -> &Archive {
        let mut builder = LogBuilder::new(0, Link::default());
        let mut term = 1;
        for (position, (seconds, words)) in objects.iter().enumerate() {
            term += u64::from(words.starts_with("start"));
            for mut entry in entries(builder.last() + 1, words) {
                entry.id.term = term;
                builder.push(&entry);
            }
            let (name, object) = builder.finish(timeline, seconds * 1000, false);
            self.bucket.put(&name.to_string(), &object).unwrap();
            if position == 0 {
                self.bucket.put(&Name { kind: Kind::Base, ..name }.to_string(), b"").unwrap();
            }
            builder.begin_next();
        }
        self
    }

    fn reader(&self) -> Reader {
        self.reader_of(&Scope::Whole)
    }

    fn reader_of(&self, scope: &Scope) -> Reader {
        Reader::open(&self.bucket, None, scope, &mut |_| {}).unwrap()
    }

    /// The revision of a time in seconds, or of the latest moment for 0.
    fn at(&self, seconds: u64, timelines: &[Timeline]) -> Result<Index, String> {
        let reader = self.reader();
        let locator = reader.locator(0, timelines)?;
        let point = if seconds == 0 { locator.latest() } else { locator.at_time(seconds * 1000) };
        point.map(|Point { revision, .. }| revision)
    }

    #[track_caller]
    fn assert_refuses(&self, seconds: u64, part: &str) {
        let result = self.at(seconds, &[]);
        assert!(result.as_ref().is_err_and(|error| error.contains(part)), "{seconds}: {result:?}");
    }

    /// For each flush: its time, the time before it, and the revisions before it.
    fn advice(&self) -> String {
        let mut text = String::new();
        for (found, undo) in flushes::find(&self.reader(), &mut |_| {}) {
            let (time, count) = (found.flush.time.time_ms.unwrap(), undo.timelines.len());
            write!(text, "{time} {:?} {:?} {count};", undo.time_ms, undo.revisions).unwrap();
        }
        text
    }
}

#[test]
fn objects_that_overlap_form_one_range_and_a_marker_extends_it() {
    let logs = [log(1, 4, 9, 20), log(1, 6, 8, 19), log(1, 7, 12, 30), log(1, 12, 12, 50)];
    let shard = shard(&[&logs[..], &[base(1, 5, 10)]].concat());
    let [range] = &shard.ranges[..] else { panic!("{shard:?}") };
    assert!(range.logs_after(5).map(|it| it.name).eq([logs[0], logs[2]]));
    assert_eq!([9, 10, 50, 51].map(|time_ms| range.crossings(time_ms).len()), [0, 1, 1, 0]);
}

#[test]
fn a_writer_that_repeats_the_time_of_its_own_object_beside_a_later_twin_is_no_set_back() {
    let crossings = |second: Name| {
        let before = [base(1, 5, 2000), log(1, 4, 5, 2000), log(1, 5, 9, 15_000), second];
        let after = [log(1, 9, 10, 15_000), log(1, 9, 20, 19_000)];
        shard(&[&before[..], &after].concat()).ranges[0].crossings(16_000).len()
    };
    assert_eq!(crossings(log(1, 5, 9, 17_000)), 1);
    // A marker is what a writer leaves before a set-back.
    assert_eq!(crossings(log(1, 9, 9, 17_000)), 2);
}

#[test]
fn a_missing_object_is_a_gap_that_another_timeline_does_not_fill() {
    let names = [base(1, 5, 10), log(1, 5, 9, 20), log(2, 9, 12, 30), log(1, 12, 20, 50), base(1, 15, 40)];
    assert_eq!(shard(&names).gaps(), [(20, 40)]);
}

#[test]
fn entries_after_a_missing_object_or_without_a_base_are_stranded() {
    let range = [base(1, 5, 10), log(1, 5, 9, 20)];
    let stranded = |more| shard(&[&range[..], &[more]].concat()).stranded_until();
    assert_eq!(stranded(log(1, 9, 12, 30)), None);
    assert_eq!(stranded(base(1, 12, 30)), None);
    assert_eq!(stranded(log(1, 10, 12, 30)), Some(30));
    assert_eq!(stranded(log(1, 10, 12, 15)), Some(15));
    assert_eq!(stranded(log(1, 12, 12, 30)), Some(30));
    assert_eq!(stranded(log(2, 20, 24, 40)), Some(40));
}

#[test]
fn retention_keeps_what_the_oldest_moment_needs_and_the_last_base() {
    let old = [base(1, 5, 10), log(1, 5, 9, 20)];
    let new = [base(2, 20, 30), log(2, 20, 24, 35), log(2, 24, 30, 45), base(2, 26, 40)];
    let shard = shard(&[&old[..], &new].concat());
    assert_eq!(pruned(&shard, 2, 20), []);
    assert_eq!(pruned(&shard, 2, 39), [(new[0], old.to_vec())]);
    for oldest_ms in [40, 99] {
        assert_eq!(pruned(&shard, 2, oldest_ms), [(new[3], old.to_vec()), (new[3], new[..2].to_vec())]);
    }
}

#[test]
fn the_newest_base_stands_in_for_a_damaged_one_unless_an_earlier_base_of_its_range_could() {
    let old = [base(1, 1, 2), log(1, 1, 2, 3)];
    let new = [log(2, 2, 4, 20), log(2, 6, 12, 60), base(2, 9, 30), base(2, 10, 40), base(2, 11, 50)];
    let shard = shard(&[&old[..], &new].concat());
    let spares = |oldest_ms| {
        let parts = obsolete(&shard, timeline(2), oldest_ms, 100);
        Vec::from_iter(parts.iter().map(|part| part.spare.map(|it| it.name)))
    };
    assert_eq!(spares(5), [Some(new[4]), Some(new[4])]);
    assert_eq!(spares(45), [Some(new[4]), None]);
}

#[test]
fn retention_leaves_another_history_alone() {
    let names = [base(1, 5, 10), log(1, 5, 9, 20), base(2, 5, 30), log(2, 5, 6, 45)];
    let mut shard = shard(&names);
    assert_eq!(pruned(&shard, 2, 40), [(names[2], names[..2].to_vec())]);
    shard.branches.insert(Timeline::of_branch_note(&timeline(2).branch_note()).unwrap());
    assert_eq!((pruned(&shard, 2, 40), pruned(&shard, 1, 99)), (vec![], vec![]));
}

#[test]
fn a_base_with_a_wrong_time_neither_hastens_nor_stops_retention() {
    let behind = [base(1, 5, 50), log(1, 5, 9, 60), log(1, 9, 12, 2), base(1, 12, 2), log(1, 12, 14, 70)];
    assert_eq!(pruned(&shard(&behind), 1, 40), []);
    let ahead =
        [base(1, 5, 9000), log(1, 5, 9, 9000), log(1, 9, 12, 20), base(1, 12, 21), log(1, 12, 14, 70)];
    assert_eq!(pruned(&shard(&ahead), 1, 40), [(ahead[3], ahead[..2].to_vec())]);
}

#[test]
fn an_entry_counts_by_its_own_time_also_if_it_was_committed_late() {
    let archive = Archive::new();
    archive.write(timeline(1), &[(100, "a@99"), (110, "b@105 c d@107"), (120, "e@109 f@115"), (130, "")]);
    assert_eq!(
        [100, 105, 108, 109, 110, 130, 0].map(|it| archive.at(it, &[]).unwrap()),
        [1, 3, 4, 5, 5, 6, 6]
    );
}

#[test]
fn a_write_in_flight_at_the_end_of_a_timeline_comes_from_the_next_one() {
    let followed_by = |objects: &[(u64, &str)]| {
        let archive = Archive::new();
        archive.write(timeline(1), &[(100, "a@99"), (110, "b@105")]).write(timeline(125_000), objects);
        archive
    };
    let archive = followed_by(&[(125, "a@99"), (130, "b@105 c@109 d e@115")]);
    assert_eq!([108, 109, 110].map(|it| archive.at(it, &[]).unwrap()), [2, 4, 4]);
    assert_eq!(archive.at(110, &[timeline(1)]), Ok(2));

    let late_base = followed_by(&[(130, "a@99 b@105 c@109 e@115")]);
    assert_eq!(late_base.at(108, &[]), Ok(2));
    late_base.assert_refuses(109, "--at-revision 2 restores every write that was acknowledged");

    let set_back = followed_by(&[(125, "a@99"), (130, "b@105 back@60 c@70 d@128")]);
    assert_eq!(set_back.at(110, &[]), Ok(2));

    let other_history = followed_by(&[(125, "a@99"), (130, "staging@105 c@109")]);
    assert_eq!(other_history.at(110, &[]), Ok(2));
}

#[test]
fn a_time_that_the_clock_has_shown_twice_is_refused_with_both_revisions() {
    let archive = Archive::new();
    let objects =
        [(100, "a@99"), (104, ""), (7306, "b@7305"), (7308, ""), (110, "back@110"), (122, "c@111 flush@121")];
    archive.write(timeline(1), &objects);
    assert_eq!([archive.at(102, &[]), archive.at(0, &[])], [Ok(1), Ok(5)]);
    archive.assert_refuses(120, "Choose with --at-revision 1 or --at-revision 4");
    archive.assert_refuses(108, "Choose with --at-revision 1 or --at-revision 2");
    archive.assert_refuses(3000, "is after the end");
    assert_eq!(archive.advice(), "121000 None {0: 4} 0;");
}

#[test]
fn a_writer_that_has_missed_the_objects_of_another_one_sets_no_clock_back() {
    let overlapped_by = |objects: &[(u64, &str)]| {
        let archive = Archive::new();
        archive.write(timeline(1), &[(100, "a@99"), (108, "b@104"), (112, "")]);
        archive.write(timeline(1), &[&[(100, "a@99")], objects].concat());
        archive
    };
    let archive = overlapped_by(&[(105, "b@104 c@105"), (105, "d"), (130, "e@120")]);
    assert_eq!([103, 104, 110, 119, 120].map(|it| archive.at(it, &[])), [1, 2, 4, 4, 5].map(Ok));
    assert_eq!(overlapped_by(&[(105, "b@104 c@105")]).at(110, &[]), Ok(3));

    let set_back = overlapped_by(&[(105, "b@104 c@105"), (107, "d@106"), (130, "e@120")]);
    set_back.assert_refuses(110, "the clock of the cluster was set back");
}

#[test]
fn a_write_in_the_first_object_after_a_set_back_is_a_candidate() {
    let ahead = [(100, "a@99"), (104, ""), (706, ""), (130, "b@115")];
    Archive::new().write(timeline(1), &ahead).assert_refuses(120, "--at-revision 1 or --at-revision 2");
    let behind = [(100, "a@99"), (1000, ""), (500, "b@499"), (1200, "")];
    Archive::new().write(timeline(1), &behind).assert_refuses(1050, "--at-revision 1 or --at-revision 2");
}

#[test]
fn while_following_a_time_selects_a_state_only_between_writes() {
    let archive = Archive::new();
    let objects = [
        (100, "a@99"),
        (104, "follow@102 copied"),
        (106, "copied"),
        (108, "follow"),
        (110, ""),
        (112, "flush follow"),
    ];
    archive.write(timeline(1), &[&objects[..], &[(120, "detach@115 b@118")]].concat());
    assert_eq!([101, 104, 106, 107, 110, 116].map(|it| archive.at(it, &[]).unwrap()), [1, 3, 4, 5, 5, 8]);
    archive.assert_refuses(103, "--at-revision 2 or --at-revision 3");
    archive.assert_refuses(105, "--at-revision 3 or --at-revision 4");
    archive.assert_refuses(111, "--at-revision 5 or --at-revision 7");
}

#[test]
fn the_advice_for_a_flush_selects_the_entry_before_it_in_each_shard() {
    let archive = Archive::new();
    let of = |shard| Timeline { shard, group: 2 + u64::from(shard), ..timeline(1) };
    archive.write(of(0), &[(100, "a@99"), (160, "b@105 flush@110 c@130 flush@150")]);
    archive.write(of(1), &[(100, "a@99"), (160, "flush@111 b@150 flush@151")]);
    archive.write(of(2), &[(100, "a@99"), (160, "b@120")]);
    let [first, second] = ["Some(109999) {0: 2, 1: 1, 2: 1} 0", "None {0: 4, 1: 3, 2: 2} 0"];
    assert_eq!(archive.advice(), format!("110000 {first};111000 {first};150000 {second};151000 {second};"));
}

#[test]
fn a_moment_of_two_histories_needs_a_timeline_and_one_of_two_writers_does_not() {
    let (original, copy) = (timeline(1), timeline(105_000));
    let objects = [(90, "a@89"), (110, "b@108"), (120, "c@115 flush@117")];
    let archive = Archive::new();
    archive.write(original, &objects).write(copy, &objects[..2]);
    assert_eq!([archive.at(109, &[]), archive.at(0, &[])], [Ok(2), Ok(4)]);

    let archive = Archive::new();
    archive.write(original, &objects).write(copy, &[(106, "a@89"), (130, "staging@107 more@110 more")]);
    assert_eq!(archive.at(91, &[]), Ok(1));
    for seconds in [104, 109, 125, 0] {
        archive.assert_refuses(seconds, &format!("--timeline {}", original.id()));
    }
    assert_eq!([109, 0].map(|it| archive.at(it, &[original])), [Ok(2), Ok(4)]);
    assert_eq!(archive.advice(), "117000 Some(116999) {0: 3} 1;");
    let later = timeline(140_000);
    archive.write(later, &[(140, "a@89")]).assert_refuses(0, &format!("--timeline {}", later.id()));
}

#[test]
fn a_timeline_ends_where_two_histories_continue_it() {
    let archive = Archive::new();
    archive.write(timeline(1), &[(100, "a@99"), (110, "b@108")]);
    archive.write(timeline(1), &[(100, "a@99"), (111, "staging@107 more"), (120, "more@115")]);
    assert_eq!(archive.at(100, &[]), Ok(1));
    for seconds in [109, 119, 0] {
        archive.assert_refuses(seconds, "have both continued timeline");
    }
}

#[test]
fn a_base_without_its_log_has_a_revision_but_no_moment() {
    let archive = Archive::new();
    archive.bucket.put(&base(1, 7, 100_000).to_string(), b"").unwrap();
    assert_eq!(archive.at(0, &[]), Ok(7));
    assert_eq!(archive.reader().locator(0, &[]).unwrap().at_revision(7).unwrap().revision, 7);
    archive.assert_refuses(100, "--at-revision 7 restores a base");
}

#[test]
fn verify_excuses_a_replaced_marker_but_no_other_object_that_is_gone() {
    let archive = Archive::new();
    archive.write(timeline(1), &[(100, "a@99"), (110, "b@105"), (120, "c@115"), (130, "")]);
    let reader = archive.reader();
    let gone = [log(1, 1, 2, 110_000), log(1, 3, 3, 130_000)].map(|name| name.to_string());
    gone.iter().for_each(|name| archive.bucket.delete(name).unwrap());
    let mut totals = Totals::default();
    let mut problems = String::new();
    let mut report = |event| {
        if let Event::Damage(problem) = event {
            problems += &problem;
        }
    };
    verify(&reader, &mut totals, &mut report).unwrap();
    assert_eq!((gone.map(|name| problems.contains(&name)), totals.objects), ([true, false], 2), "{problems}");
}
