//! Entries are read back from an open log, and a log opens with only its end in memory.

use super::*;
use crate::wal::{Beginning, LogReader};

/// Reads the entries from `first` to `last`.
fn read(reader: &LogReader<SimDisk>, first: Index, last: Index) -> Vec<Entry> {
    let mut entries = Vec::new();
    while first + entries.len() as u64 <= last {
        entries.extend(reader.read(first + entries.len() as u64).unwrap().unwrap());
    }
    entries.truncate((last + 1 - first) as usize);
    entries
}

#[test]
fn every_history_is_read_back_as_it_was_written() {
    let mut evicted_entries = 0;
    for seed in 0..20 {
        let (disk, mut random, mut model) = (SimDisk::new(seed), Rng::new(seed, "reader"), Model::default());
        let mut wal = open(&disk).unwrap().0;
        for step in 1..=90 {
            let mut writes = Vec::new();
            for _ in 0..=random.below(2) {
                let write = model.random_write(&mut random, 200);
                // Few snapshots, so that logs grow long.
                if write.snapshot.is_none() || random.chance(0.2) {
                    model.write(&write);
                    writes.push(write);
                }
            }
            wal.append(&writes).unwrap();
            let own = model.entries.first().filter(|_| random.chance(0.1)).map(|entry| entry.id);
            if let Some(id) = own.filter(|id| id.index <= model.hard_state.commit_index) {
                wal.compact(&meta(id.term, id.index)).unwrap();
                model.write(&Write { snapshot: Some(meta(id.term, id.index)), ..Write::default() });
            }
            if step % 15 == 0 {
                drop(wal);
                let (disk, accept) =
                    (Arc::new(disk.clone()), |_: Option<&_>, _: &_, _: &_| Ok::<_, WalError>(()));
                let (again, recovered, evicted) =
                    Wal::open_within(disk, dir(), config(), Beginning::default(), Some(500), accept).unwrap();
                let (old, kept) = model.entries.split_at(model.entries.len() - recovered.entries.len());
                assert_eq!((kept, again.last()), (&recovered.entries[..], model.last()), "seed {seed}");
                assert_eq!(evicted.marks.edge().index, model.base() + old.len() as u64, "seed {seed}");
                assert!(old.iter().all(|entry| evicted.marks.term_at(entry.id.index) == Some(entry.id.term)));
                assert!(old.iter().all(|entry| again.holds(entry.id) && entry.id.index <= model.hard_state.commit_index));
                evicted_entries += old.len();
                wal = again;
            }
            if step % 5 == 0 {
                assert_eq!(
                    read(&wal.reader(), model.base() + 1, model.last().index),
                    model.entries,
                    "seed {seed}"
                );
            }
        }
    }
    assert!(evicted_entries > 500, "{evicted_entries}");
}

#[test]
fn a_compaction_keeps_what_a_reader_wants_and_then_the_entries_are_gone() {
    let mut wal = open(&SimDisk::new(1)).unwrap().0;
    (1..=60).for_each(|index| wal.append(&[entries(1, index..=index, 100)]).unwrap());
    let reader = wal.reader();
    reader.keep_after(30);
    wal.compact(&meta(1, 59)).unwrap();
    assert_eq!(read(&reader, 31, 60), entries(1, 31..=60, 100).entries);
    assert_eq!(reader.read(1).unwrap(), None);
    wal.give_up_trailing();
    wal.reclaim(usize::MAX).unwrap();
    assert_eq!(reader.read(31).unwrap(), None);
}
