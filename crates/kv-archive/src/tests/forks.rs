//! A node and its copy have both continued a timeline, and each leaves it for a branch, or fails.

use super::{Archive, log, timeline};
use crate::branches::{is_irreplaceable, note_discard, resolve};
use crate::format::Timeline;
use crate::reader::Event;
use crate::verify::{Totals, verify};

impl Archive {
    /// The last uploads into the first timeline have these seconds. The copy has more entries.
    fn forked(original: u64, copy: u64) -> Archive {
        let archive = Archive::new();
        archive.write(timeline(1), &[(80, "a@79"), (102, "production@101"), (original, "more")]);
        archive.write(timeline(1), &[(80, "a@79"), (103, "staging@101 more"), (copy, "more")]);
        archive
    }

    /// Writes a branch from one second until another.
    fn branch(&self, from: u64, until: u64, words: &str) -> Timeline {
        let branch = timeline(from * 1000);
        self.bucket.put(&branch.branch_note(), b"").unwrap();
        self.write(branch, &[(from, "a@79"), (until, words)]);
        branch
    }

    fn discard(&self, timeline: Timeline) {
        let shard = &self.reader().shards[&0];
        note_discard(&self.bucket, shard, timeline).unwrap();
        shard.objects_of(timeline).iter().for_each(|it| self.bucket.delete(&it.name.to_string()).unwrap());
    }

    fn resolve(&self, timeline: Timeline) -> Result<(), String> {
        resolve(&self.bucket, &self.reader().shards[&0], timeline)
    }

    /// The timeline that `--at latest` restores.
    fn latest(&self, timelines: &[Timeline]) -> Option<Timeline> {
        let reader = self.reader();
        let locator = reader.locator(0, timelines).unwrap();
        locator.check_branches().and_then(|()| locator.latest()).ok().map(|it| it.range.timeline())
    }

    /// What `verify` reports, except for the made-up bases.
    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        let mut report = |event| match event {
            Event::Damage(problem) if !problem.contains("/base/") => problems.push(problem),
            _ => {}
        };
        verify(&self.reader(), &mut Totals::default(), &mut report).unwrap();
        problems
    }
}

#[test]
fn the_only_branch_may_be_that_of_the_copy() {
    for failure in [104, 106, 109] {
        let archive = Archive::forked(failure, 105);
        let copy = archive.branch(107, 130, "staging@120");
        assert_eq!([archive.latest(&[]), archive.latest(&[copy])], [None, Some(copy)], "{failure}");
        archive.assert_refuses(125, "several timelines");
        let reader = archive.reader();
        let finds = |revision, timelines| reader.locator(0, timelines).unwrap().at_revision(revision).is_ok();
        assert_eq!([finds(2, &[]), finds(2, std::slice::from_ref(&copy))], [false, true]);
        assert!([timeline(1), copy].into_iter().all(|it| is_irreplaceable(&reader.shards[&0], it)));
        archive.discard(copy);
        assert!(archive.resolve(timeline(1)).unwrap_err().contains("no timeline follows"));
        archive.branch(140, 150, "staging@120");
        assert_eq!(archive.latest(&[]), None, "the copy has started again");
    }
}

#[test]
fn the_removal_of_a_rival_resolves_the_fork_whoever_has_left_first() {
    for (original, copy) in [(104, 110), (110, 104), (104, 105)] {
        let archive = Archive::forked(original, copy);
        let own = archive.branch(original + 2, 130, "production@120");
        let staging = archive.branch(copy + 2, 130, "staging@120");
        archive.write(timeline(0), &[(0, "a@0")]);
        assert!(!is_irreplaceable(&archive.reader().shards[&0], staging));
        assert!(archive.resolve(timeline(1)).unwrap_err().contains("Stop the copy"));
        note_discard(&archive.bucket, &archive.reader().shards[&0], staging).unwrap();
        assert_eq!((archive.latest(&[]), archive.problems().is_empty()), (None, false), "prune has failed");
        archive.discard(staging);
        assert_eq!((archive.latest(&[]), archive.problems()), (Some(own), vec![]), "{original}, {copy}");
    }
}

#[test]
fn only_an_operator_knows_whose_a_later_timeline_is() {
    let archive = Archive::forked(104, 110);
    archive.branch(106, 130, "production@120");
    let later = timeline(140_000);
    archive.write(later, &[(140, "a@79 production@120 more@135")]);
    archive.discard(archive.branch(112, 130, "staging@120"));
    assert_eq!(archive.latest(&[]), None);
    assert!(archive.problems().concat().contains(&format!("--resolve {}", timeline(1).id())));
    assert!(archive.resolve(later).unwrap_err().contains("has no fork"));
    for _ in 0..2 {
        archive.resolve(timeline(1)).unwrap();
        assert_eq!((archive.latest(&[]), archive.problems()), (Some(later), vec![]));
    }
    archive.bucket.put(&log(1, 0, 1, 80_000).to_string(), b"damaged").unwrap();
    assert_eq!(archive.problems().len(), 1);
}

#[test]
fn a_removal_does_not_resolve_the_next_fork() {
    let archive = Archive::forked(104, 105);
    let own = archive.branch(106, 130, "production@120");
    archive.discard(archive.branch(107, 118, "staging@110"));
    archive.branch(106, 131, "other@120 more");
    let next = archive.branch(133, 150, "other@120 more");
    assert_eq!([archive.latest(&[]), archive.latest(&[own, next])], [None, None]);
}

#[test]
fn one_removal_resolves_a_series_of_forks() {
    let archive = Archive::forked(104, 105);
    archive.branch(106, 107, "production@101");
    archive.branch(106, 108, "staging@101 more");
    let own = archive.branch(109, 130, "production@120");
    archive.discard(archive.branch(110, 130, "staging@120"));
    assert_eq!((archive.latest(&[]), archive.problems()), (Some(own), vec![]));
}

#[test]
fn a_writer_that_has_not_noticed_the_fork_may_be_the_copy_too() {
    let archive = Archive::forked(104, 105);
    archive.write(timeline(140_000), &[(140, "a@79 staging@101 more more more@135")]);
    assert_eq!(archive.latest(&[]), None);
}

#[test]
fn a_fork_can_be_resolved_after_a_recovery() {
    let archive = Archive::forked(104, 105);
    archive.write(Timeline { group: 2, ..timeline(140_000) }, &[(140, "a@79")]);
    assert_eq!(archive.resolve(timeline(1)), Ok(()));
}
