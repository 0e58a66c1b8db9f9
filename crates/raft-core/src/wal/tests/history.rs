//! Segments that a snapshot covers stay readable as the history.

use super::*;
use crate::wal::LogReader;

/// The entries of `indices` that a reader finds.
fn found(reader: &LogReader<SimDisk>, indices: std::ops::RangeInclusive<Index>) -> Vec<Entry> {
    indices.filter_map(|index| Some(reader.read_history(index).ok()??.remove(0))).collect()
}

fn with_history(disk: &SimDisk) -> Wal<SimDisk> {
    let mut wal = open(disk).unwrap().0;
    (1..=60).for_each(|index| wal.append(&[entries(1, index..=index, 100)]).unwrap());
    wal.reader().keep_history(true);
    wal.compact(&meta(1, 59)).unwrap();
    wal
}

#[test]
fn the_history_outlasts_a_crash_and_gives_way_from_its_oldest_file_on() {
    let disk = SimDisk::new(1);
    let wal = with_history(&disk);
    let (disk, before) = (disk.crash(), wal.reader().history());
    let mut wal = open(&disk).unwrap().0;
    let reader = wal.reader();
    assert_eq!((reader.history(), segments(&disk).len()), (before, 1));
    assert_eq!(found(&reader, 1..=60), entries(1, 1..=60, 100).entries);

    reader.trim_history(before.oldest_file_end.unwrap() + 1, u64::MAX);
    assert_eq!(found(&reader, 1..=60)[0].id.index, before.oldest_file_end.unwrap() + 1);
    reader.trim_history(0, 8192);
    assert!((1..=8192).contains(&reader.history().bytes));
    // The limit holds for later files, without another call.
    (61..=200).for_each(|index| wal.append(&[entries(1, index..=index, 100)]).unwrap());
    reader.keep_history(true);
    wal.compact(&meta(1, 199)).unwrap();
    assert!((1..=8192).contains(&reader.history().bytes) && reader.history().first > 60);
    wal.give_up_trailing();
    assert!(disk.paths().iter().all(|path| path.extension().is_none_or(|kind| kind != "kept")));
}

#[test]
fn a_damaged_file_of_the_history_costs_only_its_own_entries() {
    let disk = SimDisk::new(1);
    let end = with_history(&disk).reader().history().oldest_file_end.unwrap();
    let oldest = disk.paths().into_iter().find(|path| path.extension().is_some_and(|kind| kind == "kept"));
    disk.flip_bit(&oldest.unwrap(), 1100, 1);
    let reader = open(&disk).unwrap().0.reader();
    assert!(matches!(reader.read_history(1), Err(WalError::Corrupt { .. })));
    assert_eq!(found(&reader, 1..=60), entries(1, end + 1..=60, 100).entries);
}

#[test]
fn the_history_lacks_the_uncommitted_entries_that_an_installed_snapshot_has_replaced() {
    for restarts in [false, true] {
        let disk = SimDisk::new(1);
        let mut wal = open(&disk).unwrap().0;
        wal.append(&[entries(1, 1..=9, 10), vote(1, 0, 5)]).unwrap();
        wal.append(&[Write { snapshot: Some(meta(2, 20)), ..vote(2, 3, 20) }]).unwrap();
        (21..=60).for_each(|index| wal.append(&[entries(2, index..=index, 100)]).unwrap());
        wal.reader().keep_history(true);
        wal.compact(&meta(2, 59)).unwrap();
        if restarts {
            drop(wal);
            wal = open(&disk).unwrap().0;
        }
        let expected = [entries(1, 1..=5, 10).entries, entries(2, 21..=60, 100).entries].concat();
        assert_eq!(found(&wal.reader(), 1..=60), expected);
    }
}
