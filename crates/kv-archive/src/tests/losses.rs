//! Objects that are gone, by retention or not.

use super::*;
use crate::inventory::{self, Inventory};
use crate::retention;

const OBJECTS: [(u64, &str); 3] = [(10, "set"), (20, "set"), (30, "set")];

impl Archive {
    /// Two recorded bases, with the first and the last of [`OBJECTS`].
    fn with_two_bases() -> (Archive, [Name; 2]) {
        let archive = Archive::new();
        archive.write(timeline(1), &OBJECTS);
        let bases = [base(1, 1, 10_000), base(1, 3, 30_000)];
        for base in bases {
            archive.bucket.put(&base.to_string(), b"").unwrap();
            inventory::record(&archive.bucket, base).unwrap();
        }
        (archive, bases)
    }

    fn inventory<T>(&self, ask: impl FnOnce(Inventory<'_>) -> T) -> T {
        ask(Inventory::read(&self.bucket, &self.reader().shards[&0]).unwrap())
    }

    fn lost_bases(&self) -> Vec<Name> {
        self.inventory(|it| it.lost_bases().unwrap())
    }

    fn lose(&self, prefix: &str) {
        self.bucket.list(prefix).unwrap().iter().for_each(|it| self.bucket.delete(&it.name).unwrap());
    }
}

#[test]
fn each_base_is_missed_until_its_loss_is_accepted() {
    for index in 0..2 {
        let (archive, bases) = Archive::with_two_bases();
        assert_eq!(archive.lost_bases(), []);
        archive.lose(&bases[index].to_string());
        assert_eq!(archive.lost_bases(), [bases[index]]);
        assert_eq!(archive.inventory(|it| it.accept().unwrap()), (0, 1));
        assert_eq!(archive.lost_bases(), []);
    }
}

#[test]
fn a_lost_base_is_missed_until_retention_would_have_removed_it() {
    let (archive, [old, _]) = Archive::with_two_bases();
    archive.lose(&old.to_string());
    for (oldest_ms, lost) in [(29_000, &[old][..]), (30_000, &[])] {
        archive.inventory(|it| it.expire(oldest_ms).unwrap());
        assert_eq!(archive.lost_bases(), lost);
    }
}

#[test]
fn what_retention_has_removed_is_not_missed() {
    let (archive, [old, _]) = Archive::with_two_bases();
    let mut parts = obsolete(&archive.reader().shards[&0], timeline(1), 30_000, 40_000);
    // The bases of these tests are empty, so a log object stands for the one that is read.
    parts[0].kept = *archive.reader().shards[&0].ranges[0].logs.last().unwrap();
    retention::remove(&archive.bucket, &parts, || false).unwrap();
    assert!(archive.bucket.list(&old.to_string()).unwrap().is_empty());
    assert_eq!(archive.lost_bases(), []);
}

#[test]
fn the_oldest_log_objects_and_a_whole_timeline_are_missed() {
    let (archive, bases) = Archive::with_two_bases();
    archive.lose(&timeline(1).before_log(0));
    archive.lose(&timeline(1).before_log(1));
    assert!(archive.inventory(|it| it.stranded_bases().eq([bases[0]])));
    archive.write(timeline(50_000), &[(50, "set")]).lose(&timeline(1).folder());
    assert_eq!(archive.lost_bases(), bases);
}

#[test]
fn an_accepted_gap_hides_no_later_one() {
    let archive = Archive::new();
    archive.write(timeline(1), &OBJECTS).write(timeline(50_000), &[(50, "set")]);
    assert_eq!(archive.inventory(|it| it.open_gaps()), [(30_000, 50_000)]);
    assert_eq!(archive.inventory(|it| it.accept().unwrap()), (1, 0));
    archive.write(timeline(70_000), &[(70, "set")]);
    assert_eq!(archive.inventory(|it| it.open_gaps()), [(50_000, 70_000)]);
}
