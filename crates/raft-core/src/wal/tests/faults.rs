//! Disks that report damage as an error, and disks on which an overwrite needs room.

use super::*;
use crate::sim::Shortage;

#[test]
fn an_unreadable_sector_is_damage_unless_the_log_never_used_it() {
    let disk = SimDisk::new(1);
    let (mut wal, _) = open(&disk).unwrap();
    wal.append(&[vote(1, 2, 0), entries(1, 1..=1, 900)]).unwrap();
    drop(wal);
    let content = disk.content(&first_segment()).unwrap();
    // The sector after the last batch might be the beginning of another one.
    let used = content.iter().rposition(|byte| *byte != 0).unwrap() / 512 + 1;
    assert!((used + 1) * 512 < content.len());
    for sector in 0..content.len() / 512 {
        let damaged = disk.fork();
        damaged.make_unreadable(&first_segment(), sector * 512);
        match open(&damaged) {
            Ok((_, recovered)) => assert!(sector > used && recovered.last_index() == 1, "{sector}"),
            Err(error) => assert!(sector <= used && error.is_corruption(), "{sector}: {error}"),
        }
    }
}

#[test]
fn a_read_that_fails_once_is_no_damage() {
    let disk = SimDisk::new(1);
    open(&disk).unwrap().0.append(&[vote(1, 2, 0), entries(1, 1..=1, 900)]).unwrap();
    disk.fail_read_after(0);
    assert_eq!(open(&disk).unwrap().1.last_index(), 1);
}

/// The write that finds no room may be that of a batch, of zeros, of a new segment or of a seal.
/// Another write follows it, and the power may fail at any moment.
#[test]
fn a_write_without_room_leaves_the_log_whole_and_usable() {
    for seed in 0..40 {
        let (disk, mut random) = (SimDisk::new(seed), Rng::new(seed, "shortage"));
        let ((mut wal, _), mut model) = (open(&disk).unwrap(), Model::default());
        disk.record_history();
        // What a crash may find: the acknowledged state, or a write that was tried since.
        let mut possible = vec![model.clone()];
        for _ in 0..30 {
            let kind = *random.pick(&[
                Shortage::CopyOnWrite,
                Shortage::CopyOnWrite,
                Shortage::Quota,
                Shortage::Inodes,
            ]);
            disk.set_shortage(random.chance(0.5).then_some(kind), random.below(4));
            let (write, mut after) = (model.random_write(&mut random, 1500), model.clone());
            after.write(&write);
            possible.push(after.clone());
            let result = wal.append(&[write]);
            for image in disk.take_history() {
                let image = image.crash();
                image.set_shortage(None, 0);
                let (_, found) = open(&image).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
                assert!(possible.iter().any(|model| model.is(&found)), "seed {seed}");
            }
            match result {
                Ok(()) => (model, possible) = (after.clone(), vec![after]),
                Err(error) => {
                    assert!(matches!(error, WalError::DiskFull { .. }) && !wal.has_failed(), "{error}")
                }
            }
        }
        disk.set_shortage(None, 0);
        wal.append(&[]).unwrap();
        assert!(model.is(&open(&disk.crash()).unwrap().1), "seed {seed}");
    }
}
