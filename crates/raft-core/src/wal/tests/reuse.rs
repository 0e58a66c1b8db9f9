//! Segments in the files of old ones: power cuts and damage have the same results as in new files.

use std::time::{Duration, Instant};

use fiber_runtime::sync::channel;

use super::crash::{all_crashes, check};
use super::damage::whole_or_refused;
use super::*;
use crate::wal::{Disk, RealDisk};

/// A log and its expected contents.
struct Log<D: Disk> {
    wal: Wal<D>,
    model: Model,
}

impl<D: Disk> Log<D> {
    fn new(disk: D, dir: &Path) -> Log<D> {
        // These blocks have room for a seal, which must not stay in a reused file.
        let config = WalConfig { block_bytes: 1024, ..config() };
        Log { wal: Wal::open(Arc::new(disk), dir, config).unwrap().0, model: Model::default() }
    }

    fn append(&mut self, bytes: usize) {
        let index = self.model.last().index + 1;
        let write = entries(1, index..=index, bytes);
        self.wal.append(std::slice::from_ref(&write)).unwrap();
        self.model.write(&write);
    }

    /// Appends until there are `times` more segments.
    fn rotate(&mut self, times: u64) {
        let wanted = self.wal.stats().segments + times;
        while self.wal.stats().segments < wanted {
            self.append(800);
        }
    }

    fn compact(&mut self) {
        let meta = meta(1, self.model.last().index);
        self.wal.compact(&meta).unwrap();
        self.model.write(&Write { snapshot: Some(meta), ..Write::default() });
    }
}

/// Makes a log from which a snapshot has taken `segments` segments.
fn compacted(segments: u64) -> (SimDisk, Log<SimDisk>) {
    let disk = SimDisk::new(1);
    let mut log = Log::new(disk.clone(), &dir());
    log.rotate(segments);
    log.compact();
    (disk, log)
}

fn spares(disk: &SimDisk) -> usize {
    disk.paths().iter().filter(|path| path.extension().is_some_and(|kind| kind == "tmp")).count()
}

#[test]
fn a_log_with_regular_snapshots_makes_no_new_files() {
    let (disk, mut log) = compacted(3);
    for _ in 0..5 {
        assert_eq!(spares(&disk), 3);
        log.rotate(3);
        assert_eq!(spares(&disk), 0);
        assert!(log.model.is(&open(&disk.fork()).unwrap().1));
        log.compact();
    }
}

#[test]
fn crashes_while_files_are_reused_keep_all_promises() {
    let (disk, mut log) = compacted(2);
    let (mut reused, mut random) = (0, Rng::new(1, "reuse"));
    disk.record_history();
    for step in 0..24 {
        let (promised, before) = (log.model.clone(), spares(&disk));
        // Segments end at different places, so a file has remains of several old ones.
        if step % 4 == 3 {
            log.compact()
        } else {
            log.append(random.below(2800) as usize)
        }
        reused += usize::from(spares(&disk) < before);
        for point in disk.take_history() {
            let check = |image: &SimDisk| check(image, &promised, &log.model, &format!("step {step}"));
            // The zeros of a new file make too many combinations.
            if !all_crashes(&point, 64, check) {
                (0..16).for_each(|_| check(&point.crash()));
            }
        }
        assert_eq!(open(&disk.fork()).unwrap().1.torn, None, "remains are no torn batch");
    }
    assert!(reused >= 6, "{reused} files were reused");
}

#[test]
fn damage_in_a_reused_file_is_not_taken_for_a_torn_write() {
    let (disk, mut log) = compacted(1);
    log.rotate(1);
    let path = segments(&disk).pop().unwrap();
    // The last batch lies behind the header and the first batch.
    for byte in 2048..2048 + 800 {
        let damaged = disk.fork();
        damaged.flip_bit(&path, byte, byte as u32 % 8);
        assert!(!whole_or_refused(&damaged, &log.model, &format!("byte {byte}")), "byte {byte}");
    }
}

#[test]
fn an_old_sector_before_a_later_batch_is_damage() {
    let (disk, mut log) = compacted(1);
    let old = disk.content(&first_segment().with_extension("tmp")).unwrap();
    log.rotate(1);
    log.append(10);
    for sector in [2048..2560, 2560..3072] {
        let damaged = disk.fork();
        let lose_write = |content: &mut Vec<u8>| content[sector.clone()].copy_from_slice(&old[sector]);
        damaged.damage(&segments(&disk).pop().unwrap(), lose_write);
        assert!(!whole_or_refused(&damaged, &log.model, "a lost write"));
    }
}

#[test]
fn spares_are_limited_and_a_start_removes_them() {
    let (disk, mut log) = compacted(36);
    assert_eq!(spares(&disk), 36, "the next log will be as long");
    log.rotate(1);
    log.compact();
    assert_eq!(spares(&disk), 32);
    drop(log);
    open(&disk).unwrap();
    assert_eq!(spares(&disk), 0);
}

#[test]
fn an_idle_log_gives_its_spares_to_a_disk_without_room() {
    let (disk, log) = compacted(3);
    let before = log.wal.stats().disk_bytes;
    disk.set_capacity(Some(before));
    let (sender, jobs) = channel::bounded(1);
    let writer = std::thread::spawn(move || {
        let mut events = Vec::new();
        crate::wal::run(log.wal, &jobs, |event| events.push(event));
        events
    });
    let deadline = Instant::now() + Duration::from_secs(60);
    while spares(&disk) > 0 {
        assert!(Instant::now() < deadline, "the spares stay");
        std::thread::sleep(Duration::from_millis(10));
    }
    drop(sender);
    let events = writer.join().unwrap();
    let is_smaller = |stats: &crate::wal::WalStats| stats.disk_bytes < before;
    assert!(
        matches!(&events[..], [crate::wal::WalEvent::Compacted { stats, .. }] if is_smaller(stats)),
        "{events:?}"
    );
}

#[test]
fn a_log_goes_on_in_a_reused_file_after_a_restart_with_any_step_of_zeros() {
    for fill_bytes in [4096, 5300, 6200] {
        let (disk, mut log) = compacted(1);
        log.rotate(1);
        let disk = disk.crash();
        log.wal = Wal::open(Arc::new(disk.clone()), dir(), WalConfig { fill_bytes, ..config() }).unwrap().0;
        log.append(10);
        // It does not fit, so the reused segment ends with free space.
        log.append(6000);
        assert!(log.model.is(&open(&disk.crash()).unwrap().1), "steps of {fill_bytes}");
    }
}

#[test]
fn a_power_cut_after_a_kill_during_rotation_loses_nothing() {
    for spare_files in [0, 1] {
        let (disk, mut log) = compacted(1);
        log.rotate(1 - spare_files);
        disk.record_history();
        log.rotate(1);
        for killed in disk.take_history() {
            let (mut wal, _) = open(&killed).unwrap();
            wal.append(&[vote(7, 1, 0)]).unwrap();
            assert_eq!(open(&killed.crash_with(&mut |_| 0)).unwrap().1.hard_state.term, 7);
        }
    }
}

#[test]
fn the_log_goes_on_when_its_spares_were_removed_or_cut() {
    let (disk, mut log) = compacted(2);
    let paths = disk.paths();
    disk.remove(&paths[0]).unwrap();
    disk.damage(&paths[1], |content| content.truncate(100));
    log.rotate(2);
    assert!(log.model.is(&open(&disk.crash()).unwrap().1));
}

/// A backup may consist of hard links.
#[test]
fn a_file_with_another_name_is_not_reused() {
    let root = tempfile::tempdir().unwrap();
    let (dir, copy) = (root.path().join("wal"), root.path().join("copy"));
    let mut log = Log::new(RealDisk, &dir);
    log.rotate(2);
    std::fs::hard_link(dir.join("0000000000000001.wal"), &copy).unwrap();
    let before = std::fs::read(&copy).unwrap();
    log.compact();
    assert!(dir.join("0000000000000002.tmp").exists());
    log.rotate(2);
    assert!(std::fs::read(&copy).unwrap() == before);
}

#[test]
fn a_snapshot_of_the_whole_log_frees_its_only_segment_on_a_nearly_full_disk() {
    let disk = SimDisk::new(1);
    let config = WalConfig { segment_bytes: 1 << 20, fill_bytes: 16 << 10, ..config() };
    let open = |disk: &SimDisk| Wal::open(Arc::new(disk.clone()), dir(), config.clone()).unwrap();
    let mut wal = open(&disk).0;
    (1..=100).for_each(|index| wal.append(&[entries(1, index..=index, 1000)]).unwrap());
    let full = disk.used_bytes();
    disk.set_capacity(Some(full + 4096));
    wal.compact(&meta(1, 99)).unwrap();
    assert_eq!(disk.used_bytes(), full, "entry 100 is needed");
    wal.compact(&meta(1, 100)).unwrap();
    assert!(disk.used_bytes() <= 4096, "{} of {full} bytes", disk.used_bytes());
    wal.append(&[entries(1, 101..=101, 1000)]).unwrap();
    let recovered = open(&disk.crash()).1;
    assert_eq!(recovered.snapshot, Some(meta(1, 100)));
    assert_eq!(recovered.entries, entries(1, 101..=101, 1000).entries);
}
